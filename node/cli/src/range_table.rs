//! Formats the bounds of ranges for tables that are not rendered from a document.

use super::output::KeyFormat;

/// Formats a bound of a range. The start and the end of the key space are shown as `-`.
pub(super) fn bound(key: Option<&[u8]>, key_format: KeyFormat) -> String {
    match key {
        None | Some([]) => "-".to_owned(),
        Some(key) => key_format.show_stored(key),
    }
}
