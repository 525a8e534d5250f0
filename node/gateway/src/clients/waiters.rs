//! Queues the blocking commands of one node by key, and decides which of them look at a key after it has changed.
//!
//! Commands that compete for the same elements form one queue, in the order of their arrival. A change wakes only the
//! first one. If that finds nothing, neither would the others. If it leaves the queue, it wakes the next one.

use crate::protocol::reply::Refused;
use bytes::Bytes;
use flotilla_kv::database::TenantId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// The elements of a key for which a command waits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Demand {
    /// The elements of a list.
    List,
    /// The members of a sorted set.
    SortedSet,
    /// The new entries for this consumer group, and with a time in milliseconds also those that have been idle for
    /// that long.
    Group(Bytes, Option<u64>),
    /// The new entries of a stream, for the connection with this ID. They remain for other clients.
    Entries(u64),
}

/// The reason why a command stops waiting without a result.
#[derive(Clone, Debug)]
pub(crate) enum Interruption {
    /// The command replies with a null array.
    Timeout,
    /// The command replies with this error.
    Error(Refused),
    /// The connection is closing, and gets no reply.
    Closed,
}

/// The result of a command's latest look at its keys.
#[derive(Default)]
pub(crate) enum PollResult {
    /// The command has not looked yet.
    #[default]
    Pending,
    /// A range did not answer. The commands behind this one do not wait for it, because they may not need that range.
    Failed,
    /// The answer to `Query::Await` for each key.
    States(BTreeMap<Bytes, Bytes>),
}

/// The part of a blocking command that its connection, other connections and the queues can reach.
#[derive(Default)]
pub(crate) struct Waiter {
    is_blocked: AtomicBool,
    /// Whether the client has disconnected, so that an attempt that was only refused so far must not be repeated.
    pub(crate) is_abandoned: AtomicBool,
    seen: Mutex<PollResult>,
    /// Signals that one of the keys may have changed.
    pub(crate) changed: Notify,
    interruption: OnceLock<Interruption>,
    interrupted: Notify,
}

impl Waiter {
    /// Returns `true` if the command has found nothing at its first attempt, and still waits.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed) && self.interruption.get().is_none()
    }

    /// Records that the command waits. Returns `true` if it did not wait before.
    pub(crate) fn block(&self, seen: PollResult) -> bool {
        *self.seen.lock() = seen;
        !self.is_blocked.swap(true, Ordering::Relaxed)
    }

    /// Ends the command, unless an attempt in flight succeeds. Only the first call has an effect.
    pub(crate) fn interrupt(&self, interruption: Interruption) {
        if self.interruption.set(interruption).is_ok() {
            self.interrupted.notify_one();
        }
    }

    pub(crate) fn interruption(&self) -> Option<Interruption> {
        self.interruption.get().cloned()
    }

    /// Waits until the command is interrupted. Only the command's own task may call this.
    pub(crate) async fn interrupted(&self) -> Interruption {
        loop {
            if let Some(interruption) = self.interruption() {
                return interruption;
            }
            self.interrupted.notified().await;
        }
    }
}

/// The commands with one demand on one key, by the number of their arrival.
type Queue = BTreeMap<u64, Arc<Waiter>>;

/// The queues of one node.
#[derive(Default)]
pub(crate) struct Waiters {
    keys: Mutex<BTreeMap<Bytes, BTreeMap<Demand, Queue>>>,
    arrivals: AtomicU64,
}

/// A command's place in the queues of its keys. Dropping it wakes the commands that are next.
pub(crate) struct Place {
    waiters: Arc<Waiters>,
    number: u64,
    pub(crate) keys: Vec<Bytes>,
    pub(crate) demand: Demand,
}

impl Waiters {
    /// Appends `waiter` to the queue for `demand` on each of the `keys`.
    pub(crate) fn enter(self: &Arc<Self>, waiter: &Arc<Waiter>, keys: Vec<Bytes>, demand: Demand) -> Place {
        let number = self.arrivals.fetch_add(1, Ordering::Relaxed);
        let mut all = self.keys.lock();
        for key in &keys {
            let queue = all.entry(key.clone()).or_default().entry(demand.clone());
            queue.or_default().insert(number, waiter.clone());
        }
        Place {
            waiters: self.clone(),
            number,
            keys,
            demand,
        }
    }

    /// Returns the keys for which commands wait.
    pub(crate) fn keys(&self) -> Vec<Bytes> {
        self.keys.lock().keys().cloned().collect()
    }

    /// Returns the number of keys of `tenant` on which a command is blocked, and the number of those whose deletion would end one.
    pub(crate) fn blocking_keys(&self, tenant: TenantId) -> (usize, usize) {
        let mut blocking = 0;
        let mut ended_by_deletion = 0;
        for (_, queues) in self
            .keys
            .lock()
            .iter()
            .filter(|(key, _)| TenantId::of(key) == tenant)
        {
            let has_blocked =
                |(_, queue): &(&Demand, &Queue)| queue.values().any(|waiter| waiter.is_blocked());
            let mut demands = queues.iter().filter(has_blocked).peekable();
            blocking += usize::from(demands.peek().is_some());
            ended_by_deletion += usize::from(demands.any(|(demand, _)| matches!(demand, Demand::Group(..))));
        }
        (blocking, ended_by_deletion)
    }

    /// Wakes the first command of each queue of `key`, unless it has already seen the key in this `state`.
    pub(crate) fn wake(&self, key: &[u8], state: Option<&Bytes>) {
        let all = self.keys.lock();
        for queue in all.get(key).into_iter().flat_map(BTreeMap::values) {
            wake_first(queue, key, state);
        }
    }
}

fn wake_first(queue: &Queue, key: &[u8], state: Option<&Bytes>) {
    for waiter in queue.values() {
        let seen = waiter.seen.lock();
        if !matches!(&*seen, PollResult::States(states) if state.is_some() && states.get(key) == state) {
            waiter.changed.notify_one();
        }
        if !matches!(*seen, PollResult::Failed) {
            return;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut all = self.waiters.keys.lock();
        for key in &self.keys {
            let Some(queues) = all.get_mut(key) else { continue };
            let Some(queue) = queues.get_mut(&self.demand) else {
                continue;
            };
            let mut earlier = queue.range(..self.number).map(|(_, waiter)| waiter);
            let was_first = earlier.all(|waiter| matches!(*waiter.seen.lock(), PollResult::Failed));
            queue.remove(&self.number);
            if queue.is_empty() {
                queues.remove(&self.demand);
            } else if was_first {
                wake_first(queue, key, None);
            }
            if queues.is_empty() {
                all.remove(key);
            }
        }
    }
}
