//! Tests the scans of a `RowReader`, and its reads of the beginning of a value.

use super::reads::{GROUPS, Node, begins};
use super::world::{Random, contents};
use crate::internal::{Direction, KeySpan, RowUnavailable};
use bytes::Bytes;
use multiraft::GroupId;
use std::ops::ControlFlow;

const GROUP: GroupId = GROUPS[0];

type Rows = Vec<(Vec<u8>, Bytes)>;

fn scan(
    node: &Node,
    (start, end): KeySpan<'_>,
    direction: Direction,
    bytes_max: usize,
) -> Result<Rows, RowUnavailable> {
    let mut rows = Vec::new();
    let reader = node.store.reader(0);
    reader.scan(GROUP, start, end, direction, bytes_max, &mut |key, value| {
        assert!(
            node.store.engine().try_memory(0).is_some(),
            "the visitor holds up the worker"
        );
        rows.push((key.to_vec(), value.clone()));
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

#[test]
fn a_scan_finds_the_same_rows_as_the_worker() {
    let mut random = Random::new(1);
    let mut node = Node::open();
    let key = |number: u64| (number as u16).to_be_bytes();
    for round in 0..12 {
        for _ in 0..300 {
            let key = key(random.below(600));
            if random.one_in(4) {
                node.state.delete(GROUP, &key);
            } else {
                node.state.put(GROUP, &key, random.any().to_string().into());
            }
        }
        (0..2).for_each(|value| node.state.put_deferred(GROUP, &key(300), &[round, value]));
        match round % 3 {
            0 => node.freeze(),
            1 => assert!(node.store.checkpoint_once()),
            _ => node.state.renew(
                GROUP,
                &[(&key(u64::from(round) * 40), Some(&key(u64::from(round) * 45)))],
            ),
        }
        // The worker's scan loads the blocks and records gaps.
        let all = contents(&node.state, GROUP);
        let start = key(random.below(300));
        let end = (round % 2 == 0).then(|| key(300 + random.below(300)));
        let span = (&start[..], end.as_ref().map(|end| &end[..]));
        let is_within =
            |(key, _): &(Vec<u8>, Bytes)| key[..] >= start[..] && end.is_none_or(|end| key[..] < end[..]);
        let mut expected = Vec::from_iter(all.into_iter().filter(is_within));
        assert_eq!(scan(&node, span, Direction::Forward, 100).as_ref(), Ok(&expected));
        expected.reverse();
        assert_eq!(scan(&node, span, Direction::Backward, 100), Ok(expected));
    }
}

#[test]
fn a_scan_sees_the_newest_value_of_a_deferred_row() {
    let mut node = Node::open();
    (0..2).for_each(|value| node.state.put_deferred(GROUP, b"key", &[value]));
    let found = scan(&node, (b"", None), Direction::Forward, 1);
    assert_eq!(found, Ok(vec![(b"key".to_vec(), Bytes::from(vec![1]))]));
}

#[test]
fn a_scan_fails_for_long_values_many_deleted_keys_uncached_rows_and_missing_groups() {
    let mut node = Node::open();
    let count = |node: &Node, bytes_max| Ok(scan(node, (b"", None), Direction::Forward, bytes_max)?.len());
    node.state.put(GROUP, b"z", "value".into());
    assert_eq!(
        [4, 5].map(|bytes_max| count(&node, bytes_max)),
        [Err(RowUnavailable), Ok(1)]
    );
    (0..1000_u32).for_each(|key| node.state.delete(GROUP, &key.to_be_bytes()));
    for _ in ["deleted keys", "uncached block"] {
        assert_eq!(count(&node, 5), Err(RowUnavailable));
        contents(&node.state, GROUP);
        assert_eq!(count(&node, 5), Ok(1));
        node.freeze();
        assert!(node.store.checkpoint_once());
    }
    node.state.abandon(GROUP, &[(b"y", None)]);
    assert_eq!(count(&node, 5), Ok(0));
    node.state.forget(GROUP);
    assert_eq!(count(&node, 5), Err(RowUnavailable));
}

#[test]
fn a_head_is_available_although_its_value_is_not_cached() {
    let mut node = Node::open();
    let value = Bytes::from(vec![7; 100_000]);
    node.state.put(GROUP, b"key", value.clone());
    node.freeze();
    assert!(node.store.checkpoint_once());
    let reader = node.store.reader(0);
    assert_eq!(reader.head(GROUP, b"key"), Err(RowUnavailable));
    assert!(node.store.load_once());
    let head = reader.head(GROUP, b"key").unwrap().unwrap();
    assert!(begins(&value, &head) && head.bytes.len() < value.len());
    assert_eq!(reader.head(GROUP, b"other"), Ok(None));
    assert_eq!(reader.get(GROUP, b"key", usize::MAX), Err(RowUnavailable));
}
