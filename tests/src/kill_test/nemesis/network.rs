//! The network between the nodes, including those that joined later.
//!
//! The initial nodes reach each other through a proxy for each pair. A node that joins later uses one
//! advertised address for each node, which belongs to a proxy in front of that node (its gate). So a cut
//! between such a node and another one may separate more nodes than that pair, but never fewer.

use crate::cluster::{Links, Node};
use crate::proxy::{Direction, Faults, Proxy};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The proxy in front of each node, by index, for traffic with nodes that joined later.
#[derive(Debug, Default)]
pub(in crate::kill_test) struct Gates(RefCell<Vec<Proxy>>);

impl Gates {
    /// Starts a gate for the node, and makes the node advertise it. Call this once for each node, in order.
    pub(in crate::kill_test) fn equip(&self, node: &mut Node, seed: u64) {
        let upstream = ([127, 0, 0, 1], node.quic_port).into();
        let gate = Proxy::start(upstream, seed.wrapping_add(u64::from(node.quic_port)));
        node.add_flags(&["--advertise", &gate.address().to_string()]);
        self.0.borrow_mut().push(gate);
    }
}

/// All proxies between the nodes of the cluster.
pub(super) struct Network {
    links: Links,
    gates: Vec<Proxy>,
    /// The indexes of the nodes that joined later.
    joined: BTreeSet<usize>,
}

impl Network {
    pub(super) fn new(links: Links, gates: Gates) -> Network {
        Network {
            links,
            gates: gates.0.into_inner(),
            joined: BTreeSet::new(),
        }
    }

    /// Returns the address of the gate of the node at index `at`.
    pub(super) fn gate(&self, at: usize) -> String {
        self.gates[at].address().to_string()
    }

    /// Records that the node at index `at` is one that joined later.
    pub(super) fn joins(&mut self, at: usize) {
        self.joined.insert(at);
    }

    /// Returns `true` if the node at index `at` joined later, so that its links cannot be cut one by one.
    pub(super) fn has_joined(&self, at: usize) -> bool {
        self.joined.contains(&at)
    }

    /// Applies `faults` to everything that `from` sends to `to` from now on.
    pub(super) fn set(&self, from: usize, to: usize, faults: &Faults) {
        self.links.set(from, to, faults);
        if self.joined.contains(&from) || self.joined.contains(&to) {
            self.gates[to].set(Direction::Up, faults.clone());
            self.gates[from].set(Direction::Down, faults.clone());
        }
    }

    /// Applies `faults` to all links in both directions.
    pub(super) fn set_all(&self, faults: &Faults) {
        self.links.set_all(faults);
        self.gates.iter().for_each(|gate| gate.set_both(faults.clone()));
    }

    /// Removes all faults.
    pub(super) fn heal(&self) {
        self.links.heal();
        self.gates.iter().for_each(Proxy::heal);
    }

    /// Returns the total number of packets that were lost, cut or delayed.
    pub(super) fn affected_packets(&self) -> u64 {
        let harmed = |gate: &Proxy| {
            let counts = gate.counts();
            let tallies = Direction::BOTH.map(|direction| {
                let tally = counts.of(direction);
                tally.lost + tally.cut + tally.delayed + tally.duplicated + tally.reordered
            });
            tallies.iter().sum::<u64>()
        };
        self.links.affected_packets() + self.gates.iter().map(harmed).sum::<u64>()
    }
}
