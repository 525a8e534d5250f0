//! The async shell around workers: one task per worker that sleeps between turns, the way in for everything that
//! happens, and [`Raft`], the handle to one group. Only this and `node` read clocks and start threads.
//!
//! ```text
//!  gateways, Raft handles     transport (its threads)       store (its threads)
//!        | propose, read            | deliver                    | complete
//!        v                          v                            v
//!      Intake ---------------> inbox of worker 0..n <------- then_send leaves first
//!                                   | turn (see `running`)
//!                                   v
//!               network.send, storage.submit, machine.apply, ticket.answer
//! ```

mod clock;
mod homes;
mod intake;
mod pending;
mod raft;
mod running;
#[cfg(test)]
mod tests;

pub use clock::HostClock;
pub use homes::{Homes, worker_of};
pub use intake::Intake;
pub use raft::{Failure, Metrics, Raft, Rafts};

use crate::counters::Counters;
use crate::machine::StateMachine;
use crate::neighbours::Neighbours;
use crate::network::RaftNetwork;
use crate::storage::{RaftStorage, RestoredGroup};
use crate::types::GroupId;
use crate::worker::{Clock, Turn, Worker, WorkerOptions};
use raft::Watches;
use running::Running;
use std::fmt;
use std::future::Future;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Arc, Mutex, mpsc};
use tokio::runtime::Handle;

/// There are no deputies any more: workers take all their turns.
#[deprecated(note = "has no effect; to take turns on a runtime of your own, see `Host::start_on`")]
pub fn helps() {}

/// What one worker is made of.
#[derive(Debug)]
pub struct WorkerParts<S, M> {
    /// Its log.
    pub storage: S,
    /// Its groups' state.
    pub machine: M,
    /// Its groups, as the store found them. They may be on any worker (as a rule on that of [`worker_of`]), but those that are
    /// restored [`after`](RestoredGroup::after) another one belong to that one's.
    pub restored: Vec<RestoredGroup>,
}

/// Hears about every turn, on the worker's thread. Must not block.
pub trait Observer: Send + Sync {
    /// A turn of worker `worker` is over; `counters` are its totals.
    fn on_turn(&self, worker: usize, turn: &Turn, counters: &Counters);
}

impl Observer for () {
    fn on_turn(&self, _worker: usize, _turn: &Turn, _counters: &Counters) {}
}

/// Running workers.
pub struct Host {
    intake: Intake,
    watches: Arc<Watches>,
    /// Open while a worker runs. Locked only so that a host may be shared.
    ended: Mutex<mpsc::Receiver<()>>,
}

impl Host {
    /// Starts one thread per worker. The store must already know the sinks that `intake` gives out, the network must
    /// already deliver to `intake`; nothing is lost if they begin before this call.
    ///
    /// A panic in a worker ends the process: a broken invariant makes everything this node says untrustworthy.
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

    /// The same with one task per worker on a runtime of the program, which needs its timer. On a single thread with the program's
    /// own tasks, a request changes no thread. The workers end with the runtime.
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
    ) -> (Host, Vec<Running<S, Arc<N>, M>>) {
        assert_eq!(parts.len(), intake.workers(), "one set of parts per worker");
        let watches = Arc::new(Watches::new(Arc::clone(intake.homes())));
        let neighbours = options.replica.rests.then(|| {
            let incarnation = RandomState::new().build_hasher().finish();
            let neighbours = Neighbours::new(incarnation, parts.len(), &options.replica);
            Arc::new(neighbours)
        });
        if let Some(neighbours) = &neighbours {
            intake.watch(Arc::clone(neighbours));
        }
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
            let (network, clock) = (Arc::clone(&network), intake.clock());
            let mut worker = Worker::new(storage, network, machine, restored, options.clone(), clock.now());
            worker.connect(intake.way_into(number));
            if let Some(neighbours) = &neighbours {
                worker.watch(Arc::clone(neighbours), number);
            }
            Running {
                number,
                worker,
                inbox: intake.take_inbox(number),
                sender: intake.way_into(number),
                wakeup: Arc::clone(intake.wakeup(number)),
                clock,
                homes: Arc::clone(intake.homes()),
                observer: Arc::clone(observer),
                watches: Arc::clone(&watches),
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

    /// The handle to one group, whether it lives here or not.
    pub fn raft(&self, group: GroupId) -> Raft {
        self.rafts().of(group)
    }

    /// Makes handles, wherever the host itself is out of reach.
    pub fn rafts(&self) -> Rafts {
        Rafts::new(self.intake.clone(), Arc::clone(&self.watches))
    }

    /// The way in.
    pub fn intake(&self) -> &Intake {
        &self.intake
    }

    /// Answers every waiter, ends the workers, drops their parts. Blocks until that is done: not on the only thread of the
    /// runtime on which they run, where [`Host::shutdown`] can be awaited.
    pub fn stop(self) {
        self.intake.stop();
        let ended = self.ended.into_inner().expect("nobody locks it");
        let _ = ended.recv(); // nobody sends: it ends when the last worker has
    }

    /// Stops all groups, and returns when their workers have answered every waiter. Waiting writes become `Unknown`.
    pub async fn shutdown(&self) {
        // Any group of a worker tells of its end, whether it lives there or not.
        let of_worker = |worker| {
            (0..)
                .map(GroupId)
                .find(|group| self.intake.worker_of(*group) == worker)
        };
        let watches: Vec<_> = (0..self.intake.workers())
            .filter_map(of_worker)
            .map(|group| self.raft(group).metrics())
            .collect();
        self.intake.stop();
        for mut watch in watches {
            while watch.changed().await.is_ok() {} // the sender goes when the worker has stopped
        }
    }

    /// There are no deputies any more: workers take all their turns.
    #[deprecated(note = "has no effect; to take turns on a runtime of your own, see `Host::start_on`")]
    pub fn deputies(&self) -> impl Iterator<Item = impl Future<Output = ()> + Send + use<>> {
        std::iter::empty::<std::future::Ready<()>>()
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("workers", &self.intake.workers())
            .finish_non_exhaustive()
    }
}
