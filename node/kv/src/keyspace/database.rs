//! Numbered databases, which are spans of the one key space.
//!
//! Database 0 stores its keys as they are. A key of any other database is stored behind [`RESERVED`] and the
//! database's number. Database 0 is therefore the two spans around that prefix. Ranges know nothing of
//! databases, so the gateways convert keys with the functions of this module.

use bytes::Bytes;
use std::borrow::Cow;

/// The prefix of the stored keys of all databases above 0. It sorts after all text, and its last ten bytes
/// are random, so that existing binary keys do not begin with it.
pub const RESERVED: &[u8] = b"\xff\xff\x9c\x4e\xd1\x07\xb3\x6a\xe8\x15\xa2\x5d";

/// The least key that sorts after all keys with the prefix [`RESERVED`].
const AFTER_RESERVED: &[u8] = b"\xff\xff\x9c\x4e\xd1\x07\xb3\x6a\xe8\x15\xa2\x5e";

/// The last database, which holds the libraries of functions (`functions.rs`). Clients cannot select it.
pub const HIDDEN: u16 = flotilla_rdb::functions::DATABASE;

/// Returns the stored form of `key` in the given database.
pub fn key(database: u16, key: &[u8]) -> Cow<'_, [u8]> {
    match database {
        0 => Cow::Borrowed(key),
        _ => Cow::Owned([RESERVED, &database.to_be_bytes(), key].concat()),
    }
}

/// Returns the database of a stored key, and the key as that database's clients know it.
pub fn split(stored: &[u8]) -> (u16, &[u8]) {
    match stored.strip_prefix(RESERVED).and_then(<[u8]>::split_first_chunk) {
        Some((&number, key)) if number != [0, 0] => (u16::from_be_bytes(number), key),
        _ => (0, stored),
    }
}

/// Returns `true` if database 0 cannot hold `key`, because it begins with [`RESERVED`].
pub fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(RESERVED)
}

/// Returns the spans of stored keys that form a database, in key order. Each has an inclusive start and an
/// exclusive end, which is `None` at the end of the key space.
pub fn spans(database: u16) -> Vec<(Bytes, Option<Bytes>)> {
    let (first, after) = numbered();
    if database == 0 {
        return vec![(Bytes::new(), Some(first)), (after, None)];
    }
    let start_of = |database| Bytes::from(key(database, &[]).into_owned());
    vec![(
        start_of(database),
        Some(database.checked_add(1).map_or(after, start_of)),
    )]
}

/// Returns the spans of all databases but [`HIDDEN`], as [`spans`] does for one database.
pub fn visible_spans() -> Vec<(Bytes, Option<Bytes>)> {
    let hidden = Bytes::from(key(HIDDEN, &[]).into_owned());
    let (_, after) = numbered();
    vec![(Bytes::new(), Some(hidden)), (after, None)]
}

/// Returns the start (inclusive) and the end (exclusive) of the stored keys of all databases above 0.
pub fn numbered() -> (Bytes, Bytes) {
    (Bytes::from_static(RESERVED), Bytes::from_static(AFTER_RESERVED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Span, tag};

    #[test]
    fn a_key_lies_in_its_own_database_only() {
        let databases = [0, 1, 2, 255, 256, u16::MAX];
        for (database, name) in databases
            .into_iter()
            .flat_map(|one| [&b""[..], b"k", &[0xff; 20]].map(|name| (one, name)))
        {
            let stored = key(database, name);
            assert_eq!(split(&stored), (database, name));
            let holds = |(start, end): &(Bytes, Option<Bytes>)| {
                Span {
                    start,
                    end: end.as_deref(),
                }
                .contains(&stored)
            };
            let owners = databases
                .into_iter()
                .filter(|other| spans(*other).iter().any(holds));
            assert_eq!(owners.collect::<Vec<_>>(), [database]);
        }
    }

    #[test]
    fn a_tag_includes_the_prefix_of_its_database() {
        // The number 125 is the code of a closing brace.
        assert_eq!(tag(&key(125, b"{a}b")), Some(&key(125, b"{a}")[..]));
        assert_eq!(tag(&key(1, b"{}b")), None);
    }
}
