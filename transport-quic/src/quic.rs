//! The transport as the network of `multiraft::node::Builder`, on a thread of its own.

use crate::calls::{CallError, NotSent, Reply};
use crate::identity::{CertifiedName, Credentials};
use crate::limits::{CALLING_TIME, HEED_INTERVAL, INTRODUCTION_BYTES_MAX};
use crate::refusal::{MUST_END, PeerRejection};
use crate::status::LinkState;
use crate::transport::{CallSink, Client, ClientSink, Config, FrameSink, Gate, Options, Sinks, Transport};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use multiraft::parts::{Answer, Arrivals, CallFault, Caller, Cause, Network, OpenNetwork, Rejection};
use multiraft::{Bulk, BulkHandle, Lane, NodeId, Outgoing, RaftNetwork};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

/// One UDP port, and links with mutual TLS to every node that has a certificate of the same CA.
#[derive(Clone, Debug)]
pub struct Quic {
    credentials: Credentials,
    listen: SocketAddr,
    peers: BTreeMap<NodeId, String>,
    options: Options,
}

impl Quic {
    /// Listens at this address, and tells others to call there.
    pub fn new(credentials: Credentials, listen: SocketAddr) -> Quic {
        Quic {
            credentials,
            listen,
            peers: BTreeMap::new(),
            options: Options::default(),
        }
    }

    /// Where nodes are, as `host:port`. One node of the cluster is enough: it tells of the others, and they are remembered. An entry of
    /// this node itself is what it tells others, in place of the address at which it listens.
    pub fn peers<A: ToString>(mut self, peers: impl IntoIterator<Item = (NodeId, A)>) -> Quic {
        let peers = peers
            .into_iter()
            .map(|(node, address)| (node, address.to_string()));
        self.peers.extend(peers);
        self
    }

    /// Other options than the defaults.
    pub fn options(self, options: Options) -> Quic {
        Quic { options, ..self }
    }
}

impl Network for Quic {
    fn cluster(&self) -> [u8; 16] {
        self.credentials.cluster.0
    }

    /// The first question of a start, before a disk is made for the wrong node.
    fn address(&self, node: NodeId) -> Result<String, Cause> {
        if self.credentials.name != CertifiedName::Node(node) {
            return Err(format!(
                "the certificate was made for {}, this is node {}",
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
            return Err(format!("`{address}` of node {} is not host:port", peer.0).into());
        }
        match self.peers.get(&node) {
            Some(address) => Ok(address.clone()),
            None if self.listen.ip().is_unspecified() || self.listen.port() == 0 => Err(format!(
                "nobody can call {}: name this node and its address among the peers",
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
        // It must be secret, and outlive the process: so does the key.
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
        let (started, start) = std::sync::mpsc::channel();
        let (alive, closed) = oneshot::channel();
        let thread = std::thread::Builder::new().name("transport-quic".to_owned());
        // A runtime must not be dropped within another one, so this one begins and ends on its thread.
        let thread = thread.spawn(move || {
            if let Err(why) = run(config, &arrivals, &started, closed) {
                let _ = started.send(Err(why));
            }
        })?;
        match start.recv()? {
            Ok(transport) => {
                let thread = Mutex::new(Some((alive, thread)));
                Ok(Arc::new(Open { transport, thread }))
            }
            Err(why) => {
                let _ = thread.join(); // it holds the disk, too, which the program may open again at once
                Err(why)
            }
        }
    }
}

type Started = std::sync::mpsc::Sender<Result<Weak<Transport>, Cause>>;

fn run(
    config: Config,
    arrivals: &Arc<dyn Arrivals>,
    started: &Started,
    closed: oneshot::Receiver<()>,
) -> Result<(), Cause> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let door = Arc::new(Door(Arc::clone(arrivals)));
    let sinks = Sinks {
        frames: door.clone(),
        calls: door.clone(),
        clients: door.clone(),
        bulk: arrivals.clone(),
        gate: door,
    };
    let transport = Transport::start(config, runtime.handle(), sinks)?;
    let _ = started.send(Ok(Arc::downgrade(&transport)));
    runtime.block_on(async {
        tokio::select! {
            _ = closed => {}
            why = rejected(&transport) => arrivals.rejected(why),
            why = transport.lost() => arrivals.lost(why),
        }
        transport.shutdown().await;
    });
    Ok(())
}

/// Returns when another node has said that this one must end.
async fn rejected(transport: &Transport) -> String {
    loop {
        for link in transport.links() {
            if let Some(PeerRejection::Fatal(words)) = link.state.peer_rejection() {
                return format!("{} says: {words}", link.peer);
            }
        }
        tokio::time::sleep(HEED_INTERVAL).await; // pace: peers come and go, and an attempt that fails is told to nobody
    }
}

struct Open {
    /// Only its thread keeps it: handles that outlive their node must not keep the port.
    transport: Weak<Transport>,
    thread: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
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

    fn close(&self) {
        let thread = self.thread.lock().expect("no code that holds it panics").take();
        if let Some((alive, thread)) = thread {
            drop(alive);
            let _ = thread.join(); // one that panicked has told why
        }
    }
}

fn why_no_link(transport: &Weak<Transport>, node: NodeId) -> String {
    let state = transport.upgrade().and_then(|transport| transport.watch(node));
    match state.map(|state| state.borrow().clone()) {
        Some(LinkState::Down { reason }) => reason,
        Some(_) => "it has not answered yet".to_owned(),
        None => "its address is not known: name it among the peers".to_owned(),
    }
}

struct Door(Arc<dyn Arrivals>);

impl FrameSink for Door {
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

impl CallSink for Door {
    fn call(&self, from: NodeId, payload: Bytes, reply: Reply) {
        self.0.call(from, payload, Box::new(|answer| reply.send(answer)));
    }
}

/// A program serves its clients itself.
impl ClientSink for Door {
    fn call(&self, _client: &Arc<Client>, _payload: Bytes, _reply: Reply) {}
}

impl Gate for Door {
    fn admit(&self, node: NodeId, _incarnation: u64, introduction: &[u8]) -> Result<(), String> {
        let words = |rejection: Rejection| match rejection.is_final {
            true => format!("{}; {MUST_END}", rejection.words),
            false => rejection.words,
        };
        self.0.admit(node, introduction).map_err(words)
    }

    fn banned(&self, node: NodeId) -> Option<String> {
        self.0.banned(node).map(|rejection| rejection.words)
    }

    /// It is refused this once, and becomes a peer if it is admitted.
    fn stranger(&self, node: NodeId, introduction: &[u8]) {
        if let Err(rejection) = self.0.admit(node, introduction) {
            tracing::debug!(peer = node.0, why = rejection.words, "a stranger is not admitted");
        }
    }
}
