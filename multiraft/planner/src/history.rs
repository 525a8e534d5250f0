//! Remembers a scheduler's recent steps, from which the backoff of each group follows.

use crate::cluster::Backoff;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// The time after a rebalancing step for which its group is not rebalanced again, because the step may have
/// failed for a reason that only the group's leader knows. It is also the longest backoff after failed
/// repairs.
pub const PAUSE: Duration = Duration::from_secs(30);
/// The time for which a rebalancing move counts against the limit on how often one group may move.
const HOUR: Duration = Duration::from_secs(3600);
/// The time for which a failed repair lengthens the backoff after the next one.
const FAILURE_MEMORY: Duration = Duration::from_secs(600);

/// The recent steps of one scheduler. A new scheduler can start without them.
#[derive(Debug, Default)]
pub struct History {
    /// The start times of the rebalancing moves of the last hour, by group.
    moves: BTreeMap<u64, VecDeque<Instant>>,
    /// The start time of the latest rebalancing step, by group.
    balanced: BTreeMap<u64, Instant>,
    /// The number of recently failed repairs and the time of the last failure, by group.
    failures: BTreeMap<u64, (u32, Instant)>,
}

impl History {
    /// Records that a rebalancing step of `group` has started. `is_move` is `false` for a leadership transfer.
    pub fn on_balancing(&mut self, group: u64, is_move: bool, now: Instant) {
        self.balanced.insert(group, now);
        if is_move {
            self.moves.entry(group).or_default().push_back(now);
        }
    }

    /// Records that a repair of `group` has failed.
    pub fn on_failure(&mut self, group: u64, now: Instant) {
        let (count, time) = self.failures.entry(group).or_insert((0, now));
        *count += 1;
        *time = now;
    }

    /// Forgets the steps and failures that no longer affect a plan.
    pub fn forget_old(&mut self, now: Instant) {
        self.moves.retain(|_, times| {
            times.retain(|time| now - *time < HOUR);
            !times.is_empty()
        });
        self.balanced.retain(|_, time| now - *time < PAUSE);
        self.failures.retain(|_, (_, time)| now - *time < FAILURE_MEMORY);
    }

    /// Returns the backoff of `group`. The wait roughly doubles with each failed repair, up to [`PAUSE`].
    pub fn backoff(&self, group: u64, now: Instant) -> Backoff {
        let waits = |(count, failed): &(u32, Instant)| {
            now - *failed < PAUSE.min(Duration::from_secs(2_u64.saturating_pow(count - 1) - 1))
        };
        if self.failures.get(&group).is_some_and(waits) {
            Backoff::All
        } else if self.was_balanced(group) {
            Backoff::Balancing
        } else {
            Backoff::None
        }
    }

    /// Returns `true` if a rebalancing step of `group` has started within [`PAUSE`].
    pub fn was_balanced(&self, group: u64) -> bool {
        self.balanced.contains_key(&group)
    }

    /// Returns how often `group` was moved to rebalance within the last hour.
    pub fn moves(&self, group: u64) -> u32 {
        self.moves.get(&group).map_or(0, |times| times.len() as u32)
    }

    /// Returns [`moves`](Self::moves) for each group that was moved.
    pub fn all_moves(&self) -> BTreeMap<u64, u32> {
        self.moves
            .keys()
            .map(|group| (*group, self.moves(*group)))
            .collect()
    }
}
