//! The positions and the changes of a backlog. This module sends no requests.

use super::{ExtendError, Interval, Lane, NO_TARGET, QUIET_RANGES_PER_ROUND, cursor_of, gaps};
use crate::cut::Scope;
use crate::error::{Error, ErrorKind, Result};
use crate::merge::ChangeSet;
use crate::span_set::SpanSet;
use flotilla_client::Cursor;
use flotilla_client::protocol::spans::{Changes, Cut, KeyEvent, KeySpan, Position};
use std::mem::{replace, take};

/// The changes between the last sealed cut and a cursor.
pub(super) struct State {
    /// The keys of the scope, divided by range as far as the borders are known.
    pub(super) lanes: Vec<Lane>,
    scope: Scope,
    /// The changes so far. It may also hold outdated changes of lost keys, until it is sealed.
    open: Interval,
    /// The error that has left `open` incomplete.
    failure: Option<Error>,
}

impl Interval {
    /// Returns an interval without changes. The keys of `scope` that have no position in `start` are lost.
    fn empty(scope: &Scope, start: Cursor) -> Interval {
        Interval {
            lost: SpanSet::from_iter(start.spans()).complement(&scope.spans()),
            changes: ChangeSet::default(),
            end: start.clone(),
            start,
        }
    }
}

impl State {
    /// Returns a state with one lane for each position of `cursor`. The other keys are lost, so they need no
    /// lane.
    pub(super) fn new(scope: &Scope, cursor: Cursor) -> State {
        let lane = |position: &Position| Lane {
            span: position.span.clone(),
            node: None,
            target: NO_TARGET,
        };
        State {
            lanes: cursor.positions().iter().map(lane).collect(),
            scope: scope.clone(),
            open: Interval::empty(scope, cursor),
            failure: None,
        }
    }

    /// Fails if some changes could not be kept.
    pub(super) fn check(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Returns the lost keys that `cut` covers.
    pub(super) fn lost_within(&self, cut: &Cut) -> SpanSet {
        gaps(cut, &self.scope).complement(self.open.lost.spans())
    }

    pub(super) fn lose(&mut self, keys: &SpanSet) {
        for span in keys.spans() {
            self.open.lost.insert(span.clone());
        }
    }

    /// Returns the `busy` lanes, and the next quiet ones from the index `turn` on. Advances `turn` past those.
    pub(super) fn due_lanes(&self, busy: &SpanSet, turn: &mut usize) -> Vec<Lane> {
        let count = self.lanes.len().max(1);
        let first = replace(turn, (*turn + QUIET_RANGES_PER_ROUND) % count) % count;
        let is_due = |(at, lane): &(usize, &Lane)| {
            (at + count - first) % count < QUIET_RANGES_PER_ROUND || busy.contains(&lane.span.start)
        };
        let due = self.lanes.iter().enumerate().filter(is_due);
        due.map(|(_, lane)| lane.clone()).collect()
    }

    /// Returns the positions for the first keys of `span` that are neither lost nor at the version `target`. The list
    /// is empty if there are none.
    pub(super) fn request(&self, span: &KeySpan, target: u64) -> Result<Vec<Position>, ExtendError> {
        self.check()?;
        for part in self.open.lost.outside(span) {
            let mut rest = Some(part);
            while let Some(span) = rest {
                let request = self.open.end.request_within(&span);
                if request.iter().any(|position| position.version > target) {
                    let why = "the cluster has returned to a state before the last backup";
                    return Err(ExtendError::Broken(why.to_owned()));
                }
                if request.iter().any(|position| position.version < target) {
                    return Ok(request);
                }
                rest = span.after(request.last().and_then(|last| last.span.end.clone()));
            }
        }
        Ok(Vec::new())
    }

    /// Adds the changes up to `target` from the response to `request`, which is `None` if the feed no longer has them.
    /// Returns the part of `span` that is still to be read.
    pub(super) async fn apply(
        &mut self,
        span: &KeySpan,
        request: &[Position],
        page: Option<Changes>,
        target: u64,
    ) -> Result<Option<KeySpan>> {
        let requested = KeySpan {
            start: request[0].span.start.clone(),
            end: request[request.len() - 1].span.end.clone(),
        };
        let Some(page) = page else {
            let rest = span.after(requested.end.clone());
            self.open.lost.insert(requested);
            return Ok(rest);
        };
        let covered = KeySpan {
            end: page.end,
            ..requested.clone()
        }
        .overlap(&requested);
        let is_behind = page.is_current && page.version < target && target != NO_TARGET;
        let Some(covered) = covered.filter(|_| !is_behind) else {
            return Err(Error::new(
                ErrorKind::Failed,
                "a page of changes does not match its request",
            ));
        };
        let mut events = page.events;
        events.retain(|event| event.version <= target);
        self.push(events).await?;
        self.open
            .end
            .advance(&covered.start, covered.end.as_deref(), page.version.min(target));
        Ok(if page.is_current || page.version >= target {
            span.after(covered.end)
        } else {
            span.after(Some(covered.start))
        })
    }

    /// Returns the changes up to `cut`, and continues at the positions of that cut.
    pub(super) async fn seal(&mut self, cut: &Cut) -> Result<Interval> {
        self.check()?;
        let gaps = gaps(cut, &self.scope);
        let lost = self.lost_within(cut);
        let mut end = cursor_of(cut, &self.scope);
        let unchanged = self.open.lost.complement(gaps.spans());
        for position in self.open.start.positions() {
            for span in unchanged.inside(&position.span) {
                end.advance(&span.start, span.end.as_deref(), position.version);
            }
        }
        let omitted: SpanSet = gaps.spans().iter().chain(lost.spans()).cloned().collect();
        if !omitted.is_empty() {
            let all = take(&mut self.open.changes);
            self.failure = self.open.changes.append(all, &omitted).await.err();
            self.check()?;
        }
        // The feed delivers the pending changes again after the cut, which does no harm.
        let pending = cut.pending.iter().filter(|event| !omitted.contains(&event.key));
        self.push(pending.cloned().collect()).await?;
        let sealed = replace(&mut self.open, Interval::empty(&self.scope, end.clone()));
        Ok(Interval { end, lost, ..sealed })
    }

    /// Puts the last sealed interval before the changes that have arrived since.
    pub(super) async fn put_back(&mut self, interval: Interval) {
        let newer = replace(&mut self.open, interval);
        self.open.end = newer.end;
        self.lose(&newer.lost);
        if let Err(error) = self.open.changes.append(newer.changes, &self.open.lost).await {
            self.failure = Some(error);
        }
    }

    async fn push(&mut self, events: Vec<KeyEvent>) -> Result<()> {
        for event in events {
            if let Err(error) = self.open.changes.push(event).await {
                self.failure = Some(error);
                break;
            }
        }
        self.check()
    }
}
