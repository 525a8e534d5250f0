//! Lets a few connections at a time exceed their allowance while memory is tight, in the order in which they asked.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The time after which a client that does not read its large reply counts as stalled.
pub const STALLED_AFTER: Duration = Duration::from_millis(500);

/// The number of bytes that a client must transfer to restart the timeout of its turn.
const PROGRESS_BYTES: usize = 1 << 20;

/// The connections that need a turn for one purpose.
#[derive(Debug)]
pub struct TurnQueue {
    /// The number of connections at the front of the queue that have their turn.
    pub turns: usize,
    connections: Mutex<VecDeque<Arc<Notify>>>,
}

impl TurnQueue {
    pub(super) fn new(turns: usize) -> Arc<TurnQueue> {
        Arc::new(TurnQueue {
            turns,
            connections: Mutex::default(),
        })
    }

    /// Adds a connection. `wake` is notified when its turn can begin, or when memory is no longer tight. During the turn,
    /// the client must transfer a mebibyte in each `timeout`.
    pub fn join(self: &Arc<Self>, wake: &Arc<Notify>, timeout: Duration) -> Turn {
        self.connections().push_back(wake.clone());
        Turn {
            queue: self.clone(),
            wake: wake.clone(),
            timeout,
            deadline: None,
            transferred: 0,
        }
    }

    pub(super) fn wake_all(&self) {
        self.connections().iter().for_each(|wake| wake.notify_one());
    }

    fn connections(&self) -> MutexGuard<'_, VecDeque<Arc<Notify>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection's place in a [`TurnQueue`]. Dropping it leaves the queue.
pub struct Turn {
    queue: Arc<TurnQueue>,
    wake: Arc<Notify>,
    timeout: Duration,
    /// The time by which the client must have transferred `PROGRESS_BYTES` more, or `None` until the turn has begun.
    deadline: Option<Instant>,
    /// The number of bytes that the client has transferred since the deadline was set.
    transferred: usize,
}

impl Turn {
    /// Begins the turn if it is due. Returns `true` if the connection has its turn.
    pub fn poll(&mut self) -> bool {
        let queue = &self.queue;
        let is_own = |wake: &Arc<Notify>| Arc::ptr_eq(wake, &self.wake);
        if self.deadline.is_none() && queue.connections().iter().take(queue.turns).any(is_own) {
            self.deadline = Some(Instant::now() + self.timeout);
        }
        self.deadline.is_some()
    }

    /// Returns the time at which the turn times out, or `None` while the connection waits for it.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Records that the client has sent or read `bytes`, which may extend the deadline.
    pub fn note_transferred(&mut self, bytes: usize) {
        self.transferred += bytes;
        if self.transferred >= PROGRESS_BYTES {
            self.extend();
        }
    }

    /// Restarts the timeout if the turn has begun.
    pub fn extend(&mut self) {
        if let Some(deadline) = &mut self.deadline {
            *deadline = Instant::now() + self.timeout;
            self.transferred = 0;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut connections = self.queue.connections();
        connections.retain(|wake| !Arc::ptr_eq(wake, &self.wake));
        if let Some(next) = connections.get(self.queue.turns - 1) {
            next.notify_one();
        }
    }
}
