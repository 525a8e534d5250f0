//! The limits and intervals of this crate, with the relations between them asserted at compile time. The
//! limits of a single replica are in `raft_core::Options`.

use std::time::Duration;

/// The maximum size of one command's payload, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// The bytes of queries and answers after which a turn stops serving reads, so that reads cannot delay the
/// worker's other work. Each group still serves one read per turn.
pub const READS_BYTES_SOFT: usize = 8 << 20;

/// The time after which a turn stops serving reads. Each group still serves one read per turn.
pub const READS_TIME_SOFT: Duration = Duration::from_millis(5);

/// The staleness from which a read accepts any local state, and therefore needs no leader.
pub(crate) const ANY_AGE: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// The time after which a read of any local state may be refused because the state machine is busy.
pub(crate) const LOCAL_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// After a turn has applied entries for this long, the remaining entries wait for the next turn. The groups
/// that were not served go first in that turn. Followers that have not caught up have a separate limit of the
/// same length, so a turn can apply entries for twice this time.
pub const APPLY_TIME_SOFT: Duration = Duration::from_millis(10);

/// The most times that a read, or a batch of committed entries, waits for a background load from the disk.
/// The next attempt reads the disk directly and blocks, so that a cache that is too small cannot starve the
/// read or the batch.
pub const LOAD_ROUNDS_MAX: u8 = 6;

/// The most entries that are prepared and applied as one batch. The rows of a longer batch could evict each
/// other from the state machine's cache before they are used.
pub(crate) const BATCH_ENTRIES_MAX: u32 = 512;

/// The size at which a batch ends once it has [`LONG_ENTRIES_MIN`] entries. The worker checks its time only
/// between batches, and a long entry can hold much work.
pub(crate) const BATCH_BYTES_SOFT: usize = 128 << 10;

/// The number of entries that fit into a batch whatever their size, so that their disk loads still overlap.
pub(crate) const LONG_ENTRIES_MIN: usize = 8;

/// The lower bound for the size limit of a batch of committed entries. That limit shrinks while batches
/// repeatedly wait for disk loads. The bound ensures that a group whose rows are always evicted from the
/// cache still applies this many short entries for each [`LOAD_ROUNDS_MAX`] waits.
pub(crate) const BATCH_ENTRIES_MIN: u32 = 32;

/// The limit for a follower's committed but unapplied bytes while its entries need disk loads. Above it, the
/// follower accepts no more appends.
pub const UNAPPLIED_BYTES_MAX: u64 = 8 << 20;

/// The limit like [`UNAPPLIED_BYTES_MAX`] for a worker that uses jobs. It applies to fast machines too, so
/// one large entry must not reach it.
pub(crate) const JOB_BACKLOG_BYTES_MAX: u64 = 2 * PAYLOAD_BYTES_MAX as u64;

/// The time after which a quiescent follower applies its backlog in the worker's next turn. With the default
/// timeouts, the backlogs of a failed leader's followers therefore end by about their first campaign.
pub(crate) const BACKLOG_TIME: Duration = Duration::from_millis(300);

/// The most bytes of committed entries that one quiescent follower defers. Longer batches save little more.
pub(crate) const BACKLOG_BYTES_PER_GROUP_MAX: usize = 32 << 10;

/// The most bytes of committed entries that all quiescent followers of a worker defer beyond the current turn.
pub(crate) const BACKLOG_BYTES_PER_WORKER_MAX: usize = 1 << 20;

/// The number of log writes that are prefetched after a group has needed a disk load. Prefetching starts the
/// loads for a write's entries before they are committed.
pub(crate) const PREFETCHED_WRITES: u8 = 32;

/// The size of the entries that count as a further one of those writes, in bytes. Prefetching is not free, so
/// a rare load among thousands of commands must not keep it going.
pub(crate) const PREFETCHED_WRITE_BYTES: usize = 2 << 10;

/// The bytes that each read counts against [`READS_BYTES_SOFT`] besides its query and its answer.
pub(crate) const READ_BYTES: usize = 512;

/// The size in bytes at which a frame is closed and a new one is started.
pub const FRAME_BYTES_SOFT: usize = 1 << 20;

/// The maximum size of a frame on the wire, in bytes. A receiver rejects a larger frame without reading it.
pub const FRAME_BYTES_MAX: usize = 32 << 20;

/// The largest allowed value of `Options::append_bytes_max`.
pub const APPEND_BYTES_MAX: usize = 4 << 20;

/// The size in bytes from which a payload becomes a separate chunk of its frame, so that it is sent without
/// being copied.
pub const CHUNK_BYTES_MIN: usize = 4 << 10;

/// The frame size in bytes up to which decoded payloads always share the frame's buffer instead of being
/// copied. See `wire.rs`.
pub const PIN_FRAME_BYTES_MAX: usize = 4 << 10;

/// In a frame larger than [`PIN_FRAME_BYTES_MAX`], the payloads of an append share the frame's buffer only if
/// they make up at least `1 / PIN_PARTS_MAX` of it.
pub const PIN_PARTS_MAX: usize = 4;

/// The maximum size in bytes of a group's descriptor in a [`Notice`](crate::wire::Notice), which is enough
/// for two keys and the locations of the replicas. No `Contact` notice is sent for a group with a larger
/// descriptor.
pub const DESCRIPTOR_BYTES_MAX: usize = 256 << 10;

/// The most replicas that a membership may contain, in all roles together.
pub const MEMBERS_MAX: usize = 64;

/// The most non-member replicas whose nodes a group remembers so that it can respond to them.
pub const STRANGERS_MAX: usize = 16;

/// The most removed replicas that a member tracks while it waits for their nodes to confirm their
/// destruction.
pub const DEPARTED_MAX: usize = 16;

/// The number of times that a leader repeats the `Gone` notice, which informs a replica of its removal. The
/// interval doubles each time, up to [`GONE_INTERVAL_MAX`].
pub const GONE_ASKS_MAX: u32 = 1000;

/// The interval between the first two `Gone` notices to a removed replica.
pub const GONE_INTERVAL: Duration = Duration::from_millis(500);

/// The longest interval between two `Gone` notices to a removed replica.
pub const GONE_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The timeout after which a learner that has received no messages asks whether it is still a member.
pub const LONELY_PATIENCE: Duration = Duration::from_secs(5);

/// How often a replica without a leader asks nodes outside its membership whether it was removed.
pub(crate) const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout after which an uninitialized replica that has received no messages becomes dormant, which
/// means that it is stopped until the next message arrives.
pub const STATELESS_PATIENCE: Duration = Duration::from_secs(60);

/// The most uninitialized replicas that one worker runs at a time. It creates no more while it is at this
/// limit.
pub const STATELESS_MAX: usize = 1 << 16;

/// The most entries in one append message.
pub const ENTRIES_MAX: usize = 1 << 16;

/// The most messages in one frame.
pub const MESSAGES_MAX: usize = 1 << 20;

/// The most Raft messages that may be queued in one inbox.
pub const INBOX_MESSAGES_MAX: usize = 1 << 18;

/// The most bytes of entries in the messages that are queued in one inbox.
pub const INBOX_MESSAGE_BYTES_MAX: usize = 256 << 20;

/// The most reads, and separately the most proposals, that may be queued in one inbox.
pub const INBOX_REQUESTS_MAX: usize = 1 << 16;

/// The most bytes of reads and proposals that may be queued in one inbox.
pub const INBOX_REQUEST_BYTES_MAX: usize = 64 << 20;

/// The most bytes of proposals that a worker may have accepted and not answered yet.
pub const WAITING_BYTES_PER_WORKER_MAX: usize = 256 << 20;

/// The most reads and proposals of one group that a worker may have accepted and not answered yet.
pub const WAITING_PER_GROUP_MAX: usize = 1 << 16;

/// The most reads and proposals of all groups that a worker may have accepted and not answered yet.
pub const WAITING_PER_WORKER_MAX: usize = 1 << 18;

/// The time between a worker's attempts to relocate the groups that belong on other workers. An attempt may
/// request a checkpoint, so the splits within this time share one.
pub(crate) const RELOCATION_INTERVAL: Duration = Duration::from_millis(500);

/// The most groups that a worker releases in one turn. It stops earlier after `APPLY_TIME_SOFT`.
pub(crate) const RELOCATIONS_PER_TURN_MAX: usize = 16;

/// The time after which the leader of a group that was split repeats its first campaign in the new group. The
/// interval doubles with each campaign.
pub(crate) const CHILD_CAMPAIGN_INTERVAL: Duration = Duration::from_millis(10);

/// The most campaigns that the leader of a group that was split starts in the new group. After that, normal
/// election timeouts apply.
pub(crate) const CHILD_CAMPAIGNS_MAX: u32 = 6;

/// The fairness factor for limits that groups share, such as the length of a queue. A group's requests are
/// refused while it holds more than this many times the remaining capacity.
pub const GREED: usize = 4;

/// The default budget in bytes for the log tails that all groups of a worker keep in memory.
pub const TAIL_BYTES_PER_WORKER: usize = 64 << 20;

/// The bytes of log tail that each group may keep in memory, even if that exceeds the worker's budget.
pub const TAIL_BYTES_PER_GROUP_MIN: usize = 64 << 10;

/// The usual maximum number of times that a worker wakes to send heartbeats in one heartbeat interval,
/// however many groups it leads.
pub(crate) const WAKES_PER_HEARTBEAT_MAX: u32 = 8;

/// The most leaders that a worker with patient node leases has awake at once because a node has returned.
pub(crate) const RETURN_WAKES_MAX: usize = 256;

/// The most elections that a worker with patient node leases runs at once.
pub(crate) const ELECTIONS_MAX: usize = 1024;

/// The number of longest election timeouts after which a group no longer counts towards [`RETURN_WAKES_MAX`] or
/// [`ELECTIONS_MAX`]. A group may never become quiescent, for example if it has a learner and keeps writing.
pub(crate) const AWAKE_TIMEOUTS: u32 = 2;

/// The interval at which a worker asks the network for its free capacity while appends wait for a full link.
pub(crate) const DEFERRED_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The size in bytes up to which an append that waits for a full link counts as small. Groups with small
/// appends resume sending before the others.
pub(crate) const SMALL_APPEND_BYTES_MAX: usize = 4 << 10;

/// The default number of snapshots that one worker sends at a time. Further ones are queued.
pub const SNAPSHOTS_OUT_MAX: usize = 2;

/// The most snapshots that a node receives at a time. Further ones are rejected, and their senders retry.
pub const SNAPSHOTS_IN_MAX: usize = 4;

/// How long the receiving end of a snapshot stream waits for the group's worker to respond. The timeout is
/// long because an installation needs an fsync.
pub(crate) const SNAPSHOT_ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The time without progress after which both nodes discard an interrupted snapshot, and after which a leader
/// stops keeping its log for a replica that catches up after a snapshot.
pub(crate) const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The usual upper bound for the bytes that an entry occupies in the log and in memory in addition to its
/// payload.
pub(crate) const ENTRY_ROOM_OVERHEAD: u64 = 128;

const _: () = {
    assert!(
        INBOX_REQUESTS_MAX <= WAITING_PER_GROUP_MAX,
        "a full inbox must fit into one idle group"
    );
    assert!(WAITING_PER_GROUP_MAX <= WAITING_PER_WORKER_MAX);
    assert!(INBOX_REQUEST_BYTES_MAX <= WAITING_BYTES_PER_WORKER_MAX);
    assert!(
        PAYLOAD_BYTES_MAX * (GREED + 1) <= WAITING_BYTES_PER_WORKER_MAX,
        "a flooded group must leave capacity for another group's largest payload"
    );
    assert!(
        PAYLOAD_BYTES_MAX <= INBOX_REQUEST_BYTES_MAX,
        "one request always fits into an empty inbox"
    );
    assert!(
        FRAME_BYTES_MAX <= INBOX_MESSAGE_BYTES_MAX,
        "the largest frame must fit beside others"
    );
    assert!(
        FRAME_BYTES_SOFT + APPEND_BYTES_MAX + PAYLOAD_BYTES_MAX + APPEND_BYTES_MAX <= FRAME_BYTES_MAX,
        "an open frame must have room for one more append whose last entry is oversized, headers included"
    );
    assert!(GONE_INTERVAL.as_millis() <= GONE_INTERVAL_MAX.as_millis());
    assert!(
        LONELY_PATIENCE.as_millis() <= STATELESS_PATIENCE.as_millis(),
        "a removed replica must find out that it was removed before an uninitialized one becomes dormant"
    );
    assert!(
        DESCRIPTOR_BYTES_MAX <= APPEND_BYTES_MAX,
        "a notice must fit wherever an append fits"
    );
    assert!(
        FRAME_BYTES_MAX <= u32::MAX as usize,
        "frames are counted in 32 bits on the wire"
    );
    assert!(
        CHUNK_BYTES_MIN >= 1024,
        "smaller chunks cost more to send than to copy"
    );
    assert!(PIN_PARTS_MAX >= 1, "a message is at most its whole frame");
};
