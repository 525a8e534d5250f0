//! Remembers the first keys of ranges, also of those that no longer exist. Performs no I/O.
//!
//! The meta group's record of a split has no key, because every role may read it. It names the new ranges, which an
//! automatic merge may soon remove again.

use bytes::Bytes;
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::GroupId;
use std::collections::{BTreeMap, VecDeque};

/// The number of merged ranges whose first key a node keeps.
const MERGED_MAX: usize = 512;

/// The first keys of the current ranges and of the latest merged ones.
#[derive(Default)]
pub(super) struct Borders {
    current: BTreeMap<GroupId, Bytes>,
    /// The oldest merge comes first.
    merged: VecDeque<(GroupId, Bytes)>,
}

impl Borders {
    /// Replaces the current ranges with `ranges`.
    pub(super) fn update<'a>(&mut self, ranges: impl Iterator<Item = &'a RangeDescriptor>) {
        let current = ranges.map(|range| (range.group, range.start.clone())).collect();
        let before = std::mem::replace(&mut self.current, current).into_iter();
        self.merged
            .extend(before.filter(|(range, _)| !self.current.contains_key(range)));
        self.merged.drain(..self.merged.len().saturating_sub(MERGED_MAX));
    }

    /// Returns the first key of `range`, which never changes, or `None` if it is not known.
    pub(super) fn start_of(&self, range: GroupId) -> Option<&Bytes> {
        let merged = || Some(&self.merged.iter().find(|(merged, _)| *merged == range)?.1);
        self.current.get(&range).or_else(merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_merged_ranges_keep_their_first_keys() {
        let mut borders = Borders::default();
        for id in 0..=MERGED_MAX as u64 + 1 {
            let range = RangeDescriptor {
                group: GroupId(id),
                start: id.to_string().into(),
                end: None,
                generation: 1,
                replicas: [].into(),
            };
            borders.update([range].iter());
        }
        let starts = [0, 1, MERGED_MAX as u64 + 1].map(|id| borders.start_of(GroupId(id)).cloned());
        assert_eq!(starts, [None, Some("1".into()), Some("513".into())]);
    }
}
