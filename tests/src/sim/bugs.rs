//! Faults that no cluster survives, seeded on purpose: adapters between the production code and the simulated world
//! that break a promise. Each proves that a checker can fire. Never on in an ordinary run.

use super::options::DiskKind;
use std::fmt;
use store_redb::testing::RunBug;

/// A broken part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// The disk reports a write as durable before it is.
    DiskReportsEarly,
    /// The same, but only for a follower's entries, not for votes.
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
    /// A read takes a row that is not in memory for absent.
    ColdRowsSeemAbsent,
    /// A read overtakes a committed write of its own key that waits for a load.
    ReadOvertakesWriteOfItsKey,
    /// A merge of sorted runs drops tombstones whose keys are still in older runs.
    MergeDropsTombstones,
    /// The conversion of format 2 leaves out some rows.
    ConversionSkipsRows,
    /// The state machine of one node skips some commands.
    MachineSkipsEntry,
    /// A checkpoint claims to reflect an older entry than it does: a restart applies twice.
    CheckpointRunsAhead,
    /// Majorities are counted over both halves of a joint membership together.
    UnionTallied,
    /// Learners count for majorities.
    LearnersCounted,
    /// A membership stays in force when its entry is replaced.
    MembershipSurvivesConflict,
    /// A snapshot does not bring its membership.
    MembershipSurvivesInstall,
    /// A leader begins a change of the membership while another one is not committed.
    SecondChangeInFlight,
    /// A joint membership is never left.
    JointNeverLeft,
    /// A snapshot of what is committed already takes the place of the log.
    OldSnapshotInstalled,
    /// Replicas at rest do not heed that a node was lost: they never wake.
    SleepsThroughLoss,
    /// A leader sends entries again when their acknowledgement is late.
    TimeoutResendsEntries,
    /// A node ends a replica as soon as the entry that removes it is appended.
    NodeBuriesEarly,
    /// Replicas that are added have the ids of those that were removed before.
    IdsUsedAgain,
    /// An install keeps the rows that were there, and adds the others.
    InstallMergesRows,
    /// The disk reports an install as durable before it is.
    DiskReportsInstallsEarly,
    /// Two splits give their children the same id.
    SplitReusesIds,
    /// One node splits one key later than the others.
    SplitMovesBorder,
    /// A child begins one key behind its parent's end.
    SplitLosesKey,
    /// A split does not raise its range's generation.
    SplitKeepsGeneration,
    /// A range that was split still claims what its child has.
    SplitKeepsKeys,
    /// One node does not understand splits.
    SplitIsIgnored,
    /// One node gives the replicas of a child other ids.
    ChildHasOtherIds,
    /// A child is born without the last write of some key.
    ChildIsOlder,
    /// The same on one node.
    ChildIsOlderSomewhere,
    /// A node makes a replica of a child on one worker while another one has it.
    ChildIsMadeTwice,
    /// A restart opens a child before its parent's replay has made its state.
    ChildWaitsForNobody,
    /// What is said to a child goes to the worker that its number names.
    HostForgetsHomes,
    /// Clients are not told where keys went.
    GatewayForgetsSplits,
    /// A frozen range goes on serving reads.
    FrozenRangeAnswers,
    /// A range that has its neighbour's keys says that it will never take them.
    MergeIsDenied,
    /// A range's leader is not notified when a freeze is applied.
    FreezeWakesNobody,
    /// A replica without a leader asks only the members that it knows whether it was removed.
    RemovedReplicaAsksOnlyMembers,
    /// The state that a split made for a child stays, although the worker does not create the child.
    UnbornChildIsKept,
    /// Voters are removed from a range before they have applied its split.
    VotersLeaveBeforeSplit,
    /// A node forgets to report some changes of its ranges to the meta group.
    ReportsAreForgotten,
    /// A node that starts uses its wall clock without comparing it with those of the others.
    ClockIsTrustedAtStart,
    /// The meta group gives the same ids again.
    MetaForgetsGrants,
    /// The meta group applies orders without checking their conditions.
    MetaIgnoresConditions,
    /// A leader takes an operation for outdated once its range has changed, be it by the operation itself.
    LeaderDropsOperations,
    /// The scheduler waits for a silent node for ever.
    NobodyCountsAsDead,
    /// The scheduler does not see in which zones nodes are.
    SchedulerIgnoresLabels,
    /// A leader that is to remove a dead voter removes another one.
    LiveVoterGoesForDead,
    /// A survey of health takes every replica for caught up.
    SurveyIgnoresLag,
    /// A survey of health takes all running nodes for linked.
    SurveyIgnoresCuts,
    /// A node whose link is lost says that nothing had left it.
    LinkDeniesSending,
    /// Nodes forward writes without a fence.
    ForwardsAreUnfenced,
    /// Nodes do not mind that another one's disk knows less than it did.
    GateTakesOldDisks,
    /// The network turns refused votes into granted ones.
    NetworkForgesVotes,
    /// The network raises acknowledged positions by one.
    NetworkRaisesMatches,
    /// The network raises the leader's commit index by two.
    NetworkRaisesCommits,
    /// The network never carries some entries to the replicas of one node.
    NetworkStarvesNode,
    /// The network alters commands on their way.
    NetworkAltersCommands,
    /// A node answers reads from its own state, asking no one.
    GatewayReadsLocally,
    /// A gateway lets reads be older than their clients allow.
    GatewayStretchesBounds,
    /// A gateway says `Refused` where the outcome is unknown, as after a timeout.
    GatewayRefusesUnknowns,
    /// A gateway never delivers some answers.
    GatewayLosesAnswers,
}

impl Bug {
    /// All of them.
    pub const ALL: [Bug; 67] = [
        Bug::DiskReportsEarly,
        Bug::DiskReportsEntriesEarly,
        Bug::DiskReportsCheckpointsEarly,
        Bug::DiskForgetsVotes,
        Bug::DiskLosesTail,
        Bug::FileForgetsVotes,
        Bug::FileLosesRows,
        Bug::ColdRowsSeemAbsent,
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
        Bug::NodeBuriesEarly,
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
        Bug::SurveyIgnoresLag,
        Bug::SurveyIgnoresCuts,
        Bug::LinkDeniesSending,
        Bug::ForwardsAreUnfenced,
        Bug::GateTakesOldDisks,
        Bug::NetworkForgesVotes,
        Bug::NetworkRaisesMatches,
        Bug::NetworkRaisesCommits,
        Bug::NetworkStarvesNode,
        Bug::NetworkAltersCommands,
        Bug::GatewayReadsLocally,
        Bug::GatewayStretchesBounds,
        Bug::GatewayRefusesUnknowns,
        Bug::GatewayLosesAnswers,
    ];

    /// The kind of disk that is broken so, if it is the disk.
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
            | Bug::InstallMergesRows
            | Bug::DiskReportsInstallsEarly => Some(DiskKind::Model),
            Bug::FileForgetsVotes
            | Bug::FileLosesRows
            | Bug::ColdRowsSeemAbsent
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
            | Bug::GatewayForgetsSplits
            | Bug::FrozenRangeAnswers
            | Bug::MergeIsDenied
            | Bug::FreezeWakesNobody
            | Bug::RemovedReplicaAsksOnlyMembers
            | Bug::UnbornChildIsKept
            | Bug::VotersLeaveBeforeSplit
            | Bug::ReportsAreForgotten
            | Bug::MetaForgetsGrants
            | Bug::ForwardsAreUnfenced
            | Bug::LinkDeniesSending => Some(DiskKind::NodeFile),
            _ => self.needs_placement().then_some(DiskKind::NodeFile),
        }
    }

    /// It shows only where ranges split.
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
                | Bug::GatewayForgetsSplits
                | Bug::FrozenRangeAnswers
                | Bug::MergeIsDenied
                | Bug::ReportsAreForgotten
                | Bug::MetaForgetsGrants
        )
    }

    /// It shows only where ranges merge.
    pub(super) fn needs_merges(self) -> bool {
        matches!(self, Bug::FrozenRangeAnswers | Bug::MergeIsDenied)
    }

    /// It shows only where the cluster places its replicas itself.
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

    /// False: a fault that all replicas share is no disagreement, so only one node has it.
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

    /// The line of raft-core that is broken, if it is one.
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

    /// Returns the line of store-redb that is broken, if it is one.
    pub(super) fn of_store(self) -> Option<RunBug> {
        match self {
            Bug::MergeDropsTombstones => Some(RunBug::DropsTombstones),
            Bug::ConversionSkipsRows => Some(RunBug::ConversionSkipsRows),
            _ => None,
        }
    }

    /// The bug with this name, as printed.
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
