//! Formats a plan, and the changes on one node.

use crate::layout::Part::{Each, Line, Table, TableOr};
use crate::layout::{Column, Layout, Style, left, right};
use crate::output::{Format, KeyFormat, json_bytes};
use flotilla_recovery::explain;
use flotilla_recovery::plan::{Item, Missing, Plan, Verdict};
use flotilla_recovery::{Change, Effect};
use flotilla_server::admin::documents::Document;
use multiraft::GroupId;
use serde_json::{Value, json};

const PLAN: Layout = &[
    Table("ranges", RANGES),
    Line(""),
    Each("consequences", &[Line("{}")]),
];

const RANGES: &[Column] = &[
    right("RANGE", "{id}"),
    left("START", "{isMeta?}meta group|{start:bound}|?"),
    left("END", "{isMeta?}-|{end:bound}|{start?}-|?"),
    left("STATE", "{state}[, from range {source}]"),
    left("SURVIVES AT", "node {node}"),
    right("LAST", "{last.0}@{last.1}"),
    right("COMMITTED", "{commit}"),
    left("MAY MISS", "{misses}"),
];

const CHANGES: Layout = &[
    TableOr("items", REPLICAS, &[Line("No replica on this node is changed.")]),
    Line("{items?}"),
    Line(
        "{lost?}Nodes that are declared lost and rejected from now on: {lost:list}|No node is declared lost.",
    ),
];

const REPLICAS: &[Column] = &[
    right("RANGE", "{id}"),
    right("REPLICA", "{replica}|-"),
    left("CHANGE", "{summary}[{done?} (done)]"),
];

/// Returns the table of ranges, followed by the lost data and the other consequences in words.
pub(super) fn plan(plan: &Plan, keys: KeyFormat) -> String {
    let document = json!({
        "ranges": Value::from_iter(plan.items.iter().map(|item| row(plan, item))),
        "consequences": explain::consequences(plan, &|key| keys.show(key)),
    });
    Format::Table.with_keys(keys).render(&document, PLAN)
}

fn row(plan: &Plan, item: &Item) -> Value {
    let survivor = item.survivor.as_ref();
    let state = match item.verdict {
        Verdict::Works => "has its majority",
        Verdict::Recovered if survivor.is_some_and(|survivor| survivor.has_majority) => "reset",
        Verdict::Recovered => "lost its majority",
        Verdict::Trimmed => "trimmed",
        Verdict::Created => "new",
        Verdict::Gone => "gone",
        Verdict::Outdated => "outdated",
        Verdict::MergedAway => "merged away",
    };
    let loss = plan.losses.iter().find(|loss| loss.range == item.id);
    let misses = match (loss.map(|loss| loss.missing), survivor) {
        (Some(Missing::Everything), _) => "everything",
        (Some(Missing::LaterWrites), _) => "all later writes",
        (_, Some(survivor)) if survivor.may_miss_writes => "unreceived writes",
        (_, Some(_)) => "nothing",
        (_, None) => "",
    };
    let span = item.range.as_ref().map(|range| &range.span);
    json!({
        "id": item.id,
        "isMeta": item.id == GroupId::META.0,
        "start": span.map(|span| json_bytes(&span.start.0)),
        "end": span.and_then(|span| span.end.as_ref()).map(|end| json_bytes(&end.0)),
        "state": state,
        "source": item.host.and_then(|host| host.source).filter(|_| item.verdict == Verdict::Created),
        "node": survivor.map(|survivor| survivor.node).or(item.host.map(|host| host.node)),
        "last": survivor.map(|survivor| (survivor.last.index, survivor.last.term)),
        "commit": survivor.map(|survivor| survivor.commit),
        "misses": misses,
    })
}

/// Returns the changes on one node as a table or as JSON.
pub(super) fn changes(changes: &[Change], plan: &Plan, format: Format) -> String {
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
            "summary": describe_effect(change),
        })
    };
    let document =
        Document::new("RecoveryChanges", changes.iter().map(item)).with(json!({ "lost": plan.lost }));
    Style::from(format).render(&document.json, CHANGES)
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
