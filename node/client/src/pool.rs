//! A pool of connections that routes each request to the node that leads the key's range.
//!
//! Any node can serve any request, so a stale route only costs one extra hop between nodes.

use crate::client::{Client, ClientOptions};
use crate::error::ConnectError;
use crate::limits::{ROUTES_AGE_MAX, ROUTES_TIMEOUT};
use crate::protocol::Routes;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

/// A set of connections, spread over the endpoints, that routes requests to range leaders. It is cheap to
/// clone, and must be used within a Tokio runtime.
#[derive(Clone)]
pub struct Pool(Arc<Inner>);

struct Inner {
    connections: Vec<Client>,
    table: RwLock<Table>,
    /// Whether a task is refreshing the routing table.
    asking: AtomicBool,
}

/// The routing table, which maps ranges to their leaders and nodes to connections.
struct Table {
    learned: Instant,
    routes: Routes,
    /// The indexes of the connections to each node, by node ID.
    at: BTreeMap<u64, Vec<usize>>,
}

impl Pool {
    /// Opens `count` connections, but at least one. Each starts with the next endpoint in the list.
    ///
    /// # Errors
    ///
    /// Fails if any of the connections cannot reach any endpoint.
    pub async fn connect(options: ClientOptions, count: usize) -> Result<Pool, ConnectError> {
        let mut connections = Vec::new();
        for i in 0..count.max(1) {
            let first = options.first + i;
            let one = ClientOptions {
                first,
                ..options.clone()
            };
            connections.push(Client::connect(one).await?);
        }
        let table = Table::learn(&connections).await;
        let table = RwLock::new(table);
        let asking = AtomicBool::new(false);
        Ok(Pool(Arc::new(Inner {
            connections,
            table,
            asking,
        })))
    }

    /// Returns a connection to the node that is believed to lead the key's range, or else any connection that
    /// is up. Requests for one range use the same connection, so that they can be batched.
    ///
    /// # Panics
    ///
    /// May panic if it is called outside of a Tokio runtime, because it spawns a task to refresh stale
    /// routes.
    pub fn for_key(&self, key: &[u8]) -> &Client {
        let inner = &self.0;
        let (choice, stale) = {
            let table = inner.table.read().unwrap_or_else(PoisonError::into_inner);
            (
                table.choose(key, &inner.connections),
                table.learned.elapsed() > ROUTES_AGE_MAX,
            )
        };
        if stale && !inner.asking.swap(true, Ordering::Relaxed) {
            let inner = Arc::clone(inner);
            tokio::spawn(async move { inner.refresh().await });
        }
        &inner.connections[choice]
    }

    /// Returns all connections of the pool.
    pub fn connections(&self) -> &[Client] {
        &self.0.connections
    }
}

impl Inner {
    async fn refresh(&self) {
        let table = Table::learn(&self.connections).await;
        *self.table.write().unwrap_or_else(PoisonError::into_inner) = table;
        self.asking.store(false, Ordering::Relaxed);
    }
}

impl Table {
    /// Builds a routing table. It asks every connection for its node's ID, and takes the ranges from the
    /// first one that responds.
    async fn learn(connections: &[Client]) -> Table {
        let mut table = Table {
            learned: Instant::now(),
            routes: Routes::default(),
            at: BTreeMap::new(),
        };
        for (i, connection) in connections.iter().enumerate().filter(|(_, one)| one.is_up()) {
            let with_ranges = table.routes.ranges.is_empty();
            // Leave out a connection that does not respond. Requests on that connection report their own
            // errors.
            let Ok(answer) = connection.with_timeout(ROUTES_TIMEOUT).routes(with_ranges).await else {
                continue;
            };
            table.at.entry(answer.node).or_default().push(i);
            if with_ranges {
                table.routes = answer;
            }
        }
        table
    }

    fn choose(&self, key: &[u8], connections: &[Client]) -> usize {
        let ranges = &self.routes.ranges;
        let range = ranges.partition_point(|range| range.start[..] <= *key);
        let leader = range.checked_sub(1).and_then(|at| ranges[at].leader);
        let there = leader
            .and_then(|leader| self.at.get(&leader))
            .map_or(&[][..], Vec::as_slice);
        let up = |i: &usize| connections[*i].is_up();
        let wanted = there
            .iter()
            .cycle()
            .skip(range)
            .take(there.len())
            .copied()
            .find(up);
        let anyone = || {
            (0..connections.len())
                .cycle()
                .skip(range)
                .take(connections.len())
                .find(up)
        };
        wanted.or_else(anyone).unwrap_or(range % connections.len())
    }
}
