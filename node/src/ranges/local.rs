//! What `replicate.rs` needs of its own node: the replicas here, links, and time. The simulator plays them.

use crate::apply::Loads;
use crate::cluster::heartbeats::Heartbeats;
use crate::cluster::usage::Notes;
use crate::cluster::{gossip, live_peers};
use crate::meta::fault::Fault;
use crate::ranges::replicas::{STATUS_TIMEOUT, told};
use crate::view::space_rejections::SpaceRejections;
use multiraft::host::{Failure, Rafts};
use multiraft::{GroupId, MemberChange, NodeId, ReplicaId, Status};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use transport_quic::Transport;

/// How often to look whether the next step can be taken.
const LOOK: Duration = Duration::from_millis(100);

/// A node, as whoever changes replicas there sees it.
pub trait Local {
    /// What time it is.
    fn now(&self) -> Instant;
    /// Waits until it is worth another look.
    fn pause(&self) -> impl Future<Output = ()>;
    /// The state of the group's replica: None when there is none, or its worker is slow to tell.
    fn status(&self, group: GroupId) -> impl Future<Output = Option<Status>>;
    /// How much its range holds; None: it is being counted.
    fn bytes(&self, group: GroupId) -> Option<u64>;
    /// As `Raft::change_membership`.
    fn change(&self, group: GroupId, changes: Vec<MemberChange>)
    -> impl Future<Output = Result<(), Failure>>;
    /// As `Raft::transfer_leadership`.
    fn transfer(&self, group: GroupId, successor: ReplicaId) -> impl Future<Output = Result<(), Failure>>;
    /// The other nodes that there is a link to.
    fn live(&self) -> BTreeSet<NodeId>;
    /// The other nodes that say that their disks are nearly full.
    fn full(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
    /// Returns `true` if `replica` recently rejected a snapshot for lack of disk space.
    fn lacks_space(&self, _group: GroupId, _replica: ReplicaId) -> bool {
        false
    }
    /// Whether this one of them says that it has a link to each of the others.
    fn reaches(&self, node: NodeId, others: &BTreeSet<NodeId>) -> impl Future<Output = bool>;
}

/// A real one.
pub(crate) struct Process {
    pub(crate) rafts: Rafts,
    pub(crate) loads: Arc<Loads>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
    /// Hears who votes: every group is looked at when it gets its leader here, and after each change of its members.
    pub(crate) notes: Arc<Notes>,
    pub(crate) space_rejections: Arc<SpaceRejections>,
}

impl Local for Process {
    fn now(&self) -> Instant {
        Instant::now()
    }

    async fn pause(&self) {
        tokio::time::sleep(LOOK).await; // pace: between two looks
    }

    async fn status(&self, group: GroupId) -> Option<Status> {
        let until = Instant::now() + STATUS_TIMEOUT;
        let status = told(Some(self.rafts.of(group).metrics()), until).await?;
        self.notes.members(group, &status.membership);
        Some(status)
    }

    fn bytes(&self, group: GroupId) -> Option<u64> {
        self.loads.rates().get(&group)?.bytes
    }

    async fn change(&self, group: GroupId, changes: Vec<MemberChange>) -> Result<(), Failure> {
        self.rafts.of(group).change_membership(changes).await
    }

    async fn transfer(&self, group: GroupId, successor: ReplicaId) -> Result<(), Failure> {
        self.rafts.of(group).transfer_leadership(successor).await
    }

    fn live(&self) -> BTreeSet<NodeId> {
        let live = self.transport.upgrade().map(|transport| live_peers(&transport));
        live.unwrap_or_default()
    }

    fn full(&self) -> BTreeSet<NodeId> {
        let heartbeats = self.heartbeats.borrow();
        let full = heartbeats
            .iter()
            .filter(|(_, heard)| heard.condition.faults & Fault::FullDisk as u8 != 0);
        full.map(|(node, _)| *node).collect()
    }

    fn lacks_space(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.space_rejections.contains(group, replica, Instant::now())
    }

    async fn reaches(&self, node: NodeId, others: &BTreeSet<NodeId>) -> bool {
        let Some(transport) = self.transport.upgrade() else {
            return false;
        };
        let told = gossip::ask(&transport, node, u64::MAX).await;
        told.is_some_and(|told| told.reaches(others.iter().filter(|other| **other != node)))
    }
}
