//! The manifest, which describes a backup and makes it complete.

use super::id::BackupId;
use super::purpose::Purpose;
use super::tenant::{BackupTenant, DEFAULT_TENANT};
use super::{
    DecodeError, ENCRYPTED_SUFFIX, FORMAT, FORMAT_LACKING_KEYS, FORMAT_WITH_TENANTS, json, legacy, sha256,
};
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{KeySpan, Position};
use flotilla_kv::database::TenantId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

// The envelope around the manifest's JSON. It is the same in all formats, so that every version can distinguish
// a damaged manifest from a newer one.
const BEFORE_HASH: &str = "{\"sha256\":\"";
const AFTER_HASH: &str = "\",\"manifest\":";
const AFTER_BODY: &str = "}\n";
const HASH_DIGITS: usize = 64;

/// The description of one backup. It is never encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The backup's ID, which includes the time of its cut.
    pub id: BackupId,
    /// The ID of the cluster.
    pub cluster: String,
    /// The backup whose state this one changes, or `None` for a full backup.
    pub parent: Option<BackupId>,
    /// The keys that the backup covers.
    pub scope: Scope,
    /// The public keys to which the parts and indexes are encrypted. The list is empty if they are not encrypted.
    pub recipients: Vec<String>,
    /// The files, and the numbers of records in them.
    pub contents: Contents,
    /// The positions of the cut, from which an incremental backup can continue. The list may be empty.
    #[serde(with = "json::cursor")]
    pub cursor: Vec<Position>,
    /// The bytes of the [`Witness`](flotilla_client::Witness) that has checked these positions. They are empty if the
    /// backup has no positions, or if the command or the nodes ran 0.1.2.
    #[serde(default, skip_serializing_if = "Bytes::is_empty", with = "json::base64")]
    pub witness: Bytes,
}

/// The keys that a backup covers. The default is all keys of all databases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The database, or `None` for all keys of all databases.
    pub database: Option<u16>,
    /// The prefix of the keys in that database. It is empty if `database` is `None`.
    #[serde(with = "json::base64")]
    pub prefix: Bytes,
}

/// The files of a backup, or of one process's share of it. It contains no value, so it needs no encryption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The totals over all parts.
    pub counts: Counts,
    /// The indexes. Each process that wrote parts has its own, because it cannot decrypt those of the others.
    pub indexes: Vec<StoredFile>,
    /// The parts, in no particular order.
    pub parts: Vec<StoredFile>,
    /// The keys that were fenced at the cut. A full backup lacks them, and an incremental one lacks their changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
    /// The earliest moment for which a restore selects this backup, if it holds the state just before a flush. The
    /// moment is in milliseconds since 1970, and precedes the backup's own time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_flush_from_ms: Option<u64>,
    /// The tenants, including the default one. The list is empty if the cluster has never used tenants, or if the
    /// backup covers only one database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<BackupTenant>,
}

/// Keys that a backup has left out, because a restore or an import was loading them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// The stored keys.
    #[serde(with = "json::span")]
    pub span: KeySpan,
    /// The name of their fence.
    pub fence: String,
    /// The purpose of their fence. A manifest of 0.1.3 has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<Purpose>,
}

impl LeftOut {
    fn purpose(&self) -> Purpose {
        self.purpose
            .clone()
            .unwrap_or_else(|| legacy::purpose_in_name(&self.fence))
    }

    /// Returns `true` if the fence belongs to a restore or an import that has found its target empty, so that no
    /// key is missing.
    pub(crate) fn began_empty(&self) -> bool {
        match self.purpose() {
            Purpose::Restore(restore) => !restore.replaces,
            Purpose::Import { empty, .. } => empty,
            Purpose::KeyImport | Purpose::Unknown => false,
        }
    }

    /// Returns `true` if the fence belongs to an import into whole databases.
    pub(crate) fn is_of_databases(&self) -> bool {
        matches!(self.purpose(), Purpose::Import { .. })
    }

    /// Returns `true` if all fenced keys belong to one tenant other than the default one.
    fn is_of_one_tenant(&self) -> bool {
        let tenant = TenantId::of(&self.span.start);
        let ends_within =
            |(_, end): &(Bytes, Option<Bytes>)| self.span.end.is_some() && self.span.end <= *end;
        !tenant.is_default() && tenant.spans().iter().all(ends_within)
    }

    /// Returns the backup that was being restored, or `None` for the fence of an import.
    pub(crate) fn restored_backup(&self) -> Option<BackupId> {
        Some(self.purpose().restore()?.backup.clone())
    }
}

/// The amount of data in some parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// The number of records of keys, including deletions.
    pub records: u64,
    /// The number of records that delete a key.
    pub deletions: u64,
    /// The size of the keys and values before compression, in bytes.
    pub bytes: u64,
    /// The number of keys that hold collections.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub collections: u64,
    /// The number of records of members, including removed ones. They do not count in `records`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub members: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A file in a backup's folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The name within the folder.
    pub name: String,
    /// The size in bytes.
    pub bytes: u64,
    /// The SHA-256 hash of the file as it is stored, in lower-case hexadecimal digits.
    pub sha256: String,
}

impl Manifest {
    /// The name of the manifest in a backup's folder.
    pub const FILE: &str = "manifest.json";

    /// Returns the time of the backup's cut, in milliseconds since 1970.
    pub fn time_ms(&self) -> u64 {
        self.id.time_ms()
    }

    /// Returns `true` if an identity is needed to read the backup's records.
    pub fn is_encrypted(&self) -> bool {
        !self.recipients.is_empty()
    }

    /// Returns `true` if the backup has left out keys that may have existed before their fence. Its
    /// descendants have those keys again, unless they leave them out too.
    pub fn lacks_keys(&self) -> bool {
        !self.contents.left_out.iter().all(LeftOut::began_empty)
    }

    /// Returns `true` if the backup has all keys that clients could use at its time.
    ///
    /// An import into whole databases has found them empty or deletes their keys at once, and may
    /// follow its source for weeks, during which the other databases need backups that count. The
    /// other tenants need them too while one tenant is being restored.
    pub fn has_keys_in_use(&self) -> bool {
        let is_unused =
            |part: &LeftOut| part.began_empty() || part.is_of_databases() || part.is_of_one_tenant();
        self.contents.left_out.iter().all(is_unused)
    }

    /// Returns `true` if this backup is of the same cluster and scope as `child`, as a parent must be.
    pub(crate) fn may_precede(&self, child: &Manifest) -> bool {
        self.cluster == child.cluster && self.scope == child.scope
    }

    /// Encodes the manifest with its checksum.
    pub fn encode(&self) -> Bytes {
        let format = if !self.contents.tenants.is_empty() {
            FORMAT_WITH_TENANTS
        } else if self.lacks_keys() {
            FORMAT_LACKING_KEYS
        } else {
            FORMAT
        };
        let body =
            serde_json::to_string(&json::versioned(self, format)).expect("all keys of the JSON are strings");
        Manifest::seal(&body)
    }

    /// Wraps a manifest's JSON in the envelope with its checksum.
    pub(crate) fn seal(body: &str) -> Bytes {
        [
            BEFORE_HASH,
            &sha256(body.as_bytes()),
            AFTER_HASH,
            body,
            AFTER_BODY,
        ]
        .concat()
        .into()
    }

    /// Decodes a manifest.
    ///
    /// # Errors
    ///
    /// Fails if any bit of the file has changed, if it contradicts itself, or if its format is newer.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, DecodeError> {
        let unwrap = || {
            let (hash, rest) = bytes
                .strip_prefix(BEFORE_HASH.as_bytes())?
                .split_at_checked(HASH_DIGITS)?;
            Some((
                hash,
                rest.strip_prefix(AFTER_HASH.as_bytes())?
                    .strip_suffix(AFTER_BODY.as_bytes())?,
            ))
        };
        let (hash, body) =
            unwrap().ok_or_else(|| DecodeError::damaged("it is truncated, or is not a manifest"))?;
        if sha256(body).as_bytes() != hash {
            return Err(DecodeError::damaged("it does not match its checksum"));
        }
        let manifest: Manifest = json::decode(body, FORMAT_WITH_TENANTS)?;
        manifest.check().map_err(DecodeError::Damaged)?;
        Ok(manifest)
    }

    /// Returns the first contradiction in the manifest as an error.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.id.is_full() != self.parent.is_none() {
            return Err("only an incremental backup has a parent, and it must have one".to_owned());
        }
        if self.scope.database.is_none() && !self.scope.prefix.is_empty() {
            return Err("its scope has a prefix, but no database".to_owned());
        }
        let mut tenant_names = BTreeSet::new();
        let mut tenant_ids = BTreeSet::new();
        for BackupTenant { name, id, .. } in &self.contents.tenants {
            let is_valid = *id <= TenantId::MAX && id.is_default() == (name == DEFAULT_TENANT);
            if !is_valid || !tenant_names.insert(name) || !tenant_ids.insert(id) {
                return Err(format!("the tenant {name:?} is invalid or repeated"));
            }
        }
        let mut names = BTreeSet::from([Manifest::FILE]);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        for file in self.contents.files() {
            let name = file.name.as_str();
            let is_plain = name.starts_with(char::is_alphanumeric) && name.bytes().all(is_allowed);
            if !is_plain || file.is_encrypted() != self.is_encrypted() || !names.insert(name) {
                return Err(format!("the file name {name:?} is invalid or repeated"));
            }
        }
        Ok(())
    }
}

impl Scope {
    /// Returns the stored keys of the scope, in key order.
    pub fn spans(&self) -> Vec<KeySpan> {
        match self.database {
            Some(database) => KeySpan::of_prefix(database, &self.prefix),
            None => vec![KeySpan::ALL],
        }
    }
}

impl std::fmt::Display for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.database {
            None => write!(f, "all keys"),
            Some(database) if self.prefix.is_empty() => write!(f, "database {database}"),
            Some(0) => write!(f, "prefix `{}`", self.prefix.escape_ascii()),
            Some(database) => write!(
                f,
                "prefix `{}` of database {database}",
                self.prefix.escape_ascii()
            ),
        }
    }
}

impl Contents {
    /// Adds the files of another share.
    pub fn extend(&mut self, other: Contents) {
        self.counts.add(other.counts);
        self.indexes.extend(other.indexes);
        self.parts.extend(other.parts);
    }

    /// Returns the indexes and the parts.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        self.indexes.iter().chain(&self.parts)
    }

    /// Returns the size of all files in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.files().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }
}

impl Counts {
    /// Adds the counts of other parts.
    pub fn add(&mut self, other: Counts) {
        self.records = self.records.saturating_add(other.records);
        self.deletions = self.deletions.saturating_add(other.deletions);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.collections = self.collections.saturating_add(other.collections);
        self.members = self.members.saturating_add(other.members);
    }
}

impl StoredFile {
    /// Describes a file with the given content.
    pub(crate) fn of(name: String, content: &[u8]) -> StoredFile {
        StoredFile {
            name,
            bytes: content.len() as u64,
            sha256: sha256(content),
        }
    }

    /// Returns `true` if the file is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.name.ends_with(ENCRYPTED_SUFFIX)
    }
}
