//! The deterministic simulator: production workers on simulated disks, clocks and links, in one thread, from
//! one seed.
//!
//! A run has three phases:
//!
//! 1. Faults are injected, and no property may fail.
//! 2. A random set of nodes that holds a quorum of every group heals, and must serve requests. The other
//!    nodes stay down or cut off.
//! 3. Everything heals, and the cluster must serve requests and agree.
//!
//! With some seeds, the workers run the product's state machine over store-redb on an in-memory disk. Their
//! ranges split, and requests are routed as in the product. In some of these runs the cluster also places its
//! replicas automatically, while an operator sends admin requests and a node fails permanently, and some have
//! transactions across ranges, with or without feeds and cuts. The other seeds use faster models of the state machine and the store.
//!
//! The simulator does not cover threads and QUIC, which have their own tests.
//!
//! ```text
//! clients --requests--> (routing -->) inbox -> Worker::turn -> frames -> network -> inbox of another node
//!                                    |-> batches -> disk (sync) -> waiting frames, completions -> inbox
//!                                    |-> snapshots -> streams -> staging of another node -> its inbox
//! checkers watch every arrow, every disk and every replica after every turn
//! ```

mod absence;
mod bandwidth;
mod bugs;
mod check;
mod clients;
mod clock;
mod confirmed_reads;
mod disk;
mod disks;
mod faults;
mod hazards;
mod keys;
mod leased_reads;
mod machine;
mod members;
mod merges;
mod meta_client;
mod network;
mod node;
mod node_faults;
mod node_leases;
mod options;
mod orders;
mod panics;
mod past;
mod placement_driver;
mod placing;
mod product;
mod progress;
mod report;
mod routing;
mod rules;
mod schedule;
mod spans;
mod splits;
mod streams;
mod traffic;
mod transactions;
mod transcript;
mod trouble;
mod turnover;
mod verdicts;
mod world;
mod wrong_clocks;

pub use bugs::Bug;
pub use check::Violation;
pub use options::{DiskKind, Options};
pub use report::{Report, Totals};

/// The settings of a run, other than its seed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Whether to record every event.
    pub transcript: bool,
    /// The bug to seed, if any.
    pub bug: Option<Bug>,
    /// The bug whose faults and workload the run has, without the bug itself. It is ignored if `bug` is set.
    pub faults_of: Option<Bug>,
    /// Whether to run without faults.
    pub calm: bool,
    /// The kind of disk. With `None`, the seed decides.
    pub disk: Option<DiskKind>,
    /// Whether to disable splits and merges, regardless of the seed.
    pub unsplit: bool,
    /// Whether the cluster places its replicas automatically. With `None`, the seed decides.
    pub placed: Option<bool>,
    /// Whether clients run transactions across ranges. With `None`, the seed decides.
    pub transactions: Option<bool>,
    /// Whether clients follow a feed and take cuts, which implies transactions. With `None`, the seed decides.
    pub feeds: Option<bool>,
    /// The name of one invariant of transactions. Violations of their other invariants are then ignored, which
    /// shows what this one finds alone.
    pub only: Option<String>,
}

impl Settings {
    /// Returns the bug that the faults are tuned to expose, whether or not it is seeded.
    fn exposed_bug(&self) -> Option<Bug> {
        self.bug.or(self.faults_of)
    }

    /// Returns the kind of disk for the run. `drawn` is the seed's choice, which the settings can override.
    fn disk_kind(&self, drawn: DiskKind) -> DiskKind {
        let bug = self.exposed_bug();
        let is_small = bug.is_some_and(Bug::needs_node_leases);
        let of_bug = bug.and_then(Bug::disk).or(is_small.then_some(DiskKind::Model));
        let needs_product = [self.placed, self.transactions, self.feeds].contains(&Some(true));
        let of_features = needs_product.then_some(DiskKind::NodeFile);
        of_bug.or(of_features).or(self.disk).unwrap_or(drawn)
    }
}

/// Returns the options that a seed determines, as far as `settings` do not override them.
fn draw_options(seed: u64, settings: &Settings) -> Options {
    let bug = settings.exposed_bug();
    let mut options = if settings.calm {
        Options::calm(seed)
    } else {
        Options::draw(seed)
    };
    if settings.unsplit || !bug.is_none_or(Bug::needs_splits) {
        options.splits = None; // unrelated bugs are found sooner without splits
    }
    if settings.unsplit || !bug.is_none_or(Bug::needs_merges) {
        options.merges = None;
    }
    if bug.is_some() {
        options.load.probed = 0; // unrelated bugs are found sooner without probes
    }
    // Unrelated bugs need no node leases.
    if bug.is_none() {
        options.draw_node_leases(seed);
        options.draw_commit_delay(seed);
    }
    options.hazards.provoke(bug);
    if bug == Some(Bug::MergeDropsTombstones) {
        // With much padding and frequent checkpoints, the store merges its newer sorted runs without the old
        // ones, which this bug needs.
        options.load.pad = 800;
        options.disk.sizes.checkpoint_bytes = 500;
    }
    if bug == Some(Bug::ReadOvertakesWriteOfItsKey) {
        // A read can overtake entries if rows soon leave memory, reading them from disk is slow, and a range
        // has several keys.
        options.load.pad = 800;
        options.disk.sizes.checkpoint_bytes = 500;
        options.load.keys = 4;
        options.load.reads = 600;
        options.disk.load_factor = 10;
    }
    if bug == Some(Bug::RelocationDropsWrites) {
        // With three workers, most children of splits start on another worker than their default one.
        let gap = 300 * clock::MS;
        let length = 0;
        options.workers = 3;
        options.load.keys = 4;
        options.splits = Some(options::Recurrence { gap, length });
    }
    options.provoke_stuck(bug);
    options.set_disk_kind(settings.disk_kind(options.disk.kind));
    let is_placed = settings.placed.or(bug.map(Bug::needs_placement));
    options.draw_placement(seed, is_placed.or(settings.calm.then_some(false)));
    match bug {
        Some(bug) if bug.needs_transactions() => options.provoke_transactions(seed, bug),
        Some(bug) if bug.needs_feeds() => options.provoke_feeds(seed, bug),
        Some(bug) if bug.needs_leases() => options.provoke_leased_reads(seed, bug),
        Some(bug) if bug.needs_node_leases() => options.provoke_node_leases(bug),
        Some(Bug::ResumedSnapshotDiffers) => {
            options.network.broken_streams = 200;
            options.raft.kept_bytes_max = 0;
        }
        Some(Bug::ReturningNodeRefusesNewcomers) => options.provoke_turnover(),
        Some(Bug::ConfirmationIgnoresTerm) => options.provoke_confirmed_reads(),
        Some(Bug::SnapshotCrawls) => options.draw_transactions(seed, Some(true)),
        // Unrelated bugs are found sooner without transactions.
        Some(_) if settings.transactions.or(settings.feeds).is_none() => {}
        _ => {
            let for_feeds = settings.feeds.filter(|is_wanted| *is_wanted);
            options.draw_transactions(seed, for_feeds.or(settings.transactions));
            options.draw_feeds(seed, settings.feeds);
        }
    }
    if bug.is_none() && !settings.calm {
        options.draw_sparse_load(seed);
    }
    options.faults_of = bug;
    // Unrelated bugs are found sooner under leases.
    if bug.is_none() && !settings.calm {
        options.draw_confirmed_reads(seed);
    }
    options
}

/// Runs one seed. The same seed and settings always produce the same report.
pub fn run(seed: u64, settings: &Settings) -> Report {
    let options = draw_options(seed, settings);
    leased_reads::begin(settings.bug);
    let mut world = world::World::new(seed, &options, settings.bug, settings.transcript);
    world.checkers.only.clone_from(&settings.only);
    let counts = || {
        options
            .transactions
            .as_ref()
            .map(|_| product::transaction_counts())
    };
    let before = counts();
    let mut run = || panics::catch(|| world.run()).err();
    let panic = match (
        settings.bug.and_then(Bug::of_core),
        settings.bug.and_then(Bug::extra_of_core),
    ) {
        (Some(bug), _) => raft_core::testing::with_bug(bug, run).expect("panics are caught"),
        (_, Some(bug)) => raft_core::testing::with_extra_bug(bug, run).expect("panics are caught"),
        (None, None) => match settings.bug.and_then(Bug::of_store) {
            Some(bug) => store_redb::testing::with_run_bug(bug, run),
            None => run(),
        },
    };
    if let Some((before, after)) = before.zip(counts()) {
        let totals = &mut world.totals;
        [
            totals.lock_waits,
            totals.recovered_commits,
            totals.recovered_aborts,
        ] = std::array::from_fn(|at| after[at] - before[at]);
    }
    world.totals += world.checkers.totals();
    let panic = panic.filter(|_| !world.past.is_excused());
    let violation = panic.or_else(|| world.checkers.found.take());
    let invalid = match violation {
        None => world.totals.shortfall(&options),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faults_of_a_bug_are_those_of_a_run_with_the_bug() {
        for bug in Bug::ALL {
            let with = Settings {
                bug: Some(bug),
                ..Settings::default()
            };
            let without = Settings {
                faults_of: Some(bug),
                ..Settings::default()
            };
            for seed in 1..=20 {
                let options = |settings| format!("{:?}", draw_options(seed, settings));
                assert_eq!(options(&with), options(&without), "seed {seed}");
            }
        }
    }
}
