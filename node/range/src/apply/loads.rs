//! Tracks the size and the request rates of each range on this node.
//!
//! The range's worker and leased reads update counters, and a periodic task converts them to smoothed rates. The figures do
//! not affect any answer.

use super::samples::Samples;
use bytes::Bytes;
use flotilla_kv::program::pipelined_commands;
use flotilla_kv::{Touch, TouchedKeys, read_batch};
use multiraft::{Entry, GroupId, Payload};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The half-life of the exponential moving average of the rates.
const HALF_LIFE: Duration = Duration::from_secs(5);

/// The counters of one range. Any thread counts reads, and only its worker writes the others.
#[derive(Debug, Default)]
pub(super) struct RangeCounters {
    reads: AtomicU64,
    writes: AtomicU64,
    written: AtomicU64,
    /// The range's size in bytes plus one. Zero means that the size is being recounted.
    bytes: AtomicU64,
    keys: AtomicU64,
    samples: Samples,
}

impl RangeCounters {
    /// Records an encoded read, or each query of a batch.
    pub(super) fn read(&self, read: &Bytes) {
        let count = read_batch::decode(read).map_or(1, |queries| queries.len());
        self.reads.fetch_add(count as u64, Ordering::Relaxed);
        if self.samples.is_wanted() {
            self.samples
                .offer(std::iter::repeat_n(read, count), |read, draw| {
                    TouchedKeys::by_query(read, draw)
                });
        }
    }

    /// Records a read of one key.
    pub(super) fn read_key(&self, key: &[u8]) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if self.samples.is_wanted() {
            let end = None;
            let extent = None;
            self.samples.offer(std::iter::once(&key), |first, _| {
                Some(TouchedKeys { first, end, extent })
            });
        }
    }

    #[cfg(any(test, feature = "fixtures"))]
    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Records the applied `entries`, which hold `commands` commands with a total size of `bytes`.
    pub(super) fn wrote(&self, entries: &[Entry], commands: u64, bytes: u64) {
        raise(&self.writes, commands);
        raise(&self.written, bytes);
        if self.samples.is_wanted() {
            let payloads = entries.iter().filter_map(|entry| match &entry.payload {
                Payload::Command(_, payload) => Some(payload),
                _ => None,
            });
            let commands =
                payloads.flat_map(|payload| std::iter::repeat_n(payload, pipelined_commands(payload)));
            self.samples
                .offer(commands, |payload, draw| TouchedKeys::by_command(payload, draw));
        }
    }

    /// Records the number of the range's keys, and their total size with the values. `None` means that both are being
    /// recounted.
    pub(super) fn weighs(&self, keys: u64, bytes: Option<u64>) {
        self.keys.store(keys, Ordering::Relaxed);
        let stored = bytes.map_or(0, |bytes| bytes.saturating_add(1));
        self.bytes.store(stored, Ordering::Relaxed);
    }

    fn totals(&self) -> Totals {
        let counters = [&self.reads, &self.writes, &self.written];
        Totals {
            counts: counters.map(|counter| counter.load(Ordering::Relaxed)),
            bytes: self.bytes.load(Ordering::Relaxed).checked_sub(1),
        }
    }
}

/// A snapshot of one range's counters.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    counts: [u64; 3],
    bytes: Option<u64>,
}

/// Adds `by` to a counter. The counter has only one writer, so no atomic read-modify-write is needed.
fn raise(counter: &AtomicU64, by: u64) {
    counter.store(counter.load(Ordering::Relaxed) + by, Ordering::Relaxed);
}

/// Requests per second of a range on this node, and its size.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The queries evaluated on this node, per second.
    pub reads: f64,
    /// The commands applied on this node, per second.
    pub writes: f64,
    /// The bytes of commands applied on this node, per second.
    pub written: f64,
    /// The size of the range's keys and values in bytes, or `None` while it is being recounted, as after a
    /// split.
    pub bytes: Option<u64>,
}

/// The contents of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSize {
    /// The number of keys, including the expired ones that are still stored.
    pub keys: u64,
    /// The size of the keys and values in bytes.
    pub bytes: u64,
}

/// The counters and rates of every range on this node.
#[derive(Debug, Default)]
pub struct Loads {
    /// The counters of each range. The replica owns them, so the entry of a removed replica is dropped at the
    /// next sample.
    groups: Mutex<BTreeMap<GroupId, Weak<RangeCounters>>>,
    rates: Mutex<Rates>,
}

#[derive(Debug, Default)]
struct Rates {
    at: Option<Instant>,
    totals: BTreeMap<GroupId, Totals>,
    rates: BTreeMap<GroupId, [f64; 3]>,
}

impl Loads {
    /// Creates and registers the counters for a newly opened replica.
    pub(super) fn of(&self, group: GroupId) -> Arc<RangeCounters> {
        let counted = Arc::default();
        self.groups.lock().insert(group, Arc::downgrade(&counted));
        counted
    }

    /// Updates the rates from the counters. Call it about once a second.
    pub fn sample(&self, now: Instant) {
        let mut groups = self.groups.lock();
        groups.retain(|_, counted| counted.strong_count() > 0);
        let live = groups
            .iter()
            .filter_map(|(&group, counted)| Some((group, counted.upgrade()?)));
        let look = |(group, counted): (GroupId, Arc<RangeCounters>)| {
            counted.samples.tidy(now);
            (group, counted.totals())
        };
        let totals = live.map(look).collect();
        drop(groups);
        self.rates.lock().advance(now, totals);
    }

    /// Returns the current size of the local replica of `group`, or `None` if there is none or it is being recounted.
    pub fn size(&self, group: GroupId) -> Option<RangeSize> {
        let counters = self.groups.lock().get(&group)?.upgrade()?;
        Some(RangeSize {
            bytes: counters.totals().bytes?,
            keys: counters.keys.load(Ordering::Relaxed),
        })
    }

    /// Returns the load of each range as of the last sample.
    pub fn rates(&self) -> BTreeMap<GroupId, Load> {
        let rates = self.rates.lock();
        let load = |(&group, &[reads, writes, written]): (&GroupId, &[f64; 3])| {
            let bytes = rates.totals.get(&group).and_then(|totals| totals.bytes);
            let load = Load {
                reads,
                writes,
                written,
                bytes,
            };
            (group, load)
        };
        rates.rates.iter().map(load).collect()
    }

    /// Enables the random sampling of the requests of `group` until the time `until`.
    pub fn draw(&self, group: GroupId, until: Instant) {
        if let Some(counted) = self.counted(group) {
            counted.samples.want(until);
        }
    }

    /// Returns the number of request samples that are available for `group`.
    pub fn drawn(&self, group: GroupId) -> usize {
        self.counted(group).map_or(0, |counted| counted.samples.count())
    }

    /// Removes and returns the request samples that were collected for `group` since the last call.
    pub fn take_drawn(&self, group: GroupId) -> Vec<Touch> {
        self.counted(group)
            .map_or_else(Vec::new, |counted| counted.samples.take())
    }

    fn counted(&self, group: GroupId) -> Option<Arc<RangeCounters>> {
        self.groups.lock().get(&group)?.upgrade()
    }
}

impl Rates {
    fn advance(&mut self, now: Instant, totals: BTreeMap<GroupId, Totals>) {
        let passed = self.at.map_or(0.0, |at| now.duration_since(at).as_secs_f64());
        if passed > 0.0 {
            let kept = 0.5_f64.powf(passed / HALF_LIFE.as_secs_f64());
            let follow = |(&group, now): (&GroupId, &Totals)| {
                let before = self.totals.get(&group).unwrap_or(now);
                let old = self.rates.get(&group).copied().unwrap_or_default();
                let of = |i: usize| {
                    now.counts[i].saturating_sub(before.counts[i]) as f64 / passed * (1.0 - kept)
                        + old[i] * kept
                };
                (group, [of(0), of(1), of(2)])
            };
            self.rates = totals.iter().map(follow).collect();
        }
        self.at = Some(now);
        self.totals = totals;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_converge_and_decay() {
        let loads = Loads::default();
        let group = GroupId(2);
        let start = Instant::now();
        let counted = loads.of(group);
        loads.sample(start);
        assert_eq!(
            loads.rates().get(&group),
            None,
            "nothing is known before a second sample"
        );
        for second in 1..=30 {
            counted.wrote(&[], 100, 5_000);
            (0..10).for_each(|_| counted.read(&Bytes::new()));
            loads.sample(start + Duration::from_secs(second));
        }
        let busy = loads.rates()[&group];
        assert!(
            (busy.writes - 100.0).abs() < 3.0 && (busy.reads - 10.0).abs() < 0.3,
            "{busy:?}"
        );
        assert!((busy.written - 5_000.0).abs() < 150.0, "{busy:?}");
        loads.sample(start + Duration::from_secs(30) + HALF_LIFE);
        let fading = loads.rates()[&group];
        assert!((fading.writes - busy.writes / 2.0).abs() < 0.1, "{fading:?}");
        drop(counted);
        loads.sample(start + Duration::from_secs(60));
        assert_eq!(loads.rates().get(&group), None);
    }
}
