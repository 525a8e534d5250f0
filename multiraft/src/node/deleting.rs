//! Deletes groups, and finds out whether a group is missing.
//!
//! 1. The leader replicates an entry that deletes the group. Each replica refuses all later commands and
//!    queries, so no write is acknowledged after the deletion, whichever replica leads.
//! 2. A replica that has applied the entry is destroyed, with a tombstone that forbids every replica ID. Its node
//!    asks the other members to do the same, because they may no longer have a leader to report the commit.
//! 3. A replica that has missed all that, for example because its node was down, learns of the deletion from
//!    those tombstones.

use super::adapter::Adapter;
use super::calls::{Attempt, Miss, Request, Trace};
use super::catalog::{Catalog, META};
use super::codec::{decode, encode_plain};
use super::entry::DELETE_ENTRY;
use super::roster::Roster;
use super::shared::Shared;
use crate::event::Control;
use crate::types::{GroupId, NodeId, ReplicaId};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time for which a search for the traces of groups waits for a node.
const TRACES_TIME: Duration = Duration::from_millis(500);

/// The traces of some groups on the nodes of the cluster.
struct Traces {
    /// One trace for each group, from each peer that has responded.
    by_node: BTreeMap<NodeId, Vec<Trace>>,
    /// Whether all peers have responded.
    is_complete: bool,
}

impl Traces {
    /// Returns the traces of the group with the index `at`.
    fn of(&self, at: usize) -> impl Iterator<Item = (NodeId, Trace)> {
        self.by_node.iter().map(move |(node, traces)| (*node, traces[at]))
    }
}

impl Shared {
    /// Replicates the deletion of `group`, if this node leads it.
    pub(super) async fn delete(&self, group: GroupId) -> Result<(), Miss> {
        self.leading(group).await?;
        self.raise_level().await?;
        let response = self.rafts.of(group).write(DELETE_ENTRY).await?;
        Ok(Adapter::<Catalog>::answer(&response)?)
    }

    /// Destroys the replicas that have applied a deletion. Runs until the future is dropped.
    pub(super) async fn destroy_deleted_groups(&self) {
        loop {
            let groups = Vec::from_iter(self.deleted.take().await);
            let statuses = self.rafts.statuses(&groups).await;
            for (group, status) in groups.into_iter().zip(statuses) {
                self.destroy(group).await;
                let members = status.into_iter().flat_map(|status| status.membership.nodes);
                for (_, node) in members.filter(|(_, node)| *node != self.id) {
                    self.notify(node, &Request::Destroy(group));
                }
            }
        }
    }

    /// Destroys the local replica of a group whose deletion is committed.
    pub(super) async fn destroy(&self, group: GroupId) {
        // The worker deletes the group from the program's database only after the tombstone, and a start does
        // not open a destroyed group. So the roster must remember the deletion across a crash.
        if self.databases(group).is_some()
            && let Err(why) = self
                .write_roster(move |roster| roster.record_deletion(group))
                .await
        {
            tracing::warn!(
                group = group.0,
                why,
                "a crash could leave a deleted group in the database"
            );
        }
        let lowest = ReplicaId(u64::MAX);
        self.intake.order(Control::Remove { group, lowest });
    }

    /// Deletes the destroyed groups from the program's database again, in case a crash has prevented that.
    pub(super) async fn complete_deletions(&self) {
        let mut groups = self.roster.known.lock().deleting.clone();
        groups.retain(|group| !self.living.lock().contains_key(group));
        let Some(databases) = groups.first().and_then(|group| self.databases(*group)) else {
            return;
        };
        let complete = move |roster: &Roster| {
            groups.retain(|group| roster.is_deleted(*group));
            groups.iter().for_each(|group| databases.delete(*group));
            roster.forget_deletions(&groups)
        };
        // If the roster cannot be written, the next call repeats the deletions.
        let _ = self.write_roster(complete).await;
    }

    /// Destroys the local replicas of `groups` that have missed the deletion of their group.
    pub(super) async fn destroy_stragglers(&self, groups: Vec<GroupId>) {
        if groups.is_empty() {
            return;
        }
        let traces = self.find_traces(&groups).await;
        for (at, group) in groups.into_iter().enumerate() {
            let has = |wanted| traces.of(at).any(|(_, trace)| trace == wanted);
            if !has(Trace::Deleted) {
                continue;
            }
            let Some(status) = self.status(group).await else {
                continue;
            };
            // A tombstone names only an ID, which a program may have used again while the tombstone's node was
            // down. But a voter of this replica's group has had a replica of that very group. If all the voters
            // that this replica knows have left, no other node may have a replica.
            let membership = &status.membership;
            let votes =
                |node| (membership.nodes.iter()).any(|(id, home)| *home == node && membership.is_voter(*id));
            let is_same_group = traces
                .of(at)
                .any(|(node, trace)| trace == Trace::Deleted && votes(node));
            let is_last = traces.is_complete && !has(Trace::Replica) && status.leader.is_none();
            if is_same_group || is_last {
                self.destroy(group).await;
            }
        }
    }

    /// Returns `true` if `group` was deleted, or provably does not exist. Call it after a search has found no
    /// replica.
    pub(super) async fn is_missing(self: &Arc<Self>, group: GroupId) -> bool {
        if group == META {
            return false; // The founders may not have created it yet.
        }
        let (all, is_complete) = self.all_traces(group).await;
        if all.contains(&Trace::Replica) {
            false
        } else if all.contains(&Trace::Deleted) {
            true
        } else if all.contains(&Trace::Founding) || all.contains(&Trace::Removed) {
            // After a removal, the other replicas are on nodes that are down, or that this node does not know yet.
            false
        } else {
            self.is_unused_in_catalog(group).await.unwrap_or(is_complete)
        }
    }

    /// Returns the traces of `group` on this node and on its peers, and whether all peers have responded.
    pub(super) async fn all_traces(&self, group: GroupId) -> (Vec<Trace>, bool) {
        let traces = self.find_traces(&[group]).await;
        let mut all = self.local_traces(vec![group]).await;
        all.extend(traces.of(0).map(|(_, trace)| trace));
        (all, traces.is_complete)
    }

    /// Asks all peers for their traces of `groups`.
    async fn find_traces(&self, groups: &[GroupId]) -> Traces {
        let peers = Vec::from_iter(self.roster.peers().into_keys());
        let request = Request::Traces(groups.to_vec());
        let mut by_node = BTreeMap::new();
        for (node, reply) in self.ask_peers(&peers, &request, TRACES_TIME).await {
            // A node of 0.1.4 does not know the request, so it counts as one that has not responded.
            let traces = reply.ok().and_then(|body| decode::<Vec<Trace>>(&body).ok());
            by_node.extend(
                traces
                    .filter(|all| all.len() == groups.len())
                    .map(|all| (node, all)),
            );
        }
        Traces {
            is_complete: by_node.len() == peers.len(),
            by_node,
        }
    }

    /// Responds to [`Request::Traces`].
    pub(super) async fn report_traces(&self, groups: &[GroupId]) -> Attempt {
        let traces = self.local_traces(groups.to_vec()).await;
        // A closed storage reports no tombstones.
        self.runs()
            .map_err(|_| Miss::Unreachable(format!("{} has stopped", self.id)))?;
        Ok(Bytes::from(encode_plain(&traces)))
    }

    async fn local_traces(&self, groups: Vec<GroupId>) -> Vec<Trace> {
        // The first group on a disk waits until the start is over, and has left no promise until then.
        let may_found = self.is_starting() && self.living.lock().is_empty();
        let in_memory = |group: GroupId| {
            let trace = if self.living.lock().contains_key(&group) {
                Trace::Replica
            } else if may_found || self.has_promised(group) {
                Trace::Founding
            } else {
                Trace::None
            };
            (group, trace)
        };
        // A group leaves `living` only after its tombstone is durable, so this order of the checks has no gap.
        let traces: Vec<_> = groups.into_iter().map(in_memory).collect();
        let roster = Arc::clone(&self.roster);
        let on_disk = move |(group, trace)| match trace {
            _ if roster.is_deleted(group) => Trace::Deleted,
            Trace::None | Trace::Founding if roster.has_tombstone(group) => Trace::Removed,
            trace => trace,
        };
        let complete = move || traces.into_iter().map(on_disk).collect();
        self.background.blocking(complete).await
    }
}
