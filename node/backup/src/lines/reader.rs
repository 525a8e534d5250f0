//! Reads all entries of an input with JSON lines.
//!
//! The input is streamed, so memory use depends only on the largest entry.

use super::assembler::needs_pieces;
use super::decode::{self, Line};
use super::plain::{CollectionReader, incomplete};
use super::{Entry, Item};
use bytes::Bytes;
use flotilla_client::internal::protocol::collections::Piece;
use flotilla_files::text;
use flotilla_kv::limits::STRING_BYTES_MAX;
use std::fmt;
use std::io::{self, BufRead, BufReader, Cursor, Read};

/// The maximum length of a line. It leaves room for a value of 8 MiB in which every byte is escaped.
const LINE_BYTES_MAX: usize = 64 << 20;
/// The number of bytes from which the kind of input is detected.
const START_BYTES: u64 = 64;
/// The start of the JSON output of other commands, such as `kv scan`, without white space.
const DOCUMENT_START: &[u8] = br#"{"apiVersion""#;
/// The byte order mark in UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The size of the buffer for reading.
const BUFFER_BYTES: usize = 16 << 10;

/// The first bytes of the formats that are not accepted, with the reason.
const FOREIGN_FORMATS: [(&[u8], &str); 5] = [
    (b"\xff\xfe\0\0", "the text is UTF-32: save it as UTF-8"),
    (b"\0\0\xfe\xff", "the text is UTF-32: save it as UTF-8"),
    (
        b"\x1f\x8b",
        "the data is compressed with gzip: pipe it through `gzip -dc`",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "the data is compressed with zstd: pipe it through `zstd -dc`",
    ),
    (b"PK\x03\x04", "the data is a zip archive: unpack it first"),
];

/// The number of an entry's line, which counts from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(u64);

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}", self.0)
    }
}

/// The reason why [`read`] stopped early.
#[derive(Debug)]
pub enum ReadError<E> {
    /// The input could not be read.
    Io(io::Error),
    /// The input has the described problem at this place.
    Malformed(Place, String),
    /// The caller's function returned this error.
    Caller(E),
}

impl<E> From<io::Error> for ReadError<E> {
    fn from(error: io::Error) -> ReadError<E> {
        ReadError::Io(error)
    }
}

/// Passes each entry of `input` to `take`, in order. An entry that names no database gets `database`. A
/// collection with an element of more than `value_bytes_max` bytes is unsupported.
///
/// # Errors
///
/// Stops at the first malformed entry, at a collection that lacks a piece, at a failed read, and at the first error of
/// `take`.
pub fn read<E>(
    input: impl Read,
    database: u16,
    value_bytes_max: u64,
    mut take: impl FnMut(Place, Item) -> Result<(), E>,
) -> Result<(), ReadError<E>> {
    // The opaque piece that must come next, without its members.
    let mut expected: Option<Entry> = None;
    let mut collections = CollectionReader::new(value_bytes_max);
    let mut last_place = Place(1);
    // An export writes a long string in Base64.
    let longest_string = value_bytes_max.min(STRING_BYTES_MAX) as usize / 3 * 4 + (1 << 20);
    read_lines(
        open(input)?,
        database,
        LINE_BYTES_MAX.max(longest_string),
        |place, line| {
            last_place = place;
            let items = match (line, &expected, &collections.open) {
                (Line::Collection(_), Some(open), _) => Err(incomplete(&open.key)),
                (Line::Entry(_), _, Some((open, _))) => Err(incomplete(&open.name)),
                (Line::Collection(line), ..) => collections.take(line),
                (Line::Entry(entry), None, _)
                    if entry.collection.is_none() && needs_pieces(&entry.value, value_bytes_max) =>
                {
                    collections.divide(entry)
                }
                (Line::Entry(entry), ..) => {
                    check_piece(&mut expected, &entry).map(|()| vec![Item::Entry(entry)])
                }
            };
            let items = items.map_err(|problem| ReadError::Malformed(place, problem))?;
            items
                .into_iter()
                .try_for_each(|item| take(place, item))
                .map_err(ReadError::Caller)
        },
    )?;
    let unfinished = expected
        .map(|entry| entry.key)
        .or(collections.open.map(|(key, _)| key.name));
    match unfinished {
        Some(key) => Err(ReadError::Malformed(last_place, incomplete(&key))),
        None => Ok(()),
    }
}

/// Checks that `entry` continues a collection exactly if that is `expected`, and notes which piece must
/// follow it.
fn check_piece(expected: &mut Option<Entry>, entry: &Entry) -> Result<(), String> {
    let piece = entry.collection.as_ref();
    let found = piece
        .filter(|piece| !piece.from.is_empty())
        .map(|piece| starting_at(entry, &piece.from));
    if found != *expected {
        return Err(incomplete(&expected.as_ref().unwrap_or(entry).key));
    }
    *expected = piece.and_then(|piece| Some(starting_at(entry, piece.next.as_ref()?)));
    Ok(())
}

/// Returns a copy of `entry` with an empty piece that starts at `from`.
fn starting_at(entry: &Entry, from: &Bytes) -> Entry {
    let collection = Some(Piece {
        from: from.clone(),
        ..Piece::default()
    });
    Entry {
        key: entry.key.clone(),
        value: entry.value.clone(),
        collection,
        ..*entry
    }
}

/// Returns a reader of the text of `input` in UTF-8. Fails if the input has another format than JSON lines.
fn open<E>(input: impl Read) -> Result<impl BufRead, ReadError<E>> {
    let (start, input) = peek(input)?;
    if let Some((_, reason)) = FOREIGN_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)) {
        return Err(ReadError::Malformed(Place(1), (*reason).to_owned()));
    }
    let (start, input) = peek(text::decode(input))?;
    let visible = start.iter().filter(|byte| byte.is_ascii_graphic());
    if visible.take(DOCUMENT_START.len()).eq(DOCUMENT_START) {
        let problem =
            "this is a listing, which lacks deadlines and collections: write the keys with `flotilla export`";
        return Err(ReadError::Malformed(Place(1), problem.to_owned()));
    }
    Ok(BufReader::with_capacity(BUFFER_BYTES, input))
}

/// Returns the first bytes of `input`, and a reader that yields them again before the rest.
fn peek<R: Read>(mut input: R) -> io::Result<(Vec<u8>, impl Read + use<R>)> {
    let mut start = Vec::new();
    input.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(input)))
}

fn read_lines<E>(
    mut input: impl BufRead,
    database: u16,
    line_bytes_max: usize,
    mut take: impl FnMut(Place, Line) -> Result<(), ReadError<E>>,
) -> Result<(), ReadError<E>> {
    let mut line = Vec::new();
    let mut number = 0;
    while next_line(&mut input, &mut line, line_bytes_max)? {
        number += 1;
        let malformed = |problem| ReadError::Malformed(Place(number), problem);
        if line.len() > line_bytes_max {
            return Err(malformed(format!(
                "the line is longer than {} MiB",
                line_bytes_max >> 20
            )));
        }
        // Concatenated files have byte order marks in the middle.
        let content = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&line);
        if !content.trim_ascii().is_empty() {
            let entry = decode::line(content, database).map_err(malformed)?;
            take(Place(number), entry)?;
        }
    }
    Ok(())
}

/// Replaces `line` with the next line, which ends with LF, CRLF, CR or the input. Returns `false` if there is none.
/// Stops early once the line is longer than `line_bytes_max`.
fn next_line(input: &mut impl BufRead, line: &mut Vec<u8>, line_bytes_max: usize) -> io::Result<bool> {
    line.clear();
    loop {
        let buffer = input.fill_buf()?;
        if buffer.is_empty() || line.len() > line_bytes_max {
            return Ok(!line.is_empty());
        }
        let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
        let length = end.unwrap_or(buffer.len());
        let terminator = end.map(|end| buffer[end]);
        line.extend_from_slice(&buffer[..length]);
        input.consume(length + usize::from(end.is_some()));
        if terminator == Some(b'\r') && input.fill_buf()?.starts_with(b"\n") {
            input.consume(1);
        }
        if terminator.is_some() {
            return Ok(true);
        }
    }
}
