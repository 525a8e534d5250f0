//! Collects the workers' counters, and logs notable events from their turns.

use crate::counters::Counters;
use crate::host::Observer;
use crate::worker::Turn;
use std::sync::{Mutex, MutexGuard};

/// Each worker's counters, as of its last turn.
pub(super) struct Tallies(Vec<Mutex<Counters>>);

impl Tallies {
    pub(super) fn new(workers: usize) -> Tallies {
        Tallies((0..workers).map(|_| Mutex::default()).collect())
    }

    pub(super) fn read(&self) -> Vec<Counters> {
        self.0.iter().map(|counters| lock(counters).clone()).collect()
    }
}

impl Observer for Tallies {
    fn on_turn(&self, worker: usize, turn: &Turn, counters: &Counters) {
        lock(&self.0[worker]).clone_from(counters);
        for (group, _) in turn.leadership.iter().filter(|(_, change)| change.is_self) {
            tracing::debug!(group = group.0, "this node became the leader");
        }
        for (group, peer, why) in &turn.snapshots_failed {
            tracing::debug!(group = group.0, %peer, why, "sending a snapshot failed; retrying");
        }
        for (group, node, lapse) in &turn.lapses {
            tracing::error!(
                group = group.0,
                ?node,
                ?lapse,
                "a member has lost durable state: replace it"
            );
        }
    }
}

fn lock(counters: &Mutex<Counters>) -> MutexGuard<'_, Counters> {
    counters
        .lock()
        .expect("nothing panics while it holds the counters")
}
