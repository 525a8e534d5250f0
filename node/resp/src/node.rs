//! What all connections of a node share: options, counters, and who is connected.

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

/// The version of Redis whose behaviour this gateway has; clients choose features by it.
pub(crate) const COMPATIBLE_VERSION: &str = "7.0.15";

/// How the gateway behaves.
#[derive(Clone, Debug)]
pub struct RespOptions {
    /// Clients must give this password; None: they need none.
    pub password: Option<String>,
    /// FLUSHALL and FLUSHDB are allowed.
    pub allow_flush: bool,
    /// Longest key (bytes).
    pub key_bytes_max: usize,
    /// Longest value (bytes); more than 16 MiB has no effect.
    pub value_bytes_max: usize,
    /// Most connections at a time.
    pub clients_max: usize,
    /// How long a request may take before it is refused, or its outcome is unknown.
    pub request_timeout: Duration,
    /// Connections without a command for so long are closed; None: never.
    pub idle_timeout: Option<Duration>,
    /// Clients must authenticate within this time, if there is a password.
    pub authentication_timeout: Duration,
    /// A client that takes no byte of its replies for so long is disconnected.
    pub write_timeout: Duration,
    /// Where it counts.
    pub counters: Arc<RespCounters>,
    /// What SLOWLOG shows.
    pub slow: Arc<SlowLog>,
    /// Draws from the commands.
    pub top: Arc<Top>,
}

impl Default for RespOptions {
    fn default() -> RespOptions {
        RespOptions {
            password: None,
            allow_flush: false,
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

/// What the gateway has done since the process started. All numbers only grow, except `connections_open`.
#[derive(Debug)]
pub struct RespCounters {
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections open now.
    pub connections_open: AtomicU64,
    /// Connections refused because there were too many.
    pub connections_refused: AtomicU64,
    /// Connections closed because their input was no RESP.
    pub protocol_errors: AtomicU64,
    /// Commands refused by the gateway itself.
    pub errors: AtomicU64,
    /// Bytes received.
    pub bytes_in: AtomicU64,
    /// Bytes sent.
    pub bytes_out: AtomicU64,
    /// The commands of the table, and how often each was called.
    commands: Vec<(&'static str, AtomicU64)>,
}

impl RespCounters {
    /// Nothing has been done yet. `commands` are those of the table.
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

    /// The command at this place of the table is called.
    pub(crate) fn called(&self, at: usize) {
        self.commands[at].1.fetch_add(1, Ordering::Relaxed);
    }

    /// How often each known command was called: as many lines as the command table has, whatever clients send.
    pub fn commands(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let commands = self.commands.iter();
        commands.map(|(name, count)| (*name, count.load(Ordering::Relaxed)))
    }
}

/// What all connections of one node share.
pub(crate) struct Node {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) options: RespOptions,
    pub(crate) cursors: Arc<Cursors>,
    pub(crate) room: Arc<Room>,
    pub(crate) clients: Mutex<BTreeMap<u64, Arc<Client>>>,
    pub(crate) started: Instant,
}

/// What others may know about a connection.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) since: Instant,
    pub(crate) facts: Mutex<ClientFacts>,
}

/// What a client has said about itself.
#[derive(Default)]
pub(crate) struct ClientFacts {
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
    /// One line of CLIENT LIST.
    pub(crate) fn describe(&self) -> String {
        let facts = self.facts.lock().unwrap_or_else(PoisonError::into_inner);
        format!(
            "id={} addr={} laddr={} name={} age={} flags=N db=0 user=default lib-name={} lib-ver={}",
            self.id,
            self.address,
            self.local,
            facts.name,
            self.since.elapsed().as_secs(),
            facts.library,
            facts.library_version
        )
    }
}
