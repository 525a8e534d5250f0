//! Measures one range by database and by prefix, and reads only a limited amount of it.
//!
//! A range that fits into its budget is read completely, so small data sets get exact figures. In a larger one, the
//! walk reads a page of keys, skips to the end of their prefix, and reads the next page there. It never skips beyond
//! the end of a database, or beyond a *stop*. The stops are spread evenly over the range's bytes, so they reveal a
//! large prefix even among keys that have none, or that each have their own.
//!
//! The store estimates the skipped keys from its catalogue. Those figures include deleted rows and are affected by
//! compression, so they serve only as weights. The range counts its keys and bytes exactly, and the part of these
//! totals that the pages do not explain is divided by the weights.
//!
//! A large collection fills whole parts of the store's runs, and a string of a MiB or more on the disk gets a part of
//! its own, so the catalogue also names such keys. A smaller key is found only if a page happens to include it.

use super::report::{KeySize, Size, Sums};
use flotilla_client::internal::protocol::spans::prefix_end;
use flotilla_kv::Span;
use flotilla_kv::database::{self, DatabaseId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use store_redb::internal::Aborted;

/// The part of a range's budget that pays for one stop, in bytes.
const BYTES_PER_STOP: usize = 512 << 10;
/// The least and the greatest number of stops in a range.
const STOPS_MIN: usize = 2;
const STOPS_MAX: usize = 64;
/// The largest size of a single row that is taken as typical of the keys after it, in bytes.
const LONE_ROW_BYTES_MAX: u64 = 4096;

/// The rows of one range at one moment. All keys are user keys in their stored form.
pub(super) trait RangeRows {
    /// Returns the size of the whole range, or `None` while the range recounts it.
    fn totals(&self) -> Result<Option<Size>, Aborted>;
    /// Visits the keys in `span` until about `bytes_max` are read. Returns the key at which to continue, if any.
    fn scan(
        &self,
        span: Span<'_>,
        bytes_max: usize,
        visit: &mut dyn FnMut(&[u8], KeySize),
    ) -> Result<Option<Vec<u8>>, Aborted>;
    /// Estimates the stored rows of the keys in `span`.
    fn stored(&self, span: Span<'_>) -> Result<Stored, Aborted>;
    /// Returns samples of the rows in `span`, in any order.
    fn samples(&self, span: Span<'_>) -> Result<Vec<Sample>, Aborted>;
}

/// The store's estimate of some keys. It includes deleted rows, and its sizes may be compressed ones.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stored {
    /// The number and the size of the keys' own rows.
    pub(super) rows: Size,
    /// The size of the member rows of their collections, in bytes.
    pub(super) member_bytes: u64,
}

/// The size of some consecutive rows, with the key to which the first one belongs.
pub(super) struct Sample {
    pub(super) key: Vec<u8>,
    pub(super) bytes: u64,
}

/// Keys of one database that the walk has skipped.
struct Gap {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    /// The prefix of all these keys, if they are known to have one.
    prefix: Option<Vec<u8>>,
    /// The presumed size of these keys, in proportion to the other gaps.
    weight: Size,
    /// The part of the weight's bytes that these keys have even if none of them is large.
    ordinary_bytes: u64,
}

impl Gap {
    fn span(&self) -> Span<'_> {
        Span {
            start: &self.start,
            end: self.end.as_deref(),
        }
    }
}

/// The last keys of a page that have the same database and prefix.
#[derive(Default)]
struct Tail {
    database: DatabaseId,
    prefix: Option<Vec<u8>>,
    /// The number of these keys, and the size of their own rows.
    rows: Size,
    /// The size of the largest of these rows, in bytes.
    largest_bytes: u64,
}

impl Tail {
    /// Returns the typical size of these rows, or `None` if there are none. The largest is left out, because one
    /// large string would otherwise multiply the weight of the next gap.
    fn typical_bytes(&self) -> Option<u64> {
        match self.rows.keys {
            0 => None,
            1 => Some(self.rows.bytes.min(LONE_ROW_BYTES_MAX)),
            keys => Some((self.rows.bytes - self.largest_bytes) / (keys - 1)),
        }
    }

    /// Returns `true` if `key`, whose prefix is `prefix`, belongs with these keys.
    fn continues_at(&self, key: &[u8], prefix: Option<&[u8]>) -> bool {
        self.database == database::split(key).0 && self.prefix.as_deref() == prefix
    }
}

/// The measurement of one range.
struct Walk<'a> {
    rows: &'a dyn RangeRows,
    /// The keys of the range that are to be measured.
    scope: Span<'a>,
    sums: &'a mut Sums,
    /// The size of the keys that were read.
    read: Size,
    gaps: Vec<Gap>,
}

/// Adds the keys in `scope` to `sums`, and reads about `budget` bytes for that. `scope` must lie within the range's
/// `bounds`.
pub(super) fn measure(
    rows: &dyn RangeRows,
    bounds: Span<'_>,
    scope: Span<'_>,
    budget: usize,
    sums: &mut Sums,
) -> Result<(), Aborted> {
    let totals = rows.totals()?;
    if totals.is_some_and(|totals| totals.keys == 0) {
        return Ok(());
    }
    let mut walk = Walk {
        rows,
        scope,
        sums,
        read: Size::default(),
        gaps: Vec::new(),
    };
    let Some(first) = walk.read_page(scope.start, budget / 2)? else {
        return Ok(());
    };
    let count = (budget / BYTES_PER_STOP).clamp(STOPS_MIN, STOPS_MAX);
    let mut samples = rows.samples(Span {
        start: &first.0,
        end: scope.end,
    })?;
    samples.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    // Each stop takes one page, and about as many again may begin where a prefix ends.
    walk.skim(first, &stops(&samples, count), count, budget / 4 / count)?;
    walk.read_large_keys(&samples, count)?;
    let scales = match totals {
        Some(totals) if scope == bounds => walk.scales_for(totals),
        // The totals cover more than the scope, so they show only which share of the stored rows is not deleted.
        Some(totals) => [ratio(totals.keys, rows.stored(bounds)?.rows.keys).min(1.0); 2],
        None => [1.0; 2],
    };
    walk.add_gaps(scales);
    Ok(())
}

fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

/// Returns up to `count` keys that divide the sorted `samples` into parts of about equal size.
fn stops(samples: &[Sample], count: usize) -> Vec<&[u8]> {
    let distance = samples.iter().map(|sample| sample.bytes).sum::<u64>() / (count as u64 + 1);
    let mut stops = Vec::new();
    let mut passed = 0;
    for sample in samples {
        if passed > distance {
            stops.push(&sample.key[..]);
            passed = 0;
        }
        passed += sample.bytes;
    }
    stops
}

/// Returns the next key after `key` at which another database begins.
fn database_end(key: &[u8]) -> Option<Vec<u8>> {
    let spans = database::spans(database::split(key).0);
    let mut ends = spans.into_iter().filter_map(|(_, end)| end);
    ends.find(|end| end[..] > *key).map(|end| end.to_vec())
}

/// The key at which a page has ended, and the keys before it.
type PageEnd = (Vec<u8>, Tail);

impl Walk<'_> {
    /// Reads the keys from `start` on. Returns `None` if that has reached the end of the scope.
    fn read_page(&mut self, start: &[u8], bytes_max: usize) -> Result<Option<PageEnd>, Aborted> {
        let span = Span {
            start,
            end: self.scope.end,
        };
        let mut tail = Tail::default();
        let rows = self.rows;
        let next = rows.scan(span, bytes_max, &mut |key, facts| {
            let prefix = self.sums.prefix_of(key);
            if !tail.continues_at(key, prefix) {
                tail = Tail {
                    database: database::split(key).0,
                    prefix: prefix.map(<[u8]>::to_vec),
                    ..Tail::default()
                };
            }
            tail.rows.keys += 1;
            tail.rows.bytes += facts.row_bytes;
            tail.largest_bytes = tail.largest_bytes.max(facts.row_bytes);
            self.read += facts.size();
            self.sums.add_key(key, facts);
        })?;
        Ok(next.map(|next| (next, tail)))
    }

    /// Alternates between gaps and pages from the end of the `first` page on. Up to `spare` pages may begin
    /// elsewhere than at one of the `stops` or at a database. One more may follow each stop, so that many small
    /// prefixes do not leave the end of a later large one unknown.
    fn skim(
        &mut self,
        first: PageEnd,
        stops: &[&[u8]],
        mut spare: usize,
        page_bytes: usize,
    ) -> Result<(), Aborted> {
        let mut page = Some(first);
        while let Some((mut start, tail)) = page {
            let prefix = self.sums.prefix_of(&start);
            let has_keys = tail.rows.keys > 0;
            let continues = has_keys && tail.continues_at(&start, prefix);
            if has_keys && !continues && spare > 0 {
                // Nothing is known yet about the keys of this prefix, and they may all be deleted.
                spare -= 1;
                page = self.read_page(&start, page_bytes)?;
                continue;
            }
            let stop = stops.iter().find(|stop| ***stop > start[..]);
            let limits = [
                stop.map(|stop| stop.to_vec()),
                database_end(&start),
                self.scope.end.map(<[u8]>::to_vec),
            ];
            let mut end = limits.into_iter().flatten().min();
            let mut shared = prefix.filter(|_| continues).map(<[u8]>::to_vec);
            let is_early = |after: &Vec<u8>| end.as_ref().is_none_or(|end| after < end);
            if let Some(after) = prefix.and_then(prefix_end).filter(is_early) {
                if spare > 0 {
                    spare -= 1;
                    end = Some(after);
                } else if let Some(known) = shared.take() {
                    // No page is left for the keys after this prefix, but its own keys can still be estimated.
                    self.add_gap(start, Some(after.clone()), Some(known), tail.typical_bytes())?;
                    start = after;
                }
            }
            if stop.is_some_and(|stop| end.as_deref() == Some(*stop)) {
                spare = spare.max(1);
            }
            page = match &end {
                Some(end) => self.read_page(end, page_bytes)?,
                None => None,
            };
            self.add_gap(start, end, shared, tail.typical_bytes())?;
        }
        Ok(())
    }

    /// Records a gap. `row_bytes` is the typical size of the comparable rows that were read just before it.
    fn add_gap(
        &mut self,
        start: Vec<u8>,
        end: Option<Vec<u8>>,
        prefix: Option<Vec<u8>>,
        row_bytes: Option<u64>,
    ) -> Result<(), Aborted> {
        let mut gap = Gap {
            start,
            end,
            prefix,
            // After a page of deleted rows, the store's estimate presumably describes more of them.
            weight: Size::default(),
            ordinary_bytes: 0,
        };
        if let Some(row_bytes) = row_bytes {
            let stored = self.rows.stored(gap.span())?;
            let keys = stored.rows.keys.max(1);
            // The typical size is not affected by compression, but it misses rare large values.
            gap.ordinary_bytes = keys * row_bytes;
            let bytes = gap.ordinary_bytes.max(stored.rows.bytes) + stored.member_bytes;
            gap.weight = Size { keys, bytes };
        }
        self.gaps.push(gap);
        Ok(())
    }

    /// Reads up to `count` skipped keys with the largest `samples`, and takes them out of the weights of their gaps.
    fn read_large_keys(&mut self, samples: &[Sample], count: usize) -> Result<(), Aborted> {
        let mut sampled = BTreeMap::<&[u8], u64>::new();
        for sample in samples {
            *sampled.entry(&sample.key).or_default() += sample.bytes;
        }
        let mut sampled: Vec<_> = sampled.into_iter().collect();
        sampled.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let rows = self.rows;
        for (key, _) in sampled.into_iter().take(count) {
            let Some(gap) = self.gaps.iter_mut().find(|gap| gap.span().contains(key)) else {
                continue;
            };
            let after = [key, &[0]].concat();
            let span = Span {
                start: key,
                end: Some(&after),
            };
            rows.scan(span, 1, &mut |key, facts| {
                self.read += facts.size();
                self.sums.add_key(key, facts);
            })?;
            let stored = rows.stored(span)?;
            let bytes = stored.rows.bytes + stored.member_bytes;
            gap.weight.bytes = gap.weight.bytes.saturating_sub(bytes).max(gap.ordinary_bytes);
        }
        Ok(())
    }

    /// Returns the factors for keys and for bytes with which the gaps explain the rest of the range's `totals`.
    fn scales_for(&mut self, totals: Size) -> [f64; 2] {
        let mut weights = Size::default();
        self.gaps.iter().for_each(|gap| weights += gap.weight);
        if weights.keys == 0
            && let Some(last) = self.gaps.last_mut()
        {
            // All pages before the gaps held only deleted rows, but the remaining keys must be somewhere.
            weights = Size { keys: 1, bytes: 1 };
            last.weight = weights;
        }
        let unread = totals.without(self.read);
        [
            ratio(unread.keys, weights.keys),
            ratio(unread.bytes, weights.bytes),
        ]
    }

    /// Adds the gaps to the sums, with their weights multiplied by the `scales` for keys and for bytes.
    fn add_gaps(self, [key_scale, byte_scale]: [f64; 2]) {
        for gap in self.gaps {
            let size = Size {
                keys: (gap.weight.keys as f64 * key_scale).round() as u64,
                bytes: (gap.weight.bytes as f64 * byte_scale).round() as u64,
            };
            self.sums
                .add_estimate(database::split(&gap.start).0, gap.prefix.as_deref(), size);
        }
    }
}

#[cfg(test)]
mod tests;
