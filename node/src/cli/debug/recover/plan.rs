//! What is to become of each range when some nodes are lost for good. Follows from what `collect` said of all others. Pure.
//!
//! **Whether a range has its majority** is asked as Raft asks it: could some replica be elected by those that are left? Only if none
//! could, the range is touched.
//!
//! **Who goes on** is the replica whose log is the furthest: the last entry's term counts first, then its index. If the lost nodes alone
//! were a majority, they may have acknowledged writes that nobody else has; otherwise nothing is missing.
//!
//! **Merges** are decided in the left range's log, and others act on that: the right range thaws, the meta group forgets it. A replica that
//! goes on may not know what was decided, so its log is held against theirs.

use super::info::{Absorb, Info, Key, Members, Place, Range, Replica};
use crate::exit::{Code, Failure};
use multiraft::GroupId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The recovered replica's term is so much later than any that is known: more elections than the lost nodes can have held without the
/// others. So nobody who is left ever votes for one of them.
const TERMS: u64 = 1 << 20;

/// What is to be done on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Plan {
    pub(super) cluster: String,
    /// Nodes that must never be started again.
    pub(super) lost: BTreeSet<u64>,
    /// The others, as they were when it was made.
    pub(super) nodes: Vec<Seen>,
    /// Keys that no range has any more. None: some nodes were not looked at.
    pub(super) gaps: Option<Vec<Gap>>,
    pub(super) items: Vec<Item>,
}

/// A node, to be recognised.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Seen {
    pub(super) node: u64,
    pub(super) file: String,
    pub(super) last_record: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gap {
    pub(super) start: Key,
    pub(super) end: Option<Key>,
}

/// A range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Item {
    pub(super) id: u64,
    pub(super) range: Option<Range>,
    pub(super) verdict: Verdict,
    /// None: nothing is done for it.
    pub(super) survivor: Option<Survivor>,
    /// Ranges that begin when it is started, and will lack a majority, too.
    pub(super) unborn: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Verdict {
    /// It has its majority: nothing is done.
    Works,
    /// It lost its majority, and goes on with one replica.
    Recovered,
    /// No replica with its data is left.
    Gone,
    /// It lost its majority, and what is left of it is so old that newer ranges have some of its keys.
    Outdated,
    /// The meta group knows that it was merged away, and its replicas end. But no range that is left has its keys.
    MergedAway,
}

/// The replica that goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Survivor {
    pub(super) node: u64,
    pub(super) replica: u64,
    /// The end of its log. All of it counts from now on, up to `cut`.
    pub(super) last: Place,
    /// The entries from this one on are dropped: it would absorb a neighbour that went on by itself.
    pub(super) cut: Option<u64>,
    /// By so many generations it is behind what the meta group knows of the range.
    pub(super) behind: u64,
    /// The last entry that is known to have been committed.
    pub(super) commit: u64,
    /// The lost nodes may have acknowledged writes that nobody else has.
    pub(super) may_miss_writes: bool,
    /// The term in which it goes on.
    pub(super) term: u64,
    /// The other replicas on nodes that are left: they end.
    pub(super) ends: Vec<End>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct End {
    pub(super) node: u64,
    /// It, and every lower one.
    pub(super) replica: u64,
}

/// Where a member's node is, as far as recovery goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Home {
    Lost,
    /// Nobody said that it is lost, nor what is on it.
    Unknown,
    Here,
}

/// What is known of all nodes.
struct Survey<'a> {
    infos: BTreeMap<u64, &'a Info>,
    lost: BTreeSet<u64>,
}

/// The plan. `lost`: None stands for all members that nothing is known of.
pub(super) fn plan(infos: &[Info], lost: Option<BTreeSet<u64>>) -> Result<Plan, Failure> {
    let survey = Survey::of(infos, lost)?;
    let all = infos.iter().flat_map(|info| &info.items);
    let ranges: BTreeSet<u64> = all.map(|replica| replica.id).collect();
    let items = ranges.iter().map(|id| survey.judge(*id));
    let mut items = items.collect::<Result<Vec<Item>, Failure>>()?;
    for item in &mut items {
        item.unborn.retain(|id| !ranges.contains(id)); // else it is judged itself
    }
    survey.cut_declined(&mut items);
    let generations = survey.generations();
    let merged = leave_out_merged(&mut items, &generations);
    leave_out_outdated(&mut items);
    let gaps = gaps(&items, infos);
    // Where other ranges have its keys, it is only what a merge left behind.
    for (at, verdict) in merged {
        if !gaps
            .iter()
            .any(|gap| items[at].range.as_ref().is_some_and(|range| gap.touches(range)))
        {
            items[at].verdict = verdict;
        }
    }
    items.iter_mut().for_each(|item| item.catch_up(&generations));
    let nodes = survey.infos.values().map(|info| Seen {
        node: info.node,
        file: info.file.clone(),
        last_record: info.last_record,
    });
    Ok(Plan {
        cluster: infos[0].cluster.clone(),
        gaps: survey.is_complete().then_some(gaps),
        nodes: nodes.collect(),
        lost: survey.lost,
        items,
    })
}

impl<'a> Survey<'a> {
    fn of(infos: &'a [Info], lost: Option<BTreeSet<u64>>) -> Result<Survey<'a>, Failure> {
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
                let message = format!("there are two files of node {}", info.node);
                return Err(Failure::new(Code::Usage, message).hint("leave the older one out"));
            }
        }
        if let Some(node) = lost.iter().flatten().find(|node| known.contains_key(node)) {
            let message = format!("node {node} is said to be lost, and there is a file of it");
            return Err(Failure::new(Code::Usage, message).hint("leave out one or the other"));
        }
        let members = infos
            .iter()
            .flat_map(|info| &info.items)
            .flat_map(|replica| replica.members.nodes.values());
        let silent = members.copied().filter(|node| !known.contains_key(node));
        Ok(Survey {
            lost: lost.unwrap_or_else(|| silent.collect()),
            infos: known,
        })
    }

    fn home(&self, node: u64) -> Home {
        match (self.infos.contains_key(&node), self.lost.contains(&node)) {
            (true, _) => Home::Here,
            (false, true) => Home::Lost,
            (false, false) => Home::Unknown,
        }
    }

    /// All nodes are lost, or something is known of them.
    fn is_complete(&self) -> bool {
        let mut replicas = self.infos.values().flat_map(|info| &info.items);
        replicas.all(|replica| {
            let mut homes = replica.members.nodes.values();
            homes.all(|node| self.home(*node) != Home::Unknown)
        })
    }

    fn replicas(&self, id: u64) -> impl Iterator<Item = (u64, &'a Replica)> {
        let infos = self.infos.values();
        infos.filter_map(move |info| Some((info.node, info.items.iter().find(|replica| replica.id == id)?)))
    }

    /// What the meta group knows of generations, by its replica that is the furthest.
    fn generations(&self) -> Generations {
        let all = self.replicas(GroupId::META.0).map(|(_, found)| found);
        let able = all.filter(|found| found.has_state && !found.is_barred);
        let furthest = able.max_by_key(|found| found.last);
        furthest
            .map(|found| found.generations.clone())
            .unwrap_or_default()
    }

    /// A leader that was cut off may have an `Absorb` in its log in whose place the others committed a `Decline`. If that counted, keys would
    /// have two owners, and what the neighbour took since it thawed would be lost.
    fn cut_declined(&self, items: &mut [Item]) {
        let ranges: Vec<(u64, Range)> = items
            .iter()
            .filter_map(|item| Some((item.id, item.range.clone()?)))
            .collect();
        for item in items {
            let Some(survivor) = &mut item.survivor else {
                continue;
            };
            let chosen = self.replicas(item.id).filter(|(node, _)| *node == survivor.node);
            let mut absorbs = chosen.flat_map(|(_, found)| &found.absorbs);
            let went_on = |absorb: &Absorb| {
                let mut others = ranges.iter().filter(|(id, _)| *id != item.id);
                others.any(|(id, range)| has_thawed(absorb, *id, range))
            };
            if let Some(absorb) = absorbs.find(|absorb| absorb.index > survivor.commit && went_on(absorb)) {
                survivor.cut = Some(absorb.index);
                item.range = Some(absorb.left.clone());
            }
        }
    }

    fn judge(&self, id: u64) -> Result<Item, Failure> {
        // One that is not in the group any more, by its own log, has nothing to say.
        let may_lead = |replica: &Replica| {
            let is_member = replica.members.nodes.contains_key(&replica.replica);
            replica.has_state && !replica.is_barred && is_member
        };
        let able: Vec<(u64, &Replica)> = self.replicas(id).filter(|(_, found)| may_lead(found)).collect();
        let furthest = able
            .iter()
            .max_by_key(|(_, found)| (found.last, found.commit, Reverse(found.replica)));
        let Some((node, furthest)) = furthest else {
            return Ok(Item {
                id,
                range: None,
                verdict: Verdict::Gone,
                survivor: None,
                unborn: Vec::new(),
            });
        };
        let works = able
            .iter()
            .any(|(_, candidate)| self.can_be_elected(id, candidate));
        let survivor = match works {
            true => None,
            false => Some(self.survive(id, *node, furthest)?),
        };
        Ok(Item {
            id,
            range: furthest.range.clone(),
            verdict: if works { Verdict::Works } else { Verdict::Recovered },
            unborn: match works {
                true => Vec::new(),
                false => furthest.unborn.iter().map(|unborn| unborn.id).collect(),
            },
            survivor,
        })
    }

    /// By those that are left, and those that nothing is known of.
    fn can_be_elected(&self, id: u64, candidate: &Replica) -> bool {
        let members = &candidate.members;
        let votes = |voter: &u64| {
            let home = members.nodes[voter];
            match self.home(home) {
                Home::Lost => false,
                Home::Unknown => true,
                Home::Here => self.would_vote(id, (home, *voter), candidate.last),
            }
        };
        let agree = |voters: &BTreeSet<u64>| {
            voters.is_empty() || voters.iter().filter(|voter| votes(voter)).count() >= majority(voters)
        };
        let is_voter =
            members.voters.contains(&candidate.replica) || members.outgoing.contains(&candidate.replica);
        is_voter && agree(&members.voters) && agree(&members.outgoing)
    }

    fn would_vote(&self, id: u64, (node, voter): (u64, u64), last: Place) -> bool {
        let info = self.infos[&node];
        match info.items.iter().find(|replica| replica.id == id) {
            Some(found) if found.replica == voter => !found.is_barred && found.last <= last,
            Some(found) if found.replica > voter => false,
            // Whoever asks for its vote makes it.
            _ => info.tombstones.get(&id).is_none_or(|lowest| voter >= *lowest),
        }
    }

    fn survive(&self, id: u64, node: u64, chosen: &Replica) -> Result<Survivor, Failure> {
        let mut homes = chosen.members.nodes.values();
        if let Some(silent) = homes.find(|node| self.home(**node) == Home::Unknown) {
            let message = format!(
                "range {id} has lost its majority, and node {silent} may have the newest replica of it"
            );
            return Err(Failure::new(Code::Conflict, message).hint(
                "stop that node and collect there, too; or name it with --lost if it is lost for good",
            ));
        }
        let terms = self
            .replicas(id)
            .map(|(_, found)| found.term.max(found.last.term));
        let commits = self.replicas(id).map(|(_, found)| found.commit);
        Ok(Survivor {
            node,
            replica: chosen.replica,
            last: chosen.last,
            cut: None,
            behind: 0,
            commit: commits.max().unwrap_or_default().min(chosen.last.index),
            may_miss_writes: self.could_commit_alone(id, &chosen.members),
            term: terms.max().unwrap_or_default() + TERMS,
            ends: self.ends(id, node),
        })
    }

    /// Whether enough members for a commit are not among the replicas that are left. While the voters change, either half may have done
    /// without the other.
    fn could_commit_alone(&self, id: u64, members: &Members) -> bool {
        let left: BTreeSet<u64> = self
            .replicas(id)
            .filter(|(_, found)| found.has_state)
            .map(|(_, found)| found.replica)
            .collect();
        let could = |voters: &BTreeSet<u64>| voters.difference(&left).count() >= majority(voters);
        could(&members.voters) || (!members.outgoing.is_empty() && could(&members.outgoing))
    }

    /// On each other node that is left: the replica there, or the one that could still come.
    fn ends(&self, id: u64, chosen: u64) -> Vec<End> {
        let here = self.replicas(id).map(|(node, found)| (node, found.replica));
        let members = self.replicas(id).flat_map(|(_, found)| &found.members.nodes);
        let mut highest: BTreeMap<u64, u64> = BTreeMap::new();
        for (node, replica) in here.chain(members.map(|(replica, node)| (*node, *replica))) {
            if node != chosen && self.home(node) == Home::Here {
                let known = highest.entry(node).or_default();
                *known = replica.max(*known);
            }
        }
        let ends = highest.into_iter();
        ends.map(|(node, replica)| End { node, replica }).collect()
    }
}

/// By range; None: it was merged away.
type Generations = BTreeMap<u64, Option<u64>>;

impl Item {
    /// A replica that missed a merge may be any number of generations behind: the range took one above its neighbour's.
    fn catch_up(&mut self, generations: &Generations) {
        let known = generations.get(&self.id).copied().flatten();
        if let (Some(survivor), Some(range), Some(known)) = (&mut self.survivor, &self.range, known) {
            survivor.behind = known.saturating_sub(range.generation);
        }
    }
}

impl Gap {
    fn touches(&self, range: &Range) -> bool {
        let Gap { start, end } = self.clone();
        let generation = 0;
        overlap(
            &Range {
                start,
                end,
                generation,
            },
            range,
        )
    }
}

/// Whether this range shows that the neighbour thawed. A frozen range keeps its generation, and what is split off the left one after it
/// absorbed has a higher one than that took.
fn has_thawed(absorb: &Absorb, id: u64, range: &Range) -> bool {
    let is_its_part = overlap(range, &absorb.right) && range.generation <= absorb.left.generation + 1;
    range.generation > absorb.right.generation && (id == absorb.id || is_its_part)
}

/// A range that the meta group knows as merged away never serves again. Returns where these stand, and what to say of each if other ranges
/// have its keys.
fn leave_out_merged(items: &mut [Item], generations: &Generations) -> Vec<(usize, Verdict)> {
    let mut merged = Vec::new();
    for (at, item) in items.iter_mut().enumerate() {
        if generations.get(&item.id) == Some(&None) {
            let harmless = match item.verdict {
                Verdict::Recovered => Verdict::Outdated,
                other => other,
            };
            merged.push((at, harmless));
            (item.verdict, item.survivor) = (Verdict::MergedAway, None);
        }
    }
    merged
}

fn majority(voters: &BTreeSet<u64>) -> usize {
    voters.len() / 2 + 1
}

/// A replica that lagged for long may still have keys that were split off meanwhile, and whose range is there. Two ranges must not have
/// the same key: the older one is left as it is.
fn leave_out_outdated(items: &mut [Item]) {
    let spans: Vec<(usize, Range)> = items
        .iter()
        .enumerate()
        .filter_map(|(at, item)| Some((at, item.range.clone()?)))
        .collect();
    for (at, range) in &spans {
        let is_newer = |(other, theirs): &(usize, Range)| {
            let is_there = matches!(items[*other].verdict, Verdict::Works | Verdict::Recovered);
            other != at && is_there && theirs.generation >= range.generation && overlap(range, theirs)
        };
        if items[*at].verdict == Verdict::Recovered && spans.iter().any(is_newer) {
            items[*at].verdict = Verdict::Outdated;
            items[*at].survivor = None;
        }
    }
}

fn overlap(one: &Range, other: &Range) -> bool {
    let is_before = |one: &Range, other: &Range| one.end.as_ref().is_some_and(|end| *end <= other.start);
    let is_empty = |range: &Range| range.end.as_ref() == Some(&range.start);
    !is_empty(one) && !is_empty(other) && !is_before(one, other) && !is_before(other, one)
}

/// Keys that belong to none of these ranges, nor to one that is about to be split off them.
fn gaps(items: &[Item], infos: &[Info]) -> Vec<Gap> {
    let unborn = infos
        .iter()
        .flat_map(|info| &info.items)
        .flat_map(|replica| &replica.unborn)
        .map(|unborn| &unborn.range);
    let served = |item: &&Item| matches!(item.verdict, Verdict::Works | Verdict::Recovered);
    let mut ranges: Vec<&Range> = items
        .iter()
        .filter(served)
        .filter_map(|item| item.range.as_ref())
        .chain(unborn)
        .collect();
    ranges.sort_by(|one, two| one.start.cmp(&two.start));
    let mut gaps = Vec::new();
    let mut covered = Some(Key::default()); // all keys before this one; None: all
    for range in ranges {
        let Some(from) = covered.clone() else { break };
        if range.start > from {
            gaps.push(Gap {
                start: from.clone(),
                end: Some(range.start.clone()),
            });
        }
        covered = range.end.clone().map(|end| end.max(from));
    }
    gaps.extend(covered.map(|start| Gap { start, end: None }));
    gaps
}

#[cfg(test)]
mod tests;
