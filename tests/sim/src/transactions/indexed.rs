//! The operations on collections that have indexes: sorted sets with ranks, hashes with deadlines, and
//! HyperLogLogs in pieces, whose heads count their registers.
//!
//! They travel as operations on queues do. `check/transactions/indexes.rs` compares each index with the rows
//! that it describes.

use super::queues::{QueueChange, QueueOperation, typed};
use crate::keys;
use bytes::Bytes;
use flotilla_history::rng::Rng;
use flotilla_kv::types::hash::{FieldAction, FieldOperation};
use flotilla_kv::types::hyperloglog::HyperLogLogOperation;
use flotilla_kv::types::reap::ReapOperation;
use flotilla_kv::types::sorted_set::{AddOptions, SortedSetOperation, Window};
use flotilla_kv::{Condition, Lifetime, Slice, TypedOperation};

/// The ends of the keys of the sorted sets, the hashes and the HyperLogLogs.
pub(crate) const BOARD: &[u8] = b" board";
pub(crate) const FIELDS: &[u8] = b" fields";
pub(crate) const SKETCH: &[u8] = b" sketch";

/// Draws an operation on the collections that follow `keys`. Only the first has a sorted set, so that it
/// grows large.
pub(super) fn draw(rng: &mut Rng, keys: &[u8]) -> QueueOperation {
    let names: Vec<_> = (0..200).map(|_| rng.below(700).to_be_bytes()).collect();
    let names: Vec<_> = names.iter().map(|name| Slice(name)).collect();
    let rank = rng.below(400).cast_signed();
    let (suffix, operation): (_, TypedOperation<'_>) = match rng.below(10) {
        0..3 => (
            BOARD,
            SortedSetOperation::Add(
                AddOptions::default(),
                names
                    .iter()
                    .map(|name| ((rng.below(50) as f64).into(), *name))
                    .collect(),
            )
            .into(),
        ),
        3..5 => (
            BOARD,
            SortedSetOperation::RemoveRange(Window::Ranks(rank, rank + 150)).into(),
        ),
        5 => (BOARD, SortedSetOperation::Index.into()),
        6 => (BOARD, ReapOperation::HiddenRows.into()),
        7 => (FIELDS, ReapOperation::ExpiredFields.into()),
        _ if rank % 3 == 1 => {
            // Few elements change single pieces, and many replace all of them.
            let elements = names[..rng.pick(&[20, 200])].to_vec();
            (
                SKETCH,
                HyperLogLogOperation::AddToPieces {
                    elements,
                    bytes_max: u64::MAX,
                }
                .into(),
            )
        }
        _ => {
            let fields = names[..rng.pick(&[1, 50])].to_vec();
            // Some fields must outlive the restart of all nodes, because only then are clocks repaired.
            let lifetime_ms = if rank % 4 == 0 { 20 * rank } else { rank };
            (
                FIELDS,
                FieldOperation {
                    action: FieldAction::Set(Condition::Always, fields.clone()),
                    lifetime: Lifetime::After(lifetime_ms),
                    fields,
                }
                .into(),
            )
        }
    };
    let key = Bytes::from(
        [
            &keys::name(if suffix == BOARD { keys[0] } else { rng.pick(keys) })[..],
            suffix,
        ]
        .concat(),
    );
    QueueOperation {
        change: QueueChange::Other(typed(vec![Slice(&key)], operation)),
        key,
    }
}
