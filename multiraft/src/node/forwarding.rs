//! Sends the writes that wait for one node as one call, whatever their groups.
//!
//! A write is sent at once if no other is in flight to its node, so a lone writer loses no time. Otherwise it
//! waits for a task, which runs when the writers that are ready have had their turn.
//!
//! The reply holds the outcomes that were ready together. If others remain, it has a token with which the sender
//! collects them (`forwarded.rs`). A slow group therefore delays the other writes of its call only briefly.

use super::Error;
use super::calls::{Attempt, Miss, Request, attempt_of, pack};
use super::roster::Roster;
use super::waits::pack_with_wait;
use super::write_lists::{ForwardedWrite, Outcomes};
use crate::parts::OpenNetwork;
use crate::types::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The size in bytes from which a command has a call of its own.
const LARGE_BYTES: usize = 16 << 10;
/// The most writes in one call. With `LARGE_BYTES`, this keeps the call below the size limit of the network.
const WRITES_MAX: usize = 512;
/// The pause before a request for the remaining outcomes is sent again.
const COLLECT_PAUSE: Duration = Duration::from_millis(10);
/// The feature level from which a node knows [`Request::Writes`].
const WRITES_LEVEL: u16 = 2;

/// The callers of the writes in one call, by position. A caller is taken when it gets its outcome.
type Callers = Vec<Option<oneshot::Sender<Attempt>>>;

/// The writes that this node forwards to others.
pub(super) struct Forwarder {
    network: Arc<dyn OpenNetwork>,
    roster: Weak<Roster>,
    runtime: Handle,
    queues: Mutex<BTreeMap<NodeId, PeerQueue>>,
}

#[derive(Default)]
struct PeerQueue {
    /// The number of calls with writes that have not ended.
    in_flight: usize,
    /// The writes that a task is about to send.
    waiting: Vec<(ForwardedWrite, oneshot::Sender<Attempt>)>,
}

/// A call that counts as in flight until this value is dropped.
struct CallInFlight {
    /// The reference is weak, because the network holds this value, and the forwarder holds the network.
    forwarder: Weak<Forwarder>,
    node: NodeId,
}

impl Drop for CallInFlight {
    fn drop(&mut self) {
        if let Some(forwarder) = self.forwarder.upgrade() {
            forwarder.queues.lock().entry(self.node).or_default().in_flight -= 1;
        }
    }
}

impl Forwarder {
    pub(super) fn new(
        network: Arc<dyn OpenNetwork>,
        roster: &Arc<Roster>,
        runtime: Handle,
    ) -> Arc<Forwarder> {
        Arc::new(Forwarder {
            network,
            roster: Arc::downgrade(roster),
            runtime,
            queues: Mutex::default(),
        })
    }

    /// Sends `write` to `node` once, and returns a future for its outcome.
    pub(super) fn forward(
        self: &Arc<Self>,
        node: NodeId,
        write: ForwardedWrite,
    ) -> impl Future<Output = Attempt> + Unpin + use<> {
        let (caller, mut outcome) = oneshot::channel();
        self.submit(node, write, caller);
        poll_fn(move |context| {
            Pin::new(&mut outcome)
                .poll(context)
                .map(|sent| sent.map_err(|_| Error::Unknown)?)
        })
    }

    fn submit(self: &Arc<Self>, node: NodeId, write: ForwardedWrite, caller: oneshot::Sender<Attempt>) {
        let mut queues = self.queues.lock();
        let queue = queues.entry(node).or_default();
        let is_first = queue.waiting.is_empty();
        if (is_first && queue.in_flight == 0) || write.payload.len() >= LARGE_BYTES {
            drop(queues);
            return self.send_alone(node, &write, caller);
        }
        queue.waiting.push((write, caller));
        drop(queues);
        if is_first {
            let forwarder = Arc::clone(self);
            self.runtime.spawn(async move { forwarder.send_waiting(node) });
        }
    }

    fn send_waiting(self: &Arc<Self>, node: NodeId) {
        let waiting = std::mem::take(&mut self.queues.lock().entry(node).or_default().waiting);
        let level = self.roster.upgrade().map_or(0, |roster| roster.level_of(node));
        let mut waiting = waiting.into_iter();
        while waiting.len() > 1 && level >= WRITES_LEVEL {
            let mut body = Vec::new();
            let mut callers = Vec::with_capacity(waiting.len().min(WRITES_MAX));
            for (write, caller) in waiting.by_ref().take(WRITES_MAX) {
                write.encode(&mut body);
                callers.push(Some(caller));
            }
            self.send_together(node, &body, callers);
        }
        waiting.for_each(|(write, caller)| self.send_alone(node, &write, caller));
    }

    fn begin_call(self: &Arc<Self>, node: NodeId) -> CallInFlight {
        self.queues.lock().entry(node).or_default().in_flight += 1;
        let forwarder = Arc::downgrade(self);
        CallInFlight { forwarder, node }
    }

    fn send_alone(self: &Arc<Self>, node: NodeId, write: &ForwardedWrite, caller: oneshot::Sender<Attempt>) {
        let call = pack_with_wait(&Request::Write(write.group), write.wait_max, &write.payload);
        let in_flight = self.begin_call(node);
        let answer = move |reply| {
            // The caller may write again at once, and must then find no call in flight.
            drop(in_flight);
            drop(caller.send(attempt_of(node, reply)));
        };
        self.network.call(node, call, Box::new(answer));
    }

    /// Sends the writes of `callers`. A caller that is dropped without an outcome reports `Unknown`.
    fn send_together(self: &Arc<Self>, node: NodeId, body: &[u8], mut callers: Callers) {
        let in_flight = self.begin_call(node);
        let answer = move |reply| match attempt_of(node, reply).map(|reply| Outcomes::decode(&reply)) {
            Ok(Some(Outcomes {
                outcomes,
                token: None,
            })) => {
                drop(in_flight);
                deliver(outcomes, &mut callers);
            }
            Ok(Some(Outcomes {
                outcomes,
                token: Some(token),
            })) => {
                deliver(outcomes, &mut callers);
                if let Some(forwarder) = in_flight.forwarder.upgrade() {
                    let runtime = forwarder.runtime.clone();
                    runtime.spawn(async move { forwarder.collect(in_flight, token, callers).await });
                }
            }
            Ok(None) => {}
            Err(miss) => fail_all(callers, &miss),
        };
        self.network
            .call(node, pack(&Request::Writes, body), Box::new(answer));
    }

    /// Fetches the remaining outcomes for as long as a caller waits. The writes may have taken effect, so no
    /// failure of these calls is passed on.
    async fn collect(&self, in_flight: CallInFlight, mut token: u64, mut callers: Callers) {
        let node = in_flight.node;
        while callers.iter().flatten().any(|caller| !caller.is_closed()) {
            let (sender, reply) = oneshot::channel();
            let answer = Box::new(|reply| drop(sender.send(reply)));
            self.network
                .call(node, pack(&Request::Collect(token), &[]), answer);
            let Ok(reply) = reply.await else { return };
            match attempt_of(node, reply).map(|reply| Outcomes::decode(&reply)) {
                Ok(Some(Outcomes {
                    outcomes,
                    token: next,
                })) => {
                    deliver(outcomes, &mut callers);
                    let Some(next) = next else { return };
                    token = next;
                }
                // pace: The call was not sent, for example because the link is full, and the node keeps the outcomes.
                Err(Miss::Unreachable(_)) => tokio::time::sleep(COLLECT_PAUSE).await,
                Ok(None) | Err(_) => return,
            }
        }
    }
}

fn deliver(outcomes: Vec<(u32, Attempt)>, callers: &mut Callers) {
    for (position, outcome) in outcomes {
        if let Some(caller) = callers.get_mut(position as usize).and_then(Option::take) {
            drop(caller.send(outcome));
        }
    }
}

fn fail_all(callers: Callers, miss: &Miss) {
    for caller in callers.into_iter().flatten() {
        drop(caller.send(Err(miss.clone())));
    }
}
