//! Changes the replicas of the ranges that this node leads: carries out the operations that the meta group has for them, and gives them
//! the replicas that they lack. `steps.rs` says what comes next.
//!
//! A range's leader does this, not the scheduler beside the meta group's leader, because it has the handle that changes the membership.
//! The meta group's operations fence it: there is one at a time in a range, and only of the generation that the meta group knows.
//! Missing replicas are added without a scheduler, so that a cluster grows whatever its versions are. Without a quorum of the meta group
//! nothing begins.

use crate::meta::limits::MERGED_BYTES_MAX;
use crate::meta::{
    Ending, Failed, NodeList, NodeState, Operation, OperationKind, OperationState, Placement, Planned,
    Refused,
};
use crate::meta_client::{Due, MetaClient};
use crate::placement::steps::{Nodes, Places, Step, carry_out, complete, fence};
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

/// Ranges whose replicas this node changes at a time.
const AT_ONCE: usize = 32;
/// After what time to come back to ranges that nobody could be found for.
pub const LATER: Duration = Duration::from_secs(5);
/// Learners vote after this time even if their nodes do not reach each other: one voter is worse.
const LINK_TIMEOUT: Duration = Duration::from_secs(10);
/// How often another node is asked to lead before the operation fails.
const HAND_OVERS_MAX: u32 = 3;
/// From one time to the next: a hand-over may take an election timeout, and writes wait meanwhile.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(2);
/// An operation that is not done after so long is given up. Many snapshots may be sent before its own.
const OPERATION_MAX: Duration = Duration::from_secs(3600);
/// How often the meta group hears that something goes on.
const NEWS: Duration = Duration::from_secs(60);

/// Looks after the replicas of the ranges that this node leads.
pub struct Replicator<L> {
    /// This node.
    pub node: NodeId,
    /// The way to the meta group.
    pub client: MetaClient,
    /// What it leads.
    pub view: View,
    /// Its replicas, links and clock.
    pub local: L,
    /// The nodes as the meta group told last.
    pub node_list: watch::Receiver<NodeList>,
    /// What the meta group wants moved, as it was told last; None: it was not heard yet.
    pub placement: watch::Receiver<Option<Placement>>,
    /// Ranges to look at: their leader or their replicas have changed.
    pub due: Arc<Due>,
    /// Merges them.
    pub merger: Merger,
    /// Operations that this node began or ended since the meta group was heard last.
    pub recent: Mutex<Recent>,
}

/// What the meta group's last news do not have yet.
#[derive(Default)]
pub struct Recent {
    begun: BTreeMap<GroupId, Operation>,
    ended: BTreeSet<u64>,
    /// Since when there is no link to a member's node.
    missed: BTreeMap<NodeId, Instant>,
}

/// What is being done for one range.
#[derive(Default)]
struct Task {
    /// The operation, if there is one.
    operation: Option<u64>,
    /// When it was taken up here.
    since: Option<Instant>,
    /// Since then learners could vote, but for links between the nodes.
    caught_up: Option<Instant>,
    /// When the meta group was told of it last.
    told: Option<Instant>,
    /// So often another node was asked to lead.
    hand_overs: u32,
    /// When that was last.
    asked: Option<Instant>,
    /// The node that was last reported as lacking the disk space for its replica.
    short_node: Option<NodeId>,
}

impl Task {
    /// This is being done now. False: for too long. Without an operation the range only makes room for others, and is looked at again.
    fn goes_on(&mut self, operation: Option<u64>, now: Instant) -> bool {
        if self.operation != operation {
            *self = Task {
                operation,
                ..Task::default()
            };
        }
        now - *self.since.get_or_insert(now) < operation.map_or(NEWS, |_| OPERATION_MAX)
    }

    /// Whether another node is asked to lead now.
    fn may_ask(&self, now: Instant) -> Result<bool, String> {
        match self.asked {
            Some(asked) if now - asked < HAND_OVER_PAUSE => Ok(false),
            _ if self.hand_overs == HAND_OVERS_MAX => {
                Err("the replica that was to lead did not take over".to_owned())
            }
            _ => Ok(true),
        }
    }
}

impl Replicator<Process> {
    /// Runs until it is dropped.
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
                    at_work.spawn(async move { (group, replicator.tend(group).await) });
                } else {
                    unsettled.insert(group); // once is enough at a time
                }
            }
        }
    }
}

impl<L: Local> Replicator<L> {
    /// Other nodes that may have replicas, or other rules, may mean other replicas for every range.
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

    /// News of the meta group: ranges led here for which there is something to do are looked at.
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

    /// The operation that is under way in the group.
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

    /// Takes every step that can be taken now; false: something is left to do.
    pub async fn tend(&self, group: GroupId) -> bool {
        if self.placement.borrow().is_none() {
            // Thawing does not need the meta group, which may have had no majority since this process started.
            if self.view.leads(group).is_some() {
                self.merge(group, None).await;
            }
            return false; // how many replicas there should be is not known yet
        }
        let mut task = Task::default();
        while self.view.leads(group).is_some() {
            // Before the members: a change that comes between the two must not look like somebody else's.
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
                    Some(node) => format!("it took too long: node {} lacks disk space", node.0),
                    None => "it took too long: a replica does not catch up".to_owned(),
                }),
            };
            if let Err(why) = taken {
                tracing::debug!(%group, %why, "its replicas are changed later");
                if let Some(operation) = operation {
                    self.end(&operation, Ending::Failed, &why).await;
                }
                return false;
            }
            self.local.pause().await;
        }
        true // the range has another leader, which goes on
    }

    fn step(&self, group: GroupId, generation: u64, status: &Status, operation: Option<&Operation>) -> Step {
        let mut nodes = self.nodes();
        if let Some(Operation { planned, .. }) = operation {
            return fence(planned, generation, status).unwrap_or_else(|| carry_out(planned, status, &nodes));
        }
        // Replicas are counted only to choose a node: that walks over all ranges, and after a start all ranges come here.
        if let Step::Add(..) = complete(group, status, &nodes) {
            for range in self.view.routes().descriptors() {
                for home in range.replicas.values() {
                    nodes.replicas.entry(*home).and_modify(|count| *count += 1);
                }
            }
        }
        complete(group, status, &nodes)
    }

    /// A member without a link does not follow, and is silent for as long. Its leader may not know: one that has nothing to send takes it
    /// for caught up, and one that rests counts no time.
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

    /// A range that is to merge, or was frozen for that, is looked after before its members are. None: it is neither.
    async fn merge(&self, group: GroupId, operation: Option<&Operation>) -> Option<bool> {
        let (merger, frozen) = (&self.merger, self.view.frozen(group));
        let kind = operation.map(|operation| operation.planned.kind);
        let done = match (operation, kind, frozen) {
            (Some(operation), Some(OperationKind::MergeRange { into }), _) => {
                let bytes = self.local.bytes(group);
                let generation = self.view.of(group)?.generation;
                let done = match bytes {
                    None if frozen.is_none() => return Some(false), // it is being counted, as after a split
                    Some(bytes) if bytes > MERGED_BYTES_MAX && frozen.is_none() => {
                        let (holds, most) = (bytes >> 20, MERGED_BYTES_MAX >> 20);
                        let why = format!("it holds {holds} MiB, and no more than {most} are merged");
                        Err(Stopped::Failed(why))
                    }
                    _ => merger.merge(group, into, generation).await,
                };
                match done {
                    Ok(()) => {
                        let why = "its neighbour has its keys";
                        self.end(operation, Ending::Done, why).await;
                        Ok(())
                    }
                    Err(Stopped::Failed(why)) => {
                        self.end(operation, Ending::Failed, &why).await;
                        // Without the meta group the operation does not end, and an earlier attempt may have frozen the range.
                        if let Some(into) = self.view.frozen(group) {
                            let _ = merger.resume(group, into).await;
                        }
                        Err(why)
                    }
                    Err(Stopped::Superseded) => Err("another node has taken it up".to_owned()),
                }
            }
            (_, _, Some(into)) => merger.resume(group, into).await,
            _ => return None,
        };
        if let Err(why) = &done {
            tracing::debug!(%group, why, "its merge is looked after again");
        }
        Some(done.is_ok())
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
                // Fresh from the meta group: above every id that the range ever had, whoever led it.
                let fresh = match self.client.grant(self.node, 1).await {
                    Ok(fresh) => fresh,
                    Err(Failed::Unavailable(_) | Failed::Unknown) => return Ok(()), // it elects a leader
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
            [MemberChange::Add(..)] => "the new replica is sent the range's data",
            _ => "its members have changed",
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
            None => "it catches up, or its members change".to_owned(),
        };
        self.tell(task, operation, &step).await;
    }

    /// Only for those who watch, and so that nobody takes the operation for stuck.
    async fn tell(&self, task: &mut Task, operation: Option<&Operation>, step: &str) {
        let now = self.local.now();
        let is_due = task.told.is_none_or(|told| now - told > NEWS);
        if let Some(operation) = operation.filter(|_| is_due) {
            task.told = Some(now);
            let _ = self.client.progress(operation.id, step.to_owned()).await;
        }
    }

    /// Whether a replica's node answers at this moment. A link outlives its node by seconds, and a range takes no write while it waits
    /// for an heir.
    async fn answers(&self, status: &Status, replica: ReplicaId) -> bool {
        match status.membership.nodes.get(&replica) {
            Some(home) => self.local.reaches(*home, &BTreeSet::new()).await,
            None => false,
        }
    }

    /// Whether the members' nodes reach each other, or had time enough to. Voters that do not could elect nobody without this
    /// node, and a node that has just joined is not known to all at once.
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

    /// An operation for a replica that the range lacks: at most one in a range, and only of the generation that the meta group knows. It
    /// may not have heard of the last change yet, or have another one that this node has not heard of: the next look tries again.
    async fn begin(
        &self,
        group: GroupId,
        status: &Status,
        node: NodeId,
        reason: String,
    ) -> Result<(), String> {
        let range = self.view.of(group).ok_or("it is gone")?;
        let members = status.membership.nodes.len();
        let planned = Planned {
            kind: OperationKind::AddReplica,
            group,
            generation: range.generation,
            node,
            inputs: format!("{members} replicas, {} nodes", self.nodes().places.len()),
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

    /// Takes up what an earlier leader of the range began. A meta group that is led by an older version does not tell of it unasked.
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
            Err(error) => tracing::debug!(operation.id, %error, "an operation is ended later"),
        }
    }

    /// Their replicas are not counted yet.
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

/// Whether waiting helps against this, or another leader goes on.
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
