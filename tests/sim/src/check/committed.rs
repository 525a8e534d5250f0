//! Checks I5: a committed entry never changes on any replica. Also checks leader completeness: the leader of
//! a term holds every entry that was committed in an earlier term (Raft §5.4).

use super::{Verdict, View, require, show};
use crate::disk::LogContents;
use multiraft::{Birth, EntryId, GroupId, GroupWrite, Index, NodeId, RoleKind, Status, Term};
use std::collections::BTreeMap;

const NAME: &str = "I5 committed entries stay";
const COMPLETENESS: &str = "I5 leader completeness";

/// The committed log of each group, which all replicas must agree with.
#[derive(Debug, Default)]
pub(super) struct CommittedLogs {
    logs: BTreeMap<GroupId, Vec<CommittedEntry>>,
    /// The index up to which each replica's commits were compared since it last started.
    known: BTreeMap<(NodeId, GroupId), Index>,
}

/// One committed entry.
#[derive(Clone, Copy, Debug)]
struct CommittedEntry {
    id: EntryId,
    /// The term in which the entry was committed. A leader commits only through an entry of its own term.
    in_term: Term,
}

fn at(index: Index) -> usize {
    usize::try_from(index.0).expect("a short run")
}

impl CommittedLogs {
    /// If a split created the group, records the group's base entry as the first entry of its committed log.
    pub(super) fn on_created(&mut self, birth: &Birth) {
        if birth.split.is_some() {
            let begun = CommittedEntry {
                id: birth.base,
                in_term: birth.base.term,
            };
            self.logs.entry(birth.group).or_insert_with(|| vec![begun]);
        }
    }

    /// Compares the entries that the replica newly considers committed. Returns the last of them if no
    /// replica had committed it before.
    pub(super) fn on_status(
        &mut self,
        view: &View,
        node: NodeId,
        group: GroupId,
        status: &Status,
    ) -> Result<Option<EntryId>, super::Violation> {
        let known = self.known.entry((node, group)).or_default();
        if status.commit <= *known {
            return Ok(None);
        }
        let agreed = self.logs.entry(group).or_default();
        let held: Vec<(Index, LogContents)> = view
            .accepted(node, group, |log| {
                let indexes = (known.0 + 1..=status.commit.0).map(Index);
                indexes.map(|index| (index, log.held(index))).collect()
            })
            .unwrap_or_default();
        *known = status.commit;
        let before = agreed.len();
        for (index, held) in held {
            compare(agreed, node, group, index, held)?;
        }
        let top = agreed.last().map_or(EntryId::ZERO, |entry| entry.id);
        // A leader commits through an entry of its own term (I7). If the leader stepped down in the same
        // turn, the checker first sees the commit on a replica that does not lead. That replica's term is at
        // least as high as the leader's.
        let in_term = if status.role == RoleKind::Leader {
            top.term
        } else {
            status.hard_state.term
        };
        agreed[before..]
            .iter_mut()
            .for_each(|entry| entry.in_term = in_term);
        Ok((agreed.len() > before).then_some(top))
    }

    /// Checks that a write replaces no entry that the replica knows to be committed.
    pub(super) fn on_written(&mut self, node: NodeId, write: &GroupWrite) -> Verdict {
        let known = self.known.get(&(node, write.group)).copied().unwrap_or_default();
        let Some(agreed) = self.logs.get(&write.group) else {
            return Ok(());
        };
        for entry in write.entries.iter().take_while(|entry| entry.id.index <= known) {
            let committed = agreed[at(entry.id.index) - 1].id;
            require(committed == entry.id, NAME, || {
                format!(
                    "{node} {}: writes {} over the committed {committed}",
                    write.group, entry.id
                )
            })?;
        }
        Ok(())
    }

    /// Checks that a snapshot that replaces a log ends at a committed entry.
    pub(super) fn on_install(&mut self, node: NodeId, group: GroupId, snapshot: EntryId) -> Verdict {
        let agreed = self.logs.get(&group).map_or(&[][..], Vec::as_slice);
        let committed = agreed.get(at(snapshot.index) - 1).map(|entry| entry.id);
        require(committed == Some(snapshot), NAME, || {
            format!("{node} {group}: installs {snapshot} where {committed:?} is committed")
        })
    }

    /// Checks that a new leader's log holds everything that earlier terms committed.
    pub(super) fn on_elected(&self, view: &View, node: NodeId, group: GroupId, status: &Status) -> Verdict {
        let term = status.hard_state.term;
        let Some(agreed) = self.logs.get(&group) else {
            return Ok(());
        };
        let missing = view.accepted(node, group, |log| {
            let lacks = |entry: &&CommittedEntry| match log.held(entry.id.index) {
                LogContents::Truncated => false,
                LogContents::Entry(id) => id != entry.id,
                LogContents::Absent => true,
            };
            agreed
                .iter()
                .rev()
                .filter(|entry| entry.in_term < term)
                .find(lacks)
                .copied()
        });
        let missing = missing.flatten();
        require(missing.is_none(), COMPLETENESS, || {
            format!("{group}: {} leads term {term} and lacks {missing:?}", status.id)
        })
    }

    pub(super) fn on_destroyed(&mut self, node: NodeId, group: GroupId) {
        self.known.remove(&(node, group));
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.known.retain(|(other, _), _| *other != node);
    }
}

fn compare(
    agreed: &mut Vec<CommittedEntry>,
    node: NodeId,
    group: GroupId,
    index: Index,
    held: LogContents,
) -> Verdict {
    let expected = agreed.get(at(index) - 1).map(|entry| entry.id);
    match (held, expected) {
        (LogContents::Truncated, Some(_)) => Ok(()),
        (LogContents::Entry(id), None) if at(index) == agreed.len() + 1 => {
            agreed.push(CommittedEntry { id, in_term: id.term });
            Ok(())
        }
        (LogContents::Entry(id), Some(expected)) if id == expected => Ok(()),
        (held, expected) => require(false, NAME, || {
            let held = show(Some(held));
            let expected = expected.map(LogContents::Entry);
            format!(
                "{node} {group}: takes {held} at {index} as committed, elsewhere it is {}",
                show(expected)
            )
        }),
    }
}
