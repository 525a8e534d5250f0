//! Gives a run keys of its own and deletes them afterwards, for `--temporary`.
//!
//! Each key ends with a random suffix, so the run neither overwrites nor deletes a key that existed before. A
//! prefix would put all keys into one range.

use super::LocalFuture;
use super::fill::{RETRY_PAUSE_MAX, RETRY_TIMEOUT};
use super::plan::Plan;
use super::target::{RequestError, Target};
use std::cell::RefCell;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

/// The number of keys that one request deletes. `DEL` is a transaction, which may span 256 ranges.
const BATCH_KEYS: usize = 256;

/// The keys of a run that deletes them when it ends.
#[derive(Debug)]
pub struct TemporaryKeys {
    /// The end of every key.
    pub suffix: String,
    /// The numbers of the keys that requests have named.
    used: RefCell<HashSet<u64>>,
}

impl TemporaryKeys {
    /// Returns an empty set of keys with a random suffix.
    pub fn random() -> TemporaryKeys {
        TemporaryKeys {
            suffix: format!(":bench-{:016x}", RandomState::new().hash_one(0)),
            used: RefCell::default(),
        }
    }

    pub(crate) fn note(&self, number: u64) {
        self.used.borrow_mut().insert(number);
    }

    /// Deletes the keys that the requests of `plan` have named.
    ///
    /// # Errors
    ///
    /// Returns the error of a delete that is denied, or that keeps failing.
    pub fn delete<'a>(
        &self,
        target: &'a Target,
        plan: &'a Plan,
    ) -> LocalFuture<'a, Result<(), RequestError>> {
        let numbers: Vec<u64> = self.used.take().into_iter().collect();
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
