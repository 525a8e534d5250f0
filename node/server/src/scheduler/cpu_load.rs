//! Measures how close this process is to the limit of its CPU time for leading ranges.
//!
//! That limit is reached if the process uses all its cores, or if one worker or network thread uses a whole core.
//! A busy gateway thread does not count, because another leader would not relieve it. Without `/proc`, the load
//! is 0.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The prefixes of the names of the threads that do a leader's work.
const LEADER_THREADS: [&str; 2] = ["multiraft-", "network-"];
/// The number of cores that the process must use before its threads are examined, which saves an idle node that work.
const EXAMINED_CORES: f64 = 0.5;

/// The CPU times at the last measurement, in clock ticks.
pub(super) struct CpuMeter {
    cores: usize,
    measured: Instant,
    process: u64,
    threads: BTreeMap<PathBuf, u64>,
}

impl CpuMeter {
    pub(super) fn new() -> CpuMeter {
        CpuMeter {
            cores: std::thread::available_parallelism().map_or(1, NonZero::get),
            measured: Instant::now(),
            process: process_ticks(),
            threads: BTreeMap::new(),
        }
    }

    /// Returns the load since the last call, where 1 is the limit.
    pub(super) fn measure(&mut self) -> f64 {
        let ticks_per_core =
            self.measured.elapsed().as_secs_f64() * rustix::param::clock_ticks_per_second() as f64;
        let cores_of = |ticks: u64| ticks as f64 / ticks_per_core.max(1.0);
        let process = process_ticks();
        let used = cores_of(process.saturating_sub(self.process));
        let threads = if used < EXAMINED_CORES {
            BTreeMap::new()
        } else {
            thread_ticks()
        };
        let busiest = threads
            .iter()
            .filter_map(|(thread, ticks)| ticks.checked_sub(*self.threads.get(thread)?))
            .max();
        self.measured = Instant::now();
        self.process = process;
        self.threads = threads;
        cores_of(busiest.unwrap_or(0)).max(used / self.cores as f64)
    }
}

fn process_ticks() -> u64 {
    read_stat(Path::new("/proc/self")).map_or(0, |(_, ticks)| ticks)
}

/// Returns the CPU time of each thread that does a leader's work, by its directory.
fn thread_ticks() -> BTreeMap<PathBuf, u64> {
    let mut threads = BTreeMap::new();
    for entry in std::fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten()
    {
        if let Some((name, ticks)) = read_stat(&entry.path())
            && LEADER_THREADS.iter().any(|prefix| name.starts_with(*prefix))
        {
            threads.insert(entry.path(), ticks);
        }
    }
    threads
}

/// Returns the name and the CPU time of the process or thread that has this directory in `/proc`.
fn read_stat(directory: &Path) -> Option<(String, u64)> {
    let stat = std::fs::read_to_string(directory.join("stat")).ok()?;
    // The name may have spaces and parentheses. The times are the twelfth and thirteenth field after it.
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((name.to_owned(), user + system))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_cpu_time_of_a_worker_is_measured() {
        let mut meter = CpuMeter::new();
        let deadline = Instant::now() + Duration::from_secs(30);
        let work = move || {
            while thread_ticks().values().all(|ticks| *ticks < 5) {
                assert!(Instant::now() < deadline, "the worker was not found");
            }
        };
        let worker = std::thread::Builder::new().name("multiraft-0".to_owned());
        worker.spawn(work).unwrap().join().unwrap();
        assert!(meter.measure() > 0.0);
    }
}
