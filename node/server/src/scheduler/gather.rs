//! Collects the cluster state from which placement is planned.
//!
//! The range map and the running operations come from the meta group, the nodes' health from links and
//! heartbeats, and the load of each range from its leader.

use crate::cluster::heartbeats::Heartbeats;
use crate::cluster::{ANSWER_TIMEOUT, fitness, gossip, live_peers};
use crate::meta_client::MetaClient;
use flotilla_access::Guard;
use flotilla_meta::{Failed, KnownRange, NodeRecord};
use flotilla_placement::admin::manual_leaders;
use flotilla_placement::cluster_state::{ClusterState, Health, Node};
use flotilla_placement::compose::{add_usage, compose, mark_unresponsive};
use flotilla_placement::succession::successors;
use flotilla_placement::tenants::TenantRanges;
use flotilla_placement::usage::{AverageUsage, Usage};
use flotilla_range::time::wall_clock;
use flotilla_router::load::usage::{self, UsageSource};
use futures_util::future::join_all;
use multiraft::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use transport_quic::internal::Transport;

/// Collects the cluster state from the meta group and the other nodes.
pub(crate) struct Gatherer {
    pub(crate) node: NodeId,
    pub(crate) client: MetaClient,
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) usage: UsageSource,
    pub(crate) fitness: Arc<fitness::Fitness>,
    pub(crate) guard: Arc<Guard>,
    /// The time at which this process started. A node that has sent no heartbeat counts as silent since then.
    pub(crate) started: Instant,
    pub(crate) dead_after: Duration,
    /// The option `split.bytes`.
    pub(crate) split_bytes: u64,
    /// The average load of each range over the last minutes. Averaging keeps a range from looking idle when
    /// its leader misses one response.
    pub(crate) usual: Mutex<BTreeMap<u64, AverageUsage>>,
    /// The version and contents of the range map as it was last read.
    pub(crate) map: Mutex<(u64, Arc<Vec<KnownRange>>)>,
}

impl Gatherer {
    /// Collects and returns the current cluster state.
    pub(crate) async fn cluster_state(&self) -> Result<ClusterState, Failed> {
        let client = &self.client;
        let (overview, placement, maintenance) =
            tokio::try_join!(client.overview(0), client.placement(), client.maintenance())?;
        let map = self.map(overview.summary.map_version).await?;
        let mut nodes: BTreeMap<u64, Node> = overview
            .nodes
            .iter()
            .map(|record| (record.member.node.0, self.node_of(record)))
            .collect();
        self.downgrade_dead_to_silent(&mut nodes).await;
        let mut cluster_state = compose(nodes, overview.meta.as_ref(), &map, placement);
        cluster_state.dead_after = self.dead_after.as_secs();
        cluster_state.split_bytes = self.split_bytes;
        let policy = self.guard.policy();
        let ranges = map.iter().map(|known| &known.range.0);
        cluster_state.tenants = TenantRanges::of(ranges, |tenant| policy.has_removed(tenant));
        if !maintenance.is_empty() {
            cluster_state.meta_clock = client.clock().await?;
        }
        cluster_state.set_maintenance(maintenance, |id| self.silence(NodeId(id)).as_secs());
        let told = self.used().await;
        {
            let mut usual = self.usual.lock();
            add_usage(&mut cluster_state, &mut usual, told, Instant::now());
        }
        // The query scans all finished operations, so it is sent only if it can affect the plan.
        if cluster_state.has_leader_apart_from_clients() {
            let transfers = client.manual_transfers().await?;
            cluster_state.clients.manual = manual_leaders(&cluster_state, &transfers, wall_clock());
        }
        mark_unresponsive(&mut cluster_state);
        let last_seen = |node| wall_clock().saturating_sub(self.silence(node).as_millis() as u64);
        cluster_state.successors = successors(&cluster_state, &overview.nodes, last_seen);
        Ok(cluster_state)
    }

    /// Returns the range map. Reads it from the meta group only if `version` differs from the cached one.
    async fn map(&self, version: u64) -> Result<Arc<Vec<KnownRange>>, Failed> {
        let (known, map) = self.map.lock().clone();
        if known == version && version > 0 {
            return Ok(map);
        }
        let map = Arc::new(self.client.map().await?);
        *self.map.lock() = (version, map.clone());
        Ok(map)
    }

    /// Returns the time since the node's last heartbeat, or since the start of this process if there was none.
    fn silence(&self, node: NodeId) -> Duration {
        let last = self.heartbeats.borrow().get(&node).map(|heard| heard.asked);
        last.unwrap_or(self.started).elapsed()
    }

    fn node_of(&self, record: &NodeRecord) -> Node {
        let id = record.member.node;
        let heard = self.heartbeats.borrow().get(&id).copied();
        // The link shows that a node is up sooner than a heartbeat does after a restart.
        let is_linked = || {
            self.transport
                .upgrade()
                .is_some_and(|transport| transport.is_up(id))
        };
        let is_there = id == self.node || is_linked();
        let silent = self.silence(id);
        let health = match silent {
            _ if is_there => Health::Live,
            _ if silent < self.dead_after => Health::Silent(silent.as_secs()),
            _ => Health::Dead,
        };
        let unfit = match heard {
            _ if id == self.node => self.fitness.condition().faults,
            Some(heard) => heard.condition.faults,
            None => 0,
        };
        Node {
            state: record.state,
            health,
            unfit: flotilla_meta::fault::described(unfit),
            labels: record.member.labels.clone(),
        }
    }

    /// Changes a dead node's health to silent if another node still has a link to it, because then only this
    /// node cannot reach it.
    async fn downgrade_dead_to_silent(&self, nodes: &mut BTreeMap<u64, Node>) {
        let dead = |node: &Node| node.health == Health::Dead && node.state.serves();
        let Some(transport) = self.transport.upgrade() else {
            return;
        };
        if !nodes.values().any(dead) {
            return;
        }
        let responses = gossip::ask_all(&transport).await;
        for (id, node) in nodes.iter_mut().filter(|(_, node)| dead(node)) {
            if responses
                .iter()
                .any(|(_, gossip)| gossip.reaches([NodeId(*id)].iter()))
            {
                node.health = Health::Silent(self.dead_after.as_secs());
            }
        }
    }

    async fn used(&self) -> Vec<(NodeId, Usage)> {
        let mut used = vec![(self.node, self.usage.here())];
        if let Some(transport) = &self.transport.upgrade() {
            let call = |peer| async move { Some((peer, usage::ask(transport, peer, ANSWER_TIMEOUT).await?)) };
            let responses = join_all(live_peers(transport).into_iter().map(call)).await;
            used.extend(responses.into_iter().flatten());
        }
        used
    }
}
