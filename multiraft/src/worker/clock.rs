//! The clocks that a worker reads, and the time of one turn.

use crate::types::{Instant, Stamp};

/// The host's clocks. Read after the inbox is drained.
pub trait Clock {
    /// Monotonic. If it goes back all the same, time stands still for the worker until it is where it was.
    fn now(&self) -> Instant;
    /// The wall clock, in milliseconds.
    fn stamp(&self) -> Stamp;
}

/// What a turn is taken with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// The host's clock, fixed for the turn.
    pub(super) now: Instant,
    /// The wall clock, if somebody needed it.
    pub(super) wall: Option<Stamp>,
}

impl Moment {
    /// The wall clock, read once.
    pub(super) fn wall(&mut self, clock: &impl Clock) -> Stamp {
        *self.wall.get_or_insert_with(|| clock.stamp())
    }
}
