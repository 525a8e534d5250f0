//! Tracks whether a healing cluster makes progress.
//!
//! Progress is measured per replica, as the share of the entries agreed at the start of a phase that it has
//! logged and applied. Repeated elections, or a log that grows with uncommitted entries, do not count. The
//! world decides how long a stall may last.

use super::clock::Nanos;
use multiraft::{GroupId, Index, ReplicaId};
use std::collections::BTreeMap;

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
    pub(super) fn look(
        &mut self,
        now: Nanos,
        group: GroupId,
        replica: ReplicaId,
        (logged, applied): (Index, Index),
    ) {
        let goal = self.goals.get(&group).copied().unwrap_or_default();
        let mark = self.marks.entry((group, replica)).or_insert(Mark {
            moved: self.since,
            ..Mark::default()
        });
        let (logged, applied) = (logged.min(goal), applied.min(goal));
        if logged > mark.logged || applied > mark.applied {
            mark.moved = now;
        }
        mark.logged = mark.logged.max(logged);
        mark.applied = mark.applied.max(applied);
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
fn only_what_comes_nearer_to_what_was_agreed_counts() {
    let (group, replica, other) = (GroupId(1), ReplicaId(7), ReplicaId(8));
    let at = |logged, applied| (Index(logged), Index(applied));
    let mut progress = Progress::begin(100, [(group, Index(10))].into_iter());
    assert_eq!(progress.of_group(group), 100);
    progress.look(110, group, replica, at(4, 2));
    progress.look(120, group, replica, at(4, 2));
    assert_eq!(progress.of_replica(group, replica), 110, "it stands still");
    progress.look(130, group, replica, at(3, 2));
    progress.look(140, group, replica, at(4, 2));
    assert_eq!(progress.of_replica(group, replica), 110, "back where it was");
    progress.look(150, group, replica, at(10, 2));
    progress.look(160, group, replica, at(99, 2));
    assert_eq!(progress.of_replica(group, replica), 150, "beyond what was agreed");
    progress.look(170, group, other, at(1, 0));
    assert_eq!(
        (progress.of_replica(group, replica), progress.of_group(group)),
        (150, 170)
    );
}
