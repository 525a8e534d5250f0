//! A durable log for openraft. It records each change in a [`Journal`], and serves all reads from memory.
//!
//! No member restarts during a run, so there is no code that reads the records back.

use crate::journal::{FRAMING_BYTES, HALF_BYTES, Job, Journal};
use crate::wire;
use bench_driver::Totals;
use bench_openraft::{Log, Machine, Types};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, VoteOf};
use openraft::{OptionalSend, RaftLogReader};
use serde::Serialize;
use std::io;

/// The amount of log between two checkpoints. As in multiraft's `Directory`, it is a quarter of the file.
const BYTES_PER_CHECKPOINT: usize = HALF_BYTES / 2;

#[derive(Serialize)]
enum Record<'a> {
    Vote(&'a VoteOf<Types>),
    Entries(&'a [EntryOf<Types>]),
    TruncateAfter(Option<LogIdOf<Types>>),
    /// The vote, the latest snapshot and all entries after that snapshot.
    Checkpoint {
        vote: Option<VoteOf<Types>>,
        snapshot: Option<(&'a SnapshotMetaOf<Types>, Totals)>,
        entries: &'a [EntryOf<Types>],
    },
}

pub struct DurableLog {
    group: usize,
    memory: Log,
    journal: Journal,
    /// The source of the snapshot in a checkpoint.
    machine: Machine,
    /// An upper bound for the bytes written since the last checkpoint.
    written: usize,
    /// The reused buffer for encoding a record.
    buffer: Vec<u8>,
}

impl DurableLog {
    pub fn new(group: usize, journal: Journal, machine: Machine) -> DurableLog {
        DurableLog {
            group,
            memory: Log::default(),
            journal,
            machine,
            written: 0,
            buffer: Vec::new(),
        }
    }

    /// Queues `record` for the journal, which calls `callback` when the record is durable.
    fn submit(&mut self, record: &Record<'_>, callback: IOFlushed<Types>) {
        self.buffer.clear();
        wire::encode(&(self.group, record), &mut self.buffer);
        self.written += self.buffer.len() + FRAMING_BYTES;
        self.journal.submit(Job {
            record: self.buffer.clone(),
            is_checkpoint: matches!(record, Record::Checkpoint { .. }),
            callback,
        });
    }

    /// Writes `record`, and waits until it is durable.
    async fn persist(&mut self, record: Record<'_>) -> io::Result<()> {
        let (sender, receiver) = Types::oneshot();
        self.submit(&record, IOFlushed::signal(sender));
        receiver.await.expect("the journal's thread runs")
    }

    /// Queues a record that replaces all earlier ones.
    async fn checkpoint(&mut self) -> io::Result<()> {
        let latest = self.machine.get_current_snapshot().await?;
        let last = latest.as_ref().and_then(|latest| latest.meta.last_log_id);
        let first = last.map_or(0, |last| last.index + 1);
        let entries = self.memory.try_get_log_entries(first..).await?;
        let record = Record::Checkpoint {
            vote: self.memory.read_vote().await?,
            snapshot: latest.as_ref().map(|latest| (&latest.meta, latest.snapshot)),
            entries: &entries,
        };
        self.submit(&record, IOFlushed::noop());
        self.written = 0;
        Ok(())
    }
}

impl RaftLogStorage<Types> for DurableLog {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        self.memory.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> Log {
        self.memory.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.persist(Record::Vote(vote)).await?;
        self.memory.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        if self.written >= BYTES_PER_CHECKPOINT && !self.journal.is_shared {
            self.checkpoint().await?;
        }
        let entries: Vec<EntryOf<Types>> = entries.into_iter().collect();
        self.submit(&Record::Entries(&entries), callback);
        self.memory.append(entries, IOFlushed::noop()).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.persist(Record::TruncateAfter(last)).await?;
        self.memory.truncate_after(last).await
    }

    /// Frees the memory of the entries. The file keeps them until the next checkpoint.
    async fn purge(&mut self, upto: LogIdOf<Types>) -> io::Result<()> {
        self.memory.purge(upto).await
    }
}
