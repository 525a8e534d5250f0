//! The text form of a [`Cursor`]. Programs store it, so every later release must read it.
//!
//! The text is `fc`, the number of the format, `_`, and then a body and its CRC-32 (big-endian) in URL-safe
//! Base64 without padding. The body is a sequence of postcard values: the optional checksum of the cluster's ID,
//! and then one `Entry` for each position and for each unlisted span.

use super::{Cursor, CursorError};
use crate::protocol::Slice;
use crate::protocol::spans::{KeySpan, Position};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const MAGIC: &str = "fc";
const FORMAT: u32 = 1;

/// One span of a cursor.
#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    /// The start, or `None` if it is the end of the previous entry.
    #[serde(borrow)]
    start: Option<Slice<'a>>,
    end: Option<Slice<'a>>,
    /// The version, or `None` if the span is not listed yet.
    version: Option<u64>,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = encode_body(self);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        write!(f, "{MAGIC}{FORMAT}_{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// Parses the text that `Display` writes. Whitespace around it is ignored.
impl FromStr for Cursor {
    type Err = CursorError;

    fn from_str(text: &str) -> Result<Cursor, CursorError> {
        let parts = (text.trim().strip_prefix(MAGIC)).and_then(|rest| rest.split_once('_'));
        let (format, encoded) = parts.ok_or(CursorError::NotACursor)?;
        match format.parse() {
            Ok(FORMAT) => {}
            Ok(newer) if newer > FORMAT => return Err(CursorError::NewerFormat(newer)),
            _ => return Err(CursorError::NotACursor),
        }
        let bytes = URL_SAFE_NO_PAD.decode(encoded).or(Err(CursorError::Damaged))?;
        match bytes.split_last_chunk() {
            Some((body, &sum)) if crc32fast::hash(body) == u32::from_be_bytes(sum) => decode_body(body),
            _ => Err(CursorError::Damaged),
        }
    }
}

pub(crate) fn encode_body(cursor: &Cursor) -> Vec<u8> {
    const INFALLIBLE: &str = "a vector accepts any number of bytes";
    let mut body = postcard::to_stdvec(&cursor.cluster).expect(INFALLIBLE);
    let listed = cursor.positions.iter().map(|one| (&one.span, Some(one.version)));
    let mut previous_end = None;
    for (span, version) in listed.chain(cursor.unlisted.iter().map(|span| (span, None))) {
        let entry = Entry {
            start: Some(Slice(&span.start)).filter(|start| Some(*start) != previous_end),
            end: span.end.as_deref().map(Slice),
            version,
        };
        previous_end = entry.end;
        body = postcard::to_extend(&entry, body).expect(INFALLIBLE);
    }
    body
}

pub(crate) fn decode_body(body: &[u8]) -> Result<Cursor, CursorError> {
    let (cluster, mut rest) = postcard::take_from_bytes(body).or(Err(CursorError::Damaged))?;
    let (mut positions, mut unlisted, mut previous_end) = (Vec::new(), Vec::new(), None);
    while !rest.is_empty() {
        let entry: Entry<'_>;
        (entry, rest) = postcard::take_from_bytes(rest).or(Err(CursorError::Damaged))?;
        let start = entry.start.or(previous_end).ok_or(CursorError::Damaged)?;
        previous_end = entry.end;
        let span = KeySpan {
            start: Bytes::copy_from_slice(start.0),
            end: entry.end.map(|end| Bytes::copy_from_slice(end.0)),
        };
        match entry.version {
            Some(version) => positions.push(Position { span, version }),
            None => unlisted.push(span),
        }
    }
    let cursor = Cursor::from_parts(positions, unlisted)?;
    Ok(Cursor { cluster, ..cursor })
}
