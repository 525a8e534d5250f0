//! Implements the Bloom filter of an extent, which lets the write of a new key avoid reading any block.
//!
//! All probes for one key fall into the same cache line.

use crate::format::codec::Malformed;

const LINE_BYTES: usize = 64;
const BITS_PER_KEY: usize = 12;
const PROBES: u32 = 7;

/// A filter reports about one absent key in this many as present.
pub(super) const FALSE_POSITIVE_ONE_IN: u64 = 200;

/// Returns the hash of a stored key for the Bloom filters. The hash function is part of the file format.
pub(crate) fn hash_of(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

#[derive(Debug)]
pub(super) struct Filter(Box<[u8]>);

impl Filter {
    /// Returns the size of the filter for this many `keys`.
    pub(super) fn bytes_for(keys: usize) -> usize {
        keys.saturating_mul(BITS_PER_KEY).div_ceil(8 * LINE_BYTES).max(1) * LINE_BYTES
    }

    pub(super) fn of(hashes: &[u64]) -> Filter {
        let mut filter = Filter(vec![0; Filter::bytes_for(hashes.len())].into());
        for hash in hashes {
            for (byte, bit) in filter.probes(*hash) {
                filter.0[byte] |= bit;
            }
        }
        filter
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Filter, Malformed> {
        if !bytes.is_empty() && bytes.len().is_multiple_of(LINE_BYTES) {
            Ok(Filter(bytes.into()))
        } else {
            Err(Malformed("a filter has the wrong length"))
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn may_contain(&self, hash: u64) -> bool {
        self.probes(hash).all(|(byte, bit)| self.0[byte] & bit != 0)
    }

    fn probes(&self, hash: u64) -> impl Iterator<Item = (usize, u8)> + use<> {
        let line = (((hash >> 32) * (self.0.len() / LINE_BYTES) as u64) >> 32) as usize;
        let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (0..PROBES).map(move |probe| {
            let bit = (mixed >> (1 + 9 * probe)) as usize % (8 * LINE_BYTES);
            (line * LINE_BYTES + bit / 8, 1 << (bit % 8))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_contains_its_keys_and_few_others() {
        let hash = |number: u64| hash_of(&number.to_be_bytes());
        let filter = Filter::of(&(0..10_000).map(hash).collect::<Vec<_>>());
        assert!((0..10_000).all(|number| filter.may_contain(hash(number))));
        let false_positives = (10_000..210_000).filter(|number| filter.may_contain(hash(*number)));
        let found = false_positives.count() as u64;
        let expected = 200_000 / FALSE_POSITIVE_ONE_IN;
        assert!(expected / 2 < found && found < expected * 5 / 4, "{found}");
    }
}
