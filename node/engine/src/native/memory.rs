//! Limits the memory that all native clients hold in requests in flight and in unread responses.
//!
//! The transport limits each stream. Once the sum over all connections is large, a connection that holds more than its
//! allowance gets `Overloaded` for new requests and instead of the responses to reads, which an application may retry. The
//! response to a write cannot be replaced in that way, because the write has taken effect. It is dropped at a higher
//! limit, and the client then sees an unknown outcome.

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The total at which requests and the responses to reads are rejected, in bytes.
pub const NODE_BYTES_SOFT: usize = 512 << 20;
/// The total at which the responses to writes are dropped, in bytes.
pub const NODE_BYTES_MAX: usize = 1 << 30;
/// The amount below which a connection is served whatever the total, in bytes.
const ALLOWANCE_BYTES: usize = 1 << 20;
/// The size up to which a message is not counted, in bytes. The transport limits the number of messages.
const UNCOUNTED_BYTES: usize = 256;

/// The number of bytes that one connection, or all of them, hold.
pub(super) type Usage = Arc<AtomicUsize>;

/// The memory of one message. It counts for its connection and for the node until it is dropped.
pub(super) struct Charge {
    connection: Usage,
    node: Usage,
    bytes: usize,
}

impl Charge {
    /// Returns `true` if a message of this size needs a charge.
    pub(super) fn is_needed(bytes: usize) -> bool {
        bytes > UNCOUNTED_BYTES
    }

    /// Charges for `bytes`. Returns `None` if the connection has used its allowance and the node holds `limit`.
    pub(super) fn new(connection: &Usage, node: &Usage, bytes: usize, limit: usize) -> Option<Charge> {
        let charge = Charge {
            connection: connection.clone(),
            node: node.clone(),
            bytes,
        };
        let own = connection.fetch_add(bytes, Ordering::Relaxed);
        let all = node.fetch_add(bytes, Ordering::Relaxed);
        (own < ALLOWANCE_BYTES || all + bytes <= limit).then_some(charge)
    }

    /// Returns `payload` in a form that keeps the charge until the transport has released it.
    pub(super) fn attach(self, payload: Bytes) -> Bytes {
        Bytes::from_owner(ChargedPayload {
            payload,
            _charge: self,
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.connection.fetch_sub(self.bytes, Ordering::Relaxed);
        self.node.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

struct ChargedPayload {
    payload: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedPayload {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}
