//! Writes sorted records to a series of parts.

use super::summary::Summary;
use crate::encryption::Encryption;
use crate::error::{Error, ErrorKind, Result};
use crate::format::block::{self, BLOCK_BYTES};
use crate::format::record::{KEY_BYTES_MAX, PART_BYTES_MAX, VALUE_BYTES_MAX, encode_header};
use crate::format::{BackupId, Part, Record, State};
use crate::repository::Repository;
use crate::task::Task;
use std::mem::take;

/// The size at which a part ends, in bytes before compression.
pub const PART_BYTES: u64 = 64 << 20;

/// A writer of parts. It compresses one block and stores one part in the background while it accepts more records.
///
/// It holds at most two compressed parts in memory, and a third while it encrypts. After an error, or after one
/// of its futures was cancelled, it must be dropped.
#[derive(Debug)]
pub struct PartWriter {
    repository: Repository,
    encryption: Encryption,
    backup: BackupId,
    stem: String,
    part_bytes: u64,
    /// The number of the current part.
    number: u64,
    summary: Summary,
    /// The records that are not compressed yet.
    block: Vec<u8>,
    /// The size of the current part's earlier blocks before compression.
    flushed_bytes: u64,
    /// The task that returns the frames of the current part's earlier blocks.
    frames: Option<Task<Vec<u8>>>,
    /// The task that stores the previous part.
    upload: Option<Task<Result<Part>>>,
    parts: Vec<Part>,
}

impl PartWriter {
    /// Creates a writer for the folder of `backup`. The names of its parts begin with `stem`, which consists of
    /// letters, digits and dashes, and must differ from that of every other writer of this backup.
    pub fn new(
        repository: &Repository,
        encryption: &Encryption,
        backup: &BackupId,
        stem: &str,
    ) -> PartWriter {
        PartWriter {
            repository: repository.clone(),
            encryption: encryption.clone(),
            backup: backup.clone(),
            stem: stem.to_owned(),
            part_bytes: PART_BYTES,
            number: 0,
            summary: Summary::default(),
            block: Vec::new(),
            flushed_bytes: 0,
            frames: None,
            upload: None,
            parts: Vec::new(),
        }
    }

    /// Returns this writer with another size than [`PART_BYTES`] for its parts.
    #[must_use]
    pub fn with_part_bytes(mut self, bytes: u64) -> PartWriter {
        self.part_bytes = bytes;
        self
    }

    /// Appends a record. The parts of a backup must not overlap, so the caller passes the records of each
    /// database in key order, and calls [`PartWriter::end_part`] before it skips keys that another writer gets.
    ///
    /// A part never holds two databases. So the records may come in the order of their stored keys, in which the
    /// other databases lie between the keys of database 0.
    ///
    /// A part exceeds its size by up to a quarter in order to complete a collection. If that is not enough, the rest of
    /// the collection gets parts of its own. A restore reads those in order, and all other parts concurrently.
    ///
    /// # Errors
    ///
    /// Fails if the record is out of order or too large, or if an earlier part could not be stored.
    pub async fn push(&mut self, record: &Record) -> Result<()> {
        let is_bad_part = record
            .part()
            .is_some_and(|part| !(1..=PART_BYTES_MAX).contains(&part.len()));
        if is_bad_part || record.key.len() > KEY_BYTES_MAX || record.value_bytes() > VALUE_BYTES_MAX {
            return Err(rejected(record, "exceeds the limits of the format"));
        }
        if self.summary.database() != record.database {
            self.end_part().await?;
        }
        if !self.summary.precedes(record) {
            return Err(rejected(record, "is out of order"));
        }
        let is_full = match record.part() {
            Some(_) => self.bytes() >= self.part_bytes.saturating_add(self.part_bytes / 4),
            None => self.bytes() >= self.part_bytes || self.summary.is_continuation(),
        };
        if is_full {
            self.end_part().await?;
        }
        if self.summary.is_empty() {
            encode_header(&self.backup.path(&self.name()), &mut self.block);
        }
        record.encode(&mut self.block);
        self.summary.add(record);
        if self.bytes() >= self.part_bytes && matches!(record.state, State::String { .. } | State::Deleted) {
            self.end_part().await?;
        } else if self.block.len() >= BLOCK_BYTES {
            self.end_block().await;
        }
        Ok(())
    }

    /// Ends the current part if it has a record, and starts to store it. The next record may have any key.
    ///
    /// # Errors
    ///
    /// Fails if the previous part could not be stored.
    pub async fn end_part(&mut self) -> Result<()> {
        if self.summary.is_empty() {
            return Ok(());
        }
        self.end_block().await;
        let content = self.take_frames().await;
        self.await_upload().await?;
        let name = self.name();
        let summary = take(&mut self.summary);
        let repository = self.repository.clone();
        let encryption = self.encryption.clone();
        let backup = self.backup.clone();
        self.upload = Some(Task::spawn(async move {
            let file = repository
                .write_file(&backup, name, content.into(), &encryption)
                .await?;
            Ok(summary.to_part(file))
        }));
        self.number += 1;
        self.flushed_bytes = 0;
        Ok(())
    }

    /// Stores the last part, and returns all parts for the index. They are durable when this returns.
    ///
    /// # Errors
    ///
    /// Fails if a part could not be stored.
    pub async fn finish(mut self) -> Result<Vec<Part>> {
        self.end_part().await?;
        self.await_upload().await?;
        Ok(self.parts)
    }

    /// Returns the size of the current part before compression.
    fn bytes(&self) -> u64 {
        self.flushed_bytes + self.block.len() as u64
    }

    fn name(&self) -> String {
        format!(
            "{}-{:06}.part.zst{}",
            self.stem,
            self.number,
            self.encryption.suffix()
        )
    }

    async fn end_block(&mut self) {
        if self.block.is_empty() {
            return;
        }
        let mut frames = self.take_frames().await;
        let block = take(&mut self.block);
        self.flushed_bytes += block.len() as u64;
        self.frames = Some(Task::blocking(move || {
            frames.extend_from_slice(&block::compress(&block));
            frames
        }));
    }

    async fn take_frames(&mut self) -> Vec<u8> {
        match self.frames.take() {
            Some(task) => task.join().await,
            None => Vec::new(),
        }
    }

    async fn await_upload(&mut self) -> Result<()> {
        if let Some(upload) = self.upload.take() {
            self.parts.push(upload.join().await?);
        }
        Ok(())
    }
}

fn rejected(record: &Record, why: &str) -> Error {
    let start = record.key[..record.key.len().min(100)].escape_ascii();
    Error::new(
        ErrorKind::Failed,
        format!(
            "the record of key `{start}` in database {} {why}",
            record.database
        ),
    )
}
