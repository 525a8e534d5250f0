//! The outputs of a replica: the actions that it asks its host to perform, its status, and its errors.
//!
//! After any number of inputs, and before it waits again, the host must call `ready` once and perform the
//! actions in the result.

use crate::entries::Entries;
use crate::message::Envelope;
use crate::types::{EntryId, HardState, Index, Membership, ReadId, ReplicaId, Term, Timestamp, WriteId};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The actions that the host must perform for a replica. Dropping a `Ready` loses votes and entries.
#[must_use]
#[derive(Debug, Default)]
pub struct Ready {
    /// Messages that may be sent at once. A leader sends appends before its own fsync (thesis §10.2.1).
    pub messages: Vec<Envelope>,
    /// A write to the log. It must become durable atomically, and in order with earlier writes.
    pub write: Option<LogWrite>,
    /// Entries to apply in order. They are committed *and* durable on this replica. They start after the last
    /// entry that was handed out, or after the last applied entry if the host called
    /// `Replica::defer_committed`.
    pub committed: Entries,
    /// Reads that may be served once the state machine has applied their `index`.
    pub reads: Vec<ReadGrant>,
    /// Reads that this replica will not serve. Retry them at the leader, if it is known.
    pub reads_refused: Vec<(ReadId, Refused)>,
    /// Entries that the host must read from its log for lagging peers, because this crate never reads a disk.
    pub fetch: Vec<LogFetch>,
    /// Snapshots to send to peers whose next entry has been truncated. The host transfers the data outside of
    /// Raft.
    pub snapshots: Vec<SnapshotOrder>,
    /// Earlier requests to send a snapshot that are cancelled, because the peer caught up or left, or because
    /// this replica lost leadership.
    pub snapshots_cancelled: Vec<OrderId>,
    /// The index up to which the host may delete the log.
    pub truncate: Option<Index>,
    /// The current leader, if it has changed.
    pub leadership: Option<LeadershipChange>,
    /// Evidence that a member has lost durable state. The host should report it to the operator.
    pub lapses: Vec<Lapse>,
}

impl Ready {
    /// Returns `true` if there is nothing for the host to do.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.write.is_none()
            && self.committed.is_empty()
            && self.reads.is_empty()
            && self.reads_refused.is_empty()
            && self.fetch.is_empty()
            && self.snapshots.is_empty()
            && self.snapshots_cancelled.is_empty()
            && self.truncate.is_none()
            && self.leadership.is_none()
            && self.lapses.is_empty()
    }
}

/// A write to the log, with the messages that may be sent only after it is durable.
#[derive(Debug, Default)]
pub struct LogWrite {
    /// The ID to pass to `on_durable`. It increases by one with each write.
    pub id: WriteId,
    /// The new term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// A snapshot that replaces the log and the state, before `entries` are appended. The host may report the
    /// write as durable only once the state machine reflects the snapshot, and nothing that it applied
    /// earlier. It is boxed because it is rare and would otherwise enlarge every write.
    pub install: Option<Box<Snapshot>>,
    /// Consecutive new entries. They replace all stored entries at and after the index of the first one.
    pub entries: Entries,
    /// The current commit index. The host stores it so that a restarted replica can replay its log without
    /// contacting a peer.
    pub commit: Index,
    /// Messages to send only after the fsync: vote requests, granted votes and acknowledgements of appends.
    /// The host may send them before it calls `on_durable`, because the replica accepts their responses both
    /// before and after that call.
    pub then_send: Vec<Envelope>,
}

/// Permission to serve a batch of reads once `applied >= index`. Leadership was confirmed after the reads
/// arrived (thesis §6.4), unless their policy allows a lease or stale data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadGrant {
    /// The host's ID for the batch of reads.
    pub read: ReadId,
    /// The index that the reads must see, which is normally the commit index when they arrived.
    pub index: Index,
}

/// A request to read entries that a peer needs and that are not in memory. Complete it with
/// `Replica::on_fetched`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFetch {
    /// The peer that needs the entries.
    pub peer: ReplicaId,
    /// The indexes to read. The host may return a prefix.
    pub range: RangeInclusive<Index>,
    /// The host stops reading after this many bytes of entries, but returns at least one entry.
    pub bytes_max: usize,
}

/// The ID of a replica's request to send a snapshot. A replica never reuses one while the process runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OrderId(pub u64);

/// A request to send a snapshot to a peer, because the entries that it needs are truncated. Complete it with
/// one call of `Replica::on_snapshot_sent`, unless it is cancelled first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotOrder {
    /// The ID to pass to `Replica::on_snapshot_sent`.
    pub id: OrderId,
    /// The peer that needs the snapshot.
    pub peer: ReplicaId,
    /// The leader's term, which the receiver needs to check that the snapshot comes from its current leader.
    pub term: Term,
    /// The snapshot must cover the log at least up to this index, because the leader only has the entries
    /// after it.
    pub at_least: Index,
}

/// The result of sending a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The peer durably covers the log up to this index, whether or not it needed the snapshot for that.
    Taken(Index),
    /// The snapshot did not arrive, or the result is unknown.
    Failed,
}

/// The Raft metadata of a snapshot, which covers all entries up to `id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The last entry that the snapshot covers. It is committed.
    pub id: EntryId,
    /// The membership as of `id`.
    pub membership: Membership,
}

/// A notification that the group's leader has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipChange {
    /// The replica's current term.
    pub term: Term,
    /// The leader of `term`, if known.
    pub leader: Option<ReplicaId>,
    /// Whether this replica is the leader.
    pub is_self: bool,
}

/// A report that some member has lost durable state, because its disk was rolled back or replaced with
/// another node's.
///
/// The member's acknowledgements may have counted towards a quorum, so acknowledged writes may be lost. Each
/// piece of evidence is reported once per term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lapse {
    /// The replica whose message revealed the loss. Except for [`Sign::Rejects`], this is not always the
    /// replica that lost its state.
    pub member: ReplicaId,
    /// The term in which the loss was detected.
    pub term: Term,
    /// The evidence of the loss.
    pub sign: Sign,
}

/// Evidence that some member has lost durable state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sign {
    /// The member had acknowledged the log up to this index, but has since lost entries. The leader sends
    /// them again.
    Rejects(Index),
    /// The member leads a term that already has another leader. The group moves on to the next term.
    SecondLeader,
    /// The member is the leader, but its log conflicts with entries that this replica has committed. This
    /// replica does not follow it.
    LacksCommitted,
    /// The member acknowledged entries beyond the end of this leader's log.
    HoldsMore,
    /// The member is the leader, and sent entries in an order that is impossible in a valid log.
    Disorder,
}

/// The reason why a request was rejected. Nothing was proposed, so it is safe to retry the request, also at
/// another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Only the leader can handle the request. Holds the current leader, if known.
    NotLeader(Option<ReplicaId>),
    /// The uncommitted entries have reached `Options::uncommitted_bytes_max`. Try again later.
    Overloaded,
    /// A leadership transfer is in progress.
    Transferring,
    /// The target of a leadership transfer is not a voter, or is about to be removed or demoted.
    NotVoter,
    /// The membership change is invalid, or not possible at the moment.
    Change(ChangeRefused),
}

/// The reason why a membership change was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeRefused {
    /// The previous change is not committed or is still joint, or the group is being split. Try again later.
    InFlight,
    /// The leader has not committed an entry of its own term yet. Try again later.
    TermNotCommitted,
    /// No majority of the new voters has responded recently, so the change would make the group unavailable.
    QuorumInactive,
    /// This learner is too far behind to become a voter. Try again later.
    Behind(ReplicaId),
    /// The change would leave the group without voters.
    NoVoters,
    /// The group would have more than `MEMBERS_MAX` members.
    TooMany,
    /// The change would have no effect.
    Nothing,
    /// The change names this replica more than once.
    NamedTwice(ReplicaId),
    /// This replica is not in the group.
    NoSuchMember(ReplicaId),
    /// This replica is already a member, and has the same ID or node as the replica to be added.
    AlreadyMember(ReplicaId),
    /// This replica cannot be promoted, because it is not a learner.
    NotLearner(ReplicaId),
    /// This replica cannot be demoted, because it is not a voter.
    NotVoter(ReplicaId),
}

/// The reason why a message or snapshot was ignored. The host may count these, but they are not failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Ignored {
    /// The message is from an older term.
    StaleTerm,
    /// The message is addressed to another replica, or claims to come from this one.
    WrongReplica,
    /// The sender is not a member, and the message contains no useful information.
    NotMember,
    /// The vote request was ignored because this replica is in contact with a leader, or bound by a lease
    /// promise (thesis §4.2.3).
    LeaderInContact,
    /// The message responds to a request that is not pending.
    StaleReply,
    /// The vote was denied, typically because the candidate's log is behind or this replica has already
    /// voted. The candidate is sent a rejection.
    VoteRefused,
    /// The replica already has everything in the snapshot. The leader is sent the replica's position.
    KnownSnapshot,
    /// The snapshot arrived while another one was being installed.
    Installing,
}

/// The role of a replica, for display by the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum RoleKind {
    /// The replica follows a leader, or waits for one.
    Follower,
    /// The replica is running a pre-vote to find out whether it could win an election.
    PreCandidate,
    /// The replica is requesting votes.
    Candidate,
    /// The replica is the leader.
    Leader,
}

/// A summary of a replica's state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Status {
    /// The replica's ID.
    pub id: ReplicaId,
    /// The replica's role.
    pub role: RoleKind,
    /// The replica's term and vote.
    pub hard_state: HardState,
    /// The current leader, if known.
    pub leader: Option<ReplicaId>,
    /// The ID of the last log entry, which may not be durable yet.
    pub last: EntryId,
    /// The last durable index.
    pub durable: Index,
    /// The commit index.
    pub commit: Index,
    /// The last applied index.
    pub applied: Index,
    /// The index up to which the log has been truncated.
    pub truncated: Index,
    /// The effective membership, which may not be committed yet.
    pub membership: Membership,
    /// The replication status of every other member, in ID order. Empty unless this replica is the leader.
    pub peers: Vec<PeerStatus>,
    /// The time between the leader's last contact with a quorum and its latest input. Zero for a sole voter,
    /// and `None` unless this replica is the leader.
    pub since_quorum_contact: Option<Duration>,
}

impl Status {
    /// Returns the status of a replica in term 0 with an empty log and no known leader, as a base for tests.
    pub fn new(id: ReplicaId, role: RoleKind, membership: Membership) -> Status {
        Status {
            id,
            role,
            hard_state: HardState::default(),
            leader: None,
            last: EntryId::ZERO,
            durable: Index(0),
            commit: Index(0),
            applied: Index(0),
            truncated: Index(0),
            membership,
            peers: Vec::new(),
            since_quorum_contact: None,
        }
    }
}

/// The leader's view of the replication to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct PeerStatus {
    /// The peer's ID.
    pub id: ReplicaId,
    /// The last index known to be durable on the peer.
    pub matched: Index,
    /// The next index to send.
    pub next: Index,
    /// The mode in which the leader sends entries to the peer.
    pub sending: Sending,
    /// The time since the peer's last response in this term, without the time that it has rested with its
    /// leader. If the peer has not responded, it is counted from when the leader began to track the peer.
    pub silent: Duration,
}

impl PeerStatus {
    /// Returns the status of a peer that has just acknowledged the log up to `matched`, as a base for tests.
    pub fn new(id: ReplicaId, matched: Index, sending: Sending) -> PeerStatus {
        PeerStatus {
            id,
            matched,
            next: matched.next(),
            sending,
            silent: Duration::ZERO,
        }
    }
}

/// The mode in which a leader sends entries to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Sending {
    /// The leader sends one append at a time, until it finds where the logs match.
    Probe,
    /// The leader sends entries without waiting for responses, up to the in-flight limits.
    Pipeline,
    /// The peer is waiting for a snapshot, because the entries that it needs are truncated.
    Snapshot,
}

/// The timestamp and payload of a proposal.
pub type Proposal = (Timestamp, bytes::Bytes);
