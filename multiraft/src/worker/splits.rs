//! Groups that are born by splits. An entry of the parent's log says so, and is applied on every node in its own time.
//!
//! * **B1, one turn.** A child begins to exist in the turn that applies the split, on the parent's worker: no checkpoint comes
//!   between, and no other group changes the parent meanwhile. Its birth is submitted in that turn, too, before a removal
//!   of the parent could be: the store knows from then on that the parent is needed.
//! * **B2, replays.** Until a checkpoint holds the child, its state is what the parent's replay makes ([`RestoredGroup::after`]).
//!   So a restart keeps such a child back, log and vote, until its parent has come to the split again; then it opens as it was.
//!   A replay also names children that have a state of their own by now, or ended: those are left alone.
//! * **B3, a leader at once.** Nobody leads a newborn group. The node that leads its parent campaigns at once. It also tells the
//!   parent's followers at once that the split is committed. A node that has not applied the split has no such group yet, and drops
//!   a request for its vote. So the campaign is repeated, ever more rarely, until election timeouts take over.
//! * **B4, the worker decides.** The state machine makes a child's state before the worker decides whether the child is created. The
//!   store cannot make that decision, because it learns of a snapshot, a tombstone or a newer replica of the child only when they are
//!   durable. So if the worker does not create the child, it has the state discarded ([`StateMachine::discard_child`]). Otherwise the
//!   next checkpoint would hold a state that belongs to no replica.
//! * **B5, the voters apply the split before they leave.** A child starts with the voters that its parent had at the split, and
//!   elects a leader only if one of them has its state. A voter that is removed before it applies the split never gets that
//!   state. So a leader refuses changes of the membership while its log holds an unapplied split, and the majority that
//!   accepts the next change therefore knows that the split is committed. A replica that knows this ignores the news of its
//!   removal until it has applied the split.

use super::{Worker, touch};
use crate::group::ChildCampaigns;
use crate::machine::{SplitChild, StateMachine};
use crate::network::RaftNetwork;
use crate::storage::{Birth, RaftStorage, RestoredGroup, Split};
use crate::types::{Entry, GroupId, HardState, Payload, ReplicaId};
use raft_core::ReadId;

/// A child whose parent's replay has not come to the split.
#[derive(Debug)]
pub(super) struct HeldBack {
    found: RestoredGroup,
    /// The host wants it gone as soon as it is there.
    removed_below: Option<ReplicaId>,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// True: a restart found this group, and it waits for its parent's replay.
    pub(super) fn hold_back(&mut self, found: &RestoredGroup) -> bool {
        let waits = found.after.is_some();
        if waits {
            let held_back = HeldBack {
                found: found.clone(),
                removed_below: None,
            };
            self.lifecycle.held_back.insert(found.group, held_back);
        }
        waits
    }

    /// Returns `true` if this worker leads `group` and has not applied a split that is in its log (B5).
    pub(super) fn has_proposed_split(&self, group: GroupId) -> bool {
        let replica = self.groups.get(&group).map(|found| found.replica());
        replica
            .is_some_and(|replica| replica.is_leader() && replica.unapplied().any(|entry| self.splits(entry)))
    }

    /// Returns `true` if the replica of `group` has not applied a split that it knows to be committed (B5).
    pub(super) fn has_committed_split(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|found| {
            let mut committed = found.replica().committed_after(found.applied.index);
            committed.any(|entry| self.splits(entry))
        })
    }

    fn splits(&self, entry: &Entry) -> bool {
        matches!(&entry.payload, Payload::Command(_, command) if self.machine.may_split(command))
    }

    /// Who was split off in this turn, and off whom, begins to exist.
    pub(super) fn start_children(&mut self, children: Vec<(GroupId, SplitChild)>) {
        for (parent, child) in children {
            let group = child.group;
            if let Some(held_back) = self.lifecycle.held_back.remove(&group) {
                self.open_held_back(held_back);
            } else if let Some(birth) = self.birth(parent, child) {
                self.create(birth);
                self.turn.born.push(group);
                self.campaign_for_child(parent, group);
            } else {
                self.machine.discard_child(group);
            }
        }
        if !self.output.batch.births.is_empty() {
            self.submit();
        }
    }

    /// None: nothing of it is to live here, or something does or did already.
    fn birth(&self, parent: GroupId, child: SplitChild) -> Option<Birth> {
        let parent_group = self.groups.get(&parent).expect("touched groups exist");
        let here = parent_group.members.home()?; // also when it was removed in the same turn, by an entry after the split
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

    /// Its parent has replayed the split: what the child's log says can follow.
    fn open_held_back(&mut self, held_back: HeldBack) {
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

    /// The order to remove a group that waits for its parent's replay is kept until then.
    pub(super) fn remove_later(&mut self, group: GroupId, lowest: ReplicaId) -> bool {
        let held_back = self.lifecycle.held_back.get_mut(&group);
        held_back
            .map(|held_back| held_back.removed_below = held_back.removed_below.max(Some(lowest)))
            .is_some()
    }

    /// Whoever leads the parent is the first to campaign.
    fn campaign_for_child(&mut self, parent: GroupId, child: GroupId) {
        let now = self.moment.now;
        let Some(found) = self
            .groups
            .get_mut(&parent)
            .filter(|found| found.replica().is_leader())
        else {
            return;
        };
        // Nobody waits for this read: the round of heartbeats that it causes brings the commit index to the followers.
        self.ids.read += 1;
        let _ = touch(&mut self.busy, parent, found).read(now, ReadId(self.ids.read));
        let created = self.groups.get_mut(&child).expect("it was just created");
        created.campaigns = Some(ChildCampaigns::begin(now));
        touch(&mut self.busy, child, created).campaign(now);
    }

    /// A campaign for a newborn group may have come too early for the others.
    pub(super) fn campaign_again(&mut self, child: GroupId) {
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&child) else {
            return;
        };
        let Some(campaigns) = found.campaigns.filter(|campaigns| campaigns.next <= now) else {
            return;
        };
        let is_led = found.replica().leader().is_some();
        found.campaigns = campaigns.again(now).filter(|_| !is_led);
        if !is_led {
            touch(&mut self.busy, child, found).campaign(now);
        }
    }
}
