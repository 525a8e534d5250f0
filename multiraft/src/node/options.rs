//! The settings of a node, and their validation.

use super::StartError;
use crate::limits::APPEND_BYTES_MAX;
use crate::types::NodeId;
use std::time::Duration;

const WORKERS_MAX: usize = 256;

/// The settings of a node. Start with `Options::default()` and set individual fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The number of worker threads. Each group runs on one of them. The default is 1.
    pub workers: usize,
    /// The time for which a request is retried before it times out. The default is 10 s.
    pub timeout: Duration,
    /// The Raft timeouts, leases and flow-control windows of every group. They must be equal on all nodes. By
    /// default, 64 MiB of log are kept for a member that is down, and followers learn of a commit after 2 ms.
    pub raft: raft_core::Options,
}

impl Default for Options {
    fn default() -> Options {
        let mut raft = raft_core::Options::default();
        raft.kept_bytes_max = 64 << 20;
        raft.commit_delay = Some(Duration::from_millis(2));
        Options {
            workers: 1,
            timeout: Duration::from_secs(10),
            raft,
        }
    }
}

impl Options {
    pub(super) fn check(&self, node: NodeId) -> Result<(), StartError> {
        let rules = [
            (node.0 > 0, "the node ID must be at least 1".to_owned()),
            (
                (1..=WORKERS_MAX).contains(&self.workers),
                format!("workers must be between 1 and {WORKERS_MAX}"),
            ),
            (!self.timeout.is_zero(), "timeout must not be zero".to_owned()),
            (
                self.raft.append_bytes_max <= APPEND_BYTES_MAX,
                format!("append_bytes_max must be at most {APPEND_BYTES_MAX}"),
            ),
        ];
        let broken = rules
            .into_iter()
            .filter(|(holds, _)| !holds)
            .map(|(_, text)| text);
        let faults: Vec<String> = broken.chain(self.raft.faults().map(str::to_owned)).collect();
        faults.is_empty().then_some(()).ok_or(StartError::Options(faults))
    }
}
