//! Holds the versions that WATCH has read, until EXEC compares them.
//!
//! WATCH reads each range on its own. The versions need not come from one moment, because EXEC compares all
//! of them atomically.

use bytes::Bytes;
use flotilla_kv::{Slice, Watched};
use std::sync::OnceLock;

/// The keys of one WATCH command in one range, and the versions that it read.
pub(crate) struct Watch {
    pub(crate) keys: Vec<Bytes>,
    /// The version of each key. The cell is empty until the range answers, and holds `None` if the request
    /// failed.
    versions: OnceLock<Option<Vec<Option<u64>>>>,
}

impl Watch {
    pub(crate) fn new(keys: &[Slice<'_>]) -> Watch {
        Watch {
            keys: keys.iter().map(|key| Bytes::copy_from_slice(key.0)).collect(),
            versions: OnceLock::new(),
        }
    }

    /// Returns `true` once the request for the versions has been answered or has failed.
    pub(crate) fn is_settled(&self) -> bool {
        self.versions.get().is_some()
    }

    /// Stores the versions from the range's answer. `None` means that the request failed.
    pub(crate) fn settle(&self, values: Option<Vec<Option<Bytes>>>) {
        let version =
            |bytes: Bytes| u64::from_le_bytes(bytes[..].try_into().expect("a version has eight bytes"));
        let versions = values.map(|values| values.into_iter().map(|value| value.map(version)).collect());
        self.versions.get_or_init(|| versions);
    }

    pub(crate) fn watched(&self) -> Option<impl Iterator<Item = Watched<'_>>> {
        let versions = self.versions.get()?.as_ref()?;
        let pairs = self.keys.iter().zip(versions);
        Some(pairs.map(|(key, version)| Watched {
            key: Slice(key),
            version: *version,
        }))
    }
}
