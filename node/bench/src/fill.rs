//! Writes every key once before the measurement, for `--prefill` and for the load phase of a workload.

use super::LocalFuture;
use super::load::progress_bar;
use super::plan::{Plan, Requests};
use super::report::{LoadReport, Timeline};
use super::target::{RequestError, Target};
use flotilla_placement::words::size;
use indicatif::ProgressBar;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::LocalSet;
use tokio::time::sleep;

/// The most writes that the load phase has in flight. Many writes then share each fsync.
const IN_FLIGHT_MAX: u64 = 1024;
/// The load phase has fewer writes in flight if they would exceed this size.
const IN_FLIGHT_BYTES_MAX: u64 = 8 << 20;
/// The pause before the first retry of a write. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);
/// The time for which a write is retried after temporary errors, such as those of an election or an overloaded node.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a write is retried after errors that are unlikely to end.
const SHORT_RETRY_TIMEOUT: Duration = Duration::from_millis(100);
/// The progress bar is updated once for this many keys.
const PROGRESS_KEYS: u64 = 64;
/// The interval between lines of progress, which replace the bar if stderr is not a terminal.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(10);

/// The state that all writers share.
struct Fill {
    target: Rc<Target>,
    plan: Plan,
    start: Instant,
    next: Cell<u64>,
    written: Cell<u64>,
    retries: Cell<u64>,
    timeline: RefCell<Timeline>,
    failed: RefCell<Option<RequestError>>,
    bar: ProgressBar,
    remark: fn(&str),
    last_line: Cell<Instant>,
}

/// The state in which the load phase ended early.
#[derive(Debug)]
pub struct Incomplete {
    /// The number of writes that were acknowledged.
    pub written: u64,
    /// The error that ended the phase, or `None` if Ctrl-C did.
    pub error: Option<RequestError>,
}

/// Writes every key of `plan` once, and returns how long that took. Passes lines of progress to `remark` if
/// there is no terminal for a progress bar.
pub fn fill(
    target: Rc<Target>,
    plan: &Plan,
    remark: fn(&str),
) -> LocalFuture<'_, Result<LoadReport, Incomplete>> {
    Box::pin(write_all(target, plan, remark))
}

async fn write_all(target: Rc<Target>, plan: &Plan, remark: fn(&str)) -> Result<LoadReport, Incomplete> {
    let start = Instant::now();
    let fill = Rc::new(Fill {
        target,
        plan: plan.clone(),
        start,
        next: Cell::new(0),
        written: Cell::new(0),
        retries: Cell::new(0),
        timeline: RefCell::default(),
        failed: RefCell::new(None),
        bar: progress_bar(plan.keys),
        remark,
        last_line: Cell::new(start),
    });
    let writers = match plan.workload {
        Some(_) => (IN_FLIGHT_BYTES_MAX / plan.data_bytes(1)).clamp(1, IN_FLIGHT_MAX) as usize,
        None => plan.clients,
    };
    let tasks = LocalSet::new();
    (0..writers).for_each(|writer| drop(tasks.spawn_local(fill.clone().write(writer))));
    let is_interrupted = tokio::select! {
        () = tasks => false,
        Ok(()) = tokio::signal::ctrl_c() => true,
    };
    fill.bar.finish_and_clear();
    let written = fill.written.get();
    match fill.failed.take() {
        _ if is_interrupted => Err(Incomplete { written, error: None }),
        None => Ok(fill.take_report()),
        error => Err(Incomplete { written, error }),
    }
}

impl Fill {
    async fn write(self: Rc<Self>, writer: usize) {
        let mut requests = Requests::for_fill(&self.plan, writer);
        while self.failed.borrow().is_none() && self.next.get() < self.plan.keys {
            let (key, value) = requests.first(self.next.replace(self.next.get() + 1));
            let sent = Instant::now();
            if let Err(error) = self.put(writer, key, value).await {
                self.failed.borrow_mut().get_or_insert(error);
                return;
            }
            let now = Instant::now();
            self.timeline.borrow_mut().record(now - self.start, now - sent);
            self.written.set(self.written.get() + 1);
            self.show_progress();
        }
    }

    /// Writes one key. Retries after errors, because the write is idempotent.
    async fn put(&self, writer: usize, key: &[u8], value: &[u8]) -> Result<(), RequestError> {
        let mut first_error = None;
        let mut pause = RETRY_PAUSE_MIN;
        while let Err(error) = self.target.put(writer, key, value).await {
            let timeout = match error {
                _ if self.target.is_lost(writer) => {
                    return Err(RequestError::connection_lost());
                }
                RequestError::Denied(_) | RequestError::WrongValue(_) | RequestError::Failed(_) => {
                    SHORT_RETRY_TIMEOUT
                }
                RequestError::Refused(_) | RequestError::Unknown | RequestError::TimedOut => RETRY_TIMEOUT,
            };
            let since = *first_error.get_or_insert_with(Instant::now);
            if since.elapsed() >= timeout || self.failed.borrow().is_some() {
                return Err(error);
            }
            self.retries.set(self.retries.get() + 1);
            // pace: The writer backs off after an error, so that an overloaded node can catch up.
            sleep(pause).await;
            pause = (2 * pause).min(RETRY_PAUSE_MAX);
        }
        Ok(())
    }

    fn show_progress(&self) {
        let written = self.written.get();
        let plan = &self.plan;
        if !written.is_multiple_of(PROGRESS_KEYS) {
            return;
        }
        let text = || {
            let bytes = size(plan.data_bytes(written));
            let rate = written as f64 / self.start.elapsed().as_secs_f64();
            format!(
                "loaded {written} of {} keys ({bytes}), {rate:.0} keys/s",
                plan.keys
            )
        };
        if !self.bar.is_hidden() {
            self.bar.set_position(written);
            self.bar.set_message(text());
        } else if plan.workload.is_some() && self.last_line.get().elapsed() >= PROGRESS_LINE_INTERVAL {
            self.last_line.set(Instant::now());
            (self.remark)(&text());
        }
    }

    fn take_report(&self) -> LoadReport {
        LoadReport {
            keys: self.written.get(),
            bytes: self.plan.data_bytes(self.written.get()),
            elapsed: self.start.elapsed(),
            retries: self.retries.get(),
            timeline: self.timeline.take(),
        }
    }
}
