//! Every limit of the state machine, and the relations between them. All are part of the deterministic behaviour:
//! changing one needs a new command format.

/// No value grows beyond this (bytes), whatever a command asks for.
pub const VALUE_BYTES_MAX: u64 = 16 << 20;
/// Expired keys removed while one entry is applied.
pub const PURGE_KEYS_MAX: usize = 64;
/// Keys that one empty `StringCommand::Batch` counts after a split.
pub const COUNTED_KEYS_MAX: usize = 1024;
/// Of the commands that take effect once, one in so many looks for answers that expired.
pub const SWEEP_EVERY: u64 = 32;
/// Answers that it looks at: more than came since the last time, or they would grow without end.
pub const SWEPT_MAX: usize = 128;
/// No answer is kept for longer, in milliseconds.
pub const ANSWER_KEPT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Keys removed by one `KeyCommand::Flush`; the answer says how many are left.
pub const FLUSH_KEYS_MAX: usize = 4096;
/// Keys that one `Query::Scan` looks at, whether they match or not.
pub const SCAN_EXAMINED_MAX: u32 = 4096;
/// Bytes of keys and values after which a scan's page ends.
pub const SCAN_BYTES_MAX: usize = 1 << 20;
/// Bytes of rows that one read of several keys looks at, the last row not counted, so that the range's other requests wait for
/// milliseconds: whoever asks goes on with the next read. Values that are not wanted are not looked at.
pub const LOOKED_BYTES_MAX: usize = 4 << 20;
/// Keys that one `MultiGet` looks at.
pub const LOOKED_KEYS_MAX: usize = 2048;
/// Bytes of values after which a `MultiGet` ends.
pub const LOOK_BYTES_MAX: usize = 1 << 20;
/// Keys of one `Query::GetMany`, `Exists` or `Versions`, which cannot answer a part. Only older nodes ask for that many at once.
pub const KEYS_AT_ONCE_MAX: usize = 64 << 10;
/// Bytes of values in one answer to `Query::GetMany`: what one node takes from another is 16 MiB.
pub const GET_AT_ONCE_BYTES_MAX: usize = 31 << 19;
/// Bytes of values that one `Query::GetMany` returns as a step of a transaction, and all its steps together.
pub const GET_MANY_BYTES_MAX: usize = 32 << 20;
/// Bytes of rows that the steps of one `Command::Exec` read and write: with more, it does nothing. Every replica applies it in one go.
pub const EXEC_ROWS_BYTES_MAX: usize = 64 << 20;
/// Bytes of values that BITOP reads at most: some milliseconds, on every replica.
pub const COMBINE_BYTES_MAX: usize = 16 << 20;
/// What a step counts as besides.
pub const STEP_BYTES: usize = 256;
/// Longest decimal text taken as a number with a fraction.
pub const FLOAT_TEXT_MAX: usize = 512;
/// Largest deadline (milliseconds since 1970): what a signed 64-bit reply can say.
pub const DEADLINE_MAX: u64 = i64::MAX as u64;

const _: () = assert!(PURGE_KEYS_MAX > 0 && FLUSH_KEYS_MAX > PURGE_KEYS_MAX);
const _: () =
    assert!(SCAN_BYTES_MAX as u64 <= VALUE_BYTES_MAX && VALUE_BYTES_MAX <= GET_MANY_BYTES_MAX as u64);
const _: () = assert!(LOOK_BYTES_MAX <= LOOKED_BYTES_MAX && LOOKED_BYTES_MAX < GET_AT_ONCE_BYTES_MAX);
const _: () = assert!(LOOKED_KEYS_MAX < KEYS_AT_ONCE_MAX);
const _: () = assert!(SWEPT_MAX as u64 >= 2 * SWEEP_EVERY);
