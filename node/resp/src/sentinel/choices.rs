//! Derives the nodes that clients should use from the nodes that serve and from the `Assignments`.

use super::assignments::{Assignments, Share};
use super::wire::{Address, Report};
use crate::slots::{BLOCKS, SlotSet};
use crate::standing::Standing;
use multiraft::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A node, and the address at which the asking client reaches it.
pub(crate) type Endpoint<'a> = (NodeId, &'a Address);

/// A node with slots, as cluster clients see it.
pub(crate) struct Shard<'a> {
    pub(crate) master: Endpoint<'a>,
    pub(crate) slots: SlotSet,
    /// Some of the nodes without slots. Clients must know them, in case all masters fail.
    pub(crate) replicas: Vec<Endpoint<'a>>,
}

/// One node's knowledge of where clients belong.
#[derive(Clone, Default)]
pub(crate) struct Choices {
    /// The nodes that can serve clients.
    pub(super) candidates: BTreeMap<NodeId, Report>,
    /// Whether a node of 0.1.3 is running. That release chooses by `hashed` alone, so all nodes must do so.
    pub(super) has_old_node: bool,
    pub(super) assignments: Assignments,
}

impl Choices {
    fn endpoint(&self, node: NodeId, is_tls: bool) -> Option<Endpoint<'_>> {
        let address = self.candidates.get(&node)?.addresses[usize::from(is_tls)].as_ref()?;
        Some((node, address))
    }

    /// Returns the candidates that have a port of the given kind.
    pub(crate) fn all(&self, is_tls: bool) -> impl Iterator<Item = Endpoint<'_>> {
        let nodes = self.candidates.keys();
        nodes.filter_map(move |node| self.endpoint(*node, is_tls))
    }

    /// Returns the ready candidates that have a port of the given kind.
    pub(super) fn ready(&self, is_tls: bool) -> impl Iterator<Item = Endpoint<'_>> {
        self.all(is_tls).filter(|(node, _)| self.is_ready(*node))
    }

    pub(super) fn is_ready(&self, node: NodeId) -> bool {
        let report = self.candidates.get(&node);
        report.is_some_and(|report| report.standing == Standing::Ready)
    }

    /// Returns the node that a new service `name` gets, by rendezvous hashing. The hash must never change, because
    /// nodes of two releases must agree.
    fn hashed(&self, name: &str, is_tls: bool) -> Option<Endpoint<'_>> {
        let weight = |node: NodeId| (self.is_ready(node), xxh3_64_with_seed(name.as_bytes(), node.0));
        self.all(is_tls).max_by_key(|(node, _)| weight(*node))
    }

    /// Returns the node of the service `name`. Returns `None` if no client has asked for it, or if its node has
    /// failed and is not replaced yet.
    pub(crate) fn service(&self, name: &str, is_tls: bool) -> Option<Endpoint<'_>> {
        if self.has_old_node {
            return self.hashed(name, is_tls);
        }
        let node = self.assignments.node_of(Share::of(name))?;
        if !self.candidates.contains_key(&node) {
            return None;
        }
        // The node may lack a port of this kind.
        self.endpoint(node, is_tls).or_else(|| self.hashed(name, is_tls))
    }

    /// Returns `true` if a question about the service `name` would assign a node to it.
    pub(super) fn is_new(&self, name: &str) -> bool {
        !self.has_old_node && self.assignments.node_of(Share::of(name)).is_none()
    }

    /// Records a client's question about the service `name`, and assigns a node to it if it has none.
    pub(crate) fn add_service(&mut self, name: &str, is_tls: bool, now: u64) {
        self.assignments.renew_name(name, now);
        if self.is_new(name)
            && let Some((node, _)) = self.hashed(name, is_tls)
        {
            self.assignments.assign(Share::of(name), node, now);
        }
    }

    /// Assigns each service to the node that its clients use. Called when the last node of 0.1.3 has gone.
    pub(super) fn adopt_services(&mut self, now: u64) {
        let current = |name: &String| {
            let (node, _) = self.hashed(name, false).or_else(|| self.hashed(name, true))?;
            Some((Share::of(name), node))
        };
        let services: BTreeMap<Share, NodeId> = self.assignments.names().filter_map(current).collect();
        for (share, node) in services {
            self.assignments.assign(share, node, now);
        }
    }

    /// Returns the nodes that are listed as the replicas of a service on the node `master`.
    ///
    /// Some clients reject a replica unless its ROLE is `slave`. ROLE names no service, so only a node without
    /// any can reply so. Such nodes are therefore listed alone if there are any.
    pub(crate) fn replicas(&self, master: NodeId, is_tls: bool) -> Vec<Endpoint<'_>> {
        let masters: BTreeSet<NodeId> = self.assignments.all().map(|(_, node)| node).collect();
        let mut others: Vec<Endpoint<'_>> = self.ready(is_tls).filter(|(node, _)| *node != master).collect();
        if others.iter().any(|(node, _)| !masters.contains(node)) {
            others.retain(|(node, _)| !masters.contains(node));
        }
        others
    }

    /// Returns the address that `node` reports as that of its master, or `None` if it reports itself as a master.
    ///
    /// Until a client asks for replicas, all nodes are masters, which clients without Sentinel expect.
    pub(crate) fn master_of(&self, node: NodeId, is_tls: bool) -> Option<&Address> {
        let mut masters = self.assignments.all().map(|(_, master)| master);
        let is_master = self.assignments.all().any(|(_, master)| master == node);
        if is_master || self.has_old_node || !self.assignments.has_replicas {
            return None;
        }
        let (_, address) = masters.find_map(|master| self.endpoint(master, is_tls))?;
        Some(address)
    }

    /// Returns `true` if a cluster client has asked for the slots, so that they have nodes.
    pub(crate) fn has_slots(&self) -> bool {
        self.assignments.node_of(Share::Slots(0)).is_some()
    }

    /// Returns a candidate that does not accept cluster clients, if there is one.
    pub(crate) fn node_without_cluster_mode(&self) -> Option<NodeId> {
        let mut candidates = self.candidates.iter();
        candidates.find_map(|(node, report)| (!report.has_cluster_mode()).then_some(*node))
    }

    /// Divides the slots evenly, unless they have nodes already.
    ///
    /// It does nothing while only some nodes accept cluster clients, because the first node that is restarted with
    /// that option would otherwise get all slots, and keep them.
    pub(super) fn add_slots(&mut self, now: u64) {
        let nodes = self.targets(true);
        if self.has_slots() || nodes.is_empty() || self.node_without_cluster_mode().is_some() {
            return;
        }
        for block in 0..BLOCKS {
            let node = nodes[usize::from(block) * nodes.len() / usize::from(BLOCKS)];
            self.assignments.assign(Share::Slots(block), node, now);
        }
        self.assignments.has_replicas = true;
    }

    /// Returns the nodes with slots, or `None` unless each slot has a node that the client can reach.
    pub(crate) fn shards(&self, is_tls: bool) -> Option<Vec<Shard<'_>>> {
        let slots_by_node = self.assignments.slots();
        let mut shards = Vec::new();
        for (node, slots) in &slots_by_node {
            shards.push(Shard {
                master: self.endpoint(*node, is_tls)?,
                slots: *slots,
                replicas: Vec::new(),
            });
        }
        if shards.is_empty() {
            return None;
        }
        let replicas = self
            .all(is_tls)
            .filter(|(node, _)| !slots_by_node.contains_key(node));
        for (replica, shard) in replicas.zip((0..shards.len()).cycle()) {
            shards[shard].replicas.push(replica);
        }
        Some(shards)
    }

    /// Returns the nodes that may have slots, or services if `is_for_slots` is `false`. These are the ready
    /// candidates, or all candidates if none is ready.
    fn targets(&self, is_for_slots: bool) -> Vec<NodeId> {
        let able = self
            .candidates
            .iter()
            .filter(|(_, report)| !is_for_slots || report.has_cluster_mode());
        let mut nodes: Vec<NodeId> = able.map(|(node, _)| *node).collect();
        if nodes.iter().any(|node| self.is_ready(*node)) {
            nodes.retain(|node| self.is_ready(*node));
        }
        nodes
    }

    /// Moves each share whose node has failed, is stopping or is drained to the node with the fewest shares of its
    /// kind, except for the `spared` ones. Nodes with the same knowledge make the same moves.
    pub(super) fn reassign(&mut self, spared: &BTreeSet<Share>, now: u64) {
        self.reassign_kind(true, spared, now);
        if !self.has_old_node {
            self.reassign_kind(false, spared, now);
        }
    }

    fn reassign_kind(&mut self, is_slots: bool, spared: &BTreeSet<Share>, now: u64) {
        let targets = self.targets(is_slots).into_iter();
        let mut counts: BTreeMap<NodeId, usize> = targets.map(|node| (node, 0)).collect();
        let mut moving = Vec::new();
        for (share, node) in self
            .assignments
            .all()
            .filter(|(share, _)| share.is_slots() == is_slots)
        {
            match counts.get_mut(&node) {
                Some(count) => *count += 1,
                None if spared.contains(&share) => {}
                None => moving.push(share),
            }
        }
        let mut receivers: Vec<NodeId> = Vec::new();
        for _ in &moving {
            if let Some((node, count)) = counts.iter_mut().min_by_key(|(_, count)| **count) {
                *count += 1;
                receivers.push(*node);
            }
        }
        // Each node gets consecutive blocks, because CLUSTER SLOTS repeats a master for each of its ranges.
        receivers.sort_unstable();
        for (share, node) in moving.into_iter().zip(receivers) {
            self.assignments.assign(share, node, now);
        }
    }
}
