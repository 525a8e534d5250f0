//! Bootstraps (founds) a group, and ensures that this happens only once.
//!
//! 1. Each node that does not have the group yet promises that only the listed nodes may found it. The nodes
//!    are asked in the order of their IDs, so if two different lists compete, one fails before any replica is
//!    created. Normally only the founders must respond. Shortly after a start, all nodes must.
//!    A node that was removed from the group, or is being added to it, refuses.
//! 2. Each founder binds itself to the list in its roster. A majority can run the group without the other
//!    founders, so those must refuse another list even if they never get to the next step.
//! 3. Each founder creates its replica. The caller does so last, so that if it crashes, it still lacks the
//!    group after the restart and repeats the procedure.
//!
//! A node responds only to nodes that it has admitted (`roster.rs`). A founder whose disk was wiped therefore
//! gets no response and is rejected permanently.
//!
//! Any disk without groups could be such a wiped disk, whichever founders it lists. A node with such a disk
//! needs a response from every node that it knows, unless most of them have groups and have admitted it. Those
//! share their rosters, so they would know an earlier disk. If it is a founder, it also first waits until the nodes
//! that know it have had time to connect. A node that is down during that time, and that is not among its
//! peers, cannot prevent the bootstrap.

use super::Error;
use super::calls::{Attempt, Miss, Request};
use super::codec::{decode, encode_plain};
use super::deadlines::now;
use super::roster::Roster;
use super::routing::Pauses;
use super::shared::Shared;
use crate::event::Control;
use crate::limits::MEMBERS_MAX;
use crate::storage::Birth;
use crate::types::{EntryId, GroupId, Membership, NodeId, ReplicaId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The lifetime of a promise that only the listed founders may bootstrap a group. Promises expire so that a
/// wrong list can be corrected. The node that collects them relies on them for only half of this time.
const PROMISE_TIME: Duration = Duration::from_secs(10);
/// How long a bootstrap waits for the promise of a node that is not a founder, when it may continue without
/// that node's response.
const BYSTANDER_TIME: Duration = Duration::from_millis(500);
/// The response to a request for a promise from a node that has the group from the same founders.
const EXISTS: &[u8] = b"exists";

impl Shared {
    /// Bootstraps `group` with `founders` as its voters, retrying until `timeout`. Returns `false` without
    /// doing anything if this node has or had a replica of the group.
    pub(super) async fn found(
        self: &Arc<Self>,
        group: GroupId,
        founders: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> Result<bool, Error> {
        self.runs()?;
        if self.has_or_had(group, timeout).await? {
            return Ok(false);
        }
        if !founders.contains(&self.id) {
            let why = format!("{} is not among the founders: join the group instead", self.id);
            return Err(Error::Invalid(why));
        }
        self.found_on(group, founders, timeout).await.map(|()| true)
    }

    /// Bootstraps `group` on `founders`, which need not include this node, and retries until `timeout`.
    pub(super) async fn found_on(
        self: &Arc<Self>,
        group: GroupId,
        founders: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> Result<(), Error> {
        self.options.check_group(group).map_err(Error::Invalid)?;
        self.check_founders(founders)?;
        let mut obstacle = "not all founders responded".to_owned();
        let attempts = async {
            let mut pauses = Pauses::new();
            while !self.living.lock().contains_key(&group) {
                match self.try_to_found(group, founders).await {
                    Ok(()) if !founders.contains(&self.id) => break,
                    Err(Miss::Later(why) | Miss::Unreachable(why)) => obstacle = why,
                    Err(Miss::Failed(error)) if error != Error::Unknown => return Err(error),
                    _ => {}
                }
                pauses.wait(self).await?;
            }
            Ok(())
        };
        let outcome = self.within(timeout, attempts).await;
        outcome.unwrap_or_else(|| Err(self.timed_out(obstacle)))
    }

    fn check_founders(&self, founders: &BTreeSet<NodeId>) -> Result<(), Error> {
        let banned = founders.iter().find_map(|node| self.roster.banned(*node));
        let fault = if founders.contains(&NodeId(0)) {
            "node IDs must be at least 1".to_owned()
        } else if founders.is_empty() {
            "a group needs at least one voter".to_owned()
        } else if founders.len() > MEMBERS_MAX {
            format!("a group has at most {MEMBERS_MAX} members")
        } else if let Some(rejection) = banned {
            rejection.words
        } else {
            return Ok(());
        };
        Err(Error::Invalid(fault))
    }

    /// Asks all nodes for their promises. Returns `false` if a node refuses although these founders have
    /// founded the group. This node is then a late founder, and the membership has changed meanwhile.
    async fn collect_promises(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<bool, Miss> {
        let is_blank = self.living.lock().is_empty();
        let needs_all = self.is_starting() || (is_blank && !self.is_known_to_be_new().await);
        let promise = Request::Promise(group, founders.clone());
        let nothing = Bytes::new();
        let nodes = self.roster.peers().into_keys().chain(founders.iter().copied());
        let mut refusal = None;
        let mut exists = false;
        for node in nodes.collect::<BTreeSet<_>>() {
            let asked = self.ask(node, &promise, &nothing);
            let is_needed = needs_all || founders.contains(&node);
            let reply = if is_needed {
                Some(asked.await)
            } else if self.tracker.is_down(node) {
                None
            } else {
                self.within(BYSTANDER_TIME, asked).await
            };
            match reply {
                Some(Ok(body)) => exists |= body == EXISTS,
                Some(Err(miss @ Miss::Failed(Error::Invalid(_)))) => refusal = refusal.or(Some(miss)),
                Some(Err(miss)) if is_needed || matches!(miss, Miss::Later(_)) => {
                    return Err(refusal.filter(|_| !exists).unwrap_or(miss));
                }
                _ => {}
            }
        }
        match refusal {
            Some(refusal) if !exists => Err(refusal),
            refusal => Ok(refusal.is_none()),
        }
    }

    /// Returns `true` if most peers have groups and respond, which they do only after they have admitted this disk.
    /// Peers without groups prove nothing, because they may have been wiped together with this node.
    async fn is_known_to_be_new(&self) -> bool {
        let peers = Vec::from_iter(self.roster.peers().into_keys());
        let replies = self.ask_peers(&peers, &Request::HasGroups, BYSTANDER_TIME).await;
        let has_groups = |reply: &Attempt| reply.as_ref().is_ok_and(|body| decode(body) == Ok(true));
        2 * replies.into_values().filter(has_groups).count() > peers.len()
    }

    async fn try_to_found(self: &Arc<Self>, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Miss> {
        let began = now();
        let nothing = Bytes::new();
        if !self.collect_promises(group, founders).await? {
            if founders.contains(&self.id) {
                self.create_founder(group, founders).await?;
            }
            return Ok(());
        }
        // The ID is claimed only now, so that a list with a wrong or stopped node leaves it unused.
        self.claim(group).await?;
        let bind = Request::Bind(group, founders.clone());
        let check_time = || {
            if now() - began > PROMISE_TIME / 2 {
                Err(Miss::Later("the founders responded too slowly".to_owned()))
            } else {
                Ok(())
            }
        };
        for node in founders.iter().filter(|_| founders.len() > 1) {
            check_time()?;
            self.ask(*node, &bind, &nothing).await?;
        }
        check_time()?;
        let bear = Request::Bear(group, founders.clone());
        let others = founders.iter().filter(|node| **node != self.id);
        for node in others.chain(founders.get(&self.id)) {
            self.ask(*node, &bear, &nothing).await?;
        }
        // Concurrent callers choose the same candidate, so that they do not split the vote.
        let first = founders.first().expect("the list was checked");
        self.ask_to_campaign(*first, group).await;
        Ok(())
    }

    /// Makes the replica of a new group on `node` campaign, so that the group need not wait for a timeout.
    pub(super) async fn ask_to_campaign(&self, node: NodeId, group: GroupId) {
        if node == self.id {
            self.campaign_if_new(group).await;
        } else {
            self.notify(node, &Request::Campaign(group));
        }
    }

    /// Starts an election, unless the group has had one.
    pub(super) async fn campaign_if_new(&self, group: GroupId) {
        let status = self.status(group).await;
        if status.is_some_and(|status| status.hard_state.term.0 == 0) {
            self.rafts.of(group).campaign();
        }
    }

    /// Returns `true` if this node has agreed to a bootstrap of `group` that may still happen.
    pub(super) fn has_promised(&self, group: GroupId) -> bool {
        let is_valid = |(_, until): &(_, _)| now() < *until;
        self.promises.lock().get(&group).is_some_and(is_valid)
            || self.roster.bindings.lock().contains_key(&group)
    }

    /// Fails if this node has a trace of an earlier bootstrap of `group`, other than a replica with state.
    async fn check_no_trace(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Error> {
        let id = self.id;
        let roster = Arc::clone(&self.roster);
        if self.background.blocking(move || roster.is_deleted(group)).await {
            return Err(Error::Invalid(format!(
                "{group} was deleted, and its ID cannot be used again"
            )));
        }
        let bound = self.roster.bindings.lock().get(&group).cloned();
        if let Some(others) = bound.filter(|others| others != founders) {
            return Err(self.bound_to(group, &others));
        }
        // Only founders have replica IDs up to `MEMBERS_MAX`.
        let status = self.rafts.of(group).status().await;
        if status.is_some_and(|status| status.id.0 > MEMBERS_MAX as u64) || self.has_tombstone(group).await {
            return Err(Error::Invalid(format!(
                "{group} exists, and {id} is or was a member: join it instead, or use another group ID"
            )));
        }
        if let Some(databases) = self.databases(group).filter(|_| founders.contains(&id)) {
            let unused = self
                .background
                .blocking(move || databases.check_unused(group))
                .await;
            unused.map_err(|why| Error::Invalid(format!("{id} cannot found {group}: {why}")))?;
        }
        Ok(())
    }

    fn bound_to(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Error {
        Error::Invalid(format!(
            "{} has begun to found {group} with {}: use that list, or another group ID",
            self.id,
            list(founders)
        ))
    }

    /// Promises that only `founders` may bootstrap `group`. Returns [`EXISTS`] if they already have.
    pub(super) async fn promise(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Attempt {
        // Look for the replica before and after the traces, because it may be created or removed meanwhile.
        let descriptor = || self.living.lock().get(&group).cloned();
        let before = descriptor();
        let no_trace = match before {
            Some(_) => Ok(()),
            None => self.check_no_trace(group, founders).await,
        };
        if let Some(descriptor) = before.or_else(descriptor) {
            let theirs: BTreeSet<NodeId> = decode(&descriptor)?;
            let fault = format!("{group} exists, founded by {}: join it instead", list(&theirs));
            return (theirs == *founders)
                .then_some(Bytes::from_static(EXISTS))
                .ok_or(Error::Invalid(fault).into());
        }
        no_trace?;
        // A closed storage reports no tombstones.
        self.runs()
            .map_err(|_| Miss::Unreachable(format!("{} has stopped", self.id)))?;
        let now = now();
        if founders.contains(&self.id) && self.living.lock().is_empty() && self.is_starting() {
            return Err(Miss::Later(format!(
                "{} has just started and is waiting for known peers to connect",
                self.id
            )));
        }
        let mut given = self.promises.lock();
        given.retain(|_, (_, until)| *until > now);
        match given.get(&group) {
            Some((others, _)) if others != founders => Err(Miss::Later(format!(
                "{} was already asked to found {group} with {}: all founders must be given the same list",
                self.id,
                list(others)
            ))),
            _ => {
                given.insert(group, (founders.clone(), now + PROMISE_TIME));
                Ok(Bytes::new())
            }
        }
    }

    /// Records durably that this node founds `group` only with `founders`.
    pub(super) async fn bind(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Miss> {
        if self.promise(group, founders).await? == EXISTS {
            return Ok(());
        }
        let bound = self
            .roster
            .bindings
            .lock()
            .entry(group)
            .or_insert_with(|| founders.clone())
            .clone();
        if bound != *founders {
            return Err(self.bound_to(group, &bound).into());
        }
        self.write_roster(Roster::persist_bindings)
            .await
            .map_err(Miss::Later)
    }

    /// Deletes the bindings of the groups that have a durable replica or a tombstone on this disk.
    pub(super) async fn prune_bindings(&self) {
        let groups: Vec<GroupId> = self.roster.bindings.lock().keys().copied().collect();
        for group in groups {
            let is_durable = self
                .status(group)
                .await
                .is_some_and(|status| status.durable.0 > 0);
            if is_durable || self.has_tombstone(group).await {
                self.roster.bindings.lock().remove(&group);
            }
        }
        // A binding that stays on the disk does no harm, and the next call retries the write.
        let _ = self.write_roster(Roster::persist_bindings).await;
    }

    /// Creates this node's founding replica of `group`. The worker ignores the request if the replica exists
    /// or was removed.
    pub(super) async fn create_founder(
        &self,
        group: GroupId,
        founders: &BTreeSet<NodeId>,
    ) -> Result<(), Miss> {
        self.options.check_group(group).map_err(Error::Invalid)?;
        self.promise(group, founders).await?;
        let voters = || (1..).map(ReplicaId).zip(founders.iter().copied());
        let own = voters().find(|(_, node)| *node == self.id);
        let (replica, _) = own.ok_or_else(|| Error::Invalid(format!("{} is not a founder", self.id)))?;
        self.intake.order(Control::Create(Box::new(Birth {
            group,
            replica,
            membership: Membership::of_voters(voters()),
            base: EntryId::ZERO,
            descriptor: encode_plain(founders).into(),
            split: None,
        })));
        Ok(())
    }
}

pub(super) fn list(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
