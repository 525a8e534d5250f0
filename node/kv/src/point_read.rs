//! Answers a [`Query::Get`], or the read of one head, from the row of its key alone and without an allocation.
//!
//! The caller must know that the key is within the range's bounds, and neither locked nor fenced.

use crate::answer::{self, Failure};
use crate::encoding::FORMAT;
use crate::keyspace::head::{Summary, is_of_string};
use crate::keyspace::state::user_row_key;
use crate::query::Query;
use crate::record::Record;
use bytes::Bytes;
use std::ops::Deref;

/// The first bytes of an encoded [`Query::Get`].
const GET: [u8; 2] = [FORMAT, 0];

/// Returns the key of an encoded [`Query::Get`]. Returns `None` for any other query, without decoding it.
pub fn key_of(query: &[u8]) -> Option<&[u8]> {
    match query.starts_with(&GET).then(|| Query::decode(query))? {
        Ok(Query::Get { key }) => Some(key.0),
        _ => None,
    }
}

/// Returns the key of the row that answers a read of the user key `key`.
pub fn row_key(key: &[u8]) -> impl Deref<Target = [u8]> + AsRef<[u8]> + use<> {
    user_row_key(key)
}

/// Returns the answer for a key that has this `row`. If the key has a deadline, `time` must return the leader's
/// time. Returns `None` if that time is unknown or has reached the deadline, because only the log expires keys.
/// Also returns `None` for a string in pieces, which needs further rows.
pub fn answer(row: Option<Bytes>, time: impl FnOnce() -> Option<u64>) -> Option<Bytes> {
    match row {
        None => Some(answer::nil()),
        Some(row) => match Record::deadline_in(&row) {
            Some(deadline) if deadline <= time()? => None,
            _ if is_in_pieces(&row) => None,
            _ if Record::is_collection_row(&row) => Some(answer::failed(Failure::WrongType)),
            _ => Some(row),
        },
    }
}

/// Returns `true` if `row` holds only the head of a string in pieces.
pub fn is_in_pieces(row: &[u8]) -> bool {
    Record::is_collection_row(row) && Record::head_in(row).is_some_and(is_of_string)
}

/// Returns `true` if `Query::Heads` would return this `row` at the leader's `time`. Otherwise the key or one of its
/// fields has a deadline that the log may have to pass first.
pub fn is_current(row: &[u8], time: u64) -> bool {
    first_deadline(row).is_none_or(|deadline| time < deadline)
}

/// Returns the first time at which the key with this `row` or one of its fields expires.
pub(crate) fn first_deadline(row: &[u8]) -> Option<u64> {
    let first_field = Summary::in_row(row).and_then(|summary| summary.first_field_deadline());
    Record::deadline_in(row).into_iter().chain(first_field).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::Slice;
    use crate::keyspace::state::user_row;
    use crate::query::evaluate;
    use multiraft::{Queried, Timestamp};
    use std::collections::BTreeMap;

    #[test]
    fn the_answer_is_that_of_the_query() {
        let deadlines = [None, Some(99), Some(100), Some(101)];
        let encode = |is_collection| deadlines.map(|at| Record::encode_as(is_collection, 1, at, &[&[0; 9]]));
        let query = Query::Get { key: Slice(b"k") }.encode();
        for row in [false, true].into_iter().flat_map(encode).map(Some).chain([None]) {
            let rows = BTreeMap::from_iter(row.clone().map(|row| (user_row(b"k"), row)));
            if let Some(row) = &row {
                assert_eq!(
                    is_current(row, 100),
                    Record::deadline_in(row).is_none_or(|at| at == 101)
                );
            }
            let answer = answer(row, || Some(100)).map_or(Queried::AdvanceClock, Queried::Answer);
            assert_eq!(answer, evaluate(&rows, &query, Timestamp(100)), "{rows:?}");
        }
    }

    #[test]
    fn only_a_get_is_a_point_read() {
        let key = Slice(b"k");
        assert_eq!(key_of(&Query::Get { key }.encode()), Some(key.0));
        assert_eq!(key_of(&Query::Length { key }.encode()), None);
    }
}
