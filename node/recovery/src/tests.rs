//! Tests `collect`, `plan` and `apply` on the data directory of the only remaining node of three.

use crate::document::{FILE_BYTES_MAX, INFO, PLAN, parse, read, write};
use crate::plan::{Plan, Verdict};
use crate::span::Key;
use crate::store::open;
use crate::{Info, PreparedChanges, explain, info, planner, replay};
use bytes::Bytes;
use flotilla_config::exit::{Code, Failure};
use flotilla_kv::clock_repair::Repair;
use flotilla_kv::split::Totals;
use flotilla_kv::{self as kv, Condition, Lifetime, Slice};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_meta::encoding::Described;
use flotilla_meta::{Addresses, Command, Member};
use flotilla_range::merge::Merge;
use flotilla_range::split::{Part, Split};
use flotilla_server::cluster::cluster_file::{ClusterFile, Founding};
use flotilla_server::cluster::placement::Placement;
use multiraft::{
    Completion, CompletionSink, Entry, EntryId, GroupId, GroupWrite, HardState, Index, LogBatch, NodeId,
    Payload, RaftStorage, ReplicaEpoch, ReplicaId, Term, Timestamp, WriteId,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;
use store_redb::Options;
use store_redb::internal::{ClusterId, Files, Identity, Store};

struct DiscardingSink;

impl CompletionSink for DiscardingSink {
    fn complete(&self, _completion: Completion) {}
}

/// A temporary data directory for node 1, which also holds the plan file.
struct SurvivorDirectory(tempfile::TempDir);

impl SurvivorDirectory {
    fn new() -> SurvivorDirectory {
        let left = SurvivorDirectory(tempfile::tempdir().unwrap());
        let nodes = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
        let nodes: BTreeMap<NodeId, String> = nodes.collect();
        let placement = Placement::of_new_cluster(&nodes.keys().copied().collect(), &[]);
        left.submit(LogBatch {
            births: placement.births(NodeId(1)),
            ..LogBatch::default()
        });
        let notes = ClusterFile::open(left.0.path(), NodeId(1)).unwrap();
        notes
            .found(&Founding {
                nodes,
                placement,
                admin: None,
            })
            .unwrap();
        left.plan(|_| {});
        left
    }

    /// Opens the store and writes `batch`, as if the node had been running.
    fn submit(&self, batch: LogBatch) {
        let identity = Identity {
            cluster: ClusterId([7; 16]),
            node: NodeId(1),
        };
        let options = Options::new(1).with_ring(1 << 20);
        let opened = Store::open_files(&Files::in_directory(self.0.path()), identity, options).unwrap();
        opened.store.connect(vec![Arc::new(DiscardingSink)]);
        opened.store.storage(0).submit(batch);
        assert!(opened.store.commit_once());
    }

    fn info(&self) -> Info {
        Info::collect(&Files::in_directory(self.0.path())).unwrap()
    }

    fn plan(&self, change: impl FnOnce(&mut Plan)) {
        let info = self.info();
        let mut plan = planner::plan(&[info], None, false).unwrap();
        change(&mut plan);
        std::fs::write(self.0.path().join("plan"), write(PLAN, &plan)).unwrap();
    }

    fn apply(&self, yes: bool) -> Result<(), Code> {
        let directory = self.0.path();
        let run = || -> Result<(), Failure> {
            let plan = Plan::read(&directory.join("plan"))?;
            let prepared = PreparedChanges::new(&plan, directory, &Files::in_directory(directory), yes)?;
            if yes {
                prepared.write()?;
            }
            Ok(())
        };
        run().map_err(|failure| failure.code)
    }

    fn verdicts(&self) -> Vec<Verdict> {
        let info = self.info();
        let plan = planner::plan(&[info], None, false).unwrap();
        plan.items.iter().map(|item| item.verdict).collect()
    }
}

#[test]
fn nothing_is_changed_without_yes_and_nothing_twice_with_it() {
    let left = SurvivorDirectory::new();
    let records = || open(&Files::in_directory(left.0.path())).unwrap().last_record();
    let before = records();
    assert_eq!(left.apply(false), Ok(()));
    assert_eq!(
        (records(), left.verdicts()),
        (before, vec![Verdict::Recovered; 2])
    );
    for _ in 0..2 {
        assert_eq!(left.apply(true), Ok(()));
        assert_eq!(
            (records(), left.verdicts()),
            (before + 1, vec![Verdict::Works; 2])
        );
    }
    let notes = ClusterFile::open(left.0.path(), NodeId(1)).unwrap();
    assert_eq!(notes.lost(), BTreeSet::from([2, 3]));
    let meta = left.info().items.remove(0);
    assert_eq!(notes.meta().unwrap().generation, meta.range.unwrap().generation);
}

#[test]
fn a_plan_is_rejected_for_another_cluster_disk_or_log() {
    let left = SurvivorDirectory::new();
    left.plan(|plan| plan.cluster = ClusterId([8; 16]).to_string());
    assert_eq!(left.apply(true), Err(Code::Conflict), "another cluster");
    left.plan(|plan| plan.nodes[0].file = hex::encode([0; 16]));
    assert_eq!(left.apply(true), Err(Code::Conflict), "another disk");
    left.plan(|_| {});
    left.submit(LogBatch {
        writes: vec![GroupWrite {
            group: GroupId(2),
            replica: ReplicaId(1),
            epoch: ReplicaEpoch(1),
            write: WriteId(1),
            hard_state: Some(HardState {
                term: Term(5),
                vote: None,
            }),
            entries: Vec::new().into(),
            commit: Index(0),
        }],
        ..LogBatch::default()
    });
    assert_eq!(left.apply(true), Err(Code::Conflict), "it ran since");
    assert_eq!(left.verdicts(), [Verdict::Recovered; 2]);
}

#[test]
fn plans_round_trip_and_files_of_another_kind_are_rejected() {
    let left = SurvivorDirectory::new();
    let path = left.0.path().join("plan");
    let plan: Plan = read(PLAN, &path).unwrap();
    assert_eq!(plan.lost, BTreeSet::from([2, 3]));
    let failure = read::<Info>(INFO, &path).unwrap_err();
    assert!(
        failure.code == Code::Usage && failure.message.contains("RecoveryPlan"),
        "{failure}"
    );
    let text = explain::consequences(&plan, &|key| hex::encode(key)).join("\n");
    assert!(text.contains("Nodes 2, 3 must never be started again"), "{text}");
    let bytes = Key(b"\x00\xff".to_vec());
    assert_eq!(Key::try_from(Value::from(bytes.clone())), Ok(bytes));
}

impl SurvivorDirectory {
    /// Appends `commands` to the log of `group`, and returns the replica as `collect` then reports it.
    fn after(&self, group: GroupId, commands: Vec<Bytes>) -> info::Replica {
        let of = |info: Info| info.items.into_iter().find(|item| item.id == group.0).unwrap();
        let before = of(self.info());
        let entries = (before.last.index + 1..)
            .zip(commands)
            .map(|(index, command)| Entry {
                id: EntryId::new(5, index),
                payload: Payload::Command(Timestamp(1), command),
            });
        let write = GroupWrite {
            group,
            replica: ReplicaId(before.replica),
            epoch: ReplicaEpoch(1),
            write: WriteId(1),
            hard_state: Some(HardState {
                term: Term(5),
                vote: None,
            }),
            entries: entries.collect::<Vec<_>>().into(),
            commit: Index(before.commit),
        };
        self.submit(LogBatch {
            writes: vec![write],
            ..LogBatch::default()
        });
        of(self.info())
    }
}

fn described(group: u64, start: &'static [u8], end: Option<&'static [u8]>) -> Described {
    Described(RangeDescriptor {
        group: GroupId(group),
        start: Bytes::from_static(start),
        end: end.map(Bytes::from_static),
        generation: 2,
        replicas: BTreeMap::from([(ReplicaId(1), NodeId(1))]),
    })
}

#[test]
fn a_merge_counts_only_if_the_log_takes_it() {
    let left = SurvivorDirectory::new();
    let group = GroupId(2);
    let begin = |frozen, attempt| Merge::Begin {
        right: described(90, b"m", None),
        frozen,
        attempt,
        totals: Totals::of(&BTreeMap::<Bytes, Bytes>::new()),
    };
    let absorb = |attempt| Merge::Absorb { attempt, parts: 0 }.encode();
    let start = Slice(b"m");
    let generation = 1;
    let parts = vec![Part { start, group: 90 }];
    let decline = Merge::Decline { right: 90, frozen: 1 };
    let split = Split { generation, parts };
    let refused = vec![split.encode(), begin(1, 7).encode(), decline.encode(), absorb(7)];
    let found = left.after(group, refused);
    assert_eq!(
        (found.range.unwrap().span.end, found.absorbs),
        (Some(Key(b"m".to_vec())), vec![])
    );
    let found = left.after(group, vec![begin(2, 8).encode(), absorb(7), absorb(8)]);
    assert_eq!((found.range.unwrap().span.end, found.absorbs.len()), (None, 1));
    assert_eq!(
        (found.absorbs[0].index, found.absorbs[0].id),
        (found.last.index, 90)
    );
}

#[test]
fn collect_reports_the_range_map_of_the_meta_group() {
    let (quic, http, resp) = Default::default();
    let member = Member {
        node: NodeId(1),
        addresses: Addresses { quic, http, resp },
        version: String::new(),
        labels: BTreeMap::new(),
    };
    let ranges = vec![
        described(1, b"", Some(b"")),
        described(2, b"", Some(b"m")),
        described(3, b"m", None),
    ];
    let nodes = vec![member];
    let group = GroupId(3);
    let into = GroupId(2);
    let commands = [
        Command::Bootstrap { nodes, ranges },
        Command::Merged { group, into },
    ];
    let found = SurvivorDirectory::new().after(GroupId::META, commands.iter().map(Command::encode).collect());
    assert_eq!(found.generations, BTreeMap::from([(2, Some(2)), (3, None)]));
    let map = found.meta.unwrap().map;
    assert_eq!(
        (map.len(), &map[0].range.span.end),
        (1, &Some(Key(b"m".to_vec())))
    );
}

#[test]
fn an_unapplied_split_and_an_open_merge_are_finished_by_one_recovery() {
    let left = SurvivorDirectory::new();
    let group = GroupId(2);
    let start = Slice(b"m");
    let generation = 1;
    let parts = vec![Part { start, group: 90 }];
    let begin = Merge::Begin {
        right: described(90, b"m", None),
        frozen: 4,
        attempt: 7,
        totals: Totals::of(&BTreeMap::<Bytes, Bytes>::new()),
    };
    let found = left.after(group, vec![Split { generation, parts }.encode(), begin.encode()]);
    assert_eq!((found.receives, found.unborn.len()), (Some(90), 1));
    left.plan(|_| {});
    for _ in 0..2 {
        assert_eq!(left.apply(true), Ok(()));
        assert_eq!(left.verdicts(), [Verdict::Works; 3]);
    }
    assert!(
        left.info()
            .items
            .iter()
            .all(|item| item.receives.is_none() && item.unborn.is_empty())
    );
}

#[test]
fn a_frozen_range_thaws_and_its_generation_rises() {
    let left = SurvivorDirectory::new();
    let group = GroupId(2);
    let generation = 1;
    let into = 77;
    let found = left.after(group, vec![Merge::Freeze { generation, into }.encode()]);
    assert_eq!(found.frozen_into, Some(into));
    left.plan(|_| {});
    assert_eq!(left.apply(true), Ok(()));
    let found = left.info().items.remove(1);
    assert!(found.frozen_into.is_none() && found.range.unwrap().generation > 8);
}

#[test]
fn an_apply_that_was_interrupted_after_cluster_json_is_repeated() {
    let left = SurvivorDirectory::new();
    let notes = ClusterFile::open(left.0.path(), NodeId(1)).unwrap();
    notes.declare_lost(&BTreeSet::from([2, 3])).unwrap();
    assert_eq!(left.apply(true), Ok(()));
    assert_eq!(left.verdicts(), [Verdict::Works; 2]);
}

#[test]
fn the_recovered_meta_group_skips_all_ids_of_the_plan() {
    let left = SurvivorDirectory::new();
    let node = NodeId(1);
    let nodes = vec![Member::expected(node, "")];
    let ranges = vec![described(1, b"", Some(b""))];
    left.after(GroupId::META, vec![Command::Bootstrap { nodes, ranges }.encode()]);
    let mut used = 0;
    left.plan(|plan| used = plan.next_id);
    assert_eq!(left.apply(true), Ok(()));
    assert!(used > 1 << 20 && left.info().items.remove(0).meta.unwrap().next_id >= used);
}

#[test]
fn a_file_of_0_1_1_is_rejected_but_its_plan_is_applied() {
    let info = r#"{"kind":"RecoveryInfo","cluster":"07","node":1,"file":"01","lastRecord":9,"tombstones":{},"items":[{"id":2,"replica":1,"term":1,
        "last":{"term":1,"index":3},"commit":3,"applied":0,"hasState":true,"isBarred":false,"absorbs":[],"generations":{},
        "members":{"voters":[1,2,3],"outgoing":[],"learners":[],"nodes":{"1":1,"2":2,"3":3}},
        "range":{"start":{"utf8":""},"end":{"utf8":"m"},"generation":2},
        "unborn":[{"id":9,"range":{"start":{"utf8":"m"},"end":{"utf8":"t"},"generation":2}}]}]}"#;
    let why = parse::<Info>(INFO, info.as_bytes()).unwrap_err();
    assert!(why.contains("run `collect` again"), "{why}");
    let left = SurvivorDirectory::new();
    let info = left.info();
    let plan = json!({
        "kind": PLAN, "cluster": info.cluster, "lost": [2, 3], "gaps": [],
        "nodes": [{"node": 1, "file": info.file, "lastRecord": info.last_record}],
        "items": [{"id": 2, "range": null, "verdict": "recovered", "unborn": [], "survivor": {
            "node": 1, "replica": 1, "last": {"term": 0, "index": 0}, "cut": null, "behind": 0, "commit": 0,
            "mayMissWrites": true, "term": 1 << 20, "ends": []}}],
    });
    std::fs::write(left.0.path().join("plan"), plan.to_string()).unwrap();
    assert_eq!(left.apply(true), Ok(()));
    assert_eq!(left.verdicts(), [Verdict::Recovered, Verdict::Works]);
}

#[test]
fn a_split_is_rejected_until_a_clock_repair_has_finished() {
    let left = SurvivorDirectory::new();
    let group = GroupId(2);
    let set = |number| {
        let key = format!("{number:05}");
        let condition = Condition::Always;
        let lifetime = Lifetime::After(60_000);
        kv::StringCommand::Set {
            key: Slice(key.as_bytes()),
            value: Slice(b""),
            condition,
            lifetime,
            get: false,
        }
        .encode()
    };
    let parts = vec![Part {
        start: Slice(b"m"),
        group: 90,
    }];
    let split = Split { generation: 1, parts }.encode();
    let repair = Repair {
        shift_ms: 9,
        time: 10,
    }
    .encode();
    // The repair of 2,100 keys takes two steps.
    let found = left.after(group, (0..2100).map(set).chain([repair, split.clone()]).collect());
    assert_eq!(found.unborn, []);
    assert_eq!(
        left.after(group, vec![replay::repair_step(), split]).unborn.len(),
        1
    );
}

#[test]
fn an_edited_plan_is_rejected_before_anything_is_written() {
    let left = SurvivorDirectory::new();
    let usage = Code::Usage;
    let conflict = Code::Conflict;
    left.after(GroupId(2), vec![replay::repair_step()]);
    left.plan(|_| {});
    let path = left.0.path().join("plan");
    let plan: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    for (field, value, code) in [
        ("/nextId", json!(u64::MAX), usage),
        ("/nextId", json!(1_u64 << 50), conflict),
        ("/lost", json!([1]), usage),
        ("/items/1/id", json!(1), usage),
        ("/items/1/isDeleted", json!(true), usage),
        ("/items/1/range/end", json!({"utf8": ""}), usage),
        ("/items/0/range/generation", json!(u64::MAX), usage),
        ("/items/1/survivor/behind", json!(1_u64 << 40), usage),
        ("/items/1/survivor/node", json!(9), usage),
        (
            "/items/1/survivor/ends",
            json!([{"node": 2, "replica": u64::MAX}]),
            usage,
        ),
        ("/items/1/survivor/cut", json!(0), conflict),
        ("/items/1/survivor/cut", json!(99), conflict),
        ("/items/1/survivor/term", json!(4), conflict),
    ] {
        let mut edited = plan.clone();
        *edited.pointer_mut(field).unwrap() = value;
        std::fs::write(&path, edited.to_string()).unwrap();
        assert_eq!(left.apply(true), Err(code), "{field}");
    }
    assert_eq!(left.verdicts(), [Verdict::Recovered; 2]);
    assert!(left.info().notes.unwrap().lost.is_empty());
}

#[test]
fn an_edited_or_oversized_file_of_a_node_is_rejected() {
    let left = SurvivorDirectory::new();
    let info: Value = serde_json::from_str(&write(INFO, &left.info())).unwrap();
    for (field, value, said) in [
        ("/items/1/term", json!(u64::MAX), "range 2: the term"),
        ("/items/1/last/term", json!(u64::MAX), "range 2: the term"),
        (
            "/items/1/range/generation",
            json!(u64::MAX),
            "range 2: the generation",
        ),
        ("/items/1/range", Value::Null, "no keys"),
        ("/items/1/id", json!(1), "range 1 is listed twice"),
        ("/notes/metaGeneration", json!(u64::MAX), "the generation"),
    ] {
        let mut edited = info.clone();
        *edited.pointer_mut(field).unwrap() = value;
        let why = parse::<Info>(INFO, edited.to_string().as_bytes()).unwrap_err();
        assert!(why.contains(said), "{field}: {why}");
    }
    let path = left.0.path().join("large");
    File::create(&path).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
    let failure = read::<Info>(INFO, &path).unwrap_err();
    assert!(failure.message.contains("larger than 256 MiB"), "{failure}");
}
