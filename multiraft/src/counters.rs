//! What a worker counts and times: plain numbers that the host exports as it likes. No metrics crate, no histograms.

use crate::room::Refusals;
use raft_core::Ignored;
use std::collections::BTreeMap;

/// Everything since the worker started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Counters {
    /// Turns taken.
    pub turns: u64,
    /// Groups that had work, summed over the turns.
    pub touched: u64,
    /// Groups that rest now: nothing is pending, and nobody speaks.
    pub resting: u64,
    /// Raft messages stepped.
    pub messages_in: u64,
    /// Notices taken.
    pub notices_in: u64,
    /// Replicas made because a member said so.
    pub created: u64,
    /// Such that were not made: the state machine said no, or there was no room.
    pub creations_refused: u64,
    /// Replicas that ended here.
    pub removed: u64,
    /// Replicas of other nodes that left a group and were heard to be gone.
    pub removals_confirmed: u64,
    /// Raft messages folded into frames.
    pub messages_out: u64,
    /// Messages for groups that do not live here.
    pub unknown_group: u64,
    /// Messages that another node than the sender's replica lives on has sent, or for another replica.
    pub misaddressed: u64,
    /// Messages to replicas that the membership no longer names.
    pub unroutable: u64,
    /// Messages without effect, by reason.
    pub ignored: BTreeMap<Ignored, u64>,
    /// Completions for an earlier life of a replica.
    pub stale_completions: u64,
    /// Log batches submitted.
    pub batches: u64,
    /// Entries in them.
    pub entries: u64,
    /// Proposals taken by a replica.
    pub proposed: u64,
    /// Entries applied.
    pub applied: u64,
    /// Reads evaluated.
    pub reads: u64,
    /// Requests refused because too much was waiting or the store was full.
    pub overloaded: u64,
    /// What was refused for want of room, by reason.
    pub refusals: Refusals,
    /// Proposals whose outcome is not known.
    pub unknown: u64,
    /// Times a replica here began to lead.
    pub elected: u64,
    /// Snapshots that replicas here ordered for peers: the log those need is truncated away.
    pub snapshots_wanted: u64,
    /// Snapshots that peers have taken.
    pub snapshots_sent: u64,
    /// Streams of snapshots that ended otherwise: refused, lost, given up.
    pub snapshots_failed: u64,
    /// Snapshots that took the place of a group's state here.
    pub snapshots_installed: u64,
    /// Snapshots that were not wanted here.
    pub snapshots_declined: u64,
    /// Signs that a member of a group forgot what it had promised.
    pub lapses: u64,
}
