//! Admits reads and proposals within the limits of the worker, and delivers their answers.

use super::jobs::{SHED, Verdict};
use super::{Worker, touch};
use crate::group::Group;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::shares::is_fair;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Outcome, Refusal, Ticket};
use crate::waiters::Answers;
use bytes::Bytes;
use raft_core::ReadPolicy;

/// The reads and proposals of all groups that the worker has accepted and not answered yet.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The number of unanswered requests, including membership changes.
    pub(super) waiting: usize,
    /// The payload bytes of the unanswered proposals.
    pub(super) waiting_bytes: usize,
    /// The bytes of reads that the current turn may still serve.
    pub(super) reads_room: usize,
    /// The answers that the current turn delivers at its end.
    pub(super) answers: Answers,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    pub(super) fn on_read(&mut self, group: GroupId, query: Bytes, policy: ReadPolicy, ticket: Ticket) {
        match self.admit(group, None) {
            Ok(found) => found.waiters.push_read(query, policy, ticket),
            Err(refusal) => ticket.answer(Outcome::Refused(refusal)),
        }
    }

    pub(super) fn on_propose(&mut self, group: GroupId, payload: Bytes, ticket: Ticket) {
        if payload.len() > PAYLOAD_BYTES_MAX.min(self.options.payload_bytes_max) {
            self.allowance.refusals.too_large += 1;
            return ticket.answer(Outcome::Refused(Refusal::TooLarge));
        }
        self.pace_proposal(group, payload, ticket);
    }

    /// Refuses a proposal that would wait too long for the machine, with the response for this `verdict`.
    pub(super) fn refuse_proposal(&mut self, verdict: Verdict, ticket: Ticket) {
        self.counters.overloaded += 1;
        self.allowance.refusals.waiting += 1;
        if verdict == Verdict::Shed {
            ticket.answer(Outcome::Answered(SHED));
        } else {
            ticket.answer(Outcome::Refused(Refusal::Overloaded));
        }
    }

    /// Passes a proposal to its group, or refuses it if it exceeds a limit of the worker.
    pub(super) fn submit_proposal(&mut self, group: GroupId, payload: Bytes, ticket: Ticket) {
        let growth = self.machine.growth(&payload);
        let rewritten = self.machine.rewrites(group, &payload);
        let grows_slightly = growth == 0 && self.machine.may_grow_slightly(&payload);
        let full = self.allowance.refusals.log;
        match self.admit(group, Some((payload.len(), growth, grows_slightly))) {
            Ok(found) => {
                found.waiters.push_proposal(payload, ticket);
                self.allowance.rewrite(rewritten);
            }
            Err(refusal) => ticket.answer(Outcome::Refused(refusal)),
        }
        if self.allowance.refusals.log > full {
            // The proposal did not fit into the log, so request a checkpoint to free space. An idle node
            // would never take one by itself, so a large proposal would never fit.
            self.storage.want_checkpoint();
        }
    }

    /// Counts a request against the worker's limits and returns its group, or returns the reason to refuse
    /// it. For a proposal, `write` holds its size, its growth and whether it may grow the state slightly.
    fn admit(&mut self, group: GroupId, write: Option<(usize, u64, bool)>) -> Result<&mut Group, Refusal> {
        if self.stopped {
            return Err(Refusal::Stopping);
        }
        let found = self.groups.get_mut(&group);
        let found = found.filter(|found| !found.is_uninitialized());
        let found = found.ok_or(Refusal::NoSuchGroup)?;
        let bytes_max = self.options.waiting_bytes_max;
        let full = self.requests.waiting >= self.options.waiting_max
            || found.waiters.count() >= self.options.waiting_per_group_max
            || !is_fair(
                found.waiters.count(),
                self.requests.waiting,
                self.options.waiting_max,
            )
            || write.is_some_and(|(bytes, ..)| {
                self.requests.waiting_bytes + bytes > bytes_max
                    || !is_fair(found.waiters.bytes(), self.requests.waiting_bytes, bytes_max)
            });
        if full {
            self.counters.overloaded += 1;
            self.allowance.refusals.waiting += 1;
            return Err(Refusal::Overloaded);
        }
        if let Some((bytes, growth, grows_slightly)) = write {
            let membership = found.replica().membership();
            let admitted = if grows_slightly {
                self.allowance.admit_slight_growth(membership, bytes)
            } else {
                self.allowance.admit_proposal(membership, bytes, growth)
            };
            self.counters.overloaded += u64::from(admitted == Err(Refusal::Overloaded));
            admitted?;
            self.requests.waiting_bytes += bytes;
        }
        self.requests.waiting += 1;
        touch(&mut self.busy, group, found);
        Ok(found)
    }

    pub(super) fn answer(&mut self) {
        assert!(
            self.requests.answers.len() <= self.requests.waiting,
            "more answers than requests"
        );
        self.requests.waiting -= self.requests.answers.len();
        for (ticket, outcome) in self.requests.answers.drain(..) {
            match outcome {
                Outcome::Unknown => self.counters.unknown += 1,
                Outcome::Refused(Refusal::Overloaded) => self.counters.overloaded += 1,
                _ => {}
            }
            ticket.answer(outcome);
        }
    }
}
