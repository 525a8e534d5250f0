//! A test host for one replica, with a simulated disk.
//!
//! A crash loses the writes that were not synced, and the applied state that was not checkpointed. Disk
//! faults are left to the cluster simulator.

use crate::{
    Entry, EntryId, HardState, Index, Instant, LogWrite, Membership, Options, OrderId, Payload, Replica,
    ReplicaId, Restored, Snapshot, WriteId,
};
use std::collections::VecDeque;

/// The state of a replica that survives a crash.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The current term and vote.
    pub hard_state: HardState,
    /// The last truncated entry, after which the log starts.
    pub truncated: EntryId,
    /// The membership as of `truncated`.
    pub membership: Membership,
    /// The log entries after `truncated`.
    pub entries: Vec<Entry>,
    /// The stored commit index.
    pub commit: Index,
    /// The last index that the state machine's checkpoint covers.
    pub checkpointed: Index,
}

impl Disk {
    /// Returns the state from which to restart a replica.
    pub fn restored(&self) -> Restored {
        Restored {
            hard_state: self.hard_state,
            truncated: self.truncated,
            membership: self.membership.clone(),
            entries: self.entries.clone(),
            commit: self.commit.max(self.checkpointed),
            applied: self.checkpointed,
            checkpointed: self.checkpointed,
        }
    }

    /// Makes a write durable.
    ///
    /// # Panics
    ///
    /// Panics if the write would leave a gap in the log, or installs a snapshot that is not newer than the
    /// commit index.
    pub fn write(&mut self, write: &LogWrite) {
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        if let Some(snapshot) = &write.install {
            self.install(snapshot);
        }
        if let Some(first) = write.entries.first() {
            self.entries.truncate(self.position(first.id.index));
            assert_eq!(
                self.last().index.next(),
                first.id.index,
                "a write leaves a hole in the log"
            );
            self.entries.extend_from_slice(&write.entries);
        }
        self.commit = write.commit;
    }

    fn install(&mut self, snapshot: &Snapshot) {
        assert!(
            snapshot.id.index > self.commit.max(self.checkpointed),
            "an install leads back to {}",
            snapshot.id
        );
        self.truncated = snapshot.id;
        self.membership = snapshot.membership.clone();
        self.entries.clear();
        self.checkpointed = snapshot.id.index;
    }

    /// Returns the snapshot that a peer would receive, which covers the log up to the checkpoint.
    pub fn snapshot(&self) -> Snapshot {
        let inside = self.entries.iter();
        let inside: Vec<&Entry> = inside
            .take_while(|entry| entry.id.index <= self.checkpointed)
            .collect();
        let changes = inside.iter().rev().filter_map(|entry| match &entry.payload {
            Payload::Membership(membership) => Some(&**membership),
            _ => None,
        });
        Snapshot {
            id: inside.last().map_or(self.truncated, |entry| entry.id),
            membership: changes.into_iter().next().unwrap_or(&self.membership).clone(),
        }
    }

    /// Returns the ID of the last entry.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.truncated, |entry| entry.id)
    }

    /// Returns the entry at `index`, or `None` if it is truncated or does not exist yet.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        (index > self.truncated.index).then(|| self.entries.get(self.position(index)))?
    }

    /// Returns `true` if the log contains the entry `id`, or if its index is truncated.
    pub fn holds(&self, id: EntryId) -> bool {
        id.index <= self.truncated.index || self.entry(id.index).is_some_and(|entry| entry.id == id)
    }

    /// Truncates the log up to `index`.
    ///
    /// # Panics
    ///
    /// Panics if the checkpoint does not cover `index`, or if `index` is before the current truncation point.
    pub fn truncate(&mut self, index: Index) {
        assert!(
            index <= self.checkpointed,
            "the log is dropped before the state holds it"
        );
        let gone = self.position(index.next());
        for entry in self.entries.drain(..gone) {
            self.truncated = entry.id;
            if let Payload::Membership(membership) = entry.payload {
                self.membership = *membership;
            }
        }
    }

    fn position(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.truncated.index.0 - 1).expect("small logs")
    }
}

/// A running or crashed replica, with its disk.
#[derive(Debug)]
pub struct Host {
    /// The replica's ID.
    pub id: ReplicaId,
    /// The replica, or `None` while it is crashed.
    pub replica: Option<Replica>,
    /// The state that survives a crash.
    pub disk: Disk,
    /// Writes not yet synced, oldest first.
    pub unsynced: VecDeque<LogWrite>,
    /// The last durable write whose completion has not been reported to the replica.
    pub unreported: Option<WriteId>,
    /// Entries handed out and not yet applied, oldest first.
    pub unapplied: VecDeque<Entry>,
    /// The last applied index.
    pub applied: Index,
    /// The leader that `Ready.leadership` last reported.
    pub leader: Option<ReplicaId>,
    /// The number of times that the replica was started. It is part of the replica's seed.
    pub starts: u64,
    /// The snapshot that the replica is installing.
    pub arriving: Option<Arriving>,
}

/// A snapshot that a replica has accepted. The result is reported to the sender once the install is durable.
#[derive(Clone, Copy, Debug)]
pub struct Arriving {
    /// The sending replica.
    pub from: ReplicaId,
    /// The sender's start count when the snapshot was delivered. The result is not reported if the sender has
    /// restarted since.
    pub start: u64,
    /// The ID of the sender's request to send this snapshot.
    pub order: OrderId,
}

impl Host {
    /// Creates a host whose replica is not running yet.
    pub fn new(id: ReplicaId, disk: Disk) -> Host {
        Host {
            id,
            replica: None,
            disk,
            unsynced: VecDeque::new(),
            unreported: None,
            unapplied: VecDeque::new(),
            applied: Index(0),
            leader: None,
            starts: 0,
            arriving: None,
        }
    }

    /// Crashes the replica, which discards everything that is not durable.
    pub fn crash(&mut self) {
        self.replica = None;
        self.unsynced.clear();
        self.unreported = None;
        self.unapplied.clear();
        self.leader = None;
    }

    /// Starts the replica from its disk.
    ///
    /// # Panics
    ///
    /// Panics if `options` is invalid or the disk is inconsistent.
    pub fn restart(&mut self, options: Options, seed: u64, now: Instant) {
        self.starts += 1;
        let seed = seed.wrapping_mul(31).wrapping_add(self.starts);
        self.applied = self.disk.checkpointed;
        self.replica = Some(Replica::new(self.id, self.disk.restored(), options, seed, now));
    }
}
