//! Sends a write so that it takes effect at most once, and repeats it if its response is lost.
//!
//! The write carries a mark, under which its range stores the answer (`flotilla_kv::txn::once`). A change of leader
//! therefore neither loses a popped element nor pushes one twice. The outcome is unknown only if the range stays
//! unreachable until the request's timeout.

use bytes::Bytes;
use flotilla_kv::{Answer, Command, Failure, Mark, Slice, answer};
use flotilla_service::{Request, Service, Source, Target, is_wanted};
use multiraft::{AnswerSink, Outcome, Refusal, Term, Ticket};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The time for which an answer is stored after its request has timed out. It covers a range whose clock is ahead.
const KEPT_LONGER: Duration = Duration::from_secs(10);
/// The number of times that one write is repeated.
const RETRIES_MAX: u32 = 32;

/// Returns the system's time in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}

/// Returns a random number.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(())
}

/// The sender of one node's marked writes.
pub(crate) struct Marker {
    service: Arc<dyn Service>,
    client: u128,
    numbers: AtomicU64,
}

impl Marker {
    pub(crate) fn new(service: Arc<dyn Service>) -> Marker {
        Marker {
            service,
            client: u128::from(random()) << 64 | u128::from(random()),
            numbers: AtomicU64::new(0),
        }
    }

    /// Submits a write that names a key.
    pub(crate) fn submit(&self, source: Source, request: Request, ticket: Ticket) {
        self.submit_with(source, request, None, ticket);
    }

    /// Submits a write as `submit` does. If its response is lost, the `substitute` is sent in its place, which must have the
    /// same routing key. The answer is then that of the write if it has taken effect, and otherwise it never will.
    pub(crate) fn submit_with(
        &self,
        source: Source,
        request: Request,
        substitute: Option<Bytes>,
        ticket: Ticket,
    ) {
        // A range sweeps its old answers at certain numbers. Scrambling them, which keeps them distinct, lets every range
        // get such numbers even if the writes alternate between ranges.
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        let mark = Mark {
            client: self.client,
            number: number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32),
            expires: now_ms() + (request.timeout + KEPT_LONGER).as_millis() as u64,
        };
        let with_mark = |command: &[u8]| {
            Command::Once {
                mark,
                command: Slice(command),
            }
            .encode()
        };
        let marked = Request {
            payload: with_mark(&request.payload),
            ..request.clone()
        };
        let write = MarkedWrite {
            service: self.service.clone(),
            deadline: Instant::now() + request.timeout,
            payload: substitute
                .as_deref()
                .map_or_else(|| marked.payload.clone(), with_mark),
            has_substitute: substitute.is_some(),
            retries: 0,
            source,
            request,
            ticket,
        };
        write.send(marked);
    }
}

/// A marked write that has no final outcome yet.
struct MarkedWrite {
    service: Arc<dyn Service>,
    source: Source,
    /// The request without its mark.
    request: Request,
    /// The command of the later copies, with its mark.
    payload: Bytes,
    /// Whether the later copies are a substitute, which is sent even if the caller has withdrawn the write.
    has_substitute: bool,
    deadline: Instant,
    /// The number of copies whose response was lost.
    retries: u32,
    ticket: Ticket,
}

/// The sink for the outcome of one copy.
struct CopySink(Mutex<Option<MarkedWrite>>);

impl AnswerSink for CopySink {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let write = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        write.expect("a ticket is answered once").on_outcome(outcome);
    }

    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        let write = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        write.as_ref().is_some_and(|write| write.is_wanted(write.retries))
    }
}

impl MarkedWrite {
    /// Returns `true` if the copy with this number may be sent. The first one has the number 0.
    fn is_wanted(&self, copy: u32) -> bool {
        (self.has_substitute && copy > 0) || is_wanted(&self.ticket)
    }

    fn send(self, copy: Request) {
        let (service, source) = (self.service.clone(), self.source.clone());
        let sink = Arc::new(CopySink(Mutex::new(Some(self))));
        service.submit_for(source, copy, Ticket { sink, number: 0 });
    }

    fn on_outcome(mut self, outcome: Outcome) {
        let failure = match &outcome {
            Outcome::Answered(bytes) if answer::is_failed(bytes) => match Answer::decode(bytes.clone()) {
                Some(Answer::Failed(failure)) => Some(failure),
                _ => None,
            },
            _ => None,
        };
        let has_bad_mark = matches!(failure, Some(Failure::Expired | Failure::InvalidLifetime));
        // Such an outcome says nothing about an earlier copy, because the range has not looked for its answer.
        let is_rejected = has_bad_mark
            || matches!(outcome, Outcome::Refused(_))
            || matches!(
                failure,
                Some(Failure::WrongRange | Failure::Locked | Failure::Loading | Failure::TooMuch)
            );
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        let may_retry = self.retries < RETRIES_MAX && !timeout.is_zero();
        if outcome == Outcome::Unknown && may_retry && self.is_wanted(self.retries + 1) {
            self.retries += 1;
            self.retry(timeout);
        } else if is_rejected && self.retries > 0 {
            self.ticket.answer(Outcome::Unknown);
        } else if has_bad_mark && timeout.is_zero() {
            self.ticket.answer(Outcome::Refused(Refusal::Overloaded));
        } else if has_bad_mark {
            // The range's clock differs too much from this node's. The write is still safe, but is not repeated.
            let request = Request {
                timeout,
                ..self.request
            };
            self.service.submit_for(self.source, request, self.ticket);
        } else {
            self.ticket.answer(outcome);
        }
    }

    /// Sends another copy. It is routed by its keys, because they may have moved since the first one.
    fn retry(self, timeout: Duration) {
        let key = Command::decode(&self.payload)
            .ok()
            .and_then(|command| command.routing_key());
        let copy = Request {
            target: Target::Keys(Bytes::copy_from_slice(key.expect("a marked write names a key"))),
            kind: self.request.kind,
            payload: self.payload.clone(),
            timeout,
        };
        self.send(copy);
    }
}
