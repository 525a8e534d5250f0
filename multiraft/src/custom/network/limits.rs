//! The sizes and timeouts of the adapter.

use crate::bulk::BULK_PIECE_BYTES_MAX;
use crate::limits::FRAME_BYTES_MAX;
use std::time::Duration;

/// The maximum size in bytes of a request or a response that a [`Transport`](super::Transport) carries.
/// Larger frames, calls and snapshots are split into several requests.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

/// The most bytes of a stream in one request. A bulk step may exceed this by one piece.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// The most bytes that wait in one stream.
pub(super) const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The number of queued bytes of entries from which workers hold further appends back.
pub(super) const ENTRIES_ROOM: usize = 4 << 20;
/// The total size of the unanswered calls on one link, in bytes.
pub(super) const CALLS_BYTES_MAX: usize = 64 << 20;
/// The least that one call counts towards [`CALLS_BYTES_MAX`], which limits the number of calls.
pub(super) const CALL_BYTES_MIN: usize = 2 << 10;
/// The maximum size of a cluster name or of a reason, in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 64 << 10;
/// The maximum size of a node's introduction, in bytes.
pub(super) const INTRODUCTION_BYTES_MAX: usize = 64 << 10;
/// The most incoming handshakes that may wait for admission.
pub(super) const HANDSHAKES_MAX: usize = 64;

/// The most bulk streams that a node sends at a time, and separately the most that it receives.
pub(super) const BULK_STREAMS_MAX: usize = 8;
/// The most pieces in one request.
pub(super) const BULK_PIECES_MAX: usize = 32 << 10;
/// The time for which a bulk receiver may block in one step before the sender reports the stream as lost.
pub(super) const BULK_STEP_TIMEOUT: Duration = Duration::from_secs(600);

/// The longest time for which a receiver holds a request while it waits for a reply or a bulk receiver.
pub(super) const HOLD_TIME: Duration = Duration::from_millis(500);
/// The pause between a ping's response and the next ping.
pub(super) const PING_INTERVAL: Duration = Duration::from_millis(500);
/// The time without any response after which a link is down.
pub(super) const LINK_TIMEOUT: Duration = Duration::from_secs(10);
/// The time without any request after which a session and its bulk receivers are dropped.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which sessions are checked for [`SESSION_TIMEOUT`].
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time after which an unanswered request is repeated.
pub(super) const RESEND_DELAY_MIN: Duration = Duration::from_millis(200);
/// The least time that a request is allowed for each of its bytes before it is repeated.
pub(super) const BYTE_TIME_MIN: Duration = Duration::from_micros(1);
/// The interval at which an unanswered ping or handshake is repeated.
pub(super) const PROBE_DELAY: Duration = Duration::from_secs(1);
/// The most copies of one request in flight. A further copy replaces the oldest one.
pub(super) const COPIES_MAX: usize = 8;
/// The number of errors for one request at which its link is down.
pub(super) const FAILURES_MAX: u32 = 8;
/// The first pause after a failed request or handshake. It doubles with each further failure.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(5);
/// The longest pause between two handshakes.
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The time within which a running peer reaches a node that has just started. The peer sends its next ping or
/// handshake within a second. The rest is for the round trips of both, and for the admission.
pub(super) const CALLING_TIME: Duration = Duration::from_secs(3);
/// The time for which closing waits for a bulk source, a bulk receiver or an admission that is blocked.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

const _: () = assert!(BATCH_BYTES + BULK_PIECE_BYTES_MAX + 4 * BULK_PIECES_MAX + 1024 <= REQUEST_BYTES_MAX);
const _: () = assert!(ENTRIES_ROOM + FRAME_BYTES_MAX <= QUEUE_BYTES_MAX);
const _: () = assert!(2 * PROBE_DELAY.as_millis() < CALLING_TIME.as_millis());
const _: () = assert!(2 * BACKOFF_MAX.as_millis() < CALLING_TIME.as_millis());
