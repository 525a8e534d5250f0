//! Changes the replicas of the ranges that this node leads.
//!
//! This task carries out the operations that the meta group has recorded for those ranges, and adds missing
//! replicas. `placement::steps` decides each next step.
//!
//! A range's leader does this work instead of the scheduler, because only the leader can change the
//! membership. The meta group fences the work: a range has one operation at a time, and only for the
//! generation that the meta group knows. Missing replicas are added without the scheduler, so that a cluster
//! can grow whichever versions its nodes run. No operation starts while the meta group has no majority.

use crate::meta::limits::MERGED_BYTES_MAX;
use crate::meta::{
    Ending, Failed, NodeList, NodeState, Operation, OperationKind, OperationState, Placement, Planned,
    Refused,
};
use crate::meta_client::{Due, MetaClient};
use crate::placement::steps::{Nodes, Places, Step, carry_out, complete, fence};
use crate::placement::words::counted;
use crate::ranges::local::{Local, Process};
use crate::ranges::merge::{Merger, Stopped};
use crate::view::View;
use multiraft::host::Failure;
use multiraft::{ChangeRefused, GroupId, MemberChange, NodeId, Refusal, ReplicaId, Sending, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The maximum number of ranges whose replicas this node changes concurrently.
const AT_ONCE: usize = 32;
/// The interval at which ranges with unfinished work are retried, for example if no node could take a
/// replica.
pub const LATER: Duration = Duration::from_secs(5);
/// The pause between two attempts to resolve the merge of a frozen range.
const THAW_PAUSE: Duration = Duration::from_millis(250);
/// The time for which a range serves its keys before an interrupted merge freezes it again. It allows the
/// waiting requests to finish.
const REFREEZE_PAUSE: Duration = Duration::from_secs(1);
/// After this time, learners are promoted even if their nodes cannot reach each other, because a single voter
/// is worse.
const LINK_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of leadership transfer attempts after which the operation fails.
const HAND_OVERS_MAX: u32 = 3;
/// The pause between two leadership transfer attempts. Each may block writes for up to an election timeout.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(2);
/// The timeout for an operation. It is long because many other snapshots may be queued before the operation's
/// own.
const OPERATION_MAX: Duration = Duration::from_secs(3600);
/// The interval at which an operation's progress is reported to the meta group.
const NEWS: Duration = Duration::from_secs(60);

/// The task that changes the replicas of the ranges that this node leads.
pub struct Replicator<L> {
    /// The ID of this node.
    pub node: NodeId,
    /// The client for the meta group.
    pub client: MetaClient,
    /// This node's view of the ranges, including which of them it leads.
    pub view: View,
    /// Access to this node's replicas, links and clock.
    pub local: L,
    /// The latest node list from the meta group.
    pub node_list: watch::Receiver<NodeList>,
    /// The latest running operations and placement rules, or `None` until the meta group has first responded.
    pub placement: watch::Receiver<Option<Placement>>,
    /// The ranges to check because their leader or replicas have changed.
    pub due: Arc<Due>,
    /// Carries out merge operations.
    pub merger: Merger,
    /// The operations that this node has started or finished since the meta group's last update.
    pub recent: Mutex<Recent>,
}

/// Local knowledge that the latest update from the meta group does not include.
#[derive(Default)]
pub struct Recent {
    begun: BTreeMap<GroupId, Operation>,
    ended: BTreeSet<u64>,
    /// The time since which the link to each unreachable member's node has been down.
    missed: BTreeMap<NodeId, Instant>,
}

/// The progress of the work on one range.
#[derive(Default)]
struct Task {
    /// The ID of the operation being carried out, if any.
    operation: Option<u64>,
    /// The time at which this node started the work.
    since: Option<Instant>,
    /// The time since which only missing links between the nodes have delayed the promotion of learners.
    caught_up: Option<Instant>,
    /// The time of the last progress report to the meta group.
    told: Option<Instant>,
    /// The number of leadership transfers attempted.
    hand_overs: u32,
    /// The time of the last leadership transfer attempt.
    asked: Option<Instant>,
    /// The node that was last reported as lacking the disk space for its replica.
    short_node: Option<NodeId>,
}

impl Task {
    /// Records that `operation` is the current work, and returns `false` if it has timed out. Work without an
    /// operation times out sooner, but then only yields its slot to other ranges and is retried later.
    fn goes_on(&mut self, operation: Option<u64>, now: Instant) -> bool {
        if self.operation != operation {
            *self = Task {
                operation,
                ..Task::default()
            };
        }
        now - *self.since.get_or_insert(now) < operation.map_or(NEWS, |_| OPERATION_MAX)
    }

    /// Returns whether a leadership transfer may be attempted now, or an error if all attempts are used up.
    fn may_ask(&self, now: Instant) -> Result<bool, String> {
        match self.asked {
            Some(asked) if now - asked < HAND_OVER_PAUSE => Ok(false),
            _ if self.hand_overs == HAND_OVERS_MAX => {
                Err("the leadership transfer failed: the target replica did not take over".to_owned())
            }
            _ => Ok(true),
        }
    }
}

impl Replicator<Process> {
    /// Processes the due ranges until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut node_list, mut placement) = (self.node_list.clone(), self.placement.clone());
        let mut again = tokio::time::interval(LATER);
        let (mut at_work, mut tended) = (JoinSet::<(GroupId, bool)>::new(), BTreeSet::new());
        let (mut unsettled, mut known) = (BTreeSet::new(), None);
        loop {
            let mut frozen = Vec::new();
            tokio::select! {
                changed = node_list.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.look_at_all_if_new(&mut known);
                }
                Ok(()) = placement.changed() => {
                    placement.borrow_and_update().iter().for_each(|placement| self.hear(placement));
                    self.look_at_all_if_new(&mut known);
                }
                () = self.due.woken() => {}
                _ = again.tick() => {
                    std::mem::take(&mut unsettled).into_iter().for_each(|group| self.due.note(group));
                    frozen = self.view.led_here();
                    frozen.retain(|group| self.view.frozen(*group).is_some());
                }
                Some(Ok((group, is_settled))) = at_work.join_next() => {
                    tended.remove(&group);
                    unsettled.extend((!is_settled).then_some(group));
                }
            }
            // A frozen range serves no key, so it does not wait for moves, which can take an hour.
            while let Some(group) = frozen
                .pop()
                .or_else(|| (at_work.len() < AT_ONCE).then(|| self.due.take_one())?)
            {
                if tended.insert(group) {
                    let replicator = self.clone();
                    at_work.spawn(async move { (group, replicator.tend_until_thawed(group).await) });
                } else {
                    // Another task is already processing this range, so check it again later.
                    unsettled.insert(group);
                }
            }
        }
    }
}

impl<L: Local> Replicator<L> {
    /// Marks all ranges that this node leads as due if the eligible nodes or the replica count have changed,
    /// because any range may then need different replicas.
    pub fn look_at_all_if_new(&self, known: &mut Option<(Places, usize)>) {
        let Nodes { places, wanted, .. } = self.nodes();
        let now = Some((places, wanted));
        if *known != now {
            self.view
                .led_here()
                .into_iter()
                .for_each(|group| self.due.note(group));
            *known = now;
        }
    }

    /// Processes an update from the meta group. Marks the ranges that this node leads as due if they have an
    /// operation.
    pub fn hear(&self, placement: &Placement) {
        let running: BTreeSet<u64> = placement.running.iter().map(|operation| operation.id).collect();
        let (live, mut recent) = (self.local.live(), self.recent());
        recent.missed.retain(|node, _| !live.contains(node));
        recent.ended.retain(|id| running.contains(id));
        recent
            .begun
            .retain(|_, operation| !running.contains(&operation.id));
        drop(recent);
        let groups = placement.running.iter().map(|operation| operation.planned.group);
        groups
            .filter(|group| self.view.leads(*group).is_some())
            .for_each(|group| self.due.note(group));
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the operation in flight in `group`, if any.
    pub fn operation(&self, group: GroupId) -> Option<Operation> {
        let recent = self.recent();
        let is_running = |operation: &&Operation| {
            operation.planned.group == group && !recent.ended.contains(&operation.id)
        };
        let placement = self.placement.borrow();
        let mut running = placement.iter().flat_map(|placement| &placement.running);
        let told = running.find(is_running).cloned();
        told.or_else(|| recent.begun.get(&group).cloned())
    }

    /// Calls [`Replicator::tend`], and repeats it while it fails and leaves the range frozen. A frozen range serves no
    /// key, so it must not wait for `LATER`. Returns `false` if work remains.
    async fn tend_until_thawed(&self, group: GroupId) -> bool {
        loop {
            let was_frozen = self.view.frozen(group).is_some();
            let is_settled = self.tend(group).await;
            if is_settled || self.view.leads(group).is_none() {
                return is_settled;
            }
            if self.view.frozen(group).is_none() {
                if was_frozen {
                    // pace: No other task works on the range until this one returns, so the range stays in
                    // service.
                    tokio::time::sleep(REFREEZE_PAUSE).await;
                }
                return false;
            }
            // pace: An attempt can fail at once, so wait before the next one.
            tokio::time::sleep(THAW_PAUSE).await;
        }
    }

    /// Takes every step that is currently possible for `group`. Returns `false` if work remains.
    pub async fn tend(&self, group: GroupId) -> bool {
        if self.placement.borrow().is_none() {
            // Thawing does not need the meta group, which may have had no majority since this process started.
            if self.view.leads(group).is_some() {
                self.merge(group, None).await;
            }
            return false; // Without the placement rules, the desired number of replicas is not known yet.
        }
        let mut task = Task::default();
        while self.view.leads(group).is_some() {
            // Read the generation before the membership. Otherwise the operation's own change, if applied
            // between the two reads, would look like an unrelated one.
            let generation = self.view.of(group).map_or(0, |range| range.generation);
            let Some(mut status) = self.local.status(group).await else {
                return false;
            };
            self.watch_links(&mut status);
            let operation = self.operation(group);
            if let Some(settled) = self.merge(group, operation.as_ref()).await {
                return settled;
            }
            let step = self.step(group, generation, &status, operation.as_ref());
            if step == Step::Nothing || step == Step::Nobody {
                return step == Step::Nothing;
            }
            let taken = match task.goes_on(operation.as_ref().map(|operation| operation.id), self.local.now())
            {
                true => {
                    self.take(group, &status, &mut task, operation.as_ref(), step)
                        .await
                }
                false => Err(match task.short_node {
                    Some(node) => format!("timed out: node {} lacks disk space", node.0),
                    None => "timed out: a replica did not catch up".to_owned(),
                }),
            };
            if let Err(why) = taken {
                tracing::debug!(%group, %why, "cannot change the replicas of a range; will retry");
                if let Some(operation) = operation {
                    self.end(&operation, Ending::Failed, &why).await;
                }
                return false;
            }
            self.local.pause().await;
        }
        true // the new leader continues the work
    }

    fn step(&self, group: GroupId, generation: u64, status: &Status, operation: Option<&Operation>) -> Step {
        let mut nodes = self.nodes();
        if let Some(Operation { planned, .. }) = operation {
            return fence(planned, generation, status).unwrap_or_else(|| carry_out(planned, status, &nodes));
        }
        // Count each node's replicas only when a node must be chosen. Counting visits all ranges, and this
        // code runs for every range after a start.
        if let Step::Add(..) = complete(group, status, &nodes) {
            for range in self.view.routes().descriptors() {
                for home in range.replicas.values() {
                    nodes.replicas.entry(*home).and_modify(|count| *count += 1);
                }
            }
        }
        complete(group, status, &nodes)
    }

    /// Marks the members whose link is down as not replicating, and as silent since the link was lost. The
    /// leader may not notice on its own: with nothing to send it considers them caught up, and a quiesced
    /// leader counts no time.
    fn watch_links(&self, status: &mut Status) {
        let (live, now) = (self.local.live(), self.local.now());
        for peer in &mut status.peers {
            let home = status.membership.nodes.get(&peer.id);
            if let Some(home) = home.filter(|home| !live.contains(home)) {
                let since = *self.recent().missed.entry(*home).or_insert(now);
                (peer.sending, peer.silent) = (Sending::Probe, peer.silent.max(now - since));
            }
        }
    }

    /// Carries out the range's merge, or resolves a freeze that a merge left behind. This has priority over
    /// membership changes. Returns whether the work is complete, or `None` if the range is neither merging
    /// nor frozen.
    async fn merge(&self, group: GroupId, operation: Option<&Operation>) -> Option<bool> {
        let (merger, frozen) = (&self.merger, self.view.frozen(group));
        let kind = operation.map(|operation| operation.planned.kind);
        let done = match (operation, kind, frozen) {
            (Some(operation), Some(OperationKind::MergeRange { into }), None) => {
                let generation = self.view.of(group)?.generation;
                let merged = match self.local.bytes(group) {
                    // The range's size is still being counted, as after a split, so retry later.
                    None => return Some(false),
                    Some(bytes) if bytes > MERGED_BYTES_MAX => {
                        let (holds, most) = (bytes >> 20, MERGED_BYTES_MAX >> 20);
                        let why =
                            format!("the range holds {holds} MiB, but the limit for a merge is {most} MiB");
                        Err(Stopped::Failed(why))
                    }
                    Some(_) => {
                        self.while_running(operation, merger.merge(group, into, generation))
                            .await
                    }
                };
                self.end_merge(operation, merged).await
            }
            // An earlier attempt was interrupted, for example by a leader change. The copy would have to
            // start over while requests keep waiting, so thaw the range first. The operation stays open for
            // another attempt.
            (Some(operation), Some(OperationKind::MergeRange { .. }), Some(into)) => {
                match merger.resolve(group, into).await {
                    Ok(false) => return Some(false),
                    Ok(true) => self.end_merge(operation, Ok(())).await,
                    Err(why) => Err(why),
                }
            }
            (_, _, Some(into)) => merger.resume(group, into).await,
            _ => return None,
        };
        if let Err(why) = &done {
            tracing::debug!(%group, why, "the merge of a range did not complete; will check again");
        }
        Some(done.is_ok())
    }

    /// Runs `merge`, but fails it as soon as the meta group no longer lists its `operation`, as after `ops
    /// cancel`. A merge may be interrupted at any step, because a leader can also crash at any step.
    async fn while_running(
        &self,
        operation: &Operation,
        merge: impl Future<Output = Result<(), Stopped>>,
    ) -> Result<(), Stopped> {
        let mut placement = self.placement.clone();
        let has_ended = |placement: &Option<Placement>| {
            let mut running = placement.iter().flat_map(|placement| &placement.running);
            running.all(|running| running.id != operation.id)
        };
        let ended = async { placement.wait_for(has_ended).await.is_ok() };
        tokio::select! {
            biased;
            merged = merge => merged,
            true = ended => Err(Stopped::Failed("the operation ended during the merge".to_owned())),
        }
    }

    /// Records the result of a merge operation in the meta group, unless another node has taken it over.
    /// Returns the reason if the range was not merged.
    async fn end_merge(&self, operation: &Operation, merged: Result<(), Stopped>) -> Result<(), String> {
        match merged {
            Ok(()) => {
                let why = "the range was merged into its left neighbour";
                self.end(operation, Ending::Done, why).await;
                Ok(())
            }
            Err(Stopped::Failed(why)) => {
                // The attempt may have left the range frozen. Thawing must not wait for the meta group, which
                // may be unavailable.
                let group = operation.planned.group;
                let thaw = async {
                    if let (Some(into), Some(_)) = (self.view.frozen(group), self.view.leads(group)) {
                        let _ = self.merger.resume(group, into).await;
                    }
                };
                tokio::join!(self.end(operation, Ending::Failed, &why), thaw);
                Err(why)
            }
            Err(Stopped::Superseded) => Err("another node has taken over the merge".to_owned()),
        }
    }

    async fn take(
        &self,
        group: GroupId,
        status: &Status,
        task: &mut Task,
        operation: Option<&Operation>,
        step: Step,
    ) -> Result<(), String> {
        let changes = match step {
            Step::Nothing | Step::Nobody => return Ok(()),
            Step::Wait => {
                self.report_wait(group, status, task, operation).await;
                return Ok(());
            }
            Step::End(ending, why) => {
                if let Some(operation) = operation {
                    self.end(operation, ending, &why).await;
                }
                return Ok(());
            }
            Step::HandOver(successor) => {
                let now = self.local.now();
                if task.may_ask(now)?
                    && self.answers(status, successor).await
                    && self.local.transfer(group, successor).await.is_ok()
                {
                    (task.hand_overs, task.asked) = (task.hand_overs + 1, Some(now));
                }
                return Ok(());
            }
            Step::Add(node, reason) => {
                if operation.is_none() {
                    return self.begin(group, status, node, reason).await;
                }
                // Use a fresh ID from the meta group. It is higher than every ID that the range has had under
                // any leader.
                let fresh = match self.client.grant(self.node, 1).await {
                    Ok(fresh) => fresh,
                    // The meta group has no leader yet, so the next check tries again.
                    Err(Failed::Unavailable(_) | Failed::Unknown) => return Ok(()),
                    Err(why) => return Err(why.to_string()),
                };
                vec![MemberChange::Add(ReplicaId(fresh.start), node)]
            }
            Step::Change(changes) => changes,
        };
        let promotes = changes
            .iter()
            .any(|change| matches!(change, MemberChange::Promote(_)));
        if promotes && !self.are_linked(status, task).await {
            return Ok(());
        }
        let done = match changes[..] {
            [MemberChange::Add(..)] => "sending the range's data to the new replica",
            _ => "changed the range's membership",
        };
        match self.local.change(group, changes).await {
            Ok(()) => {}
            Err(why) if passes(why) => return Ok(()),
            Err(why) => return Err(why.to_string()),
        }
        task.told = None;
        self.tell(task, operation, done).await;
        Ok(())
    }

    /// Reports why the operation waits. The start and the end of a wait for disk space are reported at once.
    async fn report_wait(
        &self,
        group: GroupId,
        status: &Status,
        task: &mut Task,
        operation: Option<&Operation>,
    ) {
        let full = self.local.full();
        let mut behind = status
            .peers
            .iter()
            .filter(|peer| peer.sending != Sending::Pipeline);
        let short_node = behind.find_map(|peer| {
            let node = *status.membership.nodes.get(&peer.id)?;
            let is_learner = status.membership.learners.contains(&peer.id);
            (is_learner && (full.contains(&node) || self.local.lacks_space(group, peer.id))).then_some(node)
        });
        if std::mem::replace(&mut task.short_node, short_node) != short_node {
            task.told = None;
        }
        let step = match short_node {
            Some(node) => format!(
                "{} {}, which cannot store the snapshot",
                Operation::AWAITS_SPACE,
                node.0
            ),
            None => "waiting for a replica to catch up or for a membership change to complete".to_owned(),
        };
        self.tell(task, operation, &step).await;
    }

    /// Reports the operation's step to the meta group, at a limited rate. The report only informs operators,
    /// and keeps the operation from looking stuck.
    async fn tell(&self, task: &mut Task, operation: Option<&Operation>, step: &str) {
        let now = self.local.now();
        let is_due = task.told.is_none_or(|told| now - told > NEWS);
        if let Some(operation) = operation.filter(|_| is_due) {
            task.told = Some(now);
            let _ = self.client.progress(operation.id, step.to_owned()).await;
        }
    }

    /// Returns `true` if the replica's node responds right now. A link stays up for seconds after its node
    /// fails, and a range accepts no writes while it waits for the transfer target.
    async fn answers(&self, status: &Status, replica: ReplicaId) -> bool {
        match status.membership.nodes.get(&replica) {
            Some(home) => self.local.reaches(*home, &BTreeSet::new()).await,
            None => false,
        }
    }

    /// Returns `true` if the members' nodes can reach each other, or if `LINK_TIMEOUT` has passed. Voters
    /// without links to each other could not elect a leader without this node, and a new node is not known to
    /// all nodes at once.
    async fn are_linked(&self, status: &Status, task: &mut Task) -> bool {
        let live = self.local.live();
        let members = status.membership.nodes.values();
        let others: BTreeSet<NodeId> = members.filter(|node| live.contains(node)).copied().collect();
        for node in &others {
            if !self.local.reaches(*node, &others).await {
                let now = self.local.now();
                return now - *task.caught_up.get_or_insert(now) > LINK_TIMEOUT;
            }
        }
        true
    }

    /// Starts an operation that adds a missing replica on `node`.
    ///
    /// The meta group rejects it if it does not know the range's latest generation yet, or if it has another
    /// operation that this node has not seen. In both cases, the next check tries again.
    async fn begin(
        &self,
        group: GroupId,
        status: &Status,
        node: NodeId,
        reason: String,
    ) -> Result<(), String> {
        let range = self
            .view
            .of(group)
            .ok_or("the range no longer has a replica on this node")?;
        let members = status.membership.nodes.len();
        let planned = Planned {
            kind: OperationKind::AddReplica,
            group,
            generation: range.generation,
            node,
            inputs: format!(
                "{}, {}",
                counted(members, "replica"),
                counted(self.nodes().places.len(), "node")
            ),
            reason,
        };
        match self.client.begin(planned.clone()).await {
            Err(Failed::Refused(Refused::Busy { id })) => self.adopt(id).await,
            Err(Failed::Refused(Refused::Stale { .. })) => Ok(()),
            Err(why) => Err(why.to_string()),
            Ok(id) => {
                let operation = Operation {
                    id,
                    planned,
                    state: OperationState::Running,
                    step: String::new(),
                    begun: 0,
                    changed: 0,
                };
                self.recent().begun.insert(group, operation);
                Ok(())
            }
        }
    }

    /// Takes over an operation that an earlier leader of the range started. This is needed because a meta
    /// group leader of an older version does not list operations in its placement updates.
    async fn adopt(&self, id: u64) -> Result<(), String> {
        let operations = self.client.operations().await.map_err(|why| why.to_string())?;
        let found = operations.into_iter().find(|operation| operation.id == id);
        if let Some(operation) = found.filter(|operation| operation.state == OperationState::Running)
            && operation.planned.kind == OperationKind::AddReplica
        {
            self.recent().begun.insert(operation.planned.group, operation);
        }
        Ok(())
    }

    async fn end(&self, operation: &Operation, ending: Ending, why: &str) {
        match self.client.end(operation.id, ending, why.to_owned()).await {
            Ok(()) | Err(Failed::Refused(_)) => {
                let mut recent = self.recent();
                recent.ended.insert(operation.id);
                recent.begun.remove(&operation.planned.group);
            }
            Err(error) => {
                tracing::debug!(operation.id, %error, "cannot record the result of an operation; will retry")
            }
        }
    }

    /// Returns the nodes that may hold replicas. Their replica counts are left at 0.
    fn nodes(&self) -> Nodes {
        let (node_list, placement) = (self.node_list.borrow(), self.placement.borrow());
        let settings = placement.as_ref().map(|placement| placement.settings.clone());
        let settings = settings.unwrap_or_default();
        let serving = node_list.news.iter().flat_map(|news| &news.nodes);
        let serving = serving.filter(|node| node.state.serves());
        let fits = |labels: &BTreeMap<String, String>| {
            let mut required = settings.require.iter();
            required.all(|(name, value)| labels.get(name) == Some(value))
        };
        let mut live = self.local.live();
        live.insert(self.node);
        let full = self.local.full();
        let (mut places, mut replicas) = (BTreeMap::new(), BTreeMap::new());
        for node in serving.filter(|node| fits(&node.member.labels)) {
            let (id, labels) = (node.member.node, &node.member.labels);
            let values = settings.spread.iter().map(|label| labels.get(label).cloned());
            places.insert(id, values.collect());
            if live.contains(&id) && !full.contains(&id) && node.state == NodeState::Joined {
                replicas.insert(id, 0);
            }
        }
        Nodes {
            places,
            replicas,
            full,
            wanted: usize::from(settings.replicas),
        }
    }
}

/// Returns `true` if the failure is temporary, or if another leader will continue the work.
fn passes(why: Failure) -> bool {
    use ChangeRefused::{Behind, InFlight, QuorumInactive, TermNotCommitted};
    matches!(
        why,
        Failure::Unknown
            | Failure::Refused(
                Refusal::NotLeader(_)
                    | Refusal::Stopping
                    | Refusal::Overloaded
                    | Refusal::Change(Behind(_) | InFlight | QuorumInactive | TermNotCommitted)
            )
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::descriptor::RangeDescriptor;
    use crate::meta::encoding::Described;
    use crate::range_ops::merge::{Answer, Merge};
    use crate::service::{RangeRoute, Request, Service};
    use bytes::Bytes;
    use multiraft::{LeadershipChange, Outcome, Term, Ticket, Turn};
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::task::{Context, Poll, Waker};

    const FROZEN: GroupId = GroupId(3);

    fn range() -> RangeDescriptor {
        RangeDescriptor {
            group: FROZEN,
            start: Bytes::new(),
            end: None,
            generation: 1,
            replicas: BTreeMap::from([(ReplicaId(1), NodeId(1))]),
        }
    }

    /// A mock cluster that loses the response to the first step of a merge, and has no meta group.
    struct LossyCluster {
        view: View,
        steps: AtomicU64,
        meta_requests: AtomicU64,
    }

    impl Service for LossyCluster {
        fn submit(&self, request: Request, ticket: Ticket) {
            let range = Described(range());
            let answer = match Merge::decode(&request.payload) {
                Err(_) => {
                    self.meta_requests.fetch_add(1, Ordering::Relaxed);
                    None
                }
                Ok(_) if self.steps.fetch_add(1, Ordering::Relaxed) == 0 => None,
                Ok(Merge::Freeze { .. }) => Some(Answer::Frozen {
                    frozen: 1,
                    range,
                    totals: crate::kv::split::Totals::of(&BTreeMap::<Bytes, Bytes>::new()),
                }),
                Ok(Merge::Thaw { .. }) => {
                    self.view.freeze(FROZEN, None);
                    Some(Answer::Done(range))
                }
                Ok(_) => Some(Answer::Done(range)),
            };
            ticket.answer(answer.map_or(Outcome::Unknown, |answer| Outcome::Answered(answer.encode())));
        }

        fn group_of(&self, _key: &[u8]) -> GroupId {
            FROZEN
        }

        fn ranges(&self) -> Vec<RangeRoute> {
            Vec::new()
        }

        fn layout(&self) -> u64 {
            0
        }
    }

    /// A local node for tests that do not use it.
    struct Unused;

    impl Local for Unused {
        fn now(&self) -> Instant {
            unreachable!()
        }

        async fn pause(&self) {}

        async fn status(&self, _: GroupId) -> Option<Status> {
            unreachable!()
        }

        fn bytes(&self, _: GroupId) -> Option<u64> {
            unreachable!()
        }

        async fn change(&self, _: GroupId, _: Vec<MemberChange>) -> Result<(), Failure> {
            unreachable!()
        }

        async fn transfer(&self, _: GroupId, _: ReplicaId) -> Result<(), Failure> {
            unreachable!()
        }

        fn live(&self) -> BTreeSet<NodeId> {
            unreachable!()
        }

        async fn reaches(&self, _: NodeId, _: &BTreeSet<NodeId>) -> bool {
            unreachable!()
        }
    }

    /// Returns the replicator of a node that leads a frozen range in a [`LossyCluster`], and that cluster.
    fn leader_of_a_frozen_range() -> (Replicator<Unused>, Arc<LossyCluster>) {
        let (node, view) = (NodeId(1), View::default());
        let leadership = LeadershipChange {
            term: Term(1),
            leader: Some(ReplicaId(1)),
            is_self: true,
        };
        view.note(&range());
        view.note_leaders(&Turn {
            leadership: vec![(FROZEN, leadership)],
            ..Turn::default()
        });
        view.freeze(FROZEN, Some(GroupId(2)));
        let cluster = Arc::new(LossyCluster {
            view: view.clone(),
            steps: AtomicU64::new(0),
            meta_requests: AtomicU64::new(0),
        });
        let service: Arc<dyn Service> = cluster.clone();
        let client = MetaClient::new(service.clone(), LATER);
        let replicator = Replicator {
            node,
            client: client.clone(),
            view,
            local: Unused,
            node_list: watch::channel(NodeList::default()).1,
            placement: watch::channel(None).1,
            due: Arc::default(),
            merger: Merger {
                node,
                service,
                client,
                timeout: LATER,
            },
            recent: Mutex::default(),
        };
        (replicator, cluster)
    }

    #[tokio::test]
    async fn a_frozen_range_is_thawed_although_the_first_attempt_fails() {
        let (once, _) = leader_of_a_frozen_range();
        once.tend(FROZEN).await;
        assert_eq!(once.view.frozen(FROZEN), Some(GroupId(2)));
        let (repeated, _) = leader_of_a_frozen_range();
        repeated.tend_until_thawed(FROZEN).await;
        assert_eq!(repeated.view.frozen(FROZEN), None);
    }

    fn merge_operation() -> Operation {
        let planned = Planned {
            kind: OperationKind::MergeRange { into: GroupId(2) },
            group: FROZEN,
            generation: 1,
            node: NodeId(1),
            inputs: String::new(),
            reason: String::new(),
        };
        Operation {
            id: 7,
            planned,
            state: OperationState::Running,
            step: String::new(),
            begun: 0,
            changed: 0,
        }
    }

    #[test]
    fn a_merge_stops_when_its_operation_is_cancelled() {
        let ((mut replicator, _), operation) = (leader_of_a_frozen_range(), merge_operation());
        let placement = watch::Sender::new(Some(Placement {
            running: vec![operation.clone()],
            ..Placement::default()
        }));
        replicator.placement = placement.subscribe();
        let mut merge = std::pin::pin!(replicator.while_running(&operation, std::future::pending()));
        let mut poll = || merge.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        placement.send_replace(Some(Placement::default()));
        assert!(matches!(poll(), Poll::Ready(Err(Stopped::Failed(_)))));
    }

    #[tokio::test]
    async fn an_interrupted_merge_thaws_its_range_and_stays_open() {
        let ((replicator, cluster), operation) = (leader_of_a_frozen_range(), merge_operation());
        cluster.steps.store(1, Ordering::Relaxed); // No response is lost.
        assert_eq!(replicator.merge(FROZEN, Some(&operation)).await, Some(false));
        assert_eq!(replicator.view.frozen(FROZEN), None);
        assert_eq!(
            cluster.meta_requests.load(Ordering::Relaxed),
            0,
            "the operation was ended"
        );
    }

    #[test]
    fn each_hand_over_gets_its_time_and_each_operation_its_own_count_and_deadline() {
        let (mut task, start) = (Task::default(), Instant::now());
        assert!(task.goes_on(Some(1), start));
        (task.hand_overs, task.asked) = (HAND_OVERS_MAX, Some(start));
        assert_eq!(task.may_ask(start + Duration::from_millis(300)), Ok(false));
        assert!(task.may_ask(start + HAND_OVER_PAUSE).is_err());
        assert!(!task.goes_on(Some(1), start + OPERATION_MAX));
        assert!(task.goes_on(Some(2), start + OPERATION_MAX));
        assert_eq!(task.may_ask(start + OPERATION_MAX), Ok(true));
        assert!(passes(Failure::Refused(Refusal::Overloaded)));
    }
}
