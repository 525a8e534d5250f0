//! Wakes a worker when an event arrives in its inbox.

use crate::inbox::Doorbell;
use std::sync::OnceLock;
use std::thread::Thread;
use tokio::sync::Notify;

/// Wakes a sleeping worker, by unparking its thread or notifying its task.
#[derive(Default)]
pub(super) struct Wakeup {
    /// The worker's dedicated thread. It is not set if the worker runs as a task.
    pub(super) thread: OnceLock<Thread>,
    pub(super) task: Notify,
}

impl Doorbell for Wakeup {
    fn ring(&self) {
        match self.thread.get() {
            Some(thread) => thread.unpark(),
            None => self.task.notify_one(),
        }
    }
}
