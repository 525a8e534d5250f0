//! Runs the programs of one batch in order, and makes them take effect together.
//!
//! The first program may use all its time and all limits. A later one that is slow, exceeds a limit or meets an
//! unavailable range is *deferred* together with those behind it, and becomes the first of the next batch. So no
//! program fails because of another.

use super::job::{Environment, Job, Limit};
use super::memory::Memory;
use super::remote::{Fault, RemoteRows, Reservations, wait_for};
use crate::limits::{
    BATCH_BYTES_SOFT, BATCH_TIME_SOFT, BATCH_WAIT_SOFT, LATER_PROGRAM_TIME_MAX, SHARED_FETCH_TIMEOUT,
};
use crate::once::Marker;
use bytes::Bytes;
use flotilla_kv::program::Workspace;
use flotilla_kv::{Answer, Command, Query, Slice};
use flotilla_service::{Kind, Request, Service, Source, Target};
use multiraft::{Outcome, Refusal};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The least time that a batch gets to install its changes, even beyond its deadline. With less, its outcome would
/// often be unknown.
const INSTALL_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The result of a batch.
pub(super) struct BatchResult {
    /// The number of programs that were finished.
    pub(super) finished: u64,
    pub(super) has_succeeded: bool,
    /// The number of attempts that another writer has ended.
    pub(super) retries: u64,
    pub(super) deferred: Vec<Job>,
}

/// Runs `jobs`, and finishes at least the first.
pub(super) fn run(service: &dyn Service, marker: &Marker, memory: &Memory, jobs: Vec<Job>) -> BatchResult {
    let mut batch = Batch {
        service,
        marker,
        memory,
        jobs,
        deferred: Vec::new(),
        found_keys: BTreeSet::new(),
    };
    // Reads reserve their keys only after a conflict, so that they do not wait for each other.
    let mut reservations = batch
        .jobs
        .iter()
        .any(|job| !job.is_read)
        .then(|| Reservations::new(service));
    let mut retries = 0;
    let result = loop {
        let attempt = batch.attempt(reservations.as_ref());
        retries += u64::from(matches!(attempt, Err(Fault::Changed | Fault::Reserved)));
        match attempt {
            Ok(result) => break result,
            Err(Fault::Changed) => drop(reservations.get_or_insert_with(|| Reservations::new(service))),
            Err(Fault::Reserved) => reservations = Some(Reservations::new(service)),
            Err(Fault::Failed(Outcome::Unknown)) => break Err(Outcome::Unknown),
            Err(Fault::TimedOut) => {
                batch.defer_from(1);
                break Err(Limit::Time.outcome());
            }
            Err(Fault::Failed(_) | Fault::TooMuch) if batch.jobs.len() > 1 => {
                batch.defer_from(batch.jobs.len() / 2);
                batch.found_keys.clear();
            }
            Err(Fault::Failed(outcome)) => break Err(outcome),
            Err(Fault::TooMuch) => break Err(Limit::Fetched.outcome()),
        }
    };
    drop(reservations);
    let finished = batch.jobs.len() as u64;
    batch
        .jobs
        .into_iter()
        .for_each(|job| job.program.finish(result.clone()));
    BatchResult {
        finished,
        has_succeeded: result.is_ok(),
        retries,
        deferred: batch.deferred,
    }
}

struct Batch<'b> {
    service: &'b dyn Service,
    marker: &'b Marker,
    memory: &'b Memory,
    jobs: Vec<Job>,
    deferred: Vec<Job>,
    /// The keys that the last attempt has accessed. The next one takes them at its start.
    found_keys: BTreeSet<Bytes>,
}

impl Batch<'_> {
    fn defer_from(&mut self, first: usize) {
        self.deferred.splice(0..0, self.jobs.split_off(first));
    }

    /// Returns the index of the first program that declares a key in a range that the first one does not need.
    fn first_foreign(&self) -> Option<usize> {
        let (first, later) = self.jobs.split_first().filter(|(_, later)| !later.is_empty())?;
        let groups: BTreeSet<_> = first.keys.iter().map(|key| self.service.group_of(key)).collect();
        let is_foreign = |key: &Bytes| !groups.contains(&self.service.group_of(key));
        later
            .iter()
            .position(|job| job.keys.iter().any(is_foreign))
            .map(|at| at + 1)
    }

    /// Runs the programs once. Returns the result of those that remain in `jobs`.
    fn attempt(&mut self, reservations: Option<&Reservations<'_>>) -> Result<Result<(), Outcome>, Fault> {
        let deadline = self.jobs[0].deadline;
        if Instant::now() >= deadline {
            self.defer_from(1);
            return Err(Fault::Failed(Outcome::Refused(Refusal::Overloaded)));
        }
        let remote = RemoteRows::new(self.service, reservations, self.memory, deadline);
        let mut keys: Vec<Bytes> = self.jobs.iter().flat_map(|job| &job.keys).cloned().collect();
        keys.extend(std::mem::take(&mut self.found_keys));
        let foreign = self.first_foreign();
        if foreign.is_some() {
            remote.timeout.set(SHARED_FETCH_TIMEOUT);
        }
        let mut workspace = Workspace::new(&remote, &keys);
        remote.timeout.set(Duration::MAX);
        if let Some(foreign) = foreign.filter(|_| matches!(*remote.fault.borrow(), Some(Fault::Failed(_)))) {
            self.defer_from(foreign);
            return Err(Fault::Reserved);
        }
        if self.jobs.len() > 1 {
            workspace.sample(&self.jobs[0].keys);
        }
        let limit = self.run_programs(&mut workspace, &remote);
        let ended = match (remote.fault.take(), limit) {
            (Some(fault), _) => Err(fault),
            (None, Some(limit)) => Ok(Err(limit.outcome())),
            (None, None) => match workspace.install() {
                Some(install) => self.install(install, deadline).map(Ok),
                None => confirm(&workspace, &remote).map(Ok),
            },
        };
        if let Err(Fault::Reserved) = ended {
            self.found_keys = remote.keys.take();
        }
        ended
    }

    /// Runs the programs until one is deferred. Returns the limit that the first one has exceeded, if any.
    fn run_programs<'s>(
        &mut self,
        workspace: &mut Workspace<'s>,
        remote: &'s RemoteRows<'s>,
    ) -> Option<Limit> {
        let started = Instant::now();
        remote.waited.take();
        for at in 0..self.jobs.len() {
            let (job, now) = (&mut self.jobs[at], Instant::now());
            let waited = remote.waited.get();
            let is_late = now > started + waited + BATCH_TIME_SOFT || waited > BATCH_WAIT_SOFT;
            if remote.has_failed() {
                break;
            } else if at > 0 && (is_late || workspace.changed().1 > BATCH_BYTES_SOFT) {
                self.defer_from(at);
                break;
            }
            let deadline = if at == 0 {
                job.deadline
            } else {
                now + LATER_PROGRAM_TIME_MAX
            };
            workspace.checkpoint();
            match job.program.run(&mut Environment {
                workspace,
                remote,
                deadline,
            }) {
                Ok(()) | Err(Limit::Interrupted) => {}
                Err(limit) => {
                    workspace.roll_back();
                    self.defer_from(at.max(1));
                    return (at == 0).then_some(limit);
                }
            }
        }
        None
    }

    fn install(&self, payload: Bytes, deadline: Instant) -> Result<(), Fault> {
        let key = Command::decode(&payload)
            .ok()
            .and_then(|command| command.routing_key());
        let request = Request {
            target: Target::Keys(Bytes::copy_from_slice(key.expect("a change has a key"))),
            kind: Kind::Write,
            timeout: deadline
                .saturating_duration_since(Instant::now())
                .max(INSTALL_TIMEOUT_MIN),
            payload,
        };
        let source = Source {
            command: "program",
            client: None,
        };
        let outcome = wait_for(|ticket| self.marker.submit(source, request, ticket));
        let Outcome::Answered(answer) = &outcome else {
            return Err(Fault::Failed(outcome));
        };
        match Answer::decode(answer.clone()) {
            Some(Answer::Done) => Ok(()),
            Some(Answer::Nil) => Err(Fault::Changed),
            Some(Answer::Failed(_)) => Err(Fault::Failed(outcome)),
            _ => Err(Fault::Failed(Outcome::Unknown)),
        }
    }
}

/// Checks that the keys which programs without changes have read had their versions at one moment.
fn confirm(workspace: &Workspace<'_>, remote: &RemoteRows<'_>) -> Result<(), Fault> {
    // One read of heads shows one moment, and each read of members has checked its key's version.
    if remote.head_reads.get() <= 1 {
        return Ok(());
    }
    let versions = workspace.versions();
    let keys = versions.iter().map(|(key, _)| Slice(key)).collect();
    let expected = versions
        .iter()
        .map(|(_, version)| version.map(|version| Bytes::copy_from_slice(&version.to_le_bytes())));
    match remote.read(&Query::Versions { keys }) {
        Some(Answer::Values(found)) if expected.eq(found.iter().cloned()) => Ok(()),
        _ => Err(remote.fault.take().unwrap_or(Fault::Changed)),
    }
}
