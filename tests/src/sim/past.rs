//! The world's part that takes disks back in time: a copy of some node's disk is kept, and later the node starts on it, as
//! after a restored backup, until somebody puts the right disk back.
//!
//! Raft does not bear that a disk forgets. So nodes remember how many records they heard of each other's disks, and refuse who
//! opens a link and knows of fewer. Then it is as if the node were down: nothing may be lost, and every other property holds.
//! In a few runs nobody remembers, as in a cluster whose other nodes were away. Then writes may be lost, and one property is
//! left: no other node ends in a panic because this one forgot something, not even when it starts again.

use super::bugs::Bug;
use super::clock::{Nanos, SECOND};
use super::disk::{Ledger, Medium};
use super::faults::Fault;
use super::schedule::{Happening, Place};
use super::trouble::{Phase, at};
use super::world::World;
use multiraft::{Membership, NodeId};
use std::collections::{BTreeMap, BTreeSet};

const HONEST: &str = "only an older disk is refused";

/// How long the nodes go on after one of them misled the others, and all of them started again.
const AFTERMATH: Nanos = SECOND;

/// A disk and the books of what is on it.
#[derive(Debug)]
pub(super) struct Kept {
    pub(super) medium: Box<dyn Medium>,
    pub(super) ledgers: Vec<Ledger>,
}

/// Copies of disks, and what nodes know of each other's.
#[derive(Debug, Default)]
pub(super) struct Past {
    copy: Option<(NodeId, Kept)>,
    /// The right disks of nodes that run on old ones.
    right: BTreeMap<NodeId, Kept>,
    /// How many records of another node's disk a node has heard of at most. Outlives its process.
    heard: BTreeMap<(NodeId, NodeId), u64>,
    /// Nodes whose disks went back and that others took for what they had been.
    pub(super) misled_by: BTreeSet<NodeId>,
    /// Whose code runs.
    pub(super) acting: Option<NodeId>,
}

impl Past {
    /// True when a panic was the node's own affair: it had forgotten what it had promised.
    pub(super) fn is_excused(&self) -> bool {
        self.acting.is_some_and(|node| self.misled_by.contains(&node))
    }

    /// The node will not start on the copy of its disk: it is gone.
    pub(super) fn drop_copy(&mut self, node: NodeId) {
        self.copy.take_if(|(of, _)| *of == node);
    }
}

/// True when some replica on the disk would lead a group alone: whoever asks it gets an answer, whatever others refuse.
fn rules_alone(ledgers: &[Ledger]) -> bool {
    let is_sole = |membership: &Membership| membership.voters.len() == 1;
    ledgers.iter().any(|ledger| {
        let books = ledger.lock();
        let mut logs = books.durable.values();
        logs.any(|log| is_sole(log.membership()))
    })
}

impl World {
    /// Its disk is an old one, or nobody's state says anything any more.
    pub(super) fn is_strange(&self, node: NodeId) -> bool {
        !self.past.misled_by.is_empty() || self.past.right.contains_key(&node)
    }

    /// Keeps a copy of a disk, or has its node start on it.
    pub(super) fn turn_back(&mut self) {
        self.pulse();
        let Some((node, copy)) = self.past.copy.take() else {
            let node = self.plan.node();
            return self.copy_disk(node);
        };
        if !self.options.hazards.forgets && !self.is_known_better(node, &copy) {
            self.past.copy = Some((node, copy)); // somebody might take it for the right one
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
        self.schedule.push(until, Happening::PutBack { node });
    }

    /// Nodes tell each other now and then how they are, also those that share no group.
    fn pulse(&mut self) {
        let nodes: Vec<NodeId> = (1..=self.options.nodes).map(NodeId).collect();
        for host in &nodes {
            for guest in nodes.iter().filter(|guest| *guest != host) {
                let are_up = self.nodes[at(*host)].is_up() && self.nodes[at(*guest)].is_up();
                if are_up && !self.network.is_cut(*guest, *host) {
                    self.hear_of_records(*host, *guest);
                }
            }
        }
    }

    /// Copies the node's disk, or the next one's that may be copied.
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

    /// Every other node has heard of more than the copy knows, or will with its first start.
    fn is_known_better(&self, node: NodeId, copy: &Kept) -> bool {
        let records = records(&copy.ledgers);
        let mut others = self.living().into_iter().filter(|other| *other != node);
        others.all(|other| {
            let heard = self.past.heard.get(&(other, node));
            heard.is_some_and(|heard| *heard > records + 1)
        })
    }

    /// The node gets its right disk back.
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

    /// A process has started: links open between it and the others, which say how much their disks know.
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

    /// Whether a node takes another one for what it was.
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
        // However often it starts there: the starts that its disk knows are not those that the others heard of.
        let is_old = is_older || self.past.right.contains_key(&guest);
        let is_welcome = !is_old || !remembers;
        if is_welcome {
            self.hear_of_records(host, guest);
        }
        is_welcome
    }

    /// A node heard another one, which says how much its disk knows.
    pub(super) fn hear_of_records(&mut self, host: NodeId, guest: NodeId) {
        let records = records(&self.nodes[at(guest)].ledgers);
        let heard = self.past.heard.entry((host, guest)).or_default();
        *heard = records.max(*heard);
    }

    /// A turn on an old disk: nobody watches.
    pub(super) fn pass_over(&mut self, place: Place) {
        let node = self.node(place.node);
        let ledger = &node.ledgers[place.worker];
        let news = ledger.lock().take_news();
        ledger.lock().settle(&news);
        node.seats[place.worker].machine.lock().take_news();
        self.set_to_work(place);
    }

    /// Some node misled the others: all start again, and go on for a while.
    pub(super) fn begin_aftermath(&mut self) {
        self.network.heal();
        for node in (1..=self.options.nodes).map(NodeId) {
            self.refresh(node);
            if self.node(node).is_up() {
                self.crash_one(node);
            }
        }
        let until = self.now + AFTERMATH;
        self.phase = Phase::Aftermath { until };
        self.schedule.push(until, Happening::Judge);
    }
}

/// How many records a disk has taken: only more with time.
fn records(ledgers: &[Ledger]) -> u64 {
    ledgers.iter().map(|ledger| ledger.lock().records).sum()
}
