//! The calls for feeds and pinned cuts that only one particular node can serve.
//!
//! A reader waits here and not in the router, because the router takes a request that stays at another node for
//! a sign that the node has failed.

use crate::admin::Overview;
use bytes::Bytes;
use flotilla_client::internal::protocol::spans::{CutId, Position, SpanRefusal, SpanResponse};
use flotilla_gateway::native::spans::owned;
use flotilla_kv::database::TenantId;
use flotilla_kv::spans::KeySpan;
use flotilla_range::encoded_with;
use flotilla_range::time::every;
use flotilla_range::view::{PinLost, View};
use flotilla_router::call_kind::CallKind;
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The interval at which a reader polls a range whose leader it cannot wait at.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which a waiting reader checks whether its range has another leader.
const LEADER_POLL: Duration = Duration::from_millis(500);
/// The time that a leader gets to respond after a wait has ended.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// The size of the memtables below which a pin copies them faster than a checkpoint would flush them.
const CHECKPOINT_BYTES_MIN: u64 = 4 << 20;
/// The interval at which a node checks whether a requested checkpoint is complete.
const CHECKPOINT_POLL: Duration = Duration::from_millis(5);
/// The interval at which a node looks for pinned cuts that are no longer read.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// The response to `Wait` if nothing has happened.
const UNCHANGED: &[u8] = &[0];
/// The response to `Checkpoint`, and to `Wait` if the reader should read again. It is also the positive response to
/// `HasClaim`, whose negative one is `UNCHANGED`.
pub(super) const DONE: &[u8] = &[1];

/// A call from the node to which a client is connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PeerCall {
    /// Waits until `group` has a change above `version`, or this node no longer leads all of `span` in it.
    Wait {
        group: u64,
        span: KeySpan,
        version: u64,
        wait_ms: u32,
    },
    /// Flushes the node's memtables.
    Checkpoint,
    /// Returns the cut that this node has taken, as an encoded `SpanResponse`.
    Describe(CutId),
    /// Returns a page of pinned rows, as an encoded `SpanResponse`.
    Read(CutId, KeySpan),
    /// Reads as `Read` does, and continues the collection at the span's start at the given part.
    Continue(CutId, KeySpan, Vec<u8>),
    /// Asks whether the node has pinned a cut for a user of the tenant with this ID.
    HasClaim(u32),
}

encoded_with!(CallKind::Span.tag() => PeerCall);

impl Overview {
    /// Serves an encoded call from another node or from this one. Malformed bytes get an empty reply.
    pub(crate) fn serve_peer(self: Arc<Self>, call: &[u8], reply: impl FnOnce(Bytes) + Send + 'static) {
        let runtime = self.runtime.clone();
        match PeerCall::decode(call) {
            Some(PeerCall::Wait {
                group,
                span,
                version,
                wait_ms,
            }) => drop(runtime.spawn(async move {
                let wait = Duration::from_millis(wait_ms.into()).min(super::WAIT_MAX);
                let waited = timeout(wait, changed(&self.view, GroupId(group), &span, version)).await;
                reply(Bytes::from_static(if waited.is_ok() { DONE } else { UNCHANGED }));
            })),
            Some(PeerCall::Checkpoint) => drop(runtime.spawn(async move {
                // After the timeout, the cut only has to copy more rows.
                let _ = timeout(super::CHECKPOINT_WAIT_MAX, self.checkpoint()).await;
                reply(Bytes::from_static(DONE));
            })),
            Some(PeerCall::HasClaim(tenant)) => {
                let has_claim = self.has_claim(TenantId(tenant));
                reply(Bytes::from_static(if has_claim { DONE } else { UNCHANGED }));
            }
            Some(PeerCall::Describe(cut)) => {
                self.tenant_cuts.keep(cut);
                let described = self.view.pins().keep(cut, Instant::now()).ok_or(PinLost::Unknown);
                reply(self.pinned(described.map(|cut| SpanResponse::Cut(Arc::unwrap_or_clone(cut)))));
            }
            Some(PeerCall::Read(cut, span)) => {
                drop(runtime.spawn_blocking(move || reply(self.read_cut(cut, &span, &[]))))
            }
            Some(PeerCall::Continue(cut, span, from)) => {
                runtime.spawn_blocking(move || reply(self.read_cut(cut, &span, &from)));
            }
            None => reply(Bytes::new()),
        }
    }

    fn read_cut(&self, cut: CutId, span: &KeySpan, from: &[u8]) -> Bytes {
        self.view.pins().keep(cut, Instant::now());
        self.pinned(self.view.pins().read(cut, span, from).map(SpanResponse::Listing))
    }

    fn pinned(&self, response: Result<SpanResponse, PinLost>) -> Bytes {
        let lost = |why| SpanResponse::Refused(SpanRefusal::CutLost(format!("node {} {why}", self.node.0)));
        response.unwrap_or_else(lost).encode()
    }

    /// Requests a checkpoint unless the memtables are small, and waits until one is complete.
    async fn checkpoint(&self) {
        let stats = || self.store.upgrade().map(|store| store.stats());
        if stats().is_none_or(|stats| stats.memtable_bytes < CHECKPOINT_BYTES_MIN) {
            return;
        }
        let count = || stats().map(|stats| stats.checkpoints);
        let before = count();
        self.store.upgrade().inspect(|store| store.want_checkpoint());
        while count() == before {
            sleep(CHECKPOINT_POLL).await; // pace: The store reports checkpoints only to its workers.
        }
    }

    /// Sends a call to `node`, which may be this node. Returns `None` if it does not respond in time.
    pub(super) async fn call_peer(
        self: &Arc<Self>,
        node: NodeId,
        call: &PeerCall,
        limit: Duration,
    ) -> Option<Bytes> {
        let (done, response) = oneshot::channel();
        if node == self.node {
            self.clone()
                .serve_peer(&call.encode(), |response| drop(done.send(Some(response))));
        } else {
            self.transport
                .upgrade()?
                .call(node, call.encode(), |response| drop(done.send(response.ok())));
        }
        timeout(limit, response).await.ok()?.ok()?
    }

    /// Waits for up to `wait` for a change after `position`. Returns `false` if there has been none.
    pub(super) async fn wait_for_change(self: &Arc<Self>, position: &Position, wait: Duration) -> bool {
        let (group, leader) = {
            let routes = self.view.routes();
            let group = routes.group_of(&position.span.start);
            (group, routes.leader(group))
        };
        let call = PeerCall::Wait {
            group: group.0,
            span: owned(&position.span),
            version: position.version,
            wait_ms: wait.as_millis() as u32,
        };
        let at_leader = async {
            let response = match leader {
                Some(leader) => self.call_peer(leader, &call, wait + RESPONSE_TIMEOUT).await,
                None => None,
            };
            let response = response.filter(|response| [UNCHANGED, DONE].contains(&&response[..]));
            if response.is_none() {
                sleep(POLL_INTERVAL).await; // pace: Without a link to the leader, the reader polls through a relay.
            }
            response.is_none_or(|response| response != UNCHANGED)
        };
        // A leader that is stopped or cut off cannot end the wait, but this node may learn of its successor.
        let replaced = async {
            while self.view.routes().leader(group) == leader {
                sleep(LEADER_POLL).await; // pace: The route table has no notifications.
            }
        };
        tokio::select! {
            has_changed = at_leader => has_changed,
            () = replaced => true,
        }
    }
}

/// Returns when `group` has recorded a change above `version`, or when this node does not lead all of `span` in it.
async fn changed(view: &View, group: GroupId, span: &KeySpan, version: u64) {
    let is_served = || {
        let holds = view
            .of(group)
            .is_some_and(|range| range.span().overlap(span.as_span()) == Some(span.as_span()));
        holds && view.leads(group).is_some() && view.frozen(group).is_none()
    };
    if is_served() {
        let mut last_change = view.feeds().subscribe(group);
        while *last_change.borrow_and_update() <= version
            && is_served()
            && last_change.changed().await.is_ok()
        {}
    }
}

/// Releases the pinned cuts that are no longer read, until the future is dropped.
pub(crate) async fn expire_pins(view: &View) {
    let mut interval = every(EXPIRY_INTERVAL);
    loop {
        interval.tick().await;
        view.pins().expire(Instant::now());
    }
}
