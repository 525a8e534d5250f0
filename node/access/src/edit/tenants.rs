//! The edits that create, change and remove tenants.

use super::{Draft, EditError, EditErrorKind, Existence, Setting, UserChange, conflict, invalid};
use crate::table::DEFAULT_USER;
use crate::tenant::{
    DEFAULT_TENANT, TENANT_BYTES_MIN, TENANT_NAME_BYTES_MAX, Tenant, full_name, is_tenant_name, short_name,
};
use crate::user::User;
use flotilla_kv::database::TenantId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A change of one tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantChange {
    /// The tenant's name.
    pub name: String,
    /// Whether the tenant must exist already.
    pub existence: Existence,
    /// The change of the limit on its size.
    pub max_bytes: Setting<u64>,
    /// Whether it is a cache from now on, or `None` to keep that.
    pub is_cache: Option<bool>,
    /// The new value of `notify-keyspace-events`, or `None` to keep it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace_events: Option<String>,
    /// The ACL rules to apply to its user `default`, such as the hash of a password. A new tenant's user starts with all
    /// rights and no password.
    pub rules: Vec<String>,
}

impl Draft<'_> {
    /// Returns `true` if the tenant or its user `default` has changed.
    pub(super) fn set_tenant(&mut self, change: &TenantChange) -> Result<bool, EditError> {
        let name = &change.name;
        let before = self.table.tenant(name).cloned();
        let mut tenant = match (change.existence, &before) {
            (Existence::Absent, Some(_)) => {
                return Err(conflict(format!("the tenant {name} exists already")));
            }
            (Existence::Present, None) => return Err(no_such_tenant(name)),
            (_, Some(tenant)) => tenant.clone(),
            (_, None) => self.create_tenant(name)?,
        };
        change.max_bytes.apply_to(&mut tenant.max_bytes);
        tenant.is_cache = change.is_cache.unwrap_or(tenant.is_cache);
        if let Some(letters) = &change.keyspace_events {
            letters.clone_into(&mut tenant.keyspace_events);
        }
        check_limit(&tenant)?;
        let mut has_changed = before.as_ref() != Some(&tenant);
        if tenant == Tenant::default() {
            self.table.tenants.remove(name);
        } else {
            self.table.tenants.insert(name.clone(), tenant);
        }
        let first_rules = ["on", "~*", "&*", "+@all"]
            .into_iter()
            .filter(|_| before.is_none());
        let rules: Vec<String> = first_rules
            .map(str::to_owned)
            .chain(change.rules.clone())
            .collect();
        if !rules.is_empty() {
            has_changed |= self.set_user(&UserChange {
                name: DEFAULT_USER.to_owned(),
                tenant: Some(name.clone()),
                rules,
                ..UserChange::default()
            })?;
        }
        Ok(has_changed)
    }

    fn create_tenant(&mut self, name: &str) -> Result<Tenant, EditError> {
        if !is_tenant_name(name) {
            return Err(invalid(format!(
                "the name of a tenant must have 1 to {TENANT_NAME_BYTES_MAX} letters, digits, dots, hyphens or \
                 underscores, and start with a letter or a digit"
            )));
        }
        let prefix = full_name(name, "");
        if let Some(user) = self.table.users.keys().find(|user| user.starts_with(&prefix)) {
            return Err(conflict(format!(
                "the user {user} would seem to belong to the tenant {name}: choose another name"
            )));
        }
        if self.table.last_tenant == TenantId::MAX {
            return Err(invalid("this cluster has used up all IDs for tenants"));
        }
        self.table.last_tenant.0 += 1;
        Ok(Tenant {
            id: self.table.last_tenant,
            ..Tenant::default()
        })
    }

    /// Removes a tenant with all its users.
    pub(super) fn remove_tenant(&mut self, name: &str) -> Result<usize, EditError> {
        if name == DEFAULT_TENANT {
            return Err(invalid("the tenant default cannot be removed"));
        }
        let tenant = self
            .table
            .tenants
            .remove(name)
            .ok_or_else(|| no_such_tenant(name))?;
        let users = self
            .table
            .users
            .extract_if(.., |_, user| user.tenant == tenant.id);
        self.table
            .retired
            .extend(users.filter_map(|(_, user)| user.certificate.clone()));
        Ok(1)
    }

    /// Sets `notify-keyspace-events` for the tenant of the sender.
    pub(super) fn set_keyspace_events(&mut self, letters: &str) -> Result<usize, EditError> {
        let id = self.table.users.get(&self.actor.user).map(|user| user.tenant);
        let mut tenants = self.table.tenants.values_mut();
        let tenant = tenants.find(|tenant| Some(tenant.id) == id && !tenant.id.is_default());
        let tenant = tenant.ok_or_else(|| invalid("the sender belongs to no tenant"))?;
        let has_changed = tenant.keyspace_events != letters;
        letters.clone_into(&mut tenant.keyspace_events);
        Ok(has_changed.into())
    }

    /// Returns the full name of the user that `change` concerns, and its tenant. A name of the form `shop/analyst` needs
    /// no separate tenant.
    pub(super) fn locate_user(&self, change: &UserChange) -> Result<(String, TenantId), EditError> {
        let name = match &change.tenant {
            Some(tenant) if self.table.tenant(tenant).is_none() => return Err(no_such_tenant(tenant)),
            Some(tenant) => full_name(tenant, &change.name),
            None => change.name.clone(),
        };
        let tenant = name
            .split_once('/')
            .and_then(|(tenant, _)| self.table.tenants.get(tenant));
        let id = tenant.map_or(TenantId::DEFAULT, |tenant| tenant.id);
        Ok((name, id))
    }

    /// Rejects the edit if one name and password would log in the users of two tenants.
    pub(super) fn check_logins(&self) -> Result<(), EditError> {
        if self.table.last_tenant.is_default() {
            return Ok(());
        }
        let default = self.policy.options().apply_to(self.table.users.get(DEFAULT_USER));
        let stored = self
            .table
            .users
            .iter()
            .map(|(name, user)| (name.as_str(), &**user));
        let mut owners = BTreeMap::new();
        for (name, user) in stored.chain([(DEFAULT_USER, &default)]) {
            for hash in &user.passwords {
                let other = owners.insert((short_name(user.tenant, name), hash), user.tenant);
                if other.is_some_and(|other| other != user.tenant) {
                    return Err(conflict(
                        "another tenant has a user with this name and password: choose another password",
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Rejects the settings that a user of a tenant cannot have.
pub(super) fn check_tenant_user(name: &str, user: &User) -> Result<(), EditError> {
    if user.tenant.is_default() {
        Ok(())
    } else if user.role.is_some() {
        Err(invalid(format!(
            "{name} belongs to a tenant, so it cannot have a role in the cluster"
        )))
    } else if user.nopass {
        Err(invalid(format!(
            "{name} cannot have nopass, because its password selects its tenant"
        )))
    } else {
        Ok(())
    }
}

fn check_limit(tenant: &Tenant) -> Result<(), EditError> {
    match tenant.max_bytes {
        Some(bytes) if bytes < TENANT_BYTES_MIN => Err(invalid(format!(
            "the limit of {bytes} bytes is too small: it must be at least {} MiB",
            TENANT_BYTES_MIN >> 20
        ))),
        None if tenant.is_cache => Err(invalid(
            "a cache needs a limit at which it evicts: add --max-bytes",
        )),
        _ => Ok(()),
    }
}

fn no_such_tenant(name: &str) -> EditError {
    let name = super::shown_name(name);
    EditError::new(
        EditErrorKind::NotFound,
        format!("there is no tenant {name}: `flotilla tenant ls` lists them"),
    )
}
