//! Asks all nodes for frozen ranges and for replicas that are no longer members, for `range show` and `range check`.

use super::inquire;
use crate::admin::inquiry::Question;
use crate::view::{FrozenRange, Stuck};
use flotilla_client::Client;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time that a removed replica may take to end before it is reported.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The frozen ranges and removed replicas of the cluster.
#[derive(Debug, Default)]
pub(super) struct StuckReplicas {
    /// For each frozen range, the report of the replica with the newest generation and the longest freeze.
    pub(super) frozen: BTreeMap<u64, FrozenRange>,
    /// The node and the range of each removed replica.
    pub(super) removed: BTreeSet<(u64, u64)>,
}

impl StuckReplicas {
    /// Asks all nodes once. Nodes that do not answer, or that run an older version, contribute nothing.
    pub(super) async fn ask(client: &Client) -> StuckReplicas {
        let answers = inquire::through::<Stuck>(client, &Question::Stuck).await;
        let mut all = StuckReplicas::default();
        for (node, stuck) in answers.unwrap_or_default() {
            all.add(node, stuck.unwrap_or_default());
        }
        all
    }

    /// Asks all nodes, and keeps only the removed replicas that do not end within a few seconds. Every move and every
    /// merge leaves such replicas for a moment.
    pub(super) async fn ask_lasting(client: &Client) -> StuckReplicas {
        let mut stuck = StuckReplicas::ask(client).await;
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        while !stuck.removed.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await; // pace: between two polls
            let removed = StuckReplicas::ask(client).await.removed;
            stuck.removed.retain(|replica| removed.contains(replica));
        }
        stuck
    }

    pub(super) fn add(&mut self, node: u64, stuck: Stuck) {
        self.removed
            .extend(stuck.removed.iter().map(|range| (node, *range)));
        for frozen in stuck.frozen {
            let known = self.frozen.entry(frozen.range).or_insert(frozen);
            if (frozen.generation, frozen.frozen_ms) > (known.generation, known.frozen_ms) {
                *known = frozen;
            }
        }
    }

    /// Returns the freeze of `range`, unless it was reported by a replica that is behind `generation`.
    pub(super) fn freeze_of(&self, range: u64, generation: u64) -> Option<FrozenRange> {
        let frozen = self.frozen.get(&range).copied();
        frozen.filter(|frozen| frozen.generation >= generation)
    }
}
