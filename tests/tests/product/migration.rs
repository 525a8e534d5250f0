//! Moves data between real Redis servers and clusters: through files, by following, and with DUMP and
//! RESTORE.

mod checks;
mod functions;
mod harm;
mod page;
mod proxies;
pub(crate) mod server;
mod sources;

use crate::backups::site::{Process, Site, assert_fails};
use crate::collections::random_commands;
use crate::redis_differential::{REFERENCE, VALKEY};
use flotilla_tests::cluster::{free_ports, wait_until};
use rustix::process::Signal;
use server::{RedisServer, ask, assert_same, connect};
use std::sync::mpsc::{TryRecvError, channel};

const REDIS_7_0: &str = "redis-server";

/// Starts a cluster with several ranges.
pub(crate) fn start(nodes: usize) -> Site {
    let site = Site::start(nodes);
    site.split("i,l9,s,x");
    site
}

pub(crate) fn port(site: &Site) -> u16 {
    site.cluster.nodes[0].resp_port
}

#[track_caller]
pub(crate) fn ok(site: &Site, line: &str) -> String {
    let outcome = site.run(line);
    assert_eq!(outcome.code, Some(0), "{line}: {outcome:?}");
    outcome.stdout
}

pub(crate) fn follow(site: &Site, arguments: &str) -> Process {
    let follower = site.spawn(&format!("import --follow {arguments}"));
    follower.wait_for_remark("following the source");
    follower
}

fn info(server: &RedisServer, line: &str) -> String {
    ask(&mut connect(server.port), line, b"")
}

fn wait_for_replica(replica: &RedisServer) {
    wait_until("the replica has the keys", || {
        info(replica, "INFO replication").contains("master_link_status:up")
    });
}

/// Waits until the follower has applied `count` further writes.
fn wait_for_writes(site: &Site, count: u64) {
    let applied = || {
        let status: serde_json::Value =
            serde_json::from_str(&ok(site, "import status -o json")).expect("JSON");
        status["items"][0]["appliedWrites"].as_u64().expect("a count")
    };
    let before = applied();
    wait_until("the follower applies writes", || applied() >= before + count);
}

#[test]
fn files_and_payloads_keep_all_types_in_both_directions() {
    move_files(REDIS_7_0);
}

#[test]
fn a_follower_that_is_killed_neither_loses_nor_repeats_a_write() {
    move_under_load(REDIS_7_0);
}

#[test]
fn long_run_other_versions_of_redis_and_valkey_can_be_left_and_rejoined() {
    let programs = std::env::var("FLOTILLA_TESTS_SERVERS").expect("tests/install lists the servers");
    for program in programs.trim().split(' ') {
        println!("{program}");
        move_files(program);
        move_under_load(program);
    }
}

/// The writes that both Redis 8.8 and Valkey 9.1 have, and whose form for a replica differs from that of Redis 7.0.
const SHARED_WRITES: &str = "SET a 1; SET a 2 IFEQ 1 GET; SET a 3 IFEQ 2 EXAT 4102444800; MSETEX 2 b 1 z 2 NX EXAT 4102444800; \
    MSETEX 2 b 3 z 4 XX KEEPTTL; MSETEX 1 c 1; HSETEX h FNX EXAT 4102444800 FIELDS 3 f 1 g 2 k 3; HINCRBYFLOAT h f 0.5; \
    HSETEX h FXX KEEPTTL FIELDS 1 g 5; HGETEX h PERSIST FIELDS 1 g; HEXPIREAT h 4102444900 NX FIELDS 2 f g; HGETDEL h FIELDS 1 k; \
    PFADD p 1; PFDEBUG TODENSE p";
const REDIS_WRITES: &str = "SET d 1 IFNE 2; SET d 2 IFDEQ 65cd25028f98f158; DELEX c IFNE 2; DELEX b; INCREX n BYINT 7 UBOUND 5 SATURATE; \
    INCREX n BYFLOAT 0.5 EXAT 4102444800; ZADD x 1 m; ZUNIONSTORE y 2 x x AGGREGATE COUNT; ZINTERSTORE x 2 x y AGGREGATE COUNT; \
    XGROUP CREATE s g 0 MKSTREAM; XCFGSET s IDMP-MAXSIZE 5; XADD s 1 f v; XADD s 2 f v; XADD s 3 f v; XADD s 4 f v; XADD s 5 f v; \
    XADD s 6 f v; XADD s IDMP p 1 * f v; XADD s IDMP p 1 * f v; XADD s IDMPAUTO p * f v; XIDMPRECORD s p 2 1-0; \
    XREADGROUP GROUP g c COUNT 7 STREAMS s >; XNACK s g SILENT IDS 2 6 5; XREADGROUP GROUP g d COUNT 1 CLAIM 0 STREAMS s >; \
    XACKDEL s g ACKED IDS 1 2; XDELEX s DELREF IDS 1 3; XACK s g 4; XTRIM s MAXLEN ~ 1 ACKED; XADD s DELREF MINID 2 * f v; \
    ARSET r 5 a b c; ARMSET r 9000000000 d 0 e; ARINSERT r f g; ARDEL r 6; ARSEEK r 3; ARRING ring 3 1 2 3 4; ARRING ring 5 5; \
    ARDELRANGE copied 0 1; ARINSERT copied last";
/// The array that a follower of Redis finds in its snapshot. Redis stores each kind of these values in another way.
const COPIED_ARRAY: &str = "ARINSERT copied a b -7 2.5 1.0 -0.0 4000000000000000512.0 1e3 short much-longer";
const VALKEY_WRITES: &str = "DELIFEQ c 1; HSETEX h XX FIELDS 1 n 1; HSETEX i NX PXAT 4102444800000 FIELDS 1 n 1; \
    GEOADD g 1 1 in 5 5 out; GEOSEARCHSTORE near g BYPOLYGON 3 0 0 3 0 0 3";

#[test]
fn a_follower_applies_the_newer_writes_of_redis_and_valkey() {
    for (program, writes) in [(REFERENCE, REDIS_WRITES), (VALKEY, VALKEY_WRITES)] {
        let source = RedisServer::start(program, "", None);
        let site = start(1);
        if program == REFERENCE {
            source.run(COPIED_ARRAY);
        }
        let _follower = follow(&site, &source.url());
        source.run(SHARED_WRITES);
        source.run(writes);
        let report = ok(&site, "import finish");
        assert!(report.starts_with("finished"), "{report}");
        assert_same(source.port, port(&site));
    }
}

/// Returns `true` if `server` accepts a stream of Redis 7.0 that has a value of 16,378 bytes. Redis 8.8
/// encodes this length differently, and no encoding suits both (see the known limitations).
fn reads_padded_trailers(server: &mut redis::Connection) -> bool {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let link = &mut connect(source.port);
    ask::<()>(link, "XADD probe 1 f KEY", &[b'v'; 16_378]);
    let payload: Vec<u8> = ask(link, "DUMP probe", b"");
    let restored = redis::cmd("RESTORE").arg(("probe", 0, payload)).exec(server);
    ask::<()>(server, "DEL probe", b"");
    match restored.as_ref().map_err(redis::RedisError::detail) {
        // An older server rejects the probe's version, but has the same encoding.
        Ok(()) | Err(Some("DUMP payload version or checksum are wrong")) => true,
        Err(Some("Bad data format")) => false,
        Err(_) => panic!("{restored:?}"),
    }
}

fn move_files(program: &str) {
    let source = RedisServer::filled(program, "");
    let site = start(1);
    std::fs::write(site.path("in.rdb"), source.save()).expect("a file");
    ok(&site, "import in.rdb");
    ok(&site, "import in.rdb");
    assert_same(source.port, port(&site));

    ok(&site, "export --file keys.jsonl");
    let [theirs, ours] = &mut [source.port, port(&site)].map(connect);
    ask::<()>(ours, "SET surplus 1", b"");
    assert_fails(&site.run("import keys.jsonl --replace"), 4, "not confirmed");
    ok(&site, "import keys.jsonl --replace --yes");
    if !reads_padded_trailers(theirs) {
        assert_same(source.port, port(&site));
        for line in ["x12", "x200", "x9000"].map(|key| format!("XDEL {key} 700000-1")) {
            assert_eq!((ask(theirs, &line, b""), ask(ours, &line, b"")), (1, 1));
        }
    }
    ok(&site, "export --file out.rdb");
    assert_same(
        source.port,
        RedisServer::start(program, "", Some(&site.path("out.rdb"))).port,
    );

    let copy = |from: &mut _, to: &mut _, key: &str| {
        let payload: Vec<u8> = ask(from, &format!("DUMP {key}"), b"");
        ask::<()>(to, &format!("RESTORE {key}: 4102444800000 KEY ABSTTL"), &payload);
        ask::<()>(from, &format!("COPY {key} {key}:"), b"");
        ask::<()>(from, &format!("PEXPIREAT {key}: 4102444800000"), b"");
    };
    for key in ask::<Vec<String>>(theirs, "KEYS [^k]*", b"") {
        copy(theirs, ours, &key);
        copy(ours, theirs, &format!("{key}:"));
    }
    assert_same(source.port, port(&site));
}

/// Returns `false` for the commands that the load must not send to Redis 6.2.6. It keeps deleted entries pending
/// when they are claimed, unlike later versions. It also aborts if the first member of a `ZRANGESTORE` is long.
fn suits_redis_6(command: &[Vec<u8>]) -> bool {
    !command
        .iter()
        .any(|word| word.ends_with(b"CLAIM") || word == b"ZRANGESTORE")
}

/// Returns `false` for a BITFIELD that may fail for an overflow. Redis then extends the string without
/// replicating that, so `import finish` would find a difference.
fn is_replicated_exactly(command: &[Vec<u8>]) -> bool {
    !command.iter().any(|word| word.eq_ignore_ascii_case(b"FAIL"))
}

fn move_under_load(program: &str) {
    let source = RedisServer::filled(program, "");
    let mut site = start(3);
    // The reference is a real replica, because Redis itself does not replicate every change of a consumer
    // group.
    let replica = RedisServer::start(program, &format!("--replicaof 127.0.0.1 {}", source.port), None);
    let (running, stopped) = channel::<()>();
    let mut link = connect(source.port);
    let mut follower = follow(&site, &source.url());
    wait_for_replica(&replica);
    let is_old = ask::<String>(&mut link, "INFO server", b"").contains("redis_version:6");
    let load = std::thread::spawn(move || {
        for command in random_commands().take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
            if is_replicated_exactly(&command) && (!is_old || suits_redis_6(&command)) {
                let _ = redis::Cmd::new().arg(command).exec(&mut link);
            }
            for line in [
                "INCR count",
                "LMOVE l9000 l200 LEFT RIGHT",
                "HINCRBYFLOAT h9000 sum 0.5",
                "SET brief 1 PX 1",
            ] {
                ask::<()>(&mut link, line, b"");
            }
            // pace: The load must leave processor time for the cluster.
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    });
    for round in 0..6 {
        wait_for_writes(&site, 500);
        follower.end(Signal::KILL);
        // The first deadline passes before the cluster sees either command.
        source.run(&format!(
            "MULTI; SET renewed{round} 1 PX 50; PERSIST renewed{round}; EXEC; MOVE k{round} 2"
        ));
        follower = follow(&site, &source.url());
        match round {
            0 => site.cluster.nodes[1].kill(),
            1 => site.cluster.nodes[1].spawn(),
            2 => site.split("d,m,z"),
            3 => source.run("CLIENT KILL TYPE replica; SELECT 2; FLUSHDB"),
            _ => source
                .run("COPY z9000 a REPLACE; ZREMRANGEBYRANK a 5 6000; XTRIM x9000 MAXLEN ~ 10 LIMIT 300"),
        }
    }
    let fenced = redis::cmd("GET").arg("count").exec(&mut connect(port(&site)));
    assert_eq!(fenced.expect_err("the keys are fenced").code(), Some("FENCED"));
    drop(running);
    load.join().expect("the load succeeds");
    source.run("SET brief 2; WAIT 1 30000");
    assert!(ok(&site, "import finish").starts_with("finished"));
    assert_same(replica.port, port(&site));

    source.run("INCR count");
    follower.wait_for_remark("`INCR count` after the switch");
    assert_fails(&follower.end(Signal::INT), 4, "lacks 1 write");
    assert_fails(
        &site.run(&format!("import {} --follow --replace --yes", source.url())),
        4,
        "has finished",
    );
}

#[test]
fn bad_files_and_unsupported_keys_change_nothing() {
    let source = RedisServer::filled(REDIS_7_0, "--databases 32 --repl-diskless-sync no");
    let site = start(1);
    let whole = source.save();
    let ours = &mut connect(port(&site));
    let mut flipped = whole.clone();
    *flipped.last_mut().unwrap() ^= 1;
    std::fs::write(site.path("good.rdb"), &whole).unwrap();
    for (bytes, code, text) in [
        (&whole[..5000], 71, "ends too early at byte 5000"),
        (&flipped, 71, "checksum"),
        (b"", 71, "at byte 0"),
        (b"REDIS0015", 73, "version 15"),
    ] {
        std::fs::write(site.path("bad.rdb"), bytes).unwrap();
        assert_fails(&site.run("import good.rdb bad.rdb"), code, text);
    }
    source.run("SETRANGE long 9000000 a; SWAPDB 5 6; SELECT 20; SET far 1");
    ask::<()>(
        &mut connect(source.port),
        "RPUSH l9000 KEY",
        &vec![b'a'; 9_000_000],
    );
    let checked = site.run(&format!("import {} --dry-run", source.url()));
    for text in [
        "1, such as `long`",
        "`l9000` in database 0",
        "`far` in database 20",
        "lacks the command SWAPDB",
    ] {
        assert_fails(&checked, 4, text);
    }
    assert_eq!(ask::<u64>(ours, "DBSIZE", b""), 0);
    let report = ok(&site, &format!("import {} --skip-unsupported", source.url()));
    assert!(
        report.contains("left out `l9000`") && report.contains("without 3 unsupported keys"),
        "{report}"
    );
    source.run("DEL long l9000");
    assert_same(source.port, port(&site));
    assert_fails(
        &site.run(&format!("import {} --follow", source.url())),
        4,
        "has keys",
    );

    let payload: Vec<u8> = ask(ours, "DUMP l1", b"");
    for (arguments, payload, options) in [
        ("l1 0", &payload[1..], ""),
        ("new 0", &payload[1..], ""),
        ("new -1", &payload, ""),
        ("new 0", &payload, "FREQ 256"),
        ("new 0", &payload, "FREQ 1 IDLETIME 1"),
        ("l1 1", &payload, "ABSTTL REPLACE"),
    ] {
        let [arguments, options] =
            [arguments, options].map(|words| words.split_whitespace().collect::<Vec<_>>());
        let restore = |port| {
            format!(
                "{:?}",
                redis::cmd("RESTORE")
                    .arg(&arguments)
                    .arg(payload)
                    .arg(&options)
                    .exec(&mut connect(port))
            )
        };
        assert_eq!(restore(port(&site)), restore(source.port));
    }
    assert!(!ask::<bool>(ours, "EXISTS l1 new", b""));
}

#[test]
fn a_follower_of_one_database_stops_at_problems_and_keeps_its_fence() {
    let site = start(1);
    let tls_port = free_ports(1)[0][0];
    let [certificate, key, ca] =
        ["node-1.crt", "node-1.key", "ca.crt"].map(|name| site.path(name).display().to_string());
    let flags = format!(
        "--tls-port {tls_port} --tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {ca}"
    );
    let source = RedisServer::start(REDIS_7_0, &flags, None);
    let ours = &mut connect(port(&site));
    source.run("ACL SETUSER mover on >secret +psync +replconf +info; SET a 1; SELECT 1; SET other 1");
    let arguments = format!(
        "rediss://mover:secret@127.0.0.1:{tls_port}/0 --database 4 --source-ca ca.crt --source-cert client.crt --source-key client.key"
    );
    let resume = || site.run(&format!("import --follow {arguments}"));
    let follower = follow(&site, &arguments);
    ask::<()>(ours, "SET neighbour 1", b"");
    assert_fails(&resume(), 4, "has a running follower");
    source.run("INCR a");
    ask::<()>(&mut connect(source.port), "SET KEY 1", &[b'k'; 5000]);
    assert_fails(&follower.wait(), 4, "cannot apply the source's command `SET kkk");
    assert_fails(&site.run("import finish"), 4, "not running");
    assert!(ok(&site, "import --abort").contains("deleted the incomplete keys"));
    assert_fails(&resume(), 4, "was aborted");
    ask::<()>(&mut connect(source.port), "DEL KEY", &[b'k'; 5000]);

    let arguments = format!("{arguments} --replace --yes --spool second");
    let follower = follow(&site, &arguments);
    let resume = || site.run(&format!("import --follow {arguments}"));
    source.run("FLUSHALL; SET a 7");
    wait_until("the follower has applied both writes", || {
        ok(&site, "import status").contains("applied 2 writes")
    });
    follower.end(Signal::KILL);
    source.run("CONFIG SET repl-backlog-size 16kb");
    (0..100).for_each(|_| ask(&mut connect(source.port), "SET lost KEY", &[b'a'; 20_000]));
    assert_fails(&resume(), 4, "no longer has the writes");
    assert!(ok(&site, "import status").starts_with("interrupted"));
    ok(&site, "import finish --force");
    assert_eq!(ask::<Vec<String>>(ours, "KEYS *", b""), ["neighbour"]);
    ask::<()>(ours, "SELECT 4", b"");
    assert_eq!(ask::<(u64, Option<u64>)>(ours, "MGET a lost", b""), (7, None));
}

#[test]
fn a_follower_copies_all_keys_again_after_a_swap() {
    let source = RedisServer::start(REDIS_7_0, "--repl-diskless-sync no", None);
    let site = start(1);
    source.run("MSET gone 1 count 1; SELECT 1; MSET count 5 moved 1");
    let follower = follow(&site, &format!("{}/0", source.url()));
    source.run("SWAPDB 0 1; INCR count");
    follower.wait_for_remark("`SWAPDB 0 1`, so all keys are copied again");
    wait_until("the follower has requested a second snapshot", || {
        info(&source, "INFO stats").contains("sync_full:2")
    });
    source.run("INCR count; MOVE moved 2; COPY count copied DB 0");
    assert!(ok(&site, "import finish").starts_with("finished"));
    let ours = &mut connect(port(&site));
    assert_eq!(ask::<u64>(ours, "DBSIZE", b""), 2);
    assert_eq!(ask::<(u64, u64)>(ours, "MGET count copied", b""), (7, 7));
}

#[test]
fn a_follower_does_not_copy_again_from_a_source_that_has_lost_writes() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    source.run("SET a 1");
    let follower = follow(&site, &source.url());
    let stale = site.path("stale.rdb");
    std::fs::write(&stale, source.save()).unwrap();
    source.run("ACL SETUSER default -psync; SET a 2; SWAPDB 0 1");
    assert_fails(&follower.wait(), 4, "refuses PSYNC");
    assert!(
        ok(&site, "import status").starts_with("interrupted while copying: all keys will be copied again")
    );

    // The snapshot gives this server the replication ID of the source, but not its last writes.
    let restarted = RedisServer::start(REDIS_7_0, "", Some(stale.as_path()));
    let resumed = site.run(&format!("import --follow {}", restarted.url()));
    assert_fails(&resumed, 4, "has restarted or was replaced");
    ok(&site, "import finish --force");
    assert_eq!(ask::<u64>(&mut connect(port(&site)), "GET a", b""), 2);
}

#[test]
fn a_forced_finish_reports_writes_that_the_spool_has_lost() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    let follower = follow(&site, &source.url());
    site.cluster.nodes[0].freeze();
    source.run("SET a 1");
    wait_until("the follower has received the write", || {
        ok(&site, "import status --spool flotilla-spool -o json")
            .parse::<serde_json::Value>()
            .unwrap()["items"][0]["lagBytes"]
            .as_u64()
            > Some(40)
    });
    follower.end(Signal::KILL);
    site.cluster.nodes[0].thaw();
    for file in site
        .path("flotilla-spool")
        .read_dir()
        .unwrap()
        .flatten()
        .filter(|file| file.file_name().to_string_lossy().starts_with("stream"))
    {
        std::fs::write(file.path(), "damaged").unwrap();
    }
    assert_fails(&site.run("import finish --force"), 71, "has lost the last");
    let _follower = follow(&site, &source.url());
    ok(&site, "import finish");
    assert_same(source.port, port(&site));
}
