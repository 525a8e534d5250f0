//! Sends the rows of a new collection or of a long value to the range of their key in pieces (`keyspace/staged.rs`).

use super::cache::{FetchedKey, Source};
use crate::encoding::Slice;
use crate::keyspace::head::{Summary, omissible_intervals, with_summary};
use crate::keyspace::long_value::{StagedPieces, ValueId};
use crate::keyspace::members;
use crate::keyspace::staged::{Stage, StagedValue};
use crate::keyspace::state::{Direction, State};
use crate::limits::{LOADED_MEMBERS_MAX, SCAN_BYTES_MAX, STAGED_KEPT_MS, VALUE_PIECE_BYTES};
use bytes::Bytes;
use std::ops::ControlFlow;

/// Stages the collection that has this `head` at `key`. Returns its new head and the time until which its
/// rows are kept, or `None` if a piece has failed or `is_wanted` has returned `false`.
pub(super) fn stage(
    rows: &dyn State,
    source: &dyn Source,
    (key, head): (&[u8], &[u8]),
    is_wanted: &dyn Fn() -> bool,
) -> Option<(Bytes, u64)> {
    let send = |generation, piece: &[(Vec<u8>, Bytes)]| {
        let members = piece
            .iter()
            .map(|(part, value)| (Slice(part), Slice(value)))
            .collect();
        is_wanted().then(|| {
            source.stage(Stage {
                key: Slice(key),
                generation,
                keep_ms: STAGED_KEPT_MS,
                members,
                value: None,
            })
        })?
    };
    // The first piece is empty, because each retry of it begins another generation.
    let (generation, _) = send(None, &[])?;
    let prefix = members::prefix(key, Summary::decode(head)?.generation);
    let mut piece = Vec::new();
    let mut bytes = 0;
    let mut sent_bytes = 0;
    let mut flow = ControlFlow::Continue(());
    let mut staged = StagedPieces::default();
    for (start, end) in omissible_intervals(head).rows_outside(&prefix) {
        rows.pass((&start[..], &end[..]), Direction::Forward, &mut |row, value| {
            if staged.contains(&row[prefix.len()..], value) {
                return flow;
            }
            let size = row.len() + value.len();
            if piece.len() == LOADED_MEMBERS_MAX
                || (bytes + size > sent_bytes + SCAN_BYTES_MAX && !piece.is_empty())
            {
                if send(Some(generation), &std::mem::take(&mut piece)).is_none() {
                    flow = ControlFlow::Break(());
                }
                sent_bytes = bytes;
            }
            piece.push((row[prefix.len()..].to_vec(), value.clone()));
            bytes += size;
            flow
        });
        flow.continue_value()?;
    }
    let (_, until) = send(Some(generation), &piece)?;
    Some((
        with_summary(head, |summary| {
            summary.generation = generation;
            summary.member_bytes = bytes as u64;
        }),
        until,
    ))
}

/// The long values that were staged in one existing collection.
pub(super) struct StagedValues {
    pub(super) ids: Vec<ValueId>,
    /// The time until which the pieces of all of them are kept.
    pub(super) until: u64,
}

/// Stages `pieces`, which are ascending parts with their values, in the collection that was `fetched` from `key`.
/// Returns `None` if a piece has failed or `is_wanted` has returned `false`.
pub(super) fn stage_values(
    source: &dyn Source,
    (key, fetched): (&[u8], &FetchedKey),
    pieces: &[(Slice<'_>, Slice<'_>)],
    is_wanted: &dyn Fn() -> bool,
) -> Option<StagedValues> {
    let send = |id, is_first, members: &[_]| {
        let piece = Stage {
            key: Slice(key),
            generation: Some(fetched.summary()?.generation),
            keep_ms: STAGED_KEPT_MS,
            members: members.to_vec(),
            value: Some(StagedValue {
                id,
                version: fetched.version()?,
                is_first,
            }),
        };
        is_wanted().then(|| source.stage(piece))?.map(|(_, until)| until)
    };
    let mut staged = StagedValues {
        ids: Vec::new(),
        until: u64::MAX,
    };
    for value in pieces.chunk_by(|one, next| ValueId::of_piece(one.0.0) == ValueId::of_piece(next.0.0)) {
        let id = ValueId::of_piece(value[0].0.0)?;
        let mut until = 0;
        for (at, members) in value.chunks(SCAN_BYTES_MAX / VALUE_PIECE_BYTES).enumerate() {
            until = send(id, at == 0, members)?;
        }
        staged.ids.push(id);
        staged.until = staged.until.min(until);
    }
    Some(staged)
}
