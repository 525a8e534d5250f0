//! The inputs from which a node is started.

use super::ports::Listeners;
use crate::options::NodeOptions;
use transport_quic::Credentials;

/// What a node is started from.
pub(crate) struct Plan {
    /// How it behaves.
    pub(crate) options: NodeOptions,
    /// Who it is.
    pub(crate) credentials: Credentials,
    /// Its TCP ports, taken already.
    pub(crate) listeners: Listeners,
    /// Sizes of the store.
    pub(crate) store: store_redb::Options,
}
