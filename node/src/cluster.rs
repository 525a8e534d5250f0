//! How a node belongs to its cluster: how a cluster begins, how nodes join it, which process is accepted as which node, and what
//! nodes tell each other without the meta group.

mod addresses;
pub(crate) mod admission;
mod advertise;
pub(crate) mod bootstrap;
pub(crate) mod clocks;
pub(crate) mod cluster_file;
pub(crate) mod departure;
pub(crate) mod disk_history;
mod expiry;
pub(crate) mod fitness;
pub(crate) mod founder;
pub(crate) mod gossip;
pub(crate) mod heartbeats;
pub(crate) mod join;
pub(crate) mod messages;
pub(crate) mod placement;
pub(crate) mod range_clocks;
pub(crate) mod recovery;
pub(crate) mod usage;

use multiraft::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;
use transport_quic::{LinkState, Transport};

/// How long another node may take to answer what costs it nothing.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The other nodes that are linked to this one now.
pub(crate) fn live_peers(transport: &Transport) -> BTreeSet<NodeId> {
    let links = transport.links().into_iter();
    links
        .filter(|link| matches!(link.state, LinkState::Up { .. }))
        .map(|link| link.peer)
        .collect()
}
