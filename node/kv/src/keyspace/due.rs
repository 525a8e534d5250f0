//! The index of the collections that have rows to reap, in the order of their due times.
//!
//! A collection is due when a field of its hash expires, and at once if it has hidden intervals. Its head has
//! that time, and the index has the row `03 time key`. Like the index of deadlines, this one is rebuilt by
//! the recount after a split or a merge, and may keep stale rows until their time.

use super::head::{Kind, Summary};
use super::span::Span;
use super::state::{Counters, State, user_row_key};
use crate::limits::{DUE_COLLECTIONS_MAX, DUE_ELEMENTS_SOFT, REAPED_BYTES_SOFT, REAPED_ELEMENTS_MAX};
use crate::record::Record;
use bytes::{Buf, Bytes};
use std::ops::{Bound, ControlFlow};

/// The first byte of the keys of the index's rows.
pub const DUE: u8 = 0x03;

fn row(time: u64, key: &[u8]) -> Bytes {
    [&[DUE], &time.to_be_bytes()[..], key].concat().into()
}

/// Returns `true` if the key whose row begins with `start`, or one of its fields, has a deadline.
pub(crate) fn has_any_deadline(start: &[u8]) -> bool {
    Record::deadline_in(start)
        .or_else(|| Summary::in_row(start)?.first_field_deadline())
        .is_some()
}

/// Returns the due time of the key whose row begins with `start`.
pub(super) fn time_in(start: &[u8]) -> Option<u64> {
    Summary::in_row(start)?.due
}

/// Updates the index for a key whose due time changes from `old` to `new`.
pub(crate) fn change<S: State + ?Sized>(
    state: &mut S,
    counters: &mut Counters,
    key: &[u8],
    old: Option<u64>,
    new: Option<u64>,
) {
    if let Some(time) = old.filter(|_| old != new) {
        state.delete(&row(time, key));
    }
    if let Some(time) = new.filter(|_| old != new) {
        state.put(row(time, key), Bytes::new());
        counters.first_due = Some(counters.first_due.map_or(time, |first| first.min(time)));
    }
}

/// A row of the index whose time has come.
pub(crate) struct DueKey {
    pub(crate) time: u64,
    pub(crate) key: Bytes,
    /// The summary of the key's collection, unless the range no longer has one.
    pub(crate) summary: Option<Summary>,
}

/// Returns the first rows whose time has come in the range of `span`, and the least time among the other rows.
///
/// Collections with hidden intervals have the time 0. They get a share of their own, because they stay due for
/// many rounds and would otherwise delay the expiry of fields.
pub(crate) fn read<S: State + ?Sized>(
    state: &S,
    span: Span<'_>,
    counters: &Counters,
) -> (Vec<DueKey>, Option<u64>) {
    let mut keys = Vec::new();
    let mut next = None;
    let mut bytes = 0;
    let start = row(counters.first_due.unwrap_or(u64::MAX), &[]);
    state.scan(
        Bound::Included(&start),
        Bound::Excluded(&[DUE + 1]),
        &mut |row, _| {
            let mut rest = &row[1..];
            let time = rest.get_u64();
            if time > counters.clock || keys.len() == DUE_COLLECTIONS_MAX || bytes >= REAPED_BYTES_SOFT {
                next = Some(time);
                return ControlFlow::Break(());
            }
            keys.push(DueKey {
                time,
                key: Bytes::copy_from_slice(rest),
                summary: None,
            });
            bytes += rest.len();
            ControlFlow::Continue(())
        },
    );
    let mut hidden = 0;
    let mut expired = 0;
    keys.retain_mut(|due| {
        let elements = if due.time == 0 { &mut hidden } else { &mut expired };
        if *elements >= DUE_ELEMENTS_SOFT {
            next = Some(next.map_or(due.time, |next| next.min(due.time)));
            return false;
        }
        if span.contains(&due.key) {
            due.summary = state
                .head(&user_row_key(&due.key))
                .and_then(|(start, _)| Summary::in_row(&start));
        }
        *elements += due.summary.map_or(0, |summary| match summary.kind {
            Kind::Hash => REAPED_ELEMENTS_MAX.min(summary.length as usize),
            _ => REAPED_ELEMENTS_MAX,
        });
        true
    });
    (keys, next)
}
