//! Defines [`Raft`], the typed handle to one group.

use super::adapter::Adapter;
use super::calls::{BODY_BYTES_MAX, Goal, Request};
use super::catalog::META;
use super::codec::decode;
use super::force::Forced;
use super::members::{Members, Removed};
use super::routing::Route;
use super::session::Session;
use super::shared::{Shared, too_large};
use super::{Error, Machine};
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use raft_core::{ReadPolicy, Status};
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A handle for sending requests to one group from any node.
///
/// Requests are routed to the leader and retried during elections. Each step of an operation times out after
/// [`Options::timeout`](super::Options::timeout). A request for a group that does not exist fails with
/// [`Error::NoSuchGroup`].
///
/// The handle is cheap to clone and cannot stop the node. It can outlive its node, and requests then fail
/// with [`Error::Stopped`]. Dropping a request's future stops the wait, but does not cancel the request.
pub struct Raft<M> {
    route: Route,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Raft<M> {
    pub(super) fn new(shared: Arc<Shared>, group: GroupId) -> Raft<M> {
        let route = Route::new(shared, group);
        Raft {
            route,
            machine: PhantomData,
        }
    }

    /// Returns the ID of this handle's group.
    pub fn group(&self) -> GroupId {
        self.route.group
    }

    /// Returns a handle to the same group whose requests time out after `timeout`.
    pub fn with_timeout(&self, timeout: Duration) -> Raft<M> {
        let mut raft = self.clone();
        raft.route.timeout = timeout;
        raft
    }

    /// Replicates `command` and returns the state machine's answer once the command is durable on a majority.
    /// A command takes effect at most once. For writes that are ordered and take effect exactly once, use a
    /// [`session`](Self::session).
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unknown`] if the command may have taken effect or may still do so. Any other error
    /// means that it had no effect, for example [`Error::Unavailable`] after a timeout, [`Error::TooLarge`]
    /// or [`Error::NoSpace`].
    pub async fn write(&self, command: M::Command) -> Result<M::Answer, Error> {
        self.check_group()?;
        self.route.write::<M>(Adapter::<M>::command(&command)?).await
    }

    /// Creates a session, whose writes apply in order and exactly once, even across a change of the leader.
    ///
    /// A session costs one log entry at its first write and one when it is dropped, so keep it for many
    /// writes.
    pub fn session(&self) -> Session<M> {
        Session::start(self.route.clone(), self.check_group().err())
    }

    /// Evaluates `query` linearizably, against a state that includes every write that completed before this
    /// call. The read does not depend on clocks.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no leader responds before the timeout. Also fails if the query or
    /// its response is too large or cannot be encoded, or if this node has stopped. Returns
    /// [`Error::Invalid`] if the query panics.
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
        self.check_group()?;
        let query = Adapter::<M>::query(&query)?;
        if query.len() > BODY_BYTES_MAX {
            return Err(too_large(query.len(), BODY_BYTES_MAX));
        }
        Adapter::<M>::answer(
            &self
                .route
                .send(Request::Read(self.route.group, policy), query)
                .await?,
        )
    }

    /// Evaluates `query` against the state that this node has applied, without contacting another node.
    ///
    /// The read needs no leader, so the state and its clock may be of any age. After a restart, they may be
    /// older than in an earlier read.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if this node has no replica of the group, and [`Error::Unavailable`] if the
    /// machine stays busy until the timeout. Also returns the errors of [`read`](Self::read) for the query
    /// itself.
    pub async fn read_local(&self, query: M::Query) -> Result<M::Found, Error> {
        self.check_group()?;
        Adapter::<M>::answer(&self.route.read_local(Adapter::<M>::query(&query)?).await?)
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
        self.check_group()?;
        let founders = founders.into_iter().collect();
        if self
            .route
            .shared
            .found(self.route.group, &founders, self.route.timeout)
            .await?
        {
            self.members().await?;
        }
        Ok(())
    }

    /// Creates the group on nodes that the cluster chooses, and waits for its first leader. This needs
    /// [placement](super::Builder::placement).
    ///
    /// Any node may call this, and so may several at once. It does nothing if the group exists, so it is safe to
    /// call at every start.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the ID is zero or belongs to a deleted group, or if placement is off. Returns
    /// [`Error::Unavailable`] on a timeout, for example if too few nodes are up. The cluster may then still
    /// complete the creation.
    pub async fn create(&self) -> Result<(), Error> {
        self.check_group()?;
        let created = self
            .route
            .shared
            .create(self.route.group, self.route.timeout)
            .await;
        self.await_creation(created).await
    }

    /// Creates the group with `nodes` as its voters, and waits for its first leader.
    ///
    /// Unlike with [`found`](Self::found), this node need not be one of them. They must all be running, and
    /// concurrent calls must have the same list. It does nothing if the group already has a leader.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`found`](Self::found), and [`Error::Invalid`] if the group was deleted.
    pub async fn create_on(&self, nodes: impl IntoIterator<Item = NodeId>) -> Result<(), Error> {
        self.check_group()?;
        let nodes: BTreeSet<NodeId> = nodes.into_iter().collect();
        let Route {
            shared,
            group,
            timeout,
            ..
        } = &self.route;
        shared.runs()?;
        let found = shared
            .search(*group, shared.options.raft.election_timeout_min)
            .await;
        if found.is_ok_and(|replica| replica.is_leader) {
            return self.await_creation(Ok(())).await;
        }
        self.await_creation(shared.found_on(*group, &nodes, *timeout).await)
            .await
    }

    /// Waits for the leader of a group whose replicas were `created`.
    async fn await_creation(&self, created: Result<(), Error>) -> Result<(), Error> {
        created?;
        match self.members().await {
            Err(Error::NoSuchGroup(group)) => Err(Error::Invalid(format!(
                "the ID {group} is taken: its group was deleted, or a failed call of `found` or `create_on` must be repeated"
            ))),
            members => members.map(drop),
        }
    }

    /// Deletes the group with all its data, on all nodes. Its ID cannot be used again.
    ///
    /// Once this returns, no command takes effect, and requests fail with [`Error::NoSuchGroup`]. A member that
    /// is down deletes its data within a minute of its return. The call does nothing if the group does not exist.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if the group has no leader until the timeout. It may then still be deleted,
    /// so repeat the call. Returns [`Error::Invalid`] if a node runs a version of the library that cannot
    /// delete groups.
    pub async fn delete(&self) -> Result<(), Error> {
        self.check_group()?;
        self.route.shared.roster.check_levels()?;
        match self
            .route
            .send(Request::Delete(self.route.group), Bytes::new())
            .await
        {
            Ok(_) | Err(Error::NoSuchGroup(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes this node a voter of an existing group, unless it was removed from that group.
    ///
    /// It is safe to call at every start, except on a node that should remain a learner. If the group does not
    /// exist yet, the call waits for it until the timeout.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`add_voter`](Self::add_voter).
    pub async fn join(&self) -> Result<(), Error> {
        self.route.shared.runs()?;
        let status = self.status().await;
        if status.is_some_and(|status| status.membership.is_voter(status.id)) {
            return Ok(());
        }
        if !self
            .route
            .shared
            .has_or_had(self.route.group, self.route.timeout)
            .await?
        {
            let mut patient = self.clone();
            patient.route.awaits_group = true;
            return patient.add_voter(self.route.shared.id).await;
        }
        match self.promote(self.route.shared.id).await {
            // `Invalid` means that this node was removed from the group, so it must not join again.
            Err(Error::Invalid(_) | Error::NoSuchGroup(_)) => Ok(()),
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
            return Err(Error::Invalid(format!(
                "{old} is not a member of {}",
                self.route.group
            )));
        }
        self.add_learner(new).await?;
        self.change([(new, Goal::Voter), (old, Goal::Gone)]).await
    }

    /// Makes exactly `voters` the voters of the group, in one joint change. `removed` selects what happens to
    /// the current voters that are left out. Other learners are not affected.
    ///
    /// Nodes that are not members yet are first added as learners. The change starts when they have caught
    /// up, so a large state may need a longer [timeout](Self::with_timeout). The new set need not overlap the
    /// old one, or include the leader.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `voters` is empty, includes a forgotten node, or would make the group too
    /// large. Returns [`Error::Unavailable`] on a timeout, for example if a new voter has not caught up. The
    /// voters are then either the old or the new ones, and the added learners remain.
    pub async fn set_voters(
        &self,
        voters: impl IntoIterator<Item = NodeId>,
        removed: Removed,
    ) -> Result<(), Error> {
        let voters: BTreeSet<NodeId> = voters.into_iter().collect();
        if voters.is_empty() {
            return Err(Error::Invalid("a group needs at least one voter".to_owned()));
        }
        let others = match removed {
            Removed::Leave => Goal::Gone,
            Removed::BecomeLearners => Goal::Learner,
        };
        self.route
            .send(Request::SetVoters(self.route.group, voters, others), Bytes::new())
            .await
            .map(drop)
    }

    /// Transfers leadership to the voter on `node`, and waits until it is the leader.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the node is not a voter, and [`Error::Unavailable`] if it does not take
    /// over before the timeout.
    pub async fn transfer_leadership(&self, node: NodeId) -> Result<(), Error> {
        self.route
            .send(Request::Transfer(self.route.group, node), Bytes::new())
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
        decode(
            &self
                .route
                .send(Request::Members(self.route.group), Bytes::new())
                .await?,
        )
    }

    /// Returns the status of the local replica, including its role, term and log positions, and on the leader
    /// each peer's progress. Returns `None` if this node has no initialized replica of the group.
    pub async fn status(&self) -> Option<Status> {
        self.route.shared.status(self.route.group).await
    }

    /// Returns a receiver that observes the status of the local replica. Its initial value is `None`, and the
    /// channel closes when the node stops.
    pub fn watch(&self) -> watch::Receiver<Option<Status>> {
        self.route.shared.rafts.of(self.route.group).metrics()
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
        let raft = self.route.shared.rafts.of(self.route.group);
        let index = match self
            .route
            .shared
            .within(self.route.timeout, raft.snapshot())
            .await
        {
            Some(Ok(index)) => index,
            Some(Err(failure)) => {
                return self
                    .route
                    .shared
                    .runs()
                    .and(Err(Error::Invalid(failure.to_string())));
            }
            None => {
                return Err(self
                    .route
                    .shared
                    .timed_out("the checkpoint is still being written".to_owned()));
            }
        };
        raft.truncate(index);
        Ok(index.0)
    }

    /// Writes the state of the group to the file `path`, and returns the [index](super::Context::index) that
    /// it reflects. The state includes every write that completed before this call.
    ///
    /// This node must be a member. Writes continue during the export, and the file appears only when it is
    /// complete. [`found_from`](Self::found_from) reads it, with any storage.
    ///
    /// # Errors
    ///
    /// Returns [`Error::File`] if the file cannot be written, and [`Error::Unavailable`] if the group has no
    /// leader. Returns [`Error::Invalid`] if this node has no replica, or if the state is in a
    /// [`Database`](super::Database).
    pub async fn export(&self, path: impl AsRef<Path>) -> Result<u64, Error> {
        self.route
            .shared
            .catch_up(self.route.group, self.route.timeout)
            .await?;
        self.export_local(path).await
    }

    /// Writes the state that this node has applied to the file `path`, like [`export`](Self::export). It needs
    /// no leader, so it works after the loss of a majority, but the state may lack acknowledged writes.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`export`](Self::export).
    pub async fn export_local(&self, path: impl AsRef<Path>) -> Result<u64, Error> {
        self.route
            .shared
            .export(self.route.group, path.as_ref(), self.route.timeout)
            .await
    }

    /// Bootstraps the group like [`found`](Self::found), with the state in the export at `path`.
    ///
    /// The whole file is verified first. One founder calls this, and the others need not have the file. The
    /// group rejects writes and reads until the import is complete, and no command may be written before it
    /// begins. A second call with the same file continues an interrupted import, or does nothing.
    ///
    /// # Errors
    ///
    /// Returns [`Error::File`] if the file cannot be read or is damaged, and [`Error::Encoding`] if the machine
    /// cannot load it. Returns [`Error::Invalid`] if the group has already applied a command or another
    /// export. Also returns the errors of [`found`](Self::found) and [`write`](Self::write).
    pub async fn found_from(
        &self,
        founders: impl IntoIterator<Item = NodeId>,
        path: impl AsRef<Path>,
    ) -> Result<(), Error> {
        let founders: Vec<NodeId> = founders.into_iter().collect();
        let export = self
            .route
            .shared
            .verify_export(self.route.group, path.as_ref())
            .await?;
        self.found(founders).await?;
        export.import(&self.route).await
    }

    /// Removes nodes that are permanently lost, even if the group has no majority without them. **This can
    /// lose acknowledged writes.**
    ///
    /// If the other voters are a majority, this is an ordinary removal, which loses nothing and returns
    /// `None`. Otherwise all other nodes of the cluster must be running. The group then continues with the
    /// newest log that holds everything that any of them knows to be committed. The cluster
    /// [forgets](super::Node::forget) the lost nodes, which must never be started again.
    /// If an earlier call has already forced the group, this one also returns `None`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `lost` is empty or includes a node that responds, or if no log
    /// can be used, in which case the error says what to do. Returns [`Error::Unavailable`] if another node
    /// does not respond before the timeout. The call is safe to
    /// repeat.
    pub async fn force_remove(
        &self,
        lost: impl IntoIterator<Item = NodeId>,
    ) -> Result<Option<Forced>, Error> {
        let lost: BTreeSet<NodeId> = lost.into_iter().collect();
        let forced = self
            .route
            .shared
            .force(self.route.group, &lost, self.route.timeout)
            .await?;
        // After a forced change, this only waits until the group has committed the new membership.
        match self.change(lost.into_iter().map(|node| (node, Goal::Gone))).await {
            Err(Error::Unavailable(why)) if forced.is_none() => Err(Error::Unavailable(format!(
                "the voters that are not named as lost would be a majority, so start them or name them too: {why}"
            ))),
            removed => removed.map(|()| forced),
        }
    }

    /// Fails for the meta group, whose machine would not understand the program's commands.
    fn check_group(&self) -> Result<(), Error> {
        match self.route.group {
            META => Err(Error::Invalid("group IDs must be at least 1".to_owned())),
            _ => Ok(()),
        }
    }

    async fn change(&self, goals: impl IntoIterator<Item = (NodeId, Goal)>) -> Result<(), Error> {
        let request = Request::Change(self.route.group, goals.into_iter().collect());
        self.route.send(request, Bytes::new()).await.map(drop)
    }
}

impl<M> Clone for Raft<M> {
    fn clone(&self) -> Raft<M> {
        Raft {
            route: self.route.clone(),
            machine: PhantomData,
        }
    }
}

impl<M> std::fmt::Debug for Raft<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Raft({} from {})", self.route.group, self.route.shared.id)
    }
}
