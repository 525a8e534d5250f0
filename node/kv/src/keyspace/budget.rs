//! The limit on the work that one request does on collections.

use super::glob;
use crate::answer::Failure;
use crate::limits::{
    BUDGET_BYTES, BUDGET_PARTS, BUDGET_PARTS_MAX, HIDDEN_ELEMENTS_MIN, PROGRAM_BUDGET_BYTES,
    PROGRAM_BUDGET_PARTS, STAGED_ROWS_MIN, WHOLE_BYTES_MAX,
};
use std::cell::Cell;

/// The sizes from which a program changes a collection without putting each row into its log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BulkSizes {
    /// The number of elements from which a clean-up hides them (`hidden.rs`).
    pub hidden_elements: u64,
    /// The number of rows from which a copy or a long value is staged (`staged.rs`).
    pub staged_rows: u64,
    /// The length up to which a value of a hash or a list stays in one row (`long_value.rs`).
    pub whole_bytes: usize,
}

impl BulkSizes {
    /// Returns the sizes for a program whose copies each fit into a log entry, but not together.
    pub fn staging_all(self) -> BulkSizes {
        BulkSizes {
            staged_rows: 1,
            ..self
        }
    }
}

impl Default for BulkSizes {
    fn default() -> BulkSizes {
        BulkSizes {
            hidden_elements: HIDDEN_ELEMENTS_MIN,
            staged_rows: STAGED_ROWS_MIN,
            whole_bytes: WHOLE_BYTES_MAX,
        }
    }
}

/// The work that a request may still do: the parts that it may access, and the bytes that it may read, write, hash or
/// compare. The bytes also bound its answer.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    parts: Cell<usize>,
    bytes: Cell<usize>,
    is_program: bool,
    /// Whether the request has asked for more than its budget. That has no effect on what it may still spend.
    pub(crate) was_exceeded: Cell<bool>,
    /// Whether the request is a read by itself. Unlike the answer to a log entry, its answer may differ
    /// between releases.
    pub(crate) is_outside_log: bool,
    /// The sizes from which a program hides and stages rows.
    pub(crate) bulk: Option<BulkSizes>,
}

impl Budget {
    fn new(parts: usize, bytes: usize, is_program: bool) -> Budget {
        Budget {
            parts: Cell::new(parts),
            bytes: Cell::new(bytes),
            is_program,
            was_exceeded: Cell::new(false),
            is_outside_log: false,
            bulk: None,
        }
    }

    /// Returns the budget of a read or a log entry. It grows with the size of the request, so that a command with many or
    /// long arguments rarely needs a program.
    pub(crate) fn of_request(payload_bytes: usize) -> Budget {
        let parts = BUDGET_PARTS_MAX.min(BUDGET_PARTS + payload_bytes / 2);
        Budget::new(parts, BUDGET_BYTES + 2 * payload_bytes, false)
    }

    /// Returns the budget of a read that is no step of a log entry.
    pub(crate) fn of_read(payload_bytes: usize) -> Budget {
        Budget {
            is_outside_log: true,
            ..Budget::of_request(payload_bytes)
        }
    }

    /// Returns the budget of one command of a program.
    pub(crate) fn of_program(bulk: Option<BulkSizes>) -> Budget {
        Budget {
            bulk,
            ..Budget::new(PROGRAM_BUDGET_PARTS, PROGRAM_BUDGET_BYTES, true)
        }
    }

    /// Returns the budget of one command of a program that must not hold its thread for longer than a request does.
    pub(crate) fn of_short_program(bulk: Option<BulkSizes>) -> Budget {
        Budget {
            bulk,
            ..Budget::new(BUDGET_PARTS, BUDGET_BYTES, true)
        }
    }

    /// Returns a budget without a limit, for work outside a node.
    pub(crate) fn unlimited() -> Budget {
        Budget::new(usize::MAX, usize::MAX, true)
    }

    /// Returns a budget that allows no work. The coordinator of a transaction has it, because it has no member rows.
    pub(crate) fn none() -> Budget {
        Budget::new(0, 0, false)
    }

    pub(crate) fn is_program(&self) -> bool {
        self.is_program
    }

    /// Returns the length up to which the request writes a value of a hash or a list into one row.
    pub(crate) fn whole_bytes_max(&self) -> usize {
        match self.bulk {
            Some(sizes) => sizes.whole_bytes,
            None if self.is_program => WHOLE_BYTES_MAX,
            None => usize::MAX,
        }
    }

    /// Returns `true` if the request is a log entry. Its charges decide its effect, so they must never change.
    pub(crate) fn is_of_entry(&self) -> bool {
        !self.is_program && !self.is_outside_log
    }

    /// Fails if fewer than `parts` parts are left, but charges nothing otherwise.
    pub(crate) fn require(&self, parts: usize) -> Result<(), Failure> {
        if parts > self.parts.get() {
            return Err(self.exhaust());
        }
        Ok(())
    }

    /// Charges for `parts` parts and `bytes` bytes. Fails if that exceeds the budget.
    pub(crate) fn spend(&self, parts: usize, bytes: usize) -> Result<(), Failure> {
        let left = self
            .parts
            .get()
            .checked_sub(parts)
            .zip(self.bytes.get().checked_sub(bytes));
        let (parts, bytes) = left.ok_or_else(|| self.exhaust())?;
        self.parts.set(parts);
        self.bytes.set(bytes);
        Ok(())
    }

    /// Returns `true` if `name` matches the glob `pattern`, and charges for the comparisons.
    pub(crate) fn matches(&self, pattern: &[u8], name: &[u8]) -> Result<bool, Failure> {
        let mut steps = self.bytes.get();
        let is_match = glob::matches_within(pattern, name, &mut steps).ok_or_else(|| self.exhaust())?;
        self.bytes.set(steps);
        Ok(is_match)
    }

    /// Spends the whole budget, and returns the failure of a request that exceeds it.
    pub(crate) fn exhaust(&self) -> Failure {
        self.was_exceeded.set(true);
        self.parts.set(0);
        self.bytes.set(0);
        if self.is_program {
            Failure::TooManyMembers
        } else {
            Failure::NeedsProgram
        }
    }
}
