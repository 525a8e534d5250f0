//! Tracks the local faults that make a node unfit to lead ranges.
//!
//! An unfit node transfers its leadership (`ranges/step_aside.rs`). It also reports its faults in heartbeats,
//! so that peers do not transfer leadership to a node that is no better off.

use flotilla_meta::fault::Fault;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::time::Duration;

/// The current faults and latencies of this node, shared between tasks through an `Arc`.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    faults: AtomicU8,
    log_write_us: AtomicU32,
    round_trip_us: AtomicU32,
}

/// A snapshot of a node's [`Fitness`], as sent in heartbeats. New fields go into their appendix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Condition {
    /// The bits of the node's [`Fault`]s. The node may lead ranges if this is 0.
    pub faults: u8,
    /// The recent duration of a log write in microseconds, or 0 if there was no write.
    pub(crate) log_write_us: u32,
}

impl Condition {
    /// Returns `true` if the node has `fault`.
    pub(crate) fn has(self, fault: Fault) -> bool {
        self.faults & fault as u8 != 0
    }

    /// Returns `true` if the disk has been slow for a while, and a log write takes longer than `limit`.
    pub(crate) fn is_disk_slower_than(self, limit: Duration) -> bool {
        self.has(Fault::SlowDisk) && Duration::from_micros(self.log_write_us.into()) > limit
    }
}

impl Fitness {
    /// Sets or clears `fault`. Returns `true` if its state changed.
    pub(crate) fn set(&self, fault: Fault, is_so: bool) -> bool {
        let bit = fault as u8;
        let before = if is_so {
            self.faults.fetch_or(bit, Ordering::Relaxed)
        } else {
            self.faults.fetch_and(!bit, Ordering::Relaxed)
        };
        (before & bit != 0) != is_so
    }

    /// Returns `true` once this node has begun to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.condition().has(Fault::Stopping)
    }

    /// Records the recent duration of a log write.
    pub(crate) fn set_log_write(&self, took: Duration) {
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        self.log_write_us.store(micros, Ordering::Relaxed);
    }

    /// Records the time in which this node gets responses from a majority.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        let micros = u32::try_from(round_trip.as_micros()).unwrap_or(u32::MAX);
        self.round_trip_us.store(micros, Ordering::Relaxed);
    }

    /// Returns the round trip to a majority in microseconds, or 0 if it is unknown.
    pub(crate) fn round_trip_us(&self) -> u32 {
        self.round_trip_us.load(Ordering::Relaxed)
    }

    /// Returns a snapshot of the current faults and log write latency.
    pub(crate) fn condition(&self) -> Condition {
        Condition {
            faults: self.faults.load(Ordering::Relaxed),
            log_write_us: self.log_write_us.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_meta::fault::described;

    #[test]
    fn a_disk_is_too_slow_only_if_its_writes_stay_above_the_limit() {
        let fitness = Fitness::default();
        let limit = Duration::from_secs(1);
        fitness.set_log_write(3 * limit);
        assert!(!fitness.condition().is_disk_slower_than(limit));
        fitness.set(Fault::SlowDisk, true);
        assert!(fitness.condition().is_disk_slower_than(limit));
        fitness.set_log_write(limit / 2);
        assert!(!fitness.condition().is_disk_slower_than(limit));
    }

    #[test]
    fn the_condition_lists_the_faults_that_are_set() {
        let fitness = Fitness::default();
        assert!(fitness.set(Fault::Clock, true) && !fitness.set(Fault::Clock, true));
        assert!(fitness.set(Fault::FullDisk, true));
        assert_eq!(
            described(fitness.condition().faults),
            "its disk is nearly full, its clock is wrong"
        );
        assert!(fitness.set(Fault::Clock, false) && fitness.set(Fault::FullDisk, false));
        assert_eq!(described(fitness.condition().faults), "");
    }
}
