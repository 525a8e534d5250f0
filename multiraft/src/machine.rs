//! The contract of the replicated state machine.

use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, Index, Instant, Membership, NodeId, ReplicaId, Stamp, Term};
use bytes::Bytes;
use raft_core::Replica;

/// What a read found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Queried {
    /// The answer.
    Answer(Bytes),
    /// The answer depends on time that the group clock has not reached (a key whose deadline lies between the group
    /// clock and the stamp): commit a stamp-only entry, apply it, ask again.
    AdvanceClock,
}

/// Names a read from the disk that runs in the background. IDs ascend in the order in which the reads were requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoadId(pub u64);

/// The committed entries that a read must reflect and that are not applied yet. There is at least one.
#[derive(Clone, Copy, Debug)]
pub struct Unapplied<'a> {
    source: Source<'a>,
    applied: Index,
    last: Index,
}

/// The place that holds the entries of an [`Unapplied`].
#[derive(Clone, Copy, Debug)]
enum Source<'a> {
    Log(&'a Replica),
    Slice(&'a [Entry]),
}

impl<'a> Unapplied<'a> {
    /// Wraps consecutive entries that directly follow the applied state, for tests of a state machine.
    ///
    /// # Panics
    ///
    /// Panics if `entries` is empty.
    pub fn new(entries: &'a [Entry]) -> Self {
        Unapplied {
            source: Source::Slice(entries),
            applied: entries[0].id.index.previous(),
            last: entries[entries.len() - 1].id.index,
        }
    }

    /// Names the entries of `replica` behind `applied`, up to and including `last`.
    pub(crate) fn in_log(replica: &'a Replica, applied: Index, last: Index) -> Self {
        Unapplied {
            source: Source::Log(replica),
            applied,
            last,
        }
    }

    /// Returns the index of the last applied entry, which precedes these entries.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the index of the last of these entries.
    pub fn last(&self) -> Index {
        self.last
    }

    /// Returns those of the entries that lie behind `index`, in order and without gaps. Returns none if they are not in
    /// memory, so the caller must check that it has reached [`last`](Self::last).
    pub fn after(&self, index: Index) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let (after, last) = (index.max(self.applied), self.last);
        let (log, slice) = match self.source {
            Source::Log(replica) => (Some(replica.committed_after(after)), &[][..]),
            Source::Slice(all) => (None, &all[all.partition_point(|entry| entry.id.index <= after)..]),
        };
        let entries = log.into_iter().flatten().chain(slice);
        entries.take_while(move |entry| entry.id.index <= last)
    }
}

/// A group that an entry split off another one. Its log begins after [`SplitChild::BASE`], on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SplitChild {
    /// The group; never used before.
    pub group: GroupId,
    /// New replicas on the nodes of the parent's, in the same roles.
    pub membership: Membership,
    /// What the node knows about it (its range descriptor), opaque here.
    pub descriptor: Bytes,
    /// The parent's entry.
    pub at: Index,
}

impl SplitChild {
    /// Behind the beginning, so that who has no state cannot be taken for one that has: it needs a snapshot.
    pub const BASE: EntryId = EntryId {
        term: Term(1),
        index: Index(1),
    };
}

/// The name of [`SplitChild`] before.
#[deprecated(note = "it is called SplitChild")]
pub type Offspring = SplitChild;

/// The state of a worker's groups. Deterministic: same state and entries, same new state and answers on every replica.
/// No wall clock, no random numbers, no I/O errors: what it cannot read or write ends the process.
pub trait StateMachine {
    /// Applies committed entries in order, each exactly once, and pushes exactly one answer per entry onto `answers`
    /// (empty bytes for entries that carry no command).
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>);
    /// Starts loading from the disk whatever [`apply`](Self::apply) will read for `entries`. Must not block, and must not
    /// change the state.
    ///
    /// The worker calls this before each `apply`. It may also call it for entries that are not committed yet, or that do
    /// not directly follow the applied state, and then ignores the result.
    ///
    /// # Errors
    ///
    /// Returns the last load that the entries need. The worker serves other groups until [`loaded`](Self::loaded) reaches
    /// it, and then calls this again with the same entries. After [`LOAD_ROUNDS_MAX`](crate::limits::LOAD_ROUNDS_MAX)
    /// rounds it applies them one at a time without further loads.
    fn prepare(&mut self, group: GroupId, entries: &[Entry]) -> Result<(), LoadId> {
        let _ = (group, entries);
        Ok(())
    }
    /// Groups that the last `apply` split off the one it was for: they begin to exist here, with the state that the split left
    /// them, and are opened next. Asked after every `apply`. A replay names them again, for their state may be what it makes.
    fn split_off(&mut self) -> Vec<SplitChild> {
        Vec::new()
    }
    /// Returns `true` if applying `command` may split its group. A machine that implements [`split_off`](Self::split_off)
    /// must implement this, too. Otherwise a change of the membership can remove all voters of a group before they have
    /// applied a split, and the new group then never elects a leader.
    fn may_split(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }
    /// Discards the state that the last `apply` made for `child`, a group that [`split_off`](Self::split_off) returned and
    /// that the worker does not open. That happens if this node's replica of `child` already has a state, is installing a
    /// snapshot, or was removed. A state that `child` had before the split must stay. Called in the turn of that `apply`,
    /// before any `freeze`.
    fn discard_child(&mut self, child: GroupId) {
        let _ = child;
    }
    /// Evaluates a read against the applied state. `stamp` is the leader's clock at the grant.
    fn query(&mut self, group: GroupId, query: &Bytes, stamp: Stamp) -> Queried;
    /// Evaluates a read as [`query`](Self::query) does, but never waits for the disk.
    ///
    /// # Errors
    ///
    /// Returns the last load that the read needs. The worker tries again when [`loaded`](Self::loaded) reaches it, and
    /// calls `query` after [`LOAD_ROUNDS_MAX`](crate::limits::LOAD_ROUNDS_MAX) rounds.
    fn try_query(&mut self, group: GroupId, query: &Bytes, stamp: Stamp) -> Result<Queried, LoadId> {
        Ok(self.query(group, query, stamp))
    }
    /// Answers a read before the `unapplied` entries that it must reflect, if they provably cannot change its answer. The
    /// answer must be exactly the one that [`query`](Self::query) would give after applying them. Returns `None` if that
    /// is not certain, and the read then waits for the entries. Must not block, and must not change the state.
    ///
    /// The worker calls this only while the group's entries wait for a load, and it may ask again after it has applied some
    /// of them. Committed entries never change, so the machine may remember what it has learned from them until they are
    /// applied or a snapshot replaces the state.
    ///
    /// # Errors
    ///
    /// Returns the last load that the read needs, as [`try_query`](Self::try_query) does.
    fn try_query_ahead(
        &mut self,
        group: GroupId,
        query: &Bytes,
        stamp: Stamp,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Bytes>, LoadId> {
        let _ = (group, query, stamp, unapplied);
        Ok(None)
    }
    /// Returns the ID up to which all loads have ended. Called at the end of every turn in which something waits for a
    /// load. When the value next advances, the machine must wake the worker with an event, such as a
    /// [`Completion::Checkpointed`](crate::Completion::Checkpointed) without rows.
    fn loaded(&mut self) -> LoadId {
        LoadId(u64::MAX)
    }
    /// The largest stamp applied in this group.
    fn clock(&self, group: GroupId) -> Stamp;
    /// Told when a turn begins, before anything else is asked in it: the host's monotonic time.
    fn tell_time(&mut self, now: Instant) {
        let _ = now;
    }
    /// This node leads the group: the stamp of what it proposes now, and by which its reads are judged. `wall` is what the
    /// host's wall clock shows; it may have been set forward or back.
    fn stamp(&mut self, group: GroupId, wall: Stamp) -> Stamp {
        wall.max(self.clock(group))
    }
    /// Freezes the memtables of all groups for the cut: writes from now on belong to the next one.
    fn freeze(&mut self, cut: CutId);
    /// What the node knows about the group (its range descriptor) as of the last applied entry; opaque.
    fn descriptor(&self, group: GroupId) -> Bytes;
    /// Bytes by which applying this command may let the state grow, at most; 0: it does not grow. Cheap: asked for
    /// every command that arrives.
    fn growth(&self, command: &[u8]) -> u64 {
        command.len() as u64
    }
    /// Returns `true` if a command whose [`growth`](Self::growth) is 0 may still add a little to the state, as setting a deadline
    /// does. It is accepted while disk space is short, but refused before it can take the space that deletes need.
    fn may_grow_slightly(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }
    /// Bytes that applying this command may take in memory besides those of the command itself: what it writes anew without naming it.
    fn rewrites(&self, group: GroupId, command: &[u8]) -> u64 {
        let _ = (group, command);
        0
    }
    /// A member of the group says that a replica of it is to live here, and `descriptor` is what its state machine knows of
    /// the group: may one be made, without state yet? Not while what `descriptor` claims belongs to another group of
    /// this node, on whichever worker: it is asked again. So none is made here of a group that a split is about to make,
    /// for that would be on another worker, whose votes this one does not know. As a rule no replica is made that was not
    /// ordered.
    fn may_create(&self, group: GroupId, descriptor: &Bytes) -> bool {
        let _ = (group, descriptor);
        false
    }
    /// Who applied it says that the group's replica on this node was removed, and none lives on this worker: may a tombstone keep
    /// it from ever coming? Not if it lives on another worker, or a split on that one is just making it. True: until `forget`,
    /// none is made elsewhere.
    fn may_bury(&self, group: GroupId) -> bool {
        let _ = group;
        true
    }
    /// Returns other nodes that may host `group` now. Called every few seconds while the local `replica` has no leader.
    ///
    /// The worker asks these nodes whether `replica` was removed. Without them, a replica that was removed while its node
    /// was down stays forever if all the members that it knew have left, too. A wrong node costs only a message, because
    /// only a replica that has applied the removal answers. Must not block.
    fn possible_hosts(&self, group: GroupId, replica: ReplicaId) -> Vec<NodeId> {
        let _ = (group, replica);
        Vec::new()
    }
    /// A snapshot of the group is offered whose state knows `descriptor`: does nothing that it claims belong to another group of
    /// this node, be it only one that was made without state? Asked again and again while it does.
    fn fits(&self, group: GroupId, descriptor: &Bytes) -> bool {
        let _ = (group, descriptor);
        true
    }
    /// The snapshot is here, staged. If it still fits, what it claims is the group's from now on: it will be installed.
    fn claim(&mut self, group: GroupId, descriptor: &Bytes) -> bool {
        self.fits(group, descriptor)
    }
    /// The group's replica here is gone, durably, and its state with it. Also of groups that were never opened.
    fn forget(&mut self, group: GroupId) {
        let _ = group;
    }
    /// The group's replica here is barred: it does nothing any more. Its state must say so from now on, so that a restart
    /// finds it. `applied` is the last entry that the state reflects.
    fn bar(&mut self, group: GroupId, applied: EntryId) {
        let _ = (group, applied);
    }
    /// Asked after every `open`: the group's state says that its replica here is barred.
    fn is_barred(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// A group begins to exist here (born, or restored): `applied` names the last entry its state reflects. Not called for a
    /// replica that is made without state: that one hears of its first snapshot's install.
    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId);
    /// A snapshot has taken the place of the group's state, durably: everything before is gone, and `snapshot` names the
    /// last entry that the state reflects now.
    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId);
}
