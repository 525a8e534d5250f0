//! The contract of the network between nodes. Implemented by transport-quic, by `testing::MemNetwork` and by the simulator.

use crate::bulk::{Bulk, BulkHandle, refuse_bulk};
use crate::types::NodeId;
pub use crate::wire::frame::{Frame, Lane};
use std::sync::Arc;

/// A frame on its way to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The receiver.
    pub to: NodeId,
    /// The lane.
    pub lane: Lane,
    /// The bytes.
    pub frame: Frame,
}

/// Best effort: may drop, delay, duplicate and (across lanes or reconnects) reorder frames. Never blocks, never
/// corrupts. Shared: the worker sends from its turn, the store's completion sink sends what waited for an fsync.
pub trait RaftNetwork: Send + Sync {
    /// Sends, or drops when the node's queue is full or no link is up.
    fn send(&self, outgoing: Outgoing);

    /// Returns how many more bytes of entries should be queued for `to` now, or `None` if the network does not limit
    /// them. A worker that has used up this room keeps further entries in its logs, and asks again a few milliseconds
    /// later. It may exceed the room by one append, so the queue's hard limit must be larger.
    fn room_for_entries(&self, _to: NodeId) -> Option<usize> {
        None
    }

    /// True where every receiver is in this process: then nothing is encoded, frames have [`Frame::contents`] in place of
    /// chunks. Asked once, when the worker is made.
    fn is_in_process(&self) -> bool {
        false
    }

    /// Opens a bulk stream beside the lanes; see [`bulk`](crate::bulk). Returns at once. How many may be open is the
    /// network's to say: one too many ends as not sent.
    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        refuse_bulk(bulk, "this network has no bulk streams")
    }
}

impl<N: RaftNetwork + ?Sized> RaftNetwork for Arc<N> {
    fn send(&self, outgoing: Outgoing) {
        (**self).send(outgoing);
    }

    fn room_for_entries(&self, to: NodeId) -> Option<usize> {
        (**self).room_for_entries(to)
    }

    fn is_in_process(&self) -> bool {
        (**self).is_in_process()
    }

    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        (**self).send_bulk(bulk)
    }
}
