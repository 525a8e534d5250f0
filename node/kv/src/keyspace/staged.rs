//! Writes a collection that is too large for one log entry, and makes it appear at once.
//!
//! Such a collection is the result of a command such as ZUNIONSTORE or RESTORE. Member rows begin with their
//! key, so RENAME and COPY must write all of them too. A program sends the rows in pieces, which a range
//! *stages* under a new generation of the destination. No head names that generation, so no client sees it.
//! The program's `Install` then only writes the head. An import takes the same steps (`spans/staging.rs`).
//!
//! The staged rows have a garbage row with a time, until which the sweeper leaves them alone. It also leaves
//! them while their key is locked. So an `Install` that is applied or gets its lock before that time finds
//! all rows, and a program that dies leaves nothing behind.
//!
//! The pieces of a long value (`long_value.rs`) are staged in the same way, but in the generation that the collection
//! already has. No element names them until the `Install`, and their garbage row covers only them.

use super::applier::Applier;
use super::long_value::ValueId;
use super::members::{garbage_row, prefix_key, staged_mark, staged_until, value_mark_row};
use super::row_key::{RowKey, join};
use super::state::State;
use crate::answer::{self, Answer, Failure};
use crate::encoding::{Slice, Undecodable, decode};
use crate::limits::{LOADED_MEMBERS_MAX, PART_BYTES_MAX};
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A piece of a collection, which may be sent more than once. [`Stage::receipt`] reads its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage<'a> {
    /// The key that will hold the collection.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The generation of the earlier pieces, or `None` for the first piece.
    pub generation: Option<u64>,
    /// The time for which all pieces are kept from now on, which is at most `STAGED_KEPT_MS`.
    pub keep_ms: u32,
    /// The parts with their values.
    pub members: Vec<(Slice<'a>, Slice<'a>)>,
    /// The long value whose pieces the rows are, if they join an existing collection. `generation` is then that of the
    /// collection. It needs `ATOMIC_LEVEL`, and follows the encoded command if it is set.
    #[serde(skip)]
    pub value: Option<StagedValue>,
}

/// A long value that a program adds to an existing collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedValue {
    /// The ID of the value.
    pub id: ValueId,
    /// The version of the key that the program has read.
    pub version: u64,
    /// Whether the command is the first one for this value.
    pub is_first: bool,
}

impl<'a> Stage<'a> {
    /// Decodes the `fields` that follow the command's number.
    pub(crate) fn decode(fields: &'a [u8]) -> Result<Stage<'a>, Undecodable> {
        let (mut stage, rest) = postcard::take_from_bytes::<Stage<'a>>(fields).or(Err(Undecodable))?;
        if !rest.is_empty() {
            stage.value = Some(decode(rest)?);
        }
        Ok(stage)
    }
}

impl Stage<'_> {
    /// Returns the generation of the pieces and the time until which they are kept, or `None` if the range
    /// has given them up.
    pub fn receipt(answer: &Answer) -> Option<(u64, u64)> {
        let Answer::Tree(Tree::Array(numbers)) = answer else {
            return None;
        };
        let [Tree::Integer(generation), Tree::Integer(until)] = numbers[..] else {
            return None;
        };
        Some((generation.cast_unsigned(), until.cast_unsigned()))
    }

    /// Returns the key of the garbage row that keeps the rows, if they have this `generation`.
    pub(crate) fn mark_row(&self, generation: u64) -> RowKey {
        match self.value {
            Some(value) => value_mark_row(self.key.0, generation, value.id),
            None => garbage_row(self.key.0, generation),
        }
    }

    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        let Some((generation, until)) = self.write(applier)? else {
            return Ok(answer::nil());
        };
        Ok(answer::tree(&Tree::Array(vec![
            Tree::count(generation),
            Tree::count(until),
        ])))
    }

    /// Writes the rows, and returns the numbers that [`Stage::receipt`] describes.
    pub(crate) fn write<S: State + ?Sized>(
        &self,
        applier: &mut Applier<'_, S>,
    ) -> Result<Option<(u64, u64)>, Failure> {
        // The sweeper would not find a part of the family `ff`.
        let is_part = |part: &[u8]| (1..=PART_BYTES_MAX).contains(&part.len()) && part[0] != 0xff;
        let is_own = |part: &[u8]| {
            self.value
                .is_none_or(|value| ValueId::of_piece(part) == Some(value.id))
        };
        let has_valid_parts = self
            .members
            .iter()
            .all(|(part, _)| is_part(part.0) && is_own(part.0));
        if self.members.len() > LOADED_MEMBERS_MAX || !has_valid_parts {
            return Err(Failure::Undecodable);
        }
        if let Some(value) = self.value {
            // The `Install` changes the version. A late copy of the first command would otherwise mark the pieces
            // again, and the sweeper would delete a value that is in use.
            let found = applier.find_head(self.key.0);
            let is_unchanged = found
                .live
                .as_ref()
                .is_some_and(|record| record.version == value.version);
            if !is_unchanged || self.generation.is_none() || found.generation() != self.generation {
                return Ok(None);
            }
        }
        let generation = self.generation.unwrap_or(applier.counters.version + 1);
        let row = self.mark_row(generation);
        let mut until = applier.counters.clock.saturating_add(self.keep_ms.into());
        if self.generation.is_none() {
            applier.counters.version = generation;
            applier.counters.has_garbage = Some(true);
        } else if let Some(promised) = applier.state.get(&row).and_then(|mark| staged_until(&mark)) {
            until = until.max(promised);
        } else if self.value.is_some_and(|value| value.is_first) {
            applier.counters.has_garbage = Some(true);
        } else {
            return Ok(None);
        }
        applier.state.put_borrowed(&row, staged_mark(until));
        let prefix = prefix_key(self.key.0, generation);
        for (part, value) in &self.members {
            applier
                .state
                .put_borrowed(&join(&prefix, part.0), Bytes::copy_from_slice(value.0));
        }
        Ok(Some((generation, until)))
    }
}
