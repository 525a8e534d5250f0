//! Every limit of the Redis gateway that is not an option, and how limits relate. All apply before authentication.

use flotilla_kv::limits::{GET_MANY_BYTES_MAX, VALUE_BYTES_MAX};
use std::time::Duration;

/// An inline command, or one header line, must end within this many bytes.
pub(crate) const LINE_BYTES_MAX: usize = 64 << 10;
/// Longest argument the protocol takes (bytes); longer ones end the connection.
pub(crate) const BULK_BYTES_MAX: usize = VALUE_BYTES_MAX as usize;
/// Longest argument taken from a client that has not authenticated.
pub(crate) const BULK_BYTES_MAX_UNAUTHENTICATED: usize = 16 << 10;
/// Most arguments of one command.
pub(crate) const ARGUMENTS_MAX: usize = 1 << 20;
/// Most arguments of one command from a client that has not authenticated.
pub(crate) const ARGUMENTS_MAX_UNAUTHENTICATED: usize = 10;
/// Bytes of one command with all its arguments.
pub(crate) const COMMAND_BYTES_MAX: usize = 32 << 20;
/// Bytes of one request to a group.
pub(crate) const PAYLOAD_BYTES_MAX: usize = multiraft::limits::PAYLOAD_BYTES_MAX;
/// Commands of one connection under way; no more are begun until some are answered.
pub(crate) const PIPELINE_COMMANDS_MAX: usize = 2048;
/// Requests of one connection that go to a range as one.
pub(crate) const JOINED_MAX: usize = PIPELINE_COMMANDS_MAX / 4;
/// Bytes of those.
pub(crate) const JOINED_BYTES_MAX: usize = 1 << 20;
/// Bytes of their answers. With more, each goes alone.
pub(crate) const JOINED_ANSWER_BYTES_MAX: usize = 4 << 20;
/// Bytes of requests of one connection under way; the same.
pub(crate) const PIPELINE_BYTES_MAX: usize = 32 << 20;
/// Bytes of replies that one connection holds until its client reads, with those that may come for what is under way. No more
/// commands are begun there, except for the one whose reply is next.
pub(crate) const CONNECTION_BYTES_MAX: usize = 128 << 20;
/// Bytes of commands that one connection takes and keeps while none is begun: a client that writes all of a long pipeline before it
/// reads comes to its end.
pub(crate) const INPUT_BYTES_MAX: usize = 64 << 20;
/// Bytes of either that all connections of a node hold; beyond it, each has only `CONNECTION_BYTES_MIN` of it.
pub(crate) const NODE_BYTES_MAX: usize = 512 << 20;
/// What a connection may hold in any case.
pub(crate) const CONNECTION_BYTES_MIN: usize = 1 << 20;
/// A client that reads nothing for so long, while there is no room for more of its commands, is disconnected: it writes, and will
/// not read before it has written all.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Replies are put into the buffer of the socket up to so many bytes, and one more.
pub(crate) const OUTPUT_BYTES_SOFT: usize = 1 << 20;
/// Bytes of keys in one look at some of a command's keys.
pub(crate) const LOOK_NAMES_BYTES_MAX: usize = 1 << 20;
/// How often keys that were written while they were read in several steps are read again.
pub(crate) const ROUNDS_MAX: u32 = 8;
/// What the reply to EXEC is taken to have at most, while it is under way.
pub(crate) const EXEC_BYTES: usize = 4 << 20;
/// Bytes of all answers of a transaction: with more, it does nothing.
pub(crate) const EXEC_BYTES_MAX: usize = GET_MANY_BYTES_MAX;
/// Longest reply of a command that gathers parts (MGET, KEYS); `reading::TOO_LONG` says it, too.
pub(crate) const GATHERED_BYTES_MAX: usize = 64 << 20;
/// Parts of one command: one for each group it touches.
pub(crate) const PARTS_MAX: usize = 1 << PARTS_BITS;
/// Bits of a ticket's number that name the part.
pub(crate) const PARTS_BITS: u32 = 20;
/// Bytes read at once, at least.
pub(crate) const READ_BYTES: usize = 16 << 10;
/// An empty query buffer larger than this is given back.
pub(crate) const KEPT_BUFFER_BYTES: usize = 64 << 10;
/// Scan positions remembered by one node.
pub(crate) const CURSORS_MAX: usize = 16 << 10;
/// Bytes of those positions.
pub(crate) const CURSOR_BYTES_MAX: usize = 8 << 20;
/// Positions of late scans near which a position is looked for that another node gave a number.
pub(crate) const TRAILS_MAX: usize = 4;
/// Among so many of all ranges.
pub(crate) const TRAILS_LOOKED_AT_MAX: usize = 256;
/// Requests to one range for INFO's number of keys with a deadline, each of which counts up to `kv::limits::SCAN_EXAMINED_MAX`; the
/// documentation says what they are together.
pub(crate) const EXPIRING_STEPS_MAX: u32 = 16;
/// Keys a scan looks at when COUNT is not given.
pub(crate) const SCAN_COUNT_DEFAULT: u32 = 10;
/// Keys in a reply to FLOTILLA.SCAN when LIMIT is not given.
pub(crate) const WALK_KEYS_DEFAULT: u32 = 100;
/// Most keys in a reply to FLOTILLA.SCAN.
pub(crate) const WALK_KEYS_MAX: u32 = 10_000;
/// A reply to FLOTILLA.SCAN takes no further page when it has this many bytes.
pub(crate) const WALK_BYTES_SOFT: usize = 4 << 20;
/// Source keys of one BITOP.
pub(crate) const COMBINED_MAX: usize = 64;
/// Keys that one connection watches.
pub(crate) const WATCHED_MAX: usize = 4096;
/// Longest client name or library name.
pub(crate) const CLIENT_NAME_BYTES_MAX: usize = 256;

const _: () = assert!(COMMAND_BYTES_MAX > BULK_BYTES_MAX && PAYLOAD_BYTES_MAX >= BULK_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX >= PAYLOAD_BYTES_MAX && PIPELINE_BYTES_MAX >= PAYLOAD_BYTES_MAX);
const _: () = assert!(CONNECTION_BYTES_MAX > GATHERED_BYTES_MAX && NODE_BYTES_MAX > CONNECTION_BYTES_MAX);
const _: () = assert!(INPUT_BYTES_MAX > COMMAND_BYTES_MAX && OUTPUT_BYTES_SOFT <= CONNECTION_BYTES_MIN);
const _: () = assert!(GATHERED_BYTES_MAX > BULK_BYTES_MAX && OUTPUT_BYTES_SOFT < GATHERED_BYTES_MAX);
const _: () =
    assert!(WALK_KEYS_DEFAULT <= WALK_KEYS_MAX && WALK_BYTES_SOFT + BULK_BYTES_MAX < GATHERED_BYTES_MAX);
const _: () = assert!(LINE_BYTES_MAX <= KEPT_BUFFER_BYTES && READ_BYTES <= KEPT_BUFFER_BYTES);
// What took effect is replied to.
const _: () = assert!(EXEC_BYTES_MAX + (1 << 20) < GATHERED_BYTES_MAX);
