//! Holds back the writes to keys that a program has reserved, in the ranges that this node leads.
//!
//! A program checks the versions of its keys when it installs its changes, so safety never depends on this module
//! (`node/kv/src/program.rs`). Reservations only keep a busy key from changing before every such check. They are in no
//! log, and a change of leader or a split simply loses them.
//!
//! Reads, installs and the entries of transactions across ranges are never held back. All other requests for a reserved
//! key are served in the order of their arrival. One that has waited for a while is refused, and its sender repeats it.

use super::limits::{LOCK_WAIT_MAX, RESERVATION_LIFE, RESERVATION_WAITERS_MAX};
use super::{Shared, event};
use bytes::Bytes;
use flotilla_kv::Answer;
use flotilla_kv::program::{ReservationEffect, is_install, reserving};
use flotilla_kv::txn::footprint::Footprint;
use flotilla_service::Kind;
use multiraft::{GroupId, Outcome, Refusal, Ticket};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// The reservations of all ranges of this node.
#[derive(Default)]
pub(super) struct Reservations {
    /// For each remainder of a group's ID, the bit that says whether `ranges` has such a group. It saves the writes to
    /// most other ranges the lock.
    active: AtomicU64,
    ranges: Mutex<BTreeMap<GroupId, Table>>,
}

impl Reservations {
    pub(super) fn is_active(&self) -> bool {
        self.active.load(Ordering::Relaxed) != 0
    }

    fn may_concern(&self, group: GroupId) -> bool {
        self.active.load(Ordering::Relaxed) & bit(group) != 0
    }
}

fn bit(group: GroupId) -> u64 {
    1 << (group.0 % 64)
}

/// The reservations of one range, and the requests that wait for them.
#[derive(Default)]
struct Table {
    holder_of: BTreeMap<Bytes, u64>,
    /// The time at which each holder's reservations expire.
    holders: BTreeMap<u64, Instant>,
    waiting: VecDeque<Waiter>,
}

/// A write, or a read that reserves keys.
struct Waiter {
    keys: Vec<Bytes>,
    /// The holder for which a read reserves its keys. `None` for a write.
    holder: Option<u64>,
    payload: Bytes,
    ticket: Ticket,
    until: Instant,
}

/// A request that leaves the table, with the outcome that it gets unless it goes to its worker.
type ReleasedRequest = (Waiter, Option<Outcome>);

impl Table {
    fn is_held(&self, waiter: &Waiter) -> bool {
        let holders = waiter.keys.iter().filter_map(|key| self.holder_of.get(key));
        holders.into_iter().any(|holder| Some(*holder) != waiter.holder)
    }

    fn grant(&mut self, waiter: &Waiter, now: Instant) {
        if let Some(holder) = waiter.holder {
            self.holder_of
                .extend(waiter.keys.iter().map(|key| (key.clone(), holder)));
            self.holders.insert(holder, now + RESERVATION_LIFE);
        }
    }

    /// Admits, queues or rejects a new request. `waits` says whether it may be queued.
    fn arrive(&mut self, waiter: Waiter, waits: bool, now: Instant) -> Option<ReleasedRequest> {
        // A holder passes the queue, because the requests in it may be waiting for that holder.
        let is_new = waiter
            .holder
            .is_some_and(|holder| waits && !self.holders.contains_key(&holder));
        let is_claimed = || {
            self.waiting.iter().any(|earlier| {
                earlier
                    .keys
                    .iter()
                    .any(|key| waiter.keys.binary_search(key).is_ok())
            })
        };
        if !(self.is_held(&waiter) || (is_new && is_claimed())) {
            self.grant(&waiter, now);
            Some((waiter, None))
        } else if !waits {
            Some((waiter, Some(Outcome::Answered(Answer::Nil.encode()))))
        } else if self.waiting.len() >= RESERVATION_WAITERS_MAX {
            Some((waiter, Some(Outcome::Refused(Refusal::Overloaded))))
        } else {
            self.waiting.push_back(waiter);
            None
        }
    }

    /// Ends the reservations of the holders for which `ends` returns `true`. Returns the requests that may now
    /// proceed, and those that have waited too long.
    fn advance(&mut self, ends: impl Fn(u64, Instant) -> bool, now: Instant) -> Vec<ReleasedRequest> {
        self.holders.retain(|holder, until| !ends(*holder, *until));
        self.holder_of
            .retain(|_, holder| self.holders.contains_key(holder));
        let (mut leaving, mut claimed) = (Vec::new(), BTreeSet::new());
        for waiter in std::mem::take(&mut self.waiting) {
            let is_new = waiter
                .holder
                .is_some_and(|holder| !self.holders.contains_key(&holder));
            if !(self.is_held(&waiter) || (is_new && waiter.keys.iter().any(|key| claimed.contains(key)))) {
                self.grant(&waiter, now);
                leaving.push((waiter, None));
            } else if waiter.until <= now {
                leaving.push((waiter, Some(Outcome::Refused(Refusal::Overloaded))));
            } else {
                claimed.extend(waiter.keys.iter().cloned());
                self.waiting.push_back(waiter);
            }
        }
        leaving
    }
}

impl Shared {
    /// Passes a read or a command to its worker, unless it must wait for a reservation.
    pub(super) fn push_unless_reserved(&self, group: GroupId, kind: Kind, payload: Bytes, ticket: Ticket) {
        let claim = match kind {
            _ if group == GroupId::META => None,
            Kind::Write if !self.reservations.may_concern(group) || is_install(&payload) => None,
            Kind::Write => Footprint::of_write(&payload).map(|keys| (keys.keys().cloned().collect(), None)),
            Kind::Read => reserving(&payload).and_then(|reserving| match reserving {
                ReservationEffect::Take(reservation, keys) => {
                    let keys = keys.iter().map(|key| payload.slice_ref(key.0)).collect();
                    self.view.leads(group).map(|_| (keys, Some(reservation)))
                }
                ReservationEffect::Renew(holder) => {
                    self.change_table(group, |table, now| {
                        table
                            .holders
                            .entry(holder)
                            .and_modify(|until| *until = now + RESERVATION_LIFE);
                        Vec::new()
                    });
                    None
                }
                ReservationEffect::Release(holder) => {
                    self.change_table(group, |table, now| table.advance(|other, _| other == holder, now));
                    None
                }
            }),
        };
        let Some((keys, reservation)) = claim else {
            return (self.push)(group, event(group, kind, payload, ticket));
        };
        self.change_table(group, |table, now| {
            let holder = reservation.map(|reservation| reservation.holder);
            let waiter = Waiter {
                keys,
                holder,
                payload,
                ticket,
                until: now + LOCK_WAIT_MAX,
            };
            Vec::from_iter(table.arrive(
                waiter,
                reservation.is_none_or(|reservation| reservation.waits),
                now,
            ))
        });
        self.deadline_timer.opened();
    }

    /// Ends the reservations that were not renewed, and refuses the requests that have waited too long. Returns `true`
    /// if reservations remain.
    pub(super) fn sweep_reservations(&self) -> bool {
        let ranges = self
            .reservations
            .ranges
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let groups: Vec<GroupId> = ranges.keys().copied().collect();
        drop(ranges);
        for group in groups {
            self.change_table(group, |table, now| table.advance(|_, until| until <= now, now));
        }
        self.reservations.is_active()
    }

    /// Runs `change` on the table of `group`, and then sends or answers the requests that it returns.
    fn change_table(&self, group: GroupId, change: impl FnOnce(&mut Table, Instant) -> Vec<ReleasedRequest>) {
        let mut ranges = self
            .reservations
            .ranges
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let table = ranges.entry(group).or_default();
        let leaving = change(table, (self.now)());
        if table.holders.is_empty() && table.waiting.is_empty() {
            ranges.remove(&group);
        }
        let active = ranges.keys().fold(0, |active, group| active | bit(*group));
        self.reservations.active.store(active, Ordering::Relaxed);
        drop(ranges);
        for (
            Waiter {
                holder,
                payload,
                ticket,
                ..
            },
            outcome,
        ) in leaving
        {
            let kind = if holder.is_some() { Kind::Read } else { Kind::Write };
            match outcome {
                Some(outcome) => ticket.answer(outcome),
                None => (self.push)(group, event(group, kind, payload, ticket)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_service::discarding_ticket;

    fn waiter(name: &'static str, keys: &[&'static str], holder: Option<u64>, now: Instant) -> Waiter {
        Waiter {
            keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
            holder,
            payload: name.into(),
            ticket: discarding_ticket(),
            until: now + LOCK_WAIT_MAX,
        }
    }

    /// Returns the name of each request, followed by `!` if it does not go to its worker.
    fn names(leaving: impl IntoIterator<Item = ReleasedRequest>) -> String {
        let name = |(waiter, outcome): ReleasedRequest| {
            String::from_utf8_lossy(&waiter.payload).into_owned() + outcome.map_or("", |_| "!")
        };
        leaving.into_iter().map(name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn requests_for_a_reserved_key_proceed_in_order_when_it_is_released() {
        let (mut table, now) = (Table::default(), Instant::now());
        let mut arrive =
            |name, keys, holder, waits| names(table.arrive(waiter(name, keys, holder, now), waits, now));
        assert_eq!(arrive("first", &["a"], Some(1), true), "first");
        assert_eq!(arrive("elsewhere", &["z"], None, true), "elsewhere");
        assert_eq!(arrive("write", &["a"], None, true), "");
        assert_eq!(arrive("second", &["a", "b"], Some(2), true), "");
        assert_eq!(
            arrive("third", &["b"], Some(3), true),
            "",
            "it must not overtake the second"
        );
        assert_eq!(arrive("more", &["b"], Some(1), false), "more");
        assert_eq!(arrive("impatient", &["a"], Some(4), false), "impatient!");
        assert_eq!(names(table.advance(|holder, _| holder == 1, now)), "write second");
        assert_eq!(names(table.advance(|holder, _| holder == 2, now)), "third");
    }

    #[test]
    fn neither_a_waiter_nor_a_lost_holder_stays_for_ever() {
        let (mut table, now) = (Table::default(), Instant::now());
        table.arrive(waiter("holder", &["a"], Some(1), now), true, now);
        table.arrive(waiter("early", &["a"], None, now), true, now);
        let sweep = |table: &mut Table, now| names(table.advance(|_, until| until <= now, now));
        assert_eq!(sweep(&mut table, now + LOCK_WAIT_MAX), "early!");
        let later = now + RESERVATION_LIFE;
        table.arrive(waiter("late", &["a"], None, later), true, later);
        assert_eq!(sweep(&mut table, later), "late");
        assert!(table.holders.is_empty() && table.holder_of.is_empty());
    }
}
