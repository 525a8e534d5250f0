//! Runs the rounds of the scheduler on the leader of the meta group.
//!
//! A round fails operations that cannot succeed, completes decommissions, ends expired maintenance, replaces a
//! lost node that has a successor, and then starts the steps of a new plan. If the plan is empty, it may start
//! a merge. The task that runs the rounds is in `node/server/src/scheduler.rs`.
//!
//! The planner keeps no state that another leader would need. After a failover, the new leader plans from the
//! same range map and the same operations.

use crate::cluster_state::{ClusterState, Health, Rest};
use crate::contention::Contention;
use crate::merge::{MergeCandidates, count};
use crate::plan::{Blocked, plan};
use crate::{admin, succession, words};
use flotilla_meta::{
    Answer, Command, Ending, Failed, JournalKind, NodeState, Operation, OperationKind, Planned, Refused,
};
use multiraft::NodeId;
use multiraft_planner::Backoff;
use multiraft_planner::history::History;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time without a progress report after which an operation is marked as failed. The leader of its range
/// normally reports more often. Each leader of the meta group measures this time on its own.
const STUCK: Duration = Duration::from_secs(600);
/// The time before a leader is transferred to its clients again, because the transfer may have failed.
const FOLLOW_PAUSE: Duration = Duration::from_secs(20);
/// The time for which the planner remembers that a range's repair was blocked.
const LATELY: Duration = Duration::from_secs(600);
/// The time that a leaving node gets to delete its removed replicas. The wait is limited, because the node
/// may have a replica that never learns of its removal.
const CLEAN_UP: Duration = Duration::from_secs(30);
/// The maximum number of journal entries about blocked ranges in one round, so that they do not push all
/// other entries out of the journal.
const BLOCKS_MAX: usize = 8;

/// The connection through which a [`Planner`] sends commands to the meta group.
pub trait MetaGroup {
    /// Proposes `command`, and returns the meta group's answer.
    fn propose(&self, command: &Command) -> impl Future<Output = Result<Answer, Failed>>;
}

/// Starts the operations that a cluster state calls for. It never reads a clock, because the caller passes in
/// the time.
pub struct Planner<M> {
    /// The connection to the meta group.
    pub client: M,
}

/// The state that the planner keeps in memory between rounds, for rate limits and backoff.
#[derive(Default)]
pub struct PlannerMemory {
    history: History,
    /// The start time of the latest transfer of a leader to its clients, by range.
    followed: BTreeMap<u64, Instant>,
    /// The repairs that were started and not yet seen to finish, by operation ID.
    repairs: BTreeMap<u64, Planned>,
    /// The last time at which each range needed an operation that could not start. The ranges in this map get
    /// no further journal entry about that.
    blocked: BTreeMap<u64, Instant>,
    /// For each leaving node, the time since which the range map has listed no replica on it.
    emptied: BTreeMap<u64, Instant>,
    /// For each running operation, the timestamp of its latest progress report and the time at which the
    /// planner first saw that report. The timestamp comes from the meta group's clock, which can differ from
    /// this node's wall clock by any amount, so it only identifies the report.
    reports: BTreeMap<u64, (u64, Instant)>,
    cold: MergeCandidates,
    contention: Contention,
}

impl PlannerMemory {
    /// Forgets the moves and failures that no longer affect a plan.
    pub fn forget_old(&mut self, now: Instant) {
        self.history.forget_old(now);
        self.followed.retain(|_, time| now - *time < FOLLOW_PAUSE);
        self.blocked.retain(|_, time| now - *time < LATELY);
    }

    /// Forgets which ranges were idle or contended long enough to be merged, because only the leader of the
    /// meta group keeps observing them.
    pub fn forget_merges(&mut self) {
        (self.cold, self.contention) = Default::default();
    }

    /// Returns how often each range was moved within the last hour.
    pub fn counts(&self) -> BTreeMap<u64, u32> {
        self.history.all_moves()
    }

    /// Records failed repairs. A repair has failed if its operation has finished, but the range map still
    /// lists the replica that it should have removed.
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
                self.history.on_failure(planned.group.0, now);
            }
        }
    }

    /// Marks the ranges that are in backoff. This happens before planning, so that they do not use up the
    /// plan's limits.
    fn mark(&mut self, cluster_state: &mut ClusterState, now: Instant) {
        self.count_failures(cluster_state, now);
        cluster_state.clients.in_backoff = self.followed.keys().copied().collect();
        for (id, range) in &mut cluster_state.ranges {
            range.moves = range.moves.max(self.history.moves(*id));
            match self.history.backoff(*id, now) {
                Backoff::All => range.rest = Rest::FromAll,
                Backoff::Balancing => range.rest = Rest::FromBalancing,
                Backoff::None => {}
            }
        }
    }

    /// Returns the journal entries for ranges whose repair has newly become blocked. Ranges with the same
    /// reason share one entry.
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

    /// Returns the running operations that cannot succeed, each with the reason to abort it.
    fn operations_to_abort(&mut self, cluster_state: &ClusterState, now: Instant) -> Vec<(u64, String)> {
        let before = std::mem::take(&mut self.reports);
        let aborted = cluster_state.running.iter().filter_map(|operation| {
            let since = match before.get(&operation.id) {
                Some((changed, since)) if *changed == operation.changed => *since,
                _ => now,
            };
            self.reports.insert(operation.id, (operation.changed, since));
            Some((operation.id, abort_reason(cluster_state, operation, now - since)?))
        });
        aborted.collect()
    }

    /// Returns the leaving nodes that have no replicas left, each with a reason for the journal. A live node
    /// must also report that it has deleted its replicas, unless `CLEAN_UP` has passed.
    fn gone(&mut self, cluster_state: &ClusterState, now: Instant) -> Vec<(u64, String)> {
        let nodes = cluster_state.nodes.iter();
        let empty: BTreeMap<_, _> = nodes
            .filter(|(id, node)| node.state == NodeState::Leaving && is_empty(cluster_state, **id))
            .collect();
        self.emptied.retain(|id, _| empty.contains_key(id));
        let gone = empty.into_iter().filter_map(|(id, node)| {
            let since = *self.emptied.entry(*id).or_insert(now);
            let own = match cluster_state.held.get(id) {
                Some(0) => "it has deleted its copies",
                _ if node.health != Health::Live => "it is down",
                _ if now - since < CLEAN_UP => return None,
                _ => "it has not confirmed the deletion of its copies",
            };
            let why = format!("all its replicas are on other nodes, and {own}: it can be shut down");
            Some((*id, why))
        });
        gone.collect()
    }
}

impl<M: MetaGroup> Planner<M> {
    /// Runs one round of the scheduler. `now` is the monotonic time.
    ///
    /// # Errors
    ///
    /// Fails if a request to the meta group fails, or is refused for a reason other than a concurrent change.
    pub async fn run_round(
        &self,
        mut cluster_state: ClusterState,
        begun: &mut PlannerMemory,
        now: Instant,
    ) -> Result<(), Failed> {
        self.end_finished_operations(&cluster_state, begun, now).await?;
        if let Some(replacement) = succession::replacement(&cluster_state)
            && self.propose(&cluster_state, &replacement).await?.is_some()
        {
            let successors = &cluster_state.successors;
            tracing::info!(
                ?successors,
                "replacing a lost node, because a new node has its address"
            );
            return Ok(()); // The next round plans from the changed state.
        }
        begun.forget_old(now);
        begun.mark(&mut cluster_state, now);
        if cluster_state.settings.ranges == 0 {
            let ranges = u32::try_from(count(&cluster_state)).unwrap_or(u32::MAX);
            self.client.propose(&Command::CountRanges(ranges)).await?;
        }
        let mut plan = plan(&cluster_state);
        for entry in begun.newly_blocked(&plan.blocked, now) {
            self.client.propose(&entry).await?;
        }
        begun.contention.observe(&cluster_state, now);
        if plan.steps.is_empty() {
            let contended = begun.contention.next(&cluster_state);
            plan.steps
                .extend(contended.or_else(|| begun.cold.next(&cluster_state, now)));
        }
        for (number, planned) in plan.steps.into_iter().enumerate() {
            let group = planned.group;
            let kind = planned.kind;
            let balances = number >= plan.repairs;
            let origin = cluster_state.clients.origins.get(&group.0);
            let follows = kind == OperationKind::TransferLeader
                && origin.is_some_and(|origin| origin.node == planned.node.0);
            if balances && !follows && begun.history.was_balanced(group.0) {
                continue;
            }
            let answer = self
                .propose(&cluster_state, &Command::Begin(planned.clone()))
                .await?;
            match answer {
                Some(Answer::Begun(_)) if balances => {
                    let is_move = matches!(kind, OperationKind::MoveReplica { .. });
                    begun.history.on_balancing(group.0, is_move, now);
                    if follows {
                        begun.followed.insert(group.0, now);
                    }
                }
                Some(Answer::Begun(id)) => drop(begun.repairs.insert(id, planned)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Fails operations that cannot succeed, completes finished decommissions, and ends expired maintenance.
    async fn end_finished_operations(
        &self,
        cluster_state: &ClusterState,
        begun: &mut PlannerMemory,
        now: Instant,
    ) -> Result<(), Failed> {
        for (id, reason) in begun.operations_to_abort(cluster_state, now) {
            let ending = Ending::Failed;
            self.propose(cluster_state, &Command::End { id, ending, reason })
                .await?;
        }
        for (id, reason) in begun.gone(cluster_state, now) {
            let node = NodeId(id);
            let state = NodeState::Left;
            let left = Command::SetNode { node, state, reason };
            if self.propose(cluster_state, &left).await?.is_some() {
                tracing::info!(node = id, "a node has left the cluster and can be shut down");
            }
        }
        for node in maintenance_to_check(cluster_state) {
            // Only log a failure of `EndMaintenance`. It must not hold up repairs, and the next round sends
            // the command again.
            if let Err(why) = self.client.propose(&Command::EndMaintenance { node }).await {
                tracing::debug!(%why, node = node.0, "cannot check whether the maintenance has expired; retrying in the next round");
                break;
            }
        }
        Ok(())
    }

    /// Sends `command` on the condition that `cluster_state` still holds. Returns `None` if the cluster has
    /// changed, in which case the next round plans again.
    async fn propose(
        &self,
        cluster_state: &ClusterState,
        command: &Command,
    ) -> Result<Option<Answer>, Failed> {
        let conditional = command.only_if(admin::condition_for(cluster_state, command));
        match self.client.propose(&conditional).await? {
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

/// Returns the nodes for which to propose `Command::EndMaintenance`: the one whose maintenance ends first,
/// and all that are overdue. Only the meta group's clock decides whether a maintenance has ended, and that
/// clock only advances with log entries. A command that comes too early does nothing but advance the clock.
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

/// Returns the reason to abort `operation`, or `None` if it can still succeed. `silence` is the time since
/// its last progress report. A learner that it leaves behind is later removed as surplus.
fn abort_reason(cluster_state: &ClusterState, operation: &Operation, silence: Duration) -> Option<String> {
    if silence > STUCK {
        return Some(format!(
            "no progress was reported for {} minutes",
            STUCK.as_secs() / 60
        ));
    }
    let kind = operation.planned.kind;
    let id = operation.planned.node;
    let comes = kind.changes(id).0.is_some();
    let leads = kind == OperationKind::TransferLeader;
    let node = cluster_state.nodes.get(&id.0).filter(|_| comes || leads)?;
    match node.state {
        NodeState::Draining | NodeState::Leaving | NodeState::Left => {
            Some(format!("node {} is {}", id.0, node.state))
        }
        _ if node.is_full() || (leads && !node.unfit.is_empty()) => {
            Some(format!("node {} cannot take more load: {}", id.0, node.unfit))
        }
        _ => None,
    }
}

/// Returns `true` if the node has no replicas and no operation in flight adds one to it.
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
