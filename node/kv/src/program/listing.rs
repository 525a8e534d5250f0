//! Corrects a range's page of keys for the changes that a program has not installed yet.

use super::rows::Rows;
use crate::answer::Page;
use crate::collection::string::assembled;
use crate::keyspace::budget::Budget;
use crate::keyspace::head::collection_kind;
use crate::keyspace::state::{is_empty, user_key, user_row, user_rows};
use crate::keyspace::{database, glob};
use crate::query::census::CensusTask;
use crate::query::{Query, Scan};
use crate::record::Record;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Makes `page`, with which a range has answered `query`, show the changes in `rows`. The page covers the same
/// keys as before, so it can grow beyond the size that the query has requested. Returns `None` if matching
/// its pattern against the changed keys takes more than `steps`.
pub(super) fn merge_changes(
    rows: &Rows<'_>,
    query: &Query<'_>,
    page: &mut Page,
    mut steps: usize,
) -> Option<()> {
    let (scan, kind, number) = match query {
        Query::Scan(scan) => (scan.clone(), None, None),
        Query::ScanKind(scan, kind) => (scan.clone(), Some(*kind), None),
        Query::Census(census) => {
            let CensusTask::List(pattern) = census.task else {
                return Some(());
            };
            let scan = Scan {
                start: census.start,
                end: census.end,
                pattern: Some(pattern),
                ..Scan::default()
            };
            (scan, None, Some(census.database))
        }
        _ => return Some(()),
    };
    let start = user_row(scan.start.0);
    let end = page.next.as_deref().or(scan.end.map(|end| end.0)).map(user_row);
    let bounds = (
        Bound::Included(&start[..]),
        end.as_deref().map_or(user_rows().1, Bound::Excluded),
    );
    if is_empty(bounds.0, bounds.1) {
        return Some(());
    }
    let is_wanted = |key: &[u8], record: &Record| {
        number.is_none_or(|number| database::split(key).0 == number)
            && kind.is_none_or(|kind| collection_kind(record) == kind)
    };
    let mut merged: BTreeMap<Bytes, Option<Bytes>> = page.rows.drain(..).collect();
    for (row, value) in rows.changes.range::<[u8], _>(bounds) {
        let key = user_key(row).expect("only user rows lie between the bounds");
        let record = value.clone().and_then(Record::decode);
        let is_match = match scan.pattern {
            Some(pattern) => glob::matches_within(pattern.0, key, &mut steps)?,
            None => true,
        };
        match record.filter(|record| is_match && is_wanted(key, record)) {
            Some(record) => {
                let whole = scan
                    .values
                    .then(|| assembled(rows, &Budget::of_request(0), key, record).ok());
                let value = whole
                    .flatten()
                    .filter(|record| !record.is_collection)
                    .map(|record| record.value);
                merged.insert(row.slice_ref(key), value)
            }
            None => merged.remove(key),
        };
    }
    page.rows.extend(merged);
    Some(())
}
