//! Replaces all keys of a follower with a new snapshot, after a change that its streams do not describe.
//!
//! A stream has no values for the keys that SWAPDB, MOVE or COPY bring into the imported databases, and no names for
//! those that one primary flushes. The streams of two primaries also have no common order while a slot moves. Reading
//! only the affected keys would give values from no known offset, on which later commands could take effect twice.
//! A snapshot has an offset.
//!
//! The checkpoint gets `Redo::CopyAgain` before the spool changes, and keeps it until the whole snapshot is durable.
//! Only then are the cluster's keys deleted, so they survive if the source is lost meanwhile.

use super::receiver::ReceiverCount;
use super::spool::{BEGIN_AGAIN, HISTORY, Phase, Redo, SNAPSHOT, Spool, StreamProgress};
use super::streams::Streams;
use super::target::FencedTarget;
use crate::source::{Slots, Source};
use crate::{Error, ErrorKind, Progress, Result};
use std::collections::BTreeSet;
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
    /// Stores a new snapshot of `source`, and prepares the checkpoint for its copy. Returns the streams that follow
    /// it. The caller must have dropped the earlier streams.
    pub(super) async fn download(
        &mut self,
        source: &Source,
        target: &mut FencedTarget,
        progress: &Progress,
    ) -> Result<Streams> {
        let shards = block_in_place(|| source.shards())?;
        let slots: Vec<Slots> = shards.into_iter().map(|shard| shard.slots).collect();
        loop {
            // pace: A resharding gives no signal at its end, and the source must not spend its time on snapshots.
            sleep(PAUSE_MIN.max(2 * self.download_time)).await;
            if self.receivers.is_zero() {
                break;
            }
        }
        let old_shards = target.checkpoint.streams.len();
        block_in_place(|| check_continuity(source, &slots, &target.spool, old_shards))?;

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

        let ends = (0..starts.len()).map(|index| target.spool.shard(index).snapshot_end());
        target.checkpoint.snapshot_ends = ends.collect::<Result<_>>()?;
        target.runner.is_sharded = starts.len() > 1;
        let checkpoint = &mut target.checkpoint;
        checkpoint.streams = starts;
        checkpoint.windows = 0;
        checkpoint.copied_keys = 0;
        checkpoint.skipped_writes = 0;
        checkpoint.redo = Redo::Nothing;
        // A follower that is preparing has not raised its fence yet.
        if checkpoint.phase != Phase::Preparing {
            target.save(Phase::Copying)?;
        }
        Ok(streams)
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

/// Fails unless the source still has these `slots`, none of which is moving, and continues the histories of the spool's
/// `old_shards`. The snapshot of a server that has restarted without its keys would delete their only copy.
fn check_continuity(source: &Source, slots: &[Slots], spool: &Spool, old_shards: usize) -> Result<()> {
    let mut histories = BTreeSet::new();
    for shard in source.shards_with(slots)? {
        histories.extend(shard.connect()?.histories()?);
    }
    let mut continued = 0;
    for index in 0..old_shards {
        continued += usize::from(histories.contains(&spool.shard(index).load::<String>(HISTORY)?));
    }
    // A resharding may have removed primaries.
    if continued >= old_shards.min(slots.len()) {
        return Ok(());
    }
    let message = format!(
        "cannot copy the keys again, because a primary of the source {} has restarted or was replaced",
        source.name()
    );
    Err(Error::new(ErrorKind::Conflict, message).with_hint(format!(
        "if the source still has its keys, {BEGIN_AGAIN}; otherwise keep the copy with `flotilla import finish --force`"
    )))
}
