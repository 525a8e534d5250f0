//! Whether this node's checkpoints fall behind: its log or its memtables are full, and no checkpoint ends. Pure.
//!
//! A leader there refuses every write. It hands nothing to its disk, so it would not even notice that the disk hangs.

/// For so many looks a full store is only busy.
const LOOKS: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    checkpoints: u64,
    refusals: u64,
    /// Looks since something was refused, with no checkpoint since.
    looks: u32,
}

impl Backlog {
    /// So many checkpoints have ended until now, and so much was refused for want of room.
    pub(super) fn look(&mut self, checkpoints: u64, refusals: u64) -> bool {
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
    fn a_store_is_behind_from_some_looks_after_a_refusal_until_its_next_checkpoint() {
        let mut backlog = Backlog::default();
        assert!((0..9).all(|_| !backlog.look(1, 0)), "it is idle");
        assert!((2..9).all(|count| !backlog.look(count, count)), "it is busy");
        assert!((0..LOOKS).all(|_| !backlog.look(8, 9)));
        assert!(
            (0..9).all(|_| backlog.look(8, 9)),
            "also when nobody asks it any more"
        );
        assert!(!backlog.look(9, 9));
    }
}
