//! The limits of programs. Those that users can reach appear in `docs/reference/limits.md`.

use std::time::Duration;

/// The maximum number of threads that run programs. Each runs one batch at a time. This limit and
/// `PROGRAMS_WAITING_MAX` each have a reserve for other users (`sharing::admits`).
pub const PROGRAM_THREADS_MAX: usize = 64;
/// The size of the stack of a thread that runs programs, in bytes. Lua's parser and its libraries recurse.
pub const PROGRAM_STACK_BYTES: usize = 8 << 20;
/// The maximum number of programs that wait for a thread. Further ones are rejected as overloaded.
pub const PROGRAMS_WAITING_MAX: usize = 64 << 10;
/// The number of unrelated programs that are passed in the search for those that join a batch.
pub(super) const PROGRAMS_EXAMINED_MAX: usize = 256;
/// The maximum number of programs in one batch.
pub(super) const BATCH_PROGRAMS_MAX: usize = 256;
/// The number of running batches from which unrelated scripts of one user and one range share a batch.
pub(super) const BUSY_BATCHES: usize = 16;
/// The computing time after which a batch starts no further program.
pub(super) const BATCH_TIME_SOFT: Duration = Duration::from_millis(20);
/// The time spent waiting for rows after which a batch starts no further program. It is longer than `BATCH_TIME_SOFT`,
/// because slow reads also make each further batch expensive.
pub(super) const BATCH_WAIT_SOFT: Duration = Duration::from_millis(200);
/// The size of a batch's changes, in bytes, at which it starts no further program.
pub(super) const BATCH_BYTES_SOFT: usize = 256 << 10;
/// The time after which a script that is not the first of its batch is stopped, and is run again in the next batch.
pub(super) const LATER_PROGRAM_TIME_MAX: Duration = Duration::from_millis(100);
/// The time after which a program that runs inline is stopped. After its second such run, it moves to a thread.
pub(super) const INLINE_PROGRAM_TIME_MAX: Duration = Duration::from_millis(1);
/// The time after which the end of a gateway's turn starts no further inline program.
pub(super) const INLINE_TURN_TIME_SOFT: Duration = Duration::from_millis(10);
/// The maximum size of the arguments, and that of the code, of a program that runs inline, in bytes.
pub const INLINE_BYTES_MAX: usize = 64 << 10;
/// The maximum estimated cost of a request that runs inline (`flotilla_kv::cost`).
pub(super) const INLINE_COST_MAX: u64 = 500_000;
/// The maximum memory that Lua allocates for a script that runs inline, in bytes. It bounds the time of one operation.
pub const INLINE_SCRIPT_BYTES_MAX: usize = 1 << 20;
/// The maximum size of the arguments of the scripts that are handed to their leader together, in bytes.
pub(super) const DELEGATED_BYTES_MAX: usize = 256 << 10;
/// The maximum size of the replies of those scripts, in bytes. The range stores them if the scripts write.
pub(super) const DELEGATED_REPLIES_BYTES_MAX: usize = 64 << 10;
/// The maximum number of keys whose heads are fetched with one request.
pub(super) const FETCHED_KEYS_MAX: usize = 512;
/// The maximum memory for the rows that one batch fetches, in bytes.
pub const PROGRAM_FETCHED_BYTES_MAX: usize = 512 << 20;
/// The size up to which a reply, or the rows of one batch, do not count against `limits.client_bytes`.
pub(super) const PROGRAM_BYTES_FREE: usize = 64 << 10;
/// The time for which a batch waits for a read before it checks whether the range answers at all.
pub const FETCH_PATIENCE: Duration = Duration::from_millis(500);
/// The maximum memory that Lua allocates for one script, in bytes.
pub const SCRIPT_BYTES_MAX: usize = 64 << 20;
/// The maximum size of the messages that one script or transaction publishes, in bytes.
pub const PUBLISHED_BYTES_MAX: usize = 16 << 20;
/// The maximum size of the reply of a program, in bytes.
pub const REPLY_BYTES_MAX: usize = 64 << 20;
/// The maximum size of the answer to a native client's write, in bytes. It leaves room in the response for its header.
pub const NATIVE_ANSWER_BYTES_MAX: usize = (16 << 20) - 1024;
