//! The documents of `flotilla balance`, `range explain` and `node explain`, which describe the placement.

use super::document::{Document, merged, no_such};
use super::meta::{operation_item, step_item};
use flotilla_config::exit::Failure;
use flotilla_meta::{NodeState, Planned};
use flotilla_placement::admin::{AdminRequest, after, format_duration, weigh};
use flotilla_placement::{Blocked, ClusterState, Health, Node, explain_node, explain_range, plan};
use multiraft::GroupId;
use serde_json::{Value, json};

/// Returns the reasons for the placement of the range `id`.
///
/// # Errors
///
/// Fails if there is no such range.
pub fn range_story(state: &ClusterState, id: u64) -> Result<Document, Failure> {
    let story = explain_range(state, id).ok_or_else(|| no_such("range", id))?;
    Ok(Document::new("RangeExplanationList", [json!(story)]))
}

/// Returns the membership state of the node `id`, and what keeps its replicas on it.
///
/// # Errors
///
/// Fails if there is no such node.
pub fn node_story(state: &ClusterState, id: u64) -> Result<Document, Failure> {
    let story = explain_node(state, id).ok_or_else(|| no_such("node", id))?;
    Ok(Document::new("NodeExplanationList", [json!(story)]))
}

/// Returns the placement rules.
pub(super) fn rules(state: &ClusterState) -> Document {
    Document::new("BalanceRulesList", [rules_item(state)])
}

fn rules_item(ClusterState { settings, .. }: &ClusterState) -> Value {
    json!({
        "replicas": settings.replicas,
        "spread": settings.spread,
        "require": settings.require,
        "paused": settings.is_paused,
        "ranges": settings.ranges,
    })
}

/// Returns the placement rules, the running operations, and each node's replicas and leaders.
pub fn status(state: &ClusterState) -> Document {
    let members = state
        .nodes
        .iter()
        .filter(|(_, node)| node.state != NodeState::Left);
    let nodes = members.map(|(id, node)| {
        let [replicas, leads] = load(state, *id);
        json!({
            "id": id,
            "replicas": replicas,
            "leads": leads,
            "state": node.state.to_string(),
            "live": node.health == Health::Live,
            "remarks": remarks(state, *id, node),
            "maintenanceUntil": state.maintenance.get(id),
        })
    });
    let [replicas, leads] = average(state);
    let status = json!({
        "hold": Some(&state.hold).filter(|hold| !hold.is_empty()),
        "operations": Value::from_iter(state.running.iter().map(operation_item)),
        "nodes": Value::from_iter(nodes),
        "average": { "replicas": replicas, "leads": leads },
    });
    Document::new("BalanceStatusList", [merged(rules_item(state), status)])
}

/// Returns the number of replicas and the number of leaders on `node`, not counting the meta group.
fn load(state: &ClusterState, node: u64) -> [usize; 2] {
    let ranges = state
        .ranges
        .iter()
        .filter(|(id, _)| GroupId(**id) != GroupId::META);
    let replicas = ranges.clone().filter(|(_, range)| range.homes.contains(&node));
    let leads = ranges.filter(|(_, range)| range.leader == Some(node));
    [replicas.count(), leads.count()]
}

/// Returns the average numbers of replicas and leaders over the nodes that are meant to hold replicas.
fn average(state: &ClusterState) -> [f64; 2] {
    let serving = state.nodes.iter().filter(|(_, node)| node.state.serves());
    let loads: Vec<[usize; 2]> = serving.map(|(id, _)| load(state, *id)).collect();
    [0, 1].map(|at| {
        let sum: usize = loads.iter().map(|load| load[at]).sum();
        sum as f64 / loads.len().max(1) as f64
    })
}

/// Returns a phrase for each unusual membership state, maintenance, unreachability or fault of a node.
fn remarks(state: &ClusterState, id: u64, node: &Node) -> Vec<String> {
    let maintenance = state
        .maintenance_left(id)
        .map(|left| format!("maintenance ends in {}", format_duration(left)));
    let member = (node.state != NodeState::Joined).then(|| node.state.to_string());
    let health = match node.health {
        Health::Live => None,
        Health::Silent(seconds) => Some(format!("unreachable for {seconds} s")),
        Health::Dead => Some("unreachable (lost)".to_owned()),
    };
    let unfit = Some(node.unfit.clone()).filter(|unfit| !unfit.is_empty());
    [member, maintenance, health, unfit]
        .into_iter()
        .flatten()
        .collect()
}

/// Returns the next moves if the `assumed` requests had been made.
pub(super) fn plan_after(mut state: ClusterState, assumed: &[AdminRequest]) -> Result<Document, Failure> {
    // The effects are listed too, because not each is an operation in the plan. For example, a drained node
    // transfers its leaderships by itself.
    let mut effects = Vec::new();
    for request in assumed {
        let decision = weigh(&state, request)?;
        effects.push(decision.says);
        if let Some(command) = decision.command {
            state = after(&state, &command);
        }
    }
    let plan = plan(&state);
    Ok(planned(&state, &effects, &plan.steps, &plan.blocked))
}

/// Returns the document of a plan, which assumes the `effects` of some requests.
pub fn planned(state: &ClusterState, effects: &[String], steps: &[Planned], blocked: &[Blocked]) -> Document {
    let item = json!({
        "assumed": effects,
        "hold": Some(&state.hold).filter(|hold| !hold.is_empty()),
        "steps": Value::from_iter(steps.iter().map(step_item)),
        "blocked": Value::from_iter(blocked.iter().map(|it| json!({ "range": it.range, "why": it.why }))),
    });
    Document::new("BalancePlanList", [item])
}

#[test]
fn the_time_left_of_a_maintenance_does_not_depend_on_the_wall_clock() {
    let mut cluster_state = flotilla_placement::testing::cluster(3, 3);
    cluster_state.maintenance = [(2, 7_201_000)].into();
    cluster_state.meta_clock = 1_000;
    assert_eq!(
        remarks(&cluster_state, 2, &cluster_state.nodes[&2]),
        ["maintenance ends in 2h"]
    );
}
