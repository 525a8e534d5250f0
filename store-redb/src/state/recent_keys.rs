//! Remembers which keys were recently looked up in the runs, so that only keys that recur become hot rows.
//!
//! Each key has one cell, which holds a fingerprint and the time of its first lookup. Other keys overwrite
//! the cell, so a key is remembered for about as many lookups as there are cells. Time is measured in *ticks*
//! of several lookups. A lookup that follows the first one within a tick does not count, because one request
//! may read a key several times.
//!
//! The hash has no secret, so that a simulation is deterministic. Keys that collide only change which rows
//! are cached.

use crate::format::slot::Slot;
use crate::runs::hash_of;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

/// The size of the cache for which there is one cell. The cache can hold about one typical row in this space.
const CACHE_BYTES_PER_CELL: usize = 512;
/// The largest number of cells, which take a millisecond or two to allocate.
const CELLS_MAX: usize = 2 << 20;
/// The number of ticks that pass during as many lookups as there are cells. A cell stores its tick in one
/// byte.
const TICKS: u64 = 256;

/// A lossy set of the stored keys that were looked up recently, for all workers.
#[derive(Debug)]
pub(crate) struct RecentKeys {
    /// The cells, which are allocated at their first use.
    cells: OnceLock<Box<[AtomicU16]>>,
    cell_count: usize,
    lookups: AtomicU64,
}

impl RecentKeys {
    pub(crate) fn new(cache_bytes: usize) -> RecentKeys {
        RecentKeys {
            cells: OnceLock::new(),
            cell_count: (cache_bytes / CACHE_BYTES_PER_CELL).clamp(1, CELLS_MAX),
            lookups: AtomicU64::new(0),
        }
    }

    /// Returns the memory that the cells take once they are allocated.
    pub(crate) fn bytes(&self) -> usize {
        self.cell_count * size_of::<AtomicU16>()
    }

    /// Returns the approximate number of lookups for which a key is remembered.
    pub(crate) fn window(&self) -> u64 {
        self.cell_count as u64
    }

    /// Records a lookup of a key. Returns `true` if the key recurs.
    pub(crate) fn note(&self, slot: Slot, key: &[u8]) -> bool {
        // Losing a count does no harm, so this needs no atomic addition.
        let lookups = self.lookups.load(Ordering::Relaxed);
        self.lookups.store(lookups + 1, Ordering::Relaxed);
        let hash = hash_of(&slot.lookup_key(key));
        let allocate = || (0..self.cell_count).map(|_| AtomicU16::new(0)).collect();
        let cell = &self.cells.get_or_init(allocate)[(hash % self.window()) as usize];
        let tick = (lookups / self.window().div_ceil(TICKS)) as u8;
        // An unused cell has the fingerprint 0.
        let fingerprint = hash.to_be_bytes()[0].max(1);
        let [known, first_tick] = cell.load(Ordering::Relaxed).to_be_bytes();
        if known == fingerprint {
            // A difference of 1 may be a single lookup across the border of two ticks.
            let recurs = tick.wrapping_sub(first_tick) > 1;
            if recurs {
                cell.store(0, Ordering::Relaxed);
            }
            return recurs;
        }
        // A quarter of the lookups leave another key in place. Otherwise two keys that share a cell and are
        // read in turn would never be admitted.
        let yields = known != 0 && hash_of(&lookups.to_le_bytes()).is_multiple_of(4);
        if !yields {
            cell.store(u16::from_be_bytes([fingerprint, tick]), Ordering::Relaxed);
        }
        false
    }
}
