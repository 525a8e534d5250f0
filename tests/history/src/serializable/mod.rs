//! Checks that a history of transactions is strictly serializable: one order of all transactions must explain
//! every read, and a transaction must come after each one that was acknowledged before it began.
//!
//! The method is that of Elle (Kingsbury and Alvaro 2020). Each key holds a list, which is empty at first. A
//! transaction appends unique numbers to lists and reads whole lists. A read therefore reveals the order of
//! all earlier writes to its key, and no search is needed. The reads give the dependencies between
//! transactions (Adya 1999), and a valid order exists if these have no cycle. The check takes O(n log n) time
//! in the size of the history.
//!
//! | module | purpose |
//! |---|---|
//! | `lists` | Derives the order of each key's writes, and finds the anomalies that involve one key. |
//! | `graph` | Builds the graph of dependencies, and finds a short cycle in it. |
//! | `anomaly` | Describes a violation. |
//!
//! A transaction whose fate is unknown counts as committed if a read shows one of its appends, and is left
//! out otherwise. A history should end with a read of every key, because only a read reveals a lost append.

mod anomaly;
mod graph;
mod lists;
#[cfg(test)]
mod tests;

pub use anomaly::{Anomaly, Dependency, Violation};

use graph::Graph;

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Adds a number to the end of a list.
    Append {
        /// The key of the list.
        key: u64,
        /// A number that no other append to this key uses, not even one of a rejected transaction.
        number: u64,
    },
    /// Reads a whole list. The checker ignores the reads of a transaction that is not `Committed`.
    Read {
        /// The key of the list.
        key: u64,
        /// The numbers that the client received. A missing key is an empty list.
        list: Vec<u64>,
    },
}

/// The outcome of a transaction, as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The transaction took effect between `began` and `ended`.
    Committed,
    /// The transaction had no effect.
    Rejected,
    /// The transaction takes effect completely at any time after `began`, or never.
    Unknown,
}

/// A transaction as its client recorded it. All times of a history come from one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// A time before the client sent the request.
    pub began: u64,
    /// A time after the client received the answer. It matters only if the fate is `Committed`.
    pub ended: u64,
    /// The outcome.
    pub fate: Fate,
    /// The steps, in the order in which they run.
    pub accesses: Vec<Access>,
}

/// Statistics about a history that is strictly serializable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of committed transactions.
    pub committed: usize,
    /// The number of rejected transactions.
    pub rejected: usize,
    /// The number of transactions whose fate is unknown.
    pub unknown: usize,
    /// The number of transactions whose fate is unknown, but whose appends were read.
    pub unknown_observed: usize,
    /// The number of keys that were read or appended to.
    pub keys: usize,
}

/// Checks that `history`, which may be in any order, is strictly serializable.
///
/// # Errors
///
/// Returns the first anomaly found. It names transactions by their index in `history`.
///
/// # Panics
///
/// Panics if the history is malformed: two appends have the same key and number, or a committed transaction
/// ends before it begins.
pub fn check(history: &[Transaction]) -> Result<Summary, Anomaly> {
    let describe = |violation| Anomaly::new(violation, history);
    let lists = lists::derive(history).map_err(describe)?;
    let mut took_effect: Vec<bool> = history.iter().map(|one| one.fate == Fate::Committed).collect();
    for &writer in lists.iter().flat_map(|list| &list.writers) {
        took_effect[writer] = true;
    }
    if let Some(cycle) = Graph::new(history, &lists, &took_effect).short_cycle() {
        return Err(describe(Violation::Cycle(cycle)));
    }
    let count = |fate| history.iter().filter(|one| one.fate == fate).count();
    let committed = count(Fate::Committed);
    Ok(Summary {
        committed,
        rejected: count(Fate::Rejected),
        unknown: count(Fate::Unknown),
        unknown_observed: took_effect.iter().filter(|&&took| took).count() - committed,
        keys: lists.len(),
    })
}
