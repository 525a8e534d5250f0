//! Tenants and their numbered databases, which are spans of the one key space.
//!
//! ```text
//! database 0 of the default tenant   key
//! its other databases                RESERVED | number u16 | key
//! the databases of other tenants     RESERVED | ff ff | tenant u32 | number u8 | key
//! ```
//!
//! Database 0 stores its keys as they are, so it is the two spans around [`RESERVED`]. The other tenants lie within
//! the number [`HIDDEN`], which no release has let a client select, so no existing key is mistaken for theirs. Ranges
//! know nothing of tenants or databases, so the gateways convert keys with the functions of this module.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// The prefix of the stored keys of all databases above 0. It sorts after all text, and its last ten bytes
/// are random, so that existing binary keys do not begin with it.
pub const RESERVED: &[u8] = b"\xff\xff\x9c\x4e\xd1\x07\xb3\x6a\xe8\x15\xa2\x5d";

/// The least key that sorts after all keys with the prefix [`RESERVED`].
const AFTER_RESERVED: &[u8] = b"\xff\xff\x9c\x4e\xd1\x07\xb3\x6a\xe8\x15\xa2\x5e";

/// The last database of each tenant, which holds its libraries of functions (`functions.rs`). Clients cannot select it.
pub const HIDDEN: u16 = flotilla_rdb::functions::DATABASE;

/// The number of databases that the clients of a tenant can select. The default tenant has an option instead.
pub const TENANT_DATABASES: u16 = 16;

/// The start (inclusive) and the end (exclusive) of some stored keys. The end is `None` at the end of the key space.
pub type Bounds = (Bytes, Option<Bytes>);

/// The ID of a tenant. IDs are never used again, so a new tenant cannot find the keys of a removed one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TenantId(pub u32);

impl TenantId {
    /// The tenant of all keys that belong to no other.
    pub const DEFAULT: TenantId = TenantId(0);
    /// The greatest ID. The first byte of every ID is therefore zero, and that of the default tenant's libraries is not.
    pub const MAX: TenantId = TenantId((1 << 24) - 1);

    /// Returns `true` for [`Self::DEFAULT`].
    #[inline]
    pub const fn is_default(&self) -> bool {
        self.0 == 0
    }

    /// Returns this tenant's database with the given `number`.
    #[inline]
    pub const fn database(self, number: u16) -> DatabaseId {
        DatabaseId((self.0 as u64) << 16 | number as u64)
    }

    /// Returns the spans of all keys of this tenant in key order, including its libraries of functions. Only the
    /// default tenant has more than one span.
    pub fn spans(self) -> Vec<Bounds> {
        if self.is_default() {
            let (start, end) = tenants();
            return vec![(Bytes::new(), Some(start)), (end, None)];
        }
        vec![(tenant_start(self.0), Some(tenant_start(self.0 + 1)))]
    }

    /// Returns the tenant that a stored key or a border belongs to.
    pub fn of(stored: &[u8]) -> TenantId {
        let id = stored
            .strip_prefix(RESERVED)
            .and_then(|rest| rest.strip_prefix(b"\xff\xff"));
        let id = id
            .and_then(<[u8]>::first_chunk)
            .map(|id| TenantId(u32::from_be_bytes(*id)));
        id.filter(|id| *id <= TenantId::MAX).unwrap_or_default()
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A database of one tenant. Its text is its number, after the tenant's ID and a dot unless that is the default tenant.
///
/// In postcard, a database of the default tenant has the same encoding as its number, which nodes of 0.1.4 expect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DatabaseId(u64);

impl DatabaseId {
    /// The database that stores its keys without a prefix.
    pub const ZERO: DatabaseId = DatabaseId(0);

    /// Returns the tenant that owns the database.
    #[inline]
    pub const fn tenant(self) -> TenantId {
        TenantId((self.0 >> 16) as u32 & TenantId::MAX.0)
    }

    /// Returns the number by which the tenant's clients select the database.
    #[inline]
    pub const fn number(self) -> u16 {
        self.0 as u16
    }

    /// Passes the prefix of the database's stored keys to `append`, in several parts.
    #[inline]
    pub fn write_prefix(self, mut append: impl FnMut(&[u8])) {
        if self == DatabaseId::ZERO {
            return;
        }
        append(RESERVED);
        if self.tenant().is_default() {
            append(&self.number().to_be_bytes());
        } else {
            append(&HIDDEN.to_be_bytes());
            append(&self.tenant().0.to_be_bytes());
            append(&[u8::try_from(self.number()).unwrap_or(u8::MAX)]);
        }
    }
}

/// Converts the number of a database of the default tenant.
impl From<u16> for DatabaseId {
    fn from(number: u16) -> DatabaseId {
        TenantId::DEFAULT.database(number)
    }
}

impl fmt::Display for DatabaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tenant() {
            TenantId::DEFAULT => self.number().fmt(f),
            tenant => write!(f, "{tenant}.{}", self.number()),
        }
    }
}

/// The error for a text that names no database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotADatabase;

impl FromStr for DatabaseId {
    type Err = NotADatabase;

    fn from_str(text: &str) -> Result<DatabaseId, NotADatabase> {
        let (tenant, number) = text.split_once('.').unwrap_or(("0", text));
        let tenant = TenantId(tenant.parse().or(Err(NotADatabase))?);
        let number = number.parse().or(Err(NotADatabase))?;
        let exists = tenant.is_default() || number < TENANT_DATABASES || number == HIDDEN;
        (exists && tenant <= TenantId::MAX)
            .then(|| tenant.database(number))
            .ok_or(NotADatabase)
    }
}

/// The keys that a flush deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushScope {
    /// The tenant whose keys are deleted.
    pub tenant: TenantId,
    /// The number of one of its databases, or `None` for all. As in Redis, that spares the libraries of functions.
    pub number: Option<u16>,
}

impl FlushScope {
    /// Returns the spans of the deleted keys, in key order.
    pub fn spans(self) -> Vec<Bounds> {
        match self.number {
            Some(number) => spans(self.tenant.database(number)),
            None if self.tenant.is_default() => {
                let (_, after) = numbered();
                vec![(Bytes::new(), Some(start_of(HIDDEN.into()))), (after, None)]
            }
            None => vec![(
                start_of(self.tenant.database(0)),
                Some(start_of(self.tenant.database(HIDDEN))),
            )],
        }
    }

    /// Returns `true` if the flush deletes the key `stored`.
    pub fn contains(self, stored: &[u8]) -> bool {
        let (database, _) = split(stored);
        let number = database.number();
        database.tenant() == self.tenant && self.number.map_or(number != HIDDEN, |flushed| flushed == number)
    }
}

/// Converts the number of a database of the default tenant, or `None` for all of them.
impl From<Option<u16>> for FlushScope {
    fn from(number: Option<u16>) -> FlushScope {
        let tenant = TenantId::DEFAULT;
        FlushScope { tenant, number }
    }
}

/// Returns the stored form of `key` in the given database.
pub fn key(database: impl Into<DatabaseId>, key: &[u8]) -> Cow<'_, [u8]> {
    let database = database.into();
    if database == DatabaseId::ZERO {
        return Cow::Borrowed(key);
    }
    let mut stored = Vec::with_capacity(PREFIX_BYTES_MAX + key.len());
    database.write_prefix(|part| stored.extend_from_slice(part));
    stored.extend_from_slice(key);
    Cow::Owned(stored)
}

/// The length of the longest prefix of a database, which is that of a tenant's.
pub const PREFIX_BYTES_MAX: usize = RESERVED.len() + 7;

/// Returns the database of a stored key, and the key as that database's clients know it.
#[inline]
pub fn split(stored: &[u8]) -> (DatabaseId, &[u8]) {
    match stored.strip_prefix(RESERVED) {
        Some(&[0xff, 0xff, 0, high, middle, low, number, ref key @ ..]) if [high, middle, low] != [0; 3] => {
            let tenant = TenantId(u32::from_be_bytes([0, high, middle, low]));
            let number = if number == u8::MAX { HIDDEN } else { number.into() };
            (tenant.database(number), key)
        }
        Some(&[high, low, ref key @ ..]) if [high, low] != [0, 0] => {
            (u16::from_be_bytes([high, low]).into(), key)
        }
        _ => (DatabaseId::ZERO, stored),
    }
}

/// Returns `true` if database 0 cannot hold `key`, because it begins with [`RESERVED`].
pub fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(RESERVED)
}

/// Returns the spans of stored keys that form a database, in key order.
pub fn spans(database: impl Into<DatabaseId>) -> Vec<Bounds> {
    let database = database.into();
    let tenant = database.tenant();
    let (first, after) = numbered();
    match database.number() {
        0 if tenant.is_default() => vec![(Bytes::new(), Some(first)), (after, None)],
        HIDDEN if tenant.is_default() => vec![(tenants().1, Some(after))],
        HIDDEN => vec![(start_of(database), Some(tenant_start(tenant.0 + 1)))],
        number => vec![(start_of(database), Some(start_of(tenant.database(number + 1))))],
    }
}

/// Returns the start (inclusive) and the end (exclusive) of the stored keys of all databases but the default tenant's
/// database 0.
pub fn numbered() -> (Bytes, Bytes) {
    (Bytes::from_static(RESERVED), Bytes::from_static(AFTER_RESERVED))
}

/// Returns the start (inclusive) and the end (exclusive) of the stored keys of all tenants but the default one.
pub fn tenants() -> (Bytes, Bytes) {
    (tenant_start(1), tenant_start(TenantId::MAX.0 + 1))
}

fn start_of(database: DatabaseId) -> Bytes {
    key(database, &[]).into_owned().into()
}

/// Returns the border at which the keys of the tenant `id` begin, and those of the previous one end.
fn tenant_start(id: u32) -> Bytes {
    [RESERVED, &HIDDEN.to_be_bytes(), &id.to_be_bytes()]
        .concat()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::encode;
    use crate::{Span, tag};

    const TENANTS: [TenantId; 5] = [
        TenantId::DEFAULT,
        TenantId(1),
        TenantId(255),
        TenantId(256),
        TenantId::MAX,
    ];

    fn databases() -> Vec<DatabaseId> {
        let of_tenants = TENANTS.map(|tenant| [0, 1, 15, HIDDEN].map(|number| tenant.database(number)));
        [
            of_tenants.as_flattened(),
            &[255, 256, HIDDEN - 1].map(DatabaseId::from),
        ]
        .concat()
    }

    fn covers(spans: &[Bounds], stored: &[u8]) -> bool {
        spans.iter().any(|span| Span::from(span).contains(stored))
    }

    #[test]
    fn a_key_lies_in_its_own_database_and_tenant_only() {
        for database in databases() {
            for name in [&b""[..], b"k", b"functions", &[0xff; 20]] {
                // The default tenant's hidden database has only the libraries, and shares its number with all tenants.
                if database == HIDDEN.into() && name.is_empty() {
                    continue;
                }
                let stored = key(database, name);
                assert_eq!(split(&stored), (database, name));
                let owners = databases()
                    .into_iter()
                    .filter(|other| covers(&spans(*other), &stored));
                assert_eq!(owners.collect::<Vec<_>>(), [database]);
                let tenants = TENANTS
                    .into_iter()
                    .filter(|other| covers(&other.spans(), &stored));
                assert_eq!(tenants.collect::<Vec<_>>(), [database.tenant()]);
                assert_eq!(TenantId::of(&stored), database.tenant());
            }
            assert_eq!(database.to_string().parse(), Ok(database));
        }
    }

    #[test]
    fn a_flush_deletes_only_keys_of_its_tenant_and_spares_the_libraries() {
        for (tenant, number) in TENANTS
            .into_iter()
            .flat_map(|tenant| [(tenant, None), (tenant, Some(1))])
        {
            let scope = FlushScope { tenant, number };
            for database in databases() {
                let stored = key(database, b"k");
                let is_named =
                    number.map_or(database.number() != HIDDEN, |number| number == database.number());
                let expected = database.tenant() == tenant && is_named;
                assert_eq!(
                    [scope.contains(&stored), covers(&scope.spans(), &stored)],
                    [expected; 2],
                    "{database}"
                );
            }
        }
    }

    #[test]
    fn a_database_of_the_default_tenant_is_encoded_as_its_number() {
        for number in [0, 127, 128, u16::MAX] {
            assert_eq!(encode(&DatabaseId::from(number)), encode(&number));
        }
    }

    #[test]
    fn a_tag_includes_the_prefix_of_its_database() {
        // The number 125 is the code of a closing brace.
        assert_eq!(tag(&key(125, b"{a}b")), Some(&key(125, b"{a}")[..]));
        assert_eq!(tag(&key(1, b"{}b")), None);
    }
}
