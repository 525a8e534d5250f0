//! Converts between the parts of a stream and its elements (`types/elements.rs`).

use super::entries::NewId;
use super::group::{Consumer, Delivery, Group, GroupState};
use super::id::Id;
use super::storage::{CONSUMERS, ENTRIES, GROUPS, Meta, PENDING, Stream, decode};
use crate::collection::{Collection, Context, Stop, named};
use crate::encoding::Slice;
use bytes::Bytes;
use flotilla_rdb::{self as rdb, Element, EntryId, StreamCounters};
use std::collections::BTreeMap;

/// The length of a family and the number of a group.
const GROUP_PREFIX_BYTES: usize = 9;

impl From<EntryId> for Id {
    fn from((ms, sequence): EntryId) -> Id {
        Id { ms, sequence }
    }
}

impl From<Id> for EntryId {
    fn from(id: Id) -> EntryId {
        (id.ms, id.sequence)
    }
}

/// Adds `elements` to the stream `parts`, and returns it. A group that occurs again gets the further
/// consumers and entries.
pub(in crate::types) fn extend<'c>(
    context: &'c Context<'c>,
    parts: Collection<'c>,
    elements: &[Element],
) -> Result<Collection<'c>, Stop> {
    let mut stream = Stream::of(context, &[], parts);
    for element in elements {
        match element {
            Element::Entry(id, _) if Id::from(*id) <= stream.meta.last => {
                return Err("the IDs of a stream must ascend".into());
            }
            Element::Entry(id, fields) if !fields.is_empty() && fields.len().is_multiple_of(2) => {
                let fields: Vec<_> = fields.iter().map(|field| Slice(field)).collect();
                stream.add(NewId::Exactly((*id).into()), &fields)?;
            }
            Element::Counters(counters) => {
                let meta = &mut stream.meta;
                meta.last = meta.last.max(counters.last.into());
                meta.added = meta.added.max(counters.added);
                meta.max_deleted = counters.max_deleted.into();
            }
            Element::Group(group) => add_group(&mut stream, group)?,
            _ => return Err("an entry of a stream needs at least one field, and a value for each".into()),
        }
    }
    Ok(stream.into_parts())
}

fn add_group(stream: &mut Stream<'_>, given: &rdb::Group) -> Result<(), Stop> {
    let mut group = Group::find(stream, &given.name)?.unwrap_or_else(|| Group::create(stream, &given.name));
    group.state.last_delivered = given.last_delivered.into();
    group.state.entries_read = given.entries_read;
    for consumer in &given.consumers {
        group.consumer(stream, &consumer.name)?.seen = consumer.seen;
        for &rdb::Delivery { id, time, count } in &consumer.pending {
            group.deliver(stream, id.into(), &Delivery::to(&consumer.name, time, count))?;
        }
    }
    Ok(group.save(stream)?)
}

/// The groups of a stream whose parts are being read, by their numbers. Each has its consumers by their
/// names.
#[derive(Default)]
pub(in crate::types) struct Groups(BTreeMap<u64, (rdb::Group, BTreeMap<Bytes, rdb::Consumer>)>);

impl Groups {
    /// Takes the next part of the stream, and returns its element if it is an entry.
    pub(in crate::types) fn take(&mut self, part: Bytes, value: Bytes) -> Option<Element> {
        let number = part.get(1..)?.first_chunk().copied().map(u64::from_be_bytes);
        match part[0] {
            ENTRIES => {
                let fields: Vec<Slice<'_>> = decode(&value);
                let fields = fields.iter().map(|field| value.slice_ref(field.0));
                return Some(Element::Entry(Id::in_part(&part).into(), fields.collect()));
            }
            GROUPS => {
                let (name, value) = named::member_of(1, (part, value));
                let state: GroupState = decode(&value);
                let group = rdb::Group {
                    name,
                    last_delivered: state.last_delivered.into(),
                    entries_read: state.entries_read,
                    consumers: Vec::new(),
                };
                self.0.insert(state.number, (group, BTreeMap::new()));
            }
            CONSUMERS => {
                let (name, value) = named::member_of(GROUP_PREFIX_BYTES, (part, value));
                let seen = decode::<Consumer>(&value).seen;
                let pending = Vec::new();
                self.0
                    .get_mut(&number?)?
                    .1
                    .insert(name.clone(), rdb::Consumer { name, seen, pending });
            }
            PENDING => {
                let id = Id::in_part(&part).into();
                let Delivery {
                    consumer,
                    time,
                    count,
                    release,
                } = Delivery::from_stored(&value);
                let consumers = &mut self.0.get_mut(&number?)?.1;
                if release.is_some() {
                    // Older formats need a consumer for each entry. Redis lists released ones under the empty name.
                    let unnamed = rdb::Consumer {
                        name: Bytes::new(),
                        seen: 0,
                        pending: Vec::new(),
                    };
                    consumers.entry(Bytes::new()).or_insert(unnamed);
                }
                let consumer = consumers.get_mut(&consumer[..])?;
                consumer.pending.push(rdb::Delivery { id, time, count });
            }
            _ => {}
        }
        None
    }

    /// Returns the counters in the stream's `meta`, and then the groups in the order of their names.
    pub(in crate::types) fn finish(self, meta: &[u8]) -> impl Iterator<Item = Element> + use<> {
        let meta: Meta = decode(meta);
        let counters = StreamCounters {
            last: meta.last.into(),
            max_deleted: meta.max_deleted.into(),
            added: meta.added,
        };
        let groups = self.0.into_values().map(|(group, consumers)| rdb::Group {
            consumers: consumers.into_values().collect(),
            ..group
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort_by(|one, other| one.name.cmp(&other.name));
        std::iter::once(Element::Counters(counters)).chain(groups.into_iter().map(Element::Group))
    }
}
