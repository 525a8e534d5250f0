//! Every number this crate does not exceed, with the relations between them asserted at compile time.
//! Numbers of one replica are in `raft_core::Options`.

use std::time::Duration;

/// Most bytes of one payload (one command).
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// A turn serves no more reads once their queries and answers have this many bytes: others wait for the worker, too. Each group
/// serves one in any case.
pub const READS_BYTES_SOFT: usize = 8 << 20;

/// The same after so much time.
pub const READS_TIME_SOFT: Duration = Duration::from_millis(5);

/// After a turn has applied entries for this long, the remaining entries wait for the next turn. The groups that were not
/// served go first in that turn.
pub const APPLY_TIME_SOFT: Duration = Duration::from_millis(10);

/// The number of times a read, or a batch of committed entries, waits for a load from the disk. The next attempt blocks, so
/// that a cache that is too small cannot starve it.
pub const LOAD_ROUNDS_MAX: u8 = 6;

/// The most entries that are prepared and applied as one batch. The rows of a longer batch could evict each other from
/// the state machine's cache before they are used.
pub(crate) const BATCH_ENTRIES_MAX: u32 = 512;

/// The limit for a batch falls to this while batches need many rounds of loads. It is not lower, so that a group whose rows
/// are always evicted still applies this many entries for each [`LOAD_ROUNDS_MAX`] waits.
pub(crate) const BATCH_ENTRIES_MIN: u32 = 32;

/// A follower whose entries wait for loads takes no more appends while this many bytes are committed and not applied.
pub const UNAPPLIED_BYTES_MAX: u64 = 8 << 20;

/// After a group has needed a load, this many of its log writes start their loads before they are committed.
pub(crate) const PREFETCHED_WRITES: u8 = 32;

/// The bytes that each read counts against [`READS_BYTES_SOFT`] besides its query and its answer.
pub(crate) const READ_BYTES: usize = 512;

/// A frame is closed, and a new one begun, once it holds this many bytes.
pub const FRAME_BYTES_SOFT: usize = 1 << 20;

/// Most bytes of a frame on the wire. Larger ones are refused by the receiver before they are read.
pub const FRAME_BYTES_MAX: usize = 32 << 20;

/// Most that `Options::append_bytes_max` may be.
pub const APPEND_BYTES_MAX: usize = 4 << 20;

/// Payloads of at least this many bytes stay a chunk of their own: sent without being copied.
pub const CHUNK_BYTES_MIN: usize = 4 << 10;

/// Frames up to this size are pinned by their payloads without further thought (see `wire`).
pub const PIN_FRAME_BYTES_MAX: usize = 4 << 10;

/// A larger frame is pinned only by a message that makes up at least one part in this many of it.
pub const PIN_PARTS_MAX: usize = 4;

/// Most bytes of a group's descriptor in a [`Notice`](crate::wire::Notice): two keys, and who is where. What does not fit is not
/// introduced.
pub const DESCRIPTOR_BYTES_MAX: usize = 256 << 10;

/// Most replicas in a membership, in any role.
pub const MEMBERS_MAX: usize = 64;

/// Replicas outside the membership whose node a group remembers.
pub const STRANGERS_MAX: usize = 16;

/// Replicas that left a group and whose absence a member waits to hear of.
pub const DEPARTED_MAX: usize = 16;

/// How often a leader tells one that left; each time it waits twice as long as before, up to [`GONE_INTERVAL_MAX`].
pub const GONE_ASKS_MAX: u32 = 1000;

/// How long it waits first.
pub const GONE_INTERVAL: Duration = Duration::from_millis(500);

/// How long it waits at most.
pub const GONE_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// A learner that hears nothing for this long asks whether it still is one.
pub const LONELY_PATIENCE: Duration = Duration::from_secs(5);

/// How often a replica without a leader asks nodes outside its membership whether it was removed.
pub(crate) const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A replica without state rests when it hears nothing for this long.
pub const STATELESS_PATIENCE: Duration = Duration::from_secs(60);

/// Most replicas without state that one worker keeps awake; no more are made meanwhile.
pub const STATELESS_MAX: usize = 1 << 16;

/// Most entries in one append.
pub const ENTRIES_MAX: usize = 1 << 16;

/// Most messages in one frame.
pub const MESSAGES_MAX: usize = 1 << 20;

/// Most Raft messages waiting in one inbox.
pub const INBOX_MESSAGES_MAX: usize = 1 << 18;

/// Most bytes of entries in the messages waiting in one inbox.
pub const INBOX_MESSAGE_BYTES_MAX: usize = 256 << 20;

/// Most reads, and most proposals, waiting in one inbox.
pub const INBOX_REQUESTS_MAX: usize = 1 << 16;

/// Most bytes of reads and proposals waiting in one inbox.
pub const INBOX_REQUEST_BYTES_MAX: usize = 64 << 20;

/// Most bytes of proposals that a worker has taken and not answered.
pub const WAITING_BYTES_PER_WORKER_MAX: usize = 256 << 20;

/// Most reads and proposals of one group that a worker has taken and not answered.
pub const WAITING_PER_GROUP_MAX: usize = 1 << 16;

/// Most reads and proposals of all groups that a worker has taken and not answered.
pub const WAITING_PER_WORKER_MAX: usize = 1 << 18;

/// How long a newborn group has to elect the leader of the group it was split off before that one campaigns again; then
/// twice as long.
pub(crate) const CHILD_CAMPAIGN_INTERVAL: Duration = Duration::from_millis(10);

/// Campaigns for a newborn group before election timeouts take over.
pub(crate) const CHILD_CAMPAIGNS_MAX: u32 = 6;

/// Where groups share a bound, one that holds more than this many times what is left gets no more.
pub const GREED: usize = 4;

/// Bytes of log tail that all groups of a worker keep in memory together, as a rule.
pub const TAIL_BYTES_PER_WORKER: usize = 64 << 20;

/// But each group may keep this many.
pub const TAIL_BYTES_PER_GROUP_MIN: usize = 64 << 10;

/// How often a worker wakes for heartbeats in one interval, as a rule, however many groups it leads.
pub(crate) const WAKES_PER_HEARTBEAT_MAX: u32 = 8;

/// How often a worker with deferred appends asks the network for room.
pub(crate) const DEFERRED_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A group whose deferred append has at most this many bytes resumes before the groups with larger ones.
pub(crate) const SMALL_APPEND_BYTES_MAX: usize = 4 << 10;

/// Snapshots that one worker sends at a time; more wait.
pub const SNAPSHOTS_OUT_MAX: usize = 2;

/// Snapshots that a node takes at a time; more are refused, and come again.
pub const SNAPSHOTS_IN_MAX: usize = 4;

/// How long the receiving end of a snapshot waits for its group's worker: an install takes an fsync.
pub(crate) const SNAPSHOT_ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// What an entry takes in the log and in memory beyond its payload, at most, as a rule.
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
        "what one flooded group leaves is room for the largest payload of another"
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
        "what is known to be needless ends before what may yet be needed rests"
    );
    assert!(
        DESCRIPTOR_BYTES_MAX <= APPEND_BYTES_MAX,
        "where there is room for an append, there is for a notice"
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

/// Limits of what a worker does no more, for programs that name them.
macro_rules! without_effect {
    ($($name:ident: $type:ty = $value:expr;)*) => {$(
        #[deprecated(note = "has no effect")]
        #[expect(missing_docs)]
        pub const $name: $type = $value;
    )*};
}

without_effect! {
    NAP_MAX: Duration = Duration::from_millis(10);
    DEPUTY_EVENTS_MAX: usize = 1;
    DEPUTY_PATIENCE: Duration = Duration::from_millis(10);
    HELPED_TURNS_MAX: u32 = 4;
    ROUND_TURNS_MAX: u32 = 32;
    ROUND_MESSAGES_MAX: usize = 32;
    LONE_TURNS_MIN: u32 = 2;
    WAITING_BYTES_MAX: usize = 128 << 10;
    WAITING_MESSAGES_MAX: usize = 1024;
}
