//! Encodes commands, answers and saved states as MessagePack, with the names of fields and variants.
//!
//! The names are included because logs and states outlive the program that wrote them. Without names, a
//! variant inserted in the middle of an enum would change the meaning of old commands.

use super::Error;
use super::inspect::inspect;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::Cell;

/// The largest buffer that a thread keeps for encoding.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

/// Encodes `value` in the format that [`Machine::save`](super::Machine::save) uses by default.
///
/// # Errors
///
/// Returns [`Error::Encoding`] if serialization fails. It also rejects `Some(None)`, `Some(())` and more than
/// 256 levels of nesting, because such values could not be decoded correctly.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let written = inspect(value).and_then(|()| rmp_serde::to_vec_named(value));
    written.map_err(|why| fault::<T>("written", why))
}

/// Returns `prefix` followed by the encoding of `value`. A small value costs a single allocation, which
/// matters for commands and answers.
pub(super) fn encode_bytes<T: Serialize>(prefix: &[u8], value: &T) -> Result<Bytes, Error> {
    thread_local! {
        static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    let mut buffer = SCRATCH.take();
    buffer.clear();
    buffer.extend_from_slice(prefix);
    let written = inspect(value).and_then(|()| rmp_serde::encode::write_named(&mut buffer, value));
    written.map_err(|why| fault::<T>("written", why))?;
    let bytes = Bytes::copy_from_slice(&buffer);
    if buffer.capacity() <= SCRATCH_BYTES_MAX {
        SCRATCH.set(buffer);
    }
    Ok(bytes)
}

/// Decodes a value that [`encode`] produced.
///
/// # Errors
///
/// Returns [`Error::Encoding`] if `bytes` is not a valid encoding of `T`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    rmp_serde::from_slice(bytes).map_err(|why| fault::<T>("read", why))
}

/// Encodes a value of one of this crate's own types, for which encoding cannot fail.
pub(super) fn encode_plain<T: Serialize>(value: &T) -> Vec<u8> {
    encode(value).expect("plain data always has a byte form")
}

fn fault<T: ?Sized>(done: &str, why: impl std::fmt::Display) -> Error {
    Error::Encoding(format!(
        "a {} cannot be {done}: {why}",
        std::any::type_name::<T>()
    ))
}
