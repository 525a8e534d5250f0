//! Tracks the disk loads that a group's committed entries wait for, and sizes the batches in which they are
//! applied. `worker::applying` describes the whole mechanism.

use crate::limits::{
    BATCH_ENTRIES_MAX, BATCH_ENTRIES_MIN, LOAD_ROUNDS_MAX, PREFETCHED_WRITES, UNAPPLIED_BYTES_MAX,
};
use crate::machine::LoadId;
use crate::types::{Entry, Index};
use raft_core::Replica;

/// The disk loads that the committed entries of one group need before they can be applied.
#[derive(Debug, Default)]
pub(crate) struct GroupLoads {
    /// The load that must complete before the replica hands out more committed entries.
    pub(crate) awaited: Option<LoadId>,
    /// The index of the last entry in the most recently deferred batch.
    batch_end: Index,
    /// The number of times that the deferred batch has waited for a load.
    pub(crate) rounds: u8,
    /// The number of times that `BATCH_ENTRIES_MAX` is halved to get this group's batch size.
    halvings: u32,
    /// The number of further log writes that are prefetched if none of them needs a load.
    pub(crate) prefetches: u8,
}

impl GroupLoads {
    /// Returns `true` while the group's committed entries wait for a load.
    pub(crate) fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Returns `true` if the group has needed loads recently and is too far behind to take more entries.
    pub(crate) fn is_backlogged(&self, replica: &Replica) -> bool {
        self.prefetches > 0 && replica.unapplied_bytes() > UNAPPLIED_BYTES_MAX
    }

    /// Returns the entries to try now: those of the batch that was deferred, or else the first ones of
    /// `committed`, which is not empty.
    pub(crate) fn batch<'e>(&mut self, committed: &'e [Entry]) -> &'e [Entry] {
        if committed[0].id.index > self.batch_end {
            self.halvings = match std::mem::take(&mut self.rounds) {
                0 | 1 => self.halvings.saturating_sub(1),
                2 => self.halvings,
                _ => (self.halvings + 2).min((BATCH_ENTRIES_MAX / BATCH_ENTRIES_MIN).ilog2()),
            };
            return &committed[..committed.len().min(self.batch_entries() as usize)];
        }
        match self.rounds {
            LOAD_ROUNDS_MAX => &committed[..1],
            _ => &committed[..committed.partition_point(|entry| entry.id.index <= self.batch_end)],
        }
    }

    pub(crate) fn batch_entries(&self) -> u32 {
        BATCH_ENTRIES_MAX >> self.halvings
    }

    /// Records that `batch` waits for `load`.
    pub(crate) fn defer(&mut self, batch: &[Entry], load: LoadId) {
        self.awaited = Some(load);
        self.batch_end = batch.last().expect("batches are not empty").id.index;
        self.rounds += 1;
        self.prefetches = PREFETCHED_WRITES;
    }
}
