//! The public items of `multiraft` at e9c6b76. See `mod.rs`.

use super::*;

use multiraft::{
    AnswerSink as _, BatchId as _, Beat as _, Birth as _, Bulk as _, BulkHandle as _, BulkOutcome as _,
    BulkReceiver as _, BulkSink as _, BulkSource as _, ChangeRefused as _, Clock as _, Completion as _,
    CompletionSink as _, Control as _, Counters as _, CutId as _, Doorbell as _, Entries as _, Entry as _,
    EntryId as _, Event as _, Events as _, FetchRequest as _, Frame as _, GroupId as _, GroupRow as _,
    GroupWrite as _, HardState as _, Inbox as _, InboxLimits as _, InboxSender as _, Incoming as _,
    Index as _, Install as _, Instant as _, Lane as _, Lapse as _, LeadershipChange as _, Life as _,
    Liveness as _, LogBatch as _, MemberChange as _, Membership as _, Neighbours as _, NoBulk as _,
    NodeId as _, Offspring as _, Options as _, Outcome as _, Outgoing as _, Payload as _, PeerStatus as _,
    Presence as _, Queried as _, Question as _, RaftNetwork as _, RaftStorage as _, ReadPolicy as _,
    Refusal as _, Refusals as _, ReplicaId as _, Restored as _, RestoredGroup as _, RoleKind as _, Room as _,
    Sending as _, Sight as _, Sign as _, SilentBell as _, SnapshotEvent as _, SnapshotHead as _,
    SnapshotReader as _, SnapshotStaging as _, SnapshotWriter as _, Snapshots as _, Space as _, Split as _,
    SplitChild as _, Staged as _, StagingId as _, Stamp as _, StateMachine as _, Status as _, Term as _,
    Ticket as _, Tombstone as _, Turn as _, Worker as _, WorkerOptions as _, WriteId as _,
    bulk::BULK_AHEAD_BYTES_MAX as _, bulk::BULK_ANSWER_BYTES_MAX as _, bulk::BULK_HEADER_BYTES_MAX as _,
    bulk::BULK_PIECE_BYTES_MAX as _, bulk::Bulk as _, bulk::BulkHandle as _, bulk::BulkOutcome as _,
    bulk::BulkReceiver as _, bulk::BulkSink as _, bulk::BulkSource as _, bulk::NoBulk as _,
    bulk::refuse_bulk as _, host::Failure as _, host::Homes as _, host::Host as _, host::HostClock as _,
    host::Intake as _, host::Metrics as _, host::Observer as _, host::Raft as _, host::Rafts as _,
    host::WorkerParts as _, host::helps as _, host::worker_of as _, limits::APPEND_BYTES_MAX as _,
    limits::CHUNK_BYTES_MIN as _, limits::DEPARTED_MAX as _, limits::DEPUTY_EVENTS_MAX as _,
    limits::DEPUTY_PATIENCE as _, limits::DESCRIPTOR_BYTES_MAX as _, limits::ENTRIES_MAX as _,
    limits::FRAME_BYTES_MAX as _, limits::FRAME_BYTES_SOFT as _, limits::GONE_ASKS_MAX as _,
    limits::GONE_INTERVAL as _, limits::GONE_INTERVAL_MAX as _, limits::GREED as _,
    limits::HELPED_TURNS_MAX as _, limits::INBOX_MESSAGE_BYTES_MAX as _, limits::INBOX_MESSAGES_MAX as _,
    limits::INBOX_REQUEST_BYTES_MAX as _, limits::INBOX_REQUESTS_MAX as _, limits::LONE_TURNS_MIN as _,
    limits::LONELY_PATIENCE as _, limits::MEMBERS_MAX as _, limits::MESSAGES_MAX as _, limits::NAP_MAX as _,
    limits::PAYLOAD_BYTES_MAX as _, limits::PIN_FRAME_BYTES_MAX as _, limits::PIN_PARTS_MAX as _,
    limits::READS_BYTES_SOFT as _, limits::READS_TIME_SOFT as _, limits::ROUND_MESSAGES_MAX as _,
    limits::ROUND_TURNS_MAX as _, limits::SNAPSHOTS_IN_MAX as _, limits::SNAPSHOTS_OUT_MAX as _,
    limits::STATELESS_MAX as _, limits::STATELESS_PATIENCE as _, limits::STRANGERS_MAX as _,
    limits::TAIL_BYTES_PER_GROUP_MIN as _, limits::TAIL_BYTES_PER_WORKER as _,
    limits::WAITING_BYTES_MAX as _, limits::WAITING_BYTES_PER_WORKER_MAX as _,
    limits::WAITING_MESSAGES_MAX as _, limits::WAITING_PER_GROUP_MAX as _,
    limits::WAITING_PER_WORKER_MAX as _, node::Adapter as _, node::Builder as _, node::Cause as _,
    node::Context as _, node::Error as _, node::Machine as _, node::Members as _, node::Node as _,
    node::Options as _, node::Raft as _, node::StartError as _, node::decode as _, node::encode as _,
    node_of as _, parts::Answer as _, parts::Arrivals as _, parts::CallFault as _, parts::Caller as _,
    parts::Cause as _, parts::Network as _, parts::OpenNetwork as _, parts::OpenStorage as _,
    parts::Opened as _, parts::Owner as _, parts::Rejection as _, parts::Rows as _, parts::Storage as _,
    parts::Visit as _, receiving::Incoming as _, receiving::Question as _, receiving::Snapshots as _,
    receiving::Way as _, snapshot::Arrival as _, snapshot::HEAD_BYTES_MAX as _, snapshot::Offer as _,
    snapshot::Sent as _, snapshot::SnapshotEvent as _, snapshot::SnapshotHead as _,
    snapshot::SnapshotReader as _, snapshot::SnapshotStaging as _, snapshot::SnapshotWriter as _,
    snapshot::Staged as _, testing::BulkFault as _, testing::BulkRecorder as _, testing::BulkRun as _,
    testing::BulkSeen as _, testing::BulkWatch as _, testing::Counts as _, testing::MachineHarness as _,
    testing::MemDisk as _, testing::MemLink as _, testing::MemNetwork as _, testing::MemRows as _,
    testing::MemStorage as _, testing::NetworkHarness as _, testing::Receive as _, testing::Simulation as _,
    testing::SnapshotHarness as _, testing::StorageHarness as _, testing::SyncMode as _, testing::Tally as _,
    testing::bulk_suite as _, testing::machine_suite as _, testing::network_suite as _,
    testing::rows_suite as _, testing::snapshot_suite as _, testing::storage_suite as _,
    testing::survival_suite as _, wire::Contents as _, wire::DecodeError as _, wire::FrameEncoder as _,
    wire::GroupMessage as _, wire::Notice as _, wire::Saying as _, wire::VERSION as _, wire::beat_frame as _,
    wire::decode as _, wire::lane_of as _,
};

fn answer_sink_answer<It: multiraft::AnswerSink>(it: &It, number: u64, outcome: multiraft::Outcome) {
    <It as multiraft::AnswerSink>::answer(it, number, outcome)
}
impl<It: multiraft::AnswerSink> multiraft::AnswerSink for Own<It>
where
    Self: Send + Sync,
{
    fn answer(&self, _: u64, _: multiraft::Outcome) {
        unreachable!()
    }
}
fn fields_batch_id(it: multiraft::BatchId) {
    let multiraft::BatchId(f0) = it;
    let _: u64 = f0;
}
fn traits_batch_id()
where
    multiraft::BatchId: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord,
{
}
fn fields_beat(it: multiraft::Beat) {
    let multiraft::Beat {
        incarnation,
        breaks,
        number,
        heard,
    } = it;
    let _: u64 = incarnation;
    let _: u64 = breaks;
    let _: u64 = number;
    let _: Option<(u64, u64)> = heard;
}
fn traits_beat()
where
    multiraft::Beat: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn fields_birth(it: multiraft::Birth) {
    let multiraft::Birth {
        group,
        replica,
        membership,
        base,
        descriptor,
        split,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = replica;
    let _: raft_core::Membership = membership;
    let _: raft_core::EntryId = base;
    let _: Bytes = descriptor;
    let _: Option<multiraft::Split> = split;
}
fn traits_birth()
where
    multiraft::Birth: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_bulk(it: multiraft::Bulk) {
    let multiraft::Bulk { to, header, source } = it;
    let _: raft_core::NodeId = to;
    let _: Bytes = header;
    let _: Box<dyn multiraft::BulkSource> = source;
}
fn traits_bulk()
where
    multiraft::Bulk: Send + Debug,
{
}
fn bulk_handle_new(cancel: impl Fn() + Send + Sync + 'static) -> multiraft::BulkHandle {
    multiraft::BulkHandle::new(cancel)
}
fn bulk_handle_cancel(it: &multiraft::BulkHandle) {
    multiraft::BulkHandle::cancel(it)
}
fn traits_bulk_handle()
where
    multiraft::BulkHandle: Send + Sync + Clone + Debug,
{
}
fn variants_bulk_outcome(it: multiraft::BulkOutcome) {
    match it {
        multiraft::BulkOutcome::Taken(f0) => {
            let _: Bytes = f0;
        }
        multiraft::BulkOutcome::Refused(f0) => {
            let _: String = f0;
        }
        multiraft::BulkOutcome::Cancelled(f0) => {
            let _: String = f0;
        }
        multiraft::BulkOutcome::NotSent(f0) => {
            let _: String = f0;
        }
        multiraft::BulkOutcome::Lost(f0) => {
            let _: String = f0;
        }
    }
}
fn traits_bulk_outcome()
where
    multiraft::BulkOutcome: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn bulk_receiver_piece<It: multiraft::BulkReceiver>(it: &mut It, piece: Bytes) -> Result<(), String> {
    <It as multiraft::BulkReceiver>::piece(it, piece)
}
fn bulk_receiver_finish<It: multiraft::BulkReceiver>(it: Box<It>) -> Result<Bytes, String> {
    <It as multiraft::BulkReceiver>::finish(it)
}
impl<It: multiraft::BulkReceiver> multiraft::BulkReceiver for Own<It>
where
    Self: Send,
{
    fn piece(&mut self, _: Bytes) -> Result<(), String> {
        unreachable!()
    }
    fn finish(self: Box<Self>) -> Result<Bytes, String> {
        unreachable!()
    }
}
fn bulk_sink_begin<It: multiraft::BulkSink>(
    it: &It,
    from: raft_core::NodeId,
    header: Bytes,
) -> Result<Box<dyn multiraft::BulkReceiver>, String> {
    <It as multiraft::BulkSink>::begin(it, from, header)
}
impl<It: multiraft::BulkSink> multiraft::BulkSink for Own<It>
where
    Self: Send + Sync,
{
    fn begin(&self, _: raft_core::NodeId, _: Bytes) -> Result<Box<dyn multiraft::BulkReceiver>, String> {
        unreachable!()
    }
}
fn bulk_source_next<It: multiraft::BulkSource>(it: &mut It) -> Result<Option<Bytes>, String> {
    <It as multiraft::BulkSource>::next(it)
}
fn bulk_source_ended<It: multiraft::BulkSource>(it: Box<It>, outcome: multiraft::BulkOutcome) {
    <It as multiraft::BulkSource>::ended(it, outcome)
}
impl<It: multiraft::BulkSource> multiraft::BulkSource for Own<It>
where
    Self: Send,
{
    fn next(&mut self) -> Result<Option<Bytes>, String> {
        unreachable!()
    }
    fn ended(self: Box<Self>, _: multiraft::BulkOutcome) {
        unreachable!()
    }
}
fn clock_now<It: multiraft::Clock>(it: &It) -> raft_core::Instant {
    <It as multiraft::Clock>::now(it)
}
fn clock_stamp<It: multiraft::Clock>(it: &It) -> raft_core::Stamp {
    <It as multiraft::Clock>::stamp(it)
}
impl<It: multiraft::Clock> multiraft::Clock for Own<It> {
    fn now(&self) -> raft_core::Instant {
        unreachable!()
    }
    fn stamp(&self) -> raft_core::Stamp {
        unreachable!()
    }
}
fn variants_completion(it: multiraft::Completion) {
    match it {
        multiraft::Completion::Durable {
            batch,
            writes,
            then_send,
        } => {
            let _: multiraft::BatchId = batch;
            let _: Vec<(multiraft::GroupId, multiraft::Life, raft_core::WriteId)> = writes;
            let _: Vec<multiraft::Outgoing> = then_send;
        }
        multiraft::Completion::Installed {
            group,
            life,
            staging,
            is_installed,
        } => {
            let _: multiraft::GroupId = group;
            let _: multiraft::Life = life;
            let _: multiraft::StagingId = staging;
            let _: bool = is_installed;
        }
        multiraft::Completion::Checkpointed { rows } => {
            let _: Vec<(multiraft::GroupId, multiraft::Life, raft_core::Index)> = rows;
        }
        multiraft::Completion::Fetched {
            group,
            life,
            peer,
            entries,
        } => {
            let _: multiraft::GroupId = group;
            let _: multiraft::Life = life;
            let _: raft_core::ReplicaId = peer;
            let _: Vec<raft_core::Entry> = entries;
        }
    }
}
fn traits_completion()
where
    multiraft::Completion: Send + Sync + Debug,
{
}
fn completion_sink_complete<It: multiraft::CompletionSink>(it: &It, completion: multiraft::Completion) {
    <It as multiraft::CompletionSink>::complete(it, completion)
}
impl<It: multiraft::CompletionSink> multiraft::CompletionSink for Own<It>
where
    Self: Send + Sync,
{
    fn complete(&self, _: multiraft::Completion) {
        unreachable!()
    }
}
fn variants_control(it: multiraft::Control) {
    match it {
        multiraft::Control::Create(f0) => {
            let _: Box<multiraft::Birth> = f0;
        }
        multiraft::Control::Remove { group, lowest } => {
            let _: multiraft::GroupId = group;
            let _: raft_core::ReplicaId = lowest;
        }
        multiraft::Control::Bar(f0) => {
            let _: multiraft::GroupId = f0;
        }
        multiraft::Control::Campaign(f0) => {
            let _: multiraft::GroupId = f0;
        }
        multiraft::Control::Transfer {
            group,
            target,
            ticket,
        } => {
            let _: multiraft::GroupId = group;
            let _: raft_core::ReplicaId = target;
            let _: multiraft::Ticket = ticket;
        }
        multiraft::Control::Change {
            group,
            changes,
            ticket,
        } => {
            let _: multiraft::GroupId = group;
            let _: Vec<raft_core::MemberChange> = changes;
            let _: multiraft::Ticket = ticket;
        }
        multiraft::Control::Delay { group, delay } => {
            let _: multiraft::GroupId = group;
            let _: Duration = delay;
        }
        multiraft::Control::Checkpoint { group, ticket } => {
            let _: multiraft::GroupId = group;
            let _: multiraft::Ticket = ticket;
        }
        multiraft::Control::Truncate { group, index } => {
            let _: multiraft::GroupId = group;
            let _: raft_core::Index = index;
        }
        multiraft::Control::Stop => {}
    }
}
fn traits_control()
where
    multiraft::Control: Send + Sync + Debug,
{
}
fn fields_counters(it: multiraft::Counters) {
    let multiraft::Counters {
        turns,
        touched,
        resting,
        messages_in,
        notices_in,
        created,
        creations_refused,
        removed,
        removals_confirmed,
        messages_out,
        unknown_group,
        misaddressed,
        unroutable,
        ignored,
        stale_completions,
        batches,
        entries,
        proposed,
        applied,
        reads,
        overloaded,
        refusals,
        unknown,
        elected,
        snapshots_wanted,
        snapshots_sent,
        snapshots_failed,
        snapshots_installed,
        snapshots_declined,
        lapses,
    } = it;
    let _: u64 = turns;
    let _: u64 = touched;
    let _: u64 = resting;
    let _: u64 = messages_in;
    let _: u64 = notices_in;
    let _: u64 = created;
    let _: u64 = creations_refused;
    let _: u64 = removed;
    let _: u64 = removals_confirmed;
    let _: u64 = messages_out;
    let _: u64 = unknown_group;
    let _: u64 = misaddressed;
    let _: u64 = unroutable;
    let _: std::collections::BTreeMap<raft_core::Ignored, u64> = ignored;
    let _: u64 = stale_completions;
    let _: u64 = batches;
    let _: u64 = entries;
    let _: u64 = proposed;
    let _: u64 = applied;
    let _: u64 = reads;
    let _: u64 = overloaded;
    let _: multiraft::Refusals = refusals;
    let _: u64 = unknown;
    let _: u64 = elected;
    let _: u64 = snapshots_wanted;
    let _: u64 = snapshots_sent;
    let _: u64 = snapshots_failed;
    let _: u64 = snapshots_installed;
    let _: u64 = snapshots_declined;
    let _: u64 = lapses;
}
fn traits_counters()
where
    multiraft::Counters: Send + Sync + serde::ser::Serialize + Clone + Debug + Default + PartialEq + Eq,
{
}
fn fields_cut_id(it: multiraft::CutId) {
    let multiraft::CutId(f0) = it;
    let _: u64 = f0;
}
fn traits_cut_id()
where
    multiraft::CutId: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord,
{
}
fn doorbell_ring<It: multiraft::Doorbell>(it: &It) {
    <It as multiraft::Doorbell>::ring(it)
}
impl<It: multiraft::Doorbell> multiraft::Doorbell for Own<It>
where
    Self: Send + Sync,
{
    fn ring(&self) {
        unreachable!()
    }
}
fn variants_event(it: multiraft::Event) {
    match it {
        multiraft::Event::Storage(f0) => {
            let _: multiraft::Completion = f0;
        }
        multiraft::Event::Messages { from, messages } => {
            let _: raft_core::NodeId = from;
            let _: Vec<multiraft::wire::GroupMessage> = messages;
        }
        multiraft::Event::Notices { from, notices } => {
            let _: raft_core::NodeId = from;
            let _: Vec<multiraft::wire::Notice> = notices;
        }
        multiraft::Event::Short(f0) => {
            let _: raft_core::NodeId = f0;
        }
        multiraft::Event::Unreachable(f0) => {
            let _: raft_core::NodeId = f0;
        }
        multiraft::Event::Snapshot(f0) => {
            let _: Box<multiraft::SnapshotEvent> = f0;
        }
        multiraft::Event::Read {
            group,
            query,
            policy,
            ticket,
        } => {
            let _: multiraft::GroupId = group;
            let _: Bytes = query;
            let _: raft_core::ReadPolicy = policy;
            let _: multiraft::Ticket = ticket;
        }
        multiraft::Event::Propose {
            group,
            payload,
            ticket,
        } => {
            let _: multiraft::GroupId = group;
            let _: Bytes = payload;
            let _: multiraft::Ticket = ticket;
        }
        multiraft::Event::Control(f0) => {
            let _: multiraft::Control = f0;
        }
    }
}
fn traits_event()
where
    multiraft::Event: Send + Debug,
{
}
fn fields_fetch_request(it: multiraft::FetchRequest) {
    let multiraft::FetchRequest {
        group,
        life,
        peer,
        range,
        bytes_max,
    } = it;
    let _: multiraft::GroupId = group;
    let _: multiraft::Life = life;
    let _: raft_core::ReplicaId = peer;
    let _: std::ops::RangeInclusive<raft_core::Index> = range;
    let _: usize = bytes_max;
}
fn traits_fetch_request()
where
    multiraft::FetchRequest: Send + Sync + Clone + Debug,
{
}
fn fields_frame(it: multiraft::Frame) {
    let multiraft::Frame { chunks, contents } = it;
    let _: Vec<Bytes> = chunks;
    let _: multiraft::wire::Contents = contents;
}
fn frame_len(it: &multiraft::Frame) -> usize {
    multiraft::Frame::len(it)
}
fn frame_to_bytes(it: &multiraft::Frame) -> Bytes {
    multiraft::Frame::to_bytes(it)
}
fn frame_is_empty(it: &multiraft::Frame) -> bool {
    multiraft::Frame::is_empty(it)
}
fn traits_frame()
where
    multiraft::Frame: Send + Sync + Clone + Debug + Default + PartialEq + Eq + From<Vec<Bytes>>,
{
}
fn fields_group_id(it: multiraft::GroupId) {
    let multiraft::GroupId(f0) = it;
    let _: u64 = f0;
}
const _: multiraft::GroupId = multiraft::GroupId::META;
fn traits_group_id()
where
    multiraft::GroupId: Send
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
fn fields_group_row(it: multiraft::GroupRow) {
    let multiraft::GroupRow {
        group,
        replica,
        life,
        applied,
        membership,
        descriptor,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = replica;
    let _: multiraft::Life = life;
    let _: raft_core::EntryId = applied;
    let _: raft_core::Membership = membership;
    let _: Bytes = descriptor;
}
fn traits_group_row()
where
    multiraft::GroupRow: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_group_write(it: multiraft::GroupWrite) {
    let multiraft::GroupWrite {
        group,
        replica,
        life,
        write,
        hard_state,
        entries,
        commit,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = replica;
    let _: multiraft::Life = life;
    let _: raft_core::WriteId = write;
    let _: Option<raft_core::HardState> = hard_state;
    let _: raft_core::Entries = entries;
    let _: raft_core::Index = commit;
}
fn traits_group_write()
where
    multiraft::GroupWrite: Send + Sync + Clone + Debug,
{
}
fn inbox_new(
    limits: multiraft::InboxLimits,
    bell: Arc<dyn multiraft::Doorbell>,
) -> (multiraft::Inbox, multiraft::InboxSender) {
    multiraft::Inbox::new(limits, bell)
}
fn inbox_drain<'it>(it: &'it mut multiraft::Inbox) -> multiraft::Events<'it> {
    multiraft::Inbox::drain(it)
}
fn inbox_sleep(it: &mut multiraft::Inbox) -> bool {
    multiraft::Inbox::sleep(it)
}
fn inbox_listen(it: &mut multiraft::Inbox, reports_can_wait: bool) -> bool {
    multiraft::Inbox::listen(it, reports_can_wait)
}
fn inbox_close(it: multiraft::Inbox) {
    multiraft::Inbox::close(it)
}
fn inbox_is_empty(it: &multiraft::Inbox) -> bool {
    multiraft::Inbox::is_empty(it)
}
fn inbox_len(it: &multiraft::Inbox) -> usize {
    multiraft::Inbox::len(it)
}
fn inbox_messages(it: &multiraft::Inbox) -> usize {
    multiraft::Inbox::messages(it)
}
fn inbox_dropped_messages(it: &multiraft::Inbox) -> u64 {
    multiraft::Inbox::dropped_messages(it)
}
fn traits_inbox()
where
    multiraft::Inbox: Send + Debug,
{
}
fn fields_inbox_limits(it: multiraft::InboxLimits) {
    let multiraft::InboxLimits {
        messages_max,
        message_bytes_max,
        reads_max,
        proposals_max,
        request_bytes_max,
    } = it;
    let _: usize = messages_max;
    let _: usize = message_bytes_max;
    let _: usize = reads_max;
    let _: usize = proposals_max;
    let _: usize = request_bytes_max;
}
fn traits_inbox_limits()
where
    multiraft::InboxLimits: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Default,
{
}
fn inbox_sender_push(it: &multiraft::InboxSender, event: multiraft::Event) {
    multiraft::InboxSender::push(it, event)
}
fn inbox_sender_push_all(it: &multiraft::InboxSender, events: impl IntoIterator<Item = multiraft::Event>) {
    multiraft::InboxSender::push_all(it, events)
}
fn traits_inbox_sender()
where
    multiraft::InboxSender: Send + Sync + Clone + Debug,
{
}
fn incoming_take(it: &mut multiraft::Incoming, piece: Bytes) -> Result<Option<multiraft::Question>, String> {
    multiraft::Incoming::take(it, piece)
}
fn incoming_welcome(it: &mut multiraft::Incoming) -> Result<(), String> {
    multiraft::Incoming::welcome(it)
}
fn incoming_arrive(it: multiraft::Incoming) -> Result<multiraft::Question, String> {
    multiraft::Incoming::arrive(it)
}
fn traits_incoming()
where
    multiraft::Incoming: Send + Debug + multiraft::BulkReceiver,
{
}
fn fields_install(it: multiraft::Install) {
    let multiraft::Install {
        group,
        replica,
        life,
        staging,
        snapshot,
        membership,
        hard_state,
        descriptor,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = replica;
    let _: multiraft::Life = life;
    let _: multiraft::StagingId = staging;
    let _: raft_core::EntryId = snapshot;
    let _: raft_core::Membership = membership;
    let _: raft_core::HardState = hard_state;
    let _: Bytes = descriptor;
}
fn traits_install()
where
    multiraft::Install: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn variants_lane(it: multiraft::Lane) {
    match it {
        multiraft::Lane::Control => {}
        multiraft::Lane::Entries => {}
    }
}
fn traits_lane()
where
    multiraft::Lane: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord,
{
}
fn fields_life(it: multiraft::Life) {
    let multiraft::Life(f0) = it;
    let _: u64 = f0;
}
fn traits_life()
where
    multiraft::Life: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord,
{
}
fn liveness_new(incarnation: u64, patience: u64) -> multiraft::Liveness {
    multiraft::Liveness::new(incarnation, patience)
}
fn liveness_watch(it: &mut multiraft::Liveness, node: raft_core::NodeId) {
    multiraft::Liveness::watch(it, node)
}
fn liveness_beat(it: &mut multiraft::Liveness) -> Vec<(raft_core::NodeId, multiraft::Beat)> {
    multiraft::Liveness::beat(it)
}
fn liveness_on_beat(it: &mut multiraft::Liveness, from: raft_core::NodeId, beat: multiraft::Beat) {
    multiraft::Liveness::on_beat(it, from, beat)
}
fn liveness_interrupt(it: &mut multiraft::Liveness) {
    multiraft::Liveness::interrupt(it)
}
fn liveness_nodes<'it>(
    it: &'it multiraft::Liveness,
) -> impl Iterator<Item = (raft_core::NodeId, multiraft::Presence)> + 'it {
    multiraft::Liveness::nodes(it)
}
fn traits_liveness()
where
    multiraft::Liveness: Send + Sync + Debug,
{
}
fn fields_log_batch(it: multiraft::LogBatch) {
    let multiraft::LogBatch {
        id,
        writes,
        births,
        installs,
        tombstones,
        then_send,
    } = it;
    let _: multiraft::BatchId = id;
    let _: Vec<multiraft::GroupWrite> = writes;
    let _: Vec<multiraft::Birth> = births;
    let _: Vec<multiraft::Install> = installs;
    let _: Vec<multiraft::Tombstone> = tombstones;
    let _: Vec<multiraft::Outgoing> = then_send;
}
fn log_batch_is_empty(it: &multiraft::LogBatch) -> bool {
    multiraft::LogBatch::is_empty(it)
}
fn traits_log_batch()
where
    multiraft::LogBatch: Send + Sync + Debug + Default,
{
}
fn neighbours_new(incarnation: u64, workers: usize, options: &raft_core::Options) -> multiraft::Neighbours {
    multiraft::Neighbours::new(incarnation, workers, options)
}
fn neighbours_on_beat(it: &multiraft::Neighbours, from: raft_core::NodeId, beat: multiraft::Beat) {
    multiraft::Neighbours::on_beat(it, from, beat)
}
fn neighbours_watch(it: &multiraft::Neighbours, node: raft_core::NodeId) {
    multiraft::Neighbours::watch(it, node)
}
fn neighbours_interrupt(it: &multiraft::Neighbours) {
    multiraft::Neighbours::interrupt(it)
}
fn neighbours_look(it: &multiraft::Neighbours, worker: usize, now: raft_core::Instant) -> multiraft::Sight {
    multiraft::Neighbours::look(it, worker, now)
}
fn traits_neighbours()
where
    multiraft::Neighbours: Send + Sync + Debug,
{
}
fn fields_no_bulk(it: multiraft::NoBulk) {
    let multiraft::NoBulk = it;
}
fn traits_no_bulk()
where
    multiraft::NoBulk: Send + Sync + Clone + Copy + Debug + Default + multiraft::BulkSink,
{
}
fn alias_offspring(it: *const multiraft::Offspring) -> *const (multiraft::SplitChild) {
    it
}
fn variants_outcome(it: multiraft::Outcome) {
    match it {
        multiraft::Outcome::Answered(f0) => {
            let _: Bytes = f0;
        }
        multiraft::Outcome::Refused(f0) => {
            let _: multiraft::Refusal = f0;
        }
        multiraft::Outcome::Unknown => {}
    }
}
fn traits_outcome()
where
    multiraft::Outcome: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_outgoing(it: multiraft::Outgoing) {
    let multiraft::Outgoing { to, lane, frame } = it;
    let _: raft_core::NodeId = to;
    let _: multiraft::Lane = lane;
    let _: multiraft::Frame = frame;
}
fn traits_outgoing()
where
    multiraft::Outgoing: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_presence(it: multiraft::Presence) {
    let multiraft::Presence { is_there, losses } = it;
    let _: bool = is_there;
    let _: u64 = losses;
}
fn traits_presence()
where
    multiraft::Presence: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn variants_queried(it: multiraft::Queried) {
    match it {
        multiraft::Queried::Answer(f0) => {
            let _: Bytes = f0;
        }
        multiraft::Queried::AdvanceClock => {}
    }
}
fn traits_queried()
where
    multiraft::Queried: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn question_poll(it: &multiraft::Question) -> Option<Result<Bytes, String>> {
    multiraft::Question::poll(it)
}
fn traits_question()
where
    multiraft::Question: Send + Debug,
{
}
fn raft_network_send<It: multiraft::RaftNetwork>(it: &It, outgoing: multiraft::Outgoing) {
    <It as multiraft::RaftNetwork>::send(it, outgoing)
}
fn raft_network_is_in_process<It: multiraft::RaftNetwork>(it: &It) -> bool {
    <It as multiraft::RaftNetwork>::is_in_process(it)
}
fn raft_network_send_bulk<It: multiraft::RaftNetwork>(
    it: &It,
    bulk: multiraft::Bulk,
) -> multiraft::BulkHandle {
    <It as multiraft::RaftNetwork>::send_bulk(it, bulk)
}
impl<It: multiraft::RaftNetwork> multiraft::RaftNetwork for Own<It>
where
    Self: Send + Sync,
{
    fn send(&self, _: multiraft::Outgoing) {
        unreachable!()
    }
}
fn raft_storage_submit<It: multiraft::RaftStorage>(it: &mut It, batch: multiraft::LogBatch) {
    <It as multiraft::RaftStorage>::submit(it, batch)
}
fn raft_storage_fetch<It: multiraft::RaftStorage>(it: &mut It, request: multiraft::FetchRequest) {
    <It as multiraft::RaftStorage>::fetch(it, request)
}
fn raft_storage_truncate<It: multiraft::RaftStorage>(
    it: &mut It,
    group: multiraft::GroupId,
    index: raft_core::Index,
) {
    <It as multiraft::RaftStorage>::truncate(it, group, index)
}
fn raft_storage_want_checkpoint<It: multiraft::RaftStorage>(it: &mut It) {
    <It as multiraft::RaftStorage>::want_checkpoint(it)
}
fn raft_storage_cut_wanted<It: multiraft::RaftStorage>(it: &mut It) -> Option<multiraft::CutId> {
    <It as multiraft::RaftStorage>::cut_wanted(it)
}
fn raft_storage_freeze<It: multiraft::RaftStorage>(
    it: &mut It,
    cut: multiraft::CutId,
    rows: Vec<multiraft::GroupRow>,
) {
    <It as multiraft::RaftStorage>::freeze(it, cut, rows)
}
fn raft_storage_room<It: multiraft::RaftStorage>(it: &It) -> multiraft::Room {
    <It as multiraft::RaftStorage>::room(it)
}
fn raft_storage_payload_bytes_max<It: multiraft::RaftStorage>(it: &It) -> usize {
    <It as multiraft::RaftStorage>::payload_bytes_max(it)
}
fn raft_storage_may_bear<It: multiraft::RaftStorage>(
    it: &It,
    group: multiraft::GroupId,
    replica: raft_core::ReplicaId,
) -> bool {
    <It as multiraft::RaftStorage>::may_bear(it, group, replica)
}
fn raft_storage_is_settled<It: multiraft::RaftStorage>(it: &It, group: multiraft::GroupId) -> bool {
    <It as multiraft::RaftStorage>::is_settled(it, group)
}
fn raft_storage_snapshot<It: multiraft::RaftStorage>(
    it: &mut It,
    group: multiraft::GroupId,
) -> Box<dyn multiraft::SnapshotReader> {
    <It as multiraft::RaftStorage>::snapshot(it, group)
}
fn raft_storage_write_here<It: multiraft::RaftStorage>(it: &mut It) {
    <It as multiraft::RaftStorage>::write_here(it)
}
impl<It: multiraft::RaftStorage> multiraft::RaftStorage for Own<It> {
    fn submit(&mut self, _: multiraft::LogBatch) {
        unreachable!()
    }
    fn fetch(&mut self, _: multiraft::FetchRequest) {
        unreachable!()
    }
    fn truncate(&mut self, _: multiraft::GroupId, _: raft_core::Index) {
        unreachable!()
    }
    fn cut_wanted(&mut self) -> Option<multiraft::CutId> {
        unreachable!()
    }
    fn freeze(&mut self, _: multiraft::CutId, _: Vec<multiraft::GroupRow>) {
        unreachable!()
    }
    fn room(&self) -> multiraft::Room {
        unreachable!()
    }
    fn may_bear(&self, _: multiraft::GroupId, _: raft_core::ReplicaId) -> bool {
        unreachable!()
    }
    fn is_settled(&self, _: multiraft::GroupId) -> bool {
        unreachable!()
    }
}
fn variants_refusal(it: multiraft::Refusal) {
    match it {
        multiraft::Refusal::NotLeader(f0) => {
            let _: Option<raft_core::NodeId> = f0;
        }
        multiraft::Refusal::NoSuchGroup => {}
        multiraft::Refusal::Overloaded => {}
        multiraft::Refusal::NotVoter => {}
        multiraft::Refusal::TooLarge => {}
        multiraft::Refusal::NoSpace => {}
        multiraft::Refusal::Change(f0) => {
            let _: raft_core::ChangeRefused = f0;
        }
        multiraft::Refusal::Stopping => {}
    }
}
fn traits_refusal()
where
    multiraft::Refusal: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Display,
{
}
fn fields_refusals(it: multiraft::Refusals) {
    let multiraft::Refusals {
        waiting,
        log,
        memory,
        space,
        too_large,
        appends_full,
        appends_space,
        appends_too_large,
    } = it;
    let _: u64 = waiting;
    let _: u64 = log;
    let _: u64 = memory;
    let _: u64 = space;
    let _: u64 = too_large;
    let _: u64 = appends_full;
    let _: u64 = appends_space;
    let _: u64 = appends_too_large;
}
fn traits_refusals()
where
    multiraft::Refusals:
        Send + Sync + serde::ser::Serialize + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn fields_restored_group(it: multiraft::RestoredGroup) {
    let multiraft::RestoredGroup {
        group,
        replica,
        restored,
        descriptor,
        after,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = replica;
    let _: raft_core::Restored = restored;
    let _: Bytes = descriptor;
    let _: Option<multiraft::GroupId> = after;
}
fn traits_restored_group()
where
    multiraft::RestoredGroup: Send + Sync + Clone + Debug,
{
}
fn fields_room(it: multiraft::Room) {
    let multiraft::Room {
        log_bytes,
        memory_bytes,
        space,
    } = it;
    let _: u64 = log_bytes;
    let _: u64 = memory_bytes;
    let _: multiraft::Space = space;
}
const _: multiraft::Room = multiraft::Room::UNBOUNDED;
const _: multiraft::Room = multiraft::Room::NONE;
fn traits_room()
where
    multiraft::Room: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_sight(it: multiraft::Sight) {
    let multiraft::Sight { due, beats, nodes } = it;
    let _: raft_core::Instant = due;
    let _: Vec<(raft_core::NodeId, multiraft::Beat)> = beats;
    let _: Vec<(raft_core::NodeId, multiraft::Presence)> = nodes;
}
fn traits_sight()
where
    multiraft::Sight: Send + Sync + Debug + Default,
{
}
fn fields_silent_bell(it: multiraft::SilentBell) {
    let multiraft::SilentBell = it;
}
fn traits_silent_bell()
where
    multiraft::SilentBell: Send + Sync + Clone + Copy + Debug + Default + multiraft::Doorbell,
{
}
fn variants_snapshot_event(it: multiraft::SnapshotEvent) {
    match it {
        multiraft::SnapshotEvent::Sent(f0) => {
            let _: multiraft::snapshot::Sent = f0;
        }
        multiraft::SnapshotEvent::Offered(f0) => {
            let _: multiraft::snapshot::Offer = f0;
        }
        multiraft::SnapshotEvent::Arrived(f0) => {
            let _: multiraft::snapshot::Arrival = f0;
        }
    }
}
fn traits_snapshot_event()
where
    multiraft::SnapshotEvent: Send + Debug,
{
}
fn fields_snapshot_head(it: multiraft::SnapshotHead) {
    let multiraft::SnapshotHead {
        snapshot,
        membership,
        descriptor,
    } = it;
    let _: raft_core::EntryId = snapshot;
    let _: raft_core::Membership = membership;
    let _: Bytes = descriptor;
}
fn traits_snapshot_head()
where
    multiraft::SnapshotHead: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn snapshot_reader_open<It: multiraft::SnapshotReader>(
    it: &mut It,
) -> Result<multiraft::SnapshotHead, String> {
    <It as multiraft::SnapshotReader>::open(it)
}
fn snapshot_reader_next<It: multiraft::SnapshotReader>(it: &mut It) -> Result<Option<Bytes>, String> {
    <It as multiraft::SnapshotReader>::next(it)
}
impl<It: multiraft::SnapshotReader> multiraft::SnapshotReader for Own<It>
where
    Self: Send,
{
    fn open(&mut self) -> Result<multiraft::SnapshotHead, String> {
        unreachable!()
    }
    fn next(&mut self) -> Result<Option<Bytes>, String> {
        unreachable!()
    }
}
fn snapshot_staging_stage<It: multiraft::SnapshotStaging>(
    it: &It,
) -> Result<Box<dyn multiraft::SnapshotWriter>, String> {
    <It as multiraft::SnapshotStaging>::stage(it)
}
impl<It: multiraft::SnapshotStaging> multiraft::SnapshotStaging for Own<It>
where
    Self: Send + Sync,
{
    fn stage(&self) -> Result<Box<dyn multiraft::SnapshotWriter>, String> {
        unreachable!()
    }
}
fn snapshot_writer_piece<It: multiraft::SnapshotWriter>(it: &mut It, piece: Bytes) -> Result<(), String> {
    <It as multiraft::SnapshotWriter>::piece(it, piece)
}
fn snapshot_writer_finish<It: multiraft::SnapshotWriter>(
    it: Box<It>,
) -> Result<Box<dyn multiraft::Staged>, String> {
    <It as multiraft::SnapshotWriter>::finish(it)
}
impl<It: multiraft::SnapshotWriter> multiraft::SnapshotWriter for Own<It>
where
    Self: Send,
{
    fn piece(&mut self, _: Bytes) -> Result<(), String> {
        unreachable!()
    }
    fn finish(self: Box<Self>) -> Result<Box<dyn multiraft::Staged>, String> {
        unreachable!()
    }
}
fn snapshots_new(
    staging: Arc<dyn multiraft::SnapshotStaging>,
    way: multiraft::receiving::Way,
) -> multiraft::Snapshots {
    multiraft::Snapshots::new(staging, way)
}
fn snapshots_admit(
    it: &multiraft::Snapshots,
    from: raft_core::NodeId,
    header: &Bytes,
) -> Result<multiraft::Incoming, String> {
    multiraft::Snapshots::admit(it, from, header)
}
fn traits_snapshots()
where
    multiraft::Snapshots: Send + Sync + Debug + multiraft::BulkSink,
{
}
fn variants_space(it: multiraft::Space) {
    match it {
        multiraft::Space::Ample => {}
        multiraft::Space::Short => {}
        multiraft::Space::Low => {}
        multiraft::Space::Gone => {}
    }
}
fn traits_space()
where
    multiraft::Space: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord,
{
}
fn fields_split(it: multiraft::Split) {
    let multiraft::Split {
        parent,
        at,
        hard_state,
    } = it;
    let _: multiraft::GroupId = parent;
    let _: raft_core::Index = at;
    let _: raft_core::HardState = hard_state;
}
fn traits_split()
where
    multiraft::Split: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_split_child(it: multiraft::SplitChild) {
    let multiraft::SplitChild {
        group,
        membership,
        descriptor,
        at,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::Membership = membership;
    let _: Bytes = descriptor;
    let _: raft_core::Index = at;
}
const _: raft_core::EntryId = multiraft::SplitChild::BASE;
fn traits_split_child()
where
    multiraft::SplitChild: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn staged_hand_over<It: multiraft::Staged>(it: Box<It>) -> multiraft::StagingId {
    <It as multiraft::Staged>::hand_over(it)
}
impl<It: multiraft::Staged> multiraft::Staged for Own<It>
where
    Self: Send + std::fmt::Debug,
{
    fn hand_over(self: Box<Self>) -> multiraft::StagingId {
        unreachable!()
    }
}
fn fields_staging_id(it: multiraft::StagingId) {
    let multiraft::StagingId(f0) = it;
    let _: u64 = f0;
}
fn traits_staging_id()
where
    multiraft::StagingId: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord,
{
}
fn state_machine_apply<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    entries: &[raft_core::Entry],
    answers: &mut Vec<Bytes>,
) {
    <It as multiraft::StateMachine>::apply(it, group, entries, answers)
}
fn state_machine_split_off<It: multiraft::StateMachine>(it: &mut It) -> Vec<multiraft::SplitChild> {
    <It as multiraft::StateMachine>::split_off(it)
}
fn state_machine_query<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    query: &Bytes,
    stamp: raft_core::Stamp,
) -> multiraft::Queried {
    <It as multiraft::StateMachine>::query(it, group, query, stamp)
}
fn state_machine_clock<It: multiraft::StateMachine>(it: &It, group: multiraft::GroupId) -> raft_core::Stamp {
    <It as multiraft::StateMachine>::clock(it, group)
}
fn state_machine_tell_time<It: multiraft::StateMachine>(it: &mut It, now: raft_core::Instant) {
    <It as multiraft::StateMachine>::tell_time(it, now)
}
fn state_machine_stamp<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    wall: raft_core::Stamp,
) -> raft_core::Stamp {
    <It as multiraft::StateMachine>::stamp(it, group, wall)
}
fn state_machine_freeze<It: multiraft::StateMachine>(it: &mut It, cut: multiraft::CutId) {
    <It as multiraft::StateMachine>::freeze(it, cut)
}
fn state_machine_descriptor<It: multiraft::StateMachine>(it: &It, group: multiraft::GroupId) -> Bytes {
    <It as multiraft::StateMachine>::descriptor(it, group)
}
fn state_machine_growth<It: multiraft::StateMachine>(it: &It, command: &[u8]) -> u64 {
    <It as multiraft::StateMachine>::growth(it, command)
}
fn state_machine_rewrites<It: multiraft::StateMachine>(
    it: &It,
    group: multiraft::GroupId,
    command: &[u8],
) -> u64 {
    <It as multiraft::StateMachine>::rewrites(it, group, command)
}
fn state_machine_may_create<It: multiraft::StateMachine>(
    it: &It,
    group: multiraft::GroupId,
    descriptor: &Bytes,
) -> bool {
    <It as multiraft::StateMachine>::may_create(it, group, descriptor)
}
fn state_machine_may_bury<It: multiraft::StateMachine>(it: &It, group: multiraft::GroupId) -> bool {
    <It as multiraft::StateMachine>::may_bury(it, group)
}
fn state_machine_fits<It: multiraft::StateMachine>(
    it: &It,
    group: multiraft::GroupId,
    descriptor: &Bytes,
) -> bool {
    <It as multiraft::StateMachine>::fits(it, group, descriptor)
}
fn state_machine_claim<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    descriptor: &Bytes,
) -> bool {
    <It as multiraft::StateMachine>::claim(it, group, descriptor)
}
fn state_machine_forget<It: multiraft::StateMachine>(it: &mut It, group: multiraft::GroupId) {
    <It as multiraft::StateMachine>::forget(it, group)
}
fn state_machine_bar<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    applied: raft_core::EntryId,
) {
    <It as multiraft::StateMachine>::bar(it, group, applied)
}
fn state_machine_is_barred<It: multiraft::StateMachine>(it: &It, group: multiraft::GroupId) -> bool {
    <It as multiraft::StateMachine>::is_barred(it, group)
}
fn state_machine_open<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    descriptor: &Bytes,
    applied: raft_core::EntryId,
) {
    <It as multiraft::StateMachine>::open(it, group, descriptor, applied)
}
fn state_machine_install<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    descriptor: &Bytes,
    snapshot: raft_core::EntryId,
) {
    <It as multiraft::StateMachine>::install(it, group, descriptor, snapshot)
}
impl<It: multiraft::StateMachine> multiraft::StateMachine for Own<It> {
    fn apply(&mut self, _: multiraft::GroupId, _: &[raft_core::Entry], _: &mut Vec<Bytes>) {
        unreachable!()
    }
    fn query(&mut self, _: multiraft::GroupId, _: &Bytes, _: raft_core::Stamp) -> multiraft::Queried {
        unreachable!()
    }
    fn clock(&self, _: multiraft::GroupId) -> raft_core::Stamp {
        unreachable!()
    }
    fn freeze(&mut self, _: multiraft::CutId) {
        unreachable!()
    }
    fn descriptor(&self, _: multiraft::GroupId) -> Bytes {
        unreachable!()
    }
    fn open(&mut self, _: multiraft::GroupId, _: &Bytes, _: raft_core::EntryId) {
        unreachable!()
    }
    fn install(&mut self, _: multiraft::GroupId, _: &Bytes, _: raft_core::EntryId) {
        unreachable!()
    }
}
fn fields_ticket(it: multiraft::Ticket) {
    let multiraft::Ticket { sink, number } = it;
    let _: Arc<dyn multiraft::AnswerSink> = sink;
    let _: u64 = number;
}
fn ticket_answer(it: multiraft::Ticket, outcome: multiraft::Outcome) {
    multiraft::Ticket::answer(it, outcome)
}
fn traits_ticket()
where
    multiraft::Ticket: Send + Sync + Clone + Debug,
{
}
fn fields_tombstone(it: multiraft::Tombstone) {
    let multiraft::Tombstone { group, lowest } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = lowest;
}
fn traits_tombstone()
where
    multiraft::Tombstone: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_turn(it: multiraft::Turn) {
    let multiraft::Turn {
        now,
        deadline,
        leadership,
        born,
        gone,
        snapshots_failed,
        lapses,
        took,
        has_sent,
        has_submitted,
    } = it;
    let _: raft_core::Instant = now;
    let _: Option<raft_core::Instant> = deadline;
    let _: Vec<(multiraft::GroupId, raft_core::LeadershipChange)> = leadership;
    let _: Vec<multiraft::GroupId> = born;
    let _: Vec<multiraft::GroupId> = gone;
    let _: Vec<(multiraft::GroupId, raft_core::ReplicaId, String)> = snapshots_failed;
    let _: Vec<(multiraft::GroupId, Option<raft_core::NodeId>, raft_core::Lapse)> = lapses;
    let _: Duration = took;
    let _: bool = has_sent;
    let _: bool = has_submitted;
}
fn traits_turn()
where
    multiraft::Turn: Send + Sync + Debug + Default,
{
}
fn worker_watch<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &mut multiraft::Worker<S, N, M>,
    neighbours: Arc<multiraft::Neighbours>,
    number: usize,
) {
    <multiraft::Worker<S, N, M>>::watch(it, neighbours, number)
}
fn worker_new<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    storage: S,
    network: N,
    machine: M,
    restored: Vec<multiraft::RestoredGroup>,
    options: multiraft::WorkerOptions,
    now: raft_core::Instant,
) -> multiraft::Worker<S, N, M> {
    <multiraft::Worker<S, N, M>>::new(storage, network, machine, restored, options, now)
}
fn worker_turn<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &mut multiraft::Worker<S, N, M>,
    inbox: &mut multiraft::Inbox,
    clock: &impl multiraft::Clock,
) -> multiraft::Turn {
    <multiraft::Worker<S, N, M>>::turn(it, inbox, clock)
}
fn worker_connect<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &mut multiraft::Worker<S, N, M>,
    back: multiraft::InboxSender,
) {
    <multiraft::Worker<S, N, M>>::connect(it, back)
}
fn worker_snapshots<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> (usize, usize) {
    <multiraft::Worker<S, N, M>>::snapshots(it)
}
fn worker_counters<'it, S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &'it multiraft::Worker<S, N, M>,
) -> &'it multiraft::Counters {
    <multiraft::Worker<S, N, M>>::counters(it)
}
fn worker_status<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
    group: multiraft::GroupId,
) -> Option<raft_core::Status> {
    <multiraft::Worker<S, N, M>>::status(it, group)
}
fn worker_groups<'it, S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &'it multiraft::Worker<S, N, M>,
) -> impl Iterator<Item = multiraft::GroupId> + 'it {
    <multiraft::Worker<S, N, M>>::groups(it)
}
fn worker_touched<'it, S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &'it multiraft::Worker<S, N, M>,
) -> &'it [multiraft::GroupId] {
    <multiraft::Worker<S, N, M>>::touched(it)
}
fn worker_is_stopped<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> bool {
    <multiraft::Worker<S, N, M>>::is_stopped(it)
}
fn worker_can_reports_wait<
    S: multiraft::RaftStorage,
    N: multiraft::RaftNetwork,
    M: multiraft::StateMachine,
>(
    it: &multiraft::Worker<S, N, M>,
) -> bool {
    <multiraft::Worker<S, N, M>>::can_reports_wait(it)
}
fn worker_waiting<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> usize {
    <multiraft::Worker<S, N, M>>::waiting(it)
}
fn worker_waiting_bytes<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> usize {
    <multiraft::Worker<S, N, M>>::waiting_bytes(it)
}
fn worker_machine<'it, S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &'it multiraft::Worker<S, N, M>,
) -> &'it M {
    <multiraft::Worker<S, N, M>>::machine(it)
}
fn worker_write_here<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &mut multiraft::Worker<S, N, M>,
) {
    <multiraft::Worker<S, N, M>>::write_here(it)
}
fn worker_storage<'it, S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &'it multiraft::Worker<S, N, M>,
) -> &'it S {
    <multiraft::Worker<S, N, M>>::storage(it)
}
fn fields_worker_options(it: multiraft::WorkerOptions) {
    let multiraft::WorkerOptions {
        replica,
        tail_bytes,
        waiting_per_group_max,
        waiting_max,
        waiting_bytes_max,
        payload_bytes_max,
        patience,
        spares_wait,
        snapshots_max,
        seed,
        deputy_events_max,
    } = it;
    let _: raft_core::Options = replica;
    let _: usize = tail_bytes;
    let _: usize = waiting_per_group_max;
    let _: usize = waiting_max;
    let _: usize = waiting_bytes_max;
    let _: usize = payload_bytes_max;
    let _: Duration = patience;
    let _: Duration = spares_wait;
    let _: usize = snapshots_max;
    let _: u64 = seed;
    let _: usize = deputy_events_max;
}
fn traits_worker_options()
where
    multiraft::WorkerOptions: Send + Sync + Clone + Debug + Default,
{
}
const _: usize = multiraft::bulk::BULK_AHEAD_BYTES_MAX;
const _: usize = multiraft::bulk::BULK_ANSWER_BYTES_MAX;
const _: usize = multiraft::bulk::BULK_HEADER_BYTES_MAX;
const _: usize = multiraft::bulk::BULK_PIECE_BYTES_MAX;
fn call_bulk_refuse_bulk(bulk: multiraft::Bulk, why: &str) -> multiraft::BulkHandle {
    multiraft::bulk::refuse_bulk(bulk, why)
}
fn variants_host_failure(it: multiraft::host::Failure) {
    match it {
        multiraft::host::Failure::Refused(f0) => {
            let _: multiraft::Refusal = f0;
        }
        multiraft::host::Failure::Unknown => {}
    }
}
fn traits_host_failure()
where
    multiraft::host::Failure:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Display + std::error::Error,
{
}
fn host_homes_new(workers: usize) -> multiraft::host::Homes {
    multiraft::host::Homes::new(workers)
}
fn host_homes_of(it: &multiraft::host::Homes, group: multiraft::GroupId) -> usize {
    multiraft::host::Homes::of(it, group)
}
fn host_homes_settle(it: &multiraft::host::Homes, group: multiraft::GroupId, worker: usize) {
    multiraft::host::Homes::settle(it, group, worker)
}
fn traits_host_homes()
where
    multiraft::host::Homes: Send + Sync + Debug,
{
}
fn host_host_start<S, N, M>(
    intake: multiraft::host::Intake,
    network: Arc<N>,
    parts: Vec<multiraft::host::WorkerParts<S, M>>,
    options: &multiraft::WorkerOptions,
    observer: Arc<dyn multiraft::host::Observer>,
) -> multiraft::host::Host
where
    S: multiraft::RaftStorage + Send + 'static,
    N: multiraft::RaftNetwork + 'static,
    M: multiraft::StateMachine + Send + 'static,
{
    multiraft::host::Host::start::<S, N, M>(intake, network, parts, options, observer)
}
fn host_host_start_on<S, N, M>(
    runtime: &tokio::runtime::Handle,
    intake: multiraft::host::Intake,
    network: Arc<N>,
    parts: Vec<multiraft::host::WorkerParts<S, M>>,
    options: &multiraft::WorkerOptions,
    observer: Arc<dyn multiraft::host::Observer>,
) -> multiraft::host::Host
where
    S: multiraft::RaftStorage + Send + 'static,
    N: multiraft::RaftNetwork + 'static,
    M: multiraft::StateMachine + Send + 'static,
{
    multiraft::host::Host::start_on::<S, N, M>(runtime, intake, network, parts, options, observer)
}
fn host_host_raft(it: &multiraft::host::Host, group: multiraft::GroupId) -> multiraft::host::Raft {
    multiraft::host::Host::raft(it, group)
}
fn host_host_rafts(it: &multiraft::host::Host) -> multiraft::host::Rafts {
    multiraft::host::Host::rafts(it)
}
fn host_host_intake<'it>(it: &'it multiraft::host::Host) -> &'it multiraft::host::Intake {
    multiraft::host::Host::intake(it)
}
fn host_host_stop(it: multiraft::host::Host) {
    multiraft::host::Host::stop(it)
}
async fn host_host_shutdown(it: &multiraft::host::Host) {
    multiraft::host::Host::shutdown(it).await
}
fn host_host_deputies(
    it: &multiraft::host::Host,
) -> impl Iterator<Item = impl Future<Output = ()> + Send + use<>> {
    multiraft::host::Host::deputies(it)
}
fn traits_host_host()
where
    multiraft::host::Host: Send + Sync + Debug,
{
}
fn host_host_clock_new() -> multiraft::host::HostClock {
    multiraft::host::HostClock::new()
}
fn traits_host_host_clock()
where
    multiraft::host::HostClock: Send + Sync + Clone + Copy + Debug + Default + multiraft::Clock,
{
}
fn host_intake_new(workers: usize, limits: multiraft::InboxLimits) -> multiraft::host::Intake {
    multiraft::host::Intake::new(workers, limits)
}
fn host_intake_workers(it: &multiraft::host::Intake) -> usize {
    multiraft::host::Intake::workers(it)
}
fn host_intake_worker_of(it: &multiraft::host::Intake, group: multiraft::GroupId) -> usize {
    multiraft::host::Intake::worker_of(it, group)
}
fn host_intake_clock(it: &multiraft::host::Intake) -> multiraft::host::HostClock {
    multiraft::host::Intake::clock(it)
}
fn host_intake_deliver(
    it: &multiraft::host::Intake,
    from: raft_core::NodeId,
    frame: &Bytes,
) -> Result<(), multiraft::wire::DecodeError> {
    multiraft::host::Intake::deliver(it, from, frame)
}
fn host_intake_hand_over(
    it: &multiraft::host::Intake,
    from: raft_core::NodeId,
    contents: multiraft::wire::Contents,
) {
    multiraft::host::Intake::hand_over(it, from, contents)
}
fn host_intake_propose(
    it: &multiraft::host::Intake,
    group: multiraft::GroupId,
    payload: Bytes,
    ticket: multiraft::Ticket,
) {
    multiraft::host::Intake::propose(it, group, payload, ticket)
}
fn host_intake_read(
    it: &multiraft::host::Intake,
    group: multiraft::GroupId,
    query: Bytes,
    ticket: multiraft::Ticket,
) {
    multiraft::host::Intake::read(it, group, query, ticket)
}
fn host_intake_read_as(
    it: &multiraft::host::Intake,
    group: multiraft::GroupId,
    query: Bytes,
    policy: raft_core::ReadPolicy,
    ticket: multiraft::Ticket,
) {
    multiraft::host::Intake::read_as(it, group, query, policy, ticket)
}
fn host_intake_submit(
    it: &multiraft::host::Intake,
    group: multiraft::GroupId,
    requests: impl IntoIterator<Item = multiraft::Event>,
) {
    multiraft::host::Intake::submit(it, group, requests)
}
fn host_intake_order(it: &multiraft::host::Intake, control: multiraft::Control) {
    multiraft::host::Intake::order(it, control)
}
fn host_intake_unreachable(it: &multiraft::host::Intake, node: raft_core::NodeId) {
    multiraft::host::Intake::unreachable(it, node)
}
fn host_intake_snapshots(
    it: &multiraft::host::Intake,
    staging: Arc<dyn multiraft::SnapshotStaging>,
) -> multiraft::Snapshots {
    multiraft::host::Intake::snapshots(it, staging)
}
fn host_intake_sink(
    it: &multiraft::host::Intake,
    worker: usize,
    network: Arc<dyn multiraft::RaftNetwork>,
) -> Arc<dyn multiraft::CompletionSink> {
    multiraft::host::Intake::sink(it, worker, network)
}
fn traits_host_intake()
where
    multiraft::host::Intake: Send + Sync + Clone + Debug,
{
}
fn alias_host_metrics(it: *const multiraft::host::Metrics) -> *const (Option<raft_core::Status>) {
    it
}
fn host_observer_on_turn<It: multiraft::host::Observer>(
    it: &It,
    worker: usize,
    turn: &multiraft::Turn,
    counters: &multiraft::Counters,
) {
    <It as multiraft::host::Observer>::on_turn(it, worker, turn, counters)
}
impl<It: multiraft::host::Observer> multiraft::host::Observer for Own<It>
where
    Self: Send + Sync,
{
    fn on_turn(&self, _: usize, _: &multiraft::Turn, _: &multiraft::Counters) {
        unreachable!()
    }
}
fn host_raft_group(it: &multiraft::host::Raft) -> multiraft::GroupId {
    multiraft::host::Raft::group(it)
}
async fn host_raft_write(
    it: &multiraft::host::Raft,
    command: Bytes,
) -> Result<Bytes, multiraft::host::Failure> {
    multiraft::host::Raft::write(it, command).await
}
async fn host_raft_write_many(
    it: &multiraft::host::Raft,
    commands: Vec<Bytes>,
) -> Vec<Result<Bytes, multiraft::host::Failure>> {
    multiraft::host::Raft::write_many(it, commands).await
}
async fn host_raft_read(it: &multiraft::host::Raft, query: Bytes) -> Result<Bytes, multiraft::host::Failure> {
    multiraft::host::Raft::read(it, query).await
}
async fn host_raft_read_as(
    it: &multiraft::host::Raft,
    query: Bytes,
    policy: raft_core::ReadPolicy,
) -> Result<Bytes, multiraft::host::Failure> {
    multiraft::host::Raft::read_as(it, query, policy).await
}
async fn host_raft_add_learner(
    it: &multiraft::host::Raft,
    replica: raft_core::ReplicaId,
    node: raft_core::NodeId,
) -> Result<(), multiraft::host::Failure> {
    multiraft::host::Raft::add_learner(it, replica, node).await
}
async fn host_raft_change_membership(
    it: &multiraft::host::Raft,
    changes: Vec<raft_core::MemberChange>,
) -> Result<(), multiraft::host::Failure> {
    multiraft::host::Raft::change_membership(it, changes).await
}
fn host_raft_delay_campaigns(it: &multiraft::host::Raft, delay: Duration) {
    multiraft::host::Raft::delay_campaigns(it, delay)
}
async fn host_raft_transfer_leadership(
    it: &multiraft::host::Raft,
    target: raft_core::ReplicaId,
) -> Result<(), multiraft::host::Failure> {
    multiraft::host::Raft::transfer_leadership(it, target).await
}
fn host_raft_propose(it: &multiraft::host::Raft, command: Bytes, ticket: multiraft::Ticket) {
    multiraft::host::Raft::propose(it, command, ticket)
}
fn host_raft_read_with(it: &multiraft::host::Raft, query: Bytes, ticket: multiraft::Ticket) {
    multiraft::host::Raft::read_with(it, query, ticket)
}
fn host_raft_campaign(it: &multiraft::host::Raft) {
    multiraft::host::Raft::campaign(it)
}
async fn host_raft_snapshot(
    it: &multiraft::host::Raft,
) -> Result<raft_core::Index, multiraft::host::Failure> {
    multiraft::host::Raft::snapshot(it).await
}
fn host_raft_truncate(it: &multiraft::host::Raft, index: raft_core::Index) {
    multiraft::host::Raft::truncate(it, index)
}
fn host_raft_metrics(it: &multiraft::host::Raft) -> tokio::sync::watch::Receiver<multiraft::host::Metrics> {
    multiraft::host::Raft::metrics(it)
}
async fn host_raft_status(it: &multiraft::host::Raft) -> Option<raft_core::Status> {
    multiraft::host::Raft::status(it).await
}
async fn host_raft_shutdown(it: &multiraft::host::Raft) {
    multiraft::host::Raft::shutdown(it).await
}
fn traits_host_raft()
where
    multiraft::host::Raft: Send + Sync + Clone + Debug,
{
}
fn host_rafts_of(it: &multiraft::host::Rafts, group: multiraft::GroupId) -> multiraft::host::Raft {
    multiraft::host::Rafts::of(it, group)
}
fn traits_host_rafts()
where
    multiraft::host::Rafts: Send + Sync + Clone,
{
}
fn fields_host_worker_parts<S, M>(it: multiraft::host::WorkerParts<S, M>) {
    let multiraft::host::WorkerParts {
        storage,
        machine,
        restored,
    } = it;
    let _: S = storage;
    let _: M = machine;
    let _: Vec<multiraft::RestoredGroup> = restored;
}
fn call_host_helps() {
    multiraft::host::helps()
}
fn call_host_worker_of(group: multiraft::GroupId, workers: usize) -> usize {
    multiraft::host::worker_of(group, workers)
}
const _: usize = multiraft::limits::APPEND_BYTES_MAX;
const _: usize = multiraft::limits::CHUNK_BYTES_MIN;
const _: usize = multiraft::limits::DEPARTED_MAX;
const _: usize = multiraft::limits::DEPUTY_EVENTS_MAX;
const _: Duration = multiraft::limits::DEPUTY_PATIENCE;
const _: usize = multiraft::limits::DESCRIPTOR_BYTES_MAX;
const _: usize = multiraft::limits::ENTRIES_MAX;
const _: usize = multiraft::limits::FRAME_BYTES_MAX;
const _: usize = multiraft::limits::FRAME_BYTES_SOFT;
const _: u32 = multiraft::limits::GONE_ASKS_MAX;
const _: Duration = multiraft::limits::GONE_INTERVAL;
const _: Duration = multiraft::limits::GONE_INTERVAL_MAX;
const _: usize = multiraft::limits::GREED;
const _: u32 = multiraft::limits::HELPED_TURNS_MAX;
const _: usize = multiraft::limits::INBOX_MESSAGES_MAX;
const _: usize = multiraft::limits::INBOX_MESSAGE_BYTES_MAX;
const _: usize = multiraft::limits::INBOX_REQUESTS_MAX;
const _: usize = multiraft::limits::INBOX_REQUEST_BYTES_MAX;
const _: Duration = multiraft::limits::LONELY_PATIENCE;
const _: u32 = multiraft::limits::LONE_TURNS_MIN;
const _: usize = multiraft::limits::MEMBERS_MAX;
const _: usize = multiraft::limits::MESSAGES_MAX;
const _: Duration = multiraft::limits::NAP_MAX;
const _: usize = multiraft::limits::PAYLOAD_BYTES_MAX;
const _: usize = multiraft::limits::PIN_FRAME_BYTES_MAX;
const _: usize = multiraft::limits::PIN_PARTS_MAX;
const _: usize = multiraft::limits::READS_BYTES_SOFT;
const _: Duration = multiraft::limits::READS_TIME_SOFT;
const _: usize = multiraft::limits::ROUND_MESSAGES_MAX;
const _: u32 = multiraft::limits::ROUND_TURNS_MAX;
const _: usize = multiraft::limits::SNAPSHOTS_IN_MAX;
const _: usize = multiraft::limits::SNAPSHOTS_OUT_MAX;
const _: usize = multiraft::limits::STATELESS_MAX;
const _: Duration = multiraft::limits::STATELESS_PATIENCE;
const _: usize = multiraft::limits::STRANGERS_MAX;
const _: usize = multiraft::limits::TAIL_BYTES_PER_GROUP_MIN;
const _: usize = multiraft::limits::TAIL_BYTES_PER_WORKER;
const _: usize = multiraft::limits::WAITING_BYTES_MAX;
const _: usize = multiraft::limits::WAITING_BYTES_PER_WORKER_MAX;
const _: usize = multiraft::limits::WAITING_MESSAGES_MAX;
const _: usize = multiraft::limits::WAITING_PER_GROUP_MAX;
const _: usize = multiraft::limits::WAITING_PER_WORKER_MAX;
fn node_adapter_new<M: multiraft::node::Machine>(
    rows: Box<dyn multiraft::parts::Rows>,
    make: impl Fn(multiraft::GroupId) -> M + Send + Sync + 'static,
) -> multiraft::node::Adapter<M> {
    <multiraft::node::Adapter<M>>::new(rows, make)
}
fn node_adapter_with_fatal<M: multiraft::node::Machine>(
    it: multiraft::node::Adapter<M>,
    fatal: fn(String) -> !,
) -> multiraft::node::Adapter<M> {
    <multiraft::node::Adapter<M>>::with_fatal(it, fatal)
}
fn node_adapter_command<M: multiraft::node::Machine>(
    command: &M::Command,
) -> Result<Bytes, multiraft::node::Error> {
    <multiraft::node::Adapter<M>>::command(command)
}
fn node_adapter_query<M: multiraft::node::Machine>(
    query: &M::Query,
) -> Result<Bytes, multiraft::node::Error> {
    <multiraft::node::Adapter<M>>::query(query)
}
fn node_adapter_answer<M: multiraft::node::Machine, T: serde::de::DeserializeOwned>(
    answer: &[u8],
) -> Result<T, multiraft::node::Error> {
    <multiraft::node::Adapter<M>>::answer::<T>(answer)
}
fn node_builder_new<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    id: raft_core::NodeId,
    storage: S,
    network: N,
    machine: impl Fn(multiraft::GroupId) -> M + Send + Sync + 'static,
) -> multiraft::node::Builder<S, N, M> {
    <multiraft::node::Builder<S, N, M>>::new(id, storage, network, machine)
}
fn node_builder_options<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    it: multiraft::node::Builder<S, N, M>,
    options: multiraft::node::Options,
) -> multiraft::node::Builder<S, N, M> {
    <multiraft::node::Builder<S, N, M>>::options(it, options)
}
fn node_builder_start<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    it: multiraft::node::Builder<S, N, M>,
) -> Result<multiraft::node::Node<M>, multiraft::node::StartError> {
    <multiraft::node::Builder<S, N, M>>::start(it)
}
fn alias_node_cause(it: *const multiraft::node::Cause) -> *const (Box<dyn std::error::Error + Send + Sync>) {
    it
}
fn node_context_group(it: &multiraft::node::Context<'_>) -> multiraft::GroupId {
    <multiraft::node::Context<'_>>::group(it)
}
fn node_context_index(it: &multiraft::node::Context<'_>) -> u64 {
    <multiraft::node::Context<'_>>::index(it)
}
fn node_context_clock(it: &multiraft::node::Context<'_>) -> u64 {
    <multiraft::node::Context<'_>>::clock(it)
}
fn node_context_get(it: &multiraft::node::Context<'_>, key: impl AsRef<[u8]>) -> Option<Bytes> {
    <multiraft::node::Context<'_>>::get(it, key)
}
fn node_context_put(it: &mut multiraft::node::Context<'_>, key: impl AsRef<[u8]>, value: impl Into<Bytes>) {
    <multiraft::node::Context<'_>>::put(it, key, value)
}
fn node_context_delete(it: &mut multiraft::node::Context<'_>, key: impl AsRef<[u8]>) {
    <multiraft::node::Context<'_>>::delete(it, key)
}
fn node_context_scan_from(
    it: &multiraft::node::Context<'_>,
    start: impl AsRef<[u8]>,
) -> impl Iterator<Item = (Bytes, Bytes)> {
    <multiraft::node::Context<'_>>::scan_from(it, start)
}
fn node_context_scan(
    it: &multiraft::node::Context<'_>,
    prefix: impl AsRef<[u8]>,
) -> impl Iterator<Item = (Bytes, Bytes)> {
    <multiraft::node::Context<'_>>::scan(it, prefix)
}
fn variants_node_error(it: multiraft::node::Error) {
    match it {
        multiraft::node::Error::Unknown => {}
        multiraft::node::Error::Unavailable(f0) => {
            let _: String = f0;
        }
        multiraft::node::Error::TooLarge { bytes, most } => {
            let _: usize = bytes;
            let _: usize = most;
        }
        multiraft::node::Error::NoSpace => {}
        multiraft::node::Error::Invalid(f0) => {
            let _: String = f0;
        }
        multiraft::node::Error::Encoding(f0) => {
            let _: String = f0;
        }
        multiraft::node::Error::Stopped(f0) => {
            let _: String = f0;
        }
        _ => {}
    }
}
fn traits_node_error()
where
    multiraft::node::Error:
        Send + Sync + Clone + Debug + std::error::Error + Display + PartialEq + Eq + serde::ser::Serialize,
{
}
fn node_machine_apply<It: multiraft::node::Machine>(
    it: &mut It,
    command: It::Command,
    context: &mut multiraft::node::Context<'_>,
) -> It::Answer {
    <It as multiraft::node::Machine>::apply(it, command, context)
}
fn node_machine_query<It: multiraft::node::Machine>(
    it: &It,
    query: It::Query,
    context: &multiraft::node::Context<'_>,
) -> It::Found {
    <It as multiraft::node::Machine>::query(it, query, context)
}
fn node_machine_save<It: multiraft::node::Machine>(it: &It) -> Result<Vec<u8>, multiraft::node::Cause> {
    <It as multiraft::node::Machine>::save(it)
}
fn node_machine_load<It: multiraft::node::Machine>(
    it: &mut It,
    saved: &[u8],
) -> Result<(), multiraft::node::Cause> {
    <It as multiraft::node::Machine>::load(it, saved)
}
fn node_machine_shrinks<It: multiraft::node::Machine>(command: &It::Command) -> bool {
    <It as multiraft::node::Machine>::shrinks(command)
}
impl<It: multiraft::node::Machine> multiraft::node::Machine for Own<It>
where
    Self: serde::ser::Serialize + serde::de::DeserializeOwned + Send + 'static,
{
    type Command = It::Command;
    type Answer = It::Answer;
    type Query = It::Query;
    type Found = It::Found;
    fn apply(&mut self, _: Self::Command, _: &mut multiraft::node::Context<'_>) -> Self::Answer {
        unreachable!()
    }
    fn query(&self, _: Self::Query, _: &multiraft::node::Context<'_>) -> Self::Found {
        unreachable!()
    }
}
fn fields_node_members(it: multiraft::node::Members) {
    let multiraft::node::Members {
        leader,
        voters,
        learners,
        ..
    } = it;
    let _: raft_core::NodeId = leader;
    let _: std::collections::BTreeSet<raft_core::NodeId> = voters;
    let _: std::collections::BTreeSet<raft_core::NodeId> = learners;
}
fn traits_node_members()
where
    multiraft::node::Members: Send + Sync + Clone + Debug + PartialEq + Eq + serde::ser::Serialize,
{
}
fn node_node_id<M: multiraft::node::Machine>(it: &multiraft::node::Node<M>) -> raft_core::NodeId {
    <multiraft::node::Node<M>>::id(it)
}
fn node_node_raft<M: multiraft::node::Machine>(
    it: &multiraft::node::Node<M>,
    group: multiraft::GroupId,
) -> multiraft::node::Raft<M> {
    <multiraft::node::Node<M>>::raft(it, group)
}
fn node_node_groups<M: multiraft::node::Machine>(it: &multiraft::node::Node<M>) -> Vec<multiraft::GroupId> {
    <multiraft::node::Node<M>>::groups(it)
}
fn node_node_peers<M: multiraft::node::Machine>(
    it: &multiraft::node::Node<M>,
) -> std::collections::BTreeMap<raft_core::NodeId, String> {
    <multiraft::node::Node<M>>::peers(it)
}
fn node_node_command_bytes_max<M: multiraft::node::Machine>(it: &multiraft::node::Node<M>) -> usize {
    <multiraft::node::Node<M>>::command_bytes_max(it)
}
fn node_node_metrics<M: multiraft::node::Machine>(it: &multiraft::node::Node<M>) -> Vec<multiraft::Counters> {
    <multiraft::node::Node<M>>::metrics(it)
}
async fn node_node_forget<M: multiraft::node::Machine>(
    it: &multiraft::node::Node<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Node<M>>::forget(it, node).await
}
async fn node_node_stopped<M: multiraft::node::Machine>(
    it: &multiraft::node::Node<M>,
) -> multiraft::node::Error {
    <multiraft::node::Node<M>>::stopped(it).await
}
fn fields_node_options(it: multiraft::node::Options) {
    let multiraft::node::Options {
        workers,
        timeout,
        raft,
        ..
    } = it;
    let _: usize = workers;
    let _: Duration = timeout;
    let _: raft_core::Options = raft;
}
fn traits_node_options()
where
    multiraft::node::Options: Send + Sync + Clone + Debug + Default,
{
}
fn node_raft_group<M: multiraft::node::Machine>(it: &multiraft::node::Raft<M>) -> multiraft::GroupId {
    <multiraft::node::Raft<M>>::group(it)
}
fn node_raft_with_timeout<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    timeout: Duration,
) -> multiraft::node::Raft<M> {
    <multiraft::node::Raft<M>>::with_timeout(it, timeout)
}
async fn node_raft_write<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    command: M::Command,
) -> Result<M::Answer, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::write(it, command).await
}
async fn node_raft_read<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    query: M::Query,
) -> Result<M::Found, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::read(it, query).await
}
async fn node_raft_read_as<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    query: M::Query,
    policy: raft_core::ReadPolicy,
) -> Result<M::Found, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::read_as(it, query, policy).await
}
async fn node_raft_found<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    founders: impl IntoIterator<Item = raft_core::NodeId>,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::found(it, founders).await
}
async fn node_raft_join<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::join(it).await
}
async fn node_raft_add_learner<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::add_learner(it, node).await
}
async fn node_raft_promote<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::promote(it, node).await
}
async fn node_raft_add_voter<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::add_voter(it, node).await
}
async fn node_raft_demote<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::demote(it, node).await
}
async fn node_raft_remove<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::remove(it, node).await
}
async fn node_raft_replace<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    old: raft_core::NodeId,
    new: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::replace(it, old, new).await
}
async fn node_raft_transfer_leadership<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    node: raft_core::NodeId,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::transfer_leadership(it, node).await
}
async fn node_raft_members<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
) -> Result<multiraft::node::Members, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::members(it).await
}
async fn node_raft_status<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
) -> Option<raft_core::Status> {
    <multiraft::node::Raft<M>>::status(it).await
}
fn node_raft_watch<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
) -> tokio::sync::watch::Receiver<Option<raft_core::Status>> {
    <multiraft::node::Raft<M>>::watch(it)
}
async fn node_raft_compact<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
) -> Result<u64, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::compact(it).await
}
fn variants_node_start_error(it: multiraft::node::StartError) {
    match it {
        multiraft::node::StartError::Options(f0) => {
            let _: Vec<String> = f0;
        }
        multiraft::node::StartError::Storage(f0) => {
            let _: multiraft::node::Cause = f0;
        }
        multiraft::node::StartError::Network(f0) => {
            let _: multiraft::node::Cause = f0;
        }
        multiraft::node::StartError::Load { group, why } => {
            let _: multiraft::GroupId = group;
            let _: multiraft::node::Cause = why;
        }
        multiraft::node::StartError::Thread(f0) => {
            let _: std::io::Error = f0;
        }
        _ => {}
    }
}
fn traits_node_start_error()
where
    multiraft::node::StartError: Send + Sync + Debug + std::error::Error + Display,
{
}
fn call_node_decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, multiraft::node::Error> {
    multiraft::node::decode::<T>(bytes)
}
fn call_node_encode<T: serde::ser::Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, multiraft::node::Error> {
    multiraft::node::encode::<T>(value)
}
fn call_node_of(
    membership: &raft_core::Membership,
    replica: raft_core::ReplicaId,
) -> Option<raft_core::NodeId> {
    multiraft::node_of(membership, replica)
}
fn alias_parts_answer(
    it: *const multiraft::parts::Answer,
) -> *const (Box<dyn FnOnce(Result<Bytes, multiraft::parts::CallFault>) + Send>) {
    it
}
fn parts_arrivals_admit<It: multiraft::parts::Arrivals>(
    it: &It,
    node: raft_core::NodeId,
    introduction: &[u8],
) -> Result<(), multiraft::parts::Rejection> {
    <It as multiraft::parts::Arrivals>::admit(it, node, introduction)
}
fn parts_arrivals_banned<It: multiraft::parts::Arrivals>(
    it: &It,
    node: raft_core::NodeId,
) -> Option<multiraft::parts::Rejection> {
    <It as multiraft::parts::Arrivals>::banned(it, node)
}
fn parts_arrivals_linked<It: multiraft::parts::Arrivals>(it: &It, node: raft_core::NodeId) {
    <It as multiraft::parts::Arrivals>::linked(it, node)
}
fn parts_arrivals_frame<It: multiraft::parts::Arrivals>(it: &It, from: raft_core::NodeId, frame: Bytes) {
    <It as multiraft::parts::Arrivals>::frame(it, from, frame)
}
fn parts_arrivals_congested<It: multiraft::parts::Arrivals>(it: &It, node: raft_core::NodeId) {
    <It as multiraft::parts::Arrivals>::congested(it, node)
}
fn parts_arrivals_call<It: multiraft::parts::Arrivals>(
    it: &It,
    from: raft_core::NodeId,
    payload: Bytes,
    reply: Box<dyn FnOnce(Bytes) + Send>,
) {
    <It as multiraft::parts::Arrivals>::call(it, from, payload, reply)
}
fn parts_arrivals_rejected<It: multiraft::parts::Arrivals>(it: &It, why: String) {
    <It as multiraft::parts::Arrivals>::rejected(it, why)
}
fn parts_arrivals_lost<It: multiraft::parts::Arrivals>(it: &It, why: String) {
    <It as multiraft::parts::Arrivals>::lost(it, why)
}
impl<It: multiraft::parts::Arrivals> multiraft::parts::Arrivals for Own<It>
where
    Self: multiraft::BulkSink,
{
    fn admit(&self, _: raft_core::NodeId, _: &[u8]) -> Result<(), multiraft::parts::Rejection> {
        unreachable!()
    }
    fn banned(&self, _: raft_core::NodeId) -> Option<multiraft::parts::Rejection> {
        unreachable!()
    }
    fn linked(&self, _: raft_core::NodeId) {
        unreachable!()
    }
    fn frame(&self, _: raft_core::NodeId, _: Bytes) {
        unreachable!()
    }
    fn congested(&self, _: raft_core::NodeId) {
        unreachable!()
    }
    fn call(&self, _: raft_core::NodeId, _: Bytes, _: Box<dyn FnOnce(Bytes) + Send>) {
        unreachable!()
    }
    fn rejected(&self, _: String) {
        unreachable!()
    }
    fn lost(&self, _: String) {
        unreachable!()
    }
}
fn variants_parts_call_fault(it: multiraft::parts::CallFault) {
    match it {
        multiraft::parts::CallFault::NotSent(f0) => {
            let _: String = f0;
        }
        multiraft::parts::CallFault::Lost => {}
        _ => {}
    }
}
fn traits_parts_call_fault()
where
    multiraft::parts::CallFault: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_parts_caller(it: multiraft::parts::Caller) {
    let multiraft::parts::Caller {
        node,
        incarnation,
        introduction,
        peers,
        ..
    } = it;
    let _: raft_core::NodeId = node;
    let _: u64 = incarnation;
    let _: Vec<u8> = introduction;
    let _: std::collections::BTreeMap<raft_core::NodeId, String> = peers;
}
fn traits_parts_caller()
where
    multiraft::parts::Caller: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn parts_network_cluster<It: multiraft::parts::Network>(it: &It) -> [u8; 16] {
    <It as multiraft::parts::Network>::cluster(it)
}
fn parts_network_address<It: multiraft::parts::Network>(
    it: &It,
    node: raft_core::NodeId,
) -> Result<String, multiraft::node::Cause> {
    <It as multiraft::parts::Network>::address(it, node)
}
fn parts_network_peers<It: multiraft::parts::Network>(
    it: &It,
) -> std::collections::BTreeMap<raft_core::NodeId, String> {
    <It as multiraft::parts::Network>::peers(it)
}
fn parts_network_calling_time<It: multiraft::parts::Network>(it: &It) -> Duration {
    <It as multiraft::parts::Network>::calling_time(it)
}
fn parts_network_open<It: multiraft::parts::Network>(
    it: It,
    caller: multiraft::parts::Caller,
    arrivals: Arc<dyn multiraft::parts::Arrivals>,
) -> Result<Arc<dyn multiraft::parts::OpenNetwork>, multiraft::node::Cause> {
    <It as multiraft::parts::Network>::open(it, caller, arrivals)
}
impl<It: multiraft::parts::Network> multiraft::parts::Network for Own<It> {
    fn cluster(&self) -> [u8; 16] {
        unreachable!()
    }
    fn address(&self, _: raft_core::NodeId) -> Result<String, multiraft::node::Cause> {
        unreachable!()
    }
    fn peers(&self) -> std::collections::BTreeMap<raft_core::NodeId, String> {
        unreachable!()
    }
    fn calling_time(&self) -> Duration {
        unreachable!()
    }
    fn open(
        self,
        _: multiraft::parts::Caller,
        _: Arc<dyn multiraft::parts::Arrivals>,
    ) -> Result<Arc<dyn multiraft::parts::OpenNetwork>, multiraft::node::Cause> {
        unreachable!()
    }
}
fn parts_open_network_set_peer<It: multiraft::parts::OpenNetwork>(
    it: &It,
    node: raft_core::NodeId,
    address: &str,
) {
    <It as multiraft::parts::OpenNetwork>::set_peer(it, node, address)
}
fn parts_open_network_remove_peer<It: multiraft::parts::OpenNetwork>(it: &It, node: raft_core::NodeId) {
    <It as multiraft::parts::OpenNetwork>::remove_peer(it, node)
}
fn parts_open_network_call<It: multiraft::parts::OpenNetwork>(
    it: &It,
    to: raft_core::NodeId,
    payload: Bytes,
    answer: multiraft::parts::Answer,
) {
    <It as multiraft::parts::OpenNetwork>::call(it, to, payload, answer)
}
fn parts_open_network_close<It: multiraft::parts::OpenNetwork>(it: &It) {
    <It as multiraft::parts::OpenNetwork>::close(it)
}
impl<It: multiraft::parts::OpenNetwork> multiraft::parts::OpenNetwork for Own<It>
where
    Self: multiraft::RaftNetwork,
{
    fn set_peer(&self, _: raft_core::NodeId, _: &str) {
        unreachable!()
    }
    fn remove_peer(&self, _: raft_core::NodeId) {
        unreachable!()
    }
    fn call(&self, _: raft_core::NodeId, _: Bytes, _: multiraft::parts::Answer) {
        unreachable!()
    }
    fn close(&self) {
        unreachable!()
    }
}
fn parts_open_storage_start<It: multiraft::parts::OpenStorage>(
    it: &It,
    sinks: Vec<Arc<dyn multiraft::CompletionSink>>,
) {
    <It as multiraft::parts::OpenStorage>::start(it, sinks)
}
fn parts_open_storage_staging<It: multiraft::parts::OpenStorage>(
    it: &It,
) -> Arc<dyn multiraft::SnapshotStaging> {
    <It as multiraft::parts::OpenStorage>::staging(it)
}
fn parts_open_storage_has_buried<It: multiraft::parts::OpenStorage>(
    it: &It,
    group: multiraft::GroupId,
) -> bool {
    <It as multiraft::parts::OpenStorage>::has_buried(it, group)
}
fn parts_open_storage_keep_roster<It: multiraft::parts::OpenStorage>(
    it: &It,
    roster: &[u8],
) -> std::io::Result<()> {
    <It as multiraft::parts::OpenStorage>::keep_roster(it, roster)
}
fn parts_open_storage_close<It: multiraft::parts::OpenStorage>(it: Box<It>) {
    <It as multiraft::parts::OpenStorage>::close(it)
}
impl<It: multiraft::parts::OpenStorage> multiraft::parts::OpenStorage for Own<It>
where
    Self: Send + Sync,
{
    fn start(&self, _: Vec<Arc<dyn multiraft::CompletionSink>>) {
        unreachable!()
    }
    fn staging(&self) -> Arc<dyn multiraft::SnapshotStaging> {
        unreachable!()
    }
    fn has_buried(&self, _: multiraft::GroupId) -> bool {
        unreachable!()
    }
    fn keep_roster(&self, _: &[u8]) -> std::io::Result<()> {
        unreachable!()
    }
    fn close(self: Box<Self>) {
        unreachable!()
    }
}
fn fields_parts_opened<L>(it: multiraft::parts::Opened<L>) {
    let multiraft::parts::Opened {
        workers,
        groups,
        disk,
        incarnation,
        roster,
        storage,
    } = it;
    let _: Vec<(L, Box<dyn multiraft::parts::Rows>)> = workers;
    let _: Vec<multiraft::RestoredGroup> = groups;
    let _: [u8; 16] = disk;
    let _: u64 = incarnation;
    let _: Vec<u8> = roster;
    let _: Box<dyn multiraft::parts::OpenStorage> = storage;
}
fn fields_parts_owner(it: multiraft::parts::Owner) {
    let multiraft::parts::Owner {
        cluster,
        node,
        workers,
        ..
    } = it;
    let _: [u8; 16] = cluster;
    let _: raft_core::NodeId = node;
    let _: usize = workers;
}
fn traits_parts_owner()
where
    multiraft::parts::Owner: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_parts_rejection(it: multiraft::parts::Rejection) {
    let multiraft::parts::Rejection { words, is_final, .. } = it;
    let _: String = words;
    let _: bool = is_final;
}
fn traits_parts_rejection()
where
    multiraft::parts::Rejection: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn parts_rows_get<It: multiraft::parts::Rows>(
    it: &It,
    group: multiraft::GroupId,
    key: &[u8],
) -> Option<Bytes> {
    <It as multiraft::parts::Rows>::get(it, group, key)
}
fn parts_rows_scan<It: multiraft::parts::Rows>(
    it: &It,
    group: multiraft::GroupId,
    start: &[u8],
    end: &[u8],
    visit: &mut multiraft::parts::Visit<'_>,
) {
    <It as multiraft::parts::Rows>::scan(it, group, start, end, visit)
}
fn parts_rows_put<It: multiraft::parts::Rows>(
    it: &mut It,
    group: multiraft::GroupId,
    key: &[u8],
    value: Bytes,
) {
    <It as multiraft::parts::Rows>::put(it, group, key, value)
}
fn parts_rows_delete<It: multiraft::parts::Rows>(it: &mut It, group: multiraft::GroupId, key: &[u8]) {
    <It as multiraft::parts::Rows>::delete(it, group, key)
}
fn parts_rows_freeze<It: multiraft::parts::Rows>(
    it: &mut It,
    cut: multiraft::CutId,
    applied: &[(multiraft::GroupId, raft_core::EntryId)],
) {
    <It as multiraft::parts::Rows>::freeze(it, cut, applied)
}
fn parts_rows_install<It: multiraft::parts::Rows>(it: &mut It, group: multiraft::GroupId) {
    <It as multiraft::parts::Rows>::install(it, group)
}
fn parts_rows_forget<It: multiraft::parts::Rows>(it: &mut It, group: multiraft::GroupId) {
    <It as multiraft::parts::Rows>::forget(it, group)
}
impl<It: multiraft::parts::Rows> multiraft::parts::Rows for Own<It>
where
    Self: Send,
{
    fn get(&self, _: multiraft::GroupId, _: &[u8]) -> Option<Bytes> {
        unreachable!()
    }
    fn scan(&self, _: multiraft::GroupId, _: &[u8], _: &[u8], _: &mut multiraft::parts::Visit<'_>) {
        unreachable!()
    }
    fn put(&mut self, _: multiraft::GroupId, _: &[u8], _: Bytes) {
        unreachable!()
    }
    fn delete(&mut self, _: multiraft::GroupId, _: &[u8]) {
        unreachable!()
    }
    fn freeze(&mut self, _: multiraft::CutId, _: &[(multiraft::GroupId, raft_core::EntryId)]) {
        unreachable!()
    }
    fn install(&mut self, _: multiraft::GroupId) {
        unreachable!()
    }
    fn forget(&mut self, _: multiraft::GroupId) {
        unreachable!()
    }
}
fn parts_storage_open<It: multiraft::parts::Storage>(
    it: It,
    owner: multiraft::parts::Owner,
) -> Result<multiraft::parts::Opened<It::Log>, multiraft::node::Cause> {
    <It as multiraft::parts::Storage>::open(it, owner)
}
impl<It: multiraft::parts::Storage> multiraft::parts::Storage for Own<It> {
    type Log = It::Log;
    fn open(
        self,
        _: multiraft::parts::Owner,
    ) -> Result<multiraft::parts::Opened<Self::Log>, multiraft::node::Cause> {
        unreachable!()
    }
}
fn alias_parts_visit<'a>(
    it: *const multiraft::parts::Visit<'a>,
) -> *const (dyn FnMut(&[u8], &[u8]) -> std::ops::ControlFlow<()> + 'a) {
    it
}
fn alias_receiving_way(
    it: *const multiraft::receiving::Way,
) -> *const (Arc<dyn Fn(multiraft::GroupId) -> multiraft::InboxSender + Send + Sync>) {
    it
}
fn traits_snapshot_arrival()
where
    multiraft::snapshot::Arrival: Send + Debug,
{
}
const _: usize = multiraft::snapshot::HEAD_BYTES_MAX;
fn traits_snapshot_offer()
where
    multiraft::snapshot::Offer: Send + Sync + Debug,
{
}
fn traits_snapshot_sent()
where
    multiraft::snapshot::Sent: Send + Sync + Debug,
{
}
fn variants_testing_bulk_fault(it: multiraft::testing::BulkFault) {
    match it {
        multiraft::testing::BulkFault::LostAfter(f0) => {
            let _: usize = f0;
        }
        multiraft::testing::BulkFault::AnswerLost => {}
    }
}
fn traits_testing_bulk_fault()
where
    multiraft::testing::BulkFault: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn testing_bulk_recorder_new() -> (
    multiraft::testing::BulkRecorder,
    std::sync::mpsc::Receiver<multiraft::testing::BulkSeen>,
) {
    multiraft::testing::BulkRecorder::new()
}
fn testing_bulk_recorder_hold(it: &multiraft::testing::BulkRecorder, held: bool) {
    multiraft::testing::BulkRecorder::hold(it, held)
}
fn traits_testing_bulk_recorder()
where
    multiraft::testing::BulkRecorder: Send + Sync + Clone + multiraft::BulkSink,
{
}
fn testing_bulk_run_new(
    bytes: Bytes,
    piece: usize,
    fails: bool,
) -> (Box<multiraft::testing::BulkRun>, multiraft::testing::BulkWatch) {
    multiraft::testing::BulkRun::new(bytes, piece, fails)
}
fn traits_testing_bulk_run()
where
    multiraft::testing::BulkRun: Send + Sync + multiraft::BulkSource,
{
}
fn variants_testing_bulk_seen(it: multiraft::testing::BulkSeen) {
    match it {
        multiraft::testing::BulkSeen::Began(f0, f1) => {
            let _: raft_core::NodeId = f0;
            let _: Bytes = f1;
        }
        multiraft::testing::BulkSeen::Finished(f0) => {
            let _: Vec<u8> = f0;
        }
        multiraft::testing::BulkSeen::Dropped(f0) => {
            let _: usize = f0;
        }
    }
}
fn traits_testing_bulk_seen()
where
    multiraft::testing::BulkSeen: Send + Sync + Debug + PartialEq + Eq,
{
}
fn fields_testing_bulk_watch(it: multiraft::testing::BulkWatch) {
    let multiraft::testing::BulkWatch { pulled, .. } = it;
    let _: Arc<std::sync::atomic::AtomicUsize> = pulled;
}
fn testing_bulk_watch_outcome(it: &multiraft::testing::BulkWatch) -> multiraft::BulkOutcome {
    multiraft::testing::BulkWatch::outcome(it)
}
fn traits_testing_bulk_watch()
where
    multiraft::testing::BulkWatch: Send,
{
}
fn fields_testing_counts(it: multiraft::testing::Counts) {
    let multiraft::testing::Counts {
        seeds,
        acknowledged,
        compared,
        crashes,
        restarts_from_checkpoint,
        snapshots_installed,
        ..
    } = it;
    let _: u64 = seeds;
    let _: u64 = acknowledged;
    let _: u64 = compared;
    let _: u64 = crashes;
    let _: u64 = restarts_from_checkpoint;
    let _: u64 = snapshots_installed;
}
fn traits_testing_counts()
where
    multiraft::testing::Counts: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq,
{
}
fn testing_machine_harness_start<It: multiraft::testing::MachineHarness>(
    it: &mut It,
) -> (It::Machine, Vec<multiraft::RestoredGroup>) {
    <It as multiraft::testing::MachineHarness>::start(it)
}
fn testing_machine_harness_submit<It: multiraft::testing::MachineHarness>(
    it: &mut It,
    batch: multiraft::LogBatch,
) {
    <It as multiraft::testing::MachineHarness>::submit(it, batch)
}
fn testing_machine_harness_descriptor<It: multiraft::testing::MachineHarness>(
    it: &It,
    group: multiraft::GroupId,
) -> Bytes {
    <It as multiraft::testing::MachineHarness>::descriptor(it, group)
}
fn testing_machine_harness_command<It: multiraft::testing::MachineHarness>(it: &It, number: u64) -> Bytes {
    <It as multiraft::testing::MachineHarness>::command(it, number)
}
fn testing_machine_harness_queries<It: multiraft::testing::MachineHarness>(it: &It) -> Vec<Bytes> {
    <It as multiraft::testing::MachineHarness>::queries(it)
}
fn testing_machine_harness_cut<It: multiraft::testing::MachineHarness>(it: &mut It) -> multiraft::CutId {
    <It as multiraft::testing::MachineHarness>::cut(it)
}
fn testing_machine_harness_keep<It: multiraft::testing::MachineHarness>(
    it: &mut It,
    cut: multiraft::CutId,
    rows: Vec<multiraft::GroupRow>,
) {
    <It as multiraft::testing::MachineHarness>::keep(it, cut, rows)
}
fn testing_machine_harness_crash<It: multiraft::testing::MachineHarness>(it: &mut It, machine: It::Machine) {
    <It as multiraft::testing::MachineHarness>::crash(it, machine)
}
impl<It: multiraft::testing::MachineHarness> multiraft::testing::MachineHarness for Own<It> {
    type Machine = It::Machine;
    fn start(&mut self) -> (Self::Machine, Vec<multiraft::RestoredGroup>) {
        unreachable!()
    }
    fn submit(&mut self, _: multiraft::LogBatch) {
        unreachable!()
    }
    fn descriptor(&self, _: multiraft::GroupId) -> Bytes {
        unreachable!()
    }
    fn command(&self, _: u64) -> Bytes {
        unreachable!()
    }
    fn queries(&self) -> Vec<Bytes> {
        unreachable!()
    }
    fn cut(&mut self) -> multiraft::CutId {
        unreachable!()
    }
    fn keep(&mut self, _: multiraft::CutId, _: Vec<multiraft::GroupRow>) {
        unreachable!()
    }
    fn crash(&mut self, _: Self::Machine) {
        unreachable!()
    }
}
fn testing_mem_disk_new(mode: multiraft::testing::SyncMode) -> multiraft::testing::MemDisk {
    multiraft::testing::MemDisk::new(mode)
}
fn testing_mem_disk_copy(it: &multiraft::testing::MemDisk) -> multiraft::testing::MemDisk {
    multiraft::testing::MemDisk::copy(it)
}
fn testing_mem_disk_start(it: &multiraft::testing::MemDisk, sinks: Vec<Arc<dyn multiraft::CompletionSink>>) {
    multiraft::testing::MemDisk::start(it, sinks)
}
fn testing_mem_disk_storage(
    it: &multiraft::testing::MemDisk,
    worker: usize,
) -> multiraft::testing::MemStorage {
    multiraft::testing::MemDisk::storage(it, worker)
}
fn testing_mem_disk_restore(it: &multiraft::testing::MemDisk) -> Vec<multiraft::RestoredGroup> {
    multiraft::testing::MemDisk::restore(it)
}
fn testing_mem_disk_sync(it: &multiraft::testing::MemDisk) {
    multiraft::testing::MemDisk::sync(it)
}
fn testing_mem_disk_sync_one(it: &multiraft::testing::MemDisk) -> bool {
    multiraft::testing::MemDisk::sync_one(it)
}
fn testing_mem_disk_hold_fetches(it: &multiraft::testing::MemDisk, is_held: bool) {
    multiraft::testing::MemDisk::hold_fetches(it, is_held)
}
fn testing_mem_disk_fetches(it: &multiraft::testing::MemDisk) -> usize {
    multiraft::testing::MemDisk::fetches(it)
}
fn testing_mem_disk_queued(it: &multiraft::testing::MemDisk) -> usize {
    multiraft::testing::MemDisk::queued(it)
}
fn testing_mem_disk_want_checkpoint(it: &multiraft::testing::MemDisk) -> bool {
    multiraft::testing::MemDisk::want_checkpoint(it)
}
fn testing_mem_disk_commit_checkpoint(it: &multiraft::testing::MemDisk) -> bool {
    multiraft::testing::MemDisk::commit_checkpoint(it)
}
fn testing_mem_disk_set_room(it: &multiraft::testing::MemDisk, room: multiraft::Room) {
    multiraft::testing::MemDisk::set_room(it, room)
}
fn testing_mem_disk_crash(it: &multiraft::testing::MemDisk) {
    multiraft::testing::MemDisk::crash(it)
}
fn testing_mem_disk_stage_snapshot(it: &multiraft::testing::MemDisk, state: Bytes) -> multiraft::StagingId {
    multiraft::testing::MemDisk::stage_snapshot(it, state)
}
fn testing_mem_disk_stage_state(
    it: &multiraft::testing::MemDisk,
    cut: multiraft::CutId,
    group: multiraft::GroupId,
    state: Bytes,
) {
    multiraft::testing::MemDisk::stage_state(it, cut, group, state)
}
fn testing_mem_disk_staged(it: &multiraft::testing::MemDisk) -> usize {
    multiraft::testing::MemDisk::staged(it)
}
fn testing_mem_disk_state(it: &multiraft::testing::MemDisk, group: multiraft::GroupId) -> Option<Bytes> {
    multiraft::testing::MemDisk::state(it, group)
}
fn traits_testing_mem_disk()
where
    multiraft::testing::MemDisk:
        Send + Sync + Clone + Default + Debug + multiraft::SnapshotStaging + multiraft::parts::Storage,
{
}
fn testing_mem_link_network<'it>(
    it: &'it multiraft::testing::MemLink,
) -> &'it multiraft::testing::MemNetwork {
    multiraft::testing::MemLink::network(it)
}
fn traits_testing_mem_link()
where
    multiraft::testing::MemLink: Send + Sync + Clone + Debug + multiraft::RaftNetwork,
{
}
fn testing_mem_network_new() -> multiraft::testing::MemNetwork {
    multiraft::testing::MemNetwork::new()
}
fn testing_mem_network_listen(
    it: &multiraft::testing::MemNetwork,
    node: raft_core::NodeId,
    receive: multiraft::testing::Receive,
) {
    multiraft::testing::MemNetwork::listen(it, node, receive)
}
fn testing_mem_network_take_bulk(
    it: &multiraft::testing::MemNetwork,
    node: raft_core::NodeId,
    sink: Arc<dyn multiraft::BulkSink>,
) {
    multiraft::testing::MemNetwork::take_bulk(it, node, sink)
}
fn testing_mem_network_break_bulk(it: &multiraft::testing::MemNetwork, fault: multiraft::testing::BulkFault) {
    multiraft::testing::MemNetwork::break_bulk(it, fault)
}
fn testing_mem_network_leave(it: &multiraft::testing::MemNetwork, node: raft_core::NodeId) {
    multiraft::testing::MemNetwork::leave(it, node)
}
fn testing_mem_network_link(
    it: &multiraft::testing::MemNetwork,
    node: raft_core::NodeId,
) -> multiraft::testing::MemLink {
    multiraft::testing::MemNetwork::link(it, node)
}
fn testing_mem_network_set_cut(
    it: &multiraft::testing::MemNetwork,
    from: raft_core::NodeId,
    to: raft_core::NodeId,
    is_cut: bool,
) {
    multiraft::testing::MemNetwork::set_cut(it, from, to, is_cut)
}
fn traits_testing_mem_network()
where
    multiraft::testing::MemNetwork: Send + Sync + multiraft::parts::Network + Clone + Default + Debug,
{
}
fn testing_mem_rows_new(disk: multiraft::testing::MemDisk) -> multiraft::testing::MemRows {
    multiraft::testing::MemRows::new(disk)
}
fn traits_testing_mem_rows()
where
    multiraft::testing::MemRows: Send + Sync + Debug + multiraft::parts::Rows,
{
}
fn traits_testing_mem_storage()
where
    multiraft::testing::MemStorage: Send + Sync + Debug + multiraft::RaftStorage,
{
}
fn testing_network_harness_ends<'it, It: multiraft::testing::NetworkHarness>(
    it: &'it It,
) -> [(raft_core::NodeId, &'it It::Network); 2] {
    <It as multiraft::testing::NetworkHarness>::ends(it)
}
fn testing_network_harness_receive<It: multiraft::testing::NetworkHarness>(
    it: &mut It,
    node: raft_core::NodeId,
) -> Option<(raft_core::NodeId, Bytes)> {
    <It as multiraft::testing::NetworkHarness>::receive(it, node)
}
fn testing_network_harness_take_bulk<It: multiraft::testing::NetworkHarness>(
    it: &mut It,
    node: raft_core::NodeId,
    sink: Arc<dyn multiraft::BulkSink>,
) {
    <It as multiraft::testing::NetworkHarness>::take_bulk(it, node, sink)
}
impl<It: multiraft::testing::NetworkHarness> multiraft::testing::NetworkHarness for Own<It> {
    type Network = It::Network;
    fn ends(&self) -> [(raft_core::NodeId, &Self::Network); 2] {
        unreachable!()
    }
    fn receive(&mut self, _: raft_core::NodeId) -> Option<(raft_core::NodeId, Bytes)> {
        unreachable!()
    }
    fn take_bulk(&mut self, _: raft_core::NodeId, _: Arc<dyn multiraft::BulkSink>) {
        unreachable!()
    }
}
fn alias_testing_receive(
    it: *const multiraft::testing::Receive,
) -> *const (Arc<dyn Fn(raft_core::NodeId, Bytes) + Send + Sync>) {
    it
}
fn testing_simulation_new<M: multiraft::node::Machine>(
    machine: impl Fn(multiraft::GroupId) -> M + Send + Sync + 'static,
    command: impl Fn(u64) -> M::Command + 'static,
    queries: impl IntoIterator<Item = M::Query>,
) -> multiraft::testing::Simulation<M> {
    <multiraft::testing::Simulation<M>>::new(machine, command, queries)
}
fn testing_simulation_run<M: multiraft::node::Machine>(
    it: &multiraft::testing::Simulation<M>,
    seeds: impl IntoIterator<Item = u64>,
) -> multiraft::testing::Counts {
    <multiraft::testing::Simulation<M>>::run(it, seeds)
}
fn testing_snapshot_harness_snapshot<It: multiraft::testing::SnapshotHarness>(
    it: &mut It,
    group: multiraft::GroupId,
) -> Box<dyn multiraft::SnapshotReader> {
    <It as multiraft::testing::SnapshotHarness>::snapshot(it, group)
}
fn testing_snapshot_harness_staging<It: multiraft::testing::SnapshotHarness>(
    it: &mut It,
) -> Arc<dyn multiraft::SnapshotStaging> {
    <It as multiraft::testing::SnapshotHarness>::staging(it)
}
fn testing_snapshot_harness_install<It: multiraft::testing::SnapshotHarness>(
    it: &mut It,
    batch: multiraft::LogBatch,
) {
    <It as multiraft::testing::SnapshotHarness>::install(it, batch)
}
fn testing_snapshot_harness_stop<It: multiraft::testing::SnapshotHarness>(it: &mut It, machine: It::Machine) {
    <It as multiraft::testing::SnapshotHarness>::stop(it, machine)
}
impl<It: multiraft::testing::SnapshotHarness> multiraft::testing::SnapshotHarness for Own<It>
where
    Self: multiraft::testing::MachineHarness,
{
    fn snapshot(&mut self, _: multiraft::GroupId) -> Box<dyn multiraft::SnapshotReader> {
        unreachable!()
    }
    fn staging(&mut self) -> Arc<dyn multiraft::SnapshotStaging> {
        unreachable!()
    }
    fn install(&mut self, _: multiraft::LogBatch) {
        unreachable!()
    }
}
fn testing_storage_harness_open<It: multiraft::testing::StorageHarness>(
    it: &mut It,
) -> (It::Storage, Vec<multiraft::RestoredGroup>) {
    <It as multiraft::testing::StorageHarness>::open(it)
}
fn testing_storage_harness_completion<It: multiraft::testing::StorageHarness>(
    it: &mut It,
) -> multiraft::Completion {
    <It as multiraft::testing::StorageHarness>::completion(it)
}
fn testing_storage_harness_crash<It: multiraft::testing::StorageHarness>(it: &mut It, storage: It::Storage) {
    <It as multiraft::testing::StorageHarness>::crash(it, storage)
}
fn testing_storage_harness_want_checkpoint<It: multiraft::testing::StorageHarness>(it: &mut It) {
    <It as multiraft::testing::StorageHarness>::want_checkpoint(it)
}
fn testing_storage_harness_stage<It: multiraft::testing::StorageHarness>(
    it: &mut It,
) -> multiraft::StagingId {
    <It as multiraft::testing::StorageHarness>::stage(it)
}
fn testing_storage_harness_split_state<It: multiraft::testing::StorageHarness>(
    it: &mut It,
    parent: multiraft::GroupId,
    child: multiraft::GroupId,
    start: &[u8],
) {
    <It as multiraft::testing::StorageHarness>::split_state(it, parent, child, start)
}
fn testing_storage_harness_freeze_state<It: multiraft::testing::StorageHarness>(
    it: &mut It,
    cut: multiraft::CutId,
) {
    <It as multiraft::testing::StorageHarness>::freeze_state(it, cut)
}
impl<It: multiraft::testing::StorageHarness> multiraft::testing::StorageHarness for Own<It> {
    type Storage = It::Storage;
    fn open(&mut self) -> (Self::Storage, Vec<multiraft::RestoredGroup>) {
        unreachable!()
    }
    fn completion(&mut self) -> multiraft::Completion {
        unreachable!()
    }
    fn crash(&mut self, _: Self::Storage) {
        unreachable!()
    }
    fn want_checkpoint(&mut self) {
        unreachable!()
    }
    fn stage(&mut self) -> multiraft::StagingId {
        unreachable!()
    }
    fn split_state(&mut self, _: multiraft::GroupId, _: multiraft::GroupId, _: &[u8]) {
        unreachable!()
    }
    fn freeze_state(&mut self, _: multiraft::CutId) {
        unreachable!()
    }
}
fn variants_testing_sync_mode(it: multiraft::testing::SyncMode) {
    match it {
        multiraft::testing::SyncMode::Explicit => {}
        multiraft::testing::SyncMode::AtOnce => {}
    }
}
fn traits_testing_sync_mode()
where
    multiraft::testing::SyncMode: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn testing_tally_new(disk: multiraft::testing::MemDisk) -> multiraft::testing::Tally {
    multiraft::testing::Tally::new(disk)
}
fn testing_tally_split(
    child: multiraft::GroupId,
    voters: &[(raft_core::ReplicaId, raft_core::NodeId)],
) -> Bytes {
    multiraft::testing::Tally::split(child, voters)
}
fn testing_tally_refuse_newcomers(it: &mut multiraft::testing::Tally) {
    multiraft::testing::Tally::refuse_newcomers(it)
}
fn testing_tally_add(number: u64) -> Bytes {
    multiraft::testing::Tally::add(number)
}
fn testing_tally_number(answer: &Bytes) -> u64 {
    multiraft::testing::Tally::number(answer)
}
fn testing_tally_sum(it: &multiraft::testing::Tally, group: multiraft::GroupId) -> u64 {
    multiraft::testing::Tally::sum(it, group)
}
fn testing_tally_digest(
    it: &multiraft::testing::Tally,
    group: multiraft::GroupId,
) -> (raft_core::EntryId, u64) {
    multiraft::testing::Tally::digest(it, group)
}
fn traits_testing_tally()
where
    multiraft::testing::Tally: Send + Sync + Debug + multiraft::StateMachine,
{
}
fn call_testing_bulk_suite<H: multiraft::testing::NetworkHarness>(make: impl FnMut() -> H) {
    multiraft::testing::bulk_suite::<H>(make)
}
fn call_testing_machine_suite<H: multiraft::testing::MachineHarness>(make: impl FnMut() -> H) {
    multiraft::testing::machine_suite::<H>(make)
}
fn call_testing_network_suite<H: multiraft::testing::NetworkHarness>(make: impl FnMut() -> H) {
    multiraft::testing::network_suite::<H>(make)
}
fn call_testing_rows_suite<S: multiraft::parts::Storage + Clone>(new_disk: impl FnMut() -> S) {
    multiraft::testing::rows_suite::<S>(new_disk)
}
fn call_testing_snapshot_suite<H: multiraft::testing::SnapshotHarness>(make: impl FnMut() -> H) {
    multiraft::testing::snapshot_suite::<H>(make)
}
fn call_testing_storage_suite<H: multiraft::testing::StorageHarness>(make: impl FnMut() -> H) {
    multiraft::testing::storage_suite::<H>(make)
}
fn call_testing_survival_suite<S: multiraft::parts::Storage + Clone, M: multiraft::node::Machine>(
    new_disk: impl FnMut() -> S,
    machine: impl Fn(multiraft::GroupId) -> M + Send + Sync + 'static,
    command: impl Fn(u64) -> M::Command,
    queries: impl IntoIterator<Item = M::Query>,
) {
    multiraft::testing::survival_suite::<S, M>(new_disk, machine, command, queries)
}
fn fields_wire_contents(it: multiraft::wire::Contents) {
    let multiraft::wire::Contents {
        notices,
        messages,
        is_short,
        beat,
    } = it;
    let _: Vec<multiraft::wire::Notice> = notices;
    let _: Vec<multiraft::wire::GroupMessage> = messages;
    let _: bool = is_short;
    let _: Option<Box<multiraft::Beat>> = beat;
}
fn wire_contents_is_empty(it: &multiraft::wire::Contents) -> bool {
    multiraft::wire::Contents::is_empty(it)
}
fn traits_wire_contents()
where
    multiraft::wire::Contents: Send + Sync + Clone + Debug + Default + PartialEq + Eq,
{
}
fn variants_wire_decode_error(it: multiraft::wire::DecodeError) {
    match it {
        multiraft::wire::DecodeError::Version(f0) => {
            let _: u8 = f0;
        }
        multiraft::wire::DecodeError::Truncated => {}
        multiraft::wire::DecodeError::Varint => {}
        multiraft::wire::DecodeError::Flag(f0) => {
            let _: u8 = f0;
        }
        multiraft::wire::DecodeError::Kind(f0) => {
            let _: u8 = f0;
        }
        multiraft::wire::DecodeError::Range(f0) => {
            let _: &'static str = f0;
        }
        multiraft::wire::DecodeError::TooMany(f0) => {
            let _: &'static str = f0;
        }
        multiraft::wire::DecodeError::Trailing => {}
    }
}
fn traits_wire_decode_error()
where
    multiraft::wire::DecodeError:
        Send + Sync + Clone + Copy + Debug + PartialEq + Eq + Display + std::error::Error,
{
}
fn wire_frame_encoder_push(
    it: &mut multiraft::wire::FrameEncoder,
    group: multiraft::GroupId,
    envelope: &raft_core::Envelope,
) {
    multiraft::wire::FrameEncoder::push(it, group, envelope)
}
fn wire_frame_encoder_push_notice(it: &mut multiraft::wire::FrameEncoder, notice: &multiraft::wire::Notice) {
    multiraft::wire::FrameEncoder::push_notice(it, notice)
}
fn wire_frame_encoder_len(it: &multiraft::wire::FrameEncoder) -> usize {
    multiraft::wire::FrameEncoder::len(it)
}
fn wire_frame_encoder_is_empty(it: &multiraft::wire::FrameEncoder) -> bool {
    multiraft::wire::FrameEncoder::is_empty(it)
}
fn wire_frame_encoder_messages(it: &multiraft::wire::FrameEncoder) -> u32 {
    multiraft::wire::FrameEncoder::messages(it)
}
fn wire_frame_encoder_set_short(it: &mut multiraft::wire::FrameEncoder, is_short: bool) {
    multiraft::wire::FrameEncoder::set_short(it, is_short)
}
fn wire_frame_encoder_finish(it: &mut multiraft::wire::FrameEncoder) -> multiraft::Frame {
    multiraft::wire::FrameEncoder::finish(it)
}
fn traits_wire_frame_encoder()
where
    multiraft::wire::FrameEncoder: Send + Sync + Debug + Default,
{
}
fn fields_wire_group_message(it: multiraft::wire::GroupMessage) {
    let multiraft::wire::GroupMessage { group, envelope } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::Envelope = envelope;
}
fn traits_wire_group_message()
where
    multiraft::wire::GroupMessage: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn fields_wire_notice(it: multiraft::wire::Notice) {
    let multiraft::wire::Notice {
        group,
        from,
        to,
        saying,
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::ReplicaId = from;
    let _: raft_core::ReplicaId = to;
    let _: multiraft::wire::Saying = saying;
}
fn traits_wire_notice()
where
    multiraft::wire::Notice: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn variants_wire_saying(it: multiraft::wire::Saying) {
    match it {
        multiraft::wire::Saying::Contact { descriptor } => {
            let _: Bytes = descriptor;
        }
        multiraft::wire::Saying::Gone => {}
        multiraft::wire::Saying::Absent { lowest } => {
            let _: raft_core::ReplicaId = lowest;
        }
        multiraft::wire::Saying::Ask { last } => {
            let _: raft_core::EntryId = last;
        }
    }
}
fn traits_wire_saying()
where
    multiraft::wire::Saying: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
const _: u8 = multiraft::wire::VERSION;
fn call_wire_beat_frame(beat: multiraft::Beat) -> multiraft::Frame {
    multiraft::wire::beat_frame(beat)
}
fn call_wire_decode(frame: &Bytes) -> Result<multiraft::wire::Contents, multiraft::wire::DecodeError> {
    multiraft::wire::decode(frame)
}
fn call_wire_lane_of(message: &raft_core::Message) -> multiraft::Lane {
    multiraft::wire::lane_of(message)
}
