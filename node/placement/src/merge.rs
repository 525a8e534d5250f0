//! Chooses adjacent ranges to merge once they have been small and nearly idle for ten minutes.
//!
//! A cluster keeps at least the number of ranges in its settings, which defaults to its initial number, and
//! at least `PER_NODE` for each node. These ranges are needed to spread future load. The ranges of tenants do not count, and
//! a tenant may shrink to one. The ranges of removed tenants are merged soon after they have become empty.

use crate::cluster_state::ClusterState;
use flotilla_meta::{OperationKind, Planned};
use multiraft::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum combined size (`BYTES_MAX`) and requests per second (`REQUESTS_MAX`) of two ranges that are
/// merged. The thresholds for a split are many times higher, so ranges are not split and merged repeatedly.
const BYTES_MAX: u64 = 16 << 20;
const REQUESTS_MAX: u64 = 10;
/// The time for which two ranges must stay small and idle before they are merged.
const COLD: Duration = Duration::from_secs(600);
/// The time for which the ranges of removed tenants must stay empty before they are merged, and the pause before a failed
/// merge of them is repeated.
const ABANDONED: Duration = Duration::from_secs(3);
const ABANDONED_RETRY: Duration = Duration::from_secs(60);
/// The minimum number of ranges to keep for each serving node.
const PER_NODE: usize = 8;

/// The candidates for a merge, each with the time at which its merge is due.
#[derive(Debug, Default)]
pub(crate) struct MergeCandidates(BTreeMap<Neighbours, Instant>);

/// Two adjacent ranges that are worth merging.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Neighbours {
    left: u64,
    right: u64,
    /// Whether the ranges belong to removed tenants.
    is_abandoned: bool,
}

impl MergeCandidates {
    /// Updates the candidates, and returns the next merge if one is due. Call this with every new cluster
    /// state.
    pub(crate) fn next(&mut self, cluster_state: &ClusterState, now: Instant) -> Option<Planned> {
        let before = std::mem::take(&mut self.0);
        for pair in candidates(cluster_state) {
            let wait = if pair.is_abandoned { ABANDONED } else { COLD };
            self.0
                .insert(pair, before.get(&pair).copied().unwrap_or(now + wait));
        }
        let is_busy = !cluster_state.running.is_empty() || cluster_state.settings.is_paused;
        if is_busy || cluster_state.settings.ranges == 0 {
            return None;
        }
        let serving = cluster_state.nodes.values().filter(|node| node.state.serves());
        let least = (cluster_state.settings.ranges as usize).max(PER_NODE * serving.count());
        let has_surplus = count(cluster_state) > least;
        let may_go = |right| has_surplus || cluster_state.tenants.separate.contains(right);
        let due = self
            .0
            .iter()
            .filter(|(pair, due)| now >= **due && may_go(&pair.right));
        let (&pair, _) = due.min_by_key(|(pair, _)| bytes(cluster_state, pair.left, pair.right))?;
        // Each attempt to merge makes the keys of the right-hand range unavailable for a while. Restart the
        // pair's idle timer, so that a failed merge is not retried soon.
        let pause = if pair.is_abandoned { ABANDONED_RETRY } else { COLD };
        self.0.insert(pair, now + pause);
        Some(merge(cluster_state, pair))
    }
}

/// Returns the number of the default tenant's ranges, which excludes the meta group.
pub(crate) fn count(cluster_state: &ClusterState) -> usize {
    let ranges = cluster_state.ranges.keys();
    let counts = |id: &&u64| GroupId(**id) != GroupId::META && !cluster_state.tenants.separate.contains(*id);
    ranges.filter(counts).count()
}

fn bytes(cluster_state: &ClusterState, left: u64, right: u64) -> u64 {
    cluster_state.ranges[&left].bytes + cluster_state.ranges[&right].bytes
}

/// Returns the pairs of adjacent ranges that both have a leader, and that are small and nearly idle or have been abandoned.
fn candidates(cluster_state: &ClusterState) -> impl Iterator<Item = Neighbours> {
    cluster_state.ranges.iter().filter_map(|(&id, left)| {
        let next = cluster_state.mergeable_into(id)?;
        let right = cluster_state.ranges.get(&next)?;
        let is_abandoned = cluster_state.tenants.abandoned.contains(&next);
        let is_worth_it = if is_abandoned {
            // The average of the requests still reflects the tenant's former load.
            left.bytes + right.bytes == 0
        } else {
            left.bytes + right.bytes <= BYTES_MAX && left.requests + right.requests <= REQUESTS_MAX
        };
        (is_worth_it && left.leader.is_some() && right.leader.is_some()).then_some(Neighbours {
            left: id,
            right: next,
            is_abandoned,
        })
    })
}

fn merge(cluster_state: &ClusterState, pair: Neighbours) -> Planned {
    let Neighbours { left, right, .. } = pair;
    let range = &cluster_state.ranges[&right];
    let kib = bytes(cluster_state, left, right) >> 10;
    let count = count(cluster_state) + cluster_state.tenants.separate.len();
    let reason = if pair.is_abandoned {
        "the adjacent ranges are empty, and their tenants have been removed".to_owned()
    } else {
        let minutes = COLD.as_secs() / 60;
        format!("the adjacent ranges have been small and nearly idle for {minutes} minutes")
    };
    Planned {
        kind: OperationKind::MergeRange { into: GroupId(left) },
        group: GroupId(right),
        generation: range.generation,
        node: NodeId(range.leader.unwrap_or(range.homes[0])),
        inputs: format!("ranges {left} and {right} hold {kib} KiB together; there are {count} ranges"),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{cluster, with_equal};

    /// Returns a cluster with `count` adjacent ranges that are all small and idle.
    fn small(count: usize) -> ClusterState {
        let mut cluster_state = with_equal(cluster(&["a", "b", "c"]), count);
        cluster_state.settings.ranges = 16;
        let last = count as u64 + 1;
        for (id, range) in cluster_state.ranges.range_mut(2..) {
            range.bytes = 1 << 20;
            range.requests = 1;
            range.next = (*id < last).then_some(*id + 1);
        }
        cluster_state
    }

    #[test]
    fn small_neighbours_merge_when_they_were_cold_for_long() {
        let mut cold = MergeCandidates::default();
        let begun = Instant::now();
        let mut cluster_state = small(30);
        cluster_state.ranges.get_mut(&9).expect("a range").bytes = 5;
        assert_eq!(cold.next(&cluster_state, begun), None);
        assert_eq!(cold.next(&cluster_state, begun + COLD / 2), None);
        let due = cold.next(&cluster_state, begun + COLD).expect("it is time");
        assert_eq!(
            (due.kind, due.group.0),
            (OperationKind::MergeRange { into: GroupId(8) }, 9)
        );
        cluster_state.ranges.get_mut(&9).expect("a range").requests = 50;
        assert_ne!(
            cold.next(&cluster_state, begun + COLD).map(|due| due.group.0),
            Some(9)
        );
        cluster_state.ranges.get_mut(&9).expect("a range").requests = 0;
        let again = cold.next(&cluster_state, begun + COLD).map(|due| due.group.0);
        assert_ne!(again, Some(9), "it was used a moment ago");
    }

    #[test]
    fn the_ranges_of_tenants_keep_their_borders_and_do_not_count_towards_the_minimum() {
        let after = |cluster_state: &ClusterState, time| {
            let mut candidates = MergeCandidates::default();
            let begun = Instant::now();
            candidates.next(cluster_state, begun);
            Some(candidates.next(cluster_state, begun + time)?.group.0)
        };
        let mut cluster_state = small(30);
        cluster_state.tenants.separate = (10..20).collect();
        cluster_state.tenants.at_borders = (10..=20).collect();
        assert_eq!(after(&cluster_state, COLD), None);
        assert_eq!(
            ClusterState::decode(&cluster_state.encode()).unwrap().tenants,
            cluster_state.tenants
        );

        cluster_state.tenants.at_borders.remove(&15);
        assert_eq!(after(&cluster_state, COLD / 2), None);
        assert_eq!(after(&cluster_state, COLD), Some(15));

        cluster_state.tenants.abandoned = [14, 15].into();
        assert_eq!(after(&cluster_state, COLD), None, "the keys are not deleted yet");
        for (_, range) in cluster_state.ranges.range_mut(14..=15) {
            range.bytes = 0;
            range.requests = 1000;
        }
        assert_eq!(after(&cluster_state, ABANDONED), Some(15));
    }

    #[test]
    fn a_merge_that_failed_is_not_tried_again_at_once() {
        let mut cold = MergeCandidates::default();
        let begun = Instant::now();
        let cluster_state = small(30);
        cold.next(&cluster_state, begun);
        let first = cold.next(&cluster_state, begun + COLD).expect("it is time");
        let second = cold
            .next(&cluster_state, begun + COLD)
            .expect("others are due, too");
        assert_ne!(first.group, second.group);
    }

    #[test]
    fn merges_keep_the_minimum_number_of_ranges_and_stop_while_paused() {
        let later = |cluster_state: &ClusterState| {
            let mut cold = MergeCandidates::default();
            let begun = Instant::now();
            cold.next(cluster_state, begun);
            cold.next(cluster_state, begun + COLD).is_some()
        };
        assert!(!later(&small(24)));
        assert!(later(&small(25)));
        let mut many = small(25);
        many.settings.ranges = 25;
        assert!(!later(&many));
        let mut paused = small(25);
        paused.settings.is_paused = true;
        assert!(!later(&paused));
    }
}
