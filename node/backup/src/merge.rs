//! Reads the state that a chain of backups describes, with each key once.
//!
//! The selected keys are divided into [`Section`]s, each of which needs at most one part of the full backup, and
//! the parts that continue its last collection. A section is read by merging those with the changes of all incremental
//! backups, which are sorted beforehand (`changes.rs`). Sections are independent, so they can be read concurrently or
//! by different processes.
//!
//! All keys here are the stored keys of the target, as the [`Mapping`] gives them.

mod change;
mod change_set;
mod changes;
pub(crate) mod doubts;
mod mapping;
mod runs;
mod selection;
mod sources;
mod tenant_map;
#[cfg(test)]
mod tests;

pub(crate) use change_set::{ChangeSet, CutChanges};
pub use doubts::Doubt;
pub use mapping::Mapping;
pub use selection::{Choice, Selection};
pub use tenant_map::TenantMap;

use crate::disk_size::disk_bytes_max;
use crate::format::{BackupId, Manifest, Part};
use crate::pieces::Grouper;
use crate::target::Limits;
use crate::{Progress, Result};
use change::{Change, Form, no_collection};
use changes::{Changes, Sorter, TABLE_BYTES};
use flotilla_client::internal::protocol::collections::Member;
use flotilla_client::internal::protocol::spans::{KeySpan, Record};
use futures_util::{StreamExt, TryStreamExt, stream};
use selection::scope_of;
use sources::{MergedSources, Source};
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
    /// That part, followed by those that continue its last collection.
    pub(crate) parts: Vec<Part>,
}

/// The selected keys of a backup and its ancestors.
pub struct Chain {
    selection: Selection,
    full: BackupId,
    sections: Vec<Section>,
    changes: Changes,
    /// A version that no selected key of any of the backups had exceeded.
    pub(crate) version_max: u64,
    /// Limits that suffice for all records of the needed parts. The selected keys may need less.
    pub(crate) sufficient: Limits,
    /// Disk space that suffices for one replica of all records of the needed parts.
    pub(crate) disk_bytes_max: u64,
    /// Whether the needed parts hold a collection.
    pub(crate) has_collections: bool,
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
        let parts = || indexes.iter().flat_map(|(parts, _)| parts);
        let needs = parts().map(|part| selection.mapping.needs(part));
        Ok(Chain {
            changes: sort_changes(&selection, changed.collect(), progress).await?,
            full: manifests[0].id.clone(),
            sections: divide(&selection.mapping, &indexes[0].0),
            version_max: indexes.iter().map(|(_, version)| *version).max().unwrap_or(0),
            sufficient: needs.fold(Limits::default(), Limits::max),
            disk_bytes_max: parts()
                .map(|part| disk_bytes_max(part, selection.mapping.needs(part).key_bytes))
                .fold(0, u64::saturating_add),
            has_collections: parts().any(|part| part.counts.collections > 0),
            is_whole: match &selection.mapping {
                Mapping::Tenants(map) => map.has_several(),
                mapping => *mapping == scope_of(&manifests[0]).into(),
            },
            selection,
        })
    }

    /// Returns the sections in the order of records. They cover the whole target, including the spans without keys.
    pub fn sections(&self) -> &[Section] {
        &self.sections
    }

    /// Returns the approximate size of the keys and values in `sections`, or zero if it is unknown.
    pub fn estimate_bytes(&self, sections: &[Section]) -> u64 {
        let mut parts: Vec<&Part> = sections.iter().flat_map(|section| &section.parts).collect();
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
        let base = Source::of_parts(&self.selection, &self.full, &section.parts, &section.span);
        let sources = std::iter::once(base).chain(self.changes.sources(&section.span));
        Ok(Records {
            merged: MergedSources::new(sources.collect()).await?,
            grouper: Grouper::default(),
            held: None,
        })
    }
}

fn spans_of(mapping: &Mapping, part: &Part) -> Vec<KeySpan> {
    let first = &part.first;
    let last = &part.last;
    mapping.spans_of((first.database, &first.key), (last.database, &last.key))
}

/// Returns the parts of a backup that may hold selected keys, and the highest version of those keys.
async fn needed_parts(selection: &Selection, manifest: &Manifest) -> Result<(Vec<Part>, u64)> {
    let mut index = selection
        .repository
        .read_index(manifest, selection.identity.as_ref())
        .await?;
    index
        .parts
        .retain(|part| !spans_of(&selection.mapping, part).is_empty());
    let version = index.version_within(&selection.mapping.source().spans());
    Ok((index.parts, version))
}

/// Divides the target into sections that begin where the parts of the full backup do.
fn divide(mapping: &Mapping, parts: &[Part]) -> Vec<Section> {
    let extents = parts
        .iter()
        .flat_map(|part| spans_of(mapping, part).into_iter().map(move |span| (span, part)));
    let extents: Vec<(KeySpan, &Part)> = extents.collect();
    let mut sections = Vec::new();
    for span in mapping.ordered_spans() {
        let mut current = Section {
            span: span.clone(),
            parts: Vec::new(),
        };
        for (extent, part) in extents.iter().filter(|(extent, _)| span.contains(&extent.start)) {
            // A part has an extent for each of its tenants.
            if current.parts.last() == Some(*part) {
                continue;
            }
            if !current.parts.is_empty() && !part.is_continuation() {
                let mut before = current.clone();
                before.span.end = Some(extent.start.clone());
                current.span.start = extent.start.clone();
                current.parts.clear();
                sections.push(before);
            }
            current.parts.push((*part).clone());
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
        .map(|(backup, part)| Source::of_parts(selection, backup, std::slice::from_ref(part), &KeySpan::ALL));
    let mut open: VecDeque<Source> = waiting.by_ref().take(PARTS_AT_ONCE).collect();
    while let Some(mut source) = open.pop_front() {
        while let Some(change) = source.next().await? {
            let value_bytes = change.value.as_ref().map_or(0, |value| value.bytes.len());
            let name = if change.part.is_empty() {
                &change.key
            } else {
                &change.part
            };
            progress.add(
                (name.len() + value_bytes) as u64,
                u64::from(change.part.is_empty()),
            );
            sorter.push(change).await?;
        }
        open.extend(waiting.next());
    }
    Ok(sorter.finish())
}

/// The keys of a section that exist, in key order. Keys whose deadline has passed since the backup are included.
pub struct Records {
    merged: MergedSources,
    grouper: Grouper,
    /// The change that has ended the last collection.
    held: Option<Change>,
}

impl Records {
    /// Returns the next string or the next piece of a collection, or `None` after the last one if the section's parts
    /// are intact. The version is zero.
    ///
    /// # Errors
    ///
    /// Fails if a part is missing, damaged or newer, or cannot be decrypted. The error names the file.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        loop {
            if self.held.is_none() {
                self.held = self.merged.next().await?;
            }
            let open = self.grouper.key();
            let belongs = |change: &mut Change| open.is_none_or(|open| *open == change.key);
            let Some(Change { key, part, value }) = self.held.take_if(belongs) else {
                return Ok(self.grouper.close());
            };
            let Some(value) = value else { continue };
            let record = |key, bytes| Record {
                key,
                value: bytes,
                version: 0,
                deadline: value.deadline,
                collection: None,
            };
            match (value.form, part.is_empty()) {
                (Form::Plain, true) => return Ok(Some(record(key, value.bytes))),
                (Form::NewHead, true) => self.grouper.open(record(key, value.bytes)),
                (Form::Plain, false) if open.is_some() => {
                    let value = Some(value.bytes);
                    if let Some(piece) = self.grouper.add(Member { part, value }) {
                        return Ok(Some(piece));
                    }
                }
                _ => return Err(no_collection(&key)),
            }
        }
    }
}
