//! What only a node itself knows of its ranges, told to whoever decides where ranges belong: how large those are that it leads, how much they
//! are used, and who votes in them.

use super::ANSWER_TIMEOUT;
use crate::apply::{Audits, Loads};
use crate::view::View;
use bytes::Bytes;
use multiraft::{GroupId, Membership, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use transport_quic::Transport;

/// The first byte of a question, and of its answer. A node that does not know it answers with a refusal that begins otherwise.
const QUESTION: u8 = 4;
/// So many measurements make the average, if there is one a second: a new load counts half after a minute.
const MEASUREMENTS: u32 = 90;
/// An average that was not kept up for so long says nothing of the present.
const OLD: Duration = Duration::from_secs(30);

/// What a node tells.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    /// The ranges that it leads.
    pub(crate) led: Vec<Used>,
    /// How many replicas it has.
    pub(crate) replicas: u64,
    /// Ranges whose replica there is barred.
    pub(crate) barred: Vec<u64>,
    /// How often it moved ranges to balance within the last hour, whenever it led the meta group.
    pub(crate) moves: BTreeMap<u64, u32>,
}

/// A range as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Used {
    pub(crate) range: u64,
    /// Of its keys and values; 0 while they are being counted.
    pub(crate) bytes: u64,
    /// Per second.
    pub(crate) requests: u64,
    /// Nodes whose replicas do not vote.
    pub(crate) learners: Vec<u64>,
}

/// A range as it was told over the last minutes. Requests jump, and to move ranges for a moment's load would help nobody.
#[derive(Debug, Default)]
pub(crate) struct Usual {
    /// What was told last, but for requests, which are the average.
    pub(crate) used: Used,
    requests: f64,
    measurements: u32,
    told: Option<Instant>,
}

impl Usual {
    /// It is used like this now. The first measurements all count alike.
    pub(crate) fn follow(&mut self, used: Used, now: Instant) {
        if self.told.replace(now).is_some_and(|told| now - told > OLD) {
            self.measurements = 0;
        }
        self.measurements = MEASUREMENTS.min(self.measurements + 1);
        self.requests += (used.requests as f64 - self.requests) / f64::from(self.measurements);
        let requests = self.requests.round() as u64;
        self.used = Used { requests, ..used };
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_jumps_are_smoothed_too_and_what_is_old_does_not_count() {
        let (mut usual, start) = (Usual::default(), Instant::now());
        let mut follow = |second, requests| {
            let used = Used {
                requests,
                ..Used::default()
            };
            usual.follow(used, start + Duration::from_secs(second));
            usual.used.requests
        };
        assert_eq!([follow(0, 80), follow(1, 0)], [80, 40]);
        assert_eq!((2..900).map(|second| follow(second, 10)).last(), Some(10));
        assert_eq!(follow(900, 70), 11);
        assert_eq!(follow(2000, 5000), 5000);
    }
}
