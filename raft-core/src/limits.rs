//! The crate's fixed limits. The constraints between them are asserted at compile time.
//!
//! Configurable limits are in `options.rs`.

/// The maximum size, in bytes, of the committed entries that one call of `ready` returns. A single entry may
/// exceed it.
pub(crate) const COMMITTED_BYTES_MAX: u64 = 1 << 20;

/// The factor by which the in-memory tail of the log may exceed `tail_bytes_max` while peers are still being
/// sent its entries.
pub(crate) const TAIL_STRETCH: u64 = 4;

/// The precision, in bytes, with which the log tracks the size of entries that are not in memory.
pub(crate) const MILESTONE_BYTES: u64 = 64 << 10;

/// The size, in bytes, up to which the log combines individually pushed or copied entries into one shared
/// allocation (a `Run` in `log.rs`).
pub(crate) const RUN_BYTES_MAX: u64 = 1 << 20;

/// The number of entries from which a run at the start of a committed batch is handed out by itself. Copying it into a
/// larger batch would cost more than another call of `ready`.
pub(crate) const LONG_RUN_ENTRIES: usize = 256;

/// The number of heartbeat rounds whose send time a leader remembers. It exceeds the number of rounds in
/// flight to a responsive peer.
pub(crate) const ROUNDS_REMEMBERED: usize = 16;

/// The number of a follower's unanswered `ReadIndex` requests whose responses it still accepts. It sends at
/// most one for each heartbeat interval.
pub(crate) const QUESTIONS_MAX: usize = 64;

/// The largest number of voters in one configuration for which a quorum is computed without allocating.
pub(crate) const VOTERS_INLINE: usize = 8;

/// A disk is considered hung if it completes no write for this many times `election_timeout_max`.
pub(crate) const DISK_TIMEOUTS: u32 = 4;

/// A patient follower that awaits a commit postpones its election timer by at most this many times
/// `election_timeout_max`.
pub(crate) const COMMIT_WAIT_TIMEOUTS: u32 = 2;

/// After a lapse, a node grant counts as steady once it has lasted for this many times
/// `election_timeout_max`.
pub(crate) const STEADY_GRANT_TIMEOUTS: u32 = 4;

/// The number of reported state losses that a replica remembers, so that it does not report them again.
pub(crate) const LAPSES_MAX: usize = 16;

/// The largest size, in bytes of entries, of a probing append that is sent again after a timeout. For a
/// larger one, the leader sends an empty append that checks whether it was lost. Up to this size, that check
/// would hardly be smaller than the entries.
pub(crate) const REPEATED_PROBE_BYTES_MAX: u64 = 64;

/// The most bytes in flight that a leader sends again at once if their peer seems to have restarted. For more, it
/// spends a round trip on checking that they were lost.
pub(crate) const UNCHECKED_RESEND_BYTES_MAX: u64 = 64 << 10;

/// The timeout for appends doubles with each retry, up to this many times `election_timeout_max`.
pub(crate) const RETRY_TIMEOUTS_MAX: u32 = 2;

/// The maximum number of members of a group, including learners and both configurations of a joint
/// membership.
pub const MEMBERS_MAX: usize = 64;

/// The fixed number of bytes that each entry counts for in addition to its payload.
pub(crate) const ENTRY_OVERHEAD_BYTES: usize = 32;

const _: () = assert!(
    COMMITTED_BYTES_MAX > ENTRY_OVERHEAD_BYTES as u64,
    "one ready must carry entries"
);
const _: () = assert!(
    TAIL_STRETCH >= 2,
    "a peer that lags by one tail must not need the disk"
);
const _: () = assert!(
    VOTERS_INLINE >= 7,
    "usual groups must be tallied without allocation"
);

/// The number of members whose state a replica stores without a further allocation.
pub(crate) const MEMBERS_INLINE: usize = 3;

/// The number of log writes, and of appends to one peer, that can be in flight without a further allocation.
pub(crate) const FLIGHTS_INLINE: usize = 2;
