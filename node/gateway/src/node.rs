//! The state that the Redis connections of a node share: the options, the counters and the list of clients.
//!
//! Each tenant has a [`Node`] of its own, and a connection uses that of its user (`tenants.rs`). Commands therefore need
//! no check to keep channels, scripts and statistics apart.

mod calls;
mod pulse;
mod tenants;

pub use tenants::TenantFigures;

use crate::clients::client::Client;
use crate::clients::directory::Directory;
use crate::clients::lobby::Lobby;
use crate::clients::tracking::Trackers;
use crate::clients::waiters::Waiters;
use crate::database::Database;
use crate::diagnostics::denials::Denials;
use crate::diagnostics::key_counts::KeyCounts;
use crate::diagnostics::monitor::Monitors;
use crate::discovery::readiness::ClientReadiness;
use crate::discovery::sentinel::{Sentinel, SentinelOptions};
use crate::fairness::log_limit::LogLimit;
use crate::fairness::workload::{Contention, Workload};
use crate::fanout::cursors::Cursors;
use crate::functions::Functions;
use crate::limits::REFUSAL_LOG_INTERVAL;
use crate::memory::ClientMemory;
use crate::meters::Meters;
use crate::protocol::spec::Spec;
use crate::pubsub::bus::Bus;
use crate::pubsub::bus::registry::PubSubCounters;
use crate::pubsub::notifier::Notifier;
use crate::quota::Quota;
use crate::scripts::Scripts;
use flotilla_access::{DefaultUser, Guard};
use flotilla_kv::database::TenantId;
use flotilla_router::load::range_counts::RangeCounts;
use flotilla_router::load::top::Top;
use flotilla_router::memory::TurnQueue;
use flotilla_router::programs::ProgramCounters;
use flotilla_router::service::{Caller, Service};
use flotilla_router::slow::SlowLog;
use flotilla_router::{Router, RouterOptions};
use parking_lot::{Mutex, MutexGuard};
use pulse::Pulse;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tenants::Tenants;
use tokio::runtime::Handle;
use tokio::sync::{SetOnce, watch};

/// The version of Redis that this gateway emulates. Clients use it to decide which features are available.
/// A later one would make some of them send commands that are missing here, such as those of its modules.
pub(crate) const COMPATIBLE_VERSION: &str = "7.4.0";

/// The configuration of the Redis gateway.
#[derive(Clone, Debug)]
pub struct RespOptions {
    /// The users of the cluster, and the destination of edits and security events.
    pub guard: Arc<Guard>,
    /// The number of databases. Clients can select those from 0 to `databases - 1`.
    pub databases: u16,
    /// Whether writes of strings are marked and repeated after a lost response, as writes of collections always are.
    pub exactly_once: bool,
    /// The maximum length of a key, in bytes.
    pub key_bytes_max: usize,
    /// The maximum length of a value, in bytes. Only strings and the values of hashes and lists may reach it if it is large (`value_limit.rs`).
    pub value_bytes_max: usize,
    /// The maximum number of open connections.
    pub clients_max: usize,
    /// The timeout of a request. When it expires, the request is rejected or its outcome is reported as
    /// unknown.
    pub request_timeout: Duration,
    /// The time within which a client must authenticate if a new connection has no user.
    pub authentication_timeout: Duration,
    /// The time for which a failed login delays its reply, and all later commands of its connection.
    pub failed_login_delay: Duration,
    /// The time after which a client is disconnected if it reads none of its pending replies.
    pub write_timeout: Duration,
    /// The directory in which the cache of scripts is stored. `None` keeps it only in memory.
    pub script_directory: Option<PathBuf>,
    /// The budget for the memory of clients, which the node's other gateways share.
    pub memory: Arc<ClientMemory>,
    /// The counters that the gateway updates.
    pub counters: Arc<RespCounters>,
    /// The log of slow requests that SLOWLOG shows.
    pub slow: Arc<SlowLog>,
    /// The sampler that finds the hottest keys and the busiest clients.
    pub top: Arc<Top>,
    /// The counts of the clients' commands by range.
    pub range_counts: Arc<RangeCounts>,
    /// The node's fitness for clients.
    pub readiness: watch::Receiver<ClientReadiness>,
    /// The settings for Sentinel clients and cluster clients.
    pub sentinel: SentinelOptions,
    /// The letters that select the keyspace notifications, until a client changes them.
    pub keyspace_events: String,
    /// The cell that the gateway fills when it starts, so that the native gateway can pass commands to it.
    pub running: Arc<SetOnce<RunningGateway>>,
}

/// A Redis gateway that has started.
pub struct RunningGateway {
    /// The gateway's state, which owns the options and thereby this value.
    pub(crate) node: Weak<Node>,
    /// The runtime on which the gateway runs commands.
    pub(crate) runtime: Handle,
    /// The size of the default tenant, which each native write consults.
    pub(crate) quota: Arc<Quota>,
}

impl std::fmt::Debug for RunningGateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RunningGateway")
    }
}

impl Default for RespOptions {
    fn default() -> RespOptions {
        RespOptions {
            guard: Arc::new(Guard::standalone(DefaultUser::Open)),
            databases: 16,
            exactly_once: true,
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
            clients_max: 10_000,
            request_timeout: Duration::from_millis(2500),
            authentication_timeout: Duration::from_secs(10),
            failed_login_delay: Duration::from_millis(100),
            write_timeout: Duration::from_secs(60),
            script_directory: None,
            memory: ClientMemory::new(2 << 30),
            counters: Arc::default(),
            slow: Arc::default(),
            top: Arc::default(),
            range_counts: Arc::default(),
            readiness: watch::channel(ClientReadiness::Ready).1,
            sentinel: SentinelOptions::default(),
            keyspace_events: String::new(),
            running: Arc::default(),
        }
    }
}

/// The gateway's statistics since the process started. All counters only increase, except `connections_open`.
#[derive(Debug, Default)]
pub struct RespCounters {
    /// The number of TCP connections accepted, including those that were then rejected.
    pub connections: AtomicU64,
    /// The number of connections that are currently open.
    pub connections_open: AtomicU64,
    /// The number of connections rejected because the node had reached `clients_max`.
    pub connections_refused: AtomicU64,
    /// The number of connections closed because their input was not valid RESP.
    pub protocol_errors: AtomicU64,
    /// The number of bytes received from clients.
    pub bytes_in: AtomicU64,
    /// The number of bytes sent to clients.
    pub bytes_out: AtomicU64,
    /// The statistics of pub/sub.
    pub pubsub: Arc<PubSubCounters>,
    /// The statistics of scripts and other programs.
    pub programs: Arc<ProgramCounters>,
    /// The calls, errors and latencies by command and by user.
    pub meters: Arc<Meters>,
    /// The number of keys that GET and MGET have not found, and the number that they have found.
    pub(crate) lookups: [AtomicU64; 2],
}

impl RespCounters {
    /// Counts the encoded `answer` to a GET as a hit or a miss.
    pub(crate) fn looked_up(&self, answer: &[u8]) {
        self.lookups[usize::from(*answer != flotilla_kv::answer::nil())].fetch_add(1, Ordering::Relaxed);
    }
}

/// The state that the Redis connections of one tenant share on one node.
pub(crate) struct Node {
    pub(crate) tenant: TenantId,
    /// The options. A tenant has its own counters, number of databases and directory of scripts.
    pub(crate) options: RespOptions,
    pub(crate) quota: Arc<Quota>,
    pub(crate) workload: Arc<Workload>,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) functions: Functions,
    pub(crate) key_counts: Arc<KeyCounts>,
    pub(crate) bus: Arc<Bus>,
    pub(crate) trackers: Arc<Trackers>,
    pub(crate) monitors: Arc<Monitors>,
    pub(crate) denials: Denials,
    /// The values that the counters in the section `stats` of INFO had at the last CONFIG RESETSTAT.
    pub(crate) stats_at_reset: Mutex<BTreeMap<&'static str, u64>>,
    tenants: Tenants,
    common: Arc<Common>,
}

/// The state that the Redis connections of all tenants share. It is reached through any [`Node`].
pub(crate) struct Common {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) cursors: Arc<Cursors>,
    /// The permits for running the commands of a pipeline as programs (`connection/round.rs`).
    pub(crate) program_rounds: Arc<tokio::sync::Semaphore>,
    /// Each connection that has got no such permit holds a clone, until its waiting commands have started.
    pub(crate) sequential_pipelines: Arc<()>,
    pub(crate) router: Arc<Router>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) lobby: Arc<Lobby>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) sentinel: Arc<Sentinel>,
    pub(crate) contention: Arc<Contention>,
    /// The limit on the warnings about values that are too long.
    pub(crate) long_value_log: LogLimit,
    pub(crate) large_values: Arc<TurnQueue>,
    pub(crate) started: Instant,
    pub(crate) pulse: Pulse,
    /// The gateway's runtime. Tests without sockets have none.
    runtime: Option<Handle>,
    /// Whether the connections must close after their current pipelines, because the node shuts down.
    is_stopping: AtomicBool,
}

impl Deref for Node {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

impl Common {
    fn new(service: Arc<dyn Service>, options: &RespOptions) -> Common {
        let directory = Arc::new(Directory::default());
        Common {
            router: start_router(service.clone(), options, directory.clone()),
            notifier: Notifier::new(service.clone(), &options.keyspace_events),
            sentinel: Arc::new(Sentinel::new(
                service.clone(),
                &options.sentinel,
                options.readiness.clone(),
            )),
            service,
            directory,
            cursors: Arc::default(),
            program_rounds: Arc::new(tokio::sync::Semaphore::new(crate::limits::PROGRAM_ROUNDS_MAX)),
            sequential_pipelines: Arc::default(),
            lobby: Arc::default(),
            waiters: Arc::default(),
            contention: Arc::default(),
            long_value_log: LogLimit::new(1, REFUSAL_LOG_INTERVAL),
            large_values: TurnQueue::new(1),
            started: Instant::now(),
            pulse: Pulse::new(),
            runtime: Handle::try_current().ok(),
            is_stopping: AtomicBool::new(false),
        }
    }
}

impl Node {
    /// Creates the state of a gateway, and returns that of its default tenant.
    pub(crate) fn new(service: Arc<dyn Service>, options: RespOptions) -> Arc<Node> {
        let common = Arc::new(Common::new(service, &options));
        let node =
            Arc::new_cyclic(|default| Node::of_tenant(TenantId::DEFAULT, options, common, default.clone()));
        node.follow_table();
        calls::listen(&node);
        node
    }

    /// Creates the state of `tenant` whether or not the table has it, for a gateway that only translates commands.
    pub(crate) fn detached(self: &Arc<Node>, tenant: TenantId) -> Arc<Node> {
        let default = Arc::downgrade(self);
        Arc::new(Node::of_tenant(
            tenant,
            self.options.clone(),
            self.common.clone(),
            default,
        ))
    }

    fn of_tenant(tenant: TenantId, options: RespOptions, common: Arc<Common>, default: Weak<Node>) -> Node {
        let service = &common.service;
        let directory = options.script_directory.clone();
        Node {
            tenant,
            quota: Arc::new(Quota::new(tenant, service.clone(), options.guard.clone())),
            workload: Arc::new(Workload::new(common.contention.clone())),
            scripts: Arc::new(Scripts::open(
                tenant,
                service.clone(),
                common.router.clone(),
                directory,
            )),
            functions: Functions::new(tenant),
            key_counts: Arc::default(),
            bus: Bus::new(
                tenant,
                service.clone(),
                options.counters.pubsub.clone(),
                &options.memory,
            ),
            trackers: Arc::default(),
            monitors: Arc::default(),
            denials: Denials::default(),
            stats_at_reset: Mutex::default(),
            tenants: Tenants::new(default),
            options,
            common,
        }
    }

    /// Returns the selectable database with this `number`, or `None` if the tenant has no such database.
    pub(crate) fn database(&self, number: u16) -> Option<Database> {
        (number < self.options.databases).then(|| Database::new(self.tenant, number))
    }

    /// Adds `client` to the open connections, until the result is dropped.
    pub(crate) fn register(&self, client: &Arc<Client>) -> Registration<'_> {
        self.options
            .counters
            .connections_open
            .fetch_add(1, Ordering::Relaxed);
        self.clients().insert(client.id, client.clone());
        Registration {
            node: self,
            id: client.id,
        }
    }

    /// Returns the open connections by ID.
    pub(crate) fn clients(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Client>>> {
        self.directory.clients()
    }

    /// Wakes the task of every connection.
    pub(crate) fn wake_clients(&self) {
        self.clients()
            .values()
            .for_each(|client| client.wake.notify_one());
    }

    /// Returns `true` if the node cannot serve keys, so that its clients should use another one.
    pub(crate) fn is_cut_off(&self) -> bool {
        matches!(*self.options.readiness.borrow(), ClientReadiness::CutOff(_))
    }

    /// Returns `false` if `client` must be disconnected instead of running the command `spec`, because the
    /// node is cut off. Commands such as PING and INFO still work then.
    pub(crate) fn admits(&self, client: &Client, spec: &Spec) -> bool {
        client.uses_cluster.load(Ordering::Relaxed)
            || !(spec.is_about_data() || spec.group == "pubsub")
            || self.admits_to_cluster(client)
    }

    /// Records that `client` depends on the cluster, so that it is disconnected when the node is cut off. Returns
    /// `false` if the node is cut off already.
    pub(crate) fn admits_to_cluster(&self, client: &Client) -> bool {
        // The lock of the readiness orders this store before `dismiss_if_cut_off`, unless the check sees the
        // change.
        client.uses_cluster.store(true, Ordering::Relaxed);
        !self.is_cut_off()
    }

    /// Dismisses the clients that use keys, channels or invalidations, if the node is cut off.
    pub(crate) fn dismiss_if_cut_off(&self) {
        if self.is_cut_off() {
            self.clients()
                .values()
                .filter(|client| client.uses_cluster.load(Ordering::Relaxed))
                .for_each(|client| client.dismiss());
        }
    }

    /// Makes all connections close after their pending replies, including those that register later.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.wake_clients();
    }

    /// Returns `true` if [`Node::stop`] was called.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
}

/// Creates the router for the requests and the programs of all connections.
fn start_router(service: Arc<dyn Service>, options: &RespOptions, directory: Arc<Directory>) -> Arc<Router> {
    let noloop_client = move |id| {
        let client = directory
            .clients()
            .get(&id)
            .filter(|client| client.skips_own_writes())
            .cloned();
        Some(client? as Arc<dyn Caller>)
    };
    let options = RouterOptions {
        exactly_once: options.exactly_once,
        memory: options.memory.clone(),
        counters: options.counters.programs.clone(),
        noloop_clients: Box::new(noloop_client),
    };
    Router::new(service, options)
}

/// A client's entry among the open connections. Dropping it removes the entry, even if its task is aborted.
pub(crate) struct Registration<'a> {
    node: &'a Node,
    id: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.node
            .options
            .counters
            .connections_open
            .fetch_sub(1, Ordering::Relaxed);
        if let Some(client) = self.node.clients().remove(&self.id) {
            client.is_closed.store(true, Ordering::Relaxed);
            if let Some(node) = self.node.open_tenant(client.tenant()) {
                node.trackers.remove(self.id);
            }
        }
    }
}
