//! `sim`: runs simulator seeds, and reports the first violations with the command that reproduces each.

use clap::Parser;
use flotilla_sim::{Bug, DiskKind, Report, Settings, Totals, run};
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

/// A faster allocator, because allocation takes a sixth of a run's time.
#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The maximum share of invalid runs, in permille. Above it, the whole test fails.
const INVALID_PERMILLE_MAX: u64 = 80;

/// A search with too many invalid runs continues up to this multiple of its seeds, because a small sample
/// can exceed the maximum share by chance.
const SAMPLE_FACTOR_MAX: u64 = 4;

/// The maximum number of failures that are shown in full.
const SHOWN_MAX: usize = 10;

/// The setting that a release build needs so that a failed assertion is reported instead of aborting.
const UNWINDING: &str = "CARGO_PROFILE_RELEASE_PANIC=unwind";

/// Simulate a Flotilla cluster deterministically, with one run per seed.
#[derive(Debug, Parser)]
#[command(name = "sim")]
struct Arguments {
    /// Seeds to run, such as `1..500`. Both ends are included. Unless other flags choose the faults, half of the
    /// seeds get those of a random bug, as with `--faults-of`. Later seeds follow if too many runs are invalid.
    #[arg(long, value_parser = parse_seeds, default_value = "1..500", conflicts_with = "seed")]
    seeds: RangeInclusive<u64>,
    /// After the last of `--seeds`, continue with later seeds until this many seconds have passed in total.
    #[arg(long, default_value_t = 0, conflicts_with = "seed")]
    seconds: u64,
    /// Run only this seed, and print its options and totals. It gets a bug's faults only with `--faults-of`.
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
    /// Run with the same faults and workload as `--bug`, but without the bug.
    #[arg(long, value_name = "BUG", value_parser = Bug::parse, conflicts_with = "bug")]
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
    let first = number(first)?;
    let last = number(last)?;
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
    /// The number of runs that have started.
    started: u64,
    /// The number of runs that have ended.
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

    fn has_too_many_invalid(&self) -> bool {
        self.invalid.len() as u64 * 1000 > self.runs * INVALID_PERMILLE_MAX
    }

    /// Returns the next seed to run, or `None` if the search is over.
    fn next_seed(&mut self, arguments: &Arguments, began: Instant) -> Option<u64> {
        let first = *arguments.seeds.start();
        let requested = (arguments.seeds.end() - first).saturating_add(1);
        let has_time = began.elapsed().as_secs() < arguments.seconds;
        let needs_larger_sample = self.has_too_many_invalid() && self.started / SAMPLE_FACTOR_MAX < requested;
        let continues = self.failed.is_empty() && (has_time || needs_larger_sample);
        if self.started >= requested && !continues {
            return None;
        }
        let seed = first.wrapping_add(self.started);
        self.started += 1;
        Some(seed)
    }
}

/// Returns the settings for one seed of a search. If no flag chooses the faults, the seed may draw a bug's.
fn settings_of(seed: u64, settings: &Settings) -> Settings {
    if *settings != Settings::default() {
        return settings.clone();
    }
    Settings {
        faults_of: Bug::draw(seed),
        ..Settings::default()
    }
}

fn run_many(arguments: &Arguments, settings: &Settings) -> ExitCode {
    let began = Instant::now();
    let sum = Mutex::new(Sum::default());
    let lock = || sum.lock().expect("no thread panics while it adds");
    let next_seed = || lock().next_seed(arguments, began);
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let report = run(seed, &settings_of(seed, settings));
                    lock().add(report);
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
    conclude(&sum, settings)
}

fn conclude(sum: &Sum, settings: &Settings) -> ExitCode {
    for report in sum.failed.iter().take(SHOWN_MAX) {
        let violation = report.violation.as_ref().expect("only failures are kept");
        println!("\nFAILED seed {}: {violation}", report.seed);
        println!("  options: {}", report.options);
        println!("  repeat:  {} --transcript", command(report.seed, settings));
    }
    for (seed, why) in sum.invalid.iter().take(SHOWN_MAX) {
        println!("INVALID seed {seed}: {why} ({})", command(*seed, settings));
    }
    let too_few = sum.has_too_many_invalid();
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

/// Returns the command that repeats one seed of a search.
fn command(seed: u64, settings: &Settings) -> String {
    let settings = settings_of(seed, settings);
    let mut text = format!("target/debug/sim --seed {seed}");
    if settings.calm {
        text += " --calm";
    }
    match settings.disk {
        Some(DiskKind::Model) => text += " --disk model",
        Some(DiskKind::NodeFile) => text += " --disk file",
        None => {}
    }
    if settings.unsplit {
        text += " --unsplit";
    }
    if let Some(placed) = settings.placed {
        text += &format!(" --placed {placed}");
    }
    if let Some(transactions) = settings.transactions {
        text += &format!(" --transactions {transactions}");
    }
    if let Some(feeds) = settings.feeds {
        text += &format!(" --feeds {feeds}");
    }
    if let Some(only) = &settings.only {
        text += &format!(" --only '{only}'");
    }
    if let Some(bug) = settings.faults_of {
        text += &format!(" --faults-of {bug}");
    }
    if let Some(bug) = settings.bug {
        text += &format!(" --bug {bug}");
    }
    text
}
