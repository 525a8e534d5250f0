//! A QUIC transport with mutual TLS for Raft messages, calls between nodes and client requests.
//!
//! Load a node's [`Credentials`], create a [`Quic`], and pass it to `multiraft::Builder`:
//!
//! ```
//! use multiraft::{Cause, NodeId};
//! use transport_quic::{Credentials, Quic};
//!
//! fn network_of_node_1() -> Result<Quic, Cause> {
//!     let credentials = Credentials::load("certs", NodeId(1))?; // ca.crt, node-1.crt, node-1.key
//!     let peers = [(NodeId(2), "10.0.0.2:7000"), (NodeId(3), "10.0.0.3:7000")];
//!     Ok(Quic::new(credentials, "10.0.0.1:7000".parse()?).peers(peers))
//! }
//! ```
//!
//! # Design
//!
//! Each node has one transport, which owns one UDP socket.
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
mod file_watch;
mod framing;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod hello;
mod identity;
#[doc(hidden)]
pub mod internal;
mod lanes;
mod limits;
mod link;
mod link_certificates;
mod peer;
mod pem;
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

pub use identity::{CertifiedName, ClusterId, Credentials, IdentityError};
pub use pem::CredentialsError;
pub use quic::Quic;
pub use transport::{Congestion, Options};
