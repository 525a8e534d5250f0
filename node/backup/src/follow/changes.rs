//! Collects the last change of each key in one range, between a cursor and a cut. This module does no I/O.
//!
//! A feed delivers changes in the order of their versions, but a part needs them in the order of their keys. So
//! the changes of one range are held in memory.

#[cfg(test)]
mod tests;

use super::ExtendError;
use crate::error::{Error, ErrorKind};
use crate::format::{Record, State};
use bytes::Bytes;
use flotilla_client::Cursor;
use flotilla_client::protocol::spans::{Changes, Cut, CutRange, Effect, KeySpan, Position};
use std::collections::BTreeMap;

/// The changes of a span that lies within one range of a cut.
pub(super) struct RangeChanges<'a> {
    cursor: &'a Cursor,
    cut: &'a Cut,
    range: &'a CutRange,
    span: KeySpan,
    /// The positions for the next request. The list is empty when all changes have been read.
    request: Vec<Position>,
    last: BTreeMap<Bytes, Effect>,
}

impl<'a> RangeChanges<'a> {
    /// Prepares to read the changes of `span` after `cursor`, up to the version of `range`.
    pub(super) fn new(
        cursor: &'a Cursor,
        cut: &'a Cut,
        range: &'a CutRange,
        span: KeySpan,
    ) -> Result<Self, ExtendError> {
        let mut changes = RangeChanges {
            cursor,
            cut,
            range,
            span: span.clone(),
            request: Vec::new(),
            last: BTreeMap::new(),
        };
        changes.continue_with(Some(span))?;
        Ok(changes)
    }

    /// Returns the node that led the range at the cut.
    pub(super) fn node(&self) -> u64 {
        self.range.node
    }

    /// Returns the positions for the next request, or `None` if all changes have been read.
    pub(super) fn request(&self) -> Option<&[Position]> {
        Some(&self.request[..]).filter(|request| !request.is_empty())
    }

    /// Adds the response to [`RangeChanges::request`], and returns the size of its keys and values.
    pub(super) fn apply(&mut self, page: Changes) -> Result<u64, ExtendError> {
        let (target, mut bytes) = (self.range.position.version, 0);
        for event in page.events {
            bytes += event.key.len() as u64;
            if let Effect::Put { value, .. } = &event.effect {
                bytes += value.len() as u64;
            }
            if event.version <= target {
                self.last.insert(event.key, event.effect);
            }
        }
        if page.is_current || page.version >= target {
            self.continue_with(self.span.after(page.end))?;
            return Ok(bytes);
        }
        // If the range has split, the page covers only a part of the request. The rest is read again from the
        // cursor afterwards, which ends with the same last changes.
        let covered = KeySpan {
            start: Bytes::new(),
            end: page.end,
        };
        let advance = |position: &Position| {
            Some(Position {
                span: position.span.overlap(&covered)?,
                version: position.version.max(page.version),
            })
        };
        self.request = self.request.iter().filter_map(advance).collect();
        match self.request.is_empty() {
            true => Err(Error::new(
                ErrorKind::Failed,
                "a page of changes covers none of the requested keys",
            )
            .into()),
            false => Ok(bytes),
        }
    }

    /// Prepares the request for the first keys of `rest` whose version has changed.
    fn continue_with(&mut self, mut rest: Option<KeySpan>) -> Result<(), ExtendError> {
        let target = self.range.position.version;
        while let Some(span) = rest {
            self.request = self.cursor.request_within(&span);
            let starts_in_place = self
                .request
                .first()
                .is_some_and(|first| first.span.start == span.start);
            let Some(last) = self.request.last().filter(|_| starts_in_place) else {
                return Err(ExtendError::Broken(
                    "the last backup has no position for some keys".to_owned(),
                ));
            };
            if self.request.iter().any(|position| position.version > target) {
                return Err(ExtendError::Broken(
                    "the cluster has returned to a state before the last backup".to_owned(),
                ));
            }
            if self.request.iter().any(|position| position.version < target) {
                return Ok(());
            }
            rest = span.after(last.span.end.clone());
        }
        self.request.clear();
        Ok(())
    }

    /// Returns the state of each changed key at the cut, in key order.
    pub(super) fn into_records(mut self) -> Result<Vec<Record>, Error> {
        let first = self
            .cut
            .pending
            .partition_point(|event| event.key < self.span.start);
        for event in self.cut.pending[first..]
            .iter()
            .take_while(|event| self.span.contains(&event.key))
        {
            self.last.insert(event.key.clone(), event.effect.clone());
        }
        let record = |(key, effect)| Ok(Record::of_stored_key(&key, state(self.cut, self.range, effect)?));
        self.last.into_iter().map(record).collect()
    }
}

/// Returns the state at the cut of a key in `range` whose last change had `effect`.
fn state(cut: &Cut, range: &CutRange, effect: Effect) -> Result<State, Error> {
    match effect {
        Effect::Put { value, deadline } if deadline.is_none_or(|deadline| deadline > range.time_ms) => {
            let deadline = deadline.map(|deadline| cut.deadline(range, deadline));
            Ok(State::String { value, deadline })
        }
        Effect::Put { .. } | Effect::Deleted | Effect::Expired => Ok(State::Deleted),
        _ => Err(Error::new(
            ErrorKind::NewerFormat,
            "the feed has a kind of change that this version cannot store",
        )
        .with_hint("run the command with the version of the nodes")),
    }
}
