//! Accounts for the memory that connections use for unread replies and buffered commands.
//!
//! There are limits for each connection and for the whole node. A connection that has reached its limit for
//! replies executes no more commands until its client reads.
//!
//! At the node's limit for commands, a connection that holds `CONNECTION_BYTES_MIN` is no longer read, and at the limit
//! for replies, it sends no more reads. If that applied to all, no large command or reply could be completed, and no
//! memory would be freed. A few connections therefore get a *turn* to continue, in the order in which they asked. A
//! connection that stalls during its turn is closed if the turn is for a command, and otherwise loses the turn.
//!
//! Answers can be larger than expected, so `backlog` enforces a hard limit on replies.

use crate::limits::{
    CONNECTION_BYTES_MAX, CONNECTION_BYTES_MIN, NODE_BYTES_CROWDED, NODE_BYTES_MAX, REPLY_TURN_TIMEOUT,
    STALL_TIMEOUT,
};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The number of connections that have a turn for the same pool at the same time.
pub(crate) const TURNS_MAX: usize = 4;

/// The memory that all connections of a node use. Buffered commands and replies are counted separately, so that
/// clients that write a lot cannot block the reads of other clients.
#[derive(Debug)]
pub(crate) struct Room {
    pub(crate) replies: Arc<Pool>,
    pub(crate) input: Arc<Pool>,
}

impl Default for Room {
    fn default() -> Room {
        Room {
            replies: Pool::new(REPLY_TURN_TIMEOUT),
            input: Pool::new(STALL_TIMEOUT),
        }
    }
}

/// The memory that all connections of a node use for one purpose.
#[derive(Debug)]
pub(crate) struct Pool {
    bytes: AtomicUsize,
    /// The connections that need a turn. The first `TURNS_MAX` have one.
    queue: Mutex<VecDeque<Arc<Notify>>>,
    /// The time within which a client must transfer `CONNECTION_BYTES_MIN` during its turn.
    turn_timeout: Duration,
}

impl Pool {
    fn new(turn_timeout: Duration) -> Arc<Pool> {
        Arc::new(Pool {
            bytes: AtomicUsize::new(0),
            queue: Mutex::default(),
            turn_timeout,
        })
    }

    /// Returns `true` if the node has reached its limit.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= NODE_BYTES_MAX
    }

    /// Returns `true` if completed turns have taken the node so far beyond its limit that their clients must read first.
    pub(crate) fn is_crowded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= NODE_BYTES_CROWDED
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Arc<Notify>>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes a connection's `usage` to `now`. Wakes the queue if that takes the node below its limit.
    fn count(&self, usage: &mut usize, now: usize) {
        let old = std::mem::replace(usage, now);
        // If the connection's usage has decreased, the subtraction wraps around. The addition then wraps too, so
        // the node's total is correct.
        let before = self.bytes.fetch_add(now.wrapping_sub(old), Ordering::Relaxed);
        if before >= NODE_BYTES_MAX && before - old + now < NODE_BYTES_MAX {
            self.queue().iter().for_each(|wake| wake.notify_one());
        }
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
        let replies = 0;
        let input = 0;
        Share { room, replies, input }
    }

    /// Records how many bytes of replies and of buffered commands the connection currently holds.
    pub(crate) fn set(&mut self, replies: usize, input: usize) {
        self.room.replies.count(&mut self.replies, replies);
        self.room.input.count(&mut self.input, input);
    }

    /// Returns how many bytes of replies the connection may hold.
    pub(crate) fn replies_max(&self) -> usize {
        if self.room.replies.is_full() {
            CONNECTION_BYTES_MIN
        } else {
            CONNECTION_BYTES_MAX
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, 0);
    }
}

/// A connection's place in the queue for a turn. Dropping it leaves the queue.
pub(crate) struct Turn {
    pool: Arc<Pool>,
    wake: Arc<Notify>,
    /// The time by which the client must have transferred `CONNECTION_BYTES_MIN` more, or `None` until the turn has begun.
    deadline: Option<Instant>,
    /// The number of bytes that the client has transferred since the deadline was set.
    transferred: usize,
}

impl Turn {
    /// Joins the queue. `wake` is notified when the turn can begin, or when the node is below its limit again.
    pub(crate) fn request(pool: &Arc<Pool>, wake: &Arc<Notify>) -> Turn {
        pool.queue().push_back(wake.clone());
        Turn {
            pool: pool.clone(),
            wake: wake.clone(),
            deadline: None,
            transferred: 0,
        }
    }

    /// Begins the turn if it is due. Returns `true` if the connection has its turn.
    pub(crate) fn poll(&mut self) -> bool {
        let is_own = |wake: &Arc<Notify>| Arc::ptr_eq(wake, &self.wake);
        if self.deadline.is_none() && self.pool.queue().iter().take(TURNS_MAX).any(is_own) {
            self.deadline = Some(Instant::now() + self.pool.turn_timeout);
        }
        self.deadline.is_some()
    }

    /// Returns the time at which the connection counts as stalled, or `None` while it waits for its turn.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Records that the client has sent or read `bytes`, which may extend the deadline.
    pub(crate) fn note_transferred(&mut self, bytes: usize) {
        self.transferred += bytes;
        if self.transferred >= CONNECTION_BYTES_MIN {
            self.extend();
        }
    }

    /// Restarts the timeout if the turn has begun.
    pub(crate) fn extend(&mut self) {
        if let Some(deadline) = &mut self.deadline {
            *deadline = Instant::now() + self.pool.turn_timeout;
            self.transferred = 0;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut queue = self.pool.queue();
        queue.retain(|wake| !Arc::ptr_eq(wake, &self.wake));
        if let Some(next) = queue.get(TURNS_MAX - 1) {
            next.notify_one();
        }
    }
}
