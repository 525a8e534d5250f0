//! Decides what is moved next: first what must be (`repair.rs`), then what evens out the load (`even.rs`).
//!
//! *A majority is never at stake.* A live replica goes only when another live node takes its place, or when the range has more than it
//! should and all are there. A range without a majority cannot change at all, and is reported.

use super::board::Board;
use super::picture::Picture;
use super::{even, repair, words};
use crate::meta::Planned;
use multiraft::GroupId;
use serde::Serialize;

/// Replicas of the meta group, in a cluster that has as many nodes.
pub(super) const META_REPLICAS: usize = 5;
/// In a smaller one, also where ranges have fewer: without it no node joins, and nothing moves.
pub(super) const USUAL_REPLICAS: usize = 3;

/// What should be begun now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// Operations, the most urgent first.
    pub steps: Vec<Planned>,
    /// So many of them, the first ones, must be. The others only balance: replicas that they move count as `Range::moves`.
    pub repairs: usize,
    /// What should be done and cannot.
    pub blocked: Vec<Blocked>,
}

/// A range for which something should be done and cannot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Blocked {
    /// The range.
    pub range: u64,
    /// What, and why not.
    pub why: String,
}

/// The next operations, from nothing but the picture.
pub fn plan(picture: &Picture) -> Plan {
    let mut plan = Plan::default();
    if !picture.hold.is_empty() {
        return plan;
    }
    let mut board = Board::of(picture);
    let are_begun = repair::repair(&mut board, &mut plan);
    plan.repairs = plan.steps.len();
    if !picture.settings.is_paused {
        if are_begun {
            even::replicas(&mut board, &mut plan);
        }
        even::leaders(&mut board, &mut plan);
    }
    plan
}

/// Replicas that a group should have where so many nodes may have one, and ranges usually have so many.
pub fn wanted(group: GroupId, nodes: usize, replicas: usize) -> usize {
    let usual = replicas.min(nodes).max(1);
    match group {
        GroupId::META if nodes >= META_REPLICAS => usual.max(META_REPLICAS),
        GroupId::META => usual.max(nodes.min(USUAL_REPLICAS)),
        _ => usual,
    }
}

impl Plan {
    /// Adds a step, with what was known and why.
    pub(super) fn begin(&mut self, board: &mut Board<'_>, step: Planned, inputs: String, reason: String) {
        let step = Planned {
            inputs: words::cut(inputs),
            reason: words::cut(reason),
            ..step
        };
        board.begin(&step);
        self.steps.push(step);
    }

    pub(super) fn block(&mut self, range: u64, why: String) {
        self.blocked.push(Blocked { range, why });
    }
}
