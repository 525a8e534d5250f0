//! Tests recovery plans for small clusters. Replica n of a range is on node n, unless a test says otherwise.

use super::*;
use crate::check::Document;
use crate::explain;
use crate::info::{MappedRange, Members, MetaState, Notes, Parent, Place, Unborn};
use crate::plan::{End, Obstacle, Survivor};
use crate::span::Key;

const CLUSTER: &str = "07";

/// Returns the collected state of `node` with the replicas `items`.
fn info(node: u64, items: Vec<Replica>) -> Info {
    Info {
        cluster: CLUSTER.to_owned(),
        node,
        file: format!("{node:032x}"),
        last_record: 10 * node,
        tombstones: BTreeMap::new(),
        items,
        notes: Some(Notes::default()),
    }
}

/// Makes a plan, and checks that every key has exactly one range afterwards.
fn plan(infos: &[Info], lost: Option<BTreeSet<u64>>) -> Result<Plan, Failure> {
    let plan = super::plan(infos, lost, false)?;
    if plan.gaps.is_some() {
        assert_covers_all_keys(&plan);
    }
    Ok(plan)
}

fn assert_covers_all_keys(plan: &Plan) {
    assert_eq!(plan.check(), Ok(()));
    let data = plan.items.iter().filter(|item| item.id != META);
    let mut spans: Vec<&Span> = data.filter_map(|item| Some(&item.served()?.span)).collect();
    spans.sort_by_key(|span| &span.start);
    let mut next = Some(Key::default());
    for span in spans {
        assert_eq!(Some(&span.start), next.as_ref(), "{plan:#?}");
        next.clone_from(&span.end);
    }
    assert_eq!(next, None, "{plan:#?}");
}

/// Returns a replica of range `id` on `node`, with its own key span and a log that ends at `(term, index)`.
/// All entries except the last are committed.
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
        ..Replica::default()
    }
}

fn span(start: &str, end: Option<&str>, generation: u64) -> Range {
    let key = |key: &str| Key(key.as_bytes().to_vec());
    Range {
        span: Span {
            start: key(start),
            end: end.map(key),
        },
        generation,
    }
}

fn survivor(plan: &Plan, id: u64) -> Option<&Survivor> {
    let item = plan.items.iter().find(|item| item.id == id);
    item.expect("the range is known").survivor.as_ref()
}

/// Returns the verdicts on the ranges that existed before.
fn verdicts(plan: &Plan) -> Vec<(u64, Verdict)> {
    plan.items
        .iter()
        .filter(|item| item.host.is_none())
        .map(|item| (item.id, item.verdict))
        .collect()
}

#[test]
fn only_ranges_without_a_majority_are_recovered() {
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
fn the_replica_with_the_newest_log_survives_and_the_others_are_removed() {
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
fn uninitialized_barred_and_removed_replicas_are_not_chosen_as_survivors() {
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
fn the_files_of_unaccounted_nodes_are_requested() {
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

/// Returns a replica of range `id` on node 1 that covers `range` and has a log of nine entries.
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
        let mut right = holding(id, &[1], span("m", None, generation));
        right.frozen_into = (generation == 5).then_some(2);
        plan(&[info(1, vec![left, right])], None).unwrap()
    };
    let cut = |plan: Plan| survivor(&plan, 2).unwrap().cut;
    let thawed = planned(9, 3, 6);
    assert_eq!(item(&thawed, 2).range, Some(span("", Some("m"), 20)));
    assert_eq!(cut(thawed), Some(9));
    assert_eq!(cut(planned(9, 3, 40)), Some(9), "however far it went on");
    assert_eq!(cut(planned(9, 4, 7)), Some(9), "a part of it is proof, too");
    assert_eq!(cut(planned(9, 3, 5)), None, "it is still frozen");
    assert_eq!(cut(planned(8, 3, 6)), None, "what is committed stays");
}

/// Returns a replica of the meta group on node 1 whose map has these ranges.
fn meta(voters: &[u64], map: &[(u64, Range)]) -> Replica {
    let mapped = map.iter().map(|(id, range)| MappedRange {
        id: *id,
        range: range.clone(),
        nodes: BTreeMap::new(),
    });
    Replica {
        generations: map
            .iter()
            .map(|(id, range)| (*id, Some(range.generation)))
            .collect(),
        meta: Some(MetaState {
            map: mapped.collect(),
            next_id: 5000,
            nodes: BTreeSet::from([1, 2, 3]),
            ..MetaState::default()
        }),
        ..holding(META, voters, span("", Some(""), 1))
    }
}

fn item(plan: &Plan, id: u64) -> &Item {
    plan.items
        .iter()
        .find(|item| item.id == id)
        .expect("the range is known")
}

/// Returns the first key of each span that lost data, and what it misses.
fn losses(plan: &Plan) -> Vec<(&str, Missing)> {
    let losses = plan.losses.iter();
    losses
        .map(|loss| (str::from_utf8(&loss.span.start.0).unwrap(), loss.missing))
        .collect()
}

/// Returns the generation that the range has at least after the recovery.
fn generation(item: &Item) -> u64 {
    let raised = item.survivor.as_ref().map_or(0, |survivor| survivor.behind + 1);
    item.range.as_ref().unwrap().generation + raised
}

#[test]
fn gone_ranges_are_named_and_replaced_by_empty_ones_with_unused_ids() {
    let map = [
        (2, span("", Some("c"), 3)),
        (3, span("c", Some("g"), 40)),
        (4, span("g", Some("m"), 1)),
        (5, span("m", None, 7)),
    ];
    let found = plan(
        &[info(
            1,
            vec![meta(&[1], &map), holding(4, &[1], map[2].1.clone())],
        )],
        None,
    )
    .unwrap();
    let works = Verdict::Works;
    let gone = Verdict::Gone;
    assert_eq!(
        verdicts(&found),
        [(1, works), (2, gone), (3, gone), (4, works), (5, gone)]
    );
    assert_eq!(
        losses(&found),
        [("", Missing::Everything), ("m", Missing::Everything)]
    );
    assert_eq!(
        found.lost,
        BTreeSet::from([2, 3]),
        "only the meta group knows them"
    );
    for (loss, highest) in found.losses.iter().zip([40, 7]) {
        assert!(generation(item(&found, loss.range)) > highest);
        assert!((5000 + GRANT_IDS_MAX..found.next_id - 1).contains(&loss.range));
    }
}

#[test]
fn a_range_rises_above_its_lost_children_even_if_an_earlier_recovery_gave_it_a_majority() {
    let map = [(2, span("", Some("m"), 2)), (7, span("m", None, 30))];
    for voters in [&[1, 2, 3][..], &[1]] {
        let parent = holding(2, voters, span("", None, 9));
        let found = plan(&[info(1, vec![meta(&[1], &map), parent])], None).unwrap();
        assert_eq!(
            verdicts(&found)[1..],
            [(2, Verdict::Recovered), (7, Verdict::Gone)]
        );
        assert!(generation(item(&found, 2)) > 30);
        assert_eq!(losses(&found), [("", Missing::LaterWrites)]);
    }
}

#[test]
fn without_a_map_the_ranges_rise_above_all_gone_ones() {
    let mut old_meta = meta(&[1], &[(2, span("", Some("m"), 2)), (7, span("m", None, 30))]);
    old_meta.meta = None;
    let old = info(1, vec![old_meta, holding(2, &[1, 2, 3], span("", Some("t"), 1))]);
    let found = plan(&[old], None).unwrap();
    assert_eq!(
        losses(&found),
        [("", Missing::LastWrites), ("t", Missing::Everything)]
    );
    assert!(
        found
            .losses
            .iter()
            .all(|loss| generation(item(&found, loss.range)) > 30)
    );
}

#[test]
fn an_outdated_replica_keeps_the_keys_that_no_newer_range_has() {
    let old = holding(2, &[1, 4, 5], span("", None, 1));
    let infos = [info(1, vec![old, holding(7, &[1], span("m", Some("t"), 2))])];
    let found = plan(&infos, None).unwrap();
    assert_eq!(verdicts(&found), [(2, Verdict::Trimmed), (7, Verdict::Works)]);
    assert_eq!(
        losses(&found),
        [("", Missing::LaterWrites), ("t", Missing::LaterWrites)]
    );
    assert_eq!(item(&found, found.losses[1].range).host.unwrap().source, Some(2));
    let partial = plan(&infos, Some(BTreeSet::from([4]))).unwrap();
    assert_eq!(
        (partial.gaps, partial.items.len()),
        (None, 2),
        "node 5 may have the keys"
    );
}

#[test]
fn a_replica_that_is_deleted_provides_the_keys_of_a_lost_child() {
    let newer = Replica {
        range: Some(span("", Some("m"), 6)),
        ..replica(2, 2, &[2], (2, 20))
    };
    let infos = [
        info(1, vec![holding(2, &[1, 3, 4], span("", None, 1))]),
        info(2, vec![newer]),
    ];
    let found = plan(&infos, None).unwrap();
    assert_eq!(survivor(&found, 2).map(|survivor| survivor.node), Some(2));
    assert_eq!(losses(&found), [("m", Missing::LaterWrites)]);
    assert_eq!(item(&found, found.losses[0].range).host.unwrap().node, 1);
}

#[test]
fn the_child_of_an_unapplied_split_is_recovered_with_its_parent() {
    let mut parent = holding(2, &[1, 2, 3], span("", Some("m"), 2));
    parent.unborn = vec![Unborn {
        id: 7,
        range: span("m", None, 2),
        index: 9,
        members: parent.members.clone(),
    }];
    let found = plan(&[info(1, vec![parent.clone()])], None).unwrap();
    assert_eq!(
        survivor(&found, 7).unwrap().parent,
        Some(Parent { id: 2, index: 9 })
    );
    assert!(item(&found, 2).unborn.is_empty());
    let later_leader = Replica {
        range: Some(span("", None, 1)),
        ..replica(2, 2, &[1, 2, 3], (2, 9))
    };
    let overruled = plan(&[info(1, vec![parent]), info(2, vec![later_leader])], None).unwrap();
    assert_eq!(verdicts(&overruled), [(2, Verdict::Works)]);
}

#[test]
fn both_sides_of_an_open_merge_are_recovered_if_one_is() {
    let planned = |left: Option<&[u64]>, right: &[u64]| {
        let left = left.map(|voters| Replica {
            receives: Some(3),
            ..holding(2, voters, span("", Some("m"), 1))
        });
        let right = Replica {
            frozen_into: Some(2),
            ..holding(3, right, span("m", None, 1))
        };
        let found = plan(&[info(1, left.into_iter().chain([right]).collect())], None).unwrap();
        let thawed = found
            .items
            .iter()
            .filter(|item| item.survivor.as_ref().is_some_and(|it| it.thaws));
        thawed.map(|item| item.id).collect::<Vec<u64>>()
    };
    assert_eq!(planned(None, &[1]), [3]);
    assert_eq!(planned(Some(&[1]), &[1, 2, 3]), [2, 3]);
    assert_eq!(planned(Some(&[1, 2, 3]), &[1]), [2, 3]);
    assert!(
        planned(Some(&[1]), &[1]).is_empty(),
        "the running cluster ends this merge"
    );
}

#[test]
fn a_merged_range_serves_again_only_if_no_other_range_has_absorbed_it() {
    let infos = |left: Range, absorbed: &[u64]| {
        let mut meta = meta(&[1], &[(2, span("", None, 31))]);
        meta.generations.insert(3, None);
        let mut left = holding(2, &[1, 2, 3], left);
        left.absorbed.extend(absorbed);
        [info(
            1,
            vec![meta, left, holding(3, &[1, 2, 3], span("m", None, 30))],
        )]
    };
    let missed = infos(span("", Some("m"), 2), &[]);
    let revived = plan(&missed, None).unwrap();
    assert_eq!(
        verdicts(&revived),
        [(2, Verdict::Recovered), (3, Verdict::Recovered)]
    );
    assert_eq!(revived.new_meta.as_ref().unwrap().revived, BTreeSet::from([3]));
    assert_eq!(item(&revived, META).host.unwrap().replica + 1, revived.next_id);
    let dropped = super::plan(&missed, None, true).unwrap();
    assert_eq!(
        (item(&dropped, 3).verdict, &dropped.new_meta),
        (Verdict::MergedAway, &None)
    );
    assert_eq!(losses(&dropped)[1], ("m", Missing::Everything));
    assert_eq!(unused_copies(&dropped), [("m", 1, Obstacle::MergedAway)]);
    let complete = plan(&infos(span("", None, 31), &[3]), None).unwrap();
    assert_eq!(
        (item(&complete, 3).verdict, item(&complete, 3).is_deleted),
        (Verdict::Outdated, true)
    );
    let split_again = plan(&infos(span("", Some("m"), 32), &[3]), None).unwrap_err();
    assert!(split_again.message.contains("ranges 3 "), "{split_again}");
}

#[test]
fn a_new_meta_group_keeps_the_number_of_replicas() {
    let found = plan(
        &[info(1, vec![holding(2, &[1, 2, 3, 4, 5], span("", None, 1))])],
        None,
    )
    .unwrap();
    assert_eq!(found.new_meta.unwrap().settings.replicas, 5);
}

#[test]
fn a_second_plan_removes_the_replicas_that_a_half_applied_one_left() {
    let applied = holding(2, &[1], span("", None, 9));
    let applied = Replica {
        last: Place {
            term: TERMS + 1,
            index: 17,
        },
        ..applied
    };
    let missed = Replica {
        range: Some(span("", None, 1)),
        ..replica(2, 2, &[1, 2, 3, 4, 5], (1, 9))
    };
    let mut infos = vec![info(1, vec![applied]), info(2, vec![missed])];
    infos[0].notes.as_mut().unwrap().lost = BTreeSet::from([3, 4, 5]);
    let found = plan(&infos, Some(BTreeSet::new())).unwrap();
    assert_eq!(found.lost, BTreeSet::from([3, 4, 5]));
    assert_eq!(survivor(&found, 2).unwrap().ends, [End { node: 2, replica: 2 }]);
    infos.push(info(3, Vec::new()));
    assert_eq!(
        plan(&infos, None).unwrap_err().code,
        Code::Conflict,
        "node 3 was declared lost"
    );
}

#[test]
fn a_partial_plan_does_not_replace_a_range_that_a_node_without_a_file_may_serve() {
    for (id, start) in [(2, ""), (7, "m")] {
        let mut known = meta(&[1], &[(id, span(start, None, 5))]);
        let state = known.meta.as_mut().unwrap();
        state.nodes.insert(4);
        state.map[0].nodes.insert(9, 4);
        let infos = [info(1, vec![known, holding(2, &[1, 2, 3], span("", None, 1))])];
        let failure = plan(&infos, Some(BTreeSet::from([2, 3]))).unwrap_err();
        assert_eq!(failure.code, Code::Conflict);
        assert!(failure.message.contains("node 4"), "{failure}");
        let complete = plan(&infos, None).unwrap();
        assert_eq!(losses(&complete), [("", Missing::LaterWrites)]);
    }
}

#[test]
fn a_thawed_range_may_miss_the_writes_that_its_lost_neighbour_took() {
    let is_named = |left: Option<&[u64]>| {
        let left = left.map(|voters| holding(2, voters, span("", Some("m"), 1)));
        let right = Replica {
            frozen_into: Some(2),
            ..holding(3, &[1], span("m", None, 1))
        };
        let found = plan(&[info(1, left.into_iter().chain([right]).collect())], None).unwrap();
        found.losses.iter().any(|loss| loss.range == 3)
    };
    assert!(is_named(None));
    assert!(is_named(Some(&[1, 2, 3])));
    assert!(!is_named(Some(&[1, 2])), "node 2 alone could not commit a merge");
}

#[test]
fn writes_that_only_a_barred_replica_has_are_named_as_lost() {
    let may_miss = |index| {
        let barred = Replica {
            is_barred: true,
            ..replica(2, 1, &[1, 2, 3], (1, index))
        };
        let infos = [
            info(1, vec![barred]),
            info(2, vec![replica(2, 2, &[1, 2, 3], (1, 9))]),
        ];
        let found = plan(&infos, None).unwrap();
        found.losses.iter().any(|loss| loss.range == 2)
    };
    assert!(may_miss(10) && !may_miss(9));
}

/// Splits and merges ranges at random, keeps replicas and a map from random moments, and checks the plan.
#[test]
fn any_mix_of_outdated_replicas_gives_one_range_per_key_that_the_map_accepts() {
    for seed in 1..=500_u64 {
        let mut dice = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut roll = |sides: usize| {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (dice >> 33) as usize % sides
        };
        let mut ranges = vec![holding(2, &[1, 2, 3], span("", None, 1))];
        let mut kept = BTreeMap::new();
        let mut merged = BTreeSet::new();
        let mut known = meta(&[1], &[]);
        for id in 10..30 {
            let at = roll(ranges.len());
            let key = Key(vec![b'a' + roll(26) as u8]);
            let mut range = ranges[at].range.clone().unwrap();
            if roll(3) == 0 && at + 1 < ranges.len() {
                let right = ranges.remove(at + 1);
                let theirs = right.range.unwrap();
                range.span.end = theirs.span.end;
                range.generation = range.generation.max(theirs.generation) + 1;
                ranges[at]
                    .absorbed
                    .extend(right.absorbed.into_iter().chain([right.id]));
                merged.insert(right.id);
            } else if range.span.contains(&key) && range.span.start != key {
                range.generation += 1;
                let mut child = range.clone();
                child.span.start = key.clone();
                range.span.end = Some(key);
                ranges.insert(at + 1, holding(id, &[1, 2, 3], child));
            }
            ranges[at].range = Some(range);
            let copy = &ranges[roll(ranges.len())];
            kept.extend((roll(3) == 0).then(|| (copy.id, copy.clone())));
            if roll(4) == 0 {
                let map: Vec<_> = ranges
                    .iter()
                    .map(|it| (it.id, it.range.clone().unwrap()))
                    .collect();
                known = meta(&[1], &map);
                known.generations.extend(merged.iter().map(|id| (*id, None)));
            }
        }
        let map = known.meta.clone().unwrap().map;
        let infos = [info(1, kept.into_values().chain([known]).collect())];
        let found = super::plan(&infos, None, false)
            .or_else(|_| super::plan(&infos, None, true))
            .unwrap();
        assert_covers_all_keys(&found);
        for gap in found.gaps.iter().flatten() {
            let mut held = infos[0]
                .items
                .iter()
                .filter_map(|it| gap.intersect(&it.range.as_ref()?.span));
            let is_named = |span: Span| found.unused_copies.iter().any(|copy| copy.span == span);
            assert!(held.all(is_named), "seed {seed}");
        }
        for item in found.items.iter().filter(|item| item.served().is_some()) {
            let span = &item.served().unwrap().span;
            let mut overlapping = map.iter().filter(|mapped| mapped.range.span.overlaps(span));
            assert!(
                overlapping.all(|mapped| mapped.range.generation < generation(item)),
                "seed {seed}"
            );
        }
    }
}

/// Returns the first key, the node and the reason of each copy that the plan gives up.
fn unused_copies(plan: &Plan) -> Vec<(&str, u64, Obstacle)> {
    let copies = plan.unused_copies.iter();
    copies
        .map(|copy| {
            (
                str::from_utf8(&copy.span.start.0).unwrap(),
                copy.node,
                copy.reason,
            )
        })
        .collect()
}

#[test]
fn a_barred_or_removed_copy_is_named_if_it_is_the_last_or_the_newest() {
    for reason in [Obstacle::Barred, Obstacle::Removed] {
        let mut copy = holding(2, &[1, 2, 3, 4, 5], span("", None, 1));
        match reason {
            Obstacle::Barred => copy.is_barred = true,
            _ => drop(copy.members.nodes.remove(&1)),
        }
        let last = plan(&[info(1, vec![copy.clone()])], None).unwrap();
        assert_eq!(unused_copies(&last), [("", 1, reason)]);
        let text = explain::consequences(&last, &|key| hex::encode(key)).join("\n");
        assert!(
            !text.contains("no copy is left") && text.contains("range 2 on node 1"),
            "{text}"
        );
        for (index, named) in [(8, 1), (9, 0)] {
            let other = Replica {
                range: copy.range.clone(),
                ..replica(2, 2, &[1, 2, 3, 4, 5], (1, index))
            };
            let found = plan(&[info(1, vec![copy.clone()]), info(2, vec![other])], None).unwrap();
            assert_eq!(found.unused_copies.len(), named);
        }
    }
}

#[test]
fn an_outdated_replica_with_an_unapplied_split_is_used_or_named() {
    let planned = |index| {
        let mut old = holding(2, &[1, 3, 4], span("", Some("t"), 2));
        let members = old.members.clone();
        old.unborn = vec![Unborn {
            id: 7,
            range: span("t", None, 2),
            index,
            members,
        }];
        let newer = Replica {
            range: Some(span("", Some("m"), 6)),
            ..replica(2, 2, &[2], (2, 20))
        };
        plan(&[info(1, vec![old]), info(2, vec![newer])], None).unwrap()
    };
    let committed = planned(8);
    assert_eq!(
        losses(&committed),
        [("m", Missing::LaterWrites), ("t", Missing::LastWrites)]
    );
    assert_eq!(unused_copies(&committed), []);
    let open = planned(9);
    assert_eq!(losses(&open), [("m", Missing::Everything)]);
    assert_eq!(
        unused_copies(&open),
        [("m", 1, Obstacle::Unfinished), ("t", 1, Obstacle::Unfinished)]
    );
}

#[test]
fn a_partial_plan_without_a_current_map_warns_of_outdated_ranges() {
    let warnings = |meta_voters: Option<&[u64]>, lost: &[u64]| {
        let map = [(2, span("", None, 1))];
        let known = meta_voters.map(|voters| meta(voters, &map));
        let range = holding(2, &[1, 2, 3], map[0].1.clone());
        let mut infos = [info(1, known.into_iter().chain([range]).collect())];
        infos[0].notes.as_mut().unwrap().nodes = (1..=5).collect();
        let found = plan(&infos, Some(lost.iter().copied().collect())).unwrap();
        explain::warnings(&found, &|key| hex::encode(key)).join("\n")
    };
    for voters in [None, Some(&[1, 4, 5][..])] {
        assert!(warnings(voters, &[2, 3]).contains("outdated replica: 2."));
        assert_eq!(
            warnings(voters, &[2, 3, 4, 5]),
            "",
            "no other node can have the keys"
        );
    }
    assert_eq!(
        warnings(Some(&[1, 4]), &[2, 3]),
        "",
        "node 4 alone cannot change the map"
    );
}

#[test]
fn the_plan_does_not_claim_that_only_the_last_writes_are_missing() {
    let found = plan(&[info(1, vec![holding(2, &[1, 2, 3], span("", None, 1))])], None).unwrap();
    let text = explain::consequences(&found, &|key| hex::encode(key)).join("\n");
    assert!(
        !text.contains("last writes") && text.contains("was down or behind"),
        "{text}"
    );
    assert!(text.contains("If any node remains besides 1,"), "{text}");
    assert!(text.contains("can be half done"), "{text}");
}

#[test]
fn a_newer_log_that_lacks_a_committed_entry_is_passed_over() {
    let five = [1, 2, 3, 4, 5];
    let place = |term, index| Place { term, index };
    // Node 1 has committed entry 5 of term 1. The log of node 2 continues with `term` from entry `first` on.
    for (term, first, last, chosen) in [(2, 4, 4, 1), (2, 5, 9, 1), (2, 6, 9, 2), (TERMS, 5, 9, 2)] {
        let one = Replica {
            terms: vec![place(1, 1)],
            ..replica(2, 1, &five, (1, 6))
        };
        let two = Replica {
            terms: vec![place(1, 1), place(term, first)],
            commit: 3,
            applied: 3,
            ..replica(2, 2, &five, (term, last))
        };
        let plan = plan(&[info(1, vec![one]), info(2, vec![two])], None).unwrap();
        assert_eq!(survivor(&plan, 2).unwrap().node, chosen, "{term} {first}");
    }
}
