//! Assembles a node from its storage, network and state machine, and starts these parts in the required
//! order.

use super::adapter::{Adapter, Living, Make, PeerList};
use super::background::Background;
use super::calls::BODY_BYTES_MAX;
use super::links::ArrivalHandler;
use super::metrics::Tallies;
use super::options::Options;
use super::roster::{Introduction, Roster};
use super::shared::{Shared, Signals};
use super::{Machine, Node, StartError};
use crate::host::{Host, Intake, WorkerParts, worker_of};
use crate::inbox::InboxLimits;
use crate::parts::{Caller, Network, Owner, Rows, Storage};
use crate::snapshot::SnapshotStaging;
use crate::storage::RaftStorage;
use crate::types::{GroupId, NodeId};
use crate::worker::WorkerOptions;
use std::hash::{BuildHasher, RandomState};
use std::marker::PhantomData;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// A builder that configures and starts a [`Node`].
pub struct Builder<S, N, M> {
    id: NodeId,
    storage: S,
    network: N,
    make: Make<M>,
    options: Options,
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
        }
    }

    /// Replaces the default options.
    pub fn options(self, options: Options) -> Builder<S, N, M> {
        Builder { options, ..self }
    }

    /// Opens the storage and the network, and resumes the groups that the storage contains.
    ///
    /// This blocks while it reads the disk. It does not need a Tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns an error if the options are invalid, the storage or the network cannot be opened, a saved
    /// state cannot be loaded, or the background thread cannot be started.
    pub fn start(self) -> Result<Node<M>, StartError> {
        let (id, network, options) = (self.id, self.network, self.options);
        options.check(id)?;
        let background = Background::start().map_err(StartError::Thread)?;
        let (living, peers) = (Living::default(), PeerList::default());
        let adapter = |rows| Adapter::sharing(rows, Arc::clone(&self.make), living.clone(), peers.clone());
        let disk = Disk::open(id, options.workers, self.storage, &network, adapter)?;

        let intake = Intake::new(options.workers, InboxLimits::default());
        let (signals, (calls, called)) = (Arc::<Signals>::default(), mpsc::unbounded_channel());
        let door = ArrivalHandler {
            intake: intake.clone(),
            snapshots: intake.snapshots(disk.staging),
            roster: Arc::clone(&disk.roster),
            signals: Arc::clone(&signals),
            calls,
        };
        let caller = Caller {
            node: id,
            incarnation: disk.incarnation,
            introduction: disk.roster.introduction(),
            peers: disk.roster.peers(),
        };
        let called_by = Instant::now() + network.calling_time();
        let network = network
            .open(caller, Arc::new(door))
            .map_err(StartError::Network)?;

        let sinks = (0..options.workers).map(|worker| intake.sink(worker, network.clone()));
        disk.roster
            .storage()
            .as_ref()
            .expect("it is open")
            .start(sinks.collect());
        let tallies = Arc::new(Tallies::new(options.workers));
        let (way_out, of_workers) = (Arc::new(network.clone()), worker_options(&options));
        let host = Host::start(intake.clone(), way_out, disk.parts, &of_workers, tallies.clone());
        let shared = Arc::new(Shared {
            id,
            options,
            intake,
            rafts: host.rafts(),
            network,
            roster: disk.roster,
            living,
            peers,
            promises: Default::default(),
            called_by,
            background,
            signals,
            check: |payload| Adapter::<M>::read_command(payload).map(drop),
        });
        shared
            .background
            .runtime
            .spawn(Arc::clone(&shared).attend(called));
        Ok(Node {
            shared,
            host: Some(host),
            tallies,
            machine: PhantomData,
        })
    }
}

impl<S, N, M> std::fmt::Debug for Builder<S, N, M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Builder({}, {:?})", self.id, self.options)
    }
}

/// The opened storage of a node whose workers have not started yet.
struct Disk<L, M> {
    /// The parts of each worker, with the states of its groups already loaded.
    parts: Vec<WorkerParts<L, Adapter<M>>>,
    roster: Arc<Roster>,
    staging: Arc<dyn SnapshotStaging>,
    incarnation: u64,
}

impl<L: RaftStorage, M: Machine> Disk<L, M> {
    fn open(
        node: NodeId,
        workers: usize,
        storage: impl Storage<Log = L>,
        network: &impl Network,
        adapter: impl Fn(Box<dyn Rows>) -> Adapter<M>,
    ) -> Result<Disk<L, M>, StartError> {
        let address = network.address(node).map_err(StartError::Network)?;
        let cluster = network.cluster();
        let opened = storage
            .open(Owner {
                cluster,
                node,
                workers,
            })
            .map_err(StartError::Storage)?;
        let of_worker = |(storage, rows)| WorkerParts {
            storage,
            machine: adapter(rows),
            restored: Vec::new(),
        };
        let mut parts: Vec<_> = opened.workers.into_iter().map(of_worker).collect();
        for found in opened.groups {
            let (group, worker) = (found.group, worker_of(found.group, workers));
            let loaded = parts[worker].machine.load(group);
            loaded.map_err(|why| StartError::Load { group, why })?;
            parts[worker].restored.push(found);
        }
        let logs = parts.iter().map(|parts| parts.storage.payload_bytes_max());
        let own = Introduction::new(
            opened.disk,
            opened.incarnation,
            address,
            logs.fold(BODY_BYTES_MAX, usize::min),
        );
        let staging = opened.storage.staging();
        let roster = Roster::begin(node, own, network.peers(), &opened.roster, opened.storage);
        Ok(Disk {
            parts,
            roster: Arc::new(roster.map_err(StartError::Storage)?),
            staging,
            incarnation: opened.incarnation,
        })
    }
}

fn worker_options(options: &Options) -> WorkerOptions {
    WorkerOptions {
        replica: options.raft.clone(),
        patience: options.raft.election_timeout_max.saturating_mul(2),
        seed: RandomState::new().hash_one(()),
        ..WorkerOptions::default()
    }
}
