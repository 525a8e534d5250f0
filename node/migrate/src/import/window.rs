//! The second pass of an import, which collects entries that can be written concurrently.

use super::check::Import;
use bytes::Bytes;
use flotilla_backup::lines::Entry;
use flotilla_backup::{Error, ErrorKind, Progress, Result, pieces};
use flotilla_client::internal::protocol::collections::PieceTotals;
use flotilla_client::internal::protocol::spans::Record;
use flotilla_kv::database::TenantId;
use flotilla_kv::{Change, Slice};
use tokio::sync::mpsc;

/// The memory that the entries of one window may take, in bytes.
const WINDOW_BYTES: usize = 32 << 20;

/// The approximate memory that an entry or a member takes in addition to its key and value, in bytes.
const OVERHEAD_BYTES: usize = 200;

/// Records that may be written in any order.
#[derive(Default)]
pub(crate) struct Window {
    /// The records, which are sorted when the window is complete.
    pub(super) records: Vec<Record>,
    /// The totals of the earlier pieces, if the only record continues a collection.
    pub(super) earlier: PieceTotals,
    /// The head with the size of the whole collection, if the only record is one of several pieces.
    pub(super) complete_head: Bytes,
    /// The approximate memory that the records take.
    memory: usize,
    /// The bytes and the keys that the records count as.
    progress: (u64, u64),
}

impl Window {
    /// Adds the window to `progress`.
    pub(crate) fn count(&self, progress: &Progress) {
        progress.add(self.progress.0, self.progress.1);
    }

    /// Returns the changes that write the records.
    pub(crate) fn changes(&self) -> Vec<Change<'_>> {
        self.records.iter().map(change_of).collect()
    }
}

fn change_of(record: &Record) -> Change<'_> {
    Change {
        key: Slice(&record.key),
        content: pieces::content(&record.value, record.collection.as_ref()),
        deadline: record.deadline,
    }
}

/// The windows of an import, which another thread reads ahead.
pub(crate) struct Windows(mpsc::Receiver<Result<Option<Window>>>);

impl Windows {
    /// Starts to read. With `joins_pieces`, the pieces of a collection in one window become one record.
    /// Otherwise each is a window of its own.
    pub(crate) fn read(import: Import, joins_pieces: bool) -> Windows {
        let (sender, receiver) = mpsc::channel(1);
        let mut reader = WindowReader {
            sender,
            joins_pieces,
            tenant: import.settings.tenant,
            window: Window::default(),
            head: Bytes::new(),
            totals: PieceTotals::default(),
        };
        tokio::task::spawn_blocking(move || {
            let outcome = reader.read(&import);
            drop(reader.sender.blocking_send(outcome.map(|()| None)));
        });
        Windows(receiver)
    }

    /// Returns the next window, or `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Window>> {
        self.0.recv().await.expect("the reader runs to its end")
    }
}

struct WindowReader {
    sender: mpsc::Sender<Result<Option<Window>>>,
    joins_pieces: bool,
    tenant: TenantId,
    window: Window,
    /// The complete head of the current collection, and the totals of its pieces so far.
    head: Bytes,
    totals: PieceTotals,
}

impl WindowReader {
    fn read(&mut self, import: &Import) -> Result<()> {
        import.read(&mut |entry, complete_head| self.add(entry, complete_head))?;
        self.send()
    }

    /// Adds an entry. `complete_head` is given for the first of several pieces.
    fn add(&mut self, entry: Entry, complete_head: Option<&Bytes>) -> Result<()> {
        let is_alone = !self.joins_pieces && entry.collection.as_ref().is_some_and(|piece| !piece.is_whole());
        if is_alone {
            self.send()?;
        }
        let window = &mut self.window;
        window.progress = (
            window.progress.0 + entry.bytes(),
            window.progress.1 + entry.keys(),
        );
        window.memory +=
            entry.bytes() as usize + OVERHEAD_BYTES * (1 + pieces::member_count(entry.collection.as_ref()));
        let mut record = entry.into_record(self.tenant);
        if let Some(piece) = &mut record.collection {
            if piece.from.is_empty() {
                self.head = complete_head.unwrap_or(&record.value).clone();
            }
            window.earlier = self.totals.advance(piece);
            if is_alone {
                window.complete_head = self.head.clone();
            }
            record.value = pieces::sized_head(&self.head, &record.key, self.totals);
            if let Some(mut joined) = window
                .records
                .pop_if(|_| !piece.from.is_empty())
                .and_then(|previous| previous.collection)
            {
                joined.members.append(&mut piece.members);
                piece.from = joined.from;
                piece.members = joined.members;
            }
        }
        window.records.push(record);
        if is_alone || window.memory >= WINDOW_BYTES {
            self.send()
        } else {
            Ok(())
        }
    }

    fn send(&mut self) -> Result<()> {
        let mut window = std::mem::take(&mut self.window);
        if window.records.is_empty() {
            return Ok(());
        }
        // The last record of a key wins.
        window.records.reverse();
        window.records.sort_by(|one, other| one.key.cmp(&other.key));
        window.records.dedup_by(|earlier, later| earlier.key == later.key);
        for piece in window
            .records
            .iter_mut()
            .filter_map(|record| record.collection.as_mut())
        {
            piece.members.sort_by(|one, other| one.part.cmp(&other.part));
        }
        self.sender
            .blocking_send(Ok(Some(window)))
            .map_err(|_| Error::new(ErrorKind::Io, "the import has stopped"))
    }
}
