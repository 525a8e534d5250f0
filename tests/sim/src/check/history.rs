//! Checks the results that the transaction clients see. This checker knows nothing of logs and locks.
//!
//! The history of the lists must be strictly serializable, and every read of all accounts must find the sum
//! with which they began.

use super::spans::BACKUP_WHOLE;
use super::{Verdict, Violation, require};
use flotilla_history::serializable::{self, Transaction};

const SERIALIZABLE: &str = "strict serializability";
const SUM: &str = "constant_sum";

/// The finished operations on lists.
#[derive(Debug, Default)]
pub(super) struct History {
    transactions: Vec<Transaction>,
    /// The backups, each as a read of the lists that it covers.
    backups: Vec<Transaction>,
}

impl History {
    pub(super) fn on_transaction(&mut self, transaction: Transaction) {
        if !transaction.accesses.is_empty() {
            self.transactions.push(transaction);
        }
    }

    pub(super) fn on_backup(&mut self, backup: Transaction) {
        if !backup.accesses.is_empty() {
            self.backups.push(backup);
        }
    }

    pub(super) fn check(&self) -> Verdict {
        check(&self.transactions, SERIALIZABLE)
    }

    /// Checks that each backup has a place in the order of the transactions.
    pub(super) fn check_backups(&self) -> Verdict {
        if self.backups.is_empty() {
            Ok(())
        } else {
            check(&[&self.transactions[..], &self.backups].concat(), BACKUP_WHOLE)
        }
    }
}

fn check(transactions: &[Transaction], invariant: &'static str) -> Verdict {
    serializable::check(transactions)
        .map(drop)
        .map_err(|anomaly| Violation {
            invariant,
            text: anomaly.to_string(),
        })
}

/// Checks the balances of all accounts, as the operation `id` has read them.
pub(super) fn on_balances(id: u64, balances: &[i64]) -> Verdict {
    require(balances.iter().sum::<i64>() == 0, SUM, || {
        format!("operation {id} read the balances {balances:?}, whose sum is not 0")
    })
}
