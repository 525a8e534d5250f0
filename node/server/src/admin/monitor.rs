//! Keeps a recent verdict on the cluster's health for `/readyz`, the metrics and the page, which must answer without delay.

mod replay;

use super::Overview;
use flotilla_gateway::ClientReadiness;
use flotilla_meta::NodeState;
use flotilla_placement::health::readiness::{Readiness, Stage};
use flotilla_placement::health::settling::{self, Circumstances};
use flotilla_placement::health::{Facts, NodeReport, Service, Verdict, judge};
use flotilla_placement::pace::health_pause;
use flotilla_router::peers::PeerTable;
use flotilla_telemetry::checks::{Check, Kind};
use multiraft::GroupId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OnceCell, watch};

/// The interval between two health reports while the node is ready, the cluster is healthy and no request
/// needs a newer verdict.
const INTERVAL: Duration = Duration::from_secs(5);
/// The age up to which a verdict or a report counts as recent.
const RECENT: Duration = Duration::from_secs(1);
/// The shortest pause between two health reports while this node is not ready. The pause grows with the
/// uptime, up to `RECENT`.
const STARTING_PAUSE: Duration = Duration::from_millis(50);
/// The time that each range adds to the pause between health reports while the node is not ready.
const PAUSE_PER_RANGE: Duration = Duration::from_micros(500);
/// Health reports are postponed while more than this many groups have no leader.
const MANY_ELECTIONS: usize = 200;
/// The time for which the page or an admin request waits for a recent verdict before it uses the previous
/// one.
const WAIT: Duration = Duration::from_millis(400);
/// How long after its start a node stays in [`Stage::Connecting`], in which other nodes may still be
/// starting.
const CONNECTING: Duration = Duration::from_secs(10);

/// The reason why a node that fails another readiness check has not settled.
const NOT_READY: &str = "this node is not ready yet";

/// The latest verdict and the latest report of this node.
pub(crate) struct Monitor {
    latest: watch::Sender<LatestHealth>,
    report: Mutex<Option<Arc<SharedReport>>>,
    wanted: Notify,
    /// The readiness of this node for Redis clients, which `client_readiness.rs` maintains.
    pub(crate) client_readiness: watch::Sender<ClientReadiness>,
    pub(crate) peers: Arc<PeerTable>,
}

/// A report that is finished or still being made.
struct SharedReport {
    begun: Instant,
    result: OnceCell<Arc<NodeReport>>,
}

struct LatestHealth {
    /// The start and the end of the collection. `None` before the first one.
    collected: Option<(Instant, Instant)>,
    verdict: Arc<Verdict>,
    readiness: Readiness,
    /// Whether a health report has passed all readiness checks apart from `replay`.
    has_stored_log: bool,
    /// The result of checking that the node has applied its log since its start, which `replay.rs` maintains.
    replay: Result<(), String>,
    has_been_ready: bool,
    /// The result of the check `settled`. Once it has passed, it is not evaluated again.
    settled: Result<(), String>,
}

impl LatestHealth {
    /// Returns the shortest pause before the next health report. A node that is not ready may collect them
    /// more often, so that it becomes ready soon.
    fn least_pause(&self) -> Duration {
        if self.readiness.is_ready() {
            health_pause(&self.verdict)
        } else {
            Duration::ZERO
        }
    }

    /// Returns `true` if the verdict is about a second old at most, or as old as the [`health_pause`] of a
    /// large cluster.
    fn is_recent(&self) -> bool {
        let max_age = RECENT.max(self.least_pause());
        self.collected.is_some_and(|(_, ended)| ended.elapsed() < max_age)
    }
}

impl Monitor {
    /// Creates the monitor of a node that has just started. `is_restart` is set if it has restored replicas.
    pub(crate) fn new(is_restart: bool, peers: Arc<PeerTable>) -> Monitor {
        let verdict = judge(Facts::default());
        let replay = if is_restart {
            Err(replay::NOT_APPLIED.to_owned())
        } else {
            Ok(())
        };
        Monitor {
            latest: watch::Sender::new(LatestHealth {
                collected: None,
                readiness: Readiness::of(&verdict, Stage::Connecting),
                verdict: Arc::new(verdict),
                has_stored_log: false,
                replay,
                has_been_ready: false,
                settled: Err(NOT_READY.to_owned()),
            }),
            report: Mutex::default(),
            wanted: Notify::new(),
            client_readiness: watch::Sender::new(ClientReadiness::Reserve),
            peers,
        }
    }

    /// Returns `true` until a restarted node has applied its log and the entries that it missed.
    pub(super) fn is_restarting(&self) -> bool {
        self.latest.borrow().replay.is_err()
    }

    fn set_replay(&self, result: Result<(), String>) {
        self.latest.send_modify(|latest| latest.replay = result);
    }

    /// Returns the latest verdict.
    pub(super) fn verdict(&self) -> Arc<Verdict> {
        self.latest.borrow().verdict.clone()
    }

    /// Returns the results of the readiness checks in the latest verdict.
    pub(super) fn readiness(&self) -> Readiness {
        self.latest.borrow().readiness.clone()
    }

    /// Returns a report that was begun at most `max_age` ago, and runs `make` if there is none. Callers share an unfinished report too,
    /// because a report takes a second while a replica lags, and all nodes then ask for one every second.
    pub(super) async fn report(
        &self,
        max_age: Duration,
        make: impl Future<Output = NodeReport>,
    ) -> Arc<NodeReport> {
        let shared = {
            let mut latest = self.report.lock();
            latest.take_if(|shared| shared.begun.elapsed() >= max_age);
            let begin = || {
                Arc::new(SharedReport {
                    begun: Instant::now(),
                    result: OnceCell::new(),
                })
            };
            latest.get_or_insert_with(begin).clone()
        };
        shared
            .result
            .get_or_init(|| async { Arc::new(make.await) })
            .await
            .clone()
    }

    /// Returns `true` if a health report that began after `begun` has already been published.
    pub(super) fn is_superseded(&self, begun: Instant) -> bool {
        self.latest
            .borrow()
            .collected
            .is_some_and(|(other, _)| other >= begun)
    }

    /// Stores the verdict of a health report whose collection began at `begun`, unless a later one has
    /// finished first. The placement rules keep replicas off the nodes in `excluded`.
    pub(super) fn publish(
        &self,
        begun: Instant,
        verdict: &Arc<Verdict>,
        uptime: Duration,
        excluded: BTreeSet<u64>,
    ) {
        let stage = if self.latest.borrow().has_been_ready {
            Stage::Running
        } else if uptime < CONNECTING {
            Stage::Connecting
        } else {
            Stage::Starting
        };
        let mut readiness = Readiness::of(verdict, stage);
        let circumstances = Circumstances {
            is_connecting: uptime < CONNECTING,
            excluded,
        };
        self.latest.send_modify(|latest| {
            if latest.collected.is_none_or(|(other, _)| other < begun) {
                latest.has_stored_log |= readiness.is_ready();
                if readiness.caught_up.is_ok() {
                    readiness.caught_up.clone_from(&latest.replay);
                }
                latest.has_been_ready |= readiness.is_ready();
                if latest.settled.is_err() {
                    latest.settled = if readiness.is_ready() {
                        settling::check(verdict, &circumstances)
                    } else {
                        Err(NOT_READY.to_owned())
                    };
                }
                latest.collected = Some((begun, Instant::now()));
                latest.verdict = verdict.clone();
                latest.readiness = readiness;
            }
        });
    }

    /// Requests a health report, without waiting for it.
    pub(super) fn want_health_report(&self) {
        self.wanted.notify_one();
    }

    /// Requests a health report unless the verdict is recent. Probes and scrapes call this and then use the
    /// verdict as it is, because a health report may have to wait for a node that has just failed.
    pub(crate) fn refresh(&self) {
        if !self.latest.borrow().is_recent() {
            self.want_health_report();
        }
    }

    /// Returns a recent verdict. If a health report takes long because a node hangs, it returns the previous
    /// one.
    pub(crate) async fn recent(&self) -> Arc<Verdict> {
        self.refresh();
        let mut latest = self.latest.subscribe();
        let _ = tokio::time::timeout(WAIT, latest.wait_for(LatestHealth::is_recent)).await;
        self.verdict()
    }

    /// Returns `true` if this node is drained according to the latest verdict.
    pub(crate) fn is_drained(&self) -> bool {
        let verdict = self.verdict();
        let own = verdict.facts.nodes.get(&verdict.facts.observer);
        own.is_some_and(|node| node.state == NodeState::Draining)
    }

    /// Returns the checks of `/readyz` that follow from the verdict.
    pub(crate) fn checks(self: &Arc<Self>) -> [Check; 4] {
        let monitor = self.clone();
        let settled = Check {
            kind: Kind::Settled,
            name: "settled",
            ask: Box::new(move || monitor.latest.borrow().settled.clone()),
        };
        let check = |name, result: fn(&Readiness) -> &Result<(), String>| {
            let monitor = self.clone();
            Check {
                kind: Kind::Ready,
                name,
                ask: Box::new(move || result(&monitor.latest.borrow().readiness).clone()),
            }
        };
        [
            check("member", |readiness| &readiness.member),
            check("leaders", |readiness| &readiness.leaders),
            check("caught_up", |readiness| &readiness.caught_up),
            settled,
        ]
    }
}

impl Overview {
    /// Keeps the verdict and the readiness of this node up to date. Runs until it is dropped.
    pub(crate) async fn monitor_health(self: Arc<Self>) {
        tokio::join!(self.keep_collecting(), self.await_replay());
    }

    /// Collects a health report periodically, and when a recent verdict is wanted. Never returns.
    async fn keep_collecting(self: &Arc<Self>) {
        let is_ready = || self.monitor.latest.borrow().readiness.is_ready();
        loop {
            let verdict = if is_ready() {
                self.collect_health(RECENT, true).await
            } else {
                // Problems are expected during startup, so do not wait to confirm them or to reach the meta
                // group.
                self.collect_health(STARTING_PAUSE, false).await
            };
            self.forget_lost_leaders(&verdict);
            let pause = if !is_ready() {
                // Pause longer if there are many ranges, because frequent health reports would take CPU time
                // from the first elections of those ranges.
                let ranges = u32::try_from(self.view.routes().descriptors().count()).unwrap_or(u32::MAX);
                (self.started.elapsed() / 10 + PAUSE_PER_RANGE * ranges).clamp(STARTING_PAUSE, RECENT)
            } else if verdict.is_healthy() {
                INTERVAL
            } else {
                RECENT
            };
            let least = self.monitor.latest.borrow().least_pause();
            let wanted = tokio::time::timeout(pause, self.monitor.wanted.notified());
            // pace: A health report of a large cluster takes so much CPU time that the collections must keep
            // a distance.
            let _ = tokio::join!(wanted, tokio::time::sleep(least));
            self.yield_to_elections().await;
        }
    }

    /// Waits, for `INTERVAL` at most, while hundreds of this node's groups have no leader. On a machine that
    /// is short of CPU, health reports would delay their elections.
    async fn yield_to_elections(&self) {
        let begun = Instant::now();
        let leaderless = || {
            let (known, groups) = self.view.known_leaders();
            groups - known
        };
        while begun.elapsed() < INTERVAL && leaderless() > MANY_ELECTIONS {
            // pace: The number of leaderless groups is polled, so wait before counting them again.
            tokio::time::sleep(RECENT / 2).await;
        }
    }

    /// Removes the leader from the route table for each remote range that has lost its majority, because such
    /// a leader notifies no other node. `ranges/upkeep.rs` then looks for the new leader.
    fn forget_lost_leaders(&self, verdict: &Verdict) {
        let routes = self.view.routes();
        let lost = verdict
            .ranges
            .iter()
            .filter(|range| range.service == Service::NoMajority);
        let elsewhere = lost.filter(|range| !range.states.contains_key(&self.node.0));
        for id in elsewhere.flat_map(|range| &range.ids) {
            routes.learn_leader(GroupId(*id), None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_placement::testing::Cluster;

    #[test]
    fn a_restarted_node_is_ready_only_after_it_has_applied_the_log_that_it_has_stored() {
        let verdict = Arc::new(Cluster::new(3, &[&[1, 2, 3]]).verdict());
        let start = Instant::now();
        let publish = |monitor: &Monitor, number: u32| {
            monitor.publish(start + number * RECENT, &verdict, Duration::ZERO, BTreeSet::new());
            monitor.readiness().caught_up
        };
        assert_eq!(publish(&Monitor::new(false, Arc::default()), 1), Ok(()));

        let restarted = Monitor::new(true, Arc::default());
        assert_eq!(publish(&restarted, 1), Err(replay::NOT_APPLIED.to_owned()));
        assert!(restarted.is_restarting() && restarted.latest.borrow().has_stored_log);
        assert!(restarted.latest.borrow().settled.is_err());
        restarted.set_replay(Ok(()));
        assert_eq!(publish(&restarted, 2), Ok(()));
        assert!(!restarted.is_restarting());
    }

    #[tokio::test]
    async fn an_unfinished_report_is_shared_unless_a_fresh_one_is_wanted() {
        let monitor = Monitor::new(false, Arc::default());
        let make = |number: u64| async move {
            tokio::task::yield_now().await;
            NodeReport {
                links: [number].into(),
                ..NodeReport::default()
            }
        };
        let (first, second, fresh) = tokio::join!(
            biased;
            monitor.report(Duration::MAX, make(1)),
            monitor.report(Duration::MAX, make(2)),
            monitor.report(Duration::ZERO, make(3))
        );
        let numbers = [first, second, fresh].map(|report| report.links.first().copied());
        assert_eq!(numbers, [Some(1), Some(1), Some(3)]);
    }
}
