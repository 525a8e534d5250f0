//! Assembles a node from its storage, network and state machine, and starts these parts in the required
//! order.

use super::adapter::jobs::AdapterSlot;
use super::adapter::{Adapter, AdapterShared, MachineFactory};
use super::background::Background;
use super::calls::BODY_BYTES_MAX;
use super::database::{Database, DatabaseLog, DatabaseStaging, Databases};
use super::deadlines::now;
use super::events::Tracker;
use super::forwarded::UncollectedOutcomes;
use super::forwarding::Forwarder;
use super::links::{ArrivalHandler, Call};
use super::metrics::Tallies;
use super::options::{Options, Placement};
use super::program::{ProgramRuntime, without_stalling};
use super::roster::{Introduction, Roster, without_rejection};
use super::shared::{CheckState, Shared};
use super::signals::Signals;
use super::spawning::spawn;
use super::stopping::RunningParts;
use super::{Machine, Node, StartError};
use crate::host::{Host, Intake, WorkerParts, context, simulated, worker_of};
use crate::inbox::InboxLimits;
use crate::parts::{Caller, FatalHandler, FatalKind, Network, OpenNetwork, Owner, Rows, Storage};
use crate::snapshot::SnapshotStaging;
use crate::storage::{CompletionSink, RaftStorage, RestoredGroup};
use crate::types::{GroupId, NodeId};
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// A builder that configures and starts a [`Node`].
pub struct Builder<S, N, M> {
    id: NodeId,
    storage: S,
    network: N,
    make: MachineFactory<M>,
    options: Options,
    placement: Option<Placement>,
    stops_on_fatal_error: bool,
    overrides_rejection: bool,
    runtime: Option<Handle>,
    /// The program's database, and the directory for its copies.
    database: Option<(Box<dyn Database>, PathBuf)>,
}

impl<S: Storage, N: Network, M: Machine> Builder<S, N, M> {
    /// Creates a builder for node `id` with the default options.
    ///
    /// `machine` returns a group's state machine in its initial state, before any command. It must return the
    /// same state on every node and at every start, and it may be called more than once for a group.
    pub fn new(
        id: NodeId,
        storage: S,
        network: N,
        machine: impl Fn(GroupId) -> M + Send + Sync + 'static,
    ) -> Builder<S, N, M> {
        Builder {
            id,
            storage,
            network,
            make: Arc::new(machine),
            options: Options::default(),
            placement: None,
            stops_on_fatal_error: false,
            overrides_rejection: false,
            runtime: None,
            database: None,
        }
    }

    /// Replaces the default options.
    pub fn options(self, options: Options) -> Builder<S, N, M> {
        Builder { options, ..self }
    }

    /// Lets the cluster choose the nodes of its groups.
    ///
    /// [`Raft::create`](super::Raft::create) then places a new group. The cluster replaces the replicas of a lost
    /// node, fills a new node, [drains](Node::drain) one on request, and balances the leaders. It does so for all
    /// groups, and undoes changes of their members that the program makes. Placement turns on `options.raft.rests`.
    pub fn placement(self, placement: Placement) -> Builder<S, N, M> {
        Builder {
            placement: Some(placement),
            ..self
        }
    }

    /// Runs the workers as tasks on `runtime`, which must have its timer enabled, instead of on threads of
    /// their own. That saves two switches between threads for each request.
    ///
    /// Use it for a machine that does not block for long, because `apply` and `query` then occupy a thread of
    /// the runtime, and cannot call `block_on`. Heartbeats and votes continue while the runtime is blocked,
    /// unless the network needs it too. The node stops if the runtime shuts down.
    ///
    /// A node with a [`database`](Self::database) cannot use this. It has no effect together with
    /// [`stop_on_fatal_error`](Self::stop_on_fatal_error) in a program that is built with `panic = "abort"`,
    /// because a fatal error then blocks its thread forever.
    pub fn runtime(self, runtime: Handle) -> Builder<S, N, M> {
        Builder {
            runtime: Some(runtime),
            ..self
        }
    }

    /// Makes a [`FatalError`](super::FatalError) stop the node, instead of ending the process.
    ///
    /// All pending and later calls then fail, [`Node::stopped`] returns, and [`Node::fatal_error`] returns the
    /// error. After it has dropped the node, the program may start a new one on the same storage.
    ///
    /// In a program that is built with `panic = "abort"`, a panic still aborts the process. After other fatal
    /// errors, a thread of the node may stay blocked and keep the storage locked.
    pub fn stop_on_fatal_error(self) -> Builder<S, N, M> {
        Builder {
            stops_on_fatal_error: true,
            ..self
        }
    }

    /// Lets the node start on a disk that was rejected before. Its peers still check the disk.
    ///
    /// Use this for one start, and only if the disk is the node's newest one and the peer that rejected it is
    /// gone. **An older copy of a disk can lose acknowledged writes.**
    pub fn override_rejection(self) -> Builder<S, N, M> {
        Builder {
            overrides_rejection: true,
            ..self
        }
    }

    /// Declares that the machines keep all of their state in `database`, and none in `self` or in rows. The
    /// library then never calls [`Machine::save`] or [`Machine::load`].
    ///
    /// `directory` holds temporary copies of the database while snapshots are sent and received. It is created
    /// if it does not exist, and must not be shared with another node.
    pub fn database(self, database: impl Database, directory: impl Into<PathBuf>) -> Builder<S, N, M> {
        Builder {
            database: Some((Box::new(database), directory.into())),
            ..self
        }
    }

    /// Opens the storage and the network, and resumes the groups that the storage contains.
    ///
    /// This blocks while it reads the disk. It does not need a Tokio runtime. Use
    /// [`start_async`](Self::start_async) if the machine, the database or the store needs a task of the
    /// caller's current-thread runtime.
    ///
    /// An async driver fails when the program closes it or its runtime. So once the node has stopped, and for
    /// 10 s after the caller's runtime has shut down, a panic or an I/O error of the machine, its database or a
    /// custom store is printed and only stops the node. With `panic = "abort"`, a panic still ends the process,
    /// and so does an error of a node that uses [`runtime`](Self::runtime).
    ///
    /// # Errors
    ///
    /// Returns an error if the options are invalid, the storage or the network cannot be opened, a saved
    /// state cannot be loaded, or the background thread cannot be started.
    ///
    /// # Panics
    ///
    /// Panics if [`Machine::load`] panics, unless [`stop_on_fatal_error`](Self::stop_on_fatal_error) is set.
    pub fn start(self) -> Result<Node<M>, StartError> {
        without_stalling(|| self.launch(ProgramRuntime::current()))
    }

    /// Starts the node like [`start`](Self::start), but does not block the caller's thread. It works on any
    /// executor.
    ///
    /// If the future is dropped, for example by a timeout, the start continues and the node then stops.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`start`](Self::start).
    ///
    /// # Panics
    ///
    /// Panics in the same case as [`start`](Self::start).
    pub async fn start_async(self) -> Result<Node<M>, StartError>
    where
        S: Send + 'static,
        N: Send + 'static,
    {
        let program = ProgramRuntime::current();
        if simulated::is_on() {
            return self.launch(program);
        }
        let (sender, started) = oneshot::channel();
        let launch = AssertUnwindSafe(move || self.launch(program));
        let report = context::inheriting(move || drop(sender.send(catch_unwind(launch))));
        let thread = std::thread::Builder::new().name("multiraft-start".to_owned());
        thread.spawn(report).map_err(StartError::Thread)?;
        let outcome = started.await.expect("the thread sends even a panic");
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn launch(self, program: ProgramRuntime) -> Result<Node<M>, StartError> {
        let runtime = self.checked_runtime()?;
        let background = Background::start(runtime.clone()).map_err(StartError::Thread)?;
        let intake = Intake::new(self.options.workers, InboxLimits::default());
        let signals = Arc::new(Signals::new(intake.clone()));
        let fatal = self.fatal_handler(program.clone(), Arc::clone(&signals));
        let id = self.id;
        let mut storage = self.storage;
        let network = self.network;
        let options = self.options.for_placement(self.placement.is_some());
        let storage_uses_runtime = storage.may_use_runtime();
        if self.stops_on_fatal_error || storage_uses_runtime {
            storage.on_fatal(fatal.clone());
        }
        let mut disk = Disk::open(id, options.workers, storage, &network, self.overrides_rejection)?;
        options.check_stored(&disk.groups)?;
        let common = common(fatal.clone(), self.database)?;
        let mut parts = match disk.load(&self.make, &common, &signals) {
            Err(StartError::Fatal(error)) if !self.stops_on_fatal_error => panic!("{error}"),
            loaded => loaded?,
        };

        let called_by = now() + network.calling_time();
        let defers = runtime.is_some() && network.shares_runtime();
        let (network, calls) = disk.connect(id, network, &intake, &signals)?;
        disk.start(completion_sinks(&intake, &network, defers).collect());
        let tracker = Arc::new(Tracker::default());
        let tallies = Arc::new(Tallies::new(options.workers, Arc::clone(&tracker)));
        let export_requests = parts
            .iter_mut()
            .map(|parts| Arc::clone(&parts.machine.adapter().export_requests))
            .collect();
        let way_out = Arc::new(network.clone());
        let of_workers = options.of_workers();
        let spawn = |number, worker| spawn(number, worker, runtime.as_ref(), &signals);
        let observers = (tallies.clone() as _, Some(fatal));
        let host = Host::start_with_jobs(intake.clone(), way_out, parts, &of_workers, observers, spawn);
        let shared = Arc::new(Shared {
            id,
            options,
            placement: self.placement,
            intake,
            rafts: host.rafts(),
            forwarder: Forwarder::new(Arc::clone(&network), &disk.roster, background.sessions.clone()),
            uncollected: UncollectedOutcomes::new(disk.incarnation),
            network,
            roster: disk.roster,
            living: common.living,
            peers: common.peers,
            handovers: common.handovers,
            databases: common.databases.as_ref().map(Arc::downgrade),
            export_requests,
            deleted: common.deleted,
            fitness: Default::default(),
            tracker,
            placer: Default::default(),
            leaders: Default::default(),
            changing: Default::default(),
            promises: Default::default(),
            called_by,
            background,
            signals,
            check: Adapter::<M>::check,
            check_state: check_state(&self.make),
        });
        shared
            .background
            .runtime
            .spawn(Arc::clone(&shared).serve_links(calls));
        let running = RunningParts::new(host, &shared, program, storage_uses_runtime);
        Ok(Node::new(shared, running, tallies))
    }

    /// Returns the handler that decides whether a fatal error stops the node or ends the process.
    fn fatal_handler(&self, program: ProgramRuntime, signals: Arc<Signals>) -> FatalHandler {
        let always_stops = self.stops_on_fatal_error;
        // Without unwinding, a failed worker blocks its thread, and a runtime would wait for that thread.
        let may_stop = cfg!(panic = "unwind") || self.runtime.is_none();
        FatalHandler::new(move |error| {
            if always_stops {
                return signals.fail(error);
            }
            // A driver that the program has closed returns an error or panics. It causes no other kind.
            let may_be_driver = matches!(error.kind, FatalKind::Disk | FatalKind::Panic);
            if may_stop && may_be_driver && (signals.runs().is_err() || program.is_exiting()) {
                if signals.fatal_error().is_none() {
                    let _ = writeln!(std::io::stderr(), "multiraft: {error}");
                }
                signals.fail(error);
            } else {
                if let Some(seed) = simulated::seed() {
                    // The test harness would capture the output of `eprintln`, and lose it at the exit.
                    let _ = writeln!(
                        std::io::stderr(),
                        "the deterministic test failed with the seed {seed}"
                    );
                }
                FatalHandler::default().report(error);
            }
        })
    }

    /// Checks the settings, and returns the runtime on which the workers will run, if any.
    fn checked_runtime(&self) -> Result<Option<Handle>, StartError> {
        if self.runtime.is_some() && self.database.is_some() {
            let fault = "a database would block the runtime: remove the call of `Builder::runtime`";
            return Err(StartError::Options(vec![fault.to_owned()]));
        }
        // The network writes the roster while it admits a link, and blocks its thread meanwhile.
        if self.storage.may_use_runtime() && self.network.shares_runtime() {
            let fault = "a custom store could deadlock the network: remove the call of `Quic::runtime`";
            return Err(StartError::Options(vec![fault.to_owned()]));
        }
        self.options.check(self.id, self.placement.as_ref())?;
        Ok(self
            .runtime
            .clone()
            .filter(|_| cfg!(panic = "unwind") || !self.stops_on_fatal_error))
    }
}

impl<S, N, M> std::fmt::Debug for Builder<S, N, M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Builder({}, {:?})", self.id, self.options)
    }
}

/// Returns the check of a saved machine. It does not keep `make` alive, because that closure may own resources
/// of the program, and handles may outlive the node.
fn check_state<M: Machine>(make: &MachineFactory<M>) -> CheckState {
    let make = Arc::downgrade(make);
    Box::new(move |group, saved| make.upgrade().ok_or("the node has stopped")?(group).load(saved))
}

/// Creates the state that the adapters share.
fn common(
    fatal: FatalHandler,
    database: Option<(Box<dyn Database>, PathBuf)>,
) -> Result<AdapterShared, StartError> {
    let databases = database.map(|(database, directory)| Databases::open(database, directory, fatal.clone()));
    Ok(AdapterShared {
        databases: databases.transpose().map_err(StartError::Storage)?.map(Arc::new),
        fatal,
        ..AdapterShared::default()
    })
}

/// The parts of each worker.
type Parts<L, M> = Vec<WorkerParts<DatabaseLog<L>, AdapterSlot<M>>>;

/// The opened storage of a node whose workers have not started yet.
struct Disk<L> {
    workers: Vec<(L, Box<dyn Rows>)>,
    groups: Vec<RestoredGroup>,
    roster: Arc<Roster>,
    staging: Arc<dyn SnapshotStaging>,
    incarnation: u64,
}

impl<L: RaftStorage + Send + 'static> Disk<L> {
    fn open(
        node: NodeId,
        workers: usize,
        storage: impl Storage<Log = L>,
        network: &impl Network,
        overrides_rejection: bool,
    ) -> Result<Disk<L>, StartError> {
        let address = network.address(node).map_err(StartError::Network)?;
        let cluster = network.cluster();
        let mut opened = storage
            .open(Owner {
                cluster,
                node,
                workers,
            })
            .map_err(StartError::Storage)?;
        let logs = opened.workers.iter().map(|(log, _)| log.payload_bytes_max());
        let start = (opened.incarnation, opened.storage.last_record());
        let own = Introduction::new(opened.disk, start, address, logs.fold(BODY_BYTES_MAX, usize::min));
        let staging = opened.storage.staging();
        if overrides_rejection {
            opened.roster = without_rejection(node, opened.roster);
        }
        let roster = Roster::begin(node, own, network.peers(), &opened.roster, opened.storage);
        Ok(Disk {
            workers: opened.workers,
            groups: opened.groups,
            roster: Arc::new(roster.map_err(StartError::Storage)?),
            staging,
            incarnation: opened.incarnation,
        })
    }

    /// Builds the parts of each worker, and loads the states of its groups.
    fn load<M: Machine>(
        &mut self,
        make: &MachineFactory<M>,
        common: &AdapterShared,
        signals: &Arc<Signals>,
    ) -> Result<Parts<L, M>, StartError> {
        if let Some(databases) = common.databases.as_ref().map(Arc::downgrade) {
            let staging = Arc::clone(&self.staging);
            self.staging = Arc::new(DatabaseStaging {
                staging,
                databases,
                roster: Arc::downgrade(&self.roster),
            });
        }
        let of_worker = |(log, rows)| WorkerParts {
            storage: DatabaseLog {
                log,
                databases: common.databases.clone(),
            },
            machine: AdapterSlot::new(Adapter::sharing(rows, Arc::clone(make), common.clone())),
            restored: Vec::new(),
        };
        let mut parts: Parts<L, M> = self.workers.drain(..).map(of_worker).collect();
        let groups = std::mem::take(&mut self.groups);
        let loaded = signals.supervise(context::inheriting(move || {
            for found in groups {
                let group = found.group;
                let worker = worker_of(found.group, parts.len());
                let loaded = parts[worker].machine.adapter().load(group);
                loaded.map_err(|why| StartError::Load { group, why })?;
                parts[worker].restored.push(found);
            }
            Ok(parts)
        }));
        loaded.map_err(StartError::Fatal)?
    }

    /// Starts the storage, which reports the completions of each worker to its sink.
    fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>) {
        let storage = self.roster.storage.read();
        storage.as_ref().expect("it is open").start(sinks);
    }

    /// Opens the network. Returns it with the queue of the calls that it receives.
    fn connect(
        &self,
        node: NodeId,
        network: impl Network,
        intake: &Intake,
        signals: &Arc<Signals>,
    ) -> Result<(Arc<dyn OpenNetwork>, mpsc::UnboundedReceiver<Call>), StartError> {
        let (calls, called) = mpsc::unbounded_channel();
        let handler = ArrivalHandler {
            intake: intake.clone(),
            snapshots: intake.snapshots(Arc::clone(&self.staging)),
            roster: Arc::clone(&self.roster),
            signals: Arc::clone(signals),
            calls,
        };
        let caller = Caller {
            node,
            incarnation: self.incarnation,
            introduction: self.roster.introduction(),
            peers: self.roster.peers(),
        };
        let network = network.open(caller, Arc::new(handler));
        Ok((network.map_err(StartError::Network)?, called))
    }
}

/// Returns the sink to which the storage reports the completions of each worker. If `defers` is set, the
/// workers send the frames that have waited for an fsync.
fn completion_sinks(
    intake: &Intake,
    network: &Arc<dyn OpenNetwork>,
    defers: bool,
) -> impl Iterator<Item = Arc<dyn CompletionSink>> {
    (0..intake.workers()).map(move |worker| {
        if defers {
            intake.deferring_sink(worker)
        } else {
            intake.sink(worker, network.clone())
        }
    })
}
