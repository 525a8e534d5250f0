//! The part of a connection that other connections and nodes can reach.

use crate::clients::invalidations::Mailbox;
use crate::clients::lobby::Task;
use crate::clients::waiters::Waiter;
use flotilla_kv::database::TenantId;
use flotilla_router::service::Caller;
use multiraft::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;
use tokio::sync::Notify;

/// The number of writes that a client with NOLOOP remembers. An older one invalidates its keys for that client too.
const OWN_WRITES_MAX: usize = 1024;

/// The ID of the first request of a native client. The IDs of Redis connections are lower.
pub(crate) const FIRST_NATIVE_ID: u64 = 1 << 63;

/// Returns the ID of a node's connection with this `number`. Its last nine digits are those of the node's ID,
/// so it is unique in the cluster.
pub(crate) fn id_of(node: NodeId, number: u64) -> u64 {
    const NODES: u64 = 1_000_000_000;
    number % (i64::MAX.cast_unsigned() / NODES) * NODES + node.0 % NODES
}

/// The information about a connection that other connections can read, for example with CLIENT LIST.
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) since: Instant,
    pub(crate) facts: Mutex<ClientFacts>,
    /// The ID of the tenant of the connection's user.
    tenant: AtomicU32,
    /// Wakes the connection's task, for example if an answer has arrived or the users have changed.
    pub(crate) wake: Arc<Notify>,
    pub(crate) task: Task,
    pub(crate) is_tls: bool,
    /// Whether the client has sent a command about keys or channels, or takes part in CLIENT TRACKING.
    pub(crate) uses_cluster: AtomicBool,
    is_dismissed: AtomicBool,
    is_sent_away: AtomicBool,
    pub(crate) is_closed: AtomicBool,
    /// The invalidations of the keys that this connection has read, and those that others redirect to it.
    pub(crate) invalidations: Mailbox,
    pub(crate) redirected: Mailbox,
    /// Whether the client tracks keys with NOLOOP.
    pub(crate) skips_own_writes: AtomicBool,
    /// The numbers of the client's latest writes with NOLOOP.
    own_writes: Mutex<BTreeSet<u64>>,
}

/// The settings that a client has made with AUTH, SELECT, CLIENT SETNAME and CLIENT SETINFO.
#[derive(Default)]
pub(crate) struct ClientFacts {
    /// The short name of the connection's user, or an empty string if it has none.
    pub(crate) user: String,
    pub(crate) database: u16,
    pub(crate) name: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
    /// The number of subscriptions to channels, to patterns and to shard channels.
    pub(crate) subscriptions: [usize; 3],
    /// The connection's blocking command, if it has one.
    pub(crate) waiter: Option<Arc<Waiter>>,
    /// With CLIENT TRACKING, the ID of the connection that gets the invalidations instead, or 0.
    pub(crate) redirect: Option<i64>,
    pub(crate) activity: Activity,
}

/// The part of a connection's state that changes with its commands. The connection publishes it whenever it has to
/// wait, so that a single command takes no lock for it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Activity {
    /// The time at which the client last sent data.
    pub(crate) received: Option<Instant>,
    /// The name of the latest command or subcommand, if it is known.
    pub(crate) command: Option<&'static str>,
    pub(crate) is_resp3: bool,
    pub(crate) is_monitor: bool,
    /// The number of queued commands, if a transaction is open, and the number of watched keys.
    pub(crate) queued: Option<usize>,
    pub(crate) watched: usize,
    /// The bytes of the input that has not been executed, of the queued commands, and of the unsent output.
    pub(crate) input_bytes: usize,
    pub(crate) queued_bytes: usize,
    pub(crate) output_bytes: usize,
    /// The memory of the connection's buffers, requests and replies, in bytes.
    pub(crate) total_bytes: usize,
}

impl Caller for Client {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn name(&self) -> String {
        self.facts.lock().name.clone()
    }

    fn skips_own_writes(&self) -> bool {
        self.skips_own_writes.load(Ordering::Relaxed)
    }

    fn note_write(&self, number: u64) {
        if self.skips_own_writes() {
            let mut numbers = self.own_writes.lock();
            numbers.insert(number);
            if numbers.len() > OWN_WRITES_MAX {
                numbers.pop_first();
            }
        }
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
            tenant: AtomicU32::new(TenantId::DEFAULT.0),
            wake: Arc::default(),
            task: Task::default(),
            is_tls: false,
            uses_cluster: AtomicBool::new(false),
            is_dismissed: AtomicBool::new(false),
            is_sent_away: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            invalidations: Mailbox::default(),
            redirected: Mailbox::default(),
            skips_own_writes: AtomicBool::new(false),
            own_writes: Mutex::default(),
        }
    }

    /// Returns the tenant of the connection's user. A connection without a user belongs to the default tenant.
    pub(crate) fn tenant(&self) -> TenantId {
        TenantId(self.tenant.load(Ordering::Relaxed))
    }

    pub(crate) fn set_tenant(&self, tenant: TenantId) {
        self.tenant.store(tenant.0, Ordering::Relaxed);
    }

    /// Returns `true` if the client has sent the write with this `number`, and wants no invalidations for it.
    pub(crate) fn skips_write(&self, number: u64) -> bool {
        self.skips_own_writes() && self.own_writes.lock().contains(&number)
    }

    /// Withdraws the connection's requests, and closes it once every command that it has received has a reply.
    pub(crate) fn dismiss(&self) {
        self.is_dismissed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Returns `true` if [`Self::dismiss`] was called.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.is_dismissed.load(Ordering::Relaxed)
    }

    /// Closes the connection after its current pipeline has run, so that the client asks a Sentinel again.
    pub(crate) fn send_away(&self) {
        self.is_sent_away.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Returns `true` if [`Self::send_away`] was called.
    pub(crate) fn is_sent_away(&self) -> bool {
        self.is_sent_away.load(Ordering::Relaxed)
    }

    /// Returns `true` if the client has given a library name that starts with `name`.
    pub(crate) fn has_library(&self, name: &str) -> bool {
        self.facts.lock().library.starts_with(name)
    }

    /// Returns the client's type, as the option TYPE of CLIENT LIST names it.
    pub(crate) fn kind(&self) -> &'static str {
        match self.facts.lock().subscriptions {
            [0, 0, 0] => "normal",
            _ => "pubsub",
        }
    }

    /// Returns the client's blocking command if it is waiting.
    pub(crate) fn blocked(&self) -> Option<Arc<Waiter>> {
        let waiter = self.facts.lock().waiter.clone();
        waiter.filter(|waiter| waiter.is_blocked())
    }

    /// Returns the letters that CLIENT LIST shows for the connection's modes.
    fn flags(&self) -> String {
        let is_subscriber = self.kind() == "pubsub";
        let is_blocked = self.blocked().is_some();
        let facts = self.facts.lock();
        let modes = [
            ('O', facts.activity.is_monitor),
            ('P', is_subscriber),
            ('x', facts.activity.queued.is_some()),
            ('b', is_blocked),
            ('t', facts.redirect.is_some()),
        ];
        let flags = modes
            .into_iter()
            .filter_map(|(flag, is_on)| is_on.then_some(flag));
        let flags: String = flags.collect();
        if flags.is_empty() { "N".to_owned() } else { flags }
    }

    /// Returns this client's line in the reply to CLIENT LIST. Clients fail if a field of Redis is missing, so those
    /// that describe its internals have constant values.
    pub(crate) fn describe(&self) -> String {
        let flags = self.flags();
        let facts = self.facts.lock();
        let [sub, psub, ssub] = facts.subscriptions;
        let activity = facts.activity;
        format!(
            "id={id} addr={address} laddr={local} fd=-1 name={name} age={age} idle={idle} flags={flags} \
             db={database} sub={sub} psub={psub} ssub={ssub} multi={queued} watch={watched} qbuf={input} \
             qbuf-free=0 argv-mem=0 multi-mem={queued_bytes} rbs=0 rbp=0 obl=0 oll=0 omem={output} \
             tot-mem={total} events=r cmd={command} user={user} redir={redirect} resp={protocol} \
             lib-name={library} lib-ver={library_version}",
            id = self.id,
            address = self.address,
            local = self.local,
            name = facts.name,
            age = self.since.elapsed().as_secs(),
            idle = activity.received.unwrap_or(self.since).elapsed().as_secs(),
            database = facts.database,
            queued = activity.queued.map_or(-1, |count| count as i64),
            watched = activity.watched,
            input = activity.input_bytes,
            queued_bytes = activity.queued_bytes,
            output = activity.output_bytes,
            total = activity.total_bytes,
            command = activity.command.unwrap_or("NULL"),
            user = facts.user,
            redirect = facts.redirect.unwrap_or(-1),
            protocol = if activity.is_resp3 { 3 } else { 2 },
            library = facts.library,
            library_version = facts.library_version
        )
    }
}
