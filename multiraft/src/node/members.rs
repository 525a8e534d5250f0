//! Changes of members and of the leader, as the leader carries them out. A request names nodes and what they shall be in the end, so it
//! can be made again after any failure. Replica ids are given out here, and no program needs to know of them.

use super::Error;
use super::adapter::MARK;
use super::calls::{Attempt, Miss, Request};
use super::codec::{decode, encode_plain};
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

/// Who is in a group, as its leader says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Members {
    /// The leader.
    pub leader: NodeId,
    /// Those that count for a majority; while they change, the old ones and the new.
    pub voters: BTreeSet<NodeId>,
    /// Those that only get the log.
    pub learners: BTreeSet<NodeId>,
}

/// What a node shall be.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Goal {
    /// A learner, unless it is a member already.
    Member,
    Voter,
    Learner,
    Gone,
}

fn replica_on(membership: &Membership, node: NodeId) -> Option<ReplicaId> {
    let mut replicas = membership.nodes.iter();
    replicas
        .find(|(_, home)| **home == node)
        .map(|(replica, _)| *replica)
}

impl Shared {
    /// The replica here, once a majority has confirmed that it leads.
    async fn leading(&self, group: GroupId) -> Result<Status, Miss> {
        self.rafts.of(group).read(Bytes::new()).await?;
        let status = self.status(group).await;
        let status = status.filter(|status| status.role == RoleKind::Leader);
        status.ok_or_else(|| Miss::Later("leadership changes".to_owned()))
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

    pub(super) async fn change(&self, group: GroupId, goals: &[(NodeId, Goal)]) -> Result<(), Miss> {
        let raft = self.rafts.of(group);
        let before = self.leading(group).await?.membership;
        // A membership that stands before and after a committed entry is committed. And no two entries share an index, so it makes a
        // replica id that was never used, above all earlier ones; those of the founders are at most `MEMBERS_MAX`.
        let index = decode::<Result<u64, Error>>(&raft.write(MARK).await?)??;
        if before.is_joint() || self.leading(group).await?.membership != before {
            return Err(Miss::Later("another change of members is under way".to_owned()));
        }
        let unused = ReplicaId(MEMBERS_MAX as u64 + index);
        let mut changes = Vec::new();
        for &(node, goal) in goals {
            let replica = replica_on(&before, node).map(|replica| (replica, before.is_voter(replica)));
            changes.push(match (goal, replica) {
                (Goal::Member, None) => self.vouch_for(node).map(|()| MemberChange::Add(unused, node))?,
                (Goal::Voter, Some((replica, false))) => MemberChange::Promote(replica),
                (Goal::Learner, Some((replica, true))) => MemberChange::Demote(replica),
                (Goal::Gone, Some((replica, _))) => MemberChange::Remove(replica),
                (Goal::Voter | Goal::Learner, None) => {
                    return Err(
                        Error::Invalid(format!("{node} is no member of {group}: add it first")).into(),
                    );
                }
                _ => continue,
            });
        }
        if changes.is_empty() {
            return Ok(());
        }
        raft.change_membership(changes)
            .await
            .map_err(|failure| match failure {
                Failure::Refused(Refusal::Change(ChangeRefused::Behind(replica))) => {
                    Miss::Later(format!("{} has not caught up", before.nodes[&replica]))
                }
                failure => failure.into(),
            })
    }

    /// Only a node whose disk is known becomes a member: else nobody would notice when it is emptied.
    fn vouch_for(&self, node: NodeId) -> Result<(), Miss> {
        if let Some(rejection) = self.roster.banned(node) {
            return Err(Error::Invalid(rejection.words).into());
        }
        match self.roster.known().met.contains_key(&node) {
            true => Ok(()),
            false => Err(Miss::Later(format!(
                "{node} has never called: start it, with the address of one node of the cluster"
            ))),
        }
    }

    /// Ok only from the node that it asks for, as the leader.
    pub(super) async fn transfer(&self, group: GroupId, node: NodeId) -> Result<(), Miss> {
        let status = self.leading(group).await?;
        if node == self.id {
            return Ok(());
        }
        let voter =
            replica_on(&status.membership, node).filter(|replica| status.membership.is_voter(*replica));
        let voter = voter.ok_or_else(|| Error::Invalid(format!("{node} is no voter of {group}")))?;
        // Writes are refused during a transfer, so none is begun that cannot end.
        let patience = self.options.raft.election_timeout_min;
        let mut peers = status.peers.iter();
        if !peers.any(|peer| peer.id == voter && peer.silent < patience) {
            return Err(Miss::Later(format!("{node} does not answer")));
        }
        self.rafts.of(group).transfer_leadership(voter).await?;
        Err(Miss::Later(format!("{node} has not taken over")))
    }

    /// Bans a node, once nobody who can be reached counts on it, itself included.
    pub(super) async fn forget(&self, node: NodeId) -> Result<(), Error> {
        if node == self.id {
            return Err(Error::Invalid(format!(
                "{node} cannot forget itself: ask another node"
            )));
        }
        if !self.roster.peers().contains_key(&node) && self.roster.banned(node).is_none() {
            return Err(Error::Invalid(format!("{node} is not known here")));
        }
        let mut obstacle = "not all nodes answered".to_owned();
        let attempts = async {
            let mut pauses = Pauses::new();
            while let Some(why) = self.who_counts_on(node).await? {
                obstacle = why;
                pauses.wait(self).await?;
            }
            self.runs() // workers that have stopped tell of no groups
        };
        let outcome = self.background.within(self.options.timeout, attempts).await;
        outcome.unwrap_or(Err(Error::Unavailable(obstacle)))?;
        let news = Known {
            forgotten: [node].into(),
            ..Known::default()
        };
        self.roster.learn(news).map_err(Error::Unavailable)?;
        self.signals.news.notify_one();
        Ok(())
    }

    /// Why to ask again. What a leader says is an error.
    async fn who_counts_on(&self, node: NodeId) -> Result<Option<String>, Error> {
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

    /// Fails if a group here still counts on the node.
    pub(super) async fn release(&self, node: NodeId) -> Result<(), Miss> {
        let groups: Vec<GroupId> = self.living.lock().keys().copied().collect();
        for group in groups {
            let Some(status) = self.status(group).await else {
                continue;
            };
            if replica_on(&status.membership, node).is_some() {
                let why = format!("{node} is a member of {group}: remove or replace it first");
                // A follower may only not have heard of the removal yet.
                return Err(match status.role {
                    RoleKind::Leader => Error::Invalid(why).into(),
                    _ => Miss::Later(why),
                });
            }
        }
        Ok(())
    }
}
