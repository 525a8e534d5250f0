//! An open consumer group, with its consumers and its pending entries.
//!
//! The handle keeps the counters of the group and of the consumers that an operation uses, and writes those that have
//! changed when it is saved.

use super::id::{Id, IdRange};
use super::storage::{
    AccessResult, CONSUMERS, GROUPS, OWNED, PENDING, Stream, at_most, decode, decode_extended, encode,
};
use super::waiting;
use crate::collection::{Interval, Stop, named};
use crate::encoding::Trailer;
use crate::keyspace::database;
use crate::keyspace::notices::News;
use crate::keyspace::state::Direction;
use crate::legacy::Dialect;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of rows that one read adds to a group's index, or deletes from it, besides those of the entries that it
/// returns. Without this limit, a large backlog would make every read with CLAIM fail as too large.
const INDEX_STEP_ROWS: usize = 8192;

/// The summary of the pending entries of a group or a consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backlog {
    pub(super) count: u64,
    /// The least ID. Scans begin here, so that they do not pass the deleted rows of acknowledged entries.
    pub(super) first: Id,
    /// Whether the entry `first` has been removed in this operation, so that it is only a lower bound.
    #[serde(skip)]
    is_stale: bool,
}

impl Backlog {
    fn add(&mut self, id: Id) {
        self.first = if self.count == 0 { id } else { self.first.min(id) };
        self.count = self.count.saturating_add(1);
    }

    fn remove(&mut self, id: Id) {
        self.count = self.count.saturating_sub(1);
        self.is_stale |= id == self.first;
    }

    /// Returns the interval that holds the parts with `prefix` for the pending entries among `ids`.
    fn interval(&self, prefix: &[u8], ids: IdRange) -> Interval {
        let first = ids.first.max(self.first);
        if self.count == 0 {
            IdRange::EMPTY
        } else {
            IdRange { first, ..ids }
        }
        .interval(prefix)
    }

    /// Returns the first `count` parts with `prefix` for the pending entries among `ids`.
    fn take(
        &self,
        stream: &Stream<'_>,
        prefix: &[u8],
        ids: IdRange,
        count: u64,
    ) -> AccessResult<Vec<(Bytes, Bytes)>> {
        stream.parts.take(
            &self.interval(prefix, ids),
            Direction::Forward,
            at_most(count.min(self.count)),
        )
    }

    /// Makes `first` exact again.
    fn refresh(&mut self, stream: &Stream<'_>, prefix: &[u8]) -> AccessResult<()> {
        if std::mem::take(&mut self.is_stale) {
            let found = self.take(stream, prefix, IdRange::ALL, 1)?;
            self.first = found.first().map_or(Id::MIN, |(part, _)| Id::in_part(part));
        }
        Ok(())
    }
}

/// The stored fields of a group.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupState {
    pub(super) number: u64,
    /// The ID after which the group's new entries begin.
    pub(super) last_delivered: Id,
    /// The number of entries that were ever added up to `last_delivered`, if it is known.
    pub(super) entries_read: Option<u64>,
    /// The number of consumers.
    pub(super) consumers: u64,
    pub(super) backlog: Backlog,
    /// The fields that follow the others in the stored form, unless they have their defaults.
    #[serde(skip)]
    pub(super) claims: Claims,
}

/// The fields of a group that XNACK and the option CLAIM of XREADGROUP need.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claims {
    /// The number of pending entries that have no consumer.
    pub(super) released: u64,
    /// A lower bound for the times in the group's index (`waiting.rs`), or `None` if it has no index. Scans begin
    /// here, so that they do not pass the deleted rows of acknowledged entries.
    oldest: Option<u64>,
    /// The ID from which pending entries may be missing in the index, or `None` if the index is complete.
    unindexed: Option<Id>,
}

/// The stored fields of a consumer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Consumer {
    number: u64,
    /// The time at which the consumer was created, or has last received an entry. With the rules of Redis 8,
    /// an attempt counts too.
    pub(super) seen: u64,
    pub(super) backlog: Backlog,
    /// The last delivery, which follows the other fields in the stored form if it is recorded.
    #[serde(skip)]
    activity: Activity,
}

/// The last time at which an entry has become pending for a consumer. The order of the variants is stored.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Activity {
    /// The consumer was restored, or the rules of Redis 7.0 have last changed it. `Consumer::seen` is the estimate.
    #[default]
    Unrecorded,
    Never,
    At(u64),
}

impl Consumer {
    fn from_stored(bytes: &[u8]) -> Consumer {
        let (mut consumer, rest) = postcard::take_from_bytes::<Consumer>(bytes).unwrap_or_default();
        consumer.activity = decode(rest);
        consumer
    }

    fn stored_form(&self) -> Vec<u8> {
        match self.activity {
            Activity::Unrecorded => encode(self),
            activity => encode(&(self, activity)),
        }
    }

    /// Returns the last time at which an entry has become pending for the consumer, or `None` if none has.
    pub(super) fn active(&self) -> Option<u64> {
        match self.activity {
            Activity::Unrecorded => Some(self.seen),
            Activity::Never => None,
            Activity::At(time) => Some(time),
        }
    }
}

/// The stored fields of a pending entry.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delivery {
    /// The name of the consumer that has the entry.
    pub(super) consumer: Vec<u8>,
    /// The time of the last delivery.
    pub(super) time: u64,
    /// The number of deliveries.
    pub(super) count: u64,
    /// The order in which XNACK has released the entry, which then has neither a consumer nor a time. It follows the
    /// other fields in the stored form.
    #[serde(skip)]
    pub(super) release: Option<u64>,
}

impl Delivery {
    /// Returns a delivery to `consumer` at `time`, after which the entry has had `count` deliveries.
    pub(super) fn to(consumer: &[u8], time: u64, count: u64) -> Delivery {
        Delivery {
            consumer: consumer.to_vec(),
            time,
            count,
            release: None,
        }
    }

    pub(super) fn from_stored(bytes: &[u8]) -> Delivery {
        let (delivery, release) = decode_extended(bytes);
        Delivery { release, ..delivery }
    }

    /// Returns `true` if the entry may be claimed at the time `now` after `idle_min` milliseconds.
    pub(super) fn is_idle(&self, now: u64, idle_min: u64) -> bool {
        self.release.is_some() || now.saturating_sub(self.time) >= idle_min
    }

    /// Returns the name of the consumer that has the entry, or `None` if it is released.
    fn owner(&self) -> Option<&[u8]> {
        self.release.is_none().then_some(&self.consumer)
    }
}

/// The pending entries that a consumer may claim.
#[derive(Default)]
pub(super) struct IdleEntries {
    /// The entries, beginning with the one that has waited longest. Each has its last delivery and its stored value.
    pub(super) found: Vec<(Id, Delivery, Bytes)>,
    /// The time at which the next entry will be idle, if the search has stopped at that entry. It is the current time
    /// if the index needs another step.
    pub(super) next: Option<u64>,
}

/// The handle of one group.
pub(super) struct Group {
    pub(super) name: Bytes,
    pub(super) state: GroupState,
    stored: Option<GroupState>,
    /// The consumers that the operation has used, by name, each with its stored form if it has one.
    used: BTreeMap<Vec<u8>, (Consumer, Option<Consumer>)>,
}

fn prefix(family: u8, number: u64) -> Vec<u8> {
    [&[family][..], &number.to_be_bytes()].concat()
}

fn get_named(stream: &Stream<'_>, prefix: &[u8], name: &[u8]) -> AccessResult<Option<Bytes>> {
    let part = Bytes::copy_from_slice(&named::part_with(prefix, name));
    let stored = stream.parts.get(&part)?;
    Ok(stored.map(|stored| named::member_of(prefix.len(), (part, stored)).1))
}

fn put_named(stream: &mut Stream<'_>, prefix: &[u8], name: &[u8], value: &[u8]) -> AccessResult<()> {
    stream
        .parts
        .put(&named::part_with(prefix, name), named::value_with(name, value))
        .map(drop)
}

/// Returns the names and the values of the `count` parts with `prefix`.
fn all_named(stream: &Stream<'_>, prefix: &[u8], count: u64) -> AccessResult<Vec<(Bytes, Bytes)>> {
    let found = stream
        .parts
        .take(&Interval::prefixed(prefix), Direction::Forward, at_most(count))?;
    let mut members: Vec<_> = found
        .into_iter()
        .map(|stored| named::member_of(prefix.len(), stored))
        .collect();
    // Long names are stored in the order of their digests.
    if stream.parts.orders_whole_names {
        members.sort();
    }
    Ok(members)
}

/// Returns the error for a missing key or group. `suffix` ends its text.
pub(super) fn no_key_or_group(stream: &Stream<'_>, name: &[u8], suffix: &str) -> Stop {
    let key = database::split(stream.key).1;
    let words = [
        b"NOGROUP No such key '",
        key,
        b"' or consumer group '",
        name,
        b"'",
        suffix.as_bytes(),
    ];
    Stop::Error(words.concat().into())
}

/// Returns the error for a missing group of an existing stream.
pub(super) fn no_group(stream: &Stream<'_>, name: &[u8]) -> Stop {
    let key = database::split(stream.key).1;
    Stop::Error(
        [
            b"NOGROUP No such consumer group '",
            name,
            b"' for key name '",
            key,
            b"'",
        ]
        .concat()
        .into(),
    )
}

impl Group {
    fn stored(name: Bytes, bytes: &[u8]) -> Group {
        let (state, claims) = decode_extended(bytes);
        let state = GroupState {
            claims: claims.unwrap_or_default(),
            ..state
        };
        Group {
            name,
            state,
            stored: Some(state),
            used: BTreeMap::new(),
        }
    }

    /// Opens the group `name`, or returns `None` if it does not exist.
    pub(super) fn find(stream: &Stream<'_>, name: &[u8]) -> AccessResult<Option<Group>> {
        let state = get_named(stream, &[GROUPS], name)?;
        Ok(state.map(|state| Group::stored(Bytes::copy_from_slice(name), &state)))
    }

    /// Opens the group `name`, and fails if it does not exist.
    pub(super) fn open(stream: &Stream<'_>, name: &[u8]) -> Result<Group, Stop> {
        Group::find(stream, name)?.ok_or_else(|| no_key_or_group(stream, name, ""))
    }

    /// Opens all groups, in the order of their names.
    pub(super) fn all(stream: &Stream<'_>) -> AccessResult<Vec<Group>> {
        let groups = all_named(stream, &[GROUPS], stream.meta.groups)?;
        Ok(groups
            .into_iter()
            .map(|(name, state)| Group::stored(name, &state))
            .collect())
    }

    /// Returns a new group. No group may have `name` yet.
    pub(super) fn create(stream: &mut Stream<'_>, name: &[u8]) -> Group {
        stream.meta.groups = stream.meta.groups.saturating_add(1);
        let state = GroupState {
            number: stream.new_number(),
            ..GroupState::default()
        };
        Group {
            name: Bytes::copy_from_slice(name),
            state,
            stored: None,
            used: BTreeMap::new(),
        }
    }

    /// Writes the group and its consumers to `stream`, as far as they have changed.
    pub(super) fn save(mut self, stream: &mut Stream<'_>) -> AccessResult<()> {
        let consumers = self.prefix(CONSUMERS);
        for (name, (consumer, stored)) in &mut self.used {
            consumer
                .backlog
                .refresh(stream, &prefix(OWNED, consumer.number))?;
            if Some(*consumer) != *stored {
                put_named(stream, &consumers, name, &consumer.stored_form())?;
            }
        }
        let pending = self.prefix(PENDING);
        self.state.backlog.refresh(stream, &pending)?;
        if Some(self.state) != self.stored {
            let claims = Some(self.state.claims).filter(|claims| *claims != Claims::default());
            put_named(
                stream,
                &[GROUPS],
                &self.name,
                &encode(&(self.state, Trailer(claims))),
            )?;
        }
        Ok(())
    }

    /// Deletes the group with its consumers and its pending entries.
    pub(super) fn destroy(self, stream: &mut Stream<'_>) -> AccessResult<()> {
        for (name, consumer) in self.consumers(stream)? {
            let owned =
                consumer
                    .backlog
                    .take(stream, &prefix(OWNED, consumer.number), IdRange::ALL, u64::MAX)?;
            stream.remove_all(owned);
            stream
                .parts
                .remove(&named::part_with(&self.prefix(CONSUMERS), &name))?;
        }
        let pending = self
            .state
            .backlog
            .take(stream, &self.prefix(PENDING), IdRange::ALL, u64::MAX)?;
        for (part, value) in &pending {
            self.unindex(stream, Id::in_part(part), &Delivery::from_stored(value))?;
        }
        stream.remove_all(pending);
        stream.meta.groups = stream.meta.groups.saturating_sub(1);
        stream
            .parts
            .remove(&named::part_with(&[GROUPS], &self.name))
            .map(drop)
    }

    fn prefix(&self, family: u8) -> Vec<u8> {
        prefix(family, self.state.number)
    }

    /// Returns the consumer `name` as it was when the group was opened.
    pub(super) fn find_consumer(&self, stream: &Stream<'_>, name: &[u8]) -> AccessResult<Option<Consumer>> {
        let stored = get_named(stream, &self.prefix(CONSUMERS), name)?;
        Ok(stored.map(|stored| Consumer::from_stored(&stored)))
    }

    /// Returns all consumers as they were when the group was opened, in the order of their names.
    pub(super) fn consumers(&self, stream: &Stream<'_>) -> AccessResult<Vec<(Bytes, Consumer)>> {
        let all = all_named(stream, &self.prefix(CONSUMERS), self.state.consumers)?.into_iter();
        Ok(all
            .map(|(name, stored)| (name, Consumer::from_stored(&stored)))
            .collect())
    }

    /// Returns the consumer `name`, and creates it if it does not exist.
    pub(super) fn consumer(&mut self, stream: &mut Stream<'_>, name: &[u8]) -> AccessResult<&mut Consumer> {
        if !self.used.contains_key(name) {
            let stored = self.find_consumer(stream, name)?;
            let consumer = stored.unwrap_or_else(|| {
                self.state.consumers = self.state.consumers.saturating_add(1);
                stream.context.note_event(&stream.parts, News::CONSUMER_CREATED);
                Consumer {
                    number: stream.new_number(),
                    seen: stream.context.now(),
                    backlog: Backlog::default(),
                    activity: match stream.dialect {
                        Dialect::Redis7 => Activity::Unrecorded,
                        Dialect::Current => Activity::Never,
                    },
                }
            });
            self.used.insert(name.to_vec(), (consumer, stored));
        }
        Ok(&mut self
            .used
            .get_mut(name)
            .expect("the consumer has just been added")
            .0)
    }

    /// Records that the consumer `name` asks for entries, and creates it if it does not exist. The rules of
    /// Redis 7.0 ignore an attempt.
    pub(super) fn note_attempt(&mut self, stream: &mut Stream<'_>, name: &[u8]) -> AccessResult<()> {
        if stream.dialect == Dialect::Current {
            let consumer = self.consumer(stream, name)?;
            consumer.activity = consumer.active().map_or(Activity::Never, Activity::At);
            consumer.seen = stream.context.now();
        }
        Ok(())
    }

    /// Records that the consumer `name` has received entries. `are_pending` says whether they have just become
    /// pending for it.
    pub(super) fn note_delivery(
        &mut self,
        stream: &mut Stream<'_>,
        name: &[u8],
        are_pending: bool,
    ) -> AccessResult<()> {
        let now = stream.context.now();
        let consumer = self.consumer(stream, name)?;
        consumer.activity = match stream.dialect {
            Dialect::Redis7 => Activity::Unrecorded,
            Dialect::Current if are_pending => Activity::At(now),
            Dialect::Current => consumer.active().map_or(Activity::Never, Activity::At),
        };
        consumer.seen = now;
        Ok(())
    }

    /// Deletes the consumer `name` with its pending entries, and returns their number.
    pub(super) fn delete_consumer(&mut self, stream: &mut Stream<'_>, name: &[u8]) -> AccessResult<u64> {
        let Some(consumer) = self.find_consumer(stream, name)? else {
            return Ok(0);
        };
        let owned = consumer
            .backlog
            .take(stream, &prefix(OWNED, consumer.number), IdRange::ALL, u64::MAX)?;
        for id in owned.iter().map(|(part, _)| Id::in_part(part)) {
            if let Some(value) = stream.parts.remove(&id.part(&self.prefix(PENDING)))? {
                self.unindex(stream, id, &Delivery::from_stored(&value))?;
            }
            self.state.backlog.remove(id);
        }
        stream.remove_all(owned);
        stream
            .parts
            .remove(&named::part_with(&self.prefix(CONSUMERS), name))?;
        self.state.consumers = self.state.consumers.saturating_sub(1);
        Ok(consumer.backlog.count)
    }

    /// Returns the last delivery of the entry `id`, or `None` if it is not pending.
    pub(super) fn delivery(&self, stream: &Stream<'_>, id: Id) -> AccessResult<Option<Delivery>> {
        Ok(stream
            .parts
            .get(&id.part(&self.prefix(PENDING)))?
            .map(|value| Delivery::from_stored(&value)))
    }

    /// Returns the first `count` pending entries among `ids`, either of `consumer` or of the whole group.
    pub(super) fn pending(
        &self,
        stream: &Stream<'_>,
        consumer: Option<&Consumer>,
        ids: IdRange,
        count: u64,
    ) -> AccessResult<Vec<(Id, Delivery)>> {
        let Some(consumer) = consumer else {
            let found = self
                .state
                .backlog
                .take(stream, &self.prefix(PENDING), ids, count)?;
            return Ok(found
                .iter()
                .map(|(part, value)| (Id::in_part(part), Delivery::from_stored(value)))
                .collect());
        };
        let owned = consumer
            .backlog
            .take(stream, &prefix(OWNED, consumer.number), ids, count)?;
        let ids = owned.iter().map(|(part, _)| Id::in_part(part));
        ids.map(|id| Ok((id, self.delivery(stream, id)?.unwrap_or_default())))
            .collect()
    }

    /// Returns the greatest ID among the pending entries.
    pub(super) fn last_pending(&self, stream: &Stream<'_>) -> AccessResult<Option<Id>> {
        let interval = self.state.backlog.interval(&self.prefix(PENDING), IdRange::ALL);
        Ok(stream
            .parts
            .first(&interval, Direction::Backward)?
            .map(|(part, _)| Id::in_part(&part)))
    }

    /// Makes the entry `id` pending for the consumer of `delivery`, even if another consumer has it. A
    /// released entry becomes pending for no consumer.
    pub(super) fn deliver(
        &mut self,
        stream: &mut Stream<'_>,
        id: Id,
        delivery: &Delivery,
    ) -> AccessResult<()> {
        let stored = encode(&(delivery, Trailer(delivery.release)));
        let old = stream.parts.put(&id.part(&self.prefix(PENDING)), stored)?;
        let old = old.map(|value| Delivery::from_stored(&value));
        if let Some(old) = &old {
            self.unindex(stream, id, old)?;
        }
        self.index(stream, id, delivery)?;
        match old {
            Some(old) if old.owner() == delivery.owner() => return Ok(()),
            Some(old) => self.remove_from_owner(stream, id, &old)?,
            None => self.state.backlog.add(id),
        }
        let Some(owner) = delivery.owner() else {
            self.state.claims.released = self.state.claims.released.saturating_add(1);
            return Ok(());
        };
        let consumer = self.consumer(stream, owner)?;
        consumer.backlog.add(id);
        stream
            .parts
            .put(&id.part(&prefix(OWNED, consumer.number)), Bytes::new())
            .map(drop)
    }

    /// Removes `id` from the pending entries. Returns `true` if it was among them.
    pub(super) fn acknowledge(&mut self, stream: &mut Stream<'_>, id: Id) -> AccessResult<bool> {
        let Some(value) = stream.parts.remove(&id.part(&self.prefix(PENDING)))? else {
            return Ok(false);
        };
        self.state.backlog.remove(id);
        let old = Delivery::from_stored(&value);
        self.unindex(stream, id, &old)?;
        self.remove_from_owner(stream, id, &old)?;
        Ok(true)
    }

    /// Returns up to `count` pending entries that have been idle for `idle_min` milliseconds, and that the stream still
    /// has. It may miss some while the group's index needs further steps.
    pub(super) fn idle_entries(
        &mut self,
        stream: &mut Stream<'_>,
        idle_min: u64,
        count: u64,
    ) -> AccessResult<IdleEntries> {
        self.extend_index(stream)?;
        let interval = waiting::interval(self.state.number, self.state.claims.oldest.unwrap_or(0));
        let mut idle = IdleEntries::default();
        let mut oldest = u64::MAX;
        let mut obsolete = Vec::new();
        for row in stream.parts.iter(interval, Direction::Forward) {
            let row = row?;
            let id = Id::in_part(&row.0);
            let Some((delivery, value)) = self.delivery(stream, id)?.zip(stream.entry(id)?) else {
                // A deleted entry stays pending, but can never be claimed, so later reads need not pass it.
                if obsolete.len() == INDEX_STEP_ROWS {
                    oldest = oldest.min(waiting::time_in(&row.0));
                    break;
                }
                obsolete.push(row);
                continue;
            };
            oldest = oldest.min(waiting::time_in(&row.0));
            if !delivery.is_idle(stream.context.now(), idle_min) {
                idle.next = Some(delivery.time.saturating_add(idle_min));
                break;
            }
            idle.found.push((id, delivery, value));
            if idle.found.len() as u64 >= count {
                break;
            }
        }
        if obsolete.len() == INDEX_STEP_ROWS || self.state.claims.unindexed.is_some() {
            idle.next = Some(stream.context.now());
        }
        stream.remove_all(obsolete);
        self.state.claims.oldest = Some(oldest);
        Ok(idle)
    }

    /// Starts the group's index if there is none, and adds the next pending entries that may be missing in it. Every
    /// later delivery adds its own row, so one pass over the pending entries completes the index.
    fn extend_index(&mut self, stream: &mut Stream<'_>) -> AccessResult<()> {
        let claims = &mut self.state.claims;
        if claims.oldest.is_none() {
            claims.oldest = Some(u64::MAX);
            claims.unindexed = Some(Id::MIN);
        }
        let Some(first) = claims.unindexed else {
            return Ok(());
        };
        let rest = IdRange { first, last: Id::MAX };
        let pending = self.pending(stream, None, rest, INDEX_STEP_ROWS as u64 + 1)?;
        self.state.claims.unindexed = pending.get(INDEX_STEP_ROWS).map(|(id, _)| *id);
        for (id, delivery) in pending.iter().take(INDEX_STEP_ROWS) {
            self.index(stream, *id, delivery)?;
        }
        Ok(())
    }

    /// Adds a delivery of the entry `id` to the group's index, if there is one.
    fn index(&mut self, stream: &mut Stream<'_>, id: Id, delivery: &Delivery) -> AccessResult<()> {
        if let Some(oldest) = &mut self.state.claims.oldest {
            *oldest = delivery.time.min(*oldest);
            stream.parts.put(&self.index_part(id, delivery), Bytes::new())?;
        }
        Ok(())
    }

    /// Removes a delivery of the entry `id` from the group's index, if there is one.
    fn unindex(&self, stream: &mut Stream<'_>, id: Id, delivery: &Delivery) -> AccessResult<()> {
        if self.state.claims.oldest.is_some() {
            stream.parts.remove(&self.index_part(id, delivery))?;
        }
        Ok(())
    }

    fn index_part(&self, id: Id, delivery: &Delivery) -> Vec<u8> {
        waiting::part(self.state.number, delivery.time, delivery.release, id)
    }

    /// Removes the entry `id` from the consumer of its `old` delivery, or from the released entries.
    fn remove_from_owner(&mut self, stream: &mut Stream<'_>, id: Id, old: &Delivery) -> AccessResult<()> {
        let Some(owner) = old.owner() else {
            self.state.claims.released = self.state.claims.released.saturating_sub(1);
            return Ok(());
        };
        let consumer = self.consumer(stream, owner)?;
        consumer.backlog.remove(id);
        stream
            .parts
            .remove(&id.part(&prefix(OWNED, consumer.number)))
            .map(drop)
    }
}
