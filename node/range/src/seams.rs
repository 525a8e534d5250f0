//! The places at which the simulator seeds bugs into ranges and the router, and interrupts an entry to run leased
//! reads.
//!
//! The settings apply to one thread. Without the feature `testing`, they cannot be changed and cost nothing.

use std::cell::Cell;

/// A check on which leased reads depend, or another step that a seeded bug leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The range is not frozen.
    Freeze,
    /// The range has no intent.
    Locks,
    /// No cut holds the node's answers.
    Hold,
    /// The lease's sequence number is even, and has not changed during the read.
    Sequence,
    /// The replicas that confirm a read are in its leader's term.
    Term,
    /// The store drops the rows that a flush has deleted.
    DroppedRows,
    /// A write that waits on a silent path ends, so that it can be repeated through a relay.
    SilentPath,
    /// A transaction locks no key that a program has reserved.
    Reservations,
    /// The writes of a combined entry whose outcome is unknown are not sent again.
    CombinedOutcome,
    /// The replies to held reads wait for a successful confirmation.
    HeldReads,
    /// An inline batch runs again if its `Install` has met a conflict.
    InlineConflict,
    /// An inline batch runs again if its reads are not confirmed.
    InlineConfirmation,
    /// A program that only reads several ranges notices a key that has come and gone.
    AbsentKeys,
}

thread_local! {
    static SKIPPED: Cell<Option<Check>> = const { Cell::new(None) };
    static BEFORE_WRITE: Cell<fn()> = const { Cell::new(|| ()) };
}

/// Makes this thread leave out the check `skipped`, and call `before_write` whenever an entry is about to change
/// a row.
#[cfg(feature = "testing")]
pub fn set(skipped: Option<Check>, before_write: fn()) {
    SKIPPED.set(skipped);
    BEFORE_WRITE.set(before_write);
}

/// Returns `true` if a seeded bug leaves out `check`.
pub fn skips(check: Check) -> bool {
    cfg!(feature = "testing") && SKIPPED.get() == Some(check)
}

/// Lets the simulator act as another thread could, before an entry changes a row.
pub(crate) fn before_write() {
    if cfg!(feature = "testing") {
        BEFORE_WRITE.get()();
    }
}
