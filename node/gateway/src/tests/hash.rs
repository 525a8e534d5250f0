//! Tests the commands on hashes. The expected replies are those of Redis 7.0.

use super::*;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

#[test]
fn fields_are_set_read_and_deleted() {
    Rig::new(RespOptions::default()).expect(&[
        ("HSET h a 1 b 2 a 33", ":2"),
        (
            "HSET h a 1 b",
            "-ERR wrong number of arguments for 'hset' command",
        ),
        ("HMSET h c 4", "+OK"),
        ("HSETNX h c 5", ":0"),
        ("HSETNX h d 6", ":1"),
        ("HMGET h a x c", "*3 $2 33 $-1 $1 4"),
        ("HSTRLEN h a", ":2"),
        ("HEXISTS h x", ":0"),
        ("HDEL h a a x b c", ":3"),
        ("HLEN h", ":1"),
        ("HRANDFIELD h -2 WITHVALUES", "*4 $1 d $1 6 $1 d $1 6"),
        ("HRANDFIELD h 2", "*1 $1 d"),
        ("HDEL h d", ":1"),
        ("EXISTS h", ":0"),
        ("HRANDFIELD h", "$-1"),
        ("SET h 1", "+OK"),
        ("HGET h a", WRONG_TYPE),
    ]);
}

#[test]
fn increments_check_both_operands() {
    Rig::new(RespOptions::default()).expect(&[
        ("HINCRBYFLOAT h f inf", "-ERR value is NaN or Infinity"),
        ("HINCRBYFLOAT h f x", "-ERR value is not a valid float"),
        ("HINCRBY h n 9223372036854775807", ":9223372036854775807"),
        ("HINCRBY h n 1", "-ERR increment or decrement would overflow"),
        ("HINCRBYFLOAT h f 10.5", "$4 10.5"),
        ("HINCRBYFLOAT h f 0.1", "$4 10.6"),
        ("HINCRBY h f 1", "-ERR hash value is not an integer"),
        ("HSET h t text", ":1"),
        ("HINCRBYFLOAT h t 1", "-ERR hash value is not a float"),
    ]);
}

#[test]
fn a_small_hash_lists_its_fields_in_the_order_of_insertion() {
    Rig::new(RespOptions::default()).expect(&[
        ("HSET h z 1 a 2 m 3 b 4", ":4"),
        ("HDEL h a", ":1"),
        ("HSET h a 5 z 6", ":1"),
        ("HGETALL h", "*8 $1 z $1 6 $1 m $1 3 $1 b $1 4 $1 a $1 5"),
        ("HVALS h", "*4 $1 6 $1 3 $1 4 $1 5"),
        ("HSCAN h 0 MATCH [az]", "*2 $1 0 *4 $1 z $1 6 $1 a $1 5"),
        // The long value moves the fields to rows of their own.
        (&format!("HSET h c {}", "v".repeat(3000)), ":1"),
        ("HKEYS h", "*5 $1 z $1 m $1 b $1 a $1 c"),
    ]);
}

#[test]
fn a_scan_of_a_large_hash_returns_every_field_once() {
    let mut rig = Rig::new(RespOptions::default());
    let pairs: Vec<String> = (100..400).map(|number| format!("f{number} v")).collect();
    rig.expect(&[
        ("HSCAN h 0 COUNT 0", "*2 $1 0 *0"),
        (&format!("HSET h {}", pairs.join(" ")), ":300"),
        ("HSCAN h 0 COUNT 0", "-ERR syntax error"),
    ]);
    let mut cursor = "0".to_owned();
    let mut seen = Vec::new();
    for page in 1..=6 {
        let reply = rig.send(&format!("HSCAN h {cursor} COUNT 50\n"));
        cursor = reply.lines().nth(2).unwrap().to_owned();
        seen.extend(
            reply
                .lines()
                .filter(|line| line.starts_with('f'))
                .map(|field| format!("{field} v")),
        );
        assert_eq!(cursor == "0", page == 6);
    }
    seen.sort();
    assert_eq!(seen, pairs);
}

#[test]
fn a_scan_can_omit_the_values() {
    Rig::new(RespOptions::default()).expect(&[
        ("HSET h a 1 b 2", ":2"),
        ("HSCAN h 0 NOVALUES", "*2 $1 0 *2 $1 a $1 b"),
        ("HSCAN h 0 NOVALUES MATCH b", "*2 $1 0 *1 $1 b"),
        ("HSCAN h 0 MATCH novalues", "*2 $1 0 *0"),
        (
            "ZSCAN z 0 NOVALUES",
            "-ERR NOVALUES option can only be used in HSCAN",
        ),
    ]);
}

#[test]
fn a_write_reports_the_expiry_of_a_field_that_it_replaces() {
    use flotilla_range::journal::{Cursor, Notice, Topics};
    use flotilla_router::service::Service;
    let mut rig = Rig::new(RespOptions::default());
    rig.service.set_clock(1000);
    rig.send("HSET h f 1 g 1\nHPEXPIRE h 5 FIELDS 1 f\n");
    rig.service.set_clock(2000);
    let service = rig.service.clone();
    let mut cursor = Cursor::default();
    let mut read = || {
        let journal = service.journal().unwrap();
        journal.read(1, Topics::of_class('h'), &mut cursor, std::time::Instant::now())
    };
    read();
    rig.expect(&[("HDEL h f", ":0"), ("HSET h f 2", ":1")]);
    assert_eq!(
        read(),
        ["hexpired", "hset"].map(|name| Notice::ClassedEvent('h', name.into(), b"h".into()))
    );
}
