//! The interface between the data types and the requests that carry their operations.

use super::context::{Context, Outcome};
use crate::feature_level::BASE_LEVEL;
use crate::info::Growth;

/// The effect of an operation on the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation changes nothing.
    Reads,
    /// The operation only removes data, so it is accepted even while disk space is short.
    Shrinks,
    /// The operation may add data.
    Grows,
    /// The operation writes a string again, and may extend it to this many bytes.
    Extends(u64),
}

impl Effect {
    /// Returns the growth of a command with this effect.
    pub(crate) fn growth(self) -> Growth {
        match self {
            Effect::Reads | Effect::Shrinks => Growth::None,
            Effect::Grows => Growth::Payload,
            Effect::Extends(length) => Growth::Extend(length),
        }
    }
}

/// The effects of a data type's operations. `operations!` derives them from the declaration of an enum.
pub(crate) trait HasEffect {
    /// Returns the operation's effect on the state.
    fn effect(&self) -> Effect;

    /// Returns the effect of the variant at this position, or `None` if the operation must be decoded to find it.
    fn fixed_effect(_position: usize) -> Option<Effect>
    where
        Self: Sized,
    {
        None
    }
}

/// The behaviour that the operations of every data type have.
pub(crate) trait Operate: HasEffect {
    /// Returns the feature level that has introduced the operation.
    fn level(&self) -> u16 {
        BASE_LEVEL
    }

    /// Runs the operation on the keys of `context`.
    fn run(&self, context: &Context<'_>) -> Outcome;
}

/// Declares the operations of one data type, each with its [`Effect`] after an arrow.
///
/// If the effect depends on fields, `with (field)` binds them. Otherwise a replica finds it without decoding the
/// operation.
macro_rules! operations {
    (
        $(#[$meta:meta])*
        pub enum $name:ident<$life:lifetime> {
            $(
                $(#[$variant_meta:meta])*
                $variant:ident $(($($unnamed:tt)*))? $({ $($named:tt)* })? $(with $bound:tt)? => $effect:expr,
            )*
        }
    ) => {
        $(#[$meta])*
        pub enum $name<$life> {
            $($(#[$variant_meta])* $variant $(($($unnamed)*))? $({ $($named)* })?,)*
        }

        impl $crate::collection::HasEffect for $name<'_> {
            fn effect(&self) -> Effect {
                match self {
                    $($crate::encoding::variant_pattern!($variant $($bound)?) => $effect,)*
                }
            }

            fn fixed_effect(position: usize) -> Option<Effect> {
                const EFFECTS: &[Option<Effect>] = &[$($crate::encoding::unless_bound!($effect $(, $bound)?)),*];
                *EFFECTS.get(position)?
            }
        }
    };
}

pub(crate) use operations;
