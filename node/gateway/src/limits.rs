//! The fixed limits of the Redis gateway, with compile-time checks of how they relate to each other.
//!
//! The limits also apply to clients that have not authenticated. Configurable limits are in `RespOptions`.
//! The public ones appear in `docs/reference/limits.md`.

use flotilla_kv::limits::{EXEC_ROWS_BYTES_MAX, GET_MANY_BYTES_MAX, VALUE_BYTES_MAX};
use std::time::Duration;

pub use flotilla_kv::limits::PROGRAM_CHANGED_BYTES_MAX;
pub use flotilla_router::memory::ALLOWANCE_BYTES;
pub use flotilla_router::programs::limits::{
    PROGRAM_FETCHED_BYTES_MAX, PROGRAM_THREADS_MAX, PROGRAMS_WAITING_MAX, PUBLISHED_BYTES_MAX,
    SCRIPT_BYTES_MAX,
};
pub use flotilla_script::CODE_BYTES_MAX;

/// The maximum length of an inline command or of a header line, in bytes.
pub const LINE_BYTES_MAX: usize = 64 << 10;
/// The length of an argument above which the node closes the connection, in bytes.
pub const LONG_BULK_BYTES_MAX: usize = flotilla_kv::limits::STRING_BYTES_MAX as usize;
/// The length above which an argument is *long*, in bytes. The long arguments of a command share the limit of a string.
pub const BULK_BYTES_MAX: usize = VALUE_BYTES_MAX as usize;
/// The maximum length of an argument from an unauthenticated client, in bytes.
pub const BULK_BYTES_MAX_UNAUTHENTICATED: usize = 16 << 10;
/// The maximum number of arguments of one command.
pub const ARGUMENTS_MAX: usize = 1 << 20;
/// The maximum number of arguments of one command from an unauthenticated client.
pub const ARGUMENTS_MAX_UNAUTHENTICATED: usize = 10;
/// The maximum size of one command without its long arguments, in bytes.
pub const COMMAND_BYTES_MAX: usize = 32 << 20;
/// The maximum size of one request to a Raft group, in bytes.
pub(crate) const PAYLOAD_BYTES_MAX: usize = multiraft::parts::PAYLOAD_BYTES_MAX;
/// The maximum number of commands that one connection has in flight. Further commands wait until some are
/// answered.
pub const PIPELINE_COMMANDS_MAX: usize = 2048;
/// The maximum number of pipelined requests that are joined into one request to a range.
pub(crate) const JOINED_MAX: usize = PIPELINE_COMMANDS_MAX / 4;
/// The maximum total size of the pipelined requests that are joined into one, in bytes.
pub(crate) const JOINED_BYTES_MAX: usize = 1 << 20;
/// The maximum total size of the answers to pipelined requests that are joined into one, in bytes. If the
/// answers would be larger, the requests are joined in halves.
pub(crate) const JOINED_ANSWER_BYTES_MAX: usize = flotilla_kv::limits::JOINED_ANSWER_BYTES_MAX;
/// The maximum number of joined reads that can each take about a millisecond, such as HGETALL.
pub(crate) const JOINED_SLOW_READS_MAX: usize = 32;
/// The maximum size of a command that runs as a program only to share a round with its neighbours, in bytes.
pub(crate) const JOINED_PROGRAM_BYTES_MAX: usize = 128 << 10;
/// The maximum number of connections of a node whose pipelined commands run as programs at the same time.
pub(crate) const PROGRAM_ROUNDS_MAX: usize = 2;
/// The number of connections that write one range after the other, from which no pipeline runs as programs. Those would
/// then add little to the node's rate, and their locks would slow every entry.
pub(crate) const SEQUENTIAL_PIPELINES_MANY: usize = 48;
/// The maximum total size of the answers that the passes over several ranges keep, in bytes.
pub(crate) const PASSES_ANSWER_BYTES_MAX: usize = 8 << 20;
/// The longest time for which replies wait for the later ones of their pipeline.
pub(crate) const GATHERED_REPLY_DELAY_MAX: Duration = Duration::from_millis(200);
/// The size from which replies no longer wait for the later ones of their pipeline, in bytes.
pub(crate) const GATHERED_REPLY_BYTES_MAX: usize = 8 << 10;
/// The number of bytes of a value that count as another read before a connection yields its thread.
pub(crate) const BYTES_PER_READ: usize = 1024;
/// The number of accessed rows that count as another read before a connection yields its thread.
pub(crate) const ROWS_PER_READ: usize = 4;
/// The maximum total size of the requests that one connection has in flight, in bytes. Further commands wait
/// until some are answered.
pub const PIPELINE_BYTES_MAX: usize = 32 << 20;
/// The maximum memory for the unread replies of one connection, in bytes, including the space reserved for
/// requests in flight. At this limit, the connection starts only the command whose reply is due next.
pub const CONNECTION_BYTES_MAX: usize = 128 << 20;
/// The maximum size of the commands that one connection buffers while it cannot start them, in bytes. The
/// buffer lets a client finish writing a long pipeline before it reads any reply.
pub const INPUT_BYTES_MAX: usize = 64 << 20;
/// The capacity in bytes above which an empty output buffer is freed.
pub(crate) const KEPT_OUTPUT_BYTES: usize = 512 << 10;
/// The time after which a client is disconnected if its command buffer is full and it reads no replies. Such
/// a client is deadlocked, because it will not read until it has written its whole pipeline.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The size in bytes at which a connection stops adding replies to its output buffer. The last reply may
/// exceed it.
pub(crate) const OUTPUT_BYTES_SOFT: usize = 1 << 20;
/// The size in bytes at which no more keys are added to one `MultiGet` query.
pub(crate) const LOOK_NAMES_BYTES_MAX: usize = 1 << 20;
/// The memory that is reserved for a value in flight, in bytes, until a connection has read a longer one.
/// Reserving for the longest possible value would leave room for only a few reads of a pipeline.
pub(crate) const RESERVED_VALUE_BYTES_MAX: usize = 1 << 20;

/// The memory that is reserved for the reply to an EXEC in flight, in bytes.
pub(crate) const EXEC_BYTES: usize = 4 << 20;
/// The maximum total size of the answers of a transaction, in bytes. A transaction that exceeds it has no
/// effect.
pub const EXEC_BYTES_MAX: usize = GET_MANY_BYTES_MAX;
/// The maximum number of commands in one transaction that involve all ranges, such as KEYS. Each holds one
/// request for every range until it runs. The commands that involve all nodes have the same limit.
pub const EXEC_SEPARATE_MAX: usize = 256;
/// The maximum size of a reply that combines several answers (MGET, KEYS), or that the gateway builds itself, in bytes.
/// The error text `reading::TOO_LONG` repeats this value.
pub const GATHERED_BYTES_MAX: usize = flotilla_router::programs::limits::REPLY_BYTES_MAX;
/// The maximum number of requests into which one command is divided. A command usually has one request for
/// each group that it touches.
pub(crate) const PARTS_MAX: usize = 1 << PARTS_BITS;
/// The number of low bits of a request number that identify the request within its command. The other bits
/// identify the command.
pub(crate) const PARTS_BITS: u32 = 20;
/// The minimum free space in the input buffer before a read from the socket, in bytes.
pub(crate) const READ_BYTES: usize = 16 << 10;
/// The size below which a connection's commands need no turn as long as the budget has a reserve, in bytes.
pub(crate) const MODERATE_COMMAND_BYTES: usize = 1 << 20;
/// The most space that the input buffer gets for an argument that the client has only announced, in bytes.
pub(crate) const ANNOUNCED_BYTES_MAX: usize = 1 << 20;
/// The capacity in bytes above which an empty input buffer is freed.
pub(crate) const KEPT_BUFFER_BYTES: usize = 64 << 10;
/// The maximum number of SCAN positions that a node caches.
pub const CURSORS_MAX: usize = 16 << 10;
/// The maximum total size of the cached SCAN positions, in bytes.
pub(crate) const CURSOR_BYTES_MAX: usize = 8 << 20;
/// The maximum number of recent SCAN positions near which a node searches for the key of a cursor that
/// another node issued.
pub(crate) const TRAILS_MAX: usize = 4;
/// The number of most recently used SCAN positions, over all ranges, among which a node chooses the
/// `TRAILS_MAX` starting points to search for the key of another node's cursor.
pub(crate) const TRAILS_LOOKED_AT_MAX: usize = 256;
/// The maximum number of requests that INFO sends to one range to count the keys with an expiry time. Each
/// request counts up to `flotilla_kv::limits::SCAN_EXAMINED_MAX` keys. The manual states the product of the
/// two limits.
pub(crate) const EXPIRING_STEPS_MAX: u32 = 16;
/// The number of keys that SCAN examines if COUNT is not given.
pub(crate) const SCAN_COUNT_DEFAULT: u32 = 10;
/// The maximum number of entries that XADD or XTRIM deletes with `~` if LIMIT is not given, as in Redis.
pub(crate) const STREAM_TRIM_LIMIT_DEFAULT: u64 = 10_000;
/// The number of keys that FLOTILLA.SCAN returns if LIMIT is not given.
pub(crate) const WALK_KEYS_DEFAULT: u32 = 100;
/// The largest LIMIT that FLOTILLA.SCAN accepts.
pub const WALK_KEYS_MAX: u32 = 10_000;
/// The reply size in bytes at which FLOTILLA.SCAN stops fetching further pages.
pub(crate) const WALK_BYTES_SOFT: usize = 4 << 20;
/// The maximum number of source keys of one BITOP.
pub(crate) const COMBINED_MAX: usize = 64;
/// The limit on the number of keys that one connection can watch.
pub const WATCHED_MAX: usize = 4096;
/// The maximum length of a client name, library name or library version, in bytes.
pub const CLIENT_NAME_BYTES_MAX: usize = 256;
/// The size in bytes of the unsent replies at which a connection without a user stops executing commands.
pub(crate) const OUTPUT_BYTES_UNAUTHENTICATED: usize = 16 << 10;
/// The time that a connection has to authenticate before a new client can take its place on a full node.
pub(crate) const EVICTION_AGE: Duration = Duration::from_secs(1);
/// The factor by which the authentication timeout is longer after RESET has ended a login. A connection pool may
/// reset a connection when it is returned, and log in again only when it is needed.
pub(crate) const RESET_TIMEOUT_FACTOR: u32 = 60;
/// The number of entries that ACL LOG keeps.
pub const DENIALS_MAX: usize = 128;
/// The time within which ACL LOG merges a denial with an earlier one that has the same cause.
pub(crate) const DENIALS_MERGE_TIME: Duration = Duration::from_secs(60);
/// The maximum number of bytes of a key that ACL LOG keeps.
pub(crate) const DENIED_OBJECT_BYTES_MAX: usize = 256;
/// The maximum number of keys for which one command waits.
pub const WAITED_KEYS_MAX: usize = 1024;
/// The interval at which a node reads the keys for which its clients wait, in case it has missed a notification.
pub(crate) const WAITED_KEYS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of a published message, and of the names in a call of PUBSUB, in bytes. With
/// `BUS_BATCH_BYTES_SOFT`, it must fit into a call to another node.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The size in bytes at which no more messages are added to a batch for another node.
pub(crate) const BUS_BATCH_BYTES_SOFT: usize = 1 << 20;
/// The size of a node's unsent messages at which it rejects PUBLISH, in bytes.
pub const OUTBOX_BYTES_SOFT: usize = 128 << 20;
/// The size of a node's unsent messages above which it discards the oldest, in bytes. Only transactions and
/// scripts can reach it, because their messages cannot be rejected.
pub(crate) const OUTBOX_BYTES_MAX: usize = 256 << 20;
/// The maximum size of the messages that are kept for nodes that do not respond, in bytes.
pub const RETAINED_BYTES_MAX: usize = 32 << 20;
/// The time for which a message is kept for nodes that do not respond.
pub const RETAINED_TIME: Duration = Duration::from_secs(10);
/// The time that PUBLISH and PUBSUB wait for another node.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which pub/sub applies its timeouts, and retries nodes that do not respond.
pub(crate) const BUS_TICK: Duration = Duration::from_millis(100);
/// The maximum size of the messages that wait for one subscriber, in bytes. A slower subscriber is disconnected.
pub const SUBSCRIBER_BYTES_MAX: usize = 32 << 20;
/// The maximum number of subscriptions of one connection.
pub const SUBSCRIPTIONS_MAX: usize = 1 << 17;
/// The memory that a subscription is assumed to use in addition to its name, in bytes.
pub(crate) const SUBSCRIPTION_BYTES: usize = 512;
/// The subscriptions of one node may take one part in this many of `limits.client_bytes`. They and the tracked keys are
/// never freed by waiting, so together they must not make memory tight.
pub const SUBSCRIPTIONS_SHARE: usize = 4;
/// The keys that a node tracks for client-side caches may take one part in this many of `limits.client_bytes`. At that
/// limit, some are invalidated to make room.
pub const TRACKED_SHARE: usize = 16;
/// The maximum number of prefixes that one connection tracks with BCAST.
pub const TRACKED_PREFIXES_MAX: usize = 256;

/// The maximum number of keys of one command on collections. Each opened key can take about 10 kB of memory.
pub const OPERATION_KEYS_MAX: usize = 16 << 10;
/// The number of steps for each byte of a pattern and a channel within which matching them must end.
pub const PATTERN_STEPS_PER_BYTE: usize = 16;
/// The maximum number of steps for matching the pattern of SCAN or KEYS against one key, for matching the patterns of
/// PUBSUB or CONFIG GET against all names, and for checking the keys and channels of one command against a user's rules.
pub const PATTERN_STEPS_MAX: usize = 16 << 20;
/// The maximum number of steps for finding the patterns that match one message, and for queuing it for them.
pub const MESSAGE_STEPS_MAX: usize = 8 << 20;
/// The number of steps after which the delivery of a batch of messages lets other tasks run.
pub(crate) const DELIVERY_STEPS_SOFT: usize = 1 << 20;
/// The length of the longest key that any setting of `limits.key_bytes_max` permits, in bytes.
pub const LONGEST_KEY_BYTES: usize = 64 << 10;
/// The number of steps that preparing a pattern of CONFIG GET counts for, in addition to two for each of its bytes.
pub(crate) const CONFIG_PATTERN_STEPS: usize = 64;
/// The maximum number of names that one command looks up among the commands or the users.
pub const LISTED_NAMES_MAX: usize = 256 << 10;
/// The maximum number of rules of ACL SETUSER, and of logins of HELLO. Each takes about a microsecond.
pub const LISTED_ACTIONS_MAX: usize = 16 << 10;
/// The maximum size of the descriptions of the commands or the clients that one command names, in bytes.
pub const LISTED_BYTES_MAX: usize = 16 << 20;
/// The number of calls of a command among which one is timed (`meters.rs`). It is odd, so that it does not pick
/// the same place in every pipeline.
pub(crate) const TIMED_EVERY: u64 = 31;

/// The least time between two warnings about the same kind of refusal.
pub(crate) const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of messages that the scripts of a node log in one second.
pub const SCRIPT_LOG_RATE_MAX: u32 = 100;
/// The maximum number of scripts in a node's cache.
pub const CACHED_SCRIPTS_MAX: usize = 10_000;
/// The maximum total size of the scripts in a node's cache, in bytes.
pub const CACHED_SCRIPT_BYTES_MAX: usize = 64 << 20;
/// The time for which a script must have run before SCRIPT KILL stops it. It exceeds `LATER_PROGRAM_TIME_MAX`, so a
/// killed script is the first of its batch and is not run again.
pub(crate) const SCRIPT_KILL_AGE_MIN: Duration = Duration::from_millis(150);
/// The maximum size of all libraries of functions, in bytes. Every node keeps them in memory.
pub const LIBRARIES_BYTES_MAX: usize = flotilla_kv::functions::LIBRARIES_BYTES_MAX;
const _: () = assert!(CODE_BYTES_MAX == flotilla_kv::functions::LIBRARY_BYTES_MAX);
/// The size with which a function counts against that limit, in addition to its name and its description.
pub(crate) const FUNCTION_BYTES: usize = 256;
/// The time in which a library must register its functions, as in Redis.
pub(crate) const LIBRARY_LOAD_TIME_MAX: Duration = Duration::from_millis(500);
/// The maximum size of a library whose functions may run inline, in bytes. Each thread compiles it only once.
pub(crate) const INLINE_LIBRARY_BYTES_MAX: usize = 256 << 10;
/// The number of bytes of a running command that FUNCTION STATS shows.
pub(crate) const RUNNING_COMMAND_BYTES_MAX: usize = 256;
/// The size of an answer, in bytes, from which a program's thread encodes the reply instead of the connection's.
pub(crate) const PRERENDERED_BYTES_MIN: usize = 256 << 10;

const _: () = assert!(PROGRAM_CHANGED_BYTES_MAX < PAYLOAD_BYTES_MAX);
const _: () = assert!(
    MESSAGE_BYTES_MAX + LONGEST_KEY_BYTES + BUS_BATCH_BYTES_SOFT
        < flotilla_router::service::PEER_MESSAGE_BYTES_MAX
);
const _: () = assert!(RETAINED_BYTES_MAX < OUTBOX_BYTES_SOFT && OUTBOX_BYTES_SOFT < OUTBOX_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX > BULK_BYTES_MAX && PAYLOAD_BYTES_MAX >= BULK_BYTES_MAX);
const _: () = assert!(COMMAND_BYTES_MAX >= PAYLOAD_BYTES_MAX && PIPELINE_BYTES_MAX >= PAYLOAD_BYTES_MAX);
const _: () = assert!(CONNECTION_BYTES_MAX > GATHERED_BYTES_MAX);
const _: () = assert!(INPUT_BYTES_MAX > COMMAND_BYTES_MAX);
const _: () = assert!(GATHERED_BYTES_MAX > BULK_BYTES_MAX && OUTPUT_BYTES_SOFT < GATHERED_BYTES_MAX);
const _: () =
    assert!(WALK_KEYS_DEFAULT <= WALK_KEYS_MAX && WALK_BYTES_SOFT + BULK_BYTES_MAX < GATHERED_BYTES_MAX);
const _: () = assert!(LINE_BYTES_MAX <= KEPT_BUFFER_BYTES && READ_BYTES <= KEPT_BUFFER_BYTES);
// One transaction must be able to repeat the longest MGET.
const _: () = assert!(GATHERED_BYTES_MAX <= EXEC_ROWS_BYTES_MAX);
// A transaction that took effect must get its reply, so the limit on its answers must be below the limit on
// the size of a reply.
const _: () = assert!(EXEC_BYTES_MAX + (1 << 20) < GATHERED_BYTES_MAX);
