//! The keys that a backup or an export covers.

use crate::span_set::SpanSet;
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{KeySpan, split_stored_key, stored_key};
use flotilla_kv::database::{self, Bounds, DatabaseId, FlushScope, TenantId};
use std::collections::BTreeSet;

/// A set of keys, as an operator names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All stored keys: those of all databases and all tenants, with their libraries of functions.
    All,
    /// All stored keys but those that stay out of backups. The spans are in the order of [`Scope::spans`].
    BackedUp(Vec<KeySpan>),
    /// All keys of some tenants, with their libraries of functions.
    Tenants(BTreeSet<TenantId>),
    /// The keys of one database that start with a prefix. The keys of a tenant count as keys of the last
    /// database, whose prefix names the tenant and its own database.
    Prefix {
        /// The number of the database.
        database: u16,
        /// The prefix, which is empty for the whole database.
        prefix: Bytes,
    },
}

/// Converts the bounds that `flotilla-kv` uses into spans.
pub(crate) fn key_spans(bounds: Vec<Bounds>) -> Vec<KeySpan> {
    let spans = bounds.into_iter();
    spans.map(|(start, end)| KeySpan { start, end }).collect()
}

impl Scope {
    /// Returns the scope of all keys of one `tenant`.
    pub fn of_tenant(tenant: TenantId) -> Scope {
        Scope::Tenants([tenant].into())
    }

    /// Returns the scope of the keys that start with `prefix` in a database of any tenant.
    pub fn of_prefix(database: DatabaseId, prefix: &[u8]) -> Scope {
        let (database, prefix) = record_name(database, prefix);
        Scope::Prefix { database, prefix }
    }

    /// Returns the scope's stored keys, ordered by database and then by key, as the records of a backup are. This
    /// differs from the stored order, in which the other databases lie among the keys of database 0.
    pub fn spans(&self) -> Vec<KeySpan> {
        match self {
            Scope::Prefix { database, prefix } => KeySpan::of_prefix(*database, prefix),
            Scope::BackedUp(spans) => spans.clone(),
            Scope::Tenants(tenants) => {
                let own: SpanSet = tenants.iter().flat_map(|id| key_spans(id.spans())).collect();
                let all = Scope::All.spans();
                all.iter().flat_map(|span| own.inside(span)).collect()
            }
            Scope::All => {
                let mut spans = KeySpan::of_prefix(0, b"");
                let (start, end) = database::numbered();
                let end = Some(end);
                spans.push(KeySpan { start, end });
                spans
            }
        }
    }

    /// Returns the stored keys that a FLUSHALL of `tenant` deletes, which are all but its libraries of functions.
    pub fn visible_spans(tenant: TenantId) -> Vec<KeySpan> {
        key_spans(FlushScope { tenant, number: None }.spans())
    }

    /// Returns the smallest span that contains all of the scope's stored keys.
    pub fn hull(&self) -> KeySpan {
        let start = match self {
            Scope::Prefix { database, prefix } => stored_key(*database, prefix),
            Scope::Tenants(tenants) if let Some(first) = tenants.first().filter(|id| !id.is_default()) => {
                first.spans().remove(0).0
            }
            Scope::All | Scope::BackedUp(_) | Scope::Tenants(_) => return KeySpan::ALL,
        };
        let spans = self.spans();
        let end = spans.last().map_or(Some(start.clone()), |last| last.end.clone());
        KeySpan { start, end }
    }
}

/// Returns the database and the key that the records of a backup have for `key` in a database of any tenant.
pub(crate) fn record_name(database: DatabaseId, key: &[u8]) -> (u16, Bytes) {
    if database.tenant().is_default() {
        return (database.number(), Bytes::copy_from_slice(key));
    }
    let stored = database::key(database, key);
    let (number, rest) = split_stored_key(&stored);
    (number, Bytes::copy_from_slice(rest))
}

impl From<&Scope> for crate::format::Scope {
    fn from(scope: &Scope) -> Self {
        match scope {
            Scope::All | Scope::BackedUp(_) | Scope::Tenants(_) => Self::default(),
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
