//! Reads the CPU time and the memory that this process uses.

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};

/// A reading of both CPU time and wall time.
pub struct Mark {
    cpu: Duration,
    at: Instant,
}

impl Mark {
    pub fn now() -> Mark {
        Mark {
            cpu: cpu_time(),
            at: Instant::now(),
        }
    }

    /// Returns the CPU time of all threads and the wall time since the mark, in seconds.
    pub fn elapsed(&self) -> (f64, f64) {
        let now = Mark::now();
        (
            (now.cpu - self.cpu).as_secs_f64(),
            (now.at - self.at).as_secs_f64(),
        )
    }
}

/// Returns the CPU time that all threads of this process have used.
pub fn cpu_time() -> Duration {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    cpu.try_into().expect("CPU time is not negative")
}

/// Returns the size of the resident set in bytes.
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("the benchmark runs on Linux");
    let field = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = field.and_then(|field| field.split_whitespace().next()?.parse::<u64>().ok());
    kib.expect("the status has the size of the resident set") * 1024
}
