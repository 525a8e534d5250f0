//! Remembers the scripts for which a shortcut keeps failing, so that they do not run twice each time.
//!
//! One unusual call, such as one with a large reply, says little about the next. So a script is barred only after several
//! failures in a row, and only for a while.

use multiraft::GroupId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The number of scripts that a node remembers.
const SCRIPTS_MAX: usize = 4096;

/// A script's identity, and the range of its keys.
pub(super) type ScriptInRange = (u64, GroupId);

/// The rule by which a script is barred from a shortcut.
#[derive(Clone, Copy)]
pub(super) struct Tolerance {
    /// The number of failures in a row that bars a script.
    pub(super) failures: u32,
    /// The time after its last failure at which a script is forgotten.
    pub(super) kept_for: Duration,
}

/// The scripts whose last attempts have failed, each with the number of those and the time of the last.
pub(super) struct Setbacks {
    tolerance: Tolerance,
    scripts: Mutex<HashMap<ScriptInRange, (u32, Instant)>>,
}

impl Setbacks {
    pub(super) fn new(tolerance: Tolerance) -> Setbacks {
        let scripts = Mutex::default();
        Setbacks { tolerance, scripts }
    }

    pub(super) fn is_barred(&self, script: ScriptInRange) -> bool {
        let scripts = self.scripts.lock();
        scripts
            .get(&script)
            .is_some_and(|(failures, _)| *failures >= self.tolerance.failures)
    }

    pub(super) fn note_failure(&self, script: ScriptInRange) {
        let mut scripts = self.scripts.lock();
        let earlier = scripts.get(&script).map(|(failures, _)| *failures);
        if earlier.is_some() || scripts.len() < SCRIPTS_MAX {
            scripts.insert(script, (earlier.unwrap_or(0).saturating_add(1), Instant::now()));
        }
    }

    pub(super) fn note_success(&self, script: ScriptInRange) {
        let mut scripts = self.scripts.lock();
        // Removing from an empty map would still hash the key.
        if !scripts.is_empty() {
            scripts.remove(&script);
        }
    }

    pub(super) fn expire(&self, now: Instant) {
        self.scripts
            .lock()
            .retain(|_, (_, last)| now < *last + self.tolerance.kept_for);
    }
}

#[test]
fn only_failures_in_a_row_bar_a_script_and_only_for_a_while() {
    let kept_for = Duration::from_secs(10);
    let setbacks = Setbacks::new(Tolerance {
        failures: 2,
        kept_for,
    });
    let script = (7, GroupId(2));
    setbacks.note_failure(script);
    setbacks.note_success(script);
    setbacks.note_failure(script);
    assert!(!setbacks.is_barred(script));
    setbacks.note_failure(script);
    assert!(setbacks.is_barred(script) && !setbacks.is_barred((7, GroupId(3))));
    setbacks.expire(Instant::now() + kept_for);
    assert!(!setbacks.is_barred(script));
}
