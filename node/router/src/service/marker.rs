//! Sends a write so that it takes effect at most once, and repeats it if its response is lost.
//!
//! The write carries a mark, under which its range stores the answer. A change of leader therefore neither loses a popped
//! element nor pushes one twice. The outcome is unknown only if the range stays unreachable until the request's timeout.
//!
//! There are three ways to send a write. The router falls back to the next way only if no earlier copy can take effect.
//!
//! 1. **With a slot** in this node's window (`node/kv/src/txn/window.rs`). The window must have room, and the
//!    keys must lie in one range.
//! 2. **With a row of its own** for its answer (`node/kv/src/txn/once.rs`). The range's clock must roughly agree with this
//!    node's, and the write must not be one that the service may have to divide.
//! 3. **Without a mark.** The write is then not repeated.
//!
//! A transaction that only reads can be repeated without a mark, so its answer is not stored.

mod slots;

use super::{Kind, Request, Service, Source, Target, is_wanted};
use bytes::Bytes;
use flotilla_kv::answer::{failed, failure_in};
use flotilla_kv::description::{Description, Involvement, PayloadForm, ReadingSteps};
use flotilla_kv::program::delegation::substitute;
use flotilla_kv::{Command, Failure, KeyCommand, Mark, Slice, WindowMark};
use flotilla_range::time::wall_clock;
use multiraft::{Outcome, Refusal, Ticket};
use parking_lot::Mutex;
use slots::TakenSlots;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The time for which an answer is stored after its request has timed out. It covers a range whose clock is ahead.
const KEPT_LONGER: Duration = Duration::from_secs(10);
/// The number of times that one write is repeated.
const RETRIES_MAX: u32 = 32;
/// On average, one write in this many also deletes the expired slots of its range.
const SWEEP_EVERY: u64 = 1 << 16;
/// The size above which a write frees its own buffer, and shares that of its marked copy.
const SHARED_BYTES_MIN: usize = 4 << 10;

/// The write that is sent after a response was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repetition {
    /// The write itself is sent again.
    SameWrite,
    /// A [`substitute`] that cannot succeed is sent under the same mark, even if the caller has withdrawn the write.
    /// The answer is that of the write if it has taken effect. Otherwise it is `Nil`, and the write never will.
    Substitute,
}

/// The inputs of a [`Marker`] that the simulator replaces.
pub struct MarkerOptions {
    /// The ID of the node as a client, which no other client may have.
    pub client: u128,
    /// The number of the first write.
    pub first_number: u64,
    /// On average, one write in this many also deletes the expired slots of its range.
    pub sweep_every: u64,
    /// Returns the monotonic time, and the milliseconds since 1970.
    pub clock: Box<dyn Fn() -> (Instant, u64) + Send + Sync>,
}

impl Default for MarkerOptions {
    fn default() -> MarkerOptions {
        MarkerOptions {
            client: rand::random(),
            // A forced recovery from an old disk could repeat an incarnation. Its numbers must differ even then.
            first_number: UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64,
            sweep_every: SWEEP_EVERY,
            clock: Box::new(|| (Instant::now(), wall_clock())),
        }
    }
}

/// The source of one node's marks. A node must have only one, because it owns the node's windows.
pub struct Marker {
    pub(super) service: Arc<dyn Service>,
    options: MarkerOptions,
    numbers: AtomicU64,
    slots: Mutex<TakenSlots>,
}

impl Marker {
    /// Creates the marker for the node of `service`.
    pub fn new(service: Arc<dyn Service>, options: MarkerOptions) -> Arc<Marker> {
        Arc::new(Marker {
            service,
            numbers: AtomicU64::new(options.first_number),
            options,
            slots: Mutex::default(),
        })
    }

    /// Replaces `request` with its first copy, and returns the state that decides about further copies.
    pub(super) fn mark(
        self: &Arc<Self>,
        source: &Source,
        request: &mut Request,
        repetition: Repetition,
    ) -> MarkedWrite {
        assert_eq!(request.kind, Kind::Write, "only a write needs a mark");
        let (now, now_ms) = (self.options.clock)();
        let timeout = request.timeout;
        let expires = now_ms + (timeout + KEPT_LONGER).as_millis() as u64;
        let marking = if request.description.reading_steps == ReadingSteps::All {
            Marking::ReadOnly
        } else if request.form() == PayloadForm::Flush {
            // This node coordinates the flush, and repeats its commit itself.
            Marking::None
        } else if request.needs_participants(|key| self.service.group_of(key)) {
            self.own_row(request, expires)
        } else {
            self.take_slot(request, expires)
                .unwrap_or_else(|| self.own_row(request, expires))
        };
        if let (Marking::Slot(mark), Some(client)) = (marking, &source.client) {
            client.note_write(mark.number);
        }
        let first = marking.first_copy(request, timeout);
        MarkedWrite {
            marker: self.clone(),
            request: std::mem::replace(request, first),
            repetition,
            marking,
            deadline: now + timeout,
            retries: 0,
        }
    }

    /// Returns the marking with a free slot in the window of the request's range, or `None` if that is full.
    fn take_slot(&self, request: &Request, expires: u64) -> Option<Marking> {
        let service = &*self.service;
        let group = request.target.resolve(|key| service.group_of(key));
        // The number is drawn after the slot, so it is higher than that of the slot's previous write.
        let slot = self.slots.lock().take(group.0)?;
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        Some(Marking::Slot(WindowMark {
            node: service.node().0,
            incarnation: service.incarnation(),
            number,
            group: group.0,
            slot,
            expires,
            sweeps: Mark::scrambled(0, number, expires)
                .number
                .is_multiple_of(self.options.sweep_every),
        }))
    }

    /// Returns the marking of a write that has no slot.
    fn own_row(&self, request: &Request, expires: u64) -> Marking {
        let is_marked = match request.target {
            Target::Keys(_) => true,
            Target::Key(_) => is_indivisible(&request.payload),
            // Only a window can leave out the strings that a pipeline has read.
            Target::Group(_) | Target::Batch { .. } => {
                !has_reads(request) || request.description.collections >= Involvement::Reads
            }
        };
        let number = self.numbers.fetch_add(1, Ordering::Relaxed);
        if is_marked {
            Marking::Row(Mark::scrambled(self.options.client, number, expires))
        } else {
            Marking::None
        }
    }
}

/// Returns `true` if a write is a transaction or a pipeline that also reads.
fn has_reads(request: &Request) -> bool {
    request.description.reading_steps != ReadingSteps::None
}

/// Returns `true` if an encoded command has a key, and the service never divides it.
fn is_indivisible(payload: &[u8]) -> bool {
    Command::decode(payload).is_ok_and(|command| match &command {
        Command::Key(KeyCommand::Delete { keys }) => keys.len() == 1,
        Command::Key(KeyCommand::FlushSpan { .. }) => false,
        command => command.routing_key().is_some(),
    })
}

/// The way in which a write is sent.
#[derive(Clone, Copy)]
enum Marking {
    Slot(WindowMark),
    Row(Mark),
    /// The request changes nothing, so it needs no mark.
    ReadOnly,
    None,
}

impl Marking {
    fn wrap(self, payload: &Bytes) -> Bytes {
        let command = Slice(payload);
        match self {
            Marking::Slot(mark) => Command::Windowed { mark, command }.encode(),
            Marking::Row(mark) => Command::Once { mark, command }.encode(),
            Marking::ReadOnly | Marking::None => payload.clone(),
        }
    }

    /// Returns the target of an atomic write with this routing key. A write with a slot must not become a transaction.
    fn target(self, key: Bytes) -> Target {
        match self {
            Marking::Slot(_) => Target::Key(key),
            Marking::Row(_) | Marking::ReadOnly | Marking::None => Target::Keys(key),
        }
    }

    /// Returns the first copy of `write` with this marking. A large write shares the copy's buffer afterwards.
    fn first_copy(self, write: &mut Request, timeout: Duration) -> Request {
        let payload = self.wrap(&write.payload);
        if payload.len() > SHARED_BYTES_MIN {
            // The command is a suffix of its encoded wrapper. The key may be a slice of the old buffer too.
            write.payload = payload.slice(payload.len() - write.payload.len()..);
            if let Target::Key(key) | Target::Keys(key) = &mut write.target {
                *key = Bytes::copy_from_slice(key);
            }
        }
        let target = match write.target.clone() {
            Target::Keys(key) => self.target(key),
            target => target,
        };
        self.copy(write, target, payload, timeout)
    }

    /// Returns a copy of `write` whose `payload` has this marking. It keeps the extent, so its keys are not listed
    /// again.
    fn copy(self, write: &Request, target: Target, payload: Bytes, timeout: Duration) -> Request {
        Request {
            target,
            kind: Kind::Write,
            payload,
            timeout,
            description: match self {
                Marking::Slot(_) | Marking::Row(_) => Description::MARKED,
                Marking::ReadOnly | Marking::None => write.description,
            },
            extent: write.extent.clone(),
            ..*write
        }
    }
}

/// The step that follows the outcome of one copy of a marked write.
pub(crate) enum NextStep {
    /// This copy must be sent.
    Send(Request),
    /// The write ends with this outcome.
    End(Outcome),
}

/// A marked write that has no final outcome yet.
pub(super) struct MarkedWrite {
    marker: Arc<Marker>,
    /// The request without its mark.
    request: Request,
    repetition: Repetition,
    marking: Marking,
    deadline: Instant,
    /// The number of copies with this marking whose response was lost. Each of them may have taken effect.
    retries: u32,
}

impl MarkedWrite {
    /// Returns the service that sends the copies.
    pub(super) fn service(&self) -> Arc<dyn Service> {
        self.marker.service.clone()
    }

    /// Returns `true` if the current copy is a substitute.
    pub(super) fn sends_substitute(&self) -> bool {
        self.repetition == Repetition::Substitute && self.retries > 0
    }

    /// Decides how the write continues after the current copy has ended with `outcome`. `ticket` is the caller's.
    pub(super) fn next_step(&mut self, outcome: Outcome, ticket: &Ticket) -> NextStep {
        use Failure::{
            Divided, Expired, InvalidLifetime, Loading, Locked, TooManyKeys, TooManyRanges, TooMuch,
            Undecodable, WrongRange,
        };
        let failure = match &outcome {
            Outcome::Answered(answer) => failure_in(answer),
            // A refusal is definite only for this copy, and an earlier one may have taken effect.
            Outcome::Refused(_) if self.retries > 0 => return NextStep::End(Outcome::Unknown),
            Outcome::Refused(refusal) if self.may_fit_without_mark(*refusal) => {
                return self.start_over(Marking::None, ticket);
            }
            Outcome::Refused(_) => None,
            Outcome::Unknown => return self.repeat(ticket).map_or(NextStep::End(outcome), NextStep::Send),
        };
        match (self.marking, failure) {
            // These failures say nothing about an earlier copy, because they are not its stored answer.
            (_, Some(WrongRange | Locked | Loading | Expired))
            | (
                Marking::Row(_),
                Some(InvalidLifetime | TooMuch | TooManyKeys | TooManyRanges | Undecodable),
            ) if self.retries > 0 => NextStep::End(Outcome::Unknown),
            // The sender of a batch separates its commands, which must not become one transaction.
            (_, Some(Divided)) if self.request.target.group().is_some() => {
                NextStep::End(Outcome::Answered(failed(WrongRange)))
            }
            (Marking::Slot(mark), Some(Divided | Expired)) => {
                let marking = self.marker.own_row(&self.request, mark.expires);
                self.start_over(marking, ticket)
            }
            (Marking::Row(_), Some(Expired | InvalidLifetime)) => self.start_over(Marking::None, ticket),
            _ => NextStep::End(outcome),
        }
    }

    /// Frees the slot of a write that has ended, and returns the write without its mark.
    pub(super) fn finish(self) -> Request {
        self.release_slot();
        self.request
    }

    /// Returns `true` if the mark or the stored answer may be the only cause of `refusal`. The caller separates the
    /// commands of a request to a group instead.
    fn may_fit_without_mark(&self, refusal: Refusal) -> bool {
        matches!(self.marking, Marking::Slot(_) | Marking::Row(_))
            && self.request.target.group().is_none()
            && (refusal == Refusal::TooLarge || (refusal == Refusal::NoSpace && has_reads(&self.request)))
    }

    /// Returns the copy that follows a lost response, or `None` if the outcome must stay unknown.
    fn repeat(&mut self, ticket: &Ticket) -> Option<Request> {
        let timeout = self.time_left();
        let has_substitute = self.repetition == Repetition::Substitute;
        // Without a mark, a second copy could take effect in addition to the first one.
        let is_safe = !matches!(self.marking, Marking::None);
        let is_useful = !timeout.is_zero() && (has_substitute || is_wanted(ticket));
        if !is_safe || !is_useful || self.retries == RETRIES_MAX {
            return None;
        }
        // Even a batch is now routed by its key. The key may have moved, and the stored answer moves with it.
        let write = &self.request;
        let key = Command::decode(&write.payload).ok()?.routing_key()?;
        let target = match &write.target {
            Target::Key(_) => write.target.clone(),
            _ => self.marking.target(Bytes::copy_from_slice(key)),
        };
        self.retries += 1;
        Some(if has_substitute {
            // The substitute names only the routing key, so the extent of the write does not apply to it.
            Request::new(target, Kind::Write, self.marking.wrap(&substitute(key)), timeout)
        } else {
            self.marking
                .copy(write, target, self.marking.wrap(&write.payload), timeout)
        })
    }

    /// Continues with another marking. The caller must know that no copy so far has taken effect or ever will.
    fn start_over(&mut self, marking: Marking, ticket: &Ticket) -> NextStep {
        let timeout = self.time_left();
        if timeout.is_zero() || !is_wanted(ticket) {
            return NextStep::End(Outcome::Refused(Refusal::Overloaded));
        }
        self.release_slot();
        self.marking = marking;
        self.retries = 0;
        NextStep::Send(marking.first_copy(&mut self.request, timeout))
    }

    fn time_left(&self) -> Duration {
        let (now, _) = (self.marker.options.clock)();
        self.deadline.saturating_duration_since(now)
    }

    fn release_slot(&self) {
        if let Marking::Slot(mark) = self.marking {
            self.marker.slots.lock().release(mark.group, mark.slot);
        }
    }
}
