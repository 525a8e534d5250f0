//! Compares the errors and the rights of the commands that Redis 8 and Valkey 9 have added.
//! `collections.rs` sends them with random arguments.

use super::{Generator, Pair, REFERENCE, Redis, TestedGateway, VALKEY, Words, seed, words};

/// Returns the commands of `script`, which are separated by slashes and by lines. `''` is the empty argument.
fn commands(script: &str) -> impl Iterator<Item = Words> {
    let lines = script.lines().flat_map(|line| line.split(" / ")).map(str::trim);
    let parse = |line: &str| {
        line.split(' ')
            .map(|word| word.replace("''", "").into_bytes())
            .collect()
    };
    lines.filter(|line| !line.is_empty()).map(parse)
}

/// Sends `script` to `program` and to Flotilla in both protocols, and compares the replies.
fn compare(program: &str, script: &str) {
    let redis = Redis::of(program);
    let ours = TestedGateway::start();
    for protocol in ["2", "3"] {
        let mut pair = Pair::connect(&redis, &ours);
        pair.both(&[words(&["FLUSHALL"]), words(&["HELLO", protocol])]);
        commands(script).for_each(|command| pair.both(&[command]));
    }
}

const STRINGS: &str = "
    SET a hello / DIGEST a / DIGEST none / RPUSH l 1 / DIGEST l / SET e '' / DIGEST e
    SET a 1 IFDEQ 9555E8555C62DCFD GET / GET a / SET a 2 IFDEQ 9555e8555c62dcfd / SET a 2 IFDNE short / SET none 2 IFDEQ short
    SET a 1 IFEQ / SET a 1 NX IFEQ 1 / SET a 1 IFEQ 1 IFNE 2 / SET a 1 IFEQ 1 EX 0 / SET l 1 IFNE 1 / GETEX a IFEQ 1
    SET a hello / DELEX a IFDNE 9555e8555c62dcfd / DELEX a IFDEQ short / DELEX a IFSO 1 / DELEX a IFEQ / DELEX l IFEQ 1
    DELEX a IFDEQ 9555e8555c62dcfd / DELEX none IFDNE short / DELEX l
    MSETEX 0 a 1 / MSETEX x a 1 / MSETEX 2 a 1 b / MSETEX 2147483648 a 1 / MSETEX 1 a 1 GET / MSETEX 1 a 1 NX XX / MSETEX 1 a 1 IFEQ 1
    MSETEX 1 a 1 EX 0 / MSETEX 2 a 1 z 1 PX 9223372036854775807 / MSETEX 1 a 1 EX 5 KEEPTTL / EXISTS a z
    SELECT 3 / MSETEX 2 a z z a EX 900 / MGET a z / TTL z / SELECT 0 / MGET a z / COMMAND GETKEYS MSETEX 2 a 1 z 2 EX 5
    INCREX n BYINT 1 BYFLOAT 1 / INCREX n BYINT x / INCREX n BYFLOAT x / INCREX n BYFLOAT inf / INCREX n LBOUND 1.5 / INCREX n UBOUND x
    INCREX n BYFLOAT 1 LBOUND x / INCREX n BYFLOAT 1 LBOUND inf UBOUND 1 / INCREX n ENX / INCREX n ENX PERSIST / INCREX n PERSIST ENX
    INCREX n EX 1 EX 1 / INCREX n EX 0 / INCREX n SATURATE SATURATE / INCREX n EX / INCREX n BYINT 5 UBOUND 1 / EXISTS n
    SET n 9223372036854775807 / INCREX n / INCREX n SATURATE / INCREX n UBOUND -5 SATURATE / SET n inf / INCREX n BYFLOAT 1
    SET n 1 / INCREX n BYFLOAT 0.1 LBOUND -inf UBOUND inf / INCREX n BYFLOAT 0.12345678901234567 / GET n
    SET n 1 / INCREX n BYFLOAT 1 EXAT 1 / EXISTS n
    MSET a ohmytext z mynewtext / LCS a z LEN IDX / LCS a z MINMATCHLEN / LCS a z MINMATCHLEN x / LCS a z NOSUCH / LCS a none IDX
    ACL SETUSER writer reset on nopass +@all %W~a* %R~z* / ACL DRYRUN writer SET a 1 IFEQ 2 / ACL DRYRUN writer DELEX a IFEQ 2
    ACL DRYRUN writer MSETEX 2 a z a z EX 5 / ACL DRYRUN writer DIGEST z / ACL DRYRUN writer LCS z z
";

#[test]
fn string_commands_answer_as_in_redis() {
    compare(REFERENCE, STRINGS);
}

#[test]
fn the_commands_of_valkey_answer_as_there() {
    compare(
        VALKEY,
        "SET a 1 / DELIFEQ a 2 / DELIFEQ a 1 / DELIFEQ a 1 / RPUSH l 1 / DELIFEQ l 1 / DELIFEQ a / SET a '' / DELIFEQ a ''
        SET a 1 IFEQ 1 / SET a 1 / SET a 2 IFEQ 1 GET / SET a 3 IFEQ 2 NX / SET a 3 IFEQ 2 IFEQ 2 / MSETEX 2 a 1 z 2 NX",
    );
}

#[test]
fn every_key_of_a_newer_command_needs_its_right() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    let login = "ACL SETUSER writer on nopass +@all %W~a* %R~z* / AUTH writer any";
    commands(login).for_each(|command| pair.both(&[command]));
    let denied = "MSETEX 2 a 1 z 1 / SET a 1 IFEQ 1 GET / DELEX z / INCREX a / DIGEST a / LCS z a";
    for command in commands(denied) {
        assert!(
            pair.ask(&command)
                .iter()
                .all(|reply| reply.starts_with(b"-NOPERM")),
            "{command:?}"
        );
    }
}

#[test]
fn common_subsequences_are_those_of_redis() {
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    let mut generator = Generator::new(seed());
    // The longest values need a program, even if both keys are in one range.
    for length_max in [3, 70, 200].repeat(20).into_iter().chain([6000; 2]) {
        let symbols = 2 + generator.below(6);
        for key in ["{t}1", "{t}2"] {
            let length = length_max - generator.below(length_max.min(200));
            let value: String = (0..length)
                .map(|_| char::from(b'a' + generator.below(symbols) as u8))
                .collect();
            pair.both(&[words(&["SET", key, &value])]);
        }
        pair.both(&Vec::from_iter(commands(
            "LCS {t}1 {t}2 / LCS {t}2 {t}1 IDX WITHMATCHLEN MINMATCHLEN 2",
        )));
    }
    commands("SETRANGE {t}1 20000 a / SETRANGE {t}2 20000 a").for_each(|command| pair.both(&[command]));
    let replies = pair.ask(&words(&["LCS", "{t}1", "{t}2"]));
    assert!(
        replies
            .iter()
            .all(|reply| reply.starts_with(b"-ERR Insufficient memory"))
    );
}
