//! Tests that reads combine the memtables and the stored rows correctly, by comparing them with an ordered
//! map under random writes, renewed spans, freezes and checkpoints.

use super::world::{IDENTITY, Sink, birth, options};
use crate::Options;
use crate::internal::{Head, KeySpan, Store, WorkerState, WorkerStorage};
use crate::testing::SimDisk;
use bytes::Bytes;
use multiraft::{EntryId, GroupId, GroupRow, LogBatch, Membership, RaftStorage};
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

pub(super) const GROUPS: [GroupId; 2] = [GroupId(5), GroupId(6)];

#[derive(Clone, Debug)]
enum Action {
    Put(usize, Vec<u8>, usize),
    Delete(usize, Vec<u8>),
    Renew(usize, Vec<u8>, Vec<u8>),
    Freeze,
    Checkpoint,
    Scan(usize, Vec<u8>, Option<Vec<u8>>, usize),
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    // Use few distinct bytes, so that keys collide. The empty key and 0xff cover the boundaries.
    vec(prop_oneof![Just(0_u8), Just(b'a'), Just(b'b'), Just(0xff)], 0..4)
}

fn action() -> impl Strategy<Value = Action> {
    let group = 0..GROUPS.len();
    let length = prop_oneof![8 => 0..40_usize, 1 => 1900..2200_usize, 1 => 3000..20_000_usize];
    prop_oneof![
        8 => (group.clone(), key(), length).prop_map(|(group, key, length)| Action::Put(group, key, length)),
        4 => (group.clone(), key()).prop_map(|(group, key)| Action::Delete(group, key)),
        1 => (group.clone(), key(), key()).prop_map(|(group, start, end)| Action::Renew(group, start, end)),
        1 => Just(Action::Freeze),
        1 => Just(Action::Checkpoint),
        4 => (group, key(), proptest::option::of(key()), 0..6_usize)
            .prop_map(|(group, start, end, limit)| Action::Scan(group, start, end, limit)),
    ]
}

pub(super) struct Node {
    pub(super) store: Store,
    storage: WorkerStorage,
    pub(super) state: WorkerState,
    applied: u64,
    is_frozen: bool,
}

impl Node {
    pub(super) fn open() -> Node {
        Node::open_with(options(1))
    }

    pub(super) fn open_with(options: Options) -> Node {
        Node::open_on(Arc::new(SimDisk::new()), options)
    }

    /// Creates a store on the empty `disk`.
    pub(super) fn open_on(disk: Arc<SimDisk>, options: Options) -> Node {
        let store = Store::open_on(disk, IDENTITY, options).unwrap().store;
        store.connect(vec![Arc::new(Sink::default())]);
        let mut storage = store.storage(0);
        storage.submit(LogBatch {
            births: GROUPS.map(birth).to_vec(),
            ..LogBatch::default()
        });
        assert!(store.commit_once());
        let state = store.state(0);
        Node {
            store,
            storage,
            state,
            applied: 0,
            is_frozen: false,
        }
    }

    pub(super) fn freeze(&mut self) {
        self.store.want_checkpoint();
        let Some(cut) = self.storage.cut_wanted() else {
            return;
        };
        self.state.freeze(cut);
        self.applied += 1;
        let rows = GROUPS.map(|group| GroupRow {
            group,
            replica: birth(group).replica,
            epoch: multiraft::ReplicaEpoch(1),
            applied: EntryId::new(1, self.applied),
            membership: Membership::default(),
            descriptor: Bytes::new(),
        });
        self.storage.freeze(cut, rows.to_vec());
        self.is_frozen = true;
    }

    fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        self.state.scan(group, start, end, &mut |key, value| {
            if found.len() == limit {
                return ControlFlow::Break(());
            }
            found.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        });
        found
    }

    /// Returns the beginning of every value in a group, as a scan finds it. Checks that point lookups agree.
    fn heads(&self, group: GroupId) -> Vec<(Vec<u8>, Head)> {
        let mut found = Vec::new();
        self.state.scan_heads(group, &[], None, &mut |key, head| {
            found.push((key.to_vec(), head.clone()));
            ControlFlow::Continue(())
        });
        for (key, head) in &found {
            assert_eq!(self.state.head(group, key).as_ref(), Some(head));
        }
        found
    }
}

/// Returns the last `limit` rows of a span, in descending order.
pub(super) fn scan_back(
    state: &WorkerState,
    group: GroupId,
    (start, end): KeySpan<'_>,
    limit: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    state.scan_back(group, start, end, &mut |key, value| {
        if found.len() == limit {
            return ControlFlow::Break(());
        }
        found.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    });
    found
}

pub(super) fn begins(value: &[u8], head: &Head) -> bool {
    value.starts_with(&head.bytes) && head.length == value.len() && head.bytes.len() >= value.len().min(1024)
}

fn expected(
    map: &BTreeMap<Vec<u8>, Vec<u8>>,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    if end.is_some_and(|end| end <= start) {
        return Vec::new();
    }
    let bounds = (
        Bound::Included(start),
        end.map_or(Bound::Unbounded, Bound::Excluded),
    );
    map.range::<[u8], _>(bounds)
        .take(limit)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn reads_see_the_newest_write_wherever_it_lies(actions in vec(action(), 1..120)) {
        let mut node = Node::open();
        let mut maps = [BTreeMap::new(), BTreeMap::new()];
        for (number, action) in actions.into_iter().enumerate() {
            match action {
                Action::Put(group, key, length) => {
                    let value = vec![number as u8; length];
                    let new = value.clone().into();
                    let before = maps[group].insert(key.clone(), value);
                    match number % 2 {
                        0 => node.state.put(GROUPS[group], &key, new),
                        _ => prop_assert_eq!(node.state.replace(GROUPS[group], &key, new), before.map(Bytes::from)),
                    }
                }
                Action::Delete(group, key) => {
                    node.state.delete(GROUPS[group], &key);
                    maps[group].remove(&key);
                }
                Action::Renew(group, start, end) => {
                    let end = Some(&end[..]).filter(|end| **end > *start);
                    node.state.renew(GROUPS[group], &[(&start, end)]);
                    maps[group].retain(|key, _| *key < start || end.is_some_and(|end| **key >= *end));
                }
                Action::Freeze => node.freeze(),
                Action::Checkpoint => {
                    prop_assert_eq!(node.store.checkpoint_once(), std::mem::take(&mut node.is_frozen));
                }
                Action::Scan(group, start, end, limit) => {
                    // Lookups make rows hot, which later actions must not leave stale.
                    for (key, value) in &maps[group] {
                        prop_assert_eq!(node.state.get(GROUPS[group], key), Some(Bytes::from(value.clone())));
                    }
                    let found = node.state.get(GROUPS[group], &start);
                    prop_assert_eq!(found.is_some(), maps[group].contains_key(&start));
                    let end = end.as_deref();
                    let last = expected(&maps[group], &start, end, usize::MAX).into_iter().rev().take(limit);
                    let found = scan_back(&node.state, GROUPS[group], (&start, end), limit);
                    prop_assert_eq!(found, last.collect::<Vec<_>>());
                    let found = node.scan(GROUPS[group], &start, end, limit);
                    prop_assert_eq!(found, expected(&maps[group], &start, end, limit));
                }
            }
        }
        for (group, map) in GROUPS.into_iter().zip(&maps) {
            prop_assert_eq!(node.scan(group, &[], None, usize::MAX), expected(map, &[], None, usize::MAX));
            for (key, value) in map {
                prop_assert_eq!(node.state.get(group, key), Some(Bytes::from(value.clone())));
            }
            prop_assert_eq!(node.state.get(group, b"never"), None);
            prop_assert_eq!(node.state.head(group, b"never"), None);
        }
        for is_in_the_file in [false, true] {
            for (group, map) in GROUPS.into_iter().zip(&maps) {
                let heads = node.heads(group);
                prop_assert_eq!(heads.len(), map.len());
                for ((key, value), (found, head)) in map.iter().zip(&heads) {
                    prop_assert!(key == found && begins(value, head));
                    prop_assert!(!is_in_the_file || head.bytes.len() <= 4040, "no more is read");
                }
            }
            node.store.checkpoint_once();
            node.freeze();
            node.store.checkpoint_once();
        }
    }
}

/// Returns the first `count` keys of a group, with a scan from the front like the one that purges expired
/// keys.
fn first(node: &Node, count: usize) -> Vec<Vec<u8>> {
    let found = node.scan(GROUPS[0], b"", Some(b"z"), count);
    found.into_iter().map(|(key, _)| key).collect()
}

#[test]
fn removing_keys_from_the_front_does_not_rescan_all_removed_keys() {
    const KEYS: usize = 3000;
    for is_in_redb in [false, true] {
        let mut node = Node::open();
        for key in 0..KEYS {
            node.state
                .put(GROUPS[0], format!("{key:05}").as_bytes(), Bytes::new());
        }
        if is_in_redb {
            node.freeze();
            assert!(node.store.checkpoint_once());
        }
        for _ in 0..KEYS / 10 {
            let keys = first(&node, 10);
            assert_eq!(keys.len(), 10);
            keys.iter().for_each(|key| node.state.delete(GROUPS[0], key));
        }
        assert!(first(&node, 10).is_empty());
        let walked_over = node.state.walked_over();
        assert!(walked_over <= KEYS as u64, "{walked_over} steps for {KEYS} keys");
    }
}

#[test]
fn writes_among_removed_keys_do_not_make_scans_visit_them_again() {
    const KEYS: usize = 3000;
    let mut node = Node::open();
    let key = |number: usize| format!("{:05}", number % KEYS).into_bytes();
    (0..KEYS).for_each(|number| node.state.put(GROUPS[0], &key(number), Bytes::new()));
    // The deletes leave tombstones only because the values are in an older memtable.
    node.freeze();
    (0..KEYS).for_each(|number| node.state.delete(GROUPS[0], &key(number)));
    assert!(first(&node, 1).is_empty());
    let before = node.state.walked_over();
    assert_eq!(before, KEYS as u64);
    for number in 1..KEYS {
        let two = [key(number * 7), key(number * 11 + 1)];
        two.iter()
            .for_each(|key| node.state.put(GROUPS[0], key, Bytes::new()));
        assert_eq!(first(&node, 1).first(), two.iter().min());
        two.iter().for_each(|key| node.state.delete(GROUPS[0], key));
    }
    let walked_over = node.state.walked_over() - before;
    assert!(
        walked_over <= 4 * KEYS as u64,
        "{walked_over} steps for {KEYS} scans"
    );
}

#[test]
fn only_a_key_with_an_older_value_leaves_a_tombstone() {
    let mut node = Node::open();
    node.state.put(GROUPS[0], b"stored", Bytes::new());
    node.freeze();
    assert!(node.store.checkpoint_once());
    node.state.put(GROUPS[0], b"frozen", Bytes::new());
    node.freeze();
    // The load of the run's filter and block lets the deletes see that the run lacks their keys.
    assert_eq!(node.state.get(GROUPS[0], b"stored"), Some(Bytes::new()));
    let brief = (0..1000).map(|number| format!("brief {number}"));
    for key in brief.chain(["stored", "frozen"].map(String::from)) {
        node.state.put(GROUPS[0], key.as_bytes(), Bytes::new());
        node.state.delete(GROUPS[0], key.as_bytes());
    }
    assert!(first(&node, 1).is_empty());
    assert_eq!(node.state.walked_over(), 2);
}

/// Scans of a queue must not repeatedly pass the tombstones of its deleted and checkpointed front. No merge
/// runs, so the tombstones stay in their runs.
#[test]
fn the_scan_of_a_queue_does_not_walk_over_stored_tombstones_again() {
    const KEYS: usize = 1000;
    let key = |number: usize| format!("{number:05}").into_bytes();
    let checkpoint = |node: &mut Node| {
        node.freeze();
        assert!(node.store.checkpoint_once());
    };
    // With a backlog of 0, the queue is empty after each round.
    for backlog in [0, 50] {
        let mut node = Node::open();
        (0..KEYS + backlog).for_each(|number| node.state.put(GROUPS[0], &key(number), Bytes::new()));
        checkpoint(&mut node);
        (0..KEYS).for_each(|number| node.state.delete(GROUPS[0], &key(number)));
        checkpoint(&mut node);
        assert_eq!(first(&node, 1).len(), backlog.min(1));
        assert_eq!(node.state.walked_over(), KEYS as u64, "they are stored");
        for front in KEYS..2 * KEYS {
            node.state.put(GROUPS[0], &key(front + backlog), Bytes::new());
            if front % 20 == 0 {
                checkpoint(&mut node);
            }
            assert_eq!(first(&node, 1), [key(front)]);
            node.state.delete(GROUPS[0], &key(front));
        }
        let walked_over = node.state.walked_over() - KEYS as u64;
        assert!(
            walked_over <= 2 * KEYS as u64,
            "{walked_over} steps for {KEYS} scans, backlog {backlog}"
        );
    }
}
