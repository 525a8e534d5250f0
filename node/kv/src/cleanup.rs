//! Applies `Command::CleanUp`, which deletes the rows that no client can see any more.
//!
//! One command does a bounded amount of work, but another entry can write any number of deadlines or members.
//! The leader therefore proposes these commands in proportion to such rows
//! (`node/server/src/ranges/expiry.rs`). Unlike an empty `Batch`, the command counts no keys, so a recount
//! neither delays it nor runs faster because of it.

use crate::answer;
use crate::keyspace::applier::Applier;
use crate::keyspace::state::State;
use crate::limits::CLEANED_KEYS_MAX;
use crate::txn::locks::Locks;
use bytes::Bytes;
use std::cell::OnceCell;

impl<S: State + ?Sized> Applier<'_, S> {
    /// Deletes up to `most` expired keys. Returns `true` if the deadline index has shrunk.
    pub(crate) fn purge_up_to(&mut self, most: usize) -> bool {
        self.purge_unless(most, lock_check())
    }

    /// Deletes some member rows of deleted collections. Returns `true` if more can be deleted at once.
    pub(crate) fn sweep_members(&mut self) -> bool {
        self.sweep_unless(lock_check())
    }

    /// Takes one step of each kind of cleanup, and answers whether another step has work to do.
    pub(crate) fn clean_up(&mut self) -> Bytes {
        // The sweep goes first, because a prefetch cannot see the collections that this purge will delete.
        let has_garbage = self.sweep_members();
        let has_purged = self.purge_up_to(CLEANED_KEYS_MAX);
        self.store_history();
        self.keep_up_history();

        let clock = self.counters.clock;
        // A purge without progress has found only locked collections, so repeating it at once is useless.
        let has_more = (has_purged
            && (self.counters.next_expiry <= clock || self.counters.has_garbage == Some(true)))
            || has_garbage
            || (1..=clock).contains(&self.counters.answers_until)
            || self
                .spans
                .as_ref()
                .is_some_and(|spans| spans.upkeep_due(clock) <= clock);
        answer::integer(has_more.into())
    }
}

/// Returns a function that says whether a key is locked. It loads the locks when it is first called.
pub(crate) fn lock_check<S: State + ?Sized>() -> impl Fn(&S, &[u8]) -> bool {
    let locks = OnceCell::new();
    move |state, key| locks.get_or_init(|| Locks::load(state)).holder(key).is_some()
}

#[cfg(test)]
mod tests;
