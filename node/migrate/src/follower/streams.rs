//! The receivers of all shards of a source that offers PSYNC.

use super::batch::CommandQueue;
use super::receiver::{self, Origin, ReceiverCount, Reception};
use super::segments::{self, SegmentWriter};
use super::spool::{Checkpoint, HISTORY, LINK, LinkReport, SNAPSHOT, Spool, StreamProgress};
use crate::source::{Expirations, Shard, Slots, Source, StreamPosition};
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use std::time::Duration;
use tokio::sync::watch;

/// The interval at which the shards of the source are looked up again.
const TOPOLOGY_INTERVAL: Duration = Duration::from_secs(5);

/// The running receivers, in the order of the shards. They end when this is dropped.
pub(super) struct Streams {
    receptions: Vec<watch::Receiver<Reception>>,
    /// The error for slots that have moved.
    slot_move: watch::Receiver<Option<Error>>,
    /// Whether the operator was warned that a connection is down.
    has_warned: bool,
    /// The source's counts from just before `import finish` last caught up with it.
    pub(super) expirations: Option<Expirations>,
}

impl Streams {
    /// Stores a snapshot of each shard in `spool`, and receives the commands that follow it. Returns the
    /// streams with their starts, or `None` if the source sends no snapshots. This blocks the thread.
    pub(super) fn begin(
        source: &Source,
        spool: &Spool,
        count: &ReceiverCount,
        progress: &Progress,
    ) -> Result<Option<(Streams, Vec<StreamProgress>)>> {
        let shards = source.shards()?;
        let slots: Vec<Slots> = shards.iter().map(|shard| shard.slots.clone()).collect();
        let started = Shard::replicate_all(&shards, |index, mut connection, position| {
            let spool = spool.shard(index);
            spool.create_directory()?;
            spool.remove(LINK).and_then(|()| segments::remove_all(&spool))?;
            connection.receive_snapshot(&mut spool.create(SNAPSHOT)?, progress)?;
            spool.save(HISTORY, &position.history)?;
            let start = StreamProgress {
                offset: position.offset,
                selected: 0,
                slots: slots[index].clone(),
            };
            // The stream is read at once, because other snapshots may take longer than this shard would wait.
            let origin = Origin {
                source: source.clone(),
                slots: slots.clone(),
                index,
                count: count.clone(),
            };
            Ok((
                receiver::start(Some(origin), Some(connection), &spool, start.offset)?,
                start,
            ))
        })?;
        Ok(started.map(|started| {
            let (receptions, starts): (Vec<_>, Vec<_>) = started.into_iter().unzip();
            (Streams::new(receptions, Some(source), slots), starts)
        }))
    }

    /// Continues the streams of `checkpoint`. Without a `source`, they end with the commands in the spool.
    pub(super) fn resume(
        source: Option<&Source>,
        spool: &Spool,
        count: &ReceiverCount,
        checkpoint: &Checkpoint,
    ) -> Result<Streams> {
        let mut receptions = Vec::new();
        for (index, stream) in checkpoint.streams.iter().enumerate() {
            let origin = source.map(|source| Origin {
                source: source.clone(),
                slots: checkpoint.slots(),
                index,
                count: count.clone(),
            });
            receptions.push(receiver::start(origin, None, &spool.shard(index), stream.offset)?);
        }
        Ok(Streams::new(receptions, source, checkpoint.slots()))
    }

    fn new(
        receptions: Vec<watch::Receiver<Reception>>,
        source: Option<&Source>,
        slots: Vec<Slots>,
    ) -> Streams {
        let (sender, slot_move) = watch::channel(None);
        if let Some(source) = source.cloned() {
            std::thread::spawn(move || watch_topology(&source, &slots, &sender));
        }
        Streams {
            receptions,
            slot_move,
            has_warned: false,
            expirations: None,
        }
    }

    /// Returns the end of the stored commands of each shard, and the first problem of a connection.
    pub(super) fn state(&self) -> (Vec<StreamPosition>, Option<Error>) {
        let mut ends = Vec::new();
        let mut problems = Vec::from_iter(self.slot_move.borrow().clone());
        for reception in &self.receptions {
            let Reception { end, problem } = reception.borrow().clone();
            ends.push(end);
            problems.extend(problem);
        }
        let is_transient = |error: &Error| error.kind() == ErrorKind::CannotConnect;
        (ends, problems.into_iter().min_by_key(is_transient))
    }

    /// Returns the end of the stored commands of each shard, and passes a lost connection to `warn`. Fails if
    /// a receiver has stopped, or if slots have moved.
    pub(super) fn received(&mut self, warn: fn(&str)) -> Result<Vec<StreamPosition>> {
        let (ends, problem) = self.state();
        match &problem {
            Some(error) if error.kind() != ErrorKind::CannotConnect => return Err(error.clone()),
            Some(error) if !self.has_warned => warn(&format!("{error}; reconnecting")),
            _ => {}
        }
        self.has_warned = problem.is_some();
        Ok(ends)
    }
}

/// Looks the shards up until their slots differ from `slots`. No stream shows a slot that moves to a new
/// primary. The source also learns the addresses that it needs after a failover.
fn watch_topology(source: &Source, slots: &[Slots], slot_move: &watch::Sender<Option<Error>>) {
    while !slot_move.is_closed() {
        // pace: The source does not announce changes of its topology.
        std::thread::sleep(TOPOLOGY_INTERVAL);
        if let Err(error) = source.shards_with(slots)
            && error.needs_new_copy()
        {
            slot_move.send_replace(Some(error));
            return;
        }
    }
}

/// Returns the commands of each shard after `checkpoint`.
pub(super) fn open_queues(spool: &Spool, checkpoint: &Checkpoint) -> Result<Vec<CommandQueue>> {
    let streams = checkpoint.streams.iter().enumerate();
    streams
        .map(|(index, stream)| CommandQueue::open(&spool.shard(index), stream.offset))
        .collect()
}

/// Fails if the spool lacks commands that the follower has received. Only the source could send them again.
pub(super) fn check_stored_commands(spool: &Spool, checkpoint: &Checkpoint) -> Result<()> {
    for (index, stream) in checkpoint.streams.iter().enumerate() {
        let spool = spool.shard(index);
        let received = spool.load::<LinkReport>(LINK).unwrap_or_default().offset;
        if let lost @ 1.. = received.saturating_sub(SegmentWriter::open(&spool, stream.offset)?.end) {
            let message = format!("the spool has lost the last {lost} bytes of the source's writes");
            let hint = format!(
                "resume the follower, which receives them again; to finish without them, delete {} and repeat \
                 this command",
                spool.0.join(LINK).display()
            );
            return Err(Error::new(ErrorKind::Damaged, message).with_hint(hint));
        }
    }
    Ok(())
}
