//! Measures for how long the local replicas leave committed entries unapplied. This module does no I/O.
//!
//! A slow or hung disk, a replay after a crash and a lack of CPU time all have that effect, so one measure
//! covers them. The number of unapplied entries would not do, because a busy replica always has some. So a
//! sample fixes a target, the replica's commit index, and the lag is the number of checks that it takes to
//! apply that entry.

use super::statuses::BATCH;
use multiraft::{GroupId, Index};
use std::collections::BTreeMap;

/// The applied index and the commit index of each replica that one check has sampled.
pub(super) type Samples = BTreeMap<GroupId, (Index, Index)>;

/// The replicas that had unapplied entries when they were last sampled.
#[derive(Debug, Default)]
pub(super) struct ApplyLag {
    targets: BTreeMap<GroupId, Target>,
    /// The position among the local groups at which the next check continues. `None` before the first check.
    next: Option<usize>,
}

#[derive(Debug)]
struct Target {
    index: Index,
    /// The number of checks that have found the entry unapplied since it became the target.
    checks: u32,
}

impl ApplyLag {
    /// Returns the groups that the next check must sample, given the sorted `local` groups.
    ///
    /// The first check samples all of them. Later ones sample those with a target, and one batch of the
    /// others in rotation, so that thousands of idle ranges cost little. A slow node lags in all its busy
    /// ranges, so any batch reveals it.
    pub(super) fn due(&mut self, local: &[GroupId]) -> Vec<GroupId> {
        self.targets.retain(|group, _| local.binary_search(group).is_ok());
        let first = self.next.unwrap_or(0);
        let count = self.next.map_or(local.len(), |_| local.len().min(BATCH));
        self.next = Some((first + count) % local.len().max(1));
        let batch = local.iter().cycle().skip(first).take(count);
        let others = batch.filter(|group| !self.targets.contains_key(*group));
        others.chain(self.targets.keys()).copied().collect()
    }

    /// Takes the samples of the groups that [`ApplyLag::due`] has returned.
    pub(super) fn update(&mut self, samples: &Samples) {
        let before = std::mem::take(&mut self.targets);
        for (&group, &(applied, commit)) in samples {
            let target = match before.get(&group) {
                Some(missed) if applied < missed.index => Target {
                    index: missed.index,
                    checks: missed.checks.saturating_add(1),
                },
                _ if applied < commit => Target {
                    index: commit,
                    checks: 0,
                },
                _ => continue,
            };
            self.targets.insert(group, target);
        }
    }

    /// Returns the groups that have left a committed entry unapplied for at least this many `checks`.
    pub(super) fn lagging(&self, checks: u32) -> impl Iterator<Item = GroupId> + '_ {
        let targets = self.targets.iter();
        let lagging = targets.filter(move |(_, target)| target.checks >= checks);
        lagging.map(|(group, _)| *group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_busy_replica_does_not_lag_but_one_that_crawls_does() {
        let mut lag = ApplyLag::default();
        let busy = GroupId(2);
        let crawling = GroupId(3);
        for check in 0..=3 {
            assert_eq!(lag.lagging(3).count(), 0);
            lag.update(&Samples::from([
                (busy, (Index(1000 * check), Index(1000 * check + 900))),
                (crawling, (Index(check), Index(10))),
            ]));
        }
        assert!(lag.lagging(1).eq([crawling]) && lag.lagging(3).eq([crawling]));
        lag.update(&Samples::from([(crawling, (Index(10), Index(10)))]));
        assert_eq!(lag.lagging(0).count(), 0);
    }

    #[test]
    fn all_groups_are_sampled_in_rotation_and_a_lagging_one_every_time() {
        let local: Vec<GroupId> = (1..=3 * BATCH as u64).map(GroupId).collect();
        let mut lag = ApplyLag::default();
        assert_eq!(lag.due(&local), local);
        lag.update(&Samples::from([(local[0], (Index(1), Index(2)))]));
        let mut sampled = BTreeSet::new();
        for _ in 0..3 {
            let due = lag.due(&local);
            assert!(due.contains(&local[0]) && due.len() <= BATCH + 1);
            sampled.extend(due);
        }
        assert_eq!(sampled.len(), local.len());
        assert!(lag.due(&[]).is_empty(), "a removed replica is forgotten");
    }
}
