//! A write buffer over a group's rows, which can be committed or discarded.
//!
//! Reads through a draft see its changes, but the underlying rows do not change until [`Draft::keep`] is
//! called. `Command::Exec` runs on a draft, so its steps see each other's writes, and no row changes until
//! all answers are known to fit within the transaction's size limits.

use crate::keyspace::applier::{Applier, whole};
use crate::keyspace::changed_rows::ChangedRows;
use crate::keyspace::overlay;
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::state::{Direction, State, Visit, VisitHeads, user_key};
use crate::limits::RENEWED_BYTES_MAX;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ops::Bound;

/// The size below which a row counts for each access, in bytes. Remembering it would cost more than the access.
const COUNTED_ONCE_BYTES_MIN: usize = 128;

/// Uncommitted changes to a group's rows. Dropping the draft discards them.
pub(crate) struct Draft<'a> {
    below: &'a mut dyn State,
    changed: ChangedRows,
    /// The total size in bytes of the rows that were read or written through the draft.
    touched: Cell<usize>,
    /// The long rows that `touched` includes already, if each counts only once. Only a program counts in that way,
    /// because the effect of a log entry must not change.
    counted: Option<RefCell<HashSet<Vec<u8>>>>,
    /// The user key's row that was read last, unless the draft has changed since. An operation on a collection reads that row, and
    /// then needs its head again to replace it.
    last_read: Cell<Option<(RowKey, Option<Bytes>)>>,
}

impl<'a> Draft<'a> {
    /// Creates an empty draft on top of the state `below`.
    pub(crate) fn over(below: &'a mut dyn State) -> Draft<'a> {
        Draft {
            below,
            changed: ChangedRows::new(),
            touched: Cell::new(0),
            counted: None,
            last_read: Cell::new(None),
        }
    }

    /// Makes room for the changes of `rows` rows in an empty draft.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.changed.reserve(rows);
    }

    /// Returns the total size in bytes of the rows that were read or written through the draft.
    pub(crate) fn touched(&self) -> usize {
        self.touched.get()
    }

    fn touch(&self, row: usize) {
        self.touched.set(self.touched.get() + row);
    }

    /// Counts an access to `bytes` of the row at `key`, unless that row counts only once and has done so.
    fn touch_row(&self, key: &[u8], bytes: usize) {
        let counted = self.counted.as_ref().filter(|_| bytes >= COUNTED_ONCE_BYTES_MIN);
        if counted.is_none_or(|counted| counted.borrow_mut().insert(key.to_vec())) {
            self.touch(bytes);
        }
    }

    /// Counts a write of `bytes` to the row at `key`. A long value counts each time, because each write copies it.
    fn touch_written(&self, key: &[u8], bytes: usize) {
        if bytes > 2 * RENEWED_BYTES_MAX {
            self.touch(bytes);
        } else {
            self.touch_row(key, bytes);
        }
    }

    /// Records the new `value` of a row, and returns its previous change.
    fn change(&mut self, row: RowKey, value: Option<Bytes>) -> Option<Option<Bytes>> {
        *self.last_read.get_mut() = None;
        self.changed.insert(row, value)
    }

    /// Commits all changes to the underlying state.
    pub(crate) fn keep(mut self) {
        for (row, value) in self.changed.drain() {
            match value {
                Some(value) => self.below.put_borrowed(&row, value),
                None => self.below.delete(&row),
            }
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Calls `run` with an applier that writes to a draft. `run` returns whether to keep its changes, and the result.
    pub(crate) fn with_draft<T>(&mut self, run: impl FnOnce(&mut Applier<'_, Draft<'_>>) -> (bool, T)) -> T {
        let mut state = &mut *self.state;
        let mut draft = Draft::over(&mut state);
        draft.counted = self.budget.is_program().then(RefCell::default);
        let changed_before = self.changed_collections.len();
        let noticed = self.notices.mark();
        let mut drafted = Applier {
            state: &mut draft,
            loaded: self.counters.clone(),
            counters: self.counters.clone(),
            span: self.span,
            steps: self.steps,
            spans: self.spans.clone(),
            loaded_spans: None,
            recorded: Vec::new(),
            largest_change: self.largest_change,
            budget: self.budget.clone(),
            replayed_at: self.replayed_at,
            changed_collections: std::mem::take(&mut self.changed_collections),
            notices: std::mem::take(&mut self.notices),
        };
        let (is_kept, result) = run(&mut drafted);
        self.changed_collections = drafted.changed_collections;
        self.notices = drafted.notices;
        self.budget.was_exceeded = drafted.budget.was_exceeded;
        if is_kept {
            self.counters = drafted.counters;
            self.spans = drafted.spans;
            self.steps = drafted.steps;
            self.largest_change = drafted.largest_change;
            self.recorded.extend(drafted.recorded);
            draft.keep();
        } else {
            self.changed_collections.truncate(changed_before);
            self.notices.roll_back(noticed);
        }
        result
    }
}

impl State for Draft<'_> {
    fn has_missed(&self) -> bool {
        self.below.has_missed()
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        self.below.prefetch(keys);
    }

    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let row = match self.changed.get(key) {
            Some(value) => value,
            None => self.below.get(key),
        };
        self.touch_row(key, row.as_ref().map_or(0, Bytes::len));
        if user_key(key).is_some() {
            self.last_read.set(Some((RowKey::from(key), row.clone())));
        }
        row
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.put_borrowed(&key, value);
    }

    fn put_borrowed(&mut self, key: &[u8], value: Bytes) {
        self.touch_written(key, value.len());
        self.change(RowKey::from(key), Some(value));
    }

    fn delete(&mut self, key: &[u8]) {
        self.change(RowKey::from(key), None);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let below = |visit: Visit<'_>| self.below.scan(start, end, visit);
        let visit: Visit<'_> = &mut |key, value| {
            self.touch(value.len());
            visit(key, value)
        };
        overlay::scan(
            &*self.changed.sorted(),
            (start, end),
            Direction::Forward,
            below,
            visit,
        );
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let below = |visit: Visit<'_>| self.below.scan_back(start, end, visit);
        let visit: Visit<'_> = &mut |key, value| {
            self.touch(value.len());
            visit(key, value)
        };
        overlay::scan(
            &*self.changed.sorted(),
            (start, end),
            Direction::Backward,
            below,
            visit,
        );
    }

    fn pass(&self, (start, end): (&[u8], &[u8]), direction: Direction, visit: Visit<'_>) {
        let below = |visit: Visit<'_>| self.below.pass((start, end), direction, visit);
        overlay::scan(
            &*self.changed.sorted(),
            (Bound::Included(start), Bound::Excluded(end)),
            direction,
            below,
            visit,
        );
    }

    fn share(&mut self, from: &[u8], to: &[u8]) {
        self.below.share(from, to);
        let parts = overlay::parts(&*self.changed.sorted(), from);
        for (part, value) in parts {
            let row = join(to, &part);
            if !self.admit_row(row.len()) {
                return;
            }
            self.change(row, value);
        }
    }

    fn admit_row(&self, bytes: usize) -> bool {
        self.below.admit_row(bytes)
    }

    fn reserve_rows(&self, rows: usize, bytes: usize) -> bool {
        self.below.reserve_rows(rows, bytes)
    }

    fn random_for_value(&self) -> Option<u64> {
        self.below.random_for_value()
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        if let Some((_, row)) = self.last_read.take().filter(|(read, _)| read[..] == *key) {
            return row.map(whole);
        }
        match self.changed.get(key) {
            Some(value) => value.map(whole),
            None => self.below.head(key),
        }
    }

    fn charged_head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.head(key).inspect(|(_, length)| self.touch_row(key, *length))
    }

    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        self.touch_written(key, value.len());
        let old = match self.change(RowKey::from(key), Some(value)) {
            Some(drafted) => drafted.map(whole),
            None => self.below.head(key),
        };
        old.inspect(|(_, length)| self.touch_row(key, *length))
    }
}

/// Lets a draft wrap any state as `dyn State`, including a state whose type is unsized.
impl<S: State + ?Sized> State for &mut S {
    fn has_missed(&self) -> bool {
        (**self).has_missed()
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        (**self).prefetch(keys);
    }

    fn get(&self, key: &[u8]) -> Option<Bytes> {
        (**self).get(key)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        (**self).put(key, value);
    }

    fn put_borrowed(&mut self, key: &[u8], value: Bytes) {
        (**self).put_borrowed(key, value);
    }

    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        (**self).replace(key, value)
    }

    fn delete(&mut self, key: &[u8]) {
        (**self).delete(key);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        (**self).scan(start, end, visit);
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        (**self).scan_back(start, end, visit);
    }

    fn pass(&self, bounds: (&[u8], &[u8]), direction: Direction, visit: Visit<'_>) {
        (**self).pass(bounds, direction, visit);
    }

    fn share(&mut self, from: &[u8], to: &[u8]) {
        (**self).share(from, to);
    }

    fn admit_row(&self, bytes: usize) -> bool {
        (**self).admit_row(bytes)
    }

    fn reserve_rows(&self, rows: usize, bytes: usize) -> bool {
        (**self).reserve_rows(rows, bytes)
    }

    fn random_for_value(&self) -> Option<u64> {
        (**self).random_for_value()
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        (**self).head(key)
    }

    fn charged_head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        (**self).charged_head(key)
    }

    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        (**self).replace_head(key, value)
    }

    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: VisitHeads<'_>) {
        (**self).scan_heads(start, end, visit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;

    type Rows = BTreeMap<Bytes, Bytes>;

    fn row(number: u8) -> Bytes {
        vec![number].into()
    }

    /// Returns up to `most` rows between `start` and `end`.
    fn seen(state: &dyn State, start: u8, end: u8, most: usize) -> Vec<(Bytes, Bytes)> {
        let start = [start];
        let end = [end];
        let mut seen = Vec::new();
        state.scan(
            Bound::Included(&start),
            Bound::Excluded(&end),
            &mut |key, value| {
                seen.push((Bytes::copy_from_slice(key), value.clone()));
                if seen.len() < most {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            },
        );
        seen
    }

    #[test]
    fn a_charged_head_counts_as_much_as_the_whole_row() {
        let mut rows = Rows::from([(row(1), vec![0; 5000].into())]);
        let mut draft = Draft::over(&mut rows);
        draft.head(&row(1));
        assert_eq!(draft.touched(), 0);
        draft.charged_head(&row(1));
        assert_eq!(draft.touched(), 5000);
        draft.replace_head(&row(1), row(2));
        assert_eq!(draft.touched(), 10_001);
        assert_eq!(draft.replace_head(&row(1), row(3)), Some((row(2), 1)));
        assert_eq!(draft.touched(), 10_003);
    }

    #[test]
    fn a_head_shows_the_changes_since_its_row_was_read() {
        let key = crate::keyspace::state::user_row_key(b"key");
        let mut rows = Rows::from([(Bytes::copy_from_slice(&key), row(1))]);
        let mut draft = Draft::over(&mut rows);
        draft.get(&key);
        assert_eq!(draft.head(&key), Some((row(1), 1)));
        draft.get(&key);
        draft.delete(&key);
        assert_eq!(draft.head(&key), None);
    }

    proptest! {
        #[test]
        fn a_draft_reads_as_if_its_changes_were_made_and_makes_them_when_it_is_kept(
            below in prop::collection::btree_map(0..20u8, 0..9u8, 0..12),
            changes in prop::collection::vec((0..20u8, prop::option::of(10..19u8), any::<bool>()), 0..20),
            (start, end, most) in (0..21u8, 0..21u8, 1..20usize),
        ) {
            let before: Rows = below.into_iter().map(|(key, value)| (row(key), row(value))).collect();
            let mut rows = before.clone();
            let mut wanted = before.clone();
            let mut draft = Draft::over(&mut rows);
            for (key, value, replaces) in changes {
                let key = row(key);
                match value {
                    Some(value) if replaces => {
                        prop_assert_eq!(draft.replace(&key, row(value)), wanted.replace(&key, row(value)));
                    }
                    Some(value) => {
                        draft.put(key.clone(), row(value));
                        wanted.put(key.clone(), row(value));
                    }
                    None => {
                        draft.delete(&key);
                        wanted.delete(&key);
                    }
                }
                prop_assert_eq!(draft.get(&key), State::get(&wanted, &key));
            }
            prop_assert_eq!(seen(&draft, start, end, most), seen(&wanted, start, end, most));
            prop_assert_eq!(&*draft.below.get(&row(0)).unwrap_or_default(), &*before.get(&row(0)).cloned().unwrap_or_default());
            draft.keep();
            prop_assert_eq!(rows, wanted);
        }
    }
}
