//! One node: everything built in order, and stopped in reverse order.

use crate::admin::monitor::Monitor;
use crate::admin::{Overview, refresh};
use crate::apply::{Audits, Expiries, Loads, Machine, Watch};
use crate::cluster::admission::{Admission, Introduction};
use crate::cluster::bootstrap::{self, Bootstrap};
use crate::cluster::clocks::{Clocks, cluster_size, must_wait};
use crate::cluster::cluster_file::{ClusterFile, Founding};
use crate::cluster::fitness::Fitness;
use crate::cluster::gossip::GossipSource;
use crate::cluster::heartbeats::{Heartbeater, Heartbeats};
use crate::cluster::join::{Joins, Newcomer};
use crate::cluster::placement::first_candidate;
use crate::cluster::usage::{Notes, UsageSource};
use crate::cluster::{departure, live_peers};
use crate::exit::{Code, Failure};
use crate::gateway::http::{self, Pages};
use crate::gateway::native::Native;
use crate::gateway::page::Page;
use crate::gateway::resp::{self, RespCounters};
use crate::meta::descriptor::RangeDescriptor;
use crate::meta::fault::Fault;
use crate::meta::{Fleet, NodeState, Placement};
use crate::meta_client::{Due, Ids, MetaClient};
use crate::options::NodeOptions;
use crate::ranges::audit::Auditor;
use crate::ranges::kept_log::LogTrimmer;
use crate::ranges::local::Process;
use crate::ranges::merge::{self, Merger, Remover};
use crate::ranges::meta_sync::{self, MetaSync};
use crate::ranges::replicas::hand_over;
use crate::ranges::replicate::Replicator;
use crate::ranges::split::Splitter;
use crate::ranges::split_auto::AutoSplit;
use crate::ranges::split_journal::{JournalWriter, SplitJournal};
use crate::ranges::step_aside::StepAside;
use crate::ranges::upkeep;
use crate::requests::{Call, CallFailed, Push, Requests, Rules, Wiring, WorkerOf};
use crate::scheduler::Scheduler;
use crate::scheduler::gather::Gatherer;
use crate::service::Service;
use crate::service::slow::SlowLog;
use crate::start::ports::{self, Listeners, transport_failure};
use crate::start::progress::Progress;
use crate::start::runtime::Runtime;
use crate::start::signals::Wish;
use crate::start::store_log::StoreLog;
use crate::start::unjoined::{self, Patience};
use crate::start::workers::{Frames, TracedSink, TracedStorage, ping};
use crate::start::{certificates, disk, sinks};
use crate::telemetry::checks::{Check, Health, Kind};
use crate::telemetry::metrics::turns::Turns;
use crate::telemetry::metrics::{Api, Identity, Metrics};
use crate::telemetry::stages::WriteTrace;
use crate::view::View;
use multiraft::host::{Host, HostClock, Intake, WorkerParts};
use multiraft::{
    CompletionSink, Control, Event, GroupId, InboxLimits, NodeId, Options, Outcome, Refusal, RestoredGroup,
    WorkerOptions,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use store_redb::{Opened, Store};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use transport_quic::{CallError, Config, Credentials, NotSent, Sinks, Transport};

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

/// How long a stop waits for requests in flight, for leaders elsewhere, and for connections to end.
const DRAIN: Duration = Duration::from_secs(3);
/// It waits no longer than this while nothing ends: writes may wait for a checkpoint that takes many seconds.
const STUCK: Duration = Duration::from_secs(1);
/// How often a wait looks again.
const LOOK: Duration = Duration::from_millis(5);
/// The host's clock goes on while the machine sleeps: leases rest on that.
const COUNTS_SUSPENSION: bool = cfg!(target_os = "linux");
/// So much later than others a node campaigns for a group that another one should lead, until so long after its start.
const LATER: Duration = Duration::from_millis(300);
const ELECTED: Duration = Duration::from_secs(2);

/// A running node.
pub(crate) struct Node {
    id: NodeId,
    /// What its cluster began with.
    origin: u32,
    view: View,
    host: Host,
    requests: Requests,
    health: Arc<Health>,
    metrics: Arc<Metrics>,
    transport: Arc<Transport>,
    store: Arc<Store>,
    cluster_file: Arc<ClusterFile>,
    told: Told,
    stop: watch::Sender<bool>,
    gateways: Runtime,
    network: Runtime,
}

impl Node {
    /// Builds and starts everything: the store, the network, the workers, the gateways.
    /// None: the process is to end before the node belongs to a cluster.
    pub(crate) fn start(plan: Plan, patience: Patience<'_>) -> Result<Option<Node>, Failure> {
        let metrics = Arc::new(Metrics::new(&Identity {
            cluster: plan.credentials.cluster.to_string(),
            node: plan.options.node_id.0,
        }));
        certificates::note_expiry(&metrics, &plan.credentials);
        refresh::options(&metrics, &plan.options);
        let starting = |step| Progress::begin(plan.options.node_id, "starting", step);
        let progress = starting("reading the log and the state file");
        let opened = disk::open(&plan, &metrics)?;
        drop(progress); // a node that waits for a cluster says so itself
        let cluster_file = Arc::new(ClusterFile::open(&plan.options.data_dir, plan.options.node_id)?);
        unjoined::check_new_address(&plan.options, &cluster_file)?;
        if !cluster_file.belongs() && !belong(&plan, &metrics, &opened, &cluster_file, patience)? {
            return Ok(None);
        }
        let _progress = starting("starting the workers and the gateways");
        let bootstrap = Bootstrap::find(&plan.options, &cluster_file, &opened.groups)?;
        let store_log = StoreLog::begin(plan.options.node_id, &opened.store.run_stats());
        let core = Core::start(&plan, &metrics, opened, (bootstrap, cluster_file))?;
        let node = core.open_gateways(plan, &metrics)?;
        node.gateways
            .handle()
            .spawn(store_log.run(Arc::downgrade(&node.store)));
        Ok(Some(node))
    }

    /// Groups that know a leader, and groups with a replica here.
    pub(crate) fn known_leaders(&self) -> (usize, usize) {
        self.view.known_leaders()
    }

    /// Ranges of the cluster.
    pub(crate) fn ranges(&self) -> usize {
        self.view.routes().descriptors().count()
    }

    /// Uses certificates that were read again, or keeps the old ones when they cannot be used.
    pub(crate) fn reload_certificates(&self, read: Result<Credentials, Failure>) {
        certificates::reload(&self.transport, &self.metrics, read);
    }

    /// Looks for the nodes that `--join` names, and asks for a stop when they belong to another cluster.
    pub(crate) fn heed_joins(&self, joins: Joins, tell: Sender<Wish>) {
        let (origin, transport) = (self.origin, Arc::downgrade(&self.transport));
        let knows_members = self.cluster_file.knows_members();
        self.gateways.handle().spawn(async move {
            match joins.compare(origin, knows_members).await {
                Ok(()) => joins.find_moved(origin, &transport).await,
                Err(failure) => drop(tell.send(Wish::GiveUp(failure))), // nobody waits any more: the process ends
            }
        });
    }

    /// Asks for a stop when the QUIC port is lost.
    pub(crate) fn watch_port(&self, tell: Sender<Wish>) {
        let lost = ports::lost(&self.transport);
        self.gateways.handle().spawn(async move {
            let _ = tell.send(Wish::GiveUp(lost.await)); // nobody waits any more: the process ends
        });
    }

    /// Hands leadership to others, as far as that works within a moment. What nobody can take over is not waited for.
    fn lead_no_more(&self) {
        let live = || live_peers(&self.transport);
        let fit = live().into_iter().filter(|node| self.told.may_lead(*node));
        hand_over(&self.view, &self.host, &live(), &fit.collect());
        wait_for_none(|| self.view.led_here_with(&live()).len());
    }

    /// No new clients: gateways close, and what is in flight gets a moment to end.
    pub(crate) fn drain(&self) {
        self.health.set_draining();
        self.told.fitness.set(Fault::Stopping, true); // or it is given leaders back
        // Nobody may be left to hear it.
        let _ = self.stop.send(true);
        wait_for_none(|| usize::try_from(self.requests.under_way()).unwrap_or(0));
    }

    /// Stops beside nodes that go on: they lead first.
    pub(crate) fn leave(self) {
        let progress = Progress::begin(self.id, "stopping", "waiting for requests that are under way");
        self.drain();
        progress.step("handing leaderships over");
        self.lead_no_more();
        self.end(&progress);
    }

    /// Stops everything and closes the store.
    pub(crate) fn stop(self) {
        let progress = Progress::begin(self.id, "stopping", "");
        self.end(&progress);
    }

    fn end(self, progress: &Progress) {
        progress.step("ending the workers, links and connections");
        self.requests.stop();
        self.host.stop();
        self.network.handle().block_on(self.transport.shutdown());
        self.gateways.stop(DRAIN);
        self.network.stop(DRAIN);
        progress.step("closing the state file and the log");
        self.cluster_file.keep_records();
        match Arc::into_inner(self.store) {
            Some(store) => {
                let (started, before) = (Instant::now(), store.stats());
                let closed = store.close_soon();
                let (took, log_bytes) = (started.elapsed(), before.ring_used_bytes);
                tracing::info!(
                    node = self.id.0,
                    ?closed,
                    ?took,
                    log_bytes,
                    "closed the state file and the log"
                );
            }
            None => tracing::warn!(
                node = self.id.0,
                "the store is still in use; the next start finds it as after a crash"
            ),
        }
    }
}

/// A node with an empty data directory begins a cluster with those that it is to begin one with, or waits. False: the process
/// is to end.
fn belong(
    plan: &Plan,
    metrics: &Arc<Metrics>,
    opened: &Opened,
    cluster_file: &Arc<ClusterFile>,
    patience: Patience<'_>,
) -> Result<bool, Failure> {
    let options = &plan.options;
    if !options.initial_cluster.is_empty() {
        return cluster_file.found(&Founding::of(options)).map(|()| true);
    }
    if !opened.groups.is_empty() {
        let message = format!("{} has ranges, and no cluster.json", options.data_dir.display());
        return Err(Failure::new(Code::Corruption, message)
            .hint("put the file back, or replace this node: docs/operations.md"));
    }
    let newcomer = Newcomer::of(opened.file_uuid, meta_sync::member(options));
    unjoined::wait(plan, metrics, cluster_file, newcomer, patience)
}

/// What is left of a bootstrap once its births are ordered.
struct Began {
    origin: u32,
    founding: Option<Founding>,
    here: Vec<RangeDescriptor>,
    /// What is born in this start; None: no start will look for missing replicas again.
    born: Option<Vec<GroupId>>,
}

/// What runs before any gateway does.
struct Core {
    bootstrap: Began,
    cluster_file: Arc<ClusterFile>,
    /// The uuid of the state file.
    file: u128,
    /// What the meta group is to hear.
    due: Arc<Due>,
    /// What may lack replicas.
    lacking: Arc<Due>,
    view: View,
    turns: Arc<Turns>,
    host: Host,
    loads: Arc<Loads>,
    audits: Arc<Audits>,
    requests: Requests,
    expiries: Arc<Expiries>,
    transport: Arc<Transport>,
    calls: Arc<sinks::Calls>,
    clients: Arc<sinks::Clients>,
    slow: Arc<SlowLog>,
    told: Told,
    heartbeater: Arc<Heartbeater>,
    store: Arc<Store>,
    resp_counters: Arc<RespCounters>,
    network: Runtime,
}

/// What the meta group told this node, for all who want to know.
#[derive(Clone, Default)]
struct Told {
    fleet: watch::Sender<Fleet>,
    /// What it wants moved.
    placement: watch::Sender<Option<Placement>>,
    ids: Arc<Ids>,
    /// A node called that is not known here.
    strangers: Arc<Notify>,
    /// What the other nodes told of themselves.
    heartbeats: watch::Sender<Heartbeats>,
    /// What this one tells.
    fitness: Arc<Fitness>,
    /// What it tells whoever decides where ranges belong.
    notes: Arc<Notes>,
    /// A node of another cluster, of the same CA, that knows this one.
    rival: Arc<OnceLock<NodeId>>,
}

impl Told {
    /// Whether nothing was told that speaks against this node as a leader.
    fn may_lead(&self, node: NodeId) -> bool {
        let (fleet, heartbeats) = (self.fleet.borrow(), self.heartbeats.borrow());
        let mut nodes = fleet.news.iter().flat_map(|news| &news.nodes);
        let is_joined = nodes.any(|record| record.member.node == node && record.state == NodeState::Joined);
        is_joined
            && heartbeats
                .get(&node)
                .is_none_or(|heard| heard.condition.faults == 0)
    }

    fn usage_source(&self, loads: &Arc<Loads>, audits: &Arc<Audits>, view: &View) -> UsageSource {
        UsageSource {
            loads: loads.clone(),
            audits: audits.clone(),
            view: view.clone(),
            notes: self.notes.clone(),
        }
    }

    fn gossip_source(&self, transport: &Arc<Transport>) -> GossipSource {
        GossipSource {
            fleet: self.fleet.subscribe(),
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
            cluster_file: cluster_file.clone(),
            transport: Arc::downgrade(transport),
            store: Arc::downgrade(store),
            expiries: expiries.clone(),
            host_clock,
            fitness: self.fitness.clone(),
        })
    }
}

/// Where what arrives over the network goes.
struct Incoming {
    intake: Intake,
    calls: Arc<sinks::Calls>,
    clients: Arc<sinks::Clients>,
    strangers: Arc<Notify>,
    rival: Arc<OnceLock<NodeId>>,
}

impl Incoming {
    fn new(intake: &Intake, told: &Told) -> Incoming {
        Incoming {
            intake: intake.clone(),
            calls: Arc::default(),
            clients: Arc::default(),
            strangers: told.strangers.clone(),
            rival: told.rival.clone(),
        }
    }

    /// Opens the port for nodes and clients.
    fn listen(
        &self,
        plan: &Plan,
        opened: &Opened,
        origin: u32,
        cluster_file: &Arc<ClusterFile>,
        network: &Handle,
    ) -> Result<Arc<Transport>, Failure> {
        let starts = cluster_file.begin(opened.incarnation, opened.last_record)?;
        let introduction = Introduction::of(origin, opened.file_uuid, starts);
        let peers = peers(&plan.options, cluster_file);
        let config = config(plan, opened.incarnation, &introduction, peers)?;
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
                strangers: self.strangers.clone(),
                rival: self.rival.clone(),
            }),
        }
    }
}

impl Core {
    fn start(
        plan: &Plan,
        metrics: &Arc<Metrics>,
        opened: Opened,
        (bootstrap, cluster_file): (Bootstrap, Arc<ClusterFile>),
    ) -> Result<Core, Failure> {
        let (id, workers) = (plan.options.node_id, plan.options.workers);
        let traces: Vec<Arc<WriteTrace>> = (0..workers).map(|_| Arc::default()).collect();
        let network = Runtime::start(&format!("network-{}", id.0))?;
        let intake = Intake::new(workers, InboxLimits::default());
        let (told, view) = (Told::default(), View::default());
        let incoming = Incoming::new(&intake, &told);
        let transport = incoming.listen(plan, &opened, bootstrap.origin, &cluster_file, network.handle())?;
        let turns = Arc::new(Turns::new(workers, &metrics.raft, &view));
        let began = order_births(&view, &intake, bootstrap);
        let expiries = Expiries::begin(&intake.clock(), cluster_size(&cluster_file, id));
        let (loads, audits) = (Arc::new(Loads::default()), Arc::new(Audits::default()));
        opened.store.start(sinks_of(&intake, &transport, &traces));
        let watch = |trace: &Arc<WriteTrace>| Watch {
            metrics: metrics.clone(),
            trace: trace.clone(),
            expiries: expiries.clone(),
            view: view.clone(),
            loads: loads.clone(),
            audits: audits.clone(),
        };
        let parts = worker_parts(&opened.store, opened.groups, &traces, id, watch);
        let options = worker_options(&plan.options, opened.incarnation, &cluster_file);
        let (to, link, observer) = (intake.clone(), transport.clone(), turns.clone());
        // On the thread of the network, a request changes no thread: see docs/reference/performance.md.
        let host = match workers {
            1 => Host::start_on(network.handle(), to, link, parts, &options, observer),
            _ => Host::start(to, link, parts, &options, observer),
        };
        let slow = Arc::new(SlowLog::new(plan.options.log.slow, plan.options.log.keys));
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
        let (store, time) = (Arc::new(opened.store), (&expiries, host.intake().clock()));
        let heartbeater = told.heartbeater(&transport, &store, &cluster_file, time);
        let usage = told.usage_source(&loads, &audits, &view);
        let (calls, gossip) = (incoming.calls, told.gossip_source(&transport));
        calls.set(requests.clone(), gossip, heartbeater.clone(), usage);
        requests.heed(rules(&cluster_file));
        let [due, lacking] = watch_changes(&view, &audits);
        Ok(Core {
            bootstrap: began,
            cluster_file,
            file: u128::from_be_bytes(opened.file_uuid),
            due,
            lacking,
            view,
            turns,
            host,
            loads,
            audits,
            requests,
            expiries,
            transport,
            calls,
            clients: incoming.clients,
            slow,
            told,
            heartbeater,
            store,
            resp_counters: Arc::default(),
            network,
        })
    }

    /// Starts the gateways and what a node does unasked.
    fn open_gateways(self, plan: Plan, metrics: &Arc<Metrics>) -> Result<Node, Failure> {
        let options = &plan.options;
        let gateways = Runtime::start(&format!("gateway-{}", options.node_id.0))?;
        let (health, monitor) = self.health(options, metrics);
        let cluster = plan.credentials.cluster.to_string();
        let (auto_split, journal_writer) = self.auto_split(options, metrics);
        let overview = self.overview(
            options,
            cluster,
            (&health, monitor),
            gateways.handle(),
            &auto_split,
        );
        let (clocks, gatherer) = (overview.clocks.clone(), overview.gatherer.clone());
        let (door, overview) = (self.requests.door(Api::Native), Arc::new(overview));
        self.clients.set(Native::new(
            door,
            overview.clone(),
            options.limits.clone(),
            overview.top.clone(),
        ));
        self.calls.set_overview(&overview);
        let (stop, stopping) = watch::channel(false);
        self.serve(gateways.handle(), plan.listeners, &overview, &stopping)?;
        self.campaign(options.node_id);
        let (view, id) = (self.view.clone(), options.node_id);
        let service = self.requests.door(Api::Internal);
        let (loads, audits) = (self.loads.clone(), self.audits.clone());
        let (meta_sync, heartbeater) = (self.meta_sync(options, service.clone()), self.heartbeater.clone());
        let until = stopped(stopping.clone());
        self.look_after_ranges(options, &gatherer, auto_split, gateways.handle(), until);
        gateways.handle().spawn(journal_writer.run());
        (gateways.handle()).spawn(departure::log(self.told.fleet.subscribe(), id));
        self.confirm_births(gateways.handle());
        gateways.handle().spawn(async move {
            tokio::select! {
                () = meta_sync.run() => {}
                () = heartbeater.run() => {}
                () = overview.clone().monitor_health() => {}
                () = overview.keep_past() => {}
                () = upkeep::sample(&loads) => {}
                () = clocks.run() => {}
                () = upkeep::locate(&view, id, &audits, &service) => {}
                () = stopped(stopping) => {}
            }
        });
        health.set_started();
        Ok(Node {
            id: options.node_id,
            origin: self.bootstrap.origin,
            view: self.view,
            host: self.host,
            requests: self.requests,
            health,
            metrics: metrics.clone(),
            transport: self.transport,
            store: self.store,
            cluster_file: self.cluster_file,
            told: self.told,
            stop,
            gateways,
            network: self.network,
        })
    }

    /// What a node does for its ranges unasked, and for all if it leads the meta group.
    fn look_after_ranges(
        &self,
        options: &NodeOptions,
        gatherer: &Arc<Gatherer>,
        auto_split: Arc<AutoSplit>,
        runtime: &Handle,
        until: impl Future<Output = ()> + Send + 'static,
    ) {
        let service = self.requests.door(Api::Internal);
        let replicator = self.replicator(options.node_id, service.clone());
        let auditor = self.auditor(options, &auto_split.metrics, service);
        let remover = Remover {
            client: gatherer.client.clone(),
            view: self.view.clone(),
            intake: self.host.intake().clone(),
        };
        let step_aside = self.step_aside(options, &auto_split.metrics);
        let scheduler = self.scheduler(gatherer);
        let trimmer = LogTrimmer {
            view: self.view.clone(),
            rafts: self.host.rafts(),
            store: Arc::downgrade(&self.store),
            loads: self.loads.clone(),
            heartbeats: self.told.heartbeats.subscribe(),
        };
        runtime.spawn(async move {
            tokio::select! {
                () = replicator.run() => {}
                () = auto_split.run() => {}
                () = auditor.run() => {}
                () = scheduler.run() => {}
                () = step_aside.run() => {}
                () = remover.run() => {}
                () = trimmer.run() => {}
                () = until => {}
            }
        });
    }

    /// Creates the checks of `/livez` and `/readyz`, and the monitor whose verdict they read.
    fn health(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> (Arc<Health>, Arc<Monitor>) {
        let monitor = Arc::new(Monitor::default());
        let mut checks = checks(self.host.intake(), &self.transport);
        checks.extend(monitor.checks().into_iter().chain([data_check(options)]));
        let drained = monitor.clone();
        let health = Health::new(metrics.clone(), checks).noting_drain(move || drained.is_drained());
        (Arc::new(health), monitor)
    }

    fn confirm_births(&self, runtime: &Handle) {
        if let Some(born) = &self.bootstrap.born {
            let born = born.iter().map(|group| self.host.raft(*group));
            runtime.spawn(bootstrap::confirm(born.collect(), self.cluster_file.clone()));
        }
    }

    fn overview(
        &self,
        options: &NodeOptions,
        cluster: String,
        (health, monitor): (&Arc<Health>, Arc<Monitor>),
        runtime: &Handle,
        auto_split: &Arc<AutoSplit>,
    ) -> Overview {
        Overview {
            node: options.node_id,
            cluster,
            origin: self.bootstrap.origin,
            cluster_file: self.cluster_file.clone(),
            meta: MetaClient::new(self.requests.door(Api::Internal), meta_sync::PATIENCE),
            fleet: self.told.fleet.subscribe(),
            placement: self.told.placement.subscribe(),
            ids: self.told.ids.clone(),
            rafts: self.host.rafts(),
            loads: self.loads.clone(),
            auto_split: auto_split.clone(),
            audits: self.audits.clone(),
            clocks: self.clocks(options, &auto_split.metrics),
            gatherer: self.gatherer(options),
            orders: Arc::default(),
            view: self.view.clone(),
            transport: Arc::downgrade(&self.transport),
            health: health.clone(),
            monitor,
            store: Arc::downgrade(&self.store),
            metrics: auto_split.metrics.clone(),
            slow: self.slow.clone(),
            top: Arc::default(),
            options: options.clone(),
            past: std::sync::Mutex::default(),
            started: Instant::now(),
            runtime: runtime.clone(),
        }
    }

    /// What splits ranges, by itself and by order, and what tells of it.
    fn auto_split(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> (Arc<AutoSplit>, JournalWriter) {
        let client = MetaClient::new(self.requests.door(Api::Internal), meta_sync::PATIENCE);
        let (journal, journal_writer) = SplitJournal::new(options.node_id, metrics, client);
        let auto_split = AutoSplit {
            node: options.node_id,
            options: options.split,
            view: self.view.clone(),
            loads: self.loads.clone(),
            rafts: self.host.rafts(),
            metrics: metrics.clone(),
            splitter: Splitter {
                service: self.requests.door(Api::Internal),
                view: self.view.clone(),
                ids: self.told.ids.clone(),
                journal,
            },
            known: std::sync::Mutex::default(),
            spreads: self.cluster_file.spreads(),
        };
        (Arc::new(auto_split), journal_writer)
    }

    fn auditor(&self, options: &NodeOptions, metrics: &Arc<Metrics>, service: Arc<dyn Service>) -> Auditor {
        Auditor {
            options: options.audit,
            service,
            view: self.view.clone(),
            audits: self.audits.clone(),
            intake: self.host.intake().clone(),
            metrics: metrics.clone(),
        }
    }

    fn clocks(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> Arc<Clocks> {
        Arc::new(Clocks {
            node: options.node_id,
            clock: self.host.intake().clock(),
            heartbeats: self.told.heartbeats.subscribe(),
            expiries: self.expiries.clone(),
            view: self.view.clone(),
            fitness: self.told.fitness.clone(),
            metrics: metrics.clone(),
            service: self.requests.door(Api::Internal),
            cluster_file: self.cluster_file.clone(),
            transport: Arc::downgrade(&self.transport),
            confirmation: std::sync::Mutex::default(),
            compared: std::sync::Mutex::default(),
            step: std::sync::Mutex::default(),
        })
    }

    fn gatherer(&self, options: &NodeOptions) -> Arc<Gatherer> {
        Arc::new(Gatherer {
            node: options.node_id,
            client: MetaClient::new(self.requests.door(Api::Internal), meta_sync::PATIENCE),
            heartbeats: self.told.heartbeats.subscribe(),
            transport: Arc::downgrade(&self.transport),
            usage: self.told.usage_source(&self.loads, &self.audits, &self.view),
            fitness: self.told.fitness.clone(),
            started: Instant::now(),
            dead_after: options.placement.dead_after,
            usual: std::sync::Mutex::default(),
            map: std::sync::Mutex::default(),
        })
    }

    fn scheduler(&self, gatherer: &Arc<Gatherer>) -> Scheduler {
        Scheduler {
            client: gatherer.client.clone(),
            gatherer: gatherer.clone(),
            view: self.view.clone(),
        }
    }

    fn step_aside(&self, options: &NodeOptions, metrics: &Arc<Metrics>) -> StepAside {
        StepAside {
            node: options.node_id,
            view: self.view.clone(),
            rafts: self.host.rafts(),
            store: Arc::downgrade(&self.store),
            fitness: self.told.fitness.clone(),
            metrics: metrics.clone(),
            turns: self.turns.clone(),
            fleet: self.told.fleet.subscribe(),
            heartbeats: self.told.heartbeats.subscribe(),
            delay: options.raft.election_timeout_max,
        }
    }

    fn replicator(&self, node: NodeId, service: Arc<dyn Service>) -> Arc<Replicator<Process>> {
        Arc::new(Replicator {
            node,
            merger: Merger {
                node,
                service: service.clone(),
                client: MetaClient::new(service.clone(), meta_sync::PATIENCE),
                timeout: merge::TIMEOUT,
            },
            client: MetaClient::new(service, meta_sync::PATIENCE),
            view: self.view.clone(),
            local: Process {
                loads: self.loads.clone(),
                rafts: self.host.rafts(),
                transport: Arc::downgrade(&self.transport),
                heartbeats: self.told.heartbeats.subscribe(),
                notes: self.told.notes.clone(),
                space_rejections: self.turns.space_rejections.clone(),
            },
            fleet: self.told.fleet.subscribe(),
            placement: self.told.placement.subscribe(),
            due: self.lacking.clone(),
            recent: std::sync::Mutex::default(),
        })
    }

    fn meta_sync(&self, options: &NodeOptions, service: Arc<dyn Service>) -> MetaSync {
        MetaSync {
            client: MetaClient::new(service, meta_sync::PATIENCE),
            member: meta_sync::member(options),
            file: self.file,
            founding: self.bootstrap.founding.clone(),
            view: self.view.clone(),
            ids: self.told.ids.clone(),
            due: self.due.clone(),
            fleet: self.told.fleet.clone(),
            placement: self.told.placement.clone(),
            strangers: self.told.strangers.clone(),
            cluster_file: self.cluster_file.clone(),
            transport: Arc::downgrade(&self.transport),
            fixed: options.initial_cluster.iter().map(|(node, _)| *node).collect(),
            is_new: self.bootstrap.born.as_ref().is_some_and(|born| !born.is_empty()),
            began: Instant::now(),
            rival: self.told.rival.clone(),
        }
    }

    fn serve(
        &self,
        gateways: &Handle,
        listeners: Listeners,
        overview: &Arc<Overview>,
        stopping: &watch::Receiver<bool>,
    ) -> Result<(), Failure> {
        let _entered = gateways.enter();
        let failed = |error: std::io::Error| Failure::new(Code::Port, format!("cannot serve: {error}"));
        let http = tokio::net::TcpListener::from_std(listeners.http).map_err(failed)?;
        let resp = tokio::net::TcpListener::from_std(listeners.resp).map_err(failed)?;
        let pages = Pages {
            health: overview.health.clone(),
            metrics: overview.metrics.clone(),
            refresh: self.refresher(overview),
            page: Page {
                access: overview.options.page,
                source: Some(overview.clone()),
            },
        };
        let until = stopped(stopping.clone());
        gateways.spawn(async move {
            if let Err(error) = http::serve(http, pages, until).await {
                tracing::error!(%error, "the HTTP gateway ended");
            }
        });
        let service = self.requests.door(Api::Resp);
        let resp_options = sinks::resp_options(overview, &self.resp_counters);
        gateways.spawn(resp::serve(resp, service, resp_options, stopping.clone()));
        Ok(())
    }

    /// Leaders start out spread. A group that begins now is led by the node that should, as soon as that reaches a quorum. After a restart
    /// the group may have a leader, so election timeouts decide, and the others wait longer.
    fn campaign(&self, id: NodeId) {
        let born = self
            .bootstrap
            .born
            .iter()
            .flatten()
            .copied()
            .collect::<BTreeSet<GroupId>>();
        let mut later = Vec::new();
        for range in &self.bootstrap.here {
            let raft = self.host.raft(range.group);
            match (born.contains(&range.group), first_candidate(range) == id) {
                (true, true) => {
                    let others = range.replicas.values().copied().filter(|&node| node != id);
                    let (transport, others) = (self.transport.clone(), others.collect());
                    self.network.handle().spawn(async move {
                        most_up(transport, others).await;
                        raft.campaign();
                    });
                }
                (false, false) => {
                    raft.delay_campaigns(LATER);
                    later.push(raft);
                }
                _ => {}
            }
        }
        self.network.handle().spawn(async move {
            tokio::time::sleep(ELECTED).await; // pace: all groups are led by then, as a rule
            later.iter().for_each(|raft| raft.delay_campaigns(Duration::ZERO));
        });
    }

    fn refresher(&self, overview: &Arc<Overview>) -> Arc<dyn Fn() + Send + Sync> {
        let (overview, turns, resp) = (overview.clone(), self.turns.clone(), self.resp_counters.clone());
        Arc::new(move || {
            if let (Some(transport), Some(store)) = (overview.transport.upgrade(), overview.store.upgrade()) {
                refresh::parts(&overview.metrics, (&overview.view, &turns), &transport, &store);
                refresh::clients(&overview.metrics, &transport, &resp);
            }
            overview.refresh();
        })
    }
}

/// Looks again until none is left, they do not become fewer, or the time of a drain is over.
fn wait_for_none(left: impl Fn() -> usize) {
    let started = Instant::now();
    let (mut least, mut since) = (left(), started);
    while least > 0 && since.elapsed() < STUCK && started.elapsed() < DRAIN {
        std::thread::sleep(LOOK); // pace: between two looks
        let now = left();
        if now < least {
            (least, since) = (now, Instant::now());
        }
    }
}

async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the node is gone: stopped, too.
    let _ = stopping.wait_for(|stop| *stop).await;
}

/// Waits until so many of the other nodes are linked that they and this one are a quorum.
async fn most_up(transport: Arc<Transport>, others: Vec<NodeId>) {
    let needed = others.len().div_ceil(2);
    let mut waits = tokio::task::JoinSet::new();
    for node in others {
        let transport = transport.clone();
        waits.spawn(async move { transport.up(node).await });
    }
    for _ in 0..needed {
        waits.join_next().await;
    }
}

/// Queued before the first turn, so that one durable write holds all births of a worker.
fn order_births(view: &View, intake: &Intake, bootstrap: Bootstrap) -> Began {
    bootstrap.here.iter().for_each(|range| view.expect(range));
    view.learn(&bootstrap.known());
    let born = bootstrap.births.iter().map(|birth| birth.group);
    let born = (!bootstrap.is_confirmed).then(|| born.collect());
    for birth in bootstrap.births {
        intake.order(Control::Create(Box::new(birth)));
    }
    Began {
        origin: bootstrap.origin,
        founding: bootstrap.founding,
        here: bootstrap.here,
        born,
    }
}

/// Ranges that change, or get another leader, are due twice: they are reported, and may lack replicas.
fn watch_changes(view: &View, audits: &Audits) -> [Arc<Due>; 2] {
    let due = [(); 2].map(|()| Arc::new(Due::default()));
    let notes = due.clone();
    view.tell(move |group, _| notes.iter().for_each(|due| due.note(group)));
    audits.barred().keys().for_each(|group| view.end(*group));
    due
}

/// What each worker is made of, with the trace of its writes beside its log and its machine.
fn worker_parts(
    store: &Store,
    restored: Vec<RestoredGroup>,
    traces: &[Arc<WriteTrace>],
    node: NodeId,
    watch: impl Fn(&Arc<WriteTrace>) -> Watch,
) -> Vec<WorkerParts<TracedStorage, Machine>> {
    let restored = store_redb::divide(restored, traces.len()).into_iter();
    let parts = restored.zip(traces).enumerate().map(|(at, (restored, trace))| {
        let storage = TracedStorage {
            log: store.storage(at),
            trace: trace.clone(),
        };
        WorkerParts {
            storage,
            machine: Machine::new(node, store.state(at), &restored, watch(trace)),
            restored,
        }
    });
    parts.collect()
}

/// Where the other nodes are: as the options say, else as the meta group told last, else as they were when it began.
fn peers(options: &NodeOptions, cluster_file: &ClusterFile) -> BTreeMap<NodeId, String> {
    if let Some(copies) = cluster_file.isolated() {
        return copies;
    }
    let told = cluster_file.nodes().into_iter();
    told.chain(options.initial_cluster.iter().cloned()).collect()
}

fn config(
    plan: &Plan,
    incarnation: u64,
    introduction: &Introduction,
    peers: BTreeMap<NodeId, String>,
) -> Result<Config, Failure> {
    let options = &plan.options;
    Ok(Config {
        credentials: plan.credentials.clone(),
        incarnation,
        listen: options.listen.quic,
        peers,
        secret: sinks::secret(&options.data_dir)?,
        introduction: introduction.encode(),
        options: transport_quic::Options {
            congestion: options.network.congestion,
            bulk_bytes_per_second: options.network.bulk_bytes_per_second,
            ..transport_quic::Options::default()
        },
    })
}

/// Timeouts differ from node to node and from start to start.
fn worker_options(options: &NodeOptions, incarnation: u64, cluster_file: &ClusterFile) -> WorkerOptions {
    let timing = &options.raft;
    WorkerOptions {
        replica: Options {
            election_timeout_min: timing.election_timeout_min,
            election_timeout_max: timing.election_timeout_max,
            heartbeat_interval: timing.heartbeat,
            rests: timing.rest,
            leases: timing.lease
                && COUNTS_SUSPENSION
                && cluster_file.allow_pledges(timing.election_timeout_min),
            pledge_max: Some(cluster_file.pledge_max()),
            kept_bytes_max: match options.storage.kept_log_bytes {
                0 => u64::MAX,
                bytes => bytes,
            },
            ..Options::default()
        },
        patience: timing.election_timeout_max * 2,
        seed: incarnation << 32 | options.node_id.0,
        ..WorkerOptions::default()
    }
}

fn sinks_of(
    intake: &Intake,
    transport: &Arc<Transport>,
    traces: &[Arc<WriteTrace>],
) -> Vec<Arc<dyn CompletionSink>> {
    let sink = |(at, trace): (usize, &Arc<WriteTrace>)| -> Arc<dyn CompletionSink> {
        Arc::new(TracedSink {
            sink: intake.sink(at, transport.clone()),
            trace: trace.clone(),
        })
    };
    traces.iter().enumerate().map(sink).collect()
}

fn owner(intake: Intake) -> WorkerOf {
    Arc::new(move |group| intake.worker_of(group))
}

fn rules(cluster_file: &Arc<ClusterFile>) -> Rules {
    let cluster_file = cluster_file.clone();
    Arc::new(move |rules| cluster_file.use_rules(rules))
}

fn pusher(intake: Intake, expiries: Arc<Expiries>, view: View) -> Push {
    Arc::new(move |group, event| match event {
        // `requests.rs` sends it again until the time is known, or the client's is over.
        Event::Read { ticket, .. } | Event::Propose { ticket, .. } if must_wait(&expiries, &view, group) => {
            let refusal = view
                .leads(group)
                .map_or(Refusal::NotLeader(None), |_| Refusal::Overloaded);
            ticket.answer(Outcome::Refused(refusal));
        }
        event => intake.submit(group, [event]),
    })
}

fn caller(transport: &Arc<Transport>) -> Call {
    let transport = Arc::downgrade(transport);
    Arc::new(move |to, request, done| {
        let Some(transport) = transport.upgrade() else {
            return done(Err(CallFailed::NoLink));
        };
        transport.call(to, request, |answered| {
            done(answered.map_err(|error| match error {
                CallError::NotSent(NotSent::NoLink) => CallFailed::NoLink,
                CallError::NotSent(NotSent::Full | NotSent::TooLong) => CallFailed::Full,
                CallError::LinkLost => CallFailed::Lost,
            }));
        });
    })
}

fn checks(intake: &Intake, transport: &Arc<Transport>) -> Vec<Check> {
    let (intake, transport) = (intake.clone(), Arc::downgrade(transport));
    vec![
        Check {
            kind: Kind::Live,
            name: "workers",
            ask: Box::new(move || ping(&intake)),
        },
        Check {
            kind: Kind::Live,
            name: "network",
            ask: Box::new(move || ports::working(&transport)),
        },
    ]
}

/// A file that was deleted or moved away can be written to as before, until the process ends.
fn data_check(options: &NodeOptions) -> Check {
    let files = disk::files(&options.data_dir, options.storage.log_dir.as_deref());
    let is_there = move || match [&files.state, &files.log].into_iter().find(|file| !file.exists()) {
        None => Ok(()),
        Some(file) => Err(format!(
            "{} was deleted or moved: all that this node holds may be gone when it stops",
            file.display()
        )),
    };
    Check {
        kind: Kind::Ready,
        name: "data",
        ask: Box::new(is_there),
    }
}
