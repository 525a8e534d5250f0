//! Messages as payloads and frames, in either version. No I/O.

use super::{Call, HEAD_BYTES, NUMBER_BYTES, Request, Response, Slice, VERSION, reader, writer};
use crate::limits::{REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX};
use bytes::{BufMut, Bytes, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize};
use std::fmt;
use thiserror::Error;

/// How a message is written. Both versions have the same messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Version {
    /// Postcard. Nothing says where a row ends, so nothing can be skipped, and no message gets another field here.
    One = 1,
    /// The same, but fields stand in records that begin with their length.
    Two = 2,
}

impl Version {
    /// In which to go on with whoever sent this payload: its own, or the nearest one that this side speaks.
    pub fn of(payload: &[u8]) -> Version {
        match payload.first() {
            Some(2..) => Version::Two,
            _ => Version::One,
        }
    }
}

/// Bytes that are not this protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// A length beyond the limit for its direction.
    TooLong(usize),
    /// A version this side does not speak.
    Version(u8),
    /// Anything else.
    Garbage,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::TooLong(length) => write!(f, "a payload of {length} bytes is over the limit"),
            Malformed::Version(version) => {
                write!(f, "protocol version {version}, this side speaks 1 and 2")
            }
            // Clients know a node of version 1 by these words when it does not know their request.
            Malformed::Garbage => write!(f, "not a message of protocol version {VERSION}"),
        }
    }
}

impl std::error::Error for Malformed {}

/// Why a payload was not read; tells more than [`Malformed`].
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unreadable {
    /// It is too long, of an unknown version, or no message of version 1.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// It is no message of version 2.
    #[error("not a message of protocol version 2")]
    Broken,
    /// It holds a variant that this side does not know.
    #[error("unknown {of} number {number}")]
    Newer {
        /// The name of the enum.
        of: &'static str,
        /// That of the variant.
        number: u32,
    },
}

impl Unreadable {
    fn malformed(self) -> Malformed {
        match self {
            Unreadable::Malformed(malformed) => malformed,
            Unreadable::Broken | Unreadable::Newer { .. } => Malformed::Garbage,
        }
    }
}

impl<'a> Call<'a> {
    /// Reads a request's payload, of either version.
    pub fn read(payload: &'a [u8]) -> Result<Call<'a>, Unreadable> {
        read(payload, REQUEST_BYTES_MAX)
    }

    /// As [`Call::read`], but tells less of what is wrong.
    pub fn decode(payload: &'a [u8]) -> Result<Call<'a>, Malformed> {
        Call::read(payload).map_err(Unreadable::malformed)
    }

    /// Appends a whole frame.
    pub fn encode_frame_in(&self, version: Version, number: u64, out: &mut BytesMut) {
        frame(self, version, number, out);
    }

    /// Appends a whole frame in version 1.
    pub fn encode_frame(&self, number: u64, out: &mut BytesMut) {
        self.encode_frame_in(Version::One, number, out);
    }
}

impl<'a> Request<'a> {
    /// Reads the write in a `Once`. It holds no other `Once`, so that reading does not recurse.
    pub fn read_once(write: Slice<'a>) -> Result<Request<'a>, Unreadable> {
        let request: Request<'a> = read(write.0, REQUEST_BYTES_MAX)?;
        match (request.is_repeatable(), Version::of(write.0)) {
            (true, _) => Ok(request),
            (false, Version::One) => Err(Malformed::Garbage.into()),
            (false, Version::Two) => Err(Unreadable::Broken),
        }
    }

    /// As [`Request::read_once`], but tells less of what is wrong.
    pub fn decode_once(write: Slice<'a>) -> Result<Request<'a>, Malformed> {
        Request::read_once(write).map_err(Unreadable::malformed)
    }

    /// The request alone, for `Once`.
    pub fn encode_in(&self, version: Version) -> Bytes {
        alone(self, version)
    }

    /// The request alone, in version 1.
    pub fn encode(&self) -> Bytes {
        self.encode_in(Version::One)
    }
}

impl<'a> Response<'a> {
    /// Reads a response's payload, of either version.
    pub fn read(payload: &'a [u8]) -> Result<Response<'a>, Unreadable> {
        read(payload, RESPONSE_BYTES_MAX)
    }

    /// As [`Response::read`], but tells less of what is wrong.
    pub fn decode(payload: &'a [u8]) -> Result<Response<'a>, Malformed> {
        Response::read(payload).map_err(Unreadable::malformed)
    }

    /// Appends a whole frame.
    pub fn encode_frame_in(&self, version: Version, number: u64, out: &mut BytesMut) {
        frame(self, version, number, out);
    }

    /// Appends a whole frame in version 1.
    pub fn encode_frame(&self, number: u64, out: &mut BytesMut) {
        self.encode_frame_in(Version::One, number, out);
    }

    /// The payload alone.
    pub fn encode_in(&self, version: Version) -> Bytes {
        alone(self, version)
    }

    /// The payload alone, in version 1.
    pub fn encode(&self) -> Bytes {
        self.encode_in(Version::One)
    }
}

pub(super) fn read<'a, T: Deserialize<'a>>(payload: &'a [u8], most: usize) -> Result<T, Unreadable> {
    if payload.len() > most {
        return Err(Malformed::TooLong(payload.len()).into());
    }
    match payload.split_first() {
        Some((1, rest)) => match postcard::take_from_bytes(rest) {
            Ok((value, [])) => Ok(value),
            _ => Err(Malformed::Garbage.into()),
        },
        Some((2, rest)) => reader::read(rest),
        Some((&version, _)) => Err(Malformed::Version(version).into()),
        None => Err(Malformed::Garbage.into()),
    }
}

fn frame<T: Serialize>(value: &T, version: Version, number: u64, out: &mut BytesMut) {
    let start = out.len();
    out.put_u32(0);
    out.put_u64(number);
    payload(value, version, out);
    let length =
        u32::try_from(out.len() - start - HEAD_BYTES + NUMBER_BYTES).expect("payloads are far below 4 GiB");
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

pub(super) fn alone<T: Serialize>(value: &T, version: Version) -> Bytes {
    let mut out = BytesMut::with_capacity(64);
    payload(value, version, &mut out);
    out.freeze()
}

fn payload<T: Serialize>(value: &T, version: Version, out: &mut BytesMut) {
    out.put_u8(version as u8);
    match version {
        Version::One => postcard::serialize_with_flavor::<T, Append<'_>, ()>(value, Append(out))
            .expect("these types always encode"),
        Version::Two => writer::write(value, out),
    }
}

/// Lets postcard append to a buffer, whole blocks at a time.
struct Append<'a>(&'a mut BytesMut);

impl Flavor for Append<'_> {
    type Output = ();

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.put_u8(byte);
        Ok(())
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
