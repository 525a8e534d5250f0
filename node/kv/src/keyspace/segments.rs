//! The list of the spans in one range that have a feed or a fence, and the row that stores it.

use crate::encoding::Slice;
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, FeedUsage, RangeStats, SpanSummary, State};
use crate::limits::{MERGE_GRACE_MS, TRIM_SLACK_MS_MIN};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The key of the internal row that holds a range's segments. The row is absent if it has none and no history.
pub const SPANS: &[u8] = &[0x00, 0x08];

/// An owned half-open interval of user keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpan {
    /// The inclusive lower bound.
    pub start: Vec<u8>,
    /// The exclusive upper bound, or `None` for the end of the key space.
    pub end: Option<Vec<u8>>,
}

impl KeySpan {
    /// Returns the span in its borrowed form.
    pub fn as_span(&self) -> Span<'_> {
        let start = &self.start[..];
        let end = self.end.as_deref();
        Span { start, end }
    }
}

impl From<Span<'_>> for KeySpan {
    fn from(span: Span<'_>) -> KeySpan {
        let start = span.start.to_vec();
        let end = span.end.map(<[u8]>::to_vec);
        KeySpan { start, end }
    }
}

/// The settings of a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feed {
    /// The name by which the feed is replaced or removed.
    pub name: String,
    /// The database that the operator named, or `None` for all. It has no effect.
    pub database: Option<u16>,
    /// The prefix that the operator named. It has no effect.
    pub prefix: Vec<u8>,
    /// The time for which a change is kept, in milliseconds.
    pub keep_ms: u64,
    /// The size of the range's history above which the oldest changes are deleted before that time.
    pub bytes_max: u64,
}

/// The fence of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The name of the restore.
    pub restore: String,
    /// The progress of the restore in the fenced segment.
    pub state: FenceState,
    /// The client's opaque description of its work, which is empty after an `Action::Fence`. The encoding of a
    /// segment cannot grow, so the row has the purposes at its end.
    #[serde(skip)]
    pub purpose: Vec<u8>,
}

/// The progress of a restore in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceState {
    /// The segment still has the keys that it had when it was fenced.
    Raised,
    /// The segment has the restored keys.
    Loaded,
    /// The restore was aborted, so the segment's keys may only be deleted.
    Aborted,
    /// The segment's only key has some pieces of its restored collection.
    Partial,
    /// The segment mirrors the keys of another server, and has reached this step (`spans/mirror.rs`).
    Mirroring(u64),
}

/// A span whose keys all have the same settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The keys.
    pub span: KeySpan,
    /// The feeds that cover the keys, ordered by name.
    pub feeds: Vec<Feed>,
    /// The history has every change of these keys with a higher version. It is 0 without feeds.
    pub floor: u64,
    /// The range's version when a merge added the border at the segment's start, or 0. Lower versions on the two
    /// sides of that border are unrelated.
    pub seam: u64,
    /// The fence of the restore that is loading the keys.
    pub fence: Option<Fence>,
}

impl Segment {
    /// Returns the part of the segment that lies within `span`, if there is one.
    pub(crate) fn within(&self, span: Span<'_>) -> Option<Segment> {
        let span: KeySpan = self.span.as_span().overlap(span)?.into();
        let seam = if span.start == self.span.start {
            self.seam
        } else {
            0
        };
        Some(Segment {
            span,
            seam,
            ..self.clone()
        })
    }

    /// Returns `true` if one floor can serve this segment and `next` from now on. That holds once both have been
    /// trimmed past the merge that made them neighbours.
    pub(crate) fn shares_versions_with(&self, next: &Segment) -> bool {
        self.feeds.is_empty() || next.seam <= self.floor.min(next.floor)
    }

    /// Returns `true` if `next` starts where this segment ends, and has the same feeds and the same fence.
    fn is_continued_by(&self, next: &Segment) -> bool {
        self.span.end.as_ref() == Some(&next.span.start)
            && self.feeds == next.feeds
            && self.fence == next.fence
    }
}

/// Returns the range's statistics as of the last finished batch.
pub fn range_stats<S: State + ?Sized>(state: &S) -> RangeStats {
    let counters = Counters::load(state);
    RangeStats {
        feeds: Spans::load(state, &counters).and_then(|spans| spans.usage()),
        ..counters.range_stats()
    }
}

/// The progress of rebuilding the index of the history after a split or a merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unindexed {
    /// The first history row that may be missing from the index.
    pub(crate) from: Vec<u8>,
    /// No change with a higher version is missing.
    pub(crate) version: u64,
}

/// The point of a flush in the history of a range (`flush.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushPoint {
    /// The keys that were locked for the flush, including those of other databases.
    pub span: KeySpan,
    /// The flushed databases.
    pub scope: super::database::FlushScope,
    /// The version that lies between the earlier changes of these keys and the deletions. No change has it.
    pub version: u64,
    /// The group clock at the flush.
    pub time_ms: u64,
    /// Whether the history has a change for each deleted key.
    pub is_recorded: bool,
    /// The ID of the flush, which is the same in all ranges.
    pub id: [u64; 3],
}

impl FlushPoint {
    /// Returns the point for the keys within `span`, if it has any.
    pub(crate) fn within(&self, span: Span<'_>) -> Option<FlushPoint> {
        let span = self.span.as_span().overlap(span)?.into();
        Some(FlushPoint { span, ..*self })
    }
}

/// The segments of one range, and the counters of its history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Spans {
    /// The segments in key order. They do not overlap, and each has a feed or a fence.
    pub(crate) segments: Vec<Segment>,
    /// The sum of the sizes in the rows of the history's index.
    pub(crate) bytes: u64,
    /// The time in the first row of that index, or 0 if the row must be examined soon.
    pub(crate) oldest_ms: u64,
    /// The time of the last merge that brought changes into the range.
    pub(crate) merged_ms: u64,
    pub(crate) unindexed: Option<Unindexed>,
    /// The points of the recent flushes, oldest first. If there are any, they end the row.
    #[serde(skip)]
    pub(crate) flushes: Vec<FlushPoint>,
}

impl Spans {
    /// Loads the row, unless `counters` show that the range has none.
    pub(crate) fn load<S: State + ?Sized>(state: &S, counters: &Counters) -> Option<Spans> {
        counters.spans.filter(|summary| summary.has_row)?;
        state.get(SPANS).map(|row| Spans::decode(&row))
    }

    pub(crate) fn decode(row: &[u8]) -> Spans {
        const CHECKED: &str = "rows are checked when they are read";
        let (mut spans, rest) = postcard::take_from_bytes::<Spans>(row).expect(CHECKED);
        if !rest.is_empty() {
            let (purposes, rest) = postcard::take_from_bytes::<Vec<Slice<'_>>>(rest).expect(CHECKED);
            if !rest.is_empty() {
                spans.flushes = postcard::from_bytes(rest).expect(CHECKED);
            }
            let fences = spans
                .segments
                .iter_mut()
                .filter_map(|segment| segment.fence.as_mut());
            for (fence, purpose) in fences.zip(purposes) {
                fence.purpose = purpose.0.to_vec();
            }
        }
        spans
    }

    /// Returns the purpose of each fenced segment. Returns `None` if all are empty, because the row must then
    /// equal the one that a replica of 0.1.3 writes.
    fn purposes(&self) -> Option<Vec<Slice<'_>>> {
        let fences = self.segments.iter().filter_map(|segment| segment.fence.as_ref());
        let purposes: Vec<Slice<'_>> = fences.map(|fence| Slice(&fence.purpose)).collect();
        let has_any = purposes.iter().any(|purpose| !purpose.0.is_empty());
        has_any.then_some(purposes)
    }

    fn encode(&self) -> Vec<u8> {
        let row = match self.purposes() {
            purposes if !self.flushes.is_empty() => {
                postcard::to_vec(&(self, purposes.unwrap_or_default(), &self.flushes))
            }
            Some(purposes) => postcard::to_vec(&(self, purposes)),
            None => postcard::to_vec(self),
        };
        row.expect("plain data always has a byte form")
    }

    /// Stores the row, or deletes it if `spans` is `None`.
    pub(crate) fn save<S: State + ?Sized>(spans: Option<&Spans>, state: &mut S) {
        match spans {
            Some(spans) => state.put(Bytes::from_static(SPANS), spans.encode().into()),
            None => state.delete(SPANS),
        }
    }

    /// Returns the size of the row in bytes, without the points of flushes.
    pub(crate) fn row_bytes(&self) -> usize {
        let bytes = match self.purposes() {
            Some(purposes) => postcard::serialized_size(&(self, purposes)),
            None => postcard::serialized_size(self),
        };
        bytes.expect("plain data always has a byte form")
    }

    /// Brings the summary in `counters` up to date.
    pub(crate) fn summarize(spans: Option<&Spans>, counters: &mut Counters) {
        if spans.is_some() || counters.spans.is_some() {
            counters.spans = Some(SpanSummary {
                has_row: spans.is_some(),
                has_fence: spans.is_some_and(|spans| spans.fenced(Span::ALL).is_some()),
                upkeep_due: spans.map_or(u64::MAX, |spans| spans.upkeep_due(counters.clock)),
                last_change: counters.last_change(),
            });
        }
    }

    /// Returns `true` if the range has neither segments nor history, so that it needs no row.
    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.bytes == 0 && self.unindexed.is_none()
    }

    /// Returns the range's feeds and the extent of its history, or `None` if it has neither.
    pub(crate) fn usage(&self) -> Option<FeedUsage> {
        let feeds = self.segments.iter().flat_map(|segment| &segment.feeds);
        let names: BTreeSet<&String> = feeds.map(|feed| &feed.name).collect();
        (self.bytes > 0 || !names.is_empty()).then(|| FeedUsage {
            names: names.into_iter().cloned().collect(),
            bytes: self.bytes,
            oldest_ms: (self.bytes > 0 && self.oldest_ms > 0).then_some(self.oldest_ms),
        })
    }

    /// Returns the time for which the range keeps a change, and the size limit of its history. All feeds of a
    /// range share one history, so the largest time and size among them apply.
    pub(crate) fn retention(&self, clock: u64) -> (u64, u64) {
        let feeds = self.segments.iter().flat_map(|segment| &segment.feeds);
        let (keep_ms, bytes_max) = feeds.fold((0, 0), |(ms, bytes), feed| {
            (feed.keep_ms.max(ms), feed.bytes_max.max(bytes))
        });
        // The changes that a merge has brought may be the newest and still have the lowest versions. They would
        // be deleted first, so their readers get some time.
        let is_merged_lately = self.merged_ms > 0 && clock.abs_diff(self.merged_ms) < MERGE_GRACE_MS;
        (keep_ms, bytes_max.saturating_mul(1 + u64::from(is_merged_lately)))
    }

    /// Returns the time at which the history needs an upkeep entry. It may exceed its limits by an eighth, so
    /// that one entry deletes many changes.
    pub(crate) fn upkeep_due(&self, clock: u64) -> u64 {
        let (keep_ms, bytes_max) = self.retention(clock);
        if self.unindexed.is_some() || self.bytes > bytes_max.saturating_add(bytes_max / 8) {
            0
        } else if self.bytes == 0 {
            u64::MAX
        } else if self.oldest_ms == 0 {
            0
        } else {
            let slack_ms = (keep_ms / 8).max(TRIM_SLACK_MS_MIN);
            self.oldest_ms.saturating_add(keep_ms).saturating_add(slack_ms)
        }
    }

    /// Returns the position of the segment that holds `key` and has a feed.
    pub(crate) fn feed_position(&self, key: &[u8]) -> Option<usize> {
        let at = self
            .segments
            .partition_point(|segment| segment.span.start[..] <= *key)
            .checked_sub(1)?;
        let segment = &self.segments[at];
        (segment.span.as_span().contains(key) && !segment.feeds.is_empty()).then_some(at)
    }

    /// Returns the segments that have a key in `span`.
    pub(crate) fn overlapping(&self, span: Span<'_>) -> impl Iterator<Item = &Segment> {
        let overlaps = move |segment: &&Segment| segment.span.as_span().overlap(span).is_some();
        self.segments.iter().filter(overlaps)
    }

    /// Returns `true` if every key of `span` lies in a segment for which `accept` returns `true`.
    pub(crate) fn covers(&self, span: Span<'_>, accept: impl Fn(&Segment) -> bool) -> bool {
        let mut next = Some(span.start);
        for segment in self.overlapping(span) {
            if next.is_some_and(|next| *next < segment.span.start[..]) || !accept(segment) {
                return false;
            }
            next = segment.span.end.as_deref();
        }
        next.is_none_or(|start| Span { start, ..span }.is_empty())
    }

    /// Returns the first key of the first fenced segment that has a key in `span`, and its fence.
    pub(crate) fn fenced(&self, span: Span<'_>) -> Option<(&[u8], &Fence)> {
        self.overlapping(span)
            .find_map(|segment| Some((&segment.span.start[..], segment.fence.as_ref()?)))
    }

    /// Returns `true` if `key` lies in a segment that mirrors another server.
    pub(crate) fn is_mirrored(&self, key: &[u8]) -> bool {
        let at = self
            .segments
            .partition_point(|segment| segment.span.start[..] <= *key);
        let segment = self.segments[..at]
            .last()
            .filter(|segment| segment.span.as_span().contains(key));
        matches!(
            segment.and_then(|segment| segment.fence.as_ref()),
            Some(Fence {
                state: FenceState::Mirroring(_),
                ..
            })
        )
    }

    /// Returns the spans of the fenced segments.
    pub(crate) fn fences(&self) -> impl Iterator<Item = Span<'_>> {
        let fenced = self.segments.iter().filter(|segment| segment.fence.is_some());
        fenced.map(|segment| segment.span.as_span())
    }

    /// Calls `change` for the settings of all keys in `span`, including those that have none yet.
    pub(crate) fn change(&mut self, span: Span<'_>, mut change: impl FnMut(&mut Segment)) {
        let mut inside = Vec::new();
        let mut next = Some(span.start.to_vec());
        let gap = |start: Option<Vec<u8>>, end: Option<&[u8]>| {
            let span = KeySpan {
                start: start?,
                end: end.map(<[u8]>::to_vec),
            };
            (!span.as_span().is_empty()).then(|| Segment {
                span,
                ..Segment::default()
            })
        };
        for segment in self.within(span) {
            inside.extend(gap(
                std::mem::replace(&mut next, segment.span.end.clone()),
                Some(&segment.span.start),
            ));
            inside.push(segment);
        }
        inside.extend(gap(next, span.end));
        inside.iter_mut().for_each(&mut change);
        let before = self.within(Span {
            start: &[],
            end: Some(span.start),
        });
        let after = span.end.map(|start| self.within(Span { start, end: None }));
        self.segments = [before, inside, after.unwrap_or_default()].concat();
        self.join(|first, second| first.floor == second.floor && first.shares_versions_with(second));
    }

    /// Returns the parts of the segments that lie within `span`.
    pub(crate) fn within(&self, span: Span<'_>) -> Vec<Segment> {
        self.segments
            .iter()
            .filter_map(|segment| segment.within(span))
            .collect()
    }

    /// Drops the segments without settings, and joins neighbours that have the same settings if `may_join`
    /// accepts them. The result has the higher floor.
    pub(crate) fn join(&mut self, may_join: impl Fn(&Segment, &Segment) -> bool) {
        self.segments
            .retain(|segment| !segment.feeds.is_empty() || segment.fence.is_some());
        self.segments.dedup_by(|next, last| {
            let joins = last.is_continued_by(next) && may_join(last, next);
            if joins {
                last.span.end = next.span.end.take();
                last.floor = last.floor.max(next.floor);
            }
            joins
        });
    }
}
