//! The checkers: each watches one property, sees everything every node does, and never influences it.
//! This file only tells them what happened, and keeps the first violation.

mod answers;
mod commit_quorum;
mod committed;
mod durability;
mod durable_acks;
mod election_safety;
mod linearizable;
mod log_matching;
mod one_vote;
mod own_log;
mod own_term;
mod positions;
mod ranges;
mod state_machine;
mod write_order;

use super::clock::Nanos;
use super::disk::{GroupLog, Held, Ledger};
use super::machine::{Heard, List, Step};
use flotilla::meta::descriptor::RangeDescriptor;
use multiraft::wire::GroupMessage;
use multiraft::{Birth, EntryId, GroupId, GroupWrite, Index, NodeId, ReplicaId, Status};
use std::fmt;

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The property's name, as the checker's file gives it.
    pub invariant: &'static str,
    /// What was seen.
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.text)
    }
}

/// What a checker says.
type Verdict = Result<(), Violation>;

/// `Err` with the text, unless the property holds.
fn require(holds: bool, invariant: &'static str, text: impl FnOnce() -> String) -> Verdict {
    if holds {
        return Ok(());
    }
    Err(Violation {
        invariant,
        text: text(),
    })
}

/// A replica of a group on a node: the one that is born there first, or one that came after others were removed. Ids
/// are not node numbers, so that a mix-up shows.
pub(super) fn replica_of(group: GroupId, node: NodeId, incarnation: u64) -> ReplicaId {
    ReplicaId(group.0 * 100_000 + incarnation * 10 + node.0)
}

/// The node that a replica lives on.
pub(super) fn node_of(replica: ReplicaId) -> NodeId {
    NodeId(replica.0 % 10)
}

/// The books of all nodes, by node and worker: what a crash at this moment would leave.
#[derive(Debug)]
pub(super) struct View {
    ledgers: Vec<Vec<Ledger>>,
}

impl View {
    pub(super) fn new(ledgers: Vec<Vec<Ledger>>) -> View {
        View { ledgers }
    }

    fn ledgers(&self, node: NodeId) -> &[Ledger] {
        &self.ledgers[super::trouble::at(node)]
    }

    /// Of the worker that has the group.
    fn ledger(&self, node: NodeId, group: GroupId) -> &Ledger {
        let workers = self.ledgers(node);
        let (last, others) = workers.split_last().expect("a node has workers");
        let mut others = others.iter();
        others.find(|ledger| ledger.lock().has(group)).unwrap_or(last)
    }

    /// How many workers of a node have the group.
    fn workers(&self, node: NodeId, group: GroupId) -> usize {
        let workers = self.ledgers(node).iter();
        workers
            .filter(|ledger| ledger.lock().accepted.contains_key(&group))
            .count()
    }

    /// Looks at a group's durable log; None before its birth is durable.
    fn durable<T>(&self, node: NodeId, group: GroupId, look: impl FnOnce(&GroupLog) -> T) -> Option<T> {
        self.ledger(node, group).lock().durable.get(&group).map(look)
    }

    /// Looks at the log as the replica believes it to be.
    fn accepted<T>(&self, node: NodeId, group: GroupId, look: impl FnOnce(&GroupLog) -> T) -> Option<T> {
        self.ledger(node, group).lock().accepted.get(&group).map(look)
    }
}

/// How a client's request ended, as far as the client knows.
#[derive(Clone, Debug)]
pub(super) struct Finished {
    pub(super) number: u64,
    pub(super) now: Nanos,
    pub(super) end: End,
}

/// What a client knows of its request in the end.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Heard(Heard),
    Refused,
    Unknown,
}

/// All checkers of a run.
#[derive(Debug)]
pub(super) struct Checkers {
    view: View,
    one_vote: one_vote::OneVote,
    election_safety: election_safety::ElectionSafety,
    log_matching: log_matching::LogMatching,
    positions: positions::Positions,
    committed: committed::Committed,
    commit_quorum: commit_quorum::CommitQuorum,
    state_machine: state_machine::StateMachineSafety,
    ranges: ranges::Ranges,
    linearizable: linearizable::Linearizable,
    write_order: write_order::WriteOrder,
    answers: answers::Answers,
    /// The first property that did not hold.
    pub(super) found: Option<Violation>,
    /// Nothing is promised any more, to anybody.
    pub(super) is_over: bool,
}

impl Checkers {
    pub(super) fn new(view: View, founded: impl Iterator<Item = RangeDescriptor>) -> Checkers {
        Checkers {
            view,
            one_vote: one_vote::OneVote::default(),
            election_safety: election_safety::ElectionSafety::default(),
            log_matching: log_matching::LogMatching::default(),
            positions: positions::Positions::default(),
            committed: committed::Committed::default(),
            commit_quorum: commit_quorum::CommitQuorum::default(),
            state_machine: state_machine::StateMachineSafety::default(),
            ranges: ranges::Ranges::new(founded),
            linearizable: linearizable::Linearizable::default(),
            write_order: write_order::WriteOrder::default(),
            answers: answers::Answers::default(),
            found: None,
            is_over: false,
        }
    }

    fn keep(&mut self, verdict: Verdict) {
        if let Err(violation) = verdict
            && !self.is_over
        {
            self.found.get_or_insert(violation);
        }
    }

    /// The world itself saw a property fail.
    pub(super) fn fail(&mut self, invariant: &'static str, text: String) {
        self.keep(Err(Violation { invariant, text }));
    }

    /// True while a living process owes an answer.
    pub(super) fn is_someone_waiting(&self) -> bool {
        self.answers.is_someone_waiting()
    }

    /// A replica handed a write to its disk; `after` is the entry its first one follows.
    pub(super) fn on_written(&mut self, node: NodeId, write: &GroupWrite, after: EntryId) {
        let verdict = self
            .one_vote
            .on_written(&self.view, node, write)
            .and_then(|()| self.log_matching.on_written(&self.view, node, write, after))
            .map(|()| self.commit_quorum.on_written(write))
            .and_then(|()| self.committed.on_written(node, write));
        self.keep(verdict);
    }

    /// A message left a node.
    pub(super) fn on_sent(&mut self, node: NodeId, message: &GroupMessage) {
        let verdict = self
            .one_vote
            .on_sent(&self.view, node, message)
            .and_then(|()| self.election_safety.on_sent(message))
            .and_then(|()| self.log_matching.on_sent(message))
            .and_then(|()| durable_acks::on_sent(&self.view, node, message));
        self.keep(verdict);
    }

    /// A replica asked to drop the log up to here.
    pub(super) fn on_truncated(&mut self, node: NodeId, group: GroupId, index: Index) {
        let verdict = self.positions.on_truncated(&self.view, node, group, index);
        self.keep(verdict);
    }

    /// A turn ended: this is a replica's state. Returns true when a new leader was seen.
    pub(super) fn on_status(&mut self, node: NodeId, group: GroupId, status: &Status) -> bool {
        let elected = self.election_safety.is_new(group, status);
        let verdict = self.check_status(node, group, status, elected);
        self.keep(verdict);
        elected
    }

    fn check_status(&mut self, node: NodeId, group: GroupId, status: &Status, elected: bool) -> Verdict {
        let Checkers { view, committed, .. } = self;
        self.election_safety.on_status(group, status)?;
        own_log::on_status(view, node, group, status)?;
        let applied = self.state_machine.applied(node, group);
        self.positions.on_status(view, node, group, status, applied)?;
        if elected {
            committed.on_elected(view, node, group, status)?;
        }
        if let Some(top) = committed.on_status(view, node, group, status)? {
            if !self.ranges.is_over(group) {
                self.commit_quorum.on_committed(view, group, status, top)?; // else some replicas may be gone
            }
            own_term::on_committed(group, status, top)?;
        }
        self.commit_quorum.on_seen(status);
        Ok(())
    }

    /// A replica begins to exist on a node's disk.
    pub(super) fn on_born(&mut self, node: NodeId, birth: &Birth) {
        self.committed.on_born(birth);
        self.ranges.on_born(node, birth);
    }

    /// A replica's state took a step.
    pub(super) fn on_step(&mut self, node: NodeId, now: Nanos, step: &Step) {
        let verdict = self.check_step(node, now, step);
        self.keep(verdict);
    }

    fn check_step(&mut self, node: NodeId, now: Nanos, step: &Step) -> Verdict {
        match step {
            Step::Applied(applied) => {
                if self.state_machine.is_first(applied) {
                    self.linearizable.on_applied(now, applied);
                    self.write_order.on_applied(applied)?;
                    self.ranges.on_applied(applied)?;
                }
                self.state_machine.on_applied(node, applied)
            }
            Step::Split(id, ranges) => self.ranges.on_split(*id, ranges),
            Step::Merged(group, id, merging) => self.ranges.on_merge(node, (*group, *id), merging),
            Step::Over(_) | Step::HarmfulOrder(_) | Step::Overtaken => Ok(()),
            Step::Reached(state) => {
                self.ranges.on_state(node, state, true)?;
                self.state_machine.on_state(node, state)
            }
            Step::Opened(state) => {
                self.ranges.on_state(node, state, false)?;
                self.state_machine.on_opened(node, state)
            }
            Step::Installed(state) => {
                self.positions.on_installed(node, state.group);
                self.ranges.on_state(node, state, false)?;
                self.state_machine.on_installed(node, state)
            }
            Step::Forgotten(group) => {
                self.on_buried(node, *group);
                Ok(())
            }
        }
    }

    /// Everything that a node's turn did was seen.
    pub(super) fn on_looked(&mut self, node: NodeId) {
        let verdict = self.ranges.on_looked(&self.view, node);
        self.keep(verdict);
    }

    /// A group's range, as far as anyone applied.
    pub(super) fn range(&self, group: GroupId) -> &RangeDescriptor {
        self.ranges.latest(group)
    }

    /// Groups that were merged away since the last look.
    pub(super) fn take_absorbed(&mut self) -> Vec<GroupId> {
        self.ranges.take_absorbed()
    }

    /// How often a merge was given up.
    pub(super) fn thawed(&self) -> u64 {
        self.ranges.thawed
    }

    /// A range that serves nothing, and for whom.
    pub(super) fn frozen(&self) -> Option<(GroupId, GroupId)> {
        self.ranges.frozen()
    }

    /// The group that has a key, as far as anyone applied.
    pub(super) fn group_of(&self, key: u8) -> GroupId {
        self.ranges.group_of(key)
    }

    /// A replica submitted a snapshot, to take the place of its log and state.
    pub(super) fn on_install(&mut self, node: NodeId, group: GroupId, snapshot: EntryId) {
        self.positions.on_install(node, group);
        let verdict = self.committed.on_install(node, group, snapshot);
        self.keep(verdict);
    }

    /// A replica ended: the next one there begins anew.
    pub(super) fn on_buried(&mut self, node: NodeId, group: GroupId) {
        self.state_machine.on_buried(node, group);
        self.ranges.on_buried(node, group);
        self.positions.on_buried(node, group);
        self.committed.on_buried(node, group);
    }

    /// A node lost its memory.
    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.one_vote.on_crashed(node);
        self.state_machine.on_crashed(node);
        self.ranges.on_crashed(node);
        self.positions.on_crashed(node);
        self.committed.on_crashed(node);
        self.answers.on_crashed(node);
    }

    /// Reads that were answered from an older state, as they allowed.
    pub(super) fn old_reads(&self) -> u64 {
        self.linearizable.old
    }

    /// A client called.
    pub(super) fn on_called(&mut self, call: Call) {
        self.linearizable.on_called(call);
    }

    /// A node took a client's request.
    pub(super) fn on_arrived(&mut self, node: NodeId, number: u64, now: Nanos) {
        self.linearizable.on_arrived(number, now);
        self.answers.on_arrived(node, number, now);
    }

    /// Records that a process, given as its node and life, routes a client's request.
    pub(super) fn on_routed(&mut self, process: (NodeId, u64), call: Call) {
        self.write_order.on_routed(process, call);
    }

    /// Records that a node reported the outcome of a request as unknown.
    pub(super) fn on_abandoned(&mut self, number: u64) {
        self.write_order.on_abandoned(number);
    }

    /// A node answered a request, whether the client still waits or not.
    pub(super) fn on_answered(&mut self, number: u64) {
        let verdict = self.answers.on_answered(number);
        self.keep(verdict);
    }

    /// A client heard the answer.
    pub(super) fn on_finished(&mut self, finished: &Finished) {
        let verdict = self.linearizable.on_finished(finished);
        self.keep(verdict);
    }

    /// The run is over and every node is up: nobody may still wait, every member must have everything.
    pub(super) fn at_end(&mut self, homes: &[(GroupId, Vec<NodeId>)]) {
        let mut verdict = self.answers.at_end();
        for (group, nodes) in homes {
            verdict = verdict.and_then(|()| durability::is_reached(&self.state_machine, *group, nodes));
        }
        let verdict = verdict
            .and_then(|()| durability::at_end(&self.linearizable, &self.state_machine))
            .and_then(|()| self.linearizable.at_end());
        self.keep(verdict);
    }

    /// The last position that any replica of the group applied.
    pub(super) fn last_applied(&self, group: GroupId) -> Index {
        self.state_machine.last(group)
    }

    /// The last position that a node applied.
    pub(super) fn applied(&self, node: NodeId, group: GroupId) -> Index {
        self.state_machine.applied(node, group)
    }

    /// True when all these nodes applied what any node has.
    pub(super) fn all_applied(&self, group: GroupId, nodes: &[NodeId]) -> bool {
        let last = self.state_machine.last(group);
        nodes
            .iter()
            .all(|node| self.state_machine.applied(*node, group) == last)
    }
}

pub(super) use linearizable::{Call, Kind};

/// For messages: an entry or where it would be.
fn show(held: Option<Held>) -> String {
    match held {
        None | Some(Held::Absent) => "nothing".to_owned(),
        Some(Held::Truncated) => "a truncated entry".to_owned(),
        Some(Held::Entry(id)) => id.to_string(),
    }
}

/// For messages: a list as a read saw it.
fn show_list(list: List) -> String {
    format!("{} writes, hash {:016x}", list.len, list.hash)
}
