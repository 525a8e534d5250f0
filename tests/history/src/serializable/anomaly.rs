//! Describes why a history is not strictly serializable, with the transactions that prove it.

use std::fmt;

use super::{Access, Fate, Transaction};

/// The reason why one transaction must precede another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependency {
    /// The second appended to the key after the first.
    WriteWrite {
        /// The key.
        key: u64,
    },
    /// The second read the first one's append to the key.
    WriteRead {
        /// The key.
        key: u64,
    },
    /// The first read the key without the second one's append.
    ReadWrite {
        /// The key.
        key: u64,
    },
    /// The first was acknowledged before the second began.
    RealTime,
}

/// A violation of strict serializability. Readers and writers are indexes into the history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Violation {
    /// `reader` found `number` twice in the list of `key`.
    Duplicate { key: u64, reader: usize, number: u64 },
    /// `reader` found `number`, which no transaction appends to `key`.
    Phantom { key: u64, reader: usize, number: u64 },
    /// `reader` found an append to `key` by `writer`, which was rejected.
    RejectedWrite { key: u64, reader: usize, writer: usize },
    /// `reader` found the appends of `writer` to `key` incomplete, interrupted or out of order.
    Intermediate { key: u64, reader: usize, writer: usize },
    /// Neither of the lists that `readers` found at `key` is a prefix of the other.
    IncompatibleOrders { key: u64, readers: [usize; 2] },
    /// A read of `key` contradicts the other accesses of `reader` itself.
    Internal { key: u64, reader: usize },
    /// No read shows the append of `writer` to `key`, though it was acknowledged before `reader` began.
    Lost { key: u64, reader: usize, writer: usize },
    /// Each transaction must precede the next for the given reason, and the last must precede the first.
    Cycle(Vec<(usize, Dependency)>),
}

/// A violation with its evidence. `Display` prints both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The rule that the history breaks.
    pub violation: Violation,
    /// The transactions that the violation names, each with its index in the history.
    pub transactions: Vec<(usize, Transaction)>,
}

impl Anomaly {
    pub(super) fn new(violation: Violation, history: &[Transaction]) -> Anomaly {
        let named = match violation {
            Violation::Duplicate { reader, .. }
            | Violation::Phantom { reader, .. }
            | Violation::Internal { reader, .. } => vec![reader],
            Violation::RejectedWrite { reader, writer, .. }
            | Violation::Intermediate { reader, writer, .. }
            | Violation::Lost { reader, writer, .. } => vec![writer, reader],
            Violation::IncompatibleOrders { readers, .. } => readers.to_vec(),
            Violation::Cycle(ref cycle) => cycle.iter().map(|&(index, _)| index).collect(),
        };
        let transactions = named
            .into_iter()
            .map(|index| (index, history[index].clone()))
            .collect();
        Anomaly {
            violation,
            transactions,
        }
    }
}

impl std::error::Error for Anomaly {}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.violation)?;
        (self.transactions.iter()).try_for_each(|(index, one)| write!(f, "\n  T{index}: {one}"))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Duplicate { key, reader, number } => {
                write!(f, "duplicate: T{reader} read {number} twice in key {key}")
            }
            Self::Phantom { key, reader, number } => {
                write!(
                    f,
                    "phantom: T{reader} read {number} in key {key}, but no transaction appends it"
                )
            }
            Self::RejectedWrite { key, reader, writer } => {
                write!(
                    f,
                    "rejected write: T{reader} read an append of the rejected T{writer} in key {key}"
                )
            }
            Self::Intermediate { key, reader, writer } => write!(
                f,
                "intermediate read: T{reader} did not read the appends of T{writer} to key {key} as a whole"
            ),
            Self::IncompatibleOrders {
                key,
                readers: [one, other],
            } => {
                write!(
                    f,
                    "incompatible orders: T{one} and T{other} read lists of key {key} that diverge"
                )
            }
            Self::Internal { key, reader } => {
                write!(
                    f,
                    "internal inconsistency: T{reader} contradicts itself in key {key}"
                )
            }
            Self::Lost { key, reader, writer } => write!(
                f,
                "lost append: T{writer} was acknowledged before T{reader} began, but is missing from key {key}"
            ),
            Self::Cycle(cycle) => write_cycle(f, cycle),
        }
    }
}

fn write_cycle(f: &mut fmt::Formatter<'_>, cycle: &[(usize, Dependency)]) -> fmt::Result {
    write!(f, "cycle of {} transactions:", cycle.len())?;
    for (&(one, dependency), &(next, _)) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
        write!(f, "\n  T{one} precedes T{next}, because ")?;
        match dependency {
            Dependency::WriteWrite { key } => write!(f, "T{next} appended to key {key} after it"),
            Dependency::WriteRead { key } => write!(f, "T{next} read its append to key {key}"),
            Dependency::ReadWrite { key } => write!(f, "it read key {key} without the append of T{next}"),
            Dependency::RealTime => write!(f, "it was acknowledged before T{next} began"),
        }?;
    }
    Ok(())
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fate {
            Fate::Committed => write!(f, "from {} to {}, committed", self.began, self.ended),
            Fate::Rejected => write!(f, "from {} to {}, rejected", self.began, self.ended),
            Fate::Unknown => write!(f, "from {}, unknown", self.began),
        }?;
        self.accesses.iter().try_for_each(|access| match access {
            Access::Append { key, number } => write!(f, "; append {number} to key {key}"),
            Access::Read { key, list } if self.fate == Fate::Committed => {
                write!(f, "; read {list:?} in key {key}")
            }
            Access::Read { key, .. } => write!(f, "; read key {key}"),
        })
    }
}
