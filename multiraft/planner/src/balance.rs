//! Plans the steps that rebalance replicas and leaders.
//!
//! The search is greedy. Each step takes the most loaded node, and moves the replica or the leadership that
//! improves the balance most. `score.rs` explains why this terminates.

use crate::Fitness;
use crate::decision::{Change, Decision, Obstacle, Reason};
use crate::planning::{Load, MOVES_MAX, PlannedGroup, PlanningState, Report, Site, TRANSFERS_MAX};
use crate::score::{Place, Weight, gain, is_ahead, is_worth_it};
use std::cmp::Reverse;

/// The maximum number of rebalancing moves of one group within an hour. If a group reaches this limit, moving
/// it evidently does not improve the balance.
pub const MOVES_OF_A_GROUP_MAX: u32 = 3;

/// The best rebalancing step found so far: how much it improves the balance, the index of the group, and the
/// index of the target node.
type BestStep = Option<(i128, usize, usize)>;

/// Plans replica moves from heavily loaded nodes to lightly loaded ones.
pub fn replicas(planning: &mut PlanningState, report: &mut Report<'_>) {
    let load = |node: &Site| node.replicas;
    let average = planning.average(|node| node.may_take, load);
    let mut stuck = vec![false; planning.groups.len()];
    // A node with a full disk is unfit to lead, but it must still be able to give replicas away.
    let gives = |site: &Site| {
        site.may_lead
            || site.may_take
            || (site.is_live() && site.flaw.is_none() && site.node.fitness == Fitness::Full)
    };
    let mut held = None;
    let mut done = planning.nodes.iter().map(|site| !gives(site)).collect::<Vec<_>>();
    while planning.moves < MOVES_MAX {
        let takers = takers(planning);
        let Some(least) = takers.iter().map(|takers| takers.least).reduce(Weight::least) else {
            break;
        };
        let Some(from) = next(planning, &done, (&least, &average), load) else {
            break;
        };
        let held = &held.get_or_insert_with(|| whole(planning))[from];
        let best = if planning.nodes[from].can_send() {
            best_move(planning, from, held, &takers, (&least, &average), &mut stuck)
        } else {
            None
        };
        let Some((_, at, to)) = best else {
            done[from] = true;
            continue;
        };
        let change = Change::Move {
            from: planning.nodes[from].node.id,
            to: planning.nodes[to].node.id,
        };
        planning.decide(at, change, Reason::Balance(average), report);
    }
    for (at, _) in stuck.iter().enumerate().filter(|(_, is_stuck)| **is_stuck) {
        report(planning, Decision::Block(at, Obstacle::Restless));
    }
}

/// Plans leadership transfers from nodes with a high leader load to nodes with a low one.
pub fn leaders(planning: &mut PlanningState, report: &mut Report<'_>) {
    let load = |node: &Site| node.leaders;
    let average = planning.average(|node| node.may_lead, load);
    let nodes = 0..planning.nodes.len();
    let nodes: Vec<usize> = nodes.filter(|node| planning.nodes[*node].may_lead).collect();
    let mut led = None;
    let mut done = planning
        .nodes
        .iter()
        .map(|site| !site.may_lead)
        .collect::<Vec<_>>();
    while planning.transfers < TRANSFERS_MAX {
        let least = least(planning, nodes.iter(), load);
        let Some(from) = next(planning, &done, (&least, &average), load) else {
            break;
        };
        let led = &led.get_or_insert_with(|| led_by(planning))[from];
        let Some((_, at, to)) = best_transfer(planning, from, led, &average) else {
            done[from] = true;
            continue;
        };
        let change = Change::Lead(planning.nodes[to].node.id);
        planning.decide(at, change, Reason::Balance(average), report);
    }
}

/// Returns the most loaded node that is not marked in `done`, and whose load clearly exceeds the minimum
/// weight `least`. Callers mark unfit nodes as done from the start, because those give up leadership by
/// themselves or lose their replicas through repairs.
fn next(
    planning: &PlanningState,
    done: &[bool],
    (least, average): (&Weight, &Weight),
    load: fn(&Site) -> Load,
) -> Option<usize> {
    let nodes = (0..planning.nodes.len()).filter(|node| !done[*node]);
    let givers = nodes.filter(|node| is_ahead(&load(&planning.nodes[*node]).weight, least, average));
    givers.max_by_key(|node| (load(&planning.nodes[*node]).weight.total(), Reverse(*node)))
}

/// Returns the minimum of the weights of `nodes`, separately for group count, bytes and requests. No real
/// node is a better target for a move than a node with this weight would be.
fn least<'n>(
    planning: &PlanningState,
    nodes: impl Iterator<Item = &'n usize>,
    load: fn(&Site) -> Load,
) -> Weight {
    let weights = nodes.map(|node| load(&planning.nodes[*node]).weight);
    weights.reduce(Weight::least).unwrap_or_default()
}

/// The nodes in one failure domain that can receive a replica now.
struct Recipients {
    place: Place,
    nodes: Vec<usize>,
    /// The minimum of these nodes' weights, taken separately for group count, bytes and requests.
    least: Weight,
}

fn takers(planning: &PlanningState) -> Vec<Recipients> {
    let open = |nodes: &[usize]| -> Vec<usize> {
        let nodes = nodes.iter().copied();
        nodes.filter(|node| planning.nodes[*node].can_receive()).collect()
    };
    let places = planning.places.iter().map(|(place, nodes)| (*place, open(nodes)));
    let places = places.filter(|(_, nodes)| !nodes.is_empty());
    let takers = places.map(|(place, nodes)| Recipients {
        place,
        least: least(planning, nodes.iter(), |node| node.replicas),
        nodes,
    });
    takers.collect()
}

/// Returns, for each node, the groups on it that may be rebalanced. Such a group has all its replicas
/// available, and is neither busy nor in backoff. A pinned replica stays.
fn whole(planning: &PlanningState) -> Vec<Vec<usize>> {
    let mut held = vec![Vec::new(); planning.nodes.len()];
    for (at, placed) in planning.groups.iter().enumerate() {
        let is_whole = placed.homes.len() >= planning.wanted(at) && planning.live(at) == placed.homes.len();
        if is_whole && planning.may_balance(at) {
            let movable = placed
                .homes
                .iter()
                .filter(|home| Some(**home) != placed.pinned_home);
            movable.for_each(|home| held[*home].push(at));
        }
    }
    held
}

/// Returns, for each node, the groups that it leads and whose leadership may be transferred. The meta group
/// is excluded, because the scheduler runs on its leader and keeps its history in memory. Pinned leaders are
/// excluded too.
fn led_by(planning: &PlanningState) -> Vec<Vec<usize>> {
    let mut led = vec![Vec::new(); planning.nodes.len()];
    for (at, placed) in planning.groups.iter().enumerate() {
        let has_majority = planning.live(at) * 2 > placed.homes.len();
        let may_change = planning.may_balance(at) && has_majority && placed.id != planning.rules.meta;
        if let Some(leader) = placed.leader.filter(|_| may_change && !placed.is_leader_pinned) {
            led[leader].push(at);
        }
    }
    led
}

/// Returns the move away from node `from` that improves the balance most. Marks in `stuck` the groups that
/// would move if they had not reached `MOVES_OF_A_GROUP_MAX`.
fn best_move(
    planning: &PlanningState,
    from: usize,
    held: &[usize],
    takers: &[Recipients],
    (least, average): (&Weight, &Weight),
    stuck: &mut [bool],
) -> BestStep {
    let giver = &planning.nodes[from];
    let has = &giver.replicas.weight;
    let mut best: BestStep = None;
    for &at in held.iter().filter(|at| !planning.groups[**at].is_busy) {
        let PlannedGroup {
            replica,
            homes,
            moves,
            ..
        } = &planning.groups[at];
        let gain_with = |taker: &Weight, best: &BestStep| {
            let gain = gain(has, taker, replica);
            let is_better = gain > best.map_or(0, |(gain, ..)| gain);
            (is_better && is_worth_it(has, taker, replica, average)).then_some(gain)
        };
        // Skip the group if even a target with the minimum weight of all nodes would improve the balance too
        // little. The loop below skips failure domains in the same way.
        if gain_with(least, &best).is_none() {
            continue;
        }
        let crowd = planning.crowd(at, from, giver.node.place);
        let is_open = |takers: &&Recipients| planning.crowd(at, from, takers.place) <= crowd;
        for Recipients { nodes, least, .. } in takers.iter().filter(is_open) {
            if gain_with(least, &best).is_none() {
                continue;
            }
            for &to in nodes.iter().filter(|node| !homes.contains(node)) {
                match gain_with(&planning.nodes[to].replicas.weight, &best) {
                    Some(gain) if *moves < MOVES_OF_A_GROUP_MAX => best = Some((gain, at, to)),
                    Some(_) => stuck[at] = true,
                    None => {}
                }
            }
        }
    }
    best
}

/// Returns the leadership transfer away from node `from` that improves the balance most.
fn best_transfer(planning: &PlanningState, from: usize, led: &[usize], average: &Weight) -> BestStep {
    let has = &planning.nodes[from].leaders.weight;
    let mut best: BestStep = None;
    for &at in led.iter().filter(|at| !planning.groups[**at].is_busy) {
        let placed = &planning.groups[at];
        for &successor in placed.homes.iter().filter(|home| planning.can_lead(at, **home)) {
            let taker = &planning.nodes[successor].leaders.weight;
            let gain = gain(has, taker, &placed.lead);
            let is_better = successor != from && gain > best.map_or(0, |(gain, ..)| gain);
            if is_better && is_worth_it(has, taker, &placed.lead, average) {
                best = Some((gain, at, successor));
            }
        }
    }
    best
}
