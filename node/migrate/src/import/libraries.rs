//! Checks the libraries of functions against the limits of FUNCTION LOAD, which an import bypasses.

use flotilla_backup::lines::Entry;
use flotilla_kv::functions::{LIBRARIES_BYTES_MAX, LIBRARY_BYTES_MAX};

/// The sizes of some libraries, in bytes.
#[derive(Default)]
pub(crate) struct LibrarySizes {
    largest_code: usize,
    total: usize,
}

impl LibrarySizes {
    /// Counts the library with this `source`.
    pub(crate) fn add(&mut self, source: &[u8]) {
        // The first line names the library. The compiler gets only its line break.
        let header_bytes = source.iter().take_while(|byte| **byte != b'\n').count();
        self.largest_code = self.largest_code.max(source.len() - header_bytes);
        self.total += source.len();
    }

    /// Returns the kind of unsupported key that the counted libraries are, if they exceed a limit.
    pub(crate) fn obstacle(&self) -> Option<&'static str> {
        if self.largest_code > LIBRARY_BYTES_MAX {
            Some("libraries of functions above 1 MiB")
        } else if self.total > LIBRARIES_BYTES_MAX {
            Some("libraries of functions above 8 MiB in total")
        } else {
            None
        }
    }

    /// Counts the libraries in `entry`. Returns [`Self::obstacle`] if it is the last piece of their key.
    pub(super) fn add_entry(&mut self, entry: &Entry) -> Option<&'static str> {
        let is_libraries = flotilla_rdb::functions::is_key(entry.database, &entry.key);
        let piece = entry.collection.as_ref().filter(|_| is_libraries)?;
        if piece.from.is_empty() {
            *self = LibrarySizes::default();
        }
        for source in piece.members.iter().filter_map(|member| member.value.as_ref()) {
            self.add(source);
        }
        self.obstacle().filter(|_| piece.next.is_none())
    }
}
