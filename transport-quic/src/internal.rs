//! The items that Flotilla's server and its other crates need. They may change in any release.

pub use crate::bulk::BulkStats;
pub use crate::calls::{CallError, ClientBudget, NotSent, Reply, ReservedMemory};
pub use crate::file_watch::{Baseline, FileWatch};
pub use crate::identity::{
    ANY_NODE, CLIENT_PREFIX, CLUSTER_PREFIX, NODE_PREFIX, SHARED_NODE_ID, SHARED_NODE_NAME, certified_name,
    certified_or_shared_name, client_name, cluster_of, is_shared, node_name,
};
pub use crate::refusal::{By, Code, MUST_END, PeerRejection, Refusal, Refusals};
pub use crate::status::{LaneStats, LinkState, LinkStats};
pub use crate::tls::{ALPN_CLIENT, ALPN_PEER};
pub use crate::transport::{
    CallSink, Client, ClientSession, ClientSink, Config, FrameSink, Gate, RenewError, Sinks, StartError,
    Transport, TransportStats,
};

pub mod limits {
    pub use crate::limits::*;
}

pub mod pem {
    pub use crate::pem::*;
}
