//! Rolls disks back. The world copies a node's disk and later restarts the node on the copy, as after
//! restoring a backup, until the right disk is put back.
//!
//! Raft does not tolerate a disk that loses durable state. So each node remembers how many records its peers
//! have reported, and rejects a peer that connects with fewer. The peer is then effectively down, so no write
//! may be lost and every other property holds.
//!
//! In a few runs the nodes do not remember, as in a cluster whose other nodes were down. Writes may then be
//! lost, and only one property remains: no other node panics because of the lost state, even after a restart.

use super::bugs::Bug;
use super::clock::{Nanos, SECOND};
use super::disk::{Ledger, Medium};
use super::faults::Fault;
use super::schedule::{Place, WorldEvent};
use super::trouble::{Phase, at};
use super::world::World;
use multiraft::{Membership, NodeId};
use std::collections::{BTreeMap, BTreeSet};

const HONEST: &str = "only an older disk is refused";

/// The time for which the run continues after a rolled-back node was accepted and all nodes were restarted.
const AFTERMATH: Nanos = SECOND;

/// A disk and the ledgers of its contents.
#[derive(Debug)]
pub(super) struct DiskCopy {
    pub(super) medium: Box<dyn Medium>,
    pub(super) ledgers: Vec<Ledger>,
}

/// Copies of disks, and what nodes know of each other's.
#[derive(Debug, Default)]
pub(super) struct DiskHistories {
    copy: Option<(NodeId, DiskCopy)>,
    /// The current disks of the nodes that run on old copies.
    right: BTreeMap<NodeId, DiskCopy>,
    /// The highest record count that each node has received from each peer. It survives restarts.
    heard: BTreeMap<(NodeId, NodeId), u64>,
    /// Nodes whose disks were rolled back, and which other nodes accepted anyway.
    pub(super) misled_by: BTreeSet<NodeId>,
    /// The node whose code is running.
    pub(super) acting: Option<NodeId>,
}

impl DiskHistories {
    /// Returns `true` if a panic is acceptable, because it occurred on a node whose own disk was rolled back.
    pub(super) fn is_excused(&self) -> bool {
        self.acting.is_some_and(|node| self.misled_by.contains(&node))
    }

    /// Drops the copy of the disk of `node`, so that the node never starts on it.
    pub(super) fn drop_copy(&mut self, node: NodeId) {
        self.copy.take_if(|(of, _)| *of == node);
    }
}

/// Returns `true` if a replica on the disk is its group's only voter. It would answer requests even if all
/// other nodes rejected it.
fn rules_alone(ledgers: &[Ledger]) -> bool {
    let is_sole = |membership: &Membership| membership.voters.len() == 1;
    ledgers.iter().any(|ledger| {
        let books = ledger.lock();
        let mut logs = books.durable.values();
        logs.any(|log| is_sole(log.membership()))
    })
}

impl World {
    /// Returns `true` if the node's state cannot be checked, because it runs on an old disk or a rolled-back
    /// node was accepted.
    pub(super) fn is_strange(&self, node: NodeId) -> bool {
        !self.past.misled_by.is_empty() || self.past.right.contains_key(&node)
    }

    /// Copies a disk or, if a copy exists, restarts its node on the copy.
    pub(super) fn turn_back(&mut self) {
        self.pulse();
        let Some((node, copy)) = self.past.copy.take() else {
            let node = self.plan.node();
            return self.copy_disk(node);
        };
        if !self.options.hazards.forgets && !self.is_known_better(node, &copy) {
            // Keep the copy for later, because some node could not detect the rollback yet.
            self.past.copy = Some((node, copy));
            return;
        }
        self.totals.disks_turned_back += 1;
        self.transcript.note(self.now, "turn back", &[node.0], || {
            format!("{node} gets an old disk")
        });
        if self.node(node).is_up() {
            self.crash_one(node);
        }
        let right = self.node(node).exchange(copy);
        self.past.right.insert(node, right);
        if self.options.hazards.forgets {
            self.past.misled_by.insert(node);
            self.checkers.is_over = true;
        }
        let until = self.now + self.plan.length(Fault::TurnBack);
        self.schedule.push(until, WorldEvent::PutBack { node });
    }

    /// Exchanges record counts between all connected nodes, including those that share no group, as periodic
    /// status messages do.
    fn pulse(&mut self) {
        let nodes: Vec<NodeId> = (1..=self.options.nodes).map(NodeId).collect();
        for host in &nodes {
            for guest in nodes.iter().filter(|guest| *guest != host) {
                let are_up = self.nodes[at(*host)].is_up() && self.nodes[at(*guest)].is_up();
                if are_up && !self.network.is_cut(*guest, *host) {
                    self.record_peer_position(*host, *guest);
                }
            }
        }
    }

    /// Copies the disk of `first`, or of the next node whose disk may be copied.
    fn copy_disk(&mut self, first: NodeId) {
        let order = (0..self.options.nodes).map(|step| (first.0 + step - 1) % self.options.nodes + 1);
        for node in order.map(NodeId) {
            let process = &self.nodes[at(node)];
            let is_away = self.past.right.contains_key(&node) || self.placing.gone.contains(&node);
            if !is_away && !rules_alone(&process.ledgers) && !self.is_sole_voter(node) {
                let copy = process.copy(&mut self.plan.rng().fork("copy"));
                self.past.copy = Some((node, copy));
                return;
            }
        }
    }

    /// Returns `true` if the node is the only voter of some group. Its disk may not show that yet: a sole founder whose first
    /// write is not durable would found the group again from the copy, and lead it alone.
    fn is_sole_voter(&self, node: NodeId) -> bool {
        self.members.groups().into_iter().any(|group| {
            let Membership { voters, nodes, .. } = &self.members.latest(group).1;
            voters.iter().all(|voter| nodes.get(voter) == Some(&node))
        })
    }

    /// Returns `true` if every other node would detect a rollback to `copy`, because it has seen a higher
    /// record count from `node` than the copy will have after its first start.
    fn is_known_better(&self, node: NodeId, copy: &DiskCopy) -> bool {
        let records = records(&copy.ledgers);
        let mut others = self.remaining_nodes().into_iter().filter(|other| *other != node);
        others.all(|other| {
            let heard = self.past.heard.get(&(other, node));
            heard.is_some_and(|heard| *heard > records + 1)
        })
    }

    /// Gives the node its current disk back.
    pub(super) fn put_back(&mut self, node: NodeId) {
        if !self.past.right.contains_key(&node) || !self.past.misled_by.is_empty() {
            return;
        }
        self.transcript.note(self.now, "put back", &[node.0], || {
            format!("{node} gets its disk back")
        });
        if self.node(node).is_up() {
            self.crash_one(node);
        }
        let right = self.past.right.remove(&node).expect("just looked");
        self.node(node).exchange(right);
    }

    pub(super) fn put_all_back(&mut self) {
        let nodes: Vec<NodeId> = self.past.right.keys().copied().collect();
        nodes.into_iter().for_each(|node| self.put_back(node));
    }

    /// Opens the links of a process that has just started. Both ends of each link report their record counts.
    pub(super) fn greet(&mut self, node: NodeId) {
        let others = self.nodes.iter().filter(|other| other.id != node);
        let others: Vec<NodeId> = others
            .filter(|other| other.is_up())
            .map(|other| other.id)
            .collect();
        for other in others {
            let is_welcome = [(node, other), (other, node)].map(|(host, guest)| self.admits(host, guest));
            self.network.admit(node, other, is_welcome == [true, true]);
        }
    }

    /// Returns `true` if `host` accepts a link from `guest`.
    fn admits(&mut self, host: NodeId, guest: NodeId) -> bool {
        let records = records(&self.nodes[at(guest)].ledgers);
        let heard = self.past.heard.get(&(host, guest)).copied().unwrap_or_default();
        let remembers = !self.options.hazards.forgets && self.bug != Some(Bug::GateTakesOldDisks);
        let is_older = records < heard;
        if is_older && !self.is_strange(guest) {
            self.checkers.fail(
                HONEST,
                format!("{guest} has {records} records, {host} heard of {heard}"),
            );
        }
        // An old disk stays old however often the node starts on it, because those starts are not the ones
        // that its peers saw.
        let is_old = is_older || self.past.right.contains_key(&guest);
        let is_welcome = !is_old || !remembers;
        if is_welcome {
            self.record_peer_position(host, guest);
        }
        is_welcome
    }

    /// Makes the node `host` remember the record count of its peer `guest`, by which it later detects a
    /// rolled-back disk.
    pub(super) fn record_peer_position(&mut self, host: NodeId, guest: NodeId) {
        let records = records(&self.nodes[at(guest)].ledgers);
        let heard = self.past.heard.entry((host, guest)).or_default();
        *heard = records.max(*heard);
    }

    /// Completes a turn without running the checkers, for a node whose disk was rolled back to an earlier copy.
    pub(super) fn pass_over(&mut self, place: Place) {
        let node = self.node(place.node);
        let ledger = &node.ledgers[place.worker];
        let news = ledger.lock().take_news();
        ledger.lock().settle(&news);
        node.seats[place.worker].machine.lock().take_news();
        self.set_to_work(place);
    }

    /// Restarts all nodes after a rolled-back node was accepted, and lets them run for a while.
    pub(super) fn begin_restart_phase(&mut self) {
        self.network.heal();
        for node in (1..=self.options.nodes).map(NodeId) {
            self.refresh(node);
            if self.node(node).is_up() {
                self.crash_one(node);
            }
        }
        let until = self.now + AFTERMATH;
        self.phase = Phase::Aftermath { until };
        self.schedule.push(until, WorldEvent::Judge);
    }
}

/// Returns the number of records that a disk has written. It only ever grows.
fn records(ledgers: &[Ledger]) -> u64 {
    ledgers.iter().map(|ledger| ledger.lock().records).sum()
}
