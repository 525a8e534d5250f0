//! Counts the allocations of point reads and writes, and compares a memtable's size with the memory it holds.

use super::reads::{GROUPS, Node};
use allocation_counter::measure;
use bytes::Bytes;
use multiraft::GroupId;

const GROUP: GroupId = GROUPS[0];

/// Returns distinct keys of `length` bytes in a scattered order.
fn keys(count: u32, length: usize) -> Vec<Vec<u8>> {
    let key = |at: u32| format!("{:0length$}", at.wrapping_mul(2_654_435_761)).into_bytes();
    (0..count).map(key).collect()
}

fn put_all(node: &mut Node, keys: &[Vec<u8>], value: impl Fn() -> Bytes) {
    keys.iter().for_each(|key| node.state.put(GROUP, key, value()));
}

/// Asserts that the memtable's size is within an eighth of the memory that `write` leaves allocated.
fn assert_size_is_true(write: impl FnOnce(&mut Node)) {
    let mut node = Node::open();
    let held = measure(|| write(&mut node)).bytes_current.unsigned_abs();
    let counted = node.store.engine.active_size().bytes;
    assert!(
        held.abs_diff(counted) < counted / 8,
        "{held} bytes are allocated, but {counted} are counted"
    );
}

#[test]
fn new_keys_rarely_allocate_and_overwrites_never_do() {
    for length in [16, 200] {
        let mut node = Node::open();
        let keys = keys(20_000, length);
        let [new, again] = [(); 2].map(|()| measure(|| put_all(&mut node, &keys, Bytes::new)).count_total);
        assert!(new < 20_000 / 20, "{new} allocations for keys of {length} bytes");
        assert_eq!(again, 0);
    }
}

#[test]
fn a_large_memtable_grows_in_small_steps() {
    let mut node = Node::open();
    for key in keys(100_000, 16) {
        let bytes = measure(|| node.state.put(GROUP, &key, Bytes::new())).bytes_total;
        assert!(bytes < 200_000, "one write allocated {bytes} bytes");
    }
}

#[test]
fn a_value_with_its_own_buffer_is_not_copied() {
    let mut node = Node::open();
    let value = Bytes::from(vec![7; 100]);
    let address = value.as_ptr();
    node.state.put(GROUP, b"key", value);
    assert_eq!(node.state.get(GROUP, b"key").unwrap().as_ptr(), address);
}

#[test]
fn the_size_is_true_after_overwrites() {
    // The shards of the hash index are nearly full at 13,000 keys, and half full at 15,000.
    for (count, length) in [(13_000, 16), (15_000, 16), (5_000, 1_000)] {
        let mut keys = keys(count, length);
        for _ in ["scattered", "ascending"] {
            assert_size_is_true(|node| {
                // The server allocates a value together with its reference count.
                node.state = node.store.state(0).without_copies();
                (0..3).for_each(|_| put_all(node, &keys, || Bytes::from_owner([7; 10])));
            });
            keys.sort();
        }
    }
}

#[test]
fn a_small_value_does_not_keep_a_shared_buffer_allocated() {
    assert_size_is_true(|node| {
        for key in keys(5_000, 16) {
            let buffer = Bytes::from(vec![7; 4096]);
            node.state.put(GROUP, &key, buffer.slice(..100));
        }
    });
}

/// Returns the number of allocations for reading `keys` again. The earlier passes fill the cache, and
/// make `Bytes` allocate its reference counts.
fn allocations_of_reads(node: &Node, keys: &[Vec<u8>]) -> u64 {
    let read_all = || {
        for key in keys {
            assert_eq!(node.state.get(GROUP, key).unwrap()[..], [7; 20]);
            assert_eq!(node.state.try_get(GROUP, key).unwrap().unwrap()[..], [7; 20]);
            assert_eq!(node.state.try_head(GROUP, key).unwrap().unwrap().length, 20);
            assert_eq!(node.state.get(GROUP, &key[1..]), None);
        }
    };
    // A missing key becomes hot only after several lookups.
    (0..10).for_each(|_| read_all());
    measure(read_all).count_total
}

#[test]
fn a_cached_point_read_does_not_allocate() {
    let mut node = Node::open();
    let keys = keys(20, 244);
    put_all(&mut node, &keys, || vec![7; 20].into());
    assert_eq!(allocations_of_reads(&node, &keys), 0, "in the active memtable");
    node.freeze();
    assert_eq!(allocations_of_reads(&node, &keys), 0, "in the frozen memtable");
    assert!(node.store.checkpoint_once() && node.state.may_miss());
    assert_eq!(allocations_of_reads(&node, &keys), 0, "among the hot rows");
}
