//! Tracks the disk loads that a group's committed entries wait for, and sizes the batches in which they are
//! applied. `worker::applying` describes the whole mechanism.

use crate::limits::{
    BATCH_BYTES_SOFT, BATCH_ENTRIES_MAX, BATCH_ENTRIES_MIN, LOAD_ROUNDS_MAX, LONG_ENTRIES_MIN,
    PREFETCHED_WRITES, UNAPPLIED_BYTES_MAX,
};
use crate::machine::LoadId;
use crate::types::{Entry, Index};
use raft_core::Replica;

/// The disk loads that the committed entries of one group need before they can be applied.
#[derive(Debug)]
pub(crate) struct GroupLoads {
    /// The disk load that must complete before the replica passes more committed entries to the worker.
    pub(crate) awaited: Option<LoadId>,
    /// Whether the state machine holds the group, because its next entry is long.
    pub(crate) is_held: bool,
    /// The index of the last entry in the most recent batch that had to wait for a disk load, or 0 if that
    /// batch has ended early.
    batch_end: Index,
    /// The number of times that the current batch of committed entries has waited for a disk load.
    pub(crate) rounds: u8,
    /// The number of times that `BATCH_ENTRIES_MAX` is halved to get this group's batch size.
    halvings: u32,
    /// The number of upcoming log writes for whose entries the worker starts disk loads before they are
    /// committed. It counts down while those entries need no load, and is reset when one does.
    pub(crate) prefetches: u8,
}

impl GroupLoads {
    /// The state of a group that has not needed a load recently.
    pub(crate) const IDLE: GroupLoads = GroupLoads {
        awaited: None,
        is_held: false,
        batch_end: Index(0),
        rounds: 0,
        halvings: 0,
        prefetches: 0,
    };

    /// Returns `true` if this state behaves like [`Self::IDLE`]. `batch_end` is applied once `rounds` is 0.
    pub(crate) fn is_idle(&self) -> bool {
        self.awaited.is_none()
            && !self.is_held
            && self.rounds == 0
            && self.halvings == 0
            && self.prefetches == 0
    }

    /// Returns `true` while the group's committed entries wait for a load.
    pub(crate) fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Returns `true` if the group is held or has needed disk loads recently, and has too many unapplied bytes to
    /// accept more entries.
    pub(crate) fn is_backlogged(&self, replica: &Replica) -> bool {
        (self.is_held || self.prefetches > 0) && replica.unapplied_bytes() > UNAPPLIED_BYTES_MAX
    }

    /// Returns the next batch of entries to apply. This is the batch that waited for a disk load, if there is
    /// one, or else the first entries of `committed`, which must not be empty.
    pub(crate) fn batch<'e>(&mut self, committed: &'e [Entry]) -> &'e [Entry] {
        if committed[0].id.index > self.batch_end {
            self.halvings = match std::mem::take(&mut self.rounds) {
                0 | 1 => self.halvings.saturating_sub(1),
                2 => self.halvings,
                _ => (self.halvings + 2).min((BATCH_ENTRIES_MAX / BATCH_ENTRIES_MIN).ilog2()),
            };
            return within_bytes(&committed[..committed.len().min(self.batch_entries() as usize)]);
        }
        match self.rounds {
            LOAD_ROUNDS_MAX => &committed[..1],
            _ => &committed[..committed.partition_point(|entry| entry.id.index <= self.batch_end)],
        }
    }

    /// Returns `true` if `committed` is so short that the worker need not check its time while it applies it.
    pub(crate) fn is_one_batch(&self, committed: &[Entry]) -> bool {
        committed.len() <= BATCH_ENTRIES_MIN as usize
            && self.rounds < LOAD_ROUNDS_MAX
            && committed.iter().map(Entry::cost).sum::<usize>() < BATCH_BYTES_SOFT
    }

    pub(crate) fn batch_entries(&self) -> u32 {
        BATCH_ENTRIES_MAX >> self.halvings
    }

    /// Records that the state machine has ended the batch early. The remaining entries begin a new batch, so that
    /// the rounds of the applied entries do not count against them.
    pub(crate) fn end_batch(&mut self) {
        self.batch_end = Index(0);
    }

    /// Records that `batch` waits for `load`.
    pub(crate) fn defer(&mut self, batch: &[Entry], load: LoadId) {
        self.awaited = Some(load);
        self.batch_end = batch.last().expect("batches are not empty").id.index;
        self.rounds += 1;
        self.prefetches = PREFETCHED_WRITES;
    }
}

/// Shortens `batch` to `BATCH_BYTES_SOFT`, but not below `LONG_ENTRIES_MIN` entries.
fn within_bytes(batch: &[Entry]) -> &[Entry] {
    let mut bytes = 0;
    for (count, entry) in batch.iter().enumerate() {
        if bytes >= BATCH_BYTES_SOFT && count >= LONG_ENTRIES_MIN {
            return &batch[..count];
        }
        bytes += entry.cost();
    }
    batch
}
