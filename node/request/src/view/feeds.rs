//! Wakes the readers of feeds when a local replica records a change.
//!
//! A worker only replaces a number here. It never waits for a reader, and keeps nothing for a slow one. A reader
//! reads the changes from the range's leader, so a wake-up that is spurious or missing can only cost time.

use dashmap::DashMap;
use multiraft::GroupId;
use tokio::sync::watch;

/// The version of the last recorded change of each local replica that has had one, or that a reader has waited for.
#[derive(Default)]
pub struct FeedBoard(DashMap<GroupId, watch::Sender<u64>>);

impl FeedBoard {
    /// Publishes the version of the last change that `group` has recorded.
    pub fn publish(&self, group: GroupId, last_change: u64) {
        self.0.entry(group).or_default().send_replace(last_change);
    }

    /// Wakes the readers of `group`, because its leader or its bounds have changed.
    pub fn wake(&self, group: GroupId) {
        if let Some(sender) = self.0.get(&group) {
            sender.send_modify(|_| {});
        }
    }

    /// Forgets `group` and wakes its readers, because its replica was deleted.
    pub fn remove(&self, group: GroupId) {
        self.0.remove(&group);
    }

    /// Returns a receiver of the version of the last change of `group`.
    pub fn subscribe(&self, group: GroupId) -> watch::Receiver<u64> {
        self.0.entry(group).or_default().subscribe()
    }
}
