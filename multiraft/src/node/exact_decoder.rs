//! Decodes a command in one pass, and thereby proves that none of its fields is ignored.
//!
//! Every replica decodes every command. The general decoder validates each name as UTF-8, and finding an ignored
//! field afterwards takes a second encoding (`unknown_fields.rs`). This decoder instead looks each name up among
//! those that the type declares. It gives up at any other name, and whenever serde asks for a value without naming
//! its type, because serde skips or buffers a value only in that way. The caller then uses the general decoder.
//!
//! A visitor receives the same calls as from `rmp_serde`, so both decoders return the same value.

use rmp::Marker;
use rmp::decode::{read_array_len, read_bin_len, read_map_len, read_str_len};
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};
use std::cell::Cell;
use std::fmt::Display;
use std::ops::RangeInclusive;

/// The most nested calls, which limits the use of the stack.
const DEPTH_MAX: usize = 128;
/// The MessagePack markers that contain a length, which is their distance from the first one.
const SHORT_MAP: RangeInclusive<u8> = 0x80..=0x8f;
const SHORT_ARRAY: RangeInclusive<u8> = 0x90..=0x9f;
const SHORT_STRING: RangeInclusive<u8> = 0xa0..=0xbf;
const NIL: u8 = 0xc0;

type Name = &'static str;
type Result<T> = std::result::Result<T, Mismatch>;

thread_local! {
    /// Whether a type has raised an error of its own since the decoding began.
    static HAS_RAISED: Cell<bool> = const { Cell::new(false) };
}

/// Returns the value that `bytes` encodes, or `None` if only the general decoder can judge it.
pub(super) fn decode_exact<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut decoder = ExactDecoder {
        rest: bytes,
        depth: 0,
    };
    let value = T::deserialize(&mut decoder);
    // A type may replace an error with a default, although the general decoder would have had no error. It may also
    // store the text of an error, which differs from the general decoder's.
    let has_had_error = HAS_RAISED.take() || decoder.depth > 0;
    value.ok().filter(|_| !has_had_error && decoder.rest.is_empty())
}

/// The only error. It has no text, because the general decoder reports the reason.
#[derive(Debug, thiserror::Error)]
#[error("the value does not match its type exactly")]
struct Mismatch;

impl de::Error for Mismatch {
    fn custom<T: Display>(_: T) -> Mismatch {
        HAS_RAISED.set(true);
        Mismatch
    }
}

struct ExactDecoder<'de> {
    rest: &'de [u8],
    /// The number of calls that have begun and have not succeeded.
    depth: usize,
}

impl<'de> ExactDecoder<'de> {
    /// Runs `decode` one level deeper. An error leaves the depth raised, so that it cannot go unnoticed.
    #[inline]
    fn nested<T>(&mut self, decode: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Mismatch);
        }
        let value = decode(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Consumes the next byte if it is one of `markers`, and returns its distance from the first one.
    #[inline]
    fn marker(&mut self, markers: RangeInclusive<u8>) -> Option<usize> {
        let (marker, rest) = self.rest.split_first().filter(|(it, _)| markers.contains(it))?;
        self.rest = rest;
        Some(usize::from(marker - markers.start()))
    }

    #[inline]
    fn length<E>(&mut self, read: fn(&mut &'de [u8]) -> std::result::Result<u32, E>) -> Result<usize> {
        read(&mut self.rest)
            .map(|length| length as usize)
            .or(Err(Mismatch))
    }

    #[inline]
    fn string(&mut self) -> Result<&'de [u8]> {
        let length = self
            .marker(SHORT_STRING)
            .map_or_else(|| self.length(read_str_len), Ok)?;
        self.rest.split_off(..length).ok_or(Mismatch)
    }

    /// Consumes a boolean or a number, and returns its encoding. Any other value is cut off after its marker.
    #[inline]
    fn scalar(&mut self) -> Result<&'de [u8]> {
        let length = match Marker::from_u8(*self.rest.first().ok_or(Mismatch)?) {
            Marker::U8 | Marker::I8 => 1,
            Marker::U16 | Marker::I16 => 2,
            Marker::U32 | Marker::I32 | Marker::F32 => 4,
            Marker::U64 | Marker::I64 | Marker::F64 => 8,
            // A number of 128 bits is a byte string with its length.
            Marker::Bin8 if self.rest.get(1) == Some(&16) => 17,
            _ => 0,
        };
        self.rest.split_off(..=length).ok_or(Mismatch)
    }

    /// Consumes a string that must be one of `names`.
    #[inline]
    fn name(&mut self, names: &[Name]) -> Result<BorrowedStrDeserializer<'de, Mismatch>> {
        let encoded = self.string()?;
        let name = names.iter().find(|name| name.as_bytes() == encoded);
        Ok(BorrowedStrDeserializer::new(name.ok_or(Mismatch)?))
    }

    /// Consumes a map, whose keys must be among `names` if there are any.
    #[inline]
    fn map<V: Visitor<'de>>(&mut self, names: Option<&'static [Name]>, visitor: V) -> Result<V::Value> {
        let left = self
            .marker(SHORT_MAP)
            .map_or_else(|| self.length(read_map_len), Ok)?;
        let mut items = Items {
            decoder: self,
            left,
            names,
        };
        let value = visitor.visit_map(&mut items)?;
        (items.left == 0).then_some(value).ok_or(Mismatch)
    }
}

/// Defines methods for scalars, which `rmp_serde` decodes without ignoring anything.
macro_rules! scalars {
    ($($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.nested(|this| {
                let mut general = rmp_serde::Deserializer::from_read_ref(this.scalar()?);
                general.$method(visitor).or(Err(Mismatch))
            })
        }
    )*};
}

/// Defines methods that ignore their hints and call another method.
macro_rules! aliases {
    ($($method:ident($($hint:ty),*) => $target:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $hint,)* visitor: V) -> Result<V::Value> {
            self.$target(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut ExactDecoder<'de> {
    type Error = Mismatch;

    scalars! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_bool deserialize_f32 deserialize_f64
    }
    aliases! {
        deserialize_ignored_any() => deserialize_any
        deserialize_identifier() => deserialize_any
        deserialize_unit_struct(Name) => deserialize_any
        deserialize_char() => deserialize_str
        deserialize_string() => deserialize_str
        deserialize_byte_buf() => deserialize_bytes
        deserialize_tuple(usize) => deserialize_seq
        deserialize_tuple_struct(Name, usize) => deserialize_seq
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        self.nested(|_| Err(Mismatch))
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(|this| visitor.visit_borrowed_str(str::from_utf8(this.string()?).or(Err(Mismatch))?))
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(|this| {
            let length = this.length(read_bin_len)?;
            visitor.visit_borrowed_bytes(this.rest.split_off(..length).ok_or(Mismatch)?)
        })
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(|this| {
            this.marker(NIL..=NIL).ok_or(Mismatch)?;
            visitor.visit_unit()
        })
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(|this| match this.marker(NIL..=NIL) {
            Some(_) => visitor.visit_none(),
            None => visitor.visit_some(this),
        })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: Name, visitor: V) -> Result<V::Value> {
        if name == rmp_serde::MSGPACK_EXT_STRUCT_NAME {
            return self.deserialize_any(visitor);
        }
        self.nested(|this| visitor.visit_newtype_struct(this))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(|this| {
            let left = this
                .marker(SHORT_ARRAY)
                .map_or_else(|| this.length(read_array_len), Ok)?;
            let mut items = Items {
                decoder: this,
                left,
                names: None,
            };
            let value = visitor.visit_seq(&mut items)?;
            (items.left == 0).then_some(value).ok_or(Mismatch)
        })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(|this| this.map(None, visitor))
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        names: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        // `Codec::Compact` encodes a struct as an array.
        let marker = self.rest.first().copied().map(Marker::from_u8);
        if matches!(marker, Some(Marker::FixArray(_) | Marker::Array16)) {
            return self.deserialize_seq(visitor);
        }
        self.nested(|this| this.map(Some(names), visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        names: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        // A variant with data is a map with one entry, and any other variant is its name.
        self.nested(|this| match this.marker(SHORT_MAP) {
            Some(1) => visitor.visit_enum(Items {
                decoder: this,
                left: 1,
                names: Some(names),
            }),
            Some(_) => Err(Mismatch),
            None => visitor.visit_enum(this.name(names)?),
        })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The remaining elements of an array, or the remaining entries of a map.
struct Items<'a, 'de> {
    decoder: &'a mut ExactDecoder<'de>,
    left: usize,
    /// The valid keys, if the map encodes a struct or a variant.
    names: Option<&'static [Name]>,
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Mismatch;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let item = match self.names {
            Some(names) => self
                .decoder
                .nested(|decoder| seed.deserialize(decoder.name(names)?)),
            None => seed.deserialize(&mut *self.decoder),
        };
        item.map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Mismatch;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.decoder)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'a, 'de> de::EnumAccess<'de> for Items<'a, 'de> {
    type Error = Mismatch;
    type Variant = &'a mut ExactDecoder<'de>;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Self::Variant)> {
        let variant = de::MapAccess::next_key_seed(&mut self, seed)?.ok_or(Mismatch)?;
        Ok((variant, self.decoder))
    }
}

impl<'de> de::VariantAccess<'de> for &mut ExactDecoder<'de> {
    type Error = Mismatch;

    fn unit_variant(self) -> Result<()> {
        de::Deserialize::deserialize(self)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [Name], visitor: V) -> Result<V::Value> {
        self.deserialize_struct("", names, visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{decode, encode};
    use serde::{Deserialize, Serialize};
    use serde_json::{Value, json};
    use std::collections::BTreeMap;
    use std::ffi::CString;
    use std::net::SocketAddr;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Id(i128);

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Command {
        Clear,
        Pay {
            amount: u8,
        },
        Batch(Vec<Command>),
        Move(Id, (char, bool, ())),
        Put {
            key: String,
            value: CString,
            owner: Option<SocketAddr>,
            tags: BTreeMap<u16, f32>,
        },
    }

    fn command(size: u16) -> Command {
        let put = Command::Put {
            key: "é".repeat(size.into()),
            value: CString::new(vec![7; size.into()]).unwrap(),
            owner: (size > 0).then(|| ([127, 0, 0, 1], size).into()),
            tags: (0..size).map(|tag| (tag, 0.5)).collect(),
        };
        let others = [put, Command::Move(Id(-1), ('x', true, ()))];
        Command::Batch((0..size).map(|_| Command::Clear).chain(others).collect())
    }

    fn encodings(command: &Command) -> [Vec<u8>; 2] {
        [encode(command).unwrap(), rmp_serde::to_vec(command).unwrap()]
    }

    #[test]
    fn commands_of_both_codecs_need_no_general_decoder() {
        for size in [0, 1, 15, 16, 300] {
            for bytes in encodings(&command(size)) {
                assert_eq!(decode_exact(&bytes), Some(command(size)));
            }
        }
    }

    #[test]
    fn a_changed_byte_never_makes_the_two_decoders_disagree() {
        for bytes in encodings(&command(2)) {
            for (at, byte) in (0..bytes.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut changed = bytes.clone();
                changed[at] = byte;
                if let Some(exact) = decode_exact::<Command>(&changed) {
                    assert_eq!(encode(&decode::<Command>(&changed).unwrap()), encode(&exact));
                }
            }
        }
    }

    #[test]
    fn unknown_names_and_deep_nesting_are_left_to_the_general_decoder() {
        let exact = |command: Value| decode_exact::<Command>(&encode(&command).unwrap());
        assert_eq!(
            exact(json!({"Pay": {"amount": 1}})),
            Some(Command::Pay { amount: 1 })
        );
        let deep = (0..DEPTH_MAX).fold(json!("Clear"), |inner, _| json!({"Batch": [inner]}));
        for command in [json!({"Pay": {"amount": 1, "fee": 1}}), json!("Drop"), deep] {
            assert_eq!(exact(command), None);
        }
    }

    #[test]
    fn a_type_that_hides_an_error_is_left_to_the_general_decoder() {
        fn or_null<'de, D: Deserializer<'de>>(decoder: D) -> std::result::Result<Value, D::Error> {
            Ok(Value::deserialize(decoder).unwrap_or_default())
        }
        #[derive(Debug, PartialEq, Deserialize)]
        struct Lenient(#[serde(deserialize_with = "or_null")] Value, u8);

        // The first element is missing, so the exact decoder would take the second one from its place.
        assert_eq!(decode_exact::<Lenient>(&[0x92, 7]), None);
    }
}
