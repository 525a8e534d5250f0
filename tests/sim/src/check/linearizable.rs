//! Checks that the results that clients see are linearizable, per key.
//!
//! A key is an append-only list and every write is unique, so the list itself gives the order of the writes.
//! That leaves real time to check (Herlihy and Wing 1990): an operation takes effect after every operation
//! that had finished before it was called. A read returns a prefix of the list. A refused write is in no
//! list, and any other write is in its list at most once.
//!
//! A read with a staleness bound must include everything that any replica had applied that long before the
//! read reached its node, by the true clock.

use super::{End, FinishedRequest, Verdict, require, show_list};
use crate::clock::Nanos;
use crate::machine::{AppliedEntry, DecodedAnswer, List, ReportedList};
use multiraft::GroupId;
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "linearizability";
const STALENESS: &str = "bounded staleness";
const REFUSED: &str = "refused means without effect";
const ONCE: &str = "a write takes effect once";

/// The kind of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Append this request's number to the key's list.
    Write,
    /// Read the key's list.
    Read,
}

/// A request as it leaves its client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) number: u64,
    /// The group that the client believes to own the key.
    pub(crate) group: GroupId,
    pub(crate) key: u8,
    pub(crate) kind: Kind,
    /// For a read, the maximum staleness of its answer, by the true clock.
    pub(crate) age_max: Option<Nanos>,
}

/// A request that is not answered yet, and what it must see.
#[derive(Debug)]
struct OpenRequest {
    call: Call,
    /// The length of the longest list that any client had seen when the request was made.
    floor: u64,
    /// The time at which the request reached its node.
    arrived: Nanos,
}

/// The list of writes to one key, in the order in which all replicas applied them.
#[derive(Debug)]
struct AgreedWrites {
    /// The list after each of its writes; the first is the empty one.
    prefixes: Vec<List>,
    /// The time at which each prefix first became the state of some replica.
    since: Vec<Nanos>,
    /// The longest list that a finished request has seen.
    seen: u64,
}

impl Default for AgreedWrites {
    fn default() -> AgreedWrites {
        AgreedWrites {
            prefixes: vec![List::default()],
            since: vec![0],
            seen: 0,
        }
    }
}

impl AgreedWrites {
    /// Returns the length that the list had at `time`.
    fn len_at(&self, time: Nanos) -> u64 {
        (self.since.partition_point(|since| *since <= time) as u64).saturating_sub(1)
    }
}

/// The history of all clients.
#[derive(Debug, Default)]
pub(crate) struct Linearizable {
    keys: BTreeMap<u8, AgreedWrites>,
    open: BTreeMap<u64, OpenRequest>,
    /// The position of each applied write in its list.
    places: BTreeMap<u64, u64>,
    /// A write that was applied more than once.
    twice: Option<u64>,
    refused: BTreeSet<u64>,
    pub(super) acknowledged: BTreeSet<u64>,
    /// The number of answers that were older than a linearizable read would have been.
    pub(crate) old: u64,
}

impl Linearizable {
    /// Adds an entry to the agreed lists when the first replica applies it.
    pub(super) fn on_applied(&mut self, now: Nanos, applied: &AppliedEntry) {
        let Some(command) = applied.command else {
            return;
        };
        let agreed = self.keys.entry(command.key).or_default();
        let mut list = *agreed.prefixes.last().expect("never empty");
        list.append(command.write);
        agreed.prefixes.push(list);
        agreed.since.push(now);
        if self.places.insert(command.write, list.len).is_some() {
            self.twice.get_or_insert(command.write);
        }
    }

    pub(super) fn on_called(&mut self, call: Call) {
        let floor = self.keys.get(&call.key).map_or(0, |agreed| agreed.seen);
        let arrived = 0;
        self.open
            .insert(call.number, OpenRequest { call, floor, arrived });
    }

    pub(super) fn on_arrived(&mut self, number: u64, now: Nanos) {
        if let Some(open) = self.open.get_mut(&number) {
            open.arrived = now;
        }
    }

    pub(super) fn on_finished(&mut self, finished: &FinishedRequest) -> Verdict {
        let Some(open) = self.open.remove(&finished.number) else {
            return Ok(()); // the client gave up, so it never learns the outcome
        };
        match finished.end {
            End::Heard(DecodedAnswer::Seen(list)) => self.on_answered(&open, list, finished),
            End::Heard(DecodedAnswer::Elsewhere) | End::Refused => {
                self.refused.insert(open.call.number);
                Ok(())
            }
            End::Unknown => Ok(()),
        }
    }

    fn on_answered(&mut self, open: &OpenRequest, list: ReportedList, finished: &FinishedRequest) -> Verdict {
        let Call {
            number,
            group,
            key,
            kind,
            age_max,
        } = open.call;
        let agreed = self.keys.entry(key).or_default();
        let at = usize::try_from(list.len).unwrap_or(usize::MAX);
        let expected = agreed.prefixes.get(at).copied();
        let is_prefix = expected.is_some_and(|expected| list.hash.is_none_or(|hash| hash == expected.hash));
        require(is_prefix, NAME, || {
            let expected = expected.map_or("no such prefix".to_owned(), show_list);
            format!("{group} key {key}: {kind:?} {number} saw {list:x?}; agreed: {expected}")
        })?;
        agreed.seen = agreed.seen.max(list.len);
        if let Some(age_max) = age_max {
            self.old += u64::from(list.len < open.floor);
            let floor = agreed.len_at(open.arrived.saturating_sub(age_max));
            return require(list.len >= floor, STALENESS, || {
                format!(
                    "{group} key {key}: read {number} arrived at {} ns and saw {} writes, {floor} were committed \
                     {age_max} ns before",
                    open.arrived, list.len
                )
            });
        }
        let in_time = match kind {
            Kind::Read => list.len >= open.floor,
            Kind::Write => list.len > open.floor && self.places.get(&number) == Some(&list.len),
        };
        if kind == Kind::Write {
            self.acknowledged.insert(number);
        }
        require(in_time, NAME, || {
            format!(
                "{group} key {key}: {kind:?} {number} finished at {} ns and saw {} writes, {} were seen before it began",
                finished.now, list.len, open.floor
            )
        })
    }

    /// Checks that no refused write was applied, and that no write took effect twice.
    pub(super) fn at_end(&self) -> Verdict {
        let found = self
            .refused
            .iter()
            .find(|number| self.places.contains_key(number));
        require(found.is_none(), REFUSED, || {
            format!("write {found:?} was refused and applied")
        })?;
        require(self.twice.is_none(), ONCE, || {
            format!("write {:?} was applied twice", self.twice)
        })
    }
}
