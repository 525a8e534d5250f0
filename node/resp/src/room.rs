//! Accounts for the memory that connections use for unread replies and buffered commands.
//!
//! There are limits for each connection and for the whole node. A connection that has reached its limit for
//! replies executes no more commands until its client reads.

use crate::limits::{CONNECTION_BYTES_MAX, CONNECTION_BYTES_MIN, INPUT_BYTES_MAX, NODE_BYTES_MAX};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory that all connections of a node use, in bytes. Buffered commands and replies are counted
/// separately, so that clients that write a lot cannot block the reads of other clients.
#[derive(Debug, Default)]
pub(crate) struct Room {
    replies: AtomicUsize,
    input: AtomicUsize,
}

/// One connection's share of the memory that is counted in `Room`.
#[derive(Debug)]
pub(crate) struct Share {
    room: Arc<Room>,
    replies: usize,
    input: usize,
}

impl Share {
    /// Returns the share of a connection that uses no memory yet.
    pub(crate) fn new(room: Arc<Room>) -> Share {
        let (replies, input) = (0, 0);
        Share { room, replies, input }
    }

    /// Records how many bytes of replies and of buffered commands the connection currently holds.
    pub(crate) fn set(&mut self, replies: usize, input: usize) {
        count(&self.room.replies, &mut self.replies, replies);
        count(&self.room.input, &mut self.input, input);
    }

    /// Returns how many bytes of replies the connection may hold.
    pub(crate) fn replies_max(&self) -> usize {
        of_the_rest(&self.room.replies, CONNECTION_BYTES_MAX)
    }

    /// Returns how many bytes of commands the connection may buffer.
    pub(crate) fn input_max(&self) -> usize {
        of_the_rest(&self.room.input, INPUT_BYTES_MAX)
    }
}

fn count(all: &AtomicUsize, before: &mut usize, now: usize) {
    // If the connection's usage has decreased, the subtraction wraps around. The addition then wraps too, so
    // the node's total is correct.
    all.fetch_add(now.wrapping_sub(*before), Ordering::Relaxed);
    *before = now;
}

/// Returns the `usual` limit for a connection, or the minimum if the node-wide total `all` has reached its
/// limit.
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
