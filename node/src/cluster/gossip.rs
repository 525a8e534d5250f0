//! What nodes tell each other without the meta group: its news as they heard them last, and whom they are linked to.
//!
//! A node asks for these news when one calls that it does not know. To ask the meta group would not do: the caller may be the
//! very node that leads it, and its calls are refused until it is known.

use super::{ANSWER_TIMEOUT, live_peers};
use crate::meta::NodeList;
use bytes::Bytes;
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Weak;
use tokio::sync::{oneshot, watch};
use transport_quic::Transport;

/// The first byte of a question; forwarded requests begin with another one. A node that does not know it answers with a
/// refusal, which is no `Gossip`.
const QUESTION: u8 = 2;

/// The answer. Fields are only ever appended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gossip {
    /// The nodes, if this node knows a newer version than the asker.
    pub(crate) node_list: Option<NodeList>,
    /// The nodes that it is linked to.
    links: BTreeSet<u64>,
}

impl Gossip {
    /// Whether the node is linked to all these others.
    pub(crate) fn reaches<'a>(&self, mut others: impl Iterator<Item = &'a NodeId>) -> bool {
        others.all(|node| self.links.contains(&node.0))
    }
}

/// Asks a linked node for what is newer than this version of the fleet. None: no answer, or none that is understood.
pub(crate) async fn ask(transport: &Transport, node: NodeId, known_version: u64) -> Option<Gossip> {
    let (waiter, answer) = oneshot::channel();
    let question = [&[QUESTION][..], &known_version.to_le_bytes()].concat();
    transport.call(node, question.into(), |answered| {
        // Whoever asked may have stopped waiting.
        let _ = waiter.send(answered);
    });
    let answered = tokio::time::timeout(ANSWER_TIMEOUT, answer)
        .await
        .ok()?
        .ok()?
        .ok()?;
    let (gossip, _later_fields) = postcard::take_from_bytes(&answered).ok()?;
    Some(gossip)
}

/// Answers questions.
pub(crate) struct GossipSource {
    pub(crate) node_list: watch::Receiver<NodeList>,
    pub(crate) transport: Weak<Transport>,
}

impl GossipSource {
    /// The answer; None when this is another call.
    pub(crate) fn answer(&self, call: &[u8]) -> Option<Bytes> {
        let known_version = match call.split_first()? {
            (&QUESTION, version) => u64::from_le_bytes(version.try_into().ok()?),
            _ => return None,
        };
        let links = self.transport.upgrade().map(|transport| live_peers(&transport));
        let gossip = Gossip {
            node_list: Some(self.node_list.borrow().clone())
                .filter(|node_list| node_list.version > known_version),
            links: links.into_iter().flatten().map(|node| node.0).collect(),
        };
        let answer = postcard::to_stdvec(&gossip).expect("plain data always has a byte form");
        Some(answer.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(source: &GossipSource, known_version: u64) -> Gossip {
        let question = [&[QUESTION][..], &known_version.to_le_bytes()].concat();
        postcard::from_bytes(&source.answer(&question).expect("a question")).expect("an answer")
    }

    #[test]
    fn only_what_is_newer_is_told_and_only_to_who_asks() {
        let node_list = NodeList {
            version: 7,
            ..NodeList::default()
        };
        let source = GossipSource {
            node_list: watch::Sender::new(node_list.clone()).subscribe(),
            transport: Weak::new(),
        };
        assert_eq!(asked(&source, 6).node_list, Some(node_list));
        assert_eq!(asked(&source, 7), Gossip::default());
        for other in [&b""[..], &[QUESTION], &[1; 9], &[QUESTION; 10]] {
            assert_eq!(source.answer(other), None);
        }
    }

    #[test]
    fn a_node_reaches_others_when_it_is_linked_to_each() {
        let gossip = Gossip {
            node_list: None,
            links: BTreeSet::from([1, 3]),
        };
        assert!(gossip.reaches([NodeId(3), NodeId(1)].iter()));
        assert!(!gossip.reaches([NodeId(3), NodeId(2)].iter()));
    }
}
