//! Tests commands and transactions whose keys are in several ranges: their replies, their errors, and their
//! order in a pipeline.

use super::*;
use crate::limits::EXEC_SEPARATE_MAX;
use flotilla_kv::{Answer, Failure};

fn rig() -> Rig {
    Rig::new(RespOptions::default())
}

fn failed(failure: Failure) -> Outcome {
    Outcome::Answered(Answer::Failed(failure).encode())
}

#[test]
fn atomic_commands_accept_any_keys() {
    rig().expect(&[
        ("MSET a 1 z 2", "+OK"),
        ("MSETNX b 1 z 3", ":0"),
        ("RENAME a y", "+OK"),
        ("RENAMENX y b", ":1"),
        ("COPY b x", ":1"),
        ("BITOP OR c b z", ":1"),
        ("MGET a b c x y z", "*6 $-1 $1 1 $1 3 $1 1 $-1 $1 2"),
    ]);
}

#[test]
fn a_transaction_over_several_ranges_is_one_request() {
    let mut rig = rig();
    rig.send("MULTI\nSET a 1\nINCR z\nMGET z a z\nEXISTS a q z\nDEL a z\n");
    rig.service.hold();
    rig.send("EXEC\n");
    assert_eq!(rig.service.held(), [(LEFT, Kind::Write)]);
    assert_eq!(words(&rig.release(0)), "*5 +OK :1 *3 $1 1 $1 1 $1 1 :2 :2");
}

#[test]
fn a_step_with_keys_in_several_ranges_makes_the_whole_transaction_span_them() {
    assert_eq!(rig().exec("MSET a 1 z 2"), "*1 +OK");
}

#[test]
fn watched_keys_may_be_in_any_range() {
    let mut rig = rig();
    rig.send("SET z 0\nWATCH a z\n");
    assert_eq!(rig.exec("SET b 1"), "*1 +OK");
    for key in ["a", "z"] {
        rig.send("WATCH a z\n");
        rig.service.write(key, "1");
        assert_eq!(rig.exec("SET b 2"), "*-1");
    }
    rig.expect(&[("GET b", "$1 1")]);
}

#[test]
fn keys_without_a_common_tag_stay_atomic_when_a_split_separates_them() {
    let mut rig = rig();
    rig.service.hold();
    rig.send_apart("SET a 0\nMSET a 1 c 1\nMSET a 2 c 2\nMGET a c\n");
    rig.release(0);
    assert_eq!(rig.service.held().len(), 1, "keys of one range are joined");
    rig.service.split(b"b");
    assert_eq!(words(&rig.finish()), "+OK +OK *2 $1 2 $1 2");
}

#[test]
fn commands_on_all_keys_run_at_the_start_or_the_end_of_a_transaction() {
    let mut rig = rig();
    rig.send("MSET a 1 z 1\n");
    let commands = "DBSIZE\nDEL a z\nSET b 1\nSET y 1\nKEYS *\nGET b";
    assert_eq!(rig.exec(commands), "*6 :2 :2 +OK +OK *2 $1 b $1 y $1 1");
    rig.send("DEL b y\n");
    assert_eq!(rig.exec("GET a\nSCAN 0\nSET a 1"), "*3 $-1 *2 $1 0 *0 +OK");
    assert_eq!(rig.exec("DBSIZE"), "*1 :1");
}

#[test]
fn a_flush_may_begin_a_transaction() {
    let mut rig = rig();
    rig.send("MSET a 1 n 7 z 1\n");
    let commands = "FLUSHDB\nGET a\nINCR n\nRPUSH list x y\nSET b 1 EX 100";
    assert_eq!(rig.exec(commands), "*5 +OK $-1 :1 :2 +OK");
    rig.expect(&[("DBSIZE\nGET n\nLPOP list\nPERSIST b", ":3 $1 1 $1 x :1")]);
    assert_eq!(rig.exec("FLUSHALL\nSELECT 1\nSET c 1"), "*3 +OK +OK +OK");
    assert_eq!(rig.exec("SELECT 0\nFLUSHDB"), "*2 +OK +OK");
    rig.expect(&[("DBSIZE\nSELECT 1\nDBSIZE", ":0 +OK :1")]);
    rig.service.hold();
    rig.send("MULTI\nFLUSHDB\nSET a 1\nEXEC\n");
    assert_eq!(words(&rig.release(0)), "*2 +OK +OK", "it is one request");
}

#[test]
fn dbsize_and_keys_are_steps_of_a_transaction_in_one_range() {
    let mut rig = Rig::over(Arc::new(MemoryService::new(&[])), RespOptions::default());
    rig.send("SET a 1\nSELECT 1\nSET other 1\nSELECT 0\nMULTI\nDBSIZE\nKEYS *\nSET b 1\nDBSIZE\nKEYS b*\n");
    rig.service.hold();
    rig.send("EXEC\n");
    assert_eq!(words(&rig.release(0)), "*5 :1 *1 $1 a +OK :2 *1 $1 b");
    rig.send("MULTI\nDBSIZE\nEXISTS a\nEXEC\n");
    assert_eq!(
        words(&rig.release(0)),
        "*2 :2 :1",
        "reads alone are one request too"
    );
    rig.send("WATCH a\nMULTI\nDBSIZE\nEXEC\n");
    rig.release(0);
    rig.service.write("a", "2");
    assert!(words(&rig.finish()).ends_with("*-1"));
}

#[test]
fn a_transaction_whose_range_rejects_those_steps_takes_effect_once() {
    let mut rig = Rig::over(Arc::new(MemoryService::new(&[])), RespOptions::default());
    let members: Vec<String> = (0..3000).map(|number| number.to_string()).collect();
    rig.send(&format!("SADD s {}\n", members.join(" ")));
    // The set needs a program.
    assert_eq!(
        rig.exec("DBSIZE\nINCR n\nSINTERCARD 1 s\nDBSIZE"),
        "*4 :1 :1 :3000 :2"
    );
    (0..3).for_each(|number| rig.service.write(&format!("v{number}"), &"v".repeat(5 << 20)));
    assert_eq!(rig.exec("INCR n\nKEYS v*"), "*2 :2 *3 $2 v0 $2 v1 $2 v2");
}

#[test]
fn a_transaction_that_cannot_keep_its_order_changes_nothing() {
    let mut rig = rig();
    rig.send("SET k 1\n");
    let many = "DBSIZE\n".repeat(EXEC_SEPARATE_MAX) + "DBSIZE";
    let misplaced = "FLUSHDB or FLUSHALL must be the first";
    for (before, commands, error) in [
        ("", "SET a 1\nFLUSHDB", misplaced),
        ("", "FLUSHDB\nDBSIZE", misplaced),
        ("", "FLUSHDB\nSELECT 1\nFLUSHDB", misplaced),
        ("", "FLUSHDB\nSELECT 1\nGET k", misplaced),
        ("WATCH k\n", "FLUSHALL", misplaced),
        ("", "SET a 1\nDBSIZE\nSET b 1", "DBSIZE involves all ranges"),
        ("", &many, "a transaction may have at most 256"),
    ] {
        rig.send(before);
        let reply = rig.exec(commands);
        assert!(reply.starts_with(&format!("-EXECABORT {error}")), "{reply}");
        rig.expect(&[("KEYS *", "*1 $1 k")]);
    }
}

#[test]
fn a_transaction_invites_a_retry_only_if_nothing_happened() {
    let overloaded = Outcome::Refused(Refusal::Overloaded);
    for (commands, served, error) in [
        ("DBSIZE\nSET a 1", 0, "-TRYAGAIN "),
        ("SET a 1\nFLUSHALL", 0, "-TRYAGAIN "),
        ("FLUSHALL\nSET a 1", 6, "-UNKNOWN the transaction failed after"),
        (
            "SET a 1\nDBSIZE",
            1,
            "*2 +OK -ERR the transaction took effect, but its DBSIZE",
        ),
    ] {
        let mut rig = rig();
        // A flush is a separate command only in a cluster with an old node.
        let has_old_node = &rig.service.has_old_node;
        has_old_node.store(commands.contains("FLUSH"), std::sync::atomic::Ordering::Relaxed);
        rig.service.hold();
        rig.send(&format!("MULTI\n{commands}\nEXEC\n"));
        (0..served).for_each(|_| assert_eq!(rig.release(0), ""));
        rig.service.refuse(0, overloaded.clone());
        let reply = words(&(rig.turn() + &rig.finish()));
        assert!(reply.starts_with(error), "{commands}: {reply}");
    }
}

#[test]
fn locks_and_limits_are_named() {
    for (command, failure, start, limit) in [
        ("GET a", Failure::Locked, "-TRYAGAIN ", "transaction"),
        ("MSET a 1 z 1", Failure::TooManyRanges, "-ERR ", "256"),
        (
            "MULTI\nGET a\nGET z\nEXEC",
            Failure::TooManyKeys,
            "-EXECABORT ",
            "131072",
        ),
    ] {
        let mut rig = rig();
        rig.service.hold();
        rig.send(&format!("{command}\n"));
        rig.service.refuse(0, failed(failure));
        let reply = rig.turn();
        assert!(reply.starts_with(start) && reply.contains(limit), "{reply}");
    }
}
