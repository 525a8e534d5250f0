//! The way in: frames, requests, completions and orders find the worker that owns their group, and wake it.
//! Exists before the workers do, so that store and network can be started with it.

use super::clock::HostClock;
use super::homes::Homes;
use super::running::Wakeup;
use crate::event::{Control, Event};
use crate::inbox::{Doorbell, Inbox, InboxLimits, InboxSender};
use crate::neighbours::Neighbours;
use crate::network::RaftNetwork;
use crate::receiving::Snapshots;
use crate::snapshot::SnapshotStaging;
use crate::storage::{Completion, CompletionSink};
use crate::types::{GroupId, NodeId, Ticket};
use crate::wire::{self, Contents, DecodeError, GroupMessage, Notice};
use bytes::Bytes;
use raft_core::ReadPolicy;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

/// The way into all workers of a host. Cheap to clone.
#[derive(Clone)]
pub struct Intake {
    slots: Arc<[Slot]>,
    homes: Arc<Homes>,
    clock: HostClock,
    /// Set when the workers start, if their groups may rest.
    neighbours: Arc<OnceLock<Arc<Neighbours>>>,
}

struct Slot {
    sender: InboxSender,
    wakeup: Arc<Wakeup>,
    /// Until the worker takes it.
    inbox: Mutex<Option<Inbox>>,
}

impl Intake {
    /// Inboxes for this many workers.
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
            neighbours: Arc::default(),
        }
    }

    /// How many workers there are.
    pub fn workers(&self) -> usize {
        self.slots.len()
    }

    /// The worker that owns a group.
    pub fn worker_of(&self, group: GroupId) -> usize {
        self.homes.of(group)
    }

    pub(super) fn homes(&self) -> &Arc<Homes> {
        &self.homes
    }

    /// Beats go to these from now on.
    pub(super) fn watch(&self, neighbours: Arc<Neighbours>) {
        let first = self.neighbours.set(neighbours);
        first.expect("an intake serves one host");
    }

    /// The clock all workers share.
    pub fn clock(&self) -> HostClock {
        self.clock
    }

    /// Hands over a frame from `from`, as the transport authenticated it. Decodes on the caller's thread. An error
    /// means that the sender speaks another language or lies: close the link.
    pub fn deliver(&self, from: NodeId, frame: &Bytes) -> Result<(), DecodeError> {
        self.hand_over(from, wire::decode(frame)?);
        Ok(())
    }

    /// Hands over what a node of this process says: see [`RaftNetwork::is_in_process`].
    pub fn hand_over(&self, from: NodeId, contents: Contents) {
        let Contents {
            notices,
            messages,
            is_short,
            beat,
        } = contents;
        if let (Some(beat), Some(neighbours)) = (beat, self.neighbours.get()) {
            neighbours.on_beat(from, *beat);
        }
        if is_short {
            let tell = |slot: &Slot| slot.sender.push(Event::Short(from));
            self.slots.iter().for_each(tell);
        }
        if !notices.is_empty() {
            self.notify(from, notices);
        }
        if messages.is_empty() {
            return; // a beat wakes nobody
        }
        if self.slots.len() == 1 {
            return self.slots[0].sender.push(Event::Messages { from, messages });
        }
        let mut parts: Vec<Vec<GroupMessage>> = self.slots.iter().map(|_| Vec::new()).collect();
        let homes = self.homes.view();
        for message in messages {
            parts[homes.of(message.group)].push(message);
        }
        drop(homes);
        for (slot, messages) in self.slots.iter().zip(parts) {
            if !messages.is_empty() {
                slot.sender.push(Event::Messages { from, messages });
            }
        }
    }

    /// They are few: only what concerns members that are new, or gone.
    fn notify(&self, from: NodeId, notices: Vec<Notice>) {
        let mut parts: Vec<Vec<Notice>> = self.slots.iter().map(|_| Vec::new()).collect();
        for notice in notices {
            parts[self.worker_of(notice.group)].push(notice);
        }
        for (slot, notices) in self.slots.iter().zip(parts) {
            if !notices.is_empty() {
                slot.sender.push(Event::Notices { from, notices });
            }
        }
    }

    /// Proposes to a group. The ticket is answered once, from the worker's thread or at once from this one.
    pub fn propose(&self, group: GroupId, payload: Bytes, ticket: Ticket) {
        self.sender(group).push(Event::Propose {
            group,
            payload,
            ticket,
        });
    }

    /// Reads from a group, linearizably, if its leader is here. Answered as in `propose`.
    pub fn read(&self, group: GroupId, query: Bytes, ticket: Ticket) {
        self.read_as(group, query, ReadPolicy::Confirmed, ticket);
    }

    /// Reads from a group. Answered as in `propose`.
    pub fn read_as(&self, group: GroupId, query: Bytes, policy: ReadPolicy, ticket: Ticket) {
        self.sender(group).push(Event::Read {
            group,
            query,
            policy,
            ticket,
        });
    }

    /// Hands over many requests to one group under one lock and with one wake.
    pub fn submit(&self, group: GroupId, requests: impl IntoIterator<Item = Event>) {
        self.sender(group).push_all(requests);
    }

    /// Gives an order to the worker it concerns; `Stop` concerns all.
    pub fn order(&self, control: Control) {
        let group = match &control {
            Control::Create(birth) => birth.group,
            Control::Bar(group)
            | Control::Campaign(group)
            | Control::Transfer { group, .. }
            | Control::Change { group, .. }
            | Control::Delay { group, .. }
            | Control::Checkpoint { group, .. }
            | Control::Truncate { group, .. }
            | Control::Remove { group, .. } => *group,
            Control::Stop => return self.stop(),
        };
        self.sender(group).push(Event::Control(control));
    }

    /// Frames of entries to `node` were lost before they left: a lane was full.
    pub fn unreachable(&self, node: NodeId) {
        let tell = |slot: &Slot| slot.sender.push(Event::Unreachable(node));
        self.slots.iter().for_each(tell);
    }

    /// Takes the snapshots that other nodes send, for the transport to hand its streams to.
    pub fn snapshots(&self, staging: Arc<dyn SnapshotStaging>) -> Snapshots {
        let intake = self.clone();
        Snapshots::new(staging, Arc::new(move |group| intake.sender(group).clone()))
    }

    /// The way into one worker's inbox.
    pub(super) fn way_into(&self, worker: usize) -> InboxSender {
        self.slots[worker].sender.clone()
    }

    /// What the store reports worker `worker`'s completions to. What waited for the fsync leaves on the store's
    /// thread, before the worker wakes.
    pub fn sink(&self, worker: usize, network: Arc<dyn RaftNetwork>) -> Arc<dyn CompletionSink> {
        Arc::new(WorkerSink {
            network,
            sender: self.slots[worker].sender.clone(),
        })
    }

    /// Makes the group's worker take a turn, if only to publish.
    pub(super) fn wake(&self, group: GroupId) {
        self.slots[self.worker_of(group)].wakeup.ring();
    }

    pub(crate) fn stop(&self) {
        for slot in self.slots.iter() {
            slot.sender.push(Event::Control(Control::Stop));
        }
    }

    pub(super) fn take_inbox(&self, worker: usize) -> Inbox {
        let mut inbox = self.slots[worker]
            .inbox
            .lock()
            .expect("taking an inbox never panics");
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
    network: Arc<dyn RaftNetwork>,
    sender: InboxSender,
}

impl CompletionSink for WorkerSink {
    fn complete(&self, mut completion: Completion) {
        if let Completion::Durable { then_send, .. } = &mut completion {
            for outgoing in std::mem::take(then_send) {
                self.network.send(outgoing);
            }
        }
        self.sender.push(Event::Storage(completion));
    }
}
