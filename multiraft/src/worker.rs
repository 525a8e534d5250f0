//! The worker, which drives the Raft groups of one thread in turns.
//!
//! The worker performs no I/O itself and never waits. The host gives it the time and the events that have
//! arrived, and the worker calls the storage, the network and the state machine. The host decides how the
//! thread sleeps between turns. [`Worker::turn`] lists the steps of a turn, and the submodules implement
//! them. With the builder, the state machine runs between turns instead of in them (`jobs.rs`).
//!
//! The cost of a turn depends only on the groups that have work in it, which are called *touched*. The worker
//! does not visit a group that has no event and whose deadline has not come, so a thousand idle groups cost
//! as little as none.
//!
//! **Entry cache.** Each replica keeps the tail of its log in memory (`Options::tail_bytes_max`), so that it
//! can serve followers that lag slightly without reading the disk. This tail is the only entry cache in the
//! crate. The worker divides [`WorkerOptions::tail_bytes`] among its groups when it starts them. Each gets an
//! equal share, but no less than `TAIL_BYTES_PER_GROUP_MIN` and no more than the replica's own maximum. The
//! tail of an idle group shrinks to its share plus the entries that are not yet applied and durable. The
//! total is therefore bounded by the budget, or by the minimum times the number of groups. Entries that every
//! member has are evicted at once, so the tail usually holds only entries in flight.
//!
//! **Losing leadership.** When a leader steps down, its pending proposals are not answered at once, because
//! the next leader usually commits them within one election. A proposal is `Answered` when its own entry is
//! applied here. It is refused with `NotLeader`, and definitely had no effect, when another entry is applied
//! at its index. Its outcome is `Unknown` if neither happens within [`WorkerOptions::patience`].

mod applying;
mod backlogs;
mod backpressure;
mod bars;
mod checkpoints;
mod clock;
mod completions;
mod control;
mod elections;
mod ids;
#[cfg_attr(not(feature = "node"), allow(dead_code))]
mod jobs;
mod leases;
mod lifecycle;
mod liveness;
mod messages;
mod node_leases;
mod opening;
mod options;
mod output;
mod prefetching;
mod relocating;
mod report;
mod requests;
mod snapshots;
mod splits;
#[cfg(test)]
mod tests;
mod transfers;

pub use clock::Clock;
#[cfg(feature = "node")]
pub(crate) use jobs::{CommandTime, HandoverReason, JOB_TIME_SOFT, Job, JobMachine, SHED};
#[cfg(test)]
pub(crate) use jobs::{SEEDED_BUG, StandbyBug};
pub use options::WorkerOptions;
pub use report::Turn;
pub use transfers::{TransferPhase, TransferStatus};

use crate::counters::Counters;
use crate::event::Event;
use crate::group::Group;
use crate::inbox::{Inbox, InboxSender};
use crate::limits::{APPEND_BYTES_MAX, READS_BYTES_SOFT, READS_TIME_SOFT, WAKES_PER_HEARTBEAT_MAX};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::room::Allowance;
use crate::shipping::SnapshotSender;
use crate::storage::{RaftStorage, RestoredGroup};
use crate::terms::Terms;
use crate::timers::{Timers, earliest};
use crate::types::{GroupId, Instant, Timestamp};
use crate::waiters::Waiters;
use applying::ApplyState;
use backlogs::Backlogs;
use backpressure::Backpressure;
use checkpoints::Checkpoints;
use clock::Moment;
use elections::Elections;
use ids::{IdHasher, Ids};
use indexmap::IndexMap;
use jobs::Jobs;
use lifecycle::Lifecycle;
use liveness::PeerLiveness;
use node_leases::NodeLeases;
use output::Output;
use prefetching::Reach;
use raft_core::{Options, Replica, Status};
use relocating::Strays;
use requests::Requests;
use std::hash::BuildHasherDefault;
use std::sync::Arc;
use transfers::Transfers;

/// Drives the Raft groups of one thread. The host calls [`turn`](Self::turn) whenever events have arrived or
/// a deadline has come.
#[derive(Debug)]
pub struct Worker<S, N, M> {
    options: WorkerOptions,
    /// The options of the most recently started replica. The next replica shares them if it has the same
    /// limit for its in-memory log tail.
    replica_options: Arc<Options>,
    storage: S,
    network: N,
    machine: M,

    groups: Groups,
    timers: Timers,
    busy: WorkList,
    /// The groups that had work in the last turn.
    touched: Vec<GroupId>,
    /// The number of quiescent groups.
    resting: isize,
    lifecycle: Lifecycle,
    strays: Strays,
    ids: Ids,
    stopped: bool,

    requests: Requests,
    allowance: Allowance,
    output: Output,
    applying: ApplyState,
    backlogs: Backlogs,
    /// The state of the jobs, or `None` if the turns run the state machine themselves.
    jobs: Option<Jobs>,
    checkpoints: Checkpoints,
    shipping: SnapshotSender,
    transfers: Transfers,
    liveness: PeerLiveness,
    node_leases: NodeLeases,
    /// The table in which the worker publishes the terms of its replicas, if its host has one.
    terms: Option<Arc<Terms>>,
    elections: Elections,
    backpressure: Backpressure,

    moment: Moment,
    /// The report that the current turn is building.
    turn: Turn,
    counters: Counters,
}

/// The groups of a worker by ID. This is a hash map because a turn looks up each touched group several times.
/// Its iteration order is deterministic, because it depends only on the order of insertions and removals.
type Groups = IndexMap<GroupId, Box<Group>, BuildHasherDefault<IdHasher>>;

/// The list of groups that have work, and the state of the disk that is passed to each replica when it is
/// visited.
#[derive(Debug, Default)]
struct WorkList {
    /// The groups that have work in this turn or in the next one.
    groups: Vec<GroupId>,
    /// The time since which a log batch has been in flight without the store completing any batch. `None` if
    /// no batch is in flight.
    waiting_since: Option<Instant>,
    /// The number of inputs that have loaded a group without adding it to `groups`.
    extra_visits: u64,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Creates a worker for the groups that were `restored` from the storage.
    ///
    /// Every group has work in the first turn, in which it applies its committed entries again and arms its
    /// timers.
    ///
    /// # Panics
    ///
    /// Panics if `options.replica` fails [`Options::check`], if its `append_bytes_max` exceeds
    /// [`APPEND_BYTES_MAX`], or if `restored` contains a group twice.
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
            .expect("the replica options must pass `Options::check`");
        let snapshots_max = options.snapshots_max;
        let append_bytes = options.replica.append_bytes_max;
        assert!(
            append_bytes <= APPEND_BYTES_MAX,
            "append_bytes_max is {append_bytes} bytes, which is too large for a frame"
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
            busy: WorkList::default(),
            touched: Vec::new(),
            resting: 0,
            lifecycle: Lifecycle::default(),
            strays: Strays::default(),
            ids: Ids::default(),
            stopped: false,
            requests: Requests::default(),
            allowance: Allowance::default(),
            output: Output::new(is_in_process),
            applying: ApplyState::default(),
            backlogs: Backlogs::default(),
            jobs: None,
            checkpoints: Checkpoints::default(),
            shipping: SnapshotSender::new(snapshots_max),
            transfers: Transfers::default(),
            liveness: PeerLiveness::default(),
            node_leases: NodeLeases::default(),
            terms: None,
            elections: Elections::default(),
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

    /// Runs one turn, which handles all events in `inbox` and all expired timers, and emits everything that
    /// results from them. Never blocks.
    ///
    /// The order of the events matters:
    ///
    /// * Storage completions come before messages, because an acknowledged write may free a window that a
    ///   message needs.
    /// * Commands that create replicas also come before messages, because a message for the new replica may
    ///   already be waiting.
    /// * Reads come before proposals, so that a read never waits for the writes of its own turn.
    /// * The other control commands come last.
    ///
    /// Frames are sent and the log batch is submitted before anything is applied, so that the network and the
    /// disk work in parallel with the state machine.
    ///
    /// # Panics
    ///
    /// Panics if the storage or the state machine breaks its contract, for example by completing batches out
    /// of order.
    pub fn turn(&mut self, inbox: &mut Inbox, clock: &impl Clock) -> Turn {
        let (arrivals, classes) = inbox.drain_all();
        self.touched.clear();
        self.node_leases.unvisited.clear();
        // Read the clock only after draining the inbox, so that a pause of the process between these two
        // steps cannot make an expired lease look valid.
        self.begin(clock);
        let is_new_interval = self.check_liveness();
        self.adopt_all(arrivals);
        self.resume_postponed();
        for events in classes.iter_mut().filter(|events| !events.is_empty()) {
            self.dispatch_all(events);
        }
        if is_new_interval {
            self.review_writers();
            self.review_elections();
        }
        self.fire_timers();
        self.end_due_backlogs();
        self.check_barred();
        self.report_unreachable();
        self.resume_deferred();
        self.release_held();
        self.resume_applying();

        self.busy.groups.sort_unstable();
        let room = std::mem::take(&mut self.touched);
        let touched = std::mem::replace(&mut self.busy.groups, room);
        for (at, &group) in touched.iter().enumerate() {
            self.prefetch_next(at, &touched[at..], Reach::Leases, |id| Some(*id));
            // Passes the group's new requests to its replica, and collects the replica's output.
            self.advance(group, clock);
        }

        self.send(); // Sends one frame per node and lane.
        self.submit(); // Submits one log batch, with the frames that must wait for its fsync.
        let mut late = self.moment.now;
        if self.jobs.is_none() {
            self.apply(clock); // Applies the entries that are committed and durable here.
            late = clock.now() + READS_TIME_SOFT;
        }
        for (at, &group) in touched.iter().enumerate() {
            self.prefetch_next(at, &touched[at..], Reach::Leases, |id| Some(*id));
            // Serves the reads that are ready, arms the timer and checks invariants.
            self.finish_group(group, &|| clock.now() >= late);
        }
        if self.standby().is_some() {
            self.answer();
        } else {
            self.destroy_removed(); // Destroys the replicas that have applied their own removal.
            self.answer();
            self.checkpoint(clock);
        }
        self.prepare_job(&touched);
        self.advance_transfers();
        // Check for completed disk loads again after the turn has queued its last load, so that the state
        // machine wakes the worker when that load completes.
        self.resume_applying();
        self.end(touched, clock)
    }

    /// Gives the worker a sender for its own inbox, through which outgoing snapshot streams report their
    /// outcome. The worker sends no snapshots until this is called.
    pub fn connect(&mut self, back: InboxSender) {
        self.shipping.connect(back);
    }

    /// Makes the worker publish the terms of its replicas in `terms`, which all workers of a node share. Call this before
    /// the first turn.
    pub fn publish_terms(&mut self, terms: Arc<Terms>) {
        self.terms = Some(terms);
    }

    /// Returns the number of snapshots that are being sent, and the number that are queued.
    pub fn snapshots(&self) -> (usize, usize) {
        self.shipping.load()
    }

    /// Returns the worker's counters as of the last turn.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns the number of times that the worker has loaded a group. Unlike [`Counters::touched`], this also counts each
    /// message, completion, review and timer that caused no visit of its own.
    pub fn visits(&self) -> u64 {
        self.counters.touched + self.busy.extra_visits
    }

    /// Returns the status of the local replica of `group`, or `None` if this worker does not run one.
    pub fn status(&self, group: GroupId) -> Option<Status> {
        let running = self.groups.get(&group).map(Box::as_ref);
        let found = running.or_else(|| self.strays.released(group));
        found.map(|group| group.replica().status_at(self.moment.now))
    }

    /// Returns the IDs of the groups whose status may have changed in the last turn. With node leases, these are more
    /// than the groups that had work, and an ID may be repeated.
    pub fn changed(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.touched.iter().chain(&self.node_leases.unvisited).copied()
    }

    /// Returns `true` once a turn has handled `Control::Stop`. All requests have then been answered, and no
    /// further turn is needed.
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Reads the clock and the store's free capacity for a new turn.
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

    /// Removes and handles the `events` of one class, or postpones those that must wait for a running job.
    fn dispatch_all(&mut self, events: &mut Vec<Event>) {
        let are_requests = events.first().and_then(requested_group).is_some();
        let mut events = events.drain(..);
        for at in 0.. {
            if are_requests {
                self.prefetch_next(at, events.as_slice(), Reach::Replica, requested_group);
            }
            let Some(event) = events.next() else { break };
            match self.standby() {
                Some(jobs) if Jobs::must_wait(&event) => jobs.postpone(event),
                _ => self.dispatch(event),
            }
        }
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

    /// Ticks the groups whose deadline has come and, if there are any, also those whose deadline is near.
    ///
    /// A heartbeat may be sent up to an eighth of its interval early, but never late. Leaders that have sent
    /// their heartbeats together keep doing so. A worker with thousands of leaders therefore wakes eight
    /// times per interval, and one frame carries the heartbeats of many groups.
    fn fire_timers(&mut self) {
        let now = self.moment.now;
        let ahead = self.options.replica.heartbeat_interval / WAKES_PER_HEARTBEAT_MAX;
        let limits_elections = self.node_leases.failure_detector.is_some() && self.options.replica.rests;
        let mut until = now;
        while let Some((due, id)) = self.timers.pop(until) {
            let Some(group) = self.groups.get_mut(&id) else {
                continue;
            };
            if group.armed.get() != Some(due) {
                continue; // This timer is stale, because an earlier deadline replaced it.
            }
            group.armed.set(None);
            until = now + ahead;
            if self.node_leases.spares(group) && group.deadline().is_none_or(|due| due > until) {
                // An append or a commit report has postponed the follower's election timeout.
                let due = group.deadline();
                self.timers.arm(id, &mut group.armed, due);
                self.busy.extra_visits += 1;
                continue;
            }
            if limits_elections && !self.elections.admit(id, group, now) {
                continue;
            }
            let own = group.id;
            let replica = touch(&mut self.busy, id, group);
            if self.options.replica.rests {
                self.liveness.report_lost_peers(now, own, replica);
            }
            replica.tick_ahead(now, ahead);
            group.give_up(now, &mut self.requests.answers);
            self.campaign_again(id);
            self.on_timer(id);
        }
    }

    /// Passes this turn's reads and proposals to a group's replica, and adds the replica's output to that of
    /// the other groups.
    fn advance(&mut self, id: GroupId, clock: &impl Clock) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        // Update the time since which the replica's disk counts as stalled, because a log batch may have
        // completed earlier in this turn.
        group.enter(self.busy.waiting_since);
        if !group.backlog.is_empty() && (self.stopped || !group.may_have_backlog()) {
            self.backlogs.end(group);
        }
        group.ask(self.moment.now, &mut self.ids.read, &mut self.requests.answers);
        let timestamp = match (
            group.waiters.has(Waiters::need_timestamp),
            group.replica().is_leader(),
        ) {
            (true, true) => self.machine.timestamp(id, self.moment.wall(clock)),
            // A follower needs a timestamp only for reads, because it accepts no proposals.
            (true, false) => self.moment.wall(clock).max(self.machine.clock(id)),
            (false, _) => Timestamp(0),
        };
        let moment = self.moment;
        self.counters.proposed += group.propose(moment.now, timestamp, &mut self.requests.answers);
        let ready = group.enter(self.busy.waiting_since).1.ready();
        if let Some(terms) = &self.terms {
            leases::review_term(terms, id, group, &ready);
        }
        leases::review(&mut self.machine, id, group, self.stopped);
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
                .on_granted(*grant, timestamp, moment.now + self.options.patience);
        }
        for (read, refused) in &ready.reads_refused {
            group.on_read_refused(*read, *refused, &mut self.requests.answers);
        }
        self.fold(id, ready);
    }

    /// Serves a group's ready reads, arms its timer and checks its invariants at the end of its visit.
    fn finish_group(&mut self, id: GroupId, is_late: &dyn Fn() -> bool) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        group.leave();
        leases::review(&mut self.machine, id, group, self.stopped);
        self.resting += group.count_rest();
        self.node_leases.note_writes(id, group);
        self.requests.waiting_bytes -= group.released_bytes();
        let now = self.moment.now;
        let room = (&mut self.requests.reads_room, is_late);
        if self.jobs.is_none() {
            self.counters.reads += group.serve(id, &mut self.machine, now, room, &mut self.requests.answers);
        }
        let has_reads_left = self.requests.reads_room == 0 && group.has_reads_left();
        if group.replica().has_ready() || has_reads_left {
            // The group has more work, so give it another turn at once. Its output cannot be emitted here,
            // because the steps of this turn that send and write are already over.
            touch(&mut self.busy, id, group);
        }
        if let Some(waiters) = group.waiters.in_use_mut() {
            for load in waiters.take_new_loads() {
                self.applying.wait(id, load);
            }
        }
        let due = group.deadline();
        self.timers.arm(id, &mut group.armed, due);
        group.check(id);
        group.release_boxes();
    }

    /// Completes the turn's report, including the deadline of the next turn.
    fn end(&mut self, touched: Vec<GroupId>, clock: &impl Clock) -> Turn {
        self.counters.refusals = self.allowance.refusals;
        self.counters.touched += touched.len() as u64;
        self.counters.resting = self.resting as u64;
        self.touched = touched;
        let mut turn = std::mem::take(&mut self.turn);
        turn.now = self.moment.now;
        turn.took = clock.now() - turn.now;
        turn.deadline = if self.busy.groups.is_empty() {
            earliest(&[
                self.timers.next(),
                self.liveness.due(),
                self.barred_check_at(),
                self.backpressure.deadline(),
                self.held_deadline(),
                self.strays.due,
                self.shipping.deadline(),
                self.transfers.due,
            ])
        } else {
            Some(self.moment.now)
        };
        turn
    }
}

/// Returns the group of a read or a proposal.
fn requested_group(event: &Event) -> Option<GroupId> {
    match event {
        Event::Read { group, .. } | Event::Propose { group, .. } => Some(*group),
        _ => None,
    }
}

/// Adds the group to the list of groups with work, unless it is already listed, and returns its replica.
fn touch<'a>(busy: &mut WorkList, id: GroupId, group: &'a mut Group) -> &'a mut Replica {
    let (is_new, replica) = group.enter(busy.waiting_since);
    if is_new {
        busy.groups.push(id);
    }
    replica
}
