//! The encoding of commands and queries: a format byte, the number of the command, and its fields in postcard.

use crate::buffer;
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

/// The first byte of every command and query. Any other value is rejected, so that an older node never
/// misreads a newer format.
pub(crate) const FORMAT: u8 = 1;

/// A borrowed byte string. It is serialized as a whole, instead of byte by byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(transparent)]
pub struct Slice<'a>(pub &'a [u8]);

impl<'a> From<&'a [u8]> for Slice<'a> {
    fn from(bytes: &'a [u8]) -> Slice<'a> {
        Slice(bytes)
    }
}

impl Serialize for Slice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// A value that serializes as its content, or as nothing.
pub(crate) struct Trailer<T>(pub(crate) Option<T>);

impl<T: Serialize> Serialize for Trailer<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Some(content) => content.serialize(serializer),
            None => serializer.serialize_unit(),
        }
    }
}

/// The error for a payload that is not a command or a query in a format that this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a command or query of format {FORMAT}")]
pub struct Undecodable;

/// Returns the format byte followed by `value`.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    encode_as(FORMAT, value)
}

/// Returns the byte `format` followed by `value`.
pub(crate) fn encode_as<T: Serialize>(format: u8, value: &T) -> Bytes {
    buffer::serialize(&[&[format]], value)
}

/// Returns the bytes of `payload` that follow its format byte.
pub(crate) fn body(payload: &[u8]) -> Result<&[u8], Undecodable> {
    payload.strip_prefix(&[FORMAT]).ok_or(Undecodable)
}

/// Decodes all of `bytes`. Trailing bytes are an error.
pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Undecodable> {
    postcard::from_bytes_exact(bytes).map_err(|_| Undecodable)
}

/// Decodes all of `bytes` as a value, and the flag that follows it if there is one (`legacy.rs`).
#[inline]
pub(crate) fn decode_with_flag<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, Option<bool>), Undecodable> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok((value, None)),
        Ok((value, flag)) => Ok((value, Some(decode(flag)?))),
        Err(_) => Err(Undecodable),
    }
}

/// Returns `key`, which the encoded command or query `payload` names, as `Bytes`.
///
/// The key is nearly always near the start of the payload, and the result then shares the payload's buffer.
/// Otherwise the key is copied. A match at the wrong offset is harmless, because equal bytes are the same
/// key.
pub fn key_in(payload: &Bytes, key: &[u8]) -> Bytes {
    /// The maximum size of the fields before the first key: format, command number, key count and key length.
    const BEFORE_KEY_BYTES_MAX: usize = 6;
    let stands_at = |at: &usize| payload.get(*at..).is_some_and(|rest| rest.starts_with(key));
    match (0..=BEFORE_KEY_BYTES_MAX).find(stands_at) {
        Some(at) => payload.slice(at..at + key.len()),
        None => Bytes::copy_from_slice(key),
    }
}

/// Declares the commands of one data type, with their encoding and their description.
///
/// The number after each variant identifies the command in the log, and is followed there by the fields in the
/// order of their declaration. Neither may ever change. `command.rs` checks at compile time that no number is
/// used twice.
///
/// The description after the arrow holds the fields of a `CommandInfo`, and the keyspace `Event`. It can use references
/// to the command's fields. Only the growth needs `with { field, .. }` to bind them, because a replica otherwise finds
/// it without decoding the command.
macro_rules! commands {
    (
        $(#[$meta:meta])*
        pub enum $name:ident<$life:lifetime> {
            $(
                $(#[$variant_meta:meta])*
                $variant:ident $({ $($(#[$field_meta:meta])* $field:ident: $type:ty,)* })?
                    = $number:literal $(with $bound:tt)? => {
                        growth: $growth:expr,
                        keys: $keys:expr,
                        answer: $answer:expr,
                        level: $level:expr,
                        event: $event:expr,
                    },
            )*
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name<$life> {
            $($(#[$variant_meta])* $variant $({ $($(#[$field_meta])* $field: $type,)* })?,)*
        }

        impl<$life> $name<$life> {
            /// The numbers that identify this data type's commands in the log.
            pub(crate) const NUMBERS: &'static [u32] = &[$($number),*];

            /// Returns the effect of the command on the size of the state.
            #[inline]
            fn growth(&self) -> Growth {
                match self {
                    $($crate::encoding::variant_pattern!($variant $($bound)?) => $growth,)*
                }
            }

            /// Returns the command's keys, growth, answer size and feature level.
            #[allow(unused_variables, reason = "a description uses only some of the fields")]
            pub fn info(&self) -> CommandInfo<'_, $life> {
                let (keys, answer, level) = match self {
                    $(Self::$variant $({ $($field),* })? => ($keys, $answer, $level),)*
                };
                CommandInfo { keys, growth: self.growth(), answer, level }
            }

            /// Returns the keyspace event of the command.
            #[allow(unused_variables, reason = "a description uses only some of the fields")]
            pub(crate) fn event(&self) -> Event {
                match self {
                    $(Self::$variant $({ $($field),* })? => $event,)*
                }
            }

            /// Returns the growth of the command that `number` identifies, unless it depends on the fields.
            pub(crate) fn fixed_growth(number: u32) -> Option<Growth> {
                match number {
                    $($number => $crate::encoding::unless_bound!($growth $(, $bound)?),)*
                    _ => None,
                }
            }

            /// Returns the payload of a log entry that holds this command.
            pub fn encode(&self) -> bytes::Bytes {
                match self {
                    $(Self::$variant $({ $($field),* })? => {
                        const NUMBER: u32 = $number;
                        $crate::encoding::encode(&(NUMBER, $($($field,)*)?))
                    })*
                }
            }

            /// Decodes the `fields` of the command that `number` identifies. Returns `None` if no command of
            /// this data type has that number.
            pub(crate) fn decode(
                number: u32,
                fields: &$life [u8],
            ) -> Option<Result<Self, $crate::encoding::Undecodable>> {
                Some(match number {
                    $($number => $crate::encoding::decode(fields)
                        .map(|($($($field,)*)?)| Self::$variant $({ $($field),* })?),)*
                    _ => return None,
                })
            }
        }
    };
}

/// Expands to the pattern for a variant of `Self`, with the bindings that its declaration has after `with`.
macro_rules! variant_pattern {
    ($variant:ident) => { Self::$variant { .. } };
    ($variant:ident $bound:tt) => { Self::$variant $bound };
}

/// Expands to `Some(value)`, or to `None` if the value needs bindings.
macro_rules! unless_bound {
    ($value:expr) => {
        Some($value)
    };
    ($value:expr, $bound:tt) => {
        None
    };
}

pub(crate) use {commands, unless_bound, variant_pattern};
