//! Estimates the rows in a range of stored keys from the catalogue. It reads no block, and only the indexes of the
//! parts at both ends of the range.

use super::Runs;
use super::access::{Access, ReadError};
use super::range::KeyRange;
use super::version::{Part, Version};

impl Runs {
    /// Returns the number of rows in `range`, and their size on the disk in bytes. Both include tombstones and
    /// hidden rows, and may be wrong by one block for each run.
    pub(crate) fn estimate(&self, version: &Version, range: &KeyRange) -> Result<(u64, u64), ReadError> {
        let mut rows = 0.0;
        let mut bytes = 0.0;
        for partition in &version.partitions[version.partitions_in(range)] {
            for part in partition
                .runs
                .iter()
                .flat_map(|run| &run.parts[run.parts_in(range)])
            {
                let share = self.share_of_extent(part, range)?;
                rows += share * part.extent.rows as f64;
                bytes += share * part.extent.bytes() as f64;
            }
        }
        Ok((rows.round() as u64, bytes.round() as u64))
    }

    /// Returns the fraction of the extent of `part` that lies both in the part and in `range`.
    fn share_of_extent(&self, part: &Part, range: &KeyRange) -> Result<f64, ReadError> {
        let extent = &part.extent;
        let Some(keys) = part.keys.overlap(range) else {
            return Ok(0.0);
        };
        if keys == part.keys {
            return Ok(part.bytes as f64 / extent.bytes() as f64);
        }
        let index = self.index(extent, Access::Blocking)?;
        // On average, half of the first block and half of the last one lie outside the range.
        let outside = index.place(index.block_of(&keys.start)).len();
        Ok((index.bytes_of(&keys) - outside) as f64 / extent.summary_at as f64)
    }
}
