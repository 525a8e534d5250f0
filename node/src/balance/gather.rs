//! Puts the picture together: the map and what is under way from the meta group, who is there from heartbeats, how much ranges are used
//! from their leaders.

use super::picture::{Health, NO_ANSWER, Node, Picture, Range};
use crate::cluster::heartbeats::Heartbeats;
use crate::cluster::usage::{self, Usage, UsageSource, Usual};
use crate::cluster::{fitness, gossip, live_peers};
use crate::meta::{Failed, KnownRange, MetaClient, NodeRecord, Placement};
use multiraft::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use transport_quic::Transport;

/// Where the picture comes from.
pub(crate) struct Gatherer {
    pub(crate) node: NodeId,
    pub(crate) client: MetaClient,
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) usage: UsageSource,
    pub(crate) fitness: Arc<fitness::Fitness>,
    /// When this process began: who was not heard since is silent for no longer.
    pub(crate) started: Instant,
    pub(crate) dead_after: Duration,
    /// How much ranges are used, as it was told over the last minutes: a leader that does not answer once has not lost its load.
    pub(crate) usual: Mutex<BTreeMap<u64, Usual>>,
    /// The map as it was read last, and its version.
    pub(crate) map: Mutex<(u64, Arc<Vec<KnownRange>>)>,
}

impl Gatherer {
    /// The picture as it is now.
    pub(crate) async fn picture(&self) -> Result<Picture, Failed> {
        let client = &self.client;
        let (overview, placement, maintenance) =
            tokio::try_join!(client.overview(0), client.placement(), client.maintenance())?;
        let map = self.map(overview.summary.map_version).await?;
        let mut nodes: BTreeMap<u64, Node> = overview
            .nodes
            .into_iter()
            .map(|record| (record.member.node.0, self.node_of(record)))
            .collect();
        self.doubt_deaths(&mut nodes).await;
        let mut picture = compose(nodes, overview.meta.as_ref(), &map, placement);
        picture.dead_after = self.dead_after.as_secs();
        if !maintenance.is_empty() {
            picture.meta_clock = client.clock().await?;
        }
        picture.set_maintenance(maintenance, |id| self.silence(NodeId(id)).as_secs());
        let told = self.used().await;
        let mut usual = self.usual.lock().unwrap_or_else(PoisonError::into_inner);
        add_usage(&mut picture, &mut usual, told, Instant::now());
        mark_unresponsive(&mut picture);
        Ok(picture)
    }

    /// The map, which is read only when it has changed.
    async fn map(&self, version: u64) -> Result<Arc<Vec<KnownRange>>, Failed> {
        let (known, map) = self.map.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if known == version && version > 0 {
            return Ok(map);
        }
        let map = Arc::new(self.client.map().await?);
        *self.map.lock().unwrap_or_else(PoisonError::into_inner) = (version, map.clone());
        Ok(map)
    }

    /// Returns the time since the node's last heartbeat, or since the start of this process if there was none.
    fn silence(&self, node: NodeId) -> Duration {
        let last = self.heartbeats.borrow().get(&node).map(|heard| heard.asked);
        last.unwrap_or(self.started).elapsed()
    }

    fn node_of(&self, record: NodeRecord) -> Node {
        let id = record.member.node;
        let heard = self.heartbeats.borrow().get(&id).copied();
        // The link says it sooner than a heartbeat after a restart, and also of an older version, which answers none.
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
            unfit: crate::meta::fault::described(unfit),
            labels: record.member.labels,
        }
    }

    /// Whoever another node still hears is not dead: then only this node does not reach it.
    async fn doubt_deaths(&self, nodes: &mut BTreeMap<u64, Node>) {
        let dead = |node: &Node| node.health == Health::Dead && node.state.serves();
        let Some(transport) = self.transport.upgrade() else {
            return;
        };
        if !nodes.values().any(dead) {
            return;
        }
        for peer in live_peers(&transport) {
            let told = gossip::ask(&transport, peer, u64::MAX).await;
            for (id, node) in nodes.iter_mut().filter(|(_, node)| dead(node)) {
                if told
                    .as_ref()
                    .is_some_and(|told| told.reaches([NodeId(*id)].iter()))
                {
                    node.health = Health::Silent(self.dead_after.as_secs());
                }
            }
        }
    }

    async fn used(&self) -> Vec<(NodeId, Usage)> {
        let mut used = vec![(self.node, self.usage.here())];
        if let Some(transport) = self.transport.upgrade() {
            let asked = live_peers(&transport).into_iter();
            let mut asked: tokio::task::JoinSet<_> = asked
                .map(|peer| {
                    let transport = transport.clone();
                    async move { Some((peer, usage::ask(&transport, peer).await?)) }
                })
                .collect();
            while let Some(Ok(told)) = asked.join_next().await {
                used.extend(told);
            }
        }
        used
    }
}

/// Marks linked nodes that did not report their usage, so that they get no leaders or replicas. A node that
/// was just killed leads nothing, and would otherwise be the first choice.
pub(super) fn mark_unresponsive(picture: &mut Picture) {
    for (id, node) in &mut picture.nodes {
        if node.health == Health::Live && node.unfit.is_empty() && !picture.held.contains_key(id) {
            node.unfit = NO_ANSWER.to_owned();
        }
    }
}

/// Adds what the nodes tell.
pub(super) fn add_usage(
    picture: &mut Picture,
    usual: &mut BTreeMap<u64, Usual>,
    told: Vec<(NodeId, Usage)>,
    now: Instant,
) {
    for (node, usage) in told {
        picture.held.insert(node.0, usage.replicas);
        for used in usage.led {
            usual.entry(used.range).or_default().follow(used, now);
        }
        for id in usage.barred {
            picture
                .ranges
                .entry(id)
                .and_modify(|range| range.barred.push(node.0));
        }
        for (id, moves) in usage.moves {
            picture.ranges.entry(id).and_modify(|range| range.moves += moves);
        }
    }
    usual.retain(|id, _| picture.ranges.contains_key(id));
    for (id, range) in &mut picture.ranges {
        if let Some(Usual { used, .. }) = usual.get(id) {
            (range.bytes, range.requests) = (used.bytes, used.requests);
            range.learners.clone_from(&used.learners);
        }
        range.learners.retain(|home| range.homes.contains(home));
        range.barred.retain(|home| range.homes.contains(home));
    }
}

/// The picture of these nodes, and of what the meta group says. How much ranges are used is not in it yet.
pub fn compose(
    nodes: BTreeMap<u64, Node>,
    meta: Option<&KnownRange>,
    map: &[KnownRange],
    placement: Placement,
) -> Picture {
    let known = meta.into_iter().chain(map);
    let mut ranges: BTreeMap<u64, Range> = known
        .map(|known| (known.range.group.0, range_of(known)))
        .collect();
    for pair in map.windows(2) {
        if pair[0].range.end.as_ref() == Some(&pair[1].range.start)
            && let Some(left) = ranges.get_mut(&pair[0].range.group.0)
        {
            left.next = Some(pair[1].range.group.0);
        }
    }
    Picture {
        hold: hold(&nodes, &ranges),
        nodes,
        ranges,
        running: placement.running,
        settings: placement.settings,
        ..Picture::default()
    }
}

fn range_of(known: &KnownRange) -> Range {
    let mut homes: Vec<u64> = known.range.replicas.values().map(|node| node.0).collect();
    homes.sort_unstable();
    Range {
        generation: known.range.generation,
        homes,
        leader: Some(known.leader.0).filter(|leader| *leader > 0),
        ..Range::default()
    }
}

/// Why nothing may be moved: who hears only a few nodes may be the one who is cut off, or has just begun. Nodes that are gone and
/// have no replica do not count: over the years they would become the most.
pub(super) fn hold(nodes: &BTreeMap<u64, Node>, ranges: &BTreeMap<u64, Range>) -> String {
    let homes: BTreeSet<&u64> = ranges.values().flat_map(|range| &range.homes).collect();
    let serving = nodes.iter().filter(|(_, node)| node.state.serves());
    let serving = serving.filter(|(id, node)| node.health == Health::Live || homes.contains(id));
    let (live, all) = serving.fold((0, 0), |(live, all), (_, node)| {
        (live + usize::from(node.health == Health::Live), all + 1)
    });
    match live * 2 > all {
        true => String::new(),
        false => format!("only {live} of {all} nodes were heard lately, and most must be"),
    }
}
