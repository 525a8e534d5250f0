//! Seeded bugs, which prove that the checkers can fail.
//!
//! Each bug breaks a guarantee in a way that no cluster tolerates. Most are adapters between the production
//! code and the simulated world. They are never enabled in an ordinary run.

use super::options::DiskKind;
use flotilla_history::rng::Rng;
use raft_core::testing::ExtraBug;
use std::fmt;
use store_redb::testing::RunBug;

/// A bug that can be seeded into a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The disk reports a write as durable before it is.
    DiskReportsEarly,
    /// The disk reports a follower's entries as durable before they are. Votes are reported correctly.
    DiskReportsEntriesEarly,
    /// The disk reports a checkpoint as durable before it is.
    DiskReportsCheckpointsEarly,
    /// The disk keeps the term over a crash, but not the vote.
    DiskForgetsVotes,
    /// The disk loses the end of a synced log in a crash.
    DiskLosesTail,
    /// The store is given terms without the votes in them.
    FileForgetsVotes,
    /// A store loses some rows of the applied state.
    FileLosesRows,
    /// A read treats a row that is not in memory as absent.
    ColdRowsSeemAbsent,
    /// An entry that misses the cache in the middle of a batch keeps its writes, and is applied again later.
    MissedEntryKeepsItsWrites,
    /// A batch that ends early also applies the next entry, which the next batch applies again.
    BatchRunsPastItsEnd,
    /// A read is answered before an earlier committed write of the same key, which waits for its rows to be
    /// read from disk.
    ReadOvertakesWriteOfItsKey,
    /// A merge of sorted runs drops tombstones whose keys are still in older runs.
    MergeDropsTombstones,
    /// The conversion of format 2 leaves out some rows.
    ConversionSkipsRows,
    /// The state machine of one node skips some commands.
    MachineSkipsEntry,
    /// A checkpoint claims to reflect an older entry than it does, so a restart applies entries twice.
    CheckpointRunsAhead,
    /// Majorities are counted over both halves of a joint membership together.
    UnionTallied,
    /// Learners count for majorities.
    LearnersCounted,
    /// A membership stays in force when its entry is replaced.
    MembershipSurvivesConflict,
    /// Installing a snapshot does not install its membership.
    MembershipSurvivesInstall,
    /// A leader begins a change of the membership while another one is not committed.
    SecondChangeInFlight,
    /// A joint membership is never left.
    JointNeverLeft,
    /// A snapshot of entries that are already committed replaces the log.
    OldSnapshotInstalled,
    /// Quiescent replicas ignore the loss of a node, so they never wake up.
    SleepsThroughLoss,
    /// A leader sends entries again when their acknowledgement is late.
    TimeoutResendsEntries,
    /// A node destroys a replica as soon as the entry that removes it is appended.
    NodeDestroysEarly,
    /// New replicas reuse the IDs of removed ones.
    IdsUsedAgain,
    /// Installing a snapshot keeps the replica's existing rows, and only adds those that it lacks.
    InstallMergesRows,
    /// The disk reports the installation of a snapshot as durable before it is.
    DiskReportsInstallsEarly,
    /// Two splits give their children the same ID.
    SplitReusesIds,
    /// One node splits one key later than the others.
    SplitMovesBorder,
    /// A child range starts one key after its parent's end.
    SplitLosesKey,
    /// A split does not raise its range's generation.
    SplitKeepsGeneration,
    /// A range still claims its child's keys after a split.
    SplitKeepsKeys,
    /// One node does not understand splits.
    SplitIsIgnored,
    /// One node gives the replicas of a child different IDs.
    ChildHasOtherIds,
    /// A child range is created without the last write of some key.
    ChildIsOlder,
    /// On one node only, a child range is created without the last write of some key.
    ChildIsOlderSomewhere,
    /// A node creates a child's replica on one worker while another worker already hosts it.
    ChildIsMadeTwice,
    /// A restart opens a child before the replay of its parent has created the child's state.
    ChildWaitsForNobody,
    /// Messages for a child go to the default worker for its group ID, not to the worker that hosts it.
    HostForgetsHomes,
    /// A range that moves to another worker loses the rows that it has written since the last checkpoint.
    RelocationDropsWrites,
    /// A long entry does not see the rows that a checkpoint is storing.
    ForkSkipsFrozen,
    /// Clients do not receive the new locations of keys after a split.
    GatewayForgetsSplits,
    /// A frozen range keeps serving reads.
    FrozenRangeAnswers,
    /// A range that has absorbed its neighbour's keys reports that it will never absorb them.
    MergeIsDenied,
    /// A range's leader is not notified when a freeze is applied.
    FreezeWakesNobody,
    /// A replica without a leader asks only the members that it knows whether it was removed.
    RemovedReplicaAsksOnlyMembers,
    /// A split writes the state of a child range, and that state is not deleted when the worker does not
    /// create the child's replica.
    UnbornChildIsKept,
    /// Voters are removed from a range before they have applied its split.
    VotersLeaveBeforeSplit,
    /// A node forgets to report some changes of its ranges to the meta group.
    ReportsAreForgotten,
    /// A node that starts uses its wall clock without comparing it with those of the others.
    ClockIsTrustedAtStart,
    /// The meta group allocates the same IDs twice.
    MetaForgetsGrants,
    /// The meta group applies admin requests without checking their conditions.
    MetaIgnoresConditions,
    /// A leader treats an operation as outdated once its range has changed, even if the operation made the
    /// change.
    LeaderDropsOperations,
    /// The scheduler waits for a silent node for ever.
    NobodyCountsAsDead,
    /// The scheduler ignores the zones of nodes.
    SchedulerIgnoresLabels,
    /// A leader that is to remove a dead voter removes another one.
    LiveVoterGoesForDead,
    /// A health report treats every replica as caught up.
    HealthIgnoresLag,
    /// A health report treats all running nodes as connected.
    HealthIgnoresCuts,
    /// A node that loses a link reports that its requests were never sent.
    LinkDeniesSending,
    /// Nodes forward writes without a fence.
    ForwardsAreUnfenced,
    /// Nodes accept a peer whose disk was rolled back.
    GateTakesOldDisks,
    /// The network turns refused votes into granted ones.
    NetworkForgesVotes,
    /// The network raises acknowledged positions by one.
    NetworkRaisesMatches,
    /// The network raises the leader's commit index by two.
    NetworkRaisesCommits,
    /// The network never carries some entries to the replicas of one node.
    NetworkStarvesNode,
    /// Every snapshot is rejected after its last piece, so the leader sends it again and again.
    SnapshotRestartsForEver,
    /// After the clients have stopped, a snapshot delivers only one piece every four seconds.
    SnapshotCrawls,
    /// A snapshot that continues after a broken stream gets other bytes, as if from a newer checkpoint.
    ResumedSnapshotDiffers,
    /// The network alters commands in transit.
    NetworkAltersCommands,
    /// A node answers reads from its own state without confirming that it is current.
    GatewayReadsLocally,
    /// A gateway lets reads be older than their clients allow.
    GatewayStretchesBounds,
    /// A gateway reports `Refused` when the outcome is unknown, as after a timeout.
    GatewayRefusesUnknowns,
    /// A gateway never delivers some answers.
    GatewayLosesAnswers,
    /// A `Lock` returns a list without its last element.
    LockReturnsOldRows,
    /// A `Resolve` deletes its intent without installing its changes.
    ResolveDropsChanges,
    /// An `Abort` deletes the commit record of its attempt, and reports that the attempt is aborted.
    AbortIgnoresRecord,
    /// A `Commit` reports success although its attempt was aborted.
    CommitIgnoresAbort,
    /// The home's `Lock` does not look for the stored answer of a marked request.
    LockIgnoresKeptAnswer,
    /// A commit record does not name the other participants, so a recovery resolves none of them.
    RecordOmitsParticipants,
    /// A plain write changes a locked key.
    WritesIgnoreLocks,
    /// A plain read returns the value of a locked key.
    ReadsIgnoreLocks,
    /// A split deletes its range's intents and commit records instead of waiting for them.
    SplitDropsIntents,
    /// Some commit records can never be deleted.
    ForgetIsRejected,
    /// A gateway does not repeat a read of several ranges although a transaction has just changed its keys.
    GatewayIgnoresAges,
    /// A range installs the changes of a program although a key has changed since the program read it.
    InstallIgnoresVersions,
    /// Deleting or replacing a large collection leaves no garbage row, so its members are never swept.
    DeleteOrphansMembers,
    /// Reaping a hidden interval also deletes the elements that were written into it.
    ReapDropsShadows,
    /// The sweeper deletes staged rows before the time that the range has promised.
    SweepTakesStagedRows,
    /// A write to a sorted set leaves the root of its index unchanged.
    RanksMissWrites,
    /// A collection with rows to reap does not enter the index of due times.
    DueTimesAreLost,
    /// A write to a string in pieces changes its head, but not a piece that exists.
    PieceIsNotRewritten,
    /// The installation of a long value leaves the garbage row of its staged pieces.
    InstalledValueKeepsMark,
    /// A transaction across ranges locks keys that a program has reserved.
    LocksPassReservations,
    /// A reservation ends after a second although its program renews it.
    RenewalsAreIgnored,
    /// A program that changes nothing sends no write, although its node has abandoned one to the same range.
    ProgramSkipsSettling,
    /// A marked write waits on a cut link until its timeout, although a relay reaches the leader.
    WritesStayOnCutLinks,
    /// A router retries and commits the writes that their callers have withdrawn.
    WithdrawalsAreIgnored,
    /// A range runs a write although its slot holds the same number or a higher one.
    RangeIgnoresSlot,
    /// The children of a split do not inherit the windows of their parent.
    SplitDropsWindows,
    /// A merge moves the keys of the right range without its windows.
    MergeDropsWindows,
    /// A sweep deletes expired slots without raising their floor.
    SweepKeepsFloor,
    /// A range applies the `Install` of delegated programs without its slot.
    ReceiptIsNotStored,
    /// A page of changes ends between two changes that have the same version after a merge.
    PageEndsWithinVersion,
    /// A reader whose changes were trimmed continues at the current position instead of getting `Compacted`.
    FloorIsIgnored,
    /// A merge moves the keys of a range without their history.
    MergeLosesHistory,
    /// A feed leaves out the expiry of keys.
    ExpiryIsNotRecorded,
    /// A range keeps only half of the history that its feed demands.
    HistoryIsTrimmedEarly,
    /// A range gets no upkeep entries after its feed is removed.
    HistoryOutlivesFeed,
    /// A node delivers the answers of its ranges as soon as it has captured them for a cut.
    CutHoldsNoAnswers,
    /// A node confirms its captures without checking that it still leads those ranges.
    CutSkipsConfirmation,
    /// A cut leaves out the changes of committed transactions that are not installed everywhere.
    CutDropsPending,
    /// An incremental backup includes the changes that follow its cut.
    ChainPassesItsCut,
    /// A restore removes the fence of each span as soon as that span is loaded.
    LoadRemovesFence,
    /// A range applies a delayed copy of an earlier step of a mirror.
    MirrorIgnoresSteps,
    /// A range stages a piece under a new generation if the earlier pieces were swept, instead of refusing it.
    StageRestartsAfterSweep,
    /// A range refuses a repeated adoption if the key was replaced since, although no sweep can have taken the pieces.
    AdoptionIgnoresPromise,
    /// A flush of many keys resets the counts of its range, but the store keeps their rows.
    FlushKeepsRows,
    /// A leader that transfers its leadership does not withdraw its published lease.
    LeaseOutlastsTransfer,
    /// A leader keeps its published lease while a committed entry, such as a split, waits to be applied.
    LeaseOutlastsSplit,
    /// A frozen range publishes its lease.
    LeasedReadIgnoresFreeze,
    /// A range with intents publishes its lease.
    LeasedReadIgnoresLocks,
    /// A leased read is answered while a cut holds the node's answers.
    LeasedReadIgnoresCut,
    /// A lease stays published while entries are applied, so that readers can see half an `MSET`.
    LeasedReadSeesHalfAnEntry,
    /// A leased read does not check the sequence number of its lease, so it misses a withdrawal. The simulator
    /// covers the check for an odd number. A unit test in `node/gateway/src/tests/leased_reads.rs` covers the
    /// second load of the number, after the read.
    LeasedReadIgnoresSequence,
    /// A restarted node extends its earlier lease grant, although its followers have forgotten their bonds.
    NodeGrantsRightAfterStart,
    /// A leader keeps counting on node grants during a transfer.
    NodeGrantsKeptInTransfer,
    /// A node grant that has expired during a one-way cut is extended afterwards.
    ExpiredNodeGrantRevives,
    /// A node relies on the full length of a node grant although clocks drift.
    NodeGrantIgnoresDrift,
    /// A node sends node heartbeats and asks for lease grants although one of its workers hangs.
    NodeIgnoresHungWorker,
    /// A quiescent leader does not notice that its disk hangs.
    RestingLeaderIgnoresDisk,
    /// A quiescent leader wakes up for a write that only waits for slow disks.
    LateWriteWakesLeader,
    /// A quiescent follower never applies the entries that it has deferred.
    RestingFollowerKeepsBacklog,
    /// A node whose clock was paused takes a new lease grant for the one that it had before.
    NodeGrantIdIgnored,
    /// A former leader with a hung disk never wakes the followers that missed its last messages.
    HungReplicaWakesNobody,
    /// A node that was down rejects the nodes that joined meanwhile.
    ReturningNodeRefusesNewcomers,
    /// A replica confirms a read although it is in another term than the read's leader.
    ConfirmationIgnoresTerm,
}

impl Bug {
    /// All seeded bugs.
    pub const ALL: [Bug; 137] = [
        Bug::DiskReportsEarly,
        Bug::DiskReportsEntriesEarly,
        Bug::DiskReportsCheckpointsEarly,
        Bug::DiskForgetsVotes,
        Bug::DiskLosesTail,
        Bug::FileForgetsVotes,
        Bug::FileLosesRows,
        Bug::ColdRowsSeemAbsent,
        Bug::MissedEntryKeepsItsWrites,
        Bug::BatchRunsPastItsEnd,
        Bug::ReadOvertakesWriteOfItsKey,
        Bug::MergeDropsTombstones,
        Bug::ConversionSkipsRows,
        Bug::MachineSkipsEntry,
        Bug::CheckpointRunsAhead,
        Bug::UnionTallied,
        Bug::LearnersCounted,
        Bug::MembershipSurvivesConflict,
        Bug::MembershipSurvivesInstall,
        Bug::SecondChangeInFlight,
        Bug::JointNeverLeft,
        Bug::OldSnapshotInstalled,
        Bug::SleepsThroughLoss,
        Bug::TimeoutResendsEntries,
        Bug::NodeDestroysEarly,
        Bug::IdsUsedAgain,
        Bug::InstallMergesRows,
        Bug::DiskReportsInstallsEarly,
        Bug::SplitReusesIds,
        Bug::SplitMovesBorder,
        Bug::SplitLosesKey,
        Bug::SplitKeepsGeneration,
        Bug::SplitKeepsKeys,
        Bug::SplitIsIgnored,
        Bug::ChildHasOtherIds,
        Bug::ChildIsOlder,
        Bug::ChildIsOlderSomewhere,
        Bug::ChildIsMadeTwice,
        Bug::ChildWaitsForNobody,
        Bug::HostForgetsHomes,
        Bug::RelocationDropsWrites,
        Bug::GatewayForgetsSplits,
        Bug::FrozenRangeAnswers,
        Bug::MergeIsDenied,
        Bug::FreezeWakesNobody,
        Bug::RemovedReplicaAsksOnlyMembers,
        Bug::UnbornChildIsKept,
        Bug::VotersLeaveBeforeSplit,
        Bug::ReportsAreForgotten,
        Bug::ClockIsTrustedAtStart,
        Bug::MetaForgetsGrants,
        Bug::MetaIgnoresConditions,
        Bug::LeaderDropsOperations,
        Bug::NobodyCountsAsDead,
        Bug::SchedulerIgnoresLabels,
        Bug::LiveVoterGoesForDead,
        Bug::HealthIgnoresLag,
        Bug::HealthIgnoresCuts,
        Bug::LinkDeniesSending,
        Bug::ForwardsAreUnfenced,
        Bug::GateTakesOldDisks,
        Bug::NetworkForgesVotes,
        Bug::NetworkRaisesMatches,
        Bug::NetworkRaisesCommits,
        Bug::NetworkStarvesNode,
        Bug::SnapshotRestartsForEver,
        Bug::SnapshotCrawls,
        Bug::ResumedSnapshotDiffers,
        Bug::NetworkAltersCommands,
        Bug::GatewayReadsLocally,
        Bug::GatewayStretchesBounds,
        Bug::GatewayRefusesUnknowns,
        Bug::GatewayLosesAnswers,
        Bug::LockReturnsOldRows,
        Bug::ResolveDropsChanges,
        Bug::AbortIgnoresRecord,
        Bug::CommitIgnoresAbort,
        Bug::LockIgnoresKeptAnswer,
        Bug::RecordOmitsParticipants,
        Bug::WritesIgnoreLocks,
        Bug::ReadsIgnoreLocks,
        Bug::SplitDropsIntents,
        Bug::ForgetIsRejected,
        Bug::GatewayIgnoresAges,
        Bug::InstallIgnoresVersions,
        Bug::DeleteOrphansMembers,
        Bug::ReapDropsShadows,
        Bug::SweepTakesStagedRows,
        Bug::RanksMissWrites,
        Bug::DueTimesAreLost,
        Bug::PieceIsNotRewritten,
        Bug::InstalledValueKeepsMark,
        Bug::LocksPassReservations,
        Bug::RenewalsAreIgnored,
        Bug::ProgramSkipsSettling,
        Bug::WritesStayOnCutLinks,
        Bug::WithdrawalsAreIgnored,
        Bug::RangeIgnoresSlot,
        Bug::SplitDropsWindows,
        Bug::MergeDropsWindows,
        Bug::SweepKeepsFloor,
        Bug::ReceiptIsNotStored,
        Bug::PageEndsWithinVersion,
        Bug::FloorIsIgnored,
        Bug::MergeLosesHistory,
        Bug::ExpiryIsNotRecorded,
        Bug::HistoryIsTrimmedEarly,
        Bug::HistoryOutlivesFeed,
        Bug::CutHoldsNoAnswers,
        Bug::CutSkipsConfirmation,
        Bug::CutDropsPending,
        Bug::ChainPassesItsCut,
        Bug::LoadRemovesFence,
        Bug::MirrorIgnoresSteps,
        Bug::LeaseOutlastsTransfer,
        Bug::LeaseOutlastsSplit,
        Bug::LeasedReadIgnoresFreeze,
        Bug::LeasedReadIgnoresLocks,
        Bug::LeasedReadIgnoresCut,
        Bug::LeasedReadSeesHalfAnEntry,
        Bug::LeasedReadIgnoresSequence,
        Bug::NodeGrantsRightAfterStart,
        Bug::NodeGrantsKeptInTransfer,
        Bug::ExpiredNodeGrantRevives,
        Bug::NodeGrantIgnoresDrift,
        Bug::NodeIgnoresHungWorker,
        Bug::RestingLeaderIgnoresDisk,
        Bug::ForkSkipsFrozen,
        Bug::StageRestartsAfterSweep,
        Bug::AdoptionIgnoresPromise,
        Bug::FlushKeepsRows,
        Bug::LateWriteWakesLeader,
        Bug::RestingFollowerKeepsBacklog,
        Bug::NodeGrantIdIgnored,
        Bug::HungReplicaWakesNobody,
        Bug::ReturningNodeRefusesNewcomers,
        Bug::ConfirmationIgnoresTerm,
    ];

    /// Returns a random bug for half of all seeds. A search gives such a seed the faults of that bug, because
    /// faults that expose a seeded bug also expose real bugs nearby.
    pub fn draw(seed: u64) -> Option<Bug> {
        let mut rng = Rng::new(seed).fork("faults of a bug");
        rng.chance(500).then(|| rng.pick(&Bug::ALL))
    }

    /// Returns the kind of disk that this bug needs, if it needs a specific one.
    pub(super) fn disk(self) -> Option<DiskKind> {
        match self {
            Bug::DiskReportsEarly
            | Bug::MachineSkipsEntry
            | Bug::DiskReportsEntriesEarly
            | Bug::DiskReportsCheckpointsEarly
            | Bug::DiskForgetsVotes
            | Bug::DiskLosesTail
            | Bug::CheckpointRunsAhead
            | Bug::IdsUsedAgain
            | Bug::ResumedSnapshotDiffers
            | Bug::InstallMergesRows
            | Bug::ReturningNodeRefusesNewcomers
            | Bug::DiskReportsInstallsEarly => Some(DiskKind::Model),
            Bug::FileForgetsVotes
            | Bug::FileLosesRows
            | Bug::ColdRowsSeemAbsent
            | Bug::MissedEntryKeepsItsWrites
            | Bug::BatchRunsPastItsEnd
            | Bug::ReadOvertakesWriteOfItsKey
            | Bug::MergeDropsTombstones
            | Bug::ConversionSkipsRows
            | Bug::ClockIsTrustedAtStart
            | Bug::SplitReusesIds
            | Bug::SplitMovesBorder
            | Bug::SplitLosesKey
            | Bug::SplitKeepsGeneration
            | Bug::SplitKeepsKeys
            | Bug::SplitIsIgnored
            | Bug::ChildHasOtherIds
            | Bug::ChildIsOlder
            | Bug::ChildIsOlderSomewhere
            | Bug::ChildIsMadeTwice
            | Bug::ChildWaitsForNobody
            | Bug::HostForgetsHomes
            | Bug::RelocationDropsWrites
            | Bug::ForkSkipsFrozen
            | Bug::GatewayForgetsSplits
            | Bug::FrozenRangeAnswers
            | Bug::MergeIsDenied
            | Bug::FreezeWakesNobody
            | Bug::RemovedReplicaAsksOnlyMembers
            | Bug::UnbornChildIsKept
            | Bug::VotersLeaveBeforeSplit
            | Bug::ReportsAreForgotten
            | Bug::MetaForgetsGrants
            | Bug::SnapshotCrawls
            | Bug::ForwardsAreUnfenced
            | Bug::ConfirmationIgnoresTerm
            | Bug::LinkDeniesSending => Some(DiskKind::NodeFile),
            _ => (self.needs_placement()
                || self.needs_transactions()
                || self.needs_feeds()
                || self.needs_leases())
            .then_some(DiskKind::NodeFile),
        }
    }

    /// Returns `true` if the bug shows only in runs where ranges split.
    pub(super) fn needs_splits(self) -> bool {
        matches!(
            self,
            Bug::SplitReusesIds
                | Bug::SplitMovesBorder
                | Bug::SplitLosesKey
                | Bug::SplitKeepsGeneration
                | Bug::SplitKeepsKeys
                | Bug::SplitIsIgnored
                | Bug::ChildHasOtherIds
                | Bug::ChildIsOlder
                | Bug::ChildIsOlderSomewhere
                | Bug::ChildIsMadeTwice
                | Bug::ChildWaitsForNobody
                | Bug::HostForgetsHomes
                | Bug::RelocationDropsWrites
                | Bug::GatewayForgetsSplits
                | Bug::FrozenRangeAnswers
                | Bug::MergeIsDenied
                | Bug::ReportsAreForgotten
                | Bug::MetaForgetsGrants
        )
    }

    /// Returns `true` if the bug shows only in runs where ranges merge.
    pub(super) fn needs_merges(self) -> bool {
        matches!(self, Bug::FrozenRangeAnswers | Bug::MergeIsDenied)
    }

    /// Returns `true` if the bug shows only in runs with automatic placement.
    pub(super) fn needs_placement(self) -> bool {
        matches!(
            self,
            Bug::LeaderDropsOperations
                | Bug::MetaIgnoresConditions
                | Bug::NobodyCountsAsDead
                | Bug::SchedulerIgnoresLabels
                | Bug::LiveVoterGoesForDead
        )
    }

    /// Returns `true` if the bug shows only in runs with transactions across ranges.
    pub(super) fn needs_transactions(self) -> bool {
        matches!(
            self,
            Bug::LockReturnsOldRows
                | Bug::ResolveDropsChanges
                | Bug::AbortIgnoresRecord
                | Bug::CommitIgnoresAbort
                | Bug::LockIgnoresKeptAnswer
                | Bug::RecordOmitsParticipants
                | Bug::WritesIgnoreLocks
                | Bug::ReadsIgnoreLocks
                | Bug::SplitDropsIntents
                | Bug::ForgetIsRejected
                | Bug::GatewayIgnoresAges
                | Bug::InstallIgnoresVersions
                | Bug::DeleteOrphansMembers
                | Bug::ReapDropsShadows
                | Bug::SweepTakesStagedRows
                | Bug::RanksMissWrites
                | Bug::DueTimesAreLost
                | Bug::PieceIsNotRewritten
                | Bug::InstalledValueKeepsMark
                | Bug::LocksPassReservations
                | Bug::RenewalsAreIgnored
                | Bug::ProgramSkipsSettling
                | Bug::WritesStayOnCutLinks
                | Bug::WithdrawalsAreIgnored
                | Bug::RangeIgnoresSlot
                | Bug::SplitDropsWindows
                | Bug::MergeDropsWindows
                | Bug::SweepKeepsFloor
                | Bug::ReceiptIsNotStored
        )
    }

    /// Returns `true` if the bug shows only in runs with feeds, cuts and restores.
    pub(super) fn needs_feeds(self) -> bool {
        matches!(
            self,
            Bug::PageEndsWithinVersion
                | Bug::FloorIsIgnored
                | Bug::MergeLosesHistory
                | Bug::ExpiryIsNotRecorded
                | Bug::HistoryIsTrimmedEarly
                | Bug::HistoryOutlivesFeed
                | Bug::CutHoldsNoAnswers
                | Bug::CutSkipsConfirmation
                | Bug::CutDropsPending
                | Bug::ChainPassesItsCut
                | Bug::LoadRemovesFence
                | Bug::MirrorIgnoresSteps
                | Bug::StageRestartsAfterSweep
                | Bug::AdoptionIgnoresPromise
                | Bug::FlushKeepsRows
        )
    }

    /// Returns `true` if the bug shows only in runs with leased reads.
    pub fn needs_leases(self) -> bool {
        matches!(
            self,
            Bug::LeaseOutlastsTransfer
                | Bug::LeaseOutlastsSplit
                | Bug::LeasedReadIgnoresFreeze
                | Bug::LeasedReadIgnoresLocks
                | Bug::LeasedReadIgnoresCut
                | Bug::LeasedReadSeesHalfAnEntry
                | Bug::LeasedReadIgnoresSequence
        )
    }

    /// Returns `true` if the bug shows only in runs with node leases.
    pub fn needs_node_leases(self) -> bool {
        matches!(
            self,
            Bug::NodeGrantsRightAfterStart
                | Bug::NodeGrantsKeptInTransfer
                | Bug::ExpiredNodeGrantRevives
                | Bug::NodeGrantIgnoresDrift
                | Bug::NodeIgnoresHungWorker
                | Bug::RestingLeaderIgnoresDisk
                | Bug::LateWriteWakesLeader
                | Bug::RestingFollowerKeepsBacklog
                | Bug::NodeGrantIdIgnored
                | Bug::HungReplicaWakesNobody
        )
    }

    /// Returns `true` if all nodes have the bug. Some bugs are seeded on one node only, because replicas that
    /// share them would still agree.
    pub(super) fn is_everywhere(self) -> bool {
        !matches!(
            self,
            Bug::MachineSkipsEntry
                | Bug::SplitMovesBorder
                | Bug::SplitIsIgnored
                | Bug::ChildHasOtherIds
                | Bug::ChildIsOlderSomewhere
        )
    }

    /// Returns the corresponding bug inside raft-core, if there is one.
    pub(super) fn of_core(self) -> Option<raft_core::testing::Bug> {
        match self {
            Bug::UnionTallied => Some(raft_core::testing::Bug::UnionTallied),
            Bug::LearnersCounted => Some(raft_core::testing::Bug::LearnersCounted),
            Bug::MembershipSurvivesConflict => Some(raft_core::testing::Bug::MembershipSurvivesConflict),
            Bug::MembershipSurvivesInstall => Some(raft_core::testing::Bug::MembershipSurvivesInstall),
            Bug::SecondChangeInFlight => Some(raft_core::testing::Bug::SecondChangeInFlight),
            Bug::JointNeverLeft => Some(raft_core::testing::Bug::JointNeverLeft),
            Bug::OldSnapshotInstalled => Some(raft_core::testing::Bug::OldSnapshotInstalled),
            Bug::SleepsThroughLoss => Some(raft_core::testing::Bug::SleepsThroughLoss),
            _ => None,
        }
    }

    /// Returns the corresponding bug in raft-core's second list, if there is one.
    pub(super) fn extra_of_core(self) -> Option<ExtraBug> {
        match self {
            Bug::TimeoutResendsEntries => Some(ExtraBug::TimeoutResendsEntries),
            Bug::LeaseOutlastsSplit | Bug::LeasedReadSeesHalfAnEntry => Some(ExtraBug::LeaseIgnoresUnapplied),
            Bug::NodeGrantsRightAfterStart => Some(ExtraBug::NodeGrantsRightAfterStart),
            Bug::NodeGrantsKeptInTransfer => Some(ExtraBug::NodeGrantsKeptInTransfer),
            Bug::ExpiredNodeGrantRevives => Some(ExtraBug::ExpiredNodeGrantRevives),
            Bug::NodeGrantIgnoresDrift => Some(ExtraBug::NodeGrantIgnoresDrift),
            Bug::RestingLeaderIgnoresDisk => Some(ExtraBug::RestingLeaderIgnoresDisk),
            Bug::LateWriteWakesLeader => Some(ExtraBug::LateWriteWakesLeader),
            Bug::RestingFollowerKeepsBacklog => Some(ExtraBug::RestingFollowerKeepsBacklog),
            Bug::NodeGrantIdIgnored => Some(ExtraBug::NodeGrantIdIgnored),
            Bug::HungReplicaWakesNobody => Some(ExtraBug::HungReplicaWakesNobody),
            _ => None,
        }
    }

    /// Returns the corresponding bug inside store-redb, if there is one.
    pub(super) fn of_store(self) -> Option<RunBug> {
        match self {
            Bug::MergeDropsTombstones => Some(RunBug::DropsTombstones),
            Bug::ConversionSkipsRows => Some(RunBug::ConversionSkipsRows),
            Bug::RelocationDropsWrites => Some(RunBug::ReleaseDropsWrites),
            Bug::ForkSkipsFrozen => Some(RunBug::ForkSkipsFrozen),
            _ => None,
        }
    }

    /// Returns the bug with this name, or an error that lists the valid names.
    pub fn parse(name: &str) -> Result<Bug, String> {
        let found = Bug::ALL.into_iter().find(|bug| bug.to_string() == name);
        found.ok_or_else(|| {
            let names = Bug::ALL.map(|bug| bug.to_string()).join(", ");
            format!("no such bug; there are {names}")
        })
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
