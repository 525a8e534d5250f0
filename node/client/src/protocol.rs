//! The native protocol: what clients and nodes say to each other. `docs/reference/native-protocol.md` has the bytes.
//!
//! A client opens one bidirectional stream (ALPN `flotilla/1`). Both sides send frames: length of what
//! follows in the frame, 8 + payload (u32, big endian), the client's number for the request (u64, big endian), payload.
//! Answers come in any order; one with an empty payload says that the node dropped the request. A payload is a byte for its
//! [`Version`], and one of the messages here.
//!
//! **How it grows.** Variants and fields are only ever appended, and a new field is marked as [`added`]. A reader skips fields that
//! it does not know, so what a node must not overlook in a request makes a new request. A variant that a reader does not know is
//! an error, so a node answers with a new variant only to a new request. A new field in a public struct or variant still breaks
//! Rust programs that make one or match it whole: that is a matter of this crate's version, not of the protocol's.

pub mod added;
#[cfg(test)]
mod growth_tests;
mod payload;
mod reader;
mod writer;

pub use payload::{Malformed, Unreadable, Version};

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::fmt;

/// Names the protocol in the TLS handshake.
pub const ALPN: &[u8] = b"flotilla/1";
/// First byte of a payload in [`Version::One`].
pub const VERSION: u8 = 1;
/// The DNS name in every node's certificate, which a client demands.
pub const SERVER_NAME: &str = "flotilla-node";
/// Bytes before a payload.
pub const HEAD_BYTES: usize = 12;
/// Bytes of a request's number, which the length of a frame includes.
pub const NUMBER_BYTES: usize = 8;
/// What [`Rejection::BadRequest`] begins with when the request is newer than the node.
pub const UNSUPPORTED: &str = "the node does not know this request and did nothing: upgrade the node";

/// Borrowed bytes, encoded as one block.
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

/// A request and how long the node may take for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call<'a> {
    /// Milliseconds until the client gives up.
    pub timeout_ms: u32,
    /// What it wants.
    #[serde(borrow)]
    pub request: Request<'a>,
}

/// What a client can ask for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request<'a> {
    /// Answers `Done`. The first request on every connection.
    Ping,
    /// Linearizable. Answers `Value`.
    Get {
        /// The key.
        #[serde(borrow)]
        key: Slice<'a>,
    },
    /// Answers `Done`.
    Put {
        /// The key.
        key: Slice<'a>,
        /// Its new value.
        value: Slice<'a>,
    },
    /// Answers `Deleted`.
    Delete {
        /// The key.
        key: Slice<'a>,
    },
    /// One page of keys in order. Answers `Page`.
    Scan {
        /// First key, included.
        start: Slice<'a>,
        /// First key after it; None: to the end of the key space.
        end: Option<Slice<'a>>,
        /// Most rows in the page; the node may end it sooner.
        limit: u32,
        /// Send values too.
        values: bool,
    },
    /// Writes or deletes a key if it is as expected. Answers `Swapped` or `Mismatch`.
    Cas {
        /// The key.
        key: Slice<'a>,
        /// What must hold.
        expect: Expect<'a>,
        /// The new value; None deletes.
        value: Option<Slice<'a>>,
    },
    /// Puts and deletes all at once. All keys must share one `{tag}`. Answers `Done`.
    Batch {
        /// In this order.
        operations: Vec<Operation<'a>>,
    },
    /// Answers `Status`.
    Status,
    /// Answers `Ranges`.
    RangeLs,
    /// Answers `Nodes`.
    NodeLs,
    /// Who serves what. Answers `Routes`; cheap, asked again and again.
    Routes {
        /// Without them the answer only names the node.
        with_ranges: bool,
    },
    /// The asked node's replica of a range. Answers `Replica`.
    ReplicaShow {
        /// The range's id.
        range: u64,
    },
    /// How much the ranges that the asked node leads are used. Answers `Loads`.
    RangeLoads,
    /// A question to the meta group, in the words of the nodes themselves. Answers `Meta`.
    Meta {
        /// Of the version that the nodes speak.
        query: Slice<'a>,
    },
    /// Begins a cluster on a node that belongs to none. Answers `Founded`.
    Init,
    /// A node wants to join; it shows its own certificate. Answers `Received`.
    Join {
        /// What it says of itself, in the words of the nodes.
        newcomer: Slice<'a>,
    },
    /// Splits ranges. Answers `Split`.
    RangeSplit(SplitOrder),
    /// Whether the replicas on the node are as the others. Answers `Audits`.
    Audits,
    /// What time it is. Answers `Clock`.
    Clock,
    /// A write that takes effect once, however often it is sent. Answers as that write.
    Once {
        /// What all its repetitions have in common.
        mark: Mark,
        /// It, encoded: one that [`Request::is_repeatable`].
        write: Slice<'a>,
    },
    /// Whether the nodes' wall clocks agree. Answers `Clocks`.
    Clocks,
    /// What is known where replicas and leaders are placed, in the words of the nodes. Answers `Picture`.
    Picture,
    /// An operator's order to the meta group, in the words of the nodes. Answers `Meta`.
    MetaOrder {
        /// Of the version that the nodes speak.
        command: Slice<'a>,
    },
    /// A question that the asked node puts to all nodes, in their words. Answers `Inquired`.
    Inquire {
        /// Of the version that the nodes speak.
        question: Slice<'a>,
    },
    /// `Put` of a value that expires. Answers `Done`.
    PutWithTtl {
        /// The key.
        key: Slice<'a>,
        /// Its new value.
        value: Slice<'a>,
        /// How long it lives; not 0.
        ttl_ms: u64,
    },
    /// `Cas` of a value that expires. Answers `Swapped` or `Mismatch`.
    CasWithTtl {
        /// The key.
        key: Slice<'a>,
        /// What must hold.
        expect: Expect<'a>,
        /// Its new value.
        value: Slice<'a>,
        /// How long it lives; not 0.
        ttl_ms: u64,
    },
    /// Sets or removes a key's time to live. Answers `Changed`.
    Expire {
        /// The key.
        key: Slice<'a>,
        /// From now on; 0 removes the key. None: it does not expire.
        ttl_ms: Option<u64>,
    },
    /// How long a key still lives. Answers `Ttl`.
    Ttl {
        /// The key.
        key: Slice<'a>,
    },
    /// Adds to a number in decimal text; a key that does not exist counts as 0. Answers `Integer`: the sum.
    Increment {
        /// The key.
        key: Slice<'a>,
        /// What to add.
        by: i64,
        /// How long the key lives if this makes it; not 0.
        ttl_ms: Option<u64>,
    },
    /// Reads keys at one moment. All must share one `{tag}`. Answers `Values`.
    GetMany {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
    /// Removes keys all at once. All must share one `{tag}`. Answers `Integer`: how many there were.
    DeleteMany {
        /// The keys.
        keys: Vec<Slice<'a>>,
    },
}

/// Which write of whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Drawn at random by the client.
    pub client: u128,
    /// Never used twice by that client.
    pub number: u64,
    /// Milliseconds since 1970, by a node's clock: until then its answer is remembered, and from then on the write is refused.
    pub expires: u64,
}

impl Request<'_> {
    /// Whether it can be the write in a `Once`.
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

    /// Whether it may change state: if its answer is lost, its outcome is unknown.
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

/// What `Cas` demands.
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

/// One part of `Batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation<'a> {
    /// Writes a value.
    Put(#[serde(borrow)] Slice<'a>, Slice<'a>),
    /// Removes a key.
    Delete(Slice<'a>),
}

/// What a node answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response<'a> {
    /// It was done.
    Done,
    /// What `Get` found; None: there is no such key.
    Value(#[serde(borrow)] Option<Versioned<'a>>),
    /// Whether there was such a key.
    Deleted(bool),
    /// Rows of a scan.
    Page {
        /// Keys in order, each with its value if values were asked for.
        rows: Vec<Row<'a>>,
        /// Where to go on; None: the end was reached.
        next: Option<Slice<'a>>,
    },
    /// `Cas` wrote; the key has this version now.
    Swapped(u64),
    /// `Cas` found something else, of this version; None: the key does not exist.
    Mismatch(Option<u64>),
    /// The cluster as this node sees it.
    Status(Status),
    /// All ranges in key order.
    Ranges(Vec<RangeRow>),
    /// All nodes by id.
    Nodes(Vec<NodeRow>),
    /// It was not done, or nobody knows.
    Rejected(Rejection),
    /// Who serves what.
    Routes(Routes),
    /// The node's replica of a range; None: it has none.
    Replica(Option<ReplicaRow>),
    /// The ranges that the node leads, by id.
    Loads(Vec<LoadRow>),
    /// What the meta group answers, as it says it.
    Meta(Slice<'a>),
    /// The node began a cluster; false: it belonged to one already, and nothing was changed.
    Founded(bool),
    /// What the cluster answers to a node that wants to join.
    Received(Vec<u8>),
    /// What was split, or would be.
    Split(SplitReport),
    /// How the last audits of ranges ended, by range.
    Audits(Vec<AuditRow>),
    /// Milliseconds since 1970.
    Clock(u64),
    /// The nodes whose clocks were compared, by id.
    Clocks(Vec<ClockRow>),
    /// What is known where replicas and leaders are placed, as nodes say it.
    Picture(Vec<u8>),
    /// What each node has answered, as nodes say it.
    Inquired(Vec<u8>),
    /// Whether `Expire` changed something.
    Changed(bool),
    /// How long a key still lives.
    Ttl {
        /// Whether there is such a key.
        exists: bool,
        /// None: it does not expire.
        left_ms: Option<u64>,
    },
    /// A sum, or a count.
    Integer(i64),
    /// For each key that was asked for, in that order, its value; None: there is no such key.
    Values(Vec<Option<Slice<'a>>>),
}

/// A value and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned<'a> {
    /// The value.
    #[serde(borrow)]
    pub value: Slice<'a>,
    /// Changes with every write to the key.
    pub version: u64,
}

/// A row of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row<'a> {
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// Its value, if asked for.
    pub value: Option<Slice<'a>>,
}

/// Why a request was not done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// It definitely had no effect and may be sent again.
    Refused(Reason),
    /// It may or may not have taken effect, or may yet.
    Unknown,
    /// It makes no sense to this node.
    BadRequest(String),
    /// The key is longer than this many bytes.
    KeyTooLarge(u64),
    /// The value is larger than this many bytes.
    ValueTooLarge(u64),
    /// The keys of a batch do not share one `{tag}`.
    CrossRange,
}

/// Why a request definitely had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The range has no leader that this node can reach.
    NoLeader,
    /// Too much is waiting already.
    Overloaded,
    /// The node is stopping.
    Stopping,
    /// The time ran out before it was proposed or evaluated.
    TimedOut,
    /// The key's range is frozen for a merge or is repairing its clock, or the key has just moved to another range.
    Moved,
    /// Disk space is short: only what frees space is taken.
    NoSpace,
    /// The node belongs to no cluster yet.
    NoCluster,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::NoLeader => "the range has no reachable leader",
            Reason::Overloaded => "too many requests are waiting",
            Reason::Stopping => "the node is stopping",
            Reason::TimedOut => "the time ran out before anything was done",
            Reason::Moved => "the key's range is frozen for a merge, is repairing its clock, or has just been split",
            Reason::NoCluster => {
                "the node belongs to no cluster yet: `flotilla init` begins one there, or start it with --join"
            }
            Reason::NoSpace => "disk space is short: delete keys, or give the nodes more disk space",
        })
    }
}

/// The cluster in one screen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's id.
    pub cluster_id: String,
    /// The node that answers.
    pub node: u64,
    /// Its version.
    pub version: String,
    /// Whether it serves requests.
    pub ready: bool,
    /// Nodes of the cluster.
    pub nodes: u64,
    /// Nodes it can reach, itself included.
    pub nodes_live: u64,
    /// Ranges of the cluster.
    pub ranges: u64,
    /// Ranges with a leader, as far as it knows.
    pub ranges_led: u64,
    /// Ranges it leads itself.
    pub leads: u64,
    /// Seconds since it started.
    pub uptime_seconds: u64,
    /// Ids it can give to new ranges and replicas without asking the meta group.
    pub ids_left: u64,
    /// What the cluster began with, as a checksum: two clusters of one CA differ in it.
    pub origin: u32,
}

/// A range as the answering node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRow {
    /// Its id: the group's.
    pub id: u64,
    /// First key, included.
    pub start: Vec<u8>,
    /// First key after it; None: to the end of the key space.
    pub end: Option<Vec<u8>>,
    /// The node that leads it, if known.
    pub leader: Option<u64>,
    /// Nodes that vote; where the answering node has no replica, it takes all for voters.
    pub voters: Vec<u64>,
    /// The term this node knows.
    pub term: u64,
    /// The last index applied on this node.
    pub applied: u64,
    /// Bumped by every change of the range.
    pub generation: u64,
    /// Nodes that follow and do not vote yet.
    pub learners: Vec<u64>,
}

impl RangeRow {
    /// Nodes that have a replica, whatever it does.
    pub fn homes(&self) -> BTreeSet<u64> {
        self.voters.iter().chain(&self.learners).copied().collect()
    }
}

/// Where to split ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitOrder {
    /// Only this range; None: whichever hold the keys.
    pub range: Option<u64>,
    /// Only if the range is of this generation.
    pub generation: Option<u64>,
    /// Before these keys.
    pub keys: Vec<Vec<u8>>,
    /// Or the range into this many parts of about the same size.
    pub parts: Option<u32>,
    /// Only say what would be done.
    pub dry_run: bool,
    /// Or the range as it would be split by itself.
    pub by: Option<SplitBy>,
}

/// Why a range would be split by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SplitBy {
    /// It is large: into parts of the same size.
    Size,
    /// It is used a lot: into halves that are used alike. Only its leader knows them.
    Load,
}

/// What became of an order to split ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitReport {
    /// The ranges that were split, as they were.
    pub before: Vec<PartRow>,
    /// What is in their place.
    pub after: Vec<PartRow>,
    /// Keys at which a range began already.
    pub borders: Vec<Vec<u8>>,
}

/// A range and what it held when it was split.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRow {
    /// Its id; 0: it is not made yet.
    pub id: u64,
    /// First key, included.
    pub start: Vec<u8>,
    /// First key after it; None: to the end of the key space.
    pub end: Option<Vec<u8>>,
    /// Its generation.
    pub generation: u64,
    /// Keys in it.
    pub keys: u64,
    /// Their bytes, values included.
    pub bytes: u64,
}

/// How large a range is and how much it is used: averages over the last seconds, per second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadRow {
    /// The range's id.
    pub range: u64,
    /// Reads.
    pub reads: u64,
    /// Writes.
    pub writes: u64,
    /// Bytes of those writes: keys, values and what goes with them.
    pub written: u64,
    /// Bytes of its keys and values; None: they are being counted, as after a split.
    pub bytes: Option<u64>,
    /// Why it is not split, though it is larger or used more than it should; empty: it is not.
    pub unsplit: String,
}

/// How the last audit of a range ended, as the replica of one node saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// The range's id.
    pub range: u64,
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// What it found.
    pub verdict: AuditVerdict,
}

/// What an audit found about a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditVerdict {
    /// Its state is that of most members.
    Same,
    /// Most members have another state: the replica is barred, and does nothing any more.
    Barred,
    /// The replicas differ, and no state is that of most of them.
    Unclear,
}

/// A node's wall clock beside the others, as the answering node has compared them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRow {
    /// The node.
    pub node: u64,
    /// By how many milliseconds it is ahead of the middle one; below 0: behind.
    pub ahead_ms: i64,
    /// What is to be thought of it.
    pub verdict: ClockVerdict,
}

/// Whether a clock is right.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockVerdict {
    /// It is near those of most nodes.
    Right,
    /// It is far from those of most nodes, which are alike.
    Wrong,
    /// The clocks differ, and no more than half of them are alike.
    Unclear,
}

/// A replica, as its own node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRow {
    /// Its id.
    pub id: u64,
    /// What it does in its group.
    pub role: ReplicaRole,
    /// Its term.
    pub term: u64,
    /// The replica it follows, or itself.
    pub leader: Option<u64>,
    /// The log up to this index is gone.
    pub truncated: u64,
    /// The last index of its log, durable or not.
    pub last: u64,
    /// The last durable index.
    pub durable: u64,
    /// The commit index it knows.
    pub commit: u64,
    /// The last applied index.
    pub applied: u64,
    /// The range's generation as of `applied`.
    pub generation: u64,
    /// The membership in force, by replica.
    pub members: Vec<MemberRow>,
    /// For a leader: milliseconds since it last heard a quorum.
    pub quorum_silent_ms: Option<u64>,
}

/// What a replica does in its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRole {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Asks whether a campaign would succeed.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

impl ReplicaRole {
    /// The word for it.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaRole::Follower => "follower",
            ReplicaRole::PreCandidate => "pre-candidate",
            ReplicaRole::Candidate => "candidate",
            ReplicaRole::Leader => "leader",
        }
    }
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// The replica.
    pub replica: u64,
    /// Where it lives.
    pub node: u64,
    /// Whether it votes in the incoming membership.
    pub votes: bool,
    /// Whether it votes in the outgoing membership of a change that is under way.
    pub votes_outgoing: bool,
    /// What a leader knows of its log: the last index known durable there, and milliseconds since it was heard.
    pub progress: Option<(u64, u64)>,
}

/// Who serves what, as the answering node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// The node that answers.
    pub node: u64,
    /// In key order, without gaps; empty if not asked for.
    pub ranges: Vec<RouteRow>,
}

/// One range, as far as a router needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRow {
    /// First key, included.
    pub start: Vec<u8>,
    /// The node that leads it, if known.
    pub leader: Option<u64>,
}

/// A node as the answering node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// Its id.
    pub id: u64,
    /// `host:port` of its QUIC endpoint.
    pub address: String,
    /// Whether it can be reached.
    pub live: bool,
    /// Ranges with a replica there.
    pub replicas: u64,
    /// Ranges it leads, as far as the answering node knows.
    pub leads: u64,
    /// The version of its program; empty while it was not heard.
    pub version: String,
    /// What operators say of it, by name.
    pub labels: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;

    fn requests() -> Vec<Request<'static>> {
        let (key, value) = (Slice(b"k"), Slice(b"\x00\xff"));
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
        [Version::One, Version::Two].into_iter().for_each(round_trip);
    }

    fn round_trip(version: Version) {
        for (number, request) in requests().into_iter().enumerate() {
            let call = Call {
                timeout_ms: 5000,
                request,
            };
            let mut out = BytesMut::new();
            call.encode_frame_in(version, number as u64, &mut out);
            let length = u32::from_be_bytes(out[..4].try_into().expect("four bytes")) as usize;
            assert_eq!(out.len(), HEAD_BYTES - NUMBER_BYTES + length);
            assert_eq!(out[4..12], (number as u64).to_be_bytes());
            assert_eq!(Call::decode(&out[HEAD_BYTES..]), Ok(call));
        }
        for response in responses() {
            assert_eq!(Response::decode(&response.encode_in(version)), Ok(response));
        }
    }

    #[test]
    fn truncated_messages_are_refused_in_version_2() {
        for bytes in responses().iter().map(|one| one.encode_in(Version::Two)) {
            assert!((0..bytes.len()).all(|end| Response::decode(&bytes[..end]).is_err()));
        }
    }

    #[test]
    fn truncated_and_extended_messages_are_refused_in_version_1() {
        for response in responses() {
            let bytes = response.encode();
            for end in 0..bytes.len() {
                assert!(
                    Response::decode(&bytes[..end]).is_err(),
                    "{response:?} cut at {end}"
                );
            }
            let longer = [&bytes[..], &[0]].concat();
            assert_eq!(Response::decode(&longer), Err(Malformed::Garbage));
        }
        assert_eq!(Response::decode(&[3, 0]), Err(Malformed::Version(3)));
    }

    #[test]
    fn garbage_never_panics() {
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        for version in [1, 2].repeat(20_000) {
            let mut bytes = vec![version];
            for _ in 0..state % 40 {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                bytes.push((state >> 32) as u8 & if state & 1 == 0 { 0x0f } else { 0xff });
            }
            state = state.wrapping_add(0x9e37_79b9);
            let _ = Call::decode(&bytes);
            let _ = Response::decode(&bytes);
        }
    }

    /// The wire format is fixed: these bytes must not change within version 1.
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
            b"\0\0\0\x11\0\0\0\0\0\0\0\x05\x01\xac\x02\x02\x01k\x02vw"
        );
        let found = Response::Value(Some(Versioned {
            value: Slice(b"v"),
            version: 3,
        }));
        assert_eq!(&found.encode()[..], b"\x01\x01\x01\x01v\x03");
    }

    /// There one more field breaks every client that is older: mark it as `added`.
    #[test]
    fn no_answer_grows_in_version_1() {
        let lengths: Vec<usize> = responses().iter().map(|one| one.encode().len()).collect();
        assert_eq!(
            lengths,
            [2, 3, 6, 11, 3, 3, 14, 14, 10, 4, 7, 6, 22, 10, 4, 3, 4, 6, 8, 7]
        );
    }
}
