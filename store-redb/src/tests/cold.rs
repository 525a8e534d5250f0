//! Tests which log entries a checkpoint copies to the `cold` table, and that the copies are intact.

use super::lone::{GROUP, SingleGroupStore};
use super::node::{Node, kill, put, replica, rows};
use super::world::{IDENTITY, command, options};
use crate::limits::RESTORED_BYTES_MIN;
use crate::{Options, SimDisk, Store};
use std::sync::Arc;

#[test]
fn entries_that_arrive_during_a_flush_are_not_copied() {
    let mut lone = SingleGroupStore::open(Arc::new(SimDisk::new())).unwrap();
    for round in 0..4 {
        lone.store.want_checkpoint();
        lone.freeze();
        (0..3).for_each(|key| lone.write(3 * round + key, 100));
        assert!(lone.try_checkpoint());
    }
    assert_eq!(lone.store.stats().spilled, 0);
}

#[test]
fn entries_on_both_sides_of_the_ring_end_are_copied_intact() {
    let disk = Arc::new(SimDisk::new());
    let mut lone = SingleGroupStore::open(disk.clone()).unwrap();
    let mut entries = Vec::new();
    while lone.store.stats().log_bytes < 3 * options(1).ring_bytes {
        for _ in 0..3 {
            // The entries are never applied, so they are never truncated.
            let batch = [1, 2].map(|at| command(1, lone.last + at, lone.last + at, 1_500));
            entries.extend(batch.clone());
            lone.submit(None, None, batch.into());
            lone.commit_all("one batch");
        }
        lone.checkpoint();
    }
    lone.checkpoint();
    assert_eq!(lone.store.stats().spilled, entries.len() as u64);
    drop(lone);
    let opened = Store::open_on(disk, IDENTITY, options(1)).unwrap();
    let found = opened.groups.iter().find(|found| found.group == GROUP).unwrap();
    assert_eq!(found.restored.entries[..], entries[..]);
}

#[test]
fn a_start_truncates_the_kept_entries_that_exceed_its_memory() {
    let mut disk = Arc::new(SimDisk::new());
    let value = "v".repeat(20_000);
    let mut node = Node::open(&disk);
    node.found(GROUP, replica(GROUP));
    for _ in 0..2 * RESTORED_BYTES_MIN as usize / value.len() {
        node.write(GROUP, 1, &[put("key", &value)], 0);
        node.commit();
        node.checkpoint();
    }
    node.checkpoint();
    let last = node.groups[&GROUP].last.index;
    // The second start finds that the first one has deleted the truncated entries.
    for _ in 0..2 {
        disk = kill(node, &disk);
        node = Node::open(&disk);
        let log = &node.restored[0].restored;
        assert!(log.entries.len() * value.len() <= RESTORED_BYTES_MIN as usize);
        assert_eq!(log.truncated.index.0 + log.entries.len() as u64, last.0);
        assert_eq!(node.group(GROUP), rows(&[("key", &value)]));
        node.groups.clear(); // An idle group submits no row.
        node.checkpoint();
    }
}

#[test]
fn a_start_holds_all_entries_after_the_checkpoint_and_older_ones_as_far_as_they_fit() {
    let open = |disk: &Arc<SimDisk>| {
        let sizes = Options {
            ring_bytes: 8 << 20,
            ..options(1)
        };
        Node::of(Store::open_on(Arc::clone(disk) as _, IDENTITY, sizes).unwrap())
    };
    let value = "v".repeat(20_000);
    let write = |node: &mut Node, writes: usize| {
        for _ in 0..writes {
            node.write(GROUP, 1, &[put("key", &value)], 0);
            node.commit();
        }
    };
    let fitting = RESTORED_BYTES_MIN as usize / value.len();
    for later in [fitting / 2, fitting + 10] {
        let disk = Arc::new(SimDisk::new());
        let mut node = open(&disk);
        node.found(GROUP, replica(GROUP));
        write(&mut node, fitting + 10);
        node.checkpoint();
        write(&mut node, later);
        let spilled = node.store.stats().spilled;
        assert_eq!(spilled, 0, "INVALID: the entries left the ring");
        let node = open(&kill(node, &disk));
        let log = &node.restored[0].restored;
        let held = log.entries.len();
        assert!(
            ((fitting - 1).max(later)..=fitting.max(later)).contains(&held),
            "{held}"
        );
        assert_eq!(log.truncated.index.next(), log.entries[0].id.index);
        assert_eq!(log.entries[held - later].id.index, log.applied.next());
    }
}

#[test]
fn short_entries_start_a_checkpoint_before_a_start_would_lack_the_memory_for_them() {
    let small = Options {
        cache_bytes: 128 << 20,
        ..Options::new(1)
    };
    assert!(!small.is_log_long(1000, 100 << 20));
    assert!(small.is_log_long(1_000_000, 50 << 20));
    let large = Options {
        cache_bytes: 2 << 30,
        ..small
    };
    assert!(!large.is_log_long(5_000_000, 250 << 20));
    assert!(large.is_log_long(1000, 256 << 20));
}
