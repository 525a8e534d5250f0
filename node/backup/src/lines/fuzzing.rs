//! The fuzz target for the reader of JSON lines.

use super::{Entry, Item, data, read};
use bytes::Bytes;
use flotilla_client::protocol::collections::{Member, Piece};
use std::convert::Infallible;

/// Reads an input of `flotilla import`, and returns `true` if it is valid.
///
/// # Panics
///
/// Panics if an entry changes when it is written and read again.
pub fn lines(bytes: &[u8]) -> bool {
    // A fuzzer cannot guess the checksum of a collection's data, so the content behind it is fuzzed directly.
    if data::decode_checked(Bytes::copy_from_slice(bytes)).is_ok() {
        return true;
    }
    let Some(entries) = entries_of(bytes) else {
        return false;
    };
    let mut written = Vec::new();
    entries.iter().for_each(|entry| entry.write_line(&mut written));
    assert_eq!(entries_of(&written), Some(entries));
    true
}

fn entries_of(bytes: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    let outcome = read(bytes, 0, u64::MAX, |_, item| {
        // Pieces that were assembled from elements have no opaque form.
        if let Item::Entry(entry) = item
            && entry.collection.as_ref().is_none_or(Piece::is_whole)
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
    let members = vec![Member {
        part: "part".into(),
        value: Some("value".into()),
    }];
    let piece = Piece {
        members,
        ..Piece::default()
    };
    let mut data = data::encode(&[1; 25], &piece);
    data.truncate(data.len() - data::CHECKSUM_BYTES);
    let hash = Entry {
        value: vec![1; 25].into(),
        collection: Some(piece),
        ..text.clone()
    };
    let mut export = Vec::new();
    [text, binary, hash]
        .iter()
        .for_each(|entry| entry.write_line(&mut export));
    let windows = "\u{feff}{\"key\":\"\u{1f980}\",\"value\":\"\"}\r\n\r\n".encode_utf16();
    let plain = [
        r#"{"key":"h","type":"hash","value":[[{"base64":"/w=="},"b"]]}"#,
        r#"{"key":"e","type":"hash","value":{"a":"1","b":{"value":"2","deadline":4102444800000}}}"#,
        r#"{"key":"z","type":"zset","value":{"a":1.5},"piece":1,"more":true}"#,
        r#"{"key":"z","type":"zset","value":{"b":"inf"},"piece":2}"#,
        r#"{"key":"x","type":"stream","value":{"entries":[{"id":"1-1","fields":["a","b"]}]}}"#,
        r#"{"key":"y","type":"stream","value":{"groups":[{"name":"g","lastDeliveredId":"0-0"}]}}"#,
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
