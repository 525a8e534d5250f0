//! Counts the background work of the nodes' stores across restarts. A run without it has not tested the state file.

use crate::cluster::{Node, get};
use std::collections::BTreeMap;
use std::fmt;

/// The counters, in the order of [`StoreWork`].
const METRICS: [&str; 4] = [
    "flotilla_storage_checkpoints_total",
    "flotilla_storage_flushed_bytes_total",
    "flotilla_storage_merges_total",
    "flotilla_storage_sweeps_total",
];

/// Checkpoints, flushed bytes, merges of sorted runs, and sweeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StoreWork([u64; METRICS.len()]);

impl StoreWork {
    fn parse(page: &str) -> StoreWork {
        let value = |name: &str| {
            page.lines()
                .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
        };
        StoreWork(METRICS.map(|name| value(name).unwrap_or(0)))
    }

    /// Returns the reason if a kind of work was too rare for the run to count.
    pub(super) fn shortfall(self, checkpoints_min: u64) -> Option<String> {
        let is_short = self.0[0] < checkpoints_min || self.0.contains(&0);
        is_short.then(|| format!("{self}: too few"))
    }
}

impl fmt::Display for StoreWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [checkpoints, flushed, merges, sweeps] = self.0;
        let flushed = flushed >> 20;
        write!(
            f,
            "{checkpoints} checkpoints that flushed {flushed} MiB, {merges} merges of runs and {sweeps} sweeps"
        )
    }
}

/// Adds up the stores' background work over all nodes and restarts, because each process's own counters start
/// at zero.
#[derive(Debug, Default)]
pub(super) struct WorkCounter {
    sum: StoreWork,
    /// For each node, its process and that process's counters at the last scrape.
    last: BTreeMap<usize, (Option<u32>, StoreWork)>,
}

impl WorkCounter {
    /// Scrapes every node that answers, and returns the new sum.
    pub(super) fn update(&mut self, nodes: &[Node]) -> StoreWork {
        for node in nodes {
            if let Ok((200, page)) = get(node.http_port, "/metrics") {
                self.add(node.id, node.pid(), StoreWork::parse(&page));
            }
        }
        self.sum
    }

    fn add(&mut self, node: usize, process: Option<u32>, now: StoreWork) {
        let before = self
            .last
            .insert(node, (process, now))
            .filter(|(it, _)| *it == process);
        let (_, before) = before.unwrap_or_default();
        for (at, sum) in self.sum.0.iter_mut().enumerate() {
            *sum += now.0[at].saturating_sub(before.0[at]);
        }
    }
}

#[test]
fn work_is_summed_across_restarts_and_every_kind_is_required() {
    let mut counter = WorkCounter::default();
    counter.add(1, Some(10), StoreWork([2, 50, 1, 0]));
    counter.add(1, Some(10), StoreWork([3, 70, 1, 0]));
    assert!(
        counter
            .sum
            .shortfall(3)
            .is_some_and(|why| why.contains("0 sweeps"))
    );
    counter.add(1, Some(11), StoreWork::parse("flotilla_storage_sweeps_total 2\n"));
    assert_eq!(counter.sum, StoreWork([3, 70, 1, 2]));
    assert_eq!(
        [3, 4].map(|least| counter.sum.shortfall(least).is_some()),
        [false, true]
    );
}
