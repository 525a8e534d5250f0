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
    // A tenant may not create users.
    let ours = TestedGateway::start_as(seed() % 2 == 1 && !script.contains("ACL SETUSER"));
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
    ZADD x 5 m 7 n / SADD y m / ZUNION 3 x y x WEIGHTS 1 2 4 AGGREGATE COUNT WITHSCORES / ZINTERSTORE x 2 x y AGGREGATE COUNT / ZSCORE x m
    MSET a ohmytext z mynewtext / LCS a z LEN IDX / LCS a z MINMATCHLEN / LCS a z MINMATCHLEN x / LCS a z NOSUCH / LCS a none IDX
    ACL SETUSER writer reset on nopass +@all %W~a* %R~z* / ACL DRYRUN writer SET a 1 IFEQ 2 / ACL DRYRUN writer DELEX a IFEQ 2
    ACL DRYRUN writer MSETEX 2 a z a z EX 5 / ACL DRYRUN writer DIGEST z / ACL DRYRUN writer LCS z z
";

#[test]
fn string_commands_and_aggregates_answer_as_in_redis() {
    compare(REFERENCE, STRINGS);
}

#[test]
fn array_commands_answer_as_in_redis_at_their_limits() {
    compare(
        REFERENCE,
        "ARINFO a / ARSEEK a 1 / ARSET a 18446744073709551614 x y / ARSET a 18446744073709551614 x / ARLEN a / OBJECT ENCODING a
        ARSEEK a 18446744073709551614 / ARINSERT a x y / ARINSERT a x / ARNEXT a / ARINSERT a x / ARRING a 4 y / ARLASTITEMS a 9
        ARGETRANGE a 1000000 0 / ARGREP a - + RE '' / ARGREP a - + NOCASE OR / ARGREP a - + EXACT y LIMIT / ARINFO a all
        SET s 1 / ARGET s x / ARMGET s x / ARLASTITEMS s 0 / ARSET s 18446744073709551614 x y / SCAN 0 COUNT 99 TYPE array
        ARSET n 0 0.00012345 123456789012345678 99999999999999999.9 -0 0x10 1e-5 / AROP n 0 0 SUM / AROP n 1 1 MAX
        AROP n 2 2 MIN / AROP n 3 3 SUM / AROP n 4 4 OR / AROP n 5 5 SUM",
    );
}

#[test]
fn the_commands_of_valkey_answer_as_there() {
    compare(
        VALKEY,
        "SET a 1 / DELIFEQ a 2 / DELIFEQ a 1 / DELIFEQ a 1 / RPUSH l 1 / DELIFEQ l 1 / DELIFEQ a / SET a '' / DELIFEQ a ''
        SET a 1 IFEQ 1 / SET a 1 / SET a 2 IFEQ 1 GET / SET a 3 IFEQ 2 NX / SET a 3 IFEQ 2 IFEQ 2 / MSETEX 2 a 1 z 2 NX
        GEOADD g 13.36 38.11 palermo 15.08 37.5 catania 14.2 37.2 gela 12.5 41.9 rome -70 -33 santiago
        GEOSEARCH g BYPOLYGON 4 12 36 16 36 16 39 12 39 ASC WITHDIST / GEOSEARCH g BYPOLYGON 5 12 36 14.2 37.8 16 36 16 39 12 39 DESC
        GEOSEARCHSTORE z g BYPOLYGON 3 12 37 12 43 15 37 COUNT 2 / ZRANGE z 0 -1 WITHSCORES / GEOSEARCH g BYPOLYGON 3 0 0 1 1 1 0
        GEOSEARCH g BYPOLYGON 2 1 1 2 2 3 3 / GEOSEARCH g BYPOLYGON 4 1 1 2 2 3 3 / GEOSEARCH g BYPOLYGON x 1 1 2 2 3 3
        GEOSEARCH g BYPOLYGON 3 1 1 2 2 3 99 / GEOSEARCH g FROMMEMBER rome BYPOLYGON 3 1 1 2 2 3 3",
    );
}

#[test]
fn every_key_of_a_newer_command_needs_its_right() {
    let redis = Redis::start();
    let ours = TestedGateway::start_as(false);
    let mut pair = Pair::connect(&redis, &ours);
    let login = "ACL SETUSER writer on nopass +@all %W~a* %R~z* / AUTH writer any";
    commands(login).for_each(|command| pair.both(&[command]));
    let denied = "MSETEX 2 a 1 z 1 / SET a 1 IFEQ 1 GET / DELEX z / INCREX a / DIGEST a / LCS z a / XNACK z g FAIL IDS 1 1 / XDELEX z IDS 1 1
        XACKDEL z g IDS 1 1 / XCFGSET z IDMP-MAXSIZE 1 / XREADGROUP GROUP g c CLAIM 0 STREAMS a >";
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

/// The last ID lies in the future, so both servers give the same IDs to new entries.
const IDEMPOTENT_APPENDS: &str = "
    XCFGSET s IDMP-MAXSIZE 2 / XADD s NOMKSTREAM IDMP p 1 * f v / XADD s 9999999999999 f v
    XADD s IDMP p 1 * f v / XADD s IDMP p 1 * g w / XADD s IDMP q 1 * f v / XADD s IDMPAUTO p * f v g w / XADD s IDMPAUTO p * g w f v
    XADD s IDMPAUTO p * f w g v / XADD s IDMPAUTO p * fv '' g w / XADD s IDMP p 1 MAXLEN 0 * f v / XLEN s / XTRIM s MAXLEN 0 / XADD s IDMP p 1 * f v
    XCFGSET s IDMP-DURATION 100 / XADD s IDMP p 1 * f v / XCFGSET s IDMP-MAXSIZE 2 / XADD s IDMP p 1 * f v / XADD s IDMP p 2 * f v
    XADD s IDMP p 1 * f v / XADD s IDMP p 3 * f v / XADD s IDMP p 2 * f v / XADD s IDMP p 1 * f v / XADD s IDMP q 1 * f v
    RENAME s z / XADD z IDMP q 1 * f v / COPY z s / XADD s IDMP q 1 * f v / MULTI / XADD s IDMP r 1 * f v / XADD s IDMP r 1 * f v / EXEC
    XADD s IDMP p 1 1-1 f v / XADD s IDMP p 1 1-* f v / XADD s IDMP '' 1 * f v / XADD s IDMP p '' * f v / XADD s IDMPAUTO '' * f v
    XADD s IDMPAUTO p IDMP p 1 * f v / XADD s IDMP p 1 * f / XADD s ACKED DELREF * f v / XCFGSET s / XCFGSET s IDMP-DURATION
    XCFGSET s IDMP-DURATION 0 / XCFGSET s IDMP-MAXSIZE 10001 / XCFGSET s IDMP-MAXSIZE x / XCFGSET s IDMP-MAXSIZE 1 IDMP-MAXSIZE 1 / XCFGSET s A 1
";

const DELETIONS: &str = "
    XDELEX t IDS 2 1 bad / XACKDEL t g IDS 1 1 / XNACK t g FAIL IDS 1 1 / XGROUP CREATE t g 0 MKSTREAM / XGROUP CREATE t h 0
    EVAL for\ti=1,60\tdo\tredis.call('xadd','t',i,'f','v')end 0
    XDELEX t IDS 2 1 / XDELEX t IDS 0 1 / XDELEX t ACKED ACKED IDS 1 1 / XDELEX t ACKED KEEPREF IDS / XDELEX t IDS 1 1 2 / XDELEX t IDS 2 1 bad
    XACKDEL t none IDS 1 bad / XACKDEL t g IDS 1 bad / XNACK t g NOW IDS 1 1 / XNACK t g FAIL IDS 2 1 / XNACK t g FAIL IDS 0 1
    XNACK t g FAIL IDS 1 1 2 / XNACK t g FAIL FORCE FORCE FORCE / XNACK t g FAIL IDS 1 1 RETRYCOUNT -1 / XTRIM t ACKED DELREF MAXLEN 1
    XREAD CLAIM 1 STREAMS t 0 / XREADGROUP GROUP g c CLAIM x STREAMS t > / XREADGROUP GROUP g c CLAIM -1 STREAMS t >
    XTRIM t MAXLEN 0 ACKED / XREADGROUP GROUP g c COUNT 20 STREAMS t > / XREADGROUP GROUP h d COUNT 10 NOACK STREAMS t >
    XACK t g 1 2 4 6 7 15 / XTRIM t MAXLEN 57 ACKED / XRANGE t - 7 / XADD t ACKED MAXLEN 0 61 f v / XRANGE t - 16 / XINFO GROUPS t
    XACKDEL t g ACKED IDS 3 3 11 40 / XNACK t g SILENT IDS 3 9 5 50 / XNACK t g FATAL IDS 2 8 50 FORCE / XPENDING t g IDLE 900000 - + 9
    XPENDING t g / XGROUP DELCONSUMER t g c / XPENDING t g / XPENDING t g - + 9 '' / XTRIM t MINID 9 DELREF / XPENDING t g - + 9
    XAUTOCLAIM t g e 900000 0 JUSTID / XNACK t g FAIL IDS 1 9 / XACK t g 9 / XPENDING t g / XGROUP DESTROY t g / XTRIM t MINID 99 ACKED
";

#[test]
fn stream_commands_answer_as_in_redis() {
    compare(REFERENCE, IDEMPOTENT_APPENDS);
    compare(REFERENCE, DELETIONS);
}

const CLAIMS: &str = "
    XGROUP CREATE s g 0 MKSTREAM / XADD s 1 f v / XADD s 2 f v / XADD s 3 f v / XADD s 4 f v / XADD s 5 f v / XADD s 6 f v / XADD s 7 f v
    XREADGROUP GROUP g a COUNT 5 STREAMS s > / XCLAIM s g a 0 3 IDLE 3000000 / XCLAIM s g a 0 1 IDLE 2000000
    XREADGROUP GROUP g b COUNT 1 CLAIM 1000000 STREAMS s > / XCLAIM s g a 0 2 IDLE 4000000 / XNACK s g FAIL IDS 2 5 4 / XDEL s 2
    XREADGROUP GROUP g b COUNT 4 CLAIM 1000000 STREAMS s > / XREADGROUP GROUP g b CLAIM 0 STREAMS s 0 / XNACK s g SILENT IDS 1 6
    XREADGROUP GROUP g c NOACK CLAIM 1000000 STREAMS s > / XREADGROUP GROUP g c CLAIM 1000000 STREAMS s > / XPENDING s g
    XCLAIM s g a 0 6 IDLE 2000000 / XACK s g 6 / XREADGROUP GROUP g c CLAIM 1000000 BLOCK 10 STREAMS s >
    XGROUP DELCONSUMER s g b / XREADGROUP GROUP g c CLAIM 0 STREAMS s >
    XGROUP CREATE u g 0 MKSTREAM / EVAL for\ti=1,20000\tdo\tredis.call('xadd','u',i,'f','v')end 1 u
    EVAL redis.call('xreadgroup','group','g','a','streams','u','>') 1 u / XCLAIM u g a 0 20000 IDLE 3000000
    XREADGROUP GROUP g b CLAIM 1000000 BLOCK 9000 STREAMS u >
";

#[test]
fn a_read_claims_the_entries_that_it_claims_in_redis() {
    /// Replaces each idle time with its number of digits. The times of the script are far from a power of ten.
    fn without_times(reply: &[u8]) -> Vec<String> {
        let mask = |line: &str| match line.strip_prefix(':') {
            Some(digits) if digits.len() > 6 => format!("{} digits", digits.len()),
            _ => line.to_owned(),
        };
        String::from_utf8_lossy(reply).lines().map(mask).collect()
    }
    let redis = Redis::start();
    let ours = TestedGateway::start();
    let mut pair = Pair::connect(&redis, &ours);
    for command in commands(CLAIMS) {
        let [theirs, ours] = pair.ask(&command).map(|reply| without_times(&reply));
        assert_eq!(ours, theirs, "{}", super::line(&command));
    }
}
