//! Reads the numbers and the strings of an input, and computes its checksum.
//!
//! The checksum comes last, so no length can be trusted. Memory is therefore allocated only for bytes that
//! have arrived.

use crate::error::Error;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use std::io::{ErrorKind, Read};

const BUFFER_BYTES: usize = 32 << 10;

/// The length of the longest string that is kept in memory, which is the limit of Redis.
const STRING_BYTES_MAX: u64 = 512 << 20;
/// The size to which a few bytes of untrusted input may expand in memory.
pub(crate) const EXPANDED_BYTES_MAX: u64 = 64 << 20;

/// The start of a string.
enum Header {
    Length(u64),
    /// The string is an integer or is compressed, as this number says.
    Encoding(u8),
}

/// A position in a file or a payload.
pub(crate) struct Input<'r> {
    source: &'r mut dyn Read,
    buffer: Vec<u8>,
    /// The part of `buffer` that has not been read yet.
    unread: std::ops::Range<usize>,
    /// The number of bytes before the buffer, and their checksum.
    passed: (u64, Digest),
    /// Whether a string was too long, and was replaced with an empty one. The caller resets this.
    pub(crate) has_skipped: bool,
    /// The total length to which further compressed strings may expand. Those beyond it count as too long.
    pub(crate) expansion_left: u64,
}

impl<'r> Input<'r> {
    /// Begins to read `source`, which has at most `bytes_max` bytes.
    pub(crate) fn new(source: &'r mut dyn Read, bytes_max: usize) -> Input<'r> {
        Input {
            source,
            buffer: vec![0; bytes_max.min(BUFFER_BYTES)],
            unread: 0..0,
            passed: (0, Digest::new(CrcAlgorithm::Crc64Redis)),
            has_skipped: false,
            expansion_left: u64::MAX,
        }
    }

    /// Returns the error for `problem` at the current position.
    pub(crate) fn damaged(&self, problem: &'static str) -> Error {
        let offset = self.offset();
        Error::Damaged { offset, problem }
    }

    /// Returns the number of bytes that have been read.
    pub(crate) fn offset(&self) -> u64 {
        self.passed.0 + self.unread.start as u64
    }

    /// Reads the rest of the input. Returns its last `kept` bytes, and the checksum of all bytes before them.
    pub(crate) fn tail(&mut self, kept: usize) -> Result<(Vec<u8>, Digest), Error> {
        let mut digest = self.passed.1;
        let mut tail = Vec::new();
        digest.update(&self.buffer[..self.unread.start]);
        while self.has_more()? {
            tail.extend_from_slice(&self.buffer[self.unread.clone()]);
            self.unread.start = self.unread.end;
            let passed = tail.len().saturating_sub(kept);
            digest.update(&tail[..passed]);
            tail.drain(..passed);
        }
        Ok((tail, digest))
    }

    /// Returns the checksum of all bytes that have been read.
    pub(crate) fn checksum(&self) -> u64 {
        let mut digest = self.passed.1;
        digest.update(&self.buffer[..self.unread.start]);
        digest.finalize()
    }

    /// Returns `true` if the input has another byte, which is then in the buffer.
    pub(crate) fn has_more(&mut self) -> Result<bool, Error> {
        while self.unread.is_empty() {
            let length = std::mem::take(&mut self.unread).end;
            self.passed.0 += length as u64;
            self.passed.1.update(&self.buffer[..length]);
            match self.source.read(&mut self.buffer) {
                Ok(0) => return Ok(false),
                Ok(read) => self.unread.end = read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    /// Passes the next `length` bytes to `take`, in one or more parts.
    fn consume(&mut self, mut length: u64, mut take: impl FnMut(&[u8])) -> Result<(), Error> {
        while length > 0 {
            if !self.has_more()? {
                return Err(self.damaged("the data ends too early"));
            }
            let count = length.min(self.unread.len() as u64) as usize;
            take(&self.buffer[self.unread.start..][..count]);
            self.unread.start += count;
            length -= count as u64;
        }
        Ok(())
    }

    pub(crate) fn skip(&mut self, length: u64) -> Result<(), Error> {
        self.consume(length, |_| {})
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        let mut filled = 0;
        self.consume(N as u64, |part| {
            array[filled..][..part.len()].copy_from_slice(part);
            filled += part.len();
        })?;
        Ok(array)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn bytes(&mut self, length: u64) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::with_capacity(length.min(self.buffer.len() as u64) as usize);
        self.consume(length, |part| bytes.extend_from_slice(part))?;
        Ok(bytes)
    }

    /// Reads a time in milliseconds since 1970. A negative time becomes 0.
    pub(crate) fn time(&mut self) -> Result<u64, Error> {
        Ok(i64::from_le_bytes(self.array()?).max(0).cast_unsigned())
    }

    fn header(&mut self) -> Result<Header, Error> {
        let first = self.byte()?;
        Ok(Header::Length(match first {
            0x00..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Ok(Header::Encoding(first)),
        }))
    }

    /// Reads a length or a count.
    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        match self.header()? {
            Header::Length(number) => Ok(number),
            Header::Encoding(_) => Err(self.damaged("a length is malformed")),
        }
    }

    pub(crate) fn skip_numbers(&mut self, count: u64) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// Reads a count, and then calls `read` so many times.
    pub(crate) fn repeat(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        (0..self.number()?).try_for_each(|_| read(self))
    }

    pub(crate) fn string(&mut self) -> Result<Bytes, Error> {
        let (stored, expanded) = match self.header()? {
            Header::Length(length) => (length, None),
            Header::Encoding(0xc0) => return Ok(i8::from_le_bytes(self.array()?).to_string().into()),
            Header::Encoding(0xc1) => return Ok(i16::from_le_bytes(self.array()?).to_string().into()),
            Header::Encoding(0xc2) => return Ok(i32::from_le_bytes(self.array()?).to_string().into()),
            Header::Encoding(0xc3) => (self.number()?, Some(self.number()?)),
            Header::Encoding(_) => return Err(self.damaged("a string has an unknown encoding")),
        };
        self.expansion_left = self.expansion_left.saturating_sub(expanded.unwrap_or(0));
        if stored.max(expanded.unwrap_or(0)) > STRING_BYTES_MAX || self.expansion_left == 0 {
            self.has_skipped = true;
            return self.skip(stored).map(|()| Bytes::new());
        }
        let bytes = self.bytes(stored)?;
        let Some(length) = expanded else {
            return Ok(bytes.into());
        };
        let bytes = decompress(&bytes, length as usize);
        bytes
            .map(Bytes::from)
            .ok_or_else(|| self.damaged("a compressed string is malformed"))
    }

    /// Skips the values that a module has written, each of which begins with its type.
    pub(crate) fn skip_module_values(&mut self) -> Result<(), Error> {
        loop {
            match self.number()? {
                0 => return Ok(()),
                1 | 2 => self.skip_numbers(1)?,
                3 => self.skip(4)?,
                4 => self.skip(8)?,
                5 => drop(self.string()?),
                _ => return Err(self.damaged("the data of a module is malformed")),
            }
        }
    }
}

/// Decompresses LZF. Returns `None` unless the result has exactly `length` bytes.
fn decompress(mut input: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(length.min(4 * input.len()));
    while out.len() <= length
        && let Some(control) = input.split_off_first()
    {
        let mut count = usize::from(control >> 5);
        let low_bits = usize::from(control & 0x1f);
        if count == 0 {
            out.extend_from_slice(input.split_off(..=low_bits)?);
            continue;
        } else if count == 7 {
            count += usize::from(*input.split_off_first()?);
        }
        let distance = (low_bits << 8 | usize::from(*input.split_off_first()?)) + 1;
        let start = out.len().checked_sub(distance)?;
        let end = out.len() + count + 2;
        // A match may overlap its own output, and then repeats it.
        while out.len() < end {
            out.extend_from_within(start..out.len().min(start + end - out.len()));
        }
    }
    (out.len() == length).then_some(out)
}
