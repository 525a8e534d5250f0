//! The plan of a recovery, as `plan -o json` prints it and `apply` reads it. `planner.rs` computes it.
//!
//! Fields with defaults are missing in plans of older versions. An older version rejects a plan that has the verdict `trimmed` or `created`,
//! so it never applies half of one.

use super::info::{Parent, Place};
use super::span::{Range, Span};
use crate::meta::Settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A recovered replica's term exceeds every known term by this much. The lost nodes cannot have held so many elections without the
/// others, so no remaining replica ever votes for one of them.
pub(super) const TERMS: u64 = 1 << 20;

/// Each new range reserves this many ids: its own, its replica's, and two for the keys behind it when it is cut out of another range.
pub(super) const IDS_PER_RANGE: u64 = 4;

/// The changes to make on all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    pub(super) cluster: String,
    /// Nodes that must never be started again.
    pub(super) lost: BTreeSet<u64>,
    /// The remaining nodes, as they were when the plan was made.
    pub(super) nodes: Vec<Seen>,
    /// Keys of which no usable copy is left. Each span gets an empty range. `None` if some nodes have no file and are not lost.
    pub(super) gaps: Option<Vec<Span>>,
    pub(super) items: Vec<Item>,
    /// Every span that has lost data or may have, in key order.
    #[serde(default)]
    pub(super) losses: Vec<Loss>,
    /// Ids below this one are in use, or the lost nodes may have used them.
    #[serde(default)]
    pub(super) next_id: u64,
    /// The initial state of the meta group, if it is created anew.
    #[serde(default)]
    pub(super) new_meta: Option<NewMeta>,
    /// Some files were collected by an older version, so the plan lacks the map and the state of merges.
    #[serde(default)]
    pub(super) has_old_files: bool,
    /// Copies of lost keys on remaining nodes that the recovery cannot use, and therefore deletes or overwrites.
    #[serde(default)]
    pub(super) unused_copies: Vec<UnusedCopy>,
    /// No file has a replica of the meta group that is certain to be current, so ranges and nodes may exist that the plan does not know.
    #[serde(default)]
    pub(super) may_miss_ranges: bool,
}

/// Keys that a replica holds, and that the recovery takes from an older copy or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnusedCopy {
    #[serde(flatten)]
    pub(super) span: Span,
    pub(super) node: u64,
    pub(super) range: u64,
    pub(super) reason: Obstacle,
}

/// The reason why a replica's data cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Obstacle {
    /// Its state differed from that of the other replicas.
    Barred,
    /// Its log removes it from its range, so the next start deletes it before it reaches any entry of the recovery.
    Removed,
    /// Its range was merged away.
    MergedAway,
    /// Its log has a split or a merge that the recovery cannot complete.
    Unfinished,
    /// Its range is deleted or continues with another replica, and a split cannot move the first key to a new range.
    Outdated,
}

/// The identity and state of a node's store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Seen {
    pub(super) node: u64,
    pub(super) file: String,
    pub(super) last_record: u64,
}

/// The plan for one range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Item {
    pub(super) id: u64,
    pub(super) range: Option<Range>,
    pub(super) verdict: Verdict,
    /// The replica that becomes the only voter, if the range is recovered or trimmed.
    pub(super) survivor: Option<Survivor>,
    /// Ranges that a split in the log will create without a majority. Only files of an older version leave any.
    pub(super) unborn: Vec<u64>,
    /// The first replica, if the range is created.
    #[serde(default)]
    pub(super) host: Option<Host>,
    /// An unused id under which a trimmed range splits off the keys that newer ranges own.
    #[serde(default)]
    pub(super) trim_id: Option<u64>,
    /// All replicas of the range are deleted.
    #[serde(default)]
    pub(super) is_deleted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Verdict {
    /// The range has its majority and is not changed.
    Works,
    /// The range continues with one replica.
    Recovered,
    /// The range continues with one replica, and gives up the keys from the first one on that a newer range owns.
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
pub(super) struct Survivor {
    pub(super) node: u64,
    pub(super) replica: u64,
    /// The end of its log. The whole log is committed, up to `cut`.
    pub(super) last: Place,
    /// The entries from this one on are dropped, because they would absorb a neighbour that has thawed.
    pub(super) cut: Option<u64>,
    /// The distance to the highest generation that any range with some of its keys is known to have had.
    pub(super) behind: u64,
    /// The last entry that is known to have been committed.
    pub(super) commit: u64,
    /// The lost nodes may have acknowledged writes that no other node has.
    pub(super) may_miss_writes: bool,
    /// The term in which it continues.
    pub(super) term: u64,
    /// The other replicas on remaining nodes, which are deleted.
    pub(super) ends: Vec<End>,
    /// The range has its majority, and is recovered only because the plan depends on its log.
    #[serde(default)]
    pub(super) has_majority: bool,
    /// If the range is frozen for a merge, it thaws.
    #[serde(default)]
    pub(super) thaws: bool,
    /// The split that creates the replica, if the node has not applied it yet.
    #[serde(default)]
    pub(super) parent: Option<Parent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct End {
    pub(super) node: u64,
    /// This replica and every lower one are deleted.
    pub(super) replica: u64,
}

/// The first replica of a new range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Host {
    pub(super) node: u64,
    pub(super) replica: u64,
    pub(super) term: u64,
    /// The range whose outdated replica on this node provides the data. `None` for a range that starts empty.
    pub(super) source: Option<u64>,
}

/// A span of keys that has lost data or may have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Loss {
    #[serde(flatten)]
    pub(super) span: Span,
    pub(super) missing: Missing,
    /// The range that serves these keys after the recovery.
    pub(super) range: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Missing {
    /// No usable copy is left. [`Plan::unused_copies`] lists the others.
    Everything,
    /// The remaining copy is from before a split, a merge or a change of replicas, so all later writes are missing.
    LaterWrites,
    /// The lost nodes were a majority, so they may have acknowledged writes that the remaining copy lacks. These are all writes since
    /// its node was last in step with them, which may be long ago.
    LastWrites,
}

/// The state that a new meta group takes over from the old one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewMeta {
    pub(super) settings: Settings,
    /// The labels that operators have set, by node.
    pub(super) labels: BTreeMap<u64, BTreeMap<String, String>>,
    /// Nodes that have left, whose ids must not be used again.
    pub(super) left: BTreeSet<u64>,
    /// Ranges that the old meta group recorded as merged away, and that hold the last copy of their keys.
    pub(super) revived: BTreeSet<u64>,
}

impl Item {
    pub(super) fn new(id: u64, range: Option<Range>, verdict: Verdict) -> Item {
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
    pub(super) fn served(&self) -> Option<&Range> {
        let serves = matches!(
            self.verdict,
            Verdict::Works | Verdict::Recovered | Verdict::Trimmed | Verdict::Created
        );
        self.range.as_ref().filter(|_| serves)
    }
}
