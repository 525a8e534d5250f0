//! Holds the requests that wait for a lock or a reservation in a range that this node leads.
//!
//! A plain request goes to its worker without a check, so it pays nothing while there are no locks. If the range
//! answers `Locked`, the request waits here until the board (`node/range/src/view/locks.rs`) shows its keys
//! as free. A `Lock`, and a program's read that reserves keys, are checked when they arrive, so that they
//! cannot pass an older one. A plain write is checked only while its range has reservations.
//!
//! Plain requests go first, because they hold nothing. `Lock`s and reservations follow by their age. A request
//! that must keep waiting *claims* its keys against those behind it, so a request for many keys is not
//! starved by requests for few. A split claims all keys, which drains the range. A count claims
//! nothing, and waits only for the intents that existed when it arrived, unless it asks to be isolated.
//!
//! Transactions and programs both wait in key order, so they do not deadlock. A program's `Install` passes
//! reservations and claims, because the requests in the queue may be waiting for that program.
//!
//! Claims do not hold back a transaction that already has a lock in the range, because the claimant may be waiting
//! for that lock. This happens to a transaction with many keys, and to one whose ranges have just merged.
//!
//! A request is returned to its sender with `Locked` after a short time, and the sender repeats it if it has time
//! left. So the queue needs no knowledge of the sender's deadline, of lost links or of changes of leader.

use super::claims::Claims;
use super::reservations::Reservations;
use crate::requests::limits::{DRAIN_WAIT_MAX, LOCK_WAIT_MAX, RESERVATION_WAITERS_MAX};
use crate::requests::{Shared, event, group_bit, locked};
use crate::service::Kind;
use bytes::Bytes;
use flotilla_kv::answer::is_locked;
use flotilla_kv::cost;
use flotilla_kv::program::{ReservationEffect, is_install, reserving};
use flotilla_kv::query::fetch::Reservation;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::txn::locks::ignoring_locks;
use flotilla_kv::txn::protocol::{Attempt, Lock, Message};
use flotilla_kv::{Answer, Query};
use flotilla_range::seams::{self, Check};
use flotilla_range::view::Need;
use multiraft::{AnswerSink, GroupId, Outcome, Refusal, Term, Ticket};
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
    holdings: Holdings,
    /// The number of calls of `advance_queue` that are not served yet. Only the first caller works, because a
    /// request can be refused while it is sent, which would nest one call for each waiting request.
    advances: usize,
}

/// The keys that are taken although the board does not show a lock on them.
#[derive(Default)]
struct Holdings {
    reservations: Reservations,
    /// The `Lock`s that are with the worker. A read can overtake them there, so no program may reserve their keys.
    locking: BTreeMap<Position, Arc<Waiter>>,
}

/// The kind of a request, which decides what it must wait for besides locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// A plain write, which waits for reservations.
    Write,
    /// A `Lock`, which waits for reservations and claims unless it belongs to a program's `Install`.
    Lock { attempt: Attempt, is_install: bool },
    /// A read that reserves its keys.
    Reserve(Reservation),
    /// A request that waits only for locks.
    Other,
}

/// The position of a request in its queue. Lower positions go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The time at which the transaction of a `Lock` began, or at which a program first asked for a reservation.
    /// `None` for any other request.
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
    role: Role,
    /// Whether the request is a `Lock` whose transaction waits for it without holding another one.
    is_pausable: bool,
    since: Instant,
    until: Instant,
    /// Whether the request has been in the queue, and counts in the metrics.
    has_waited: AtomicBool,
}

impl Holdings {
    /// Returns `true` if a request is a `Lock` that waits for a reader. It then claims nothing, because the reader may
    /// be waiting for a transaction behind it.
    fn is_paused(&self, waiter: &Waiter) -> bool {
        let began = waiter.position.began.filter(|_| waiter.is_pausable);
        began.is_some_and(|began| self.reservations.is_paused(&waiter.footprint, began))
    }

    /// Records what a request takes when it goes to the worker.
    fn note_sent(&mut self, waiter: &Arc<Waiter>, now: Instant) {
        match waiter.role {
            Role::Lock { .. } => drop(self.locking.insert(waiter.position, waiter.clone())),
            Role::Reserve(Reservation { holder, .. }) => {
                self.reservations.grant(holder, &waiter.footprint, now)
            }
            Role::Write | Role::Other => {}
        }
    }
}

/// The claims that concern one request.
struct Rivals<'r> {
    /// Returns `true` if a request that goes first claims one of the keys.
    is_claimed: &'r dyn Fn() -> bool,
    /// Returns `true` if a request waits for the range to be without locks.
    is_draining: &'r dyn Fn() -> bool,
}

fn is_draining(entries: &BTreeMap<Position, Entry>) -> bool {
    entries.values().any(|entry| entry.waiter.need == Need::Drained)
}

impl Queue {
    fn is_unused(&self) -> bool {
        let is_holding = !self.holdings.reservations.is_empty() || !self.holdings.locking.is_empty();
        self.entries.is_empty() && self.advances == 0 && !is_holding
    }

    /// Returns `true` if a request that goes before `new` claims one of its keys.
    fn is_claimed(&self, new: &Waiter) -> bool {
        self.entries.iter().any(|(position, entry)| {
            let goes_first = *position < new.position && !self.holdings.is_paused(&entry.waiter);
            (entry.is_sent || goes_first) && entry.waiter.footprint.overlaps(&new.footprint)
        })
    }

    /// Returns the waiting requests that may go to the worker, and marks them as sent or removes them.
    fn take_ready(&mut self, shared: &Shared) -> Vec<Arc<Waiter>> {
        let (sent, waiting): (Vec<_>, Vec<_>) = self.entries.values().partition(|entry| entry.is_sent);
        let mut claims = Claims::default();
        let mut ready = Vec::new();
        sent.iter().for_each(|entry| claims.add(&entry.waiter.footprint));
        for Entry { waiter, .. } in waiting {
            if self.holdings.is_paused(waiter) {
                continue;
            }
            let rivals = Rivals {
                is_claimed: &|| claims.overlap(&waiter.footprint),
                is_draining: &|| is_draining(&self.entries),
            };
            let must_wait = shared.must_wait(waiter, &self.holdings, &rivals);
            if must_wait || waiter.claims_while_sent() {
                claims.add(&waiter.footprint);
            }
            if !must_wait {
                self.holdings.note_sent(waiter, (shared.now)());
                ready.push(waiter.clone());
            }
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
        matches!(self.role, Role::Lock { .. })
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

    fn defer_confirmation(&self, _number: u64, group: GroupId, term: Term) -> bool {
        self.ticket
            .sink
            .defer_confirmation(self.ticket.number, group, term)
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
            // If the range answers `Locked`, the flush drains it as a split does.
            Some(Message::LockRange(lock)) if lock.waits => {
                let waiter = self.waiter((group, Kind::Write, payload.clone()), ticket, None, None);
                return self.send_waiter(&waiter);
            }
            Some(Message::Commit(commit)) => commit.home.number,
            Some(Message::Resolve(resolve)) => resolve.number,
            _ => None,
        };
        (self.push)(group, event(group, Kind::Write, payload, ticket));
        // This releases the writes that wait for the intent. It must follow the push, so that they are behind
        // the end of the intent in the log.
        if let Some(number) = ending {
            self.view.locks().expect_end(group, number);
        }
    }

    fn push_lock(&self, group: GroupId, message: &Lock<'_>, payload: &Bytes, ticket: Ticket) {
        let waiter = self.waiter((group, Kind::Write, payload.clone()), ticket, Some(message), None);
        // The locks of a follower may be outdated, and its worker names the leader.
        if self.view.leads(group).is_none() || self.may_go(&waiter) {
            self.send_waiter(&waiter);
        } else if message.waits {
            self.enqueue(waiter);
        } else {
            self.answer_waiter(&waiter, locked());
        }
    }

    /// Passes a read or a command to its worker, unless it must wait for a reservation or takes one that must wait.
    pub(in crate::requests) fn push_unless_reserved(
        &self,
        group: GroupId,
        kind: Kind,
        payload: Bytes,
        ticket: Ticket,
    ) {
        let is_checked = match kind {
            _ if group == GroupId::META => false,
            Kind::Write => self.is_reserved(group, &payload),
            Kind::Read => match reserving(&payload) {
                Some(ReservationEffect::Take(reader, keys))
                    if reader.is_reader && self.view.leads(group).is_some() =>
                {
                    let keys = Footprint::of_keys(keys);
                    let now = (self.now)();
                    self.change_queue(group, |queue| {
                        queue.holdings.reservations.pause(reader.holder, keys, now)
                    });
                    self.deadline_timer.opened();
                    return ticket.answer(taken());
                }
                Some(ReservationEffect::Take(..)) => self.view.leads(group).is_some(),
                Some(ReservationEffect::Renew(holder)) => {
                    self.change_queue(group, |queue| {
                        queue.holdings.reservations.renew(holder, (self.now)())
                    });
                    return self.read_or_push(group, payload, ticket);
                }
                Some(ReservationEffect::Release(holder)) => {
                    self.change_queue(group, |queue| queue.holdings.reservations.release(holder));
                    self.advance_queue(group);
                    // The answer shows no data, so it needs neither the worker nor a confirmation.
                    return ticket.answer(Outcome::Answered(Answer::Done.encode()));
                }
                None => false,
            },
        };
        if !is_checked {
            return self.push_to_worker(group, kind, payload, ticket);
        }
        let waiter = self.waiter((group, kind, payload), ticket, None, None);
        if self.may_go(&waiter) {
            self.deadline_timer.opened();
            match kind {
                Kind::Read => self.read_or_push(group, waiter.payload.clone(), waiter.ticket()),
                Kind::Write => self.send_waiter(&waiter),
            }
        } else if matches!(waiter.role, Role::Reserve(Reservation { waits: false, .. })) {
            self.answer_waiter(&waiter, taken());
        } else if self.change_queue(group, |queue| queue.entries.len()) >= RESERVATION_WAITERS_MAX {
            self.answer_waiter(&waiter, Outcome::Refused(Refusal::Overloaded));
        } else {
            self.enqueue(waiter);
        }
    }

    /// Returns `true` if a plain write names a reserved key. It takes no mutex while the range has no reservations.
    pub(in crate::requests) fn is_reserved(&self, group: GroupId, payload: &[u8]) -> bool {
        let may_be = self.transactions.reserving.load(Ordering::Relaxed) & group_bit(group) != 0;
        may_be
            && !is_install(payload)
            && flotilla_kv::Command::decode(payload).is_ok_and(|command| {
                self.change_queue(group, |queue| {
                    let reservations = &queue.holdings.reservations;
                    let keys = Footprint::of_wanted(&command, &|key| reservations.is_reserved(key));
                    reservations.reserves_any(&keys)
                })
            })
    }

    /// Returns `true` if a program has reserved `key`.
    pub(in crate::requests) fn is_key_reserved(&self, group: GroupId, key: &[u8]) -> bool {
        let queues = self.transactions.queues.lock();
        let queue = queues.get(&group);
        queue.is_some_and(|queue| queue.holdings.reservations.is_reserved(key))
    }

    /// Returns `true` if a new request need not wait, and then records what it takes.
    fn may_go(&self, waiter: &Arc<Waiter>) -> bool {
        self.change_queue(waiter.group, |queue| {
            let rivals = Rivals {
                is_claimed: &|| queue.is_claimed(waiter),
                is_draining: &|| is_draining(&queue.entries),
            };
            let may_go =
                !queue.holdings.is_paused(waiter) && !self.must_wait(waiter, &queue.holdings, &rivals);
            if may_go {
                queue.holdings.note_sent(waiter, (self.now)());
            }
            may_go
        })
    }

    fn waiter(
        &self,
        (group, kind, payload): (GroupId, Kind, Bytes),
        ticket: Ticket,
        message: Option<&Lock<'_>>,
        deadline: Option<Instant>,
    ) -> Arc<Waiter> {
        let (footprint, need, role) = match (message, kind) {
            (Some(lock), _) => needs_of_lock(lock),
            (None, Kind::Read) => self.needs_of_read(group, &payload),
            (None, Kind::Write) => needs_of_write(&payload),
        };
        let payload = match need {
            Need::Count(_) => ignoring_locks(&payload),
            Need::Read | Need::Write | Need::Drained => payload,
        };
        let now = (self.now)();
        let wait = match (message, need) {
            (Some(Lock { waits: false, .. }), _) => Duration::ZERO,
            (_, Need::Drained) if self.is_stuck(group, now) => Duration::ZERO,
            (_, Need::Drained | Need::Count(_)) => DRAIN_WAIT_MAX,
            (_, Need::Read | Need::Write) => LOCK_WAIT_MAX,
        };
        let began = match (role, message) {
            (Role::Reserve(Reservation { holder, .. }), _) => {
                Some(self.change_queue(group, |queue| queue.holdings.reservations.arrive(holder, now)))
            }
            (Role::Lock { is_install: true, .. }, _) | (_, None) => None,
            (_, Some(lock)) => Some(now.checked_sub(Duration::from_micros(lock.age_us)).unwrap_or(now)),
        };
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
            role,
            // A paused transaction must hold nothing, or the reader could be waiting for it. It waits in key
            // order, so it holds nothing while it waits for its least key.
            is_pausable: message.is_some_and(|lock| {
                !lock.waits || lock.keys.first().is_some_and(|(key, _)| *key == lock.extent.0)
            }),
            since: now,
            until: deadline.map_or(now + wait, |deadline| deadline.min(now + wait)),
            has_waited: AtomicBool::new(false),
        })
    }

    /// Returns the keys for which a read waits, and the way in which it waits.
    fn needs_of_read(&self, group: GroupId, query: &[u8]) -> (Footprint, Need, Role) {
        if let Some(ReservationEffect::Take(reservation, keys)) = reserving(query) {
            return (Footprint::of_keys(keys), Need::Read, Role::Reserve(reservation));
        }
        let footprint = Footprint::of_read(query);
        let is_isolated = || matches!(Query::decode(query), Ok(Query::Census(census)) if census.is_isolated);
        if footprint.has_spans() && !is_isolated() {
            let need = Need::Count(self.view.locks().last_intent(group));
            return (Footprint::default(), need, Role::Other);
        }
        (footprint, Need::Read, Role::Other)
    }

    /// Returns `true` if a key of the request is held, or if the request must respect a claim.
    fn must_wait(&self, waiter: &Waiter, holdings: &Holdings, rivals: &Rivals<'_>) -> bool {
        let holders = || holdings.reservations.holders(&waiter.footprint);
        self.is_blocked(waiter)
            || match waiter.role {
                Role::Other => false,
                Role::Write => holders().next().is_some(),
                Role::Lock { attempt, is_install } => {
                    let is_install =
                        is_install || (seams::skips(Check::Reservations) && holders().next().is_some());
                    let is_behind = if is_install {
                        rivals.is_draining
                    } else {
                        rivals.is_claimed
                    };
                    // An attempt with an intent in this range passes claims, because the claimant may be
                    // waiting for that intent.
                    (!is_install && holders().next().is_some())
                        || (is_behind() && !self.view.locks().has_intent(waiter.group, attempt))
                }
                Role::Reserve(Reservation { holder, waits, .. }) => {
                    let mut locking = holdings.locking.values();
                    // A program that already has keys here passes claims, because the claimant may be waiting
                    // for those keys.
                    holders().any(|other| other != holder)
                        || locking.any(|lock| lock.footprint.overlaps(&waiter.footprint))
                        || (waits && !holdings.reservations.has_keys(holder) && (rivals.is_claimed)())
                }
            }
    }

    fn is_blocked(&self, waiter: &Waiter) -> bool {
        let locks = self.view.locks();
        locks.blocks(waiter.group, &waiter.footprint, waiter.need)
    }

    fn send_waiter(&self, waiter: &Arc<Waiter>) {
        self.push_to_worker(waiter.group, waiter.kind, waiter.payload.clone(), waiter.ticket());
    }

    fn enqueue(&self, waiter: Arc<Waiter>) {
        let is_for_reservation = !waiter.is_lock() && waiter.role != Role::Other && !self.is_blocked(&waiter);
        if !is_for_reservation && !waiter.has_waited.swap(true, Ordering::Relaxed) {
            self.count_wait(&waiter);
        }
        let group = waiter.group;
        let position = waiter.position;
        let entry = Entry {
            waiter: waiter.clone(),
            is_sent: false,
        };
        let is_reserved = self.change_queue(group, |queue| {
            queue.entries.insert(position, entry);
            waiter.role == Role::Write && queue.holdings.reservations.reserves_any(&waiter.footprint)
        });
        self.deadline_timer.opened();
        // The lock may have been released before the request was in the queue.
        if !is_reserved && !self.is_blocked(&waiter) {
            self.advance_queue(group);
        }
    }

    fn count_wait(&self, waiter: &Waiter) {
        self.metrics.transactions.lock_waits.inc();
        if let Some(Message::Lock(lock)) = Message::decode(&waiter.payload)
            && let Some(range) = self.view.routes().descriptor(waiter.group)
        {
            let (least, greatest) = lock.extent;
            let before = *least.0 < range.start[..];
            let after = range.end.as_ref().is_some_and(|end| end[..] <= *greatest.0);
            self.view.locks().count_crossing(waiter.group, before, after);
        }
    }

    /// Sends the waiting requests of `group` that can now succeed.
    pub(in crate::requests) fn advance_queue(&self, group: GroupId) {
        let mut covered = 0;
        self.change_queue(group, |queue| {
            if !queue.entries.is_empty() {
                queue.advances += 1;
                covered = usize::from(queue.advances == 1);
            }
        });
        while covered > 0 {
            let ready = self.change_queue(group, |queue| queue.take_ready(self));
            // The queues must be unlocked here, because a refusal calls back into them on this thread.
            ready.iter().for_each(|waiter| self.send_waiter(waiter));
            self.change_queue(group, |queue| {
                queue.advances -= covered;
                covered = queue.advances;
            });
        }
    }

    /// Runs `change` on the queue of `group`, which exists only while it is in use.
    fn change_queue<T>(&self, group: GroupId, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queues = self.transactions.queues.lock();
        let queue = queues.entry(group).or_default();
        let was_unreserved = queue.holdings.reservations.is_empty();
        let result = change(queue);
        let has_changed = was_unreserved != queue.holdings.reservations.is_empty();
        if queue.is_unused() {
            queues.remove(&group);
        }
        if has_changed {
            let reserving = queues
                .iter()
                .filter(|(_, queue)| !queue.holdings.reservations.is_empty());
            let bits = reserving.fold(0, |bits, (group, _)| bits | group_bit(*group));
            self.transactions.reserving.store(bits, Ordering::Relaxed);
        }
        result
    }

    fn on_waiter_answered(&self, waiter: &Waiter, mut outcome: Outcome) {
        let frees_reservation = waiter.is_lock()
            && self.change_queue(waiter.group, |queue| {
                queue.holdings.locking.remove(&waiter.position);
                !queue.holdings.reservations.is_empty()
            });
        if matches!(&outcome, Outcome::Answered(answer) if is_locked(answer)) {
            self.view.locks().forget_expected_ends(waiter.group);
            if matches!(waiter.role, Role::Reserve(Reservation { waits: false, .. })) {
                outcome = taken();
            } else if (self.now)() < waiter.until {
                return self.enqueue(waiter.me.upgrade().expect("the ticket holds the waiter"));
            }
        }
        let frees_others = self.change_queue(waiter.group, |queue| {
            // Many reads are often sent together, and only the last one needs to examine the queue.
            let was_queued = queue.entries.remove(&waiter.position).is_some();
            let is_sent_read = |entry: &Entry| entry.is_sent && entry.waiter.need == Need::Read;
            was_queued && (waiter.is_lock() || !queue.entries.values().any(is_sent_read))
        });
        if frees_others || frees_reservation {
            self.advance_queue(waiter.group);
        }
        self.answer_waiter(waiter, outcome);
    }

    /// Returns the requests that have waited long enough to their senders, and ends the reservations that were not
    /// renewed.
    pub(super) fn expire_waiters(&self, now: Instant) {
        let groups: Vec<GroupId> = self.transactions.queues.lock().keys().copied().collect();
        for group in groups {
            // A request that is with the worker may still take effect, so only the worker can answer it.
            let is_due = |_: &Position, entry: &mut Entry| !entry.is_sent && entry.waiter.until <= now;
            let expired: Vec<_> = self.change_queue(group, |queue| {
                queue.holdings.reservations.expire(now);
                queue.entries.extract_if(.., is_due).collect()
            });
            for (_, Entry { waiter, .. }) in expired {
                // The sender of a plain request answers `Locked` by queueing it here once more.
                let outcome = if waiter.is_lock() || waiter.role == Role::Other || self.is_blocked(&waiter) {
                    locked()
                } else {
                    Outcome::Refused(Refusal::Overloaded)
                };
                self.answer_waiter(&waiter, outcome);
            }
            self.advance_queue(group);
        }
    }

    fn answer_waiter(&self, waiter: &Waiter, outcome: Outcome) {
        if waiter.has_waited.load(Ordering::Relaxed) {
            let waited = ((self.now)() - waiter.since).as_secs_f64();
            self.metrics.transactions.lock_wait_seconds.observe(waited);
        }
        waiter.ticket.clone().answer(outcome);
    }

    /// Returns the number of requests in the queue of `group` that need one of `keys`.
    pub(super) fn waiters_for(&self, group: GroupId, keys: &[Bytes]) -> usize {
        let queues = self.transactions.queues.lock();
        let needs_key = |entry: &&Entry| keys.iter().any(|key| entry.waiter.footprint.contains(key));
        let queue = queues.get(&group);
        queue.map_or(0, |queue| queue.entries.values().filter(needs_key).count())
    }
}

/// Returns the keys for which a `Lock` waits, and the way in which it waits.
fn needs_of_lock(lock: &Lock<'_>) -> (Footprint, Need, Role) {
    let footprint = Footprint::of_keys(lock.keys.iter().map(|(key, _)| *key));
    let role = Role::Lock {
        attempt: lock.attempt,
        is_install: lock.is_install,
    };
    (footprint, Need::Write, role)
}

/// Returns the keys for which a write other than a `Lock` waits, and the way in which it waits.
fn needs_of_write(payload: &[u8]) -> (Footprint, Need, Role) {
    let role = if is_install(payload) {
        Role::Other
    } else {
        Role::Write
    };
    // Listing the keys of a long entry would hold this thread beyond an election timeout. Such an entry will hold
    // its whole range anyway, so it waits for all keys.
    if role == Role::Write && cost::of_entry(payload) > cost::COST_MAX {
        return (Footprint::all(), Need::Write, role);
    }
    match Footprint::of_write(payload) {
        Some(footprint) => (footprint, Need::Write, role),
        None => (Footprint::all(), Need::Drained, Role::Other),
    }
}

/// Returns the outcome of a read that gets no reservation, and therefore no rows.
fn taken() -> Outcome {
    Outcome::Answered(Answer::Nil.encode())
}
