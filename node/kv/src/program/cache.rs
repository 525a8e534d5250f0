//! The rows that a program has fetched.
//!
//! Member rows are fetched in pages that grow with each fetch from the same key. A script that looks at one member
//! therefore fetches little, and a command that reads all members needs few requests. If requests are cheap, the first
//! members that are looked up are fetched alone.

use super::stretches::{Stretch, Stretches};
use crate::answer::Page;
use crate::collection::TIMED_FAMILY;
use crate::encoding::Slice;
use crate::feature_level::ATOMIC_LEVEL;
use crate::keyspace::head::{Kind, Summary, decode_head, with_shifted_fields};
use crate::keyspace::members;
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::staged::Stage;
use crate::keyspace::state::{Direction, Visit, user_key};
use crate::limits::{FETCHED_PARTS, LOOKUP_PAGE_BYTES, PROGRAM_BUDGET_BYTES, REAPED_ELEMENTS_MAX};
use crate::operands::Watched;
use crate::query::fetch::Members;
use crate::record::Record;
use crate::txn::run::shift;
use crate::types::ranks::{WALKED_PARTS_MAX, index::is_indexed};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The number of parts in a page that cost as much as one request to a range on this node.
const PARTS_PER_NEAR_LOOKUP: u64 = 32;

/// The way in which a workspace reaches the ranges. Its methods block, and return `None` if they fail. The source
/// must remember that, because the workspace then shows the rows as absent.
pub trait Source {
    /// Returns the state of each of `keys`, which are in ascending order.
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>>;

    /// Returns the answer to `Query::Absences` for `keys`, which are in ascending order. Only a transaction that
    /// watches keys calls it.
    fn absences(&self, _keys: &[Bytes]) -> Option<Vec<Option<u64>>> {
        None
    }

    /// Returns the answer to `Query::Members`. Fails if the key has another version.
    fn members(&self, read: Members<'_>) -> Option<Page>;

    /// Returns a page as [`Self::members`] does, which the workspace will not keep.
    fn passing_members(&self, read: Members<'_>) -> Option<Page> {
        self.members(read)
    }

    /// Gives the next request a whole timeout, because it belongs to work whose size has no limit.
    fn extend_deadline(&self) {}

    /// Raises the charge for the memory of the workspace's changes to `bytes`. Returns `false` if it fails.
    fn charge_changes(&self, _bytes: usize) -> bool {
        true
    }

    /// Sends a piece of a new collection, and returns its [`Stage::receipt`]. Only a workspace with `bulk`
    /// sizes calls it.
    fn stage(&self, _piece: Stage<'_>) -> Option<(u64, u64)> {
        None
    }

    /// Returns a random number for the ID of a new long value, or `None` if such a value may not be stored yet. A source
    /// that stages nothing may return a constant.
    fn random_for_value(&self) -> Option<u64> {
        None
    }

    /// Returns the value of one part of the collection at `key`. The outer `None` means that the workspace
    /// should fetch a page with [`Self::members`] instead.
    fn member(&self, key: &[u8], part: &[u8]) -> Option<Option<Bytes>> {
        let _ = (key, part);
        None
    }

    /// Returns `true` if a request for members of `key` takes microseconds, because it needs no other node.
    fn is_near(&self, _key: &[u8]) -> bool {
        false
    }

    /// Reports that a command is walking far into the list or the sorted set at `key`, which has no index. The source may
    /// fail in order to build one first.
    fn suggest_index(&self, _key: &[u8], _kind: Kind) {}

    /// Returns `true` if the workspace's `Install` may need this feature level.
    fn allows(&self, _level: u16) -> bool {
        false
    }

    /// Returns the program's time in milliseconds since 1970. Once this was called, the time must not change.
    fn time(&self) -> u64;
}

/// The state of one key, as its range has reported it.
#[derive(Clone, Debug, Default)]
pub struct FetchedHead {
    /// The key's record, or `None` if it does not exist.
    pub record: Option<Record>,
    /// The number of milliseconds by which the range's clock is ahead of the program's.
    pub skew_ms: i64,
}

/// A key that was fetched.
pub(super) struct FetchedKey {
    pub(super) head: FetchedHead,
    /// The key's deadline by the program's clock. It is always in the future, because the range has found the key.
    pub(super) deadline: Option<u64>,
    /// The key's row with that deadline.
    pub(super) row: Option<Bytes>,
    /// The version of the key's absence, if a transaction watches it. The `Install` then checks that version.
    pub(super) absence: Option<u64>,
    /// The number of parts in the next page.
    page_parts: u32,
    /// The number of member rows that were fetched one by one.
    lookups: u64,
}

impl FetchedKey {
    /// Returns the version that the key has in its range, or `None` if it does not exist.
    pub(super) fn version(&self) -> Option<u64> {
        self.head.record.as_ref().map(|record| record.version)
    }

    /// Returns the summary of the collection that was fetched, if the key holds one.
    pub(super) fn summary(&self) -> Option<Summary> {
        Summary::of(self.head.record.as_ref()?)
    }
}

/// Moves the deadlines of a hash's fields from one clock to another, which is `by_ms` ahead.
pub(super) fn shift_fields(mut record: Record, by_ms: i64) -> Record {
    if record.is_collection
        && let Some(head) = with_shifted_fields(&record.value, by_ms)
    {
        record.value = head;
    }
    record
}

/// Narrows an interval of a hash's ordered deadlines to their extent in the stored `head`. Each changed
/// deadline leaves a tombstone, so the leader must not scan outside that extent. Other intervals stay as
/// they are.
fn within_deadlines(head: &[u8], start: &[u8], end: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let is_timed = start.first() == Some(&TIMED_FAMILY) && end <= &[TIMED_FAMILY + 1][..];
    let decoded = is_timed.then(|| decode_head(head)).flatten();
    let Some((_, body)) = decoded.filter(|(summary, _)| summary.kind == Kind::Hash) else {
        return (start.to_vec(), end.to_vec());
    };
    let extent = body
        .extents
        .iter()
        .find(|(low, _)| low.0.first() == Some(&TIMED_FAMILY));
    extent.map_or_else(Default::default, |(low, high)| {
        (
            start.max(low.0).to_vec(),
            end.to_vec().min([high.0, &[0]].concat()),
        )
    })
}

/// The fetched rows of one attempt of a program.
pub(super) struct Cache<'s> {
    source: &'s dyn Source,
    pub(super) keys: BTreeMap<Bytes, FetchedKey>,
    /// The lists and the sorted sets in which the current command needs a rank.
    pub(super) ranked: BTreeSet<Bytes>,
    /// The keys that a transaction watches. Building an index changes the key's version, which would abort it.
    watched: BTreeSet<Bytes>,
    /// The small hashes with an expired field that were fetched since the last request began.
    pub(super) expiring_hashes: Vec<Bytes>,
    /// Whether the current request renames or copies a key.
    pub(super) is_copying: bool,
    pub(super) members: Stretches,
}

impl<'s> Cache<'s> {
    pub(super) fn new(source: &'s dyn Source) -> Cache<'s> {
        Cache {
            source,
            keys: BTreeMap::new(),
            ranked: BTreeSet::new(),
            watched: BTreeSet::new(),
            expiring_hashes: Vec::new(),
            is_copying: false,
            members: Stretches::default(),
        }
    }

    /// Fetches those of `keys` that are not fetched yet.
    pub(super) fn load<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        let missing = keys.filter(|key| !self.keys.contains_key(*key));
        let mut missing: Vec<Bytes> = missing.map(Bytes::copy_from_slice).collect();
        if missing.is_empty() {
            return;
        }
        missing.sort_unstable();
        missing.dedup();
        let mut heads = self.source.heads(&missing).unwrap_or_default().into_iter();
        let time = self.source.time();
        for key in missing {
            let head = heads.next().unwrap_or_default();
            let deadline = head.record.as_ref().and_then(|record| record.deadline);
            let deadline =
                shift(deadline, head.skew_ms.saturating_neg()).map(|deadline| deadline.max(time + 1));
            let row = head.record.clone().map(|record| {
                shift_fields(Record { deadline, ..record }, head.skew_ms.saturating_neg()).to_row()
            });
            if let Some(summary) = row.as_deref().and_then(Summary::in_row)
                && summary.first_field_deadline().is_some_and(|first| first <= time)
                && summary.length <= REAPED_ELEMENTS_MAX as u64
            {
                self.expiring_hashes.push(key.clone());
            }
            let page_parts = FETCHED_PARTS.0;
            self.keys.insert(
                key,
                FetchedKey {
                    head,
                    deadline,
                    row,
                    absence: None,
                    page_parts,
                    lookups: 0,
                },
            );
        }
    }

    /// Fetches the `watched` keys, and the absence rows of those that are absent although they had a version.
    pub(super) fn load_watched(&mut self, watched: &[Watched<'_>]) {
        let keys = watched.iter().map(|watched| watched.key.0);
        self.watched.extend(keys.clone().map(Bytes::copy_from_slice));
        self.load(keys);
        let needs_absence = |watched: &&Watched<'_>| {
            let fetched = &self.keys[watched.key.0];
            watched.version.is_some() && fetched.row.is_none() && fetched.absence.is_none()
        };
        let absent = watched.iter().filter(needs_absence);
        let mut absent: Vec<_> = absent
            .map(|watched| Bytes::copy_from_slice(watched.key.0))
            .collect();
        if absent.is_empty() {
            return;
        }
        absent.sort_unstable();
        absent.dedup();
        for (key, absence) in absent
            .iter()
            .zip(self.source.absences(&absent).unwrap_or_default())
        {
            self.keys.get_mut(key).expect("it was just loaded").absence = absence;
        }
    }

    /// Returns the row of a key, or a member row. Every other row is absent.
    pub(super) fn get(&mut self, row: &[u8]) -> Option<Bytes> {
        if let Some(key) = user_key(row) {
            if let Some(fetched) = self.keys.get(key) {
                return fetched.row.clone();
            }
            self.load(std::iter::once(key));
            return self.keys.get(key)?.row.clone();
        }
        if let Some(value) = self.members.get(row) {
            return value.cloned();
        }
        let (key, generation, part) = members::split(row)?;
        let fetched = self.keys.get_mut(&key[..])?;
        let summary = fetched
            .summary()
            .filter(|summary| summary.generation == generation)?;
        if let Some(value) = self.source.member(&key, part) {
            return value;
        }
        // Pages pay off only once the single lookups have cost as much as fetching the whole collection would.
        if fetched.lookups * PARTS_PER_NEAR_LOOKUP < summary.length && self.source.is_near(&key) {
            fetched.lookups += 1;
            let page_parts = std::mem::replace(&mut fetched.page_parts, 1);
            let found = self.fetch(row, &join(row, &[0]), Direction::Forward, false);
            self.keys.get_mut(&key[..])?.page_parts = page_parts;
            self.members.add(found?.0);
            return self.members.get(row)?.cloned();
        }
        // The neighbours of a member pay off only if the program may fetch the whole collection.
        if summary.kind == Kind::String {
            // Pieces are large and usually far apart, so only a program that has needed many reads ahead.
            fetched.lookups += 1;
            fetched.page_parts = (1 + fetched.lookups / 8).min(FETCHED_PARTS.1.into()) as u32;
        } else if summary.member_bytes > PROGRAM_BUDGET_BYTES as u64 {
            let parts = LOOKUP_PAGE_BYTES.saturating_mul(summary.length) / summary.member_bytes;
            fetched.page_parts = parts.clamp(1, fetched.page_parts.into()) as u32;
        }
        let prefix = &row[..row.len() - part.len()];
        let end = match (summary.kind, *part.first()?) {
            // The page stays within its family, so that `within_deadlines` can narrow it.
            (Kind::Hash, family @ ..=TIMED_FAMILY) => [prefix, &[family + 1]].concat().into(),
            _ => members::end_of(prefix),
        };
        let (stretch, _) = self.fetch(row, &end, Direction::Forward, false)?;
        self.members.add(stretch);
        self.members.get(row)?.cloned()
    }

    /// Visits the member rows from `start` (inclusive) to `end` (exclusive), which belong to one collection.
    /// If `is_passing` is set, only the first pages are kept.
    pub(super) fn scan(
        &mut self,
        (start, end): (&[u8], &[u8]),
        direction: Direction,
        is_passing: bool,
        visit: Visit<'_>,
    ) {
        let mut start = RowKey::from(start);
        let mut end = RowKey::from(end);
        while start < end {
            let edge = if direction == Direction::Forward {
                &start
            } else {
                &end
            };
            let passing;
            let stretch = match self.members.around(edge, direction) {
                Some(stretch) => stretch,
                None => match self.fetch(&start, &end, direction, is_passing) {
                    None => return,
                    Some((stretch, false)) => {
                        self.members.add(stretch);
                        continue;
                    }
                    Some((stretch, true)) => {
                        passing = stretch;
                        &passing
                    }
                },
            };
            if stretch.scan((&start, &end), direction, visit).is_break() {
                return;
            }
            match direction {
                Direction::Forward => start = RowKey::from(&stretch.high[..]),
                Direction::Backward => end = RowKey::from(&stretch.low[..]),
            }
        }
    }

    /// Fetches the first page of the rows from `start` to `end` in `direction`. Returns it with a flag that is set if the
    /// cache must not keep it. Returns `None` if the collection has no stored rows because the program has created it.
    fn fetch(
        &mut self,
        start: &[u8],
        end: &[u8],
        direction: Direction,
        is_passing: bool,
    ) -> Option<(Stretch, bool)> {
        let (key, generation, part) = members::split(start)?;
        let prefix = &start[..start.len() - part.len()];
        let fetched = self.keys.get_mut(&key[..])?;
        let Summary { kind, .. } = fetched
            .summary()
            .filter(|summary| summary.generation == generation)?;
        // The pages double, so the earlier ones have had almost as many parts as this one.
        if u64::from(fetched.page_parts) >= WALKED_PARTS_MAX {
            let wants_index = self.ranked.remove(&key[..]) && !self.watched.contains(&key[..]);
            let may_have_index = kind == Kind::SortedSet || self.source.allows(ATOMIC_LEVEL);
            if wants_index && may_have_index && !is_indexed(&key, &fetched.head.record.as_ref()?.value) {
                self.source.suggest_index(&key, kind);
            }
        }
        let (mut start, mut end) = self.members.missing((start, end), direction);
        let is_passing = is_passing && fetched.page_parts == FETCHED_PARTS.1;
        let record = fetched.head.record.as_ref()?;
        let (first, after) =
            within_deadlines(&record.value, &start[prefix.len()..], end.strip_prefix(prefix)?);
        let read = Members {
            key: Slice(&key),
            version: fetched.version()?,
            start: Slice(&first),
            end: Slice(&after),
            direction,
            count: fetched.page_parts,
            holder: None,
        };
        if self.is_copying {
            self.source.extend_deadline();
        }
        let page = if first >= after {
            Page::default()
        } else if is_passing {
            self.source.passing_members(read)?
        } else {
            self.source.members(read)?
        };
        fetched.page_parts = FETCHED_PARTS.1.min(2 * fetched.page_parts);
        match (page.next, direction) {
            (None, _) => {}
            (Some(last), Direction::Forward) => end = [prefix, &last, &[0]].concat().into(),
            (Some(last), Direction::Backward) => start = [prefix, &last].concat().into(),
        }
        let mut rows = page.rows;
        if direction == Direction::Backward {
            rows.reverse();
        }
        let stretch = Stretch {
            low: start,
            high: end,
            prefix_bytes: prefix.len(),
            rows,
        };
        Some((stretch, is_passing))
    }
}
