//! Carries out one merge: reads the chosen runs of a partition, writes the rows that are still needed as one
//! run, and publishes it in their place. A merge that also reads the tables of format 2 converts them.
//!
//! A merge has a budget of bytes. If it runs out, the partition is split at that key, and the rest is a later
//! merge. So a merge needs no more disk space than its budget.

use super::Engine;
use super::transaction::{Publication, WriteError};
use crate::database::tables::StorageFailure;
use crate::runs::{
    Choice, Cursor, Legacy, NewExtent, RunWriter, Value, Version, hash_of, is_cold, key_after,
};
use crate::seeded::{self, RunBug};
use bytes::Bytes;
use redb::Durability;
use std::sync::atomic::Ordering;

/// The most input that one merge converts from format 2, as a number of merge steps. It is limited because
/// the converted rows are deleted in one transaction.
const CONVERSION_STEPS: u64 = 2;

/// The run that a merge has written, and that is not published yet.
pub(super) struct MergeOutput {
    choice: Choice,
    extents: Vec<NewExtent>,
    /// The key before which the merge is complete.
    end: Bytes,
}

impl Engine {
    /// Replaces the inputs of some merges with their `outputs`, in one commit.
    pub(super) fn publish_merged(&self, outputs: &[MergeOutput]) -> Result<(), StorageFailure> {
        let mut converted = 0;
        let replace = |next: &mut Publication| {
            for (at, MergeOutput { choice, extents, end }) in outputs.iter().enumerate() {
                if choice.converts {
                    converted += Legacy::delete_before(&next.transaction, end)?;
                }
                let is_lost = at > 0 && seeded::is_on(RunBug::LosesParallelMerges);
                let extents = if is_lost { &[] } else { &extents[..] };
                next.version.replace(&self.runs, choice, end, extents)?;
            }
            Ok(())
        };
        self.writer().publish(Durability::None, replace)?;
        if seeded::is_on(RunBug::DeletesPinned) {
            let runs = outputs.iter().flat_map(|output| output.choice.inputs());
            let inputs = runs.flat_map(|run| &run.parts);
            inputs.for_each(|part| part.extent.object.schedule_deletion());
        }
        // The pages of format 2 were about half full, so each converted byte frees two.
        self.space.note_freed(2 * converted);
        self.counters
            .merges
            .fetch_add(outputs.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Writes the runs of `version` that `choice` names as one run, and stops after about `budget` bytes. If
    /// `stages` is set, it pauses regularly for [`Engine::tidy_beside_merge`], which only the merge thread may
    /// call.
    pub(super) fn write_merged(
        &self,
        version: &Version,
        choice: Choice,
        budget: u64,
        stages: bool,
    ) -> Result<MergeOutput, WriteError> {
        let geometry = self.geometry();
        let mut end = choice.partition.keys.end.clone();
        let legacy = version.legacy.as_ref().filter(|_| choice.converts);
        let mut cursor = Cursor::over(choice.inputs(), legacy, &choice.partition.keys);
        let mut writer = RunWriter::new(&self.runs, geometry, self.may_use_zstd());
        writer.choose_codec(|| is_cold(choice.bytes(), choice.partition.bytes()));
        let mut next_pause = 0;
        while cursor.advance(&self.runs)? {
            let key = cursor.key();
            let value = cursor.value();
            let is_needed = match value {
                Value::Tombstone => self.needs_tombstone(version, &choice, key)?,
                _ => {
                    cursor.extent().is_some()
                        || !seeded::is_on(RunBug::ConversionSkipsRows)
                        || !hash_of(key).is_multiple_of(8)
                }
            };
            if is_needed {
                writer.push(key, value, cursor.extent())?;
            }
            if let Some(batch) = writer.take_full_batch() {
                self.write_batch(&batch, self.flush_need() + self.commit_reserve())?;
            }
            let has_converted =
                choice.converts && cursor.passed_bytes >= CONVERSION_STEPS * geometry.step_bytes();
            if writer.written_bytes() >= budget || has_converted {
                end = end.min(key_after(key));
                break;
            }
            if cursor.passed_bytes >= next_pause {
                next_pause = cursor.passed_bytes + geometry.batch_bytes();
                if self.is_stopping() {
                    return Err(WriteError::Stopping);
                }
                if stages {
                    self.tidy_beside_merge()?;
                }
            }
        }
        writer.end_extent();
        self.counters
            .merged_bytes
            .fetch_add(writer.written_bytes(), Ordering::Relaxed);
        let (extents, batch) = writer.finish();
        self.write_batch(&batch, self.flush_need() + self.commit_reserve())?;
        Ok(MergeOutput { choice, extents, end })
    }

    /// Returns `true` if the tombstone for `key` must be kept, because it may hide a row that this merge does
    /// not read.
    fn needs_tombstone(&self, version: &Version, choice: &Choice, key: &[u8]) -> Result<bool, WriteError> {
        if !choice.converts && version.legacy_of(key).is_some() {
            return Ok(true);
        }
        Ok(self.runs.may_have(choice.older(), key)? && !seeded::is_on(RunBug::DropsTombstones))
    }
}
