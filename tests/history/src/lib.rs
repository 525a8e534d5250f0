//! Checks that a history of client operations is linearizable (Herlihy and Wing 1990). For each key there
//! must be one order of its operations that explains every answer, and in which no operation takes effect
//! before its call or after its answer.
//!
//! Keys are checked one by one, because a map is linearizable if each of its keys is. Values are numbers, so
//! that increments are ordinary operations. A client that reads anything else reports `NOT_A_VALUE`, which no
//! client writes. One client's operations on a key take effect in the order in which it sent them, even if it
//! does not wait for the answers. The kill test checks expiry separately.
//!
//! | module | purpose |
//! |---|---|
//! | `operation` | A client's request and its outcome. |
//! | `model` | The sequential behaviour of one key. |
//! | `zones` | Checks keys with only unique puts and gets in O(n log n) (Gibbons and Korach 1997). |
//! | `search` | Searches all other keys for an order, with memoization (Wing and Gong 1993, Lowe 2017). |
//! | `explain` | Finds a few answers that already contradict each other. |
//! | `durability` | Checks without a search that the final reads show every acknowledged write. |
//! | `serializable` | Checks histories of transactions, which span several keys. |
//!
//! An operation whose outcome is unknown may take effect at any later time, or never. A refused operation has
//! no effect. A search that takes too long is `Undecided`, which does not count as a pass.

#[cfg(test)]
mod brute;
mod durability;
mod explain;
mod model;
mod operation;
#[cfg(test)]
mod random;
pub mod rng;
mod search;
pub mod serializable;
#[cfg(test)]
mod tests;
mod zones;

pub use durability::{Loss, losses};
pub use explain::Explanation;
pub use model::State;
pub use operation::{Answer, Ask, Expect, NOT_A_VALUE, Operation, Outcome, Seen};

use std::collections::BTreeMap;

/// The limits of the search for one key. Beyond them, the verdict is `Undecided`.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of attempts to place an operation.
    pub steps: u64,
    /// The maximum memory for visited search states, in 64-bit words.
    pub words: usize,
}

impl Default for Limits {
    /// Returns limits of a few seconds and 256 MiB.
    fn default() -> Limits {
        Limits {
            steps: 20_000_000,
            words: 32 << 20,
        }
    }
}

/// The verdict on a history. Only `Linearizable` is a pass.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// Every key has an order that explains its answers.
    Linearizable,
    /// A key has no valid order.
    Violated(Box<Explanation>),
    /// The search for this key exceeded its limits.
    Undecided {
        /// The key.
        key: u64,
        /// The number of operations on the key.
        operations: usize,
    },
}

/// A verdict, with statistics about the history that was checked.
#[derive(Clone, Debug)]
pub struct Judgement {
    /// The first violation, or else the first key that is undecided.
    pub verdict: Verdict,
    /// The number of keys checked.
    pub keys: usize,
    /// The number of keys that were checked by the fast path (`zones.rs`), which needs no search.
    pub keys_by_zones: usize,
    /// The number of operations checked.
    pub operations: usize,
    /// The number of operations with an unknown outcome.
    pub unknown: usize,
}

/// The result of looking for an order of one key's operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Ordered,
    Impossible,
    GaveUp,
}

/// Checks the history of every key.
pub fn judge(history: &[Operation], limits: Limits) -> Judgement {
    let mut keys: BTreeMap<u64, Vec<Operation>> = BTreeMap::new();
    for operation in history {
        keys.entry(operation.key).or_default().push(*operation);
    }
    let mut judgement = Judgement {
        verdict: Verdict::Linearizable,
        keys: keys.len(),
        keys_by_zones: 0,
        operations: history.len(),
        unknown: history.iter().filter(|one| one.is_unknown()).count(),
    };
    for (&key, operations) in &keys {
        let by_zones = zones::order(operations);
        judgement.keys_by_zones += usize::from(by_zones.is_some());
        match by_zones.unwrap_or_else(|| search::order(operations, limits)) {
            Finding::Ordered => {}
            Finding::Impossible => {
                judgement.verdict = Verdict::Violated(Box::new(explain::explain(operations)));
                return judgement;
            }
            Finding::GaveUp => {
                let operations = operations.len();
                judgement.verdict = Verdict::Undecided { key, operations };
            }
        }
    }
    judgement
}

impl Judgement {
    /// Fails the test unless every key is linearizable.
    pub fn require(&self) {
        match &self.verdict {
            Verdict::Linearizable => {}
            Verdict::Violated(explanation) => panic!("not linearizable\n{explanation}"),
            Verdict::Undecided { key, operations } => {
                panic!("INVALID: the search over key {key} with {operations} operations was given up")
            }
        }
    }
}
