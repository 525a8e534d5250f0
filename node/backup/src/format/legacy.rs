//! Derives the purpose of a fence from its name, which is all that release 0.1.3 stores.
//!
//! This is needed for the fences and manifests of that release, and for fences that were raised below feature
//! level 10. `restore/name.rs` and `node/migrate/src/import/fence.rs` write the names.

use super::purpose::{Criterion, Purpose, RestoreIdentity, RestoreTarget};
use chrono::DateTime;

/// Returns the purpose of a fence that has only this `name`.
pub fn purpose_in_name(name: &str) -> Purpose {
    if name.starts_with("import of key ") {
        return Purpose::KeyImport;
    }
    if name.starts_with("import of ") {
        let spool = name
            .split_once(" with the spool ")
            .and_then(|(_, rest)| rest.rsplit_once(','));
        return Purpose::Import {
            spool: spool.map(|(path, _)| path.to_owned()),
            empty: false,
        };
    }
    restore(name).map_or(Purpose::Unknown, Purpose::Restore)
}

fn restore(name: &str) -> Option<RestoreIdentity> {
    let (backup, rest) = name.strip_prefix("backup ")?.split_once(" into ")?;
    let (prefix, rest) = label_after("prefix ", rest)?;
    let (databases, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
    let database = match databases.trim_start_matches(" of ") {
        "all databases" => None,
        one => Some(one.strip_prefix("database ")?.parse().ok()?),
    };
    let (source_prefix, options) = label_after(", from prefix ", rest)?;
    let chosen_by = match options.split_once(", chosen for ") {
        None => Criterion::Newest,
        Some((_, "its ID")) => Criterion::Id,
        Some((_, time)) => {
            let time = DateTime::parse_from_rfc3339(time).ok()?;
            Criterion::Time(time.timestamp_millis().try_into().ok()?)
        }
    };
    Some(RestoreIdentity {
        backup: backup.parse().ok()?,
        chosen_by,
        target: RestoreTarget {
            database,
            prefix,
            tenant: None,
        },
        source_prefix,
        source_tenant: None,
        replaces: options.contains(", replacing"),
        shifts_deadlines: options.contains(", shifting deadlines"),
    })
}

/// Returns the label of a prefix if `text` starts with `words`, and the rest of the text.
fn label_after<'a>(words: &str, text: &'a str) -> Option<(Option<String>, &'a str)> {
    let Some(text) = text.strip_prefix(words) else {
        return Some((None, text));
    };
    let (label, rest) = text.split_at_checked(label_length(text.as_bytes())?)?;
    Some((Some(label.to_owned()), rest))
}

/// Returns the length of the quoted label at the start of `text`.
fn label_length(text: &[u8]) -> Option<usize> {
    // A shortened label has 28 quoted characters, which may end within an escape, and then a hash of ten digits.
    if let Some([b'"', b'.', b'.', b'.', hash @ ..]) = text.get(29..43)
        && hash.iter().all(u8::is_ascii_hexdigit)
    {
        return Some(43);
    }
    let mut at = 1;
    loop {
        match *text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}
