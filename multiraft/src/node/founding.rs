//! How a group begins, and begins only once.
//!
//! 1. Every node promises that the group is founded by these nodes and no others, unless it has the group already. They are asked in the
//!    order of their ids, so of two lists one fails before anything is born. Only the founders must answer; just after a start, all.
//! 2. Every founder makes its replica; the caller last, so that after a crash it still has something to do.
//!
//! A node answers only one that it has admitted (`roster.rs`). So a founder whose disk was emptied gets no answer, and is told to end. A
//! disk without any group could be such a one, whatever list it brings: it needs the answer of every node that it knows of, and as a
//! founder it first waits until those have called that know it. Nodes that are down meanwhile, and that it was not told of, cannot stop it.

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
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A promise ends, so that a list with a mistake in it can be mended. Its caller acts on it for half as long.
const PROMISE_TIME: Duration = Duration::from_secs(10);
/// How long a node that need not answer is waited for.
const BYSTANDER_TIME: Duration = Duration::from_millis(500);

/// To whom groups are promised, and until when.
pub(super) type Promises = Mutex<BTreeMap<GroupId, (BTreeSet<NodeId>, Instant)>>;

impl Shared {
    /// False: there was nothing to do.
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
        let mut obstacle = "not all founders answered".to_owned();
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
        let outcome = self.background.within(timeout, attempts).await;
        outcome.unwrap_or(Err(Error::Unavailable(obstacle)))
    }

    fn check_founders(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Error> {
        let banned = founders.iter().find_map(|node| self.roster.banned(*node));
        let fault = if group.0 == 0 || founders.contains(&NodeId(0)) {
            "groups and nodes are numbered from 1".to_owned()
        } else if !founders.contains(&self.id) {
            format!(
                "{} is not among the founders: it joins the group instead",
                self.id
            )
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
                self.background.within(BYSTANDER_TIME, asked).await
            {
                return Err(miss);
            }
        }
        if began.elapsed() > PROMISE_TIME / 2 {
            return Err(Miss::Later("the founders answer too slowly".to_owned()));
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
                "{} waits whether a node calls that knows it",
                self.id
            )));
        }
        let mut given = self.promises.lock().expect("nothing panics while it holds them");
        given.retain(|_, (_, until)| *until > now);
        match given.get(&group) {
            Some((others, _)) if others != founders => Err(Miss::Later(format!(
                "{} is asked to found {group} with {}: all founders must be given the same list",
                self.id,
                list(others)
            ))),
            _ => {
                given.insert(group, (founders.clone(), now + PROMISE_TIME));
                Ok(())
            }
        }
    }

    /// The worker ignores it if the replica lives here, or did.
    pub(super) fn bear(&self, group: GroupId, founders: &BTreeSet<NodeId>) -> Result<(), Miss> {
        self.promise(group, founders)?;
        let voters = || (1..).map(ReplicaId).zip(founders.iter().copied());
        let own = voters().find(|(_, node)| *node == self.id);
        let (replica, _) = own.ok_or_else(|| Error::Invalid(format!("{} is no founder", self.id)))?;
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

fn list(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
