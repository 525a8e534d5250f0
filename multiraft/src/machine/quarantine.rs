//! The part of a state machine that remembers quarantined replicas.

#[cfg(doc)]
use super::StateMachine;
use crate::types::{EntryId, GroupId};

/// A state machine that keeps a replica quarantined across restarts, once the host has ordered
/// [`Control::Bar`](crate::Control::Bar).
pub trait Quarantine {
    /// Quarantines the local replica of `group`, which stops all activity. The machine must record this in
    /// the group's state, so that it survives a restart. `applied` is the last entry that the state reflects.
    fn bar(&mut self, group: GroupId, applied: EntryId);

    /// Returns `true` if the group's state records that its local replica is quarantined. Called after every
    /// [`open`](StateMachine::open).
    fn is_barred(&self, group: GroupId) -> bool;
}
