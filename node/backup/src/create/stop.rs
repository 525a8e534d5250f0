//! The signal that ends a backup early.

use crate::error::{Error, Result};
use tokio::sync::watch;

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
}
