//! Plans repairs, which come before any rebalancing.
//!
//! A repair moves or removes a replica that is quarantined, or whose node is lost, is leaving or lacks a
//! required label. Repairs also remove surplus replicas, and spread replicas over more failure domains.

use crate::cluster::{Liveness, NodeState};
use crate::decision::{Cause, Change, Decision, Need, Obstacle, Reason};
use crate::planning::{MOVES_MAX, PlanningState, Report, Site};
use crate::score::burden;
use std::cmp::Reverse;

/// Reports all repairs that can start now. Returns `false` if a repair has to wait for the limits on
/// concurrent moves, in which case no replica should be moved to rebalance.
pub fn repair(planning: &mut PlanningState, report: &mut Report<'_>) -> bool {
    let mut needs = Vec::new();
    for at in 0..planning.groups.len() {
        match need(planning, at) {
            Ok(need) => needs.extend(need),
            Err(obstacle) => report(planning, Decision::Block(at, obstacle)),
        }
    }
    needs.sort_unstable();
    let mut are_begun = true;
    for need in needs {
        if planning.moves >= MOVES_MAX {
            return false;
        }
        are_begun &= begin(planning, report, need);
    }
    are_begun
}

/// Reports the removal of each learner whose node is not live, if its group has a leader. The other phases count
/// a learner as a replica, so beside a lost voter it would make the group seem to have no majority.
pub fn remove_absent_learners(planning: &mut PlanningState, report: &mut Report<'_>) {
    for at in 0..planning.groups.len() {
        let placed = &planning.groups[at];
        let is_absent = |home: &usize| !planning.votes(at, *home) && !planning.nodes[*home].is_live();
        if let Some(from) = placed.homes.iter().copied().find(is_absent)
            && placed.leader.is_some()
            && !placed.is_busy
        {
            let change = Change::Remove(planning.nodes[from].node.id);
            planning.decide(at, change, Reason::AbsentLearner, report);
        }
    }
}

/// Reports a step that adds a voter to each group that has too few, as far as the limits on concurrent moves
/// allow. It prefers a learner that an abandoned step has left.
pub fn replenish(planning: &mut PlanningState, report: &mut Report<'_>) {
    for at in 0..planning.groups.len() {
        let placed = &planning.groups[at];
        let count = placed.homes.len();
        let may_grow = !placed.is_busy && planning.live(at) * 2 > count && planning.moves < MOVES_MAX;
        let voters = placed
            .homes
            .iter()
            .filter(|home| planning.votes(at, **home))
            .count();
        if !may_grow || voters >= planning.wanted(at) {
            continue;
        }
        let is_spare = |home: &usize| !planning.votes(at, *home) && planning.nodes[*home].may_take;
        let learner = placed.homes.iter().copied().find(is_spare);
        let lacks_home = count < planning.wanted(at);
        let other = || lacks_home.then(|| target(planning, at, None, |_| true))?;
        if let Some(to) = learner.or_else(other) {
            let change = Change::Add(planning.nodes[to].node.id);
            planning.decide(at, change, Reason::Shortage, report);
        }
    }
}

/// Returns the most urgent repair that the group needs, if any.
///
/// # Errors
///
/// Returns the obstacle if the group needs a repair that cannot start.
pub fn need(planning: &PlanningState, at: usize) -> Result<Option<Need>, Obstacle> {
    let placed = &planning.groups[at];
    let count = placed.homes.len();
    let live = planning.live(at);
    if placed.is_busy || count == 0 {
        return Ok(None);
    }
    if live * 2 <= count {
        return Err(Obstacle::NoMajority);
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
    if count > planning.wanted(at) || must_shrink(planning, at) {
        let from = worst.map_or_else(|| least_useful(planning, at), |(_, home)| home);
        let cause = worst.map_or(Cause::Surplus, |(flaw, _)| Cause::Flaw(flaw));
        // While another replica is unavailable, do not remove an available one. The group may need it until
        // it is clear whether the unavailable replica comes back.
        let is_lost = cause != Cause::Surplus && !planning.answers(at, from);
        return if live < count && !is_lost {
            Err(Obstacle::Unsure(from))
        } else {
            Ok(Some(of(cause, from, true)))
        };
    }
    match worst {
        Some((flaw, from)) if planning.free(at).next().is_none() => {
            if is_dispensable(planning, at, from) {
                Ok(Some(of(Cause::Flaw(flaw), from, true)))
            } else {
                Err(Obstacle::NoTarget(from, flaw))
            }
        }
        Some((flaw, from)) => Ok(Some(of(Cause::Flaw(flaw), from, false))),
        // Wait, because the unavailable replica either comes back or soon counts as lost.
        None if live < count => Ok(None),
        None => Ok(crowded(planning, at).map(|from| of(Cause::Crowded, from, false))),
    }
}

/// Returns `true` if the meta group must give up a replica, so that a node can leave while another is lost.
///
/// Lost nodes normally count towards the group's size, because its leader cannot tell them from nodes that are only
/// down, and would add each removed replica again. That cannot happen while no node is free.
pub fn must_shrink(planning: &PlanningState, at: usize) -> bool {
    let placed = &planning.groups[at];
    let is_leaving = |home: &usize| planning.nodes[*home].node.state == NodeState::Leaving;
    if placed.id != planning.rules.meta || !placed.homes.iter().any(is_leaving) {
        return false;
    }
    let remains = |site: &&Site| site.node.state.stays() && site.node.liveness != Liveness::Lost;
    let remaining = planning.nodes.iter().filter(remains).count();
    let needed = planning
        .rules
        .wanted(placed.id, remaining)
        .max(planning.rules.replicas);
    remaining > 0 && placed.homes.len() > needed && planning.free(at).next().is_none()
}

/// Returns `true` if the group tolerates as many failures without the replica on `from`. With an even number
/// of replicas, one is either a learner that can be promoted or a voter that adds no fault tolerance.
fn is_dispensable(planning: &PlanningState, at: usize, from: usize) -> bool {
    let homes = &planning.groups[at].homes;
    let mut others = homes.iter().filter(|home| **home != from);
    let is_sound = |home: &usize| planning.answers(at, *home) && planning.flaw(at, *home).is_none();
    homes.len() > 2 && homes.len().is_multiple_of(2) && others.all(is_sound)
}

impl PlanningState {
    /// Returns the nodes that could receive a replica of the group, ignoring the limit on incoming moves.
    fn free(&self, at: usize) -> impl Iterator<Item = usize> {
        let homes = &self.groups[at].homes;
        let nodes = (0..).zip(&self.nodes).filter(|(_, node)| node.may_take);
        nodes.map(|(at, _)| at).filter(|node| !homes.contains(node))
    }

    /// Returns `true` if at least one of `nodes` has no replica of the group.
    fn is_free(&self, at: usize, nodes: &[usize]) -> bool {
        let homes = &self.groups[at].homes;
        nodes.iter().any(|node| !homes.contains(node))
    }
}

/// Returns the node whose replica is the best one to remove. The criteria, in order of importance: the
/// replica is a learner, its node is draining and may stop, other replicas share its zone, it is not the
/// leader, and its node has a high load.
fn least_useful(planning: &PlanningState, at: usize) -> usize {
    let placed = &planning.groups[at];
    let use_of = |home: &usize| {
        let node = &planning.nodes[*home];
        let crowd = planning.crowd(at, *home, node.node.place);
        let leads = placed.leader == Some(*home);
        let burden = burden(&node.replicas.weight, &placed.replica);
        let may_stop = node.node.state == NodeState::Draining;
        (!planning.votes(at, *home), may_stop, crowd, !leads, burden, *home)
    };
    let worst = placed.homes.iter().copied().max_by_key(use_of);
    worst.expect("the group has surplus replicas")
}

/// Returns the node of a replica that could move to a failure domain with fewer of the group's replicas, if
/// there is one.
fn crowded(planning: &PlanningState, at: usize) -> Option<usize> {
    let mut best = None;
    for &home in &planning.groups[at].homes {
        let here = planning.nodes[home].node.place;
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

/// Reports the repair for `need` if the limits on concurrent moves allow it. Returns `false` if the
/// repair has to wait, and new rebalancing moves could delay it further.
fn begin(planning: &mut PlanningState, report: &mut Report<'_>, need: Need) -> bool {
    let Need { at, from, ends, .. } = need;
    let sender = planning.sender(Some(at), from);
    if !planning.nodes[sender].can_send() {
        // The sending node is at its limit of outgoing moves. If that node is `from`, the repair only waits
        // for other moves away from `from`, so rebalancing elsewhere does not delay it and may go on.
        return sender == from;
    }
    let Site { node: giver, .. } = planning.nodes[from];
    let fits = |site: &Site| need.cause != Cause::Crowded || site.node.place.has_labels_of(giver.place);
    let change = if ends {
        Change::Remove(giver.id)
    } else if let Some(to) = target(planning, at, Some(from), fits) {
        Change::Move {
            from: giver.id,
            to: planning.nodes[to].node.id,
        }
    } else {
        return false;
    };
    planning.decide(at, change, Reason::Repair(need), report);
    true
}

/// Returns the best node for a new replica of the group, which replaces the one on `from`, if any. It prefers
/// the widest spread over failure domains, and then the lowest load, so that the replica need not move again
/// soon. For the same reason, it returns `None` if all nodes with the widest spread are at their limit on
/// incoming moves.
fn target(
    planning: &PlanningState,
    at: usize,
    from: Option<usize>,
    fits: impl Fn(&Site) -> bool,
) -> Option<usize> {
    let placed = &planning.groups[at];
    let staying = placed.homes.iter().copied().filter(|home| Some(*home) != from);
    let rank = |node: &usize| {
        let site = &planning.nodes[*node];
        let crowd = planning.crowd_among(staying.clone(), site.node.place);
        let is_full = !site.can_receive();
        (
            crowd,
            is_full,
            burden(&site.replicas.weight, &placed.replica),
            *node,
        )
    };
    let candidates = planning.free(at).filter(|node| fits(&planning.nodes[*node]));
    let best = candidates.min_by_key(rank)?;
    planning.nodes[best].can_receive().then_some(best)
}
