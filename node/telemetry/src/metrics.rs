//! Defines the Prometheus metrics of a node.
//!
//! Each metric is a handle that is resolved once, so a call site needs no label lookup, macro or registry.
//! Only this module and its submodules use the `prometheus` crate. They measure nothing themselves and never
//! block.

use parking_lot::Mutex;
use prometheus::{
    Encoder, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, TextEncoder, core::Collector,
};
use std::collections::BTreeMap;
use std::time::Duration;
use transport_quic::internal::{By, Refusal, Refusals};

/// A counter that only grows.
pub type Counter = IntCounter;
/// A value that goes up and down.
pub type Gauge = IntGauge;
/// A gauge with a fractional value, such as seconds.
pub type FloatGauge = prometheus::Gauge;

/// The API through which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// RESP2 or RESP3 over TCP.
    Resp,
    /// The native protocol over QUIC.
    Native,
    /// A request that another node forwarded for one of its clients.
    Peer,
    /// A request that the node issues itself, such as an entry that expires keys.
    Internal,
}

/// The label value of each `Api`, indexed by its discriminant.
const APIS: [&str; 4] = ["resp", "native", "peer", "internal"];

/// The kind of a request, for the `op` label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// A linearizable read.
    Read,
    /// A write that is proposed to the Raft log.
    Write,
}

const OPS: [&str; 2] = ["read", "write"];

/// The outcome of a request, for the `code` label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The request was executed and answered.
    Ok,
    /// No leader accepted the request before its deadline.
    NotLeader,
    /// The request was rejected because too many others were waiting.
    Overloaded,
    /// The request may or may not have taken effect.
    Unknown,
    /// The process is stopping, or this node has no replica of the request's group.
    Unavailable,
    /// The request can never be accepted, for example because it is too large.
    Invalid,
    /// The request was rejected for lack of disk space.
    NoSpace,
}

const CODES: [&str; 7] = [
    "ok",
    "not_leader",
    "overloaded",
    "unknown",
    "unavailable",
    "invalid",
    "no_space",
];

impl Code {
    /// Returns the value of the `code` label.
    pub fn name(self) -> &'static str {
        CODES[self as usize]
    }
}

/// The stages of a write on the leader, in order. Together they cover the whole time from `submit` to the
/// response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The time from the gateway's submission until a worker's turn picks up the write.
    Queue,
    /// The time from the start of that worker's turn until it passes the batch with the write to the disk.
    Propose,
    /// The time from passing the batch to the disk until it is durable on this node.
    Durable,
    /// The time from local durability until a quorum stores the write. It is zero if the followers were
    /// faster than the local disk.
    Replicate,
    /// The time to apply the batch of entries with which the write was committed.
    Apply,
    /// The time from applying the write until the gateway has the response.
    Answer,
}

const STAGES: [&str; 6] = ["queue", "propose", "durable", "replicate", "apply", "answer"];

impl Stage {
    /// All stages, in the order in which a write passes them.
    pub const ALL: [Stage; 6] = [
        Stage::Queue,
        Stage::Propose,
        Stage::Durable,
        Stage::Replicate,
        Stage::Apply,
        Stage::Answer,
    ];

    /// Returns the value of the `stage` label.
    pub fn name(self) -> &'static str {
        STAGES[self as usize]
    }
}

/// The request metrics, by API, operation and outcome.
#[derive(Debug)]
pub struct Requests {
    total: [[[Counter; 7]; 2]; 4],
    duration: [Histogram; 2],
    /// The number of requests that were submitted and are not yet answered.
    pub inflight: Gauge,
    /// The number of requests that were forwarded to the leader of their group.
    pub forwarded: Counter,
    /// The number of calls that carried forwarded requests.
    pub forwarding_calls: Counter,
    /// The number of retries of requests.
    pub resent: Counter,
    /// The number of responses that arrived after their request had been abandoned.
    pub late: Counter,
    /// The number of requests that were added to the slow log, indexed by `Op`.
    pub slow: [Counter; 2],
}

impl Requests {
    /// Returns the number of finished client requests, and the seconds that they took in all.
    pub fn client_time(&self) -> (u64, f64) {
        let [reads, writes] = &self.duration;
        (
            reads.get_sample_count() + writes.get_sample_count(),
            reads.get_sample_sum() + writes.get_sample_sum(),
        )
    }

    /// Counts one finished request.
    pub fn finished(&self, api: Api, op: Op, code: Code, took: Duration) {
        self.finished_many(1, api, op, code, took);
    }

    /// Records `count` requests that have ended together, as `finished` does for one.
    pub fn finished_many(&self, count: u64, api: Api, op: Op, code: Code, took: Duration) {
        self.total[api as usize][op as usize][code as usize].inc_by(count);
        // Internal requests are not timed, because they wait for the first elections and would make the node
        // look slow after every start.
        if api != Api::Internal {
            (0..count).for_each(|_| self.duration[op as usize].observe(took.as_secs_f64()));
        }
    }
}

/// The histograms of the time that writes spend in each [`Stage`].
#[derive(Debug)]
pub struct Stages {
    seconds: [Histogram; 6],
}

impl Stages {
    /// Records one stage of one traced write.
    pub fn observe(&self, stage: Stage, took: Duration) {
        self.seconds[stage as usize].observe(took.as_secs_f64());
    }
}

/// The Raft metrics, summed over the groups of this node.
#[derive(Debug)]
pub struct Raft {
    /// The number of elections that this node's replicas won.
    pub elections_won: Counter,
    /// The number of elections won through a leadership transfer.
    pub handovers: Counter,
    /// The number of leader changes that this node's replicas saw.
    pub leader_changes: Counter,
    /// The number of proposals that were passed to workers.
    pub proposals: Counter,
    /// The number of times that a follower needed a snapshot because the log was truncated.
    pub snapshots_wanted: Counter,
    /// The number of snapshots that peers accepted from this node.
    pub snapshots_sent: Counter,
    /// The number of snapshots that peers rejected or did not receive completely.
    pub snapshots_failed: Counter,
    /// The number of snapshots that replaced the state of a range on this node.
    pub snapshots_installed: Counter,
    /// The number of detected state losses, in which a replica lost a vote or entries that it had
    /// acknowledged.
    pub lapses: Counter,
    /// The number of Raft messages that were sent.
    pub messages_sent: Counter,
    /// The number of times that a worker loaded a replica, for any input.
    pub visits: Counter,
    /// The number of log entries that were applied.
    pub applied_entries: Counter,
    /// The number of groups that this node leads.
    pub groups_leader: Gauge,
    /// The number of groups in which this node follows a known leader.
    pub groups_follower: Gauge,
    /// The number of groups whose replica on this node knows no leader.
    pub groups_leaderless: Gauge,
    /// The number of groups that are quiescent on this node.
    pub groups_resting: Gauge,
    /// How long each turn of a worker took.
    pub turn_duration: Histogram,
    /// The share of each worker in the groups and in the work.
    pub workers: workers::Workers,
}

/// The reason why a range is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitWhy {
    /// An operator requested the split.
    Order,
    /// The range exceeded its size limit.
    Size,
    /// The range exceeded its load limit.
    Load,
    /// A tenant needed ranges of its own.
    Tenant,
}

const SPLIT_WHYS: [&str; 4] = ["order", "size", "load", "tenant"];

/// The metrics of the range splits and the expiry that this node performs.
#[derive(Debug)]
pub struct Ranges {
    /// The number of ranges created by splits, indexed by `SplitWhy`.
    pub splits: [Counter; 4],
    /// The number of times that no key could divide the load of a hot range, indexed like [`INDIVISIBLE_REASONS`].
    pub indivisible: [Counter; INDIVISIBLE_REASONS.len()],
    /// The seconds since the deadline of the oldest expired key in the ranges that this node leads.
    pub expiry_backlog: FloatGauge,
}

/// The metrics of the log and the state file.
#[derive(Debug)]
pub struct Storage {
    /// The duration of each durable write of the log.
    pub commit_duration: Histogram,
    /// The number of entries in each durable write of the log.
    pub commit_entries: Histogram,
    /// The number of worker batches that each durable write of the log combines.
    pub commit_batches: Histogram,
    /// Bytes written to the log.
    pub commit_bytes: Counter,
    /// Bytes of the log ring in use.
    pub ring_used_bytes: Gauge,
    /// The capacity of the log ring in bytes.
    pub ring_size_bytes: Gauge,
    /// Bytes in memtables, not yet checkpointed.
    pub memtable_bytes: Gauge,
    /// The number of checkpoints that became durable.
    pub checkpoints: Counter,
    /// The length of the state file in bytes.
    pub file_bytes: Gauge,
    /// Bytes free on the disk.
    pub free_bytes: Gauge,
    /// Bytes that are free inside the state file, and that no sweep has returned to the file system yet.
    pub reusable_bytes: Gauge,
    /// Bytes that must be free on the disk for the state to grow.
    pub needed_bytes: Gauge,
    /// The level of disk space shortage. At 0 there is enough space, at 1 and 2 the state may not grow, and
    /// at 3 nothing can be written.
    pub space_shortage: Gauge,
    /// The number of complete passes of the scrubber over the store.
    pub scrub_passes: Counter,
    /// Bytes that the scrubber verified.
    pub scrub_bytes: Counter,
    /// The number of corruptions that the scrubber found.
    pub scrub_errors: Counter,
    /// The time at which the scrubber completed its last pass, in seconds since 1970, or 0 if it has
    /// completed none.
    pub scrub_ended: Gauge,
    /// The number of proposals and appends that were rejected for lack of capacity, in the order of
    /// `REFUSALS`.
    pub refusals: [Counter; 8],
}

/// The values of the labels `what` and `reason` of `flotilla_storage_refusals_total`.
const REFUSALS: [(&str, &str); 8] = [
    ("proposal", "waiting"),
    ("proposal", "log"),
    ("proposal", "memory"),
    ("proposal", "space"),
    ("proposal", "too_large"),
    ("append", "full"),
    ("append", "space"),
    ("append", "too_large"),
];

/// The metrics of audits, which compare the state of a range's replicas.
#[derive(Debug)]
pub struct Audits {
    /// The number of audits in which the local replica matched the others.
    pub same: Counter,
    /// The number of audits in which the local replica differed from the majority.
    pub differs: Counter,
    /// The number of audits in which no majority had the same state.
    pub unclear: Counter,
    /// Bytes of state that were checksummed for audits that this node started.
    pub bytes: Counter,
    /// The number of quarantined replicas on this node.
    pub barred: Gauge,
}

/// The values of the label that says why no key divides the load of a hot range.
pub const INDIVISIBLE_REASONS: [&str; 8] = [
    "few_requests",
    "one_key",
    "one_tag",
    "scans",
    "moving",
    "uneven",
    "transactions",
    "merged",
];

/// The metrics that compare this node's wall clock with those of the other nodes.
#[derive(Debug)]
pub struct WallClock {
    /// The seconds by which this node's wall clock is ahead of the median.
    pub ahead: FloatGauge,
    /// 1 while this node's wall clock is far from those of the majority, and 0 otherwise.
    pub wrong: Gauge,
}

/// The metrics of the link to one other node.
#[derive(Clone, Debug)]
pub struct Peer {
    /// 1 while the link is up.
    pub connected: Gauge,
    /// The smoothed round-trip time to the peer, in seconds.
    pub rtt: FloatGauge,
    /// The bytes that are queued to be sent to the peer.
    pub queue_bytes: Gauge,
    /// The number of frames for the peer that were dropped because its queue was full or its link was down.
    pub dropped: Counter,
    /// The bytes sent to the peer.
    pub sent_bytes: Counter,
    /// The bytes received from the peer.
    pub received_bytes: Counter,
    /// The number of times that the link was established again after it was lost.
    pub reconnects: Counter,
    /// The number of times that a working link was replaced with a new connection.
    pub renewals: Counter,
    /// The largest number of entries that the peer lacks in any range that this node leads.
    pub lag: Gauge,
}

/// The metrics of certificates and rejected connections.
#[derive(Debug)]
pub struct Tls {
    /// The expiry time of the node's own certificate, in seconds since 1970.
    pub node_expiry: Gauge,
    /// The earliest expiry time among the trusted CAs, in seconds since 1970.
    pub ca_expiry: Gauge,
    /// The expiry times of all certificates in use, by their purpose. The Redis and HTTP ports add to the two above.
    pub expiry: IntGaugeVec,
    /// The number of successful certificate reloads.
    pub reloads_ok: Counter,
    /// The number of failed certificate reloads, after which the old certificates stayed in use.
    pub reloads_failed: Counter,
    /// The number of rejected connections, indexed by the side that rejected them (this node first) and then
    /// by reason.
    refused: [[Counter; Refusal::ALL.len()]; 2],
}

impl Tls {
    /// Brings the counters of refused connections up to date.
    pub fn note_refusals(&self, refusals: &Refusals) {
        for (by, counters) in [By::Us, By::OtherSide].into_iter().zip(&self.refused) {
            for (reason, counter) in Refusal::ALL.into_iter().zip(counters) {
                raise(counter, refusals.count(by, reason));
            }
        }
    }
}

/// The metrics of the client gateways.
#[derive(Debug)]
pub struct Clients {
    /// The number of open client connections, indexed by `Api`.
    connections: [Gauge; 4],
    pub completed_programs: Counter,
    pub failed_programs: Counter,
    pub program_retries: Counter,
    pub memory: Gauge,
    pub memory_limit: Gauge,
    pub subscribers: Gauge,
    pub published: Counter,
    pub delivered: Counter,
    pub slow_subscribers: Counter,
    pub gap_subscribers: Counter,
}

impl Clients {
    /// Returns the gauge of open connections for `api`.
    pub fn connections(&self, api: Api) -> &Gauge {
        &self.connections[api as usize]
    }
}

/// The identity of this node, for the labels of `flotilla_node_info`.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster ID.
    pub cluster: String,
    /// The node ID.
    pub node: u64,
}

/// All metrics of one node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    peers: Mutex<BTreeMap<u64, Peer>>,
    peer_families: PeerFamilies,
    healthcheck: IntGaugeVec,
    /// The counts and durations of requests.
    pub requests: Requests,
    /// The durations of the stages of a write.
    pub stages: Stages,
    /// The Raft metrics, summed over all groups.
    pub raft: Raft,
    /// The metrics of range splits.
    pub ranges: Ranges,
    /// The metrics of the log and the state file.
    pub storage: Storage,
    /// The metrics of replica audits.
    pub audits: Audits,
    /// The metrics of the node's wall clock.
    pub clock: WallClock,
    /// The metrics of client connections.
    pub clients: Clients,
    /// The metrics of certificates and rejected connections.
    pub tls: Tls,
    /// The number of log lines that were dropped because standard error was not read in time.
    pub log_dropped: Counter,
    pub backups: backups::Backups,
    pub cluster: cluster::Cluster,
    pub own: cluster::OwnMetrics,
    pub runs: runs::Runs,
    pub security: security::Security,
    pub tenants: tenants::Tenants,
    pub transactions: transactions::Transactions,
}

impl Metrics {
    /// Creates and registers all metrics. Series with fixed labels start at 0.
    pub fn new(identity: &Identity) -> Metrics {
        let registry = Registry::new();
        let maker = Maker(&registry);
        maker.info(identity);
        #[cfg(target_os = "linux")]
        maker.register(prometheus::process_collector::ProcessCollector::for_self());
        Metrics {
            requests: maker.requests(),
            stages: maker.stages(),
            raft: maker.raft(),
            ranges: maker.ranges(),
            storage: maker.storage(),
            audits: maker.audits(),
            clock: maker.clock(),
            clients: maker.clients(),
            tls: maker.tls(),
            backups: maker.backups(),
            cluster: maker.cluster(),
            own: maker.own(),
            runs: maker.runs(),
            security: maker.security(),
            tenants: maker.tenants(),
            transactions: maker.transactions(),
            log_dropped: maker.counter(
                "flotilla_log_lines_dropped_total",
                "Number of log lines dropped because standard error was not read fast enough.",
            ),
            peer_families: maker.peer_families(),
            healthcheck: maker.gauges(
                "flotilla_healthcheck",
                "1 if the health check passed when it last ran.",
                &["type", "name"],
            ),
            peers: Mutex::new(BTreeMap::new()),
            registry,
        }
    }

    /// Returns the metrics of the link to `node`, and creates them on first use.
    pub fn peer(&self, node: u64) -> Peer {
        let mut peers = self.peers.lock();
        peers
            .entry(node)
            .or_insert_with(|| self.peer_families.peer(node))
            .clone()
    }

    /// Removes the series of the peers for which `is_kept` returns `false`. Otherwise a node that has left
    /// would appear down forever.
    pub fn keep_peers(&self, is_kept: impl Fn(u64) -> bool) {
        let mut peers = self.peers.lock();
        peers
            .keys()
            .filter(|node| !is_kept(**node))
            .for_each(|node| self.peer_families.forget(*node));
        peers.retain(|node, _| is_kept(*node));
    }

    /// Records the result of a health check.
    pub fn health(&self, kind: &str, name: &str, passed: bool) {
        self.healthcheck
            .with_label_values(&[kind, name])
            .set(i64::from(passed));
    }

    /// Removes the series of a health check that will not run again.
    pub fn forget_health(&self, kind: &str, name: &str) {
        // An error only means that the check never ran.
        let _ = self.healthcheck.remove_label_values(&[kind, name]);
    }

    /// Returns all metrics in the Prometheus text format.
    pub fn render(&self) -> Vec<u8> {
        let mut text = Vec::new();
        TextEncoder::new()
            .encode(&self.registry.gather(), &mut text)
            .expect("writing text to memory cannot fail");
        text
    }
}

/// Raises a counter that mirrors a total kept elsewhere.
pub fn raise(counter: &Counter, total: u64) {
    counter.inc_by(total.saturating_sub(counter.get()));
}

#[derive(Debug)]
struct PeerFamilies {
    connected: IntGaugeVec,
    rtt: prometheus::GaugeVec,
    queue_bytes: IntGaugeVec,
    dropped: IntCounterVec,
    bytes: IntCounterVec,
    reconnects: IntCounterVec,
    renewals: IntCounterVec,
    lag: IntGaugeVec,
}

impl PeerFamilies {
    /// Removes all series of the peer `node`. Errors are ignored, because they mean that a series is already
    /// absent.
    fn forget(&self, node: u64) {
        let node = node.to_string();
        let peer = [node.as_str()];
        for gauges in [&self.connected, &self.queue_bytes, &self.lag] {
            let _ = gauges.remove_label_values(&peer);
        }
        for counters in [&self.dropped, &self.reconnects, &self.renewals] {
            let _ = counters.remove_label_values(&peer);
        }
        for direction in ["sent", "received"] {
            let _ = self.bytes.remove_label_values(&[&node, direction]);
        }
        let _ = self.rtt.remove_label_values(&peer);
    }

    fn peer(&self, node: u64) -> Peer {
        let node = node.to_string();
        let peer = [node.as_str()];
        Peer {
            connected: self.connected.with_label_values(&peer),
            rtt: self.rtt.with_label_values(&peer),
            queue_bytes: self.queue_bytes.with_label_values(&peer),
            dropped: self.dropped.with_label_values(&peer),
            sent_bytes: self.bytes.with_label_values(&[&node, "sent"]),
            received_bytes: self.bytes.with_label_values(&[&node, "received"]),
            reconnects: self.reconnects.with_label_values(&peer),
            renewals: self.renewals.with_label_values(&peer),
            lag: self.lag.with_label_values(&peer),
        }
    }
}

/// Creates metrics and adds them to a registry.
struct Maker<'a>(&'a Registry);

impl Maker<'_> {
    fn register(&self, collector: impl Collector + 'static) {
        self.0
            .register(Box::new(collector))
            .expect("metric names are unique and valid");
    }

    fn made<C: Collector + Clone + 'static>(&self, made: prometheus::Result<C>) -> C {
        let made = made.expect("metric options are valid");
        self.register(made.clone());
        made
    }

    fn counter(&self, name: &str, text: &str) -> Counter {
        self.made(Counter::new(name, text))
    }

    fn counters(&self, name: &str, text: &str, labels: &[&str]) -> IntCounterVec {
        self.made(IntCounterVec::new(Opts::new(name, text), labels))
    }

    fn gauge(&self, name: &str, text: &str) -> Gauge {
        self.made(Gauge::new(name, text))
    }

    fn gauges(&self, name: &str, text: &str, labels: &[&str]) -> IntGaugeVec {
        self.made(IntGaugeVec::new(Opts::new(name, text), labels))
    }

    fn histogram(&self, name: &str, text: &str, buckets: Vec<f64>) -> Histogram {
        self.made(Histogram::with_opts(
            HistogramOpts::new(name, text).buckets(buckets),
        ))
    }

    fn histograms(&self, name: &str, text: &str, label: &str) -> HistogramVec {
        let options = HistogramOpts::new(name, text).buckets(seconds_buckets());
        self.made(HistogramVec::new(options, &[label]))
    }

    fn info(&self, identity: &Identity) {
        let build = self.gauges(
            "flotilla_build_info",
            "Always 1. The label gives the version of the program.",
            &["version"],
        );
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        let commit = self.gauges(
            "flotilla_commit_info",
            "Always 1. The label gives the commit that the program was built from.",
            &["commit"],
        );
        commit
            .with_label_values(&[flotilla_config::build::commit()])
            .set(1);
        let node = self.gauges(
            "flotilla_node_info",
            "Always 1. The labels give the IDs of the cluster and the node.",
            &["cluster_id", "node_id"],
        );
        node.with_label_values(&[&identity.cluster, &identity.node.to_string()])
            .set(1);
    }

    fn requests(&self) -> Requests {
        let total = self.counters(
            "flotilla_requests_total",
            "Number of completed requests, by API, operation and outcome. Each request addresses one Raft \
             group.",
            &["api", "op", "code"],
        );
        let duration = self.histograms(
            "flotilla_request_duration_seconds",
            "Time from a gateway's submission of a request until its response.",
            "op",
        );
        let slow = self.counters(
            "flotilla_slow_requests_total",
            "Number of requests that took longer than log.slow. A forwarded request counts on both nodes.",
            &["op"],
        );
        Requests {
            slow: OPS.map(|op| slow.with_label_values(&[op])),
            total: APIS.map(|api| OPS.map(|op| CODES.map(|code| total.with_label_values(&[api, op, code])))),
            duration: OPS.map(|op| duration.with_label_values(&[op])),
            inflight: self.gauge(
                "flotilla_requests_inflight",
                "Number of requests that are not yet answered.",
            ),
            forwarded: self.counter(
                "flotilla_requests_forwarded_total",
                "Number of requests forwarded to the leader of their group.",
            ),
            forwarding_calls: self.counter(
                "flotilla_requests_forwarding_calls_total",
                "Number of calls to other nodes for forwarded requests. The pipelined commands for one range share a call.",
            ),
            resent: self.counter(
                "flotilla_requests_resent_total",
                "Number of retries of requests whose previous attempt had no effect.",
            ),
            late: self.counter(
                "flotilla_requests_late_answers_total",
                "Number of responses that arrived after their request had been abandoned.",
            ),
        }
    }

    fn stages(&self) -> Stages {
        let seconds = self.histograms(
            "flotilla_write_stage_seconds",
            "Time that a write spends in each stage on the leader, sampled from one write in 16. The stages \
             add up to the total time.",
            "stage",
        );
        Stages {
            seconds: STAGES.map(|stage| seconds.with_label_values(&[stage])),
        }
    }

    fn raft(&self) -> Raft {
        let groups = self.gauges(
            "flotilla_raft_groups",
            "Number of Raft groups with a replica on this node, by the role of that replica.",
            &["role"],
        );
        Raft {
            elections_won: self.counter(
                "flotilla_raft_elections_won_total",
                "Number of elections that replicas on this node won, including leadership transfers.",
            ),
            handovers: self.counter(
                "flotilla_raft_handovers_total",
                "Number of elections that replicas on this node won through a leadership transfer, as \
                 during a drain or rebalancing.",
            ),
            leader_changes: self.counter(
                "flotilla_raft_leader_changes_total",
                "Number of leader changes that replicas on this node saw.",
            ),
            proposals: self.counter(
                "flotilla_raft_proposals_total",
                "Number of proposals passed to workers.",
            ),
            messages_sent: self.counter(
                "flotilla_raft_messages_sent_total",
                "Number of Raft messages sent, without node heartbeats. A list of commits counts once.",
            ),
            visits: self.counter("flotilla_raft_visits_total", "Number of times a worker used a replica."),
            snapshots_wanted: self.counter(
                "flotilla_raft_snapshots_wanted_total",
                "Number of times that a follower needed a snapshot because the log was truncated.",
            ),
            snapshots_sent: self.counter(
                "flotilla_raft_snapshots_sent_total",
                "Number of range snapshots that other nodes accepted from this node.",
            ),
            snapshots_failed: self.counter(
                "flotilla_raft_snapshots_failed_total",
                "Number of range snapshots that other nodes rejected or did not receive completely. They \
                 are sent again.",
            ),
            snapshots_installed: self.counter(
                "flotilla_raft_snapshots_installed_total",
                "Number of snapshots that replaced the state of a range on this node.",
            ),
            lapses: self.counter(
                "flotilla_raft_lapses_total",
                "Number of times that a replica was found to have lost state that it had acknowledged. The \
                 log names the replica and its node.",
            ),
            applied_entries: self.counter(
                "flotilla_raft_applied_entries_total",
                "Number of log entries applied.",
            ),
            groups_leader: groups.with_label_values(&["leader"]),
            groups_follower: groups.with_label_values(&["follower"]),
            groups_leaderless: groups.with_label_values(&["leaderless"]),
            groups_resting: self.gauge(
                "flotilla_raft_groups_resting",
                "Number of Raft groups on this node that are quiescent, meaning that they send no heartbeats.",
            ),
            turn_duration: self.histogram(
                "flotilla_raft_turn_duration_seconds",
                "Duration of one turn of a worker over all its groups that have work, excluding disk writes.",
                turn_buckets(),
            ),
            workers: self.workers(),
        }
    }

    fn ranges(&self) -> Ranges {
        let splits = self.counters(
            "flotilla_range_splits_total",
            "Number of ranges that this node created by splitting, by reason.",
            &["why"],
        );
        let indivisible = self.counters(
            "flotilla_range_indivisible_total",
            "Number of times that a hot range was not split because no key divides its load, by reason.",
            &["why"],
        );
        Ranges {
            splits: SPLIT_WHYS.map(|why| splits.with_label_values(&[why])),
            indivisible: INDIVISIBLE_REASONS.map(|why| indivisible.with_label_values(&[why])),
            expiry_backlog: self.made(FloatGauge::new(
                "flotilla_expiry_backlog_seconds",
                "Seconds since the deadline of the oldest expired key that is still stored, in the ranges \
                 that this node leads. It stays below about 2 while expiry keeps up.",
            )),
        }
    }

    fn storage(&self) -> Storage {
        Storage {
            commit_duration: self.histogram(
                "flotilla_storage_commit_duration_seconds",
                "Duration of one durable write of the log, including its fsync.",
                seconds_buckets(),
            ),
            commit_entries: self.histogram(
                "flotilla_storage_commit_entries",
                "Number of entries in one durable write of the log.",
                count_buckets(),
            ),
            commit_batches: self.histogram(
                "flotilla_storage_commit_batches",
                "Number of worker batches combined into one durable write of the log.",
                count_buckets(),
            ),
            commit_bytes: self.counter(
                "flotilla_storage_commit_bytes_total",
                "Bytes written to the log, including padding.",
            ),
            ring_used_bytes: self.gauge(
                "flotilla_storage_ring_used_bytes",
                "Bytes of the log ring in use.",
            ),
            ring_size_bytes: self.gauge("flotilla_storage_ring_size_bytes", "Capacity of the log ring in bytes."),
            memtable_bytes: self.gauge(
                "flotilla_storage_memtable_bytes",
                "Bytes of applied data in memory that are not yet in a checkpoint.",
            ),
            checkpoints: self.counter("flotilla_storage_checkpoints_total", "Number of checkpoints that became durable."),
            file_bytes: self.gauge(
                "flotilla_storage_file_bytes",
                "Length of the state file in bytes, including holes that take no disk space.",
            ),
            free_bytes: self.gauge("flotilla_storage_free_bytes", "Bytes free on the state file's disk."),
            reusable_bytes: self.gauge(
                "flotilla_storage_reusable_bytes",
                "Bytes that are free inside the state file, and that no sweep has returned to the file system yet.",
            ),
            needed_bytes: self.gauge(
                "flotilla_storage_needed_bytes",
                "Bytes that must be free on the disk for the state to grow. They cover the next checkpoint \
                 and a reserve.",
            ),
            space_shortage: self.gauge(
                "flotilla_storage_space_shortage",
                "Level of disk space shortage. 0: enough space. 1: client writes that grow the state are \
                 rejected. 2: such appends from leaders are dropped too. 3: all writes are rejected.",
            ),
            scrub_passes: self.counter(
                "flotilla_storage_scrub_passes_total",
                "Number of complete passes of the scrubber over the store.",
            ),
            scrub_bytes: self.counter(
                "flotilla_storage_scrub_bytes_total",
                "Bytes that the scrubber verified against their checksums.",
            ),
            scrub_errors: self.counter(
                "flotilla_storage_scrub_errors_total",
                "Number of corruptions that the scrubber found. A corrupt header is rewritten, and other \
                 corruption makes the process exit. Alert if above 0.",
            ),
            scrub_ended: self.gauge(
                "flotilla_storage_scrub_last_pass_seconds",
                "Time at which the scrubber completed its last pass, in seconds since 1970, or 0 if it has \
                 completed none since the process started.",
            ),
            refusals: self.storage_refusals(),
        }
    }

    fn storage_refusals(&self) -> [Counter; 8] {
        let refusals = self.counters(
            "flotilla_storage_refusals_total",
            "Number of client proposals and leader appends rejected for lack of capacity, by reason.",
            &["what", "reason"],
        );
        REFUSALS.map(|(what, reason)| refusals.with_label_values(&[what, reason]))
    }

    fn audits(&self) -> Audits {
        let ended = self.counters(
            "flotilla_audits_total",
            "Number of audits of ranges with a replica on this node, by how that replica's state compared \
             with the others. Alert if differs or unclear is above 0.",
            &["verdict"],
        );
        Audits {
            same: ended.with_label_values(&["same"]),
            differs: ended.with_label_values(&["differs"]),
            unclear: ended.with_label_values(&["unclear"]),
            bytes: self.counter(
                "flotilla_audit_bytes_total",
                "Bytes of state compared by audits that this node started.",
            ),
            barred: self.gauge(
                "flotilla_replicas_barred",
                "Number of replicas on this node that are quarantined because their state differed from the \
                 majority's. Alert if above 0.",
            ),
        }
    }

    fn clock(&self) -> WallClock {
        let ahead = FloatGauge::new(
            "flotilla_clock_ahead_seconds",
            "Seconds by which this node's wall clock is ahead of the median of all linked nodes. Negative \
             if it is behind.",
        );
        WallClock {
            ahead: self.made(ahead),
            wrong: self.gauge(
                "flotilla_clock_wrong",
                "1 while this node's wall clock is far from the majority's, which makes the node give up \
                 leadership. Alert if above 0.",
            ),
        }
    }

    fn clients(&self) -> Clients {
        let connections = self.gauges(
            "flotilla_client_connections",
            "Number of open client connections, by API.",
            &["api"],
        );
        let disconnects = self.counters(
            "flotilla_pubsub_disconnects_total",
            "Number of subscribers that were disconnected because they read too slowly (`slow`), or because \
             messages did not reach this node (`gap`).",
            &["reason"],
        );
        let programs = self.counters(
            "flotilla_programs_total",
            "Number of scripts and long commands that this node ran to their end (`completed`), or that exceeded a \
             limit or could not reach a range (`failed`).",
            &["result"],
        );
        Clients {
            completed_programs: programs.with_label_values(&["completed"]),
            failed_programs: programs.with_label_values(&["failed"]),
            program_retries: self.counter(
                "flotilla_program_retries_total",
                "Number of times that a batch of scripts or long commands started again because of another writer.",
            ),
            connections: APIS.map(|api| connections.with_label_values(&[api])),
            memory: self.gauge("flotilla_client_memory_bytes", "Memory that the commands, replies, scripts and messages of all clients hold."),
            memory_limit: self.gauge("flotilla_client_memory_limit_bytes", "Budget for the memory of clients, from `limits.client_bytes`."),
            subscribers: self.gauge(
                "flotilla_pubsub_subscribers",
                "Number of Redis connections that have a subscription.",
            ),
            published: self.counter(
                "flotilla_pubsub_published_total",
                "Number of messages that this node's clients have published.",
            ),
            delivered: self.counter(
                "flotilla_pubsub_delivered_total",
                "Number of messages queued for this node's subscribers.",
            ),
            slow_subscribers: disconnects.with_label_values(&["slow"]),
            gap_subscribers: disconnects.with_label_values(&["gap"]),
        }
    }

    fn tls(&self) -> Tls {
        let expiry = self.gauges(
            "flotilla_tls_certificate_expiry_timestamp_seconds",
            "Expiry time of the certificate in use, in seconds since 1970.",
            &["certificate"],
        );
        let reloads = self.counters(
            "flotilla_tls_reloads_total",
            "Number of certificate reloads, by result.",
            &["result"],
        );
        let refused = self.counters(
            "flotilla_connections_refused_total",
            "Number of rejected QUIC connections, by the side that rejected them and the reason.",
            &["by", "reason"],
        );
        let by = |side: &str| Refusal::ALL.map(|reason| refused.with_label_values(&[side, reason.name()]));
        Tls {
            node_expiry: expiry.with_label_values(&["node"]),
            ca_expiry: expiry.with_label_values(&["ca"]),
            expiry,
            reloads_ok: reloads.with_label_values(&["ok"]),
            reloads_failed: reloads.with_label_values(&["failed"]),
            refused: [by("this_node"), by("other_side")],
        }
    }

    fn peer_families(&self) -> PeerFamilies {
        let peer = &["peer"];
        let rtt = Opts::new(
            "flotilla_peer_rtt_seconds",
            "Smoothed round-trip time of the link to the peer.",
        );
        PeerFamilies {
            connected: self.gauges(
                "flotilla_peer_connected",
                "1 while the link to the peer is up.",
                peer,
            ),
            rtt: self.made(prometheus::GaugeVec::new(rtt, peer)),
            queue_bytes: self.gauges(
                "flotilla_peer_send_queue_bytes",
                "Bytes waiting to be sent to the peer.",
                peer,
            ),
            dropped: self.counters(
                "flotilla_peer_frames_dropped_total",
                "Number of frames for the peer that were dropped because the queue was full or the link was \
                 down.",
                peer,
            ),
            bytes: self.counters(
                "flotilla_peer_bytes_total",
                "UDP bytes sent to and received from the peer.",
                &["peer", "direction"],
            ),
            reconnects: self.counters(
                "flotilla_peer_reconnects_total",
                "Number of times that the link to the peer was established again, excluding renewals.",
                peer,
            ),
            renewals: self.counters(
                "flotilla_peer_renewals_total",
                "Number of times that a working link to the peer was replaced because of its age or new \
                 certificates.",
                peer,
            ),
            lag: self.gauges(
                "flotilla_peer_lag_entries",
                "Largest number of committed entries that the peer lacks in any range that this node leads \
                 and that receives writes. Sampled every 5 s.",
                peer,
            ),
        }
    }
}

/// Returns histogram buckets that double from 50 µs to 26 s.
fn seconds_buckets() -> Vec<f64> {
    prometheus::exponential_buckets(50e-6, 2.0, 20).expect("a positive start, a factor above 1, some buckets")
}

/// Returns histogram buckets that double from 2 µs to 0.26 s.
fn turn_buckets() -> Vec<f64> {
    prometheus::exponential_buckets(2e-6, 2.0, 18).expect("a positive start, a factor above 1, some buckets")
}

/// Returns histogram buckets that double from 1 to 4096.
fn count_buckets() -> Vec<f64> {
    prometheus::exponential_buckets(1.0, 2.0, 13).expect("a positive start, a factor above 1, some buckets")
}

mod backups;
pub(crate) mod cluster;
#[cfg(test)]
mod page;
mod runs;
pub(crate) mod security;
pub mod tally;
pub mod tenants;
mod transactions;
mod workers;

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics() -> Metrics {
        Metrics::new(&Identity {
            cluster: "c".into(),
            node: 1,
        })
    }

    #[test]
    fn every_child_exists_before_the_first_event() {
        let text = String::from_utf8(metrics().render()).expect("text");
        for stage in STAGES {
            assert!(text.contains(&format!(
                "flotilla_write_stage_seconds_count{{stage=\"{stage}\"}} 0"
            )));
        }
        assert!(text.contains("flotilla_requests_total{api=\"resp\",code=\"ok\",op=\"write\"} 0"));
        assert!(text.contains("process_resident_memory_bytes"));
    }

    #[test]
    fn series_stay_within_the_budget_of_a_node_with_many_peers() {
        let metrics = metrics();
        for node in 0..50 {
            metrics.peer(node);
        }
        let text = String::from_utf8(metrics.render()).expect("text");
        let series = text.lines().filter(|line| !line.starts_with('#')).count();
        assert!(series <= 1_500, "{series} series");
        metrics.keep_peers(|node| node != 7);
        let text = String::from_utf8(metrics.render()).expect("text");
        assert!(!text.contains("peer=\"7\"") && text.contains("peer=\"8\""));
    }

    #[test]
    fn a_finished_request_lands_in_its_own_series() {
        let metrics = metrics();
        metrics
            .requests
            .finished(Api::Native, Op::Read, Code::Unknown, Duration::from_millis(3));
        let text = String::from_utf8(metrics.render()).expect("text");
        assert!(text.contains("flotilla_requests_total{api=\"native\",code=\"unknown\",op=\"read\"} 1"));
        assert!(text.contains("flotilla_request_duration_seconds_count{op=\"read\"} 1"));
    }
}
