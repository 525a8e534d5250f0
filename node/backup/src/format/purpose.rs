//! The purpose of a fence: which restore or import has raised it.
//!
//! A fence is the only record of such a command, so a later process reads the purpose to resume or abort it. The
//! ranges and the manifests store it as JSON, so the names of the fields never change.

use super::id::BackupId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The command that has raised a fence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Purpose {
    /// The restore of a backup.
    Restore(RestoreIdentity),
    /// An import that has fenced whole databases.
    Import {
        /// The directory of the follower's spool. It is `None` for an import of files, and for a very long path.
        spool: Option<String>,
        /// Whether the databases had no keys. Releases before 0.1.5 do not record that.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        empty: bool,
    },
    /// An import that has fenced one large collection.
    KeyImport,
    /// Another program, or a command of a later release.
    #[serde(other)]
    Unknown,
}

/// The choices that decide what a restore loads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreIdentity {
    pub(crate) backup: BackupId,
    pub(crate) chosen_by: Criterion,
    pub(crate) target: RestoreTarget,
    /// The label of the prefix in the backup, if it differs from the prefix in the target.
    pub(crate) source_prefix: Option<String>,
    /// The name of the tenant in the backup, if it differs from the tenant in the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) source_tenant: Option<String>,
    /// Whether the restore replaces keys that the target had.
    pub(crate) replaces: bool,
    pub(crate) shifts_deadlines: bool,
}

/// The way in which the operator has chosen a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Criterion {
    Newest,
    Id,
    /// The value of `--at`, in milliseconds since 1970.
    Time(u64),
}

/// The keys that a restore writes. The default is all keys of all databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RestoreTarget {
    pub(crate) database: Option<u16>,
    /// The label of the prefix in that database, unless the prefix is empty. A prefix can have many kilobytes, so
    /// a short label identifies it.
    pub(crate) prefix: Option<String>,
    /// The name of the tenant, if the operator has chosen one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tenant: Option<String>,
}

impl Purpose {
    /// Returns the bytes that a range stores with the fence.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self)
            .expect("all keys of the JSON are strings")
            .into()
    }

    /// Decodes the bytes of a fence. Returns `None` if the fence has none.
    pub fn decode(bytes: &[u8]) -> Option<Purpose> {
        (!bytes.is_empty()).then(|| serde_json::from_slice(bytes).unwrap_or(Purpose::Unknown))
    }

    /// Returns `true` for the fence of an import, around one key or around whole databases.
    pub fn is_import(&self) -> bool {
        matches!(self, Purpose::Import { .. } | Purpose::KeyImport)
    }

    /// Returns the identity of the restore, or `None` for any other purpose.
    pub(crate) fn restore(&self) -> Option<&RestoreIdentity> {
        match self {
            Purpose::Restore(identity) => Some(identity),
            _ => None,
        }
    }
}
