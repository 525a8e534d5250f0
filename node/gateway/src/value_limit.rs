//! The limits on the length of a value, which depend on the options and on what the value becomes.

use crate::node::Node;
use crate::protocol::reply::Refused;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use std::net::SocketAddr;

/// The number of times that a value must fit into the memory for clients. It is held twice while it is written or
/// read, and programs may take only five eighths of that memory.
const BUDGET_PER_VALUE: usize = 4;

/// Returns `true` if the commands in `group` store a value above `WHOLE_BYTES_MAX` in pieces.
pub(crate) fn has_long_values(group: &str) -> bool {
    matches!(group, "string" | "hash" | "list")
}

/// The maximum length of a value, and the origin of that limit as an error names it.
#[derive(Clone, Copy)]
pub(crate) struct ValueLimit {
    pub(crate) bytes: usize,
    source: &'static str,
}

impl ValueLimit {
    /// Returns the limit for the arguments of the commands in `group`, such as `string` or `hash`.
    pub(crate) fn of(node: &Node, group: &str) -> ValueLimit {
        let (bytes, source) = match group {
            _ if has_long_values(group) && node.service.allows(ATOMIC_LEVEL) => {
                return ValueLimit::of_received(node);
            }
            _ if has_long_values(group) => (WHOLE_BYTES_MAX, "until all nodes are upgraded"),
            "scripting" => (WHOLE_BYTES_MAX, "for scripts; write a longer string with SET"),
            _ => (
                WHOLE_BYTES_MAX,
                "for this command; store a longer value as a string",
            ),
        };
        ValueLimit::within_option(node, bytes, source)
    }

    /// Returns the limit for the long arguments that a connection keeps of one command, which is that of a long value.
    pub(crate) fn of_received(node: &Node) -> ValueLimit {
        let bytes = WHOLE_BYTES_MAX.max(node.options.memory.limit() / BUDGET_PER_VALUE);
        ValueLimit::within_option(node, bytes, "a quarter of limits.client_bytes")
    }

    fn within_option(node: &Node, bytes: usize, source: &'static str) -> ValueLimit {
        if bytes < node.options.value_bytes_max {
            return ValueLimit { bytes, source };
        }
        ValueLimit {
            bytes: node.options.value_bytes_max,
            source: "limits.value_bytes_max",
        }
    }

    /// Returns the error for `what` a client has sent, which has `length` bytes and is too long. It also logs a warning,
    /// because the libraries of caches hide such errors.
    #[cold]
    pub(crate) fn refuse(
        self,
        node: &Node,
        (client, command): (SocketAddr, &str),
        what: &str,
        length: usize,
    ) -> Refused {
        let ValueLimit { bytes: limit, source } = self;
        if node.long_value_log.admits() {
            tracing::warn!(%client, command, length, limit, source, "refused a value that is too long");
        }
        format!("ERR {what} too long: {length} bytes, but the limit is {limit} bytes ({source})").into()
    }
}
