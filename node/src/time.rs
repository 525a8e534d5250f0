//! The wall clock, and the timer that periodic tasks use.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Interval, MissedTickBehavior};

/// Returns the milliseconds since the Unix epoch, or 0 if the system clock is set before it.
pub(crate) fn wall_clock() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).expect("the time in milliseconds fits into 64 bits")
}

/// Returns a timer that ticks at once and then every `period`. It does not catch up on missed ticks.
pub(crate) fn every(period: Duration) -> Interval {
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
