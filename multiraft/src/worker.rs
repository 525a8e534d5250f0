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

use crate::counters::Counters;
use crate::event::{Control, Event};
use crate::group::{Group, Moment};
use crate::inbox::{Inbox, InboxSender};
use crate::limits::{
    APPEND_BYTES_MAX, PAYLOAD_BYTES_MAX, READS_BYTES_SOFT, READS_TIME_SOFT, SNAPSHOTS_OUT_MAX,
    TAIL_BYTES_PER_GROUP_MIN, TAIL_BYTES_PER_WORKER, WAITING_BYTES_PER_WORKER_MAX, WAITING_PER_GROUP_MAX,
    WAITING_PER_WORKER_MAX, WAKES_PER_HEARTBEAT_MAX,
};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::outbox::Outbox;
use crate::room::Allowance;
use crate::shares::is_fair;
use crate::shipping::Shipping;
use crate::storage::{
    BatchId, Birth, Completion, FetchRequest, GroupRow, GroupWrite, LogBatch, RaftStorage, RestoredGroup,
};
use crate::timers::Timers;
use crate::types::{
    Entries, Entry, EntryId, GroupId, Index, Instant, Life, Membership, NodeId, Outcome, Payload, Refusal,
    ReplicaId, Stamp, Ticket,
};
use crate::waiters::Answers;
use crate::wire::GroupMessage;
use bytes::Bytes;
use indexmap::IndexMap;
use raft_core::{
    ChangeRefused, Lapse, LeadershipChange, LogWrite, MemberChange, Message, Options, ReadPolicy, Ready,
    Replica, Restored, Status,
};
use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// The host's clocks. Read after the inbox is drained.
pub trait Clock {
    /// Monotonic. If it goes back all the same, time stands still for the worker until it is where it was.
    fn now(&self) -> Instant;
    /// The wall clock, in milliseconds.
    fn stamp(&self) -> Stamp;
}

/// How a worker behaves.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// For every replica; `tail_bytes_max` is the most one group may keep.
    pub replica: Options,
    /// Bytes of log tail that all groups keep in memory together.
    pub tail_bytes: usize,
    /// Reads and proposals one group may have waiting; more are refused as `Overloaded`.
    pub waiting_per_group_max: usize,
    /// The same for all groups together.
    pub waiting_max: usize,
    /// Bytes of proposals that may wait, of all groups together; more are refused as `Overloaded`.
    pub waiting_bytes_max: usize,
    /// Largest payload of a proposal, if that shall be less than the storage takes; larger ones are refused as `TooLarge`.
    pub payload_bytes_max: usize,
    /// How long proposals wait for their outcome after their leader stepped down.
    pub patience: Duration,
    #[deprecated(note = "has no effect: frames leave at once")]
    #[expect(missing_docs)]
    pub spares_wait: Duration,
    /// Snapshots sent at a time; more wait. While all of them go to one node, one more may go to another.
    pub snapshots_max: usize,
    /// Seeds the replicas' election timeouts.
    pub seed: u64,
    #[deprecated(note = "has no effect; to take turns on a runtime of your own, see `host::Host::start_on`")]
    #[expect(missing_docs)]
    pub deputy_events_max: usize,
}

#[expect(deprecated)]
impl Default for WorkerOptions {
    fn default() -> WorkerOptions {
        let replica = Options::default();
        WorkerOptions {
            patience: replica.election_timeout_max * 2,
            replica,
            tail_bytes: TAIL_BYTES_PER_WORKER,
            waiting_per_group_max: WAITING_PER_GROUP_MAX,
            waiting_max: WAITING_PER_WORKER_MAX,
            waiting_bytes_max: WAITING_BYTES_PER_WORKER_MAX,
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            spares_wait: Duration::ZERO,
            snapshots_max: SNAPSHOTS_OUT_MAX,
            seed: 0,
            deputy_events_max: 1,
        }
    }
}

/// What follows from a turn, beyond what went to network, storage, machine and tickets.
#[derive(Debug, Default)]
pub struct Turn {
    /// When it took place.
    pub now: Instant,
    /// When the next turn is due if nothing arrives before. In the past or present: at once. None: never.
    pub deadline: Option<Instant>,
    /// Who leads now, where that changed; in group order.
    pub leadership: Vec<(GroupId, LeadershipChange)>,
    /// Groups that were split off others, and began to exist here: they live on this worker, wherever their numbers
    /// would put them.
    pub born: Vec<GroupId>,
    /// Groups whose replicas here ended.
    pub gone: Vec<GroupId>,
    /// Snapshots that did not get to a peer, and why.
    pub snapshots_failed: Vec<(GroupId, ReplicaId, String)>,
    /// Signs that a member of a group forgot what it had promised, and the node that this member lives on.
    pub lapses: Vec<(GroupId, Option<NodeId>, Lapse)>,
    /// How long it took, without the disk.
    pub took: Duration,
    /// Frames left at once.
    pub has_sent: bool,
    /// The store was given something to write.
    pub has_submitted: bool,
}

/// One thread's groups.
#[derive(Debug)]
pub struct Worker<S, N, M> {
    options: WorkerOptions,
    /// What the newest replica got of them.
    shared: Arc<Options>,
    storage: S,
    network: N,
    machine: M,
    moment: Moment,
    /// Bytes of reads that this turn may still serve.
    reads_room: usize,
    groups: Groups,
    timers: Timers,
    busy: Busy,
    /// Groups the last turn touched.
    touched: Vec<GroupId>,
    dirty: Vec<GroupId>,
    sends: Outbox,
    after_fsync: Outbox,
    batch: LogBatch,
    /// Batches that were submitted and are not durable yet.
    in_flight: VecDeque<BatchId>,
    /// Groups that rest.
    resting: isize,
    committed: Vec<(GroupId, Entries)>,
    /// Groups that wait for the disk, or for time to apply.
    applying: Applying,
    results: Vec<Bytes>,
    answers: Answers,
    waiting: usize,
    waiting_bytes: usize,
    ids: Ids,
    stopped: bool,
    allowance: Allowance,
    shipping: Shipping,
    /// Who waits for a checkpoint.
    wishes: Vec<Wish>,
    /// Replicas at the edges of their lives.
    lifecycle: Lifecycle,
    /// Replicas whose removal is applied, and that have not ended yet.
    removed: Vec<GroupId>,
    /// Who of the other nodes is there.
    lookout: Lookout,
    /// Nodes to which frames were lost, as told in this turn.
    unreachable: BTreeSet<NodeId>,
    /// Groups that wait for room on a link.
    backpressure: Backpressure,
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

/// Numbers this worker gives out.
#[derive(Debug, Default)]
struct Ids {
    batch: u64,
    read: u64,
    life: u64,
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
            shared: Arc::new(options.replica.clone()),
            options,
            storage,
            network,
            machine,
            moment: Moment {
                now,
                ..Moment::default()
            },
            reads_room: 0,
            groups: Groups::default(),
            timers: Timers::default(),
            busy: Busy::default(),
            touched: Vec::new(),
            dirty: Vec::new(),
            sends: Outbox::new(is_in_process),
            after_fsync: Outbox::new(is_in_process),
            batch: LogBatch::default(),
            in_flight: VecDeque::new(),
            resting: 0,
            committed: Vec::new(),
            applying: Applying::default(),
            results: Vec::new(),
            answers: Answers::new(),
            waiting: 0,
            waiting_bytes: 0,
            ids: Ids::default(),
            stopped: false,
            allowance: Allowance::default(),
            shipping: Shipping::new(snapshots_max),
            wishes: Vec::new(),
            lifecycle: Lifecycle::default(),
            removed: Vec::new(),
            lookout: Lookout::default(),
            unreachable: BTreeSet::new(),
            backpressure: Backpressure::default(),
            turn: Turn::default(),
            counters: Counters::default(),
        };
        let expected = restored.len();
        for group in restored {
            if worker.lay_down(group.group, group.replica, &group.restored) || worker.keep_back(&group) {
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
        self.look_around();
        for event in events {
            self.dispatch(event);
        }
        self.expire();
        self.check_barred();
        self.heed_losses();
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
            self.settle(group, &|| clock.now() >= late); // reads that can be served, deadlines, invariants
        }
        self.bury(); // those whose own removal is applied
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
        self.waiting
    }

    /// Bytes of those proposals.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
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
        self.reads_room = READS_BYTES_SOFT;
        self.allowance.begin(now, self.storage.room());
        self.sends.set_short(self.allowance.is_short());
        self.after_fsync.set_short(self.allowance.is_short());
        self.counters.turns += 1;
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Storage(Completion::Durable {
                batch,
                writes,
                then_send,
            }) => {
                // Empty on a host, whose sink has sent them.
                then_send
                    .into_iter()
                    .for_each(|outgoing| self.network.send(outgoing));
                self.on_durable(batch, writes);
            }
            Event::Storage(Completion::Installed {
                group,
                life,
                is_installed,
                ..
            }) => self.on_installed(group, life, is_installed),
            Event::Storage(Completion::Checkpointed { rows }) => self.on_checkpointed(rows),
            Event::Storage(Completion::Fetched {
                group,
                life,
                peer,
                entries,
            }) => self.on_fetched(group, life, peer, entries),
            Event::Messages { from, messages } => self.on_messages(from, messages),
            Event::Notices { from, notices } => self.on_notices(from, notices),
            Event::Short(node) => {
                let patience = self.options.replica.election_timeout_max;
                self.allowance.on_short(node, self.moment.now, patience);
            }
            Event::Unreachable(node) => {
                self.unreachable.insert(node);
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

    fn on_durable(&mut self, batch: BatchId, writes: Vec<(GroupId, Life, raft_core::WriteId)>) {
        let oldest = self.in_flight.pop_front();
        assert_eq!(Some(batch), oldest, "batches become durable in submit order");
        let now = self.moment.now;
        self.busy.waiting_since = (!self.in_flight.is_empty()).then_some(now);
        for (group, life, write) in writes {
            if let Some(replica) = self.live(group, life) {
                replica.on_durable(now, write);
            }
        }
        self.on_buried(batch);
    }

    fn on_checkpointed(&mut self, rows: Vec<(GroupId, Life, Index)>) {
        for (group, life, index) in rows {
            if let Some(replica) = self.live(group, life) {
                replica.on_checkpointed(index);
            }
        }
        self.tell_of_checkpoints();
    }

    fn on_fetched(&mut self, group: GroupId, life: Life, peer: ReplicaId, entries: Vec<Entry>) {
        let now = self.moment.now;
        if let Some(replica) = self.live(group, life) {
            replica.on_fetched(now, peer, entries.into());
        }
    }

    fn on_messages(&mut self, from: NodeId, messages: Vec<GroupMessage>) {
        let now = self.moment.now;
        for GroupMessage { group, mut envelope } in messages {
            self.lookout.vouch(from, &mut envelope.message);
            self.counters.messages_in += 1;
            self.heed_campaign(from, group, &envelope);
            let found = match self.groups.get_mut(&group) {
                Some(found) if found.id == envelope.to => found,
                _ => {
                    if !self.on_stray(from, group, &envelope) {
                        continue;
                    }
                    self.groups.get_mut(&group).expect("it woke")
                }
            };
            // A node speaks for the replicas that live on it. Who is not a member (yet) is raft-core's to judge.
            let home = found.replica().node_of(envelope.from);
            if home.is_some_and(|home| home != from) {
                self.counters.misaddressed += 1;
                continue;
            }
            if let Message::Append { entries, .. } = &mut envelope.message
                && !entries.is_empty()
            {
                if found.loads.is_backlogged(found.replica()) {
                    continue; // the leader sends the entries again
                }
                let (machine, most) = (&self.machine, self.options.payload_bytes_max);
                let full = self.allowance.refusals.appends_full;
                let taken = self
                    .allowance
                    .append(entries, most, |command| machine.growth(command));
                if self.allowance.refusals.appends_full > full {
                    self.storage.want_checkpoint(); // an idle node would never make room
                }
                if taken == 0 {
                    continue;
                }
                *entries = entries.beginning(taken);
            }
            let sender = envelope.from;
            let may_be_strange = home.is_none() || matches!(envelope.message, Message::Append { .. });
            if let Err(ignored) = touch(&mut self.busy, group, found).step(now, envelope) {
                *self.counters.ignored.entry(ignored).or_default() += 1;
            }
            found.on_heard(sender, now);
            // Also one that its own message removed: a leader that leaves waits for our acknowledgement.
            if may_be_strange && found.replica().node_of(sender).is_none() {
                found.members.on_stranger(sender, from);
            }
        }
    }

    fn on_read(&mut self, group: GroupId, query: Bytes, policy: ReadPolicy, ticket: Ticket) {
        match self.admit(group, None) {
            Ok(found) => found.waiters.push_read(query, policy, ticket),
            Err(refusal) => ticket.answer(Outcome::Refused(refusal)),
        }
    }

    fn on_propose(&mut self, group: GroupId, payload: Bytes, ticket: Ticket) {
        if payload.len() > PAYLOAD_BYTES_MAX.min(self.options.payload_bytes_max) {
            self.allowance.refusals.too_large += 1;
            return ticket.answer(Outcome::Refused(Refusal::TooLarge));
        }
        let (growth, rewritten) = (
            self.machine.growth(&payload),
            self.machine.rewrites(group, &payload),
        );
        let grows_slightly = growth == 0 && self.machine.may_grow_slightly(&payload);
        let full = self.allowance.refusals.log;
        match self.admit(group, Some((payload.len(), growth, grows_slightly))) {
            Ok(found) => {
                found.waiters.push_proposal(payload, ticket);
                self.allowance.rewrite(rewritten);
            }
            Err(refusal) => ticket.answer(Outcome::Refused(refusal)),
        }
        if self.allowance.refusals.log > full {
            self.storage.want_checkpoint(); // an idle node would never make room for a large one
        }
    }

    /// The group a request is for, unless it must be refused.
    fn admit(&mut self, group: GroupId, write: Option<(usize, u64, bool)>) -> Result<&mut Group, Refusal> {
        if self.stopped {
            return Err(Refusal::Stopping);
        }
        let found = self.groups.get_mut(&group);
        let found = found.filter(|found| found.stateless.is_none());
        let found = found.ok_or(Refusal::NoSuchGroup)?;
        let bytes_max = self.options.waiting_bytes_max;
        let full = self.waiting >= self.options.waiting_max
            || found.waiters.count() >= self.options.waiting_per_group_max
            || !is_fair(found.waiters.count(), self.waiting, self.options.waiting_max)
            || write.is_some_and(|(bytes, ..)| {
                self.waiting_bytes + bytes > bytes_max
                    || !is_fair(found.waiters.bytes(), self.waiting_bytes, bytes_max)
            });
        if full {
            self.counters.overloaded += 1;
            self.allowance.refusals.waiting += 1;
            return Err(Refusal::Overloaded);
        }
        if let Some((bytes, growth, grows_slightly)) = write {
            let membership = found.replica().membership();
            let admitted = match grows_slightly {
                true => self.allowance.admit_slight_growth(membership, bytes),
                false => self.allowance.admit_proposal(membership, bytes, growth),
            };
            self.counters.overloaded += u64::from(admitted == Err(Refusal::Overloaded));
            admitted?;
            self.waiting_bytes += bytes;
        }
        self.waiting += 1;
        touch(&mut self.busy, group, found);
        Ok(found)
    }

    fn on_control(&mut self, control: Control) {
        match control {
            Control::Create(birth) if self.has_lived(birth.group, birth.replica) => {}
            Control::Create(birth) => self.create(*birth),
            Control::Remove { group, lowest } => self.remove(group, lowest),
            Control::Bar(group) => self.bar(group),
            Control::Campaign(group) => {
                let now = self.moment.now;
                if let Some(found) = self.groups.get_mut(&group) {
                    touch(&mut self.busy, group, found).campaign(now);
                }
            }
            Control::Transfer {
                group,
                target,
                ticket,
            } => ticket.answer(self.transfer(group, target)),
            Control::Change {
                group,
                changes,
                ticket,
            } => self.change(group, &changes, ticket),
            Control::Delay { group, delay } => {
                if let Some(found) = self.groups.get_mut(&group) {
                    touch(&mut self.busy, group, found).set_campaign_delay(delay);
                }
            }
            Control::Checkpoint { group, ticket } => self.want_checkpoint(group, ticket),
            Control::Truncate { group, index } => {
                if let Some(found) = self.groups.get_mut(&group) {
                    touch(&mut self.busy, group, found).truncate(index);
                }
            }
            Control::Stop => self.stop(),
        }
    }

    /// A replica begins to exist: its birth is in this turn's batch, before anything of its own.
    fn create(&mut self, mut birth: Birth) {
        let (hard_state, has_promised) = self.succeed(&mut birth);
        assert!(
            !self.groups.contains_key(&birth.group),
            "{} is born twice",
            birth.group
        );
        let restored = Restored {
            hard_state,
            truncated: birth.base,
            membership: birth.membership.clone(),
            entries: Vec::new(),
            commit: birth.base.index,
            applied: birth.base.index,
            checkpointed: birth.base.index,
        };
        self.open(birth.group, birth.replica, restored, &birth.descriptor, 0);
        let born = self.groups.get_mut(&birth.group).expect("it was just opened");
        if !has_promised {
            touch(&mut self.busy, birth.group, born).never_ran();
        }
        self.batch.births.push(birth);
    }

    fn transfer(&mut self, group: GroupId, target: ReplicaId) -> Outcome {
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&group) else {
            return Outcome::Refused(Refusal::NoSuchGroup);
        };
        match touch(&mut self.busy, group, found).transfer_leadership(now, target) {
            Ok(()) => Outcome::Answered(Bytes::new()),
            Err(refused) => Outcome::Refused(found.refusal(refused)),
        }
    }

    fn change(&mut self, group: GroupId, changes: &[MemberChange], ticket: Ticket) {
        if self.stopped {
            return ticket.answer(Outcome::Refused(Refusal::Stopping));
        }
        if self.has_proposed_split(group) {
            return ticket.answer(Outcome::Refused(Refusal::Change(ChangeRefused::InFlight)));
        }
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&group) else {
            return ticket.answer(Outcome::Refused(Refusal::NoSuchGroup));
        };
        touch(&mut self.busy, group, found);
        if found.change(now, changes, ticket, &mut self.answers) {
            self.waiting += 1;
        }
    }

    fn stop(&mut self) {
        self.stopped = true;
        self.tell_of_checkpoints();
        for (id, group) in &mut self.groups {
            group
                .waiters
                .dismiss(&Outcome::Refused(Refusal::Stopping), &mut self.answers);
            touch(&mut self.busy, *id, group);
        }
    }

    /// Starts a replica; `expected` groups will share the tail budget.
    fn open(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        restored: Restored,
        descriptor: &Bytes,
        expected: usize,
    ) {
        self.machine
            .open(id, descriptor, entry_id_at(&restored, restored.applied));
        match self.machine.is_barred(id) {
            true => self.keep_barred(id, replica, &restored),
            false => self.add_replica(id, replica, restored, expected),
        }
    }

    /// Gives a replica its place among the others.
    fn add_replica(&mut self, id: GroupId, replica: ReplicaId, restored: Restored, expected: usize) {
        let applied = entry_id_at(&restored, restored.applied);
        let membership = membership_at(&restored, applied.index);
        let was_member = was_member(&restored, replica);
        let share = self.options.tail_bytes / expected.max(self.groups.len() + 1);
        let options = self.options_for(share);
        let seed = seed_of(self.options.seed, id, replica);
        let core = Replica::new(replica, restored, options, seed, self.moment.now);
        self.ids.life += 1;
        let mut group = Box::new(Group::new(
            core,
            replica,
            Life(self.ids.life),
            applied,
            membership,
        ));
        group.is_removed = was_member && !group.members.has_this();
        if group.is_removed {
            self.removed.push(id);
        }
        touch(&mut self.busy, id, &mut group);
        self.dirty.push(id);
        let before = self.groups.insert(id, group);
        assert!(before.is_none(), "{id} was restored twice");
    }

    /// The options of a replica with this share of the tail budget: as a rule those of the one before.
    fn options_for(&mut self, share: usize) -> Arc<Options> {
        let usual = &self.options.replica;
        let tail_bytes_max = share.max(TAIL_BYTES_PER_GROUP_MIN).min(usual.tail_bytes_max);
        if self.shared.tail_bytes_max != tail_bytes_max {
            self.shared = Arc::new(Options {
                tail_bytes_max,
                ..usual.clone()
            });
        }
        Arc::clone(&self.shared)
    }

    /// The group a completion is for: not there, or another life, means that the replica is gone.
    fn live(&mut self, group: GroupId, life: Life) -> Option<&mut Replica> {
        match self.groups.get_mut(&group) {
            Some(found) if found.life == life => Some(touch(&mut self.busy, group, found)),
            _ => {
                self.counters.stale_completions += 1;
                None
            }
        }
    }

    /// Wakes the groups whose deadline has come, and then those whose deadline is near: heartbeats may leave an eighth of their
    /// interval early, never late. Leaders that sent theirs together go on so. A worker with thousands of them therefore wakes eight
    /// times an interval, and a frame carries the heartbeats of many.
    fn expire(&mut self) {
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
            self.lookout.tell_of_lost(now, own, replica);
            replica.tick_ahead(now, ahead);
            group.give_up(now, &mut self.answers);
            self.campaign_again(id);
            self.tend(id);
        }
    }

    /// Hands the group its requests of this turn and folds what it asks for with what the others ask for.
    fn advance(&mut self, id: GroupId, clock: &impl Clock) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        group.enter(self.busy.waiting_since); // reports that came since may have said that the disk moves
        group.ask(self.moment.now, &mut self.ids.read, &mut self.answers);
        let stamp = match (group.waiters.need_stamp(), group.replica().is_leader()) {
            (true, true) => self.machine.stamp(id, self.moment.wall(clock)),
            (true, false) => self.moment.wall(clock).max(self.machine.clock(id)), // reads at a follower, at most
            (false, _) => Stamp(0),
        };
        let moment = self.moment;
        self.counters.proposed += group.propose(moment.now, stamp, &mut self.answers);
        let ready = group.enter(self.busy.waiting_since).1.ready();
        for lapse in &ready.lapses {
            self.counters.lapses += 1;
            self.turn.lapses.push((id, group.node_of(lapse.member), *lapse));
        }
        if let Some(change) = ready.leadership {
            group.on_leadership(&change, moment.now, self.options.patience, &mut self.answers);
            self.counters.elected += u64::from(change.is_self);
            self.turn.leadership.push((id, change));
        }
        for grant in &ready.reads {
            group
                .waiters
                .on_granted(*grant, stamp, moment.now + self.options.patience);
        }
        for (read, refused) in &ready.reads_refused {
            group.on_read_refused(*read, *refused, &mut self.answers);
        }
        self.fold(id, ready);
    }

    fn fold(&mut self, id: GroupId, mut ready: Ready) {
        if let Some(snapshot) = ready.write.as_ref().and_then(|write| write.install.as_ref()) {
            self.install(id, snapshot);
        }
        self.defer_excess(id, &mut ready.messages);
        self.introduce(id, &ready);
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        let node_of = |replica| group.node_of(replica);
        self.counters.messages_out += ready.messages.len() as u64;
        self.counters.unroutable += self.sends.fold(id, ready.messages, node_of);
        if let Some(mut write) = ready.write {
            self.counters.messages_out += write.then_send.len() as u64;
            let then_send = std::mem::take(&mut write.then_send);
            self.counters.unroutable += self.after_fsync.fold(id, then_send, node_of);
            self.counters.entries += write.entries.len() as u64;
            self.applying.on_appended(id, &group.loads, &write.entries);
            self.batch.writes.push(group_write(id, group, write));
            mark_dirty(&mut self.dirty, id, group);
        }
        if !ready.committed.is_empty() {
            self.committed.push((id, ready.committed));
        }
        if let Some(index) = ready.truncate {
            self.storage.truncate(id, index);
        }
        for fetch in ready.fetch {
            self.storage.fetch(FetchRequest {
                group: id,
                life: group.life,
                peer: fetch.peer,
                range: fetch.range,
                bytes_max: fetch.bytes_max,
            });
        }
        if !ready.snapshots.is_empty() || !ready.snapshots_cancelled.is_empty() {
            self.ship(id, ready.snapshots, ready.snapshots_cancelled);
        }
    }

    fn send(&mut self) {
        for outgoing in self.sends.take_frames() {
            self.turn.has_sent = true;
            self.network.send(outgoing);
        }
    }

    fn submit(&mut self) {
        self.batch.then_send.extend(self.after_fsync.take_frames());
        if self.batch.is_empty() {
            assert!(
                self.batch.then_send.is_empty(),
                "what waits for an fsync comes with a write"
            );
            return;
        }
        self.ids.batch += 1;
        self.batch.id = BatchId(self.ids.batch);
        self.busy.waiting_since.get_or_insert(self.moment.now);
        self.in_flight.push_back(self.batch.id);
        self.counters.batches += 1;
        self.turn.has_submitted = true;
        let usual = self.batch.writes.len();
        self.storage.submit(std::mem::take(&mut self.batch));
        self.batch.writes.reserve_exact(usual); // the next one will have about as many
    }

    fn settle(&mut self, id: GroupId, is_late: &dyn Fn() -> bool) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        group.leave();
        self.resting += group.count_rest();
        self.waiting_bytes -= group.waiters.released_bytes();
        let (now, room) = (self.moment.now, (&mut self.reads_room, is_late));
        self.counters.reads += group.serve(id, &mut self.machine, now, room, &mut self.answers);
        let has_reads_left = self.reads_room == 0 && group.has_reads_left();
        if group.replica().has_ready() || has_reads_left {
            touch(&mut self.busy, id, group); // a turn of its own, at once: outputs leave in the order of the turn
        }
        self.applying.wait(id, group.waiters.awaited_load());
        let due = group.deadline();
        self.timers.arm(id, &mut group.armed, due);
        group.check(id);
    }

    fn answer(&mut self) {
        assert!(self.answers.len() <= self.waiting, "more answers than requests");
        self.waiting -= self.answers.len();
        for (ticket, outcome) in self.answers.drain(..) {
            match outcome {
                Outcome::Unknown => self.counters.unknown += 1,
                Outcome::Refused(Refusal::Overloaded) => self.counters.overloaded += 1,
                _ => {}
            }
            ticket.answer(outcome);
        }
    }

    /// This worker's part of a checkpoint: the turn is over, so what the machine froze is what the rows say.
    fn checkpoint(&mut self) {
        let Some(cut) = self.storage.cut_wanted() else {
            return;
        };
        self.machine.freeze(cut);
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable();
        let rows = dirty.iter().filter_map(|id| {
            let group = self.groups.get_mut(id)?;
            group.dirty = false;
            let descriptor = match group.stateless {
                Some(_) => Bytes::new(),
                None => self.machine.descriptor(*id),
            };
            Some(group.row(*id, descriptor))
        });
        let mut rows: Vec<GroupRow> = rows.collect();
        rows.extend(self.last_rows());
        self.storage.freeze(cut, rows);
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
                self.lookout.due(),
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

/// Notes that the next checkpoint needs a row of the group, once.
fn mark_dirty(dirty: &mut Vec<GroupId>, id: GroupId, group: &mut Group) {
    if !group.dirty {
        group.dirty = true;
        dirty.push(id);
    }
}

fn group_write(id: GroupId, group: &Group, write: LogWrite) -> GroupWrite {
    GroupWrite {
        group: id,
        replica: group.id,
        life: group.life,
        write: write.id,
        hard_state: write.hard_state,
        entries: write.entries,
        commit: write.commit,
    }
}

fn entry_id_at(restored: &Restored, index: Index) -> EntryId {
    if index == restored.truncated.index {
        return restored.truncated;
    }
    let found = restored.entries.iter().find(|entry| entry.id.index == index);
    found.expect("what is applied is in the log or just below it").id
}

fn membership_at(restored: &Restored, index: Index) -> Membership {
    let upto = restored
        .entries
        .iter()
        .rev()
        .skip_while(|entry| entry.id.index > index);
    let mut memberships = upto.filter_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    memberships.next().unwrap_or(&restored.membership).clone()
}

/// As of some entry that is applied, this replica was in the group.
fn was_member(restored: &Restored, replica: ReplicaId) -> bool {
    let applied = restored
        .entries
        .iter()
        .take_while(|entry| entry.id.index <= restored.applied);
    let mut memberships = applied.filter_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    restored.membership.nodes.contains_key(&replica)
        || memberships.any(|membership| membership.nodes.contains_key(&replica))
}

/// Spreads ids, which this node's own and its peers' operators give out: nobody gains by making them collide.
#[derive(Debug, Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write_u64(&mut self, id: u64) {
        let mixed = id.wrapping_mul(ODD);
        self.0 = mixed ^ (mixed >> 32);
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("ids are numbers");
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

const ODD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Replicas of one group must not draw the same timeouts, nor the groups of one node.
fn seed_of(seed: u64, group: GroupId, replica: ReplicaId) -> u64 {
    let mixed = [group.0, replica.0].iter().fold(seed, |sum, id| {
        let sum = (sum ^ id).wrapping_mul(ODD);
        sum ^ (sum >> 29)
    });
    mixed ^ (mixed >> 32)
}

mod applying;
mod backpressure;
mod bars;
mod checkpoints;
mod lifecycle;
mod lookout;
mod snapshots;
mod splits;
#[cfg(test)]
mod tests;

use applying::Applying;
pub(crate) use applying::GroupLoads;
use backpressure::Backpressure;
use checkpoints::Wish;
use lifecycle::Lifecycle;
use lookout::Lookout;
pub(crate) use snapshots::Installing;
pub(crate) use splits::ChildCampaigns;
