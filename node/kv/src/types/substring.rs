//! The operations that read or change a part of a string, and touch only its pieces (`collection/string.rs`).
//!
//! They replace the commands of `string.rs` and `bitfield.rs` that rewrite the whole string, once the cluster has
//! `ATOMIC_LEVEL`.

use super::bitfield::BitfieldOperation;
use super::bitmap::{BitOperation, BitQuery};
use crate::answer::Failure;
use crate::collection::{Context, Effect, Operate, Outcome, operations};
use crate::encoding::Slice;
use crate::keyspace::event::Event;
use crate::limits::EDITED_BYTES_MAX;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

operations! {
    /// An operation on a part of a string. New variants must be appended, because their order defines the log's format.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum SubstringOperation<'a> {
        [ATOMIC_LEVEL]
        /// Appends bytes, and answers with the new length.
        Append {
            /// The bytes to append.
            #[serde(borrow)]
            value: Slice<'a>,
            /// The maximum length of the string.
            bytes_max: u64,
        } => Effect::Extends(0); event => Event::string("append"),
        /// Overwrites bytes, and answers with the new length. It pads the string with zeros.
        SetRange {
            /// The offset of the first byte.
            offset: u64,
            /// The bytes to write. If they are empty, the operation changes nothing.
            value: Slice<'a>,
            /// The maximum length of the string.
            bytes_max: u64,
        } with { offset, .. } => padding(*offset); event => Event::string("setrange"),
        /// Sets or clears a bit, and answers with its old value. It pads the string with zeros.
        SetBit {
            /// The position of the bit.
            offset: u64,
            /// The bit's new value.
            bit: bool,
            /// The maximum length of the string.
            bytes_max: u64,
        } with { offset, .. } => padding(*offset / 8); event => Event::string("setbit"),
        /// Reads and changes integers, and answers with an item for each access.
        Bitfield(BitfieldOperation) with (operation) => {
            operation.written_length().map_or(Effect::Reads, padding)
        }; event => Event::string("setbit"),
        /// Answers with the number or the position of bits.
        Examine(BitQuery) => Effect::Reads,
        /// Combines all keys but the first, and stores the result in the first one. An empty result deletes that key.
        /// Answers with the length of the result.
        Combine(BitOperation) => Effect::Extends(0); event => Event::string("set"),
    }
}

/// Returns the effect of a write at `offset`. Only a whole string stores the zeros with which it is padded.
fn padding(offset: u64) -> Effect {
    Effect::Extends(offset.min(EDITED_BYTES_MAX as u64))
}

impl Operate for SubstringOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        if let Self::Combine(operation) = self {
            return combine(context, *operation);
        }
        let mut string = context.open_string(context.key(0)?)?;
        let answer = match *self {
            Self::Append { value, bytes_max } => {
                string.write(string.len() as u64, value.0, bytes_max)?;
                Tree::count(string.len())
            }
            Self::SetRange {
                offset,
                value,
                bytes_max,
            } => {
                if !value.0.is_empty() {
                    string.write(offset, value.0, bytes_max)?;
                }
                Tree::count(string.len())
            }
            Self::SetBit {
                offset,
                bit,
                bytes_max,
            } => {
                let at = offset / 8;
                let mask = 0x80 >> (offset % 8);
                let mut old = [0];
                string.read_into(at as usize, &mut old)?;
                let new = [if bit { old[0] | mask } else { old[0] & !mask }];
                if new != old || at >= string.len() as u64 {
                    string.write(at, &new, bytes_max)?;
                }
                (old[0] & mask != 0).into()
            }
            Self::Bitfield(ref operation) => operation.run_on(&mut string)?,
            Self::Examine(query) => Tree::Integer(query.answer(&string)?),
            Self::Combine(_) => unreachable!("it has returned above"),
        };
        context.save_open_string(string);
        Ok(answer)
    }
}

fn combine(context: &Context<'_>, operation: BitOperation) -> Outcome {
    let (to, sources) = context.keys().split_first().ok_or(Failure::Undecodable)?;
    let mut values = Vec::with_capacity(sources.len());
    for key in sources {
        values.push(context.open_string(key.0)?.value()?);
    }
    let result = operation.combine(&values);
    let length = result.len();
    context.replace_string(to.0, result.into());
    Ok(Tree::count(length))
}

#[cfg(test)]
mod tests;
