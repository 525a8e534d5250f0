//! Reports the state of this node and of the cluster to the command line, the status page and the metrics. It
//! also handles split requests, join requests, and the requests of feeds, backups and restores.

mod access;
pub mod backups;
mod client_readiness;
mod commands;
pub(crate) mod connection;
mod disk_growth;
pub mod documents;
pub mod exposures;
pub mod feeds;
mod health;
mod heat;
pub(crate) mod history;
pub mod inquiry;
pub mod key_text;
pub(crate) mod monitor;
pub mod node_view;
pub(crate) mod page;
mod redaction;
pub(crate) mod refresh;
mod replica_row;
mod report;
pub mod space;
pub(crate) mod spans;
pub mod stats;
pub(crate) mod tenants;
pub(crate) mod timeline;
mod traffic;
pub mod transactions;
pub mod warnings;

use crate::access::Synchronizer;
use crate::cluster::clocks::Clocks;
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::heartbeats::Heartbeater;
use crate::cluster::join::{self, Reception};
use crate::meta_client::{Ids, MetaClient};
use crate::ranges::split::{SplitJob, SplitPoints};
use crate::ranges::split_auto::AutoSplit;
use crate::ranges::split_journal::Reason;
use crate::scheduler::gather::Gatherer;
use bytes::Bytes;
use documents::DocumentRequest;
use flotilla_access::{EventKind, Guard, KeyNames, Right};
use flotilla_client::internal::protocol::spans::SpanRequest;
use flotilla_client::internal::protocol::{
    AuditRow, AuditVerdict, LoadRow, NodeRow, RangeRow, Reason as Refusal, Rejection, Request, Response,
    RouteRow, Routes, SplitBy, SplitOrder, Status, UNSUPPORTED,
};
use flotilla_config::options::NodeOptions;
use flotilla_gateway::native::{Admin, Principal, ResponseCallback};
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_meta::{BackupState, Member, NodeList, NodeState, Placement};
use flotilla_range::apply::{Audits, Loads};
use flotilla_range::audit::Verdict;
use flotilla_range::view::View;
use flotilla_range::workers::transfers::TransferBoard;
use flotilla_router::load::top::Top;
use flotilla_router::requests::Requests;
use flotilla_router::slow::SlowLog;
use flotilla_telemetry::checks::{Health, Kind};
use flotilla_telemetry::metrics::Metrics;
use futures_util::future::BoxFuture;
use history::History;
use inquiry::Question;
use multiraft::internal::Rafts;
use multiraft::{GroupId, NodeId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store_redb::internal::Store;
use tokio::runtime::Handle;
use tokio::sync::watch;
use transport_quic::internal::{LinkState, Transport};

/// The response to an admin request, or the reason why it was rejected.
type Served = Result<Response<'static>, Rejection>;

/// The handles to all parts of this node that administration needs. Implements `Admin` for the native
/// gateway.
pub(crate) struct Overview {
    pub(crate) node: NodeId,
    pub(crate) cluster: String,
    /// The checksum that identifies the cluster in the hello of every node.
    pub(crate) origin: u32,
    /// The node's `cluster.json`, which holds the last known addresses of the nodes.
    pub(crate) cluster_file: Arc<ClusterFile>,
    pub(crate) meta: MetaClient,
    /// The latest node list from the meta group.
    pub(crate) node_list: watch::Receiver<NodeList>,
    /// The latest running operations and placement rules from the meta group.
    pub(crate) placement: watch::Receiver<Option<Placement>>,
    /// The last backup and the faults of each repository, or `None` until the meta group has responded.
    pub(crate) backups: watch::Receiver<Option<Vec<BackupState>>>,
    /// This node's exclusive supply of IDs for new groups and replicas.
    pub(crate) ids: Arc<Ids>,
    pub(crate) rafts: Rafts,
    pub(crate) requests: Requests,
    pub(crate) loads: Arc<Loads>,
    pub(crate) auto_split: Arc<AutoSplit>,
    pub(crate) transfers: Arc<TransferBoard>,
    pub(crate) audits: Arc<Audits>,
    pub(crate) clocks: Arc<Clocks>,
    pub(crate) gatherer: Arc<Gatherer>,
    /// The users, as the gateways check them.
    pub(crate) guard: Arc<Guard>,
    pub(crate) access: Arc<Synchronizer>,
    pub(crate) view: View,
    pub(crate) transport: Weak<Transport>,
    pub(crate) health: Arc<Health>,
    pub(crate) heartbeater: Arc<Heartbeater>,
    pub(crate) monitor: Arc<monitor::Monitor>,
    pub(crate) store: Weak<Store>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) slow: Arc<SlowLog>,
    pub(crate) top: Arc<Top>,
    pub(crate) options: NodeOptions,
    pub(crate) history: Mutex<History>,
    pub(crate) measurements: space::Measurements,
    pub(crate) timeline: Arc<timeline::Timeline>,
    /// The counters of the Redis commands, by command and by user.
    pub(crate) meters: Arc<flotilla_gateway::Meters>,
    pub(crate) tenant_meter: tenants::TenantMeter,
    pub(crate) tenant_cuts: spans::tenant_cuts::TenantCuts,
    pub(crate) started: Instant,
    /// The runtime on which slow admin work is spawned.
    pub(crate) runtime: Handle,
}

impl Overview {
    /// Returns the row that describes `range` in a list of ranges. Fields that only the range's worker knows
    /// keep their default values.
    fn range_row(&self, range: &RangeDescriptor) -> RangeRow {
        RangeRow {
            id: range.group.0,
            start: range.start.to_vec(),
            end: range.end.as_ref().map(|end| end.to_vec()),
            leader: self.leader(range).map(|node| node.0),
            voters: range.replicas.values().map(|node| node.0).collect(),
            generation: range.generation,
            ..RangeRow::default()
        }
    }

    /// Returns all ranges that this node knows, in key order.
    fn known_ranges(&self) -> Vec<RangeDescriptor> {
        self.view.routes().descriptors().cloned().collect()
    }

    /// Returns every node that has not left. That includes the linked nodes that are missing from an outdated
    /// list of members, because this node has accepted them while the meta group was out of reach.
    fn members(&self) -> Vec<Member> {
        let mut members = self.listed_members();
        let listed: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
        let links = self.transport.upgrade().map(|transport| transport.links());
        for link in links.unwrap_or_default() {
            let is_up = matches!(link.state, LinkState::Up { .. });
            if is_up && !listed.contains(&link.peer) && !self.cluster_file.has_left(link.peer) {
                members.push(Member::expected(link.peer, &link.address));
            }
        }
        members
    }

    /// Returns the members according to the latest list. Until the meta group has responded, only their IDs
    /// and addresses are known.
    fn listed_members(&self) -> Vec<Member> {
        if let Some(news) = &self.node_list.borrow().news {
            let there = news.nodes.iter().filter(|node| node.state != NodeState::Left);
            return there.map(|node| node.member.clone()).collect();
        }
        let known = self.cluster_file.nodes();
        known
            .iter()
            .map(|(&node, address)| Member::expected(node, address))
            .collect()
    }

    /// Returns the leader of `range`. Without a local replica, this node knows only the last reported leader,
    /// and returns that node only if it is reachable.
    fn leader(&self, range: &RangeDescriptor) -> Option<NodeId> {
        let is_here = range.replica_on(self.node).is_some();
        let leader = self.view.leader(range.group);
        leader.filter(|leader| is_here || self.is_live(*leader))
    }

    fn is_live(&self, node: NodeId) -> bool {
        let transport = self.transport.upgrade();
        node == self.node || transport.is_some_and(|transport| transport.is_up(node))
    }

    /// Answers a client's `request`, which is the JSON of a `DocumentRequest` or of a `Question`.
    async fn serve_inquiry(self: Arc<Self>, principal: Arc<Principal>, request: Vec<u8>) -> Served {
        let names = principal.key_names();
        if let Ok(DocumentRequest { document, timeout }) = serde_json::from_slice(&request) {
            self.admit(&principal, document.need(&names))?;
            let document = self.document(document, names, Some(timeout)).await;
            let json = serde_json::to_vec(&document).expect("plain data always has a JSON form");
            return Ok(Response::Inquired(json));
        }
        let question: Question =
            serde_json::from_slice(&request).map_err(|_| Rejection::BadRequest(UNSUPPORTED.to_owned()))?;
        self.admit(&principal, question.need(&names))?;
        Ok(Response::Inquired(match question {
            Question::Access { request } => self.serve_access(&principal, request).await.encode(),
            question => self.inquiry_json(&question, &names).await,
        }))
    }

    /// Returns `job` with a key instead of the criterion of load. The key comes from the range's leader, because only
    /// that node sees the requests.
    async fn with_split_key(self: &Arc<Self>, mut job: SplitJob) -> Result<SplitJob, Rejection> {
        if let (SplitPoints::Load, Some(range)) = (&job.at, job.range) {
            let leader = self
                .view
                .leader(range)
                .ok_or(Rejection::Refused(Refusal::NoLeader))?;
            let question = Question::SplitKey {
                range: range.0,
                within: job.timeout / 2,
            };
            let response = self
                .ask_one::<Result<Vec<u8>, Rejection>>(leader, &question, job.timeout)
                .await;
            let key = response.map_err(|silence| {
                Rejection::BadRequest(format!(
                    "only node {} knows the load of range {}, and it {silence}: nothing was changed. Try again, or \
                     connect to that node with --endpoints",
                    leader.0, range.0
                ))
            })??;
            job.at = SplitPoints::Keys([key.into()].into());
        }
        Ok(job)
    }

    /// Checks that `principal` has `right`, and records an `action` that changes something in the security log.
    fn admit(&self, principal: &Principal, (right, action): (Right, &str)) -> Result<(), Rejection> {
        principal.require(right, action)?;
        if right == Right::Operate {
            if self.is_table_missing() {
                return Err(Rejection::Refused(Refusal::NoLeader));
            }
            principal.record(EventKind::Order, action);
        }
        Ok(())
    }
}

impl Admin for Overview {
    fn serve(
        self: Arc<Self>,
        principal: Arc<Principal>,
        caller: Option<NodeId>,
        request: Request<'_>,
        timeout: Duration,
        done: ResponseCallback,
    ) {
        let runtime = self.runtime.clone();
        let response: BoxFuture<'static, Served> = match request {
            Request::Clock => return done(Response::Clock(self.clocks.time())),
            Request::Clocks => return done(Response::Clocks(self.clocks.rows())),
            Request::Status => return done(Response::Status(self.status())),
            Request::NodeLs => return done(Response::Nodes(self.nodes())),
            Request::RangeLoads => return done(Response::Loads(self.loads())),
            Request::Audits => return done(Response::Audits(self.audits())),
            Request::Routes { with_ranges } => return done(Response::Routes(self.routes(with_ranges))),
            Request::RangeLs => Box::pin(async move { Ok(Response::Ranges(self.range_rows().await)) }),
            Request::ReplicaShow { range } => {
                Box::pin(async move { Ok(Response::Replica(self.replica_row(GroupId(range)).await)) })
            }
            Request::Picture => Box::pin(self.encoded_state()),
            Request::RangeSplit(order) => Box::pin(self.split(principal, order, timeout)),
            Request::Join { newcomer } => Box::pin(self.receive(caller, newcomer.0.to_vec())),
            Request::Inquire { question } => Box::pin(self.serve_inquiry(principal, question.0.to_vec())),
            _ => return done(Response::Rejected(Rejection::BadRequest(UNSUPPORTED.to_owned()))),
        };
        runtime.spawn(async move { done(response.await.unwrap_or_else(Response::Rejected)) });
    }

    fn span(
        self: Arc<Self>,
        principal: &Principal,
        request: SpanRequest,
        timeout: Duration,
        done: Box<dyn FnOnce(Bytes) + Send>,
    ) {
        // A client without a role may ask only for spans whose keys it can read, and its placeholders must not be
        // translated into other spans.
        let names = if principal.has(Right::Inspect) {
            principal.key_names()
        } else {
            KeyNames::All
        };
        let tenant = principal.tenant();
        self.runtime
            .clone()
            .spawn(async move { done(self.serve_span(request, &names, tenant, timeout).await) });
    }
}

impl Overview {
    /// Returns a summary of the cluster as this node sees it.
    fn status(&self) -> Status {
        let nodes = self.members();
        let routes = self.view.routes();
        let known = |range: &&RangeDescriptor| self.leader(range).is_some();
        let here = |range: &&RangeDescriptor| self.view.leads(range.group).is_some();
        let live = nodes.iter().filter(|member| self.is_live(member.node));
        Status {
            cluster_id: self.cluster.clone(),
            node: self.node.0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ready: self.health.report(Kind::Ready).passed,
            nodes: nodes.len() as u64,
            nodes_live: live.count() as u64,
            ranges: routes.descriptors().count() as u64,
            ranges_led: routes.descriptors().filter(known).count() as u64,
            leads: routes.descriptors().filter(here).count() as u64,
            uptime_seconds: self.started.elapsed().as_secs(),
            ids_left: self.ids.left(),
            origin: self.origin,
        }
    }

    /// Returns the routes without querying any worker, because every pooled client requests them once a
    /// second.
    fn routes(&self, with_ranges: bool) -> Routes {
        let row = |range: &RangeDescriptor| RouteRow {
            start: range.start.to_vec(),
            leader: self.view.leader(range.group).map(|node| node.0),
        };
        let ranges = if with_ranges {
            self.view.routes().descriptors().map(row).collect()
        } else {
            Vec::new()
        };
        Routes {
            node: self.node.0,
            ranges,
        }
    }

    /// Handles a node's request to join the cluster. `caller` is the node ID in the sender's certificate.
    async fn receive(self: Arc<Self>, caller: Option<NodeId>, newcomer: Vec<u8>) -> Served {
        let own = (self.node, self.origin);
        let reception = join::receive(&self.meta, &self.cluster_file, own, caller, &newcomer).await;
        // Add the joining node to the transport at once. The other nodes learn of it from the meta group.
        if let (Reception::Welcome(welcome), Some(transport)) = (&reception, self.transport.upgrade())
            && let Some(node) = welcome.nodes.iter().find(|node| Some(node.member.node) == caller)
        {
            transport.set_peer(node.member.node, node.member.addresses.quic.clone());
        }
        Ok(Response::Received(reception.encode().to_vec()))
    }

    /// Returns the load of each range that this node leads.
    fn loads(&self) -> Vec<LoadRow> {
        let rates = self.loads.rates();
        let row = |group: GroupId| {
            let load = rates.get(&group).copied().unwrap_or_default();
            LoadRow {
                range: group.0,
                reads: load.reads.round() as u64,
                writes: load.writes.round() as u64,
                written: load.written.round() as u64,
                bytes: load.bytes,
                unsplit: self.auto_split.obstacle(group),
            }
        };
        let led = self.view.led_here().into_iter();
        led.filter(|group| *group != GroupId::META).map(row).collect()
    }

    /// Returns the cluster state on which the placement of replicas and leaders is based.
    async fn encoded_state(self: Arc<Self>) -> Served {
        match self.gatherer.cluster_state().await {
            Ok(state) => Ok(Response::Picture(state.encode())),
            Err(why) => Err(Rejection::BadRequest(why.to_string())),
        }
    }

    /// Returns the result of the latest audit of each range on this node. A quarantine outlasts later audits.
    fn audits(&self) -> Vec<AuditRow> {
        let mut latest = BTreeMap::new();
        for (group, audited) in self.audits.ended() {
            let verdict = match audited.verdict {
                Verdict::Same => AuditVerdict::Same,
                Verdict::Differs { .. } => AuditVerdict::Barred,
                Verdict::Unclear => AuditVerdict::Unclear,
            };
            latest.insert(group.0, (audited.at, verdict));
        }
        for (group, barred) in self.audits.barred() {
            latest.insert(group.0, (barred.at, AuditVerdict::Barred));
        }
        let row = |(range, (at, verdict))| AuditRow { range, at, verdict };
        latest.into_iter().map(row).collect()
    }

    /// Splits ranges as `order` specifies, and returns the report within `timeout`.
    async fn split(
        self: Arc<Self>,
        principal: Arc<Principal>,
        order: SplitOrder,
        timeout: Duration,
    ) -> Served {
        let job = split_job(
            order,
            &principal.actor.user,
            self.auto_split.part_bytes(),
            timeout,
        )?;
        let job = self.with_split_key(job).await?;
        self.auto_split.splitter.run(job).await.map(Response::Split)
    }

    /// Returns all nodes, sorted by ID.
    fn nodes(&self) -> Vec<NodeRow> {
        let mut replicas = BTreeMap::new();
        let mut leads = BTreeMap::new();
        for range in self.view.routes().descriptors() {
            range
                .replicas
                .values()
                .for_each(|home| *replicas.entry(*home).or_default() += 1);
            *leads.entry(self.view.leader(range.group)).or_default() += 1;
        }
        // Clients connect to the reported addresses. So a node that runs on a copied data directory
        // (`flotilla debug isolate`) must report the addresses of the copies, not those of the original nodes.
        let copies = self.cluster_file.isolated();
        let row = |member: Member| NodeRow {
            id: member.node.0,
            live: self.is_live(member.node),
            replicas: replicas.get(&member.node).copied().unwrap_or_default(),
            leads: leads.get(&Some(member.node)).copied().unwrap_or_default(),
            address: match &copies {
                Some(copies) => copies.get(&member.node).cloned().unwrap_or_default(),
                None => member.addresses.quic,
            },
            version: member.version,
            labels: member.labels.into_iter().collect(),
        };
        self.members().into_iter().map(row).collect()
    }
}

/// Converts an operator's split request into a `SplitJob`. Rejects it if its arguments do not describe a
/// split.
fn split_job(
    order: SplitOrder,
    user: &str,
    part_bytes: u64,
    timeout: Duration,
) -> Result<SplitJob, Rejection> {
    let SplitOrder {
        range,
        generation,
        keys,
        parts,
        dry_run,
        by,
    } = order;
    let (at, inputs) = match (parts, by, range) {
        (None, None, _) if !keys.is_empty() => {
            let keys = keys.into_iter().map(Bytes::from).collect();
            (SplitPoints::Keys(keys), "at keys")
        }
        (Some(parts @ 2..=256), None, Some(_)) if keys.is_empty() => (
            SplitPoints::Parts(u64::from(parts)),
            "into parts of the same size",
        ),
        (None, Some(SplitBy::Size), Some(_)) if keys.is_empty() => {
            (SplitPoints::Bytes(part_bytes), "by size")
        }
        (None, Some(SplitBy::Load), Some(_)) if keys.is_empty() => (SplitPoints::Load, "by load"),
        _ => {
            let why = "invalid split request: give either keys, or a range with a number of parts (2 to \
                 256) or a criterion (size or load)";
            return Err(Rejection::BadRequest(why.to_owned()));
        }
    };
    Ok(SplitJob {
        range: range.map(GroupId),
        generation,
        at,
        worker: None,
        is_dry: dry_run,
        timeout,
        until: Instant::now() + timeout,
        reason: Reason::by_hand(inputs, user),
    })
}
