//! Maps the keys of a numbered database to the stored keys of the cluster, and back.
//!
//! `flotilla_kv::database` defines the layout. Database 0 stores its keys unchanged, and the others lie behind
//! a reserved prefix. Database 0 therefore has two spans, one on each side of that prefix, and every other
//! database has one. A range can hold keys of several databases.
//!
//! Everything below the command handlers works with stored keys. Only replies show the client's keys again.
//!
//! `visibility.rs` limits listings to the keys that a user may read.

pub(crate) mod visibility;

use crate::protocol::reply::Refused;
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::database::{self, DatabaseId, TenantId};
use flotilla_range::view::RangeRoute;
use smallvec::SmallVec;
use std::borrow::Cow;

/// One of the databases of a tenant, among which SELECT chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Database(pub(crate) DatabaseId);

/// Returns the client's name for the `stored` key.
pub(crate) fn user_key(stored: &[u8]) -> &[u8] {
    database::split(stored).1
}

/// Returns the part of `range` from `start` to `end`, or `None` if that part is empty.
pub(crate) fn piece_of(range: &RangeRoute, start: &Bytes, end: Option<&Bytes>) -> Option<RangeRoute> {
    let start = start.max(&range.start).clone();
    let end = end.into_iter().chain(&range.end).min().cloned();
    let group = range.group;
    end.as_ref()
        .is_none_or(|end| start < *end)
        .then_some(RangeRoute { group, start, end })
}

/// Returns the parts of `ranges` that lie within the ascending `spans`, in key order.
pub(crate) fn pieces_within(ranges: &[RangeRoute], spans: &[(Bytes, Option<Bytes>)]) -> Vec<RangeRoute> {
    let mut pieces = Vec::new();
    for range in ranges {
        pieces.extend(
            spans
                .iter()
                .filter_map(|(start, end)| piece_of(range, start, end.as_ref())),
        );
    }
    pieces
}

impl Database {
    /// Database 0 of the default tenant, which is the only one whose keys have no prefix.
    pub(crate) const ZERO: Database = Database(DatabaseId::ZERO);

    /// Returns the database `number` of `tenant`.
    pub(crate) fn new(tenant: TenantId, number: u16) -> Database {
        Database(tenant.database(number))
    }

    /// Returns the number by which clients select the database.
    pub(crate) fn number(self) -> u16 {
        self.0.number()
    }

    /// Returns the stored form of `key`, or an error if that form would belong to another database.
    pub(crate) fn key(self, key: &[u8]) -> Result<Cow<'_, [u8]>, Refused> {
        if self == Database::ZERO && database::is_reserved(key) {
            return Err("ERR the key begins with the prefix that is reserved for the other databases".into());
        }
        Ok(self.position(key))
    }

    /// Returns the stored form of a bound of a scan. Unlike a key, a bound may lie in the reserved span.
    pub(crate) fn position(self, key: &[u8]) -> Cow<'_, [u8]> {
        database::key(self.0, key)
    }

    /// Returns the same bytes as [`Self::position`], and allocates only for a long key.
    pub(crate) fn inline_position(self, key: &[u8]) -> SmallVec<u8, 128> {
        let mut stored = SmallVec::new();
        self.0.write_prefix(|part| stored.extend_from_slice_copy(part));
        stored.extend_from_slice_copy(key);
        stored
    }

    /// Returns the least stored key of the database.
    pub(crate) fn start(self) -> Bytes {
        Bytes::copy_from_slice(&self.position(b""))
    }

    /// Returns the exclusive end of the database's last span, or `None` for the end of the key space.
    pub(crate) fn end(self) -> Option<Bytes> {
        database::spans(self.0).pop().and_then(|(_, end)| end)
    }

    /// Returns the first position of the database that is not before `stored`, or `None` if there is none.
    pub(crate) fn resume(self, stored: &Bytes) -> Option<Bytes> {
        let mut spans = database::spans(self.0).into_iter();
        let (start, _) = spans.find(|(_, end)| end.as_ref().is_none_or(|end| stored < end))?;
        Some(start.max(stored.clone()))
    }

    /// Returns the glob pattern for the stored forms of the keys that match `pattern`.
    pub(crate) fn pattern(self, pattern: &[u8]) -> Bytes {
        let escaped = self.start().into_iter().flat_map(|byte| [b'\\', byte]);
        escaped.chain(pattern.iter().copied()).collect()
    }

    /// Returns the parts of `ranges` that belong to the database, in key order.
    pub(crate) fn pieces(self, ranges: &[RangeRoute]) -> Vec<RangeRoute> {
        pieces_within(ranges, &database::spans(self.0))
    }

    /// Returns one part for each of `ranges` that can hold keys of the database from `start` to `end`, in key order. A
    /// part of database 0 may enclose the other databases.
    pub(crate) fn extents(
        self,
        ranges: &[RangeRoute],
        start: &Bytes,
        end: Option<&Bytes>,
    ) -> Vec<RangeRoute> {
        let pieces = self.pieces(ranges);
        let mut extents: Vec<RangeRoute> = pieces
            .iter()
            .filter_map(|piece| piece_of(piece, start, end))
            .collect();
        extents.dedup_by(|later, earlier| {
            let is_same_range = later.group == earlier.group;
            if is_same_range {
                earlier.end = later.end.take();
            }
            is_same_range
        });
        extents
    }

    /// Removes the keys of other databases from `page`, which a scan of this database has returned. Returns
    /// `true` if the page ended among such keys, and now continues behind them.
    pub(crate) fn clip(self, page: &mut Page) -> bool {
        if self == Database::ZERO {
            page.rows.retain(|(key, _)| !database::is_reserved(key));
        }
        let next = page.next.as_ref().and_then(|next| self.resume(next));
        let has_moved = page.next != next;
        page.next = next;
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_position_are_equal() {
        for database in
            [(0, 0), (0, 258), (7, 0)].map(|(tenant, number)| Database::new(TenantId(tenant), number))
        {
            assert_eq!(
                database.inline_position(b"key")[..],
                database.position(b"key")[..]
            );
        }
    }
}
