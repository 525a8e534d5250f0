//! Lists the positions and the sizes of a version's parts, without reading an index or a row.

use super::range::KeyRange;
use super::version::Version;

impl Version {
    /// Returns the first stored key and the size in bytes of each part that starts in `range`, in any order.
    pub(crate) fn part_sizes<'v>(&'v self, range: &'v KeyRange) -> impl Iterator<Item = (&'v [u8], u64)> {
        self.partitions[self.partitions_in(range)]
            .iter()
            .flat_map(|partition| &partition.runs)
            .flat_map(|run| &run.parts[run.parts_in(range)])
            .filter(|part| part.keys.start >= range.start)
            .map(|part| (&part.keys.start[..], part.bytes))
    }
}
