//! A simulated node's part in automatic placement, which uses the product's own functions.
//!
//! The node's `Replicator` carries out operations and adds missing replicas. Its `Planner` starts operations
//! while the node leads the meta group. Admin requests are validated as in the product. Only the worker
//! handles, node liveness and the scheduling of these tasks are simulated. One minute of the product's time
//! takes one second here.

use super::bugs::Bug;
use super::clock::{MS, Nanos, Time};
use super::schedule::WorldEvent;
use super::trouble::{Phase, at};
use super::world::World;
use flotilla_config::exit;
use flotilla_meta::{Answer, Command, Ending, Failed, NodeList, NodeRecord, NodeState, Placement, Planned};
use flotilla_placement::admin::{AdminRequest, Channel, submit};
use flotilla_placement::compose::compose;
use flotilla_placement::planner::{Planner, PlannerMemory};
use flotilla_placement::steps::Places;
use flotilla_placement::{ClusterState, Health, Node};
use flotilla_range::view::View;
use flotilla_server::meta_client::DueGroups;
use flotilla_server::ranges::local::LocalNode;
use flotilla_server::ranges::merge::Merger;
use flotilla_server::ranges::replicate::{LATER, Replicator};
use multiraft::host::Failure;
use multiraft::internal::successors;
use multiraft::{GroupId, MemberChange, NodeId, Outcome, Refusal, ReplicaId, Status};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as Polling, Poll};
use std::time::Instant;
use tokio::sync::{oneshot, watch};

/// The factor by which the clock for placement's waits and timeouts runs fast.
const HASTE: u32 = 60;
/// A node counts as live if it was in contact within this time.
const LIVE: Nanos = 100 * MS;

/// The latest node list and placement state that a process received from the meta group.
#[derive(Default)]
pub(super) struct MetaUpdate {
    pub(super) node_list: watch::Sender<NodeList>,
    pub(super) placement: watch::Sender<Option<Placement>>,
}

/// A request to the worker of a group's leader.
#[derive(Debug)]
enum Request {
    Change(Vec<MemberChange>),
    Transfer(ReplicaId),
}

/// The simulated node that a `Replicator` sees: its clock, its links, the health of its peers, and its
/// pending requests to workers. The simulator updates it periodically.
#[derive(Default)]
struct SimulatedNode {
    time: Time,
    /// The nodes that each live node is in contact with.
    links: RefCell<BTreeMap<NodeId, BTreeSet<NodeId>>>,
    health: RefCell<BTreeMap<NodeId, Health>>,
    /// The status requests that wait for the next update.
    asked: RefCell<Vec<(GroupId, oneshot::Sender<Status>)>>,
    requests: RefCell<Vec<(GroupId, Request, oneshot::Sender<Outcome>)>>,
}

impl SimulatedNode {
    async fn ask(&self, group: GroupId, request: Request) -> Result<(), Failure> {
        let (reply, outcome) = oneshot::channel();
        self.requests.borrow_mut().push((group, request, reply));
        match outcome.await {
            Ok(Outcome::Answered(_)) => Ok(()),
            Ok(Outcome::Refused(refusal)) => Err(Failure::Refused(refusal)),
            Ok(Outcome::Unknown) | Err(_) => Err(Failure::Unknown),
        }
    }
}

impl LocalNode for SimulatedNode {
    fn now(&self) -> Instant {
        self.time.sped_up(HASTE)
    }

    async fn pause(&self) {} // No delay is needed, because the caller then waits for the next status anyway.

    async fn status(&self, group: GroupId) -> Option<Status> {
        let (reply, status) = oneshot::channel();
        self.asked.borrow_mut().push((group, reply));
        let mut status = status.await.ok()?;
        status.peers.iter_mut().for_each(|peer| peer.silent *= HASTE);
        Some(status)
    }

    fn bytes(&self, _: GroupId) -> Option<u64> {
        Some(0)
    }

    async fn change(&self, group: GroupId, changes: Vec<MemberChange>) -> Result<(), Failure> {
        self.ask(group, Request::Change(changes)).await
    }

    async fn transfer(&self, group: GroupId, successor: ReplicaId) -> Result<(), Failure> {
        self.ask(group, Request::Transfer(successor)).await
    }

    fn live(&self) -> BTreeSet<NodeId> {
        self.links.borrow().keys().copied().collect()
    }

    async fn reaches(&self, node: NodeId, others: &BTreeSet<NodeId>) -> bool {
        let links = self.links.borrow();
        let reaches =
            |its: &BTreeSet<NodeId>| others.iter().all(|other| *other == node || its.contains(other));
        links.get(&node).is_some_and(reaches)
    }
}

/// The result of a finished task.
enum TaskResult {
    /// A range was processed. The flag is `true` if it needs no more work.
    Tended(GroupId, bool),
    Planned(PlannerMemory),
    /// An admin request finished. Holds the command, if the meta group accepted one.
    Ordered(Option<Command>),
}

/// Runs automatic placement for one process.
pub(super) struct PlacementDriver {
    replicator: Rc<Replicator<SimulatedNode>>,
    tasks: Vec<Pin<Box<dyn Future<Output = TaskResult>>>>,
    tended: BTreeSet<GroupId>,
    /// The ranges that need more work, and when to retry each.
    unsettled: BTreeMap<GroupId, Instant>,
    known: Option<(Places, usize)>,
    /// The planner's memory, or `None` while a planning round is running.
    begun: Option<PlannerMemory>,
    /// The time of the last contact with each node, or the time at which tracking began.
    heard: BTreeMap<NodeId, Nanos>,
    bug: Option<Bug>,
}

impl PlacementDriver {
    pub(super) fn new(
        merger: Merger,
        view: &View,
        news: &MetaUpdate,
        time: Time,
        bug: Option<Bug>,
    ) -> PlacementDriver {
        let due = Arc::new(DueGroups::default());
        let notes = Arc::clone(&due);
        view.subscribe(move |group, _| notes.note(group));
        let replicator = Replicator {
            node: merger.node,
            client: merger.client.clone(),
            view: view.clone(),
            local: SimulatedNode {
                time,
                ..SimulatedNode::default()
            },
            node_list: news.node_list.subscribe(),
            placement: news.placement.subscribe(),
            due,
            merger,
            recent: Default::default(),
        };
        PlacementDriver {
            replicator: Rc::new(replicator),
            tasks: Vec::new(),
            tended: BTreeSet::new(),
            unsettled: BTreeMap::new(),
            known: None,
            begun: Some(PlannerMemory::default()),
            heard: BTreeMap::new(),
            bug,
        }
    }

    /// Updates the liveness of all nodes. A node that has been silent for `dead_after` is dead, unless a live
    /// peer is in contact with it.
    fn listen(&mut self, links: &BTreeMap<NodeId, BTreeSet<NodeId>>, now: Nanos, dead_after: Nanos) {
        let own = self.replicator.node;
        let local = &self.replicator.local;
        let mut live = links.clone();
        live.retain(|node, _| links[&own].contains(node));
        for node in links.keys() {
            let heard = self.heard.entry(*node).or_insert(now.saturating_sub(LIVE));
            if *node == own || live.contains_key(node) {
                *heard = now;
            }
            let is_doubted = live.values().any(|its| its.contains(node));
            let health = match now - *heard {
                silent if silent < LIVE => Health::Live,
                silent if silent < dead_after || is_doubted => Health::Silent(0),
                _ if self.bug == Some(Bug::NobodyCountsAsDead) => Health::Silent(0),
                _ => Health::Dead,
            };
            local.health.borrow_mut().insert(*node, health);
        }
        local.links.replace(live);
    }

    /// Starts work on the ranges that are due, with at most one task for each.
    fn advance_range(&mut self) {
        let replicator = &self.replicator;
        let placement = replicator.placement.borrow().clone();
        placement
            .iter()
            .for_each(|placement| replicator.apply_update(placement));
        replicator.mark_all_due_if_changed(&mut self.known);
        let now = replicator.local.now();
        let again = self.unsettled.iter().filter(|(_, when)| **when <= now);
        again.for_each(|(group, _)| replicator.due.note(*group));
        self.unsettled.retain(|_, when| *when > now);
        while let Some(group) = replicator.due.take_one() {
            if self.tended.insert(group) {
                let replicator = Rc::clone(replicator);
                let tended = async move { TaskResult::Tended(group, replicator.advance_range(group).await) };
                self.tasks.push(Box::pin(tended));
            } else {
                self.unsettled.entry(group).or_insert(now + LATER);
            }
        }
    }

    /// Starts a round of the scheduler, if this node leads the meta group.
    fn plan(&mut self, wall: u64) {
        let replicator = Rc::clone(&self.replicator);
        let bug = self.bug;
        if replicator.view.leads(GroupId::META).is_none() {
            self.begun = self.begun.take().map(|_| PlannerMemory::default());
        } else if let Some(mut begun) = self.begun.take() {
            self.tasks.push(Box::pin(async move {
                if let Ok(mut cluster_state) = cluster_state(&replicator, bug).await {
                    // The planner's clock runs fast, so it would abort a hung operation before the checker
                    // sees it. Every operation therefore appears to have just reported progress.
                    for operation in &mut cluster_state.running {
                        operation.changed = wall;
                    }
                    let client = replicator.client.clone();
                    let now = replicator.local.now();
                    let _ = Planner { client }.run_round(cluster_state, &mut begun, now).await;
                }
                TaskResult::Planned(begun)
            }));
        }
    }

    /// Answers the pending status requests. If the node is draining or leaving, also transfers its
    /// leaderships away.
    fn show(&self, status: impl Fn(GroupId) -> Option<Status>) {
        let Replicator {
            node,
            view,
            local,
            node_list,
            ..
        } = &*self.replicator;
        for (group, reply) in local.asked.take() {
            if let Some(status) = status(group) {
                let _ = reply.send(status);
            }
        }
        let node_list = node_list.borrow();
        let records = node_list.news.iter().flat_map(|news| &news.nodes);
        let joined = records.filter(|record| record.state == NodeState::Joined);
        let joined: BTreeSet<NodeId> = joined.map(|record| record.member.node).collect();
        let others = &joined & &local.live();
        for group in view.led_here().into_iter().filter(|_| !joined.contains(node)) {
            let successor =
                status(group).and_then(|status| Some(successors(group, &status, &others).first()?.0));
            let request =
                successor.map(|successor| (group, Request::Transfer(successor), oneshot::channel().0));
            local.requests.borrow_mut().extend(request);
        }
    }

    /// Validates an admin request and submits it. `None` cancels the oldest operation.
    pub(super) fn order(&mut self, order: Option<AdminRequest>) {
        let replicator = Rc::clone(&self.replicator);
        let taken = async move {
            if let Some(order) = order {
                return submit(&Operator(&replicator), &order)
                    .await
                    .ok()?
                    .decision
                    .command;
            }
            let command = Command::End {
                id: replicator.client.placement().await.ok()?.running.first()?.id,
                ending: Ending::Cancelled,
                reason: "by an operator".to_owned(),
            };
            let answer = replicator.client.propose(&command).await.ok()?;
            (!matches!(answer, Answer::Refused(_))).then_some(command)
        };
        self.tasks
            .push(Box::pin(async { TaskResult::Ordered(taken.await) }));
    }

    /// Polls all tasks. Returns the admin commands that the meta group accepted.
    pub(super) fn poll_tasks(&mut self, polling: &mut Polling<'_>) -> Vec<Command> {
        let mut taken = Vec::new();
        for mut task in std::mem::take(&mut self.tasks) {
            match task.as_mut().poll(polling) {
                Poll::Pending => self.tasks.push(task),
                Poll::Ready(TaskResult::Tended(group, is_settled)) => {
                    self.tended.remove(&group);
                    let later = self.replicator.local.now() + LATER;
                    self.unsettled.extend((!is_settled).then_some((group, later)));
                }
                Poll::Ready(TaskResult::Planned(begun)) => self.begun = Some(begun),
                Poll::Ready(TaskResult::Ordered(command)) => taken.extend(command),
            }
        }
        taken
    }

    /// Returns the operation that this node believes to be running in `group`, and the nodes that it
    /// considers live.
    pub(super) fn knows(&self, group: GroupId) -> (Option<Planned>, BTreeSet<NodeId>) {
        let operation = self.replicator.operation(group);
        let planned = operation.map(|operation| operation.planned);
        (planned, self.replicator.local.live())
    }
}

/// An operator's connection to the meta group, through one node.
struct Operator<'a>(&'a Replicator<SimulatedNode>);

fn unanswered(why: &Failed) -> exit::Failure {
    exit::Failure::new(exit::Code::Failed, why.to_string())
}

impl Channel for Operator<'_> {
    type Error = exit::Failure;

    async fn cluster_state(&self) -> Result<ClusterState, exit::Failure> {
        cluster_state(self.0, None).await.map_err(|why| unanswered(&why))
    }

    async fn send(&self, command: &Command) -> Result<Answer, exit::Failure> {
        let answer = self.0.client.propose(command).await;
        answer.map_err(|why| unanswered(&why))
    }
}

/// Builds the cluster state on which a node bases its decisions. All ranges have the same weight, because
/// load is not simulated.
async fn cluster_state(
    replicator: &Replicator<SimulatedNode>,
    bug: Option<Bug>,
) -> Result<ClusterState, Failed> {
    let client = &replicator.client;
    let overview = client.overview(0).await?;
    let placement = client.placement().await?;
    let map = client.map().await?;
    let maintenance = client.maintenance().await?;
    let health = replicator.local.health.borrow();
    let node = |NodeRecord {
                    mut member, state, ..
                }| {
        member
            .labels
            .retain(|_, _| bug != Some(Bug::SchedulerIgnoresLabels));
        let node = Node {
            state,
            health: health.get(&member.node).copied().unwrap_or(Health::Silent(0)),
            unfit: String::new(),
            labels: member.labels,
        };
        (member.node.0, node)
    };
    let nodes = overview.nodes.into_iter().map(node).collect();
    let mut cluster_state = compose(nodes, overview.meta.as_ref(), &map, placement);
    cluster_state.set_maintenance(maintenance, |_| 0);
    Ok(cluster_state)
}

impl World {
    pub(super) fn placement_driver(&mut self, node: NodeId) -> Option<&mut PlacementDriver> {
        self.node(node)
            .router
            .as_mut()?
            .meta_client
            .placement_driver
            .as_mut()
    }

    pub(super) fn schedule_round(&mut self, node: NodeId) {
        if self.placement_driver(node).is_some() {
            let at = self.now + self.rng.between(5, 80) * MS;
            let incarnation = self.node(node).incarnation;
            self.schedule
                .push(at, WorldEvent::PlacementRound { node, incarnation });
        }
    }

    /// Runs a node's periodic placement round, and schedules the next one.
    pub(super) fn run_round(&mut self, node: NodeId, incarnation: u64) {
        if !self.is_current_process((node, incarnation)) {
            return;
        }
        self.schedule_round(node);
        let now = self.now;
        let links = self.links();
        let process = &mut self.nodes[at(node)];
        let placement_driver = process
            .router
            .as_mut()
            .and_then(|router| router.meta_client.placement_driver.as_mut());
        let Some(placement_driver) = placement_driver else {
            return;
        };
        let Some(placement) = &self.options.placement else {
            return;
        };
        if process.paused_until > now {
            return;
        }
        placement_driver.listen(&links, now, placement.dead_after);
        placement_driver.advance_range();
        placement_driver.plan(process.clock.timestamp(now).0);
        let placement_driver = process
            .router
            .as_ref()
            .and_then(|router| router.meta_client.placement_driver.as_ref());
        let status = |group| process.seats[process.home(group)].worker.status(group);
        placement_driver.expect("just looked").show(status);
        self.router(node).meta_client.wake();
        self.route(node);
    }

    /// Returns the nodes that each node is in contact with.
    fn links(&self) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        let nodes = || self.nodes.iter().map(|node| node.id);
        let heard = |node| {
            nodes()
                .filter(move |other| self.gets_responses_from(node, *other))
                .collect()
        };
        nodes().map(|node| (node, heard(node))).collect()
    }

    /// Returns `true` if `other` responds to `node`.
    pub(super) fn gets_responses_from(&self, node: NodeId, other: NodeId) -> bool {
        node != other && self.is_linked(node, other) && self.nodes[at(other)].paused_until <= self.now
    }

    /// Passes the replicator's requests to the node's workers. They are refused in `Phase::Core`, when only
    /// some nodes have healed, because a membership change could make a group need other nodes.
    pub(super) fn pass_requests(&mut self, node: NodeId) {
        let requests = self
            .placement_driver(node)
            .map(|placement_driver| placement_driver.replicator.local.requests.take());
        for (group, request, reply) in requests.unwrap_or_default() {
            if let Phase::Core { .. } = self.phase {
                let _ = reply.send(Outcome::Refused(Refusal::Stopping));
                continue;
            }
            let number = match request {
                Request::Change(mut changes) => {
                    self.watch_change(node, group, &mut changes);
                    self.order_change(node, group, changes)
                }
                Request::Transfer(target) => self.order_transfer(node, group, target),
            };
            self.placing.replies.insert(number, (node, reply));
        }
    }

    /// Delivers a worker's answer to the replicator that waits for it.
    pub(super) fn reply(&mut self, number: u64, outcome: &Outcome) {
        if let Some((node, reply)) = self.placing.replies.remove(&number)
            && reply.send(outcome.clone()).is_ok()
            && self.node(node).paused_until <= self.now
        {
            self.route(node);
        }
    }
}
