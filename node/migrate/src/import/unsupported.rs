//! Collects the keys that an import cannot write.

use bytes::Bytes;
use flotilla_backup::{Error, ErrorKind};
use std::collections::BTreeMap;
use std::fmt;

/// The number of keys of each kind that an error names.
const EXAMPLES_MAX: usize = 3;

/// The number of characters of a key that a message shows.
const KEY_CHARS_MAX: usize = 200;

/// A key that cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsupportedKey {
    /// The number of the key's database.
    pub database: u16,
    /// The name of the key.
    pub name: Bytes,
}

impl fmt::Display for UnsupportedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if flotilla_rdb::functions::is_key(self.database, &self.name) {
            return f.write_str("the libraries of functions");
        }
        write!(
            f,
            "`{:.KEY_CHARS_MAX$}` in database {}",
            self.name.escape_ascii().to_string(),
            self.database
        )
    }
}

/// The number of unsupported keys of each kind, and all of them or a few examples.
#[derive(Clone, Debug, Default)]
pub struct UnsupportedKeys(BTreeMap<&'static str, (u64, Vec<UnsupportedKey>)>);

impl UnsupportedKeys {
    pub(super) fn add(&mut self, kind: &'static str, key: UnsupportedKey, keeps_all: bool) {
        let (count, keys) = self.0.entry(kind).or_default();
        *count += 1;
        keys.extend((keeps_all || keys.len() < EXAMPLES_MAX).then_some(key));
    }

    /// Returns each key with the name of its kind, which is in the plural.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &UnsupportedKey)> {
        self.0
            .iter()
            .flat_map(|(kind, (_, keys))| keys.iter().map(|key| (*kind, key)))
    }

    /// Returns the error that counts the keys, or `None` if there are none.
    pub(super) fn error(&self) -> Option<Error> {
        let lines = self.0.iter().map(|(kind, (count, examples))| {
            let examples: Vec<_> = examples.iter().map(ToString::to_string).collect();
            format!("\n  {kind}: {count}, such as {}", examples.join(", "))
        });
        let message = format!("some keys cannot be imported:{}", lines.collect::<String>());
        let hint = "nothing was changed; raise the options that are named on all nodes, change these keys, or leave \
                    them out with --skip-unsupported";
        (!self.0.is_empty()).then(|| Error::new(ErrorKind::Conflict, message).with_hint(hint))
    }
}
