//! `crash`: repeatedly simulates power cuts under a store, at every point of its work, and reports the
//! coverage. A failure is printed with the command that reproduces it.

use clap::Parser;
use std::process::ExitCode;
use std::time::Instant;
use store_redb::testing::{AnyBug, Coverage, Failure, prove_seed, prove_seeds};

/// A faster allocator, because the system's takes a fifth of a run's time.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of images that are verified between two decisions whether to continue.
const ROUND_IMAGES: u64 = 2_000;

/// A proof in which some kind of moment is too rare continues up to this number of images. Rare kinds come in
/// bursts from a few seeds, so a small sample can miss one by chance.
const SAMPLE_IMAGES_MAX: u64 = 60_000;

/// Test the store by recovering crash images and comparing them with a model.
#[derive(Debug, Parser)]
#[command(name = "crash")]
struct Arguments {
    /// Minimum number of images to recover and verify. More follow while some kind of moment is too rare.
    #[arg(long, default_value_t = 100_000, conflicts_with = "seed")]
    images: u64,
    /// After `--images`, continue with later seeds until this many seconds have passed in total.
    #[arg(long, default_value_t = 0, conflicts_with = "seed")]
    seconds: u64,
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
        None => prove_many(&arguments, started),
    };
    let seconds = started.elapsed().as_secs_f64();
    println!("{coverage}");
    println!(
        "{seconds:.1} s, {:.0} images/s",
        coverage.counts.images as f64 / seconds
    );
    report(&arguments, &coverage, failure)
}

/// Runs seeds until one fails, or until the images, the time and the coverage are all sufficient.
fn prove_many(arguments: &Arguments, started: Instant) -> (Coverage, Option<Failure>) {
    let prove = |first, images| prove_seeds(first, images, arguments.jobs.max(1), arguments.bug);
    let (mut total, mut failure) = prove(arguments.first, arguments.images);
    loop {
        let has_time = started.elapsed().as_secs() < arguments.seconds;
        let needs_larger_sample = total.invalid().is_some() && total.counts.images < SAMPLE_IMAGES_MAX;
        if failure.is_some() || !(has_time || needs_larger_sample) {
            return (total, failure);
        }
        // Every seed has at least one life, so this skips all seeds that have run.
        let first = arguments.first.wrapping_add(total.counts.lives);
        let (coverage, found) = prove(first, ROUND_IMAGES);
        total.counts += &coverage.counts;
        total.runs += &coverage.runs;
        failure = found;
    }
}

fn report(arguments: &Arguments, coverage: &Coverage, failure: Option<Failure>) -> ExitCode {
    if let Some(failure) = failure {
        let bug = arguments.bug.map_or(String::new(), |bug| format!(" --bug {bug}"));
        println!(
            "FAILED: {failure}\nrepeat with: target/debug/crash --seed {}{bug}",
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
