//! The fuzz target for the reader, and sample values for tests.

use crate::{
    Consumer, Delivery, Element, Event, Group, Key, Kind, StreamCounters, Writer, read_file, read_payload,
};
use bytes::Bytes;

/// Reads `bytes` as a file and as both kinds of payloads, and returns `true` if one is valid. A file is parsed before
/// its checksum is verified, so a fuzzer reaches all encodings.
///
/// # Panics
///
/// Panics if the reader passes on an element outside a key.
pub fn rdb(bytes: &[u8]) -> bool {
    let mut is_open = false;
    let is_file = read_file(&mut &bytes[..], &mut |event| {
        assert_ne!(is_open, matches!(event, Event::Begin(_)));
        is_open = matches!(event, Event::Begin(_) | Event::Element(_));
        true
    });
    is_file.is_ok()
        || read_payload(bytes, &mut |_| true).is_ok()
        || crate::functions::read_payload(bytes).is_ok()
}

/// Returns valid inputs for [`rdb`]: an export, files with the encodings that only Redis writes, and a payload
/// of libraries.
pub fn rdb_seeds() -> Vec<Vec<u8>> {
    let records: [&[u8]; 7] = [
        b"\xfa\x01a\xc1\x39\x30\xfb\x01\x00\x00\x01k\xc3\x05\x14\x00a\xe0\x0a\x00",
        b"\x0b\x01k\x0c\x02\0\0\0\x02\0\0\0\xff\xff\x07\x00",
        b"\x0c\x01k\x10\x10\0\0\0\x0d\0\0\0\x02\0\x00\x01a\x03\xf3\xff",
        b"\x12\x01k\x02\x01\x01a\x02\x0d\x0d\0\0\0\x02\0\x81b\x02\xdf\xff\x02\xff",
        b"\x18\x01k\x01\0\0\0\0\0\0\0\x01\x01\x01f\x01v\x07\x01m\x09\x02\x05\x05\x01x\x00",
        b"\x1b\x01k\0\0\0\0\0\0\0\0\0\x01\x01g\0\0\0\0\0\0\x40\x64\x40\x64\0\0\0",
        b"\x1c\x01k\x01\x00\x05\x00\x01a\xf5\x0c#!lua name=a",
    ];
    let files = records.map(|records| [b"REDIS0014", records, b"\xff\0\0\0\0\0\0\0\0"].concat());
    let libraries = crate::functions::write_payload([&b"#!lua name=a\n"[..], b"#!lua name=b\nx = 1"]);
    std::iter::once(sample_file(2))
        .chain(files)
        .chain([libraries])
        .collect()
}

/// Returns a file with the keys of [`samples`].
///
/// # Panics
///
/// Panics if the writer rejects a sample.
pub fn sample_file(length: u64) -> Vec<u8> {
    let mut writer = Writer::of_file();
    for (key, elements) in samples(length) {
        writer.begin(
            &key,
            if key.kind == Kind::String { 1 } else { length },
            key.kind == Kind::Hash,
        );
        elements.into_iter().for_each(|element| writer.add(element));
        assert!(writer.end());
    }
    writer.finish()
}

/// Returns a key of each type. Each collection has `length` elements.
pub fn samples(length: u64) -> Vec<(Key, Vec<Element>)> {
    let text = |number: u64| Bytes::from(format!("{number:05}"));
    let sample = |kind: Kind| {
        let element = |at: u64| match kind {
            Kind::String | Kind::List | Kind::Set => Element::Item(text(at)),
            Kind::SortedSet => Element::Scored(text(at), at as f64 / 3.0),
            Kind::Hash => Element::Field(
                text(at),
                Bytes::from_static(b"\xff"),
                (at % 2 == 1).then_some((1 << 42) + (at << 30)),
            ),
            Kind::Stream => Element::Entry((at << 31, 9 - at % 10), vec![text(at % 2), text(at)]),
            Kind::Array => Element::Indexed(at << 40, text(at)),
        };
        let mut elements: Vec<_> = (1..=if kind == Kind::String { 1 } else { length })
            .map(element)
            .collect();
        if kind == Kind::Array {
            elements.insert(0, Element::Cursor(length));
        }
        if kind == Kind::Stream {
            let pending = (1..=length)
                .map(|at| Delivery {
                    id: (at, 0),
                    time: 5,
                    count: at,
                })
                .collect();
            let last = (u64::MAX, 0);
            let consumers = vec![Consumer {
                name: text(1),
                seen: 7,
                pending,
            }];
            elements.push(Element::Counters(StreamCounters {
                last,
                max_deleted: (0, 0),
                added: length,
            }));
            elements.push(Element::Group(Group {
                name: text(2),
                last_delivered: last,
                entries_read: None,
                consumers,
            }));
        }
        let deadline = (kind == Kind::Set).then_some(1 << 50);
        (
            Key {
                database: kind as u16 / 2,
                name: kind.name().into(),
                deadline,
                kind,
            },
            elements,
        )
    };
    Kind::ALL.map(sample).into()
}
