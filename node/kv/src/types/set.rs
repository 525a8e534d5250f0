//! Sets of strings.
//!
//! Each member is a named member (`collection/named.rs`) with an empty value. As in Redis, an answer lists a small set
//! of integers in ascending order.

use super::member_scan::MemberScan;
use super::string::number;
use crate::answer::Failure;
use crate::collection::named::{Finder, Member, StoredMember, member};
use crate::collection::{Collection, Context, Effect, Operate, Outcome, Stop, operations};
use crate::encoding::Slice;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::limits::ORDERED_INTEGERS_MAX;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

operations! {
    /// An operation on sets. New variants must be appended, because their order defines the log's format.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum SetOperation<'a> {
        [BASE_LEVEL]
        /// Adds members, and answers with the number of new ones.
        Add(#[serde(borrow)] Vec<Slice<'a>>) => Effect::Grows; event => Event::set("sadd"),
        /// Removes members, and answers with the number of those that existed.
        Remove(Vec<Slice<'a>>) => Effect::Shrinks; event => Event::set("srem"),
        /// Moves a member from the first key to the second, and answers whether the first key had it.
        Move(Slice<'a>) => Effect::Grows; event => Event::set("sadd").with_source(Event::set("srem")),
        /// Removes one random member, and answers with it.
        PopOne => Effect::Shrinks; event => Event::set("spop"),
        /// Removes up to this many random members, and answers with them.
        Pop(i64) => Effect::Shrinks; event => Event::set("spop"),
        /// Answers with the number of members.
        Length => Effect::Reads,
        /// Answers whether the set has this member.
        Contains(Slice<'a>) => Effect::Reads,
        /// Answers for each of these members whether the set has it.
        ContainsEach(Vec<Slice<'a>>) => Effect::Reads,
        /// Answers with all members.
        Members => Effect::Reads,
        /// Answers with one random member.
        RandomMember => Effect::Reads,
        /// Answers with this many random members. If the number is negative, they may repeat.
        RandomMembers(i64) => Effect::Reads,
        /// Answers with a cursor and a page of members.
        Scan(MemberScan<'a>) => Effect::Reads,
        /// Answers with the combination of all keys.
        Combine(Combination) => Effect::Reads,
        /// Replaces the first key with the combination of the others, and answers with its size.
        Store(Combination) => Effect::Grows; event with (combination) => Event::set(match combination {
            Combination::Union => "sunionstore",
            Combination::Intersection => "sinterstore",
            Combination::Difference => "sdiffstore",
        }).storing(),
        /// Answers with the size of the intersection of all keys, but at most with this limit unless it is 0.
        CountIntersection(u64) => Effect::Reads,
        [ATOMIC_LEVEL]
    }
}

/// A way to combine sets. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Combination {
    /// The members of any of the sets.
    Union,
    /// The members of all of the sets.
    Intersection,
    /// The members of the first set that no other set has.
    Difference,
}

impl Operate for SetOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let open = || context.open(context.key(0)?, Kind::Set);
        Ok(match self {
            Self::Add(members) => count_changes(context, open()?, members, add)?,
            Self::Remove(members) => count_changes(context, open()?, members, remove)?,
            Self::Move(member) => move_member(context, open()?, member.0)?,
            Self::PopOne => pop(context, open()?, 1)?.pop().unwrap_or(Tree::Nil),
            Self::Pop(count) => Tree::Set(pop(context, open()?, *count)?),
            Self::Length => Tree::count(open()?.length),
            Self::Contains(member) => contains(&open()?, member.0)?.into(),
            Self::ContainsEach(members) => {
                let set = open()?;
                let flags = members
                    .iter()
                    .map(|member| contains(&set, member.0).map(Tree::from));
                Tree::Array(flags.collect::<Result<_, _>>()?)
            }
            Self::Members => Tree::Set(listed(names(open()?.read_named()?).collect())),
            Self::RandomMember => Tree::optional(names(context.sample(&open()?, 1)?).next()),
            Self::RandomMembers(count) => {
                Tree::Array(names(context.sample(&open()?, *count)?).map(Tree::Bulk).collect())
            }
            Self::Scan(scan) => scan.run(&open()?, |page| Ok(listed(names(page).collect())))?,
            Self::Combine(combination) => {
                let members = combination.of(open_all(context, context.keys())?)?;
                let mut members = names_in(members);
                members.sort_unstable();
                Tree::Set(listed(members))
            }
            Self::Store(combination) => store(context, *combination)?,
            Self::CountIntersection(limit) => {
                Tree::count(count_intersection(open_all(context, context.keys())?, *limit)?)
            }
        })
    }
}

fn contains(set: &Collection<'_>, member: &[u8]) -> Result<bool, Failure> {
    Ok(set.get_named(member)?.is_some())
}

/// Adds `member`, and returns `true` if it is new. Otherwise the set stays untouched.
fn add(set: &mut Collection<'_>, member: &[u8]) -> Result<bool, Failure> {
    Ok(!contains(set, member)? && set.put_named(member, b"")?.is_none())
}

/// Removes `member`, and returns `true` if the set had it.
fn remove(set: &mut Collection<'_>, member: &[u8]) -> Result<bool, Failure> {
    Ok(set.remove_named(member)?.is_some())
}

/// Calls `change` for each member, saves the set, and answers with the number of calls that returned `true`.
fn count_changes(
    context: &Context<'_>,
    mut set: Collection<'_>,
    members: &[Slice<'_>],
    change: fn(&mut Collection<'_>, &[u8]) -> Result<bool, Failure>,
) -> Outcome {
    let mut changes = 0;
    for member in members {
        changes += i64::from(change(&mut set, member.0)?);
    }
    context.save(set);
    Ok(Tree::Integer(changes))
}

fn move_member(context: &Context<'_>, mut source: Collection<'_>, member: &[u8]) -> Outcome {
    // As in Redis, the type of the destination is not checked if the source does not exist.
    if !source.exists() || context.key(0)? == context.key(1)? {
        return Ok(contains(&source, member)?.into());
    }
    let mut destination = context.open(context.key(1)?, Kind::Set)?;
    let is_moved = remove(&mut source, member)?;
    if is_moved {
        add(&mut destination, member)?;
    }
    context.save(source);
    context.save(destination);
    Ok(is_moved.into())
}

fn pop(context: &Context<'_>, mut set: Collection<'_>, count: i64) -> Result<Vec<Tree>, Failure> {
    let members: Vec<Bytes> = names(context.sample(&set, count.max(0))?).collect();
    for member in &members {
        remove(&mut set, member)?;
    }
    Ok(save_after_pop(context, set, members))
}

/// Saves a set from which `members` were popped, and returns them as the items of an answer.
pub(super) fn save_after_pop(context: &Context<'_>, set: Collection<'_>, members: Vec<Bytes>) -> Vec<Tree> {
    let is_emptied = set.length == 0;
    context.save(set);
    if is_emptied {
        listed(members)
    } else {
        members.into_iter().map(Tree::Bulk).collect()
    }
}

fn names(members: Vec<Member>) -> impl Iterator<Item = Bytes> {
    members.into_iter().map(|(name, _)| name)
}

fn names_in(members: Vec<StoredMember>) -> Vec<Bytes> {
    members.into_iter().map(|stored| member(stored).0).collect()
}

/// Returns `members` as the items of an answer, in ascending order if they are few and all are integers.
fn listed(mut members: Vec<Bytes>) -> Vec<Tree> {
    if members.len() <= ORDERED_INTEGERS_MAX && members.iter().all(|member| number::parse(member).is_some()) {
        members.sort_by_cached_key(|member| number::parse(member));
    }
    members.into_iter().map(Tree::Bulk).collect()
}

fn open_all<'c>(context: &Context<'c>, keys: &[Slice<'_>]) -> Result<Vec<Collection<'c>>, Stop> {
    let open = |key: &Slice<'_>| {
        let set = context.open(key.0, Kind::Set)?;
        // Opening a packed set decodes all its members, which then stay in memory.
        context.spend(
            if set.is_packed() {
                set.length as usize / 8
            } else {
                0
            },
            0,
        )?;
        Ok(set)
    };
    keys.iter().map(open).collect()
}

impl Combination {
    /// Returns the members of this combination of `sets`, in the order of their parts.
    fn of(self, mut sets: Vec<Collection<'_>>) -> Result<Vec<StoredMember>, Failure> {
        if self == Combination::Intersection {
            sets.sort_by_key(|set| set.length);
        }
        let Some((first, others)) = sets.split_first() else {
            return Ok(Vec::new());
        };
        let mut members = first.read_stored()?;
        for other in others {
            match self {
                Combination::Union => members.extend(other.read_stored()?),
                Combination::Intersection => members = select(members, other, true)?,
                Combination::Difference => members = select(members, other, false)?,
            }
        }
        if self == Combination::Union {
            // A stable sort only has to merge the sorted members of each set.
            members.sort_by(|(one, _), (other, _)| one.cmp(other));
            members.dedup_by(|(one, _), (other, _)| one == other);
        }
        Ok(members)
    }
}

/// Returns those of `members` that `set` has too if `is_common` is set, and otherwise those that it lacks. The cost is
/// proportional to the number of `members`.
fn select(
    members: Vec<StoredMember>,
    set: &Collection<'_>,
    is_common: bool,
) -> Result<Vec<StoredMember>, Failure> {
    let mut finder = Finder::new(set, members.len() as u64)?;
    let mut selected = Vec::new();
    for member in members {
        if finder.find(&member)?.is_some() == is_common {
            selected.push(member);
        }
    }
    Ok(selected)
}

fn store(context: &Context<'_>, combination: Combination) -> Outcome {
    let (key, sources) = context.keys().split_first().ok_or(Failure::Undecodable)?;
    let members = names_in(combination.of(open_all(context, sources)?)?);
    let mut destination = context.create(key.0, Kind::Set);
    destination.reserve_parts(members.iter().map(Bytes::len))?;
    for member in &members {
        destination.put_named(member, b"")?;
    }
    context.save(destination);
    Ok(Tree::count(members.len()))
}

fn count_intersection(mut sets: Vec<Collection<'_>>, limit: u64) -> Result<u64, Failure> {
    sets.sort_by_key(|set| set.length);
    let (smallest, others) = sets.split_first().ok_or(Failure::Undecodable)?;
    if limit == 0 || limit >= smallest.length {
        return Ok(Combination::Intersection.of(sets)?.len() as u64);
    }
    let mut count = 0;
    'members: for stored in smallest.all_stored() {
        let (name, _) = member(stored?);
        for other in others {
            if !contains(other, &name)? {
                continue 'members;
            }
        }
        count += 1;
        if count == limit {
            break;
        }
    }
    Ok(count)
}
