//! Measures the age of the entries that wait for a group's state machine.
//!
//! The age of a backlog is the time since its oldest entry was committed. A leader whose backlog stays old
//! offers its group to other voters, and a replica with an old backlog refuses the leadership.

use crate::types::{Index, Instant};
use std::collections::VecDeque;
use std::time::Duration;

/// The age from which a backlog counts as old.
pub(super) const OLD_AGE: Duration = Duration::from_millis(100);
/// The time within which commits share one record, so that a long backlog needs few records.
const AGE_RESOLUTION: Duration = Duration::from_millis(10);

/// The measurements of one group that has had committed entries recently.
#[derive(Debug, Default)]
pub(super) struct ApplyLag {
    /// The commit indexes that may not be applied yet, each with the time at which it was reached.
    commits: VecDeque<(Index, Instant)>,
    /// The time for which the backlog has been old, minus the time for which it has not.
    old_for: Duration,
}

impl ApplyLag {
    /// Records that the entries after `applied` and up to `commit` wait for the machine.
    pub(super) fn on_commit(&mut self, applied: Index, commit: Index, now: Instant) {
        while self.commits.front().is_some_and(|(index, _)| *index <= applied) {
            self.commits.pop_front();
        }
        match self.commits.back_mut() {
            Some((index, _)) if *index >= commit => {}
            Some((index, since)) if now - *since < AGE_RESOLUTION => *index = commit,
            _ => self.commits.push_back((commit, now)),
        }
    }

    /// Returns the time since the entry after `applied` was committed, or zero if it is not committed.
    pub(super) fn age(&self, applied: Index, now: Instant) -> Duration {
        let oldest = self.commits.iter().find(|(index, _)| *index > applied);
        oldest.map_or(Duration::ZERO, |(_, since)| now - *since)
    }

    /// Returns `true` if the backlog has been old recently.
    pub(super) fn was_old(&self) -> bool {
        !self.old_for.is_zero()
    }

    /// Counts the `elapsed` time for or against a backlog of this `age`. Returns `true`, and starts again,
    /// when the backlog has been old for `limit` longer than it has not.
    ///
    /// A limit on the age itself would miss an overloaded machine, because admission keeps that age low.
    pub(super) fn stays_old(&mut self, age: Duration, elapsed: Duration, limit: Duration) -> bool {
        self.old_for = if age >= OLD_AGE {
            self.old_for + elapsed
        } else {
            self.old_for.saturating_sub(elapsed)
        };
        let is_over_limit = self.old_for >= limit;
        if is_over_limit {
            self.old_for = Duration::ZERO;
        }
        is_over_limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn at(count: u64) -> Instant {
        Instant(0) + millis(count)
    }

    #[test]
    fn the_age_is_that_of_the_oldest_unapplied_entry() {
        let mut backlog = ApplyLag::default();
        backlog.on_commit(Index(0), Index(2), at(0));
        backlog.on_commit(Index(0), Index(2), at(500));
        backlog.on_commit(Index(1), Index(3), at(1000));
        let ages = [1, 2, 3].map(|applied| backlog.age(Index(applied), at(3000)));
        assert_eq!(ages, [3 * SECOND, 2 * SECOND, Duration::ZERO]);
    }

    #[test]
    fn a_backlog_stays_old_only_if_it_is_old_for_most_of_the_time() {
        for (old_of_ten, expected) in [(10, true), (8, true), (4, false)] {
            let mut backlog = ApplyLag::default();
            let stays_old = (0..100).any(|step| {
                let age = OLD_AGE * u32::from(step % 10 < old_of_ten);
                backlog.stays_old(age, millis(50), 2 * SECOND)
            });
            assert_eq!(stays_old, expected, "{old_of_ten}");
        }
    }
}
