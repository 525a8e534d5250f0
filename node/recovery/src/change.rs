//! Converts a plan into the new replicas, entries and tombstones to write to one node's log. It does no I/O.
//! `lib.rs` explains why these changes are safe.

use crate::check::GENERATIONS_BEHIND_MAX;
use crate::info::Parent;
use crate::plan::{Host, Item, Plan, Survivor, TERMS};
use crate::replay::{MergeRows, Replay, has_state, in_force, last, repair_step};
use crate::span::{Key, Range};
use bytes::Bytes;
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::Slice;
use flotilla_kv::spans::protocol::{Action, Write};
use flotilla_meta::Command;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::merge::Merge;
use flotilla_range::merge::steps::incoming;
use flotilla_range::split::{NewRange, PARTS_MAX, Part, Split};
use multiraft::{
    Birth, Entry, EntryId, GroupId, GroupWrite, HardState, Index, LogBatch, Membership, NodeId, Payload,
    ReplicaEpoch, ReplicaId, Restored, RestoredGroup, SplitChild, Term, Timestamp, Tombstone, WriteId,
};
use std::collections::BTreeMap;

/// The number of membership entries to write in addition to those that `Survivor::behind` requires. Each
/// entry raises the range's generation by one, and the lost nodes may have reached generations that no file
/// shows.
const GENERATIONS: u64 = 8;

/// The contents of a stopped node's store.
pub(crate) struct StoreContents<'a> {
    pub(crate) node: NodeId,
    pub(crate) groups: &'a [RestoredGroup],
    pub(crate) tombstones: BTreeMap<GroupId, ReplicaId>,
    pub(crate) merge_rows: &'a dyn Fn(&RestoredGroup) -> Result<MergeRows, Failure>,
}

/// The changes that a plan makes on one node.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) list: Vec<Change>,
    /// The changes that still have to be written, excluding those from an earlier run.
    pub(crate) batch: LogBatch,
}

/// The change that a plan makes to one replica.
#[derive(Debug)]
pub struct Change {
    pub group: GroupId,
    /// The ID of the affected replica, or `None` if the node has no replica of the range.
    pub replica: Option<ReplicaId>,
    pub effect: Effect,
    /// Whether an earlier run of `apply` has already written this change.
    pub is_done: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The replica becomes the only voter, and commits this many entries that were not known to be committed.
    Leads { commits: u64 },
    /// The replica is created, empty or with data from this node's replica of `source`.
    Created { source: Option<u64> },
    /// The replica is deleted. The range continues on the `survivor` node, if it continues at all.
    Ends { survivor: Option<NodeId> },
    /// The node has no replica with data, and a tombstone keeps one from being created.
    Forbidden { survivor: Option<NodeId> },
}

/// Returns the changes that the plan makes on a node. The `meta_commands` go into the meta group's log if it continues there.
pub(crate) fn changes(
    plan: &Plan,
    stored: &StoreContents<'_>,
    meta_commands: &[Command],
) -> Result<Changes, Failure> {
    let mut writer = Writer {
        plan,
        stored,
        meta_commands,
        changes: Changes::default(),
        behind: 0,
    };
    for item in &plan.items {
        writer.item(item)?;
    }
    Ok(writer.changes)
}

/// Returns the error for a node whose store has changed since `collect`.
pub(crate) fn is_changed(node: NodeId) -> Failure {
    let message = format!("node {} has run since the plan was made", node.0);
    Failure::new(Code::Conflict, message).hint(
        "stop all nodes, and start again with `flotilla debug recover collect` on each. A new plan keeps what was already applied",
    )
}

/// Returns the error for a plan that asks for an impossible change of a replica.
pub(crate) fn does_not_fit(group: GroupId, why: &str) -> Failure {
    let message = format!("the plan does not fit range {} on this node: {why}", group.0);
    Failure::new(Code::Conflict, message).hint(
        "the plan was edited, or the node has run since it was made. Stop all nodes, and start again with `flotilla debug recover collect`",
    )
}

/// Returns the descriptor that the meta group has after the recovery, if the plan changes it.
pub(crate) fn meta_descriptor(plan: &Plan) -> Option<RangeDescriptor> {
    let item = plan.items.iter().find(|item| item.id == GroupId::META.0)?;
    let range = item.range.as_ref()?;
    let Some(survivor) = &item.survivor else {
        return Some(descriptor(
            item.id,
            range,
            &alone(item.host?.replica, item.host?.node),
        ));
    };
    Some(RangeDescriptor {
        generation: range.generation + GENERATIONS + survivor.behind,
        ..descriptor(item.id, range, &alone(survivor.replica, survivor.node))
    })
}

struct Writer<'a> {
    plan: &'a Plan,
    stored: &'a StoreContents<'a>,
    meta_commands: &'a [Command],
    changes: Changes,
    /// The sum of the generations by which the replicas processed so far must catch up. Each generation takes
    /// one log entry.
    behind: u64,
}

impl<'a> Writer<'a> {
    fn item(&mut self, item: &Item) -> Result<(), Failure> {
        let group = GroupId(item.id);
        let node = self.stored.node.0;
        match (&item.survivor, item.host, &item.range) {
            (Some(survivor), ..) if survivor.node == node => self.lead(item, survivor)?,
            (Some(survivor), ..) => {
                let end = survivor.ends.iter().find(|end| end.node == node);
                let successor = Some(NodeId(survivor.node));
                match (end, self.with_state(group)) {
                    (None, _) => {}
                    (Some(_), Some(found)) => self.leave(found, Some(survivor))?,
                    (Some(end), None) => self.delete(group, ReplicaId(end.replica + 1), successor),
                }
            }
            (None, Some(host), Some(range)) if host.node == node => self.create(item.id, range, host)?,
            (None, Some(host), _) if group == GroupId::META => {
                self.delete(group, ReplicaId(host.replica), Some(NodeId(host.node)));
            }
            _ if item.is_deleted => match self.with_state(group).filter(|_| self.is_needed(group)) {
                Some(found) => self.leave(found, None)?,
                None => self.delete(group, ReplicaId(u64::MAX), None),
            },
            _ => {}
        }
        Ok(())
    }

    fn found(&self, group: GroupId) -> Option<&'a RestoredGroup> {
        self.stored.groups.iter().find(|found| found.group == group)
    }

    fn with_state(&self, group: GroupId) -> Option<&'a RestoredGroup> {
        self.found(group).filter(|found| has_state(found))
    }

    /// Returns the new ranges that take their data from this node's replica of `group`, in key order.
    fn salvaged_from(&self, group: GroupId) -> Vec<(u64, &'a Range, Host)> {
        let items = self.plan.items.iter();
        let created = items.filter_map(|item| Some((item.id, item.range.as_ref()?, item.host?)));
        let here =
            created.filter(|(.., host)| host.node == self.stored.node.0 && host.source == Some(group.0));
        let mut here: Vec<_> = here.collect();
        here.sort_by_key(|&(_, range, _)| &range.span.start);
        here
    }

    /// Returns the last split in this node's log of `group` that creates a surviving replica.
    fn last_needed_split(&self, group: GroupId) -> Option<Index> {
        let survivors = self.plan.items.iter().filter_map(|item| item.survivor.as_ref());
        let here = survivors.filter(|survivor| survivor.node == self.stored.node.0);
        let splits = here.filter_map(|survivor| survivor.parent.filter(|parent| parent.id == group.0));
        splits.map(|parent| Index(parent.index)).max()
    }

    /// Returns `true` if another replica gets its state from replaying this node's replica of `group`. A
    /// tombstone must not delete the replica before that replay.
    fn is_needed(&self, group: GroupId) -> bool {
        self.stored.groups.iter().any(|child| child.after == Some(group))
            || self.last_needed_split(group).is_some()
            || !self.salvaged_from(group).is_empty()
    }

    fn note(&mut self, group: GroupId, replica: Option<ReplicaId>, effect: Effect, is_done: bool) {
        self.changes.list.push(Change {
            group,
            replica,
            effect,
            is_done,
        });
    }

    /// Adds `behind` to the total number of generations to catch up. Fails if the entries for them would take
    /// too much memory.
    fn count_behind(&mut self, group: GroupId, behind: u64) -> Result<(), Failure> {
        self.behind = self.behind.saturating_add(behind);
        if self.behind > GENERATIONS_BEHIND_MAX {
            let why = format!(
                "it raises the node's ranges by more than {GENERATIONS_BEHIND_MAX} generations in total"
            );
            return Err(does_not_fit(group, &why));
        }
        Ok(())
    }

    fn tail(&self, found: &RestoredGroup, first: Index, term: u64) -> Result<Tail, Failure> {
        let restored = &found.restored;
        let end = last(&found.restored);
        if first <= restored.commit || first > end.index.next() {
            let commit = restored.commit.0;
            let end = end.index.0;
            let why = format!(
                "it writes from entry {} on, but the log is committed up to {commit} and ends at {end}",
                first.0
            );
            return Err(does_not_fit(found.group, &why));
        }
        let known = restored.hard_state.term.max(end.term).0;
        if term <= known {
            let why = format!("its term {term} is not above the replica's term {known}");
            return Err(does_not_fit(found.group, &why));
        }
        let rows = (self.stored.merge_rows)(found)?;
        Ok(Tail {
            replay: Replay::of(found, rows, first)?,
            replica: found.replica,
            term: Term(term),
            next: first,
            entries: Vec::new(),
            commit: found.restored.commit,
        })
    }

    /// Makes the replica the only voter of its range.
    fn lead(&mut self, item: &Item, survivor: &Survivor) -> Result<(), Failure> {
        let group = GroupId(item.id);
        let node = self.stored.node;
        let unborn;
        let found = match (self.with_state(group), survivor.parent) {
            (Some(found), _) => found,
            (None, Some(parent)) => {
                unborn = self.create_unborn(group, parent)?;
                &unborn
            }
            (None, None) => return Err(is_changed(node)),
        };
        if found.replica.0 != survivor.replica {
            return Err(is_changed(node));
        }
        let restored = &found.restored;
        let members = alone(survivor.replica, survivor.node);
        let first = survivor.cut.map_or(last(restored).index.next(), Index);
        let commits = first.0.saturating_sub(restored.commit.0 + 1);
        let is_done = *in_force(restored) == members && last(restored).term.0 >= survivor.term;
        self.note(group, Some(found.replica), Effect::Leads { commits }, is_done);
        if is_done {
            return Ok(());
        }
        self.count_behind(group, survivor.behind)?;
        let mut tail = self.tail(found, first, survivor.term)?;
        if group == GroupId::META {
            self.meta_commands
                .iter()
                .for_each(|command| tail.command(command.encode()));
        }
        tail.end_merges(survivor.thaws);
        tail.invalidate_cursors();
        tail.members(&members, 1);
        let end = item.range.as_ref().and_then(|range| range.span.end.as_ref());
        self.split(&mut tail, end.zip(item.trim_id))?;
        tail.members(&members, GENERATIONS + survivor.behind - 1);
        self.changes.batch.writes.push(tail.write(found.replica));
        Ok(())
    }

    /// Creates the replica that a split in the parent's log would create at the next start, so that its log can be written now.
    fn create_unborn(&mut self, group: GroupId, parent: Parent) -> Result<RestoredGroup, Failure> {
        let node = self.stored.node;
        let id = GroupId(parent.id);
        let found = self.with_state(id).ok_or_else(|| is_changed(node))?;
        let replay = Replay::of(
            found,
            (self.stored.merge_rows)(found)?,
            Index(parent.index).next(),
        )?;
        self.create_child(&replay, group).ok_or_else(|| is_changed(node))
    }

    fn create_child(&mut self, parent: &Replay, group: GroupId) -> Option<RestoredGroup> {
        let mut children = parent.children.iter();
        let (at, NewRange { range, membership }) = children.find(|(_, child)| child.range.group == group)?;
        Some(self.birth(Birth {
            group,
            replica: range.replica_on(self.stored.node)?,
            membership: membership.clone(),
            base: SplitChild::BASE,
            descriptor: range.encode(),
            split: Some(multiraft::Split {
                parent: parent.range.group,
                at: *at,
                hard_state: HardState {
                    term: SplitChild::BASE.term,
                    vote: None,
                },
            }),
        }))
    }

    /// Adds the creation of a replica to the batch, and returns the replica as the next start would restore
    /// it.
    fn birth(&mut self, birth: Birth) -> RestoredGroup {
        self.changes.batch.births.push(birth.clone());
        RestoredGroup {
            group: birth.group,
            replica: birth.replica,
            restored: Restored {
                truncated: birth.base,
                membership: birth.membership,
                commit: birth.base.index,
                applied: birth.base.index,
                ..Restored::default()
            },
            descriptor: birth.descriptor,
            after: birth.split.map(|split| split.parent),
        }
    }

    /// Splits off the new ranges that take their data from this replica, and the keys from `trim` on. Parts
    /// that belong to other ranges get a tombstone, so the split drops their rows.
    fn split(&mut self, tail: &mut Tail, trim: Option<(&Key, u64)>) -> Result<(), Failure> {
        let node = self.stored.node;
        let whole = Range::of(&tail.replay.range).span;
        let salvaged = self.salvaged_from(tail.replay.range.group);
        let ends = salvaged
            .iter()
            .filter_map(|(id, range, _)| Some((range.span.end.as_ref()?, id + 2)));
        let dropped: Vec<(&Key, u64)> = ends.chain(trim).filter(|(key, _)| whole.contains(key)).collect();
        let kept = salvaged.iter().map(|(id, range, _)| (&range.span.start, *id));
        let starts: BTreeMap<&Key, u64> = dropped.iter().copied().chain(kept).collect();
        let parts = starts.iter().map(|(key, group)| Part {
            start: Slice(&key.0),
            group: *group,
        });
        for parts in parts.collect::<Vec<_>>().rchunks(PARTS_MAX) {
            tail.finish_repair();
            tail.release_locks();
            let generation = tail.replay.range.generation;
            let before = tail.replay.children.len();
            let parts = parts.to_vec();
            tail.command(Split { generation, parts }.encode());
            tail.commit_all();
            if tail.replay.children.len() == before {
                return Err(is_changed(node));
            }
        }
        self.changes
            .batch
            .tombstones
            .extend(dropped.iter().map(|(_, id)| Tombstone {
                group: GroupId(*id),
                lowest: ReplicaId(u64::MAX),
            }));
        for (id, range, host) in salvaged {
            let child = self
                .create_child(&tail.replay, GroupId(id))
                .ok_or_else(|| is_changed(node))?;
            let mut own = self.tail(&child, SplitChild::BASE.index.next(), host.term)?;
            let behind = range.generation.saturating_sub(own.replay.range.generation);
            self.count_behind(child.group, behind)?;
            own.members(&child.restored.membership, behind.max(1));
            own.commit_all();
            self.changes.batch.writes.push(own.write(child.replica));
        }
        Ok(())
    }

    /// Creates an empty range or a new meta group. A range that takes its data from an outdated replica is
    /// only listed here, because a split of that replica creates it.
    fn create(&mut self, id: u64, range: &Range, host: Host) -> Result<(), Failure> {
        let group = GroupId(id);
        let replica = ReplicaId(host.replica);
        let is_deleted = self
            .stored
            .tombstones
            .get(&group)
            .is_some_and(|lowest| *lowest > replica);
        let is_done = is_deleted || self.found(group).is_some_and(|found| found.replica >= replica);
        self.note(
            group,
            Some(replica),
            Effect::Created { source: host.source },
            is_done,
        );
        if is_done || host.source.is_some() {
            return Ok(());
        }
        if group != GroupId::META && self.found(group).is_some() {
            return Err(does_not_fit(group, "it creates the range, which exists already"));
        }
        let membership = alone(host.replica, host.node);
        let created = self.birth(Birth {
            group,
            replica,
            descriptor: descriptor(id, range, &membership).encode(),
            membership,
            base: EntryId::ZERO,
            split: None,
        });
        if group == GroupId::META {
            let mut tail = self.tail(&created, Index(1), host.term)?;
            self.meta_commands
                .iter()
                .for_each(|command| tail.command(command.encode()));
            tail.commit_all();
            self.changes.batch.writes.push(tail.write(replica));
            self.changes.batch.tombstones.push(Tombstone {
                group,
                lowest: replica,
            });
        }
        Ok(())
    }

    /// Appends a committed membership that excludes the replica to its log, so that the next start deletes
    /// it.
    fn leave(&mut self, found: &RestoredGroup, survivor: Option<&Survivor>) -> Result<(), Failure> {
        let group = found.group;
        let restored = &found.restored;
        let (replica, node, term) = match survivor {
            Some(survivor) => (survivor.replica, survivor.node, survivor.term),
            // No replica survives, but a membership cannot be empty. So name a replica that does not exist.
            None => {
                let lost = self.plan.lost.first().copied().unwrap_or_default();
                (found.replica.0 + 1, lost, restored.hard_state.term.0 + TERMS)
            }
        };
        let successor = alone(replica, node);
        let is_done = *in_force(restored) == successor && restored.commit == last(restored).index;
        let survivor = survivor.map(|survivor| NodeId(survivor.node));
        self.note(group, Some(found.replica), Effect::Ends { survivor }, is_done);
        if is_done {
            return Ok(());
        }
        let is_source = !self.salvaged_from(group).is_empty();
        let kept = if is_source {
            last(restored).index
        } else {
            restored
                .commit
                .max(self.last_needed_split(group).unwrap_or_default())
        };
        let mut tail = self.tail(found, kept.next(), term)?;
        if is_source {
            tail.end_merges(true);
            tail.members(&alone(found.replica.0, self.stored.node.0), 1);
            self.split(&mut tail, None)?;
        }
        tail.members(&successor, 1);
        tail.commit_all();
        self.changes.batch.writes.push(tail.write(ReplicaId(replica)));
        Ok(())
    }

    /// Writes a tombstone that deletes the group's replicas with IDs below `lowest`, and prevents them from
    /// being created.
    fn delete(&mut self, group: GroupId, lowest: ReplicaId, survivor: Option<NodeId>) {
        let is_done = self
            .stored
            .tombstones
            .get(&group)
            .is_some_and(|known| *known >= lowest);
        let effect = match self.with_state(group).filter(|found| found.replica < lowest) {
            Some(_) => Effect::Ends { survivor },
            None => Effect::Forbidden { survivor },
        };
        let planned = survivor.map(|_| ReplicaId(lowest.0 - 1));
        self.note(
            group,
            self.found(group).map(|found| found.replica).or(planned),
            effect,
            is_done,
        );
        if !is_done {
            self.changes.batch.tombstones.push(Tombstone { group, lowest });
        }
    }
}

/// Entries of a new term that replace the end of a replica's log.
struct Tail {
    /// The state of the range after applying the entries added so far.
    replay: Replay,
    replica: ReplicaId,
    term: Term,
    next: Index,
    entries: Vec<Entry>,
    commit: Index,
}

impl Tail {
    fn push(&mut self, payload: Payload) {
        let id = EntryId {
            term: self.term,
            index: self.next,
        };
        self.replay.apply(id.index, &payload);
        self.entries.push(Entry { id, payload });
        self.next = id.index.next();
    }

    fn command(&mut self, command: Bytes) {
        self.push(Payload::Command(Timestamp(0), command));
    }

    fn members(&mut self, members: &Membership, times: u64) {
        (0..times).for_each(|_| self.push(Payload::Membership(Box::new(members.clone()))));
    }

    fn commit_all(&mut self) {
        self.commit = self.entries.last().map_or(self.commit, |entry| entry.id.index);
    }

    /// Completes a repair of the range's clock, because the range would reject a split until then.
    fn finish_repair(&mut self) {
        while self.replay.repairs.is_unfinished() {
            self.command(repair_step());
        }
    }

    /// Deletes the range's intents and commit records, because the range would reject a split otherwise.
    ///
    /// Only an outdated replica is split. It has missed the entries that ended these transactions, so their
    /// results in this range are among its lost writes.
    fn release_locks(&mut self) {
        for release in self.replay.releases() {
            self.command(release);
        }
    }

    /// Appends entries that abort the merges in which the range takes part, because no process is left to
    /// finish them.
    fn end_merges(&mut self, thaws: bool) {
        if let Some(frozen) = self.replay.frozen().filter(|_| thaws) {
            self.command(Merge::Thaw { frozen: frozen.at }.encode());
        }
        if let Some((right, frozen)) = incoming(&self.replay.rows) {
            self.command(Merge::Decline { right, frozen }.encode());
        }
    }

    /// Appends the entry after which the readers of the range's feeds must start over, because they may have read
    /// changes that are lost.
    fn invalidate_cursors(&mut self) {
        if self.replay.range.group != GroupId::META {
            self.finish_repair();
            let span = self.replay.range.span().into();
            let action = Action::Invalidate;
            self.command(Write { span, action }.encode());
        }
    }

    /// Converts the entries into a log write, as if `leader` had been elected in the new term.
    fn write(self, leader: ReplicaId) -> GroupWrite {
        GroupWrite {
            group: self.replay.range.group,
            replica: self.replica,
            epoch: ReplicaEpoch(0),
            write: WriteId(0),
            hard_state: Some(HardState {
                term: self.term,
                vote: Some(leader),
            }),
            entries: self.entries.into(),
            commit: self.commit,
        }
    }
}

fn alone(replica: u64, node: u64) -> Membership {
    Membership::of_voters([(ReplicaId(replica), NodeId(node))])
}

fn descriptor(id: u64, range: &Range, members: &Membership) -> RangeDescriptor {
    let bytes = |key: &Key| Bytes::copy_from_slice(&key.0);
    RangeDescriptor {
        group: GroupId(id),
        start: bytes(&range.span.start),
        end: range.span.end.as_ref().map(bytes),
        generation: range.generation,
        replicas: members.nodes.clone(),
    }
}

#[cfg(test)]
mod tests;
