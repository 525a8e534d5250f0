//! Finds the keys that a script visits without declaring them, so that they can be fetched together.
//!
//! Each such key normally costs a round trip. After a few of them, the script *scouts*: it runs on with all
//! further keys shown as absent, only to collect their names. That run has no effect, and the next one begins
//! by fetching those keys.
//!
//! The names may depend on values that the script has not seen. So each run may make twice as many round
//! trips as the one before, and a script that follows a chain of keys takes at most about twice as long as
//! without scouting.

use std::cell::{Cell, OnceCell};
use std::time::{Duration, Instant};

/// The number of round trips for undeclared keys after which a script first scouts.
pub(super) const FIRST_ROUND_TRIPS: usize = 32;
/// The time without a new key after which scouting ends. A script may loop on the state that it is shown.
const PATIENCE: Duration = Duration::from_millis(100);

/// The factor by which one run may increase the number of keys. A script that searches for an existing key
/// needs few of those that it names.
const GROWTH_MAX: usize = 64;

/// The state of scouting in one attempt.
#[derive(Default)]
pub(super) struct Scout {
    /// The number of round trips until scouting begins, or `None` if the current program must not scout.
    pub(super) round_trips_left: Cell<Option<usize>>,
    last_find: Cell<Option<Instant>>,
    keys_max: OnceCell<usize>,
}

impl Scout {
    /// Notes that the program needs further keys. Returns `true` if they are to be shown as absent.
    pub(super) fn skips_fetch(&self) -> bool {
        match self.round_trips_left.get() {
            Some(0) => self.last_find.set(Some(Instant::now())),
            left => self.round_trips_left.set(left.map(|left| left - 1)),
        }
        self.has_begun()
    }

    /// Returns `true` if a key was shown as absent, so that the attempt must not take effect.
    pub(super) fn has_begun(&self) -> bool {
        self.last_find.get().is_some()
    }

    /// Returns the number of keys at which scouting ends, given the number that the attempt has `named` so
    /// far.
    pub(super) fn keys_max(&self, named: usize) -> usize {
        *self.keys_max.get_or_init(|| GROWTH_MAX * named)
    }

    /// Returns `true` if the script no longer finds keys.
    pub(super) fn is_idle(&self) -> bool {
        self.last_find
            .get()
            .is_some_and(|found| found.elapsed() > PATIENCE)
    }
}
