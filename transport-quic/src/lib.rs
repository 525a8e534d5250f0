//! A QUIC transport with mutual TLS for Raft messages, calls between nodes and client requests.
//!
//! Each node has one [`Transport`], which owns one UDP socket and implements [`multiraft::RaftNetwork`]. If
//! you use `multiraft::node::Builder`, you only need [`Quic`].
//!
//! The transport keeps one *link* to each peer. A link is a connection on which both nodes have authenticated
//! and exchanged hello messages. In each direction it carries two *lanes*, which are ordered streams of
//! frames, and one stream of numbered requests (*calls*). The control lane has priority over the entries
//! lane. Large transfers such as snapshots use *bulk streams*, which have their own connections.
//!
//! | guarantee | implemented in |
//! |---|---|
//! | A frame arrives whole and in the order of its lane, or not at all. | `lanes.rs`, `framing.rs` |
//! | Sending never blocks, because a full queue drops and counts instead. | `lanes.rs`, `calls.rs` |
//! | A call is answered, is definitely not sent, or has an unknown outcome. | `calls.rs` |
//! | A bulk stream is rate-limited, and is accepted whole or not at all. | `bulk.rs`, `bucket.rs` |
//! | Each peer has one link, and its node and cluster are verified. | `accept.rs`, `dial.rs`, `peer.rs` |
//! | A copy of a running node cannot replace the original. | `twins.rs` |
//! | Both sides report the same reason for a refused connection. | `refusal.rs` |
//! | Replacing a link for new certificates loses no messages. | `link.rs` |
//! | Every buffer, queue and wait has a limit. | `limits.rs` |
//!
//! The transport never interprets a frame or a payload, never resends a message, and never accesses the disk.

mod accept;
mod bucket;
mod bulk;
mod calls;
mod congestion;
mod dial;
mod framing;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod hello;
mod identity;
mod lanes;
pub mod limits;
mod link;
mod link_certificates;
mod peer;
pub mod pem;
mod quic;
mod refusal;
mod shared_certificate;
mod socket;
mod status;
mod tasks;
mod tls;
mod transport;
mod twins;
mod writing;

pub use bulk::BulkStats;
pub use calls::{CallError, ClientBudget, NotSent, Reply, ReservedMemory};
pub use identity::{
    ANY_NODE, CLIENT_PREFIX, CLUSTER_PREFIX, CertifiedName, ClusterId, Credentials, IdentityError,
    NODE_PREFIX, SHARED_NODE_ID, SHARED_NODE_NAME, certified_name, certified_or_shared_name, client_name,
    cluster_of, is_shared, node_name,
};
pub use pem::CredentialsError;
pub use quic::Quic;
pub use refusal::{By, Code, MUST_END, PeerRejection, Refusal, Refusals};
pub use status::{LaneStats, LinkState, LinkStats};
pub use tls::{ALPN_CLIENT, ALPN_PEER};
pub use transport::{
    CallSink, Client, ClientSession, ClientSink, Config, Congestion, FrameSink, Gate, OpenGate, Options,
    RenewError, Sinks, StartError, Transport, TransportStats,
};
