//! Adapts the transport to the `Network` trait of `multiraft::Builder`, and runs it on a dedicated
//! thread or on the program's runtime.

use crate::calls::{CallError, NotSent, Reply};
use crate::file_watch::{Baseline, FileWatch};
use crate::identity::{CertifiedName, Credentials};
use crate::limits::{BULK_THREADS_TIMEOUT, CALLING_TIME, INTRODUCTION_BYTES_MAX, REJECTION_POLL_INTERVAL};
use crate::refusal::{MUST_END, PeerRejection};
use crate::status::{LinkState, LinkStats};
use crate::transport::{CallSink, Client, ClientSink, Config, FrameSink, Gate, Options, Sinks, Transport};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use multiraft::parts::{Answer, Arrivals, CallFault, Caller, Cause, Metric, Network, OpenNetwork, Rejection};
use multiraft::{Bulk, BulkHandle, Lane, NodeId, Outgoing, RaftNetwork};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The QUIC network for `multiraft::Builder`.
///
/// It uses one UDP port, and connects with mutual TLS to nodes that have a certificate from the same CA.
#[derive(Clone, Debug)]
pub struct Quic {
    credentials: Credentials,
    listen: SocketAddr,
    peers: BTreeMap<NodeId, String>,
    options: Options,
    runtime: Option<Handle>,
}

impl Quic {
    /// Creates a network that listens on `listen`. By default, the node also advertises this address to other
    /// nodes.
    pub fn new(credentials: Credentials, listen: SocketAddr) -> Quic {
        Quic {
            credentials,
            listen,
            peers: BTreeMap::new(),
            options: Options::default(),
            runtime: None,
        }
    }

    /// Adds the addresses of other nodes, as `host:port`.
    ///
    /// One node of the cluster is enough, because this node learns the other addresses from it and stores
    /// them. An entry for this node itself sets the address that it advertises instead of its listen address.
    pub fn peers<A: ToString>(mut self, peers: impl IntoIterator<Item = (NodeId, A)>) -> Quic {
        let peers = peers
            .into_iter()
            .map(|(node, address)| (node, address.to_string()));
        self.peers.extend(peers);
        self
    }

    /// Replaces the default transport options.
    pub fn options(self, options: Options) -> Quic {
        Quic { options, ..self }
    }

    /// Runs the transport as tasks on `runtime`, instead of on a thread of its own. If `Builder::runtime`
    /// gets the same runtime, a message needs no switch between threads to reach its worker.
    ///
    /// **A blocked runtime then also stops the node's heartbeats and votes.** If a task or the state machine
    /// blocks it for an election timeout, the node's groups elect other leaders. After five seconds, its
    /// links close too. The transport itself blocks a thread of the runtime while it writes a small file for
    /// a new link, so a disk that hangs can block the runtime. A node with a `CustomStorage` cannot use this,
    /// because that write could wait for a task of the blocked runtime.
    ///
    /// The node can be started and dropped on any thread, including those of `runtime`. It stops if the
    /// runtime shuts down. A node that stops does not wait for its peers to confirm that their links have
    /// closed.
    ///
    /// # Panics
    ///
    /// The runtime must have I/O and its timer enabled. Otherwise, the start of the node or its tasks panic.
    pub fn runtime(self, runtime: Handle) -> Quic {
        Quic {
            runtime: Some(runtime),
            ..self
        }
    }
}

impl Network for Quic {
    fn cluster(&self) -> [u8; 16] {
        self.credentials.cluster.0
    }

    /// Validates the configuration and returns the address to advertise. The builder calls this first, so a
    /// wrong certificate is detected before a disk is initialized for the wrong node.
    fn address(&self, node: NodeId) -> Result<String, Cause> {
        if self.credentials.name != CertifiedName::Node(node) {
            return Err(format!(
                "the certificate was issued for {}, but this is node {}",
                self.credentials.name, node.0
            )
            .into());
        }
        let has_port = |address: &str| {
            address
                .rsplit_once(':')
                .is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        if let Some((peer, address)) = self.peers.iter().find(|(_, address)| !has_port(address)) {
            return Err(format!(
                "invalid address `{address}` for node {}: expected host:port",
                peer.0
            )
            .into());
        }
        match self.peers.get(&node) {
            Some(address) => Ok(address.clone()),
            None if self.listen.ip().is_unspecified() || self.listen.port() == 0 => Err(format!(
                "other nodes cannot connect to {}: add this node's address to the peers",
                self.listen
            )
            .into()),
            None => Ok(self.listen.to_string()),
        }
    }

    fn peers(&self) -> BTreeMap<NodeId, String> {
        self.peers.clone()
    }

    fn calling_time(&self) -> Duration {
        CALLING_TIME
    }

    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause> {
        if caller.introduction.len() > INTRODUCTION_BYTES_MAX {
            return Err("this node's address is too long".into());
        }
        // The transport needs a secret that survives restarts. Derive it from the private key, which is
        // confidential and survives restarts too.
        let secret = digest(
            &SHA256,
            &[b"transport-quic secret", self.credentials.key.secret_der()].concat(),
        );
        let config = Config {
            secret: secret.as_ref().try_into()?,
            credentials: self.credentials,
            incarnation: caller.incarnation,
            listen: self.listen,
            peers: caller.peers,
            introduction: caller.introduction,
            options: self.options,
        };
        let open = match &self.runtime {
            Some(runtime) => open_on_runtime(config, arrivals, runtime)?,
            None => open_on_thread(config, arrivals)?,
        };
        Ok(Arc::new(open))
    }

    fn shares_runtime(&self) -> bool {
        self.runtime.is_some()
    }
}

/// Starts the transport on the program's runtime. It does not wait for that runtime, because the caller may
/// occupy its only thread.
fn open_on_runtime(config: Config, arrivals: Arc<dyn Arrivals>, runtime: &Handle) -> Result<Open, Cause> {
    let files = config.credentials.files.clone();
    let transport = Transport::start(config, runtime, sinks(&arrivals))?;
    let certificates = files.map(|files| watch_certificates(files, &transport, runtime));
    let (alive, closed) = oneshot::channel();
    let guard = RuntimeGuard {
        transport: Arc::clone(&transport),
        arrivals,
    };
    transport.shared().tasks.spawn(async move {
        supervise(&guard.transport, &*guard.arrivals, closed).await;
        drop((guard, certificates));
    });
    Ok(Open {
        transport: Arc::downgrade(&transport),
        owner: Mutex::new(Some((alive, TransportOwner::Runtime(transport)))),
    })
}

/// A part of the supervising task that stops the node if the program's runtime drops that task.
struct RuntimeGuard {
    transport: Arc<Transport>,
    arrivals: Arc<dyn Arrivals>,
}

impl Drop for RuntimeGuard {
    fn drop(&mut self) {
        if !self.transport.shared().stopping() {
            self.arrivals
                .lost("the runtime of its network has shut down".to_owned());
        }
    }
}

/// Starts the transport on a new thread with its own runtime.
fn open_on_thread(config: Config, arrivals: Arc<dyn Arrivals>) -> Result<Open, Cause> {
    let (started, start) = std::sync::mpsc::channel();
    let (alive, closed) = oneshot::channel();
    let thread = std::thread::Builder::new().name("transport-quic".to_owned());
    // A runtime must not be dropped inside another runtime, so create and drop it on its own thread.
    let thread = thread.spawn(move || {
        if let Err(why) = run(config, &arrivals, &started, closed) {
            let _ = started.send(Err(why));
        }
    })?;
    match start.recv()? {
        Ok(transport) => Ok(Open {
            transport,
            owner: Mutex::new(Some((alive, TransportOwner::Thread(thread)))),
        }),
        Err(why) => {
            // Wait for the thread, because it also holds the node's disk, which the caller may reopen at
            // once.
            let _ = thread.join();
            Err(why)
        }
    }
}

type StartSender = std::sync::mpsc::Sender<Result<Weak<Transport>, Cause>>;

fn run(
    config: Config,
    arrivals: &Arc<dyn Arrivals>,
    started: &StartSender,
    closed: oneshot::Receiver<()>,
) -> Result<(), Cause> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let files = config.credentials.files.clone();
    let transport = Transport::start(config, runtime.handle(), sinks(arrivals))?;
    let _certificates = files.map(|files| watch_certificates(files, &transport, runtime.handle()));
    let _ = started.send(Ok(Arc::downgrade(&transport)));
    runtime.block_on(supervise(&transport, &**arrivals, closed));
    let tasks = transport.shared().tasks.clone();
    drop(transport);
    // Dropping the runtime would wait without a limit for a lookup of a host name.
    runtime.shutdown_background();
    tasks.wait_for_blocking(BULK_THREADS_TIMEOUT);
    Ok(())
}

/// Renews the certificates of `transport` whenever their `files` change, until the result is dropped.
fn watch_certificates(files: Baseline, transport: &Arc<Transport>, runtime: &Handle) -> Arc<FileWatch> {
    let paths = files.paths().to_vec();
    let transport = Arc::downgrade(transport);
    let renew = move || -> Result<(), Cause> {
        let credentials = Credentials::from_files(&paths[0], &paths[1], &paths[2])?;
        Ok(transport.upgrade().ok_or(CLOSED)?.renew(&credentials)?)
    };
    files.watch(runtime, move || {
        renew()
            .inspect(|()| tracing::info!("reloaded the certificates; reconnecting to other nodes with them"))
            .inspect_err(
                |error| tracing::error!(%error, "cannot reload the certificates; the old ones stay in use"),
            )
            .is_ok()
    })
}

fn sinks(arrivals: &Arc<dyn Arrivals>) -> Sinks {
    let door = Arc::new(ArrivalSink(Arc::clone(arrivals)));
    Sinks {
        frames: door.clone(),
        calls: door.clone(),
        clients: door.clone(),
        bulk: arrivals.clone(),
        gate: door,
    }
}

/// Shuts the transport down when the network is closed, the node is rejected or the socket is lost.
async fn supervise(transport: &Transport, arrivals: &dyn Arrivals, closed: oneshot::Receiver<()>) {
    tokio::select! {
        _ = closed => {}
        why = rejected(transport) => arrivals.rejected(why),
        why = transport.lost() => arrivals.lost(why),
    }
    transport.shutdown().await;
}

/// Waits until a peer rejects this node permanently, and returns the peer's reason.
async fn rejected(transport: &Transport) -> String {
    loop {
        for link in transport.links() {
            if let Some(PeerRejection::Fatal(words)) = link.state.peer_rejection() {
                return format!("rejected by {}: {words}", link.peer);
            }
        }
        // pace: poll the link states, because the set of peers changes and a failed dial raises no event.
        tokio::time::sleep(REJECTION_POLL_INTERVAL).await;
    }
}

struct Open {
    /// The transport. The reference is weak, so that handles that outlive their node do not keep the port
    /// open.
    transport: Weak<Transport>,
    /// A sender whose drop ends [`supervise`], and the transport's owner. It is `None` after `close`.
    owner: Mutex<Option<(oneshot::Sender<()>, TransportOwner)>>,
}

/// The holder of the strong reference to a running transport.
enum TransportOwner {
    /// The thread on which the transport runs.
    Thread(JoinHandle<()>),
    /// The reference itself, for a transport on the program's runtime.
    Runtime(Arc<Transport>),
}

impl RaftNetwork for Open {
    fn send(&self, outgoing: Outgoing) {
        if let Some(transport) = self.transport.upgrade() {
            transport.send(outgoing);
        }
    }

    fn room_for_entries(&self, to: NodeId) -> Option<usize> {
        self.transport.upgrade()?.room_for_entries(to)
    }

    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        match self.transport.upgrade() {
            Some(transport) => transport.send_bulk(bulk),
            None => multiraft::bulk::refuse_bulk(bulk, CLOSED),
        }
    }
}

const CLOSED: &str = "the network is closed";

impl OpenNetwork for Open {
    fn set_peer(&self, node: NodeId, address: &str) {
        if let Some(transport) = self.transport.upgrade() {
            transport.set_peer(node, address.to_owned());
        }
    }

    fn remove_peer(&self, node: NodeId) {
        if let Some(transport) = self.transport.upgrade() {
            transport.remove_peer(node);
        }
    }

    fn call(&self, to: NodeId, payload: Bytes, answer: Answer) {
        let Some(transport) = self.transport.upgrade() else {
            return answer(Err(CallFault::NotSent(CLOSED.to_owned())));
        };
        let weak = self.transport.clone();
        transport.call(to, payload, move |reply| {
            answer(match reply {
                Ok(reply) if !reply.is_empty() => Ok(reply),
                Ok(_) | Err(CallError::LinkLost) => Err(CallFault::Lost),
                Err(CallError::NotSent(NotSent::NoLink)) => Err(CallFault::NotSent(why_no_link(&weak, to))),
                Err(CallError::NotSent(why)) => Err(CallFault::NotSent(why.to_string())),
            });
        });
    }

    fn metrics(&self) -> Vec<Metric> {
        let links = self.transport.upgrade().map(|transport| transport.links());
        links.iter().flatten().flat_map(link_metrics).collect()
    }

    fn close(&self) {
        let owner = self.owner.lock().take();
        match owner {
            Some((alive, TransportOwner::Thread(thread))) => {
                drop(alive);
                let _ = thread.join(); // if the thread panicked, it has already printed its message
            }
            Some((_alive, TransportOwner::Runtime(transport))) => Transport::halt(transport),
            None => {}
        }
    }
}

fn link_metrics(link: &LinkStats) -> [Metric; 7] {
    let LinkStats { control, entries, .. } = link;
    let figures = [
        ("link_up", f64::from(matches!(link.state, LinkState::Up { .. }))),
        ("link_round_trip_seconds", link.rtt.as_secs_f64()),
        ("link_sent_bytes_total", link.sent_bytes as f64),
        ("link_received_bytes_total", link.received_bytes as f64),
        ("link_reconnects_total", link.reconnects as f64),
        (
            "link_queued_bytes",
            (control.queued_bytes + entries.queued_bytes) as f64,
        ),
        (
            "link_dropped_frames_total",
            (control.dropped + entries.dropped) as f64,
        ),
    ];
    figures.map(|(name, value)| Metric {
        name,
        peer: Some(link.peer),
        value,
    })
}

fn why_no_link(transport: &Weak<Transport>, node: NodeId) -> String {
    let state = transport.upgrade().and_then(|transport| transport.watch(node));
    match state.map(|state| state.borrow().clone()) {
        Some(LinkState::Down { reason }) => reason,
        Some(_) => "it has not responded yet".to_owned(),
        None => "its address is unknown: add it to the peers".to_owned(),
    }
}

struct ArrivalSink(Arc<dyn Arrivals>);

impl FrameSink for ArrivalSink {
    fn deliver(&self, from: NodeId, frame: Bytes) {
        self.0.frame(from, frame);
    }

    fn link_changed(&self, peer: NodeId, state: &LinkState) {
        if matches!(state, LinkState::Up { .. }) {
            self.0.linked(peer);
        }
    }

    fn lane_full(&self, peer: NodeId, lane: Lane) {
        if lane == Lane::Entries {
            self.0.congested(peer);
        }
    }
}

impl CallSink for ArrivalSink {
    fn call(&self, from: NodeId, payload: Bytes, reply: Reply) {
        self.0.call(from, payload, Box::new(|answer| reply.send(answer)));
    }
}

/// Drops client requests, because an application that uses the builder serves its own clients.
impl ClientSink for ArrivalSink {
    fn call(&self, _client: &Arc<Client>, _payload: Bytes, _reply: Reply) {}
}

impl Gate for ArrivalSink {
    fn admit(
        &self,
        node: NodeId,
        _incarnation: u64,
        _process: u64,
        introduction: &[u8],
    ) -> Result<(), String> {
        let words = |rejection: Rejection| {
            if rejection.is_final {
                format!("{}; {MUST_END}", rejection.words)
            } else {
                rejection.words
            }
        };
        self.0.admit(node, introduction).map_err(words)
    }

    fn banned(&self, node: NodeId) -> Option<String> {
        self.0.banned(node).map(|rejection| rejection.words)
    }

    /// Runs the admission check for an unknown node. Its current connection is refused in any case, but if it
    /// is admitted, it becomes a peer and its next attempt succeeds.
    fn unknown(&self, node: NodeId, _address: SocketAddr, introduction: &[u8]) {
        if let Err(rejection) = self.0.admit(node, introduction) {
            tracing::debug!(
                peer = node.0,
                why = rejection.words,
                "an unknown node was not admitted"
            );
        }
    }
}
