//! What is written into a node's log, and that it is recognised.

use super::super::info::Place;
use super::super::plan::{End, Verdict};
use super::*;
use bytes::Bytes;
use multiraft::Restored;

const TERM: u64 = 1 << 20;

/// Three voters; the last of four entries is not committed.
fn found(group: GroupId, replica: u64) -> RestoredGroup {
    let entry = |index| Entry {
        id: EntryId::new(3, index),
        payload: Payload::Noop(Stamp(1)),
    };
    RestoredGroup {
        group,
        replica: ReplicaId(replica),
        restored: Restored {
            membership: Membership::of_voters((1..=3).map(|id| (ReplicaId(id), NodeId(id)))),
            entries: (1..=4).map(entry).collect(),
            commit: Index(3),
            ..Restored::default()
        },
        descriptor: Bytes::from_static(b"a range"),
        after: None,
    }
}

/// Node 1 goes on with it, and node 2 does not.
fn plan(group: GroupId) -> Plan {
    let survivor = Survivor {
        node: 1,
        replica: 1,
        last: Place { term: 3, index: 4 },
        cut: None,
        behind: 0,
        commit: 3,
        may_miss_writes: true,
        term: TERM,
        ends: vec![End { node: 2, replica: 2 }],
    };
    Plan {
        cluster: String::new(),
        lost: BTreeSet::from([3]),
        nodes: Vec::new(),
        gaps: None,
        items: vec![Item {
            id: group.0,
            range: None,
            verdict: Verdict::Recovered,
            survivor: Some(survivor),
            unborn: Vec::new(),
        }],
    }
}

/// The log after a start found this write.
fn after(mut found: RestoredGroup, batch: &LogBatch) -> RestoredGroup {
    let write = &batch.writes[0];
    let restored = &mut found.restored;
    let first = write.entries.first().unwrap().id.index;
    restored.entries.retain(|entry| entry.id.index < first);
    restored.entries.extend(write.entries.iter().cloned());
    restored.commit = restored.commit.max(write.commit);
    found
}

fn changed(group: GroupId, node: u64, groups: &[RestoredGroup]) -> Vec<Change> {
    changes(&plan(group), NodeId(node), groups, &BTreeMap::new()).unwrap()
}

#[test]
fn the_replica_that_goes_on_keeps_its_whole_log_and_is_alone() {
    let group = GroupId(7);
    let before = found(group, 1);
    let todo = changed(group, 1, std::slice::from_ref(&before));
    assert_eq!(
        (todo[0].effect, todo[0].is_done),
        (Effect::Leads { commits: 1 }, false)
    );
    let batch = batch(todo);
    let write = &batch.writes[0];
    assert_eq!(write.entries.first().unwrap().id, EntryId::new(TERM, 5));
    assert_eq!(write.commit, Index(3), "who is elected commits the rest");
    let after = after(before, &batch);
    assert_eq!(
        in_force(&after.restored),
        &alone(plan(group).items[0].survivor.as_ref().unwrap())
    );
    let again = changed(group, 1, &[after]);
    assert!(again[0].is_done);
    assert!(super::batch(again).is_empty());
}

#[test]
fn the_meta_group_gives_no_id_twice_after_it_forgot_some() {
    let batch = batch(changed(GroupId::META, 1, &[found(GroupId::META, 1)]));
    let Payload::Command(_, command) = &batch.writes[0].entries.first().unwrap().payload else {
        panic!("{batch:?}")
    };
    let node = NodeId(1);
    let count = GRANT_IDS_MAX;
    assert_eq!(Command::decode(command), Ok(Command::Grant { node, count }));
}

#[test]
fn the_meta_group_is_told_which_nodes_do_not_come_back() {
    let told = |group| {
        let mut todo = changed(group, 1, &[found(group, 1)]);
        take_out(&mut todo, &BTreeSet::from([3]));
        let entries = batch(todo).writes.remove(0).entries;
        let Payload::Command(_, command) = &entries.last().unwrap().payload else {
            return None;
        };
        Command::decode(command).ok()
    };
    let order = told(GroupId::META);
    assert!(
        matches!(
            order,
            Some(Command::SetNode {
                node: NodeId(3),
                state: NodeState::Leaving,
                ..
            })
        ),
        "{order:?}"
    );
    assert_eq!(told(GroupId(7)), None);
}

#[test]
fn a_replica_that_ends_forgets_what_was_not_committed_and_knows_that_it_left() {
    let group = GroupId(7);
    let before = found(group, 2);
    let todo = changed(group, 2, std::slice::from_ref(&before));
    assert_eq!(todo[0].effect, Effect::Ends { survivor: NodeId(1) });
    let after = after(before, &batch(todo));
    assert_eq!(
        (last(&after.restored), after.restored.commit),
        (EntryId::new(TERM, 4), Index(4))
    );
    assert!(!in_force(&after.restored).nodes.contains_key(&ReplicaId(2)));
    assert!(changed(group, 2, &[after])[0].is_done);
}

#[test]
fn a_replica_that_is_not_here_yet_never_comes() {
    let group = GroupId(7);
    let mut stateless = found(group, 2);
    stateless.descriptor = Bytes::new();
    for groups in [&[][..], &[stateless]] {
        let batch = batch(changed(group, 2, groups));
        let lowest = ReplicaId(3);
        assert_eq!(batch.tombstones, [Tombstone { group, lowest }]);
        let known = BTreeMap::from([(group, lowest)]);
        let again = changes(&plan(group), NodeId(2), groups, &known).unwrap();
        assert!(again[0].is_done);
    }
}

#[test]
fn a_node_that_lacks_the_replica_that_was_to_go_on_is_refused() {
    for groups in [&[][..], &[found(GroupId(7), 9)]] {
        let failure = changes(&plan(GroupId(7)), NodeId(1), groups, &BTreeMap::new()).unwrap_err();
        assert_eq!(failure.code, Code::Conflict);
    }
}

#[test]
fn a_log_that_is_cut_goes_on_there_and_makes_up_for_generations() {
    let (group, none) = (GroupId(7), BTreeMap::new());
    let mut plan = plan(group);
    let survivor = plan.items[0].survivor.as_mut().unwrap();
    (survivor.cut, survivor.behind) = (Some(4), 30);
    let todo = changes(&plan, NodeId(1), &[found(group, 1)], &none).unwrap();
    assert_eq!(todo[0].effect, Effect::Leads { commits: 0 });
    let after = after(found(group, 1), &batch(todo));
    assert_eq!(after.restored.entries[3].id, EntryId::new(TERM, 4));
    assert_eq!(last(&after.restored).index, Index(3 + 30 + GENERATIONS));
    assert!(changes(&plan, NodeId(1), &[after], &none).unwrap()[0].is_done);
}
