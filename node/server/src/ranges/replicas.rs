//! Reads the status of local replicas.

use multiraft::{Status, host};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The timeout for a worker to report the status of a replica.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits for a replica's status. Returns `None` if there is no replica, or its worker has not responded by
/// `until`.
pub(crate) async fn await_status(
    state: Option<watch::Receiver<host::Metrics>>,
    until: Instant,
) -> Option<Status> {
    let mut state = state?;
    let known = tokio::time::timeout_at(until.into(), state.wait_for(Option::is_some));
    known.await.ok()?.ok()?.clone()
}
