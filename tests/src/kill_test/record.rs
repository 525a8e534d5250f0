//! The state that clients, faults and checks share: one clock, the growing history, and a list of unexpected
//! answers.

use super::throttle::Throttle;
use super::workload::weight;
use flotilla_history::{Ask, Operation, Outcome};
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// If a sleep of `PULSE` takes longer than this, the test process itself was stalled, which is not the
/// cluster's fault.
const PULSE_LATE: Duration = Duration::from_millis(500);
/// The duration of the repeated sleep whose lateness reveals stalls of the test process.
const PULSE: Duration = Duration::from_millis(20);

/// The shared clock, history and failure list of a run.
#[derive(Debug)]
pub(super) struct Record {
    begin: Instant,
    /// The flag that makes the clients stop.
    stop: AtomicBool,
    history: Mutex<History>,
    odd: Mutex<Vec<String>>,
    acknowledged: AtomicU64,
    issued: AtomicU64,
    held_up: AtomicU64,
    pub(super) throttle: Throttle,
}

/// The clients' requests and their outcomes.
#[derive(Debug, Default)]
struct History {
    ended: Vec<Operation>,
    /// The operations in flight.
    open: Vec<Operation>,
}

impl Record {
    pub(super) fn new() -> Record {
        Record {
            begin: Instant::now(),
            stop: AtomicBool::new(false),
            history: Mutex::default(),
            odd: Mutex::default(),
            acknowledged: AtomicU64::new(0),
            issued: AtomicU64::new(0),
            held_up: AtomicU64::new(0),
            throttle: Throttle::new(),
        }
    }

    /// Returns the nanoseconds since the start of the run. The result is never 0.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_nanos()).expect("a run shorter than centuries") + 1
    }

    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Records a request that is about to be sent, and may take effect from now on. Returns the operation to
    /// pass to `add` with its outcome.
    pub(super) fn begin(&self, client: u32, key: u64, ask: Ask) -> Operation {
        let operation = Operation {
            client,
            key,
            called: self.now(),
            ask,
            outcome: Outcome::Unknown,
        };
        self.lock().open.push(operation);
        operation
    }

    /// Records an operation that has completed, or whose outcome will stay unknown.
    pub(super) fn add(&self, operation: Operation) {
        self.issued.fetch_add(weight(&operation), Ordering::Relaxed);
        if matches!(operation.outcome, Outcome::Answered(..)) {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        let mut history = self.lock();
        let begun = Operation {
            outcome: Outcome::Unknown,
            ..operation
        };
        history.open.retain(|open| *open != begun);
        if affects_check(&operation) {
            history.ended.push(operation);
        }
    }

    /// Records an answer that no client should ever get.
    pub(super) fn odd(&self, what: String) {
        let at = Duration::from_nanos(self.now());
        let said = format!("at {:.1} s: {what}", at.as_secs_f64());
        self.odd.lock().expect("no client panics").push(said);
    }

    pub(super) fn odds(&self) -> Vec<String> {
        self.odd.lock().expect("no client panics").clone()
    }

    /// Returns the number of answered operations.
    pub(super) fn answered(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns the number of operations so far, with those of unknown outcome counted several times
    /// (`workload::weight`). The workload uses it to decide when to move on to new keys.
    pub(super) fn issued(&self) -> u64 {
        self.issued.load(Ordering::Relaxed)
    }

    pub(super) fn history(&self) -> Vec<Operation> {
        self.lock().ended.clone()
    }

    /// Returns the whole history of the keys that were used after `since`. It includes operations in flight,
    /// because they may still take effect.
    pub(super) fn history_of_recent(&self, since: u64) -> Vec<Operation> {
        let history = self.lock();
        let open = history.open.iter().filter(|one| affects_check(one));
        let all: Vec<&Operation> = history.ended.iter().chain(open).collect();
        let recent = all.iter().filter(|one| one.called >= since);
        let keys: BTreeSet<u64> = recent.map(|one| one.key).collect();
        let of_keys = all.into_iter().filter(|one| keys.contains(&one.key));
        of_keys.copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no client panics")
    }

    /// Returns the total time in which the test process was stalled, which must not count against the
    /// cluster.
    pub(super) fn held_up(&self) -> Duration {
        Duration::from_nanos(self.held_up.load(Ordering::Relaxed))
    }

    /// Measures stalls of the test process until the run stops.
    pub(super) fn measure_stalls(&self) {
        while !self.is_stopped() {
            let before = Instant::now();
            // pace: This sleep is timed, because a late wakeup reveals a stall of the test process.
            std::thread::sleep(PULSE);
            let late = before.elapsed();
            if late > PULSE_LATE {
                let late = u64::try_from(late.as_nanos()).expect("a run shorter than centuries");
                self.held_up.fetch_add(late, Ordering::Relaxed);
            }
        }
    }

    /// Adapts the clients' pauses to the load of the machine until the run stops.
    pub(super) fn regulate_load(&self) {
        self.throttle.regulate(|| self.is_stopped());
    }

    /// Writes the history to `path`, as one JSON object per line.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let mut out = BufWriter::new(std::fs::File::create(path)?);
        for operation in &self.lock().ended {
            serde_json::to_writer(&mut out, operation)?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }
}

/// Returns `true` if the operation matters to the check. Only a read of unknown outcome does not.
fn affects_check(operation: &Operation) -> bool {
    !(operation.is_unknown() && operation.ask == Ask::Get)
}
