//! A dense copy of the bounds between ranges, in which a request finds the position of its key's range.
//!
//! Each start key in the route table has its own allocation, so a search among them misses the cache at most
//! steps. This index removes the prefix that all bounds share, and keeps the next eight bytes of each bound as a
//! number, its *head*. Most searches compare only heads. Bounds with equal heads, such as those of
//! `user:000001` and `user:000002` beside `order:`, are compared in full, in one contiguous buffer.

use std::ops::Range;

/// An immutable, sorted list of keys.
#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// The longest prefix that all bounds share.
    prefix: Vec<u8>,
    /// The head of each bound.
    heads: Vec<u64>,
    /// The position of each bound's suffix in `bytes`.
    suffixes: Vec<Range<usize>>,
    /// All bounds without `prefix`, one after the other.
    bytes: Vec<u8>,
}

impl Bounds {
    /// Creates the index of `sorted`, whose keys must be in ascending order.
    pub(super) fn new(sorted: &[&[u8]]) -> Bounds {
        assert!(sorted.is_sorted(), "the ranges of a route table are in key order");
        let Some((first, last)) = sorted.first().zip(sorted.last()) else {
            return Bounds::default();
        };
        let pairs = first.iter().zip(last.iter());
        let shared = pairs.take_while(|(one, other)| one == other).count();
        let mut bounds = Bounds {
            prefix: first[..shared].to_vec(),
            heads: Vec::with_capacity(sorted.len()),
            suffixes: Vec::with_capacity(sorted.len()),
            bytes: Vec::new(),
        };
        for bound in sorted {
            let suffix = &bound[shared..];
            let start = bounds.bytes.len();
            bounds.heads.push(head(suffix));
            bounds.suffixes.push(start..start + suffix.len());
            bounds.bytes.extend_from_slice(suffix);
        }
        bounds
    }

    /// Returns the number of bounds that are less than or equal to `key`.
    pub(super) fn count_up_to(&self, key: &[u8]) -> usize {
        // The prefix is usually empty, and `memcmp` is very slow for an empty slice on processors with AVX-512.
        let suffix = if self.prefix.is_empty() {
            Some(key)
        } else {
            key.strip_prefix(self.prefix.as_slice())
        };
        let Some(suffix) = suffix else {
            // A key without the shared prefix sorts before all bounds, or after all of them.
            let is_before = key < self.prefix.as_slice();
            return if is_before { 0 } else { self.heads.len() };
        };
        let wanted = head(suffix);
        let less = self.heads.partition_point(|head| *head < wanted);
        if self.heads.get(less) != Some(&wanted) {
            return less;
        }
        let equal = self.heads[less..].partition_point(|head| *head == wanted);
        let tied = &self.suffixes[less..less + equal];
        less + tied.partition_point(|bound| self.bytes[bound.clone()] <= *suffix)
    }
}

/// Returns the first eight bytes of `key` as a number, padded with zeros. A smaller head implies a smaller key,
/// but equal heads imply nothing.
fn head(key: &[u8]) -> u64 {
    if let Some(first) = key.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    let mut padded = [0; 8];
    padded[..key.len()].copy_from_slice(key);
    u64::from_be_bytes(padded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use proptest::sample::select;

    /// Returns keys that often share long prefixes, are prefixes of each other, or differ only in final zeros.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let parts: Vec<&'static [u8]> = vec![b"\0", b"\x01", b"\xff", b"user:00", b"\0\0\0\0\0\0\0\0"];
        vec(select(parts), 0..5).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn the_index_finds_what_a_plain_search_finds(
            prefix in key(),
            suffixes in btree_set(key(), 0..24),
            others in vec(key(), 8),
        ) {
            let prefixed = |suffix: &Vec<u8>| [prefix.as_slice(), suffix.as_slice()].concat();
            let owned: Vec<Vec<u8>> = suffixes.iter().map(prefixed).collect();
            let sorted: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
            let bounds = Bounds::new(&sorted);
            let mut keys: Vec<Vec<u8>> = others.iter().map(prefixed).collect();
            keys.extend(others);
            for bound in &sorted {
                keys.push(bound.to_vec());
                keys.push(bound[..bound.len().saturating_sub(1)].to_vec());
                keys.push([*bound, b"\0".as_slice()].concat());
            }
            for key in &keys {
                let expected = sorted.partition_point(|bound| *bound <= key.as_slice());
                prop_assert_eq!(bounds.count_up_to(key), expected, "{:?}", key);
            }
        }
    }

    #[test]
    fn a_shared_prefix_leaves_the_heads_distinct() {
        let owned = [1, 2, 30, 400].map(|number| format!("user:{number:020}"));
        let sorted: Vec<&[u8]> = owned.iter().map(String::as_bytes).collect();
        let heads = Bounds::new(&sorted).heads;
        assert!(heads.is_sorted_by(|one, next| one < next), "{heads:?}");
    }
}
