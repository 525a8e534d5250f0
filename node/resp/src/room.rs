//! How much the connections of a node may hold of what their clients have not read yet, each and all together, in bytes. A
//! connection that has no room left does no more of its client's commands until the client reads.

use crate::limits::{CONNECTION_BYTES_MAX, CONNECTION_BYTES_MIN, INPUT_BYTES_MAX, NODE_BYTES_MAX};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What all connections hold. Commands that wait and replies are counted apart: clients that write much must not keep others from
/// reading.
#[derive(Debug, Default)]
pub(crate) struct Room {
    replies: AtomicUsize,
    input: AtomicUsize,
}

/// One connection's part of it.
#[derive(Debug)]
pub(crate) struct Share {
    room: Arc<Room>,
    replies: usize,
    input: usize,
}

impl Share {
    /// Of a connection that holds nothing.
    pub(crate) fn new(room: Arc<Room>) -> Share {
        let (replies, input) = (0, 0);
        Share { room, replies, input }
    }

    /// It holds so much of each now.
    pub(crate) fn set(&mut self, replies: usize, input: usize) {
        count(&self.room.replies, &mut self.replies, replies);
        count(&self.room.input, &mut self.input, input);
    }

    /// How much of replies it may hold.
    pub(crate) fn replies_max(&self) -> usize {
        of_the_rest(&self.room.replies, CONNECTION_BYTES_MAX)
    }

    /// How much it may hold of commands that must wait.
    pub(crate) fn input_max(&self) -> usize {
        of_the_rest(&self.room.input, INPUT_BYTES_MAX)
    }
}

fn count(all: &AtomicUsize, before: &mut usize, now: usize) {
    // Wraps around where less is held than before: the sum is right again afterwards.
    all.fetch_add(now.wrapping_sub(*before), Ordering::Relaxed);
    *before = now;
}

/// As much as usual, unless all connections together have taken what there is.
fn of_the_rest(all: &AtomicUsize, usual: usize) -> usize {
    match all.load(Ordering::Relaxed) < NODE_BYTES_MAX {
        true => usual,
        false => CONNECTION_BYTES_MIN,
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}
