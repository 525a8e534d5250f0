//! Fuzz targets for the files of a recovery, also used by the tests that replay the fuzzers' corpus.

use crate::change::{StoreContents, changes, meta_descriptor};
use crate::document::{INFO, PLAN, checked_plan, parse, write};
use crate::explain::consequences;
use crate::info::Info;
use crate::plan::Plan;
use crate::replay::MergeRows;
use bytes::Bytes;
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::{
    Entry, EntryId, GroupId, Index, Membership, NodeId, Payload, ReplicaId, Restored, RestoredGroup,
    Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

/// Decodes outputs of `collect`, separated by zero bytes, and makes plans from them. Returns `true` if all were valid.
pub fn info(data: &[u8]) -> bool {
    let infos = data.split(|byte| *byte == 0).map(|text| parse(INFO, text));
    let Ok(infos) = infos.collect::<Result<Vec<Info>, String>>() else {
        return false;
    };
    for (lost, drop_merged) in [(None, false), (None, true), (Some(BTreeSet::from([3, 4])), false)] {
        if let Ok(plan) = checked_plan(&infos, lost, drop_merged) {
            consequences(&plan, &|key| hex::encode(key));
            assert_eq!(
                parse(PLAN, write(PLAN, &plan).as_bytes()),
                Ok(plan),
                "`apply` reads every plan"
            );
        }
    }
    true
}

/// Returns seed inputs: the files of two nodes, with a range map, an unapplied split, a merge and a
/// quarantined replica.
pub fn info_seeds() -> Vec<Vec<u8>> {
    vec![
        [FIRST_INFO, SECOND_INFO].join("\0").into_bytes(),
        SECOND_INFO.into(),
    ]
}

/// Decodes a plan, and computes its changes on two nodes. Returns `true` if the bytes were valid.
pub fn plan(data: &[u8]) -> bool {
    let Ok(plan) = parse::<Plan>(PLAN, data) else {
        return false;
    };
    consequences(&plan, &|key| hex::encode(key));
    meta_descriptor(&plan);
    for node in [1, 2] {
        let stored = StoreContents {
            node: NodeId(node),
            groups: &[replica_on(node)],
            tombstones: BTreeMap::new(),
            merge_rows: &|_| Ok(MergeRows::new()),
        };
        if let Ok(changes) = changes(&plan, &stored, &[]) {
            for write in &changes.batch.writes {
                assert!(
                    write
                        .entries
                        .last()
                        .is_none_or(|last| write.commit <= last.id.index)
                );
            }
        }
    }
    true
}

/// Returns a plan that trims, creates and deletes ranges.
pub fn plan_seeds() -> Vec<Vec<u8>> {
    vec![PLAN_SEED.into()]
}

/// Returns a replica of range 2 with all keys. The last of its four entries is not committed.
fn replica_on(node: u64) -> RestoredGroup {
    let membership = Membership::of_voters((1..=3).map(|id| (ReplicaId(id), NodeId(id))));
    let entry = |index| Entry {
        id: EntryId::new(1, index),
        payload: Payload::Noop(Timestamp(1)),
    };
    let range = RangeDescriptor {
        group: GroupId(2),
        start: Bytes::new(),
        end: None,
        generation: 1,
        replicas: membership.nodes.clone(),
    };
    RestoredGroup {
        group: range.group,
        replica: ReplicaId(node),
        descriptor: range.encode(),
        restored: Restored {
            membership,
            entries: (1..=4).map(entry).collect(),
            commit: Index(3),
            ..Restored::default()
        },
        after: None,
    }
}

const FIRST_INFO: &str = r#"{"kind":"RecoveryInfo","cluster":"07","node":1,"file":"01","lastRecord":9,"tombstones":{"8":3},
"notes":{"nodes":[1,2,3,4,5],"left":[],"lost":[],"metaGeneration":1},"items":[
{"id":1,"replica":1,"term":1,"last":{"term":1,"index":3},"commit":3,"applied":0,"hasState":true,"isBarred":false,"unborn":[],"absorbs":[],
"members":{"voters":[1,3,4],"outgoing":[],"learners":[],"nodes":{"1":1,"3":3,"4":4}},"generations":{"2":4,"6":null},
"range":{"start":{"utf8":""},"end":{"utf8":""},"generation":1},"meta":{"nextId":20,"nodes":[1,2,3],"left":[],"labels":{"1":{"zone":"a"}},
"settings":{"replicas":3,"spread":[],"require":{},"is_paused":false,"ranges":2},
"map":[{"id":2,"range":{"start":{"utf8":""},"end":{"utf8":"c"},"generation":4},"nodes":{"3":3}}]}},
{"id":2,"replica":1,"term":1,"last":{"term":1,"index":4},"commit":3,"applied":0,"hasState":true,"isBarred":false,"generations":{},
"members":{"voters":[1,3,4],"outgoing":[],"learners":[],"nodes":{"1":1,"3":3,"4":4}},
"range":{"start":{"utf8":""},"end":{"utf8":"m"},"generation":3},"absorbed":[6],
"absorbs":[{"index":2,"id":6,"left":{"start":{"utf8":""},"end":{"utf8":"g"},"generation":1},
"right":{"start":{"utf8":"g"},"end":{"utf8":"t"},"generation":1}}],
"unborn":[{"id":9,"index":4,"range":{"start":{"utf8":"m"},"end":{"utf8":"t"},"generation":3},
"members":{"voters":[10,11],"outgoing":[],"learners":[],"nodes":{"10":1,"11":3}}}]}]}"#;

const SECOND_INFO: &str = r#"{"kind":"RecoveryInfo","cluster":"07","node":2,"file":"02","lastRecord":5,"tombstones":{},
"notes":{"nodes":[2,3],"left":[],"lost":[],"metaGeneration":1},"items":[
{"id":5,"replica":2,"term":2,"last":{"term":2,"index":7},"commit":7,"applied":7,"hasState":true,"isBarred":true,"unborn":[],"absorbs":[],
"members":{"voters":[2,3],"outgoing":[],"learners":[],"nodes":{"2":2,"3":3}},"generations":{},
"range":{"start":{"utf8":"t"},"end":null,"generation":2}},
{"id":7,"replica":2,"term":2,"last":{"term":2,"index":7},"commit":7,"applied":7,"hasState":true,"isBarred":false,"unborn":[],"absorbs":[],
"members":{"voters":[2],"outgoing":[2,3],"learners":[],"nodes":{"2":2,"3":3}},"generations":{},"frozenInto":2,
"range":{"start":{"utf8":"c"},"end":{"hex":"65ff"},"generation":5}}]}"#;

const PLAN_SEED: &str = r#"{"kind":"RecoveryPlan","cluster":"07","lost":[3],"gaps":[{"start":{"utf8":"t"},"end":null}],"nextId":99,
"nodes":[{"node":1,"file":"01","lastRecord":9},{"node":2,"file":"02","lastRecord":5}],
"losses":[{"start":{"utf8":"t"},"end":null,"missing":"everything","range":30}],
"unusedCopies":[{"start":{"utf8":"t"},"end":null,"node":2,"range":5,"reason":"barred"}],"items":[
{"id":1,"verdict":"created","unborn":[],"range":{"start":{"utf8":""},"end":{"utf8":""},"generation":9},"host":{"node":2,"replica":43,"term":9}},
{"id":2,"verdict":"trimmed","unborn":[],"trimId":10,"range":{"start":{"utf8":""},"end":{"utf8":"c"},"generation":1},
"survivor":{"node":1,"replica":1,"last":{"term":1,"index":4},"cut":4,"behind":2,"commit":3,"mayMissWrites":true,"term":9,"thaws":true,
"ends":[{"node":2,"replica":2}]}},
{"id":5,"verdict":"gone","unborn":[],"isDeleted":true},
{"id":20,"verdict":"created","unborn":[],"range":{"start":{"utf8":"m"},"end":{"utf8":"t"},"generation":9},
"host":{"node":2,"replica":21,"term":9,"source":2}},
{"id":30,"verdict":"created","unborn":[],"range":{"start":{"utf8":"t"},"end":null,"generation":9},"host":{"node":1,"replica":31,"term":9}}]}"#;
