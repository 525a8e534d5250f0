//! Checks that the keys of a redb table ascend, so that iterating over a damaged table always terminates.
//!
//! redb does not verify the pages that it reads. On a damaged page, an iterator may leave the requested
//! range, move backwards or loop forever. The first key that is out of order is therefore reported as damage,
//! which stops the iteration.

use super::tables::StorageFailure;
use crate::format::codec::Malformed;
use redb::{ReadOnlyTable, ReadableTable, ReadableTableMetadata};

/// Checks that the keys of an iteration ascend and stay within a range.
#[derive(Debug)]
pub(crate) struct Order<'a> {
    /// The previous key, or the start of the range before the first key.
    last: Vec<u8>,
    has_begun: bool,
    end: Option<&'a [u8]>,
}

impl<'a> Order<'a> {
    /// Returns a checker for the keys in `[start, end)`. An `end` of `None` means the end of the table.
    pub(crate) fn within(start: &[u8], end: Option<&'a [u8]>) -> Order<'a> {
        Order {
            last: start.to_vec(),
            has_begun: false,
            end,
        }
    }

    /// Returns a checker for the keys of a whole table.
    pub(crate) fn of_all() -> Order<'a> {
        Order::within(&[], None)
    }

    /// Checks and records the next key, which must lie in the range and be greater than the previous key.
    pub(crate) fn pass(&mut self, key: &[u8]) -> Result<(), Malformed> {
        let is_behind = if self.has_begun {
            self.last.as_slice() < key
        } else {
            self.last.as_slice() <= key
        };
        if !is_behind || self.end.is_some_and(|end| end <= key) {
            return Err(Malformed("rows are out of order"));
        }
        self.has_begun = true;
        self.last.clear();
        self.last.extend_from_slice(key);
        Ok(())
    }
}

/// Calls `each` for every row of `table`. Fails if the number of rows differs from the table's own count,
/// because redb does not verify the pages that it reads and a damaged page can hide rows.
pub(crate) fn each_row<K: redb::Key + 'static>(
    table: &ReadOnlyTable<K, &'static [u8]>,
    mut each: impl for<'a> FnMut(K::SelfType<'a>, &[u8]) -> Result<(), StorageFailure>,
) -> Result<(), StorageFailure> {
    let mut seen = 0;
    let mut order = Order::of_all();
    for row in table.iter()? {
        let (key, row) = row?;
        order.pass(K::as_bytes(&key.value()).as_ref())?;
        each(key.value(), row.value())?;
        seen += 1;
    }
    if seen == table.len()? {
        Ok(())
    } else {
        Err(Malformed("the number of rows in a table differs from its stored count").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ascending_keys_within_the_range_pass() {
        let mut order = Order::within(b"b", Some(b"e"));
        assert!(order.pass(b"a").is_err(), "in front of the range");
        assert_eq!(order.pass(b"b"), Ok(()));
        assert!(order.pass(b"b").is_err(), "twice");
        assert_eq!(order.pass(b"d"), Ok(()));
        assert!(order.pass(b"c").is_err(), "back");
        assert!(order.pass(b"e").is_err(), "behind the range");
    }

    #[test]
    fn a_whole_table_begins_anywhere() {
        let mut order = Order::of_all();
        assert_eq!((order.pass(b""), order.pass(b"x")), (Ok(()), Ok(())));
        assert!(order.pass(b"").is_err());
    }
}
