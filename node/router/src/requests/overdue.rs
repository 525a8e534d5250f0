//! Handles forwarded requests whose response is overdue, without waiting for the transport to report a dead link.
//!
//! * After `PING_AFTER`, the node that has the request is pinged (`reach.rs`).
//! * After `SEARCH_AFTER`, the group's other replicas are asked whether they lead. A node without a replica has no other way to
//!   learn of an election. The question is an empty linearizable read, which only the current leader answers, in any version.
//! * If another node leads, reads go there. A write that is at a silent former leader ends as unknown.
//! * If the leader is silent but a relay reaches it, reads go through the relay. A marked write or the message of a transaction
//!   ends as unknown, so that its sender repeats it there. Any other write keeps waiting, because the link may only be slow.

use super::limits::{
    PING_AFTER, RELAYS_MAX, REROUTE_AFTER, REROUTED_BYTES, REROUTES_MAX, SEARCH_AFTER, SEARCH_INTERVAL,
    SEARCHES_MAX, SWEEP_INTERVAL,
};
use super::open::OpenRequest;
use super::reach::Path;
use super::wire::{CallResult, Item};
use super::{CallCallback, Shared, forward};
use crate::service::Kind;
use bytes::Bytes;
use flotilla_kv::description::PayloadForm;
use flotilla_range::seams::{self, Check};
use multiraft::{GroupId, NodeId, Outcome, Refusal};
use std::collections::BTreeMap;
use std::time::Instant;

/// The schedule of the checks for overdue requests and of the searches for new leaders.
#[derive(Default)]
pub(super) struct OverdueSchedule {
    next_check: Option<Instant>,
    next_search: Option<Instant>,
    /// The ID of the group at which the next search begins, so that all groups get a turn.
    next_group: u64,
}

/// Returns `true` if the sender of a write can repeat it, and the write has had the time to cross a slow link.
fn is_write_due(open: &OpenRequest, now: Instant) -> bool {
    let form = open.request.form();
    let waits = 1 + (open.request.payload.len() / REROUTED_BYTES) as u32;
    open.group != GroupId::META
        && (form == PayloadForm::MarkedCommand || form.is_message())
        && open.dispatched + REROUTE_AFTER * waits <= now
}

impl Shared {
    /// Checks all forwarded requests, at most once in `SWEEP_INTERVAL`.
    pub(super) fn check_overdue(&self, now: Instant) {
        let mut overdue = self.overdue.lock();
        if overdue.next_check.is_some_and(|next| now < next) {
            return;
        }
        overdue.next_check = Some(now + SWEEP_INTERVAL);
        drop(overdue);
        let mut paths = BTreeMap::new();
        let mut groups = BTreeMap::new();
        self.table.visit_away(|open| {
            let Some(path) = open.path().filter(|_| open.dispatched + PING_AFTER <= now) else {
                return;
            };
            paths.insert(path, open.group);
            if open.dispatched + SEARCH_AFTER <= now && !open.attempt.is_deposed {
                groups.insert(open.group, path.to);
            }
        });
        // Each path that has stopped working, with the path that replaces it.
        let mut failed = BTreeMap::new();
        for (path, group) in paths {
            let working = self.probe(path.to, group, RELAYS_MAX);
            if working != Some(path) {
                failed.insert(path, working);
            }
        }
        if !failed.is_empty() {
            self.leave_failed_paths(&failed, now);
        }
        self.search_leaders(&groups, now);
    }

    fn leave_failed_paths(&self, failed: &BTreeMap<Path, Option<Path>>, now: Instant) {
        let must_leave = |open: &OpenRequest| {
            let Some(replacement) = open.path().and_then(|path| failed.get(&path)) else {
                return false;
            };
            // A write may already be in the log, so it is never sent again from here. It can only end as
            // unknown, and its fence then keeps it from overtaking a later write.
            if !open.is_repeatable() {
                let is_due = replacement.is_some() && is_write_due(open, now);
                return open.attempt.is_deposed || (is_due && !seams::skips(Check::SilentPath));
            }
            // A long answer on a slow link also looks like silence, so a read is not repeated at once.
            let is_read_due = replacement.is_some() && open.dispatched + REROUTE_AFTER <= now;
            open.reroutes < REROUTES_MAX && (open.attempt.is_inquiry || is_read_due)
        };
        for mut open in self.table.take_away(must_leave) {
            if open.is_repeatable() {
                open.reroutes += 1;
                self.dispatch_again(open);
            } else {
                self.give_up(open, Refusal::NotLeader(None));
            }
        }
    }

    /// Looks for a new leader of each of `groups`. The map gives the node that has not responded.
    fn search_leaders(&self, groups: &BTreeMap<GroupId, NodeId>, now: Instant) {
        let mut overdue = self.overdue.lock();
        if groups.is_empty() || overdue.next_search.is_some_and(|next| now < next) {
            return;
        }
        let first = GroupId(overdue.next_group);
        let in_turn = groups.range(first..).chain(groups.range(..first));
        let due: Vec<_> = in_turn.take(SEARCHES_MAX).collect();
        overdue.next_group = due.last().map_or(0, |(group, _)| group.0.wrapping_add(1));
        overdue.next_search = Some(now + SEARCH_INTERVAL);
        drop(overdue);
        let routes = self.view.routes();
        for (&group, &suspect) in due {
            if self.view.leads(group).is_some() {
                self.on_leader_found(group, self.node);
                continue;
            }
            for &node in routes.nodes(group).iter().filter(|node| **node != suspect) {
                self.ask_whether_leader(node, group, Some(suspect));
            }
        }
    }

    /// Asks `node` whether it leads `group`. With a `suspect`, also asks a leader that the response names, unless it is the suspect
    /// or a known replica.
    fn ask_whether_leader(&self, node: NodeId, group: GroupId, suspect: Option<NodeId>) {
        let Some(path) = self.path_to(node, group).filter(|_| node != self.node) else {
            return;
        };
        let shared = self.arc();
        let done: CallCallback = Box::new(move |response| match forward::result_of(response) {
            // A deposed leader cannot confirm the read, so an answer proves that `node` leads.
            CallResult::Ended(Outcome::Answered(_)) | CallResult::Moved(_) => {
                shared.on_leader_found(group, node);
            }
            CallResult::Ended(Outcome::Refused(Refusal::NotLeader(Some(leader))))
                if suspect.is_some_and(|suspect| suspect != leader)
                    && !shared.view.routes().nodes(group).contains(&leader) =>
            {
                shared.ask_whether_leader(leader, group, None);
            }
            _ => {}
        });
        let question = Item {
            waits: true,
            kind: Kind::Read,
            group,
            fence: None,
            payload: Bytes::new(),
        };
        self.call_over(path, group, question.encode(), done);
    }

    fn on_leader_found(&self, group: GroupId, leader: NodeId) {
        self.view.routes().learn_leader(group, Some(leader));
        self.recall(group, leader);
    }
}
