//! Builds the cluster's state from the meta group's records and from the usage that the nodes report.

use crate::clients::ClientFacts;
use crate::cluster_state::{ClusterState, Health, NO_ANSWER, Node, Range};
use crate::usage::{AverageUsage, Usage};
use crate::words::counted;
use flotilla_meta::{KnownRange, Placement};
use multiraft::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// Builds a cluster state from `nodes` and the meta group's records. Call [`add_usage`] to add the size and
/// load of the ranges.
pub fn compose(
    nodes: BTreeMap<u64, Node>,
    meta: Option<&KnownRange>,
    map: &[KnownRange],
    placement: Placement,
) -> ClusterState {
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
    ClusterState {
        hold: hold(&nodes, &ranges),
        nodes,
        ranges,
        running: placement.running,
        settings: placement.settings,
        ..ClusterState::default()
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

/// Returns the reason to suspend all moves, or an empty string if a majority of the nodes is live. A node
/// that reaches only a minority may itself be cut off, or may have just started. Unreachable nodes without
/// replicas do not count, because over the years they would become the majority.
pub(crate) fn hold(nodes: &BTreeMap<u64, Node>, ranges: &BTreeMap<u64, Range>) -> String {
    let homes: BTreeSet<&u64> = ranges.values().flat_map(|range| &range.homes).collect();
    let serving = nodes.iter().filter(|(_, node)| node.state.serves());
    let serving = serving.filter(|(id, node)| node.health == Health::Live || homes.contains(id));
    let (live, all) = serving.fold((0, 0), |(live, all), (_, node)| {
        (live + usize::from(node.health == Health::Live), all + 1)
    });
    if live * 2 > all {
        String::new()
    } else if all == 0 {
        "no node has joined the cluster yet".to_owned()
    } else {
        format!(
            "only {live} of {} responded recently, but a majority is required",
            counted(all, "node")
        )
    }
}

/// Adds the nodes' usage reports to `cluster_state`, and updates the moving averages in `usual`.
pub fn add_usage(
    cluster_state: &mut ClusterState,
    usual: &mut BTreeMap<u64, AverageUsage>,
    told: Vec<(NodeId, Usage)>,
    now: Instant,
) {
    let mut client_reports = BTreeMap::new();
    for (node, usage) in told {
        client_reports.extend(usage.clients.map(|report| (node.0, report)));
        cluster_state.held.insert(node.0, usage.replicas);
        cluster_state.border_waits.extend(usage.border_waits);
        for used in usage.led {
            usual.entry(used.range).or_default().follow(used, now);
        }
        for id in usage.barred {
            cluster_state
                .ranges
                .entry(id)
                .and_modify(|range| range.barred.push(node.0));
        }
        for (id, moves) in usage.moves {
            cluster_state
                .ranges
                .entry(id)
                .and_modify(|range| range.moves += moves);
        }
    }
    let nodes = cluster_state.nodes.iter();
    let live = nodes.filter(|(_, node)| node.health == Health::Live && node.state.serves());
    let leader_of = |range: u64| cluster_state.ranges.get(&range)?.leader;
    cluster_state.clients = ClientFacts::of(&client_reports, live.map(|(id, _)| *id), leader_of);
    usual.retain(|id, _| cluster_state.ranges.contains_key(id));
    for (id, range) in &mut cluster_state.ranges {
        if let Some(AverageUsage { used, .. }) = usual.get(id) {
            range.bytes = used.bytes;
            range.requests = used.requests;
            range.learners.clone_from(&used.learners);
        }
        range.learners.retain(|home| range.homes.contains(home));
        range.barred.retain(|home| range.homes.contains(home));
    }
}

/// Marks nodes as unfit if their link is up but they did not report their usage, so that they get no leaders
/// or replicas. A node that was just killed leads nothing, so it would otherwise look like the best target.
pub fn mark_unresponsive(cluster_state: &mut ClusterState) {
    for (id, node) in &mut cluster_state.nodes {
        if node.health == Health::Live && node.is_fit_for_replicas() && !cluster_state.held.contains_key(id) {
            node.unfit = NO_ANSWER.to_owned();
        }
    }
}
