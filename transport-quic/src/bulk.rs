//! Sends and receives bulk streams, which carry large transfers such as snapshots.
//!
//! Each stream has its own connection and is rate-limited by the node's token bucket. As a result, the lanes
//! of the link neither queue behind a transfer nor run out of send window. This module does not interpret the
//! bytes.
//!
//! The connection is closed when the stream ends, because connecting costs only a millisecond and no idle
//! connection remains between transfers. A broken stream is reported as lost, and multiraft continues its
//! snapshot on a new one. Timeouts count only the time in which no data moves, so a link may be very slow.
//!
//! # Wire format
//!
//! The sender connects and sends a hello with the purpose *bulk*. Only the process that holds the current
//! link may do so. The sender then opens one bidirectional stream. The stream header is followed by messages,
//! each a u32 BE length and a body:
//!
//! ```text
//! sender      header         the application's header, unchanged
//!             0 piece        any number of times
//!             1 u64 u32      trailer: total bytes of all pieces, their CRC-32
//! receiver    kind answer    once: 0 accepted, 1 refused, 2 too many streams; then the sender closes
//! ```
//!
//! The receiver can refuse the stream at any time. It discards a stream that is reset, ends early or does not
//! match its trailer. The response is sent on the same stream, so it needs no request ID.
//!
//! Most refusals follow the header or the first piece, and the application retries them. To waste little of a
//! slow link, the sender waits for two round trips after the first piece, and pauses after a refusal.

use crate::bucket::Bucket;
use crate::dial::{self, DialError};
use crate::framing::{Batch, FrameError, FrameReader, Stream};
use crate::hello::{self, HelloError, Purpose, StreamKind};
use crate::limits::{
    BULK_ANSWER_TIMEOUT, BULK_BURST, BULK_GOODBYE_TIMEOUT, BULK_IN_MAX, BULK_OUT_MAX, BULK_PIECES_AHEAD,
    BULK_REFUSAL_WAIT, BULK_REFUSED_PAUSE_MAX, BULK_REFUSED_ROUND_TRIPS, BULK_STALL_TIMEOUT,
    BULK_THROTTLE_MAX, PIECE_BYTES_MAX,
};
use crate::link::GreetedConnection;
use crate::peer::Peer;
use crate::refusal::Code;
use crate::tasks::Tasks;
use crate::transport::Shared;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use multiraft::bulk::{BULK_ANSWER_BYTES_MAX, BULK_HEADER_BYTES_MAX, BULK_PIECE_BYTES_MAX, refuse_bulk};
use multiraft::{Bulk, BulkHandle, BulkOutcome, BulkReceiver, BulkSource};
use quinn::{Connection, RecvStream};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

const PIECE: u8 = 0;
const END: u8 = 1;
const TAKEN: u8 = 0;
const REFUSED: u8 = 1;
const BUSY: u8 = 2;
/// The size in bytes of the tag that precedes the content of a message.
const KIND: usize = 1;
/// The number of times that a waiting stream checks for progress within its timeout.
const STALL_CHECKS: u32 = 30;

/// The rate limit, concurrency limits and counters that all bulk streams of a node share.
pub(crate) struct BulkRoom {
    bucket: Bucket,
    /// The second limit, which the application lowers while its clients suffer.
    pub(crate) throttle: Bucket,
    out: Arc<Semaphore>,
    incoming: Arc<Semaphore>,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
}

/// Statistics of a node's bulk streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BulkStats {
    /// The number of bulk streams currently being sent.
    pub sending: u64,
    /// The number of bulk streams currently being received.
    pub receiving: u64,
    /// The payload bytes written to bulk connections since the transport started.
    pub sent_bytes: u64,
    /// The payload bytes received on bulk streams since the transport started.
    pub received_bytes: u64,
}

impl BulkRoom {
    pub(crate) fn new(bytes_per_second: u64) -> BulkRoom {
        BulkRoom {
            bucket: Bucket::new(bytes_per_second, BULK_BURST),
            throttle: Bucket::new(u64::MAX, BULK_BURST),
            out: Arc::new(Semaphore::new(BULK_OUT_MAX)),
            incoming: Arc::new(Semaphore::new(BULK_IN_MAX)),
            sent_bytes: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
        }
    }

    /// Waits until a stream that `began` at this time may send `bytes` more bytes.
    async fn take(&self, bytes: usize, began: Instant) {
        if began.elapsed() < BULK_THROTTLE_MAX {
            self.throttle.take(bytes).await;
        }
        self.bucket.take(bytes).await;
    }

    pub(crate) fn stats(&self) -> BulkStats {
        BulkStats {
            sending: (BULK_OUT_MAX - self.out.available_permits()) as u64,
            receiving: (BULK_IN_MAX - self.incoming.available_permits()) as u64,
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
        }
    }
}

/// The reason why a bulk stream failed before the receiver responded.
#[derive(Debug, Error)]
enum StreamFailure {
    #[error("{0}")]
    Hello(#[from] HelloError),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Write(#[from] quinn::WriteError),
    #[error("{0}")]
    Connection(#[from] quinn::ConnectionError),
    #[error("no progress for {BULK_STALL_TIMEOUT:?}")]
    Stalled,
    #[error("no response within {BULK_ANSWER_TIMEOUT:?}")]
    NoAnswer,
    #[error("the peer violated the protocol")]
    Garbled,
}

impl StreamFailure {
    /// Returns `true` if the stream or its connection has ended early. The sender reports the cause to its
    /// application.
    ///
    /// The receiver cannot tell whether that happened on purpose, because quinn 0.11 sends no close frame
    /// while its congestion window is full (quinn-rs/quinn#2785).
    fn is_interruption(&self) -> bool {
        match self {
            StreamFailure::Frame(error) => !error.is_violation(),
            StreamFailure::Hello(error) => !error.is_violation(),
            StreamFailure::Write(_) | StreamFailure::Connection(_) => true,
            StreamFailure::Stalled | StreamFailure::NoAnswer | StreamFailure::Garbled => false,
        }
    }
}

/// Starts sending a bulk stream in the background, and returns a handle that can cancel it.
pub(crate) fn send(shared: &Arc<Shared>, bulk: Bulk) -> BulkHandle {
    let Some(peer) = shared.peer(bulk.to).filter(|peer| peer.link().is_some()) else {
        return refuse_bulk(bulk, "no link is up");
    };
    if bulk.header.len() > BULK_HEADER_BYTES_MAX {
        return refuse_bulk(bulk, "the header is too long");
    }
    let Ok(room) = shared.bulk.out.clone().try_acquire_owned() else {
        return refuse_bulk(bulk, "too many bulk streams are being sent");
    };
    let (cancel, cancelled) = watch::channel(false);
    let tasks = &shared.tasks;
    let shared = shared.clone();
    tasks.spawn(async move {
        let _room = room;
        let (pieces, outcome) = pull(&shared.tasks, bulk.source);
        let ended = run(&shared, &peer, bulk.header, pieces, cancelled).await;
        // Sending only fails if the runtime has shut down. Otherwise the thread that reads the `BulkSource`
        // is waiting for the outcome.
        let _ = outcome.send(ended);
    });
    BulkHandle::new(move || {
        cancel.send_replace(true);
    })
}

/// The result of reading the next piece from a `BulkSource`.
enum SourceRead {
    Piece(Bytes),
    End,
    Failed(String),
}

/// Reads pieces from `source` on a blocking thread, up to `BULK_PIECES_AHEAD` in advance. Returns a channel
/// that yields the pieces, and a channel through which the caller reports the outcome to the source.
fn pull(
    tasks: &Tasks,
    mut source: Box<dyn BulkSource>,
) -> (mpsc::Receiver<SourceRead>, oneshot::Sender<BulkOutcome>) {
    let (pieces, pulled) = mpsc::channel(BULK_PIECES_AHEAD);
    let (outcome, ended) = oneshot::channel();
    tasks.spawn_blocking(move || {
        loop {
            let next = match source.next() {
                Ok(Some(piece)) if piece.is_empty() || piece.len() > BULK_PIECE_BYTES_MAX => {
                    SourceRead::Failed(format!("invalid piece size: {} bytes", piece.len()))
                }
                Ok(Some(piece)) => SourceRead::Piece(piece),
                Ok(None) => SourceRead::End,
                Err(why) => SourceRead::Failed(why),
            };
            let last = !matches!(next, SourceRead::Piece(_));
            if pieces.blocking_send(next).is_err() || last {
                break;
            }
        }
        let stopping = |_| BulkOutcome::Lost("the node is stopping".to_owned());
        source.ended(ended.blocking_recv().unwrap_or_else(stopping));
    });
    (pulled, outcome)
}

async fn run(
    shared: &Arc<Shared>,
    peer: &Arc<Peer>,
    header: Bytes,
    pieces: mpsc::Receiver<SourceRead>,
    mut cancelled: watch::Receiver<bool>,
) -> BulkOutcome {
    let cancelled = async {
        if cancelled.wait_for(|cancelled| *cancelled).await.is_err() {
            // The `BulkHandle` was dropped, so the transfer can never be cancelled.
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        ended = transfer(shared, peer, header, pieces) => ended,
        () = cancelled => BulkOutcome::Cancelled("cancelled by the sender".to_owned()),
        () = peer.removed() => BulkOutcome::Cancelled("the node is no longer a member".to_owned()),
    }
}

async fn transfer(
    shared: &Arc<Shared>,
    peer: &Arc<Peer>,
    header: Bytes,
    pieces: mpsc::Receiver<SourceRead>,
) -> BulkOutcome {
    let connection = match connect(shared, peer).await {
        Ok(greeted) => greeted.connection,
        Err(error) => {
            let id = peer.id.0;
            let address = peer.address();
            // A stop is expected, and a lost link is logged elsewhere. Any other failure deserves a warning.
            if shared.stopping() || peer.link().is_none() || error.may_be_stop() {
                tracing::info!(peer = id, address, reason = %error, "cannot connect to send a bulk stream");
            } else {
                tracing::warn!(peer = id, address, reason = %error, "cannot connect to send a bulk stream");
            }
            return BulkOutcome::NotSent(error.to_string());
        }
    };
    let outcome = exchange_pieces(shared, &connection, header, pieces).await;
    connection.close(Code::Done.into(), b"the bulk stream has ended");
    if matches!(outcome, Ok(BulkOutcome::Refused(_) | BulkOutcome::NotSent(_))) {
        // pace: wait before reporting the refusal, so that the application's retries use little of a slow
        // link.
        sleep((connection.rtt() * BULK_REFUSED_ROUND_TRIPS).min(BULK_REFUSED_PAUSE_MAX)).await;
    }
    outcome.unwrap_or_else(|broken| BulkOutcome::Lost(broken.to_string()))
}

/// Opens a bulk connection to `peer` at its known address. If that fails and the peer dialed the current
/// link, tries the address that it dialed from. This reaches a node that has moved before its new address is
/// known here.
async fn connect(shared: &Shared, peer: &Peer) -> Result<GreetedConnection, DialError> {
    let known = dial::connect(shared, peer, Purpose::Bulk, 0).await;
    if known.is_ok() {
        return known;
    }
    let Some(link) = peer.link().filter(|link| link.dialer == peer.id) else {
        return known;
    };
    let seen = dial::connect_at(shared, peer, Purpose::Bulk, link.connection.remote_address()).await;
    seen.or(known)
}

async fn exchange_pieces(
    shared: &Shared,
    connection: &Connection,
    header: Bytes,
    mut pieces: mpsc::Receiver<SourceRead>,
) -> Result<BulkOutcome, StreamFailure> {
    let (send, receive) = connection.open_bi().await?;
    let mut stream = hello::begin(send, StreamKind::Bulk, 0).await?;
    let mut batch = Batch::default();
    batch.begin(header.len());
    batch.put(header);
    batch.write(&mut stream).await?;
    match write_pieces(shared, connection, &mut stream, &mut pieces).await {
        Ok(WriteEnd::All) => stream.finish(),
        Ok(WriteEnd::Cancelled(why)) => return Ok(BulkOutcome::Cancelled(why)),
        // A receiver that refuses the transfer sends its response and then stops the stream.
        Err(StreamFailure::Write(quinn::WriteError::Stopped(_))) => {}
        Err(broken) => return Err(broken),
    }
    let answer = unless_stalled(connection, BULK_ANSWER_TIMEOUT, read_answer(receive)).await;
    answer.ok_or(StreamFailure::NoAnswer)?
}

/// Awaits `work`, or returns `None` once `connection` has carried no stream data for `limit`.
///
/// One read or write can take longer than `limit` on a slow link, because a piece arrives as a whole, and
/// because flow control admits hundreds of kilobytes at a time.
async fn unless_stalled<T>(
    connection: &Connection,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let frames = || {
        let stats = connection.stats();
        stats.frame_tx.stream + stats.frame_rx.stream
    };
    while_changing(frames, limit, work).await
}

/// Awaits `work`, or returns `None` once `counter` has not changed for `limit`.
async fn while_changing<T>(
    counter: impl Fn() -> u64,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut last = None;
    let mut since = Instant::now();
    loop {
        if let Ok(result) = timeout(limit / STALL_CHECKS, &mut work).await {
            return Some(result);
        }
        let count = Some(counter());
        if count != last {
            last = count;
            since = Instant::now();
        } else if since.elapsed() >= limit {
            return None;
        }
    }
}

enum WriteEnd {
    All,
    Cancelled(String),
}

async fn write_pieces(
    shared: &Shared,
    connection: &Connection,
    stream: &mut Stream,
    pieces: &mut mpsc::Receiver<SourceRead>,
) -> Result<WriteEnd, StreamFailure> {
    let mut checksum = crc32fast::Hasher::new();
    let mut total = 0_u64;
    let mut batch = Batch::default();
    let began = Instant::now();
    loop {
        match pieces.recv().await {
            Some(SourceRead::Piece(piece)) => {
                let is_first = total == 0;
                checksum.update(&piece);
                total += piece.len() as u64;
                write_piece(shared, connection, stream, &mut batch, piece, began).await?;
                if is_first {
                    // pace: give the receiver time to refuse the stream after its first piece. The next write
                    // then fails, and no more data is sent in vain.
                    sleep(connection.rtt() * 2 + BULK_REFUSAL_WAIT).await;
                }
            }
            Some(SourceRead::End) => break,
            Some(SourceRead::Failed(why)) => return Ok(WriteEnd::Cancelled(why)),
            None => return Ok(WriteEnd::Cancelled("the source of the stream stopped".to_owned())),
        }
    }
    let mut end = BytesMut::new();
    end.put_u8(END);
    end.put_u64(total);
    end.put_u32(checksum.finalize());
    batch.begin(end.len());
    batch.put(end.freeze());
    let written = unless_stalled(connection, BULK_STALL_TIMEOUT, batch.write(stream)).await;
    written.ok_or(StreamFailure::Stalled)??;
    Ok(WriteEnd::All)
}

/// Writes one piece in small parts at the token bucket's rate, so that bulk data never occupies the single
/// network thread for long.
async fn write_piece(
    shared: &Shared,
    connection: &Connection,
    stream: &mut Stream,
    batch: &mut Batch,
    mut piece: Bytes,
    began: Instant,
) -> Result<(), StreamFailure> {
    batch.begin(KIND + piece.len());
    batch.put(Bytes::from_static(&[PIECE]));
    while !piece.is_empty() {
        let part = piece.split_to(piece.len().min(PIECE_BYTES_MAX));
        let bytes = part.len();
        shared.bulk.take(bytes, began).await;
        batch.put(part);
        let written = unless_stalled(connection, BULK_STALL_TIMEOUT, batch.write(stream)).await;
        written.ok_or(StreamFailure::Stalled)??;
        shared.bulk.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
    Ok(())
}

async fn read_answer(stream: RecvStream) -> Result<BulkOutcome, StreamFailure> {
    let mut reader = FrameReader::new(stream, KIND..=KIND + BULK_ANSWER_BYTES_MAX);
    let mut answer = reader.next().await?.ok_or(StreamFailure::Garbled)?;
    let kind = answer.get_u8();
    let words = |answer: &Bytes| String::from_utf8_lossy(answer).into_owned();
    match kind {
        TAKEN => Ok(BulkOutcome::Taken(Bytes::copy_from_slice(&answer))),
        REFUSED => Ok(BulkOutcome::Refused(words(&answer))),
        BUSY => Ok(BulkOutcome::NotSent(words(&answer))),
        _ => Err(StreamFailure::Garbled),
    }
}

/// Serves an incoming bulk connection until the response to its stream is sent or the peer is removed.
pub(crate) async fn serve(shared: Arc<Shared>, peer: Arc<Peer>, connection: Connection) {
    let served = tokio::select! {
        served = receive(&shared, &peer, &connection) => served,
        () = peer.removed() => return connection.close(Code::Removed.into(), b"the node was removed"),
    };
    let peer = peer.id.0;
    match served {
        Ok(()) => {
            // The sender closes the connection after it has read the response.
            let _ = timeout(BULK_GOODBYE_TIMEOUT, connection.closed()).await;
        }
        Err(reason) if reason.is_interruption() => {
            tracing::info!(peer, %reason, "an incoming bulk stream was interrupted");
        }
        Err(reason) => tracing::warn!(peer, %reason, "an incoming bulk stream was interrupted"),
    }
    connection.close(Code::Done.into(), b"the bulk stream has ended");
}

async fn receive(shared: &Shared, peer: &Peer, connection: &Connection) -> Result<(), StreamFailure> {
    let (send, mut stream) = connection.accept_bi().await?;
    let kind = hello::read_kind(&mut stream).await?;
    if kind != StreamKind::Bulk {
        return Err(HelloError::Unexpected(kind).into());
    }
    let longest = BULK_HEADER_BYTES_MAX.max(KIND + BULK_PIECE_BYTES_MAX);
    let mut reader = FrameReader::new(stream, 0..=longest);
    let header = timeout(BULK_STALL_TIMEOUT, reader.next()).await;
    let header = header
        .map_err(|_| StreamFailure::Stalled)??
        .ok_or(StreamFailure::Garbled)?;
    let Ok(_room) = shared.bulk.incoming.clone().try_acquire_owned() else {
        return answer(send, BUSY, b"too many bulk streams are being received").await;
    };
    match shared.sinks.bulk.begin(peer.id, header) {
        Err(words) => answer(send, REFUSED, words.as_bytes()).await,
        Ok(receiver) => match read_pieces(shared, connection, &mut reader, receiver).await? {
            Ok(words) => answer(send, TAKEN, &words).await,
            Err(words) => answer(send, REFUSED, words.as_bytes()).await,
        },
    }
}

/// An item passed to the thread that runs a `BulkReceiver`.
enum ReceiverInput {
    Piece(Bytes),
    End,
}

/// Passes pieces to `receiver` until the trailer arrives or the receiver refuses, and returns the response
/// for the sender. The outer error means that the stream broke first, in which case the receiver is dropped.
async fn read_pieces(
    shared: &Shared,
    connection: &Connection,
    reader: &mut FrameReader,
    receiver: Box<dyn BulkReceiver>,
) -> Result<Result<Bytes, String>, StreamFailure> {
    let (pieces, receiving) = hand_over(&shared.tasks, receiver);
    let mut checksum = crc32fast::Hasher::new();
    let mut total = 0_u64;
    loop {
        let message = tokio::select! {
            message = unless_stalled(connection, BULK_STALL_TIMEOUT, reader.next()) => message,
            () = pieces.closed() => break, // the `BulkReceiver` has refused the stream
        };
        let message = message.ok_or(StreamFailure::Stalled)??;
        let arrived = match cut(message.ok_or(StreamFailure::Garbled)?)? {
            Message::Piece(piece) => {
                checksum.update(&piece);
                total += piece.len() as u64;
                let bytes = piece.len() as u64;
                shared.bulk.received_bytes.fetch_add(bytes, Ordering::Relaxed);
                ReceiverInput::Piece(piece)
            }
            Message::End(bytes, sum) if (bytes, sum) == (total, checksum.clone().finalize()) => {
                ReceiverInput::End
            }
            Message::End(bytes, _) => {
                return Ok(Err(format!(
                    "{total} bytes do not match the trailer of {bytes} bytes"
                )));
            }
        };
        let last = matches!(arrived, ReceiverInput::End);
        // Sending fails if the receiver has refused the stream, because its thread has then exited.
        if pieces.send(arrived).await.is_err() || last {
            break;
        }
    }
    let ended = receiving.await.map_err(|_| StreamFailure::Garbled)?;
    Ok(ended)
}

/// Runs `receiver` on a blocking thread. Returns the channel that feeds it and a channel for its result.
fn hand_over(
    tasks: &Tasks,
    mut receiver: Box<dyn BulkReceiver>,
) -> (
    mpsc::Sender<ReceiverInput>,
    oneshot::Receiver<Result<Bytes, String>>,
) {
    let (pieces, mut arrived) = mpsc::channel(BULK_PIECES_AHEAD);
    let receiving = tasks.spawn_blocking(move || {
        while let Some(next) = arrived.blocking_recv() {
            match next {
                ReceiverInput::Piece(piece) => receiver.piece(piece)?,
                ReceiverInput::End => return receiver.finish(),
            }
        }
        Err("the stream was interrupted".to_owned())
    });
    (pieces, receiving)
}

enum Message {
    Piece(Bytes),
    End(u64, u32),
}

fn cut(mut message: Bytes) -> Result<Message, StreamFailure> {
    let kind = message.try_get_u8().map_err(|_| StreamFailure::Garbled)?;
    match (kind, message.len()) {
        (PIECE, 1..) => Ok(Message::Piece(message)),
        (END, 12) => Ok(Message::End(message.get_u64(), message.get_u32())),
        _ => Err(StreamFailure::Garbled),
    }
}

async fn answer(send: quinn::SendStream, kind: u8, words: &[u8]) -> Result<(), StreamFailure> {
    let mut stream = Stream::new(send);
    let words = &words[..words.len().min(BULK_ANSWER_BYTES_MAX)];
    let mut batch = Batch::default();
    batch.begin(KIND + words.len());
    batch.put(Bytes::copy_from_slice(&[kind]));
    batch.put(Bytes::copy_from_slice(words));
    batch.write(&mut stream).await?;
    stream.finish();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wait_times_out_only_while_nothing_moves() {
        let checks = AtomicU64::new(0);
        let moving = u64::from(3 * STALL_CHECKS);
        let counter = || checks.fetch_add(1, Ordering::Relaxed).min(moving);
        let work = std::future::pending::<()>();
        assert_eq!(
            while_changing(counter, Duration::from_millis(30), work).await,
            None
        );
        assert!(checks.into_inner() > moving);
    }

    #[test]
    fn messages_are_cut_and_garbage_is_refused() {
        assert!(matches!(cut(Bytes::from_static(b"\x00abc")), Ok(Message::Piece(piece)) if piece == "abc"));
        let end = [&[1][..], &9_u64.to_be_bytes(), &7_u32.to_be_bytes()].concat();
        assert!(matches!(cut(end.clone().into()), Ok(Message::End(9, 7))));
        let garbage: [&[u8]; 5] = [b"", &[PIECE], &[END, 1], &end[..12], &[2, 3]];
        for bytes in garbage {
            assert!(cut(Bytes::copy_from_slice(bytes)).is_err(), "{bytes:?}");
        }
    }
}
