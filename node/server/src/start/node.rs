//! Starts the components of one node in order, and stops them in reverse order.

use crate::admin::refresh;
use crate::cluster::bootstrap::Bootstrap;
use crate::cluster::cluster_file::{ClusterFile, Founding};
use crate::cluster::join::{Joins, Newcomer};
use crate::cluster::live_peers;
use crate::ranges::meta_sync;
use crate::start::plan::Plan;
use crate::start::progress::Progress;
use crate::start::signals::ProcessEvent;
use crate::start::store_log::warn_without_holes;
use crate::start::tls_ports::TlsPorts;
use crate::start::unjoined::WaitForSignal;
use crate::start::wiring::{ClusterInfo, Core};
use crate::start::{certificates, disk, ports, unjoined};
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::NodeOptions;
use flotilla_gateway::RespCounters;
use flotilla_gateway::runtime::Runtime;
use flotilla_meta::fault::Fault;
use flotilla_range::view::View;
use flotilla_router::requests::Requests;
use flotilla_telemetry::checks::{Health, Kind};
use flotilla_telemetry::metrics::{Identity, Metrics};
use flotilla_telemetry::security_log::SecurityLog;
use multiraft::NodeId;
use multiraft::host::Host;
use multiraft::internal::{Departure, TargetNodes};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};
use store_redb::internal::{Opened, Store};
use tokio::sync::watch;
use transport_quic::Credentials;
use transport_quic::internal::Transport;
use transport_quic::internal::{Baseline, FileWatch};

/// The longest time that a shutdown waits for requests in flight, and for connections to close.
const DRAIN: Duration = Duration::from_secs(3);
/// A shutdown step stops waiting if it makes no progress for this long, because writes can be blocked for
/// many seconds by a checkpoint.
const STUCK: Duration = Duration::from_secs(1);
/// The longest time for which a shutdown keeps the workers running for a checkpoint. Closing the store then waits
/// for the rest of it.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(20);
/// The polling interval while waiting during a shutdown.
const LOOK: Duration = Duration::from_millis(5);

/// A running node.
pub(crate) struct Node {
    id: NodeId,
    /// A fingerprint of the nodes and ranges with which the cluster was created. It distinguishes clusters
    /// that share a CA.
    origin: u32,
    view: View,
    host: Host,
    requests: Requests,
    resp_counters: Arc<RespCounters>,
    health: Arc<Health>,
    metrics: Arc<Metrics>,
    transport: Arc<Transport>,
    store: Arc<Store>,
    cluster_file: Arc<ClusterFile>,
    cluster_info: ClusterInfo,
    /// The time after which a leader abandons a transfer of its leadership.
    transfer_timeout: Duration,
    stop: watch::Sender<bool>,
    tls: TlsPorts,
    security_log: SecurityLog,
    /// Serves Redis clients and HTTP.
    gateways: Runtime,
    /// Runs the background tasks and admin requests.
    background: Runtime,
    network: Runtime,
}

impl Node {
    /// Starts the store, the network, the workers and the gateways. Returns `None` if a shutdown is requested
    /// before the node belongs to a cluster.
    pub(crate) fn start(plan: Plan, patience: WaitForSignal<'_>) -> Result<Option<Node>, Failure> {
        let metrics = Arc::new(Metrics::new(&Identity {
            cluster: plan.credentials.cluster.to_string(),
            node: plan.options.node_id.0,
        }));
        certificates::note_expiry(&metrics, &plan.credentials);
        let tls = TlsPorts::start(&plan.options, &metrics)?;
        let security_log = open_security_log(&plan.options, &metrics)?;
        refresh::options(&metrics, &plan.options);
        let starting = |step| Progress::begin(plan.options.node_id, "starting", step);
        let progress = starting("reading the log and the state file");
        let opened = disk::open(&plan, &metrics)?;
        // Stop the progress lines here, because a node that waits for a cluster logs its own message.
        drop(progress);
        let cluster_file = Arc::new(ClusterFile::open(&plan.options.data_dir, plan.options.node_id)?);
        if plan.options.upgrade.hold {
            cluster_file.hold_level();
        }
        unjoined::check_new_address(&plan.options, &cluster_file)?;
        if !cluster_file.belongs() && !belong(&plan, &tls, &metrics, &opened, &cluster_file, patience)? {
            return Ok(None);
        }
        let _progress = starting("starting the workers and the gateways");
        let bootstrap = Bootstrap::find(&plan.options, &cluster_file, &opened.groups)?;
        let id = plan.options.node_id;
        let core = Core::start(&plan, &metrics, opened, (bootstrap, cluster_file))?;
        let node = Node::open(core, plan, tls, metrics, security_log)?;
        let warning = warn_without_holes(id, Arc::downgrade(&node.store));
        node.background.handle().spawn(warning);
        Ok(Some(node))
    }

    /// Starts the gateways on one runtime and the background tasks on another.
    fn open(
        core: Core,
        plan: Plan,
        tls: TlsPorts,
        metrics: Arc<Metrics>,
        security_log: SecurityLog,
    ) -> Result<Node, Failure> {
        let id = plan.options.node_id;
        let gateways = Runtime::start_gateway(&format!("gateway-{}", id.0), plan.options.threads.gateway)?;
        let background = Runtime::start(&format!("background-{}", id.0))?;
        let (stop, stopping) = watch::channel(false);
        let tasks = core.tasks(&plan, &metrics, background.handle());
        let health = tasks.overview.health.clone();
        let events = tasks.overview.timeline.observing(security_log.sink());
        tasks.overview.guard.set_sink(events);
        core.serve(
            gateways.handle(),
            plan.listeners,
            &tls,
            &tasks.overview,
            &stopping,
        )?;
        core.campaign(id);
        core.start_tasks(tasks, &stopping);
        health.set_started();
        Ok(Node {
            id,
            origin: core.bootstrap.origin,
            view: core.view,
            host: core.host,
            requests: core.requests,
            resp_counters: core.resp_counters,
            health,
            metrics,
            transport: core.transport,
            store: core.store,
            cluster_file: core.cluster_file,
            cluster_info: core.cluster_info,
            transfer_timeout: plan.options.raft.election_timeout_max,
            stop,
            tls,
            security_log,
            gateways,
            background,
            network: core.network,
        })
    }

    /// Returns the number of local groups whose leader is known, and the total number of groups with a
    /// replica on this node.
    pub(crate) fn known_leaders(&self) -> (usize, usize) {
        self.view.known_leaders()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// Returns `true` if this node has received the meta group's list of nodes since it started.
    pub(crate) fn has_node_list(&self) -> bool {
        self.cluster_info.node_list.borrow().version > 0
    }

    /// Returns `true` if this node uses the newest feature level, or holds the cluster at an older one.
    pub(crate) fn has_settled_level(&self) -> bool {
        self.cluster_file.has_settled_level()
    }

    /// Returns `true` if this node knows that `node` has left the cluster.
    pub(crate) fn knows_has_left(&self, node: NodeId) -> bool {
        self.cluster_file.has_left(node)
    }

    /// Returns the number of ranges in this node's route table.
    pub(crate) fn ranges(&self) -> usize {
        self.view.routes().descriptors().count()
    }

    /// Switches to the credentials that `read` returns whenever `files` change, unless they are unusable.
    pub(super) fn watch_certificates(
        &self,
        files: Baseline,
        read: impl Fn() -> Result<Credentials, Failure> + Send + Sync + 'static,
    ) -> Arc<FileWatch> {
        let transport = Arc::downgrade(&self.transport);
        let metrics = self.metrics.clone();
        files.watch(self.background.handle(), move || {
            let transport = transport.upgrade();
            transport.is_some_and(|transport| certificates::reload(&transport, &metrics, read()))
        })
    }

    /// Reloads the certificates of the QUIC port, which `quic` watches, and those of the Redis and HTTP ports.
    pub(super) fn reload_certificates(&self, quic: &FileWatch) {
        quic.reload();
        self.tls.reload();
    }

    /// Opens the file of the security log again, after it was rotated.
    pub(crate) fn reopen_security_log(&self) {
        self.security_log.reopen();
    }

    /// Contacts the `--join` addresses in the background. Requests a shutdown if they belong to another
    /// cluster, and otherwise uses them to find nodes that have moved.
    pub(crate) fn check_joins(&self, joins: Joins, tell: Sender<ProcessEvent>) {
        let origin = self.origin;
        let transport = Arc::downgrade(&self.transport);
        let knows_members = self.cluster_file.knows_members();
        let unknown_nodes = self.cluster_info.unknown_nodes.clone();
        self.background.handle().spawn(async move {
            match joins.compare(origin, knows_members).await {
                Ok(()) => joins.find_moved(origin, &transport, &unknown_nodes).await,
                // fails only if the process is already exiting
                Err(failure) => drop(tell.send(ProcessEvent::GiveUp(failure))),
            }
        });
    }

    /// Spawns a task that requests a shutdown if the QUIC socket fails permanently.
    pub(crate) fn watch_port(&self, tell: Sender<ProcessEvent>) {
        let lost = ports::lost(&self.transport);
        self.background.handle().spawn(async move {
            // fails only if the process is already exiting
            let _ = tell.send(ProcessEvent::GiveUp(lost.await));
        });
    }

    /// Transfers leadership to other nodes, and waits for a few seconds at most.
    fn lead_no_more(&self) {
        let mut departure = Departure::new(self.host.rafts(), self.transfer_timeout);
        loop {
            let live = live_peers(&self.transport);
            let mut fit = live.clone();
            fit.retain(|node| self.cluster_info.may_lead(*node));
            let groups = self.view.led_here_with(&live).into_iter();
            let led = groups.filter_map(|group| Some((group, self.view.leads(group)?)));
            let nodes = TargetNodes {
                live,
                fit,
                may_grow: false,
            };
            if !departure.pass(led, &nodes) {
                return;
            }
            // pace: The transfers complete on other threads, so wait before the next pass.
            std::thread::sleep(Departure::INTERVAL);
        }
    }

    /// Makes the node silent towards the other nodes while `wait` runs, and towards its clients too if
    /// `is_whole` is set.
    pub(super) fn freeze<T>(&self, is_whole: bool, wait: impl FnOnce() -> T) -> T {
        let gate = Arc::default();
        self.network.freeze(&gate);
        if is_whole {
            self.gateways.freeze(&gate);
            self.background.freeze(&gate);
        }
        let result = wait();
        gate.get_or_init(|| ());
        result
    }

    /// Runs the checks of `/livez`, and returns `true` if they pass.
    pub(crate) fn is_live(&self) -> bool {
        self.health.report(Kind::Live).passed
    }

    /// Makes `/readyz` fail, and keeps serving clients for `delay`.
    pub(crate) fn announce_stop(&self, delay: Duration) {
        self.health.set_draining();
        // pace: Load balancers poll `/readyz`, and cannot report that they have noticed the failure.
        std::thread::sleep(delay);
    }

    /// Stops accepting clients, and waits briefly for the requests in flight to complete.
    pub(crate) fn drain(&self) {
        self.health.set_draining();
        // Report the shutdown as a fault, so that other nodes do not transfer leadership back to this one.
        self.cluster_info.fitness.set(Fault::Stopping, true);
        // Sending fails if all receivers have already been dropped.
        let _ = self.stop.send(true);
        // A connection that is still open may send the rest of its pipeline.
        let connections = || self.resp_counters.connections_open.load(Ordering::Relaxed) as usize;
        wait_for_none(|| connections() + usize::try_from(self.requests.under_way()).unwrap_or(0));
    }

    /// Shuts down this node while the rest of the cluster keeps running: drains requests, transfers
    /// leadership, then stops.
    pub(crate) fn leave(self) {
        let progress = Progress::begin(self.id, "stopping", "waiting for requests in flight");
        self.drain();
        progress.step("transferring leadership");
        self.lead_no_more();
        self.end(&progress);
    }

    /// Stops warning about lost links, because the other nodes are about to stop too.
    pub(crate) fn expect_lost_links(&self) {
        self.transport.prepare_shutdown();
    }

    /// Stops everything and closes the store.
    pub(crate) fn stop(self) {
        let progress = Progress::begin(self.id, "stopping", "");
        self.end(&progress);
    }

    fn end(self, progress: &Progress) {
        progress.step("writing a checkpoint");
        self.store.prepare_close(CHECKPOINT_TIMEOUT);
        progress.step("stopping the workers and closing connections");
        self.requests.stop();
        self.host.stop();
        self.network.handle().block_on(self.transport.shutdown());
        self.gateways.stop(DRAIN);
        self.background.stop(DRAIN);
        self.network.stop(DRAIN);
        drop(self.security_log);
        progress.step("closing the state file and the log");
        self.cluster_file.keep_records();
        match Arc::into_inner(self.store) {
            Some(store) => {
                let started = Instant::now();
                let before = store.stats();
                let closed = store.close();
                let took = started.elapsed();
                let log_bytes = before.ring_used_bytes;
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
                "cannot close the store, because it is still in use; the next start will recover it as \
                 after a crash"
            ),
        }
    }
}

fn open_security_log(options: &NodeOptions, metrics: &Metrics) -> Result<SecurityLog, Failure> {
    let path = options.security_log.as_deref();
    SecurityLog::open(options.node_id, path, &metrics.security).map_err(|error| {
        let path = path.unwrap_or(Path::new("")).display();
        Failure::new(
            Code::Configuration,
            format!("cannot open the security log {path}: {error}"),
        )
        .hint("create its directory and let the node's user write to it, or change security_log.file")
    })
}

/// Makes a new node a member of a cluster. Creates the cluster if `initial_cluster` is set, and otherwise
/// waits for a join or `flotilla init`. Returns `false` if a shutdown is requested first.
fn belong(
    plan: &Plan,
    tls: &TlsPorts,
    metrics: &Arc<Metrics>,
    opened: &Opened,
    cluster_file: &Arc<ClusterFile>,
    patience: WaitForSignal<'_>,
) -> Result<bool, Failure> {
    let options = &plan.options;
    if !options.initial_cluster.is_empty() {
        return cluster_file.found(&Founding::of(options)).map(|()| true);
    }
    if !opened.groups.is_empty() {
        let message = format!(
            "{} contains ranges, but no cluster.json",
            options.data_dir.display()
        );
        return Err(Failure::new(Code::Corruption, message)
            .hint("restore the file, or replace this node; see docs/operating/nodes.md"));
    }
    let newcomer = Newcomer::of(opened.file_uuid, meta_sync::member(options));
    unjoined::wait(plan, tls, metrics, cluster_file, newcomer, patience)
}

/// Polls `left` until it returns 0, has not decreased for `STUCK`, or `DRAIN` has elapsed.
fn wait_for_none(left: impl Fn() -> usize) {
    let started = Instant::now();
    let mut least = left();
    let mut since = started;
    while least > 0 && since.elapsed() < STUCK && started.elapsed() < DRAIN {
        // pace: The remaining work completes on other threads, so wait before polling `left` again.
        std::thread::sleep(LOOK);
        let now = left();
        if now < least {
            least = now;
            since = Instant::now();
        }
    }
}
