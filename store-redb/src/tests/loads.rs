//! Tests the background reads (loads): the order in which they complete, and the work that they share.

use super::node::{self, put, replica};
use super::reads::{GROUPS, Node};
use super::world::{IDENTITY, Sink, options};
use crate::limits::{REPLAY_READS_MAX, REPLAY_TIME};
use crate::shutdown::wait_until;
use crate::testing::{RunBug, with_run_bug};
use crate::{Options, SimDisk, Store};
use bytes::Bytes;
use multiraft::{GroupId, LoadId, RaftStorage};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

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
    assert_eq!(node.store.run_stats(), before, "no block was read");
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

#[test]
fn a_checkpoint_starts_once_many_writes_have_waited_long_for_the_disk() {
    let opened = Instant::now();
    let mut node = Node::open_with(Options {
        memtable_bytes: 16 << 20,
        ..options(1)
    });
    let late = Instant::now() + REPLAY_TIME;
    let is_due = |node: &Node, loads, now| {
        let engine = node.store.engine();
        engine.counters.loads.store(loads, Ordering::Relaxed);
        engine.limit_replay(now);
        node.store.storage(0).cut_wanted().is_some()
    };
    assert!(!is_due(&node, REPLAY_READS_MAX, late), "only reads have waited");
    for key in 0..REPLAY_READS_MAX {
        node.state.put(GROUP, &key.to_be_bytes(), Bytes::new());
    }
    assert!(!is_due(&node, REPLAY_READS_MAX - 1, late), "the rows were cached");
    assert!(!is_due(&node, REPLAY_READS_MAX, opened), "the disk is fast");
    assert!(is_due(&node, REPLAY_READS_MAX, late));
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
