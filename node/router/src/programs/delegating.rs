//! Hands a batch of scripts to the leader of their range, so that their reads need no round trips.
//!
//! The batch keeps its place in this node's queue meanwhile, so the order of programs is the same as if it ran here.
//! It travels as one marked write (`flotilla_kv::program::delegation`), which has one of three answers:
//!
//! * **The replies** of the first scripts, which have taken effect. The other scripts return to the queue.
//! * **No replies**, if the leader *declines* the first script. The batch then runs on this node.
//! * **`Nil`**, if nothing has taken effect for a passing reason, such as a conflict. The batch runs on this node too.
//!   `Mismatch` means the same, and shows that the range has a feed (`feeds.rs`).
//!
//! A mixed batch (`queue.rs`) that gets no replies is divided instead, and its parts may be delegated again.
//!
//! The leader takes only the usual case. It declines a script that leaves the range, is slow, exceeds a limit, lacks
//! a right, or calls a command that depends on its node, such as PUBLISH. So timeouts, SCRIPT KILL, ACL LOG and all
//! errors about limits are the work of the client's own node.
//!
//! No thread waits for the answer. Two nodes could otherwise use up their threads in waiting for each other.

use super::batch::INSTALL_TIMEOUT_MIN;
use super::limits::{DELEGATED_BYTES_MAX, FETCH_PATIENCE};
use super::pending::PROGRAM_SOURCE;
use super::queue::{Claim, Entry, halve_mixing, is_mixed};
use super::setbacks::{ScriptInRange, Tolerance};
use super::wire::{ScriptBatch, ScriptUser};
use super::{Job, Runner};
use crate::service::marker::Repetition;
use crate::service::{Kind, Request, Target, withdrawable_ticket};
use bytes::Bytes;
use flotilla_kv::limits::PARTICIPANT_KEYS_MAX;
use flotilla_kv::{Answer, Command, Slice};
use flotilla_range::journal::Journal;
use multiraft::{GroupId, Outcome, Refusal};
use std::collections::HashSet;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The declines after which a script runs on this node for a while. Otherwise a script that is always declined would run
/// twice each time.
pub(super) const DECLINES: Tolerance = Tolerance {
    failures: 4,
    kept_for: Duration::from_secs(10),
};
/// The time within which a leader declines a slow script, and that script runs here for long enough to be killed.
const RETURN_TIME: Duration = FETCH_PATIENCE.saturating_mul(3);

/// The write that delegates the first scripts of a batch.
pub(super) struct Offer {
    request: Request,
    /// The number of those scripts.
    count: usize,
    first: ScriptInRange,
}

/// A batch that its leader is running.
struct DelegatedBatch {
    runner: Arc<Runner>,
    /// The number of programs that the leader has got.
    count: usize,
    first: ScriptInRange,
}

impl DelegatedBatch {
    /// Finishes the programs that have a result, and returns the others.
    fn finish(&self, mut jobs: Vec<Entry>, outcome: Outcome) -> Vec<Entry> {
        let answer = match outcome {
            Outcome::Answered(answer) => Answer::decode(answer),
            // The marker reports a refusal only if no copy can have reached a log.
            Outcome::Refused(_) => return self.keep_here(jobs),
            Outcome::Unknown => None,
        };
        match answer {
            Some(Answer::Nil | Answer::Failed(_)) => self.divide_or_keep_here(jobs),
            Some(Answer::Mismatch { .. }) => {
                self.runner.feeds.note_rejection();
                self.divide_or_keep_here(jobs)
            }
            Some(Answer::Values(replies)) if replies.is_empty() => {
                self.runner.declines.note_failure(self.first);
                self.divide_or_keep_here(jobs)
            }
            Some(Answer::Values(replies)) if replies.len() <= self.count => {
                self.runner.declines.note_success(self.first);
                let deferred = jobs.split_off(replies.len());
                let counter = &self.runner.counters.completed;
                counter.fetch_add(jobs.len() as u64, Ordering::Relaxed);
                for (Entry { mut job, .. }, reply) in jobs.into_iter().zip(replies) {
                    let own = job.program.reply_mut().expect("the program is portable");
                    *own = reply.unwrap_or_default();
                    job.program.finish(Ok(()));
                }
                deferred
            }
            // Any of the scripts that the leader has got may have taken effect, so none of them may run again.
            _ => {
                let deferred = jobs.split_off(self.count);
                let counter = &self.runner.counters.failed;
                counter.fetch_add(jobs.len() as u64, Ordering::Relaxed);
                jobs.into_iter().for_each(|entry| finish_as_unknown(entry.job));
                deferred
            }
        }
    }

    /// Returns `jobs`, for which the leader has no result. In a mixed batch, the cause is the first script or a
    /// conflict of any one, so the unrelated scripts keep their chance to be delegated.
    fn divide_or_keep_here(&self, mut jobs: Vec<Entry>) -> Vec<Entry> {
        if !is_mixed(&jobs) {
            return self.keep_here(jobs);
        }
        jobs[0].must_be_first = true;
        halve_mixing(&mut jobs);
        jobs
    }

    /// Returns `jobs`, of which those that the leader has got must now run on this node.
    fn keep_here(&self, mut jobs: Vec<Entry>) -> Vec<Entry> {
        for entry in &mut jobs[..self.count] {
            entry.may_be_delegated = false;
        }
        jobs
    }
}

pub(super) fn finish_as_unknown(job: Job) {
    // A script that only reads has certainly changed nothing.
    let outcome = if job.is_read {
        Outcome::Refused(Refusal::NotLeader(None))
    } else {
        Outcome::Unknown
    };
    job.program.finish(Err(outcome));
}

impl Runner {
    /// Sends `offer`, which holds the first of `jobs`. The batch needs no thread until its outcome releases `claim`.
    pub(super) fn delegate(self: &Arc<Self>, offer: Offer, jobs: Vec<Entry>, claim: Claim) {
        let batch = DelegatedBatch {
            runner: self.clone(),
            count: offer.count,
            first: offer.first,
        };
        let done = move |outcome| {
            let deferred = batch.finish(jobs, outcome);
            let mut pool = batch.runner.pool.lock();
            pool.queue.release(&claim, deferred);
            batch.runner.call_thread(&mut pool);
        };
        // A batch that finds no leader runs here instead, where it can be parked.
        let wanted_until = Instant::now() + FETCH_PATIENCE;
        let ticket = withdrawable_ticket(move || Instant::now() < wanted_until, done);
        *self.delegated_at.lock() = Some(Instant::now());
        // After a lost response, the substitute fetches the stored replies, or keeps the `Install` from taking effect.
        self.marker
            .submit(PROGRAM_SOURCE, offer.request, Repetition::Substitute, ticket);
    }

    /// Returns the time by which the slow scripts that were delegated so far have returned to this node and can be
    /// killed, or `None` if that time has passed.
    pub fn killable_by(&self) -> Option<Instant> {
        let delegated_at = *self.delegated_at.lock();
        Some(delegated_at? + RETURN_TIME).filter(|time| Instant::now() < *time)
    }

    /// Returns the range that holds all declared keys of `jobs`, if another node leads it and may run them.
    fn group_elsewhere(&self, jobs: &[Entry]) -> Option<GroupId> {
        let service = &*self.service;
        let key = jobs[0].job.keys.first()?;
        let group = service.group_of(key);
        let may_leave = |entry: &Entry| {
            let mut groups = entry.job.keys.iter().map(|key| service.group_of(key));
            entry.may_be_delegated && entry.job.program.is_wanted() && groups.all(|other| other == group)
        };
        let may_delegate = service.is_led_elsewhere(group)
            // The leader may answer without a log entry, which would not settle an earlier write.
            && !service.has_unsettled_write(key)
            // The events of the scripts' commands would be lost with their leader.
            && !service.journal().is_some_and(Journal::wants_events)
            && jobs.iter().all(may_leave);
        may_delegate.then_some(group)
    }

    /// Returns the write for as many of `jobs` as fit into one. Returns `None` if one of those must run on this node,
    /// because dividing the batch would cost a commit for each part.
    pub(super) fn offer(&self, jobs: &mut [Entry]) -> Option<Offer> {
        let group = self.group_elsewhere(jobs)?;
        let key = jobs[0].job.keys[0].clone();
        let time_left = jobs[0].job.deadline.checked_duration_since(Instant::now())?;
        let leader_time = FETCH_PATIENCE.min(time_left / 2);
        let mut batch = ScriptBatch {
            timeout_ms: leader_time.as_millis() as u32,
            is_mixed: is_mixed(jobs),
            ..ScriptBatch::default()
        };
        let mut users = Vec::new();
        let mut keys = HashSet::new();
        let mut bytes = 0;
        let mut first = None;
        for Entry { job, .. } in jobs {
            let mut script = job.program.portable()?;
            if self.declines.is_barred((script.identity, group)) {
                return None;
            }
            keys.extend(&job.keys);
            bytes += script
                .call
                .arguments
                .iter()
                .map(|argument| 1 + argument.0.len())
                .sum::<usize>();
            if bytes > DELEGATED_BYTES_MAX || keys.len() > PARTICIPANT_KEYS_MAX / 2 {
                break;
            }
            // One name can have several versions of its rights, which differ in their addresses.
            let user = (
                script.user_name,
                script.rights.map(|rights| ptr::from_ref(rights).addr()),
            );
            let known = users.iter().position(|other| *other == user);
            script.call.user = known.unwrap_or(users.len());
            if known.is_none() {
                users.push(user);
                batch.users.push(ScriptUser {
                    name: script.user_name,
                    rules: script.rights.map(|rights| rights.to_string()),
                });
            }
            first.get_or_insert((script.identity, group));
            batch.calls.push(script.call);
        }
        Some(Offer {
            first: first?,
            count: batch.calls.len(),
            request: write_of(key, &batch, time_left.max(leader_time + INSTALL_TIMEOUT_MIN)),
        })
    }
}

fn write_of(key: Bytes, batch: &ScriptBatch<'_>, timeout: Duration) -> Request {
    let command = Command::Delegate {
        key: Slice(&key),
        programs: Slice(&batch.encode()),
    };
    Request::new(Target::Key(key.clone()), Kind::Write, command.encode(), timeout)
}
