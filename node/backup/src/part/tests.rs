//! Tests that parts return what was written, and nothing else.

use super::*;
use crate::format::block::{BLOCK_BYTES, compress};
use crate::format::record::{KEY_BYTES_MAX, VALUE_BYTES_MAX, encode_header};
use crate::format::{BackupId, Record, State};
use crate::testing::{Fixture, first_part, string};
use crate::{Encryption, ErrorKind, Identity};
use std::process::Command;

/// Returns `count` records with values of 100 KiB that do not compress.
fn incompressible(count: usize) -> Vec<Record> {
    let mut state = 1u64;
    let mut word = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state ^ (state >> 32)).to_le_bytes()
    };
    let mut value = || (0..12_800).map(|_| word()).collect::<Vec<_>>().into_flattened();
    (0..count)
        .map(|number| string(0, format!("{number:04}"), value()))
        .collect()
}

#[tokio::test]
async fn records_in_stored_order_come_back_sorted_by_database() {
    let mut fixture = Fixture::new();
    fixture.part_bytes = 3 * BLOCK_BYTES as u64;
    let mut records = incompressible(20);
    records.push(Record {
        state: State::Deleted,
        ..string(3, "", "")
    });
    records.push(string(0, vec![0xff; KEY_BYTES_MAX], vec![7; VALUE_BYTES_MAX]));
    let manifest = fixture.add_with(1, None, &records).await;
    assert_eq!(
        (manifest.contents.parts.len(), manifest.contents.counts.deletions),
        (5, 1)
    );
    records.swap(20, 21);
    assert!(fixture.read(&manifest, None).await == (records, Ok(())));
}

#[tokio::test]
async fn the_writer_rejects_unordered_repeated_and_oversized_keys() {
    let fixture = Fixture::new();
    for second in [
        string(0, "b", ""),
        string(0, "a", ""),
        string(0, vec![b'c'; KEY_BYTES_MAX + 1], ""),
    ] {
        let mut writer = PartWriter::new(&fixture.repository, &fixture.encryption, &BackupId::full(1), "1");
        writer.push(&string(0, "b", "")).await.unwrap();
        assert!(writer.push(&second).await.is_err());
    }
}

/// The part is larger than a chunk, so its first records are returned long before its hash is known.
async fn damage_in_a_large_part_yields_no_wrong_record(fixture: &Fixture, identity: Option<&Identity>) {
    let records = incompressible(50);
    let manifest = fixture.add_with(1, None, &records).await;
    assert!(fixture.read(&manifest, identity).await == (records.clone(), Ok(())));
    let path = first_part(&manifest);
    for bit in [4 * 8 + 2, 8_000_000, 40_000_000] {
        fixture.flip(&path, bit);
        let (read, outcome) = fixture.read(&manifest, identity).await;
        let error = outcome.unwrap_err();
        assert!(
            error.kind() == ErrorKind::Damaged && error.to_string().contains(&path),
            "{error}"
        );
        assert!(records.starts_with(&read), "bit {bit}");
        fixture.flip(&path, bit);
    }
}

#[tokio::test]
async fn damage_yields_no_wrong_record() {
    let mut fixture = Fixture::new();
    damage_in_a_large_part_yields_no_wrong_record(&fixture, None).await;
    let identity = fixture.encrypt("key").await;
    damage_in_a_large_part_yields_no_wrong_record(&fixture, Some(&identity)).await;
}

#[tokio::test]
async fn a_large_part_of_another_backup_yields_no_record() {
    let fixture = Fixture::new();
    let records = incompressible(50);
    let own = fixture.add_with(1, None, &records).await;
    let other = fixture.add_with(2, None, &records).await;
    std::fs::rename(fixture.file(&first_part(&other)), fixture.file(&first_part(&own))).unwrap();
    let (read, outcome) = fixture.read(&own, None).await;
    assert_eq!((read.len(), outcome.unwrap_err().kind()), (0, ErrorKind::Damaged));
}

#[tokio::test]
async fn a_record_of_an_unknown_kind_is_never_skipped() {
    let fixture = Fixture::new();
    let record = string(0, "a", "b");
    let manifest = fixture.add_with(1, None, std::slice::from_ref(&record)).await;
    let mut part = fixture
        .repository
        .read_index(&manifest, None)
        .await
        .unwrap()
        .parts
        .remove(0);
    let mut block = Vec::new();
    encode_header(&manifest.id.path("newer"), &mut block);
    record.encode(&mut block);
    block.extend([16, 0, 1, b'h']);
    let write = fixture.repository.write_file(
        &manifest.id,
        "newer".to_owned(),
        compress(&block).into(),
        &fixture.encryption,
    );
    part.file = write.await.unwrap();
    let mut reader = PartReader::open(&fixture.repository, &manifest.id, &part, None);
    assert_eq!(reader.next().await, Ok(Some(record)));
    for _ in 0..2 {
        assert_eq!(reader.next().await.unwrap_err().kind(), ErrorKind::NewerFormat);
    }
}

#[tokio::test]
async fn wrong_keys_are_errors_of_configuration() {
    let mut fixture = Fixture::new();
    let other = fixture.encrypt("other").await;
    fixture.encrypt("own").await;
    let manifest = fixture.add(1, None).await;
    let errors = [
        fixture.read(&manifest, None).await.1.unwrap_err(),
        fixture.read(&manifest, Some(&other)).await.1.unwrap_err(),
        Encryption::new(&["age1typo".to_owned()]).await.unwrap_err(),
        Encryption::new(&["AGE-SECRET-KEY-1HIDDEN".to_owned()])
            .await
            .unwrap_err(),
        Identity::new(&fixture.file("absent")).await.unwrap_err(),
        Identity::new(&fixture.file(&first_part(&manifest)))
            .await
            .unwrap_err(),
        Identity::new(&fixture.file(&manifest.id.path("manifest.json")))
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert!(
            error.kind() == ErrorKind::Configuration && !error.to_string().contains("HIDDEN"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn the_age_and_zstd_programs_read_a_part() {
    let mut fixture = Fixture::new();
    fixture.encrypt("key").await;
    let records = incompressible(7);
    let path = first_part(&fixture.add_with(1, None, &records).await);
    let mut pipeline = Command::new("sh");
    pipeline.args([
        "-c",
        "age --decrypt --identity ../key \"$0\" | zstd --decompress",
        &path,
    ]);
    let output = pipeline.current_dir(fixture.file("")).output().unwrap();
    let mut expected = Vec::new();
    encode_header(&path, &mut expected);
    records.iter().for_each(|record| record.encode(&mut expected));
    assert!(
        output.status.success() && output.stdout == expected,
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
