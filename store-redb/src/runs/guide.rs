//! Finds the only extent of a run that may hold a key, without comparing whole keys.
//!
//! A write of a new key checks the filter of about ten runs. In a large store, each step of a binary search
//! over their parts misses the processor's cache twice. A guide keeps eight bytes of each part's first key in
//! one small array instead.

use super::range::shared_bytes;

/// A compact copy of the first keys of a run's parts.
#[derive(Debug, Default)]
pub(super) struct RunGuide {
    /// The length of the prefix that all keys of the run share.
    prefix: usize,
    /// The eight bytes that follow the prefix in each part's first key, and the ID of the part's extent.
    parts: Box<[(u64, u64)]>,
}

fn abbreviate(key: &[u8], prefix: usize) -> u64 {
    let rest = key.get(prefix..).unwrap_or_default();
    let mut bytes = [0; 8];
    bytes.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
    u64::from_be_bytes(bytes)
}

impl RunGuide {
    /// Builds the guide of a run that ends before `end`, from the first key and the extent's ID of each part.
    pub(super) fn new<'k>(parts: impl Iterator<Item = (&'k [u8], u64)>, end: &[u8]) -> RunGuide {
        let mut parts = parts.peekable();
        let prefix = parts.peek().map_or(0, |(start, _)| shared_bytes(start, end));
        let parts = parts.map(|(start, id)| (abbreviate(start, prefix), id)).collect();
        RunGuide { prefix, parts }
    }

    /// Returns the ID of the extent that holds `key` if the run has that key at all. Returns `None` if the
    /// guide cannot decide that.
    pub(super) fn extent_of(&self, key: &[u8]) -> Option<u64> {
        let key = abbreviate(key, self.prefix);
        let after = self.parts.partition_point(|(start, _)| *start <= key);
        let (start, id) = self.parts[after.checked_sub(1)?];
        (start < key).then_some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Random;
    use std::collections::BTreeSet;

    #[test]
    fn the_guide_names_the_right_extent_or_none() {
        let mut random = Random::new(1);
        let mut decided = 0;
        for _ in 0..100 {
            let mut key = |_| Vec::from_iter((0..random.below(14)).map(|_| random.below(2) as u8));
            let keys = Vec::from_iter(BTreeSet::from_iter((0..400).map(&mut key)));
            let (end, keys) = keys[random.index(keys.len() - 1)..].split_last().unwrap();
            let guide = RunGuide::new(keys.iter().step_by(5).map(Vec::as_slice).zip(0..), end);
            for (at, id) in keys.iter().map(|key| guide.extent_of(key)).enumerate() {
                assert!(id.is_none_or(|id| id == at as u64 / 5));
                decided += usize::from(id.is_some());
            }
        }
        assert!(decided > 5000, "{decided}");
    }
}
