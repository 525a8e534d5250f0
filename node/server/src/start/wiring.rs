//! Connects the store, the network, the workers and the routing of requests.

use crate::access::LocalTable;
use crate::cluster::admission::{Admission, Introduction};
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::clocks::cluster_size;
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::fitness::Fitness;
use crate::cluster::gossip::GossipSource;
use crate::cluster::heartbeats::{Heartbeater, Heartbeats};
use crate::cluster::unknown_nodes::UnknownNodes;
use crate::legacy;
use crate::meta_client::{DueGroups, Ids};
use crate::start::plan::Plan;
use crate::start::ports::transport_failure;
use crate::start::sinks;
use flotilla_access::Guard;
use flotilla_config::exit::Failure;
use flotilla_config::options::NodeOptions;
use flotilla_gateway::RespCounters;
use flotilla_gateway::memory::ClientMemory;
use flotilla_gateway::runtime::Runtime;
use flotilla_meta::{BackupState, NodeList, NodeState, Placement};
use flotilla_range::apply::{Audits, Expiries, Leases, Loads, Machine, Watch};
use flotilla_range::view::View;
use flotilla_range::workers::turns::{IsStopping, Turns};
use flotilla_range::workers::{self, Frames, TracedStorage};
use flotilla_router::load::usage::{Notes, UsageSource};
use flotilla_router::peers::PeerTable;
use flotilla_router::requests::{Requests, Wiring};
use flotilla_router::slow::SlowLog;
use flotilla_router::wiring::{caller, owner, pusher};
use flotilla_telemetry::metrics::Metrics;
use flotilla_telemetry::stages::WriteTrace;
use multiraft::host::{Host, HostClock, Intake, WorkerParts};
use multiraft::internal::Terms;
use multiraft::{Clock, Control, InboxLimits, NodeId, RestoredGroup, WorkerOptions};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use store_redb::internal::{Opened, Store};
use tokio::runtime::Handle;
use tokio::sync::watch;
use transport_quic::internal::{Config, Sinks, Transport};

/// Whether the host clock keeps advancing while the machine is suspended. Reads may trust leases only if it does.
const COUNTS_SUSPENSION: bool = cfg!(target_os = "linux");

/// The components of a node that start before the gateways: the store, the transport, the workers and request
/// routing.
pub(super) struct Core {
    pub(super) bootstrap: Bootstrap,
    pub(super) cluster_file: Arc<ClusterFile>,
    /// The UUID of the state file.
    pub(super) file: u128,
    /// The ranges whose changes must be reported to the meta group.
    pub(super) due: Arc<DueGroups>,
    /// The ranges that must be checked for missing replicas.
    pub(super) lacking: Arc<DueGroups>,
    pub(super) view: View,
    pub(super) turns: Arc<Turns>,
    pub(super) host: Host,
    pub(super) loads: Arc<Loads>,
    pub(super) audits: Arc<Audits>,
    pub(super) requests: Requests,
    pub(super) expiries: Arc<Expiries>,
    pub(super) transport: Arc<Transport>,
    pub(super) calls: Arc<sinks::Calls>,
    pub(super) clients: Arc<sinks::Clients>,
    pub(super) users: Arc<LocalTable>,
    pub(super) slow: Arc<SlowLog>,
    pub(super) cluster_info: ClusterInfo,
    pub(super) heartbeater: Arc<Heartbeater>,
    pub(super) store: Arc<Store>,
    pub(super) resp_counters: Arc<RespCounters>,
    pub(super) client_memory: Arc<ClientMemory>,
    pub(super) network: Runtime,
}

/// This node's latest information about the cluster, shared between its tasks.
#[derive(Clone, Default)]
pub(super) struct ClusterInfo {
    pub(super) node_list: watch::Sender<NodeList>,
    /// The latest placement information from the meta group, including the moves that it has ordered.
    pub(super) placement: watch::Sender<Option<Placement>>,
    /// The last backup and the faults of each repository, or `None` until the meta group has responded.
    pub(super) backups: watch::Sender<Option<Vec<BackupState>>>,
    pub(super) ids: Arc<Ids>,
    pub(super) unknown_nodes: Arc<UnknownNodes>,
    /// The latest heartbeat from each of the other nodes.
    pub(super) heartbeats: watch::Sender<Heartbeats>,
    /// The record of how recently each of the other nodes has responded.
    pub(super) peers: Arc<PeerTable>,
    /// This node's own faults, which it reports in its heartbeats.
    pub(super) fitness: Arc<Fitness>,
    /// The learners and recent moves of ranges, which this node adds to its usage report for the scheduler.
    pub(super) notes: Arc<Notes>,
    /// Set to a node that knows this node's ID but belongs to another cluster with the same CA.
    pub(super) rival: Arc<OnceLock<NodeId>>,
}

impl ClusterInfo {
    /// Returns `true` if `node` is a suitable leader: its state is `Joined`, it responds to heartbeats, and it
    /// has reported no faults.
    pub(super) fn may_lead(&self, node: NodeId) -> bool {
        // The link to a node that hangs stays up for seconds, and a transfer to that node would block the
        // range's writes for an election timeout.
        if self.peers.peers().missing().contains(&node.0) {
            return false;
        }
        let is_joined = self.node_list.borrow().state_of(node) == Some(NodeState::Joined);
        let heard = self.heartbeats.borrow().get(&node).copied();
        is_joined && heard.is_none_or(|heard| heard.condition.faults == 0)
    }

    pub(super) fn usage_source(
        &self,
        node: NodeId,
        loads: &Arc<Loads>,
        audits: &Arc<Audits>,
        view: &View,
    ) -> UsageSource {
        UsageSource {
            node,
            loads: loads.clone(),
            audits: audits.clone(),
            view: view.clone(),
            notes: self.notes.clone(),
        }
    }

    fn stop_check(&self) -> IsStopping {
        let fitness = self.fitness.clone();
        Box::new(move || fitness.is_stopping())
    }

    fn gossip_source(&self, transport: &Arc<Transport>) -> GossipSource {
        GossipSource {
            node_list: self.node_list.subscribe(),
            transport: Arc::downgrade(transport),
        }
    }

    fn heartbeater(
        &self,
        transport: &Arc<Transport>,
        store: &Arc<Store>,
        cluster_file: &Arc<ClusterFile>,
        (expiries, host_clock): (&Arc<Expiries>, HostClock),
    ) -> Arc<Heartbeater> {
        Arc::new(Heartbeater {
            heard: self.heartbeats.clone(),
            peers: self.peers.clone(),
            cluster_file: cluster_file.clone(),
            transport: Arc::downgrade(transport),
            store: Arc::downgrade(store),
            expiries: expiries.clone(),
            host_clock,
            fitness: self.fitness.clone(),
        })
    }
}

/// The handlers for incoming network traffic.
struct NetworkSinks {
    guard: Arc<Guard>,
    intake: Intake,
    calls: Arc<sinks::Calls>,
    clients: Arc<sinks::Clients>,
    unknown_nodes: Arc<UnknownNodes>,
    rival: Arc<OnceLock<NodeId>>,
}

impl NetworkSinks {
    fn new(intake: &Intake, cluster_info: &ClusterInfo, users: &Arc<LocalTable>) -> NetworkSinks {
        NetworkSinks {
            guard: users.guard.clone(),
            intake: intake.clone(),
            calls: Arc::new(sinks::Calls::new(users.clone())),
            clients: Arc::new(sinks::Clients::new(users.guard.clone())),
            unknown_nodes: cluster_info.unknown_nodes.clone(),
            rival: cluster_info.rival.clone(),
        }
    }

    /// Starts the transport on the QUIC port, for other nodes and native clients.
    fn listen(
        &self,
        plan: &Plan,
        opened: &Opened,
        origin: u32,
        cluster_file: &Arc<ClusterFile>,
        network: &Handle,
    ) -> Result<Arc<Transport>, Failure> {
        let starts = cluster_file.begin(opened.incarnation, opened.last_record)?;
        let introduction = Introduction::of(origin, opened.file_uuid, starts, cluster_file);
        let options = &plan.options;
        let config = Config {
            credentials: plan.credentials.clone(),
            incarnation: opened.incarnation,
            listen: options.listen.quic,
            peers: peers(options, cluster_file),
            secret: sinks::secret(&options.data_dir)?,
            introduction: introduction.encode(),
            options: transport_options(options),
        };
        let sinks = self.sinks(&opened.store, origin, cluster_file);
        Transport::start(config, network, sinks).map_err(transport_failure)
    }

    fn sinks(&self, store: &Store, origin: u32, cluster_file: &Arc<ClusterFile>) -> Sinks {
        Sinks {
            frames: Arc::new(Frames(self.intake.clone())),
            calls: self.calls.clone(),
            clients: self.clients.clone(),
            bulk: Arc::new(self.intake.snapshots(store.staging())),
            gate: Arc::new(Admission {
                origin,
                cluster_file: cluster_file.clone(),
                unknown_nodes: self.unknown_nodes.clone(),
                rival: self.rival.clone(),
                judging: Mutex::default(),
                guard: self.guard.clone(),
            }),
        }
    }
}

impl Core {
    /// Starts the network and the workers.
    pub(super) fn start(
        plan: &Plan,
        metrics: &Arc<Metrics>,
        opened: Opened,
        (mut bootstrap, cluster_file): (Bootstrap, Arc<ClusterFile>),
    ) -> Result<Core, Failure> {
        let id = plan.options.node_id;
        let workers = plan.options.workers;
        let traces: Vec<Arc<WriteTrace>> = (0..workers).map(|_| Arc::default()).collect();
        let network = start_network(&plan.options)?;
        let (intake, terms) = new_intake(workers);
        let cluster_info = ClusterInfo::default();
        let view = View::default();
        let users = open_users(&plan.options, &opened, &cluster_file);
        let incoming = NetworkSinks::new(&intake, &cluster_info, &users);
        let transport = incoming.listen(plan, &opened, bootstrap.origin, &cluster_file, network.handle())?;
        let is_stopping = cluster_info.stop_check();
        let turns = Arc::new(Turns::new(workers, &metrics.raft, &view, is_stopping));
        order_births(&view, &intake, &mut bootstrap);
        let clock = intake.clock();
        let expiries = Expiries::begin(&clock, cluster_size(&cluster_file, id));
        start_store(&opened.store, &plan.options, &intake, &transport, &traces);
        let watch = new_watch(metrics, &expiries, &view);
        let parts = worker_parts(&opened.store, opened.groups, &traces, id, &watch);
        let options = worker_options(&plan.options, opened.incarnation, &cluster_file);
        let host = workers::start(network.handle(), &intake, &transport, parts, &options, &turns);
        let slow = Arc::new(SlowLog::new(plan.options.log.slow));
        let requests = Requests::start(Wiring {
            node: id,
            incarnation: opened.incarnation,
            view: view.clone(),
            worker_of: owner(intake.clone()),
            push: pusher(intake, expiries.clone(), view.clone()),
            call: caller(&transport),
            metrics: metrics.clone(),
            slow: slow.clone(),
            traces,
            now: Arc::new(Instant::now),
        });
        enable_reads(&requests, &plan.options, watch.leases, terms, clock);
        let store = Arc::new(opened.store);
        let heartbeater = cluster_info.heartbeater(&transport, &store, &cluster_file, (&expiries, clock));
        incoming.calls.set(sinks::Answerers {
            requests: requests.clone(),
            gossip: cluster_info.gossip_source(&transport),
            heartbeater: heartbeater.clone(),
            usage: cluster_info.usage_source(id, &watch.loads, &watch.audits, &view),
            rafts: host.rafts(),
        });
        connect_router(&requests, &cluster_file, &transport, &expiries, clock);
        let [due, lacking] = watch_changes(&view, &watch.audits);
        Ok(Core {
            bootstrap,
            cluster_file,
            file: u128::from_be_bytes(opened.file_uuid),
            due,
            lacking,
            view,
            turns,
            host,
            loads: watch.loads,
            audits: watch.audits,
            requests,
            expiries,
            transport,
            calls: incoming.calls,
            clients: incoming.clients,
            users,
            slow,
            cluster_info,
            heartbeater,
            store,
            resp_counters: Arc::default(),
            client_memory: ClientMemory::new(flotilla_telemetry::memory::for_clients(&plan.options) as usize),
            network,
        })
    }
}

fn start_network(options: &NodeOptions) -> Result<Runtime, Failure> {
    let name = format!("network-{}", options.node_id.0);
    match options.threads.network {
        1 => Runtime::start(&name),
        threads => Runtime::start_pool(&name, threads),
    }
}

/// Reads this node's copy of the users. It must be called before `ClusterFile::begin` raises the feature level.
fn open_users(options: &NodeOptions, opened: &Opened, cluster_file: &ClusterFile) -> Arc<LocalTable> {
    let predates_users = !opened.groups.is_empty() && legacy::predates_users(cluster_file.needed_level());
    let state_file = u128::from_be_bytes(opened.file_uuid);
    Arc::new(LocalTable::open(
        &options.data_dir,
        &options.resp,
        state_file,
        predates_users,
    ))
}

/// Queues the creation of the bootstrap's replicas. Called before the workers' first turn, so that each
/// worker creates all of its replicas in one durable write.
fn order_births(view: &View, intake: &Intake, bootstrap: &mut Bootstrap) {
    bootstrap.here.iter().for_each(|range| view.expect(range));
    view.learn(&bootstrap.known());
    for birth in std::mem::take(&mut bootstrap.births) {
        intake.order(Control::Create(Box::new(birth)));
    }
}

/// Creates the inboxes of the workers, and the table in which they publish their terms.
fn new_intake(workers: usize) -> (Intake, Arc<Terms>) {
    let terms = Arc::<Terms>::default();
    let intake = Intake::new(workers, InboxLimits::default());
    (intake.with_terms(terms.clone()), terms)
}

/// Lets the router read the workers' published state, and decides whether those reads need a confirmation.
fn enable_reads(
    requests: &Requests,
    options: &NodeOptions,
    leases: Arc<Leases>,
    terms: Arc<Terms>,
    clock: HostClock,
) {
    requests.use_leases(leases, move || clock.now());
    requests.use_terms(terms, options.raft.lease && COUNTS_SUSPENSION);
}

/// Returns two queues that each receive every range whose descriptor or leader changes. One is for reports to
/// the meta group, and the other for checks for missing replicas.
fn watch_changes(view: &View, audits: &Audits) -> [Arc<DueGroups>; 2] {
    let due = [(); 2].map(|()| Arc::new(DueGroups::default()));
    let notes = due.clone();
    view.subscribe(move |group, _| notes.iter().for_each(|due| due.note(group)));
    audits.barred().keys().for_each(|group| view.end(*group));
    due
}

/// Starts the store's threads, which report to the workers of `intake`.
fn start_store(
    store: &Store,
    options: &NodeOptions,
    intake: &Intake,
    transport: &Arc<Transport>,
    traces: &[Arc<WriteTrace>],
) {
    store.set_merge_threads(options.threads.merge);
    store.start(workers::completion_sinks(intake, transport, traces));
}

/// Creates the handles that the state machines of all workers share. [`worker_parts`] gives each its own trace.
fn new_watch(metrics: &Arc<Metrics>, expiries: &Arc<Expiries>, view: &View) -> Watch {
    Watch {
        metrics: metrics.clone(),
        trace: Arc::default(),
        expiries: expiries.clone(),
        view: view.clone(),
        loads: Arc::default(),
        audits: Arc::default(),
        leases: Arc::default(),
    }
}

/// Builds the storage, state machine and restored groups of each worker. A worker's storage and state machine
/// share one write trace.
fn worker_parts(
    store: &Store,
    restored: Vec<RestoredGroup>,
    traces: &[Arc<WriteTrace>],
    node: NodeId,
    watch: &Watch,
) -> Vec<WorkerParts<TracedStorage, Machine>> {
    let restored = store_redb::internal::divide(restored, traces.len()).into_iter();
    let parts = restored.zip(traces).enumerate().map(|(at, (restored, trace))| {
        let storage = TracedStorage {
            log: store.storage(at),
            trace: trace.clone(),
        };
        let watch = Watch {
            trace: trace.clone(),
            ..watch.clone()
        };
        WorkerParts {
            storage,
            machine: Machine::new(node, (store, at), &restored, watch),
            restored,
        }
    });
    parts.collect()
}

/// Returns the addresses of the nodes. `initial_cluster` takes precedence over the addresses saved in the
/// cluster file. An isolated copy of a node uses only the addresses of the other copies.
pub(super) fn peers(options: &NodeOptions, cluster_file: &ClusterFile) -> BTreeMap<NodeId, String> {
    if let Some(copies) = cluster_file.isolated() {
        return copies;
    }
    let stored = cluster_file.nodes().into_iter();
    stored.chain(options.initial_cluster.iter().cloned()).collect()
}

/// Builds the workers' options. The random seed depends on the node ID and the incarnation, so that election
/// timeouts differ between nodes and between restarts.
fn worker_options(options: &NodeOptions, incarnation: u64, cluster_file: &ClusterFile) -> WorkerOptions {
    let timing = &options.raft;
    let mut worker = WorkerOptions::default();
    worker.patience = timing.election_timeout_max * 2;
    worker.seed = incarnation << 32 | options.node_id.0;
    let replica = &mut worker.replica;
    replica.election_timeout_min = timing.election_timeout_min;
    replica.election_timeout_max = timing.election_timeout_max;
    replica.heartbeat_interval = timing.heartbeat;
    replica.rests = timing.rest;
    // Lease grants also let groups write at rest. `raft.lease` only decides whether this node's reads rely on
    // them.
    replica.leases = cluster_file.allow_lease_grants(timing.election_timeout_min);
    replica.pledge_max = Some(cluster_file.pledge_max());
    replica.kept_bytes_max = match options.storage.kept_log_bytes {
        0 => u64::MAX,
        bytes => bytes,
    };
    worker
}

fn transport_options(options: &NodeOptions) -> transport_quic::Options {
    let mut transport = transport_quic::Options::default();
    transport.congestion = options.network.congestion;
    transport.bulk_bytes_per_second = options.network.bulk_bytes_per_second;
    transport
}

/// Gives the router its sources of the node's time, the feature level and the other nodes.
fn connect_router(
    requests: &Requests,
    cluster_file: &Arc<ClusterFile>,
    transport: &Arc<Transport>,
    expiries: &Arc<Expiries>,
    clock: HostClock,
) {
    requests.set_expiry_clock(expiries.clone(), clock);
    let cluster_file = cluster_file.clone();
    requests.set_level_check(Arc::new(move |level| cluster_file.uses_level(level)));
    let transport = Arc::downgrade(transport);
    requests.set_peer_list(Box::new(move || {
        let links = transport.upgrade().map(|transport| transport.links());
        links.into_iter().flatten().map(|link| link.peer).collect()
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_meta::{Member, News, NodeRecord};

    #[test]
    fn a_node_that_has_missed_a_round_of_heartbeats_is_no_suitable_leader() {
        let members = [NodeId(2), NodeId(3)];
        let record = |node| NodeRecord {
            member: Member::expected(node, "127.0.0.1:7400"),
            file: None,
            state: NodeState::Joined,
            since: 0,
        };
        let cluster_info = ClusterInfo::default();
        cluster_info.node_list.send_modify(|node_list| {
            node_list.news = Some(News {
                nodes: members.map(record).into(),
                meta: None,
            });
        });
        let after_round = || {
            cluster_info.peers.begin_round(&members);
            cluster_info.peers.on_response(NodeId(2), None);
            members.map(|node| cluster_info.may_lead(node))
        };
        assert_eq!(after_round(), [true, true]);
        assert_eq!(after_round(), [true, true]);
        assert_eq!(after_round(), [true, false]);
    }
}
