//! One slot of the log's header, and the state's identity row, as bytes. Which slot is written when is `log/file.rs`'s business.

use super::codec::Malformed;
use crate::limits::BLOCK_BYTES;
use crate::options::{ClusterId, Identity, Options};
use multiraft::NodeId;

/// The newest format this version reads, and the one it writes.
pub(crate) const FORMAT: u32 = 3;

const MAGIC: &[u8; 8] = b"FLOTNODE";
const CHECKED: usize = 256;

/// A place in the ring, and the sequence number of the record there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// Bytes from the ring's start.
    pub(crate) offset: u64,
    /// Records are numbered without gaps.
    pub(crate) sequence: u64,
}

/// What a header slot says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// The newer of two valid slots has the larger one.
    pub(crate) version: u64,
    pub(crate) identity: Identity,
    pub(crate) file_uuid: [u8; 16],
    /// Starts every checksum of a record, so that bytes inside a payload can not pass for a record.
    pub(crate) salt: u64,
    /// Zero until the state file is complete for the first time.
    pub(crate) incarnation: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) segments: u32,
    /// Segments filled with zeros; the ring uses only these.
    pub(crate) segments_ready: u32,
    /// Where the ring began when the log was made. Recovery starts here until the first checkpoint; from then
    /// on its place is in redb, where it changes together with what it stands for; see `IdentityRow::tail`.
    pub(crate) first: Position,
    /// Both files were closed, and no start followed.
    pub(crate) is_closed: bool,
}

/// What a slot's bytes turned out to be.
#[derive(Debug)]
pub(crate) enum Slot {
    Valid(Header),
    /// Never written.
    Blank,
    Damaged,
    /// Written by a version with this newer format.
    Newer(u32),
}

impl Header {
    /// Of a new log, which begins at a state's tail.
    pub(crate) fn first(state: &IdentityRow, options: &Options) -> Header {
        let segments = options.ring_bytes / options.segment_bytes;
        Header {
            version: 0,
            identity: state.identity,
            file_uuid: state.file_uuid,
            salt: state.salt,
            incarnation: state.incarnation,
            segment_bytes: options.segment_bytes,
            segments: u32::try_from(segments).expect("Options::check bounds the segments"),
            segments_ready: 0,
            first: Position {
                offset: 0,
                sequence: state.tail.sequence,
            },
            is_closed: state.is_format_1(),
        }
    }

    pub(crate) fn ring_bytes(&self) -> u64 {
        u64::from(self.segments) * self.segment_bytes
    }

    /// What the ring may use so far.
    pub(crate) fn ready_bytes(&self) -> u64 {
        u64::from(self.segments_ready) * self.segment_bytes
    }

    /// A whole block.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(BLOCK_BYTES as usize);
        out.extend_from_slice(&[0; 16]); // filled in when it is sealed
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&self.identity.cluster.0);
        out.extend_from_slice(&self.identity.node.0.to_le_bytes());
        out.extend_from_slice(&self.file_uuid);
        for number in [self.salt, self.incarnation, 0, self.segment_bytes] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.segments.to_le_bytes());
        out.extend_from_slice(&self.segments_ready.to_le_bytes());
        out.extend_from_slice(&self.first.offset.to_le_bytes());
        out.extend_from_slice(&self.first.sequence.to_le_bytes());
        out.push(u8::from(self.is_closed));
        assert!(
            out.len() <= CHECKED,
            "a header outgrew its checksum: {} bytes",
            out.len()
        );
        out.resize(BLOCK_BYTES as usize, 0);
        seal_header(&mut out);
        out
    }
}

/// The length of redb's part of a node file, if this valid slot is of format 1.
pub(crate) fn format_1_state_bytes(block: &[u8]) -> Option<u64> {
    (Fields(&block[8..]).u32() == 1).then(|| Fields(&block[80..]).u64())
}

/// Puts what is fixed, and the checksum, into a block.
pub(crate) fn seal_header(block: &mut [u8]) {
    block[..8].copy_from_slice(MAGIC);
    block[8..12].copy_from_slice(&FORMAT.to_le_bytes());
    let checksum = slot_checksum(block);
    block[12..16].copy_from_slice(&checksum.to_le_bytes());
}

impl Slot {
    /// Reads a block.
    pub(crate) fn decode(block: &[u8]) -> Slot {
        if block.iter().all(|byte| *byte == 0) {
            return Slot::Blank;
        }
        if block.len() < CHECKED || &block[..8] != MAGIC {
            return Slot::Damaged;
        }
        let mut fields = Fields(&block[8..CHECKED]);
        let format = fields.u32();
        if format > FORMAT {
            return Slot::Newer(format);
        }
        if fields.u32() != slot_checksum(block) {
            return Slot::Damaged;
        }
        Slot::Valid(fields.header())
    }
}

/// Checksum over the slot without its checksum field.
fn slot_checksum(block: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&block[..12]);
    hasher.update(&block[16..CHECKED]);
    hasher.finalize()
}

/// Takes fixed-width fields; the caller knows that there are enough.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn array<const N: usize>(&mut self) -> [u8; N] {
        let (taken, rest) = self.0.split_at(N);
        self.0 = rest;
        taken.try_into().expect("split at N")
    }

    fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.array())
    }

    fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.array())
    }

    fn header(&mut self) -> Header {
        Header {
            version: self.u64(),
            identity: Identity {
                cluster: ClusterId(self.array()),
                node: NodeId(self.u64()),
            },
            file_uuid: self.array(),
            salt: self.u64(),
            incarnation: self.u64(),
            segment_bytes: [self.u64(), self.u64()][1], // see `format_1_state_bytes`
            segments: self.u32(),
            segments_ready: self.u32(),
            first: Position {
                offset: self.u64(),
                sequence: self.u64(),
            },
            is_closed: self.array() != [0],
        }
    }
}

/// What the state file says of itself and of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IdentityRow {
    pub(crate) identity: Identity,
    pub(crate) file_uuid: [u8; 16],
    pub(crate) salt: u64,
    pub(crate) incarnation: u64,
    /// Every record before this one is in redb.
    pub(crate) tail: Position,
    /// The rows reflect every record before this one. Between the two, an entry that the rows and the cold table do
    /// not lead up to was replaced later, and the cold table holds the log after that.
    pub(crate) reflected: u64,
    /// Counts our transactions, from 1. Each record of the log names the last one before it, so an older state is known by them.
    pub(crate) commits: u64,
    /// At the last clean stop the log had every record before this one.
    pub(crate) stopped_at: u64,
}

/// Returns `true` if the file with this identity row has the tables of sorted runs, which format 3 added.
pub(crate) fn has_runs(identity_row: &[u8]) -> bool {
    identity_row
        .first_chunk()
        .is_some_and(|format| u32::from_le_bytes(*format) >= 3)
}

impl IdentityRow {
    /// That format counted nothing.
    pub(crate) fn is_format_1(&self) -> bool {
        self.commits == 0
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&self.identity.cluster.0);
        out.extend_from_slice(&self.identity.node.0.to_le_bytes());
        out.extend_from_slice(&self.file_uuid);
        for number in [
            self.salt,
            self.incarnation,
            self.tail.offset,
            self.tail.sequence,
            self.reflected,
            self.commits,
            self.stopped_at,
        ] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out
    }

    /// `Ok(Err(format))`: a newer format.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Result<IdentityRow, u32>, Malformed> {
        const FORMAT_1_LENGTH: usize = 4 + 16 + 8 + 16 + 5 * 8;
        let mut fields = Fields(bytes);
        let format = if bytes.len() >= 4 { fields.u32() } else { 0 };
        if format > FORMAT {
            return Ok(Err(format));
        }
        if bytes.len() != FORMAT_1_LENGTH + if format == 1 { 0 } else { 2 * 8 } {
            return Err(Malformed("the identity row has a wrong length"));
        }
        Ok(Ok(IdentityRow {
            identity: Identity {
                cluster: ClusterId(fields.array()),
                node: NodeId(fields.u64()),
            },
            file_uuid: fields.array(),
            salt: fields.u64(),
            incarnation: fields.u64(),
            tail: Position {
                offset: fields.u64(),
                sequence: fields.u64(),
            },
            reflected: fields.u64(),
            commits: if format == 1 { 0 } else { fields.u64() },
            stopped_at: if format == 1 { 0 } else { fields.u64() },
        }))
    }
}
