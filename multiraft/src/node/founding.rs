//! Bootstraps (founds) a group, and ensures that this happens only once.
//!
//! 1. Each node that does not have the group yet promises that only the listed nodes may found it. The nodes
//!    are asked in the order of their IDs, so if two different lists compete, one fails before any replica is
//!    created. Normally only the founders must respond. Shortly after a start, all nodes must.
//! 2. Each founder creates its replica. The caller does so last, so that if it crashes, it still lacks the
//!    group after the restart and repeats the procedure.
//!
//! A node responds only to nodes that it has admitted (`roster.rs`). A founder whose disk was wiped therefore
//! gets no response and is rejected permanently.
//!
//! Any disk without groups could be such a wiped disk, whichever founders it lists. A node with such a disk
//! needs a response from every node that it knows. If it is a founder, it also first waits until the nodes
//! that know it have had time to connect. A node that is down during that time, and that is not among its
//! peers, cannot prevent the bootstrap.

use super::Error;
use super::calls::{Miss, Request};
use super::codec::{decode, encode_plain};
use super::routing::Pauses;
use super::shared::Shared;
use crate::event::Control;
use crate::limits::MEMBERS_MAX;
use crate::storage::Birth;
use crate::types::{EntryId, GroupId, Membership, NodeId, ReplicaId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The lifetime of a promise that only the listed founders may bootstrap a group. Promises expire so that a
/// wrong list can be corrected. The node that collects them relies on them for only half of this time.
const PROMISE_TIME: Duration = Duration::from_secs(10);
/// How long a bootstrap waits for the promise of a node that is not a founder, when it may continue without
/// that node's response.
const BYSTANDER_TIME: Duration = Duration::from_millis(500);

impl Shared {
    /// Bootstraps `group` with `founders` as its voters, retrying until `timeout`. Returns `false` without
    /// doing anything if this node has or had a replica of the group.
    pub(super) async fn found(
        &self,
        group: GroupId,
        founders: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> Result<bool, Error> {
        self.runs()?;
        if self.has_or_had(group) {
            return Ok(false);
        }
        self.check_founders(group, founders)?;
        let mut obstacle = "not all founders responded".to_owned();
        let attempts = async {
            let mut pauses = Pauses::new();
            while !self.living.lock().contains_key(&group) {
                match self.try_to_found(group, founders).await {
                    Err(Miss::Later(why) | Miss::Unreachable(why)) => obstacle = why,
                    Err(Miss::Failed(error)) if error != Error::Unknown => return Err(error),
                    _ => {}
                }
                pauses.wait(self).await?;
            }
            Ok(true)
        };
        let outcome = self.within(timeout, attempts).await;
        outcome.unwrap_or_else(|| Err(self.timed_out(obstacle)))
    }

    fn check_founders(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Error> {
        let banned = founders.iter().find_map(|node| self.roster.banned(*node));
        let fault = if group.0 == 0 || founders.contains(&NodeId(0)) {
            "group and node IDs must be at least 1".to_owned()
        } else if !founders.contains(&self.id) {
            format!("{} is not among the founders: join the group instead", self.id)
        } else if founders.len() > MEMBERS_MAX {
            format!("a group has at most {MEMBERS_MAX} members")
        } else if let Some(rejection) = banned {
            rejection.words
        } else {
            return Ok(());
        };
        Err(Error::Invalid(fault))
    }

    async fn try_to_found(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Miss> {
        let began = Instant::now();
        let needs_all = self.living.lock().is_empty() || self.is_starting();
        let (promise, nothing) = (Request::Promise(group, founders.clone()), Bytes::new());
        let nodes = self.roster.peers().into_keys().chain(founders.iter().copied());
        for node in nodes.collect::<BTreeSet<_>>() {
            let asked = self.ask(node, &promise, &nothing);
            if needs_all || founders.contains(&node) {
                asked.await?;
            } else if let Some(Err(miss @ (Miss::Later(_) | Miss::Failed(Error::Invalid(_))))) =
                self.within(BYSTANDER_TIME, asked).await
            {
                return Err(miss);
            }
        }
        if began.elapsed() > PROMISE_TIME / 2 {
            return Err(Miss::Later("the founders responded too slowly".to_owned()));
        }
        let bear = Request::Bear(group, founders.clone());
        for node in founders.iter().filter(|node| **node != self.id).chain([&self.id]) {
            self.ask(*node, &bear, &nothing).await?;
        }
        if founders.first() == Some(&self.id) {
            self.rafts.of(group).campaign();
        }
        Ok(())
    }

    pub(super) fn promise(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Miss> {
        let descriptor = self.living.lock().get(&group).cloned();
        if let Some(descriptor) = descriptor {
            let theirs: BTreeSet<NodeId> = decode(&descriptor)?;
            let fault = format!("{group} exists, founded by {}: join it instead", list(&theirs));
            return (theirs == *founders)
                .then_some(())
                .ok_or(Error::Invalid(fault).into());
        }
        let now = Instant::now();
        if founders.contains(&self.id) && self.living.lock().is_empty() && self.is_starting() {
            return Err(Miss::Later(format!(
                "{} has just started and is waiting for known peers to connect",
                self.id
            )));
        }
        if let Some(databases) = self.databases().filter(|_| founders.contains(&self.id)) {
            let unused = databases.check_unused(group);
            unused.map_err(|why| Error::Invalid(format!("{} cannot found {group}: {why}", self.id)))?;
        }
        let mut given = self.promises.lock().expect("nothing panics while it holds them");
        given.retain(|_, (_, until)| *until > now);
        match given.get(&group) {
            Some((others, _)) if others != founders => Err(Miss::Later(format!(
                "{} was already asked to found {group} with {}: all founders must be given the same list",
                self.id,
                list(others)
            ))),
            _ => {
                given.insert(group, (founders.clone(), now + PROMISE_TIME));
                Ok(())
            }
        }
    }

    /// Creates this node's founding replica of `group`. The worker ignores the request if the replica exists
    /// or was removed.
    pub(super) fn create_founder(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Miss> {
        self.promise(group, founders)?;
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
