//! Formats a plan, and the changes on one node, as tables or as JSON.

use crate::output::{Align, Format, KeyFormat, json_list, table};
use crate::range_table::bound;
use flotilla_recovery::explain::{self, listed};
use flotilla_recovery::plan::{Item, Missing, Plan, Verdict};
use flotilla_recovery::{Change, Effect};
use multiraft::GroupId;
use serde_json::json;

/// Returns the table of ranges, followed by the lost data and the other consequences in words.
pub(super) fn plan(plan: &Plan, keys: KeyFormat) -> String {
    let columns = [
        ("RANGE", Align::Right),
        ("START", Align::Left),
        ("END", Align::Left),
        ("STATE", Align::Left),
        ("SURVIVES AT", Align::Left),
        ("LAST", Align::Right),
        ("COMMITTED", Align::Right),
        ("MAY MISS", Align::Left),
    ];
    let rows = plan.items.iter().map(|item| row(plan, item, keys)).collect();
    let mut text = vec![table(&columns, rows), String::new()];
    text.extend(explain::consequences(plan, &|key| keys.show(key)));
    text.join("\n")
}

fn row(plan: &Plan, item: &Item, keys: KeyFormat) -> Vec<String> {
    let (start, end) = match &item.range {
        _ if item.id == GroupId::META.0 => ("meta group".to_owned(), "-".to_owned()),
        Some(range) => (
            bound(Some(&range.span.start.0), keys),
            bound(range.span.end.as_ref().map(|end| &end.0[..]), keys),
        ),
        None => ("?".to_owned(), "?".to_owned()),
    };
    let survivor = item.survivor.as_ref();
    let state = match (item.verdict, item.host.and_then(|host| host.source)) {
        (Verdict::Works, _) => "has its majority".to_owned(),
        (Verdict::Recovered, _) if survivor.is_some_and(|survivor| survivor.has_majority) => {
            "reset".to_owned()
        }
        (Verdict::Recovered, _) => "lost its majority".to_owned(),
        (Verdict::Trimmed, _) => "trimmed".to_owned(),
        (Verdict::Created, None) => "new".to_owned(),
        (Verdict::Created, Some(source)) => format!("new, from range {source}"),
        (Verdict::Gone, _) => "gone".to_owned(),
        (Verdict::Outdated, _) => "outdated".to_owned(),
        (Verdict::MergedAway, _) => "merged away".to_owned(),
    };
    let node = survivor
        .map(|survivor| survivor.node)
        .or(item.host.map(|host| host.node));
    let loss = plan.losses.iter().find(|loss| loss.range == item.id);
    let misses = match (loss.map(|loss| loss.missing), survivor) {
        (Some(Missing::Everything), _) => "everything",
        (Some(Missing::LaterWrites), _) => "all later writes",
        (_, Some(survivor)) if survivor.may_miss_writes => "unreceived writes",
        (_, Some(_)) => "nothing",
        (_, None) => "",
    };
    vec![
        item.id.to_string(),
        start,
        end,
        state,
        node.map(|node| format!("node {node}")).unwrap_or_default(),
        survivor
            .map(|survivor| format!("{}@{}", survivor.last.index, survivor.last.term))
            .unwrap_or_default(),
        survivor
            .map(|survivor| survivor.commit.to_string())
            .unwrap_or_default(),
        misses.to_owned(),
    ]
}

/// Returns the changes on one node as a table or as JSON.
pub(super) fn changes(changes: &[Change], plan: &Plan, format: Format) -> String {
    if format == Format::Json {
        let item = |change: &Change| {
            let (becomes, survivor) = match change.effect {
                Effect::Leads { .. } => ("onlyVoter", None),
                Effect::Created { .. } => ("created", None),
                Effect::Ends { survivor } => ("removed", survivor),
                Effect::Forbidden { survivor } => ("forbidden", survivor),
            };
            json!({
                "id": change.group.0,
                "replica": change.replica.map(|replica| replica.0),
                "becomes": becomes,
                "survivor": survivor.map(|node| node.0),
                "done": change.is_done,
            })
        };
        return json_list("RecoveryChanges", changes.iter().map(item).collect());
    }
    let refused = if plan.lost.is_empty() {
        "No node is declared lost.".to_owned()
    } else {
        format!(
            "Nodes that are declared lost and rejected from now on: {}",
            listed(plan.lost.iter().copied())
        )
    };
    if changes.is_empty() {
        return format!("No replica on this node is changed.\n{refused}");
    }
    let columns = [
        ("RANGE", Align::Right),
        ("REPLICA", Align::Right),
        ("CHANGE", Align::Left),
    ];
    let row = |change: &Change| {
        let done = if change.is_done { " (done)" } else { "" };
        vec![
            change.group.0.to_string(),
            change
                .replica
                .map_or("-".to_owned(), |replica| replica.0.to_string()),
            format!("{}{done}", describe_effect(change)),
        ]
    };
    format!(
        "{}\n\n{refused}",
        table(&columns, changes.iter().map(row).collect())
    )
}

fn describe_effect(change: &Change) -> String {
    match change.effect {
        Effect::Leads { commits } if change.is_done || commits == 0 => "becomes the only voter".to_owned(),
        Effect::Leads { commits: 1 } => "becomes the only voter, and commits 1 open entry".to_owned(),
        Effect::Leads { commits } => format!("becomes the only voter, and commits {commits} open entries"),
        Effect::Created { source: None } => "is created empty".to_owned(),
        Effect::Created { source: Some(id) } => {
            format!("is created with data from this node's replica of range {id}")
        }
        Effect::Ends { survivor: Some(node) } => {
            format!("is deleted; the range continues on node {}", node.0)
        }
        Effect::Ends { survivor: None } => "is deleted with its range".to_owned(),
        Effect::Forbidden { .. } => "does not exist here, and is blocked from being created".to_owned(),
    }
}
