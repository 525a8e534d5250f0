//! The limits and timeouts of request routing and forwarding, with compile-time checks of their relations.

use std::time::Duration;

/// The number of shards in the table of requests in flight. Sharding keeps submitting threads and workers
/// from contending for one lock.
pub const SHARDS: usize = 16;
/// The maximum number of requests in flight in one shard. Further requests are refused as overloaded.
pub const OPEN_PER_SHARD_MAX: usize = 1 << 16;
/// The delay before the first retry of a refused request.
pub const BACKOFF_MIN: Duration = Duration::from_millis(2);
/// The longest delay before a retry of a refused request.
pub const BACKOFF_MAX: Duration = Duration::from_millis(100);
/// The time for which a read waits for an exchange between the nodes, before a round of its own group confirms it.
pub const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);
/// The time for which the reads of a range use rounds of its group after an exchange has failed.
pub const READ_INDEX_PERIOD: Duration = Duration::from_secs(1);
/// The most reads that one exchange confirms.
pub const EXCHANGE_READS_MAX: usize = 512;
/// The most groups in one call of an exchange. It is part of the protocol, because a node rejects a longer call.
pub const EXCHANGE_GROUPS_MAX: usize = 512;
/// The most replies to confirmed reads that one thread sends without a break.
pub const REPLIES_PER_TASK: usize = 32;
/// The most calls of exchanges that are in flight to one node. Further exchanges leave that node out.
pub const EXCHANGE_CALLS_MAX: usize = 128;
/// The number of exchanges in flight from which the next one waits until it is full, or for at least `GATHERING_TIME_SOFT`.
pub const EXCHANGES_SOFT: usize = 4;
/// The size up to which an answer is held even above `UNCONFIRMED_BYTES_MAX`, in bytes.
pub const SHORT_ANSWER_BYTES_MAX: usize = 1 << 10;
/// The time by which each gathered read may postpone its exchange.
pub const GATHERING_PER_READ: Duration = Duration::from_micros(40);
/// The time for which reads are gathered for one exchange, beyond which each of them adds only `GATHERING_PER_READ_BUSY`.
pub const GATHERING_TIME_SOFT: Duration = Duration::from_millis(2);
/// The time by which each gathered read extends a long gathering. It is about the CPU time of a `GET`.
pub const GATHERING_PER_READ_BUSY: Duration = Duration::from_micros(14);
/// The longest time for which reads are gathered because the threads that receive them are busy.
pub const GATHERING_TIME_MAX: Duration = Duration::from_millis(10);
/// The shortest interval at which a gathering of reads checks whether their threads are still busy.
pub const BUSY_REVIEW_INTERVAL: Duration = Duration::from_micros(500);
/// The size of the answers that wait for their confirmation, above which further reads use rounds of their groups.
pub const UNCONFIRMED_BYTES_MAX: usize = 32 << 20;
/// How often requests are checked against their deadlines. A request times out at most this much too late.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(25);
/// The number of consecutive sweeps without a request in flight after which the timer thread sleeps.
pub const IDLE_SWEEPS: u32 = 40;
/// The number of times that a request is retried at once after `WrongRange` changed its route. Further retries use the
/// normal backoff.
pub const MOVES_AT_ONCE_MAX: u32 = 4;
/// The size from which the body of a forwarded request or response stays a slice of its network buffer
/// instead of being copied.
pub const SLICE_BYTES_MIN: usize = 16 << 10;
/// The longest response that is sent to another node in one message. Longer ones are fetched in chunks.
pub const WHOLE_BYTES_MAX: usize = transport_quic::internal::limits::CALL_BYTES_MAX - HEAD;
/// The longest payload of a forwarded request. It leaves room for a fence and for a relay's header.
pub const FORWARDED_BYTES_MAX: usize =
    transport_quic::internal::limits::CALL_BYTES_MAX - HEAD - FENCE_BYTES - RELAY_HEAD;
/// The size of one chunk of a long response. It bounds the delay of the messages that are queued behind it on
/// the link.
pub const PIECE_BYTES_MAX: usize = 4 << 20;
/// The time for which this node keeps a long response, until the sender of the request fetches its next part.
pub const PARCEL_KEPT: Duration = Duration::from_secs(10);
/// The maximum total size of the long responses that wait to be fetched. Beyond it, a read fails and a write
/// gets an unknown outcome.
pub const PARCELS_BYTES_MAX: usize = 256 << 20;

const _: () = assert!(PIECE_BYTES_MAX < WHOLE_BYTES_MAX && WHOLE_BYTES_MAX < PARCELS_BYTES_MAX);
const _: () = assert!(crate::service::PEER_MESSAGE_BYTES_MAX <= FORWARDED_BYTES_MAX);
const _: () = assert!(SHARDS.is_power_of_two() && SHARDS <= 1 << SHARD_BITS);
const _: () = assert!(OPEN_PER_SHARD_MAX <= 1 << INDEX_BITS);
const _: () = assert!(BACKOFF_MIN.as_nanos() < BACKOFF_MAX.as_nanos());

/// The time that a write waits for a former leader that still responds, once another node leads the group.
pub const DEPOSED_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a forwarded request waits before its node is pinged, and the shortest interval between two pings.
pub const PING_AFTER: Duration = Duration::from_millis(50);
/// The time after a ping at which a node counts as silent, if no response of any kind has arrived.
pub const SILENT_AFTER: Duration = Duration::from_millis(250);
/// After this long without a response from a node, a write is sent there only after the node has confirmed that it leads.
pub const IDLE_AFTER: Duration = Duration::from_millis(250);
/// The time that a forwarded request waits before the other replicas are asked whether they lead.
pub const SEARCH_AFTER: Duration = Duration::from_millis(250);
/// The interval between two searches for the new leaders of groups with overdue requests.
pub const SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of groups in one search for leaders. Further groups wait for the next search.
pub const SEARCHES_MAX: usize = 256;
/// The time that a read waits on a silent path before it is repeated on another path to the same node.
pub const REROUTE_AFTER: Duration = Duration::from_secs(1);
/// The number of bytes of a marked write for which it waits one more `REROUTE_AFTER`, because a slow link also looks silent.
pub const REROUTED_BYTES: usize = 64 << 10;
/// The number of times that one request may be repeated because its path became silent.
pub const REROUTES_MAX: u8 = 2;
/// The maximum number of relays between a gateway and a leader. The second one serves a gateway that reaches
/// only a replica which is itself cut off from the leader.
pub const RELAYS_MAX: u8 = 2;
/// The number of nodes without a replica of the group that one search for a relay tries.
pub const OTHER_RELAYS_MAX: usize = 4;
/// The interval between pings through relays, while requests need a silent node.
pub const RELAY_PING_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which a relay is used after it has passed on the response to a ping.
pub const RELAY_VALID: Duration = Duration::from_millis(400);

/// The time after which a leader returns a request that waits for a lock to its sender.
pub const LOCK_WAIT_MAX: Duration = Duration::from_millis(200);

/// The time that a request must have left to wait for a lock once more. With less, it could time out while it
/// is at the leader, and its outcome would be unknown.
pub const LOCK_WAIT_NEEDED: Duration = Duration::from_millis(400);

/// The time for which a split, a freeze or a repair of the clock holds back new locks before it gives up. A
/// count stays in the queue for as long.
pub const DRAIN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The time that a range gets to answer a `Lock` in a small transaction's first attempt. It bounds how long a range
/// without a leader blocks the transaction's keys in other ranges.
pub const LOCK_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The additional time for a `Lock`, for each `PARTICIPANT_KEYS_MAX` keys of its transaction. A range applies
/// the participants one after another, and an attempt that gave up meanwhile would only make it lock and
/// unlock all of them again.
pub const LOCK_TIMEOUT_PER_PARTICIPANT: Duration = Duration::from_millis(100);

/// The size of a request from which its coordinator runs on a thread of its own. Such a request can
/// have more than 10,000 keys.
pub const LONG_TRANSACTION_BYTES: usize = 128 << 10;

/// The size of the values from which a node builds the answers to repeated reads one at a time.
pub(crate) const LARGE_READ_BYTES: u64 = 1 << 20;

/// The maximum number of threads that coordinate long transactions. Further ones run as short ones do.
pub const TRANSACTION_THREADS_MAX: usize = 16;

/// The least time that a transaction waits for the outcome of its `Commit`, even beyond its deadline.
pub const COMMIT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The timeout of each message that ends a transaction, after which the recovery takes over.
pub const FINISH_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest timeout of such a message in the recovery.
pub const FINISH_TIMEOUT_MAX: Duration = Duration::from_secs(20);

/// The age from which a leader checks whether an intent or a commit record still has a coordinator, and the
/// interval between such checks.
pub const RECOVER_AFTER: Duration = Duration::from_millis(500);

/// The time that a coordinator's node gets to confirm that it still runs an attempt.
pub const INQUIRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The difference between the clocks of two ranges up to which a transaction treats them as equal.
pub const SKEW_IGNORED: Duration = Duration::from_millis(50);

/// The time after which a program's reservations in a range expire unless the program renews them.
pub const RESERVATION_LIFE: Duration = Duration::from_secs(1);
/// The longest time for which a read of several ranges delays the transactions that begin after it.
pub const READER_PAUSE_MAX: Duration = Duration::from_millis(150);
/// The maximum number of reads that delay the transactions of one range at once.
pub const PAUSING_READERS_MAX: usize = 64;
/// The maximum number of requests that wait for the reservations of one range. Further ones are refused as overloaded.
pub const RESERVATION_WAITERS_MAX: usize = 4096;

/// The time that a node gives its ranges to answer the first and the last read of a cut.
pub const CUT_READ_TIMEOUT: Duration = Duration::from_millis(1500);

/// The time for which the coordinator of a cut waits for the responses to those two steps.
pub const CUT_STEP_TIMEOUT: Duration = Duration::from_millis(2200);

/// The least time after which a node stops holding answers for a cut that has not released it.
pub const CUT_HOLD_MIN: Duration = Duration::from_millis(500);

/// The longest such time, which applies if the links are slow.
pub const CUT_HOLD_MAX: Duration = Duration::from_millis(1500);

// A held write must not count as lost at a former leader.
const _: () = assert!(CUT_HOLD_MAX.as_millis() < DEPOSED_TIMEOUT.as_millis());
const _: () = assert!(CUT_READ_TIMEOUT.as_millis() < CUT_STEP_TIMEOUT.as_millis());
const _: () = assert!(LOCK_WAIT_MAX.as_millis() + SWEEP_INTERVAL.as_millis() < SEARCH_AFTER.as_millis());
const _: () = assert!(
    LOCK_WAIT_MAX.as_millis() < LOCK_WAIT_NEEDED.as_millis()
        && LOCK_WAIT_NEEDED.as_millis() < LOCK_TIMEOUT_MIN.as_millis()
);

/// The size from which the fence's tables drop the entries of groups that no longer exist.
pub const GROUPS_PRUNED_FROM: usize = 1024;

// Even at the longest backoff, a request must be retried before its relay expires, and before a node that has
// just responded counts as idle.
const _: () = assert!(RELAY_PING_INTERVAL.as_millis() + BACKOFF_MAX.as_millis() < RELAY_VALID.as_millis());
const _: () = assert!(BACKOFF_MAX.as_millis() < IDLE_AFTER.as_millis());

/// The length of the header that precedes the variable part of a forwarded request or outcome.
pub(super) const HEAD: usize = 1 + 1 + 8;

/// The length of an encoded fence.
pub(super) const FENCE_BYTES: usize = 5 * 8;

/// The number of bytes that precede a request on its way to a relay.
pub(super) const RELAY_HEAD: usize = HEAD + 8 + 1;

/// The number of low bits of a request number that select the shard.
pub(super) const SHARD_BITS: u32 = 4;

/// The number of bits of a request number, above the shard bits, that select the request's position within
/// its shard.
pub(super) const INDEX_BITS: u32 = 28;

const _: () =
    assert!(flotilla_kv::limits::GET_AT_ONCE_BYTES_MAX < transport_quic::internal::limits::CALL_BYTES_MAX);
