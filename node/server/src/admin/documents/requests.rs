//! The documents of `flotilla slow`, `top` and `txn ls`, which merge the reports of all nodes about their requests.

use super::document::{Document, json_bytes, merged};
use super::source::Source;
use crate::admin::inquiry::{Question, Responses, responded};
use crate::admin::transactions::TransactionList;
use flotilla_config::exit::Failure;
use flotilla_router::load::top::Hottest;
use flotilla_router::slow::Slow;
use serde_json::{Value, json};
use std::cmp::Reverse;

/// Returns the `limit` newest or `slowest` requests of the slow logs, and clears those if `reset` is set.
pub(super) async fn slow(
    source: &Source,
    limit: usize,
    slowest: bool,
    reset: bool,
) -> Result<Document, Failure> {
    let responses = source.inquire::<Vec<Slow>>(&Question::Slow { reset }).await?;
    let mut all: Vec<&Slow> = responses.values().flatten().flatten().collect();
    all.sort_by_key(|slow| Reverse(if slowest { slow.micros } else { slow.at }));
    let items = all.into_iter().take(limit).map(|slow| {
        let stages = slow
            .stages
            .iter()
            .map(|(stage, micros)| json!({ "stage": stage, "micros": micros }));
        merged(
            json!(slow),
            json!({ "stages": Value::from_iter(stages), "summary": slow.stages_text() }),
        )
    });
    Ok(Document::new("SlowRequestList", items).requiring_all(&responses))
}

/// Returns the `limit` keys, tags and clients with the most requests.
pub(super) async fn top(source: &Source, limit: usize) -> Result<Document, Failure> {
    let responses = source.inquire::<Hottest>(&Question::Top).await?;
    let hottest = Hottest::sum(&Vec::from_iter(responses.values().flatten()), limit);
    let mut items = Vec::new();
    for (kind, all) in [
        ("key", &hottest.keys),
        ("tag", &hottest.tags),
        ("client", &hottest.clients),
    ] {
        items.extend(all.iter().map(|hot| {
            json!({
                "kind": kind,
                "name": hot.name,
                "readsPerSecond": hot.reads,
                "writesPerSecond": hot.writes,
                "share": hot.requests() / hottest.all,
            })
        }));
    }
    let document = Document::new("HotList", items).with(json!({ "keyedPerSecond": hottest.all }));
    Ok(document.requiring_all(&responses))
}

/// Returns the `limit` oldest intents and commit records.
pub(super) async fn transactions(source: &Source, limit: usize) -> Result<Document, Failure> {
    Ok(oldest_transactions(
        &source.inquire(&Question::Transactions { limit }).await?,
        limit,
    ))
}

/// Returns the `limit` oldest rows in `responses`. Operators need this list most when nodes are down, so a node
/// that does not respond is only named.
pub fn oldest_transactions(responses: &Responses<TransactionList>, limit: usize) -> Document {
    let rows = responded(responses).flat_map(|(node, list)| list.oldest.iter().map(move |row| (node, row)));
    let mut rows = Vec::from_iter(rows);
    rows.sort_by_key(|(_, row)| Reverse(row.age_ms));
    rows.truncate(limit);
    let total: usize = responses.values().flatten().map(|list| list.total).sum();
    let omitted = total.saturating_sub(rows.len());
    let items = rows.into_iter().map(|(leader, row)| {
        let state = if row.is_committed { "committed" } else { "locked" };
        merged(
            json!(row),
            json!({ "state": state, "leader": leader, "firstKey": json_bytes(&row.first_key) }),
        )
    });
    let mut document = Document::new("TransactionList", items);
    let mut missing = Vec::new();
    for (node, response) in responses {
        if let Err(why) = response {
            missing.push(json!({ "node": node, "reason": why.to_string() }));
            document.remarks.push(format!(
                "node {node} {why}, so any ranges that it leads are not listed"
            ));
        }
    }
    document
        .remarks
        .extend((omitted > 0).then(|| format!("younger rows beyond --limit: {omitted}")));
    document.with(json!({ "omitted": omitted, "missingNodes": missing }))
}
