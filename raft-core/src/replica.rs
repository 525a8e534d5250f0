//! One replica: the public calls, dispatch by message and role, and the outputs. What the calls decide is in the modules
//! `election`, `replication`, `following`, `read`, `shipping` and `installing`.

use crate::bugs::{self, Bug};
use crate::entries::Entries;
use crate::hanging::Patience;
use crate::invariants::Checked;
use crate::limits::{COMMITTED_BYTES_MAX, TAIL_STRETCH};
use crate::log::Log;
use crate::membership::{MemberChange, Memberships};
use crate::message::{AppendOutcome, Envelope, Message};
use crate::options::Options;
use crate::progress::Progress;
use crate::read::{Asking, ReadPolicy};
use crate::ready::{
    Ignored, Lapse, LeadershipChange, LogFetch, OrderId, ReadGrant, Ready, Refused, Snapshot, SnapshotOrder,
    SnapshotOutcome, Status,
};
use crate::rng::Rng;
use crate::role::{Follower, Role};
use crate::shipping::Shipments;
use crate::types::{
    Entry, EntryId, HardState, Index, Instant, Membership, NodeId, Payload, ReadId, ReplicaId, Stamp, Term,
    WriteId,
};
use crate::writes::Writes;
use bytes::Bytes;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// What a replica is rebuilt from after a restart, or born with.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// Its durable term and vote.
    pub hard_state: HardState,
    /// The log up to and including this entry is gone.
    pub truncated: EntryId,
    /// The membership as of `truncated`; memberships in `entries` follow on top.
    pub membership: Membership,
    /// Every durable entry after `truncated`, contiguous.
    pub entries: Vec<Entry>,
    /// The durable commit mark; at least `applied`.
    pub commit: Index,
    /// The state machine already reflects the log up to here.
    pub applied: Index,
    /// The state up to here survives any crash without the log.
    pub checkpointed: Index,
}

/// One replica of one Raft group, sans-IO.
///
/// Calls come in four kinds:
/// * inputs: `step`, `tick`, `tick_ahead`, `campaign`, `propose`, `propose_stamp`, `propose_change`, `read`,
///   `transfer_leadership`, `offer`, `install`, `truncate`, `unreachable`, `defer_appends`, `resume_appends`,
///   `defer_committed`, `resume_committed`, `limit_committed`
/// * completions: `on_durable`, `on_applied`, `on_checkpointed`, `on_fetched`, `on_snapshot_sent`
/// * outputs: `ready`, `deadline`
/// * questions: `status`, `is_leader`, `leader`, `membership`
///
/// Messages may be lost, duplicated and reordered; completions may not. A `now` before the last one counts as the last one.
///
/// A group of one, and what its host does for it:
///
/// ```
/// use raft_core::{Instant, Membership, NodeId, Options, Payload, Replica, ReplicaId, Restored, Stamp};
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
///         replica.propose(now, Stamp(0), vec!["hello".into()]).expect("it leads");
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
/// assert_eq!(applied.last(), Some(&Payload::Command(Stamp(0), "hello".into())));
/// ```
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) id: ReplicaId,
    pub(crate) options: Arc<Options>,
    pub(crate) rng: Rng,
    /// The time of the last call that told it.
    pub(crate) now: Instant,
    /// Term and vote as decided; durable or not.
    pub(crate) hard: HardState,
    pub(crate) role: Role,
    pub(crate) log: Log,
    pub(crate) memberships: Memberships,
    pub(crate) writes: Writes,
    pub(crate) marks: Marks,
    /// Until then it supports nobody but a leader that it answered, or may have answered before it restarted.
    pub(crate) pledged_until: Instant,
    pub(crate) asking: Asking,
    pub(crate) outbox: Outbox,
    pub(crate) shipments: Shipments,
    /// The snapshot that takes log and state's place, until that is durable.
    pub(crate) installing: Option<Index>,
    /// It takes no log before a snapshot: see `awaits_state`.
    pub(crate) is_stateless: bool,
    /// Whether its disk hangs.
    pub(crate) patience: Patience,
    /// It had confirmed its leader's log up to here, and lost it: see `lapses.rs`.
    pub(crate) confirmed: EntryId,
    /// Signs of lapses that were reported last.
    pub(crate) lapses: Vec<Lapse>,
    /// The term and leader last reported in `Ready`.
    pub(crate) reported: (Term, Option<ReplicaId>),
    pub(crate) checked: Checked,
}

/// How far the log has come on its way into the state (I3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marks {
    pub(crate) commit: Index,
    /// Handed out in `Ready.committed`.
    pub(crate) handed: Index,
    /// Nothing is handed out until the host calls `resume_committed`.
    pub(crate) is_deferred: bool,
    /// The most entries that are handed out next time: see `limit_committed`.
    pub(crate) next_count_max: Option<NonZeroU32>,
    pub(crate) applied: Index,
    pub(crate) checkpointed: Index,
    /// Durable on every member, as far as known.
    pub(crate) replicated: Index,
    /// The host does not want the log up to here any more, whoever needs it.
    pub(crate) released: Index,
}

/// Outputs that wait for `ready`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Vec<Envelope>,
    pub(crate) reads: Vec<ReadGrant>,
    pub(crate) reads_refused: Vec<(ReadId, Refused)>,
    pub(crate) fetch: Vec<LogFetch>,
    pub(crate) snapshots: Vec<SnapshotOrder>,
    pub(crate) lapses: Vec<Lapse>,
}

impl Outbox {
    fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.reads.is_empty()
            && self.reads_refused.is_empty()
            && self.fetch.is_empty()
            && self.snapshots.is_empty()
            && self.lapses.is_empty()
    }
}

impl Replica {
    /// Rebuilds a replica, as a follower that has heard nobody yet. Everything in `restored` is durable.
    /// `seed` spreads election timeouts and numbers questions: replicas of a group need different ones, and so
    /// does every start of a replica. A host of thousands gives them one `Arc` of options.
    ///
    /// Panics when `restored` contradicts itself: a store must not hand out a damaged log.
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
        let follower = Follower {
            leader: None,
            contact: None,
            timeout,
            deadline: now + timeout,
            matched: Index(0),
            owed: None,
            rests: false,
            is_silent: false,
        };
        let hard = restored.hard_state;
        let may_have_pledged = hard.term > Term(0) && !bugs::is_on(Bug::PledgeForgottenAtStart);
        let silence = if may_have_pledged {
            options.silence()
        } else {
            Duration::ZERO
        };
        let patience = Patience::new(&options, seed ^ id.0);
        let mut replica = Replica {
            id,
            options,
            rng,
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
            pledged_until: now + silence,
            asking: Asking::new(seed ^ id.0.rotate_left(32)),
            outbox: Outbox::default(),
            shipments: Shipments::default(),
            installing: None,
            is_stateless: false,
            patience,
            confirmed: EntryId::ZERO,
            lapses: Vec::new(),
            reported: (hard.term, None),
            checked: Checked::default(),
        };
        replica.evict();
        replica.check_invariants();
        replica
    }

    // Inputs.

    /// Takes a message from a peer. `Ignored` says why it had no effect: to be counted, never an error.
    pub fn step(&mut self, now: Instant, message: Envelope) -> Result<(), Ignored> {
        self.advance_clock(now);
        let result = self.dispatch(message);
        self.check_input();
        result
    }

    /// Call when `deadline()` has passed. Harmless earlier.
    pub fn tick(&mut self, now: Instant) {
        self.advance_clock(now);
        if self.deadline().is_some_and(|deadline| deadline <= self.now) {
            match self.role {
                Role::Leader(_) => self.tick_leader(),
                // Who may not campaign waits only for whom it asked.
                Role::Follower(_) if !self.may_campaign() => self.refuse_asked(None),
                Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => self.begin_campaign(),
            }
        }
        self.check_input();
    }

    /// As `tick`, and a leader whose next heartbeat is due within `ahead` sends it now: a host that is awake for one group
    /// does so for others, and these wait together from then on. Never later, and so it wakes seldom.
    pub fn tick_ahead(&mut self, now: Instant, ahead: Duration) {
        if let Role::Leader(leader) = &mut self.role
            && !leader.rests
            && leader.heartbeat_at <= now + ahead
        {
            leader.heartbeat_at = leader.heartbeat_at.min(now);
        }
        self.tick(now);
    }

    /// Campaigns now, without waiting for the election timeout and without asking first. For a group that is
    /// known to have no leader, as when it is founded. A leader and a non-voter do nothing, nor does a replica
    /// that is pledged to a leader, or whose disk hangs.
    pub fn campaign(&mut self, now: Instant) {
        self.advance_clock(now);
        if self.may_campaign() && !self.is_leader() && !self.is_pledged() && self.is_fit_to_lead() {
            self.become_candidate(false);
        }
        self.check_input();
    }

    /// Appends one command per payload, the first ones, as far as there is room for uncommitted entries: the range is
    /// shorter than `payloads` if the rest was refused as `Overloaded`. They are decided when they come out of
    /// `Ready.committed` with this term and index; when leadership is lost before, their outcome is unknown.
    pub fn propose(
        &mut self,
        now: Instant,
        stamp: Stamp,
        payloads: impl IntoIterator<Item = Bytes, IntoIter: ExactSizeIterator>,
    ) -> Result<RangeInclusive<Index>, Refused> {
        let payloads = payloads.into_iter();
        assert!(payloads.len() > 0, "a proposal carries at least one payload");
        let commands = payloads.map(|bytes| Payload::Command(stamp, bytes));
        let result = self
            .begin_request(now)
            .and_then(|()| self.append_proposals(commands));
        self.check_input();
        result
    }

    /// One no-op entry that only carries a stamp, so that the group clock advances.
    pub fn propose_stamp(&mut self, now: Instant, stamp: Stamp) -> Result<Index, Refused> {
        let noop = std::iter::once(Payload::Noop(stamp));
        let result = self.begin_request(now).and_then(|()| self.append_proposals(noop));
        self.check_input();
        result.map(|range| *range.end())
    }

    /// Changes the membership: by way of a joint one, which the leader leaves as soon as it is committed, if the voters
    /// change. The index is that of the first entry; the change is complete when a simple membership at or after it is
    /// applied. When leadership is lost before, the next leader completes the change or its log does not hold it.
    pub fn propose_change(&mut self, now: Instant, changes: &[MemberChange]) -> Result<Index, Refused> {
        let result = self.begin_request(now).and_then(|()| self.begin_change(changes));
        self.check_input();
        result
    }

    /// Asks to read what is committed now, as `ReadPolicy::Confirmed`.
    pub fn read(&mut self, now: Instant, read: ReadId) -> Result<(), Refused> {
        self.read_as(now, read, ReadPolicy::Confirmed)
    }

    /// Asks to read. Answered by `Ready.reads` or `Ready.reads_refused`, once.
    pub fn read_as(&mut self, now: Instant, read: ReadId, policy: ReadPolicy) -> Result<(), Refused> {
        let result = self.begin_request(now).and_then(|()| self.add_read(read, policy));
        self.check_input();
        result
    }

    /// This replica has just been made, on this or any disk, and never ran before: it cannot have pledged
    /// itself to anyone, so it need not keep silent as after a restart.
    pub fn never_ran(&mut self) {
        self.pledged_until = Instant(0);
    }

    /// This replica has no state, not even the one before the first entry: it votes, but takes no log before a snapshot,
    /// and says so to its leader, which sends one even where the log begins at the beginning. For a replica that a
    /// message made; call it again after a restart that finds it without members still.
    pub fn awaits_state(&mut self) {
        assert!(
            self.log.last() == EntryId::ZERO && self.membership().nodes.is_empty(),
            "{} has a state: {}, {}",
            self.id,
            self.log.last(),
            self.membership()
        );
        self.is_stateless = true;
    }

    /// Waits this much longer than others before it campaigns, from its next wait on: a hint that they should
    /// lead rather. See `Options::campaign_delay`.
    pub fn set_campaign_delay(&mut self, delay: Duration) {
        let before = std::mem::replace(&mut Arc::make_mut(&mut self.options).campaign_delay, delay);
        if let Role::Follower(follower) = &mut self.role
            && follower.leader.is_none()
        {
            follower.deadline = follower.deadline + delay.saturating_sub(before); // the wait has begun
        }
    }

    /// Hands leadership to `target`, a voter: proposals are refused until it leads or an election timeout has
    /// passed.
    pub fn transfer_leadership(&mut self, now: Instant, target: ReplicaId) -> Result<(), Refused> {
        self.advance_clock(now);
        let result = self.begin_transfer(target);
        self.check_input();
        result
    }

    /// The leader of `term` offers a snapshot that reflects its log up to `snapshot`. Ok: it is news, and its bytes are
    /// welcome. `KnownSnapshot`: we hold that much; the leader is told how far we are.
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

    /// The bytes of a snapshot are here, durably; it takes the place of log and state with the next write
    /// ([`LogWrite::install`](crate::LogWrite::install)). An error, as for `offer`: it does not, and the bytes can go.
    ///
    /// Nothing is handed out until that write is durable; `on_applied` must not be called for what was handed out
    /// before, once it is.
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

    /// Reports that some appends to `peer` were probably lost. The leader sends it no more entries until it knows
    /// which ones arrived, and then resends only the others.
    pub fn unreachable(&mut self, now: Instant, peer: ReplicaId) {
        self.advance_clock(now);
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(peer)
        {
            peer.on_unreachable();
        }
        self.check_input();
    }

    /// Takes back the append to `peer` that follows the entry `previous`, and all later appends to it, because the host
    /// has no room to send them. The host discards these messages. The leader sends `peer` no entries until
    /// [`Replica::resume_appends`], or until it is elected again. Heartbeats continue.
    pub fn defer_appends(&mut self, peer: ReplicaId, previous: Index) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(peer)
        {
            peer.defer(previous);
        }
        self.check_input();
    }

    /// Lets the leader send entries to `peer` again after [`Replica::defer_appends`].
    pub fn resume_appends(&mut self, peer: ReplicaId) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(peer)
        {
            peer.is_deferred = false;
            leader.sends_due = true;
        }
        self.check_input();
    }

    /// Takes back the committed entries that were handed out and not reported to [`Replica::on_applied`], because the
    /// host cannot apply them yet. The host discards its copies. No entries are handed out until
    /// [`Replica::resume_committed`], even if a snapshot is installed meanwhile. Replication and elections continue.
    pub fn defer_committed(&mut self) {
        self.marks.handed = self.marks.applied;
        self.marks.is_deferred = true;
        self.check_marks();
    }

    /// Hands out committed entries again after [`Replica::defer_committed`], starting behind the last applied one.
    pub fn resume_committed(&mut self) {
        self.marks.is_deferred = false;
    }

    /// Hands out at most `count` entries the next time that any are handed out. The others follow in later calls of
    /// [`Replica::ready`]. Handing out a backlog copies it, so a host that expects to defer most of it again sets a limit.
    pub fn limit_committed(&mut self, count: NonZeroU32) {
        self.marks.next_count_max = Some(count);
    }

    /// Lets go of the log up to `index` even where a member still needs it, which then needs a snapshot. What no
    /// checkpoint holds stays, until one does.
    pub fn truncate(&mut self, index: Index) {
        self.marks.released = self.marks.released.max(index);
        self.check_input();
    }

    /// The host hears the node of `peer`, or it does not any more. Needed with [`Options::rests`], for members of a group
    /// that rests: when their node falls silent, when it is back, and both when it started anew.
    pub fn on_support(&mut self, now: Instant, peer: ReplicaId, is_there: bool) {
        self.advance_clock(now);
        self.heed_support(peer, is_there);
        self.check_input();
    }

    // Completions.

    /// `write` and all writes before it are durable. Their `then_send` may leave as soon as that is so, even before
    /// this call.
    pub fn on_durable(&mut self, now: Instant, write: WriteId) {
        self.advance_clock(now);
        self.writes.complete(write);
        self.patience
            .on_finished(self.now, self.writes.is_any_in_flight());
        self.finish_install();
        self.count_own_vote();
        self.advance_commit();
        self.pay_owed_acknowledgement();
        self.check_input();
    }

    /// False.
    #[deprecated(note = "has no effect: appends to every peer leave at once")]
    pub fn can_spare(&self, _peer: ReplicaId) -> bool {
        false
    }

    /// False.
    #[deprecated(note = "has no effect: a replica is told of every durable write")]
    pub fn is_patient(&self) -> bool {
        false
    }

    /// None.
    #[deprecated(note = "has no effect: a replica is told of every acknowledgement")]
    pub fn settled(&self) -> Option<EntryId> {
        None
    }

    /// The state machine reflects the log up to `applied`, which was handed out.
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
        self.check_marks(); // nothing else changed
    }

    /// The state up to here survives any crash without the log.
    pub fn on_checkpointed(&mut self, checkpointed: Index) {
        self.marks.checkpointed = self.marks.checkpointed.max(checkpointed);
        self.check_input();
    }

    /// The entries of a `LogFetch`, or a prefix of them; none when they are not there any more.
    pub fn on_fetched(&mut self, now: Instant, peer: ReplicaId, entries: Entries) {
        self.advance_clock(now);
        self.send_fetched(peer, entries);
        self.check_input();
    }

    /// How an ordered snapshot fared. Of an order that was cancelled, nothing need be said, and nothing is heard.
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

    // Outputs.

    /// Everything decided since the last call. After any number of inputs, and before the host waits: call it
    /// once and carry out what it says.
    pub fn ready(&mut self) -> Ready {
        self.start_reads();
        let snapshots_cancelled = self.take_cancelled();
        // Before the appends: what they carry is a part of it, as a rule, and so needs no copy.
        let write = self.writes.take(self.hard, &mut self.log, self.marks.commit);
        if write.is_some() {
            self.patience.on_submitted(self.now);
        }
        self.send_appends();
        let truncate = self.take_truncation();
        self.evict();
        let committed = self.take_committed();
        let leadership = self.take_leadership();
        let outbox = std::mem::take(&mut self.outbox);
        self.check_invariants();
        Ready {
            messages: outbox.messages,
            write,
            committed,
            reads: outbox.reads,
            reads_refused: outbox.reads_refused,
            fetch: outbox.fetch,
            snapshots: outbox.snapshots,
            snapshots_cancelled,
            truncate,
            leadership,
            lapses: outbox.lapses,
        }
    }

    /// True when `ready` would return something.
    pub fn has_ready(&self) -> bool {
        !self.outbox.is_empty()
            || self.is_write_due()
            || self.committed_through() > self.marks.handed
            || self.are_appends_due()
            || self.are_reads_due()
            || self.are_orders_void()
            || self.reported != self.reportable()
            || self.truncation_point() > self.log.truncated().index
    }

    /// When to call `tick`; None: nothing to wait for.
    pub fn deadline(&self) -> Option<Instant> {
        match &self.role {
            _ if self.is_resting() => None,
            Role::Follower(follower) => {
                (self.may_campaign() || self.asking.is_waited_for()).then_some(follower.deadline)
            }
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => Some(campaign.deadline),
            Role::Leader(leader) if leader.peers.is_empty() => None,
            Role::Leader(leader) => {
                let transfer = leader.transfer.map(|transfer| transfer.deadline);
                Some(transfer.map_or(leader.heartbeat_at, |at| at.min(leader.heartbeat_at)))
            }
        }
    }

    // Questions.

    /// Its state at a glance.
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

    /// True when it leads its term, as far as it knows.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Who leads its term, if known.
    pub fn leader(&self) -> Option<ReplicaId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.id),
        }
    }

    /// The membership in force, committed or not.
    pub fn membership(&self) -> &Membership {
        self.memberships.effective()
    }

    /// Where a member lives, by the membership in force. Quicker than to look it up there.
    pub fn node_of(&self, member: ReplicaId) -> Option<NodeId> {
        self.memberships.member(member).map(|found| found.node)
    }

    /// The state up to here survives any crash without the log.
    pub fn checkpointed(&self) -> Index {
        self.marks.checkpointed
    }

    /// Returns the size of the entries that are committed and not yet applied, as [`Entry::cost`] counts it. These
    /// entries stay in memory, so a host that defers them should bound this size.
    pub fn unapplied_bytes(&self) -> u64 {
        match self.installing {
            Some(_) => 0,
            None => self.log.cost_at(self.marks.commit) - self.log.cost_at(self.marks.applied),
        }
    }

    /// Returns the last index that this replica knows to be committed.
    pub fn commit_index(&self) -> Index {
        self.marks.commit
    }

    /// Returns the committed entries behind `after` in order, without handing them out. They need not be durable here.
    /// Returns none if the first of them has left memory, which only happens once it is applied or a snapshot covers it.
    pub fn committed_after(&self, after: Index) -> impl Iterator<Item = &Entry> {
        let entries = self.log.after(after);
        entries.take_while(|entry| entry.id.index <= self.marks.commit)
    }

    /// Returns the entries that are not applied yet in order, whether or not they are committed.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.log.after(self.marks.applied)
    }

    /// All that was decided is durable.
    pub fn is_durable(&self) -> bool {
        self.writes.hard_durable() == self.hard && self.writes.durable() == self.log.last().index
    }

    /// The last entry, durable or not.
    pub fn last(&self) -> EntryId {
        self.log.last()
    }
}

/// Dispatch.
impl Replica {
    fn dispatch(&mut self, envelope: Envelope) -> Result<(), Ignored> {
        let Envelope {
            from,
            to,
            term,
            message,
        } = envelope;
        if to != self.id || from == self.id {
            return Err(Ignored::WrongReplica);
        }
        if self.is_leader() || self.leader() == Some(from) {
            self.stir();
        }
        match message {
            Message::PreVote { last } if term >= self.hard.term => return self.on_pre_vote(from, term, last),
            Message::PreVoteReply { granted } => return self.on_pre_vote_reply(from, term, granted),
            _ if term < self.hard.term => return self.refuse_stale(from, &message),
            _ if term > self.hard.term => self.enter_later_term(from, term, &message)?,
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
            } => self.on_heartbeat(from, round, (commit, replicated), rest),
            Message::HeartbeatReply {
                round,
                matched,
                pledge,
                rests,
            } => {
                self.on_heartbeat_reply(from, round, matched, pledge)?;
                self.note_rest(from, round, matched, rests);
                Ok(())
            }
            Message::ReadIndex { request } => self.on_read_index(from, request),
            Message::ReadIndexReply { request, index } => self.on_read_index_reply(request, index),
            Message::TimeoutNow => self.on_timeout_now(from),
        }
    }

    /// Somebody is in a later term: so are we now, unless it is a campaign against a leader that we hear.
    /// Only the leader itself may lift that loyalty, and only for the next term.
    fn enter_later_term(&mut self, from: ReplicaId, term: Term, message: &Message) -> Result<(), Ignored> {
        let leader = match message {
            Message::Vote { transfer, .. } => {
                let asked_by_leader = *transfer && term == self.hard.term.next();
                if (self.is_leader_in_contact() || self.is_pledged()) && !asked_by_leader {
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

    /// What follows from an input leaves by `ready`, which checks in every build. In debug builds the input is named, too.
    fn check_input(&mut self) {
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// A clock that goes back stands still until it is where it was: no deadline comes early, and nothing ends for it.
    pub(crate) fn advance_clock(&mut self, now: Instant) {
        let now = now.max(self.now);
        if self.is_resting() {
            self.pass_over(now - self.now);
        }
        self.now = now;
    }
}

/// What several of these modules use.
impl Replica {
    /// A voter may, and so may a replica whose removal is not committed yet: it may be the only one whose log
    /// is long enough to win, and nobody could lead otherwise (openraft #2091). Its own vote does not count
    /// then.
    pub(crate) fn may_campaign(&self) -> bool {
        if bugs::is_on(Bug::DemotedLeaderRefusesToLead) {
            return self.memberships.effective().voters.contains(&self.id);
        }
        self.memberships.is_voter(self.id) || self.memberships.at(self.marks.commit).is_voter(self.id)
    }

    /// Sends in our term, at once.
    pub(crate) fn send(&mut self, to: ReplicaId, message: Message) {
        self.send_as(self.hard.term, to, message);
    }

    /// Sends at once, speaking of `term`.
    pub(crate) fn send_as(&mut self, term: Term, to: ReplicaId, message: Message) {
        let envelope = Envelope {
            from: self.id,
            to,
            term,
            message,
        };
        self.check_leaving(&envelope);
        self.outbox.messages.push(envelope);
    }

    /// Sends once everything accepted so far is durable.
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
        self.marks.commit = self.marks.commit.max(index);
    }
}

/// Parts of `ready`.
impl Replica {
    fn take_committed(&mut self) -> Entries {
        let mut through = self.committed_through();
        if through <= self.marks.handed {
            return Entries::default();
        }
        if let Some(count) = self.marks.next_count_max.take() {
            through = through.min(Index(self.marks.handed.0 + u64::from(count.get())));
        }
        let entries = self
            .log
            .batch(self.marks.handed.next(), through, COMMITTED_BYTES_MAX);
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
        let needless = replicated.max(released);
        if needless >= checkpointed || self.installing.is_some() {
            return checkpointed;
        }
        match self.options.kept_bytes_max {
            u64::MAX => needless,
            most => needless.max(self.log.keeping(most, checkpointed)),
        }
    }

    /// The log up to here is in the checkpoint and on every member: nobody needs it. Or it is more than is kept for
    /// those who do.
    fn take_truncation(&mut self) -> Option<Index> {
        let point = self.truncation_point();
        if point <= self.log.truncated().index {
            return None;
        }
        self.log.truncate(point);
        self.memberships.truncate(point);
        Some(point)
    }

    /// Bounds the memory of the tail. Of what is applied and on every member nothing stays: only a new member will ask for it,
    /// and memory that is soon used again is still in the processor's caches. Other applied entries may be fetched again;
    /// peers that are reading them get some grace.
    fn evict(&mut self) {
        let bytes_max = self.options.tail_bytes_max as u64;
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
            // Without a leader the term alone is no news.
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
