//! Tests that hot rows equal the stored rows (invariant S19), that they stay within the cache, and which rows
//! are hot.

use super::reads::{GROUPS, Node};
use super::world::{IDENTITY, Random, Sink, birth, options};
use crate::Options;
use crate::internal::{Fork, Head, SimDisk, Store, WorkerState};
use crate::testing::{RunBug, with_run_bug};
use bytes::Bytes;
use multiraft::{EntryId, GroupId, GroupRow, LogBatch, Membership, RaftStorage, ReplicaEpoch};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

const GROUP: GroupId = GROUPS[0];
const CACHE_BYTES: usize = 1 << 20;

fn settings(workers: usize) -> Options {
    Options {
        cache_bytes: CACHE_BYTES,
        memtable_bytes: 16 << 20,
        ..options(workers)
    }
}

fn value(version: u8) -> Bytes {
    vec![version; 200].into()
}

fn put(state: &mut WorkerState, keys: Range<u64>, version: u8) {
    keys.for_each(|key| state.put(GROUP, &key.to_be_bytes(), value(version)));
}

fn get(state: &WorkerState, key: u64) -> Option<Bytes> {
    state.get(GROUP, &key.to_be_bytes())
}

fn check(state: &WorkerState, mut keys: Range<u64>, version: u8) {
    let is_current = keys.all(|key| get(state, key) == Some(value(version)));
    assert!(is_current, "the read is stale");
}

fn checkpoint(node: &mut Node) {
    node.freeze();
    assert!(node.store.checkpoint_once());
}

/// Returns a store whose runs have `count` keys with the value of version 1.
fn stored(count: u64) -> Node {
    let mut node = Node::open_with(settings(1));
    put(&mut node.state, 0..count, 1);
    checkpoint(&mut node);
    node
}

/// Returns the number of blocks that `work` reads from the cache or the disk.
fn block_reads(store: &Store, work: impl FnOnce()) -> u64 {
    let runs = &store.engine().runs;
    let count = || runs.hits.load(Ordering::Relaxed) + runs.misses.load(Ordering::Relaxed);
    let before = count();
    work();
    count() - before
}

fn hot_rows(store: &Store, worker: usize) -> usize {
    store.engine().memory(worker).hot.count()
}

fn assert_within_cache(store: &Store) {
    let stats = store.run_stats();
    let used = stats.summary_bytes + stats.catalogue_bytes + stats.cache_bytes;
    assert!(used <= CACHE_BYTES as u64, "{stats:?}");
}

#[test]
fn a_hot_row_gets_the_flushed_value_and_survives_merges() {
    let mut node = stored(100);
    check(&node.state, 0..100, 1);
    for version in 2..10 {
        put(&mut node.state, 0..100, version);
        checkpoint(&mut node);
        while node.store.tidy_once() {}
        assert_eq!(
            block_reads(&node.store, || check(&node.state, 0..100, version)),
            0
        );
    }
    assert!(node.store.run_stats().merges > 0, "INVALID: nothing was merged");
    let old = node.state.try_replace_head(GROUP, &[0; 8], value(10));
    assert_eq!(old, Ok(Some(Head::from(value(9)))));
}

#[test]
fn a_row_reader_adds_and_finds_hot_rows() {
    let node = stored(2);
    let reader = node.store.reader(0);
    check(&node.state, 0..1, 1);
    let read = |bytes_max| reader.get(GROUP, &1_u64.to_be_bytes(), bytes_max);
    for blocks in [1, 0] {
        let reads = block_reads(&node.store, || assert_eq!(read(200), Ok(Some(value(1)))));
        assert_eq!(reads, blocks);
    }
    assert!(read(199).is_err());
}

#[test]
fn only_the_rows_that_were_reused_in_the_memtable_are_hot_after_its_flush() {
    let mut node = Node::open_with(settings(1));
    put(&mut node.state, 0..100, 1);
    check(&node.state, 0..100, 1);
    put(&mut node.state, 0..10, 2);
    checkpoint(&mut node);
    assert_eq!(hot_rows(&node.store, 0), 10);
    assert_eq!(block_reads(&node.store, || check(&node.state, 0..10, 2)), 0);
}

#[test]
fn a_missing_key_becomes_hot_only_if_it_recurs() {
    let mut node = stored(1);
    assert!((1..100).all(|key| get(&node.state, key).is_none()));
    assert_eq!(hot_rows(&node.store, 0), 0);
    assert!((0..100).all(|_| get(&node.state, 1).is_none()));
    assert_eq!(hot_rows(&node.store, 0), 1);
    put(&mut node.state, 1..2, 2);
    checkpoint(&mut node);
    check(&node.state, 1..2, 2);
}

#[test]
fn a_deleted_or_renewed_or_grown_row_is_not_hot() {
    let mut node = stored(3);
    check(&node.state, 0..3, 1);
    let keys = [0, 1, 2].map(u64::to_be_bytes);
    let long = Bytes::from(vec![2; 100_000]);
    node.state.delete(GROUP, &keys[0]);
    node.state.renew(GROUP, &[(&keys[1], Some(&keys[2]))]);
    node.state.put(GROUP, &keys[2], long.clone());
    checkpoint(&mut node);
    assert_eq!(node.state.head(GROUP, &keys[2]).unwrap().length, long.len());
    let found = [0, 1, 2].map(|key| get(&node.state, key));
    assert!(found == [None, None, Some(long)], "the read is stale");
}

#[test]
#[should_panic(expected = "the read is stale")]
fn a_hot_row_that_outlives_a_delete_is_found() {
    with_run_bug(
        RunBug::DeleteKeepsHotRow,
        a_deleted_or_renewed_or_grown_row_is_not_hot,
    );
}

#[test]
fn a_lookup_that_a_checkpoint_has_overtaken_adds_no_hot_row() {
    let mut node = stored(1);
    // These are the steps of a `RowReader` whose thread is delayed after it has searched the runs.
    let memory = node.store.engine().memory(0);
    let slot = memory.places(GROUP).slot_of(&[0; 8]).unwrap();
    let epoch = memory.hot.epoch();
    drop(memory);
    put(&mut node.state, 0..1, 2);
    checkpoint(&mut node);
    let engine = node.store.engine();
    engine.offer_hot_row(0, epoch, (slot, &[0; 8]), Some(&value(1).into()));
    check(&node.state, 0..1, 2);
}

#[test]
#[should_panic(expected = "the read is stale")]
fn a_hot_row_from_an_earlier_epoch_is_found() {
    with_run_bug(
        RunBug::HotRowOutlivesEpoch,
        a_lookup_that_a_checkpoint_has_overtaken_adds_no_hot_row,
    );
}

#[test]
fn readers_on_other_threads_see_no_stale_row_while_checkpoints_run() {
    const KEYS: u64 = 50;
    const LAST_VERSION: u8 = 100;
    let mut node = stored(KEYS);
    let reader = node.store.reader(0);
    let written = AtomicU8::new(1);
    let read_until_done = || {
        for key in (0..KEYS).cycle() {
            let version = written.load(Ordering::Acquire);
            if let Ok(found) = reader.get(GROUP, &key.to_be_bytes(), usize::MAX) {
                assert!(found.unwrap()[0] >= version, "the read is stale");
            }
            if version == LAST_VERSION {
                return;
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(read_until_done);
        }
        for version in 2..=LAST_VERSION {
            put(&mut node.state, 0..KEYS, version);
            written.store(version, Ordering::Release);
            checkpoint(&mut node);
            while node.store.tidy_once() {}
        }
    });
    check(&node.state, 0..KEYS, LAST_VERSION);
}

#[test]
fn a_fork_neither_reads_nor_adds_hot_rows() {
    let mut node = stored(2);
    check(&node.state, 0..1, 1);
    let mut fork = Fork::new(&mut node.state, GROUP);
    put(&mut node.state, 0..2, 2);
    checkpoint(&mut node);
    check(fork.rows(), 0..2, 1);
    check(&node.state, 0..2, 2);
}

#[test]
fn the_newest_layer_of_a_memtable_provides_the_hot_row() {
    let mut node = stored(1);
    check(&node.state, 0..1, 1);
    put(&mut node.state, 0..1, 2);
    let _seals_the_layer = Fork::new(&mut node.state, GROUP);
    put(&mut node.state, 0..1, 3);
    checkpoint(&mut node);
    assert_eq!(block_reads(&node.store, || check(&node.state, 0..1, 3)), 0);
}

#[test]
fn cold_reads_and_scans_do_not_evict_the_hot_rows() {
    const KEYS: u64 = 30_000;
    let node = stored(KEYS);
    let mut random = Random::new(1);
    check(&node.state, 0..100, 1);
    node.state
        .scan(GROUP, &[], None, &mut |_, _| ControlFlow::Continue(()));
    for _ in 0..10_000 {
        // A request often reads its key twice.
        let key = random.below(KEYS);
        (0..2).for_each(|_| check(&node.state, key..key + 1, 1));
    }
    assert_within_cache(&node.store);
    let hot = hot_rows(&node.store, 0);
    assert!(hot < 1000, "{hot} rows are hot");
    assert_eq!(block_reads(&node.store, || check(&node.state, 0..100, 1)), 0);
}

#[test]
fn unused_hot_rows_return_their_memory_to_the_blocks() {
    let node = stored(30_000);
    check(&node.state, 0..500, 1);
    assert_eq!(hot_rows(&node.store, 0), 500);
    for _ in 0..20 {
        check(&node.state, 0..10, 1);
        node.state
            .scan(GROUP, &[], None, &mut |_, _| ControlFlow::Continue(()));
        node.store.engine().age_hot_rows();
    }
    let hot = hot_rows(&node.store, 0);
    assert!(hot < 100, "{hot} rows are hot");
    assert_eq!(block_reads(&node.store, || check(&node.state, 0..10, 1)), 0);
}

/// A store with two workers, between which one group moves.
struct TwoWorkers {
    store: Store,
    states: [WorkerState; 2],
    owner: usize,
    applied: u64,
}

impl TwoWorkers {
    fn open() -> TwoWorkers {
        let opened = Store::open_on(Arc::new(SimDisk::new()), IDENTITY, settings(2));
        let store = opened.unwrap().store;
        store.connect(vec![Arc::new(Sink::default()), Arc::new(Sink::default())]);
        store.storage(0).submit(LogBatch {
            births: vec![birth(GROUP)],
            ..LogBatch::default()
        });
        assert!(store.commit_once());
        TwoWorkers {
            states: [0, 1].map(|worker| store.state(worker)),
            store,
            owner: 0,
            applied: 0,
        }
    }

    fn store_rows(&mut self, keys: Range<u64>, version: u8) {
        put(&mut self.states[self.owner], keys, version);
        self.applied += 1;
        self.store.want_checkpoint();
        for (worker, state) in self.states.iter_mut().enumerate() {
            let mut storage = self.store.storage(worker);
            let cut = storage.cut_wanted().unwrap();
            state.freeze(cut);
            let row = (worker == self.owner).then(|| GroupRow {
                group: GROUP,
                replica: birth(GROUP).replica,
                epoch: ReplicaEpoch(1),
                applied: EntryId::new(1, self.applied),
                membership: Membership::default(),
                descriptor: Bytes::new(),
            });
            storage.freeze(cut, Vec::from_iter(row));
        }
        assert!(self.store.checkpoint_once());
    }

    fn relocate(&mut self) {
        let rows = self.states[self.owner].release(GROUP);
        self.owner = 1 - self.owner;
        self.states[self.owner].adopt(rows);
    }
}

#[test]
fn a_group_that_returns_to_a_worker_finds_no_old_hot_rows() {
    let mut node = TwoWorkers::open();
    node.store_rows(0..10, 1);
    check(&node.states[0], 0..10, 1);
    node.relocate();
    node.store_rows(0..10, 2);
    node.relocate();
    check(&node.states[0], 0..10, 2);
}

#[test]
#[should_panic(expected = "the read is stale")]
fn hot_rows_that_outlive_a_relocation_are_found() {
    with_run_bug(
        RunBug::AdoptionKeepsHotRows,
        a_group_that_returns_to_a_worker_finds_no_old_hot_rows,
    );
}

#[test]
fn a_busy_worker_takes_memory_from_an_idle_one() {
    let mut node = TwoWorkers::open();
    node.store_rows(0..3000, 1);
    for first in (0..3000).step_by(100) {
        (0..3).for_each(|_| check(&node.states[0], first..first + 100, 1));
        assert_within_cache(&node.store);
    }
    let full = hot_rows(&node.store, 0);
    assert!((1500..2000).contains(&full), "{full} rows are hot");
    node.relocate();
    (0..40).for_each(|_| check(&node.states[1], 0..500, 1));
    assert!(hot_rows(&node.store, 1) > 480);
    assert!(hot_rows(&node.store, 0) < full - 400);
    assert_within_cache(&node.store);
}
