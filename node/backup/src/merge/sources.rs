//! The sorted sequences of changes from which a chain is read, and their merge.

use super::changes::{RunReader, TableReader};
use super::{Mapping, Selection};
use crate::format::{BackupId, Part, State};
use crate::{Error, ErrorKind, PartReader, Result};
use bytes::Bytes;
use flotilla_client::protocol::DATABASE_PREFIX;
use flotilla_client::protocol::spans::KeySpan;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The state that one backup gives a key.
pub(super) struct Change {
    pub(super) key: Bytes,
    /// The value, or `None` if the key is deleted.
    pub(super) value: Option<Value>,
}

/// A string with its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) bytes: Bytes,
    pub(super) deadline: Option<u64>,
}

/// A sequence of changes.
pub(super) enum Source {
    Part(Box<SelectedRecords>),
    Run(RunReader),
    Table(TableReader),
}

impl Source {
    /// Starts to read the selected records of a part of `backup` that fall into `span`.
    pub(super) fn of_part(selection: &Selection, backup: &BackupId, part: &Part, span: &KeySpan) -> Source {
        Source::Part(Box::new(SelectedRecords {
            reader: PartReader::open(&selection.repository, backup, part, selection.identity.as_ref()),
            mapping: selection.mapping.clone(),
            span: span.clone(),
        }))
    }

    pub(super) async fn next(&mut self) -> Result<Option<Change>> {
        match self {
            Source::Part(part) => part.next().await,
            Source::Run(run) => run.next().await,
            Source::Table(table) => Ok(table.next()),
        }
    }
}

/// The records of a part that a mapping selects, and that fall into a span.
pub(super) struct SelectedRecords {
    reader: PartReader,
    mapping: Mapping,
    span: KeySpan,
}

impl SelectedRecords {
    async fn next(&mut self) -> Result<Option<Change>> {
        while let Some(record) = self.reader.next().await? {
            let Some(key) = self.mapping.apply(record.database, &record.key) else {
                continue;
            };
            if record.database == 0 && key.starts_with(DATABASE_PREFIX) {
                let message = format!(
                    "the new name of the key `{}` starts with the prefix that is reserved for other databases",
                    record.key.escape_ascii()
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
            if self.span.contains(&key) {
                let value = match record.state {
                    State::String { value, deadline } => Some(Value {
                        bytes: value,
                        deadline,
                    }),
                    State::Deleted => None,
                };
                return Ok(Some(Change { key, value }));
            }
        }
        Ok(None)
    }
}

/// The newest change of each key in several sorted sources.
pub(super) struct Merged {
    /// The sources from the oldest to the newest, each with the value of its entry in `heads`.
    sources: Vec<(Source, Option<Value>)>,
    /// The next key of each source that has not ended, with the source's index. The top is the least key, and the
    /// newest source that has it.
    heads: BinaryHeap<(Reverse<Bytes>, usize)>,
}

impl Merged {
    /// Starts to merge `sources`, which are ordered from the oldest to the newest.
    pub(super) async fn new(sources: Vec<Source>) -> Result<Merged> {
        let mut merged = Merged {
            sources: sources.into_iter().map(|source| (source, None)).collect(),
            heads: BinaryHeap::new(),
        };
        for index in 0..merged.sources.len() {
            merged.advance(index).await?;
        }
        Ok(merged)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Change>> {
        let Some((Reverse(key), newest)) = self.heads.pop() else {
            return Ok(None);
        };
        let value = self.sources[newest].1.take();
        self.advance(newest).await?;
        while let Some((_, older)) = self.heads.peek().filter(|(other, _)| other.0 == key).cloned() {
            self.heads.pop();
            self.advance(older).await?;
        }
        Ok(Some(Change { key, value }))
    }

    async fn advance(&mut self, index: usize) -> Result<()> {
        let (source, value) = &mut self.sources[index];
        if let Some(change) = source.next().await? {
            *value = change.value;
            self.heads.push((Reverse(change.key), index));
        }
        Ok(())
    }
}
