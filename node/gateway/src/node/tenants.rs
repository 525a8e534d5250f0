//! Opens and closes the state of each tenant on this node.
//!
//! A tenant is opened when a client or another node first needs it, so one that nobody uses costs a gateway nothing. It
//! stays open until it is removed from the table of users. The default tenant is always open, and owns the others.

use super::{Node, RespCounters, RespOptions, RunningGateway};
use crate::pubsub::notifier::Audience;
use flotilla_access::Tenant;
use flotilla_kv::database::{TENANT_DATABASES, TenantId};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The least time between two changes of the table by one tenant through one node.
const TABLE_CHANGE_PAUSE: Duration = Duration::from_millis(250);

/// The way from the state of one tenant to that of the others.
pub(super) struct Tenants {
    default: Weak<Node>,
    /// The other tenants that are open. Only the default tenant uses this field and the next.
    open: RwLock<BTreeMap<TenantId, OpenTenant>>,
    /// Orders the openings with the changes of the table, so that no tenant keeps outdated settings.
    changing: Mutex<()>,
    /// The time from which this tenant may change the table again through this node.
    next_table_change: Mutex<Instant>,
}

impl Tenants {
    pub(super) fn new(default: Weak<Node>) -> Tenants {
        Tenants {
            default,
            open: RwLock::default(),
            changing: Mutex::new(()),
            next_table_change: Mutex::new(Instant::now()),
        }
    }
}

struct OpenTenant {
    node: Arc<Node>,
    /// The task that runs [`Node::maintain`].
    task: Option<AbortHandle>,
}

impl Drop for OpenTenant {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

/// What one node has counted for one tenant. All figures but `connections` only increase while the tenant exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantFigures {
    /// The number of open Redis connections.
    pub connections: u64,
    /// The number of executed commands and native requests.
    pub requests: u64,
    /// The number of errors that clients have got.
    pub errors: u64,
    /// The number of keys that GET and MGET have found.
    pub hits: u64,
    /// The number of keys that GET and MGET have not found.
    pub misses: u64,
    /// The number of keys that this node has evicted.
    pub evictions: u64,
}

impl RunningGateway {
    /// Returns the figures of the default tenant, and of each other one that this node has served.
    pub fn tenant_figures(&self) -> BTreeMap<TenantId, TenantFigures> {
        let Some(default) = self.node.upgrade() else {
            return BTreeMap::new();
        };
        let nodes = default.other_tenants().into_iter().chain([default.clone()]);
        let mut all: BTreeMap<_, _> = nodes.map(|node| (node.tenant, node.figures())).collect();
        for client in default.clients().values() {
            all.entry(client.tenant())
                .and_modify(|figures| figures.connections += 1);
        }
        all
    }
}

impl Node {
    /// Returns the state of the tenant `id` if it is open.
    pub(crate) fn open_tenant(&self, id: TenantId) -> Option<Arc<Node>> {
        let default = self.tenants.default.upgrade()?;
        if id.is_default() {
            return Some(default);
        }
        Some(default.tenants.open.read().get(&id)?.node.clone())
    }

    /// Returns the state of the tenant `id`, which it opens if necessary. Returns `None` if this node's table has no such
    /// tenant, or the gateway has stopped.
    pub(crate) fn tenant(&self, id: TenantId) -> Option<Arc<Node>> {
        self.open_tenant(id)
            .or_else(|| self.tenants.default.upgrade()?.open(id))
    }

    fn open(&self, id: TenantId) -> Option<Arc<Node>> {
        let _changing = self.tenants.changing.lock();
        if let Some(node) = self.open_tenant(id) {
            return Some(node);
        }
        let policy = self.options.guard.policy();
        let (_, settings) = policy.tenant(id)?;
        let counters = &self.options.counters;
        let options = RespOptions {
            databases: TENANT_DATABASES,
            script_directory: self.script_directory_of(id),
            counters: Arc::new(RespCounters {
                pubsub: counters.pubsub.clone(),
                programs: counters.programs.clone(),
                meters: counters.meters.of_tenant(id),
                ..RespCounters::default()
            }),
            ..self.options.clone()
        };
        let node = Arc::new(Node::of_tenant(
            id,
            options,
            self.common.clone(),
            self.tenants.default.clone(),
        ));
        node.configure(settings);
        let maintained = node.clone();
        let maintain = async move { maintained.maintain().await };
        let task = self
            .runtime
            .as_ref()
            .map(|runtime| runtime.spawn(maintain).abort_handle());
        let open = OpenTenant {
            node: node.clone(),
            task,
        };
        self.tenants.open.write().insert(id, open);
        Some(node)
    }

    /// Reserves a time at which this tenant may change the table, and returns it.
    pub(crate) fn next_table_change(&self) -> Instant {
        let mut next = self.tenants.next_table_change.lock();
        let reserved = Instant::now().max(*next);
        *next = reserved + TABLE_CHANGE_PAUSE;
        reserved
    }

    fn script_directory_of(&self, id: TenantId) -> Option<PathBuf> {
        Some(
            self.options
                .script_directory
                .as_ref()?
                .join(format!("tenant-{id}")),
        )
    }

    fn other_tenants(&self) -> Vec<Arc<Node>> {
        self.tenants
            .open
            .read()
            .values()
            .map(|open| open.node.clone())
            .collect()
    }

    /// Runs the background work of this tenant. The function never returns.
    pub(crate) async fn maintain(&self) {
        tokio::join!(self.bus.maintain(), self.quota.maintain());
    }

    /// Applies the current table to all open tenants, and closes those that it lacks.
    pub(crate) fn follow_table(&self) {
        let Some(default) = self.tenants.default.upgrade() else {
            return;
        };
        let _changing = default.tenants.changing.lock();
        let policy = self.options.guard.policy();
        for node in default.other_tenants().into_iter().chain([default.clone()]) {
            match policy.tenant(node.tenant) {
                Some((_, settings)) => node.configure(settings),
                None => default.close(node.tenant),
            }
        }
    }

    fn configure(&self, settings: &Tenant) {
        self.quota.configure(settings);
        if self.notifier.letters_of(self.tenant).as_ref() != Some(&settings.keyspace_events) {
            let audience = Audience {
                bus: self.bus.clone(),
                trackers: self.trackers.clone(),
                letters: settings.keyspace_events.clone(),
            };
            self.notifier.set_audience(self.tenant, Some(audience));
        }
    }

    /// Drops the state of a removed tenant. Its connections close by themselves, because their users are gone.
    fn close(&self, id: TenantId) {
        self.tenants.open.write().remove(&id);
        self.notifier.set_audience(id, None);
        self.options.counters.meters.remove_tenant(id);
        if let Some((directory, runtime)) = self.script_directory_of(id).zip(self.runtime.as_ref()) {
            // The directory exists only if the tenant has used a script.
            runtime.spawn_blocking(|| drop(std::fs::remove_dir_all(directory)));
        }
    }

    fn figures(&self) -> TenantFigures {
        let counters = &self.options.counters;
        let [misses, hits] = counters
            .lookups
            .each_ref()
            .map(|count| count.load(Ordering::Relaxed));
        TenantFigures {
            connections: 0,
            requests: counters.meters.calls(),
            errors: counters.meters.error_count(),
            hits,
            misses,
            evictions: self.quota.evicted.load(Ordering::Relaxed),
        }
    }
}
