//! The frames that a network carries, and the lanes on which they travel.

use super::Contents;
use bytes::Bytes;

/// Which stream of a link a frame travels on. FIFO within a lane while the link lives; no order across lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Votes, heartbeats, every reply: small, ahead of entries.
    Control,
    /// Appends, the empty ones too: they must not overtake each other.
    Entries,
}

/// A frame: the concatenation of these chunks (large payloads stay their own chunk, uncopied).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    /// In order.
    pub chunks: Vec<Bytes>,
    /// What it says, instead of bytes, if the network asked for that: see [`RaftNetwork::is_in_process`].
    pub contents: Contents,
}

impl From<Vec<Bytes>> for Frame {
    fn from(chunks: Vec<Bytes>) -> Frame {
        Frame {
            chunks,
            contents: Contents::default(),
        }
    }
}

impl Frame {
    /// Total bytes.
    pub fn len(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// The frame as one run of bytes: copied, unless it is a single chunk.
    pub fn to_bytes(&self) -> Bytes {
        match self.chunks.as_slice() {
            [only] => only.clone(),
            chunks => Bytes::from(chunks.concat()),
        }
    }

    /// True for a frame without bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
