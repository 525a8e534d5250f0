//! The [`Replica`] type: its public methods, the dispatch of messages, and the assembly of its outputs.
//!
//! Inputs only change the replica's state and queue outputs. `ready` then turns everything that has
//! accumulated into one batch for the host. The protocol logic is in the modules `election`, `replication`,
//! `following`, `read`, `shipping` and `installing`.

use crate::bugs::{self, Bug, ExtraBug};
use crate::entries::Entries;
use crate::hanging;
use crate::layout::{self, Packed, Seldom};
use crate::limits::{COMMITTED_BYTES_MAX, TAIL_STRETCH};
use crate::log::Log;
use crate::membership::{MemberChange, Memberships};
use crate::message::{AppendOutcome, Envelope, Message};
use crate::node_grant::NodeGrant;
use crate::node_lease::Bond;
use crate::options::Options;
use crate::progress::Progress;
use crate::rare::{ElectionState, SideWork};
use crate::read::ReadPolicy;
use crate::ready::{Ignored, LeadershipChange, OrderId, Ready, Refused, Snapshot, SnapshotOutcome, Status};
use crate::rng::Rng;
use crate::role::{Follower, Role};
use crate::types::{
    Entry, EntryId, HardState, Index, Instant, Membership, NodeId, Payload, ReadId, ReplicaId, Term,
    Timestamp, WriteId,
};
use crate::writes::Writes;
use bytes::Bytes;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The durable state from which a replica is created, either for the first time or after a restart.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The durable term and vote.
    pub hard_state: HardState,
    /// The last entry that has been truncated from the log.
    pub truncated: EntryId,
    /// The membership as of `truncated`. Membership entries in `entries` are applied on top of it.
    pub membership: Membership,
    /// All durable entries after `truncated`, without gaps.
    pub entries: Vec<Entry>,
    /// The stored commit index. It must be at least `applied`.
    pub commit: Index,
    /// The last index that the state machine has applied.
    pub applied: Index,
    /// The last index whose effect on the state machine survives a crash without the log.
    pub checkpointed: Index,
}

/// One replica of a Raft group, as a state machine that performs no I/O.
///
/// The host drives it with four kinds of calls, which the crate documentation describes:
/// * inputs: `step`, `tick`, `tick_ahead`, `campaign`, `propose`, `propose_timestamp`, `propose_change`,
///   `read`, `transfer_leadership`, `offer`, `install`, `truncate`, `unreachable`, `defer_appends`,
///   `resume_appends`, `defer_committed`, `resume_committed`, `limit_committed`
/// * completions: `on_durable`, `on_applied`, `on_checkpointed`, `on_fetched`, `on_snapshot_sent`
/// * outputs: `ready`, `deadline`
/// * queries: `status`, `is_leader`, `leader`, `membership`
///
/// Messages may be lost, duplicated and reordered, but completions may not. A `now` that is earlier than the
/// previous one is treated as the previous one.
///
/// This example is a complete host for a group with one member:
///
/// ```
/// use raft_core::{Instant, Membership, NodeId, Options, Payload, Replica, ReplicaId, Restored, Timestamp};
///
/// let me = ReplicaId(1);
/// let restored = Restored { membership: Membership::of_voters([(me, NodeId(1))]), ..Restored::default() };
/// let mut replica = Replica::new(me, restored, Options::default(), 7, Instant(0));
/// replica.campaign(Instant(0));
///
/// let mut applied = Vec::new();
/// for now in 1..=4 {
///     let now = Instant(now);
///     if now == Instant(3) {
///         replica.propose(now, Timestamp(0), vec!["hello".into()]).expect("it leads");
///     }
///     let ready = replica.ready(); // there are no peers, and so no messages to send
///     if let Some(write) = ready.write {
///         // Term, vote and entries go to the disk here. Then:
///         replica.on_durable(now, write.id);
///     }
///     if let Some(last) = ready.committed.last() {
///         applied.extend(ready.committed.iter().map(|entry| entry.payload.clone()));
///         replica.on_applied(last.id.index);
///     }
/// }
/// assert!(replica.is_leader());
/// assert_eq!(applied.last(), Some(&Payload::Command(Timestamp(0), "hello".into())));
/// ```
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) id: ReplicaId,
    pub(crate) options: Arc<Options>,
    /// The latest time that the host has passed in.
    pub(crate) now: Instant,
    /// The current term and vote, which may not be durable yet.
    pub(crate) hard: HardState,
    pub(crate) role: Role,
    pub(crate) log: Log,
    pub(crate) memberships: Memberships,
    pub(crate) writes: Writes,
    pub(crate) marks: Marks,
    /// The node grant that extends this replica's lease promise. See `node_lease.rs`.
    pub(crate) bond: Option<Bond>,
    /// The messages that are queued for the next call of `ready`.
    pub(crate) outbox: Vec<Envelope>,
    /// The time since which the disk has had a pending write without completing any. See `hanging.rs`.
    pub(crate) disk_waiting_since: Packed<Instant>,
    /// The term and leader last reported in `Ready`.
    pub(crate) reported: (Term, Option<ReplicaId>),
    /// The last committed entry at the previous check of I5.
    pub(crate) commit_checked: EntryId,
    pub(crate) election: Box<ElectionState>,
    pub(crate) side: Seldom<SideWork>,
}

/// The indexes that track the progress of entries from commit to checkpoint (I3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marks {
    pub(crate) commit: Index,
    /// The last index handed out in `Ready.committed`.
    pub(crate) handed: Index,
    /// Whether committed entries are held back until the host calls `resume_committed`.
    pub(crate) is_deferred: bool,
    /// The maximum number of entries in the next non-empty `Ready.committed`. See `limit_committed`.
    pub(crate) next_count_max: Option<NonZeroU32>,
    pub(crate) applied: Index,
    pub(crate) checkpointed: Index,
    /// The last index known to be durable on every member.
    pub(crate) replicated: Index,
    /// The index up to which the host asked to truncate the log, even if a member still needs it.
    pub(crate) released: Index,
}

impl Replica {
    /// Creates a replica from its durable state. It starts as a follower without a leader.
    ///
    /// Everything in `restored` must be durable. `seed` randomizes election timeouts and the IDs of read
    /// requests, so it must differ between the replicas of a group and between restarts. A host with many
    /// replicas can share one `Arc` of options among them.
    ///
    /// # Panics
    ///
    /// Panics if `options` fails [`Options::check`], or if `restored` is inconsistent. A store must never
    /// return a damaged log.
    pub fn new(
        id: ReplicaId,
        restored: Restored,
        options: impl Into<Arc<Options>>,
        seed: u64,
        now: Instant,
    ) -> Replica {
        let options = options.into();
        options.check().expect("the host checked the options");
        let mut log = Log::new(restored.truncated);
        let mut memberships = Memberships::new(restored.truncated.index, restored.membership);
        for entry in restored.entries {
            memberships.on_appended(&entry);
            log.push(entry);
        }
        let mut rng = Rng::new(seed ^ id.0.rotate_left(32));
        let timeout = rng.duration(options.election_timeout_min, options.election_timeout_max);
        let timeout = timeout + options.campaign_delay;
        let follower = Follower::new(None, now, timeout);
        let hard = restored.hard_state;
        // Lease grants are not stored, so a restarted replica assumes that it made one just before it
        // stopped. Its vote could otherwise elect a leader while the old one still serves lease reads (I11).
        // A replica in term 0 has made none, because `grant_lease` requires a durable term.
        let may_have_granted_lease = hard.term > Term(0) && !bugs::is_on(Bug::LeaseGrantForgottenAtStart);
        let silence = if may_have_granted_lease {
            options.silence()
        } else {
            Duration::ZERO
        };
        let election = ElectionState {
            rng,
            lease_granted_until: now + silence,
            hang_limit: hanging::limit(&options, seed ^ id.0),
            hard_submitted_at: now,
            hard_checked: hard,
            confirmed: EntryId::ZERO,
            lapses: Vec::new(),
        };
        let mut replica = Replica {
            id,
            options,
            now,
            hard,
            role: Role::Follower(follower),
            writes: Writes::new(hard, log.last().index),
            log,
            memberships,
            marks: Marks {
                commit: restored.commit,
                handed: restored.applied,
                is_deferred: false,
                next_count_max: None,
                applied: restored.applied,
                checkpointed: restored.checkpointed,
                replicated: restored.truncated.index,
                released: Index(0),
            },
            bond: None,
            outbox: Vec::new(),
            disk_waiting_since: Packed::NONE,
            reported: (hard.term, None),
            commit_checked: EntryId::ZERO,
            election: Box::new(election),
            side: Seldom::new(SideWork::new(seed ^ id.0.rotate_left(32))),
        };
        replica.evict();
        replica.check_invariants();
        replica
    }

    // The inputs that the host passes to a replica: messages, timer ticks and requests.

    /// Processes a message from a peer.
    ///
    /// # Errors
    ///
    /// Returns the reason if the message was ignored. The host may count this, but it is not a failure.
    pub fn step(&mut self, now: Instant, message: Envelope) -> Result<(), Ignored> {
        self.step_with(now, message, None)
    }

    /// Processes a message as [`Replica::step`] does, for a host that exchanges node grants.
    ///
    /// With a heartbeat that asks to quiesce, `lease_grant` must be the current one that this node gives to
    /// the sender's node. With the response of a quiescent follower, it is the one that this node holds from
    /// the sender's node. A host with patient grants passes that one with every response to a heartbeat. The
    /// host must look it up after the message has arrived. Other messages ignore it.
    ///
    /// # Errors
    ///
    /// Returns the reason if the message was ignored.
    #[doc(hidden)]
    pub fn step_with(
        &mut self,
        now: Instant,
        message: Envelope,
        lease_grant: Option<NodeGrant>,
    ) -> Result<(), Ignored> {
        self.advance_clock(now);
        let result = self.dispatch(message, lease_grant);
        self.check_input();
        result
    }

    /// Handles an expired timer. Call this when [`Replica::deadline`] has passed. An earlier call does no
    /// harm.
    pub fn tick(&mut self, now: Instant) {
        self.advance_clock(now);
        if self.deadline().is_some_and(|deadline| deadline <= self.now) {
            match self.role {
                Role::Leader(_) => self.tick_leader(),
                // A replica that cannot campaign only has a deadline for its pending reads, so reject them.
                Role::Follower(_) if !self.may_campaign() => self.refuse_asked(None),
                Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => self.begin_campaign(),
            }
        }
        self.check_input();
    }

    /// Calls [`Replica::tick`], but first brings a leader's next heartbeat forward if it is due within
    /// `ahead`.
    ///
    /// A host that wakes up for one group can call this for the others. Their heartbeats are then aligned, so
    /// the host wakes up less often. A heartbeat is never delayed.
    #[doc(hidden)]
    pub fn tick_ahead(&mut self, now: Instant, ahead: Duration) {
        // After a commit at this very moment, the client's next write will probably carry the commit index.
        let after_commit = self.options.commit_delay.map(|delay| now + delay);
        if let Role::Leader(leader) = &mut self.role
            && !leader.rests
            && leader.heartbeat_at <= now + ahead
            && Some(leader.heartbeat_at) != after_commit
        {
            leader.heartbeat_at = leader.heartbeat_at.min(now);
        }
        self.tick(now);
    }

    /// Starts an election at once, without waiting for the election timeout and without a pre-vote.
    ///
    /// Use this for a group that is known to have no leader, such as a new one. It does nothing if this
    /// replica is the leader, is not a voter, is bound by a lease promise, has lost acknowledged entries, or
    /// has a hung disk.
    pub fn campaign(&mut self, now: Instant) {
        self.advance_clock(now);
        // A candidate votes for itself, so a lease grant forbids a campaign as it forbids any other vote
        // (I11).
        if self.may_campaign() && !self.is_leader() && !self.has_granted_lease() && self.is_fit_to_lead() {
            self.become_candidate(false);
        }
        self.check_input();
    }

    /// Appends one command per payload, and returns the indexes of the new entries.
    ///
    /// If the limit for uncommitted entries is reached, only the first payloads are appended. The range is
    /// then shorter than `payloads`, and the others count as rejected with `Overloaded`.
    ///
    /// A command has succeeded when it appears in `Ready.committed` with its index and the current term. If
    /// leadership is lost before that, its outcome is unknown.
    ///
    /// # Errors
    ///
    /// Returns [`Refused::NotLeader`] if this replica is not the leader, [`Refused::Transferring`] during a
    /// leadership transfer, and [`Refused::Overloaded`] if no payload fits.
    ///
    /// # Panics
    ///
    /// Panics if `payloads` is empty.
    pub fn propose(
        &mut self,
        now: Instant,
        timestamp: Timestamp,
        payloads: impl IntoIterator<Item = Bytes, IntoIter: ExactSizeIterator>,
    ) -> Result<RangeInclusive<Index>, Refused> {
        let payloads = payloads.into_iter();
        assert!(payloads.len() > 0, "a proposal carries at least one payload");
        let commands = payloads.map(|bytes| Payload::Command(timestamp, bytes));
        let result = self
            .begin_request(now)
            .and_then(|()| self.append_proposals(commands));
        self.check_input();
        result
    }

    /// Appends a no-op entry with a timestamp, which advances the group clock. Returns the entry's index.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Replica::propose`].
    pub fn propose_timestamp(&mut self, now: Instant, timestamp: Timestamp) -> Result<Index, Refused> {
        let noop = std::iter::once(Payload::Noop(timestamp));
        let result = self.begin_request(now).and_then(|()| self.append_proposals(noop));
        self.check_input();
        result.map(|range| *range.end())
    }

    /// Proposes a membership change, and returns the index of its first entry.
    ///
    /// If the voters change, the group first enters a joint membership, which the leader leaves as soon as it
    /// is committed. The change is complete when a simple membership at or after the returned index is
    /// applied. If leadership is lost before that, the next leader completes the change if its log contains
    /// it.
    ///
    /// # Errors
    ///
    /// Returns [`Refused::NotLeader`] if this replica is not the leader, [`Refused::Transferring`] during a
    /// leadership transfer, and [`Refused::Change`] if the change is invalid or not possible at the moment.
    pub fn propose_change(&mut self, now: Instant, changes: &[MemberChange]) -> Result<Index, Refused> {
        let result = self.begin_request(now).and_then(|()| self.begin_change(changes));
        self.check_input();
        result
    }

    /// Requests a linearizable read with [`ReadPolicy::Confirmed`]. See [`Replica::read_as`].
    ///
    /// # Errors
    ///
    /// Returns [`Refused::NotLeader`] if this replica is not the leader.
    pub fn read(&mut self, now: Instant, read: ReadId) -> Result<(), Refused> {
        self.read_as(now, read, ReadPolicy::Confirmed)
    }

    /// Requests a read with the given policy. The result appears exactly once, in `Ready.reads` or
    /// `Ready.reads_refused`.
    ///
    /// # Errors
    ///
    /// Returns [`Refused::NotLeader`] if this replica is not the leader and either the policy requires the
    /// leader or there is no usable leader to ask.
    pub fn read_as(&mut self, now: Instant, read: ReadId, policy: ReadPolicy) -> Result<(), Refused> {
        let result = self.begin_request(now).and_then(|()| self.add_read(read, policy));
        self.check_input();
        result
    }

    /// Declares that this replica was just created and has never run on any disk. It cannot have made a lease
    /// promise, so it may vote and campaign without the wait that follows a restart.
    #[doc(hidden)]
    pub fn never_ran(&mut self) {
        self.election.lease_granted_until = Instant(0);
    }

    /// Declares that this replica lacks even the initial state, so it needs a snapshot before it accepts
    /// entries.
    ///
    /// The replica still votes. It reports the missing state to its leader, which sends a snapshot even if
    /// its log is complete. Use this for a replica that was created in response to a message. Call it again
    /// after a restart if the replica still has no members.
    ///
    /// # Panics
    ///
    /// Panics if the replica has a log or a membership.
    #[doc(hidden)]
    pub fn awaits_state(&mut self) {
        assert!(
            self.log.last() == EntryId::ZERO && self.membership().nodes.is_empty(),
            "{} has a state: {}, {}",
            self.id,
            self.log.last(),
            self.membership()
        );
        self.side.is_stateless = true;
    }

    /// Sets an extra delay before this replica campaigns, so that other replicas are more likely to lead. It
    /// applies from the next election timeout on. For a follower without a leader, an increase also extends
    /// the current timeout. See `Options::campaign_delay`.
    #[doc(hidden)]
    pub fn set_campaign_delay(&mut self, delay: Duration) {
        let before = std::mem::replace(&mut Arc::make_mut(&mut self.options).campaign_delay, delay);
        if let Role::Follower(follower) = &mut self.role
            && follower.leader.is_none()
        {
            // The election timeout is already running, so extend it by the increase of the delay.
            follower.deadline = follower.deadline + delay.saturating_sub(before);
        }
    }

    /// Starts to transfer leadership to the voter `target`. Proposals are rejected until the target leads or
    /// an election timeout has passed.
    ///
    /// # Errors
    ///
    /// Returns [`Refused::NotLeader`] if this replica is not the leader, [`Refused::NotVoter`] if `target` is
    /// not a voter or is about to be removed or demoted, and [`Refused::Transferring`] if a transfer to
    /// another target is in progress.
    pub fn transfer_leadership(&mut self, now: Instant, target: ReplicaId) -> Result<(), Refused> {
        self.advance_clock(now);
        let result = self.begin_transfer(target);
        self.check_input();
        result
    }

    /// Checks whether this replica needs a snapshot, before its data is transferred. `from` is the leader of
    /// `term`, and `snapshot` is the last entry that the snapshot covers. Returns `Ok` if the host should
    /// receive the data.
    ///
    /// # Errors
    ///
    /// Returns [`Ignored::KnownSnapshot`] if the replica already has these entries, and sends the leader its
    /// position. Returns [`Ignored::Installing`] during another install, [`Ignored::StaleTerm`] if `from` is
    /// not the current leader or the snapshot's term is after `term`, and [`Ignored::WrongReplica`] if `from`
    /// is this replica.
    pub fn offer(
        &mut self,
        now: Instant,
        from: ReplicaId,
        term: Term,
        snapshot: EntryId,
    ) -> Result<(), Ignored> {
        self.advance_clock(now);
        let result = self.weigh(from, term, snapshot);
        self.check_input();
        result
    }

    /// Installs a snapshot whose data the host has stored durably. The next write replaces the log and the
    /// state with it ([`LogWrite::install`](crate::LogWrite::install)).
    ///
    /// No committed entries are handed out until that write is durable. From then on, the host must not call
    /// `on_applied` for entries that were handed out earlier.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Replica::offer`]. The snapshot is then not installed, and the host can
    /// delete its data.
    ///
    /// # Panics
    ///
    /// Panics if the snapshot's membership has a voter without a node.
    pub fn install(
        &mut self,
        now: Instant,
        from: ReplicaId,
        term: Term,
        snapshot: Snapshot,
    ) -> Result<(), Ignored> {
        self.advance_clock(now);
        let result = self.weigh(from, term, snapshot.id);
        if result.is_ok() {
            self.reset(from, snapshot);
        }
        self.check_input();
        result
    }

    /// Reports that some appends to `peer` were probably lost. The leader sends it no more entries until it
    /// knows which ones arrived, and then resends only the others.
    pub fn unreachable(&mut self, now: Instant, peer: ReplicaId) {
        self.advance_clock(now);
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(peer)
        {
            peer.on_unreachable();
        }
        self.check_input();
    }

    /// Takes back the append to `peer` that follows the entry `previous`, and all later appends to it,
    /// because the host has no capacity to send them. The host discards these messages. The leader sends
    /// `peer` no entries until [`Replica::resume_appends`], or until it is elected again. Heartbeats
    /// continue.
    #[doc(hidden)]
    pub fn defer_appends(&mut self, peer: ReplicaId, previous: Index) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(peer)
        {
            peer.defer(previous);
        }
        self.check_input();
    }

    /// Lets the leader send entries to `peer` again after [`Replica::defer_appends`].
    #[doc(hidden)]
    pub fn resume_appends(&mut self, peer: ReplicaId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(peer)
        {
            peer.is_deferred = false;
            leader.sends_due = true;
        }
        self.check_input();
    }

    /// Takes back the committed entries that were handed out and not reported to [`Replica::on_applied`],
    /// because the host cannot apply them yet. The host discards its copies. No entries are handed out until
    /// [`Replica::resume_committed`], even if a snapshot is installed meanwhile. Replication and elections
    /// continue.
    #[doc(hidden)]
    pub fn defer_committed(&mut self) {
        self.marks.handed = self.marks.applied;
        self.marks.is_deferred = true;
        self.check_marks();
    }

    /// Resumes handing out committed entries after [`Replica::defer_committed`], starting after the last
    /// applied one.
    #[doc(hidden)]
    pub fn resume_committed(&mut self) {
        self.marks.is_deferred = bugs::is_extra_on(ExtraBug::RestingFollowerKeepsBacklog)
            && self.marks.is_deferred
            && self.is_resting()
            && !self.is_leader();
    }

    /// Hands out at most `count` entries the next time that any are handed out. The others follow in later
    /// calls of [`Replica::ready`]. Handing out a backlog copies it, so a host that expects to defer most of
    /// it again sets a limit.
    #[doc(hidden)]
    pub fn limit_committed(&mut self, count: NonZeroU32) {
        self.marks.next_count_max = Some(count);
    }

    /// Allows the log to be truncated up to `index`, even if a member still needs those entries and will
    /// therefore need a snapshot. Entries are kept until a checkpoint covers them.
    pub fn truncate(&mut self, index: Index) {
        self.marks.released = self.marks.released.max(index);
        self.check_input();
    }

    /// Keeps the entries after `index`, even beyond [`Options::kept_bytes_max`].
    /// `None` restores that limit, and [`Replica::truncate`] takes precedence.
    ///
    /// A host calls this while it sends a snapshot and while the receiver catches up. The host must bound
    /// that time, because the log grows meanwhile.
    pub fn keep_log_after(&mut self, index: Option<Index>) {
        self.side.kept_after = index.filter(|_| !bugs::is_extra_on(ExtraBug::SnapshotKeepsNoLog));
        self.check_input();
    }

    /// Reports whether the node of `peer` is reachable.
    ///
    /// With [`Options::rests`], the host must call this for the members of a quiescent group. Pass `false`
    /// when the node stops responding and `true` when it is back. If the node has restarted, make both calls.
    pub fn on_support(&mut self, now: Instant, peer: ReplicaId, is_there: bool) {
        self.advance_clock(now);
        self.on_node_reachability(peer, is_there);
        self.check_input();
    }

    // The calls with which the host reports that it has completed a replica's outputs.

    /// Reports that `write` and all earlier writes are durable. The host may send their `then_send` messages
    /// as soon as they are durable, even before this call.
    ///
    /// # Panics
    ///
    /// Panics if `write` is not in flight.
    pub fn on_durable(&mut self, now: Instant, write: WriteId) {
        self.advance_clock(now);
        self.extend_slow_election();
        self.writes.complete(write);
        self.on_disk(self.writes.is_any_in_flight().then_some(self.now));
        self.finish_install();
        self.count_own_vote();
        self.advance_commit();
        self.send_pending_acknowledgement();
        self.check_input();
    }

    /// Reports that the state machine has applied the log up to `applied`.
    ///
    /// # Panics
    ///
    /// Panics if `applied` is lower than in the previous call, or has not been handed out in
    /// `Ready.committed`.
    pub fn on_applied(&mut self, applied: Index) {
        let Marks {
            applied: before,
            handed,
            ..
        } = self.marks;
        assert!(
            before <= applied && applied <= handed,
            "I3: applied {applied} after {before}, handed out {handed}"
        );
        self.marks.applied = applied;
        self.check_marks(); // applying can only violate the order of the indexes
    }

    /// Reports that the state machine's state up to `checkpointed` survives a crash without the log.
    ///
    /// # Panics
    ///
    /// If `checkpointed` has not been applied, this call or the next call of `ready` panics.
    pub fn on_checkpointed(&mut self, checkpointed: Index) {
        self.marks.checkpointed = self.marks.checkpointed.max(checkpointed);
        self.check_input();
    }

    /// Completes a `LogFetch` for `peer` with the requested entries or a prefix of them. Pass no entries if
    /// the host has already deleted them.
    pub fn on_fetched(&mut self, now: Instant, peer: ReplicaId, entries: Entries) {
        self.advance_clock(now);
        self.send_fetched(peer, entries);
        self.check_input();
    }

    /// Reports the result of sending the snapshot that a `SnapshotOrder` requested. The host need not call
    /// this for a cancelled request, and such a call is ignored.
    pub fn on_snapshot_sent(
        &mut self,
        now: Instant,
        peer: ReplicaId,
        order: OrderId,
        outcome: SnapshotOutcome,
    ) {
        self.advance_clock(now);
        self.conclude_order(peer, order, outcome);
        self.check_input();
    }

    // The calls with which the host collects a replica's outputs and its next deadline.

    /// Returns all actions that have accumulated since the last call.
    ///
    /// After any number of inputs, and before it waits again, the host must call this once and perform the
    /// actions.
    ///
    /// # Panics
    ///
    /// Panics if an invariant in the crate documentation is violated, which indicates a bug in this crate or
    /// in the host.
    pub fn ready(&mut self) -> Ready {
        self.start_reads();
        let snapshots_cancelled = self.take_cancelled();
        // Build the log write before the append messages. The messages usually carry some of the write's
        // entries, and can then share them without a copy.
        let write = self.writes.take(self.hard, &mut self.log, self.marks.commit);
        if let Some(write) = &write {
            self.disk_waiting_since.get_or_insert(self.now);
            if write.hard_state.is_some() {
                self.check_votes();
                self.election.hard_submitted_at = self.now;
            }
        }
        self.send_appends();
        let truncate = self.take_truncation();
        self.evict();
        let committed = self.take_committed();
        let leadership = self.take_leadership();
        let outputs = self
            .side
            .in_use_mut()
            .map(|side| std::mem::take(&mut side.outputs));
        let outputs = outputs.unwrap_or_default();
        self.side.release();
        self.check_invariants();
        Ready {
            messages: std::mem::take(&mut self.outbox),
            write,
            committed,
            reads: outputs.reads,
            reads_refused: outputs.reads_refused,
            fetch: outputs.fetch,
            snapshots: outputs.snapshots,
            snapshots_cancelled,
            truncate,
            leadership,
            lapses: outputs.lapses,
        }
    }

    /// Returns `true` if [`Replica::ready`] would return any action.
    pub fn has_ready(&self) -> bool {
        !self.outbox.is_empty()
            || self.side.has(|side| !side.outputs.is_empty())
            || self.is_write_due()
            || self.committed_through() > self.marks.handed
            || self.are_appends_due()
            || self.are_reads_due()
            || self.are_orders_void()
            || self.reported != self.reportable()
            || self.truncation_point() > self.log.truncated().index
    }

    /// Returns the time at which to call [`Replica::tick`], or `None` if no timer is running.
    pub fn deadline(&self) -> Option<Instant> {
        match &self.role {
            _ if self.is_resting() && (self.is_leader() || self.is_committed()) => None,
            Role::Follower(follower) => {
                (self.may_campaign() || self.awaits_read_index()).then(|| self.election_deadline(follower))
            }
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => Some(campaign.deadline),
            Role::Leader(leader) if leader.peers.is_empty() => None,
            Role::Leader(leader) => {
                let transfer = leader.transfer.map(|transfer| transfer.deadline);
                Some(transfer.map_or(leader.heartbeat_at, |at| at.min(leader.heartbeat_at)))
            }
        }
    }

    // The getters with which the host inspects a replica's state.

    /// Returns a summary of the replica's state.
    pub fn status(&self) -> Status {
        let (peers, since_quorum_contact) = match &self.role {
            Role::Leader(leader) => (
                leader.peers.iter().map(|peer| peer.status(self.now)).collect(),
                Some(self.now - self.quorum_contact()),
            ),
            _ => (Vec::new(), None),
        };
        Status {
            id: self.id,
            role: self.role.kind(),
            hard_state: self.hard,
            leader: self.leader(),
            last: self.log.last(),
            durable: self.writes.durable(),
            commit: self.marks.commit,
            applied: self.marks.applied,
            truncated: self.log.truncated().index,
            membership: self.membership().clone(),
            peers,
            since_quorum_contact,
        }
    }

    /// Returns the [status](Replica::status) at the time `now`, which may be long after the last input of a
    /// quiescent leader. A peer that has not quiesced with that leader has been silent meanwhile.
    #[doc(hidden)]
    pub fn status_at(&self, now: Instant) -> Status {
        let mut status = self.status();
        if let Role::Leader(leader) = &self.role
            && leader.rests
        {
            for (peer, reported) in leader.peers.iter().zip(&mut status.peers) {
                if peer.rested.0 != leader.round {
                    reported.silent = now.max(self.now) - peer.heard;
                }
            }
        }
        status
    }

    /// Returns `true` if this replica is the leader of its term. A newer leader may exist without its
    /// knowledge.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Returns the leader of this replica's term, if known.
    pub fn leader(&self) -> Option<ReplicaId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.id),
        }
    }

    /// Returns the effective membership, which may not be committed yet.
    pub fn membership(&self) -> &Membership {
        self.memberships.effective()
    }

    /// Returns the node of `member` in the effective membership. This is faster than a lookup in
    /// [`Replica::membership`].
    pub fn node_of(&self, member: ReplicaId) -> Option<NodeId> {
        self.memberships.member(member).map(|found| found.node)
    }

    /// Returns the last index whose effect on the state machine survives a crash without the log.
    pub fn checkpointed(&self) -> Index {
        self.marks.checkpointed
    }

    /// Returns the size of the entries that are committed and not yet applied, as [`Entry::cost`] counts it.
    /// These entries stay in memory, so a host that defers them should bound this size.
    #[doc(hidden)]
    pub fn unapplied_bytes(&self) -> u64 {
        if self.is_installing() {
            return 0;
        }
        self.log.cost_at(self.marks.commit) - self.log.cost_at(self.marks.applied)
    }

    /// Prefetches the memory that the replica points to, and that a write needs. `depth` is the number of pointers
    /// that lead to it, 1 or 2. The previous depth should have been prefetched a moment before.
    #[doc(hidden)]
    pub fn prefetch(&self, depth: u8) {
        self.log.prefetch(depth);
        match &self.role {
            Role::Leader(leader) if depth == 1 => layout::prefetch(&**leader),
            Role::Leader(leader) => leader.voters.as_deref().into_iter().for_each(layout::prefetch),
            _ => {}
        }
    }

    /// Returns the last index that this replica knows to be committed.
    pub fn commit_index(&self) -> Index {
        self.marks.commit
    }

    /// Returns the committed entries after `after` in order, without handing them out. They may not be
    /// durable on this replica yet. Returns no entries if the first one has been evicted from memory, which
    /// only happens once it is applied or a snapshot covers it.
    #[doc(hidden)]
    pub fn committed_after(&self, after: Index) -> impl Iterator<Item = &Entry> {
        let entries = self.log.after(after);
        entries.take_while(|entry| entry.id.index <= self.marks.commit)
    }

    /// Returns the entries that are not applied yet in order, whether or not they are committed.
    #[doc(hidden)]
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.log.after(self.marks.applied)
    }

    /// Returns `true` if the current term, the vote and the whole log are durable.
    pub fn is_durable(&self) -> bool {
        self.writes.hard_durable() == self.hard && self.writes.durable() == self.log.last().index
    }

    /// Returns the ID of the last log entry, which may not be durable yet.
    pub fn last(&self) -> EntryId {
        self.log.last()
    }
}

/// Message dispatch.
impl Replica {
    fn dispatch(&mut self, envelope: Envelope, node_grant: Option<NodeGrant>) -> Result<(), Ignored> {
        let Envelope { from, to, term, .. } = envelope;
        // A message may be meant for an earlier replica of this group on the same node. This replica has
        // neither the vote nor the log of that one, so it must not respond in its place.
        if to != self.id || from == self.id {
            return Err(Ignored::WrongReplica);
        }
        self.review_bond(&envelope);
        if (self.is_leader() || self.leader() == Some(from)) && !self.rests_through(&envelope) {
            self.end_quiescence();
        }
        let message = envelope.message;
        match message {
            // A pre-vote and its grant carry a term that the candidate has not entered, so they bypass the
            // rules for terms below. Adopting that term would depose the leader (thesis §9.6).
            Message::PreVote { last } if term >= self.hard.term => return self.on_pre_vote(from, term, last),
            Message::PreVoteReply { granted } => return self.on_pre_vote_reply(from, term, granted),
            // A message of an older term must have no effect on the log or on a quorum. A deposed leader
            // could otherwise overwrite the entries of its successor (Raft §5.1).
            _ if term < self.hard.term => return self.refuse_stale(from, &message),
            // A later term may already have a leader, so it ends this replica's campaign or leadership
            // (Raft §5.1). The handlers below therefore see only messages of the current term.
            _ if term > self.hard.term => self.enter_later_term(from, term, &message)?,
            // A term has at most one leader (Raft §5.2), unless a member has lost its state. Following both
            // leaders could mix different entries that have the same term and index.
            Message::Append { .. } | Message::Heartbeat { .. } | Message::TimeoutNow
                if self.has_other_leader(from) =>
            {
                self.leave_void_term(from);
                return self.refuse_stale(from, &message);
            }
            _ => {}
        }
        match message {
            Message::PreVote { .. } | Message::PreVoteReply { .. } => Err(Ignored::StaleReply),
            Message::Vote { last, transfer } => self.on_vote(from, last, transfer),
            Message::VoteReply { granted } => self.on_vote_reply(from, granted),
            Message::Append {
                previous,
                entries,
                commit,
                replicated,
            } => self.on_append(from, previous, entries, (commit, replicated)),
            Message::AppendReply(AppendOutcome::Matched { index }) => self.on_matched(from, index),
            Message::AppendReply(AppendOutcome::Rejected { previous, hint }) => {
                self.on_rejected(from, previous, hint)
            }
            Message::Heartbeat {
                commit,
                replicated,
                round,
                rest,
            } => self.on_heartbeat(from, round, (commit, replicated), rest, node_grant),
            Message::HeartbeatReply {
                round,
                matched,
                lease_grant,
                rests,
            } => {
                self.on_heartbeat_reply(from, round, matched, lease_grant)?;
                if rests {
                    self.note_rest(from, round, matched, node_grant);
                } else {
                    self.note_patience(from, node_grant);
                }
                Ok(())
            }
            Message::ReadIndex { request } => self.on_read_index(from, request),
            Message::ReadIndexReply { request, index } => self.on_read_index_reply(request, index),
            Message::TimeoutNow => self.on_timeout_now(from),
        }
    }

    /// Moves to the later term of an incoming message. A vote request is ignored instead if this replica is
    /// in contact with a leader or bound by a lease promise. Only the leader can override that, with a
    /// transfer, and only for the next term.
    fn enter_later_term(&mut self, from: ReplicaId, term: Term, message: &Message) -> Result<(), Ignored> {
        let leader = match message {
            Message::Vote { transfer, .. } => {
                // The request is tested before its term is adopted, because that term alone would depose a
                // working leader (thesis §4.2.3). A transfer comes from the leader of the term before the
                // request's, so only a transfer to the next term can come from this replica's leader.
                let asked_by_leader = *transfer && term == self.hard.term.next();
                if (self.is_leader_in_contact() || self.has_granted_lease()) && !asked_by_leader {
                    return Err(Ignored::LeaderInContact);
                }
                None
            }
            Message::Append { .. } | Message::Heartbeat { .. } | Message::TimeoutNow => Some(from),
            _ => None,
        };
        self.become_follower(term, leader);
        Ok(())
    }

    /// Checks the invariants after an input in debug builds, so that a failure points to that input. Release
    /// builds rely on the check in `ready`, through which all effects of an input pass.
    fn check_input(&mut self) {
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Advances the replica's clock to `now`. If the host's clock goes backwards, the replica's clock stands
    /// still until it catches up, so nothing expires early or fails.
    pub(crate) fn advance_clock(&mut self, now: Instant) {
        let now = now.max(self.now);
        if self.is_resting() {
            self.pass_over(now - self.now);
        }
        self.now = now;
    }
}

/// Helpers that several modules use.
impl Replica {
    /// Returns `true` if this replica is a voter, or was one and its removal is not committed yet. Such a
    /// replica may be the only one whose log is long enough to win, so the group could otherwise stay without
    /// a leader (openraft #2091). Its own vote does not count in that case.
    pub(crate) fn may_campaign(&self) -> bool {
        if bugs::is_on(Bug::DemotedLeaderRefusesToLead) {
            return self.memberships.effective().voters.contains(&self.id);
        }
        self.memberships.is_voter(self.id) || self.memberships.at(self.marks.commit).is_voter(self.id)
    }

    /// Queues a message in the current term, to be sent without waiting for a write.
    pub(crate) fn send(&mut self, to: ReplicaId, message: Message) {
        self.send_as(self.hard.term, to, message);
    }

    /// Queues a message with the given `term`, to be sent without waiting for a write.
    pub(crate) fn send_as(&mut self, term: Term, to: ReplicaId, message: Message) {
        let envelope = Envelope {
            from: self.id,
            to,
            term,
            message,
        };
        self.check_leaving(&envelope);
        self.outbox.push(envelope);
    }

    /// Queues a message to be sent once everything accepted so far is durable.
    pub(crate) fn send_after_write(&mut self, to: ReplicaId, message: Message) {
        self.writes.send_after(Envelope {
            from: self.id,
            to,
            term: self.hard.term,
            message,
        });
    }

    pub(crate) fn is_write_due(&self) -> bool {
        self.writes.is_due(self.hard, self.log.last().index)
    }

    pub(crate) fn commit_to(&mut self, index: Index) {
        let last = self.log.last().index;
        assert!(index <= last, "I3: commit {index} passes the last entry {last}");
        // A delayed message or a new leader may report a lower index, but a commit is final (I5).
        self.marks.commit = self.marks.commit.max(index);
    }
}

/// The private steps with which `Replica::ready` assembles its result.
impl Replica {
    fn take_committed(&mut self) -> Entries {
        let mut through = self.committed_through();
        if through <= self.marks.handed {
            return Entries::default();
        }
        if let Some(count) = self.marks.next_count_max.take() {
            through = through.min(Index(self.marks.handed.0 + u64::from(count.get())));
        }
        let first = self.marks.handed.next();
        // Joining a long run with the next one would copy both, and again whenever the host defers a part of them.
        if let Some(last) = self.log.end_of_long_run(first) {
            through = through.min(last);
        }
        let entries = self.log.batch(first, through, COMMITTED_BYTES_MAX);
        self.marks.handed = entries.last().map_or(self.marks.handed, |entry| entry.id.index);
        entries
    }

    fn truncation_point(&self) -> Index {
        let Marks {
            checkpointed,
            replicated,
            released,
            ..
        } = self.marks;
        let kept_after = self.side.in_use().and_then(|side| side.kept_after);
        // `replicated` never falls, so a new member may need entries below it.
        let unkept = kept_after.unwrap_or(checkpointed);
        let needless = replicated.min(unkept).max(released);
        // The log is never truncated beyond the checkpoint, because a restart rebuilds the state from the
        // checkpoint and the entries after it (Raft §7, I3). During an install, the new log already starts
        // after the checkpoint, so nothing is truncated.
        if needless >= checkpointed || self.is_installing() {
            return checkpointed;
        }
        match self.options.kept_bytes_max {
            u64::MAX => needless,
            most => needless.max(self.log.keeping(most, checkpointed).min(unkept)),
        }
    }

    /// Truncates the log as far as possible, and returns the new truncation point if it moved. Checkpointed
    /// entries are dropped if the host has allowed it with `Replica::truncate`. Unless
    /// `Replica::keep_log_after` covers them, they are also dropped if every member has them, or if they
    /// exceed `kept_bytes_max`.
    fn take_truncation(&mut self) -> Option<Index> {
        let point = self.truncation_point();
        if point <= self.log.truncated().index {
            return None;
        }
        self.log.truncate(point);
        self.memberships.truncate(point);
        Some(point)
    }

    /// Evicts entries to bound the memory of the log's tail.
    ///
    /// Entries that are applied and on every member are evicted at once. Only a new member could need them,
    /// and memory that is reused quickly is still in the CPU caches. Other applied entries can be fetched
    /// again, but the limit is relaxed for those that are still being pipelined to a peer.
    pub(crate) fn evict(&mut self) {
        let bytes_max = self.options.tail_bytes_max as u64;
        // An entry stays in memory until it is applied, because `ready` hands it out from there. It must also
        // be durable, because the host could not fetch it otherwise.
        let limit = self.marks.applied.min(self.writes.durable());
        self.log.evict_through(limit.min(self.marks.replicated));
        if self.log.bytes_in_memory() <= bytes_max {
            return;
        }
        let needed = match &self.role {
            Role::Leader(leader) => {
                let live = leader
                    .peers
                    .iter()
                    .filter(|peer| matches!(peer.progress, Progress::Replicate(_)));
                live.map(|peer| peer.matched).min().unwrap_or(limit)
            }
            _ => limit,
        };
        self.log.evict(limit.min(needed), bytes_max);
        self.log.evict(limit, bytes_max * TAIL_STRETCH);
    }

    fn reportable(&self) -> (Term, Option<ReplicaId>) {
        match self.leader() {
            Some(leader) => (self.hard.term, Some(leader)),
            // Keep the term that was last reported, so that a new term without a leader does not count as a
            // leadership change.
            None => (self.reported.0, None),
        }
    }

    fn take_leadership(&mut self) -> Option<LeadershipChange> {
        let reportable = self.reportable();
        if self.reported == reportable {
            return None;
        }
        self.reported = reportable;
        Some(LeadershipChange {
            term: self.hard.term,
            leader: reportable.1,
            is_self: reportable.1 == Some(self.id),
        })
    }
}
