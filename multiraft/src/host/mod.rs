//! Runs workers on threads or Tokio tasks, and provides an async API for their groups.
//!
//! A [`Host`] runs each worker in a loop that sleeps between turns. The [`Intake`] routes all incoming events
//! to the workers' inboxes, and [`GroupHandle`] is the handle to one group. Workers read no clock and start no
//! thread, so the simulator runs the same turns as production.
//!
//! ```text
//!  gateways, group handles    transport (its threads)       store (its threads)
//!        | propose, read            | deliver                    | complete
//!        v                          v                            v
//!      Intake ---------------> inbox of worker 0..n <------- then_send leaves first
//!                                   | turn (see `running`)
//!                                   v
//!               network.send, storage.submit, machine.apply, ticket.answer
//! ```
//!
//! Most programs should use the builder instead, where these calls correspond:
//!
//! | `host` | the builder |
//! |---|---|
//! | `Store::open_files`, `Intake::new`, `Transport::start`, sinks, `Host::start` | `Builder::new(..).start()` |
//! | `StateMachine` | `Machine` |
//! | `Control::Create` with a `Birth` on each node, then `campaign` | `found` |
//! | `write_many` | `Session::write_batch` |
//! | `change_membership`, with replica IDs | `set_voters`, `add_voter`, `remove`, `replace`, with node IDs |
//! | `Refusal::NotLeader` | automatic forwarding, until `Options::timeout` |
//! | `Failure::Unknown` | `Error::Unknown` |
//! | `GroupHandle::metrics` | `Raft::watch` |
//! | an `Observer` | `Node::metrics` |
//! | `GroupHandle::snapshot`, then `truncate` | `compact` |
//! | `Host::stop` | `Node::shutdown`, or dropping the `Node` |
//!
//! Unlike the builder, a host does not reject a disk that was emptied or rolled back.
//!
//! # Turns
//!
//! A turn has these steps:
//!
//! 1. Drain the inbox, which yields all waiting events, ordered by class.
//! 2. Read the [`Clock`].
//! 3. Step the replicas that have events or whose deadline has come. Their groups are called *touched*.
//! 4. Pass each touched group its reads as one batch, and then its proposals as one batch.
//! 5. Collect every touched group's `Ready`. Combine the messages into one [`Frame`](crate::parts::Frame) per
//!    node and lane. Combine the writes into one [`LogBatch`](crate::parts::LogBatch), which also carries the
//!    frames that may be sent only after its fsync.
//! 6. Send the frames and submit the batch.
//! 7. Apply the committed entries, evaluate the reads whose index is applied, and deliver the answers.
//! 8. If the store wants a checkpoint, freeze the state machine, and then give the store one row for each
//!    changed group.
//!
//! ```text
//!   heartbeats of 1,000 groups to node 2 ----+
//!   acknowledgements to node 2 -- (fsync) ---+--> control lane --> one frame
//!   appends of 40 groups to node 2 -------------> entries lane --> one frame
//! ```

mod clock;
#[cfg(feature = "node")]
pub(crate) mod context;
pub(crate) mod departure;
pub(crate) mod homes;
mod intake;
mod pending;
pub(crate) mod raft;
mod running;
#[cfg_attr(not(all(feature = "node", feature = "testing")), allow(dead_code))]
pub(crate) mod simulated;
#[cfg(feature = "node")]
mod standby;
#[cfg(test)]
mod tests;
mod wakeup;

pub use clock::HostClock;
pub use homes::worker_of;
pub use intake::Intake;
pub use raft::{Failure, GroupHandle, Metrics};
// The name of the handle in release 0.1.4.
#[doc(hidden)]
pub use raft::GroupHandle as Raft;
#[cfg(feature = "node")]
pub(crate) use {
    pending::{Attachment, SingleOutcome},
    raft::result,
    standby::JobRunner,
};

pub use crate::event::Control;
pub use crate::inbox::InboxLimits;
pub use crate::machine::{Queried, StateMachine};
// Release 0.1.4 had these types here. Only the traits in `internal` use them.
#[doc(hidden)]
pub use crate::machine::{LoadId, ReleasedState, SplitChild, Unapplied};
pub use crate::receiving::Snapshots;
pub use crate::types::{AnswerSink, Outcome, Refusal, Ticket};
pub use crate::worker::{Clock, TransferPhase, TransferStatus, Turn, WorkerOptions};
pub use raft_core::{ChangeRefused, Instant, Lapse, LeadershipChange, Lease, MemberChange, Sign};

use crate::counters::Counters;
use crate::failure_detector::FailureDetector;
use crate::network::RaftNetwork;
use crate::storage::{RaftStorage, RestoredGroup};
use crate::types::GroupId;
use crate::worker::Worker;
use parking_lot::Mutex;
use raft::{Rafts, Watches};
use running::WorkerLoop;
use std::fmt;
use std::sync::{Arc, mpsc};
use tokio::runtime::Handle;

/// The storage, state machine and restored groups from which one worker is built.
#[derive(Debug)]
pub struct WorkerParts<S, M> {
    /// The worker's Raft log storage.
    pub storage: S,
    /// The state machine for the worker's groups.
    pub machine: M,
    /// The groups that the store restored for this worker. A group can be given to any worker, and usually
    /// goes to the one that [`worker_of`] returns. A group that is restored [`after`](RestoredGroup::after)
    /// another one must go to the same worker as that group.
    pub restored: Vec<RestoredGroup>,
}

/// A callback that is invoked after every turn of a worker. It runs on the worker's thread and must not
/// block.
pub trait Observer: Send + Sync {
    /// Reports that the worker with index `worker` completed `turn`. `counters` holds that worker's totals.
    fn on_turn(&self, worker: usize, turn: &Turn, counters: &Counters);

    /// Reports all snapshots that the worker with index `worker` sends. It is called every second while there
    /// are any, and with an empty list after the last one.
    fn on_transfers(&self, worker: usize, transfers: Vec<TransferStatus>) {
        let _ = (worker, transfers);
    }

    /// Reports the total of visits to groups for the worker with index `worker`. It is called after each turn.
    fn on_visits(&self, worker: usize, visits: u64) {
        let _ = (worker, visits);
    }
}

impl Observer for () {
    fn on_turn(&self, _worker: usize, _turn: &Turn, _counters: &Counters) {}
}

/// A set of running workers.
pub struct Host {
    intake: Intake,
    watches: Arc<Watches>,
    /// A channel that disconnects when the last worker has exited. The mutex only makes `Host` `Sync`.
    ended: Mutex<mpsc::Receiver<()>>,
}

impl Host {
    /// Starts one thread per worker.
    ///
    /// The store must already have the sinks from [`Intake::sink`], and the network must already deliver to
    /// `intake`. Events that they deliver before this call are not lost.
    ///
    /// A panic in a worker aborts the process, because a node with a broken invariant cannot be trusted.
    ///
    /// # Panics
    ///
    /// Panics if `parts` does not have one element per worker of `intake`, if `intake` was already used for
    /// another host, or if a thread cannot be spawned.
    pub fn start<S, N, M>(
        intake: Intake,
        network: Arc<N>,
        parts: Vec<WorkerParts<S, M>>,
        options: &WorkerOptions,
        observer: Arc<dyn Observer>,
    ) -> Host
    where
        S: RaftStorage + Send + 'static,
        N: RaftNetwork + 'static,
        M: StateMachine + Send + 'static,
    {
        let (host, workers) = Host::prepare(intake, network, parts, options, &observer);
        for worker in workers {
            let thread = std::thread::Builder::new().name(format!("multiraft-{}", worker.number));
            let thread = thread.spawn(move || worker.run_here());
            drop(thread.expect("the system gives us a thread"));
        }
        host
    }

    /// Starts the workers like [`start`](Self::start), but as tasks on `runtime`, which must have its timer
    /// enabled.
    ///
    /// If the runtime has a single thread and also runs the application's tasks, a request needs no thread
    /// switch. The workers stop when the runtime shuts down.
    ///
    /// # Panics
    ///
    /// Panics if `parts` does not have one element per worker of `intake`, or if `intake` was already used
    /// for another host.
    pub fn start_on<S, N, M>(
        runtime: &Handle,
        intake: Intake,
        network: Arc<N>,
        parts: Vec<WorkerParts<S, M>>,
        options: &WorkerOptions,
        observer: Arc<dyn Observer>,
    ) -> Host
    where
        S: RaftStorage + Send + 'static,
        N: RaftNetwork + 'static,
        M: StateMachine + Send + 'static,
    {
        let (host, workers) = Host::prepare(intake, network, parts, options, &observer);
        for worker in workers {
            drop(runtime.spawn(worker.run()));
        }
        host
    }

    fn prepare<S: RaftStorage, N: RaftNetwork, M: StateMachine>(
        intake: Intake,
        network: Arc<N>,
        parts: Vec<WorkerParts<S, M>>,
        options: &WorkerOptions,
        observer: &Arc<dyn Observer>,
    ) -> (Host, Vec<WorkerLoop<S, Arc<N>, M>>) {
        assert_eq!(parts.len(), intake.workers(), "one set of parts per worker");
        let watches = Arc::new(Watches::new(Arc::clone(intake.homes())));
        // A node with quiescence turned off needs the failure detector too, to respond to node heartbeats.
        let incarnation = simulated::random();
        let failure_detector = FailureDetector::new(incarnation, parts.len(), &options.replica)
            .with_node_leases(intake.clock().now(), &options.replica);
        let failure_detector = Arc::new(failure_detector);
        intake.watch(Arc::clone(&failure_detector));
        let (ends, ended) = mpsc::channel();
        let start = |(number, parts): (usize, WorkerParts<S, M>)| {
            for group in &parts.restored {
                intake.homes().settle(group.group, number);
            }
            let WorkerParts {
                storage,
                machine,
                restored,
            } = parts;
            let network = Arc::clone(&network);
            let clock = intake.clock();
            let mut worker = Worker::new(storage, network, machine, restored, options.clone(), clock.now());
            worker.connect(intake.way_into(number));
            worker.spread(number, intake.workers());
            worker.watch(Arc::clone(&failure_detector), number);
            if let Some(terms) = &intake.terms {
                worker.publish_terms(Arc::clone(terms));
            }
            WorkerLoop {
                number,
                worker,
                inbox: intake.take_inbox(number),
                sender: intake.way_into(number),
                wakeup: Arc::clone(intake.wakeup(number)),
                clock,
                intake: intake.clone(),
                observer: Arc::clone(observer),
                watches: Arc::clone(&watches),
                fatal: None,
                has_panicked: false,
                _ended: ends.clone(),
            }
        };
        let workers = parts.into_iter().enumerate().map(start).collect();
        let host = Host {
            intake,
            watches,
            ended: Mutex::new(ended),
        };
        (host, workers)
    }

    /// Returns a handle to `group`, whether or not this node has a replica of it.
    pub fn raft(&self, group: GroupId) -> GroupHandle {
        self.rafts().of(group)
    }

    /// Returns a factory for group handles, for code that has no access to the host itself.
    #[doc(hidden)]
    pub fn rafts(&self) -> Rafts {
        Rafts::new(self.intake.clone(), Arc::clone(&self.watches))
    }

    /// Returns the dispatcher that routes events to this host's workers.
    pub fn intake(&self) -> &Intake {
        &self.intake
    }

    /// Stops the workers, and blocks until they have answered all pending requests and dropped their parts.
    ///
    /// Do not call this on the only thread of the runtime that runs the workers, because it would deadlock.
    /// Await [`Host::shutdown`] there instead.
    pub fn stop(self) {
        self.intake.stop();
        let ended = self.ended.into_inner();
        // Nothing is sent on this channel. `recv` returns when the last worker has exited and dropped its
        // sender.
        let _ = ended.recv();
    }

    /// Blocks for up to `time`, and returns `true` if all workers have ended.
    #[cfg(feature = "node")]
    pub(crate) fn ends_within(&self, time: std::time::Duration) -> bool {
        let ended = self.ended.lock();
        ended.recv_timeout(time) == Err(mpsc::RecvTimeoutError::Disconnected)
    }

    /// Stops all groups, and waits until their workers have answered all pending requests. Pending writes
    /// fail with `Unknown`.
    pub async fn shutdown(&self) {
        // Watch one group ID per worker. The watch closes when the worker stops, whether or not the group
        // exists. A group that is on its default worker is never relocated.
        let of_worker = |worker| {
            (0..)
                .map(GroupId)
                .filter(|group| worker_of(*group, self.intake.workers()) == worker)
                .find(|group| self.intake.worker_of(*group) == worker)
        };
        let watches: Vec<_> = (0..self.intake.workers())
            .filter_map(of_worker)
            .map(|group| self.raft(group).metrics())
            .collect();
        self.intake.stop();
        for mut watch in watches {
            while watch.changed().await.is_ok() {} // The channel closes when the worker has stopped.
        }
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("workers", &self.intake.workers())
            .finish_non_exhaustive()
    }
}
