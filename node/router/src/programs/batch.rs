//! Runs the programs of one batch in order, and makes them take effect together.
//!
//! The first program may use all its time and all limits. A later one that is slow or exceeds a limit is *deferred*
//! together with those behind it, and becomes the first of the next batch. If a range does not answer, all programs return
//! to the queue, which parks those that need it. So no program fails because of another.
//!
//! If another node has delegated the batch, it has a short deadline, stays in one range, and gets only one `Install`.
//! An inline batch gets one attempt, which ends where it would have to wait.

use super::job::{Environment, Limit};
use super::limits::{
    BATCH_BYTES_SOFT, BATCH_TIME_SOFT, BATCH_WAIT_SOFT, DELEGATED_REPLIES_BYTES_MAX, FETCH_PATIENCE,
    FETCHED_KEYS_MAX, INLINE_PROGRAM_TIME_MAX, LATER_PROGRAM_TIME_MAX,
};
use super::memory::Memory;
use super::pacer::Pacer;
use super::pending::{PROGRAM_SOURCE, Pending};
use super::prefetch_run::FIRST_ROUND_TRIPS;
use super::queue::{Entry, halve_mixing, is_mixed};
use super::remote::{Fault, RemoteRows, Timing};
use super::reservations::Reservations;
use super::unconfirmed::UnconfirmedReads;
use super::{Runner, indexing};
use crate::service::delegation::{Delegation, Ending};
use crate::service::marker::Repetition;
use crate::service::{Kind, Request, Service, Source, Target};
use crate::sharing::UserLoad;
use bytes::Bytes;
use flotilla_kv::answer::is_failed;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::limits::PARTICIPANT_KEYS_MAX;
use flotilla_kv::notices::News;
use flotilla_kv::program::{Allowance, BulkSizes, Workspace};
use flotilla_kv::{Answer, Command, Slice};
use flotilla_range::journal::Journal;
use multiraft::{Outcome, Refusal};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The most reads with which a batch that holds reservations checks its versions. An `Install` checks more ranges faster.
const RESERVED_VERSION_READS_MAX: usize = 4;
/// The least time that a batch gets to install its changes, even beyond its deadline. With less, its outcome would
/// often be unknown.
pub(super) const INSTALL_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The time in which the first `Install` that sets a short time to live must reach its logs. Slow disks and links get more
/// time in the following attempts.
const INSTALL_DELAY_MAX: Duration = Duration::from_millis(150);

/// The number of conflicts after which a script gives up the keys that its prefetch runs have found.
const PREFETCHED_RETRIES_MAX: u64 = 4;

/// The number of times that a program which has passed or staged many rows gets a new deadline.
const LONG_RETRIES_MAX: u64 = 3;

/// The result of a batch.
pub(super) struct BatchResult {
    /// The number of programs that were finished.
    pub(super) finished: u64,
    pub(super) has_succeeded: bool,
    /// The number of attempts that another writer has ended.
    pub(super) retries: u64,
    pub(super) deferred: Vec<Entry>,
    /// A key in a range that has not answered.
    pub(super) stalled_at: Option<Bytes>,
}

/// The steps that remain when the programs of an inline batch have run.
pub(super) struct Conclusion {
    /// The reads that must be confirmed first, if any.
    pub(super) unconfirmed: Option<UnconfirmedReads>,
    /// The encoded `Install`, unless the programs have changed nothing.
    pub(super) install: Option<Bytes>,
    /// The time within which the `Install` must reach its logs, if it has such a limit.
    pub(super) delay_max: Option<Duration>,
    pub(super) source: Source,
    /// The holder of the reservations that the caller must release.
    pub(super) holder: Option<u64>,
}

/// Runs `jobs` with the memory and the cores of `user`, and finishes or defers each of them. If another node has
/// delegated them, the batch ends that node's write.
pub(super) fn run(
    runner: &Arc<Runner>,
    user: &Arc<UserLoad>,
    jobs: Vec<Entry>,
    delegation: Option<Delegation>,
) -> BatchResult {
    let memory = runner.memory(user.clone());
    let pacer = Pacer::new(&runner.memory.sharing, user);
    let mut batch = Batch {
        round_trips_max: delegation.is_none().then_some(FIRST_ROUND_TRIPS),
        delegation,
        ..Batch::new(runner, (&memory, &pacer), jobs)
    };
    let result = batch.repeat().map_err(|outcome| batch.explain(outcome));
    // If the delegation is still here, no `Install` was proposed, so the other node may run the programs again.
    if let Some(delegation) = batch.delegation.take() {
        let answer = match &result {
            Ok(()) if !batch.jobs.is_empty() => {
                Answer::Values(batch.replies().into_iter().map(Some).collect())
            }
            // A limit has stopped the first program, or it needs its own node.
            Err(Outcome::Answered(answer)) if !is_failed(answer) => Answer::Values(Vec::new()),
            Ok(()) | Err(_) => Answer::Nil,
        };
        (delegation.end)(Ending::Answer(answer.encode()));
    }

    let finished = batch
        .jobs
        .iter()
        .filter(|entry| entry.job.program.is_counted())
        .count() as u64;
    batch
        .jobs
        .into_iter()
        .for_each(|entry| entry.job.program.finish(result.clone()));
    BatchResult {
        finished,
        has_succeeded: result.is_ok(),
        retries: batch.retries,
        deferred: batch.deferred,
        stalled_at: batch.stalled_at,
    }
}

/// Runs `jobs` once without waiting, and starts none of them after `until`. Returns those that have run, those that were
/// deferred, and the steps that remain. Without such steps, nothing has taken effect and all programs need a thread.
pub(super) fn run_inline(
    runner: &Arc<Runner>,
    jobs: Vec<Entry>,
    until: Instant,
) -> (Vec<Entry>, Vec<Entry>, Option<Conclusion>) {
    let user = jobs[0].user.clone();
    let memory = runner.memory(user.clone());
    let pacer = Pacer::new(&runner.memory.sharing, &user);
    let mut batch = Batch {
        inline_until: Some(until),
        ..Batch::new(runner, (&memory, &pacer), jobs)
    };
    let conclusion = batch.attempt_inline();
    (batch.jobs, batch.deferred, conclusion)
}

struct Batch<'b> {
    runner: &'b Arc<Runner>,
    service: &'b dyn Service,
    memory: &'b Memory,
    pacer: &'b Pacer<'b>,
    jobs: Vec<Entry>,
    deferred: Vec<Entry>,
    /// The write of the node that has delegated the programs, until it has ended.
    delegation: Option<Delegation>,
    /// The time from which an inline batch starts no further program, or `None` if the batch has a thread.
    inline_until: Option<Instant>,
    /// The keys that the last attempt has accessed. The next one takes them at its start.
    found_keys: BTreeSet<Bytes>,
    install_delay_max: Duration,
    /// The number of round trips after which the first program begins a prefetch run, or `None` if it must
    /// not.
    round_trips_max: Option<usize>,
    may_index: bool,
    /// The limit to report if a script that has had a prefetch run is out of time.
    likely_limit: Option<Limit>,
    /// Whether an attempt has ended with `Fault::Outdated`. Only one does, because a script that derives the name
    /// of a key from the time needs another key in each run.
    was_outdated: bool,
    bulk: BulkSizes,
    /// See `Workspace::always_stages`.
    always_stages: bool,
    retries: u64,
    stalled_at: Option<Bytes>,
}

impl<'b> Batch<'b> {
    fn new(
        runner: &'b Arc<Runner>,
        (memory, pacer): (&'b Memory, &'b Pacer<'b>),
        jobs: Vec<Entry>,
    ) -> Batch<'b> {
        assert!(!jobs.is_empty(), "a batch has a program");
        Batch {
            runner,
            service: &*runner.service,
            memory,
            pacer,
            jobs,
            deferred: Vec::new(),
            delegation: None,
            inline_until: None,
            found_keys: BTreeSet::new(),
            install_delay_max: INSTALL_DELAY_MAX,
            round_trips_max: None,
            may_index: true,
            likely_limit: None,
            was_outdated: false,
            bulk: BulkSizes::default(),
            always_stages: false,
            retries: 0,
            stalled_at: None,
        }
    }

    /// Returns the reservations for the first attempt. Reads reserve their keys only after a conflict, so that they do
    /// not wait for each other.
    fn first_reservations(&self) -> Option<Reservations<'b>> {
        let may_write = self.jobs.iter().any(|entry| !entry.job.is_read);
        may_write.then(|| Reservations::new(self.service, &self.runner.holders))
    }

    /// Makes attempts until one has a result for the programs that remain in `jobs`.
    fn repeat(&mut self) -> Result<(), Outcome> {
        let service = self.service;
        let holders = &self.runner.holders;
        let reserve = || Reservations::new(service, holders);
        let mut reservations = self.first_reservations();
        loop {
            let fault = match self.attempt(reservations.as_ref()) {
                Ok(result) => return result,
                Err(fault) => fault,
            };
            self.retries += u64::from(matches!(fault, Fault::Changed | Fault::Reserved));
            match fault {
                Fault::Changed => {
                    self.limit_prefetch_runs();
                    reservations.get_or_insert_with(reserve);
                }
                // The batch must end, because its deferred programs would stay under its claim while it waits.
                Fault::Reserved if is_mixed(&self.jobs) => {
                    halve_mixing(&mut self.jobs);
                    self.defer_from(0);
                    return Ok(());
                }
                Fault::Reserved => reservations = Some(reserve()),
                Fault::PrefetchRun | Fault::Outdated { .. } => {
                    self.prepare_to_fetch_found_keys(&fault);
                    reservations = reservations.map(|_| reserve());
                }
                Fault::Unindexed(key, kind) => {
                    reservations = reservations.map(|_| reserve());
                    // The other half of the time remains for a walk, in case the index is not complete by
                    // then.
                    let deadline = self.jobs[0].job.deadline - self.jobs[0].timeout / 2;
                    self.may_index = indexing::build(service, &key, kind, deadline);
                }
                // The `Install` may have taken effect, so the programs must not run again.
                Fault::Failed(Outcome::Unknown) => return Err(Outcome::Unknown),
                // The script may not need all the keys that it has named in its prefetch run.
                Fault::Stalled(_)
                | Fault::Failed(_)
                | Fault::TooMuch
                | Fault::OverBudget
                | Fault::MemoryShort
                    if self.has_prefetched() && Instant::now() < self.jobs[0].job.deadline =>
                {
                    self.round_trips_max = None;
                    self.likely_limit = matches!(fault, Fault::TooMuch).then_some(Limit::Fetched);
                }
                Fault::Stalled(key) => {
                    self.defer_from(0);
                    self.deferred.iter_mut().for_each(|entry| entry.stalls += 1);
                    self.stalled_at = Some(key);
                    return Ok(());
                }
                Fault::TimedOut => {
                    self.defer_from(1);
                    return Err(Limit::Time.outcome());
                }
                // The fault does not show which program has caused it. Halving finds that one, and only it fails.
                Fault::Failed(_)
                | Fault::TooMuch
                | Fault::OverBudget
                | Fault::MemoryShort
                | Fault::NeedsOwnThread
                    if self.jobs.len() > 1 =>
                {
                    self.defer_from(self.jobs.len() / 2);
                    self.found_keys.clear();
                }
                Fault::Failed(outcome) => return Err(outcome),
                Fault::NeedsOwnThread => return Err(Limit::Interrupted.outcome()),
                Fault::TooMuch => return Err(Limit::Fetched.outcome()),
                Fault::OverBudget => return Err(Limit::Budget.outcome()),
                Fault::MemoryShort => return Err(Limit::Overloaded.outcome()),
            }
        }
    }

    /// Prepares the attempt that follows the `fault` of one that has found further keys.
    fn prepare_to_fetch_found_keys(&mut self, fault: &Fault) {
        let is_long = if let Fault::Outdated { was_slow } = fault {
            self.was_outdated = true;
            *was_slow
        } else {
            // A script with one prefetch run, for a few keys, runs out of time only during a fault.
            let is_long = self.has_prefetched() || self.found_keys.len() > FETCHED_KEYS_MAX;
            self.defer_from(1);
            self.round_trips_max = self.round_trips_max.map(|most| 2 * most);
            is_long
        };
        if is_long {
            self.likely_limit = Some(Limit::Time);
        }
    }

    /// Gives up the prefetched keys after many conflicts. The keys that keep changing may be ones that the
    /// script does not need.
    fn limit_prefetch_runs(&mut self) {
        self.round_trips_max = self
            .round_trips_max
            .filter(|_| self.retries < PREFETCHED_RETRIES_MAX || !self.has_prefetched());
        if self.round_trips_max.is_none() {
            self.found_keys.clear();
        }
    }

    /// Returns the outcome for the clients of programs that have ended with `outcome`.
    fn explain(&self, outcome: Outcome) -> Outcome {
        // Each attempt of a script with prefetch runs is short, but a retry by its client would run out of
        // time again.
        let first = self.jobs.first();
        let is_late = first.is_some_and(|first| first.job.deadline <= Instant::now());
        let is_timeout = || {
            [Limit::Overloaded, Limit::Time]
                .map(Limit::outcome)
                .contains(&outcome)
        };
        match self.likely_limit {
            Some(limit) if is_late && is_timeout() => limit.outcome(),
            _ => outcome,
        }
    }

    /// Returns the encoded replies of delegated programs.
    fn replies(&mut self) -> Vec<Bytes> {
        let reply = |entry: &mut Entry| entry.job.program.reply_mut().cloned();
        let replies = self.jobs.iter_mut().map(reply).collect::<Option<_>>();
        replies.expect("only portable programs are delegated")
    }

    fn has_prefetched(&self) -> bool {
        self.round_trips_max > Some(FIRST_ROUND_TRIPS)
    }

    fn defer_from(&mut self, first: usize) {
        self.deferred.splice(0..0, self.jobs.split_off(first));
    }

    /// Defers the program at index `at`, which needs the time or the limits of a first one, and those behind it.
    fn make_first_of_next(&mut self, at: usize) {
        self.jobs[at].must_be_first = true;
        self.defer_from(at);
    }

    /// Runs the programs once. Returns the result of those that remain in `jobs`.
    fn attempt(&mut self, reservations: Option<&Reservations<'_>>) -> Result<Result<(), Outcome>, Fault> {
        let first = &self.jobs[0].job;
        if Instant::now() >= first.deadline || !first.program.is_wanted() {
            self.defer_from(1);
            return Err(Fault::Failed(Outcome::Refused(Refusal::Overloaded)));
        }
        let remote = self.remote_rows(reservations);
        let mut workspace = self.workspace(&remote);
        let limit = self.run_programs(&mut workspace, &remote);
        if self.jobs.is_empty() {
            return Ok(Ok(()));
        }
        if limit.is_none() && !self.was_outdated {
            remote.check_late_reads(&workspace);
        }
        let limit = limit.or_else(|| self.stage(&mut workspace, &remote));
        self.end_attempt(limit, &mut workspace, &remote)
    }

    /// Runs the programs once without waiting. Returns the steps that make those in `jobs` take effect.
    fn attempt_inline(&mut self) -> Option<Conclusion> {
        let reservations = self.first_reservations();
        let remote = self.remote_rows(reservations.as_ref());
        let mut workspace = self.workspace(&remote);
        workspace.allowance = Allowance::Short;
        self.run_programs(&mut workspace, &remote);
        remote.check_late_reads(&workspace);
        // The events of commands are added to the journal from a workspace, which ends with this call.
        if self.jobs.is_empty() || remote.has_failed() || workspace.notices.is_on {
            return None;
        }
        let install = workspace.install();
        if install.is_none()
            && (self.needs_logged_check(&workspace, &remote) || !had_one_moment(&workspace, &remote))
        {
            return None;
        }
        let unconfirmed = (install.is_none() || must_confirm_first(&workspace, &remote))
            .then(|| remote.unconfirmed.clone());
        let delay_max = self.delay_max(workspace.shortest_lifetime_ms());
        drop(workspace);
        drop(remote);
        Some(Conclusion {
            unconfirmed,
            install,
            delay_max,
            source: self.source(),
            holder: reservations.map(Reservations::keep),
        })
    }

    /// Returns the source of the rows for the next attempt.
    fn remote_rows<'s>(&self, reservations: Option<&'s Reservations<'s>>) -> RemoteRows<'s>
    where
        'b: 's,
    {
        let timing = timing_of(&self.jobs[0]);
        let remote = RemoteRows::new(self.service, reservations, self.memory, self.pacer, timing);
        remote.may_index.set(self.may_index);
        remote.is_optimistic.set(self.retries == 0);
        remote.is_inline.set(self.inline_until.is_some());
        remote.may_wait.set(self.has_first());
        remote
            .only_group
            .set(self.delegation.as_ref().map(|delegation| delegation.group));
        remote
    }

    /// Returns the workspace of an attempt, which has fetched the declared keys and those that the last attempt has found.
    fn workspace<'s>(&mut self, remote: &'s RemoteRows<'s>) -> Workspace<'s> {
        let declared = self.jobs.iter().flat_map(|entry| &entry.job.keys);
        let mut keys: Vec<Bytes> = declared.cloned().collect();
        keys.extend(std::mem::take(&mut self.found_keys));
        let mut workspace = Workspace::new(remote, &keys);
        workspace.bulk = Some(self.bulk);
        workspace.set_earlier_changes(self.runner.feeds.earlier_changes(self.service, &keys));
        workspace.always_stages = self.always_stages;
        if self.jobs.len() > 1 {
            workspace.sample(&self.jobs[0].job.keys);
        }
        workspace.notices.is_on = self.service.journal().is_some_and(Journal::wants_events);
        workspace
    }

    /// Returns `true` if the first program may use all its time and all limits, and may wait for reserved keys.
    fn has_first(&self) -> bool {
        self.inline_until.is_none() && !is_mixed(&self.jobs)
    }

    /// Makes programs that have run take effect unless they have exceeded a `limit`, and prepares a retry after a fault.
    fn end_attempt(
        &mut self,
        limit: Option<Limit>,
        workspace: &mut Workspace<'_>,
        remote: &RemoteRows<'_>,
    ) -> Result<Result<(), Outcome>, Fault> {
        let mut ended = match (remote.fault.take(), limit) {
            // These errors depend on the fetched rows, so a client may see them only if those rows were current.
            (Some(fault @ (Fault::TooMuch | Fault::OverBudget | Fault::Failed(Outcome::Answered(_)))), _) => {
                remote.confirm().and(Err(fault))
            }
            (Some(fault), _) => Err(fault),
            (None, Some(limit)) => outcome_of(limit, workspace, remote).map(Err),
            (None, None) => remote.blocked(|| self.conclude(workspace, remote)).map(Ok),
        };
        // A batch is halved first, so that no program is staged because of another.
        if self.jobs.len() == 1 && self.widen_staging(&ended, workspace) {
            ended = Err(Fault::Changed);
        }
        // A long walk or copy may start again, for example after a change of leader.
        if ended.is_err() && self.retries + u64::from(self.jobs[0].stalls) < LONG_RETRIES_MAX {
            self.jobs[0].job.deadline = remote.next_deadline();
        }
        let journal = self.service.journal().filter(|_| workspace.notices.is_on);
        if let (Some(journal), Ok(Ok(()))) = (journal, &ended) {
            // The ranges report which keys have changed, but do not know the commands.
            workspace
                .notices
                .list
                .retain(|(_, news)| matches!(news, News::Event(..)));
            journal.add(std::mem::take(&mut workspace.notices));
        }
        if matches!(
            ended,
            Err(Fault::Reserved | Fault::PrefetchRun | Fault::Outdated { .. })
        ) || ((self.has_prefetched() || self.was_outdated) && matches!(ended, Err(Fault::Changed)))
        {
            self.found_keys = remote.keys.take();
        }
        ended
    }

    /// Makes further attempts stage more if that may help one that has `ended` in this way: first all copies,
    /// and then all new collections. Returns `true` if it has done so.
    fn widen_staging(
        &mut self,
        ended: &Result<Result<(), Outcome>, Fault>,
        workspace: &Workspace<'_>,
    ) -> bool {
        // A small log has a lower limit for its entries than the workspace assumes.
        let exceeds_log = matches!(ended, Err(Fault::Failed(Outcome::Refused(Refusal::TooLarge))));
        // The rows of a staged copy neither stay in memory nor count as changes.
        let has_too_many_rows = match ended {
            Err(Fault::OverBudget | Fault::MemoryShort) => true,
            Ok(Err(outcome)) => [Limit::Changes, Limit::Budget]
                .map(Limit::outcome)
                .contains(outcome),
            _ => exceeds_log,
        };
        if has_too_many_rows && workspace.has_copied && self.bulk != self.bulk.staging_all() {
            self.bulk = self.bulk.staging_all();
        } else if exceeds_log && workspace.has_stageable_rows() && !self.always_stages {
            self.always_stages = true;
        } else {
            return false;
        }
        true
    }

    /// Sends the rows of large collections to their ranges. Returns a limit if the collections are too many,
    /// or if that has taken so long that a key would expire much too early. Another attempt would take as long.
    fn stage(&self, workspace: &mut Workspace<'_>, remote: &RemoteRows<'_>) -> Option<Limit> {
        let started = workspace.needs_staging().then(Instant::now)?;
        if workspace.has_too_many_collections() {
            return Some(Limit::Changes);
        }
        if !workspace.stage(&|| self.jobs[0].job.program.is_wanted()) {
            return remote.fail(Fault::Changed);
        }
        let lifetime = Duration::from_millis(workspace.shortest_lifetime_ms()?);
        (started.elapsed() > lifetime / 2).then_some(Limit::Lifetime)
    }

    /// Runs the programs until one is deferred. Returns the limit that the first one has exceeded, if any. None
    /// counts as the first in a mixed or an inline batch.
    fn run_programs<'s>(
        &mut self,
        workspace: &mut Workspace<'s>,
        remote: &'s RemoteRows<'s>,
    ) -> Option<Limit> {
        let started = Instant::now();
        remote.begin_running();
        let mut reply_bytes = 0;
        let has_first = self.has_first();
        for at in 0..self.jobs.len() {
            let now = Instant::now();
            let is_late = self.inline_until.is_some_and(|until| until <= now);
            if remote.has_failed() {
                break;
            } else if at > 0 && (is_late || is_full(workspace, remote, now - started)) {
                self.defer_from(at);
                break;
            }
            let is_first = at == 0 && has_first;
            let mut result = self.run_program(at, is_first, workspace, remote);
            // On a busy machine, a short program is usually late only because its thread was preempted.
            if self.inline_until.is_some() && matches!(result, Err(Limit::Time)) && !remote.has_failed() {
                workspace.roll_back();
                result = self.run_program(at, is_first, workspace, remote);
            }
            let job = &mut self.jobs[at].job;
            self.pacer.end_turn();
            reply_bytes += job.program.reply_mut().map_or(0, |reply| reply.len());
            if self.delegation.is_some() && reply_bytes > DELEGATED_REPLIES_BYTES_MAX {
                result = result.and(Err(Limit::Reply));
            }
            // The program has seen stand-ins, so neither its changes nor its errors may count.
            if remote.prefetch_run.has_begun() && !matches!(result, Err(Limit::Killed | Limit::Time)) {
                return remote.fail(Fault::PrefetchRun);
            }
            // The earlier programs must not wait for the index.
            if !is_first && matches!(*remote.fault.borrow(), Some(Fault::Unindexed(..))) {
                remote.fault.replace(Some(Fault::Changed));
                self.make_first_of_next(at);
                break;
            }
            if let Some(Fault::Stalled(key)) = &*remote.fault.borrow() {
                self.jobs[at].stalled_at = Some(key.clone());
            }
            match result {
                Ok(()) if is_first || !workspace.needs_staging() => {}
                Err(Limit::Interrupted) => {}
                Err(limit) if is_first => {
                    workspace.roll_back();
                    self.defer_from(1);
                    return Some(limit);
                }
                Ok(()) | Err(_) => {
                    workspace.roll_back();
                    self.make_first_of_next(at);
                    break;
                }
            }
        }
        None
    }

    /// Runs the program at index `at` once. If it `is_first`, it may use all its time.
    fn run_program<'s>(
        &mut self,
        at: usize,
        is_first: bool,
        workspace: &mut Workspace<'s>,
        remote: &'s RemoteRows<'s>,
    ) -> Result<(), Limit> {
        let job = &mut self.jobs[at].job;
        let latest_deadline = if is_first {
            job.deadline + remote.overtime_max()
        } else if self.inline_until.is_some() {
            Instant::now() + INLINE_PROGRAM_TIME_MAX
        } else {
            Instant::now() + LATER_PROGRAM_TIME_MAX
        };
        workspace.checkpoint();
        let round_trips = self.round_trips_max.filter(|_| is_first);
        remote.prefetch_run.round_trips_left.set(round_trips);
        job.program.run(&mut Environment::new(
            workspace,
            remote,
            latest_deadline,
            is_first,
        ))
    }

    /// Installs the changes of the programs. If there are none, it checks that their keys had their versions at one moment.
    fn conclude(&mut self, workspace: &Workspace<'_>, remote: &RemoteRows<'_>) -> Result<(), Fault> {
        // The later programs may have read the changes of a withdrawn one, so none of this attempt may take effect.
        if let Some(at) = self.jobs.iter().position(|entry| !entry.job.program.is_wanted()) {
            self.defer_from(at.max(1));
            return Err(Fault::Changed);
        }
        if must_confirm_first(workspace, remote) {
            remote.confirm()?;
        }
        if let Some(key) = self.delegation.as_ref().map(|delegation| delegation.key.clone()) {
            let replies = self.replies();
            let replies = replies.iter().map(|reply| Slice(reply)).collect();
            if let Some(install) = workspace.install_with_receipt(&key, replies) {
                return self.install_delegated(install, workspace.shortest_lifetime_ms());
            }
        } else if let Some(install) = workspace.install() {
            return self.install(remote, install, workspace.shortest_lifetime_ms());
        }
        if self.needs_logged_check(workspace, remote) {
            return self
                .install(remote, workspace.check(), None)
                .map_err(|fault| match fault {
                    // A check changes nothing, so the client may repeat its command.
                    Fault::Failed(Outcome::Unknown) => {
                        Fault::Failed(Outcome::Refused(Refusal::NotLeader(None)))
                    }
                    fault => fault,
                });
        }
        if had_one_moment(workspace, remote) {
            remote.confirm()
        } else {
            Err(remote.fault.take().unwrap_or(Fault::Changed))
        }
    }

    /// Returns `true` if programs without changes still need an `Install` that checks their keys.
    fn needs_logged_check(&self, workspace: &Workspace<'_>, remote: &RemoteRows<'_>) -> bool {
        // A write that ended as unknown must not take effect after a later one, even if that finds nothing to change.
        let must_settle =
            self.jobs.iter().any(|entry| !entry.job.is_read) && remote.has_unsettled_write.get();
        if must_settle || workspace.has_absences() {
            return true;
        }
        if is_one_read(remote) {
            return false;
        }
        let reads = remote.version_reads(&workspace.versions());
        // Nodes of 0.1.4 give no versions to absent keys.
        let lacks_versions = !self.service.allows(ATOMIC_LEVEL);
        // The version of an absent key can change with the writes of other keys, so only locks ensure progress.
        let has_failed = self.retries > 0;
        // The ranges are asked one after the other, and the writers of reserved keys wait meanwhile.
        let is_slow = remote.reservations.is_some() && reads > RESERVED_VERSION_READS_MAX;
        reads > 1 && (lacks_versions || has_failed || is_slow)
    }

    /// Sends an encoded `Install`, and waits for it. `lifetime_ms` is the shortest time to live that it sets.
    ///
    /// The deadlines count from the programs' time, so a late `Install` would make keys expire early. It is therefore
    /// withdrawn if it cannot reach its logs soon, or if its response is lost. The programs then run again at a later time.
    fn install(
        &mut self,
        remote: &RemoteRows<'_>,
        payload: Bytes,
        lifetime_ms: Option<u64>,
    ) -> Result<(), Fault> {
        let (request, repetition, wanted_until) =
            install_request(payload, remote.deadline(), self.delay_max(lifetime_ms));
        let submit = |ticket| {
            self.runner
                .marker
                .submit(self.source(), request, repetition, ticket)
        };
        let sent = Pending::new(wanted_until, submit);
        let outcome = sent.wait_while(|| self.jobs.iter().any(|entry| entry.job.program.is_wanted()));
        self.result_of(&sent, outcome)
    }

    /// Returns the source of the batch's `Install`. It names a client with NOLOOP if all programs are that client's,
    /// because the client must get the invalidations for those of others.
    fn source(&self) -> Source {
        let id = self.jobs[0].job.client;
        let mut source = PROGRAM_SOURCE;
        if self.service.journal().is_some_and(Journal::is_on)
            && self.jobs.iter().all(|entry| entry.job.client == id)
            && let Some(client) = (self.runner.noloop_clients)(id)
        {
            source.client = Some(client);
        }
        source
    }

    /// Returns the result of an `Install` that was `sent`, and has ended with `outcome`.
    fn result_of(&mut self, sent: &Pending, outcome: Outcome) -> Result<(), Fault> {
        // The refusal is definite, so the programs may run again at a later time.
        if outcome == Outcome::Refused(Refusal::Overloaded) && sent.is_late() {
            self.install_delay_max *= 4;
            return Err(Fault::Changed);
        }
        match &outcome {
            Outcome::Answered(answer) => match Answer::decode(answer.clone()) {
                Some(Answer::Done) => Ok(()),
                Some(Answer::Nil) => Err(Fault::Changed),
                Some(Answer::Mismatch { .. }) => {
                    self.runner.feeds.note_rejection();
                    Err(Fault::Changed)
                }
                Some(Answer::Failed(_)) => Err(Fault::Failed(outcome)),
                _ => Err(Fault::Failed(Outcome::Unknown)),
            },
            Outcome::Refused(_) | Outcome::Unknown => Err(Fault::Failed(outcome)),
        }
    }

    /// Proposes the `Install` of delegated programs. Their node gets its outcome, and decides about another attempt.
    fn install_delegated(&mut self, payload: Bytes, lifetime_ms: Option<u64>) -> Result<(), Fault> {
        let delegation = self.delegation.take().expect("the programs are delegated");
        let wanted_until = wanted_until(self.delay_max(lifetime_ms), INSTALL_TIMEOUT_MIN);
        let propose = |ticket| (delegation.end)(Ending::Install(payload, ticket));
        if let Outcome::Answered(answer) = Pending::new(wanted_until, propose).wait() {
            match Answer::decode(answer) {
                Some(Answer::Values(_)) => return Ok(()),
                Some(Answer::Mismatch { .. }) => self.runner.feeds.note_rejection(),
                _ => {}
            }
        }
        Err(Fault::Failed(Outcome::Unknown))
    }

    /// Returns the time within which an `Install` must reach its logs, if it sets a time to live of `lifetime_ms`.
    fn delay_max(&self, lifetime_ms: Option<u64>) -> Option<Duration> {
        Some(Duration::from_millis(lifetime_ms? / 100).max(self.install_delay_max))
    }
}

/// Returns the time at which an `Install` with this `delay_max` must be withdrawn, if that is within its `timeout`.
fn wanted_until(delay_max: Option<Duration>, timeout: Duration) -> Option<Instant> {
    Some(Instant::now() + delay_max.filter(|delay| *delay < timeout)?)
}

/// Returns the request for an encoded `Install`, the way to repeat it, and the time at which it must be withdrawn.
pub(super) fn install_request(
    payload: Bytes,
    deadline: Instant,
    delay_max: Option<Duration>,
) -> (Request, Repetition, Option<Instant>) {
    let key = Command::decode(&payload)
        .ok()
        .and_then(|command| command.routing_key());
    let key = Bytes::copy_from_slice(key.expect("a check has a key"));
    let timeout = deadline
        .saturating_duration_since(Instant::now())
        .max(INSTALL_TIMEOUT_MIN);
    let wanted_until = wanted_until(delay_max, timeout);
    // A second copy could arrive after `wanted_until`, so an `Install` with that limit is never repeated.
    let repetition = wanted_until.map_or(Repetition::SameWrite, |_| Repetition::Substitute);
    (
        Request::new(Target::Keys(key), Kind::Write, payload, timeout),
        repetition,
        wanted_until,
    )
}

/// Returns `true` if the reads must be confirmed even before an `Install`. That checks the rows and the expiry of their
/// keys, but no unchecked read and no other use of the programs' time. The clock of a leader that was paused and deposed may
/// be far behind.
fn must_confirm_first(workspace: &Workspace<'_>, remote: &RemoteRows<'_>) -> bool {
    remote.has_unchecked_read.get()
        || workspace.has_shown_time
        || workspace.has_used_stream()
        || workspace.shortest_lifetime_ms().is_some()
        || workspace.has_fetched_field_deadline()
}

/// Returns `true` if one read of heads has shown all keys at one moment. Each read of members checks its key's version.
fn is_one_read(remote: &RemoteRows<'_>) -> bool {
    remote.head_reads.get() <= usize::from(!remote.needs_check.get())
}

/// Returns `true` if the fetched keys had their versions at one moment, and ends the attempt otherwise.
fn had_one_moment(workspace: &Workspace<'_>, remote: &RemoteRows<'_>) -> bool {
    is_one_read(remote) || remote.had_versions_at_once(&workspace.versions())
}

/// Returns `true` if a batch whose programs have run for `elapsed` must start no further one.
fn is_full(workspace: &Workspace<'_>, remote: &RemoteRows<'_>, elapsed: Duration) -> bool {
    let waited = remote.waited.get();
    let is_late = elapsed > waited + BATCH_TIME_SOFT || waited > BATCH_WAIT_SOFT;
    // The `Install` of delegated programs must not need a transaction.
    let has_many_keys =
        remote.only_group.get().is_some() && remote.keys.borrow().len() > PARTICIPANT_KEYS_MAX * 3 / 4;
    is_late || has_many_keys || workspace.changed().1 > BATCH_BYTES_SOFT || workspace.needs_staging()
}

/// Returns the time limits of an attempt whose `first` program is this one.
fn timing_of(first: &Entry) -> Timing {
    Timing {
        deadline: first.job.deadline,
        timeout: first.timeout,
        // A slow link also looks like silence, so each further attempt waits longer.
        patience: FETCH_PATIENCE * 4_u32.pow(first.stalls.min(4)),
    }
}

/// Returns the outcome of a program that has exceeded `limit`. Fails if it may have done so on a state that never existed.
fn outcome_of(limit: Limit, workspace: &Workspace<'_>, remote: &RemoteRows<'_>) -> Result<Outcome, Fault> {
    match limit {
        Limit::Time if !remote.was_slow_at(Instant::now()) => return Ok(Limit::Overloaded.outcome()),
        Limit::Time | Limit::Killed | Limit::Overloaded => {}
        _ => {
            remote.check_versions(workspace);
            remote.confirm()?;
        }
    }
    match remote.fault.take() {
        Some(Fault::Changed) => Err(Fault::Changed),
        _ => Ok(limit.outcome()),
    }
}
