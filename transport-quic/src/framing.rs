//! Writes and reads length-prefixed messages on QUIC streams, without interpreting their content.
//!
//! The writer batches messages into a few large writes. One write per message would cost ten times as much,
//! because quinn scans its unacknowledged chunks linearly.

use crate::limits::{OWN_CHUNK_BYTES_MIN, PIECE_BYTES_MAX, READ_BYTES_MAX, TRUSTED_BYTES_MAX};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use quinn::{ReadError, RecvStream, SendStream, StoppedError, VarInt, WriteError};
use std::ops::RangeInclusive;
use std::time::Duration;
use thiserror::Error;
use tokio::time::timeout;

/// The size of a message's length prefix, in bytes.
const PREFIX: usize = 4;

/// An error while reading or writing the messages of a stream.
#[derive(Debug, Error)]
pub(crate) enum FrameError {
    /// A length prefix is outside the allowed range, which indicates garbage or another protocol. Holds the
    /// length, the minimum and the maximum.
    #[error("invalid message length: {0} bytes, expected {1} to {2}")]
    Length(usize, usize, usize),
    /// The stream ended in the middle of a message.
    #[error("the stream ended inside a message")]
    Truncated,
    /// A client has exhausted its budget, and keeps sending requests without reading their rejections.
    #[error("too many replies are unread while memory is short: send fewer requests at once")]
    Unread,
    /// A client holds memory for a request or a reply, and has transferred none of it for this time.
    #[error("a request or a reply made no progress for {0:?}: send whole requests and read their replies")]
    Stalled(Duration),
    /// Reading failed because the connection or the stream is closed.
    #[error("{0}")]
    Read(#[from] ReadError),
    /// Writing failed because the connection or the outgoing stream is closed.
    #[error("{0}")]
    Write(#[from] WriteError),
}

impl FrameError {
    /// Returns `true` if the remote side violated the protocol, and `false` if it only disconnected.
    pub(crate) fn is_violation(&self) -> bool {
        matches!(
            self,
            FrameError::Length(..) | FrameError::Unread | FrameError::Stalled(_)
        )
    }
}

/// A buffer that collects messages for a single write.
#[derive(Default)]
pub(crate) struct Batch {
    small: BytesMut,
    pieces: Vec<Bytes>,
}

impl Batch {
    /// Starts a message of `length` bytes by adding its length prefix.
    pub(crate) fn begin(&mut self, length: usize) {
        self.small
            .put_u32(u32::try_from(length).expect("queues refuse what is longer than the limits"));
    }

    /// Appends a big-endian `u64` to the current message.
    pub(crate) fn put_number(&mut self, number: u64) {
        self.small.put_u64(number);
    }

    /// Appends `chunk` to the current message. Small chunks are copied, and large ones are shared.
    pub(crate) fn put(&mut self, mut chunk: Bytes) {
        if chunk.len() < OWN_CHUNK_BYTES_MIN {
            self.small.extend_from_slice(&chunk);
            return;
        }
        self.cut();
        while chunk.len() > PIECE_BYTES_MAX {
            self.pieces.push(chunk.split_to(PIECE_BYTES_MAX));
        }
        self.pieces.push(chunk);
    }

    /// Returns the number of bytes in the batch.
    pub(crate) fn len(&self) -> usize {
        self.small.len() + self.pieces.iter().map(Bytes::len).sum::<usize>()
    }

    /// Writes the batch to `stream` and clears it. Not cancel-safe.
    pub(crate) async fn write(&mut self, stream: &mut Stream) -> Result<(), WriteError> {
        self.cut();
        let written = stream.inner.write_all_chunks(&mut self.pieces).await;
        self.pieces.clear();
        written
    }

    /// Writes the batch to `stream` and clears it. Fails if the stream accepts no byte for `limit`. Not
    /// cancel-safe.
    pub(crate) async fn write_unless_stalled(
        &mut self,
        stream: &mut Stream,
        limit: Duration,
    ) -> Result<(), FrameError> {
        self.cut();
        let mut complete = 0;
        while complete < self.pieces.len() {
            let written = timeout(limit, stream.inner.write_chunks(&mut self.pieces[complete..])).await;
            complete += written.map_err(|_| FrameError::Stalled(limit))??.chunks;
        }
        self.pieces.clear();
        Ok(())
    }

    fn cut(&mut self) {
        if !self.small.is_empty() {
            self.pieces.push(self.small.split().freeze());
        }
    }

    #[cfg(test)]
    pub(crate) fn into_pieces(mut self) -> Vec<Bytes> {
        self.cut();
        self.pieces
    }
}

/// A send stream that is reset when it is dropped. By default quinn would finish the stream, and incomplete
/// data would then look complete to the receiver.
pub(crate) struct Stream {
    inner: SendStream,
    finished: bool,
}

/// The error code for resetting a stream that was dropped without being finished.
const ABANDONED: VarInt = VarInt::from_u32(1);

impl Stream {
    pub(crate) fn new(inner: SendStream) -> Stream {
        Stream {
            inner,
            finished: false,
        }
    }

    /// Writes raw bytes without a length prefix. Not cancel-safe.
    pub(crate) async fn write_all(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        self.inner.write_all(bytes).await
    }

    /// Finishes the stream, and waits until the remote side has received all data or has stopped the stream.
    pub(crate) async fn end(mut self) -> Result<(), WriteError> {
        self.finished = true;
        // Ignore the error. `finish` fails if the connection is closed, which `stopped` then reports.
        let _ = self.inner.finish();
        match self.inner.stopped().await {
            Ok(_) => Ok(()),
            Err(StoppedError::ConnectionLost(error)) => Err(WriteError::ConnectionLost(error)),
            Err(StoppedError::ZeroRttRejected) => Err(WriteError::ZeroRttRejected),
        }
    }

    /// Finishes the stream without waiting. Data that was already written is still delivered.
    pub(crate) fn finish(mut self) {
        self.finished = true;
        // Ignore the error. `finish` fails if the connection is closed, in which case there is nothing to
        // finish.
        let _ = self.inner.finish();
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.finished {
            // Ignore the error. `reset` fails if the stream is already reset, which has the same effect.
            let _ = self.inner.reset(ABANDONED);
        }
    }
}

/// Reads length-prefixed messages from a stream. Each message gets its own buffer of exactly its size, so a
/// slice of one message does not keep other messages in memory.
pub(crate) struct FrameReader {
    stream: RecvStream,
    /// Bytes that were read from the stream but not yet parsed.
    chunk: Bytes,
    message: PartialMessage,
    length: RangeInclusive<usize>,
}

impl FrameReader {
    /// Creates a reader that accepts only messages whose length is within `length`.
    pub(crate) fn new(stream: RecvStream, length: RangeInclusive<usize>) -> FrameReader {
        FrameReader {
            stream,
            chunk: Bytes::new(),
            message: PartialMessage::default(),
            length,
        }
    }

    /// Returns the next message, or `None` if the stream ended at a message boundary. Not cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some(message) = self.message.take_from(&mut self.chunk, &self.length)? {
                return Ok(Some(message));
            }
            if !self.read_chunk().await? {
                return Ok(None);
            }
        }
    }

    /// Returns the length of the next message, or `None` if the stream ended at a message boundary.
    pub(crate) async fn next_length(&mut self) -> Result<Option<usize>, FrameError> {
        loop {
            if let Some(length) = self.message.length_from(&mut self.chunk, &self.length)? {
                return Ok(Some(length));
            }
            if !self.read_chunk().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the message for which `next_length` has returned `length`, and returns up to `kept` bytes of its
    /// start. They are allocated at once. Fails if no byte arrives for `stall_timeout`. Not cancel-safe.
    pub(crate) async fn body(
        &mut self,
        length: usize,
        kept: usize,
        stall_timeout: Option<Duration>,
    ) -> Result<Bytes, FrameError> {
        let mut body = BytesMut::with_capacity(kept.min(length));
        let mut missing = length;
        loop {
            let arrived = missing.min(self.chunk.len());
            let copied = arrived.min(kept - body.len());
            body.extend_from_slice(&self.chunk[..copied]);
            self.chunk.advance(arrived);
            missing -= arrived;
            if missing == 0 {
                self.message.prefix_bytes = 0;
                return Ok(body.freeze());
            }
            if let Some(limit) = stall_timeout {
                let read = timeout(limit, self.read_chunk()).await;
                read.map_err(|_| FrameError::Stalled(limit))??;
            } else {
                self.read_chunk().await?;
            }
        }
    }

    /// Replaces the empty chunk with the next one. Returns `false` if the stream ended at a message boundary,
    /// and fails if it ended elsewhere.
    async fn read_chunk(&mut self) -> Result<bool, FrameError> {
        // An empty chunk can still keep the buffer of its packets in memory.
        self.chunk = Bytes::new();
        match self.stream.read_chunk(READ_BYTES_MAX, true).await? {
            Some(chunk) => self.chunk = chunk.bytes,
            None if self.message.is_empty() => return Ok(false),
            None => return Err(FrameError::Truncated),
        }
        Ok(true)
    }
}

/// A partially received message.
#[derive(Default)]
pub(crate) struct PartialMessage {
    prefix: [u8; PREFIX],
    prefix_bytes: usize,
    body: BytesMut,
}

impl PartialMessage {
    pub(crate) fn is_empty(&self) -> bool {
        self.prefix_bytes == 0
    }

    /// Moves the length prefix of the current message out of `chunk`, and returns it once it is complete.
    fn length_from(
        &mut self,
        chunk: &mut Bytes,
        allowed: &RangeInclusive<usize>,
    ) -> Result<Option<usize>, FrameError> {
        let head = chunk.len().min(PREFIX - self.prefix_bytes);
        chunk.copy_to_slice(&mut self.prefix[self.prefix_bytes..self.prefix_bytes + head]);
        self.prefix_bytes += head;
        if self.prefix_bytes < PREFIX {
            return Ok(None);
        }
        let length = u32::from_be_bytes(self.prefix) as usize;
        if !allowed.contains(&length) {
            return Err(FrameError::Length(length, *allowed.start(), *allowed.end()));
        }
        Ok(Some(length))
    }

    /// Moves the bytes of the current message out of `chunk`, and returns the message once it is complete.
    pub(crate) fn take_from(
        &mut self,
        chunk: &mut Bytes,
        allowed: &RangeInclusive<usize>,
    ) -> Result<Option<Bytes>, FrameError> {
        let Some(length) = self.length_from(chunk, allowed)? else {
            return Ok(None);
        };
        // Allocate a small message at once. For a large one, do not trust the announced length, and grow the
        // buffer as data arrives.
        let missing = length - self.body.len();
        self.body.reserve(missing.min(chunk.len().max(TRUSTED_BYTES_MAX)));
        let part = chunk.split_to(missing.min(chunk.len()));
        self.body.extend_from_slice(&part);
        if part.len() < missing {
            return Ok(None);
        }
        self.prefix_bytes = 0;
        Ok(Some(std::mem::take(&mut self.body).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(batch: &mut Batch, chunks: &[Bytes]) {
        batch.begin(chunks.iter().map(Bytes::len).sum());
        chunks.iter().for_each(|chunk| batch.put(chunk.clone()));
    }

    /// Parses `wire` into messages, feeding it to the parser `step` bytes at a time.
    fn cut(wire: &[u8], step: usize, allowed: RangeInclusive<usize>) -> Result<Vec<Bytes>, FrameError> {
        let mut found = Vec::new();
        let mut message = PartialMessage::default();
        for part in wire.chunks(step) {
            let mut chunk = Bytes::copy_from_slice(part);
            while let Some(whole) = message.take_from(&mut chunk, &allowed)? {
                found.push(whole);
            }
            assert!(chunk.is_empty());
        }
        assert!(message.is_empty(), "the stream ended inside a message");
        Ok(found)
    }

    fn cut_all(wire: &[u8]) -> Vec<Bytes> {
        cut(wire, wire.len(), 0..=usize::MAX).unwrap()
    }

    #[test]
    fn small_messages_share_one_piece_and_large_ones_are_not_copied() {
        let small = Bytes::from(vec![1; 100]);
        let large = Bytes::from(vec![2; OWN_CHUNK_BYTES_MIN]);
        let mut batch = Batch::default();
        message(&mut batch, std::slice::from_ref(&small));
        message(&mut batch, std::slice::from_ref(&small));
        message(&mut batch, &[small.clone(), large.clone(), small.clone()]);
        let pieces = batch.into_pieces();
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[1].as_ptr(), large.as_ptr());
        assert_eq!(
            cut_all(&pieces.concat()),
            [
                small.clone(),
                small.clone(),
                [&small[..], &large, &small].concat().into()
            ]
        );
    }

    #[test]
    fn huge_chunks_are_cut_into_pieces() {
        let mut batch = Batch::default();
        message(&mut batch, &[Bytes::from(vec![3; 3 * PIECE_BYTES_MAX + 1])]);
        let pieces = batch.into_pieces();
        assert_eq!(pieces.iter().map(Bytes::len).max(), Some(PIECE_BYTES_MAX));
        assert_eq!(cut_all(&pieces.concat()).len(), 1);
    }

    #[test]
    fn messages_come_out_whole_and_alone_however_they_arrive() {
        let messages: Vec<Bytes> = [1usize, 0, 300, 7]
            .iter()
            .map(|&n| Bytes::from(vec![5; n]))
            .collect();
        let mut batch = Batch::default();
        messages
            .iter()
            .for_each(|one| message(&mut batch, std::slice::from_ref(one)));
        let wire = batch.into_pieces().concat();
        for step in 1..=wire.len() {
            assert_eq!(cut(&wire, step, 0..=300).unwrap(), messages);
        }
        let long = cut_all(&wire).swap_remove(2);
        assert!(
            long.try_into_mut().is_ok_and(|own| own.capacity() < 2 * 300),
            "it shares no buffer"
        );
    }

    #[test]
    fn lengths_outside_the_limits_are_refused() {
        let wire = [0, 0, 0, 9, 1, 1, 1, 1, 1, 1, 1, 1, 1];
        assert!(matches!(cut(&wire, 2, 0..=8), Err(FrameError::Length(9, 0, 8))));
        assert!(matches!(cut(&wire, 13, 10..=20), Err(FrameError::Length(9, ..))));
        assert_eq!(cut(&wire, 3, 0..=9).unwrap().len(), 1);
    }

    #[test]
    fn an_announcement_alone_takes_little_room() {
        let mut message = PartialMessage::default();
        let mut chunk = Bytes::from_static(&[0, 255, 255, 255, 1]);
        assert!(
            message
                .take_from(&mut chunk, &(0..=usize::MAX))
                .unwrap()
                .is_none()
        );
        assert!(message.body.capacity() <= 2 * TRUSTED_BYTES_MAX);
    }
}
