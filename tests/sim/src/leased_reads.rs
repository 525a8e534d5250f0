//! Runs leased reads in the middle of a worker's turn, as the threads of the gateways do.
//!
//! In a *probed* turn, the worker is interrupted before each call of its state machine, each frame that it sends and
//! each row that an entry writes. At every such step, the product's routers on all nodes try to read some keys
//! under their leases. A real read has no answer if its lease is withdrawn meanwhile, so it is one step here.
//!
//! The ordinary checkers judge the answers as those of clients that need no time. The lists of the transaction clients
//! are read while nothing else moves, so together they count as one transaction. Half an entry is then an anomaly.

use super::bugs::Bug;
use super::check::{Call, End, FinishedRequest, Kind};
use super::clock::{MS, SECOND};
use super::options::{Options, Recurrence};
use super::schedule::Place;
use super::world::World;
use super::{keys, product};
use bytes::Bytes;
use flotilla_history::serializable::{Fate, Transaction};
use flotilla_kv::Slice;
use flotilla_kv::record::Record;
use flotilla_range::apply::Machine;
use flotilla_range::seams::{self, Check};
use flotilla_router::service::{DirectReads, Service};
use multiraft::internal::LeasedReads;
use multiraft::{GroupId, Lease, NodeId, Turn};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The share of the turns, in permille, that are probed in an ordinary run with leases.
pub(super) const PROBED: u64 = 30;

thread_local! {
    /// The probe of the turn that is running.
    static PROBE: RefCell<Option<Probe>> = const { RefCell::new(None) };
}

/// The reads of one probed turn.
struct Probe {
    services: Vec<Arc<dyn Service>>,
    keys: Vec<Bytes>,
    /// The keys and answers of each step, unless they equal those of the step before.
    steps: Vec<Vec<(Bytes, Bytes)>>,
}

/// Prepares this thread for a run with `bug`.
pub(super) fn begin(bug: Option<Bug>) {
    let skipped = match bug {
        Some(Bug::LeasedReadIgnoresFreeze) => Some(Check::Freeze),
        Some(Bug::LeasedReadIgnoresLocks) => Some(Check::Locks),
        Some(Bug::LeasedReadIgnoresCut) => Some(Check::Hold),
        Some(Bug::LeasedReadIgnoresSequence) => Some(Check::Sequence),
        Some(Bug::ConfirmationIgnoresTerm) => Some(Check::Term),
        Some(Bug::FlushKeepsRows) => Some(Check::DroppedRows),
        Some(Bug::WritesStayOnCutLinks) => Some(Check::SilentPath),
        Some(Bug::LocksPassReservations) => Some(Check::Reservations),
        _ => None,
    };
    seams::set(skipped, interrupt);
    // The previous run may have panicked in a probed turn.
    PROBE.set(None);
}

/// Runs leased reads on all nodes if the current turn is probed.
pub(super) fn interrupt() {
    PROBE.with_borrow_mut(|probe| probe.iter_mut().for_each(Probe::read));
}

impl Probe {
    fn read(&mut self) {
        let answers = self.keys.iter().flat_map(|key| {
            let services = self.services.iter();
            services.filter_map(|service| {
                let mut reads = DirectReads::default();
                let answer = service.try_gets(&[Slice(key)], &mut reads)?.pop()?;
                reads.unconfirmed.is_empty().then(|| (key.clone(), answer))
            })
        });
        let answers = answers.collect();
        if self.steps.last() != Some(&answers) {
            self.steps.push(answers);
        }
    }
}

impl World {
    /// Runs one turn of a worker, and sometimes probes it. Call `check_probe` once the checkers have seen the turn.
    pub(super) fn probe_turn(&mut self, place: Place) -> Turn {
        let has_leases = self.options.raft.leases && self.options.has_meta();
        if has_leases && self.is_faulty() && self.probe_rng.chance(self.options.load.probed) {
            let key = self.probe_rng.pick(&Vec::from_iter(keys::all(&self.options)));
            let lists = self
                .options
                .transactions
                .iter()
                .flat_map(|workload| workload.list_keys());
            let nodes = self.nodes.iter().filter(|node| !self.is_strange(node.id));
            PROBE.set(Some(Probe {
                services: nodes
                    .filter_map(|node| Some(node.router.as_ref()?.service.clone()))
                    .collect(),
                keys: lists.chain([keys::name(key)]).collect(),
                steps: Vec::new(),
            }));
        }
        let now = self.now;
        self.node(place.node).turn(place.worker, now)
    }

    /// Passes the answers of the last turn's probe to the checkers, and delivers the renewals that it has caused.
    pub(super) fn check_probe(&mut self) {
        let Some(probe) = PROBE.take() else {
            return;
        };
        for answers in probe.steps {
            self.totals.probed_reads += answers.len() as u64;
            self.check_probed_lists(&answers);
            for (key, answer) in &answers {
                if let Some(key) = keys::number(key) {
                    self.check_probed_key(key, answer);
                }
            }
        }
        (1..=self.options.nodes).for_each(|node| self.route(NodeId(node)));
    }

    fn check_probed_key(&mut self, key: u8, answer: &Bytes) {
        let number = self.clients.number();
        let now = self.now;
        self.checkers.on_called(Call {
            number,
            group: self.checkers.group_of(key),
            key,
            kind: Kind::Read,
            age_max: None,
        });
        let end = End::Heard(product::decode_answer(answer));
        self.transcript.note(now, "probe", &[number], || {
            format!("leased read {number} of key {key}: {end:?}")
        });
        self.checkers.on_finished(&FinishedRequest { number, now, end });
    }

    fn check_probed_lists(&mut self, answers: &[(Bytes, Bytes)]) {
        let Some(workload) = &self.options.transactions else {
            return;
        };
        let value = |answer: &Bytes| Record::decode(answer.clone()).map(|record| record.value);
        let values = BTreeMap::from_iter(answers.iter().map(|(key, answer)| (&key[..], value(answer))));
        let read = Transaction {
            began: self.now,
            ended: self.now,
            fate: Fate::Committed,
            accesses: workload
                .read_copy(|key| values.get(key).map(Option::as_ref))
                .lists,
        };
        self.checkers.on_transaction(self.clients.number(), read);
    }
}

/// Passes the leases of a worker to its state machine, and seeds the bugs that concern their withdrawal.
pub(super) struct LeaseRelay {
    bug: Option<Bug>,
    /// The leases as a worker with the bug has them.
    leases: BTreeMap<GroupId, Option<Lease>>,
}

impl LeaseRelay {
    pub(super) fn new(bug: Option<Bug>) -> LeaseRelay {
        let leases = BTreeMap::new();
        LeaseRelay { bug, leases }
    }

    pub(super) fn set(&mut self, machine: &mut Machine, group: GroupId, lease: Option<Lease>) {
        if lease.is_some() || self.bug != Some(Bug::LeaseOutlastsTransfer) {
            self.leases.insert(group, lease.clone());
            machine.set_lease(group, lease);
        }
    }

    /// Suspends a lease that a bug has kept while entries are applied, so that only one bug shows half an entry.
    pub(super) fn set_applying(&self, machine: &mut Machine, group: GroupId, is_applying: bool) {
        if matches!(
            self.bug,
            Some(Bug::LeaseOutlastsTransfer | Bug::LeaseOutlastsSplit)
        ) {
            let lease = self.leases.get(&group).cloned().flatten();
            machine.set_lease(group, lease.filter(|_| !is_applying));
        }
    }
}

impl Options {
    /// Reduces a run with a seeded bug of leased reads to a small cluster, and to the faults that expose the bug.
    pub(super) fn provoke_leased_reads(&mut self, seed: u64, bug: Bug) {
        let every = |gap, length| {
            let gap = gap * MS;
            let length = length * MS;
            Some(Recurrence { gap, length })
        };
        self.provoke_transactions(seed, bug);
        match bug {
            Bug::LeaseOutlastsTransfer => self.transfers = every(60, 60),
            // A leader whose disk hangs commits entries with its followers, and applies them long after they have.
            Bug::LeaseOutlastsSplit => {
                self.splits = every(200, 200);
                self.hazards.hangs = every(500, 800);
            }
            Bug::LeasedReadIgnoresFreeze => {
                self.splits = every(100, 100);
                self.merges = every(100, 100);
                self.transfers = every(100, 100);
                self.hazards.hangs = every(100, 100);
            }
            Bug::LeasedReadIgnoresCut => self.provoke_feeds(seed, Bug::CutHoldsNoAnswers),
            Bug::LeasedReadSeesHalfAnEntry | Bug::LeasedReadIgnoresSequence => {
                self.load.keys *= self.groups;
                self.groups = 1;
            }
            _ => {}
        }
        if self.transfers.or(self.splits).is_some() {
            self.transactions = None;
            self.safety = 2 * SECOND;
            self.load.clients = 8;
            self.load.think = 20 * MS;
            self.load.timeout = 100 * MS;
        }
        self.raft.leases = true;
        self.load.probed = 300;
    }
}
