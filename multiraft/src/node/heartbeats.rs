//! Runs the node's periodic work.
//!
//! Once a second, a node asks each peer for its durable log position. The responses show which peers are up, and
//! let the roster reject a copy of a disk that was made before that position.

use super::calls::{Request, pack, unpack_attempt};
use super::codec::decode;
use super::roster::Roster;
use super::shared::Shared;
use crate::parts::CallFault;
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// The interval between two rounds of heartbeats.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the positions are written to the disk, and replicas without a leader look for a
/// deletion that they have missed.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The number of those intervals after which followers look too. A learner or a quiescent follower may never
/// notice that its leader is gone.
const INTERVALS_PER_FULL_CHECK: u32 = 12;

impl Shared {
    /// Sends heartbeats until the future is dropped.
    pub(super) async fn send_heartbeats(&self) {
        loop {
            self.background.after(HEARTBEAT_INTERVAL).await;
            let peers = Vec::from_iter(self.roster.peers().into_keys());
            self.tracker.on_heartbeats(&peers);
            peers.into_iter().for_each(|node| self.send_heartbeat(node));
        }
    }

    /// Does the periodic work that may wait for the disk, until the future is dropped.
    pub(super) async fn keep_up(&self) {
        for round in (1..=INTERVALS_PER_FULL_CHECK).cycle() {
            self.background.after(UPKEEP_INTERVAL).await;
            self.uncollected.drop_old();
            self.write_roster(Roster::persist_positions).await;
            self.prune_bindings().await;
            self.complete_deletions().await;
            let mut groups: Vec<GroupId> = self.living.lock().keys().copied().collect();
            if round == INTERVALS_PER_FULL_CHECK {
                groups.retain(|group| self.tracker.term_as_leader(*group).is_none());
            } else {
                groups.retain(|group| !self.tracker.knows_leader(*group));
            }
            self.destroy_stragglers(groups).await;
        }
    }

    pub(super) fn send_heartbeat(&self, node: NodeId) {
        let roster = Arc::downgrade(&self.roster);
        let tracker = Arc::clone(&self.tracker);
        let answer = move |reply: Result<Bytes, CallFault>| {
            let record = reply
                .ok()
                .and_then(|reply| decode(&unpack_attempt(&reply).ok()?).ok());
            if let (Some(record), Some(roster)) = (record, roster.upgrade()) {
                roster.record_position(node, record);
                tracker.on_response(node);
            }
        };
        self.network
            .call(node, pack(&Request::LastRecord, &[]), Box::new(answer));
    }
}
