//! Plans for small clusters. Replica n of a range lives on node n, unless a test says otherwise.

use super::super::info::Unborn;
use super::*;

const CLUSTER: &str = "07";

/// A node with these replicas.
fn info(node: u64, items: Vec<Replica>) -> Info {
    Info {
        cluster: CLUSTER.to_owned(),
        node,
        file: format!("{node:032x}"),
        last_record: 10 * node,
        tombstones: BTreeMap::new(),
        items,
    }
}

/// Range `id` on `node`, with keys of its own and a log up to `index` of `term`, all but the last entry of which is committed.
fn replica(id: u64, node: u64, voters: &[u64], (term, index): (u64, u64)) -> Replica {
    Replica {
        id,
        replica: node,
        term,
        last: Place { term, index },
        commit: index - 1,
        applied: index - 1,
        members: Members {
            voters: voters.iter().copied().collect(),
            nodes: voters.iter().map(|voter| (*voter, *voter)).collect(),
            ..Members::default()
        },
        has_state: true,
        is_barred: false,
        range: Some(span(&id.to_string(), Some(&format!("{id}~")), 1)),
        unborn: Vec::new(),
        absorbs: Vec::new(),
        generations: BTreeMap::new(),
    }
}

fn span(start: &str, end: Option<&str>, generation: u64) -> Range {
    let key = |key: &str| Key(key.as_bytes().to_vec());
    Range {
        start: key(start),
        end: end.map(key),
        generation,
    }
}

fn survivor(plan: &Plan, id: u64) -> Option<&Survivor> {
    let item = plan.items.iter().find(|item| item.id == id);
    item.expect("the range is known").survivor.as_ref()
}

fn verdicts(plan: &Plan) -> Vec<(u64, Verdict)> {
    plan.items.iter().map(|item| (item.id, item.verdict)).collect()
}

#[test]
fn only_ranges_that_nobody_could_lead_are_touched() {
    let infos = [
        info(
            1,
            vec![
                replica(2, 1, &[1, 2, 3], (1, 9)),
                replica(4, 1, &[1, 4, 5], (1, 9)),
            ],
        ),
        info(
            2,
            vec![
                replica(2, 2, &[1, 2, 3], (1, 9)),
                replica(3, 2, &[2, 3, 4], (1, 9)),
            ],
        ),
        info(
            3,
            vec![
                replica(2, 3, &[1, 2, 3], (1, 9)),
                replica(3, 3, &[2, 3, 4], (1, 9)),
            ],
        ),
    ];
    let plan = plan(&infos, None).unwrap();
    assert_eq!(plan.lost, BTreeSet::from([4, 5]));
    assert_eq!(
        verdicts(&plan),
        [(2, Verdict::Works), (3, Verdict::Works), (4, Verdict::Recovered)]
    );
    let chosen = survivor(&plan, 4).unwrap();
    assert_eq!((chosen.node, chosen.ends.len()), (1, 0));
    assert!(chosen.may_miss_writes && chosen.term > 1_000_000);
}

#[test]
fn the_furthest_log_goes_on_and_the_other_replicas_end() {
    let five = [1, 2, 3, 4, 5];
    let choose = |logs: [(u64, u64); 2]| {
        let [one, two] = logs;
        let infos = [
            info(1, vec![replica(2, 1, &five, one)]),
            info(2, vec![replica(2, 2, &five, two)]),
        ];
        let plan = plan(&infos, None).unwrap();
        let chosen = survivor(&plan, 2).unwrap().clone();
        let other = 3 - chosen.node;
        assert_eq!(
            chosen.ends,
            [End {
                node: other,
                replica: other
            }]
        );
        assert_eq!(chosen.commit, one.1.max(two.1).min(chosen.last.index + 1) - 1);
        chosen.node
    };
    assert_eq!(choose([(1, 9), (1, 7)]), 1);
    assert_eq!(choose([(1, 9), (2, 7)]), 2, "the later term counts first");
    assert_eq!(
        choose([(2, 9), (2, 9)]),
        1,
        "the lower id, if nothing else tells them apart"
    );
}

#[test]
fn nothing_is_missing_where_the_lost_nodes_were_no_majority() {
    let four = [1, 2, 3, 4];
    let infos = [
        info(1, vec![replica(2, 1, &four, (1, 9))]),
        info(2, vec![replica(2, 2, &four, (1, 9))]),
    ];
    let plan = plan(&infos, None).unwrap();
    assert!(!survivor(&plan, 2).unwrap().may_miss_writes);
}

#[test]
fn who_has_no_state_is_barred_or_has_left_does_not_go_on() {
    let changed: [fn(&mut Replica); 3] = [
        |replica| replica.has_state = false,
        |replica| replica.is_barred = true,
        |replica| replica.members.nodes = BTreeMap::from([(2, 2), (3, 3)]),
    ];
    for change in changed {
        let mut first = replica(2, 1, &[1, 2, 3, 4, 5], (7, 99));
        change(&mut first);
        let second = replica(2, 2, &[1, 2, 3, 4, 5], (1, 9));
        let both = [info(1, vec![first.clone()]), info(2, vec![second])];
        assert_eq!(survivor(&plan(&both, None).unwrap(), 2).unwrap().node, 2);
        let alone = plan(&[info(1, vec![first])], None).unwrap();
        assert_eq!(verdicts(&alone), [(2, Verdict::Gone)]);
    }
}

#[test]
fn while_voters_change_both_halves_are_needed() {
    let joint = |node| {
        let mut joint = replica(2, node, &[1, 2, 3], (1, 9));
        joint.members.outgoing = BTreeSet::from([1, 4, 5]);
        joint.members.nodes.extend([(4, 4), (5, 5)]);
        joint
    };
    let infos = [info(1, vec![joint(1)]), info(2, vec![joint(2)])];
    let lost = plan(&infos, None).unwrap();
    assert_eq!(verdicts(&lost), [(2, Verdict::Recovered)]);
    assert!(
        survivor(&lost, 2).unwrap().may_miss_writes,
        "4 and 5 were most of the others"
    );
    let infos = [1, 2, 4].map(|node| info(node, vec![joint(node)]));
    assert_eq!(verdicts(&plan(&infos, None).unwrap()), [(2, Verdict::Works)]);
}

#[test]
fn nodes_that_nothing_is_known_of_are_asked_for() {
    let infos = [info(1, vec![replica(2, 1, &[1, 2, 3], (1, 9))])];
    let lost = |nodes: &[u64]| plan(&infos, Some(nodes.iter().copied().collect()));
    assert_eq!(
        verdicts(&lost(&[2]).unwrap()),
        [(2, Verdict::Works)],
        "3 may be there"
    );
    assert_eq!(lost(&[2]).unwrap().gaps, None);
    assert_eq!(verdicts(&lost(&[2, 3]).unwrap()), [(2, Verdict::Recovered)]);
    let five = [info(1, vec![replica(2, 1, &[1, 2, 3, 4, 5], (1, 9))])];
    let failure = plan(&five, Some(BTreeSet::from([2, 3, 4]))).unwrap_err();
    assert_eq!(failure.code, Code::Conflict);
    assert!(failure.message.contains("node 5"), "{failure}");
}

#[test]
fn files_that_do_not_belong_together_are_refused() {
    let one = info(1, vec![replica(2, 1, &[1, 2, 3], (1, 9))]);
    let other = Info {
        cluster: "08".to_owned(),
        ..info(2, Vec::new())
    };
    let code = |infos: &[Info], lost| plan(infos, lost).unwrap_err().code;
    assert_eq!(code(&[one.clone(), other], None), Code::Conflict);
    assert_eq!(code(&[one.clone(), one.clone()], None), Code::Usage);
    assert_eq!(code(&[one], Some(BTreeSet::from([1]))), Code::Usage);
}

#[test]
fn an_old_replica_does_not_take_keys_that_were_split_off_and_gaps_are_named() {
    let with = |range, mut replica: Replica| {
        replica.range = Some(range);
        replica
    };
    // Range 2 was split at m into 2 and 7 while node 1 was away; 7 went to other nodes.
    let old = with(span("", None, 1), replica(2, 1, &[1, 4, 5], (1, 9)));
    let new = |node| with(span("m", Some("t"), 2), replica(7, node, &[1, 2, 3], (1, 9)));
    let infos = [info(1, vec![old]), info(2, vec![new(2)]), info(3, vec![new(3)])];
    let found = plan(&infos, None).unwrap();
    assert_eq!(verdicts(&found), [(2, Verdict::Outdated), (7, Verdict::Works)]);
    assert_eq!(survivor(&found, 2), None);
    let key = |key: &str| Key(key.as_bytes().to_vec());
    let gap = |start, end: Option<&str>| Gap {
        start: key(start),
        end: end.map(key),
    };
    assert_eq!(found.gaps, Some(vec![gap("", Some("m")), gap("t", None)]));
}

#[test]
fn parts_of_a_split_that_nobody_has_yet_are_named() {
    let mut parent = replica(2, 1, &[1, 2, 3], (1, 9));
    let unborn = |id| Unborn {
        id,
        range: span("x", None, 2),
    };
    parent.unborn = vec![unborn(7), unborn(8)];
    let infos = [info(1, vec![parent, replica(8, 1, &[1, 2, 3], (1, 1))])];
    assert_eq!(plan(&infos, None).unwrap().items[0].unborn, [7]);
}

/// Range `id` on node 1, with these keys and a log of nine entries.
fn holding(id: u64, voters: &[u64], range: Range) -> Replica {
    let range = Some(range);
    Replica {
        range,
        ..replica(id, 1, voters, (1, 9))
    }
}

#[test]
fn a_merge_that_was_given_up_behind_the_survivors_back_does_not_take_place() {
    let planned = |index, id, generation| {
        let mut left = holding(2, &[1, 2, 3], span("", None, 21));
        left.absorbs = vec![Absorb {
            index,
            left: span("", Some("m"), 20),
            id: 3,
            right: span("m", None, 5),
        }];
        let right = holding(id, &[1], span("m", None, generation));
        plan(&[info(1, vec![left, right])], None).unwrap()
    };
    let cut = |plan: Plan| survivor(&plan, 2).unwrap().cut;
    let thawed = planned(9, 3, 6);
    assert_eq!(thawed.items[0].range, Some(span("", Some("m"), 20)));
    assert_eq!(cut(thawed), Some(9));
    assert_eq!(cut(planned(9, 3, 40)), Some(9), "however far it went on");
    assert_eq!(cut(planned(9, 4, 7)), Some(9), "a part of it is proof, too");
    assert_eq!(cut(planned(9, 3, 5)), None, "it is still frozen");
    assert_eq!(cut(planned(8, 3, 6)), None, "what is committed stays");
}

#[test]
fn a_merge_that_only_the_meta_group_knows_of_is_named() {
    let planned = |left| {
        let mut meta = holding(1, &[1], span("", Some(""), 1));
        meta.generations = BTreeMap::from([(2, Some(31)), (3, None)]);
        let right = holding(3, &[1, 2, 3], span("m", None, 30));
        plan(&[info(1, vec![meta, holding(2, &[1, 2, 3], left), right])], None).unwrap()
    };
    let missed = planned(span("", Some("m"), 2));
    assert_eq!(
        verdicts(&missed)[1..],
        [(2, Verdict::Recovered), (3, Verdict::MergedAway)]
    );
    assert_eq!(
        (survivor(&missed, 2).unwrap().behind, survivor(&missed, 3)),
        (29, None)
    );
    assert_eq!(missed.gaps.as_ref().unwrap().len(), 1);
    let refusal = super::super::check_merged(&missed).unwrap_err();
    assert!(refusal.message.contains("ranges 3 "), "{refusal}");
    let absorbed = planned(span("", None, 31));
    assert_eq!(
        verdicts(&absorbed)[1..],
        [(2, Verdict::Recovered), (3, Verdict::Outdated)]
    );
    assert!(super::super::check_merged(&absorbed).is_ok());
}
