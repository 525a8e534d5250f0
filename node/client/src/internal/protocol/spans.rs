//! The requests for spans of keys: feeds, cuts, and the fences of a restore.
//!
//! **Keys.** These requests cover all databases, so they name *stored* keys. A key of database 0 is stored as
//! it is, and any other key behind [`DATABASE_PREFIX`] and the database's number. [`stored_key`],
//! [`split_stored_key`] and [`KeySpan::of_prefix`] convert between the two forms.
//!
//! **Parts.** A request with a span is served by the range that holds the span's start, and only within that
//! range. The response names the `end` of the part that it covers, and the client continues there. So a client
//! needs no knowledge of ranges, and is not affected when they split or merge. Every request may be repeated.

use super::collections::{Member, Piece, PieceTotals};
use super::starts::StartReport;
use super::{DATABASE_PREFIX, VERSION, blob, reader, writer};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The start of a payload with a `SpanResponse`: the version, and the number after that of `Transacted`.
const SPAN_RESPONSE: [u8; 2] = [VERSION, 27];

/// A half-open interval of stored keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySpan {
    /// The inclusive lower bound.
    #[serde(with = "blob")]
    pub start: Bytes,
    /// The exclusive upper bound, or `None` for the end of the key space.
    #[serde(with = "blob::optional")]
    pub end: Option<Bytes>,
}

impl KeySpan {
    /// The span of all keys of all databases.
    pub const ALL: KeySpan = KeySpan {
        start: Bytes::new(),
        end: None,
    };

    /// Returns the stored keys of `database` that start with `prefix`, in key order. That is one span, or two
    /// if the other databases lie among these keys, or none if database 0 cannot hold such a key.
    pub fn of_prefix(database: u16, prefix: &[u8]) -> Vec<KeySpan> {
        let all = KeySpan::starting_with(&stored_key(database, prefix));
        if database > 0 {
            return vec![all];
        }
        let reserved = KeySpan::starting_with(DATABASE_PREFIX);
        let before = KeySpan {
            start: Bytes::new(),
            end: Some(reserved.start),
        };
        let after = reserved.end.map(|start| KeySpan { start, end: None });
        let parts = std::iter::once(before).chain(after);
        parts.filter_map(|part| part.overlap(&all)).collect()
    }

    fn starting_with(prefix: &[u8]) -> KeySpan {
        KeySpan {
            start: Bytes::copy_from_slice(prefix),
            end: prefix_end(prefix).map(Bytes::from),
        }
    }

    /// Returns `true` if `key` lies within the span.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start[..] <= *key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Returns `true` if the span contains no key.
    pub fn is_empty(&self) -> bool {
        !self.contains(&self.start)
    }

    /// Returns the keys that are in both spans, or `None` if there are none.
    pub fn overlap(&self, other: &KeySpan) -> Option<KeySpan> {
        let both = KeySpan {
            start: (&self.start).max(&other.start).clone(),
            end: self.end.iter().chain(&other.end).min().cloned(),
        };
        (!both.is_empty()).then_some(both)
    }

    /// Returns `true` if `next` starts exactly where this span ends.
    pub fn touches(&self, next: &KeySpan) -> bool {
        self.end.as_ref() == Some(&next.start)
    }

    /// Appends the span to a list in key order, or extends the list's last span if the two touch.
    pub(crate) fn append_to(&self, spans: &mut Vec<KeySpan>) {
        match spans.last_mut() {
            Some(last) if last.touches(self) => last.end.clone_from(&self.end),
            _ => spans.push(self.clone()),
        }
    }

    /// Returns the part of the span below `key`, or `None` if there is none.
    pub fn before(&self, key: &[u8]) -> Option<KeySpan> {
        self.overlap(&KeySpan {
            start: Bytes::new(),
            end: Some(Bytes::copy_from_slice(key)),
        })
    }

    /// Returns the rest of the span after a response that covered it up to `end`, or `None` if nothing is left.
    pub fn after(&self, end: Option<Bytes>) -> Option<KeySpan> {
        self.overlap(&KeySpan {
            start: end?,
            end: None,
        })
    }
}

/// Returns the first key after all keys that start with `prefix`, or `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// Returns the stored form of `key` in `database`.
pub fn stored_key(database: u16, key: &[u8]) -> Bytes {
    match database {
        0 => Bytes::copy_from_slice(key),
        _ => [DATABASE_PREFIX, &database.to_be_bytes(), key].concat().into(),
    }
}

/// Returns the database of a stored key, and the key as the clients of that database know it.
pub fn split_stored_key(stored: &[u8]) -> (u16, &[u8]) {
    match stored
        .strip_prefix(DATABASE_PREFIX)
        .and_then(<[u8]>::split_first_chunk)
    {
        Some((&number, key)) if number != [0, 0] => (u16::from_be_bytes(number), key),
        _ => (0, stored),
    }
}

/// A request for a span of keys. Each variant names its response. Any of them may get `Refused` instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SpanRequest {
    /// Lists the feeds and fences in a span. The response is `Segments`.
    Describe(KeySpan),
    /// Starts to keep the changes in a span, and replaces a feed of the same name there. The response is `Done`.
    AddFeed(KeySpan, Feed),
    /// Removes the feed with this name from a span. The response is `Done`.
    RemoveFeed(KeySpan, String),
    /// Returns the current position in a span that a feed covers. The response is `Changes` without changes.
    Position(KeySpan),
    /// Lists the keys of a span that a feed covers, with the position of that list. The response is `Listing`.
    List(KeySpan),
    /// Returns the changes after the given positions. The response is `Changes`.
    Changes {
        /// At most 256 positions in key order, each of which starts where the one before it ends.
        after: Vec<Position>,
        /// The time for which the node waits if there is no change yet, in milliseconds. It waits for less if
        /// the request's timeout demands that, and not at all if the positions extend over several ranges.
        wait_ms: u32,
    },
    /// Fences a span for a restore, so that clients can neither read nor write it. The response is `Done`.
    Fence {
        /// The keys to fence.
        span: KeySpan,
        /// The name of the restore, of at most 256 bytes.
        restore: String,
        /// The version above which all later versions of these keys lie. It must be at most 2^62.
        version_min: u64,
        /// Whether the span may hold keys. They stay until a `Load` replaces them.
        may_have_keys: bool,
    },
    /// Replaces all keys of a fenced span with `records`, and marks it as loaded. The response is `Done`, and
    /// the records from its `end` onwards must be sent again.
    Load {
        /// The keys to replace.
        span: KeySpan,
        /// The name of the restore that has fenced the span.
        restore: String,
        /// At most 1,024 records in key order. Their versions are ignored.
        records: Vec<Record>,
    },
    /// Marks a fenced span as aborted. It then accepts only a `Load` without records, which deletes its keys.
    /// The response is `Done`.
    Abort(KeySpan, String),
    /// Removes the fence of the restore with this name, if there is one. The response is `Done`.
    Unfence(KeySpan, String),
    /// Takes a cut of a whole span, in a single attempt. The response is `Cut`.
    Cut {
        /// The keys that the cut must cover.
        span: KeySpan,
        /// Whether the nodes keep the state of the cut, so that `ReadCut` can read it.
        pin: bool,
    },
    /// Keeps a pinned cut for another ten minutes, and returns it again. The response is `Cut`.
    KeepCut(CutId),
    /// Reads the next keys of a pinned cut. The response is `Listing`.
    ReadCut {
        /// The cut to read.
        cut: CutId,
        /// The node that has pinned the span's range. Any other node forwards the request to it.
        node: u64,
        /// The keys to read.
        span: KeySpan,
        /// The part at which the collection at the span's start continues, or empty to read it from its start. A
        /// reader that omits this field cannot store collections, so a page that has one is rejected.
        #[serde(default, with = "blob::optional")]
        from: Option<Bytes>,
    },
    /// Releases a pinned cut on all nodes that can be reached. The response is `Done`.
    ReleaseCut(CutId),
    /// Loads records as `Load` does, but they may hold collections with a total of 4,096 members. A piece that is not
    /// a whole collection must be the only record, in a span of only its key. The response is `Done`.
    LoadCollections {
        /// The keys to replace.
        span: KeySpan,
        /// The name of the restore that has fenced the span. With `None`, the span is not fenced, all records must
        /// hold collections, and the span's other keys stay.
        restore: Option<String>,
        /// At most 1,024 records in key order. Their versions are ignored.
        records: Vec<Record>,
        /// The totals of the earlier pieces, if the record continues a collection.
        earlier: PieceTotals,
    },
    /// Takes a cut as `Cut` does, but leaves out the given fences instead of refusing them. The response is `Cut`.
    ///
    /// The nodes compare only the names of the fences in each range. So the caller must describe the span again
    /// afterwards, and discard the cut if a fence has changed its keys.
    CutAround {
        /// The keys that the cut must cover, apart from the fences.
        span: KeySpan,
        /// Whether the nodes keep the state of the cut, so that `ReadCut` can read it.
        pin: bool,
        /// At most 256 fenced spans in key order, each with the name of its restore.
        fences: Vec<(KeySpan, String)>,
    },
    /// Changes stored rows for `flotilla import`. The bytes are a log entry of a range, whose format is not
    /// part of this protocol. The response is `Done`, or `Rows` for a piece of a large collection.
    WriteRows(#[serde(with = "blob")] Bytes),
    /// Reads stored rows for `flotilla import`, with a request that is as opaque as that of `WriteRows`. The
    /// response is `Rows`.
    ReadRows(#[serde(with = "blob")] Bytes),
    /// Fences a span as `Fence` does, and stores a purpose with the keys that were not fenced yet. It needs release
    /// 0.1.4 on all nodes. The response is `Done`.
    FenceFor {
        /// The keys to fence.
        span: KeySpan,
        /// The name of the fence, of at most 256 bytes.
        name: String,
        /// The version above which all later versions of these keys lie. It must be at most 2^62.
        version_min: u64,
        /// Whether the span may hold keys.
        may_have_keys: bool,
        /// At most 1,024 bytes that describe the caller's work to later readers. The nodes do not interpret them.
        #[serde(with = "blob")]
        purpose: Bytes,
    },
    /// Lists the fences in a span with their purposes. It needs release 0.1.4 on all nodes. The response is `Fences`.
    ListFences(KeySpan),
    /// Returns changes as `Changes` does without waiting, but ends a page before each flush. If a position has reached
    /// one, the request is refused with `Flushed`. It needs release 0.1.5 on all nodes.
    ChangesUntilFlush(Vec<Position>),
}

/// The response to a [`SpanRequest`]. In each variant, `end` is the exclusive end of the keys that it covers,
/// or `None` for the end of the key space. It never lies beyond the end of the request's span.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SpanResponse {
    /// The request has taken effect.
    Done {
        /// The end of the covered keys.
        #[serde(with = "blob::optional")]
        end: Option<Bytes>,
    },
    /// The parts of the span that have a feed or a fence.
    Segments {
        /// The end of the covered keys.
        #[serde(with = "blob::optional")]
        end: Option<Bytes>,
        /// The parts in key order.
        segments: Vec<Segment>,
        /// The size of the changes that the whole range keeps, in bytes.
        history_bytes: u64,
    },
    /// The keys of a span as of one version.
    Listing(Listing),
    /// The next changes in a span.
    Changes(Changes),
    /// A state that the cluster had at one moment.
    Cut(Cut),
    /// The request had no effect.
    Refused(SpanRefusal),
    /// The range's opaque answer to `ReadRows` or `WriteRows`.
    Rows(#[serde(with = "blob")] Bytes),
    /// The fenced parts of the span.
    Fences {
        /// The end of the covered keys.
        #[serde(with = "blob::optional")]
        end: Option<Bytes>,
        /// The parts in key order.
        fences: Vec<FencedSpan>,
    },
}

/// The reason why a [`SpanRequest`] had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum SpanRefusal {
    /// No feed covers some of the keys.
    #[error("no feed keeps the changes of these keys")]
    NoFeed,
    /// The changes after a position are no longer kept, or the position lies beyond the range's version.
    #[error("the changes after the cursor are no longer kept")]
    Compacted,
    /// The restore with this name has fenced some of the keys.
    #[error("the keys are being restored ({0})")]
    Fenced(String),
    /// Some of the keys are not fenced for this restore, or the restore was aborted.
    #[error("the keys are not fenced for this restore")]
    NotFenced,
    /// The span to fence holds keys.
    #[error("the span is not empty")]
    NotEmpty,
    /// The range has the maximum number of feeds or of fenced spans.
    #[error("a range may have at most 32 feeds, and 1 MiB of settings for its feeds and fences")]
    TooMany,
    /// This attempt to take a cut failed for the given reason. A later one may succeed.
    #[error("cannot take a cut: {0}")]
    CutFailed(String),
    /// A node no longer has the pinned cut, for the given reason.
    #[error("the cut is no longer available: {0}")]
    CutLost(String),
    /// The key does not hold exactly the earlier pieces of its collection.
    #[error("another client has changed or loaded a collection between two of its pieces")]
    PiecesMissing,
    /// Some positions of a `ChangesUntilFlush` lie just before a flush.
    #[error("the next change is a flush")]
    Flushed(Box<FlushPoint>),
}

/// The point of a `FLUSHDB` or a `FLUSHALL` in the history of some keys. If a feed covers a flushed key, all ranges
/// with feeds get such a point, and the positions just before these points are a cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushPoint {
    /// The keys whose position has reached the flush. They may belong to other databases.
    pub span: KeySpan,
    /// The ID of the tenant whose keys were flushed, or 0 for the default tenant.
    pub tenant: u32,
    /// The flushed database of that tenant, or `None` for all.
    pub database: Option<u16>,
    /// The version that follows that position. No change has it, so a reader continues there.
    pub version: u64,
    /// The time of the flush by the clock of the range, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether a change follows for each deleted key. Otherwise the database's keys in `span` are gone without one.
    pub is_recorded: bool,
    /// An opaque ID that is equal in all points of one flush, and differs between flushes.
    pub id: [u64; 3],
}

/// The settings of a feed, which keeps the changes of some keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Feed {
    /// The name, of at most 256 bytes.
    pub name: String,
    /// The database of the prefix, or `None` if the feed covers all keys of all databases.
    pub database: Option<u16>,
    /// The prefix of the covered keys. Like `database`, it only describes the feed to operators.
    #[serde(with = "blob")]
    pub prefix: Bytes,
    /// The time for which a change is kept, in milliseconds.
    pub keep_ms: u64,
    /// The size of a range's changes above which the oldest are deleted before that time.
    pub bytes_max: u64,
}

/// A span whose keys all have the same feeds and the same fence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The keys.
    pub span: KeySpan,
    /// The feeds that cover them.
    pub feeds: Vec<Feed>,
    /// The name of the restore that has fenced them, and its progress here.
    pub fence: Option<(String, FenceState)>,
}

/// A span whose keys all have the same fence in the same state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencedSpan {
    /// The keys.
    pub span: KeySpan,
    /// The name of the fence.
    pub name: String,
    /// The progress of the load in this span.
    pub state: FenceState,
    /// The purpose that `FenceFor` has stored. It is empty after a `Fence`.
    #[serde(with = "blob")]
    pub purpose: Bytes,
}

/// The progress of a restore in one span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FenceState {
    /// The span still has the keys that it had when it was fenced.
    Raised,
    /// The span has the restored keys.
    Loaded,
    /// The restore was aborted, and the span's keys are to be deleted.
    Aborted,
    /// The span's only key has some pieces of its restored collection.
    Partial,
}

/// A point in the history of a span: it follows all changes of its keys up to and including `version`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The keys.
    pub span: KeySpan,
    /// The version of the last change that precedes the position, or a later version.
    pub version: u64,
}

/// A key with its value, as a watch lists it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The stored key. A watch removes the prefix of its database.
    #[serde(with = "blob")]
    pub key: Bytes,
    /// The string, or the head of the collection.
    #[serde(with = "blob")]
    pub value: Bytes,
    /// The key's version.
    pub version: u64,
    /// The time at which the key expires, in milliseconds since 1970.
    pub deadline: Option<u64>,
    /// A piece of the key's collection, or `None` if the key holds a string. The response to `List` has no members.
    #[serde(default)]
    pub collection: Option<Piece>,
}

#[doc(hidden)]
impl Record {
    /// Returns `true` if the record holds a further piece of a collection, after its first one.
    pub fn is_continuation(&self) -> bool {
        self.collection
            .as_ref()
            .is_some_and(|piece| !piece.from.is_empty())
    }
}

/// One page of keys, of about 1 MiB unless a single record is larger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The end of the covered keys, or `None` for the end of the key space.
    #[serde(with = "blob::optional")]
    pub end: Option<Bytes>,
    /// The version of the position that the page shows.
    pub version: u64,
    /// All keys of the covered part that exist, in key order. In a page of a cut, the last one may be a piece that
    /// further pieces follow.
    pub records: Vec<Record>,
}

/// One page of changes, of about 1 MiB unless a single change is larger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The end of the covered keys, or `None` for the end of the key space.
    #[serde(with = "blob::optional")]
    pub end: Option<Bytes>,
    /// The version to which the covered positions advance. A position that is already beyond it stays.
    pub version: u64,
    /// Whether the page includes the latest change. Otherwise more changes can be read at once.
    pub is_current: bool,
    /// The changes in the order of their versions.
    pub events: Vec<KeyEvent>,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyEvent {
    /// The stored key. A watch removes the prefix of its database.
    #[serde(with = "blob")]
    pub key: Bytes,
    /// The version of the change. Later changes of the same key have higher versions.
    pub version: u64,
    /// The time of the change by the clock of its range, in milliseconds since 1970.
    pub time_ms: u64,
    /// The effect on the key.
    pub effect: Effect,
}

/// The effect of a change on its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Effect {
    /// The key got this value and this deadline.
    Put {
        /// The whole new value.
        #[serde(with = "blob")]
        value: Bytes,
        /// The time at which the key expires, in milliseconds since 1970.
        deadline: Option<u64>,
    },
    /// A command deleted the key.
    Deleted,
    /// The key reached its deadline.
    Expired,
    /// The key's collection was created or changed.
    Collection {
        /// The whole new head.
        #[serde(with = "blob")]
        head: Bytes,
        /// The time at which the key expires, in milliseconds since 1970.
        deadline: Option<u64>,
        /// Whether the change discards everything that the key held before. It is always set for a packed collection.
        is_new: bool,
        /// The members that were written or removed, in the order of their parts.
        members: Vec<Member>,
    },
}

#[doc(hidden)]
impl Effect {
    /// Returns the size of the value, or of the head and the members.
    pub fn bytes(&self) -> usize {
        match self {
            Effect::Put { value, .. } => value.len(),
            Effect::Collection { head, members, .. } => {
                head.len() + members.iter().map(Member::bytes).sum::<usize>()
            }
            Effect::Deleted | Effect::Expired => 0,
        }
    }
}

/// The identity of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CutId {
    /// The node that took the cut.
    pub node: u64,
    /// The sequence number of the start of that node's process.
    pub incarnation: u64,
    /// The sequence number of the cut within that process.
    pub number: u64,
}

/// A state that the cluster had at one moment. It is the state of each range at its version, with the
/// `pending` changes on top.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The cut's identity.
    pub id: CutId,
    /// The moment of the cut, in milliseconds since 1970.
    pub time_ms: u64,
    /// The ranges in key order, clipped to the requested span, which they cover without a gap. Only the fences of
    /// a `CutAround` are gaps.
    pub ranges: Vec<CutRange>,
    /// The changes of committed transactions that their ranges had not installed yet, in key order. They have
    /// no versions. A feed delivers them again after the cut's position.
    pub pending: Vec<KeyEvent>,
}

/// The part of a cut that lies in one range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutRange {
    /// The range's keys and its version. No key of the range has a higher version in the cut.
    pub position: Position,
    /// The node that led the range, and that has pinned its state if the cut is pinned.
    pub node: u64,
    /// The approximate size of the whole range's keys and values, or `None` shortly after a split or a merge.
    pub bytes: Option<u64>,
    /// The range's time at the cut. A key whose deadline is not later does not exist.
    pub time_ms: u64,
}

impl SpanRequest {
    /// Returns `true` if the request may change replicated state.
    pub fn is_write(&self) -> bool {
        use SpanRequest::{
            Abort, AddFeed, Fence, FenceFor, Load, LoadCollections, RemoveFeed, Unfence, WriteRows,
        };
        matches!(
            self,
            AddFeed(..)
                | RemoveFeed(..)
                | Fence { .. }
                | FenceFor { .. }
                | Load { .. }
                | LoadCollections { .. }
                | Abort(..)
                | Unfence(..)
                | WriteRows(_)
        )
    }
}

impl SpanResponse {
    /// Decodes a response payload. Returns `None` if it is malformed or holds another response, such as a
    /// rejection.
    pub fn read(payload: &[u8]) -> Option<SpanResponse> {
        reader::read(payload.strip_prefix(&SPAN_RESPONSE)?).ok()
    }

    /// Decodes a response payload as [`SpanResponse::read`] does, with the report that follows it, if there is one.
    pub(crate) fn read_with_starts(payload: &[u8]) -> Option<(SpanResponse, Option<StartReport>)> {
        reader::read_with_addition(payload.strip_prefix(&SPAN_RESPONSE)?).ok()
    }

    /// Encodes the response as a payload, without a frame header.
    pub fn encode(&self) -> Bytes {
        self.payload().freeze()
    }

    /// Encodes the response as [`SpanResponse::encode`] does, and appends `report`, which older clients skip.
    pub fn encode_with_starts(&self, report: &StartReport) -> Bytes {
        let mut out = self.payload();
        writer::write(report, &mut out);
        out.freeze()
    }

    fn payload(&self) -> BytesMut {
        let mut out = BytesMut::from(&SPAN_RESPONSE[..]);
        writer::write(self, &mut out);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_first_key_without_it() {
        assert_eq!(prefix_end(b"a:"), Some(b"a;".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!([prefix_end(b""), prefix_end(b"\xff")], [None, None]);
    }
}
