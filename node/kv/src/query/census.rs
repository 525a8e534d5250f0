//! The query that counts, lists or samples the keys of one database in one range, for DBSIZE, KEYS and RANDOMKEY.
//!
//! A range knows how many keys it holds, but not in which databases they are. So a count scans the database's keys, or it
//! scans the other keys and subtracts them from the total, whichever ends first. Both numbers come from one state of the
//! range, so writes to other databases cannot change the result.
//!
//! A census examines more keys than a page of a scan does, so that most databases need one query, which is atomic. A count or
//! a list can also be a step of a transaction, so its results and its limits must never change. If such a step would be
//! incomplete, it rejects the whole transaction with `NeedsProgram`. A program accepts no span, so nothing is changed.

use super::{AdvanceClock, Bounds, OF_A_READ, Reader, Scan};
use crate::answer::{self, Failure, Page};
use crate::collection::Random;
use crate::database;
use crate::encoding::Slice;
use crate::keyspace::rows::key_rows;
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, State, user_key};
use crate::limits::{CENSUS_BYTES_MAX, CENSUS_KEYS_MAX, DIVIDED_SPANS_MAX, SCAN_EXAMINED_MAX};
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

/// The limits of the successive tries of a count. They grow, so that the cost follows the smaller side.
const COUNT_LIMITS: [u32; 3] = [256, SCAN_EXAMINED_MAX, CENSUS_KEYS_MAX];
/// The maximum number of parts into which a span is divided.
const PARTS_MAX: usize = 16;
/// The number of keys up to which such a part is counted. Large rows lower it.
const PART_KEYS_MAX: u32 = 16;
/// The number of row bytes that a count may read for each key of its limit.
const BYTES_PER_KEY: usize = CENSUS_BYTES_MAX / CENSUS_KEYS_MAX as usize;

const OF_A_LIST: Bounds = Bounds {
    examined: CENSUS_KEYS_MAX,
    looked: CENSUS_BYTES_MAX,
    ..OF_A_READ
};

/// A query about those keys of a span that belong to one database and to the range that holds the span's start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Census<'a> {
    /// The inclusive lower bound of the span.
    #[serde(borrow)]
    pub start: Slice<'a>,
    /// The exclusive upper bound of the span, or `None` for the end of the key space.
    pub end: Option<Slice<'a>>,
    /// The database.
    pub database: database::DatabaseId,
    /// Whether the query waits until no key of the span is locked. Otherwise it waits only for the locks that exist at
    /// its arrival, which delays no transaction, but may show a part of one.
    pub is_isolated: bool,
    /// The result that the query computes.
    pub task: CensusTask<'a>,
}

/// The result that a [`Census`] computes. New variants must be appended, because their order defines the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CensusTask<'a> {
    /// Counts the keys, including expired keys that are not purged yet. Answers as `Query::Weigh` does, with a size of 0.
    Count,
    /// Answers `Integer` with the number of keys if that is cheap to find, and otherwise with that of the whole range.
    Estimate,
    /// Lists the keys that match a glob pattern. Answers `Page`.
    List(#[serde(borrow)] Slice<'a>),
    /// Divides spans by the first byte in which their keys differ, and describes each part that has keys.
    ///
    /// Answers `Tree` with `Pairs`. A part with few keys is their number and a random one of them. Any other part is
    /// its inclusive start and its exclusive end.
    Divide {
        /// The starts and ends of up to `limits::DIVIDED_SPANS_MAX` earlier parts, or none for the whole span.
        spans: Vec<(Slice<'a>, Slice<'a>)>,
        /// The seed of the random choices.
        seed: u64,
    },
}

/// The result of a count that may have stopped at a limit.
struct PartialCount {
    keys: u64,
    /// The first key that is not counted, or `None` if the count is complete.
    next: Option<Bytes>,
}

impl<S: State + ?Sized> Reader<'_, S> {
    pub(super) fn census(&self, census: &Census<'_>, counters: &Counters) -> Result<Bytes, AdvanceClock> {
        let (goes_on, end) = self.span.cut(census.end.map(|end| end.0));
        let goes_on = goes_on.map(Bytes::copy_from_slice);
        let start = census.start.0;
        let database = database::spans(census.database);
        let own: Vec<Span<'_>> = database
            .iter()
            .map(Span::from)
            .filter_map(|span| span.overlap(Span { start, end }))
            .collect();
        let is_step = self.bounds.is_step;
        let rejected = || Ok(answer::failed(Failure::NeedsProgram));
        Ok(match &census.task {
            CensusTask::Count => {
                let count = self.count(&own, counters, &COUNT_LIMITS);
                let next = count.next.or(goes_on);
                if is_step && next.is_some() {
                    return rejected();
                }
                super::weighed(count.keys, 0, next)
            }
            CensusTask::Estimate | CensusTask::Divide { .. } if is_step => return rejected(),
            // A step reads whole values, which the limits of a list do not cover.
            CensusTask::List(_) if is_step && self.count_up_to(&own, CENSUS_KEYS_MAX).next.is_some() => {
                return rejected();
            }
            CensusTask::Estimate => {
                let count = self.count(&own, counters, &COUNT_LIMITS[..2]);
                let keys = count.next.map_or(count.keys, |_| counters.keys.max(count.keys));
                // The caller does not know that the range has split, and must not take the span for empty.
                answer::integer(keys.max(goes_on.is_some().into()).cast_signed())
            }
            CensusTask::List(pattern) => {
                let mut page = self.list(&own, *pattern)?;
                page.next = page.next.or(goes_on);
                if is_step && page.next.is_some() {
                    return rejected();
                }
                answer::page(&page)
            }
            CensusTask::Divide { spans, seed } => answer::tree(&self.divide_all(own, spans, *seed)?),
        })
    }

    /// Counts the keys in the spans `own`. The count is partial if they and the range's other keys both exceed the last
    /// of the `limits`.
    fn count(&self, own: &[Span<'_>], counters: &Counters, limits: &[u32]) -> PartialCount {
        let mut others = Vec::new();
        let mut from = Some(self.span.start);
        for span in own {
            let end = Some(span.start);
            others.extend(from.map(|start| Span { start, end }));
            from = span.end;
        }
        others.extend(from.map(|start| Span { start, ..self.span }));
        let total = counters.uncounted.is_none().then_some(counters.keys);
        let mut count = PartialCount { keys: 0, next: None };
        for &limit in limits {
            if let Some(total) = total
                && let PartialCount { keys, next: None } = self.count_up_to(&others, limit)
            {
                // The counters appear absent while they are loaded from the disk.
                let keys = total.saturating_sub(keys);
                return PartialCount { keys, next: None };
            }
            count = self.count_up_to(own, limit);
            if count.next.is_none() {
                break;
            }
        }
        count
    }

    /// Counts the keys in `spans` until there are `limit` of them, or fewer if their rows are large.
    fn count_up_to(&self, spans: &[Span<'_>], limit: u32) -> PartialCount {
        let mut count = PartialCount { keys: 0, next: None };
        let mut bytes = 0;
        for span in spans {
            self.visit_keys(*span, |key, head_bytes| {
                if count.keys == u64::from(limit) || bytes >= limit as usize * BYTES_PER_KEY {
                    count.next = Some(Bytes::copy_from_slice(key));
                    return ControlFlow::Break(());
                }
                count.keys += 1;
                bytes += key.len() + head_bytes;
                ControlFlow::Continue(())
            });
            if count.next.is_some() {
                break;
            }
        }
        count
    }

    /// Visits the stored keys of `span` in order, each with the size of its head.
    fn visit_keys(&self, span: Span<'_>, mut visit: impl FnMut(&[u8], usize) -> ControlFlow<()>) {
        if span.is_empty() {
            return;
        }
        let (start, end) = key_rows(span);
        self.state.scan_heads(
            Bound::Included(&start),
            Bound::Excluded(&end),
            &mut |row, head, _| visit(user_key(row).expect("only user rows lie in a span"), head.len()),
        );
    }

    fn list(&self, own: &[Span<'_>], pattern: Slice<'_>) -> Result<Page, AdvanceClock> {
        let reader = Reader {
            bounds: &OF_A_LIST,
            ..*self
        };
        let mut list = Page::default();
        for span in own {
            let scan = Scan {
                start: Slice(span.start),
                end: span.end.map(Slice),
                pattern: Some(pattern),
                examine: CENSUS_KEYS_MAX,
                values: false,
            };
            let page = reader.scan(&scan, |_| true)?;
            list.rows.extend(page.rows);
            list.next = page.next;
            if list.next.is_some() {
                break;
            }
        }
        Ok(list)
    }

    /// Runs [`CensusTask::Divide`] for the keys in the spans `own`.
    fn divide_all<'k>(
        &self,
        own: Vec<Span<'k>>,
        parts: &[(Slice<'k>, Slice<'k>)],
        seed: u64,
    ) -> Result<Tree, AdvanceClock> {
        let spans = if parts.is_empty() {
            own
        } else {
            // The range may have split since it has described the parts.
            let clip = |(start, end): &(Slice<'k>, Slice<'k>)| {
                own.iter()
                    .find_map(|own| own.overlap(Span::new(*start, Some(*end))))
            };
            parts.iter().take(DIVIDED_SPANS_MAX).filter_map(clip).collect()
        };
        let mut random = Random(seed);
        let mut pairs = Vec::new();
        for (first, last) in spans.into_iter().filter_map(|span| self.outer_keys(span)) {
            let borders = borders(&first, &last);
            for (start, end) in borders.iter().zip(&borders[1..]) {
                pairs.extend(self.describe_part(start, end, &mut random)?);
            }
        }
        Ok(Tree::Pairs(pairs))
    }

    /// Returns the first and the last stored key of `span`, or `None` if it has none.
    fn outer_keys(&self, span: Span<'_>) -> Option<(Bytes, Bytes)> {
        let mut first = None;
        self.visit_keys(span, |key, _| {
            first = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        });
        let mut last = None;
        let (start, end) = key_rows(span);
        self.state
            .scan_back(Bound::Included(&start), Bound::Excluded(&end), &mut |row, _| {
                last = user_key(row).map(Bytes::copy_from_slice);
                ControlFlow::Break(())
            });
        first.zip(last)
    }

    /// Returns the pair that describes the part from `start` to `end`, or `None` if it has no keys, or if the chosen key
    /// has expired.
    fn describe_part(
        &self,
        start: &Bytes,
        end: &Bytes,
        random: &mut Random,
    ) -> Result<Option<(Tree, Tree)>, AdvanceClock> {
        let span = Span::new(Slice(start), Some(Slice(end)));
        let mut keys = Vec::new();
        let mut bytes = 0;
        let mut is_large = false;
        self.visit_keys(span, |key, head_bytes| {
            // A part with one key is always small, so that dividing ends.
            is_large = keys.len() == PART_KEYS_MAX as usize
                || bytes >= CENSUS_BYTES_MAX / (DIVIDED_SPANS_MAX * PARTS_MAX);
            if is_large {
                return ControlFlow::Break(());
            }
            bytes += key.len() + head_bytes;
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        if is_large {
            return Ok(Some((start.clone().into(), end.clone().into())));
        } else if keys.is_empty() {
            return Ok(None);
        }
        let count = keys.len() as u64;
        let key = keys.swap_remove(random.below(count) as usize);
        let is_live = self.head(&key, &mut 0)?.is_some();
        Ok(is_live.then(|| (Tree::count(count), key.into())))
    }
}

/// Returns the ascending borders of the parts of the keys from `first` to `last`, including the outer borders. If those
/// two keys differ, they lie in different parts.
fn borders(first: &Bytes, last: &Bytes) -> Vec<Bytes> {
    let common = first
        .iter()
        .zip(last)
        .take_while(|(one, other)| one == other)
        .count();
    // The end of a key sorts before every byte, so it has the value 0.
    let [low, high] = [first, last].map(|key| key.get(common).map_or(0, |byte| usize::from(*byte) + 1));
    let step = (high.saturating_sub(low) + 1).div_ceil(PARTS_MAX);
    let inner = (low + step..=high).step_by(step);
    let mut borders = vec![first.clone()];
    borders.extend(inner.map(|value| Bytes::from([&last[..common], &[(value - 1) as u8]].concat())));
    borders.push([&last[..], &[0]].concat().into());
    borders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_key_lie_in_different_parts() {
        let keys: [&[u8]; 7] = [b"", b"\0", b"a", b"a\0", b"a\0\0", b"a\xff", b"\xff"];
        let keys = keys.map(Bytes::from_static);
        for (at, first) in keys.iter().enumerate() {
            assert_eq!(borders(first, first).len(), 2);
            for last in &keys[at + 1..] {
                let borders = borders(first, last);
                assert!(borders.is_sorted_by(|one, other| one < other), "{borders:?}");
                assert!((3..=PARTS_MAX + 1).contains(&borders.len()), "{borders:?}");
                assert!(borders[1] <= last, "{borders:?}");
            }
        }
    }
}
