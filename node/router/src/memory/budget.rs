//! Counts the memory of all clients, and chooses the connections to close.

use super::turn::{STALLED_AFTER, TurnQueue};
use crate::sharing::Sharing;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The memory that a connection may hold even if the budget is full, in bytes.
pub const ALLOWANCE_BYTES: usize = 256 << 10;

/// The amount up to which a connection's memory is not counted, in bytes. Thousands of idle connections would otherwise
/// fill the budget with their buffers, and ordinary commands would all write to its counters.
pub(super) const SMALL_BYTES: usize = 64 << 10;

/// The part of the budget that permits one more turn at a time. Half of it exceeds the largest command or reply,
/// except for long strings, which are refused if they do not fit.
const TURN_BYTES: usize = 160 << 20;

/// The memory that the clients of one node hold, and its limit.
#[derive(Debug)]
pub struct ClientMemory {
    limit: usize,
    held: AtomicUsize,
    /// The sum of `held` and the expected size of the answers in flight.
    planned: AtomicUsize,
    /// The Redis connections by the addresses of their holders.
    holders: Mutex<BTreeMap<usize, Arc<Holder>>>,
    /// The number of holders, which can be read without their lock.
    connections: AtomicUsize,
    /// The number of holders whose `unread_since` is set. Without any, a refusal need not search the holders.
    unread: AtomicUsize,
    /// The connections that need a turn to receive a large command.
    pub commands: Arc<TurnQueue>,
    /// The connections that need a turn to build a large reply. They do not wait for clients that send slowly.
    pub replies: Arc<TurnQueue>,
    /// The loads of the users of all gateways.
    pub sharing: Arc<Sharing>,
}

/// The part of a connection's account that other threads can reach.
#[derive(Debug, Default)]
pub(super) struct Holder {
    pub(super) bytes: AtomicUsize,
    /// The time since which the client has read none of its output, if the connection exceeds its allowance.
    unread_since: Mutex<Option<Instant>>,
    pub(super) is_closed: AtomicBool,
    wake: Arc<Notify>,
}

impl Holder {
    pub(super) fn new(wake: Arc<Notify>) -> Arc<Holder> {
        Arc::new(Holder {
            wake,
            ..Holder::default()
        })
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

/// The connections that may be closed to free memory, if they exceed their allowance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Victims {
    Stalled,
    All,
}

impl ClientMemory {
    /// Returns an unused budget of `limit` bytes.
    pub fn new(limit: usize) -> Arc<ClientMemory> {
        let turns = (limit / TURN_BYTES).max(1);
        Arc::new(ClientMemory {
            limit,
            held: AtomicUsize::new(0),
            planned: AtomicUsize::new(0),
            holders: Mutex::default(),
            connections: AtomicUsize::new(0),
            unread: AtomicUsize::new(0),
            commands: TurnQueue::new(turns),
            replies: TurnQueue::new(turns),
            sharing: Arc::default(),
        })
    }

    /// Returns the size of the budget, in bytes.
    #[inline]
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the number of bytes that clients hold.
    #[inline]
    pub fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Returns the most that one owner can be charged, in bytes.
    pub fn charge_max(&self) -> usize {
        self.limit / 8 * 5
    }

    /// Returns `true` if a connection may keep an empty buffer of `capacity` bytes. Such buffers are not counted,
    /// so a large one is kept only if an eighth of the budget would hold one for every connection.
    #[inline]
    pub fn may_keep(&self, capacity: usize) -> bool {
        capacity <= SMALL_BYTES || capacity * self.connections.load(Ordering::Relaxed) <= self.limit / 8
    }

    /// Returns `true` if connections need a turn to exceed their allowance.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.planned.load(Ordering::Relaxed) >= self.tight_bytes()
    }

    pub(super) fn tight_bytes(&self) -> usize {
        self.limit / 2
    }

    /// Returns the use up to which charges are admitted, which leaves the rest to connections.
    fn safe_bytes(&self) -> usize {
        self.limit / 8 * 7
    }

    /// Returns `true` if an owner that holds `own` bytes may take `more`. Closes stalled connections if that makes enough
    /// room.
    pub fn admits(&self, own: usize, more: usize) -> bool {
        let own = own + more;
        let ceiling = self.charge_max().max(self.safe_bytes().saturating_sub(2 * own));
        if own <= ALLOWANCE_BYTES || self.held() + more <= ceiling {
            return true;
        }
        let may_make_room = own <= ceiling && self.unread.load(Ordering::Relaxed) > 0;
        may_make_room && self.close_down_to(ceiling - more, Victims::Stalled)
    }

    /// Replaces `old` bytes that are held with `new` ones.
    #[inline]
    pub(super) fn hold(&self, old: usize, new: usize) {
        if old != new {
            // If the amount falls, the subtraction wraps around. The addition then wraps too, so the sum is correct.
            self.held.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
            self.plan(old, new);
        }
    }

    /// Replaces `old` bytes that are expected with `new` ones. Wakes the queues if memory is no longer tight.
    #[inline]
    pub(super) fn plan(&self, old: usize, new: usize) {
        if old == new {
            return;
        }
        let before = self.planned.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
        if before >= self.tight_bytes() && before - old + new < self.tight_bytes() {
            self.commands.wake_all();
            self.replies.wake_all();
        }
    }

    /// Replaces `old` bytes of a connection with `new` ones, and closes connections if that exceeds the budget.
    pub(super) fn hold_for(&self, holder: &Holder, old: usize, new: usize) {
        let before = holder.bytes.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
        self.hold(old, new);
        if new <= old || self.held() <= self.limit {
            return;
        }
        let own = before - old + new;
        if own > ALLOWANCE_BYTES {
            self.close_down_to(self.limit, Victims::All);
            // A closed connection frees its memory only when its task runs, and many others could grow before that.
            if self.held() > self.limit + self.limit / 4 {
                holder.close();
            }
        } else if own > SMALL_BYTES && self.held() > self.limit + self.limit / 2 {
            // The allowances of thousands of connections would add up to several times the budget.
            holder.close();
        }
    }

    /// Closes connections so that at most `target` bytes stay held: first those that have stalled for the longest time,
    /// and then the largest. Returns `false` if that is impossible, and then closes no `Victims::Stalled`.
    fn close_down_to(&self, target: usize, victims: Victims) -> bool {
        let holders = self.holders.lock();
        let now = Instant::now();
        let mut excess = self.held().saturating_sub(target);
        let mut candidates = Vec::new();
        for holder in holders.values() {
            let bytes = holder.bytes.load(Ordering::Relaxed);
            if holder.is_closed.load(Ordering::Relaxed) {
                excess = excess.saturating_sub(bytes);
            } else if bytes > ALLOWANCE_BYTES {
                let unread = holder.unread_since.lock().map(|since| now - since);
                let stalled = unread.filter(|unread| *unread >= STALLED_AFTER);
                if stalled.is_some() || victims == Victims::All {
                    candidates.push((stalled, bytes, holder));
                }
            }
        }
        if victims == Victims::Stalled && candidates.iter().map(|(_, bytes, _)| bytes).sum::<usize>() < excess
        {
            return false;
        }
        candidates.sort_by_key(|(stalled, bytes, _)| Reverse((*stalled, *bytes)));
        for (_, bytes, holder) in candidates {
            if excess > 0 {
                holder.close();
                excess = excess.saturating_sub(bytes);
            }
        }
        excess == 0
    }

    /// Records since when the client of `holder` has not read. Calls with and without a time must alternate.
    pub(super) fn set_unread(&self, holder: &Holder, since: Option<Instant>) {
        *holder.unread_since.lock() = since;
        match since {
            Some(_) => self.unread.fetch_add(1, Ordering::Relaxed),
            None => self.unread.fetch_sub(1, Ordering::Relaxed),
        };
    }

    pub(super) fn add(&self, holder: &Arc<Holder>) {
        self.holders.lock().insert(holder.address(), holder.clone());
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes a connection, and frees its memory. No thread may count for it afterwards.
    pub(super) fn remove(&self, holder: &Holder) {
        let mut holders = self.holders.lock();
        holders.remove(&holder.address());
        self.connections.fetch_sub(1, Ordering::Relaxed);
        self.hold(holder.bytes.load(Ordering::Relaxed), 0);
    }
}
