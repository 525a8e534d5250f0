//! The public items that `multiraft` added or extended at 66aea52. See `mod.rs`.

use super::*;

use multiraft::custom::{
    Change as _, CustomLog as _, CustomNetwork as _, CustomStorage as _, Endpoint as _, Pair as _,
    REQUEST_BYTES_MAX as _, StorageOptions as _, Store as _, Transport as _,
};
use multiraft::disk_history::{Mismatch as _, NOT_TOLD as _, STARTS_MAX as _, Start as _, compare as _};
use multiraft::limits::{APPLY_TIME_SOFT as _, LOAD_ROUNDS_MAX as _, UNAPPLIED_BYTES_MAX as _};
use multiraft::node::{
    BatchFuture as _, Database as _, ExportWriter as _, FatalError as _, FatalKind as _, Forced as _,
    Removed as _, Session as _,
};
use multiraft::parts::{FatalError as _, FatalHandler as _, FatalKind as _};
use multiraft::snapshot::SnapshotFailure as _;
use multiraft::testing::{
    Crash as _, MemStore as _, MemTransport as _, TransportFaults as _, links_suite as _, store_suite as _,
    transport_suite as _,
};
use multiraft::{LoadId as _, ReleasedState as _, Relocation as _, SnapshotFailure as _, Unapplied as _};

fn answer_sink_may_propose<It: multiraft::AnswerSink>(it: &It, number: u64, term: raft_core::Term) -> bool {
    <It as multiraft::AnswerSink>::may_propose(it, number, term)
}
fn dyn_answer_sink(_: &dyn multiraft::AnswerSink) {}
fn dyn_bulk_receiver(_: &dyn multiraft::BulkReceiver) {}
fn dyn_bulk_sink(_: &dyn multiraft::BulkSink) {}
fn dyn_bulk_source(_: &dyn multiraft::BulkSource) {}
fn dyn_clock(_: &dyn multiraft::Clock) {}
fn dyn_completion_sink(_: &dyn multiraft::CompletionSink) {}
fn traits_counters()
where
    multiraft::Counters: for<'de> serde::de::Deserialize<'de>,
{
}
fn dyn_doorbell(_: &dyn multiraft::Doorbell) {}
fn traits_events<'a>() {
    fn has<'a, It: Send>() {}
    has::<multiraft::Events<'a>>();
}
fn traits_events_2() {
    fn has<It: Iterator<Item = multiraft::Event> + Debug>() {}
    has::<multiraft::Events<'static>>();
}
fn traits_group_id()
where
    multiraft::GroupId: for<'de> serde::de::Deserialize<'de>,
{
}
fn inbox_drain(it: &mut multiraft::Inbox) -> multiraft::Events<'_> {
    multiraft::Inbox::drain(it)
}
fn inbox_listen(it: &mut multiraft::Inbox, _reports_can_wait: bool) -> bool {
    multiraft::Inbox::listen(it, _reports_can_wait)
}
fn inbox_sender_relocate(
    it: &multiraft::InboxSender,
    relocation: multiraft::Relocation,
    to: &multiraft::InboxSender,
    switch: impl FnOnce(),
) {
    multiraft::InboxSender::relocate(it, relocation, to, switch)
}
fn liveness_nodes(
    it: &multiraft::Liveness,
) -> impl Iterator<Item = (raft_core::NodeId, multiraft::Presence)> + '_ {
    multiraft::Liveness::nodes(it)
}
fn fields_load_id(it: multiraft::LoadId) -> multiraft::LoadId {
    let multiraft::LoadId(f0) = it;
    let f0: u64 = f0;
    multiraft::LoadId(f0)
}
fn traits_load_id()
where
    multiraft::LoadId: Send + Sync + Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord,
{
}
fn raft_network_room_for_entries<It: multiraft::RaftNetwork>(
    it: &It,
    _to: raft_core::NodeId,
) -> Option<usize> {
    <It as multiraft::RaftNetwork>::room_for_entries(it, _to)
}
fn dyn_raft_network(_: &dyn multiraft::RaftNetwork) {}
fn raft_storage_may_relocate<It: multiraft::RaftStorage>(it: &It, group: multiraft::GroupId) -> bool {
    <It as multiraft::RaftStorage>::may_relocate(it, group)
}
fn raft_storage_checks_snapshot_space<It: multiraft::RaftStorage>(it: &It) -> bool {
    <It as multiraft::RaftStorage>::checks_snapshot_space(it)
}
fn dyn_raft_storage(_: &dyn multiraft::RaftStorage) {}
fn traits_refusals()
where
    multiraft::Refusals: for<'de> serde::de::Deserialize<'de>,
{
}
fn alias_released_state(
    it: *const multiraft::ReleasedState,
) -> *const (Box<dyn std::any::Any + Send + Sync>) {
    it
}
fn relocation_group(it: &multiraft::Relocation) -> multiraft::GroupId {
    multiraft::Relocation::group(it)
}
fn traits_relocation()
where
    multiraft::Relocation: Send + Sync + Debug,
{
}
fn variants_snapshot_failure(it: multiraft::SnapshotFailure) {
    match it {
        multiraft::SnapshotFailure::NoSpace => {}
        multiraft::SnapshotFailure::Other => {}
        _ => {}
    }
}
const _: &str = multiraft::SnapshotFailure::NO_SPACE;
fn snapshot_failure_parse(reason: &str) -> multiraft::SnapshotFailure {
    multiraft::SnapshotFailure::parse(reason)
}
fn traits_snapshot_failure()
where
    multiraft::SnapshotFailure: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn dyn_snapshot_reader(_: &dyn multiraft::SnapshotReader) {}
fn snapshot_staging_stage_for<It: multiraft::SnapshotStaging>(
    it: &It,
    group: multiraft::GroupId,
) -> Result<Box<dyn multiraft::SnapshotWriter>, String> {
    <It as multiraft::SnapshotStaging>::stage_for(it, group)
}
fn dyn_snapshot_staging(_: &dyn multiraft::SnapshotStaging) {}
fn dyn_snapshot_writer(_: &dyn multiraft::SnapshotWriter) {}
fn dyn_staged(_: &dyn multiraft::Staged) {}
fn state_machine_prepare<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    entries: &[raft_core::Entry],
) -> Result<(), multiraft::LoadId> {
    <It as multiraft::StateMachine>::prepare(it, group, entries)
}
fn state_machine_may_split<It: multiraft::StateMachine>(it: &It, command: &[u8]) -> bool {
    <It as multiraft::StateMachine>::may_split(it, command)
}
fn state_machine_discard_child<It: multiraft::StateMachine>(it: &mut It, child: multiraft::GroupId) {
    <It as multiraft::StateMachine>::discard_child(it, child)
}
fn state_machine_can_relocate<It: multiraft::StateMachine>(it: &It) -> bool {
    <It as multiraft::StateMachine>::can_relocate(it)
}
fn state_machine_release<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
) -> multiraft::ReleasedState {
    <It as multiraft::StateMachine>::release(it, group)
}
fn state_machine_adopt<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    state: multiraft::ReleasedState,
) {
    <It as multiraft::StateMachine>::adopt(it, group, state)
}
fn state_machine_try_query<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    query: &Bytes,
    stamp: raft_core::Stamp,
) -> Result<multiraft::Queried, multiraft::LoadId> {
    <It as multiraft::StateMachine>::try_query(it, group, query, stamp)
}
fn state_machine_try_query_ahead<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    query: &Bytes,
    stamp: raft_core::Stamp,
    unapplied: multiraft::Unapplied<'_>,
) -> Result<Option<Bytes>, multiraft::LoadId> {
    <It as multiraft::StateMachine>::try_query_ahead(it, group, query, stamp, unapplied)
}
fn state_machine_loaded<It: multiraft::StateMachine>(it: &mut It) -> multiraft::LoadId {
    <It as multiraft::StateMachine>::loaded(it)
}
fn state_machine_may_grow_slightly<It: multiraft::StateMachine>(it: &It, command: &[u8]) -> bool {
    <It as multiraft::StateMachine>::may_grow_slightly(it, command)
}
fn state_machine_possible_hosts<It: multiraft::StateMachine>(
    it: &It,
    group: multiraft::GroupId,
    replica: raft_core::ReplicaId,
) -> Vec<raft_core::NodeId> {
    <It as multiraft::StateMachine>::possible_hosts(it, group, replica)
}
fn dyn_state_machine(_: &dyn multiraft::StateMachine) {}
fn unapplied_new<'a>(entries: &'a [raft_core::Entry]) -> multiraft::Unapplied<'a> {
    <multiraft::Unapplied<'a>>::new(entries)
}
fn unapplied_applied<'a>(it: &multiraft::Unapplied<'a>) -> raft_core::Index {
    <multiraft::Unapplied<'a>>::applied(it)
}
fn unapplied_last<'a>(it: &multiraft::Unapplied<'a>) -> raft_core::Index {
    <multiraft::Unapplied<'a>>::last(it)
}
fn unapplied_after<'a>(
    it: &multiraft::Unapplied<'a>,
    index: raft_core::Index,
) -> impl Iterator<Item = &'a raft_core::Entry> + use<'a> {
    <multiraft::Unapplied<'a>>::after(it, index)
}
fn traits_unapplied<'a>() {
    fn has<'a, It: Send + Sync + Clone + Copy + Debug>() {}
    has::<multiraft::Unapplied<'a>>();
}
fn worker_spread<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &mut multiraft::Worker<S, N, M>,
    number: usize,
    workers: usize,
) {
    <multiraft::Worker<S, N, M>>::spread(it, number, workers)
}
fn worker_take_relocations<
    S: multiraft::RaftStorage,
    N: multiraft::RaftNetwork,
    M: multiraft::StateMachine,
>(
    it: &mut multiraft::Worker<S, N, M>,
) -> Vec<multiraft::Relocation> {
    <multiraft::Worker<S, N, M>>::take_relocations(it)
}
fn worker_counters<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> &multiraft::Counters {
    <multiraft::Worker<S, N, M>>::counters(it)
}
fn worker_groups<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> impl Iterator<Item = multiraft::GroupId> + '_ {
    <multiraft::Worker<S, N, M>>::groups(it)
}
fn worker_touched<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> &[multiraft::GroupId] {
    <multiraft::Worker<S, N, M>>::touched(it)
}
fn worker_machine<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> &M {
    <multiraft::Worker<S, N, M>>::machine(it)
}
fn worker_storage<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> &S {
    <multiraft::Worker<S, N, M>>::storage(it)
}
fn traits_worker<S, N, M>()
where
    S: Send,
    N: Send,
    M: Send,
{
    fn has<S, N, M, It: Send>()
    where
        S: Send,
        N: Send,
        M: Send,
    {
    }
    has::<S, N, M, multiraft::Worker<S, N, M>>();
}
fn traits_worker_2<S, N, M>()
where
    S: Sync,
    N: Sync,
    M: Sync,
{
    fn has<S, N, M, It: Sync>()
    where
        S: Sync,
        N: Sync,
        M: Sync,
    {
    }
    has::<S, N, M, multiraft::Worker<S, N, M>>();
}
fn traits_worker_3<S: Debug, N: Debug, M: Debug>() {
    fn has<S: Debug, N: Debug, M: Debug, It: Debug>() {}
    has::<S, N, M, multiraft::Worker<S, N, M>>();
}
fn variants_custom_change(it: multiraft::custom::Change) {
    match it {
        multiraft::custom::Change::Put { key, value } => {
            let _: Vec<u8> = key;
            let _: Vec<u8> = value;
        }
        multiraft::custom::Change::Delete { key } => {
            let _: Vec<u8> = key;
        }
        multiraft::custom::Change::DeleteRange { start, end } => {
            let _: Vec<u8> = start;
            let _: Vec<u8> = end;
        }
    }
}
fn traits_custom_change()
where
    multiraft::custom::Change: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn traits_custom_custom_log()
where
    multiraft::custom::CustomLog: Send + Sync + multiraft::RaftStorage + Debug,
{
}
fn custom_custom_network_new(
    transport: impl multiraft::custom::Transport,
    cluster: impl Into<String>,
    address: impl Into<String>,
) -> multiraft::custom::CustomNetwork {
    multiraft::custom::CustomNetwork::new(transport, cluster, address)
}
fn custom_custom_network_peers<A: std::string::ToString>(
    it: multiraft::custom::CustomNetwork,
    peers: impl IntoIterator<Item = (raft_core::NodeId, A)>,
) -> multiraft::custom::CustomNetwork {
    multiraft::custom::CustomNetwork::peers::<A>(it, peers)
}
fn custom_custom_network_endpoint(it: &multiraft::custom::CustomNetwork) -> multiraft::custom::Endpoint {
    multiraft::custom::CustomNetwork::endpoint(it)
}
fn traits_custom_custom_network()
where
    multiraft::custom::CustomNetwork: Send + Sync + Debug + multiraft::parts::Network,
{
}
fn custom_custom_storage_new<S: multiraft::custom::Store>(store: S) -> multiraft::custom::CustomStorage<S> {
    <multiraft::custom::CustomStorage<S>>::new(store)
}
fn custom_custom_storage_options<S: multiraft::custom::Store>(
    it: multiraft::custom::CustomStorage<S>,
    options: multiraft::custom::StorageOptions,
) -> multiraft::custom::CustomStorage<S> {
    <multiraft::custom::CustomStorage<S>>::options(it, options)
}
fn traits_custom_custom_storage<S>()
where
    S: Send,
{
    fn has<S, It: Send>()
    where
        S: Send,
    {
    }
    has::<S, multiraft::custom::CustomStorage<S>>();
}
fn traits_custom_custom_storage_2<S>()
where
    S: Sync,
{
    fn has<S, It: Sync>()
    where
        S: Sync,
    {
    }
    has::<S, multiraft::custom::CustomStorage<S>>();
}
fn traits_custom_custom_storage_3<S: Clone>() {
    fn has<S: Clone, It: Clone>() {}
    has::<S, multiraft::custom::CustomStorage<S>>();
}
fn traits_custom_custom_storage_4<S: Debug>() {
    fn has<S: Debug, It: Debug>() {}
    has::<S, multiraft::custom::CustomStorage<S>>();
}
fn traits_custom_custom_storage_5<S: multiraft::custom::Store>() {
    fn has<S: multiraft::custom::Store, It: multiraft::parts::Storage<Log = multiraft::custom::CustomLog>>() {
    }
    has::<S, multiraft::custom::CustomStorage<S>>();
}
async fn custom_endpoint_receive(it: &multiraft::custom::Endpoint, request: Bytes) -> Bytes {
    multiraft::custom::Endpoint::receive(it, request).await
}
async fn custom_endpoint_receive_from(
    it: &multiraft::custom::Endpoint,
    sender: raft_core::NodeId,
    request: Bytes,
) -> Bytes {
    multiraft::custom::Endpoint::receive_from(it, sender, request).await
}
fn traits_custom_endpoint()
where
    multiraft::custom::Endpoint: Send + Sync + Clone + Debug,
{
}
fn alias_custom_pair(it: *const multiraft::custom::Pair) -> *const ((Vec<u8>, Vec<u8>)) {
    it
}
const _: usize = multiraft::custom::REQUEST_BYTES_MAX;
fn fields_custom_storage_options(it: multiraft::custom::StorageOptions) {
    let multiraft::custom::StorageOptions {
        checkpoint_changed_bytes,
        checkpoint_log_bytes,
        ..
    } = it;
    let _: u64 = checkpoint_changed_bytes;
    let _: u64 = checkpoint_log_bytes;
}
fn traits_custom_storage_options()
where
    multiraft::custom::StorageOptions: Send + Sync + Clone + Copy + Debug + Default,
{
}
fn custom_store_get<It: multiraft::custom::Store>(
    it: &It,
    key: &[u8],
) -> impl Future<Output = Result<Option<Vec<u8>>, multiraft::node::Cause>> + Send {
    <It as multiraft::custom::Store>::get(it, key)
}
fn custom_store_scan<It: multiraft::custom::Store>(
    it: &It,
    start: &[u8],
    end: &[u8],
    limit: usize,
) -> impl Future<Output = Result<Vec<multiraft::custom::Pair>, multiraft::node::Cause>> + Send {
    <It as multiraft::custom::Store>::scan(it, start, end, limit)
}
fn custom_store_write<It: multiraft::custom::Store>(
    it: &It,
    changes: Vec<multiraft::custom::Change>,
) -> impl Future<Output = Result<(), multiraft::node::Cause>> + Send {
    <It as multiraft::custom::Store>::write(it, changes)
}
impl<It: multiraft::custom::Store> multiraft::custom::Store for Own<It>
where
    Self: Send + Sync + 'static,
{
    fn get(&self, _: &[u8]) -> impl Future<Output = Result<Option<Vec<u8>>, multiraft::node::Cause>> + Send {
        async { unreachable!() }
    }
    fn scan(
        &self,
        _: &[u8],
        _: &[u8],
        _: usize,
    ) -> impl Future<Output = Result<Vec<multiraft::custom::Pair>, multiraft::node::Cause>> + Send {
        async { unreachable!() }
    }
    fn write(
        &self,
        _: Vec<multiraft::custom::Change>,
    ) -> impl Future<Output = Result<(), multiraft::node::Cause>> + Send {
        async { unreachable!() }
    }
}
fn custom_transport_send<It: multiraft::custom::Transport>(
    it: &It,
    to: raft_core::NodeId,
    address: &str,
    request: Bytes,
) -> impl Future<Output = Result<Bytes, multiraft::node::Cause>> + Send {
    <It as multiraft::custom::Transport>::send(it, to, address, request)
}
impl<It: multiraft::custom::Transport> multiraft::custom::Transport for Own<It>
where
    Self: Send + Sync + 'static,
{
    fn send(
        &self,
        _: raft_core::NodeId,
        _: &str,
        _: Bytes,
    ) -> impl Future<Output = Result<Bytes, multiraft::node::Cause>> + Send {
        async { unreachable!() }
    }
}
fn variants_disk_history_mismatch(it: multiraft::disk_history::Mismatch) {
    match it {
        multiraft::disk_history::Mismatch::Superseded { newer, older } => {
            let _: u64 = newer;
            let _: u64 = older;
        }
        multiraft::disk_history::Mismatch::RolledBack(f0) => {
            let _: String = f0;
        }
        _ => {}
    }
}
fn traits_disk_history_mismatch()
where
    multiraft::disk_history::Mismatch:
        Send + Sync + Clone + Debug + PartialEq + Eq + Display + std::error::Error,
{
}
const _: u64 = multiraft::disk_history::NOT_TOLD;
const _: usize = multiraft::disk_history::STARTS_MAX;
fn fields_disk_history_start(it: multiraft::disk_history::Start) -> multiraft::disk_history::Start {
    let multiraft::disk_history::Start {
        incarnation,
        process,
        record,
    } = it;
    let incarnation: u64 = incarnation;
    let process: u64 = process;
    let record: u64 = record;
    multiraft::disk_history::Start {
        incarnation,
        process,
        record,
    }
}
fn disk_history_start_may_follow(
    it: &multiraft::disk_history::Start,
    previous: &multiraft::disk_history::Start,
) -> bool {
    multiraft::disk_history::Start::may_follow(it, previous)
}
fn traits_disk_history_start()
where
    multiraft::disk_history::Start: Send
        + Sync
        + serde::ser::Serialize
        + for<'de> serde::de::Deserialize<'de>
        + Clone
        + Copy
        + Debug
        + PartialEq
        + Eq,
{
}
fn call_disk_history_compare(
    seen: &[multiraft::disk_history::Start],
    newest: u64,
    heard: u64,
    told: &[multiraft::disk_history::Start],
) -> Result<(), multiraft::disk_history::Mismatch> {
    multiraft::disk_history::compare(seen, newest, heard, told)
}
fn host_homes_relocate(
    it: &multiraft::host::Homes,
    relocation: multiraft::Relocation,
    from: &multiraft::InboxSender,
    to: &multiraft::InboxSender,
) {
    multiraft::host::Homes::relocate(it, relocation, from, to)
}
fn host_host_intake(it: &multiraft::host::Host) -> &multiraft::host::Intake {
    multiraft::host::Host::intake(it)
}
fn dyn_host_observer(_: &dyn multiraft::host::Observer) {}
fn traits_host_worker_parts<S, M>()
where
    S: Send,
    M: Send,
{
    fn has<S, M, It: Send>()
    where
        S: Send,
        M: Send,
    {
    }
    has::<S, M, multiraft::host::WorkerParts<S, M>>();
}
fn traits_host_worker_parts_2<S, M>()
where
    S: Sync,
    M: Sync,
{
    fn has<S, M, It: Sync>()
    where
        S: Sync,
        M: Sync,
    {
    }
    has::<S, M, multiraft::host::WorkerParts<S, M>>();
}
fn traits_host_worker_parts_3<S: Debug, M: Debug>() {
    fn has<S: Debug, M: Debug, It: Debug>() {}
    has::<S, M, multiraft::host::WorkerParts<S, M>>();
}
const _: Duration = multiraft::limits::APPLY_TIME_SOFT;
const _: u8 = multiraft::limits::LOAD_ROUNDS_MAX;
const _: u64 = multiraft::limits::UNAPPLIED_BYTES_MAX;
fn traits_node_adapter<M>()
where
    M: Send,
{
    fn has<M, It: Send>()
    where
        M: Send,
    {
    }
    has::<M, multiraft::node::Adapter<M>>();
}
fn traits_node_adapter_2<M: multiraft::node::Machine>() {
    fn has<M: multiraft::node::Machine, It: multiraft::StateMachine>() {}
    has::<M, multiraft::node::Adapter<M>>();
}
fn traits_node_adapter_3<M>() {
    fn has<M, It: Debug>() {}
    has::<M, multiraft::node::Adapter<M>>();
}
fn traits_node_batch_future<M>() {
    fn has<M, It: Send + Sync + Debug>() {}
    has::<M, multiraft::node::BatchFuture<M>>();
}
fn traits_node_batch_future_2<M: multiraft::node::Machine>() {
    fn has<
        M: multiraft::node::Machine,
        It: Future<Output = Vec<Result<M::Answer, multiraft::node::Error>>>,
    >() {
    }
    has::<M, multiraft::node::BatchFuture<M>>();
}
fn node_builder_stop_on_fatal_error<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    it: multiraft::node::Builder<S, N, M>,
) -> multiraft::node::Builder<S, N, M> {
    <multiraft::node::Builder<S, N, M>>::stop_on_fatal_error(it)
}
fn node_builder_database<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    it: multiraft::node::Builder<S, N, M>,
    database: impl multiraft::node::Database,
    directory: impl Into<std::path::PathBuf>,
) -> multiraft::node::Builder<S, N, M> {
    <multiraft::node::Builder<S, N, M>>::database(it, database, directory)
}
fn traits_node_builder<S, N, M>()
where
    S: Send,
    N: Send,
{
    fn has<S, N, M, It: Send>()
    where
        S: Send,
        N: Send,
    {
    }
    has::<S, N, M, multiraft::node::Builder<S, N, M>>();
}
fn traits_node_builder_2<S, N, M>()
where
    S: Sync,
    N: Sync,
{
    fn has<S, N, M, It: Sync>()
    where
        S: Sync,
        N: Sync,
    {
    }
    has::<S, N, M, multiraft::node::Builder<S, N, M>>();
}
fn traits_node_builder_3<S, N, M>() {
    fn has<S, N, M, It: Debug>() {}
    has::<S, N, M, multiraft::node::Builder<S, N, M>>();
}
fn node_context_fail(it: &multiraft::node::Context<'_>, why: impl Display) -> ! {
    <multiraft::node::Context<'_>>::fail(it, why)
}
fn traits_node_context<'a>() {
    fn has<'a, It: Send>() {}
    has::<multiraft::node::Context<'a>>();
}
fn traits_node_context_2() {
    fn has<It: Debug>() {}
    has::<multiraft::node::Context<'static>>();
}
fn node_database_applied<It: multiraft::node::Database>(
    it: &It,
    group: multiraft::GroupId,
) -> Result<u64, multiraft::node::Cause> {
    <It as multiraft::node::Database>::applied(it, group)
}
fn node_database_sync<It: multiraft::node::Database>(
    it: &It,
    group: multiraft::GroupId,
) -> Result<(), multiraft::node::Cause> {
    <It as multiraft::node::Database>::sync(it, group)
}
fn node_database_export<It: multiraft::node::Database>(
    it: &It,
    group: multiraft::GroupId,
    to: &std::path::Path,
) -> Result<(), multiraft::node::Cause> {
    <It as multiraft::node::Database>::export(it, group, to)
}
fn node_database_import<It: multiraft::node::Database>(
    it: &It,
    group: multiraft::GroupId,
    from: &std::path::Path,
) -> Result<(), multiraft::node::Cause> {
    <It as multiraft::node::Database>::import(it, group, from)
}
fn node_database_delete<It: multiraft::node::Database>(
    it: &It,
    group: multiraft::GroupId,
) -> Result<(), multiraft::node::Cause> {
    <It as multiraft::node::Database>::delete(it, group)
}
fn dyn_node_database(_: &dyn multiraft::node::Database) {}
impl<It: multiraft::node::Database> multiraft::node::Database for Own<It>
where
    Self: Send + Sync + 'static,
{
    fn applied(&self, _: multiraft::GroupId) -> Result<u64, multiraft::node::Cause> {
        unreachable!()
    }
    fn sync(&self, _: multiraft::GroupId) -> Result<(), multiraft::node::Cause> {
        unreachable!()
    }
    fn export(&self, _: multiraft::GroupId, _: &std::path::Path) -> Result<(), multiraft::node::Cause> {
        unreachable!()
    }
    fn import(&self, _: multiraft::GroupId, _: &std::path::Path) -> Result<(), multiraft::node::Cause> {
        unreachable!()
    }
    fn delete(&self, _: multiraft::GroupId) -> Result<(), multiraft::node::Cause> {
        unreachable!()
    }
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
        multiraft::node::Error::SessionFailed(f0) => {
            let _: String = f0;
        }
        multiraft::node::Error::File(f0) => {
            let _: String = f0;
        }
        _ => {}
    }
}
fn traits_node_error()
where
    multiraft::node::Error: for<'de> serde::de::Deserialize<'de>,
{
}
fn node_export_writer_create(
    path: impl AsRef<std::path::Path>,
    machine: &impl multiraft::node::Machine,
    index: u64,
) -> std::io::Result<multiraft::node::ExportWriter> {
    multiraft::node::ExportWriter::create(path, machine, index)
}
fn node_export_writer_put(
    it: &mut multiraft::node::ExportWriter,
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
) -> std::io::Result<()> {
    multiraft::node::ExportWriter::put(it, key, value)
}
fn node_export_writer_finish(it: multiraft::node::ExportWriter) -> std::io::Result<()> {
    multiraft::node::ExportWriter::finish(it)
}
fn traits_node_export_writer()
where
    multiraft::node::ExportWriter: Send + Sync + Debug,
{
}
fn fields_node_fatal_error(it: multiraft::node::FatalError) {
    let multiraft::node::FatalError { kind, message, .. } = it;
    let _: multiraft::node::FatalKind = kind;
    let _: String = message;
}
fn node_fatal_error_new(
    kind: multiraft::node::FatalKind,
    message: impl Into<String>,
) -> multiraft::node::FatalError {
    multiraft::node::FatalError::new(kind, message)
}
fn node_fatal_error_from_panic(payload: &(dyn std::any::Any + Send)) -> multiraft::node::FatalError {
    multiraft::node::FatalError::from_panic(payload)
}
fn traits_node_fatal_error()
where
    multiraft::node::FatalError: Send + Sync + Clone + Debug + PartialEq + Eq + Display + std::error::Error,
{
}
fn variants_node_fatal_kind(it: multiraft::node::FatalKind) {
    match it {
        multiraft::node::FatalKind::Disk => {}
        multiraft::node::FatalKind::Corrupt => {}
        multiraft::node::FatalKind::Machine => {}
        multiraft::node::FatalKind::Panic => {}
        _ => {}
    }
}
fn traits_node_fatal_kind()
where
    multiraft::node::FatalKind: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_node_forced(it: multiraft::node::Forced) {
    let multiraft::node::Forced {
        node,
        last,
        committed,
        ..
    } = it;
    let _: raft_core::NodeId = node;
    let _: u64 = last;
    let _: u64 = committed;
}
fn traits_node_forced()
where
    multiraft::node::Forced: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn traits_node_members()
where
    multiraft::node::Members: for<'de> serde::de::Deserialize<'de>,
{
}
fn node_node_fatal_error<M: multiraft::node::Machine>(
    it: &multiraft::node::Node<M>,
) -> Option<multiraft::node::FatalError> {
    <multiraft::node::Node<M>>::fatal_error(it)
}
fn traits_node_node<M>() {
    fn has<M, It: Send + Sync + Debug>() {}
    has::<M, multiraft::node::Node<M>>();
}
fn node_raft_session<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
) -> multiraft::node::Session<M> {
    <multiraft::node::Raft<M>>::session(it)
}
async fn node_raft_set_voters<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    voters: impl IntoIterator<Item = raft_core::NodeId>,
    removed: multiraft::node::Removed,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::set_voters(it, voters, removed).await
}
async fn node_raft_export<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    path: impl AsRef<std::path::Path>,
) -> Result<u64, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::export(it, path).await
}
async fn node_raft_export_local<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    path: impl AsRef<std::path::Path>,
) -> Result<u64, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::export_local(it, path).await
}
async fn node_raft_found_from<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    founders: impl IntoIterator<Item = raft_core::NodeId>,
    path: impl AsRef<std::path::Path>,
) -> Result<(), multiraft::node::Error> {
    <multiraft::node::Raft<M>>::found_from(it, founders, path).await
}
async fn node_raft_force_remove<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    lost: impl IntoIterator<Item = raft_core::NodeId>,
) -> Result<Option<multiraft::node::Forced>, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::force_remove(it, lost).await
}
fn traits_node_raft<M>() {
    fn has<M, It: Send + Sync + Clone + Debug>() {}
    has::<M, multiraft::node::Raft<M>>();
}
fn variants_node_removed(it: multiraft::node::Removed) {
    match it {
        multiraft::node::Removed::Leave => {}
        multiraft::node::Removed::BecomeLearners => {}
        _ => {}
    }
}
fn traits_node_removed()
where
    multiraft::node::Removed: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn node_session_write<M: multiraft::node::Machine>(
    it: &multiraft::node::Session<M>,
    command: M::Command,
) -> impl Future<Output = Result<M::Answer, multiraft::node::Error>> + Send + use<M> {
    <multiraft::node::Session<M>>::write(it, command)
}
fn node_session_write_batch<M: multiraft::node::Machine, I: IntoIterator<Item = M::Command>>(
    it: &multiraft::node::Session<M>,
    commands: I,
) -> multiraft::node::BatchFuture<M> {
    <multiraft::node::Session<M>>::write_batch::<I>(it, commands)
}
fn traits_node_session<M>() {
    fn has<M, It: Send + Sync + Debug>() {}
    has::<M, multiraft::node::Session<M>>();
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
        multiraft::node::StartError::Fatal(f0) => {
            let _: multiraft::node::FatalError = f0;
        }
        _ => {}
    }
}
fn dyn_parts_arrivals(_: &dyn multiraft::parts::Arrivals) {}
fn parts_fatal_handler_new(
    stop: impl Fn(multiraft::node::FatalError) + Send + Sync + 'static,
) -> multiraft::parts::FatalHandler {
    multiraft::parts::FatalHandler::new(stop)
}
fn parts_fatal_handler_report(it: &multiraft::parts::FatalHandler, error: multiraft::node::FatalError) {
    multiraft::parts::FatalHandler::report(it, error)
}
fn parts_fatal_handler_fail(it: &multiraft::parts::FatalHandler, error: multiraft::node::FatalError) -> ! {
    multiraft::parts::FatalHandler::fail(it, error)
}
fn traits_parts_fatal_handler()
where
    multiraft::parts::FatalHandler: Send + Sync + Clone + Default + Debug,
{
}
fn dyn_parts_network(_: &dyn multiraft::parts::Network) {}
fn dyn_parts_open_network(_: &dyn multiraft::parts::OpenNetwork) {}
fn parts_open_storage_last_record<It: multiraft::parts::OpenStorage>(it: &It) -> u64 {
    <It as multiraft::parts::OpenStorage>::last_record(it)
}
fn dyn_parts_open_storage(_: &dyn multiraft::parts::OpenStorage) {}
fn traits_parts_opened<L>()
where
    L: Send,
{
    fn has<L, It: Send>()
    where
        L: Send,
    {
    }
    has::<L, multiraft::parts::Opened<L>>();
}
fn parts_owner_new(cluster: [u8; 16], node: raft_core::NodeId, workers: usize) -> multiraft::parts::Owner {
    multiraft::parts::Owner::new(cluster, node, workers)
}
fn dyn_parts_rows(_: &dyn multiraft::parts::Rows) {}
fn parts_storage_on_fatal<It: multiraft::parts::Storage>(
    it: &mut It,
    handler: multiraft::parts::FatalHandler,
) {
    <It as multiraft::parts::Storage>::on_fatal(it, handler)
}
fn variants_testing_crash(it: multiraft::testing::Crash) {
    match it {
        multiraft::testing::Crash::BeforeWrite => {}
        multiraft::testing::Crash::AfterWrite => {}
        _ => {}
    }
}
fn traits_testing_crash()
where
    multiraft::testing::Crash: Send + Sync + Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord,
{
}
fn testing_mem_link_network(it: &multiraft::testing::MemLink) -> &multiraft::testing::MemNetwork {
    multiraft::testing::MemLink::network(it)
}
fn testing_mem_store_new() -> multiraft::testing::MemStore {
    multiraft::testing::MemStore::new()
}
fn testing_mem_store_fail(it: &multiraft::testing::MemStore) {
    multiraft::testing::MemStore::fail(it)
}
fn testing_mem_store_crash_after(
    it: &multiraft::testing::MemStore,
    writes: u64,
    crash: multiraft::testing::Crash,
) {
    multiraft::testing::MemStore::crash_after(it, writes, crash)
}
fn testing_mem_store_recover(it: &multiraft::testing::MemStore) {
    multiraft::testing::MemStore::recover(it)
}
fn testing_mem_store_writes(it: &multiraft::testing::MemStore) -> u64 {
    multiraft::testing::MemStore::writes(it)
}
fn testing_mem_store_pairs(it: &multiraft::testing::MemStore) -> Vec<multiraft::custom::Pair> {
    multiraft::testing::MemStore::pairs(it)
}
fn traits_testing_mem_store()
where
    multiraft::testing::MemStore: Send + Sync + Clone + Default + multiraft::custom::Store + Debug,
{
}
fn testing_mem_transport_new() -> multiraft::testing::MemTransport {
    multiraft::testing::MemTransport::new()
}
fn testing_mem_transport_network(
    it: &multiraft::testing::MemTransport,
    node: raft_core::NodeId,
) -> multiraft::custom::CustomNetwork {
    multiraft::testing::MemTransport::network(it, node)
}
fn testing_mem_transport_serve(
    it: &multiraft::testing::MemTransport,
    address: impl Into<String>,
    endpoint: multiraft::custom::Endpoint,
) {
    multiraft::testing::MemTransport::serve(it, address, endpoint)
}
fn testing_mem_transport_cut(
    it: &multiraft::testing::MemTransport,
    from: raft_core::NodeId,
    to: raft_core::NodeId,
) {
    multiraft::testing::MemTransport::cut(it, from, to)
}
fn testing_mem_transport_heal(it: &multiraft::testing::MemTransport) {
    multiraft::testing::MemTransport::heal(it)
}
fn testing_mem_transport_set_faults(
    it: &multiraft::testing::MemTransport,
    faults: multiraft::testing::TransportFaults,
) {
    multiraft::testing::MemTransport::set_faults(it, faults)
}
fn testing_mem_transport_faults_injected(it: &multiraft::testing::MemTransport) -> u64 {
    multiraft::testing::MemTransport::faults_injected(it)
}
fn traits_testing_mem_transport()
where
    multiraft::testing::MemTransport: Send + Sync + Clone + Debug + Default + multiraft::custom::Transport,
{
}
fn testing_network_harness_ends<It: multiraft::testing::NetworkHarness>(
    it: &It,
) -> [(raft_core::NodeId, &It::Network); 2] {
    <It as multiraft::testing::NetworkHarness>::ends(it)
}
fn traits_testing_simulation<M>() {
    fn has<M, It: Debug>() {}
    has::<M, multiraft::testing::Simulation<M>>();
}
fn testing_storage_harness_supports_splits<It: multiraft::testing::StorageHarness>(it: &It) -> bool {
    <It as multiraft::testing::StorageHarness>::supports_splits(it)
}
fn fields_testing_transport_faults(it: multiraft::testing::TransportFaults) {
    let multiraft::testing::TransportFaults {
        loss,
        hang,
        duplication,
        delay,
        ..
    } = it;
    let _: f64 = loss;
    let _: f64 = hang;
    let _: f64 = duplication;
    let _: Duration = delay;
}
fn traits_testing_transport_faults()
where
    multiraft::testing::TransportFaults: Send + Sync + Clone + Copy + Debug + Default + PartialEq,
{
}
fn call_testing_links_suite<N: multiraft::parts::Network>(network: impl FnMut(raft_core::NodeId) -> N) {
    multiraft::testing::links_suite::<N>(network)
}
fn call_testing_store_suite<S: multiraft::custom::Store>(open: impl Fn(u64) -> S) {
    multiraft::testing::store_suite::<S>(open)
}
fn call_testing_transport_suite(start: impl FnMut(raft_core::NodeId) -> multiraft::custom::CustomNetwork) {
    multiraft::testing::transport_suite(start)
}
