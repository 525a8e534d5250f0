//! Decides which user a password or a certificate belongs to.

use crate::certificate::{Certificate, Holder};
use crate::rights::Rights;
use crate::role::Right;
use crate::table::{DEFAULT_USER, Table};
use crate::tenant::{DEFAULT_TENANT, Tenant, short_name};
use crate::user::{PasswordHash, User};
use flotilla_kv::database::TenantId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The login of the user `default` according to a node's options. The table stores only that user's rules, and a
/// password for the nodes whose options set none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultUser {
    /// The user needs no password, unless the table has one.
    Open,
    /// The user needs this password, and accepts no other.
    Password(PasswordHash),
    /// The user is disabled.
    Disabled,
}

impl DefaultUser {
    /// Returns the user `default` as it applies on this node, given the one that the table stores.
    pub(crate) fn apply_to(self, stored: Option<&Arc<User>>) -> User {
        let mut user = match (stored, self) {
            (Some(stored), _) => User::clone(stored),
            (None, DefaultUser::Disabled) => User::default(),
            (None, _) => User {
                enabled: true,
                nopass: true,
                rights: Rights::all(),
                ..User::default()
            },
        };
        match self {
            DefaultUser::Open if user.has_option_password => {
                user.nopass = true;
                user.passwords = Vec::new();
                user.has_option_password = false;
            }
            DefaultUser::Open => {}
            DefaultUser::Password(hash) => {
                user.nopass = false;
                user.passwords = vec![hash];
                user.has_option_password = true;
            }
            DefaultUser::Disabled => user.enabled = false,
        }
        user
    }
}

/// One version of the table, together with the node's default user.
#[derive(Clone, Debug)]
pub struct Policy {
    table: Table,
    options: DefaultUser,
    /// The user `default`, which results from the table and `options`.
    default: Arc<User>,
    /// The names of the tenants in the table, by ID.
    tenant_names: BTreeMap<TenantId, String>,
    /// The full names of the users of tenants, by their passwords.
    tenant_logins: BTreeMap<PasswordHash, Vec<String>>,
}

/// The identity that a certificate gives its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement<'a> {
    /// The certificate belongs to this enabled user.
    User(&'a str, &'a Arc<User>),
    /// The certificate is a node's. It is an admin on the native port, and is not a login on the other ports.
    Node,
    /// No user names the certificate, and the cluster is not strict. It has the same effect as a node's.
    Unnamed,
    /// The certificate gives no access.
    Refused(Refusal),
}

/// The reason why a certificate gives no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The key was revoked. Every port closes the connection, even if the client also has a password.
    #[error("the certificate was revoked")]
    Revoked,
    /// The certificate belongs to a node that has left the cluster. No password makes up for that either.
    #[error("the node of the certificate has left the cluster, and its ID cannot be used again")]
    Left,
    /// The user that names the certificate is `off`.
    #[error("the user of the certificate is disabled")]
    Disabled,
    /// The user that named the certificate was removed, or names another one now.
    #[error("the certificate no longer belongs to a user")]
    Retired,
    /// The cluster is strict, and no user names the certificate.
    #[error("no user names the certificate, and access is strict")]
    Unknown,
}

impl Refusal {
    /// Returns `true` if the holder may not log in with a password either.
    pub fn excludes_passwords(self) -> bool {
        matches!(self, Refusal::Revoked | Refusal::Left)
    }
}

impl Judgement<'_> {
    /// Returns `true` if the certificate's holder has `right` on the native port.
    pub fn has(self, right: Right) -> bool {
        match self {
            Judgement::User(_, user) => user.has(right),
            Judgement::Node | Judgement::Unnamed => true,
            Judgement::Refused(_) => false,
        }
    }
}

impl Policy {
    /// Combines a table with a node's default user.
    pub fn new(table: Table, default: DefaultUser) -> Policy {
        let mut tenant_logins = BTreeMap::<_, Vec<_>>::new();
        for (name, user) in table.users.iter().filter(|(_, user)| !user.tenant.is_default()) {
            for hash in &user.passwords {
                tenant_logins.entry(*hash).or_default().push(name.clone());
            }
        }
        let tenants = table.tenants.iter();
        Policy {
            tenant_names: tenants.map(|(name, tenant)| (tenant.id, name.clone())).collect(),
            tenant_logins,
            default: Arc::new(default.apply_to(table.users.get(DEFAULT_USER))),
            options: default,
            table,
        }
    }

    /// Returns a policy with the same options and another table.
    pub fn with_table(&self, table: Table) -> Policy {
        Policy::new(table, self.options)
    }

    /// Returns the login that the node's options give the user `default`.
    pub(crate) fn options(&self) -> DefaultUser {
        self.options
    }

    /// Returns the table.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns a user, whether or not it is enabled. The user `default` always exists.
    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        if name == DEFAULT_USER {
            Some(&self.default)
        } else {
            self.table.users.get(name)
        }
    }

    /// Returns all users including `default`, sorted by name.
    pub fn users(&self) -> Vec<(&str, &Arc<User>)> {
        let stored = self.table.users.iter();
        let mut users: Vec<_> = stored.map(|(name, user)| (name.as_str(), user)).collect();
        match users.binary_search_by_key(&DEFAULT_USER, |(name, _)| name) {
            Ok(at) => users[at].1 = &self.default,
            Err(at) => users.insert(at, (DEFAULT_USER, &self.default)),
        }
        users
    }

    /// Returns the name and the settings of the tenant with this `id`. The default tenant always exists.
    pub fn tenant(&self, id: TenantId) -> Option<(&str, &Tenant)> {
        let name = self.tenant_names.get(&id).map(String::as_str);
        let name = name.or(id.is_default().then_some(DEFAULT_TENANT))?;
        Some((name, self.table.tenant(name)?))
    }

    /// Returns `true` if the tenant with this `id` has existed and was removed. A table that is older than the tenant
    /// does not know it either, so absence alone must never be a reason to delete keys.
    pub fn has_removed(&self, id: TenantId) -> bool {
        id <= self.table.last_tenant && self.tenant(id).is_none()
    }

    /// Returns the user of `tenant` that its clients know as `short_name`, whether or not it is enabled.
    pub fn user_of(&self, tenant: TenantId, short_name: &str) -> Option<&Arc<User>> {
        let (tenant_name, _) = self.tenant(tenant)?;
        let user = self.user(&crate::full_name(tenant_name, short_name));
        user.filter(|user| user.tenant == tenant)
    }

    /// Returns the user if `password` logs it in. `name` is a full name.
    ///
    /// `is_trusted` must be `true` only if the connection uses loopback, or has a certificate that may stand
    /// for this user.
    /// Only such a connection can log in a user that has `nopass`.
    pub fn login(&self, name: &str, password: &[u8], is_trusted: bool) -> Option<&Arc<User>> {
        // Hash first, so that the time does not reveal whether the user exists.
        let hash = PasswordHash::of(password);
        // The password may be an outdated one of a tenant, whose client must not write into the default tenant instead.
        let may_mean_tenant =
            name == DEFAULT_USER && !password.is_empty() && !self.table.last_tenant.is_default();
        let accepts_any = is_trusted && !may_mean_tenant;
        self.user(name)
            .filter(|user| user.enabled && ((user.nopass && accepts_any) || user.has_password(&hash)))
    }

    /// Returns the full name of the user that a Redis client means by `name` and the password with this `hash`. That is
    /// a tenant's user if it has both, and otherwise the user `name`.
    pub fn resolve<'a>(&'a self, name: &'a str, hash: &PasswordHash) -> &'a str {
        let mut candidates = self.tenant_logins.get(hash).into_iter().flatten();
        let found = candidates.find(|full| short_name(self.table.users[*full].tenant, full) == name);
        found.map_or(name, String::as_str)
    }

    /// Returns the user `default` if a connection has it without logging in. See [`Policy::login`] for
    /// `is_trusted`.
    pub fn without_login(&self, is_trusted: bool) -> Option<&Arc<User>> {
        self.user(DEFAULT_USER)
            .filter(|user| user.enabled && user.nopass && is_trusted)
    }

    /// Returns the identity that a verified certificate gives its holder. All ports use this function, both for
    /// a new connection and after every change of the table.
    pub fn judge(&self, certificate: &Certificate) -> Judgement<'_> {
        if self.table.revoked.contains_key(&certificate.fingerprint) {
            return Judgement::Refused(Refusal::Revoked);
        }
        let name = match &certificate.holder {
            Holder::Node(node) | Holder::NodeAsClient(node) if self.table.left.contains(node) => {
                return Judgement::Refused(Refusal::Left);
            }
            Holder::Node(_) => return Judgement::Node,
            Holder::NodeAsClient(_) => "",
            Holder::Client(name) => name.as_str(),
        };
        let owner = self.table.user_of_certificate(name);
        match owner.and_then(|(name, _)| Some((name, self.user(name)?))) {
            Some((name, user)) if user.enabled => Judgement::User(name, user),
            Some(_) => Judgement::Refused(Refusal::Disabled),
            None if self.table.retired.contains(name) => Judgement::Refused(Refusal::Retired),
            None if self.table.strict => Judgement::Refused(Refusal::Unknown),
            None => Judgement::Unnamed,
        }
    }
}
