//! Replaces all keys of a follower with a new snapshot, after a change that its streams do not describe.
//!
//! A stream has no values for the keys that SWAPDB, MOVE or COPY bring into the imported databases, and no names for
//! those that one primary flushes. The streams of two primaries also have no common order while a slot moves. Reading
//! only the affected keys would give values from no known offset, on which later commands could take effect twice.
//! A snapshot has an offset.
//!
//! The checkpoint gets `Redo::CopyAgain` before the spool changes, and keeps it until the whole snapshot is durable
//! and checked. Only then are the cluster's keys deleted, so they survive if the source is lost meanwhile.

use super::receiver::ReceiverCount;
use super::spool::{BEGIN_AGAIN, Phase, Redo, SNAPSHOT, Spool, StreamProgress};
use super::streams::Streams;
use super::target::FencedTarget;
use crate::source::{Slots, Source, StreamPosition};
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use std::fs::File;
use std::time::Duration;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::{Instant, sleep};

/// The shortest time for which the slots must stay in place before a snapshot is requested.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The state that the repeated copies of one process share.
#[derive(Default)]
pub(super) struct Recopier {
    pub(super) receivers: ReceiverCount,
    /// The time that the last download has taken.
    download_time: Duration,
}

impl Recopier {
    /// Stores a new snapshot of `source`, and returns it. The caller must have dropped the earlier streams.
    pub(super) async fn download(
        &mut self,
        source: &Source,
        target: &FencedTarget,
        progress: &Progress,
    ) -> Result<NewSnapshot> {
        let shards = block_in_place(|| source.shards())?;
        let slots: Vec<Slots> = shards.into_iter().map(|shard| shard.slots).collect();
        loop {
            // pace: A resharding gives no signal at its end, and the source must not spend its time on snapshots.
            sleep(PAUSE_MIN.max(2 * self.download_time)).await;
            if self.receivers.is_zero() {
                break;
            }
        }
        let Redo::CopyAgain(old_ends) = target.checkpoint.redo.clone() else {
            unreachable!("only abandoned streams are replaced");
        };
        let check_source = || block_in_place(|| check_continuity(source, &slots, &old_ends));
        check_source()?;

        let started = Instant::now();
        progress.reset();
        let source = source.clone();
        let spool = target.spool.clone();
        let receivers = self.receivers.clone();
        let progress = progress.clone();
        let download = spawn_blocking(move || store_snapshot(&source, &spool, &receivers, &progress));
        let outcome = download.await.expect("the download runs to its end");
        self.download_time = started.elapsed();
        let (streams, starts) = outcome?;
        // A primary may have restarted between the first check and the request for its snapshot.
        check_source()?;

        let ends = (0..starts.len()).map(|index| target.spool.shard(index).snapshot_end());
        let ends = ends.collect::<Result<_>>()?;
        Ok(NewSnapshot {
            streams,
            starts,
            ends,
        })
    }
}

/// A durable snapshot that the checkpoint does not describe yet.
pub(super) struct NewSnapshot {
    streams: Streams,
    starts: Vec<StreamProgress>,
    /// The `Spool::snapshot_end` of each file.
    pub(super) ends: Vec<(u64, [u8; 8])>,
}

impl NewSnapshot {
    /// Prepares the checkpoint for the copy of this snapshot, and returns the streams that follow it.
    pub(super) fn adopt(self, target: &mut FencedTarget) -> Result<Streams> {
        target.runner.is_sharded = self.starts.len() > 1;
        let checkpoint = &mut target.checkpoint;
        checkpoint.snapshot_ends = self.ends;
        checkpoint.streams = self.starts;
        checkpoint.windows = 0;
        checkpoint.copied_keys = 0;
        checkpoint.skipped_writes = 0;
        checkpoint.redo = Redo::Nothing;
        // A follower that is preparing has not raised its fence yet.
        if checkpoint.phase != Phase::Preparing {
            target.save(Phase::Copying)?;
        }
        Ok(self.streams)
    }
}

/// Stores a durable snapshot of each shard, and returns the streams with their starts. This blocks the thread.
fn store_snapshot(
    source: &Source,
    spool: &Spool,
    receivers: &ReceiverCount,
    progress: &Progress,
) -> Result<(Streams, Vec<StreamProgress>)> {
    let (streams, starts) = Streams::begin(source, spool, receivers, progress)?.ok_or_else(|| {
        let message = format!(
            "the source {} has become a replica, or refuses PSYNC",
            source.name()
        );
        Error::new(ErrorKind::Conflict, message).with_hint("repeat the command with the URL of its primary")
    })?;
    for index in 0..starts.len() {
        spool
            .shard(index)
            .with(SNAPSHOT, |path| File::open(path)?.sync_all())?;
    }
    Ok((streams, starts))
}

/// Fails unless the source still has these `slots`, none of which is moving, and has all writes up to the `old_ends` of
/// the abandoned streams. The snapshot of a server that has restarted without some keys would delete their only copy.
fn check_continuity(source: &Source, slots: &[Slots], old_ends: &[StreamPosition]) -> Result<()> {
    let mut ends: Vec<StreamPosition> = Vec::new();
    for shard in source.shards_with(slots)? {
        ends.extend(shard.connect()?.history_ends()?);
    }
    let is_continued = |old: &StreamPosition| {
        ends.iter()
            .any(|end| end.history == old.history && end.offset >= old.offset)
    };
    // A primary that a resharding has emptied looks like one that was lost with its keys, so neither may be missing.
    if old_ends.iter().all(is_continued) {
        return Ok(());
    }
    let message = format!(
        "cannot copy the keys again, because a primary of the source {} has restarted or was replaced, or has no slots left",
        source.name()
    );
    Err(Error::new(ErrorKind::Conflict, message).with_hint(format!(
        "if the source still has its keys, {BEGIN_AGAIN}; otherwise keep the copy with `flotilla import finish --force`"
    )))
}
