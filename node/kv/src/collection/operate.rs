//! The interface between the data types and the requests that carry their operations.

use super::context::{Context, Outcome};
use crate::feature_level::BASE_LEVEL;

/// The effect of an operation on the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation changes nothing.
    Reads,
    /// The operation only removes data, so it is accepted even while disk space is short.
    Shrinks,
    /// The operation may add data.
    Grows,
}

/// The behaviour that the operations of every data type have.
pub(crate) trait Operate {
    /// Returns the operation's effect on the state.
    fn effect(&self) -> Effect;

    /// Returns the length to which the operation may extend a string, if it writes one.
    fn string_length(&self) -> Option<u64> {
        None
    }

    /// Returns the feature level that has introduced the operation.
    fn level(&self) -> u16 {
        BASE_LEVEL
    }

    /// Runs the operation on the keys of `context`.
    fn run(&self, context: &Context<'_>) -> Outcome;
}
