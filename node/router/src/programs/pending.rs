//! A request that a program has sent, and for whose outcome its thread waits.

use crate::service::{Kind, Request, Service, Source, Target};
use bytes::Bytes;
use multiraft::{AnswerSink, Outcome, Term, Ticket};
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The origin that the slow log shows for the requests of programs. A batch may serve several clients.
pub(super) const PROGRAM_SOURCE: Source = Source {
    command: "program",
    client: None,
};

/// A request in flight. Dropping the value withdraws the request, so that the service does not retry it.
pub(super) struct Pending(Arc<Slot>);

struct Slot {
    outcome: Mutex<Option<Outcome>>,
    answered: Condvar,
    is_withdrawn: AtomicBool,
    wanted_until: Option<Instant>,
}

impl AnswerSink for Slot {
    fn answer(&self, _number: u64, outcome: Outcome) {
        *self.outcome.lock() = Some(outcome);
        self.answered.notify_one();
    }

    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        !self.is_withdrawn.load(Ordering::Relaxed)
            && self.wanted_until.is_none_or(|until| Instant::now() < until)
    }
}

impl Pending {
    /// Calls `submit` with a ticket, whose request is withdrawn at `wanted_until`.
    pub(super) fn new(wanted_until: Option<Instant>, submit: impl FnOnce(Ticket)) -> Pending {
        let slot = Arc::new(Slot {
            outcome: Mutex::default(),
            answered: Condvar::new(),
            is_withdrawn: AtomicBool::new(false),
            wanted_until,
        });
        let sink = slot.clone();
        submit(Ticket { sink, number: 0 });
        Pending(slot)
    }

    /// Submits `request` to `service`, and returns it as a request in flight.
    pub(super) fn submit(service: &dyn Service, request: Request) -> Pending {
        Pending::new(None, |ticket| service.submit_for(PROGRAM_SOURCE, request, ticket))
    }

    /// Blocks the thread for at most `timeout`, and returns the outcome if it has arrived.
    pub(super) fn wait_for(&self, timeout: Duration) -> Option<Outcome> {
        let mut outcome = self.0.outcome.lock();
        self.0
            .answered
            .wait_while_for(&mut outcome, |outcome| outcome.is_none(), timeout);
        outcome.take()
    }

    /// Returns the outcome if it has arrived.
    pub(super) fn take(&self) -> Option<Outcome> {
        self.0.outcome.lock().take()
    }

    /// Returns `true` if the request has been withdrawn because its time is over.
    pub(super) fn is_late(&self) -> bool {
        self.0.wanted_until.is_some_and(|until| until <= Instant::now())
    }

    /// Blocks the thread until the outcome arrives, and takes it.
    pub(super) fn wait(&self) -> Outcome {
        self.wait_while(|| true)
    }

    /// Waits as [`Self::wait`] does, and withdraws the request once `is_wanted` returns `false`.
    pub(super) fn wait_while(&self, is_wanted: impl Fn() -> bool) -> Outcome {
        loop {
            if let Some(outcome) = self.wait_for(Duration::from_millis(100)) {
                return outcome;
            }
            if !is_wanted() {
                self.0.is_withdrawn.store(true, Ordering::Relaxed);
            }
            // A service that stops can drop a ticket without an answer.
            if Arc::strong_count(&self.0) == 1 {
                return self.wait_for(Duration::ZERO).unwrap_or(Outcome::Unknown);
            }
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.is_withdrawn.store(true, Ordering::Relaxed);
    }
}

/// Returns an empty read, which the leader of the range of `key` answers without waiting for any lock.
pub(super) fn probe(key: Bytes, timeout: Duration) -> Request {
    Request::new(Target::Key(key), Kind::Read, Bytes::new(), timeout)
}
