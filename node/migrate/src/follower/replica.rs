//! Follows a source that offers PSYNC, by applying the commands of all its shards.
//!
//! No key belongs to two shards, so their streams need no common order.
//!
//! To finish, the follower applies each stream up to the end that its primary reports, and then makes the
//! quick comparison. A difference is a fault, so it keeps the fence. Different consumer groups are only a
//! warning, because Redis does not replicate all their changes.

use super::batch::{CommandQueue, describe};
use super::control::POLL_INTERVAL;
use super::dialect::{Meaning, meaning};
use super::finish::{FinishRequest, Halt, check_left_behind};
use super::late::{Deletions, LateWrites};
use super::streams::{Streams, open_queues};
use super::target::FencedTarget;
use crate::compare::{Comparison, Depth, Difference, Mismatch, RECHECKS, Verdict};
use crate::source::{KeyReader, Shard, Source, StreamPosition};
use flotilla_backup::{Progress, Result};
use std::time::Duration;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

/// The number of streams whose different groups are named.
const GROUP_WARNINGS_MAX: usize = 20;

/// The shortest time between two queries of the source's expirations.
const SETTLE_INTERVAL: Duration = Duration::from_secs(1);

/// The application of the streams to the target.
pub(super) struct Replica<'f> {
    target: &'f mut FencedTarget,
    streams: &'f mut Streams,
    queues: Vec<CommandQueue>,
    progress: &'f Progress,
}

impl<'f> Replica<'f> {
    /// Continues at the checkpoint of `target`.
    pub(super) fn open(
        target: &'f mut FencedTarget,
        streams: &'f mut Streams,
        progress: &'f Progress,
    ) -> Result<Replica<'f>> {
        Ok(Replica {
            queues: open_queues(&target.spool, &target.checkpoint)?,
            target,
            streams,
            progress,
        })
    }

    /// Applies commands until `import finish` succeeds. Without a `source`, it applies those that the spool
    /// has.
    pub(super) async fn follow(&mut self, source: Option<&Source>) -> Result<()> {
        let mut answered = None;
        loop {
            let received = self.streams.received(self.target.warn)?;
            let limits: Vec<u64> = received.iter().map(|end| end.offset).collect();
            let is_busy = self.apply(&limits).await?;
            let Some(source) = source else {
                if is_busy {
                    continue;
                }
                return Ok(());
            };
            if let Some(mut request) = FinishRequest::poll(&self.target.spool, &mut answered) {
                let outcome = Box::pin(self.verify(source, &mut request)).await;
                if request.respond(outcome)? {
                    return Ok(());
                }
            } else if !is_busy {
                // pace: The request to finish is polled, and the pause lets a larger batch arrive.
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Applies one batch of each stream, which it reads up to its offset in `limits`. Returns `true` if there
    /// was a command.
    async fn apply(&mut self, limits: &[u64]) -> Result<bool> {
        let mut is_busy = false;
        for (index, queue) in self.queues.iter_mut().enumerate() {
            if queue.fill(limits[index])? {
                let before = self.target.checkpoint.offset();
                self.target.apply(index, &mut queue.parser.commands).await?;
                self.progress.add(self.target.checkpoint.offset() - before, 0);
                is_busy = true;
            }
        }
        Ok(is_busy)
    }

    /// Applies all commands that the source has run so far.
    async fn catch_up(&mut self, source: &Source, request: &mut FinishRequest) -> Result<(), Halt> {
        let slots = self.target.checkpoint.slots();
        let ask = || -> Result<Vec<StreamPosition>> {
            let end_of = |shard: &Shard| -> Result<StreamPosition> { shard.connect()?.stream_end() };
            source.shards_with(&slots)?.iter().map(end_of).collect()
        };
        // The goals are read later, so every expiry that remains in a stream is counted after this.
        self.streams.expirations = block_in_place(|| source.expirations());
        let mut goals = block_in_place(ask).map_err(Halt::Refused)?;
        loop {
            request.tick()?;
            let received = self.streams.received(self.target.warn)?;
            let mut limits = Vec::new();
            let mut is_reached = true;
            let mut has_failed_over = false;
            for ((goal, end), applied) in goals.iter().zip(&received).zip(&self.target.checkpoint.streams) {
                let is_applied = goal.history == end.history && goal.offset <= applied.offset;
                // A queue ends between two transactions, so it is emptied but not filled once its goal is
                // reached.
                limits.push(if is_applied { 0 } else { end.offset });
                is_reached &= is_applied;
                has_failed_over |= goal.history != end.history;
            }
            if !self.apply(&limits).await? {
                if is_reached {
                    return Ok(());
                }
                // pace: The commands are on their way, or a receiver is about to reconnect.
                sleep(POLL_INTERVAL).await;
            }
            if has_failed_over {
                goals = block_in_place(ask).map_err(Halt::Refused)?;
            }
        }
    }

    /// Catches up with the source, and compares the cluster with it.
    async fn verify(&mut self, source: &Source, request: &mut FinishRequest) -> Result<Verdict, Halt> {
        self.catch_up(source, request).await?;
        let open = || source.check_not_replaced().and_then(|()| KeyReader::open(source));
        let mut reader = block_in_place(open).map_err(Halt::Refused)?;
        reader.is_paced = false;
        let settings = self.target.settings;
        // Later commands may have carried the effect of a skipped one to any other key.
        let depth = if self.target.checkpoint.skipped_writes > 0 {
            Depth::All
        } else {
            Depth::Sample
        };
        let start = Comparison::start(&self.target.cluster, reader, settings, depth, &request.progress);
        let mut comparison = start.await.map_err(Halt::Refused)?;
        check_left_behind(self.target, &comparison.verdict)?;
        if depth == Depth::Sample {
            comparison.include(&self.target.runner.conditional_keys);
        }
        let is_of_groups = |difference: &Difference| difference.mismatch == Mismatch::Groups;
        let mut groups = Vec::new();
        while !comparison.verdict.is_full()
            && let Some(mut differences) = comparison.next().await.map_err(Halt::Refused)?
        {
            request.tick()?;
            for _ in 0..RECHECKS {
                // The source may have changed a key since, if only because it has expired.
                if !differences.iter().all(is_of_groups) {
                    self.catch_up(source, request).await?;
                    differences = comparison.recheck(&differences).await.map_err(Halt::Refused)?;
                }
            }
            groups.extend(differences.extract_if(.., |difference| is_of_groups(difference)));
            comparison.verdict.differences.extend(differences);
        }
        let warnings = groups.iter().take(GROUP_WARNINGS_MAX);
        let warnings =
            warnings.map(|difference| format!("{difference}, which Redis does not replicate exactly"));
        comparison.verdict.warnings.extend(warnings);
        Ok(comparison.verdict)
    }

    /// Counts the commands that the source runs until `deadline` in `late`. It ends early if the source
    /// stops.
    pub(super) async fn watch(
        &mut self,
        source: Option<&Source>,
        deadline: Instant,
        late: &mut LateWrites,
    ) -> Result<()> {
        let warn = self.target.warn;
        let mut selected: Vec<u16> = self
            .target
            .checkpoint
            .streams
            .iter()
            .map(|stream| stream.selected)
            .collect();
        let mut deletions = Deletions::default();
        let mut settled_count = 0;
        let mut next_query = Instant::now();
        loop {
            let (ends, problem) = self.streams.state();
            for (index, queue) in self.queues.iter_mut().enumerate() {
                while queue.fill(ends[index].offset)?
                    && let Some(command) = queue.parser.commands.pop_front()
                {
                    match meaning(&command.words, selected[index], &self.target.settings) {
                        Meaning::Nothing => {}
                        Meaning::Select(database) => selected[index] = database,
                        _ if deletions.add(&command.words, late) => {}
                        _ => late.add(1, &describe(&command), warn),
                    }
                }
            }
            let is_over = deadline <= Instant::now();
            if deletions.count > settled_count
                && (is_over || problem.is_some() || next_query <= Instant::now())
            {
                settled_count = deletions.count;
                next_query = Instant::now() + SETTLE_INTERVAL;
                if let Some(earlier) = &self.streams.expirations
                    && let Some(counts) = block_in_place(|| source?.expirations())
                    && let Some(expirations) = counts.since(earlier)
                {
                    deletions.settle(expirations, late, warn);
                }
            }
            if let Some(problem) = problem {
                warn(&format!("{problem}; further late writes are not reported"));
                return Ok(());
            } else if is_over {
                return Ok(());
            }
            // pace: Late writes are only reported, so they need no faster reaction.
            sleep(POLL_INTERVAL).await;
        }
    }
}
