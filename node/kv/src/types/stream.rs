//! Streams, which are logs of entries with consumer groups.
//!
//! | family | part | value |
//! |---|---|---|
//! | entries | entry ID | The entry's fields and values. |
//! | groups | group name | The group's number, position and counters. |
//! | consumers | group number, consumer name | The consumer's number and counters, and when it was last seen and active. |
//! | pending | group number, entry ID | The consumer that has the entry, and the time and count of its deliveries. |
//! | owned | consumer number, entry ID | Empty, because this family is only an index of the pending entries. |
//!
//! The head holds the stream's own counters and its first and last IDs. An empty stream keeps its key.

mod claim;
pub(super) mod elements;
mod entries;
mod group;
mod id;
mod info;
mod manage;
mod read;
mod storage;

pub use claim::{AutoClaim, Claim, DeliveryTime};
pub use entries::{NewId, Threshold, Trim};
pub use id::{Id, IdRange};
pub use info::PendingQuery;
pub use manage::GroupChange;
pub use read::{Attempt, Position, Read, Reader};
pub use storage::ParsedArguments;

use crate::collection::{Context, Effect, HasEffect, Operate, Outcome, operations};
use crate::encoding::Slice;
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::keyspace::event::Event;
use crate::keyspace::notices::News;
use crate::keyspace::state::Direction;
use crate::legacy::Dialect;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};
use storage::{Stream, accept};

const NO_SUCH_KEY: &str = "ERR no such key";

operations! {
    /// An operation on streams. New variants must be appended, because their order defines the log's format.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum StreamOperation<'a> {
        [BASE_LEVEL]
        /// Appends an entry, and answers with its ID.
        Add {
            /// The ID of the entry.
            id: NewId,
            /// The entry's fields, each followed by its value.
            #[serde(borrow)]
            fields: Vec<Slice<'a>>,
            /// The rule by which the stream is trimmed afterwards.
            trim: Option<Trim>,
            /// Whether a missing stream is created. Otherwise the answer is `Nil`.
            creates: bool,
        } => Effect::Grows; event => Event::stream("xadd"),
        /// Answers with the number of entries.
        Length => Effect::Reads,
        /// Answers with the entries in a range.
        Range {
            /// The IDs of the entries.
            ids: IdRange,
            /// The maximum number of entries.
            count: u64,
            /// Whether the newest entry comes first.
            is_reversed: bool,
        } => Effect::Reads,
        /// Deletes entries, and answers with their number.
        Delete(ParsedArguments<'a, Vec<Id>>) => Effect::Shrinks; event => Event::stream("xdel"),
        /// Deletes the oldest entries, and answers with their number.
        Trim(Trim) => Effect::Shrinks; event => Event::stream("xtrim"),
        /// Sets the stream's last ID and its counters.
        SetId {
            /// The ID after which new entries are added.
            last: Id,
            /// The number of entries that were ever added.
            added: Option<u64>,
            /// The greatest deleted ID. `Id::MIN` keeps the present one.
            max_deleted: Id,
        } => Effect::Grows; event => Event::stream("xsetid").even_if_unchanged(),
        /// Reads from each stream that the request names.
        Read(Read<'a>) with (read) => if read.reader.is_some() { Effect::Grows } else { Effect::Reads };
            event => Event::NONE,
        /// Changes the named group or one of its consumers.
        ChangeGroup(Slice<'a>, GroupChange<'a>) with (_, change) => match change {
            GroupChange::Destroy | GroupChange::DeleteConsumer(_) => Effect::Shrinks,
            _ => Effect::Grows,
        }; event with (_, change) => match change {
            GroupChange::Create { .. } => Event::stream("xgroup-create"),
            GroupChange::Move { .. } => Event::stream("xgroup-setid").even_if_unchanged(),
            GroupChange::Destroy => Event::stream("xgroup-destroy"),
            // The event is noted only if the consumer is new.
            GroupChange::CreateConsumer(_) => Event::NONE,
            GroupChange::DeleteConsumer(_) => Event::stream("xgroup-delconsumer"),
        },
        /// Removes pending entries of the named group, and answers with their number.
        Acknowledge(Slice<'a>, ParsedArguments<'a, Vec<Id>>) => Effect::Shrinks; event => Event::NONE,
        /// Answers with a summary of the named group's pending entries, or with those that a query selects.
        Pending(Slice<'a>, Option<PendingQuery<'a>>) => Effect::Reads,
        /// Gives the listed pending entries of the named group to a consumer.
        Claim(Slice<'a>, ParsedArguments<'a, Claim<'a>>) => Effect::Grows; event => Event::NONE,
        /// Gives the next idle pending entries of the named group to a consumer.
        AutoClaim(Slice<'a>, AutoClaim<'a>) => Effect::Grows; event => Event::NONE,
        /// Describes the stream. With a count, it also lists the groups and up to that many items of each list.
        Describe(ParsedArguments<'a, Option<u64>>) => Effect::Reads,
        /// Describes the groups.
        DescribeGroups => Effect::Reads,
        /// Describes the consumers of the named group.
        DescribeConsumers(Slice<'a>) => Effect::Reads,
        [ATOMIC_LEVEL]
    }
}

/// An operation on streams with the rules of Redis 7.0, which only feature level 9 and below propose (`legacy.rs`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redis7StreamOperation<'a>(#[serde(borrow)] pub StreamOperation<'a>);

impl HasEffect for Redis7StreamOperation<'_> {
    fn effect(&self) -> Effect {
        self.0.effect()
    }

    fn event(&self, now: u64) -> Event {
        self.0.event(now)
    }

    fn fixed_effect(position: usize) -> Option<Effect> {
        StreamOperation::fixed_effect(position)
    }
}

impl Operate for Redis7StreamOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        self.0.run_in(context, Dialect::Redis7)
    }
}

impl Operate for StreamOperation<'_> {
    fn level(&self) -> u16 {
        match self {
            Self::Trim(trim) | Self::Add { trim: Some(trim), .. } if trim.threshold.is_rough() => {
                ATOMIC_LEVEL
            }
            _ => BASE_LEVEL,
        }
    }

    fn run(&self, context: &Context<'_>) -> Outcome {
        self.run_in(context, Dialect::Current)
    }
}

impl StreamOperation<'_> {
    fn run_in(&self, context: &Context<'_>, dialect: Dialect) -> Outcome {
        if let Self::Read(read) = self {
            return read.run(context, dialect);
        }
        let mut stream = Stream::open(context, context.key(0)?, dialect)?;
        let answer = match self.answer_without_key().filter(|_| !stream.parts.exists()) {
            Some(outcome) => outcome?,
            None => self.run_on(&mut stream)?,
        };
        stream.save();
        Ok(answer)
    }

    /// Returns the outcome for a missing key, or `None` if the operation treats such a key as an empty stream.
    fn answer_without_key(&self) -> Option<Outcome> {
        match self {
            Self::Add { creates: false, .. } => Some(Ok(Tree::Nil)),
            Self::Range { .. } => Some(Ok(Tree::Array(Vec::new()))),
            Self::Delete(_) => Some(Ok(Tree::Integer(0))),
            Self::SetId { .. } | Self::Describe(_) | Self::DescribeGroups | Self::DescribeConsumers(_) => {
                Some(Err(NO_SUCH_KEY.into()))
            }
            _ => None,
        }
    }

    fn run_on(&self, stream: &mut Stream<'_>) -> Outcome {
        match self {
            Self::Add { id, fields, trim, .. } => {
                let id = stream.add(*id, fields)?;
                if let Some(trim) = trim
                    && stream.trim(trim)? > 0
                {
                    stream.context.note_event(&stream.parts, News::STREAM_TRIMMED);
                }
                Ok(id.into())
            }
            Self::Length => Ok(Tree::count(stream.parts.length)),
            Self::Range { count: 0, .. } => Ok(Tree::NilArray),
            Self::Range {
                ids,
                count,
                is_reversed,
            } => {
                let direction = if *is_reversed {
                    Direction::Backward
                } else {
                    Direction::Forward
                };
                Ok(entries::list(stream.entries(*ids, direction, *count)?))
            }
            Self::Delete(ids) => Ok(Tree::count(stream.delete(accept(ids)?)?)),
            Self::Trim(trim) => Ok(Tree::count(stream.trim(trim)?)),
            Self::SetId {
                last,
                added,
                max_deleted,
            } => stream.set_id(*last, *added, *max_deleted),
            Self::Read(read) => read.run(stream.context, stream.dialect),
            Self::ChangeGroup(group, change) => change.run(stream, group.0),
            Self::Acknowledge(group, ids) => claim::acknowledge(stream, group.0, ids),
            Self::Pending(group, None) => info::pending_summary(stream, group.0),
            Self::Pending(group, Some(query)) => query.run(stream, group.0),
            Self::Claim(group, claim) => claim::claim(stream, group.0, claim),
            Self::AutoClaim(group, claim) => claim.run(stream, group.0),
            Self::Describe(count) => info::describe(stream, *accept(count)?),
            Self::DescribeGroups => info::describe_groups(stream),
            Self::DescribeConsumers(group) => info::describe_consumers(stream, group.0),
        }
    }
}
