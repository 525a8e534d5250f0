//! One simulated node: its clock, its disk, its way out, and, while it is up, a process of production workers.

use super::bugs::Bug;
use super::check::replica_of;
use super::clock::{Nanos, NodeClock, Time};
use super::disk::{Found, Ledger, Log, Medium, Part};
use super::keys;
use super::machine::Machine;
use super::network::Port;
use super::options::Options;
use super::past::Kept;
use super::rng::Rng;
use super::routing::Router;
use super::schedule::Place;
use multiraft::host::{Homes, worker_of};
use multiraft::{
    Birth, Clock, Control, EntryId, Event, GroupId, Inbox, InboxLimits, InboxSender, Instant, Membership,
    Neighbours, NodeId, ReplicaId, RestoredGroup, SilentBell, Snapshots, Stamp, Turn, Worker, WorkerOptions,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A node, up or down.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) clock: NodeClock,
    time: Time,
    /// What it is made of, is all the same to the node.
    pub(super) medium: Box<dyn Medium>,
    /// What is on it, by worker.
    pub(super) ledgers: Vec<Ledger>,
    /// It takes nothing more.
    pub(super) is_full: Arc<AtomicBool>,
    pub(super) port: Port,
    /// Which worker has which group, in its last process.
    homes: Arc<Homes>,
    /// Empty while it is down.
    pub(super) seats: Vec<Seat>,
    /// While it is up, on a store: the way for requests.
    pub(super) router: Option<Router>,
    /// While it is up: the way in for snapshots.
    pub(super) snapshots: Option<Snapshots>,
    /// While it is up, and its groups may rest: who else is there.
    pub(super) neighbours: Option<Arc<Neighbours>>,
    /// How many ids its replicas of a group were given after the founder's.
    pub(super) ids: BTreeMap<GroupId, u64>,
    /// Counts its processes.
    pub(super) life: u64,
    /// Its process does nothing before then.
    pub(super) paused_until: Nanos,
    /// Its disk does nothing before then.
    pub(super) hung_until: Nanos,
    /// Its process has other options than the run began with.
    pub(super) is_revised: bool,
}

/// A worker and the way to it.
#[derive(Debug)]
pub(super) struct Seat {
    pub(super) worker: Worker<Log, Port, Machine>,
    pub(super) machine: Machine,
    pub(super) sender: InboxSender,
    inbox: Inbox,
    /// A turn is scheduled.
    pub(super) awake: bool,
    /// The deadline that is scheduled.
    pub(super) timer: Option<Nanos>,
}

/// What a turn reads: time stands still during it.
struct Reading {
    now: Instant,
    stamp: Stamp,
}

impl Clock for Reading {
    fn now(&self) -> Instant {
        self.now
    }

    fn stamp(&self) -> Stamp {
        self.stamp
    }
}

impl Node {
    /// A node with an empty disk, whose books these are.
    pub(super) fn new(
        id: NodeId,
        (clock, time): (NodeClock, Time),
        medium: Box<dyn Medium>,
        ledgers: Vec<Ledger>,
    ) -> Node {
        Node {
            id,
            clock,
            time,
            medium,
            homes: Arc::new(Homes::new(ledgers.len())),
            ledgers,
            is_full: Arc::default(),
            router: None,
            snapshots: None,
            neighbours: None,
            ids: BTreeMap::new(),
            port: Port::default(),
            seats: Vec::new(),
            life: 0,
            paused_until: 0,
            hung_until: 0,
            is_revised: false,
        }
    }

    /// The worker that has the group, or would have it.
    pub(super) fn home(&self, group: GroupId) -> usize {
        self.homes.of(group)
    }

    /// Where its host takes what is said to a group.
    pub(super) fn way(&self, group: GroupId, bug: Option<Bug>) -> usize {
        match bug {
            Some(Bug::HostForgetsHomes) => worker_of(group, self.seats.len()),
            _ => self.home(group),
        }
    }

    /// The books in which the group is.
    pub(super) fn ledger(&self, group: GroupId) -> &Ledger {
        &self.ledgers[self.home(group)]
    }

    pub(super) fn is_up(&self) -> bool {
        !self.seats.is_empty()
    }

    /// Its replica of a group, if one lives here, with a state or without.
    pub(super) fn replica(&self, group: GroupId) -> Option<ReplicaId> {
        let books = self.ledger(group).lock();
        books.accepted.get(&group).map(|log| log.replica)
    }

    /// An id above all that its replicas of the group ever had.
    pub(super) fn next_id(&mut self, group: GroupId, bug: Option<Bug>) -> ReplicaId {
        let given = self.ids.entry(group).or_default();
        if bug != Some(Bug::IdsUsedAgain) || *given == 0 {
            *given += 1;
        }
        replica_of(group, self.id, *given)
    }

    /// The way in for snapshots.
    pub(super) fn snapshots(&self) -> &Snapshots {
        self.snapshots.as_ref().expect("the process is up")
    }

    /// The place of a worker in the present life.
    pub(super) fn place(&self, worker: usize) -> Place {
        Place {
            node: self.id,
            worker,
            life: self.life,
        }
    }

    /// True while this life lasts.
    pub(super) fn is_alive(&self, place: Place) -> bool {
        self.is_up() && self.life == place.life
    }

    /// Starts a process on what the disk kept. Groups that a founder never had are born. Returns what was found, and what
    /// was missing.
    pub(super) fn start(
        &mut self,
        now: Nanos,
        options: &Options,
        bug: Option<Bug>,
    ) -> (Vec<RestoredGroup>, Option<String>) {
        self.life += 1;
        self.paused_until = 0;
        self.is_revised = options.is_revised;
        let workers = usize::try_from(options.workers).expect("a few workers");
        let may_rest = self.id.0 + options.restless <= options.nodes;
        let neighbours = Neighbours::new(self.life, workers, &options.raft);
        self.neighbours = may_rest.then(|| Arc::new(neighbours));
        let Found {
            parts,
            staging,
            missing,
            view,
        } = self.medium.open(workers, options.disk.sizes);
        self.ledgers[0].lock().records += 1; // that it started
        let found = parts.iter().flat_map(|part| part.restored.clone()).collect();
        self.homes = Arc::new(Homes::new(workers));
        for (number, part) in parts.into_iter().enumerate() {
            let seat = self.seat(number, part, now, options);
            self.seats.push(seat);
        }
        let senders: Vec<InboxSender> = self.seats.iter().map(|seat| seat.sender.clone()).collect();
        let homes = Arc::clone(&self.homes);
        let way = move |group: GroupId| senders[homes.of(group)].clone();
        self.snapshots = Some(Snapshots::new(staging, Arc::new(way)));
        let router = |view| Router::new((self.id, self.life), view, self.time.clone(), options, bug);
        self.router = view.map(router);
        (found, missing)
    }

    fn seat(&mut self, number: usize, part: Part, now: Nanos, options: &Options) -> Seat {
        let (inbox, sender) = Inbox::new(InboxLimits::default(), Arc::new(SilentBell));
        for found in &part.restored {
            self.homes.settle(found.group, number);
        }
        let is_new = |birth: &Birth| {
            let is_found = part.restored.iter().any(|found| found.group == birth.group);
            !is_found && part.storage.may_bear(birth.group, birth.replica)
        };
        let births = self.births(options, number).into_iter().filter(is_new);
        sender.push_all(births.map(|birth| Event::Control(Control::Create(Box::new(birth)))));
        let mut machine = Machine::new(part.machine);
        // A host's monotonic clock starts at 0 in each process, and this one does not. Groups are opened before the first turn.
        multiraft::StateMachine::tell_time(&mut machine, self.clock.read(now));
        let seed = self.id.0 ^ (self.life << 8) ^ ((number as u64) << 32);
        let mut worker = Worker::new(
            Log::new(
                self.ledgers[number].clone(),
                part.storage,
                Arc::clone(&self.is_full),
            ),
            self.port.clone(),
            machine.clone(),
            part.restored,
            worker_options(options, seed, self.neighbours.is_some()),
            self.clock.read(now),
        );
        worker.connect(sender.clone());
        if let Some(neighbours) = &self.neighbours {
            worker.watch(Arc::clone(neighbours), number);
        }
        Seat {
            worker,
            machine,
            sender,
            inbox,
            awake: false,
            timer: None,
        }
    }

    /// The groups of a worker as they are founded here, if this node is a founder. Elsewhere their members make them.
    fn births(&self, options: &Options, worker: usize) -> Vec<Birth> {
        let is_founder = self.id.0 <= options.founders;
        let groups = keys::groups(options).filter(|group| is_founder && self.home(*group) == worker);
        groups
            .map(|group| Birth {
                group,
                replica: replica_of(group, self.id, 0),
                membership: founders(options, group),
                base: EntryId::ZERO,
                split: None,
                descriptor: keys::founded(options, group).encode(),
            })
            .collect()
    }

    /// Its disk as a power cut would leave it now.
    pub(super) fn copy(&self, rng: &mut Rng) -> Kept {
        let ledgers: Vec<Ledger> = self.ledgers.iter().map(Ledger::copy).collect();
        Kept {
            medium: self.medium.copy(&ledgers, rng),
            ledgers,
        }
    }

    /// It has this disk from now on; the one that it had.
    pub(super) fn exchange(&mut self, kept: Kept) -> Kept {
        Kept {
            medium: std::mem::replace(&mut self.medium, kept.medium),
            ledgers: std::mem::replace(&mut self.ledgers, kept.ledgers),
        }
    }

    /// The process is gone, and what it had not sent with it.
    pub(super) fn stop(&mut self) {
        self.seats.clear();
        (self.snapshots, self.neighbours, self.router) = (None, None, None);
        self.port.take();
    }

    /// Takes a turn.
    pub(super) fn turn(&mut self, worker: usize, now: Nanos) -> Turn {
        let reading = Reading {
            now: self.clock.read(now),
            stamp: self.clock.stamp(now),
        };
        let seat = &mut self.seats[worker];
        seat.awake = false;
        let turn = seat.worker.turn(&mut seat.inbox, &reading);
        for group in &turn.born {
            self.homes.settle(*group, worker); // as a host does, before anything leaves
        }
        turn
    }
}

fn worker_options(options: &Options, seed: u64, rests: bool) -> WorkerOptions {
    let replica = raft_core::Options {
        rests,
        ..options.raft.clone()
    };
    WorkerOptions {
        replica,
        patience: options.raft.election_timeout_max * 2,
        seed,
        ..WorkerOptions::default()
    }
}

/// The members a group begins with.
pub(super) fn founders(options: &Options, group: GroupId) -> Membership {
    let nodes = (1..=options.founders).map(NodeId);
    Membership::of_voters(nodes.map(|node| (replica_of(group, node, 0), node)))
}
