//! Checkpoints that somebody asked for by hand. What the worker does for every checkpoint is in `worker`.

use super::Worker;
use crate::group::Group;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::{GroupRow, RaftStorage};
use crate::types::{GroupId, Index, Life, Outcome, Refusal, Ticket};
use crate::wire::encode_position;
use bytes::Bytes;

/// Somebody waits until a checkpoint holds what a group had applied.
#[derive(Debug)]
struct CheckpointRequest {
    group: GroupId,
    life: Life,
    applied: Index,
    ticket: Ticket,
}

/// The work that waits for the next checkpoint.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// The groups that have changed since their last checkpoint row.
    pub(super) dirty: Vec<GroupId>,
    requests: Vec<CheckpointRequest>,
}

impl Checkpoints {
    /// Records that the next checkpoint needs a row for `group`. Each group is listed only once.
    pub(super) fn mark_dirty(&mut self, id: GroupId, group: &mut Group) {
        if !group.dirty {
            group.dirty = true;
            self.dirty.push(id);
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// This worker's part of a checkpoint: the turn is over, so what the machine froze is what the rows say.
    pub(super) fn checkpoint(&mut self) {
        let Some(cut) = self.storage.cut_wanted() else {
            return;
        };
        self.machine.freeze(cut);
        let mut dirty = std::mem::take(&mut self.checkpoints.dirty);
        dirty.sort_unstable();
        let rows = dirty.iter().filter_map(|id| {
            let group = self.groups.get_mut(id)?;
            group.dirty = false;
            let descriptor = match group.uninitialized {
                Some(_) => Bytes::new(),
                None => self.machine.descriptor(*id),
            };
            Some(group.row(*id, descriptor))
        });
        let mut rows: Vec<GroupRow> = rows.collect();
        rows.extend(self.last_rows());
        self.storage.freeze(cut, rows);
    }

    pub(super) fn want_checkpoint(&mut self, group: GroupId, ticket: Ticket) {
        let Some(found) = self.groups.get(&group) else {
            return ticket.answer(Outcome::Refused(Refusal::NoSuchGroup));
        };
        self.checkpoints.requests.push(CheckpointRequest {
            group,
            life: found.life,
            applied: found.applied.index,
            ticket,
        });
        self.answer_checkpoint_requests();
    }

    /// Answers whose wish has come true, or never will. The checkpoint that was just written may have frozen a group
    /// before it was wished for: then another one is due.
    pub(super) fn answer_checkpoint_requests(&mut self) {
        for request in std::mem::take(&mut self.checkpoints.requests) {
            match self.outcome_of(&request) {
                Some(outcome) => request.ticket.answer(outcome),
                None => self.checkpoints.requests.push(request),
            }
        }
        if !self.checkpoints.requests.is_empty() {
            self.storage.want_checkpoint();
        }
    }

    fn outcome_of(&self, request: &CheckpointRequest) -> Option<Outcome> {
        if self.stopped {
            return Some(Outcome::Refused(Refusal::Stopping));
        }
        let found = self.groups.get(&request.group);
        let Some(found) = found.filter(|found| found.life == request.life) else {
            return Some(Outcome::Refused(Refusal::NoSuchGroup));
        };
        let checkpointed = found.replica().checkpointed();
        (checkpointed >= request.applied).then(|| Outcome::Answered(encode_position(checkpointed)))
    }
}
