//! Assigns groups to workers.

use multiraft::{GroupId, RestoredGroup};
use std::collections::BTreeMap;

/// Returns the index of the worker that owns `group` by default.
///
/// A group that must be restored after its parent belongs to the parent's worker instead. See [`divide`].
///
/// # Panics
///
/// Panics if `workers` is 0.
pub fn worker_of(group: GroupId, workers: usize) -> usize {
    usize::try_from(group.0 % workers as u64).expect("less than a usize")
}

/// Distributes the restored `groups` over the workers, and returns the groups of each worker.
///
/// A group goes to the worker that [`worker_of`] returns. The exception is a child of a split whose state is
/// rebuilt by replaying its parent's log, which goes to the parent's worker.
///
/// # Panics
///
/// Panics if `workers` is 0 and `groups` is not empty.
pub fn divide(groups: Vec<RestoredGroup>, workers: usize) -> Vec<Vec<RestoredGroup>> {
    let parents: BTreeMap<GroupId, GroupId> = groups
        .iter()
        .filter_map(|found| Some((found.group, found.after?)))
        .collect();
    let mut divided: Vec<Vec<RestoredGroup>> = (0..workers).map(|_| Vec::new()).collect();
    for found in groups {
        let mut elder = found.group;
        while let Some(parent) = parents.get(&elder) {
            elder = *parent;
        }
        divided[worker_of(elder, workers)].push(found);
    }
    divided
}
