//! The part of a state machine that lets other threads read its state.

use crate::types::GroupId;
use raft_core::Lease;

/// A state machine whose applied state other threads read under the leader's lease.
pub trait LeasedReads {
    /// Receives the lease under which other threads may answer linearizable reads from the applied state of
    /// `group`, or `None` if they must stop. Called only if `Options::leases` is set, and only after a change.
    ///
    /// The worker withdraws a lease before it changes or releases the group's state, before it sends anything
    /// that lets another replica get ahead of that state, and when it stops. No read may use the lease once that
    /// call has returned. Neither an expiry nor an extension by node grants is reported, so each read must
    /// compare [`Lease::end`] with the worker's clock.
    fn set_lease(&mut self, group: GroupId, lease: Option<Lease>);

    /// Receives a lease by reference. The worker reports each new, changed or resumed lease through this method, and
    /// the default passes a clone to [`set_lease`](Self::set_lease).
    ///
    /// A leader's lease is withdrawn and resumed for each batch of entries. A machine that keeps a withdrawn lease
    /// can use [`Lease::extension_of`] to avoid the clone.
    fn renew_lease(&mut self, group: GroupId, lease: &Lease) {
        self.set_lease(group, Some(lease.clone()));
    }
}

/// The lease that a worker has last reported for a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedLease {
    /// The lease, which is kept after its withdrawal so that it can be reported again without a copy.
    pub(crate) last: Option<Lease>,
    /// Whether the lease has not been withdrawn.
    pub(crate) is_valid: bool,
}

impl ReportedLease {
    /// Returns the lease unless it was withdrawn.
    pub(crate) fn get(&self) -> Option<&Lease> {
        self.last.as_ref().filter(|_| self.is_valid)
    }
}
