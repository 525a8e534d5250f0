//! The description of a tenant in a manifest.

use flotilla_kv::database::TenantId;
use serde::{Deserialize, Serialize};

/// The name of the tenant that owns the keys outside all others.
pub const DEFAULT_TENANT: &str = "default";

/// A tenant as it was at the time of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTenant {
    /// The name, by which a restore finds the tenant in its target.
    pub name: String,
    /// The ID in the prefix of its keys, which has a meaning only in the backup's own cluster.
    pub id: TenantId,
    /// The limit on its size, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Whether it was a cache. Only its functions count then, even if an earlier backup of the chain has other keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cache: bool,
    /// Whether the backup does not cover its keys, because it was a cache when the backup began. Only its functions
    /// count then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_uncovered: bool,
    /// The value of `notify-keyspace-events`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub keyspace_events: String,
    /// The time of a flush in milliseconds since 1970, if the backup holds this tenant's state just before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_flush_at_ms: Option<u64>,
}

impl BackupTenant {
    /// Returns `true` if a restore takes the tenant's keys, and not only its functions.
    pub fn has_keys(&self) -> bool {
        !self.is_cache && !self.is_uncovered
    }

    /// Returns the default tenant of a cluster that has never used tenants.
    pub fn only() -> BackupTenant {
        BackupTenant {
            name: DEFAULT_TENANT.to_owned(),
            ..BackupTenant::default()
        }
    }
}
