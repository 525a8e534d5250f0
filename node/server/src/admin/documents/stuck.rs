//! Asks all nodes for frozen ranges and for replicas that are no longer members, for `range show` and `range check`.

use super::source::Source;
use crate::admin::inquiry::{Question, responded};
use flotilla_config::exit::Failure;
use flotilla_range::view::{FrozenRange, Stuck};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time that a node may take to delete a removed replica before `range check` reports it.
pub(super) const REMOVAL_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The frozen ranges and removed replicas of the cluster.
#[derive(Debug, Default)]
pub(super) struct StuckReplicas {
    /// For each frozen range, the report of the replica with the newest generation and the longest freeze.
    pub(super) frozen: BTreeMap<u64, FrozenRange>,
    /// The node ID and range ID of each replica that was removed from its range but still exists.
    pub(super) removed: BTreeSet<(u64, u64)>,
}

impl StuckReplicas {
    /// Queries all nodes once. Nodes that do not respond, or that run an older version, are skipped.
    pub(super) async fn ask(source: &Source) -> Result<StuckReplicas, Failure> {
        let mut all = StuckReplicas::default();
        responded(&source.inquire(&Question::Stuck).await?).for_each(|(node, stuck)| all.add(node, stuck));
        Ok(all)
    }

    /// Queries all nodes, and keeps only the removed replicas that still exist after `REMOVAL_TIMEOUT`. Every
    /// move and merge leaves such replicas behind for a moment.
    pub(super) async fn ask_lasting(source: &Source) -> Result<StuckReplicas, Failure> {
        let mut stuck = StuckReplicas::ask(source).await?;
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while !stuck.removed.is_empty() && Instant::now() < deadline {
            // pace: The nodes need time to delete their removed replicas, so wait before asking them again.
            tokio::time::sleep(POLL_INTERVAL).await;
            let removed = StuckReplicas::ask(source).await?.removed;
            stuck.removed.retain(|replica| removed.contains(replica));
        }
        Ok(stuck)
    }

    pub(super) fn add(&mut self, node: u64, stuck: &Stuck) {
        self.removed
            .extend(stuck.removed.iter().map(|range| (node, *range)));
        for &frozen in &stuck.frozen {
            let known = self.frozen.entry(frozen.range).or_insert(frozen);
            if (frozen.generation, frozen.frozen_ms) > (known.generation, known.frozen_ms) {
                *known = frozen;
            }
        }
    }

    /// Returns the freeze of `range`, unless the replica that reported it has a generation older than
    /// `generation`.
    pub(super) fn freeze_of(&self, range: u64, generation: u64) -> Option<FrozenRange> {
        let frozen = self.frozen.get(&range).copied();
        frozen.filter(|frozen| frozen.generation >= generation)
    }
}
