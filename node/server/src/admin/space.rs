//! Finds out what fills the disks, for `flotilla space` and the status page.
//!
//! Each node measures the ranges that it leads, and the caller adds up the reports (`report.rs`). The measurement reads
//! the store directly (`stored.rs`), so it does not count as load and occupies no worker. It can outlast a query. A
//! query therefore only starts it, and a later query gets the result. A node runs one measurement at a time, and only
//! on demand.
//!
//! The row of a key starts with its size before compression, so an exact measurement reads that start of every key,
//! but neither long values nor the elements of large collections. Only this finds the largest keys for certain. Unless
//! a query demands it, a node with much data estimates instead (`estimate.rs`).

mod estimate;
mod report;
mod stored;

pub use report::{LargeKey, PREFIXES_MAX, Size, Space};

use super::Overview;
use estimate::measure;
use flotilla_client::internal::protocol::spans::prefix_end;
use flotilla_kv::Span;
use multiraft::GroupId;
use parking_lot::Mutex;
use report::Sums;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The size in bytes up to which a node's ranges are measured exactly although the query would accept an estimate.
const EXACT_BYTES_MAX: u64 = 512 << 20;
/// The presumed size in bytes of a range that is still counting its keys.
const UNKNOWN_RANGE_BYTES: u64 = 16 << 20;
/// The number of bytes that an estimate reads on a node.
const BUDGET_BYTES: usize = 64 << 20;
/// The least budget of a range, in bytes.
const RANGE_BUDGET_BYTES_MIN: usize = 32 << 10;
/// The number of results that a node keeps. A newer one does not replace that of the same prefix, because
/// a command may still be waiting for the older one.
const RESULTS_MAX: usize = 8;
/// The shortest time for which the page reuses a result.
const REUSE_MIN: Duration = Duration::from_secs(10);
/// The page reuses a result for this many times as long as it took, which limits the cost of an open page.
const REUSE_FACTOR: u32 = 200;
/// The factor that applies instead once the node leads other ranges, or their size has changed by a tenth.
const OUTDATED_REUSE_FACTOR: u32 = 10;
/// The page's next measurement waits this many times as long as the last one took, within the two limits.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The parameters of a query for a node's [`Space`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SpaceQuery {
    /// The stored prefix of the keys to measure, which is empty for all keys.
    pub within: Vec<u8>,
    /// The greatest age of an acceptable result. With `None`, the node returns its latest result, and decides itself
    /// when to measure again.
    pub max_age_ms: Option<u64>,
    /// The ID that a command repeats in all its queries. It accepts a result that one of them has started, whatever
    /// its age.
    pub id: Option<u64>,
    /// Whether the query starts a measurement only after a pause, as those of the page do.
    pub is_paced: bool,
    /// Whether the node must read every key, however long that takes.
    pub is_exact: bool,
    /// Whether the result names prefixes and keys.
    pub with_keys: bool,
}

/// A node's latest measurements.
#[derive(Default)]
pub(crate) struct Measurements(Mutex<MeasurementState>);

#[derive(Default)]
struct MeasurementState {
    /// The results, oldest first.
    results: VecDeque<Measurement>,
    is_running: bool,
}

struct Measurement {
    /// The ID of the query that has started the measurement.
    id: Option<u64>,
    within: Vec<u8>,
    begun: Instant,
    took: Duration,
    /// The ranges that the node led when the measurement began.
    led: LedRanges,
    space: Space,
}

/// The ranges that a node leads at one moment.
#[derive(Clone)]
struct LedRanges {
    /// The ID and the generation of each range, in ascending order. A split or a merge changes the generation.
    ranges: Vec<(GroupId, u64)>,
    /// The size of all these ranges, in bytes.
    bytes: u64,
}

impl Measurement {
    /// Returns `true` if this result is good enough for `query`, given that the node now leads `led`.
    fn suffices(&self, query: &SpaceQuery, led: &LedRanges) -> bool {
        let is_unchanged =
            self.led.ranges == led.ranges && self.led.bytes.abs_diff(led.bytes) <= self.led.bytes / 10;
        let max_age = match query.max_age_ms {
            Some(milliseconds) => Duration::from_millis(milliseconds),
            None if is_unchanged => (self.took * REUSE_FACTOR).max(REUSE_MIN),
            None => self.took * OUTDATED_REUSE_FACTOR,
        };
        let is_own = query.id.is_some() && query.id == self.id;
        (is_own || self.begun.elapsed() <= max_age) && !(query.is_exact && self.space.is_estimate)
    }

    /// Returns `true` if `query` must not start another measurement yet, because this one has only just ended.
    fn delays(&self, query: &SpaceQuery) -> bool {
        let pause = (self.took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        query.is_paced && self.begun.elapsed() < self.took + pause
    }
}

/// Returns the budget of a range with `bytes`, if `count` ranges with `all_bytes` are measured. One half of the node's
/// budget is divided by size, because large ranges have more prefixes to find. The other half is divided evenly,
/// because a size may be unknown or outdated.
fn range_budget(bytes: u64, all_bytes: u64, count: usize) -> usize {
    let half = BUDGET_BYTES / 2;
    let share = (bytes as f64 / all_bytes.max(1) as f64).min(1.0);
    (half / count.max(1) + (half as f64 * share) as usize).max(RANGE_BUDGET_BYTES_MIN)
}

impl Overview {
    /// Returns the result for `query`, or `None` if there is none yet. Starts a measurement if one is due.
    pub(super) fn measured_space(self: &Arc<Self>, query: &SpaceQuery) -> Option<Space> {
        let led = self.led_ranges();
        let mut state = self.measurements.0.lock();
        let mut results = state
            .results
            .iter()
            .rev()
            .filter(|result| result.within == query.within);
        let newest = results.clone().next();
        let sufficient = results.find(|result| result.suffices(query, &led));
        let suffices = sufficient.is_some();
        let space = sufficient
            .or(newest)
            .filter(|_| suffices || query.max_age_ms.is_none())
            .map(|latest| Space {
                age_ms: latest.begun.elapsed().as_millis() as u64,
                // With a maximum age, all nodes have measured at about the same time, so their results fit together.
                is_outdated: query.max_age_ms.is_none() && latest.led.ranges != led.ranges,
                ..latest.space.clone()
            });
        let is_delayed = state.results.back().is_some_and(|last| last.delays(query));
        if !suffices && !state.is_running && !is_delayed {
            state.is_running = true;
            let this = self.clone();
            let query = query.clone();
            self.runtime
                .spawn_blocking(move || this.measure_and_keep(query, led));
        }
        if query.with_keys {
            space
        } else {
            space.map(Space::without_keys)
        }
    }

    fn led_ranges(&self) -> LedRanges {
        let loads = self.loads.rates();
        let led = self
            .view
            .led_here()
            .into_iter()
            .filter(|group| *group != GroupId::META);
        let mut ranges: Vec<(GroupId, u64)> = led
            .filter_map(|group| Some((group, self.view.of(group)?.generation)))
            .collect();
        ranges.sort_unstable();
        let bytes = ranges
            .iter()
            .filter_map(|(group, _)| loads.get(group)?.bytes)
            .sum();
        LedRanges { ranges, bytes }
    }

    fn measure_and_keep(&self, query: SpaceQuery, led: LedRanges) {
        let begun = Instant::now();
        let space = self.measure_ranges(&query, &led.ranges);
        let mut state = self.measurements.0.lock();
        state.is_running = false;
        if state.results.len() == RESULTS_MAX {
            state.results.pop_front();
        }
        state.results.push_back(Measurement {
            id: query.id,
            within: query.within,
            begun,
            took: begun.elapsed(),
            led,
            space,
        });
    }

    /// Measures the keys that `query` selects in the `led` ranges.
    fn measure_ranges(&self, query: &SpaceQuery, led: &[(GroupId, u64)]) -> Space {
        // Ranges may split or merge during a long measurement, so all nodes describe the ranges at its start.
        let ranges = self.view.routes().descriptors().count() as u64;
        let within = &query.within[..];
        let end = prefix_end(within);
        let wanted = Span {
            start: within,
            end: end.as_deref(),
        };
        let loads = self.loads.rates();
        let bytes_of = |group: GroupId| {
            loads
                .get(&group)
                .and_then(|load| load.bytes)
                .unwrap_or(UNKNOWN_RANGE_BYTES)
        };
        let has_data = |group: &GroupId| {
            let is_wanted = self
                .view
                .of(*group)
                .is_some_and(|range| range.span().overlap(wanted).is_some());
            is_wanted && bytes_of(*group) > 0
        };
        let with_data: Vec<GroupId> = led.iter().map(|(group, _)| *group).filter(has_data).collect();
        let all_bytes: u64 = with_data.iter().map(|group| bytes_of(*group)).sum();
        let is_exact = query.is_exact || all_bytes <= EXACT_BYTES_MAX;
        let mut sums = Sums::new(within);
        for range in led.iter().filter_map(|(group, _)| self.view.of(*group)) {
            sums.keep_prefixes_at(range.span());
        }
        let mut measured_ranges = 0;
        for &(group, generation) in led.iter().take_while(|_| !self.health.is_stopping()) {
            let Some(range) = self.view.of(group).filter(|range| range.generation == generation) else {
                continue;
            };
            let budget = if is_exact {
                usize::MAX
            } else {
                range_budget(bytes_of(group), all_bytes, with_data.len())
            };
            let is_measured = range.span().overlap(wanted).is_none_or(|scope| {
                // A node that stops must be the only owner of its store, so only the probe is kept.
                let rows = self.store.upgrade().and_then(|store| store.probe(group));
                rows.is_some_and(|rows| measure(&rows, range.span(), scope, budget, &mut sums).is_ok())
            });
            measured_ranges += u64::from(is_measured);
        }
        Space {
            ranges,
            measured_ranges,
            ..sums.finish()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_replaced_early_after_a_split_or_a_flush_and_if_it_must_be_exact() {
        let led = |generation, bytes| LedRanges {
            ranges: vec![(GroupId(2), generation)],
            bytes,
        };
        let estimate = Measurement {
            id: None,
            within: Vec::new(),
            begun: Instant::now().checked_sub(Duration::from_secs(2)).unwrap(),
            took: Duration::from_millis(100),
            led: led(1, 1000),
            space: Space {
                is_estimate: true,
                ..Space::default()
            },
        };
        let any = SpaceQuery::default();
        assert!(estimate.suffices(&any, &led(1, 1050)));
        assert!(!estimate.suffices(&any, &led(2, 1000)) && !estimate.suffices(&any, &led(1, 0)));
        assert!(!estimate.suffices(
            &SpaceQuery {
                is_exact: true,
                ..any
            },
            &led(1, 1000)
        ));
    }

    /// Returns a result of the query `id`, which took a second and ended `seconds` ago.
    fn ended(id: u64, seconds: u64) -> Measurement {
        Measurement {
            id: Some(id),
            within: Vec::new(),
            begun: Instant::now()
                .checked_sub(Duration::from_secs(seconds + 1))
                .unwrap(),
            took: Duration::from_secs(1),
            led: LedRanges {
                ranges: Vec::new(),
                bytes: 0,
            },
            space: Space::default(),
        }
    }

    #[test]
    fn a_command_accepts_its_own_result_at_any_age_and_only_the_page_must_pause() {
        let newest = |id| SpaceQuery {
            id,
            max_age_ms: Some(0),
            ..SpaceQuery::default()
        };
        let result = ended(7, 1);
        assert!(result.suffices(&newest(Some(7)), &result.led));
        assert!(
            !result.suffices(&newest(Some(8)), &result.led) && !result.suffices(&newest(None), &result.led)
        );
        let of_page = SpaceQuery {
            is_paced: true,
            ..newest(None)
        };
        assert!(result.delays(&of_page) && !result.delays(&newest(None)));
        assert!(!ended(7, 5).delays(&of_page));
    }
}
