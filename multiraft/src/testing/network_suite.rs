//! A conformance suite for `RaftNetwork` implementations.
//!
//! Between two connected nodes, frames must arrive whole, unchanged, in order within a lane, and with the
//! correct sender. `send` must return immediately, regardless of what the receiver does. The contract allows
//! frames to be lost, so the suite tolerates gaps under load, but some frames must arrive.

use crate::bulk::BulkSink;
use crate::network::{Frame, Lane, Outgoing, RaftNetwork};
use crate::types::NodeId;
use bytes::Bytes;
use std::sync::Arc;

/// A test harness that provides two nodes with links up in both directions.
pub trait NetworkHarness {
    /// The network under test, as one node uses it.
    type Network: RaftNetwork;

    /// Returns the ID and the network endpoint of each of the two nodes.
    fn ends(&self) -> [(NodeId, &Self::Network); 2];

    /// Waits for the next frame at `node` and returns it with its sender. Returns `None` if no more frames
    /// arrive.
    fn receive(&mut self, node: NodeId) -> Option<(NodeId, Bytes)>;

    /// Registers `sink` as the receiver of bulk streams sent to `node`.
    fn take_bulk(&mut self, node: NodeId, sink: Arc<dyn BulkSink>);
}

/// Runs all conformance checks for frames, each with a new harness from `make`.
///
/// # Panics
///
/// Panics if the network fails a check.
pub fn network_suite<H: NetworkHarness>(mut make: impl FnMut() -> H) {
    frames_arrive_whole_in_order_and_with_their_sender(&mut make());
    chunks_arrive_as_one_frame(&mut make());
    sending_never_blocks_and_order_survives_drops(&mut make());
    frames_to_unknown_nodes_vanish(&mut make());
}

fn frames_arrive_whole_in_order_and_with_their_sender<H: NetworkHarness>(harness: &mut H) {
    let [(one, _), (two, _)] = harness.ends();
    for (from, to) in [(0, two), (1, one)] {
        for lane in [Lane::Control, Lane::Entries] {
            for number in 0..100 {
                harness.ends()[from].1.send(numbered(to, lane, number, 20));
            }
            let sender = harness.ends()[from].0;
            let numbers = receive_all(harness, to, sender);
            assert_eq!(
                numbers,
                (0..100).collect::<Vec<u32>>(),
                "an idle link loses nothing"
            );
        }
    }
}

fn chunks_arrive_as_one_frame<H: NetworkHarness>(harness: &mut H) {
    let [(one, _), (two, _)] = harness.ends();
    let chunks = vec![
        Bytes::from_static(b"head"),
        Bytes::from(vec![7; 1 << 20]),
        Bytes::from_static(b"tail"),
    ];
    let frame = Frame::from(chunks);
    let expected = frame.to_bytes();
    let outgoing = Outgoing {
        to: two,
        lane: Lane::Entries,
        frame,
    };
    harness.ends()[0].1.send(outgoing);
    let (from, bytes) = harness.receive(two).expect("an idle link loses nothing");
    assert_eq!(from, one);
    assert!(bytes == expected, "{} bytes of {}", bytes.len(), expected.len());
}

fn sending_never_blocks_and_order_survives_drops<H: NetworkHarness>(harness: &mut H) {
    let [(one, _), (two, _)] = harness.ends();
    // Nothing is received during this loop, so a `send` that blocks would hang the test.
    for number in 0..20_000 {
        harness.ends()[0]
            .1
            .send(numbered(two, Lane::Entries, number, 4096));
    }
    let numbers = receive_all(harness, two, one);
    assert!(!numbers.is_empty(), "something arrives");
    assert!(numbers.is_sorted_by(|a, b| a < b), "in order, none twice");
}

fn frames_to_unknown_nodes_vanish<H: NetworkHarness>(harness: &mut H) {
    harness.ends()[0]
        .1
        .send(numbered(NodeId(77), Lane::Control, 1, 0));
    let two = harness.ends()[1].0;
    assert_eq!(harness.receive(two), None);
}

fn numbered(to: NodeId, lane: Lane, number: u32, padding: usize) -> Outgoing {
    let chunks = vec![
        Bytes::copy_from_slice(&number.to_le_bytes()),
        Bytes::from(vec![number as u8; padding + 1]),
    ];
    Outgoing {
        to,
        lane,
        frame: Frame::from(chunks),
    }
}

/// Receives frames at `node` until none is left, checks their sender and content, and returns their numbers.
fn receive_all<H: NetworkHarness>(harness: &mut H, node: NodeId, sender: NodeId) -> Vec<u32> {
    let mut numbers = Vec::new();
    while let Some((from, bytes)) = harness.receive(node) {
        assert_eq!(from, sender);
        let (number, padding) = bytes.split_first_chunk().expect("a numbered frame");
        let number = u32::from_le_bytes(*number);
        assert!(
            padding.iter().all(|byte| *byte == number as u8),
            "frame {number} was changed"
        );
        numbers.push(number);
    }
    numbers
}
