//! Wakes a worker when an event arrives in its inbox.

use crate::inbox::Doorbell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;
use tokio::sync::Notify;

/// Wakes a sleeping worker, by unparking its thread or notifying its task.
#[derive(Default)]
pub(super) struct Wakeup {
    /// The worker's dedicated thread. It is not set if the worker runs as a task.
    pub(super) thread: OnceLock<Thread>,
    pub(super) task: Notify,
    /// The worker's standby thread, if it has one.
    pub(super) standby: OnceLock<Thread>,
    /// Whether the standby thread should take turns.
    is_standby_on: AtomicBool,
}

impl Wakeup {
    pub(super) fn wake_worker(&self) {
        match self.thread.get() {
            Some(thread) => thread.unpark(),
            None => self.task.notify_one(),
        }
    }

    pub(super) fn wake_standby(&self) {
        self.standby.get().map(Thread::unpark);
    }

    pub(super) fn is_standby_on(&self) -> bool {
        self.is_standby_on.load(Ordering::Acquire)
    }

    #[cfg(feature = "node")]
    pub(super) fn start_standby(&self) {
        self.is_standby_on.store(true, Ordering::Release);
        self.wake_standby();
    }

    #[cfg(feature = "node")]
    pub(super) fn end_standby(&self) {
        self.is_standby_on.store(false, Ordering::Release);
    }
}

impl Doorbell for Wakeup {
    fn ring(&self) {
        self.wake_worker();
        if self.is_standby_on() {
            self.wake_standby();
        }
    }
}
