//! Decides what follows the outcome of each attempt of an open request.
//!
//! [`Shared::decide`] allows another attempt only if the last one has certainly changed nothing: the request was
//! refused, its range has rejected it, or it is a read. Every other outcome ends in [`Shared::deliver`]. There, the
//! request's plan may still continue it, because a mark makes a write safe to repeat (`service/submission.rs`).
//!
//! No request is retried after its caller has withdrawn it (`crate::service::is_wanted`).

use super::divide::{self, Parts};
use super::limits::{
    BACKOFF_MAX, BACKOFF_MIN, LOCK_WAIT_MAX, LOCK_WAIT_NEEDED, MOVES_AT_ONCE_MAX, SWEEP_INTERVAL,
};
use super::open::{LockWait, OpenRequest, Place};
use super::timing::RequestPath;
use super::{Shared, met_lock};
use crate::service::marker::NextStep;
use crate::service::{Kind, Target};
use flotilla_kv::Failure;
use flotilla_kv::answer::{failed, failure_in, is_locked, is_wrong_range};
use multiraft::{GroupId, Outcome, Refusal};
use std::time::Duration;

/// The way in which a request continues after an attempt.
enum Retry {
    /// The request is routed again without a delay.
    AtOnce,
    /// The request is routed again after a backoff. If it has no time for that, it ends with this refusal.
    AfterBackoff(Refusal),
    /// The request waits in this node's queue for the lock that it has met.
    AfterLock,
    /// The request continues as one part for each of its ranges.
    InParts(Parts),
    /// The batch returns to its caller with this failure, and the caller sends its commands one by one.
    ByCaller(Failure),
    /// The request gets no further attempt, and is delivered with this outcome.
    Never(Outcome),
}

impl Shared {
    /// Handles the outcome of the attempt with this number.
    pub(super) fn on_outcome(&self, number: u64, outcome: Outcome) {
        let Some(mut open) = self.table.take(number) else {
            return self.metrics.requests.late.inc();
        };
        match self.decide(&mut open, outcome) {
            Retry::AtOnce => self.dispatch_again(open),
            Retry::AfterBackoff(refusal) => self.wait_and_retry(open, refusal),
            Retry::AfterLock => self.queue_for_lock(open),
            Retry::InParts(parts) => {
                self.metrics.requests.resent.inc();
                divide::submit(self, open, parts);
            }
            Retry::ByCaller(failure) => {
                // The commands are counted when they have been sent again.
                self.metrics.requests.inflight.dec();
                let outcome = Outcome::Answered(failed(failure));
                let step = open.plan.next_step(outcome, &open.ticket);
                open.proceed(step);
            }
            Retry::Never(outcome) => self.deliver(open, outcome),
        }
    }

    /// Returns the way in which `open` continues after `outcome`, and updates the routes with what that shows.
    fn decide(&self, open: &mut OpenRequest, outcome: Outcome) -> Retry {
        if let Some(failure) = self.reason_to_separate(open, &outcome) {
            return Retry::ByCaller(failure);
        }
        match &outcome {
            Outcome::Answered(answer) => {
                self.learn_leader(open);
                if open.group != GroupId::META && is_wrong_range(answer) {
                    self.after_wrong_range(open, outcome)
                } else if met_lock(open.group, &outcome) && !open.is_lock() {
                    self.after_lock(open, outcome)
                } else {
                    Retry::Never(outcome)
                }
            }
            Outcome::Unknown if open.is_repeatable() => {
                let silent = self.node_at(open.place);
                self.view.routes().forget_leader(open.group, silent);
                Retry::AfterBackoff(Refusal::NotLeader(None))
            }
            // The write may be in a log, so another attempt could apply it twice.
            Outcome::Unknown => Retry::Never(outcome),
            Outcome::Refused(Refusal::Stopping) if open.place == Place::Here => Retry::Never(outcome),
            // Another attempt would get the same refusal.
            Outcome::Refused(
                Refusal::NotVoter | Refusal::TooLarge | Refusal::NoSpace | Refusal::Change(_),
            ) => Retry::Never(outcome),
            Outcome::Refused(Refusal::Overloaded) => Retry::AfterBackoff(Refusal::Overloaded),
            Outcome::Refused(
                refusal @ (Refusal::NotLeader(_) | Refusal::NoSuchGroup | Refusal::Stopping),
            ) => self.after_wrong_node(open, *refusal),
        }
    }

    /// Returns the failure with which a batch is returned after an attempt with this `outcome`, so that its caller decides
    /// how to continue. The batch of one client waits once for a lock or a reservation, because most are held only briefly.
    fn reason_to_separate(&self, open: &OpenRequest, outcome: &Outcome) -> Option<Failure> {
        let Target::Batch { .. } = open.request.target else {
            return None;
        };
        match outcome {
            Outcome::Answered(answer) if is_locked(answer) => {
                let has_waited = open.place != Place::Here || open.attempt.is_queued;
                (has_waited || !open.request.target.waits()).then_some(Failure::Locked)
            }
            Outcome::Answered(answer) => failure_in(answer),
            // A leader gives this refusal to a write that has waited for a reservation in vain. If the delay
            // had another cause, the separated commands only lose the saving of the batch.
            Outcome::Refused(Refusal::Overloaded) => {
                (open.dispatched + LOCK_WAIT_MAX <= (self.now)()).then_some(Failure::Locked)
            }
            Outcome::Refused(Refusal::NoSuchGroup) => Some(Failure::WrongRange),
            Outcome::Refused(_) | Outcome::Unknown => None,
        }
    }

    /// Decides after `WrongRange`, which means that the range lacks at least one key and did nothing. The routes
    /// already include the descriptors that the responder knew.
    fn after_wrong_range(&self, open: &mut OpenRequest, outcome: Outcome) -> Retry {
        // A `Lock` names the range's keys and generation, so its coordinator must plan again. It plans from the
        // routes, which only the map can correct after a merge.
        if open.is_lock() {
            self.view.miss(open.group);
            return Retry::Never(outcome);
        }
        let (Target::Key(key) | Target::Keys(key)) = &open.request.target else {
            return Retry::Never(outcome);
        };
        let routes = self.view.routes();
        // The parts take effect independently, so an atomic request becomes a transaction in `dispatch` instead.
        if !open.request.target.is_atomic()
            && let Some(parts) = divide::divide(&open.request, &routes)
        {
            return Retry::InParts(parts);
        }
        open.moves += 1;
        if routes.of_key(key) == Some((open.group, open.generation)) {
            // The replicas of a range that was merged away may not know its successor, so the map must be read.
            self.view.miss(open.group);
        } else if open.moves <= MOVES_AT_ONCE_MAX {
            return Retry::AtOnce;
        }
        // If no time is left for another attempt, the client gets `WrongRange`, because the range does have a leader. The
        // answer does not show the cause: the range may be frozen or repairing its clock, or the routes may be outdated.
        if (self.now)() + 2 * backoff(open.refusals + 1) >= open.deadline {
            return Retry::Never(outcome);
        }
        Retry::AfterBackoff(Refusal::NotLeader(None))
    }

    /// Decides after `Locked`, which means that a transaction holds a key and that the range did nothing. The
    /// request waits on the leader's node, and returns here when it has waited there for a while.
    fn after_lock(&self, open: &mut OpenRequest, outcome: Outcome) -> Retry {
        let now = (self.now)();
        open.lock_wait.get_or_insert(LockWait::since(now));
        if open.place == Place::Here && !open.attempt.is_queued {
            Retry::AfterLock
        } else if open.request.kind == Kind::Write && !open.request.form().is_command() {
            // A split or a freeze has not drained the range, and must let transactions continue for a while.
            Retry::Never(Outcome::Refused(Refusal::Overloaded))
        } else if now + LOCK_WAIT_NEEDED <= open.deadline {
            Retry::AtOnce
        } else {
            Retry::Never(outcome)
        }
    }

    /// Decides after the `refusal` of a node that does not lead the group. Nothing was proposed.
    fn after_wrong_node(&self, open: &mut OpenRequest, refusal: Refusal) -> Retry {
        let asked = self.node_at(open.place);
        let routes = self.view.routes();
        if refusal == Refusal::NoSuchGroup && !matches!(open.request.target, Target::Group(_)) {
            self.view.miss(open.group);
        }
        match refusal {
            Refusal::NotLeader(Some(leader)) if leader != asked => {
                routes.learn_leader(open.group, Some(leader));
                // Two nodes may name each other, so only one hint is followed without a delay.
                if !open.has_followed && self.path_to(leader, open.group).is_some() {
                    open.has_followed = true;
                    open.refusals = open.refusals.max(1);
                    return Retry::AtOnce;
                }
            }
            _ => routes.forget_leader(open.group, asked),
        }
        Retry::AfterBackoff(refusal)
    }

    /// Routes a request whose last attempt has changed nothing, unless its caller has withdrawn it.
    pub(super) fn dispatch_again(&self, mut open: OpenRequest) {
        if !open.is_wanted() {
            return self.refuse(open, Refusal::Overloaded);
        }
        self.metrics.requests.resent.inc();
        open.dispatched = (self.now)();
        self.dispatch(open);
    }

    /// Schedules another attempt after a backoff, or ends the request with `refusal` if that would be too late.
    pub(super) fn wait_and_retry(&self, mut open: OpenRequest, refusal: Refusal) {
        open.refusals += 1;
        open.has_followed = false;
        open.place = Place::Waiting(refusal);
        let when = (self.now)() + backoff(open.refusals);
        if when >= open.deadline {
            return self.refuse(open, refusal);
        }
        match self.table.insert(open) {
            Ok(number) => self.deadline_timer.again(when, number),
            Err(open) => self.refuse(*open, refusal),
        }
    }

    /// Retries a request whose backoff has elapsed, unless it has timed out meanwhile.
    pub(super) fn send_again(&self, number: u64) {
        if let Some(open) = self.table.take(number) {
            self.dispatch_again(open);
        }
    }

    fn queue_for_lock(&self, mut open: OpenRequest) {
        open.attempt.is_queued = true;
        let request = (open.group, open.request.kind, open.request.payload.clone());
        // Leave the queue before the deadline, after which the outcome would count as unknown.
        let until = open.deadline.checked_sub(2 * SWEEP_INTERVAL);
        match self.table.insert(open) {
            Ok(number) => self.wait_for_lock(request, self.ticket(number), until),
            Err(open) => self.refuse(*open, Refusal::Overloaded),
        }
    }

    /// Fails a request that has no response. A write that may still be applied gets the outcome `Unknown`.
    pub(super) fn give_up(&self, open: OpenRequest, refusal: Refusal) {
        if let Place::At(silent) = open.place {
            self.view.routes().forget_leader(open.group, silent);
        }
        match open.place {
            Place::Waiting(refusal) => self.refuse(open, refusal),
            Place::Here | Place::At(_) if open.is_repeatable() => self.refuse(open, refusal),
            Place::Here | Place::At(_) => self.deliver(open, Outcome::Unknown),
        }
    }

    /// Fails a request that definitely had no effect.
    pub(super) fn refuse(&self, open: OpenRequest, refusal: Refusal) {
        self.deliver(open, Outcome::Refused(refusal));
    }

    /// Records the `outcome` of a request that gets no further attempt, and passes it to the request's plan.
    pub(super) fn deliver(&self, mut open: OpenRequest, outcome: Outcome) {
        // Both records must precede the next write of the caller or of the plan. That write then fences this one out,
        // and settles it.
        if outcome == Outcome::Unknown && open.path().is_some() {
            self.issuer.abandon();
        }
        if open.request.kind == Kind::Write {
            self.note_write(&open, &outcome);
        }
        self.metrics.requests.inflight.dec();
        let way = RequestPath {
            api: open.api,
            commands: open.request.target.commands(),
            source: &open.source,
            kind: open.request.kind,
            payload: &open.request.payload,
            group: open.group,
            submitted: open.plan.began(open.submitted),
            dispatched: open.dispatched,
            place: open.place,
            lock_wait: open.lock_wait,
        };
        // A write that is repeated has not ended for its client, so it counts once, with its last outcome.
        let step = open.plan.next_step(outcome, &open.ticket);
        if let NextStep::End(outcome) = &step {
            self.note_end(&way, outcome);
        }
        open.proceed(step);
    }
}

/// Returns the delay before the next retry. It doubles with each refusal, from `BACKOFF_MIN` to
/// `BACKOFF_MAX`.
pub(super) fn backoff(refusals: u32) -> Duration {
    BACKOFF_MIN
        .saturating_mul(1 << refusals.saturating_sub(1).min(16))
        .min(BACKOFF_MAX)
}
