//! What must be moved, whether balancing is paused or not: replicas on nodes that are lost, leave, or lack a label; replicas too many;
//! replicas that could be farther apart.

use super::Plan;
use crate::cluster_state::{Health, Node};
use crate::planning::{Flaw, MOVES_MAX, PlanningState, Site, lacks};
use crate::score::{burden, number};
use crate::words;
use flotilla_meta::{NodeState, OperationKind, Settings};
use multiraft::NodeId;
use std::cmp::Reverse;
use std::fmt::Write;

/// Obstacles that a sentence names.
const NAMED_MAX: usize = 4;

/// Why a replica must go, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// Its node does not do.
    Flaw(Flaw),
    /// There are more than there should be.
    Surplus,
    /// Another node is farther from the others.
    Crowded,
}

/// A replica that must go. In the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Need {
    pub(crate) cause: Cause,
    /// How many live replicas more may fail before the range stops.
    spare: usize,
    /// The range.
    at: usize,
    /// The node that it is on.
    from: usize,
    /// None takes its place.
    ends: bool,
}

/// Begins what can be begun now. False: some of it finds no room, so nothing should be moved only to balance.
pub(crate) fn repair(planning: &mut PlanningState<'_>, plan: &mut Plan) -> bool {
    let mut needs = Vec::new();
    for at in 0..planning.ranges.len() {
        match need(planning, at) {
            Ok(need) => needs.extend(need),
            Err(why) => plan.block(planning.ranges[at].id, why),
        }
    }
    needs.sort_unstable();
    let mut are_begun = true;
    for need in needs {
        if planning.moves >= MOVES_MAX {
            return false;
        }
        are_begun &= begin(planning, plan, &need);
    }
    are_begun
}

/// What the range needs most, or why it cannot have it.
pub(crate) fn need(planning: &PlanningState<'_>, at: usize) -> Result<Option<Need>, String> {
    let placed = &planning.ranges[at];
    let (count, live) = (placed.homes.len(), planning.live(at));
    if placed.is_busy || count == 0 {
        return Ok(None);
    }
    if live * 2 <= count {
        return Err(lost(planning, at, live));
    }
    let of = |cause, from, ends| Need {
        cause,
        spare: live - count / 2 - 1,
        at,
        from,
        ends,
    };
    let flaws = placed.homes.iter().map(|home| (planning.flaw(at, *home), *home));
    let worst = flaws.filter_map(|(flaw, home)| Some((flaw?, home))).min();
    if count > planning.wanted(at) {
        let from = worst.map_or_else(|| least_useful(planning, at), |(_, home)| home);
        let cause = worst.map_or(Cause::Surplus, |(flaw, _)| Cause::Flaw(flaw));
        // Who is silent may come back, and who is there may be needed until that is clear.
        let is_lost = cause != Cause::Surplus && !planning.answers(at, from);
        return match live < count && !is_lost {
            true => Err(unsure(planning, at, from)),
            false => Ok(Some(of(cause, from, true))),
        };
    }
    match worst {
        Some((flaw, from)) if planning.free(at).next().is_none() => {
            match is_dispensable(planning, at, from) {
                true => Ok(Some(of(Cause::Flaw(flaw), from, true))),
                false => Err(nowhere(planning, from, flaw)),
            }
        }
        Some((flaw, from)) => Ok(Some(of(Cause::Flaw(flaw), from, false))),
        None if live < count => Ok(None), // it comes back, or is lost soon
        None => Ok(crowded(planning, at).map(|from| of(Cause::Crowded, from, false))),
    }
}

/// Whether the range bears as many failures without this replica: of an even number one is a learner, which takes its place, or a voter
/// that adds nothing.
fn is_dispensable(planning: &PlanningState<'_>, at: usize, from: usize) -> bool {
    let homes = &planning.ranges[at].homes;
    let mut others = homes.iter().filter(|home| **home != from);
    let is_sound = |home: &usize| planning.answers(at, *home) && planning.flaw(at, *home).is_none();
    homes.len() > 2 && homes.len().is_multiple_of(2) && others.all(is_sound)
}

impl PlanningState<'_> {
    /// Nodes that a replica of the range could come to, if nothing else came to them.
    pub(crate) fn free(&self, at: usize) -> impl Iterator<Item = usize> {
        let homes = &self.ranges[at].homes;
        let nodes = (0..).zip(&self.nodes).filter(|(_, node)| node.may_take);
        nodes.map(|(at, _)| at).filter(|node| !homes.contains(node))
    }

    /// Whether one of these nodes has no replica of the range.
    fn is_free(&self, at: usize, nodes: &[usize]) -> bool {
        let homes = &self.ranges[at].homes;
        nodes.iter().any(|node| !homes.contains(node))
    }
}

/// Returns the replica whose removal hurts least. In order of importance: it does not vote, its node is drained
/// and may stop, other replicas are in its zone, it does not lead, and its node has much to do.
fn least_useful(planning: &PlanningState<'_>, at: usize) -> usize {
    let placed = &planning.ranges[at];
    let use_of = |home: &usize| {
        let node = &planning.nodes[*home];
        let crowd = planning.crowd(at, *home, node.place);
        let leads = placed.leader == Some(*home);
        let burden = burden(&node.replicas.weight, &placed.replica);
        let may_stop = node.node.state == NodeState::Draining;
        (!planning.votes(at, *home), may_stop, crowd, !leads, burden, *home)
    };
    let worst = placed.homes.iter().copied().max_by_key(use_of);
    worst.expect("it has more than it should")
}

/// A replica that would be farther from the others somewhere else.
fn crowded(planning: &PlanningState<'_>, at: usize) -> Option<usize> {
    let mut best = None;
    for &home in &planning.ranges[at].homes {
        let here = planning.nodes[home].place;
        let mut least = planning.crowd(at, home, here);
        if least == 0 {
            continue;
        }
        for (place, nodes) in &planning.places {
            let crowd = planning.crowd(at, home, *place);
            if crowd < least && place.has_labels_of(here) && planning.is_free(at, nodes) {
                least = crowd;
                best = best.max(Some((Reverse(crowd), Reverse(home))));
            }
        }
    }
    best.map(|(_, Reverse(home))| home)
}

/// False: it must wait for moves of others.
fn begin(planning: &mut PlanningState<'_>, plan: &mut Plan, need: &Need) -> bool {
    let Need { at, from, ends, .. } = *need;
    let sender = planning.sender(Some(at), from);
    if !planning.nodes[sender].can_send() {
        return sender == from; // then it waits for others of its kind, which balancing does not hold up
    }
    if ends {
        let step = planning.planned(at, OperationKind::RemoveReplica, from);
        let reason = format!(
            "{}. None takes its place: {}",
            because(planning, need),
            match planning.ranges[at].homes.len() > planning.wanted(at) {
                true => enough(planning, at),
                false =>
                    "no node is free, and the other replicas tolerate as many failures without it".to_owned(),
            }
        );
        plan.begin(planning, step, known(planning, at, &[from]), reason);
        return true;
    }
    let Some(to) = target(planning, need) else {
        return false;
    };
    let kind = OperationKind::MoveReplica {
        from: NodeId(planning.nodes[from].id),
    };
    let reason = format!("{}. {}", because(planning, need), chosen(planning, at, from, to));
    let inputs = known(planning, at, &[from, to]) + &alternatives(planning, at, from, to);
    plan.begin(planning, planning.planned(at, kind, to), inputs, reason);
    true
}

/// The node farthest from the other replicas; of those the one where it evens out the load most, or it would have to move again soon. For
/// the same reason it waits if as much comes to all of them already as may.
fn target(planning: &PlanningState<'_>, need: &Need) -> Option<usize> {
    let here = planning.nodes[need.from].place;
    let replica = &planning.ranges[need.at].replica;
    let fits = |node: &usize| need.cause != Cause::Crowded || planning.nodes[*node].place.has_labels_of(here);
    let rank = |node: &usize| {
        let site = &planning.nodes[*node];
        let crowd = planning.crowd(need.at, need.from, site.place);
        let is_full = !site.can_receive();
        (crowd, is_full, burden(&site.replicas.weight, replica), *node)
    };
    let best = planning.free(need.at).filter(fits).min_by_key(rank)?;
    planning.nodes[best].can_receive().then_some(best)
}

fn known(planning: &PlanningState<'_>, at: usize, nodes: &[usize]) -> String {
    let homes = &planning.ranges[at].homes;
    let live = planning.live(at);
    let mut text = format!(
        "replicas on {}, {live} of them live",
        words::nodes(homes.iter().map(|home| planning.nodes[*home].id))
    );
    for node in nodes.iter().map(|node| &planning.nodes[*node]) {
        let count = words::count(node.replicas.count, "replica");
        let _ = write!(text, "; node {} has {count} of all ranges", node.id);
    }
    text
}

/// What else the replica could have gone to, and what spoke against it.
pub(crate) fn alternatives(planning: &PlanningState<'_>, at: usize, from: usize, to: usize) -> String {
    let crowd = |node: usize| planning.crowd(at, from, planning.nodes[node].place);
    let others =
        (0..planning.nodes.len()).filter(|node| *node != to && !planning.ranges[at].homes.contains(node));
    let mut others: Vec<usize> = others
        .filter(|node| planning.nodes[*node].node.state != NodeState::Left)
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
        let why = obstacle(site.node, planning.settings).unwrap_or_else(|| match site.can_receive() {
            _ if crowd(node) > crowd(to) => "is nearer to the other replicas".to_owned(),
            false => "receives as much as it may".to_owned(),
            true => format!("has {}", words::count(site.replicas.count, "replica")),
        });
        format!("node {} {why}", site.id)
    };
    words::alternatives(others.into_iter().map(against))
}

/// Why the replica must go.
pub(crate) fn because(planning: &PlanningState<'_>, need: &Need) -> String {
    let node = &planning.nodes[need.from];
    match need.cause {
        Cause::Flaw(Flaw::Dead) if need.spare == 0 => format!(
            "{}, and if one more is lost, the range stops",
            fault(node, planning.settings, Flaw::Dead)
        ),
        Cause::Flaw(flaw) => fault(node, planning.settings, flaw),
        Cause::Surplus => format!("of all its replicas, the one on node {} is needed least", node.id),
        Cause::Crowded => format!("node {} is near other replicas of the range", node.id),
    }
}

fn fault(site: &Site<'_>, settings: &Settings, flaw: Flaw) -> String {
    let id = site.id;
    match flaw {
        Flaw::Dead => format!("node {id} was not heard for so long that it counts as lost"),
        Flaw::Barred => format!("an audit has barred the replica on node {id}"),
        Flaw::Leaving => format!("node {id} is leaving the cluster"),
        Flaw::Misplaced => match lacks(site.node, settings) {
            Some((name, value)) => format!("node {id} has no label {name}={value}, which is required"),
            None => format!("node {id} is not where replicas should be"),
        },
    }
}

/// Why this node and no other.
fn chosen(planning: &PlanningState<'_>, at: usize, from: usize, to: usize) -> String {
    let id = planning.nodes[to].id;
    match near(planning, at, from, to) {
        Some(near) => {
            format!(
                "Node {id} takes its place: {near}, and of the nodes there that could take it, it has least to do"
            )
        }
        None => format!("Node {id} takes its place: of those that could, it has least to do"),
    }
}

/// How many other replicas are in the place of this node, by the first label that it has.
pub(crate) fn near(planning: &PlanningState<'_>, at: usize, from: usize, to: usize) -> Option<String> {
    let site = &planning.nodes[to];
    let mut labels = planning.settings.spread.iter().enumerate();
    let (label, name) = labels.find(|(label, _)| site.place.get(*label) > 0)?;
    let value = site.node.labels.get(name)?;
    Some(match number(planning.crowd(at, from, site.place), label) {
        0 => format!("{name} {value} has no other replica of the range"),
        count => format!(
            "{name} {value} has {} of the range",
            words::count(count.into(), "other replica")
        ),
    })
}

fn enough(planning: &PlanningState<'_>, at: usize) -> String {
    let count = planning.ranges[at].homes.len();
    format!(
        "the range has {} and needs {}",
        words::count(count, "replica"),
        planning.wanted(at)
    )
}

/// The range has no majority. With half of its replicas it may have one, as one of an even number does not vote.
fn lost(planning: &PlanningState<'_>, at: usize, live: usize) -> String {
    let homes = &planning.ranges[at].homes;
    let down = homes.iter().filter(|home| !planning.answers(at, **home));
    let sure = match live * 2 == homes.len() {
        true => "may be no majority: then it takes no writes, and its replicas cannot be changed",
        false => "is no majority: it takes no writes, and its replicas cannot be changed",
    };
    let sites = homes.iter().map(|home| &planning.nodes[*home]);
    let advice = crate::lost::advice(sites.map(|site| (site.id, site.node))).unwrap_or_else(|| {
        let down = words::nodes(down.map(|home| planning.nodes[*home].id));
        format!("Start {down} again; if that is not possible, use `flotilla debug recover`")
    });
    let replicas = words::count(homes.len(), "replica");
    format!("the range has {live} of {replicas} available, which {sure}. {advice}")
}

/// There are too many, but one of the others may be lost.
fn unsure(planning: &PlanningState<'_>, at: usize, from: usize) -> String {
    let homes = &planning.ranges[at].homes;
    let silent = homes.iter().filter(|home| !planning.answers(at, **home));
    format!(
        "{}, and the one on node {} should go: it stays until {} is there again or counts as lost",
        enough(planning, at),
        planning.nodes[from].id,
        words::nodes(silent.map(|home| planning.nodes[*home].id))
    )
}

/// There is no node for a replica that must go.
fn nowhere(planning: &PlanningState<'_>, from: usize, flaw: Flaw) -> String {
    let site = &planning.nodes[from];
    let obstacles = planning
        .nodes
        .iter()
        .filter(|node| node.node.state != NodeState::Left);
    let obstacles = obstacles.filter(|node| node.id != site.id);
    let obstacles = obstacles.filter_map(|node| Some((node.id, obstacle(node.node, planning.settings)?)));
    let named: Vec<String> = obstacles
        .take(NAMED_MAX)
        .map(|(id, why)| format!("node {id} {why}"))
        .collect();
    let named = match &named[..] {
        [] => String::new(),
        named => format!(" ({})", named.join("; ")),
    };
    let advice = match flaw {
        _ if site.node.is_declared_lost() => "add a node".to_owned(),
        Flaw::Dead => match planning
            .nodes
            .iter()
            .find(|other| other.node.state == NodeState::Leaving && other.is_live)
        {
            Some(other) => format!(
                "start node {} again, add a node, or let node {} stay",
                site.id, other.id
            ),
            None => format!("start node {} again, or add a node", site.id),
        },
        Flaw::Barred => "add a node, or have it made anew with `flotilla range remove-replica`".to_owned(),
        Flaw::Leaving => format!("add a node, or let node {} stay", site.id),
        Flaw::Misplaced => "add a node that has it, or label one".to_owned(),
    };
    let why = fault(site, planning.settings, flaw);
    format!("{why}, and no other node can take its replica{named}: {advice}")
}

/// Why no replicas come to a node; None: they may.
pub(crate) fn obstacle(node: &Node, settings: &Settings) -> Option<String> {
    Some(match (node.state, node.health) {
        (NodeState::Expected, _) => "has not joined yet".to_owned(),
        (NodeState::Draining, _) => "is drained: somebody wants to stop it for a while".to_owned(),
        (NodeState::Leaving, _) => "is leaving the cluster".to_owned(),
        (NodeState::Left, _) => "has left the cluster".to_owned(),
        (_, Health::Silent(seconds)) => format!("has not been heard for {seconds} seconds"),
        (_, Health::Dead) => "counts as lost".to_owned(),
        _ if !node.unfit.is_empty() => format!("should not have more to do: {}", node.unfit),
        _ => {
            let (name, value) = lacks(node, settings)?;
            format!("has no label {name}={value}, which is required")
        }
    })
}
