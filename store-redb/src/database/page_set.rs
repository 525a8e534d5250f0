//! A set of pages of the state file, which takes 32 MiB for each TiB of the file.

use crate::limits::PAGE_BYTES;
use std::ops::Range;

/// A set of pages of the state file, with one bit for each page of the smallest size. Its methods take and
/// return ranges of bytes.
#[derive(Debug, Default)]
pub(crate) struct PageSet(Vec<u64>);

/// Returns the position and the bits of each word for the pages that `bytes` touches.
fn masks(bytes: &Range<u64>) -> impl Iterator<Item = (usize, u64)> + use<> {
    let start = bytes.start / PAGE_BYTES;
    let end = bytes.end.div_ceil(PAGE_BYTES);
    (start / 64..end.div_ceil(64)).map(move |word| {
        let below = start.saturating_sub(64 * word);
        let above = (64 * word + 64).saturating_sub(end);
        (word as usize, u64::MAX << below & u64::MAX >> above)
    })
}

impl PageSet {
    pub(crate) fn insert(&mut self, bytes: &Range<u64>) {
        for (word, mask) in masks(bytes) {
            self.0.resize(self.0.len().max(word + 1), 0);
            self.0[word] |= mask;
        }
    }

    pub(crate) fn remove(&mut self, bytes: &Range<u64>) {
        for (word, mask) in masks(bytes) {
            if let Some(word) = self.0.get_mut(word) {
                *word &= !mask;
            }
        }
    }

    pub(crate) fn subtract(&mut self, other: &PageSet) {
        for (word, other) in self.0.iter_mut().zip(&other.0) {
            *word &= !other;
        }
    }

    /// Removes the pages of each aligned 256 KiB in which `other` has all pages that this set has.
    pub(crate) fn subtract_coarsely(&mut self, other: &PageSet) {
        for (word, other) in self.0.iter_mut().zip(&other.0) {
            if *word & !other == 0 {
                *word = 0;
            }
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0
            .iter()
            .map(|word| u64::from(word.count_ones()) * PAGE_BYTES)
            .sum()
    }

    /// Returns the first consecutive pages of the set at or after the offset `from`, but at most `bytes_max`.
    pub(crate) fn next_range(&self, from: u64, bytes_max: u64) -> Option<Range<u64>> {
        let length = self.0.len() as u64 * 64 * PAGE_BYTES;
        let first = |bytes: Range<u64>, flip: u64| {
            masks(&bytes).find_map(|(word, mask)| {
                let bits = (self.0[word] ^ flip) & mask;
                (bits != 0).then(|| (word as u64 * 64 + u64::from(bits.trailing_zeros())) * PAGE_BYTES)
            })
        };
        let start = first(from..length, 0)?;
        let limit = length.min(start + bytes_max);
        Some(start..first(start..limit, u64::MAX).unwrap_or(limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Random;
    use crate::tests::seeds::run_seed;

    #[test]
    fn the_ranges_of_a_set_are_the_pages_that_were_inserted_and_not_removed() {
        let mut random = Random::new(run_seed());
        let mut set = PageSet::default();
        let mut model = [false; 400];
        for _ in 0..500 {
            let start = random.below(250);
            let is_inserted = random.one_in(2);
            let end = start + random.below(150);
            let change = if is_inserted {
                PageSet::insert
            } else {
                PageSet::remove
            };
            change(&mut set, &(start * PAGE_BYTES..end * PAGE_BYTES));
            model[start as usize..end as usize].fill(is_inserted);
            let mut found = [false; 400];
            let mut from = 0;
            while let Some(range) = set.next_range(from, 70 * PAGE_BYTES) {
                assert!(range.end - range.start <= 70 * PAGE_BYTES);
                found[(range.start / PAGE_BYTES) as usize..(range.end / PAGE_BYTES) as usize].fill(true);
                from = range.end;
            }
            assert_eq!(found, model);
        }
    }
}
