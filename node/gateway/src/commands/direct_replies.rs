//! The buffer for the replies to direct reads (`direct.rs`). They may have to wait for their confirmation
//! (`connection/session/held_reads.rs`).

use bytes::BytesMut;
use flotilla_router::service::DirectReads;

/// The replies to the commands that a connection has answered on its own thread, and has not released.
#[derive(Default)]
pub(crate) struct DirectReplies {
    pub(crate) bytes: BytesMut,
    pub(crate) reads: DirectReads,
    /// The numbers of keys that GET and MGET have not found, and have found.
    pub(crate) lookups: [u64; 2],
    /// The size of the answers for the current command, in bytes. Its reply may be much shorter.
    pub(crate) answer_bytes: usize,
    /// Whether the current command may add its reply.
    pub(crate) is_open: bool,
}
