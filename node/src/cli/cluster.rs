//! `flotilla status`, `range ls`, `node ls`; which command deals with ranges or nodes in what other way.

use super::connect::{ConnectArguments, failure, with_client};
use super::moves::{self, MoveCommand};
use super::node::{self, NodeOrderCommand};
use super::order::glance;
use super::output::{self, Align, Format, KeyFormat, json_bytes, json_list, table};
use super::stats::{self, StatsCommand};
use super::watch::WatchArguments;
use super::{check, explain, hot, inquire, inspect, meta, split};
use crate::admin::inquiry::{Question, Silence, Told};
use crate::admin::problems::problems;
use crate::admin::stats::Stats;
use crate::balance::redundancy::Redundancy;
use crate::balance::{self, Picture};
use crate::exit::{Code, Failure};
use crate::meta::NodeState;
use clap::{Args, Subcommand};
use flotilla_client::{Client, ClockRow, ClockVerdict, NodeRow, RangeRow, Status};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Debug, Subcommand)]
pub(super) enum RangeCommand {
    /// List all ranges in key order, as one node sees them.
    Ls {
        /// How keys are written in the table.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        watch: WatchArguments,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Show a range and each of its replicas, as their own nodes see them.
    Show(inspect::ShowArguments),
    /// Say which ranges hold these keys.
    Locate(inspect::LocateArguments),
    /// Split ranges at keys, or a range into parts, by size or by load.
    Split(split::SplitArguments),
    /// Show the ranges that are used most, and why they are not split if they should be.
    Hot(hot::HotArguments),
    /// Ask every node whether the ranges it knows fit together; exit code 5 if they do not.
    Check(check::CheckArguments),
    /// Say why a range's replicas are where they are, and what comes next.
    Explain(explain::ExplainArguments),
    #[command(flatten)]
    Move(MoveCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List all nodes, as one of them sees them.
    Ls {
        #[command(flatten)]
        watch: WatchArguments,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Show a node and its replicas, as itself sees them.
    Show(inspect::NodeShowArguments),
    /// Say what is to become of a node, and what keeps it from leaving.
    Explain(explain::ExplainArguments),
    #[command(flatten)]
    Stats(StatsCommand),
    #[command(flatten)]
    Order(NodeOrderCommand),
}

#[derive(Debug, Args)]
pub(super) struct StatusArguments {
    #[command(flatten)]
    watch: WatchArguments,
    #[command(flatten)]
    connection: ConnectArguments,
}

/// What `status` shows.
struct Seen {
    problems: Vec<String>,
    /// One of them, of a node that is linked and cannot be counted on.
    ailing: Option<String>,
    status: Status,
    clocks: Vec<ClockRow>,
    /// Or why that is not known; None: the node has an older version.
    replicas: Option<Result<Redundancy, String>>,
}

impl Seen {
    fn health(&self) -> Health {
        let lack = self.replicas.iter().flatten().find_map(Redundancy::lack_of_space);
        match (health(&self.status), lack.or(self.ailing.clone())) {
            (Health::Good, Some(why)) => Health::Bad(why),
            (health, _) => health,
        }
    }
}

/// A node that has not answered just now counts as down, though its link may last a few seconds more.
fn replicas(mut picture: Picture, told: &Told<Stats>) -> Result<Redundancy, String> {
    for (id, node) in &mut picture.nodes {
        if node.health == balance::Health::Live && told.get(id) == Some(&Err(Silence::NoAnswer)) {
            node.health = balance::Health::Silent(0);
        }
    }
    match picture.hold.is_empty() {
        true => Ok(Redundancy::of(&picture)),
        false => Err(picture.hold),
    }
}

fn ailing(told: &Told<Stats>) -> Option<String> {
    told.iter().find_map(|(node, stats)| match stats {
        Err(silence @ Silence::NoAnswer) => Some(format!("node {node} {silence}")),
        Ok(stats) if !stats.failed_checks.is_empty() => {
            Some(format!("node {node} has lost files, and must not stop"))
        }
        _ => None,
    })
}

pub(super) fn status(arguments: &StatusArguments, output: Format) -> Result<(), Failure> {
    arguments.watch.run(output, || {
        let ask = async |client: Client| {
            let stats = inquire::through(&client, &Question::Stats);
            let (status, clocks, picture, stats) =
                tokio::join!(client.status(), client.clocks(), glance(&client), stats);
            // Of a node of an older version, only the line `health` tells.
            let told = stats.unwrap_or_default();
            Ok::<_, Failure>(Seen {
                problems: problems(&told, meta::now()),
                ailing: ailing(&told),
                status: status.map_err(failure)?,
                // A node of an older version does not compare clocks.
                clocks: clocks.unwrap_or_default(),
                replicas: picture.map(|picture| replicas(picture?, &told)),
            })
        };
        let seen = with_client(&arguments.connection, ask)?;
        output::print(&render_status(&seen, output));
        match seen.health() {
            Health::Good => Ok(()),
            Health::Bad(why) => Err(Failure::new(
                Code::NotHealthy,
                format!("the cluster is not healthy: {why}"),
            )),
        }
    })
}

pub(super) fn ranges(command: &RangeCommand, output: Format) -> Result<(), Failure> {
    match command {
        RangeCommand::Ls {
            key_format,
            watch,
            connection,
        } => watch.run(output, || {
            let ask = async |client: Client| client.ranges().await.map_err(failure);
            let ranges = with_client(connection, ask)?;
            output::print(&render_ranges(&ranges, *key_format, output));
            Ok(())
        }),
        RangeCommand::Show(arguments) => inspect::show(arguments, output),
        RangeCommand::Locate(arguments) => inspect::locate(arguments, output),
        RangeCommand::Split(arguments) => split::run(arguments, output),
        RangeCommand::Hot(arguments) => hot::run(arguments, output),
        RangeCommand::Check(arguments) => check::run(arguments, output),
        RangeCommand::Explain(arguments) => explain::range(arguments, output),
        RangeCommand::Move(command) => moves::run(command, output),
    }
}

pub(super) fn nodes(command: &NodeCommand, output: Format) -> Result<(), Failure> {
    match command {
        NodeCommand::Ls { watch, connection } => watch.run(output, || {
            let ask = async |client: Client| {
                let (nodes, picture) = tokio::join!(client.nodes(), glance(&client));
                let known = picture.and_then(Result::ok).map(|picture| picture.nodes);
                let states = known
                    .unwrap_or_default()
                    .into_iter()
                    .map(|(id, node)| (id, node.state));
                Ok::<_, Failure>((nodes.map_err(failure)?, states.collect()))
            };
            let (nodes, states) = with_client(connection, ask)?;
            output::print(&render_nodes(&nodes, &states, output));
            Ok(())
        }),
        NodeCommand::Show(arguments) => inspect::show_node(arguments, output),
        NodeCommand::Explain(arguments) => explain::node(arguments, output),
        NodeCommand::Stats(command) => stats::run(command, output),
        NodeCommand::Order(command) => node::run(command, output),
    }
}

enum Health {
    Good,
    Bad(String),
}

fn health(status: &Status) -> Health {
    if status.ranges_led < status.ranges {
        Health::Bad(format!(
            "{} of {} ranges have no leader",
            status.ranges - status.ranges_led,
            status.ranges
        ))
    } else if status.nodes_live < status.nodes {
        Health::Bad(format!(
            "{} of {} nodes cannot be reached",
            status.nodes - status.nodes_live,
            status.nodes
        ))
    } else if !status.ready {
        Health::Bad(format!("node {} is not ready", status.node))
    } else {
        Health::Good
    }
}

/// What is wrong with the nodes' clocks, in a line.
fn clock_trouble(clocks: &[ClockRow]) -> Option<String> {
    let of = |verdict| clocks.iter().filter(move |clock| clock.verdict == verdict);
    let unclear: Vec<u64> = of(ClockVerdict::Unclear).map(|clock| clock.node).collect();
    if !unclear.is_empty() {
        let nodes = listed(&unclear);
        return Some(format!(
            "those of nodes {nodes} differ, and too few are alike to say which ones are right"
        ));
    }
    let wrong = of(ClockVerdict::Wrong).map(|clock| {
        let side = if clock.ahead_ms < 0 { "behind" } else { "ahead" };
        format!("node {} is {} s {side}", clock.node, clock.ahead_ms.abs() / 1000)
    });
    let wrong: Vec<String> = wrong.collect();
    (!wrong.is_empty()).then(|| wrong.join(", "))
}

fn clock_json(clock: &ClockRow) -> serde_json::Value {
    let verdict = match clock.verdict {
        ClockVerdict::Right => "right",
        ClockVerdict::Wrong => "wrong",
        ClockVerdict::Unclear => "unclear",
    };
    json!({ "node": clock.node, "aheadMs": clock.ahead_ms, "verdict": verdict })
}

fn render_status(seen: &Seen, output: Format) -> String {
    let Seen { status, clocks, .. } = seen;
    let (healthy, word) = match seen.health() {
        Health::Good => (true, "healthy".to_string()),
        Health::Bad(why) => (false, format!("NOT HEALTHY: {why}")),
    };
    match output {
        Format::Table | Format::Wide => problem_lines(&seen.problems)
            .chain([
                format!("cluster   {}", status.cluster_id),
                format!("health    {word}"),
                format!("nodes     {} of {} live", status.nodes_live, status.nodes),
                format!(
                    "ranges    {} of {} have a leader",
                    status.ranges_led, status.ranges
                ),
            ])
            .chain(replicas_line(seen))
            .chain([format!(
                "asked     node {} (version {}, up {} s, leads {} ranges)",
                status.node, status.version, status.uptime_seconds, status.leads
            )])
            .chain(clock_trouble(clocks).map(|trouble| format!("clocks    WRONG: {trouble}")))
            .collect::<Vec<_>>()
            .join("\n"),
        Format::Json => json_list(
            "ClusterStatusList",
            vec![json!({
                "clusterId": status.cluster_id,
                "healthy": healthy,
                "problems": seen.problems,
                "ready": status.ready,
                "node": status.node,
                "version": status.version,
                "uptimeSeconds": status.uptime_seconds,
                "leads": status.leads,
                "idsLeft": status.ids_left,
                "nodes": { "total": status.nodes, "live": status.nodes_live },
                "ranges": { "total": status.ranges, "withLeader": status.ranges_led },
                "clocks": clocks.iter().map(clock_json).collect::<Vec<_>>(),
                "replicas": seen.replicas.iter().flatten().next().map(Redundancy::json),
            })],
        ),
    }
}

fn problem_lines(problems: &[String]) -> impl Iterator<Item = String> {
    problems.iter().map(|problem| format!("problem   {problem}"))
}

fn replicas_line(seen: &Seen) -> Option<String> {
    seen.replicas.as_ref().map(|replicas| match replicas {
        Ok(replicas) => format!("replicas  {}", replicas.text()),
        Err(why) => format!("replicas  not known: {why}"),
    })
}

/// The ranges, one a line.
pub(super) fn render_ranges(ranges: &[RangeRow], key_format: KeyFormat, output: Format) -> String {
    match output {
        Format::Table | Format::Wide => {
            let mut columns = vec![
                ("RANGE", Align::Right),
                ("START", Align::Left),
                ("END", Align::Left),
                ("LEADER", Align::Left),
                ("VOTERS", Align::Left),
                ("TERM", Align::Right),
                ("APPLIED", Align::Right),
            ];
            let rows = ranges.iter().map(|range| range_cells(range, key_format));
            let mut rows: Vec<Vec<String>> = rows.collect();
            if output == Format::Wide {
                columns.extend([("GENERATION", Align::Right), ("LEARNERS", Align::Left)]);
                for (row, range) in rows.iter_mut().zip(ranges) {
                    row.extend([range.generation.to_string(), listed(&range.learners)]);
                }
            }
            table(&columns, rows)
        }
        Format::Json => json_list("RangeList", ranges.iter().map(range_json).collect()),
    }
}

/// A bound of a range: `-` where the key space ends.
pub(super) fn bound(key: Option<&[u8]>, key_format: KeyFormat) -> String {
    match key {
        None | Some([]) => "-".to_owned(),
        Some(key) => key_format.show(key),
    }
}

fn listed(nodes: &[u64]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    nodes.join(",")
}

/// Id, start, end, leader, voters, term, applied.
pub(super) fn range_cells(range: &RangeRow, key_format: KeyFormat) -> Vec<String> {
    let start = bound(Some(&range.start), key_format);
    let end = bound(range.end.as_deref(), key_format);
    let leader = range
        .leader
        .map_or("none".to_string(), |leader| format!("node {leader}"));
    let (term, applied) = (range.term.to_string(), range.applied.to_string());
    vec![
        range.id.to_string(),
        start,
        end,
        leader,
        listed(&range.voters),
        term,
        applied,
    ]
}

pub(super) fn range_json(range: &RangeRow) -> serde_json::Value {
    json!({
        "id": range.id,
        "start": json_bytes(&range.start),
        "end": range.end.as_ref().map(|end| json_bytes(end)),
        "leader": range.leader,
        "voters": range.voters,
        "learners": range.learners,
        "term": range.term,
        "applied": range.applied,
        "generation": range.generation,
    })
}

/// `states`: what is to become of the nodes, as far as it is known.
fn render_nodes(nodes: &[NodeRow], states: &BTreeMap<u64, NodeState>, output: Format) -> String {
    if output == Format::Json {
        let items = nodes.iter().map(|node| node_json(node, states.get(&node.id)));
        return json_list("NodeList", items.collect());
    }
    let mut columns = vec![
        ("NODE", Align::Right),
        ("ADDRESS", Align::Left),
        ("STATE", Align::Left),
        ("REPLICAS", Align::Right),
        ("LEADS", Align::Right),
        ("VERSION", Align::Left),
        ("LABELS", Align::Left),
    ];
    let shown = if output == Format::Wide { 7 } else { 5 };
    columns.truncate(shown);
    let special = |node: &NodeRow| states.get(&node.id).filter(|state| **state != NodeState::Joined);
    let any_special = nodes.iter().any(|node| special(node).is_some());
    columns.extend(any_special.then_some(("MEMBER", Align::Left)));
    let cells = |node: &NodeRow| {
        let mut cells = vec![
            node.id.to_string(),
            node.address.clone(),
            reached(node).to_owned(),
            node.replicas.to_string(),
            node.leads.to_string(),
            node.version.clone(),
            labels(node),
        ];
        cells.truncate(shown);
        cells.extend(any_special.then(|| special(node).map_or_else(String::new, NodeState::to_string)));
        cells
    };
    table(&columns, nodes.iter().map(cells).collect())
}

fn reached(node: &NodeRow) -> &'static str {
    if node.live { "live" } else { "unreachable" }
}

fn node_json(node: &NodeRow, member: Option<&NodeState>) -> serde_json::Value {
    json!({
        "id": node.id,
        "address": node.address,
        "state": reached(node),
        "member": member.map(NodeState::to_string),
        "replicas": node.replicas,
        "leads": node.leads,
        "version": node.version,
        "labels": node.labels.iter().cloned().collect::<BTreeMap<_, _>>(),
    })
}

fn labels(node: &NodeRow) -> String {
    let labels = node.labels.iter().map(|(name, value)| format!("{name}={value}"));
    labels.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balance::orders::tests::cluster;
    use crate::cli::tests::golden;
    use ClockVerdict::{Right, Unclear, Wrong};

    fn sample_status() -> Status {
        Status {
            cluster_id: "00ff".to_string(),
            node: 1,
            version: "0.1.0".to_string(),
            ready: true,
            nodes: 3,
            nodes_live: 3,
            ranges: 16,
            ranges_led: 16,
            leads: 5,
            uptime_seconds: 42,
            ids_left: 4096,
            origin: 0,
        }
    }

    fn clocks<const N: usize>(verdicts: [ClockVerdict; N]) -> Vec<ClockRow> {
        let row = |(verdict, node)| ClockRow {
            node,
            ahead_ms: if verdict == Right { 3 } else { -3_600_000 },
            verdict,
        };
        verdicts.into_iter().zip(1..).map(row).collect()
    }

    fn sample_ranges() -> Vec<RangeRow> {
        let first = RangeRow {
            id: 2,
            end: Some(b"80".to_vec()),
            leader: Some(1),
            voters: vec![1, 2, 3],
            term: 4,
            applied: 12_345,
            ..RangeRow::default()
        };
        let second = RangeRow {
            id: 10,
            start: b"80\xff".to_vec(),
            voters: vec![1],
            learners: vec![3],
            ..RangeRow::default()
        };
        vec![first, second]
    }

    #[test]
    fn results_look_like_this() {
        let nodes = [
            NodeRow {
                id: 1,
                address: "127.0.0.1:7400".to_string(),
                live: true,
                replicas: 17,
                leads: 6,
                version: "0.1.0".to_string(),
                labels: vec![("zone".to_string(), "a".to_string())],
            },
            NodeRow {
                id: 2,
                address: "b:7400".to_string(),
                live: false,
                replicas: 17,
                leads: 0,
                ..NodeRow::default()
            },
        ];
        let states = BTreeMap::from([(1, NodeState::Joined), (2, NodeState::Leaving)]);
        let whole = || Ok(Redundancy::of(&cluster(3, 3)));
        let unknown = || Err("the meta group does not answer".to_owned());
        let seen = |status: &Status, clocks, replicas| Seen {
            problems: (status.ranges_led < 16)
                .then(|| "no leader in 1 of 16 ranges".to_owned())
                .into_iter()
                .collect(),
            ailing: None,
            status: status.clone(),
            clocks,
            replicas,
        };
        let degraded = Status {
            ranges_led: 15,
            ..sample_status()
        };
        let text = [Format::Table, Format::Wide, Format::Json]
            .map(|output| {
                [
                    render_status(
                        &seen(&sample_status(), clocks([Right, Right, Right]), Some(whole())),
                        output,
                    ),
                    render_status(
                        &seen(&sample_status(), clocks([Right, Wrong, Right]), None),
                        output,
                    ),
                    render_status(
                        &seen(&degraded, clocks([Unclear, Unclear]), Some(unknown())),
                        output,
                    ),
                    render_ranges(&sample_ranges(), KeyFormat::Escaped, output),
                    render_nodes(&nodes, &BTreeMap::new(), output),
                    render_nodes(&nodes, &states, output),
                ]
                .join("\n\n")
            })
            .join("\n\n");
        golden("cluster.txt", &text);
    }

    #[test]
    fn health_names_the_worst() {
        let why = |status: Status| match health(&status) {
            Health::Good => String::new(),
            Health::Bad(why) => why,
        };
        assert_eq!(why(sample_status()), "");
        assert_eq!(
            why(Status {
                ranges_led: 14,
                ..sample_status()
            }),
            "2 of 16 ranges have no leader"
        );
        assert_eq!(
            why(Status {
                nodes_live: 2,
                ..sample_status()
            }),
            "1 of 3 nodes cannot be reached"
        );
        assert_eq!(
            why(Status {
                ready: false,
                ..sample_status()
            }),
            "node 1 is not ready"
        );
    }
}
