//! Plans the leadership transfers that make leaders follow their clients.
//!
//! A range's origin (see `clients.rs`) becomes its leader, so that its commands need not be forwarded. The balancer
//! then moves neither that leadership nor that replica, but it counts their load and moves other ranges instead.
//! An origin that cannot lead, or is saturated, has no effect, so the balancer spreads its ranges as usual.

use super::Plan;
use crate::clients::{DOMINANT_PERCENT, RangeOrigin};
use crate::cluster_state::ClusterState;
use crate::planning::Planning;
use multiraft::GroupId;
use multiraft_planner::planning::TRANSFERS_MAX;
use multiraft_planner::{Change, PlanningState, Step};

/// The reason why a range's origin neither gets nor keeps the leadership.
#[derive(Clone, Copy, Debug)]
enum Hindrance {
    NoVoter,
    Ineligible,
    Saturated,
    Manual,
    NotDominant,
    /// The node with this ID has not reported its commands.
    Unreported(u64),
}

/// Plans the transfer of each leader that belongs on its range's origin.
pub(super) fn leaders(state: &mut PlanningState, cluster: &ClusterState, plan: &mut Plan) {
    let clients = &cluster.clients;
    for (id, origin) in &clients.origins {
        let planning = &Planning { state, cluster };
        if planning.transfers >= TRANSFERS_MAX {
            break;
        }
        let Some(at) = planning.find(*id) else { continue };
        let Ok(to) = site_of(planning, at, *origin) else {
            continue;
        };
        let placed = &planning.groups[at];
        let has_majority = planning.live(at) * 2 > placed.homes.len();
        // The balancer's backoff does not apply, because the balancer often reacts to a new application before
        // the origins are known.
        let may_change = has_majority && !placed.is_busy && !clients.in_backoff.contains(id);
        if may_change && placed.leader.is_some_and(|leader| leader != to) {
            let step = Step {
                group: *id,
                change: Change::Lead(origin.node),
            };
            let inputs = format!("node {} {}", origin.node, describe_share(*origin));
            let reason = format!("the leader follows its clients to node {}", origin.node);
            plan.push(cluster, step, inputs, reason);
            state.begin(step);
        }
    }
}

/// Keeps the balancer from moving the replicas and leaders that follow their clients, and the leaders that an
/// operator has chosen.
pub(super) fn pin(state: &mut PlanningState, cluster: &ClusterState) {
    for at in 0..state.groups.len() {
        let preferred = preferred_leader(&Planning { state, cluster }, at);
        let placed = &mut state.groups[at];
        placed.pinned_home = preferred;
        placed.is_leader_pinned = preferred.is_some() || cluster.clients.manual.contains(&placed.id);
    }
}

/// Returns the index of the node that should lead the range because of its clients, if there is one.
pub(crate) fn preferred_leader(planning: &Planning<'_>, at: usize) -> Option<usize> {
    let origin = planning.cluster.clients.origins.get(&planning.groups[at].id)?;
    site_of(planning, at, *origin).ok()
}

/// Returns the index of the node `origin` if it should lead the range.
fn site_of(planning: &Planning<'_>, at: usize, origin: RangeOrigin) -> Result<usize, Hindrance> {
    let clients = &planning.cluster.clients;
    let placed = &planning.groups[at];
    let is_voter = |site: &usize| {
        placed.homes.contains(site) && planning.votes(at, *site) && planning.answers(at, *site)
    };
    let site = planning
        .site(origin.node)
        .filter(is_voter)
        .ok_or(Hindrance::NoVoter)?;
    // Unlike `may_lead`, `may_take` includes the placement rules. A node that knows no range yet attributes its
    // commands to the meta group.
    let is_eligible = planning.nodes[site].may_take && planning.nodes[site].may_lead;
    if !is_eligible || GroupId(placed.id) == GroupId::META {
        Err(Hindrance::Ineligible)
    } else if clients.saturated.contains(&origin.node) {
        Err(Hindrance::Saturated)
    } else if placed.leader == Some(site) {
        Ok(site)
    } else if clients.manual.contains(&placed.id) {
        Err(Hindrance::Manual)
    } else if !origin.is_dominant {
        Err(Hindrance::NotDominant)
    } else if let Some(node) = clients.unreported {
        Err(Hindrance::Unreported(node))
    } else {
        Ok(site)
    }
}

/// Explains how the clients of the node with the ID `node` affect the range's leadership. Returns `None` unless
/// that node is the range's origin.
pub(crate) fn explain(planning: &Planning<'_>, at: usize, node: u64) -> Option<String> {
    let origin = planning.cluster.clients.origins.get(&planning.groups[at].id);
    let origin = *origin.filter(|origin| origin.node == node)?;
    let effect = match site_of(planning, at, origin) {
        Ok(_) if planning.cluster.settings.is_paused => "but balancing is paused".to_owned(),
        Ok(_) if origin.percent.is_some_and(|percent| percent <= 50) => {
            format!("so it keeps the leader until another node has a steady share of {DOMINANT_PERCENT} %")
        }
        Ok(_) => "so the leader belongs on it".to_owned(),
        Err(Hindrance::NoVoter) => "but it has no available voting replica".to_owned(),
        Err(Hindrance::Ineligible) => {
            "but it is draining, leaving or unfit, or breaks a placement rule".to_owned()
        }
        Err(Hindrance::Saturated) => "but its CPU is saturated, so other nodes share the leaders".to_owned(),
        Err(Hindrance::Manual) => "but an operator has recently chosen another leader".to_owned(),
        Err(Hindrance::NotDominant) => {
            format!("but a transfer needs frequent commands and a steady share of {DOMINANT_PERCENT} %")
        }
        Err(Hindrance::Unreported(other)) => format!("but node {other} does not report its commands"),
    };
    Some(format!("it {}, {effect}", describe_share(origin)))
}

fn describe_share(origin: RangeOrigin) -> String {
    match origin.percent {
        Some(percent) => format!("receives {percent} % of the range's Redis commands"),
        None => "received the range's last Redis commands".to_owned(),
    }
}
