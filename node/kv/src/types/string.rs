//! The commands on string values, including counters and bitmaps.

mod bits;
pub mod float;
pub mod number;

pub use bits::BitOperation;

use crate::answer::{self, Failure};
use crate::encoding::{Slice, commands};
use crate::feature_level::{BASE_LEVEL, EXEC_LEVEL};
use crate::info::{Access, AnswerSize, CommandInfo, Growth, Keys, NamedKeys};
use crate::keyspace::applier::{Applier, check_length};
use crate::keyspace::state::State;
use crate::limits::VALUE_BYTES_MAX;
use crate::operands::{Lifetime, Operation};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

commands! {
    /// A write to string values.
    pub enum StringCommand<'a> {
        /// Writes a value and removes any deadline. Answers `Done`.
        Put {
            /// The key.
            key: Slice<'a>,
            /// Its new value.
            value: Slice<'a>,
        } = 0,
        /// Writes under a condition, with a lifetime. Answers `Done`, or `Nil` if the condition failed;
        /// with `get` the old value or `Nil` in either case.
        Set {
            /// The key.
            key: Slice<'a>,
            /// Its new value.
            value: Slice<'a>,
            /// When to write.
            condition: Condition,
            /// How long the value lives.
            lifetime: Lifetime,
            /// Answer with the old value.
            get: bool,
        } = 1,
        /// Removes a key and answers with its value (`Value` or `Nil`).
        Take {
            /// The key.
            key: Slice<'a>,
        } = 3,
        /// Changes a key's lifetime and answers with its value (`Value` or `Nil`).
        Touch {
            /// The key.
            key: Slice<'a>,
            /// `Forever` removes the deadline.
            lifetime: Lifetime,
        } = 4,
        /// Writes pairs at once and removes their deadlines. Answers `Integer`: 1, or 0 if `absent` held it back.
        PutMany {
            /// Keys and values; a later pair wins.
            pairs: Vec<(Slice<'a>, Slice<'a>)>,
            /// Write only if none of the keys exists.
            absent: bool,
        } = 5,
        /// Adds to an integer value (absent: 0). Answers `Integer`: the sum.
        Add {
            /// The key.
            key: Slice<'a>,
            /// What to add.
            delta: i64,
        } = 6,
        /// Adds to a value with a fraction (absent: 0). Answers `Value`: the sum's text.
        AddFloat {
            /// The key.
            key: Slice<'a>,
            /// What to add, as decimal text.
            delta: Slice<'a>,
        } = 7,
        /// Appends to a value. Answers `Integer`: the new length.
        Append {
            /// The key.
            key: Slice<'a>,
            /// What to append.
            value: Slice<'a>,
            /// The result must not be longer than this.
            bytes_max: u64,
        } = 8,
        /// Overwrites part of a value, padding with zero bytes. Answers `Integer`: the new length.
        SetRange {
            /// The key.
            key: Slice<'a>,
            /// Where to begin (bytes).
            offset: u64,
            /// What to write there; empty changes nothing.
            value: Slice<'a>,
            /// The result must not be longer than this.
            bytes_max: u64,
        } = 9,
        /// Writes or deletes one key if it is as expected. Answers `Integer`: the new version; or `Mismatch`.
        CompareAndSet {
            /// The key.
            key: Slice<'a>,
            /// What must hold.
            expect: Expect<'a>,
            /// The new value; None deletes.
            value: Option<Slice<'a>>,
            /// How long the value lives.
            lifetime: Lifetime,
        } = 11,
        /// Puts and deletes at once. Answers `Done`.
        Batch {
            /// In this order.
            operations: Vec<Operation<'a>>,
        } = 12,
        /// Sets or clears a bit of a value, padding with zeros. Answers `Integer`: what it was.
        SetBit {
            /// The key.
            key: Slice<'a>,
            /// The first bit is the highest one of the first byte.
            offset: u64,
            /// What it shall be.
            bit: bool,
            /// The result must not be longer than this.
            bytes_max: u64,
        } = 20,
        /// Combines values bit by bit, the shorter ones followed by zeros, and writes the result; an empty one removes the key. Answers
        /// `Integer`: its length.
        Combine {
            /// How.
            operation: BitOperation,
            /// Where the result goes.
            to: Slice<'a>,
            /// Whose values.
            keys: Vec<Slice<'a>>,
        } = 21,
    }
}

/// When `Set` writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// In any case.
    #[default]
    Always,
    /// Only a key that does not exist (NX).
    Absent,
    /// Only a key that exists (XX).
    Present,
}

/// What `CompareAndSet` demands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect<'a> {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has this version.
    Version(u64),
    /// The key has this value.
    Value(#[serde(borrow)] Slice<'a>),
}

impl<'a> StringCommand<'a> {
    /// Returns the description of the command.
    #[rustfmt::skip]
    pub fn info(&self) -> CommandInfo<'_, 'a> {
        use Access::{Read, Update, Write};
        use AnswerSize::{Short, Value};
        use Growth::{Extend, Payload, Rewrite};
        let (keys, growth, answer, level) = match *self {
            Self::Put { key, .. } => (Keys::one(key, Write), Payload, Short, BASE_LEVEL),
            Self::Set { key, get: false, .. } => (Keys::one(key, Write), Payload, Short, BASE_LEVEL),
            Self::Set { key, get: true, .. } => (Keys::one(key, Update), Payload, Value, BASE_LEVEL),
            Self::Take { key } => (Keys::one(key, Update), Growth::None, Value, BASE_LEVEL),
            Self::Touch { key, .. } => (Keys::one(key, Update), Rewrite, Value, BASE_LEVEL),
            Self::PutMany { ref pairs, .. } => {
                (Keys::Named(NamedKeys::Pairs(pairs)), Payload, Short, BASE_LEVEL)
            }
            Self::Add { key, .. } => (Keys::one(key, Update), Payload, Short, BASE_LEVEL),
            Self::AddFloat { key, .. } => (Keys::one(key, Update), Payload, Short, BASE_LEVEL),
            Self::Append { key, .. } => (Keys::one(key, Update), Extend(0), Short, BASE_LEVEL),
            Self::SetRange { key, offset, bytes_max, .. } => {
                (Keys::one(key, Update), Extend(offset.min(bytes_max)), Short, BASE_LEVEL)
            }
            Self::CompareAndSet { key, expect, value, .. } => {
                let access = if matches!(expect, Expect::Value(_)) { Update } else { Write };
                let growth = if value.is_some() { Payload } else { Growth::None };
                (Keys::one(key, access), growth, Short, BASE_LEVEL)
            }
            Self::Batch { ref operations } => {
                let puts = operations.iter().any(|operation| matches!(operation, Operation::Put(..)));
                let growth = if puts { Payload } else { Growth::None };
                (Keys::Named(NamedKeys::Operations(operations)), growth, Short, BASE_LEVEL)
            }
            Self::SetBit { key, offset, bytes_max, .. } => {
                (Keys::one(key, Update), Extend((offset / 8).min(bytes_max)), Short, EXEC_LEVEL)
            }
            Self::Combine { to, ref keys, .. } => {
                (Keys::one_and((to, Write), (keys, Read)), Extend(0), Short, EXEC_LEVEL)
            }
        };
        CommandInfo { keys, growth, answer, level }
    }

    /// Applies the command, and returns its encoded answer.
    #[rustfmt::skip]
    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        match *self {
            Self::Put { key, value } => applier.put(key.0, value.0),
            Self::Set { key, value, condition, lifetime, get } => {
                applier.set(key.0, value.0, (condition, lifetime), get)
            }
            Self::Take { key } => Ok(applier.take(key.0)),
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
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Bytes, Failure> {
        check_length(value.len() as u64, VALUE_BYTES_MAX)?;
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
        check_length(value.len() as u64, VALUE_BYTES_MAX)?;
        let deadline = self.deadline(lifetime, found.deadline())?;
        let holds = match condition {
            Condition::Always => true,
            Condition::Absent => found.live.is_none(),
            Condition::Present => found.live.is_some(),
        };
        if holds {
            self.write_until(&found, deadline, value);
        }
        Ok(match (get, &found.live) {
            (true, Some(old)) => answer::value(&old.value),
            (false, _) if holds => answer::done(),
            _ => answer::nil(),
        })
    }

    fn take(&mut self, key: &[u8]) -> Bytes {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return answer::nil();
        };
        let taken = answer::value(&old.value);
        self.remove(&found);
        taken
    }

    fn touch(&mut self, key: &[u8], lifetime: Lifetime) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return Ok(answer::nil());
        };
        let deadline = self.deadline(lifetime, old.deadline)?;
        if deadline != old.deadline {
            self.write_until(&found, deadline, &old.value);
        }
        Ok(answer::value(&old.value))
    }

    fn put_many(&mut self, pairs: &[(Slice<'_>, Slice<'_>)], absent: bool) -> Result<Bytes, Failure> {
        for (_, value) in pairs {
            check_length(value.0.len() as u64, VALUE_BYTES_MAX)?;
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
        let found = self.find(key);
        let old = match &found.live {
            None => 0,
            Some(old) => number::parse(&old.value).ok_or(Failure::NotInteger)?,
        };
        let sum = old.checked_add(delta).ok_or(Failure::Overflow)?;
        self.write(&found, found.deadline(), &[number::Text::of(sum).as_bytes()]);
        Ok(answer::integer(sum))
    }

    fn add_float(&mut self, key: &[u8], delta: &[u8]) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old = found.live.as_ref().map_or(&b"0"[..], |old| &old.value);
        let sum = float::add(old, delta).map_err(|error| match error {
            float::Error::NotFloat => Failure::NotFloat,
            float::Error::NotFinite => Failure::NotFinite,
        })?;
        self.write(&found, found.deadline(), &[sum.as_bytes()]);
        Ok(answer::value(sum.as_bytes()))
    }

    fn append(&mut self, key: &[u8], value: &[u8], bytes_max: u64) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old = found.value();
        let length = (old.len() + value.len()) as u64;
        check_length(length, bytes_max)?;
        self.write(&found, found.deadline(), &[&old, value]);
        Ok(answer::integer(length.cast_signed()))
    }

    fn set_range(&mut self, key: &[u8], offset: u64, value: &[u8], bytes_max: u64) -> Result<Bytes, Failure> {
        let found = self.find(key);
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
        check_length(value.map_or(0, <[u8]>::len) as u64, VALUE_BYTES_MAX)?;
        let found = self.find_charged(key, matches!(expect, Expect::Value(_)));
        let deadline = self.deadline(lifetime, found.deadline())?;
        let holds = match (expect, &found.live) {
            (Expect::Absent, old) => old.is_none(),
            (_, None) => false,
            (Expect::Present, Some(_)) => true,
            (Expect::Version(version), Some(old)) => old.version == *version,
            (Expect::Value(value), Some(old)) => old.value == value.0,
        };
        if !holds {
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
        }
        for operation in operations {
            if let Operation::Put(_, value) = operation {
                check_length(value.0.len() as u64, VALUE_BYTES_MAX)?;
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
