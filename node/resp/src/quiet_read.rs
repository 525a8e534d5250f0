//! Repeats an MGET or EXISTS of several ranges that may have seen half a transaction, without taking locks.
//!
//! The read first asks the leaders to pause new transactions on its keys (`node/request/src/requests/txn/reservations.rs`).
//! It then reads all ranges in parallel *passes*, until one finds that no transaction has changed a key meanwhile. That is
//! the same test as for the command's first reads (`fanout/reading.rs`), so a lost pause only costs time. If no pass
//! succeeds, the read runs as a transaction.

use bytes::Bytes;
use flotilla_kv::query::fetch::Reservation;
use flotilla_kv::query::multi_get::{may_be_partial, take_age};
use flotilla_kv::{Answer, MultiGet, Query, Slice};
use flotilla_service::once::random;
use flotilla_service::{Kind, Request, Service, Source, Target, discarding_ticket};
use multiraft::{AnswerSink, Outcome, Ticket};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The number of passes after which the read runs as a transaction.
const PASSES_MAX: u32 = 6;
/// The timeout for beginning and for ending a pause, which also ends by itself.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(150);

/// Runs a request whose payload is a dated `MultiGet` whose keys are grouped by range. The answer
/// covers all keys, and has no age.
pub(crate) fn submit(service: Arc<dyn Service>, source: Source, request: Request, ticket: Ticket) {
    let whole = MultiGet::decode(&request.payload).expect("the gateway has encoded the query");
    let layout = service.layout();
    let by_range = whole
        .keys
        .chunk_by(|one, next| service.group_of(one.0) == service.group_of(next.0));
    let own = |keys: &[Slice<'_>]| keys.iter().map(|key| request.payload.slice_ref(key.0)).collect();
    let read = QuietRead {
        ranges: by_range.map(own).collect(),
        values: whole.values,
        reservation: Reservation::of_reader(random()),
        deadline: Instant::now() + request.timeout,
        service,
        source,
        layout,
        ticket,
    };
    // After a merge, the keys of one range may not be neighbours. A transaction within that range would go unnoticed.
    let groups: BTreeSet<_> = read
        .ranges
        .iter()
        .map(|keys| read.service.group_of(&keys[0]))
        .collect();
    if groups.len() < read.ranges.len() {
        return read.run_as_transaction();
    }
    for keys in &read.ranges {
        let pause = Query::Heads {
            keys: slices(keys),
            reservation: Some(read.reservation),
        };
        let payload = pause.encode_for(|level| read.service.allows(level));
        read.send(keys, payload, PAUSE_TIMEOUT, discarding_ticket());
    }
    Pass::begin(Arc::new(read), 1);
}

struct QuietRead {
    service: Arc<dyn Service>,
    source: Source,
    /// The keys of each range.
    ranges: Vec<Vec<Bytes>>,
    /// The version of the route table before the keys were divided.
    layout: u64,
    values: bool,
    reservation: Reservation,
    deadline: Instant,
    ticket: Ticket,
}

fn slices(keys: &[Bytes]) -> Vec<Slice<'_>> {
    keys.iter().map(|key| Slice(key)).collect()
}

impl QuietRead {
    fn send(&self, keys: &[Bytes], payload: Bytes, timeout: Duration, ticket: Ticket) {
        let request = Request {
            target: Target::Key(keys[0].clone()),
            kind: Kind::Read,
            payload,
            timeout,
        };
        self.service
            .submit_for(self.source.clone(), request.into(), ticket);
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    fn end_pauses(&self) {
        for keys in &self.ranges {
            let key = Slice(&keys[0]);
            let holder = self.reservation.holder;
            self.send(
                keys,
                Query::Release { key, holder }.encode(),
                PAUSE_TIMEOUT,
                discarding_ticket(),
            );
        }
    }

    fn run_as_transaction(&self) {
        let keys = self.ranges.iter().flat_map(|keys| slices(keys)).collect();
        let request = Request {
            target: Target::Keys(self.ranges[0][0].clone()),
            kind: Kind::Read,
            payload: MultiGet {
                keys,
                values: self.values,
            }
            .encode(),
            timeout: self.time_left(),
        };
        self.service
            .submit_for(self.source.clone(), request.into(), self.ticket.clone());
    }
}

/// One read of all ranges. It is the sink for their outcomes.
struct Pass {
    read: Arc<QuietRead>,
    number: u32,
    started: Instant,
    /// The outcomes that have arrived, each with the index of its range and the time since `started`.
    outcomes: Mutex<Vec<(usize, Outcome, Duration)>>,
}

/// The result of a pass.
enum Finding {
    /// No transaction has changed a key during the pass, which has read these rows or versions.
    Quiet(Vec<Option<Bytes>>),
    Disturbed,
    /// A range has failed, or has not returned all of its keys.
    Incomplete,
}

impl Pass {
    fn begin(read: Arc<QuietRead>, number: u32) {
        let pass = Arc::new(Pass {
            read,
            number,
            started: Instant::now(),
            outcomes: Mutex::default(),
        });
        let read = &pass.read;
        for (number, keys) in (0..).zip(&read.ranges) {
            let query = MultiGet {
                keys: slices(keys),
                values: read.values,
            };
            let sink = pass.clone();
            read.send(
                keys,
                query.encode_dated(),
                read.time_left(),
                Ticket { sink, number },
            );
        }
    }

    fn judge(&self, mut outcomes: Vec<(usize, Outcome, Duration)>) -> Finding {
        let read = &self.read;
        let mut all = Vec::new();
        let mut is_disturbed = false;
        outcomes.sort_by_key(|(range, ..)| *range);
        for (range, outcome, elapsed) in outcomes {
            let Outcome::Answered(answer) = outcome else {
                return Finding::Incomplete;
            };
            let Some(Answer::Values(mut rows)) = Answer::decode(answer) else {
                return Finding::Incomplete;
            };
            let Some(age) = take_age(&mut rows).filter(|_| rows.len() == read.ranges[range].len()) else {
                return Finding::Incomplete;
            };
            is_disturbed |= may_be_partial(age, elapsed);
            all.extend(rows);
        }
        if read.service.layout() != read.layout {
            // After a merge, two requests may reach the same range, and a transaction within one range has no age.
            Finding::Incomplete
        } else if is_disturbed {
            Finding::Disturbed
        } else {
            Finding::Quiet(all)
        }
    }
}

impl AnswerSink for Pass {
    fn answer(&self, range: u64, outcome: Outcome) {
        let mut outcomes = self.outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        outcomes.push((range as usize, outcome, self.started.elapsed()));
        if outcomes.len() < self.read.ranges.len() {
            return;
        }
        let finding = self.judge(std::mem::take(&mut outcomes));
        drop(outcomes);
        if matches!(finding, Finding::Disturbed) && self.number < PASSES_MAX {
            return Pass::begin(self.read.clone(), self.number + 1);
        }
        self.read.end_pauses();
        match finding {
            Finding::Quiet(values) => self
                .read
                .ticket
                .clone()
                .answer(Outcome::Answered(Answer::Values(values).encode())),
            Finding::Disturbed | Finding::Incomplete => self.read.run_as_transaction(),
        }
    }
}
