//! Logs the current step of a startup or shutdown that takes longer than usual. Also reports a slow
//! startup to the service manager.

use multiraft::NodeId;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

/// The delay before the first progress line, and the interval between lines.
const PAUSE: Duration = Duration::from_secs(2);

/// A guard that logs the current step periodically until it is dropped.
pub(super) struct Progress(Sender<&'static str>);

impl Progress {
    /// Starts logging progress, beginning with `step`. `what` is "starting" or "stopping".
    pub(super) fn begin(node: NodeId, what: &'static str, step: &'static str) -> Progress {
        let (steps, told) = channel();
        let tell = move |step, took: Duration| {
            tracing::info!(node = node.0, seconds = took.as_secs(), "still {what}: {step}");
            if what == "starting" {
                super::service_manager::still_starting(step);
            }
        };
        let thread = std::thread::Builder::new().name("progress".to_owned());
        // If the thread cannot be spawned, continue without progress lines.
        let _ = thread.spawn(move || follow(step, &told, PAUSE, tell));
        Progress(steps)
    }

    /// Sets the step that the following progress lines report.
    pub(super) fn step(&self, step: &'static str) {
        let _ = self.0.send(step); // fails if the thread could not be spawned
    }
}

fn follow(
    mut step: &'static str,
    steps: &Receiver<&'static str>,
    pause: Duration,
    mut tell: impl FnMut(&'static str, Duration),
) {
    let begun = Instant::now();
    let mut next = begun + pause;
    loop {
        match steps.recv_timeout(next.saturating_duration_since(Instant::now())) {
            Ok(another) => step = another,
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                tell(step, begun.elapsed());
                next = Instant::now() + pause;
            }
        }
    }
}

#[test]
fn a_slow_step_is_reported_and_nothing_after_the_end() {
    let (steps, taken) = channel();
    steps.send("second").unwrap();
    let mut steps = Some(steps);
    let mut told = Vec::new();
    follow("first", &taken, Duration::from_millis(1), |step, _| {
        told.push(step);
        steps = None;
    });
    assert_eq!(told, ["second"]);
}
