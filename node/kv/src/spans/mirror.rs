//! Lets a client mirror the keys of another server behind a fence (`node/migrate/src/follower.rs`).
//!
//! The client is the only writer of these keys. It reads their rows, runs the other server's commands itself,
//! and sends the resulting changes in numbered *steps*. A change states the new rows, so repeating it is
//! harmless. The client begins a step only when all ranges have applied the previous one. A range can
//! therefore refuse every entry of a step below the highest that it has seen, which keeps a delayed copy from
//! undoing later changes.
//!
//! A mirrored key outlives its deadline, because a command that extends its life may still be on its way. The
//! other server sends a deletion when the key really expires.

use super::protocol::{Body, Refusal, WantedRows};
use crate::answer::{self, Failure, Page};
use crate::encoding::Slice;
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::change::{Change, Content};
use crate::keyspace::members;
use crate::keyspace::rows::key_rows;
use crate::keyspace::segments::{FenceState, Segment};
use crate::keyspace::span::Span;
use crate::keyspace::state::{State, user_key, user_row_key};
use crate::limits::{
    FLUSH_KEYS_MAX, LOADED_KEYS_MAX, LOADED_MEMBERS_MAX, LOOKED_KEYS_MAX, SCAN_BYTES_MAX, SCAN_EXAMINED_MAX,
};
use crate::query::fetch::Members;
use crate::record::Record;
use bytes::Bytes;
use std::ops::{Bound, ControlFlow};

/// Returns `true` if one entry for `span` may hold these changes.
pub(super) fn are_valid(changes: &[Change<'_>], span: Span<'_>) -> bool {
    let members = || {
        changes.iter().flat_map(|change| match &change.content {
            Content::Collection(change) => &change.members[..],
            _ => &[],
        })
    };
    changes.len() <= LOADED_KEYS_MAX
        && changes.is_sorted_by(|one, next| one.key < next.key)
        && changes.iter().all(|change| {
            span.contains(change.key.0) && change.is_valid() && change.content.staged_until().is_none()
        })
        && members().count() <= LOADED_MEMBERS_MAX
        && members().all(|(part, _)| !part.0.starts_with(&[0xff]))
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Applies an `Action::Mirror` to `span`, which lies within the range, and returns its answer.
    pub(super) fn mirror(
        &mut self,
        span: Span<'_>,
        name: &str,
        step: u64,
        changes: Option<&[Change<'_>]>,
    ) -> Bytes {
        let mut spans = self.spans.as_deref().cloned().unwrap_or_default();
        let is_own = |segment: &Segment| segment.fence.as_ref().is_some_and(|fence| fence.restore == name);
        let mut is_current = spans.covers(span, is_own);
        let fences = spans
            .segments
            .iter_mut()
            .filter_map(|segment| segment.fence.as_mut());
        for fence in fences.filter(|fence| fence.restore == name) {
            let previous = std::mem::replace(&mut fence.state, FenceState::Mirroring(step));
            is_current &= match previous {
                FenceState::Mirroring(reached) => reached <= step,
                state => state == FenceState::Raised,
            };
        }
        if !is_current {
            return Body::Refused(Refusal::NotFenced).until(span.end);
        }
        spans.join(|first, second| first.floor == second.floor && first.shares_versions_with(second));
        self.set_spans(spans);
        if let Some(changes) = changes {
            changes
                .iter()
                .take_while(|change| span.contains(change.key.0))
                .for_each(|change| self.install(change));
            return Body::Done.until(span.end);
        }
        let stored = self.stored(span);
        stored
            .iter()
            .take(FLUSH_KEYS_MAX)
            .for_each(|found| self.remove(found));
        Body::Done.until(stored.get(FLUSH_KEYS_MAX).map(KeyLookup::key).or(span.end))
    }
}

/// Evaluates a `Read::Keys` for `span`, which lies within the range.
pub(super) fn list_keys<S: State + ?Sized>(state: &S, span: Span<'_>) -> Bytes {
    let (start, end) = key_rows(span);
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut next = None;
    state.scan_heads(
        Bound::Included(&start),
        Bound::Excluded(&end),
        &mut |row, head, _| {
            let key = user_key(row)
                .expect("only user rows lie between the bounds")
                .to_vec();
            if found.len() == SCAN_EXAMINED_MAX as usize || bytes >= SCAN_BYTES_MAX {
                next = Some(key);
                return ControlFlow::Break(());
            }
            bytes += key.len();
            found.push((key, Record::deadline_in(head)));
            ControlFlow::Continue(())
        },
    );
    let keys = found.iter().map(|(key, deadline)| (Slice(key), *deadline));
    Body::Keys(keys.collect()).until(next.as_deref().or(span.end))
}

/// Evaluates a `Read::Rows` in a range with these `bounds`.
pub(super) fn read_rows<S: State + ?Sized>(state: &S, bounds: Span<'_>, wanted: &[WantedRows]) -> Bytes {
    let mut answers = Vec::new();
    let mut rows = 0;
    let mut bytes = 0;
    for wanted in wanted.iter().take_while(|wanted| bounds.contains(&wanted.key)) {
        let answer = read(state, wanted);
        rows += wanted
            .parts
            .as_ref()
            .map_or(1, |parts| parts.count.max(1) as usize);
        bytes += answer.len();
        answers.push(answer);
        if rows >= LOOKED_KEYS_MAX || bytes >= SCAN_BYTES_MAX {
            break;
        }
    }
    if answers.is_empty() {
        answer::failed(Failure::WrongRange)
    } else {
        Body::Rows(answers.iter().map(|answer| Slice(answer)).collect()).until(bounds.end)
    }
}

fn read<S: State + ?Sized>(state: &S, WantedRows { key, parts }: &WantedRows) -> Bytes {
    let row = user_row_key(key);
    let Some(parts) = parts else {
        return state.get(&row).unwrap_or_else(answer::nil);
    };
    let head = state.head(&row);
    let mut page = Page::default();
    match (KeyLookup::new(row, head, 0).generation(), &parts.end) {
        (None, _) => {}
        (Some(generation), None) => {
            let value = state.get(&[&members::prefix_key(key, generation)[..], &parts.start].concat());
            page.rows.extend(value.map(|value| (Bytes::new(), Some(value))));
        }
        (Some(generation), Some(end)) => {
            let read = Members {
                key: Slice(key),
                version: 0,
                start: Slice(&parts.start),
                end: Slice(end),
                direction: parts.direction,
                count: parts.count,
                holder: None,
            };
            page = read.page(state, generation);
        }
    }
    answer::page(&page)
}
