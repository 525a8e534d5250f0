//! The text form of a [`Cursor`]. Programs store it, so every later release must read it.
//!
//! The text is `fc`, the number of the format, `_`, and then a body and its CRC-32 (big-endian) in URL-safe
//! Base64 without padding. The body is a sequence of postcard values: the optional checksum of the cluster's ID,
//! and then one `Entry` for each position and for each unlisted span.
//!
//! Release 0.1.2 must read the text too, and accepts no further value in the body. So the sightings are stored in a
//! key. The first span that has room is written as two entries with the same version, and the key between them is
//! the span's start, [`SIGHTINGS_MARK`] and the sightings. To 0.1.2, the two entries mean the same as the whole span.

use super::{Cursor, CursorError};
use crate::protocol::Slice;
use crate::protocol::spans::{KeySpan, Position};
use crate::witness::Sightings;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const MAGIC: &str = "fc";
const FORMAT: u32 = 1;
/// The bytes before the sightings in a key. They sort low, so that the key lies within all but the smallest spans.
const SIGHTINGS_MARK: &[u8] = b"\0w";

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

/// Returns the spans of `cursor` in the order of its entries, each with its version.
fn spans(cursor: &Cursor) -> impl Iterator<Item = (&KeySpan, Option<u64>)> {
    let listed = cursor.positions.iter().map(|one| (&one.span, Some(one.version)));
    listed.chain(cursor.unlisted.iter().map(|span| (span, None)))
}

/// Returns the key that holds the sightings of `cursor`, or `None` if it has none or no span has room. The spans of
/// a prefix always have room.
fn key_of_sightings(cursor: &Cursor) -> Option<Vec<u8>> {
    let sightings = Some(cursor.sightings.encode()).filter(|bytes| !bytes.is_empty())?;
    spans(cursor).find_map(|(span, _)| {
        Some([&span.start[..], SIGHTINGS_MARK, &sightings].concat()).filter(|key| span.contains(key))
    })
}

/// Returns the sightings in the end of `span`, if it has any.
fn sightings_in(span: &KeySpan) -> Option<Sightings> {
    let suffix = span.end.as_ref()?.strip_prefix(&span.start[..])?;
    Sightings::decode(suffix.strip_prefix(SIGHTINGS_MARK)?)
}

pub(crate) fn encode_body(cursor: &Cursor) -> Vec<u8> {
    const INFALLIBLE: &str = "a vector accepts any number of bytes";
    let mut body = postcard::to_stdvec(&cursor.cluster).expect(INFALLIBLE);
    let key = key_of_sightings(cursor);
    let mut previous_end = None;
    for (span, version) in spans(cursor) {
        let mut start = Some(Slice(&span.start)).filter(|start| Some(*start) != previous_end);
        let border = key.as_deref().filter(|key| span.contains(key));
        previous_end = span.end.as_deref().map(Slice);
        for end in border
            .map(|key| Some(Slice(key)))
            .into_iter()
            .chain([previous_end])
        {
            let start = start.take();
            body = postcard::to_extend(&Entry { start, end, version }, body).expect(INFALLIBLE);
        }
    }
    body
}

pub(crate) fn decode_body(body: &[u8]) -> Result<Cursor, CursorError> {
    let (cluster, mut rest) = postcard::take_from_bytes(body).or(Err(CursorError::Damaged))?;
    let mut positions = Vec::new();
    let mut unlisted = Vec::new();
    let mut previous_end = None;
    let mut sightings = Sightings::default();
    let mut candidate = None;
    while !rest.is_empty() {
        let entry: Entry<'_>;
        (entry, rest) = postcard::take_from_bytes(rest).or(Err(CursorError::Damaged))?;
        let start = entry.start.or(previous_end).ok_or(CursorError::Damaged)?;
        previous_end = entry.end;
        let span = KeySpan {
            start: Bytes::copy_from_slice(start.0),
            end: entry.end.map(|end| Bytes::copy_from_slice(end.0)),
        };
        // A real key can look like sightings, but never lies between two entries with the same version.
        if let Some((found, version)) = candidate
            && entry.start.is_none()
            && entry.version == version
        {
            sightings = found;
        }
        candidate = sightings_in(&span).map(|found| (found, entry.version));
        match entry.version {
            Some(version) => positions.push(Position { span, version }),
            None => unlisted.push(span),
        }
    }
    let cursor = Cursor {
        cluster,
        sightings,
        ..Cursor::from_parts(positions, unlisted)?
    };
    let can_be_written = cursor.sightings.is_empty() || key_of_sightings(&cursor).is_some();
    can_be_written.then_some(cursor).ok_or(CursorError::Damaged)
}
