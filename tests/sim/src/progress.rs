//! Tracks whether a healing cluster makes progress.
//!
//! Progress is measured per replica, as the share of the entries agreed at the start of a phase that it has
//! logged and applied. Repeated elections, or a log that grows with uncommitted entries, do not count. The
//! pieces of a snapshot count for the replica that receives them, unless its transfer keeps restarting. The
//! world decides how long a stall may last.

use super::clock::Nanos;
use multiraft::{GroupId, Index, ReplicaId};
use std::collections::BTreeMap;

/// The number of snapshot transfers to one replica whose pieces count as progress in one phase. A healthy
/// cluster can need several, because a change of leader interrupts a transfer.
const TRANSFERS_MAX: u64 = 4;

/// The positions that each replica has reached, and the time of its last progress.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The start of the measurement.
    since: Nanos,
    /// The last agreed index of each group at the start.
    goals: BTreeMap<GroupId, Index>,
    marks: BTreeMap<(GroupId, ReplicaId), Mark>,
}

/// The highest positions that a replica has reached since the start.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    logged: Index,
    applied: Index,
    moved: Nanos,
    /// The number of snapshot transfers that have delivered a piece.
    transfers: u64,
    /// The number of the stream that delivered the last piece.
    stream: Option<u64>,
}

impl Progress {
    /// Starts to measure progress towards `goals`.
    pub(super) fn begin(now: Nanos, goals: impl Iterator<Item = (GroupId, Index)>) -> Progress {
        Progress {
            since: now,
            goals: goals.collect(),
            marks: BTreeMap::new(),
        }
    }

    /// Records a replica's last logged and last applied index.
    pub(super) fn observe(
        &mut self,
        now: Nanos,
        group: GroupId,
        replica: ReplicaId,
        (logged, applied): (Index, Index),
    ) {
        let goal = self.goals.get(&group).copied().unwrap_or_default();
        let mark = self.mark(group, replica);
        let logged = logged.min(goal);
        let applied = applied.min(goal);
        if logged > mark.logged || applied > mark.applied {
            mark.moved = now;
        }
        mark.logged = mark.logged.max(logged);
        mark.applied = mark.applied.max(applied);
    }

    /// Records that `stream` has delivered a piece of a snapshot to a replica. Returns `true` if the piece
    /// counts as progress.
    pub(super) fn receive_piece(
        &mut self,
        now: Nanos,
        group: GroupId,
        replica: ReplicaId,
        stream: u64,
    ) -> bool {
        let mark = self.mark(group, replica);
        mark.transfers += u64::from(mark.stream.replace(stream) != Some(stream));
        self.count_transfer(now, group, replica)
    }

    /// Counts the progress of a transfer at the time `at` for a replica that receives it or is queued behind it.
    /// Returns `false`, and counts nothing, if the replica's own snapshot keeps restarting.
    pub(super) fn count_transfer(&mut self, at: Nanos, group: GroupId, replica: ReplicaId) -> bool {
        let mark = self.mark(group, replica);
        let counts = mark.transfers <= TRANSFERS_MAX;
        if counts {
            mark.moved = mark.moved.max(at);
        }
        counts
    }

    /// Describes the replica that has received the most snapshot transfers, if they no longer count as progress.
    pub(super) fn restarting_snapshot(&self) -> Option<String> {
        let ((group, replica), mark) = self.marks.iter().max_by_key(|(_, mark)| mark.transfers)?;
        let transfers = mark.transfers;
        (transfers > TRANSFERS_MAX)
            .then(|| format!("the snapshot of {group} for {replica} was started {transfers} times"))
    }

    fn mark(&mut self, group: GroupId, replica: ReplicaId) -> &mut Mark {
        self.marks.entry((group, replica)).or_insert(Mark {
            moved: self.since,
            ..Mark::default()
        })
    }

    /// Returns the time of the replica's last progress, or the start of the phase.
    pub(super) fn of_replica(&self, group: GroupId, replica: ReplicaId) -> Nanos {
        self.marks
            .get(&(group, replica))
            .map_or(self.since, |mark| mark.moved)
    }

    /// Returns the time of the last progress of any replica, or the start of the phase.
    pub(super) fn of_all(&self) -> Nanos {
        let marks = self.marks.values();
        marks.map(|mark| mark.moved).max().unwrap_or(self.since)
    }

    /// Returns the time of the last progress of any replica of the group, or the start of the phase.
    pub(super) fn of_group(&self, group: GroupId) -> Nanos {
        let marks = self
            .marks
            .range((group, ReplicaId(0))..=(group, ReplicaId(u64::MAX)));
        marks.map(|(_, mark)| mark.moved).max().unwrap_or(self.since)
    }
}

#[test]
fn only_new_positions_up_to_the_agreed_index_count() {
    let group = GroupId(1);
    let replica = ReplicaId(7);
    let other = ReplicaId(8);
    let at = |logged, applied| (Index(logged), Index(applied));
    let mut progress = Progress::begin(100, [(group, Index(10))].into_iter());
    assert_eq!(progress.of_group(group), 100);
    progress.observe(110, group, replica, at(4, 2));
    progress.observe(120, group, replica, at(4, 2));
    assert_eq!(progress.of_replica(group, replica), 110, "it stands still");
    progress.observe(130, group, replica, at(3, 2));
    progress.observe(140, group, replica, at(4, 2));
    assert_eq!(progress.of_replica(group, replica), 110, "back where it was");
    progress.observe(150, group, replica, at(10, 2));
    progress.observe(160, group, replica, at(99, 2));
    assert_eq!(progress.of_replica(group, replica), 150, "beyond what was agreed");
    progress.observe(170, group, other, at(1, 0));
    assert_eq!(
        (progress.of_replica(group, replica), progress.of_group(group)),
        (150, 170)
    );
}

#[test]
fn pieces_count_only_for_their_receiver_and_only_for_a_few_transfers() {
    let group = GroupId(1);
    let replica = ReplicaId(7);
    let other = ReplicaId(8);
    let mut progress = Progress::begin(100, [(group, Index(10))].into_iter());
    for stream in 1..=TRANSFERS_MAX {
        assert!(progress.receive_piece(110, group, replica, stream));
        assert!(progress.receive_piece(120, group, replica, stream));
    }
    assert_eq!(progress.restarting_snapshot(), None);
    assert!(!progress.receive_piece(130, group, replica, TRANSFERS_MAX + 1));
    assert!(!progress.count_transfer(140, group, replica));
    assert!(progress.restarting_snapshot().is_some());
    assert_eq!(progress.of_replica(group, replica), 120);
    assert_eq!(progress.of_replica(group, other), 100);
}
