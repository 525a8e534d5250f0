//! The public items that `raft-core` added or extended at 66aea52. See `mod.rs`.

use super::*;

fn traits_entries<'a>() {
    fn has<
        'a,
        It: IntoIterator<Item = &'a raft_core::Entry, IntoIter = std::slice::Iter<'a, raft_core::Entry>>,
    >() {
    }
    has::<&'a raft_core::Entries>();
}
fn traits_entry_id()
where
    raft_core::EntryId: for<'de> serde::de::Deserialize<'de>,
{
}
fn envelope_is_needless(it: &raft_core::Envelope, _settled: Option<raft_core::EntryId>) -> bool {
    raft_core::Envelope::is_needless(it, _settled)
}
fn traits_hard_state()
where
    raft_core::HardState: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_ignored()
where
    raft_core::Ignored: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_index()
where
    raft_core::Index: for<'de> serde::de::Deserialize<'de>,
{
}
fn membership_replicas(it: &raft_core::Membership) -> impl Iterator<Item = raft_core::ReplicaId> + '_ {
    raft_core::Membership::replicas(it)
}
fn traits_membership()
where
    raft_core::Membership: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_node_id()
where
    raft_core::NodeId: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_peer_status()
where
    raft_core::PeerStatus: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_read_policy()
where
    raft_core::ReadPolicy: for<'de> serde::de::Deserialize<'de>,
{
}
fn replica_defer_appends(
    it: &mut raft_core::Replica,
    peer: raft_core::ReplicaId,
    previous: raft_core::Index,
) {
    raft_core::Replica::defer_appends(it, peer, previous)
}
fn replica_resume_appends(it: &mut raft_core::Replica, peer: raft_core::ReplicaId) {
    raft_core::Replica::resume_appends(it, peer)
}
fn replica_defer_committed(it: &mut raft_core::Replica) {
    raft_core::Replica::defer_committed(it)
}
fn replica_resume_committed(it: &mut raft_core::Replica) {
    raft_core::Replica::resume_committed(it)
}
fn replica_limit_committed(it: &mut raft_core::Replica, count: std::num::NonZeroU32) {
    raft_core::Replica::limit_committed(it, count)
}
fn replica_can_spare(it: &raft_core::Replica, _peer: raft_core::ReplicaId) -> bool {
    raft_core::Replica::can_spare(it, _peer)
}
fn replica_membership(it: &raft_core::Replica) -> &raft_core::Membership {
    raft_core::Replica::membership(it)
}
fn replica_unapplied_bytes(it: &raft_core::Replica) -> u64 {
    raft_core::Replica::unapplied_bytes(it)
}
fn replica_commit_index(it: &raft_core::Replica) -> raft_core::Index {
    raft_core::Replica::commit_index(it)
}
fn replica_committed_after(
    it: &raft_core::Replica,
    after: raft_core::Index,
) -> impl Iterator<Item = &raft_core::Entry> {
    raft_core::Replica::committed_after(it, after)
}
fn replica_unapplied(it: &raft_core::Replica) -> impl Iterator<Item = &raft_core::Entry> {
    raft_core::Replica::unapplied(it)
}
fn traits_replica_id()
where
    raft_core::ReplicaId: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_role_kind()
where
    raft_core::RoleKind: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_sending()
where
    raft_core::Sending: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_status()
where
    raft_core::Status: for<'de> serde::de::Deserialize<'de>,
{
}
fn traits_term()
where
    raft_core::Term: for<'de> serde::de::Deserialize<'de>,
{
}
