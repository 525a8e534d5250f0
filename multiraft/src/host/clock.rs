//! Provides the monotonic clock and the wall clock for workers. This is the only place where workers get the
//! time from the operating system.

use super::simulated;
use crate::types::{Instant, Timestamp};
use crate::worker::Clock;
#[cfg(target_os = "linux")]
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A [`Clock`] that provides wall time, and monotonic time since the clock was created.
///
/// All threads of a host share one origin. On Linux, the monotonic time includes periods in which the machine
/// was suspended, because leases and promises keep expiring on other nodes during those periods.
#[derive(Clone, Copy, Debug)]
pub struct HostClock {
    origin: BootInstant,
}

impl HostClock {
    /// Creates a clock whose monotonic time starts at zero now.
    pub fn new() -> HostClock {
        HostClock {
            origin: BootInstant::now(),
        }
    }
}

impl Default for HostClock {
    fn default() -> HostClock {
        HostClock::new()
    }
}

impl Clock for HostClock {
    fn now(&self) -> Instant {
        Instant(simulated::elapsed().map_or_else(|| self.origin.elapsed_nanos(), nanos))
    }

    /// Returns the wall time in milliseconds since 1970. An earlier time is reported as 0, which is harmless
    /// because leaders never assign a timestamp below the group clock.
    #[expect(clippy::disallowed_methods, reason = "the host owns the clock")]
    fn timestamp(&self) -> Timestamp {
        let since = simulated::wall_time()
            .unwrap_or_else(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        Timestamp(u64::try_from(since.as_millis()).expect("a year below 584 million"))
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("centuries of uptime")
}

/// A point in monotonic time, in nanoseconds since the machine booted.
#[cfg(target_os = "linux")]
#[derive(Clone, Copy, Debug)]
struct BootInstant(u64);

#[cfg(target_os = "linux")]
impl BootInstant {
    fn now() -> BootInstant {
        static GUARD: JumpGuard = JumpGuard::new();
        BootInstant(GUARD.read(since_boot))
    }

    fn elapsed_nanos(self) -> u64 {
        BootInstant::now().0.saturating_sub(self.0)
    }
}

/// Keeps the time running for all threads if the system's clock jumps back, for example when a machine's state is
/// restored. A worker computes the end of a lease and other threads check it, so a jump that only some of them
/// corrected would extend the lease by the size of the jump.
///
/// Recording every reading would move a cache line between the cores for each of them. The guard therefore records
/// one reading in each [`JumpGuard::STEP_NANOS`], and all other readings only load. A jump can go unnoticed only if
/// it sets the time back by less than that step, which is far less than a lease's allowance for drift.
#[cfg(target_os = "linux")]
#[repr(align(128))] // Writes to other data must not evict the guard's cache line.
struct JumpGuard {
    /// The sum of all corrections, in nanoseconds.
    ahead: AtomicU64,
    /// A recent reading. Every reading so far was less than one step after it.
    recorded: AtomicU64,
}

#[cfg(target_os = "linux")]
impl JumpGuard {
    const STEP_NANOS: u64 = 100_000;

    const fn new() -> JumpGuard {
        JumpGuard {
            ahead: AtomicU64::new(0),
            recorded: AtomicU64::new(0),
        }
    }

    /// Returns the corrected time of the clock `system`, in nanoseconds.
    fn read(&self, system: impl Fn() -> u64) -> u64 {
        loop {
            // Load before reading the clock. A thread that is paused in between would otherwise take another
            // thread's later reading for a jump.
            let ahead = self.ahead.load(Ordering::SeqCst);
            let recorded = self.recorded.load(Ordering::SeqCst);
            let now = system() + ahead;
            let next_step = recorded + JumpGuard::STEP_NANOS;
            if now >= next_step {
                self.recorded.fetch_max(now, Ordering::SeqCst);
            }
            if now >= recorded {
                return now;
            }
            // The system's clock has jumped back. The first thread that notices makes the time continue after all
            // earlier readings.
            let corrected = ahead + (next_step - now);
            let _ = self
                .ahead
                .compare_exchange(ahead, corrected, Ordering::SeqCst, Ordering::SeqCst);
        }
    }
}

/// Returns the nanoseconds since the machine booted, including time spent suspended.
#[cfg(target_os = "linux")]
fn since_boot() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec * 1_000_000_000 + now.tv_nsec).expect("no start lies ahead")
}

#[cfg(not(target_os = "linux"))]
#[derive(Clone, Copy, Debug)]
struct BootInstant(std::time::Instant);

#[cfg(not(target_os = "linux"))]
impl BootInstant {
    #[expect(clippy::disallowed_methods, reason = "the host owns the clock")]
    fn now() -> BootInstant {
        BootInstant(std::time::Instant::now())
    }

    fn elapsed_nanos(self) -> u64 {
        nanos(self.0.elapsed())
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    const STEP: u64 = JumpGuard::STEP_NANOS;
    const START: u64 = 1000 * STEP;

    #[test]
    fn readings_within_a_step_write_nothing() {
        let guard = JumpGuard::new();
        for now in [START, START + 1, START + STEP - 1] {
            assert_eq!(guard.read(|| now), now);
            assert_eq!(guard.recorded.load(Ordering::SeqCst), START);
        }
        assert_eq!(guard.read(|| START + STEP), START + STEP);
        assert_eq!(guard.recorded.load(Ordering::SeqCst), START + STEP);
    }

    #[test]
    fn after_a_jump_back_the_time_continues_after_all_readings() {
        let guard = JumpGuard::new();
        guard.read(|| START);
        let unrecorded = guard.read(|| START + STEP - 1);
        assert_eq!(guard.read(|| 5), unrecorded + 1);
        assert_eq!(guard.read(|| 12), unrecorded + 8);
    }

    #[test]
    fn a_jump_that_two_readers_notice_is_corrected_once() {
        let guard = JumpGuard::new();
        guard.read(|| START);
        let overtaken = || {
            guard.read(|| 5);
            5
        };
        assert_eq!(guard.read(overtaken), START + STEP);
    }

    #[test]
    fn a_reader_that_is_overtaken_sees_no_jump() {
        let guard = JumpGuard::new();
        let overtaken = || {
            guard.read(|| 2 * START);
            START
        };
        assert_eq!(guard.read(overtaken), START);
        assert_eq!(guard.read(|| 2 * START), 2 * START);
    }
}
