//! The public items of `raft-core` at e9c6b76. See `mod.rs`.

use super::*;

use raft_core::{
    AppendOutcome as _, ChangeRefused as _, Entries as _, Entry as _, EntryId as _, Envelope as _,
    HardState as _, Ignored as _, Index as _, Instant as _, Lapse as _, LeadershipChange as _, LogFetch as _,
    LogWrite as _, MEMBERS_MAX as _, MemberChange as _, Membership as _, Message as _, NodeId as _,
    Options as _, OrderId as _, Payload as _, PeerStatus as _, Proposal as _, ReadGrant as _, ReadId as _,
    ReadPolicy as _, Ready as _, Refused as _, Replica as _, ReplicaId as _, Restored as _, RoleKind as _,
    Round as _, Sending as _, Sign as _, Snapshot as _, SnapshotOrder as _, SnapshotOutcome as _, Stamp as _,
    Status as _, Term as _, WriteId as _,
};

fn variants_append_outcome(it: raft_core::AppendOutcome) {
    match it {
        raft_core::AppendOutcome::Matched { index } => {
            let _: raft_core::Index = index;
        }
        raft_core::AppendOutcome::Rejected { previous, hint } => {
            let _: raft_core::Index = previous;
            let _: raft_core::EntryId = hint;
        }
    }
}
fn traits_append_outcome()
where
    raft_core::AppendOutcome: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn variants_change_refused(it: raft_core::ChangeRefused) {
    match it {
        raft_core::ChangeRefused::InFlight => {}
        raft_core::ChangeRefused::TermNotCommitted => {}
        raft_core::ChangeRefused::QuorumInactive => {}
        raft_core::ChangeRefused::Behind(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::ChangeRefused::NoVoters => {}
        raft_core::ChangeRefused::TooMany => {}
        raft_core::ChangeRefused::Nothing => {}
        raft_core::ChangeRefused::NamedTwice(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::ChangeRefused::NoSuchMember(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::ChangeRefused::AlreadyMember(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::ChangeRefused::NotLearner(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::ChangeRefused::NotVoter(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
    }
}
fn traits_change_refused()
where
    raft_core::ChangeRefused: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn entries_beginning(it: &raft_core::Entries, count: usize) -> raft_core::Entries {
    raft_core::Entries::beginning(it, count)
}
fn traits_entries()
where
    raft_core::Entries: Send
        + Sync
        + Clone
        + Default
        + std::ops::Deref
        + PartialEq
        + Eq
        + Debug
        + From<Vec<raft_core::Entry>>
        + std::iter::FromIterator<raft_core::Entry>,
{
}
fn fields_entry(it: raft_core::Entry) {
    let raft_core::Entry { id, payload } = it;
    let _: raft_core::EntryId = id;
    let _: raft_core::Payload = payload;
}
fn entry_cost(it: &raft_core::Entry) -> usize {
    raft_core::Entry::cost(it)
}
fn traits_entry()
where
    raft_core::Entry: Send + Sync + Display + Clone + Debug + PartialEq + Eq,
{
}
fn fields_entry_id(it: raft_core::EntryId) {
    let raft_core::EntryId { term, index } = it;
    let _: raft_core::Term = term;
    let _: raft_core::Index = index;
}
const _: raft_core::EntryId = raft_core::EntryId::ZERO;
fn entry_id_new(term: u64, index: u64) -> raft_core::EntryId {
    raft_core::EntryId::new(term, index)
}
fn traits_entry_id()
where
    raft_core::EntryId: Send
        + Sync
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + Default
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + Display,
{
}
fn fields_envelope(it: raft_core::Envelope) {
    let raft_core::Envelope {
        from,
        to,
        term,
        message,
    } = it;
    let _: raft_core::ReplicaId = from;
    let _: raft_core::ReplicaId = to;
    let _: raft_core::Term = term;
    let _: raft_core::Message = message;
}
fn envelope_is_needless(it: &raft_core::Envelope, settled: Option<raft_core::EntryId>) -> bool {
    raft_core::Envelope::is_needless(it, settled)
}
fn traits_envelope()
where
    raft_core::Envelope: Send + Sync + Display + Clone + Debug + PartialEq + Eq,
{
}
fn fields_hard_state(it: raft_core::HardState) {
    let raft_core::HardState { term, vote } = it;
    let _: raft_core::Term = term;
    let _: Option<raft_core::ReplicaId> = vote;
}
fn traits_hard_state()
where
    raft_core::HardState:
        Send + Sync + Display + serde::ser::Serialize + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn variants_ignored(it: raft_core::Ignored) {
    match it {
        raft_core::Ignored::StaleTerm => {}
        raft_core::Ignored::WrongReplica => {}
        raft_core::Ignored::NotMember => {}
        raft_core::Ignored::LeaderInContact => {}
        raft_core::Ignored::StaleReply => {}
        raft_core::Ignored::VoteRefused => {}
        raft_core::Ignored::KnownSnapshot => {}
        raft_core::Ignored::Installing => {}
    }
}
fn traits_ignored()
where
    raft_core::Ignored: Send
        + Sync
        + Display
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + PartialOrd
        + Ord,
{
}
fn fields_index(it: raft_core::Index) {
    let raft_core::Index(f0) = it;
    let _: u64 = f0;
}
fn index_next(it: raft_core::Index) -> raft_core::Index {
    raft_core::Index::next(it)
}
fn index_previous(it: raft_core::Index) -> raft_core::Index {
    raft_core::Index::previous(it)
}
fn traits_index()
where
    raft_core::Index: Send
        + Sync
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + Default
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + Display,
{
}
fn fields_instant(it: raft_core::Instant) {
    let raft_core::Instant(f0) = it;
    let _: u64 = f0;
}
fn traits_instant()
where
    raft_core::Instant: Send
        + Sync
        + Clone
        + Copy
        + Debug
        + Default
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + std::ops::Add<Duration>
        + std::ops::Sub,
{
}
fn fields_lapse(it: raft_core::Lapse) {
    let raft_core::Lapse { member, term, sign } = it;
    let _: raft_core::ReplicaId = member;
    let _: raft_core::Term = term;
    let _: raft_core::Sign = sign;
}
fn traits_lapse()
where
    raft_core::Lapse: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_leadership_change(it: raft_core::LeadershipChange) {
    let raft_core::LeadershipChange {
        term,
        leader,
        is_self,
    } = it;
    let _: raft_core::Term = term;
    let _: Option<raft_core::ReplicaId> = leader;
    let _: bool = is_self;
}
fn traits_leadership_change()
where
    raft_core::LeadershipChange: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_log_fetch(it: raft_core::LogFetch) {
    let raft_core::LogFetch {
        peer,
        range,
        bytes_max,
    } = it;
    let _: raft_core::ReplicaId = peer;
    let _: std::ops::RangeInclusive<raft_core::Index> = range;
    let _: usize = bytes_max;
}
fn traits_log_fetch()
where
    raft_core::LogFetch: Send + Sync + Display + Clone + Debug + PartialEq + Eq,
{
}
fn fields_log_write(it: raft_core::LogWrite) {
    let raft_core::LogWrite {
        id,
        hard_state,
        install,
        entries,
        commit,
        then_send,
    } = it;
    let _: raft_core::WriteId = id;
    let _: Option<raft_core::HardState> = hard_state;
    let _: Option<Box<raft_core::Snapshot>> = install;
    let _: raft_core::Entries = entries;
    let _: raft_core::Index = commit;
    let _: Vec<raft_core::Envelope> = then_send;
}
fn traits_log_write()
where
    raft_core::LogWrite: Send + Sync + Display + Debug + Default,
{
}
const _: usize = raft_core::MEMBERS_MAX;
fn variants_member_change(it: raft_core::MemberChange) {
    match it {
        raft_core::MemberChange::Add(f0, f1) => {
            let _: raft_core::ReplicaId = f0;
            let _: raft_core::NodeId = f1;
        }
        raft_core::MemberChange::Promote(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::MemberChange::Demote(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
        raft_core::MemberChange::Remove(f0) => {
            let _: raft_core::ReplicaId = f0;
        }
    }
}
fn member_change_replica(it: raft_core::MemberChange) -> raft_core::ReplicaId {
    raft_core::MemberChange::replica(it)
}
fn traits_member_change()
where
    raft_core::MemberChange: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_membership(it: raft_core::Membership) {
    let raft_core::Membership {
        voters,
        outgoing,
        learners,
        nodes,
    } = it;
    let _: std::collections::BTreeSet<raft_core::ReplicaId> = voters;
    let _: std::collections::BTreeSet<raft_core::ReplicaId> = outgoing;
    let _: std::collections::BTreeSet<raft_core::ReplicaId> = learners;
    let _: std::collections::BTreeMap<raft_core::ReplicaId, raft_core::NodeId> = nodes;
}
fn membership_changed(
    it: &raft_core::Membership,
    changes: &[raft_core::MemberChange],
) -> Result<raft_core::Membership, raft_core::ChangeRefused> {
    raft_core::Membership::changed(it, changes)
}
fn membership_left(it: &raft_core::Membership) -> raft_core::Membership {
    raft_core::Membership::left(it)
}
fn membership_may_follow(it: &raft_core::Membership, before: &raft_core::Membership) -> bool {
    raft_core::Membership::may_follow(it, before)
}
fn membership_of_voters(
    voters: impl IntoIterator<Item = (raft_core::ReplicaId, raft_core::NodeId)>,
) -> raft_core::Membership {
    raft_core::Membership::of_voters(voters)
}
fn membership_is_joint(it: &raft_core::Membership) -> bool {
    raft_core::Membership::is_joint(it)
}
fn membership_is_voter(it: &raft_core::Membership, replica: raft_core::ReplicaId) -> bool {
    raft_core::Membership::is_voter(it, replica)
}
fn membership_replicas<'it>(
    it: &'it raft_core::Membership,
) -> impl Iterator<Item = raft_core::ReplicaId> + 'it {
    raft_core::Membership::replicas(it)
}
fn traits_membership()
where
    raft_core::Membership:
        Send + Sync + Display + serde::ser::Serialize + Clone + Debug + Default + PartialEq + Eq,
{
}
fn variants_message(it: raft_core::Message) {
    match it {
        raft_core::Message::PreVote { last } => {
            let _: raft_core::EntryId = last;
        }
        raft_core::Message::PreVoteReply { granted } => {
            let _: bool = granted;
        }
        raft_core::Message::Vote { last, transfer } => {
            let _: raft_core::EntryId = last;
            let _: bool = transfer;
        }
        raft_core::Message::VoteReply { granted } => {
            let _: bool = granted;
        }
        raft_core::Message::Append {
            previous,
            entries,
            commit,
            replicated,
        } => {
            let _: raft_core::EntryId = previous;
            let _: raft_core::Entries = entries;
            let _: raft_core::Index = commit;
            let _: raft_core::Index = replicated;
        }
        raft_core::Message::AppendReply(f0) => {
            let _: raft_core::AppendOutcome = f0;
        }
        raft_core::Message::Heartbeat {
            commit,
            replicated,
            round,
            rest,
        } => {
            let _: raft_core::Index = commit;
            let _: raft_core::Index = replicated;
            let _: raft_core::Round = round;
            let _: bool = rest;
        }
        raft_core::Message::HeartbeatReply {
            round,
            matched,
            pledge,
            rests,
        } => {
            let _: raft_core::Round = round;
            let _: raft_core::Index = matched;
            let _: Duration = pledge;
            let _: bool = rests;
        }
        raft_core::Message::ReadIndex { request } => {
            let _: u64 = request;
        }
        raft_core::Message::ReadIndexReply { request, index } => {
            let _: u64 = request;
            let _: raft_core::Index = index;
        }
        raft_core::Message::TimeoutNow => {}
    }
}
fn traits_message()
where
    raft_core::Message: Send + Sync + Display + Clone + Debug + PartialEq + Eq,
{
}
fn fields_node_id(it: raft_core::NodeId) {
    let raft_core::NodeId(f0) = it;
    let _: u64 = f0;
}
fn traits_node_id()
where
    raft_core::NodeId: Send
        + Sync
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + Display,
{
}
fn fields_options(it: raft_core::Options) {
    let raft_core::Options {
        election_timeout_min,
        election_timeout_max,
        heartbeat_interval,
        leases,
        pledge_max,
        clock_drift_percent,
        rests,
        campaign_delay,
        append_bytes_max,
        inflight_bytes_max,
        inflight_messages_max,
        uncommitted_bytes_max,
        tail_bytes_max,
        kept_bytes_max,
    } = it;
    let _: Duration = election_timeout_min;
    let _: Duration = election_timeout_max;
    let _: Duration = heartbeat_interval;
    let _: bool = leases;
    let _: Option<Duration> = pledge_max;
    let _: u32 = clock_drift_percent;
    let _: bool = rests;
    let _: Duration = campaign_delay;
    let _: usize = append_bytes_max;
    let _: usize = inflight_bytes_max;
    let _: usize = inflight_messages_max;
    let _: usize = uncommitted_bytes_max;
    let _: usize = tail_bytes_max;
    let _: u64 = kept_bytes_max;
}
fn options_check(it: &raft_core::Options) -> Result<(), String> {
    raft_core::Options::check(it)
}
fn options_faults(it: &raft_core::Options) -> impl Iterator<Item = &'static str> + use<> {
    raft_core::Options::faults(it)
}
fn traits_options()
where
    raft_core::Options: Send + Sync + Clone + Debug + PartialEq + Eq + Default,
{
}
fn fields_order_id(it: raft_core::OrderId) {
    let raft_core::OrderId(f0) = it;
    let _: u64 = f0;
}
fn traits_order_id()
where
    raft_core::OrderId: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord,
{
}
fn variants_payload(it: raft_core::Payload) {
    match it {
        raft_core::Payload::Noop(f0) => {
            let _: raft_core::Stamp = f0;
        }
        raft_core::Payload::Command(f0, f1) => {
            let _: raft_core::Stamp = f0;
            let _: Bytes = f1;
        }
        raft_core::Payload::Membership(f0) => {
            let _: Box<raft_core::Membership> = f0;
        }
    }
}
fn traits_payload()
where
    raft_core::Payload: Send + Sync + Display + Clone + Debug + PartialEq + Eq,
{
}
fn fields_peer_status(it: raft_core::PeerStatus) {
    let raft_core::PeerStatus {
        id,
        matched,
        next,
        sending,
        silent,
    } = it;
    let _: raft_core::ReplicaId = id;
    let _: raft_core::Index = matched;
    let _: raft_core::Index = next;
    let _: raft_core::Sending = sending;
    let _: Duration = silent;
}
fn traits_peer_status()
where
    raft_core::PeerStatus: Send + Sync + serde::ser::Serialize + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn alias_proposal(it: *const raft_core::Proposal) -> *const ((raft_core::Stamp, Bytes)) {
    it
}
fn fields_read_grant(it: raft_core::ReadGrant) {
    let raft_core::ReadGrant { read, index } = it;
    let _: raft_core::ReadId = read;
    let _: raft_core::Index = index;
}
fn traits_read_grant()
where
    raft_core::ReadGrant: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_read_id(it: raft_core::ReadId) {
    let raft_core::ReadId(f0) = it;
    let _: u64 = f0;
}
fn traits_read_id()
where
    raft_core::ReadId: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Hash,
{
}
fn variants_read_policy(it: raft_core::ReadPolicy) {
    match it {
        raft_core::ReadPolicy::Confirmed => {}
        raft_core::ReadPolicy::Lease => {}
        raft_core::ReadPolicy::Here => {}
        raft_core::ReadPolicy::Within(f0) => {
            let _: Duration = f0;
        }
    }
}
fn traits_read_policy()
where
    raft_core::ReadPolicy: Send
        + Sync
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + Default
        + PartialEq
        + Eq
        + PartialOrd
        + Ord,
{
}
fn fields_ready(it: raft_core::Ready) {
    let raft_core::Ready {
        messages,
        write,
        committed,
        reads,
        reads_refused,
        fetch,
        snapshots,
        snapshots_cancelled,
        truncate,
        leadership,
        lapses,
    } = it;
    let _: Vec<raft_core::Envelope> = messages;
    let _: Option<raft_core::LogWrite> = write;
    let _: raft_core::Entries = committed;
    let _: Vec<raft_core::ReadGrant> = reads;
    let _: Vec<(raft_core::ReadId, raft_core::Refused)> = reads_refused;
    let _: Vec<raft_core::LogFetch> = fetch;
    let _: Vec<raft_core::SnapshotOrder> = snapshots;
    let _: Vec<raft_core::OrderId> = snapshots_cancelled;
    let _: Option<raft_core::Index> = truncate;
    let _: Option<raft_core::LeadershipChange> = leadership;
    let _: Vec<raft_core::Lapse> = lapses;
}
fn ready_is_empty(it: &raft_core::Ready) -> bool {
    raft_core::Ready::is_empty(it)
}
fn traits_ready()
where
    raft_core::Ready: Send + Sync + Debug + Default,
{
}
fn variants_refused(it: raft_core::Refused) {
    match it {
        raft_core::Refused::NotLeader(f0) => {
            let _: Option<raft_core::ReplicaId> = f0;
        }
        raft_core::Refused::Overloaded => {}
        raft_core::Refused::Transferring => {}
        raft_core::Refused::NotVoter => {}
        raft_core::Refused::Change(f0) => {
            let _: raft_core::ChangeRefused = f0;
        }
    }
}
fn traits_refused()
where
    raft_core::Refused: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn replica_on_disk(it: &mut raft_core::Replica, waiting_since: Option<raft_core::Instant>) {
    raft_core::Replica::on_disk(it, waiting_since)
}
fn replica_is_disk_hanging(it: &raft_core::Replica) -> bool {
    raft_core::Replica::is_disk_hanging(it)
}
fn replica_new(
    id: raft_core::ReplicaId,
    restored: raft_core::Restored,
    options: impl Into<Arc<raft_core::Options>>,
    seed: u64,
    now: raft_core::Instant,
) -> raft_core::Replica {
    raft_core::Replica::new(id, restored, options, seed, now)
}
fn replica_step(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    message: raft_core::Envelope,
) -> Result<(), raft_core::Ignored> {
    raft_core::Replica::step(it, now, message)
}
fn replica_tick(it: &mut raft_core::Replica, now: raft_core::Instant) {
    raft_core::Replica::tick(it, now)
}
fn replica_tick_ahead(it: &mut raft_core::Replica, now: raft_core::Instant, ahead: Duration) {
    raft_core::Replica::tick_ahead(it, now, ahead)
}
fn replica_campaign(it: &mut raft_core::Replica, now: raft_core::Instant) {
    raft_core::Replica::campaign(it, now)
}
fn replica_propose(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    stamp: raft_core::Stamp,
    payloads: impl IntoIterator<Item = Bytes, IntoIter: ExactSizeIterator>,
) -> Result<std::ops::RangeInclusive<raft_core::Index>, raft_core::Refused> {
    raft_core::Replica::propose(it, now, stamp, payloads)
}
fn replica_propose_stamp(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    stamp: raft_core::Stamp,
) -> Result<raft_core::Index, raft_core::Refused> {
    raft_core::Replica::propose_stamp(it, now, stamp)
}
fn replica_propose_change(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    changes: &[raft_core::MemberChange],
) -> Result<raft_core::Index, raft_core::Refused> {
    raft_core::Replica::propose_change(it, now, changes)
}
fn replica_read(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    read: raft_core::ReadId,
) -> Result<(), raft_core::Refused> {
    raft_core::Replica::read(it, now, read)
}
fn replica_read_as(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    read: raft_core::ReadId,
    policy: raft_core::ReadPolicy,
) -> Result<(), raft_core::Refused> {
    raft_core::Replica::read_as(it, now, read, policy)
}
fn replica_never_ran(it: &mut raft_core::Replica) {
    raft_core::Replica::never_ran(it)
}
fn replica_awaits_state(it: &mut raft_core::Replica) {
    raft_core::Replica::awaits_state(it)
}
fn replica_set_campaign_delay(it: &mut raft_core::Replica, delay: Duration) {
    raft_core::Replica::set_campaign_delay(it, delay)
}
fn replica_transfer_leadership(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    target: raft_core::ReplicaId,
) -> Result<(), raft_core::Refused> {
    raft_core::Replica::transfer_leadership(it, now, target)
}
fn replica_offer(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    from: raft_core::ReplicaId,
    term: raft_core::Term,
    snapshot: raft_core::EntryId,
) -> Result<(), raft_core::Ignored> {
    raft_core::Replica::offer(it, now, from, term, snapshot)
}
fn replica_install(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    from: raft_core::ReplicaId,
    term: raft_core::Term,
    snapshot: raft_core::Snapshot,
) -> Result<(), raft_core::Ignored> {
    raft_core::Replica::install(it, now, from, term, snapshot)
}
fn replica_unreachable(it: &mut raft_core::Replica, now: raft_core::Instant, peer: raft_core::ReplicaId) {
    raft_core::Replica::unreachable(it, now, peer)
}
fn replica_truncate(it: &mut raft_core::Replica, index: raft_core::Index) {
    raft_core::Replica::truncate(it, index)
}
fn replica_on_support(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    peer: raft_core::ReplicaId,
    is_there: bool,
) {
    raft_core::Replica::on_support(it, now, peer, is_there)
}
fn replica_on_durable(it: &mut raft_core::Replica, now: raft_core::Instant, write: raft_core::WriteId) {
    raft_core::Replica::on_durable(it, now, write)
}
fn replica_can_spare(it: &raft_core::Replica, peer: raft_core::ReplicaId) -> bool {
    raft_core::Replica::can_spare(it, peer)
}
fn replica_is_patient(it: &raft_core::Replica) -> bool {
    raft_core::Replica::is_patient(it)
}
fn replica_settled(it: &raft_core::Replica) -> Option<raft_core::EntryId> {
    raft_core::Replica::settled(it)
}
fn replica_on_applied(it: &mut raft_core::Replica, applied: raft_core::Index) {
    raft_core::Replica::on_applied(it, applied)
}
fn replica_on_checkpointed(it: &mut raft_core::Replica, checkpointed: raft_core::Index) {
    raft_core::Replica::on_checkpointed(it, checkpointed)
}
fn replica_on_fetched(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    peer: raft_core::ReplicaId,
    entries: raft_core::Entries,
) {
    raft_core::Replica::on_fetched(it, now, peer, entries)
}
fn replica_on_snapshot_sent(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    peer: raft_core::ReplicaId,
    order: raft_core::OrderId,
    outcome: raft_core::SnapshotOutcome,
) {
    raft_core::Replica::on_snapshot_sent(it, now, peer, order, outcome)
}
fn replica_ready(it: &mut raft_core::Replica) -> raft_core::Ready {
    raft_core::Replica::ready(it)
}
fn replica_has_ready(it: &raft_core::Replica) -> bool {
    raft_core::Replica::has_ready(it)
}
fn replica_deadline(it: &raft_core::Replica) -> Option<raft_core::Instant> {
    raft_core::Replica::deadline(it)
}
fn replica_status(it: &raft_core::Replica) -> raft_core::Status {
    raft_core::Replica::status(it)
}
fn replica_is_leader(it: &raft_core::Replica) -> bool {
    raft_core::Replica::is_leader(it)
}
fn replica_leader(it: &raft_core::Replica) -> Option<raft_core::ReplicaId> {
    raft_core::Replica::leader(it)
}
fn replica_membership<'it>(it: &'it raft_core::Replica) -> &'it raft_core::Membership {
    raft_core::Replica::membership(it)
}
fn replica_node_of(it: &raft_core::Replica, member: raft_core::ReplicaId) -> Option<raft_core::NodeId> {
    raft_core::Replica::node_of(it, member)
}
fn replica_checkpointed(it: &raft_core::Replica) -> raft_core::Index {
    raft_core::Replica::checkpointed(it)
}
fn replica_is_durable(it: &raft_core::Replica) -> bool {
    raft_core::Replica::is_durable(it)
}
fn replica_last(it: &raft_core::Replica) -> raft_core::EntryId {
    raft_core::Replica::last(it)
}
fn replica_is_resting(it: &raft_core::Replica) -> bool {
    raft_core::Replica::is_resting(it)
}
fn traits_replica()
where
    raft_core::Replica: Send + Sync + Clone + Debug,
{
}
fn fields_replica_id(it: raft_core::ReplicaId) {
    let raft_core::ReplicaId(f0) = it;
    let _: u64 = f0;
}
fn traits_replica_id()
where
    raft_core::ReplicaId: Send
        + Sync
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + Display,
{
}
fn fields_restored(it: raft_core::Restored) {
    let raft_core::Restored {
        hard_state,
        truncated,
        membership,
        entries,
        commit,
        applied,
        checkpointed,
    } = it;
    let _: raft_core::HardState = hard_state;
    let _: raft_core::EntryId = truncated;
    let _: raft_core::Membership = membership;
    let _: Vec<raft_core::Entry> = entries;
    let _: raft_core::Index = commit;
    let _: raft_core::Index = applied;
    let _: raft_core::Index = checkpointed;
}
fn traits_restored()
where
    raft_core::Restored: Send + Sync + Clone + Debug + Default,
{
}
fn variants_role_kind(it: raft_core::RoleKind) {
    match it {
        raft_core::RoleKind::Follower => {}
        raft_core::RoleKind::PreCandidate => {}
        raft_core::RoleKind::Candidate => {}
        raft_core::RoleKind::Leader => {}
    }
}
fn traits_role_kind()
where
    raft_core::RoleKind:
        Send + Sync + Display + serde::ser::Serialize + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_round(it: raft_core::Round) {
    let raft_core::Round(f0) = it;
    let _: u64 = f0;
}
fn traits_round()
where
    raft_core::Round:
        Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Display,
{
}
fn variants_sending(it: raft_core::Sending) {
    match it {
        raft_core::Sending::Probe => {}
        raft_core::Sending::Pipeline => {}
        raft_core::Sending::Snapshot => {}
    }
}
fn traits_sending()
where
    raft_core::Sending: Send + Sync + serde::ser::Serialize + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn variants_sign(it: raft_core::Sign) {
    match it {
        raft_core::Sign::Rejects(f0) => {
            let _: raft_core::Index = f0;
        }
        raft_core::Sign::SecondLeader => {}
        raft_core::Sign::LacksCommitted => {}
        raft_core::Sign::HoldsMore => {}
        raft_core::Sign::Disorder => {}
        _ => {}
    }
}
fn traits_sign()
where
    raft_core::Sign: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_snapshot(it: raft_core::Snapshot) {
    let raft_core::Snapshot { id, membership } = it;
    let _: raft_core::EntryId = id;
    let _: raft_core::Membership = membership;
}
fn traits_snapshot()
where
    raft_core::Snapshot: Send + Sync + Display + Clone + Debug + PartialEq + Eq,
{
}
fn fields_snapshot_order(it: raft_core::SnapshotOrder) {
    let raft_core::SnapshotOrder {
        id,
        peer,
        term,
        at_least,
    } = it;
    let _: raft_core::OrderId = id;
    let _: raft_core::ReplicaId = peer;
    let _: raft_core::Term = term;
    let _: raft_core::Index = at_least;
}
fn traits_snapshot_order()
where
    raft_core::SnapshotOrder: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn variants_snapshot_outcome(it: raft_core::SnapshotOutcome) {
    match it {
        raft_core::SnapshotOutcome::Taken(f0) => {
            let _: raft_core::Index = f0;
        }
        raft_core::SnapshotOutcome::Failed => {}
    }
}
fn traits_snapshot_outcome()
where
    raft_core::SnapshotOutcome: Send + Sync + Display + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_stamp(it: raft_core::Stamp) {
    let raft_core::Stamp(f0) = it;
    let _: u64 = f0;
}
fn traits_stamp()
where
    raft_core::Stamp: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash,
{
}
fn fields_status(it: raft_core::Status) {
    let raft_core::Status {
        id,
        role,
        hard_state,
        leader,
        last,
        durable,
        commit,
        applied,
        truncated,
        membership,
        peers,
        since_quorum_contact,
    } = it;
    let _: raft_core::ReplicaId = id;
    let _: raft_core::RoleKind = role;
    let _: raft_core::HardState = hard_state;
    let _: Option<raft_core::ReplicaId> = leader;
    let _: raft_core::EntryId = last;
    let _: raft_core::Index = durable;
    let _: raft_core::Index = commit;
    let _: raft_core::Index = applied;
    let _: raft_core::Index = truncated;
    let _: raft_core::Membership = membership;
    let _: Vec<raft_core::PeerStatus> = peers;
    let _: Option<Duration> = since_quorum_contact;
}
fn traits_status()
where
    raft_core::Status: Send + Sync + Display + serde::ser::Serialize + Clone + Debug + PartialEq + Eq,
{
}
fn fields_term(it: raft_core::Term) {
    let raft_core::Term(f0) = it;
    let _: u64 = f0;
}
fn term_next(it: raft_core::Term) -> raft_core::Term {
    raft_core::Term::next(it)
}
fn traits_term()
where
    raft_core::Term: Send
        + Sync
        + serde::ser::Serialize
        + Clone
        + Copy
        + Debug
        + Default
        + PartialEq
        + Eq
        + PartialOrd
        + Ord
        + Hash
        + Display,
{
}
fn fields_write_id(it: raft_core::WriteId) {
    let raft_core::WriteId(f0) = it;
    let _: u64 = f0;
}
fn traits_write_id()
where
    raft_core::WriteId:
        Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Display,
{
}
