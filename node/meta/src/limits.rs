//! The limits of the meta group's state, and the relations between them.
//!
//! The limits that the state machine enforces are part of its deterministic behaviour, so changing one needs
//! a new command format.

use std::time::Duration;
/// The maximum number of nodes in a cluster, including those that have left.
pub const NODES_MAX: u64 = 1024;
/// The maximum number of group and replica IDs that one `Command::Grant` allocates.
pub const GRANT_IDS_MAX: u64 = 1 << 16;
/// The maximum number of ranges in one `Command::Report`.
pub const REPORT_RANGES_MAX: usize = 512;
/// The maximum number of replicas in a reported descriptor. It covers a joint membership, with some to spare.
pub const REPLICAS_MAX: usize = 32;
/// The maximum length in bytes of a label's name or value, an address or a version.
pub const WORD_BYTES_MAX: usize = 128;
/// The maximum number of labels on one node.
pub const LABELS_MAX: usize = 16;
/// The maximum number of labels that one request sets or removes. The journal lists all of them, even absent
/// ones. The gateway enforces this limit.
pub const CHANGED_LABELS_MAX: usize = 1024;
/// The maximum number of node labels, such as `zone`, across whose values a range's replicas are spread.
pub const SPREAD_MAX: usize = 4;
/// The maximum length in bytes of a free text in a journal entry or an operation, such as a reason or the
/// description of a step.
pub const TEXT_BYTES_MAX: usize = 1024;
/// The longest maintenance that can be announced, in milliseconds: 30 days.
pub const MAINTENANCE_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// The maximum number of repositories whose last backup is recorded.
pub const REPOSITORIES_MAX: usize = 32;
/// The maximum size of the encoded table of users, in bytes. A typical user takes about 250, and a tenant 350.
/// Replicas of 0.1.4 have a lower limit, which the proposer observes until all nodes are upgraded.
pub const ACCESS_BYTES_MAX: usize = 4 << 20;
/// The maximum number of operations in flight.
pub const OPERATIONS_MAX: u64 = 256;
/// The number of finished operations that are kept.
pub const ENDED_OPERATIONS_MAX: u64 = 256;
/// The number of journal entries that are kept. Older entries are deleted.
pub const JOURNAL_ENTRIES_MAX: u64 = 2048;
/// The maximum number of rows in one answer to `Query::Ranges` or `Query::Journal`.
pub const PAGE_ROWS_MAX: u32 = 512;
/// A page of the range map is complete once its boundary keys exceed this many bytes.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(REPORT_RANGES_MAX > 0 && PAGE_ROWS_MAX as usize >= REPORT_RANGES_MAX);
const _: () = assert!(WORD_BYTES_MAX <= TEXT_BYTES_MAX);
const _: () =
    assert!(GRANT_IDS_MAX.is_power_of_two() && OPERATIONS_MAX > 0 && JOURNAL_ENTRIES_MAX > OPERATIONS_MAX);

/// The time after which a range that is frozen for a merge is reported as a problem. A merge normally takes
/// less than a second.
pub const LONG_FREEZE: Duration = Duration::from_secs(10);

/// The size of the largest range that can be merged into its neighbour. All of its rows go through the log,
/// so a larger range would leave its keys unavailable for too long.
pub const MERGED_BYTES_MAX: u64 = 32 << 20;
