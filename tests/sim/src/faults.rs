//! The fault plan, which decides what breaks next, where and for how long. The world carries the faults out.

use super::clock::{MS, Nanos};
use super::options::{Options, Recurrence};
use flotilla_history::rng::Rng;
use multiraft::NodeId;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Processes exit abruptly, and unsynced writes are lost.
    Crash,
    /// Links stop passing frames.
    Partition,
    /// A process is suspended.
    Pause,
    /// Leadership is transferred. This is a request rather than a fault.
    Transfer,
    /// A group's membership is changed.
    Change,
    /// A range is split.
    Split,
    /// A range is merged into its left neighbour.
    Merge,
    /// An operator sends an admin request to a cluster with automatic placement.
    Operate,
    /// A lane takes no more entries.
    FullLane,
    /// A disk stops responding.
    Hang,
    /// A worker receives a control request that is valid at any time.
    Order,
    /// A node starts on an old copy of its disk.
    TurnBack,
    /// A wall clock is set.
    Step,
    /// A monotonic clock stops for a while.
    Halt,
}

/// All kinds of fault.
pub(super) const ALL: [Fault; 14] = [
    Fault::Crash,
    Fault::Partition,
    Fault::Pause,
    Fault::Transfer,
    Fault::Change,
    Fault::Split,
    Fault::FullLane,
    Fault::Hang,
    Fault::Order,
    Fault::TurnBack,
    Fault::Step,
    Fault::Halt,
    Fault::Merge,
    Fault::Operate,
];

/// The average downtime of a process whose crash the plan did not schedule.
const DOWN: Nanos = 30 * MS;

/// The fault plan, which is drawn at random as the run proceeds.
#[derive(Debug)]
pub(super) struct Plan {
    rng: Rng,
    options: Options,
}

impl Plan {
    pub(super) fn new(rng: Rng, options: &Options) -> Plan {
        Plan {
            rng,
            options: options.clone(),
        }
    }

    fn every(&self, fault: Fault) -> Option<Recurrence> {
        match fault {
            Fault::Crash => self.options.crashes,
            Fault::Partition => self.options.partitions,
            Fault::Pause => self.options.pauses,
            Fault::Transfer => self.options.transfers,
            Fault::Change => self.options.changes,
            Fault::Split => self.options.splits,
            Fault::Merge => self.options.merges,
            Fault::Operate => self.options.placement.as_ref().map(|placement| placement.orders),
            Fault::FullLane => self.options.hazards.full_lanes,
            Fault::Hang => self.options.hazards.hangs,
            Fault::Order => self.options.hazards.orders,
            Fault::TurnBack => self.options.hazards.old_disks,
            Fault::Step => self.options.hazards.steps,
            Fault::Halt => self.options.hazards.halts,
        }
    }

    /// Returns the time until the next fault of this kind, or `None` if the kind is disabled.
    pub(super) fn gap(&mut self, fault: Fault) -> Option<Nanos> {
        self.every(fault).map(|every| self.rng.around(every.gap))
    }

    /// Returns a random duration for a fault of this kind.
    pub(super) fn length(&mut self, fault: Fault) -> Nanos {
        self.every(fault)
            .map_or(DOWN, |every| self.rng.around(every.length))
    }

    /// Decides whether a disk's hang lasts until the faults end.
    pub(super) fn is_lasting(&mut self) -> bool {
        self.rng.chance(self.options.hazards.lasting_hangs)
    }

    /// Returns `true` if messages are never reordered, duplicated or replayed in this run.
    pub(super) fn is_orderly(&self) -> bool {
        let network = &self.options.network;
        !network.reorder && network.late + network.duplicates + network.replays == 0
    }

    /// Returns a random node.
    pub(super) fn node(&mut self) -> NodeId {
        NodeId(self.rng.between(1, self.options.nodes))
    }

    /// Returns the nodes that crash together: one or all.
    pub(super) fn victims(&mut self) -> Vec<NodeId> {
        if self.rng.chance(self.options.blackouts) {
            (1..=self.options.nodes).map(NodeId).collect()
        } else {
            vec![self.node()]
        }
    }

    /// Decides whether some unsynced writes survive this crash.
    pub(super) fn has_survivors(&mut self) -> bool {
        self.rng.chance(self.options.disk.survivors)
    }

    /// Returns the directed links to cut. A partition isolates one node, separates two groups of nodes or
    /// cuts single links, in one direction or both.
    pub(super) fn cuts(&mut self) -> Vec<(NodeId, NodeId)> {
        let camps = match self.rng.below(3) {
            0 => 1 << self.rng.below(self.options.nodes),
            _ => self.rng.next(),
        };
        let single = self.rng.chance(250);
        let one_way = self.rng.chance(self.options.one_way);
        let side = |node: u64| camps >> (node - 1) & 1;
        let mut cuts = Vec::new();
        for from in 1..=self.options.nodes {
            for to in (1..=self.options.nodes).filter(|to| *to != from) {
                let crosses = if single {
                    self.rng.chance(300)
                } else {
                    side(from) != side(to)
                };
                if crosses && !(one_way && side(from) < side(to)) {
                    cuts.push((NodeId(from), NodeId(to)));
                }
            }
        }
        cuts
    }

    /// Decides whether the links of this partition fail one after the other.
    pub(super) fn is_swizzle(&mut self) -> bool {
        self.rng.chance(self.options.swizzles)
    }

    /// Returns the plan's random number generator, for choices that are made elsewhere.
    pub(super) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    /// Returns a random index below `len`.
    pub(super) fn index(&mut self, len: usize) -> usize {
        self.rng.index(len)
    }
}
