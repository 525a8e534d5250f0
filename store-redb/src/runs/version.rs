//! Defines versions, partitions, runs and parts, which together are the immutable description of where the
//! rows are stored.
//!
//! `edit.rs` derives one version from another.

use super::extent::Extent;
use super::guide::RunGuide;
use super::range::KeyRange;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The rows of an extent that lie in a range of keys.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) extent: Arc<Extent>,
    /// The part's key range, which lies within the key range of its extent.
    pub(super) keys: KeyRange,
    /// The part's share of [`Extent::bytes`], estimated from its blocks.
    pub(super) bytes: u64,
}

impl Part {
    pub(super) fn whole(extent: Arc<Extent>) -> Part {
        Part {
            keys: extent.keys.clone(),
            bytes: extent.bytes(),
            extent,
        }
    }

    pub(super) fn is_narrowed(&self) -> bool {
        self.keys != self.extent.keys
    }
}

/// A sorted run, which is a list of parts in key order that do not overlap.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(crate) parts: Vec<Part>,
    pub(crate) bytes: u64,
    /// The positions of the parts that are narrower than their extents.
    pub(super) narrowed: Vec<usize>,
    pub(super) guide: RunGuide,
}

impl Run {
    pub(super) fn new(parts: Vec<Part>) -> Arc<Run> {
        let is_sorted = parts.is_sorted_by(|one, two| one.keys.end <= two.keys.start);
        assert!(is_sorted, "the parts of a run do not overlap");
        let starts = parts
            .iter()
            .map(|part| (&part.keys.start[..], part.extent.object.id));
        Arc::new(Run {
            guide: RunGuide::new(starts, parts.last().map_or(&[], |last| &last.keys.end)),
            bytes: parts.iter().map(|part| part.bytes).sum(),
            narrowed: (0..parts.len()).filter(|at| parts[*at].is_narrowed()).collect(),
            parts,
        })
    }

    /// Returns the part whose range contains `key`.
    pub(crate) fn part_of(&self, key: &[u8]) -> Option<&Part> {
        let after = self.parts.partition_point(|part| part.keys.start <= key);
        Some(&self.parts[after.checked_sub(1)?]).filter(|part| part.keys.end > key)
    }

    /// Returns the positions of the parts that overlap `range`, which must not be empty.
    pub(super) fn parts_in(&self, range: &KeyRange) -> Range<usize> {
        let first = self.parts.partition_point(|part| part.keys.end <= range.start);
        first..self.parts.partition_point(|part| part.keys.start < range.end)
    }
}

/// A range of stored keys that is merged independently of the others.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) keys: KeyRange,
    /// The partition's runs, newest first. No run is empty, and every part lies within `keys`.
    pub(crate) runs: Vec<Arc<Run>>,
    /// An estimate of the bytes of tombstones and of rows that newer rows hide.
    pub(crate) garbage: u64,
}

impl Partition {
    pub(crate) fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes).sum()
    }

    /// Returns `true` if `key` lies within a part of any run.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.runs.iter().any(|run| run.part_of(key).is_some())
    }
}

/// All rows of the store as of one publication.
#[derive(Clone)]
pub(crate) struct Version {
    /// The partitions in key order. Together they cover all keys.
    pub(crate) partitions: Vec<Arc<Partition>>,
}

/// The totals of one version of the sorted runs, such as their size and the number of partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shape {
    pub(crate) bytes: u64,
    pub(crate) partitions: u64,
    pub(crate) parts: u64,
    /// The largest number of runs in one partition.
    pub(crate) runs_max: usize,
}

impl Version {
    /// Returns the position of the partition that contains `key`.
    pub(super) fn position_of(&self, key: &[u8]) -> usize {
        // The first partition begins at the empty key, which needs no call of `memcmp`.
        self.partitions[1..].partition_point(|partition| partition.keys.start <= key)
    }

    pub(crate) fn partition_of(&self, key: &[u8]) -> &Arc<Partition> {
        &self.partitions[self.position_of(key)]
    }

    pub(crate) fn has_runs(&self) -> bool {
        self.partitions.iter().any(|partition| !partition.runs.is_empty())
    }

    /// Returns the positions of the partitions that overlap `range`.
    pub(super) fn partitions_in(&self, range: &KeyRange) -> Range<usize> {
        if range.is_empty() {
            return 0..0;
        }
        let end = self
            .partitions
            .partition_point(|partition| partition.keys.start < range.end);
        self.position_of(&range.start)..end
    }

    /// Returns a version with only the parts that overlap `ranges`. A long-lived reader holds it, so that the
    /// other extents can be deleted meanwhile.
    pub(crate) fn restricted_to(&self, ranges: &[KeyRange]) -> Version {
        let restrict = |partition: &Arc<Partition>| {
            let ranges: Vec<KeyRange> = ranges
                .iter()
                .filter_map(|range| range.overlap(&partition.keys))
                .collect();
            let is_needed = |part: &&Part| ranges.iter().any(|range| range.overlap(&part.keys).is_some());
            let runs = partition.runs.iter().filter(|_| !ranges.is_empty());
            let runs = runs.map(|run| Run::new(run.parts.iter().filter(is_needed).cloned().collect()));
            let runs = runs.filter(|run| !run.parts.is_empty()).collect();
            Arc::new(Partition {
                keys: partition.keys.clone(),
                runs,
                garbage: 0,
            })
        };
        Version {
            partitions: self.partitions.iter().map(restrict).collect(),
        }
    }

    /// Returns `true` if this version keeps more than `tolerated` bytes on the disk that `newer` does not need.
    pub(crate) fn holds_more_than(&self, newer: &Version, tolerated: u64) -> bool {
        // A merge passes large values on to its output, so those of a replaced extent may still be needed.
        let added = newer.extents_missing_from(self);
        let added_values = added.iter().flat_map(|extent| &extent.large);
        let needed_values: BTreeSet<u64> = added_values.map(|value| value.id).collect();
        let mut bytes = 0;
        for extent in self.extents_missing_from(newer) {
            let replaced = extent
                .large
                .iter()
                .filter(|value| !needed_values.contains(&value.id));
            bytes += extent.object.bytes + replaced.map(|value| value.bytes).sum::<u64>();
        }
        bytes > tolerated
    }

    /// Returns each extent of this version that `other` does not reference.
    fn extents_missing_from(&self, other: &Version) -> Vec<&Extent> {
        let mut seen: BTreeSet<u64> = other.parts().map(|part| part.extent.object.id).collect();
        let extents = self.parts().map(|part| &*part.extent);
        extents.filter(|extent| seen.insert(extent.object.id)).collect()
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &Part> {
        let runs = self.partitions.iter().flat_map(|partition| &partition.runs);
        runs.flat_map(|run| &run.parts)
    }

    /// Returns an estimate of the rows in all runs, including tombstones and hidden rows.
    pub(crate) fn stored_rows(&self) -> u64 {
        self.parts()
            .map(|part| part.extent.rows * part.bytes / part.extent.bytes())
            .sum()
    }

    pub(crate) fn shape(&self) -> Shape {
        let runs = self.partitions.iter().flat_map(|partition| &partition.runs);
        Shape {
            bytes: runs.clone().map(|run| run.bytes).sum(),
            partitions: self.partitions.len() as u64,
            parts: runs.map(|run| run.parts.len() as u64).sum(),
            runs_max: self
                .partitions
                .iter()
                .map(|partition| partition.runs.len())
                .max()
                .unwrap_or(0),
        }
    }
}
