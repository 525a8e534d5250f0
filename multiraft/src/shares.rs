//! Fairness between groups that share a limit, such as the length of a queue, a worker's pending requests, or
//! their bytes.
//!
//! A group may hold any share while there is plenty of capacity. Near the limit, a group that holds more than
//! [`GREED`] times the remaining capacity gets no more until some of its requests are answered. So one
//! flooded or stalled group takes at most four fifths, and several of them never take everything. A group
//! that holds nothing is refused only when no capacity is left at all. The shares of a queue are counted only
//! once it is nearly full.
//!
//! The capacity of the log and the memtables is not divided, because every checkpoint restores it.

use crate::limits::GREED;
use crate::types::GroupId;
use std::collections::BTreeMap;

/// Returns `true` if a group that holds `own` may get more, when all groups together hold `used` out of
/// `max`.
pub(crate) fn is_fair(own: usize, used: usize, max: usize) -> bool {
    own <= GREED.saturating_mul(max.saturating_sub(used))
}

/// Returns `true` if so much of `max` is `used` that one group could exceed its fair share.
pub(crate) fn is_tight(used: usize, max: usize) -> bool {
    !is_fair(used, used, max)
}

/// Each group's share of a queue. The shares are counted only once the queue is nearly full.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    groups: BTreeMap<GroupId, Share>,
}

/// The requests that one group has in a queue.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Share {
    /// The number of reads and the number of proposals.
    pub(crate) requests: [usize; 2],
    /// The total bytes of the group's queued requests.
    pub(crate) bytes: usize,
}

impl Shares {
    /// Returns the share that `group` holds.
    pub(crate) fn of(&self, group: GroupId) -> Share {
        self.groups.get(&group).copied().unwrap_or_default()
    }

    /// Adds one request of the given class and size to the share of `group`.
    pub(crate) fn add(&mut self, group: GroupId, class: usize, bytes: usize) {
        let share = self.groups.entry(group).or_default();
        share.requests[class] += 1;
        share.bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets `hogs` groups take one unit each in rotation until all are refused, and returns how much each
    /// holds.
    fn taken_by(hogs: usize, max: usize) -> Vec<usize> {
        let mut held = vec![0; hogs];
        loop {
            let before = held.clone();
            for hog in 0..hogs {
                let used = held.iter().sum();
                held[hog] += usize::from(used < max && is_fair(held[hog], used, max));
            }
            if held == before {
                return held;
            }
        }
    }

    #[test]
    fn greedy_groups_get_equal_shares_and_leave_a_reserve() {
        for hogs in 1..20 {
            let held = taken_by(hogs, 10_000);
            let used: usize = held.iter().sum();
            let least = held.iter().min();
            let most = held.iter().max();
            assert!(used < 10_000, "{hogs} groups left nothing to others");
            assert!(used >= 8_000, "{hogs} groups leave {} unused", 10_000 - used);
            assert!(most.unwrap() - least.unwrap() <= 1, "{held:?}");
            assert!(is_fair(0, used, 10_000));
        }
    }

    #[test]
    fn shares_are_enforced_only_above_80_percent() {
        assert!(!is_tight(80, 100));
        assert!(is_tight(81, 100));
        assert!(is_tight(100, 100) && is_fair(0, 100, 100));
    }
}
