//! A deterministic simulator that tests an application's [`Machine`] under faults.
//!
//! This file chooses the faults at random, and `cluster.rs` runs the nodes that they affect. `referee.rs`
//! compares each replica with a reference machine that runs without faults.
//! `node/tests/recovery/simulation.rs` simulates forced removals with the same nodes.

pub(crate) mod cluster;
pub(crate) mod node;
mod referee;
#[cfg(test)]
mod tests;

use super::survival_suite::Program;
use crate::node::{Adapter, Machine};
use crate::types::GroupId;
use cluster::{Cluster, NODES};
use referee::Referee;
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

const GROUP: GroupId = GroupId(1);
/// The number of random events for each seed.
const STEPS: usize = 400;

/// A deterministic fault simulation for a [`Machine`].
///
/// It runs the machine on three real workers, on the current thread and in simulated time. It injects
/// crashes, partitions, lost frames, slow commands, checkpoints, log truncation and snapshots. The seed
/// determines all events, so a failure is reproducible unless the machine itself is not deterministic.
///
/// After every entry, restart and snapshot, each replica's answer and query results must equal those of a
/// reference machine that runs without faults. They are compared in encoded form, so the iteration order of a
/// `HashMap` in them counts as a difference.
pub struct Simulation<M> {
    program: Program<'static, Adapter<M>>,
}

/// Statistics of a [`Simulation`] run, summed over all seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The number of commands that were acknowledged.
    pub acknowledged: u64,
    /// The number of times that a replica was compared with the reference machine.
    pub compared: u64,
    /// The number of node crashes.
    pub crashes: u64,
    /// The number of restarts that loaded a saved state.
    pub restarts_from_checkpoint: u64,
    /// The number of snapshots that replaced a replica's state.
    pub snapshots_installed: u64,
}

impl<M: Machine> Simulation<M> {
    /// Creates a simulation. `machine` creates the initial state, as for
    /// [`Builder::new`](crate::node::Builder::new).
    ///
    /// `command` returns the command for a number. Within one seed, the numbers increase by random steps up
    /// to a few thousand. The `queries` together should reveal the whole state.
    ///
    /// # Panics
    ///
    /// Panics if a query cannot be encoded.
    pub fn new(
        machine: impl Fn(GroupId) -> M + Send + Sync + 'static,
        command: impl Fn(u64) -> M::Command + 'static,
        queries: impl IntoIterator<Item = M::Query>,
    ) -> Simulation<M> {
        Simulation {
            program: Program::typed(machine, command, queries),
        }
    }

    /// Runs the simulation once for each seed, and returns the combined statistics.
    ///
    /// # Panics
    ///
    /// Panics with the seed and the likely cause in these cases:
    ///
    /// * A replica differs from the reference machine.
    /// * The machine panics, or cannot be saved and loaded.
    /// * An acknowledged command is missing from the log.
    /// * The group does not recover after the faults stop.
    ///
    /// It also panics if the whole run restored no checkpoint or installed no snapshot.
    #[track_caller]
    pub fn run(&self, seeds: impl IntoIterator<Item = u64>) -> Counts {
        let mut counts = Counts::default();
        for seed in seeds {
            counts = match catch_unwind(AssertUnwindSafe(|| self.run_seed(seed, counts))) {
                Ok(counts) => counts,
                Err(panic) => {
                    let words = panic.downcast_ref::<String>().map(String::as_str);
                    let words = words.or(panic.downcast_ref::<&str>().copied());
                    panic!("seed {seed}: {}", words.unwrap_or("the machine panicked"));
                }
            };
        }
        assert!(
            counts.restarts_from_checkpoint > 0 && counts.snapshots_installed > 0,
            "a run without a restart from a checkpoint and a snapshot proves nothing: {counts:?}"
        );
        counts
    }

    fn run_seed(&self, seed: u64, before: Counts) -> Counts {
        let referee = RefCell::new(Referee::new(&self.program, before));
        let mut cluster = Cluster::new(&self.program, &referee, Dice(seed));
        (0..STEPS).for_each(|_| step(&mut cluster));
        cluster.recover();
        leave_one_behind(&mut cluster);
        restart_each(&mut cluster);
        let mut referee = referee.borrow_mut();
        referee.find_in_log(&cluster.acknowledged);
        referee.counts.seeds += 1;
        referee.counts
    }
}

impl<M> std::fmt::Debug for Simulation<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Simulation({})", std::any::type_name::<M>())
    }
}

fn step<M: Machine>(cluster: &mut Cluster<'_, M>) {
    let node = cluster.dice.node();
    match cluster.dice.below(100) {
        0..20 => cluster.propose(),
        20..37 => cluster.turn(node),
        37 => cluster.slow_down(node, 700),
        38..50 => cluster.deliver(node),
        50..53 => cluster.lose_frames(node),
        53..63 => drop(cluster.disk(node).sync_one()),
        63..73 => cluster.pass(200),
        73..80 => cluster.settle(),
        // Starting and committing a checkpoint are separate events, so that a crash can happen between them.
        80..85 => drop(cluster.disk(node).want_checkpoint()),
        85..90 => drop(cluster.disk(node).commit_checkpoint()),
        90..94 => cluster.carry_snapshot(node, true),
        94 => cluster.carry_snapshot(node, false),
        95..97 => cluster.crash(node),
        97 => cluster.cut_off = Some(node),
        _ => cluster.cut_off = None,
    }
}

/// Forces a snapshot transfer by partitioning one node while the others truncate their logs. Every seed thus
/// tests a snapshot, regardless of its random events.
fn leave_one_behind<M: Machine>(cluster: &mut Cluster<'_, M>) {
    let behind = cluster.dice.node();
    if cluster.dice.below(2) == 0 {
        // The snapshot then arrives while the node is still applying older entries.
        cluster.slow_down(behind, 2000);
        (0..2).for_each(|_| cluster.commit());
    }
    cluster.cut_off = Some(behind);
    (0..5).for_each(|_| cluster.commit());
    for node in (0..NODES).filter(|node| *node != behind) {
        cluster.checkpoint_and_truncate(node);
    }
    cluster.recover();
}

/// Restarts each node in turn, so that it must load a checkpoint, apply the later entries and continue.
fn restart_each<M: Machine>(cluster: &mut Cluster<'_, M>) {
    for node in 0..NODES {
        cluster.checkpoint_and_truncate(node);
        (0..3).for_each(|_| cluster.commit());
        cluster.crash(node);
        cluster.recover();
    }
}

/// A SplitMix64 random number generator, which gives unrelated sequences for neighbouring seeds.
pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn node(&mut self) -> usize {
        self.below(NODES as u64) as usize
    }
}
