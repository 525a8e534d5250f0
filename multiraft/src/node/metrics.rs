//! Collects the workers' counters, and logs notable events from their turns.

use super::events::Tracker;
use crate::counters::Counters;
use crate::host::Observer;
use crate::snapshot::SnapshotFailure;
use crate::worker::Turn;
use parking_lot::Mutex;
use std::sync::Arc;

/// The observer of a node's workers.
pub(super) struct Tallies {
    /// Each worker's counters, as of its last turn.
    counters: Vec<Mutex<Counters>>,
    tracker: Arc<Tracker>,
}

impl Tallies {
    pub(super) fn new(workers: usize, tracker: Arc<Tracker>) -> Tallies {
        let counters = (0..workers).map(|_| Mutex::default()).collect();
        Tallies { counters, tracker }
    }

    pub(super) fn read(&self) -> Vec<Counters> {
        self.counters
            .iter()
            .map(|counters| counters.lock().clone())
            .collect()
    }
}

impl Observer for Tallies {
    fn on_turn(&self, worker: usize, turn: &Turn, counters: &Counters) {
        self.tracker.on_turn(turn);
        let mut before = self.counters[worker].lock();
        // Warn less and less often, because a full disk refuses every write.
        if counters.refusals.space.checked_ilog2() > before.refusals.space.checked_ilog2() {
            let refused = counters.refusals.space;
            tracing::warn!(
                refused,
                "writes are refused because disk space is short here or on too many voters"
            );
        }
        // Copying the map allocates, and it rarely changes.
        let mut ignored = std::mem::take(&mut before.ignored);
        if ignored != counters.ignored {
            ignored.clone_from(&counters.ignored);
        }
        *before = Counters { ignored, ..*counters };
        drop(before);
        for (group, _) in turn.leadership.iter().filter(|(_, change)| change.is_self) {
            tracing::debug!(group = group.0, "this node became the leader");
        }
        for (group, peer, why) in &turn.snapshots_failed {
            match SnapshotFailure::parse(why) {
                SnapshotFailure::NoSpace => {
                    tracing::warn!(group = group.0, %peer, "a member has no disk space for its snapshot")
                }
                _ => tracing::debug!(group = group.0, %peer, why, "sending a snapshot failed; retrying"),
            }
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
