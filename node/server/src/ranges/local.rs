//! The interface through which `replicate.rs` accesses its node's replicas, links and clock. The simulator
//! has its own implementation.

use crate::cluster::heartbeats::Heartbeats;
use crate::cluster::{catch_up, gossip, live_peers};
use crate::ranges::replicas::{STATUS_TIMEOUT, await_status};
use crate::ranges::split_auto::AutoSplit;
use flotilla_access::Guard;
use flotilla_meta::fault::Fault;
use flotilla_placement::tenants::is_kept;
use flotilla_range::apply::Loads;
use flotilla_range::view::space_rejections::SpaceRejections;
use flotilla_range::workers::transfers::TransferBoard;
use flotilla_router::load::usage::Notes;
use multiraft::host::Failure;
use multiraft::internal::Rafts;
use multiraft::{GroupId, Index, MemberChange, NodeId, ReplicaId, Status, TransferStatus};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use transport_quic::internal::Transport;

/// The interval between two checks of whether the next step of an operation can be taken.
const LOOK: Duration = Duration::from_millis(100);

/// The parts of the local node that the task that changes replicas needs.
pub trait LocalNode {
    /// Returns the current time.
    fn now(&self) -> Instant;
    /// Waits until it is time to check the range again.
    fn pause(&self) -> impl Future<Output = ()>;
    /// Returns the status of the group's local replica, or `None` if there is none or its worker does not
    /// respond in time.
    fn status(&self, group: GroupId) -> impl Future<Output = Option<Status>>;
    /// Returns the size of the range in bytes, or `None` while it is being counted.
    fn bytes(&self, group: GroupId) -> Option<u64>;
    /// Splits the range so that it keeps only its first `bytes` or somewhat more. Returns `false` if it cannot be
    /// divided, and an error if the split has failed.
    fn keep_first_part(&self, _group: GroupId, _bytes: u64) -> impl Future<Output = Result<bool, String>> {
        std::future::ready(Ok(false))
    }
    /// Returns `true` if `border` belongs to a tenant, so that no merge may remove it.
    fn keeps_border(&self, _border: &[u8]) -> bool {
        false
    }
    /// Changes the group's membership, as `Raft::change_membership` does.
    fn change(&self, group: GroupId, changes: Vec<MemberChange>)
    -> impl Future<Output = Result<(), Failure>>;
    /// Transfers the group's leadership, as `Raft::transfer_leadership` does.
    fn transfer(&self, group: GroupId, successor: ReplicaId) -> impl Future<Output = Result<(), Failure>>;
    /// Returns the other nodes to which this node has a link.
    fn live(&self) -> BTreeSet<NodeId>;
    /// Returns the other nodes that report a nearly full disk.
    fn full(&self) -> BTreeSet<NodeId> {
        BTreeSet::new()
    }
    /// Returns `true` if `replica` recently rejected a snapshot for lack of disk space.
    fn lacks_space(&self, _group: GroupId, _replica: ReplicaId) -> bool {
        false
    }
    /// Returns the progress of the snapshots that this node sends for `group`.
    fn transfers(&self, _group: GroupId) -> Vec<TransferStatus> {
        Vec::new()
    }
    /// Returns `true` if the replica of `group` on `node` has applied the entry at `index`, or applies it
    /// within a moment.
    fn has_applied(&self, _node: NodeId, _group: GroupId, _index: Index) -> impl Future<Output = bool> {
        std::future::ready(true)
    }
    /// Returns `true` if `node` responds and reports a link to each of `others`.
    fn reaches(&self, node: NodeId, others: &BTreeSet<NodeId>) -> impl Future<Output = bool>;
}

/// The implementation of [`LocalNode`] for a real server process.
pub(crate) struct Process {
    pub(crate) rafts: Rafts,
    pub(crate) loads: Arc<Loads>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
    /// Records each group's voters. It stays current because a group's status is read whenever this node
    /// becomes its leader, and after each membership change.
    pub(crate) notes: Arc<Notes>,
    pub(crate) space_rejections: Arc<SpaceRejections>,
    pub(crate) transfers: Arc<TransferBoard>,
    pub(crate) auto_split: Arc<AutoSplit>,
    pub(crate) guard: Arc<Guard>,
}

impl LocalNode for Process {
    fn now(&self) -> Instant {
        Instant::now()
    }

    async fn pause(&self) {
        // pace: The range's status is polled, so wait before checking it again.
        tokio::time::sleep(LOOK).await;
    }

    async fn status(&self, group: GroupId) -> Option<Status> {
        let until = Instant::now() + STATUS_TIMEOUT;
        let status = await_status(Some(self.rafts.of(group).metrics()), until).await?;
        self.notes.members(group, &status.membership);
        Some(status)
    }

    fn bytes(&self, group: GroupId) -> Option<u64> {
        self.loads.rates().get(&group)?.bytes
    }

    async fn keep_first_part(&self, group: GroupId, bytes: u64) -> Result<bool, String> {
        self.auto_split.split_for_merge(group, bytes).await
    }

    fn keeps_border(&self, border: &[u8]) -> bool {
        let policy = self.guard.policy();
        is_kept(border, |tenant| policy.has_removed(tenant))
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

    fn transfers(&self, group: GroupId) -> Vec<TransferStatus> {
        self.transfers.of(group)
    }

    async fn has_applied(&self, node: NodeId, group: GroupId, index: Index) -> bool {
        let Some(transport) = self.transport.upgrade() else {
            return false;
        };
        catch_up::Request { group, index }.ask(&transport, node).await
    }

    async fn reaches(&self, node: NodeId, others: &BTreeSet<NodeId>) -> bool {
        let Some(transport) = self.transport.upgrade() else {
            return false;
        };
        let told = gossip::ask(&transport, node, u64::MAX).await;
        told.is_some_and(|told| told.reaches(others.iter().filter(|other| **other != node)))
    }
}
