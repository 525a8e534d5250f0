//! What a plan changes in the log of one node. Pure. Why these entries are safe stands at the head of `recover.rs`.

use super::info::{has_state, in_force, last};
use super::plan::{Item, Plan, Survivor};
use crate::exit::{Code, Failure};
use crate::meta::limits::GRANT_IDS_MAX;
use crate::meta::{Command, NodeState};
use multiraft::{
    Entry, EntryId, GroupId, GroupWrite, HardState, Index, Life, LogBatch, Membership, NodeId, Payload,
    ReplicaId, RestoredGroup, Stamp, Term, Tombstone, WriteId,
};
use std::collections::{BTreeMap, BTreeSet};

/// The new membership is written so often, and once more for each generation that the meta group is ahead: each time, the range's generation
/// goes on by one. The replica may have missed some, and the meta group and the other nodes heed no range of an older one than they know.
const GENERATIONS: u64 = 8;

/// A replica on this node, and what becomes of it.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) group: GroupId,
    pub(super) replica: ReplicaId,
    pub(super) effect: Effect,
    /// It was done before.
    pub(super) is_done: bool,
    op: Op,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// It goes on, as the only voter. So many entries of its log were not known to be committed, and are now.
    Leads { commits: u64 },
    /// It ends at the next start: this node's replica goes on.
    Ends { survivor: NodeId },
    /// It is not here, and will not come.
    Forbidden { survivor: NodeId },
}

#[derive(Debug)]
enum Op {
    Append(Append),
    Bury(Tombstone),
}

/// Entries of a new term, in place of all from `first` on.
#[derive(Debug)]
struct Append {
    hard_state: HardState,
    first: Index,
    payloads: Vec<Payload>,
    commit: Index,
}

/// What the plan says of this node's replicas.
pub(super) fn changes(
    plan: &Plan,
    node: NodeId,
    groups: &[RestoredGroup],
    tombstones: &BTreeMap<GroupId, ReplicaId>,
) -> Result<Vec<Change>, Failure> {
    let mut changes = Vec::new();
    for Item { id, survivor, .. } in &plan.items {
        let Some(survivor) = survivor else { continue };
        let group = GroupId(*id);
        let found = groups.iter().find(|found| found.group == group);
        if survivor.node == node.0 {
            let found = found.filter(|found| found.replica.0 == survivor.replica && has_state(found));
            let found = found.ok_or_else(|| is_changed(node))?;
            changes.push(lead(found, survivor));
        } else if let Some(end) = survivor.ends.iter().find(|end| end.node == node.0) {
            let replica = ReplicaId(end.replica);
            changes.push(match found.filter(|found| has_state(found)) {
                Some(found) => end_it(found, survivor),
                None => forbid(group, replica, survivor, tombstones),
            });
        }
    }
    Ok(changes)
}

/// The node went on since the plan was made.
pub(super) fn is_changed(node: NodeId) -> Failure {
    let message = format!("node {} ran since the plan was made", node.0);
    Failure::new(Code::Conflict, message).hint(
        "stop all nodes, and begin anew with `flotilla debug recover collect` on each; what was recovered before counts as any other \
         range",
    )
}

/// All that is not done yet.
pub(super) fn batch(changes: Vec<Change>) -> LogBatch {
    let mut batch = LogBatch::default();
    for change in changes.into_iter().filter(|change| !change.is_done) {
        match change.op {
            Op::Append(append) => batch.writes.push(append.write(change.group, change.replica)),
            Op::Bury(tombstone) => batch.tombstones.push(tombstone),
        }
    }
    batch
}

/// If the meta group goes on here, it knows from then on that these nodes do not come back: it neither waits for them nor takes them in.
pub(super) fn take_out(changes: &mut [Change], lost: &BTreeSet<u64>) {
    let orders = lost.iter().map(|lost| {
        let order = Command::SetNode {
            node: NodeId(*lost),
            state: NodeState::Leaving,
            reason: "it is lost for good, and the meta group went on without it".to_owned(),
        };
        Payload::Command(Stamp(0), order.encode())
    });
    for change in changes.iter_mut().filter(|change| change.group == GroupId::META) {
        if let (Effect::Leads { .. }, Op::Append(append)) = (change.effect, &mut change.op) {
            append.payloads.extend(orders.clone());
        }
    }
}

fn alone(survivor: &Survivor) -> Membership {
    Membership::of_voters([(ReplicaId(survivor.replica), NodeId(survivor.node))])
}

/// The replica's log goes on with memberships of it alone.
fn lead(found: &RestoredGroup, survivor: &Survivor) -> Change {
    let restored = &found.restored;
    let last = last(restored);
    let alone = alone(survivor);
    let members = (0..GENERATIONS + survivor.behind).map(|_| Payload::Membership(Box::new(alone.clone())));
    let first = survivor.cut.map_or(last.index.next(), Index);
    let ids = (found.group == GroupId::META).then(|| skip_ids(NodeId(survivor.node)));
    Change {
        group: found.group,
        replica: found.replica,
        effect: Effect::Leads {
            commits: first.0.saturating_sub(restored.commit.0 + 1),
        },
        is_done: *in_force(restored) == alone && last.term.0 >= survivor.term,
        op: Op::Append(Append {
            hard_state: promise(survivor),
            first,
            payloads: ids.into_iter().chain(members).collect(),
            commit: restored.commit,
        }),
    }
}

/// The meta group may have forgotten that it gave ids to somebody. It goes on behind them.
fn skip_ids(node: NodeId) -> Payload {
    let count = GRANT_IDS_MAX;
    Payload::Command(Stamp(0), Command::Grant { node, count }.encode())
}

/// The replica's log says behind its last committed entry that it is no member any more, and that this is committed.
fn end_it(found: &RestoredGroup, survivor: &Survivor) -> Change {
    let alone = alone(survivor);
    let at = found.restored.commit.next();
    Change {
        group: found.group,
        replica: found.replica,
        effect: Effect::Ends {
            survivor: NodeId(survivor.node),
        },
        is_done: *in_force(&found.restored) == alone,
        op: Op::Append(Append {
            hard_state: promise(survivor),
            first: at,
            payloads: vec![Payload::Membership(Box::new(alone))],
            commit: at,
        }),
    }
}

fn forbid(
    group: GroupId,
    replica: ReplicaId,
    survivor: &Survivor,
    tombstones: &BTreeMap<GroupId, ReplicaId>,
) -> Change {
    let lowest = ReplicaId(replica.0 + 1);
    Change {
        group,
        replica,
        effect: Effect::Forbidden {
            survivor: NodeId(survivor.node),
        },
        is_done: tombstones.get(&group).is_some_and(|known| *known >= lowest),
        op: Op::Bury(Tombstone { group, lowest }),
    }
}

/// As if it had been elected in the new term.
fn promise(survivor: &Survivor) -> HardState {
    HardState {
        term: Term(survivor.term),
        vote: Some(ReplicaId(survivor.replica)),
    }
}

impl Append {
    fn write(self, group: GroupId, replica: ReplicaId) -> GroupWrite {
        let term = self.hard_state.term;
        let entries = (self.first.0..).zip(self.payloads).map(|(index, payload)| Entry {
            id: EntryId {
                term,
                index: Index(index),
            },
            payload,
        });
        GroupWrite {
            group,
            replica,
            life: Life(0),
            write: WriteId(0),
            hard_state: Some(self.hard_state),
            entries: entries.collect::<Vec<_>>().into(),
            commit: self.commit,
        }
    }
}

#[cfg(test)]
mod tests;
