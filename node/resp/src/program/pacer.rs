//! Limits the long programs of each user to half of the cores while the node is shared (`sharing.rs`).
//!
//! The operating system divides the cores among threads. A user with 64 scripts that loop would therefore get
//! nearly all of them, and every step of another user's request would wait for dozens of time slices.

use crate::sharing::{Sharing, UserLoad};
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::num::NonZero;
use std::sync::{LazyLock, PoisonError};
use std::time::{Duration, Instant};

/// The CPU time that a batch may use without a pause, so that short programs do not wait behind long ones.
const FREE_TIME: Duration = Duration::from_millis(2);
/// The longest pause. A script notices SCRIPT KILL only after its pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The number of cores that the long programs of one user may keep busy.
static CORES: LazyLock<u32> = LazyLock::new(|| {
    std::thread::available_parallelism()
        .map_or(1, NonZero::get)
        .div_ceil(2) as u32
});

/// The meter for the CPU time of one batch.
pub(super) struct Pacer<'p> {
    sharing: &'p Sharing,
    user: &'p UserLoad,
    /// The thread's CPU time up to which the user was charged, or `None` while the node is not shared.
    charged: Cell<Option<Duration>>,
}

impl<'p> Pacer<'p> {
    pub(super) fn new(sharing: &'p Sharing, user: &'p UserLoad) -> Pacer<'p> {
        let charged = Cell::new(sharing.is_shared().then(thread_time));
        Pacer {
            sharing,
            user,
            charged,
        }
    }

    /// Blocks the thread until the user's share covers the time that it has used, or until `deadline`.
    pub(super) fn pause(&self, deadline: Instant) {
        let Some(used) = self.take_used() else { return };
        let now = Instant::now();
        let mut until = self
            .user
            .computed_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *until = extended(*until, now, used, *CORES);
        let pause = deadline.min(*until).saturating_duration_since(now);
        drop(until);
        // pace: The pause leaves the cores to other users.
        std::thread::sleep(pause);
    }

    /// Returns the CPU time for which the user must be charged now, if any.
    fn take_used(&self) -> Option<Duration> {
        let charged = self.charged.take();
        let time = self.sharing.is_shared().then(thread_time)?;
        let charged = charged.unwrap_or(time);
        if time < charged + FREE_TIME {
            self.charged.set(Some(charged));
            return None;
        }
        self.charged.set(Some(time));
        Some(time - charged)
    }

    /// Records that a script is still running, although its user may have sent no command for seconds.
    pub(super) fn note_running(&self) {
        self.user.note_active();
    }
}

/// Returns the time at which `cores` that were busy `until` then would complete the work just `used`.
fn extended(until: Instant, now: Instant, used: Duration, cores: u32) -> Instant {
    let start = until.max(now - used);
    (start + used / cores).min(now + PAUSE_MAX)
}

/// Returns the CPU time that this thread has used.
fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[test]
fn only_the_threads_beyond_the_share_of_their_user_pause() {
    let slice = Duration::from_millis(10);
    let mut until = Instant::now();
    let now = until + 100 * slice;
    for pause_ms in [0, 0, 5, 10] {
        until = extended(until, now, slice, 2);
        assert_eq!(until.saturating_duration_since(now).as_millis(), pause_ms);
    }
}
