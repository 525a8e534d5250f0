//! Maintains the roster, a node's durable record of the other nodes' addresses and disks.
//!
//! Raft assumes that disks never lose acknowledged data. So a node that returns with a different disk, or
//! with an older copy of its disk, is refused a link and must stop. No vote or entry is exchanged before both
//! sides have recorded each other durably.
//!
//! Each node announces its most recent starts, with a random number for each. A copy of a disk lacks the
//! starts that happened after the copy was made. A rejected node records the rejection on its disk and
//! refuses to start again. Otherwise a supervisor would restart it until the revealing starts had dropped out
//! of its list. This method cannot detect a copy made during the last start that the other nodes saw. Only
//! the detection of lost state (lapses) in `raft_core` covers that case.
//!
//! Nodes share the nodes that they know and those that are forgotten. A joining node therefore needs only one
//! address, and rejects the same disks as the others.

use super::codec::{decode, encode_plain};
use crate::parts::{Cause, OpenStorage, Rejection};
use crate::types::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard};

/// The number of its own recent process starts that a node stores and announces, so that its peers can detect
/// a rolled-back disk.
const STARTS_MAX: usize = 8;

/// The identity that a node announces when a link is established.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub(super) disk: [u8; 16],
    pub(super) address: String,
    /// The size in bytes of the largest entry payload that the node's log accepts.
    pub(super) payload_bytes_max: usize,
    /// The node's recent starts as pairs of an incarnation and a random number, oldest first.
    pub(super) starts: Vec<(u64, u32)>,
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
}

/// A node's record of the other nodes, together with the storage that persists it.
pub(super) struct Roster {
    node: NodeId,
    /// The peer addresses that the application configured for this start.
    named: BTreeMap<NodeId, String>,
    /// The current content of the roster. This lock is never held during disk I/O.
    known: Mutex<Known>,
    /// The storage, or `None` once the node has stopped. This lock is held for the whole of a change, which
    /// serializes changes.
    storage: Mutex<Option<Box<dyn OpenStorage>>>,
}

impl Introduction {
    /// Creates an introduction that lists only the current start.
    pub(super) fn new(disk: [u8; 16], incarnation: u64, address: String, payload_bytes_max: usize) -> Self {
        Introduction {
            disk,
            address,
            payload_bytes_max,
            starts: vec![(incarnation, RandomState::new().hash_one(incarnation) as u32)],
        }
    }

    fn continues(&self, seen: &Introduction) -> bool {
        self.disk == seen.disk && seen.starts.last().is_some_and(|last| self.starts.contains(last))
    }

    /// Compares a node's recorded introduction, `self`, with its new one, `told`. Returns the reason if the
    /// new one shows a different or rolled-back disk.
    fn contradicts(&self, told: &Introduction) -> Option<&'static str> {
        if self.disk != told.disk {
            return Some("is known with another disk: this one was emptied or replaced");
        }
        let (seen, oldest) = (self.starts.last()?, told.starts.first()?);
        let lacks = oldest.0 <= seen.0 && !told.starts.contains(seen);
        lacks.then_some("was started with an older copy of its disk")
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
        if let Some(before) = known.met.get(&node) {
            if before.disk != own.disk {
                return Err(format!("{node} has lost its log and state; {ADVICE}").into());
            }
            if before.starts.last().map(|start| start.0) >= Some(own.starts[0].0) {
                let why = format!("the log and state of {node} are older than its roster; {ADVICE}");
                known.rejected = Some(why.clone());
                storage.keep_roster(&encode_plain(&known))?;
                return Err(why.into());
            }
            // Keep the last process start that a peer has seen in this node's list of starts, even if later
            // starts that no peer has seen would push it out.
            let recent = before.starts.len().saturating_sub(STARTS_MAX - 1);
            let (old, recent) = before.starts.split_at(recent);
            let seen = old.iter().filter(|start| start.0 == known.last_meeting);
            own.starts.splice(..0, seen.chain(recent).copied());
        }
        known.met.insert(node, own);
        storage.keep_roster(&encode_plain(&known))?;
        Ok(Roster {
            node,
            named,
            known: Mutex::new(known),
            storage: Mutex::new(Some(storage)),
        })
    }

    /// Returns this node's encoded introduction.
    pub(super) fn introduction(&self) -> Vec<u8> {
        encode_plain(&self.known().met[&self.node])
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        self.known
            .lock()
            .expect("nothing panics while it holds the roster")
    }

    /// Returns the addresses of all other nodes that are not forgotten.
    pub(super) fn peers(&self) -> BTreeMap<NodeId, String> {
        let known = self.known();
        let met = known.met.iter().map(|(node, met)| (node, &met.address));
        let all = met.chain(&self.named);
        let others = all.filter(|(node, _)| **node != self.node && !known.forgotten.contains(node));
        others.map(|(node, address)| (*node, address.clone())).collect()
    }

    /// Returns the largest entry payload that the logs of all known nodes accept. A larger entry would block
    /// a follower's replication forever.
    pub(super) fn payload_bytes_max(&self) -> usize {
        let known = self.known();
        let each = known.met.values().map(|met| met.payload_bytes_max);
        each.min().expect("the node itself is met")
    }

    pub(super) fn banned(&self, node: NodeId) -> Option<Rejection> {
        self.known().forgotten.contains(&node).then(|| Rejection {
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
        let mut verdict = Ok(());
        let changed = self.change(|known| {
            let wrong = known.met.get(&node).and_then(|seen| seen.contradicts(&told));
            let wrong = wrong.map(|wrong| rejection(format!("{node} {wrong}; {ADVICE}"), true));
            match self.banned(node).or(wrong) {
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
            for (node, told) in theirs.met.into_iter().filter(|(node, _)| *node != self.node) {
                if known.met.get(&node).is_none_or(|seen| told.continues(seen)) {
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

    /// Applies `change` to the roster and returns `true` if it changed anything. The new content becomes
    /// visible only after it is durable.
    fn change(&self, change: impl FnOnce(&mut Known)) -> Result<bool, String> {
        let storage = self.storage();
        let storage = storage.as_ref().ok_or("the node has stopped")?;
        let mut next = self.known().clone();
        change(&mut next);
        if next == *self.known() {
            return Ok(false);
        }
        let kept = storage.keep_roster(&encode_plain(&next));
        kept.map_err(|why| format!("{} cannot write its roster: {why}", self.node))?;
        *self.known() = next;
        Ok(true)
    }

    /// Returns `true` if this disk has a tombstone for `group`, which means that its replica here was
    /// removed.
    pub(super) fn has_buried(&self, group: GroupId) -> bool {
        self.storage()
            .as_ref()
            .is_some_and(|storage| storage.has_buried(group))
    }

    pub(super) fn storage(&self) -> MutexGuard<'_, Option<Box<dyn OpenStorage>>> {
        self.storage
            .lock()
            .expect("nothing panics while it holds the storage")
    }
}

const ADVICE: &str =
    "restore its latest complete disk, or replace it with a new node that has an unused ID and an empty disk";
