//! Maintains a link to each peer. One task per peer shakes hands, runs the link until it fails, and starts
//! again after a pause.

use super::gate::{Admission, Gate};
use super::limits::{BACKOFF_MAX, BACKOFF_MIN};
use super::link::Link;
use super::lock;
use super::route::Route;
use super::transport::AnyTransport;
use super::wire::{Body, Hello, Response};
use crate::types::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

/// The peers of a node, and the links to them.
pub(super) struct Dialer {
    pub(super) gate: Arc<Gate>,
    transport: AnyTransport,
    runtime: Handle,
    peers: Mutex<BTreeMap<NodeId, (Arc<Peer>, AbortHandle)>>,
    /// The number of handshakes that this process has started.
    attempts: Arc<AtomicU64>,
}

struct Peer {
    gate: Arc<Gate>,
    route: Arc<Route>,
    attempts: Arc<AtomicU64>,
    /// The link, or the reason why there is none.
    link: Mutex<Result<Arc<Link>, String>>,
}

impl Dialer {
    pub(super) fn new(gate: Arc<Gate>, transport: AnyTransport, runtime: Handle) -> Dialer {
        Dialer {
            gate,
            transport,
            runtime,
            peers: Mutex::default(),
            attempts: Arc::default(),
        }
    }

    /// Returns the link to `node`, or the reason why there is none.
    pub(super) fn link(&self, node: NodeId) -> Result<Arc<Link>, String> {
        let peers = lock(&self.peers);
        let (peer, _) = peers
            .get(&node)
            .ok_or("its address is unknown: add it to the peers")?;
        lock(&peer.link).clone()
    }

    pub(super) fn set_peer(&self, node: NodeId, address: &str) {
        let mut peers = lock(&self.peers);
        let is_known = peers
            .get(&node)
            .is_some_and(|(peer, _)| *peer.route.address == *address);
        if is_known || node == self.gate.node {
            return;
        }
        let peer = Arc::new(Peer {
            gate: Arc::clone(&self.gate),
            route: Arc::new(Route::new(
                Arc::clone(&self.transport),
                self.gate.node,
                node,
                address,
            )),
            attempts: Arc::clone(&self.attempts),
            link: Mutex::new(Err("it has not responded yet".to_owned())),
        });
        let task = self.runtime.spawn(Arc::clone(&peer).maintain());
        let replaced = peers.insert(node, (peer, task.abort_handle()));
        drop(peers);
        if let Some((_, task)) = replaced {
            task.abort();
        }
    }

    pub(super) fn remove_peer(&self, node: NodeId) {
        let removed = lock(&self.peers).remove(&node);
        if let Some((_, task)) = removed {
            task.abort();
        }
        self.gate.revoke(node);
    }
}

impl Peer {
    async fn maintain(self: Arc<Self>) {
        let mut newcomers = self.gate.newcomers.subscribe();
        let mut backoff = BACKOFF_MIN;
        loop {
            let began = Instant::now();
            let why = match self.shake_hands().await {
                Ok((session, admission)) => self.run_link(session, admission).await,
                Err(why) => why,
            };
            self.record_failure(why);
            // A link that fails at once must not reset the backoff, or it would be dialed in a tight loop.
            if began.elapsed() > BACKOFF_MAX {
                backoff = BACKOFF_MIN;
            }
            let _ = timeout(backoff, newcomers.changed()).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    /// Returns the token of a new session once both sides have admitted each other.
    async fn shake_hands(&self) -> Result<(u64, Admission), String> {
        let (gate, to) = (&self.gate, self.route.to);
        let hello = Hello {
            cluster: gate.cluster.clone(),
            to,
            attempt: self.attempts.fetch_add(1, Ordering::Relaxed),
            process: gate.process.clone(),
        };
        let (session, process) = match self.route.exchange(0, Body::Hello(hello)).await? {
            Response::Welcome(session, process) => (session, process),
            Response::Refused(rejection) if rejection.is_final => {
                gate.report_rejection(to, &rejection.words).await;
                return Err(rejection.words);
            }
            other => return Err(other.into_reason()),
        };
        let rejection = match gate.admit(to, process).await {
            Ok(admission) => return Ok((session, admission)),
            Err(rejection) => rejection,
        };
        if rejection.is_final {
            // If this request is lost, the next handshake repeats it.
            let reject = self
                .route
                .exchange(session, Body::Reject(rejection.words.clone()));
            let _ = timeout(BACKOFF_MAX, reject).await;
        }
        Err(rejection.words)
    }

    async fn run_link(&self, session: u64, admission: Admission) -> String {
        let link = Arc::new(Link::new(Arc::clone(&self.route), session));
        *lock(&self.link) = Ok(Arc::clone(&link));
        tracing::info!(
            peer = self.route.to.0,
            address = &*self.route.address,
            "the link is up"
        );
        self.gate.arrivals.linked(self.route.to);
        link.run(admission).await
    }

    /// Marks the link as down, and logs the reason if it has changed.
    fn record_failure(&self, why: String) {
        let before = std::mem::replace(&mut *lock(&self.link), Err(why.clone()));
        if before.err().as_ref() != Some(&why) {
            tracing::warn!(peer = self.route.to.0, address = &*self.route.address, %why, "the link is down");
        }
    }
}
