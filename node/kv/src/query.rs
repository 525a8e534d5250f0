//! Read-only queries: their types, their encoding, and their evaluation against a group's applied state.
//!
//! A query is evaluated at the leader's time, which can be ahead of the group clock. If a key's deadline lies
//! between the two, the query returns `Queried::AdvanceClock` instead of an answer. The log must first record
//! the later time, so that a key that one client saw expire never reappears under another leader.

pub mod census;
pub mod expiring;
pub mod fetch;
pub mod multi_get;

use crate::answer::{self, Failure, Page};
use crate::collection::string::{OpenString, assembled, whole_row};
use crate::encoding::{Slice, Undecodable, body, decode_with_flag, encode};
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::info::{Access, AnswerSize, CommandInfo, Growth, Keys};
use crate::keyspace::budget::Budget;
use crate::keyspace::head::{Kind, Summary, collection_kind, is_of_string, length_in_pieces, weight};
use crate::keyspace::rows::{continue_if, key_rows};
use crate::keyspace::segments::Spans;
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, ReadOnly, State, user_key, user_row};
use crate::keyspace::{absence, glob, split};
use crate::legacy;
use crate::limits::{
    EXEC_ROWS_BYTES_MAX, GET_AT_ONCE_BYTES_MAX, GET_MANY_BYTES_MAX, KEYS_AT_ONCE_MAX, LOOKED_BYTES_MAX,
    SCAN_BYTES_MAX, SCAN_EXAMINED_MAX,
};
use crate::operands::Expect;
use crate::record::Record;
use crate::tree::Tree;
use crate::types::typed::Typed;
use bytes::Bytes;
use census::{Census, CensusTask};
use expiring::Expiring;
use fetch::{Members, Reservation};
use multi_get::MultiGet;
use multiraft::{Queried, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

/// A read-only request. New variants must be appended, because their order defines the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query<'a> {
    /// Reads one key. Answers `Record`, or `Nil` if the key does not exist.
    Get {
        /// The key to read.
        #[serde(borrow)]
        key: Slice<'a>,
    },
    /// Reads the values of several keys. Answers `Values`.
    GetMany {
        /// The keys to read.
        keys: Vec<Slice<'a>>,
    },
    /// Counts how many of the given keys exist. Answers `Integer`. A key that is named twice counts twice.
    Exists {
        /// The keys to check.
        keys: Vec<Slice<'a>>,
    },
    /// Reads the length of a value. Answers `Integer`, which is 0 if the key does not exist.
    Length {
        /// The key whose value is measured.
        key: Slice<'a>,
    },
    /// Reads the bytes of a value from `start` to `end`, both inclusive. Negative offsets count from the end
    /// of the value. Answers `Value`.
    Range {
        /// The key to read.
        key: Slice<'a>,
        /// The offset of the first byte to return.
        start: i64,
        /// The offset of the last byte to return.
        end: i64,
    },
    /// Reads a key's deadline. Answers `Expiry`, or `Nil` if the key does not exist.
    Expiry {
        /// The key whose deadline is read.
        key: Slice<'a>,
    },
    /// Lists keys in order. Answers `Page`. The query is routed by its start key. It stops at the end of that
    /// range, and the page then names the key at which to continue.
    Scan(Scan<'a>),
    /// Counts the keys of the group, including expired keys that are not purged yet. Answers `Integer`.
    ///
    /// Fails with `AnswerTooLong` while more than `limits::SCAN_EXAMINED_MAX` keys are uncounted, as after a
    /// split. The caller can then count them incrementally with `Weigh`.
    Count,
    /// Reads the versions of several keys. Answers `Values`, with each version as eight little-endian bytes.
    Versions {
        /// The keys whose versions are read.
        keys: Vec<Slice<'a>>,
    },
    /// Counts keys as `Count` does, provided that the group serves exactly this span.
    ///
    /// A group that serves a larger span fails with `AnswerTooLong`, and the caller can count the span with
    /// `Weigh`. Any other group fails with `WrongRange`.
    CountSpan {
        /// The inclusive lower bound of the span.
        start: Slice<'a>,
        /// The exclusive upper bound of the span, or `None` for the end of the key space.
        end: Option<Slice<'a>>,
    },
    /// Measures the number and size of the keys from `start` onwards, and stops after about
    /// `limits::SCAN_BYTES_MAX`.
    ///
    /// Answers `Values` with three elements: the number of keys, their size in bytes including values, and
    /// the key at which to continue, if any. The numbers are eight little-endian bytes each. If `keys` is
    /// `u32::MAX` and the span is the whole range, the answer comes from the counters without a scan, unless
    /// a recount is in progress.
    Weigh {
        /// The inclusive lower bound of the keys to measure.
        start: Slice<'a>,
        /// The exclusive upper bound of the keys to measure, or `None` for the end of the key space.
        end: Option<Slice<'a>>,
        /// The maximum number of keys to measure. A scan never examines more than
        /// `limits::SCAN_EXAMINED_MAX`.
        keys: u32,
    },
    /// Checks the state of a key. Answers `Done` if it is as expected, and `Mismatch` otherwise.
    Check {
        /// The key to check.
        key: Slice<'a>,
        /// The state that the key must be in.
        expect: Expect<'a>,
    },
    /// Runs an operation of a data type that only reads. Answers `Tree`.
    Typed(Typed<'a>),
    /// Describes a key. Answers `Nil`, or a `Tree` with an array of the name of its type, whether it has member rows,
    /// and its stored size in bytes.
    Describe {
        /// The key to describe.
        key: Slice<'a>,
    },
    /// Scans as `Scan` does, but returns only the collections of this type, or only strings if it is `None`.
    ScanKind(Scan<'a>, Option<Kind>),
    /// Reads the rows of keys for a program. Answers `Values` with the rows of at least the first key, followed by the
    /// range's time as eight little-endian bytes.
    Heads {
        /// The keys to read, in ascending order.
        keys: Vec<Slice<'a>>,
        /// The reservation that the leader's node makes before the read, if any.
        reservation: Option<Reservation>,
    },
    /// Reads member rows for a program. Answers `Nil` if the key has another version. Otherwise answers `Page` with
    /// parts and their values. Its `next` is its last part if more may follow.
    Members(Members<'a>),
    /// Makes the leader's node end a program's reservations in the range. Answers `Done`.
    Release {
        /// One of the reserved keys.
        key: Slice<'a>,
        /// The holder of the reservations.
        holder: u64,
    },
    /// Makes the leader's node notify a gateway of the next change of a collection. Answers `Nil` if the key does not
    /// exist, and otherwise a `Tree` with an array of the name of its type and its version.
    Await {
        /// The key for which clients wait.
        key: Slice<'a>,
        /// The ID of the gateway's node.
        node: u64,
    },
    /// Counts, lists or samples the keys of one database.
    Census(Census<'a>),
    /// Reads the versions that `Command::Watch` has given to absent keys. Answers as `Versions` does.
    Absences {
        /// The keys whose absence rows are read.
        keys: Vec<Slice<'a>>,
    },
}

/// The parameters of a scan.
///
/// One scan examines at most `limits::SCAN_EXAMINED_MAX` keys and `limits::LOOKED_BYTES_MAX` bytes. It also
/// stops once its results reach `limits::SCAN_BYTES_MAX`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan<'a> {
    /// The inclusive lower bound of the scan.
    #[serde(borrow)]
    pub start: Slice<'a>,
    /// The exclusive upper bound of the scan, or `None` for the end of the key space.
    pub end: Option<Slice<'a>>,
    /// A glob pattern that the returned keys must match, or `None` to return all keys.
    pub pattern: Option<Slice<'a>>,
    /// The number of keys to examine, whether they match or not.
    pub examine: u32,
    /// Whether to return the values as well as the keys. A collection is returned without a value, and so is a
    /// string above `limits::WHOLE_BYTES_MAX`.
    pub values: bool,
}

impl<'a> Query<'a> {
    /// Encodes the query as the payload of a read request.
    pub fn encode(&self) -> Bytes {
        match self {
            Query::Typed(typed) if typed.orders_whole_names => encode(&(self, true)),
            Query::Heads {
                reservation: Some(reservation),
                ..
            } => encode(&(self, reservation.is_reader)),
            _ => encode(self),
        }
    }

    /// Decodes the payload of a read request.
    ///
    /// # Errors
    ///
    /// Fails if the payload is not exactly one query that this version knows.
    pub fn decode(payload: &'a [u8]) -> Result<Query<'a>, Undecodable> {
        let (mut query, flag) = decode_with_flag::<Query<'a>>(body(payload)?)?;
        if let Query::Heads {
            reservation: Some(reservation),
            ..
        } = &mut query
        {
            reservation.is_reader = flag.unwrap_or(legacy::is_reader(reservation.holder));
        } else if let Query::Typed(typed) = &mut query {
            typed.orders_whole_names = flag == Some(true);
        } else if flag.is_some() {
            return Err(Undecodable);
        }
        Ok(query)
    }

    /// Returns the query's keys, answer size and feature level as a `CommandInfo`.
    #[rustfmt::skip]
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        use Access::{Metadata, Read, TimeToLive};
        use AnswerSize::{Rows, Short, Value, Values};
        let (keys, answer, level) = match *self {
            Query::Get { key } => (Keys::one(key, Read), Value, BASE_LEVEL),
            Query::GetMany { ref keys } => (Keys::list(keys, Read), Values, BASE_LEVEL),
            Query::Exists { ref keys } => (Keys::list(keys, Metadata), Short, BASE_LEVEL),
            Query::Length { key } => (Keys::one(key, Metadata), Short, BASE_LEVEL),
            Query::Range { key, start, end } => {
                (Keys::one(key, Read), if start == end { Short } else { Value }, BASE_LEVEL)
            }
            Query::Expiry { key } => (Keys::one(key, TimeToLive), Short, BASE_LEVEL),
            Query::Scan(Scan { start, end, examine, values, .. }) => {
                let answer = if values { Rows } else { AnswerSize::Keys(examine) };
                (Keys::From(Span::new(start, end)), answer, BASE_LEVEL)
            }
            Query::ScanKind(Scan { start, end, examine, .. }, _) => {
                (Keys::From(Span::new(start, end)), AnswerSize::Keys(examine), BASE_LEVEL)
            }
            Query::Typed(ref typed) => (Keys::list(&typed.keys, Read), AnswerSize::Tree, typed.level()),
            Query::Heads { ref keys, .. } => (Keys::list(keys, Read), Values, BASE_LEVEL),
            Query::Members(Members { key, .. }) => (Keys::one(key, Read), Rows, BASE_LEVEL),
            Query::Describe { key } | Query::Release { key, .. } => (Keys::one(key, Metadata), Short, BASE_LEVEL),
            Query::Await { key, .. } => (Keys::one(key, Metadata), Short, BASE_LEVEL),
            Query::Census(Census { start, end, ref task, .. }) => {
                let answer = match task {
                    CensusTask::Count | CensusTask::Estimate => Short,
                    CensusTask::List(_) | CensusTask::Divide { .. } => AnswerSize::Keys(SCAN_EXAMINED_MAX),
                };
                (Keys::From(Span::new(start, end)), answer, ATOMIC_LEVEL)
            }
            Query::Absences { ref keys } => (Keys::list(keys, Metadata), Short, ATOMIC_LEVEL),
            Query::Count => (Keys::All, Short, BASE_LEVEL),
            Query::Versions { ref keys } => (Keys::list(keys, Metadata), Short, BASE_LEVEL),
            Query::CountSpan { start, end } => (Keys::Exactly(Span::new(start, end)), Short, BASE_LEVEL),
            Query::Weigh { start, end, .. } => (Keys::From(Span::new(start, end)), Short, BASE_LEVEL),
            Query::Check { key, expect: Expect::Value(_) } => (Keys::one(key, Read), Short, BASE_LEVEL),
            Query::Check { key, .. } => (Keys::one(key, Metadata), Short, BASE_LEVEL),
        };
        CommandInfo { keys, growth: Growth::None, answer, level }
    }

    /// Returns the key that routes the query, or `None` if the request must name its group.
    pub fn routing_key(&self) -> Option<&'a [u8]> {
        self.info().keys.routing_key()
    }
}

/// Evaluates an encoded query at the leader's time `timestamp`, for a group that serves every key.
pub fn evaluate<S: State + ?Sized>(state: &S, query: &[u8], timestamp: Timestamp) -> Queried {
    evaluate_within(state, query, timestamp, Span::ALL)
}

/// Evaluates an encoded `Query`, `MultiGet` or `Expiring` at the leader's time `timestamp`, for a group that
/// serves the keys in `span`.
pub fn evaluate_within<S: State + ?Sized>(
    state: &S,
    query: &[u8],
    timestamp: Timestamp,
    span: Span<'_>,
) -> Queried {
    let counters = Counters::load(state);
    let has_fence = counters.spans.is_some_and(|summary| summary.has_fence);
    let spans = has_fence.then(|| Spans::load(state, &counters)).flatten();
    let Some(span) = spans
        .as_ref()
        .map_or(Some(span), |spans| unfenced(spans, query, span))
    else {
        return Queried::Answer(answer::failed(Failure::Loading));
    };
    let reader = Reader {
        state,
        clock: counters.clock,
        timestamp: timestamp.0.max(counters.clock),
        span,
        bounds: &OF_A_READ,
        budget: &Budget::of_read(query.len()),
    };
    if let Ok(expiring) = Expiring::decode(query) {
        return Queried::Answer(if span.contains(expiring.key.0) {
            reader.expiring(&expiring)
        } else {
            answer::failed(Failure::WrongRange)
        });
    }
    let answer = match (Query::decode(query), MultiGet::decode(query)) {
        (Ok(query), _) if query.info().keys.are_within(span) => reader.answer(&query, &counters),
        // The requested span is only a part of this range, as after a merge. No other range holds its keys,
        // so after `WrongRange` the caller would retry forever.
        (Ok(Query::CountSpan { start, end }), _)
            if span.contains(start.0) && span.covers(Span::new(start, end)) =>
        {
            Ok(answer::failed(Failure::AnswerTooLong))
        }
        (_, Ok(multi_get)) if multi_get.keys.first().is_none_or(|key| span.contains(key.0)) => {
            reader.multi_get(&multi_get, query, counters.version)
        }
        (Err(Undecodable), Err(Undecodable)) => Ok(answer::failed(Failure::Undecodable)),
        _ => Ok(answer::failed(Failure::WrongRange)),
    };
    match answer {
        Ok(answer) => Queried::Answer(answer),
        Err(AdvanceClock) => Queried::AdvanceClock,
    }
}

/// Evaluates an encoded read as [`evaluate_within`] does, in a range without a fence. Returns `None` unless the
/// rows of its named keys alone decide its answer, and the group clock need not advance.
pub fn evaluate_named<S: State + ?Sized>(
    state: &S,
    query: &[u8],
    timestamp: impl FnOnce() -> Option<u64>,
    span: Span<'_>,
) -> Option<Bytes> {
    let decoded = Query::decode(query).ok();
    let is_named = match &decoded {
        // Only the worker can order a subscription against the changes of its key.
        Some(Query::Await { .. }) => false,
        Some(decoded) => matches!(decoded.info().keys, keys @ Keys::Named(_) if keys.are_within(span)),
        // The other forms of a `MultiGet` need the worker's record of recent writes.
        None => query.first() == Some(&multi_get::FORMAT),
    };
    if !is_named {
        return None;
    }
    let counters = Counters::load(state);
    let reader = Reader {
        state,
        clock: counters.clock,
        timestamp: timestamp()?.max(counters.clock),
        span,
        bounds: &OF_A_READ,
        budget: &Budget::of_read(query.len()),
    };
    if let Some(decoded) = decoded {
        return reader.answer(&decoded, &counters).ok();
    }
    let read = MultiGet::decode(query).ok()?;
    let is_within = span.contains(read.keys.first()?.0);
    is_within.then(|| reader.multi_get(&read, query, counters.version).ok())?
}

/// Returns the part of the range's `bounds` within which `query` may run, or `None` if it needs a fenced key. A
/// page of keys ends before the first fence.
fn unfenced<'a>(spans: &'a Spans, query: &[u8], bounds: Span<'a>) -> Option<Span<'a>> {
    let is_blocked = match (Query::decode(query), MultiGet::decode(query)) {
        (Ok(Query::Scan(Scan { start, end, .. }) | Query::ScanKind(Scan { start, end, .. }, _)), _) => {
            let Some((fence, _)) = spans.fenced(Span::new(start, end)) else {
                return Some(bounds);
            };
            return (start.0 < fence).then_some(Span {
                end: bounds.end.into_iter().chain([fence]).min(),
                ..bounds
            });
        }
        // Ranges must split while they are loaded, and `Weigh` finds their split keys. `DBSIZE` needs both queries.
        (Ok(Query::Weigh { .. } | Query::CountSpan { .. }), _) => false,
        (Ok(Query::Census(census)), _) => {
            let wanted = Span::new(census.start, census.end);
            let is_fenced = |span: &(Bytes, Option<Bytes>)| {
                let own = Span::from(span).overlap(wanted);
                own.is_some_and(|own| spans.fenced(own).is_some())
            };
            census.task != CensusTask::Count && crate::database::spans(census.database).iter().any(is_fenced)
        }
        (Ok(query), _) => is_fenced(spans, query.info().keys),
        (_, Ok(read)) => is_fenced(spans, Keys::list(&read.keys, Access::Read)),
        _ => false,
    };
    (!is_blocked).then_some(bounds)
}

/// Returns `true` if a restore has fenced one of the `keys` of a query.
fn is_fenced(spans: &Spans, keys: Keys<'_, '_>) -> bool {
    spans.fences().any(|fence| match keys {
        Keys::Named(keys) => keys.iter().any(|(key, _)| fence.contains(key.0)),
        Keys::Within(span) | Keys::Exactly(span) | Keys::From(span) => fence.overlap(span).is_some(),
        // Only commands have steps or a mark.
        Keys::All | Keys::Steps(..) | Keys::Once(..) => true,
    })
}

/// Evaluates a query at the group clock, as a step of a transaction does. The clock never has to advance
/// first, so this always returns an answer.
pub(crate) fn evaluate_now<S: State + ?Sized>(
    state: &S,
    query: &Query<'_>,
    counters: &Counters,
    span: Span<'_>,
    budget: &Budget,
) -> Bytes {
    let clock = counters.clock;
    let timestamp = counters.clock;
    let reader = Reader {
        state,
        clock,
        timestamp,
        span,
        bounds: &OF_A_STEP,
        budget,
    };
    match reader.answer(query, counters) {
        Ok(answer) => answer,
        Err(AdvanceClock) => unreachable!("no deadline lies between the clock and itself"),
    }
}

/// The signal that the group clock must advance before a read can be answered. A key's deadline lies between
/// the group clock and the read's timestamp, so the log has not yet decided whether the key exists.
pub(crate) struct AdvanceClock;

/// The limits on the keys and bytes that one query may examine and return.
struct Bounds {
    /// The maximum number of keys that the query may name.
    keys: usize,
    /// The maximum number of keys that a `Count` may scan because the range has not recounted them since a
    /// split or a merge.
    counted: usize,
    /// The maximum size in bytes of the values that a `GetMany` returns.
    values: usize,
    /// The maximum number of keys that a scan examines.
    examined: u32,
    /// The maximum number of row bytes that a scan examines.
    looked: usize,
    /// Whether the query is a step of a transaction, so that no other query can continue it.
    is_step: bool,
}

const OF_A_READ: Bounds = Bounds {
    keys: KEYS_AT_ONCE_MAX,
    counted: SCAN_EXAMINED_MAX as usize,
    values: GET_AT_ONCE_BYTES_MAX,
    examined: SCAN_EXAMINED_MAX,
    looked: LOOKED_BYTES_MAX,
    is_step: false,
};

/// The limits for a query within a transaction. They must never change, because a transaction inside a
/// `Command::Once` stores its answers in the replicated state.
const OF_A_STEP: Bounds = Bounds {
    keys: usize::MAX,
    counted: usize::MAX,
    values: GET_MANY_BYTES_MAX,
    examined: SCAN_EXAMINED_MAX,
    looked: usize::MAX,
    is_step: true,
};

/// The number of bytes that count against a scan's limit for one step of matching its pattern. A step takes about 6 ns, so
/// a page matches for about 6 ms, not counting its last key.
const PATTERN_STEP_BYTES: usize = 4;

/// The maximum number of bytes that count against a query's limit when it reads only the start of a row
/// (`State::head`).
const HEAD_BYTES: usize = 4096;

pub(crate) struct Reader<'s, S: ?Sized> {
    pub(crate) state: &'s S,
    clock: u64,
    pub(crate) timestamp: u64,
    pub(crate) span: Span<'s>,
    bounds: &'s Bounds,
    budget: &'s Budget,
}

impl<S: State + ?Sized> Reader<'_, S> {
    fn answer(&self, query: &Query<'_>, counters: &Counters) -> Result<Bytes, AdvanceClock> {
        Ok(match query {
            Query::Get { key } => match self.row(key.0)? {
                Some((_, record)) if record.is_collection => {
                    whole_row(self.state, self.budget, key.0, record).unwrap_or_else(answer::failed)
                }
                row => row.map_or_else(answer::nil, |(row, _)| row),
            },
            Query::GetMany { keys }
            | Query::Exists { keys }
            | Query::Versions { keys }
            | Query::Absences { keys }
                if keys.len() > self.bounds.keys =>
            {
                answer::failed(Failure::AnswerTooLong)
            }
            Query::GetMany { keys } => self.get_many(keys)?,
            Query::Exists { keys } => self.exists(keys)?,
            Query::Length { key } => self.length(key.0)?,
            Query::Range { key, start, end } => self.range(key.0, *start, *end)?,
            Query::Expiry { key } => match self.head(key.0, &mut 0)? {
                None => answer::nil(),
                Some((record, _)) => answer::expiry(record.deadline, self.timestamp),
            },
            Query::Scan(scan) => answer::page(&self.scan(scan, |_| true)?),
            Query::ScanKind(scan, kind) => {
                answer::page(&self.scan(scan, |record| collection_kind(record) == *kind)?)
            }
            Query::Typed(typed) => typed
                .evaluate(self.state, self.budget, (counters, self.timestamp))
                .ok_or(AdvanceClock)?,
            Query::Describe { key } => self.describe(key.0)?,
            Query::Heads { keys, .. } => self.heads(keys)?,
            Query::Members(read) => self.members(read)?,
            Query::Release { .. } => answer::done(),
            Query::Census(census) => self.census(census, counters)?,
            Query::Absences { keys } => self.absences(keys),
            Query::Await { key, .. } => self.type_and_version(key.0)?,
            Query::Count | Query::CountSpan { .. } => {
                match split::left_to_count(self.state, counters, self.span, self.bounds.counted) {
                    Some(left) => answer::integer((counters.keys + left).cast_signed()),
                    None => answer::failed(Failure::AnswerTooLong),
                }
            }
            Query::Versions { keys } => answer::values(&self.versions(keys)?),
            Query::Weigh {
                start,
                end,
                keys: u32::MAX,
            } if counters.uncounted.is_none() && self.span == Span::new(*start, *end) => {
                weighed(counters.keys, counters.bytes, None)
            }
            Query::Weigh { start, end, keys } => self.weigh(start.0, end.map(|end| end.0), *keys),
            Query::Check { key, expect } => self.check(key.0, expect)?,
        })
    }

    /// Returns the row of `key` both encoded and decoded, or `None` if the key does not exist.
    pub(crate) fn row(&self, key: &[u8]) -> Result<Option<(Bytes, Record)>, AdvanceClock> {
        let Some(row) = self.state.get(&user_row(key)) else {
            return Ok(None);
        };
        let record = Record::decode(row.clone()).expect("rows are checked when they are read");
        Ok(self.is_live(&record)?.then_some((row, record)))
    }

    /// Returns the encoded row of `key`, or `None` if the key does not exist. Adds the row's size to
    /// `looked`, even if the key has expired.
    pub(crate) fn row_looking(&self, key: &[u8], looked: &mut usize) -> Result<Option<Bytes>, AdvanceClock> {
        let Some(row) = self.state.get(&user_row(key)) else {
            return Ok(None);
        };
        *looked += row.len();
        let record = Record::decode(row.clone()).expect("rows are checked when they are read");
        Ok(self.is_live(&record)?.then_some(row))
    }

    /// Returns the row of `key` as [`Self::row_looking`] does, but with its whole string. A string that is too long
    /// for an answer stays in pieces.
    pub(crate) fn whole_row_looking(
        &self,
        key: &[u8],
        looked: &mut usize,
    ) -> Result<Option<Bytes>, AdvanceClock> {
        Ok(self.row_looking(key, looked)?.map(|row| {
            let pieces = Record::head_in(&row)
                .is_some_and(is_of_string)
                .then(|| Record::decode(row.clone()));
            let whole = pieces
                .flatten()
                .and_then(|record| whole_row(self.state, self.budget, key, record).ok());
            whole.unwrap_or(row)
        }))
    }

    /// Returns the record of `key` without its full value, and the length of that value. Returns `None` if
    /// the key does not exist. Adds the examined bytes to `looked`.
    pub(crate) fn head(
        &self,
        key: &[u8],
        looked: &mut usize,
    ) -> Result<Option<(Record, usize)>, AdvanceClock> {
        let Some((head, length)) = self.state.head(&user_row(key)) else {
            return Ok(None);
        };
        *looked += head.len().min(HEAD_BYTES);
        let record = Record::decode(head.clone()).expect("rows are checked when they are read");
        let length = length - (head.len() - record.value.len());
        Ok(self.is_live(&record)?.then_some((record, length)))
    }

    fn is_live(&self, record: &Record) -> Result<bool, AdvanceClock> {
        match record.deadline {
            Some(deadline) if deadline <= self.clock => Ok(false),
            Some(deadline) if deadline <= self.timestamp => Err(AdvanceClock),
            _ => Ok(true),
        }
    }

    fn length(&self, key: &[u8]) -> Result<Bytes, AdvanceClock> {
        Ok(match self.head(key, &mut 0)? {
            Some((record, _)) if let Some(length) = length_in_pieces(&record) => {
                answer::integer(signed(length))
            }
            Some((record, _)) if record.is_collection => answer::failed(Failure::WrongType),
            head => answer::integer(head.map_or(0, |(_, length)| signed(length))),
        })
    }

    fn range(&self, key: &[u8], start: i64, end: i64) -> Result<Bytes, AdvanceClock> {
        Ok(match self.row(key)? {
            Some((_, record)) if record.is_collection => {
                let state = ReadOnly(self.state);
                OpenString::new(&state, self.budget, key, Some(record))
                    .and_then(|string| {
                        string.read_after(&answer::value(&[]), byte_range(string.len(), start, end))
                    })
                    .unwrap_or_else(answer::failed)
            }
            Some((_, record)) => answer::value(&record.value[byte_range(record.value.len(), start, end)]),
            None => answer::value(&[]),
        })
    }

    fn type_and_version(&self, key: &[u8]) -> Result<Bytes, AdvanceClock> {
        Ok(self.head(key, &mut 0)?.map_or_else(answer::nil, |(record, _)| {
            let name = Summary::of(&record).map_or("string", |summary| summary.kind.name());
            answer::tree(&Tree::Array(vec![name.into(), Tree::count(record.version)]))
        }))
    }

    fn describe(&self, key: &[u8]) -> Result<Bytes, AdvanceClock> {
        let Some((record, length)) = self.head(key, &mut 0)? else {
            return Ok(answer::nil());
        };
        let summary = Summary::of(&record);
        if record.is_collection && summary.is_none() {
            // The coordinator of a transaction has only the metadata of this key.
            return Ok(answer::failed(Failure::NeedsProgram));
        }
        let member_bytes = summary.map_or(0, |summary| summary.member_bytes);
        let row_bytes = 1 + key.len() + Record::header_bytes(record.deadline) + length;
        Ok(answer::tree(&Tree::Array(vec![
            summary.map_or("string", |summary| summary.kind.name()).into(),
            summary.is_some_and(|summary| !summary.is_packed()).into(),
            Tree::count(row_bytes as u64 + member_bytes),
        ])))
    }

    /// Returns the record of `key` with its whole string, or `None` if the key does not exist.
    fn whole(&self, key: &[u8]) -> Result<Result<Option<Record>, Failure>, AdvanceClock> {
        let assemble = |(_, record)| assembled(self.state, self.budget, key, record);
        Ok(self.row(key)?.map(assemble).transpose())
    }

    fn get_many(&self, keys: &[Slice<'_>]) -> Result<Bytes, AdvanceClock> {
        let bytes_max = if self.budget.is_program() {
            EXEC_ROWS_BYTES_MAX
        } else {
            self.bounds.values
        };
        let mut values = Vec::new();
        let mut bytes = 0;
        for key in keys {
            let value = match self.whole(key.0)? {
                Ok(record) => record
                    .filter(|record| !record.is_collection)
                    .map(|record| record.value),
                // A read by itself cannot become a program. Its budget covers more pieces than its answer can hold.
                Err(_) if self.budget.is_outside_log => return Ok(answer::failed(Failure::AnswerTooLong)),
                Err(failure) => return Ok(answer::failed(failure)),
            };
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes > bytes_max {
                return Ok(answer::failed(Failure::AnswerTooLong));
            }
            values.push(value);
        }
        Ok(answer::values(&values))
    }

    fn versions(&self, keys: &[Slice<'_>]) -> Result<Vec<Option<Bytes>>, AdvanceClock> {
        let version = |(record, _)| multi_get::version(&record);
        keys.iter()
            .map(|key| Ok(self.head(key.0, &mut 0)?.map(version)))
            .collect()
    }

    fn absences(&self, keys: &[Slice<'_>]) -> Bytes {
        let encode = |version: u64| Bytes::copy_from_slice(&version.to_le_bytes());
        let versions = keys
            .iter()
            .map(|key| absence::version(self.state, key.0).map(encode));
        answer::values(&versions.collect::<Vec<_>>())
    }

    fn exists(&self, keys: &[Slice<'_>]) -> Result<Bytes, AdvanceClock> {
        let mut count = 0;
        for key in keys {
            count += i64::from(self.head(key.0, &mut 0)?.is_some());
        }
        Ok(answer::integer(count))
    }

    fn check(&self, key: &[u8], expect: &Expect<'_>) -> Result<Bytes, AdvanceClock> {
        let record = match expect {
            Expect::Value(_) => match self.whole(key)? {
                Ok(record) => record,
                Err(failure) => return Ok(answer::failed(failure)),
            },
            _ => self.head(key, &mut 0)?.map(|(record, _)| record),
        };
        Ok(if expect.holds_for(record.as_ref()) {
            answer::done()
        } else {
            answer::mismatch(record.map(|record| record.version))
        })
    }

    fn weigh(&self, start: &[u8], end: Option<&[u8]>, most: u32) -> Bytes {
        let most = u64::from(most.clamp(1, SCAN_EXAMINED_MAX));
        let mut keys = 0;
        let mut bytes = 0;
        let mut next = None;
        let (goes_on, end) = self.span.cut(end);
        let (start, end) = key_rows(Span { start, end });
        let end = Bound::Excluded(&end[..]);
        self.state
            .scan_heads(Bound::Included(&start), end, &mut |row, head, length| {
                if keys == most || bytes >= SCAN_BYTES_MAX as u64 {
                    next = user_key(row).map(Bytes::copy_from_slice);
                    return ControlFlow::Break(());
                }
                keys += 1;
                bytes += (row.len() + weight(head, length)) as u64;
                ControlFlow::Continue(())
            });
        weighed(keys, bytes, next.or_else(|| goes_on.map(Bytes::copy_from_slice)))
    }

    fn scan(&self, scan: &Scan<'_>, is_wanted: impl Fn(&Record) -> bool) -> Result<Page, AdvanceClock> {
        let (goes_on, end) = self.span.cut(scan.end.map(|end| end.0));
        let start = scan.start.0;
        let (start, end) = key_rows(Span { start, end });
        let mut page = PageUnderWay::new(scan, self.bounds);
        let mut undecided = false;
        let mut visit = |row: &[u8], bytes: &Bytes| {
            let key = user_key(row).expect("only user rows lie between the bounds");
            if page.is_full() {
                page.page.next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            let record = Record::decode(bytes.clone()).expect("rows are checked when they are read");
            match self.is_live(&record) {
                Ok(live) => page.look_at(key, &record, live && is_wanted(&record)),
                Err(AdvanceClock) => undecided = true,
            }
            continue_if(!undecided)
        };
        let start = Bound::Included(&start[..]);
        let end = Bound::Excluded(&end[..]);
        if scan.values {
            self.state.scan(start, end, &mut visit);
        } else {
            self.state
                .scan_heads(start, end, &mut |row, head, _| visit(row, head));
        }
        if undecided {
            return Err(AdvanceClock);
        }
        // The pieces are read after the scan, because a state cannot nest scans.
        for (at, record) in page.in_pieces {
            let (key, value) = &mut page.page.rows[at];
            *value = assembled(self.state, self.budget, key, record)
                .ok()
                .map(|record| record.value);
        }
        let mut page = page.page;
        page.next = page.next.or_else(|| goes_on.map(Bytes::copy_from_slice));
        Ok(page)
    }
}

/// Encodes the answer to `Query::Weigh`.
fn weighed(keys: u64, bytes: u64, next: Option<Bytes>) -> Bytes {
    let number = |number: u64| Some(Bytes::copy_from_slice(&number.to_le_bytes()));
    answer::values(&[number(keys), number(bytes), next])
}

/// A page of scan results that is being built.
struct PageUnderWay<'a> {
    scan: &'a Scan<'a>,
    page: Page,
    /// The rows of the page whose strings must still be assembled, each with its index.
    in_pieces: Vec<(usize, Record)>,
    examined: u32,
    /// The size in bytes of the keys and values in the page.
    bytes: usize,
    /// The number of bytes examined so far, including rows that did not match.
    looked: usize,
    bounds: &'a Bounds,
}

impl<'a> PageUnderWay<'a> {
    fn new(scan: &'a Scan<'a>, bounds: &'a Bounds) -> Self {
        PageUnderWay {
            scan,
            page: Page::default(),
            in_pieces: Vec::new(),
            examined: 0,
            bytes: 0,
            looked: 0,
            bounds,
        }
    }

    fn is_full(&self) -> bool {
        self.examined >= self.scan.examine.clamp(1, self.bounds.examined)
            || self.bytes >= SCAN_BYTES_MAX
            || self.looked >= self.bounds.looked
    }

    fn look_at(&mut self, key: &[u8], record: &Record, is_live: bool) {
        let value = &record.value;
        self.examined += 1;
        let looked = if self.scan.values { usize::MAX } else { HEAD_BYTES };
        self.looked += key.len() + value.len().min(looked);
        // The gateway limits the pattern, and with it the steps for one key. Here, the steps only end the page.
        let mut steps = usize::MAX;
        let matches = |pattern: Slice<'_>| glob::matches_within(pattern.0, key, &mut steps) == Some(true);
        let is_returned = is_live && self.scan.pattern.is_none_or(matches);
        self.looked += (usize::MAX - steps) * PATTERN_STEP_BYTES;
        if !is_returned {
            return;
        }
        if let Some(length) = length_in_pieces(record).filter(|_| self.scan.values) {
            self.bytes += length;
            self.in_pieces.push((self.page.rows.len(), record.clone()));
        }
        let value = (self.scan.values && !record.is_collection).then(|| value.clone());
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.page.rows.push((Bytes::copy_from_slice(key), value));
    }
}

/// Converts the inclusive offsets `start` and `end` to a byte range within a value of `length` bytes.
/// Negative offsets count from the end, and the result is clipped to the value.
fn byte_range(length: usize, start: i64, end: i64) -> std::ops::Range<usize> {
    let length = signed(length);
    if (start < 0 && end < 0 && start > end) || length == 0 {
        return 0..0;
    }
    let from_end = |at: i64| {
        if at < 0 {
            length.saturating_add(at).max(0)
        } else {
            at
        }
    };
    let start = from_end(start);
    let end = from_end(end).min(length - 1);
    if start > end {
        return 0..0;
    }
    let unsigned = |at: i64| usize::try_from(at).expect("between 0 and the length");
    unsigned(start)..unsigned(end) + 1
}

fn signed(length: usize) -> i64 {
    i64::try_from(length).expect("limited by VALUE_BYTES_MAX")
}
