//! The workload of the transaction clients: the options that a seed determines, and the random operations.

use super::indexed::{self, FIELDS};
use super::operation::{ListStep, NUMBERS_EACH, Operation, account_key, balance, list_key, list_read};
use super::program::Program;
use super::queues::QueueOperation;
use crate::clock::{MS, Nanos};
use bytes::Bytes;
use flotilla_history::rng::Rng;
use flotilla_history::serializable::Access;
use flotilla_kv::query::fetch::Reservation;

/// The share of the changes of queues, in permille, that run as programs.
const PROGRAMS: u64 = 400;

/// The options of the transaction clients.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    /// The number of clients. Each runs one operation at a time.
    pub(super) clients: u64,
    /// The numbers of the keys that a list follows.
    pub(super) lists: Vec<u8>,
    /// The numbers of the keys that an account follows.
    pub(super) accounts: Vec<u8>,
    /// The numbers of the keys that a queue follows.
    queues: Vec<u8>,
    /// The share of operations, in permille, that use the queues.
    pub(crate) queueing: u64,
    /// The share of those operations, in permille, that use a collection with an index instead.
    pub(super) indexing: u64,
    /// The share of the other operations, in permille, that use the accounts.
    pub(super) banking: u64,
    /// The share of the operations on lists, in permille, that are plain requests for one key.
    pub(super) plain: u64,
    /// The share of writes, in permille, that are wrapped in `Command::Once` and retried.
    pub(super) marked: u64,
    /// The share of the applied `Lock` entries, in permille, after which the replica's node aborts the attempt.
    pub(super) suspicions: u64,
    /// The longest pause between two operations of a client.
    pub(super) think: Nanos,
    /// The timeout of a request.
    pub(super) timeout: Nanos,
    /// The share of programs, in permille, that compute for longer than a reservation lasts without a renewal.
    pub(super) slow_programs: u64,
    /// The share of the unmarked writes to lists, in permille, that their clients soon withdraw.
    pub(super) withdrawn: u64,
    /// The way in which links fail.
    pub(super) links: LinkFaults,
    /// The share of the transfers and the operations on lists, in permille, that are sent as the Redis gateway does.
    pub(super) gateway: u64,
    /// The share of a marker's copies, in permille, that are delayed, and of their responses that are lost.
    pub(super) disturbed: u64,
    /// The share of a marker's writes, in permille, for which its clock lags so far that their slots soon expire.
    pub(super) lagging: u64,
    /// Whether gateways delegate their atomic writes in one range to that range's leader.
    pub(super) delegates: bool,
}

/// The way in which links fail for the calls between routers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkFaults {
    /// A caller soon learns that its link is cut.
    Reported,
    /// A call on a cut link stays unanswered for as long as the real transport needs to report the link.
    Silent,
    /// Links are silent, and the only fault of the run is that one of them is cut.
    OneSilentCut,
}

/// The lists and accounts in a copy of some keys.
#[derive(Debug)]
pub(crate) struct CopyRead {
    /// A read of each list that the copy covers.
    pub(crate) lists: Vec<Access>,
    /// The balances of all accounts, or `None` if the copy does not cover all of them.
    pub(crate) balances: Option<Vec<i64>>,
}

impl Workload {
    /// Draws a workload whose lists and accounts follow some of `keys`, of which there must be at least two.
    pub(super) fn draw(rng: &mut Rng, keys: &[u8]) -> Workload {
        let lists = rng.pick(&[3, 5, 8]);
        let accounts = rng.pick(&[2, 3, 5]);
        Workload {
            clients: rng.pick(&[2, 3, 5]),
            lists: sample(rng, keys, lists),
            accounts: sample(rng, keys, accounts),
            banking: rng.pick(&[100, 400]),
            plain: rng.pick(&[100, 300, 500]),
            marked: rng.pick(&[100, 400, 800]),
            suspicions: rng.pick(&[0, 10, 50]),
            think: rng.pick(&[10, 40, 80]) * MS,
            timeout: rng.pick(&[200, 700, 1500]) * MS,
            queues: sample(rng, keys, 3),
            queueing: rng.pick(&[0, 300, 500]),
            slow_programs: rng.pick(&[0, 0, 50]),
            withdrawn: rng.pick(&[0, 100, 300]),
            links: rng.pick(&[LinkFaults::Reported, LinkFaults::Reported, LinkFaults::Silent]),
            gateway: rng.pick(&[100, 300, 600]),
            disturbed: rng.pick(&[0, 50, 200]),
            lagging: rng.pick(&[0, 50, 300]),
            indexing: rng.pick(&[0, 0, 0, 200]),
            delegates: rng.chance(500),
        }
    }

    /// Returns a workload on few of `keys` with short pauses, so that its operations often meet.
    pub(super) fn contended(keys: &[u8]) -> Workload {
        let spread: Vec<u8> = keys.iter().copied().step_by(2).collect();
        Workload {
            clients: 5,
            lists: spread.clone(),
            queues: spread[..3].to_vec(),
            queueing: 0,
            indexing: 0,
            accounts: spread,
            banking: 0,
            plain: 400,
            marked: 400,
            suspicions: 0,
            think: 10 * MS,
            timeout: 700 * MS,
            slow_programs: 0,
            withdrawn: 0,
            links: LinkFaults::Reported,
            gateway: 0,
            disturbed: 0,
            lagging: 0,
            delegates: false,
        }
    }

    /// Sends most writes through the markers, and makes many of them wait for a retry at any time.
    pub(super) fn stress_windows(&mut self) {
        self.clients = 8;
        self.think = 60 * MS;
        self.gateway = 900;
        self.disturbed = 300;
    }

    /// Makes most operations plain requests, and spreads them over many clients. Some clients then go on while
    /// others wait for a lock or for a held answer.
    pub(crate) fn avoid_waiting(&mut self) {
        self.banking = 0;
        self.plain = 900;
        self.marked = 0;
        self.clients = 16;
        self.think = 50 * MS;
    }

    /// Returns the keys of all lists.
    pub(crate) fn list_keys(&self) -> impl Iterator<Item = Bytes> {
        self.lists.iter().copied().map(list_key)
    }

    /// Reads the lists and accounts from a copy. `get` returns `None` for a key that the copy does not cover.
    pub(crate) fn read_copy<'c>(&self, get: impl Fn(&[u8]) -> Option<Option<&'c Bytes>>) -> CopyRead {
        let list = |key: &u8| Some(list_read(*key, get(&list_key(*key))?).expect("lists hold whole numbers"));
        let account = |key: &u8| Some(balance(get(&account_key(*key))?).expect("accounts hold numbers"));
        CopyRead {
            lists: self.lists.iter().filter_map(list).collect(),
            balances: self.accounts.iter().map(account).collect(),
        }
    }

    /// Draws the program that runs `operation`. It often also reads a list, so that it competes with transactions.
    fn program(&self, rng: &mut Rng, operation: &QueueOperation) -> Program {
        let mut declared = Vec::new();
        if rng.chance(700) {
            declared.extend(operation.keys());
        }
        if rng.chance(600) {
            declared.push(list_key(rng.pick(&self.lists)));
        }
        let holder = rng.chance(700).then(|| Reservation::new_holder(rng.next()));
        let computing = if rng.chance(self.slow_programs) {
            rng.between(1100 * MS, 1500 * MS)
        } else {
            rng.pick(&[0, 0, 10 * MS])
        };
        Program::new(
            operation.encode(),
            declared,
            holder,
            computing,
            (
                rng.pick(&[None, Some(10), Some(300), Some(300)]),
                rng.clone().next(),
            ),
        )
    }

    /// Draws an operation. `id` must be unique.
    pub(super) fn operation(&self, rng: &mut Rng, id: u64) -> Operation {
        if self.queueing > 0 && rng.chance(self.queueing) {
            let operation = if rng.chance(self.indexing) {
                indexed::draw(rng, &self.queues)
            } else {
                QueueOperation::draw(rng, &self.queues, id)
            };
            let is_program =
                !operation.is_upkeep() && !operation.key.ends_with(FIELDS) && rng.chance(PROGRAMS);
            let program = is_program.then(|| Box::new(self.program(rng, &operation)));
            return Operation::Queue(operation, program);
        }
        if rng.chance(self.banking) {
            let pair = sample(rng, &self.accounts, 2);
            let from = pair[0];
            let to = pair[1];
            let amount = id.cast_signed();
            return if rng.chance(500) {
                Operation::Transfer { from, to, amount }
            } else {
                Operation::Balances {
                    accounts: sample(rng, &self.accounts, usize::MAX),
                    is_dated: rng.chance(600),
                }
            };
        }
        let steps = if rng.chance(self.plain) {
            1
        } else {
            rng.between(2, 4)
        };
        let steps = (0..steps).map(|step| {
            let key = rng.pick(&self.lists);
            let number = id * NUMBERS_EACH + step;
            if rng.chance(600) {
                ListStep::Append { key, number }
            } else {
                ListStep::Read { key }
            }
        });
        Operation::Lists(steps.collect())
    }
}

/// Returns up to `count` different elements of `keys`, in random order.
fn sample(rng: &mut Rng, keys: &[u8], count: usize) -> Vec<u8> {
    let mut left = keys.to_vec();
    let picks = (0..count.min(keys.len())).map(|_| left.swap_remove(rng.index(left.len())));
    picks.collect()
}
