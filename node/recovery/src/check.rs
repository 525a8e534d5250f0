//! Validates the files that `plan` and `apply` read, because an operator may have edited them. The rest of
//! the recovery relies on these bounds for its arithmetic. `change.rs` performs the checks that depend on a
//! node's store.

use crate::info::{Info, Place, Replica};
use crate::plan::{Item, Plan, Survivor, Verdict};
use crate::span::Range;
use flotilla_meta::limits::NODES_MAX;
use multiraft::GroupId;
use multiraft::internal::limits::DESCRIPTOR_BYTES_MAX;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

const META: u64 = GroupId::META.0;

/// The highest accepted ID, term, index or generation. It is half of the highest value that Raft messages can
/// carry, so sums cannot overflow.
const NUMBER_MAX: u64 = 1 << 59;

/// The maximum total number of generations by which a recovery advances the replicas of one node. Each
/// generation takes one log entry.
pub(crate) const GENERATIONS_BEHIND_MAX: u64 = 1 << 20;

/// A JSON document that the recovery reads: the output of `collect` or of `plan`.
pub(crate) trait Document: DeserializeOwned {
    /// Validates the document. The error describes the first invalid value.
    fn check(&self) -> Result<(), String>;
}

impl Document for Info {
    fn check(&self) -> Result<(), String> {
        require(
            self.notes.is_some(),
            "a release before 0.1.2 has collected it, so run `collect` again with this version",
        )?;
        distinct("range", self.items.iter().map(|item| item.id))?;
        for (id, lowest) in &self.tombstones {
            numbers(
                "id",
                [*id].into_iter().chain((*lowest != u64::MAX).then_some(*lowest)),
            )?;
        }
        numbers(
            "generation",
            self.notes.as_ref().map(|notes| notes.meta_generation),
        )?;
        let mut items = self.items.iter();
        items.try_for_each(|item| replica(item).map_err(|why| format!("range {}: {why}", item.id)))
    }
}

fn replica(found: &Replica) -> Result<(), String> {
    numbers("id", [found.id, found.replica])?;
    numbers("term", [found.term])?;
    numbers("index", [found.commit, found.applied])?;
    place(found.last)?;
    numbers("generation", found.generations.values().flatten().copied())?;
    require(
        found.range.is_some() || !found.has_state,
        "it has state but no keys",
    )?;
    found.range.iter().try_for_each(|own| range(found.id, own))?;
    for unborn in &found.unborn {
        require(
            unborn.id > META && unborn.id != found.id,
            "a split reuses the ID of a range",
        )?;
        numbers("id", unborn.members.nodes.keys().copied())?;
        numbers("index", [unborn.index])?;
        range(unborn.id, &unborn.range)?;
    }
    for absorb in &found.absorbs {
        numbers("index", [absorb.index])?;
        range(found.id, &absorb.left)?;
        range(absorb.id, &absorb.right)?;
    }
    let mut map = found.meta.iter().flat_map(|meta| &meta.map);
    map.try_for_each(|mapped| range(mapped.id, &mapped.range))
}

impl Document for Plan {
    fn check(&self) -> Result<(), String> {
        let nodes = distinct("node", self.nodes.iter().map(|seen| seen.node))?;
        if let Some(node) = nodes.intersection(&self.lost).next() {
            return Err(format!("node {node} is both lost and remaining"));
        }
        let left = self.new_meta.as_ref().map_or(0, |new| new.left.len());
        require(
            left as u64 <= NODES_MAX,
            "more nodes have left than a cluster can have",
        )?;
        numbers("id", [self.next_id])?;
        distinct("range", self.items.iter().map(|item| item.id))?;
        for planned in &self.items {
            item(planned, &nodes).map_err(|why| format!("range {}: {why}", planned.id))?;
        }
        let served = || {
            self.items
                .iter()
                .filter_map(|item| Some((item, &item.served()?.span)))
        };
        for (new, span) in served().filter(|(item, _)| item.host.is_some()) {
            let mut others = served().filter(|(other, _)| other.id != new.id);
            if let Some((other, _)) = others.find(|(_, theirs)| theirs.overlaps(span)) {
                return Err(format!("the new range {} overlaps range {}", new.id, other.id));
            }
        }
        Ok(())
    }
}

fn item(item: &Item, nodes: &BTreeSet<u64>) -> Result<(), String> {
    numbers("id", [item.id].into_iter().chain(item.trim_id))?;
    item.range.iter().try_for_each(|own| range(item.id, own))?;
    let continues = matches!(item.verdict, Verdict::Recovered | Verdict::Trimmed);
    let is_created = item.verdict == Verdict::Created;
    let serves = continues || is_created || item.verdict == Verdict::Works;
    let fits = item.survivor.is_some() == continues
        && item.host.is_some() == is_created
        && item.trim_id.is_some() == (item.verdict == Verdict::Trimmed)
        && !(item.is_deleted && serves);
    require(
        fits,
        "its `survivor`, `host`, `trimId` or `isDeleted` contradicts its verdict",
    )?;
    let home = item.survivor.as_ref().map(|survivor| survivor.node);
    if let Some(node) = home
        .or(item.host.map(|host| host.node))
        .filter(|node| !nodes.contains(node))
    {
        return Err(format!(
            "it continues on node {node}, which is not a remaining node"
        ));
    }
    if let Some(host) = item.host {
        require(item.range.is_some(), "it is created without keys")?;
        require(item.id >= META && host.replica > 0, "it is created with the ID 0")?;
        numbers("id", [host.replica])?;
        numbers("term", [host.term])?;
    }
    item.survivor.iter().try_for_each(survivor)
}

fn survivor(survivor: &Survivor) -> Result<(), String> {
    numbers(
        "id",
        survivor
            .ends
            .iter()
            .map(|end| end.replica)
            .chain([survivor.replica]),
    )?;
    numbers("term", [survivor.term])?;
    numbers(
        "index",
        survivor
            .cut
            .into_iter()
            .chain(survivor.parent.map(|parent| parent.index)),
    )?;
    match survivor.behind {
        0..=GENERATIONS_BEHIND_MAX => Ok(()),
        behind => Err(format!(
            "it is {behind} generations behind, but the limit is {GENERATIONS_BEHIND_MAX}"
        )),
    }
}

fn range(id: u64, Range { span, generation }: &Range) -> Result<(), String> {
    numbers("id", [id])?;
    numbers("generation", [*generation])?;
    let bytes = span.start.0.len() + span.end.as_ref().map_or(0, |end| end.0.len());
    require(
        bytes < DESCRIPTOR_BYTES_MAX,
        "its bounds are too long for a descriptor",
    )?;
    match (id == META, span.contains(&span.start)) {
        (true, true) => Err("the meta group cannot have keys".to_owned()),
        (false, false) => Err(format!(
            "the end key of range {id} is not greater than its start key"
        )),
        _ => Ok(()),
    }
}

fn place(place: Place) -> Result<(), String> {
    numbers("term", [place.term])?;
    numbers("index", [place.index])
}

fn numbers(name: &str, values: impl IntoIterator<Item = u64>) -> Result<(), String> {
    match values.into_iter().find(|value| *value > NUMBER_MAX) {
        Some(value) => Err(format!("the {name} {value} is above the limit of {NUMBER_MAX}")),
        None => Ok(()),
    }
}

/// Returns `ids` as a set, or an error if an ID occurs twice.
fn distinct(name: &str, mut ids: impl Iterator<Item = u64>) -> Result<BTreeSet<u64>, String> {
    let mut seen = BTreeSet::new();
    match ids.find(|id| !seen.insert(*id)) {
        Some(id) => Err(format!("{name} {id} is listed twice")),
        None => Ok(seen),
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}
