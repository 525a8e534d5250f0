//! The settings of a node, and their validation.

use super::StartError;
use crate::host::simulated;
use crate::limits::{APPEND_BYTES_MAX, MEMBERS_MAX};
use crate::storage::RestoredGroup;
use crate::types::{GroupId, NodeId};
use crate::worker::WorkerOptions;
use raft_core::ReadPolicy;
use std::collections::BTreeSet;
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
    /// Turns quiescence on if the node `has_placement`, because such a cluster has many groups.
    pub(super) fn for_placement(mut self, has_placement: bool) -> Options {
        self.raft.rests |= has_placement;
        self
    }

    /// Returns the options of the workers, whose replicas give lease grants whenever they may quiesce.
    pub(super) fn of_workers(&self) -> WorkerOptions {
        let mut replica = self.raft.clone();
        // Node leases keep quiescent groups quiet beside slow and failed nodes, and limit the number of elections.
        // They need lease grants, on which `read_policy` lets reads rely only if the program has asked for that.
        replica.leases |= replica.rests;
        WorkerOptions {
            patience: replica.election_timeout_max.saturating_mul(2),
            replica,
            seed: simulated::random(),
            ..WorkerOptions::default()
        }
    }

    /// Returns the policy with which this node serves a read that has asked for `policy`.
    pub(super) fn read_policy(&self, policy: ReadPolicy) -> ReadPolicy {
        if policy == ReadPolicy::Lease && !self.raft.leases {
            ReadPolicy::Confirmed
        } else {
            policy
        }
    }

    /// Fails if `group` is the ID under which the nodes exchange their grants.
    pub(super) fn check_group(&self, group: GroupId) -> Result<(), String> {
        if self.raft.rests && group == GroupId::NODE_LEASES {
            let fault = "the group ID u64::MAX is reserved while `rests` or placement is on: use another ID, or turn them off";
            return Err(fault.to_owned());
        }
        Ok(())
    }

    /// Fails if these options cannot run the `groups` that a storage holds.
    pub(super) fn check_stored(&self, groups: &[RestoredGroup]) -> Result<(), StartError> {
        let checked = groups.iter().try_for_each(|found| self.check_group(found.group));
        checked.map_err(|fault| StartError::Options(vec![fault]))
    }

    pub(super) fn check(&self, node: NodeId, placement: Option<&Placement>) -> Result<(), StartError> {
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
            .chain(placement.into_iter().flat_map(Placement::rules))
            .filter(|(holds, _)| !holds)
            .map(|(_, text)| text);
        let faults: Vec<String> = broken.chain(self.raft.faults().map(str::to_owned)).collect();
        faults.is_empty().then_some(()).ok_or(StartError::Options(faults))
    }
}

/// The settings with which a cluster places and heals its groups, for [`Builder::placement`](super::Builder::placement).
///
/// All nodes must have the same settings, apart from their zones.
#[derive(Clone, Debug)]
pub struct Placement {
    pub(super) replicas: usize,
    pub(super) founders: BTreeSet<NodeId>,
    pub(super) dead_after: Duration,
    pub(super) zone: Option<String>,
}

impl Placement {
    /// Keeps `replicas` replicas of each group. Three tolerate the loss of one node, and five that of two.
    ///
    /// `founders` are the first nodes of the cluster, which found its meta group when all of them run. The list
    /// stays the same when nodes join or leave later.
    pub fn new(replicas: usize, founders: impl IntoIterator<Item = NodeId>) -> Placement {
        Placement {
            replicas,
            founders: founders.into_iter().collect(),
            dead_after: Duration::from_secs(300),
            zone: None,
        }
    }

    /// Replaces the replicas of a node once it has been down for `time`. The default is five minutes, so that a
    /// restart moves no data.
    pub fn dead_after(self, time: Duration) -> Placement {
        Placement {
            dead_after: time,
            ..self
        }
    }

    /// Names this node's failure domain. The replicas of a group are spread over as many zones as possible.
    pub fn zone(self, zone: impl Into<String>) -> Placement {
        Placement {
            zone: Some(zone.into()),
            ..self
        }
    }

    /// Returns whether each rule holds, with the text that describes it.
    fn rules(&self) -> [(bool, String); 2] {
        // A move needs room for a learner.
        let replicas = 1..MEMBERS_MAX;
        let founders = 1..=MEMBERS_MAX;
        [
            (
                replicas.contains(&self.replicas),
                format!("placement needs between 1 and {} replicas", MEMBERS_MAX - 1),
            ),
            (
                founders.contains(&self.founders.len()) && !self.founders.contains(&NodeId(0)),
                format!("placement needs between 1 and {MEMBERS_MAX} founders, whose IDs are at least 1"),
            ),
        ]
    }
}
