//! An open collection: an ordered map from parts to values, with the changes of one operation.

use super::stored::{Extents, Part, PartChanges, StoredCollection};
use crate::answer::Failure;
use crate::encoding::Slice;
use crate::keyspace::budget::Budget;
use crate::keyspace::head::{BodyReader, Kind, Summary};
use crate::keyspace::hidden::{HiddenIntervals, flip};
use crate::keyspace::members;
use crate::keyspace::overlay;
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::rows::continue_if;
use crate::keyspace::state::{Direction, State, Visit};
use crate::limits::{PACKED_BYTES_MAX, PACKED_PARTS_MAX, PART_BYTES_MAX, PASSED_PER_PART};
use bytes::Bytes;
use std::cell::RefCell;
use std::ops::{Bound, ControlFlow};

/// The number of parts in the first and in the largest page that [`Collection::iter`] reads.
const PAGE_PARTS: (usize, usize) = (8, 256);

/// The number of parts in the largest first page of [`Collection::iter_about`].
const FIRST_PAGE_PARTS_MAX: u64 = 1024;

/// The family of a hash whose parts begin with a deadline (`types/hash/deadlines.rs`).
pub(crate) const TIMED_FAMILY: u8 = 2;

/// Returns the deadline in a part of that family.
pub(crate) fn time_in(part: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(*part.get(1..)?.first_chunk()?))
}

/// A half-open interval of parts within one family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interval {
    /// The inclusive lower bound, which begins with the family byte.
    pub(crate) start: Vec<u8>,
    /// The exclusive upper bound.
    pub(crate) end: Vec<u8>,
}

impl Interval {
    /// Returns the interval of all parts that begin with `prefix`, whose first byte is a family below `ff`.
    pub(crate) fn prefixed(prefix: &[u8]) -> Interval {
        let kept = prefix
            .iter()
            .rposition(|byte| *byte < 0xff)
            .expect("no family is ff");
        let mut end = prefix[..=kept].to_vec();
        end[kept] += 1;
        let start = prefix.to_vec();
        Interval { start, end }
    }

    /// Returns the least part that is greater than `part`.
    pub(crate) fn after(part: &[u8]) -> Vec<u8> {
        [part, &[0]].concat()
    }

    /// Removes `part`, and all parts that a scan in `direction` visits before it.
    pub(crate) fn pass(&mut self, part: &[u8], direction: Direction) {
        match direction {
            Direction::Forward => self.start = Interval::after(part),
            Direction::Backward => self.end = part.to_vec(),
        }
    }
}

/// The handle of one collection. It is empty if the key does not exist.
pub(crate) struct Collection<'c> {
    /// The number of fields, members, elements or entries. The data type maintains it. Saving a collection of length
    /// 0 deletes the key, unless it is a stream.
    pub(crate) length: u64,
    /// The ordered parts that a list or a sorted set has gained (1) or lost (-1), and that its index does not count
    /// yet.
    pub(crate) uncounted: Vec<(RowKey, i64)>,
    pub(super) key: RowKey,
    pub(super) deadline: Option<u64>,
    /// Whether saving the collection changes its key.
    pub(crate) is_changed: bool,
    /// See `Typed::orders_whole_names`.
    pub(crate) orders_whole_names: bool,
    pub(super) state: &'c dyn State,
    pub(super) budget: &'c Budget,
    pub(crate) kind: Kind,
    exists: bool,
    meta: Bytes,
    /// The start of the keys of the member rows, or `None` if there are none.
    prefix: Option<RowKey>,
    pub(super) member_bytes: u64,
    extents: RefCell<Extents>,
    pub(super) hidden: HiddenIntervals,
    /// The time by which the deadlines of a hash's fields are later than their parts say
    /// (`head::with_shifted_fields`).
    pub(crate) shift_ms: i64,
    /// The changes of the member rows, by part. For a packed collection, these are all parts.
    changes: PartChanges,
}

impl<'c> Collection<'c> {
    pub(super) fn empty(state: &'c dyn State, budget: &'c Budget, key: &[u8], kind: Kind) -> Self {
        Collection {
            length: 0,
            uncounted: Vec::new(),
            key: RowKey::from(key),
            deadline: None,
            is_changed: false,
            orders_whole_names: false,
            state,
            budget,
            kind,
            exists: false,
            meta: Bytes::new(),
            prefix: None,
            member_bytes: 0,
            extents: RefCell::new(Extents::new()),
            hidden: HiddenIntervals::default(),
            shift_ms: 0,
            changes: PartChanges::new(),
        }
    }

    /// Returns a handle without parts, which has the key and the deadline of this one, and replaces it when
    /// it is saved.
    pub(crate) fn successor(&self) -> Self {
        Collection {
            deadline: self.deadline,
            is_changed: true,
            exists: self.exists,
            ..Collection::empty(self.state, self.budget, &self.key, self.kind)
        }
    }

    /// Fills an empty handle from the key's stored `head`.
    pub(super) fn load(&mut self, head: &Bytes) {
        let summary = Summary::decode(head).expect("rows are checked when they are read");
        let mut body = BodyReader::of(head);
        let share = |slice: Slice<'_>| head.slice_ref(slice.0);
        self.exists = true;
        self.length = summary.length;
        self.meta = share(body.field());
        self.prefix = (!summary.is_packed()).then(|| members::prefix_key(&self.key, summary.generation));
        self.member_bytes = summary.member_bytes;
        for (Slice(low), Slice(high)) in body.pairs() {
            let extent = (Part::from(low), Part::from(high));
            self.extents.get_mut().insert(low[0], extent);
        }
        let packed = body.pairs();
        // Leave room for a new member, which has two parts in a sorted set.
        self.changes.reserve(packed.len() + 2);
        for (part, value) in packed {
            self.changes.insert(Part::from(part.0), Some(share(value)));
        }
        if let Some(due) = summary.due {
            self.hidden = body.field();
            self.shift_ms = self
                .due()
                .map_or(0, |stored| due.wrapping_sub(stored).cast_signed());
        }
    }

    /// Returns a lower bound for the time from which the collection has rows to reap, or `None` if it will
    /// have none.
    pub(crate) fn due(&self) -> Option<u64> {
        match self.kind {
            Kind::Hash => Some(time_in(&self.extent(TIMED_FAMILY)?.0)?.saturating_add_signed(self.shift_ms)),
            _ => (!self.hidden.is_empty()).then_some(0),
        }
    }

    /// Returns `true` if the key existed when it was opened.
    pub(crate) fn exists(&self) -> bool {
        self.exists
    }

    /// Returns `true` if the collection has no member rows, so that reading all of it is cheap.
    pub(crate) fn is_packed(&self) -> bool {
        self.prefix.is_none()
    }

    /// Returns the start of the keys of the member rows, which is empty if there are none.
    pub(crate) fn row_prefix(&self) -> &[u8] {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// Returns the mean size of an element with all its parts, but without the start of their rows' keys. It is 0 in a
    /// packed collection.
    pub(crate) fn mean_element_bytes(&self) -> u64 {
        (self.member_bytes / self.length.max(1)).saturating_sub(self.row_prefix().len() as u64)
    }

    /// Returns the data type's own fields of the head. They are empty in a new collection.
    pub(crate) fn meta(&self) -> &Bytes {
        &self.meta
    }

    /// Replaces the data type's own fields of the head, which must be short.
    pub(crate) fn set_meta(&mut self, meta: impl Into<Bytes>) {
        self.meta = meta.into();
        self.is_changed = true;
    }

    /// Returns the value of `part`.
    pub(crate) fn get(&self, part: &[u8]) -> Result<Option<Bytes>, Failure> {
        let value = self.peek(part);
        self.budget.spend(1, value.as_ref().map_or(0, Bytes::len))?;
        Ok(value)
    }

    /// Returns the value of `part` without charging for it. The caller must bound such reads.
    pub(crate) fn peek(&self, part: &[u8]) -> Option<Bytes> {
        let shadow = self.hidden.position(part).map(|_| flip(part));
        let stored = shadow.as_deref().unwrap_or(part);
        match (self.changes.get(stored), &self.prefix) {
            (Some(value), _) => value.clone(),
            (None, Some(prefix)) if self.may_hold(part) => self.state.get(&join(prefix, stored)),
            (None, _) => None,
        }
    }

    fn may_hold(&self, part: &[u8]) -> bool {
        let extents = self.extents.borrow();
        let extent = part.first().and_then(|family| extents.get(family));
        extent.is_some_and(|(low, high)| low[..] <= *part && *part <= high[..])
    }

    /// Charges a program at once for new parts, which have at least these `sizes` with their values. If it were
    /// charged only part by part, a busy node would refuse it without learning whether a retry can succeed.
    pub(crate) fn reserve_parts(&self, sizes: impl Iterator<Item = usize>) -> Result<(), Failure> {
        if !self.budget.is_program() {
            return Ok(());
        }
        let mut rows = 0;
        let mut bytes = 0;
        for size in sizes {
            rows += 1;
            bytes += self.key.len() + size;
        }
        if self.state.reserve_rows(rows, bytes) {
            Ok(())
        } else {
            Err(self.budget.exhaust())
        }
    }

    /// Sets the value of `part`, which begins with a family below `ff`. Returns the old value.
    pub(crate) fn put(&mut self, part: &[u8], value: impl Into<Bytes>) -> Result<Option<Bytes>, Failure> {
        if part.len() > PART_BYTES_MAX {
            return Err(Failure::TooLong);
        }
        let old = self.get(part)?;
        let value = value.into();
        // Each member row repeats the key.
        let bytes = self.key.len() + part.len() + value.len();
        self.budget.spend(0, bytes)?;
        if self.budget.is_program() && old.is_none() && !self.state.admit_row(bytes) {
            return Err(self.budget.exhaust());
        }
        self.set(part, old.as_ref(), Some(value));
        Ok(old)
    }

    /// Removes `part`, and returns its value.
    pub(crate) fn remove(&mut self, part: &[u8]) -> Result<Option<Bytes>, Failure> {
        let old = self.get(part)?;
        if old.is_some() {
            self.set(part, old.as_ref(), None);
        }
        Ok(old)
    }

    /// Removes a part that a scan has just returned with this value. It saves the lookup of [`Self::remove`].
    pub(crate) fn remove_seen(&mut self, part: &[u8], value: &Bytes) {
        self.set(part, Some(value), None);
    }

    /// Replaces the value of `part`, which must be `old`, without charging for it.
    pub(crate) fn set(&mut self, part: &[u8], old: Option<&Bytes>, new: Option<Bytes>) {
        if new.is_some() && !self.is_packed() {
            widen(self.extents.get_mut(), part);
        }
        let Some(at) = self.hidden.position(part) else {
            return self.set_stored(part, old, new);
        };
        self.hidden.0[at].has_shadows = true;
        self.set_stored(&flip(part), old, new);
    }

    /// Changes a row as [`Self::set`] does, but ignores the extents and the hidden intervals.
    pub(super) fn set_stored(&mut self, part: &[u8], old: Option<&Bytes>, new: Option<Bytes>) {
        self.set_sized(part, old.map(Bytes::len), new);
    }

    /// Changes a row as [`Self::set_stored`] does, given only the length of its old value.
    pub(super) fn set_sized(&mut self, part: &[u8], old_bytes: Option<usize>, new: Option<Bytes>) {
        self.is_changed = true;
        if self.is_packed() && new.is_none() {
            self.changes.remove(part);
            return;
        }
        if let Some(prefix) = &self.prefix {
            let size =
                |bytes: Option<usize>| bytes.map_or(0, |bytes| prefix.len() + part.len() + bytes) as u64;
            self.member_bytes =
                (self.member_bytes + size(new.as_ref().map(Bytes::len))).saturating_sub(size(old_bytes));
        }
        self.changes.insert(Part::from(part), new);
    }

    /// Returns two parts between which all parts of `family` lie, both inclusive, without reading a row. The parts
    /// themselves may have been removed. Returns `None` only if the family is empty.
    pub(crate) fn extent(&self, family: u8) -> Option<(Part, Part)> {
        let copy = |low: &[u8], high: &[u8]| (Part::from(low), Part::from(high));
        if !self.is_packed() {
            return self
                .extents
                .borrow()
                .get(&family)
                .map(|(low, high)| copy(low, high));
        }
        // Each write of a hash asks for the family of deadlines, which is the last one and usually empty.
        self.changes
            .last_key()
            .filter(|last| last.first() >= Some(&family))?;
        let bounds = (Bound::Included(&[family][..]), Bound::Excluded(&[family + 1][..]));
        let mut parts = self.changes.range(bounds).map(|(part, _)| part);
        let low = parts.next()?;
        Some(copy(low, parts.next_back().unwrap_or(low)))
    }

    /// Moves one end of the extent of `family` to its first part in `direction`, without charging for it.
    pub(crate) fn shrink_extent(&self, family: u8, direction: Direction) {
        let Some((low, high)) = self.extent(family).filter(|_| !self.is_packed()) else {
            return;
        };
        let mut first = None;
        self.scan(
            (&low, &Interval::after(&high)),
            direction,
            false,
            &mut |part, _| {
                first = Some(Part::from(part));
                ControlFlow::Break(())
            },
        );
        let mut extents = self.extents.borrow_mut();
        match (first, direction) {
            (None, _) => extents.remove(&family),
            (Some(first), Direction::Forward) => extents.insert(family, (first, high)),
            (Some(first), Direction::Backward) => extents.insert(family, (low, first)),
        };
    }

    /// Returns the first part of `interval` in `direction`, with its value.
    pub(crate) fn first(
        &self,
        interval: &Interval,
        direction: Direction,
    ) -> Result<Option<(Bytes, Bytes)>, Failure> {
        Ok(self.take(interval, direction, 1)?.pop())
    }

    /// Returns the first `count` parts of `interval` in `direction`, with their values.
    pub(crate) fn take(
        &self,
        interval: &Interval,
        direction: Direction,
        count: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Failure> {
        let mut found = Vec::new();
        if count > 0 {
            self.visit(interval, direction, |part, value| {
                self.budget.spend(1, part.len() + value.len())?;
                found.push((Bytes::copy_from_slice(part), value.clone()));
                Ok(found.len() < count)
            })?;
        }
        Ok(found)
    }

    /// Visits the parts of `interval` in `direction` with their values, until `visit` breaks. It copies nothing.
    ///
    /// A log entry is charged as if it used [`Self::iter`]. For other requests, a part costs a fraction of an access.
    pub(crate) fn search(
        &self,
        interval: &Interval,
        direction: Direction,
        mut visit: impl FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Failure> {
        let is_entry = self.budget.is_of_entry();
        let mut page_parts = PAGE_PARTS.0;
        let mut page_end = page_parts;
        let mut passed = 0_usize;
        let mut is_done = false;
        self.visit(interval, direction, |part, value| {
            passed += 1;
            let parts = usize::from(is_entry || passed.is_multiple_of(PASSED_PER_PART));
            self.budget.spend(parts, part.len() + value.len())?;
            is_done = is_done || visit(part, value).is_break();
            if passed > page_end {
                page_parts = PAGE_PARTS.1.min(2 * page_parts);
                page_end += page_parts;
            }
            Ok(!is_done || (is_entry && passed < page_end))
        })
    }

    /// Takes the first `count` parts in `direction` out of `interval`. Returns `false` if it has fewer. They are charged
    /// as those of [`Self::take`] are.
    pub(crate) fn skip(
        &self,
        interval: &mut Interval,
        direction: Direction,
        count: u64,
    ) -> Result<bool, Failure> {
        let mut passed = 0;
        let mut last = None;
        if count > 0 {
            self.visit(interval, direction, |part, value| {
                self.budget.spend(1, part.len() + value.len())?;
                passed += 1;
                if passed == count {
                    last = Some(Part::from(part));
                }
                Ok(passed < count)
            })?;
        }
        if let Some(last) = last {
            interval.pass(&last, direction);
        }
        Ok(passed == count)
    }

    /// Visits the parts of `interval` in `direction` for as long as `visit` returns `Ok(true)`. It charges nothing.
    fn visit(
        &self,
        interval: &Interval,
        direction: Direction,
        mut visit: impl FnMut(&[u8], &Bytes) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let family = interval.start[0];
        let Some((low, high)) = self.extent(family) else {
            return Ok(());
        };
        let after_high = join(&high, &[0]);
        let start = interval.start.as_slice().max(&low[..]);
        let end = interval.end.as_slice().min(&after_high[..]);
        let mut first = None;
        let mut result = Ok(true);
        self.scan((start, end), direction, false, &mut |part, value| {
            first.get_or_insert_with(|| Part::from(part));
            result = visit(part, value);
            continue_if(result == Ok(true))
        });
        result?;
        // A scan from the edge of the extent has found the family's first or last part.
        let is_from_low = *start == low[..];
        let is_from_high = *end == after_high[..];
        let mut extents = self.extents.borrow_mut();
        match (first, extents.get_mut(&family), direction) {
            (Some(part), Some(extent), Direction::Forward) if is_from_low => extent.0 = part,
            (Some(part), Some(extent), Direction::Backward) if is_from_high => extent.1 = part,
            (None, Some(_), _) if is_from_low && is_from_high => drop(extents.remove(&family)),
            _ => {}
        }
        Ok(())
    }

    /// Announces that the operation will access at least `count` parts. A read that cannot afford them fails at once,
    /// instead of after it has spent its budget.
    pub(crate) fn expect_parts(&self, count: u64) -> Result<(), Failure> {
        if !self.is_outside_log() || self.is_packed() {
            return Ok(());
        }
        let count = count.try_into().unwrap_or(usize::MAX);
        self.expect_rows(count);
        self.budget.require(count)
    }

    /// Announces that the operation will scan about `rows` rows (see [`State::expect_rows`]).
    pub(super) fn expect_rows(&self, rows: usize) {
        self.state.expect_rows(rows);
    }

    /// Returns `true` if the operation is a read that belongs neither to a log entry nor to a program.
    pub(crate) fn is_outside_log(&self) -> bool {
        self.budget.is_outside_log
    }

    /// Returns `true` if the operation belongs to a program.
    pub(crate) fn is_in_program(&self) -> bool {
        self.budget.is_program()
    }

    /// Visits the parts between an inclusive and an exclusive bound. `is_passing` selects [`State::pass`].
    pub(super) fn scan(
        &self,
        (start, end): (&[u8], &[u8]),
        direction: Direction,
        is_passing: bool,
        visit: Visit<'_>,
    ) {
        if self.hidden.is_empty() {
            return self.scan_stored((start, end), direction, is_passing, visit);
        }
        let mut stretches = self.hidden.stretches(start, end);
        let mut flow = ControlFlow::Continue(());
        if direction == Direction::Backward {
            stretches.reverse();
        }
        for (start, end, has_shadows) in stretches {
            let convert = |part: &[u8]| {
                if has_shadows {
                    flip(part)
                } else {
                    RowKey::from(part)
                }
            };
            self.scan_stored(
                (&convert(start), &convert(end)),
                direction,
                is_passing,
                &mut |stored, value| {
                    flow = visit(&convert(stored), value);
                    flow
                },
            );
            if flow.is_break() {
                return;
            }
        }
    }

    /// Visits rows as [`Self::scan`] does, but ignores the hidden intervals.
    pub(super) fn scan_stored(
        &self,
        (start, end): (&[u8], &[u8]),
        direction: Direction,
        is_passing: bool,
        visit: Visit<'_>,
    ) {
        let below = |visit: Visit<'_>| {
            let Some(prefix) = &self.prefix else { return };
            let [start, end] = [start, end].map(|part| join(prefix, part));
            let visit: Visit<'_> = &mut |row, value| visit(&row[prefix.len()..], value);
            match direction {
                _ if is_passing => self.state.pass((&start, &end), direction, visit),
                Direction::Forward => self
                    .state
                    .scan(Bound::Included(&start), Bound::Excluded(&end), visit),
                Direction::Backward => {
                    self.state
                        .scan_back(Bound::Included(&start), Bound::Excluded(&end), visit)
                }
            }
        };
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        overlay::scan(&self.changes, bounds, direction, below, visit);
    }

    /// Visits the first `count` parts from `start` (inclusive) to `end` (exclusive), each with its position,
    /// and returns their number. It is cheaper than [`Self::take`], because it copies nothing.
    pub(crate) fn pass(
        &self,
        (start, end): (&[u8], &[u8]),
        count: u64,
        mut visit: impl FnMut(u64, &[u8]),
    ) -> Result<u64, Failure> {
        let Some((low, high)) = start
            .first()
            .and_then(|family| self.extent(*family))
            .filter(|_| count > 0)
        else {
            return Ok(0);
        };
        let after_high = join(&high, &[0]);
        let start = start.max(&low);
        let end = end.min(&after_high);
        let mut passed = 0;
        self.scan((start, end), Direction::Forward, false, &mut |part, _| {
            visit(passed, part);
            passed += 1;
            continue_if(passed < count)
        });
        self.budget.spend(1 + passed as usize / PASSED_PER_PART, 0)?;
        Ok(passed)
    }

    /// Iterates over the parts of `interval` in `direction`. It reads ahead, so use [`Self::take`] if the number of
    /// parts is known. It ends after an error.
    pub(crate) fn iter(
        &self,
        interval: Interval,
        direction: Direction,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), Failure>> + use<'_, 'c> {
        self.iter_about(interval, direction, 0)
    }

    /// Iterates as [`Self::iter`] does, for a caller that will need about `expected` parts. Unless the operation belongs to a
    /// log entry, one scan reads them.
    pub(crate) fn iter_about(
        &self,
        interval: Interval,
        direction: Direction,
        expected: u64,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), Failure>> + use<'_, 'c> {
        let mut rest = Some(interval);
        let mut page = Vec::new().into_iter();
        let mut count = PAGE_PARTS.0;
        if !self.budget.is_of_entry() {
            count = count.max(expected.min(FIRST_PAGE_PARTS_MAX) as usize);
        }
        std::iter::from_fn(move || {
            if page.len() == 0 {
                let mut interval = rest.take()?;
                let next = match self.take(&interval, direction, count) {
                    Ok(next) => next,
                    Err(failure) => return Some(Err(failure)),
                };
                if let Some((last, _)) = next.get(count - 1) {
                    interval.pass(last, direction);
                    rest = Some(interval).filter(|interval| interval.start < interval.end);
                }
                page = next.into_iter();
                count = PAGE_PARTS.1.min(2 * count);
            }
            page.next().map(Ok)
        })
    }

    /// Returns the collection's head and its new member rows, or `None` if it is empty.
    pub(crate) fn into_rows(self) -> Option<(Bytes, Vec<(Bytes, Bytes)>)> {
        self.into_stored().map(StoredCollection::into_rows)
    }

    /// Returns the form in which the collection is stored, or `None` if its key is to be deleted. A collection that
    /// has become large stays so.
    pub(super) fn into_stored(mut self) -> Option<StoredCollection> {
        if self.length == 0 && self.kind != Kind::Stream {
            return None;
        }
        let is_new = self.is_packed();
        let has_long_values = self.has_long_values();
        let parts = || {
            self.changes
                .iter()
                .filter_map(|(part, value)| Some((part, value.as_ref()?)))
        };
        let bytes = || {
            parts()
                .map(|(part, value)| part.len() + value.len())
                .sum::<usize>()
        };
        let is_packed = is_new && self.changes.len() <= PACKED_PARTS_MAX && bytes() <= PACKED_BYTES_MAX;
        if is_new && !is_packed {
            self.member_bytes =
                (bytes() + self.changes.len() * members::prefix_key(&self.key, 0).len()) as u64;
            parts().for_each(|(part, _)| widen(self.extents.get_mut(), part));
        }
        let summary = Summary {
            kind: self.kind,
            generation: u64::from(!is_packed),
            member_bytes: self.member_bytes,
            length: self.length,
            due: self.due(),
        };
        Some(StoredCollection {
            summary,
            is_new,
            has_long_values,
            meta: self.meta,
            hidden: self.hidden,
            extents: self.extents.into_inner(),
            is_packed,
            parts: self.changes,
        })
    }
}

fn widen(extents: &mut Extents, part: &[u8]) {
    let copy = || Part::from(part);
    match extents.get_mut(&part[0]) {
        Some((low, _)) if *part < low[..] => *low = copy(),
        Some((_, high)) if *part > high[..] => *high = copy(),
        Some(_) => {}
        None => drop(extents.insert(part[0], (copy(), copy()))),
    }
}
