//! What one turn may still take, so that nothing fills up: the log keeps a reserve for hard states and births, the memtables and
//! the disk have a bound. Decides who is refused and why; the storage says what is full.
//!
//! * A proposal that does not fit is refused as `Overloaded`: a checkpoint will make room.
//! * A proposal that grows the state is refused as `NoSpace` while this node is short of disk space, or while so many others are
//!   that a quorum would have to be among them. What shrinks the state still works. To know of the others, each node that is
//!   short says so in every frame. A leader that looked at its own disk alone would fill those of its followers; one that stopped
//!   for any short node would stop for a single one.
//! * An append whose commands do not fit here is dropped, as the network may. Its leader sends it again, one append a heartbeat,
//!   until there is room. A follower that took everything would fill the reserve that its elections need as soon as a checkpoint
//!   stalls. An append with a command that this node's log can never take is dropped, too: the replica stays behind, but the
//!   process lives.
//! * The last entry of a turn may take more memory than is left. A worker's share may be smaller than one entry, and then no checkpoint
//!   would ever make room for it.
//!
//! Entries without a command (a new leader's first, membership changes) are never refused: the reserve is for them.

use crate::limits::ENTRY_ROOM_OVERHEAD;
use crate::types::{Entry, Instant, Membership, NodeId, Payload, Refusal, ReplicaId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Slight growth for a majority that is short of space may take one part in this many of the room in the log.
const RATION_SHARE: u64 = 128;

/// What a store still takes from one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Bytes of entries that fit into the log before its reserve.
    pub log_bytes: u64,
    /// Bytes by which the applied state may grow in memory. One entry may go beyond it.
    pub memory_bytes: u64,
    /// Space on disk.
    pub space: Space,
}

/// How much space there is on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// Enough.
    #[default]
    Ample,
    /// The state must not grow any more: leaders refuse it.
    Short,
    /// It must not grow whoever asks: followers leave it, too. What is left is for what shrinks it.
    Low,
    /// Not even what shrinks the state can be written out: only hard states and the like are taken.
    Gone,
}

impl Room {
    /// No bound at all.
    pub const UNBOUNDED: Room = Room {
        log_bytes: u64::MAX,
        memory_bytes: u64::MAX,
        space: Space::Ample,
    };

    /// Nothing more until a checkpoint made room.
    pub const NONE: Room = Room {
        log_bytes: 0,
        memory_bytes: 0,
        space: Space::Ample,
    };
}

/// What was refused, by reason. Proposals were answered so; appends were dropped and come again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Refusals {
    /// Proposals: too much waits already.
    pub waiting: u64,
    /// Proposals: the log is full up to its reserve.
    pub log: u64,
    /// Proposals: the memtables are full.
    pub memory: u64,
    /// Proposals: disk space is short, here or on too many other nodes.
    pub space: u64,
    /// Proposals: larger than the log can ever take.
    pub too_large: u64,
    /// Appends: the log is full up to its reserve, or the memtables are.
    pub appends_full: u64,
    /// Appends: there is no disk space.
    pub appends_space: u64,
    /// Appends: an entry is larger than the log can ever take.
    pub appends_too_large: u64,
}

/// What this turn may take.
#[derive(Debug)]
pub(crate) struct Allowance {
    room: Room,
    /// Nodes that said they are short of space, and until when that counts.
    short: BTreeMap<NodeId, Instant>,
    /// The log bytes of slight growth that were sent to a majority that is short of space, since a node last recovered.
    rationed_bytes: u64,
    pub(crate) refusals: Refusals,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance {
            room: Room::UNBOUNDED,
            short: BTreeMap::new(),
            rationed_bytes: 0,
            refusals: Refusals::default(),
        }
    }
}

impl Allowance {
    /// A turn begins.
    pub(crate) fn begin(&mut self, now: Instant, room: Room) {
        self.room = room;
        let before = self.short.len();
        self.short.retain(|_, until| *until > now);
        if self.short.len() < before {
            self.rationed_bytes = 0;
        }
    }

    /// Whether other nodes should hear that this one is short of space.
    pub(crate) fn is_short(&self) -> bool {
        self.room.space > Space::Ample
    }

    /// A node says that it is short of space. It says so in every frame, so silence means that it no longer is.
    pub(crate) fn on_short(&mut self, node: NodeId, now: Instant, patience: Duration) {
        self.short.insert(node, now + patience);
    }

    /// A proposal of `bytes` that may let the state grow by `growth` bytes.
    pub(crate) fn admit_proposal(
        &mut self,
        membership: &Membership,
        bytes: usize,
        growth: u64,
    ) -> Result<(), Refusal> {
        let is_spaceless = match self.room.space {
            Space::Ample => growth > 0 && self.too_many_are_short(membership),
            Space::Short | Space::Low => growth > 0,
            Space::Gone => true,
        };
        let (log, memory) = cost(bytes, growth);
        if is_spaceless {
            self.refusals.space += 1;
            return Err(Refusal::NoSpace);
        } else if log > self.room.log_bytes {
            self.refusals.log += 1;
            return Err(Refusal::Overloaded);
        } else if self.room.memory_bytes == 0 {
            self.refusals.memory += 1;
            return Err(Refusal::Overloaded);
        }
        self.take(log, memory);
        Ok(())
    }

    /// Admits a proposal of `bytes` that may add a little to the state, as setting a deadline does. Such proposals must stop
    /// before they take the space that deletes need. Peers do not report how short of space they are, so only a fixed amount
    /// is sent to a majority that is short.
    pub(crate) fn admit_slight_growth(
        &mut self,
        membership: &Membership,
        bytes: usize,
    ) -> Result<(), Refusal> {
        let is_rationed = self.too_many_are_short(membership);
        let is_used_up = is_rationed && self.rationed_bytes > self.room.log_bytes / RATION_SHARE;
        if self.room.space >= Space::Low || is_used_up {
            self.refusals.space += 1;
            return Err(Refusal::NoSpace);
        }
        self.admit_proposal(membership, bytes, 0)?;
        self.rationed_bytes += if is_rationed { cost(bytes, 0).0 } else { 0 };
        Ok(())
    }

    /// How many of an append's entries are taken, from the first one on. `growth` is the state machine's.
    pub(crate) fn append(
        &mut self,
        entries: &[Entry],
        payload_bytes_max: usize,
        growth: impl Fn(&[u8]) -> u64,
    ) -> usize {
        for (at, entry) in entries.iter().enumerate() {
            let Payload::Command(_, bytes) = &entry.payload else {
                continue;
            };
            let growth = growth(bytes);
            let (log, memory) = cost(bytes.len(), growth);
            if bytes.len() > payload_bytes_max {
                self.refusals.appends_too_large += 1;
            } else if self.room.space == Space::Gone || (growth > 0 && self.room.space == Space::Low) {
                self.refusals.appends_space += 1;
            } else if log > self.room.log_bytes || self.room.memory_bytes == 0 {
                self.refusals.appends_full += 1;
            } else {
                self.take(log, memory);
                continue;
            }
            return at;
        }
        entries.len()
    }

    /// What was just admitted writes so much anew. It is taken in any case, or with little memory it never would be; others wait.
    pub(crate) fn rewrite(&mut self, bytes: u64) {
        self.room.memory_bytes = self.room.memory_bytes.saturating_sub(bytes);
    }

    fn take(&mut self, log: u64, memory: u64) {
        self.room.log_bytes -= log;
        self.room.memory_bytes = self.room.memory_bytes.saturating_sub(memory);
    }

    /// Whether every quorum needs a node that is short of space.
    fn too_many_are_short(&self, membership: &Membership) -> bool {
        let is_short = |id: &&ReplicaId| {
            let node = membership.nodes.get(id);
            node.is_some_and(|node| self.short.contains_key(node))
        };
        let lacks =
            |half: &BTreeSet<ReplicaId>| half.iter().filter(is_short).count() * 2 >= half.len().max(1);
        !self.short.is_empty() && (lacks(&membership.voters) || lacks(&membership.outgoing))
    }
}

/// Bytes in the log and in memory.
fn cost(bytes: usize, growth: u64) -> (u64, u64) {
    let log = bytes as u64 + ENTRY_ROOM_OVERHEAD;
    (log, growth.max(bytes as u64) + ENTRY_ROOM_OVERHEAD)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{EntryId, Stamp};
    use bytes::Bytes;

    fn three() -> Membership {
        Membership::of_voters((1..=3).map(|n| (ReplicaId(n), NodeId(n))))
    }

    fn with(room: Room) -> Allowance {
        let mut allowance = Allowance::default();
        allowance.begin(Instant(0), room);
        allowance
    }

    fn command(bytes: usize) -> Entry {
        Entry {
            id: EntryId::new(1, 1),
            payload: Payload::Command(Stamp(0), Bytes::from(vec![0; bytes])),
        }
    }

    #[test]
    fn a_turn_takes_what_fits_and_no_more() {
        let each = 100 + ENTRY_ROOM_OVERHEAD;
        let mut log = with(Room {
            log_bytes: 2 * each,
            ..Room::UNBOUNDED
        });
        assert_eq!(log.admit_proposal(&three(), 100, 0), Ok(()));
        assert_eq!(log.append(&[command(100)], 100, |_| 0), 1);
        assert_eq!(log.admit_proposal(&three(), 100, 0), Err(Refusal::Overloaded));
        assert_eq!(log.append(&[command(100)], 100, |_| 0), 0);
        assert_eq!((log.refusals.log, log.refusals.appends_full), (1, 1));
        let mut memory = with(Room {
            memory_bytes: each,
            ..Room::UNBOUNDED
        });
        assert_eq!(memory.admit_proposal(&three(), 1, 100), Ok(()));
        assert_eq!(memory.admit_proposal(&three(), 1, 0), Err(Refusal::Overloaded));
        assert_eq!(memory.refusals.memory, 1);
    }

    #[test]
    fn what_is_written_anew_takes_memory_from_others_and_keeps_nobody_out_for_ever() {
        let each = 100 + ENTRY_ROOM_OVERHEAD;
        let mut memory = with(Room {
            memory_bytes: 4 * each,
            ..Room::UNBOUNDED
        });
        assert_eq!(memory.admit_proposal(&three(), 100, 0), Ok(()));
        memory.rewrite(100 * each);
        assert_eq!(memory.admit_proposal(&three(), 100, 0), Err(Refusal::Overloaded));
    }

    #[test]
    fn the_reserve_is_for_entries_without_a_command() {
        let mut full = with(Room::NONE);
        let noop = Entry {
            id: EntryId::new(1, 1),
            payload: Payload::Noop(Stamp(0)),
        };
        assert_eq!(full.append(&[noop, command(1)], 100, |_| 0), 1);
    }

    #[test]
    fn without_space_only_what_does_not_grow_is_taken_and_without_any_nothing() {
        let space = |space| {
            with(Room {
                space,
                ..Room::UNBOUNDED
            })
        };
        let mut short = space(Space::Short);
        assert_eq!(short.admit_proposal(&three(), 1, 1), Err(Refusal::NoSpace));
        assert_eq!(short.admit_proposal(&three(), 1, 0), Ok(()));
        assert_eq!(short.append(&[command(1)], 9, |_| 1), 1, "a follower goes on");
        let mut low = space(Space::Low);
        assert_eq!(low.append(&[command(1)], 9, |_| 1), 0, "but not to its end");
        assert_eq!(low.append(&[command(1)], 9, |_| 0), 1);
        assert_eq!(low.admit_proposal(&three(), 1, 0), Ok(()));
        let mut gone = space(Space::Gone);
        assert_eq!(gone.admit_proposal(&three(), 1, 0), Err(Refusal::NoSpace));
        assert_eq!(gone.append(&[command(1)], 9, |_| 0), 0);
    }

    #[test]
    fn slight_growth_stops_before_it_takes_the_space_for_deletes() {
        let room = |space| Room {
            space,
            log_bytes: 10 * RATION_SHARE * (100 + ENTRY_ROOM_OVERHEAD),
            ..Room::UNBOUNDED
        };
        let admitted = |allowance: &mut Allowance| {
            let admit = |_: &i32| allowance.admit_slight_growth(&three(), 100).is_ok();
            (0..100).take_while(admit).count()
        };
        assert_eq!(admitted(&mut with(room(Space::Short))), 100);
        assert_eq!(admitted(&mut with(room(Space::Low))), 0);
        let (mut leader, patience) = (with(room(Space::Ample)), Duration::from_secs(1));
        for round in [Instant(0), Instant(0) + patience] {
            leader.begin(round, room(Space::Ample));
            leader.on_short(NodeId(2), round, patience);
            assert_eq!(admitted(&mut leader), 100);
            leader.begin(round, room(Space::Ample));
            leader.on_short(NodeId(3), round, patience);
            assert_eq!(admitted(&mut leader), 10);
            assert_eq!(leader.admit_proposal(&three(), 100, 0), Ok(()));
        }
    }

    #[test]
    fn growth_needs_a_quorum_of_nodes_with_space() {
        let mut allowance = with(Room::UNBOUNDED);
        let patience = Duration::from_secs(1);
        allowance.on_short(NodeId(2), Instant(0), patience);
        assert_eq!(
            allowance.admit_proposal(&three(), 1, 1),
            Ok(()),
            "two of three have space"
        );
        allowance.on_short(NodeId(3), Instant(5), patience);
        assert_eq!(allowance.admit_proposal(&three(), 1, 1), Err(Refusal::NoSpace));
        assert_eq!(allowance.admit_proposal(&three(), 1, 0), Ok(()));
        allowance.begin(Instant(0) + patience, Room::UNBOUNDED);
        assert_eq!(
            allowance.admit_proposal(&three(), 1, 1),
            Ok(()),
            "node 2 says so no more"
        );
    }

    #[test]
    fn of_many_entries_those_are_taken_that_there_is_room_for() {
        let mut memory = with(Room {
            memory_bytes: 2 * (400 + ENTRY_ROOM_OVERHEAD),
            ..Room::UNBOUNDED
        });
        let entries: Vec<Entry> = (0..5).map(|_| command(1)).collect();
        assert_eq!(memory.append(&entries, 100, |_| 400), 2);
        assert_eq!(memory.append(&entries, 100, |_| 400), 0);
    }

    #[test]
    fn an_entry_larger_than_a_workers_share_of_memory_is_taken_alone() {
        let small = || {
            with(Room {
                memory_bytes: 10,
                ..Room::UNBOUNDED
            })
        };
        assert_eq!(small().append(&[command(100), command(1)], 100, |_| 0), 1);
        assert_eq!(small().admit_proposal(&three(), 100, 0), Ok(()));
    }

    #[test]
    fn an_entry_that_never_fits_is_not_taken() {
        let mut allowance = with(Room::UNBOUNDED);
        assert_eq!(allowance.append(&[command(100)], 100, |_| 0), 1);
        assert_eq!(allowance.append(&[command(101)], 100, |_| 0), 0);
        assert_eq!(allowance.refusals.appends_too_large, 1);
    }
}
