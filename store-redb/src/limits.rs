//! Every limit of this crate, and the relations between them, checked at compile time.

use std::time::Duration;

/// Alignment and padding of records: the unit in which the disk is written.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// Where the ring begins in the log file: behind the two slots of the header.
pub(crate) const RING_AT: u64 = 2 * BLOCK_BYTES;

/// A redb file that holds nothing but an identity row is no longer than this.
pub(crate) const NEW_STATE_BYTES_MAX: u64 = 4 << 20;

/// A checkpoint of at most so many rows and bytes takes a moment: a stop in a hurry begins no other.
pub(crate) const BRIEF_ROWS: u64 = 4096;
pub(crate) const BRIEF_BYTES: u64 = 4 << 20;

/// So long such a stop waits for what the checkpoint's thread is doing, and so often it looks.
pub(crate) const GRACE: Duration = Duration::from_millis(250);
pub(crate) const GRACE_LOOK: Duration = Duration::from_millis(2);

/// The largest ring.
pub(crate) const RING_BYTES_MAX: u64 = 1 << 38;

/// The smallest ring; only tests use rings this small.
pub(crate) const RING_BYTES_MIN: u64 = 64 * BLOCK_BYTES;

/// A ring is prepared in this many segments, unless that makes them too large or too small.
pub(crate) const SEGMENTS: u64 = 16;

/// Segments smaller than this cost a sync each for nothing.
pub(crate) const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// A record is sealed when it has grown past this: larger commits gain nothing and delay those that wait.
pub(crate) const RECORD_BYTES_SOFT: usize = 1 << 20;

/// The largest record, padding included; in small rings an eighth of the ring.
pub(crate) const RECORD_BYTES_MAX: u64 = 16 << 20;

/// Larger records are written through the page cache: the buffer that direct writes copy them into stays small.
pub(crate) const DIRECT_BYTES_MAX: usize = 2 << 20;

/// Buffers kept for direct writes: the log's, and a header's beside it.
pub(crate) const DIRECT_BUFFERS_KEPT: usize = 2;

/// The ring of a store that is only opened to add a record, if it gets a new log: the longest one fits.
pub(crate) const AMEND_RING_BYTES: u64 = 8 * RECORD_BYTES_MAX;

/// Entries must be shorter than this, encoded: their length has 24 bits in the index.
pub(crate) const ENTRY_BYTES_MAX: usize = (1 << 24) - 1;

/// A fetch answers with at most this many entries, whatever its byte limit.
pub(crate) const FETCH_ENTRIES_MAX: usize = 4096;
/// Rows are not read ahead while this many loads wait.
pub(crate) const READS_AHEAD_MAX: usize = 64;

/// How far behind a bad record recovery looks for a newer one, which would prove that the bad one is not the torn
/// tail.
pub(crate) const LOOKAHEAD_BYTES: u64 = 4 * RECORD_BYTES_MAX;

/// Zeros are written this many bytes at a time when the ring grows; each piece is durable before the next.
pub(crate) const FILL_BYTES: usize = 256 << 10;

/// So many bytes of redb's pages, which lie in no order, go to the medium at a time: the log's next write stands behind one such
/// window, not behind a checkpoint.
pub(crate) const WINDOW_BYTES: u64 = 4 << 20;

/// A disk hangs when a write of the log, or a read, takes this long. A cloud volume may stand still for tens of seconds and
/// go on, and a controller that stopped answering is reset after 30 s.
pub(crate) const HANG_TIME: Duration = Duration::from_secs(60);

/// The watch over the disk divides that time into so many steps, and is late by one of them at most.
pub(crate) const HANG_STEPS: u64 = 20;

/// Calls that may have a whole checkpoint to write get so many times as long.
pub(crate) const LONG_CALL_FACTOR: u64 = 10;

/// The largest cache of redb. Half of it holds changed pages, which must be several batches.
pub(crate) const REDB_CACHE_BYTES: usize = 32 << 20;

/// The number of threads that read for workers.
pub(crate) const LOAD_THREADS: usize = 32;

/// The load for a scan reads at least this many bytes of rows.
pub(crate) const LOAD_BYTES_MIN: u64 = 64 << 10;

/// A scan that passes this many tombstones and hidden rows requests a merge.
pub(crate) const LITTER_ROWS: u64 = 4096;

/// One transaction deletes about this many bytes of objects.
pub(crate) const DELETED_BYTES_MAX: u64 = 16 << 20;

/// The store counts as idle after this time without a checkpoint, and then merges away smaller amounts of garbage.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(10);

/// Tombstones stay in the memtables for at most this long, because their rows take disk space until they are flushed.
pub(crate) const DELETES_FLUSH_AFTER: Duration = Duration::from_secs(60);

/// After a snapshot did not fit on the disk, no other one is accepted for this long.
pub(crate) const STAGING_PAUSE: Duration = Duration::from_secs(5);

/// While disk space is short, a group whose snapshot did not fit gets no other one for this long. Other groups get their turns meanwhile.
pub(crate) const GROUP_STAGING_PAUSE: Duration = Duration::from_secs(30);

/// Keys up to this many bytes lie in the memtable's own nodes.
pub(crate) const KEY_BYTES_INLINE: usize = 32;

/// So many removed keys in a row, and more, are worth remembering as a gap: about what it costs to begin a scan behind it.
/// Tests meet gaps with a few keys.
pub(crate) const GAP_KEYS_MIN: usize = if cfg!(test) { 2 } else { 32 };

/// Gaps remembered in one slot. More of them are walked over.
pub(crate) const GAPS_MAX: usize = 1024;

/// What a memtable entry costs beyond its key and value, in bytes; roughly.
pub(crate) const MEMTABLE_ENTRY_OVERHEAD: u64 = 64;

/// New proposals are refused when the memtables hold this many times their limit. Writes slow down from one less on.
pub(crate) const MEMTABLE_FULL_FACTOR: u64 = 3;

/// Writes slow down when a partition has this many runs, and are refused at twice as many.
pub(crate) const THROTTLED_RUNS: usize = 16;

/// The rate of the log in bytes per second when the pressure is halfway between none and refusal.
pub(crate) const THROTTLED_RATE: f64 = 100e6;

/// The longest pause of the log under pressure. It is well below an election timeout.
pub(crate) const THROTTLE_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Emptied record buffers kept for reuse; larger ones are given back.
pub(crate) const SPARE_BUFFERS_MAX: usize = 4;

/// Refused part of the ring: one `RESERVE_SHARE`th is kept for hard states and the like.
pub(crate) const RESERVE_SHARE: u64 = 8;

/// A checkpoint starts when a `CUT_SHARE`th of the ring was written since the last one. Two such intervals are live
/// at any time (see `engine/checkpoint.rs`), so this leaves half of the ring for what arrives while a checkpoint runs.
pub(crate) const CUT_SHARE: u64 = 4;

/// Snapshots that may be staged at the same time.
pub(crate) const STAGINGS_MAX: usize = 16;

/// Bytes of staged rows that may wait for redb, of all snapshots together; one more piece is always taken.
pub(crate) const STAGED_BYTES_MAX: usize = 8 << 20;

/// Rows of a snapshot on its way in are handed on once they have this many bytes.
pub(crate) const OFFERED_BYTES: usize = 1 << 20;

/// Most bytes of one row of a snapshot: both ends hold a row whole.
pub(crate) const STREAMED_ROW_BYTES_MAX: usize = 64 << 20;

/// The default of `Options::slice_rows`, which has no effect.
pub(crate) const DELETED_ROWS_MAX: usize = 4096;

/// Snapshots that may be read at the same time. Each keeps its extents from being deleted.
pub(crate) const SNAPSHOTS_MAX: usize = 8;

/// How long one snapshot may be read by default, in seconds.
pub(crate) const SNAPSHOT_SECONDS: u64 = 300;
/// While disk space is short, checkpoints start at a `SHORT_SHARE`th of the memtables' limit.
pub(crate) const SHORT_SHARE: u64 = 8;

/// redb's page.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// What every checkpoint may need besides: rows, the roots of the tables, redb's own tables.
pub(crate) const NEED_BYTES_FIXED: u64 = 1 << 20;

/// The smallest margin between two levels of disk space. It exceeds what the pages of one commit take.
pub(crate) const MARGIN_BYTES_MIN: u64 = 256 << 10;

/// How often the disk is asked for its free space.
pub(crate) const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Near the limit of disk space, the entries that are not applied yet are counted again after this many new bytes.
pub(crate) const RECOUNT_BYTES: u64 = 256 << 10;

const _: () = assert!(
    DIRECT_BYTES_MAX > RECORD_BYTES_SOFT,
    "sealed records are written directly"
);
/// What the scrubber reads by default, in bytes per second, and how often it begins a pass: 1 GB takes four minutes, and
/// 300 GB a day.
pub(crate) const SCRUB_RATE: u64 = 4 << 20;

/// From one pass of the scrubber to the next, by default.
pub(crate) const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The scrubber's first pass begins so long after the start, which has enough to do.
pub(crate) const SCRUB_DELAY: Duration = Duration::from_secs(60);

/// The scrubber reads so many slices a second, unless that makes them too large or too small.
pub(crate) const SCRUB_SLICES: u64 = 8;

/// A slice reads at least so many bytes: each begins at the root again.
pub(crate) const SCRUB_BYTES_MIN: u64 = 64 << 10;

/// A slice reads at most so many bytes, and then the page or the record it is at.
pub(crate) const SCRUB_BYTES_MAX: u64 = 1 << 20;

/// The process ends after this many slices in a row in which a read failed.
pub(crate) const SCRUB_READ_ATTEMPTS: u32 = 5;

/// The scrubber pauses this much longer after each such slice.
pub(crate) const SCRUB_READ_PAUSE: Duration = Duration::from_secs(1);

/// Other threads go first: what is added to the scrubber's niceness.
pub(crate) const SCRUB_NICE: i32 = 10;

const _: () = assert!(SCRUB_BYTES_MIN >= 16 * PAGE_BYTES && SCRUB_BYTES_MIN < SCRUB_BYTES_MAX);
const _: () = assert!(SEGMENT_BYTES_MIN.is_multiple_of(BLOCK_BYTES) && SEGMENTS > 0);
const _: () = assert!(
    RING_BYTES_MAX <= 1 << 40,
    "ring offsets have 40 bits in the index"
);
const _: () = assert!(
    RECORD_BYTES_MAX <= 1 << 24,
    "a record's length bounds its entries' lengths"
);
const _: () = assert!((RECORD_BYTES_SOFT as u64) < RECORD_BYTES_MAX);
const _: () = assert!(OFFERED_BYTES <= STAGED_BYTES_MAX);
const _: () = assert!(
    STREAMED_ROW_BYTES_MAX <= u32::MAX as usize && STREAMED_ROW_BYTES_MAX as u64 >= 2 * RECORD_BYTES_MAX
);
const _: () = assert!(LOOKAHEAD_BYTES >= 2 * RECORD_BYTES_MAX);
const _: () = assert!(
    2 * (RESERVE_SHARE - 2) >= 3 * RESERVE_SHARE / 2,
    "two cut intervals and half of one fit below the reserve and what a lap's end may waste"
);
const _: () = assert!(
    CUT_SHARE >= 3,
    "two intervals and the records that arrive during a checkpoint"
);

/// Where the two slots of the log's header lie. The state is shorter than this.
pub(crate) const LOG_AT: u64 = 1 << 40;

/// Where the log's ring begins.
pub(crate) const LOG_RING_AT: u64 = LOG_AT + (1 << 20);

/// Where the log's room ends.
pub(crate) const MARKER_AT: u64 = LOG_AT + (1 << 39);

const _: () = assert!(LOG_AT + RING_AT <= LOG_RING_AT && LOG_RING_AT + RING_BYTES_MAX <= MARKER_AT);
