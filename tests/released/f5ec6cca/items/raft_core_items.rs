//! The public items that `raft-core` added or extended at f5ec6cca. See `mod.rs`.

use super::*;

use raft_core::{Lease as _, NodePledge as _, PledgeGiver as _, PledgeHolder as _};

fn lease_until(until: raft_core::Instant) -> raft_core::Lease {
    raft_core::Lease::until(until)
}
fn lease_end(it: &raft_core::Lease) -> raft_core::Instant {
    raft_core::Lease::end(it)
}
fn traits_lease()
where
    raft_core::Lease: Send + Sync + Clone + Debug + PartialEq,
{
}
fn message_commit_report(commit: raft_core::Index, replicated: raft_core::Index) -> raft_core::Message {
    raft_core::Message::commit_report(commit, replicated)
}
fn message_is_commit_report(it: &raft_core::Message) -> bool {
    raft_core::Message::is_commit_report(it)
}
fn traits_node_pledge()
where
    raft_core::NodePledge: Send + Sync + Clone + Debug,
{
}
fn pledge_giver_new(started: raft_core::Instant, options: &raft_core::Options) -> raft_core::PledgeGiver {
    raft_core::PledgeGiver::new(started, options)
}
fn pledge_giver_give(
    it: &mut raft_core::PledgeGiver,
    now: raft_core::Instant,
    options: &raft_core::Options,
) -> Option<Duration> {
    raft_core::PledgeGiver::give(it, now, options)
}
fn pledge_giver_withdraw(it: &raft_core::PledgeGiver) {
    raft_core::PledgeGiver::withdraw(it)
}
fn pledge_giver_current(it: &raft_core::PledgeGiver) -> raft_core::NodePledge {
    raft_core::PledgeGiver::current(it)
}
fn traits_pledge_giver()
where
    raft_core::PledgeGiver: Send + Sync + Debug,
{
}
fn pledge_holder_receive(
    it: &mut raft_core::PledgeHolder,
    now: raft_core::Instant,
    asked: raft_core::Instant,
    length: Duration,
    options: &raft_core::Options,
) {
    raft_core::PledgeHolder::receive(it, now, asked, length, options)
}
fn pledge_holder_current(it: &raft_core::PledgeHolder) -> Option<raft_core::NodePledge> {
    raft_core::PledgeHolder::current(it)
}
fn traits_pledge_holder()
where
    raft_core::PledgeHolder: Send + Sync + Debug + Default,
{
}
fn replica_pledge_end(it: &raft_core::Replica) -> raft_core::Instant {
    raft_core::Replica::pledge_end(it)
}
fn replica_has_unreported_writes(it: &raft_core::Replica) -> bool {
    raft_core::Replica::has_unreported_writes(it)
}
fn replica_review_writes(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    report: impl FnMut(raft_core::NodeId, raft_core::Envelope),
) {
    raft_core::Replica::review_writes(it, now, report)
}
fn replica_applied_lease(it: &raft_core::Replica) -> Option<raft_core::Lease> {
    raft_core::Replica::applied_lease(it)
}
fn replica_step_with(
    it: &mut raft_core::Replica,
    now: raft_core::Instant,
    message: raft_core::Envelope,
    pledge: Option<raft_core::NodePledge>,
) -> Result<(), raft_core::Ignored> {
    raft_core::Replica::step_with(it, now, message, pledge)
}
fn replica_keep_log_after(it: &mut raft_core::Replica, index: Option<raft_core::Index>) {
    raft_core::Replica::keep_log_after(it, index)
}
