//! Passes the groups that have applied their deletion from the workers to the node's task (`node/deleting.rs`).

use crate::types::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use tokio::sync::Notify;

/// The deleted groups whose replicas the node has not destroyed yet.
#[derive(Debug, Default)]
pub(in crate::node) struct DeletedGroups {
    waiting: Mutex<BTreeSet<GroupId>>,
    added: Notify,
}

impl DeletedGroups {
    pub(super) fn push(&self, group: GroupId) {
        self.waiting.lock().insert(group);
        self.added.notify_one();
    }

    /// Waits for a group, and returns all that are waiting.
    pub(in crate::node) async fn take(&self) -> BTreeSet<GroupId> {
        self.added.notified().await;
        std::mem::take(&mut *self.waiting.lock())
    }
}
