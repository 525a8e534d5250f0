//! Extends a chain of backups at a fixed interval, until it is stopped.
//!
//! A feed keeps the changes of the keys. The chain starts with a full backup, whose manifest holds the positions
//! of its cut. Each incremental backup holds the changes from its parent's positions to those of a new cut. All
//! state is in the repository, so any machine can continue the chain.
//!
//! The feed is read continuously (`backlog.rs`), so a range needs to keep only the changes of an outage. A flush
//! ends the interval early: one backup stores the state just before it, and the next one follows at once.

mod backoff;
mod chain;
mod incremental;
mod overflow;

use crate::backlog::{Backlog, ExtendError};
use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupId, Manifest};
use crate::job::{Job, Kind};
use crate::{feed, full};
use backoff::{Backoff, LASTING_CHAIN};
use chain::Chain;
use futures_util::future::{LocalBoxFuture, select};
use incremental::Tail;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval, MissedTickBehavior};

/// The settings of [`follow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowOptions {
    /// The name of the feed, which [`feed_name`] derives from the repository.
    pub feed: String,
    /// The interval between two backups. It must not be zero.
    pub every: Duration,
    /// The time for which the feed keeps a change.
    pub keep: Duration,
    /// The size of the changes that the feed keeps in each range, in bytes.
    pub bytes_max: u64,
    /// The number of incremental backups after which a full one starts a new chain.
    pub full_after: u64,
    /// Whether to start with a full backup even if the repository has a chain to continue.
    pub is_new_chain: bool,
}

/// Something that [`follow`] reports while it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowEvent {
    /// The chain continues after this backup, which an earlier process has written.
    Continuing(BackupId),
    /// A full backup starts for the given reason.
    StartingChain(String),
    /// The chain cannot be continued for the given reason, so a full backup starts.
    ChainBroken(String),
    /// This backup is complete.
    Completed(Box<Manifest>),
    /// A backup has failed, and is tried again after the interval.
    Failed(Error),
}

/// Returns the name of the feed for the repository at the absolute `location`. The same repository always gets the
/// same feed, and an operator can recognize it.
pub fn feed_name(location: &str) -> String {
    feed::name("backup", location)
}

/// Writes a backup at each interval, and reports to `events`. Returns `Ok` when the job is stopped with an error of
/// the kind `Interrupted`. The feed stays, so that a later call can continue the chain.
///
/// # Errors
///
/// Fails at its start like [`create`](crate::create::create). Afterwards it reports failures and retries, and fails
/// only if another process takes over the repository, if the nodes belong to another cluster, or if they deny a
/// request.
pub fn follow<'a>(
    job: &'a Job,
    options: &'a FollowOptions,
    events: UnboundedSender<FollowEvent>,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(async move {
        let run = async {
            let cluster = job.stop.guard(job.check()).await?;
            let current = job.stop.guard(job.without_caches()).await?;
            let lock = job.lock(Kind::Follow, &cluster).await?;
            let mut follower = Follower {
                job: current,
                options,
                events,
                cluster,
                chain: None,
                tail: None,
                full: None,
                backoff: Backoff::default(),
            };
            let outcome = follower.run().await;
            // The job is stopped, so a full backup that is in progress only has to clean up.
            if let Some(full) = follower.full {
                let _ = full.await;
            }
            lock.release().await;
            outcome
        };
        match run.await {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            outcome => outcome,
        }
    })
}

/// The state of [`follow`].
struct Follower<'a> {
    /// The job, whose scope follows the changes of the tenants.
    job: Job,
    options: &'a FollowOptions,
    events: UnboundedSender<FollowEvent>,
    /// The ID of the cluster.
    cluster: String,
    /// The chain to extend, or `None` if a full backup is needed first.
    chain: Option<Chain>,
    /// The changes since the chain's newest backup, once they are being read.
    tail: Option<Tail>,
    /// The full backup that is in progress. The old chain grows meanwhile, so that no point in time is missing.
    full: Option<JoinHandle<Result<(Manifest, Backlog)>>>,
    backoff: Backoff,
}

impl Follower<'_> {
    /// Runs until the job is stopped, or fails at the start.
    async fn run(&mut self) -> Result<()> {
        let stop = self.job.stop.clone();
        stop.guard(self.add_feed(&self.job)).await?;
        if self.options.is_new_chain {
            self.start_chain("a new chain was requested".to_owned());
        } else {
            self.find_chain().await?;
        }
        let mut ticks = tokio::time::interval(self.options.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            stop.guard(self.until_due(&mut ticks)).await?;
            if let Err(error) = self.step().await {
                if error.kind() == ErrorKind::Denied {
                    stop.trigger(error.clone());
                }
                stop.check()?;
                self.report(FollowEvent::Failed(error));
            }
        }
    }

    /// Waits for the end of the interval, or for a flush.
    async fn until_due(&self, ticks: &mut Interval) -> Result<()> {
        let tick = pin!(ticks.tick());
        match &self.tail {
            Some(tail) => _ = select(tick, pin!(tail.flushed())).await,
            None => _ = tick.await,
        }
        Ok(())
    }

    /// Writes the backup of one interval.
    async fn step(&mut self) -> Result<()> {
        self.job.stop.guard(self.check_cluster()).await?;
        if self.full.as_ref().is_some_and(JoinHandle::is_finished)
            && let Err(error) = self.finish_full().await
        {
            self.report(FollowEvent::Failed(error));
        }
        self.job.stop.clone().guard(self.follow_tenants()).await?;
        if let Some(chain) = &mut self.chain
            && !self
                .job
                .stop
                .guard(chain.is_restorable(&self.job.repository))
                .await?
        {
            self.break_chain("a file of the chain is damaged or missing".to_owned());
        }
        self.extend().await?;
        if self.chain.is_some() {
            return Ok(());
        }
        if self.full.is_none() {
            if let Some(wait) = self.backoff.remaining(Instant::now()) {
                let message = format!(
                    "the next full backup must wait for {wait:.1?}, because the last ones have failed or their chains have ended early"
                );
                return Err(
                    Error::new(ErrorKind::Failed, message).with_hint("the earlier messages give the causes")
                );
            }
            self.job.stop.guard(self.add_feed(&self.job)).await?;
            self.spawn_full();
        }
        self.finish_full().await
    }

    /// Adds an incremental backup to the chain, if there is one, and starts a full backup if the chain is long.
    async fn extend(&mut self) -> Result<()> {
        let Some(chain) = &mut self.chain else {
            return Ok(());
        };
        let extend = async {
            let tail = Tail::after(&self.job, chain.newest(), self.tail.take()).await?;
            self.tail.insert(tail).extend(chain.newest()).await
        };
        match extend.await {
            Ok(manifest) => {
                chain.push(manifest.clone());
                let length = chain.incrementals();
                // A large flush may end the chain, which is then no reason to delay the next one.
                let mut tenants = manifest.contents.tenants.iter();
                let precedes_flush = manifest.contents.before_flush_from_ms.is_some()
                    || tenants.any(|tenant| tenant.before_flush_at_ms.is_some());
                self.report(FollowEvent::Completed(manifest.into()));
                if precedes_flush || length == LASTING_CHAIN.min(self.options.full_after) {
                    self.backoff = Backoff::default();
                }
                let may_start = self.full.is_none() && self.backoff.remaining(Instant::now()).is_none();
                if length >= self.options.full_after && may_start {
                    self.report(FollowEvent::StartingChain(format!(
                        "the chain has reached {length} incremental backups"
                    )));
                    self.spawn_full();
                }
            }
            Err(ExtendError::Broken(why)) => self.break_chain(why),
            Err(ExtendError::Failed(error)) => return Err(error),
        }
        Ok(())
    }

    /// Continues the newest chain in the repository, or arranges for a new one.
    async fn find_chain(&mut self) -> Result<()> {
        match self.job.stop.guard(Chain::find(&self.job.repository)).await? {
            Some(chain) if chain.has_recipients(self.job.encryption.recipients()) => {
                self.report(FollowEvent::Continuing(chain.newest().id.clone()));
                self.chain = Some(chain);
            }
            Some(_) => self.start_chain("the recipients have changed".to_owned()),
            None => self.start_chain("the repository has no chain that can be continued".to_owned()),
        }
        Ok(())
    }

    /// Abandons the chain, so that the next backup is a full one.
    fn start_chain(&mut self, why: String) {
        self.chain = None;
        self.report(FollowEvent::StartingChain(why));
    }

    /// Abandons a chain that cannot be continued.
    fn break_chain(&mut self, why: String) {
        self.chain = None;
        self.tail = None;
        self.report(FollowEvent::ChainBroken(why));
    }

    fn spawn_full(&mut self) {
        let job = self.job.clone();
        let cluster = self.cluster.clone();
        let events = self.events.clone();
        self.full = Some(tokio::spawn(async move {
            let (manifest, backlog) = full::start_chain(&job, &cluster).await?;
            let _ = events.send(FollowEvent::Completed(manifest.clone().into()));
            Ok((manifest, backlog))
        }));
    }

    /// Waits for the full backup that is in progress, and continues from it.
    async fn finish_full(&mut self) -> Result<()> {
        if let Some(full) = self.full.take() {
            let outcome = full.await.expect("the task of a full backup runs to its end");
            self.backoff.count(self.options.every, Instant::now());
            let (manifest, backlog) = outcome?;
            self.tail = Some(Tail::new(&manifest, backlog));
            self.chain = Some(Chain::new(manifest));
        }
        Ok(())
    }

    /// Stops the job if another cluster now responds at the same addresses, and connects to new nodes.
    async fn check_cluster(&self) -> Result<()> {
        let found = self.job.cluster_id().await?;
        if let Err(error) = self.job.check_source(&found, &self.job.source(&self.cluster)) {
            self.job.stop.trigger(error);
        }
        self.job.cluster.refresh().await;
        self.job.stop.check()
    }

    /// Adapts the scope and the feed if a tenant was removed, has become a cache, or is no longer one.
    ///
    /// The chain continues. Keys that join the scope have no position in it, so the next backup copies them.
    async fn follow_tenants(&mut self) -> Result<()> {
        // A full backup that is in progress needs the feed on all keys with which it has begun.
        if self.full.is_some() {
            return Ok(());
        }
        let job = self.job.without_caches().await?;
        if job.scope != self.job.scope {
            self.add_feed(&job).await?;
            self.job = job;
        }
        Ok(())
    }

    /// Adds the feed, or updates its settings.
    async fn add_feed(&self, job: &Job) -> Result<()> {
        let FollowOptions { keep, bytes_max, .. } = *self.options;
        let settings = feed::settings(job, self.options.feed.clone(), keep, bytes_max);
        feed::add(job, &settings).await
    }

    fn report(&self, event: FollowEvent) {
        // The backups matter more than their reports, so they continue without a receiver.
        let _ = self.events.send(event);
    }
}
