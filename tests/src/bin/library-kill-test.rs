//! `library-kill-test`: runs the library's kill test on processes of the `kv` example.

use clap::Parser;
use flotilla_tests::library_kill_test::{Plan, run};
use std::path::PathBuf;
use std::process::ExitCode;

/// Kill, freeze and partition nodes of the kv example, change their membership, and check what clients saw.
#[derive(Debug, Parser)]
struct Arguments {
    /// Duration of the fault phase, in seconds. It lasts longer until every kind of fault has happened once.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Seed for the workload and the fault schedule. Defaults to a value taken from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Run this build of the example. Defaults to the `kv` beside this program.
    #[arg(long, value_name = "FILE")]
    kv: Option<PathBuf>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let beside = || {
        std::env::current_exe()
            .expect("a program has a path")
            .with_file_name("kv")
    };
    let kv = arguments.kv.unwrap_or_else(beside);
    let Ok(kv) = kv.canonicalize() else {
        eprintln!("cannot find {}: build it with `tests/run --build`", kv.display());
        return ExitCode::FAILURE;
    };
    let clock = || std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
    let seed = arguments.seed.unwrap_or_else(clock);
    println!("seed {seed}");
    let seconds = arguments.seconds;
    let report = run(&Plan { seed, seconds, kv });
    println!("{report}");
    if report.has_passed() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
