//! Follows a source without PSYNC, by copying each key again that a keyspace notification names.
//!
//! Nothing is stored for a change, and a key that changes often is copied once in each round. So a slow
//! cluster makes the rounds longer, but builds no backlog.
//!
//! Notifications can be lost, so they only keep the final work small. The proof is a comparison of all keys,
//! which copies those again that differ. `import finish` always makes it. It also runs in the background
//! after a known gap, such as a restart of the follower.
//!
//! A comparison proves nothing about a key that is written after it was compared. So `import finish` repeats
//! the comparison if the source has counted a change meanwhile, or counts none. That counter also moves for
//! harmless reasons, such as a write to another database, so a comparison that finds no difference is always
//! the last one.

use super::control::POLL_INTERVAL;
use super::finish::{FinishRequest, Halt, check_left_behind};
use super::late::LateWrites;
use super::spool::BEGIN_AGAIN;
use super::target::FencedTarget;
use crate::compare::{Comparison, Depth, Difference, RECHECKS, Verdict};
use crate::source::{KeyReader, ObservedWrites, Source, Subscription};
use bytes::Bytes;
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

/// The number of keys and the size of their values at which they are written to the cluster.
const COMMIT_KEYS: usize = 2048;
const COMMIT_BYTES: usize = 8 << 20;

/// The shortest time between the starts of two rounds, which limits the copies of a busy key.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The interval at which the connections and the shards are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest time between two replacements of the connections.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// The time without writes after which a source that was written during the comparison counts as stopped, and
/// the number of such periods that a finish waits for.
const QUIET_TIME: Duration = Duration::from_millis(300);
const QUIET_ATTEMPTS: usize = 5;

/// The number of comparisons after which a finish gives up, if each has found keys to copy.
const COMPARISONS_MAX: usize = 3;

/// The warning for changes that the source has counted, and that no compared key has shown.
const UNSEEN_CHANGES: &str = "the source has counted changes during the comparison, although no key differed; \
    check with CLIENT LIST that no application still writes the moved keys there";

/// The advice for a replica whose primary cannot be queried.
const REACH_PRIMARY: &str = "the keys stay fenced, and equal those of the replica; let the follower reach the \
    primary, and repeat this command; if the replica has all writes, stop the follower and add --force";

/// The warning that a follower shows before it uses this method.
pub(super) const METHOD_WARNING: &str = "the source is a replica or refuses PSYNC, so the follower relies on its \
    keyspace notifications (notify-keyspace-events EA); they can be lost, so `flotilla import finish` will compare \
    all keys, which makes the switch longer";

/// The connections to the source, and the keys that must be copied again.
pub(super) struct Subscriber {
    source: Source,
    subscription: Subscription,
    reader: KeyReader,
    /// The time at which the reader has last checked the shards.
    checked: Instant,
    /// The rest of the current round, by the databases of the source.
    round: VecDeque<(u16, Bytes)>,
    /// The writes that the last call of `copy_all` has covered.
    copied: ObservedWrites,
}

impl Subscriber {
    /// Continues with `subscription`, which has seen all changes since the keys were copied. Without one, it
    /// subscribes again.
    fn open(
        source: &Source,
        subscription: Option<Subscription>,
        target: &FencedTarget,
    ) -> Result<Subscriber> {
        let subscription = match subscription {
            Some(subscription) => subscription,
            None => Subscription::open(source, target.settings)?,
        };
        let mut reader = KeyReader::open(source)?.able()?;
        reader.check_current()?;
        Ok(Subscriber {
            source: source.clone(),
            subscription,
            reader,
            checked: Instant::now(),
            round: VecDeque::new(),
            copied: ObservedWrites::default(),
        })
    }

    /// Copies changed keys until `import finish` succeeds. Returns the subscription, and the writes that the
    /// cluster has. A given `subscription` must have begun before the snapshot.
    pub(super) async fn follow(
        source: &Source,
        mut subscription: Option<Subscription>,
        target: &mut FencedTarget,
        progress: &Progress,
    ) -> Result<(Subscription, ObservedWrites)> {
        let mut last_replaced: Option<Instant> = None;
        loop {
            let has_gap = subscription.is_none();
            let opened = block_in_place(|| Subscriber::open(source, subscription.take(), target));
            target.spool.report_link(0, opened.as_ref().err());
            let mut subscriber = opened?;
            match subscriber.run(has_gap, target, progress).await {
                Ok(true) => return Ok((subscriber.subscription, subscriber.copied)),
                Ok(false) => (target.warn)("some notifications are lost, so all keys are compared again"),
                // A connection that was only dropped is replaced before `import finish` can notice it.
                Err(error) if error.kind() == ErrorKind::CannotConnect => {
                    (target.warn)(&format!("{error}; reconnecting"));
                    target.commit().await?;
                }
                Err(error) => return Err(error),
            }
            if let Some(time) = last_replaced {
                // pace: A source that drops every connection must not get new ones without a pause.
                sleep(RECONNECT_INTERVAL.saturating_sub(time.elapsed())).await;
            }
            last_replaced = Some(Instant::now());
        }
    }

    /// Copies changed keys. Returns `true` once `import finish` has succeeded, and `false` if the
    /// subscription must be replaced. With `has_gap`, it also compares all keys.
    async fn run(&mut self, has_gap: bool, target: &mut FencedTarget, progress: &Progress) -> Result<bool> {
        let mut background = None;
        if has_gap {
            background = Some(self.compare_all(target, true, &Progress::default()).await?);
        }
        let mut answered = None;
        let mut next_round = Instant::now();
        loop {
            if let Some(mut request) = FinishRequest::poll(&target.spool, &mut answered) {
                self.reader.is_paced = false;
                let outcome = Box::pin(self.verify(target, &mut request)).await;
                self.reader.is_paced = true;
                if request.respond(outcome)? {
                    return Ok(true);
                }
            }
            if self.subscription.has_gap() {
                return Ok(false);
            }
            self.check_when_due()?;
            if self.round.is_empty() && next_round <= Instant::now() {
                self.round.extend(self.subscription.take());
                next_round = Instant::now() + ROUND_INTERVAL;
            }
            if !self.round.is_empty() {
                self.copy_some(target, progress).await?;
            } else if background.is_none() {
                // pace: The request to finish and the changed keys are polled.
                sleep(POLL_INTERVAL).await;
            }
            if let Some(comparison) = &mut background {
                match comparison.next().await? {
                    Some(differences) => self.enqueue(differences),
                    None => background = None,
                }
            }
        }
    }

    /// Checks the shards from time to time, which also keeps the source from closing the reader as idle.
    fn check_when_due(&mut self) -> Result<()> {
        if self.checked.elapsed() >= CHECK_INTERVAL {
            block_in_place(|| self.reader.check_current())?;
            self.checked = Instant::now();
        }
        Ok(())
    }

    fn enqueue(&mut self, differences: Vec<Difference>) {
        let keys = differences
            .into_iter()
            .map(|difference| (difference.database, difference.name));
        self.round.extend(keys);
    }

    /// Copies the next keys of the round, as many as suit one commit.
    async fn copy_some(&mut self, target: &mut FencedTarget, progress: &Progress) -> Result<()> {
        let mut states = Vec::new();
        let mut bytes = 0;
        while states.len() < COMMIT_KEYS
            && bytes < COMMIT_BYTES
            && let Some(&(database, _)) = self.round.front()
        {
            let batch = self.round.iter().take(self.reader.batch_keys);
            let count = batch.take_while(|(other, _)| *other == database).count();
            let names: Vec<Bytes> = self.round.drain(..count).map(|(_, name)| name).collect();
            let values = block_in_place(|| self.reader.dump(database, &names))?;
            for (name, value) in names.into_iter().zip(values) {
                bytes += value.as_ref().map_or(0, |value| value.payload.len());
                states.push((database, name, value));
            }
        }
        progress.add(bytes as u64, states.len() as u64);
        target.checkpoint.waiting_keys = (self.round.len() + self.subscription.waiting_keys()) as u64;
        Box::pin(target.overwrite(states)).await
    }

    /// Copies the rest of the round and all keys that have changed so far.
    async fn copy_all(&mut self, target: &mut FencedTarget, request: &mut FinishRequest) -> Result<(), Halt> {
        self.copied = self.subscription.writes();
        self.round.extend(self.subscription.take());
        while !self.round.is_empty() {
            request.tick()?;
            self.copy_some(target, &Progress::default()).await?;
        }
        Ok(())
    }

    /// Starts a comparison of all keys. Fails if the source seems to have lost its keys, because copying the
    /// differences would then delete their only copy.
    async fn compare_all(
        &self,
        target: &mut FencedTarget,
        is_paced: bool,
        progress: &Progress,
    ) -> Result<Comparison> {
        let mut reader = block_in_place(|| KeyReader::open(&self.source))?;
        let processes = reader.processes.clone();
        reader.is_paced = is_paced;
        let mut comparison =
            Comparison::start(&target.cluster, reader, target.settings, Depth::All, progress).await?;
        comparison.allows_later_deadlines = false;
        let counts = comparison.verdict.counts.values();
        let in_source: u64 = counts.clone().map(|count| count.source).sum();
        let in_cluster: u64 = counts.map(|count| count.cluster).sum();
        if processes != target.checkpoint.processes && 2 * in_source < in_cluster {
            let message = format!(
                "the source has restarted or failed over, and has {in_source} keys, but the copy has {in_cluster}"
            );
            let hint = format!(
                "if it has lost keys, keep the copy with `flotilla import finish --force`; otherwise {BEGIN_AGAIN}"
            );
            return Err(Error::new(ErrorKind::Conflict, message).with_hint(hint));
        }
        target.checkpoint.processes = processes;
        Ok(comparison)
    }

    /// Gives the cluster the final state of the source, and returns the verdict of the last comparison.
    async fn verify(
        &mut self,
        target: &mut FencedTarget,
        request: &mut FinishRequest,
    ) -> Result<Verdict, Halt> {
        block_in_place(|| self.source.check_not_replaced()).map_err(Halt::Refused)?;
        // If the primary is out of reach, the keys are still repaired, because only a forced finish remains.
        let caught_up = match block_in_place(|| self.source.await_primary()) {
            Err(error) if error.kind() == ErrorKind::Conflict => return Err(Halt::Refused(error)),
            outcome => outcome,
        };
        let mut comparisons = 0;
        loop {
            let counter = block_in_place(|| self.reader.change_counter())?;
            let writes = self.subscription.writes().others;
            let (mut verdict, repaired) = self.repair_all(target, request).await?;
            comparisons += 1;
            if verdict.error().is_none() {
                caught_up
                    .clone()
                    .map_err(|error| Halt::Refused(error.with_hint(REACH_PRIMARY)))?;
                block_in_place(|| self.source.await_primary()).map_err(Halt::Refused)?;
            }
            self.await_quiet(writes, target, request).await?;
            if repaired.is_some() {
                // pace: A short comparison could otherwise fall between two writes of an application.
                sleep(QUIET_TIME).await;
            }
            let later = block_in_place(|| self.reader.change_counter())?;
            if verdict.error().is_some() || (counter.is_some() && later == counter) {
                return Ok(verdict);
            }
            let Some(difference) = repaired else {
                verdict
                    .warnings
                    .extend(counter.map(|_| UNSEEN_CHANGES.to_owned()));
                return Ok(verdict);
            };
            if comparisons == COMPARISONS_MAX {
                return Err(still_written(&difference.to_string()));
            }
        }
    }

    /// Compares all keys, and copies those again that differ. Returns the verdict, and one of the copied
    /// keys.
    async fn repair_all(
        &mut self,
        target: &mut FencedTarget,
        request: &mut FinishRequest,
    ) -> Result<(Verdict, Option<Difference>), Halt> {
        self.copy_all(target, request).await?;
        let mut writes = self.copied.others;
        let mut repaired = None;
        let start = self.compare_all(target, false, &request.progress);
        let mut comparison = start.await.map_err(Halt::Refused)?;
        check_left_behind(target, &comparison.verdict)?;
        while !comparison.verdict.is_full()
            && let Some(mut differences) = comparison.next().await.map_err(Halt::Refused)?
        {
            request.tick()?;
            self.check_when_due()?;
            // A source that is still in use is refused now, because its writes would slow every batch down.
            if self.subscription.writes().others != writes {
                self.await_quiet(writes, target, request).await?;
                writes = self.copied.others;
            }
            repaired = repaired.or_else(|| differences.first().cloned());
            for _ in 0..RECHECKS {
                if !differences.is_empty() {
                    self.enqueue(differences.clone());
                    self.copy_all(target, request).await?;
                    differences = comparison.recheck(&differences).await.map_err(Halt::Refused)?;
                }
            }
            comparison.verdict.differences.extend(differences);
        }
        Ok((comparison.verdict, repaired))
    }

    /// Copies changed keys until no further write is announced, beginning with the count `writes`. Keys that
    /// were copied at different moments fit together only if the source has stopped changing.
    async fn await_quiet(
        &mut self,
        mut writes: u64,
        target: &mut FencedTarget,
        request: &mut FinishRequest,
    ) -> Result<(), Halt> {
        for _ in 0..QUIET_ATTEMPTS {
            self.copy_all(target, request).await?;
            if self.copied.others == writes {
                return Ok(());
            }
            writes = self.copied.others;
            // pace: A source that has stopped changing gives no signal.
            sleep(QUIET_TIME).await;
        }
        Err(still_written(&format!("it has run `{}`", describe(&self.copied))))
    }
}

/// Returns the refusal for a source that keeps changing, as `evidence` shows.
fn still_written(evidence: &str) -> Halt {
    let message = format!("the source is still being written: {evidence}");
    let hint = "the keys stay fenced; stop all writes to the source, and repeat this command";
    Halt::Refused(Error::new(ErrorKind::Conflict, message).with_hint(hint))
}

/// Returns the event and the key of the last of `writes`.
fn describe(writes: &ObservedWrites) -> String {
    let (event, key) = &writes.last;
    format!("{} {:.100}", event.escape_ascii(), key.escape_ascii().to_string())
}

/// Counts the changes that `subscription` reports after `seen` and until `deadline` in `late`. It ends early
/// if the source stops.
pub(super) async fn watch(
    subscription: &Subscription,
    mut seen: ObservedWrites,
    deadline: Instant,
    late: &mut LateWrites,
    warn: fn(&str),
) {
    if seen.others + seen.deletions == 0 {
        warn("the source has sent no notification so far, so late writes may not be reported");
    }
    while Instant::now() < deadline {
        let has_gap = subscription.has_gap();
        let writes = subscription.writes();
        late.deletions += writes.deletions - seen.deletions;
        if writes.others > seen.others {
            late.add(writes.others - seen.others, &describe(&writes), warn);
        }
        seen = writes;
        if has_gap {
            return warn("the notifications of the source have ended; further late writes are not reported");
        }
        // pace: Late writes are only reported, so they need no faster reaction.
        sleep(POLL_INTERVAL).await;
    }
}
