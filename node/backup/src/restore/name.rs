//! The name of a restore, which its fences carry.
//!
//! The name is the only record of what a restore loads, so a later process reads it to resume or abort. Operators
//! see it too. An example is `backup ID into prefix "old:" of database 0, from prefix "cart:", replacing`.

use crate::format::{BackupId, LeftOut};
use crate::merge::Mapping;
use aws_lc_rs::digest::{SHA256, digest};
use std::fmt;

/// The number of characters of a prefix that a name shows. It keeps the name within the limit of 256 bytes.
const PREFIX_CHARS_MAX: usize = 40;
const REPLACING: &str = LeftOut::REPLACING;
const SHIFTING: &str = ", shifting deadlines";
const AT: &str = ", chosen for ";

/// The parts of a restore's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RestoreName {
    /// The ID of the backup.
    pub(super) backup: BackupId,
    /// The description of the keys in the target, from [`target_of`].
    pub(super) target: String,
    /// The description of the other choices that decide what is loaded, from [`options_of`].
    pub(super) options: String,
    /// The time for which the backup was chosen, or "its ID", or `None` if it was chosen as the newest.
    pub(super) at: Option<String>,
}

impl RestoreName {
    /// Parses the name of a fence. Returns `None` if it does not belong to the restore of a backup into `target`.
    pub(super) fn parse(text: &str, target: &str) -> Option<RestoreName> {
        let (backup, rest) = text.strip_prefix("backup ")?.split_once(" into ")?;
        let rest = rest.strip_prefix(target)?;
        let rest = Some(rest).filter(|rest| rest.is_empty() || rest.starts_with(','))?;
        let timed = rest.rsplit_once(AT).filter(|(_, at)| !at.contains('"'));
        let (options, at) = timed.map_or((rest, None), |(options, at)| (options, Some(at.to_owned())));
        Some(RestoreName {
            backup: backup.parse().ok()?,
            target: target.to_owned(),
            options: options.to_owned(),
            at,
        })
    }

    /// Returns `true` if the restore replaces keys that the target had.
    pub(super) fn replaces(&self) -> bool {
        let options = self.options.strip_suffix(SHIFTING).unwrap_or(&self.options);
        options.ends_with(REPLACING)
    }
}

impl fmt::Display for RestoreName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backup {} into {}{}", self.backup, self.target, self.options)?;
        self.at.as_ref().map_or(Ok(()), |at| write!(f, "{AT}{at}"))
    }
}

/// Describes the keys that `mapping` covers in the target.
pub(super) fn target_of(mapping: &Mapping) -> String {
    match mapping {
        Mapping::All => "all databases".to_owned(),
        Mapping::Prefix { database, to, .. } if to.is_empty() => format!("database {database}"),
        Mapping::Prefix { database, to, .. } => format!("prefix {} of database {database}", quoted(to)),
    }
}

/// Describes the choices of a restore other than its backup and its target.
pub(super) fn options_of(mapping: &Mapping, replaces: bool, shifts_deadlines: bool) -> String {
    let source = match mapping {
        Mapping::Prefix { from, to, .. } if from != to => format!(", from prefix {}", quoted(from)),
        _ => String::new(),
    };
    let flags = [(replaces, REPLACING), (shifts_deadlines, SHIFTING)];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
    flags.fold(source, |text, (_, flag)| text + flag)
}

/// Quotes a prefix in ASCII. A long one is shortened, and gets a hash that keeps it distinct.
fn quoted(prefix: &[u8]) -> String {
    let escaped = prefix.escape_ascii().to_string();
    if escaped.len() <= PREFIX_CHARS_MAX {
        return format!("\"{escaped}\"");
    }
    let hash = digest(&SHA256, prefix);
    let hash: String = hash.as_ref()[..5]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!("\"{}\"...{hash}", &escaped[..PREFIX_CHARS_MAX - 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(database: u16, from: &[u8], to: &[u8], replaces: bool) -> RestoreName {
        let from = from.to_vec().into();
        let to = to.to_vec().into();
        let mapping = Mapping::Prefix { database, from, to };
        RestoreName {
            backup: "20261226T140200.000Z-full-5f3a9c01".parse().unwrap(),
            target: target_of(&mapping),
            options: options_of(&mapping, replaces, true),
            at: replaces.then(|| "2026-12-26T15:00:00.000Z".to_owned()),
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
        assert_eq!(name(1, b"", b"", false).target, "database 1");
        assert_eq!(target_of(&Mapping::All), "all databases");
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
        ];
        for (from, to) in prefixes.iter().flat_map(|from| prefixes.map(|to| (from, to))) {
            for replaces in [false, true] {
                let name = name(u16::MAX, from, to, replaces);
                assert!(name.to_string().len() <= 256, "{name}");
                assert_eq!(name.replaces(), replaces, "{name}");
                assert_eq!(RestoreName::parse(&name.to_string(), &name.target), Some(name));
            }
        }
        assert_ne!(quoted(&long), quoted(&long[1..]));
        let other = name(12, b"", b"", false).to_string();
        assert_eq!(RestoreName::parse(&other, "database 1"), None);
    }
}
