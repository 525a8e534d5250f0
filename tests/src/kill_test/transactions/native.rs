//! The native client of the lists. It reads several lists in one transaction, and then appends to some of them
//! in a second one, which requires that all still have the versions that it read.
//!
//! The client library retries a transaction whose response is lost. If a retry ran the transaction again, its
//! conditions would fail although the first copy took effect. The history would then show the append of a
//! rejected transaction.

use super::ledger::{Form, Ledger, list_key};
use super::sites::SITES;
use super::{lists, pause};
use crate::kill_test::native::connect;
use crate::kill_test::record::Record;
use flotilla_client::{ClientOptions, Condition, Error, Found, Pool, Transaction};
use flotilla_history::rng::Rng;
use flotilla_history::serializable::{Access, Fate};
use std::collections::BTreeSet;

/// Sends transactions over `connections` connections until the run stops.
pub(super) async fn run(
    record: &Record,
    ledger: &Ledger,
    options: ClientOptions,
    connections: usize,
    mut rng: Rng,
) {
    let Some(pool) = connect(record, options, connections).await else {
        return;
    };
    let client = ListClient { record, ledger, pool };
    while !record.is_stopped() {
        let generation = ledger.generation();
        let keys: BTreeSet<u64> = (0..3).map(|_| list_key(generation, rng.index(SITES))).collect();
        let keys = Vec::from_iter(keys);
        if let Some(found) = client.read(&keys).await {
            client.append(&keys, &found, &mut rng).await;
        }
        // pace: This pause limits the client's request rate.
        tokio::time::sleep(pause(record, &mut rng)).await;
    }
}

struct ListClient<'a> {
    record: &'a Record,
    ledger: &'a Ledger,
    pool: Pool,
}

impl ListClient<'_> {
    /// Reads the lists `keys` in one transaction, and records it if it succeeds.
    async fn read(&self, keys: &[u64]) -> Option<Vec<Option<Found>>> {
        let transaction = keys
            .iter()
            .fold(Transaction::new(), |so_far, &key| so_far.get(lists::name(key)));
        let began = self.record.now();
        let outcome = self.pool.transact(&transaction).await;
        let found = outcome.map_err(|error| self.fate_of(&error)).ok()?.reads;
        let accesses = reads(keys, &found);
        let entry = self.ledger.begin(began, &accesses);
        self.ledger.end(entry, self.record.now(), Ok(accesses));
        Some(found)
    }

    /// Appends to some of the lists `keys` if all are still as `found`, and records the transaction.
    async fn append(&self, keys: &[u64], found: &[Option<Found>], rng: &mut Rng) {
        let mut transaction = Transaction::new();
        let mut accesses = reads(keys, found);
        for (&key, found) in keys.iter().zip(found) {
            let unchanged = found
                .as_ref()
                .map_or(Condition::Absent, |found| Condition::Version(found.version));
            transaction = transaction.require(lists::name(key), unchanged);
            if rng.chance(700) {
                let number = self.ledger.unique();
                let longer = [value(found), lists::encode(number).as_bytes()].concat();
                transaction = transaction.put(lists::name(key), longer);
                accesses.push(Access::Append { key, number });
            }
        }
        let entry = self.ledger.begin(self.record.now(), &accesses);
        let outcome = match self.pool.transact(&transaction).await {
            Ok(outcome) if outcome.is_committed() => {
                self.ledger.count(Form::ListNative, &lists::sites_of(&accesses));
                Ok(accesses)
            }
            Ok(_) => Err(Fate::Rejected),
            Err(error) => Err(self.fate_of(&error)),
        };
        self.ledger.end(entry, self.record.now(), outcome);
    }

    /// Returns the fate that the client library promises for `error`, and records an unexpected error.
    fn fate_of(&self, error: &Error) -> Fate {
        match error {
            Error::Unknown => Fate::Unknown,
            Error::Refused(_)
            | Error::TimedOut
            | Error::CannotConnect(_)
            | Error::Disconnected
            | Error::Dropped => Fate::Rejected,
            _ => {
                self.record.odd(format!("native transaction: {error}"));
                Fate::Unknown
            }
        }
    }
}

fn value(found: &Option<Found>) -> &[u8] {
    found.as_ref().map_or(&[], |found| &found.value)
}

fn reads(keys: &[u64], found: &[Option<Found>]) -> Vec<Access> {
    let read = |(&key, found)| Access::Read {
        key,
        list: lists::decode(value(found)),
    };
    keys.iter().zip(found).map(read).collect()
}
