//! Checks that a running process answers every request that it accepted exactly once. The answer may be
//! refused, done or unknown.

use super::{Verdict, require};
use crate::clock::Nanos;
use multiraft::NodeId;
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "every request is answered once";

/// The unanswered requests, with their node and arrival time, and the answered ones.
#[derive(Debug, Default)]
pub(super) struct Answers {
    waiting: BTreeMap<u64, (NodeId, Nanos)>,
    answered: BTreeSet<u64>,
}

impl Answers {
    pub(super) fn on_arrived(&mut self, node: NodeId, number: u64, now: Nanos) {
        self.waiting.insert(number, (node, now));
    }

    pub(super) fn on_answered(&mut self, number: u64) -> Verdict {
        self.waiting.remove(&number);
        let fresh = self.answered.insert(number);
        require(fresh, NAME, || format!("request {number} was answered twice"))
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.waiting.retain(|_, (at, _)| *at != node);
    }

    pub(super) fn has_open_requests(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn at_end(&self) -> Verdict {
        let forgotten = self.waiting.iter().next();
        require(forgotten.is_none(), NAME, || {
            format!("waits in vain: (request, (node, since)) {forgotten:?}")
        })
    }
}
