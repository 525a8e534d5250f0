//! The state that all Redis connections of a node share: the options, the counters and the list of clients.

use crate::backlog::Backlog;
use crate::bus::Bus;
use crate::bus::registry::PubSubCounters;
use crate::denials::Denials;
use crate::fanout::cursors::Cursors;
use crate::limits::REFUSAL_LOG_INTERVAL;
use crate::lobby::{Lobby, Task};
use crate::log_limit::LogLimit;
use crate::program::{ProgramCounters, Runner};
use crate::protocol::spec::Spec;
use crate::room::Room;
use crate::scripts::{self, Scripts};
use crate::sentinel::{self, Sentinel, SentinelOptions};
use crate::standing::Standing;
use crate::waiters::{Waiter, Waiters};
use crate::workload::Workload;
use bytes::Bytes;
use flotilla_access::{DefaultUser, Guard};
use flotilla_service::interests::changed_key;
use flotilla_service::slow::SlowLog;
use flotilla_service::top::Top;
use flotilla_service::{Caller, Service};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// The version of Redis that this gateway emulates. Clients use it to decide which features are available.
pub(crate) const COMPATIBLE_VERSION: &str = "7.0.15";

/// The configuration of the Redis gateway.
#[derive(Clone, Debug)]
pub struct RespOptions {
    /// The users of the cluster, and the destination of edits and security events.
    pub guard: Arc<Guard>,
    /// Whether FLUSHALL and FLUSHDB are allowed.
    pub allow_flush: bool,
    /// The number of databases. Clients can select those from 0 to `databases - 1`.
    pub databases: u16,
    /// Whether pipelines keep their order across keys, and MGET, EXISTS and DEL are atomic across ranges.
    pub strict: bool,
    /// Whether writes of strings are marked and repeated after a lost response, as writes of collections always are.
    pub exactly_once: bool,
    /// The maximum length of a key, in bytes.
    pub key_bytes_max: usize,
    /// The maximum length of a value, in bytes. The protocol's limit of 16 MiB applies even if this is
    /// larger.
    pub value_bytes_max: usize,
    /// The maximum number of open connections.
    pub clients_max: usize,
    /// The timeout of a request. When it expires, the request is rejected or its outcome is reported as
    /// unknown.
    pub request_timeout: Duration,
    /// The time after which an idle connection is closed. `None` keeps idle connections open.
    pub idle_timeout: Option<Duration>,
    /// The time within which a client must authenticate if a new connection has no user.
    pub authentication_timeout: Duration,
    /// The time for which a failed login delays its reply, and all later commands of its connection.
    pub failed_login_delay: Duration,
    /// The time after which a client is disconnected if it reads none of its pending replies.
    pub write_timeout: Duration,
    /// The directory in which the cache of scripts is stored. `None` keeps it only in memory.
    pub script_directory: Option<PathBuf>,
    /// The counters that the gateway updates.
    pub counters: Arc<RespCounters>,
    /// The log of slow requests that SLOWLOG shows.
    pub slow: Arc<SlowLog>,
    /// The sampler that finds the hottest keys and the busiest clients.
    pub top: Arc<Top>,
    /// The node's fitness for clients.
    pub standing: watch::Receiver<Standing>,
    /// The addresses and the names for Sentinel clients.
    pub sentinel: SentinelOptions,
}

impl Default for RespOptions {
    fn default() -> RespOptions {
        RespOptions {
            guard: Arc::new(Guard::standalone(DefaultUser::Open)),
            allow_flush: false,
            databases: 16,
            strict: false,
            exactly_once: true,
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
            clients_max: 10_000,
            request_timeout: Duration::from_secs(5),
            idle_timeout: None,
            authentication_timeout: Duration::from_secs(10),
            failed_login_delay: Duration::from_millis(100),
            write_timeout: Duration::from_secs(60),
            script_directory: None,
            counters: Arc::default(),
            slow: Arc::default(),
            top: Arc::default(),
            standing: watch::channel(Standing::Ready).1,
            sentinel: SentinelOptions::default(),
        }
    }
}

/// The gateway's statistics since the process started. All counters only increase, except `connections_open`.
#[derive(Debug)]
pub struct RespCounters {
    /// The number of TCP connections accepted, including those that were then rejected.
    pub connections: AtomicU64,
    /// The number of connections that are currently open.
    pub connections_open: AtomicU64,
    /// The number of connections rejected because the node had reached `clients_max`.
    pub connections_refused: AtomicU64,
    /// The number of connections closed because their input was not valid RESP.
    pub protocol_errors: AtomicU64,
    /// The number of commands that the gateway rejected without sending a request to a range.
    pub errors: AtomicU64,
    /// The number of bytes received from clients.
    pub bytes_in: AtomicU64,
    /// The number of bytes sent to clients.
    pub bytes_out: AtomicU64,
    /// The statistics of pub/sub.
    pub pubsub: Arc<PubSubCounters>,
    /// The statistics of scripts and other programs.
    pub programs: Arc<ProgramCounters>,
    /// The name and the number of calls of each command, in the order of the command table.
    commands: Vec<(&'static str, AtomicU64)>,
}

impl RespCounters {
    /// Returns counters that are all zero. `commands` lists the names in the order of the command table.
    pub(crate) fn of(commands: impl Iterator<Item = &'static str>) -> RespCounters {
        RespCounters {
            connections: AtomicU64::new(0),
            connections_open: AtomicU64::new(0),
            connections_refused: AtomicU64::new(0),
            protocol_errors: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
            pubsub: Arc::default(),
            programs: Arc::default(),
            commands: commands.map(|name| (name, AtomicU64::new(0))).collect(),
        }
    }

    /// Counts one call of the command at index `at` of the command table.
    pub(crate) fn called(&self, at: usize) {
        self.commands[at].1.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the name and the number of calls of each command in the command table. Unknown commands are
    /// not counted, so clients cannot make the list grow.
    pub fn commands(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let commands = self.commands.iter();
        commands.map(|(name, count)| (*name, count.load(Ordering::Relaxed)))
    }
}

/// The state that all Redis connections of one node share.
pub(crate) struct Node {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) options: RespOptions,
    pub(crate) cursors: Arc<Cursors>,
    pub(crate) room: Arc<Room>,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) workload: Arc<Workload>,
    pub(crate) runner: Arc<Runner>,
    pub(crate) scripts: Arc<Scripts>,
    clients: Mutex<BTreeMap<u64, Arc<Client>>>,
    pub(crate) lobby: Arc<Lobby>,
    pub(crate) bus: Arc<Bus>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) sentinel: Arc<Sentinel>,
    pub(crate) denials: Denials,
    /// The limits on the warnings about values that are too long, and about flushes that are disabled.
    pub(crate) long_value_log: LogLimit,
    pub(crate) flush_log: LogLimit,
    pub(crate) started: Instant,
    /// Whether the connections must stop executing commands, because the node shuts down.
    is_stopping: AtomicBool,
}

/// The information about a connection that other connections can read, for example with CLIENT LIST.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) since: Instant,
    facts: Mutex<ClientFacts>,
    /// Wakes the connection's task, for example if an answer has arrived or the users have changed.
    pub(crate) wake: Arc<Notify>,
    pub(crate) task: Task,
    pub(crate) is_tls: bool,
    /// Whether the client has sent a command about keys or channels.
    uses_cluster: AtomicBool,
    is_dismissed: AtomicBool,
}

/// The settings that a client has made with AUTH, SELECT, CLIENT SETNAME and CLIENT SETINFO.
#[derive(Default)]
pub(crate) struct ClientFacts {
    /// The name of the connection's user, or an empty string if it has none.
    pub(crate) user: String,
    pub(crate) database: u16,
    pub(crate) name: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
    /// The number of subscriptions to channels, to patterns and to shard channels.
    pub(crate) subscriptions: [usize; 3],
    /// The connection's blocking command, if it has one.
    pub(crate) waiter: Option<Arc<Waiter>>,
}

impl Node {
    pub(crate) fn new(service: Arc<dyn Service>, options: RespOptions) -> Node {
        let runner = Runner::new(service.clone(), options.counters.programs.clone());
        let scripts = Arc::new(Scripts::open(
            service.clone(),
            runner.clone(),
            options.script_directory.clone(),
        ));
        let bus = Bus::new(service.clone(), options.counters.pubsub.clone());
        let waiters = Arc::new(Waiters::default());
        let sentinel = Arc::new(Sentinel::new(
            service.clone(),
            &options.sentinel,
            options.standing.clone(),
        ));
        listen(&*service, &bus, &scripts, &sentinel, waiters.clone());
        Node {
            sentinel,
            runner,
            scripts,
            bus,
            waiters,
            service,
            options,
            cursors: Arc::default(),
            room: Arc::default(),
            backlog: Arc::default(),
            workload: Arc::default(),
            clients: Mutex::default(),
            lobby: Arc::default(),
            denials: Denials::default(),
            long_value_log: LogLimit::new(1, REFUSAL_LOG_INTERVAL),
            flush_log: LogLimit::new(1, REFUSAL_LOG_INTERVAL),
            started: Instant::now(),
            is_stopping: AtomicBool::new(false),
        }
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
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wakes the task of every connection.
    pub(crate) fn wake_clients(&self) {
        self.clients()
            .values()
            .for_each(|client| client.wake.notify_one());
    }

    /// Returns `true` if the node cannot serve keys, so that its clients should use another one.
    pub(crate) fn is_cut_off(&self) -> bool {
        matches!(*self.options.standing.borrow(), Standing::CutOff(_))
    }

    /// Returns `false` if `client` must be disconnected instead of running the command `spec`, because the
    /// node is cut off. Commands such as PING and INFO still work then.
    pub(crate) fn admits(&self, client: &Client, spec: &Spec) -> bool {
        if client.uses_cluster.load(Ordering::Relaxed) || !(spec.is_about_data() || spec.group == "pubsub") {
            return true;
        }
        // The lock of the standing orders this store before `dismiss_if_cut_off`, unless the check sees the
        // change.
        client.uses_cluster.store(true, Ordering::Relaxed);
        !self.is_cut_off()
    }

    /// Closes the connections that use keys or channels, if the node is cut off.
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

/// Passes the messages of other nodes to `scripts`, `sentinel` or `bus`, and notifications about keys to
/// `waiters`.
fn listen(
    service: &dyn Service,
    bus: &Arc<Bus>,
    scripts: &Arc<Scripts>,
    sentinel: &Arc<Sentinel>,
    waiters: Arc<Waiters>,
) {
    let sentinel = Arc::downgrade(sentinel);
    let (bus, scripts) = (Arc::downgrade(bus), Arc::downgrade(scripts));
    service.listen(Box::new(move |message, respond| {
        if let Some(key) = changed_key(&message) {
            waiters.wake(key, None);
            return respond(Some(Bytes::new()));
        } else if message == sentinel::wire::POLL {
            return respond(sentinel.upgrade().map(|sentinel| sentinel.respond()));
        }
        let Some((bus, scripts)) = bus.upgrade().zip(scripts.upgrade()) else {
            return respond(None);
        };
        match scripts::wire::Request::decode(&message) {
            Some(request) => scripts.serve(request, respond),
            None => bus.on_call(message, respond),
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
        self.node.clients().remove(&self.id);
    }
}

impl Caller for Client {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn name(&self) -> String {
        self.facts().name.clone()
    }
}

impl Client {
    /// Returns the description of a connection from `address` that the node has just accepted at `local`.
    pub(crate) fn new(id: u64, address: SocketAddr, local: SocketAddr) -> Client {
        Client {
            id,
            address,
            local,
            since: Instant::now(),
            facts: Mutex::default(),
            wake: Arc::default(),
            task: Task::default(),
            is_tls: false,
            uses_cluster: AtomicBool::new(false),
            is_dismissed: AtomicBool::new(false),
        }
    }

    /// Closes the connection without sending its pending replies.
    pub(crate) fn dismiss(&self) {
        self.is_dismissed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Returns `true` if [`Self::dismiss`] was called.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Relaxed)
    }

    /// Returns the client's settings.
    pub(crate) fn facts(&self) -> MutexGuard<'_, ClientFacts> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the client's type, as the option TYPE of CLIENT LIST names it.
    pub(crate) fn kind(&self) -> &'static str {
        match self.facts().subscriptions {
            [0, 0, 0] => "normal",
            _ => "pubsub",
        }
    }

    /// Returns the client's blocking command if it is waiting.
    pub(crate) fn blocked(&self) -> Option<Arc<Waiter>> {
        self.facts().waiter.clone().filter(|waiter| waiter.is_blocked())
    }

    /// Returns this client's line in the reply to CLIENT LIST.
    pub(crate) fn describe(&self) -> String {
        let flags = match (self.kind() == "pubsub", self.blocked().is_some()) {
            (true, true) => "Pb",
            (true, false) => "P",
            (false, true) => "b",
            (false, false) => "N",
        };
        let facts = self.facts();
        let [sub, psub, ssub] = facts.subscriptions;
        format!(
            "id={} addr={} laddr={} name={} age={} flags={flags} db={} sub={sub} psub={psub} ssub={ssub} \
             user={} lib-name={} lib-ver={}",
            self.id,
            self.address,
            self.local,
            facts.name,
            self.since.elapsed().as_secs(),
            facts.database,
            facts.user,
            facts.library,
            facts.library_version
        )
    }
}
