//! Executes the commands that the host sends to a worker.

use super::{Worker, touch};
use crate::event::Control;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Outcome, Refusal, ReplicaId, Ticket};
use bytes::Bytes;
use raft_core::{ChangeRefused, MemberChange};

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    pub(super) fn on_control(&mut self, control: Control) {
        match control {
            Control::Create(birth) if self.has_existed(birth.group, birth.replica) => {}
            Control::Create(birth) => self.create(*birth),
            Control::Remove { group, lowest } => self.remove(group, lowest),
            Control::Bar(group) => self.bar(group),
            Control::Campaign(group) => {
                let now = self.moment.now;
                if let Some(found) = self.groups.get_mut(&group) {
                    touch(&mut self.busy, group, found).campaign(now);
                }
            }
            Control::Transfer {
                group,
                target,
                ticket,
            } => ticket.answer(self.transfer(group, target)),
            Control::Change {
                group,
                changes,
                ticket,
            } => self.change(group, &changes, ticket),
            Control::Delay { group, delay } => {
                if let Some(found) = self.groups.get_mut(&group) {
                    touch(&mut self.busy, group, found).set_campaign_delay(delay);
                }
            }
            Control::Checkpoint { group, ticket } => self.want_checkpoint(group, ticket),
            Control::Truncate { group, index } => {
                if let Some(found) = self.groups.get_mut(&group) {
                    touch(&mut self.busy, group, found).truncate(index);
                }
            }
            Control::Stop => self.stop(),
        }
    }

    pub(super) fn transfer(&mut self, group: GroupId, target: ReplicaId) -> Outcome {
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&group) else {
            return Outcome::Refused(Refusal::NoSuchGroup);
        };
        match touch(&mut self.busy, group, found).transfer_leadership(now, target) {
            Ok(()) => Outcome::Answered(Bytes::new()),
            Err(refused) => Outcome::Refused(found.refusal(refused)),
        }
    }

    fn change(&mut self, group: GroupId, changes: &[MemberChange], ticket: Ticket) {
        if self.stopped {
            return ticket.answer(Outcome::Refused(Refusal::Stopping));
        }
        if self.has_proposed_split(group) {
            return ticket.answer(Outcome::Refused(Refusal::Change(ChangeRefused::InFlight)));
        }
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&group) else {
            return ticket.answer(Outcome::Refused(Refusal::NoSuchGroup));
        };
        touch(&mut self.busy, group, found);
        if found.change(now, changes, ticket, &mut self.requests.answers) {
            self.requests.waiting += 1;
        }
    }

    pub(super) fn stop(&mut self) {
        self.stopped = true;
        self.answer_checkpoint_requests();
        for (id, group) in &mut self.groups {
            group
                .waiters
                .fail_pending(&Outcome::Refused(Refusal::Stopping), &mut self.requests.answers);
            touch(&mut self.busy, *id, group);
        }
    }
}
