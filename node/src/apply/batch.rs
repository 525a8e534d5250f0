//! Which state machine a group is: the meta group has one of its own, all others hold keys. Both keep the group's clock in
//! the same row, so a stamp means the same in each.

use crate::kv::{self, RangeStats, Span, State};
use crate::meta;
use bytes::Bytes;
use multiraft::{GroupId, Queried, Stamp};

/// A batch of entries of one group, being applied.
pub(super) enum Batch<'s, S: State + ?Sized> {
    Keys(kv::Applier<'s, S>),
    Meta(meta::Applier<'s, S>),
}

impl<'s, S: State + ?Sized> Batch<'s, S> {
    /// Begins a batch.
    pub(super) fn begin(group: GroupId, rows: &'s mut S, span: Span<'s>) -> Self {
        match group {
            GroupId::META => Batch::Meta(meta::Applier::begin(rows)),
            _ => Batch::Keys(kv::Applier::begin_within(rows, span)),
        }
    }

    /// An entry with a command: its answer.
    pub(super) fn command(&mut self, stamp: Stamp, payload: &[u8]) -> Bytes {
        match self {
            Batch::Keys(applier) => applier.command(stamp, payload),
            Batch::Meta(applier) => applier.command(stamp, payload),
        }
    }

    /// An entry without one.
    pub(super) fn stamp(&mut self, stamp: Stamp) {
        match self {
            Batch::Keys(applier) => applier.stamp(stamp),
            Batch::Meta(applier) => applier.stamp(stamp),
        }
    }

    /// Ends the batch.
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
                }
            }
        }
    }
}

/// Evaluates a query of the group's own kind.
pub(super) fn evaluate<S: State + ?Sized>(
    group: GroupId,
    rows: &S,
    query: &[u8],
    stamp: Stamp,
    span: Span<'_>,
) -> Queried {
    match group {
        GroupId::META => Queried::Answer(meta::evaluate(rows, query)),
        _ => kv::evaluate_within(rows, query, stamp, span),
    }
}
