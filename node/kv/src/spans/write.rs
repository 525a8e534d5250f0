//! Applies the log entries that change feeds and fences, and that load keys behind a fence.

use super::protocol::{Action, Adoption, Body, Piece, Refusal, Row, Write};
use super::{mirror, pieces, staging};
use crate::answer::Failure;
use crate::encoding::Slice;
use crate::info::{Access, Keys};
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::change::{Change, Content};
use crate::keyspace::rows::heads_with_lengths;
use crate::keyspace::segments::{Feed, Fence, FenceState, Segment, Spans};
use crate::keyspace::span::Span;
use crate::keyspace::staged::Stage;
use crate::keyspace::state::{State, user_row_key};
use crate::limits::{
    DEADLINE_MAX, FEEDS_MAX, FLUSH_KEYS_MAX, LOADED_KEYS_MAX, SPANS_BYTES_MAX, STAGED_KEPT_MS,
    VALUE_BYTES_MAX, VERSION_MIN_MAX,
};
use crate::txn::footprint::Footprint;
use crate::txn::locks::Locks;
use bytes::Bytes;
use std::collections::BTreeSet;

impl<S: State + ?Sized> Applier<'_, S> {
    /// Returns `true` if a restore has fenced one of `keys`.
    pub(crate) fn is_fenced(&self, keys: Keys<'_, '_>) -> bool {
        let mut fences = self.spans.iter().flat_map(|spans| spans.fences()).peekable();
        fences.peek().is_some() && {
            let footprint = Footprint::of(keys);
            fences.any(|fence| footprint.touches(fence))
        }
    }

    /// Applies an encoded [`Write`] to the part of its span that lies within the range.
    pub(crate) fn write_span(&mut self, locks: &Locks, payload: &[u8]) -> Result<Bytes, Failure> {
        let write = Write::decode(payload)
            .filter(is_valid)
            .ok_or(Failure::Undecodable)?;
        let span = self.span.clip(write.span.as_span()).ok_or(Failure::WrongRange)?;
        let mut spans = self.spans.as_deref().cloned().unwrap_or_default();
        let mut end = span.end.map(<[u8]>::to_vec);
        let mut version = 0;
        let outcome = match write.action {
            Action::AddFeed(feed) => add_feed(&mut spans, span, &feed, self.counters.version),
            Action::RemoveFeed(name) => remove_feed(&mut spans, span, name),
            Action::Fence { .. } | Action::FenceFor { .. } if locks.blocks(Keys::Within(span)) => {
                return Err(Failure::Locked);
            }
            Action::Fence {
                restore,
                version_min,
                may_have_keys,
            } => {
                version = version_min;
                self.raise_fence(&mut spans, span, restore, &[], may_have_keys)
            }
            Action::FenceFor {
                restore,
                version_min,
                may_have_keys,
                purpose,
            } => {
                version = version_min;
                self.raise_fence(&mut spans, span, restore, purpose.0, may_have_keys)
            }
            Action::Load { restore, rows } => self
                .load(&mut spans, span, restore, &rows, &[])
                .map(|stop| end = stop),
            Action::LoadCollections {
                restore,
                rows,
                pieces,
            } => match &pieces[..] {
                [piece] if !piece.is_whole() => self.load_piece(&mut spans, span, restore, piece),
                _ => self
                    .load(&mut spans, span, restore, &rows, &pieces)
                    .map(|stop| end = stop),
            },
            Action::Import(pieces) => return self.import(locks, span, &pieces),
            Action::Put(changes) => return self.put_changes(locks, span, &changes),
            Action::Stage(piece) => return self.stage_piece(span, &piece),
            Action::Adopt(adoption) => return self.adopt_pieces(locks, span, &adoption),
            Action::Mirror { fence, step, changes } => {
                return Ok(self.mirror(span, fence, step, changes.as_deref()));
            }
            Action::Abort(restore) => set_fence(&mut spans, span, restore, Some(FenceState::Aborted)),
            Action::Unfence(restore) => set_fence(&mut spans, span, restore, None),
            Action::Invalidate => {
                self.discard_history();
                return Ok(Body::Done.until(span.end));
            }
        };
        let body = outcome
            .and_then(|()| self.check_size(&spans))
            .map_or_else(Body::Refused, |()| {
                self.counters.version = self.counters.version.max(version);
                self.set_spans(spans);
                Body::Done
            });
        Ok(body.until(end.as_deref()))
    }

    /// Fences the keys of `span` that `restore` has not fenced yet.
    fn raise_fence(
        &self,
        spans: &mut Spans,
        span: Span<'_>,
        restore: &str,
        purpose: &[u8],
        may_have_keys: bool,
    ) -> Result<(), Refusal> {
        let mut outcome = Ok(());
        spans.change(span, |segment| match &segment.fence {
            _ if outcome.is_err() => {}
            Some(fence) if fence.restore == restore => {}
            Some(fence) => outcome = Err(Refusal::Fenced(fence.restore.clone())),
            None if !may_have_keys && !self.has_no_keys(segment.span.as_span()) => {
                outcome = Err(Refusal::NotEmpty)
            }
            None => {
                segment.fence = Some(Fence {
                    restore: restore.to_owned(),
                    state: FenceState::Raised,
                    purpose: purpose.to_vec(),
                });
            }
        });
        outcome
    }

    /// Refuses new settings that are too large. A merge can exceed the limit, so they may always shrink.
    fn check_size(&self, new: &Spans) -> Result<(), Refusal> {
        let bytes = new.row_bytes();
        let fits =
            bytes <= SPANS_BYTES_MAX || self.spans.as_ref().is_some_and(|old| bytes <= old.row_bytes());
        fits.then_some(()).ok_or(Refusal::TooMany)
    }

    /// Returns `true` if no key of `span` exists. So many expired keys that they cannot all be examined count as
    /// existing, until they are purged.
    fn has_no_keys(&self, span: Span<'_>) -> bool {
        let stored = self.stored(span);
        stored.len() <= FLUSH_KEYS_MAX && stored.iter().all(|found| found.live.is_none())
    }

    /// Returns the first keys of `span`, up to one more than an entry may delete.
    pub(super) fn stored(&self, span: Span<'_>) -> Vec<KeyLookup> {
        let mut stored = Vec::new();
        heads_with_lengths(self.state, span, FLUSH_KEYS_MAX + 1, |key, head, length| {
            stored.push(KeyLookup::new(
                user_row_key(key),
                Some((head.clone(), length)),
                self.counters.clock,
            ));
        });
        stored
    }

    /// Fails if `key` is locked or fenced.
    fn check_open(&self, locks: &Locks, key: Slice<'_>) -> Result<(), Failure> {
        match Keys::one(key, Access::Write) {
            keys if locks.blocks(keys) => Err(Failure::Locked),
            keys if self.is_fenced(keys) => Err(Failure::Loading),
            _ => Ok(()),
        }
    }

    /// Installs the changes that lie in `span`, unless one of their keys is locked or fenced.
    fn put_changes(
        &mut self,
        locks: &Locks,
        span: Span<'_>,
        changes: &[Change<'_>],
    ) -> Result<Bytes, Failure> {
        let changes = &changes[..changes.partition_point(|change| span.contains(change.key.0))];
        changes
            .iter()
            .try_for_each(|change| self.check_open(locks, change.key))?;
        changes.iter().for_each(|change| self.install(change));
        Ok(Body::Done.until(span.end))
    }

    /// Stages a piece, unless its key is fenced. A lock does not matter, because no transaction sees the piece.
    fn stage_piece(&mut self, span: Span<'_>, piece: &Stage<'_>) -> Result<Bytes, Failure> {
        if self.is_fenced(Keys::one(piece.key, Access::Write)) {
            return Err(Failure::Loading);
        }
        Ok(staging::stage(self, piece)?.until(span.end))
    }

    /// Gives a key its staged pieces, unless it is locked or fenced.
    fn adopt_pieces(
        &mut self,
        locks: &Locks,
        span: Span<'_>,
        adoption: &Adoption<'_>,
    ) -> Result<Bytes, Failure> {
        self.check_open(locks, adoption.key)?;
        Ok(adoption.apply(self).until(span.end))
    }

    /// Writes the pieces that lie in `span`, unless one of their keys is locked or fenced.
    fn import(&mut self, locks: &Locks, span: Span<'_>, pieces: &[Piece<'_>]) -> Result<Bytes, Failure> {
        let pieces = &pieces[..pieces.partition_point(|piece| span.contains(piece.key.0))];
        pieces
            .iter()
            .try_for_each(|piece| self.check_open(locks, piece.key))?;
        // Only a piece that is alone in its entry can be refused.
        let outcome = pieces.iter().try_for_each(|piece| self.write_piece(piece));
        Ok(outcome
            .map_or_else(Body::Refused, |()| Body::Done)
            .until(span.end))
    }

    /// Loads one of several pieces into `span`, which has only its key. The span counts as loaded after the last
    /// piece. Late copies of pieces are ignored from then on, because the first one would discard the others.
    fn load_piece(
        &mut self,
        spans: &mut Spans,
        span: Span<'_>,
        restore: &str,
        piece: &Piece<'_>,
    ) -> Result<(), Refusal> {
        let fence = spans.fenced(span).map(|(_, fence)| fence);
        match fence
            .filter(|fence| fence.restore == restore)
            .map(|fence| fence.state)
        {
            None | Some(FenceState::Aborted | FenceState::Mirroring(_)) => return Err(Refusal::NotFenced),
            Some(FenceState::Loaded) => return Ok(()),
            Some(FenceState::Raised | FenceState::Partial) => {}
        }
        let state = if piece.is_last {
            FenceState::Loaded
        } else {
            FenceState::Partial
        };
        set_fence(spans, span, restore, Some(state))?;
        self.check_size(spans)?;
        self.write_piece(piece)
    }

    /// Replaces the keys from the start of `span` with `rows` and with the whole collections in `pieces`. Returns
    /// the key at which it has stopped.
    fn load(
        &mut self,
        spans: &mut Spans,
        span: Span<'_>,
        restore: &str,
        rows: &[Row<'_>],
        pieces: &[Piece<'_>],
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let accepts = |fence: &Fence| {
            fence.restore == restore && (fence.state != FenceState::Aborted || rows.len() + pieces.len() == 0)
        };
        if !spans.covers(span, |segment| segment.fence.as_ref().is_some_and(accepts)) {
            return Err(Refusal::NotFenced);
        }
        let mut stored = self.stored(span);
        let beyond = (stored.len() > FLUSH_KEYS_MAX).then(|| stored.pop()).flatten();
        let span = Span {
            end: beyond.as_ref().map(KeyLookup::key).or(span.end),
            ..span
        };
        spans.change(span, |segment| {
            let raised = segment
                .fence
                .as_mut()
                .filter(|fence| fence.state != FenceState::Aborted);
            raised
                .into_iter()
                .for_each(|fence| fence.state = FenceState::Loaded);
        });
        self.check_size(spans)?;
        let is_replaced = |old: &&KeyLookup| {
            rows.binary_search_by(|row| row.key.0.cmp(old.key())).is_ok()
                || pieces
                    .binary_search_by(|piece| piece.key.0.cmp(old.key()))
                    .is_ok()
        };
        stored
            .iter()
            .filter(|old| !is_replaced(old))
            .for_each(|old| self.remove(old));
        for row in rows.iter().take_while(|row| span.contains(row.key.0)) {
            // The scan has found all stored keys of the span, so the others need no lookup.
            match stored.binary_search_by(|old| old.key().cmp(row.key.0)) {
                Ok(at) => self.write_until(&stored[at], row.deadline, row.value.0),
                Err(_) => self.write_until(
                    &KeyLookup::new(user_row_key(row.key.0), None, 0),
                    row.deadline,
                    row.value.0,
                ),
            }
        }
        for piece in pieces.iter().take_while(|piece| span.contains(piece.key.0)) {
            self.write_piece(piece)?;
        }
        Ok(span.end.map(<[u8]>::to_vec))
    }
}

fn is_valid(write: &Write<'_>) -> bool {
    let span = write.span.as_span();
    let fits = |row: &Row<'_>| {
        span.contains(row.key.0)
            && row.value.0.len() as u64 <= VALUE_BYTES_MAX
            && row.deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX)
    };
    let are_valid = |rows: &[Row<'_>]| {
        rows.len() <= LOADED_KEYS_MAX
            && rows.is_sorted_by(|one, next| one.key < next.key)
            && rows.iter().all(fits)
    };
    !span.is_empty()
        && match &write.action {
            Action::Fence { version_min, .. } | Action::FenceFor { version_min, .. } => {
                *version_min <= VERSION_MIN_MAX
            }
            Action::Load { rows, .. } => are_valid(rows),
            Action::LoadCollections { rows, pieces, .. } => {
                let is_string =
                    |piece: &Piece<'_>| rows.binary_search_by_key(&piece.key.0, |row| row.key.0).is_ok();
                are_valid(rows) && pieces::are_valid(pieces, span) && !pieces.iter().any(is_string)
            }
            Action::Import(pieces) => pieces::are_valid(pieces, span),
            Action::Put(changes) => {
                let is_update = |change: &Change<'_>| matches!(&change.content, Content::Collection(change) if !change.is_new);
                mirror::are_valid(changes, span) && !changes.iter().any(is_update)
            }
            Action::Mirror {
                changes: Some(changes),
                ..
            } => mirror::are_valid(changes, span),
            Action::Stage(piece) => piece.key.0 == span.start && piece.keep_ms <= STAGED_KEPT_MS,
            Action::Adopt(adoption) => adoption.key.0 == span.start && adoption.is_valid(),
            _ => true,
        }
}

/// Adds `feed` to `span`. Keys that had no feed get their history from `version` onwards.
fn add_feed(spans: &mut Spans, span: Span<'_>, feed: &Feed, version: u64) -> Result<(), Refusal> {
    let before = feed_count(&spans.segments);
    spans.change(span, |segment| {
        if segment.feeds.is_empty() {
            segment.floor = version;
        }
        segment.feeds.retain(|other| other.name != feed.name);
        segment.feeds.push(feed.clone());
        segment.feeds.sort_by(|one, other| one.name.cmp(&other.name));
    });
    // A merge can exceed the limit, and the settings of an existing feed must still be changeable then.
    let fits = feed_count(&spans.segments) <= before.max(FEEDS_MAX);
    fits.then_some(()).ok_or(Refusal::TooMany)
}

fn feed_count(segments: &[Segment]) -> usize {
    let feeds = segments.iter().flat_map(|segment| &segment.feeds);
    feeds.map(|feed| &feed.name).collect::<BTreeSet<_>>().len()
}

fn remove_feed(spans: &mut Spans, span: Span<'_>, name: &str) -> Result<(), Refusal> {
    spans.change(span, |segment| {
        segment.feeds.retain(|feed| feed.name != name);
        if segment.feeds.is_empty() {
            segment.floor = 0;
        }
    });
    spans.oldest_ms = 0;
    Ok(())
}

/// Gives the fences of `restore` in `span` this state, or removes them if it is `None`.
fn set_fence(
    spans: &mut Spans,
    span: Span<'_>,
    restore: &str,
    state: Option<FenceState>,
) -> Result<(), Refusal> {
    spans.change(span, |segment| {
        if let Some(fence) = segment.fence.take_if(|fence| fence.restore == restore) {
            segment.fence = state.map(|state| Fence { state, ..fence });
        }
    });
    Ok(())
}
