//! Spreads the leaders over the nodes when a node starts.

use crate::cluster::placement::first_candidate;
use crate::start::wiring::Core;
use multiraft::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use transport_quic::Transport;

/// So much later than others a node campaigns for a group that another one should lead, until so long after its start.
const LATER: Duration = Duration::from_millis(300);
const ELECTED: Duration = Duration::from_secs(2);

impl Core {
    /// Leaders start out spread. A group that begins now is led by the node that should, as soon as that reaches a quorum. After a restart
    /// the group may have a leader, so election timeouts decide, and the others wait longer.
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
                    let (transport, others) = (self.transport.clone(), others.collect());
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
            tokio::time::sleep(ELECTED).await; // pace: all groups are led by then, as a rule
            later.iter().for_each(|raft| raft.delay_campaigns(Duration::ZERO));
        });
    }
}

/// Waits until so many of the other nodes are linked that they and this one are a quorum.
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
