//! Carries published messages to the subscribers on all nodes. It writes nothing to a log.
//!
//! Each tenant has a bus of its own on every node, so tenants share neither channels nor queues.
//!
//! Each node knows only its own subscribers (`registry`), so it sends every message to all nodes, including
//! itself. The messages of one node are numbered and travel in that order, in batches (`outbox`). A receiver
//! skips the numbers that it has seen, so a batch can be repeated. If numbers are missing, it disconnects the
//! subscribers that may have missed a message, because Redis clients expect no loss on an open connection.

pub(crate) mod key_events;
mod outbox;
pub(crate) mod receivers;
pub(crate) mod registry;
pub(crate) mod subscriber;
pub(crate) mod wire;

use crate::limits::{BUS_TICK, PEER_TIMEOUT};
use crate::memory::{Charge, ClientMemory};
use crate::peer_call::for_tenant;
use bytes::Bytes;
use flotilla_kv::database::TenantId;
use flotilla_router::service::{Respond, Service};
use multiraft::NodeId;
use outbox::{Flight, Outbox, PublishCallback};
use parking_lot::Mutex;
use registry::{PubSubCounters, Registry};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Waker};
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use wire::{Batch, Message, Request, Response};

/// The subscriptions of one node, and its messages on their way to all nodes.
pub(crate) struct Bus {
    tenant: TenantId,
    service: Arc<dyn Service>,
    /// The gateway's runtime. Tests without sockets have none.
    runtime: Option<Handle>,
    counters: Arc<PubSubCounters>,
    pub(crate) registry: Mutex<Registry>,
    outbox: Mutex<Outbox>,
    /// Wakes `maintain` when a message is published.
    activity: Notify,
}

impl Bus {
    /// Returns a bus that calls other nodes through `service`. Their calls must be passed to `on_call`.
    pub(crate) fn new(
        tenant: TenantId,
        service: Arc<dyn Service>,
        counters: Arc<PubSubCounters>,
        memory: &Arc<ClientMemory>,
    ) -> Arc<Bus> {
        let started = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let epoch = u64::try_from(started.as_nanos()).unwrap_or_default();
        Arc::new(Bus {
            tenant,
            runtime: Handle::try_current().ok(),
            registry: Mutex::new(Registry::new(counters.clone(), memory)),
            outbox: Mutex::new(Outbox::new(service.node(), epoch, Charge::new(memory, 0))),
            activity: Notify::new(),
            counters,
            service,
        })
    }

    /// Returns `true` if so many messages are on their way that PUBLISH should be rejected.
    pub(crate) fn is_full(&self) -> bool {
        self.outbox.lock().is_full()
    }

    /// Sends `message` to all nodes, and passes the number of its receivers to `done`.
    pub(crate) fn publish(self: &Arc<Self>, message: Message, done: PublishCallback) {
        self.counters.published.fetch_add(1, Ordering::Relaxed);
        self.refresh_peers();
        self.update(|outbox, now| outbox.push(message, done, now));
        self.activity.notify_one();
    }

    /// Applies timeouts and retries unreachable nodes. It never returns, and sleeps while nothing is published.
    pub(crate) async fn maintain(self: &Arc<Self>) {
        loop {
            if self.outbox.lock().is_idle() {
                self.activity.notified().await;
            }
            // pace: Timeouts and retries need no finer resolution.
            tokio::time::sleep(BUS_TICK).await;
            self.refresh_peers();
            self.update(Outbox::expire);
        }
    }

    /// Passes the current nodes to the outbox, at most once in a tick.
    ///
    /// The outbox must not be locked while the nodes are listed. Listing them takes a lock that the transport also
    /// holds while it fails the calls of a replaced link, and the callbacks of those calls lock the outbox.
    fn refresh_peers(&self) {
        let now = Instant::now();
        if self.outbox.lock().needs_peers(now) {
            let peers = self.service.peers();
            self.outbox.lock().set_peers(now, peers);
        }
    }

    /// Changes the outbox. Then sends the batches that are due, and reports the messages that have arrived.
    fn update(self: &Arc<Self>, change: impl FnOnce(&mut Outbox, Instant)) {
        let mut outbox = self.outbox.lock();
        let now = Instant::now();
        change(&mut outbox, now);
        let arrived = outbox.settle(now);
        let batches = outbox.batches(now);
        drop(outbox);
        arrived.into_iter().for_each(|(done, receivers)| done(receivers));
        for (flight, batch) in batches {
            self.send(flight, batch);
        }
    }

    fn send(self: &Arc<Self>, flight: Flight, batch: Batch) {
        let bus = self.clone();
        self.call(flight.to, Request::Publish(batch), move |response| {
            let counts = match response {
                Some(Response::Counts(counts)) => Some(counts),
                _ => None,
            };
            bus.update(|outbox, now| outbox.complete(flight, counts, now));
        });
    }

    /// Returns the responses of all nodes that answer `request` within `PEER_TIMEOUT`, including this one.
    pub(crate) async fn ask_all(self: &Arc<Self>, request: Request) -> Vec<Response> {
        let (sender, mut arriving) = mpsc::unbounded_channel();
        for peer in self.service.peers() {
            let sender = sender.clone();
            // The channel holds at most one response for each node.
            self.call(peer, request.clone(), move |response| drop(sender.send(response)));
        }
        drop(sender);
        let mut responses = vec![self.respond(request).await];
        let deadline = tokio::time::Instant::now() + PEER_TIMEOUT;
        while let Ok(Some(response)) = tokio::time::timeout_at(deadline, arriving.recv()).await {
            responses.extend(response);
        }
        responses
    }

    fn call(
        self: &Arc<Self>,
        to: NodeId,
        request: Request,
        done: impl FnOnce(Option<Response>) + Send + 'static,
    ) {
        if to == self.service.node() {
            return self.serve(request, |response| done(Some(response)));
        }
        let done = Box::new(|response: Option<Bytes>| done(response.and_then(Response::decode)));
        self.service
            .call_peer(to, for_tenant(self.tenant, request.encode()), done);
    }

    /// Serves a call from the bus of another node.
    pub(crate) fn on_call(self: &Arc<Self>, request: Bytes, respond: Respond) {
        match Request::decode(request) {
            Some(request) => self.serve(request, |response| respond(Some(response.encode()))),
            None => respond(None),
        }
    }

    /// Executes `request` on the gateway's runtime. The caller's thread may also run Raft groups, which must not
    /// wait while many patterns are matched.
    fn serve(self: &Arc<Self>, request: Request, done: impl FnOnce(Response) + Send + 'static) {
        let bus = self.clone();
        let run = async move { done(bus.respond(request).await) };
        let Some(runtime) = &self.runtime else {
            // The future waits for nothing, and only yields.
            let mut run = pin!(run);
            let mut context = Context::from_waker(Waker::noop());
            while run.as_mut().poll(&mut context).is_pending() {}
            return;
        };
        drop(runtime.spawn(run));
    }

    /// Executes the request of a node, which may be this one. Other tasks run between the steps of a costly batch.
    pub(crate) async fn respond(&self, request: Request) -> Response {
        match request {
            Request::Names(kind, pattern) => self.registry.lock().list(kind, &pattern),
            Request::Counts(kind, names) => self.registry.lock().counts(kind, &names),
            Request::Receivers(kind, channel) => {
                let payload = Bytes::new();
                let receivers = self.registry.lock().receivers(&Message {
                    kind,
                    channel,
                    payload,
                });
                Response::Counts(vec![u32::try_from(receivers).unwrap_or(u32::MAX)])
            }
            Request::Publish(batch) => {
                let arrived = Instant::now();
                let mut counts = Vec::new();
                while !self.registry.lock().receive(&batch, arrived, &mut counts) {
                    tokio::task::yield_now().await;
                }
                Response::Counts(counts)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_range::view::RangeRoute;
    use multiraft::{GroupId, Ticket};
    use std::sync::{OnceLock, Weak};

    /// A service that only records whether the outbox was locked when its peers were listed.
    #[derive(Default)]
    struct Probe {
        bus: OnceLock<Weak<Bus>>,
        was_locked: OnceLock<bool>,
    }

    impl Service for Probe {
        fn submit(&self, _: flotilla_router::service::Request, _: Ticket) {}

        fn group_of(&self, _: &[u8]) -> GroupId {
            GroupId::META
        }

        fn ranges(&self) -> Vec<RangeRoute> {
            Vec::new()
        }

        fn layout(&self) -> u64 {
            0
        }

        fn peers(&self) -> Vec<NodeId> {
            let bus = self.bus.get().and_then(Weak::upgrade).unwrap();
            self.was_locked.get_or_init(|| bus.outbox.is_locked());
            Vec::new()
        }
    }

    #[test]
    fn the_outbox_is_unlocked_while_the_peers_are_listed() {
        let probe = Arc::new(Probe::default());
        let bus = Bus::new(
            TenantId::DEFAULT,
            probe.clone(),
            Arc::default(),
            &ClientMemory::new(1 << 30),
        );
        probe.bus.set(Arc::downgrade(&bus)).unwrap();
        let message = Message {
            kind: wire::Kind::Channel,
            channel: Bytes::from_static(b"channel"),
            payload: Bytes::new(),
        };
        bus.publish(message, Box::new(drop));
        assert_eq!(probe.was_locked.get(), Some(&false));
    }
}
