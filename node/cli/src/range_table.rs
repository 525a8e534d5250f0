//! The table of ranges, which several commands show.

use super::layout::{Column, left, right};
use super::output::KeyFormat;

/// The columns of `range ls` and `node show`.
pub(super) const RANGES: &[Column] = &[
    right("RANGE", "{id}"),
    left("START", "{start:bound}"),
    left("END", "{end:bound}|-"),
    left("LEADER", "node {leader}|none"),
    left("VOTERS", "{voters}"),
    right("TERM", "{hasFigures?}{term}|-"),
    right("APPLIED", "{hasFigures?}{applied}|-"),
    right("GENERATION", "{generation}").wide(),
    left("LEARNERS", "{learners}").wide(),
];

/// Formats a bound of a range. The start and the end of the key space are shown as `-`.
pub(super) fn bound(key: Option<&[u8]>, key_format: KeyFormat) -> String {
    match key {
        None | Some([]) => "-".to_owned(),
        Some(key) => key_format.show_stored(key),
    }
}
