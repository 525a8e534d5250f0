//! Starts the groups that splits create.
//!
//! A split is an entry in the parent's log, and each node applies it at its own pace. The new group is called
//! the child. These rules apply:
//!
//! * **B1, one turn.** A child is created in the turn that applies the split, on the parent's worker. No
//!   checkpoint comes in between, and no other group changes the parent in the meantime. The child's creation
//!   record is submitted in the same turn, before any removal of the parent can be, so the store knows from
//!   then on that the parent is needed.
//! * **B2, replays.** Until a checkpoint contains the child, a restart recreates its state by replaying the
//!   parent's log ([`RestoredGroup::after`]). So a restart holds such a child back, with its log and vote,
//!   until the parent has applied the split again. The child then starts as it was. A replay also reports
//!   children that have a state of their own by then, or that were destroyed. The worker leaves those alone.
//! * **B3, an immediate election.** A new group has no leader, so the node that leads the parent campaigns at
//!   once. It also notifies the parent's followers at once that the split is committed. A node that has not
//!   applied the split does not have the child yet, and drops vote requests for it. The campaign is therefore
//!   repeated at growing intervals, until election timeouts take over.
//! * **B4, the worker decides.** The state machine makes a child's state before the worker decides whether
//!   the child is created. The store cannot make that decision, because it learns of a snapshot, a tombstone
//!   or a newer replica of the child only when they are durable. So if the worker does not create the child,
//!   it has the state discarded ([`Splits::discard_child`]). Otherwise the next checkpoint would hold a
//!   state that belongs to no replica.
//! * **B5, the voters apply the split before they leave.** A child starts with the voters that its parent had
//!   at the split, and elects a leader only if one of them has its state. A voter that is removed before it
//!   applies the split never gets that state. So a leader refuses membership changes while its log holds an
//!   unapplied split, and the majority that accepts the next change therefore knows that the split is
//!   committed. A replica that knows this ignores notices of its removal until it has applied the split.

use super::{Worker, touch};
use crate::group::ChildCampaigns;
use crate::machine::{SplitChild, Splits, StateMachine};
use crate::network::RaftNetwork;
use crate::storage::{Birth, RaftStorage, RestoredGroup, Split};
use crate::types::{Entry, GroupId, HardState, Payload, ReplicaId};
use raft_core::ReadId;

/// A restored child group that cannot start until the replay of its parent's log reaches the split.
#[derive(Debug)]
pub(super) struct DeferredChild {
    found: RestoredGroup,
    /// The `lowest` ID of a `Control::Remove` that arrived while the child was held back. The removal is
    /// executed as soon as the child starts.
    removed_below: Option<ReplicaId>,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Holds back a restored group if it must wait for the replay of its parent's log (B2), and returns
    /// `true` in that case.
    pub(super) fn hold_back(&mut self, found: &RestoredGroup) -> bool {
        let waits = found.after.is_some();
        if waits {
            let held_back = DeferredChild {
                found: found.clone(),
                removed_below: None,
            };
            self.lifecycle.held_back.insert(found.group, held_back);
        }
        waits
    }

    /// Returns `true` if this worker leads `group` and has not applied a split that is in its log (B5).
    pub(super) fn has_proposed_split(&mut self, group: GroupId) -> bool {
        let Some((found, machine)) = self.groups.get(&group).zip(self.machine.splits()) else {
            return false;
        };
        let replica = found.replica();
        replica.is_leader() && replica.unapplied().any(|entry| may_split(machine, entry))
    }

    /// Returns `true` if the replica of `group` has not applied a split that it knows to be committed (B5).
    pub(super) fn has_committed_split(&mut self, group: GroupId) -> bool {
        let Some((found, machine)) = self.groups.get(&group).zip(self.machine.splits()) else {
            return false;
        };
        let mut committed = found.replica().committed_after(found.applied.index);
        committed.any(|entry| may_split(machine, entry))
    }

    /// Starts the groups that were split off in this turn. Each element of `children` holds the parent's ID
    /// and the child.
    pub(super) fn start_children(&mut self, children: Vec<(GroupId, SplitChild)>) {
        for (parent, child) in children {
            let group = child.group;
            if let Some(held_back) = self.lifecycle.held_back.remove(&group) {
                self.open_held_back(held_back);
            } else if let Some(birth) = self.birth(parent, child) {
                self.create(birth);
                self.turn.born.push(group);
                self.campaign_for_child(parent, group);
            } else if let Some(machine) = self.machine.splits() {
                machine.discard_child(group);
            }
        }
        if !self.output.batch.births.is_empty() {
            self.submit();
        }
    }

    /// Returns the creation record for this node's replica of `child`. Returns `None` if the child has no
    /// member on this node, or if that replica exists or has existed already.
    fn birth(&self, parent: GroupId, child: SplitChild) -> Option<Birth> {
        let parent_group = self.groups.get(&parent).expect("touched groups exist");
        // `home` returns this node's ID even if an entry after the split removed the parent's replica in the
        // same turn.
        let here = parent_group.upkeep.members.home()?;
        let mut members = child.membership.nodes.iter();
        let (&replica, _) = members.find(|(_, node)| **node == here)?;
        let hard_state = HardState {
            term: SplitChild::BASE.term,
            vote: None,
        };
        let birth = Birth {
            group: child.group,
            replica,
            membership: child.membership,
            base: SplitChild::BASE,
            descriptor: child.descriptor,
            split: Some(Split {
                parent,
                at: child.at,
                hard_state,
            }),
        };
        (!self.has_existed(birth.group, replica)).then_some(birth)
    }

    /// Starts a child that was held back, after its parent has replayed the split. The child can then apply
    /// its own log.
    fn open_held_back(&mut self, held_back: DeferredChild) {
        let RestoredGroup {
            group,
            replica,
            restored,
            descriptor,
            ..
        } = held_back.found;
        self.open(group, replica, restored, &descriptor, 0);
        if let Some(lowest) = held_back.removed_below {
            self.remove(group, lowest);
        }
    }

    /// Postpones the removal of a group that waits for the replay of its parent's log. Returns `false` if the
    /// group is not waiting.
    pub(super) fn remove_later(&mut self, group: GroupId, lowest: ReplicaId) -> bool {
        let held_back = self.lifecycle.held_back.get_mut(&group);
        held_back
            .map(|held_back| held_back.removed_below = held_back.removed_below.max(Some(lowest)))
            .is_some()
    }

    /// Starts an election in the new group `child` if this node leads `parent` (B3).
    fn campaign_for_child(&mut self, parent: GroupId, child: GroupId) {
        let now = self.moment.now;
        let Some(found) = self
            .groups
            .get_mut(&parent)
            .filter(|found| found.replica().is_leader())
        else {
            return;
        };
        // Issue a read whose result is ignored. It triggers a round of heartbeats, from which the parent's
        // followers learn that the split is committed.
        self.ids.read += 1;
        let _ = touch(&mut self.busy, parent, found).read(now, ReadId(self.ids.read));
        let created = self.groups.get_mut(&child).expect("it was just created");
        created.upkeep.campaigns = Some(ChildCampaigns::begin(now));
        touch(&mut self.busy, child, created).campaign(now);
    }

    /// Repeats the campaign of a newly split group if that is due, because the other nodes may not have
    /// created the group in time for the previous one.
    pub(super) fn campaign_again(&mut self, child: GroupId) {
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&child) else {
            return;
        };
        let Some(campaigns) = found.upkeep.campaigns.filter(|campaigns| campaigns.next <= now) else {
            return;
        };
        let is_led = found.replica().leader().is_some();
        found.upkeep.campaigns = campaigns.again(now).filter(|_| !is_led);
        if !is_led {
            touch(&mut self.busy, child, found).campaign(now);
        }
    }
}

fn may_split(machine: &dyn Splits, entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(_, command) if machine.may_split(command))
}
