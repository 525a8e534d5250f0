//! Fuzz targets for the decoders of a backup's files, and valid seed inputs for them.
//!
//! Each target returns `true` if its input could be decoded. A fuzzer cannot guess a checksum, so the content
//! behind each checksum is also fuzzed without it.

use super::block::{BlockDecoder, compress};
use super::record::{decode_header, encode_header};
use super::{
    Contents, Counts, DecodeError, Index, Key, LeftOut, Manifest, Part, Record, Scope, State, StoredFile,
    legacy,
};
use bytes::Bytes;
use flotilla_client::internal::protocol::collections::Member;
use flotilla_client::internal::protocol::spans::{KeySpan, Position};

const FULL_ID: &str = "20261226T140200.000Z-full-5f3a9c01";
const INCREMENTAL_ID: &str = "20261226T140300.000Z-incr-0b7e44d2";
const PART_NAME: &str = "1-000000.part.zst";

/// Decodes `data` as a part, and checks that the result does not depend on how the bytes arrive.
pub fn part(data: &[u8]) -> bool {
    let whole = decompress(data, data.len().max(1)).ok();
    let in_chunks = decompress(data, 7).ok();
    // zstd checks the window's size only if it gets a frame in several chunks.
    assert!(in_chunks.is_none() || in_chunks == whole);
    whole.is_some_and(|content| records(&content))
}

fn decompress(data: &[u8], chunk_bytes: usize) -> Result<Vec<u8>, DecodeError> {
    let mut decoder = BlockDecoder::new();
    let mut content = Vec::new();
    for mut chunk in data.chunks(chunk_bytes).map(Bytes::copy_from_slice) {
        while let Some(block) = decoder.decode(&mut chunk)? {
            content.extend_from_slice(&block);
            if content.len() > 32 << 20 {
                return Err(DecodeError::damaged("the fuzz target collects no more"));
            }
        }
    }
    decoder.finish().map(|()| content)
}

/// Decodes `data` as the decompressed content of a part, and checks that each record has only one encoding.
pub fn records(data: &[u8]) -> bool {
    let mut block = Bytes::copy_from_slice(data);
    if decode_header(&mut block).is_err() {
        return false;
    }
    let expected = block.clone();
    let mut encoded = Vec::new();
    while !block.is_empty() {
        match Record::decode(&mut block) {
            Ok(record) => record.encode(&mut encoded),
            Err(_) => return false,
        }
    }
    assert_eq!(encoded, expected);
    true
}

/// Decodes `data` as a manifest, with or without its envelope, and checks that it survives a round trip.
pub fn manifest(data: &[u8]) -> bool {
    let sealed = || Manifest::decode(&Manifest::seal(&String::from_utf8_lossy(data)));
    let decoded = Manifest::decode(data).or_else(|_| sealed());
    decoded
        .inspect(|manifest| assert_eq!(Manifest::decode(&manifest.encode()).as_ref(), Ok(manifest)))
        .is_ok()
}

/// Decodes `data` as an index, and checks that it survives a round trip.
pub fn index(data: &[u8]) -> bool {
    Index::decode(data)
        .inspect(|index| assert_eq!(Index::decode(&index.encode()).as_ref(), Ok(index)))
        .is_ok()
}

/// Returns valid inputs for [`part`].
pub fn part_seeds() -> Vec<Vec<u8>> {
    let mut second = Vec::new();
    example_records()[0].encode(&mut second);
    let first = compress(&records_seeds()[0]);
    vec![first.clone(), [first, compress(&second.repeat(50))].concat()]
}

/// Returns valid inputs for [`records`].
pub fn records_seeds() -> Vec<Vec<u8>> {
    let mut block = Vec::new();
    encode_header(&format!("{INCREMENTAL_ID}/{PART_NAME}"), &mut block);
    example_records()
        .iter()
        .for_each(|record| record.encode(&mut block));
    let mut with_collections = block.clone();
    let collection = |deadline, is_new| State::Collection {
        head: "head".into(),
        deadline,
        is_new,
    };
    let member = |value| {
        State::Member(Member {
            part: "part".into(),
            value,
        })
    };
    for state in [
        collection(None, true),
        collection(Some(9), false),
        member(Some("value".into())),
        member(None),
    ] {
        Record::of_stored_key(&"key".into(), state).encode(&mut with_collections);
    }
    vec![block, with_collections]
}

/// Returns valid inputs for [`manifest`].
pub fn manifest_seeds() -> Vec<Vec<u8>> {
    let manifest = example_manifest();
    let body = serde_json::to_vec(&super::json::versioned(&manifest, super::FORMAT))
        .expect("all keys of the JSON are strings");
    vec![manifest.encode().to_vec(), body, body_with_fences()]
}

/// Returns the JSON of a manifest whose fences reach both decoders of a purpose: that of its name and that of its field.
fn body_with_fences() -> Vec<u8> {
    let name =
        format!(r#"backup {FULL_ID} into prefix "a" of database 1, chosen for 2026-12-26T15:00:00.000Z"#);
    let mut manifest = example_manifest();
    for purpose in [None, Some(legacy::purpose_in_name(&name))] {
        manifest.contents.left_out.push(LeftOut {
            span: KeySpan::ALL,
            fence: name.clone(),
            purpose,
        });
    }
    serde_json::to_vec(&super::json::versioned(&manifest, super::FORMAT))
        .expect("all keys of the JSON are strings")
}

/// Returns valid inputs for [`index`].
pub fn index_seeds() -> Vec<Vec<u8>> {
    [example_index(), Index::default()]
        .iter()
        .map(|index| index.encode().to_vec())
        .collect()
}

/// Returns the records of the specification's example.
pub(super) fn example_records() -> [Record; 3] {
    let string = |value: &'static [u8], deadline| State::String {
        value: value.into(),
        deadline,
    };
    let record = |database, key: &'static [u8], state| Record {
        database,
        key: key.into(),
        state,
    };
    [
        record(300, b"a", string(b"one", None)),
        record(300, b"b", State::Deleted),
        record(300, b"\xff\x00", string(b"", Some(1_798_293_840_000))),
    ]
}

/// Returns the index of the specification's example.
pub(super) fn example_index() -> Index {
    let [first, _, last] = example_records().map(|Record { database, key, .. }| Key {
        database,
        key,
        part: Bytes::new(),
    });
    let part = Part {
        file: StoredFile::of(PART_NAME.to_owned(), &part_seeds()[0]),
        first,
        last,
        counts: Counts {
            records: 3,
            deletions: 1,
            bytes: 7,
            ..Counts::default()
        },
        key_bytes_max: 2,
        value_bytes_max: 3,
    };
    Index {
        version_max: 17,
        versions: Vec::new(),
        parts: vec![part],
        users: None,
    }
}

/// Returns the manifest of the specification's example.
pub(super) fn example_manifest() -> Manifest {
    let index = example_index();
    let position = |start: &'static str, end: Option<&'static str>, version| Position {
        span: KeySpan {
            start: start.into(),
            end: end.map(Bytes::from),
        },
        version,
    };
    Manifest {
        id: INCREMENTAL_ID.parse().expect("the ID is valid"),
        cluster: "8c1f0a6e5d3b4f27a9e0c4d2b6f81357".to_owned(),
        parent: FULL_ID.parse().ok(),
        scope: Scope::default(),
        recipients: Vec::new(),
        contents: Contents {
            counts: index.counts(),
            indexes: vec![StoredFile::of("1.index.json".to_owned(), &index.encode())],
            parts: vec![index.parts[0].file.clone()],
            ..Contents::default()
        },
        witness: Default::default(),
        cursor: vec![position("", Some("m"), 12), position("m", None, 17)],
    }
}
