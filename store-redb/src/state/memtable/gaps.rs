//! Gaps: stretches of a slot in which every key was removed. Removed keys stay in the memtables and in the runs until a
//! merge drops them, and a scan walks over each of them. A scan that begins at the same place again and again, as the expiry of keys
//! does, would walk over more of them each time. So a scan remembers the long gaps that it met, and later ones step over them.
//!
//! This is the store's business alone. The state machine knows nothing of it, so replicas of all versions purge the same keys.

use super::{Key, Memtable};
use crate::format::slot::Slot;
use crate::format::span::{Piece, Span};
use crate::limits::{GAP_KEYS_MIN, GAPS_MAX};
use crate::runs::Direction;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The known gaps of one worker's slots. They never touch or overlap.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    slots: BTreeMap<Slot, BTreeMap<Key, Key>>,
    /// The starts of the gaps that hold many stored tombstones, which the memtables do not show.
    stored: BTreeSet<(Slot, Key)>,
    /// Removed keys that scans walked over until now.
    pub(crate) walked_over: u64,
}

impl Gaps {
    /// Returns the gap in `span` that a scan in this direction meets first.
    fn first(&self, slot: Slot, span: &Span, direction: Direction) -> Option<(&Key, &Key)> {
        let gaps = self.slots.get(&slot)?;
        let end = span.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let around = last_from(gaps, &span.start).filter(|(_, end)| end[..] > span.start[..]);
        let inside = gaps.range::<[u8], _>((Bound::Excluded(&span.start[..]), end));
        direction.next(&mut around.into_iter().chain(inside))
    }

    /// Returns the parts of a piece that a scan has to look at, each with the gap that the scan passes before it.
    pub(crate) fn between<'g>(
        &'g self,
        whole: &Piece,
        direction: Direction,
    ) -> impl Iterator<Item = (Piece, Option<(&'g Key, &'g Key)>)> + use<'g> {
        let (slot, mut rest) = (whole.slot, Some((whole.span.clone(), None)));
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

    /// Remembers the gaps that a scan of this piece met. `is_complete` is true if it reached the end of the piece.
    pub(crate) fn learn(&mut self, piece: &Piece, mut removed: RemovedKeys, is_complete: bool) {
        match (is_complete, removed.direction, &piece.span.end) {
            (true, Direction::Forward, Some(end)) => removed.end(end),
            _ => removed.close(),
        }
        self.walked_over += removed.all;
        for (gap, is_stored) in removed.found {
            self.add(piece.slot, gap, is_stored);
        }
    }

    fn add(&mut self, slot: Slot, (mut start, mut end): (Key, Key), mut is_stored: bool) {
        let gaps = self.slots.entry(slot).or_default();
        while let Some((from, to)) = last_from(gaps, &end).filter(|(_, to)| **to >= start) {
            let from = from.clone();
            end = end.max(to.clone());
            gaps.remove(&from);
            is_stored |= self.stored.remove(&(slot, from.clone()));
            start = start.min(from);
        }
        if gaps.len() >= GAPS_MAX {
            gaps.clear(); // most are of no use any more after a checkpoint; scans find the others again
            self.stored.retain(|(of, _)| *of != slot);
        }
        if is_stored {
            self.stored.insert((slot, start.clone()));
        }
        gaps.insert(start, end);
    }

    /// A key is being written. What is left of its gap on either side is kept if it is still worth it.
    pub(crate) fn fill(&mut self, slot: Slot, key: &[u8], tables: [Option<&Memtable>; 2]) {
        let Some(gaps) = self.slots.get_mut(&slot) else {
            return;
        };
        let Some((start, end)) = last_from(gaps, key).filter(|(_, end)| end.as_slice() > key) else {
            return;
        };
        let (start, end) = (start.clone(), end.clone());
        gaps.remove(&start);
        let key = Key::from_slice(key);
        // Stored tombstones are taken to lie before the new key, as they do in a queue. If not, a scan finds them again.
        let is_stored = self.stored.remove(&(slot, start.clone())) && start < key;
        if is_stored {
            self.stored.insert((slot, start.clone()));
        }
        for (start, end, is_stored) in [(start, key.clone(), is_stored), (behind(&key), end, false)] {
            if is_stored || gaps.len() < GAPS_MAX && is_long(slot, &start, &end, tables) {
                gaps.insert(start, end);
            }
        }
    }

    /// A key is being removed: the gaps that it kept apart are one again.
    pub(crate) fn widen(&mut self, slot: Slot, key: &[u8]) {
        let Some(gaps) = self.slots.get_mut(&slot) else {
            return;
        };
        let Some((start, _)) = last_from(gaps, key).filter(|(_, end)| end.as_slice() == key) else {
            return;
        };
        let (start, next) = (start.clone(), behind(key));
        if self.stored.remove(&(slot, next.clone())) {
            self.stored.insert((slot, start.clone()));
        }
        let end = gaps.remove(&next).unwrap_or(next);
        gaps.insert(start, end);
    }

    /// Nothing is known of this slot any more.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.slots.remove(&slot);
        self.stored.retain(|(of, _)| *of != slot);
    }
}

/// The last gap that begins at this key or before it.
fn last_from<'g>(gaps: &'g BTreeMap<Key, Key>, key: &[u8]) -> Option<(&'g Key, &'g Key)> {
    let until = (Bound::Unbounded, Bound::Included(key));
    gaps.range::<[u8], _>(until).next_back()
}

/// The first key there can be behind this one.
fn behind(key: &[u8]) -> Key {
    let mut next = Key::from_slice(key);
    next.push(0);
    next
}

/// True if a scan would walk over many removed keys there. Looks at no more of them than it must.
fn is_long(slot: Slot, start: &Key, end: &Key, tables: [Option<&Memtable>; 2]) -> bool {
    if start >= end {
        return false;
    }
    let between = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
    let pairs = tables
        .into_iter()
        .flatten()
        .filter_map(|table| table.slots.get(&slot));
    let keys = pairs.flat_map(|pairs| pairs.range::<[u8], _>(between));
    keys.take(GAP_KEYS_MIN).count() == GAP_KEYS_MIN
}

/// The removed keys that a scan walks over.
#[derive(Debug)]
pub(crate) struct RemovedKeys {
    direction: Direction,
    /// The keys without a value that the scan has just passed, from the lowest up to the end.
    streak: Option<(Key, Key)>,
    in_a_row: usize,
    /// The part of `in_a_row` that is stored tombstones.
    stored: usize,
    /// Each gap, and whether it holds many stored tombstones.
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

    /// Records a removed key. `is_stored` is true if its tombstone is in a run.
    pub(crate) fn pass(&mut self, key: &[u8], is_stored: bool) {
        self.extend(key, behind(key));
        self.in_a_row += 1;
        self.stored += usize::from(is_stored);
        self.all += 1;
    }

    /// Records that the scan has stepped over a known gap. The keys that follow may make it longer.
    pub(crate) fn step_over(&mut self, gap: Option<(&Key, &Key)>) {
        if let Some((start, end)) = gap {
            self.extend(start, end.clone());
            self.in_a_row += GAP_KEYS_MIN;
        }
    }

    fn extend(&mut self, start: &[u8], end: Key) {
        match (&mut self.streak, self.direction) {
            (Some(streak), Direction::Forward) => streak.1 = end,
            (Some(streak), Direction::Backward) => streak.0 = Key::from_slice(start),
            (None, _) => self.streak = Some((Key::from_slice(start), end)),
        }
    }

    /// Records a key that has a value, or the end of a forward scan.
    pub(crate) fn end(&mut self, key: &[u8]) {
        match (&mut self.streak, self.direction) {
            (Some(streak), Direction::Forward) => streak.1 = Key::from_slice(key),
            (Some(streak), Direction::Backward) => streak.0 = behind(key),
            (None, _) => return,
        }
        self.close();
    }

    /// Ends the streak at the last key that was passed.
    fn close(&mut self) {
        let is_long = std::mem::take(&mut self.in_a_row) >= GAP_KEYS_MIN;
        let is_stored = std::mem::take(&mut self.stored) >= GAP_KEYS_MIN;
        self.found
            .extend(self.streak.take().filter(|_| is_long).map(|gap| (gap, is_stored)));
    }
}
