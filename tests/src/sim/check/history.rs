//! Checks the results that the transaction clients see. This checker knows nothing of logs and locks.
//!
//! The history of the lists must be strictly serializable, and every read of all accounts must find the sum
//! with which they began.

use super::{Verdict, Violation, require};
use crate::history::serializable::{self, Transaction};

const SERIALIZABLE: &str = "strict serializability";
const SUM: &str = "constant_sum";

/// The finished operations on lists.
#[derive(Debug, Default)]
pub(super) struct History {
    transactions: Vec<Transaction>,
}

impl History {
    pub(super) fn on_transaction(&mut self, transaction: Transaction) {
        if !transaction.accesses.is_empty() {
            self.transactions.push(transaction);
        }
    }

    pub(super) fn check(&self) -> Verdict {
        let summary = serializable::check(&self.transactions);
        summary.map(drop).map_err(|anomaly| Violation {
            invariant: SERIALIZABLE,
            text: anomaly.to_string(),
        })
    }
}

/// Checks the balances of all accounts, as the operation `id` has read them.
pub(super) fn on_balances(id: u64, balances: &[i64]) -> Verdict {
    require(balances.iter().sum::<i64>() == 0, SUM, || {
        format!("operation {id} read the balances {balances:?}, whose sum is not 0")
    })
}
