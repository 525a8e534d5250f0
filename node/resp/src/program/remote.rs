//! Fetches the rows of one attempt of a batch from the ranges, and reserves its keys.
//!
//! **No deadlock.** A batch waits for reservations only while it takes its first keys, which it does in key order. If
//! another batch holds a key that it finds later, it releases everything and starts again with that key included.

use super::memory::{Charge, Memory};
use crate::limits::{FETCHED_KEYS_MAX, PROGRAM_FETCHED_BYTES_MAX};
use crate::once::{now_ms, random};
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::limits::TRANSACTION_KEYS_MAX;
use flotilla_kv::program::{FetchedHead, Source};
use flotilla_kv::query::fetch::{Members, Reservation};
use flotilla_kv::record::Record;
use flotilla_kv::{Answer, Query, Slice};
use flotilla_service::{Kind, Request, Service, Target, discarding_ticket, oneshot_ticket};
use multiraft::{GroupId, Outcome, Refusal, Ticket};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The difference between two clocks, in addition to the duration of the read, up to which they count as equal.
const SKEW_IGNORED: Duration = Duration::from_millis(50);
/// The timeout for releasing a reservation, which otherwise expires by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
/// A request that fails with less time than this does not show that its range is unavailable.
const TELLING_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The memory that a fetched row uses in addition to its key and its value, in bytes.
const ROW_BYTES: usize = 128;

/// Calls `submit` with a ticket, and blocks the thread until the ticket is answered.
pub(crate) fn wait_for(submit: impl FnOnce(Ticket)) -> Outcome {
    let (ticket, outcome) = oneshot_ticket();
    submit(ticket);
    outcome.blocking_recv().unwrap_or(Outcome::Unknown)
}

/// The reservations of one batch. Dropping them releases them.
pub(super) struct Reservations<'s> {
    service: &'s dyn Service,
    holder: u64,
    /// One reserved key of each group.
    groups: RefCell<BTreeMap<GroupId, Bytes>>,
}

impl<'s> Reservations<'s> {
    pub(super) fn new(service: &'s dyn Service) -> Self {
        Reservations {
            service,
            holder: random(),
            groups: RefCell::default(),
        }
    }
}

impl Drop for Reservations<'_> {
    fn drop(&mut self) {
        for key in self.groups.take().into_values() {
            let release = Request {
                payload: Query::Release {
                    key: Slice(&key),
                    holder: self.holder,
                }
                .encode(),
                target: Target::Key(key),
                kind: Kind::Read,
                timeout: RELEASE_TIMEOUT,
            };
            self.service.submit(release, discarding_ticket());
        }
    }
}

/// The reason why an attempt cannot continue.
pub(super) enum Fault {
    /// A key has changed since it was fetched.
    Changed,
    /// The attempt must start again without its reservations, usually because another batch has reserved a key.
    Reserved,
    /// The attempt has fetched too much.
    TooMuch,
    /// The attempt has used up its time while its ranges were answering.
    TimedOut,
    /// A request has failed with this outcome.
    Failed(Outcome),
}

/// The source of one attempt's rows.
pub(super) struct RemoteRows<'s> {
    service: &'s dyn Service,
    reservations: Option<&'s Reservations<'s>>,
    deadline: Instant,
    /// The attempt's time, which is that of the first range that it reads, and the moment at which it was read.
    time: OnceCell<(u64, Instant)>,
    pub(super) fault: RefCell<Option<Fault>>,
    /// All keys that were requested.
    pub(super) keys: RefCell<BTreeSet<Bytes>>,
    /// The number of requests for heads.
    pub(super) head_reads: Cell<usize>,
    /// The time spent waiting for responses.
    pub(super) waited: Cell<Duration>,
    /// The time after which one request fails, if that is before the deadline.
    pub(super) timeout: Cell<Duration>,
    bytes: Cell<usize>,
    pub(super) memory: &'s Memory,
    /// The charge for `bytes`.
    charge: Cell<Charge>,
}

impl<'s> RemoteRows<'s> {
    pub(super) fn new(
        service: &'s dyn Service,
        reservations: Option<&'s Reservations<'s>>,
        memory: &'s Memory,
        deadline: Instant,
    ) -> Self {
        RemoteRows {
            service,
            reservations,
            deadline,
            time: OnceCell::new(),
            fault: RefCell::default(),
            keys: RefCell::default(),
            head_reads: Cell::new(0),
            waited: Cell::default(),
            timeout: Cell::new(Duration::MAX),
            bytes: Cell::new(0),
            memory,
            charge: Cell::default(),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.fault.borrow().is_some()
    }

    fn fail<T>(&self, fault: Fault) -> Option<T> {
        self.fault.borrow_mut().get_or_insert(fault);
        None
    }

    /// Sends a query that names its keys, and returns its answer unless the request or an earlier one has failed.
    pub(super) fn read(&self, query: &Query<'_>) -> Option<Answer> {
        let timeout = self
            .deadline
            .saturating_duration_since(Instant::now())
            .min(self.timeout.get());
        let is_late =
            timeout < TELLING_TIMEOUT_MIN && self.bytes.get() > 0 && self.timeout.get() == Duration::MAX;
        if is_late && timeout.is_zero() {
            return self.fail(Fault::TimedOut);
        } else if self.has_failed() || timeout.is_zero() {
            return self.fail(Fault::Failed(Outcome::Refused(Refusal::Overloaded)));
        }
        let request = Request {
            target: Target::Keys(Bytes::copy_from_slice(query.routing_key()?)),
            kind: Kind::Read,
            payload: query.encode(),
            timeout,
        };
        let sent = Instant::now();
        let outcome = wait_for(|ticket| self.service.submit(request, ticket));
        self.waited.set(self.waited.get() + sent.elapsed());
        match &outcome {
            Outcome::Answered(bytes) => match Answer::decode(bytes.clone()) {
                Some(Answer::Failed(_)) | None => self.fail(Fault::Failed(outcome)),
                answer => self.count(bytes.len()).and(answer),
            },
            _ if is_late => self.fail(Fault::TimedOut),
            Outcome::Refused(_) => self.fail(Fault::Failed(outcome)),
            Outcome::Unknown => self.fail(Fault::Failed(Outcome::Refused(Refusal::NotLeader(None)))),
        }
    }

    fn count(&self, bytes: usize) -> Option<()> {
        self.bytes.set(self.bytes.get() + bytes);
        if self.bytes.get() > PROGRAM_FETCHED_BYTES_MAX || self.keys.borrow().len() > TRANSACTION_KEYS_MAX {
            return self.fail(Fault::TooMuch);
        }
        self.charge.take();
        let charge = self
            .memory
            .charge(self.bytes.get())
            .map(|charge| self.charge.set(charge));
        charge.or_else(|| self.fail(Fault::Failed(Outcome::Refused(Refusal::Overloaded))))
    }

    /// Fetches the first of `keys`, and as many of the following ones as its range returns with it.
    fn first_heads(&self, keys: &[Bytes], waits: bool) -> Option<Vec<FetchedHead>> {
        let group = self.service.group_of(&keys[0]);
        let together = keys
            .iter()
            .take(FETCHED_KEYS_MAX)
            .take_while(|key| self.service.group_of(key) == group);
        let reservation = self.reservations.map(|reservations| {
            reservations.groups.borrow_mut().insert(group, keys[0].clone());
            Reservation {
                holder: reservations.holder,
                waits,
            }
        });
        let (keys, sent) = (together.map(|key| Slice(key)).collect::<Vec<_>>(), Instant::now());
        if keys.is_empty() {
            return self.fail(Fault::Changed);
        }
        self.head_reads.set(self.head_reads.get() + 1);
        let Answer::Values(mut rows) = self.read(&Query::Heads { keys, reservation })? else {
            return self.fail(Fault::Reserved);
        };
        let time = rows.pop().flatten().and_then(|time| time[..].try_into().ok());
        let skew_ms = self.skew_ms(
            u64::from_le_bytes(time.expect("the answer ends with the time")),
            sent,
        );
        let head = |row: Option<Bytes>| FetchedHead {
            record: row.and_then(Record::decode),
            skew_ms,
        };
        Some(rows.into_iter().map(head).collect())
    }

    /// Returns by how much a range that showed `time` is ahead of the attempt's clock, or 0 if they may agree.
    fn skew_ms(&self, time: u64, sent: Instant) -> i64 {
        let (first, at) = *self.time.get_or_init(|| (time, Instant::now()));
        let skew = time
            .wrapping_sub(first + at.elapsed().as_millis() as u64)
            .cast_signed();
        match u128::from(skew.unsigned_abs()) > (sent.elapsed() + SKEW_IGNORED).as_millis() {
            true => skew,
            false => 0,
        }
    }
}

impl Source for RemoteRows<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        let waits = self
            .reservations
            .is_some_and(|reservations| reservations.groups.borrow().is_empty());
        self.keys.borrow_mut().extend(keys.iter().cloned());
        let mut heads = Vec::with_capacity(keys.len());
        while heads.len() < keys.len() {
            heads.extend(self.first_heads(&keys[heads.len()..], waits)?);
        }
        Some(heads)
    }

    fn members(&self, read: Members<'_>) -> Option<Page> {
        let holder = self.reservations.map(|reservations| reservations.holder);
        let Answer::Page(page) = self.read(&Query::Members(Members { holder, ..read }))? else {
            return self.fail(Fault::Changed);
        };
        self.count(page.rows.len() * (ROW_BYTES + read.key.0.len()))?;
        Some(page)
    }

    fn time(&self) -> u64 {
        self.time.get_or_init(|| (now_ms(), Instant::now())).0
    }
}
