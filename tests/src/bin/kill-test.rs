//! `kill-test`: runs the kill test on real processes for a given time and seed, or checks a saved history
//! again.

use clap::Parser;
use flotilla_history::{Limits, judge};
use flotilla_tests::kill_test::{
    Kind, Plan, kill_children_at_abort, read_history, run, run_directed, run_tenants,
};
use std::path::PathBuf;
use std::process::ExitCode;

/// Kill, freeze and partition the nodes of a real cluster, and check the results that its clients saw.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of the fault phase, in seconds.
    #[arg(long, default_value_t = 300)]
    seconds: u64,
    /// Seed for the workload and the fault schedule. Defaults to a value taken from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Inject only this kind of fault, named as in the report, and skip the directed steps.
    #[arg(long, value_name = "NAME", value_parser = Kind::named)]
    only: Option<Kind>,
    /// Run only the directed steps and the run with tenants, without the random faults.
    #[arg(long, conflicts_with = "only")]
    directed: bool,
    /// Check this history instead of running a test (JSON lines, as saved by a failed run).
    #[arg(long, value_name = "FILE")]
    judge: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(path) = arguments.judge {
        let text = std::fs::read_to_string(&path).expect("the history can be read");
        judge(&read_history(&text), Limits::default()).require();
        println!("linearizable");
        return ExitCode::SUCCESS;
    }
    let clock = || std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let seed = arguments.seed.unwrap_or_else(clock);
    println!("seed {seed}");
    kill_children_at_abort();
    let mut has_failed = false;
    if !arguments.directed {
        let report = run(Plan {
            seed,
            seconds: arguments.seconds,
            only: arguments.only,
        });
        println!("{report}");
        has_failed = report.failure().is_some();
    }
    if arguments.only.is_none() && !has_failed {
        let failures = [run_directed(seed), run_tenants(seed)].concat();
        failures.iter().for_each(|why| println!("FAILED: {why}"));
        has_failed = !failures.is_empty();
    }
    ExitCode::from(u8::from(has_failed))
}
