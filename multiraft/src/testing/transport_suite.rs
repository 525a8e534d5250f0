//! A conformance suite for a [`Transport`](crate::custom::Transport) and its server.
//!
//! It checks them through [`CustomNetwork`], with the suites for links, frames and bulk streams.

use super::probe::{Probe, WAIT_TIMEOUT};
use super::{NetworkHarness, bulk_suite, links_suite, network_suite};
use crate::bulk::BulkSink;
use crate::custom::CustomNetwork;
use crate::network::Lane;
use crate::parts::OpenNetwork;
use crate::types::NodeId;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// The prefix of the frames with which the harness finds the end of a lane.
const MARKER: &str = "end of lane";

/// Runs all conformance checks for a transport and its server.
///
/// `start` creates a network for node 1 or node 2, and starts a server for its endpoint. It is called several
/// times for each node, and may use a new address each time. The suite blocks, so the servers must run on
/// other threads.
///
/// # Panics
///
/// Panics if the transport fails a check.
pub fn transport_suite(mut start: impl FnMut(NodeId) -> CustomNetwork) {
    links_suite(&mut start);
    let mut harness = || Harness {
        probes: Probe::pair(&mut start),
        markers: 0,
    };
    network_suite(&mut harness);
    bulk_suite(&mut harness);
}

struct Harness {
    probes: [Probe; 2],
    /// The number of markers that were sent.
    markers: u64,
}

impl Harness {
    /// Returns the probe of `node` and the other probe.
    fn sides(&self, node: NodeId) -> (&Probe, &Probe) {
        let [one, two] = &self.probes;
        if one.node == node { (one, two) } else { (two, one) }
    }

    fn pop_frame(&self, node: NodeId) -> Option<(NodeId, Bytes)> {
        let mut record = self.sides(node).0.record();
        std::iter::from_fn(|| record.frames.pop_front()).find(|frame| !frame.1.starts_with(MARKER.as_bytes()))
    }

    /// Waits until all frames that were queued for `node` on `lane` have arrived, by sending a marker behind
    /// them. The marker is repeated every second, because a full queue drops it.
    fn flush(&mut self, node: NodeId, lane: Lane) {
        self.markers += 1;
        let marker = format!("{MARKER} {}", self.markers);
        let (receiver, sender) = self.sides(node);
        let has_arrived = (0..WAIT_TIMEOUT.as_secs()).any(|_| {
            sender.send(node, lane, marker.clone());
            receiver.within(Duration::from_secs(1), |record| {
                record.frames.back().is_some_and(|frame| frame.1 == marker)
            })
        });
        assert!(has_arrived, "no frame arrives at {node} on the lane {lane:?}");
    }
}

impl NetworkHarness for Harness {
    type Network = Arc<dyn OpenNetwork>;

    fn ends(&self) -> [(NodeId, &Self::Network); 2] {
        self.probes.each_ref().map(|probe| (probe.node, &probe.network))
    }

    fn receive(&mut self, node: NodeId) -> Option<(NodeId, Bytes)> {
        self.pop_frame(node).or_else(|| {
            self.flush(node, Lane::Entries);
            self.flush(node, Lane::Control);
            self.pop_frame(node)
        })
    }

    fn take_bulk(&mut self, node: NodeId, sink: Arc<dyn BulkSink>) {
        self.sides(node).0.record().sink = Some(sink);
    }
}
