//! Selects the state machine for a group. The meta group has its own, and all other groups store user keys.
//!
//! Both state machines keep the group clock in the same row, so a timestamp has the same meaning in each.

use bytes::Bytes;
use flotilla_kv::notices::Notices;
use flotilla_kv::state::Counters;
use flotilla_kv::trial::{CachedState, TrialRows};
use flotilla_kv::txn::Place;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::{self as kv, RangeStats, Span};
use flotilla_meta as meta;
use multiraft::{Entry, GroupId, Index, Timestamp};

/// The way in which a batch reads rows that are not in memory.
#[derive(Clone, Copy)]
pub(super) enum Reads {
    /// The batch waits for the disk.
    Blocking,
    /// The batch ends before the first entry that needs such a row. It must hold only commands of a range.
    CacheOnly,
}

/// The rules and the progress of one pass over a group's entries.
pub(super) struct Pass {
    pub(super) reads: Reads,
    /// The row accesses of the entries that have been applied.
    pub(super) rows: usize,
    rows_soft: usize,
}

impl Pass {
    /// Begins a pass that ends after the entry with which it exceeds `rows_soft` row accesses.
    pub(super) fn new(reads: Reads, rows_soft: usize) -> Pass {
        Pass {
            reads,
            rows: 0,
            rows_soft,
        }
    }

    /// Returns `true` if the pass must apply no further entry.
    pub(super) fn is_full(&self) -> bool {
        self.rows > self.rows_soft
    }
}

/// A copy of the counters that a range's last batch has saved, so that the next batch need not read their row.
///
/// Only entries change that row, so the copy is valid for exactly one index. If an entry takes another path, as a merge
/// or a long entry does, the next batch begins at a later index and reads the row.
pub(super) struct KeptCounters {
    next: Index,
    counters: Counters,
}

impl KeptCounters {
    /// Keeps the `counters` of a batch that has applied the first `applied` of its `entries`.
    pub(super) fn after(entries: &[Entry], applied: usize, counters: Counters) -> Option<KeptCounters> {
        let next = Index(entries.first()?.id.index.0 + applied as u64);
        Some(KeptCounters { next, counters })
    }

    /// Returns the counters if they are valid for a batch of these `entries`.
    pub(super) fn before(self, entries: &[Entry]) -> Option<Counters> {
        (entries.first()?.id.index == self.next).then_some(self.counters)
    }
}

/// A batch of one group's entries that is being applied.
pub(super) enum Batch<'s, 'r, S: CachedState> {
    Keys(kv::Applier<'s, TrialRows<'r, S>>, Reads),
    Meta(meta::Applier<'s, TrialRows<'r, S>>),
}

impl<'s, 'r, S: CachedState> Batch<'s, 'r, S> {
    /// Begins a batch in the state machine that `group` uses. Returns `None` if that misses the cache.
    /// `kept` has the range's current counters, if the caller knows them.
    pub(super) fn begin(
        group: GroupId,
        rows: &'s mut TrialRows<'r, S>,
        span: Span<'s>,
        reads: Reads,
        kept: Option<Counters>,
    ) -> Option<Self> {
        Some(match (group, reads) {
            (GroupId::META, _) => Batch::Meta(meta::Applier::begin(rows)),
            (_, Reads::Blocking) => Batch::Keys(kv::Applier::resume(rows, span, kept), reads),
            (_, Reads::CacheOnly) => Batch::Keys(kv::Applier::try_resume(rows, span, kept)?, reads),
        })
    }

    /// Applies an entry with a command, and returns the encoded answer. Returns `None` if the batch must end before it.
    pub(super) fn command(
        &mut self,
        locks: &mut Locks,
        place: Place,
        timestamp: Timestamp,
        payload: &[u8],
    ) -> Option<Bytes> {
        match self {
            Batch::Keys(applier, Reads::Blocking) => {
                Some(applier.counted_command(locks, place, timestamp, payload))
            }
            Batch::Keys(applier, Reads::CacheOnly) => applier.try_command(locks, timestamp, payload),
            Batch::Meta(applier) => Some(applier.command(timestamp, payload)),
        }
    }

    /// Applies the timestamp of an entry that has no command.
    pub(super) fn timestamp(&mut self, timestamp: Timestamp) {
        match self {
            Batch::Keys(applier, _) => applier.timestamp(timestamp),
            Batch::Meta(applier) => applier.timestamp(timestamp),
        }
    }

    /// Returns how many times the batch has accessed a row. The meta group's rows are not counted.
    pub(super) fn accessed_rows(&self) -> usize {
        match self {
            Batch::Keys(applier, _) => applier.accessed_rows(),
            Batch::Meta(_) => 0,
        }
    }

    /// Makes the batch keep a notice of each change if `is_on` is set.
    pub(super) fn keep_notices(&mut self, is_on: bool) {
        if let Batch::Keys(applier, _) = self {
            applier.notices.is_on = is_on;
        }
    }

    /// Returns the keys whose collections the batch has changed or deleted and its notices, and forgets them.
    pub(super) fn take_changes(&mut self) -> (Vec<Bytes>, Notices) {
        match self {
            Batch::Keys(applier, _) => (
                std::mem::take(&mut applier.changed_collections),
                std::mem::take(&mut applier.notices),
            ),
            Batch::Meta(_) => Default::default(),
        }
    }

    /// Finishes the batch, and returns the range's statistics and its counters. The meta group has empty statistics
    /// and no counters to keep.
    pub(super) fn finish(self) -> (RangeStats, Option<Counters>) {
        match self {
            Batch::Keys(applier, _) => {
                let (stats, counters) = applier.finish_and_keep();
                (stats, Some(counters))
            }
            Batch::Meta(applier) => {
                applier.finish();
                let stats = RangeStats {
                    next_expiry: None,
                    first_deadline: None,
                    first_due: None,
                    bytes: None,
                    keys: 0,
                    row_bytes: 0,
                    steps: 0,
                    last_change: 0,
                    largest_change: 0,
                    is_fenced: false,
                    feeds: None,
                };
                (stats, None)
            }
        }
    }
}
