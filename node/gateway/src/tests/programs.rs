//! Tests the limits of commands on collections, and commands that run as programs.

use super::list::{expect_values, values};
use super::{LEFT, Rig};
use crate::RespOptions;
use flotilla_router::long_work::SHORT_BYTES_MAX;
use flotilla_router::service::Kind;
use multiraft::Outcome;

fn rig() -> Rig {
    Rig::new(RespOptions::default())
}

/// Sends one command whose arguments may be too long for an inline command. Returns the start of its reply.
fn send(rig: &mut Rig, words: &[&str]) -> String {
    let arguments = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let reply = rig.send(&format!("*{}\r\n{}", words.len(), arguments.collect::<String>()));
    reply.lines().next().unwrap().to_owned()
}

#[test]
fn a_transaction_that_only_reads_collections_is_repeated_if_its_response_is_lost() {
    let mut rig = rig();
    rig.send("RPUSH a x\nMULTI\nLLEN a\nLLEN b\n");
    rig.service.hold();
    rig.send("EXEC\n");
    // The transaction becomes a log entry only if it is too large for a program.
    rig.service
        .refuse(0, Outcome::Refused(multiraft::Refusal::TooLarge));
    rig.turn();
    assert_eq!(rig.service.held(), [(LEFT, Kind::Write)]);
    rig.service.refuse(0, Outcome::Unknown);
    assert_eq!(rig.finish(), "*2\r\n:1\r\n:0\r\n");
}

#[test]
fn a_large_collection_is_read_renamed_and_measured_across_ranges() {
    let mut rig = rig();
    let members: Vec<String> = (0..5000).map(|number| format!("m{number}")).collect();
    for key in ["a", "z-longer"] {
        let words: Vec<&str> = ["SADD", key]
            .into_iter()
            .chain(members.iter().map(String::as_str))
            .collect();
        assert_eq!(send(&mut rig, &words), ":5000");
    }
    assert_eq!(send(&mut rig, &["SMEMBERS", "a"]), "*5000");
    let size = values(&mut rig, "MEMORY USAGE z-longer");
    expect_values(
        &mut rig,
        &[
            (
                "RENAME a z-rename\nSINTERCARD 2 z-rename z-longer\nEXISTS a",
                "+OK :5000 :0",
            ),
            ("MEMORY USAGE z-rename", &size),
        ],
    );
}

#[test]
fn a_long_transaction_becomes_a_program_when_its_range_finds_a_large_collection() {
    let mut rig = rig();
    // The budget of a log entry grows with its size, up to `BUDGET_PARTS_MAX`.
    let members: Vec<String> = (0..20_000).map(|number| format!("m{number}")).collect();
    let words = ["SADD", "a"]
        .into_iter()
        .chain(members.iter().map(String::as_str));
    assert_eq!(send(&mut rig, &words.collect::<Vec<_>>()), ":20000");
    rig.send("MULTI\nSUNIONSTORE b a\n");
    let value = "v".repeat(SHORT_BYTES_MAX / 2);
    for key in ["c", "d", "e"] {
        assert_eq!(send(&mut rig, &["SET", key, &value]), "+QUEUED");
    }
    rig.service.hold();
    rig.send("EXEC\n");
    assert_eq!(
        rig.service.held(),
        [(LEFT, Kind::Write)],
        "the range gets the request first"
    );
    assert_eq!(rig.release(0), "");
    assert_eq!(rig.serve(None), "*4 :20000 +OK +OK +OK");
    assert!(rig.service.exists("b") && rig.service.exists("e"));
}

#[test]
fn a_short_command_cannot_cause_unbounded_work() {
    let mut rig = rig();
    let long = "a".repeat(500_000);
    assert_eq!(send(&mut rig, &["SADD", "s", &long]), ":1");
    let pattern = format!("*{}b", &long[..10_000]);
    let many: Vec<&str> = ["SUNION"]
        .into_iter()
        .chain(std::iter::repeat_n("s", 20_000))
        .collect();
    for words in [
        &["SRANDMEMBER", "s", "-1000"][..],
        &["SSCAN", "s", "0", "MATCH", &pattern],
        &many,
    ] {
        let reply = send(&mut rig, words);
        assert!(reply.starts_with("-ERR"), "{}: {reply}", words[0]);
    }
    let chain = format!("local a return {}a", "a or ".repeat(10_001));
    assert!(send(&mut rig, &["EVAL", &chain, "0"]).contains("more than 10000"));
}

#[test]
fn a_subscriber_with_a_pathological_pattern_is_disconnected() {
    let mut rig = rig();
    let long = "a".repeat(4000);
    let mut publisher = Rig::connect(rig.service.clone(), rig.node.clone(), [127, 0, 0, 1].into(), None);
    rig.send(&format!("PSUBSCRIBE *{}b\n", &long[..2000]));
    assert_eq!(send(&mut publisher, &["PUBLISH", &long, "x"]), ":0");
    rig.turn();
    assert!(rig.session.is_aborted());
}
