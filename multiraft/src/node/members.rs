//! Carries out membership changes and leadership transfers on the leader.
//!
//! A request names nodes and their desired roles, so it is idempotent and can be retried after any failure.
//! This module allocates replica IDs, so applications never need to handle them.

use super::Error;
use super::calls::{Attempt, Goal, Miss, Request};
use super::codec::{decode, encode_plain};
use super::deadlines::now;
use super::entry::MARK_ENTRY;
use super::founding::list;
use super::roster::Known;
use super::routing::Pauses;
use super::shared::Shared;
use crate::host::Failure;
use crate::limits::MEMBERS_MAX;
use crate::types::{GroupId, Membership, NodeId, Refusal, ReplicaId};
use bytes::Bytes;
use raft_core::{ChangeRefused, MemberChange, RoleKind, Status};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The membership of a group, as reported by its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Members {
    /// The node that hosts the leader.
    pub leader: NodeId,
    /// The nodes that count towards a majority. During a membership change, this includes both the old and
    /// the new voters.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
}

/// The fate of the voters that [`Raft::set_voters`](super::Raft::set_voters) leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Removed {
    /// They leave the group, and delete their state of it.
    Leave,
    /// They stay in the group as learners.
    BecomeLearners,
}

/// The reservation of a group for a membership change, which ends when it is dropped.
pub(super) struct ChangeGuard<'a>(&'a Shared, GroupId);

impl Drop for ChangeGuard<'_> {
    fn drop(&mut self) {
        self.0.changing.lock().remove(&self.1);
    }
}

fn in_progress() -> Miss {
    Miss::Later("another membership change is in progress".to_owned())
}

fn replica_on(membership: &Membership, node: NodeId) -> Option<ReplicaId> {
    let mut replicas = membership.nodes.iter();
    replicas
        .find(|(_, home)| **home == node)
        .map(|(replica, _)| *replica)
}

/// Returns the nodes that vote once `before` meets `goals`, or `None` if the voters stay the same.
fn changed_voters(before: &Membership, goals: &[(NodeId, Goal)]) -> Option<BTreeSet<NodeId>> {
    let old: BTreeSet<NodeId> = before
        .voters
        .iter()
        .map(|replica| before.nodes[replica])
        .collect();
    let mut new = old.clone();
    for &(node, goal) in goals {
        match goal {
            Goal::Member => false,
            Goal::Voter => new.insert(node),
            Goal::Learner | Goal::Gone => new.remove(&node),
        };
    }
    (new != old).then_some(new)
}

impl Shared {
    /// Returns the status of the local replica after a majority has confirmed that it is the leader.
    pub(super) async fn leading(&self, group: GroupId) -> Result<Status, Miss> {
        self.rafts.of(group).read(Bytes::new()).await?;
        let status = self.status(group).await;
        let status = status.filter(|status| status.role == RoleKind::Leader);
        status.ok_or_else(|| Miss::Later("the leader is changing".to_owned()))
    }

    pub(super) async fn members(&self, group: GroupId) -> Attempt {
        let membership = self.leading(group).await?.membership;
        let nodes = |is_voter: bool| {
            let all = membership.nodes.iter();
            let some = all.filter(|(replica, _)| membership.is_voter(**replica) == is_voter);
            some.map(|(_, node)| *node).collect()
        };
        let members = Members {
            leader: self.id,
            voters: nodes(true),
            learners: nodes(false),
        };
        Ok(encode_plain(&members).into())
    }

    /// Reserves `group` for one membership change on this node. Two changes that were both derived from the
    /// same membership could otherwise combine into one that neither caller wanted.
    pub(super) fn begin_change(&self, group: GroupId) -> Result<ChangeGuard<'_>, Miss> {
        let is_first = self.changing.lock().insert(group);
        is_first.then(|| ChangeGuard(self, group)).ok_or_else(in_progress)
    }

    /// Returns the leader's status with a committed membership, and a log index that no other call gets.
    async fn settled(&self, group: GroupId) -> Result<(Status, u64), Miss> {
        let before = self.leading(group).await?.membership;
        // Commit a no-op entry, for two reasons. First, a membership that is unchanged before and after a
        // committed entry is itself committed. Second, the entry's index is unique, so it yields a replica ID
        // that is higher than all earlier ones. The founders' IDs are at most `MEMBERS_MAX`.
        let index = decode::<Result<u64, Error>>(&self.rafts.of(group).write(MARK_ENTRY).await?)??;
        let status = self.leading(group).await?;
        if before.is_joint() || status.membership != before {
            Err(in_progress())
        } else {
            Ok((status, index))
        }
    }

    pub(super) async fn change(&self, group: GroupId, goals: &[(NodeId, Goal)]) -> Result<(), Miss> {
        let _only_change = self.begin_change(group)?;
        let (status, index) = self.settled(group).await?;
        self.reach(group, &status.membership, index, goals).await
    }

    /// Makes `voters` the only voters in one joint change, and gives the other voters the role `others`. If one
    /// of them is not a member, this only adds it as a learner, and the caller retries.
    pub(super) async fn set_voters(
        &self,
        group: GroupId,
        voters: &BTreeSet<NodeId>,
        others: Goal,
    ) -> Result<(), Miss> {
        let _only_change = self.begin_change(group)?;
        let (status, index) = self.settled(group).await?;
        let before = &status.membership;
        if let Some(&new) = voters.iter().find(|node| replica_on(before, **node).is_none()) {
            self.reach(group, before, index, &[(new, Goal::Member)]).await?;
            return Err(Miss::Later(format!("{new} has not caught up")));
        }
        let old = before.voters.iter().map(|replica| before.nodes[replica]);
        let leaving = old
            .filter(|node| !voters.contains(node))
            .map(|node| (node, others));
        let goals: Vec<_> = voters
            .iter()
            .map(|node| (*node, Goal::Voter))
            .chain(leaving)
            .collect();
        self.reach(group, before, index, &goals).await
    }

    /// Waits briefly until a majority of `voters` has acknowledged the entry at `index`. A joint membership
    /// needs that majority for every entry, so a change that starts without it would stop the group. Recent
    /// contact is no proof, because a voter may have died since.
    async fn confirm_majority(
        &self,
        group: GroupId,
        voters: &BTreeSet<NodeId>,
        index: u64,
    ) -> Result<(), Miss> {
        let began = now();
        let mut pauses = Pauses::new();
        loop {
            let status = self.leading(group).await?;
            let current = status.peers.iter().filter(|peer| peer.matched.0 >= index);
            let current = current.filter_map(|peer| status.membership.nodes.get(&peer.id));
            let lacking = voters - &current.chain([&self.id]).copied().collect();
            if 2 * lacking.len() < voters.len() {
                return Ok(());
            } else if now() - began > self.options.raft.election_timeout_max {
                let why = format!("the new voters would have no majority without {}", list(&lacking));
                return Err(Miss::Later(why));
            }
            pauses.wait(self).await?;
        }
    }

    /// Changes the membership `before` so that it meets `goals`. `index` is that of an entry that this call has
    /// written, from which a new replica's ID is derived.
    async fn reach(
        &self,
        group: GroupId,
        before: &Membership,
        index: u64,
        goals: &[(NodeId, Goal)],
    ) -> Result<(), Miss> {
        let unused = ReplicaId(MEMBERS_MAX as u64 + index);
        let mut changes = Vec::new();
        for &(node, goal) in goals {
            let replica = replica_on(before, node).map(|replica| (replica, before.is_voter(replica)));
            changes.push(match (goal, replica) {
                (Goal::Member, None) => self
                    .check_candidate(node)
                    .map(|()| MemberChange::Add(unused, node))?,
                (Goal::Voter, Some((replica, false))) => MemberChange::Promote(replica),
                (Goal::Learner, Some((replica, true))) => MemberChange::Demote(replica),
                (Goal::Gone, Some((replica, _))) => MemberChange::Remove(replica),
                (Goal::Voter | Goal::Learner, None) => {
                    return Err(
                        Error::Invalid(format!("{node} is not a member of {group}: add it first")).into(),
                    );
                }
                _ => continue,
            });
        }
        if changes.is_empty() {
            return Ok(());
        }
        // Raft itself refuses a change that leaves no voter.
        if let Some(voters) = changed_voters(before, goals).filter(|voters| !voters.is_empty()) {
            self.confirm_majority(group, &voters, index).await?;
        }
        self.rafts
            .of(group)
            .change_membership(changes)
            .await
            .map_err(|failure| match failure {
                Failure::Refused(Refusal::Change(ChangeRefused::Behind(replica))) => {
                    Miss::Later(format!("{} has not caught up", before.nodes[&replica]))
                }
                failure => failure.into(),
            })
    }

    /// Checks that `node` may become a member. Its disk must be in the roster, because otherwise a later wipe
    /// of that disk would go undetected.
    fn check_candidate(&self, node: NodeId) -> Result<(), Miss> {
        if let Some(rejection) = self.roster.banned(node) {
            return Err(Error::Invalid(rejection.words).into());
        }
        if self.roster.known.lock().met.contains_key(&node) {
            Ok(())
        } else {
            Err(Miss::Later(format!(
                "{node} has never connected: start it with the address of one node of the cluster, and with the same version of multiraft"
            )))
        }
    }

    /// Starts to transfer leadership to `node`. Returns `Ok` only when it runs on `node` as the leader, so
    /// the caller retries until the transfer is complete.
    pub(super) async fn transfer(&self, group: GroupId, node: NodeId) -> Result<(), Miss> {
        let voter_in = |Status { membership, .. }: &Status| {
            replica_on(membership, node).filter(|replica| membership.is_voter(*replica))
        };
        let may_start = |status: &Status| status.role == RoleKind::Leader && voter_in(status).is_some();
        // Only a final response needs a confirmation, which would wait for a blocked state machine.
        let status = match self.status(group).await {
            Some(status) if node != self.id && may_start(&status) => status,
            _ => self.leading(group).await?,
        };
        if node == self.id {
            return Ok(());
        }
        let voter =
            voter_in(&status).ok_or_else(|| Error::Invalid(format!("{node} is not a voter of {group}")))?;
        // Start the transfer only if the target responded recently, because writes are refused during a
        // transfer.
        let patience = self.options.raft.election_timeout_min;
        let mut peers = status.peers.iter();
        if !peers.any(|peer| peer.id == voter && peer.silent < patience) {
            return Err(Miss::Later(format!("{node} is not responding")));
        }
        self.rafts.of(group).transfer_leadership(voter).await?;
        Err(Miss::Later(format!("{node} has not become the leader")))
    }

    /// Bans `node` permanently, once no reachable node (including `node` itself) has a group with it as a
    /// member.
    pub(super) async fn forget(&self, node: NodeId) -> Result<(), Error> {
        if node == self.id {
            return Err(Error::Invalid(format!(
                "{node} cannot forget itself: ask another node"
            )));
        }
        self.check_known(node)?;
        let mut obstacle = "not all nodes responded".to_owned();
        let attempts = async {
            let mut pauses = Pauses::new();
            while let Some(why) = self.groups_with_member(node).await? {
                obstacle = why;
                pauses.wait(self).await?;
            }
            // Fail if this node has stopped. Stopped workers report no groups, so the check above would prove
            // nothing.
            self.runs()?;
            obstacle = format!("{} has not finished writing its roster", self.id);
            let news = Known {
                forgotten: [node].into(),
                ..Known::default()
            };
            self.learn(news).await.map_err(Error::Unavailable)
        };
        let outcome = self.within(self.options.timeout, attempts).await;
        outcome.unwrap_or_else(|| Err(self.timed_out(obstacle)))
    }

    /// Fails unless `node` is this node, a peer, or forgotten.
    pub(super) fn check_known(&self, node: NodeId) -> Result<(), Error> {
        if node == self.id || self.roster.peers().contains_key(&node) || self.roster.banned(node).is_some() {
            Ok(())
        } else {
            Err(Error::Invalid(format!("{node} is not known to this node")))
        }
    }

    /// Asks all nodes whether `node` is still a member of one of their groups. Returns a reason to retry, or
    /// `None` if no node objects. Fails if a leader reports it as a member.
    async fn groups_with_member(&self, node: NodeId) -> Result<Option<String>, Error> {
        let mut claim = None;
        for other in self.roster.peers().into_keys().chain([self.id]) {
            match self.ask(other, &Request::Release(node), &Bytes::new()).await {
                Err(Miss::Failed(error @ Error::Invalid(_))) => return Err(error),
                Err(Miss::Later(why)) => claim = Some(why),
                Err(Miss::Unreachable(why)) if self.is_starting() => claim = Some(why),
                _ => {}
            }
        }
        Ok(claim)
    }

    /// Returns an error if `node` is a member of any group that has a replica on this node.
    pub(super) async fn release(&self, node: NodeId) -> Result<(), Miss> {
        let groups: Vec<GroupId> = self.living.lock().keys().copied().collect();
        for group in groups {
            let Some(status) = self.status(group).await else {
                continue;
            };
            if replica_on(&status.membership, node).is_some() {
                let why = match self.placement {
                    Some(_) => format!("{node} is a member of {group}: drain it first"),
                    None => format!("{node} is a member of {group}: remove or replace it first"),
                };
                // On a follower the error is retryable, because the follower may not have received the entry
                // that removes `node` yet.
                return Err(match status.role {
                    RoleKind::Leader => Error::Invalid(why).into(),
                    _ => Miss::Later(why),
                });
            }
        }
        Ok(())
    }
}
