//! Computes the ranges of a new cluster and the placement of their replicas.
//!
//! The computation is pure, so all nodes get the same result from the same options. Later changes of
//! placement are made elsewhere.

use bytes::Bytes;
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::{Birth, EntryId, GroupId, NodeId, ReplicaId};
use std::collections::BTreeSet;

/// The number of replicas of each initial group, if the cluster has that many nodes.
const REPLICAS: usize = 3;
/// The ID of the first data group, which follows the ID of the meta group.
const FIRST_DATA_GROUP: u64 = GroupId::META.0 + 1;

/// The ranges of a cluster and the meta group's descriptor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The descriptor of the meta group, whose key span is empty.
    pub meta: RangeDescriptor,
    /// The data ranges, in key order; they cover the key space.
    pub ranges: Vec<RangeDescriptor>,
}

impl Placement {
    /// Returns the placement of a new cluster. The meta group is on the first three nodes, and range i is on
    /// the three nodes that start at the i-th. Each replica ID equals its node's ID, which holds only for
    /// this initial placement.
    pub fn of_new_cluster(nodes: &BTreeSet<NodeId>, boundaries: &[Bytes]) -> Placement {
        let nodes: Vec<NodeId> = nodes.iter().copied().collect();
        assert!(!nodes.is_empty(), "a cluster has at least one node");
        let mut starts = vec![Bytes::new()];
        starts.extend_from_slice(boundaries);
        let ends = boundaries.iter().cloned().map(Some).chain([None]);
        let spans = starts.into_iter().zip(ends).enumerate();
        Placement {
            meta: descriptor(GroupId::META, (Bytes::new(), Some(Bytes::new())), &nodes, 0),
            ranges: spans
                .map(|(at, span)| descriptor(GroupId(FIRST_DATA_GROUP + at as u64), span, &nodes, at))
                .collect(),
        }
    }

    /// Numbers the replicas of each group from 1. The IDs of later ranges follow the highest initial replica ID, so
    /// they would otherwise have nine digits, like the ID of a founder with `--node-id auto`.
    pub(crate) fn renumber_replicas(&mut self) {
        for range in std::iter::once(&mut self.meta).chain(&mut self.ranges) {
            let ids = (1..).map(ReplicaId);
            range.replicas = ids.zip(range.replicas.values().copied()).collect();
        }
    }

    /// Returns the descriptors of all groups, starting with the meta group.
    pub fn groups(&self) -> impl Iterator<Item = &RangeDescriptor> {
        std::iter::once(&self.meta).chain(&self.ranges)
    }

    /// Returns the parameters for creating the initial replicas on `node`.
    pub fn births(&self, node: NodeId) -> Vec<Birth> {
        let here = |range: &RangeDescriptor| {
            Some(Birth {
                group: range.group,
                replica: range.replica_on(node)?,
                membership: range.membership(),
                base: EntryId::ZERO,
                split: None,
                descriptor: range.encode(),
            })
        };
        self.groups().filter_map(here).collect()
    }
}

/// Builds the descriptor of an initial group. `at` rotates the list of nodes, so that more than three nodes
/// share the ranges evenly.
fn descriptor(group: GroupId, span: (Bytes, Option<Bytes>), nodes: &[NodeId], at: usize) -> RangeDescriptor {
    let turned = nodes.iter().cycle().skip(at % nodes.len());
    let chosen = turned.take(REPLICAS.min(nodes.len()));
    RangeDescriptor {
        group,
        start: span.0,
        end: span.1,
        generation: 1,
        replicas: chosen.map(|&node| (ReplicaId(node.0), node)).collect(),
    }
}

/// Returns the node whose replica campaigns first. The choice spreads the initial leaders evenly.
pub(crate) fn first_candidate(range: &RangeDescriptor) -> NodeId {
    let nodes: Vec<NodeId> = range.replicas.values().copied().collect();
    nodes[usize::try_from(range.group.0).expect("few groups") % nodes.len()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn nodes(count: u64) -> BTreeSet<NodeId> {
        (1..=count).map(NodeId).collect()
    }

    fn keys(keys: &[&'static str]) -> Vec<Bytes> {
        keys.iter()
            .map(|key| Bytes::from_static(key.as_bytes()))
            .collect()
    }

    #[test]
    fn ranges_cover_the_key_space_on_three_nodes_each() {
        let placement = Placement::of_new_cluster(&nodes(3), &keys(&["40", "80"]));
        let groups: Vec<u64> = placement.groups().map(|range| range.group.0).collect();
        assert_eq!(groups, [1, 2, 3, 4]);
        assert!(placement.groups().all(|range| range.replicas.len() == 3));
        assert!(!placement.meta.span().contains(b""));
        assert_eq!(placement.births(NodeId(2)).len(), 4);
        assert_eq!(placement.births(NodeId(2))[0].replica, ReplicaId(2));
    }

    #[test]
    fn more_nodes_share_the_ranges_and_leaders_are_spread() {
        let bounds: Vec<Bytes> = (1..20).map(|i| Bytes::from(format!("{i:02}"))).collect();
        let placement = Placement::of_new_cluster(&nodes(5), &bounds);
        let mut leaders: BTreeMap<NodeId, usize> = BTreeMap::new();
        for range in &placement.ranges {
            assert_eq!(range.replicas.len(), 3);
            *leaders.entry(first_candidate(range)).or_default() += 1;
        }
        assert_eq!(leaders.len(), 5);
        let mut replicas = nodes(5).into_iter().map(|node| placement.births(node).len());
        assert!(replicas.all(|count| (11..=14).contains(&count)));
        let lone = Placement::of_new_cluster(&nodes(1), &[]);
        assert_eq!(lone.ranges[0].replicas.len(), 1);
    }
}
