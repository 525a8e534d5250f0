//! Tests the background reads (loads): the order in which they complete, and the work that they share.

use super::node::{self, put, replica};
use super::reads::{GROUPS, Node};
use super::world::{IDENTITY, Sink, options};
use crate::Options;
use crate::internal::{RunStats, SimDisk, Store};
use crate::limits::REPLAY_CUT_INTERVAL;
use crate::runs::hash_of;
use crate::shutdown::wait_until;
use crate::testing::{RunBug, with_run_bug};
use bytes::Bytes;
use multiraft::{GroupId, LoadId};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const GROUP: GroupId = GROUPS[0];

/// Sets each of the one-byte `keys` to `value`, and flushes them as a new run. No block of that run is cached.
fn store(node: &mut Node, keys: &[u8], value: &'static str) {
    for key in keys {
        node.state.put(GROUP, &[*key], Bytes::from(value));
    }
    node.freeze();
    assert!(node.store.checkpoint_once());
}

fn miss(node: &Node, key: u8) -> LoadId {
    let read = node.state.try_get(GROUP, &[key]);
    read.expect_err("INVALID: the row was cached")
}

#[test]
fn a_load_is_reported_although_an_older_one_is_open() {
    let mut node = Node::open();
    store(&mut node, &[1, 2], "old");
    let [slow, fast] = [1, 2].map(|key| miss(&node, key));
    assert!(node.store.load_newest_once());
    assert!(node.state.loaded() < slow);
    assert_eq!(node.state.take_loaded(), [fast]);
    assert!(node.state.take_loaded().is_empty());
    assert!(node.store.load_once());
    assert_eq!(node.state.loaded(), fast);
    assert!(node.state.take_loaded().is_empty());
}

#[test]
fn a_join_completes_with_its_last_part() {
    let mut node = Node::open();
    store(&mut node, &[1, 2, 3], "old");
    let [slow, first, second] = [1, 2, 3].map(|key| miss(&node, key));
    let join = node.state.join_loads(&[first, second, first]).unwrap();
    assert!(node.store.load_newest_once());
    assert_eq!(node.state.take_loaded(), [second]);
    assert!(node.store.load_newest_once());
    assert_eq!(node.state.take_loaded(), [first, join]);
    let late = node.state.join_loads(&[first, second]).unwrap();
    assert_eq!(node.state.take_loaded(), [late]);
    assert!(node.state.loaded() < slow);
    assert!(node.store.load_once());
    assert_eq!(node.state.loaded(), late);
}

#[test]
fn the_readers_of_a_key_share_one_load_and_the_retry_searches_no_run() {
    let mut node = Node::open();
    store(&mut node, &[1], "old");
    assert!(node.store.reader(0).get(GROUP, &[1], usize::MAX).is_err());
    assert_eq!(node.store.loads_waiting(), 1);
    let load = miss(&node, 1);
    assert_eq!(miss(&node, 1), load);
    assert!(node.store.load_once() && !node.store.load_once());
    assert_eq!(node.state.loaded(), load);
    let before = node.store.run_stats();
    assert_eq!(node.state.try_get(GROUP, &[1]), Ok(Some(Bytes::from("old"))));
    let reads = |stats: RunStats| stats.cache_hits + stats.cache_misses + stats.summary_reads;
    assert_eq!(reads(node.store.run_stats()), reads(before), "no block was read");
}

#[test]
fn a_load_that_a_checkpoint_has_overtaken_hides_no_write() {
    let mut node = Node::open();
    store(&mut node, &[1, 2], "old");
    miss(&node, 1);
    miss(&node, 2);
    // The checkpoint finds the first key loaded, and the second one still waiting.
    assert!(node.store.load_once());
    store(&mut node, &[1, 2], "new");
    assert!(node.store.load_once());
    for key in [1, 2] {
        let value = node.state.get(GROUP, &[key]);
        assert_eq!(value, Some(Bytes::from("new")), "the read is stale");
    }
}

#[test]
#[should_panic(expected = "the read is stale")]
fn a_loaded_row_that_outlives_its_version_is_found() {
    with_run_bug(
        RunBug::LoadedRowOutlivesVersion,
        a_load_that_a_checkpoint_has_overtaken_hides_no_write,
    );
}

#[test]
fn a_scan_seeks_its_runs_together() {
    const RUNS: u8 = 4;
    let mut node = Node::open();
    for run in 0..RUNS {
        store(&mut node, &[run, run + RUNS], "value");
    }
    let scan = || {
        let mut keys = Vec::new();
        node.state.try_scan(GROUP, &[], None, &mut |key, _| {
            keys.push(key[0]);
            ControlFlow::Continue(())
        })?;
        Ok::<_, LoadId>(keys)
    };
    assert!(scan().is_err());
    assert_eq!(node.store.loads_waiting(), usize::from(RUNS));
    for _ in 1..RUNS {
        assert!(node.store.load_once());
    }
    let before = node.store.run_stats().cache_misses;
    assert!(node.store.load_once());
    let misses = node.store.run_stats().cache_misses - before;
    assert_eq!(misses, 1, "the scan's own load reads only the oldest run");
    assert_eq!(scan(), Ok(Vec::from_iter(0..2 * RUNS)));
}

/// Returns a store with 32 rows of 2 kB, which are cached and were stored before the last cut.
fn with_cached_rows() -> Node {
    let mut node = Node::open_with(Options {
        memtable_bytes: 16 << 20,
        ..options(1)
    });
    for key in 0..32 {
        let noise = (0..250).flat_map(|part| hash_of(&[key, part]).to_be_bytes());
        node.state.put(GROUP, &[key], noise.collect());
    }
    store(&mut node, &[], "");
    read_rows(&node, 32);
    store(&mut node, &[], "");
    node
}

fn read_rows(node: &Node, count: u8) {
    assert!((0..count).all(|key| node.state.get(GROUP, &[key]).is_some()));
}

fn overwrite_rows(node: &mut Node, count: u8) {
    for key in 0..count {
        node.state.put(GROUP, &[key], Bytes::new());
    }
}

/// Returns `true` if a limit of `reads_max` on the replay starts a checkpoint after `delay`.
fn starts_checkpoint(node: &Node, reads_max: u64, delay: Duration) -> bool {
    let engine = node.store.engine();
    let cut = engine.checkpoints.last_cut.lock().at;
    engine.limit_replay(reads_max, cut + delay);
    engine.cut_wanted(0).is_some()
}

#[test]
fn overwrites_of_cached_rows_start_a_checkpoint_because_a_replay_reads_them_from_the_disk() {
    let mut node = with_cached_rows();
    read_rows(&node, 32);
    assert!(
        !starts_checkpoint(&node, 8, REPLAY_CUT_INTERVAL),
        "queries are not repeated"
    );
    overwrite_rows(&mut node, 32);
    assert!(
        !starts_checkpoint(&node, 32, REPLAY_CUT_INTERVAL),
        "the rows have fewer pages"
    );
    assert!(
        !starts_checkpoint(&node, 8, Duration::ZERO),
        "the last cut is recent"
    );
    assert!(starts_checkpoint(&node, 8, REPLAY_CUT_INTERVAL));
}

#[test]
fn writes_to_a_small_part_of_the_store_start_no_checkpoint() {
    let mut node = Node::open_with(Options {
        memtable_bytes: 16 << 20,
        ..options(1)
    });
    let keys = || (0..2000_u16).map(u16::to_be_bytes);
    for [high, low] in keys() {
        let noise = (0..250).flat_map(|part| hash_of(&[high, low, part]).to_be_bytes());
        node.state.put(GROUP, &[high, low], noise.collect());
    }
    store(&mut node, &[], "");
    assert!(keys().all(|key| node.state.get(GROUP, &key).is_some()));
    for [high, low] in keys() {
        node.state.put(GROUP, &[0, 1, high, low], Bytes::new());
    }
    assert!(!starts_checkpoint(&node, 500, REPLAY_CUT_INTERVAL));
    keys().for_each(|key| node.state.put(GROUP, &key, Bytes::new()));
    assert!(starts_checkpoint(&node, 500, REPLAY_CUT_INTERVAL));
}

#[test]
fn writes_that_read_nothing_start_no_checkpoint() {
    let mut node = with_cached_rows();
    overwrite_rows(&mut node, 32);
    assert!(!starts_checkpoint(&node, 8, REPLAY_CUT_INTERVAL));
}

#[test]
fn entries_that_only_read_start_a_checkpoint() {
    let node = with_cached_rows();
    read_rows(&node, 8);
    let entries = &node.store.engine().checkpoints.entries_since_cut;
    entries.store(8, Ordering::Relaxed);
    assert!(starts_checkpoint(&node, 8, REPLAY_CUT_INTERVAL));
}

#[test]
fn a_start_reads_the_filters_so_that_a_new_key_needs_no_load() {
    let disk = Arc::new(SimDisk::new());
    let mut first = node::Node::open(&disk);
    first.found(GROUP, replica(GROUP));
    first.write(GROUP, 1, &[put("a", "value"), put("c", "value")], 0);
    first.commit();
    first.checkpoint();
    let disk = node::kill(first, &disk);
    let store = Store::open_on(disk, IDENTITY, options(1)).unwrap().store;
    assert_eq!(store.run_stats().summary_bytes, 0);
    store.start(vec![Arc::new(Sink::default())]);
    assert!(wait_until(Duration::from_secs(60), || store.unread_filters() == 0));
    assert_eq!(store.state(0).try_get(GROUP, b"b"), Ok(None));
    assert!(store.run_stats().summary_reads > 0);
}
