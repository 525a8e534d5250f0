//! Defines [`GroupHandle`], the untyped handle to one group, with async requests and a watch on the group's status.

use super::homes::Homes;
use super::intake::Intake;
use super::pending::{Attachment, Pending, SingleOutcome};
use crate::event::{Control, Event};
use crate::inbox::Inbox;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Index, NodeId, Outcome, Refusal, ReplicaId, Ticket};
use crate::wire;
use crate::worker::Worker;
use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::{MemberChange, ReadPolicy, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The last published status of a group. It is `None` before the first publication, and while this node has
/// no replica of the group.
pub type Metrics = Option<Status>;

/// A handle to the local replica of one group, whose commands and queries are raw bytes.
///
/// It does not forward requests to other nodes. For typed requests that are routed to the leader, use
/// `node::Raft`. The handle is cheap to clone and can outlive its host. Requests then fail with
/// `Refused(Stopping)`.
///
/// The request methods that are not `async` take a [`Ticket`] and need no runtime. Gateways use those.
#[derive(Clone)]
pub struct GroupHandle {
    group: GroupId,
    intake: Intake,
    watches: Arc<Watches>,
}

/// The reason why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The request was rejected and definitely had no effect.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// The outcome is unknown, so the write may or may not take effect.
    #[error("outcome unknown: leadership was lost")]
    Unknown,
}

/// A factory for [`GroupHandle`] handles. Like the handles, it is cheap to clone and can outlive its host.
#[derive(Clone)]
pub struct Rafts {
    intake: Intake,
    watches: Arc<Watches>,
}

impl Rafts {
    pub(super) fn new(intake: Intake, watches: Arc<Watches>) -> Rafts {
        Rafts { intake, watches }
    }

    pub(super) fn intake(&self) -> &Intake {
        &self.intake
    }

    /// Returns a handle to `group`, whether or not this node has a replica of it.
    pub fn of(&self, group: GroupId) -> GroupHandle {
        GroupHandle {
            group,
            intake: self.intake.clone(),
            watches: Arc::clone(&self.watches),
        }
    }

    /// Returns the [status](GroupHandle::status) of each of `groups`. One turn of each worker serves them all.
    #[cfg(feature = "node")]
    pub(crate) async fn statuses(&self, groups: &[GroupId]) -> Vec<Option<Status>> {
        let asked: Vec<_> = groups.iter().map(|group| self.watches.ask(*group)).collect();
        let mut woken = BTreeSet::new();
        for group in groups {
            if woken.insert(self.intake.worker_of(*group)) {
                self.intake.wake(*group);
            }
        }
        let mut statuses = Vec::with_capacity(asked.len());
        for status in asked {
            statuses.push(status.await.ok().flatten());
        }
        statuses
    }
}

impl GroupHandle {
    /// Returns the ID of this handle's group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Replicates `command` and returns the state machine's response once it is applied on this node. The
    /// command is then durable on a quorum.
    ///
    /// There is no timeout. Dropping the future stops the wait, but does not cancel the write.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Unknown`] if leadership was lost while the command was in flight. It may then still
    /// take effect, at most once.
    ///
    /// In all other cases, returns [`Failure::Refused`] and the command never takes effect. The reason is
    /// `NotLeader`, `NoSuchGroup`, `Overloaded` (retry later), `TooLarge`, `NoSpace` or `Stopping`.
    pub async fn write(&self, command: Bytes) -> Result<Bytes, Failure> {
        let pending = SingleOutcome::new();
        self.intake.propose(self.group, command, pending.ticket());
        result(pending.await)
    }

    /// Replicates `commands` in order, and returns one result per command with the errors of
    /// [`write`](Self::write).
    ///
    /// As far as the limits allow, the commands share one turn, one append and one log write, which is
    /// cheaper than separate writes. The batch is not atomic. If a command is refused, earlier ones still
    /// take effect.
    pub async fn write_many(&self, commands: Vec<Bytes>) -> Vec<Result<Bytes, Failure>> {
        self.write_many_with(commands, Box::new(()), None).await
    }

    pub(crate) async fn write_many_with(
        &self,
        commands: Vec<Bytes>,
        attachment: Attachment,
        wait_max: Option<Duration>,
    ) -> Vec<Result<Bytes, Failure>> {
        let pending = Pending::new(commands.len(), attachment, wait_max);
        let group = self.group;
        let proposals = commands
            .into_iter()
            .enumerate()
            .map(|(number, payload)| Event::Propose {
                group,
                payload,
                ticket: pending.ticket(number),
            });
        self.intake.submit(group, proposals);
        pending.await.into_iter().map(result).collect()
    }

    /// Evaluates `query` linearizably, against a state that includes every write that completed before this
    /// call.
    ///
    /// The leader confirms its leadership with a round of heartbeats, so the read does not depend on clocks.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Refused`] with `NotLeader`, `NoSuchGroup`, `Overloaded` or `Stopping`. A read has
    /// no effect, so it is always safe to retry.
    pub async fn read(&self, query: Bytes) -> Result<Bytes, Failure> {
        self.read_as(query, ReadPolicy::Confirmed).await
    }

    /// Evaluates `query` with the consistency that `policy` selects.
    ///
    /// A read can run on the leader or on the local replica, be confirmed by a quorum or rely on a lease, or
    /// accept slightly stale data. See [`ReadPolicy`] for the guarantees.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`read`](Self::read). A read on the local replica is refused with
    /// `NotLeader(None)` if it must contact the leader and none is known.
    pub async fn read_as(&self, query: Bytes, policy: ReadPolicy) -> Result<Bytes, Failure> {
        let pending = SingleOutcome::new();
        self.intake.read_as(self.group, query, policy, pending.ticket());
        result(pending.await)
    }

    /// Adds `replica` on `node` as a learner.
    ///
    /// The replica ID must never have been used, and the node must not already have a replica of this group.
    /// The caller must also create the replica on that node with `Control::Create`. Its initial membership
    /// must name the group's members, or it cannot respond to them.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`change_membership`](Self::change_membership).
    pub async fn add_learner(&self, replica: ReplicaId, node: NodeId) -> Result<(), Failure> {
        self.change_membership(vec![MemberChange::Add(replica, node)])
            .await
    }

    /// Applies `changes` to the membership atomically. The leader must be on this node.
    ///
    /// Returns `Ok` when the change is complete and applied on this node, even if it removed this node's
    /// replica. A change of voters goes through a joint configuration, which the leader leaves automatically.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Refused`] with `NotLeader`, `NoSuchGroup`, `Stopping` or `Change(why)`.
    /// `ChangeRefused` documents what to do for each `why`.
    ///
    /// Returns [`Failure::Unknown`] if leadership was lost before the change completed.
    /// [`metrics`](Self::metrics) then shows whether it took effect.
    pub async fn change_membership(&self, changes: Vec<MemberChange>) -> Result<(), Failure> {
        let pending = SingleOutcome::new();
        let group = self.group;
        let ticket = pending.ticket();
        self.intake.order(Control::Change {
            group,
            changes,
            ticket,
        });
        result(pending.await).map(drop)
    }

    /// Makes the local replica wait `delay` longer than others before it campaigns, so that another replica
    /// is more likely to become the leader.
    pub fn delay_campaigns(&self, delay: Duration) {
        let group = self.group;
        self.intake.order(Control::Delay { group, delay });
    }

    /// Starts to transfer leadership to the voter `target`. The leader must be on this node.
    ///
    /// `Ok` only means that the transfer has started. Watch [`metrics`](Self::metrics) for the result. Writes
    /// are refused until the transfer completes, or for one election timeout if the target does not take
    /// over.
    ///
    /// # Errors
    ///
    /// Returns [`Failure::Refused`] with `NotVoter`, `NotLeader`, `NoSuchGroup` or `Stopping`, or with
    /// `Overloaded` while another transfer is in progress.
    pub async fn transfer_leadership(&self, target: ReplicaId) -> Result<(), Failure> {
        let pending = SingleOutcome::new();
        let group = self.group;
        let ticket = pending.ticket();
        self.intake.order(Control::Transfer {
            group,
            target,
            ticket,
        });
        result(pending.await).map(drop)
    }

    /// Replicates `command` like [`write`](Self::write), but reports the outcome through `ticket`.
    pub fn propose(&self, command: Bytes, ticket: Ticket) {
        self.intake.propose(self.group, command, ticket);
    }

    /// Evaluates `query` like [`read`](Self::read), but reports the outcome through `ticket`.
    pub fn read_with(&self, query: Bytes, ticket: Ticket) {
        self.intake.read(self.group, query, ticket);
    }

    /// Makes the local replica start an election now, which is useful for a newly bootstrapped group. Does
    /// nothing while the replica is bound by its promise not to vote during a leader's lease.
    pub fn campaign(&self) {
        self.intake.order(Control::Campaign(self.group));
    }

    /// Requests a checkpoint now, and returns the log index that it covers.
    ///
    /// The index is at least the applied index at the time of the call. The local state then survives any
    /// crash without the log up to this index. Entries up to it are truncated if the other members also have
    /// them, or if [`truncate`](Self::truncate) requested it.
    ///
    /// A checkpoint always covers the whole node. There is no separate snapshot of one group, and snapshots
    /// for peers are read from the latest checkpoint.
    ///
    /// # Errors
    ///
    /// Returns an error if this node has no replica of the group or the host is stopping.
    pub async fn snapshot(&self) -> Result<Index, Failure> {
        let pending = SingleOutcome::new();
        let group = self.group;
        let ticket = pending.ticket();
        self.intake.order(Control::Checkpoint { group, ticket });
        let position = result(pending.await)?;
        Ok(wire::decode_position(&position).expect("a checkpoint is answered with its position"))
    }

    /// Truncates the local log up to `index`, even if a member still needs those entries and must then
    /// receive a snapshot.
    ///
    /// Entries are kept until a checkpoint covers them. [`metrics`](Self::metrics) shows how far the log has
    /// been truncated.
    pub fn truncate(&self, index: Index) {
        let group = self.group;
        self.intake.order(Control::Truncate { group, index });
    }

    /// Returns a receiver that observes the group's status.
    ///
    /// The status includes the role, term, leader, log positions and membership. On the leader, it also
    /// includes each peer's progress and the time since a quorum last responded. While a receiver exists, the
    /// status is published after every turn that touched the group.
    pub fn metrics(&self) -> watch::Receiver<Metrics> {
        let receiver = self.watches.subscribe(self.group);
        self.intake.wake(self.group);
        receiver
    }

    /// Returns the group's status as of a turn that ends after this call. Returns `None` if this node has no
    /// replica of the group or the host has stopped.
    pub async fn status(&self) -> Option<Status> {
        let status = self.watches.ask(self.group);
        self.intake.wake(self.group);
        status.await.ok().flatten()
    }
}

impl fmt::Debug for GroupHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GroupHandle({})", self.group)
    }
}

pub(crate) fn result(outcome: Outcome) -> Result<Bytes, Failure> {
    match outcome {
        Outcome::Answered(bytes) => Ok(bytes),
        Outcome::Refused(refusal) => Err(Failure::Refused(refusal)),
        Outcome::Unknown => Err(Failure::Unknown),
    }
}

/// The subscriptions to the status of groups. Without subscribers, it costs each turn only one atomic load.
pub(super) struct Watches {
    homes: Arc<Homes>,
    is_watched: AtomicBool,
    state: Mutex<WatchState>,
}

#[derive(Default)]
struct WatchState {
    senders: BTreeMap<GroupId, watch::Sender<Metrics>>,
    /// The number of turns since the senders without a subscriber were dropped.
    unswept_turns: usize,
    /// Groups with a new subscriber that has not received a status yet.
    fresh: Vec<GroupId>,
    /// Pending one-time requests for a group's status.
    asked: Vec<(GroupId, oneshot::Sender<Metrics>)>,
    /// Workers that have stopped and will not publish any more statuses.
    closed: BTreeSet<usize>,
}

impl Watches {
    pub(super) fn new(homes: Arc<Homes>) -> Watches {
        Watches {
            homes,
            is_watched: AtomicBool::new(false),
            state: Mutex::default(),
        }
    }

    fn subscribe(&self, group: GroupId) -> watch::Receiver<Metrics> {
        let mut state = self.state.lock();
        if state.closed.contains(&self.homes.of(group)) {
            return watch::channel(None).1;
        }
        if !state.fresh.contains(&group) {
            state.fresh.push(group);
        }
        let sender = state.senders.entry(group).or_default();
        // A new subscriber would regard the status of a sender that awaits the sweep as already seen.
        if sender.is_closed() {
            *sender = watch::Sender::new(None);
        }
        let receiver = sender.subscribe();
        self.is_watched.store(true, Ordering::Release);
        receiver
    }

    fn ask(&self, group: GroupId) -> oneshot::Receiver<Metrics> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if !state.closed.contains(&self.homes.of(group)) {
            state.asked.push((group, sender));
            self.is_watched.store(true, Ordering::Release);
        }
        receiver
    }

    /// Calls `visit` for each group whose status has a subscriber.
    pub(super) fn for_each_watched(&self, visit: impl FnMut(GroupId)) {
        if self.is_watched.load(Ordering::Acquire) {
            self.state.lock().senders.keys().copied().for_each(visit);
        }
    }

    /// Publishes the status of the groups that the last turn of worker `number` touched, and answers one-time
    /// status requests.
    pub(super) fn publish<S: RaftStorage, N: RaftNetwork, M: StateMachine>(
        &self,
        number: usize,
        worker: &Worker<S, N, M>,
        inbox: &Inbox,
        gone: &[GroupId],
    ) {
        if !self.is_watched.load(Ordering::Acquire) {
            return;
        }
        let mut state = self.state.lock();
        let WatchState {
            senders,
            unswept_turns,
            fresh,
            asked,
            ..
        } = &mut *state;
        // A group that was just relocated to this worker may still be in its inbox. The next turn adopts it.
        let is_known = |group| self.homes.of(group) == number && !inbox.has_arrivals();
        for (group, sender) in asked.extract_if(.., |(group, _)| is_known(*group)) {
            // Sending fails only if the caller has stopped waiting for the status.
            let _ = sender.send(worker.status(group));
        }
        // A sweep visits every sender, so it runs once in as many turns as there are senders.
        *unswept_turns += 1;
        if *unswept_turns >= senders.len() {
            *unswept_turns = 0;
            senders.retain(|_, sender| !sender.is_closed());
            fresh.retain(|group| senders.contains_key(group));
        }
        let fresh = fresh.extract_if(.., |group| worker.status(*group).is_some());
        // Include `gone`, because a replica that was destroyed by a message is not among the touched groups.
        for group in fresh.chain(worker.changed()).chain(gone.iter().copied()) {
            if let Some(sender) = senders.get(&group) {
                let status = worker.status(group);
                sender.send_if_modified(|before| {
                    let is_new = *before != status;
                    *before = status;
                    is_new
                });
            }
        }
        if senders.is_empty() && asked.is_empty() {
            self.is_watched.store(false, Ordering::Release);
        }
    }

    /// Closes the subscriptions to the groups of a worker that has stopped.
    pub(super) fn close(&self, worker: usize) {
        let mut state = self.state.lock();
        let WatchState {
            senders,
            asked,
            closed,
            ..
        } = &mut *state;
        closed.insert(worker);
        // Check all stopped workers, because this one may have relocated a group to one that stopped earlier.
        senders.retain(|group, _| !closed.contains(&self.homes.of(*group)));
        asked.retain(|(group, _)| !closed.contains(&self.homes.of(*group)));
    }
}
