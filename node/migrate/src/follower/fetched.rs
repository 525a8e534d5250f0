//! The rows that the runs of one batch share (`replay.rs`). They cannot change, because the follower is their
//! only writer.
//!
//! A queue must not cost a round trip for each job, although each push and each pop moves the bounds of the
//! next scan. Three rules achieve that:
//!
//! * The stored head states the *extent* of each family of parts. Outside it, the cluster has no row to
//!   fetch.
//! * A page serves every scan and every lookup that begins within it.
//! * A page reads ahead, by as many rows as the batch's writes to its key are likely to need. A long scan
//!   doubles its pages.

use crate::rows::RowClient;
use bytes::Bytes;
use flotilla_backup::{Error, Result};
use flotilla_kv::answer::Page;
use flotilla_kv::head::decode_head;
use flotilla_kv::limits::SCAN_EXAMINED_MAX;
use flotilla_kv::program::{FetchedHead, Source};
use flotilla_kv::query::fetch::Members;
use flotilla_kv::spans::protocol::{WantedParts, WantedRows};
use flotilla_kv::{Answer, Direction};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::Range;
use tokio::runtime::Handle;

/// The number of trials after which a run waits for each row that it lacks.
const TRIALS_MAX: usize = 4;

/// The number of trials after which a run waits for each page. Each further page of a long scan would need
/// another trial.
const PAGE_TRIALS_MAX: usize = 2;

/// The number of writes that take longer to run than a read takes. A batch may wait once for each so many
/// before it makes a trial, so that a large batch with a few missing pages runs only once.
const WRITES_PER_WAIT: usize = 1024;

/// The number of rows that a page reads ahead for each write to its key.
const ROWS_PER_WRITE: u32 = 2;

/// An interval of parts.
type Parts = Range<Vec<u8>>;

/// Returns the first part after `part`.
fn after(part: &[u8]) -> Vec<u8> {
    [part, &[0]].concat()
}

/// Returns the interval whose rows are all in `page`, which is the first page of a scan of `parts`.
fn covered(parts: Parts, direction: Direction, page: &Page) -> Parts {
    match (&page.next, direction) {
        (None, _) => parts,
        (Some(last), Direction::Forward) => parts.start..after(last),
        (Some(last), Direction::Backward) => last.to_vec()..parts.end,
    }
}

/// The fetched rows of one key.
#[derive(Default)]
struct KnownKey {
    /// The number of the batch's writes that name the key.
    writes: u32,
    /// The number of scans that have needed another page.
    misses: Cell<u32>,
    head: Option<FetchedHead>,
    /// The extents of the stored collection, or `None` if they are not known or do not cover all its rows.
    extents: Option<Vec<Parts>>,
    rows: BTreeMap<Bytes, Bytes>,
    /// The intervals that `rows` holds completely, each as its start and its end. No two of them touch.
    intervals: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl KnownKey {
    fn learn(&mut self, parts: Option<WantedParts>, answer: Answer) {
        match (parts, answer) {
            (
                Some(WantedParts {
                    start,
                    end: Some(end),
                    direction,
                    ..
                }),
                Answer::Page(page),
            ) => {
                self.add_interval(covered(start..end, direction, &page));
                let rows = page.rows.into_iter();
                self.rows
                    .extend(rows.map(|(part, value)| (part, value.unwrap_or_default())));
            }
            (Some(WantedParts { start, .. }), Answer::Page(mut page)) => {
                self.add_interval(start.clone()..after(&start));
                if let Some((_, value)) = page.rows.pop() {
                    self.rows.insert(start.into(), value.unwrap_or_default());
                }
            }
            (Some(_), _) => {}
            (None, Answer::Record(record)) => {
                self.extents = record.is_collection.then(|| extents_in(&record.value)).flatten();
                self.head = Some(FetchedHead {
                    record: Some(record),
                    skew_ms: 0,
                });
            }
            (None, _) => self.head = Some(FetchedHead::default()),
        }
    }

    fn add_interval(&mut self, mut new: Parts) {
        while let Some(old) = self
            .last_interval(Included(&new.end[..]))
            .filter(|old| old.end >= new.start)
        {
            self.intervals.remove(&old.start);
            new = old.start.min(new.start)..old.end.max(new.end);
        }
        self.intervals.insert(new.start, new.end);
    }

    /// Returns the last known interval whose start is not beyond `bound`.
    fn last_interval(&self, bound: Bound<&[u8]>) -> Option<Parts> {
        let (start, end) = self.intervals.range::<[u8], _>((Unbounded, bound)).next_back()?;
        Some(start.clone()..end.clone())
    }

    /// Returns the first page of a scan of `wanted`, which is not empty, if the scan begins in a known
    /// interval.
    fn known_page(&self, wanted: &Parts, direction: Direction) -> Option<Page> {
        let known = match direction {
            Direction::Forward => self
                .last_interval(Included(&wanted.start[..]))
                .filter(|known| wanted.start < known.end)?,
            Direction::Backward => self
                .last_interval(Excluded(&wanted.end[..]))
                .filter(|known| wanted.end <= known.end)?,
        };
        let start = wanted.start.as_slice().max(known.start.as_slice());
        let end = wanted.end.as_slice().min(known.end.as_slice());
        let rows = self.rows.range::<[u8], _>((Included(start), Excluded(end)));
        let mut rows: Vec<_> = rows
            .map(|(part, value)| (part.clone(), Some(value.clone())))
            .collect();
        if direction == Direction::Backward {
            rows.reverse();
        }
        let next = if known.start <= wanted.start && wanted.end <= known.end {
            None
        } else {
            Some(rows.last()?.0.clone())
        };
        Some(Page { rows, next })
    }

    /// Returns the interval in which the stored rows of `wanted`'s family lie. It is `wanted` itself if that
    /// is not known, or if `wanted` spans several families.
    fn stored_around(&self, wanted: &Parts) -> Parts {
        let family = wanted.start.first().copied();
        let is_one_family = family.is_some_and(|family| wanted.end[..] <= [family.saturating_add(1)][..]);
        let Some(extents) = self.extents.as_ref().filter(|_| is_one_family) else {
            return wanted.clone();
        };
        let extent = extents
            .iter()
            .find(|extent| extent.start.first().copied() == family);
        extent.cloned().unwrap_or_default()
    }

    /// Returns the first page of a scan of `wanted`, or else the interval whose first page must be fetched.
    fn page(&self, wanted: Parts, direction: Direction) -> Result<Page, Parts> {
        let stored = self.stored_around(&wanted);
        let wanted = wanted.start.max(stored.start.clone())..wanted.end.min(stored.end.clone());
        if wanted.is_empty() {
            return Ok(Page::default());
        }
        self.known_page(&wanted, direction).ok_or(match direction {
            Direction::Forward => wanted.start..stored.end,
            Direction::Backward => stored.start..wanted.end,
        })
    }

    /// Returns the number of rows in the known interval that a scan of `parts` continues, up to a full page.
    fn rows_before(&self, parts: &Parts, direction: Direction) -> u32 {
        let known = match direction {
            Direction::Forward => self
                .last_interval(Included(&parts.start[..]))
                .filter(|known| known.end == parts.start),
            Direction::Backward => self
                .last_interval(Included(&parts.end[..]))
                .filter(|known| known.start == parts.end),
        };
        let Some(known) = known else { return 0 };
        let rows = self
            .rows
            .range::<[u8], _>((Included(&known.start[..]), Excluded(&known.end[..])));
        rows.take(SCAN_EXAMINED_MAX as usize).count() as u32
    }

    /// Returns the request for a page of at least `count` rows. Each further page reads ahead less, because
    /// scattered scans would otherwise fetch a large page each.
    fn request(&self, parts: Parts, direction: Direction, count: u32) -> WantedParts {
        self.misses.set(self.misses.get() + 1);
        let count = count.max(self.rows_before(&parts, direction));
        WantedParts {
            start: parts.start,
            end: Some(parts.end),
            direction,
            count: count.max(ROWS_PER_WRITE * self.writes / self.misses.get()),
        }
    }

    /// Returns the value of `part`, or else the request for it.
    fn member(&self, part: &[u8]) -> Result<Option<Bytes>, WantedParts> {
        let page = self.page(part.to_vec()..after(part), Direction::Forward);
        let mut page = page.map_err(|_| WantedParts {
            start: part.to_vec(),
            end: None,
            direction: Direction::Forward,
            count: 1,
        })?;
        Ok(page.rows.pop().and_then(|(_, value)| value))
    }
}

/// Returns the extents in `head`, unless the collection has hidden rows, which may lie outside them.
fn extents_in(head: &[u8]) -> Option<Vec<Parts>> {
    let (_, body) = decode_head(head).filter(|(_, body)| body.hidden.is_empty())?;
    let extents = body
        .extents
        .iter()
        .map(|(low, high)| low.0.to_vec()..after(high.0));
    Some(extents.collect())
}

/// The source of the workspaces of one batch. Its methods block the thread.
pub(super) struct FetchedRows<'c> {
    client: &'c RowClient,
    /// The number of the current run, from 1.
    run: usize,
    /// The number of the batch's writes.
    writes: usize,
    /// The number of reads that have been made instead of a trial.
    waits: Cell<usize>,
    keys: RefCell<BTreeMap<Vec<u8>, KnownKey>>,
    missed: RefCell<BTreeSet<WantedRows>>,
    bytes_left: Cell<usize>,
    error: RefCell<Option<Error>>,
}

impl<'c> FetchedRows<'c> {
    /// Returns a source for a batch of so many `writes`, which fetches at most `bytes_max` bytes.
    pub(super) fn new(client: &'c RowClient, writes: usize, bytes_max: usize) -> FetchedRows<'c> {
        FetchedRows {
            client,
            run: 0,
            writes,
            waits: Cell::new(0),
            keys: RefCell::default(),
            missed: RefCell::default(),
            bytes_left: Cell::new(bytes_max),
            error: RefCell::default(),
        }
    }

    /// Notes that a write of the batch names `key`, whose head is then fetched before the first run.
    pub(super) fn announce_write(&mut self, key: &[u8]) {
        self.keys.get_mut().entry(key.to_vec()).or_default().writes += 1;
        self.missed.get_mut().insert(WantedRows {
            key: key.to_vec(),
            parts: None,
        });
    }

    /// Fetches the rows that the previous run has missed.
    pub(super) fn begin_run(&mut self) {
        self.fetch(self.missed.take().into_iter().collect());
        self.run += 1;
    }

    /// Returns `true` if the current run has taken a row as absent without fetching it.
    pub(super) fn has_missed(&self) -> bool {
        !self.missed.borrow().is_empty()
    }

    /// Returns `true` if the batch needs too many rows, so that the current run is void.
    pub(super) fn is_full(&self) -> bool {
        self.bytes_left.get() == 0
    }

    /// Fails if a request has failed.
    pub(super) fn check(&self) -> Result<()> {
        self.error.take().map_or(Ok(()), Err)
    }

    fn fetch(&self, wanted: Vec<WantedRows>) {
        if self.error.borrow().is_some() || wanted.is_empty() {
            return;
        }
        match Handle::current().block_on(self.client.read(&wanted, &self.bytes_left)) {
            Ok(_) if self.is_full() => {}
            Ok(answers) => {
                let mut keys = self.keys.borrow_mut();
                for (WantedRows { key, parts }, answer) in wanted.into_iter().zip(answers) {
                    keys.entry(key).or_default().learn(parts, answer);
                }
            }
            Err(error) => drop(self.error.replace(Some(error.into()))),
        }
    }

    /// Returns the result of `find` for the rows of `key`. If it names rows instead, they are fetched. During
    /// the first `trials` runs, they count as absent once the batch has used up its waits.
    fn get<T: Default>(
        &self,
        key: &[u8],
        trials: usize,
        find: impl Fn(&KnownKey) -> Result<T, Option<WantedParts>>,
    ) -> T {
        let look = || match self.keys.borrow().get(key) {
            Some(known) => find(known),
            None => find(&KnownKey::default()),
        };
        let wanted = match look() {
            Ok(found) => return found,
            Err(parts) => WantedRows {
                key: key.to_vec(),
                parts,
            },
        };
        if self.run <= trials {
            if self.waits.get() >= self.writes / WRITES_PER_WAIT {
                self.missed.borrow_mut().insert(wanted);
                return T::default();
            }
            self.waits.set(self.waits.get() + 1);
        }
        self.fetch(vec![wanted]);
        look().unwrap_or_default()
    }
}

impl Source for FetchedRows<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        let head = |key: &Bytes| self.get(key, TRIALS_MAX, |known| known.head.clone().ok_or(None));
        Some(keys.iter().map(head).collect())
    }

    fn members(&self, read: Members<'_>) -> Option<Page> {
        Some(self.get(read.key.0, PAGE_TRIALS_MAX, |known| {
            let wanted = read.start.0.to_vec()..read.end.0.to_vec();
            let page = known.page(wanted, read.direction);
            page.map_err(|parts| Some(known.request(parts, read.direction, read.count)))
        }))
    }

    fn member(&self, key: &[u8], part: &[u8]) -> Option<Option<Bytes>> {
        Some(self.get(key, TRIALS_MAX, |known| known.member(part).map_err(Some)))
    }

    fn random_for_value(&self) -> Option<u64> {
        Some(0)
    }

    fn time(&self) -> u64 {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the page of a range whose collection has the `stored` parts.
    fn served(stored: &BTreeSet<Vec<u8>>, wanted: &Parts, direction: Direction, count: usize) -> Page {
        let mut parts: Vec<_> = stored
            .iter()
            .filter(|part| wanted.contains(*part))
            .cloned()
            .collect();
        if direction == Direction::Backward {
            parts.reverse();
        }
        parts.truncate(count);
        Page {
            next: parts.get(count - 1).cloned().map(Bytes::from),
            rows: parts
                .into_iter()
                .map(|part| (part.into(), Some(Bytes::new())))
                .collect(),
        }
    }

    proptest! {
        #[test]
        fn each_page_has_exactly_the_stored_rows_of_the_interval_that_it_claims(
            numbers in prop::collection::btree_set(5..30u8, 1..20),
            scans in prop::collection::vec((0..35u8, 1..35u8, any::<bool>()), 1..30),
        ) {
            let stored: BTreeSet<Vec<u8>> = numbers.iter().map(|number| vec![0, *number]).collect();
            let extent = stored.first().unwrap().clone()..after(stored.last().unwrap());
            let mut known = KnownKey { extents: Some(Vec::from([extent])), ..KnownKey::default() };
            for (start, length, is_forward) in scans {
                let direction = if is_forward { Direction::Forward } else { Direction::Backward };
                let wanted = vec![0, start]..vec![0, start + length];
                if let Err(parts) = known.page(wanted.clone(), direction) {
                    let page = served(&stored, &parts, direction, 3);
                    let request = known.request(parts, direction, 3);
                    known.learn(Some(request), Answer::Page(page));
                }
                let page = known.page(wanted.clone(), direction).expect("one fetch is enough");
                let claimed = covered(wanted, direction, &page);
                prop_assert!(!claimed.is_empty());
                prop_assert_eq!(page.rows, served(&stored, &claimed, direction, 99).rows);
            }
        }
    }
}
