//! The invalidations that wait for one connection, and their encoding.

use crate::protocol::reply::{Protocol, Reply};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use tokio::sync::Notify;

/// The size of the waiting keys in bytes at which they are replaced by the invalidation of all keys.
const BYTES_MAX: usize = 256 << 10;

/// The news that a client has not been sent yet.
#[derive(Default)]
pub(crate) struct Invalidations {
    keys: BTreeSet<Bytes>,
    bytes: usize,
    has_all_keys: bool,
    /// Whether some keys were tracked without BCAST. Redis sends a message for each such key, and Redisson
    /// therefore reads only the first key of a message.
    pub(crate) has_read_keys: bool,
}

impl Invalidations {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_all_keys && self.keys.is_empty()
    }

    /// Adds `key`, or all keys for `None`.
    pub(crate) fn add(&mut self, key: Option<&[u8]>) {
        match key {
            _ if self.has_all_keys => {}
            Some(key) if self.keys.contains(key) => {}
            Some(key) if self.bytes < BYTES_MAX => {
                self.bytes += size_of::<Bytes>() + key.len();
                self.keys.insert(Bytes::copy_from_slice(key));
            }
            _ => {
                self.keys = BTreeSet::new();
                self.has_all_keys = true;
            }
        }
    }

    /// Adds all of `other`.
    pub(crate) fn merge(&mut self, other: &Invalidations) {
        self.has_read_keys |= other.has_read_keys;
        other
            .keys
            .iter()
            .map(|key| Some(&key[..]))
            .chain(other.has_all_keys.then_some(None))
            .for_each(|key| self.add(key));
    }

    /// Writes the messages. In RESP2, the connection must have a subscription.
    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        let keys = self.keys.iter().map(|key| &key[..]);
        if self.has_all_keys {
            begin_message(reply);
            reply.null();
        } else if self.has_read_keys {
            for key in keys {
                begin_message(reply);
                reply.array(1);
                reply.bulk(key);
            }
        } else if !self.keys.is_empty() {
            begin_message(reply);
            reply.keys(keys);
        }
    }
}

/// Writes an invalidation message up to its last element, which holds the keys.
fn begin_message(reply: &mut Reply<'_>) {
    let header: &[&[u8]] = match reply.protocol {
        Protocol::Two => &[b"message", b"__redis__:invalidate"],
        Protocol::Three => &[b"invalidate"],
    };
    reply.push(header.len() + 1);
    header.iter().for_each(|word| reply.bulk(word));
}

/// Invalidations that other tasks pass to a connection. Checking for them takes no lock.
#[derive(Default)]
pub(crate) struct Mailbox {
    waiting: Mutex<Invalidations>,
    has_any: AtomicBool,
}

impl Mailbox {
    /// Changes the waiting invalidations, and signals `wake`.
    pub(crate) fn post(&self, wake: &Notify, change: impl FnOnce(&mut Invalidations)) {
        change(&mut self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        if !self.has_any.swap(true, Ordering::AcqRel) {
            wake.notify_one();
        }
    }

    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn take(&self) -> Option<Invalidations> {
        let has_any = self.has_any() && self.has_any.swap(false, Ordering::AcqRel);
        has_any.then(|| std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner)))
    }
}
