//! The part of a connection that other connections and nodes can reach.

use crate::invalidations::Mailbox;
use crate::lobby::Task;
use crate::waiters::Waiter;
use flotilla_service::Caller;
use multiraft::NodeId;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;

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
    facts: Mutex<ClientFacts>,
    /// Wakes the connection's task, for example if an answer has arrived or the users have changed.
    pub(crate) wake: Arc<Notify>,
    pub(crate) task: Task,
    pub(crate) is_tls: bool,
    /// Whether the client has sent a command about keys or channels, or takes part in CLIENT TRACKING.
    pub(crate) uses_cluster: AtomicBool,
    is_dismissed: AtomicBool,
    pub(crate) is_closed: AtomicBool,
    /// The invalidations of the keys that this connection has read, and those that others redirect to it.
    pub(crate) invalidations: Mailbox,
    pub(crate) redirected: Mailbox,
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
            is_closed: AtomicBool::new(false),
            invalidations: Mailbox::default(),
            redirected: Mailbox::default(),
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
