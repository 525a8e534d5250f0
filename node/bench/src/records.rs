//! Assigns numbers to the records that a workload inserts, and tracks which records exist.

use std::collections::BTreeSet;

/// The records that all clients share. It holds at most one unfinished insert for each client.
pub(crate) struct Records {
    next: u64,
    /// The inserts that are in flight or have failed.
    unfinished: BTreeSet<u64>,
    /// The failed inserts. They are repeated first, so that they leave no gap for a read to find.
    failed: Vec<u64>,
}

impl Records {
    pub(crate) fn new(loaded: u64) -> Records {
        Records {
            next: loaded,
            unfinished: BTreeSet::new(),
            failed: Vec::new(),
        }
    }

    /// Returns the number below which all records are known to exist.
    pub(crate) fn existing(&self) -> u64 {
        self.unfinished.first().copied().unwrap_or(self.next)
    }

    /// Returns the number of the record to insert next.
    pub(crate) fn begin_insert(&mut self) -> u64 {
        self.failed.pop().unwrap_or_else(|| {
            let number = self.next;
            self.next = number.saturating_add(1);
            self.unfinished.insert(number);
            number
        })
    }

    pub(crate) fn end_insert(&mut self, number: u64, has_succeeded: bool) {
        if has_succeeded {
            self.unfinished.remove(&number);
        } else {
            self.failed.push(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_only_after_all_earlier_inserts_have_succeeded() {
        let mut records = Records::new(10);
        assert_eq!([(); 3].map(|()| records.begin_insert()), [10, 11, 12]);
        records.end_insert(12, true);
        assert_eq!(records.existing(), 10);
        records.end_insert(10, true);
        records.end_insert(11, false);
        assert_eq!(records.existing(), 11);
        assert_eq!(records.begin_insert(), 11);
        records.end_insert(11, true);
        assert_eq!((records.existing(), records.begin_insert()), (13, 13));
    }
}
