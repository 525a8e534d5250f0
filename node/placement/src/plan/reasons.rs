//! Puts the planner's decisions into words, for the journal and for explanations.

use crate::cluster_state::{Health, Node};
use crate::planning::Planning;
use crate::words;
use flotilla_meta::{NodeState, Settings};
use multiraft_planner::planning::{Load, Site};
use multiraft_planner::repair::must_shrink;
use multiraft_planner::score::{Weight, number};
use multiraft_planner::{Cause, Change, Flaw, Need, Obstacle, Reason, Step};
use std::fmt::Write;

/// The maximum number of unavailable nodes that one message lists.
const NAMED_MAX: usize = 4;
/// The names of the three parts of a weight.
const PARTS: [&str; 3] = ["ranges", "data", "requests"];

/// Returns two texts for the journal: the facts on which `step` is based, and its reason. `planning` is the
/// state before the step.
pub(super) fn of_step(planning: &Planning<'_>, step: Step, reason: Reason) -> (String, String) {
    let at = planning
        .find(step.group)
        .expect("the planner has named the range");
    let site = |id| planning.site(id).expect("the planner has named the node");
    match (reason, step.change) {
        (Reason::Repair(need), Change::Remove(_)) => {
            let reason = format!(
                "{}. The replica is not replaced, because {}",
                because(planning, &need),
                why_not_replaced(planning, at)
            );
            (known(planning, at, &[need.from]), reason)
        }
        (Reason::Repair(need), Change::Move { to, .. }) => {
            let [from, to] = [need.from, site(to)];
            let reason = format!("{}. {}", because(planning, &need), chosen(planning, at, from, to));
            (
                known(planning, at, &[from, to]) + &alternatives(planning, at, from, to),
                reason,
            )
        }
        (Reason::Balance(average), Change::Move { from, to }) => {
            let [from, to] = [from, to].map(site);
            let (inputs, reason) = describe(
                planning,
                at,
                [from, to],
                ("replicas", |site| site.replicas),
                &average,
            );
            (inputs + &alternatives(planning, at, from, to), reason)
        }
        (Reason::Balance(average), Change::Lead(to)) => {
            let from = planning.groups[at]
                .leader
                .expect("only a known leader is transferred");
            let nodes = [from, site(to)];
            let (inputs, reason) = describe(planning, at, nodes, ("leaders", |site| site.leaders), &average);
            (inputs + &other_successors(planning, at, nodes), reason)
        }
        _ => unreachable!("the leaders of ranges add missing replicas, so no phase plans {step:?}"),
    }
}

/// Describes what the range needs, and what prevents it.
pub(super) fn of_obstacle(planning: &Planning<'_>, at: usize, obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::NoMajority => lost(planning, at),
        Obstacle::Unsure(from) => unsure(planning, at, from),
        Obstacle::NoTarget(from, flaw) => describe_unplaceable(planning, from, flaw),
        Obstacle::Restless => restless(planning.cluster.ranges[&planning.groups[at].id].moves),
    }
}

fn why_not_replaced(planning: &Planning<'_>, at: usize) -> String {
    if planning.groups[at].homes.len() > planning.wanted(at) {
        enough(planning, at)
    } else if must_shrink(planning, at) {
        "no node is free, and the meta group needs fewer replicas on the nodes that are not lost".to_owned()
    } else {
        "no node is free, and the other replicas tolerate as many failures without it".to_owned()
    }
}

fn known(planning: &Planning<'_>, at: usize, nodes: &[usize]) -> String {
    let homes = &planning.groups[at].homes;
    let live = planning.live(at);
    let mut text = format!(
        "replicas on {}, {live} of them live",
        words::nodes(homes.iter().map(|home| planning.id(*home)))
    );
    for site in nodes.iter().map(|node| &planning.nodes[*node]) {
        let count = words::counted(site.replicas.count, "replica");
        let _ = write!(text, "; node {} has {count} in total", site.node.id);
    }
    text
}

/// Describes the nodes other than `to` that could have received the replica, and why each was not chosen.
fn alternatives(planning: &Planning<'_>, at: usize, from: usize, to: usize) -> String {
    let crowd = |node: usize| planning.crowd(at, from, planning.nodes[node].node.place);
    let others =
        (0..planning.nodes.len()).filter(|node| *node != to && !planning.groups[at].homes.contains(node));
    let mut others: Vec<usize> = others
        .filter(|node| planning.node(*node).state != NodeState::Left)
        .collect();
    others.sort_by_key(|node| {
        (
            !planning.nodes[*node].may_take,
            crowd(*node),
            planning.nodes[*node].replicas.count,
        )
    });
    let against = |node: usize| {
        let site = &planning.nodes[node];
        let why = obstacle(planning.node(node), &planning.cluster.settings).unwrap_or_else(|| {
            if crowd(node) > crowd(to) {
                "would spread the replicas less widely".to_owned()
            } else if site.can_receive() {
                format!("has {}", words::counted(site.replicas.count, "replica"))
            } else {
                "is at its limit on incoming moves".to_owned()
            }
        });
        format!("node {} {why}", site.node.id)
    };
    words::alternatives(others.into_iter().map(against))
}

/// Describes why the replica must move or be removed.
pub(crate) fn because(planning: &Planning<'_>, need: &Need) -> String {
    let id = planning.id(need.from);
    match need.cause {
        Cause::Flaw(Flaw::Dead) if need.spare == 0 => format!(
            "{}, and the range tolerates no further failure",
            fault(planning, need.from, Flaw::Dead)
        ),
        Cause::Flaw(flaw) => fault(planning, need.from, flaw),
        Cause::Surplus => format!("the replica on node {id} is surplus"),
        Cause::Crowded => format!("node {id} shares a failure domain with another replica of the range"),
    }
}

fn fault(planning: &Planning<'_>, site: usize, flaw: Flaw) -> String {
    let id = planning.id(site);
    match flaw {
        Flaw::Dead => format!("node {id} has been unreachable for so long that it counts as lost"),
        Flaw::Barred => format!("an audit has quarantined the replica on node {id}"),
        Flaw::Leaving => format!("node {id} is leaving the cluster"),
        Flaw::Misplaced => match planning
            .cluster
            .settings
            .missing_label(&planning.node(site).labels)
        {
            Some((name, value)) => format!("node {id} lacks the required label {name}={value}"),
            None => format!("node {id} does not satisfy the placement rules"),
        },
    }
}

/// Describes why node `to` was chosen as the target.
fn chosen(planning: &Planning<'_>, at: usize, from: usize, to: usize) -> String {
    let id = planning.id(to);
    match near(planning, at, from, to) {
        Some(near) => {
            format!("Node {id} gets the replica: {near}, and this is the least loaded eligible node there")
        }
        None => format!("Node {id} gets the replica, because it is the least loaded eligible node"),
    }
}

/// Describes how many of the range's replicas, apart from the one on `from`, share a failure domain with node
/// `to`. Uses the first spread label that the node has, and returns `None` if it has none.
pub(crate) fn near(planning: &Planning<'_>, at: usize, from: usize, to: usize) -> Option<String> {
    let place = planning.nodes[to].node.place;
    let mut labels = planning.cluster.settings.spread.iter().enumerate();
    let (label, name) = labels.find(|(label, _)| place.get(*label) > 0)?;
    let value = planning.node(to).labels.get(name)?;
    Some(match number(planning.crowd(at, from, place), label) {
        0 => format!("{name} {value} has no other replica of the range"),
        count => format!(
            "{name} {value} has {} of the range",
            words::counted(count.into(), "other replica")
        ),
    })
}

fn enough(planning: &Planning<'_>, at: usize) -> String {
    let count = planning.groups[at].homes.len();
    format!(
        "the range has {} and needs {}",
        words::counted(count, "replica"),
        planning.wanted(at)
    )
}

/// Describes a range that has no majority. With exactly half of its replicas available, it may still have
/// one, because one of an even number of replicas is usually a learner.
fn lost(planning: &Planning<'_>, at: usize) -> String {
    let live = planning.live(at);
    let homes = &planning.groups[at].homes;
    let down = homes.iter().filter(|home| !planning.answers(at, **home));
    let sure = if live * 2 == homes.len() {
        "may not be a majority: in that case it accepts no writes, and its replicas cannot be changed"
    } else {
        "is not a majority: it accepts no writes, and its replicas cannot be changed"
    };
    let nodes = homes
        .iter()
        .map(|home| (planning.id(*home), planning.node(*home)));
    let advice = crate::lost::advice(nodes).unwrap_or_else(|| {
        let down = words::nodes(down.map(|home| planning.id(*home)));
        format!("Start {down} again; if that is not possible, use `flotilla debug recover`")
    });
    let replicas = words::counted(homes.len(), "replica");
    format!("the range has {live} of {replicas} available, which {sure}. {advice}")
}

/// Describes a range whose surplus replica cannot be removed yet, because another replica is unavailable and
/// may be lost.
fn unsure(planning: &Planning<'_>, at: usize, from: usize) -> String {
    let homes = &planning.groups[at].homes;
    let silent = homes.iter().filter(|home| !planning.answers(at, **home));
    format!(
        "{}, but the replica on node {} is not removed until every replica on {} is available again or \
         counts as lost",
        enough(planning, at),
        planning.id(from),
        words::nodes(silent.map(|home| planning.id(*home)))
    )
}

/// Describes a replica that must move although no node can receive it, and advises the operator.
fn describe_unplaceable(planning: &Planning<'_>, from: usize, flaw: Flaw) -> String {
    let id = planning.id(from);
    let mut nodes = planning.cluster.nodes.iter();
    let others = nodes
        .clone()
        .filter(|(other, node)| **other != id && node.state != NodeState::Left);
    let obstacles =
        others.filter_map(|(other, node)| Some((other, obstacle(node, &planning.cluster.settings)?)));
    let named: Vec<String> = obstacles
        .take(NAMED_MAX)
        .map(|(id, why)| format!("node {id} {why}"))
        .collect();
    let named = match &named[..] {
        [] => String::new(),
        named => format!(" ({})", named.join("; ")),
    };
    let advice = match flaw {
        _ if planning.node(from).is_declared_lost() => "add a node".to_owned(),
        Flaw::Dead => {
            match nodes.find(|(_, node)| node.state == NodeState::Leaving && node.health == Health::Live) {
                Some((other, _)) => {
                    format!("start node {id} again, add a node, or cancel the decommission of node {other}")
                }
                None => format!("start node {id} again, or add a node"),
            }
        }
        Flaw::Barred => {
            "add a node, or have the replica recreated with `flotilla range remove-replica`".to_owned()
        }
        Flaw::Leaving => format!("add a node, or cancel the decommission of node {id}"),
        Flaw::Misplaced => "add a node with that label, or set the label on an existing node".to_owned(),
    };
    let why = fault(planning, from, flaw);
    format!("{why}, and no other node can take its replica{named}: {advice}")
}

/// Returns the reason why `node` cannot receive replicas, as a phrase to follow "node N", or `None` if it
/// can.
pub(crate) fn obstacle(node: &Node, settings: &Settings) -> Option<String> {
    Some(match (node.state, node.health) {
        (NodeState::Expected, _) => "has not joined yet".to_owned(),
        (NodeState::Draining, _) => "is drained".to_owned(),
        (NodeState::Leaving, _) => "is leaving the cluster".to_owned(),
        (NodeState::Left, _) => "has left the cluster".to_owned(),
        (_, Health::Silent(seconds)) => format!("has been unreachable for {seconds} s"),
        (_, Health::Dead) => "counts as lost".to_owned(),
        _ if !node.is_fit_for_replicas() => format!("cannot take more load: {}", node.unfit),
        _ => {
            let (name, value) = settings.missing_label(&node.labels)?;
            format!("lacks the required label {name}={value}")
        }
    })
}

/// Describes the range's other replicas as alternative leaders, and why each was not chosen.
fn other_successors(planning: &Planning<'_>, at: usize, named: [usize; 2]) -> String {
    let others = planning.groups[at]
        .homes
        .iter()
        .filter(|home| !named.contains(home));
    words::alternatives(others.map(|home| {
        let site = &planning.nodes[*home];
        if planning.can_lead(at, *home) {
            format!(
                "node {} leads {}",
                site.node.id,
                words::counted(site.leaders.count, "range")
            )
        } else {
            format!("node {} cannot lead the range now", site.node.id)
        }
    }))
}

/// The name of the quantity that is being balanced (replicas or leaders), and a function that returns a
/// node's load in that quantity.
type Measure = (&'static str, fn(&Site) -> Load);

/// Returns two texts for the journal about a rebalancing step from one node to another: the facts on which
/// the step is based, and its reason.
fn describe(
    planning: &Planning<'_>,
    at: usize,
    [from, to]: [usize; 2],
    (what, load): Measure,
    average: &Weight,
) -> (String, String) {
    let range = &planning.cluster.ranges[&planning.groups[at].id];
    let from = &planning.nodes[from];
    let to = &planning.nodes[to];
    let giver = load(from).weight;
    let taker = load(to).weight;
    let ahead = |part: &usize| giver.parts[*part] - taker.parts[*part];
    let part = (0..PARTS.len()).max_by_key(ahead).unwrap_or_default();
    let beside = |weight: &Weight| words::beside(weight.parts[part], average.parts[part], PARTS[part]);
    let inputs = format!(
        "the range holds {} and serves {} per second",
        words::size(range.bytes),
        words::counted(range.requests as usize, "request")
    );
    let giver_id = from.node.id;
    let taker_id = to.node.id;
    let reason = match part {
        0 => format!(
            "{what}: node {giver_id} has {}, node {taker_id} has {}",
            load(from).count,
            load(to).count
        ),
        _ => format!(
            "{what} by {}: node {giver_id} has {}, node {taker_id} has {}",
            PARTS[part],
            beside(&giver),
            beside(&taker)
        ),
    };
    (inputs, reason)
}

fn restless(moves: u32) -> String {
    format!(
        "the range was moved {moves} times in the last hour and is not rebalanced for now, because its load \
         changes faster than moves can follow"
    )
}
