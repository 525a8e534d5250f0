//! Checks admin requests that change the placement rules or the balancer's settings.

use super::{AdminError, Decision, ErrorKind, after, check_room, conflict};
use crate::cluster_state::{ClusterState, Node};
use crate::words::named;
use flotilla_meta::limits::{LABELS_MAX, SPREAD_MAX};
use flotilla_meta::{Command, Settings};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A change to the placement settings. A field that is `None` keeps its current value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// The number of replicas of each range.
    pub replicas: Option<u8>,
    /// The labels that define failure domains. A range's replicas are spread over different values of these
    /// labels.
    pub spread: Option<Vec<String>>,
    /// Labels that a node must have to get replicas.
    pub require: Option<BTreeMap<String, String>>,
    /// Whether rebalancing is paused. Repairs continue in either case.
    pub is_paused: Option<bool>,
    /// The minimum number of ranges that automatic merges leave.
    pub ranges: Option<u32>,
}

pub(super) fn weigh(cluster_state: &ClusterState, rules: &Rules) -> Result<Decision, AdminError> {
    let now = &cluster_state.settings;
    let rules = rules.clone();
    let settings = Settings {
        replicas: rules.replicas.unwrap_or(now.replicas),
        spread: rules.spread.unwrap_or_else(|| now.spread.clone()),
        require: rules.require.unwrap_or_else(|| now.require.clone()),
        is_paused: rules.is_paused.unwrap_or(now.is_paused),
        ranges: rules.ranges.unwrap_or(now.ranges),
    };
    if settings == *now {
        return Ok(Decision::already(format!("already set: {settings}")));
    }
    check_numbers(&settings)?;
    // Do not check the labels of the default spread rule. It is always accepted, and takes effect as soon as
    // nodes have its labels.
    let known = [&now.spread[..], &Settings::default().spread].concat();
    let mut new = settings.spread.iter().filter(|label| !known.contains(label));
    new.try_for_each(|label| check_spread(cluster_state, label))?;
    let moves = (settings.replicas, &settings.require) != (now.replicas, &now.require);
    let says = match settings.replicas {
        same if same == now.replicas => settings.to_string(),
        more if more > now.replicas => {
            format!("{settings}: the leader of each range adds the missing replicas")
        }
        1 => format!("{settings}: all other replicas are deleted, and the loss of any disk then loses data"),
        _ => format!("{settings}: the surplus replicas are deleted"),
    };
    let command = Command::Configure(settings);
    if moves {
        check_room(cluster_state, &after(cluster_state, &command))?;
    }
    Ok(Decision::send(command, says))
}

fn check_numbers(settings: &Settings) -> Result<(), AdminError> {
    let why = if settings.replicas.is_multiple_of(2) || settings.replicas > 7 {
        "a range has 1, 3, 5 or 7 replicas: an even number tolerates no more failures than the odd number below it".to_owned()
    } else if settings.spread.len() > SPREAD_MAX {
        format!("replicas can be spread by at most {SPREAD_MAX} labels")
    } else if settings.require.len() > LABELS_MAX {
        format!("at most {LABELS_MAX} labels can be required")
    } else {
        return Ok(());
    };
    Err(AdminError::new(ErrorKind::Usage, why))
}

/// Refuses to spread replicas across `label` if a node that should hold replicas lacks the label, or if all
/// such nodes have the same value.
fn check_spread(cluster_state: &ClusterState, label: &str) -> Result<(), AdminError> {
    let serving = cluster_state.nodes.iter().filter(|(_, node)| node.state.serves());
    let value = |node: &Node| node.labels.get(label).cloned();
    let without: Vec<u64> = serving
        .clone()
        .filter(|(_, node)| value(node).is_none())
        .map(|(id, _)| *id)
        .collect();
    if let [first, ..] = without[..] {
        let why = format!(
            "no label {label} on {}, so replicas cannot be spread by it",
            named("node", &without)
        );
        return Err(conflict(why).hint(format!(
            "set the label with `flotilla node label {first} {label}=...`"
        )));
    }
    let values: BTreeSet<String> = serving.filter_map(|(_, node)| value(node)).collect();
    match values.len() {
        0 | 1 => Err(conflict(format!(
            "all nodes have the same {label}, so replicas cannot be spread by it"
        ))),
        _ => Ok(()),
    }
}
