//! Chooses the node that Sentinel clients should use for a service name, and announces changes.
//!
//! Every node serves every key, so any ready node is a correct answer. But clients drop their connections
//! when the answer changes, so all nodes must agree on it. Each node therefore hashes the name over the ready
//! nodes (`roster.rs`).
//!
//! The nodes poll each other for their standing and their addresses, through a relay if a link is cut. That
//! begins with the first Sentinel command on any node, so a cluster without such clients sends nothing.

mod roster;
pub(crate) mod wire;

pub(crate) use roster::Roster;

use crate::bus::Bus;
use crate::standing::Standing;
use bytes::Bytes;
use flotilla_service::{Service, ask_peer};
use multiraft::NodeId;
use roster::SILENT_ROUNDS;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use wire::{Address, Report};

/// The channel on which a change of a service's node is announced.
pub(crate) const SWITCH_CHANNEL: &str = "+switch-master";

/// The channel on which the loss of a service's node is announced. node-redis listens only to this one.
const DOWN_CHANNEL: &str = "+sdown";

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The maximum length of a service name in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 128;

/// The number of service names whose changes are announced. Further names are still answered.
const NAMES_MAX: usize = 256;

/// The settings with which a node answers as a Sentinel.
#[derive(Clone, Debug, Default)]
pub struct SentinelOptions {
    /// The `host:port` at which clients reach this node without TLS and with TLS, as far as it has such
    /// ports.
    pub addresses: [Option<String>; 2],
    /// The names that SENTINEL MASTERS lists.
    pub services: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Unused,
    /// The first polls are in flight.
    Starting,
    Informed,
}

/// One node's knowledge of the other gateways.
pub(crate) struct Sentinel {
    service: Arc<dyn Service>,
    addresses: [Option<Address>; 2],
    standing: watch::Receiver<Standing>,
    /// The stage of the polls, which is sent again after each round.
    stage: watch::Sender<Stage>,
    is_stopped: AtomicBool,
    roster: Mutex<Roster>,
    /// The names that are configured, or that a client has asked any node for.
    names: Mutex<BTreeSet<String>>,
}

impl Sentinel {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        options: &SentinelOptions,
        standing: watch::Receiver<Standing>,
    ) -> Sentinel {
        Sentinel {
            addresses: options
                .addresses
                .each_ref()
                .map(|text| Address::parse(text.as_ref()?)),
            standing,
            stage: watch::Sender::new(Stage::Unused),
            is_stopped: AtomicBool::new(false),
            roster: Mutex::new(Roster::new(service.node())),
            names: Mutex::new(options.services.iter().cloned().collect()),
            service,
        }
    }

    pub(crate) fn roster(&self) -> MutexGuard<'_, Roster> {
        self.roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes all nodes announce the changes of the service `name`.
    pub(crate) fn remember(&self, name: String) {
        let mut names = self.names();
        if names.len() < NAMES_MAX {
            names.insert(name);
        }
    }

    fn advance(&self, to: Stage) {
        self.stage.send_if_modified(|stage| {
            let advances = *stage < to;
            if advances {
                *stage = to;
            }
            advances
        });
    }

    /// Starts the polls unless they are running.
    pub(crate) fn start(&self) {
        self.advance(Stage::Starting);
    }

    /// Reports from now on that this node accepts no connections.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Starts the polls, and waits until the roster can be used.
    pub(crate) async fn informed(&self) {
        self.start();
        drop(
            self.stage
                .subscribe()
                .wait_for(|stage| *stage == Stage::Informed)
                .await,
        );
    }

    /// Waits until the node for the service `name` responds to a new poll, or until another node is chosen.
    ///
    /// Clients can stay connected to an earlier choice, so they may not notice that the chosen node has
    /// stopped. A worker of RQ would then keep taking jobs, and fail each one, because it opens a connection
    /// for it.
    pub(crate) async fn confirm(&self, name: &str, is_tls: bool) {
        let mut rounds = self.stage.subscribe();
        let chosen = || {
            self.roster()
                .candidates
                .choose(name, is_tls)
                .map(|(node, _)| node)
        };
        let Some(node) = chosen() else { return };
        let is_unchanged = async {
            let report = if node == self.service.node() {
                Some(self.report())
            } else {
                self.poll(node).await
            };
            report.is_some_and(|report| self.roster().candidates.has(node, &report.standing))
        };
        let is_replaced = async {
            for _ in 0..=SILENT_ROUNDS + 1 {
                if chosen() != Some(node) || matches!(*self.standing.borrow(), Standing::CutOff(_)) {
                    break;
                }
                drop(rounds.changed().await);
            }
        };
        tokio::select! {
            true = is_unchanged => {}
            () = is_replaced => {}
        }
    }

    async fn poll(&self, peer: NodeId) -> Option<Report> {
        Report::decode(&ask_peer(&*self.service, peer, Bytes::from_static(wire::POLL)).await?)
    }

    fn report(&self) -> Report {
        let standing = if self.is_stopped.load(Ordering::Relaxed) {
            Standing::CutOff("the node is stopping".to_owned())
        } else {
            self.standing.borrow().clone()
        };
        Report {
            standing,
            addresses: self.addresses.clone(),
            names: self.names().iter().cloned().collect(),
        }
    }

    /// Returns the response to another node's poll.
    pub(crate) fn respond(&self) -> Bytes {
        self.start();
        self.report().encode()
    }

    /// Polls the other nodes, and announces changes to this node's subscribers. `uses_tls` returns `true` for
    /// the IDs of the connections with TLS. The function never returns.
    pub(crate) async fn maintain(self: &Arc<Self>, bus: &Bus, uses_tls: impl Fn(u64) -> bool) {
        drop(
            self.stage
                .subscribe()
                .wait_for(|stage| *stage != Stage::Unused)
                .await,
        );
        loop {
            let peers = self.service.peers();
            self.roster().begin_round(&peers);
            self.on_report(self.service.node(), self.report());
            for peer in peers {
                let this = self.clone();
                tokio::spawn(async move {
                    if let Some(report) = this.poll(peer).await {
                        this.on_report(peer, report);
                    }
                });
            }
            // pace: The roster measures silence in rounds, so that a pause of this process is not mistaken
            // for it.
            tokio::time::sleep(POLL_INTERVAL).await;
            for (is_tls, channel, text) in self.end_round() {
                bus.registry()
                    .announce(channel, text.into(), &|id| uses_tls(id) == is_tls);
            }
        }
    }

    fn on_report(&self, node: NodeId, mut report: Report) {
        report.names.drain(..).for_each(|name| self.remember(name));
        let mut roster = self.roster();
        roster.note(node, report);
        if roster.is_complete() && *self.stage.borrow() == Stage::Starting {
            roster.end_round();
            self.advance(Stage::Informed);
        }
    }

    /// Updates the choice of nodes. Returns the announcements, each with whether it is meant for connections
    /// with TLS.
    fn end_round(&self) -> Vec<(bool, &'static str, String)> {
        let mut roster = self.roster();
        let mut announcements = Vec::new();
        let before = roster.end_round();
        self.stage.send_replace(Stage::Informed);
        let Some(before) = before else {
            return announcements;
        };
        for name in self.names().iter() {
            for is_tls in [false, true] {
                let [old, new] =
                    [&before, &roster.candidates].map(|candidates| candidates.choose(name, is_tls));
                if let Some(((_, old), (_, new))) = old.zip(new).filter(|(old, new)| old != new) {
                    announcements.push((is_tls, DOWN_CHANNEL, format!("master {name} {old}")));
                    announcements.push((is_tls, SWITCH_CHANNEL, format!("{name} {old} {new}")));
                }
            }
        }
        announcements
    }
}
