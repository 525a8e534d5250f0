//! Sends the rows of a new collection to the range of its key in pieces (`keyspace/staged.rs`).

use super::cache::Source;
use crate::encoding::Slice;
use crate::keyspace::head::{Summary, omissible_intervals, with_summary};
use crate::keyspace::members;
use crate::keyspace::staged::Stage;
use crate::keyspace::state::{Direction, State};
use crate::limits::{LOADED_MEMBERS_MAX, SCAN_BYTES_MAX, STAGED_KEPT_MS};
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
    for (start, end) in omissible_intervals(head).rows_outside(&prefix) {
        rows.pass((&start[..], &end[..]), Direction::Forward, &mut |row, value| {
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
