//! Removes most elements of a large collection by copying the others.
//!
//! The copy replaces the collection, whose rows are left to the sweeper. So the cost of a clean-up depends
//! only on what it keeps. Only programs do this, because the effect of a log entry must never change.

use super::map::Collection;
use crate::answer::Failure;
use crate::limits::{
    PROGRAM_BUDGET_BYTES, PROGRAM_CHANGED_ROWS_MAX, REWRITE_REMOVED_MIN, REWRITTEN_BYTES_MAX,
};

impl<'c> Collection<'c> {
    /// Returns `true` if [`Self::rewrite`] can succeed for some number of elements.
    pub(crate) fn may_rewrite(&self) -> bool {
        self.budget.is_program() && self.length >= REWRITE_REMOVED_MIN
    }

    /// Keeps only `kept` elements, which `copy` copies from this collection to an empty one. Changes nothing
    /// and returns `false` if it is better to remove the others one by one.
    pub(crate) fn rewrite(
        &mut self,
        kept: u64,
        copy: impl FnOnce(&Collection<'c>, &mut Collection<'c>) -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        let is_cheaper =
            self.may_rewrite() && self.length.saturating_sub(kept) >= kept.max(REWRITE_REMOVED_MIN);
        if !is_cheaper
            || kept >= PROGRAM_CHANGED_ROWS_MAX as u64
            || self.member_bytes / self.length * kept > REWRITTEN_BYTES_MAX
        {
            return Ok(false);
        }
        let mut successor = self.successor();
        copy(self, &mut successor)?;
        let ([rows, keys, values], removed) = (
            successor.changed_rows().map(|count| count as u64),
            self.length - kept,
        );
        // A removal reads values, but writes only the keys of rows. A larger copy could make its transaction
        // too large.
        let [removed_rows, removed_keys] =
            [rows, keys].map(|count| count.saturating_mul(removed) / kept.max(1));
        let can_remove = removed_rows < PROGRAM_CHANGED_ROWS_MAX as u64
            && self.member_bytes < PROGRAM_BUDGET_BYTES as u64
            && removed < PROGRAM_CHANGED_ROWS_MAX as u64;
        let is_better =
            keys + values <= REWRITTEN_BYTES_MAX && (keys + values <= removed_keys || !can_remove);
        if is_better {
            *self = successor;
        }
        Ok(is_better)
    }
}
