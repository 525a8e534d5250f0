//! Tests of the reader and the writer. The tests of the product compare both with real servers.

use crate::fuzzing::{rdb_seeds, sample_file, samples};
use crate::{Element, Error, Event, Kind, PayloadFile, Writer, read_file};
use crc_fast::{CrcAlgorithm, checksum};

fn events(mut file: &[u8]) -> Result<Vec<Event>, Error> {
    let mut events = Vec::new();
    read_file(&mut file, &mut |event| {
        events.push(event);
        true
    })?;
    Ok(events)
}

#[test]
fn a_written_file_has_the_same_keys_when_it_is_read() {
    for length in [1, 100, 101, 20_000] {
        let mut expected = Vec::new();
        for (key, elements) in samples(length) {
            expected.push(Event::Begin(key));
            expected.extend(elements.into_iter().map(Event::Element).chain([Event::End]));
        }
        assert!(
            events(&sample_file(length)).expect("a valid file") == expected,
            "{length}"
        );
    }
}

#[test]
fn every_truncation_and_every_flipped_bit_is_rejected() {
    let file = sample_file(3);
    for length in 0..file.len() {
        assert!(
            matches!(events(&file[..length]), Err(Error::Damaged { offset, .. }) if offset == length as u64)
        );
    }
    for bit in 0..8 * file.len() {
        let mut flipped = file.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(events(&flipped).is_err(), "bit {bit}");
    }
    assert!(events(&[&file[..], b"*1\r\n"].concat()).is_err());
    assert!(matches!(events(b"REDIS0015\xff"), Err(Error::Version(15))));
}

#[test]
fn compact_encodings_are_expanded_and_other_types_are_reported() {
    let all = rdb_seeds()
        .into_iter()
        .skip(1)
        .filter(|seed| seed.starts_with(b"REDIS"))
        .flat_map(|seed| events(&seed).expect("a valid file"));
    let shown = all.filter_map(|event| match event {
        Event::Element(Element::Item(item) | Element::Indexed(_, item)) => {
            Some(item.escape_ascii().to_string())
        }
        Event::Element(Element::Scored(_, score)) => Some(score.to_string()),
        Event::Element(Element::Field(_, _, deadline)) => {
            deadline.map(|deadline| format!("until {deadline}"))
        }
        Event::Unsupported(kind) => Some(kind.to_owned()),
        _ => None,
    });
    assert_eq!(
        shown.collect::<Vec<_>>().join(", "),
        "aaaaaaaaaaaaaaaaaaaa, -1, 7, 2, a, b, -1, until 1, keys of modules, a"
    );
}

/// Returns a file of version 11 with these `records` and the right checksum.
fn file_of(records: &[u8]) -> Vec<u8> {
    let mut file = [&b"REDIS0011"[..], records, b"\xff"].concat();
    file.extend(checksum(CrcAlgorithm::Crc64Redis, &file).to_le_bytes());
    file
}

#[test]
fn only_the_mark_of_a_transfer_may_follow_a_file() {
    for (byte, length, is_valid) in [
        (b'e', 40, true),
        (b'e', 39, false),
        (b'e', 41, false),
        (b'x', 40, false),
    ] {
        let file = [sample_file(1), vec![byte; length]].concat();
        assert_eq!(events(&file).is_ok(), is_valid, "{byte} {length}");
    }
}

#[test]
fn an_old_file_has_zipmaps_and_no_checksum() {
    // The first value is followed by two unused bytes, and the second has a length of five bytes.
    let zipmap = b"\x02\x01a\x01\x02b??\x01c\xfe\x01\0\0\0\x00d\xff";
    let file = [
        &b"REDIS0002\xfe\x00\xfd\x02\0\0\0\x09\x01k\x12"[..],
        zipmap,
        b"\xff",
    ]
    .concat();
    let events = events(&file).expect("a valid file");
    assert!(matches!(&events[0], Event::Begin(key) if key.kind == Kind::Hash && key.deadline == Some(2000)));
    let field = |name: &'static str, value: &'static str| {
        Event::Element(Element::Field(name.into(), value.into(), None))
    };
    assert_eq!(events[1..], [field("a", "b"), field("c", "d"), Event::End]);
}

#[test]
fn an_unknown_record_is_damage_only_if_the_checksum_is_wrong() {
    let mut file = file_of(&[0x6b; 100_000]);
    for file in [file.clone(), [file.clone(), vec![b'0'; 40]].concat()] {
        assert!(matches!(
            events(&file),
            Err(Error::UnknownRecord {
                offset: 10,
                record: 0x6b
            })
        ));
    }
    file[50_000] ^= 1;
    assert!(matches!(events(&file), Err(Error::Damaged { offset: 10, .. })));
}

#[test]
fn the_base_of_an_append_only_log_is_rejected() {
    assert!(events(&file_of(b"\xfa\x08aof-base\xc0\x00")).is_ok());
    for property in [&b"\xfa\x08aof-base\xc0\x01"[..], b"\xfa\x0caof-preamble\xc0\x01"] {
        assert!(matches!(events(&file_of(property)), Err(Error::LogBase)));
    }
}

#[test]
fn joined_payloads_are_a_file_with_the_same_keys() {
    let mut bytes = Vec::new();
    let mut file = PayloadFile::new(&mut bytes);
    for (key, elements) in samples(3) {
        let mut writer = Writer::of_payload();
        let length = if key.kind == Kind::String { 1 } else { 3 };
        writer.begin(&key, length, key.kind == Kind::Hash);
        elements.into_iter().for_each(|element| writer.add(element));
        assert!(writer.end());
        file.add(key.database, &key.name, key.deadline, &writer.finish())
            .expect("a valid payload");
    }
    file.finish().expect("a vector accepts all bytes");
    assert_eq!(events(&bytes).unwrap(), events(&sample_file(3)).unwrap());
}

#[test]
fn the_compressed_names_of_a_groups_consumers_cannot_fill_the_memory() {
    // Each name has one literal byte and 30,000 matches of 264 bytes, and is followed by a time and a count.
    let compressed = [&b"\x00a"[..], &b"\xe0\xff\x00".repeat(30_000)].concat();
    let length = |bytes: usize| [&[0x80][..], &(bytes as u32).to_be_bytes()].concat();
    let consumer = [
        vec![0xc3],
        length(compressed.len()),
        length(1 + 264 * 30_000),
        compressed,
        vec![0; 9],
    ]
    .concat();
    let stream = [&b"\x0f\x01k\0\0\0\0\x01\x01g\0\0\0\x0a"[..], &consumer.repeat(10)].concat();
    let events = events(&file_of(&stream)).expect("a valid file");
    let [.., Event::Element(group), Event::Unsupported(_)] = &events[..] else {
        panic!("the stream is accepted");
    };
    assert!(group.sizes().0 <= 64 << 20);
}
