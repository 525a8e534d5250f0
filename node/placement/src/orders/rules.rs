//! Orders about how replicas are placed.

use super::{AdminError, Decision, ErrorKind, after, check_room, conflict};
use crate::cluster_state::{ClusterState, Node};
use crate::words::named;
use flotilla_meta::limits::{LABELS_MAX, SPREAD_MAX};
use flotilla_meta::{Command, Settings};
use std::collections::{BTreeMap, BTreeSet};

/// What is to change of the settings; None: nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Replicas of a range.
    pub replicas: Option<u8>,
    /// Labels by whose values replicas are kept apart.
    pub spread: Option<Vec<String>>,
    /// Labels that a node must have to get replicas.
    pub require: Option<BTreeMap<String, String>>,
    /// Whether nothing is moved only to balance.
    pub is_paused: Option<bool>,
    /// With no more ranges than this, none are merged by themselves.
    pub ranges: Option<u32>,
}

pub(super) fn weigh(cluster_state: &ClusterState, rules: &Rules) -> Result<Decision, AdminError> {
    let (now, rules) = (&cluster_state.settings, rules.clone());
    let settings = Settings {
        replicas: rules.replicas.unwrap_or(now.replicas),
        spread: rules.spread.unwrap_or_else(|| now.spread.clone()),
        require: rules.require.unwrap_or_else(|| now.require.clone()),
        is_paused: rules.is_paused.unwrap_or(now.is_paused),
        ranges: rules.ranges.unwrap_or(now.ranges),
    };
    if settings == *now {
        return Ok(Decision::already(format!("it is so already: {settings}")));
    }
    check_numbers(&settings)?;
    // The rule that a cluster begins with holds as soon as there are such labels.
    let known = [&now.spread[..], &Settings::default().spread].concat();
    let mut new = settings.spread.iter().filter(|label| !known.contains(label));
    new.try_for_each(|label| check_spread(cluster_state, label))?;
    let moves = (settings.replicas, &settings.require) != (now.replicas, &now.require);
    let says = match settings.replicas {
        same if same == now.replicas => settings.to_string(),
        more if more > now.replicas => {
            format!("{settings}: the leaders of ranges add those that are missing")
        }
        1 => format!("{settings}: all other replicas are deleted, and the loss of any disk then loses data"),
        _ => format!("{settings}: the other replicas are deleted"),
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
        format!("replicas are kept apart by at most {SPREAD_MAX} labels")
    } else if settings.require.len() > LABELS_MAX {
        format!("at most {LABELS_MAX} labels can be required")
    } else {
        return Ok(());
    };
    Err(AdminError::new(ErrorKind::Usage, why))
}

/// Refuses a label that keeps nothing apart.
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
            "no label {label} on {}: replicas cannot be kept apart by it",
            named("node", &without)
        );
        return Err(conflict(why).hint(format!("`flotilla node label {first} {label}=...` gives it one")));
    }
    let values: BTreeSet<String> = serving.filter_map(|(_, node)| value(node)).collect();
    match values.len() {
        0 | 1 => Err(conflict(format!(
            "all nodes have the same {label}: replicas cannot be kept apart by it"
        ))),
        _ => Ok(()),
    }
}
