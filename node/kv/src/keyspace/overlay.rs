//! Scans rows together with uncommitted changes, in either direction.

use super::small_map::SmallMap;
use super::state::{Direction, Visit, is_empty};
use bytes::Bytes;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// The new value of each changed row. `None` marks a deleted row.
pub(crate) type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// A map of changed rows, on which [`scan`] works.
pub(crate) trait Overlay {
    /// Iterates over the changes between `bounds`, which must not be empty.
    fn between(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Option<Bytes>)>;
}

impl Overlay for Changes {
    fn between(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Option<Bytes>)> {
        self.range::<[u8], _>(bounds).map(|(row, new)| (&row[..], new))
    }
}

impl<K: Ord + Borrow<[u8]>> Overlay for SmallMap<K, Option<Bytes>> {
    fn between(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Option<Bytes>)> {
        self.range(bounds).map(|(row, new)| (row.borrow(), new))
    }
}

/// Visits the rows between `bounds` as they are after `changes`. `below` scans the same bounds without the changes.
pub(crate) fn scan(
    changes: &impl Overlay,
    bounds: (Bound<&[u8]>, Bound<&[u8]>),
    direction: Direction,
    below: impl FnOnce(Visit<'_>),
    visit: Visit<'_>,
) {
    if is_empty(bounds.0, bounds.1) {
        return;
    }
    let mut changed = changes.between(bounds);
    let changed = std::iter::from_fn(|| match direction {
        Direction::Forward => changed.next(),
        Direction::Backward => changed.next_back(),
    });
    let mut changed = changed.peekable();
    let precedes = |row: &[u8], key: &[u8]| match direction {
        Direction::Forward => row < key,
        Direction::Backward => row > key,
    };
    let mut show = |key: &[u8], value: Option<&Bytes>| match value {
        Some(value) => visit(key, value),
        None => ControlFlow::Continue(()),
    };
    let mut flow = ControlFlow::Continue(());
    below(&mut |key, value| {
        while let Some((earlier, new)) = changed.next_if(|(row, _)| precedes(row, key)) {
            flow = show(earlier, new.as_ref());
            flow?;
        }
        flow = match changed.next_if(|(row, _)| row[..] == *key) {
            Some((_, new)) => show(key, new.as_ref()),
            None => show(key, Some(value)),
        };
        flow
    });
    if flow.is_continue() {
        let _ = changed.try_for_each(|(row, new)| show(row, new.as_ref()));
    }
}

/// Returns the changes of the rows that begin with `prefix`, each without that prefix.
pub(crate) fn parts(changes: &impl Overlay, prefix: &[u8]) -> Vec<(Vec<u8>, Option<Bytes>)> {
    let later = changes.between((Bound::Included(prefix), Bound::Unbounded));
    later
        .map_while(|(row, new)| Some((row.strip_prefix(prefix)?.to_vec(), new.clone())))
        .collect()
}
