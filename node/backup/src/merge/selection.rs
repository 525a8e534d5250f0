//! Chooses the backup to read.

use super::{Chain, Mapping};
use crate::Progress;
use crate::cut::Scope;
use crate::format::{BackupId, BackupTenant, DEFAULT_TENANT, Manifest};
use crate::{Error, ErrorKind, Identity, Repository, Result};
use bytes::Bytes;
use chrono::DateTime;
use flotilla_client::internal::protocol::spans::split_stored_key;

/// The way in which a backup is chosen from a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The newest backup.
    Newest,
    /// The newest backup that is not later than this time, in milliseconds since 1970.
    At(u64),
    /// The backup with this ID.
    Id(BackupId),
}

impl Choice {
    /// Parses a time with a zone, such as `2026-12-26T14:02:00Z`. Returns it in milliseconds since 1970.
    ///
    /// # Errors
    ///
    /// Returns a message that shows the accepted form.
    pub fn parse_time(text: &str) -> Result<u64, String> {
        let text = text.trim();
        // `date` and many logs write the zone as `UTC`, or as an offset without a colon.
        let plain = text
            .strip_suffix("UTC")
            .map_or(text.to_owned(), |time| format!("{}Z", time.trim_end()));
        let plain = plain.to_uppercase().replacen(' ', "T", 1);
        let formats = ["%Y-%m-%dT%H:%M:%S%.f %#z", "%Y-%m-%dT%H:%M %#z"];
        let time = formats
            .iter()
            .find_map(|format| DateTime::parse_from_str(&plain, format).ok());
        time.and_then(|time| u64::try_from(time.timestamp_millis()).ok()).ok_or_else(|| {
            format!("`{text}` is not a time with a zone: write it like 2026-12-26T14:02:00Z or 2026-12-26T15:02+01:00")
        })
    }
}

/// A backup, and the keys to take from it.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The backup's repository.
    pub repository: Repository,
    /// The secret key, if the backup is encrypted.
    pub identity: Option<Identity>,
    /// The backup's ID.
    pub backup: BackupId,
    /// The selected keys, all of which the backup covers.
    pub mapping: Mapping,
}

impl Selection {
    /// Chooses a backup, and narrows `mapping` to the keys that it covers. Reads only its manifest.
    ///
    /// # Errors
    ///
    /// Fails if there is no such backup, if its manifest cannot be read, or if it covers none of the keys.
    pub async fn choose(
        repository: Repository,
        identity: Option<Identity>,
        choice: &Choice,
        mapping: &Mapping,
    ) -> Result<Selection> {
        let manifest = match choice {
            Choice::Newest => repository.at(u64::MAX).await?,
            Choice::At(time_ms) => repository.at(*time_ms).await?,
            Choice::Id(id) => repository.manifest(id).await?,
        };
        let mapping = mapping.within(&scope_of(&manifest)).ok_or_else(|| {
            let message = format!("backup {} covers only {}", manifest.id, manifest.scope);
            Error::new(ErrorKind::NotFound, message).with_hint("check --prefix and --database")
        })?;
        Ok(Selection {
            repository,
            identity,
            backup: manifest.id,
            mapping,
        })
    }

    /// Returns the tenants of the backup. The list is empty if it has only keys of the default tenant.
    ///
    /// # Errors
    ///
    /// Fails if the manifest cannot be read.
    pub async fn tenants(&self) -> Result<Vec<BackupTenant>> {
        Ok(self.repository.manifest(&self.backup).await?.contents.tenants)
    }

    /// Returns `true` if the backup has a key of a tenant other than the default one, whatever its manifest lists.
    ///
    /// # Errors
    ///
    /// Fails if an index or a part cannot be read.
    pub async fn has_keys_of_tenants(&self) -> Result<bool> {
        let (start, _) = flotilla_kv::database::tenants();
        let (database, first_key) = split_stored_key(&start);
        // The first byte is the same in the IDs of all tenants.
        let prefix = Bytes::copy_from_slice(&first_key[..1]);
        let selection = Selection {
            mapping: Scope::Prefix { database, prefix }.into(),
            ..self.clone()
        };
        let chain = Chain::open(selection, &Progress::default()).await?;
        for section in chain.sections() {
            if chain.read(section).await?.next().await?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Selects the backup that precedes a flush of `tenant` instead, if `choice` names the moment before one.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be read.
    pub async fn prefer_flush_of(&mut self, tenant: &str, choice: &Choice) -> Result<()> {
        if let Choice::At(time_ms) = choice
            && let Some(id) = self.repository.before_flush_of(tenant, *time_ms).await?
        {
            self.backup = id;
        }
        Ok(())
    }

    /// Returns the backup's tenant with this `name`.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` if the backup lacks the tenant, or lacks its keys because it was a cache.
    pub async fn tenant(&self, name: &str) -> Result<BackupTenant> {
        let backup = &self.backup;
        let found = self
            .tenants()
            .await?
            .into_iter()
            .find(|tenant| tenant.name == name);
        let (message, hint) = match found {
            None if name == DEFAULT_TENANT => return Ok(BackupTenant::only()),
            Some(tenant) if tenant.has_keys() => return Ok(tenant),
            Some(_) => (
                format!("backup {backup} has no keys of the tenant {name}, because it was a cache"),
                "choose another tenant with --tenant, or a backup from before it became a cache with --at",
            ),
            None => (
                format!("backup {backup} has no tenant {name}"),
                "check the name, or choose a backup from a time at which the tenant existed with --at",
            ),
        };
        Err(Error::new(ErrorKind::NotFound, message).with_hint(hint))
    }
}

pub(super) fn scope_of(manifest: &Manifest) -> Scope {
    let prefix = manifest.scope.prefix.clone();
    manifest
        .scope
        .database
        .map_or(Scope::All, |database| Scope::Prefix { database, prefix })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_zone() {
        for text in [
            "2026-12-26T14:02:00Z",
            "2026-12-26 14:02:00.000z",
            "2026-12-26T15:02+01:00",
            "2026-12-26T15:02:00+0100",
            "2026-12-26 15:02:00 +0100",
            "2026-12-26 14:02:00 UTC",
        ] {
            assert_eq!(Choice::parse_time(text), Ok(1_798_293_720_000), "{text}");
        }
        for text in [
            "2026-12-26T14:02:00",
            "2026-12-26T14:02",
            "2026-12-26",
            "1969-01-01T00:00Z",
            "",
        ] {
            assert!(Choice::parse_time(text).is_err(), "{text}");
        }
    }
}
