//! Counts the costly steps of commands on each thread, for the tests that limit them.

use std::cell::Cell;

thread_local! {
    /// The number of decoded commands, without those that only wrap others.
    pub static DECODED: Cell<usize> = const { Cell::new(0) };
    /// The number of times that an operation of a data type has run.
    #[cfg(test)]
    pub(crate) static OPERATIONS: Cell<usize> = const { Cell::new(0) };
}
