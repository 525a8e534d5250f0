//! How many replicas of the ranges are there, and what may stop without harm: the line `replicas` of `flotilla status`. Pure.

use super::orders::{answers, counted, is_full, is_up, named, wanted};
use super::{Health, Picture, Range, plan};
use multiraft::GroupId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// What the cluster bears.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Redundancy {
    /// Replicas that a range should have.
    wanted: usize,
    /// Ranges by the number of replicas that are there.
    ranges: BTreeMap<usize, usize>,
    /// Ranges that can decide nothing, the meta group among them.
    lost: Vec<u64>,
    /// So many nodes may stop, whichever they are.
    spare: usize,
    /// Nodes without which some range could decide nothing.
    needed: Vec<u64>,
    /// Nodes that are there.
    up: usize,
    /// Nodes with replicas that are not.
    down: Vec<u64>,
    /// Nodes with replicas whose disks are nearly full.
    full: Vec<u64>,
    /// When what is missing is back, if anything is.
    outlook: Option<String>,
}

impl Redundancy {
    pub(crate) fn of(picture: &Picture) -> Redundancy {
        let mut found = Redundancy {
            wanted: usize::from(picture.settings.replicas),
            spare: usize::MAX,
            up: picture.nodes.keys().filter(|node| is_up(picture, **node)).count(),
            ..Redundancy::default()
        };
        let (mut needed, mut down, mut full) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (id, range) in &picture.ranges {
            let there: Vec<u64> = range
                .voters()
                .filter(|home| answers(picture, range, *home))
                .collect();
            let least = range.voters().count() / 2 + 1;
            if GroupId(*id) != GroupId::META {
                let count = counting(picture, range, wanted(picture, *id));
                *found.ranges.entry(count).or_default() += 1;
            }
            found.lost.extend((there.len() < least).then_some(*id));
            // A replica on a full disk votes, but soon takes no more writes.
            let (short, able): (Vec<u64>, Vec<u64>) =
                there.into_iter().partition(|home| is_full(picture, *home));
            found.spare = found.spare.min(able.len().saturating_sub(least));
            if able.len() <= least {
                needed.extend(able);
            }
            full.extend(short);
            down.extend(range.homes.iter().copied().filter(|home| !is_up(picture, *home)));
        }
        found.needed = needed.into_iter().collect();
        found.down = down.into_iter().collect();
        found.full = full.into_iter().collect();
        if found.lost.is_empty() && found.ranges.keys().any(|there| *there < found.wanted) {
            found.outlook = outlook(picture, &found.down);
        }
        found
    }

    /// Every range has all its replicas, and any one node may stop.
    #[cfg(test)]
    pub(super) fn is_whole(&self) -> bool {
        let short = self.ranges.keys().any(|there| *there < self.wanted);
        !short && self.lost.is_empty() && self.spare > 0
    }

    /// In a line.
    pub(crate) fn text(&self) -> String {
        let mut ranges = self.ranges.iter().rev();
        let Some((most, count)) = ranges.next() else {
            return "no range is known yet".to_owned();
        };
        let first = match count {
            1 => "1 range".to_owned(),
            count => format!("{count} ranges"),
        };
        let mut text = format!("{first} with {most} of {} replicas", self.wanted);
        for (replicas, count) in ranges {
            text.push_str(&format!(", {count} with {replicas}"));
        }
        if !self.down.is_empty() {
            let verb = if self.down.len() == 1 { "is" } else { "are" };
            text.push_str(&format!("; {} {verb} down", named("node", &self.down)));
        }
        text.extend(self.lack_of_space().map(|lack| format!("; {lack}")));
        let outlook = self.outlook.as_ref().map(|outlook| format!("; {outlook}"));
        format!("{text}; {}{}", self.bears(), outlook.unwrap_or_default())
    }

    /// Whose disks are nearly full, if anybody's are.
    pub(crate) fn lack_of_space(&self) -> Option<String> {
        (!self.full.is_empty()).then(|| format!("disk space is short on {}", named("node", &self.full)))
    }

    fn bears(&self) -> String {
        match (&self.lost[..], self.spare) {
            ([], 0) if self.needed.len() == self.up || self.needed.is_empty() => {
                "no node may stop".to_owned()
            }
            ([], 0) => format!("{} must not stop", named("node", &self.needed)),
            ([], 1) => "any one node may stop".to_owned(),
            ([], spare) => format!("any {spare} nodes may stop"),
            (lost, _) => format!("no majority in {}", named("range", lost)),
        }
    }

    pub(crate) fn json(&self) -> Value {
        let complete = self.ranges.get(&self.wanted).copied().unwrap_or_default();
        json!({
            "wanted": self.wanted,
            "completeRanges": complete,
            "rangesWithoutMajority": self.lost,
            "nodesThatMayStop": if self.lost.is_empty() { self.spare } else { 0 },
            "nodesDown": self.down,
            "nodesShortOfSpace": self.full,
        })
    }
}

/// Replicas of the range that count. A learner does only while it waits for a companion: otherwise it would vote if it had caught up.
fn counting(picture: &Picture, range: &Range, wanted: usize) -> usize {
    let counts = |home: &&u64| range.homes.len() < wanted || !range.learners.contains(home);
    let homes = range.homes.iter().filter(counts);
    homes
        .filter(|home| answers(picture, range, **home))
        .count()
        .min(wanted)
}

/// When the replicas that are missing are back. None: there never were more nodes.
fn outlook(picture: &Picture, down: &[u64]) -> Option<String> {
    let running = picture.running.iter().map(|operation| &operation.planned);
    let coming = running.filter(|planned| planned.kind.changes(planned.node).0.is_some());
    if let count @ 1.. = coming.count() {
        return Some(format!(
            "{} under way (`flotilla ops ls`)",
            counted(count, "new replica")
        ));
    }
    let (mut then, mut seconds) = (picture.clone(), 0);
    for (_, node) in then.nodes.iter_mut().filter(|(id, _)| down.contains(id)) {
        if let Health::Silent(silent) = node.health {
            seconds = seconds.max(picture.dead_after.saturating_sub(silent));
        }
        node.health = Health::Dead;
    }
    let plan = plan(&then);
    match (plan.repairs, plan.blocked.len()) {
        (0, 0) => None,
        (0, _) => Some("no other node can take what is missing (`flotilla balance plan`)".to_owned()),
        _ if seconds == 0 => Some("what is missing is replaced now".to_owned()),
        _ => Some(format!("what is not back in {seconds} s is replaced")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::orders::tests::{cluster, put_down};
    use super::*;
    use crate::balance::orders::{Order, Wish, weigh};
    use crate::cluster::fitness::{Fault, described};

    fn text(picture: &Picture) -> String {
        Redundancy::of(picture).text()
    }

    #[test]
    fn a_whole_cluster_says_how_many_nodes_may_stop() {
        assert_eq!(
            text(&cluster(3, 3)),
            "4 ranges with 3 of 3 replicas; any one node may stop"
        );
        let mut five = cluster(5, 5);
        five.settings.replicas = 5;
        assert_eq!(text(&five), "4 ranges with 5 of 5 replicas; any 2 nodes may stop");
        assert_eq!(
            text(&cluster(1, 1)),
            "4 ranges with 1 of 3 replicas; no node may stop"
        );
        assert_eq!(text(&Picture::default()), "no range is known yet");
    }

    #[test]
    fn a_replica_on_a_full_disk_is_not_counted_on() {
        let mut picture = cluster(3, 3);
        picture.nodes.get_mut(&3).unwrap().unfit = described(Fault::FullDisk as u8);
        assert_eq!(
            text(&picture),
            "4 ranges with 3 of 3 replicas; disk space is short on node 3; nodes 1, 2 must not stop"
        );
        let drain = |node| {
            weigh(
                &picture,
                &Order::Node {
                    node,
                    wish: Wish::Drain,
                },
            )
        };
        let why = drain(1).expect_err("writes would stop").message;
        assert!(why.contains("node 3 is short of disk space"), "{why}");
        assert!(drain(3).is_ok());
    }

    #[test]
    fn what_is_missing_and_who_must_stay_is_named() {
        let mut picture = cluster(3, 3);
        put_down(&mut picture, 3);
        assert_eq!(
            text(&picture),
            "4 ranges with 2 of 3 replicas; node 3 is down; no node may stop; no other node can take what is missing (`flotilla balance plan`)"
        );
        put_down(&mut picture, 2);
        assert_eq!(
            text(&picture),
            "4 ranges with 1 of 3 replicas; nodes 2, 3 are down; no majority in ranges 1 (the meta group), 2, 3, 4, 5"
        );
        let mut picture = cluster(5, 3);
        put_down(&mut picture, 5);
        picture.dead_after = 300;
        picture
            .ranges
            .values_mut()
            .for_each(|range| range.homes = vec![1, 2, 3]);
        picture.ranges.get_mut(&2).unwrap().homes = vec![1, 2, 5];
        assert_eq!(
            text(&picture),
            "3 ranges with 3 of 3 replicas, 1 with 2; node 5 is down; nodes 1, 2 must not stop; what is not back in 291 s is replaced"
        );
    }
}
