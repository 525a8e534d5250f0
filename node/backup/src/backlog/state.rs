//! The positions and the changes of a backlog. This module sends no requests.

use super::{ExtendError, Interval, Lane, NO_TARGET, Page, QUIET_RANGES_PER_ROUND, cursor_of, gaps};
use crate::cut::{Scope, key_spans};
use crate::error::{Error, ErrorKind, Result};
use crate::merge::ChangeSet;
use crate::span_set::SpanSet;
use flotilla_client::Cursor;
use flotilla_client::internal::protocol::spans::{Changes, Cut, FlushPoint, KeyEvent, KeySpan, Position};
use flotilla_kv::database::{FlushScope, TenantId};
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
    /// Whether a flush of keys in the scope needs a backup of its own.
    pub(super) stops_at_flushes: bool,
    /// The flushes that positions have reached, and may not pass yet. Their spans do not overlap.
    stops: Vec<FlushPoint>,
    /// The keys of `stops`.
    stopped: SpanSet,
}

impl Interval {
    /// Returns an interval without changes. The keys of `scope` that have no position in `start` are lost.
    fn empty(scope: &Scope, start: Cursor) -> Interval {
        Interval {
            lost: SpanSet::from_iter(start.spans()).complement(&scope.spans()),
            changes: ChangeSet::default(),
            end: start.clone(),
            last_change_ms: 0,
            start,
        }
    }
}

/// Returns the keys of `spans` that belong to the database that `point` has flushed.
fn flushed_within(point: &FlushPoint, spans: &[KeySpan]) -> SpanSet {
    let scope = FlushScope {
        tenant: TenantId(point.tenant),
        number: point.database,
    };
    let flushed = key_spans(scope.spans());
    let both = flushed
        .iter()
        .flat_map(|flushed| spans.iter().filter_map(|span| span.overlap(flushed)));
    both.collect()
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
            stops_at_flushes: false,
            stops: Vec::new(),
            stopped: SpanSet::default(),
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

    pub(super) fn has_stopped(&self) -> bool {
        !self.stops.is_empty()
    }

    /// Returns the flushes at which keys of `cut` have stopped before they reached it.
    pub(super) fn stops_before(&self, cut: &Cut) -> Vec<FlushPoint> {
        let is_before = |point: &&FlushPoint| {
            let mut positions = cut.ranges.iter().map(|range| &range.position);
            positions.any(|position| {
                point.version <= position.version && position.span.overlap(&point.span).is_some()
            })
        };
        self.stops.iter().filter(is_before).cloned().collect()
    }

    /// Moves the positions that have reached one of `points` beyond it. Forgets all stops, because the next requests
    /// find the remaining ones again.
    pub(super) fn pass(&mut self, points: &[FlushPoint]) {
        self.stops.clear();
        self.stopped = SpanSet::default();
        points.iter().for_each(|point| self.pass_one(point));
    }

    fn pass_one(&mut self, point: &FlushPoint) {
        // A seal returns fenced keys to their earlier positions, whose changes must not be skipped.
        let positions = self.open.end.positions().iter();
        let reached = positions.filter(|position| position.version + 1 == point.version);
        let reached: Vec<KeySpan> = reached
            .filter_map(|position| position.span.overlap(&point.span))
            .collect();
        for span in reached {
            self.open
                .end
                .advance(&span.start, span.end.as_deref(), point.version);
            if !point.is_recorded {
                self.lose(&flushed_within(point, &[span]));
            }
        }
    }

    /// Handles the response to `request` as `apply` does, but also if it reports a flush.
    pub(super) async fn take(
        &mut self,
        span: &KeySpan,
        request: &[Position],
        page: Page,
        target: u64,
    ) -> Result<Option<KeySpan>> {
        let point = match page {
            Page::Changes(changes) => return self.apply(span, request, changes, target).await,
            Page::Flush(point) => point,
        };
        let has_reached = |position: &Position| {
            position.version.checked_add(1) == Some(point.version)
                && position.span.overlap(&point.span).as_ref() == Some(&point.span)
        };
        if !request.iter().any(has_reached) {
            return Err(Error::new(
                ErrorKind::Failed,
                "a flush does not match its request",
            ));
        }
        let needs_backup = self.stops_at_flushes && !flushed_within(&point, &self.scope.spans()).is_empty();
        if needs_backup || point.version > target {
            self.stopped.insert(point.span.clone());
            self.stops.push(point);
        } else {
            self.pass_one(&point);
        }
        Ok(Some(span.clone()))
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

    /// Returns the positions for the first keys of `span` that are not lost, stopped or at the version `target`. The
    /// list is empty if there are none.
    pub(super) fn request(&self, span: &KeySpan, target: u64) -> Result<Vec<Position>, ExtendError> {
        self.check()?;
        let known = self.open.lost.outside(span);
        for part in known.iter().flat_map(|part| self.stopped.outside(part)) {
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
        self.pass(&[]);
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
        self.open.last_change_ms = self.open.last_change_ms.max(newer.last_change_ms);
        self.lose(&newer.lost);
        if let Err(error) = self.open.changes.append(newer.changes, &self.open.lost).await {
            self.failure = Some(error);
        }
    }

    async fn push(&mut self, events: Vec<KeyEvent>) -> Result<()> {
        for event in events {
            self.open.last_change_ms = self.open.last_change_ms.max(event.time_ms);
            if let Err(error) = self.open.changes.push(event).await {
                self.failure = Some(error);
                break;
            }
        }
        self.check()
    }
}
