//! Measures for how long a thread of a node is held.
//!
//! A probe repeats a cheap request that the thread must answer, and reads the thread's CPU time after each answer.
//! The CPU time between two answers is a *hold*. Unlike the time on the clock, it includes neither fsyncs nor the
//! time that the kernel gives to other processes.

use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

/// The time after which a probe stops waiting for an answer, in order to check the limits below.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// The pause between two requests of a probe.
const PAUSE: Duration = Duration::from_millis(2);
/// The CPU time after which a new thread has certainly replaced the name that it inherited.
const NAMING_CPU_MAX: Duration = Duration::from_micros(200);
/// The hold at which the node is killed. It is the default timeout of requests.
const STALL_CPU: Duration = Duration::from_secs(5);
/// The time without an answer at which the node is killed, even if its thread is idle.
const STALL_WAIT: Duration = Duration::from_secs(20);
/// The resident memory at which the node is killed, in KiB.
const MEMORY_KIB_MAX: u64 = 2560 << 10;

/// The longest CPU time of a thread, and the longest time on the clock, between two answers.
#[derive(Clone, Copy, Default)]
pub(super) struct Hold {
    pub(super) cpu: Duration,
    pub(super) wait: Duration,
}

impl Hold {
    pub(super) fn raise(&mut self, other: Hold) {
        self.cpu = self.cpu.max(other.cpu);
        self.wait = self.wait.max(other.wait);
    }
}

/// The handle of a thread that probes. The thread ends when the handle is dropped, or when the node ends.
pub(super) struct Probe {
    requests: Sender<()>,
    holds: Receiver<Result<Hold, String>>,
    failure: Option<String>,
}

impl Probe {
    /// Starts to probe the thread `name` of the process `pid`, which must be a child of this one. `ask` returns
    /// `true` if the thread has answered within `PROBE_TIMEOUT`.
    pub(super) fn start(pid: u32, name: &'static str, ask: impl FnMut() -> bool + Send + 'static) -> Probe {
        let (requests, requested) = mpsc::channel();
        let (results, holds) = mpsc::channel();
        let mut threads = ProbedThreads {
            pid,
            name,
            at_answer: BTreeMap::new(),
            others: BTreeSet::new(),
        };
        std::thread::spawn(move || {
            if let Err(why) = threads.watch(ask, &requested, &results) {
                let _ = results.send(Err(why));
            }
        });
        Probe {
            requests,
            holds,
            failure: None,
        }
    }

    /// Waits for the answer to a new request, and returns the longest hold since the previous call. Fails if the
    /// node has ended or was killed.
    pub(super) fn take(&mut self) -> Result<Hold, String> {
        if let Some(why) = &self.failure {
            return Err(why.clone());
        }
        // If the thread has ended, the channel holds its last result.
        let _ = self.requests.send(());
        let hold = self.holds.recv().expect("the thread reports why it ends");
        hold.inspect_err(|why| self.failure = Some(why.clone()))
    }
}

/// The threads of one name. The gateway has several, because a thread passes its tasks on before it does long work.
struct ProbedThreads {
    pid: u32,
    name: &'static str,
    /// The CPU time of each thread at the latest answer, by its ID.
    at_answer: BTreeMap<u32, Duration>,
    /// The threads that are known to have another name.
    others: BTreeSet<u32>,
}

impl ProbedThreads {
    /// Returns the CPU time of each thread. Fails if there is none, because the node has ended.
    fn cpu_times(&mut self) -> Result<BTreeMap<u32, Duration>, String> {
        let mut times = BTreeMap::new();
        let tasks = std::fs::read_dir(format!("/proc/{}/task", self.pid));
        for folder in tasks.into_iter().flatten().flatten() {
            let task: u32 = folder
                .file_name()
                .to_string_lossy()
                .parse()
                .expect("the ID of a thread");
            if self.others.contains(&task) {
                continue;
            }
            let read = |file: &str| std::fs::read_to_string(folder.path().join(file)).unwrap_or_default();
            let nanoseconds = read("schedstat")
                .split(' ')
                .next()
                .and_then(|field| field.parse().ok());
            let cpu = Duration::from_nanos(nanoseconds.unwrap_or(0));
            if read("comm").trim() == self.name {
                times.insert(task, cpu);
            } else if cpu > NAMING_CPU_MAX {
                self.others.insert(task);
            }
        }
        if times.is_empty() {
            Err(format!("{} has ended", self.name))
        } else {
            Ok(times)
        }
    }

    /// Returns the most CPU time that one of the threads has used since the latest answer.
    fn cpu_since_answer(&self, times: &BTreeMap<u32, Duration>) -> Duration {
        let before = |task: &u32| self.at_answer.get(task).copied().unwrap_or_default();
        let used = times.iter().map(|(task, cpu)| cpu.saturating_sub(before(task)));
        used.max().unwrap_or_default()
    }

    fn watch(
        &mut self,
        mut ask: impl FnMut() -> bool,
        requests: &Receiver<()>,
        results: &Sender<Result<Hold, String>>,
    ) -> Result<(), String> {
        self.at_answer = self.cpu_times()?;
        let mut longest = Hold::default();
        let mut since = Instant::now();
        loop {
            let request = requests.recv_timeout(PAUSE);
            if request == Err(RecvTimeoutError::Disconnected) {
                return Ok(());
            }
            loop {
                let is_answered = ask();
                let times = self.cpu_times()?;
                let cpu = self.cpu_since_answer(&times);
                let wait = since.elapsed();
                longest.raise(Hold { cpu, wait });
                self.enforce_limits(Hold { cpu, wait })?;
                if is_answered {
                    self.at_answer = times;
                    since = Instant::now();
                    break;
                }
            }
            if request.is_ok() {
                let _ = results.send(Ok(std::mem::take(&mut longest)));
            }
        }
    }

    /// Kills the node and fails if it is stalled or uses too much memory.
    fn enforce_limits(&self, Hold { cpu, wait }: Hold) -> Result<(), String> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = resident.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        let why = match kib {
            Some(kib) if kib > MEMORY_KIB_MAX => format!("the node was killed at {} MiB", kib >> 10),
            Some(_) if cpu > STALL_CPU || wait > STALL_WAIT => {
                format!("{} stalled for {wait:.1?}, with {cpu:.1?} of CPU time", self.name)
            }
            _ => return Ok(()),
        };
        let pid = Pid::from_raw(self.pid.cast_signed()).expect("a process ID is positive");
        // The other probe may have killed the node already.
        let _ = kill_process(pid, Signal::KILL);
        Err(why)
    }
}
