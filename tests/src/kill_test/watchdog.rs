//! A timeout for every step of a run. If a step takes too long, the run fails with a report of what every
//! process was doing. Waits whose failure can be diagnosed more precisely have their own timeouts.

use super::record::Record;
use crate::cluster::threads;
use rustix::process::{Pid, Signal, kill_process};
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The interval at which the watchdog checks the current step.
const TICK: Duration = Duration::from_millis(100);
/// The number of lines shown of each node's log.
const LOG_LINES: usize = 15;

/// Watches one run until dropped.
pub(super) struct Watchdog(Arc<WatchdogState>);

struct WatchdogState {
    step: Mutex<Step>,
    record: Arc<Record>,
}

/// The current step of the run.
struct Step {
    name: &'static str,
    left: Duration,
    /// The folder that holds the node logs and receives the history, once the cluster exists.
    folder: Option<PathBuf>,
    over: bool,
}

impl Watchdog {
    pub(super) fn start(record: Arc<Record>, first: &'static str, at_most: Duration) -> Watchdog {
        let step = Mutex::new(Step {
            name: first,
            left: at_most,
            folder: None,
            over: false,
        });
        let watched = Arc::new(WatchdogState { step, record });
        let watching = Arc::clone(&watched);
        std::thread::spawn(move || watching.watch());
        Watchdog(watched)
    }

    /// Starts the next step, with the timeout `at_most`.
    pub(super) fn enter(&self, name: &'static str, at_most: Duration) {
        let mut step = self.0.lock();
        step.name = name;
        step.left = at_most;
    }

    /// Sets the folder in which the watchdog finds the logs and saves the history.
    pub(super) fn set_folder(&self, folder: &Path) {
        self.0.lock().folder = Some(folder.to_owned());
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.0.lock().over = true;
    }
}

impl WatchdogState {
    fn lock(&self) -> MutexGuard<'_, Step> {
        self.step.lock().expect("nothing panics while it holds this")
    }

    fn watch(&self) {
        loop {
            let before = Instant::now();
            std::thread::sleep(TICK); // pace: The watchdog checks the current step once per `TICK`.
            let mut step = self.lock();
            if step.over {
                return;
            }
            // Cap each tick, because a stall of the whole machine does not mean that the run hangs.
            step.left = step.left.saturating_sub(before.elapsed().min(TICK * 3));
            if step.left.is_zero() {
                self.give_up(&step);
            }
        }
    }

    /// Reports the hang, kills the child processes and exits. The run has failed, because no verdict is
    /// possible.
    fn give_up(&self, step: &Step) -> ! {
        let mut text = format!("FAILED: the run stands still at \"{}\"\n", step.name);
        let own = std::process::id();
        write!(text, "this process, {own}:\n{}", threads::of(own)).expect("writing to a string");
        for child in threads::children() {
            write!(text, "process {child}:\n{}", threads::of(child)).expect("writing to a string");
        }
        if let Some(folder) = &step.folder {
            text.push_str(&log_ends(folder));
            let kept = self.record.write(&folder.join("history.jsonl"));
            writeln!(text, "logs, data, history: {} ({kept:?})", folder.display())
                .expect("writing to a string");
        }
        // Avoid `eprint!`, because a test's output is captured until the test finishes, and this one never
        // will.
        let _ = std::io::stderr().write_all(text.as_bytes());
        kill_children();
        std::process::exit(1)
    }
}

fn kill_children() {
    let children = threads::children().into_iter();
    for child in children.filter_map(|child| Pid::from_raw(i32::try_from(child).ok()?)) {
        let _ = kill_process(child, Signal::KILL); // the child may just have exited
    }
}

/// Makes a panic kill all child processes if it aborts this one. A release build does not unwind, so it never drops
/// its nodes.
pub fn kill_children_at_abort() {
    if cfg!(panic = "abort") {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            kill_children();
        }));
    }
}

/// Returns the last lines of every log in a cluster's folder.
pub(super) fn log_ends(folder: &Path) -> String {
    let mut text = String::new();
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut logs: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.sort();
    for path in logs {
        let log = std::fs::read(&path).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        writeln!(text, "the end of {}:\n{last}", path.display()).expect("writing to a string");
    }
    text
}
