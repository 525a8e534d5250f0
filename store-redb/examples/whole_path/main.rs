//! Benchmarks the whole path of a write: the durable append, the apply, and the purge of the log.
//!
//! `throughput` compares the store with a baseline that keeps everything in redb tables. `latency` measures
//! the log's latency with and without a running checkpoint.
//!
//! The workload has 1,000 groups of 1,024 keys, values of 100 bytes, and batches of 256 uniformly random
//! writes. At the end, the state of the store and of the baseline is checked against a model.
//!
//! ```text
//! cargo run --release -p store-redb --example whole_path -- throughput DIRECTORY [ROUNDS] [SECONDS]
//! cargo run --release -p store-redb --example whole_path -- latency DIRECTORY [SECONDS]
//! ```

mod baseline;
mod device;
mod latency;
mod load;
mod node;

use baseline::Baseline;
use device::Device;
use load::{BATCH, Load};
use node::Node;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The result of one measured interval, for either the store or the baseline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slice {
    entries: u64,
    time: Duration,
    /// The bytes that the device wrote in the interval, including those of other processes.
    device_bytes: u64,
}

impl Slice {
    fn rate(&self) -> f64 {
        self.entries as f64 / self.time.as_secs_f64()
    }

    /// Returns the write amplification: device bytes per byte of key and value.
    fn amplification(&self) -> f64 {
        self.device_bytes as f64 / (self.entries as f64 * load::PAIR_BYTES as f64)
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, default: f64| {
        let text = arguments.get(at);
        text.map_or(default, |text| text.parse().expect("a number"))
    };
    let directory = PathBuf::from(arguments.get(1).map_or(".", String::as_str));
    match arguments.first().map(String::as_str) {
        Some("throughput") => throughput(&directory, number(2, 5.0) as usize, number(3, 4.0)),
        Some("latency") => latency::run(&directory, number(2, 12.0)),
        _ => eprintln!(
            "usage: whole_path throughput DIRECTORY [ROUNDS] [SECONDS] | latency DIRECTORY [SECONDS]"
        ),
    }
}

/// Measures the throughput of the baseline and the store in alternating rounds. The store checkpoints its
/// memtables before each round of the baseline, so that its writes do not disturb that round.
fn throughput(directory: &Path, rounds: usize, seconds: f64) {
    let device = Device::of(directory);
    let mut baseline = Baseline::open(&directory.join("whole-path-baseline"));
    eprintln!("the baseline holds {} keys", load::KEYS);
    let mut node = Node::open(&directory.join("whole-path-node"));
    eprintln!(
        "both sides hold {} keys; {rounds} rounds of {seconds} s a side",
        load::KEYS
    );
    let slice = Duration::from_secs_f64(seconds);
    let mut rounds_done = Vec::new();
    for round in 1..=rounds {
        let theirs = baseline.run_for(&device, slice);
        let one = node.run_for(&device, slice, 1);
        let two = node.run_for(&device, slice, 2);
        print_round(round, &theirs, &one, &two);
        rounds_done.push((theirs, one, two));
    }
    let median_of =
        |ratio: fn(&(Slice, Slice, Slice)) -> f64| median(rounds_done.iter().map(ratio).collect());
    println!(
        "medians: all in redb {:.0} entries/s; store, 1 batch outstanding {:.0} ({:.1} times), 2 batches {:.0} \
         ({:.1} times)",
        median_of(|(theirs, ..)| theirs.rate()),
        median_of(|(_, one, _)| one.rate()),
        median_of(|(theirs, one, _)| one.rate() / theirs.rate()),
        median_of(|(.., two)| two.rate()),
        median_of(|(theirs, _, two)| two.rate() / theirs.rate()),
    );
    let longest = node.checkpoints.iter().max().copied().unwrap_or_default();
    println!(
        "{:.0} entries a log write; {} checkpoints, {:.1?} in all, the longest {longest:.1?}; {:.1?} full",
        node.entries_per_commit(),
        node.checkpoints.len(),
        node.checkpoints.iter().sum::<Duration>(),
        node.refused,
    );
    baseline.close();
    node.close();
}

fn print_round(round: usize, theirs: &Slice, one: &Slice, two: &Slice) {
    let show = |slice: &Slice| format!("{:>7.0}/s (wrote {:>5.1}x)", slice.rate(), slice.amplification());
    println!(
        "round {round}: all in redb {}; store {} and {}; ratios {:.1} and {:.1}; batches of {BATCH}",
        show(theirs),
        show(one),
        show(two),
        one.rate() / theirs.rate(),
        two.rate() / theirs.rate(),
    );
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Deletes the file at `path` and its log, if they exist.
pub(crate) fn fresh(path: &Path) {
    let _ = std::fs::remove_file(store_redb::Files::beside(path).log);
    if let Err(error) = std::fs::remove_file(path) {
        assert_eq!(
            error.kind(),
            std::io::ErrorKind::NotFound,
            "{}: {error}",
            path.display()
        );
    }
}

/// Returns batches that write every key once, so that the store and the baseline start from the same state.
pub(crate) fn preload() -> impl Iterator<Item = load::Batch> {
    let mut load = Load::in_order();
    (0..load::KEYS / BATCH as u64).map(move |_| load.next_batch())
}
