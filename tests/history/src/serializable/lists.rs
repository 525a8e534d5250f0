//! Derives the order of each key's writes from the reads, and finds the anomalies that involve only one key.
//!
//! A transaction's own appends are first removed from its reads, which leaves the list that it found. Lists
//! only grow, so every list that was found must be a prefix of the longest one. The longest list must consist
//! of whole runs, where a run is all that one transaction appended to the key.

use std::collections::{BTreeMap, BTreeSet};

use super::{Access, Fate, Transaction, Violation};

/// The order of the writes to one key, and the place of each read in it. Transactions are named by their
/// index in the history.
pub(super) struct List {
    pub(super) key: u64,
    /// The transactions whose appends another transaction read, in the order of the list.
    pub(super) writers: Vec<usize>,
    /// The other transactions that append to the key. Those that took effect did so after all `writers`.
    pub(super) unobserved: BTreeSet<usize>,
    /// Each committed transaction that read the key, with the number of `writers` whose appends it found.
    pub(super) readers: Vec<(usize, usize)>,
}

/// All accesses to one key.
#[derive(Default)]
struct Accesses<'a> {
    /// The transaction that appends each number.
    authors: BTreeMap<u64, usize>,
    /// The numbers that each transaction appends, in order.
    runs: BTreeMap<usize, Vec<u64>>,
    /// The list that each committed transaction found, without its own appends.
    found: BTreeMap<usize, &'a [u64]>,
}

/// Returns the order of every key of `history`, or the first violation that involves only one key.
pub(super) fn derive(history: &[Transaction]) -> Result<Vec<List>, Violation> {
    let mut keys: BTreeMap<u64, Accesses<'_>> = BTreeMap::new();
    for (index, transaction) in history.iter().enumerate() {
        for access in &transaction.accesses {
            match access {
                Access::Append { key, number } => keys.entry(*key).or_default().append(*key, index, *number),
                Access::Read { key, list } if transaction.fate == Fate::Committed => {
                    keys.entry(*key).or_default().read(*key, index, list)?;
                }
                Access::Read { .. } => {}
            }
        }
    }
    keys.iter()
        .map(|(&key, accesses)| accesses.order(key, history))
        .collect()
}

impl<'a> Accesses<'a> {
    fn append(&mut self, key: u64, writer: usize, number: u64) {
        let earlier = self.authors.insert(number, writer);
        assert!(
            earlier.is_none(),
            "the history appends {number} to key {key} twice"
        );
        self.runs.entry(writer).or_default().push(number);
    }

    /// Records a read, which must end with the reader's appends so far and agree with its earlier reads.
    fn read(&mut self, key: u64, reader: usize, list: &'a [u64]) -> Result<(), Violation> {
        let own = self.runs.get(&reader).map_or(&[][..], Vec::as_slice);
        match list.strip_suffix(own) {
            Some(found) if *self.found.entry(reader).or_insert(found) == found => Ok(()),
            _ => Err(Violation::Internal { key, reader }),
        }
    }

    fn order(&self, key: u64, history: &[Transaction]) -> Result<List, Violation> {
        let mut list = List {
            key,
            writers: Vec::new(),
            unobserved: self.runs.keys().copied().collect(),
            readers: Vec::new(),
        };
        let Some((&witness, &longest)) = self.found.iter().max_by_key(|(_, found)| found.len()) else {
            return Ok(list);
        };
        self.check_numbers(key, witness, history)?;
        // `ends[n]` is the length of the list after `n` writers.
        let mut ends = vec![0];
        let mut rest = longest;
        while let Some(first) = rest.first() {
            let reader = witness;
            let writer = self.authors[first];
            rest = (rest.strip_prefix(self.runs[&writer].as_slice())).ok_or(Violation::Intermediate {
                key,
                reader,
                writer,
            })?;
            list.writers.push(writer);
            list.unobserved.remove(&writer);
            ends.push(longest.len() - rest.len());
        }
        for (&reader, &found) in &self.found {
            if !longest.starts_with(found) {
                self.check_numbers(key, reader, history)?;
                let readers = [reader, witness];
                return Err(Violation::IncompatibleOrders { key, readers });
            }
            let seen = ends.binary_search(&found.len()).map_err(|next| {
                let writer = list.writers[next - 1];
                Violation::Intermediate { key, reader, writer }
            })?;
            if list.writers[..seen].last() == Some(&reader) {
                return Err(Violation::Internal { key, reader });
            }
            list.readers.push((reader, seen));
        }
        list.check_losses(history)?;
        Ok(list)
    }

    /// Checks that each number that `reader` found occurs once, and comes from a transaction that may have
    /// committed.
    fn check_numbers(&self, key: u64, reader: usize, history: &[Transaction]) -> Result<(), Violation> {
        let mut seen = BTreeSet::new();
        for &number in self.found[&reader] {
            let Some(&writer) = self.authors.get(&number) else {
                return Err(Violation::Phantom { key, reader, number });
            };
            if !seen.insert(number) {
                return Err(Violation::Duplicate { key, reader, number });
            }
            if history[writer].fate == Fate::Rejected {
                return Err(Violation::RejectedWrite { key, reader, writer });
            }
        }
        Ok(())
    }
}

impl List {
    /// Checks that no append is missing from all reads although it was acknowledged before the last one
    /// began. The graph would show this as a cycle, but a lost write deserves its own name.
    fn check_losses(&self, history: &[Transaction]) -> Result<(), Violation> {
        let readers = self.readers.iter().map(|&(reader, _)| reader);
        let Some(reader) = readers.max_by_key(|&reader| history[reader].began) else {
            return Ok(());
        };
        let is_due = |one: &Transaction| one.fate == Fate::Committed && one.ended < history[reader].began;
        let key = self.key;
        match self.unobserved.iter().find(|&&writer| is_due(&history[writer])) {
            Some(&writer) => Err(Violation::Lost { key, reader, writer }),
            None => Ok(()),
        }
    }
}
