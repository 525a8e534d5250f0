//! Defines [`CustomNetwork`], and implements the network traits on the parts that it starts.

use super::bulk_out::BulkSender;
use super::dialer::Dialer;
use super::endpoint::Endpoint;
use super::gate::Gate;
use super::limits::{CALLING_TIME, INTRODUCTION_BYTES_MAX};
use super::link::Link;
use super::random;
use super::runtime::Runtime;
use super::server::Server;
use super::transport::{AnyTransport, Transport, erase};
use super::wire::Process;
use crate::bulk::{Bulk, BulkHandle, refuse_bulk};
use crate::network::{Lane, Outgoing, RaftNetwork};
use crate::parts::{Answer, Arrivals, CallFault, Caller, Cause, Network, OpenNetwork};
use crate::types::NodeId;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The maximum size of a cluster name or an address, in bytes.
const NAME_BYTES_MAX: usize = 1024;

/// A network for [`Builder`](crate::node::Builder) that runs on your own [`Transport`].
///
/// It admits peers, batches and orders frames, delivers calls at most once, and transfers snapshots. It
/// neither authenticates nor encrypts, which is the transport's job.
///
/// # Costs and limits
///
/// Each peer has separate queues for control frames, entries, calls and replies, so a heartbeat never waits
/// for entries or a snapshot. A queue holds up to 64 MiB, and has one request of up to 512 KiB in flight. A
/// snapshot has a similar limit for each round trip, and no rate limit of its own. An overdue request is sent
/// again while the first copy continues, so slow calls are not aborted while the peer responds to pings.
///
/// | item | value |
/// |---|---|
/// | requests of an idle node to each peer | about 4 per second |
/// | threads | 2, and up to 1 for each admission or end of a snapshot in progress |
/// | snapshots at a time | 8 sent and 8 received, in addition to the node's own limits |
/// | first repetition of a request | after 0.2 s or more, depending on its size and the link's speed |
/// | a link is down | after 8 errors for one request, or 10 s without any response |
/// | pause between attempts to connect | 5 ms, doubling up to 1 s |
/// | the stream of a silent sender is closed | after 30 s |
/// | wait before an empty node founds a group | 3 s after its start |
///
/// A node that has moved advertises its new address. A peer tries that address after a second without a link
/// at the configured one. Two nodes cannot connect if each is configured with an old address of the other.
pub struct CustomNetwork {
    transport: AnyTransport,
    cluster: String,
    address: String,
    peers: BTreeMap<NodeId, String>,
    endpoint: Endpoint,
}

impl CustomNetwork {
    /// Creates the network of one node in the cluster named `cluster`.
    ///
    /// The name must be equal on all nodes and can never change, because each disk records it. `address` is
    /// the text that other nodes pass to their transports to reach this node.
    pub fn new(
        transport: impl Transport,
        cluster: impl Into<String>,
        address: impl Into<String>,
    ) -> CustomNetwork {
        CustomNetwork {
            transport: erase(transport),
            cluster: cluster.into(),
            address: address.into(),
            peers: BTreeMap::new(),
            endpoint: Endpoint::new(),
        }
    }

    /// Adds the addresses of other nodes. An entry for this node itself is ignored.
    ///
    /// One node of the cluster is enough, because this node learns the other addresses from it and stores
    /// them. If a node does not respond at the address given here, the one that it advertises is tried too.
    pub fn peers<A: ToString>(mut self, peers: impl IntoIterator<Item = (NodeId, A)>) -> CustomNetwork {
        let peers = peers
            .into_iter()
            .map(|(node, address)| (node, address.to_string()));
        self.peers.extend(peers);
        self
    }

    /// Returns the endpoint to which this node's server must pass each request.
    pub fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }
}

impl fmt::Debug for CustomNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CustomNetwork({:?} at {:?})", self.cluster, self.address)
    }
}

impl Network for CustomNetwork {
    /// Returns the 128-bit FNV-1a hash of the cluster's name. Disks store it, so it must never change.
    fn cluster(&self) -> [u8; 16] {
        const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
        const PRIME: u128 = (1 << 88) + 0x13b;
        let add = |hash: u128, byte: u8| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
        self.cluster.bytes().fold(BASIS, add).to_be_bytes()
    }

    fn address(&self, _node: NodeId) -> Result<String, Cause> {
        for (what, size) in [
            ("cluster name", self.cluster.len()),
            ("address", self.address.len()),
        ] {
            if !(1..=NAME_BYTES_MAX).contains(&size) {
                return Err(
                    format!("the {what} has {size} bytes, but must have 1 to {NAME_BYTES_MAX}").into(),
                );
            }
        }
        Ok(self.address.clone())
    }

    fn peers(&self) -> BTreeMap<NodeId, String> {
        self.peers.clone()
    }

    fn calling_time(&self) -> Duration {
        CALLING_TIME
    }

    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause> {
        let size = caller.introduction.len();
        if size > INTRODUCTION_BYTES_MAX {
            let most = INTRODUCTION_BYTES_MAX;
            return Err(format!("introduction too large: {size} bytes, but the limit is {most}").into());
        }
        let runtime = Runtime::start()?;
        let process = Process {
            id: random(),
            introduction: caller.introduction.into(),
        };
        let gate = Arc::new(Gate::new(self.cluster, caller.node, process, arrivals));
        let server = Arc::new(Server::new(Arc::clone(&gate)));
        let dialer = Arc::new(Dialer::new(gate, self.transport, runtime.handle.clone()));
        self.endpoint.attach(runtime.handle.clone(), &server);
        for (node, address) in &caller.peers {
            dialer.set_peer(*node, address);
        }
        let open = Open {
            dialer: Arc::downgrade(&dialer),
            bulk: BulkSender::new(runtime.handle.clone()),
            runtime,
        };
        // This task owns the dialer and the server, so both are dropped when the runtime stops.
        open.runtime.handle.spawn(async move {
            let _dialer = dialer;
            server.sweep().await;
        });
        Ok(Arc::new(open))
    }
}

struct Open {
    /// The reference is weak, so that handles that outlive their node do not keep its disk open.
    dialer: Weak<Dialer>,
    bulk: BulkSender,
    runtime: Runtime,
}

impl Open {
    fn link(&self, to: NodeId) -> Result<Arc<Link>, String> {
        self.dialer.upgrade().ok_or("the network is closed")?.link(to)
    }
}

impl RaftNetwork for Open {
    fn send(&self, Outgoing { to, lane, frame }: Outgoing) {
        let is_dropped = self.link(to).is_ok_and(|link| !link.send(lane, frame));
        if is_dropped
            && lane == Lane::Entries
            && let Some(dialer) = self.dialer.upgrade()
        {
            dialer.gate.arrivals.congested(to);
        }
    }

    fn room_for_entries(&self, to: NodeId) -> Option<usize> {
        self.link(to).ok().map(|link| link.room_for_entries())
    }

    fn send_bulk(&self, bulk: Bulk) -> BulkHandle {
        match self.link(bulk.to) {
            Ok(link) => self.bulk.send(link, bulk),
            Err(why) => refuse_bulk(bulk, &why),
        }
    }
}

impl OpenNetwork for Open {
    fn set_peer(&self, node: NodeId, address: &str) {
        if let Some(dialer) = self.dialer.upgrade() {
            dialer.set_peer(node, address);
        }
    }

    fn remove_peer(&self, node: NodeId) {
        if let Some(dialer) = self.dialer.upgrade() {
            dialer.remove_peer(node);
        }
    }

    fn call(&self, to: NodeId, payload: Bytes, answer: Answer) {
        match self.link(to) {
            Ok(link) => link.call(payload, answer),
            Err(why) => answer(Err(CallFault::NotSent(why))),
        }
    }

    fn close(&self) {
        self.runtime.stop();
    }
}
