//! The wire format of the frames that nodes exchange.
//!
//! One frame carries the Raft messages of many groups, and the [`Notice`]s with which nodes report where
//! replicas exist. The format is versioned, and the decoder does not trust its input. It returns errors and
//! never panics. The network is responsible for delivering frames, for identifying their sender and for
//! detecting flipped bits. QUIC authenticates every packet, so a frame has no checksum of its own.
//!
//! ```text
//! frame    = version u8, messages u32 LE (upper bit: the sender is short of disk space), message*
//!          | version u8, 2^30 as u32 LE, heartbeat
//!          | version u8, 2^30 + 1 as u32 LE, report*
//! report   = group, from, to, term, commit, replicated ~ commit: varint
//! heartbeat = incarnation, breaks, number: varint | 0, or 1 and the last one received: incarnation, number
//! message  = group, from, to: varint | kind u8 | term: varint | fields of the kind
//! notice   = group, from, to: varint | kind u8 | fields of the kind (counted and placed like a message)
//! contact  = length: varint | descriptor
//! absent   = lowest: varint
//! ask      = last.index, last.term: varint
//! append   = previous.index, previous.term, commit ~ previous.index, replicated ~ previous.index, n: varint
//!            | entry{n} | payload{n}
//! entry    = kind u8 | message term - term: varint | timestamp ~ timestamp before | payload length: varint
//! ```
//!
//! `a ~ b` is the zigzag varint of the difference, which usually takes one byte. The indexes of entries are
//! implied. Payloads follow all entries of their append, so that a receiver needs only one slice per append.
//! This also lets a sender pass each large payload as a separate chunk without copying it
//! ([`Frame::chunks`]).
//!
//! **Copy or pin.** A payload that is sliced out of a frame keeps the whole frame in memory. Log tails evict
//! their oldest entries first, so a frame's payloads for *one* group are freed together. But an idle group
//! keeps its last payloads for a long time. Ten thousand idle groups that each pin a different 1 MiB frame
//! would hold 10 GiB for a megabyte of log. So the payloads of an append are sliced only if the frame is
//! small ([`PIN_FRAME_BYTES_MAX`]) or if they make up at least a quarter of it. Otherwise they are copied
//! into one new buffer per append. A log thus holds at most four times the memory that its limits count. A
//! state machine that keeps part of a payload should copy that part.
//!
//! [`PIN_FRAME_BYTES_MAX`]: crate::limits::PIN_FRAME_BYTES_MAX

use crate::failure_detector::NodeHeartbeat;
use crate::limits::{
    CHUNK_BYTES_MIN, DESCRIPTOR_BYTES_MAX, ENTRIES_MAX, FRAME_BYTES_MAX, MEMBERS_MAX, MESSAGES_MAX,
    PAYLOAD_BYTES_MAX, PIN_FRAME_BYTES_MAX, PIN_PARTS_MAX,
};
use crate::resuming::{Prefix, Start};
use crate::snapshot::{Address, HEAD_BYTES_MAX, SnapshotHead};
use crate::types::{Entry, EntryId, GroupId, Index, Membership, NodeId, Payload, ReplicaId, Term, Timestamp};
use bytes::Bytes;
use frame::{Frame, Lane};
use raft_core::{AppendOutcome, Envelope, Message, Round};
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) mod commits;
pub(crate) mod frame;
#[cfg(test)]
mod tests;

/// The version of the wire format that this build writes, and the only one that it reads.
pub const VERSION: u8 = 4;

/// The bytes that a frame's buffer reserves beyond the size of the previous frame, to avoid a reallocation.
const FRAME_ROOM_SPARE: usize = 64;

/// One Raft message and the group it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMessage {
    /// The group that the message belongs to.
    pub group: GroupId,
    /// The Raft message, with its sender, receiver and term.
    pub envelope: Envelope,
}

/// A message outside the Raft protocol with which nodes report that a replica was added, was removed or does
/// not exist.
///
/// A notice may be lost, duplicated or delayed. `worker::lifecycle` has the rules for when each one is sent
/// and what it causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The group that the notice concerns.
    pub group: GroupId,
    /// The replica on whose behalf the notice is sent. In [`Saying::Absent`], this is the replica that does
    /// not exist.
    pub from: ReplicaId,
    /// The replica that the notice is addressed to. In [`Saying::Absent`], this is the replica that had sent
    /// a message to `from`.
    pub to: ReplicaId,
    /// The kind of the notice, and its data.
    pub saying: Saying,
}

/// The kind of a [`Notice`], and its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Saying {
    /// Announces that the receiving node should host the replica `to`. In the sender's applied membership,
    /// `to` is a member and the only one on that node. This notice accompanies vote requests and heartbeats
    /// to a member from which the sender has never received a message.
    Contact {
        /// The group's descriptor according to the sender's state machine.
        descriptor: Bytes,
    },
    /// The sender has applied the removal of `to` from the group.
    Gone,
    /// The replica `from` does not exist on the sending node.
    Absent {
        /// The sending node will never host a replica of the group with a lower ID than this.
        lowest: ReplicaId,
    },
    /// The replica `from` asks whether it is still a member.
    Ask {
        /// The last entry of `from`. If it has not yet received the entry that added it, this is the highest
        /// possible position in its term.
        last: EntryId,
    },
}

/// The decoded contents of a frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The notices, in the order in which they were added.
    pub notices: Vec<Notice>,
    /// The Raft messages, in the order in which they were added.
    pub messages: Vec<GroupMessage>,
    /// Whether the sending node is short of disk space.
    pub is_short: bool,
    /// The sender's node heartbeat. A frame with a heartbeat contains nothing else. The heartbeat is boxed
    /// because few frames have one.
    pub heartbeat: Option<Box<NodeHeartbeat>>,
}

impl Contents {
    /// Returns `true` if the frame has neither messages nor notices.
    pub fn is_empty(&self) -> bool {
        self.notices.is_empty() && self.messages.is_empty()
    }
}

/// Encodes a frame that contains only a node heartbeat.
pub fn node_heartbeat_frame(heartbeat: NodeHeartbeat) -> Frame {
    let mut out = vec![VERSION];
    out.extend_from_slice(&NODE_HEARTBEAT_MARK.to_le_bytes());
    for number in [heartbeat.incarnation, heartbeat.breaks, heartbeat.number] {
        put_varint(&mut out, number);
    }
    out.push(u8::from(heartbeat.heard.is_some()));
    if let Some((incarnation, number)) = heartbeat.heard {
        put_varint(&mut out, incarnation);
        put_varint(&mut out, number);
    }
    Frame::from(vec![Bytes::from(out)])
}

/// Returns the lane on which `message` travels.
///
/// Every append uses the entries lane, even an empty one. An append that carries only a commit index must not
/// overtake the entries before it, or the follower would reject it.
pub fn lane_of(message: &Message) -> Lane {
    match message {
        Message::Append { .. } => Lane::Entries,
        _ => Lane::Control,
    }
}

/// Encodes messages and notices into one frame.
#[derive(Debug, Default)]
pub struct FrameEncoder {
    /// The encoded frame without its large payloads.
    buffer: Vec<u8>,
    /// The large payloads, each with the offset in `buffer` at which it belongs.
    large: Vec<(usize, Bytes)>,
    large_bytes: usize,
    messages: u32,
    is_short: bool,
    /// The capacity to reserve for the next frame, which is slightly more than the size of the last one.
    room: usize,
}

impl FrameEncoder {
    /// Appends a Raft message of `group` to the frame.
    ///
    /// # Panics
    ///
    /// Panics if an append has more than [`ENTRIES_MAX`] entries, or if they are not consecutive. Also panics
    /// if an entry has a later term than the message, a payload above [`PAYLOAD_BYTES_MAX`], or a membership
    /// above [`MEMBERS_MAX`].
    pub fn push(&mut self, group: GroupId, envelope: &Envelope) {
        let kind = kind_of(&envelope.message);
        self.begin((group, envelope.from, envelope.to), kind);
        put_varint(&mut self.buffer, envelope.term.0);
        self.put_message(envelope);
    }

    /// Appends a notice to the frame.
    ///
    /// # Panics
    ///
    /// Panics if the notice has a descriptor of more than [`DESCRIPTOR_BYTES_MAX`] bytes.
    pub fn push_notice(&mut self, notice: &Notice) {
        let Notice {
            group,
            from,
            to,
            saying,
        } = notice;
        let kind = match saying {
            Saying::Contact { .. } => CONTACT,
            Saying::Gone => GONE,
            Saying::Absent { .. } => ABSENT,
            Saying::Ask { .. } => ASK,
        };
        self.begin((*group, *from, *to), kind);
        match saying {
            Saying::Contact { descriptor } => {
                assert!(
                    descriptor.len() <= DESCRIPTOR_BYTES_MAX,
                    "a descriptor of {} bytes is too large for a frame",
                    descriptor.len()
                );
                put_varint(&mut self.buffer, descriptor.len() as u64);
                self.buffer.extend_from_slice(descriptor);
            }
            Saying::Gone => {}
            Saying::Absent { lowest } => put_varint(&mut self.buffer, lowest.0),
            Saying::Ask { last } => put_entry_id(&mut self.buffer, *last),
        }
    }

    fn begin(&mut self, (group, from, to): (GroupId, ReplicaId, ReplicaId), kind: u8) {
        if self.buffer.is_empty() {
            self.buffer.reserve_exact(self.room);
            self.buffer.extend_from_slice(&[VERSION, 0, 0, 0, 0]);
        }
        self.messages += 1;
        let out = &mut self.buffer;
        put_varint(out, group.0);
        put_varint(out, from.0);
        put_varint(out, to.0);
        out.push(kind);
    }

    /// Returns the current size of the frame in bytes.
    pub fn len(&self) -> usize {
        self.buffer.len() + self.large_bytes
    }

    /// Returns `true` if the frame has neither messages nor notices yet.
    pub fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// Sets whether the frames that are closed from now on report that this node is short of disk space.
    pub fn set_short(&mut self, is_short: bool) {
        self.is_short = is_short;
    }

    /// Closes and returns the frame, and resets the encoder for the next one.
    ///
    /// # Panics
    ///
    /// Panics if the frame is empty.
    pub fn finish(&mut self) -> Frame {
        assert!(self.messages > 0, "a frame holds at least one message");
        let mark = if self.is_short { SHORT_MARK } else { 0 };
        self.buffer[1..HEADER_BYTES].copy_from_slice(&(self.messages | mark).to_le_bytes());
        self.room = self.buffer.len() + FRAME_ROOM_SPARE;
        self.large_bytes = 0;
        self.messages = 0;
        let buffer = Bytes::from(std::mem::take(&mut self.buffer));
        if self.large.is_empty() {
            return Frame::from(vec![buffer]);
        }
        let mut chunks = Vec::with_capacity(2 * self.large.len() + 1);
        let mut from = 0;
        for (at, payload) in self.large.drain(..) {
            if at > from {
                chunks.push(buffer.slice(from..at));
            }
            chunks.push(payload);
            from = at;
        }
        if from < buffer.len() {
            chunks.push(buffer.slice(from..));
        }
        Frame::from(chunks)
    }

    fn put_message(&mut self, envelope: &Envelope) {
        let out = &mut self.buffer;
        match &envelope.message {
            Message::PreVote { last } => put_entry_id(out, *last),
            Message::Vote { last, transfer } => {
                put_entry_id(out, *last);
                out.push(u8::from(*transfer));
            }
            Message::PreVoteReply { granted } | Message::VoteReply { granted } => {
                out.push(u8::from(*granted))
            }
            Message::Append {
                previous,
                entries,
                commit,
                replicated,
            } => {
                put_entry_id(out, *previous);
                put_difference(out, commit.0, previous.index.0);
                put_difference(out, replicated.0, previous.index.0);
                self.put_entries(envelope.term, *previous, entries);
            }
            Message::AppendReply(AppendOutcome::Matched { index }) => put_varint(out, index.0),
            Message::AppendReply(AppendOutcome::Rejected { previous, hint }) => {
                put_varint(out, previous.0);
                put_entry_id(out, *hint);
            }
            Message::Heartbeat {
                commit,
                replicated,
                round,
                rest: _,
            } => {
                put_varint(out, commit.0);
                put_difference(out, replicated.0, commit.0);
                put_varint(out, round.0);
            }
            Message::HeartbeatReply {
                round,
                matched,
                lease_grant,
                rests: _,
            } => {
                put_varint(out, round.0);
                put_varint(out, matched.0);
                put_varint(out, u64::try_from(lease_grant.as_millis()).unwrap_or(ORDINAL_MAX));
            }
            Message::ReadIndex { request } => put_varint(out, *request),
            Message::ReadIndexReply { request, index } => {
                put_varint(out, *request);
                put_varint(out, index.0);
            }
            Message::TimeoutNow => {}
        }
    }

    fn put_entries(&mut self, term: Term, previous: EntryId, entries: &[Entry]) {
        assert!(
            entries.len() <= ENTRIES_MAX,
            "an append of {} entries is too large for a frame",
            entries.len()
        );
        put_varint(&mut self.buffer, entries.len() as u64);
        let mut timestamp = 0;
        let mut index = previous.index;
        for entry in entries {
            index = index.next();
            assert_eq!(entry.id.index, index, "the entries of an append are contiguous");
            put_entry(&mut self.buffer, term, &mut timestamp, entry);
        }
        for entry in entries {
            if let Payload::Command(_, bytes) = &entry.payload {
                self.put_payload(bytes);
            }
        }
    }

    fn put_payload(&mut self, payload: &Bytes) {
        assert!(
            payload.len() <= PAYLOAD_BYTES_MAX,
            "a payload of {} bytes is too large for a frame",
            payload.len()
        );
        if payload.len() < CHUNK_BYTES_MIN {
            self.buffer.extend_from_slice(payload);
        } else {
            self.large.push((self.buffer.len(), payload.clone()));
            self.large_bytes += payload.len();
        }
    }
}

/// Encodes the header of a snapshot stream.
pub(crate) fn encode_address(address: &Address, start: Start) -> Bytes {
    let mut out = vec![VERSION];
    let Address {
        group,
        from,
        to,
        term,
    } = *address;
    for number in [group.0, from.0, to.0, term.0] {
        put_varint(&mut out, number);
    }
    match start {
        Start::Beginning => {}
        Start::Inquiry => out.push(0),
        Start::After(prefix) => {
            out.push(1);
            put_varint(&mut out, prefix.bytes);
            put_varint(&mut out, prefix.checksum.into());
        }
    }
    out.into()
}

pub(crate) fn decode_address(header: &Bytes) -> Result<(Address, Start), DecodeError> {
    let mut reader = Reader::of_version(header)?;
    let address = Address {
        group: GroupId(reader.varint()?),
        from: ReplicaId(reader.varint()?),
        to: ReplicaId(reader.varint()?),
        term: Term(reader.ordinal("term")?),
    };
    if reader.remaining() == 0 {
        return Ok((address, Start::Beginning));
    }
    let start = match reader.byte()? {
        0 => Start::Inquiry,
        1 => Start::After(Prefix {
            bytes: reader.varint()?,
            checksum: u32::try_from(reader.varint()?).map_err(|_| DecodeError::Range("checksum"))?,
        }),
        flag => return Err(DecodeError::Flag(flag)),
    };
    reader.end().map(|()| (address, start))
}

/// Encodes the first piece of a snapshot stream, or returns an error if it exceeds `HEAD_BYTES_MAX`.
pub(crate) fn encode_head(head: &SnapshotHead) -> Result<Bytes, String> {
    let mut out = vec![VERSION];
    put_entry_id(&mut out, head.snapshot);
    put_membership(&mut out, &head.membership);
    out.extend_from_slice(&head.descriptor);
    match out.len() {
        0..=HEAD_BYTES_MAX => Ok(out.into()),
        bytes => Err(format!("the snapshot's head is too large: {bytes} bytes")),
    }
}

pub(crate) fn decode_head(piece: &Bytes) -> Result<SnapshotHead, DecodeError> {
    let mut reader = Reader::of_version(piece)?;
    Ok(SnapshotHead {
        snapshot: reader.entry_id()?,
        membership: reader.membership()?,
        descriptor: Bytes::copy_from_slice(reader.rest),
    })
}

/// Encodes a log index as eight little-endian bytes, for the response to a snapshot or to a checkpoint
/// request.
pub(crate) fn encode_position(position: Index) -> Bytes {
    Bytes::copy_from_slice(&position.0.to_le_bytes())
}

pub(crate) fn decode_position(answer: &[u8]) -> Option<Index> {
    let number = u64::from_le_bytes(answer.try_into().ok()?);
    (number <= ORDINAL_MAX).then_some(Index(number))
}

/// Decodes a frame. Payloads are slices either of `frame` or of one copy per append, as the module
/// documentation explains.
///
/// # Errors
///
/// Returns an error if the frame has another version, is malformed, or exceeds a limit.
pub fn decode(frame: &Bytes) -> Result<Contents, DecodeError> {
    if frame.len() > FRAME_BYTES_MAX {
        return Err(DecodeError::TooMany("bytes"));
    }
    let mut reader = Reader::of_version(frame)?;
    let mark = u32::from_le_bytes(reader.array()?);
    if mark == NODE_HEARTBEAT_MARK {
        let heartbeat = Some(Box::new(reader.heartbeat()?));
        return reader.end().map(|()| Contents {
            heartbeat,
            ..Contents::default()
        });
    }
    if mark == COMMITS_MARK {
        return reader.commits().map(|messages| Contents {
            messages,
            ..Contents::default()
        });
    }
    let count = u64::from(mark & !SHORT_MARK);
    let count = reader.capped(count, MESSAGES_MAX, MESSAGE_BYTES_MIN, "messages")?;
    let mut contents = Contents {
        messages: Vec::with_capacity(count),
        notices: Vec::new(),
        is_short: mark & SHORT_MARK > 0,
        heartbeat: None,
    };
    for _ in 0..count {
        reader.part(&mut contents)?;
    }
    reader.end().map(|()| contents)
}

/// The reason why a frame cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The frame has a version that this build does not read.
    #[error("the frame has version {0}, but this build reads only version {VERSION}")]
    Version(u8),
    /// The frame ends in the middle of a field or a payload.
    #[error("the frame is truncated")]
    Truncated,
    /// A varint has more than 64 bits, or has redundant zero bytes at its end.
    #[error("malformed varint")]
    Varint,
    /// A flag is neither 0 nor 1.
    #[error("flag {0} is neither 0 nor 1")]
    Flag(u8),
    /// A message or an entry has a kind that does not exist in this version.
    #[error("unknown message or entry kind {0}")]
    Kind(u8),
    /// The named field has a value outside its valid range.
    #[error("{0} out of range")]
    Range(&'static str),
    /// The count of the named items exceeds its limit, or exceeds what the remaining bytes can hold.
    #[error("too many {0}")]
    TooMany(&'static str),
    /// There are extra bytes after the last message.
    #[error("unexpected bytes after the last message")]
    Trailing,
}

/// A cursor over a frame that checks every read against the frame's end.
struct Reader<'a> {
    frame: &'a Bytes,
    /// The unread end of the frame.
    rest: &'a [u8],
    /// The payload lengths of the append that is being decoded. The allocation is reused for each append.
    lengths: Vec<usize>,
}

impl<'a> Reader<'a> {
    /// Checks the version byte of `frame`, and returns a reader that is positioned after it.
    fn of_version(frame: &'a Bytes) -> Result<Reader<'a>, DecodeError> {
        let mut reader = Reader {
            frame,
            rest: frame,
            lengths: Vec::new(),
        };
        match reader.byte()? {
            VERSION => Ok(reader),
            version => Err(DecodeError::Version(version)),
        }
    }

    fn end(&self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            _ => Err(DecodeError::Trailing),
        }
    }

    fn heartbeat(&mut self) -> Result<NodeHeartbeat, DecodeError> {
        let incarnation = self.varint()?;
        let breaks = self.ordinal("breaks")?;
        let number = self.ordinal("beat")?;
        let heard = if self.flag()? {
            Some((self.varint()?, self.ordinal("beat")?))
        } else {
            None
        };
        Ok(NodeHeartbeat {
            incarnation,
            breaks,
            number,
            heard,
        })
    }

    /// Reads one message or notice, and adds it to `contents`.
    fn part(&mut self, contents: &mut Contents) -> Result<(), DecodeError> {
        let group = GroupId(self.varint()?);
        let from = ReplicaId(self.varint()?);
        let to = ReplicaId(self.varint()?);
        let kind = self.byte()?;
        if let Some(saying) = self.saying(kind)? {
            in_range(from.0.max(to.0), "replica")?;
            contents.notices.push(Notice {
                group,
                from,
                to,
                saying,
            });
            return Ok(());
        }
        let term = Term(self.ordinal("term")?);
        let message = self.message(kind, term)?;
        let envelope = Envelope {
            from,
            to,
            term,
            message,
        };
        contents.messages.push(GroupMessage { group, envelope });
        Ok(())
    }

    /// Reads the fields of a notice of this `kind`. Returns `None` if `kind` does not denote a notice.
    fn saying(&mut self, kind: u8) -> Result<Option<Saying>, DecodeError> {
        Ok(match kind {
            CONTACT => Some(Saying::Contact {
                descriptor: self.descriptor()?,
            }),
            GONE => Some(Saying::Gone),
            ABSENT => Some(Saying::Absent {
                lowest: ReplicaId(self.ordinal("lowest")?),
            }),
            ASK => Some(Saying::Ask {
                last: self.entry_id()?,
            }),
            _ => None,
        })
    }

    /// Reads a descriptor. It is copied because it outlives its frame.
    fn descriptor(&mut self) -> Result<Bytes, DecodeError> {
        let length = self.varint()?;
        let length = self.capped(length, DESCRIPTOR_BYTES_MAX, 1, "descriptor bytes")?;
        self.take(length).map(Bytes::copy_from_slice)
    }

    fn message(&mut self, kind: u8, term: Term) -> Result<Message, DecodeError> {
        Ok(match kind {
            PRE_VOTE => Message::PreVote {
                last: self.entry_id()?,
            },
            PRE_VOTE_REPLY => Message::PreVoteReply {
                granted: self.flag()?,
            },
            VOTE => Message::Vote {
                last: self.entry_id()?,
                transfer: self.flag()?,
            },
            VOTE_REPLY => Message::VoteReply {
                granted: self.flag()?,
            },
            APPEND => self.append(term)?,
            APPEND_MATCHED => Message::AppendReply(AppendOutcome::Matched { index: self.index()? }),
            APPEND_REJECTED => Message::AppendReply(AppendOutcome::Rejected {
                previous: self.index()?,
                hint: self.entry_id()?,
            }),
            HEARTBEAT | HEARTBEAT_REST => {
                let commit = self.index()?;
                Message::Heartbeat {
                    commit,
                    replicated: self.index_near(commit)?,
                    round: Round(self.ordinal("round")?),
                    rest: kind == HEARTBEAT_REST,
                }
            }
            HEARTBEAT_REPLY | HEARTBEAT_REPLY_RESTS => Message::HeartbeatReply {
                round: Round(self.ordinal("round")?),
                matched: self.index()?,
                lease_grant: Duration::from_millis(self.ordinal("pledge")?),
                rests: kind == HEARTBEAT_REPLY_RESTS,
            },
            READ_INDEX => Message::ReadIndex {
                request: self.varint()?,
            },
            READ_INDEX_REPLY => Message::ReadIndexReply {
                request: self.varint()?,
                index: self.index()?,
            },
            TIMEOUT_NOW => Message::TimeoutNow,
            _ => return Err(DecodeError::Kind(kind)),
        })
    }

    fn append(&mut self, term: Term) -> Result<Message, DecodeError> {
        let previous = self.entry_id()?;
        let commit = self.index_near(previous.index)?;
        let replicated = self.index_near(previous.index)?;
        let mut entries = self.entries(term, previous)?;
        self.fill_payloads(&mut entries)?;
        Ok(Message::Append {
            previous,
            entries: entries.into(),
            commit,
            replicated,
        })
    }

    /// Reads the entries of an append, and stores their payload lengths in `lengths`. The payloads stay empty
    /// until `fill_payloads` is called.
    fn entries(&mut self, term: Term, previous: EntryId) -> Result<Vec<Entry>, DecodeError> {
        let count = self.varint()?;
        let count = self.capped(count, ENTRIES_MAX, ENTRY_BYTES_MIN, "entries")?;
        self.lengths.clear();
        self.lengths.reserve(count);
        let mut entries = Vec::with_capacity(count);
        let mut timestamp = 0;
        let mut index = previous.index;
        for _ in 0..count {
            index = index.next();
            let kind = self.byte()?;
            let behind = self.varint()?;
            let term = Term(term.0.checked_sub(behind).ok_or(DecodeError::Range("term"))?);
            let payload = self.entry_payload(kind, &mut timestamp)?;
            let id = EntryId { term, index };
            entries.push(Entry { id, payload });
        }
        Ok(entries)
    }

    fn entry_payload(&mut self, kind: u8, timestamp: &mut u64) -> Result<Payload, DecodeError> {
        Ok(match kind {
            ENTRY_NOOP => Payload::Noop(self.timestamp(timestamp)?),
            ENTRY_COMMAND => {
                let timestamp = self.timestamp(timestamp)?;
                let length = self.varint()?;
                let length = self.capped(length, PAYLOAD_BYTES_MAX, 1, "payload bytes")?;
                self.lengths.push(length);
                Payload::Command(timestamp, Bytes::new())
            }
            ENTRY_MEMBERSHIP => Payload::Membership(Box::new(self.membership()?)),
            _ => return Err(DecodeError::Kind(kind)),
        })
    }

    fn timestamp(&mut self, before: &mut u64) -> Result<Timestamp, DecodeError> {
        *before = self.difference(*before)?;
        Ok(Timestamp(*before))
    }

    fn fill_payloads(&mut self, entries: &mut [Entry]) -> Result<(), DecodeError> {
        // The sum cannot overflow, because it is at most ENTRIES_MAX * PAYLOAD_BYTES_MAX = 2^40.
        let total: usize = self.lengths.iter().sum();
        let mut block = self.block(total)?;
        let mut lengths = self.lengths.iter();
        for entry in entries {
            if let Payload::Command(_, bytes) = &mut entry.payload {
                let length = *lengths.next().expect("entries() left one length per command");
                *bytes = block.split_to(length);
            }
        }
        Ok(())
    }

    /// Reads the next `length` bytes as a slice of the frame, or as a copy if a slice would pin too much
    /// memory.
    fn block(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        let block = self.take(length)?;
        let pins = self.frame.len() <= PIN_FRAME_BYTES_MAX || length * PIN_PARTS_MAX >= self.frame.len();
        Ok(if pins {
            self.frame.slice_ref(block)
        } else {
            Bytes::copy_from_slice(block)
        })
    }

    fn membership(&mut self) -> Result<Membership, DecodeError> {
        let voters = self.replicas()?;
        let outgoing = self.replicas()?;
        let learners = self.replicas()?;
        let count = self.varint()?;
        let count = self.capped(count, MEMBERS_MAX, 2, "members")?;
        let mut nodes = std::collections::BTreeMap::new();
        for _ in 0..count {
            nodes.insert(ReplicaId(self.varint()?), NodeId(self.varint()?));
        }
        let named = voters.iter().chain(&outgoing).chain(&learners);
        let named: BTreeSet<ReplicaId> = named.copied().collect();
        if nodes.len() != count || !named.iter().eq(nodes.keys()) {
            return Err(DecodeError::Range("membership"));
        }
        Ok(Membership {
            voters,
            outgoing,
            learners,
            nodes,
        })
    }

    fn replicas(&mut self) -> Result<BTreeSet<ReplicaId>, DecodeError> {
        let count = self.varint()?;
        let count = self.capped(count, MEMBERS_MAX, 1, "members")?;
        (0..count).map(|_| Ok(ReplicaId(self.varint()?))).collect()
    }

    fn entry_id(&mut self) -> Result<EntryId, DecodeError> {
        let index = self.index()?;
        let term = Term(self.ordinal("term")?);
        Ok(EntryId { term, index })
    }

    fn index(&mut self) -> Result<Index, DecodeError> {
        self.ordinal("index").map(Index)
    }

    fn index_near(&mut self, from: Index) -> Result<Index, DecodeError> {
        let index = self.difference(from.0)?;
        in_range(index, "index").map(Index)
    }

    /// Reads a counter such as an index or a term, and checks that it is small enough for later additions not
    /// to overflow.
    fn ordinal(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        in_range(self.varint()?, what)
    }

    fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::Flag(other)),
        }
    }

    fn difference(&mut self, from: u64) -> Result<u64, DecodeError> {
        let zigzag = self.varint()?;
        Ok(from.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg()))
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, DecodeError> {
        if let [byte @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok(u64::from(*byte));
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for shift in (0..).step_by(7) {
            let byte = self.byte()?;
            if shift == 63 && byte > 1 || shift > 0 && byte == 0 {
                return Err(DecodeError::Varint);
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok(value)
    }

    fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(*array)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        self.rest.split_off(..length).ok_or(DecodeError::Truncated)
    }

    /// Checks that `count` is at most `max`, and that the remaining bytes can hold that many items of `each`
    /// bytes. It is then safe to allocate for `count` items.
    fn capped(&self, count: u64, max: usize, each: usize, what: &'static str) -> Result<usize, DecodeError> {
        match usize::try_from(count) {
            Ok(count) if count <= max && count <= self.remaining() / each => Ok(count),
            _ => Err(DecodeError::TooMany(what)),
        }
    }

    fn remaining(&self) -> usize {
        self.rest.len()
    }
}

fn in_range(number: u64, what: &'static str) -> Result<u64, DecodeError> {
    if number <= ORDINAL_MAX {
        Ok(number)
    } else {
        Err(DecodeError::Range(what))
    }
}

fn kind_of(message: &Message) -> u8 {
    match message {
        Message::PreVote { .. } => PRE_VOTE,
        Message::PreVoteReply { .. } => PRE_VOTE_REPLY,
        Message::Vote { .. } => VOTE,
        Message::VoteReply { .. } => VOTE_REPLY,
        Message::Append { .. } => APPEND,
        Message::AppendReply(AppendOutcome::Matched { .. }) => APPEND_MATCHED,
        Message::AppendReply(AppendOutcome::Rejected { .. }) => APPEND_REJECTED,
        Message::Heartbeat { rest: true, .. } => HEARTBEAT_REST,
        Message::Heartbeat { .. } => HEARTBEAT,
        Message::HeartbeatReply { rests: true, .. } => HEARTBEAT_REPLY_RESTS,
        Message::HeartbeatReply { .. } => HEARTBEAT_REPLY,
        Message::TimeoutNow => TIMEOUT_NOW,
        Message::ReadIndex { .. } => READ_INDEX,
        Message::ReadIndexReply { .. } => READ_INDEX_REPLY,
    }
}

/// Encodes an entry without its command bytes. `timestamp` holds the previous entry's timestamp, and is
/// updated to this entry's.
fn put_entry(out: &mut Vec<u8>, message_term: Term, timestamp: &mut u64, entry: &Entry) {
    let behind = message_term.0.checked_sub(entry.id.term.0);
    let behind = behind.expect("no leader sends an entry of a later term than its own");
    let (kind, own) = match &entry.payload {
        Payload::Noop(own) => (ENTRY_NOOP, Some(own)),
        Payload::Command(own, _) => (ENTRY_COMMAND, Some(own)),
        Payload::Membership(_) => (ENTRY_MEMBERSHIP, None),
    };
    out.push(kind);
    put_varint(out, behind);
    if let Some(own) = own {
        put_difference(out, own.0, *timestamp);
        *timestamp = own.0;
    }
    match &entry.payload {
        Payload::Noop(_) => {}
        Payload::Command(_, bytes) => put_varint(out, bytes.len() as u64),
        Payload::Membership(membership) => put_membership(out, membership),
    }
}

fn put_membership(out: &mut Vec<u8>, membership: &Membership) {
    assert!(
        membership.nodes.len() <= MEMBERS_MAX,
        "a membership of {} replicas is too large for a frame",
        membership.nodes.len()
    );
    for replicas in [&membership.voters, &membership.outgoing, &membership.learners] {
        put_varint(out, replicas.len() as u64);
        for replica in replicas {
            put_varint(out, replica.0);
        }
    }
    put_varint(out, membership.nodes.len() as u64);
    for (replica, node) in &membership.nodes {
        put_varint(out, replica.0);
        put_varint(out, node.0);
    }
}

fn put_entry_id(out: &mut Vec<u8>, id: EntryId) {
    put_varint(out, id.index.0);
    put_varint(out, id.term.0);
}

/// Encodes `value - from` as a zigzag varint. The subtraction wraps, so any two numbers can be encoded.
fn put_difference(out: &mut Vec<u8>, value: u64, from: u64) {
    let difference = value.wrapping_sub(from);
    let sign = (difference >> 63).wrapping_neg();
    put_varint(out, (difference << 1) ^ sign);
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// The largest index, term or round that the decoder accepts. No real log comes near it.
pub(crate) const ORDINAL_MAX: u64 = 1 << 60;
const HEADER_BYTES: usize = 5;
/// The bit in a frame's message count that reports that the sender is short of disk space.
const SHORT_MARK: u32 = 1 << 31;
/// The value that replaces the message count in a frame that holds a node heartbeat.
const NODE_HEARTBEAT_MARK: u32 = 1 << 30;
/// The value that replaces the message count in a frame that holds a list of commits.
const COMMITS_MARK: u32 = NODE_HEARTBEAT_MARK + 1;
const _: () = assert!(MESSAGES_MAX < NODE_HEARTBEAT_MARK as usize);
const _: () = assert!(
    raft_core::MEMBERS_MAX <= MEMBERS_MAX,
    "what raft-core appends must fit into a frame"
);
/// The size of the smallest message, a `Gone` notice, which has one byte each for its group, sender, receiver
/// and kind.
const MESSAGE_BYTES_MIN: usize = 4;
/// The size of the smallest entry, which has one byte each for its kind, term and timestamp.
const ENTRY_BYTES_MIN: usize = 3;

const PRE_VOTE: u8 = 1;
const PRE_VOTE_REPLY: u8 = 2;
const VOTE: u8 = 3;
const VOTE_REPLY: u8 = 4;
const APPEND: u8 = 5;
const APPEND_MATCHED: u8 = 6;
const APPEND_REJECTED: u8 = 7;
const HEARTBEAT: u8 = 8;
const HEARTBEAT_REPLY: u8 = 9;
const TIMEOUT_NOW: u8 = 10;
const READ_INDEX: u8 = 11;
const READ_INDEX_REPLY: u8 = 12;
/// The variants of `HEARTBEAT` and `HEARTBEAT_REPLY` that also signal that the group may quiesce.
const HEARTBEAT_REST: u8 = 13;
const HEARTBEAT_REPLY_RESTS: u8 = 14;
const CONTACT: u8 = 32;
const GONE: u8 = 33;
const ABSENT: u8 = 34;
const ASK: u8 = 35;

const ENTRY_NOOP: u8 = 0;
const ENTRY_COMMAND: u8 = 1;
const ENTRY_MEMBERSHIP: u8 = 2;
