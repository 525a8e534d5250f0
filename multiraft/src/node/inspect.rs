//! Rejects values that would not survive a MessagePack round trip, before they are encoded.
//!
//! `Some(None)` and `Some(())` would be decoded as `None`. A value that is nested too deeply would overflow
//! the stack of every replica that decodes it.

use rmp_serde::encode::Error;
use serde::ser::{self, Error as _, Serialize};
use std::cell::Cell;

/// The maximum nesting depth of structs, enums, options and collections.
const DEPTH_MAX: usize = 256;

/// The number of ways in which serde can write a value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Forms {
    One,
    /// A part of the value has a human-readable form beside its compact one.
    Two,
}

/// Checks a value whose fields are encoded with their names.
pub(super) fn inspect<T: Serialize + ?Sized>(value: &T) -> Result<Forms, Error> {
    inspect_with(value, Fields::Named)
}

/// Checks a value whose fields are encoded only by their positions.
pub(super) fn inspect_compact<T: Serialize + ?Sized>(value: &T) -> Result<Forms, Error> {
    inspect_with(value, Fields::Positional)
}

fn inspect_with<T: Serialize + ?Sized>(value: &T, fields: Fields) -> Result<Forms, Error> {
    let forms = Cell::new(Forms::One);
    value.serialize(Level {
        depth: 0,
        fields,
        forms: &forms,
    })?;
    Ok(forms.get())
}

/// The way in which a decoder identifies the next field of a struct.
#[derive(Clone, Copy, PartialEq)]
enum Fields {
    Named,
    Positional,
    /// A field was skipped, so a later one would be decoded in its place.
    Shifted,
}

/// A serializer that only checks a value and produces no output.
#[derive(Clone, Copy)]
struct Level<'a> {
    depth: usize,
    fields: Fields,
    forms: &'a Cell<Forms>,
}

#[derive(PartialEq)]
enum Form {
    Nil,
    Other,
}

impl Level<'_> {
    fn inner<T: Serialize + ?Sized>(self, value: &T) -> Result<Form, Error> {
        if self.fields == Fields::Shifted {
            Err(Error::custom(
                "`Codec::Compact` can skip only the last fields of a struct",
            ))
        } else if self.depth < DEPTH_MAX {
            value.serialize(Level {
                depth: self.depth + 1,
                ..self
            })
        } else {
            Err(Error::custom(format!(
                "it is nested more than {DEPTH_MAX} levels deep"
            )))
        }
    }
}

macro_rules! leaves {
    ($form:ident: $($name:ident($($type:ty),*))*) => {$(
        fn $name(self, $(_: $type),*) -> Result<Form, Error> {
            Ok(Form::$form)
        }
    )*};
}

macro_rules! beginnings {
    ($($name:ident($($type:ty),*) -> $compound:ident)*) => {$(
        type $compound = Self;
        fn $name(self, $(_: $type),*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

macro_rules! compounds {
    ($($compound:ident $([$skip:ident])?: $($name:ident($($type:ty)?))+;)*) => {$(
        impl ser::$compound for Level<'_> {
            type Ok = Form;
            type Error = Error;
            $(fn $name<T: Serialize + ?Sized>(&mut self, $(_: $type,)? value: &T) -> Result<(), Error> {
                self.inner(value).map(drop)
            })+
            $(fn $skip(&mut self, _: Name) -> Result<(), Error> {
                if self.fields == Fields::Positional {
                    self.fields = Fields::Shifted;
                }
                Ok(())
            })?
            fn end(self) -> Result<Form, Error> {
                Ok(Form::Other)
            }
        }
    )*};
}

type Name = &'static str;

impl ser::Serializer for Level<'_> {
    type Ok = Form;
    type Error = Error;

    leaves! { Nil: serialize_none() serialize_unit() }
    leaves! { Other:
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_f32(f32) serialize_f64(f64) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }
    beginnings! {
        serialize_seq(Option<usize>) -> SerializeSeq
        serialize_map(Option<usize>) -> SerializeMap
        serialize_tuple(usize) -> SerializeTuple
        serialize_tuple_struct(Name, usize) -> SerializeTupleStruct
        serialize_tuple_variant(Name, u32, Name, usize) -> SerializeTupleVariant
        serialize_struct(Name, usize) -> SerializeStruct
        serialize_struct_variant(Name, u32, Name, usize) -> SerializeStructVariant
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Form, Error> {
        match self.inner(value)? {
            Form::Nil => Err(Error::custom(
                "`Some(None)` and `Some(())` would be read as `None`: use an enum or a bool",
            )),
            Form::Other => Ok(Form::Other),
        }
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<Form, Error> {
        self.inner(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<Form, Error> {
        self.inner(value).map(|_| Form::Other)
    }

    fn is_human_readable(&self) -> bool {
        self.forms.set(Forms::Two);
        false
    }
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeMap: serialize_key() serialize_value();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct [skip_field]: serialize_field(Name);
    SerializeStructVariant [skip_field]: serialize_field(Name);
}

#[cfg(test)]
mod tests {
    use crate::node::{decode, encode};
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Tree {
        Leaf,
        Not(Box<Tree>),
        Patch { field: Option<Option<u8>> },
    }

    #[test]
    fn values_that_would_not_round_trip_are_not_encoded() {
        let deep = |levels| (0..levels).fold(Tree::Leaf, |tree, _| Tree::Not(Box::new(tree)));
        let patch = |field| Tree::Patch { field };
        for tree in [deep(256), patch(None), patch(Some(Some(0)))] {
            assert_eq!(decode(&encode(&tree).unwrap()), Ok(tree));
        }
        assert!(encode(&deep(257)).unwrap_err().to_string().contains("nested"));
        let hidden = BTreeMap::from([((1, 2), vec![patch(Some(None))])]);
        assert!(
            encode(&hidden)
                .unwrap_err()
                .to_string()
                .contains("would be read as `None`")
        );
        assert!(encode(&Some(())).is_err());
    }
}
