//! The contract of the network between nodes. It is implemented by transport-quic, by `testing::MemNetwork`
//! and by the simulator.

use crate::bulk::{Bulk, BulkHandle, refuse_bulk};
use crate::types::NodeId;
pub use crate::wire::frame::{Frame, Lane};
use std::sync::Arc;

/// A frame to send, with its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The receiving node.
    pub to: NodeId,
    /// The lane on which the frame travels.
    pub lane: Lane,
    /// The frame to send.
    pub frame: Frame,
}

/// A best-effort network between nodes.
///
/// It may drop, delay and duplicate frames, and may reorder them across lanes or reconnects. It must never
/// block or corrupt a frame. It is shared between threads, because the worker sends during its turn, and the
/// store's completion sink sends the frames that waited for an fsync.
pub trait RaftNetwork: Send + Sync {
    /// Queues a frame for sending. Drops it if the queue for its node is full or there is no link.
    fn send(&self, outgoing: Outgoing);

    /// Returns how many more bytes of entries should be queued for `to` now, or `None` if the network does
    /// not limit them. A worker that has used up this room keeps further entries in its logs, and asks again
    /// a few milliseconds later. It may exceed the room by one append, so the queue's hard limit must be
    /// larger.
    fn room_for_entries(&self, _to: NodeId) -> Option<usize> {
        None
    }

    /// Returns `true` if every receiver is in this process. Frames are then not encoded, and carry
    /// [`Frame::contents`] instead of chunks. Called once, when the worker is created.
    fn is_in_process(&self) -> bool {
        false
    }

    /// Opens a [bulk stream](crate::bulk) and returns at once. The network decides how many streams may be
    /// open, and reports `BulkOutcome::NotSent` for any beyond that limit.
    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        refuse_bulk(bulk, "this network does not support bulk streams")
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
