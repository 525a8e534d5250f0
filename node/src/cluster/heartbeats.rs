//! What linked nodes tell each other about once a second: the time, how far their logs are, and by which rules they apply
//! commands. Nothing waits for it, and each figure stands for itself: whoever reads one looks at its age.

use super::{ANSWER_TIMEOUT, live_peers};
use crate::apply::Expiries;
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::fitness::{Condition, Fitness};
use crate::kv::feature_level::CURRENT_LEVEL;
use crate::time::wall_clock;
use bytes::Bytes;
use multiraft::NodeId;
use multiraft::host::HostClock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store_redb::Store;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use transport_quic::{LinkState, Transport};

/// The first byte of a question and of its answer. A node that does not know it answers with nothing, or with a refusal that
/// begins otherwise.
const PULSE: u8 = 3;
/// From one round to the next.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a node that has not answered its first heartbeat is asked again.
const GREETING_RETRY: Duration = Duration::from_millis(50);
/// The timeout of a greeting while the node has no usable time. Even a slow answer reveals a clock that is far off.
const GREETING_TIMEOUT: Duration = Duration::from_secs(8);
/// How often it is written down how far the others' logs are.
const KEEP_INTERVAL: Duration = Duration::from_secs(5);

/// What a node says of itself, in question and answer alike. Fields are only ever appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    /// Its wall clock, in milliseconds since 1970.
    pub(crate) clock: u64,
    /// The number of the newest durable record of its log.
    pub(crate) record: u64,
    /// The newest rules it applies commands by.
    pub(crate) rules: u16,
    /// The rules that are in use: nodes with older ones are refused.
    pub(crate) needed: u16,
    /// The time that it gives to the ranges it leads, in the same unit: its wall clock, but for what that was set by.
    pub(crate) time: u64,
}

impl Heartbeat {
    /// How the sender does comes after the fields that all versions know.
    fn encode(&self, condition: Condition) -> Bytes {
        let said = postcard::to_extend(&(self, condition), vec![PULSE]);
        said.expect("plain data always has a byte form").into()
    }

    /// None: these are other bytes.
    fn decode(bytes: &[u8]) -> Option<(Heartbeat, Condition)> {
        let (&PULSE, said) = bytes.split_first()? else {
            return None;
        };
        let (heartbeat, appended) = postcard::take_from_bytes(said).ok()?;
        let condition = postcard::take_from_bytes(appended);
        let (condition, _later_fields) = condition.unwrap_or_default();
        Some((heartbeat, condition))
    }
}

/// An answer, and when it was given: between `asked` and `asked + took`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heard {
    pub(crate) heartbeat: Heartbeat,
    pub(crate) condition: Condition,
    pub(crate) asked: Instant,
    /// The way there and back.
    pub(crate) took: Duration,
}

/// The last answer of every node that ever gave one.
pub(crate) type Heartbeats = BTreeMap<NodeId, Heard>;

/// Asks and answers.
pub(crate) struct Heartbeater {
    pub(crate) heard: watch::Sender<Heartbeats>,
    pub(crate) cluster_file: Arc<ClusterFile>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) store: Weak<Store>,
    pub(crate) expiries: Arc<Expiries>,
    pub(crate) host_clock: HostClock,
    pub(crate) fitness: Arc<Fitness>,
}

impl Heartbeater {
    fn ours(&self) -> Bytes {
        let ours = Heartbeat {
            clock: wall_clock(),
            record: self.store.upgrade().map_or(0, |store| store.last_record()),
            rules: CURRENT_LEVEL,
            needed: self.cluster_file.needed_level(),
            time: self.expiries.time(self.host_clock),
        };
        ours.encode(self.fitness.condition())
    }

    /// The answer; None when this is another call.
    pub(crate) fn answer(&self, from: NodeId, call: &[u8]) -> Option<Bytes> {
        self.note(from, &Heartbeat::decode(call)?.0);
        Some(self.ours())
    }

    fn note(&self, from: NodeId, theirs: &Heartbeat) {
        self.cluster_file.hear_record(from, theirs.record);
        self.cluster_file.need_rules(theirs.needed);
    }

    /// Nodes that were let in before newer rules came into use call again, and are refused.
    fn part_from_outdated(&self, transport: &Transport) {
        let outdated = live_peers(transport)
            .into_iter()
            .filter(|&node| self.cluster_file.is_outdated(node));
        for node in outdated {
            tracing::warn!(
                node = node.0,
                "this node runs an older version, which does not know all commands in the logs any more"
            );
            transport.remove_peer(node);
            if let Some(address) = self.cluster_file.nodes().remove(&node) {
                transport.set_peer(node, address);
            }
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: &Arc<Self>) {
        let mut greetings = JoinSet::new();
        for node in self.cluster_file.nodes().into_keys() {
            greetings.spawn(self.clone().greet(node));
        }
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut kept = Instant::now();
        loop {
            interval.tick().await;
            if kept.elapsed() >= KEEP_INTERVAL {
                kept = Instant::now();
                let cluster_file = self.cluster_file.clone();
                // It cannot fail, and waits for a disk, which the other tasks here must not.
                let _ = tokio::task::spawn_blocking(move || cluster_file.keep_records()).await;
            }
            let Some(transport) = self.transport.upgrade() else {
                return;
            };
            let mut asked = JoinSet::new();
            for node in live_peers(&transport) {
                let answer = ask(&transport, node, self.ours(), ANSWER_TIMEOUT);
                asked.spawn(async move { Some((node, answer.await?)) });
            }
            self.part_from_outdated(&transport);
            drop(transport);
            while let Some(answered) = asked.join_next().await {
                if let Ok(Some((node, heard))) = answered {
                    self.record(node, heard);
                }
            }
        }
    }

    /// Asks `node` as soon as its link is up, because requests wait after a start until the clocks are compared.
    async fn greet(self: Arc<Self>, node: NodeId) {
        while self.expiries.wall.is_doubtful() {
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
                transport.map(|transport| ask(&transport, node, self.ours(), GREETING_TIMEOUT))
            else {
                return;
            };
            if let Some(heard) = answer.await {
                // The regular heartbeats would time out on a slower link, so greetings continue there.
                let is_prompt = heard.took < ANSWER_TIMEOUT;
                self.record(node, heard);
                if is_prompt {
                    return;
                }
            }
            tokio::time::sleep(GREETING_RETRY).await; // pace: the other node may still be starting
        }
    }

    fn record(&self, node: NodeId, heard: Heard) {
        let (Heartbeat { clock, rules, .. }, age) = (heard.heartbeat, heard.asked.elapsed());
        tracing::trace!(node = node.0, clock, rules, took = ?heard.took, ?age, "a heartbeat");
        self.note(node, &heard.heartbeat);
        self.heard.send_modify(|heartbeats| {
            heartbeats.insert(node, heard);
        });
    }
}

/// None: no answer, or none that is understood.
fn ask(
    transport: &Transport,
    node: NodeId,
    ours: Bytes,
    timeout: Duration,
) -> impl Future<Output = Option<Heard>> + use<> {
    let (waiter, answer) = oneshot::channel();
    let asked = Instant::now();
    transport.call(node, ours, move |answered| {
        // The time is taken here, on the network's thread: whoever waits may be woken late, or have stopped waiting.
        let _ = waiter.send(answered.map(|answer| (answer, asked.elapsed())));
    });
    async move {
        let (answer, took) = tokio::time::timeout(timeout, answer).await.ok()?.ok()?.ok()?;
        let (heartbeat, condition) = Heartbeat::decode(&answer)?;
        Some(Heard {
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
    fn a_pulse_is_answered_with_ones_own_and_nothing_else_is() {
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
        heartbeater.cluster_file.meet(NodeId(2), KnownPeer::of(7, 1));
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
        let refusal = crate::requests::refusal(multiraft::Refusal::NotLeader(None));
        for other in [&b""[..], &[PULSE], &[2; 9], &refusal] {
            assert_eq!(heartbeater.answer(NodeId(2), other), None, "{other:?}");
        }
    }
}
