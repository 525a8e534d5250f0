//! Remembers *gaps*, which are ranges of a slot in which every key was deleted, so that scans can skip them.
//!
//! Deleted keys stay in the memtables and in the runs until a merge drops them, and a scan has to pass each
//! of them. A scan that repeatedly starts at the same key, as key expiry does, would pass more of them each
//! time. Each scan therefore records the long gaps that it finds, and later scans skip them.
//!
//! Gaps are internal to the store and do not change the result of a scan, so replicas of all versions purge
//! the same keys.

use super::layer::Layer;
use super::{Key, Memtable};
use crate::format::slot::Slot;
use crate::format::span::{Piece, Span};
use crate::limits::{GAP_KEYS_MIN, GAPS_MAX};
use crate::runs::Direction;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The known gaps (ranges of deleted keys) in one worker's slots. Gaps never touch or overlap.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    slots: BTreeMap<Slot, BTreeMap<Key, Key>>,
    /// The start keys of the gaps that contain many tombstones in the runs. Those tombstones are not visible
    /// in the memtables. Each key has the direction of the scan that found the tombstones.
    stored: BTreeMap<(Slot, Key), Direction>,
    /// The total number of deleted keys that scans have passed one by one.
    pub(crate) walked_over: u64,
}

impl Gaps {
    /// Returns the first gap that a scan of `span` in `direction` reaches.
    fn first(&self, slot: Slot, span: &Span, direction: Direction) -> Option<(&Key, &Key)> {
        let gaps = self.slots.get(&slot)?;
        let end = span.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let around = last_from(gaps, &span.start).filter(|(_, end)| end[..] > span.start[..]);
        let inside = gaps.range::<[u8], _>((Bound::Excluded(&span.start[..]), end));
        direction.next(&mut around.into_iter().chain(inside))
    }

    /// Returns the parts of `whole` that lie between gaps, in scan order. Each part comes with the gap that
    /// the scan skips before it.
    pub(crate) fn between<'g>(
        &'g self,
        whole: &Piece,
        direction: Direction,
    ) -> impl Iterator<Item = (Piece, Option<(&'g Key, &'g Key)>)> + use<'g> {
        let slot = whole.slot;
        let mut rest = Some((whole.span.clone(), None));
        std::iter::from_fn(move || {
            while let Some((span, passed)) = rest.take() {
                let Some(gap) = self.first(slot, &span, direction) else {
                    return Some((Piece { span, slot }, passed));
                };
                let before = Span::between(span.start, Some(Bytes::copy_from_slice(gap.0)));
                let after = Span::between(Bytes::copy_from_slice(gap.1), span.end);
                let (near, far) = if direction == Direction::Forward {
                    (before, after)
                } else {
                    (after, before)
                };
                rest = far.map(|span| (span, Some(gap)));
                if let Some(span) = near {
                    return Some((Piece { span, slot }, passed));
                }
            }
            None
        })
    }

    /// Records the gaps that a scan of `piece` found. `is_complete` is true if the scan reached the end of
    /// the piece.
    pub(crate) fn learn(&mut self, piece: &Piece, mut removed: RemovedKeys, is_complete: bool) {
        match (is_complete, removed.direction, &piece.span.end) {
            (true, Direction::Forward, Some(end)) => removed.end(end),
            _ => removed.close(),
        }
        self.walked_over += removed.all;
        for (gap, is_stored) in removed.found {
            self.add(piece.slot, gap, is_stored.then_some(removed.direction));
        }
    }

    fn add(&mut self, slot: Slot, (mut start, mut end): (Key, Key), mut stored: Option<Direction>) {
        let gaps = self.slots.entry(slot).or_default();
        while let Some((from, to)) = last_from(gaps, &end).filter(|(_, to)| **to >= start) {
            let from = from.clone();
            end = end.max(to.clone());
            gaps.remove(&from);
            stored = stored.or(self.stored.remove(&(slot, from.clone())));
            start = start.min(from);
        }
        if gaps.len() >= GAPS_MAX {
            // The slot has too many gaps, so forget them all. Most are obsolete after a checkpoint, and scans
            // find the others again.
            gaps.clear();
            self.stored.retain(|(of, _), _| *of != slot);
        }
        if let Some(direction) = stored {
            self.stored.insert((slot, start.clone()), direction);
        }
        gaps.insert(start, end);
    }

    /// Splits the gap that contains `key`, because the key is being written. Keeps the part on each side only
    /// if it still holds many deleted keys.
    pub(crate) fn fill(&mut self, slot: Slot, key: &[u8], tables: [Option<&Memtable>; 2]) {
        let Some(gaps) = self.slots.get_mut(&slot) else {
            return;
        };
        let Some((start, end)) = last_from(gaps, key).filter(|(_, end)| end.as_slice() > key) else {
            return;
        };
        let start = start.clone();
        let end = end.clone();
        gaps.remove(&start);
        let key = Key::from(key);
        // Assume that a scan reaches the gap's tombstones in the runs before the key that is being written. That
        // holds for forward scans of a queue and for backward scans of a stack. If the tombstones are on the
        // other side of the key, a later scan finds them again.
        let stored = self.stored.remove(&(slot, start.clone()));
        let sides = [
            (start, key.clone(), Direction::Forward),
            (behind(&key), end, Direction::Backward),
        ];
        for (start, end, direction) in sides {
            let is_stored = stored == Some(direction) && start < end;
            if is_stored {
                self.stored.insert((slot, start.clone()), direction);
            }
            if is_stored || gaps.len() < GAPS_MAX && is_long(slot, &start, &end, tables) {
                gaps.insert(start, end);
            }
        }
    }

    /// Extends the gap that ends at `key`, because the key is being deleted. Joins it with the following gap
    /// if the two then touch.
    pub(crate) fn widen(&mut self, slot: Slot, key: &[u8]) {
        let Some(gaps) = self.slots.get_mut(&slot) else {
            return;
        };
        let Some((start, _)) = last_from(gaps, key).filter(|(_, end)| end.as_slice() == key) else {
            return;
        };
        let start = start.clone();
        let next = behind(key);
        if let Some(direction) = self.stored.remove(&(slot, next.clone())) {
            self.stored.entry((slot, start.clone())).or_insert(direction);
        }
        let end = gaps.remove(&next).unwrap_or(next);
        gaps.insert(start, end);
    }

    /// Removes the gaps of `slot` in which `layer` has a value.
    pub(super) fn forget_filled(&mut self, slot: Slot, layer: &Layer) {
        let Some(gaps) = self.slots.get_mut(&slot) else {
            return;
        };
        gaps.retain(|start, end| layer.range(start, Some(end)).all(|(_, value)| value.is_none()));
        self.stored
            .retain(|(of, start), _| *of != slot || gaps.contains_key(start));
    }

    /// Removes all gaps of `slot`.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.slots.remove(&slot);
        self.stored.retain(|(of, _), _| *of != slot);
    }
}

/// Returns the last gap that starts at or before `key`.
fn last_from<'g>(gaps: &'g BTreeMap<Key, Key>, key: &[u8]) -> Option<(&'g Key, &'g Key)> {
    let until = (Bound::Unbounded, Bound::Included(key));
    gaps.range::<[u8], _>(until).next_back()
}

/// Returns the smallest key that is greater than `key`.
fn behind(key: &[u8]) -> Key {
    let mut next = Key::from(key);
    next.push(0);
    next
}

/// Returns `true` if the memtables hold at least `GAP_KEYS_MIN` keys from `start` to `end`. Stops counting at
/// that number.
fn is_long(slot: Slot, start: &Key, end: &Key, tables: [Option<&Memtable>; 2]) -> bool {
    if start >= end {
        return false;
    }
    let pairs = tables
        .into_iter()
        .flatten()
        .filter_map(|table| table.slots.get(&slot));
    let keys = pairs.flat_map(|pairs| pairs.range(start, Some(end)));
    keys.take(GAP_KEYS_MIN).count() == GAP_KEYS_MIN
}

/// Collects the gaps that one scan finds while it passes deleted keys.
#[derive(Debug)]
pub(crate) struct RemovedKeys {
    direction: Direction,
    /// The range of the consecutive deleted keys that the scan has just passed, as its lowest key and its
    /// exclusive end.
    streak: Option<(Key, Key)>,
    in_a_row: usize,
    /// The number of keys counted in `in_a_row` whose tombstones are in the runs.
    stored: usize,
    /// The gaps found so far, each with a flag that is set if it contains many tombstones in the runs.
    found: Vec<((Key, Key), bool)>,
    all: u64,
}

impl RemovedKeys {
    pub(crate) fn new(direction: Direction) -> RemovedKeys {
        RemovedKeys {
            direction,
            streak: None,
            in_a_row: 0,
            stored: 0,
            found: Vec::new(),
            all: 0,
        }
    }

    /// Records a deleted key that the scan has passed. `is_stored` is true if its tombstone is in a run.
    pub(crate) fn pass(&mut self, key: &[u8], is_stored: bool) {
        self.extend(key, behind(key));
        self.in_a_row += 1;
        self.stored += usize::from(is_stored);
        self.all += 1;
    }

    /// Returns the number of deleted keys that the scan has passed one by one.
    pub(crate) fn count(&self) -> u64 {
        self.all
    }

    /// Records that the scan has skipped a known gap. The deleted keys that follow may extend that gap.
    pub(crate) fn step_over(&mut self, gap: Option<(&Key, &Key)>) {
        if let Some((start, end)) = gap {
            self.extend(start, end.clone());
            self.in_a_row += GAP_KEYS_MIN;
        }
    }

    fn extend(&mut self, start: &[u8], end: Key) {
        match (&mut self.streak, self.direction) {
            (Some(streak), Direction::Forward) => streak.1 = end,
            (Some(streak), Direction::Backward) => streak.0 = Key::from(start),
            (None, _) => self.streak = Some((Key::from(start), end)),
        }
    }

    /// Ends the current streak of deleted keys at `key`, which is a key with a value or the end of a forward
    /// scan.
    pub(crate) fn end(&mut self, key: &[u8]) {
        match (&mut self.streak, self.direction) {
            (Some(streak), Direction::Forward) => streak.1 = Key::from(key),
            (Some(streak), Direction::Backward) => streak.0 = behind(key),
            (None, _) => return,
        }
        self.close();
    }

    /// Ends the current streak of deleted keys, and records it as a gap if it is long enough.
    fn close(&mut self) {
        let is_long = self.in_a_row >= GAP_KEYS_MIN;
        let is_stored = self.stored >= GAP_KEYS_MIN;
        self.in_a_row = 0;
        self.stored = 0;
        self.found
            .extend(self.streak.take().filter(|_| is_long).map(|gap| (gap, is_stored)));
    }
}
