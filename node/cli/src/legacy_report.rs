//! Builds a report for a node of 0.1.0 or 0.1.1, which cannot report on itself, from the figures that it does
//! offer. An operator can thus check such a cluster with this command line before an upgrade.
//!
//! Such a leader samples its followers every five seconds, and only gives the largest number of entries that each node lacks. So a node that
//! lags in one of its ranges counts as lagging in all of them.

use flotilla_placement::health::{LedRanges, NodeReport, ReplicaState, Replicas, impairment};
use flotilla_server::admin::inquiry::{RangeLoad, Responses};
use flotilla_server::admin::stats::Stats;
use std::collections::{BTreeMap, BTreeSet};

/// The uptime in seconds after which a leader of an older version is sure to have sampled a restarted
/// follower.
const SAMPLED_SECONDS: u64 = 7;
/// Nodes whose uptimes differ by no more than this many seconds were started together.
const TOGETHER_SECONDS: u64 = 2;

/// A range that an older node leads.
pub(super) struct LegacyRange {
    pub(super) id: u64,
    pub(super) homes: BTreeSet<u64>,
    pub(super) learners: BTreeSet<u64>,
}

/// Returns the report of `node`, without its links and its quarantined replicas. `stats` holds the statistics
/// of all nodes that responded.
pub(super) fn report(
    node: u64,
    led: Vec<LegacyRange>,
    stats: &BTreeMap<u64, Stats>,
    loads: &Responses<Vec<RangeLoad>>,
) -> NodeReport {
    let own = stats.get(&node);
    // A follower counts as lagging only if it lacks more entries than the leader's busiest range writes in
    // one second. A follower that lacks fewer is at most about a second behind.
    let loads = loads.get(&node).into_iter().flatten().flatten();
    let in_flight = loads
        .map(|(_, [_, writes, _], _)| *writes as u64)
        .max()
        .unwrap_or_default();
    let state = |follower: u64| {
        let Some(own) = own else {
            return Some(ReplicaState::Unreported);
        };
        let uptime = stats.get(&follower).map_or(u64::MAX, |it| it.uptime_seconds);
        if uptime < SAMPLED_SECONDS && uptime + TOGETHER_SECONDS < own.uptime_seconds {
            return Some(ReplicaState::Unconfirmed);
        }
        let is_lagging = own
            .behind
            .get(&follower)
            .is_some_and(|entries| *entries > in_flight);
        is_lagging.then_some(ReplicaState::Lagging)
    };
    let led = led.into_iter().map(|range| {
        let followers = range.homes.iter().filter(|home| **home != node);
        let replicas = Replicas {
            behind: followers
                .filter_map(|home| Some((*home, state(*home)?)))
                .collect(),
            voters: &range.homes - &range.learners,
            outgoing: BTreeSet::new(),
            learners: range.learners,
        };
        ((range.id, 0), replicas)
    });
    NodeReport {
        led: LedRanges::group(led),
        impairment: own.and_then(|own| impairment(&own.unfit)),
        has_lost_files: own.is_some_and(|own| !own.failed_checks.is_empty()),
        ..NodeReport::default()
    }
}
