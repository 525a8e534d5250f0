//! Selects the state machine for a group. The meta group has its own, and all other groups store user keys.
//!
//! Both state machines keep the group clock in the same row, so a timestamp has the same meaning in each.

use bytes::Bytes;
use flotilla_kv::txn::Place;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::{self as kv, RangeStats, Span, State};
use flotilla_meta as meta;
use multiraft::{GroupId, Stamp};

/// A batch of one group's entries that is being applied.
pub(super) enum Batch<'s, S: State + ?Sized> {
    Keys(kv::Applier<'s, S>),
    Meta(meta::Applier<'s, S>),
}

impl<'s, S: State + ?Sized> Batch<'s, S> {
    /// Begins a batch in the state machine that `group` uses.
    pub(super) fn begin(group: GroupId, rows: &'s mut S, span: Span<'s>) -> Self {
        match group {
            GroupId::META => Batch::Meta(meta::Applier::begin(rows)),
            _ => Batch::Keys(kv::Applier::begin_within(rows, span)),
        }
    }

    /// Applies an entry with a command, and returns the encoded answer.
    pub(super) fn command(&mut self, locks: &mut Locks, place: Place, stamp: Stamp, payload: &[u8]) -> Bytes {
        match self {
            Batch::Keys(applier) => applier.command_with(locks, place, stamp, payload),
            Batch::Meta(applier) => applier.command(stamp, payload),
        }
    }

    /// Applies the timestamp of an entry that has no command.
    pub(super) fn stamp(&mut self, stamp: Stamp) {
        match self {
            Batch::Keys(applier) => applier.stamp(stamp),
            Batch::Meta(applier) => applier.stamp(stamp),
        }
    }

    /// Returns the keys whose collections the batch has changed or deleted, and forgets them.
    pub(super) fn take_changed_collections(&mut self) -> Vec<Bytes> {
        match self {
            Batch::Keys(applier) => std::mem::take(&mut applier.changed_collections),
            Batch::Meta(_) => Vec::new(),
        }
    }

    /// Finishes the batch, and returns the range's statistics. They are empty for the meta group.
    pub(super) fn finish(self) -> RangeStats {
        match self {
            Batch::Keys(applier) => applier.finish(),
            Batch::Meta(applier) => {
                applier.finish();
                RangeStats {
                    next_expiry: None,
                    bytes: None,
                    row_bytes: 0,
                    steps: 0,
                    last_change: 0,
                    largest_change: 0,
                    is_fenced: false,
                    feeds: None,
                }
            }
        }
    }
}
