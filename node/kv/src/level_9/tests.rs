//! Pins the bytes of both encodings of each flag.

use crate::query::fetch::Reservation;
use crate::txn::protocol::{Attempt, Lock, Message};
use crate::{Command, Query, Slice};

fn at(used: u16) -> impl Fn(u16) -> bool {
    move |level| level <= used
}

fn followed_by(payload: &[u8], byte: u8) -> Vec<u8> {
    [payload, &[byte]].concat()
}

#[test]
fn a_limit_marks_a_pipeline_only_at_level_9() {
    let exec = |bytes_max, is_pipeline| Command::Exec {
        watched: Vec::new(),
        steps: Vec::new(),
        bytes_max,
        is_pipeline,
    };
    let old: &[u8] = &[1, 18, 0, 0, 0x80, 0x80, 0x80, 2];
    assert_eq!(exec(4 << 20, true).encode_for(at(9)), old);
    assert_eq!(Command::decode(old), Ok(exec(4 << 20, true)));
    let transaction = exec(4 << 20, false).encode_for(at(9));
    assert_eq!(Command::decode(&transaction).unwrap().pipelined(), None);
    for flag in [false, true] {
        let new = followed_by(old, flag.into());
        assert_eq!(exec(4 << 20, flag).encode_for(at(10)), new);
        assert_eq!(Command::decode(&new).unwrap().pipelined().is_some(), flag);
    }
    assert!(Command::decode(&followed_by(old, 2)).is_err());
}

fn lock(age_us: u64, is_install: bool) -> Message<'static> {
    let key = Slice(b"");
    Message::Lock(Lock {
        attempt: Attempt {
            node: 1,
            incarnation: 2,
            number: 3,
        },
        home: key,
        keys: Vec::new(),
        values_max: 4,
        as_home: None,
        grows: false,
        waits: true,
        age_us,
        extent: (key, key),
        is_install,
    })
}

#[test]
fn an_age_marks_an_install_only_at_level_9() {
    let start: &[u8] = &[0xa9, 0, 1, 2, 3, 0, 0, 4, 0, 0, 1];
    let old = [start, &[0xff; 9], &[1, 0, 0]].concat();
    assert_eq!(lock(7, true).encode_for(at(9)), old);
    assert_eq!(Message::decode(&old), Some(lock(0, true)));
    let plain = [start, &[7, 0, 0]].concat();
    assert_eq!(lock(7, false).encode_for(at(9)), plain);
    assert_eq!(Message::decode(&plain), Some(lock(7, false)));
    for (new, message) in [
        (followed_by(&old, 0), lock(u64::MAX, false)),
        (followed_by(&plain, 1), lock(7, true)),
    ] {
        assert_eq!(message.encode_for(at(10)), new);
        assert_eq!(Message::decode(&new), Some(message));
    }
}

fn heads(holder: u64, is_reader: bool) -> Query<'static> {
    Query::Heads {
        keys: Vec::new(),
        reservation: Some(Reservation {
            holder,
            waits: false,
            is_reader,
        }),
    }
}

#[test]
fn an_id_marks_a_reader_only_at_level_9() {
    let holder = Reservation::of_reader(0).holder;
    assert_eq!(Reservation::new_holder(u64::MAX), holder - 1);
    let old: &[u8] = &[1, 15, 0, 1, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 2, 0];
    assert_eq!(heads(holder, true).encode_for(at(9)), old);
    assert_eq!(Query::decode(old), Ok(heads(holder, true)));
    let program = heads(holder - 1, false).encode_for(at(9));
    assert_eq!(Query::decode(&program), Ok(heads(holder - 1, false)));
    for flag in [false, true] {
        let new = followed_by(old, flag.into());
        assert_eq!(heads(holder, flag).encode_for(at(10)), new);
        assert_eq!(Query::decode(&new), Ok(heads(holder, flag)));
    }
}

#[test]
fn a_request_that_has_no_flag_is_rejected_with_one() {
    let forget: &[u8] = &[0xa9, 4, 1, 2, 3, 0];
    assert!(Message::decode(forget).is_some());
    assert!(Message::decode(&followed_by(forget, 0)).is_none());
    assert!(Query::decode(&followed_by(&Query::Count.encode(), 0)).is_err());
}
