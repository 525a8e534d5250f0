//! Assigns groups to workers.

use multiraft::{GroupId, RestoredGroup};
use std::collections::BTreeMap;

/// The worker that owns a group, unless it is restored after another one.
pub fn worker_of(group: GroupId, workers: usize) -> usize {
    usize::try_from(group.0 % workers as u64).expect("less than a usize")
}

/// Which worker's memtables hold which group: one whose state another one's replay makes is with that one.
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
