//! Finds the node at which most Redis commands of each range enter the cluster, which is the range's *origin*.
//! `plan/follow.rs` makes that node the leader.
//!
//! Each node reports its own commands of the last 20 seconds (`clients/meter.rs`). The scheduler keeps no history
//! of them, so a new leader of the meta group and `flotilla range explain` find the same origins at once.
//!
//! An origin needs much more evidence to get a leader than to keep one. A share that fluctuates around either
//! threshold therefore does not move the leader back and forth.
//!
//! Two nodes often share a range, for example if one has the producers of a queue and the other has its workers.
//! If one of them leads the range, it counts as the origin until the other is dominant. The balancer could
//! otherwise move the leader to a third node, to which both would forward their commands.

mod meter;

pub use meter::{ClientMeter, PERIOD};

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The percentage of a range's commands that a node needs to become its leader. A client that alternates between
/// two nodes can give one of them two thirds of the commands in a report.
pub(crate) const DOMINANT_PERCENT: u8 = 70;
/// The number of standard deviations by which a node's commands must exceed those of all other nodes. If two
/// nodes have equal shares, chance causes such a lead less than once in a million times.
const DEVIATIONS: f64 = 5.0;
/// A leader shares its range with only one other node if it has at least this many times the commands of all
/// remaining nodes. Clients that use three nodes evenly stay well below it, so their leaders are still balanced.
const SHARING_FACTOR: f64 = 2.0;

/// A node's report on the commands of its Redis clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    ranges: Vec<RangeCommands>,
    /// Whether the node lacks the CPU time to lead the ranges of its clients.
    is_saturated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RangeCommands {
    range: u64,
    count: CommandCount,
    pattern: UsePattern,
}

/// An estimated number of commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandCount {
    /// The estimate.
    pub commands: u64,
    /// The variance of the estimate, if commands arrive at random. It equals `commands` if all were counted.
    pub variance: u64,
}

/// The regularity with which the clients of a node use a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum UsePattern {
    /// The use has not been steady within the last minutes.
    Occasional,
    /// The range had commands in every period that the report covers.
    Steady,
    /// The use was steady within the last minutes, but has had a pause since then.
    Interrupted,
}

/// The facts from which leaders follow their clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFacts {
    /// The origin of each range that has one.
    pub origins: BTreeMap<u64, RangeOrigin>,
    /// The nodes that lack the CPU time to lead the ranges of their clients.
    pub saturated: BTreeSet<u64>,
    /// A live node that sent no report. The true shares are then unknown.
    pub unreported: Option<u64>,
    /// The ranges whose current leader an operator has chosen recently.
    pub manual: BTreeSet<u64>,
    /// The ranges whose leader the scheduler has just tried to transfer to their origin. Only the scheduler knows
    /// them.
    #[serde(skip)]
    pub in_backoff: BTreeSet<u64>,
}

/// The node that receives more than half of a range's commands, or that received them before the range became
/// idle. A leader that shares the commands with one other node is the origin unless that node is dominant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeOrigin {
    /// The node's ID.
    pub node: u64,
    /// The node's percentage of the commands, or `None` if the range is idle.
    pub percent: Option<u8>,
    /// Whether the node's share is large, steady and certain enough for a leadership transfer.
    pub is_dominant: bool,
}

impl ClientFacts {
    /// Combines the `reports` of the nodes. `live` lists the nodes that should have sent one, and
    /// `leader_of` returns the node that leads a range.
    pub(crate) fn of(
        reports: &BTreeMap<u64, ClientReport>,
        mut live: impl Iterator<Item = u64>,
        leader_of: impl Fn(u64) -> Option<u64>,
    ) -> ClientFacts {
        let mut facts = ClientFacts {
            unreported: live.find(|node| !reports.contains_key(node)),
            ..ClientFacts::default()
        };
        let mut by_range: BTreeMap<u64, Vec<(u64, RangeCommands)>> = BTreeMap::new();
        for (node, report) in reports {
            if report.is_saturated {
                facts.saturated.insert(*node);
            }
            for entry in &report.ranges {
                by_range.entry(entry.range).or_default().push((*node, *entry));
            }
        }
        for (range, entries) in by_range {
            if let Some(origin) = origin_of(&entries, leader_of(range)) {
                facts.origins.insert(range, origin);
            }
        }
        facts
    }
}

/// Returns the origin of a range, given each node that has reported on the range with its entry.
fn origin_of(entries: &[(u64, RangeCommands)], leader: Option<u64>) -> Option<RangeOrigin> {
    let majority = majority_origin(entries);
    if majority.is_some_and(|origin| origin.is_dominant) {
        return majority;
    }
    leader
        .and_then(|leader| sharing_origin(entries, leader))
        .or(majority)
}

/// Returns `leader` as the origin if its clients use the range, and at most one other node has a comparable share.
///
/// The leader needs no minimum share. A burst at the other node would otherwise release the range to the
/// balancer before that node can become dominant.
fn sharing_origin(entries: &[(u64, RangeCommands)], leader: u64) -> Option<RangeOrigin> {
    let (_, own) = entries.iter().find(|(node, _)| *node == leader)?;
    let others = entries.iter().filter(|(node, _)| *node != leader);
    let others = others.map(|(_, entry)| entry.count.commands as f64);
    let commands = own.count.commands as f64;
    let all = commands + others.clone().sum::<f64>();
    let remaining = all - commands - others.fold(0.0, f64::max);
    // An idle range has no shares, but each node that has used it recently still reports it.
    let has_two_nodes_at_most = if all > 0.0 {
        commands >= SHARING_FACTOR * remaining
    } else {
        entries.len() <= 2
    };
    (has_two_nodes_at_most && own.pattern != UsePattern::Occasional).then(|| RangeOrigin {
        node: leader,
        percent: percent_of(commands, all),
        is_dominant: false,
    })
}

/// Returns the node that has more than half of a range's commands, or the only node that reports an idle range.
fn majority_origin(entries: &[(u64, RangeCommands)]) -> Option<RangeOrigin> {
    let (node, busiest) = *entries.iter().max_by_key(|(_, entry)| entry.count.commands)?;
    let all: f64 = entries.iter().map(|(_, entry)| entry.count.commands as f64).sum();
    let variance: f64 = entries.iter().map(|(_, entry)| entry.count.variance as f64).sum();
    let own = busiest.count.commands as f64;
    let lead = own - (all - own);
    let has_most = lead > 0.0 || entries.len() == 1;
    if !has_most || busiest.pattern == UsePattern::Occasional {
        return None;
    }
    let percent = percent_of(own, all);
    let is_dominant = busiest.pattern == UsePattern::Steady
        && percent >= Some(DOMINANT_PERCENT)
        && lead > DEVIATIONS * variance.sqrt();
    Some(RangeOrigin {
        node,
        percent,
        is_dominant,
    })
}

/// Returns `commands` as a percentage of `all`, or `None` if the range is idle.
fn percent_of(commands: f64, all: f64) -> Option<u8> {
    (all > 0.0).then(|| (100.0 * commands / all) as u8)
}
