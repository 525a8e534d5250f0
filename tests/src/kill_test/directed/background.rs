//! A client that repeats some commands beside a directed step.
//!
//! It is the rival of the step's own client, or it shows that a node was able to serve requests. A request of the step
//! counts as stuck only if this client has made progress in the same period.

use super::testbed::{RESPONSE_MAX, connect_to};
use super::verdict::Finding;
use crate::cluster::Node;
use redis::{Cmd, RedisResult};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The pause between two commands.
const PAUSE: Duration = Duration::from_millis(1);
/// The number of commands that must succeed during a failed request, so that the load does not explain its failure.
const PROGRESS_MIN: u64 = 30;

/// The number of commands of the background client that have succeeded.
#[derive(Default)]
pub(super) struct Progress(AtomicU64);

impl Progress {
    fn count(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    /// Waits until `more` further commands have succeeded.
    pub(super) fn wait_for(&self, more: u64) -> Result<(), Finding> {
        let goal = self.count() + more;
        let begin = Instant::now();
        while self.count() < goal {
            if begin.elapsed() > RESPONSE_MAX {
                return Err(Finding::Inconclusive("the background client is stuck".into()));
            }
            std::thread::sleep(PAUSE); // pace: Poll the count until `RESPONSE_MAX` expires.
        }
        Ok(())
    }

    /// Returns the response to `request`. A failure is a suspicion, which begins with `complaint`, if the
    /// background client was served meanwhile.
    pub(super) fn expect_served<T>(
        &self,
        complaint: &str,
        request: impl FnOnce() -> RedisResult<T>,
    ) -> Result<T, Finding> {
        let before = self.count();
        request().map_err(|error| match self.count() - before {
            ..PROGRESS_MIN => error.into(),
            count => Finding::Suspicion(format!(
                "{complaint}, while {count} commands of another client succeeded ({error})"
            )),
        })
    }
}

/// Calls `step` while another client sends `commands` to `node` in turn. The first of them have succeeded by then.
pub(super) fn beside(
    node: &Node,
    commands: &[Cmd],
    step: impl FnOnce(&Progress) -> Result<(), Finding>,
) -> Result<(), Finding> {
    let progress = &Progress::default();
    let mut connection = connect_to(node)?;
    std::thread::scope(|scope| {
        // Dropping the sender stops the client, also if the step panics.
        let (_running, stopped) = channel::<()>();
        scope.spawn(move || {
            for command in commands.iter().cycle() {
                let result = command.exec(&mut connection);
                progress.0.fetch_add(u64::from(result.is_ok()), Ordering::SeqCst);
                if stopped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        progress.wait_for(2)?;
        step(progress)
    })
}
