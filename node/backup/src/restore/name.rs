//! Describes a restore to operators, and labels its prefixes.
//!
//! The description is the name of the restore's fence. An example is `backup ID into prefix "old:" of database 0,
//! from prefix "cart:", replacing`. `format/legacy.rs` parses it, so its words must stay.

use crate::format::{Criterion, DEFAULT_TENANT, RestoreIdentity, RestoreTarget, format_time};
use crate::merge::Mapping;
use aws_lc_rs::digest::{SHA256, digest};
use flotilla_client::internal::protocol::spans::stored_key;
use flotilla_kv::database;
use std::fmt;

/// The number of characters of a prefix that a label shows. It keeps the name within the limit of 256 bytes.
const PREFIX_CHARS_MAX: usize = 40;

/// The greatest length of a fence's name, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// Returns the name of the fence. With long names of tenants it lacks its end, which the fence's purpose still has.
pub(super) fn of(identity: &RestoreIdentity) -> String {
    let mut name = identity.to_string();
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    name
}

impl fmt::Display for RestoreIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backup {} into {}", self.backup, self.target)?;
        if let Some(prefix) = &self.source_prefix {
            write!(f, ", from prefix {prefix}")?;
        }
        if let Some(tenant) = &self.source_tenant {
            write!(f, ", from tenant {tenant}")?;
        }
        if self.replaces {
            f.write_str(", replacing")?;
        }
        if self.shifts_deadlines {
            f.write_str(", shifting deadlines")?;
        }
        match self.chosen_by {
            Criterion::Newest => Ok(()),
            Criterion::Id => f.write_str(", chosen for its ID"),
            Criterion::Time(time_ms) => write!(f, ", chosen for {}", format_time(time_ms)),
        }
    }
}

impl fmt::Display for RestoreTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.database, &self.prefix) {
            (None, _) => f.write_str("all databases"),
            (Some(database), None) => write!(f, "database {database}"),
            (Some(database), Some(prefix)) => write!(f, "prefix {prefix} of database {database}"),
        }?;
        self.tenant
            .iter()
            .try_for_each(|tenant| write!(f, " of tenant {tenant}"))
    }
}

/// Returns the keys that `mapping` covers in the target, where the operator may have chosen a `tenant`.
pub(super) fn target_of(mapping: &Mapping, tenant: Option<&str>) -> RestoreTarget {
    let tenant = tenant.map(str::to_owned);
    let Mapping::Prefix { database, to, .. } = mapping else {
        return RestoreTarget {
            tenant,
            ..RestoreTarget::default()
        };
    };
    let (number, prefix) = within_tenant(*database, to);
    RestoreTarget {
        database: Some(number),
        prefix: (!prefix.is_empty()).then(|| label(&prefix)),
        // A prefix belongs to the default tenant whether or not the operator has named it.
        tenant: tenant.filter(|name| name != DEFAULT_TENANT),
    }
}

/// Returns a mapping's `database` and `prefix` as the clients of their tenant know them.
fn within_tenant(database: u16, prefix: &[u8]) -> (u16, Vec<u8>) {
    let stored = stored_key(database, prefix);
    let (id, prefix) = database::split(&stored);
    (id.number(), prefix.to_vec())
}

/// Returns the label of the prefix in the backup, if `mapping` renames the keys.
pub(super) fn source_prefix_of(mapping: &Mapping) -> Option<String> {
    let Mapping::Prefix { database, from, to } = mapping else {
        return None;
    };
    let (_, from) = within_tenant(*database, from);
    let (_, to) = within_tenant(*database, to);
    (from != to).then(|| label(&from))
}

/// Quotes a prefix in ASCII. A long one is shortened, and gets a hash that keeps it distinct.
fn label(prefix: &[u8]) -> String {
    let escaped = prefix.escape_ascii().to_string();
    if escaped.len() <= PREFIX_CHARS_MAX {
        return format!("\"{escaped}\"");
    }
    let hash = hex::encode(&digest(&SHA256, prefix).as_ref()[..5]);
    format!("\"{}\"...{hash}", &escaped[..PREFIX_CHARS_MAX - 12])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Purpose, legacy};

    fn name(database: u16, from: &[u8], to: &[u8], replaces: bool) -> RestoreIdentity {
        let from = from.to_vec().into();
        let to = to.to_vec().into();
        let mapping = Mapping::Prefix { database, from, to };
        RestoreIdentity {
            backup: "20261226T140200.000Z-full-5f3a9c01".parse().unwrap(),
            target: target_of(&mapping, None),
            source_tenant: None,
            source_prefix: source_prefix_of(&mapping),
            replaces,
            shifts_deadlines: true,
            chosen_by: if replaces {
                Criterion::Time(1_798_297_200_000)
            } else {
                Criterion::Id
            },
        }
    }

    /// A newer version must be able to resume or abort a restore that this one has begun.
    #[test]
    fn the_text_of_a_restore_name_never_changes() {
        assert_eq!(
            name(0, b"cart:", b"old:\xff", true).to_string(),
            "backup 20261226T140200.000Z-full-5f3a9c01 into prefix \"old:\\xff\" of database 0, from prefix \"cart:\", \
             replacing, shifting deadlines, chosen for 2026-12-26T15:00:00.000Z"
        );
        assert_eq!(name(1, b"", b"", false).target.to_string(), "database 1");
        assert_eq!(target_of(&Mapping::All, None).to_string(), "all databases");
    }

    #[test]
    fn the_encoding_of_a_restore_never_changes() {
        let expected = concat!(
            r#"{"kind":"restore","backup":"20261226T140200.000Z-full-5f3a9c01","#,
            r#""chosen_by":{"time":1798297200000},"target":{"database":1,"prefix":"\"b\""},"#,
            r#""source_prefix":"\"a\"","replaces":true,"shifts_deadlines":true}"#
        );
        assert_eq!(Purpose::Restore(name(1, b"a", b"b", true)).encode(), expected);
    }

    #[test]
    fn no_prefix_is_mistaken_for_another_part_of_the_name() {
        let long = [0xff; 5000];
        let prefixes = [
            &b""[..],
            b" into ",
            b"\", replacing",
            b", chosen for 5",
            &long,
            &long[1..],
            &[b'x'; 40],
            b"a, from prefix ",
            b"ends with \\",
            b"is shortened in its escape \xff, and continues",
        ];
        for (from, to) in prefixes.iter().flat_map(|from| prefixes.map(|to| (from, to))) {
            for replaces in [false, true] {
                let name = name(u16::MAX, from, to, replaces);
                assert!(name.to_string().len() <= 256, "{name}");
                let parsed = legacy::purpose_in_name(&name.to_string());
                assert_eq!(parsed, Purpose::Restore(name));
                assert_eq!(Purpose::decode(&parsed.encode()), Some(parsed));
            }
        }
        assert_ne!(label(&long), label(&long[1..]));
        let whole = RestoreIdentity {
            target: RestoreTarget::default(),
            chosen_by: Criterion::Newest,
            shifts_deadlines: false,
            ..name(0, b"", b"", false)
        };
        assert_eq!(
            legacy::purpose_in_name(&whole.to_string()),
            Purpose::Restore(whole)
        );
    }
}
