//! The interface between the data types and the requests that carry their operations.

use super::context::{Context, Outcome};
use crate::feature_level::BASE_LEVEL;
use crate::info::Growth;
use crate::keyspace::event::Event;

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

    /// Returns the keyspace event of the operation if it runs at the time `now`.
    fn event(&self, now: u64) -> Event;

    /// Returns the feature level that has introduced the operation's variant.
    fn variant_level(&self) -> u16 {
        BASE_LEVEL
    }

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
    /// Returns the feature level that the operation needs, if `operations!` does not declare it or it depends on fields.
    fn level(&self) -> u16 {
        BASE_LEVEL
    }

    /// Runs the operation on the keys of `context`.
    fn run(&self, context: &Context<'_>) -> Outcome;
}

/// Declares the operations of one data type, each with its [`Effect`] and its keyspace [`Event`].
///
/// ```text
/// [BASE_LEVEL]
/// Get(Slice<'a>) => Effect::Reads,
/// Delete(Vec<Slice<'a>>) => Effect::Shrinks; event => Event::hash("hdel"),
/// [ATOMIC_LEVEL]
/// Pop(End) => Effect::Shrinks; event with (end) => end.pop_event(),
/// ```
///
/// A feature level in brackets applies to the variants after it. An operation that may write does not compile without
/// an event. If the effect depends on fields, `with (field)` before its arrow binds them. Otherwise a replica finds the
/// effect without decoding the operation.
macro_rules! operations {
    (
        $(#[$meta:meta])*
        pub enum $name:ident<$life:lifetime> {
            $(
                [$level:ident]
                $(
                    $(#[$variant_meta:meta])*
                    $variant:ident $(($($unnamed:tt)*))? $({ $($named:tt)* })? $(with $bound:tt)? => $effect:expr
                        $(; event $(with $event_bound:tt)? => $event:expr)?,
                )*
            )*
        }
    ) => {
        $(#[$meta])*
        pub enum $name<$life> {
            $($($(#[$variant_meta])* $variant $(($($unnamed)*))? $({ $($named)* })?,)*)*
        }

        impl $crate::collection::HasEffect for $name<'_> {
            fn effect(&self) -> Effect {
                match self {
                    $($($crate::encoding::variant_pattern!($variant $($bound)?) => $effect,)*)*
                }
            }

            fn event(&self, _now: u64) -> $crate::keyspace::event::Event {
                match self {
                    $($($crate::encoding::variant_pattern!($variant $($($event_bound)?)?) => {
                        $crate::collection::declared_event!($variant, $effect $(, $event)?)
                    })*)*
                }
            }

            fn variant_level(&self) -> u16 {
                match self {
                    $($(Self::$variant { .. } => $crate::feature_level::$level,)*)*
                }
            }

            fn fixed_effect(position: usize) -> Option<Effect> {
                const EFFECTS: &[Option<Effect>] =
                    &[$($($crate::encoding::unless_bound!($effect $(, $bound)?),)*)*];
                *EFFECTS.get(position)?
            }
        }
    };
}

/// Expands to the event of an operation. If none is declared, it fails the build unless the operation only reads.
macro_rules! declared_event {
    ($variant:ident, $effect:expr, $event:expr) => {
        $event
    };
    ($variant:ident, $effect:expr) => {{
        const _: () = assert!(
            matches!($effect, Effect::Reads),
            concat!(
                stringify!($variant),
                " writes, so add `; event => ...` to its declaration"
            )
        );
        $crate::keyspace::event::Event::NONE
    }};
}

pub(crate) use {declared_event, operations};
