//! The state that all Redis connections of a node share: the options, the counters and the list of clients.

use crate::fanout::cursors::Cursors;
use crate::room::Room;
use flotilla_service::slow::SlowLog;
use flotilla_service::top::Top;
use flotilla_service::{Caller, Service};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The version of Redis that this gateway emulates. Clients use it to decide which features are available.
pub(crate) const COMPATIBLE_VERSION: &str = "7.0.15";

/// The configuration of the Redis gateway.
#[derive(Clone, Debug)]
pub struct RespOptions {
    /// The password that clients must send. `None` disables authentication.
    pub password: Option<String>,
    /// Whether FLUSHALL and FLUSHDB are allowed.
    pub allow_flush: bool,
    /// The number of databases. Clients can select those from 0 to `databases - 1`.
    pub databases: u16,
    /// Whether pipelines keep their order across keys, and MGET, EXISTS and DEL are atomic across ranges.
    pub strict: bool,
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
    /// The time within which a client must authenticate, if a password is set.
    pub authentication_timeout: Duration,
    /// The time after which a client is disconnected if it reads none of its pending replies.
    pub write_timeout: Duration,
    /// The counters that the gateway updates.
    pub counters: Arc<RespCounters>,
    /// The log of slow requests that SLOWLOG shows.
    pub slow: Arc<SlowLog>,
    /// The sampler that finds the hottest keys and the busiest clients.
    pub top: Arc<Top>,
}

impl Default for RespOptions {
    fn default() -> RespOptions {
        RespOptions {
            password: None,
            allow_flush: false,
            databases: 16,
            strict: false,
            key_bytes_max: 4 << 10,
            value_bytes_max: 1 << 20,
            clients_max: 10_000,
            request_timeout: Duration::from_secs(5),
            idle_timeout: None,
            authentication_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(60),
            counters: Arc::default(),
            slow: Arc::default(),
            top: Arc::default(),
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
    pub(crate) clients: Mutex<BTreeMap<u64, Arc<Client>>>,
    pub(crate) started: Instant,
}

/// The information about a connection that other connections can read, for example with CLIENT LIST.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) since: Instant,
    pub(crate) facts: Mutex<ClientFacts>,
}

/// The settings that a client has made with SELECT, CLIENT SETNAME and CLIENT SETINFO.
#[derive(Default)]
pub(crate) struct ClientFacts {
    pub(crate) database: u16,
    pub(crate) name: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
}

impl Node {
    pub(crate) fn new(service: Arc<dyn Service>, options: RespOptions) -> Node {
        Node {
            service,
            options,
            cursors: Arc::default(),
            room: Arc::default(),
            clients: Mutex::default(),
            started: Instant::now(),
        }
    }

    pub(crate) fn enter(&self, client: &Arc<Client>) {
        self.options
            .counters
            .connections_open
            .fetch_add(1, Ordering::Relaxed);
        self.clients
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(client.id, client.clone());
    }

    pub(crate) fn leave(&self, client: &Client) {
        self.options
            .counters
            .connections_open
            .fetch_sub(1, Ordering::Relaxed);
        self.clients
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&client.id);
    }
}

impl Caller for Client {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn name(&self) -> String {
        self.facts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .name
            .clone()
    }
}

impl Client {
    /// Returns this client's line in the reply to CLIENT LIST.
    pub(crate) fn describe(&self) -> String {
        let facts = self.facts.lock().unwrap_or_else(PoisonError::into_inner);
        format!(
            "id={} addr={} laddr={} name={} age={} flags=N db={} user=default lib-name={} lib-ver={}",
            self.id,
            self.address,
            self.local,
            facts.name,
            self.since.elapsed().as_secs(),
            facts.database,
            facts.library,
            facts.library_version
        )
    }
}
