//! The applied state of one worker's groups: memtables over redb. One per worker, used by its state machine.

use crate::engine::{Engine, lock};
use crate::fetcher::Ahead;
use crate::gaps::Removed;
use crate::memory::{Key, Memory, Remembered};
use crate::order::Order;
use crate::slot::{SLOT_BYTES, Slot};
use crate::span::{Piece, Span};
use crate::tables::{Base, Broken, Head};
use bytes::Bytes;
use multiraft::{CutId, EntryId, GroupId, ReplicaId};
use std::collections::btree_map;
use std::fmt;
use std::iter::Peekable;
use std::ops::{Bound, ControlFlow};
use std::sync::{Arc, MutexGuard};

/// Takes a key and its value; says whether the scan goes on.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Takes a key and the beginning of its value; says whether the scan goes on.
pub type VisitHeads<'a> = dyn FnMut(&[u8], &Head) -> ControlFlow<()> + 'a;

/// Keys from the first one up to, not including, the second; `None`: to the end.
pub type KeySpan<'a> = (&'a [u8], Option<&'a [u8]>);

fn spans_of(spans: &[KeySpan<'_>]) -> Vec<Span> {
    let owned = spans.iter().map(|(start, end)| {
        let end = end.map(Bytes::copy_from_slice);
        Span::between(Bytes::copy_from_slice(start), end).expect("a split moves some keys")
    });
    owned.collect()
}

/// What a split makes of the child on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitOutcome {
    /// It begins to exist.
    Born,
    /// It was born before a restart, and this replay makes its state again.
    Replayed,
    /// It has a state of its own already: this is a replay that says nothing about it.
    Known,
    /// It existed and was removed: a tombstone forbids it.
    Forbidden,
}

/// The name of [`SplitOutcome`] before.
#[deprecated(note = "it is called SplitOutcome")]
pub type Child = SplitOutcome;

/// The applied state of one worker's groups, ordered bytes to bytes within each group.
/// A group that was never born is empty.
pub struct WorkerState {
    engine: Arc<Engine>,
    worker: usize,
}

impl WorkerState {
    pub(crate) fn new(engine: Arc<Engine>, worker: usize) -> WorkerState {
        WorkerState { engine, worker }
    }

    /// The value of a key.
    pub fn get(&self, group: GroupId, key: &[u8]) -> Option<Bytes> {
        let memory = self.engine.memory(self.worker);
        let slot = memory.places.get(&group)?.slot_of(key)?;
        let found = memory.find(slot, key);
        self.resolve(memory, (slot, key), found)
    }

    /// What the memtables do not know, redb does; they are let go of meanwhile.
    fn resolve(
        &self,
        memory: MutexGuard<'_, Memory>,
        (slot, key): (Slot, &[u8]),
        found: Remembered,
    ) -> Option<Bytes> {
        if let Remembered::Written(value) = found {
            return value;
        }
        let base = open_base(&memory);
        drop(memory);
        base.get(&slot.key(key))
            .unwrap_or_else(|broken| self.engine.broken("read the state", broken))
    }

    /// The beginning of a key's value: of a large one, the state file of the file is asked for that much only.
    pub fn head(&self, group: GroupId, key: &[u8]) -> Option<Head> {
        let memory = self.engine.memory(self.worker);
        let slot = memory.places.get(&group)?.slot_of(key)?;
        if let Remembered::Written(value) = memory.find(slot, key) {
            return value.map(Head::from);
        }
        let base = open_base(&memory);
        drop(memory);
        base.head(&slot.key(key))
            .unwrap_or_else(|broken| self.engine.broken("read the state", broken))
    }

    /// Sets a key. `value` is kept as it is until a checkpoint: a slice of a larger buffer pins that buffer.
    pub fn put(&mut self, group: GroupId, key: &[u8], value: Bytes) {
        let written = self.engine.memory(self.worker).write(group, key, Some(value));
        self.engine.memtable_grew(written.grown);
    }

    /// Sets a key as `put` does, and returns what `get` would have said before: one search for both.
    pub fn replace(&mut self, group: GroupId, key: &[u8], value: Bytes) -> Option<Bytes> {
        let mut memory = self.engine.memory(self.worker);
        let written = memory.write(group, key, Some(value));
        self.engine.memtable_grew(written.grown);
        let before = match written.before {
            Remembered::Unknown => memory.find_frozen(written.slot, key),
            known => known,
        };
        self.resolve(memory, (written.slot, key), before)
    }

    /// Removes a key, present or not.
    pub fn delete(&mut self, group: GroupId, key: &[u8]) {
        let written = self.engine.memory(self.worker).write(group, key, None);
        self.engine.memtable_grew(written.grown);
    }

    /// Visits keys in `[start, end)` (`None`: to the end) in byte order until the visitor breaks.
    /// The visitor must not call back into this state.
    pub fn scan(&self, group: GroupId, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) {
        self.walk(group, (start, end), Base::value, &mut |key, value: &Bytes| {
            visit(key, value)
        });
    }

    /// The same with the beginnings of values: of large ones, the state file of the file is asked for that much only.
    pub fn scan_heads(&self, group: GroupId, start: &[u8], end: Option<&[u8]>, visit: &mut VisitHeads<'_>) {
        self.walk(group, (start, end), Base::head_of, visit);
    }

    fn walk<T: From<Bytes>>(
        &self,
        group: GroupId,
        (start, end): KeySpan<'_>,
        read: impl Fn(&Base, &[u8], &[u8]) -> Result<T, Broken>,
        visit: &mut dyn FnMut(&[u8], &T) -> ControlFlow<()>,
    ) {
        let end = end.map(Bytes::copy_from_slice);
        let Some(span) = Span::between(Bytes::copy_from_slice(start), end) else {
            return;
        };
        let mut memory = self.engine.memory(self.worker);
        let Some(places) = memory.places.get(&group).cloned() else {
            return;
        };
        let base = open_base(&memory);
        for piece in places.within(&span) {
            let mut removed = Removed::default();
            let flow = memory.gaps.between(&piece).try_for_each(|(part, gap)| {
                removed.step_over(gap);
                match Merge::new(&memory, &part, &mut removed).run(&base, &part, &read, visit) {
                    Ok(flow) => flow,
                    Err(broken) => self.engine.broken("scan the state", broken),
                }
            });
            memory.gaps.learn(&piece, removed, flow);
            if flow.is_break() {
                return;
            }
        }
    }

    /// Removed keys that scans walked over until now: what a scan of few keys costs.
    #[cfg(test)]
    pub(crate) fn walked_over(&self) -> u64 {
        self.engine.memory(self.worker).gaps.walked_over
    }

    /// Keys from `start` on will be scanned soon: what redb must read from the disk for about so many bytes of them, it reads on
    /// another thread, before.
    pub fn read_ahead(&self, group: GroupId, start: &[u8], bytes: usize) {
        let Some(span) = Span::between(Bytes::copy_from_slice(start), None) else {
            return;
        };
        let places = self.engine.memory(self.worker).places.get(&group).cloned();
        let pieces = places.map(|places| places.within(&span)).unwrap_or_default();
        if let Some(piece) = pieces.into_iter().next() {
            self.engine.read_ahead(Ahead { piece, bytes });
        }
    }

    /// Tells that everything up to and including this entry is reflected in this state. Call it at the end of every
    /// `StateMachine::apply`: a clean stop writes the state out together with this position.
    pub fn mark_applied(&mut self, group: GroupId, applied: EntryId) {
        self.engine.memory(self.worker).mark_applied(group, applied);
    }

    /// The parent's entry that splits it is being applied: from here on the keys in these spans are the child's. They
    /// stay where they are; all other keys of the child are new, and to be written unless the child is [`SplitOutcome::Known`] or
    /// [`SplitOutcome::Forbidden`]. One that is [`SplitOutcome::Born`] is to be frozen with the same cut as its parent and born, by a
    /// `Birth` with this split, in this worker's next batch.
    pub fn split(
        &mut self,
        parent: GroupId,
        child: (GroupId, ReplicaId),
        spans: &[KeySpan<'_>],
    ) -> SplitOutcome {
        let spans = spans_of(spans);
        let (group, replica) = child;
        let outcome = lock(&self.engine.index).outcome_of(group, replica);
        let mut memory = self.engine.memory(self.worker);
        if outcome == SplitOutcome::Born {
            let places = memory.places(parent).child(&spans, self.engine.new_slot());
            memory.drop_group(group);
            memory.place(group, Arc::new(places));
        } else if outcome == SplitOutcome::Replayed {
            // Its keys are where the parent has them now. That is elsewhere than before if they came to the parent by a merge, whose replay
            // gave them new room.
            let before = memory.places(group);
            if let Some(own) = before.without(&spans).pieces().first() {
                let places = memory.places(parent).child(&spans, own.slot);
                if places != **before {
                    memory.place(group, Arc::new(places));
                }
            }
        }
        drop(memory);
        self.part_with(parent, &spans);
        outcome
    }

    /// The parent's entry that splits it is being applied, and no child is born of it on this worker: the parent's keys in
    /// these spans are nobody's here.
    pub fn abandon(&mut self, parent: GroupId, spans: &[KeySpan<'_>]) {
        self.part_with(parent, &spans_of(spans));
    }

    /// The group has the keys in these spans from now on, and nothing at them, whatever it had: they were another group's.
    pub fn renew(&mut self, group: GroupId, spans: &[KeySpan<'_>]) {
        let spans = spans_of(spans);
        let slot = self.engine.new_slot();
        let mut memory = self.engine.memory(self.worker);
        let places = memory.places(group).renewed(&spans, slot);
        memory.place(group, Arc::new(places));
    }

    /// The entry that is being applied changes the group's descriptor, and is neither a split nor a change of members. Only a
    /// checkpoint's row brings the new one to the disk: until then a clean stop writes no checkpoint, so that the entry is applied again.
    pub fn note_new_descriptor(&mut self, group: GroupId) {
        self.part_with(group, &[]);
    }

    fn part_with(&mut self, parent: GroupId, spans: &[Span]) {
        let mut memory = self.engine.memory(self.worker);
        let places = memory.places(parent).without(spans);
        memory.place(parent, Arc::new(places));
    }

    /// The worker whose state this is.
    pub fn worker(&self) -> usize {
        self.worker
    }

    /// `Completion::Installed` said that a snapshot is this group's state now: reads and writes go there.
    pub fn install(&mut self, group: GroupId) {
        let places = {
            let index = lock(&self.engine.index);
            let log = index.groups.get(&group).expect("what was installed is there");
            Arc::clone(&log.places)
        };
        let mut memory = self.engine.memory(self.worker);
        memory.drop_group(group);
        memory.places.insert(group, places);
    }

    /// The replica was removed from this node: its state is not readable any more.
    pub fn forget(&mut self, group: GroupId) {
        self.engine.memory(self.worker).drop_group(group);
    }

    /// Freezes the memtables: writes from now on belong to the next cut. Call it from `StateMachine::freeze`.
    pub fn freeze(&mut self, cut: CutId) {
        let mut memory = self.engine.memory(self.worker);
        memory.freeze(cut);
        let frozen = memory.frozen.as_ref().map(|frozen| frozen.table.size);
        self.engine.memtable_froze(frozen.unwrap_or_default());
    }
}

impl fmt::Debug for WorkerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkerState({})", self.worker)
    }
}

fn open_base(memory: &Memory) -> Arc<Base> {
    Arc::clone(
        memory
            .base
            .as_ref()
            .expect("the workers stop before the store is closed"),
    )
}

type Writes<'a> = Peekable<btree_map::Range<'a, Key, Option<Bytes>>>;

/// The memtables' part of a scan: newer tables first.
struct Merge<'a> {
    tables: Vec<Writes<'a>>,
    removed: &'a mut Removed,
}

impl<'a> Merge<'a> {
    fn new(memory: &'a Memory, piece: &'a Piece, removed: &'a mut Removed) -> Merge<'a> {
        let bounds = (
            Bound::Included(&piece.span.start[..]),
            piece
                .span
                .end
                .as_deref()
                .map_or(Bound::Unbounded, Bound::Excluded),
        );
        let frozen = memory.frozen.as_ref().map(|frozen| &frozen.table);
        let tables = std::iter::once(&memory.active)
            .chain(frozen)
            .filter_map(|table| table.slots.get(&piece.slot))
            .map(|pairs| pairs.range::<[u8], _>(bounds).peekable())
            .collect();
        Merge { tables, removed }
    }

    /// Walks redb's rows and the memtables' writes together. Says whether the visitor goes on.
    fn run<T: From<Bytes>>(
        &mut self,
        base: &Base,
        piece: &Piece,
        read: impl Fn(&Base, &[u8], &[u8]) -> Result<T, Broken>,
        visit: &mut dyn FnMut(&[u8], &T) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Broken> {
        let lower = piece.span.lower(piece.slot);
        let upper = piece.span.upper(piece.slot);
        let mut order = Order::within(&lower, Some(&upper));
        for row in base.data.range(lower.as_slice()..upper.as_slice())? {
            let (stored_key, row) = row?;
            let stored_key = stored_key.value();
            order.pass(stored_key)?;
            let key = &stored_key[SLOT_BYTES..];
            if self.visit_before(key, visit).is_break() {
                return Ok(ControlFlow::Break(()));
            }
            let flow = match self.take(key) {
                Some(None) => ControlFlow::Continue(()),
                Some(Some(value)) => visit(key, &value.into()),
                None => visit(key, &read(base, stored_key, row.value())?),
            };
            if flow.is_break() {
                return Ok(flow);
            }
        }
        while let Some(key) = self.smallest() {
            if let Some(Some(value)) = self.take(key)
                && visit(key, &value.into()).is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Visits what was written in front of `key`.
    fn visit_before<T: From<Bytes>>(
        &mut self,
        key: &[u8],
        visit: &mut dyn FnMut(&[u8], &T) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        while let Some(smallest) = self.smallest().filter(|smallest| *smallest < key) {
            if let Some(Some(value)) = self.take(smallest) {
                visit(smallest, &value.into())?;
            }
        }
        ControlFlow::Continue(())
    }

    fn smallest(&mut self) -> Option<&'a [u8]> {
        self.tables
            .iter_mut()
            .filter_map(|table| table.peek().map(|(key, _)| key.as_slice()))
            .min()
    }

    /// Passes `key`, which none of the tables is beyond; returns the newest write of it.
    fn take(&mut self, key: &[u8]) -> Option<Option<Bytes>> {
        let mut newest = None;
        for table in &mut self.tables {
            if let Some((_, value)) = table.next_if(|(next, _)| next.as_slice() == key) {
                newest.get_or_insert_with(|| value.clone());
            }
        }
        match newest {
            Some(None) => self.removed.pass(key),
            _ => self.removed.end(key),
        }
        newest
    }
}
