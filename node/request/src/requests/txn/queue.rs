//! Holds the requests that wait for a lock in a range that this node leads.
//!
//! A plain request goes to its worker without a check, so it pays nothing while there are no locks. If the range
//! answers `Locked`, the request waits here until the board (`view/locks.rs`) shows its keys as free. A `Lock` is
//! checked when it arrives, so that it cannot pass an older one.
//!
//! Plain requests go first, because they hold nothing. `Lock`s follow by the age of their transaction. A request
//! that must keep waiting *claims* its keys against the `Lock`s behind it, so a request for many keys is not
//! starved by requests for few. A split claims all keys, which drains the range. A count claims
//! nothing, and waits only for the intents that existed when it arrived.
//!
//! Claims do not hold back a transaction that already has a lock in the range, because the claimant may be waiting
//! for that lock. This happens to a transaction with many keys, and to one whose ranges have just merged.
//!
//! A request is returned to its sender with `Locked` after a short time, and the sender repeats it if it has time
//! left. So the queue needs no knowledge of the sender's deadline, of lost links or of changes of leader.

use super::claims::Claims;
use super::lock;
use crate::requests::limits::{DRAIN_WAIT_MAX, LOCK_WAIT_MAX};
use crate::requests::{Shared, event};
use crate::view::Need;
use bytes::Bytes;
use flotilla_kv::Failure;
use flotilla_kv::answer::{failed, is_locked};
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::txn::locks::ignoring_locks;
use flotilla_kv::txn::protocol::{Attempt, Commit, Lock, Message, Resolve};
use flotilla_service::Kind;
use multiraft::{AnswerSink, GroupId, Outcome, Term, Ticket};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The queue of each group that has one.
pub(super) type Queues = BTreeMap<GroupId, Queue>;

/// The requests that wait for the locks of one range.
#[derive(Default)]
pub(super) struct Queue {
    entries: BTreeMap<Position, Entry>,
    /// The number of calls of `advance_queue` that are not served yet. Only the first caller works, because a
    /// request can be refused while it is sent, which would nest one call for each waiting request.
    advances: usize,
}

/// The position of a request in its queue. Lower positions go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The time at which the transaction of a `Lock` began. `None` for any other request.
    began: Option<Instant>,
    arrival: u64,
}

/// The source of `Position::arrival`. Only the order of its numbers matters.
static ARRIVALS: AtomicU64 = AtomicU64::new(0);

struct Entry {
    waiter: Arc<Waiter>,
    /// Whether the request is with the worker. It keeps its claim until it is answered.
    is_sent: bool,
}

/// A request that may have to wait. It is also the sink for the worker's outcome.
struct Waiter {
    me: Weak<Waiter>,
    shared: Weak<Shared>,
    group: GroupId,
    kind: Kind,
    payload: Bytes,
    /// The sender's ticket.
    ticket: Ticket,
    footprint: Footprint,
    need: Need,
    position: Position,
    /// The attempt, if the request is a `Lock`.
    attempt: Option<Attempt>,
    since: Instant,
    until: Instant,
    /// Whether the request has been in the queue, and counts in the metrics.
    has_waited: AtomicBool,
}

impl Queue {
    /// Returns the waiting requests that may go to the worker, and marks them as sent or removes them.
    /// `must_wait` receives a request, and a function that returns `true` if one of its keys is claimed.
    fn take_ready(&mut self, must_wait: impl Fn(&Waiter, &dyn Fn() -> bool) -> bool) -> Vec<Arc<Waiter>> {
        let (sent, waiting): (Vec<_>, Vec<_>) = self.entries.values().partition(|entry| entry.is_sent);
        let (mut claims, mut ready) = (Claims::default(), Vec::new());
        sent.iter().for_each(|entry| claims.add(&entry.waiter.footprint));
        for Entry { waiter, .. } in waiting {
            let must_wait = must_wait(waiter, &|| claims.overlap(&waiter.footprint));
            if must_wait || waiter.claims_while_sent() {
                claims.add(&waiter.footprint);
            }
            ready.extend((!must_wait).then(|| waiter.clone()));
        }
        for waiter in &ready {
            match self.entries.get_mut(&waiter.position) {
                Some(entry) if waiter.claims_while_sent() => entry.is_sent = true,
                _ => drop(self.entries.remove(&waiter.position)),
            }
        }
        ready
    }
}

impl Waiter {
    fn is_lock(&self) -> bool {
        self.attempt.is_some()
    }

    /// Returns `true` if the `Lock`s behind this request must also wait while it is with the worker. They need not
    /// wait for a plain write, because they follow it in the log.
    fn claims_while_sent(&self) -> bool {
        self.is_lock() || self.need == Need::Read
    }

    fn ticket(self: &Arc<Self>) -> Ticket {
        let sink = self.clone();
        Ticket { sink, number: 0 }
    }
}

impl AnswerSink for Waiter {
    fn answer(&self, _number: u64, outcome: Outcome) {
        match self.shared.upgrade() {
            Some(shared) => shared.on_waiter_answered(self, outcome),
            None => self.ticket.clone().answer(outcome),
        }
    }

    fn may_propose(&self, _number: u64, term: Term) -> bool {
        self.ticket.sink.may_propose(self.ticket.number, term)
    }
}

impl Shared {
    /// Queues a plain request that its range has answered with `Locked`. `deadline` shortens the wait.
    pub(in crate::requests) fn wait_for_lock(
        &self,
        (group, kind, payload): (GroupId, Kind, Bytes),
        ticket: Ticket,
        deadline: Option<Instant>,
    ) {
        self.view.locks().forget_expected_ends(group);
        self.enqueue(self.waiter((group, kind, payload), ticket, None, deadline));
    }

    /// Passes a message of a transaction to its worker, unless it is a `Lock` that must wait.
    pub(in crate::requests) fn push_message(&self, group: GroupId, payload: Bytes, ticket: Ticket) {
        let ending = match Message::decode(&payload) {
            Some(Message::Lock(lock)) => return self.push_lock(group, &lock, &payload, ticket),
            Some(
                Message::Commit(Commit {
                    home: Resolve { number, .. },
                    ..
                })
                | Message::Resolve(Resolve { number, .. }),
            ) => number,
            _ => None,
        };
        (self.push)(group, event(group, Kind::Write, payload, ticket));
        if let Some(number) = ending {
            self.view.locks().expect_end(group, number);
        }
    }

    fn push_lock(&self, group: GroupId, message: &Lock<'_>, payload: &Bytes, ticket: Ticket) {
        let waiter = self.waiter((group, Kind::Write, payload.clone()), ticket, Some(message), None);
        // The locks of a follower may be outdated, and its worker names the leader.
        if self.view.leads(group).is_none() || !self.must_wait(&waiter, &|| self.is_claimed(&waiter)) {
            self.send_waiter(&waiter);
        } else if message.waits {
            self.enqueue(waiter);
        } else {
            waiter.ticket.clone().answer(locked());
        }
    }

    fn waiter(
        &self,
        (group, kind, payload): (GroupId, Kind, Bytes),
        ticket: Ticket,
        message: Option<&Lock<'_>>,
        deadline: Option<Instant>,
    ) -> Arc<Waiter> {
        let (footprint, need, payload) = match kind {
            Kind::Read => match Footprint::of_read(&payload) {
                footprint if footprint.has_spans() => {
                    let need = Need::Count(self.view.locks().last_intent(group));
                    (Footprint::default(), need, ignoring_locks(&payload))
                }
                footprint => (footprint, Need::Read, payload),
            },
            Kind::Write => match Footprint::of_write(&payload) {
                Some(footprint) => (footprint, Need::Write, payload),
                None => (Footprint::all(), Need::Drained, payload),
            },
        };
        let now = (self.now)();
        let wait = match (message, need) {
            (Some(Lock { waits: false, .. }), _) => Duration::ZERO,
            (_, Need::Drained) if self.is_stuck(group, now) => Duration::ZERO,
            (_, Need::Drained | Need::Count(_)) => DRAIN_WAIT_MAX,
            (_, Need::Read | Need::Write) => LOCK_WAIT_MAX,
        };
        let began = message.map(|lock| now.checked_sub(Duration::from_micros(lock.age_us)).unwrap_or(now));
        let arrival = ARRIVALS.fetch_add(1, Ordering::Relaxed);
        Arc::new_cyclic(|me| Waiter {
            me: me.clone(),
            shared: self.me.clone(),
            group,
            kind,
            payload,
            ticket,
            footprint,
            need,
            position: Position { began, arrival },
            attempt: message.map(|lock| lock.attempt),
            since: now,
            until: deadline.map_or(now + wait, |deadline| deadline.min(now + wait)),
            has_waited: AtomicBool::new(false),
        })
    }

    /// Returns `true` if a key of the request is held, or if it is a `Lock` that must respect a claim.
    fn must_wait(&self, waiter: &Waiter, is_claimed: &dyn Fn() -> bool) -> bool {
        let is_behind = |attempt| is_claimed() && !self.view.locks().has_intent(waiter.group, attempt);
        self.is_blocked(waiter) || waiter.attempt.is_some_and(is_behind)
    }

    /// Returns `true` if a request that goes before a new `Lock` claims one of its keys.
    fn is_claimed(&self, new: &Waiter) -> bool {
        let queues = lock(&self.transactions.queues);
        let mut entries = queues
            .get(&new.group)
            .into_iter()
            .flat_map(|queue| &queue.entries);
        let is_in_the_way = |(position, entry): (&Position, &Entry)| {
            (entry.is_sent || *position < new.position) && entry.waiter.footprint.overlaps(&new.footprint)
        };
        entries.any(is_in_the_way)
    }

    fn is_blocked(&self, waiter: &Waiter) -> bool {
        self.view
            .locks()
            .blocks(waiter.group, &waiter.footprint, waiter.need)
    }

    fn send_waiter(&self, waiter: &Arc<Waiter>) {
        (self.push)(
            waiter.group,
            event(waiter.group, waiter.kind, waiter.payload.clone(), waiter.ticket()),
        );
    }

    fn enqueue(&self, waiter: Arc<Waiter>) {
        if !waiter.has_waited.swap(true, Ordering::Relaxed) {
            self.count_wait(&waiter);
        }
        let (group, position) = (waiter.group, waiter.position);
        let entry = Entry {
            waiter: waiter.clone(),
            is_sent: false,
        };
        lock(&self.transactions.queues)
            .entry(group)
            .or_default()
            .entries
            .insert(position, entry);
        self.deadline_timer.opened();
        // The lock may have been released before the request was in the queue.
        if !self.is_blocked(&waiter) {
            self.advance_queue(group);
        }
    }

    fn count_wait(&self, waiter: &Waiter) {
        self.metrics.transactions.lock_waits.inc();
        if let Some(Message::Lock(Lock {
            extent: (least, greatest),
            ..
        })) = Message::decode(&waiter.payload)
            && let Some(range) = self.view.routes().descriptor(waiter.group)
        {
            let (before, after) = (
                *least.0 < range.start[..],
                range.end.as_ref().is_some_and(|end| end[..] <= *greatest.0),
            );
            self.view.locks().count_crossing(waiter.group, before, after);
        }
    }

    /// Sends the waiting requests of `group` that can now succeed.
    pub(in crate::requests) fn advance_queue(&self, group: GroupId) {
        let mut covered = 0;
        self.change_queue(group, |queue| {
            queue.advances += 1;
            covered = usize::from(queue.advances == 1);
        });
        while covered > 0 {
            let mut ready = Vec::new();
            self.change_queue(group, |queue| {
                ready = queue.take_ready(|waiter, is_claimed| self.must_wait(waiter, is_claimed))
            });
            ready.iter().for_each(|waiter| self.send_waiter(waiter));
            self.change_queue(group, |queue| {
                queue.advances -= covered;
                covered = queue.advances;
            });
        }
    }

    /// Runs `change` on the queue of `group`, if there is one.
    fn change_queue(&self, group: GroupId, change: impl FnOnce(&mut Queue)) {
        let mut queues = lock(&self.transactions.queues);
        let Some(queue) = queues.get_mut(&group) else {
            return;
        };
        change(queue);
        if queue.entries.is_empty() && queue.advances == 0 {
            queues.remove(&group);
        }
    }

    fn on_waiter_answered(&self, waiter: &Waiter, outcome: Outcome) {
        if matches!(&outcome, Outcome::Answered(answer) if is_locked(answer)) {
            self.view.locks().forget_expected_ends(waiter.group);
            if (self.now)() < waiter.until {
                return self.enqueue(waiter.me.upgrade().expect("the ticket holds the waiter"));
            }
        }
        let mut frees_others = false;
        self.change_queue(waiter.group, |queue| {
            // Many reads are often sent together, and only the last one needs to examine the queue.
            let was_queued = queue.entries.remove(&waiter.position).is_some();
            let is_sent_read = |entry: &Entry| entry.is_sent && entry.waiter.need == Need::Read;
            frees_others = was_queued && (waiter.is_lock() || !queue.entries.values().any(is_sent_read));
        });
        if frees_others {
            self.advance_queue(waiter.group);
        }
        self.answer_waiter(waiter, outcome);
    }

    /// Returns the requests that have waited long enough to their senders.
    pub(super) fn expire_waiters(&self, now: Instant) {
        let groups: Vec<GroupId> = lock(&self.transactions.queues).keys().copied().collect();
        for group in groups {
            let mut expired = Vec::new();
            self.change_queue(group, |queue| {
                queue.entries.retain(|_, entry| {
                    let is_due = !entry.is_sent && entry.waiter.until <= now;
                    expired.extend(is_due.then(|| entry.waiter.clone()));
                    !is_due
                });
            });
            expired
                .iter()
                .for_each(|waiter| self.answer_waiter(waiter, locked()));
            self.advance_queue(group);
        }
    }

    fn answer_waiter(&self, waiter: &Waiter, outcome: Outcome) {
        if waiter.has_waited.load(Ordering::Relaxed) {
            let waited = (self.now)() - waiter.since;
            self.metrics
                .transactions
                .lock_wait_seconds
                .observe(waited.as_secs_f64());
        }
        waiter.ticket.clone().answer(outcome);
    }

    /// Returns the number of requests in the queue of `group` that need one of `keys`.
    pub(super) fn waiters_for(&self, group: GroupId, keys: &[Bytes]) -> usize {
        let queues = lock(&self.transactions.queues);
        let entries = queues
            .get(&group)
            .into_iter()
            .flat_map(|queue| queue.entries.values());
        entries
            .filter(|entry| keys.iter().any(|key| entry.waiter.footprint.contains(key)))
            .count()
    }
}

fn locked() -> Outcome {
    Outcome::Answered(failed(Failure::Locked))
}
