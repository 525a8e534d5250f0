//! Checks the test vectors of the specification, and the rejection of damaged and newer files.

use super::block::{BlockDecoder, compress};
use super::fuzzing::{example_index, example_manifest, example_records, records_seeds};
use super::*;
use bytes::Bytes;

const SPECIFICATION: &str = include_str!("../../../../docs/reference/backup-format.md");

/// Returns the content of the specification's code block whose fence has this `title`.
fn vector(title: &str) -> &'static str {
    let (_, rest) = SPECIFICATION
        .split_once(&format!(" title=\"{title}\"\n"))
        .expect(title);
    rest.split_once("```").unwrap().0
}

/// Decodes the hexadecimal bytes of a vector. Two spaces separate a line's bytes from its comment.
fn bytes(title: &str) -> Bytes {
    let pairs = vector(title)
        .lines()
        .flat_map(|line| line.split("  ").next().unwrap().split(' '));
    pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect()
}

fn first_block(mut part: Bytes) -> Result<Option<Bytes>, DecodeError> {
    BlockDecoder::new().decode(&mut part)
}

#[test]
fn the_vectors_of_the_specification_hold() {
    let mut block = first_block(bytes("part")).unwrap().unwrap();
    assert_eq!((&block, &block[..]), (&bytes("block"), &records_seeds()[0][..]));
    record::decode_header(&mut block).unwrap();
    for expected in example_records() {
        assert_eq!(Record::decode(&mut block), Ok(expected));
    }
    assert_eq!(example_index().parts[0].file.sha256, sha256(&bytes("part")));
    assert_eq!(vector("index").replace('\n', ""), example_index().encode());
    let manifest = vector("manifest").replace('\n', "") + "\n";
    assert_eq!(manifest, example_manifest().encode());
    assert_eq!(Manifest::decode(manifest.as_bytes()), Ok(example_manifest()));
}

#[test]
fn every_flipped_bit_and_truncation_of_a_manifest_is_damage() {
    let intact = example_manifest().encode();
    for bit in 0..intact.len() * 8 {
        let mut flipped = intact.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        for bytes in [&flipped, &intact[..bit / 8]] {
            assert!(
                matches!(Manifest::decode(bytes), Err(DecodeError::Damaged(_))),
                "bit {bit}"
            );
        }
    }
}

#[test]
fn no_flipped_bit_yields_another_block() {
    for bit in 0..bytes("part").len() * 8 {
        let mut flipped = bytes("part").to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        if let Ok(Some(block)) = first_block(flipped.into()) {
            assert_eq!(block, bytes("block"), "bit {bit}");
        }
    }
}

#[test]
fn a_newer_format_is_not_taken_for_damage() {
    let newer = r#"{"format":4,"id":["of another shape"]}"#;
    let errors = [
        Manifest::decode(&Manifest::seal(newer)).unwrap_err(),
        Index::decode(newer.as_bytes()).unwrap_err(),
        record::decode_header(&mut Bytes::from_static(b"FLOTPART\x02")).unwrap_err(),
    ];
    assert!(
        errors.iter().all(|error| matches!(error, DecodeError::Newer(_))),
        "{errors:?}"
    );
}

#[test]
fn only_a_manifest_that_lacks_keys_has_format_2() {
    for (fence, format) in [
        ("backup 20261226T140200.000Z-full-5f3a9c01 into database 0", 1),
        (
            "backup 20261226T140200.000Z-full-5f3a9c01 into database 0, replacing",
            2,
        ),
        ("import of key", 2),
    ] {
        let mut manifest = example_manifest();
        manifest.contents.left_out.push(LeftOut {
            span: flotilla_client::internal::protocol::spans::KeySpan::ALL,
            fence: fence.to_owned(),
            purpose: None,
        });
        let encoded = manifest.encode();
        let text = String::from_utf8_lossy(&encoded);
        assert!(text.contains(&format!(r#""format":{format},"#)), "{text}");
        assert_eq!(Manifest::decode(&encoded), Ok(manifest));
    }
}

#[test]
fn a_manifest_cannot_name_a_file_outside_its_folder() {
    for name in [
        "../other",
        "/etc/hostname",
        "..",
        "",
        "manifest.json",
        "1.index.json",
        "unexpected.age",
    ] {
        let mut manifest = example_manifest();
        name.clone_into(&mut manifest.contents.parts[0].name);
        assert!(Manifest::decode(&manifest.encode()).is_err(), "{name}");
    }
}

#[test]
fn a_frame_must_be_small_and_have_a_checksum() {
    let unchecked = zstd::bulk::compress(b"block", 1).unwrap();
    let skippable = b"\x50\x2a\x4d\x18\0\0\0\0".to_vec();
    let wide_window = b"\x28\xb5\x2f\xfd\x04\x58".to_vec();
    for frame in [unchecked, skippable, wide_window, compress(&vec![0; 18 << 20])] {
        assert!(first_block(frame.into()).is_err());
    }
}

#[test]
fn overlapping_parts_are_rejected() {
    let mut index = example_index();
    let first = index.parts[0].last.clone();
    index.parts.push(Part {
        first,
        ..index.parts[0].clone()
    });
    assert!(Index::decode(&index.encode()).is_err());
}
