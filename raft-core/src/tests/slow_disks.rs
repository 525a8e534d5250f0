//! Measures failovers in simulated time, on disks whose writes all take equally long.

use crate::bugs::{ExtraBug, with_extra};
use crate::testing::Cluster;
use crate::{Instant, Options, ReplicaId};
use std::collections::BTreeMap;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(20);

/// A group in which each disk combines all waiting writes into one, and a message takes one step.
struct TimedGroup {
    cluster: Cluster,
    /// The time at which each busy disk finishes, and the number of writes that it then completes.
    writing: BTreeMap<ReplicaId, (Instant, usize)>,
}

impl TimedGroup {
    fn step(&mut self, write_time: Duration) {
        let cluster = &mut self.cluster;
        cluster.advance(STEP);
        let links: Vec<_> = cluster
            .links
            .iter()
            .map(|(link, queue)| (*link, queue.len()))
            .collect();
        for (link, count) in links {
            (0..count).for_each(|_| cluster.deliver(link, 0));
        }
        for id in cluster.up() {
            if let Some(&(end, count)) = self.writing.get(&id)
                && end <= cluster.now
            {
                self.writing.remove(&id);
                (0..count).for_each(|_| cluster.sync(id));
            }
            let count = cluster.hosts[&id].unsynced.len();
            if count > 0 {
                self.writing
                    .entry(id)
                    .or_insert((cluster.now + write_time, count));
            }
        }
    }

    /// Runs until a leader has committed its log, and returns that leader. Gives up after [`TIMEOUT`].
    fn elect(&mut self, write_time: Duration) -> Option<ReplicaId> {
        (0..TIMEOUT.as_millis() / STEP.as_millis()).find_map(|_| {
            self.step(write_time);
            self.cluster.up().into_iter().find(|id| {
                let replica = self.cluster.replica(*id).unwrap();
                replica.is_leader() && replica.commit_index() == replica.last().index
            })
        })
    }
}

/// Returns the sorted times from a leader's crash to its successor's first commit, for many seeds.
fn failovers(voters: u64, write_millis: u64) -> Vec<Duration> {
    let failover = |seed| {
        let mut group = TimedGroup {
            cluster: Cluster::new(Cluster::membership(voters, 0), Options::default(), seed),
            writing: BTreeMap::new(),
        };
        let leader = group.elect(STEP).unwrap();
        group.cluster.crash(leader);
        let crashed = group.cluster.now;
        group.elect(Duration::from_millis(write_millis));
        group.cluster.now - crashed
    };
    let mut times: Vec<_> = (0..30).map(failover).collect();
    times.sort();
    times
}

fn failovers_with_bug(voters: u64, write_millis: u64) -> Vec<Duration> {
    with_extra(ExtraBug::ElectionIgnoresSlowDisk, || {
        failovers(voters, write_millis)
    })
    .unwrap()
}

#[test]
fn slow_disks_elect_a_leader_within_a_few_writes() {
    for voters in [3, 5] {
        for millis in [100, 250, 400, 700, 1000] {
            let times = failovers(voters, millis);
            let median = times[times.len() / 2];
            let worst = times[times.len() - 1];
            println!("{voters} voters, {millis} ms: median {median:?}, worst {worst:?}");
            let round = Duration::from_millis(600 + 4 * millis);
            assert!(median <= round && worst <= 3 * round, "{times:?}");
        }
    }
}

#[test]
fn an_election_that_ignores_slow_disks_never_ends() {
    assert_eq!(failovers_with_bug(3, 400)[0], TIMEOUT);
}

#[test]
fn elections_on_ordinary_disks_are_not_extended() {
    for (voters, millis) in [(3, 5), (3, 40), (5, 5), (5, 40)] {
        assert_eq!(failovers(voters, millis), failovers_with_bug(voters, millis));
    }
}
