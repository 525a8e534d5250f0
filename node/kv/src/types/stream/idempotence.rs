//! Recognizes the messages that a producer sends again, for XADD with IDMP or IDMPAUTO.
//!
//! | family | part | value |
//! |---|---|---|
//! | producers | producer | The positions of its oldest and its next message. |
//! | identities | producer, message | The message's ordinal and the ID of its entry. |
//! | history | producer, position | The message, with its ordinal and the ID of its entry. |
//!
//! Producers and messages are stored as hashes of 128 bits. A lookup checks a message's age itself, so the rows of
//! forgotten messages may be deleted at any later time. Each append deletes a few of its own producer, and visits two
//! more producers in turn. That deletes rows faster than appends create them, even if no producer ever returns.

use super::id::Id;
use super::storage::{AccessResult, HISTORY, IDENTITIES, Idempotence, PRODUCERS, Stream, decode, encode};
use crate::collection::Interval;
use crate::encoding::Slice;
use crate::keyspace::state::Direction;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128, xxh3_128_with_seed};

/// The time in seconds for which a stream remembers a message by default, as in Redis.
const SECONDS_DEFAULT: u64 = 100;
/// The number of messages that a stream remembers for each producer by default, as in Redis.
const MESSAGES_DEFAULT: u64 = 100;
/// The number of other producers that an append visits.
const SWEPT_PRODUCERS: usize = 2;
/// The number of messages that one visit of a producer deletes at most.
const FORGOTTEN_MAX: usize = 4;

/// The hashes of a producer's name and of one of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    producer: u128,
    message: u128,
}

impl Identity {
    /// Returns the identity of the message to which `producer` has given the ID `message`.
    pub fn named(producer: &[u8], message: &[u8]) -> Identity {
        Identity {
            producer: xxh3_128(producer),
            message: xxh3_128(message),
        }
    }

    /// Returns the identity of a message with these `fields` and values. It does not depend on the order of the pairs.
    pub fn of_fields(producer: &[u8], fields: &[Slice<'_>]) -> Identity {
        let pairs = fields.as_chunks().0.iter();
        let hashes = pairs.map(|[name, value]| xxh3_128_with_seed(value.0, xxh3_64(name.0)));
        Identity {
            producer: xxh3_128(producer),
            message: hashes.fold(0, u128::wrapping_add),
        }
    }

    fn part(self) -> Vec<u8> {
        [
            &[IDENTITIES][..],
            &self.producer.to_be_bytes(),
            &self.message.to_be_bytes(),
        ]
        .concat()
    }
}

/// The arguments of XCFGSET. A setting that is `None` keeps its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The time for which a message is remembered, in seconds.
    pub seconds: Option<u64>,
    /// The number of messages that are remembered for each producer.
    pub messages_max: Option<u64>,
}

/// The stored fields of a producer.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Producer {
    /// The position of the oldest message in the history.
    start: u64,
    /// The position that the next message gets.
    end: u64,
    /// The ordinal of the newest message.
    newest: u64,
}

/// The stored fields of a message.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Message {
    /// The message's place among all that the stream has remembered, counted from 1.
    ordinal: u64,
    /// The ID of its entry, which may have been deleted since.
    entry: Id,
}

fn producer_part(producer: u128) -> Vec<u8> {
    [&[PRODUCERS][..], &producer.to_be_bytes()].concat()
}

fn history_part(producer: u128, position: u64) -> Vec<u8> {
    [&[HISTORY][..], &producer.to_be_bytes(), &position.to_be_bytes()].concat()
}

impl Stream<'_> {
    /// Returns the settings and the counters, which a stream gets when it first needs them.
    fn idempotence(&mut self) -> &mut Idempotence {
        self.meta.idempotence.get_or_insert(Idempotence {
            seconds: SECONDS_DEFAULT,
            messages_max: MESSAGES_DEFAULT,
            ..Idempotence::default()
        })
    }

    /// Runs XCFGSET. As in Redis, a change of a setting makes the stream forget all messages.
    pub(super) fn configure(&mut self, retention: Retention) -> Tree {
        let state = self.idempotence();
        let wanted = Idempotence {
            seconds: retention.seconds.unwrap_or(state.seconds),
            messages_max: retention.messages_max.unwrap_or(state.messages_max),
            ..*state
        };
        if wanted != *state {
            *state = Idempotence {
                cleared: state.added,
                producers: 0,
                messages: 0,
                ..wanted
            };
        }
        Tree::Done
    }

    /// Returns `true` if `message` is neither too old nor cleared.
    fn is_remembered(&mut self, message: Message) -> bool {
        let now = self.context.now();
        let state = self.idempotence();
        message.ordinal > state.cleared
            && now.saturating_sub(message.entry.ms) < state.seconds.saturating_mul(1000)
    }

    fn message(&self, identity: Identity) -> AccessResult<Option<Message>> {
        Ok(self.parts.get(&identity.part())?.map(|value| decode(&value)))
    }

    /// Returns the ID of the entry that an earlier message with this `identity` has added, and counts the repetition.
    pub(super) fn recognize(&mut self, identity: Identity) -> AccessResult<Option<Id>> {
        let message = self
            .message(identity)?
            .filter(|message| self.is_remembered(*message));
        let state = self.idempotence();
        state.duplicates = state.duplicates.saturating_add(message.is_some().into());
        Ok(message.map(|message| message.entry))
    }

    /// Records that the message with this `identity` has added the entry `entry`.
    pub(super) fn remember(&mut self, identity: Identity, entry: Id) -> AccessResult<()> {
        let stored = self.parts.get(&producer_part(identity.producer))?;
        let mut producer: Producer = decode(&stored.unwrap_or_default());
        let state = self.idempotence();
        state.added = state.added.saturating_add(1);
        state.messages = state.messages.saturating_add(1);
        state.producers = state
            .producers
            .saturating_add((producer.newest <= state.cleared).into());
        let message = Message {
            ordinal: state.added,
            entry,
        };
        self.parts.put(&identity.part(), encode(&message))?;
        self.parts.put(
            &history_part(identity.producer, producer.end),
            encode(&(identity.message, message)),
        )?;
        producer.end = producer.end.saturating_add(1);
        producer.newest = message.ordinal;
        self.forget_oldest(identity.producer, &mut producer)?;
        self.store_producer(identity.producer, producer)?;
        (0..SWEPT_PRODUCERS).try_for_each(|_| self.sweep_next_producer())
    }

    /// Deletes some of the oldest messages of the producer `name`, as far as they are forgotten or too many.
    fn forget_oldest(&mut self, name: u128, producer: &mut Producer) -> AccessResult<()> {
        for position in (producer.start..producer.end).take(FORGOTTEN_MAX) {
            let part = history_part(name, position);
            let stored = self.parts.get(&part)?.unwrap_or_default();
            let (hash, message): (u128, Message) = decode(&stored);
            if producer.end - position <= self.idempotence().messages_max && self.is_remembered(message) {
                break;
            }
            self.parts.remove(&part)?;
            let identity = Identity {
                producer: name,
                message: hash,
            };
            // A forgotten message may have been sent again, and its identity then belongs to the later entry.
            if self.message(identity)? == Some(message) {
                self.parts.remove(&identity.part())?;
            }
            producer.start = position + 1;
            let state = self.idempotence();
            state.messages = state
                .messages
                .saturating_sub((message.ordinal > state.cleared).into());
        }
        Ok(())
    }

    /// Writes the producer `name`, or deletes it if it has no message left.
    fn store_producer(&mut self, name: u128, producer: Producer) -> AccessResult<()> {
        if producer.start < producer.end {
            return self.parts.put(&producer_part(name), encode(&producer)).map(drop);
        }
        let state = self.idempotence();
        state.producers = state
            .producers
            .saturating_sub((producer.newest > state.cleared).into());
        self.parts.remove(&producer_part(name)).map(drop)
    }

    /// Deletes some forgotten messages of the producer that follows the last visited one.
    fn sweep_next_producer(&mut self) -> AccessResult<()> {
        let all = Interval::prefixed(&[PRODUCERS]);
        let mut later = all.clone();
        later.pass(&producer_part(self.idempotence().swept), Direction::Forward);
        let next = match self.parts.first(&later, Direction::Forward)? {
            None => self.parts.first(&all, Direction::Forward)?,
            next => next,
        };
        let Some((part, value)) = next else {
            return Ok(());
        };
        let name = part.last_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
        self.idempotence().swept = name;
        let stored: Producer = decode(&value);
        let mut producer = stored;
        self.forget_oldest(name, &mut producer)?;
        if producer != stored {
            self.store_producer(name, producer)?;
        }
        Ok(())
    }
}
