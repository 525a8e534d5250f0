//! Locks a mutex without checking for poison.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks `mutex`, and ignores poisoning. A thread that unwinds after a fatal error may poison a lock, and the
/// other threads still need that lock in order to exit. The store writes nothing after such an error.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
