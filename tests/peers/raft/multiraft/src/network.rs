//! A network that delivers frames and calls by calling the receiving node on the sender's thread.
//!
//! Frames are encoded and decoded as on a real network, because [`Arrivals`] accepts only bytes. The nodes
//! run until the process exits, so links never close.

use crate::node_ids;
use bench_driver::MEMBERS;
use bytes::Bytes;
use multiraft::parts::{Answer, Arrivals, CallFault, Caller, Cause, Network, OpenNetwork};
use multiraft::{NodeId, Outgoing, RaftNetwork};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The network between all nodes. The nodes must open it one after the other.
#[derive(Clone, Default)]
pub struct Switch(Arc<[OnceLock<Port>; MEMBERS]>);

/// A node that has opened the network.
struct Port {
    caller: Caller,
    arrivals: Arc<dyn Arrivals>,
}

impl Switch {
    fn port(&self, node: NodeId) -> &OnceLock<Port> {
        &self.0[node.0 as usize - 1]
    }
}

impl Port {
    fn admit(&self, peer: &Port) -> Result<(), String> {
        let verdict = self.arrivals.admit(peer.caller.node, &peer.caller.introduction);
        verdict.map_err(|rejection| rejection.words)
    }
}

impl Network for Switch {
    fn cluster(&self) -> [u8; 16] {
        [1; 16]
    }

    fn address(&self, node: NodeId) -> Result<String, Cause> {
        Ok(node.to_string())
    }

    /// Returns no peers, because `open` introduces the nodes to each other.
    fn peers(&self) -> BTreeMap<NodeId, String> {
        BTreeMap::new()
    }

    fn calling_time(&self) -> Duration {
        Duration::ZERO
    }

    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause> {
        let node = caller.node;
        let port = Port { caller, arrivals };
        let peers: Vec<&Port> = node_ids().filter_map(|peer| self.port(peer).get()).collect();
        for peer in &peers {
            peer.admit(&port)?;
            port.admit(peer)?;
        }
        let port = self.port(node).get_or_init(|| port);
        for peer in peers {
            peer.arrivals.linked(node);
            port.arrivals.linked(peer.caller.node);
        }
        Ok(Arc::new(Links { node, switch: self }))
    }
}

/// The links of one node.
struct Links {
    node: NodeId,
    switch: Switch,
}

impl RaftNetwork for Links {
    fn send(&self, outgoing: Outgoing) {
        if let Some(port) = self.switch.port(outgoing.to).get() {
            port.arrivals.frame(self.node, outgoing.frame.to_bytes());
        }
    }
}

impl OpenNetwork for Links {
    fn set_peer(&self, _node: NodeId, _address: &str) {}

    fn remove_peer(&self, _node: NodeId) {}

    /// Delivers a call. The receiver always replies, because it never stops.
    fn call(&self, to: NodeId, payload: Bytes, answer: Answer) {
        let Some(port) = self.switch.port(to).get() else {
            return answer(Err(CallFault::NotSent("the node has not started".to_owned())));
        };
        let reply = Box::new(|reply| answer(Ok(reply)));
        port.arrivals.call(self.node, payload, reply);
    }

    fn close(&self) {}
}
