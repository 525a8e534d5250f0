//! The public items that `multiraft` added or extended at f5ec6cca. See `mod.rs`.

use super::*;

use multiraft::custom::Bytes as _;
use multiraft::node::Batch as _;
use multiraft::{Lease as _, TransferPhase as _, TransferStatus as _};

const _: multiraft::GroupId = multiraft::GroupId::NODE_LEASES;
fn incoming_group(it: &multiraft::Incoming) -> multiraft::GroupId {
    multiraft::Incoming::group(it)
}
fn incoming_is_resumed(it: &multiraft::Incoming) -> bool {
    multiraft::Incoming::is_resumed(it)
}
fn neighbours_with_node_leases(
    it: multiraft::Neighbours,
    now: raft_core::Instant,
    options: &raft_core::Options,
) -> multiraft::Neighbours {
    multiraft::Neighbours::with_node_leases(it, now, options)
}
fn state_machine_try_apply<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    entries: &[raft_core::Entry],
    answers: &mut Vec<Bytes>,
) {
    <It as multiraft::StateMachine>::try_apply(it, group, entries, answers)
}
fn state_machine_set_lease<It: multiraft::StateMachine>(
    it: &mut It,
    group: multiraft::GroupId,
    lease: Option<raft_core::Lease>,
) {
    <It as multiraft::StateMachine>::set_lease(it, group, lease)
}
fn variants_transfer_phase(it: multiraft::TransferPhase) {
    match it {
        multiraft::TransferPhase::Sending => {}
        multiraft::TransferPhase::Interrupted => {}
        multiraft::TransferPhase::CatchingUp(f0) => {
            let _: u64 = f0;
        }
        multiraft::TransferPhase::Failed => {}
        _ => {}
    }
}
fn traits_transfer_phase()
where
    multiraft::TransferPhase: Send + Sync + Clone + Copy + Debug + PartialEq + Eq,
{
}
fn fields_transfer_status(it: multiraft::TransferStatus) {
    let multiraft::TransferStatus {
        group,
        node,
        phase,
        bytes,
        failure,
        ..
    } = it;
    let _: multiraft::GroupId = group;
    let _: raft_core::NodeId = node;
    let _: multiraft::TransferPhase = phase;
    let _: u64 = bytes;
    let _: Option<String> = failure;
}
fn traits_transfer_status()
where
    multiraft::TransferStatus: Send + Sync + Clone + Debug + PartialEq + Eq,
{
}
fn worker_lease<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
    group: multiraft::GroupId,
) -> Option<&raft_core::Lease> {
    <multiraft::Worker<S, N, M>>::lease(it, group)
}
fn worker_pledge_end<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
    group: multiraft::GroupId,
) -> Option<raft_core::Instant> {
    <multiraft::Worker<S, N, M>>::pledge_end(it, group)
}
fn worker_take_transfers<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &mut multiraft::Worker<S, N, M>,
) -> Option<Vec<multiraft::TransferStatus>> {
    <multiraft::Worker<S, N, M>>::take_transfers(it)
}
fn worker_changed<S: multiraft::RaftStorage, N: multiraft::RaftNetwork, M: multiraft::StateMachine>(
    it: &multiraft::Worker<S, N, M>,
) -> impl Iterator<Item = multiraft::GroupId> + '_ {
    <multiraft::Worker<S, N, M>>::changed(it)
}
fn host_intake_with_node_leases(it: multiraft::host::Intake) -> multiraft::host::Intake {
    multiraft::host::Intake::with_node_leases(it)
}
fn host_intake_deferring_sink(
    it: &multiraft::host::Intake,
    worker: usize,
) -> Arc<dyn multiraft::CompletionSink> {
    multiraft::host::Intake::deferring_sink(it, worker)
}
fn host_observer_on_transfers<It: multiraft::host::Observer>(
    it: &It,
    worker: usize,
    transfers: Vec<multiraft::TransferStatus>,
) {
    <It as multiraft::host::Observer>::on_transfers(it, worker, transfers)
}
fn node_batch_apply_each<M: multiraft::node::Machine>(
    it: &mut multiraft::node::Batch<'_, M>,
    apply: impl FnMut(M::Command, &mut multiraft::node::Context<'_>) -> M::Answer,
) {
    <multiraft::node::Batch<'_, M>>::apply_each(it, apply)
}
fn node_batch_context<'a, M: multiraft::node::Machine>(
    it: &'a mut multiraft::node::Batch<'_, M>,
) -> multiraft::node::Context<'a> {
    <multiraft::node::Batch<'_, M>>::context(it)
}
fn traits_node_batch<M>() {
    fn has<It: Debug>() {}
    has::<multiraft::node::Batch<'_, M>>();
}
fn node_builder_runtime<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    it: multiraft::node::Builder<S, N, M>,
    runtime: tokio::runtime::Handle,
) -> multiraft::node::Builder<S, N, M> {
    <multiraft::node::Builder<S, N, M>>::runtime(it, runtime)
}
fn node_builder_override_rejection<
    S: multiraft::parts::Storage,
    N: multiraft::parts::Network,
    M: multiraft::node::Machine,
>(
    it: multiraft::node::Builder<S, N, M>,
) -> multiraft::node::Builder<S, N, M> {
    <multiraft::node::Builder<S, N, M>>::override_rejection(it)
}
fn node_machine_apply_batch<It: multiraft::node::Machine>(
    it: &mut It,
    batch: &mut multiraft::node::Batch<'_, It>,
) {
    <It as multiraft::node::Machine>::apply_batch(it, batch)
}
async fn node_raft_read_local<M: multiraft::node::Machine>(
    it: &multiraft::node::Raft<M>,
    query: M::Query,
) -> Result<M::Found, multiraft::node::Error> {
    <multiraft::node::Raft<M>>::read_local(it, query).await
}
