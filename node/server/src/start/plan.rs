//! The inputs from which a node is started.

use super::ports::Listeners;
use flotilla_config::options::NodeOptions;
use transport_quic::Credentials;

/// The inputs from which a node is started.
pub(crate) struct Plan {
    /// The node's validated configuration.
    pub(crate) options: NodeOptions,
    /// The certificates and private key that identify the node.
    pub(crate) credentials: Credentials,
    /// The node's TCP listeners, which are already bound.
    pub(crate) listeners: Listeners,
    /// The options with which the store is opened.
    pub(crate) store: store_redb::Options,
    /// Whether the node is part of `flotilla dev`. Its log is then sparse, and its removal from the cluster does
    /// not exit the process, which also runs the other nodes.
    pub(crate) is_dev: bool,
}
