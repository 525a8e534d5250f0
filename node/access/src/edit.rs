//! Changes of the table. An edit is applied to a copy, so it takes effect completely or not at all.
//!
//! The gateway checks that the sender may edit the table. The checks here concern the edit's result.

mod tenants;

pub use tenants::TenantChange;

use crate::certificate::{Fingerprint, Holder};
use crate::event::{Actor, Port};
use crate::policy::{DefaultUser, Judgement, Policy};
use crate::role::Role;
use crate::table::{DEFAULT_USER, Table};
use crate::tenant::short_name;
use crate::user::User;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum length of a user's name, a certificate's name or a revocation's note, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// The number of edits whose IDs the table keeps.
const EDIT_IDS_KEPT: usize = 128;
/// The maximum number of names in the summary of an edit.
const SUMMARY_NAMES_MAX: usize = 5;

/// A change of the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Edit {
    /// Creates or changes users, in the given order.
    SetUsers(Vec<UserChange>),
    /// Removes users. Names that do not exist are skipped, and [`Applied::count`] shows how many did.
    RemoveUsers(Vec<String>),
    /// Refuses the client certificates that no user names. If the sender's certificate is one of them, it
    /// becomes a new admin, which has the certificate's name.
    Strict,
    /// Makes the client certificates that no user names admins again.
    Open,
    /// Revokes a public key, with a note such as the name in its certificate.
    Revoke(Fingerprint, String),
    /// Undoes a revocation.
    Unrevoke(Fingerprint),
    /// Creates or changes tenants, in the given order.
    SetTenants(Vec<TenantChange>),
    /// Removes a tenant with its users. The nodes then delete its keys.
    RemoveTenant(String),
    /// Sets `notify-keyspace-events` for the tenant of the sender.
    SetKeyspaceEvents(String),
}

/// A change of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserChange {
    /// The user's name.
    pub name: String,
    /// The name of the user's tenant, if `name` is a short name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Whether the user must exist already.
    pub existence: Existence,
    /// The ACL rules to apply. Each must have passed through [`hide_password`](crate::hide_password).
    pub rules: Vec<String>,
    /// The change of the user's role.
    pub role: Setting<Role>,
    /// The change of the certificate name that logs the user in.
    pub certificate: Setting<String>,
    /// Whether to remove all passwords except the newest, which finishes a rotation.
    pub keep_newest_password: bool,
    /// Whether the change comes from a file. A login of `default` that the node's options override is then stored
    /// instead of rejected, so that the other users of the file are still imported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_import: bool,
}

/// A condition on the existence of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Existence {
    /// The user is created if it is missing.
    #[default]
    Any,
    /// The user must not be stored yet. The user `default` then starts without the rights and the password that
    /// it has from the options.
    Absent,
    /// The user must exist.
    Present,
}

/// A change of an optional field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Setting<T> {
    /// The field keeps its value.
    #[default]
    Keep,
    /// The field's value is removed.
    Clear,
    /// The field gets this value.
    Set(T),
}

/// The result of an edit that succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Applied {
    /// A version of the table that contains the edit.
    pub version: u64,
    /// The number of users, keys or settings that changed. It is 0 if the table was already as requested, and 1
    /// if an earlier request with the same ID made the change.
    pub count: usize,
    /// The nodes that have not confirmed that they use this version.
    pub unconfirmed: Vec<u64>,
}

/// The reason why an edit failed. Unless its kind is `Unknown`, nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("{message}")]
pub struct EditError {
    /// The category of the failure.
    pub kind: EditErrorKind,
    /// A sentence that says what failed and what to do. It contains no password.
    pub message: String,
}

/// The category of an [`EditError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EditErrorKind {
    /// A name or a rule is invalid, or a limit is exceeded.
    Invalid,
    /// The user or the revoked key does not exist.
    NotFound,
    /// The user exists already, the certificate has another user, or the last admin would be lost.
    Conflict,
    /// The sender may not make this change.
    Denied,
    /// The meta group has no majority, or is too busy.
    Unavailable,
    /// The edit may or may not have taken effect.
    Unknown,
}

impl EditError {
    /// Creates an error.
    pub fn new(kind: EditErrorKind, message: impl Into<String>) -> EditError {
        let message = message.into();
        EditError { kind, message }
    }
}

impl UserChange {
    /// Returns the user's name, followed by the kinds of settings that the change names. The text of the rules is
    /// left out, because a mistyped rule can contain a password.
    fn summary(&self) -> String {
        let is_about_passwords = |rule: &String| {
            rule.starts_with(['#', '!', '>', '<'])
                || ["nopass", "resetpass"]
                    .iter()
                    .any(|word| rule.eq_ignore_ascii_case(word))
        };
        let role = match self.role {
            Setting::Keep => None,
            Setting::Clear => Some("no role".to_owned()),
            Setting::Set(role) => Some(format!("role {role}")),
        };
        let others = [
            (self.certificate != Setting::Keep, "certificate"),
            (
                self.keep_newest_password || self.rules.iter().any(is_about_passwords),
                "passwords",
            ),
            (!self.rules.iter().all(is_about_passwords), "rules"),
        ];
        let others = others.into_iter().filter(|(is_named, _)| *is_named);
        let kinds: Vec<String> = role
            .into_iter()
            .chain(others.map(|(_, kind)| kind.to_owned()))
            .collect();
        let tenant = self.tenant.as_deref().unwrap_or(crate::DEFAULT_TENANT);
        let name = shown_name(&crate::full_name(tenant, &self.name));
        if kinds.is_empty() {
            name
        } else {
            format!("{name} ({})", kinds.join(", "))
        }
    }
}

impl Edit {
    /// Describes the edit for the journal and the security log, without the text of its rules.
    pub fn summary(&self) -> String {
        match self {
            Edit::SetUsers(changes) if changes.is_empty() => "set no user".to_owned(),
            Edit::SetUsers(changes) => format!("set user {}", list(changes.iter().map(UserChange::summary))),
            Edit::RemoveUsers(names) => {
                format!("remove user {}", list(names.iter().map(|name| shown_name(name))))
            }
            Edit::Strict => "make access strict".to_owned(),
            Edit::Open => "make access open".to_owned(),
            Edit::Revoke(key, _) => format!("revoke key {key}"),
            Edit::Unrevoke(key) => format!("undo the revocation of key {key}"),
            Edit::SetTenants(changes) => {
                format!(
                    "set tenant {}",
                    list(changes.iter().map(|change| shown_name(&change.name)))
                )
            }
            Edit::RemoveTenant(name) => format!("remove tenant {}", shown_name(name)),
            Edit::SetKeyspaceEvents(letters) => format!("set the keyspace events of a tenant to {letters:?}"),
        }
    }

    /// Returns `true` unless the edit certainly leaves every client the access that it has.
    pub fn may_restrict(&self) -> bool {
        let is_addition = |change: &UserChange| {
            change.existence == Existence::Absent
                && change.name != DEFAULT_USER
                && change.certificate == Setting::Keep
        };
        match self {
            Edit::SetUsers(changes) => !changes.iter().all(is_addition),
            Edit::SetTenants(changes) => changes.iter().any(|change| change.existence != Existence::Absent),
            Edit::RemoveUsers(_) | Edit::Strict | Edit::Revoke(..) | Edit::RemoveTenant(_) => true,
            Edit::Open | Edit::Unrevoke(_) | Edit::SetKeyspaceEvents(_) => false,
        }
    }

    /// Applies the edit of `actor` to the table of `policy`. Returns the new table and the number of changes. If
    /// that number is 0, the table is unchanged. Otherwise it has the next version, and remembers `id`.
    ///
    /// # Errors
    ///
    /// Fails if any part of the edit is invalid, or if it would lock the admins out.
    pub fn apply(&self, policy: &Policy, actor: &Actor, id: u64) -> Result<(Table, usize), EditError> {
        let mut draft = Draft {
            table: policy.table().clone(),
            policy,
            actor,
        };
        let count = match self {
            Edit::SetUsers(changes) => count_changes(changes, |change| draft.set_user(change))?,
            Edit::RemoveUsers(names) => count_changes(names, |name| draft.remove_user(name))?,
            Edit::Strict => draft.make_strict()?,
            Edit::Open => usize::from(std::mem::take(&mut draft.table.strict)),
            Edit::Revoke(key, note) => draft.revoke(*key, note)?,
            Edit::Unrevoke(key) => draft.unrevoke(key)?,
            Edit::SetTenants(changes) => count_changes(changes, |change| draft.set_tenant(change))?,
            Edit::RemoveTenant(name) => draft.remove_tenant(name)?,
            Edit::SetKeyspaceEvents(letters) => draft.set_keyspace_events(letters)?,
        };
        if count == 0 {
            return Ok((policy.table().clone(), 0));
        }
        draft.check_admins()?;
        draft.check_logins()?;
        let mut table = draft.table;
        table.version += 1;
        table.edits.push(id);
        table
            .edits
            .drain(..table.edits.len().saturating_sub(EDIT_IDS_KEPT));
        Ok((table, count))
    }
}

/// A copy of the table that an edit is changing.
struct Draft<'a> {
    table: Table,
    /// The policy before the edit.
    policy: &'a Policy,
    actor: &'a Actor,
}

impl Draft<'_> {
    /// Returns `true` if the user has changed.
    fn set_user(&mut self, change: &UserChange) -> Result<bool, EditError> {
        let (name, tenant) = self.locate_user(change)?;
        let name = &name;
        check_name("user", short_name(tenant, name))?;
        let before = self.table.users.get(name).cloned();
        let current = if name == DEFAULT_USER {
            Some(Arc::new(self.policy.options().apply_to(before.as_ref())))
        } else {
            before.clone()
        };
        let mut user = match (change.existence, &current) {
            (Existence::Absent, _) if before.is_some() => {
                return Err(conflict(format!("the user {name} exists already")));
            }
            (Existence::Present, None) => {
                return Err(EditError::new(
                    EditErrorKind::NotFound,
                    format!("there is no user {name}"),
                ));
            }
            (Existence::Absent, _) | (_, None) => User {
                tenant,
                ..User::default()
            },
            (_, Some(user)) => User::clone(user),
        };
        self.check_port(name, &user)?;
        for rule in &change.rules {
            let rejected = |why| invalid(format!("Error in ACL SETUSER modifier '{}': {why}", shown(rule)));
            user.apply(rule).map_err(rejected)?;
        }
        if change.keep_newest_password {
            user.passwords.drain(..user.passwords.len().saturating_sub(1));
        }
        change.role.apply_to(&mut user.role);
        self.set_certificate(name, &mut user, &change.certificate)?;
        self.check_port(name, &user)?;
        tenants::check_tenant_user(name, &user)?;
        if name == DEFAULT_USER && !change.is_import {
            check_default(self.policy.options(), change, &mut user)?;
        }
        if self.ends_logins(current.as_ref(), &user) {
            user.logins_from = self.table.version + 1;
        }
        let has_changed = before.as_deref() != Some(&user);
        self.table.users.insert(name.clone(), Arc::new(user));
        Ok(has_changed)
    }

    /// Returns `true` if the connections that have logged in as `before` must not continue as `after`. As in Redis,
    /// `ACL SETUSER` keeps them when it changes the passwords.
    fn ends_logins(&self, before: Option<&Arc<User>>, after: &User) -> bool {
        let Some(before) = before else {
            return true;
        };
        let keeps_a_password =
            before.passwords.is_empty() || before.passwords.iter().any(|it| after.passwords.contains(it));
        (before.enabled && !after.enabled) || (self.actor.port == Port::Native && !keeps_a_password)
    }

    fn set_certificate(
        &mut self,
        name: &str,
        user: &mut User,
        setting: &Setting<String>,
    ) -> Result<(), EditError> {
        if let Setting::Set(certificate) = setting {
            check_name("certificate", certificate)?;
            if let Some((other, _)) = self.table.user_of_certificate(certificate)
                && other != name
            {
                return Err(conflict(format!(
                    "the certificate {certificate} belongs to the user {other}"
                )));
            }
        }
        self.table.retired.extend(user.certificate.clone());
        setting.apply_to(&mut user.certificate);
        if let Some(certificate) = &user.certificate {
            self.table.retired.remove(certificate);
        }
        Ok(())
    }

    /// Returns `true` if the user existed.
    fn remove_user(&mut self, name: &str) -> Result<bool, EditError> {
        let tenant = self.table.users.get(name).map(|user| user.tenant);
        if short_name(tenant.unwrap_or_default(), name) == DEFAULT_USER {
            return Err(invalid("The 'default' user cannot be removed"));
        }
        let Some(user) = self.table.users.remove(name) else {
            return Ok(false);
        };
        self.check_port(name, &user)?;
        self.table.retired.extend(user.certificate.clone());
        Ok(true)
    }

    /// Rejects a Redis command that concerns a user with a role or of a tenant. Otherwise `+acl` would be enough to set
    /// the password of an admin, or to enter any tenant.
    fn check_port(&self, name: &str, user: &User) -> Result<(), EditError> {
        let reason = match user {
            _ if self.actor.port == Port::Native => return Ok(()),
            User { role: Some(_), .. } => "has a role",
            User { tenant, .. } if !tenant.is_default() => "belongs to a tenant",
            _ => return Ok(()),
        };
        Err(EditError::new(
            EditErrorKind::Denied,
            format!("the user {name} {reason}, so only `flotilla user` can change it"),
        ))
    }

    fn make_strict(&mut self) -> Result<usize, EditError> {
        if let Some(certificate) = &self.actor.certificate
            && let Holder::Client(name) = &certificate.holder
            && self.policy.judge(certificate) == Judgement::Unnamed
        {
            if self.policy.user(name).is_some() {
                return Err(conflict(format!(
                    "your certificate {name} must become an admin first, but a user of that name exists: run \
                     `flotilla user add NAME --role admin --cert-name {name} --no-password`"
                )));
            }
            self.set_user(&UserChange {
                name: name.clone(),
                rules: vec!["on".to_owned()],
                role: Setting::Set(Role::Admin),
                certificate: Setting::Set(name.clone()),
                ..UserChange::default()
            })?;
        }
        Ok(usize::from(!std::mem::replace(&mut self.table.strict, true)))
    }

    fn revoke(&mut self, key: Fingerprint, note: &str) -> Result<usize, EditError> {
        if note.len() > NAME_BYTES_MAX {
            return Err(invalid(format!(
                "the note of a revocation may have at most {NAME_BYTES_MAX} bytes"
            )));
        }
        if self
            .actor
            .certificate
            .as_ref()
            .is_some_and(|own| own.fingerprint == key)
        {
            return Err(conflict(
                "this command uses the key that it would revoke: create a new certificate, and revoke the old \
                 one with it",
            ));
        }
        Ok(usize::from(
            self.table.revoked.insert(key, note.to_owned()).is_none(),
        ))
    }

    fn unrevoke(&mut self, key: &Fingerprint) -> Result<usize, EditError> {
        let missing = || EditError::new(EditErrorKind::NotFound, format!("the key {key} is not revoked"));
        self.table.revoked.remove(key).map(|_| 1).ok_or_else(missing)
    }

    /// Rejects the edit if no user is an admin afterwards, and either access is strict or the sender loses its
    /// own access as an admin.
    fn check_admins(&self) -> Result<(), EditError> {
        let after = self.policy.with_table(self.table.clone());
        let own = self
            .actor
            .certificate
            .as_ref()
            .filter(|_| self.actor.port == Port::Native);
        let is_demoted =
            own.is_some_and(|own| !matches!(after.judge(own), Judgement::Node | Judgement::Unnamed));
        if !self.table.has_admin() && (self.table.strict || is_demoted) {
            Err(conflict(
                "no enabled admin with a certificate would be left: first run `flotilla user add NAME --role \
                 admin --cert-name NAME --no-password`",
            ))
        } else {
            Ok(())
        }
    }
}

/// Rejects a change of the user `default` that would have no effect, because the node's `options` decide how that
/// user logs in. `user` is the result of the change.
fn check_default(options: DefaultUser, change: &UserChange, user: &mut User) -> Result<(), EditError> {
    let disables = |rule: &String| rule.eq_ignore_ascii_case("off") || rule.eq_ignore_ascii_case("reset");
    match options {
        DefaultUser::Open => Ok(()),
        DefaultUser::Password(hash) => {
            user.has_option_password = user.passwords == [hash];
            let has_no_login = !user.enabled && !user.nopass && user.passwords.is_empty();
            if user.has_option_password || has_no_login {
                return Ok(());
            }
            Err(conflict(
                "the option resp.password sets the password of the user default: change that option on all nodes, \
                 or add another user",
            ))
        }
        DefaultUser::Disabled if !user.enabled && change.rules.iter().any(disables) => Ok(()),
        DefaultUser::Disabled => Err(conflict(
            "the option resp.default_user disables the user default: change that option on all nodes, or add \
             another user",
        )),
    }
}

impl<T: Clone> Setting<T> {
    fn apply_to(&self, field: &mut Option<T>) {
        match self {
            Setting::Keep => {}
            Setting::Clear => *field = None,
            Setting::Set(value) => *field = Some(value.clone()),
        }
    }
}

/// Calls `change` for each item, and returns the number of calls that changed something.
fn count_changes<T>(
    items: &[T],
    mut change: impl FnMut(&T) -> Result<bool, EditError>,
) -> Result<usize, EditError> {
    items.iter().map(|item| change(item).map(usize::from)).sum()
}

/// Returns `true` if `name` is valid. A word that starts like a password rule means that the name was forgotten.
fn is_name(name: &str) -> bool {
    !name.starts_with(['>', '<', '#', '!'])
        && (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(|c: char| c.is_whitespace() || c.is_control())
}

fn check_name(kind: &str, name: &str) -> Result<(), EditError> {
    if is_name(name) {
        Ok(())
    } else {
        Err(invalid(format!(
            "the name of a {kind} must have between 1 and {NAME_BYTES_MAX} bytes, contain no spaces or control \
             characters, and not start with >, <, # or !"
        )))
    }
}

/// Returns a rule for an error message. Everything after a character that introduces a password or a hash is
/// omitted, also if several rules were passed as one.
fn shown(rule: &str) -> String {
    match rule.find(['>', '<', '#', '!']) {
        Some(at) => format!("{}...", &rule[..=at]),
        None => rule.to_owned(),
    }
}

/// Lists the first few names, and counts the others.
fn list(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(SUMMARY_NAMES_MAX);
    let shown: Vec<String> = names.take(SUMMARY_NAMES_MAX).collect();
    match more {
        0 => shown.join(", "),
        _ => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Returns `name` unless it is invalid, because it may then be a whole command line with a password.
fn shown_name(name: &str) -> String {
    if is_name(name) { name } else { "(invalid)" }.to_owned()
}

fn invalid(message: impl Into<String>) -> EditError {
    EditError::new(EditErrorKind::Invalid, message)
}

fn conflict(message: impl Into<String>) -> EditError {
    EditError::new(EditErrorKind::Conflict, message)
}

#[cfg(test)]
mod tests;
