//! Computes where in the ring a record goes, and which part of the ring is in use. This module does no I/O.
//!
//! New records are appended at the *head*, and checkpoints free old records by advancing the *tail*. A record
//! is never split. If it does not fit before the end of the ring, the head wraps around and a new *lap*
//! starts at offset 0.

use crate::format::header::Position;
use crate::limits::{BLOCK_BYTES, RESERVE_SHARE};
use std::ops::Range;

/// The result of `Ring::place`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The record goes at this offset in the ring.
    At(u64),
    /// The record does not fit until another segment has been filled with zeros.
    Grow,
    /// The record does not fit until a checkpoint releases space.
    Full,
}

/// Tracks the part of the ring that is in use.
///
/// That part extends from `tail` to `head`. After a wrap, it extends from `tail` to `lap_end`, and continues
/// from 0 to `head`. Records are contiguous, so the space after `lap_end` stays unused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ring {
    capacity: u64,
    ready: u64,
    tail: u64,
    head: u64,
    lap_end: Option<u64>,
}

impl Ring {
    /// Returns an empty ring with its head and tail at offset `at`. Only the first `ready` of its `capacity`
    /// bytes are usable.
    pub(crate) fn new(capacity: u64, ready: u64, at: u64) -> Ring {
        assert!(at <= ready && ready <= capacity, "{at} <= {ready} <= {capacity}");
        Ring {
            capacity,
            ready,
            tail: at,
            head: at,
            lap_end: None,
        }
    }

    /// Reserves space for a record of `length` bytes at the head, if it fits.
    pub(crate) fn place(&mut self, length: u64) -> Place {
        if self.lap_end.is_some() {
            // The head must never catch up with the tail, because `head == tail` means that the ring is
            // empty.
            return if self.head + length < self.tail {
                self.take(length)
            } else {
                Place::Full
            };
        }
        if self.head + length <= self.ready {
            self.take(length)
        } else if self.ready < self.capacity {
            Place::Grow
        } else if length < self.tail {
            self.wrap();
            self.take(length)
        } else {
            Place::Full
        }
    }

    /// Advances the head past a record that recovery found at `offset`, as `place` did when the record was
    /// written.
    pub(crate) fn replay(&mut self, offset: u64, length: u64) {
        if offset != self.head {
            assert!(
                offset == 0 && self.lap_end.is_none(),
                "a record at {offset}, the head is {}",
                self.head
            );
            self.restart();
        }
        self.head += length;
        assert!(
            self.head <= self.ready,
            "a record ends at {}, the ring at {}",
            self.head,
            self.ready
        );
    }

    /// Frees all space before offset `to`, which must be an earlier position of the head that the tail has
    /// not passed.
    pub(crate) fn release(&mut self, to: u64) {
        match self.lap_end {
            Some(lap_end) if (self.tail..lap_end).contains(&to) => self.tail = to,
            Some(lap_end) if to == lap_end => {
                self.tail = 0;
                self.lap_end = None;
            }
            _ => {
                assert!(to <= self.head, "released up to {to}, the head is {}", self.head);
                self.tail = to;
                self.lap_end = None;
            }
        }
    }

    /// Increases the usable size of the ring to `ready` bytes, after another segment has been filled.
    pub(crate) fn grow(&mut self, ready: u64) {
        assert!(
            ready <= self.capacity && ready > self.ready,
            "{} < {ready} <= {}",
            self.ready,
            self.capacity
        );
        self.ready = ready;
    }

    /// Returns the head if the ring can still grow, and has less usable space after the head than before it.
    pub(crate) fn head_past_middle(&self) -> Option<u64> {
        let can_grow = self.lap_end.is_none() && self.ready < self.capacity;
        (can_grow && self.head > self.ready / 2).then_some(self.head)
    }

    /// Returns `true` if the head is within half a segment of the end of the usable space, and the ring can
    /// still grow.
    pub(crate) fn grows_soon(&self, segment_bytes: u64) -> bool {
        self.lap_end.is_none() && self.ready < self.capacity && self.ready - self.head < segment_bytes / 2
    }

    /// Returns the number of bytes in the records between the tail and the head.
    pub(crate) fn used(&self) -> u64 {
        match self.lap_end {
            None => self.head - self.tail,
            Some(lap_end) => lap_end - self.tail + self.head,
        }
    }

    /// Returns the byte ranges of the records in use, oldest first. The second range is empty unless the ring
    /// has wrapped.
    pub(crate) fn live(&self) -> [Range<u64>; 2] {
        match self.lap_end {
            None => [self.tail..self.head, 0..0],
            Some(lap_end) => [self.tail..lap_end, 0..self.head],
        }
    }

    pub(crate) fn capacity(&self) -> u64 {
        self.capacity
    }

    pub(crate) fn ready(&self) -> u64 {
        self.ready
    }

    pub(crate) fn head(&self) -> u64 {
        self.head
    }

    /// Returns the number of bytes of records that are guaranteed to fit before a checkpoint frees more space.
    /// The part of the ring that is reserved for writes that cannot be rejected does not count.
    ///
    /// `record_bytes_max` is the size of the largest record. Up to that much space may stay unused at the end
    /// of a lap.
    pub(crate) fn room(&self, record_bytes_max: u64) -> u64 {
        let free = match self.lap_end {
            Some(_) => (self.tail - self.head).saturating_sub(BLOCK_BYTES),
            None => {
                let rest = self.capacity - self.head;
                rest.max((rest + self.tail).saturating_sub(record_bytes_max + BLOCK_BYTES))
            }
        };
        free.saturating_sub(self.reserve())
    }

    /// Returns the number of bytes that are reserved for hard states and other writes that cannot be
    /// rejected.
    pub(crate) fn reserve(&self) -> u64 {
        self.capacity / RESERVE_SHARE
    }

    /// Moves the head to the start of the ring. If the ring is empty, moves the tail there too, because the
    /// head could otherwise overtake it.
    fn restart(&mut self) {
        if self.lap_end.is_none() && self.tail == self.head {
            self.tail = 0;
            self.head = 0;
        } else {
            self.wrap();
        }
    }

    fn take(&mut self, length: u64) -> Place {
        let at = self.head;
        self.head += length;
        Place::At(at)
    }

    fn wrap(&mut self) {
        self.lap_end = Some(self.head);
        self.head = 0;
    }
}

/// The ring, together with its tail position and the number of times that space was released.
#[derive(Debug)]
pub(crate) struct RingState {
    pub(crate) ring: Ring,
    pub(crate) releases: u64,
    /// The position before which all space has been released.
    tail: Position,
}

impl RingState {
    pub(crate) fn new(ring: Ring, tail: Position) -> RingState {
        RingState {
            ring,
            releases: 0,
            tail,
        }
    }

    /// Frees all space before `bound`, unless the tail is already there.
    ///
    /// If the log was idle, a checkpoint has the same bound as the previous one. That bound must not be
    /// passed to the ring twice, because its offset is meaningless after the first release if it was the end
    /// of a lap.
    pub(crate) fn release(&mut self, bound: Position) {
        if bound.sequence > self.tail.sequence {
            self.ring.release(bound.offset);
            self.tail = bound;
        }
        self.releases += 1;
    }

    /// Returns the position of the tail. Records before it may be overwritten, and records from it on may
    /// not.
    pub(crate) fn tail(&self) -> Position {
        self.tail
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::ring::Place;

    #[test]
    fn the_end_of_a_lap_is_given_back_once() {
        let start = Position::default();
        let mut state = RingState::new(Ring::new(8, 8, 0), start);
        let end = Position {
            offset: 8,
            sequence: 2,
        };
        assert_eq!(
            (state.ring.place(4), state.ring.place(4)),
            (Place::At(0), Place::At(4))
        );
        state.release(Position {
            offset: 4,
            sequence: 1,
        });
        assert_eq!(
            state.ring.place(2),
            Place::At(0),
            "the next lap begins before this one is given back"
        );
        state.release(end);
        // A second checkpoint releases the same position, as happens while the log is idle.
        state.release(end);
        assert_eq!((state.ring.used(), state.releases), (2, 3));
    }
}
