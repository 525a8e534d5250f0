//! Runs short programs on the thread that has received them, at the end of its turn.
//!
//! Waking a thread for each step of a batch takes longer than a short script. If this node leads the range, a batch's rows
//! are usually at hand (`requests/leased_reads.rs`), so it first runs *inline*. It reserves and checks its keys as any batch
//! does. No thread waits for its confirmation or for its `Install`, whose outcomes continue it.
//!
//! An inline batch takes only the usual case, as the leader of a delegated one does. If a program has to wait, runs for
//! long or meets a conflict, nothing has taken effect, and the programs return to the queue for a thread. So timeouts,
//! SCRIPT KILL and all errors about limits are the work of threads.

use super::batch::{self, Conclusion};
use super::delegating::finish_as_unknown;
use super::limits::INLINE_TURN_TIME_SOFT;
use super::queue::{Claim, Entry};
use super::setbacks::{ScriptInRange, Tolerance};
use super::{Job, Pool, Runner};
use crate::service::{callback_ticket, withdrawable_ticket};
use crate::turn::{self, Backlog};
use flotilla_kv::Answer;
use flotilla_range::journal::Journal;
use flotilla_range::seams::{self, Check};
use multiraft::{GroupId, Outcome};
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The failed attempts after which a program goes straight to a thread for a while. Some attempts fail only because the
/// range's worker is applying an entry.
pub(super) const HANDOVERS: Tolerance = Tolerance {
    failures: 8,
    kept_for: Duration::from_secs(1),
};

/// The way in which an inline batch ends.
enum Ending {
    /// The programs have taken effect.
    Done,
    /// Nothing has taken effect, and the programs must run on a thread.
    Again,
    /// The `Install` may have taken effect, so the programs must not run again.
    Unknown,
}

/// An inline batch whose programs have run.
struct InlineBatch {
    runner: Arc<Runner>,
    claim: Claim,
    holder: Option<u64>,
    /// The programs that have run, and those that were deferred.
    jobs: Mutex<(Vec<Entry>, Vec<Entry>)>,
}

impl Runner {
    /// Returns the identity and the range of `job` if it should first run inline.
    pub(super) fn short_program(&self, job: &mut Job) -> Option<ScriptInRange> {
        let service = &*self.service;
        if !turn::is_open() || service.journal().is_some_and(Journal::wants_events) {
            return None;
        }
        let mut groups: SmallVec<GroupId, 4> = job.keys.iter().map(|key| service.group_of(key)).collect();
        groups.dedup();
        if groups.iter().any(|group| service.is_led_elsewhere(*group)) {
            return None;
        }
        // The meta group has no keys, so it stands for the programs that have no single range.
        let group = if let [only] = groups[..] {
            only
        } else {
            GroupId::META
        };
        let program = (job.program.inline_identity()?, group);
        (!self.handovers.is_barred(program)).then_some(program)
    }

    /// Calls a thread if it could take a program. Among many clients, some program nearly always waits for the key of a running
    /// batch, and a thread would only hold the lock while it passes the others. The end of that batch calls one.
    fn call_thread_if_unblocked(self: &Arc<Self>, pool: &mut Pool) {
        if pool.queue.has_unblocked() {
            self.call_thread(pool);
        }
    }

    /// Returns the numbers of inline programs that wait and that are in flight.
    pub(super) fn backlog(&self) -> Backlog {
        let pool = self.pool.lock();
        Backlog {
            waiting: pool.queue.inline_count(),
            in_flight: pool.inline_in_flight,
        }
    }

    /// Runs the inline programs of the turn that has ended.
    pub(super) fn end_turn(self: Arc<Self>) {
        let mut pool = self.pool.lock();
        pool.is_turn_coming = false;
        let batches = pool.queue.take_inline();
        pool.inline_in_flight += batches.iter().map(|(jobs, _)| jobs.len()).sum::<usize>();
        self.call_thread_if_unblocked(&mut pool);
        drop(pool);
        let until = Instant::now() + INLINE_TURN_TIME_SOFT;
        for (jobs, claim) in batches {
            let (jobs, deferred, conclusion) = if Instant::now() < until {
                batch::run_inline(&self, jobs, until)
            } else {
                (Vec::new(), jobs, None)
            };
            let batch = Arc::new(InlineBatch {
                runner: self.clone(),
                claim,
                holder: conclusion.as_ref().and_then(|conclusion| conclusion.holder),
                jobs: Mutex::new((jobs, deferred)),
            });
            match conclusion {
                Some(conclusion) => batch.confirm(conclusion),
                None => batch.end(Ending::Again),
            }
        }
    }
}

impl InlineBatch {
    /// Confirms the reads if the batch needs that, and then installs its changes.
    fn confirm(self: Arc<Self>, mut conclusion: Conclusion) {
        let Some(unconfirmed) = conclusion.unconfirmed.take() else {
            return self.install(conclusion);
        };
        let service = self.runner.service.clone();
        let ticket = callback_ticket(move |outcome| match outcome {
            Outcome::Answered(_) => self.install(conclusion),
            _ if seams::skips(Check::InlineConfirmation) => self.install(conclusion),
            Outcome::Refused(_) | Outcome::Unknown => self.end(Ending::Again),
        });
        unconfirmed.request_confirmation(&*service, ticket);
    }

    fn install(self: Arc<Self>, conclusion: Conclusion) {
        let Some(payload) = conclusion.install else {
            return self.end(Ending::Done);
        };
        // The later programs may have read the changes of a withdrawn one, so none of them may take effect.
        if !self.is_wanted() {
            return self.end(Ending::Again);
        }
        let deadline = self.jobs.lock().0[0].job.deadline;
        let (request, repetition, wanted_until) =
            batch::install_request(payload, deadline, conclusion.delay_max);
        let marker = self.runner.marker.clone();
        let batch = self.clone();
        let is_wanted =
            move || wanted_until.is_none_or(|until| Instant::now() < until) && batch.is_any_wanted();
        let ticket = withdrawable_ticket(is_wanted, move |outcome| self.end(self.ending_of(outcome)));
        marker.submit(conclusion.source, request, repetition, ticket);
    }

    fn is_wanted(&self) -> bool {
        self.jobs
            .lock()
            .0
            .iter()
            .all(|entry| entry.job.program.is_wanted())
    }

    fn is_any_wanted(&self) -> bool {
        self.jobs
            .lock()
            .0
            .iter()
            .any(|entry| entry.job.program.is_wanted())
    }

    /// Returns the ending of a batch whose `Install` has this `outcome`.
    fn ending_of(&self, outcome: Outcome) -> Ending {
        let answer = match outcome {
            Outcome::Answered(answer) => Answer::decode(answer),
            // The marker reports a refusal only if no copy can have reached a log.
            Outcome::Refused(_) => return Ending::Again,
            Outcome::Unknown => None,
        };
        match answer {
            Some(Answer::Done) => return Ending::Done,
            Some(Answer::Nil) if seams::skips(Check::InlineConflict) => return Ending::Done,
            Some(Answer::Nil) => {}
            Some(Answer::Mismatch { .. }) => self.runner.feeds.note_rejection(),
            Some(Answer::Failed(_)) => return Ending::Again,
            _ => return Ending::Unknown,
        }
        self.runner.counters.retries.fetch_add(1, Ordering::Relaxed);
        Ending::Again
    }

    fn end(&self, ending: Ending) {
        let runner = &self.runner;
        let (mut jobs, mut deferred) = std::mem::take(&mut *self.jobs.lock());
        if let Some(holder) = self.holder {
            runner.holders.release(&*runner.service, holder);
        }
        self.note_setbacks(&ending, &jobs, &deferred);
        if let Ending::Again = ending {
            deferred.splice(0..0, jobs.drain(..));
        }
        // The claim ends before the replies leave, so that the next program of a client can run inline too.
        let mut pool = runner.pool.lock();
        pool.inline_in_flight -= jobs.len() + deferred.len();
        pool.queue.release(&self.claim, deferred);
        runner.call_thread_if_unblocked(&mut pool);
        drop(pool);
        let count = jobs.len() as u64;
        if let Ending::Done = ending {
            runner.counters.completed.fetch_add(count, Ordering::Relaxed);
            jobs.into_iter()
                .for_each(|entry| entry.job.program.finish(Ok(())));
        } else {
            runner.counters.failed.fetch_add(count, Ordering::Relaxed);
            jobs.into_iter().for_each(|entry| finish_as_unknown(entry.job));
        }
    }

    /// Records which programs have succeeded inline. A program counts once in each batch.
    fn note_setbacks(&self, ending: &Ending, jobs: &[Entry], deferred: &[Entry]) {
        let handovers = &self.runner.handovers;
        let mut programs = Vec::from_iter(jobs.iter().filter_map(|entry| entry.tried_inline));
        programs.sort_unstable();
        programs.dedup();
        for program in programs {
            match ending {
                Ending::Done => handovers.note_success(program),
                Ending::Again | Ending::Unknown => handovers.note_failure(program),
            }
        }
        let stopped = deferred.first().filter(|entry| entry.must_be_first);
        if let Some(program) = stopped.and_then(|entry| entry.tried_inline) {
            handovers.note_failure(program);
        }
    }
}
