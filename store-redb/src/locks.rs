//! Locks a mutex without checking for poison.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks. A poisoned lock only occurs in tests, whose fatal hook panics: production aborts on a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
