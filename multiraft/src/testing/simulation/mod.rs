//! A simulator for a program's [`Machine`]. This file draws the faults, `cluster.rs` has the nodes that suffer them, and `referee.rs`
//! compares each with a machine that suffers none.

mod cluster;
mod node;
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
/// Random events in a seed.
const STEPS: usize = 400;

/// Runs a [`Machine`] on three real workers, on this thread and in simulated time, through crashes, cut links, lost frames, checkpoints,
/// cut logs and snapshots. The seed decides everything, so a failure comes again, unless the machine itself is not deterministic.
///
/// After every entry, restart and snapshot, a replica's answer and what the queries find must be those of one undisturbed machine. They
/// are compared encoded, so a `HashMap` in them counts as a difference.
pub struct Simulation<M> {
    program: Program<'static, Adapter<M>>,
}

/// What a [`Simulation`] saw, in all seeds together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Seeds that were run.
    pub seeds: u64,
    /// Commands that were answered.
    pub acknowledged: u64,
    /// Times that a replica was compared with the undisturbed machine.
    pub compared: u64,
    /// Crashes of a node.
    pub crashes: u64,
    /// Restarts that loaded a saved state.
    pub restarts_from_checkpoint: u64,
    /// Snapshots that took the place of a replica's state.
    pub snapshots_installed: u64,
}

impl<M: Machine> Simulation<M> {
    /// `machine` is as for [`Builder::new`](crate::node::Builder::new). `command` makes a command of a number; the numbers of a seed rise
    /// by random steps, to a few thousand. The `queries` together should show the whole state.
    pub fn new(
        machine: impl Fn(GroupId) -> M + Send + Sync + 'static,
        command: impl Fn(u64) -> M::Command + 'static,
        queries: impl IntoIterator<Item = M::Query>,
    ) -> Simulation<M> {
        Simulation {
            program: Program::typed(machine, command, queries),
        }
    }

    /// Runs each seed.
    ///
    /// # Panics
    ///
    /// With the seed and the likely cause: if a replica differs, the machine panics or cannot be saved and loaded, an acknowledged command
    /// is not in the log, or the group does not recover when the faults end. Also if no state was restored, or no snapshot installed.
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
        20..38 => cluster.turn(node),
        38..50 => cluster.deliver(node),
        50..53 => cluster.lose_frames(node),
        53..63 => drop(cluster.disk(node).sync_one()),
        63..73 => cluster.pass(200),
        73..80 => cluster.settle(),
        // A crash may come between the two.
        80..85 => drop(cluster.disk(node).want_checkpoint()),
        85..90 => drop(cluster.disk(node).commit_checkpoint()),
        90..94 => cluster.carry_snapshot(node, true),
        94 => cluster.carry_snapshot(node, false),
        95..97 => cluster.crash(node),
        97 => cluster.cut_off = Some(node),
        _ => cluster.cut_off = None,
    }
}

/// Whatever chance brought, each seed has a snapshot.
fn leave_one_behind<M: Machine>(cluster: &mut Cluster<'_, M>) {
    let behind = cluster.dice.node();
    cluster.cut_off = Some(behind);
    (0..5).for_each(|_| cluster.commit());
    for node in (0..NODES).filter(|node| *node != behind) {
        cluster.checkpoint_and_truncate(node);
    }
    cluster.recover();
}

/// And each node loads a checkpoint, applies what came after it, and goes on.
fn restart_each<M: Machine>(cluster: &mut Cluster<'_, M>) {
    for node in 0..NODES {
        cluster.checkpoint_and_truncate(node);
        (0..3).for_each(|_| cluster.commit());
        cluster.crash(node);
        cluster.recover();
    }
}

/// SplitMix64: neighbouring seeds have nothing in common.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn node(&mut self) -> usize {
        self.below(NODES as u64) as usize
    }
}
