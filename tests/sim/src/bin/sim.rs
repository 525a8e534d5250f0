//! `sim`: runs simulator seeds, and reports the first violations with the command that reproduces each.

use clap::Parser;
use flotilla_sim::{Bug, DiskKind, Report, Settings, Totals, run};
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A faster allocator, because allocation takes a sixth of a run's time.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The maximum share of invalid runs, in permille. Above it, the whole test fails.
const INVALID_PERMILLE_MAX: u64 = 80;

/// The maximum number of failures that are shown in full.
const SHOWN_MAX: usize = 10;

/// The setting that a release build needs so that a failed assertion is reported instead of aborting.
const UNWINDING: &str = "CARGO_PROFILE_RELEASE_PANIC=unwind";

/// Simulate a Flotilla cluster deterministically, with one run per seed.
#[derive(Debug, Parser)]
#[command(name = "sim")]
struct Arguments {
    /// Seeds to run, such as `1..500`. Both ends are included.
    #[arg(long, value_parser = parse_seeds, default_value = "1..500", conflicts_with = "seed")]
    seeds: RangeInclusive<u64>,
    /// Run only this seed, and print its options and totals.
    #[arg(long)]
    seed: Option<u64>,
    /// Print every event of the seed given with `--seed`.
    #[arg(long, requires = "seed")]
    transcript: bool,
    /// Number of threads that run seeds in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Run without faults.
    #[arg(long)]
    calm: bool,
    /// Override the seed's choice of storage: `model`, or `file` for store-redb on an in-memory disk.
    #[arg(long, value_parser = parse_disk)]
    disk: Option<DiskKind>,
    /// Disable splits and merges, regardless of the seed.
    #[arg(long)]
    unsplit: bool,
    /// Override the seed's choice of automatic placement: `true` (uses store-redb) or `false`.
    #[arg(long)]
    placed: Option<bool>,
    /// Override the seed's choice of transactions across ranges: `true` (uses store-redb) or `false`.
    #[arg(long)]
    transactions: Option<bool>,
    /// Override the seed's choice of feeds, cuts and restores: `true` (implies transactions) or `false`.
    #[arg(long)]
    feeds: Option<bool>,
    /// Ignore all invariants of transactions except this one, such as `strict serializability`.
    #[arg(long, value_name = "INVARIANT")]
    only: Option<String>,
    /// Seed this bug, to show that the checkers find it.
    #[arg(long, value_parser = Bug::parse)]
    bug: Option<Bug>,
    /// Enable the faults that expose this bug, without the bug itself. Applies to bugs that leave a range or
    /// replica stuck, let a read overtake a write, or concern transactions, feeds or cuts.
    #[arg(long, value_name = "BUG", value_parser = Bug::parse)]
    faults_of: Option<Bug>,
}

fn main() -> ExitCode {
    if cfg!(panic = "abort") {
        eprintln!(
            "this build dies of the first assertion that fails, and its seed with it: build with {UNWINDING}"
        );
    }
    let arguments = Arguments::parse();
    let settings = Settings {
        transcript: arguments.transcript,
        bug: arguments.bug,
        faults_of: arguments.faults_of,
        calm: arguments.calm,
        disk: arguments.disk,
        unsplit: arguments.unsplit,
        placed: arguments.placed,
        transactions: arguments.transactions,
        feeds: arguments.feeds,
        only: arguments.only.clone(),
    };
    match arguments.seed {
        Some(seed) => run_one(seed, &settings),
        None => run_many(&arguments, &settings),
    }
}

fn parse_disk(text: &str) -> Result<DiskKind, String> {
    match text {
        "model" => Ok(DiskKind::Model),
        "file" => Ok(DiskKind::NodeFile),
        _ => Err(format!("`{text}` is no disk; write model or file")),
    }
}

fn parse_seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let form = || format!("`{text}` is no range of seeds; write 1..500");
    let (first, last) = text.split_once("..").ok_or_else(form)?;
    let number = |part: &str| part.trim_start_matches('=').parse::<u64>().map_err(|_| form());
    let (first, last) = (number(first)?, number(last)?);
    if first > last {
        return Err(form());
    }
    Ok(first..=last)
}

fn run_one(seed: u64, settings: &Settings) -> ExitCode {
    let mut report = run(seed, settings);
    println!("seed {seed}: {}", report.options);
    if let Some(text) = report.transcript.take() {
        print!("{text}");
    }
    println!("totals: {}", report.totals);
    println!("hash: {:016x}", report.hash);
    match (&report.violation, &report.invalid) {
        (Some(violation), _) => {
            println!("FAILED: {violation}");
            ExitCode::FAILURE
        }
        (None, Some(why)) => {
            println!("INVALID: {why}");
            ExitCode::SUCCESS
        }
        (None, None) => {
            println!("ok");
            ExitCode::SUCCESS
        }
    }
}

/// The combined results of many runs.
#[derive(Default)]
struct Sum {
    totals: Totals,
    runs: u64,
    failed: Vec<Report>,
    invalid: Vec<(u64, String)>,
}

impl Sum {
    fn add(&mut self, report: Report) {
        self.runs += 1;
        self.totals += report.totals;
        if let Some(why) = &report.invalid {
            self.invalid.push((report.seed, why.clone()));
        }
        if report.violation.is_some() {
            self.failed.push(report);
        }
    }
}

fn run_many(arguments: &Arguments, settings: &Settings) -> ExitCode {
    let began = Instant::now();
    let next = AtomicU64::new(*arguments.seeds.start());
    let sum = Mutex::new(Sum::default());
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed > *arguments.seeds.end() {
                        break;
                    }
                    let report = run(seed, settings);
                    sum.lock().expect("no thread panics while it adds").add(report);
                }
            });
        }
    });
    let mut sum = sum.into_inner().expect("no thread panics while it adds");
    sum.failed.sort_by_key(|report| report.seed);
    sum.invalid.sort();
    let seconds = began.elapsed().as_secs_f64();
    println!(
        "{} seeds in {seconds:.1} s: {:.0} seeds/s",
        sum.runs,
        sum.runs as f64 / seconds
    );
    println!("totals: {}", sum.totals);
    conclude(&sum, arguments)
}

fn conclude(sum: &Sum, arguments: &Arguments) -> ExitCode {
    for report in sum.failed.iter().take(SHOWN_MAX) {
        let violation = report.violation.as_ref().expect("only failures are kept");
        println!("\nFAILED seed {}: {violation}", report.seed);
        println!("  options: {}", report.options);
        println!("  repeat:  {}", command(report.seed, arguments));
    }
    for (seed, why) in sum.invalid.iter().take(SHOWN_MAX) {
        println!("INVALID seed {seed}: {why}");
    }
    let too_few = sum.invalid.len() as u64 * 1000 > sum.runs * INVALID_PERMILLE_MAX;
    println!(
        "{} ok, {} failed, {} invalid{}",
        sum.runs - sum.failed.len() as u64 - sum.invalid.len() as u64,
        sum.failed.len(),
        sum.invalid.len(),
        if too_few {
            ": too many runs prove nothing"
        } else {
            ""
        }
    );
    if sum.failed.is_empty() && !too_few {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn command(seed: u64, arguments: &Arguments) -> String {
    let mut text = format!("cargo run -p flotilla-sim --bin sim -- --seed {seed} --transcript");
    if arguments.calm {
        text += " --calm";
    }
    match arguments.disk {
        Some(DiskKind::Model) => text += " --disk model",
        Some(DiskKind::NodeFile) => text += " --disk file",
        None => {}
    }
    if arguments.unsplit {
        text += " --unsplit";
    }
    if let Some(placed) = arguments.placed {
        text += &format!(" --placed {placed}");
    }
    if let Some(transactions) = arguments.transactions {
        text += &format!(" --transactions {transactions}");
    }
    if let Some(feeds) = arguments.feeds {
        text += &format!(" --feeds {feeds}");
    }
    if let Some(only) = &arguments.only {
        text += &format!(" --only '{only}'");
    }
    if let Some(bug) = arguments.faults_of {
        text += &format!(" --faults-of {bug}");
    }
    if let Some(bug) = arguments.bug {
        text += &format!(" --bug {bug}");
    }
    text
}
