//! Tests scripts, and transactions that contain scripts or PUBLISH.

use super::list::{expect_values, values};
use super::{Rig, words};
use crate::RespOptions;
use crate::testing::MemoryService;
use flotilla_router::service::Service;
use multiraft::NodeId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The SHA-1 of `return 1`.
const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

fn rig() -> Rig {
    Rig::new(RespOptions::default())
}

fn peer_of(rig: &Rig) -> Rig {
    Rig::over(Arc::new(rig.service.peer(NodeId(2))), RespOptions::default())
}

/// Returns the reply to a script without arguments. The script must contain no double quotes.
fn eval(rig: &mut Rig, script: &str) -> String {
    words(&rig.send(&format!("EVAL \"{script}\" 0\n")))
}

#[test]
fn a_script_sees_its_writes_in_all_ranges_whether_it_declares_them_or_not() {
    let script = "redis.call('set', KEYS[1], ARGV[1]) redis.call('rpush', 'z', 1, 2) \
        redis.call('lmove', 'z', 'b', 'left', 'left') \
        return {redis.call('mget', 'a', 'x'), redis.call('lrange', 'b', 0, -1), redis.call('del', 'b', 'y')}";
    expect_values(
        &mut rig(),
        &[
            (&format!("EVAL \"{script}\" 1 a v"), "v $-1 1 :1"),
            ("GET a\nLRANGE z 0 -1\nEXISTS b", "v 2 :0"),
            ("EVAL \"return redis.call('keys', '*')\" 0", "a z"),
        ],
    );
}

#[test]
fn a_script_uses_the_database_and_the_protocol_without_changing_them() {
    let mut rig = rig();
    let script = "redis.call('hset', KEYS[1], 'f', KEYS[1]) redis.call('select', 2) redis.call('set', 'k', 2) \
        redis.setresp(3) redis.call('select', 1) return redis.call('hgetall', KEYS[1])";
    rig.expect(&[
        ("SELECT 1", "+OK"),
        (&format!("EVAL \"{script}\" 1 h"), "*2 $1 f $1 h"),
        ("EVAL \"redis.call('select', 2)\" 0\nEXISTS h", "$-1 :1"),
        ("SELECT 2\nGET k\nGET h", "+OK $1 2 $-1"),
    ]);
    rig.send("HELLO 3\n");
    let script = "redis.setresp(3) return {true, {double=1.5}, {map={a=1}}, {set={b=true}}, {ok='fine'}}";
    assert_eq!(eval(&mut rig, script), "*5 #t ,1.5 %1 $1 a :1 ~1 $1 b +fine");
}

#[test]
fn an_entry_of_keys_that_is_too_long_for_a_key_is_only_data() {
    let mut rig = rig();
    let data = "x".repeat(100_000);
    let store = format!("EVAL \"return redis.call('incrby', KEYS[2], #KEYS[1])\" 2 {data} a");
    let as_key = format!("EVAL \"return redis.pcall('get', KEYS[1])\" 1 {data}");
    // Inline commands are too short for the data.
    let mut send = |line: &str| {
        let parts = line.split('"').enumerate();
        let arguments: Vec<&str> = parts
            .flat_map(|(at, part)| {
                if at % 2 == 1 {
                    vec![part]
                } else {
                    part.split_whitespace().collect()
                }
            })
            .collect();
        let bulks = arguments
            .iter()
            .map(|word| format!("${}\r\n{word}\r\n", word.len()));
        words(&rig.send(&format!("*{}\r\n{}", arguments.len(), bulks.collect::<String>())))
    };
    assert_eq!(send(&store), ":100000");
    assert!(send(&as_key).starts_with("-ERR key too long"));
    assert_eq!(send("SELECT 1"), "+OK");
    assert_eq!(send("ACL SETUSER filter on nopass ~a +@all"), "+OK");
    assert_eq!(send("AUTH filter any"), "+OK");
    assert_eq!(send(&store), ":100000");
    assert!(send("EVAL \"return 1\" 1 b").starts_with("-NOPERM"));
}

#[test]
fn an_error_keeps_earlier_writes_but_an_exceeded_limit_does_not() {
    let mut rig = rig();
    // Only the loop gets a short timeout, because the other scripts must finish on a busy machine too.
    let options = RespOptions {
        request_timeout: Duration::from_millis(300),
        ..RespOptions::default()
    };
    let mut hurried = Rig::over(rig.service.clone(), options);
    let failed = eval(&mut rig, "redis.call('set', 'a', 'x') redis.call('incr', 'a')");
    assert!(failed.starts_with("-ERR value is not an integer"), "{failed}");
    let looped = eval(
        &mut hurried,
        "redis.call('set', 'a', 'y') redis.call('set', 'z', 'y') while true do end",
    );
    assert!(
        looped.contains("did not finish within the request timeout"),
        "{looped}"
    );
    let grown = eval(&mut rig, "redis.call('del', 'a') return string.rep('x', 1e9)");
    assert!(grown.contains("MiB of memory"), "{grown}");
    expect_values(&mut rig, &[("MGET a z", "x $-1")]);
}

#[test]
fn commands_that_a_script_may_not_call_are_named() {
    let mut rig = rig();
    for (call, error) in [
        ("'nosuch'", "-ERR Unknown Redis command called from script"),
        (
            "'get'",
            "-ERR Wrong number of args calling Redis command from script",
        ),
        // A blocking command returns at once.
        ("'xread', 'block', 0, 'streams', 's', '$'", "$-1"),
        ("'blpop', 'none', 0", "$-1"),
        ("'multi'", "-ERR This Redis command is not allowed from script"),
        (
            "'acl', 'setuser', 'x'",
            "-ERR This Redis command is not allowed from script",
        ),
        (
            "'eval', 'return 1', 0",
            "-ERR This Redis command is not allowed from script",
        ),
    ] {
        assert_eq!(eval(&mut rig, &format!("return redis.pcall({call})")), error);
    }
    rig.expect(&[
        (
            "EVAL_RO \"return redis.pcall('del', 'a')\" 0",
            "-ERR Write commands are not allowed from read-only scripts.",
        ),
        (
            "EVAL x 1",
            "-ERR Number of keys can't be greater than number of args",
        ),
        ("EVAL x -1", "-ERR Number of keys can't be negative"),
        ("SCRIPT KILL", "-NOTBUSY No scripts in execution right now."),
    ]);
}

#[test]
fn a_script_that_one_node_knows_runs_on_all_until_it_is_flushed() {
    let mut first = rig();
    let mut second = peer_of(&first);
    let by_sha = format!("EVALSHA {} 0", ONE.to_uppercase());
    second.expect(&[(&by_sha, "-NOSCRIPT No matching script. Please use EVAL.")]);
    first.expect(&[("EVAL \"return 1\" 0", ":1")]);
    second.expect(&[(&by_sha, ":1"), ("SCRIPT FLUSH", "+OK")]);
    first.expect(&[(&format!("SCRIPT EXISTS {ONE} x"), "*2 :0 :0")]);
    assert_eq!(values(&mut first, "SCRIPT LOAD \"return 1\""), ONE);
    assert_eq!(second.node.scripts.len(), 1);
    assert!(values(&mut first, "SCRIPT LOAD \"return (\"").starts_with("-ERR Error compiling script"));
    assert_eq!(first.node.scripts.len(), 1);
}

#[test]
fn script_exists_stops_asking_a_silent_node_at_its_deadline() {
    let mut rig = Rig::new(RespOptions {
        request_timeout: Duration::from_secs(2),
        ..RespOptions::default()
    });
    rig.expect(&[("EVAL \"return 1\" 0", ":1")]);
    let unanswered = Arc::new(Mutex::new(Vec::new()));
    let silent = rig.service.peer(NodeId(2));
    let kept = unanswered.clone();
    silent.listen(Box::new(move |_, respond| kept.lock().push(respond)));
    let unknown: Vec<String> = (0..20).map(|number| format!("{number:040}")).collect();
    let command = format!("SCRIPT EXISTS {} {ONE}", unknown.join(" "));
    rig.expect(&[(&command, &format!("*21 {}:1", ":0 ".repeat(20)))]);
    assert!(unanswered.lock().len() <= 1);
}

#[test]
fn the_cache_survives_a_restart_unless_a_file_is_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let start = || {
        let options = RespOptions {
            script_directory: Some(directory.path().join("scripts")),
            ..RespOptions::default()
        };
        Rig::over(Arc::new(MemoryService::new(&[])), options)
    };
    let exists = format!("SCRIPT EXISTS {ONE}");
    let file = directory.path().join(format!("scripts/{ONE}.lua"));
    start().expect(&[("EVAL \"return 1\" 0", ":1")]);
    start().expect(&[(&exists, "*1 :1"), ("SCRIPT FLUSH", "+OK")]);
    start().expect(&[(&exists, "*1 :0"), ("EVAL \"return 1\" 0", ":1")]);
    std::fs::write(&file, "return 2").unwrap();
    start().expect(&[(&exists, "*1 :0")]);
    assert!(!file.exists());
}

#[test]
fn a_transaction_runs_scripts_between_its_commands_and_publishes_afterwards() {
    let mut rig = rig();
    let mut subscriber = peer_of(&rig);
    subscriber.send("SUBSCRIBE c\n");
    let commands = "SET a 1\nEVAL \"redis.call('publish', 'c', 'x') return redis.call('incr', 'a')\" 0\nPUBLISH c y\n\
        LPUSH a 1\nPING\nMGET a z\nSELECT 1";
    assert_eq!(
        rig.exec(commands),
        "*7 +OK :2 :1 -WRONGTYPE Operation against a key holding the wrong kind of value +PONG *2 $1 2 $-1 +OK"
    );
    assert_eq!(
        words(&subscriber.turn()),
        "*3 $7 message $1 c $1 x *3 $7 message $1 c $1 y"
    );
    rig.expect(&[("GET a\nSELECT 0\nWATCH a z", "$-1 +OK +OK")]);
    rig.service.write("z", "changed");
    assert_eq!(rig.exec("SET a 9\nPUBLISH c z\nSELECT 1"), "*-1");
    assert_eq!(subscriber.turn(), "");
    rig.expect(&[("GET a\nWATCH a z y", "$1 2 +OK")]);
    assert_eq!(
        rig.exec(&format!("SCRIPT LOAD \"return 1\"\nEVALSHA {ONE} 0")),
        format!("*2 $40 {ONE} :1")
    );
    assert!(rig.exec("KEYS *\nPUBLISH c z").starts_with("-EXECABORT"));
}

#[test]
fn a_script_runs_again_if_a_key_changes_under_it_and_publishes_once() {
    let mut rig = rig();
    let mut subscriber = peer_of(&rig);
    subscriber.send("SUBSCRIBE c\n");
    rig.service.write("a", "old");
    rig.service.hold();
    let script =
        "local v = redis.call('get', 'a') redis.call('set', 'z', v) redis.call('publish', 'c', v) return v";
    assert_eq!(rig.send(&format!("EVAL \"{script}\" 1 a\n")), "");
    assert_eq!(rig.release(0), "");
    rig.service.write("a", "new");
    assert_eq!(words(&rig.finish()), "$3 new");
    assert_eq!(words(&subscriber.turn()), "*3 $7 message $1 c $3 new");
    rig.send("GET z\n");
    assert_eq!(words(&rig.finish()), "$3 new");
}

#[test]
fn a_node_whose_programs_hold_all_memory_runs_only_small_scripts() {
    const LARGE: &str = "redis.call('incr', 'a') local t = {} for i = 1, 1e5 do t[i] = {} end return #t";
    let mut rig = rig();
    let others = rig.script_budget();
    assert!(others.reserve(rig.room_for_programs()));
    assert!(eval(&mut rig, LARGE).starts_with("-TRYAGAIN overloaded"));
    assert_eq!(eval(&mut rig, "return redis.call('exists', 'a')"), ":0");
    drop(others);
    assert_eq!(eval(&mut rig, LARGE), ":100000");
    assert!(rig.script_budget().reserve(rig.room_for_programs()));
}

#[test]
fn a_script_gets_the_same_replies_as_a_client() {
    const COMMANDS: &str = "SET s 5, SETNX s 6, INCR s, GET s, GET none, TTL s, TYPE s, BITCOUNT s, MSET a 1 z 2, \
        MGET a z, HSET h f x, HINCRBY h f 1, HMGET h f f, HGETALL h, HGETALL none, GET h, LPUSH h x, \
        ZADD y 0.1 m inf n, ZRANGE y 0 -1 WITHSCORES, ZSCAN y 0, ZMPOP 1 y MIN, SADD t m, SMEMBERS t, SORT t ALPHA, \
        XADD x 1-1 f v, XREAD STREAMS x 0, COPY h c, RENAME c d, RENAME c d, DEL d z, INCRBY s x, PING";
    for version in [2, 3] {
        let mut client = rig();
        let mut scripted = rig();
        // Database 1 has a prefix, which a reply with the name of a key must not show.
        for rig in [&mut client, &mut scripted] {
            rig.send(&format!("HELLO {version}\nSELECT 1\n"));
        }
        let script = format!("redis.setresp({version}) return redis.pcall(unpack(ARGV))");
        for command in COMMANDS.split(", ") {
            let expected = client.exec(command);
            let found = words(&scripted.send(&format!("EVAL \"{script}\" 0 {command}\n")));
            assert_eq!(format!("*1 {found}"), expected, "{command}");
        }
    }
}

#[test]
fn a_script_can_catch_the_error_for_a_request_that_is_too_large() {
    let script = "local v = ('x'):rep(2^20) local t = {} for i = 1, 17 do t[i] = v end \
        return {redis.call('rpush', 'a', v), redis.pcall('rpush', 'a', unpack(t)), redis.call('llen', 'a')}";
    let reply = eval(&mut rig(), script);
    assert!(
        reply.starts_with("*3 :1 -ERR ") && reply.ends_with(" :1"),
        "{reply}"
    );
}

#[test]
fn the_commands_on_all_keys_see_the_writes_of_their_script() {
    const WRITES: &str = "redis.call('del', 'b', 'y') redis.call('set', 'a', 2) redis.call('sadd', 'z', 1) \
        redis.call('select', 2) redis.call('set', 'other', 1) redis.call('select', 1)";
    const SCAN: &str = "local function scan(...) local at, all = '0', {} repeat \
        local page = redis.call('scan', at, 'count', 1, ...) at = page[1] \
        for _, key in ipairs(page[2]) do all[#all + 1] = key end until at == '0' return table.concat(all) end";
    for (result, expected) in [
        ("scan()", "$3 acz"),
        ("scan('match', '[b-z]')", "$2 cz"),
        ("scan('type', 'set')", "$1 z"),
        ("redis.call('keys', '[ab]')", "*1 $1 a"),
        (
            "redis.call('flotilla.scan', '', 'd', 'values')[2]",
            "*4 $1 a $1 2 $1 c $1 1",
        ),
        ("redis.call('dbsize')", ":3"),
    ] {
        let mut rig = rig();
        rig.send("SELECT 1\nMSET b 1 c 1 y 1\n");
        assert_eq!(
            eval(&mut rig, &format!("{SCAN} {WRITES} return {result}")),
            expected
        );
    }
}

#[test]
fn a_script_draws_each_of_its_keys_and_no_deleted_one() {
    let mut rig = rig();
    let stored: String = (0..30).map(|number| format!(" k{number} 1")).collect();
    rig.send(&format!("MSET{stored}\n"));
    let script = "redis.call('mset', 'a', 1, 'z', 1) local count = 0 while true do \
        local key = redis.call('randomkey') if not key then return count end \
        assert(redis.call('del', key) == 1) count = count + 1 end";
    assert_eq!(eval(&mut rig, script), ":32");
}

#[test]
fn the_publish_of_a_script_counts_the_subscribers_of_all_nodes() {
    let mut rig = rig();
    let mut local = rig.neighbour(8);
    let mut remote = peer_of(&rig);
    local.send("SUBSCRIBE c1\n");
    remote.send("SUBSCRIBE c1 c100\nPSUBSCRIBE c?0 c1*0\nSSUBSCRIBE c100\n");
    // So many channels make the node copy the subscriptions after `c64`.
    let script = "local counts = {} for i = 1, 100 do counts[i] = redis.call('publish', 'c' .. i, '') end \
        return {counts[1], counts[2], counts[10], counts[90], counts[99], counts[100], redis.call('spublish', 'c100', '')}";
    assert_eq!(eval(&mut rig, script), "*7 :2 :0 :2 :1 :0 :2 :1");
}
