//! What a command asks of one range at a time, and the questions that concern a range as a whole.

use crate::limits::EXEC_BYTES;
use bytes::Bytes;
use flotilla_kv::info::AnswerSize;
use flotilla_kv::limits::{GET_AT_ONCE_BYTES_MAX, SCAN_BYTES_MAX, SCAN_EXAMINED_MAX, VALUE_BYTES_MAX};
use flotilla_kv::{Query, Scan, Slice};
use flotilla_service::{Kind, RangeRoute, Service, Target};
use multiraft::GroupId;
use std::hash::{DefaultHasher, Hasher};

/// One request to one group, before it is sent.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// The group, for ordering.
    pub(crate) group: GroupId,
    /// How it is routed.
    pub(crate) target: Target,
    /// Read or write.
    pub(crate) kind: Kind,
    /// The encoded command or query.
    pub(crate) payload: Bytes,
    /// The answer's bytes at most, or 0 if it is always short.
    pub(crate) answer_bytes: usize,
    /// Which keys it writes, for ordering.
    pub(crate) keys: Keys,
}

/// The keys of a request, as far as order needs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    /// One key, by its hash.
    One(u64),
    /// Several, or all of the group.
    Several,
    /// All of the group, for a step of FLUSHALL. The request is ordered as a write even if it only reads.
    Flushed,
}

impl Keys {
    /// Of a request for one key.
    pub(crate) fn one(key: &[u8]) -> Keys {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        Keys::One(hasher.finish())
    }
}

/// What follows an answer to a part.
pub(crate) enum Next {
    /// The part is complete.
    Done,
    /// Its next step.
    More(Part),
}

/// Counts a range's keys.
pub(crate) fn count_part(range: &RangeRoute) -> Part {
    let query = Query::CountSpan {
        start: Slice(&range.start),
        end: range.end.as_deref().map(Slice),
    };
    read_part(range.group, &range.start, &query)
}

/// Counts some of them, from here on.
pub(crate) fn weigh_part(range: &RangeRoute, start: &[u8]) -> Part {
    let query = Query::Weigh {
        start: Slice(start),
        end: range.end.as_deref().map(Slice),
        keys: u32::MAX,
    };
    read_part(range.group, start, &query)
}

/// All keys of a range from here on that match.
pub(crate) fn keys_part(range: &RangeRoute, start: &[u8], pattern: &[u8]) -> Part {
    let query = Query::Scan(Scan {
        start: Slice(start),
        end: range.end.as_deref().map(Slice),
        pattern: Some(Slice(pattern)),
        examine: SCAN_EXAMINED_MAX,
        ..Scan::default()
    });
    read_part(range.group, start, &query)
}

/// A page of a range from here on.
pub(crate) fn scan_part(range: &RangeRoute, start: &[u8], pattern: Option<&[u8]>, examine: u32) -> Part {
    let query = Query::Scan(Scan {
        start: Slice(start),
        end: None,
        pattern: pattern.map(Slice),
        examine,
        values: false,
    });
    read_part(range.group, start, &query)
}

pub(crate) fn read_part(group: GroupId, key: &[u8], query: &Query<'_>) -> Part {
    Part {
        group,
        target: Target::Key(Bytes::copy_from_slice(key)),
        kind: Kind::Read,
        payload: query.encode(),
        answer_bytes: answer_bytes(query.info().answer, VALUE_BYTES_MAX as usize),
        keys: Keys::Several,
    }
}

/// Returns the room to reserve for an answer of the given `size`, or 0 if the answer is always short.
pub(crate) fn answer_bytes(size: AnswerSize, value_bytes_max: usize) -> usize {
    match size {
        AnswerSize::Short => 0,
        AnswerSize::Value => value_bytes_max,
        AnswerSize::Values => GET_AT_ONCE_BYTES_MAX,
        AnswerSize::Keys(keys) => SCAN_BYTES_MAX.min(keys as usize * KEY_BYTES),
        AnswerSize::Rows => SCAN_BYTES_MAX + value_bytes_max,
        AnswerSize::Steps => EXEC_BYTES,
    }
}

/// What a key takes in an answer, at most, if it is not a long one.
const KEY_BYTES: usize = 4096;

/// The range that holds this key.
pub(crate) fn range_of(service: &dyn Service, key: &[u8]) -> RangeRoute {
    let ranges = service.ranges();
    let after = ranges.partition_point(|range| range.start <= key);
    let range = ranges.into_iter().nth(after.saturating_sub(1));
    range.expect("the ranges hold every key")
}
