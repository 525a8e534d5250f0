//! Decides whether to accept a node that is missing from this node's list of members.
//!
//! The list normally comes from the meta group or from a linked peer. But a node that was down while the members changed
//! may reach neither, and still form the majority of a range with a member that it has never met. That member may have
//! no current list to offer either, if it has restarted since the meta group lost its majority.
//!
//! So while the meta group is out of reach, a node accepts any node that has a valid certificate, shows the origin of
//! this cluster, and is not known to have left. A node learns the origin only when the meta group admits it.

use crate::cluster::cluster_file::ClusterFile;
use multiraft::NodeId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The unknown nodes that have recently shown this cluster's origin.
#[derive(Debug, Default)]
pub(crate) struct UnknownNodes {
    addresses: Mutex<BTreeMap<NodeId, SocketAddr>>,
    /// Whether the last attempt to read the node list from the meta group has succeeded.
    is_list_current: AtomicBool,
    refresh: Notify,
}

impl UnknownNodes {
    /// Records that `node` has shown this cluster's origin at `address`.
    pub(crate) fn record(&self, node: NodeId, address: SocketAddr) {
        self.addresses().insert(node, address);
        self.request_refresh();
    }

    /// Records whether the meta group has responded to the latest request for the node list.
    pub(crate) fn set_list_current(&self, is_current: bool) {
        self.is_list_current.store(is_current, Ordering::Relaxed);
    }

    /// Wakes the task that fetches the node list from the peers.
    pub(crate) fn request_refresh(&self) {
        self.refresh.notify_one();
    }

    /// Waits until the node list should be fetched from the peers.
    pub(crate) async fn refresh_requested(&self) {
        self.refresh.notified().await;
    }

    /// Forgets the recorded nodes, and returns those that the node `own` accepts without the meta group.
    pub(crate) fn take_accepted(
        &self,
        own: NodeId,
        cluster_file: &ClusterFile,
    ) -> BTreeMap<NodeId, SocketAddr> {
        let mut nodes = std::mem::take(&mut *self.addresses());
        if self.is_list_current.load(Ordering::Relaxed) {
            return BTreeMap::new();
        }
        // A sole founder may have lost its disk, so an unknown node may belong to its earlier cluster.
        let is_alone = cluster_file.nodes().keys().all(|node| *node == own);
        // After a recovery, an unknown node may hold replicas from before it. A copy must not reach the original nodes.
        let is_separated = !cluster_file.lost().is_empty() || cluster_file.isolated().is_some();
        nodes.retain(|node, _| !is_alone && !is_separated && *node != own && !cluster_file.has_left(*node));
        nodes
    }

    fn addresses(&self) -> MutexGuard<'_, BTreeMap<NodeId, SocketAddr>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::cluster_file::Founding;
    use crate::cluster::placement::Placement;
    use std::collections::BTreeSet;
    use std::path::Path;

    const OWN: NodeId = NodeId(1);

    fn founded(directory: &Path, nodes: u64) -> ClusterFile {
        let ids: BTreeSet<NodeId> = (1..=nodes).map(NodeId).collect();
        let founding = Founding {
            nodes: ids
                .iter()
                .map(|id| (*id, format!("node-{}:7400", id.0)))
                .collect(),
            placement: Placement::of_new_cluster(&ids, &[]),
        };
        let cluster_file = ClusterFile::open(directory, OWN).unwrap();
        cluster_file.found(&founding).unwrap();
        cluster_file
    }

    fn accepts(unknown_nodes: &UnknownNodes, cluster_file: &ClusterFile) -> bool {
        unknown_nodes.record(NodeId(4), ([127, 0, 0, 1], 7400).into());
        !unknown_nodes.take_accepted(OWN, cluster_file).is_empty()
    }

    #[test]
    fn an_unknown_node_is_accepted_only_while_the_meta_group_is_out_of_reach() {
        let directory = tempfile::tempdir().unwrap();
        let cluster_file = founded(directory.path(), 3);
        let unknown_nodes = UnknownNodes::default();
        assert!(accepts(&unknown_nodes, &cluster_file));
        unknown_nodes.set_list_current(true);
        assert!(!accepts(&unknown_nodes, &cluster_file));
        unknown_nodes.set_list_current(false);
        assert!(accepts(&unknown_nodes, &cluster_file));
    }

    #[test]
    fn a_sole_founder_and_a_recovered_node_accept_no_unknown_node() {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let alone = founded(directories[0].path(), 1);
        assert!(!accepts(&UnknownNodes::default(), &alone));
        let recovered = founded(directories[1].path(), 3);
        recovered.declare_lost(&BTreeSet::from([2])).unwrap();
        assert!(!accepts(&UnknownNodes::default(), &recovered));
    }
}
