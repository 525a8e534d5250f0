//! `crash`: repeatedly simulates power cuts under a store, at every point of its work, and reports the
//! coverage. A failure is printed with the command that reproduces it.

use clap::Parser;
use std::process::ExitCode;
use std::time::Instant;
use store_redb::testing::{AnyBug, Coverage, Failure, prove_seed, prove_seeds};

/// A faster allocator, because the system's takes a fifth of a run's time.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Test the store by recovering crash images and comparing them with a model.
#[derive(Debug, Parser)]
#[command(name = "crash")]
struct Arguments {
    /// Minimum number of images to recover and verify.
    #[arg(long, default_value_t = 100_000, conflicts_with = "seed")]
    images: u64,
    /// First seed. Each seed is a series of restarts with a few hundred images.
    #[arg(long, default_value_t = 1, conflicts_with = "seed")]
    first: u64,
    /// Run only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of threads that run seeds in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Seed this bug, to show that the test finds it.
    #[arg(long, value_parser = AnyBug::parse)]
    bug: Option<AnyBug>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.seed.is_none() {
        // A failed check panics. The panic is caught and reported below.
        std::panic::set_hook(Box::new(|_| {}));
    }
    let started = Instant::now();
    let (coverage, failure) = match arguments.seed {
        Some(seed) => match prove_seed(seed, arguments.bug) {
            Ok(coverage) => (coverage, None),
            Err(failure) => (Coverage::default(), Some(failure)),
        },
        None => prove_seeds(arguments.first, arguments.images, arguments.jobs, arguments.bug),
    };
    let seconds = started.elapsed().as_secs_f64();
    println!("{coverage}");
    println!(
        "{seconds:.1} s, {:.0} images/s",
        coverage.counts.images as f64 / seconds
    );
    report(&arguments, &coverage, failure)
}

fn report(arguments: &Arguments, coverage: &Coverage, failure: Option<Failure>) -> ExitCode {
    if let Some(failure) = failure {
        let bug = arguments.bug.map_or(String::new(), |bug| format!(" --bug {bug}"));
        println!(
            "FAILED: {failure}\nrepeat with: crash --seed {}{bug}",
            failure.seed
        );
        return ExitCode::FAILURE;
    }
    if let Some(why) = coverage.invalid().filter(|_| arguments.seed.is_none()) {
        println!("INVALID: {why}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
