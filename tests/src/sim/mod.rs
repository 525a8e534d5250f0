//! The deterministic simulator: production workers on simulated disks, clocks and links, in one thread, from one seed.
//! A run has three phases: faults, under which no property may fail; then a random set of nodes that holds a quorum of
//! every group heals, the others stay down or cut, and the set must serve; then everything heals, and the cluster must
//! serve and agree. The workers of some seeds have the product's state machine over store-redb, on a disk in memory, and
//! their ranges split, and requests find their way as in the product; those of the others have models of both, which are quicker.
//! In some of the former the cluster places its replicas itself, while an operator gives orders and a node dies for good.
//! What the simulator does not contain: threads and QUIC, which have tests of their own.
//!
//! ```text
//! clients --requests--> (routing -->) inbox -> Worker::turn -> frames -> network -> inbox of another node
//!                                     |-> batches -> disk (sync) -> what waited for it, completions -> inbox
//!                                     |-> snapshots -> streams -> staging of another node -> its inbox
//! checkers watch every arrow, every disk and every replica after every turn
//! ```

mod absence;
mod bandwidth;
mod bugs;
mod check;
mod clients;
mod clock;
mod disk;
mod disks;
mod faults;
mod hazards;
mod keys;
mod machine;
mod members;
mod merges;
mod meta_client;
mod network;
mod node;
mod node_faults;
mod options;
mod orders;
mod panics;
mod past;
mod placement_driver;
mod placing;
mod product;
mod progress;
mod report;
mod rng;
mod routing;
mod rules;
mod schedule;
mod splits;
mod streams;
#[cfg(test)]
mod tests;
mod traffic;
mod transcript;
mod trouble;
mod verdicts;
mod world;
mod wrong_clocks;

pub use bugs::Bug;
pub use check::Violation;
pub use options::{DiskKind, Options};
pub use report::{Report, Totals};
pub(crate) use rng::Rng;

/// What a caller may choose besides the seed.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Write down every event.
    pub transcript: bool,
    /// Break something on purpose.
    pub bug: Option<Bug>,
    /// Switch on the faults that expose this bug, without the bug. Only for bugs that leave something stuck, and
    /// for `ReadOvertakesWriteOfItsKey`.
    pub faults_of: Option<Bug>,
    /// Leave the faults out.
    pub calm: bool,
    /// None: the seed decides.
    pub disk: Option<DiskKind>,
    /// No range splits, whatever the seed says.
    pub unsplit: bool,
    /// Whether the cluster places its replicas itself. None: the seed decides.
    pub placed: Option<bool>,
}

impl Settings {
    /// The disks of a run whose seed says `drawn`.
    fn disk_kind(&self, drawn: DiskKind) -> DiskKind {
        let of_bug = self.bug.and_then(Bug::disk);
        let of_placement = (self.placed == Some(true)).then_some(DiskKind::NodeFile);
        of_bug.or(of_placement).or(self.disk).unwrap_or(drawn)
    }
}

/// Runs one seed. Deterministic: same seed and settings, same report.
pub fn run(seed: u64, settings: &Settings) -> Report {
    let mut options = if settings.calm {
        Options::calm(seed)
    } else {
        Options::draw(seed)
    };
    if settings.unsplit || !settings.bug.is_none_or(Bug::needs_splits) {
        options.splits = None; // a bug of something else is found sooner without
    }
    if settings.unsplit || !settings.bug.is_none_or(Bug::needs_merges) {
        options.merges = None;
    }
    options.hazards.provoke(settings.bug);
    if settings.bug == Some(Bug::MergeDropsTombstones) {
        // Seeds with much padding and frequent checkpoints are those in which merges leave old runs alone.
        (options.load.pad, options.disk.sizes.checkpoint_bytes) = (800, 500);
    }
    if settings.bug.or(settings.faults_of) == Some(Bug::ReadOvertakesWriteOfItsKey) {
        // Reads overtake entries where rows soon leave memory, loads are slow, and a range has several keys.
        (options.load.pad, options.disk.sizes.checkpoint_bytes) = (800, 500);
        (options.load.keys, options.load.reads, options.disk.load_factor) = (4, 600, 10);
    }
    options.provoke_stuck(settings.bug.or(settings.faults_of));
    options.lie_on(settings.disk_kind(options.disk.kind));
    let is_placed = settings.bug.map(Bug::needs_placement).or(settings.placed);
    options.draw_placement(seed, is_placed.or(settings.calm.then_some(false)));
    let mut world = world::World::new(seed, &options, settings.bug, settings.transcript);
    let mut run = || panics::catch(|| world.run()).err();
    let panic = match settings.bug.and_then(Bug::of_core) {
        Some(bug) => raft_core::testing::with_bug(bug, run).expect("panics are caught"),
        None if settings.bug == Some(Bug::TimeoutResendsEntries) => {
            raft_core::testing::with_extra_bug(raft_core::testing::ExtraBug::TimeoutResendsEntries, run)
                .expect("panics are caught")
        }
        None => match settings.bug.and_then(Bug::of_store) {
            Some(bug) => store_redb::testing::with_run_bug(bug, run),
            None => run(),
        },
    };
    let panic = panic.filter(|_| !world.past.is_excused());
    let violation = panic.or_else(|| world.checkers.found.take());
    let invalid = match violation {
        None => (world.unfinished.take()).or_else(|| world.totals.shortfall(&options)),
        Some(_) => None,
    };
    Report {
        seed,
        options,
        totals: world.totals,
        violation,
        invalid,
        hash: world.transcript.hash,
        transcript: world.transcript.text.take(),
    }
}
