//! The frames that a network carries, and the lanes on which they travel.

use super::Contents;
use bytes::Bytes;

/// The stream of a link on which a frame travels. Frames on one lane arrive in order while the link stays up.
/// There is no order across lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The lane for votes, heartbeats and all replies, which are small and take priority over entries.
    Control,
    /// The lane for all appends. Empty appends use it too, because appends must not overtake each other.
    Entries,
}

/// A batch of messages for one node. Its bytes are the concatenation of its chunks, which lets large payloads
/// be sent without being copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    /// The encoded bytes of the frame, in order.
    pub chunks: Vec<Bytes>,
    /// The unencoded messages, which replace `chunks` on an in-process network. See
    /// [`RaftNetwork::is_in_process`](crate::RaftNetwork::is_in_process).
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
    /// Returns the total size of the chunks in bytes.
    pub fn len(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// Returns the frame as one contiguous buffer. This copies the bytes unless there is only one chunk.
    pub fn to_bytes(&self) -> Bytes {
        match self.chunks.as_slice() {
            [only] => only.clone(),
            chunks => Bytes::from(chunks.concat()),
        }
    }

    /// Returns `true` if the frame has no encoded bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
