//! The order of a node's writes: once a node has reported the outcome of a write as unknown, that write does not take effect after
//! a later write that the same process routes to the same key. Linearizability alone allows this, because a write of unknown
//! outcome may take effect at any later time.
//!
//! The later write may be a program that finds nothing to change. It has no entry of its own in a log, so it counts from the
//! moment at which it is acknowledged.

use super::{Call, Kind, Verdict, require};
use crate::machine::AppliedEntry;
use multiraft::NodeId;
use std::collections::BTreeMap;

const NAME: &str = "an abandoned write does not follow a later one";
const CLEANUP_IS_FINAL: &str = "cleanup_is_final";

/// A process, as its node and incarnation, and a key.
pub(crate) type Origin = ((NodeId, u64), u8);

#[derive(Debug)]
struct RoutedWrite {
    origin: Origin,
    /// The write's position among all routed writes.
    position: usize,
    /// The number of writes that had been routed when this one was abandoned.
    abandoned: Option<usize>,
    /// Whether the process has since acknowledged a program that may write the same key.
    is_cleaned_up: bool,
}

/// The writes that nodes have routed for clients.
#[derive(Debug, Default)]
pub(super) struct WriteOrder {
    routed: BTreeMap<u64, RoutedWrite>,
    /// The position and number of the latest write of each origin that has taken effect.
    latest: BTreeMap<Origin, (usize, u64)>,
}

impl WriteOrder {
    pub(super) fn on_routed(&mut self, process: (NodeId, u64), call: Call) {
        if call.kind == Kind::Write {
            let routed = RoutedWrite {
                origin: (process, call.key),
                position: self.routed.len(),
                abandoned: None,
                is_cleaned_up: false,
            };
            self.routed.insert(call.number, routed);
        }
    }

    /// Returns the origin of the request, if it is a routed write.
    pub(super) fn on_abandoned(&mut self, number: u64) -> Option<Origin> {
        let count = self.routed.len();
        let routed = self.routed.get_mut(&number)?;
        routed.abandoned = Some(count);
        Some(routed.origin)
    }

    pub(super) fn on_cleaned_up(&mut self, number: u64) {
        let routed = self
            .routed
            .get_mut(&number)
            .expect("only routed writes are cleaned up");
        routed.is_cleaned_up = true;
    }

    /// Checks an entry that was applied for the first time on any node.
    pub(super) fn on_applied(&mut self, applied: &AppliedEntry) -> Verdict {
        let write = applied.command.map(|command| command.write);
        let Some((&number, routed)) = write.and_then(|write| self.routed.get_key_value(&write)) else {
            return Ok(());
        };
        let latest = self.latest.entry(routed.origin).or_default();
        *latest = (routed.position, number).max(*latest);
        let (position, later) = *latest;
        let ((node, _), key) = routed.origin;
        require(!routed.is_cleaned_up, CLEANUP_IS_FINAL, || {
            format!(
                "key {key}: write {number} takes effect after {node} abandoned it and acknowledged a program"
            )
        })?;
        require(
            routed.abandoned.is_none_or(|count| position < count),
            NAME,
            || {
                format!(
                    "key {key}: {node} abandoned write {number} and then routed write {later}, which took effect first"
                )
            },
        )
    }
}
