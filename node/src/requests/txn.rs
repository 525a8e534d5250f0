//! Runs transactions across ranges, and makes requests wait for their locks.
//!
//! `node/kv/src/txn.rs` describes the protocol. The ranges enforce it when they apply their logs, and this
//! module only drives it:
//!
//! * `coordinator.rs` runs a request of this node's clients, and `branches.rs` divides its keys by range.
//! * `queue.rs` holds the requests that wait for a lock in a range that this node leads.
//! * `recovery.rs` finishes the transactions whose coordinator has failed.
//! * `task.rs` runs the coordinator and the recovery without a runtime, so that the simulator can run them.

mod branches;
mod coordinator;
mod queue;
mod recovery;
mod task;
#[cfg(test)]
mod tests;

pub use recovery::OpenTransaction;

use super::Shared;
use crate::kv::txn::protocol::{Attempt, Commit, Message, Reply};
use crate::requests::limits::FINISH_TIMEOUT;
use bytes::Bytes;
use multiraft::Outcome;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The state of one node's transactions.
pub(super) struct Transactions {
    attempts: Mutex<Attempts>,
    queues: Mutex<queue::Queues>,
    tracked: Mutex<recovery::Tracked>,
    alarms: Mutex<task::Alarms>,
}

/// The attempts that this process coordinates.
struct Attempts {
    last: Attempt,
    running: BTreeSet<Attempt>,
}

impl Transactions {
    pub(super) fn new(node: u64, incarnation: u64) -> Transactions {
        let last = Attempt {
            node,
            incarnation,
            number: 0,
        };
        Transactions {
            attempts: Mutex::new(Attempts {
                last,
                running: BTreeSet::new(),
            }),
            queues: Mutex::default(),
            tracked: Mutex::default(),
            alarms: Mutex::default(),
        }
    }

    /// Returns a new attempt, which counts as running until `end`.
    fn begin(&self) -> Attempt {
        let mut attempts = lock(&self.attempts);
        attempts.last.number += 1;
        let attempt = attempts.last;
        attempts.running.insert(attempt);
        attempt
    }

    fn end(&self, attempt: Attempt) {
        lock(&self.attempts).running.remove(&attempt);
    }

    /// Returns `true` if this process still works on `attempt`, so that no other node needs to.
    pub(super) fn is_running(&self, attempt: Attempt) -> bool {
        lock(&self.attempts).running.contains(&attempt)
    }
}

impl Shared {
    /// Does the periodic work of transactions. Returns `true` if there may be more.
    pub(super) fn sweep_transactions(&self, now: Instant) -> bool {
        self.expire_waiters(now);
        self.recover_overdue(now);
        self.ring_alarms(now);
        self.has_transactions()
    }

    /// Returns `true` while `sweep_transactions` has something to watch.
    pub(super) fn has_transactions(&self) -> bool {
        let Transactions {
            queues,
            tracked,
            alarms,
            ..
        } = &self.transactions;
        if !self.view.locks().is_empty() || !lock(tracked).is_empty() {
            return true;
        }
        if !lock(queues).is_empty() {
            return true;
        }
        !lock(alarms).is_empty()
    }

    /// Sends a message to the range of its key.
    fn send_message(&self, message: &Message<'_>, timeout: std::time::Duration) -> task::Response {
        let key = message.routing_key().expect("a branch has a key");
        self.send_write(Bytes::copy_from_slice(key), message.encode(), timeout)
    }

    /// Sends the `Resolve` of each branch of a committed attempt at once. The returned future deletes the commit
    /// record if all of them are confirmed, and otherwise leaves the attempt to the recovery.
    fn finish(&self, commit: &Commit<'_>) -> impl Future<Output = ()> + use<> {
        let resolve = |branch| self.send_message(&Message::Resolve(branch), FINISH_TIMEOUT);
        let responses: Vec<_> = commit.others.iter().cloned().map(resolve).collect();
        let (attempt, home) = (commit.home.attempt, commit.home.key);
        let (key, forget) = (
            Bytes::copy_from_slice(home.0),
            Message::Forget { attempt, home }.encode(),
        );
        let shared = self.arc();
        async move {
            for response in responses {
                if reply_of(&response.outcome().await) != Some(Reply::Done) {
                    return;
                }
            }
            shared.send_write(key, forget, FINISH_TIMEOUT).outcome().await;
        }
    }
}

/// Returns the range's reply to a message, or `None` if the message failed or its outcome is unknown.
fn reply_of(outcome: &Outcome) -> Option<Reply<'_>> {
    match outcome {
        Outcome::Answered(answer) => Reply::decode(answer),
        Outcome::Refused(_) | Outcome::Unknown => None,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
