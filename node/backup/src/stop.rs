//! The signal that ends a backup early.

use crate::error::{Error, Result};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The time for which [`Stop::guard_with_grace`] lets work continue after the signal.
const GRACE: Duration = Duration::from_secs(5);

/// A request to stop, with its reason. All clones share it.
///
/// A procedure that is stopped in this way still cleans up, which it could not do if its future were dropped.
#[derive(Clone, Debug, Default)]
pub struct Stop(watch::Sender<Option<Error>>);

impl Stop {
    /// Stops all procedures that use this signal. They fail with the first reason that was given.
    pub fn trigger(&self, reason: Error) {
        self.0.send_modify(|first| {
            first.get_or_insert(reason);
        });
    }

    /// Returns the reason as an error if the signal was triggered.
    pub(crate) fn check(&self) -> Result<()> {
        self.0.borrow().clone().map_or(Ok(()), Err)
    }

    /// Runs `work`, and cancels it if the signal is triggered first.
    pub(crate) async fn guard<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        let mut changes = self.0.subscribe();
        loop {
            self.check()?;
            tokio::select! {
                outcome = &mut work => return outcome,
                _ = changes.changed() => {}
            }
        }
    }

    /// Runs `work`, and cancels it only if it is still incomplete [`GRACE`] after the signal. The work
    /// starts even if the signal was already triggered.
    ///
    /// Use this for a short step whose outcome the clean-up must know, such as taking a lock.
    pub(crate) async fn guard_with_grace<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = std::pin::pin!(work);
        tokio::select! {
            outcome = &mut work => outcome,
            stopped = self.guard(std::future::pending()) => timeout(GRACE, work).await.unwrap_or(stopped),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;
    use std::future::pending;
    use tokio::task::yield_now;
    use tokio::time::Instant;

    #[tokio::test]
    async fn work_may_finish_after_the_signal_but_only_within_the_grace_period() {
        let stop = Stop::default();
        let reason = Error::new(ErrorKind::Interrupted, "stopped");
        let short = async {
            stop.trigger(reason.clone());
            // With `Stop::guard`, the work would be cancelled at one of these points.
            for _ in 0..10 {
                yield_now().await;
            }
            Ok(())
        };
        assert_eq!(stop.guard_with_grace(short).await, Ok(()));

        let start = Instant::now();
        assert_eq!(stop.guard_with_grace(pending::<Result<()>>()).await, Err(reason));
        assert!(start.elapsed() >= GRACE);
    }
}
