//! The table of users, tenants and revoked keys, and its encoding.
//!
//! The table is JSON, both in the meta group and in each node's `access.json`. A release that adds a field or a
//! kind of rule must add a feature level, because an older node would ignore that restriction.

use crate::certificate::Fingerprint;
use crate::role::Role;
use crate::tenant::{DEFAULT_TENANT, Tenant};
use crate::user::{PasswordHash, User};
use flotilla_kv::database::TenantId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of the user that a Redis connection has before it logs in, and that `AUTH password` logs in.
pub const DEFAULT_USER: &str = "default";

/// The default tenant while it has no limit.
static UNLIMITED: Tenant = Tenant {
    id: TenantId::DEFAULT,
    max_bytes: None,
    is_cache: false,
    keyspace_events: String::new(),
};

/// The users, tenants and revoked keys of a cluster. The default value is the table of a cluster that a release before
/// 0.1.5 has founded, until its first edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Table {
    /// The number of edits that led to this table. Of two tables, the one with the higher version is newer.
    pub version: u64,
    /// Whether client certificates that no user names are refused. Otherwise they are admins.
    pub strict: bool,
    /// The users, by name.
    #[serde(serialize_with = "serialize_users", deserialize_with = "deserialize_users")]
    pub users: BTreeMap<String, Arc<User>>,
    /// The revoked public keys, each with a note such as the name in its certificate.
    pub revoked: BTreeMap<Fingerprint, String>,
    /// The certificate names that belonged to a user, and belong to none now. They are refused, so that
    /// removing a user does not make its certificate an admin.
    pub retired: BTreeSet<String>,
    /// The nodes that have left the cluster, whose certificates are refused. A node of 0.1.4 drops the field, and
    /// the newer nodes then add it again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub left: BTreeSet<u64>,
    /// The tenants, by name. The default tenant is listed only while it has a limit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tenants: BTreeMap<String, Tenant>,
    /// The ID of the tenant that was created last.
    #[serde(default, skip_serializing_if = "TenantId::is_default")]
    pub last_tenant: TenantId,
    /// The IDs of the latest edits, oldest first. They let a repeated request take effect only once.
    pub edits: Vec<u64>,
}

impl Table {
    /// Returns the table of a new cluster. Access is strict, and the certificate `admin` belongs to the only user.
    pub fn first(admin: &str) -> Table {
        let user = User {
            enabled: true,
            role: Some(Role::Admin),
            certificate: Some(admin.to_owned()),
            logins_from: 1,
            ..User::default()
        };
        let name = if admin == DEFAULT_USER { "admin" } else { admin };
        Table {
            version: 1,
            strict: true,
            users: [(name.to_owned(), Arc::new(user))].into(),
            ..Table::default()
        }
    }

    /// Encodes the table.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data always has a JSON form")
    }

    /// Decodes the output of [`Table::encode`].
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a table, or contain a rule that this version does not know.
    pub fn decode(bytes: &[u8]) -> serde_json::Result<Table> {
        serde_json::from_slice(bytes)
    }

    /// Returns the tenant with this `name`. The default tenant always exists.
    pub fn tenant(&self, name: &str) -> Option<&Tenant> {
        let default = (name == DEFAULT_TENANT).then_some(&UNLIMITED);
        self.tenants.get(name).or(default)
    }

    /// Returns `true` if a tenant has ever been created, or the default tenant has a limit.
    pub fn uses_tenants(&self) -> bool {
        !self.last_tenant.is_default() || !self.tenants.is_empty()
    }

    /// Returns the user that names the certificate `name`.
    pub fn user_of_certificate(&self, name: &str) -> Option<(&String, &Arc<User>)> {
        let mut users = self.users.iter();
        users.find(|(_, user)| user.certificate.as_deref() == Some(name))
    }

    /// Returns `true` if an enabled admin can log in with a certificate.
    pub(crate) fn has_admin(&self) -> bool {
        let mut users = self.users.values();
        users.any(|user| user.enabled && user.role == Some(Role::Admin) && user.certificate.is_some())
    }

    /// Returns a copy in which every password hash is [`PasswordHash::HIDDEN`].
    pub fn without_hashes(&self) -> Table {
        let mut table = self.clone();
        for user in table.users.values_mut() {
            Arc::make_mut(user).passwords.fill(PasswordHash::HIDDEN);
        }
        table
    }
}

fn serialize_users<S: Serializer>(users: &BTreeMap<String, Arc<User>>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(users.iter().map(|(name, user)| (name, &**user)))
}

fn deserialize_users<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, Arc<User>>, D::Error> {
    let users = BTreeMap::<String, User>::deserialize(from)?.into_iter();
    Ok(users.map(|(name, user)| (name, Arc::new(user))).collect())
}
