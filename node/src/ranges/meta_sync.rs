//! This node's part in the work of the meta group: founds the cluster where it leads that group, joins, gets ids, reports
//! the ranges it leads, hears of the other nodes. *Nothing that serves requests waits for any of it*: without a quorum of
//! the meta group it tries again, and everything else goes on.

use crate::cluster::cluster_file::{ClusterFile, Founding};
use crate::cluster::disk_history::Rejection;
use crate::cluster::{gossip, live_peers, recovery};
use crate::meta::descriptor::RangeDescriptor;
use crate::meta::encoding::Described;
use crate::meta::{
    Addresses, Command, Failed, KnownRange, Member, NodeList, NodeRecord, NodeState, Placement, Refused,
    Reported,
};
use crate::meta_client::{Due, Ids, MetaClient};
use crate::options::NodeOptions;
use crate::view::View;
use multiraft::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use store_redb::ExitReason;
use tokio::sync::{Notify, watch};
use transport_quic::{By, LinkState, LinkStats, Refusal, Transport};

/// How often to ask for news of the fleet, and after what time to try again what failed.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often to ask what is to be moved while something is: the scheduler begins more as soon as that has ended.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
/// What changes within this time is reported together.
const GATHER: Duration = Duration::from_millis(100);
/// Who knows a node calls it at least this often; twice that is enough.
const RIVALS_CALL: Duration = Duration::from_secs(10);
/// How often to read the map while it changes.
const MAP_INTERVAL: Duration = Duration::from_secs(5);
/// For this long after its start, a node of a recovered cluster reads the map whenever it has changed.
const AFTER_RECOVERY: Duration = Duration::from_secs(60);
/// How long one request to the meta group may take.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What it works with.
pub(crate) struct MetaSync {
    /// The way to the meta group.
    pub(crate) client: MetaClient,
    /// How this node presents itself.
    pub(crate) member: Member,
    /// The uuid of its state file.
    pub(crate) file: u128,
    /// What the cluster began with, if this node did, too.
    pub(crate) founding: Option<Founding>,
    pub(crate) view: View,
    /// Filled here, used by whoever makes groups and replicas.
    pub(crate) ids: Arc<Ids>,
    /// What is to be reported.
    pub(crate) due: Arc<Due>,
    /// The nodes as the meta group told last.
    pub(crate) node_list: watch::Sender<NodeList>,
    /// What it wants moved.
    pub(crate) placement: watch::Sender<Option<Placement>>,
    /// A node called that is not known here.
    pub(crate) unknown_nodes: Arc<Notify>,
    pub(crate) cluster_file: Arc<ClusterFile>,
    pub(crate) transport: Weak<Transport>,
    /// Nodes whose addresses the options say.
    pub(crate) fixed: BTreeSet<NodeId>,
    /// Its data directory was empty when this process began.
    pub(crate) is_new: bool,
    /// When it did.
    pub(crate) began: Instant,
    /// A node of another cluster, of the same CA, that knows this one.
    pub(crate) rival: Arc<OnceLock<NodeId>>,
}

/// What earlier visits to the meta group did.
#[derive(Default)]
struct Done {
    has_joined: bool,
    /// The version of the map that was read last, and when.
    map: (u64, Option<Instant>),
}

impl MetaSync {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        tokio::join!(
            self.attend(),
            self.listen(),
            self.report(),
            self.watch_rejections()
        );
    }

    /// Who speaks for a disk that is a copy, or older than others know, ends before it does harm.
    async fn watch_rejections(&self) {
        loop {
            let links = self.transport.upgrade().map(|transport| transport.links());
            let links = links.unwrap_or_default();
            if let Some(why) = rejection(&links, Rejection::RolledBack) {
                leave(self.member.node, why);
            }
            self.exit_if_file_differs(&links);
            self.yield_to_rivals();
            tokio::time::sleep(GATHER).await; // pace: links change when they like
        }
    }

    /// A node that lost its disk and was told to begin a cluster hears a moment later of the one that it belongs to, whose nodes
    /// call it all the time.
    fn yield_to_rivals(&self) {
        let is_alone = self
            .founding
            .as_ref()
            .is_some_and(|founding| founding.nodes.len() == 1);
        if let Some(rival) = self.rival.get()
            && self.is_new
            && is_alone
            && self.began.elapsed() < RIVALS_CALL
        {
            let why = format!(
                "node {} calls, and belongs to another cluster of the same CA, which knows this node by a disk that it does \
                 not have any more; the cluster that was begun here a moment ago is given up",
                rival.0
            );
            self.cluster_file.give_up(&why);
            leave(self.member.node, &why);
        }
    }

    /// Asks the linked nodes who it is that calls and is not known here: the meta group may be led by that very node.
    async fn listen(&self) {
        loop {
            self.unknown_nodes.notified().await;
            if let Some(transport) = self.transport.upgrade() {
                for peer in live_peers(&transport) {
                    let known = self.node_list.borrow().version;
                    let told = gossip::ask(&transport, peer, known).await;
                    told.and_then(|told| told.node_list)
                        .into_iter()
                        .for_each(|node_list| self.hear(node_list));
                }
            }
            tokio::time::sleep(GATHER).await; // pace: who is refused calls again and again
        }
    }

    async fn attend(&self) {
        let mut done = Done::default();
        loop {
            self.exit_if_refused(done.has_joined);
            match self.visit(&mut done).await {
                Err(Failed::Refused(
                    why @ (Refused::UsedNode { .. } | Refused::UsedFile { .. } | Refused::Left { .. }),
                )) => {
                    leave(self.member.node, &why.to_string());
                }
                Err(why) => {
                    tracing::debug!(node = self.member.node.0, %why, "the meta group is asked again");
                    // It may have left all nodes that it is looked for on: the others know where it is.
                    self.unknown_nodes.notify_one();
                }
                Ok(()) => {}
            }
            self.pause().await;
        }
    }

    /// Until the next visit.
    async fn pause(&self) {
        let until = Instant::now() + INTERVAL;
        let is_busy = |placement: &Placement| !placement.running.is_empty();
        while self.placement.borrow().as_ref().is_some_and(is_busy) && Instant::now() + BUSY_INTERVAL < until
        {
            tokio::time::sleep(BUSY_INTERVAL).await; // pace: see there
            if let Ok(placement) = self.client.placement().await {
                self.placement.send_replace(Some(placement));
            }
        }
        tokio::time::sleep_until(until.into()).await; // pace: between two visits
    }

    /// A node that the others know by another disk has forgotten what it promised them. They do not let it near them, so that it can do
    /// no harm; it says why, and ends. If it was empty at its start it does so although another node is linked: that one may have been
    /// emptied, too, and both would begin a cluster beside the one that has the data.
    fn exit_if_file_differs(&self, links: &[LinkStats]) {
        let is_linked = links
            .iter()
            .any(|link| matches!(link.state, LinkState::Up { .. }));
        let is_beginning = self.is_new && self.began.elapsed() < RIVALS_CALL;
        let told = rejection(links, Rejection::OtherFile);
        if let Some(why) = told.filter(|_| !is_linked || is_beginning) {
            let why = &match self.is_new {
                true => format!(
                    "its data directory was empty, but the cluster knows the node with data. Is `data_dir` the right \
                     path, and is its disk mounted? The other node reports: {why}"
                ),
                false => why.to_owned(),
            };
            if is_beginning {
                self.cluster_file.give_up(why);
            }
            leave(self.member.node, why);
        }
    }

    /// A node without a past whom nobody lets in ends, whatever the reason. Once it has joined, old refusals say nothing.
    fn exit_if_refused(&self, has_joined: bool) {
        let transport = self.transport.upgrade().filter(|_| self.is_new && !has_joined);
        let Some(transport) = transport else { return };
        let links = transport.links();
        let is_linked = links
            .iter()
            .any(|link| matches!(link.state, LinkState::Up { .. }));
        let refused = transport
            .stats()
            .refusals
            .count(By::OtherSide, Refusal::NotAdmitted);
        if refused > 0 && !is_linked {
            let why = rejections(&links).next().map(|(_, explanation)| explanation);
            leave(self.member.node, why.unwrap_or("see the log of the other nodes"));
        }
    }

    async fn visit(&self, done: &mut Done) -> Result<(), Failed> {
        let known = self.node_list.borrow().version;
        let mut node_list = self.client.node_list(known).await?;
        if node_list.version == 0 {
            self.found().await?;
        }
        if !done.has_joined {
            self.client.join(self.file, self.member.clone()).await?;
            done.has_joined = true;
            tracing::info!(node = self.member.node.0, "the meta group knows this node");
            node_list = self.client.node_list(known).await?;
        }
        let ranges = node_list.ranges;
        self.hear(node_list);
        self.forget_left();
        recovery::finish(&self.client, &self.cluster_file, self.member.node).await?;
        let lost = recovery::undeclared(&self.cluster_file, &self.node_list.borrow());
        recovery::declare(&self.client, &lost).await?;
        let is_outdated = self.view.is_outdated(ranges);
        let learn = |ranges: &[RangeDescriptor]| self.view.learn(ranges);
        self.client.read_map(|| is_outdated, learn).await?;
        self.client.replenish(self.member.node, &self.ids).await?;
        match self.client.placement().await {
            Err(Failed::Refused(_)) => {
                // The meta group is led by a node of an older version, which places replicas by the usual rules.
                self.placement.send_replace(Some(Placement::default()));
                Ok(())
            }
            placement => self.follow(placement?, &mut done.map).await,
        }
    }

    /// Ranges that have no replica here change without anybody telling: so the map is read again, now and then.
    async fn follow(&self, placement: Placement, read: &mut (u64, Option<Instant>)) -> Result<(), Failed> {
        let version = placement.map_version;
        self.placement.send_replace(Some(placement));
        // After a recovery the routes may point to lost nodes, which cannot redirect a request.
        let is_urgent = self.began.elapsed() < AFTER_RECOVERY && !self.cluster_file.lost().is_empty();
        if read.0 == version || (!is_urgent && read.1.is_some_and(|at| at.elapsed() < MAP_INTERVAL)) {
            return Ok(());
        }
        let map = self.client.map().await?;
        self.report_missing(&map);
        let ranges: Vec<RangeDescriptor> = map.iter().map(|known| known.range.0.clone()).collect();
        self.view.learn(&ranges);
        let routes = self.view.routes();
        let elsewhere = map
            .iter()
            .filter(|known| self.view.of(known.range.group).is_none());
        for known in elsewhere.filter(|known| known.leader.0 > 0) {
            routes.learn_leader(known.range.group, Some(known.leader));
        }
        *read = (version, Some(Instant::now()));
        Ok(())
    }

    /// Reports again the ranges that this node leads and that the map lacks. The map rejects a report while it holds a newer range with
    /// the same keys, which a recovery may have removed since.
    fn report_missing(&self, map: &[KnownRange]) {
        let mapped: BTreeSet<GroupId> = map.iter().map(|known| known.range.group).collect();
        let led = self.view.led_here().into_iter();
        led.filter(|group| *group != GroupId::META && !mapped.contains(group))
            .for_each(|group| self.due.note(group));
    }

    /// The meta group's leader founds the cluster: with what it began with, which all nodes know alike.
    async fn found(&self) -> Result<(), Failed> {
        match &self.founding {
            Some(founding) if self.view.leads(GroupId::META).is_some() => {
                self.client.bootstrap(&bootstrap(founding)).await
            }
            _ => Ok(()), // somebody else does; until then joining is refused
        }
    }

    fn hear(&self, mut node_list: NodeList) {
        if node_list.version < self.node_list.borrow().version {
            return; // another node has told more meanwhile
        }
        if let Some(news) = &node_list.news {
            self.cluster_file.hear(news);
            self.view
                .learn(&news.meta.iter().map(|meta| meta.0.clone()).collect::<Vec<_>>());
            news.nodes.iter().for_each(|node| self.meet(node));
        }
        let before = self.node_list.borrow().clone();
        if before.version > 0 && before.resync != node_list.resync {
            self.view
                .led_here()
                .into_iter()
                .for_each(|group| self.due.note(group));
        }
        node_list.news = node_list.news.or(before.news);
        self.node_list.send_if_modified(|known| {
            let is_new = *known != node_list;
            *known = node_list;
            is_new
        });
    }

    /// A node that has left is served as long as it runs, and then not called any more.
    fn forget_left(&self) {
        let Some(transport) = self.transport.upgrade() else {
            return;
        };
        let node_list = self.node_list.borrow();
        let nodes = node_list.news.iter().flat_map(|news| &news.nodes);
        for NodeRecord { member, .. } in nodes.filter(|node| node.state == NodeState::Left) {
            if !transport.is_up(member.node) {
                transport.remove_peer(member.node);
            }
        }
    }

    /// From now on there is a link to the node, at the address that it says.
    fn meet(&self, record: &NodeRecord) {
        let Member { node, addresses, .. } = &record.member;
        if let Some(transport) = self.transport.upgrade()
            && !self.fixed.contains(node)
            && self.cluster_file.isolated().is_none()
            && record.state != NodeState::Left
        {
            transport.set_peer(*node, addresses.quic.clone());
        }
    }

    /// Reports what changes, as long as it is led here: otherwise its leader does.
    async fn report(&self) {
        loop {
            self.due.woken().await;
            tokio::time::sleep(GATHER).await; // pace: a split, an election of many groups come together
            while self.cluster_file.recovery().is_some() {
                tokio::time::sleep(GATHER).await; // pace: the map rejects new ranges until their ids are reserved
            }
            let report = || {
                self.due
                    .report(&self.client, self.member.node, |group| self.reported(group))
            };
            while let Err(why) = report().await {
                tracing::debug!(node = self.member.node.0, %why, "ranges are reported again");
                tokio::time::sleep(INTERVAL).await; // pace: between two attempts
            }
        }
    }

    fn reported(&self, group: GroupId) -> Option<Reported> {
        let term = self.view.leads(group)?.0;
        let range = Described(self.view.of(group)?);
        Some(Reported { range, term })
    }
}

/// Returns the rejections of this node by its peers, each with the peer's explanation.
fn rejections(links: &[LinkStats]) -> impl Iterator<Item = (Rejection, &str)> {
    links
        .iter()
        .filter_map(|link| Rejection::of_link(link.state.peer_rejection()?))
}

/// Returns the explanation of a peer that rejected this node for the reason `wanted`.
fn rejection(links: &[LinkStats], wanted: Rejection) -> Option<&str> {
    rejections(links).find_map(|(rejection, explanation)| (rejection == wanted).then_some(explanation))
}

/// Another file holds this node's id, or this file another node's: whatever it says makes others believe what is not so.
fn leave(node: NodeId, why: &str) -> ! {
    crate::telemetry::log::exit(
        ExitReason::Identity,
        format!("the cluster refuses this node ({}): {why}", node.0),
    )
}

fn bootstrap(founding: &Founding) -> Command {
    let groups = founding.placement.groups();
    Command::Bootstrap {
        nodes: founding
            .nodes
            .iter()
            .map(|(&node, address)| Member::expected(node, address))
            .collect(),
        ranges: groups
            .map(|range: &RangeDescriptor| Described(range.clone()))
            .collect(),
    }
}

/// How a node with these options presents itself.
pub(crate) fn member(options: &NodeOptions) -> Member {
    let host = options.advertise.rsplit_once(':').map_or("", |(host, _)| host);
    let shown = |listen: SocketAddr| match listen.ip().is_unspecified() {
        true => format!("{host}:{}", listen.port()),
        false => listen.to_string(),
    };
    Member {
        node: options.node_id,
        addresses: Addresses {
            quic: options.advertise.clone(),
            http: shown(options.listen.http),
            resp: shown(options.listen.resp),
        },
        labels: options.labels.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}
