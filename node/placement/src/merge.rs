//! Chooses adjacent ranges to merge once they have been small and nearly idle for ten minutes.
//!
//! A cluster keeps at least the number of ranges in its settings, which defaults to its initial number, and
//! at least `PER_NODE` for each node. These ranges are needed to spread future load.

use crate::cluster_state::{ClusterState, Range};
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
/// The minimum number of ranges to keep for each serving node.
const PER_NODE: usize = 8;

/// The candidates for a merge. Maps each left range to its right neighbour and the time since which both have
/// been small and idle.
#[derive(Debug, Default)]
pub(crate) struct MergeCandidates(BTreeMap<u64, (u64, Instant)>);

impl MergeCandidates {
    /// Updates the candidates, and returns the next merge if one is due. Call this with every new cluster
    /// state.
    pub(crate) fn next(&mut self, cluster_state: &ClusterState, now: Instant) -> Option<Planned> {
        let could: BTreeMap<u64, u64> = candidates(cluster_state).collect();
        self.0.retain(|left, (right, _)| could.get(left) == Some(right));
        for (left, right) in could {
            self.0.entry(left).or_insert((right, now));
        }
        let serving = cluster_state.nodes.values().filter(|node| node.state.serves());
        let least = (cluster_state.settings.ranges as usize).max(PER_NODE * serving.count());
        let is_busy = !cluster_state.running.is_empty() || cluster_state.settings.is_paused;
        if is_busy || cluster_state.settings.ranges == 0 || count(cluster_state) <= least {
            return None;
        }
        let due = self.0.iter().filter(|(_, (_, since))| now >= *since + COLD);
        let size = |(left, (right, _)): &(&u64, &(u64, Instant))| bytes(cluster_state, **left, *right);
        let (&left, &(right, _)) = due.min_by_key(size)?;
        // Each attempt to merge makes the keys of the right-hand range unavailable for a while. Restart the
        // pair's idle timer, so that a failed merge is not retried soon.
        self.0.insert(left, (right, now));
        Some(merge(cluster_state, left, right))
    }
}

/// Returns the number of ranges, without the meta group.
pub(crate) fn count(cluster_state: &ClusterState) -> usize {
    let ranges = cluster_state.ranges.keys();
    ranges.filter(|id| GroupId(**id) != GroupId::META).count()
}

fn bytes(cluster_state: &ClusterState, left: u64, right: u64) -> u64 {
    cluster_state.ranges[&left].bytes + cluster_state.ranges[&right].bytes
}

/// Returns the pairs of adjacent ranges that are small and nearly idle, and that both have a leader.
fn candidates(cluster_state: &ClusterState) -> impl Iterator<Item = (u64, u64)> {
    let right_of = |range: &Range| Some((range.next?, cluster_state.ranges.get(&range.next?)?));
    let pairs = cluster_state
        .ranges
        .iter()
        .filter_map(move |(id, left)| Some((*id, left, right_of(left)?)));
    pairs.filter_map(|(id, left, (next, right))| {
        let is_small = left.bytes + right.bytes <= BYTES_MAX;
        let is_cold = left.requests + right.requests <= REQUESTS_MAX;
        (is_small && is_cold && left.leader.is_some() && right.leader.is_some()).then_some((id, next))
    })
}

fn merge(cluster_state: &ClusterState, left: u64, right: u64) -> Planned {
    let range = &cluster_state.ranges[&right];
    let kib = bytes(cluster_state, left, right) >> 10;
    let count = count(cluster_state);
    Planned {
        kind: OperationKind::MergeRange { into: GroupId(left) },
        group: GroupId(right),
        generation: range.generation,
        node: NodeId(range.leader.unwrap_or(range.homes[0])),
        inputs: format!("ranges {left} and {right} hold {kib} KiB together; there are {count} ranges"),
        reason: format!(
            "the adjacent ranges have been small and nearly idle for {} minutes",
            COLD.as_secs() / 60
        ),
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
