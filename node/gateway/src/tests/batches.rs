//! Tests that the joined commands of a pipeline survive faults, and that its writes take effect once.

use super::*;
use flotilla_kv::answer::failed;
use flotilla_kv::counts::DECODED;
use flotilla_kv::{Command, Failure};
use std::sync::atomic::Ordering;

/// Returns a session that has sent `input`, whose requests are held back.
fn sent(input: &str) -> Rig {
    let mut rig = Rig::new(RespOptions::default());
    rig.service.hold();
    assert_eq!(rig.send(input), "");
    rig
}

#[test]
fn the_gateway_decodes_a_command_at_most_once() {
    let long = format!("SET a {}", "v".repeat(1000));
    for command in [
        "SET a 1",
        &long,
        "HSET a f v",
        "SETRANGE a 5 v",
        "MSET a 1 b 2",
        "DEL a",
    ] {
        for count in [1, 16] {
            let mut rig = sent("");
            let before = DECODED.get();
            rig.send(&format!("{command}\n").repeat(count));
            assert!(DECODED.get() - before <= count, "{command}");
        }
    }
}

#[test]
fn joined_writes_wait_for_a_lock_once_and_together() {
    let locked = || Outcome::Answered(failed(Failure::Locked));
    for is_released in [true, false] {
        let mut rig = sent("INCR a\nRPUSH b 1\n");
        rig.service.refuse(0, locked());
        assert_eq!(rig.turn(), "");
        if is_released {
            assert_eq!(rig.release(0), ":1\r\n:1\r\n");
        } else {
            rig.service.refuse(0, locked());
            assert_eq!(rig.turn().matches("held a lock").count(), 2);
        }
    }
}

#[test]
fn reads_that_a_batch_leaves_unanswered_are_sent_again_in_order() {
    let mut rig = sent("GET a\nGET k\nGET b\nGET c\n");
    let long = "v".repeat(1 << 20);
    for (key, value) in [("a", "1"), ("k", "2"), ("b", &long), ("c", "3")] {
        rig.service.write(key, value);
    }
    rig.service.split(b"f");
    assert_eq!(rig.release(0), "$1\r\n1\r\n");
    assert_eq!(rig.service.held().len(), 1);
    assert!(rig.finish() == format!("$1\r\n2\r\n${}\r\n{long}\r\n$1\r\n3\r\n", long.len()));
}

#[test]
fn writes_whose_answer_is_lost_take_effect_once_even_across_a_split() {
    let cases = [
        ("INCR k\nINCR a\n", ":1\r\n:1\r\n"),
        ("INCR a\nGET a\nINCR k\n", ":1\r\n$1\r\n1\r\n:1\r\n"),
        ("MSETNX a 1 k 1\n", ":1\r\n"),
    ];
    for (input, replies) in cases {
        for (has_run, splits) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut rig = sent(input);
            if has_run {
                rig.service.lose_answer(0);
            } else {
                rig.service.refuse(0, Outcome::Unknown);
            }
            if splits {
                rig.service.split(b"f");
            }
            assert_eq!(rig.finish(), replies, "{input}");
            rig.send("GET a\nGET k\n");
            assert_eq!(rig.finish(), "$1\r\n1\r\n".repeat(2), "{input}");
        }
    }
}

#[test]
fn a_transaction_has_no_mark_if_it_only_reads_or_is_too_large_with_one() {
    let is_marked = |rig: &Rig| flotilla_kv::program::is_marked(&rig.service.peek(0).0.payload);
    let mut rig = sent("");
    rig.send("MULTI\nGET a\nGET z\nEXEC\n");
    // Such a transaction takes locks only if it is too large for a program.
    rig.service.refuse(0, Outcome::Refused(Refusal::TooLarge));
    rig.turn();
    rig.service.lose_answer(0);
    assert!(!is_marked(&rig));
    assert_eq!(rig.finish(), "*2\r\n$-1\r\n$-1\r\n");
    rig.send("MULTI\nINCR a\nGET z\nEXEC\n");
    assert!(is_marked(&rig));
    rig.service.refuse(0, Outcome::Refused(Refusal::TooLarge));
    assert!(!is_marked(&rig));
    rig.service.lose_answer(0);
    assert!(rig.turn().starts_with("-UNKNOWN "));
}

#[test]
fn long_reads_of_strings_are_not_stored_for_a_retry() {
    let mut rig = sent("INCR a\nGET k\nINCR b\nGET b\n");
    rig.service.write("k", &"v".repeat(100_000));
    rig.service.lose_answer(0);
    let replies = rig.finish();
    assert!(replies.starts_with(":1\r\n-REFUSED CLUSTERDOWN ") && replies.ends_with("\r\n:1\r\n$1\r\n1\r\n"));
    rig.send("MULTI\nINCR a\nGET k\nEXEC\nGET a\n");
    rig.service.lose_answer(0);
    let replies = rig.finish();
    assert!(replies.starts_with("-UNKNOWN ") && replies.ends_with("\r\n$1\r\n2\r\n"));
}

#[test]
fn a_nearly_full_disk_gets_no_reads_to_store() {
    let mut rig = sent("");
    let rewrites = |rig: &Rig| flotilla_kv::growth::rewrites(&rig.service.peek(0).0.payload);
    rig.send("MULTI\nHLEN a\nDEL b\nEXEC\n");
    assert_eq!(rewrites(&rig), 1);
    rig.service.refuse(0, Outcome::Refused(Refusal::NoSpace));
    assert_eq!(rewrites(&rig), 0);
    assert_eq!(rig.finish(), "*2\r\n:0\r\n:0\r\n");
}

#[test]
fn a_pipeline_and_a_transaction_differ_by_their_flag_and_survive_a_lost_answer() {
    for (input, is_pipelined) in [
        ("INCR a\nINCR b\n", true),
        ("MULTI\nINCR a\nINCR b\nEXEC\n", false),
    ] {
        let mut rig = sent("");
        rig.send(input);
        let payload = rig.service.peek(0).0.payload;
        let Ok(Command::Windowed { command, .. }) = Command::decode(&payload) else {
            panic!("{input:?} has no slot");
        };
        let exec = Command::decode(command.0).unwrap();
        assert!(matches!(exec, Command::Exec { is_pipeline, .. } if is_pipeline == is_pipelined));
        rig.service.lose_answer(0);
        assert!(rig.finish().ends_with(":1\r\n:1\r\n"));
    }
}

#[test]
fn writes_of_strings_to_the_only_replica_have_no_mark() {
    for (is_alone, commands, is_marked) in [
        (false, "INCR a\n", true),
        (true, "INCR a\n", false),
        (true, "INCR a\nINCR b\n", false),
        (true, "LPUSH a x\n", true),
    ] {
        let mut rig = sent("");
        rig.service.is_alone.store(is_alone, Ordering::Relaxed);
        rig.send(commands);
        let payload = rig.service.peek(0).0.payload;
        let has_mark = matches!(Command::decode(&payload), Ok(Command::Windowed { .. }));
        assert_eq!(has_mark, is_marked, "{commands:?}");
        assert_eq!(rig.finish(), ":1\r\n".repeat(commands.lines().count()));
    }
}
