//! Checks state machine safety: all replicas apply the same command at each index, once and in order, and
//! have the same state afterwards (Raft §5.4.3). A restart continues from a state that some entry produced.

use super::{Verdict, require};
use crate::machine::{AppliedEntry, Command, State};
use multiraft::{EntryId, GroupId, Index, NodeId, SplitChild};
use std::collections::BTreeMap;

const NAME: &str = "state machine safety";
const ONCE: &str = "a replica begins once";

/// The history of each group, which every replica must follow.
#[derive(Debug, Default)]
pub(super) struct StateMachineSafety {
    histories: BTreeMap<GroupId, Vec<Step>>,
    applied: BTreeMap<(NodeId, GroupId), Index>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Step {
    id: EntryId,
    command: Option<Command>,
    /// The checksum of the state after the entry, once a replica has reported it.
    checksum: Option<u64>,
}

impl StateMachineSafety {
    /// Returns `true` if no replica has applied this entry before.
    pub(super) fn is_first(&self, applied: &AppliedEntry) -> bool {
        applied.id.index > self.last(applied.group)
    }

    pub(super) fn on_applied(&mut self, node: NodeId, applied: &AppliedEntry) -> Verdict {
        let group = applied.group;
        let before = self
            .applied
            .insert((node, group), applied.id.index)
            .unwrap_or_default();
        require(applied.id.index == before.next(), NAME, || {
            format!("{node} {group}: applies {} after {before}", applied.id)
        })?;
        let id = applied.id;
        let command = applied.command;
        let history = self.histories.entry(group).or_default();
        let at = usize::try_from(before.0).expect("a short run");
        if at == history.len() {
            history.push(Step {
                id,
                command,
                checksum: None,
            });
        }
        let first = history.get(at).copied();
        let is_same = first.is_some_and(|first| (first.id, first.command) == (id, command));
        require(is_same, NAME, || {
            format!("{node} {group}: {applied:x?} where another replica had {first:x?}")
        })
    }

    /// Checks that a new or restarted replica starts with a state that its group has had. A new child starts
    /// with the state from its split.
    pub(super) fn on_opened(&mut self, node: NodeId, state: &State) -> Verdict {
        let group = state.group;
        let applied = state.applied;
        let before = self.applied.insert((node, group), applied.index);
        require(before.is_none(), ONCE, || {
            format!("{node} {group}: begins at {applied}, and was at {before:?} already")
        })?;
        let history = self.histories.entry(group).or_default();
        if history.is_empty() && applied == SplitChild::BASE {
            history.push(Step {
                id: applied,
                command: None,
                checksum: None,
            });
        }
        self.on_state(node, state)
    }

    /// Checks a state that was installed from a snapshot.
    pub(super) fn on_installed(&mut self, node: NodeId, state: &State) -> Verdict {
        self.applied.insert((node, state.group), state.applied.index);
        self.on_state(node, state)
    }

    /// Checks that a replica's state after an entry equals that of all other replicas after the same entry.
    pub(super) fn on_state(&mut self, node: NodeId, state: &State) -> Verdict {
        let Some(at) = state.applied.index.0.checked_sub(1) else {
            return Ok(());
        };
        let group = state.group;
        let checksum = state.checksum;
        let history = self.histories.get_mut(&group);
        let at = usize::try_from(at).expect("a short run");
        let step = history.and_then(|history| history.get_mut(at));
        let seen = step.as_ref().map(|step| **step);
        let is_same = step.is_some_and(|step| {
            step.id == state.applied && *step.checksum.get_or_insert(checksum) == checksum
        });
        require(is_same, NAME, || {
            format!(
                "{node} {group}: at {} with checksum {checksum:x}, others had {seen:x?}",
                state.applied
            )
        })
    }

    /// Forgets the applied indexes of a node that crashed.
    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.applied.retain(|(other, _), _| *other != node);
    }

    /// Forgets a destroyed replica, so that another one can start on this node.
    pub(super) fn on_destroyed(&mut self, node: NodeId, group: GroupId) {
        self.applied.remove(&(node, group));
    }

    /// Returns the last index of the group that `node` applied.
    pub(super) fn applied(&self, node: NodeId, group: GroupId) -> Index {
        self.applied.get(&(node, group)).copied().unwrap_or_default()
    }

    /// Returns the last index of the group that any node applied.
    pub(super) fn last(&self, group: GroupId) -> Index {
        Index(
            self.histories
                .get(&group)
                .map_or(0, |history| history.len() as u64),
        )
    }

    /// Returns every write that took effect.
    pub(super) fn writes(&self) -> impl Iterator<Item = Command> + '_ {
        let steps = self.histories.values().flatten();
        steps.filter_map(|step| step.command)
    }
}
