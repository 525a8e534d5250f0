//! Every limit of the meta group's state, and the relations between them. All are part of the deterministic behaviour:
//! changing one needs a new command format.

use std::time::Duration;
/// Nodes of a cluster, those that left included.
pub const NODES_MAX: u64 = 1024;
/// Ids in one block.
pub const GRANT_IDS_MAX: u64 = 1 << 16;
/// Ranges in one report.
pub const REPORT_RANGES_MAX: usize = 512;
/// Replicas in one reported descriptor: those of a joint membership and some to spare.
pub const REPLICAS_MAX: usize = 32;
/// Bytes of a label's name or value, an address or a version.
pub const WORD_BYTES_MAX: usize = 128;
/// Labels of one node.
pub const LABELS_MAX: usize = 16;
/// Labels by which replicas are kept apart.
pub const SPREAD_MAX: usize = 4;
/// Bytes of a sentence: a reason, an input, a step.
pub const TEXT_BYTES_MAX: usize = 1024;
/// The longest maintenance that can be announced, in milliseconds: 30 days.
pub const MAINTENANCE_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// Operations under way at a time.
pub const OPERATIONS_MAX: u64 = 256;
/// Operations that ended and are still remembered.
pub const ENDED_OPERATIONS_MAX: u64 = 256;
/// Decisions in the journal; the oldest make room.
pub const JOURNAL_ENTRIES_MAX: u64 = 2048;
/// Rows in one answer of `Query::Ranges` or `Query::Journal`.
pub const PAGE_ROWS_MAX: u32 = 512;
/// Bytes of keys after which a page of ranges ends.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(REPORT_RANGES_MAX > 0 && PAGE_ROWS_MAX as usize >= REPORT_RANGES_MAX);
const _: () = assert!(WORD_BYTES_MAX <= TEXT_BYTES_MAX);
const _: () =
    assert!(GRANT_IDS_MAX.is_power_of_two() && OPERATIONS_MAX > 0 && JOURNAL_ENTRIES_MAX > OPERATIONS_MAX);

/// A freeze that lasts this long is reported as a problem. A merge normally takes less than a second.
pub const LONG_FREEZE: Duration = Duration::from_secs(10);

/// A larger range is not merged: its keys could not be used for too long, for all its rows go through the log.
pub const MERGED_BYTES_MAX: u64 = 32 << 20;
