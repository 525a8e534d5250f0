//! The state that all Redis connections of a node share: the options, the counters and the list of clients.

mod pulse;

use crate::clients::client::Client;
use crate::clients::directory::{ClientRequest, Directory};
use crate::clients::lobby::Lobby;
use crate::clients::tracking::Trackers;
use crate::clients::waiters::Waiters;
use crate::diagnostics::denials::Denials;
use crate::diagnostics::key_counts::KeyCounts;
use crate::diagnostics::monitor::Monitors;
use crate::discovery::readiness::ClientReadiness;
use crate::discovery::sentinel::{Sentinel, SentinelOptions};
use crate::fairness::log_limit::LogLimit;
use crate::fairness::workload::Workload;
use crate::fanout::cursors::Cursors;
use crate::functions::Functions;
use crate::limits::REFUSAL_LOG_INTERVAL;
use crate::memory::ClientMemory;
use crate::meters::Meters;
use crate::peer_call::PeerCallKind;
use crate::protocol::spec::Spec;
use crate::pubsub::bus::Bus;
use crate::pubsub::bus::registry::PubSubCounters;
use crate::pubsub::notifier::Notifier;
use crate::pubsub::notifier::wire::Poll;
use crate::scripts::{self, Scripts};
use bytes::Bytes;
use flotilla_access::{DefaultUser, Guard};
use flotilla_range::interests::changed_key;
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
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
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
#[derive(Debug)]
pub struct RunningGateway {
    /// The gateway's state, which owns the options and thereby this value.
    pub(crate) node: Weak<Node>,
    /// The runtime on which the gateway runs commands.
    pub(crate) runtime: tokio::runtime::Handle,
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

/// The state that all Redis connections of one node share.
pub(crate) struct Node {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) options: RespOptions,
    pub(crate) cursors: Arc<Cursors>,
    pub(crate) workload: Arc<Workload>,
    /// The permits for running the commands of a pipeline as programs (`connection/round.rs`).
    pub(crate) program_rounds: Arc<tokio::sync::Semaphore>,
    /// Each connection that has got no such permit holds a clone, until its waiting commands have started.
    pub(crate) sequential_pipelines: Arc<()>,
    pub(crate) router: Arc<Router>,
    pub(crate) scripts: Arc<Scripts>,
    pub(crate) functions: Functions,
    pub(crate) directory: Arc<Directory>,
    pub(crate) key_counts: Arc<KeyCounts>,
    pub(crate) lobby: Arc<Lobby>,
    pub(crate) bus: Arc<Bus>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) monitors: Arc<Monitors>,
    pub(crate) sentinel: Arc<Sentinel>,
    pub(crate) denials: Denials,
    /// The values that the counters in the section `stats` of INFO had at the last CONFIG RESETSTAT.
    pub(crate) stats_at_reset: Mutex<BTreeMap<&'static str, u64>>,
    /// The limit on the warnings about values that are too long.
    pub(crate) long_value_log: LogLimit,
    pub(crate) large_values: Arc<TurnQueue>,
    pub(crate) started: Instant,
    pub(crate) pulse: Pulse,
    /// Whether the connections must close after their current pipelines, because the node shuts down.
    is_stopping: AtomicBool,
}

impl Node {
    pub(crate) fn new(service: Arc<dyn Service>, options: RespOptions) -> Node {
        let trackers = Arc::new(Trackers::default());
        let router = start_router(service.clone(), &options, trackers.clone());
        let scripts = Arc::new(Scripts::open(
            service.clone(),
            router.clone(),
            options.script_directory.clone(),
        ));
        let bus = Bus::new(service.clone(), options.counters.pubsub.clone(), &options.memory);
        let waiters = Arc::new(Waiters::default());
        let sentinel = Arc::new(Sentinel::new(
            service.clone(),
            &options.sentinel,
            options.readiness.clone(),
        ));
        let node = Node {
            notifier: Notifier::new(service.clone(), bus.clone(), trackers, &options.keyspace_events),
            functions: Functions::default(),
            sentinel,
            router,
            scripts,
            bus,
            waiters,
            service,
            options,
            cursors: Arc::default(),
            workload: Arc::default(),
            program_rounds: Arc::new(tokio::sync::Semaphore::new(crate::limits::PROGRAM_ROUNDS_MAX)),
            sequential_pipelines: Arc::default(),
            directory: Arc::default(),
            key_counts: Arc::default(),
            lobby: Arc::default(),
            monitors: Arc::default(),
            denials: Denials::default(),
            stats_at_reset: Mutex::default(),
            long_value_log: LogLimit::new(1, REFUSAL_LOG_INTERVAL),
            large_values: TurnQueue::new(1),
            started: Instant::now(),
            pulse: Pulse::new(),
            is_stopping: AtomicBool::new(false),
        };
        listen(&node);
        node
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
fn start_router(service: Arc<dyn Service>, options: &RespOptions, trackers: Arc<Trackers>) -> Arc<Router> {
    let noloop_client = move |id| Some(trackers.client_with_noloop(id)? as Arc<dyn Caller>);
    let options = RouterOptions {
        exactly_once: options.exactly_once,
        memory: options.memory.clone(),
        counters: options.counters.programs.clone(),
        noloop_clients: Box::new(noloop_client),
    };
    Router::new(service, options)
}

/// Passes each message of another node to the part of `node` that it is meant for.
fn listen(node: &Node) {
    let waiters = node.waiters.clone();
    let directory = node.directory.clone();
    // These parts own the service, which owns the listener.
    let sentinel = Arc::downgrade(&node.sentinel);
    let bus = Arc::downgrade(&node.bus);
    let scripts = Arc::downgrade(&node.scripts);
    let notifier = Arc::downgrade(&node.notifier);
    let runtime = tokio::runtime::Handle::try_current().ok();
    node.service.listen(Box::new(move |message, respond| {
        let Some(kind) = PeerCallKind::of(&message) else {
            return respond(None);
        };
        match kind {
            PeerCallKind::Publish
            | PeerCallKind::ListSubscriptions
            | PeerCallKind::CountSubscribers
            | PeerCallKind::CountReceivers => match bus.upgrade() {
                Some(bus) => bus.on_call(message, respond),
                None => respond(None),
            },
            PeerCallKind::KeyChanged => {
                let Some(key) = changed_key(&message) else {
                    return respond(None);
                };
                waiters.wake(key, None);
                respond(Some(Bytes::new()));
            }
            PeerCallKind::FindScript | PeerCallKind::LoadScript | PeerCallKind::FlushScripts => {
                match scripts.upgrade().zip(scripts::wire::Request::decode(&message)) {
                    Some((scripts, request)) => scripts.serve(request, respond),
                    None => respond(None),
                }
            }
            PeerCallKind::PollReadiness => match sentinel.upgrade() {
                Some(sentinel) => respond(sentinel.respond(&message)),
                None => respond(None),
            },
            PeerCallKind::ClientRequest => {
                let Some((request, runtime)) = ClientRequest::decode(&message).zip(runtime.as_ref()) else {
                    return respond(None);
                };
                let directory = directory.clone();
                runtime.spawn(async move { respond(Some(directory.execute(&request).encode())) });
            }
            PeerCallKind::PollJournal => match (Poll::decode(&message), notifier.upgrade(), &runtime) {
                (Some(poll), Some(notifier), Some(runtime)) => {
                    runtime
                        .spawn(async move { respond(notifier.serve(poll).await.map(|page| page.encode())) });
                }
                _ => respond(None),
            },
        }
    }));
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
        }
        self.node.notifier.trackers.remove(self.id);
    }
}
