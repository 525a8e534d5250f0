//! The poll with which one gateway asks another for its standing, and its response.

use crate::peer_call::PeerCallKind;
use crate::standing::Standing;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The whole call.
pub(crate) const POLL: &[u8] = &[PeerCallKind::PollStanding.tag()];

/// The address at which clients reach a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    /// A name or an IP address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// Parses `host:port`.
    pub(crate) fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.rsplit_once(':')?;
        Some(Address {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
        })
    }
}

/// Writes the address as the announcements of a Sentinel do.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.host, self.port)
    }
}

/// The response to a poll. A later release may append fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) standing: Standing,
    /// The node's addresses without TLS and with TLS.
    pub(crate) addresses: [Option<Address>; 2],
    /// The service names that the node knows.
    pub(crate) names: Vec<String>,
}

impl Report {
    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_allocvec(self)
            .expect("plain data always encodes")
            .into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Report> {
        postcard::from_bytes(bytes).ok()
    }
}
