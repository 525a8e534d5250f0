//! Maintains the roster, a node's durable record of the other nodes' addresses and disks.
//!
//! Raft assumes that disks never lose acknowledged data. So a node that returns with a different disk, or
//! with an older copy of its disk, is refused a link and must stop. No vote or entry is exchanged before both
//! sides have recorded each other durably.
//!
//! Each node announces its most recent starts, and reports its durable log position once a second
//! (`heartbeats.rs`). [`disk_history`] compares them. A rejected node records the rejection on its disk and
//! refuses to start again. Otherwise a supervisor would restart it until the revealing starts had dropped out
//! of its list.
//!
//! Each node also announces its feature level. A node with a lower level than the one in use is refused,
//! because it could not apply the entries of that level.
//!
//! Nodes share the nodes that they know and those that are forgotten. A joining node therefore needs only one
//! address, and rejects the same disks as the others.

use super::Error;
use super::codec::{decode, encode_plain};
use crate::disk_history::{self, NOT_TOLD, STARTS_MAX, Start};
use crate::parts::{Cause, OpenStorage, Rejection};
use crate::types::{GroupId, NodeId};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The feature level of this version. Level 1 adds the log entries of sessions and imports, and level 2 adds
/// the deletion of groups and the meta group.
pub(super) const LEVEL: u16 = 2;
/// The level that every start puts into use. Higher ones wait until a program needs them, so that nodes of 0.1.4
/// can run beside new ones until then.
const INITIAL_LEVEL: u16 = 1;
/// The size of the largest introduction that transport-quic accepts.
const INTRODUCTION_BYTES_MAX: usize = 512;

/// The identity that a node announces when a link is established.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub(super) disk: [u8; 16],
    pub(super) address: String,
    /// The size in bytes of the largest entry payload that the node's log accepts.
    pub(super) payload_bytes_max: usize,
    /// The node's recent starts as pairs of an incarnation and a random number, oldest first.
    pub(super) starts: Vec<(u64, u32)>,
    /// The newest log record that each start found, by incarnation. A roster of release 0.1.1 has none.
    #[serde(default)]
    records: BTreeMap<u64, u64>,
    /// The node's feature level, which is 0 in a roster of release 0.1.1.
    #[serde(default)]
    pub(super) level: u16,
    /// The last start in which the node met a peer and the first ones after it, once they have left `starts`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<(u64, u32)>,
    /// The value of [`Known::last_meeting`] when the node started. A roster of release 0.1.2 has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_meeting: Option<u64>,
}

/// The durable content of the roster. It is also sent to peers, which learn from it the known nodes
/// (including the sender) and the forgotten ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) met: BTreeMap<NodeId, Introduction>,
    pub(super) forgotten: BTreeSet<NodeId>,
    /// The reason why this disk was rejected. If it is set, the node refuses to start.
    pub(super) rejected: Option<String>,
    /// The last incarnation in which this node accepted a link with another node.
    pub(super) last_meeting: u64,
    /// The newest log record that each node has reported to this one as durable.
    #[serde(default)]
    pub(super) heard: BTreeMap<NodeId, u64>,
    /// The highest feature level whose entries a leader may have written.
    #[serde(default)]
    pub(super) level_in_use: u16,
    /// The founders to which this node is bound, for each group whose replica here may not be durable yet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) bindings: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// The highest term that a forced removal in this cluster may have used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) forced_term: Option<u64>,
    /// For each group, the index up to which this node's database may come from a snapshot instead of its
    /// log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) imported: BTreeMap<GroupId, u64>,
    /// The deleted groups that may still be in this node's database.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) deleting: BTreeSet<GroupId>,
}

/// A node's record of the other nodes, together with the storage that persists it.
pub(super) struct Roster {
    node: NodeId,
    /// The peer addresses that the application configured for this start.
    named: BTreeMap<NodeId, String>,
    /// The current content of the roster. This lock is never held during disk I/O.
    pub(super) known: Mutex<Known>,
    /// The log positions that peers have reported since the start. Every change of the roster stores them.
    heard: Mutex<BTreeMap<NodeId, u64>>,
    /// The next value of [`Known::bindings`]. Concurrent bootstraps share one write through it.
    pub(super) bindings: Mutex<BTreeMap<GroupId, BTreeSet<NodeId>>>,
    /// The smallest `payload_bytes_max` in `known`, which every write reads.
    payload_bytes_max: AtomicUsize,
    /// A lock that is held for the whole of a change, which serializes changes.
    changing: Mutex<()>,
    /// The queue of the tasks that want to change the roster, so that a hung disk blocks only one thread.
    pub(super) writers: Arc<tokio::sync::Mutex<()>>,
    /// The storage, or `None` once the node has been dropped.
    pub(super) storage: RwLock<Option<Box<dyn OpenStorage>>>,
}

impl Introduction {
    /// Creates an introduction that lists only the current start, at which the log ended at `record`.
    pub(super) fn new(
        disk: [u8; 16],
        (incarnation, record): (u64, u64),
        address: String,
        payload_bytes_max: usize,
    ) -> Self {
        Introduction {
            disk,
            address,
            payload_bytes_max,
            starts: vec![(incarnation, RandomState::new().hash_one(incarnation) as u32)],
            records: [(incarnation, record)].into(),
            level: LEVEL,
            earlier: Vec::new(),
            last_meeting: None,
        }
    }

    /// Adds the starts of the previous introduction. It keeps those that follow the last meeting with a peer,
    /// because a copy of the disk differs from its original there, however often it is started.
    fn continue_from(&mut self, before: &Introduction, last_meeting: u64) {
        let recent = before.starts.len().saturating_sub(STARTS_MAX - 1);
        let (old, recent) = before.starts.split_at(recent);
        let old = before.earlier.iter().chain(old).copied();
        self.earlier = old
            .filter(|start| start.0 >= last_meeting)
            .take(STARTS_MAX)
            .collect();
        self.starts.splice(..0, recent.iter().copied());
        self.last_meeting = Some(last_meeting);
        let record = |start: &(u64, u32)| Some((start.0, *before.records.get(&start.0)?));
        self.records
            .extend(self.earlier.iter().chain(recent).filter_map(record));
        while encode_plain(self).len() > INTRODUCTION_BYTES_MAX
            && let Some((incarnation, _)) = self.earlier.pop()
        {
            self.records.remove(&incarnation);
        }
    }

    /// Returns the node's starts. `unknown` stands in for a log position that was not recorded.
    fn history(&self, unknown: u64) -> Vec<Start> {
        let start = |&(incarnation, process): &(u64, u32)| Start {
            incarnation,
            process: process.into(),
            record: self.records.get(&incarnation).copied().unwrap_or(unknown),
        };
        self.earlier.iter().chain(&self.starts).map(start).collect()
    }
}

impl Known {
    /// Checks a new introduction of `node` against the recorded one. Returns the reason if it shows a
    /// different or rolled-back disk.
    pub(super) fn check(&self, node: NodeId, told: &Introduction) -> Result<(), String> {
        let Some(seen) = self.met.get(&node) else {
            return Ok(());
        };
        if seen.disk != told.disk {
            return Err("is known with another disk: this one was emptied or replaced".to_owned());
        }
        let Some(last) = seen.starts.last() else {
            return Ok(());
        };
        let Some(oldest) = told.earlier.first().or(told.starts.first()) else {
            return Ok(());
        };
        let heard = self.heard.get(&node).copied().unwrap_or(0);
        let compared = disk_history::compare(&seen.history(NOT_TOLD), last.0, heard, &told.history(NOT_TOLD));
        compared.map_err(|why| format!("was started with an older copy of its disk: it {why}"))?;
        // A list that skips the start that was seen here begins with the disk's last meeting. The gap alone
        // proves nothing, because that process may have ended before it recorded this node. A later meeting
        // does prove a copy.
        let is_skipped = oldest.0 <= last.0 && !told.starts.contains(last) && !told.earlier.contains(last);
        if is_skipped && seen.last_meeting > Some(oldest.0) {
            Err("was started with an older copy of its disk".to_owned())
        } else {
            Ok(())
        }
    }

    /// Returns `true` if an introduction that a third node has passed on should replace the recorded one.
    /// That node may have it from a roster of release 0.1.1, which lacks the later fields. A start that is already
    /// known is therefore replaced only by a more complete version.
    fn is_newer(&self, node: NodeId, told: &Introduction) -> bool {
        let Some(seen) = self.met.get(&node) else {
            return true;
        };
        let continues = seen.starts.last().is_some_and(|last| told.starts.contains(last));
        let adds = told.starts.last() != seen.starts.last() || told.level > seen.level;
        // An introduction without log positions cannot be checked against the position that this node has recorded.
        let is_checkable = !told.records.is_empty() || !self.heard.contains_key(&node);
        continues && adds && is_checkable && self.check(node, told).is_ok()
    }

    fn payload_bytes_max(&self) -> usize {
        let each = self.met.values().map(|met| met.payload_bytes_max);
        each.min().expect("the node itself is met")
    }
}

impl Roster {
    /// Loads the roster from the stored bytes `kept`, and durably adds the current start. Fails if the disk
    /// was rejected before or does not match the roster.
    pub(super) fn begin(
        node: NodeId,
        mut own: Introduction,
        named: BTreeMap<NodeId, String>,
        kept: &[u8],
        storage: Box<dyn OpenStorage>,
    ) -> Result<Roster, Cause> {
        let mut known = match kept {
            [] => Known::default(),
            kept => decode(kept).map_err(|why| format!("the roster is damaged: {why}"))?,
        };
        if let Some(why) = known.rejected {
            return Err(format!("this disk was refused before: {why}").into());
        }
        if known.level_in_use > LEVEL {
            return Err("a newer version of multiraft has used this disk: start that version".into());
        }
        known.level_in_use = known.level_in_use.max(INITIAL_LEVEL);
        if let Some(before) = known.met.get(&node) {
            if before.disk != own.disk {
                return Err(format!("{node} has lost its log and state; {ADVICE}").into());
            }
            if before
                .history(0)
                .last()
                .is_some_and(|last| !own.history(0)[0].may_follow(last))
            {
                let why = format!("the log and state of {node} are older than its roster; {ADVICE}");
                known.rejected = Some(why.clone());
                storage.keep_roster(&encode_plain(&known))?;
                return Err(why.into());
            }
            own.continue_from(before, known.last_meeting);
        }
        known.met.insert(node, own);
        storage.keep_roster(&encode_plain(&known))?;
        Ok(Roster {
            node,
            named,
            heard: Mutex::default(),
            bindings: Mutex::new(known.bindings.clone()),
            payload_bytes_max: known.payload_bytes_max().into(),
            known: Mutex::new(known),
            changing: Mutex::default(),
            writers: Arc::default(),
            storage: RwLock::new(Some(storage)),
        })
    }

    /// Returns this node's encoded introduction.
    pub(super) fn introduction(&self) -> Vec<u8> {
        encode_plain(&self.known.lock().met[&self.node])
    }

    /// Returns the addresses of all other nodes that are not forgotten.
    pub(super) fn peers(&self) -> BTreeMap<NodeId, String> {
        let known = self.known.lock();
        let met = known.met.iter().map(|(node, met)| (node, &met.address));
        let all = met.chain(&self.named);
        let others = all.filter(|(node, _)| **node != self.node && !known.forgotten.contains(node));
        others.map(|(node, address)| (*node, address.clone())).collect()
    }

    /// Returns the feature level of `node`, or 0 if it has never connected.
    pub(super) fn level_of(&self, node: NodeId) -> u16 {
        self.known.lock().met.get(&node).map_or(0, |met| met.level)
    }

    /// Fails if a known node could not apply the entries of this version's feature level.
    pub(super) fn check_levels(&self) -> Result<(), Error> {
        match self.known.lock().met.iter().find(|(_, met)| met.level < LEVEL) {
            Some((node, _)) => Err(Error::Invalid(format!(
                "{node} runs a version of multiraft without this feature: upgrade it, or forget it"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the largest entry payload that the logs of all known nodes accept. A larger entry would block
    /// a follower's replication forever.
    pub(super) fn payload_bytes_max(&self) -> usize {
        self.payload_bytes_max.load(Ordering::Relaxed)
    }

    /// Records in memory that the log of `node` is durable up to `record`.
    pub(super) fn record_position(&self, node: NodeId, record: u64) {
        let mut heard = self.heard.lock();
        let newest = heard.entry(node).or_default();
        *newest = record.max(*newest);
    }

    /// Writes the log positions that the peers have reported to the disk, if they have changed.
    pub(super) fn persist_positions(&self) {
        let _changing = self.changing.lock();
        let next = self.with_positions();
        let is_new = next != *self.known.lock();
        if is_new && let Err(why) = self.keep(next) {
            tracing::debug!(%why, "cannot record the log positions of the other nodes");
        }
    }

    /// Records durably that the database of `group` may come from a snapshot up to `index`.
    pub(super) fn record_import(&self, group: GroupId, index: u64) -> Result<(), String> {
        self.change(|known| known.imported.extend([(group, index)]))
            .map(drop)
    }

    /// Records durably that `group` must be deleted from the database.
    pub(super) fn record_deletion(&self, group: GroupId) -> Result<(), String> {
        self.change(|known| known.deleting.extend([group])).map(drop)
    }

    /// Removes all records of `groups`, which are no longer in the database.
    pub(super) fn forget_deletions(&self, groups: &BTreeSet<GroupId>) -> Result<(), String> {
        let forget = |known: &mut Known| {
            known.deleting.retain(|group| !groups.contains(group));
            known.imported.retain(|group, _| !groups.contains(group));
        };
        self.change(forget).map(drop)
    }

    /// Writes the bindings to the disk, if they have changed.
    pub(super) fn persist_bindings(&self) -> Result<(), String> {
        self.change(|known| known.bindings.clone_from(&self.bindings.lock()))
            .map(drop)
    }

    /// Returns the newest durable record of this node's own log, or 0 once the storage is being closed. It
    /// does not wait for the lock, because `close` may be queued behind a write that hangs.
    pub(super) fn last_record(&self) -> u64 {
        let Some(storage) = self.storage.try_read() else {
            return 0;
        };
        storage.as_ref().map_or(0, |storage| storage.last_record())
    }

    pub(super) fn banned(&self, node: NodeId) -> Option<Rejection> {
        self.known.lock().forgotten.contains(&node).then(|| Rejection {
            words: format!("{node} was forgotten by its cluster: let it join as a new node, with an unused ID and an empty disk"),
            is_final: true,
        })
    }

    /// Checks a node's introduction against the roster and records it durably. Returns `true` if the roster
    /// changed.
    pub(super) fn admit(&self, node: NodeId, introduction: &[u8]) -> Result<bool, Rejection> {
        let rejection = |words, is_final| Rejection { words, is_final };
        let told: Introduction = decode(introduction)
            .map_err(|_| rejection(format!("{node} was not started by multiraft's builder"), false))?;
        if node == self.node {
            return Err(rejection(format!("{node} is already running"), false));
        }
        // Reject a forgotten node without waiting for a write in progress.
        self.banned(node).map_or(Ok(()), Err)?;
        let mut verdict = Ok(());
        let changed = self.change(|known| {
            let wrong = known.check(node, &told).err();
            let wrong = wrong.map(|wrong| rejection(format!("{node} {wrong}; {ADVICE}"), true));
            let outdated = (told.level < known.level_in_use).then(|| {
                let words = format!(
                    "{node} runs a version of multiraft that cannot apply this cluster's logs: upgrade it"
                );
                rejection(words, false)
            });
            match self.banned(node).or(wrong).or(outdated) {
                Some(rejection) => verdict = Err(rejection),
                None => {
                    known.met.insert(node, told);
                    known.last_meeting = known.met[&self.node].starts.last().map_or(0, |start| start.0);
                }
            }
        });
        verdict.and(changed.map_err(|why| rejection(why, false)))
    }

    /// Merges another node's roster into this one, skipping introductions that do not continue the history
    /// recorded here. Returns `true` if the roster changed.
    pub(super) fn learn(&self, theirs: Known) -> Result<bool, String> {
        self.change(|known| {
            known.forgotten.extend(theirs.forgotten);
            known.forced_term = known.forced_term.max(theirs.forced_term);
            known.level_in_use = known.level_in_use.max(theirs.level_in_use);
            for (node, told) in theirs.met.into_iter().filter(|(node, _)| *node != self.node) {
                if known.is_newer(node, &told) {
                    known.met.insert(node, told);
                }
            }
            let Known { met, forgotten, .. } = known;
            met.retain(|node, _| *node == self.node || !forgotten.contains(node));
        })
    }

    /// Durably marks this disk as rejected, so that the node refuses to start on it again.
    pub(super) fn reject(&self, why: &str) {
        if let Err(why) = self.change(|known| known.rejected = Some(why.to_owned())) {
            tracing::error!(%why, "cannot record the rejection; do not restart this node on this disk");
        }
    }

    /// Applies `change` to the roster and returns `true` if that changed anything. The new content becomes
    /// visible only after it is durable.
    fn change(&self, change: impl FnOnce(&mut Known)) -> Result<bool, String> {
        let _changing = self.changing.lock();
        let before = self.with_positions();
        let mut next = before.clone();
        change(&mut next);
        // New log positions alone are not written here, so that a node with a full disk still admits its peers.
        if next == before {
            Ok(false)
        } else {
            self.keep(next).map(|()| true)
        }
    }

    /// Returns a copy of the roster that includes the latest log positions.
    fn with_positions(&self) -> Known {
        let mut known = self.known.lock().clone();
        for (node, record) in self.heard.lock().iter() {
            let newest = known.heard.entry(*node).or_default();
            *newest = *record.max(newest);
        }
        known
    }

    /// Durably replaces the roster. The caller must hold the lock `changing`.
    fn keep(&self, next: Known) -> Result<(), String> {
        let storage = self.storage.read();
        let kept = storage
            .as_ref()
            .ok_or_else(|| format!("{} has stopped", self.node))?
            .keep_roster(&encode_plain(&next));
        kept.map_err(|why| format!("{} cannot write its roster: {why}", self.node))?;
        self.payload_bytes_max
            .store(next.payload_bytes_max(), Ordering::Relaxed);
        *self.known.lock() = next;
        Ok(())
    }

    /// Returns `true` if this disk has a tombstone for `group`, which means that its replica here was
    /// removed.
    pub(super) fn has_tombstone(&self, group: GroupId) -> bool {
        self.storage
            .read()
            .as_ref()
            .is_some_and(|storage| storage.has_tombstone(group))
    }

    /// Returns `true` if this disk had a replica of `group` that was destroyed together with the group.
    pub(super) fn is_deleted(&self, group: GroupId) -> bool {
        let storage = self.storage.read();
        storage.as_ref().is_some_and(|storage| storage.is_deleted(group))
    }

    /// Closes the storage. Waits for a write of the roster that is in progress.
    pub(super) fn close(&self) {
        let storage = self.storage.write().take();
        if let Some(storage) = storage {
            storage.close();
        }
    }
}

/// Returns the stored roster `kept` without its record of a rejection. The roster of a forgotten `node` and
/// a damaged one stay as they are, so that [`Roster::begin`] fails.
pub(super) fn without_rejection(node: NodeId, kept: Vec<u8>) -> Vec<u8> {
    match decode::<Known>(&kept) {
        Ok(mut known) if !known.forgotten.contains(&node) => {
            if let Some(why) = known.rejected.take() {
                tracing::warn!(%why, "overriding the rejection of this disk");
            }
            encode_plain(&known)
        }
        _ => kept,
    }
}

const ADVICE: &str =
    "restore its latest complete disk, or replace it with a new node that has an unused ID and an empty disk";
