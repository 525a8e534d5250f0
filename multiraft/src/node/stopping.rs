//! Stops the workers, the network and the storage of a node, in that order.
//!
//! A worker ends only after its job, which runs the program's code and may hang. The caller then stops
//! waiting, but the storage stays open until the job has ended. Otherwise a new node could start on the same
//! storage, and apply commands to the program's database beside the old job.

use super::program::ProgramRuntime;
use super::roster::Roster;
use super::shared::Shared;
use super::signals::Signals;
use crate::host::{Host, simulated};
use crate::parts::OpenNetwork;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The time for which a stop waits for the workers.
const WORKERS_TIME: Duration = Duration::from_secs(10);
/// The time for which a stop waits for the workers while the program's runtime shuts down. A job may be
/// waiting for a task that the runtime drops only after the node.
const WORKERS_TIME_AT_EXIT: Duration = Duration::from_secs(1);

/// The parts of a node that must be stopped.
pub(super) struct RunningParts {
    host: Host,
    network: Arc<dyn OpenNetwork>,
    roster: Arc<Roster>,
    signals: Arc<Signals>,
    program: ProgramRuntime,
    /// A sender that is dropped when the storage is closed. Nothing is sent on it.
    closed: watch::Sender<()>,
}

impl RunningParts {
    pub(super) fn new(host: Host, shared: &Shared, program: ProgramRuntime) -> RunningParts {
        RunningParts {
            host,
            network: Arc::clone(&shared.network),
            roster: Arc::clone(&shared.roster),
            signals: Arc::clone(&shared.signals),
            program,
            closed: watch::Sender::new(()),
        }
    }

    /// Returns a channel that closes when all parts have stopped.
    pub(super) fn closed(&self) -> watch::Receiver<()> {
        self.closed.subscribe()
    }

    /// Stops the parts on another thread, except in a deterministic test.
    pub(super) fn stop_in_background(self) {
        if simulated::is_on() {
            self.stop();
        } else {
            std::thread::spawn(move || self.stop());
        }
    }

    /// Stops the parts, and blocks meanwhile. [`Signals::end`] must have been called.
    pub(super) fn stop(self) {
        let have_workers_ended = self.wait_for_workers();
        self.network.close();
        let signals = Arc::clone(&self.signals);
        if have_workers_ended {
            // This fails only after a fatal error, which has been logged.
            let _ = signals.supervise(move || self.close_storage());
        } else {
            tracing::warn!("the state machine is still busy, so the storage stays open until it returns");
            std::thread::spawn(move || self.close_storage());
        }
    }

    /// Returns `false` if a worker has not ended in time.
    fn wait_for_workers(&self) -> bool {
        simulated::run_workers_until(|| self.host.ends_within(Duration::ZERO).then_some(()));
        let time = if self.program.has_shut_down() {
            WORKERS_TIME_AT_EXIT
        } else {
            WORKERS_TIME
        };
        self.host.ends_within(time)
    }

    fn close_storage(self) {
        self.host.stop();
        if self.signals.fatal_error().is_none() {
            self.roster.persist_positions();
        }
        self.roster.close();
    }
}
