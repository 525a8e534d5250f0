//! Known bugs, most of them of other Raft systems, each re-created as one line behind a switch. The tests turn the switches on
//! one at a time and must notice each bug (`tests/ledger.rs`; the simulator of whole clusters uses some, too). Without the
//! feature `testing` no switch is ever on, and the lines compile to nothing.

/// One of them. `tests/ledger.rs` says which script notices it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
// What each does is told where it is asked for, in one line. Without `testing`, nobody outside reaches them.
#[allow(missing_docs, unreachable_pub)]
pub enum Bug {
    VotesTwice,
    GrantLeavesEarly,
    AcknowledgementLeavesEarly,
    RefusedVoteCounts,
    LogsComparedByLength,
    RepeatedVoteRefused,
    OverwrittenWriteAcknowledges,
    OldTermCounted,
    RejectionAcknowledges,
    ShortAppendCuts,
    AcknowledgesBeyondAppend,
    BaseTakenForConflict,
    ForeignEntriesSent,
    ProgressUnsorted,
    LateRejectionRewinds,
    UncommittedBytesLeak,
    LeaderCountsItselfEarly,
    ChangeBeforeFirstCommit,
    SecondChangeInFlight,
    LearnersCounted,
    UnionTallied,
    RemovedLeaderStays,
    DemotedLeaderRefusesToLead,
    JointNeverLeft,
    JointLostInSnapshot,
    MembershipSurvivesInstall,
    MembershipSurvivesConflict,
    StrangerRefusesToVote,
    TransferToLearner,
    TransferTooEarly,
    RefusedPreVoteTeachesNothing,
    ReadsForgottenByChange,
    LastVoterRemoved,
    OldSnapshotInstalled,
    ReadBeforeFirstCommit,
    QuestionReused,
    DeposedLeaderServes,
    ReadBeforeRound,
    LeaseKeptInTransfer,
    PledgeForgottenAtStart,
    LeaseCountsFromAnswer,
    DeafLeaderStays,
    SleepsThroughLoss,
    OldRoundEchoed,
    HangingDiskIgnored,
    LossForgotten,
    RejectionOfConfirmedIgnored,
}

/// More known bugs. [`Bug`] cannot gain a variant, because programs may match it exhaustively.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(unreachable_pub)] // It is exported only with the feature `testing`.
#[non_exhaustive]
pub enum ExtraBug {
    /// A timeout resends the entries in flight, instead of asking whether they were lost.
    TimeoutResendsEntries,
}

#[cfg(not(any(test, feature = "testing")))]
pub(crate) const fn is_extra_on(_: ExtraBug) -> bool {
    false
}

#[cfg(not(any(test, feature = "testing")))]
pub(crate) const fn is_on(_: Bug) -> bool {
    false
}

#[cfg(any(test, feature = "testing"))]
pub(crate) use seeded::{is_extra_on, is_on};
#[cfg(any(test, feature = "testing"))]
pub use seeded::{with, with_extra};

#[cfg(any(test, feature = "testing"))]
mod seeded {
    use super::{Bug, ExtraBug};
    use std::cell::Cell;

    thread_local! {
        static ON: Cell<Option<Bug>> = const { Cell::new(None) };
        static EXTRA_ON: Cell<Option<ExtraBug>> = const { Cell::new(None) };
    }

    /// Returns `true` while this thread runs with that bug.
    pub(crate) fn is_extra_on(bug: ExtraBug) -> bool {
        EXTRA_ON.get() == Some(bug)
    }

    /// Runs `test` on this thread with the bug switched on. Returns its result, or its panic.
    pub fn with_extra<T>(bug: ExtraBug, test: impl FnOnce() -> T) -> std::thread::Result<T> {
        EXTRA_ON.set(Some(bug));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(test));
        EXTRA_ON.set(None);
        result
    }

    /// True while this thread runs with that bug.
    pub(crate) fn is_on(bug: Bug) -> bool {
        ON.get() == Some(bug)
    }

    /// Runs `test` with the bug, on this thread; what it panics with is its answer.
    pub fn with<T>(bug: Bug, test: impl FnOnce() -> T) -> std::thread::Result<T> {
        ON.set(Some(bug));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(test));
        ON.set(None);
        result
    }
}
