//! The logs of all groups, by group.
//!
//! The log thread looks up the group of every write before it acknowledges a record. The logs are therefore stored
//! directly in a hash table, where a lookup follows no pointer. A separate set keeps the groups in order, because
//! checkpoints and dumps must not depend on the layout of that table.

use super::GroupLog;
use multiraft::GroupId;
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// A map from groups to their logs, with lookups in constant time.
#[derive(Debug, Default)]
pub(crate) struct GroupLogs {
    logs: FxHashMap<GroupId, GroupLog>,
    /// The keys of `logs`.
    order: BTreeSet<GroupId>,
}

impl GroupLogs {
    pub(crate) fn get(&self, group: &GroupId) -> Option<&GroupLog> {
        self.logs.get(group)
    }

    pub(crate) fn get_mut(&mut self, group: &GroupId) -> Option<&mut GroupLog> {
        self.logs.get_mut(group)
    }

    pub(crate) fn contains_key(&self, group: &GroupId) -> bool {
        self.logs.contains_key(group)
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    pub(crate) fn insert(&mut self, group: GroupId, log: GroupLog) {
        self.order.insert(group);
        self.logs.insert(group, log);
    }

    pub(crate) fn remove(&mut self, group: &GroupId) -> Option<GroupLog> {
        self.order.remove(group);
        self.logs.remove(group)
    }

    /// Returns the groups with their logs, ordered by group.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&GroupId, &GroupLog)> + Clone {
        self.order.iter().map(|group| (group, &self.logs[group]))
    }

    /// Returns the logs, ordered by group.
    pub(crate) fn values(&self) -> impl Iterator<Item = &GroupLog> + Clone {
        self.iter().map(|(_, log)| log)
    }

    /// Calls `visit` for each log, ordered by group.
    pub(crate) fn for_each_mut(&mut self, mut visit: impl FnMut(&GroupId, &mut GroupLog)) {
        for group in &self.order {
            visit(group, self.logs.get_mut(group).expect("each group has a log"));
        }
    }

    /// Returns the logs in no particular order, which is faster than [`GroupLogs::values`].
    pub(crate) fn unordered(&self) -> impl Iterator<Item = &GroupLog> {
        self.logs.values()
    }

    /// Returns the logs in no particular order, for changes that do not depend on each other.
    pub(crate) fn unordered_mut(&mut self) -> impl Iterator<Item = &mut GroupLog> {
        self.logs.values_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::span::Places;
    use crate::log::record::OpId;
    use multiraft::{EntryId, Membership, ReplicaId};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn log_of(replica: ReplicaId) -> GroupLog {
        let places = Arc::new(Places::default());
        GroupLog::begin(
            replica,
            OpId::default(),
            places,
            EntryId::ZERO,
            Membership::default(),
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_logs_are_found_and_visited_as_in_an_ordered_map(
            changes in vec((1..40u64, any::<bool>()), 0..100),
        ) {
            let mut logs = GroupLogs::default();
            let mut model = BTreeMap::new();
            for (number, (group, is_insert)) in changes.into_iter().enumerate() {
                let group = GroupId(group);
                prop_assert_eq!(logs.get(&group).map(|log| log.replica), model.get(&group).copied());
                if is_insert {
                    let replica = ReplicaId(number as u64);
                    logs.insert(group, log_of(replica));
                    model.insert(group, replica);
                } else {
                    prop_assert_eq!(logs.remove(&group).map(|log| log.replica), model.remove(&group));
                }
            }
            let expected: Vec<_> = model.into_iter().collect();
            let listed: Vec<_> = logs.iter().map(|(group, log)| (*group, log.replica)).collect();
            let mut visited = Vec::new();
            logs.for_each_mut(|group, log| visited.push((*group, log.replica)));
            prop_assert_eq!(&listed, &expected);
            prop_assert_eq!(&visited, &expected);
            prop_assert_eq!(logs.unordered().count(), expected.len());
        }
    }
}
