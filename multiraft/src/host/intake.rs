//! Dispatches frames, requests, storage completions and control commands to the worker that owns their group,
//! and wakes that worker.
//!
//! The [`Intake`] is created before the workers, so that the store and the network can be started with it.

use super::clock::HostClock;
use super::homes::{Homes, worker_of};
use super::wakeup::Wakeup;
use crate::event::{Control, Event};
use crate::failure_detector::FailureDetector;
use crate::inbox::{Doorbell, Inbox, InboxLimits, InboxSender};
use crate::network::RaftNetwork;
use crate::receiving::Snapshots;
use crate::relocation::Relocation;
use crate::snapshot::SnapshotStaging;
use crate::storage::{Completion, CompletionSink};
use crate::terms::Terms;
use crate::types::{GroupId, NodeId, Ticket};
use crate::wire::{self, Contents, DecodeError};
use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::ReadPolicy;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// The dispatcher that routes events to the inboxes of a host's workers. It is cheap to clone.
#[derive(Clone)]
pub struct Intake {
    slots: Arc<[Slot]>,
    homes: Arc<Homes>,
    clock: HostClock,
    /// The failure detector that receives node heartbeats. It is set when the workers start.
    failure_detector: Arc<OnceLock<Arc<FailureDetector>>>,
    pub(super) terms: Option<Arc<Terms>>,
}

struct Slot {
    sender: InboxSender,
    wakeup: Arc<Wakeup>,
    /// The worker's inbox, which is kept here until the worker starts and takes it.
    inbox: Mutex<Option<Inbox>>,
}

impl Intake {
    /// Creates a dispatcher with one inbox for each of `workers` workers.
    ///
    /// # Panics
    ///
    /// Panics if `workers` is zero.
    pub fn new(workers: usize, limits: InboxLimits) -> Intake {
        assert!(workers > 0, "a host has at least one worker");
        let clock = HostClock::new();
        let slots = (0..workers).map(|_| {
            let wakeup = Arc::<Wakeup>::default();
            let (inbox, sender) = Inbox::new(limits, Arc::clone(&wakeup) as Arc<dyn Doorbell>);
            let inbox = Mutex::new(Some(inbox));
            Slot {
                sender,
                wakeup,
                inbox,
            }
        });
        Intake {
            slots: slots.collect(),
            homes: Arc::new(Homes::new(workers)),
            clock,
            failure_detector: Arc::default(),
            terms: None,
        }
    }

    /// Makes the workers of the host that is started with the result publish their replicas' terms in `terms`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_terms(mut self, terms: Arc<Terms>) -> Intake {
        self.terms = Some(terms);
        self
    }

    /// Returns the number of workers.
    pub fn workers(&self) -> usize {
        self.slots.len()
    }

    /// Returns the index of the worker that owns `group`.
    pub fn worker_of(&self, group: GroupId) -> usize {
        self.homes.of(group)
    }

    pub(super) fn homes(&self) -> &Arc<Homes> {
        &self.homes
    }

    /// Sets the failure detector to which node heartbeats are passed.
    pub(super) fn watch(&self, failure_detector: Arc<FailureDetector>) {
        let first = self.failure_detector.set(failure_detector);
        first.expect("an intake serves one host");
    }

    /// Returns the clock that all workers share.
    pub fn clock(&self) -> HostClock {
        self.clock
    }

    /// Decodes a frame on the caller's thread and dispatches its contents. `from` must be the sender that the
    /// transport authenticated.
    ///
    /// # Errors
    ///
    /// Returns an error if the frame is malformed or uses an unknown format. The caller should then close the
    /// link.
    pub fn deliver(&self, from: NodeId, frame: &Bytes) -> Result<(), DecodeError> {
        self.hand_over(from, wire::decode(frame)?);
        Ok(())
    }

    /// Dispatches the already decoded contents of a frame from node `from`. Networks within one process use
    /// this to skip encoding (see [`RaftNetwork::is_in_process`]).
    pub fn hand_over(&self, from: NodeId, contents: Contents) {
        let Contents {
            notices,
            messages,
            is_short,
            heartbeat,
        } = contents;
        if let (Some(heartbeat), Some(failure_detector)) = (heartbeat, self.failure_detector.get()) {
            failure_detector.on_heartbeat(from, *heartbeat);
        }
        if is_short {
            self.broadcast(|| Event::Short(from));
        }
        if !notices.is_empty() {
            let event = |notices| Event::Notices { from, notices };
            self.distribute(notices, |notice| notice.group, event);
        }
        if messages.is_empty() {
            return; // A frame without Raft messages, such as a node heartbeat, need not wake a worker.
        }
        let event = |messages| Event::Messages { from, messages };
        self.distribute(messages, |message| message.group, event);
    }

    /// Divides `items` among the workers of their groups, and sends one event to each worker that gets any.
    fn distribute<T>(
        &self,
        items: Vec<T>,
        group_of: impl Fn(&T) -> GroupId,
        event: impl Fn(Vec<T>) -> Event,
    ) {
        if let [only] = &self.slots[..] {
            return only.sender.push(event(items));
        }
        let mut parts: Vec<Vec<T>> = self.slots.iter().map(|_| Vec::new()).collect();
        let homes = self.homes.view();
        for item in items {
            parts[homes.of(group_of(&item))].push(item);
        }
        for (slot, part) in self.slots.iter().zip(parts) {
            if !part.is_empty() {
                slot.sender.push(event(part));
            }
        }
    }

    /// Sends an event to every worker.
    fn broadcast(&self, event: impl Fn() -> Event) {
        self.slots.iter().for_each(|slot| slot.sender.push(event()));
    }

    /// Proposes a command to `group`. The `ticket` is answered exactly once, either from the worker's thread
    /// or immediately from the caller's.
    pub fn propose(&self, group: GroupId, payload: Bytes, ticket: Ticket) {
        self.push(
            group,
            Event::Propose {
                group,
                payload,
                ticket,
            },
        );
    }

    /// Submits a linearizable read to `group`, which succeeds only if its leader is on this node. The
    /// `ticket` is answered as for [`propose`](Self::propose).
    pub fn read(&self, group: GroupId, query: Bytes, ticket: Ticket) {
        self.read_as(group, query, ReadPolicy::Confirmed, ticket);
    }

    /// Submits a read with the given consistency `policy` to `group`. The `ticket` is answered as for
    /// [`propose`](Self::propose).
    pub fn read_as(&self, group: GroupId, query: Bytes, policy: ReadPolicy, ticket: Ticket) {
        self.push(
            group,
            Event::Read {
                group,
                query,
                policy,
                ticket,
            },
        );
    }

    /// Submits several requests to one group, locking the inbox and waking the worker only once.
    #[doc(hidden)]
    pub fn submit(&self, group: GroupId, requests: impl IntoIterator<Item = Event>) {
        if let [only] = &self.slots[..] {
            return only.sender.push_all(requests);
        }
        // The caller's iterator may look up a worker, so it must not run while the assignment is locked.
        let requests = Vec::from_iter(requests);
        let homes = self.homes.view();
        let sender = &self.slots[homes.of(group)].sender;
        sender.push_all_then(requests, || drop(homes));
    }

    /// Sends a control command to the worker that owns its group. `Control::Stop` is sent to all workers.
    pub fn order(&self, control: Control) {
        match control.group() {
            Some(group) => self.push(group, Event::Control(control)),
            None => self.stop(),
        }
    }

    /// Queues `event` for the worker that owns `group`. The assignment is unlocked before a ticket is
    /// answered, because the caller's code may submit another request.
    fn push(&self, group: GroupId, event: Event) {
        let homes = self.homes.view();
        let sender = &self.slots[homes.of(group)].sender;
        sender.push_then(event, || drop(homes));
    }

    /// Passes a replica that worker `from` has released to the group's default worker.
    pub(super) fn relocate(&self, relocation: Relocation, from: usize) {
        let to = &self.slots[worker_of(relocation.group(), self.slots.len())];
        self.homes
            .relocate(relocation, &self.slots[from].sender, &to.sender);
    }

    /// Notifies all workers that frames with entries for `node` were dropped before sending, because the lane
    /// was full.
    pub fn unreachable(&self, node: NodeId) {
        self.broadcast(|| Event::Unreachable(node));
    }

    /// Returns the sink to which the transport should pass incoming snapshot streams.
    pub fn snapshots(&self, staging: Arc<dyn SnapshotStaging>) -> Snapshots {
        let intake = self.clone();
        Snapshots::new(staging, Arc::new(move |group| intake.sender(group).clone()))
    }

    /// Returns a sender for the inbox of `worker`.
    pub(super) fn way_into(&self, worker: usize) -> InboxSender {
        self.slots[worker].sender.clone()
    }

    /// Returns the sink to which the store reports the completions of `worker`.
    ///
    /// The sink sends the messages that were waiting for an fsync directly from the store's thread, before
    /// the worker wakes.
    ///
    /// # Panics
    ///
    /// Panics if `worker` is not less than the number of workers.
    pub fn sink(&self, worker: usize, network: Arc<dyn RaftNetwork>) -> Arc<dyn CompletionSink> {
        Arc::new(WorkerSink {
            network: Some(network),
            sender: self.slots[worker].sender.clone(),
        })
    }

    /// Returns a sink like [`sink`](Self::sink), which leaves the waiting messages to the worker's next turn.
    ///
    /// Use it if the worker and the network share a thread. That thread then wakes only once, and sends the
    /// acknowledgements of a batch in the same datagrams as the next appends.
    ///
    /// # Panics
    ///
    /// Panics if `worker` is not less than the number of workers.
    #[doc(hidden)]
    pub fn deferring_sink(&self, worker: usize) -> Arc<dyn CompletionSink> {
        Arc::new(WorkerSink {
            network: None,
            sender: self.slots[worker].sender.clone(),
        })
    }

    /// Makes the worker that owns `group` run a turn, even without events, so that it publishes the group's
    /// status.
    pub(crate) fn wake(&self, group: GroupId) {
        self.slots[self.worker_of(group)].wakeup.ring();
    }

    pub(crate) fn stop(&self) {
        self.broadcast(|| Event::Control(Control::Stop));
    }

    pub(super) fn take_inbox(&self, worker: usize) -> Inbox {
        let mut inbox = self.slots[worker].inbox.lock();
        inbox.take().expect("an intake serves one host")
    }

    pub(super) fn wakeup(&self, worker: usize) -> &Arc<Wakeup> {
        &self.slots[worker].wakeup
    }

    fn sender(&self, group: GroupId) -> &InboxSender {
        &self.slots[self.worker_of(group)].sender
    }
}

impl fmt::Debug for Intake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Intake")
            .field("workers", &self.slots.len())
            .finish_non_exhaustive()
    }
}

struct WorkerSink {
    /// The network for the messages that have waited for an fsync, or `None` if the worker sends them.
    network: Option<Arc<dyn RaftNetwork>>,
    sender: InboxSender,
}

impl CompletionSink for WorkerSink {
    fn complete(&self, mut completion: Completion) {
        if let Completion::Durable { then_send, .. } = &mut completion
            && let Some(network) = &self.network
        {
            for outgoing in std::mem::take(then_send) {
                network.send(outgoing);
            }
        }
        self.sender.push(Event::Storage(completion));
    }
}
