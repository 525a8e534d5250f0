//! The network between the nodes, also those that joined later. The nodes that the cluster began with reach each other through a proxy for
//! each pair. Whoever joins is told, and tells, one address for all: that of a gate before each node. So a cut between it and another node
//! may part more nodes than that pair, never fewer.

use crate::cluster::{Links, Node};
use crate::proxy::{Direction, Faults, Proxy};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// A proxy before each node, by place, for nodes that joined later.
#[derive(Debug, Default)]
pub(in crate::kill_test) struct Gates(RefCell<Vec<Proxy>>);

impl Gates {
    /// Has the node tell whoever joins that it is behind its gate. Once for each node, in their order.
    pub(in crate::kill_test) fn equip(&self, node: &mut Node, seed: u64) {
        let upstream = ([127, 0, 0, 1], node.quic_port).into();
        let gate = Proxy::start(upstream, seed.wrapping_add(u64::from(node.quic_port)));
        node.tell(&["--advertise", &gate.address().to_string()]);
        self.0.borrow_mut().push(gate);
    }
}

/// See the module.
pub(super) struct Network {
    links: Links,
    gates: Vec<Proxy>,
    /// Places of nodes that joined later.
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

    /// Where others reach the node at this place, if they are told so when they join.
    pub(super) fn gate(&self, at: usize) -> String {
        self.gates[at].address().to_string()
    }

    /// Now a node is at this place that has joined.
    pub(super) fn joins(&mut self, at: usize) {
        self.joined.insert(at);
    }

    /// Returns whether the node at this place joined later, so that its links cannot be cut one by one.
    pub(super) fn has_joined(&self, at: usize) -> bool {
        self.joined.contains(&at)
    }

    /// What happens from now on to whatever `from` sends to `to`.
    pub(super) fn set(&self, from: usize, to: usize, faults: &Faults) {
        self.links.set(from, to, faults);
        if self.joined.contains(&from) || self.joined.contains(&to) {
            self.gates[to].set(Direction::Up, faults.clone());
            self.gates[from].set(Direction::Down, faults.clone());
        }
    }

    /// The same for all pairs.
    pub(super) fn set_all(&self, faults: &Faults) {
        self.links.set_all(faults);
        self.gates.iter().for_each(|gate| gate.set_both(faults.clone()));
    }

    /// No faults any more.
    pub(super) fn heal(&self) {
        self.links.heal();
        self.gates.iter().for_each(Proxy::heal);
    }

    /// Packets that met a fault since the beginning: lost, cut or late.
    pub(super) fn harmed(&self) -> u64 {
        let harmed = |gate: &Proxy| {
            let counts = gate.counts();
            let tallies = Direction::BOTH.map(|direction| {
                let tally = counts.of(direction);
                tally.lost + tally.cut + tally.delayed + tally.duplicated + tally.reordered
            });
            tallies.iter().sum::<u64>()
        };
        self.links.harmed() + self.gates.iter().map(harmed).sum::<u64>()
    }
}
