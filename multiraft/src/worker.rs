//! The worker: one thread's groups, and the turn they take together. Sans-IO: it is told the time, it is handed what
//! arrived, it calls the three traits and never waits. How the thread sleeps between turns is the host's business.
//!
//! A turn costs what its touched groups cost. A group nobody spoke to, and whose deadline has not come, is not looked
//! at; a thousand silent groups are as cheap as none.
//!
//! **Entry cache.** Each replica keeps the tail of its log in memory (`Options::tail_bytes_max`), so that followers a
//! little behind are served without reading a disk. That tail is this crate's entry cache; there is no second copy.
//! The worker divides [`WorkerOptions::tail_bytes`] among its groups when they are made: an equal share for each, not
//! below [`TAIL_BYTES_PER_GROUP_MIN`], not above the replica's own maximum. A silent group's tail shrinks to what is
//! not yet applied and durable plus its share, so the sum is bounded by the budget, or by the minimum times the groups.
//! Entries that every member has leave it at once, so as a rule it holds only what is under way.
//!
//! **Losing leadership.** A proposal that waits when its leader steps down is not answered at once: the next leader
//! usually commits it within an election. It is `Answered` when its own entry is applied here, refused as `NotLeader`
//! (definitely without effect) when another entry is applied at its index, and `Unknown` when neither happened within
//! [`WorkerOptions::patience`].

mod applying;
mod backpressure;
mod bars;
mod checkpoints;
mod clock;
mod completions;
mod control;
mod ids;
mod lifecycle;
mod liveness;
mod messages;
mod opening;
mod options;
mod output;
mod report;
mod requests;
mod snapshots;
mod splits;
#[cfg(test)]
mod tests;

pub use clock::Clock;
pub use options::WorkerOptions;
pub use report::Turn;

use crate::counters::Counters;
use crate::event::Event;
use crate::group::Group;
use crate::inbox::{Inbox, InboxSender};
use crate::limits::{APPEND_BYTES_MAX, READS_BYTES_SOFT, READS_TIME_SOFT, WAKES_PER_HEARTBEAT_MAX};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::room::Allowance;
use crate::shipping::Shipping;
use crate::storage::{RaftStorage, RestoredGroup};
use crate::timers::Timers;
use crate::types::{GroupId, Instant, Stamp};
use applying::Applying;
use backpressure::Backpressure;
use checkpoints::Checkpoints;
use clock::Moment;
use ids::{IdHasher, Ids};
use indexmap::IndexMap;
use lifecycle::Lifecycle;
use liveness::PeerLiveness;
use output::Output;
use raft_core::{Options, Replica, Status};
use requests::Requests;
use std::collections::BTreeSet;
use std::hash::BuildHasherDefault;
use std::sync::Arc;

/// One thread's groups.
#[derive(Debug)]
pub struct Worker<S, N, M> {
    options: WorkerOptions,
    /// The options of the most recently started replica. The next replica shares them if its tail limit is equal.
    replica_options: Arc<Options>,
    storage: S,
    network: N,
    machine: M,

    groups: Groups,
    timers: Timers,
    busy: Busy,
    /// The groups that had work in the last turn.
    touched: Vec<GroupId>,
    /// The number of quiescent groups.
    resting: isize,
    lifecycle: Lifecycle,
    ids: Ids,
    stopped: bool,

    requests: Requests,
    allowance: Allowance,
    output: Output,
    applying: Applying,
    checkpoints: Checkpoints,
    shipping: Shipping,
    liveness: PeerLiveness,
    backpressure: Backpressure,

    moment: Moment,
    /// The report that the current turn is building.
    turn: Turn,
    counters: Counters,
}

/// Looked up several times for every group that a turn touches: by hash, and iterated in an order that history alone decides.
type Groups = IndexMap<GroupId, Box<Group>, BuildHasherDefault<IdHasher>>;

/// Where the worker has to go.
#[derive(Debug, Default)]
struct Busy {
    /// Groups with work for this turn, or for the next.
    groups: Vec<GroupId>,
    /// Since when the store has finished no batch, although one waits.
    waiting_since: Option<Instant>,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// A worker with what a restart found. Every group has work in the first turn: committed entries to apply again,
    /// and deadlines to arm.
    pub fn new(
        storage: S,
        network: N,
        machine: M,
        restored: Vec<RestoredGroup>,
        mut options: WorkerOptions,
        now: Instant,
    ) -> Worker<S, N, M> {
        options.payload_bytes_max = options.payload_bytes_max.min(storage.payload_bytes_max());
        options
            .replica
            .check()
            .expect("the options of replicas were checked");
        let snapshots_max = options.snapshots_max;
        let append_bytes = options.replica.append_bytes_max;
        assert!(
            append_bytes <= APPEND_BYTES_MAX,
            "appends of {append_bytes} bytes may not fit into a frame"
        );
        let is_in_process = network.is_in_process();
        let mut worker = Worker {
            replica_options: Arc::new(options.replica.clone()),
            options,
            storage,
            network,
            machine,
            groups: Groups::default(),
            timers: Timers::default(),
            busy: Busy::default(),
            touched: Vec::new(),
            resting: 0,
            lifecycle: Lifecycle::default(),
            ids: Ids::default(),
            stopped: false,
            requests: Requests::default(),
            allowance: Allowance::default(),
            output: Output::new(is_in_process),
            applying: Applying::default(),
            checkpoints: Checkpoints::default(),
            shipping: Shipping::new(snapshots_max),
            liveness: PeerLiveness::default(),
            backpressure: Backpressure::default(),
            moment: Moment { now, wall: None },
            turn: Turn::default(),
            counters: Counters::default(),
        };
        let expected = restored.len();
        for group in restored {
            if worker.restore_uninitialized(group.group, group.replica, &group.restored)
                || worker.hold_back(&group)
            {
                continue;
            }
            worker.open(
                group.group,
                group.replica,
                group.restored,
                &group.descriptor,
                expected,
            );
        }
        worker
    }

    /// One turn: everything that has already happened goes in, everything that follows goes out. Never blocks.
    ///
    /// Order matters: completions before messages (an acknowledgement may free a window a message needs), births too
    /// (a message may already wait for the newborn), reads before proposals (a read never waits for the writes of its
    /// own turn), control last. Frames leave and the batch is submitted before anything is applied: the network and
    /// the disk work while the state machine does.
    pub fn turn(&mut self, inbox: &mut Inbox, clock: &impl Clock) -> Turn {
        let events = inbox.drain();
        self.touched.clear();
        self.begin(clock); // after the drain: a pause between must not make a lease look fresh
        self.check_liveness();
        for event in events {
            self.dispatch(event);
        }
        self.fire_timers();
        self.check_barred();
        self.report_unreachable();
        self.resume_deferred();
        self.resume_loaded();

        self.busy.groups.sort_unstable();
        let room = std::mem::take(&mut self.touched);
        let touched = std::mem::replace(&mut self.busy.groups, room);
        for &group in &touched {
            self.advance(group, clock); // requests in, `ready` out, folded with the other groups'
        }

        self.send(); // one frame per node and lane: may leave now
        self.submit(); // one batch: what must be durable first, with what may leave only then
        self.apply(clock); // committed and durable here
        let late = clock.now() + READS_TIME_SOFT;
        for &group in &touched {
            self.finish_group(group, &|| clock.now() >= late); // reads that can be served, deadlines, invariants
        }
        self.destroy_removed(); // those whose own removal is applied
        self.answer();
        self.checkpoint();
        self.shipping.start(&mut self.storage, &self.network);
        self.resume_loaded(); // after this turn's last load was queued, so that its end wakes the worker
        self.end(touched, clock)
    }

    /// Tells the worker the way into its own inbox: how the end of a snapshot's stream comes back. Without it, no snapshots
    /// are sent.
    pub fn connect(&mut self, back: InboxSender) {
        self.shipping.connect(back);
    }

    /// Snapshots being sent, and waiting to be.
    pub fn snapshots(&self) -> (usize, usize) {
        self.shipping.load()
    }

    /// What the last turns counted.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// A replica at a glance.
    pub fn status(&self, group: GroupId) -> Option<Status> {
        self.groups.get(&group).map(|group| group.replica().status())
    }

    /// The groups that live here, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        let ids: BTreeSet<GroupId> = self.groups.keys().copied().collect();
        ids.into_iter()
    }

    /// The groups the last turn touched, in order.
    pub fn touched(&self) -> &[GroupId] {
        &self.touched
    }

    /// True once a turn has taken `Control::Stop`: everyone is answered, no turn need follow.
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// False.
    #[deprecated(note = "has no effect: a worker wakes for every report")]
    pub fn can_reports_wait(&self) -> bool {
        false
    }

    /// Reads and proposals taken and not answered.
    pub fn waiting(&self) -> usize {
        self.requests.waiting
    }

    /// Bytes of those proposals.
    pub fn waiting_bytes(&self) -> usize {
        self.requests.waiting_bytes
    }

    /// The state machine.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Lets the store write on this thread what the last turn submitted; see [`RaftStorage::write_here`].
    pub fn write_here(&mut self) {
        self.storage.write_here();
    }

    /// The storage.
    pub fn storage(&self) -> &S {
        &self.storage
    }

    fn begin(&mut self, clock: &impl Clock) {
        let now = clock.now().max(self.moment.now);
        self.moment = Moment { now, wall: None };
        self.machine.tell_time(now);
        self.requests.reads_room = READS_BYTES_SOFT;
        self.allowance.begin(now, self.storage.room());
        self.output.sends.set_short(self.allowance.is_short());
        self.output.after_fsync.set_short(self.allowance.is_short());
        self.counters.turns += 1;
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Storage(completion) => self.on_completion(completion),
            Event::Messages { from, messages } => self.on_messages(from, messages),
            Event::Notices { from, notices } => self.on_notices(from, notices),
            Event::Short(node) => {
                let patience = self.options.replica.election_timeout_max;
                self.allowance.on_short(node, self.moment.now, patience);
            }
            Event::Unreachable(node) => {
                self.liveness.unreachable.insert(node);
            }
            Event::Snapshot(event) => self.on_snapshot(*event),
            Event::Read {
                group,
                query,
                policy,
                ticket,
            } => self.on_read(group, query, policy, ticket),
            Event::Propose {
                group,
                payload,
                ticket,
            } => self.on_propose(group, payload, ticket),
            Event::Control(control) => self.on_control(control),
        }
    }

    /// Wakes the groups whose deadline has come, and then those whose deadline is near: heartbeats may leave an eighth of their
    /// interval early, never late. Leaders that sent theirs together go on so. A worker with thousands of them therefore wakes eight
    /// times an interval, and a frame carries the heartbeats of many.
    fn fire_timers(&mut self) {
        let now = self.moment.now;
        let ahead = self.options.replica.heartbeat_interval / WAKES_PER_HEARTBEAT_MAX;
        let mut until = now;
        while let Some((due, id)) = self.timers.pop(until) {
            let Some(group) = self.groups.get_mut(&id) else {
                continue;
            };
            if group.armed != Some(due) {
                continue; // void: an earlier one took its place
            }
            group.armed = None;
            until = now + ahead;
            let own = group.id;
            let replica = touch(&mut self.busy, id, group);
            self.liveness.report_lost_peers(now, own, replica);
            replica.tick_ahead(now, ahead);
            group.give_up(now, &mut self.requests.answers);
            self.campaign_again(id);
            self.on_timer(id);
        }
    }

    /// Hands the group its requests of this turn and folds what it asks for with what the others ask for.
    fn advance(&mut self, id: GroupId, clock: &impl Clock) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        group.enter(self.busy.waiting_since); // reports that came since may have said that the disk moves
        group.ask(self.moment.now, &mut self.ids.read, &mut self.requests.answers);
        let stamp = match (group.waiters.need_stamp(), group.replica().is_leader()) {
            (true, true) => self.machine.stamp(id, self.moment.wall(clock)),
            (true, false) => self.moment.wall(clock).max(self.machine.clock(id)), // reads at a follower, at most
            (false, _) => Stamp(0),
        };
        let moment = self.moment;
        self.counters.proposed += group.propose(moment.now, stamp, &mut self.requests.answers);
        let ready = group.enter(self.busy.waiting_since).1.ready();
        for lapse in &ready.lapses {
            self.counters.lapses += 1;
            self.turn.lapses.push((id, group.node_of(lapse.member), *lapse));
        }
        if let Some(change) = ready.leadership {
            group.on_leadership(
                &change,
                moment.now,
                self.options.patience,
                &mut self.requests.answers,
            );
            self.counters.elected += u64::from(change.is_self);
            self.turn.leadership.push((id, change));
        }
        for grant in &ready.reads {
            group
                .waiters
                .on_granted(*grant, stamp, moment.now + self.options.patience);
        }
        for (read, refused) in &ready.reads_refused {
            group.on_read_refused(*read, *refused, &mut self.requests.answers);
        }
        self.fold(id, ready);
    }

    fn finish_group(&mut self, id: GroupId, is_late: &dyn Fn() -> bool) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        group.leave();
        self.resting += group.count_rest();
        self.requests.waiting_bytes -= group.waiters.released_bytes();
        let (now, room) = (self.moment.now, (&mut self.requests.reads_room, is_late));
        self.counters.reads += group.serve(id, &mut self.machine, now, room, &mut self.requests.answers);
        let has_reads_left = self.requests.reads_room == 0 && group.has_reads_left();
        if group.replica().has_ready() || has_reads_left {
            touch(&mut self.busy, id, group); // a turn of its own, at once: outputs leave in the order of the turn
        }
        self.applying.wait(id, group.waiters.awaited_load());
        let due = group.deadline();
        self.timers.arm(id, &mut group.armed, due);
        group.check(id);
    }

    fn end(&mut self, touched: Vec<GroupId>, clock: &impl Clock) -> Turn {
        self.counters.refusals = self.allowance.refusals;
        self.counters.touched += touched.len() as u64;
        self.counters.resting = self.resting as u64;
        self.touched = touched;
        let mut turn = std::mem::take(&mut self.turn);
        turn.now = self.moment.now;
        turn.took = clock.now() - turn.now;
        turn.deadline = match self.busy.groups.is_empty() {
            true => [
                self.timers.next(),
                self.liveness.due(),
                self.barred_check_at(),
                self.backpressure.deadline(),
            ]
            .into_iter()
            .flatten()
            .min(),
            false => Some(self.moment.now),
        };
        turn
    }
}

/// Notes that the group has work, once, and gives its replica.
fn touch<'a>(busy: &mut Busy, id: GroupId, group: &'a mut Group) -> &'a mut Replica {
    let (is_new, replica) = group.enter(busy.waiting_since);
    if is_new {
        busy.groups.push(id);
    }
    replica
}
