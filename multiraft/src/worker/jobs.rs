//! Separates the state machine's work from the turn, so that a slow machine cannot delay heartbeats and
//! votes.
//!
//! After [`Worker::use_jobs`], a turn neither applies entries nor evaluates reads. It collects them in a
//! [`Job`], which the host runs without the worker, usually right after the turn and on the same thread. If
//! the job takes long, another thread takes *standby turns* meanwhile.
//!
//! ```text
//!   worker's thread:  turn | job .......................... | finish_job | turn | job | ...
//!   standby thread:                 | standby turn | standby turn |
//! ```
//!
//! A standby turn votes, replicates, commits and grants reads like any other. It leaves everything that
//! needs the state, or replaces it, to the next ordinary turn:
//!
//! * Committed entries and due reads stay with their replica, so only one job exists at a time.
//! * It creates and destroys no replica, and accepts no snapshot. The groups of a job therefore still exist
//!   when it ends, and its entries still follow their applied state.
//! * It takes no checkpoint, because the state may be ahead of the applied indexes.
//!
//! Loading a snapshot and deleting a state are jobs too. From the moment that one of them is due, every turn
//! follows the rules above, and the next job does nothing else.
//!
//! `pacing.rs` handles a machine that is too slow for its load.

mod admission;
mod backlog;
mod pacing;

pub(crate) use admission::CommandTime;
#[cfg(feature = "node")]
pub(crate) use admission::JOB_TIME_SOFT;
pub(super) use admission::Verdict;
pub(crate) use pacing::HandoverReason;

use super::{Clock, Turn, Worker, touch};
use crate::event::{Control, Event};
use crate::inbox::Inbox;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{Entries, EntryId, GroupId, Instant, Ticket};
use crate::waiters::DueRead;
use bytes::Bytes;
use pacing::Pacing;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// The response to a proposal with a limit on its wait that an overloaded worker has refused. It is not a
/// `Refusal`, because that public type can get no further variant. No encoded answer equals it.
pub(crate) const SHED: Bytes = Bytes::from_static(&[3]);

/// The number of postponed events from which notices are dropped. Their senders repeat them.
const POSTPONED_SOFT: usize = 1024;

/// A bug in standby turns that the library's simulator must find.
#[cfg(test)]
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum StandbyBug {
    AcceptsSnapshots,
    LosesEntries,
}

#[cfg(test)]
thread_local! {
    pub(crate) static SEEDED_BUG: std::cell::Cell<Option<StandbyBug>> = const { std::cell::Cell::new(None) };
}

/// A state machine whose work can run while another thread uses its worker.
pub(crate) trait JobMachine: StateMachine {
    /// The part of the machine that a job needs.
    type State;

    /// Returns `true` if the machine needs a job for work of its own.
    fn has_work(&self) -> bool {
        false
    }
    /// Removes the state. Until it is put back, the worker calls no method that needs it. It may call
    /// `install` and `forget` at any time, and the machine must leave their work to the next job.
    fn take_state(&mut self) -> Self::State;
    /// Does as much of `job` as fits into a short time, and records the results in it.
    fn run(state: &mut Self::State, job: &mut Job, clock: &impl Clock);
    /// Puts the state back.
    fn put_state(&mut self, state: Self::State);
    /// Reports that `elapsed` time has passed, so that the machine can detect a job that hangs.
    fn watch_for_hang(&mut self, _elapsed: Duration) {}
    /// Returns `true` while a copy of a state is made or received outside the jobs, which it may block.
    fn is_copying(&self) -> bool {
        false
    }
    /// Reports the recent time of a job with one command of `group`, for comparisons between its voters.
    fn report_command_time(&mut self, _group: GroupId, _time: Duration) {}
    /// Starts to look for a voter that would lead `group` better. Must not block.
    fn hand_over(&mut self, _group: GroupId, _reason: HandoverReason) {}
}

/// The work that one turn has for the state machine.
#[derive(Debug, Default)]
pub(crate) struct Job {
    /// Whether the machine must prepare a checkpoint, and do nothing else. The next turn then freezes it.
    pub(crate) saves: bool,
    /// Whether the machine must complete the calls of `install` and `forget`. The job has no other work then.
    pub(crate) replaces: bool,
    /// The start of the turn that has prepared the job.
    began: Instant,
    pub(crate) reads: Vec<DueRead>,
    pub(crate) writes: Vec<JobEntries>,
    /// The proposals that wait on this node for the indexes in `writes`.
    pub(crate) tickets: Vec<(EntryId, Ticket)>,
    /// One answer for each applied entry, in the order of `writes`.
    pub(crate) answers: Vec<Bytes>,
}

/// The committed entries of one group in a [`Job`].
#[derive(Debug)]
pub(crate) struct JobEntries {
    pub(crate) group: GroupId,
    pub(crate) entries: Entries,
    /// The number of the group's queue (see `applying.rs`). Each queue has its own time limit.
    pub(crate) queue: usize,
    /// The group's part of [`Job::tickets`].
    pub(crate) tickets: Range<usize>,
    /// The number of entries that the job has applied.
    pub(crate) applied: usize,
    /// The time that the job has spent on those entries.
    pub(crate) took: Duration,
    /// The part of that time that grows with the number of commands.
    pub(crate) commands: CommandTime,
}

/// The state of a worker that uses jobs.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    next: Job,
    is_standby: bool,
    /// Whether the running job loads or deletes a state.
    is_replacing: bool,
    /// Whether the last job has prepared a checkpoint.
    has_saved: bool,
    /// The groups that standby turns have visited, and that may have entries to apply or reads to serve.
    skipped: BTreeSet<GroupId>,
    /// The events that wait for an ordinary turn. The mutex only keeps `Worker` `Sync`.
    postponed: Mutex<Vec<Event>>,
    pacing: Pacing,
}

impl Jobs {
    /// Returns `true` if a job has the state, or must first replace a part of it.
    fn lacks_state(&self) -> bool {
        self.is_standby || self.next.replaces
    }

    fn postponed(&mut self) -> &mut Vec<Event> {
        self.postponed.get_mut()
    }

    /// Returns `true` if a job has just prepared a checkpoint. Otherwise the next job will.
    pub(super) fn may_freeze(&mut self) -> bool {
        self.next.saves = !self.has_saved;
        std::mem::take(&mut self.has_saved)
    }

    /// Returns `true` if `event` must wait for an ordinary turn.
    pub(super) fn must_wait(event: &Event) -> bool {
        match event {
            #[cfg(test)]
            Event::Snapshot(_) if SEEDED_BUG.get() == Some(StandbyBug::AcceptsSnapshots) => false,
            Event::Notices { .. }
            | Event::Snapshot(_)
            | Event::Control(
                Control::Create(_) | Control::Campaign(_) | Control::Remove { .. } | Control::Bar(_),
            ) => true,
            _ => false,
        }
    }

    /// Keeps `event` for the next ordinary turn, unless it has notices and too many events wait.
    pub(super) fn postpone(&mut self, event: Event) {
        if !matches!(event, Event::Notices { .. }) || self.postponed().len() < POSTPONED_SOFT {
            self.postponed().push(event);
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Returns the state of the jobs if the current turn follows the rules of a standby turn.
    pub(super) fn standby(&mut self) -> Option<&mut Jobs> {
        self.jobs.as_mut().filter(|jobs| jobs.lacks_state())
    }

    /// Leaves the state alone until a job has completed a call of the machine's `install` or `forget`.
    pub(super) fn await_replacement(&mut self) {
        if let Some(jobs) = &mut self.jobs {
            jobs.next.replaces = true;
        }
    }

    /// Resumes the work that standby turns have left, unless this is another one.
    pub(super) fn resume_postponed(&mut self) {
        let Some(jobs) = self.jobs.as_mut().filter(|jobs| !jobs.lacks_state()) else {
            return;
        };
        if jobs.skipped.is_empty() && jobs.postponed().is_empty() {
            return;
        }
        #[cfg(test)]
        jobs.skipped
            .retain(|_| SEEDED_BUG.get() != Some(StandbyBug::LosesEntries));
        let events = std::mem::take(jobs.postponed());
        for id in std::mem::take(&mut jobs.skipped) {
            if self.groups.contains_key(&id) {
                self.hand_back(id);
            }
        }
        events.into_iter().for_each(|event| self.dispatch(event));
    }

    /// Collects the committed entries and the due reads of the `touched` groups at the end of a turn.
    pub(super) fn prepare_job(&mut self, touched: &[GroupId]) {
        let Some(jobs) = &mut self.jobs else { return };
        for id in touched {
            if let Some(group) = self.groups.get(id) {
                jobs.pacing.on_visited(*id, group, self.moment.now);
            }
        }
        if jobs.lacks_state() || self.stopped {
            self.applying.discard_committed();
            return jobs.skipped.extend(touched);
        }
        let job = &mut jobs.next;
        self.applying.take_committed(|queue, id, entries| {
            if let (Some(group), Some(last)) = (self.groups.get(&id), entries.last()) {
                let first = job.tickets.len();
                job.tickets.extend(group.waiters.tickets(last.id.index));
                let tickets = first..job.tickets.len();
                job.writes.push(JobEntries {
                    group: id,
                    entries,
                    queue,
                    tickets,
                    applied: 0,
                    took: Duration::ZERO,
                    commands: CommandTime::default(),
                });
            }
        });
        for id in touched {
            // The store may delete the old rows as soon as a snapshot is installed, even during a job.
            if let Some(group) = self.groups.get_mut(id).filter(|group| !group.is_installing()) {
                group.waiters.take_due(*id, group.applied.index, &mut job.reads);
            }
        }
    }
}

#[expect(private_bounds, reason = "the methods are private too")]
impl<S: RaftStorage, N: RaftNetwork, M: JobMachine> Worker<S, N, M> {
    /// Makes the worker use jobs. The host must then call [`take_job`](Self::take_job) after each ordinary
    /// turn.
    pub(crate) fn use_jobs(&mut self) {
        self.jobs = Some(Jobs::default());
    }

    fn jobs(&mut self) -> &mut Jobs {
        self.jobs.as_mut().expect("the worker uses jobs")
    }

    /// Returns the last turn's job, if it has one. Only standby turns may run until the job is finished.
    pub(crate) fn take_job(&mut self) -> Option<(Job, M::State)> {
        self.jobs().pacing.blocked_since = None;
        self.review_backlogs();
        let has_work = self.machine.has_work();
        let now = self.moment.now;
        let jobs = self.jobs();
        let next = &mut jobs.next;
        let is_due =
            has_work || next.saves || next.replaces || !next.writes.is_empty() || !next.reads.is_empty();
        let mut job = is_due.then(|| std::mem::take(next))?;
        job.began = now;
        jobs.is_replacing = job.replaces;
        Some((job, self.machine.take_state()))
    }

    /// Runs a turn that does not need the machine's state. An ordinary turn must follow when it is possible.
    pub(crate) fn standby_turn(&mut self, inbox: &mut Inbox, clock: &impl Clock) -> Turn {
        let jobs = self.jobs.as_mut().expect("the worker uses jobs");
        jobs.is_standby = true;
        jobs.pacing.blocked_since.get_or_insert_with(|| clock.now());
        // The statuses of the job's groups are published after their next visit.
        jobs.skipped.extend(&self.touched);
        let turn = self.turn(inbox, clock);
        self.jobs().is_standby = false;
        self.review_backlogs();
        turn
    }

    /// Answers the requests of a job that has run. Returns `true` if the worker needs another turn at once.
    pub(crate) fn finish_job(&mut self, mut job: Job, state: M::State, now: Instant) -> bool {
        self.machine.put_state(state);
        self.moment.now = self.moment.now.max(now);
        self.record_costs(&job);
        job.tickets.clear();
        let mut answers = job.answers.drain(..);
        for JobEntries {
            group: id,
            entries,
            queue,
            applied,
            ..
        } in job.writes.drain(..)
        {
            match applied {
                0 => self.applying.postpone(queue, id),
                _ => self.on_applied(id, &entries[..applied], answers.by_ref().take(applied)),
            }
            if applied < entries.len() {
                self.hand_back(id);
            } else {
                self.visit_if_needed(id);
            }
        }
        drop(answers);
        let mut reads = job.reads.drain(..).peekable();
        while let Some(id) = reads.peek().map(|read| read.group) {
            let of_group = std::iter::from_fn(|| reads.next_if(|read| read.group == id));
            self.counters.reads +=
                self.groups[&id].settle(self.moment.now, of_group, &mut self.requests.answers);
            self.visit_if_needed(id);
        }
        drop(reads);
        if self.stopped {
            self.stop(); // This refuses the reads that the job has left.
        }
        self.answer();
        let has_work = !self.busy.groups.is_empty() || job.replaces;
        let jobs = self.jobs();
        jobs.is_replacing = false;
        jobs.pacing.blocked_since = None;
        job.replaces = jobs.next.replaces; // A standby turn may have requested a replacement.
        jobs.has_saved = std::mem::take(&mut job.saves);
        jobs.next = job; // Put the empty vectors back to reuse their allocations.
        let has_postponed = !jobs.skipped.is_empty() || !jobs.postponed().is_empty();
        has_work || has_postponed || jobs.has_saved || jobs.next.replaces || jobs.pacing.holds_any()
    }

    fn visit_if_needed(&mut self, id: GroupId) {
        let group = &mut self.groups[&id];
        self.requests.waiting_bytes -= group.released_bytes();
        let is_due_earlier = group
            .deadline()
            .is_some_and(|due| group.armed.get().is_none_or(|armed| due < armed));
        if is_due_earlier || group.is_removed || group.has_reads_left() || group.replica().has_ready() {
            touch(&mut self.busy, id, group);
        }
    }
}
