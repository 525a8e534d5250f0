//! Encodes and decodes messages as payloads and frames, in both protocol versions. This module performs no
//! I/O.

use super::{Call, HEAD_BYTES, NUMBER_BYTES, Request, Response, Slice, VERSION, reader, writer};
use crate::limits::{REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX};
use bytes::{BufMut, Bytes, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Serialize};
use std::fmt;
use thiserror::Error;

/// A protocol version, which determines how messages are encoded. Both versions have the same messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Version {
    /// Plain Postcard encoding. Structs have no length prefix, so a reader cannot skip unknown fields, and no
    /// message can gain a field in this version.
    One = 1,
    /// Postcard encoding in which fields are grouped into length-prefixed records, so that readers can skip
    /// unknown ones.
    Two = 2,
}

impl Version {
    /// Returns the version to use with the sender of `payload`. This is the payload's own version, or the
    /// nearest one that this side supports.
    pub fn of(payload: &[u8]) -> Version {
        match payload.first() {
            Some(2..) => Version::Two,
            _ => Version::One,
        }
    }
}

/// An error for bytes that are not valid in this protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The payload's length, given in bytes, exceeds the limit for requests or responses.
    TooLong(usize),
    /// The payload has a protocol version that this side does not support.
    Version(u8),
    /// The bytes are invalid in some other way.
    Garbage,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::TooLong(length) => write!(f, "a payload of {length} bytes is over the limit"),
            Malformed::Version(version) => {
                write!(
                    f,
                    "unsupported protocol version {version}: only versions 1 and 2 are supported"
                )
            }
            // The text for `Garbage` must not change, because clients match it to detect that a node of 0.1.0
            // does not support their request.
            Malformed::Garbage => write!(f, "not a message of protocol version {VERSION}"),
        }
    }
}

impl std::error::Error for Malformed {}

/// The reason why a payload could not be decoded. It is more specific than [`Malformed`].
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unreadable {
    /// The payload is too long, has an unknown version, or is not a valid message of version 1.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The payload is not a valid message of version 2.
    #[error("not a message of protocol version 2")]
    Broken,
    /// The payload contains an enum variant that this side does not know.
    #[error("unknown {of} number {number}")]
    Newer {
        /// The name of the enum.
        of: &'static str,
        /// The number of the unknown variant.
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
    /// Decodes a request payload of either version.
    ///
    /// # Errors
    ///
    /// Fails if the payload is too long, has an unsupported version, is malformed, or contains an unknown
    /// variant.
    pub fn read(payload: &'a [u8]) -> Result<Call<'a>, Unreadable> {
        read(payload, REQUEST_BYTES_MAX)
    }

    /// Decodes a request payload like [`Call::read`], but with a less specific error.
    ///
    /// # Errors
    ///
    /// Fails if the payload is too long, has an unsupported version, is malformed, or contains an unknown
    /// variant.
    pub fn decode(payload: &'a [u8]) -> Result<Call<'a>, Malformed> {
        Call::read(payload).map_err(Unreadable::malformed)
    }

    /// Appends the request to `out` as a complete frame in `version`.
    ///
    /// # Panics
    ///
    /// Panics if the frame is 4 GiB or larger.
    pub fn encode_frame_in(&self, version: Version, number: u64, out: &mut BytesMut) {
        frame(self, version, number, out);
    }

    /// Appends the request to `out` as a complete frame in version 1.
    ///
    /// # Panics
    ///
    /// Panics if the frame is 4 GiB or larger.
    pub fn encode_frame(&self, number: u64, out: &mut BytesMut) {
        self.encode_frame_in(Version::One, number, out);
    }
}

impl<'a> Request<'a> {
    /// Decodes the write inside a `Once`. A nested `Once` is rejected, so decoding never recurses.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid request, or if [`Request::is_repeatable`] is false for it.
    pub fn read_once(write: Slice<'a>) -> Result<Request<'a>, Unreadable> {
        let request: Request<'a> = read(write.0, REQUEST_BYTES_MAX)?;
        match (request.is_repeatable(), Version::of(write.0)) {
            (true, _) => Ok(request),
            (false, Version::One) => Err(Malformed::Garbage.into()),
            (false, Version::Two) => Err(Unreadable::Broken),
        }
    }

    /// Decodes the write inside a `Once` like [`Request::read_once`], but with a less specific error.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid request, or if [`Request::is_repeatable`] is false for it.
    pub fn decode_once(write: Slice<'a>) -> Result<Request<'a>, Malformed> {
        Request::read_once(write).map_err(Unreadable::malformed)
    }

    /// Encodes the request in `version`, without a frame or timeout, for use inside `Once`.
    pub fn encode_in(&self, version: Version) -> Bytes {
        alone(self, version)
    }

    /// Encodes the request in version 1, without a frame or timeout.
    pub fn encode(&self) -> Bytes {
        self.encode_in(Version::One)
    }
}

impl<'a> Response<'a> {
    /// Decodes a response payload of either version.
    ///
    /// # Errors
    ///
    /// Fails if the payload is too long, has an unsupported version, is malformed, or contains an unknown
    /// variant.
    pub fn read(payload: &'a [u8]) -> Result<Response<'a>, Unreadable> {
        read(payload, RESPONSE_BYTES_MAX)
    }

    /// Decodes a response payload like [`Response::read`], but with a less specific error.
    ///
    /// # Errors
    ///
    /// Fails if the payload is too long, has an unsupported version, is malformed, or contains an unknown
    /// variant.
    pub fn decode(payload: &'a [u8]) -> Result<Response<'a>, Malformed> {
        Response::read(payload).map_err(Unreadable::malformed)
    }

    /// Appends the response to `out` as a complete frame in `version`.
    ///
    /// # Panics
    ///
    /// Panics if the frame is 4 GiB or larger.
    pub fn encode_frame_in(&self, version: Version, number: u64, out: &mut BytesMut) {
        frame(self, version, number, out);
    }

    /// Appends the response to `out` as a complete frame in version 1.
    ///
    /// # Panics
    ///
    /// Panics if the frame is 4 GiB or larger.
    pub fn encode_frame(&self, number: u64, out: &mut BytesMut) {
        self.encode_frame_in(Version::One, number, out);
    }

    /// Encodes the response as a payload in `version`, without a frame header.
    pub fn encode_in(&self, version: Version) -> Bytes {
        alone(self, version)
    }

    /// Encodes the response as a payload in version 1, without a frame header.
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

pub(super) fn frame<T: Serialize>(value: &T, version: Version, number: u64, out: &mut BytesMut) {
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

/// An adapter that lets Postcard append to a `BytesMut`, copying whole slices at a time.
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
