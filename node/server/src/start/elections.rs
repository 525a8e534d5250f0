//! Staggers the elections after a node starts, so that leaders are spread evenly over the nodes.

use crate::cluster::placement::first_candidate;
use crate::start::wiring::Core;
use multiraft::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use transport_quic::Transport;

/// The extra delay before this node campaigns in a group that another node should lead. It applies for
/// `ELECTED` after the node starts.
const LATER: Duration = Duration::from_millis(300);
const ELECTED: Duration = Duration::from_secs(2);

impl Core {
    /// Arranges for each group to elect its preferred first leader.
    ///
    /// In a newly created group, the preferred node campaigns as soon as it is connected to a majority. After
    /// a restart, the group may already have a leader. Normal election timeouts apply then, but the other
    /// nodes wait longer than the preferred one.
    pub(super) fn campaign(&self, id: NodeId) {
        let born = self
            .bootstrap
            .born
            .iter()
            .flatten()
            .copied()
            .collect::<BTreeSet<GroupId>>();
        let mut later = Vec::new();
        for range in &self.bootstrap.here {
            let raft = self.host.raft(range.group);
            match (born.contains(&range.group), first_candidate(range) == id) {
                (true, true) => {
                    let others = range.replicas.values().copied().filter(|&node| node != id);
                    let transport = self.transport.clone();
                    let others = others.collect();
                    self.network.handle().spawn(async move {
                        most_up(transport, others).await;
                        raft.campaign();
                    });
                }
                (false, false) => {
                    raft.delay_campaigns(LATER);
                    later.push(raft);
                }
                _ => {}
            }
        }
        self.network.handle().spawn(async move {
            // pace: Every group normally has a leader after this time, so the campaign delays can then be
            // removed.
            tokio::time::sleep(ELECTED).await;
            later.iter().for_each(|raft| raft.delay_campaigns(Duration::ZERO));
        });
    }
}

/// Waits until this node is connected to enough of `others` to form a majority with them.
async fn most_up(transport: Arc<Transport>, others: Vec<NodeId>) {
    let needed = others.len().div_ceil(2);
    let mut waits = tokio::task::JoinSet::new();
    for node in others {
        let transport = transport.clone();
        waits.spawn(async move { transport.up(node).await });
    }
    for _ in 0..needed {
        waits.join_next().await;
    }
}
