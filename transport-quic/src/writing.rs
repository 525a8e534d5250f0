//! Implements the loop that writes a queue of frames, calls or replies to a stream.
//!
//! The loop takes queued messages as soon as they are available and writes them in batches. Senders never
//! wait for it.

use crate::framing::{Batch, FrameError, Stream};
use crate::limits::WRITE_BYTES;
use bytes::Bytes;
use multiraft::Frame;
use std::time::Duration;
use tokio::sync::Notify;

/// A queue of outgoing messages for one stream.
pub(crate) trait Outbound {
    /// Moves queued messages into `batch`, up to the size of one write. Adds nothing if the queue is empty.
    fn take(&self, batch: &mut Vec<Message>) -> QueueOutlook;

    /// Returns the `Notify` that is signalled when the queue becomes non-empty or closes.
    fn wake(&self) -> &Notify;
}

/// Whether a queue can produce more messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueOutlook {
    /// More messages may be queued, so the writer should wait for them.
    Later,
    /// No more messages will be queued, so the writer should finish the stream once the queue is empty.
    Never,
}

/// The body of one length-prefixed message on a stream.
pub(crate) enum Message {
    /// A frame of a lane, which is written unchanged.
    Frame(Frame),
    /// A call or a reply, which is written as its request number followed by its payload.
    Numbered(u64, Bytes),
}

impl Message {
    fn put(self, batch: &mut Batch) {
        match self {
            Message::Frame(frame) => {
                batch.begin(frame.len());
                frame.chunks.into_iter().for_each(|chunk| batch.put(chunk));
            }
            Message::Numbered(number, payload) => {
                batch.begin(size_of_val(&number) + payload.len());
                batch.put_number(number);
                batch.put(payload);
            }
        }
    }
}

/// Writes messages from `queue` until it is closed and empty. Then finishes the stream and waits until the
/// remote side has received everything. Fails if a write makes no progress for `stall_timeout`.
pub(crate) async fn write_all(
    queue: &impl Outbound,
    mut stream: Stream,
    stall_timeout: Option<Duration>,
) -> Result<(), FrameError> {
    let mut taken = Vec::new();
    let mut batch = Batch::default();
    let mut unyielded_bytes = 0;
    loop {
        let more = queue.take(&mut taken);
        if taken.is_empty() {
            match more {
                QueueOutlook::Later => queue.wake().notified().await,
                QueueOutlook::Never => break,
            }
            continue;
        }
        taken.drain(..).for_each(|message| message.put(&mut batch));
        unyielded_bytes += batch.len();
        match stall_timeout {
            Some(limit) => batch.write_unless_stalled(&mut stream, limit).await?,
            None => batch.write(&mut stream).await?,
        }
        // A write completes as soon as quinn has buffered the bytes, so a queue that never runs empty would
        // starve quinn's driver. A yield costs a system call, which a single small write does not justify.
        if unyielded_bytes >= WRITE_BYTES {
            unyielded_bytes = 0;
            tokio::task::yield_now().await;
        }
    }
    Ok(stream.end().await?)
}
