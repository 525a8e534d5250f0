//! Chooses the nodes that Sentinel clients use for their services. Cluster clients use the node of one service too.
//!
//! Every node serves every key, so any ready node is a correct answer. But clients drop their connections when
//! the answer changes, and some then repeat the commands in flight. So all nodes must agree on the answer, and it
//! must change only if its node fails, stops or is drained.
//!
//! The nodes therefore share a table of their decisions (`assignments.rs`). Each node's heartbeats carry its
//! readiness, its addresses and a digest of its table, and a node fetches each table that differs from its
//! own. A node that has contact with a majority moves the clients of failed nodes (`reports.rs` and
//! `choices.rs`), and announces the moves to its subscribers (`announcer.rs` and `schedule.rs`). The meta
//! group is not involved, because a failover must not wait for its election.

mod announcer;
pub(crate) mod assignments;
pub(crate) mod choices;
mod reports;
mod schedule;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

pub(crate) use announcer::{SWITCH_CHANNEL, service_of};
pub(crate) use schedule::needs_handover;

use crate::clients::client::Client;
use crate::clients::directory::Directory;
use crate::discovery::readiness::ClientReadiness;
use crate::pubsub::notifier::Notifier;
use announcer::{Announcement, Announcer};
use assignments::{Assignments, SHARD_SERVICE};
use bytes::Bytes;
use flotilla_range::time::wall_clock;
use flotilla_router::peers::{PeerTable, ROUND};
use flotilla_router::service::{Service, ask_peer};
use multiraft::NodeId;
use parking_lot::Mutex;
use reports::{ReportTable, SILENT_ROUNDS};
use schedule::{HANDOVER_TIME, Schedule};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use wire::{Address, Report, Request};

/// The maximum length of a service name in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 128;

/// The longest time for which a client's question waits for a better answer. A silent node is replaced by then.
const WAIT_MAX: Duration = ROUND.saturating_mul(SILENT_ROUNDS as u32 + 2);

/// The longest time for which an answer waits until the other nodes know it.
const INFORM_TIMEOUT: Duration = ROUND.saturating_mul(2);

/// The settings with which a node answers Sentinel clients and cluster clients.
#[derive(Clone, Debug, Default)]
pub struct SentinelOptions {
    /// The `host:port` at which clients reach this node without TLS and with TLS, as far as it has such
    /// ports.
    pub addresses: [Option<String>; 2],
    /// The names that SENTINEL MASTERS lists.
    pub services: Vec<String>,
    /// Whether the node accepts clients of Redis Cluster.
    pub has_cluster_mode: bool,
    /// The table through which the nodes' heartbeats exchange the gateways' reports.
    pub peers: Arc<PeerTable>,
}

/// One node's knowledge of the other gateways.
pub(crate) struct Sentinel {
    service: Arc<dyn Service>,
    peers: Arc<PeerTable>,
    addresses: [Option<Address>; 2],
    has_cluster_mode: bool,
    readiness: watch::Receiver<ClientReadiness>,
    is_stopped: AtomicBool,
    /// The channel that is notified after each round.
    rounds: watch::Sender<()>,
    pub(crate) reports: Mutex<ReportTable>,
    /// The announcer. The reports must not be locked after it.
    announcer: Mutex<Announcer>,
    /// The time at which this node has last noticed that a service moved.
    moved_at: watch::Sender<Option<Instant>>,
}

impl Sentinel {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        options: &SentinelOptions,
        readiness: watch::Receiver<ClientReadiness>,
    ) -> Sentinel {
        Sentinel {
            peers: options.peers.clone(),
            addresses: options
                .addresses
                .each_ref()
                .map(|text| Address::parse(text.as_ref()?)),
            has_cluster_mode: options.has_cluster_mode,
            readiness,
            is_stopped: AtomicBool::new(false),
            rounds: watch::Sender::new(()),
            reports: Mutex::new(ReportTable::new(service.node())),
            announcer: Mutex::new(Announcer::new(options.services.clone())),
            moved_at: watch::Sender::new(None),
            service,
        }
    }

    /// Returns `true` if this node is cut off or has stopped, so that it makes no choices.
    fn is_out_of_service(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
            || matches!(*self.readiness.borrow(), ClientReadiness::CutOff(_))
    }

    /// Reports from now on that this node accepts no connections.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.publish_report();
    }

    /// Waits until `condition` holds after a round, or this node is out of service, but at most for `WAIT_MAX`.
    async fn wait_until(&self, condition: impl Fn(&ReportTable) -> bool) {
        let mut rounds = self.rounds.subscribe();
        let is_over = || self.is_out_of_service() || condition(&self.reports.lock());
        let wait = async {
            while !is_over() {
                drop(rounds.changed().await);
            }
        };
        drop(timeout(WAIT_MAX, wait).await);
    }

    /// Waits until this node knows the others and their decisions, which takes a few rounds after a restart or a
    /// partition.
    pub(crate) async fn await_current(&self) {
        self.wait_until(|reports| reports.is_current).await;
    }

    /// Waits until this node is current. If one of the services `names` is new, it also waits for the nodes that are
    /// still starting, because each node learns of its own readiness first, and would choose itself.
    ///
    /// After `WAIT_MAX`, the caller chooses among the ready nodes, because an answer matters more than balance.
    pub(crate) async fn await_candidates(&self, names: &[String]) {
        self.wait_until(|reports| {
            let has_new_name = names.iter().any(|name| reports.choices.is_new(name));
            reports.may_assign() || (reports.is_current && !has_new_name)
        })
        .await;
    }

    /// Records that `client` has asked for the service `name`, and assigns a node to the service if it has none.
    pub(crate) fn add_service(&self, name: &str, client: &Arc<Client>) {
        let mut reports = self.reports.lock();
        if reports.is_current {
            reports.choices.add_service(name, client.is_tls, wall_clock());
            self.announcer.lock().add_asker(client, name, &reports.choices);
        }
    }

    /// Waits until the node for the service `name` responds to a new call, or until another node is chosen.
    ///
    /// Clients can stay connected to an earlier choice, so they may not notice that the chosen node has
    /// stopped. A worker of RQ would then keep taking jobs, and fail each one, because it opens a connection
    /// for it. The call also passes the assignment on, because some clients check the node's ROLE next.
    pub(crate) async fn confirm(&self, name: &str, is_tls: bool) {
        let chosen = |reports: &ReportTable| reports.choices.service(name, is_tls).map(|(node, _)| node);
        let first = chosen(&self.reports.lock());
        let is_unchanged = async {
            match first {
                Some(node) => self.is_still_fit(node, self.request_about(name)).await,
                None => false,
            }
        };
        tokio::select! {
            true = is_unchanged => {}
            () = self.wait_until(|reports| chosen(reports) != first) => {}
        }
        // The new node may not have noticed the failure yet.
        let last = chosen(&self.reports.lock());
        if let Some(node) = last.filter(|_| last != first) {
            drop(timeout(INFORM_TIMEOUT, self.is_still_fit(node, self.request_about(name))).await);
        }
    }

    /// Waits until the previous node of the service `name`, if it has just moved, has sent its clients away
    /// (`schedule.rs`).
    pub(crate) async fn await_handover(&self, name: &str, is_tls: bool) {
        self.wait_until(|reports| self.announcer.lock().has_seen(name, is_tls, &reports.choices))
            .await;
        let moved_at = *self.moved_at.borrow();
        if let Some(moved_at) = moved_at {
            // pace: The previous node may be dead, so this node cannot wait for its confirmation.
            tokio::time::sleep_until((moved_at + HANDOVER_TIME).into()).await;
        }
    }

    /// Begins the handover if the latest round has moved a service.
    fn begin_handover(&self, clients: &Directory) {
        let left = self.announcer.lock().left.clone();
        if !left.is_empty() {
            self.moved_at.send_replace(Some(Instant::now()));
        }
        if self.addresses.iter().flatten().any(|own| left.contains(own)) {
            let clients = clients.clients();
            let leaving = clients.values().filter(|client| needs_handover(client));
            leaving.for_each(|client| client.send_away());
        }
    }

    /// Sends `request` to `node`. Returns `true` if it responds that it is ready, or with the readiness for
    /// which it was chosen.
    async fn is_still_fit(&self, node: NodeId, request: Request) -> bool {
        let report = if node == self.service.node() {
            Some(self.report())
        } else {
            let response = self.call(node, request).await;
            response.and_then(|bytes| Report::decode(&bytes))
        };
        report.is_some_and(|report| match report.readiness {
            ClientReadiness::Ready => true,
            ClientReadiness::Reserve => !self.reports.lock().choices.is_ready(node),
            ClientReadiness::CutOff(_) => false,
        })
    }

    /// Returns the call that passes the assignment of the service `name` on.
    fn request_about(&self, name: &str) -> Request {
        Request::Inform(self.reports.lock().choices.assignments.excerpt(name))
    }

    /// Makes the nodes without a service report themselves as replicas, before a client of `name` checks that.
    pub(crate) async fn add_replicas(&self, name: &str) {
        self.reports.lock().choices.assignments.has_replicas = true;
        self.call_all(self.request_about(name)).await;
    }

    /// Chooses the master of cluster clients if there is none. Then waits until it responds to a new call, or until
    /// another one is chosen.
    ///
    /// A client asks for the slots as soon as a connection breaks, which is before the nodes notice the failure.
    /// With the previous master it would back off for seconds, or keep it for good if the node restarts quickly.
    pub(crate) async fn confirm_shard(&self, is_tls: bool) {
        self.await_candidates(&[SHARD_SERVICE.to_owned()]).await;
        {
            let mut reports = self.reports.lock();
            if reports.is_current {
                reports.choices.add_shard(wall_clock());
            }
            if !reports.is_current || !reports.choices.has_shard() {
                return;
            }
        }
        self.confirm(SHARD_SERVICE, is_tls).await;
        // A node that has returned meanwhile suspends the choices until its decisions are fetched.
        self.await_current().await;
    }

    /// Returns the master of cluster clients and its address, if all nodes know it by now. Right after a move, two
    /// nodes could each name the other.
    pub(crate) fn settled_master(&self, is_tls: bool) -> Option<(NodeId, Address)> {
        let reports = self.reports.lock();
        let (master, address) = reports.choices.shard(is_tls)?.master;
        // The time of a move is recorded only once the announcer has seen it.
        let is_seen = self
            .announcer
            .lock()
            .has_seen(SHARD_SERVICE, is_tls, &reports.choices);
        let is_recent = self
            .moved_at
            .borrow()
            .is_some_and(|at| at.elapsed() < HANDOVER_TIME);
        let is_settled = reports.is_current && is_seen && !is_recent;
        is_settled.then(|| (master, address.clone()))
    }

    async fn call(&self, peer: NodeId, request: Request) -> Option<Bytes> {
        ask_peer(&*self.service, peer, request.encode()).await
    }

    /// Sends `request` to all other candidates, and waits for their responses for at most `INFORM_TIMEOUT`.
    async fn call_all(&self, request: Request) {
        let candidates: Vec<NodeId> = self.reports.lock().choices.candidates.keys().copied().collect();
        // The channel carries nothing, and closes when the last call has ended.
        let (pending, mut ended) = mpsc::channel::<()>(1);
        for peer in candidates.into_iter().filter(|node| *node != self.service.node()) {
            let pending = pending.clone();
            self.service
                .call_peer(peer, request.encode(), Box::new(move |_| drop(pending)));
        }
        drop(pending);
        drop(timeout(INFORM_TIMEOUT, ended.recv()).await);
    }

    fn report(&self) -> Report {
        let readiness = if self.is_stopped.load(Ordering::Relaxed) {
            ClientReadiness::CutOff("the node is stopping".to_owned())
        } else {
            self.readiness.borrow().clone()
        };
        Report {
            readiness,
            addresses: self.addresses.clone(),
            unused: Vec::new(),
            has_cluster_mode: self.has_cluster_mode,
            digest: self.reports.lock().digest,
        }
    }

    fn publish_report(&self) {
        self.peers.set_note(self.report().encode());
    }

    /// Returns the response to another node's `call`, or `None` if the call is malformed.
    pub(crate) fn respond(&self, call: &[u8]) -> Option<Bytes> {
        Some(match Request::decode(call)? {
            Request::Poll => self.report().encode(),
            Request::Fetch => self.reports.lock().choices.assignments.encode(),
            Request::Inform(assignments) => {
                self.reports.lock().merge(assignments);
                self.report().encode()
            }
        })
    }

    /// Keeps the choices up to date, and announces their changes to the subscribers among this node's `clients`. The
    /// function never returns.
    pub(crate) async fn maintain(self: &Arc<Self>, notifier: &Notifier, clients: &Directory) {
        let mut schedule = Schedule::default();
        let mut heartbeats = self.peers.subscribe();
        let mut readiness = self.readiness.clone();
        loop {
            for delivery in schedule.advance(self.run_round(), Instant::now()) {
                let is_meant = |id| {
                    clients
                        .clients()
                        .get(&id)
                        .is_some_and(|client| delivery.is_for(client))
                };
                let Announcement {
                    tenant,
                    channel,
                    text,
                    ..
                } = &delivery.announcement;
                if let Some(bus) = notifier.bus_of(*tenant) {
                    bus.registry
                        .lock()
                        .announce(*channel, text.clone().into(), &is_meant);
                }
            }
            self.begin_handover(clients);
            // A stopping node sends no heartbeats, but its subscribers must still get the announcements.
            let mut next_round = pin!(timeout(2 * ROUND, heartbeats.changed()));
            loop {
                tokio::select! {
                    _ = &mut next_round => break,
                    Ok(()) = readiness.changed() => self.publish_report(),
                }
            }
        }
    }

    /// Updates the choices from the latest reports, and starts the calls whose responses the next round uses.
    /// Returns the announcements.
    fn run_round(self: &Arc<Self>) -> Vec<Announcement> {
        let peers = self.service.peers();
        let own = self.report();
        let notes: Vec<_> = peers.iter().map(|peer| (*peer, self.note_of(*peer))).collect();
        let mut unreported = Vec::new();
        let mut reports = self.reports.lock();
        reports.begin_round(&peers);
        for (peer, note) in notes {
            match note {
                Some((report, age)) => reports.note(peer, report, age),
                None => unreported.push(peer),
            }
        }
        reports.end_round(own, wall_clock());
        let announcements = self.announcer.lock().changes(&reports.choices);
        let differing = reports.differing();
        drop(reports);
        self.publish_report();
        self.rounds.send_replace(());
        for peer in unreported {
            tokio::spawn(self.clone().poll(peer));
        }
        for peer in differing {
            tokio::spawn(self.clone().fetch(peer));
        }
        announcements
    }

    /// Returns the report that the heartbeats of `peer` have last carried, and its age in rounds.
    fn note_of(&self, peer: NodeId) -> Option<(Report, u64)> {
        let peers = self.peers.peers();
        let (note, age) = peers.note(peer)?;
        Some((Report::decode(note)?, age))
    }

    /// Asks `peer` for its report, which no heartbeat has carried yet.
    async fn poll(self: Arc<Self>, peer: NodeId) {
        let response = self.call(peer, Request::Poll).await;
        if let Some(report) = response.and_then(|bytes| Report::decode(&bytes)) {
            self.reports.lock().note(peer, report, 0);
        }
    }

    async fn fetch(self: Arc<Self>, peer: NodeId) {
        let response = self.call(peer, Request::Fetch).await;
        if let Some(assignments) = response.and_then(|bytes| Assignments::decode(&bytes)) {
            self.reports.lock().on_fetched(peer, assignments);
        }
    }
}
