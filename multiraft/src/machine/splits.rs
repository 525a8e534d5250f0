//! The parts of a state machine that split groups, and move the new groups to other workers.

use super::StateMachine;
use crate::types::{EntryId, GroupId, Index, Membership, Term};
use bytes::Bytes;
use std::any::Any;

/// A new group that an entry has split off another group. On every node, its log starts after
/// [`SplitChild::BASE`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitChild {
    /// The ID of the new group, which must never have been used before.
    pub group: GroupId,
    /// The members of the new group. They are new replicas on the same nodes and in the same roles as the
    /// parent's.
    pub membership: Membership,
    /// The application's description of the new group, such as its range descriptor. This crate does not
    /// interpret it.
    pub descriptor: Bytes,
    /// The index of the split entry in the parent's log.
    pub at: Index,
}

impl SplitChild {
    /// The position after which a child's log starts. It is above zero so that an uninitialized replica
    /// cannot be mistaken for one that has the initial state, and is sent a snapshot.
    pub const BASE: EntryId = EntryId {
        term: Term(1),
        index: Index(1),
    };
}

/// One group's state on its way from [`Relocations::release`] to [`Relocations::adopt`].
pub type ReleasedState = Box<dyn Any + Send + Sync>;

/// A state machine whose groups own spans of keys, and can split.
pub trait Splits: StateMachine {
    /// Returns the groups that the last batch of entries split off its group. Called after `try_apply` and `apply`
    /// have applied a batch or a part of one.
    ///
    /// The worker opens these groups next, with the state that the split gave them. A replay of the log must
    /// return them again, because their state may exist only through that replay.
    fn split_off(&mut self) -> Vec<SplitChild> {
        Vec::new()
    }

    /// Returns `true` if applying `command` may split its group. A machine that implements
    /// [`split_off`](Self::split_off) must implement this, too. Otherwise a change of the membership can
    /// remove all voters of a group before they have applied a split, and the new group then never elects a
    /// leader.
    fn may_split(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Discards the state that the last `apply` made for `child`, a group that [`split_off`](Self::split_off)
    /// returned and that the worker does not open. That happens if this node's replica of `child` already has
    /// a state, is installing a snapshot, or was removed. A state that `child` had before the split must
    /// stay. Called in the turn of that `apply`, before any `freeze`.
    fn discard_child(&mut self, child: GroupId) {
        let _ = child;
    }

    /// Returns `true` if this worker may write a tombstone for `group`. Called when a peer reports that this
    /// node's replica was removed, and this worker does not host it.
    ///
    /// Must return `false` if another worker hosts the replica, or if a split on another worker is creating
    /// it. After `true` is returned, no other worker may create the replica until [`forget`](StateMachine::forget) is
    /// called.
    fn may_write_tombstone(&self, group: GroupId) -> bool {
        let _ = group;
        true
    }

    /// Returns `true` if no key in `descriptor` belongs to another group on this node, including
    /// uninitialized ones. Called when a snapshot of `group` with that descriptor is offered, and again for
    /// each retry.
    fn fits(&self, group: GroupId, descriptor: &Bytes) -> bool {
        let _ = (group, descriptor);
        true
    }

    /// Reserves the keys in `descriptor` for `group` if they still [fit](Self::fits), and returns `true` in
    /// that case. Called when a snapshot has been staged. After `true` is returned, the snapshot is always
    /// installed.
    fn claim(&mut self, group: GroupId, descriptor: &Bytes) -> bool {
        self.fits(group, descriptor)
    }
}

/// A state machine whose groups can move between workers while they run.
///
/// The child of a split then moves to its default worker. The storage must implement
/// [`may_relocate`](crate::RaftStorage::may_relocate).
pub trait Relocations: StateMachine {
    /// Removes `group` from this worker, and returns everything that the machine holds for it in memory,
    /// including the writes since the last [`freeze`](StateMachine::freeze). Must not block.
    fn release(&mut self, group: GroupId) -> ReleasedState;

    /// Continues `group` with the `state` that another worker's machine has [released](Self::release). The
    /// next [`freeze`](StateMachine::freeze) must include its writes. Must not block.
    fn adopt(&mut self, group: GroupId, state: ReleasedState);
}
