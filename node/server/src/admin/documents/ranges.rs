//! The documents of `flotilla range ls`, `show`, `locate` and `hot`.

use super::document::{Document, bound_json, json_bytes, merged, no_such};
use super::source::Source;
use super::stuck::StuckReplicas;
use crate::admin::node_view::{NodeView, ViewQuery};
use flotilla_access::{HiddenBorder, KeyNames};
use flotilla_client::internal::protocol::{
    AuditVerdict, LoadRow, MemberRow, RangeRow, ReplicaRole, ReplicaRow,
};
use flotilla_config::exit::{Code, Failure};
use flotilla_range::time::wall_clock;
use flotilla_range::view::FrozenRange;
use flotilla_router::slow::escape_key;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most bytes of borders in the answer to one `Locate`, which repeats them for each key.
const LOCATED_BORDER_BYTES_MAX: usize = 2 << 20;

/// Each node's ID, with its view or the reason why it did not respond.
pub type Views = [(u64, Result<NodeView, String>)];

/// Returns the document that lists `ranges`.
pub fn list(ranges: &[RangeRow]) -> Document {
    Document::new("RangeList", ranges.iter().map(item))
}

/// Returns a range as JSON. `term` and `applied` are numbers even if the node has no initialized replica, because
/// existing programs expect that. `hasFigures` is `false` in that case.
pub(super) fn item(range: &RangeRow) -> Value {
    json!({
        "id": range.id,
        "start": bound_json(&range.start),
        "end": range.end.as_deref().map(bound_json),
        "leader": range.leader,
        "voters": range.voters,
        "learners": range.learners,
        "term": range.term,
        "applied": range.applied,
        "hasFigures": range.term > 0 || range.applied > 0,
        "generation": range.generation,
    })
}

/// Returns the range `id`, with the state of each replica as its own node reports it.
pub(super) async fn show(source: &Source, id: u64) -> Result<Document, Failure> {
    if id == multiraft::GroupId::META.0 {
        return Err(
            no_such("range", id).hint("that ID is the meta group's, which `flotilla meta members` shows")
        );
    }
    let (ranges, mut nodes) = tokio::try_join!(source.ranges(), source.nodes())?;
    let range = ranges
        .iter()
        .find(|range| range.id == id)
        .ok_or_else(|| no_such("range", id))?;
    nodes.retain(|node| range.homes().contains(&node.id));
    let (views, stuck) = tokio::join!(
        source.views(&nodes, ViewQuery::Replica(id)),
        StuckReplicas::ask(source)
    );
    Ok(details(
        range,
        &views,
        stuck?.freeze_of(id, range.generation),
        wall_clock(),
    ))
}

/// Returns the document of `range`, from the `views` of the nodes that have its replicas.
pub fn details(range: &RangeRow, views: &Views, frozen: Option<FrozenRange>, now: u64) -> Document {
    let responded = || views.iter().flat_map(|(_, view)| view);
    let leader = responded()
        .flat_map(|view| &view.replica)
        .find(|it| it.role == ReplicaRole::Leader);
    let load = responded()
        .flat_map(|view| &view.loads)
        .find(|load| load.range == range.id);
    let audit_of = |view: &NodeView| view.audits.iter().copied().find(|audit| audit.range == range.id);
    // The audit of a quarantined replica says nothing about the others.
    let audits = responded()
        .filter_map(audit_of)
        .filter(|audit| audit.verdict != AuditVerdict::Barred);
    let replicas = views.iter().map(|(node, view)| {
        let state = match view.as_ref().map(|view| &view.replica) {
            Ok(Some(replica)) => replica_fields(replica, leader),
            Ok(None) => json!({ "replica": null }),
            Err(why) => json!({ "unreachable": why }),
        };
        merged(
            state,
            json!({ "node": node, "audit": view.as_ref().ok().and_then(audit_of) }),
        )
    });
    let details = json!({
        "replicas": Value::from_iter(replicas),
        "frozen": frozen.map(|it| json!({ "into": it.into, "sinceMs": now.saturating_sub(it.frozen_ms) })),
        "load": load.map(load_fields),
        "audit": audits.max_by_key(|audit| audit.at),
        "quorumSilentMs": leader.and_then(|leader| leader.quorum_silent_ms),
    });
    Document::new("RangeDetailList", [merged(item(range), details)])
}

fn replica_fields(replica: &ReplicaRow, leader: Option<&ReplicaRow>) -> Value {
    let member = |member: &MemberRow| {
        json!({
            "replica": member.replica,
            "node": member.node,
            "votes": member.votes,
            "votesOutgoing": member.votes_outgoing,
            "matched": member.progress.map(|(matched, _)| matched),
            "silentMs": member.progress.map(|(_, silent)| silent),
        })
    };
    let derived = json!({
        "members": Value::from_iter(replica.members.iter().map(member)),
        // A replica that is not among the members that it knows has been removed.
        "member": replica.members.iter().find(|member| member.replica == replica.id).map(member),
        "behind": leader.map(|leader| leader.last.saturating_sub(replica.durable)),
    });
    merged(json!(replica), derived)
}

fn load_fields(load: &LoadRow) -> Value {
    json!({
        "readsPerSecond": load.reads,
        "writesPerSecond": load.writes,
        "bytesWrittenPerSecond": load.written,
        "bytes": load.bytes,
        "notSplitBecause": (!load.unsplit.is_empty()).then_some(&load.unsplit),
    })
}

/// Returns the range of each of the stored `keys`. `ranges` must be in key order.
///
/// # Errors
///
/// Fails if `names` does not show the borders around a key, because a hidden border may lie on either side of it.
pub fn locate(ranges: &[RangeRow], keys: &[Vec<u8>], names: &KeyNames) -> Result<Document, Failure> {
    let has_hidden = ranges
        .iter()
        .any(|range| HiddenBorder::decode(&range.start).is_some());
    if has_hidden && !keys.iter().all(|key| names.shows_prefix(key)) {
        let why = "permission denied: locating a key needs the role backup or admin, or a rule ~PREFIX* that covers it";
        let hint = "use another certificate with --cert and --key, or ask an admin for access";
        return Err(Failure::new(Code::Denied, why).hint(hint));
    }
    let holder = |key: &[u8]| {
        let range = ranges[..ranges.partition_point(|range| &range.start[..] <= key)].last()?;
        range.end.as_deref().is_none_or(|end| key < end).then_some(range)
    };
    let border_bytes = |range: &RangeRow| range.start.len() + range.end.as_ref().map_or(0, |end| end.len());
    let bytes: usize = keys.iter().filter_map(|key| holder(key)).map(border_bytes).sum();
    if bytes > LOCATED_BORDER_BYTES_MAX {
        let why = format!(
            "the ranges of these keys have {bytes} bytes of borders, but the limit is {LOCATED_BORDER_BYTES_MAX}"
        );
        return Err(Failure::new(Code::Usage, why).hint("give fewer keys"));
    }
    let failure = keys.iter().find(|key| holder(key).is_none()).map(|key| {
        let why = format!("the connected node knows no range that holds {}", escape_key(key));
        Failure::new(Code::NotHealthy, why)
            .hint("run `flotilla range check` to compare the ranges of all nodes")
    });
    let items = keys
        .iter()
        .map(|key| json!({ "key": json_bytes(key), "range": holder(key).map(item) }));
    Ok(Document::new("KeyLocationList", items).failing(failure))
}

/// The rate by which ranges are ranked.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Measure {
    Requests,
    Reads,
    Writes,
    Bytes,
}

/// Returns the `limit` busiest ranges.
pub(super) async fn hot(source: &Source, by: Measure, limit: usize) -> Result<Document, Failure> {
    let (ranges, nodes) = tokio::try_join!(source.ranges(), source.nodes())?;
    Ok(hottest(
        &ranges,
        &source.views(&nodes, ViewQuery::Loads).await,
        by,
        limit,
    ))
}

/// Returns the `limit` busiest of `ranges`, the busiest first. If two nodes both claim to lead a range, the report
/// with the higher load is used.
pub fn hottest(ranges: &[RangeRow], views: &Views, by: Measure, limit: usize) -> Document {
    let mut unlisted: BTreeMap<u64, &RangeRow> = ranges.iter().map(|range| (range.id, range)).collect();
    let mut loads = Vec::new();
    for (node, view) in views {
        loads.extend(view.iter().flat_map(|view| &view.loads).map(|load| (node, load)));
    }
    let failure = views.iter().find_map(|(node, view)| {
        let why = view.as_ref().err()?;
        let why = format!("node {node} does not respond, so its ranges are missing from this list: {why}");
        Some(Failure::new(Code::NotHealthy, why))
    });
    let rate = |load: &LoadRow| match by {
        Measure::Requests => load.reads.saturating_add(load.writes),
        Measure::Reads => load.reads,
        Measure::Writes => load.writes,
        Measure::Bytes => load.written,
    };
    loads.sort_by_key(|(_, load)| (Reverse(rate(load)), load.range));
    let items = loads.into_iter().filter_map(|(node, load)| {
        let range = merged(item(unlisted.remove(&load.range)?), load_fields(load));
        Some(merged(range, json!({ "leader": node })))
    });
    Document::new("RangeLoadList", items.take(limit)).failing(failure)
}
