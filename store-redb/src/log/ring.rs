//! Where in the ring a record goes, and which part of the ring is live: arithmetic only, no I/O.

use crate::format::header::Position;
use crate::limits::{BLOCK_BYTES, RESERVE_SHARE};
use std::ops::Range;

/// What `Ring::place` found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The record goes there.
    At(u64),
    /// The ring must first get another segment.
    Grow,
    /// There is no room until a checkpoint releases some.
    Full,
}

/// The live part of the ring. It runs from `tail` to `head`, or, when wrapped, from `tail` to `lap_end` and on from 0
/// to `head`. Records are contiguous: what a record did not fit into before the wrap is not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ring {
    capacity: u64,
    ready: u64,
    tail: u64,
    head: u64,
    lap_end: Option<u64>,
}

impl Ring {
    /// A ring whose live part is empty, at `at`. `ready` of its `capacity` bytes are usable.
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

    /// Takes room for a record of `length` bytes at the head.
    pub(crate) fn place(&mut self, length: u64) -> Place {
        if self.lap_end.is_some() {
            // Never up to the tail exactly: head == tail means empty.
            return match self.head + length < self.tail {
                true => self.take(length),
                false => Place::Full,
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

    /// Where the record found by recovery at `offset` belongs: the same moves as `place` made.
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

    /// Gives back everything before `to`, which was the head at some time since the tail was there.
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

    /// Another segment can be used: `ready` bytes are now.
    pub(crate) fn grow(&mut self, ready: u64) {
        assert!(
            ready <= self.capacity && ready > self.ready,
            "{} < {ready} <= {}",
            self.ready,
            self.capacity
        );
        self.ready = ready;
    }

    /// True when the head nears the last ready segment's end and will want another one soon.
    pub(crate) fn grows_soon(&self, segment_bytes: u64) -> bool {
        self.lap_end.is_none() && self.ready < self.capacity && self.ready - self.head < segment_bytes / 2
    }

    /// Bytes between tail and head, the unused end of a lap included.
    pub(crate) fn used(&self) -> u64 {
        match self.lap_end {
            None => self.head - self.tail,
            Some(lap_end) => lap_end - self.tail + self.head,
        }
    }

    /// Where the live records lie, in their order.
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

    /// Bytes of records that certainly find a place before anything is released, the reserve kept free. No record is
    /// longer than `record_bytes_max`: so much may stay unused at the lap's end.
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

    /// The part that is kept for hard states and the like.
    pub(crate) fn reserve(&self) -> u64 {
        self.capacity / RESERVE_SHARE
    }

    /// Goes on at the ring's start. When nothing is live before, the tail goes there too: else the head could pass it.
    fn restart(&mut self) {
        if self.lap_end.is_none() && self.tail == self.head {
            (self.tail, self.head) = (0, 0);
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

/// The ring, and how often room was released in it.
#[derive(Debug)]
pub(crate) struct RingState {
    pub(crate) ring: Ring,
    pub(crate) releases: u64,
    /// Up to here room was given back.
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

    /// Gives back what lies before `bound`. A checkpoint of a log that stood still has the same bound as the one before
    /// it: when that was the end of a lap, the offset says nothing any more, so it is not given to the ring twice.
    pub(crate) fn release(&mut self, bound: Position) {
        if bound.sequence > self.tail.sequence {
            self.ring.release(bound.offset);
            self.tail = bound;
        }
        self.releases += 1;
    }

    /// Everything before may be overwritten, nothing behind it.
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
        state.release(end); // a checkpoint while the log stood still
        assert_eq!((state.ring.used(), state.releases), (2, 3));
    }
}
