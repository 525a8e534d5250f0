//! `raft-bench`: measures one Raft implementation once, and prints the result as one line of JSON.
//!
//! Each group has three members in this process. Logs are in memory, the network is a function call, the
//! state machine counts, and commands have eight bytes. `tests/peers/raft.sh` runs the implementations in
//! alternation. This program does not compare the results.

mod bare;
mod drive;
mod memory;
mod openraft09;
mod openraft10;
mod ours;

use clap::{Parser, ValueEnum};
use drive::{Cluster, Plan};
use std::time::Duration;

/// The number of members of each group.
const MEMBERS: usize = 3;
/// The number of entries after which a group's log is truncated. openraft builds a snapshot first.
const ENTRIES_PER_CUT: u64 = 5_000;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum System {
    /// multiraft, through its public handle.
    Ours,
    /// multiraft's workers without host, threads and handles, as the baseline for the handle's cost.
    Bare,
    /// multiraft through its public handle, with a thread per worker instead of a task on the runtime.
    OursThreads,
    Openraft09,
    Openraft10,
    /// openraft 0.10 with `broadcast_submitted_on_append`.
    Openraft10Eager,
}

#[derive(Debug, Parser)]
struct Arguments {
    /// Implementation to measure.
    system: System,
    /// Number of runtime threads that clients and members share. 1 selects a current-thread runtime.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Number of groups, each with three members.
    #[arg(long, default_value_t = 1)]
    groups: usize,
    /// Number of clients, spread over the groups. Each has one request outstanding.
    #[arg(long, default_value_t = 1)]
    writers: usize,
    /// Commands per request.
    #[arg(long, default_value_t = 1)]
    batch: usize,
    /// Seconds to measure, after a warm-up of a fifth of that time.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Seconds to measure the idle cost before the writes start.
    #[arg(long, default_value_t = 0.0)]
    idle: f64,
    /// Heartbeat interval in milliseconds. Election timeouts are 20 to 40 times as long.
    #[arg(long, default_value_t = 50)]
    heartbeat: u64,
}

fn main() {
    let arguments = Arguments::parse();
    let plan = Plan {
        groups: arguments.groups,
        writers: arguments.writers,
        batch: arguments.batch,
        seconds: Duration::from_secs_f64(arguments.seconds),
        idle: Duration::from_secs_f64(arguments.idle),
        heartbeat: Duration::from_millis(arguments.heartbeat),
        eager: matches!(arguments.system, System::Openraft10Eager),
        own_threads: matches!(arguments.system, System::OursThreads),
    };
    match arguments.system {
        System::Ours | System::OursThreads => measure::<ours::Nodes>(arguments.threads, plan),
        System::Bare => println!("{}", bare::measure(&plan)),
        System::Openraft09 => measure::<openraft09::Nodes>(arguments.threads, plan),
        System::Openraft10 | System::Openraft10Eager => measure::<openraft10::Nodes>(arguments.threads, plan),
    }
}

/// Runs the measurement, prints it and exits at once, to avoid waiting for a thousand groups to shut down.
fn measure<C: Cluster>(threads: usize, plan: Plan) {
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    if threads > 1 {
        builder.worker_threads(threads);
    }
    let runtime = builder.enable_all().build().expect("a runtime");
    let line = runtime.block_on(async move {
        // Spawn the measurement, so that it runs on one of the runtime's worker threads if there are any.
        let driven = tokio::spawn(drive::measure::<C>(plan));
        driven.await.expect("the driver does not panic")
    });
    println!("{line}");
    std::process::exit(0);
}
