//! The keys that a backup or an export covers.

use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{KeySpan, stored_key};
use flotilla_kv::database;

/// A set of keys, as an operator names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All keys of all databases, and the libraries of functions, which are a key of the last database.
    All,
    /// The keys of one database that start with a prefix.
    Prefix {
        /// The number of the database.
        database: u16,
        /// The prefix, which is empty for the whole database.
        prefix: Bytes,
    },
}

impl Scope {
    /// Returns the scope's stored keys, ordered by database and then by key, as the records of a backup are. This
    /// differs from the stored order, in which the other databases lie among the keys of database 0.
    pub fn spans(&self) -> Vec<KeySpan> {
        match self {
            Scope::Prefix { database, prefix } => KeySpan::of_prefix(*database, prefix),
            Scope::All => {
                let mut spans = KeySpan::of_prefix(0, b"");
                let (start, end) = database::numbered();
                let end = Some(end);
                spans.push(KeySpan { start, end });
                spans
            }
        }
    }

    /// Returns the stored keys that FLUSHALL deletes, which are all but the libraries of functions.
    pub fn visible_spans() -> Vec<KeySpan> {
        let spans = database::FlushScope::default().spans().into_iter();
        spans.map(|(start, end)| KeySpan { start, end }).collect()
    }

    /// Returns the smallest span that contains all of the scope's stored keys.
    pub fn hull(&self) -> KeySpan {
        let Scope::Prefix { database, prefix } = self else {
            return KeySpan::ALL;
        };
        let spans = self.spans();
        let start = stored_key(*database, prefix);
        let end = spans.last().map_or(Some(start.clone()), |last| last.end.clone());
        KeySpan { start, end }
    }
}

impl From<&Scope> for crate::format::Scope {
    fn from(scope: &Scope) -> Self {
        match scope {
            Scope::All => Self::default(),
            Scope::Prefix { database, prefix } => Self {
                database: Some(*database),
                prefix: prefix.clone(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_client::internal::protocol::spans::split_stored_key;

    #[test]
    fn spans_are_in_the_order_of_records() {
        let keys = [
            (0, &b""[..]),
            (0, b"a"),
            (0, &[0xff; 40]),
            (1, b""),
            (1, b"a"),
            (database::HIDDEN, b"\xff"),
        ];
        let mut stored: Vec<Bytes> = keys
            .iter()
            .map(|(database, key)| stored_key(*database, key))
            .collect();
        stored.sort();
        let spans = Scope::All.spans();
        let within = |span| stored.iter().filter(move |key| KeySpan::contains(span, key));
        let read: Vec<_> = spans
            .iter()
            .flat_map(within)
            .map(|key| split_stored_key(key))
            .collect();
        assert_eq!(read, keys);
    }

    #[test]
    fn the_hull_reaches_from_the_first_span_to_the_last() {
        let hull = |database, prefix: &'static str| {
            Scope::Prefix {
                database,
                prefix: prefix.into(),
            }
            .hull()
        };
        assert_eq!(hull(0, ""), KeySpan::ALL);
        assert_eq!([hull(3, "a")], KeySpan::of_prefix(3, b"a")[..]);
    }
}
