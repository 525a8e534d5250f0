//! What only a node itself knows of its ranges, told to whoever decides where ranges belong: how large those are that it leads, how much they
//! are used, and who votes in them.

use super::ANSWER_TIMEOUT;
use crate::apply::{Audits, Loads};
use crate::placement::usage::{Usage, Used};
use crate::view::View;
use bytes::Bytes;
use multiraft::{GroupId, Membership, NodeId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;
use transport_quic::Transport;

/// The first byte of a question, and of its answer. A node that does not know it answers with a refusal that begins otherwise.
const QUESTION: u8 = 4;

/// What others on this node have found out, until somebody asks.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    learners: Mutex<BTreeMap<GroupId, Vec<u64>>>,
    moves: Mutex<BTreeMap<u64, u32>>,
}

impl Notes {
    /// A group that is led here has these members.
    pub(crate) fn members(&self, group: GroupId, membership: &Membership) {
        let homes = membership
            .learners
            .iter()
            .filter_map(|id| membership.nodes.get(id));
        match homes.map(|node| node.0).collect::<Vec<_>>() {
            none if none.is_empty() => lock(&self.learners).remove(&group),
            some => lock(&self.learners).insert(group, some),
        };
    }

    /// Nodes whose replicas do not vote, by group, as of when it was last led here.
    pub(crate) fn learners(&self) -> BTreeMap<GroupId, Vec<u64>> {
        lock(&self.learners).clone()
    }

    /// The scheduler here has moved these ranges so often.
    pub(crate) fn moved(&self, moves: BTreeMap<u64, u32>) {
        *lock(&self.moves) = moves;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Answers questions.
pub(crate) struct UsageSource {
    pub(crate) loads: Arc<Loads>,
    pub(crate) audits: Arc<Audits>,
    pub(crate) view: View,
    pub(crate) notes: Arc<Notes>,
}

impl UsageSource {
    /// The answer; None when this is another call.
    pub(crate) fn answer(&self, call: &[u8]) -> Option<Bytes> {
        (call == [QUESTION]).then(|| {
            let answer = postcard::to_extend(&self.here(), vec![QUESTION]);
            answer.expect("plain data always has a byte form").into()
        })
    }

    /// What this node tells.
    pub(crate) fn here(&self) -> Usage {
        let (rates, learners) = (self.loads.rates(), self.notes.learners());
        let used = |group: GroupId| {
            let load = rates.get(&group).filter(|_| group != GroupId::META);
            let load = load.copied().unwrap_or_default();
            Used {
                range: group.0,
                bytes: load.bytes.unwrap_or(0),
                requests: (load.reads + load.writes).round() as u64,
                learners: learners.get(&group).cloned().unwrap_or_default(),
            }
        };
        let barred: Vec<u64> = self.audits.barred().keys().map(|group| group.0).collect();
        Usage {
            led: self.view.led_here().into_iter().map(used).collect(),
            replicas: (self.view.led().len() + barred.len()) as u64,
            barred,
            moves: lock(&self.notes.moves).clone(),
        }
    }
}

/// Asks a linked node. None: no answer, or none that is understood.
pub(crate) async fn ask(transport: &Transport, node: NodeId) -> Option<Usage> {
    let (waiter, answer) = oneshot::channel();
    transport.call(node, Bytes::from_static(&[QUESTION]), |answered| {
        // Whoever asked may have stopped waiting.
        let _ = waiter.send(answered);
    });
    let Ok(Ok(Ok(answered))) = tokio::time::timeout(ANSWER_TIMEOUT, answer).await else {
        return None;
    };
    let said = answered.strip_prefix(&[QUESTION]);
    said.and_then(|said| postcard::from_bytes(said).ok())
}
