//! Which groups' ranges a node has to report to the meta group. What could not be reported stays due: the map may be late, but
//! not for ever.

use super::MetaClient;
use crate::meta::Failed;
use crate::meta::command::Reported;
use crate::meta::limits::REPORT_RANGES_MAX;
use multiraft::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// Groups whose descriptor or leader has changed.
#[derive(Default)]
pub struct Due {
    groups: Mutex<BTreeSet<GroupId>>,
    wake: Notify,
}

impl Due {
    /// Cheap, and from any thread.
    pub fn note(&self, group: GroupId) {
        self.groups().insert(group);
        self.wake.notify_one();
    }

    /// Returns when something was noted since the last time.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Some group, which is not due any more.
    pub fn take_one(&self) -> Option<GroupId> {
        self.groups().pop_first()
    }

    /// Nothing changed since it was reported.
    pub fn is_empty(&self) -> bool {
        self.groups().is_empty()
    }

    /// Reports what is due, as far as `describe` knows of it; the others' leaders do the same. What the meta group knows better,
    /// somebody else has reported. On an error, what it has not taken is due again.
    pub async fn report(
        &self,
        client: &MetaClient,
        node: NodeId,
        describe: impl Fn(GroupId) -> Option<Reported>,
    ) -> Result<(), Failed> {
        let due = std::mem::take(&mut *self.groups());
        let ranges: Vec<Reported> = due.into_iter().filter_map(describe).collect();
        let mut parts = ranges.chunks(REPORT_RANGES_MAX);
        while let Some(part) = parts.next() {
            if let Err(why) = client.report(node, part.to_vec()).await {
                let left = part.iter().chain(parts.flatten());
                self.groups().extend(left.map(|reported| reported.range.group));
                return Err(why);
            }
        }
        Ok(())
    }

    fn groups(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
