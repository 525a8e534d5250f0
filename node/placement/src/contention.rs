//! Chooses adjacent ranges to merge because transactions that cross their border keep waiting for locks.
//!
//! A transaction over two ranges holds its locks for several round trips, which limits a contended key to a few
//! hundred transactions a second. Within one range, the same transaction is a single log entry without locks.
//!
//! Leaders report running counts of these waits. A border must exceed the limit in every period of a minute, so
//! one burst causes no merge. Unlike `merge.rs`, this rule ignores the least number of ranges.
//!
//! A merge takes only the first part of a large range. If the new border is contended too, one period is enough.

use crate::cluster_state::{ClusterState, Range, Rest};
use crate::usage::BorderWaits;
use crate::words;
use flotilla_meta::limits::MERGED_BYTES_MAX;
use flotilla_meta::{Ending, Operation, OperationKind, OperationState, Planned};
use multiraft::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The number of waits per second above which a border is contended.
const WAITS_MAX: f64 = 10.0;
/// The period over which the rate of waits is measured.
const PERIOD: Duration = Duration::from_secs(10);
/// The time for which a border must stay contended before its ranges are merged.
const SUSTAINED: Duration = Duration::from_secs(60);
/// The time after a merge in which the merged range is split only for its size.
const KEPT_TOGETHER: Duration = Duration::from_secs(3600);
/// The reason of these merges. The meta group stores it, and [`is_kept_together`] recognizes a merge by it on
/// other nodes, so it must not change.
const REASON: &str = "transactions that cross the border of the ranges keep waiting for locks";

/// The recent lock waits at each border.
#[derive(Debug, Default)]
pub(crate) struct Contention {
    /// The last reported counts, by range.
    counts: BTreeMap<u64, BorderWaits>,
    /// The borders at which transactions wait, by the IDs of the left and the right range.
    borders: BTreeMap<(u64, u64), Border>,
    /// The border of the latest merge, and the time at which that merge became due.
    last_merge: Option<((u64, u64), Instant)>,
}

#[derive(Debug)]
struct Border {
    /// The start of the first of the consecutive contended periods.
    since: Instant,
    /// The start of the current period.
    period: Instant,
    /// The number of waits in the current period.
    waits: u64,
    /// The waits per second in the last complete period.
    rate: f64,
}

impl Border {
    /// Ends the current period if it is over. Returns `false` if the border was not contended in it.
    fn advance(&mut self, now: Instant) -> bool {
        let passed = now - self.period;
        if passed < PERIOD {
            return true;
        }
        self.rate = self.waits as f64 / passed.as_secs_f64();
        self.period = now;
        self.waits = 0;
        self.rate > WAITS_MAX
    }
}

impl Contention {
    /// Counts the waits since the last call. Call this with every new cluster state.
    pub(crate) fn observe(&mut self, cluster_state: &ClusterState, now: Instant) {
        let new_waits = |id: &u64| {
            let counts = self.counts.get(id).zip(cluster_state.border_waits.get(id));
            // Each node has its own counts, so those of two leaders cannot be compared.
            let counts = counts.filter(|(old, new)| old.node == new.node);
            counts.map_or((0, 0), |(old, new)| {
                (
                    new.start.saturating_sub(old.start),
                    new.end.saturating_sub(old.end),
                )
            })
        };
        for left in cluster_state.ranges.keys() {
            let Some(right) = cluster_state.mergeable_into(*left) else {
                continue;
            };
            let waits = new_waits(left).1 + new_waits(&right).0;
            if waits > 0 {
                let new = Border {
                    since: now,
                    period: now,
                    waits: 0,
                    rate: 0.0,
                };
                self.borders.entry((*left, right)).or_insert(new).waits += waits;
            }
        }
        let next = |left: &u64| cluster_state.mergeable_into(*left);
        self.borders
            .retain(|(left, right), border| next(left) == Some(*right) && border.advance(now));
        self.counts.extend(&cluster_state.border_waits);
        self.counts.retain(|id, _| cluster_state.ranges.contains_key(id));
    }

    /// Returns the merge of the most contended border, if one is due and may start.
    pub(crate) fn next(&mut self, cluster_state: &ClusterState) -> Option<Planned> {
        let is_busy = !cluster_state.running.is_empty() || !cluster_state.hold.is_empty();
        if is_busy || cluster_state.settings.is_paused {
            return None;
        }
        let range = |id: &u64| &cluster_state.ranges[id];
        let due = self.borders.iter().filter(|((left, right), border)| {
            let continues_merge = self.last_merge.is_some_and(|((into, merged), at)| {
                into == *left && merged != *right && border.since < at + SUSTAINED
            });
            let wait = if continues_merge { PERIOD } else { SUSTAINED };
            border.period - border.since >= wait
                && may_merge(range(left), range(right), cluster_state.split_bytes)
        });
        let (&(left, right), _) = due.max_by(|(_, one), (_, other)| one.rate.total_cmp(&other.rate))?;
        // Forget the border, so that a merge that fails is retried only after another minute.
        let Border { rate, period, .. } = self.borders.remove(&(left, right))?;
        self.last_merge = Some(((left, right), period));
        let size = words::size(range(&left).bytes + range(&right).bytes);
        Some(Planned {
            kind: OperationKind::MergeRange { into: GroupId(left) },
            group: GroupId(right),
            generation: range(&right).generation,
            node: NodeId(range(&right).leader?),
            inputs: format!(
                "{rate:.0} lock waits per second at the border of ranges {left} and {right}, which hold {size} together"
            ),
            reason: REASON.to_owned(),
        })
    }
}

fn may_merge(left: &Range, right: &Range, split_bytes: u64) -> bool {
    // A range is split at twice `split.bytes` even if all its borders are crossed, so a larger result would soon
    // be split again.
    let stays_whole = split_bytes == 0 || left.bytes + right.bytes <= split_bytes;
    let is_ready = left.leader.is_some() && right.leader.is_some() && right.rest == Rest::None;
    right.bytes <= MERGED_BYTES_MAX && stays_whole && is_ready
}

/// Returns `true` if `range` took over its neighbour because of contention within the last hour, according to
/// the meta group's `operations`. `now` is the time in milliseconds since 1970.
pub fn is_kept_together(range: GroupId, operations: &[Operation], now: u64) -> bool {
    operations.iter().any(|operation| {
        operation.planned.kind == OperationKind::MergeRange { into: range }
            && operation.planned.reason == REASON
            && matches!(
                operation.state,
                OperationState::Running | OperationState::Ended(Ending::Done)
            )
            && Duration::from_millis(now.saturating_sub(operation.changed)) < KEPT_TOGETHER
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{cluster, running, with_equal};

    /// Returns a cluster with the adjacent ranges 2, 3 and 4 of 1 MiB each.
    fn three() -> ClusterState {
        let mut cluster_state = with_equal(cluster(&["a", "b", "c"]), 3);
        cluster_state.settings.ranges = 16;
        cluster_state.split_bytes = 1 << 30;
        for (id, range) in &mut cluster_state.ranges {
            range.bytes = 1 << 20;
            range.next = (*id < 4).then_some(id + 1);
        }
        cluster_state
    }

    /// Runs one round a second for 200 seconds, in which range 3 reports the counts `counts(second)`. Returns each
    /// merge with its second.
    fn merges(mut cluster_state: ClusterState, counts: impl Fn(u64) -> BorderWaits) -> Vec<(u64, Planned)> {
        let mut contention = Contention::default();
        let start = Instant::now();
        let round = |second| {
            cluster_state.border_waits.insert(3, counts(second));
            contention.observe(&cluster_state, start + Duration::from_secs(second));
            Some((second, contention.next(&cluster_state)?))
        };
        (0..200).filter_map(round).collect()
    }

    fn at_end(end: u64) -> BorderWaits {
        BorderWaits {
            node: 1,
            start: 0,
            end,
        }
    }

    #[test]
    fn a_border_that_is_contended_for_a_minute_is_merged_away() {
        let found = merges(three(), |second| at_end(second * 11));
        let seconds: Vec<u64> = found.iter().map(|(second, _)| *second).collect();
        assert_eq!(
            seconds,
            [61, 122, 183],
            "a failed merge is retried after a minute"
        );
        let into = |id| OperationKind::MergeRange { into: GroupId(id) };
        assert_eq!((found[0].1.kind, found[0].1.group), (into(3), GroupId(4)));
        let at_start = |second| BorderWaits {
            start: second * 11,
            ..at_end(0)
        };
        assert_eq!(merges(three(), at_start)[0].1.kind, into(2));
    }

    #[test]
    fn the_next_part_of_a_large_range_is_merged_after_one_period() {
        let mut cluster_state = three();
        let mut contention = Contention::default();
        let start = Instant::now();
        let mut seconds = Vec::new();
        for second in 0..90 {
            cluster_state.border_waits.insert(3, at_end(second * 11));
            contention.observe(&cluster_state, start + Duration::from_secs(second));
            if let Some(merge) = contention.next(&cluster_state) {
                seconds.push(second);
                let id = merge.group.0;
                let rest = cluster_state.ranges.remove(&id).unwrap();
                cluster_state.ranges.insert(id + 1, rest);
                cluster_state.ranges.get_mut(&3).unwrap().next = Some(id + 1);
            }
        }
        assert_eq!(seconds, [61, 72, 83]);
    }

    #[test]
    fn few_waits_a_burst_and_the_counts_of_another_leader_cause_no_merge() {
        assert_eq!(merges(three(), |second| at_end(second * 10)), []);
        assert_eq!(merges(three(), |second| at_end(second.min(45) * 1000)), []);
        let alternating = |second: u64| BorderWaits {
            node: 1 + second % 2,
            ..at_end(second % 2 * 1000)
        };
        assert_eq!(merges(three(), alternating), []);
    }

    #[test]
    fn large_ranges_and_a_paused_balancer_prevent_the_merge() {
        let is_merged = |change: fn(&mut ClusterState)| {
            let mut cluster_state = three();
            change(&mut cluster_state);
            !merges(cluster_state, |second| at_end(second * 50)).is_empty()
        };
        assert!(is_merged(
            |state| state.ranges.get_mut(&4).unwrap().bytes = MERGED_BYTES_MAX
        ));
        assert!(!is_merged(
            |state| state.ranges.get_mut(&4).unwrap().bytes = MERGED_BYTES_MAX + 1
        ));
        assert!(!is_merged(|state| state.split_bytes = (2 << 20) - 1));
        assert!(is_merged(|state| state.split_bytes = 0));
        assert!(!is_merged(|state| state.settings.is_paused = true));
    }

    #[test]
    fn only_a_merge_for_contention_keeps_its_range_together_for_an_hour() {
        let mut merge = running(OperationKind::MergeRange { into: GroupId(3) }, 4, 1);
        merge.state = OperationState::Ended(Ending::Done);
        merge.changed = 1000;
        assert!(!is_kept_together(GroupId(3), std::slice::from_ref(&merge), 1000));
        // Other versions have stored this text.
        merge.planned.reason =
            "transactions that cross the border of the ranges keep waiting for locks".to_owned();
        let is_kept = |id, now| is_kept_together(GroupId(id), std::slice::from_ref(&merge), now);
        assert_eq!(
            [is_kept(3, 3_600_999), is_kept(3, 3_601_000), is_kept(2, 1000)],
            [true, false, false]
        );
    }
}
