//! Writes the keys of a cut or of a backup as JSON lines or as an RDB file.

mod encoder;
mod sink;

pub use encoder::{Encoder, Form};
pub use sink::Sink;

use crate::cut::{PinnedCut, Scope};
use crate::lines::Entry;
use crate::merge::{Chain, Selection};
use crate::pieces::Grouper;
use crate::{Progress, Result};
use flotilla_client::internal::protocol::spans::Record;
use futures_util::future::LocalBoxFuture;

/// The amount of output that is written at once, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// Exports the keys of `scope` from `cut`. Ends early, without an error, if the reader closes the pipe.
///
/// # Errors
///
/// Fails if the cut cannot be read, or if `sink` cannot be written.
pub fn from_cut<'a>(
    cut: &'a PinnedCut,
    scope: &'a Scope,
    form: Form,
    sink: &'a Sink,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        progress.set_total(
            cut.bytes()
                .filter(|_| !matches!(scope, Scope::Prefix { .. }))
                .unwrap_or(0),
        );
        let mut pages = cut.pages(&scope.spans());
        let mut grouper = Grouper::default();
        let mut writer = RecordWriter::new(form, sink, progress);
        let time_ms = cut.cut().time_ms;
        // A cut includes large collections that have expired.
        let exists = |record: &Record| record.collection.is_none() || is_live(record, time_ms);
        while let Some(records) = pages.next().await? {
            let records = records.into_iter().filter(exists);
            for record in records.flat_map(|record| grouper.regroup(record)) {
                if !writer.push(record).await? {
                    return Ok(());
                }
            }
        }
        writer.finish().await
    })
}

/// Exports the selected keys of a backup. Ends early, without an error, if the reader closes the pipe.
///
/// # Errors
///
/// Fails if a file of the backup or of its ancestors cannot be read, or if `sink` cannot be written.
pub fn from_backup<'a>(
    selection: Selection,
    form: Form,
    sink: &'a Sink,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let mut writer = RecordWriter::new(form, sink, progress);
        let time_ms = selection.backup.time_ms();
        let chain = Chain::open(selection, progress).await?;
        progress.reset();
        progress.set_total(chain.estimate_bytes(chain.sections()));
        for section in chain.sections() {
            let mut records = chain.read(section).await?;
            while let Some(record) = records.next().await? {
                // An earlier backup of the chain may hold a key that had expired, but was not yet deleted, at this one.
                if is_live(&record, time_ms) && !writer.push(record).await? {
                    return Ok(());
                }
            }
        }
        writer.finish().await
    })
}

fn is_live(record: &Record, time_ms: u64) -> bool {
    record.deadline.is_none_or(|deadline| deadline > time_ms)
}

/// Encodes records, and writes them in chunks.
struct RecordWriter<'a> {
    encoder: Encoder,
    sink: &'a Sink,
    progress: &'a Progress,
}

impl<'a> RecordWriter<'a> {
    fn new(form: Form, sink: &'a Sink, progress: &'a Progress) -> RecordWriter<'a> {
        RecordWriter {
            encoder: Encoder::new(form),
            sink,
            progress,
        }
    }

    /// Adds `record`. Returns `false` if the reader has closed the pipe.
    async fn push(&mut self, record: Record) -> Result<bool> {
        let entry = Entry::from(record);
        self.progress.add(entry.bytes(), entry.keys());
        self.encoder.add(entry)?;
        match self.encoder.take(CHUNK_BYTES) {
            Some(chunk) => self.sink.write(chunk).await,
            None => Ok(true),
        }
    }

    async fn finish(self) -> Result<()> {
        self.sink.write(self.encoder.finish()).await.map(drop)
    }
}
