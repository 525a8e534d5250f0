//! An in-memory log that is durable at once, and a counting state machine, for multiraft. Both are as lean as
//! those for the other implementations.

use crate::ENTRIES_PER_CUT;
use bytes::Bytes;
use multiraft::{
    Completion, CompletionSink, CutId, Entries, Entry, EntryId, FetchRequest, GroupId, GroupRow, Index,
    LogBatch, Payload, Queried, RaftStorage, ReplicaId, Room, Stamp, StateMachine,
};
use std::collections::VecDeque;
use std::sync::Arc;

/// One worker's log. It requests a checkpoint after the same number of entries after which openraft takes a
/// snapshot.
pub struct MemLog {
    sink: Arc<dyn CompletionSink>,
    /// The log of each group, in the order of their IDs, which start at 1. Entries stay in the shared batches
    /// in which they were submitted.
    logs: Vec<VecDeque<Entries>>,
    entries_since_cut: u64,
    cuts: u64,
}

impl MemLog {
    pub fn new(sink: Arc<dyn CompletionSink>) -> MemLog {
        MemLog {
            sink,
            logs: Vec::new(),
            entries_since_cut: 0,
            cuts: 1,
        }
    }
}

fn last(run: Option<&Entries>) -> Option<Index> {
    run.and_then(|run| run.last()).map(|entry| entry.id.index)
}

/// Removes the entries at and after `first`, which a new leader's entries replace.
fn cut(log: &mut VecDeque<Entries>, first: Index) {
    while last(log.back()) >= Some(first) {
        let run = log.pop_back().unwrap_or_default();
        let kept = run.iter().take_while(|entry| entry.id.index < first);
        let kept: Entries = kept.cloned().collect();
        if !kept.is_empty() {
            log.push_back(kept);
        }
    }
}

fn place(group: GroupId) -> usize {
    usize::try_from(group.0 - 1).expect("a few groups")
}

impl RaftStorage for MemLog {
    fn submit(&mut self, batch: LogBatch) {
        for birth in batch.births {
            let groups = self.logs.len().max(place(birth.group) + 1);
            self.logs.resize_with(groups, VecDeque::new);
        }
        let mut writes = Vec::with_capacity(batch.writes.len());
        for write in batch.writes {
            writes.push((write.group, write.life, write.write));
            let Some(first) = write.entries.first() else {
                continue;
            };
            let log = &mut self.logs[place(write.group)];
            cut(log, first.id.index);
            self.entries_since_cut += write.entries.len() as u64;
            log.push_back(write.entries);
        }
        self.sink.complete(Completion::Durable {
            batch: batch.id,
            writes,
            then_send: batch.then_send,
        });
    }

    fn fetch(&mut self, request: FetchRequest) {
        let entries = || self.logs[place(request.group)].iter().flatten();
        let is_whole = entries()
            .next()
            .is_some_and(|first| first.id.index <= *request.range.start());
        let wanted = entries().filter(|entry| is_whole && request.range.contains(&entry.id.index));
        let entries = wanted.take(1024).cloned().collect();
        self.sink.complete(Completion::Fetched {
            group: request.group,
            life: request.life,
            peer: request.peer,
            entries,
        });
    }

    fn truncate(&mut self, group: GroupId, index: Index) {
        let log = &mut self.logs[place(group)];
        while last(log.front()).is_some_and(|last| last <= index) {
            log.pop_front();
        }
    }

    fn cut_wanted(&mut self) -> Option<CutId> {
        (self.entries_since_cut >= ENTRIES_PER_CUT * self.logs.len().max(1) as u64)
            .then_some(CutId(self.cuts))
    }

    fn freeze(&mut self, _cut: CutId, rows: Vec<GroupRow>) {
        self.cuts += 1;
        self.entries_since_cut = 0;
        let rows = rows
            .into_iter()
            .map(|row| (row.group, row.life, row.applied.index))
            .collect();
        self.sink.complete(Completion::Checkpointed { rows });
    }

    fn room(&self) -> Room {
        Room::UNBOUNDED
    }

    fn may_bear(&self, _group: GroupId, _replica: ReplicaId) -> bool {
        true
    }

    fn is_settled(&self, _group: GroupId) -> bool {
        true
    }
}

/// Counts the commands of all groups.
#[derive(Default)]
pub struct Count {
    commands: u64,
    clock: Stamp,
}

impl StateMachine for Count {
    fn apply(&mut self, _group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        for entry in entries {
            if let Payload::Command(stamp, _) = &entry.payload {
                self.commands += 1;
                self.clock = self.clock.max(*stamp);
            }
            answers.push(Bytes::new());
        }
    }

    fn query(&mut self, _group: GroupId, _query: &Bytes, _stamp: Stamp) -> Queried {
        Queried::Answer(Bytes::copy_from_slice(&self.commands.to_le_bytes()))
    }

    fn clock(&self, _group: GroupId) -> Stamp {
        self.clock
    }

    fn freeze(&mut self, _cut: CutId) {}

    fn descriptor(&self, _group: GroupId) -> Bytes {
        Bytes::new()
    }

    fn open(&mut self, _group: GroupId, _descriptor: &Bytes, _applied: EntryId) {}

    /// Never called, because the hosts have no [`multiraft::Snapshots`].
    fn install(&mut self, _group: GroupId, _descriptor: &Bytes, _snapshot: EntryId) {
        unreachable!("nobody sends snapshots");
    }
}
