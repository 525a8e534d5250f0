//! Tests of the reader and the writer. The tests of the product compare both with real servers.

use crate::fuzzing::{rdb_seeds, sample_file, samples};
use crate::{Element, Error, Event, read_file};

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
        .flat_map(|seed| events(&seed).expect("a valid file"));
    let shown = all.filter_map(|event| match event {
        Event::Element(Element::Item(item)) => Some(item.escape_ascii().to_string()),
        Event::Element(Element::Scored(_, score)) => Some(score.to_string()),
        Event::Element(Element::Field(_, _, deadline)) => {
            deadline.map(|deadline| format!("until {deadline}"))
        }
        Event::Unsupported(kind) => Some(kind.to_owned()),
        _ => None,
    });
    assert_eq!(
        shown.collect::<Vec<_>>().join(", "),
        "aaaaaaaaaaaaaaaaaaaa, -1, 7, 2, a, b, -1, until 1, keys of modules, arrays, \
         libraries of functions"
    );
}
