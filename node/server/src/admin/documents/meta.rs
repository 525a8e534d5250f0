//! The documents of `flotilla meta status`, `meta members`, `ops ls` and `ops show`, which come from the meta group.

use super::document::{Document, merged};
use super::source::{Source, not_understood};
use crate::admin::node_view::ViewQuery;
use flotilla_config::exit::{Code, Failure};
use flotilla_gateway::native::attribution;
use flotilla_meta::{
    Answer, NodeRecord, NodeState, Operation, OperationKind, Overview, Planned, Query, Refused,
};
use flotilla_placement::admin::is_majority;
use flotilla_placement::words::{counted, named};
use multiraft::GroupId;
use serde_json::{Value, json};
use std::time::Duration;

/// The time that `meta members` waits for a leader before it checks whether the group has the majority to
/// elect one.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the meta group's summary of itself, with its latest `journal` decisions.
pub(super) async fn overview(source: &Source, journal: u32) -> Result<Overview, Failure> {
    match source.meta(&Query::Overview { journal }).await? {
        Answer::Overview(overview) if overview.summary.founded => Ok(*overview),
        Answer::Overview(_) => {
            let failure = Failure::new(Code::NotHealthy, "no node has registered with the meta group yet");
            Err(failure.hint("this takes a moment after the first start; try again"))
        }
        _ => Err(not_understood()),
    }
}

/// Returns the document of `meta status`.
pub fn status(overview: &Overview) -> Document {
    let decisions = overview.journal.iter().map(|entry| {
        json!({
            "number": entry.number,
            "when": entry.when,
            "about": entry.kind.to_string(),
            "granted": entry.granted,
            "given": entry.inputs,
            "reason": entry.reason,
            "times": entry.times,
            "summary": { "given": reworded(&entry.inputs), "reason": reworded(&entry.reason) },
        })
    });
    let item = json!({
        "leader": overview.meta.as_ref().map(|meta| meta.leader.0),
        "term": overview.meta.as_ref().map(|meta| meta.term),
        "nodes": Value::from_iter(overview.nodes.iter().map(node_item)),
        "joined": overview.nodes.iter().filter(|node| node.state == NodeState::Joined).count(),
        "ranges": overview.summary.ranges,
        "operations": overview.summary.operations,
        "nextId": overview.summary.next_id,
        "decisions": Value::from_iter(decisions),
    });
    Document::new("MetaStatusList", [item])
}

/// Returns a text of the journal in plainer words, or unchanged if it needs none. The state machine cannot
/// reword its texts, because replicas of all versions must store the same rows.
fn reworded(stored: &str) -> String {
    let words: Vec<&str> = stored.split(' ').collect();
    let plain = match words[..] {
        ["node", node, "wants", count] => {
            (count.parse().ok()).map(|count| format!("node {node} requests {}", counted(count, "ID")))
        }
        ["ids", first, "to", last, "are", "node", owner] => owner.strip_suffix("'s").map(|node| {
            if first == last {
                format!("allocated ID {first} to node {node}")
            } else {
                format!("allocated IDs {first} to {last} to node {node}")
            }
        }),
        ["operation", id, kind, group] => (group.strip_prefix('g').and_then(|group| group.parse().ok()))
            .map(|group| format!("operation {id} {kind} of {}", named("range", &[group]))),
        ["node", node, ..] => node.parse().ok().and_then(|node| {
            let refusals = [Refused::UsedNode { node }, Refused::Left { node }];
            let refusal = refusals.iter().find(|refusal| refusal.to_string() == stored);
            refusal.map(Refused::explanation)
        }),
        _ => None,
    };
    plain.unwrap_or_else(|| stored.replace("ordered by an operator", "requested by an operator"))
}

fn node_item(node: &NodeRecord) -> Value {
    let member = &node.member;
    json!({
        "id": member.node.0,
        "joined": node.state == NodeState::Joined,
        "since": node.since,
        "file": node.file.map(|file| format!("{file:032x}")),
        "quic": member.addresses.quic,
        "http": member.addresses.http,
        "resp": member.addresses.resp,
        "labels": member.labels,
        "version": member.version,
    })
}

/// Returns the meta group's members as its leader knows them. If there is no leader, returns one replica's view
/// with a failure that names the unreachable nodes.
pub(super) async fn members(source: &Source) -> Result<Document, Failure> {
    let lost_majority = async {
        // pace: A leader normally responds within this time, so check for a lost majority only afterwards.
        tokio::time::sleep(ELECTION_TIMEOUT).await;
        match members_without_leader(source).await {
            Some((document, false)) => document,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        overview = overview(source, 0) => match overview {
            Err(why) if why.is_retryable() => Ok(members_without_leader(source).await.ok_or(why)?.0),
            overview => Ok(members_of(&overview?)),
        },
        document = lost_majority => Ok(document),
    }
}

/// Returns the document of `meta members` from the leader's `overview`.
pub fn members_of(overview: &Overview) -> Document {
    let replicas = overview.meta.iter().flat_map(|meta| &meta.range.replicas);
    let items = replicas.map(|(replica, node)| {
        let member = overview
            .nodes
            .iter()
            .map(|record| &record.member)
            .find(|it| it.node == *node);
        json!({
            "replica": replica.0,
            "node": node.0,
            "address": member.map_or("", |member| &member.addresses.quic),
            "zone": member.and_then(|member| member.labels.get("zone")).map_or("", |zone| zone),
            "leads": overview.meta.as_ref().is_some_and(|meta| meta.leader == *node),
        })
    });
    Document::new("MetaMemberList", items)
}

/// Returns the members according to a replica on a live node, and whether a majority of the voters is live. Returns
/// `None` if no node reports any.
async fn members_without_leader(source: &Source) -> Option<(Document, bool)> {
    let nodes = source.nodes().await.ok()?;
    let live = Vec::from_iter(nodes.iter().filter(|node| node.live).cloned());
    let views = source.views(&live, ViewQuery::Replica(GroupId::META.0)).await;
    let mut replicas = views.into_iter().filter_map(|(_, view)| view.ok()?.replica);
    let members = replicas.find(|replica| !replica.members.is_empty())?.members;
    let items = members.iter().map(|member| {
        let row = nodes.iter().find(|node| node.id == member.node);
        let zone = row.and_then(|row| row.labels.iter().find(|(name, _)| name == "zone"));
        json!({
            "replica": member.replica,
            "node": member.node,
            "address": row.map_or("", |row| &row.address),
            "zone": zone.map_or("", |(_, zone)| zone),
            "leads": false,
        })
    });
    let voters = members
        .iter()
        .filter(|member| member.votes || member.votes_outgoing);
    let mut unreachable = Vec::from_iter(voters.map(|member| member.node));
    let voters = unreachable.len();
    unreachable.retain(|id| !live.iter().any(|node| node.id == *id));
    let mut why = "no leader of the meta group responds, so this list may be out of date".to_owned();
    if !unreachable.is_empty() {
        why += &format!("; {} cannot be reached", named("node", &unreachable));
    }
    let has_majority = is_majority(voters - unreachable.len(), voters);
    let hint = if has_majority {
        "try again in a few seconds, or run `flotilla status` to see what is wrong".to_owned()
    } else {
        let needed = format!("{} of its {}", voters / 2 + 1, counted(voters, "voter"));
        format!(
            "the group needs {needed}: start the missing nodes, or use `flotilla debug recover` if they are lost"
        )
    };
    let failure = Failure::new(Code::NotHealthy, why).hint(hint);
    Some((
        Document::new("MetaMemberList", items).failing(Some(failure)),
        has_majority,
    ))
}

/// Returns the document that lists `operations`.
pub fn operation_list(operations: &[Operation]) -> Document {
    Document::new("OperationList", operations.iter().map(operation_item))
}

/// Returns an operation as JSON.
pub(super) fn operation_item(operation: &Operation) -> Value {
    let (reason, user) = attribution::split(&operation.planned.reason);
    let progress = json!({
        "id": operation.id,
        "generation": operation.planned.generation,
        "state": operation.state.to_string(),
        "step": operation.step_text(),
        "reason": reason,
        "by": user,
        "begun": operation.begun,
        "changed": operation.changed,
    });
    merged(step_item(&operation.planned), progress)
}

/// Returns a planned operation as JSON.
pub(super) fn step_item(step: &Planned) -> Value {
    let from = match step.kind {
        OperationKind::MoveReplica { from } => Some(from.0),
        _ => None,
    };
    json!({
        "kind": step.kind.to_string(),
        "range": step.group.0,
        "from": from,
        "node": step.node.0,
        "given": step.inputs,
        "reason": step.reason,
    })
}

#[test]
fn stored_texts_are_reworded_for_the_table() {
    for (stored, shown) in [
        ("node 1 wants 1", "node 1 requests 1 ID"),
        ("ids 7 to 7 are node 1's", "allocated ID 7 to node 1"),
        ("ids 7 to 9 are node 1's", "allocated IDs 7 to 9 to node 1"),
        (
            "operation 3: transfer-leader g26",
            "operation 3: transfer-leader of range 26",
        ),
        ("node 2 joined", "node 2 joined"),
    ] {
        assert_eq!(reworded(stored), shown);
    }
    let left = Refused::Left { node: 3 };
    assert_eq!(reworded(&left.to_string()), left.explanation());
}
