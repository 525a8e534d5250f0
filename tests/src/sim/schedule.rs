//! What will happen when: a queue ordered by true time, and by the order of scheduling where times are equal.

use super::clock::Nanos;
use super::disk::Work;
use super::faults::Fault;
use super::routing::Passing;
use multiraft::wire::Contents;
use multiraft::{NodeId, Outcome};
use slab::Slab;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// One life of a process: what was meant for an earlier one is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) node: NodeId,
    pub(super) worker: usize,
    pub(super) life: u64,
}

/// The closed list of what can happen in the world.
#[derive(Debug)]
pub(super) enum Happening {
    /// A worker's thread gets to run.
    Turn(Place),
    /// A worker's deadline comes.
    Timer(Place),
    /// What takes time on a disk is done.
    Worked(Place, Work),
    /// A frame reaches a node.
    Frame {
        from: NodeId,
        to: NodeId,
        contents: Contents,
    },
    /// A client makes its next request.
    Call { client: usize },
    /// A request reaches a node.
    Arrive { number: u64 },
    /// An answer reaches its client.
    Answer { number: u64, outcome: Outcome },
    /// A client stops waiting.
    GiveUp { number: u64 },
    /// Something breaks.
    Fault(Fault),
    /// A process starts again.
    Restart { node: NodeId },
    /// A node that runs on an old disk gets its own again.
    PutBack { node: NodeId },
    /// All nodes restart with wrong clocks, or compare their clocks afterwards.
    Clocks,
    /// All links pass again.
    Reconnect,
    /// One direction of one link stops passing frames, or passes them again.
    Swizzle { from: NodeId, to: NodeId, is_cut: bool },
    /// A snapshot's stream takes its next step.
    Carry { number: u64 },
    /// A node looks after the requests that it routes.
    Attend { node: NodeId, life: u64 },
    /// A node asks the meta group what is new.
    Visit { node: NodeId, life: u64 },
    /// A node looks where replicas are.
    MultiGet { node: NodeId, life: u64 },
    /// Something that one node asked another travels on.
    Pass { number: u64, what: Passing },
    /// The faults are over, for some.
    Heal,
    /// Is everything back?
    Judge,
}

/// The queue. What is moved about in the heap is small; what will happen lies still beside it.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// When, the how many-th, and its place in `slots`.
    heap: BinaryHeap<Reverse<(Nanos, u64, usize)>>,
    order: u64,
    slots: Slab<Happening>,
}

impl Schedule {
    pub(super) fn push(&mut self, at: Nanos, what: Happening) {
        self.order += 1;
        let slot = self.slots.insert(what);
        self.heap.push(Reverse((at, self.order, slot)));
    }

    pub(super) fn pop(&mut self) -> Option<(Nanos, Happening)> {
        let Reverse((at, _, slot)) = self.heap.pop()?;
        Some((at, self.slots.remove(slot)))
    }
}
