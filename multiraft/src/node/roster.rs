//! What a node remembers of the others: where they are, and which disk is whose. Raft relies on disks that forget nothing, so a node that
//! comes with another disk than before, or with an older copy of it, gets no link and is told to end. No vote or entry passes before
//! both sides have written the other down.
//!
//! Each node tells its last starts, with a random number for each, and a copy lacks those that came after it was made. A disk that was
//! told to end writes that down and starts no more: else a supervisor would restart it until it has nothing left to tell of. A copy made
//! during the last start that the others saw cannot be told so; for that there is only `raft_core`'s watch for lapses.
//!
//! Nodes pass on whom they know and who is forgotten, so one that joins needs a single address, and refuses the same disks.

use super::codec::{decode, encode_plain};
use crate::parts::{Cause, OpenStorage, Rejection};
use crate::types::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard};

/// How many a node remembers and tells.
const STARTS_MAX: usize = 8;

/// What a node says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub(super) disk: [u8; 16],
    pub(super) address: String,
    /// The largest entry that its log takes.
    pub(super) payload_bytes_max: usize,
    /// Incarnations and their random numbers, the newest last.
    pub(super) starts: Vec<(u64, u32)>,
}

/// What is kept. Others learn from it who was met, the node itself included, and who is forgotten.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) met: BTreeMap<NodeId, Introduction>,
    pub(super) forgotten: BTreeSet<NodeId>,
    /// Why this disk starts no more.
    pub(super) rejected: Option<String>,
    /// The last start in which this node met another one.
    pub(super) last_meeting: u64,
}

/// That, and the disk which keeps it.
pub(super) struct Roster {
    node: NodeId,
    /// Named by the program, at this start.
    named: BTreeMap<NodeId, String>,
    /// Never locked while a disk is waited for.
    known: Mutex<Known>,
    /// Locked for a whole change. None once the node has stopped.
    storage: Mutex<Option<Box<dyn OpenStorage>>>,
}

impl Introduction {
    /// Of a start, without those before.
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

    /// Why the node that was seen so cannot be the one that says `told`.
    fn contradicts(&self, told: &Introduction) -> Option<&'static str> {
        if self.disk != told.disk {
            return Some("is known with another disk: this one was emptied or replaced");
        }
        let (seen, oldest) = (self.starts.last()?, told.starts.first()?);
        let lacks = oldest.0 <= seen.0 && !told.starts.contains(seen);
        lacks.then_some("comes with an older copy of its disk")
    }
}

impl Roster {
    /// Adds this start to what the disk has kept.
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
            // Starts that nobody saw must not push out the last one that somebody did.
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

    /// What this node says of itself.
    pub(super) fn introduction(&self) -> Vec<u8> {
        encode_plain(&self.known().met[&self.node])
    }

    pub(super) fn known(&self) -> MutexGuard<'_, Known> {
        self.known
            .lock()
            .expect("nothing panics while it holds the roster")
    }

    /// The other nodes that are not forgotten, and where they are.
    pub(super) fn peers(&self) -> BTreeMap<NodeId, String> {
        let known = self.known();
        let met = known.met.iter().map(|(node, met)| (node, &met.address));
        let all = met.chain(&self.named);
        let others = all.filter(|(node, _)| **node != self.node && !known.forgotten.contains(node));
        others.map(|(node, address)| (*node, address.clone())).collect()
    }

    /// The largest entry that the log of every node takes: a follower would never get past a larger one.
    pub(super) fn payload_bytes_max(&self) -> usize {
        let known = self.known();
        let each = known.met.values().map(|met| met.payload_bytes_max);
        each.min().expect("the node itself is met")
    }

    pub(super) fn banned(&self, node: NodeId) -> Option<Rejection> {
        self.known().forgotten.contains(&node).then(|| Rejection {
            words: format!("{node} was forgotten by its cluster: let it join as a new node, with an unused id and an empty disk"),
            is_final: true,
        })
    }

    /// Judges a node, and writes it down. True: that was news.
    pub(super) fn admit(&self, node: NodeId, introduction: &[u8]) -> Result<bool, Rejection> {
        let rejection = |words, is_final| Rejection { words, is_final };
        let told: Introduction = decode(introduction)
            .map_err(|_| rejection(format!("{node} was not started by multiraft's builder"), false))?;
        if node == self.node {
            return Err(rejection(format!("{node} runs already"), false));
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

    /// Takes over what another node knows, as far as it continues what was seen here. True: there was news.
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

    /// This disk starts no more.
    pub(super) fn reject(&self, why: &str) {
        if let Err(why) = self.change(|known| known.rejected = Some(why.to_owned())) {
            tracing::error!(%why, "this disk may be started again, and must not be");
        }
    }

    /// Nobody acts on a change before it is durable.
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

    /// Whether a replica of the group lived on this disk, and was removed.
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

const ADVICE: &str = "bring its newest disk back, whole, or let it join as a new node, with an unused id and an empty disk, and replace the old one";
