//! Enforces the hard limit on the replies that all connections of a node hold.
//!
//! The limits in `room` make connections wait before they send requests, but the size of an answer is known only when
//! it arrives. Every answer is therefore counted on the thread that delivers it. Each connection has an allowance, and
//! the node's *backlog* is the sum of the bytes above those allowances. Three measures apply as the backlog grows:
//!
//! 1. Answers to pipelined reads are discarded, and the pipeline repeats those reads when it has room.
//! 2. The connections whose clients have not read for the longest time are closed.
//! 3. A closed connection frees its memory only when its task runs. If too much awaits that, the connection that grows
//!    is closed too.
//!
//! A connection within its allowance takes no lock, and is never closed.

use crate::limits::{BACKLOG_BYTES_MAX, BACKLOG_BYTES_SOFT, NODE_BYTES_MAX};
use bytes::Bytes;
use multiraft::{AnswerSink, Outcome, Term};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;

/// The connections of a node that exceed their allowances.
#[derive(Default)]
pub(crate) struct Backlog(Mutex<Holders>);

#[derive(Default)]
struct Holders {
    /// The connections, keyed by the addresses of their accounts.
    all: BTreeMap<usize, Holder>,
    /// The sum of their excesses, in bytes.
    bytes: usize,
}

struct Holder {
    account: Arc<ReplyAccount>,
    /// The number of bytes above the allowance.
    excess: usize,
    /// The time since which the client has read none of its output, or `None` if it has no output.
    unread_since: Option<Instant>,
}

impl Holders {
    /// Closes connections until the others hold at most `BACKLOG_BYTES_SOFT`.
    fn close_slowest(&self) {
        let all = self.all.values();
        let mut open: Vec<&Holder> = all.filter(|holder| !holder.account.is_closed()).collect();
        let now = Instant::now();
        open.sort_by_key(|holder| (Reverse(holder.unread_since.unwrap_or(now)), holder.excess));
        let mut bytes = 0;
        for holder in open {
            bytes += holder.excess;
            if bytes > BACKLOG_BYTES_SOFT {
                holder.account.close();
            }
        }
    }
}

/// The size of the answers and replies that one connection holds.
struct ReplyAccount {
    backlog: Arc<Backlog>,
    allowance: usize,
    bytes: AtomicUsize,
    is_closed: AtomicBool,
    wake: Arc<Notify>,
}

impl ReplyAccount {
    /// Returns `true` if the connection must be closed, or has been.
    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    fn holders(&self) -> MutexGuard<'_, Holders> {
        self.backlog.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn key(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Returns `true` if an answer of this size should be discarded in order to request it again later.
    fn lacks_room(&self, bytes: usize) -> bool {
        self.bytes.load(Ordering::Relaxed) + bytes > self.allowance && self.holders().bytes >= NODE_BYTES_MAX
    }

    /// Replaces `old` bytes of the account with `new` ones, and closes connections if the backlog is too large.
    fn replace(self: &Arc<Self>, old: usize, new: usize) {
        let before = self.bytes.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
        if before.max(before - old + new) <= self.allowance {
            return;
        }
        let mut holders = self.holders();
        let excess = self.bytes.load(Ordering::Relaxed).saturating_sub(self.allowance);
        let previous = holders.all.remove(&self.key());
        if previous.is_none() && self.is_closed() {
            // The connection may be gone, and then nothing would remove its entry.
            return;
        }
        holders.bytes = holders.bytes + excess - previous.as_ref().map_or(0, |holder| holder.excess);
        if excess == 0 {
            return;
        }
        let holder = Holder {
            account: self.clone(),
            excess,
            unread_since: previous.and_then(|holder| holder.unread_since),
        };
        holders.all.insert(self.key(), holder);
        if new > old && holders.bytes > BACKLOG_BYTES_MAX {
            self.close();
        }
        if new > old && holders.bytes > BACKLOG_BYTES_SOFT {
            holders.close_slowest();
        }
    }
}

/// The connection's side of its account. Dropping it frees the account.
pub(crate) struct ReplyMemory {
    account: Arc<ReplyAccount>,
    /// The bytes of the account that the connection has taken over. The others are still in its queue of answers.
    counted: usize,
}

impl ReplyMemory {
    /// Opens the account of a connection whose task `wake` wakes.
    pub(crate) fn new(backlog: Arc<Backlog>, allowance: usize, wake: Arc<Notify>) -> ReplyMemory {
        let account = Arc::new(ReplyAccount {
            backlog,
            allowance,
            bytes: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            wake,
        });
        ReplyMemory { account, counted: 0 }
    }

    /// Returns a sink that counts answers and passes them to `inner`. If `may_discard` is set, it may replace an answer
    /// with one for which `is_discarded` holds.
    pub(crate) fn sink(&self, inner: Arc<dyn AnswerSink>, may_discard: bool) -> Arc<dyn AnswerSink> {
        Arc::new(CountingSink {
            account: self.account.clone(),
            inner,
            may_discard,
        })
    }

    /// Returns `true` if the connection must be closed to free its memory.
    pub(crate) fn is_closed(&self) -> bool {
        self.account.is_closed()
    }

    /// Takes over an outcome that one of the sinks has counted.
    pub(crate) fn receive(&mut self, outcome: &Outcome) {
        self.counted += counted_bytes(outcome);
    }

    /// Records that the connection holds `bytes`, not counting the answers that it has not received yet.
    pub(crate) fn set(&mut self, bytes: usize) {
        let old = std::mem::replace(&mut self.counted, bytes);
        if old != bytes {
            self.account.replace(old, bytes);
        }
    }

    /// Records whether the connection has output, and whether its client has read some since the last call.
    pub(crate) fn note_output(&self, has_output: bool, has_read: bool) {
        if self.counted > self.account.allowance
            && let Some(holder) = self.account.holders().all.get_mut(&self.account.key())
        {
            let since = holder.unread_since.filter(|_| !has_read);
            holder.unread_since = has_output.then(|| since.unwrap_or_else(Instant::now));
        }
    }
}

impl Drop for ReplyMemory {
    fn drop(&mut self) {
        self.account.close();
        let mut holders = self.account.holders();
        if let Some(holder) = holders.all.remove(&self.account.key()) {
            holders.bytes -= holder.excess;
        }
    }
}

/// The size up to which an answer is counted only once its connection has received it, in bytes.
const UNCOUNTED_BYTES: usize = 128;

fn counted_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Answered(answer) if answer.len() > UNCOUNTED_BYTES => answer.len(),
        _ => 0,
    }
}

/// Returns `true` if the outcome of a read stands for an answer that was discarded. No range gives an empty answer.
pub(crate) fn is_discarded(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Answered(answer) if answer.is_empty())
}

struct CountingSink {
    account: Arc<ReplyAccount>,
    inner: Arc<dyn AnswerSink>,
    may_discard: bool,
}

impl AnswerSink for CountingSink {
    fn may_propose(&self, number: u64, term: Term) -> bool {
        self.inner.may_propose(number, term)
    }

    fn answer(&self, number: u64, outcome: Outcome) {
        let account = &self.account;
        let bytes = counted_bytes(&outcome);
        if bytes == 0 {
            return self.inner.answer(number, outcome);
        }
        if self.may_discard && account.lacks_room(bytes) {
            return self.inner.answer(number, Outcome::Answered(Bytes::new()));
        }
        account.replace(0, bytes);
        if account.is_closed() {
            account.replace(bytes, 0);
        } else {
            self.inner.answer(number, outcome);
        }
    }
}
