//! The part of a state machine that reads the disk and computes long entries without blocking its worker.

use super::{Queried, StateMachine};
use crate::types::{Entry, GroupId, Index, Timestamp};
use bytes::Bytes;
use raft_core::Replica;

/// Identifies a load, which is a read from the disk that runs in the background. IDs ascend in the order in
/// which the loads were requested.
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

    /// Wraps the entries of `replica` after `applied`, up to and including `last`.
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

    /// Returns the entries after `index`, in order and without gaps. Returns none if they are not in memory,
    /// so the caller must check that it has reached [`last`](Self::last).
    pub fn after(&self, index: Index) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let after = index.max(self.applied);
        let last = self.last;
        let (log, slice) = match self.source {
            Source::Log(replica) => (Some(replica.committed_after(after)), &[][..]),
            Source::Slice(all) => (None, &all[all.partition_point(|entry| entry.id.index <= after)..]),
        };
        let entries = log.into_iter().flatten().chain(slice);
        entries.take_while(move |entry| entry.id.index <= last)
    }
}

/// A state machine that loads rows, or computes long entries, in the background.
///
/// These methods only avoid waits, so [`StateMachine::apply`] and [`StateMachine::query`] must still be able to
/// read from the disk.
pub trait Loads: StateMachine {
    /// Applies as many of the first `entries` as it can without waiting for the disk, and pushes one answer for each
    /// of them. They must have the same effect as in [`apply`](StateMachine::apply), and the others must have none.
    ///
    /// The worker calls this first, and passes only the remaining entries to [`prepare`](Self::prepare) and `apply`.
    /// Entries whose rows are in memory are then examined once instead of twice. The default applies none.
    fn try_apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let _ = (group, entries, answers);
    }

    /// Applies a prefix of `entries`, and pushes one answer for each applied entry onto the empty `answers`. The
    /// default calls [`try_apply`](Self::try_apply), and then [`prepare`](Self::prepare) and [`apply`](StateMachine::apply)
    /// for the remaining entries.
    ///
    /// The worker checks its time only between batches. A machine that measures its work can therefore end the batch
    /// early, by returning `Ok` after at least one entry. The remaining entries must have had no effect, and begin
    /// the next batch.
    ///
    /// # Errors
    ///
    /// Returns the load for which the remaining entries must wait, as `prepare` does.
    ///
    /// # Panics
    ///
    /// The default panics if `apply` does not push one answer per entry.
    fn apply_prefix(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        answers: &mut Vec<Bytes>,
    ) -> Result<(), LoadId> {
        self.try_apply(group, entries, answers);
        let rest = &entries[answers.len()..];
        if !rest.is_empty() {
            self.prepare(group, rest)?;
            self.apply(group, rest, answers);
        }
        assert_eq!(answers.len(), entries.len(), "one answer per applied entry");
        Ok(())
    }

    /// Starts loading from the disk whatever [`apply`](StateMachine::apply) will read for `entries`. Must not block,
    /// and must not change the state.
    ///
    /// The worker calls this before each `apply`. It may also call it for entries that are not committed yet,
    /// or that do not directly follow the applied state, and then ignores the result.
    ///
    /// # Errors
    ///
    /// Returns the last load that the entries need. The worker serves other groups until
    /// [`loaded`](Self::loaded) reaches it, and then tries the same entries again. After
    /// [`LOAD_ROUNDS_MAX`](crate::limits::LOAD_ROUNDS_MAX) rounds it applies them one at a time without
    /// further loads.
    fn prepare(&mut self, group: GroupId, entries: &[Entry]) -> Result<(), LoadId> {
        let _ = (group, entries);
        Ok(())
    }

    /// Evaluates a read as [`query`](StateMachine::query) does, but never waits for the disk.
    ///
    /// # Errors
    ///
    /// Returns the last load that the read needs. The worker tries again when [`loaded`](Self::loaded)
    /// reaches it, and calls `query` after [`LOAD_ROUNDS_MAX`](crate::limits::LOAD_ROUNDS_MAX) rounds.
    fn try_query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Result<Queried, LoadId> {
        Ok(self.query(group, query, timestamp))
    }

    /// Answers a read before the `unapplied` entries that it must reflect, if they provably cannot change its
    /// answer. The answer must be exactly the one that [`query`](StateMachine::query) would give after applying them.
    /// Returns `None` if that is not certain, and the read then waits for the entries. Must not block, and
    /// must not change the state.
    ///
    /// The worker calls this only while the group's entries wait for a load, and it may ask again after it
    /// has applied some of them. Committed entries never change, so the machine may remember what it has
    /// learned from them until they are applied or a snapshot replaces the state.
    ///
    /// # Errors
    ///
    /// Returns the last load that the read needs, as [`try_query`](Self::try_query) does.
    fn try_query_ahead(
        &mut self,
        group: GroupId,
        query: &Bytes,
        timestamp: Timestamp,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Bytes>, LoadId> {
        let _ = (group, query, timestamp, unapplied);
        Ok(None)
    }

    /// Returns the ID up to which all disk loads have completed. Called at the end of every turn in which a
    /// read or an entry waits for a load. When the value next advances, the machine must wake the worker with
    /// an event, such as a [`Completion::Checkpointed`](crate::Completion::Checkpointed) without rows.
    fn loaded(&mut self) -> LoadId {
        LoadId(u64::MAX)
    }

    /// Returns the loads that have completed before an older one, so that a slow load delays only the requests that
    /// need it. Called after each call of [`loaded`](Self::loaded). The default returns none.
    ///
    /// A machine that implements this must also wake the worker for such a load. If a read or a batch needs several
    /// loads, the ID that the machine reports for it must not be returned before all of them have completed.
    fn take_loaded(&mut self) -> Vec<LoadId> {
        Vec::new()
    }

    /// Returns how many of the committed `entries`, which directly follow the applied state, the worker should apply
    /// next. The worker calls this before each batch. The default is all of them.
    ///
    /// A machine returns 0 while it computes the effect of a long entry on another thread. The worker then *holds* the
    /// group until [`take_resumed`](Self::take_resumed) names it. A held group applies nothing, and its reads wait. Its
    /// heartbeats, replication and checkpoints continue, and it may install a snapshot, or be barred or removed.
    fn applicable(&mut self, group: GroupId, entries: &[Entry]) -> usize {
        let _ = group;
        entries.len()
    }

    /// Returns the held groups for which the worker should call [`applicable`](Self::applicable) again. Called at the
    /// start and at the end of every turn. The machine must wake the worker as for [`loaded`](Self::loaded).
    ///
    /// Each held group must be returned at some time, even if a snapshot has replaced its state. It is harmless to
    /// return other groups.
    fn take_resumed(&mut self) -> Vec<GroupId> {
        Vec::new()
    }
}
