//! Tests the entries that a plan adds to a node's log, and that a second run recognises them.

use super::*;
use crate::plan::{End, Verdict};
use crate::span::Span;
use flotilla_kv::StringCommand;
use flotilla_kv::clock_repair::Repair;
use flotilla_kv::txn::protocol::{Attempt, Commit, Lock, Message, Resolve};

const GROUP: GroupId = GroupId(7);

fn range(start: &str, end: Option<&str>, generation: u64) -> Range {
    let key = |key: &str| Key(key.as_bytes().to_vec());
    let start = key(start);
    let end = end.map(key);
    let span = Span { start, end };
    Range { span, generation }
}

/// Returns a replica of a range with all keys and three voters. The last of its four entries is not committed.
fn found(replica: u64) -> RestoredGroup {
    let entry = |index| Entry {
        id: EntryId::new(3, index),
        payload: Payload::Noop(Timestamp(1)),
    };
    let membership = Membership::of_voters((1..=3).map(|id| (ReplicaId(id), NodeId(id))));
    RestoredGroup {
        group: GROUP,
        replica: ReplicaId(replica),
        descriptor: descriptor(GROUP.0, &range("", None, 1), &membership).encode(),
        restored: Restored {
            membership,
            entries: (1..=4).map(entry).collect(),
            commit: Index(3),
            ..Restored::default()
        },
        after: None,
    }
}

/// Returns a plan in which the range continues on node 1, and not on node 2.
fn plan() -> Plan {
    let survivor = Survivor {
        node: 1,
        replica: 1,
        term: TERMS,
        ends: vec![End { node: 2, replica: 2 }],
        ..Survivor::default()
    };
    Plan {
        items: vec![Item {
            survivor: Some(survivor),
            ..Item::new(GROUP.0, None, Verdict::Recovered)
        }],
        ..Plan::default()
    }
}

/// Returns the replica `found` as a node would restore it after `batch` has been written to its log.
fn after(mut found: RestoredGroup, batch: &LogBatch) -> RestoredGroup {
    let write = batch
        .writes
        .iter()
        .find(|write| write.group == found.group)
        .unwrap();
    let restored = &mut found.restored;
    let first = write.entries.first().unwrap().id.index;
    restored.entries.retain(|entry| entry.id.index < first);
    restored.entries.extend(write.entries.iter().cloned());
    restored.commit = restored.commit.max(write.commit);
    found
}

fn changed(
    plan: &Plan,
    node: u64,
    groups: &[RestoredGroup],
    known: &[Tombstone],
) -> Result<Changes, Failure> {
    let stored = StoreContents {
        node: NodeId(node),
        groups,
        tombstones: known.iter().map(|known| (known.group, known.lowest)).collect(),
        merge_rows: &|_| Ok(MergeRows::new()),
    };
    changes(plan, &stored, &[])
}

#[test]
fn the_survivor_keeps_its_whole_log_and_is_the_only_voter() {
    let Changes { list, batch } = changed(&plan(), 1, &[found(1)], &[]).unwrap();
    assert_eq!(
        (list[0].effect, list[0].is_done),
        (Effect::Leads { commits: 1 }, false)
    );
    let write = &batch.writes[0];
    assert_eq!(write.entries.first().unwrap().id, EntryId::new(TERMS, 5));
    assert_eq!(write.commit, Index(3), "it commits the rest once it is elected");
    let after = after(found(1), &batch);
    assert_eq!(in_force(&after.restored), &alone(1, 1));
    let again = changed(&plan(), 1, &[after], &[]).unwrap();
    assert!(again.list[0].is_done && again.batch.is_empty());
}

#[test]
fn another_replica_drops_its_uncommitted_entries_and_is_removed() {
    let Changes { list, batch } = changed(&plan(), 2, &[found(2)], &[]).unwrap();
    let survivor = Some(NodeId(1));
    assert_eq!(list[0].effect, Effect::Ends { survivor });
    let after = after(found(2), &batch);
    assert_eq!(
        (last(&after.restored), after.restored.commit),
        (EntryId::new(TERMS, 4), Index(4))
    );
    assert!(!in_force(&after.restored).nodes.contains_key(&ReplicaId(2)));
    assert!(changed(&plan(), 2, &[after], &[]).unwrap().list[0].is_done);
}

#[test]
fn a_replica_without_state_gets_a_tombstone() {
    let mut stateless = found(2);
    stateless.descriptor = Bytes::new();
    for groups in [&[][..], &[stateless]] {
        let tombstones = changed(&plan(), 2, groups, &[]).unwrap().batch.tombstones;
        let group = GROUP;
        let lowest = ReplicaId(3);
        assert_eq!(tombstones, [Tombstone { group, lowest }]);
        assert!(changed(&plan(), 2, groups, &tombstones).unwrap().list[0].is_done);
    }
}

#[test]
fn a_node_that_lacks_the_survivor_is_refused() {
    for groups in [&[][..], &[found(9)]] {
        assert_eq!(changed(&plan(), 1, groups, &[]).unwrap_err().code, Code::Conflict);
    }
}

#[test]
fn a_cut_log_continues_at_the_cut_and_makes_up_for_generations() {
    let mut plan = plan();
    let survivor = plan.items[0].survivor.as_mut().unwrap();
    survivor.cut = Some(4);
    survivor.behind = 30;
    let Changes { list, batch } = changed(&plan, 1, &[found(1)], &[]).unwrap();
    assert_eq!(list[0].effect, Effect::Leads { commits: 0 });
    let after = after(found(1), &batch);
    assert_eq!(after.restored.entries[3].id, EntryId::new(TERMS, 4));
    // One entry invalidates the cursors of feeds, and each of the others raises the generation.
    assert_eq!(last(&after.restored).index, Index(3 + 1 + 30 + GENERATIONS));
    assert!(changed(&plan, 1, &[after], &[]).unwrap().list[0].is_done);
}

#[test]
fn a_removed_replica_first_splits_off_more_ranges_than_one_entry_holds() {
    let mut plan = plan();
    let count = PARTS_MAX as u64;
    plan.items.extend((0..count).map(|number| {
        let id = 1000 + 4 * number;
        let source = Some(GROUP.0);
        let range = range(&format!("{number:03}a"), Some(&format!("{number:03}b")), 20);
        let node = 2;
        let replica = id + 1;
        let term = TERMS;
        Item {
            host: Some(Host {
                node,
                replica,
                term,
                source,
            }),
            ..Item::new(id, Some(range), Verdict::Created)
        }
    }));
    let batch = changed(&plan, 2, &[found(2)], &[]).unwrap().batch;
    assert_eq!(
        (batch.births.len(), batch.tombstones.len()),
        (PARTS_MAX, PARTS_MAX)
    );
    for (birth, item) in batch.births.iter().zip(&plan.items[1..]) {
        let born = Range::of(&RangeDescriptor::decode(&birth.descriptor).unwrap());
        let write = batch
            .writes
            .iter()
            .find(|write| write.group == birth.group)
            .unwrap();
        assert_eq!(born.span, item.range.as_ref().unwrap().span);
        assert_eq!(born.generation + write.entries.len() as u64, 20);
    }
    let after = after(found(2), &batch);
    assert_eq!(in_force(&after.restored), &alone(1, 1));
    assert_eq!(after.restored.commit, last(&after.restored).index);
}

#[test]
fn a_deleted_range_stays_until_the_start_if_a_child_needs_its_replay() {
    let mut plan = plan();
    plan.items[0].survivor = None;
    plan.items[0].is_deleted = true;
    let child = RestoredGroup {
        group: GroupId(9),
        after: Some(GROUP),
        ..found(2)
    };
    assert_eq!(
        changed(&plan, 2, &[found(2)], &[])
            .unwrap()
            .batch
            .tombstones
            .len(),
        1
    );
    let batch = changed(&plan, 2, &[found(2), child], &[]).unwrap().batch;
    assert!(batch.tombstones.is_empty());
    assert!(
        !in_force(&after(found(2), &batch).restored)
            .nodes
            .contains_key(&ReplicaId(2))
    );
}

/// Returns a replica whose log has a put, and then the given entries of a transaction on the key `k`. The put
/// takes version 1, so the intent gets the number 2.
fn with_transaction(steps: &[&str]) -> RestoredGroup {
    let key = Slice(b"k");
    let value = Slice(b"");
    let attempt = Attempt {
        node: 1,
        incarnation: 1,
        number: 1,
    };
    let resolve = Resolve {
        attempt,
        key,
        number: Some(2),
        changes: Vec::new(),
    };
    let encode = |step: &&str| match *step {
        "put" => StringCommand::Put { key, value }.encode(),
        "lock" => Message::Lock(Lock {
            attempt,
            home: key,
            keys: vec![(key, false)],
            as_home: None,
            grows: false,
            values_max: 0,
            waits: false,
            age_us: 0,
            is_install: false,
            extent: (key, key),
        })
        .encode(),
        "commit" => Message::Commit(Commit {
            home: resolve.clone(),
            others: Vec::new(),
            kept: None,
        })
        .encode(),
        "forget" => Message::Forget { attempt, home: key }.encode(),
        "freeze" => Merge::Freeze {
            generation: 1,
            into: 2,
        }
        .encode(),
        "repair" => Repair {
            shift_ms: 9,
            time: 10,
        }
        .encode(),
        "split" => Split {
            generation: 1,
            parts: vec![Part {
                start: Slice(b"m"),
                group: 90,
            }],
        }
        .encode(),
        other => panic!("unknown step {other}"),
    };
    let entry = |(command, index)| Entry {
        id: EntryId::new(3, index),
        payload: Payload::Command(Timestamp(1), command),
    };
    let mut found = found(1);
    found.restored.entries = ["put"]
        .iter()
        .chain(steps)
        .map(encode)
        .zip(1..)
        .map(entry)
        .collect();
    found.restored.commit = Index(1);
    found
}

fn replayed(found: &RestoredGroup) -> Replay {
    Replay::of(found, MergeRows::new(), Index(u64::MAX)).unwrap()
}

#[test]
fn the_replay_rejects_splits_freezes_and_repairs_until_a_transaction_has_ended() {
    let effects = |before: &[&str]| {
        let after = |step| replayed(&with_transaction(&[before, &[step]].concat()));
        [
            !after("split").children.is_empty(),
            after("freeze").frozen().is_some(),
            flotilla_kv::clock(&after("repair").rows) == Timestamp(10),
        ]
    };
    assert_eq!(effects(&["lock"]), [false; 3]);
    assert_eq!(effects(&["lock", "commit"]), [false; 3]);
    assert_eq!(effects(&["lock", "commit", "forget"]), [true; 3]);
}

#[test]
fn intents_and_records_are_deleted_only_if_the_range_is_trimmed() {
    for steps in [&["lock"][..], &["lock", "commit"]] {
        let recovered = |plan: &Plan| {
            let batch = changed(plan, 1, &[with_transaction(steps)], &[]).unwrap().batch;
            let replay = replayed(&after(with_transaction(steps), &batch));
            (replay.range.end.clone(), replay.releases().len())
        };
        let mut plan = plan();
        assert_eq!(recovered(&plan), (None, 1));
        plan.items[0].range = Some(range("", Some("c"), 1));
        plan.items[0].trim_id = Some(500);
        assert_eq!(recovered(&plan), (Some("c".into()), 0));
    }
}
