//! Tracks the committed entries that a quiescent follower has chosen not to apply yet. `worker::backlogs` describes the
//! whole mechanism.

/// The deferred entries of one group.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// The size of the entries, as `Entry::cost` counts it.
    pub(crate) bytes: u32,
    /// Whether the group is in the worker's queue of backlogs. It stays there if its backlog ends early.
    pub(crate) is_queued: bool,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}
