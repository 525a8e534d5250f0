//! Checks incoming Raft messages and passes them to their replicas.

use super::{Worker, touch};
use crate::limits::JOB_BACKLOG_BYTES_MAX;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, NodeId};
use crate::wire::GroupMessage;
use raft_core::{Envelope, Message, Replica};

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    pub(super) fn on_messages(&mut self, from: NodeId, messages: Vec<GroupMessage>) {
        let mut has_commits = false;
        for GroupMessage { group, envelope } in messages {
            if let (GroupId::NODE_LEASES, Some(neighbours)) = (group, &self.node_leases.neighbours) {
                if let Some(envelope) = neighbours.on_pledge_message(self.moment.now, from, &envelope) {
                    self.output.sends.push(from, GroupMessage { group, envelope });
                }
                continue;
            }
            // The decoder has expanded a list of commits, which was sent and counted as one message.
            let is_commit = envelope.message.is_commit_report();
            let is_listed = is_commit && has_commits;
            has_commits |= is_commit;
            self.counters.messages_in += u64::from(!is_listed);
            if matches!(envelope.message, Message::TimeoutNow) && self.refuses_leadership(group) {
                continue;
            }
            self.on_message(from, group, envelope);
        }
    }

    fn on_message(&mut self, from: NodeId, group: GroupId, mut envelope: Envelope) {
        let now = self.moment.now;
        self.liveness.filter_rest(from, &mut envelope.message);
        self.reject_removed_candidate(from, group, &envelope);
        let found = match self.groups.get_mut(&group) {
            Some(found) if found.id == envelope.to => found,
            _ => {
                if !self.on_stray(from, group, &envelope) {
                    return;
                }
                self.groups
                    .get_mut(&group)
                    .expect("the dormant replica was just restarted")
            }
        };
        // A node may send messages only for the replicas that it hosts. raft-core decides how to treat
        // senders that are not members.
        let home = found.replica().node_of(envelope.from);
        if home.is_some_and(|home| home != from) {
            self.counters.misaddressed += 1;
            return;
        }
        if let Message::Append { previous, commit, .. } = envelope.message {
            found.on_append(previous.index, commit);
        }
        if let Message::Append { entries, .. } = &mut envelope.message
            && !entries.is_empty()
        {
            let lags = self.jobs.is_some() && found.replica().unapplied_bytes() > JOB_BACKLOG_BYTES_MAX;
            if lags || found.loads.is_backlogged(found.replica()) {
                // Drop the append, because this replica is too far behind in applying. The leader will
                // send the entries again.
                return;
            }
            let machine = &self.machine;
            let most = self.options.payload_bytes_max;
            let full = self.allowance.refusals.appends_full;
            let taken = self
                .allowance
                .append(entries, most, |command| machine.growth(command));
            if self.allowance.refusals.appends_full > full {
                // The append did not fit, so request a checkpoint to free log space. An idle node would
                // never take one by itself.
                self.storage.want_checkpoint();
            }
            if taken == 0 {
                return;
            }
            *entries = entries.beginning(taken);
        }
        let sender = envelope.from;
        let may_be_non_member = home.is_none() || matches!(envelope.message, Message::Append { .. });
        let neighbours = self.node_leases.neighbours.as_ref();
        let pledge = neighbours.and_then(|neighbours| neighbours.pledge_for(from, &envelope.message));
        if !matches!(envelope.message, Message::AppendReply(_)) {
            touch(&mut self.busy, group, found);
        }
        let step = |replica: &mut Replica| replica.step_with(now, envelope, pledge);
        if let Err(ignored) = self.node_leases.pass(&mut self.busy, (group, found), step) {
            *self.counters.ignored.entry(ignored).or_default() += 1;
        }
        found.on_message_from(sender, now);
        // Remember the node of a sender that is not a member. This includes a leader whose own append has
        // just removed it, because it still waits for the acknowledgement.
        if may_be_non_member && found.replica().node_of(sender).is_none() {
            found.members.on_non_member(sender, from);
        }
    }
}
