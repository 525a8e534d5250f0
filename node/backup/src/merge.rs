//! Reads the state that a chain of backups describes, with each key once.
//!
//! The selected keys are divided into [`Section`]s, each of which needs at most one part of the full backup. A
//! section is read by merging that part with the changes of all incremental backups, which are sorted beforehand
//! (`changes.rs`). Sections are independent, so they can be read concurrently or by different processes.
//!
//! All keys here are the stored keys of the target, as the [`Mapping`] gives them.

mod changes;
mod mapping;
mod selection;
mod sources;
#[cfg(test)]
mod tests;

pub use mapping::Mapping;
pub use selection::{Choice, Selection};

use crate::format::{BackupId, Manifest, Part};
use crate::target::Limits;
use crate::{Progress, Result};
use changes::{Changes, Sorter, TABLE_BYTES};
use flotilla_client::protocol::spans::{KeySpan, Record};
use futures_util::{StreamExt, TryStreamExt, stream};
use selection::scope_of;
use sources::{Change, Merged, Source, Value};
use std::collections::VecDeque;

/// The number of indexes that are fetched at once.
const INDEXES_AT_ONCE: usize = 8;
/// The number of parts of incremental backups that are open at once. Most are small, so that fetching them one
/// after the other would mostly wait.
const PARTS_AT_ONCE: usize = 8;

/// A span of the target whose keys lie in at most one part of the full backup.
#[derive(Clone, Debug)]
pub struct Section {
    pub(crate) span: KeySpan,
    pub(crate) part: Option<Part>,
}

/// The selected keys of a backup and its ancestors.
pub struct Chain {
    selection: Selection,
    full: BackupId,
    sections: Vec<Section>,
    changes: Changes,
    /// A version that no key of any of the backups had exceeded.
    pub(crate) version_max: u64,
    /// Limits that suffice for all records of the needed parts. The selected keys may need less.
    pub(crate) sufficient: Limits,
    /// Whether all keys that the backup covers are selected.
    is_whole: bool,
}

impl Chain {
    /// Reads the indexes of the chain, and the needed parts of its incremental backups, which it counts in
    /// `progress`. Changes that exceed 32 MiB are kept in temporary files.
    ///
    /// # Errors
    ///
    /// Fails if one of these files is missing, damaged or newer, or cannot be decrypted.
    pub async fn open(selection: Selection, progress: &Progress) -> Result<Chain> {
        let manifests = selection.repository.chain(&selection.backup).await?;
        let indexes = stream::iter(&manifests).map(|manifest| needed_parts(&selection, manifest));
        let indexes: Vec<(Vec<Part>, u64)> = indexes.buffered(INDEXES_AT_ONCE).try_collect().await?;
        let incremental = manifests.iter().zip(&indexes).skip(1);
        let changed =
            incremental.flat_map(|(manifest, (parts, _))| parts.iter().map(|part| (&manifest.id, part)));
        let needs = indexes
            .iter()
            .flat_map(|(parts, _)| parts)
            .map(|part| selection.mapping.needs(part));
        Ok(Chain {
            changes: sort_changes(&selection, changed.collect(), progress).await?,
            full: manifests[0].id.clone(),
            sections: divide(&selection.mapping, &indexes[0].0),
            version_max: indexes.iter().map(|(_, version)| *version).max().unwrap_or(0),
            sufficient: needs.fold(Limits::default(), Limits::max),
            is_whole: selection.mapping == scope_of(&manifests[0]).into(),
            selection,
        })
    }

    /// Returns the sections in the order of records. They cover the whole target, including the spans without keys.
    pub fn sections(&self) -> &[Section] {
        &self.sections
    }

    /// Returns the approximate size of the keys and values in `sections`, or zero if it is unknown.
    pub fn estimate_bytes(&self, sections: &[Section]) -> u64 {
        let mut parts: Vec<&Part> = sections
            .iter()
            .filter_map(|section| section.part.as_ref())
            .collect();
        parts.dedup();
        let sizes = parts
            .iter()
            .filter(|_| self.is_whole)
            .map(|part| part.counts.bytes);
        sizes.fold(0, u64::saturating_add)
    }

    /// Starts to read the keys of a section.
    ///
    /// # Errors
    ///
    /// Fails like [`Records::next`].
    pub async fn read(&self, section: &Section) -> Result<Records> {
        let base = section
            .part
            .iter()
            .map(|part| Source::of_part(&self.selection, &self.full, part, &section.span));
        let sources = base.chain(self.changes.sources(&section.span));
        Merged::new(sources.collect()).await.map(Records)
    }
}

fn spans_of(mapping: &Mapping, part: &Part) -> Vec<KeySpan> {
    let (first, last) = (&part.first, &part.last);
    mapping.spans_of((first.database, &first.key), (last.database, &last.key))
}

/// Returns the parts of a backup that may hold selected keys, and the backup's highest version.
async fn needed_parts(selection: &Selection, manifest: &Manifest) -> Result<(Vec<Part>, u64)> {
    let mut index = selection
        .repository
        .read_index(manifest, selection.identity.as_ref())
        .await?;
    index
        .parts
        .retain(|part| !spans_of(&selection.mapping, part).is_empty());
    Ok((index.parts, index.version_max))
}

/// Divides the target into sections that begin where the parts of the full backup do.
fn divide(mapping: &Mapping, parts: &[Part]) -> Vec<Section> {
    let extents = parts
        .iter()
        .flat_map(|part| spans_of(mapping, part).into_iter().map(move |span| (span, part)));
    let extents: Vec<(KeySpan, &Part)> = extents.collect();
    let mut sections = Vec::new();
    for span in mapping.target().spans() {
        let mut current = Section {
            span: span.clone(),
            part: None,
        };
        for (extent, part) in extents.iter().filter(|(extent, _)| span.contains(&extent.start)) {
            if current.part.is_some() {
                let mut before = current.clone();
                before.span.end = Some(extent.start.clone());
                current.span.start = extent.start.clone();
                sections.push(before);
            }
            current.part = Some((*part).clone());
        }
        sections.push(current);
    }
    sections
}

/// Reads `parts`, which are ordered from the oldest backup to the newest.
async fn sort_changes(
    selection: &Selection,
    parts: Vec<(&BackupId, &Part)>,
    progress: &Progress,
) -> Result<Changes> {
    let mut sorter = Sorter::new(TABLE_BYTES);
    let mut waiting = parts
        .into_iter()
        .map(|(backup, part)| Source::of_part(selection, backup, part, &KeySpan::ALL));
    let mut open: VecDeque<Source> = waiting.by_ref().take(PARTS_AT_ONCE).collect();
    while let Some(mut source) = open.pop_front() {
        while let Some(change) = source.next().await? {
            let value_bytes = change.value.as_ref().map_or(0, |value| value.bytes.len());
            progress.add((change.key.len() + value_bytes) as u64, 1);
            sorter.push(change).await?;
        }
        open.extend(waiting.next());
    }
    Ok(sorter.finish())
}

/// The keys of a section that exist, in key order. Keys whose deadline has passed since the backup are included.
pub struct Records(Merged);

impl Records {
    /// Returns the next key, or `None` after the last one if the section's part is intact. The version is zero.
    ///
    /// # Errors
    ///
    /// Fails if the part is missing, damaged or newer, or cannot be decrypted. The error names the file.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        while let Some(Change { key, value }) = self.0.next().await? {
            if let Some(Value { bytes, deadline }) = value {
                return Ok(Some(Record {
                    key,
                    value: bytes,
                    version: 0,
                    deadline,
                }));
            }
        }
        Ok(None)
    }
}
