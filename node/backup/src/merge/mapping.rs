//! Selects keys of a backup, and gives them the stored keys that they have in the target.

use super::TenantMap;
use crate::cut::{Scope, record_name};
use crate::format::{BackupTenant, Part};
use crate::target::Limits;
use bytes::Bytes;
use flotilla_client::internal::protocol::DATABASE_PREFIX;
use flotilla_client::internal::protocol::spans::{KeySpan, stored_key};
use flotilla_kv::database::{HIDDEN, TenantId};

/// A database and a key. Records are sorted by this pair.
pub(crate) type Name<'a> = (u16, &'a [u8]);

/// The keys to take from a backup, and their names in the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mapping {
    /// All keys, under their own names.
    All,
    /// All keys of some tenants.
    Tenants(TenantMap),
    /// The keys of one database that start with a prefix.
    Prefix {
        /// The number of the database, in the backup and in the target.
        database: u16,
        /// The prefix in the backup.
        from: Bytes,
        /// The prefix that replaces it in the target.
        to: Bytes,
    },
}

impl From<Scope> for Mapping {
    /// Returns the mapping that takes the keys of `scope` under their own names.
    fn from(scope: Scope) -> Mapping {
        match scope {
            Scope::All | Scope::BackedUp(_) => Mapping::All,
            Scope::Tenants(ids) => {
                let tenant = |id| BackupTenant {
                    id,
                    ..BackupTenant::default()
                };
                let tenants: Vec<BackupTenant> = ids.into_iter().map(tenant).collect();
                Mapping::Tenants(TenantMap::new(tenants.iter().map(|tenant| (tenant, tenant.id))))
            }
            Scope::Prefix { database, prefix } => Mapping::Prefix {
                database,
                from: prefix.clone(),
                to: prefix,
            },
        }
    }
}

impl Mapping {
    /// Returns the keys that the mapping covers in the target.
    pub fn target(&self) -> Scope {
        match self {
            Mapping::All => Scope::All,
            Mapping::Tenants(map) => map.target(),
            Mapping::Prefix { database, to, .. } => Scope::Prefix {
                database: *database,
                prefix: to.clone(),
            },
        }
    }

    /// Returns this choice of keys within `tenant` of a backup, whose keys get the ID `target`.
    ///
    /// # Panics
    ///
    /// Panics like [`TenantMap::new`].
    #[must_use]
    pub fn of_tenant(&self, tenant: &BackupTenant, target: TenantId) -> Mapping {
        let Mapping::Prefix { database, from, to } = self else {
            return Mapping::Tenants(TenantMap::new([(tenant, target)]));
        };
        let (_, from) = record_name(tenant.id.database(*database), from);
        let (database, to) = record_name(target.database(*database), to);
        Mapping::Prefix { database, from, to }
    }

    /// Returns the keys that the mapping covers in the backup.
    pub(crate) fn source(&self) -> Scope {
        match self {
            Mapping::All => Scope::All,
            Mapping::Tenants(map) => map.source(),
            Mapping::Prefix { database, from, .. } => Scope::Prefix {
                database: *database,
                prefix: from.clone(),
            },
        }
    }

    /// Divides the target into spans within which the keys have the order of their records.
    pub(crate) fn ordered_spans(&self) -> Vec<KeySpan> {
        match self {
            Mapping::Tenants(map) => map.ordered_spans(),
            _ => self.target().spans(),
        }
    }

    /// Narrows the mapping to the keys that a backup covers, so that a restore never replaces keys about which the
    /// backup says nothing. Returns `None` if they have no key in common.
    pub(crate) fn within(&self, covered: &Scope) -> Option<Mapping> {
        let Scope::Prefix { database, prefix } = covered else {
            return Some(self.clone());
        };
        match self {
            Mapping::All => Some(covered.clone().into()),
            Mapping::Tenants(_) => None,
            Mapping::Prefix { database: other, .. } if other != database => None,
            Mapping::Prefix { from, .. } if from.starts_with(prefix) => Some(self.clone()),
            Mapping::Prefix { from, to, .. } => Some(Mapping::Prefix {
                database: *database,
                to: [to, prefix.strip_prefix(&from[..])?].concat().into(),
                from: prefix.clone(),
            }),
        }
    }

    /// Returns the stored key of a record in the target, or `None` if the record is not selected.
    pub(crate) fn apply(&self, database: u16, key: &Bytes) -> Option<Bytes> {
        let renamed = match self {
            Mapping::All => key.clone(),
            Mapping::Tenants(map) => return map.apply(Mapping::All.apply(database, key)?),
            Mapping::Prefix {
                database: own, from, ..
            } if *own != database || !key.starts_with(from) => return None,
            Mapping::Prefix { from, to, .. } if from == to => key.clone(),
            Mapping::Prefix { from, to, .. } => [to, &key[from.len()..]].concat().into(),
        };
        Some(if database == 0 {
            renamed
        } else {
            stored_key(database, &renamed)
        })
    }

    /// Returns limits that suffice for all selected records of `part` under their new names.
    pub(crate) fn needs(&self, part: &Part) -> Limits {
        let (database, growth) = match self {
            Mapping::All | Mapping::Tenants(_) => (part.last.database, 0),
            Mapping::Prefix { database, from, to } => (*database, to.len().saturating_sub(from.len())),
        };
        Limits {
            key_bytes: part.key_bytes_max.saturating_add(growth as u64),
            value_bytes: part.value_bytes_max,
            // The last database holds only functions and tenants, to which `resp.databases` does not apply.
            databases: if database == HIDDEN {
                0
            } else {
                u64::from(database) + 1
            },
        }
    }

    /// Returns the spans of the target into which the selected records from `first` to `last` fall. Each lies
    /// within one of the [`Mapping::ordered_spans`].
    pub(crate) fn spans_of(&self, first: Name<'_>, last: Name<'_>) -> Vec<KeySpan> {
        if let Mapping::Tenants(map) = self {
            let extents = Mapping::All.spans_of(first, last);
            return extents.iter().flat_map(|extent| map.spans_of(extent)).collect();
        }
        let spans = self.target().spans();
        let clipped = spans
            .iter()
            .filter_map(|bounds| self.span_within(bounds, first, last));
        clipped.collect()
    }

    /// Returns the part of `bounds` into which the selected records from `first` to `last` fall. `bounds` holds
    /// either only keys of database 0 or none of them, so the stored order within it is the order of records.
    fn span_within(&self, bounds: &KeySpan, first: Name<'_>, last: Name<'_>) -> Option<KeySpan> {
        let least = match self {
            Mapping::All | Mapping::Tenants(_) => (u16::from(bounds.start == DATABASE_PREFIX), &[][..]),
            Mapping::Prefix { database, from, .. } => (*database, &from[..]),
        };
        let stored = |(database, key): Name<'_>| {
            let is_comparable = (database == 0) == (least.0 == 0);
            self.apply(database, &Bytes::copy_from_slice(key))
                .filter(|_| is_comparable)
        };
        let first = Some(first.max(least)).filter(|first| *first <= last)?;
        let span = KeySpan {
            start: stored(first)?,
            end: stored(last).map(|last| [&last[..], &[0]].concat().into()),
        };
        span.overlap(bounds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renaming(database: u16, from: &'static str, to: &'static str) -> Mapping {
        let from = from.into();
        let to = to.into();
        Mapping::Prefix { database, from, to }
    }

    #[test]
    fn a_mapping_shrinks_to_the_scope_of_the_backup() {
        let covered = renaming(2, "", "cart:").target();
        for (asked, narrowed) in [
            (Mapping::All, Some(renaming(2, "cart:", "cart:"))),
            (renaming(2, "cart:7", "x"), Some(renaming(2, "cart:7", "x"))),
            (renaming(2, "ca", "old:"), Some(renaming(2, "cart:", "old:rt:"))),
            (renaming(2, "user:", "user:"), None),
            (renaming(0, "cart:", "cart:"), None),
        ] {
            assert_eq!(asked.within(&covered), narrowed, "{asked:?}");
        }
    }

    /// Checks every interval of some names: its spans contain exactly the selected names within the interval.
    #[test]
    fn the_spans_of_a_part_contain_its_keys_and_no_others() {
        let keys = [
            &b""[..],
            b"a",
            b"b",
            b"b1",
            b"b\xff\xff\xff",
            b"c",
            b"\xff\xff\xff",
        ];
        let names: Vec<Name<'_>> = (0..3)
            .flat_map(|database| keys.map(|key| (database, key)))
            .collect();
        let intervals = || {
            names
                .iter()
                .flat_map(|first| names.iter().map(move |last| *first..=*last))
        };
        for mapping in [
            Mapping::All,
            renaming(0, "", ""),
            renaming(0, "b", ""),
            renaming(0, "", "x"),
            renaming(1, "b", "old:"),
        ] {
            for interval in intervals().filter(|interval| !interval.is_empty()) {
                let spans = mapping.spans_of(*interval.start(), *interval.end());
                for name in &names {
                    let Some(stored) = mapping.apply(name.0, &Bytes::copy_from_slice(name.1)) else {
                        continue;
                    };
                    let is_covered = spans.iter().any(|span| span.contains(&stored));
                    assert_eq!(
                        is_covered,
                        interval.contains(name),
                        "{mapping:?} {interval:?} {name:?}"
                    );
                }
            }
        }
        assert_eq!(renaming(0, "b", "b").spans_of((0, b"c"), (1, b"b")), []);
    }
}
