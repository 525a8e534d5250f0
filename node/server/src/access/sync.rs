//! Keeps this node's table up to date, and decides when it is recent enough to serve clients.
//!
//! A node that was down may have missed a revocation, and a node may have lost its file. After a start, the
//! gateways therefore wait until the meta group has confirmed or replaced the table, or a peer for which it has.
//!
//! The whole cluster may have restarted without a meta quorum, and must still serve. So a node whose table is one
//! that the cluster has had (`LocalTable::is_known`) also starts to serve
//!
//! * once it has compared that table with all its peers;
//! * after [`PATIENCE`], if it has compared it with any peer;
//! * after [`PATIENCE`], if it knows of no edit and holds the only replica of a range, which needs no link.

use super::LocalTable;
use super::exchange::ExchangeResult;
use super::revocation::enforce_revocations;
use crate::meta_client::MetaClient;
use flotilla_access::Table;
use flotilla_client::internal::protocol::Rejection;
use flotilla_kv::database::TenantId;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_meta::{Failed, NodeList, StoredAccess};
use flotilla_range::view::View;
use futures_util::future::{BoxFuture, join_all};
use multiraft::NodeId;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use transport_quic::internal::Transport;

/// The interval at which a synchronized node checks for a newer table.
const INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which a node that is not synchronized asks again. Clients wait meanwhile.
const STARTING_INTERVAL: Duration = Duration::from_millis(20);
/// The time after a start for which a node waits for a better source than a peer that has just started too.
const PATIENCE: Duration = Duration::from_secs(2);
/// The timeout for comparing the table with a peer's. It is long, so that a large table can cross a slow link.
pub(super) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// A function that prepares the ranges for the tenants with these new IDs by a deadline. It returns the first of those tenants
/// whose span has keys already, if there is one.
pub(crate) type PrepareSpans = Box<
    dyn Fn(RangeInclusive<u32>, Instant) -> BoxFuture<'static, Result<Option<TenantId>, Rejection>>
        + Send
        + Sync,
>;

/// Connects this node's table with the meta group and the other nodes.
pub(crate) struct Synchronizer {
    pub(crate) node: NodeId,
    pub(crate) local: Arc<LocalTable>,
    pub(crate) meta: MetaClient,
    pub(crate) transport: Weak<Transport>,
    pub(crate) view: View,
    pub(crate) node_list: watch::Receiver<NodeList>,
    /// The name in the certificate of the first admin, if this node has founded the cluster with 0.1.5 or later.
    pub(crate) first_admin: Option<String>,
    pub(crate) prepare_spans: PrepareSpans,
    /// Serializes the edits through this node, so that they do not conflict with each other.
    pub(crate) editing: tokio::sync::Mutex<()>,
}

impl Synchronizer {
    /// Synchronizes the table until the future is dropped.
    pub(crate) async fn run(&self) {
        tokio::select! {
            () = self.first_from_meta() => {}
            () = self.first_from_peers() => {}
        }
        self.local.guard.set_synchronized();
        tokio::join!(
            self.poll_meta(),
            self.renew_from_peers(),
            self.record_departures(),
            self.keep_stored(),
            enforce_revocations(&self.local.guard, &self.transport)
        );
    }

    async fn poll_meta(&self) {
        loop {
            // If the request fails, the peers renew the lease.
            let _ = self.check_meta().await;
            // pace: An edit is sent to every node at once, so polling only covers the nodes that it missed.
            sleep(INTERVAL).await;
        }
    }

    /// Writes each new table to the file, and retries a write that has failed.
    async fn keep_stored(&self) {
        let mut changes = self.local.guard.changes();
        loop {
            self.local.store().await;
            // Both a change and the timeout lead to the next attempt.
            let _ = timeout(INTERVAL, changes.changed()).await;
        }
    }

    /// Switches to the meta group's table if that is newer, renews the lease, and returns the meta group's version.
    pub(crate) async fn read_meta(&self) -> Result<u64, Failed> {
        let asked = self.local.guard.lease().now();
        let known = self.local.guard.version();
        let mut stored = self.meta.access(known).await?;
        if let Some(admin) = &self.first_admin
            && stored.version == 0
            && known == 0
        {
            self.store_first_table(admin).await?;
            stored = self.meta.access(known).await?;
        }
        let StoredAccess { version, table } = stored;
        if !table.is_empty() {
            let table = Table::decode(&table).map_err(|_| Failed::NotUnderstood)?;
            self.local.guard.install(table);
        }
        self.local.confirm();
        self.renew(asked);
        Ok(version)
    }

    /// Reads the meta group's table, and replaces it if it is older than this node's. That happens only after
    /// `flotilla debug recover` has rebuilt the meta group from an older replica or from none.
    pub(super) async fn check_meta(&self) -> Result<(), Failed> {
        // Take the table before the read, so that a concurrent edit does not look like a loss.
        let policy = self.local.guard.policy();
        let stored = self.read_meta().await?;
        if stored < policy.table().version {
            let version = policy.table().version;
            tracing::warn!(
                stored,
                version,
                "the meta group has older users than this node; replacing them"
            );
            let by = format!(
                "node {}, because the meta group had an older version",
                self.node.0
            );
            self.write_meta(stored, policy.table(), "restore the users".to_owned(), by)
                .await?;
        }
        Ok(())
    }

    /// Stores `table` in the meta group, if its table still has the version `previous`.
    pub(super) async fn write_meta(
        &self,
        previous: u64,
        table: &Table,
        edit: String,
        by: String,
    ) -> Result<(), Failed> {
        let access = StoredAccess {
            version: table.version,
            table: table.encode(),
        };
        self.meta.set_access(previous, access, edit, by).await
    }

    /// Compares the table with every peer's, and returns the results. See [`LocalTable::exchange`] for `assumed`.
    pub(super) async fn exchange_with_all(
        &self,
        assumed: u64,
        limit: Duration,
    ) -> BTreeMap<NodeId, ExchangeResult> {
        let call = |peer| self.exchange(peer, assumed, limit);
        let results = join_all(self.peers().into_iter().map(call)).await;
        results.into_iter().collect()
    }

    pub(super) fn exchange(
        &self,
        peer: NodeId,
        assumed: u64,
        limit: Duration,
    ) -> impl Future<Output = (NodeId, ExchangeResult)> + use<> {
        let local = self.local.clone();
        let transport = self.transport.upgrade();
        async move {
            let Some(transport) = transport else {
                return (peer, ExchangeResult::Failed);
            };
            let exchanged = timeout(limit, local.exchange(&transport, peer, assumed)).await;
            (peer, exchanged.unwrap_or(ExchangeResult::Failed))
        }
    }

    pub(super) fn peers(&self) -> Vec<NodeId> {
        let links = self.transport.upgrade().map(|transport| transport.links());
        links.into_iter().flatten().map(|link| link.peer).collect()
    }

    async fn first_from_meta(&self) {
        while self.read_meta().await.is_err() {
            // pace: The meta group has no leader yet, so wait before asking again.
            sleep(STARTING_INTERVAL).await;
        }
    }

    /// Returns when the responses of the peers are sufficient. Each peer is asked separately, so that a link that
    /// hangs does not delay the others.
    async fn first_from_peers(&self) {
        let started = Instant::now();
        let mut calls = JoinSet::new();
        let mut results: BTreeMap<NodeId, Option<ExchangeResult>> = BTreeMap::new();
        loop {
            while let Some(Ok((peer, exchanged))) = calls.try_join_next() {
                match exchanged {
                    ExchangeResult::Failed => results.remove(&peer),
                    exchanged => results.insert(peer, Some(exchanged)),
                };
            }
            let peers = self.peers();
            let responses: Vec<ExchangeResult> = results.values().flatten().copied().collect();
            if responses.iter().any(|it| {
                matches!(
                    it,
                    ExchangeResult::Compared {
                        is_confirmed: true,
                        ..
                    }
                )
            }) {
                return self.local.confirm();
            }
            let has_all = !peers.is_empty() && responses.len() >= peers.len();
            let is_late = started.elapsed() >= PATIENCE;
            if self.local.is_known() && (has_all || (is_late && self.may_serve(!responses.is_empty()))) {
                return;
            }
            for peer in peers {
                results.entry(peer).or_insert_with(|| {
                    calls.spawn(self.exchange(peer, u64::MAX, EXCHANGE_TIMEOUT));
                    None
                });
            }
            // pace: Links come up at any time, so the peers that have not responded are asked again.
            sleep(STARTING_INTERVAL).await;
        }
    }

    /// Returns `true` if the node may serve with its own table, now that it has waited for a better one.
    fn may_serve(&self, has_response: bool) -> bool {
        let routes = self.view.routes();
        let is_only_here =
            |range: &RangeDescriptor| range.replicas.len() == 1 && range.replica_on(self.node).is_some();
        let is_unedited = self.local.guard.policy().table().edits.is_empty();
        has_response || (is_unedited && routes.descriptors().any(is_only_here))
    }
}
