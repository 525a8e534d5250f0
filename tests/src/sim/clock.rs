//! Simulated time: one true clock for the world, and per node a monotonic clock that runs a little fast or slow and may stand
//! still, and a wall clock of its own that may step. Nodes see only theirs; checkers and clients see the true one.

use raft_core::{Instant, Stamp};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// True time in nanoseconds since the run began.
pub(super) type Nanos = u64;

/// One microsecond.
pub(super) const US: Nanos = 1_000;
/// One millisecond.
pub(super) const MS: Nanos = 1_000_000;
/// One second.
pub(super) const SECOND: Nanos = 1_000_000_000;

/// True time, for what asks the machine for it elsewhere.
#[derive(Clone, Debug, Default)]
pub(super) struct Time(Arc<AtomicU64>);

/// What a wall clock that is right shows when a run begins, in milliseconds: it may be set back by more than an hour.
const FIRST_STAMP: u64 = 1_000_000_000;

/// Only differences count.
static BEGINNING: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);

impl Time {
    pub(super) fn set(&self, now: Nanos) {
        self.0.store(now, Ordering::Relaxed);
    }

    pub(super) fn instant(&self) -> std::time::Instant {
        *BEGINNING + Duration::from_nanos(self.0.load(Ordering::Relaxed))
    }

    /// The time of a clock that goes so many times as fast.
    pub(super) fn hastened(&self, times: u32) -> std::time::Instant {
        *BEGINNING + (self.instant() - *BEGINNING) * times
    }
}

/// A node's clocks. The monotonic one has a rate that differs from the true one by a bounded share.
#[derive(Clone, Debug)]
pub(super) struct NodeClock {
    /// What it showed when the run began.
    offset: u64,
    /// Parts per million by which it runs fast (or slow, when negative).
    drift_ppm: i64,
    /// How far its wall clock is ahead, in milliseconds.
    wall_ahead_ms: i64,
    /// When the monotonic clock stood still last, from and until, by true time.
    halt: (Nanos, Nanos),
    /// For how long it stood still before.
    lost: Nanos,
    /// What it showed last: turns see strictly growing time.
    last: u64,
}

impl NodeClock {
    /// A clock that starts at `offset` and runs fast by `drift_ppm`.
    pub(super) fn new(offset: Nanos, drift_ppm: i64, wall_ahead_ms: i64) -> NodeClock {
        NodeClock {
            offset,
            drift_ppm,
            wall_ahead_ms,
            halt: (0, 0),
            lost: 0,
            last: 0,
        }
    }

    /// What the clock shows at `now`; never twice the same.
    pub(super) fn read(&mut self, now: Nanos) -> Instant {
        self.last = self.shows(now).max(self.last + 1);
        Instant(self.last)
    }

    /// What the wall clock shows.
    pub(super) fn stamp(&self, now: Nanos) -> Stamp {
        Stamp((FIRST_STAMP + now / MS).saturating_add_signed(self.wall_ahead_ms))
    }

    /// Somebody sets the wall clock: it is ahead by this much from now on.
    pub(super) fn set_wall(&mut self, ahead_ms: i64) {
        self.wall_ahead_ms = ahead_ms;
    }

    /// The monotonic clock stands still.
    pub(super) fn halt(&mut self, now: Nanos, until: Nanos) {
        if now >= self.halt.1 {
            self.lost += self.halt.1 - self.halt.0;
            self.halt = (now, until);
        }
    }

    /// The true time at which the clock shows `local`: the first at or after it.
    pub(super) fn when(&self, local: Instant) -> Nanos {
        let elapsed = i128::from(local.0.saturating_sub(self.offset));
        let scale = 1_000_000 + i128::from(self.drift_ppm);
        let exact = (elapsed * 1_000_000 + scale - 1) / scale;
        let at = Nanos::try_from(exact)
            .unwrap_or(Nanos::MAX)
            .saturating_add(self.lost);
        let (from, until) = self.halt;
        if at > from {
            at.saturating_add(until - from)
        } else {
            at
        }
    }

    fn shows(&self, now: Nanos) -> u64 {
        let (from, until) = self.halt;
        let stood = self.lost + now.clamp(from, until) - from;
        let scaled = i128::from(now - stood) * (1_000_000 + i128::from(self.drift_ppm)) / 1_000_000;
        self.offset + u64::try_from(scaled).expect("a run is shorter than 64 bits of nanoseconds")
    }
}

#[test]
fn a_deadline_is_never_met_early() {
    for drift_ppm in [-100_000, -37, 0, 41, 99_999] {
        let mut clock = NodeClock::new(12_345, drift_ppm, 0);
        for local in [12_345, 12_346, 1_000_000_007, 77 * SECOND] {
            let when = clock.when(Instant(local));
            assert!(clock.shows(when) >= local && (when == 0 || clock.shows(when - 1) <= local));
        }
        assert!(clock.read(5) < clock.read(5));
        clock.halt(SECOND, 3 * SECOND);
        clock.halt(2 * SECOND, 9 * SECOND); // it stands still already
        assert_eq!(clock.shows(SECOND), clock.shows(3 * SECOND));
        clock.halt(4 * SECOND, 5 * SECOND);
        for local in [3 * SECOND, 77 * SECOND] {
            let when = clock.when(Instant(local));
            assert!(clock.shows(when) >= local && clock.shows(when - 1) <= local);
        }
        assert_eq!(clock.shows(4 * SECOND), clock.shows(5 * SECOND));
    }
}
