//! Defines the figures that a storage and a network report for monitoring.

use crate::types::NodeId;

/// The current value of one figure of a storage, or of the link to one peer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Metric {
    /// The name, in the style of Prometheus. It ends with `_total` if the value counts events since the start.
    pub name: &'static str,
    /// The node at the other end of the link, or `None` for a figure of the storage.
    pub peer: Option<NodeId>,
    /// The value, in the unit that the name states.
    pub value: f64,
}
