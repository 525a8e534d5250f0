//! Finds the pages that a commit of redb cannot reach, from three of redb's system tables.
//!
//! The allocator state lists the free pages, with one row for each stretch of the file. Two further tables
//! list the pages that are no longer used, but that redb keeps allocated for older transactions.
//!
//! ```text
//! stretch = largest-order(u8) padding(3) pages(u32) end(u32)* tree*      one tree for each order
//! tree    = height(u32) end(u32)* level*                                 the last level has a bit for each page
//! level   = bits(u32) word(u64)*                                         a page is free if its bit is 0
//! list    = count(u16) page-number(u64)*
//! ```

use super::page_set::PageSet;
use super::pages::{Commit, ORDER_MAX, ReadAt, array, number_u16, number_u32};
use crate::format::codec::Malformed;

const ALLOCATOR_TABLE: &str = "allocator_state";
const LIST_TABLES: [&str; 2] = ["data_pages_unreachable", "system_pages_unreachable"];
/// The first byte of the keys of the stretches in the allocator's table.
const STRETCH_KEY: u8 = 3;
const MALFORMED: Malformed = Malformed("redb's allocator state is malformed");

/// A function that receives the number of each page that was found.
type EachPage<'a> = dyn FnMut(u64) -> Result<(), Malformed> + 'a;

impl Commit {
    /// Returns the pages of a file of this `length` that the commit cannot reach. The commit must have used
    /// quick repair. Every page that is read is verified.
    pub(crate) fn free_pages<E: From<Malformed>>(
        &self,
        length: u64,
        read: &ReadAt<'_, E>,
    ) -> Result<PageSet, E> {
        let mut free = PageSet::default();
        let mut insert = |number: u64| {
            // redb stores its allocator state before it shortens the file.
            let place = self.place_of(number)?;
            free.insert(&(place.start.min(length)..place.end.min(length)));
            Ok(())
        };
        let allocator = self.table(self.system, ALLOCATOR_TABLE, read)?;
        self.each_row(allocator, read, &mut |key, row| match key.first() {
            Some(&STRETCH_KEY) => decode_stretch(number_u32(key, 1)? as u64, row, &mut insert),
            _ => Ok(()),
        })?;
        for name in LIST_TABLES {
            let lists = self.table(self.system, name, read)?;
            self.each_row(lists, read, &mut |_, row| decode_list(row, &mut insert))?;
        }
        Ok(free)
    }
}

/// Calls `each` for the free pages in the allocator's `row` of this `stretch`.
pub(crate) fn decode_stretch(stretch: u64, row: &[u8], each: &mut EachPage<'_>) -> Result<(), Malformed> {
    let [largest] = array(row, 0)?;
    let pages = number_u32(row, 4)?;
    if u64::from(largest) > ORDER_MAX || pages > 1 << ORDER_MAX {
        return Err(MALFORMED);
    }
    let orders = usize::from(largest) + 1;
    for order in 0..orders {
        let tree = section(row, 8, orders, order)?;
        let height = number_u32(tree, 0)?;
        let level = section(tree, 4, height, height.checked_sub(1).ok_or(MALFORMED)?)?;
        let count = pages >> order;
        if number_u32(level, 0)? != count {
            return Err(MALFORMED);
        }
        for word in 0..count.div_ceil(64) {
            let mut free = !u64::from_le_bytes(array(level, 4 + 8 * word)?);
            while free != 0 {
                let index = 64 * word + free.trailing_zeros() as usize;
                if index < count {
                    each((order as u64) << 59 | stretch << 20 | index as u64)?;
                }
                free &= free - 1;
            }
        }
    }
    Ok(())
}

/// Returns one of `count` sections of `bytes`. They follow the list of their ends, which starts at `ends_at`.
fn section(bytes: &[u8], ends_at: usize, count: usize, number: usize) -> Result<&[u8], Malformed> {
    let start = match number.checked_sub(1) {
        Some(before) => number_u32(bytes, ends_at + 4 * before)?,
        None => ends_at + 4 * count,
    };
    bytes
        .get(start..number_u32(bytes, ends_at + 4 * number)?)
        .ok_or(MALFORMED)
}

/// Calls `each` for the pages in a list.
pub(crate) fn decode_list(row: &[u8], each: &mut EachPage<'_>) -> Result<(), Malformed> {
    (0..number_u16(row, 0)?).try_for_each(|at| each(u64::from_le_bytes(array(row, 2 + 8 * at)?)))
}
