//! The fast path, for a key that has only gets and puts of unique values.
//!
//! Each value has a zone, from the earliest end to the latest start of its operations (its put and the gets
//! that saw it). If the earliest end of A lies before the latest start of B, then A comes before B. The
//! versions that readers saw, and the order within a client's pipeline, also order values.
//!
//! The operations have a valid order if and only if the values have one (after Gibbons and Korach 1997). It
//! is found by repeatedly taking a value that no remaining value must precede.

use super::Finding;
use super::operation::{Answer, Ask, Operation, Outcome, Seen};
use std::collections::{BTreeMap, BTreeSet};

/// The zone of one value, or of the key's absence before the first put.
#[derive(Clone, Copy, Debug, Default)]
struct Zone {
    /// The time at which the value's put was called, or `None` if there is no such put.
    put_called: Option<u64>,
    /// Whether the key certainly held the value at some time, because its put was answered or a get saw it.
    was_there: bool,
    first_end: Option<u64>,
    last_start: Option<u64>,
    version: Option<u64>,
    impossible: bool,
}

impl Zone {
    fn speaks(&mut self, start: u64, end: Option<u64>) {
        self.last_start = self.last_start.max(Some(start));
        if let Some(end) = end {
            self.was_there = true;
            self.first_end = Some(self.first_end.map_or(end, |first| first.min(end)));
        }
    }

    fn is_put(&mut self, start: u64, end: Option<u64>) {
        self.put_called = Some(start);
        self.speaks(start, end);
    }

    fn is_seen(&mut self, start: u64, end: u64, version: Option<u64>) {
        self.speaks(start, Some(end));
        if let Some(version) = version {
            self.impossible |= self.version.is_some_and(|other| other != version);
            self.version = Some(version);
        }
    }

    /// Returns `true` if the value was read before it was put, was never put, or was seen with two versions.
    fn contradicts_itself(&self) -> bool {
        let early = |put| self.first_end.is_some_and(|end| end < put);
        self.impossible || self.put_called.is_none_or(early)
    }
}

/// Decides whether one key's operations have a valid order. Returns `None` if the fast path does not apply to
/// them.
pub(super) fn order(operations: &[Operation]) -> Option<Finding> {
    let mut values: BTreeMap<i64, Zone> = BTreeMap::new();
    let mut absence = Zone {
        put_called: Some(0),
        ..Zone::default()
    };
    let mut puts = BTreeSet::new();
    for one in operations {
        match (one.ask, one.outcome) {
            (_, Outcome::Refused) | (Ask::Get, Outcome::Unknown) => {}
            (Ask::Put(value), _) if !puts.insert(value) => return None,
            (Ask::Put(value), outcome) => {
                let end = match outcome {
                    Outcome::Answered(end, Answer::Done) => Some(end),
                    Outcome::Answered(..) => return None,
                    Outcome::Refused | Outcome::Unknown => None,
                };
                values.entry(value).or_default().is_put(one.called, end);
            }
            (Ask::Get, Outcome::Answered(end, Answer::Found(None))) => absence.is_seen(one.called, end, None),
            (Ask::Get, Outcome::Answered(end, Answer::Found(Some(Seen { value, version })))) => {
                let zone = values.entry(value).or_default();
                zone.is_seen(one.called, end, version);
            }
            _ => return None,
        }
    }
    values.retain(|_, zone| zone.was_there);
    let Some(pipelined) = pipelined(operations, &values) else {
        return Some(Finding::Impossible);
    };
    let zones: Vec<Zone> = values.into_values().collect();
    if absence.contradicts_itself() || zones.iter().any(Zone::contradicts_itself) {
        return Some(Finding::Impossible);
    }
    absence.first_end = None; // The key's initial absence precedes all operations.
    Some(UnplacedValues::new(absence, zones, pipelined).take_all())
}

/// Returns the pairs of value numbers that are ordered because one client sent their operations in that order
/// in a pipeline. Returns `None` if a client read a value before it put it.
fn pipelined(operations: &[Operation], values: &BTreeMap<i64, Zone>) -> Option<BTreeSet<(usize, usize)>> {
    let numbers: BTreeMap<i64, usize> = values.keys().copied().zip(1..).collect();
    let mut answered: Vec<(&Operation, u64, usize)> = operations
        .iter()
        .filter_map(|one| match one.answered()? {
            (end, Answer::Found(None)) => Some((one, end, 0)),
            (end, Answer::Found(Some(seen))) => Some((one, end, numbers[&seen.value])),
            (end, _) => Some((one, end, numbers[&one.ask.value()?])),
        })
        .collect();
    answered.sort_by_key(|(one, ..)| one.called);
    let mut last = BTreeMap::new();
    let mut pairs = BTreeSet::new();
    for (one, end, value) in answered {
        match last.insert(one.client, (one, end, value)) {
            Some((before, _, same)) if same == value && before.ask == Ask::Get && one.ask != Ask::Get => {
                return None;
            }
            Some((_, end, other)) if other != value && end >= one.called => {
                pairs.insert((other, value));
            }
            _ => {}
        }
    }
    Some(pairs)
}

/// The values that have no place in the order yet.
struct UnplacedValues {
    zones: Vec<Zone>,
    by_end: BTreeSet<(Option<u64>, usize)>,
    by_start: BTreeSet<(Option<u64>, usize)>,
    by_version: BTreeSet<(u64, usize)>,
    /// Pairs of indexes into `zones`, in which a client's pipeline requires the first value to precede the
    /// second.
    pairs: BTreeSet<(usize, usize)>,
    /// The version of the value taken last, if a reader saw one.
    version: u64,
}

impl UnplacedValues {
    fn new(absence: Zone, values: Vec<Zone>, pairs: BTreeSet<(usize, usize)>) -> UnplacedValues {
        let zones: Vec<Zone> = std::iter::once(absence).chain(values).collect();
        let numbered = || zones.iter().enumerate();
        UnplacedValues {
            by_end: numbered()
                .map(|(number, zone)| (zone.first_end, number))
                .collect(),
            by_start: numbered()
                .filter(|(_, zone)| zone.version.is_none())
                .map(|(number, zone)| (zone.last_start, number))
                .collect(),
            by_version: numbered()
                .filter_map(|(number, zone)| Some((zone.version?, number)))
                .collect(),
            pairs,
            version: 0,
            zones,
        }
    }

    fn take_all(&mut self) -> Finding {
        while !self.by_end.is_empty() {
            let candidates = [
                self.by_end.first().map(|(_, number)| *number),
                self.by_start.first().map(|(_, number)| *number),
                self.by_version.first().map(|(_, number)| *number),
            ];
            // Without pipelines, only these three candidates can come next in the order. With pipelines, all
            // remaining values must be tried.
            let others = self.by_end.iter().filter(|_| !self.pairs.is_empty());
            let free = candidates
                .into_iter()
                .flatten()
                .chain(others.map(|(_, number)| *number))
                .find(|number| self.is_free(*number));
            match free {
                Some(number) => self.take(number),
                None => return Finding::Impossible,
            }
        }
        Finding::Ordered
    }

    /// Returns `true` if no remaining value must precede value `number`.
    fn is_free(&self, number: usize) -> bool {
        let zone = self.zones[number];
        let others = self.by_end.iter().filter(|(_, other)| *other != number);
        let in_time = others.take(1).all(|(first_end, _)| *first_end >= zone.last_start);
        let lowest = self.by_version.first().copied();
        let is_next = |version| version > self.version && lowest == Some((version, number));
        let is_first = self.pairs.iter().all(|(_, second)| *second != number);
        in_time && is_first && zone.version.is_none_or(is_next)
    }

    fn take(&mut self, number: usize) {
        let zone = self.zones[number];
        self.by_end.remove(&(zone.first_end, number));
        self.pairs.retain(|(first, _)| *first != number);
        match zone.version {
            Some(version) => {
                self.version = version;
                self.by_version.remove(&(version, number))
            }
            None => self.by_start.remove(&(zone.last_start, number)),
        };
    }
}
