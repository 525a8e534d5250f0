//! Derives the next version of the runs from the current one. No edit reads or writes a row, but narrowing a
//! part needs the index of its extent.
//!
//! The order of two runs matters only for keys that both contain. Every edit keeps that order.

use super::Runs;
use super::access::Access;
use super::extent::Extent;
use super::index::BlockIndex;
use super::policy::Choice;
use super::range::KeyRange;
use super::version::{Part, Partition, Run, Version};
use super::writer::NewExtent;
use crate::database::tables::StorageFailure;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Part {
    /// Returns the rows of this part that lie in `range`, or `None` if the two do not overlap.
    fn narrowed(&self, runs: &Runs, range: &KeyRange) -> Result<Option<Part>, StorageFailure> {
        let Some(keys) = self.keys.overlap(range) else {
            return Ok(None);
        };
        if keys == self.keys {
            return Ok(Some(self.clone()));
        }
        let index = runs.index(&self.extent, Access::Bulk)?;
        Ok(Some(Part::of(&self.extent, &index, keys)))
    }

    /// Returns the part of `extent` that has these `keys`.
    fn of(extent: &Arc<Extent>, index: &BlockIndex, keys: KeyRange) -> Part {
        let bytes = u128::from(extent.bytes()) * index.bytes_of(&keys) as u128 / extent.summary_at as u128;
        Part {
            extent: Arc::clone(extent),
            keys,
            bytes: bytes as u64,
        }
    }
}

impl Partition {
    /// Returns the rows of this partition that lie in `ranges`, as a partition with these `keys`.
    fn narrowed(
        &self,
        runs: &Runs,
        ranges: &[KeyRange],
        keys: KeyRange,
    ) -> Result<Partition, StorageFailure> {
        let mut narrowed = Partition {
            keys,
            runs: Vec::new(),
            garbage: 0,
        };
        for run in &self.runs {
            let mut parts = Vec::new();
            for range in ranges {
                for part in &run.parts[run.parts_in(range)] {
                    parts.extend(part.narrowed(runs, range)?);
                }
            }
            narrowed.runs.extend((!parts.is_empty()).then(|| Run::new(parts)));
        }
        let share = u128::from(self.garbage) * u128::from(narrowed.bytes());
        narrowed.garbage = share.div_ceil(u128::from(self.bytes().max(1))) as u64;
        Ok(narrowed)
    }

    /// Adds parts that are newer than all runs.
    ///
    /// Each part joins the oldest run such that neither that run nor a newer one overlaps it. Keys that
    /// arrive in order, as those of a snapshot do, therefore need no merge.
    fn add(&mut self, parts: Vec<Part>) {
        let mut added = vec![Vec::new(); self.runs.len() + 1];
        for part in parts {
            let passed = self
                .runs
                .iter()
                .take_while(|run| run.parts_in(&part.keys).is_empty());
            added[passed.count()].push(part);
        }
        self.runs.insert(0, Arc::default());
        for (run, mut parts) in self
            .runs
            .iter_mut()
            .zip(added)
            .filter(|(_, parts)| !parts.is_empty())
        {
            parts.extend_from_slice(&run.parts);
            parts.sort_by(|one, two| one.keys.start.cmp(&two.keys.start));
            *run = Run::new(parts);
        }
        self.runs.retain(|run| !run.parts.is_empty());
    }
}

impl Version {
    /// Adds extents that are in key order, and newer than all rows of this version.
    pub(crate) fn add(&mut self, extents: &[NewExtent]) {
        for partition in &mut self.partitions {
            let first = extents.partition_point(|new| new.extent.keys.end <= partition.keys.start);
            let end = extents.partition_point(|new| new.extent.keys.start < partition.keys.end);
            if first < end {
                let partition = Arc::make_mut(partition);
                let mut parts = Vec::new();
                for new in &extents[first..end] {
                    let keys = new.extent.keys.overlap(&partition.keys);
                    parts.extend(keys.map(|keys| Part::of(&new.extent, &new.index, keys)));
                    partition.garbage += new.garbage;
                }
                partition.add(parts);
            }
        }
    }

    /// Makes `key` the start of a partition.
    pub(crate) fn split_at(&mut self, runs: &Runs, key: &Bytes) -> Result<(), StorageFailure> {
        let at = self.position_of(key);
        let whole = Arc::clone(&self.partitions[at]);
        if whole.keys.start < key && key < &whole.keys.end {
            let half = |start: &Bytes, end: &Bytes| {
                let keys = KeyRange::new(start.clone(), end.clone());
                whole
                    .narrowed(runs, std::slice::from_ref(&keys), keys.clone())
                    .map(Arc::new)
            };
            let halves = [half(&whole.keys.start, key)?, half(key, &whole.keys.end)?];
            self.partitions.splice(at..=at, halves);
        }
        Ok(())
    }

    /// Joins the partition that starts at `key` to the one before it.
    pub(crate) fn join_at(&mut self, key: &[u8]) {
        let at = self.position_of(key);
        let right = self.partitions.remove(at);
        let left = Arc::make_mut(&mut self.partitions[at - 1]);
        // Pair the runs of the two partitions starting from the oldest, because the oldest runs are the
        // largest.
        let of_age = |runs: &[Arc<Run>], age: usize| runs.iter().rev().nth(age).cloned().unwrap_or_default();
        let ages = (0..left.runs.len().max(right.runs.len())).rev();
        let joined = ages.map(|age| {
            Run::new(
                [
                    &of_age(&left.runs, age).parts[..],
                    &of_age(&right.runs, age).parts,
                ]
                .concat(),
            )
        });
        left.runs = joined.collect();
        left.keys.end = right.keys.end.clone();
        left.garbage += right.garbage;
    }

    /// Returns about how many bytes the rows in `range` take in the runs.
    pub(crate) fn bytes_in(&self, runs: &Runs, range: &KeyRange) -> Result<u64, StorageFailure> {
        let partitions = self.partitions[self.partitions_in(range)].iter();
        let bytes = |whole: &Arc<Partition>| {
            if range.start <= whole.keys.start && whole.keys.end <= range.end {
                Ok(whole.bytes())
            } else {
                Ok(whole
                    .narrowed(runs, std::slice::from_ref(range), whole.keys.clone())?
                    .bytes())
            }
        };
        partitions.map(bytes).sum()
    }

    /// Removes all rows in `range` from the runs.
    pub(crate) fn remove(&mut self, runs: &Runs, range: &KeyRange) -> Result<(), StorageFailure> {
        let positions = self.partitions_in(range);
        for partition in &mut self.partitions[positions] {
            let kept = partition.keys.without(vec![range.clone()]);
            *partition = Arc::new(partition.narrowed(runs, &kept, partition.keys.clone())?);
        }
        Ok(())
    }

    /// Replaces the inputs of a merge with its `output`. The merge covered the keys of its partition before
    /// `end`.
    ///
    /// Flushes may have added parts since the merge began, also to the runs that it read. Those parts are
    /// newer than the output, so the output goes below the oldest run that holds an input.
    pub(crate) fn replace(
        &mut self,
        runs: &Runs,
        choice: &Choice,
        end: &Bytes,
        output: &[NewExtent],
    ) -> Result<(), StorageFailure> {
        let merged = &choice.partition;
        let added_garbage = self
            .partition_of(&merged.keys.start)
            .garbage
            .saturating_sub(merged.garbage);
        self.split_at(runs, end)?;
        let parts = choice.inputs().iter().flat_map(|run| &run.parts);
        let inputs: BTreeSet<(u64, &Bytes)> = parts
            .map(|part| (part.extent.object.id, &part.keys.start))
            .collect();
        let is_input = |part: &Part| inputs.contains(&(part.extent.object.id, &part.keys.start));
        let at = self.position_of(&merged.keys.start);
        let partition = Arc::make_mut(&mut self.partitions[at]);
        let before = partition.bytes();
        let oldest = partition
            .runs
            .iter()
            .rposition(|run| run.parts.iter().any(is_input));
        let place = match oldest {
            Some(oldest) if !choice.is_full() => oldest + 1,
            _ => partition.runs.len(),
        };
        for run in partition
            .runs
            .iter_mut()
            .filter(|run| run.parts.iter().any(is_input))
        {
            *run = Run::new(run.parts.iter().filter(|part| !is_input(part)).cloned().collect());
        }
        let output = output.iter().map(|new| Part::whole(Arc::clone(&new.extent)));
        partition.runs.insert(place, Run::new(output.collect()));
        partition.runs.retain(|run| !run.parts.is_empty());
        // Update the partition's estimate of garbage. Only a merge of all its runs proves that no garbage is
        // left, so any other merge must not lower the estimate to 0.
        let dropped = before.saturating_sub(partition.bytes());
        partition.garbage = if choice.is_full() {
            added_garbage
        } else {
            partition
                .garbage
                .saturating_sub(dropped)
                .max(partition.garbage.min(1))
        };
        Ok(())
    }
}
