//! Tests of admin requests for nodes and placement rules, and of operations that move replicas or merge
//! ranges.

use super::*;

fn set(node: u64, state: NodeState) -> Command {
    Command::SetNode {
        node: NodeId(node),
        state,
        reason: "an operator said so".to_owned(),
    }
}

fn state_of(rows: &Rows, node: u64) -> NodeState {
    let Answer::Overview(overview) = ask(rows, &Query::Overview { journal: 0 }) else {
        panic!("no overview")
    };
    let mut nodes = overview.nodes.into_iter();
    let found = nodes.find(|record| record.member.node.0 == node);
    found.expect("it is known").state
}

fn refusal(answer: Answer) -> String {
    match answer {
        Answer::Refused(why) => why.to_string(),
        other => panic!("{other:?} is no refusal"),
    }
}

/// Returns the rows of a cluster with three joined nodes and two ranges, each with a replica on every node.
fn joined() -> Rows {
    let mut rows = founded();
    for node in 1..=3 {
        assert_eq!(apply(&mut rows, 20, &join(node, node.into())), Answer::Done);
    }
    rows
}

fn without(node: u64, group: u64, start: &str, end: Option<&str>) -> RangeDescriptor {
    let mut range = range(group, start, end, 2);
    range.replicas.remove(&ReplicaId(node));
    range
}

#[test]
fn a_node_leaves_once_it_has_no_replica_and_never_comes_back() {
    let mut rows = joined();
    let early = apply(&mut rows, 30, &set(3, NodeState::Left));
    assert!(refusal(early).contains("`flotilla node decommission 3` comes first"));
    assert_eq!(apply(&mut rows, 30, &set(3, NodeState::Leaving)), Answer::Done);
    let full = apply(&mut rows, 31, &set(3, NodeState::Left));
    assert_eq!(refusal(full), "node 3 has a replica of range 1 still");
    let moved = [
        without(3, 1, "", Some("")),
        without(3, 2, "", Some("m")),
        without(3, 3, "m", None),
    ];
    for (at, range) in moved.into_iter().enumerate() {
        assert!(
            !matches!(apply(&mut rows, 32, &set(3, NodeState::Left)), Answer::Done),
            "{at}"
        );
        apply(&mut rows, 32, &report(1, vec![range]));
    }
    assert_eq!(apply(&mut rows, 33, &set(3, NodeState::Left)), Answer::Done);
    for again in [set(3, NodeState::Joined), join(3, 3)] {
        let why = refusal(apply(&mut rows, 34, &again));
        assert!(why.starts_with("node 3 has left the cluster for good"), "{why}");
    }
    assert_eq!(state_of(&rows, 3), NodeState::Left);
}

#[test]
fn a_node_is_drained_and_comes_back_and_one_that_never_came_can_leave() {
    let mut rows = founded();
    let early = apply(&mut rows, 20, &set(2, NodeState::Draining));
    assert!(refusal(early).contains("has not joined yet"));
    assert_eq!(apply(&mut rows, 20, &set(2, NodeState::Leaving)), Answer::Done);
    assert_eq!(apply(&mut rows, 21, &join(2, 2)), Answer::Done);
    assert_eq!(
        state_of(&rows, 2),
        NodeState::Leaving,
        "joining does not cancel a decommission"
    );
    assert_eq!(apply(&mut rows, 22, &set(2, NodeState::Joined)), Answer::Done);
    assert_eq!(apply(&mut rows, 23, &set(2, NodeState::Draining)), Answer::Done);
    assert_eq!(apply(&mut rows, 24, &join(2, 2)), Answer::Done);
    assert_eq!(
        state_of(&rows, 2),
        NodeState::Draining,
        "a restart does not end a drain"
    );
    assert_eq!(apply(&mut rows, 25, &set(1, NodeState::Leaving)), Answer::Done);
    assert_eq!(apply(&mut rows, 26, &set(1, NodeState::Joined)), Answer::Done);
    assert_eq!(state_of(&rows, 1), NodeState::Expected, "the node never joined");
}

#[test]
fn an_operators_labels_count_more_than_the_nodes_own() {
    let mut rows = joined();
    let zone_of = |rows: &Rows, node: usize| {
        let Answer::NodeList(node_list) = ask(rows, &Query::NodeList { known_version: 0 }) else {
            panic!("expected a node list")
        };
        let labels = &node_list.news.expect("all news").nodes[node - 1].member.labels;
        (node_list.version, labels["zone"].clone())
    };
    let label = |value: Option<&str>| Command::Label {
        node: NodeId(2),
        labels: BTreeMap::from([("zone".to_owned(), value.map(str::to_owned))]),
    };
    let (before, _) = zone_of(&rows, 2);
    assert_eq!(apply(&mut rows, 30, &label(Some("b"))), Answer::Done);
    let (after, zone) = zone_of(&rows, 2);
    assert_eq!(
        (after > before, &zone[..]),
        (true, "b"),
        "the node list's version increases"
    );
    assert_eq!(apply(&mut rows, 31, &join(2, 2)), Answer::Done);
    assert_eq!(
        zone_of(&rows, 2).1,
        "b",
        "the operator's label overrides the node's own"
    );
    assert_eq!(apply(&mut rows, 32, &label(None)), Answer::Done);
    assert_eq!(zone_of(&rows, 2).1, "a");
    assert!(refusal(apply(&mut rows, 33, &label(Some(" ")))).contains("a name and a value"));
}

#[test]
fn invalid_placement_rules_are_rejected() {
    let mut rows = joined();
    let settings = |replicas| Settings {
        replicas,
        ..Settings::default()
    };
    let even = apply(&mut rows, 30, &Command::Configure(settings(4)));
    assert!(refusal(even).contains("1, 3, 5 or 7 replicas, not 4"));
    assert_eq!(
        apply(&mut rows, 30, &Command::Configure(settings(5))),
        Answer::Done
    );
    let Answer::Placement(placement) = ask(&rows, &Query::Placement) else {
        panic!("no placement")
    };
    assert_eq!(placement.settings, settings(5));
    let told = &journal(&rows)[0];
    assert_eq!(
        (&told.inputs[..], &told.reason[..]),
        ("3 replicas, spread by zone", "5 replicas, spread by zone")
    );
}

#[test]
fn a_replica_moves_only_from_its_node_to_a_node_without_one() {
    let mut rows = joined();
    assert_eq!(apply(&mut rows, 21, &join(4, 4)), Answer::Done);
    let begin = |kind, node| {
        Command::Begin(Planned {
            kind,
            node: NodeId(node),
            ..planned(2, 1)
        })
    };
    let from = |node| OperationKind::MoveReplica { from: NodeId(node) };
    for (kind, node, why) in [
        (from(4), 1, "range 2 has no replica on node 4"),
        (from(1), 2, "range 2 has a replica on node 2 already"),
        (
            OperationKind::RemoveReplica,
            4,
            "range 2 has no replica on node 4",
        ),
        (
            OperationKind::TransferLeader,
            4,
            "range 2 has no replica on node 4",
        ),
    ] {
        assert_eq!(refusal(apply(&mut rows, 30, &begin(kind, node))), why);
    }
    let Answer::Begun(id) = apply(&mut rows, 31, &begin(from(1), 4)) else {
        panic!("it did not begin")
    };
    let Answer::Placement(placement) = ask(&rows, &Query::Placement) else {
        panic!("no placement")
    };
    assert_eq!(placement.running[0].planned.kind, from(1));
    let cancel = Command::End {
        id,
        ending: Ending::Cancelled,
        reason: "an operator took it back".to_owned(),
    };
    assert_eq!(apply(&mut rows, 32, &cancel), Answer::Done);
    let Answer::Operations(ended) = ask(&rows, &Query::Operation { id }) else {
        panic!("no operation")
    };
    assert_eq!(ended[0].state.to_string(), "cancelled");
}

#[test]
fn only_neighbours_merge_and_a_merged_range_never_reappears() {
    let mut rows = joined();
    let merge = |group, into| {
        Command::Begin(Planned {
            kind: OperationKind::MergeRange { into: GroupId(into) },
            ..planned(group, 1)
        })
    };
    for (right, left) in [(2, 3), (3, 1), (1, 2), (3, 99)] {
        assert!(matches!(
            apply(&mut rows, 30, &merge(right, left)),
            Answer::Refused(Refused::Unfit(_))
        ));
    }
    assert!(matches!(apply(&mut rows, 30, &merge(3, 2)), Answer::Begun(_)));
    let end = Command::Merged {
        group: GroupId(3),
        into: GroupId(2),
    };
    for _ in 0..2 {
        assert_eq!(apply(&mut rows, 31, &end), Answer::Done);
    }
    let Answer::Placement(placement) = ask(&rows, &Query::Placement) else {
        panic!("no placement")
    };
    assert_eq!(
        placement.running,
        [],
        "the merge finishes the operation, which may have no leader left"
    );
    apply(&mut rows, 32, &report(1, vec![range(2, "", None, 2)]));
    let Answer::Reported { refused, .. } = apply(&mut rows, 33, &report(1, vec![range(3, "m", None, 900)]))
    else {
        panic!("no report")
    };
    assert_eq!(refused, [3], "whatever generation it claims");
    assert_eq!(map_of(&rows).len(), 1);
    let asked = Query::Merged { groups: vec![2, 3] };
    assert_eq!(ask(&rows, &asked), Answer::Merged(vec![(3, 2)]));
}

#[test]
fn a_replica_is_added_to_a_range_that_the_map_has_lost_as_older_nodes_do_it() {
    let mut rows = joined();
    let Answer::Block { first, .. } = apply(
        &mut rows,
        29,
        &Command::Grant {
            node: NodeId(1),
            count: 1,
        },
    ) else {
        panic!("no ids")
    };
    apply(&mut rows, 30, &report(1, vec![range(first, "t", None, 2)]));
    assert!(map_of(&rows).iter().all(|known| known.range.group != GroupId(3)));
    let answer = apply(&mut rows, 31, &Command::Begin(planned(3, 1)));
    assert_eq!(answer, Answer::Begun(1));
}

#[test]
fn a_declined_request_is_journaled() {
    let mut rows = joined();
    let declined = Command::Decline {
        kind: JournalKind::Node,
        inputs: "node 3: drain".to_owned(),
        reason: "node 2 is down".to_owned(),
    };
    assert_eq!(apply(&mut rows, 30, &declined), Answer::Done);
    assert!(
        journal(&rows)
            .iter()
            .any(|entry| !entry.granted && entry.reason == "node 2 is down")
    );
}

#[test]
fn the_count_of_ranges_is_taken_once_and_changes_no_rule() {
    let mut rows = founded();
    let paused = Settings {
        is_paused: true,
        ..Settings::default()
    };
    apply(&mut rows, 30, &Command::Configure(paused.clone()));
    for ranges in [16, 99] {
        assert_eq!(apply(&mut rows, 30, &Command::CountRanges(ranges)), Answer::Done);
    }
    assert_eq!(rows::settings(&rows), Settings { ranges: 16, ..paused });
}
