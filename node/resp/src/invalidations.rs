//! The invalidations that wait for one connection, and their encoding.

use crate::protocol::reply::{Protocol, Reply};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The size of the waiting keys in bytes at which they are replaced by the invalidation of all keys.
const BYTES_MAX: usize = 256 << 10;

/// The news that a client has not been sent yet.
#[derive(Default)]
pub(crate) struct Invalidations {
    keys: BTreeSet<Bytes>,
    bytes: usize,
    has_all_keys: bool,
    /// The ID of a connection that should have got this client's invalidations, but has closed.
    pub(crate) broken_redirect: Option<u64>,
}

impl Invalidations {
    /// Adds `key`, or all keys for `None`.
    pub(crate) fn add(&mut self, key: Option<&[u8]>) {
        match key {
            _ if self.has_all_keys => {}
            Some(key) if self.keys.contains(key) => {}
            Some(key) if self.bytes < BYTES_MAX => {
                self.bytes += size_of::<Bytes>() + key.len();
                self.keys.insert(Bytes::copy_from_slice(key));
            }
            _ => (self.keys, self.has_all_keys) = (BTreeSet::new(), true),
        }
    }

    /// Writes the messages. In RESP2, the connection must have a subscription.
    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        let header: &[&[u8]] = match reply.protocol {
            Protocol::Two => &[b"message", b"__redis__:invalidate"],
            Protocol::Three => &[b"invalidate"],
        };
        if self.has_all_keys || !self.keys.is_empty() {
            reply.push(header.len() + 1);
            header.iter().for_each(|word| reply.bulk(word));
            match self.has_all_keys {
                true => reply.null(),
                false => reply.keys(self.keys.iter().map(|key| &key[..])),
            }
        }
        if let Some(id) = self.broken_redirect.filter(|_| reply.protocol == Protocol::Three) {
            reply.push(2);
            reply.bulk(b"tracking-redir-broken");
            reply.integer(id.cast_signed());
        }
    }
}
