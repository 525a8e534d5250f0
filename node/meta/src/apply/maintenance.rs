//! Applies announced maintenance, which is a time-limited drain during which the node's replicas are not
//! replaced.
//!
//! The announcement is a row of the meta group, so it survives restarts and leader changes. It is in force
//! until the scheduler proposes `Command::EndMaintenance`, which takes effect only if the group's clock has
//! reached the end time. That clock can differ from every wall clock, so the end time is never compared with
//! any other clock.

use super::{Applier, Outcome, check_count};
use crate::answer::{Answer, Refused};
use crate::limits::MAINTENANCE_MS_MAX;
use crate::record::{JournalKind, NodeRecord, NodeState};
use crate::rows::{self, Table};
use flotilla_kv::State;
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The announced maintenance of one node, as it is stored in `Table::Maintenance`.
#[derive(Serialize, Deserialize)]
struct Announcement {
    node: u64,
    /// The end of the maintenance, in milliseconds since 1970 by the meta group's clock.
    end: u64,
}

/// Returns the end of each announced maintenance, by node.
pub(crate) fn announced<S: State + ?Sized>(state: &S) -> BTreeMap<u64, u64> {
    let all: Vec<Announcement> = rows::all(state, Table::Maintenance);
    let current = all.into_iter().filter(|it| is_draining(state, NodeId(it.node)));
    current.map(|it| (it.node, it.end)).collect()
}

fn is_draining<S: State + ?Sized>(state: &S, node: NodeId) -> bool {
    let record: Option<NodeRecord> = rows::get(state, &rows::node(node));
    record.is_some_and(|record| record.state == NodeState::Draining)
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Drains the node, and announces maintenance for `milliseconds` from now.
    pub(crate) fn maintain(&mut self, node: NodeId, milliseconds: u64) -> Outcome {
        check_count(
            "the maintenance in milliseconds",
            milliseconds,
            MAINTENANCE_MS_MAX,
        )?;
        if self.node(node)?.state == NodeState::Leaving {
            return Err(Refused::Unfit(format!("node {} is leaving", node.0)));
        }
        // The journal stores this reason and the one below, so neither text may change.
        self.set_node(node, NodeState::Draining, "ordered by an operator".to_owned())?;
        let end = self.clock().saturating_add(milliseconds);
        let row = rows::numbered(Table::Maintenance, node.0);
        rows::put(self.state, row, &Announcement { node: node.0, end });
        let reason = format!("maintenance is announced for {} s", milliseconds.div_ceil(1000));
        self.note(JournalKind::Node, true, format!("node {}", node.0), reason);
        Ok(Answer::Done)
    }

    /// Ends the maintenance and the drain, unless the maintenance has been extended or has ended already.
    pub(crate) fn end_maintenance(&mut self, node: NodeId) -> Outcome {
        let end = announced(self.state).remove(&node.0);
        if end.is_some_and(|end| end <= self.clock()) {
            // The reason is stored in the journal, so it must not change.
            let reason = "the announced maintenance is over".to_owned();
            self.set_node(node, NodeState::Joined, reason)?;
            self.drop_stale_maintenance(node);
        }
        Ok(Answer::Done)
    }

    /// Deletes the announcement of a node that is no longer draining, so that a later drain does not revive it.
    pub(crate) fn drop_stale_maintenance(&mut self, node: NodeId) {
        let row = rows::numbered(Table::Maintenance, node.0);
        if self.state.get(&row).is_some() && !is_draining(self.state, node) {
            self.state.delete(&row);
        }
    }
}
