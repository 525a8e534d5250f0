//! The thread that stores the commands of one shard in the spool as they arrive.
//!
//! It never waits for the cluster, because the source disconnects a replica that reads slowly.

use super::segments::SegmentWriter;
use super::spool::{HISTORY, Spool};
use crate::source::{SILENCE_MAX, Slots, Source, SourceConnection, StreamPosition};
use flotilla_backup::{Error, ErrorKind, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The interval between acknowledgements, and between attempts to reconnect.
const INTERVAL: Duration = Duration::from_millis(250);

/// The progress of the receiver.
#[derive(Clone)]
pub(super) struct Reception {
    /// The end of the stored stream.
    pub(super) end: StreamPosition,
    /// The reason why the connection is down. The receiver has stopped unless its kind is `CannotConnect`.
    pub(super) problem: Option<Error>,
}

/// A handle of which each receiver keeps a clone until its thread ends.
#[derive(Clone, Default)]
pub(super) struct ReceiverCount(Arc<()>);

impl ReceiverCount {
    /// Returns `true` if no other clone exists, so that no receiver can write to the spool any more.
    pub(super) fn is_zero(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// The shard that a receiver connects to, whichever server is its primary.
pub(super) struct Origin {
    pub(super) source: Source,
    /// The slots that all shards must still have.
    pub(super) slots: Vec<Slots>,
    pub(super) index: usize,
    pub(super) count: ReceiverCount,
}

/// Starts to receive from `origin` at the end of the shard's `spool`, or at the offset `applied` if that is
/// later. If `connection` is given, its stream must continue at that offset. The thread ends when the result
/// is dropped.
pub(super) fn start(
    origin: Option<Origin>,
    connection: Option<SourceConnection>,
    spool: &Spool,
    applied: u64,
) -> Result<watch::Receiver<Reception>> {
    let writer = SegmentWriter::open(spool, applied)?;
    let end = StreamPosition {
        history: spool.load(HISTORY)?,
        offset: writer.end,
    };
    let (state, reception) = watch::channel(Reception { end, problem: None });
    if let Some(origin) = origin {
        let count = origin.count.clone();
        let receiver = Receiver {
            origin,
            spool: spool.clone(),
            writer,
            state,
        };
        std::thread::spawn(move || {
            receiver.run(connection);
            drop(count);
        });
    }
    Ok(reception)
}

struct Receiver {
    origin: Origin,
    spool: Spool,
    writer: SegmentWriter,
    state: watch::Sender<Reception>,
}

impl Receiver {
    fn run(mut self, mut first: Option<SourceConnection>) {
        while let Err(error) = first
            .take()
            .map_or_else(|| self.reconnect(), Ok)
            .and_then(|connection| self.receive(connection))
        {
            let is_final = error.kind() != ErrorKind::CannotConnect;
            self.report(Some(error));
            if is_final || self.state.is_closed() {
                return;
            }
            // pace: The source is down or unreachable, and gives no signal when that changes.
            std::thread::sleep(INTERVAL);
        }
    }

    fn reconnect(&self) -> Result<SourceConnection> {
        let Origin {
            source, slots, index, ..
        } = &self.origin;
        let mut connection = source.shards_with(slots)?[*index].connect()?;
        let end = self.state.borrow().end.clone();
        let history = connection.resume(&end)?;
        self.spool.save(HISTORY, &history)?;
        self.state.send_modify(|state| state.end.history = history);
        Ok(connection)
    }

    /// Stores commands until the connection fails or the follower ends.
    fn receive(&mut self, mut connection: SourceConnection) -> Result<()> {
        let mut last_read = Instant::now();
        let mut due = Instant::now();
        let mut bytes = Vec::new();
        loop {
            if due <= Instant::now() {
                connection.acknowledge(self.writer.end)?;
                self.report(None);
                due = Instant::now() + INTERVAL;
            }
            let has_input = connection.has_input(INTERVAL)?;
            if self.state.is_closed() {
                return Ok(());
            } else if !has_input && last_read.elapsed() > SILENCE_MAX {
                return Err(connection.lost("the source is silent"));
            } else if !has_input {
                continue;
            }
            bytes.clear();
            connection.take_input(u64::MAX, &mut bytes);
            self.writer.append(&bytes)?;
            self.state.send_modify(|state| state.end.offset = self.writer.end);
            last_read = Instant::now();
        }
    }

    fn report(&self, problem: Option<Error>) {
        self.spool.report_link(self.writer.end, problem.as_ref());
        self.state.send_modify(|state| state.problem = problem);
    }
}
