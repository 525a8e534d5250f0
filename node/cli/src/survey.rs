//! Fetches the cluster state and the health verdict for the command line.
//!
//! The connected node normally surveys the other nodes and returns the facts. If its version is too old for
//! that, this module assembles the facts from the queries that the node does support.

use super::connect::failure;
use super::inquire::decode_each;
use super::legacy_report::{self, LegacyRange};
use super::meta;
use super::meta::not_understood;
use flotilla_client::{Client, Error, NodeRow, RangeRow};
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::{Answer, Query, Settings};
use flotilla_placement::health::{
    Facts, NodeFacts, NodeReport, RangeHomes, Response, Verdict, judge, zone_of,
};
use flotilla_placement::{ClusterState, Health, Range};
use flotilla_server::admin::inquiry::{Question, RangeLoad, Responses, Silence};
use flotilla_server::admin::stats::Stats;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The timeout for the query to the meta group that `node ls` needs if it is connected to an older node.
const META_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a fresh survey of the cluster, and returns the health verdict.
pub(super) async fn verdict(client: &Client) -> Result<Verdict, Failure> {
    facts(client).await.map(judge)
}

/// Returns the cluster state together with a fresh survey, so that admin requests and explanations take lag
/// and broken links into account.
pub(super) async fn surveyed_state(client: &Client) -> Result<ClusterState, Failure> {
    let (cluster_state, facts) = tokio::join!(cluster_state(client), facts(client));
    let mut cluster_state = cluster_state?;
    cluster_state.facts = Some(Arc::new(facts?));
    Ok(cluster_state)
}

/// Returns the state and the addresses of the nodes without waiting for a survey. The map is empty if they are not known.
pub(super) async fn members(client: &Client) -> BTreeMap<u64, NodeFacts> {
    if let Ok(Some(facts)) = ask(client, false).await {
        return facts.nodes;
    }
    let node_list = tokio::time::timeout(
        META_TIMEOUT,
        meta::ask(client, &Query::NodeList { known_version: 0 }),
    );
    let Ok(Ok(Answer::NodeList(node_list))) = node_list.await else {
        return BTreeMap::new();
    };
    let records = node_list.news.into_iter().flat_map(|news| news.nodes);
    let members = records.map(|record| {
        let facts = NodeFacts {
            state: record.state,
            http: record.member.addresses.http,
            ..NodeFacts::default()
        };
        (record.member.node.0, facts)
    });
    members.collect()
}

async fn facts(client: &Client) -> Result<Facts, Failure> {
    match ask(client, true).await? {
        Some(facts) => Ok(facts),
        None => legacy_facts(client).await,
    }
}

/// Requests the health facts from the connected node, from a new survey if `fresh` is set. Returns `None` if
/// the node does not support the query.
async fn ask(client: &Client, fresh: bool) -> Result<Option<Facts>, Failure> {
    let question =
        serde_json::to_vec(&Question::Health { fresh }).expect("plain data always has a JSON form");
    let told = match client.inquire(&question).await {
        Ok(told) => serde_json::from_slice(&told).map_err(|_| not_understood())?,
        Err(error) if error.is_denied() => return Err(failure(error)),
        Err(Error::BadRequest(_)) => return Ok(None),
        Err(error) if error.is_unsupported() => return Ok(None),
        Err(error) => return Err(failure(error)),
    };
    let facts = decode_each::<Facts>(told).into_values().flatten().next();
    facts.map(Some).ok_or_else(not_understood)
}

async fn legacy_facts(client: &Client) -> Result<Facts, Failure> {
    let stats = super::inquire::through::<Stats>(client, &Question::Stats);
    let loads = super::inquire::through(client, &Question::Loads { idle: false });
    let (status, nodes, ranges, cluster_state, stats, loads) = tokio::join!(
        client.status(),
        client.nodes(),
        client.ranges(),
        fetch_quickly(client),
        stats,
        loads
    );
    let observer = status.map_err(failure)?.node;
    let nodes = nodes.map_err(failure)?;
    let ranges = ranges.map_err(failure)?;
    // The facts are unconfirmed only if fetching the cluster state failed. A version that has no cluster
    // state also has no drains or placement rules that the facts could miss.
    let is_confirmed = !matches!(cluster_state, Some(Err(_)));
    let cluster_state = cluster_state.and_then(Result::ok).unwrap_or_default();
    let facts = assemble(
        &nodes,
        &ranges,
        &cluster_state,
        &stats.unwrap_or_default(),
        &loads.unwrap_or_default(),
    );
    Ok(Facts {
        observer,
        is_confirmed,
        ..facts
    })
}

/// Builds the health facts from the responses of an older node. `cluster_state`, `told` and `loads` are empty
/// if the node did not provide them.
fn assemble(
    nodes: &[NodeRow],
    rows: &[RangeRow],
    cluster_state: &ClusterState,
    told: &Responses<Stats>,
    loads: &Responses<Vec<RangeLoad>>,
) -> Facts {
    let ranges = legacy_ranges(rows, cluster_state);
    let stats: BTreeMap<u64, Stats> = told
        .iter()
        .filter_map(|(id, it)| Some((*id, it.clone().ok()?)))
        .collect();
    let is_silent = |id: u64| matches!(told.get(&id), Some(Err(Silence::NoAnswer | Silence::Unreachable)));
    let live: BTreeSet<u64> = nodes
        .iter()
        .filter(|it| it.live && !is_silent(it.id))
        .map(|it| it.id)
        .collect();
    // An older node does not report its links. If it counts more under-replicated ranges than another node
    // does, it either cannot reach some node or sees that node lag.
    let least_short = stats
        .values()
        .map(|stats| stats.ranges.short)
        .min()
        .unwrap_or_default();
    let report = |id: u64| {
        let led = ranges.iter().filter(|(_, range)| range.leader == Some(id));
        let led = led.map(|(id, range)| LegacyRange {
            id: *id,
            homes: range.homes.iter().copied().collect(),
            learners: range.learners.iter().copied().collect(),
        });
        let barred = ranges.iter().filter(|(_, range)| range.barred.contains(&id));
        NodeReport {
            links: live.clone(),
            misses_nodes: stats
                .get(&id)
                .is_some_and(|it| it.ranges.short > least_short && it.barred == 0),
            barred: barred.map(|(id, _)| *id).collect(),
            ..legacy_report::report(id, led.collect(), &stats, loads)
        }
    };
    let mut members: BTreeMap<u64, NodeFacts> = BTreeMap::new();
    for (id, node) in &cluster_state.nodes {
        let facts = members.entry(*id).or_default();
        facts.state = node.state;
        facts.zone = zone_of(&node.labels, &cluster_state.settings);
        facts.replaced_in_seconds = match node.health {
            Health::Live => None,
            Health::Silent(seconds) => Some(cluster_state.dead_after.saturating_sub(seconds)),
            Health::Dead => Some(0),
        };
    }
    for node in nodes {
        members.entry(node.id).or_default().response = if live.contains(&node.id) {
            Response::Report(report(node.id))
        } else if node.live {
            Response::NoAnswer
        } else {
            Response::Unreachable
        };
    }
    let Settings {
        replicas, is_paused, ..
    } = cluster_state.settings;
    Facts {
        nodes: members,
        ranges: RangeHomes::group(
            ranges
                .iter()
                .map(|(id, range)| (*id, range.homes.iter().copied().collect())),
        ),
        replicas,
        is_paused,
        ..Facts::default()
    }
}

/// Returns the ranges in `rows` and the meta group. It combines both sources because `rows` has the more
/// recent leaders, while the cluster state has the learners.
fn legacy_ranges(rows: &[RangeRow], cluster_state: &ClusterState) -> BTreeMap<u64, Range> {
    let ranges = rows.iter().map(|row| {
        let known = cluster_state.ranges.get(&row.id).cloned().unwrap_or_default();
        let homes: Vec<u64> = row.voters.iter().chain(&row.learners).copied().collect();
        let learners = known.learners.iter().chain(&row.learners).copied();
        let learners = learners.filter(|node| homes.contains(node)).collect();
        (
            row.id,
            Range {
                homes,
                learners,
                leader: row.leader,
                ..known
            },
        )
    });
    let meta = cluster_state.ranges.get_key_value(&multiraft::GroupId::META.0);
    ranges
        .chain(meta.map(|(id, range)| (*id, range.clone())))
        .collect()
}

/// The timeout for requests that a command can do without, such as the cluster state in `status`.
pub(super) const GLANCE: Duration = Duration::from_secs(2);

/// Returns the connected node's view of the cluster's nodes and ranges.
pub(super) async fn cluster_state(client: &Client) -> Result<ClusterState, Failure> {
    let cluster_state = client.picture().await.map_err(|error| match error {
        error if error.is_unsupported() => Failure::new(
            Code::Failed,
            "the connected node runs an older version that does not support this command",
        )
        .hint("upgrade all nodes first"),
        error if error.is_denied() => failure(error),
        Error::BadRequest(why) => {
            Failure::new(Code::NotHealthy, why).hint("run `flotilla status` to see what is wrong")
        }
        error => failure(error),
    })?;
    ClusterState::decode(&cluster_state).ok_or_else(not_understood)
}

/// Fetches the cluster state with a short timeout, for commands that can do without it. Returns `None` if the
/// node's version does not provide it in a readable form, and an error message if it is unavailable.
pub(super) async fn fetch_quickly(client: &Client) -> Option<Result<ClusterState, String>> {
    match tokio::time::timeout(GLANCE, client.picture()).await {
        Ok(Err(error)) if error.is_unsupported() => None,
        Ok(Ok(cluster_state)) => ClusterState::decode(&cluster_state).map(Ok),
        Ok(Err(Error::BadRequest(why))) => Some(Err(why)),
        Ok(Err(error)) => Some(Err(error.to_string())),
        Err(_) => Some(Err("the meta group does not respond".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_placement::health::Counts;
    use flotilla_placement::testing::cluster;

    fn may_stop(stats: Option<[Stats; 3]>) -> (bool, Vec<u64>) {
        let cluster_state = cluster(3, 3);
        let nodes = [1, 2, 3].map(|id| NodeRow {
            id,
            live: true,
            ..NodeRow::default()
        });
        let rows = [2, 3].map(|id| RangeRow {
            id,
            leader: Some(1),
            voters: vec![1, 2, 3],
            ..RangeRow::default()
        });
        let told = (1..).zip(stats.into_iter().flatten().map(Ok)).collect();
        let verdict = judge(Facts {
            is_confirmed: true,
            ..assemble(&nodes, &rows, &cluster_state, &told, &Responses::new())
        });
        (
            verdict.is_healthy(),
            (1..=3).filter(|id| verdict.may_stop(*id)).collect(),
        )
    }

    #[test]
    fn older_nodes_are_judged_by_the_figures_that_they_have() {
        let well = || Stats {
            uptime_seconds: 600,
            ..Stats::default()
        };
        assert_eq!(may_stop(Some([well(), well(), well()])), (true, vec![1, 2, 3]));
        let leader = Stats {
            behind: [(3, 400)].into(),
            ..well()
        };
        assert_eq!(may_stop(Some([leader, well(), well()])), (false, vec![3]));
        let restarted = Stats {
            uptime_seconds: 2,
            ..well()
        };
        assert_eq!(
            may_stop(Some([well(), well(), restarted])),
            (false, vec![3]),
            "its leader has not looked yet"
        );
        let cut = || Stats {
            ranges: Counts {
                short: 2,
                ..Counts::default()
            },
            ..well()
        };
        assert_eq!(may_stop(Some([cut(), cut(), well()])), (false, vec![]));
        assert_eq!(
            may_stop(None),
            (true, vec![]),
            "without figures, no follower is relied on"
        );
    }
}
