//! Holds the pending work of the merge thread that the current version of the runs does not show.

use crate::format::slot::Slot;
use crate::format::span::Piece;
use crate::log::index::LogIndex;
use crate::runs::KeyRange;
use bytes::Bytes;
use std::time::Instant;

/// Work for the merge thread that the version does not show.
#[derive(Debug, Default)]
pub(crate) struct MergeWork {
    /// Set when there may be new work.
    pub(crate) is_woken: bool,
    /// Ranges of keys that no group maps, and that may still hold rows.
    pub(crate) unmapped: Vec<KeyRange>,
    /// Such ranges that must be looked at again, because the conversion of format 2 has not passed them.
    pub(crate) unconverted: Vec<KeyRange>,
    /// A key near which a scan passed many dead rows.
    pub(crate) littered: Option<Bytes>,
    /// The time before which no such merge begins.
    pub(crate) littered_pause: Option<Instant>,
}

impl MergeWork {
    /// Finds the work that earlier runs of the process left. `rows` are the pieces that the rows in redb map. Such a piece
    /// dies with the next checkpoint if no live log maps it. All other keys before `incarnation` are unmapped.
    pub(crate) fn at_start(index: &mut LogIndex, rows: &[Piece], incarnation: u64) -> MergeWork {
        let live = index.groups.values().flat_map(|log| log.places.pieces());
        index.lifecycle.dying.extend(Piece::subtract(rows, live.clone()));
        let earlier = KeyRange::new(
            Bytes::new(),
            Slot {
                incarnation,
                counter: 0,
            }
            .key(&[]),
        );
        let unmapped = earlier.without(live.chain(rows).map(KeyRange::of).collect());
        MergeWork {
            unmapped,
            ..MergeWork::default()
        }
    }
}
