//! The messages of the native protocol between clients and nodes. `docs/reference/native-protocol.md`
//! specifies their encoding.
//!
//! A client opens one bidirectional stream (ALPN `flotilla/1`), on which both sides send frames. A frame
//! consists of the length of the remainder (u32, big endian), a request number that the client chooses (u64,
//! big endian), and a payload. The payload is one byte for the [`VERSION`], followed by one message.
//! Responses arrive in any order. A response with an empty payload means that the node dropped the request.
//!
//! **Extending the protocol.** Only append variants and fields, and mark each new field with
//! `#[serde(default)]`. A reader skips unknown fields, so anything that a node must not ignore needs a new
//! request. An unknown variant is an error, so a node may only send a new response variant in response to a new
//! request. [`Envelope`] uses the request number after those of [`Request`], and [`Transacted`],
//! [`spans::SpanResponse`] and the reply to [`commands`] use the three after those of [`Response`]. A new request
//! is therefore a variant of [`Action`] or of [`spans::SpanRequest`].

mod blob;
pub mod collections;
pub mod commands;
mod envelope;
#[cfg(test)]
mod growth_tests;
mod payload;
mod reader;
pub mod spans;
pub mod starts;
mod transaction;
mod writer;

pub use envelope::{Action, Envelope};
pub use payload::Unreadable;
pub use transaction::{Change, Keyed, Steps, Transacted, Verdict};

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;

/// The protocol's name in the TLS handshake.
pub const ALPN: &[u8] = b"flotilla/1";
/// The protocol's version, which is the first byte of each payload.
pub const VERSION: u8 = 2;
/// The DNS name that a client requires in every node's certificate.
pub const SERVER_NAME: &str = "flotilla-node";
/// The size of a frame's header, in bytes.
pub const HEAD_BYTES: usize = 12;
/// The size of a request number, in bytes. A frame's length field includes it.
pub const NUMBER_BYTES: usize = 8;
/// The start of the message in [`Rejection::BadRequest`] when the node is too old to support the request.
pub const UNSUPPORTED: &str = "the node does not know this request and did nothing: upgrade the node";
/// The start of the message in [`Rejection::BadRequest`] when a restore has fenced one of the request's keys.
pub const LOADING: &str = "the keys are being restored";
/// The start of the message in [`Rejection::BadRequest`] when a request needs a string, but its key holds a collection.
pub const WRONG_TYPE: &str = "the key holds a collection";
/// The start of the message in [`Rejection::BadRequest`] when the client's user lacks a role or a right.
pub const DENIED: &str = "permission denied";
/// The bytes with which the stored keys of all databases but 0 start. The database's number follows (u16, big
/// endian), and then the key. Requests for keys never include this prefix, but the bounds of ranges do.
pub const DATABASE_PREFIX: &[u8] = b"\xff\xff\x9c\x4e\xd1\x07\xb3\x6a\xe8\x15\xa2\x5d";

/// Borrowed bytes that are serialized as one byte string instead of element by element.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Slice<'a>(pub &'a [u8]);

impl Serialize for Slice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Slice<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Borrow;
        impl<'de> Visitor<'de> for Borrow {
            type Value = Slice<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Slice<'de>, E> {
                Ok(Slice(bytes))
            }
        }
        deserializer.deserialize_bytes(Borrow)
    }
}

/// A request with its timeout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call<'a> {
    /// The time until the client stops waiting, in milliseconds.
    pub timeout_ms: u32,
    /// The request to execute.
    #[serde(borrow)]
    pub request: Request<'a>,
}

/// A request from a client to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request<'a> {
    /// Checks the connection. This is the first request on every connection. The response is `Done`.
    Ping,
    /// Reads a key linearizably. The response is `Value`.
    Get {
        /// The key.
        #[serde(borrow)]
        key: Slice<'a>,
    },
    /// Sets a key to a value. The response is `Done`.
    Put {
        /// The key.
        key: Slice<'a>,
        /// The new value.
        value: Slice<'a>,
    },
    /// Deletes a key. The response is `Deleted`.
    Delete {
        /// The key.
        key: Slice<'a>,
    },
    /// Reads one page of keys in order. The response is `Page`.
    Scan {
        /// The start key (inclusive).
        start: Slice<'a>,
        /// The end key (exclusive), or `None` for the end of the key space.
        end: Option<Slice<'a>>,
        /// The maximum number of rows in the page. The node may return fewer.
        limit: u32,
        /// Whether to return values as well as keys.
        values: bool,
    },
    /// Writes or deletes a key if it meets a condition. The response is `Swapped` or `Mismatch`.
    Cas {
        /// The key.
        key: Slice<'a>,
        /// The condition that the key must meet.
        expect: Expect<'a>,
        /// The new value, or `None` to delete the key.
        value: Option<Slice<'a>>,
    },
    /// Applies puts and deletes atomically. The response is `Done`.
    Batch {
        /// The operations, in the order in which they are applied.
        operations: Vec<Operation<'a>>,
    },
    /// Requests a summary of the cluster. The response is `Status`.
    Status,
    /// Lists all ranges. The response is `Ranges`.
    RangeLs,
    /// Lists all nodes. The response is `Nodes`.
    NodeLs,
    /// Requests the routing table. This is cheap, and clients poll it. The response is `Routes`.
    Routes {
        /// Whether to include the ranges. If not, the response only has the node's ID.
        with_ranges: bool,
    },
    /// Requests the status of this node's replica of a range. The response is `Replica`.
    ReplicaShow {
        /// The range's ID.
        range: u64,
    },
    /// Requests the size and load of the ranges that this node leads. The response is `Loads`.
    RangeLoads,
    /// Queries the meta group. The response is `Meta`.
    Meta {
        /// The query, in the nodes' internal encoding, which depends on their version.
        query: Slice<'a>,
    },
    /// Creates a cluster on a node that does not belong to one. The response is `Founded`.
    Init,
    /// Asks to join the cluster. The joining node connects with its own certificate. The response is
    /// `Received`.
    Join {
        /// The joining node's description of itself, in the nodes' internal encoding.
        newcomer: Slice<'a>,
    },
    /// Splits ranges. The response is `Split`.
    RangeSplit(SplitOrder),
    /// Requests the latest audit results, which show whether this node's replicas match the others. The
    /// response is `Audits`.
    Audits,
    /// Reads the node's wall clock. The response is `Clock`.
    Clock,
    /// Wraps a write so that it takes effect once, however often it is sent. The response is that of the
    /// wrapped write.
    Once {
        /// The write's unique ID, which all its retries share.
        mark: Mark,
        /// The encoded write, for which [`Request::is_repeatable`] must be true.
        write: Slice<'a>,
    },
    /// Requests the offsets between the nodes' wall clocks. The response is `Clocks`.
    Clocks,
    /// Requests the cluster state that is used to place replicas and leaders. The response is `Picture`.
    Picture,
    /// Sends an administrative command to the meta group. The response is `Meta`.
    MetaOrder {
        /// The command, in the nodes' internal encoding, which depends on their version.
        command: Slice<'a>,
    },
    /// Asks this node to send a query to all nodes. The response is `Inquired`.
    Inquire {
        /// The query, in the nodes' internal encoding, which depends on their version.
        question: Slice<'a>,
    },
    /// Sets a key to a value that expires. The response is `Done`.
    PutWithTtl {
        /// The key.
        key: Slice<'a>,
        /// The new value.
        value: Slice<'a>,
        /// The time to live in milliseconds, which must not be 0.
        ttl_ms: u64,
    },
    /// Sets a key to a value that expires, if the key meets a condition. The response is `Swapped` or
    /// `Mismatch`.
    CasWithTtl {
        /// The key.
        key: Slice<'a>,
        /// The condition that the key must meet.
        expect: Expect<'a>,
        /// The new value.
        value: Slice<'a>,
        /// The time to live in milliseconds, which must not be 0.
        ttl_ms: u64,
    },
    /// Sets or removes a key's time to live. The response is `Changed`.
    Expire {
        /// The key.
        key: Slice<'a>,
        /// The new time to live in milliseconds. 0 deletes the key, and `None` makes it persistent.
        ttl_ms: Option<u64>,
    },
    /// Reads a key's remaining time to live. The response is `Ttl`.
    Ttl {
        /// The key.
        key: Slice<'a>,
    },
    /// Adds to an integer that is stored as decimal text. A missing key counts as 0. The response is
    /// `Integer`, with the new value.
    Increment {
        /// The key.
        key: Slice<'a>,
        /// The amount to add.
        by: i64,
        /// The time to live in milliseconds, which only applies if this request creates the key. It must not
        /// be 0.
        ttl_ms: Option<u64>,
    },
    /// Reads several keys atomically. All must start with the same `{tag}`. The response is `Values`.
    GetMany {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
    /// Deletes several keys atomically. All must start with the same `{tag}`. The response is `Integer`, with
    /// the number of keys that existed.
    DeleteMany {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
}

/// The unique ID and expiry time of an exactly-once write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The client's ID, which it chooses at random.
    pub client: u128,
    /// The write's sequence number, which the client never reuses.
    pub number: u64,
    /// The expiry time on the nodes' clock, in milliseconds since the Unix epoch. The write's response is
    /// kept until then, and the write is rejected from then on.
    pub expires: u64,
}

impl Request<'_> {
    /// Returns `true` if this request is a write that can be wrapped in `Once`.
    pub fn is_repeatable(&self) -> bool {
        matches!(
            self,
            Request::Put { .. }
                | Request::Delete { .. }
                | Request::Cas { .. }
                | Request::Batch { .. }
                | Request::PutWithTtl { .. }
                | Request::CasWithTtl { .. }
                | Request::Expire { .. }
                | Request::Increment { .. }
                | Request::DeleteMany { .. }
        )
    }

    /// Returns `true` if this request may change state, so that its outcome is unknown if the response is
    /// lost.
    pub fn is_write(&self) -> bool {
        match self {
            Request::Put { .. }
            | Request::Delete { .. }
            | Request::Cas { .. }
            | Request::Batch { .. }
            | Request::PutWithTtl { .. }
            | Request::CasWithTtl { .. }
            | Request::Expire { .. }
            | Request::Increment { .. }
            | Request::DeleteMany { .. }
            | Request::Once { .. }
            | Request::Init
            | Request::Join { .. }
            | Request::MetaOrder { .. }
            | Request::RangeSplit(_) => true,
            Request::Ping
            | Request::Get { .. }
            | Request::GetMany { .. }
            | Request::Ttl { .. }
            | Request::Scan { .. }
            | Request::Status
            | Request::RangeLs
            | Request::NodeLs
            | Request::Routes { .. }
            | Request::ReplicaShow { .. }
            | Request::RangeLoads
            | Request::Audits
            | Request::Clock
            | Request::Clocks
            | Request::Picture
            | Request::Inquire { .. }
            | Request::Meta { .. } => false,
        }
    }
}

/// The condition that a key must meet for `Cas` to write it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect<'a> {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has this version.
    Version(u64),
    /// The key has this value.
    Value(#[serde(borrow)] Slice<'a>),
}

/// One operation of a `Batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation<'a> {
    /// Sets a key (the first field) to a value (the second field).
    Put(#[serde(borrow)] Slice<'a>, Slice<'a>),
    /// Deletes a key.
    Delete(Slice<'a>),
}

/// A response from a node to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response<'a> {
    /// The request succeeded.
    Done,
    /// The result of `Get`, which is `None` if the key does not exist.
    Value(#[serde(borrow)] Option<Versioned<'a>>),
    /// The result of `Delete`, which is `true` if the key existed.
    Deleted(bool),
    /// One page of the results of a scan.
    Page {
        /// The keys in order, each with its value if values were requested.
        rows: Vec<Row<'a>>,
        /// The start key of the next page, or `None` if the scan is complete.
        next: Option<Slice<'a>>,
        /// The number of keys that were omitted because they hold collections.
        #[serde(default, skip_serializing_if = "is_default")]
        omitted: u32,
    },
    /// The condition of `Cas` held, and the write was applied. Holds the key's new version.
    Swapped(u64),
    /// The condition of `Cas` did not hold. Holds the key's current version, or `None` if it does not exist.
    Mismatch(Option<u64>),
    /// A summary of the cluster, as this node sees it.
    Status(Status),
    /// All ranges in key order.
    Ranges(Vec<RangeRow>),
    /// All nodes in ID order.
    Nodes(Vec<NodeRow>),
    /// The request failed, or its outcome is unknown.
    Rejected(Rejection),
    /// The node's routing table.
    Routes(Routes),
    /// The status of the node's replica of a range, or `None` if it has none.
    Replica(Option<ReplicaRow>),
    /// The size and load of the ranges that the node leads, in ID order.
    Loads(Vec<LoadRow>),
    /// The meta group's response, in the nodes' internal encoding.
    Meta(Slice<'a>),
    /// The result of `Init`. It is `true` if the node created a cluster, and `false` if it already belonged
    /// to one and is unchanged.
    Founded(bool),
    /// The cluster's response to `Join`, in the nodes' internal encoding.
    Received(Vec<u8>),
    /// The splits that were made, or that a dry run would make.
    Split(SplitReport),
    /// The latest audit result of each of the node's replicas, ordered by range.
    Audits(Vec<AuditRow>),
    /// The node's wall clock, in milliseconds since the Unix epoch.
    Clock(u64),
    /// The clock offset of each node whose clock was compared, in ID order.
    Clocks(Vec<ClockRow>),
    /// The cluster state that is used to place replicas and leaders, in the nodes' internal encoding.
    Picture(Vec<u8>),
    /// Each node's response to `Inquire`, in the nodes' internal encoding.
    Inquired(Vec<u8>),
    /// The result of `Expire`. For a new time to live, it is `true` if the key existed. For a removal of the
    /// time to live, it is `true` if the key had one.
    Changed(bool),
    /// The remaining time to live of a key.
    Ttl {
        /// Whether the key exists.
        exists: bool,
        /// The remaining time in milliseconds, or `None` if the key does not expire.
        left_ms: Option<u64>,
    },
    /// The new value of a counter, or the number of deleted keys.
    Integer(i64),
    /// The value of each requested key, in request order. `None` means that the key does not exist.
    Values(Vec<Option<Slice<'a>>>),
}

fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}

/// A value and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned<'a> {
    /// The value.
    #[serde(borrow)]
    pub value: Slice<'a>,
    /// The key's version, which changes with every write to the key.
    pub version: u64,
}

/// A row of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row<'a> {
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The value, if values were requested.
    pub value: Option<Slice<'a>>,
}

/// The reason why a request did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The request definitely had no effect, and is safe to retry.
    Refused(Reason),
    /// The request may or may not have taken effect, and may still do so later.
    Unknown,
    /// The node does not understand the request or cannot execute it. Holds the reason.
    BadRequest(String),
    /// The key exceeds the limit, which is given in bytes.
    KeyTooLarge(u64),
    /// The value exceeds the limit, which is given in bytes.
    ValueTooLarge(u64),
    /// The keys do not start with the same `{tag}`, and the request or the cluster requires that.
    CrossRange,
}

/// The reason why a request was rejected without any effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Reason {
    /// The range has no leader that this node can reach.
    #[error("the range has no reachable leader")]
    NoLeader,
    /// Too many requests are already queued, or a transaction kept a key locked until the timeout.
    #[error("too many requests are waiting, or a transaction has locked the key")]
    Overloaded,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
    /// The request timed out before it was proposed or evaluated.
    #[error("the request timed out before it had any effect")]
    TimedOut,
    /// The key's range is frozen for a merge or is repairing its clock, or the key has just moved to another
    /// range.
    #[error("the key's range is frozen for a merge, is repairing its clock, or has just been split")]
    Moved,
    /// Disk space is low, so only writes that free space are accepted.
    #[error(
        "disk space is short: delete keys, or give the nodes more disk space; `flotilla status` shows \
         whether feeds use the space"
    )]
    NoSpace,
    /// The node does not belong to a cluster yet.
    #[error(
        "the node belongs to no cluster yet: run `flotilla init` to create one, or start the node \
         with --join"
    )]
    NoCluster,
}

/// A summary of the cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The ID of the responding node.
    pub node: u64,
    /// The responding node's software version.
    pub version: String,
    /// Whether the responding node is ready to serve requests.
    pub ready: bool,
    /// The number of nodes in the cluster.
    pub nodes: u64,
    /// The number of nodes that the responding node can reach, including itself.
    pub nodes_live: u64,
    /// The number of ranges in the cluster.
    pub ranges: u64,
    /// The number of ranges whose leader the responding node knows.
    pub ranges_led: u64,
    /// The number of ranges that the responding node leads.
    pub leads: u64,
    /// The number of seconds since the responding node started.
    pub uptime_seconds: u64,
    /// The number of IDs that the responding node can assign to new ranges and replicas without asking the
    /// meta group.
    pub ids_left: u64,
    /// A checksum of the cluster's initial configuration. It distinguishes two clusters that share a CA.
    pub origin: u32,
}

/// A range, as the responding node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRow {
    /// The range's ID, which is also the ID of its Raft group.
    pub id: u64,
    /// The start key (inclusive).
    pub start: Vec<u8>,
    /// The end key (exclusive), or `None` for the end of the key space.
    pub end: Option<Vec<u8>>,
    /// The node that leads the range, if known.
    pub leader: Option<u64>,
    /// The nodes with a voting replica. If the responding node has no replica of the range, it lists all
    /// replicas as voters.
    pub voters: Vec<u64>,
    /// The latest Raft term that the responding node knows.
    pub term: u64,
    /// The last index that the responding node has applied.
    pub applied: u64,
    /// The range's generation, which every change of the range increments.
    pub generation: u64,
    /// The nodes with a replica that receives the log but does not vote yet.
    pub learners: Vec<u64>,
}

impl RangeRow {
    /// Returns the nodes that have a replica of the range, either as a voter or as a learner.
    pub fn homes(&self) -> BTreeSet<u64> {
        self.voters.iter().chain(&self.learners).copied().collect()
    }
}

/// A request to split ranges. The split points are given by `keys`, `parts` or `by`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitOrder {
    /// The range to split, or `None` to split whichever ranges contain `keys`.
    pub range: Option<u64>,
    /// If set, the range is only split if it has this generation.
    pub generation: Option<u64>,
    /// The keys at which new ranges should start.
    pub keys: Vec<Vec<u8>>,
    /// Splits the range into this many parts of about equal size, instead of at `keys`.
    pub parts: Option<u32>,
    /// Whether to only report the splits, without making them.
    pub dry_run: bool,
    /// Splits the range where an automatic split by size or load would, instead of at `keys`.
    pub by: Option<SplitBy>,
}

/// The criterion of an automatic split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitBy {
    /// Splits the range into parts of equal size.
    Size,
    /// Splits the range into two halves with equal load. Only the range's leader knows that split point.
    Load,
}

/// The result of a request to split ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitReport {
    /// The ranges that were split, as they were before.
    pub before: Vec<PartRow>,
    /// The ranges that replace those in `before`.
    pub after: Vec<PartRow>,
    /// The requested keys that were already the start of a range.
    pub borders: Vec<Vec<u8>>,
}

/// A range and its size at the time of a split.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRow {
    /// The range's ID, or 0 if it has not been created yet.
    pub id: u64,
    /// The start key (inclusive).
    pub start: Vec<u8>,
    /// The end key (exclusive), or `None` for the end of the key space.
    pub end: Option<Vec<u8>>,
    /// The range's generation.
    pub generation: u64,
    /// The number of keys in the range.
    pub keys: u64,
    /// The total size of the range's keys and values, in bytes.
    pub bytes: u64,
}

/// The size and load of a range. The rates are averages over the last few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadRow {
    /// The range's ID.
    pub range: u64,
    /// The number of reads per second.
    pub reads: u64,
    /// The number of writes per second.
    pub writes: u64,
    /// The number of bytes written per second, including keys, values and overhead.
    pub written: u64,
    /// The total size of the range's keys and values in bytes, or `None` while it is being recounted, as
    /// after a split.
    pub bytes: Option<u64>,
    /// The reason why the range is not split although it exceeds the size or load limit. Empty if there is no
    /// such problem.
    pub unsplit: String,
}

/// The result of a range's latest audit (a comparison of its replicas), as seen by one node's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// The range's ID.
    pub range: u64,
    /// The time of the audit, in milliseconds since the Unix epoch.
    #[serde(rename = "atMs")]
    pub at: u64,
    /// The audit's result for this replica.
    pub verdict: AuditVerdict,
}

/// The result of an audit for one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditVerdict {
    /// The replica's state matches that of the majority.
    Same,
    /// The replica is quarantined and takes no further part in its group, because the majority has a
    /// different state.
    Barred,
    /// The replicas differ, and no state has a majority.
    Unclear,
}

/// The offset of a node's wall clock from the others, as measured by the responding node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClockRow {
    /// The node's ID.
    pub node: u64,
    /// The number of milliseconds by which the clock is ahead of the median clock. Negative if it is behind.
    pub ahead_ms: i64,
    /// Whether the clock is considered correct.
    pub verdict: ClockVerdict,
}

/// The assessment of a node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClockVerdict {
    /// The clock is close to those of a majority of the nodes.
    Right,
    /// The clock is far from those of a majority of the nodes, which agree with each other.
    Wrong,
    /// The clocks differ, and no majority of them agrees.
    Unclear,
}

/// The Raft status of a replica, as its own node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaRow {
    /// The replica's ID.
    #[serde(rename = "replica")]
    pub id: u64,
    /// The replica's role in its Raft group.
    pub role: ReplicaRole,
    /// The replica's current term.
    pub term: u64,
    /// The ID of the leading replica, if known. This may be the replica itself.
    pub leader: Option<u64>,
    /// The index up to which the log has been truncated.
    pub truncated: u64,
    /// The last index of the log, which may not be durable yet.
    pub last: u64,
    /// The last durable index.
    pub durable: u64,
    /// The last index that the replica knows to be committed.
    pub commit: u64,
    /// The last applied index.
    pub applied: u64,
    /// The range's generation as of `applied`.
    pub generation: u64,
    /// The effective membership, in order of replica ID.
    pub members: Vec<MemberRow>,
    /// The number of milliseconds since the leader's last contact with a quorum. `None` unless the replica is
    /// the leader.
    pub quorum_silent_ms: Option<u64>,
}

/// The role of a replica in its Raft group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaRole {
    /// The replica follows a leader, or waits for one.
    #[default]
    Follower,
    /// The replica is running a pre-vote to find out whether it could win an election.
    PreCandidate,
    /// The replica is requesting votes.
    Candidate,
    /// The replica is the leader.
    Leader,
}

/// A member of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberRow {
    /// The member's replica ID.
    pub replica: u64,
    /// The node that hosts the member.
    pub node: u64,
    /// Whether the member is a voter. During a membership change, this refers to the incoming configuration.
    pub votes: bool,
    /// Whether the member is a voter in the outgoing configuration of a membership change in progress.
    pub votes_outgoing: bool,
    /// The last index known to be durable on the member, and the milliseconds since its last response. Only a
    /// leader reports this.
    pub progress: Option<(u64, u64)>,
}

/// The routing table, which maps ranges to their leaders, as the responding node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// The ID of the responding node.
    pub node: u64,
    /// The ranges in key order, without gaps. Empty if they were not requested.
    pub ranges: Vec<RouteRow>,
}

/// The routing information for one range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRow {
    /// The start key (inclusive).
    pub start: Vec<u8>,
    /// The node that leads the range, if known.
    pub leader: Option<u64>,
}

/// A node, as the responding node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// The node's ID.
    pub id: u64,
    /// The node's QUIC address, as `host:port`.
    pub address: String,
    /// Whether the node is reachable.
    pub live: bool,
    /// The number of ranges with a replica on the node.
    pub replicas: u64,
    /// The number of ranges that the node leads, as far as the responding node knows.
    pub leads: u64,
    /// The node's software version. Empty until the responding node has had contact with it.
    pub version: String,
    /// The labels that operators have set on the node, as names and values, sorted by name.
    pub labels: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;

    fn requests() -> Vec<Request<'static>> {
        let key = Slice(b"k");
        let value = Slice(b"\x00\xff");
        vec![
            Request::Ping,
            Request::Get { key },
            Request::Put { key, value },
            Request::Delete { key },
            Request::Scan {
                start: key,
                end: Some(value),
                limit: 7,
                values: true,
            },
            Request::Cas {
                key,
                expect: Expect::Value(value),
                value: None,
            },
            Request::Cas {
                key,
                expect: Expect::Version(9),
                value: Some(value),
            },
            Request::Batch {
                operations: vec![Operation::Put(key, value), Operation::Delete(key)],
            },
            Request::Status,
            Request::RangeLs,
            Request::NodeLs,
            Request::Routes { with_ranges: true },
            Request::ReplicaShow { range: 300 },
            Request::RangeLoads,
            Request::Audits,
            Request::Meta { query: value },
            Request::Init,
            Request::Join { newcomer: value },
            Request::Clock,
            Request::Clocks,
            Request::Picture,
            Request::MetaOrder { command: value },
            Request::Once {
                mark: Mark {
                    client: 1 << 99,
                    number: 300,
                    expires: 1 << 40,
                },
                write: value,
            },
        ]
    }

    fn responses() -> Vec<Response<'static>> {
        let row = Row {
            key: Slice(b"k"),
            value: Some(Slice(b"v")),
        };
        vec![
            Response::Done,
            Response::Value(None),
            Response::Value(Some(Versioned {
                value: Slice(b"v"),
                version: 3,
            })),
            Response::Page {
                rows: vec![row],
                next: Some(Slice(b"l")),
                omitted: 7,
            },
            Response::Swapped(4),
            Response::Mismatch(None),
            Response::Status(Status {
                node: 2,
                ..Status::default()
            }),
            Response::Ranges(vec![RangeRow {
                end: Some(vec![1]),
                ..RangeRow::default()
            }]),
            Response::Nodes(vec![NodeRow {
                live: true,
                ..NodeRow::default()
            }]),
            Response::Rejected(Rejection::Refused(Reason::Overloaded)),
            Response::Rejected(Rejection::BadRequest("why".to_string())),
            Response::Routes(Routes {
                node: 1,
                ranges: vec![RouteRow::default()],
            }),
            Response::Replica(Some(ReplicaRow {
                role: ReplicaRole::Leader,
                members: vec![MemberRow {
                    progress: Some((7, 8)),
                    ..MemberRow::default()
                }],
                ..ReplicaRow::default()
            })),
            Response::Loads(vec![LoadRow {
                writes: 300,
                ..LoadRow::default()
            }]),
            Response::Meta(Slice(b"m")),
            Response::Founded(true),
            Response::Received(b"r".to_vec()),
            Response::Audits(vec![AuditRow {
                range: 2,
                at: 5,
                verdict: AuditVerdict::Unclear,
            }]),
            Response::Clock(1 << 40),
            Response::Clocks(vec![ClockRow {
                node: 2,
                ahead_ms: -5000,
                verdict: ClockVerdict::Right,
            }]),
        ]
    }

    #[test]
    fn messages_survive_a_round_trip() {
        for (number, request) in requests().into_iter().enumerate() {
            let call = Call {
                timeout_ms: 5000,
                request,
            };
            let mut out = BytesMut::new();
            call.encode_frame(number as u64, &mut out);
            let length = u32::from_be_bytes(out[..4].try_into().expect("four bytes")) as usize;
            assert_eq!(out.len(), HEAD_BYTES - NUMBER_BYTES + length);
            assert_eq!(out[4..12], (number as u64).to_be_bytes());
            assert_eq!(Call::read(&out[HEAD_BYTES..]), Ok(call));
        }
        for response in responses() {
            assert_eq!(Response::read(&response.encode()), Ok(response));
        }
    }

    #[test]
    fn truncated_messages_are_refused() {
        for bytes in responses().iter().map(|one| one.encode()) {
            assert!((0..bytes.len()).all(|end| Response::read(&bytes[..end]).is_err()));
        }
    }

    #[test]
    fn a_request_of_version_1_is_rejected_in_that_version() {
        let ping = [1, 0x88, 0x27, 0];
        let rejection = Envelope::read(&ping).unwrap_err().rejection();
        // The version, `Rejected`, `BadRequest`, and the length of the text.
        let (head, text) = rejection.split_at(4);
        assert_eq!(head, [1, 9, 2, text.len() as u8]);
        assert!(str::from_utf8(text).unwrap().contains("upgrade the client"));
    }

    #[test]
    fn other_versions_are_rejected_in_the_current_one() {
        let once_of_version_1 = [2, 12, 9, 19, 9, 3, 1, 2, 3, 4, 1, 3, 1, b'k'];
        assert!(Call::read(&once_of_version_1).is_ok());
        for payload in [&[3, 0][..], &once_of_version_1] {
            let rejection = Envelope::read(payload).unwrap_err().rejection();
            let response = Response::read(&rejection);
            assert!(matches!(
                response,
                Ok(Response::Rejected(Rejection::BadRequest(_)))
            ));
        }
    }

    #[test]
    fn garbage_never_panics() {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        for _ in 0..40_000 {
            let mut bytes = vec![VERSION];
            for _ in 0..state % 40 {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                bytes.push((state >> 32) as u8 & if state & 1 == 0 { 0x0f } else { 0xff });
            }
            state = state.wrapping_add(0x9e37_79b9);
            let _ = Call::read(&bytes);
            let _ = Response::read(&bytes);
        }
    }

    /// The wire format is fixed: these bytes must not change.
    #[test]
    fn the_bytes_are_pinned() {
        let mut out = BytesMut::new();
        let request = Request::Put {
            key: Slice(b"k"),
            value: Slice(b"vw"),
        };
        Call {
            timeout_ms: 300,
            request,
        }
        .encode_frame(5, &mut out);
        assert_eq!(
            &out[..],
            b"\0\0\0\x13\0\0\0\0\0\0\0\x05\x02\x09\xac\x02\x02\x05\x01k\x02vw"
        );
        let found = Response::Value(Some(Versioned {
            value: Slice(b"v"),
            version: 3,
        }));
        assert_eq!(&found.encode()[..], b"\x02\x01\x05\x01\x03\x01v\x03");
    }

    #[test]
    fn a_page_has_its_third_field_only_if_it_omits_keys() {
        let page = |omitted| Response::Page {
            rows: Vec::new(),
            next: None,
            omitted,
        };
        for (omitted, bytes) in [(0, &[2, 3, 2, 0, 0][..]), (7, &[2, 3, 3, 0, 0, 7])] {
            assert_eq!(page(omitted).encode(), bytes);
            assert_eq!(Response::read(bytes), Ok(page(omitted)));
        }
    }
}
