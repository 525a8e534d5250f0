//! The contract of bulk streams, which carry data that is too large for a frame from one node to another.
//!
//! A stream runs beside the lanes and does not delay them. The network does not interpret its bytes, which
//! are usually a snapshot.
//!
//! ```text
//!   RaftNetwork::send_bulk -- header --> BulkSink::begin -- refuses --> BulkOutcome::Refused
//!   BulkSource::next ------- pieces --> BulkReceiver::piece   (as fast as network and receiver allow)
//!   BulkSource::ended <-- its answer -- BulkReceiver::finish  (after all pieces have arrived intact)
//! ```
//!
//! An interrupted stream leaves nothing behind. Its receiver is dropped without a call to `finish`, and the
//! network does not retry it. Both ends may block, because each runs on its own thread.

use crate::types::NodeId;
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;

/// The maximum size of a stream's header, in bytes.
pub const BULK_HEADER_BYTES_MAX: usize = 64 << 10;

/// The maximum size of one piece of a stream, in bytes. This limit must never be lowered, because a receiver
/// rejects larger pieces and older nodes send pieces of this size.
pub const BULK_PIECE_BYTES_MAX: usize = 256 << 10;

/// The maximum size of the receiver's acknowledgement or rejection, in bytes.
pub const BULK_ANSWER_BYTES_MAX: usize = 64 << 10;

/// The most bytes that a network may read from a source beyond those that the receiver has consumed.
pub const BULK_AHEAD_BYTES_MAX: usize = 16 << 20;

/// A bulk stream to send to another node.
pub struct Bulk {
    /// The receiving node.
    pub to: NodeId,
    /// The header that describes the stream to the receiver, of at most [`BULK_HEADER_BYTES_MAX`] bytes.
    pub header: Bytes,
    /// The source of the stream's bytes.
    pub source: Box<dyn BulkSource>,
}

impl fmt::Debug for Bulk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "bulk stream to node {}, header of {} bytes",
            self.to.0,
            self.header.len()
        )
    }
}

/// The sending end of a bulk stream, from which the network pulls the bytes.
pub trait BulkSource: Send {
    /// Returns the next piece, or `None` at the end of the stream. A piece must be neither empty nor longer
    /// than [`BULK_PIECE_BYTES_MAX`]. May block.
    ///
    /// # Errors
    ///
    /// Returns the reason why the source failed. The network then cancels the stream.
    fn next(&mut self) -> Result<Option<Bytes>, String>;

    /// Receives the outcome of the stream. The network calls this exactly once, after all other calls.
    fn ended(self: Box<Self>, outcome: BulkOutcome);
}

/// The outcome of a bulk stream, as far as its sender knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BulkOutcome {
    /// The receiver accepted the whole stream and sent this response.
    Taken(Bytes),
    /// The receiver rejected the stream, or the rest of it, for this reason.
    Refused(String),
    /// The source failed or the sender cancelled the stream. The receiver has discarded it.
    Cancelled(String),
    /// Nothing was sent, because there was no link, too many streams were open, or a size limit was violated.
    NotSent(String),
    /// The link was lost before the response arrived. The receiver has either accepted the whole stream or
    /// discarded it.
    Lost(String),
}

/// Accepts the bulk streams that other nodes send.
pub trait BulkSink: Send + Sync {
    /// Returns the receiver for a new stream from node `from`. Must not block.
    ///
    /// # Errors
    ///
    /// Returns the reason for rejecting the stream, which is passed on to the sender.
    fn begin(&self, from: NodeId, header: Bytes) -> Result<Box<dyn BulkReceiver>, String>;
}

/// The receiving end of one bulk stream. If the stream is interrupted, the receiver is dropped without a call
/// to `finish`.
pub trait BulkReceiver: Send {
    /// Consumes the next piece. Pieces arrive in order and unchanged. May block, which pauses the sender.
    ///
    /// `piece` may keep a larger buffer alive, so copy any bytes that are retained.
    ///
    /// # Errors
    ///
    /// Returns the reason for rejecting the rest of the stream.
    fn piece(&mut self, piece: Bytes) -> Result<(), String>;

    /// Completes the stream after the last piece, and returns the response for the sender, of at most
    /// [`BULK_ANSWER_BYTES_MAX`] bytes. May block, and must not return before everything that the response
    /// promises is true.
    ///
    /// # Errors
    ///
    /// Returns the reason for rejecting the whole stream.
    fn finish(self: Box<Self>) -> Result<Bytes, String>;
}

/// A [`BulkSink`] that rejects every stream.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoBulk;

impl BulkSink for NoBulk {
    fn begin(&self, _: NodeId, _: Bytes) -> Result<Box<dyn BulkReceiver>, String> {
        Err("this node does not accept bulk streams".to_owned())
    }
}

/// A handle with which the sender can cancel a bulk stream. Dropping the handle does not affect the stream.
#[derive(Clone)]
pub struct BulkHandle {
    cancel: Arc<dyn Fn() + Send + Sync>,
}

impl BulkHandle {
    /// Creates a handle that calls `cancel`. The closure may be called at any time, more than once, and after
    /// the stream has completed.
    pub fn new(cancel: impl Fn() + Send + Sync + 'static) -> BulkHandle {
        BulkHandle {
            cancel: Arc::new(cancel),
        }
    }

    /// Cancels the stream. Its source still receives the outcome, which may show that the receiver had
    /// already accepted it.
    pub fn cancel(&self) {
        (self.cancel)();
    }
}

impl fmt::Debug for BulkHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BulkHandle").finish_non_exhaustive()
    }
}

/// Reports [`BulkOutcome::NotSent`] with the reason `why` to the source of `bulk`, and returns a handle that
/// does nothing.
pub fn refuse_bulk(bulk: Bulk, why: &str) -> BulkHandle {
    bulk.source.ended(BulkOutcome::NotSent(why.to_owned()));
    BulkHandle::new(|| {})
}

const _: () = assert!(BULK_AHEAD_BYTES_MAX >= 4 * BULK_PIECE_BYTES_MAX);
