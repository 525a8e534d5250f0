//! Streams, which are logs of entries with consumer groups.
//!
//! | family | part | value |
//! |---|---|---|
//! | entries | entry ID | The entry's fields and values. |
//! | groups | group name | The group's number, position and counters. |
//! | consumers | group number, consumer name | The consumer's number and counters, and when it was last seen and active. |
//! | pending | group number, entry ID | The consumer that has the entry, and the time and count of its deliveries. |
//! | owned | consumer number, entry ID | Empty, because this family is only an index of the pending entries. |
//! | waiting | group number, delivery time, entry ID | Empty, because this family is only an index (`waiting.rs`). |
//! | producers, identities, history | See `idempotence.rs`. | The messages that XADD recognizes when they are repeated. |
//!
//! The head holds the stream's own counters and its first and last IDs. An empty stream keeps its key.

mod claim;
pub(super) mod elements;
mod entries;
mod group;
mod id;
mod idempotence;
mod info;
mod manage;
mod read;
mod references;
mod release;
mod storage;
mod waiting;

pub use claim::{AutoClaim, Claim, DeliveryTime};
pub use entries::{NewId, Threshold, Trim};
pub use id::{Id, IdRange};
pub use idempotence::{Identity, Retention};
pub use info::PendingQuery;
pub use manage::GroupChange;
pub use read::{Attempt, Position, Read, Reader};
pub use references::{Deletion, References};
pub use release::{Release, ReleaseMode};
pub use storage::ParsedArguments;

use crate::collection::{Context, Effect, HasEffect, Operate, Outcome, Stop, operations};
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

/// The declared event of an operation that can change a stream without adding or deleting an entry. It notes its real
/// event only if it does.
const NOTED: Event = Event::NONE;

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
        /// Appends an entry as `Add` does, unless the stream remembers its identity. It then answers with the ID of the
        /// earlier entry.
        AddWith {
            /// The ID of the entry.
            id: NewId,
            /// The entry's fields, each followed by its value.
            fields: Vec<Slice<'a>>,
            /// The rule by which the stream is trimmed afterwards.
            trim: Option<Trim>,
            /// The way in which the trimming treats the groups.
            references: References,
            /// Whether a missing stream is created. Otherwise the answer is `Nil`.
            creates: bool,
            /// The identity by which a repetition is recognized.
            identity: Option<Identity>,
        } => Effect::Grows; event => NOTED,
        /// Deletes the oldest entries as `Trim` does, but with regard to the groups.
        TrimWith(Trim, References) => Effect::Shrinks; event => Event::stream("xtrim"),
        /// Deletes entries with regard to the groups, and answers with a code for each.
        DeleteEach(Deletion<'a>) => Effect::Shrinks; event => NOTED,
        /// Takes pending entries of the named group from their consumers, and answers with their number.
        Release(Slice<'a>, ParsedArguments<'a, Release>) => Effect::Grows; event => Event::NONE,
        /// Reads as `Read` does. A member of a group first claims the pending entries that have been idle for this many
        /// milliseconds. If the first attempt of a command that waits finds nothing, its `Array` instead has the time in
        /// milliseconds until each stream's next entry can be claimed. That time is 0 if a further write must first
        /// work on the group's index.
        ReadClaiming(Read<'a>, u64) => Effect::Grows; event => Event::NONE,
        /// Changes how long the stream remembers the identities of entries.
        Configure(ParsedArguments<'a, Retention>) => Effect::Grows; event => Event::NONE,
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
        match self {
            Self::Read(read) => return read.run(context, dialect, None),
            Self::ReadClaiming(read, idle_min) => return read.run(context, dialect, Some(*idle_min)),
            _ => {}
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
            Self::Add { creates: false, .. } | Self::AddWith { creates: false, .. } => Some(Ok(Tree::Nil)),
            Self::Range { .. } => Some(Ok(Tree::Array(Vec::new()))),
            Self::Delete(_) => Some(Ok(Tree::Integer(0))),
            Self::SetId { .. }
            | Self::Configure(_)
            | Self::Describe(_)
            | Self::DescribeGroups
            | Self::DescribeConsumers(_) => Some(Err(NO_SUCH_KEY.into())),
            _ => None,
        }
    }

    fn run_on(&self, stream: &mut Stream<'_>) -> Outcome {
        match self {
            Self::Add { id, fields, trim, .. } => {
                let id = stream.add(*id, fields)?;
                trim_after_adding(stream, trim.as_ref(), References::Keep)?;
                Ok(id.into())
            }
            Self::AddWith {
                id,
                fields,
                trim,
                references,
                identity,
                ..
            } => {
                if let Some(identity) = identity
                    && let Some(earlier) = stream.recognize(*identity)?
                {
                    return Ok(earlier.into());
                }
                let id = stream.add(*id, fields)?;
                stream.context.note_event(&stream.parts, News::STREAM_ADDED);
                if let Some(identity) = identity {
                    stream.remember(*identity, id)?;
                }
                trim_after_adding(stream, trim.as_ref(), *references)?;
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
            Self::TrimWith(trim, references) => Ok(Tree::count(references.trim(stream, trim)?)),
            Self::DeleteEach(deletion) => deletion.run(stream),
            Self::Release(group, release) => release::run(stream, group.0, release),
            Self::Configure(retention) => Ok(stream.configure(*accept(retention)?)),
            Self::Read(_) | Self::ReadClaiming(..) => unreachable!("a read opens its streams itself"),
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

fn trim_after_adding(
    stream: &mut Stream<'_>,
    trim: Option<&Trim>,
    references: References,
) -> Result<(), Stop> {
    if let Some(trim) = trim
        && references.trim(stream, trim)? > 0
    {
        stream.context.note_event(&stream.parts, News::STREAM_TRIMMED);
    }
    Ok(())
}
