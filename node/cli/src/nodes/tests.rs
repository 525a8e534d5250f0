//! Tests the documents and the layouts of the subcommands of `flotilla node`.

use super::*;
use crate::tests::{golden, rendered};
use flotilla_client::internal::protocol::{NodeRow, RangeRow, Status};
use flotilla_meta::NodeState;
use flotilla_placement::health::NodeFacts;
use flotilla_server::admin::documents::balance::node_story;
use flotilla_server::admin::documents::nodes::{details, listed, stats_list};
use flotilla_server::admin::inquiry::{Responses, Silence};
use flotilla_server::admin::stats::Stats;
use std::collections::BTreeMap;

#[test]
fn the_list_matches_the_golden_file() {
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
    let first = NodeFacts {
        http: "127.0.0.1:7401".to_owned(),
        ..NodeFacts::default()
    };
    let second = NodeFacts {
        state: NodeState::Leaving,
        replaced_in_seconds: Some(0),
        ..NodeFacts::default()
    };
    let states = BTreeMap::from([(1, first), (2, second)]);
    let text = [Format::Table, Format::Wide, Format::Json]
        .map(|output| {
            [
                rendered(
                    &listed(&nodes, &BTreeMap::new()),
                    &[Table("items", NODES)],
                    output,
                    0,
                ),
                rendered(&listed(&nodes, &states), &[Table("items", NODES)], output, 0),
            ]
            .join("\n\n")
        })
        .join("\n\n");
    golden("nodes.txt", &text);
}

#[test]
fn details_match_the_golden_file() {
    let status = Status {
        version: "0.1.0".to_owned(),
        ready: true,
        uptime_seconds: 42,
        ..Status::default()
    };
    let node = NodeRow {
        id: 1,
        address: "a:7400".to_owned(),
        ..NodeRow::default()
    };
    let range = |id, voters| RangeRow {
        id,
        leader: Some(1),
        voters,
        ..RangeRow::default()
    };
    let ranges = [range(2, vec![1, 2, 3]), range(3, vec![2, 3, 4])];
    let mut texts = Vec::new();
    for format in [Format::Table, Format::Json] {
        let documents = [Some(&status), None].map(|own| details(&node, &ranges, own));
        texts.extend(documents.map(|document| rendered(&document, &[Each("items", NODE)], format, 0)));
    }
    let mut state = flotilla_placement::testing::cluster(4, 3);
    state.nodes.get_mut(&2).unwrap().state = NodeState::Leaving;
    let story = node_story(&state, 2).unwrap();
    texts.push(rendered(&story, &[Each("items", EXPLANATION)], Format::Table, 0));
    golden("node.txt", &texts.join("\n\n"));
}

#[test]
fn every_node_has_a_column_even_if_it_does_not_respond() {
    let stats = Stats {
        version: "0.1.0".to_owned(),
        commit: "c145072".to_owned(),
        uptime_seconds: 7500,
        unfit: "its disk is slow".to_owned(),
        requests_per_second: 1234.4,
        write_p99_seconds: Some(0.2121),
        log_write_p99_seconds: Some(0.2),
        memory_bytes: 300 << 20,
        memory_limit_bytes: 1 << 30,
        disk_free_bytes: 25,
        disk_bytes: 100,
        room_bytes: Some(12 << 20),
        refused: [("unknown".to_owned(), 3)].into(),
        behind: [(2, 70)].into(),
        ranges_needing_it: 17,
        certificate_ends: 30 * 86_400_000,
        ca_ends: 900 * 86_400_000,
        ..Stats::default()
    };
    let told = Responses::from([(1, Ok(stats)), (2, Err(Silence::Unreachable))]);
    let text = [Format::Table, Format::Wide, Format::Json]
        .map(|output| rendered(&stats_list(&told), &[Table("items", STATS)], output, 0));
    golden("stats.txt", &text.join("\n\n"));
}
