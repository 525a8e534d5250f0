//! The byte form of commands, answers and saved states: MessagePack with the names of fields and variants. Logs and states outlive the
//! program that wrote them, and without names a variant added in the middle would give every old command another meaning.

use super::Error;
use super::inspect::inspect;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A value as bytes, in the form that [`Machine::save`](super::Machine::save) has by default. `Some(None)`, `Some(())` and more than 256 levels
/// of nesting are refused: they would not come back.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let written = inspect(value).and_then(|()| rmp_serde::to_vec_named(value));
    written.map_err(|why| fault::<T>("written", why))
}

/// The value of what [`encode`] gave.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    rmp_serde::from_slice(bytes).map_err(|why| fault::<T>("read", why))
}

/// For this crate's own types.
pub(super) fn encode_plain<T: Serialize>(value: &T) -> Vec<u8> {
    encode(value).expect("plain data always has a byte form")
}

fn fault<T: ?Sized>(done: &str, why: impl std::fmt::Display) -> Error {
    Error::Encoding(format!(
        "a {} cannot be {done}: {why}",
        std::any::type_name::<T>()
    ))
}
