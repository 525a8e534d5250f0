//! Provides the monotonic clock and the wall clock for workers. This is the only place where workers get the
//! time from the operating system.

use crate::types::{Instant, Stamp};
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
        Instant(u64::try_from(self.origin.elapsed().as_nanos()).expect("centuries of uptime"))
    }

    /// Returns the wall time in milliseconds since 1970. An earlier time is reported as 0, which is harmless
    /// because leaders never assign a timestamp below the group clock.
    #[expect(clippy::disallowed_methods, reason = "the host owns the clock")]
    fn stamp(&self) -> Stamp {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Stamp(u64::try_from(since.as_millis()).expect("a year below 584 million"))
    }
}

/// A point in monotonic time, measured since the machine booted.
#[cfg(target_os = "linux")]
#[derive(Clone, Copy, Debug)]
struct BootInstant(Duration);

#[cfg(target_os = "linux")]
impl BootInstant {
    /// Returns the current monotonic time. If the system's clock jumps back, for example when a machine's
    /// state is restored, the returned time continues from its last value.
    fn now() -> BootInstant {
        static AHEAD: AtomicU64 = AtomicU64::new(0);
        static LAST: AtomicU64 = AtomicU64::new(0);
        loop {
            let ahead = AHEAD.load(Ordering::SeqCst);
            let last = LAST.load(Ordering::SeqCst);
            let now = since_boot() + ahead;
            if now >= last {
                LAST.fetch_max(now, Ordering::SeqCst);
                return BootInstant(Duration::from_nanos(now));
            }
            // The system's clock has jumped back. The first thread that notices increases the shared offset
            // `AHEAD` by the size of the jump.
            let _ = AHEAD.compare_exchange(ahead, ahead + (last - now), Ordering::SeqCst, Ordering::SeqCst);
        }
    }

    fn elapsed(self) -> Duration {
        BootInstant::now().0.saturating_sub(self.0)
    }
}

/// Returns the nanoseconds since the machine booted, including time spent suspended.
#[cfg(target_os = "linux")]
fn since_boot() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let now = Duration::try_from(now).expect("no start lies ahead");
    u64::try_from(now.as_nanos()).expect("centuries of uptime")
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

    fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}
