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

use super::applier::Applier;
use super::members::{garbage_row, prefix_key, staged_mark, staged_until};
use super::row_key::join;
use super::state::State;
use crate::answer::{self, Answer, Failure};
use crate::encoding::Slice;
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
        if self.members.len() > LOADED_MEMBERS_MAX || !self.members.iter().all(|(part, _)| is_part(part.0)) {
            return Err(Failure::Undecodable);
        }
        let generation = self.generation.unwrap_or(applier.counters.version + 1);
        let row = garbage_row(self.key.0, generation);
        let mut until = applier.counters.clock.saturating_add(self.keep_ms.into());
        if self.generation.is_none() {
            applier.counters.version = generation;
            applier.counters.has_garbage = Some(true);
        } else if let Some(promised) = applier.state.get(&row).and_then(|mark| staged_until(&mark)) {
            until = until.max(promised);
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
