//! The commands on string values, including counters and bitmaps.

mod bits;
mod bounded;
mod conditional;
pub mod float;
pub mod number;

pub use super::bitmap::BitOperation;
pub use bounded::{BoundedIncrement, Bounds, Increment};
pub(super) use conditional::digest;
pub use conditional::{Comparand, Comparison};

use crate::answer::{self, Failure};
use crate::collection::string::assembled;
use crate::encoding::{Slice, commands};
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::info::Access::{Read, Update, Write};
use crate::info::AnswerSize::{Short, Value};
use crate::info::{CommandInfo, Growth, Keys, NamedKeys};
use crate::keyspace::applier::{Applier, check_length};
use crate::keyspace::event::Event;
use crate::keyspace::state::State;
use crate::operands::{Expect, Lifetime, Operation};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

commands! {
    /// A write to string values.
    pub enum StringCommand<'a> {
        /// Writes a value and removes any deadline. Answers `Done`.
        Put {
            /// The key to write.
            key: Slice<'a>,
            /// The key's new value.
            value: Slice<'a>,
        } = 0 => {
            growth: Growth::Payload,
            keys: Keys::one(*key, Write),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("set"),
        },
        /// Writes a value with an expiry if a condition holds. Answers `Done`, or `Nil` if the condition does
        /// not hold. With `get`, answers with the old value or `Nil`, whether the condition holds or not.
        Set {
            /// The key to write.
            key: Slice<'a>,
            /// The key's new value.
            value: Slice<'a>,
            /// The condition under which the value is written.
            condition: Condition,
            /// The expiry of the new value.
            lifetime: Lifetime,
            /// Whether to answer with the old value.
            get: bool,
        } = 1 => {
            growth: Growth::Payload,
            keys: Keys::one(*key, if *get { Update } else { Write }),
            answer: if *get { Value } else { Short },
            level: BASE_LEVEL,
            event: Event::string("set").expiring(*lifetime),
        },
        /// Deletes a key, and answers with its value (`Value` or `Nil`).
        Take {
            /// The key to read and delete.
            key: Slice<'a>,
        } = 3 => {
            growth: Growth::None,
            keys: Keys::one(*key, Update),
            answer: Value,
            level: BASE_LEVEL,
            event: Event::DELETE,
        },
        /// Changes a key's expiry, and answers with its value (`Value` or `Nil`).
        Touch {
            /// The key to read and update.
            key: Slice<'a>,
            /// The key's new expiry. `Forever` removes the deadline.
            lifetime: Lifetime,
        } = 4 => {
            growth: Growth::Rewrite,
            keys: Keys::one(*key, Update),
            answer: Value,
            level: BASE_LEVEL,
            event: Event::of_lifetime(*lifetime),
        },
        /// Writes several keys atomically and removes their deadlines. Answers `Integer`: 1 on success, or 0
        /// if `absent` is set and one of the keys exists.
        PutMany {
            /// The keys with their new values. If a key appears twice, the later value wins.
            pairs: Vec<(Slice<'a>, Slice<'a>)>,
            /// Whether to write only if none of the keys exists.
            absent: bool,
        } = 5 => {
            growth: Growth::Payload,
            keys: Keys::Named(NamedKeys::Pairs(pairs)),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("set"),
        },
        /// Increments an integer value. A missing key counts as 0. Answers `Integer` with the sum.
        Add {
            /// The key to increment.
            key: Slice<'a>,
            /// The increment, which may be negative.
            delta: i64,
        } = 6 => {
            growth: Growth::Payload,
            keys: Keys::one(*key, Update),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("incrby"),
        },
        /// Increments a floating-point value. A missing key counts as 0. Answers `Value` with the sum as
        /// text.
        AddFloat {
            /// The key to increment.
            key: Slice<'a>,
            /// The increment as decimal text.
            delta: Slice<'a>,
        } = 7 => {
            growth: Growth::Payload,
            keys: Keys::one(*key, Update),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("incrbyfloat"),
        },
        /// Appends bytes to a value. Answers `Integer` with the new length.
        Append {
            /// The key to append to.
            key: Slice<'a>,
            /// The bytes to append.
            value: Slice<'a>,
            /// The maximum length of the resulting value in bytes.
            bytes_max: u64,
        } = 8 => {
            growth: Growth::Extend(0),
            keys: Keys::one(*key, Update),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("append"),
        },
        /// Overwrites part of a value, padding with zero bytes. Answers `Integer` with the new length.
        SetRange {
            /// The key to modify.
            key: Slice<'a>,
            /// The byte offset at which to start writing.
            offset: u64,
            /// The bytes to write. If they are empty, the command changes nothing.
            value: Slice<'a>,
            /// The maximum length of the resulting value in bytes.
            bytes_max: u64,
        } = 9 with { offset, bytes_max, .. } => {
            growth: Growth::Extend(u64::min(*offset, *bytes_max)),
            keys: Keys::one(*key, Update),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("setrange"),
        },
        /// Writes or deletes a key if it is in the expected state. Answers `Integer` with the new version, or
        /// `Mismatch`.
        CompareAndSet {
            /// The key to write or delete.
            key: Slice<'a>,
            /// The state that the key must be in.
            expect: Expect<'a>,
            /// The new value, or `None` to delete the key.
            value: Option<Slice<'a>>,
            /// The expiry of the new value.
            lifetime: Lifetime,
        } = 11 with { value, .. } => {
            growth: if value.is_some() { Growth::Payload } else { Growth::None },
            keys: Keys::one(*key, if matches!(expect, Expect::Value(_)) { Update } else { Write }),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("set").expiring(*lifetime),
        },
        /// Writes and deletes several keys atomically. Answers `Done`. An empty batch advances background
        /// work: the recount after a split or a merge, a clock repair, or the sweep of deleted collections.
        Batch {
            /// The writes and deletes, which are applied in order.
            operations: Vec<Operation<'a>>,
        } = 12 with { operations } => {
            growth: {
                let puts = operations.iter().any(|operation| matches!(operation, Operation::Put(..)));
                if puts { Growth::Payload } else { Growth::None }
            },
            keys: Keys::Named(NamedKeys::Operations(operations)),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("set"),
        },
        /// Sets or clears one bit of a value, padding with zero bytes. Answers `Integer` with the bit's old
        /// value.
        SetBit {
            /// The key to modify.
            key: Slice<'a>,
            /// The position of the bit. Bit 0 is the most significant bit of the first byte.
            offset: u64,
            /// The bit's new value.
            bit: bool,
            /// The maximum length of the resulting value in bytes.
            bytes_max: u64,
        } = 20 with { offset, bytes_max, .. } => {
            growth: Growth::Extend(u64::min(*offset / 8, *bytes_max)),
            keys: Keys::one(*key, Update),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("setbit"),
        },
        /// Combines values bit by bit and stores the result (BITOP). Shorter values are padded with zero
        /// bytes, and an empty result deletes the destination. Answers `Integer` with the length of the
        /// result.
        Combine {
            /// The bitwise operation to perform.
            operation: BitOperation,
            /// The destination key.
            to: Slice<'a>,
            /// The source keys.
            keys: Vec<Slice<'a>>,
        } = 21 => {
            growth: Growth::Extend(0),
            keys: Keys::one_and((*to, Write), (keys, Read)),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::string("set"),
        },
        /// Writes a value as `Set` does, if the old one passes a comparison. A missing key differs from every value.
        SetIf {
            /// The key to write.
            key: Slice<'a>,
            /// The key's new value.
            value: Slice<'a>,
            /// The test of the old value.
            comparison: Comparison<'a>,
            /// The expiry of the new value.
            lifetime: Lifetime,
            /// Whether to answer with the old value.
            get: bool,
        } = 30 => {
            growth: Growth::Payload,
            keys: Keys::one(*key, Update),
            answer: if *get { Value } else { Short },
            level: ATOMIC_LEVEL,
            event: Event::string("set").expiring(*lifetime),
        },
        /// Deletes a key if its value passes a comparison. Answers `Integer` with the number of deleted keys.
        DeleteIf {
            /// The key to delete.
            key: Slice<'a>,
            /// The test of the value.
            comparison: Comparison<'a>,
        } = 31 => {
            growth: Growth::None,
            keys: Keys::one(*key, Update),
            answer: Short,
            level: ATOMIC_LEVEL,
            event: Event::DELETE,
        },
        /// Writes several keys atomically if all of them meet a condition. Answers `Integer`: 1 if it did, or else 0.
        SetMany {
            /// The keys with their new values. If a key appears twice, the later value wins.
            pairs: Vec<(Slice<'a>, Slice<'a>)>,
            /// The condition for each key.
            condition: Condition,
            /// The expiry of the new values.
            lifetime: Lifetime,
        } = 32 => {
            growth: Growth::Payload,
            keys: Keys::Named(NamedKeys::Pairs(pairs)),
            answer: Short,
            level: ATOMIC_LEVEL,
            event: Event::string("set").expiring(*lifetime),
        },
        /// Increments a number within bounds, and sets its expiry. Answers `Tree` with the resulting number and the
        /// increment that was applied.
        AddBounded {
            /// The key to increment.
            key: Slice<'a>,
            /// The increment and its options.
            increment: BoundedIncrement<'a>,
        } = 33 => {
            growth: Growth::Payload,
            keys: Keys::one(*key, Update),
            answer: Short,
            level: ATOMIC_LEVEL,
            event: increment.event(),
        },
    }
}

/// The condition under which `Set` writes its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The value is written unconditionally.
    #[default]
    Always,
    /// The value is written only if the key does not exist (NX).
    Absent,
    /// The value is written only if the key exists (XX).
    Present,
}

impl Condition {
    /// Returns `true` if the condition allows writing a key that `exists` or not.
    fn holds(self, exists: bool) -> bool {
        match self {
            Condition::Always => true,
            Condition::Absent => !exists,
            Condition::Present => exists,
        }
    }
}

impl StringCommand<'_> {
    /// Applies the command, and returns its encoded answer.
    #[rustfmt::skip]
    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        match *self {
            Self::Put { key, value } => applier.put(key.0, value.0),
            Self::Set { key, value, condition, lifetime, get } => {
                applier.set(key.0, value.0, (condition, lifetime), get)
            }
            Self::Take { key } => applier.take(key.0),
            Self::Touch { key, lifetime } => applier.touch(key.0, lifetime),
            Self::PutMany { ref pairs, absent } => applier.put_many(pairs, absent),
            Self::Add { key, delta } => applier.add(key.0, delta),
            Self::AddFloat { key, delta } => applier.add_float(key.0, delta.0),
            Self::Append { key, value, bytes_max } => applier.append(key.0, value.0, bytes_max),
            Self::SetRange { key, offset, value, bytes_max } => {
                applier.set_range(key.0, offset, value.0, bytes_max)
            }
            Self::CompareAndSet { key, ref expect, value, lifetime } => {
                applier.compare_and_set(key.0, expect, value.map(|value| value.0), lifetime)
            }
            Self::Batch { ref operations } => applier.batch(operations),
            Self::SetBit { key, offset, bit, bytes_max } => applier.set_bit(key.0, offset, bit, bytes_max),
            Self::Combine { operation, to, ref keys } => applier.combine(operation, to.0, keys),
            Self::SetIf { key, value, comparison, lifetime, get } => {
                applier.set_if(key.0, value.0, (comparison, lifetime), get)
            }
            Self::DeleteIf { key, comparison } => applier.delete_if(key.0, comparison),
            Self::SetMany { ref pairs, condition, lifetime } => applier.set_many(pairs, condition, lifetime),
            Self::AddBounded { key, ref increment } => applier.add_bounded(key.0, increment),
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Bytes, Failure> {
        self.check_value(value)?;
        self.overwrite(key, value);
        Ok(answer::done())
    }

    fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        (condition, lifetime): (Condition, Lifetime),
        get: bool,
    ) -> Result<Bytes, Failure> {
        let found = self.find_charged(key, get);
        let found = if get {
            self.assemble(found)?.into_string()?
        } else {
            found
        };
        self.check_value(value)?;
        let deadline = self.deadline(lifetime, found.deadline())?;
        let holds = condition.holds(found.live.is_some());
        if holds {
            self.write_until(&found, deadline, value);
        }
        Ok(match (get, &found.live) {
            (true, Some(old)) => answer::value(&old.value),
            (false, _) if holds => answer::done(),
            _ => answer::nil(),
        })
    }

    fn take(&mut self, key: &[u8]) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let Some(old) = &found.live else {
            return Ok(answer::nil());
        };
        let taken = answer::value(&old.value);
        self.remove(&found);
        Ok(taken)
    }

    fn touch(&mut self, key: &[u8], lifetime: Lifetime) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let Some(stored) = &found.live else {
            return Ok(answer::nil());
        };
        let old = assembled(&*self.state, &self.budget, key, stored.clone())?;
        if old.is_collection {
            return Err(Failure::WrongType);
        }
        let deadline = self.deadline(lifetime, old.deadline)?;
        if deadline != old.deadline {
            self.write_deadline(&found, stored, deadline);
        }
        Ok(answer::value(&old.value))
    }

    fn put_many(&mut self, pairs: &[(Slice<'_>, Slice<'_>)], absent: bool) -> Result<Bytes, Failure> {
        for (_, value) in pairs {
            self.check_value(value.0)?;
        }
        if absent
            && pairs
                .iter()
                .any(|(key, _)| self.find_charged(key.0, false).live.is_some())
        {
            return Ok(answer::integer(0));
        }
        for (key, value) in pairs {
            self.overwrite(key.0, value.0);
        }
        Ok(answer::integer(1))
    }

    fn add(&mut self, key: &[u8], delta: i64) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let old = match &found.live {
            None => 0,
            Some(old) => number::parse(&old.value).ok_or(Failure::NotInteger)?,
        };
        let sum = old.checked_add(delta).ok_or(Failure::Overflow)?;
        self.write(&found, found.deadline(), &[number::Text::of(sum).as_bytes()]);
        Ok(answer::integer(sum))
    }

    fn add_float(&mut self, key: &[u8], delta: &[u8]) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let old = found.live.as_ref().map_or(&b"0"[..], |old| &old.value);
        let sum = float::add(old, delta)?;
        self.write(&found, found.deadline(), &[sum.as_bytes()]);
        Ok(answer::value(sum.as_bytes()))
    }

    fn append(&mut self, key: &[u8], value: &[u8], bytes_max: u64) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let old = found.value();
        let length = (old.len() + value.len()) as u64;
        check_length(length, bytes_max)?;
        self.write(&found, found.deadline(), &[&old, value]);
        Ok(answer::integer(length.cast_signed()))
    }

    fn set_range(&mut self, key: &[u8], offset: u64, value: &[u8], bytes_max: u64) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let mut bytes = found.value().to_vec();
        if !value.is_empty() {
            let end = offset.saturating_add(value.len() as u64);
            check_length(end, bytes_max)?;
            let start = usize::try_from(offset).map_err(|_| Failure::TooLong)?;
            let end = start + value.len();
            bytes.resize(bytes.len().max(end), 0);
            bytes[start..end].copy_from_slice(value);
            self.write(&found, found.deadline(), &[&bytes]);
        }
        Ok(answer::integer((bytes.len() as u64).cast_signed()))
    }

    fn compare_and_set(
        &mut self,
        key: &[u8],
        expect: &Expect<'_>,
        value: Option<&[u8]>,
        lifetime: Lifetime,
    ) -> Result<Bytes, Failure> {
        self.check_value(value.unwrap_or_default())?;
        let compares_value = matches!(expect, Expect::Value(_));
        let found = self.find_charged(key, compares_value);
        let found = if compares_value {
            self.assemble(found)?
        } else {
            found
        };
        let deadline = self.deadline(lifetime, found.deadline())?;
        if !expect.holds_for(found.live.as_ref()) {
            return Ok(answer::mismatch(found.live.map(|old| old.version)));
        }
        match value {
            Some(value) => self.write_until(&found, deadline, value),
            None => self.remove(&found),
        }
        Ok(answer::integer(self.counters.version.cast_signed()))
    }

    fn batch(&mut self, operations: &[Operation<'_>]) -> Result<Bytes, Failure> {
        if operations.is_empty() {
            self.count_some();
            self.keep_up_history();
            self.sweep_members();
        }
        for operation in operations {
            if let Operation::Put(_, value) = operation {
                self.check_value(value.0)?;
            }
        }
        for operation in operations {
            match operation {
                Operation::Put(key, value) => self.overwrite(key.0, value.0),
                Operation::Delete(key) => {
                    let found = self.find_head(key.0);
                    self.remove(&found);
                }
            }
        }
        Ok(answer::done())
    }
}
