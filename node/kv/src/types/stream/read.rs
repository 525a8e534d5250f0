//! Reads from several streams, for XREAD and XREADGROUP.
//!
//! Only the first read of a command that waits may change the stream if it finds no new entry. Otherwise, the clients
//! that wait for one stream would wake each other without end.

use super::entries::{Entry, list, pair};
use super::group::{Delivery, Group, no_key_or_group};
use super::id::{Id, IdRange};
use super::storage::{AccessResult, ParsedArguments, Stream, accept};
use crate::answer::Failure;
use crate::collection::{Context, Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::state::Direction;
use crate::legacy::Dialect;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::{self, BTreeMap};

const KEY_IS_GONE: &str = "UNBLOCKED the stream key no longer exists";
const GROUP_IS_GONE: &str = "NOGROUP the consumer group this client was blocked on no longer exists";

/// The place in a stream at which a read begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// After this ID. A member of a group reads its own pending entries from there.
    After(Id),
    /// After the last ID that the group has delivered, or else after the stream's last ID.
    New,
    /// At the last entry, which is the only one that is returned. A member of a group reads as for `New`.
    Last,
}

/// The member of a group that reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader<'a> {
    /// The name of the group.
    #[serde(borrow)]
    pub group: Slice<'a>,
    /// The name of the consumer.
    pub consumer: Slice<'a>,
    /// Whether new entries become pending until they are acknowledged.
    pub acknowledges: bool,
}

/// The role of a read in its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attempt {
    /// The read records the attempt of a group's consumer. It answers `NilArray` if it finds nothing.
    Only,
    /// The read belongs to a command that waits. If it finds nothing, it changes nothing, and answers with an `Array`
    /// that has the last ID of each stream, so that the later reads can begin there.
    First,
    /// The read is repeated while the command waits. It answers `NilArray` if it finds nothing. Without a group, it
    /// ignores keys that now have another type. With a group, it has the errors of Redis 7.0, and only old logs hold it.
    Repeated,
}

/// A read from each stream that the request names. If it finds entries, it answers with a `Table` by key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read<'a> {
    /// The position in each stream.
    #[serde(borrow)]
    pub positions: Vec<ParsedArguments<'a, Position>>,
    /// The maximum number of entries from each stream.
    pub count: u64,
    /// The member of a group that reads, if there is one.
    pub reader: Option<Reader<'a>>,
    /// The role of the read in its command.
    pub attempt: Attempt,
}

impl Read<'_> {
    /// Runs the read. With `claim_after`, a member of a group first claims the entries that have been idle for that
    /// many milliseconds.
    pub(super) fn run(&self, context: &Context<'_>, dialect: Dialect, claim_after: Option<u64>) -> Outcome {
        // A key may be named twice, and must then have one handle.
        let mut streams = BTreeMap::new();
        let mut found = Vec::new();
        let mut last_ids = Vec::new();
        let mut delays = Vec::new();
        for (key, position) in context.keys().iter().zip(&self.positions) {
            let stream = match streams.entry(key.0) {
                btree_map::Entry::Occupied(entry) => entry.into_mut(),
                btree_map::Entry::Vacant(entry) => {
                    match (Stream::open(context, key.0, dialect), self.attempt) {
                        (Err(Stop::Failed(Failure::WrongType)), Attempt::Repeated) => match self.reader {
                            Some(_) => return Err(KEY_IS_GONE.into()),
                            None => continue,
                        },
                        (stream, _) => entry.insert(stream?),
                    }
                }
            };
            let entries = match &self.reader {
                Some(reader) => {
                    let reading = self.read_as(reader, stream, position, claim_after)?;
                    delays.extend(reading.next_claim.map(|time| time.saturating_sub(context.now())));
                    reading.entries
                }
                None => match accept(position)? {
                    Position::After(id) => entries_after(stream, *id, self.count)?.map(list),
                    Position::New => None,
                    Position::Last => {
                        let last = stream.entries(IdRange::ALL, Direction::Backward, 1)?;
                        (!last.is_empty()).then(|| list(last))
                    }
                },
            };
            found.extend(entries.map(|entries| (Tree::Key(Bytes::copy_from_slice(key.0)), entries)));
            last_ids.push(stream.meta.last);
        }
        streams.into_values().for_each(Stream::save);
        Ok(match (found.is_empty(), self.attempt) {
            (false, _) => Tree::Table(found),
            (true, Attempt::First) if claim_after.is_some() => {
                Tree::Array(delays.into_iter().map(Tree::count).collect())
            }
            (true, Attempt::First) => Tree::Array(last_ids.into_iter().map(Tree::from).collect()),
            (true, Attempt::Only | Attempt::Repeated) => Tree::NilArray,
        })
    }

    /// Reads one stream as a member of a group.
    fn read_as(
        &self,
        reader: &Reader<'_>,
        stream: &mut Stream<'_>,
        position: &ParsedArguments<'_, Position>,
        claim_after: Option<u64>,
    ) -> Result<GroupReading, Stop> {
        let mut group = Group::find(stream, reader.group.0)?.ok_or_else(|| match self.attempt {
            Attempt::Repeated if stream.parts.exists() => GROUP_IS_GONE.into(),
            Attempt::Repeated => KEY_IS_GONE.into(),
            _ => no_key_or_group(stream, reader.group.0, " in XREADGROUP with GROUP option"),
        })?;
        let position = accept(position)?;
        if self.attempt == Attempt::Only {
            group.note_attempt(stream, reader.consumer.0)?;
        }
        let mut entries = Vec::new();
        let mut next_claim = None;
        let is_history = matches!(position, Position::After(_));
        if let Some(idle_min) = claim_after.filter(|_| !is_history) {
            let idle = group.idle_entries(stream, idle_min, self.count)?;
            next_claim = idle.next;
            for entry in idle.found {
                entries.push(reader.claim(stream, &mut group, entry)?);
            }
        }
        let has_claimed = !entries.is_empty();
        if let Position::After(id) = position {
            let pending = reader.deliver_again(stream, &mut group, *id, self.count)?;
            entries.extend(pending.into_iter().map(pair));
        } else {
            let count = self.count.saturating_sub(entries.len() as u64);
            for (id, fields) in entries_after(stream, group.state.last_delivered, count)?.unwrap_or_default()
            {
                reader.deliver(stream, &mut group, id)?;
                entries.push(match claim_after {
                    Some(_) => with_deliveries((id, fields), 0, 0),
                    None => pair((id, fields)),
                });
            }
        }
        if !entries.is_empty() {
            let are_pending = has_claimed || (reader.acknowledges && !is_history);
            group.note_delivery(stream, reader.consumer.0, are_pending)?;
        }
        group.save(stream)?;
        Ok(GroupReading {
            entries: (is_history || !entries.is_empty()).then_some(Tree::Array(entries)),
            next_claim,
        })
    }
}

/// The result of reading one stream as a member of a group.
struct GroupReading {
    /// The entries, or `None` if the answer omits the stream.
    entries: Option<Tree>,
    /// The time at which the next pending entry can be claimed, if that is known.
    next_claim: Option<u64>,
}

/// Returns the next `count` entries after `id`, or `None` if there are none.
fn entries_after(stream: &Stream<'_>, id: Id, count: u64) -> AccessResult<Option<Vec<Entry>>> {
    let entries = stream.entries(IdRange::after(id), Direction::Forward, count)?;
    Ok((!entries.is_empty()).then_some(entries))
}

/// Returns the form that an entry has in a read with CLAIM, which adds its idle time and its earlier deliveries.
fn with_deliveries((id, fields): Entry, idle: u64, deliveries: u64) -> Tree {
    Tree::Array(vec![
        id.into(),
        fields,
        Tree::count(idle),
        Tree::count(deliveries),
    ])
}

impl Reader<'_> {
    /// Gives an idle entry to the consumer, and returns its part of the answer.
    fn claim(
        &self,
        stream: &mut Stream<'_>,
        group: &mut Group,
        (id, old, value): (Id, Delivery, Bytes),
    ) -> AccessResult<Tree> {
        let now = stream.context.now();
        group.deliver(
            stream,
            id,
            &Delivery::to(self.consumer.0, now, old.count.saturating_add(1)),
        )?;
        Ok(with_deliveries(
            (id, stream.fields(&value)?),
            now.saturating_sub(old.time),
            old.count,
        ))
    }

    /// Records that the consumer receives the new entry `id`.
    fn deliver(&self, stream: &mut Stream<'_>, group: &mut Group, id: Id) -> AccessResult<()> {
        let previous = std::mem::replace(&mut group.state.last_delivered, id);
        // The counter is useless if entries were trimmed or deleted before their delivery.
        let is_next = match stream.dialect {
            Dialect::Redis7 => !stream.has_gap_from(id),
            Dialect::Current => previous >= stream.meta.first && !stream.has_gap_from(previous),
        };
        group.state.entries_read = match group.state.entries_read {
            Some(read) if is_next => Some(read.saturating_add(1)),
            _ => stream.added_up_to(id),
        };
        if !self.acknowledges {
            return Ok(());
        }
        let delivery = Delivery::to(self.consumer.0, stream.context.now(), 1);
        group.deliver(stream, id, &delivery)
    }

    /// Returns up to `count` of the consumer's pending entries after `id`, and counts their delivery. A deleted entry
    /// has `NilArray` instead of its fields.
    fn deliver_again(
        &self,
        stream: &mut Stream<'_>,
        group: &mut Group,
        id: Id,
        count: u64,
    ) -> AccessResult<Vec<Entry>> {
        let consumer = *group.consumer(stream, self.consumer.0)?;
        let mut entries = Vec::new();
        for (id, mut delivery) in group.pending(stream, Some(&consumer), IdRange::after(id), count)? {
            let Some(value) = stream.entry(id)? else {
                entries.push((id, Tree::NilArray));
                continue;
            };
            entries.push((id, stream.fields(&value)?));
            delivery.time = stream.context.now();
            delivery.count = delivery.count.saturating_add(1);
            group.deliver(stream, id, &delivery)?;
        }
        Ok(entries)
    }
}
