//! Runs transactions across ranges through the product's routers, beside the other clients and under all
//! faults.
//!
//! The clients append to lists and read them, transfer amounts between accounts, and change queues. Two kinds
//! of checks judge a run independently of each other. `check/transactions` follows the protocol in the logs of
//! all ranges, and `check/history.rs` sees only what the clients see.
//!
//! | module | purpose |
//! |---|---|
//! | `workload` | Draws the options of a run, and its operations. |
//! | `operation` | Encodes an operation as a request, and interprets its answer. |
//! | `clients` | Sends and retries the requests, and records the history. |
//! | `batches` | Sends operations as the Redis gateway does, some of them as batches for one range. |
//! | `marker` | Sends those writes through the product's `Marker`, and disturbs their copies. |
//! | `delegations` | Lets leaders run some of those writes as programs, as they run the scripts of other nodes. |
//! | `queues` | Draws and encodes the operations on collections. |
//! | `program` | Runs such an operation as a program, which fetches rows and installs its changes. |
//! | `renewals` | Renews and releases the reservations of a program. |
//! | `cleanups` | Follows a write of unknown outcome with a program that changes nothing. |
//! | `withdrawals` | Withdraws some writes while their routers work on them. |
//! | `cut_links` | Makes links fail silently, and checks that marked writes leave them. |
//! | `dated` | Reads all accounts without locks, as the Redis gateway runs MGET. |
//! | `suspicions` | Aborts running transactions, as a recovery does that wrongly suspects their coordinator. |
//! | `bugs` | Seeds bugs by rewriting the entries that a state machine applies, or its answers. |

mod batches;
pub(super) mod bugs;
mod cleanups;
mod clients;
mod cut_links;
mod dated;
pub(super) mod delegations;
pub(crate) mod indexed;
mod marker;
pub(super) mod operation;
mod program;
pub(super) mod queues;
mod renewals;
mod suspicions;
mod withdrawals;
mod workload;

pub(super) use clients::{ClientEvent, TransactionClients};
pub(super) use marker::NodeMarker;
pub(super) use workload::{CopyRead, Workload};

use super::bugs::Bug;
use super::clock::{MS, Nanos, SECOND};
use super::keys;
use super::options::{DiskKind, Options, Recurrence};
use super::world::World;
use bytes::Bytes;
use flotilla_history::rng::Rng;
use flotilla_history::serializable::{Fate, Transaction};
use operation::{account_key, balance, list_key, list_read};
use workload::LinkFaults;

/// The share of the runs with the product's state machine and several ranges, in permille, that have
/// transactions.
const SHARE: u64 = 600;

/// The number of ranges in a run that must have transactions, if its seed would give it only one.
const RANGES: u64 = 3;

/// Returns the recurrence of a fault, given its gap and its length in milliseconds.
fn every(gap: u64, length: u64) -> Option<Recurrence> {
    let gap = gap * MS;
    let length = length * MS;
    Some(Recurrence { gap, length })
}

impl Options {
    /// Reduces a run with a seeded bug of transactions to a small cluster and the faults that expose the bug,
    /// because any other fault only makes fewer transactions commit.
    pub(super) fn provoke_transactions(&mut self, seed: u64, bug: Bug) {
        *self = Options::calm(seed);
        self.nodes = 3;
        self.founders = 3;
        self.restless = 3;
        self.groups = RANGES;
        self.load.clients = 2;
        self.load.think = 40 * MS;
        self.load.pad = 0;
        self.load.keys = 3;
        self.disk.sizes.checkpoint_bytes = 64 << 10;
        self.disk.kind = DiskKind::NodeFile;
        self.safety = 300 * MS + self.election_max();
        let mut workload = Workload::contended(&keys::all(self).collect::<Vec<_>>());
        self.provoke_commits(bug, &mut workload);
        self.provoke_programs(bug, &mut workload);
        self.provoke_retries(bug, &mut workload);
        self.transactions = Some(workload);
    }

    /// Sets the faults and the load that expose `bug`, if it breaks the atomicity of a commit.
    fn provoke_commits(&mut self, bug: Bug, workload: &mut Workload) {
        match bug {
            Bug::AbortIgnoresRecord | Bug::RecordOmitsParticipants => {
                self.crashes = every(300, 100);
                self.safety = SECOND;
            }
            Bug::CommitIgnoresAbort => workload.suspicions = 100,
            Bug::SplitDropsIntents => {
                self.splits = every(60, 60);
                self.merges = every(100, 100);
                self.safety = 700 * MS;
            }
            Bug::GatewayIgnoresAges => {
                workload.banking = 1000;
                self.safety = SECOND;
            }
            _ => {}
        }
    }

    /// Sets the faults and the load that expose `bug`, if it concerns programs or collections.
    fn provoke_programs(&mut self, bug: Bug, workload: &mut Workload) {
        match bug {
            Bug::InstallIgnoresVersions
            | Bug::ReapDropsShadows
            | Bug::SweepTakesStagedRows
            | Bug::InstalledValueKeepsMark => workload.queueing = 900,
            Bug::DeleteOrphansMembers
            | Bug::RanksMissWrites
            | Bug::DueTimesAreLost
            | Bug::PieceIsNotRewritten => {
                workload.indexing = if bug == Bug::DeleteOrphansMembers { 0 } else { 900 };
                self.splits = every(100, 60);
                self.merges = every(100, 100);
                self.crashes = every(400, 100);
                workload.queueing = 900;
                self.safety = SECOND;
                if bug == Bug::DueTimesAreLost {
                    // The repair of a clock moves due times too.
                    self.hazards.wrong_clocks = true;
                    self.hazards.steps = None;
                }
            }
            Bug::StageRestartsAfterSweep | Bug::AdoptionIgnoresPromise | Bug::FlushKeepsRows => {
                workload.clients = 2;
                workload.think = 60 * MS;
                self.splits = every(200, 60);
                self.merges = every(100, 100);
                self.crashes = every(600, 200);
                // With frequent checkpoints and no kept log, a restarted node often needs a snapshot.
                self.disk.sizes.checkpoint_bytes = 4 << 10;
                self.raft.kept_bytes_max = 0;
                self.safety = 2500 * MS;
            }
            Bug::LocksPassReservations => {
                workload.queueing = 500;
                self.safety = SECOND;
            }
            Bug::RenewalsAreIgnored => {
                workload.queueing = 500;
                workload.slow_programs = 300;
                self.safety = 2 * SECOND;
            }
            Bug::ProgramSkipsSettling => {
                // Any other write of the node to the range settles an abandoned one, so writes must be rare.
                workload.clients = 1;
                workload.think = 200 * MS;
                self.load.timeout = 200 * MS;
                self.load.routed = 1000;
                self.load.reads = 100;
                self.load.bounded = 0;
                self.network.late = 100;
                self.safety = 2 * SECOND;
            }
            _ => {}
        }
    }

    /// Sets the faults and the load that expose `bug`, if it concerns retried or withdrawn writes.
    fn provoke_retries(&mut self, bug: Bug, workload: &mut Workload) {
        match bug {
            Bug::WritesStayOnCutLinks => {
                workload.links = LinkFaults::OneSilentCut;
                workload.marked = 1000;
                workload.think = 40 * MS;
                workload.plain = 900;
                workload.timeout = 2 * SECOND;
                self.safety = cut_links::CUT_AT + workload.timeout + 500 * MS;
            }
            Bug::WithdrawalsAreIgnored => {
                workload.withdrawn = 800;
                workload.marked = 0;
                self.transfers = every(60, 60);
                self.safety = SECOND;
            }
            Bug::RangeIgnoresSlot => workload.stress_windows(),
            Bug::SplitDropsWindows | Bug::MergeDropsWindows => {
                workload.stress_windows();
                self.splits = every(100, 60);
                self.merges = every(100, 100);
                self.safety = 2 * SECOND;
            }
            Bug::ReceiptIsNotStored => {
                workload.stress_windows();
                workload.delegates = true;
                workload.plain = 0;
                self.splits = every(200, 60);
                self.merges = every(200, 100);
                self.transfers = every(200, 60);
                self.safety = 2 * SECOND;
            }
            Bug::SweepKeepsFloor => {
                workload.stress_windows();
                // A slot expires only while it is unused, so writes must be rare.
                workload.clients = 4;
                workload.lagging = 900;
                self.safety = 4 * SECOND;
            }
            _ => {}
        }
    }

    /// Decides whether the run has transactions, unless `is_wanted` does, and draws their workload. They need
    /// the product's state machine.
    pub(super) fn draw_transactions(&mut self, seed: u64, is_wanted: Option<bool>) {
        let mut rng = Rng::new(seed).fork("transactions");
        let is_drawn = rng.chance(SHARE);
        let has_ranges = self.groups > 1 || self.splits.is_some();
        if is_wanted.unwrap_or(is_drawn && has_ranges) && self.has_meta() {
            if !has_ranges {
                self.groups = RANGES;
            }
            let keys: Vec<u8> = keys::all(self).collect();
            self.transactions = Some(Workload::draw(&mut rng, &keys));
            // With fewer other clients, the run takes about as long as one without transactions.
            self.load.clients = self.load.clients.min(4);
        }
    }
}

impl World {
    /// Reports that no transaction has committed that began after `since`, if the run has transactions.
    pub(super) fn uncommitted(&self, since: Nanos) -> Option<(Nanos, String)> {
        let is_missing = self.transactions.as_ref()?.served < since;
        is_missing.then(|| (since, "no transaction commits".to_owned()))
    }

    /// Completes the history with a read of all lists and accounts, and checks it.
    pub(super) fn end_transactions(&mut self) {
        let Some(workload) = self.options.transactions.clone() else {
            return;
        };
        self.abandon_operations();
        let stored = |key: Bytes| self.checkers.stored(&key);
        let lists = workload.lists.iter();
        let reads =
            lists.map(|key| list_read(*key, stored(list_key(*key))).expect("lists hold whole numbers"));
        let last = Transaction {
            began: self.now + 1,
            ended: self.now + 1,
            fate: Fate::Committed,
            accesses: reads.collect(),
        };
        let accounts = workload.accounts.iter();
        let balances = accounts.map(|key| balance(stored(account_key(*key))).expect("accounts hold numbers"));
        let balances: Vec<i64> = balances.collect();
        let id = self.clients.number();
        self.checkers.on_balances(id, &balances);
        self.checkers.on_transaction(id, last);
        self.checkers.check_history();
    }
}
