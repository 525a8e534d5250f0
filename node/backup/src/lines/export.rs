//! Writes the keys of a cut or of a backup as JSON lines.

use super::{Entry, Sink};
use crate::cut::{PinnedCut, Scope};
use crate::merge::{Chain, Selection};
use crate::pieces::Grouper;
use crate::{Progress, Result};
use flotilla_client::protocol::spans::Record;
use futures_util::future::LocalBoxFuture;

/// The amount of text that is written at once, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// Exports the keys of `scope` from `cut`. Ends early, without an error, if the reader closes the pipe.
///
/// # Errors
///
/// Fails if the cut cannot be read, or if `sink` cannot be written.
pub fn from_cut<'a>(
    cut: &'a PinnedCut,
    scope: &'a Scope,
    sink: &'a Sink,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        progress.set_total(cut.bytes().filter(|_| *scope == Scope::All).unwrap_or(0));
        let (mut pages, mut grouper) = (cut.pages(&scope.spans()), Grouper::default());
        let (mut lines, time_ms) = (LineWriter::new(sink, progress), cut.cut().time_ms);
        // A cut includes large collections that have expired.
        let exists = |record: &Record| record.collection.is_none() || is_live(record, time_ms);
        while let Some(records) = pages.next().await? {
            let records = records.into_iter().filter(exists);
            for record in records.flat_map(|record| grouper.regroup(record)) {
                if !lines.push(record).await? {
                    return Ok(());
                }
            }
        }
        lines.flush().await.map(drop)
    })
}

/// Exports the selected keys of a backup. Ends early, without an error, if the reader closes the pipe.
///
/// # Errors
///
/// Fails if a file of the backup or of its ancestors cannot be read, or if `sink` cannot be written.
pub fn from_backup<'a>(
    selection: Selection,
    sink: &'a Sink,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let (mut lines, time_ms) = (LineWriter::new(sink, progress), selection.backup.time_ms());
        let chain = Chain::open(selection, progress).await?;
        progress.reset();
        progress.set_total(chain.estimate_bytes(chain.sections()));
        for section in chain.sections() {
            let mut records = chain.read(section).await?;
            while let Some(record) = records.next().await? {
                // An earlier backup of the chain may hold a key that had expired, but was not yet deleted, at this one.
                if is_live(&record, time_ms) && !lines.push(record).await? {
                    return Ok(());
                }
            }
        }
        lines.flush().await.map(drop)
    })
}

fn is_live(record: &Record, time_ms: u64) -> bool {
    record.deadline.is_none_or(|deadline| deadline > time_ms)
}

/// Encodes records as lines, and writes them in chunks.
struct LineWriter<'a> {
    sink: &'a Sink,
    progress: &'a Progress,
    chunk: Vec<u8>,
}

impl<'a> LineWriter<'a> {
    fn new(sink: &'a Sink, progress: &'a Progress) -> LineWriter<'a> {
        let chunk = Vec::new();
        LineWriter {
            sink,
            progress,
            chunk,
        }
    }

    /// Adds the line of `record`. Returns `false` if the reader has closed the pipe.
    async fn push(&mut self, record: Record) -> Result<bool> {
        let entry = Entry::from(record);
        entry.write_line(&mut self.chunk);
        self.progress.add(entry.bytes(), entry.keys());
        match self.chunk.len() < CHUNK_BYTES {
            true => Ok(true),
            false => self.flush().await,
        }
    }

    async fn flush(&mut self) -> Result<bool> {
        self.sink.write(std::mem::take(&mut self.chunk)).await
    }
}
