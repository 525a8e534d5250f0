//! The members of a collection that are found by their names: the fields of a hash, and the members of a set or a
//! sorted set.
//!
//! Their parts have the family 0, and are ordered by a hash of the name. A scan's cursor is therefore simply a hash,
//! which is valid on every node and for any time.

use super::map::{Collection, Interval};
use crate::answer::Failure;
use crate::encoding::Slice;
use crate::keyspace::head::Kind;
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::state::Direction;
use crate::limits::{PASSED_PER_PART, SCANNED_PER_LOOKUP_MAX, SKIMMED_PER_BYTE};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf, Bytes};
use std::iter::Peekable;
use std::ops::{ControlFlow, Range};
use std::vec::IntoIter;
use xxhash_rust::xxh3::xxh3_64;

pub(super) const FAMILY: u8 = 0;
/// The size of the hash in a part. JavaScript clients keep cursors in numbers, which are exact up to 53 bits.
const HASH_BYTES: usize = 6;
/// The number of different hashes.
const HASHES: u64 = 1 << (8 * HASH_BYTES);
/// The length up to which a name is stored in a part as it is.
pub(crate) const SHORT_BYTES_MAX: usize = 256;

/// A name with its value.
pub(crate) type Member = (Bytes, Bytes);
/// A part of family 0 with its stored value. A name has the same part in every collection.
pub(crate) type StoredMember = (Bytes, Bytes);

/// Returns `prefix` followed by the form that `name` has in a part. A long name is replaced by its beginning and its
/// SHA-256, so the value of its part must be made with [`value_with`].
pub(crate) fn part_with(prefix: &[u8], name: &[u8]) -> RowKey {
    if name.len() <= SHORT_BYTES_MAX {
        join(prefix, name)
    } else {
        [prefix, &name[..SHORT_BYTES_MAX], digest(&SHA256, name).as_ref()]
            .concat()
            .into()
    }
}

/// Returns the stored form of `value`, which includes the name if that is long.
pub(crate) fn value_with(name: &[u8], value: &[u8]) -> Bytes {
    if name.len() <= SHORT_BYTES_MAX {
        Bytes::copy_from_slice(value)
    } else {
        [&(name.len() as u32).to_be_bytes(), name, value].concat().into()
    }
}

/// Returns the name and the value in a part that was made with a prefix of `prefix_bytes` bytes.
pub(crate) fn member_of(prefix_bytes: usize, (mut name, stored): (Bytes, Bytes)) -> Member {
    // A slice would need an allocation for its reference count.
    name.advance(prefix_bytes.min(name.len()));
    if name.len() <= SHORT_BYTES_MAX {
        return (name, stored);
    }
    split_long(stored)
}

/// Returns the value in the stored form that [`value_with`] has made for `name`.
fn value_in(name: &[u8], stored: Bytes) -> Bytes {
    if name.len() <= SHORT_BYTES_MAX {
        stored
    } else {
        split_long(stored).1
    }
}

/// Splits the stored form of a member with a long name into its name and its value.
fn split_long(mut stored: Bytes) -> Member {
    let length = stored.try_get_u32().unwrap_or(0) as usize;
    (stored.split_to(length.min(stored.len())), stored)
}

/// Returns the name in the stored form that [`value_with`] has made for a long name and an empty value.
pub(crate) fn long_name_in(stored: &[u8]) -> &[u8] {
    stored.get(size_of::<u32>()..).unwrap_or_default()
}

fn position(hash: u64) -> RowKey {
    join(&[FAMILY], &hash.to_be_bytes()[8 - HASH_BYTES..])
}

/// Returns the part of the member `name`.
pub(crate) fn part_of(name: &[u8]) -> RowKey {
    part_with(&position(xxh3_64(name)), name)
}

fn hash_in(part: &[u8]) -> u64 {
    let hash = part.iter().skip(1).take(HASH_BYTES);
    hash.fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

/// Returns the name and the value in a part of family 0.
pub(crate) fn member(stored: (Bytes, Bytes)) -> Member {
    member_of(1 + HASH_BYTES, stored)
}

/// Returns the name in a part of family 0.
fn name_in((part, stored): &StoredMember) -> &[u8] {
    let name = part.get(1 + HASH_BYTES..).unwrap_or_default();
    match stored.split_first_chunk() {
        Some((length, rest)) if name.len() > SHORT_BYTES_MAX => {
            &rest[..rest.len().min(u32::from_be_bytes(*length) as usize)]
        }
        _ => name,
    }
}

/// Finds members of other collections in one collection. The calls must follow the order of the members' parts.
pub(crate) struct Finder<'f, 'c> {
    collection: &'f Collection<'c>,
    /// The members that no call has passed yet, or `None` if each call looks its member up.
    rest: Option<Peekable<IntoIter<StoredMember>>>,
}

impl<'f, 'c> Finder<'f, 'c> {
    /// Returns a finder for about `calls` members. It reads the whole collection if that is cheaper than their lookups.
    pub(crate) fn new(collection: &'f Collection<'c>, calls: u64) -> Result<Self, Failure> {
        let mut rest = None;
        if collection.length <= calls.saturating_mul(SCANNED_PER_LOOKUP_MAX) {
            rest = Some(collection.read_stored()?.into_iter().peekable());
        }
        Ok(Finder { collection, rest })
    }

    /// Returns a finder that looks each member up.
    pub(crate) fn by_lookups(collection: &'f Collection<'c>) -> Self {
        Finder {
            collection,
            rest: None,
        }
    }

    /// Returns the value that the collection has for the name of `wanted`.
    pub(crate) fn find(&mut self, wanted: &StoredMember) -> Result<Option<Bytes>, Failure> {
        let Some(rest) = &mut self.rest else {
            return self.collection.get_named(name_in(wanted));
        };
        while rest.next_if(|(part, _)| *part < wanted.0).is_some() {}
        let found = rest.next_if(|(part, _)| *part == wanted.0);
        Ok(found.map(|stored| member(stored).1))
    }
}

fn from_hash(hash: u64) -> Interval {
    Interval {
        start: position(hash).to_vec(),
        ..Interval::prefixed(&[FAMILY])
    }
}

/// Returns the interval of the members whose hashes lie in `hashes`.
pub(super) fn with_hashes(hashes: &Range<u64>) -> Interval {
    let mut interval = from_hash(hashes.start);
    if hashes.end < HASHES {
        interval.end = position(hashes.end).to_vec();
    }
    interval
}

impl Collection<'_> {
    /// Returns bounds for the hashes of the members, without reading a row.
    pub(super) fn hashes(&self) -> Range<u64> {
        self.extent(FAMILY)
            .map_or(0..0, |(low, high)| hash_in(&low)..hash_in(&high) + 1)
    }

    /// Removes a member that a draw has just returned. It saves the lookup of [`Self::remove_named`].
    pub(crate) fn remove_drawn(&mut self, (name, value): &Member) {
        self.remove_seen(&part_of(name), &value_with(name, value));
        self.length = self.length.saturating_sub(1);
    }

    fn part_of(&self, name: &[u8]) -> Result<RowKey, Failure> {
        self.budget.spend(0, name.len())?;
        Ok(part_of(name))
    }

    /// Visits the parts of `interval` in ascending order with their values, in order to compare long names. `visit`
    /// returns whether it has copied the row. Other rows cost a fraction of an access, and a program does not keep them.
    pub(crate) fn skim(
        &self,
        interval: &Interval,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), Failure> {
        let Some(Interval { start, end }) = self.within_extent(interval) else {
            return Ok(());
        };
        let mut passed = 0_usize;
        let mut spent = Ok(());
        self.scan((&start, &end), Direction::Forward, true, &mut |part, value| {
            passed += 1;
            let parts = usize::from(passed.is_multiple_of(PASSED_PER_PART));
            let bytes = if visit(part, value) {
                value.len()
            } else {
                value.len() / SKIMMED_PER_BYTE
            };
            spent = self.budget.spend(parts, bytes);
            spent.map_or(ControlFlow::Break(()), ControlFlow::Continue)
        });
        spent
    }

    /// Returns `false` if the member with this `part` and `stored` value belongs to a sorted set that has
    /// hidden its ordered part (`types/sorted_set/order.rs`).
    fn is_visible(&self, part: &[u8], stored: &[u8]) -> bool {
        if self.hidden.is_empty() || self.kind != Kind::SortedSet {
            return true;
        }
        let score = &stored[stored.len().saturating_sub(8)..];
        let ordered = [
            &[FAMILY + 1],
            score,
            part.get(1 + HASH_BYTES..).unwrap_or_default(),
        ]
        .concat();
        self.hidden
            .position(&ordered)
            .is_none_or(|at| self.hidden.0[at].has_shadows && self.peek(&ordered).is_some())
    }

    /// Iterates over the members in `interval`.
    pub(super) fn named_in(&self, interval: Interval) -> impl Iterator<Item = Result<Member, Failure>> {
        self.stored_in(interval).map(|row| row.map(member))
    }

    fn stored_in(&self, interval: Interval) -> impl Iterator<Item = Result<StoredMember, Failure>> {
        self.iter(interval, Direction::Forward).filter(|row| {
            row.as_ref()
                .map_or(true, |(part, stored)| self.is_visible(part, stored))
        })
    }

    /// Deletes the row of the member `name` if `is_due` accepts its value, and returns the size that this frees.
    /// It charges nothing, and leaves `length` alone.
    pub(crate) fn reap_named(&mut self, name: &[u8], is_due: impl FnOnce(&[u8]) -> bool) -> usize {
        let part = part_of(name);
        let stored = self
            .peek(&part)
            .filter(|stored| is_due(&value_in(name, stored.clone())));
        let Some(stored) = stored else { return 0 };
        self.remove_seen(&part, &stored);
        let long = self.reap_value(&part, &value_in(name, stored.clone()));
        part.len() + stored.len() + long.map_or(0, |long| long.length as usize)
    }

    /// Returns the value of the member `name`, which is empty if it is long (`long_values.rs`).
    pub(crate) fn get_named(&self, name: &[u8]) -> Result<Option<Bytes>, Failure> {
        let part = self.part_of(name)?;
        Ok(self
            .get(&part)?
            .filter(|stored| self.is_visible(&part, stored))
            .map(|stored| value_in(name, stored)))
    }

    /// Sets the value of the member `name`, and returns its old value. Counts a new member in `length`.
    pub(crate) fn put_named(&mut self, name: &[u8], value: &[u8]) -> Result<Option<Bytes>, Failure> {
        let part = self.part_of(name)?;
        let old = self
            .put(&part, value_with(name, value))?
            .filter(|stored| self.is_visible(&part, stored));
        self.length += u64::from(old.is_none());
        Ok(old.map(|stored| value_in(name, stored)))
    }

    /// Removes the member `name`, and returns its value. Subtracts it from `length`.
    pub(crate) fn remove_named(&mut self, name: &[u8]) -> Result<Option<Bytes>, Failure> {
        let part = self.part_of(name)?;
        let old = self
            .get(&part)?
            .filter(|stored| self.is_visible(&part, stored))
            .inspect(|stored| self.remove_seen(&part, stored));
        self.length = self.length.saturating_sub(u64::from(old.is_some()));
        Ok(old.map(|stored| value_in(name, stored)))
    }

    /// Iterates over all members in the order of their parts.
    pub(crate) fn all_stored(&self) -> impl Iterator<Item = Result<StoredMember, Failure>> {
        self.stored_in(from_hash(0))
    }

    /// Returns all members in the order of their parts.
    pub(crate) fn read_stored(&self) -> Result<Vec<StoredMember>, Failure> {
        self.expect_parts(self.length)?;
        let mut members = self.take(&from_hash(0), Direction::Forward, usize::MAX)?;
        members.retain(|(part, stored)| self.is_visible(part, stored));
        Ok(members)
    }

    /// Returns the names and the values of all members, in the order of their parts.
    pub(crate) fn read_named(&self) -> Result<Vec<Member>, Failure> {
        Ok(self.read_stored()?.into_iter().map(member).collect())
    }

    /// Returns up to `count` different members that follow the position `random`, wrapping around at the end.
    pub(crate) fn named_from(&self, random: u64, count: usize) -> Result<Vec<Member>, Failure> {
        let later = from_hash(random);
        let earlier = Interval {
            start: vec![FAMILY],
            end: later.start.clone(),
        };
        if !self.hidden.is_empty() {
            return self
                .named_in(later)
                .chain(self.named_in(earlier))
                .take(count)
                .collect();
        }
        let mut found = self.take(&later, Direction::Forward, count)?;
        found.extend(self.take(&earlier, Direction::Forward, count - found.len())?);
        Ok(found.into_iter().map(member).collect())
    }

    /// Examines about `count` members from `cursor` on. Returns the next cursor, which is 0 at the end, and the members
    /// whose names match `pattern`. A packed collection is examined whole.
    pub(crate) fn scan_named(
        &self,
        cursor: u64,
        pattern: Option<Slice<'_>>,
        count: u64,
    ) -> Result<(u64, Vec<Member>), Failure> {
        let mut found = Vec::new();
        let mut last = None;
        let start = if self.is_packed() { 0 } else { cursor };
        let pattern = pattern.filter(|pattern| pattern.0 != b"*");
        let members = self.iter_about(from_hash(start), Direction::Forward, count.saturating_add(1));
        for (examined, stored) in (0..).zip(members) {
            let stored = stored?;
            let hash = hash_in(&stored.0);
            if !self.is_packed() && examined >= count.max(1) && last != Some(hash) {
                return Ok((hash, found));
            }
            last = Some(hash);
            if !self.is_visible(&stored.0, &stored.1) {
                continue;
            }
            let (name, value) = member(stored);
            if pattern.map_or(Ok(true), |pattern| self.budget.matches(pattern.0, &name))? {
                found.push((name, value));
            }
        }
        Ok((0, found))
    }
}
