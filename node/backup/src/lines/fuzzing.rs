//! The fuzz target for the reader of JSON lines.

use super::{Entry, Item, data, read};
use bytes::Bytes;
use std::convert::Infallible;

/// A hash in the opaque form, as earlier releases have exported it.
const OPAQUE_LINE: &str = concat!(
    r#"{"database":0,"key":"cart:7","type":"hash","#,
    r#""dataBase64":"ARkBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAAAEcGFydAV2YWx1ZVhtAGw3FH0y"}"#,
    "\n"
);

/// Reads an input of `flotilla import`, and returns `true` if it is valid.
///
/// # Panics
///
/// Panics if a string changes when it is written and read again.
pub fn lines(bytes: &[u8]) -> bool {
    // A fuzzer cannot guess the checksum of a collection's data, so the content behind it is fuzzed directly.
    if data::decode_checked(Bytes::copy_from_slice(bytes)).is_ok() {
        return true;
    }
    let Some(entries) = strings_of(bytes) else {
        return false;
    };
    let mut written = Vec::new();
    entries.iter().for_each(|entry| entry.write_line(&mut written));
    assert_eq!(strings_of(&written), Some(entries));
    true
}

/// Returns the strings in an input, or `None` if it is invalid.
fn strings_of(bytes: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    let outcome = read(bytes, 0, u64::MAX, |_, item| {
        if let Item::Entry(entry) = item
            && entry.collection.is_none()
        {
            entries.push(entry);
        }
        Ok::<(), Infallible>(())
    });
    outcome.ok().map(|()| entries)
}

/// Returns valid inputs for [`lines`]: an export, lines in UTF-16, a line with empty fields, the data of a
/// collection, and collections in plain JSON.
pub fn lines_seeds() -> Vec<Vec<u8>> {
    let text = Entry {
        database: 0,
        key: "cart:7".into(),
        value: "two \"pears\"\n".into(),
        deadline: None,
        collection: None,
    };
    let binary = Entry {
        database: 3,
        key: b"\xff\0"[..].into(),
        value: b"\x80"[..].into(),
        deadline: Some(1_798_761_600_000),
        collection: None,
    };
    let data = [&[1, 25][..], &[1; 25], b"\0\0\x04part\x05value"].concat();
    let mut export = Vec::new();
    text.write_line(&mut export);
    binary.write_line(&mut export);
    export.extend_from_slice(OPAQUE_LINE.as_bytes());
    let windows = "\u{feff}{\"key\":\"\u{1f980}\",\"value\":\"\"}\r\n\r\n".encode_utf16();
    let plain = [
        r#"{"key":"h","type":"hash","value":[[{"base64":"/w=="},"b"]]}"#,
        r#"{"key":"e","type":"hash","value":{"a":"1","b":{"value":"2","deadline":4102444800000}}}"#,
        r#"{"key":"z","type":"zset","value":{"a":1.5},"piece":1,"more":true}"#,
        r#"{"key":"z","type":"zset","value":{"b":"inf"},"piece":2}"#,
        r#"{"key":"x","type":"stream","value":{"entries":[{"id":"1-1","fields":["a","b"]}]}}"#,
        r#"{"key":"y","type":"stream","value":{"groups":[{"name":"g","lastDeliveredId":"0-0"}]}}"#,
        r#"{"key":"r","type":"array","value":{"elements":{"7":"a"},"nextIndex":8}}"#,
    ];
    let table = r#"{"key":"a","keyBase64":null,"value":"","database":null}"#;
    vec![
        export,
        windows.flat_map(u16::to_le_bytes).collect(),
        table.into(),
        data,
        plain.join("\n").into(),
    ]
}
