//! Accounts for the memory that connections use for unread replies and buffered commands.
//!
//! There are limits for each connection and for the whole node. A connection that has reached its limit for
//! replies executes no more commands until its client reads.
//!
//! At the node's limit for commands, a connection that holds `CONNECTION_BYTES_MIN` is no longer read. If that applied to
//! all, no large command could be completed, and no memory would be freed. A few connections therefore get a *turn* to
//! continue, in the order in which they asked. A connection that stalls during its turn is closed.

use crate::limits::{CONNECTION_BYTES_MAX, CONNECTION_BYTES_MIN, NODE_BYTES_MAX, STALL_TIMEOUT};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The number of connections that have a turn at the same time.
pub(crate) const TURNS_MAX: usize = 4;

/// The memory that all connections of a node use, in bytes. Buffered commands and replies are counted
/// separately, so that clients that write a lot cannot block the reads of other clients.
#[derive(Debug, Default)]
pub(crate) struct Room {
    replies: AtomicUsize,
    input: AtomicUsize,
    /// The connections that need a turn. The first `TURNS_MAX` have one.
    queue: Mutex<VecDeque<Arc<Notify>>>,
}

impl Room {
    /// Returns `true` if the node has reached its limit for commands.
    pub(crate) fn is_input_full(&self) -> bool {
        self.input.load(Ordering::Relaxed) >= NODE_BYTES_MAX
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Arc<Notify>>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
        let freed = self.input.saturating_sub(input);
        let before = count(&self.room.input, &mut self.input, input);
        if before >= NODE_BYTES_MAX && before - freed < NODE_BYTES_MAX {
            self.room.queue().iter().for_each(|wake| wake.notify_one());
        }
    }

    /// Returns how many bytes of replies the connection may hold.
    pub(crate) fn replies_max(&self) -> usize {
        match self.room.replies.load(Ordering::Relaxed) < NODE_BYTES_MAX {
            true => CONNECTION_BYTES_MAX,
            false => CONNECTION_BYTES_MIN,
        }
    }
}

/// Changes a connection's usage from `before` to `now`, and returns the previous value of the node's total `all`.
fn count(all: &AtomicUsize, before: &mut usize, now: usize) -> usize {
    // If the connection's usage has decreased, the subtraction wraps around. The addition then wraps too, so
    // the node's total is correct.
    all.fetch_add(
        now.wrapping_sub(std::mem::replace(before, now)),
        Ordering::Relaxed,
    )
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}

/// A connection's place in the queue for a turn. Dropping it leaves the queue.
pub(crate) struct Turn {
    room: Arc<Room>,
    wake: Arc<Notify>,
    /// The time by which the client must have sent `CONNECTION_BYTES_MIN` more, or `None` until the turn has begun.
    deadline: Option<Instant>,
    /// The number of bytes that the client has sent since the deadline was set.
    received: usize,
}

impl Turn {
    /// Joins the queue. `wake` is notified when the turn can begin, or when the node is below its limit again.
    pub(crate) fn request(room: &Arc<Room>, wake: &Arc<Notify>) -> Turn {
        room.queue().push_back(wake.clone());
        Turn {
            room: room.clone(),
            wake: wake.clone(),
            deadline: None,
            received: 0,
        }
    }

    /// Begins the turn if it is due. Returns `true` if the connection has its turn.
    pub(crate) fn poll(&mut self) -> bool {
        let is_own = |wake: &Arc<Notify>| Arc::ptr_eq(wake, &self.wake);
        if self.deadline.is_none() && self.room.queue().iter().take(TURNS_MAX).any(is_own) {
            self.deadline = Some(Instant::now() + STALL_TIMEOUT);
        }
        self.deadline.is_some()
    }

    /// Returns the time at which the connection must be closed, or `None` while it waits for its turn.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Records that the client has sent `bytes`, which may extend the deadline.
    pub(crate) fn note_received(&mut self, bytes: usize) {
        self.received += bytes;
        if let Some(deadline) = self
            .deadline
            .as_mut()
            .filter(|_| self.received >= CONNECTION_BYTES_MIN)
        {
            (*deadline, self.received) = (Instant::now() + STALL_TIMEOUT, 0);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queue = self.room.queue();
        queue.retain(|wake| !Arc::ptr_eq(wake, &self.wake));
        if let Some(next) = queue.get(TURNS_MAX - 1) {
            next.notify_one();
        }
    }
}
