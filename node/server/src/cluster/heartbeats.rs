//! Exchanges heartbeats between linked nodes about once a second.
//!
//! A heartbeat carries the node's time, its durable log position, its feature level and its faults. The
//! exchange runs in the background and each heartbeat is independent, so a reader must check its age.

use super::{ANSWER_TIMEOUT, live_peers};
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::fitness::{Condition, Fitness};
use crate::cluster::levels::{LevelReport, LevelStep, next_step};
use bytes::Bytes;
use flotilla_kv::feature_level::{BASE_LEVEL, CURRENT_LEVEL};
use flotilla_request::apply::Expiries;
use flotilla_request::call_kind::CallKind;
use flotilla_request::time::wall_clock;
use multiraft::NodeId;
use multiraft::host::HostClock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store_redb::Store;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use transport_quic::{LinkState, Transport};

/// The interval between two rounds of heartbeats.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a node that has just started does not use the newest feature level, which takes two rounds.
const EARLY_INTERVAL: Duration = Duration::from_millis(100);
/// The time after the start for which that interval applies.
const EARLY_PERIOD: Duration = Duration::from_secs(3);
/// The pause before a node that has not answered its first heartbeat is asked again.
const GREETING_RETRY: Duration = Duration::from_millis(50);
/// The timeout of a first heartbeat (a greeting) while this node has no usable time. It is long because even
/// a slow response reveals a clock that is far off.
const GREETING_TIMEOUT: Duration = Duration::from_secs(8);
/// How often the durable log positions of the peers are written to `cluster.json`.
const KEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The state that a node reports in both a heartbeat and its response. Fields may only be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    /// The sender's wall clock, in milliseconds since 1970.
    pub clock: u64,
    /// The number of the newest durable record in the sender's log.
    pub record: u64,
    /// The highest feature level for which the sender and its peers are ready.
    pub rules: u16,
    /// The feature level that the cluster requires. Nodes with a lower level are rejected.
    pub(crate) needed: u16,
    /// The time that the sender uses for the ranges that it leads, in milliseconds since 1970. This is its
    /// wall clock, corrected for steps.
    pub time: u64,
}

impl Heartbeat {
    /// Encodes the heartbeat. The sender's `condition` follows the fields that all versions know.
    fn encode(&self, condition: Condition) -> Bytes {
        let said = postcard::to_extend(&(self, condition), vec![CallKind::Heartbeat.tag()]);
        said.expect("plain data always has a byte form").into()
    }

    /// Decodes a heartbeat and the sender's condition. Returns `None` if the bytes are not a heartbeat.
    fn decode(bytes: &[u8]) -> Option<(Heartbeat, Condition)> {
        let said = bytes.strip_prefix(&[CallKind::Heartbeat.tag()])?;
        let (heartbeat, appended) = postcard::take_from_bytes(said).ok()?;
        let condition = postcard::take_from_bytes(appended);
        let (condition, _later_fields) = condition.unwrap_or_default();
        Some((heartbeat, condition))
    }
}

/// A peer's response to a heartbeat. The peer produced it between `asked` and `asked + took`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatResponse {
    pub(crate) heartbeat: Heartbeat,
    pub condition: Condition,
    pub asked: Instant,
    /// The round-trip time of the heartbeat.
    pub(crate) took: Duration,
}

/// The latest heartbeat response of every node that has ever responded.
pub(crate) type Heartbeats = BTreeMap<NodeId, HeartbeatResponse>;

/// Sends heartbeats to the linked nodes and responds to theirs.
pub(crate) struct Heartbeater {
    pub heard: watch::Sender<Heartbeats>,
    pub cluster_file: Arc<ClusterFile>,
    pub(crate) transport: Weak<Transport>,
    pub store: Weak<Store>,
    pub(crate) expiries: Arc<Expiries>,
    pub(crate) host_clock: HostClock,
    pub(crate) fitness: Arc<Fitness>,
}

impl Heartbeater {
    fn own_heartbeat(&self) -> Bytes {
        let LevelReport { ready, required } = self.own_levels();
        let ours = Heartbeat {
            clock: wall_clock(),
            record: self.store.upgrade().map_or(0, |store| store.last_record()),
            rules: ready,
            needed: required,
            time: self.expiries.time(self.host_clock),
        };
        ours.encode(self.fitness.condition())
    }

    fn own_levels(&self) -> LevelReport {
        let file = &self.cluster_file;
        let required = self.cluster_file.needed_level();
        let mut peers = self
            .transport
            .upgrade()
            .into_iter()
            .flat_map(|transport| live_peers(&transport));
        let ready = if file.is_ready_for(CURRENT_LEVEL) && !peers.any(|node| file.is_outdated(node)) {
            CURRENT_LEVEL
        } else {
            BASE_LEVEL
        };
        LevelReport { ready, required }
    }

    /// Takes the step towards the newest feature level that the `reports` of the `linked` nodes permit.
    async fn raise_level(&self, linked: &BTreeSet<NodeId>, mut reports: Vec<Option<LevelReport>>) {
        let file = self.cluster_file.clone();
        reports.push(Some(self.own_levels()));
        // A node that has left or was declared lost never reports again, so it must not raise the majority.
        let is_member =
            |node: &NodeId| linked.contains(node) || !(file.has_left(*node) || file.is_lost(*node));
        let members = file.nodes().into_keys().filter(is_member).count();
        match next_step(&reports, members) {
            LevelStep::Wait => {}
            LevelStep::Require => {
                drop(tokio::task::spawn_blocking(move || file.need_rules(CURRENT_LEVEL)).await)
            }
            LevelStep::Use => {
                file.start_using(CURRENT_LEVEL);
                tracing::info!(
                    feature_level = CURRENT_LEVEL,
                    "all nodes support the newest feature level, so this node uses it"
                );
            }
        }
    }

    /// Records a peer's heartbeat and returns the encoded response. Returns `None` if `call` is not a
    /// heartbeat.
    pub(crate) fn answer(&self, from: NodeId, call: &[u8]) -> Option<Bytes> {
        self.note(from, &Heartbeat::decode(call)?.0);
        Some(self.own_heartbeat())
    }

    fn note(&self, from: NodeId, theirs: &Heartbeat) {
        self.cluster_file.record_position(from, theirs.record);
        self.cluster_file.need_rules(theirs.needed);
    }

    /// Disconnects the peers that lack the feature level in use. They were admitted before the level was
    /// raised, and are rejected when they reconnect.
    fn part_from_outdated(&self, transport: &Transport) {
        let outdated = live_peers(transport)
            .into_iter()
            .filter(|&node| self.cluster_file.is_outdated(node));
        for node in outdated {
            tracing::warn!(
                node = node.0,
                "disconnecting a peer whose version does not support all commands in the logs; upgrade it"
            );
            transport.remove_peer(node);
            if let Some(address) = self.cluster_file.nodes().remove(&node) {
                transport.set_peer(node, address);
            }
        }
    }

    /// Sends a heartbeat to every linked node once per `INTERVAL`. Runs until the future is dropped.
    pub(crate) async fn run(self: &Arc<Self>) {
        let mut greetings = JoinSet::new();
        for node in self.cluster_file.nodes().into_keys() {
            greetings.spawn(self.clone().send_first_heartbeat(node));
        }
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let started = Instant::now();
        let mut kept = started;
        loop {
            interval.tick().await;
            if kept.elapsed() >= KEEP_INTERVAL {
                kept = Instant::now();
                let cluster_file = self.cluster_file.clone();
                // `keep_records` cannot fail. It runs on a blocking thread, because the other tasks must not
                // wait for the disk.
                let _ = tokio::task::spawn_blocking(move || cluster_file.keep_records()).await;
            }
            let Some(transport) = self.transport.upgrade() else {
                return;
            };
            let mut asked = JoinSet::new();
            let linked = live_peers(&transport);
            for &node in &linked {
                let answer = ask(&transport, node, self.own_heartbeat(), ANSWER_TIMEOUT);
                asked.spawn(async move { Some((node, answer.await?)) });
            }
            self.part_from_outdated(&transport);
            drop(transport);
            let mut reports = Vec::new();
            while let Some(answered) = asked.join_next().await {
                reports.push(answered.ok().flatten().map(|(node, heard)| {
                    self.record(node, heard);
                    let ready = heard.heartbeat.rules;
                    let required = heard.heartbeat.needed;
                    LevelReport { ready, required }
                }));
            }
            if !self.cluster_file.uses_level(CURRENT_LEVEL) {
                self.raise_level(&linked, reports).await;
                if started.elapsed() < EARLY_PERIOD {
                    interval.reset_after(EARLY_INTERVAL);
                }
            }
        }
    }

    /// Sends a first heartbeat to `node` as soon as its link is up, because requests wait after a start until
    /// the clocks are compared.
    async fn send_first_heartbeat(self: Arc<Self>, node: NodeId) {
        while self.expiries.wall.is_unconfirmed() {
            let link = self
                .transport
                .upgrade()
                .and_then(|transport| transport.watch(node));
            let Some(mut link) = link else { return };
            let is_up = link
                .wait_for(|state| matches!(state, LinkState::Up { .. }))
                .await
                .is_ok();
            let transport = self.transport.upgrade().filter(|_| is_up);
            let Some(answer) =
                transport.map(|transport| ask(&transport, node, self.own_heartbeat(), GREETING_TIMEOUT))
            else {
                return;
            };
            if let Some(heard) = answer.await {
                // Stop greeting only if the response was prompt. On a slower link, the regular heartbeats
                // would time out.
                let is_prompt = heard.took < ANSWER_TIMEOUT;
                self.record(node, heard);
                if is_prompt {
                    return;
                }
            }
            // pace: The other node may still be starting, so wait before greeting it again.
            tokio::time::sleep(GREETING_RETRY).await;
        }
    }

    fn record(&self, node: NodeId, heard: HeartbeatResponse) {
        let Heartbeat { clock, rules, .. } = heard.heartbeat;
        let age = heard.asked.elapsed();
        tracing::trace!(node = node.0, clock, rules, took = ?heard.took, ?age, "received a heartbeat");
        self.note(node, &heard.heartbeat);
        self.heard.send_modify(|heartbeats| {
            heartbeats.insert(node, heard);
        });
    }
}

/// Sends the heartbeat `ours` to `node`. The future yields `None` if no valid response arrives within
/// `timeout`.
fn ask(
    transport: &Transport,
    node: NodeId,
    ours: Bytes,
    timeout: Duration,
) -> impl Future<Output = Option<HeartbeatResponse>> + use<> {
    let (waiter, answer) = oneshot::channel();
    let asked = Instant::now();
    transport.call(node, ours, move |answered| {
        // Measure the round trip here on the network thread, because the waiting task may wake up late. A
        // failed send is ignored, because that task may have timed out.
        let _ = waiter.send(answered.map(|answer| (answer, asked.elapsed())));
    });
    async move {
        let (answer, took) = tokio::time::timeout(timeout, answer).await.ok()?.ok()?.ok()?;
        let (heartbeat, condition) = Heartbeat::decode(&answer)?;
        Some(HeartbeatResponse {
            heartbeat,
            condition,
            asked,
            took,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::cluster_file::KnownPeer;

    #[test]
    fn only_a_valid_heartbeat_is_answered_with_a_heartbeat() {
        let directory = tempfile::tempdir().unwrap();
        let heartbeater = Heartbeater {
            heard: watch::Sender::default(),
            cluster_file: Arc::new(ClusterFile::open(directory.path(), NodeId(1)).unwrap()),
            transport: Weak::new(),
            store: Weak::new(),
            expiries: Arc::default(),
            host_clock: HostClock::new(),
            fitness: Arc::default(),
        };
        let theirs = Heartbeat {
            clock: 1,
            record: 2,
            rules: CURRENT_LEVEL,
            needed: CURRENT_LEVEL,
            time: 1,
        };
        heartbeater
            .cluster_file
            .record_identity(NodeId(2), KnownPeer::of(7, 1));
        let condition = Condition {
            faults: 5,
            log_write_us: 300,
        };
        let question = theirs.encode(condition);
        let answer = heartbeater.answer(NodeId(2), &question).expect("a heartbeat");
        assert_eq!(
            Heartbeat::decode(&answer).map(|(ours, _)| ours.rules),
            Some(CURRENT_LEVEL)
        );
        let met = heartbeater.cluster_file.met(NodeId(2)).expect("it was met");
        assert_eq!(met.record, 2, "an older copy of its disk is known by that");
        assert_eq!(
            heartbeater.cluster_file.needed_level(),
            CURRENT_LEVEL,
            "older nodes are kept out here, too"
        );
        let longer = [&question[..], b"a field of tomorrow"].concat();
        assert_eq!(Heartbeat::decode(&longer), Some((theirs, condition)));
        let shorter = &question[..question.len() - 3];
        assert_eq!(
            Heartbeat::decode(shorter),
            Some((theirs, Condition::default())),
            "of a version that says less"
        );
        let refusal = flotilla_request::requests::refusal(multiraft::Refusal::NotLeader(None));
        for other in [&b""[..], &[CallKind::Heartbeat.tag()], &[2; 9], &refusal] {
            assert_eq!(heartbeater.answer(NodeId(2), other), None, "{other:?}");
        }
    }
}
