//! A tenant, which is one team's own Redis within the cluster, and the names of its users.
//!
//! The table keeps the users of all tenants in one map. A tenant's user `analyst` is stored as `shop/analyst`, so logs,
//! statistics and edits need no second field. Its clients know only the *short name*, and their password selects the
//! tenant. Each tenant has a user `default`, which `AUTH password` logs in.

use flotilla_kv::database::TenantId;
use serde::{Deserialize, Serialize};

/// The name of the tenant that owns the keys outside all others. It always exists.
pub const DEFAULT_TENANT: &str = "default";
/// The maximum length of a tenant's name, in bytes.
pub const TENANT_NAME_BYTES_MAX: usize = 63;
/// The smallest limit on a tenant's size, in bytes.
pub const TENANT_BYTES_MIN: u64 = 1 << 20;

/// The settings of a tenant. The default value is the default tenant without a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// The ID in the prefix of the tenant's stored keys.
    pub id: TenantId,
    /// The limit on the uncompressed size of the tenant's keys and values on one replica, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// Whether the tenant evicts keys at its limit instead of refusing writes. A cache stays out of backups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cache: bool,
    /// The value of `notify-keyspace-events`. The default tenant does not use it, because it has an option.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub keyspace_events: String,
}

/// Returns the name under which the table stores the user `short_name` of `tenant`.
pub fn full_name(tenant: &str, short_name: &str) -> String {
    if tenant == DEFAULT_TENANT {
        short_name.to_owned()
    } else {
        format!("{tenant}/{short_name}")
    }
}

/// Returns the name by which the clients of `tenant` know its user `full_name`.
pub fn short_name(tenant: TenantId, full_name: &str) -> &str {
    // The users of the default tenant may have a slash in their own names.
    let parts = full_name.split_once('/').filter(|_| !tenant.is_default());
    parts.map_or(full_name, |(_, name)| name)
}

/// Returns `true` if `name` is valid for a tenant. Such a name is also safe in a label, a path and a shell.
pub(crate) fn is_tenant_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.len() <= TENANT_NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}
