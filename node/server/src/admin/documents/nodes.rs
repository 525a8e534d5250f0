//! The documents of `flotilla node ls`, `show`, `stats`, `options`, `log-level` and `safe-to-stop`.

use super::document::{Document, merged, no_such};
use super::ranges;
use super::source::Source;
use crate::admin::inquiry::{Question, Responses, responded};
use crate::admin::node_view::ViewQuery;
use crate::admin::stats::Stats;
use crate::admin::warnings::behind;
use flotilla_client::internal::protocol::{NodeRow, RangeRow, Status};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::Setting;
use flotilla_placement::health::NodeFacts;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time for which `safe-to-stop` asks whether the node has a pinned cut. The verdict grows older meanwhile.
const PIN_QUERY_TIMEOUT: Duration = Duration::from_millis(250);

/// Returns all nodes, without waiting for a health report.
pub(super) async fn list(source: &Source) -> Result<Document, Failure> {
    let (nodes, verdict) = tokio::try_join!(source.nodes(), source.verdict(false))?;
    Ok(listed(&nodes, &verdict.facts.nodes))
}

/// Returns the document that lists `nodes`. `facts` may lack some of them.
pub fn listed(nodes: &[NodeRow], facts: &BTreeMap<u64, NodeFacts>) -> Document {
    let items = nodes.iter().map(|node| {
        let facts = facts.get(&node.id);
        json!({
            "id": node.id,
            "address": node.address,
            "state": if node.live { "live" } else { "unreachable" },
            "lost": !node.live && facts.is_some_and(|facts| facts.replaced_in_seconds == Some(0)),
            "http": facts.map(|facts| &facts.http).filter(|http| !http.is_empty()),
            "member": facts.map(|facts| facts.state.to_string()),
            "replicas": node.replicas,
            "leads": node.leads,
            "version": node.version,
            "labels": Value::from_iter(node.labels.clone()),
        })
    });
    Document::new("NodeList", items)
}

/// Returns the node `id` and its ranges, as that node sees them if it responds.
pub(super) async fn show(source: &Source, id: u64) -> Result<Document, Failure> {
    let mut nodes = source.nodes().await?;
    nodes.retain(|node| node.id == id);
    let (_, view) = source
        .views(&nodes, ViewQuery::Ranges)
        .await
        .pop()
        .ok_or_else(|| no_such("node", id))?;
    Ok(match view {
        Ok(view) => details(&nodes[0], &view.ranges, Some(&view.status)),
        Err(why) => {
            let failure = Failure::new(Code::NotHealthy, format!("node {id} does not respond: {why}"));
            details(&nodes[0], &source.ranges().await?, None).failing(Some(failure))
        }
    })
}

/// Returns the document of `node` with those of `ranges` that it has. `own` is its status if it has responded.
pub fn details(node: &NodeRow, ranges: &[RangeRow], own: Option<&Status>) -> Document {
    let here = || ranges.iter().filter(|range| range.homes().contains(&node.id));
    let item = json!({
        "id": node.id,
        "address": node.address,
        "state": if own.is_some() { "live" } else { "unreachable" },
        "version": own.map(|own| &own.version),
        "ready": own.map(|own| own.ready),
        "uptimeSeconds": own.map(|own| own.uptime_seconds),
        "leads": here().filter(|range| range.leader == Some(node.id)).count(),
        "ranges": Value::from_iter(here().map(ranges::item)),
    });
    Document::new("NodeDetailList", [item])
}

/// Returns the statistics of all nodes. One verdict replaces those of the nodes, so that the rows are consistent.
pub(super) async fn stats(source: &Source) -> Result<Document, Failure> {
    let (mut responses, verdict) =
        tokio::try_join!(source.inquire::<Stats>(&Question::Stats), source.verdict(true))?;
    for (node, response) in &mut responses {
        *response = response.clone().map(|stats| stats.judged(*node, &verdict));
    }
    Ok(stats_list(&responses))
}

/// Returns the document with the statistics in `responses`.
pub fn stats_list(responses: &Responses<Stats>) -> Document {
    let items = responses.iter().map(|(node, response)| {
        let fields = match response {
            Ok(stats) => merged(json!(stats), derived_stats(stats)),
            Err(why) => json!({ "silent": why, "remarks": [why.to_string()] }),
        };
        merged(
            fields,
            json!({ "node": node, "entriesBehind": behind(responses, *node) }),
        )
    });
    Document::new("NodeStatsList", items).requiring_all(responses)
}

fn derived_stats(stats: &Stats) -> Value {
    let share = |used: u64, all: u64| (all > 0).then(|| used as f64 / all as f64);
    let mut remarks = Vec::from_iter(
        stats
            .refused
            .iter()
            .map(|(code, count)| format!("{count} {code}")),
    );
    remarks.extend(stats.member.clone().filter(|member| member != "joined"));
    remarks.extend(stats.failed_checks.clone());
    remarks.extend(Some(stats.unfit.clone()).filter(|unfit| !unfit.is_empty()));
    json!({
        "memoryShare": share(stats.memory_bytes, stats.memory_limit_bytes),
        "diskShare": share(stats.disk_bytes.saturating_sub(stats.disk_free_bytes), stats.disk_bytes),
        "logShare": share(stats.log_used_bytes, stats.log_bytes),
        "chainEnds": stats.certificate_ends.min(stats.ca_ends),
        "remarks": remarks,
    })
}

/// Returns the options that were set, or `all` of them. Nodes that agree on an option share an item, so that
/// differences stand out.
pub(super) async fn options(source: &Source, all: bool) -> Result<Document, Failure> {
    let responses = source.inquire::<Vec<Setting>>(&Question::Options).await?;
    let mut nodes: BTreeMap<&Setting, Vec<u64>> = BTreeMap::new();
    for (node, settings) in responded(&responses) {
        for setting in settings.iter().filter(|setting| all || setting.is_set()) {
            nodes.entry(setting).or_default().push(node);
        }
    }
    let items = nodes.into_iter().map(|(setting, nodes)| {
        json!({ "option": setting.key, "value": setting.value, "origin": setting.origin, "nodes": nodes })
    });
    Ok(Document::new("OptionList", items).requiring_all(&responses))
}

/// Returns the log level of `node` or of all nodes, after setting it to `filter` if there is one.
pub(super) async fn log_level(
    source: &Source,
    filter: Option<String>,
    node: Option<u64>,
) -> Result<Document, Failure> {
    let mut responses = source
        .inquire::<String>(&Question::LogLevel { filter, node })
        .await?;
    responses.retain(|id, _| node.is_none_or(|node| node == *id));
    if let Some(node) = node.filter(|_| responses.is_empty()) {
        return Err(no_such("node", node));
    }
    let items = responded(&responses).map(|(node, level)| json!({ "node": node, "level": level }));
    Ok(Document::new("LogLevelList", items).requiring_all(&responses))
}

/// Returns whether every range would stay available without `node`. The document fails if one would not.
pub(super) async fn safe_to_stop(source: &Source, node: u64) -> Result<Document, Failure> {
    let verdict = source.verdict(true).await?;
    if verdict.facts.is_confirmed && !verdict.facts.nodes.contains_key(&node) {
        return Err(no_such("node", node));
    }
    let reasons = verdict.stop_blockers(node);
    let item = json!({
        "node": node,
        "safe": reasons.is_empty(),
        "reasons": reasons,
        "rangesNeedingIt": verdict.ranges_needing(node),
    });
    let mut document = Document::new("SafeToStopList", [item]);
    if !reasons.is_empty() {
        let why = format!("node {node} is not safe to stop: {}", reasons.join("; "));
        let hint = "use --wait to wait until it is safe, or run `flotilla status` to see what is wrong";
        document.failure = Some(Failure::new(Code::NotHealthy, why).hint(hint));
    } else if let Ok(Ok(responses)) =
        tokio::time::timeout(PIN_QUERY_TIMEOUT, source.inquire::<Stats>(&Question::Stats)).await
        && responded(&responses).any(|(id, stats)| id == node && stats.pins_cut)
    {
        document.remarks.push(format!(
            "note: node {node} has pinned a cut; if it stops, a running backup must take a new cut, and an export may fail"
        ));
    }
    Ok(document)
}
