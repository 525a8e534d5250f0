//! A user, and the ACL rules that concern its passwords. `rights.rs` handles all other rules.

use crate::digest::Digest;
use crate::rights::{Rights, RuleError};
use crate::role::{Right, Role};
use flotilla_kv::database::TenantId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum number of passwords of one user.
pub const PASSWORDS_MAX: usize = 16;

/// A user of the cluster. The default value is a new user, which is disabled and may do nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// Whether the user can log in (`on`).
    pub enabled: bool,
    /// Whether any password is accepted (`nopass`). It applies only to trusted connections.
    pub nopass: bool,
    /// The valid passwords, oldest first.
    pub passwords: Vec<PasswordHash>,
    /// The commands, keys, channels and databases that the user may use.
    pub rights: Rights,
    /// The user's role, if it may send requests about the cluster.
    pub role: Option<Role>,
    /// The name in the client certificates that log this user in.
    pub certificate: Option<String>,
    /// The version of the table that created or disabled the user, or in which an admin replaced all its
    /// passwords. A login with a password ends when this changes, even on a node that has skipped versions.
    #[serde(default)]
    pub logins_from: u64,
    /// Whether `passwords` is a copy of the option `resp.password`. Only nodes of 0.1.4 use that copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_option_password: bool,
    /// The tenant whose keys and channels the user's rules refer to.
    #[serde(default, skip_serializing_if = "TenantId::is_default")]
    pub tenant: TenantId,
}

/// The SHA-256 digest of a password, which is the form that Redis uses too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PasswordHash(Digest);

impl PasswordHash {
    /// The value that replaces each hash in a table for a reader who must not see them.
    pub const HIDDEN: PasswordHash = PasswordHash(Digest::ZERO);

    /// Hashes a password.
    pub fn of(password: &[u8]) -> PasswordHash {
        PasswordHash(Digest::of(password))
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Omits the digest, because a weak password can be recovered from it.
impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// Returns a rule as it may be sent to other nodes. The password in `>password` or `<password` is replaced
/// with its hash.
///
/// # Errors
///
/// Fails if any other rule is not valid UTF-8.
pub fn hide_password(rule: &[u8]) -> Result<String, RuleError> {
    match rule.split_first() {
        Some((b'>', password)) => Ok(format!("#{}", PasswordHash::of(password))),
        Some((b'<', password)) => Ok(format!("!{}", PasswordHash::of(password))),
        _ => String::from_utf8(rule.to_vec()).map_err(|_| RuleError::new("A rule must be valid UTF-8")),
    }
}

impl User {
    /// Applies one ACL rule. `reset` keeps the role, the tenant and the certificate, which are not rules.
    ///
    /// # Errors
    ///
    /// Fails if the rule is unknown or malformed, or removes a password that the user does not have.
    pub fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        let rule = hide_password(rule.as_bytes())?;
        if let Some(hash) = rule.strip_prefix('#') {
            return self.add_password(parse_hash(hash)?);
        }
        if let Some(hash) = rule.strip_prefix('!') {
            return self.remove_password(parse_hash(hash)?);
        }
        match rule.to_ascii_lowercase().as_str() {
            "" => {}
            "on" => self.enabled = true,
            "off" => self.enabled = false,
            "nopass" => {
                self.nopass = true;
                self.passwords = Vec::new();
            }
            "resetpass" => {
                self.nopass = false;
                self.passwords = Vec::new();
            }
            "reset" => {
                *self = User {
                    role: self.role,
                    tenant: self.tenant,
                    logins_from: self.logins_from,
                    certificate: self.certificate.take(),
                    ..User::default()
                }
            }
            _ => self.rights.apply(&rule)?,
        }
        Ok(())
    }

    /// Returns `true` if `hash` belongs to one of the user's passwords.
    pub(crate) fn has_password(&self, hash: &PasswordHash) -> bool {
        self.passwords.iter().any(|known| known.0.matches(&hash.0))
    }

    /// Returns `true` if the user's role has `right`, or if `right` needs no role.
    pub fn has(&self, right: Right) -> bool {
        right == Right::Connect || self.role.is_some_and(|role| role.has(right))
    }

    /// Returns the rules that recreate this user, as `ACL LIST` shows them after the name.
    pub fn rules(&self) -> String {
        let mut words = vec![if self.enabled { "on" } else { "off" }.to_owned()];
        words.extend(self.nopass.then(|| "nopass".to_owned()));
        words.extend(self.passwords.iter().map(|hash| format!("#{hash}")));
        words.push(self.rights.to_string());
        words.join(" ")
    }

    fn add_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        if hash == PasswordHash::HIDDEN {
            return Err(RuleError::new(
                "This hash only stands for a hidden one; use `flotilla user export`",
            ));
        }
        self.passwords.retain(|known| *known != hash);
        if self.passwords.len() == PASSWORDS_MAX {
            return Err(RuleError::new(format!(
                "A user can have at most {PASSWORDS_MAX} passwords"
            )));
        }
        self.passwords.push(hash);
        self.nopass = false;
        Ok(())
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        if !self.passwords.contains(&hash) {
            return Err(RuleError::new(
                "The password you are trying to remove from the user does not exist",
            ));
        }
        self.passwords.retain(|known| *known != hash);
        Ok(())
    }
}

fn parse_hash(text: &str) -> Result<PasswordHash, RuleError> {
    text.parse().map(PasswordHash).map_err(|_| {
        RuleError::new(
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
        )
    })
}
