//! Deletes and trims entries with regard to the groups that still need them, for KEEPREF, DELREF and ACKED.

use super::entries::{Threshold, Trim};
use super::group::Group;
use super::id::{Id, IdRange};
use super::storage::{AccessResult, ENTRIES, ParsedArguments, Stream, accept};
use crate::collection::{Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::notices::News;
use crate::keyspace::state::Direction;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

const NOT_FOUND: Tree = Tree::Integer(-1);
const DELETED: Tree = Tree::Integer(1);
const STILL_NEEDED: Tree = Tree::Integer(2);

/// The way in which a deletion treats the groups. The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum References {
    /// A deleted entry stays pending in its groups (KEEPREF).
    #[default]
    Keep,
    /// A deleted entry is acknowledged in all groups (DELREF).
    Delete,
    /// An entry is deleted only if all groups have read and acknowledged it (ACKED).
    Respect,
}

/// The arguments of XDELEX and XACKDEL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion<'a> {
    /// The group that first acknowledges each entry. An entry that is not pending there is not deleted.
    #[serde(borrow)]
    pub group: Option<Slice<'a>>,
    /// The way in which the groups are treated.
    pub references: References,
    /// The number of IDs, even if they are malformed.
    pub count: u32,
    /// The IDs of the entries. As in Redis, a malformed one is an error only if the stream and the group exist.
    pub ids: ParsedArguments<'a, Vec<Id>>,
}

/// Returns `true` if one of the `groups` has yet to read or to acknowledge the entry `id`.
fn is_needed(stream: &Stream<'_>, groups: &[Group], id: Id) -> AccessResult<bool> {
    for group in groups {
        if group.state.last_delivered < id || group.delivery(stream, id)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Deletion<'_> {
    pub(super) fn run(&self, stream: &mut Stream<'_>) -> Outcome {
        let mut groups = match (self.references, self.group) {
            (References::Keep, None) => Vec::new(),
            (References::Keep, Some(name)) => Vec::from_iter(Group::find(stream, name.0)?),
            _ => Group::all(stream)?,
        };
        let own = self
            .group
            .and_then(|name| groups.iter().position(|group| group.name == name.0));
        if !stream.parts.exists() || (self.group.is_some() && own.is_none()) {
            stream.context.spend(self.count as usize, 0)?;
            return Ok(Tree::Array(vec![NOT_FOUND; self.count as usize]));
        }
        let length = stream.parts.length;
        let mut codes = Vec::new();
        for id in accept(&self.ids)? {
            codes.push(self.delete(stream, &mut groups, own, *id)?);
        }
        for group in groups {
            group.save(stream)?;
        }
        if stream.parts.length < length {
            stream.context.note_event(&stream.parts, News::STREAM_DELETED);
        }
        Ok(Tree::Array(codes))
    }

    /// Deletes the entry `id` if it may, and returns its code. `own` is the index of the group that acknowledges it.
    fn delete(
        &self,
        stream: &mut Stream<'_>,
        groups: &mut [Group],
        own: Option<usize>,
        id: Id,
    ) -> AccessResult<Tree> {
        if let Some(own) = own
            && !groups[own].acknowledge(stream, id)?
        {
            return Ok(NOT_FOUND);
        }
        // The check of an unread entry accesses no part, but still passes the groups.
        stream.context.spend(0, groups.len())?;
        match self.references {
            References::Respect if is_needed(stream, groups, id)? => return Ok(STILL_NEEDED),
            References::Keep | References::Respect => {}
            References::Delete => {
                for group in groups {
                    group.acknowledge(stream, id)?;
                }
            }
        }
        let has_existed = stream.delete(&[id])? > 0;
        Ok(if has_existed || own.is_some() {
            DELETED
        } else {
            NOT_FOUND
        })
    }
}

impl References {
    /// Deletes the oldest entries as `trim` says, and returns their number.
    pub(super) fn trim(self, stream: &mut Stream<'_>, trim: &Trim) -> Result<u64, Stop> {
        match self {
            References::Delete if stream.meta.groups > 0 => trim_and_acknowledge(stream, trim),
            References::Respect if stream.meta.groups > 0 => Ok(trim_acknowledged(stream, trim)?),
            _ => Ok(stream.trim(trim)?),
        }
    }
}

/// Trims the stream, and acknowledges the deleted entries. It visits only those that are pending, so a long trim can
/// still hide its rows.
fn trim_and_acknowledge(stream: &mut Stream<'_>, trim: &Trim) -> Result<u64, Stop> {
    let first = stream.meta.first;
    let deleted = stream.trim(trim)?;
    if deleted == 0 {
        return Ok(0);
    }
    // The first ID of an empty stream is the least one, so all entries up to the last ID are gone then.
    let last = stream.meta.first.previous().unwrap_or(stream.meta.last);
    // An entry that was deleted earlier stays pending. A second handle shows the stream before this operation.
    let before = Stream::open(stream.context, stream.key, stream.dialect)?;
    for mut group in Group::all(stream)? {
        for (id, _) in group.pending(stream, None, IdRange { first, last }, u64::MAX)? {
            let is_new = id == stream.meta.last && id > before.meta.last;
            if is_new || before.entry(id)?.is_some() {
                group.acknowledge(stream, id)?;
            }
        }
        group.save(stream)?;
    }
    Ok(deleted)
}

/// Trims the stream, but skips the entries that a group needs.
fn trim_acknowledged(stream: &mut Stream<'_>, trim: &Trim) -> AccessResult<u64> {
    let (mut last, due) = match trim.threshold {
        Threshold::MaxLength(kept) | Threshold::RoughMaxLength(kept) => {
            (Id::MAX, stream.parts.length.saturating_sub(kept))
        }
        Threshold::MinId(kept) | Threshold::RoughMinId(kept) => {
            (kept.previous().unwrap_or(Id::MIN), stream.parts.length)
        }
    };
    let due = due.min(trim.limit.unwrap_or(u64::MAX));
    if due == 0 || last < stream.meta.first {
        return Ok(0);
    }
    let groups = Group::all(stream)?;
    last = groups
        .iter()
        .map(|group| group.state.last_delivered)
        .fold(last, Id::min);
    // No entry before the first pending one is needed, so an ordinary trim deletes those, and can hide their rows. It
    // works in steps, and leaves the remainder to the loop below.
    let backlogs = groups
        .iter()
        .map(|group| group.state.backlog)
        .filter(|backlog| backlog.count > 0);
    let first_needed = backlogs.map(|backlog| backlog.first).fold(last, Id::min);
    let trimmed = stream.trim(&Trim {
        threshold: Threshold::MinId(first_needed),
        limit: Some(due),
    })?;

    let mut found = Vec::new();
    let ids = IdRange {
        first: stream.meta.first,
        last,
    };
    for entry in stream.parts.iter(ids.interval(&[ENTRIES]), Direction::Forward) {
        if trimmed + found.len() as u64 >= due {
            break;
        }
        let entry = entry?;
        if !is_needed(stream, &groups, Id::in_part(&entry.0))? {
            found.push(entry);
        }
    }
    Ok(trimmed + stream.remove_entries(found)?)
}
