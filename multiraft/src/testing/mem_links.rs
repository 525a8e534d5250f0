//! Implements [`Network`] for [`MemNetwork`], so that `node::Builder` can use it.
//!
//! A node's peers are all nodes that were ever started on the network. When it starts, it is linked to each
//! running node if both sides admit each other. Cutting a path drops frames and calls, but does not close the
//! link.

use super::mem_network::{Links, MemLink, MemNetwork, RunningNetwork, with_latency};
use crate::bulk::{Bulk, BulkHandle, refuse_bulk};
use crate::network::{Outgoing, RaftNetwork};
use crate::parts::{Answer, Arrivals, CallFault, Caller, Cause, Network, OpenNetwork};
use crate::types::NodeId;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl RunningNetwork {
    fn admits(&self, other: &RunningNetwork) -> bool {
        let verdict = self.arrivals.admit(other.caller.node, &other.caller.introduction);
        if let Err(rejection) = &verdict
            && rejection.is_final
        {
            other.arrivals.rejected(rejection.words.clone());
        }
        verdict.is_ok()
    }
}

#[cfg(test)]
impl MemNetwork {
    /// Leaves all further calls to `node` unanswered, as a real network does at first when a node has died.
    pub(crate) fn hold_calls_to(&self, node: NodeId) {
        self.links.lock().held.entry(node).or_default();
    }

    /// Returns the number of calls that all nodes have sent.
    pub(crate) fn calls(&self) -> u64 {
        self.links.lock().calls
    }
}

impl Network for MemNetwork {
    fn cluster(&self) -> [u8; 16] {
        [0; 16]
    }

    fn address(&self, _node: NodeId) -> Result<String, Cause> {
        Ok(String::new())
    }

    fn peers(&self) -> BTreeMap<NodeId, String> {
        self.links
            .lock()
            .nodes
            .keys()
            .map(|node| (*node, String::new()))
            .collect()
    }

    fn calling_time(&self) -> Duration {
        Duration::ZERO
    }

    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause> {
        let node = caller.node;
        let new = RunningNetwork { caller, arrivals };
        let mut links = self.links.lock();
        if links.nodes.get(&node).is_some_and(Option::is_some) {
            return Err(format!("{node} is already running").into());
        }
        let receiver = Arc::clone(&new.arrivals);
        self.listen(node, Arc::new(move |from, frame| receiver.frame(from, frame)));
        self.take_bulk(node, new.arrivals.clone());
        let Links { nodes, up, .. } = &mut *links;
        for old in nodes
            .values()
            .flatten()
            .filter(|old| old.admits(&new) && new.admits(old))
        {
            up.extend([(node, old.caller.node), (old.caller.node, node)]);
            old.arrivals.linked(node);
            new.arrivals.linked(old.caller.node);
        }
        nodes.insert(node, Some(new));
        Ok(Arc::new(Open(node, self.link(node))))
    }
}

struct Open(NodeId, MemLink);

impl Open {
    fn linked(&self, to: NodeId) -> Option<Arc<dyn Arrivals>> {
        let links = self.1.network().links.lock();
        let running = links.nodes.get(&to)?.as_ref()?;
        links
            .up
            .contains(&(self.0, to))
            .then(|| Arc::clone(&running.arrivals))
    }
}

impl RaftNetwork for Open {
    fn send(&self, outgoing: Outgoing) {
        if self.linked(outgoing.to).is_some() {
            self.1.send(outgoing);
        }
    }

    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        match self.linked(bulk.to) {
            Some(_) => self.1.send_bulk(bulk),
            None => refuse_bulk(bulk, "no link is up"),
        }
    }
}

impl OpenNetwork for Open {
    fn set_peer(&self, _node: NodeId, _address: &str) {}

    fn remove_peer(&self, node: NodeId) {
        let mut links = self.1.network().links.lock();
        links
            .up
            .retain(|way| ![(self.0, node), (node, self.0)].contains(way));
        if let (Some(Some(we)), Some(Some(they))) = (links.nodes.get(&self.0), links.nodes.get(&node)) {
            we.admits(they); // Simulate a reconnect of the removed peer, at which this node rejects it.
        }
    }

    fn call(&self, to: NodeId, payload: Bytes, answer: Answer) {
        let from = self.0;
        let network = self.1.network().clone();
        network.links.lock().calls += 1;
        if let Some(held) = network.links.lock().held.get_mut(&to) {
            return held.push(answer);
        }
        let Some(arrivals) = self.linked(to).filter(|_| !network.is_cut((from, to))) else {
            return answer(Err(CallFault::NotSent("no link is up".to_owned())));
        };
        let mut waiting = PendingCallback(Some(answer));
        let reply = move |reply| {
            if !network.is_cut((to, from)) {
                waiting.complete(Ok(reply));
            }
        };
        with_latency((from, to), move || arrivals.call(from, payload, Box::new(reply)));
    }

    fn close(&self) {
        let network = self.1.network();
        let mut links = network.links.lock();
        network.leave(self.0);
        links.up.retain(|(from, to)| *from != self.0 && *to != self.0);
        links.nodes.insert(self.0, None);
    }
}

/// The callback of an unanswered call. Dropping it reports the call as lost.
struct PendingCallback(Option<Answer>);

impl PendingCallback {
    fn complete(&mut self, outcome: Result<Bytes, CallFault>) {
        if let Some(answer) = self.0.take() {
            answer(outcome);
        }
    }
}

impl Drop for PendingCallback {
    fn drop(&mut self) {
        self.complete(Err(CallFault::Lost));
    }
}
