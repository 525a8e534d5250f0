//! Tests of the verdict in typical situations. They take their facts from the cluster model in `testing.rs`.

use super::readiness::{Readiness, Stage};
use super::*;
use crate::testing::Cluster;
use flotilla_meta::NodeState;
use std::sync::Arc;

fn three() -> Cluster {
    Cluster::new(3, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]])
}

fn five() -> Cluster {
    Cluster::new(5, &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 5], &[4, 5, 1], &[1, 2, 5]])
}

fn may_stop(verdict: &Verdict) -> Vec<u64> {
    verdict
        .facts
        .nodes
        .keys()
        .copied()
        .filter(|id| verdict.may_stop(*id))
        .collect()
}

fn report(facts: &mut Facts, node: u64) -> &mut NodeReport {
    match &mut facts.nodes.get_mut(&node).unwrap().response {
        Response::Report(report) => report,
        other => panic!("{other:?}"),
    }
}

fn is_ready(cluster: &Cluster, stage: Stage) -> bool {
    Readiness::of(&cluster.verdict(), stage).is_ready()
}

#[test]
fn a_whole_cluster_is_healthy_and_tolerates_any_one_loss() {
    let verdict = three().zones("abc").verdict();
    assert!(verdict.is_healthy() && verdict.notes.is_empty(), "{verdict:?}");
    assert_eq!(
        verdict.replicas_text(),
        "3 ranges with 3 of 3 replicas; any one node may stop"
    );
    assert_eq!(verdict.zones_text().unwrap(), "any one zone may stop");
    assert_eq!(three().verdict().zones_text(), None);
}

#[test]
fn without_facts_nothing_is_healthy_and_nothing_may_stop() {
    let unconfirmed = Facts {
        is_confirmed: false,
        ..three().facts()
    };
    for verdict in [judge(Facts::default()), judge(unconfirmed)] {
        assert!(!verdict.is_healthy() && !verdict.may_stop(1) && verdict.spare() == 0);
    }
}

#[test]
fn the_first_advice_concerns_the_node_that_is_down() {
    // Node 3 leads no range, as after the elections that follow its failure.
    let verdict = Cluster::new(3, &[&[1, 2, 3], &[2, 3, 1]]).down(3).verdict();
    let causes = Vec::from_iter(verdict.findings.iter().map(|problem| problem.cause));
    assert_eq!(causes, [Cause::Down(3), Cause::FewReplicas]);
}

#[test]
fn a_replica_that_waits_for_a_snapshot_is_not_relied_on() {
    let mut cluster = three();
    cluster.replicas(2).behind.insert(3, ReplicaState::Snapshot);
    let verdict = cluster.verdict();
    assert_eq!(
        verdict.problems,
        [
            "too few replicas in 1 of 3 ranges",
            "node 3 waits for a snapshot of range 2"
        ]
    );
    assert_eq!(may_stop(&verdict), [3]);
    assert_eq!(
        verdict.stop_blockers(2),
        ["range 2 would have no majority without node 2 (node 3 waits for a snapshot)"]
    );
    assert!(is_ready(&cluster, Stage::Starting));
    let lagging = cluster.asking(3);
    assert!(!is_ready(&lagging, Stage::Starting) && is_ready(&lagging, Stage::Running));
}

#[test]
fn a_node_that_has_stored_its_log_but_cannot_serve_it_is_not_relied_on() {
    for (impairment, problem) in [
        (Impairment::StalledReads, "node 3 has a disk whose reads stall"),
        (Impairment::SlowApply, "node 3 is slow to apply its log"),
        (Impairment::Restarting, "node 3 has not caught up since its start"),
    ] {
        let mut facts = three().asking(3).facts();
        report(&mut facts, 3).impairment = Some(impairment);
        let verdict = judge(facts);
        assert_eq!(verdict.problems, [problem]);
        assert_eq!(may_stop(&verdict), [3]);
        assert!(verdict.stop_blockers(1)[0].contains(problem));
        assert!(
            Readiness::of(&verdict, Stage::Starting).is_ready(),
            "a restart ends only after these checks have passed"
        );
    }
}

#[test]
fn requests_and_explanations_follow_the_health_report() {
    use crate::admin::{AdminRequest, Change, NodeAction, weigh};
    use crate::testing::cluster;
    let mut model = three();
    model.replicas(2).behind.insert(3, ReplicaState::Snapshot);
    let mut cluster_state = cluster(3, 3);
    let drain = AdminRequest::Node {
        node: 2,
        action: NodeAction::Drain,
    };
    let remove = AdminRequest::Range {
        range: 2,
        generation: None,
        change: Change::Remove { from: 2 },
    };
    assert!(weigh(&cluster_state, &drain).is_ok() && weigh(&cluster_state, &remove).is_ok());
    cluster_state.facts = Some(Arc::new(model.facts()));
    for request in [drain, remove] {
        let why = weigh(&cluster_state, &request).unwrap_err().message;
        assert!(
            why.starts_with("range 2 would have no majority") && why.contains("node 3"),
            "{why}"
        );
    }
    let story = crate::explain_range(&cluster_state, 2).unwrap();
    assert_eq!(
        (story.live, story.next.why.as_str()),
        (2, "the replica on node 3 waits for a snapshot")
    );
}

#[test]
fn the_other_cuts_of_a_node_that_the_observer_does_not_reach_are_named() {
    let cluster = five().cut(1, 2).cut(2, 3).cut(4, 5);
    let verdict = cluster.verdict();
    assert_eq!(verdict.cut_links(), [(2, 3), (4, 5)]);
    for problem in [
        "node 2 cannot be reached from node 1, although other nodes reach it",
        "nodes 2 and 3 cannot reach each other",
    ] {
        assert!(verdict.problems.iter().any(|it| it == problem), "{verdict:?}");
    }
    assert_eq!(cluster.asking(4).verdict().cut_links(), [(1, 2), (2, 3)]);
    assert_eq!(five().down(2).verdict().cut_links(), []);
}

#[test]
fn a_cut_in_one_direction_is_seen_from_every_node() {
    let cluster = three().cut(1, 2);
    let beside = cluster.clone().asking(3).verdict();
    assert!(
        beside
            .problems
            .contains(&"nodes 1 and 2 cannot reach each other".to_owned())
    );
    assert!(!beside.may_stop(3));
    let inside = cluster.verdict();
    assert_eq!((inside.counts().unknown, inside.counts().no_leader), (1, 0));
    assert!(!inside.is_healthy() && may_stop(&inside).is_empty());
    assert!((1..=3).all(|node| is_ready(&cluster.clone().asking(node), Stage::Running)));
}

#[test]
fn a_node_that_reaches_no_majority_reports_that_it_may_be_cut_off() {
    let has_caveat = |cluster: Cluster| {
        let problems = cluster.verdict().problems;
        problems
            .iter()
            .any(|problem| problem.contains("ask another node"))
    };
    assert!(has_caveat(three().cut(2, 1).cut(3, 1)));
    assert!(!has_caveat(three().down(3)));
}

#[test]
fn a_joint_membership_needs_both_majorities() {
    let mut cluster = Cluster::new(4, &[&[1, 2, 3], &[1, 2, 4]]);
    cluster.replicas(3).outgoing = [1, 2, 3].into();
    assert_eq!(may_stop(&cluster.verdict()), [1, 2, 3, 4]);
    cluster.replicas(3).behind.insert(3, ReplicaState::Lagging);
    assert_eq!(may_stop(&cluster.verdict()), [3, 4]);
}

#[test]
fn a_node_that_joins_and_receives_snapshots_raises_no_alarm() {
    let mut cluster = three().state(4, NodeState::Joined).cut(4, 2).cut(4, 3);
    cluster.replicas(2).learners.insert(4);
    cluster.replicas(2).behind.insert(4, ReplicaState::Snapshot);
    assert!(
        !cluster.verdict().is_healthy(),
        "links that stay down are a problem"
    );
    cluster.nodes.get_mut(&4).unwrap().is_new = true;
    let verdict = cluster.verdict();
    assert_eq!((verdict.problems.len(), verdict.spare()), (0, 1));
    assert_eq!(verdict.notes, ["node 4 has just joined"]);
}

#[test]
fn one_replica_is_only_enough_if_the_cluster_never_had_more_nodes() {
    let single = Cluster::new(1, &[&[1]]);
    assert!(single.verdict().is_healthy());
    let recovered = single
        .state(2, NodeState::Left)
        .state(3, NodeState::Left)
        .verdict();
    assert_eq!(recovered.problems, ["too few replicas in 1 of 1 range"]);
    assert_eq!((recovered.counts().short, recovered.counts().at_risk), (1, 1));
}

#[test]
fn drains_decommissions_and_pauses_are_notes() {
    let cluster = five().state(2, NodeState::Draining).state(5, NodeState::Leaving);
    let verdict = judge(Facts {
        is_paused: true,
        ..cluster.facts()
    });
    assert!(
        verdict.is_healthy() && verdict.notes.len() == 3,
        "{:?}",
        verdict.notes
    );
    assert!(
        verdict
            .replicas_text()
            .ends_with("nodes 1, 3, 4, 5 must not stop")
    );
    assert_eq!(may_stop(&verdict), [2]);
}

#[test]
fn the_meta_group_counts_like_any_range() {
    let mut cluster = five();
    cluster.replicas(1).behind.insert(3, ReplicaState::Lagging);
    let verdict = cluster.verdict();
    assert_eq!(verdict.problems[0], "too few replicas in the meta group");
    assert_eq!(may_stop(&verdict), [3, 4, 5]);
}

#[test]
fn a_zone_with_a_majority_is_named() {
    let verdict = three().zones("aab").verdict();
    assert!(verdict.is_healthy() && verdict.tolerates_loss_of("b") && !verdict.tolerates_loss_of("a"));
    assert_eq!(
        verdict.zones_text().unwrap(),
        "the loss of zone a would stop ranges 1 (the meta group), 2, 3, 4"
    );
}

#[test]
fn surplus_replicas_promise_nothing_because_they_are_about_to_go() {
    let facts = Cluster::new(5, &[&[1, 2, 3, 4, 5]]).facts();
    assert_eq!(
        judge(Facts {
            replicas: 5,
            ..facts.clone()
        })
        .spare(),
        2
    );
    assert_eq!(judge(facts).spare(), 1);
}

#[test]
fn only_a_long_freeze_of_an_existing_range_is_a_problem() {
    let mut facts = three().facts();
    report(&mut facts, 1).frozen = [(2, 3), (9, 60)].into();
    report(&mut facts, 1).led.push(LedRanges {
        replicas: Replicas::default(),
        ranges: vec![(9, 1)],
    });
    assert!(judge(facts.clone()).is_healthy());
    report(&mut facts, 1).frozen.insert(2, 30);
    let verdict = judge(facts);
    assert!(verdict.problems[0].starts_with("range 2: frozen") && may_stop(&verdict).is_empty());
}

#[test]
fn the_report_of_a_deposed_leader_is_ignored() {
    let mut facts = three().facts();
    let replicas = Replicas {
        voters: [1, 2, 3].into(),
        behind: [(1, ReplicaState::Lagging)].into(),
        ..Replicas::default()
    };
    report(&mut facts, 3).led.push(LedRanges {
        replicas,
        ranges: vec![(2, 2)],
    });
    let verdict = judge(facts);
    assert_eq!((verdict.leader(2), may_stop(&verdict)), (Some(3), vec![1]));
}

#[test]
fn ranges_without_a_majority_leave_the_connected_nodes_ready() {
    let cluster = five().down(4).down(5);
    assert_eq!(cluster.verdict().counts().no_majority, 2);
    for stage in [Stage::Starting, Stage::Running] {
        assert!((1..=3).all(|node| is_ready(&cluster.clone().asking(node), stage)));
    }
    let electing = Cluster::new(3, &[&[3, 1, 2]]).down(3);
    assert!(is_ready(&electing, Stage::Running) && !is_ready(&electing, Stage::Connecting));
    let isolated = (2..=5).fold(five(), |cluster, other| cluster.cut(1, other));
    assert!(!is_ready(&isolated, Stage::Running));
    assert!(!is_ready(
        &three().state(1, NodeState::Left).asking(1),
        Stage::Running
    ));
}

#[test]
fn a_minority_of_the_nodes_is_ready_if_it_serves_every_range() {
    let mut cluster = Cluster::new(5, &[&[3, 4, 5]]).down(1).down(2).down(5).asking(3);
    cluster.replicas(1).voters = (1..=5).collect();
    assert!(is_ready(&cluster, Stage::Starting) && is_ready(&cluster, Stage::Running));
    assert!(!is_ready(&cluster.down(4), Stage::Running));
}

#[test]
fn a_node_without_a_route_table_is_not_ready() {
    let mut facts = Cluster::new(4, &[&[1, 2, 3]]).asking(4).facts();
    assert!(Readiness::of(&judge(facts.clone()), Stage::Starting).is_ready());
    facts.ranges = RangeHomes::group([(1, [1, 2, 3].into())]);
    assert!(!Readiness::of(&judge(facts), Stage::Starting).is_ready());
}

#[test]
fn thousands_of_ranges_share_a_few_entries() {
    let homes: [&[u64]; 3] = [&[1, 2, 3], &[2, 3, 4], &[3, 4, 5]];
    let facts = Cluster::new(5, &homes.repeat(2000)).facts();
    let bytes = serde_json::to_vec(&facts).unwrap();
    assert!(bytes.len() < 16 * 6000, "{} bytes", bytes.len());
    let verdict = judge(serde_json::from_slice(&bytes).unwrap());
    assert_eq!(
        (verdict.ranges.len(), verdict.counts().total, verdict.spare()),
        (3, 6000, 1)
    );
}
