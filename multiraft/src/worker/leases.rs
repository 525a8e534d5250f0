//! Reports to the state machine when other threads may read a group's state ([`LeasedReads::set_lease`]).
//!
//! The worker reviews a group's lease twice in each visit:
//!
//! 1. After the replica has handled the turn's events, and before any of its output is sent or applied. A
//!    lease is therefore withdrawn before another node can learn of a transfer, a vote or a new commit index,
//!    and before the state changes.
//! 2. After the committed entries are applied, and before their proposals are answered. A client that reads
//!    after its own write therefore finds the lease again.
//!
//! A group also loses its lease when it leaves the worker, because it is removed, quarantined or relocated.
//!
//! The group keeps a withdrawn lease and updates it in place, so steady writes change no reference count.
//!
//! Just before the first review, the worker publishes the replica's term ([`Terms`]).

use crate::group::Group;
#[cfg(doc)]
use crate::machine::LeasedReads;
use crate::machine::StateMachine;
use crate::terms::Terms;
use crate::types::{Entry, GroupId, Payload};
use raft_core::{LogWrite, Ready};

/// Publishes the term and the voters of `group` if its output `ready` shows a change. Nothing of `ready` may have left the
/// worker, because a vote would then count while other threads still see the earlier term.
pub(super) fn review_term(terms: &Terms, id: GroupId, group: &mut Group, ready: &Ready) {
    let is_new = !group.note_term_published();
    let is_membership = |entry: &Entry| matches!(entry.payload, Payload::Membership(_));
    let is_change = |write: &LogWrite| {
        write.hard_state.is_some() || group.replica().is_leader() && write.entries.iter().any(is_membership)
    };
    if is_new || ready.leadership.is_some() || ready.write.as_ref().is_some_and(is_change) {
        terms.publish(id, &group.replica().status());
    }
}

/// Reports the lease of `group` if it has changed. A worker that has stopped has no leases.
pub(super) fn review(machine: &mut impl StateMachine, id: GroupId, group: &mut Group, is_stopped: bool) {
    if is_stopped || !group.replica().is_leader() {
        return withdraw(machine, id, group);
    }
    let Some(machine) = machine.leased_reads() else {
        return;
    };
    let mut reported = group.lease.take().unwrap_or_default();
    let has_changed = group.replica().refresh_lease(&mut reported.last);
    match has_changed.zip(reported.last.as_ref()) {
        Some((has_changed, lease)) if has_changed || !reported.is_valid => machine.renew_lease(id, lease),
        None if reported.is_valid => machine.set_lease(id, None),
        _ => {}
    }
    reported.is_valid = has_changed.is_some();
    group.lease = Some(reported);
}

/// Withdraws the lease of a group that does not lead on this worker, if it has one.
pub(super) fn withdraw(machine: &mut impl StateMachine, id: GroupId, group: &mut Group) {
    if group.lease.take().is_some_and(|reported| reported.is_valid)
        && let Some(machine) = machine.leased_reads()
    {
        machine.set_lease(id, None);
    }
}
