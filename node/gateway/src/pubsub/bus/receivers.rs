//! Counts the subscribers on other nodes for the PUBLISH of a script.
//!
//! A script needs that number at once, but its message is sent only after it has taken effect. Its thread
//! therefore asks all nodes, once for each channel in a batch of scripts. If the batch publishes to many
//! channels, it copies the subscriptions of the nodes instead, so that it needs few round trips.

use super::Bus;
use super::registry::matches;
use super::wire::{Kind, Message, Request, Response};
use crate::limits::PEER_TIMEOUT;
use crate::peer_call::{call_all, for_tenant};
use bytes::Bytes;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use multiraft::NodeId;
use std::collections::HashMap;

/// The number of channels after which a batch tries to copy all subscriptions.
const ASKED_CHANNELS_MAX: usize = 64;

/// The numbers of subscribers on other nodes, for each `Kind` and by name.
type CountsByName = [HashMap<Bytes, i64>; 3];

/// The counts that one attempt of a batch has received.
#[derive(Default)]
pub(crate) struct ReceiverCounts {
    /// The other nodes that have responded to every call so far. It is `None` before the first count.
    nodes: Option<Vec<NodeId>>,
    /// The receivers of the channels for which the nodes were asked.
    asked: CountsByName,
    /// All subscriptions of the nodes, if they were copied.
    copied: Option<CountsByName>,
}

impl ReceiverCounts {
    /// Returns the number of receivers of `message` on other nodes, or `None` if that needs [`Self::ask`].
    pub(crate) fn known(&mut self, bus: &Bus, message: &Message) -> Option<i64> {
        let Message { kind, channel, .. } = message;
        if let Some(copied) = &self.copied {
            let direct = copied[*kind as usize].get(channel).copied().unwrap_or(0);
            let patterns = copied[Kind::Pattern as usize].iter();
            let matching = patterns.filter(|(pattern, _)| {
                *kind == Kind::Channel && matches(pattern, channel, &mut 0) == Some(true)
            });
            return Some(direct + matching.map(|(_, count)| count).sum::<i64>());
        }
        let is_alone = self.nodes.get_or_insert_with(|| nodes_to_ask(bus)).is_empty();
        let asked = self.asked[*kind as usize].get(channel).copied();
        asked.or(is_alone.then_some(0))
    }

    /// Asks the other nodes for the receivers of `message`, and returns their number. It blocks. As for a
    /// client's PUBLISH, a node that does not respond within `PEER_TIMEOUT` has no receivers.
    pub(crate) fn ask(&mut self, bus: &Bus, message: &Message) -> i64 {
        let request = Request::Receivers(message.kind, message.channel.clone());
        let receivers = self.sum_counts(bus, &request, 1)[0];
        self.asked[message.kind as usize].insert(message.channel.clone(), receivers);
        if self.asked.iter().map(HashMap::len).sum::<usize>() == ASKED_CHANNELS_MAX {
            self.copied = self.copy_subscriptions(bus);
        }
        receivers
    }

    /// Returns all subscriptions of the other nodes, or `None` if they are too many.
    fn copy_subscriptions(&mut self, bus: &Bus) -> Option<CountsByName> {
        let mut copied = CountsByName::default();
        for kind in Kind::ALL {
            for response in self.call_nodes(bus, &Request::Names(kind, "*".into())) {
                let Response::Names(mut names) = response else {
                    return None;
                };
                // The names of all nodes together may not fit into one call.
                names.retain(|name| !copied[kind as usize].contains_key(name));
                if !names.is_empty() {
                    let counts = self.sum_counts(bus, &Request::Counts(kind, names.clone()), names.len());
                    copied[kind as usize].extend(names.into_iter().zip(counts));
                }
            }
        }
        Some(copied)
    }

    /// Sends a `request` whose response has `length` counts, and returns their sums over the nodes.
    fn sum_counts(&mut self, bus: &Bus, request: &Request, length: usize) -> Vec<i64> {
        let mut sums = vec![0; length];
        for response in self.call_nodes(bus, request) {
            if let Response::Counts(counts) = response {
                for (sum, count) in sums.iter_mut().zip(counts) {
                    *sum += i64::from(count);
                }
            }
        }
        sums
    }

    /// Sends `request` to the nodes, and returns their responses. A node without one gets no further call.
    fn call_nodes(&mut self, bus: &Bus, request: &Request) -> Vec<Response> {
        let nodes = self.nodes.get_or_insert_with(|| nodes_to_ask(bus));
        let asked = std::mem::take(nodes);
        let mut responses = Vec::new();
        let call = for_tenant(bus.tenant, request.encode());
        for (node, response) in call_all(&*bus.service, asked, &call, PEER_TIMEOUT) {
            if let Some(response) = Response::decode(response) {
                nodes.push(node);
                responses.push(response);
            }
        }
        responses
    }
}

/// Returns the other nodes for which publishers wait, or none while some node cannot count receivers.
fn nodes_to_ask(bus: &Bus) -> Vec<NodeId> {
    if !bus.service.allows(ATOMIC_LEVEL) {
        return Vec::new();
    }
    let mut nodes = bus.service.peers();
    let outbox = bus.outbox.lock();
    nodes.retain(|node| !outbox.is_down(*node));
    nodes
}
