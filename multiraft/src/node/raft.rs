//! The handle to one group.

use super::adapter::Adapter;
use super::calls::{BODY_BYTES_MAX, Request};
use super::codec::decode;
use super::members::{Goal, Members};
use super::routing::Journey;
use super::shared::{Shared, too_large};
use super::{Error, Machine};
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use raft_core::{ReadPolicy, Status};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::watch;

/// One group, from any node: calls find its leader, wait through elections, and give each of their steps
/// [`Options::timeout`](super::Options::timeout).
/// Cheap to clone. It cannot stop anything, and outlives its node, whose end it reports as [`Error::Stopped`].
///
/// Dropping a call's future stops the waiting, and takes nothing back.
pub struct Raft<M> {
    shared: Arc<Shared>,
    group: GroupId,
    timeout: Duration,
    guide: Arc<AtomicU64>,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Raft<M> {
    pub(super) fn new(shared: Arc<Shared>, group: GroupId) -> Raft<M> {
        Raft {
            timeout: shared.options.timeout,
            shared,
            group,
            guide: Arc::default(),
            machine: PhantomData,
        }
    }

    /// The group it speaks for.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// A handle whose calls end after this time.
    pub fn with_timeout(&self, timeout: Duration) -> Raft<M> {
        Raft {
            timeout,
            ..self.clone()
        }
    }

    /// Replicates a command. Ok: it is durable at a majority, and this is its answer. It takes effect once at most.
    pub async fn write(&self, command: M::Command) -> Result<M::Answer, Error> {
        let payload = Adapter::<M>::command(&command)?;
        let answer = self.send(Request::Write(self.group), payload).await?;
        Adapter::<M>::answer(&answer).map_err(|why| {
            tracing::error!(group = self.group.0, %why, "a command was applied, and its answer is lost");
            Error::Unknown
        })
    }

    /// Evaluates a query against a state that has every write answered before this call. No clock is trusted for it.
    pub async fn read(&self, query: M::Query) -> Result<M::Found, Error> {
        self.read_as(query, ReadPolicy::Confirmed).await
    }

    /// Evaluates a query by lease, on this node, or against a state that may be a little old.
    pub async fn read_as(&self, query: M::Query, policy: ReadPolicy) -> Result<M::Found, Error> {
        let query = Adapter::<M>::query(&query)?;
        Adapter::<M>::answer(&self.send(Request::Read(self.group, policy), query).await?)
    }

    /// Founds the group with these nodes as its voters, this one among them, and waits for its first leader. All of them must run; one or
    /// all may call it, with the same list.
    ///
    /// It is safe at every start: on a disk that has the group, or had it, it does nothing. A node whose disk was emptied begins no second
    /// history, as long as one node that knew it is among its peers, or runs and can call it. For that call, the first group of a disk waits
    /// a few seconds.
    pub async fn found(&self, founders: impl IntoIterator<Item = NodeId>) -> Result<(), Error> {
        let founders = founders.into_iter().collect();
        if self.shared.found(self.group, &founders, self.timeout).await? {
            self.members().await?;
        }
        Ok(())
    }

    /// Makes this node a voter of a group that exists, unless it was removed from it. So it is safe at every start, but for a node that
    /// shall stay a learner.
    pub async fn join(&self) -> Result<(), Error> {
        self.shared.runs()?;
        let status = self.status().await;
        if status.is_some_and(|status| status.membership.is_voter(status.id)) {
            return Ok(());
        }
        if !self.shared.has_or_had(self.group) {
            return self.add_voter(self.shared.id).await;
        }
        match self.promote(self.shared.id).await {
            Err(Error::Invalid(_)) => Ok(()), // it is no member any more
            promoted => promoted,
        }
    }

    /// Adds a running node as a learner, which gets a snapshot and the log, and has no vote. Nothing happens if it is a member.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Member)]).await
    }

    /// Makes a learner a voter, as soon as it has caught up. A large state may need a longer [timeout](Self::with_timeout).
    pub async fn promote(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Voter)]).await
    }

    /// [`add_learner`](Self::add_learner), then [`promote`](Self::promote). If that fails, the node stays a learner.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), Error> {
        self.add_learner(node).await?;
        self.promote(node).await
    }

    /// Makes a voter a learner.
    pub async fn demote(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Learner)]).await
    }

    /// Removes a member, be it dead, the leader, or this node. It drops its state of the group when it hears of that.
    pub async fn remove(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Gone)]).await
    }

    /// Adds `new` as a learner; when it has caught up, it becomes a voter and `old` leaves, in one change.
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<(), Error> {
        if old == new {
            return Err(Error::Invalid(format!(
                "{old} cannot replace itself: a new disk needs a new node id"
            )));
        }
        let Members { voters, learners, .. } = self.members().await?;
        if !voters.contains(&old) && !learners.contains(&old) && !voters.contains(&new) {
            return Err(Error::Invalid(format!("{old} is no member of {}", self.group)));
        }
        self.add_learner(new).await?;
        self.change([(new, Goal::Voter), (old, Goal::Gone)]).await
    }

    /// Hands leadership to a voter, and waits until it leads.
    pub async fn transfer_leadership(&self, node: NodeId) -> Result<(), Error> {
        self.send(Request::Transfer(self.group, node), Bytes::new())
            .await
            .map(drop)
    }

    /// The leader, the voters and the learners.
    pub async fn members(&self) -> Result<Members, Error> {
        decode(&self.send(Request::Members(self.group), Bytes::new()).await?)
    }

    /// The replica on this node: role, term, positions, and at the leader each peer's progress. None: there is none with a state.
    pub async fn status(&self) -> Option<Status> {
        self.shared.status(self.group).await
    }

    /// The replica on this node whenever it changes; None at first. Ends with the node.
    pub fn watch(&self) -> watch::Receiver<Option<Status>> {
        self.shared.rafts.of(self.group).metrics()
    }

    /// Takes a checkpoint of this node now, and lets go of the group's log here up to the index that it returns. A member that lacks some of
    /// it gets a snapshot. The store takes checkpoints by itself, too.
    pub async fn compact(&self) -> Result<u64, Error> {
        let raft = self.shared.rafts.of(self.group);
        let index = match self.shared.background.within(self.timeout, raft.snapshot()).await {
            Some(Ok(index)) => index,
            Some(Err(failure)) => return self.shared.runs().and(Err(Error::Invalid(failure.to_string()))),
            None => {
                return Err(Error::Unavailable(
                    "the checkpoint is still being written".to_owned(),
                ));
            }
        };
        raft.truncate(index);
        Ok(index.0)
    }

    async fn change<const N: usize>(&self, goals: [(NodeId, Goal); N]) -> Result<(), Error> {
        self.send(Request::Change(self.group, goals.into()), Bytes::new())
            .await
            .map(drop)
    }

    async fn send(&self, request: Request, body: Bytes) -> Result<Bytes, Error> {
        if body.len() > BODY_BYTES_MAX {
            let most = match request {
                Request::Write(_) => self.shared.roster.payload_bytes_max(),
                _ => BODY_BYTES_MAX,
            };
            return Err(too_large(body.len(), most));
        }
        let journey = Journey {
            shared: &self.shared,
            group: self.group,
            request,
            body,
            guide: &self.guide,
        };
        journey.run(self.timeout).await
    }
}

impl<M> Clone for Raft<M> {
    fn clone(&self) -> Raft<M> {
        Raft {
            shared: Arc::clone(&self.shared),
            guide: Arc::clone(&self.guide),
            ..*self
        }
    }
}

impl<M> std::fmt::Debug for Raft<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Raft({} from {})", self.group, self.shared.id)
    }
}
