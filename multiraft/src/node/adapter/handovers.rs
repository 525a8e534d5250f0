//! Passes the groups that need another leader from the workers to the node's task (`node/handover.rs`).

use crate::node::locks::lock;
use crate::types::GroupId;
use crate::worker::HandoverReason;
use std::collections::BTreeMap;
use std::sync::Mutex;
use tokio::sync::Notify;

/// The handovers that workers have requested, and that the node has not looked at yet.
#[derive(Debug, Default)]
pub(in crate::node) struct HandoverRequests {
    waiting: Mutex<BTreeMap<GroupId, HandoverReason>>,
    added: Notify,
}

impl HandoverRequests {
    pub(super) fn push(&self, group: GroupId, reason: HandoverReason) {
        lock(&self.waiting).insert(group, reason);
        self.added.notify_one();
    }

    /// Waits for a request, and returns all that are waiting. Dropping the future loses none.
    pub(in crate::node) async fn take(&self) -> BTreeMap<GroupId, HandoverReason> {
        self.added.notified().await;
        std::mem::take(&mut *lock(&self.waiting))
    }
}
