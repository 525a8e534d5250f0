//! The types of a recovery plan, which `plan -o json` prints and `apply` reads. `planner.rs` computes the
//! plan.
//!
//! Fields with defaults are missing in plans from older versions. An older version rejects a plan that has
//! the verdict `trimmed` or `created`, so it never applies only part of one.

use crate::info::{Parent, Place};
use crate::span::{Range, Span};
use flotilla_meta::Settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The amount by which a recovered replica's term exceeds every known term. The lost nodes cannot have held
/// this many elections on their own, so no remaining replica ever votes for one of them.
pub(crate) const TERMS: u64 = 1 << 20;

/// The number of IDs reserved for each new range. One is for the range and one for its replica. If the range
/// is split out of another one, the other two are for the part that follows it in key order.
pub(crate) const IDS_PER_RANGE: u64 = 4;

/// A recovery plan, which lists the changes to make on all remaining nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    pub cluster: String,
    /// Nodes that must never be started again.
    pub lost: BTreeSet<u64>,
    /// The remaining nodes, as they were when the plan was made.
    pub nodes: Vec<Seen>,
    /// The key spans of which no usable copy is left. Each gets an empty range. `None` if some nodes have no
    /// collected file and are not declared lost.
    pub gaps: Option<Vec<Span>>,
    pub items: Vec<Item>,
    /// Every span that has lost data or may have, in key order.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// The lowest ID that is safe to use. Lower IDs are in use, or the lost nodes may have used them.
    #[serde(default)]
    pub next_id: u64,
    /// The initial state of the meta group, if the recovery creates a new one.
    #[serde(default)]
    pub new_meta: Option<NewMeta>,
    /// Always `false`. It remains for programs that read the JSON of a plan.
    #[serde(default)]
    pub has_old_files: bool,
    /// Copies of lost keys on remaining nodes that the recovery cannot use, and therefore deletes or overwrites.
    #[serde(default)]
    pub unused_copies: Vec<UnusedCopy>,
    /// Whether ranges and nodes unknown to the plan may exist, because no collected replica of the meta group
    /// is certain to be current.
    #[serde(default)]
    pub may_miss_ranges: bool,
}

/// A replica's copy of a key span that the recovery discards, using an older copy or an empty range instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedCopy {
    #[serde(flatten)]
    pub span: Span,
    pub node: u64,
    pub range: u64,
    pub reason: Obstacle,
}

/// The reason why a replica's data cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Obstacle {
    /// The replica is quarantined, because its state differed from that of the other replicas.
    Barred,
    /// The replica's log removes it from its range, so the next start deletes it before it reaches any entry
    /// of the recovery.
    Removed,
    /// The replica's range was merged into another range.
    MergedAway,
    /// The replica's log has a split or a merge that the recovery cannot complete.
    Unfinished,
    /// The replica's range is deleted or continues with another replica, and a split cannot move its first
    /// key to a new range.
    Outdated,
}

/// The identity and last log record of a node's store at the time of `collect`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Seen {
    pub node: u64,
    pub file: String,
    pub last_record: u64,
}

/// The plan for one range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Item {
    pub id: u64,
    pub range: Option<Range>,
    pub verdict: Verdict,
    /// The replica that becomes the only voter, if the range is recovered or trimmed.
    pub survivor: Option<Survivor>,
    /// The ranges that a split in the log will create without a usable replica.
    pub unborn: Vec<u64>,
    /// The range's first replica, if the recovery creates the range.
    #[serde(default)]
    pub host: Option<Host>,
    /// An unused range ID, under which a trimmed range splits off the keys that newer ranges own.
    #[serde(default)]
    pub trim_id: Option<u64>,
    /// Whether the recovery deletes all replicas of the range.
    #[serde(default)]
    pub is_deleted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// The range has its majority and is not changed.
    Works,
    /// The range continues with one replica.
    Recovered,
    /// The range continues with one replica, and drops all keys starting at the first one that a newer range
    /// owns.
    Trimmed,
    /// The recovery creates the range.
    Created,
    /// No usable replica is left.
    Gone,
    /// A newer range owns the range's first key.
    Outdated,
    /// The range was merged away and cannot serve again, although no other replica has its keys.
    MergedAway,
}

/// The replica that becomes the only voter of its range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Survivor {
    pub node: u64,
    pub replica: u64,
    /// The last entry of the replica's log. The recovery commits the whole log, except for the entries
    /// dropped by `cut`.
    pub last: Place,
    /// The index from which entries are dropped, because they would merge in a neighbour that has since been
    /// unfrozen.
    pub cut: Option<u64>,
    /// The number of generations by which the replica lags the highest known generation of any range that
    /// held some of its keys.
    pub behind: u64,
    /// The index of the last entry that is known to be committed.
    pub commit: u64,
    /// Whether the lost nodes may have acknowledged writes that no remaining node has.
    pub may_miss_writes: bool,
    /// The new term in which the replica continues.
    pub term: u64,
    /// The other replicas on remaining nodes, which are deleted.
    pub ends: Vec<End>,
    /// Whether the range still has a majority, and is recovered only because the plan depends on its log.
    #[serde(default)]
    pub has_majority: bool,
    /// Whether the recovery unfreezes the range if it is frozen for a merge.
    #[serde(default)]
    pub thaws: bool,
    /// The split that creates the replica, if the node has not applied it yet.
    #[serde(default)]
    pub parent: Option<Parent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub node: u64,
    /// The highest replica ID to delete on the node. Replicas of the range with lower IDs are deleted too.
    pub replica: u64,
}

/// The first replica of a new range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub node: u64,
    pub replica: u64,
    pub term: u64,
    /// The range whose outdated replica on this node provides the data. `None` for a range that starts empty.
    pub source: Option<u64>,
}

/// A span of keys that has lost data or may have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    #[serde(flatten)]
    pub span: Span,
    pub missing: Missing,
    /// The range that serves these keys after the recovery.
    pub range: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Missing {
    /// No usable copy of the keys is left. [`Plan::unused_copies`] lists any unusable ones.
    Everything,
    /// The remaining copy is from before a split, a merge or a change of replicas, so all later writes are missing.
    LaterWrites,
    /// The lost nodes were a majority, so they may have acknowledged writes that the remaining copy lacks.
    /// This affects all writes since its node was last up to date, which may be long ago.
    LastWrites,
}

/// The state that a new meta group takes over from the old one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewMeta {
    pub settings: Settings,
    /// The labels that operators have set, by node.
    pub labels: BTreeMap<u64, BTreeMap<String, String>>,
    /// The nodes that have left the cluster, whose IDs must not be reused.
    pub left: BTreeSet<u64>,
    /// Ranges that the old meta group recorded as merged away, and that hold the last copy of their keys.
    pub revived: BTreeSet<u64>,
}

impl Item {
    pub(crate) fn new(id: u64, range: Option<Range>, verdict: Verdict) -> Item {
        Item {
            id,
            range,
            verdict,
            survivor: None,
            unborn: Vec::new(),
            host: None,
            trim_id: None,
            is_deleted: false,
        }
    }

    /// Returns the range's keys and generation if it serves after the recovery.
    pub(crate) fn served(&self) -> Option<&Range> {
        let serves = matches!(
            self.verdict,
            Verdict::Works | Verdict::Recovered | Verdict::Trimmed | Verdict::Created
        );
        self.range.as_ref().filter(|_| serves)
    }
}
