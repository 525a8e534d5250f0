//! Combines the files of all remaining nodes, and answers for each range whether it has a majority and which replica is the best.
//!
//! A range has its majority if the remaining replicas could elect one of them by Raft's rules. The best replica is the one with the most
//! recent log: the term of the last entry counts first, then its index. A log that lacks an entry which
//! another replica has committed is passed over. Without a majority, it can be the most recent (Figure 8 of
//! the Raft paper).

use crate::info::{Info, MetaState, Parent, Place, Replica};
use crate::plan::{End, Survivor, TERMS};
use flotilla_config::exit::{Code, Failure};
use multiraft::{GroupId, SplitChild};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The status of the node that hosts a member of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Home {
    Lost,
    /// The node has no file and was not named as lost.
    Unknown,
    Collected,
}

/// The combined view of the files collected from all remaining nodes.
pub(crate) struct Survey<'a> {
    pub(crate) infos: BTreeMap<u64, &'a Info>,
    pub(crate) lost: BTreeSet<u64>,
    /// The nodes that had left the cluster before the recovery.
    pub(crate) left: BTreeSet<u64>,
    /// Whether every known node is either lost or has a collected file.
    pub(crate) is_complete: bool,
    /// All collected replicas, by range ID and then by node ID.
    replicas: BTreeMap<u64, BTreeMap<u64, Replica>>,
}

impl<'a> Survey<'a> {
    /// Checks that the files belong together. Without `lost`, all known nodes that have no file count as lost.
    pub(crate) fn of(infos: &'a [Info], lost: Option<BTreeSet<u64>>) -> Result<Survey<'a>, Failure> {
        let by_node = by_node(infos)?;
        let notes = || infos.iter().filter_map(|info| info.notes.as_ref());
        let all = || infos.iter().flat_map(|info| &info.items);
        let metas = || all().filter_map(|replica| replica.meta.as_ref());
        let earlier: BTreeSet<u64> = notes().flat_map(|notes| &notes.lost).copied().collect();
        if let Some(node) = earlier.iter().find(|node| by_node.contains_key(node)) {
            let message = format!(
                "an earlier recovery declared node {node} lost, but one of the files is from that node"
            );
            return Err(
                Failure::new(Code::Conflict, message).hint("leave that file out, and wipe the node's disk")
            );
        }
        if let Some(node) = lost.iter().flatten().find(|node| by_node.contains_key(node)) {
            let message = format!("--lost lists node {node}, but one of the files is from that node");
            return Err(
                Failure::new(Code::Usage, message).hint("remove the node from --lost, or leave its file out")
            );
        }
        let left = notes()
            .flat_map(|notes| &notes.left)
            .chain(metas().flat_map(|meta| &meta.left));
        let left: BTreeSet<u64> = left.copied().collect();
        let members = all().flat_map(|replica| replica.members.nodes.values());
        let known = members
            .chain(notes().flat_map(|notes| &notes.nodes))
            .chain(metas().flat_map(|meta| &meta.nodes));
        let silent = known.filter(|node| !by_node.contains_key(node) && !left.contains(node));
        let silent: BTreeSet<u64> = silent.copied().collect();
        let mut lost = lost.unwrap_or_else(|| silent.clone());
        lost.extend(earlier.difference(&left));
        let mut survey = Survey {
            is_complete: silent.is_subset(&lost),
            infos: by_node,
            lost,
            left,
            replicas: BTreeMap::new(),
        };
        for info in infos {
            info.items
                .iter()
                .for_each(|replica| survey.add(info.node, replica.clone()));
        }
        for (node, child) in survey.unborn_children() {
            survey.add(node, child);
        }
        Ok(survey)
    }

    fn add(&mut self, node: u64, replica: Replica) {
        self.replicas.entry(replica.id).or_default().insert(node, replica);
    }

    /// Returns the replicas that splits in the logs will create. A split that only a deposed leader has appended does not count.
    fn unborn_children(&self) -> Vec<(u64, Replica)> {
        let mut children = Vec::new();
        for (node, parent) in self.all().filter(|(_, parent)| !parent.is_barred) {
            let best = self.best(parent.id);
            for unborn in &parent.unborn {
                let members = &unborn.members;
                let Some((&replica, _)) = members.nodes.iter().find(|(_, home)| **home == node) else {
                    continue;
                };
                let takes_effect = unborn.index <= parent.commit
                    || best.is_some_and(|(_, best)| best.unborn.iter().any(|same| same.id == unborn.id))
                    || self.replicas.contains_key(&unborn.id)
                    || self.generations().any(|(id, _)| id == unborn.id);
                let voted = self.replicas(unborn.id).find(|(home, _)| *home == node);
                let child = Replica {
                    id: unborn.id,
                    replica,
                    term: voted.map_or(0, |(_, stateless)| stateless.term),
                    last: SplitChild::BASE.into(),
                    members: members.clone(),
                    has_state: true,
                    range: Some(unborn.range.clone()),
                    parent: Some(Parent {
                        id: parent.id,
                        index: unborn.index,
                    }),
                    ..Replica::default()
                };
                children.extend(takes_effect.then_some((node, child)));
            }
        }
        children
    }

    fn home(&self, node: u64) -> Home {
        if self.infos.contains_key(&node) {
            Home::Collected
        } else if self.lost.contains(&node) || self.left.contains(&node) {
            Home::Lost
        } else {
            Home::Unknown
        }
    }

    /// Returns `true` if the node has no file and is not lost, so it may still be running.
    pub(crate) fn is_unknown(&self, node: u64) -> bool {
        self.home(node) == Home::Unknown
    }

    /// Returns the IDs of all ranges that have a replica on a remaining node.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.replicas.keys().copied()
    }

    /// Returns the replicas of all ranges, each with its node.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u64, &Replica)> {
        self.replicas
            .values()
            .flatten()
            .map(|(node, found)| (*node, found))
    }

    /// Returns the replicas of a range, each with its node.
    pub(crate) fn replicas(&self, id: u64) -> impl Iterator<Item = (u64, &Replica)> {
        let by_node = self.replicas.get(&id).into_iter().flatten();
        by_node.map(|(node, found)| (*node, found))
    }

    /// Returns the usable replica of a range that has the most recent log with all committed entries.
    pub(crate) fn best(&self, id: u64) -> Option<(u64, &Replica)> {
        let usable = || self.replicas(id).filter(|(_, found)| found.is_usable());
        let complete = usable().filter(|(_, found)| !usable().any(|(_, other)| found.lacks_commit_of(other)));
        complete.max_by_key(|(_, found)| (found.last, found.commit, Reverse(found.replica)))
    }

    /// Returns the state of the meta group's best replica.
    pub(crate) fn meta(&self) -> Option<&MetaState> {
        self.best(GroupId::META.0)?.1.meta.as_ref()
    }

    /// Returns `true` if a file contains the meta group's range map, and the replicas without a file were too
    /// few to have changed it.
    pub(crate) fn has_current_map(&self) -> bool {
        let best = self.best(GroupId::META.0);
        best.is_some_and(|(_, best)| best.meta.is_some() && !self.could_commit_alone(best))
    }

    /// Returns the newest generation of each range that the meta group has recorded, or `None` for a range
    /// that was merged away.
    pub(crate) fn generations(&self) -> impl Iterator<Item = (u64, Option<u64>)> {
        let known = self.best(GroupId::META.0).into_iter();
        known.flat_map(|(_, meta)| meta.generations.iter().map(|(id, generation)| (*id, *generation)))
    }

    /// Returns `true` if the meta group has recorded that the range was merged away.
    pub(crate) fn is_merged(&self, id: u64) -> bool {
        let meta = self.best(GroupId::META.0);
        meta.is_some_and(|(_, meta)| meta.generations.get(&id) == Some(&None))
    }

    /// Returns `true` if the remaining nodes, together with those that have no file, can elect a leader.
    pub(crate) fn has_majority(&self, id: u64) -> bool {
        let mut replicas = self.replicas(id);
        replicas.any(|(_, candidate)| candidate.is_usable() && self.can_be_elected(candidate))
    }

    fn can_be_elected(&self, candidate: &Replica) -> bool {
        let members = &candidate.members;
        let votes = |voter: &u64| {
            members
                .nodes
                .get(voter)
                .is_some_and(|home| match self.home(*home) {
                    Home::Lost => false,
                    Home::Unknown => true,
                    Home::Collected => self.would_vote(candidate.id, (*home, *voter), candidate.last),
                })
        };
        let agree = |voters: &BTreeSet<u64>| {
            voters.is_empty() || voters.iter().filter(|voter| votes(voter)).count() >= majority(voters)
        };
        let is_voter =
            members.voters.contains(&candidate.replica) || members.outgoing.contains(&candidate.replica);
        is_voter && agree(&members.voters) && agree(&members.outgoing)
    }

    fn would_vote(&self, id: u64, (node, voter): (u64, u64), last: Place) -> bool {
        match self.replicas(id).find(|(home, _)| *home == node) {
            Some((_, found)) if found.replica == voter => !found.is_barred && found.last <= last,
            Some((_, found)) if found.replica > voter => false,
            // The voter's replica does not exist on its node yet. A vote request would create it, and it
            // would grant its vote, unless a tombstone prevents the creation.
            _ => self.infos[&node]
                .tombstones
                .get(&id)
                .is_none_or(|lowest| voter >= *lowest),
        }
    }

    /// Describes how the range continues with its best replica as the only voter. Returns `None` if it has no usable replica.
    pub(crate) fn survivor(&self, id: u64) -> Result<Option<Survivor>, Failure> {
        let Some((node, best)) = self.best(id) else {
            return Ok(None);
        };
        let mut homes = best.members.nodes.values();
        if let Some(silent) = homes.find(|node| self.is_unknown(**node)) {
            let message = format!(
                "range {id} has lost its majority, and node {silent} may have the newest replica of it"
            );
            return Err(Failure::new(Code::Conflict, message).hint(
                "stop that node and run `collect` there too, or list it in --lost if it is lost permanently",
            ));
        }
        let commits = self.replicas(id).map(|(_, found)| found.commit);
        Ok(Some(Survivor {
            node,
            replica: best.replica,
            last: best.last,
            cut: None,
            behind: 0,
            commit: commits.max().unwrap_or_default().min(best.last.index),
            may_miss_writes: self.could_commit_alone(best),
            term: self.new_term(id),
            ends: self.ends(id, node),
            has_majority: self.has_majority(id),
            // Unfreezing is only safe with all files, because a neighbour on a node without a file may have
            // absorbed the range.
            thaws: self.is_complete,
            parent: best.parent,
        }))
    }

    /// Returns a term that no lost replica of the range can have reached.
    pub(crate) fn new_term(&self, id: u64) -> u64 {
        let terms = self
            .replicas(id)
            .map(|(_, found)| found.term.max(found.last.term));
        terms.max().unwrap_or_default() + TERMS
    }

    /// Returns `true` if the range's missing members could have committed an entry on their own. In a joint
    /// membership, a majority of either the old or the new voters counts as enough. An unusable replica that
    /// is ahead of `best` counts as missing, because the recovery deletes it.
    fn could_commit_alone(&self, best: &Replica) -> bool {
        let members = &best.members;
        let remaining = self
            .replicas(best.id)
            .filter(|(_, found)| found.has_state && found.last <= best.last);
        let remaining: BTreeSet<u64> = remaining.map(|(_, found)| found.replica).collect();
        let could = |voters: &BTreeSet<u64>| voters.difference(&remaining).count() >= majority(voters);
        could(&members.voters) || (!members.outgoing.is_empty() && could(&members.outgoing))
    }

    /// Returns, for each remaining node except `chosen`, the highest replica ID of range `id` that exists
    /// there or could still be created there.
    fn ends(&self, id: u64, chosen: u64) -> Vec<End> {
        let here = self.replicas(id).map(|(node, found)| (node, found.replica));
        let members = self.replicas(id).flat_map(|(_, found)| &found.members.nodes);
        let mut highest: BTreeMap<u64, u64> = BTreeMap::new();
        for (node, replica) in here.chain(members.map(|(replica, node)| (*node, *replica))) {
            if node != chosen && self.home(node) == Home::Collected {
                let known = highest.entry(node).or_default();
                *known = replica.max(*known);
            }
        }
        let ends = highest.into_iter();
        ends.map(|(node, replica)| End { node, replica }).collect()
    }

    /// Returns an ID that is higher than every ID in the files.
    pub(crate) fn next_id(&self) -> u64 {
        let mut ids: Vec<u64> = self.generations().map(|(id, _)| id).collect();
        for (_, found) in self.all() {
            ids.extend([found.id, found.replica]);
            ids.extend(found.members.nodes.keys());
            ids.extend(found.unborn.iter().map(|unborn| unborn.id));
            ids.extend(
                found
                    .absorbed
                    .iter()
                    .chain(&found.frozen_into)
                    .chain(&found.receives),
            );
            ids.extend(found.meta.iter().map(|meta| meta.next_id.saturating_sub(1)));
        }
        for (group, lowest) in self.infos.values().flat_map(|info| &info.tombstones) {
            ids.push(*group);
            ids.extend((*lowest != u64::MAX).then_some(lowest.saturating_sub(1)));
        }
        ids.into_iter().max().unwrap_or(GroupId::META.0).saturating_add(1)
    }
}

impl Replica {
    /// Returns the term of the entry at `index`, or `None` if the log does not have that entry.
    fn term_at(&self, index: u64) -> Option<u64> {
        let first = self.terms.iter().rfind(|first| first.index <= index)?;
        (index <= self.last.index).then_some(first.term)
    }

    /// Returns `true` if this log is known to lack the last entry that `other` has committed. A replica that
    /// an earlier recovery has left behind does not count, because that recovery gave up its entries.
    fn lacks_commit_of(&self, other: &Replica) -> bool {
        let is_comparable = !self.terms.is_empty() && !other.terms.is_empty();
        let was_left_behind = self.last.term.saturating_sub(other.last.term) > TERMS / 2;
        is_comparable
            && !was_left_behind
            && self.commit < other.commit
            && self.term_at(other.commit) != other.term_at(other.commit)
    }

    /// Returns `true` if the replica has data that can be trusted, and its own log does not say that it was removed.
    pub(crate) fn is_usable(&self) -> bool {
        self.has_state && !self.is_barred && self.members.nodes.contains_key(&self.replica)
    }
}

fn by_node(infos: &[Info]) -> Result<BTreeMap<u64, &Info>, Failure> {
    let mut known = BTreeMap::new();
    for info in infos {
        if info.cluster != infos[0].cluster {
            let message = format!(
                "nodes {} and {} belong to different clusters",
                infos[0].node, info.node
            );
            return Err(Failure::new(Code::Conflict, message));
        }
        if known.insert(info.node, info).is_some() {
            let message = format!("two of the files are from node {}", info.node);
            return Err(Failure::new(Code::Usage, message).hint("leave the older one out"));
        }
    }
    Ok(known)
}

fn majority(voters: &BTreeSet<u64>) -> usize {
    voters.len() / 2 + 1
}
