//! Encodes commands, answers and saved states as MessagePack, with the names of fields and variants.
//!
//! The names are included because logs and states outlive the program that wrote them. Without names, a
//! variant inserted in the middle of an enum would change the meaning of old commands.

use super::Error;
use super::exact_decoder::decode_exact;
use super::inspect::{Forms, inspect, inspect_compact};
use super::unknown_fields::unknown_field;
use bytes::{Bytes, BytesMut};
use rmp_serde::{Deserializer, Serializer};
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
/// The first byte of a state in serde's human-readable forms. No MessagePack value begins with it.
const HUMAN_READABLE: u8 = 0xc1;

/// The encoding of a machine's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// Stores the names of fields, so that later versions of the program may reorder, add or remove them.
    Named,
    /// Stores only the values of fields, in their order, which saves space and CPU time.
    ///
    /// For as long as a log contains such commands, the program must keep that order, and may only append fields.
    /// Only the last fields of a struct may be skipped. Do not use it with untagged enums, whose variants serde
    /// tells apart by the names of their fields.
    Compact,
}

impl Codec {
    /// Appends the encoding of `command` to `buffer`. After an error, the buffer may end with a part of it.
    pub(super) fn encode_into<T: Serialize>(self, buffer: &mut Vec<u8>, command: &T) -> Result<(), Error> {
        let written = match self {
            Codec::Named => inspect(command).and_then(|_| rmp_serde::encode::write_named(buffer, command)),
            Codec::Compact => {
                inspect_compact(command).and_then(|_| rmp_serde::encode::write(buffer, command))
            }
        };
        written.map_err(|why| fault::<T>("written", why))
    }

    /// Returns `prefix` followed by the encoding of `value`.
    pub(super) fn encode_bytes<T: Serialize>(self, prefix: &[u8], value: &T) -> Result<Bytes, Error> {
        thread_local! {
            static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
        }
        let mut buffer = SCRATCH.take();
        buffer.clear();
        buffer.extend_from_slice(prefix);
        self.encode_into(&mut buffer, value)?;
        let bytes = share(&buffer);
        if buffer.capacity() <= SCRATCH_BYTES_MAX {
            SCRATCH.set(buffer);
        }
        Ok(bytes)
    }
}

/// Decodes a command of either encoding, and fails if it has a field that `T` lacks. A replica that ignored a
/// field of a newer program would reach another state than the replicas that know it.
#[inline]
pub(super) fn decode_command<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    decode_exact(bytes).map_or_else(|| decode_and_search(bytes), Ok)
}

/// Decodes a command with the general decoder, and fails if a search finds a field that it has ignored.
#[inline(never)]
fn decode_and_search<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let command = decode(bytes)?;
    match unknown_field(bytes, &command) {
        Some(field) => Err(fault::<T>("read", format_args!("unknown field `{field}`"))),
        None => Ok(command),
    }
}

/// Encodes `value` in the format of commands, queries and their responses.
///
/// # Errors
///
/// Returns [`Error::Encoding`] if serialization fails. It also rejects `Some(None)`, `Some(())` and more than
/// 256 levels of nesting, because such values could not be decoded correctly.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let written = inspect(value).and_then(|_| rmp_serde::to_vec_named(value));
    written.map_err(|why| fault::<T>("written", why))
}

/// Encodes a machine's state so that [`decode`] can read it.
///
/// Some types, such as `IpAddr`, have a compact and a human-readable form. Inside a tagged or untagged enum or
/// a flattened struct, serde reads only the second. Only such a state is saved in the human-readable forms,
/// because nodes of 0.1.4 cannot load them.
pub(super) fn encode_state<T: Serialize + DeserializeOwned>(state: &T) -> Result<Vec<u8>, Error> {
    let unwritten = |why| fault::<T>("written", why);
    let forms = inspect(state).map_err(unwritten)?;
    let compact = rmp_serde::to_vec_named(state).map_err(unwritten)?;
    if forms == Forms::One || decode::<T>(&compact).is_ok() {
        return Ok(compact);
    }
    let mut readable = vec![HUMAN_READABLE];
    let mut serializer = Serializer::new(&mut readable)
        .with_struct_map()
        .with_human_readable();
    state.serialize(&mut serializer).map_err(unwritten)?;
    // If neither form can be decoded as a `T`, the machine has its own `load`, which expects the compact one.
    Ok(if decode::<T>(&readable).is_ok() {
        readable
    } else {
        compact
    })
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

/// Fails if [`encode`] would reject `value`.
pub(super) fn check_encodable<T: Serialize>(value: &T) -> Result<(), Error> {
    inspect(value).map(drop).map_err(|why| fault::<T>("written", why))
}

/// Decodes a value that [`encode`] or the default [`Machine::save`](super::Machine::save) produced.
///
/// # Errors
///
/// Returns [`Error::Encoding`] if `bytes` is not a valid encoding of `T`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let value = match bytes {
        [HUMAN_READABLE, rest @ ..] => {
            T::deserialize(&mut Deserializer::from_read_ref(rest).with_human_readable())
        }
        _ => rmp_serde::from_slice(bytes),
    };
    value.map_err(|why| fault::<T>("read", why))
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
