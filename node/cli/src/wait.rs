//! Waits for a condition of the cluster by polling, because the nodes send no events to the command line.

use super::output::Format;
use flotilla_config::exit::Failure;
use std::time::{Duration, Instant};

/// The time for which a command keeps polling while it gets only retryable errors.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Calls `look` every `pause` until it returns a result. Returns `None` if a call ends without one after `limit`.
/// Fails if `look` does, unless a retry soon succeeds.
pub(super) async fn poll<T>(
    pause: Duration,
    limit: Option<Duration>,
    mut look: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Result<Option<T>, Failure> {
    let begun = Instant::now();
    let mut answered = begun;
    loop {
        let outcome = look().await;
        match outcome {
            _ if limit.is_some_and(|limit| begun.elapsed() >= limit) => return outcome,
            Ok(None) => answered = Instant::now(),
            // Retry, because the connected node may be the one that is stopping.
            Err(failure) if failure.is_retryable() && answered.elapsed() < RETRY_TIMEOUT => {}
            _ => return outcome,
        }
        // pace: The condition does not hold yet, so wait before polling again.
        tokio::time::sleep(pause).await;
    }
}

/// Prints the `remark` of one poll unless it equals `shown`, which it then replaces.
pub(super) fn show_change(shown: &mut Option<String>, remark: Option<String>, format: Format) {
    if let Some(text) = remark.as_ref().filter(|_| remark != *shown) {
        format.remark(text);
    }
    *shown = remark;
}
