//! XDELEX and XACKDEL.

use super::arguments::{REFERENCES, deferred, strict_id};
use crate::commands::call::{Call, Outcome, SYNTAX};
use flotilla_kv::Slice;
use flotilla_kv::types::stream::{Deletion, StreamOperation};

/// Executes XACKDEL for `group`, or XDELEX without one.
pub(super) fn delete_each(call: &Call<'_>, group: Option<Slice<'_>>) -> Outcome {
    let mut references = None;
    let mut places = None;
    let mut at = 2 + usize::from(group.is_some());
    while at < call.arguments.len() {
        if call.is(at, "ids") && at + 1 < call.arguments.len() {
            let count = call.at_least(at + 1, 1, "ERR Number of IDs must be a positive integer")?;
            let first = at + 2;
            at = first.saturating_add(count as usize);
            if at > call.arguments.len() {
                return Err("ERR The `numids` parameter must match the number of arguments".into());
            }
            places = Some(first..at);
        } else if references.is_none() {
            references = Some(call.one_of(at, REFERENCES)?);
            at += 1;
        } else {
            return Err(SYNTAX.into());
        }
    }
    let places = places.ok_or("ERR IDS option is required")?;
    let count = places.len() as u32;
    let ids = places.map(|at| strict_id(call.argument(at))).collect();
    call.operate(StreamOperation::DeleteEach(Deletion {
        group,
        references: references.unwrap_or_default(),
        count,
        ids: deferred(&ids),
    }))
}
