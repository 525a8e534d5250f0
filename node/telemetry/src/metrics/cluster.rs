//! Metrics of the cluster as this node sees it, and of this node's role in it.

use super::{FloatGauge, Gauge, Maker};
use flotilla_meta::NodeState;
use flotilla_meta::fault::Fault;
use flotilla_placement::health::TROUBLES;
use prometheus::{GaugeVec, IntGaugeVec, Opts};

const OPERATIONS: [&str; 6] = [
    "add-replica",
    "split-range",
    "remove-replica",
    "move-replica",
    "transfer-leader",
    "merge-range",
];
const STATES: [NodeState; 3] = [NodeState::Joined, NodeState::Draining, NodeState::Leaving];
const FAULTS: [(Fault, &str); 8] = [
    (Fault::FullDisk, "full_disk"),
    (Fault::SlowDisk, "slow_disk"),
    (Fault::Clock, "clock"),
    (Fault::Stopping, "stopping"),
    (Fault::Backlog, "checkpoints"),
    (Fault::StalledReads, "stalled_reads"),
    (Fault::SlowApply, "slow_apply"),
    (Fault::SlowNetwork, "slow_network"),
];
const RANKS: [&str; 5] = ["1", "2", "3", "4", "5"];

/// The metrics of the whole cluster. Every node exports its own view, so that they remain available when no
/// leader is left.
#[derive(Debug)]
pub struct Cluster {
    pub healthy: Gauge,
    pub zones_tolerated: Gauge,
    pub zones_needed: Gauge,
    pub ranges: Gauge,
    pub unhealthy: [Gauge; TROUBLES.len()],
    pub nodes_live: Gauge,
    pub nodes_unreachable: Gauge,
    pub meta_has_leader: Gauge,
    pub meta_is_leader: Gauge,
    pub map_version: Gauge,
    pub operations: [(&'static str, Gauge); OPERATIONS.len()],
}

/// The metrics of this node's state, load and resource limits.
#[derive(Debug)]
pub struct OwnMetrics {
    pub needing: Gauge,
    pub safe_to_stop: Gauge,
    pub state: [(NodeState, Gauge); STATES.len()],
    pub unfit: [(Fault, Gauge); FAULTS.len()],
    pub led_bytes: Gauge,
    pub fenced: Gauge,
    /// The size of the changes that feeds keep, and the age of the oldest one.
    pub feeds: [Gauge; 2],
    /// The ID and the requests per second of the busiest ranges that this node leads.
    pub hot_ranges: [(Gauge, FloatGauge); RANKS.len()],
    /// The requests per second of the busiest key, hash tag and client.
    pub hottest: [FloatGauge; 3],
    pub disk_bytes: Gauge,
    pub memtable_limit: Gauge,
    pub memory_limit: Gauge,
    pub memory_needed: Gauge,
    options: IntGaugeVec,
}

impl OwnMetrics {
    /// Exports an option that was set explicitly as a series of `flotilla_option_info`.
    pub fn option(&self, name: &str, value: &str) {
        self.options.with_label_values(&[name, value]).set(1);
    }
}

impl Maker<'_> {
    pub(super) fn cluster(&self) -> Cluster {
        let unhealthy = self.gauges(
            "flotilla_ranges_unhealthy",
            "Number of ranges by condition, as this node sees them: no_leader, no_majority, short (of replicas), at_risk (one more loss \
             stops it), lagging (a voter is behind), frozen, wrong_clock or unknown. A range may have several.",
            &["state"],
        );
        let nodes = self.gauges(
            "flotilla_nodes",
            "Number of nodes in the cluster, by whether this node can reach them.",
            &["state"],
        );
        let operations = self.gauges(
            "flotilla_operations_running",
            "Number of running operations in the cluster, as last reported by the meta group.",
            &["kind"],
        );
        let zones = self.gauges(
            "flotilla_zones",
            "Number of zones, by whether every range would still serve without the zone (tolerated) or not (needed).",
            &["state"],
        );
        Cluster {
            healthy: self.gauge(
                "flotilla_cluster_healthy",
                "1 if `flotilla status` would report no problem when it asks this node.",
            ),
            zones_tolerated: zones.with_label_values(&["tolerated"]),
            zones_needed: zones.with_label_values(&["needed"]),
            ranges: self.gauge(
                "flotilla_ranges",
                "Number of ranges in the cluster that this node knows.",
            ),
            unhealthy: TROUBLES.map(|state| unhealthy.with_label_values(&[state])),
            nodes_live: nodes.with_label_values(&["live"]),
            nodes_unreachable: nodes.with_label_values(&["unreachable"]),
            meta_has_leader: self.gauge(
                "flotilla_meta_has_leader",
                "1 while this node knows a leader of the meta group.",
            ),
            meta_is_leader: self.gauge(
                "flotilla_meta_is_leader",
                "1 while this node leads the meta group.",
            ),
            map_version: self.gauge(
                "flotilla_meta_map_version",
                "Version of the range map, as last reported by the meta group. It increases with every \
                 change.",
            ),
            operations: OPERATIONS.map(|kind| (kind, operations.with_label_values(&[kind]))),
        }
    }

    pub(super) fn own(&self) -> OwnMetrics {
        let state = self.gauges(
            "flotilla_node_state",
            "1 for the current membership state of this node.",
            &["state"],
        );
        let unfit = self.gauges(
            "flotilla_node_unfit",
            "1 for each fault that currently makes this node give up leadership.",
            &["reason"],
        );
        let hottest = self.float_gauges(
            "flotilla_hottest_requests_per_second",
            "Commands per second of the busiest key, hash tag and client at this node's gateways, estimated \
             from samples. `flotilla top` names them.",
            "what",
        );
        OwnMetrics {
            needing: self.gauge(
                "flotilla_ranges_needing_node",
                "Number of ranges, including the meta group, that would lose their majority if this node \
                 stopped now.",
            ),
            safe_to_stop: self.gauge(
                "flotilla_node_safe_to_stop",
                "1 if every range is available and would remain available if this node stopped now.",
            ),
            state: STATES.map(|it| (it, state.with_label_values(&[&it.to_string()]))),
            unfit: FAULTS.map(|(fault, reason)| (fault, unfit.with_label_values(&[reason]))),
            led_bytes: self.gauge(
                "flotilla_ranges_led_bytes",
                "Bytes of keys and values in the ranges that this node leads.",
            ),
            fenced: self.gauge(
                "flotilla_replicas_fenced",
                "Number of replicas on this node in which an unfinished restore keeps clients from using keys.",
            ),
            feeds: self.feeds(),
            hot_ranges: self.hot_ranges(),
            hottest: ["key", "tag", "client"].map(|what| hottest.with_label_values(&[what])),
            disk_bytes: self.gauge(
                "flotilla_storage_disk_bytes",
                "Size of the file system that holds the state file (used plus available bytes, as `df` \
                 counts them), or 0 if unknown.",
            ),
            memtable_limit: self.gauge(
                "flotilla_storage_memtable_limit_bytes",
                "Bytes in memtables at which a checkpoint begins. Writes are delayed at twice this size, \
                 and rejected at three times this size.",
            ),
            memory_limit: self.gauge(
                "flotilla_memory_limit_bytes",
                "Memory available to the process in bytes, which is the lower of its control group's limit \
                 and the machine's memory.",
            ),
            memory_needed: self.gauge(
                "flotilla_memory_needed_bytes",
                "Estimated bytes of memory that the node needs under full load with its current options.",
            ),
            options: self.gauges(
                "flotilla_option_info",
                "Always 1. The labels give an option that was set, and its value unless that is secret.",
                &["name", "value"],
            ),
        }
    }

    fn feeds(&self) -> [Gauge; 2] {
        [
            self.gauge(
                "flotilla_feed_changes_bytes",
                "Bytes of the changes that feeds keep in the replicas on this node.",
            ),
            self.gauge(
                "flotilla_feed_oldest_change_age_seconds",
                "Age of the oldest change that feeds keep on this node, or 0 if they keep none.",
            ),
        ]
    }

    fn hot_ranges(&self) -> [(Gauge, FloatGauge); RANKS.len()] {
        let ids = self.gauges(
            "flotilla_hot_range_id",
            "IDs of the busiest ranges that this node leads, by rank, or 0 if no range has that rank.",
            &["rank"],
        );
        let requests = self.float_gauges(
            "flotilla_hot_range_requests_per_second",
            "Reads and writes per second of the busiest ranges that this node leads, by rank.",
            "rank",
        );
        RANKS.map(|rank| {
            (
                ids.with_label_values(&[rank]),
                requests.with_label_values(&[rank]),
            )
        })
    }

    pub(super) fn float_gauges(&self, name: &str, text: &str, label: &str) -> GaugeVec {
        self.made(GaugeVec::new(Opts::new(name, text), &[label]))
    }
}
