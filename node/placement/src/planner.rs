//! Begins what the plan says, on the node that leads the meta group. It keeps nothing that another leader would need: the next one plans
//! from the same map and the same operations.

use crate::cluster_state::{ClusterState, Health, Rest};
use crate::merge::{Cold, count};
use crate::plan::{Blocked, plan};
use crate::{orders, words};
use flotilla_meta::{
    Answer, Command, Ending, Failed, JournalKind, NodeState, Operation, OperationKind, Planned, Refused,
};
use multiraft::NodeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// The target of this module's log lines. Users name it in `log.level`, so it must not change.
const LOG_TARGET: &str = "flotilla::balance::scheduler";

/// An operation of which nothing was heard for so long is given up: whoever leads its range tells of it more often.
const STUCK: Duration = Duration::from_secs(600);
/// A range is not balanced again for so long: the last attempt may have failed for a reason that only its leader knows.
const PAUSE: Duration = Duration::from_secs(30);
/// How long it is remembered that a range was moved.
const HOUR: Duration = Duration::from_secs(3600);
/// How long it is remembered that a range's repair failed, or was blocked.
const LATELY: Duration = Duration::from_secs(600);
/// How long a node that leaves has to drop the replicas that were removed. It may have one that nobody can tell any more.
const CLEAN_UP: Duration = Duration::from_secs(30);
/// Entries on blocked ranges that one round writes: they must not push everything else out of the journal.
const BLOCKS_MAX: usize = 8;

/// The connection through which a [`Planner`] sends commands to the meta group.
pub trait MetaGroup {
    /// Proposes `command`, and returns the meta group's answer.
    fn order(&self, command: &Command) -> impl Future<Output = Result<Answer, Failed>>;

    /// Returns `true` if every node can apply conditional commands.
    fn enforces_conditions(&self) -> bool;
}

/// Begins what follows from a picture. It asks no clock.
pub struct Planner<M> {
    /// The way to the meta group.
    pub client: M,
}

/// What was begun, by range.
#[derive(Default)]
pub struct PlannerMemory {
    /// When replicas were moved, within the last hour.
    moves: BTreeMap<u64, VecDeque<Instant>>,
    /// When anything was begun to balance.
    last: BTreeMap<u64, Instant>,
    /// Repairs that were not seen to end yet, by operation.
    repairs: BTreeMap<u64, Planned>,
    /// How many repairs failed lately, and when the last one did.
    failures: BTreeMap<u64, (u32, Instant)>,
    /// When it was last seen blocked: the journal has that.
    blocked: BTreeMap<u64, Instant>,
    /// Since when the map has no replica on a node that leaves, by node.
    emptied: BTreeMap<u64, Instant>,
    cold: Cold,
}

impl PlannerMemory {
    /// Forgets the moves and failures that no longer affect a plan.
    pub fn forget_old(&mut self, now: Instant) {
        self.moves.retain(|_, times| {
            times.retain(|time| now - *time < HOUR);
            !times.is_empty()
        });
        self.last.retain(|_, time| now - *time < PAUSE);
        self.failures.retain(|_, (_, time)| now - *time < LATELY);
        self.blocked.retain(|_, time| now - *time < LATELY);
    }

    /// Forgets which ranges were idle. Only the leader of the meta group observes that.
    pub fn forget_cold(&mut self) {
        self.cold = Cold::default();
    }

    /// Returns how often each range was moved within the last hour.
    pub fn counts(&self) -> BTreeMap<u64, u32> {
        let moves = self.moves.iter();
        moves.map(|(range, times)| (*range, times.len() as u32)).collect()
    }

    /// A repair has failed if it is over, and the map does not show what it was to do.
    fn count_failures(&mut self, cluster_state: &ClusterState, now: Instant) {
        let running: BTreeSet<u64> = cluster_state
            .running
            .iter()
            .map(|operation| operation.id)
            .collect();
        let (going_on, over) = std::mem::take(&mut self.repairs)
            .into_iter()
            .partition(|(id, _)| running.contains(id));
        self.repairs = going_on;
        for planned in BTreeMap::into_values(over) {
            let range = cluster_state.ranges.get(&planned.group.0);
            let has = |node: NodeId| range.is_some_and(|range| range.homes.contains(&node.0));
            if planned.kind.changes(planned.node).1.is_some_and(has) {
                let (count, time) = self.failures.entry(planned.group.0).or_insert((0, now));
                (*count, *time) = (*count + 1, now);
            }
        }
    }

    /// Marks ranges that are left alone, before the plan is made: they must not use up its limits. After each repair that failed the next
    /// one waits twice as long.
    fn mark(&mut self, cluster_state: &mut ClusterState, now: Instant) {
        self.count_failures(cluster_state, now);
        for (id, range) in &mut cluster_state.ranges {
            let moves = self.moves.get(id).map_or(0, VecDeque::len);
            range.moves = range.moves.max(moves as u32);
            let waits = |(count, seen): &(u32, Instant)| {
                now - *seen < PAUSE.min(Duration::from_secs(2_u64.saturating_pow(count - 1) - 1))
            };
            if self.failures.get(id).is_some_and(waits) {
                range.rest = Rest::FromAll;
            } else if self.last.contains_key(id) {
                range.rest = Rest::FromBalancing;
            }
        }
    }

    /// Entries for the journal on ranges that were not blocked before, one for each reason.
    fn newly_blocked(&mut self, blocked: &[Blocked], now: Instant) -> Vec<Command> {
        let mut ranges: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for Blocked { range, why } in blocked {
            if self.blocked.insert(*range, now).is_none() {
                ranges.entry(why).or_default().push(*range);
            }
        }
        let entry = |(why, ranges): (&str, Vec<u64>)| Command::Decline {
            kind: JournalKind::Operation,
            inputs: format!("replicas of {} should move", words::named("range", &ranges)),
            reason: words::cut(why.to_owned()),
        };
        ranges.into_iter().take(BLOCKS_MAX).map(entry).collect()
    }

    /// Nodes that were to leave and have no replica any more, and how that is known. One that is there has said so itself.
    fn gone(&mut self, cluster_state: &ClusterState, now: Instant) -> Vec<(u64, String)> {
        let nodes = cluster_state.nodes.iter();
        let empty: BTreeMap<_, _> = nodes
            .filter(|(id, node)| node.state == NodeState::Leaving && is_empty(cluster_state, **id))
            .collect();
        self.emptied.retain(|id, _| empty.contains_key(id));
        let gone = empty.into_iter().filter_map(|(id, node)| {
            let since = *self.emptied.entry(*id).or_insert(now);
            let own = match cluster_state.held.get(id) {
                Some(0) => "it has dropped its own",
                _ if node.health != Health::Live => "it is down",
                _ if now - since < CLEAN_UP => return None,
                _ => "it did not say that it has dropped its own",
            };
            let why = format!("all its replicas are on other nodes, and {own}: it may be switched off");
            Some((*id, why))
        });
        gone.collect()
    }
}

impl<M: MetaGroup> Planner<M> {
    /// One round, at this time; `wall` is in milliseconds since 1970.
    pub async fn go_on(
        &self,
        mut cluster_state: ClusterState,
        begun: &mut PlannerMemory,
        (now, wall): (Instant, u64),
    ) -> Result<(), Failed> {
        self.end_what_is_over(&cluster_state, begun, (now, wall)).await?;
        begun.forget_old(now);
        begun.mark(&mut cluster_state, now);
        if cluster_state.settings.ranges == 0 {
            let ranges = u32::try_from(count(&cluster_state)).unwrap_or(u32::MAX);
            self.client.order(&Command::CountRanges(ranges)).await?;
        }
        let mut plan = plan(&cluster_state);
        for entry in begun.newly_blocked(&plan.blocked, now) {
            self.client.order(&entry).await?;
        }
        if plan.steps.is_empty() {
            plan.steps.extend(begun.cold.next(&cluster_state, now));
        }
        for (number, planned) in plan.steps.into_iter().enumerate() {
            let (group, kind) = (planned.group, planned.kind);
            let balances = number >= plan.repairs;
            if balances && begun.last.contains_key(&group.0) {
                continue;
            }
            let answer = self
                .order(&cluster_state, &Command::Begin(planned.clone()))
                .await?;
            match answer {
                Some(Answer::Begun(_)) if balances => {
                    begun.last.insert(group.0, now);
                    if let OperationKind::MoveReplica { .. } = kind {
                        begun.moves.entry(group.0).or_default().push_back(now);
                    }
                }
                Some(Answer::Begun(id)) => drop(begun.repairs.insert(id, planned)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Ends operations that cannot succeed, decommissions that are complete, and maintenance that is over.
    async fn end_what_is_over(
        &self,
        cluster_state: &ClusterState,
        begun: &mut PlannerMemory,
        (now, wall): (Instant, u64),
    ) -> Result<(), Failed> {
        for operation in &cluster_state.running {
            if let Some(reason) = hopeless(cluster_state, operation, wall) {
                let (id, ending) = (operation.id, Ending::Failed);
                self.order(cluster_state, &Command::End { id, ending, reason })
                    .await?;
            }
        }
        for (id, reason) in begun.gone(cluster_state, now) {
            let (node, state) = (NodeId(id), NodeState::Left);
            let left = Command::SetNode { node, state, reason };
            if self.order(cluster_state, &left).await?.is_some() {
                tracing::info!(target: LOG_TARGET, node = id, "a node has left the cluster, and may be switched off");
            }
        }
        for node in maintenance_to_check(cluster_state) {
            // A failure must not hold up repairs, because the command is sent in every round.
            if let Err(why) = self.client.order(&Command::EndMaintenance { node }).await {
                tracing::debug!(target: LOG_TARGET, %why, node = node.0, "the end of the maintenance is checked later");
                break;
            }
        }
        Ok(())
    }

    /// Sends `command` on the condition that `picture` still holds, if all nodes can enforce that. Returns
    /// `None` if the cluster has changed, in which case the next round plans again.
    async fn order(&self, cluster_state: &ClusterState, command: &Command) -> Result<Option<Answer>, Failed> {
        let answer = match self.client.enforces_conditions() {
            true => {
                let conditional = command.only_if(orders::condition_for(cluster_state, command));
                self.client.order(&conditional).await?
            }
            false => self.client.order(command).await?,
        };
        match answer {
            Answer::Refused(
                Refused::Changed(_)
                | Refused::Busy { .. }
                | Refused::Stale { .. }
                | Refused::Unfit(_)
                | Refused::Ended { .. }
                | Refused::NoSuchOperation { .. },
            ) => Ok(None),
            Answer::Refused(why) => Err(Failed::Refused(why)),
            answer => Ok(Some(answer)),
        }
    }
}

/// Returns the nodes for which to propose `Command::EndMaintenance`: the one whose maintenance ends first, and all that
/// are overdue. Only the meta group's clock decides, and that clock only advances with entries. A command that comes too
/// early does nothing but advance it.
fn maintenance_to_check(cluster_state: &ClusterState) -> Vec<NodeId> {
    let first = cluster_state
        .maintenance
        .values()
        .min()
        .copied()
        .unwrap_or_default();
    let ends = cluster_state.maintenance.iter();
    let due = ends.filter(|(_, end)| **end <= first.max(cluster_state.meta_clock));
    due.map(|(id, _)| NodeId(*id)).collect()
}

/// Why an operation is given up. A learner that it leaves behind is one too many, and goes.
fn hopeless(cluster_state: &ClusterState, operation: &Operation, wall: u64) -> Option<String> {
    if wall.saturating_sub(operation.changed) > STUCK.as_millis() as u64 {
        return Some(format!(
            "nothing was heard of it for {} minutes",
            STUCK.as_secs() / 60
        ));
    }
    let (kind, id) = (operation.planned.kind, operation.planned.node);
    let (comes, leads) = (
        kind.changes(id).0.is_some(),
        kind == OperationKind::TransferLeader,
    );
    let node = cluster_state.nodes.get(&id.0).filter(|_| comes || leads)?;
    match node.state {
        NodeState::Draining | NodeState::Leaving | NodeState::Left => {
            Some(format!("node {} is {}", id.0, node.state))
        }
        _ if node.is_full() || (leads && !node.unfit.is_empty()) => {
            Some(format!("node {} cannot take it: {}", id.0, node.unfit))
        }
        _ => None,
    }
}

/// The node has no replica, and none is on its way there.
fn is_empty(cluster_state: &ClusterState, node: u64) -> bool {
    let mut planned = cluster_state.running.iter().map(|operation| &operation.planned);
    let is_awaited = planned.any(|planned| planned.kind.changes(planned.node).0 == Some(NodeId(node)));
    !is_awaited
        && !cluster_state
            .ranges
            .values()
            .any(|range| range.homes.contains(&node))
}

#[cfg(test)]
mod tests;
