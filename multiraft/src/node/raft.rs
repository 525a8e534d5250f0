//! Defines [`Raft`], the typed handle to one group.

use super::adapter::Adapter;
use super::calls::{BODY_BYTES_MAX, Goal, Request};
use super::codec::decode;
use super::members::Members;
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

/// A handle for sending requests to one group from any node.
///
/// Requests are routed to the leader and retried during elections. Each step of an operation times out after
/// [`Options::timeout`](super::Options::timeout).
///
/// The handle is cheap to clone and cannot stop the node. It can outlive its node, and requests then fail
/// with [`Error::Stopped`]. Dropping a request's future stops the wait, but does not cancel the request.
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

    /// Returns the ID of this handle's group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns a handle to the same group whose requests time out after `timeout`.
    pub fn with_timeout(&self, timeout: Duration) -> Raft<M> {
        Raft {
            timeout,
            ..self.clone()
        }
    }

    /// Replicates `command` and returns the state machine's answer once the command is durable on a majority.
    /// A command takes effect at most once.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the command may have taken effect or may still do so. Any other error
    /// means that it had no effect, for example [`Error::Unavailable`] after a timeout, [`Error::TooLarge`]
    /// or [`Error::NoSpace`].
    pub async fn write(&self, command: M::Command) -> Result<M::Answer, Error> {
        let payload = Adapter::<M>::command(&command)?;
        let answer = self.send(Request::Write(self.group), payload).await?;
        Adapter::<M>::answer(&answer).map_err(|why| {
            tracing::error!(group = self.group.0, %why, "a command was applied, but its answer is lost");
            Error::Unknown
        })
    }

    /// Evaluates `query` linearizably, against a state that includes every write that completed before this
    /// call. The read does not depend on clocks.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no leader responds before the timeout. Also fails if the query or
    /// its response is too large or cannot be encoded, or if this node has stopped.
    pub async fn read(&self, query: M::Query) -> Result<M::Found, Error> {
        self.read_as(query, ReadPolicy::Confirmed).await
    }

    /// Evaluates `query` with the consistency that `policy` selects. For example, a read can rely on a lease,
    /// run on this node, or accept slightly stale data.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`read`](Self::read).
    pub async fn read_as(&self, query: M::Query, policy: ReadPolicy) -> Result<M::Found, Error> {
        let query = Adapter::<M>::query(&query)?;
        Adapter::<M>::answer(&self.send(Request::Read(self.group, policy), query).await?)
    }

    /// Bootstraps the group with `founders` as its voters, and waits for its first leader.
    ///
    /// The founders must include this node and must all be running. One or all of them may call this method,
    /// with the same list.
    ///
    /// It is safe to call at every start, because it does nothing on a disk that has or had the group. A node
    /// whose disk was wiped does not create a second history, as long as a node that knew it is among its
    /// peers, or is running and can connect to it. To allow for that connection, the first group on a disk
    /// waits a few seconds.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if an ID is zero, if the list lacks this node, is too long or contains a
    /// forgotten node, or if the group exists with other founders. Returns [`Error::Unavailable`] if the
    /// required nodes do not agree before the timeout, and [`Error::Stopped`] if this node has stopped.
    pub async fn found(&self, founders: impl IntoIterator<Item = NodeId>) -> Result<(), Error> {
        let founders = founders.into_iter().collect();
        if self.shared.found(self.group, &founders, self.timeout).await? {
            self.members().await?;
        }
        Ok(())
    }

    /// Makes this node a voter of an existing group, unless it was removed from that group.
    ///
    /// It is safe to call at every start, except on a node that should remain a learner.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`add_voter`](Self::add_voter).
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
            // `Invalid` means that this node was removed from the group, so it must not join again.
            Err(Error::Invalid(_)) => Ok(()),
            promoted => promoted,
        }
    }

    /// Adds the running `node` as a learner, which receives a snapshot and the log but does not vote. Does
    /// nothing if the node is already a member.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the node was forgotten or the group has too many members. Returns
    /// [`Error::Unavailable`] on a timeout, for example if the node has never connected.
    pub async fn add_learner(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Member)]).await
    }

    /// Promotes a learner to a voter as soon as it has caught up. A large state may need a longer
    /// [timeout](Self::with_timeout).
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the node is not a member. Returns [`Error::Unavailable`] on a timeout,
    /// for example if the node has not caught up.
    pub async fn promote(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Voter)]).await
    }

    /// Adds `node` as a voter, by calling [`add_learner`](Self::add_learner) and then
    /// [`promote`](Self::promote).
    ///
    /// # Errors
    ///
    /// Returns the error of the step that failed. If the promotion fails, the node remains a learner.
    pub async fn add_voter(&self, node: NodeId) -> Result<(), Error> {
        self.add_learner(node).await?;
        self.promote(node).await
    }

    /// Demotes a voter to a learner.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the node is not a member or is the last voter, and
    /// [`Error::Unavailable`] on a timeout.
    pub async fn demote(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Learner)]).await
    }

    /// Removes `node` from the group. It may be down, be the leader, or be this node. The removed node
    /// deletes its state of the group when it learns of the removal.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the node is the last voter, and [`Error::Unavailable`] on a timeout.
    pub async fn remove(&self, node: NodeId) -> Result<(), Error> {
        self.change([(node, Goal::Gone)]).await
    }

    /// Replaces the member `old` with `new`. It adds `new` as a learner and waits until it has caught up. One
    /// membership change then promotes `new` and removes `old`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if both nodes are the same, or if `old` is not a member and `new` is not
    /// yet a voter. Otherwise returns the same errors as [`add_voter`](Self::add_voter).
    pub async fn replace(&self, old: NodeId, new: NodeId) -> Result<(), Error> {
        if old == new {
            return Err(Error::Invalid(format!(
                "{old} cannot replace itself: a new disk needs a new node ID"
            )));
        }
        let Members { voters, learners, .. } = self.members().await?;
        if !voters.contains(&old) && !learners.contains(&old) && !voters.contains(&new) {
            return Err(Error::Invalid(format!("{old} is not a member of {}", self.group)));
        }
        self.add_learner(new).await?;
        self.change([(new, Goal::Voter), (old, Goal::Gone)]).await
    }

    /// Transfers leadership to the voter on `node`, and waits until it is the leader.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the node is not a voter, and [`Error::Unavailable`] if it does not take
    /// over before the timeout.
    pub async fn transfer_leadership(&self, node: NodeId) -> Result<(), Error> {
        self.send(Request::Transfer(self.group, node), Bytes::new())
            .await
            .map(drop)
    }

    /// Returns the group's leader, voters and learners.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no leader responds before the timeout, and [`Error::Stopped`] if
    /// this node has stopped.
    pub async fn members(&self) -> Result<Members, Error> {
        decode(&self.send(Request::Members(self.group), Bytes::new()).await?)
    }

    /// Returns the status of the local replica, including its role, term and log positions, and on the leader
    /// each peer's progress. Returns `None` if this node has no initialized replica of the group.
    pub async fn status(&self) -> Option<Status> {
        self.shared.status(self.group).await
    }

    /// Returns a receiver that observes the status of the local replica. Its initial value is `None`, and the
    /// channel closes when the node stops.
    pub fn watch(&self) -> watch::Receiver<Option<Status>> {
        self.shared.rafts.of(self.group).metrics()
    }

    /// Takes a checkpoint of this node now, and truncates the group's local log up to the returned index.
    ///
    /// A member that still lacks some of those entries then receives a snapshot. The store also takes
    /// checkpoints automatically.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if this node has no replica of the group, [`Error::Unavailable`] if the
    /// checkpoint does not complete before the timeout, and [`Error::Stopped`] if this node has stopped.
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
