//! The timers of a worker's groups, in one heap. A group without a deadline has no entry.

use crate::types::{GroupId, Instant};
use raft_core::internal::layout::Packed;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A heap of group deadlines, earliest first.
///
/// Each group remembers the one deadline that it is armed for, and [`Timers::arm`] adds only earlier ones. An
/// entry that differs from its group's armed deadline is stale. So a timer that keeps being postponed, such
/// as an election timeout at every heartbeat, costs nothing until it would have fired.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    heap: BinaryHeap<Reverse<(Instant, GroupId)>>,
}

impl Timers {
    /// Arms the group's timer for `due`, unless it is already armed for that time or an earlier one.
    pub(crate) fn arm(&mut self, group: GroupId, armed: &mut Packed<Instant>, due: Option<Instant>) {
        let Some(due) = due else { return };
        if armed.get().is_none_or(|armed| due < armed) {
            armed.set(Some(due));
            self.heap.push(Reverse((due, group)));
        }
    }

    /// Removes and returns the next entry that is due at `now`. The entry may be stale, so the caller must
    /// check that the group is armed for exactly that time.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<(Instant, GroupId)> {
        match self.heap.peek() {
            Some(Reverse((due, _))) if *due <= now => self.heap.pop().map(|Reverse(entry)| entry),
            _ => None,
        }
    }

    /// Returns the time of the earliest entry, which is never later than the earliest valid deadline.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((due, _))| *due)
    }
}

/// Returns the earliest of some optional deadlines. Each turn calls this several times, and `flatten().min()` needs
/// five times as many instructions.
#[inline]
pub(crate) fn earliest(deadlines: &[Option<Instant>]) -> Option<Instant> {
    const NEVER: Instant = Instant(u64::MAX);
    let first = deadlines
        .iter()
        .fold(NEVER, |first, due| first.min(due.unwrap_or(NEVER)));
    (first != NEVER).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_postponed_deadline_adds_no_timer_and_an_earlier_one_does() {
        let mut timers = Timers::default();
        let group = GroupId(3);
        let mut armed = Packed::NONE;
        timers.arm(group, &mut armed, None);
        assert_eq!(timers.next(), None);
        timers.arm(group, &mut armed, Some(Instant(50)));
        timers.arm(group, &mut armed, Some(Instant(70)));
        timers.arm(group, &mut armed, Some(Instant(50)));
        assert_eq!(timers.heap.len(), 1);
        timers.arm(group, &mut armed, Some(Instant(20)));
        assert_eq!(
            (timers.next(), armed.get()),
            (Some(Instant(20)), Some(Instant(20)))
        );
        assert_eq!(timers.pop(Instant(19)), None);
        assert_eq!(timers.pop(Instant(20)), Some((Instant(20), group)));
        assert_eq!(
            timers.next(),
            Some(Instant(50)),
            "void, and found to be so when it fires"
        );
    }
}
