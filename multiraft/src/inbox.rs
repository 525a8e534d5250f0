//! The inbox through which all events reach a worker.
//!
//! The inbox has one queue for each class of events, and bounds the queues for messages and requests. Any
//! thread may push events. The worker drains all queues at the start of a turn, and receives the accepted
//! events unchanged.

use crate::event::{Control, Event};
use crate::limits;
use crate::relocation::Relocation;
use crate::shares::{Shares, is_fair, is_tight};
use crate::snapshot::SnapshotEvent;
use crate::types::{GroupId, Outcome, Refusal};
use crate::wire::{GroupMessage, Notice, Saying};
use parking_lot::Mutex;
use raft_core::Message;
use std::fmt;
use std::sync::Arc;

/// A notifier that wakes a sleeping worker when an event is pushed into its inbox.
pub trait Doorbell: Send + Sync {
    /// Wakes the worker. The first push after [`Inbox::sleep`] calls this on the pushing thread.
    fn ring(&self);
}

/// A notifier that does nothing, for hosts that poll the inbox, such as simulators and tests.
#[derive(Clone, Copy, Debug, Default)]
pub struct SilentBell;

impl Doorbell for SilentBell {
    fn ring(&self) {}
}

/// The capacity of one inbox.
///
/// A group that holds most of the queued reads or proposals is refused before the limit is reached (see
/// `limits::GREED`). Three kinds of events have no limit. Storage completions must not be lost, snapshot
/// events are few, and control commands come from this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InboxLimits {
    /// The most Raft messages and notices that may be queued. Further ones are dropped, which Raft tolerates
    /// like any message loss.
    pub messages_max: usize,
    /// The most bytes of entries and descriptors in the queued messages and notices.
    pub message_bytes_max: usize,
    /// The most reads that may be queued. Further ones are answered with `Refused(Overloaded)`.
    pub reads_max: usize,
    /// The most proposals that may be queued. Further ones are answered with `Refused(Overloaded)`.
    pub proposals_max: usize,
    /// The most bytes of queued reads and proposals together. Further requests are answered with
    /// `Refused(Overloaded)`.
    pub request_bytes_max: usize,
}

impl Default for InboxLimits {
    fn default() -> InboxLimits {
        InboxLimits {
            messages_max: limits::INBOX_MESSAGES_MAX,
            message_bytes_max: limits::INBOX_MESSAGE_BYTES_MAX,
            reads_max: limits::INBOX_REQUESTS_MAX,
            proposals_max: limits::INBOX_REQUESTS_MAX,
            request_bytes_max: limits::INBOX_REQUEST_BYTES_MAX,
        }
    }
}

/// The receiving end of a worker's event queues.
pub struct Inbox {
    shared: Arc<Shared>,
    /// The queues of the last drain. Each drain swaps them with the shared queues, so that both sets keep
    /// their allocations.
    taken: Classes,
}

/// The sending end of a worker's [`Inbox`]. It is cheap to clone.
#[derive(Clone)]
pub struct InboxSender {
    shared: Arc<Shared>,
}

impl Inbox {
    /// Creates an empty inbox and a sender for it. `bell` is used to wake the worker.
    pub fn new(limits: InboxLimits, bell: Arc<dyn Doorbell>) -> (Inbox, InboxSender) {
        let queues = Mutex::new(Queues::default());
        let shared = Arc::new(Shared { queues, bell, limits });
        let taken = Classes::default();
        (
            Inbox {
                shared: Arc::clone(&shared),
                taken,
            },
            InboxSender { shared },
        )
    }

    /// Takes all queued events, together with the replicas that other workers have passed to this one. The
    /// caller must empty each class of events, in order.
    pub(crate) fn drain_all(&mut self) -> (Vec<Relocation>, &mut [Vec<Event>]) {
        let mut queues = self.shared.queues.lock();
        let arrivals = std::mem::take(&mut queues.arrivals);
        std::mem::swap(&mut queues.classes, &mut self.taken);
        queues.messages = 0;
        queues.message_bytes = 0;
        queues.request_bytes = 0;
        queues.shares = None;
        queues.sleeps = false;
        drop(queues);
        (arrivals, &mut *self.taken)
    }

    /// Returns `true` if a replica from another worker waits for the next turn.
    #[cfg(feature = "host")]
    pub(crate) fn has_arrivals(&self) -> bool {
        !self.shared.queues.lock().arrivals.is_empty()
    }

    /// Announces that the worker is about to sleep. Returns `true` if the inbox is empty, in which case the
    /// next push rings the [`Doorbell`]. Otherwise the worker must not sleep.
    pub fn sleep(&mut self) -> bool {
        let mut queues = self.shared.queues.lock();
        queues.sleeps = queues.is_empty();
        queues.sleeps
    }

    /// Closes the inbox. Queued and future requests are answered with `Refused(Stopping)`, and all other
    /// events are dropped.
    pub fn close(&mut self) {
        let (arrivals, left) = {
            let mut queues = self.shared.queues.lock();
            queues.closed = true;
            (
                std::mem::take(&mut queues.arrivals),
                std::mem::take(&mut queues.classes),
            )
        };
        arrivals.into_iter().for_each(Relocation::fail_pending);
        (*left)
            .into_iter()
            .flatten()
            .for_each(|event| refuse(event, Refusal::Stopping));
    }

    /// Returns `true` if no events are queued.
    pub fn is_empty(&self) -> bool {
        self.shared.queues.lock().is_empty()
    }
}

impl InboxSender {
    /// Queues one event, and wakes the worker if it sleeps. If the inbox is full or closed, a request is
    /// refused through its ticket and a message is dropped.
    pub fn push(&self, event: Event) {
        self.push_then(event, || {});
    }

    /// Queues one event, and calls `queued` before it wakes the worker or answers a ticket.
    pub(crate) fn push_then(&self, event: Event, queued: impl FnOnce()) {
        let (refused, wake) = {
            let mut queues = self.shared.queues.lock();
            let refused = queues.push(event, &self.shared);
            let wakes = refused.is_none() && queues.sleeps;
            if wakes {
                queues.sleeps = false;
            }
            (refused, wakes)
        };
        queued();
        if wake {
            self.shared.bell.ring();
        }
        if let Some(refused) = refused {
            refuse(refused.0, refused.1);
        }
    }

    /// Queues several events as [`push`](Self::push) does, but takes the lock only once and wakes the worker
    /// at most once.
    pub fn push_all(&self, events: impl IntoIterator<Item = Event>) {
        self.push_all_then(events, || {});
    }

    /// Queues several events, and calls `queued` before it wakes the worker or answers a ticket.
    pub(crate) fn push_all_then(&self, events: impl IntoIterator<Item = Event>, queued: impl FnOnce()) {
        let mut refused = Vec::new();
        let wake = {
            let mut queues = self.shared.queues.lock();
            let mut is_heard = false;
            for event in events {
                match queues.push(event, &self.shared) {
                    None => is_heard = true,
                    Some(refusal) => refused.push(refusal),
                }
            }
            let wakes = is_heard && queues.sleeps;
            if wakes {
                queues.sleeps = false;
            }
            wakes
        };
        queued();
        if wake {
            self.shared.bell.ring();
        }
        refused
            .into_iter()
            // Refuse outside the lock, because answering a ticket runs the caller's code.
            .for_each(|refused| refuse(refused.0, refused.1));
    }

    /// Passes a replica that this inbox's worker has released to the inbox `to`, followed by the group's
    /// events that are queued here. Call it on the releasing worker's thread, before that worker's next turn.
    ///
    /// The host must not push an event for the group during this call, until `switch` runs. That function
    /// must direct the group's later events to `to`. No ticket is answered before it has returned.
    pub fn relocate(&self, relocation: Relocation, to: &InboxSender, switch: impl FnOnce()) {
        let events = self.shared.queues.lock().take_events_of(relocation.id);
        let mut queues = to.shared.queues.lock();
        let rejected = if queues.closed {
            Some(relocation)
        } else {
            queues.arrivals.push(relocation);
            None
        };
        let wakes = std::mem::take(&mut queues.sleeps);
        drop(queues);
        to.push_all_then(events, switch);
        if wakes {
            to.shared.bell.ring();
        }
        if let Some(rejected) = rejected {
            rejected.fail_pending();
        }
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

impl fmt::Debug for InboxSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InboxSender").finish_non_exhaustive()
    }
}

/// One queue for each class of events, in the order in which a turn handles them: storage completions, replica
/// creations, messages, reads, proposals and other control events. Creations precede messages because the first
/// message for a new replica may already be queued. The box lets a drain swap all queues as one pointer.
type Classes = Box<[Vec<Event>; 6]>;

const MESSAGES: usize = 2;
const READS: usize = 3;
const PROPOSALS: usize = 4;

struct Shared {
    queues: Mutex<Queues>,
    bell: Arc<dyn Doorbell>,
    limits: InboxLimits,
}

#[derive(Default)]
struct Queues {
    classes: Classes,
    /// The replicas that other workers have released. There is at most one for each group of the node.
    arrivals: Vec<Relocation>,
    messages: usize,
    message_bytes: usize,
    request_bytes: usize,
    /// Each group's share of the queued requests. It is computed only once a queue is nearly full.
    shares: Option<Shares>,
    /// Whether the worker sleeps, so that the next push must wake it.
    sleeps: bool,
    closed: bool,
}

impl Queues {
    fn is_empty(&self) -> bool {
        self.arrivals.is_empty() && self.classes.iter().all(Vec::is_empty)
    }

    /// Removes and returns the events that the host has directed here because of `group`, and keeps their
    /// order within each class. They count against this inbox's limits until the next drain.
    fn take_events_of(&mut self, group: GroupId) -> Vec<Event> {
        let mut taken = Vec::new();
        for event in &mut self.classes[MESSAGES] {
            match event {
                Event::Messages { from, messages } => {
                    let messages: Vec<_> = messages.extract_if(.., |it| it.group == group).collect();
                    taken.extend((!messages.is_empty()).then_some(Event::Messages {
                        from: *from,
                        messages,
                    }));
                }
                Event::Notices { from, notices } => {
                    let notices: Vec<_> = notices.extract_if(.., |it| it.group == group).collect();
                    taken.extend((!notices.is_empty()).then_some(Event::Notices { from: *from, notices }));
                }
                _ => {}
            }
        }
        for class in self.classes.iter_mut() {
            taken.extend(class.extract_if(.., |event| addressee(event) == Some(group)));
        }
        taken
    }

    /// Queues `event`, or returns it with a refusal if its queue is full or the inbox is closed. The result
    /// is boxed so that the usual case moves the event only once.
    fn push(&mut self, event: Event, shared: &Shared) -> Option<Box<(Event, Refusal)>> {
        if self.closed {
            return Some(Box::new((event, Refusal::Stopping)));
        }
        let class = class_of(&event);
        let fits = match &event {
            Event::Messages { messages, .. } => {
                let bytes = messages.iter().map(entry_bytes).sum();
                self.admit_messages(messages.len(), bytes, &shared.limits)
            }
            Event::Notices { notices, .. } => {
                let bytes = notices.iter().map(descriptor_bytes).sum();
                self.admit_messages(notices.len(), bytes, &shared.limits)
            }
            Event::Read { group, query, .. } => {
                self.admit_request(READS, *group, query.len(), &shared.limits)
            }
            Event::Propose { group, payload, .. } => {
                self.admit_request(PROPOSALS, *group, payload.len(), &shared.limits)
            }
            Event::Short(_) | Event::Unreachable(_) => self.admit_messages(0, 0, &shared.limits),
            Event::Storage(_) | Event::Snapshot(_) | Event::Control(_) => true,
        };
        if !fits {
            return Some(Box::new((event, Refusal::Overloaded)));
        }
        self.classes[class].push(event);
        None
    }

    fn admit_request(&mut self, class: usize, group: GroupId, bytes: usize, limits: &InboxLimits) -> bool {
        let max = if class == READS {
            limits.reads_max
        } else {
            limits.proposals_max
        };
        let used = self.classes[class].len();
        let fits = used < max && self.request_bytes + bytes <= limits.request_bytes_max;
        let is_tight = is_tight(used, max) || is_tight(self.request_bytes, limits.request_bytes_max);
        if !fits || (is_tight && !self.leaves_enough(class, group, max, limits)) {
            return false;
        }
        self.request_bytes += bytes;
        if let Some(shares) = &mut self.shares {
            shares.add(group, class - READS, bytes);
        }
        true
    }

    /// Returns `true` if the requests that `group` has queued leave enough capacity for other groups.
    fn leaves_enough(&mut self, class: usize, group: GroupId, max: usize, limits: &InboxLimits) -> bool {
        let used = self.classes[class].len();
        let share = self.shares.get_or_insert_with(|| count(&self.classes)).of(group);
        is_fair(share.requests[class - READS], used, max)
            && is_fair(share.bytes, self.request_bytes, limits.request_bytes_max)
    }

    fn admit_messages(&mut self, count: usize, bytes: usize, limits: &InboxLimits) -> bool {
        let fits = self.messages + count <= limits.messages_max
            && self.message_bytes + bytes <= limits.message_bytes_max;
        // An inbox that holds no messages accepts a frame of any size. Otherwise a frame that exceeds the
        // limits could never be delivered.
        if !fits && self.messages > 0 {
            return false;
        }
        self.messages += count;
        self.message_bytes += bytes;
        true
    }
}

/// Computes each group's share of the queued reads and proposals.
fn count(classes: &Classes) -> Shares {
    let mut shares = Shares::default();
    for event in classes[READS].iter().chain(&classes[PROPOSALS]) {
        match event {
            Event::Read { group, query, .. } => shares.add(*group, 0, query.len()),
            Event::Propose { group, payload, .. } => shares.add(*group, PROPOSALS - READS, payload.len()),
            _ => {}
        }
    }
    shares
}

fn class_of(event: &Event) -> usize {
    match event {
        Event::Storage(_) => 0,
        Event::Messages { .. } | Event::Notices { .. } | Event::Short(_) | Event::Unreachable(_) => MESSAGES,
        Event::Read { .. } => READS,
        Event::Propose { .. } => PROPOSALS,
        Event::Control(Control::Create(_)) => 1,
        Event::Snapshot(_) | Event::Control(_) => 5,
    }
}

/// Returns the group of a request, a command or an incoming snapshot.
fn addressee(event: &Event) -> Option<GroupId> {
    match event {
        Event::Read { group, .. } | Event::Propose { group, .. } => Some(*group),
        Event::Control(control) => control.group(),
        Event::Snapshot(event) => match &**event {
            SnapshotEvent::Offered(offer) => Some(offer.address.group),
            SnapshotEvent::Arrived(arrival) => Some(arrival.address.group),
            SnapshotEvent::Sent(_) => None,
        },
        Event::Storage(_)
        | Event::Messages { .. }
        | Event::Notices { .. }
        | Event::Short(_)
        | Event::Unreachable(_) => None,
    }
}

fn entry_bytes(message: &GroupMessage) -> usize {
    match &message.envelope.message {
        Message::Append { entries, .. } => entries.iter().map(raft_core::Entry::cost).sum(),
        _ => 0,
    }
}

fn descriptor_bytes(notice: &Notice) -> usize {
    match &notice.saying {
        Saying::Contact { descriptor } => descriptor.len(),
        Saying::Gone | Saying::Absent { .. } | Saying::Ask { .. } => 0,
    }
}

fn refuse(event: Event, refusal: Refusal) {
    match event {
        Event::Read { ticket, .. }
        | Event::Propose { ticket, .. }
        | Event::Control(
            Control::Transfer { ticket, .. }
            | Control::Change { ticket, .. }
            | Control::Checkpoint { ticket, .. },
        ) => ticket.answer(Outcome::Refused(refusal)),
        // Dropping a snapshot event closes its reply channel, so the waiting thread sees that no reply will
        // come.
        Event::Messages { .. }
        | Event::Notices { .. }
        | Event::Short(_)
        | Event::Unreachable(_)
        | Event::Storage(_)
        | Event::Snapshot(_)
        | Event::Control(_) => {}
    }
}

#[cfg(test)]
mod tests;
