//! The rows of the meta group: their keys, their byte form, and the ledger of counters. Which rows there should be is
//! decided in `apply.rs` and `map.rs`.
//!
//! First byte of a key: `0x00` the group's clock, as in every group; `0x20` the ledger; `0x21` nodes by id; `0x22` ranges by
//! their **end**, so that a scan from a key on finds first the range that holds it; `0x23` what is known of every group
//! ever reported; `0x24` operations under way; `0x25` operations that ended; `0x26` decisions by number; `0x27` the meta
//! group's own descriptor; `0x28` nodes by the uuid of their file; `0x29` labels that operators gave to nodes;
//! `0x2a` how replicas are placed; `0x2b` groups that were merged away; `0x2c` announced maintenance, by node.
//! A row is a format byte and postcard.

use crate::answer::KnownRange;
use crate::record::{NodeRecord, Settings};
use bytes::{BufMut, Bytes, BytesMut};
use flotilla_kv::State;
use multiraft::{GroupId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// The only form of a row so far.
const ROW_FORMAT: u8 = 1;

/// The kinds of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    Ledger = 0x20,
    Nodes,
    Ranges,
    Groups,
    Running,
    Ended,
    Journal,
    Meta,
    Files,
    Labels,
    Settings,
    Merged,
    Maintenance,
}

/// The counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The cluster was founded.
    pub(crate) founded: bool,
    /// The lowest id that was given to nobody.
    pub(crate) next_id: u64,
    /// Nodes.
    pub(crate) nodes: u64,
    /// Ranges in the map.
    pub(crate) ranges: u64,
    /// The id of the newest operation.
    pub(crate) operations: u64,
    /// Operations under way.
    pub(crate) running: u64,
    /// Operations that ended and are remembered.
    pub(crate) ended: u64,
    /// The number of the newest decision.
    pub(crate) journal: u64,
    /// Grows with every change of a node or of the meta group's descriptor.
    pub(crate) fleet_version: u64,
    /// Grows with every change of the map.
    pub(crate) map_version: u64,
    /// Grows when every leader should report all its ranges.
    pub(crate) resync: u64,
}

impl Ledger {
    /// Asserts that this may come after `before`.
    pub(crate) fn assert_follows(&self, before: &Ledger) {
        assert!(self.next_id >= before.next_id, "G1: {before:?} before {self:?}");
        let counts = |ledger: &Ledger| {
            [
                u64::from(ledger.founded),
                ledger.operations,
                ledger.journal,
                ledger.fleet_version,
                ledger.map_version,
                ledger.resync,
            ]
        };
        let mut pairs = counts(before).into_iter().zip(counts(self));
        assert!(
            pairs.all(|(before, now)| before <= now),
            "G6: {before:?} before {self:?}"
        );
    }
}

/// What is known of a group, also while the map has no range of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupRow {
    /// The highest generation that was accepted.
    pub(crate) generation: u64,
    /// The key of its range's row; None: a newer range took its place.
    pub(crate) row: Option<Vec<u8>>,
}

/// The key of the row with this number.
pub(crate) fn numbered(table: Table, number: u64) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_u8(table as u8);
    key.put_u64(number);
    key.freeze()
}

/// The key of a table's only row.
pub(crate) fn single(table: Table) -> Bytes {
    Bytes::copy_from_slice(&[table as u8])
}

/// The key of the row that finds a node by its file.
pub(crate) fn file(uuid: u128) -> Bytes {
    let mut key = BytesMut::with_capacity(17);
    key.put_u8(Table::Files as u8);
    key.put_u128(uuid);
    key.freeze()
}

pub(crate) fn node(id: NodeId) -> Bytes {
    numbered(Table::Nodes, id.0)
}

pub(crate) fn group(id: GroupId) -> Bytes {
    numbered(Table::Groups, id.0)
}

/// The key of the row of the range that ends here; None: at the end of the key space.
pub(crate) fn range_ending_at(end: Option<&[u8]>) -> Bytes {
    let mut key = BytesMut::with_capacity(2 + end.map_or(0, <[u8]>::len));
    key.put_u8(Table::Ranges as u8);
    key.put_u8(u8::from(end.is_none()));
    key.put_slice(end.unwrap_or_default());
    key.freeze()
}

/// The row at this key. A row that cannot be read was written by a newer version or by no version at all; the store's
/// checksums exclude damage.
pub(crate) fn get<T: DeserializeOwned, S: State + ?Sized>(state: &S, key: &[u8]) -> Option<T> {
    state.get(key).map(|row| decode(&row))
}

/// Writes a row.
pub(crate) fn put<T: Serialize, S: State + ?Sized>(state: &mut S, key: Bytes, row: &T) {
    let bytes = postcard::to_extend(row, vec![ROW_FORMAT]).expect("rows always encode");
    state.put(key, bytes.into());
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> T {
    let (&format, rest) = row.split_first().expect("rows have a format");
    assert!(
        format == ROW_FORMAT,
        "a row of the meta group has format {format}"
    );
    postcard::from_bytes(rest).expect("rows were written by this program and their checksums verified")
}

/// The ledger; all zero before the first command.
pub(crate) fn ledger<S: State + ?Sized>(state: &S) -> Ledger {
    get(state, &single(Table::Ledger)).unwrap_or_default()
}

/// How replicas are placed.
pub(crate) fn settings<S: State + ?Sized>(state: &S) -> Settings {
    get(state, &single(Table::Settings)).unwrap_or_default()
}

/// What operators said of a node. It counts more than what the node says itself.
pub(crate) type Labels = BTreeMap<String, String>;

/// All nodes, with the labels that count.
pub(crate) fn nodes<S: State + ?Sized>(state: &S) -> Vec<NodeRecord> {
    let mut nodes: Vec<NodeRecord> = all(state, Table::Nodes);
    for NodeRecord { member, .. } in &mut nodes {
        let given: Option<Labels> = get(state, &numbered(Table::Labels, member.node.0));
        member.labels.extend(given.unwrap_or_default());
    }
    nodes
}

/// What the map has of a group; the meta group's own descriptor, too.
pub(crate) fn known<S: State + ?Sized>(state: &S, id: GroupId) -> Option<KnownRange> {
    if id == GroupId::META {
        return get(state, &single(Table::Meta));
    }
    let known: GroupRow = get(state, &group(id))?;
    get(state, &known.row?)
}

/// Visits the rows of a table in key order, from a bound on.
pub(crate) fn scan<T: DeserializeOwned, S: State + ?Sized>(
    state: &S,
    table: Table,
    from: Bound<&[u8]>,
    mut visit: impl FnMut(&[u8], T) -> ControlFlow<()>,
) {
    let end = [table as u8 + 1];
    state.scan(from, Bound::Excluded(&end), &mut |key, row| {
        visit(key, decode(row))
    });
}

/// All rows of a table, in key order. Only for tables that a limit keeps small.
pub(crate) fn all<T: DeserializeOwned, S: State + ?Sized>(state: &S, table: Table) -> Vec<T> {
    let mut rows = Vec::new();
    scan(state, table, Bound::Included(&[table as u8]), |_, row| {
        rows.push(row);
        ControlFlow::Continue(())
    });
    rows
}

/// Visits the ranges that end behind `key`, in key order: first the one that holds it, if any does.
pub(crate) fn ranges_behind<S: State + ?Sized>(
    state: &S,
    key: &[u8],
    visit: impl FnMut(&[u8], KnownRange) -> ControlFlow<()>,
) {
    let from = range_ending_at(Some(key));
    scan(state, Table::Ranges, Bound::Excluded(&from), visit);
}
