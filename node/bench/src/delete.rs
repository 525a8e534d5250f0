//! Deletes the keys of a temporary run.

use super::LocalFuture;
use super::fill::{RETRY_PAUSE_MAX, RETRY_TIMEOUT};
use super::plan::Plan;
use super::target::{RequestError, Target};
use super::temporary::TemporaryKeys;
use std::time::Instant;

/// The number of keys that one request deletes. `DEL` is a transaction, which may span 256 ranges.
const BATCH_KEYS: usize = 256;

/// Deletes those of `keys` that the requests of `plan` have named.
///
/// # Errors
///
/// Returns the error of a delete that is denied, or that keeps failing.
pub fn delete_keys<'a>(
    keys: &TemporaryKeys,
    target: &'a Target,
    plan: &'a Plan,
) -> LocalFuture<'a, Result<(), RequestError>> {
    let numbers = keys.take_used();
    let key = |number: &u64| {
        let mut key = Vec::new();
        plan.put_key(*number, &mut key);
        key
    };
    Box::pin(async move {
        for batch in numbers.chunks(BATCH_KEYS) {
            delete_batch(target, &batch.iter().map(key).collect::<Vec<_>>()).await?;
        }
        Ok(())
    })
}

/// Deletes `keys`, and retries after temporary errors.
async fn delete_batch(target: &Target, keys: &[Vec<u8>]) -> Result<(), RequestError> {
    let start = Instant::now();
    loop {
        match target.delete(keys).await {
            Err(RequestError::Refused(_) | RequestError::Unknown | RequestError::TimedOut)
                if start.elapsed() < RETRY_TIMEOUT && !target.is_lost(0) =>
            {
                // pace: Back off after an error, so that an election or an overload can end.
                tokio::time::sleep(RETRY_PAUSE_MAX).await;
            }
            deleted => return deleted,
        }
    }
}
