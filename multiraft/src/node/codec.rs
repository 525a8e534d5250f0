//! Encodes commands, answers and saved states as MessagePack, with the names of fields and variants.
//!
//! The names are included because logs and states outlive the program that wrote them. Without names, a
//! variant inserted in the middle of an enum would change the meaning of old commands.

use super::Error;
use super::inspect::inspect;
use bytes::{Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::cell::{Cell, RefCell};

/// The largest buffer that a thread keeps for encoding.
const SCRATCH_BYTES_MAX: usize = 64 << 10;
/// The size of a chunk that small values share. It is small too, because one value keeps the whole chunk
/// alive.
const CHUNK_BYTES: usize = 960;
/// The bytes that precede the value in the encoding of `Ok(value)`.
pub(super) const OK_PREFIX: &[u8] = b"\x81\xa2Ok";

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

/// Returns `prefix` followed by the encoding of `value`.
pub(super) fn encode_bytes<T: Serialize>(prefix: &[u8], value: &T) -> Result<Bytes, Error> {
    thread_local! {
        static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    }
    let mut buffer = SCRATCH.take();
    buffer.clear();
    buffer.extend_from_slice(prefix);
    encode_into(&mut buffer, value)?;
    let bytes = share(&buffer);
    if buffer.capacity() <= SCRATCH_BYTES_MAX {
        SCRATCH.set(buffer);
    }
    Ok(bytes)
}

/// Copies `bytes`. Small commands and answers share a chunk, so that most of them need no allocation.
pub(super) fn share(bytes: &[u8]) -> Bytes {
    thread_local! {
        static CHUNK: RefCell<BytesMut> = RefCell::default();
    }
    if !(1..=CHUNK_BYTES / 8).contains(&bytes.len()) {
        return Bytes::copy_from_slice(bytes);
    }
    CHUNK.with_borrow_mut(|chunk| {
        if chunk.capacity() < bytes.len() {
            *chunk = BytesMut::with_capacity(CHUNK_BYTES);
        }
        chunk.extend_from_slice(bytes);
        chunk.split().freeze()
    })
}

/// Appends the encoding of `value` to `buffer`. After an error, the buffer may end with a part of it.
pub(super) fn encode_into<T: Serialize>(buffer: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    check_encodable(value)?;
    rmp_serde::encode::write_named(buffer, value).map_err(|why| fault::<T>("written", why))
}

/// Fails if [`encode`] would reject `value`.
pub(super) fn check_encodable<T: Serialize>(value: &T) -> Result<(), Error> {
    inspect(value).map_err(|why| fault::<T>("written", why))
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
