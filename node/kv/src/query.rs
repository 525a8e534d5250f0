//! The reads: types, encoding, and their evaluation against a group's applied state. They change nothing.

pub mod expiring;
pub mod multi_get;

use crate::answer::{self, Failure, Page};
use crate::encoding::{Slice, Undecodable, body, decode, encode};
use crate::feature_level::BASE_LEVEL;
use crate::info::{Access, AnswerSize, CommandInfo, Growth, Keys};
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, State, user_key, user_row, user_rows};
use crate::keyspace::{glob, split};
use crate::limits::{
    GET_AT_ONCE_BYTES_MAX, GET_MANY_BYTES_MAX, KEYS_AT_ONCE_MAX, LOOKED_BYTES_MAX, SCAN_BYTES_MAX,
    SCAN_EXAMINED_MAX,
};
use crate::record::Record;
use bytes::Bytes;
use expiring::Expiring;
use multi_get::MultiGet;
use multiraft::{Queried, Stamp};
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

/// A read. Variants are only ever appended: their order is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query<'a> {
    /// Answers `Record` or `Nil`.
    Get {
        /// The key.
        #[serde(borrow)]
        key: Slice<'a>,
    },
    /// Answers `Values`.
    GetMany {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
    /// Answers `Integer`: how many of these keys exist; one named twice counts twice.
    Exists {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
    /// Answers `Integer`: the length of the value, 0 if there is none.
    Length {
        /// The key.
        key: Slice<'a>,
    },
    /// Answers `Value`: the bytes from `start` to `end`, both included, negative ones counted from the end.
    Range {
        /// The key.
        key: Slice<'a>,
        /// First byte.
        start: i64,
        /// Last byte.
        end: i64,
    },
    /// Answers `Expiry`, or `Nil` if there is no such key.
    Expiry {
        /// The key.
        key: Slice<'a>,
    },
    /// Answers `Page`. Routed by its first key; ends with the group's keys and then says where it would go on.
    Scan(Scan<'a>),
    /// Answers `Integer`: the keys of this group; those past their deadline but not yet purged count. `AnswerTooLong` while more than
    /// `limits::SCAN_EXAMINED_MAX` would have to be looked at, as after a split: `Weigh` counts them in steps.
    Count,
    /// Answers `Values`: the version of each key, eight bytes, little-endian.
    Versions {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
    /// `Count` of a group that serves exactly this span. One that serves more answers `AnswerTooLong`: `Weigh` counts a part of it.
    /// Otherwise `WrongRange`.
    CountSpan {
        /// First key, included.
        start: Slice<'a>,
        /// First key after it; None: to the end of the key space.
        end: Option<Slice<'a>>,
    },
    /// Weighs the group's next keys, up to about `limits::SCAN_BYTES_MAX`. Answers `Values`: how many there were and their bytes,
    /// values included (eight bytes each, little-endian), and where to go on, if that was not all. All keys of the group at once
    /// (`u32::MAX`) need not be looked at.
    Weigh {
        /// First key, included.
        start: Slice<'a>,
        /// First key after them; None: to the end of the key space.
        end: Option<Slice<'a>>,
        /// This many at most, and no more than `limits::SCAN_EXAMINED_MAX` that are looked at.
        keys: u32,
    },
}

/// What to scan. Looks at no more than `limits::SCAN_EXAMINED_MAX` keys and `limits::LOOKED_BYTES_MAX`, and ends after
/// `limits::SCAN_BYTES_MAX`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan<'a> {
    /// First key, included.
    #[serde(borrow)]
    pub start: Slice<'a>,
    /// First key after it; None: to the end.
    pub end: Option<Slice<'a>>,
    /// Only keys that match this glob.
    pub pattern: Option<Slice<'a>>,
    /// Look at this many keys, whether they match or not.
    pub examine: u32,
    /// Return values too.
    pub values: bool,
}

impl<'a> Query<'a> {
    /// The bytes to send.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads what was sent.
    pub fn decode(payload: &'a [u8]) -> Result<Query<'a>, Undecodable> {
        decode(body(payload)?)
    }

    /// Returns the description of the query.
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
            Query::Count => (Keys::All, Short, BASE_LEVEL),
            Query::Versions { ref keys } => (Keys::list(keys, Metadata), Short, BASE_LEVEL),
            Query::CountSpan { start, end } => (Keys::Exactly(Span::new(start, end)), Short, BASE_LEVEL),
            Query::Weigh { start, end, .. } => (Keys::From(Span::new(start, end)), Short, BASE_LEVEL),
        };
        CommandInfo { keys, growth: Growth::None, answer, level }
    }

    /// Returns the key that routes the query, or `None` if the request must name its group.
    pub fn routing_key(&self) -> Option<&'a [u8]> {
        self.info().keys.routing_key()
    }
}

/// Evaluates an encoded query of a group that serves every key, at the leader's clock.
pub fn evaluate<S: State + ?Sized>(state: &S, query: &[u8], stamp: Stamp) -> Queried {
    evaluate_within(state, query, stamp, Span::ALL)
}

/// Evaluates an encoded query, a `MultiGet` or an `Expiring`, of a group that serves these keys, at the leader's clock.
pub fn evaluate_within<S: State + ?Sized>(state: &S, query: &[u8], stamp: Stamp, span: Span<'_>) -> Queried {
    let counters = Counters::load(state);
    let reader = Reader {
        state,
        clock: counters.clock,
        stamp: stamp.0.max(counters.clock),
        span,
        bounds: &OF_A_READ,
    };
    if let Ok(expiring) = Expiring::decode(query) {
        return Queried::Answer(match span.contains(expiring.key.0) {
            true => reader.expiring(&expiring),
            false => answer::failed(Failure::WrongRange),
        });
    }
    let answer = match (Query::decode(query), MultiGet::decode(query)) {
        (Ok(query), _) if query.info().keys.are_within(span) => reader.answer(&query, &counters),
        // The span was a range before a merge. No other range has its keys, so `WrongRange` would be asked about for ever.
        (Ok(Query::CountSpan { start, end }), _)
            if span.contains(start.0) && span.covers(Span::new(start, end)) =>
        {
            Ok(answer::failed(Failure::AnswerTooLong))
        }
        (_, Ok(multi_get)) if multi_get.keys.first().is_none_or(|key| span.contains(key.0)) => {
            reader.multi_get(&multi_get)
        }
        (Err(Undecodable), Err(Undecodable)) => Ok(answer::failed(Failure::Undecodable)),
        _ => Ok(answer::failed(Failure::WrongRange)),
    };
    match answer {
        Ok(answer) => Queried::Answer(answer),
        Err(AdvanceClock) => Queried::AdvanceClock,
    }
}

/// Evaluates a query at the group's clock, which decides of every key whether it exists.
pub(crate) fn evaluate_now<S: State + ?Sized>(
    state: &S,
    query: &Query<'_>,
    counters: &Counters,
    span: Span<'_>,
) -> Bytes {
    let (clock, stamp) = (counters.clock, counters.clock);
    let reader = Reader {
        state,
        clock,
        stamp,
        span,
        bounds: &OF_A_STEP,
    };
    match reader.answer(query, counters) {
        Ok(answer) => answer,
        Err(AdvanceClock) => unreachable!("no deadline lies between the clock and itself"),
    }
}

/// A key's deadline lies between the group clock and the stamp: whether it exists is not yet decided.
pub(crate) struct AdvanceClock;

/// What one query may cost.
struct Bounds {
    /// Keys that it names.
    keys: usize,
    /// Keys that it counts.
    counted: usize,
    /// Bytes of values that `GetMany` answers with.
    values: usize,
    /// Bytes of rows that a scan looks at.
    looked: usize,
}

const OF_A_READ: Bounds = Bounds {
    keys: KEYS_AT_ONCE_MAX,
    counted: SCAN_EXAMINED_MAX as usize,
    values: GET_AT_ONCE_BYTES_MAX,
    looked: LOOKED_BYTES_MAX,
};

/// What a transaction's step answers is a part of the state when the transaction takes effect once: so these never change.
const OF_A_STEP: Bounds = Bounds {
    keys: usize::MAX,
    counted: usize::MAX,
    values: GET_MANY_BYTES_MAX,
    looked: usize::MAX,
};

/// Steps of comparing a key with a pattern that count as one byte looked at.
const COMPARED_PER_BYTE: usize = 16;

/// Bytes that are looked at, at most, where only the beginning of a row is.
const HEAD_BYTES: usize = 4096;

pub(crate) struct Reader<'s, S: ?Sized> {
    pub(crate) state: &'s S,
    clock: u64,
    pub(crate) stamp: u64,
    pub(crate) span: Span<'s>,
    bounds: &'s Bounds,
}

impl<S: State + ?Sized> Reader<'_, S> {
    fn answer(&self, query: &Query<'_>, counters: &Counters) -> Result<Bytes, AdvanceClock> {
        Ok(match query {
            Query::Get { key } => self.row(key.0)?.map_or_else(answer::nil, |(row, _)| row),
            Query::GetMany { keys } | Query::Exists { keys } | Query::Versions { keys }
                if keys.len() > self.bounds.keys =>
            {
                answer::failed(Failure::AnswerTooLong)
            }
            Query::GetMany { keys } => match self.get_many(keys)? {
                Some(values) => answer::values(&values),
                None => answer::failed(Failure::AnswerTooLong),
            },
            Query::Exists { keys } => self.exists(keys)?,
            Query::Length { key } => answer::integer(match self.head(key.0, &mut 0)? {
                Some((_, length)) => signed(length),
                None => 0,
            }),
            Query::Range { key, start, end } => {
                let value = self.value(key.0)?;
                answer::value(&value[byte_range(value.len(), *start, *end)])
            }
            Query::Expiry { key } => match self.head(key.0, &mut 0)? {
                None => answer::nil(),
                Some((record, _)) => answer::expiry(record.deadline, self.stamp),
            },
            Query::Scan(scan) => answer::page(&self.scan(scan)?),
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
        })
    }

    /// The row of a key that exists, and what it says.
    pub(crate) fn row(&self, key: &[u8]) -> Result<Option<(Bytes, Record)>, AdvanceClock> {
        let Some(row) = self.state.get(&user_row(key)) else {
            return Ok(None);
        };
        let record = Record::decode(row.clone()).expect("rows are checked when they are read");
        Ok(self.is_live(&record)?.then_some((row, record)))
    }

    /// The row of a key that exists. Adds the bytes that it looks at, also of one that expired.
    pub(crate) fn row_looking(&self, key: &[u8], looked: &mut usize) -> Result<Option<Bytes>, AdvanceClock> {
        let Some(row) = self.state.get(&user_row(key)) else {
            return Ok(None);
        };
        *looked += row.len();
        let record = Record::decode(row.clone()).expect("rows are checked when they are read");
        Ok(self.is_live(&record)?.then_some(row))
    }

    /// What the row of a key that exists says besides the value, and the length of that. Adds the bytes that it looks at.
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
            Some(deadline) if deadline <= self.stamp => Err(AdvanceClock),
            _ => Ok(true),
        }
    }

    fn value(&self, key: &[u8]) -> Result<Bytes, AdvanceClock> {
        Ok(self.row(key)?.map_or_else(Bytes::new, |(_, record)| record.value))
    }

    /// None: they are too long together.
    fn get_many(&self, keys: &[Slice<'_>]) -> Result<Option<Vec<Option<Bytes>>>, AdvanceClock> {
        let (mut values, mut bytes) = (Vec::new(), 0);
        for key in keys {
            let value = self.row(key.0)?.map(|(_, record)| record.value);
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes > self.bounds.values {
                return Ok(None);
            }
            values.push(value);
        }
        Ok(Some(values))
    }

    fn versions(&self, keys: &[Slice<'_>]) -> Result<Vec<Option<Bytes>>, AdvanceClock> {
        let version = |(record, _)| multi_get::version(&record);
        keys.iter()
            .map(|key| Ok(self.head(key.0, &mut 0)?.map(version)))
            .collect()
    }

    fn exists(&self, keys: &[Slice<'_>]) -> Result<Bytes, AdvanceClock> {
        let mut count = 0;
        for key in keys {
            count += i64::from(self.head(key.0, &mut 0)?.is_some());
        }
        Ok(answer::integer(count))
    }

    fn weigh(&self, start: &[u8], end: Option<&[u8]>, most: u32) -> Bytes {
        let most = u64::from(most.clamp(1, SCAN_EXAMINED_MAX));
        let (mut keys, mut bytes, mut next) = (0, 0, None);
        let (goes_on, within) = self.span.cut(end);
        let (start, end) = (user_row(start), within.map(user_row));
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        self.state
            .scan_heads(Bound::Included(&start), end, &mut |row, _, length| {
                if keys == most || bytes >= SCAN_BYTES_MAX as u64 {
                    next = user_key(row).map(Bytes::copy_from_slice);
                    return ControlFlow::Break(());
                }
                keys += 1;
                bytes += (row.len() + length) as u64;
                ControlFlow::Continue(())
            });
        weighed(keys, bytes, next.or_else(|| goes_on.map(Bytes::copy_from_slice)))
    }

    fn scan(&self, scan: &Scan<'_>) -> Result<Page, AdvanceClock> {
        let (goes_on, within) = self.span.cut(scan.end.map(|end| end.0));
        let start = user_row(scan.start.0);
        let end = within.map(user_row);
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        let mut page = PageUnderWay::new(scan, self.bounds.looked);
        let mut undecided = false;
        let mut visit = |row: &[u8], bytes: &Bytes| {
            let key = user_key(row).expect("only user rows lie between the bounds");
            if page.is_full() {
                page.page.next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            let record = Record::decode(bytes.clone()).expect("rows are checked when they are read");
            match self.is_live(&record) {
                Ok(live) => page.look_at(key, &record.value, live),
                Err(AdvanceClock) => undecided = true,
            }
            if undecided {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        let start = Bound::Included(&start[..]);
        match scan.values {
            true => self.state.scan(start, end, &mut visit),
            false => self
                .state
                .scan_heads(start, end, &mut |row, head, _| visit(row, head)),
        }
        if undecided {
            return Err(AdvanceClock);
        }
        let mut page = page.page;
        page.next = page.next.or_else(|| goes_on.map(Bytes::copy_from_slice));
        Ok(page)
    }
}

/// The answer of `Query::Weigh`.
fn weighed(keys: u64, bytes: u64, next: Option<Bytes>) -> Bytes {
    let number = |number: u64| Some(Bytes::copy_from_slice(&number.to_le_bytes()));
    answer::values(&[number(keys), number(bytes), next])
}

/// A scan's answer while it is put together.
struct PageUnderWay<'a> {
    scan: &'a Scan<'a>,
    page: Page,
    examined: u32,
    /// Of the rows found.
    bytes: usize,
    /// Of all rows.
    looked: usize,
    looked_max: usize,
}

impl<'a> PageUnderWay<'a> {
    fn new(scan: &'a Scan<'a>, looked_max: usize) -> Self {
        PageUnderWay {
            scan,
            page: Page::default(),
            examined: 0,
            bytes: 0,
            looked: 0,
            looked_max,
        }
    }

    fn is_full(&self) -> bool {
        self.examined >= self.scan.examine.clamp(1, SCAN_EXAMINED_MAX)
            || self.bytes >= SCAN_BYTES_MAX
            || self.looked >= self.looked_max
    }

    fn look_at(&mut self, key: &[u8], value: &Bytes, is_live: bool) {
        self.examined += 1;
        let looked = if self.scan.values { usize::MAX } else { HEAD_BYTES };
        self.looked += key.len() + value.len().min(looked);
        let pattern = self.scan.pattern;
        // To compare costs up to the product of both lengths.
        self.looked += pattern.map_or(0, |pattern| pattern.0.len() * key.len() / COMPARED_PER_BYTE);
        if !is_live || pattern.is_some_and(|pattern| !glob::matches(pattern.0, key)) {
            return;
        }
        let value = self.scan.values.then(|| value.clone());
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.page.rows.push((Bytes::copy_from_slice(key), value));
    }
}

/// The bytes from `start` to `end`, both included, negative ones counted from the end, cut to the value.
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
    let (start, end) = (from_end(start), from_end(end).min(length - 1));
    if start > end {
        return 0..0;
    }
    let unsigned = |at: i64| usize::try_from(at).expect("between 0 and the length");
    unsigned(start)..unsigned(end) + 1
}

fn signed(length: usize) -> i64 {
    i64::try_from(length).expect("limited by VALUE_BYTES_MAX")
}
