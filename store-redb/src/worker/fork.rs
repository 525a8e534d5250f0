//! Lets another thread apply an entry, so that the worker can serve its other groups meanwhile.

use super::state::WorkerState;
use crate::state::memtable::forks::ForkWrites;
use multiraft::{Completion, GroupId};

/// A private copy of one group's rows, which another thread can read and write.
///
/// The fork shares the existing rows with its worker, and keeps its own writes apart. Until the worker
/// [joins](WorkerState::join) them, no read, checkpoint or snapshot sees any of them.
///
/// A fork keeps the memtables and the stored data of its moment from being freed, so it should not wait for long. It
/// must end before the store is closed.
#[derive(Debug)]
pub struct Fork {
    state: WorkerState,
    group: GroupId,
}

impl Fork {
    /// Creates a fork of `group` as it is now in `state`. The time that this takes does not grow with the group.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on the worker of `state`.
    pub fn new(state: &mut WorkerState, group: GroupId) -> Fork {
        let state = state.fork(group);
        Fork { state, group }
    }

    /// Returns the handle through which the group's rows are read, written and deleted.
    ///
    /// Its methods for whole groups, such as `split` and `mark_applied`, panic. Its `try_` reads wait for the disk
    /// while many loads are queued, so that the loads of the workers are not delayed for long.
    pub fn rows(&mut self) -> &mut WorkerState {
        &mut self.state
    }

    /// Passes the fork's writes to `deliver`, and then wakes the worker with a `Completion::Checkpointed` without rows.
    pub fn finish(self, deliver: impl FnOnce(ForkWrites)) {
        let worker = self.state.worker();
        let (engine, memory) = self.state.into_forked();
        deliver(memory.into_writes(self.group));
        engine.complete(worker, Completion::Checkpointed { rows: Vec::new() });
    }
}
