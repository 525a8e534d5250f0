//! Detects that this node's checkpoints fall behind: its log or memtables are full, and no checkpoint
//! completes.
//!
//! A leader in that state rejects every write. It then submits nothing to its disk, so it would not otherwise
//! notice that the disk hangs. This module does no I/O.

/// The number of consecutive checks for which a full store counts as merely busy.
const LOOKS: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    checkpoints: u64,
    refusals: u64,
    /// The number of checks since a write was rejected, during which no checkpoint has completed.
    looks: u32,
}

impl Backlog {
    /// Returns `true` if checkpoints are falling behind. The arguments are running totals of completed
    /// checkpoints, and of writes that were rejected because the store was full.
    pub(super) fn check(&mut self, checkpoints: u64, refusals: u64) -> bool {
        let is_full = checkpoints == self.checkpoints && (self.looks > 0 || refusals > self.refusals);
        *self = Backlog {
            checkpoints,
            refusals,
            looks: if is_full { self.looks.saturating_add(1) } else { 0 },
        };
        self.looks > LOOKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_behind_from_a_few_checks_after_a_refusal_until_a_checkpoint() {
        let mut backlog = Backlog::default();
        assert!((0..9).all(|_| !backlog.check(1, 0)), "it is idle");
        assert!((2..9).all(|count| !backlog.check(count, count)), "it is busy");
        assert!((0..LOOKS).all(|_| !backlog.check(8, 9)));
        assert!(
            (0..9).all(|_| backlog.check(8, 9)),
            "also when nobody asks it any more"
        );
        assert!(!backlog.check(9, 9));
    }
}
