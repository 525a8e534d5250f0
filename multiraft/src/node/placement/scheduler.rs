//! Runs the rounds of placement while this node leads the meta group.

use super::CatalogHandle;
use super::records::Records;
use super::steps::StepRequests;
use super::survey::{NodeView, ReplicaSurvey};
use crate::node::Error;
use crate::node::catalog::{Catalog, META};
use crate::node::deadlines::now;
use crate::node::heartbeats::HEARTBEAT_INTERVAL;
use crate::node::options::Placement;
use crate::node::placer::{Impairment, Placer};
use crate::node::routing::Route;
use crate::node::shared::Shared;
use crate::types::{GroupId, NodeId};
use multiraft_planner::history::History;
use multiraft_planner::score::Place;
use multiraft_planner::{
    Backoff, Change, Decision, Fitness, Group, Liveness, Node, NodeState, Obstacle, PlanningState, Reason,
    Rules, Step, balance, repair,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::{AbortHandle, JoinSet};

/// The pause between two rounds while steps are running, and between two looks at the leadership.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two looks for a reason to run a round.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// The longest time between two surveys. A survey visits every replica, so an idle cluster runs few of them.
const SURVEY_AGE_MAX: Duration = Duration::from_secs(10);
/// The least ratio between a pause and the time of the round before it.
const PAUSE_FACTOR: u32 = 4;
/// The time for which a new scheduler counts no node as lost. Its own node may just have been cut off.
const GRACE: Duration = Duration::from_secs(3);
/// The timeout of a step. It doubles with each timeout of the group, so that a snapshot of any size completes.
const STEP_TIME: Duration = Duration::from_secs(600);

/// Runs a scheduler for each term in which this node leads the meta group.
pub(super) async fn run(shared: &Arc<Shared>, placement: &Placement) {
    loop {
        let Some(term) = shared.tracker.term_as_leader(META) else {
            shared.background.after(BUSY_PAUSE).await;
            continue;
        };
        let mut scheduler = Scheduler::new(shared, placement);
        while shared.tracker.term_as_leader(META) == Some(term) {
            let pause = scheduler.tick().await.unwrap_or_else(|error| {
                tracing::debug!(%error, "a round of placement has failed; retrying");
                IDLE_PAUSE
            });
            shared.background.after(pause).await;
        }
        *shared.placer.lock() = None;
    }
}

/// The state of one leader of the meta group. Dropping it abandons the running steps.
struct Scheduler<'a> {
    shared: &'a Arc<Shared>,
    placement: &'a Placement,
    catalog: CatalogHandle,
    began: Instant,
    history: History,
    running: BTreeMap<GroupId, RunningStep>,
    tasks: JoinSet<(GroupId, Result<(), Error>)>,
    /// The number of timeouts in a row, for each group whose last step has had one.
    timeouts: BTreeMap<GroupId, u32>,
    records: Records,
    /// The last known zone of each node.
    zones: BTreeMap<NodeId, String>,
    /// The last round, while the next one can use its survey. The steps that succeed update that survey, so that
    /// moving thousands of replicas does not need thousands of surveys.
    last: Option<Round>,
    /// The number of groups that were blocked in the last round.
    blocked: usize,
}

struct Round {
    inputs: Inputs,
    survey: ReplicaSurvey,
    surveyed: Instant,
    /// Whether the round has found nothing to do.
    is_settled: bool,
}

struct RunningStep {
    change: Change,
    requests: StepRequests,
    began: Instant,
    timeout: Duration,
    task: AbortHandle,
}

/// The inputs of a round that are known without a survey.
#[derive(PartialEq)]
struct Inputs {
    catalog: Catalog,
    peers: BTreeMap<NodeId, Liveness>,
}

impl<'a> Scheduler<'a> {
    fn new(shared: &'a Arc<Shared>, placement: &'a Placement) -> Scheduler<'a> {
        Scheduler {
            shared,
            placement,
            catalog: CatalogHandle::new(shared, shared.options.timeout),
            began: now(),
            history: History::default(),
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            timeouts: BTreeMap::new(),
            records: Records::default(),
            zones: BTreeMap::new(),
            last: None,
            blocked: 0,
        }
    }

    /// Runs a round if one is due, and returns the pause until the next call.
    async fn tick(&mut self) -> Result<Duration, Error> {
        // A step that ends after this point still counts as running, because a survey may not show its result.
        self.collect_steps();
        let peers = self.shared.roster.peers().into_keys();
        let inputs = Inputs {
            peers: peers.map(|node| (node, self.liveness(node))).collect(),
            catalog: self.catalog.all().await?,
        };
        let is_current = |round: &Round| round.inputs == inputs && now() - round.surveyed < SURVEY_AGE_MAX;
        let began = now();
        let mut round = match self.last.take().filter(is_current) {
            Some(round) if round.is_settled => {
                self.last = Some(round);
                return Ok(IDLE_PAUSE);
            }
            Some(round) => round,
            None => Round {
                survey: self.shared.survey_replicas().await,
                surveyed: began,
                is_settled: false,
                inputs,
            },
        };
        let is_fresh = round.surveyed == began;
        self.plan(&round.inputs, &round.survey, is_fresh);
        let has_waited = !round.survey.silent.is_empty();
        let took = if has_waited { Duration::ZERO } else { now() - began };
        if is_fresh {
            let catalog = &round.inputs.catalog;
            self.records
                .update(self.shared, &self.catalog, catalog, &round.survey)
                .await?;
        }
        let is_busy = !self.running.is_empty();
        // Only a fresh survey proves that nothing is left to do, or shows the leader of a new group.
        round.is_settled = is_fresh && !is_busy;
        if !has_waited && round.inputs.catalog.creating.is_empty() && (is_busy || is_fresh) {
            self.last = Some(round);
        }
        Ok((if is_busy { BUSY_PAUSE } else { IDLE_PAUSE }).max(took * PAUSE_FACTOR))
    }

    /// Returns the liveness of a peer according to the heartbeats.
    fn liveness(&self, node: NodeId) -> Liveness {
        let silence = HEARTBEAT_INTERVAL * self.shared.tracker.unanswered(node).saturating_sub(1);
        if !self.shared.tracker.is_down(node) {
            Liveness::Live
        } else if silence >= self.placement.dead_after && now() - self.began >= GRACE {
            Liveness::Lost
        } else {
            Liveness::Silent
        }
    }

    /// Removes the steps that have ended from `running`.
    fn collect_steps(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            // A step that was aborted is no longer in `running`, and may have left a learner.
            let Ok((group, result)) = ended else {
                self.last = None;
                continue;
            };
            let Some(step) = self.running.remove(&group) else {
                self.last = None;
                continue;
            };
            if result.is_err() && now() - step.began >= step.timeout {
                *self.timeouts.entry(group).or_default() += 1;
            } else {
                self.timeouts.remove(&group);
            }
            if let Err(error) = result {
                tracing::info!(group = group.0, change = ?step.change, %error, "a step of placement has failed");
                self.history.on_failure(group.0, now());
                self.last = None;
            } else if let Some(view) = self
                .last
                .as_mut()
                .and_then(|last| last.survey.groups.get_mut(&group))
            {
                step.requests.apply_to(view);
            }
        }
    }

    /// Starts the next steps, and leaves the resulting loads for the placing of new groups.
    fn plan(&mut self, inputs: &Inputs, survey: &ReplicaSurvey, is_fresh: bool) {
        self.history.forget_old(now());
        let mut planning = self.planning_state(inputs, survey);
        // A step whose target has failed or is drained would otherwise block its group until the timeout.
        self.running.retain(|group, step| {
            let target = step.change.comes().or(step.change.leads());
            let is_able = |node| {
                let site = planning.site(node).map(|site| &planning.nodes[site].node);
                let has_failed = inputs
                    .peers
                    .get(&NodeId(node))
                    .is_some_and(|it| *it != Liveness::Live);
                !has_failed
                    && site
                        .is_some_and(|site| site.state == NodeState::Joined && site.fitness != Fitness::Unfit)
            };
            let change = step.change;
            if target.is_none_or(is_able) {
                planning.begin(Step {
                    group: group.0,
                    change,
                });
                return true;
            }
            step.task.abort();
            planning.exclude(group.0);
            false
        });

        let mut blocked = Vec::new();
        let mut on_decision = |planning: &PlanningState, decision| match decision {
            Decision::Begin(step, reason) => self.start(step, reason, planning, survey),
            Decision::Block(at, obstacle @ (Obstacle::NoMajority | Obstacle::NoTarget(..))) => {
                blocked.push((planning.groups[at].id, obstacle));
            }
            Decision::Block(..) => {}
        };
        repair::remove_absent_learners(&mut planning, &mut on_decision);
        let are_begun = repair::repair(&mut planning, &mut on_decision);
        repair::replenish(&mut planning, &mut on_decision);
        // The loads are not known while a node is missing from the survey.
        if survey.silent.is_empty() {
            if are_begun {
                balance::replicas(&mut planning, &mut on_decision);
            }
            // Leaders also change without a step, and a node may have begun to stop since an older survey.
            if is_fresh {
                balance::leaders(&mut planning, &mut on_decision);
            }
        }
        self.report_blocked(&blocked);
        *self.shared.placer.lock() = Some(Placer::new(planning));
    }

    fn planning_state(&mut self, inputs: &Inputs, survey: &ReplicaSurvey) -> PlanningState {
        for (node, NodeView { zone, .. }) in &survey.nodes {
            match zone {
                Some(zone) => self.zones.insert(*node, zone.clone()),
                None => self.zones.remove(node),
            };
        }
        let zones = BTreeSet::from_iter(self.zones.values());
        let homes: BTreeSet<u64> = survey
            .groups
            .values()
            .flat_map(|view| &view.homes)
            .copied()
            .collect();
        let node = |id: NodeId| {
            let liveness = match inputs.peers.get(&id) {
                _ if survey.nodes.contains_key(&id) => Liveness::Live,
                Some(Liveness::Lost) => Liveness::Lost,
                // No group should wait for the return of a replica that will be removed anyway.
                Some(Liveness::Silent) if inputs.catalog.drained.contains(&id) => Liveness::Lost,
                _ => Liveness::Silent,
            };
            let state = match liveness {
                _ if inputs.catalog.drained.contains(&id) => NodeState::Leaving,
                // A lost node without replicas must not count towards the size of the meta group.
                Liveness::Lost if !homes.contains(&id.0) => NodeState::Left,
                _ => NodeState::Joined,
            };
            let mut place = Place::default();
            let zone = self
                .zones
                .get(&id)
                .map_or(0, |zone| zones.range::<&String, _>(..=zone).count());
            place.set(0, u16::try_from(zone).unwrap_or_default());
            Node {
                id: id.0,
                state,
                liveness,
                fitness: match survey.nodes.get(&id).and_then(|node| node.impairment) {
                    None => Fitness::Fit,
                    Some(Impairment::Slow) => Fitness::Slow,
                    Some(Impairment::Stopping) => Fitness::Unfit,
                },
                has_required_labels: true,
                place,
            }
        };
        let ids: BTreeSet<NodeId> = inputs.peers.keys().copied().chain([self.shared.id]).collect();
        let creating = inputs.catalog.creating.iter();
        let founders: BTreeMap<GroupId, Vec<u64>> = creating
            .map(|(group, founders)| (*group, founders.iter().map(|node| node.0).collect()))
            .collect();
        let groups = self.groups(&founders, survey);
        let rules = Rules {
            replicas: self.placement.replicas,
            meta: META.0,
            nodes_min: self.placement.replicas,
        };
        PlanningState::new(rules, ids.into_iter().map(node), groups.values().copied())
    }

    /// Describes the groups for the planner. Those that are being created only add their load.
    fn groups<'s>(
        &self,
        founders: &'s BTreeMap<GroupId, Vec<u64>>,
        survey: &'s ReplicaSurvey,
    ) -> BTreeMap<GroupId, Group<'s>> {
        let now = now();
        let mut groups = BTreeMap::new();
        for (id, view) in &survey.groups {
            let backoff = match self.history.backoff(id.0, now) {
                _ if view.is_joint => Backoff::All,
                Backoff::None if view.leader.is_none() => Backoff::Balancing,
                backoff => backoff,
            };
            let group = Group {
                id: id.0,
                homes: &view.homes,
                learners: &view.learners,
                leader: view.leader,
                moves: self.history.moves(id.0),
                backoff,
                ..Group::default()
            };
            groups.insert(*id, group);
        }
        for (id, homes) in founders {
            if groups.get(id).is_none_or(|group| group.leader.is_none()) {
                let group = Group {
                    id: id.0,
                    homes,
                    leader: homes.first().copied(),
                    backoff: Backoff::All,
                    ..Group::default()
                };
                groups.insert(*id, group);
            }
        }
        groups
    }

    fn start(&mut self, step: Step, reason: Reason, planning: &PlanningState, survey: &ReplicaSurvey) {
        let group = GroupId(step.group);
        let change = step.change;
        tracing::debug!(group = group.0, ?change, "starting a step of placement");
        if let Reason::Balance(_) = reason {
            self.history
                .on_balancing(group.0, change.leads().is_none(), now());
        }
        let requests = StepRequests::of(step, planning, &survey.groups[&group]);
        let doublings = self.timeouts.get(&group).copied().unwrap_or_default();
        let timeout = STEP_TIME.saturating_mul(2_u32.saturating_pow(doublings));
        let route = Route::new(Arc::clone(self.shared), group).with_timeout(timeout);
        let step = RunningStep {
            change,
            requests: requests.clone(),
            began: now(),
            timeout,
            task: self
                .tasks
                .spawn(async move { (group, requests.send(route).await) }),
        };
        self.running.insert(group, step);
    }

    fn report_blocked(&mut self, blocked: &[(u64, Obstacle)]) {
        let was_blocked = std::mem::replace(&mut self.blocked, blocked.len()) > 0;
        if let Some((group, obstacle)) = blocked.first().filter(|_| !was_blocked) {
            let why = match obstacle {
                Obstacle::NoMajority => "most of its replicas are down: start their nodes",
                _ => "no node can take a replica: add a node",
            };
            let groups = blocked.len();
            tracing::warn!(
                groups,
                first = group,
                why,
                "groups need a repair that cannot start"
            );
        }
    }
}
