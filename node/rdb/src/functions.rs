//! Libraries of functions, in files and in the payloads of FUNCTION DUMP.
//!
//! Redis stores each library as a record with its source. This crate presents all libraries of a file as one key: the
//! hash [`KEY`] in the database [`DATABASE`], which maps their names to their sources. Flotilla stores them in the same
//! form, so the code that copies keys copies the libraries too.

use crate::error::Error;
use crate::input::{EXPANDED_BYTES_MAX, Input};
use crate::model::{Element, Key, Kind};
use crate::numbers;
use crate::reader::open_payload;
use crate::writer::Writer;
use bytes::Bytes;

/// The database of the libraries. No client can select it.
pub const DATABASE: u16 = u16::MAX;
/// The name of the hash that holds the libraries.
pub const KEY: &[u8] = b"functions";

/// The first version of the format that has libraries.
const VERSION: u16 = 10;
/// The maximum number of libraries in a payload. It bounds the memory for a payload of tiny records.
const LIBRARIES_MAX: usize = 1 << 16;

/// Returns the key that holds the libraries.
pub fn key() -> Key {
    Key {
        database: DATABASE,
        name: Bytes::from_static(KEY),
        deadline: None,
        kind: Kind::Hash,
    }
}

/// Returns `true` if the key `name` of `database` is the one that holds the libraries.
pub fn is_key(database: u16, name: &[u8]) -> bool {
    database == DATABASE && name == KEY
}

/// Returns the name in the first line of a library that a server has accepted, such as `#!lua name=queue`.
pub fn name_in(source: &[u8]) -> Bytes {
    let line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
    // The name is the only option, and may be quoted.
    let value = line.rsplit(|byte| *byte == b'=').next().unwrap_or_default();
    let name = value
        .iter()
        .filter(|byte| byte.is_ascii_alphanumeric() || **byte == b'_');
    name.copied().collect()
}

/// Returns the field of [`KEY`] for the library with this `source`.
pub fn field_of(source: Bytes) -> Element {
    Element::Field(name_in(&source), source, None)
}

/// Returns the payload of FUNCTION DUMP for the libraries with these `sources`.
pub fn write_payload<'s>(sources: impl IntoIterator<Item = &'s [u8]>) -> Vec<u8> {
    let mut writer = Writer::of_payload();
    sources.into_iter().for_each(|source| writer.library(source));
    writer.finish_as(VERSION)
}

/// Returns the sources in a payload of FUNCTION DUMP.
///
/// # Errors
///
/// Fails if the payload is damaged or too large, or has an unknown version. Fails with `UnknownRecord` if it holds
/// anything but libraries.
pub fn read_payload(payload: &[u8]) -> Result<Vec<Bytes>, Error> {
    let (mut records, _) = open_payload(payload)?;
    let length = records.len();
    let input = &mut Input::new(&mut records, length);
    input.expansion_left = EXPANDED_BYTES_MAX;
    let mut sources = Vec::new();
    while input.offset() < length as u64 {
        let record = input.byte()?;
        if record != numbers::FUNCTIONS {
            let offset = input.offset();
            return Err(Error::UnknownRecord { offset, record });
        }
        sources.push(read_source(input)?);
        if sources.len() > LIBRARIES_MAX {
            return Err(input.damaged("there are too many libraries of functions"));
        }
    }
    Ok(sources)
}

/// Reads the rest of a library's record.
pub(crate) fn read_source(input: &mut Input<'_>) -> Result<Bytes, Error> {
    let source = input.string()?;
    if input.has_skipped {
        return Err(input.damaged("a library of functions is too long"));
    }
    Ok(source)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, read_file};

    const SOURCES: [&[u8]; 2] = [b"#!lua name=a_1\nx = 1", b"#!LUA  'NAME=b' \r\nx = 2"];

    #[test]
    fn a_payload_and_a_file_keep_their_libraries() {
        assert_eq!(read_payload(&write_payload(SOURCES)).unwrap(), SOURCES);
        assert!(read_payload(&write_payload([])).unwrap().is_empty());
        assert_eq!(SOURCES.map(name_in), ["a_1", "b"]);

        let fields = SOURCES.map(|source| field_of(Bytes::from_static(source)));
        let mut writer = Writer::of_file();
        writer.begin(&key(), 2, false);
        fields.iter().for_each(|field| writer.add(field.clone()));
        assert!(writer.end());
        let file = writer.finish();
        assert_eq!(file["REDIS0009".len()], numbers::FUNCTIONS);
        let mut events = Vec::new();
        let mut visit = |event| {
            events.push(event);
            true
        };
        read_file(&mut &file[..], &mut visit).unwrap();
        let [first, second] = fields.map(Event::Element);
        assert_eq!(events, [Event::Begin(key()), first, second, Event::End]);
    }
}
