//! Tests of the check of an import, for inputs that could lose or damage keys.

use super::{Import, Input, Settings};
use bytes::Bytes;
use flotilla_backup::target::Limits;
use flotilla_backup::{ErrorKind, Progress, Result};
use flotilla_rdb::fuzzing::sample_file;
use flotilla_rdb::{Consumer, Delivery, Element, Group, Key, Kind, StreamCounters, Writer};
use std::io::Write;

fn check(bytes: &[u8], databases: Option<(u16, u16)>, replaces: bool) -> Result<Import> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    let settings = Settings {
        limits: Limits {
            key_bytes: 100,
            value_bytes: 1 << 20,
            databases: 16,
        },
        databases,
        replaces,
        ..Settings::default()
    };
    let name = "input".to_owned();
    Import::check(vec![Input { file, name }], settings, &Progress::default())
}

#[track_caller]
fn assert_rejected(outcome: Result<Import>, kind: ErrorKind, text: &str) {
    let Err(error) = outcome else {
        panic!("the input is accepted");
    };
    let shown = format!("{error}; {}", error.hint().unwrap_or_default());
    assert!(error.kind() == kind && shown.contains(text), "{error:?}");
}

fn file_of(kind: Kind, length: u64, elements: impl IntoIterator<Item = Element>) -> Vec<u8> {
    let mut writer = Writer::of_file();
    let key = Key {
        name: "k".into(),
        kind,
        ..Key::default()
    };
    writer.begin(&key, length, false);
    elements.into_iter().for_each(|element| writer.add(element));
    assert!(writer.end());
    writer.finish()
}

#[test]
fn other_databases_are_counted_and_an_empty_selection_replaces_nothing() {
    let import = check(&sample_file(1), Some((1, 5)), true).unwrap();
    assert_eq!(import.summary.entries, 2);
    assert_eq!(Vec::from_iter(import.left_behind), [(0, 2), (2, 2), (3, 1)]);
    assert!(check(&sample_file(1), Some((4, 4)), false).is_ok());
    assert_rejected(
        check(&sample_file(1), Some((4, 4)), true),
        ErrorKind::Conflict,
        "0, 1, 2, 3",
    );
    assert_rejected(check(b"", None, true), ErrorKind::Conflict, "no key to import");
}

#[test]
fn libraries_above_their_total_limit_are_rejected() {
    let file_with = |count: u64| {
        let mut writer = Writer::of_file();
        writer.begin(&flotilla_rdb::functions::key(), count, false);
        for number in 0..count {
            let source = format!("#!lua name=l{number}\n{}", " ".repeat(1_000_000));
            writer.add(flotilla_rdb::functions::field_of(source.into()));
        }
        assert!(writer.end());
        writer.finish()
    };
    assert_eq!(check(&file_with(1), None, false).unwrap().summary.entries, 1);
    assert_rejected(
        check(&file_with(9), None, false),
        ErrorKind::Conflict,
        "above 8 MiB in total",
    );
}

#[test]
fn a_line_without_a_database_belongs_to_the_chosen_one() {
    let lines = br#"{"key":"a","value":"1"}
        {"database":7,"key":"b","value":"2"}
        {"database":8,"key":"c","value":"3"}"#;
    let import = check(lines, Some((7, 1)), false).unwrap();
    assert_eq!(import.summary.entries, 2);
    assert_eq!(Vec::from_iter(import.left_behind), [(8, 1)]);
}

#[test]
fn each_part_of_an_append_only_log_is_rejected_with_the_remedy() {
    for (bytes, kind) in [
        (
            &b"REDIS0010\xfa\x08aof-base\xc0\x01\xff\0\0\0\0\0\0\0\0"[..],
            ErrorKind::Conflict,
        ),
        (b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n", ErrorKind::Usage),
        (b"file appendonly.aof.1.base.rdb seq 1 type b\n", ErrorKind::Usage),
    ] {
        assert_rejected(check(bytes, None, false), kind, "redis-cli --rdb");
    }
}

#[test]
fn a_member_that_repeats_in_a_later_piece_is_damage() {
    let names = || {
        (0..5000)
            .chain([0])
            .map(|number| Bytes::from(format!("m{number}")))
    };
    for file in [
        file_of(Kind::Set, 5001, names().map(Element::Item)),
        file_of(
            Kind::SortedSet,
            5001,
            names().map(|name| Element::Scored(name, 1.0)),
        ),
        file_of(
            Kind::Hash,
            5001,
            names().map(|name| Element::Field(name, Bytes::new(), None)),
        ),
    ] {
        assert_rejected(check(&file, None, false), ErrorKind::Damaged, "`m0` occurs twice");
    }
    assert!(
        check(
            &file_of(Kind::List, 5001, names().map(Element::Item)),
            None,
            false
        )
        .is_ok()
    );
}

#[test]
fn a_long_name_of_a_consumer_is_not_copied_for_many_pending_entries() {
    let stream = |name_bytes: usize| {
        let pending = (1..=5000).map(|ms| Delivery {
            id: (ms, 0),
            time: 0,
            count: 1,
        });
        let group = Group {
            name: "g".into(),
            last_delivered: (5000, 0),
            entries_read: None,
            consumers: vec![Consumer {
                name: vec![b'a'; name_bytes].into(),
                seen: 0,
                pending: pending.collect(),
            }],
        };
        file_of(
            Kind::Stream,
            0,
            [
                Element::Counters(StreamCounters::default()),
                Element::Group(group),
            ],
        )
    };
    assert!(check(&stream(100), None, false).is_ok());
    assert_rejected(
        check(&stream(1_000_000), None, false),
        ErrorKind::Conflict,
        "long consumer names",
    );
}
