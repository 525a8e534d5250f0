//! Follows collections of every type, and strings in pieces, through feeds, backups, restores, exports and imports, and compares them through
//! the Redis port.

use super::tools::{Site, now_ms};
use flotilla_client::internal::protocol::spans::{FenceState, KeySpan, SpanRequest, SpanResponse};
use flotilla_client::{Effect, Transaction, WatchEvent, WatchStart};
use flotilla_tests::cluster::{WAIT_TIMEOUT, wait_until};
use redis::{Connection, Value};
use std::ops::Range;

const TYPES: [&str; 7] = ["hash", "set", "list", "zset", "stream", "string", "array"];
/// The keys of each type, each with its first number of members.
const KEYS: [(&str, usize); 6] = [
    ("large", 20_000),
    ("packed", 5),
    ("grown", 5),
    ("replaced", 300),
    ("deleted", 300),
    ("expiring", 300),
];
/// The number of members that one command writes or reads.
const STEP: usize = 1000;

#[track_caller]
fn run(redis: &mut Connection, line: &str) -> Value {
    let mut command = redis::Cmd::new();
    line.split(' ').for_each(|word| _ = command.arg(word));
    command
        .query(redis)
        .unwrap_or_else(|error| panic!("{line:.80}: {error}"))
}

fn add(redis: &mut Connection, kind: &str, key: &str, numbers: Range<usize>) {
    for chunk in numbers.collect::<Vec<_>>().chunks(STEP) {
        let words = |word: fn(&usize) -> String| chunk.iter().map(word).collect::<Vec<_>>().join(" ");
        match kind {
            "hash" => run(redis, &format!("HSET {key} {}", words(|n| format!("f{n} v{n}")))),
            "set" => run(redis, &format!("SADD {key} {}", words(|n| format!("m{n}")))),
            "list" => run(redis, &format!("RPUSH {key} {}", words(|n| format!("e{n}")))),
            "array" => run(redis, &format!("ARINSERT {key} {}", words(|n| format!("e{n}")))),
            "zset" => run(redis, &format!("ZADD {key} {}", words(|n| format!("{n}.5 m{n}")))),
            "string" => {
                // The string must stay below 1 MiB, which is the limit with the small log of these nodes.
                let offset = 20_000 + 33 * chunk[0];
                run(
                    redis,
                    &format!("SETRANGE {key} {offset} {}", "s".repeat(30 * chunk.len())),
                )
            }
            _ => {
                let mut pipeline = redis::pipe();
                chunk.iter().for_each(|n| {
                    _ = pipeline
                        .cmd("XADD")
                        .arg(key)
                        .arg(format!("{}-1", n + 1))
                        .arg("f")
                        .arg(n)
                });
                pipeline.query(redis).expect("the entries are added")
            }
        };
    }
}

fn remove_two(redis: &mut Connection, kind: &str, key: &str) {
    let line = match kind {
        "hash" => format!("HDEL {key} f1 f3"),
        "set" => format!("SREM {key} m1 m3"),
        "list" => format!("LPOP {key} 2"),
        "array" => format!("ARDEL {key} 1 3"),
        "zset" => format!("ZREM {key} m1 m3"),
        "string" => format!("BITFIELD {key} SET u8 #20001 0 SET u8 #3 7"),
        _ => format!("XDEL {key} 1-1 3-1"),
    };
    run(redis, &line);
}

/// Returns everything that Redis commands show of a key.
fn contents(redis: &mut Connection, kind: &str, key: &str) -> Vec<Value> {
    let reads: &[&str] = match kind {
        "hash" => &["HLEN _", "HGETALL _"],
        "set" => &["SCARD _", "SMEMBERS _"],
        "list" => &["LLEN _", "LRANGE _ 0 -1"],
        "zset" => &["ZCARD _", "ZRANGE _ 0 -1 WITHSCORES", "ZSCORE _ m4"],
        "string" => &["GET _"],
        "array" => &["ARCOUNT _", "ARNEXT _", "ARSCAN _ 0 99999"],
        _ if key.ends_with("large") => &["XLEN _", "XRANGE _ - +", "XINFO GROUPS _", "XPENDING _ group"],
        _ => &["XLEN _", "XRANGE _ - +"],
    };
    let reads = ["TYPE _", "PEXPIRETIME _"].iter().chain(reads);
    reads.map(|read| run(redis, &read.replace('_', key))).collect()
}

/// Asserts that the keys of `source` with the prefix `k:` equal those of `target` with `prefix`.
#[track_caller]
fn assert_same(source: &Site, target: &Site, prefix: &str) {
    let mut source = source.redis();
    let mut target = target.redis();
    for (kind, (name, _)) in TYPES.iter().flat_map(|kind| KEYS.map(|key| (kind, key))) {
        let expected = contents(&mut source, kind, &format!("k:{kind}:{name}"));
        assert!(
            contents(&mut target, kind, &format!("{prefix}{kind}:{name}")) == expected,
            "{kind}:{name}"
        );
    }
}

fn change_all(redis: &mut Connection, kind: &str) {
    let key = |name: &str| format!("k:{kind}:{name}");
    for name in ["large", "packed"] {
        remove_two(redis, kind, &key(name));
        add(redis, kind, &key(name), 30_000..30_003);
    }
    add(redis, kind, &key("grown"), 5..400);
    run(redis, &format!("DEL {} {}", key("replaced"), key("deleted")));
    add(redis, kind, &key("replaced"), 200..450);
    for name in ["expiring", "packed"] {
        run(
            redis,
            &format!("PEXPIREAT {} {}", key(name), now_ms() + 7_200_000),
        );
    }
}

/// Returns a cluster whose repository `r` has a full backup, and incremental ones with changes of all collections.
fn followed_source() -> Site {
    let source = Site::start(1, &[]);
    let redis = &mut source.redis();
    wait_until("collections are available", || {
        redis::cmd("HSET").arg(&["other", "a", "b"]).exec(redis).is_ok()
    });
    for kind in TYPES {
        KEYS.iter()
            .for_each(|(name, count)| add(redis, kind, &format!("k:{kind}:{name}"), 0..*count));
        run(
            redis,
            &format!("PEXPIREAT k:{kind}:large {}", now_ms() + 3_600_000),
        );
    }
    run(redis, "SET k:string plain");
    run(redis, "XGROUP CREATE k:stream:large group 0");
    let follow = source.spawn(&format!(
        "backup follow {} --every 1s",
        source.path("r").display()
    ));
    let is_backed_up = |marker: &str| {
        let output = source
            .command(&format!("export --repository r --prefix {marker}"))
            .output();
        !output.expect("the command runs").stdout.is_empty()
    };
    wait_until("the full backup is complete", || is_backed_up("k:string"));
    for (at, kind) in TYPES.iter().enumerate() {
        change_all(redis, kind);
        if at == 1 {
            let split = || {
                source
                    .command("range split --at-key k:hash:large,k:list:p")
                    .output()
                    .expect("the command runs")
            };
            wait_until("the ranges split", || split().status.success());
        }
    }
    run(
        redis,
        "XREADGROUP GROUP group reader COUNT 7 STREAMS k:stream:large >",
    );
    run(redis, "SET marker done");
    wait_until("the changes are backed up", || is_backed_up("marker"));
    drop(follow);
    source
}

fn check_native_port(source: &Site) {
    let client = &source.client;
    let runtime = &source.runtime;
    assert!(
        runtime
            .block_on(client.get(b"k:hash:packed"))
            .expect_err("the key holds a collection")
            .is_wrong_type()
    );
    let reading = Transaction::new().get("k:set:large").put("k:string", "changed");
    assert!(
        runtime
            .block_on(client.transact(&reading))
            .expect_err("the key holds a collection")
            .is_wrong_type()
    );
    let values = runtime.block_on(client.get_many(&["k:hash:large", "k:string"]));
    assert_eq!(values.expect("the keys are read"), [None, Some("plain".into())]);
    assert!(!source.ok("kv scan --prefix k:").contains("k:hash"));
    assert!(
        source
            .ok("kv scan --prefix k: --keys-only --all")
            .contains("k:hash:large")
    );
    source.fails("kv scan --prefix k: --all", 1, "lacks 30 collections");
    assert_eq!(
        source.ok("kv watch k:hash:large --list --limit 1"),
        "collection\tk:hash:large\thash 20001\n"
    );
}

#[test]
fn collections_survive_backups_restores_exports_and_imports() {
    let source = followed_source();
    let target = Site::start(1, &[]);
    check_native_port(&source);
    source.ok("backup verify r");
    let export = source.ok("export --prefix k:");
    assert!(export == source.ok("export --repository r --prefix k:"));

    // The restore replaces a collection, and is killed between two pieces of it.
    let redis = &mut target.redis();
    wait_until("collections are available", || {
        redis::cmd("HSET").arg(&["other", "a", "b"]).exec(redis).is_ok()
    });
    add(redis, "hash", "renamed:hash:large", 50_000..50_300);
    let restore = format!(
        "restore {} --prefix k: --as renamed: --replace --yes",
        source.path("r").display()
    );
    let slow = target.spawn(&format!("{restore} --rate 50KB"));
    wait_until("a collection is partly loaded", || {
        target.fences().iter().any(|fence| fence.1 == FenceState::Partial)
    });
    drop(slow);
    target.ok(&restore);
    assert_same(&source, &target, "renamed:");
    assert!(target.ok("export --prefix renamed:").replace("renamed:", "k:") == export);

    let cut_short: Vec<&str> = export
        .lines()
        .filter(|line| line.contains("k:hash:large"))
        .take(2)
        .collect();
    std::fs::write(target.path("short"), cut_short.join("\n")).unwrap();
    target.fails("import short", 2, "the collection `k:hash:large` is incomplete");
    std::fs::write(target.path("all"), &export).unwrap();
    add(redis, "set", "k:hash:large", 0..300);
    target.fails("import all", 4, "for 1 of the keys, such as `k:hash:large`");
    assert_eq!(target.json("import all --overwrite")["keys"], 36);
    target.ok("export --prefix k: --file all.rdb");
    target.ok("import all all.rdb");
    assert_same(&source, &target, "k:");
}

/// The length of the list `jobs`, which an import writes in five pieces.
const JOBS: usize = 20_000;

/// Exports the list `jobs` to `jobs.jsonl`, and then leaves only its first element. Returns the exported contents.
fn export_jobs(site: &Site) -> Vec<Value> {
    let redis = &mut site.redis();
    add(redis, "list", "jobs", 0..JOBS);
    site.ok("export --prefix jobs --file jobs.jsonl");
    let exported = contents(redis, "list", "jobs");
    // A trim would hide the other elements, and a watch would see their later removal.
    run(redis, "DEL jobs");
    add(redis, "list", "jobs", 0..1);
    exported
}

#[test]
fn a_watch_receives_all_of_an_imported_collection() {
    let site = Site::start(1, &[]);
    let expected = export_jobs(&site);
    site.ok("feed add jobs");
    let watch = site.runtime.block_on(site.client.watch(b"jobs", WatchStart::Now));
    let mut watch = watch.expect("the key has a feed");
    site.ok("import jobs.jsonl --overwrite");
    assert!(site.fences().is_empty() && contents(&mut site.redis(), "list", "jobs") == expected);
    let mut received = 0;
    while received < JOBS {
        let next = async { tokio::time::timeout(WAIT_TIMEOUT, watch.next()).await };
        let event = site.runtime.block_on(next).expect("a change arrives");
        let WatchEvent::Changed(change) = event.expect("the watch continues") else {
            panic!("the watch lists keys");
        };
        let Effect::Collection { is_new, members, .. } = change.effect else {
            panic!("the key holds no collection");
        };
        assert_eq!(is_new, received == 0);
        for member in members {
            assert_eq!(member.value.as_deref(), Some(format!("e{received}").as_bytes()));
            received += 1;
        }
    }
}

#[test]
fn a_killed_import_leaves_the_old_value() {
    let site = Site::start(1, &[]);
    let redis = &mut site.redis();
    let exported = export_jobs(&site);
    let old = run(redis, "LRANGE jobs 0 -1");
    site.ok("feed add jobs");
    // The first staged piece raises the version of its range.
    let version = || {
        let request = SpanRequest::Position(KeySpan::of_prefix(0, b"jobs").remove(0));
        match site.runtime.block_on(site.client.span_call(request)) {
            Ok(SpanResponse::Changes(changes)) => changes.version,
            other => panic!("{other:?}"),
        }
    };
    // An import cannot be slowed down, so it is repeated until the kill precedes its last request.
    wait_until("an import is killed within the list", || {
        run(redis, "LTRIM jobs 0 0");
        let before = version();
        let mut import = site.spawn("import jobs.jsonl --overwrite");
        while version() == before && import.0.try_wait().expect("it is a child").is_none() {}
        drop(import);
        assert!(version() > before && site.fences().is_empty());
        let elements = run(redis, "LRANGE jobs 0 -1");
        assert!(elements == old || Some(&elements) == exported.last());
        elements == old
    });
}

#[test]
fn an_import_shows_no_part_of_a_collection_and_clears_the_fences_of_0_1_3() {
    let site = Site::start(1, &[]);
    let redis = &mut site.redis();
    let expected = export_jobs(&site);
    let ends = ["e0", "e19999"].map(|end| Value::BulkString(end.into()));
    let mut import = site.spawn("import jobs.jsonl --overwrite");
    while import.0.try_wait().expect("it is a child").is_none() {
        let last = run(redis, "LINDEX jobs -1");
        assert!(ends.contains(&last), "{last:?}");
    }
    assert!(contents(redis, "list", "jobs") == expected);

    let name = r#"import of key "jobs" of database 0, run 0000000a"#;
    let send = |request: &dyn Fn(KeySpan) -> SpanRequest| {
        let key = KeySpan {
            start: "jobs".into(),
            end: Some("jobs\0".into()),
        };
        let call = site.client.span_call(request(key));
        site.runtime.block_on(call).expect("the request is accepted");
    };
    let fence = |span| SpanRequest::Fence {
        span,
        restore: name.to_owned(),
        version_min: 0,
        may_have_keys: true,
    };
    let mark_incomplete = |span| SpanRequest::Abort(span, name.to_owned());
    send(&fence);
    let error = redis::cmd("LLEN")
        .arg("jobs")
        .exec(redis)
        .expect_err("the key is fenced");
    assert_eq!(error.code(), Some("FENCED"));
    let status = site.json("status");
    assert!(
        status["restores"][0]
            .as_str()
            .is_some_and(|name| name.contains(r#"import of key "jobs""#)),
        "{status}"
    );
    site.fails("export", 4, "import of key");
    send(&mark_incomplete);
    site.ok("import jobs.jsonl");
    assert!(site.fences().is_empty() && contents(redis, "list", "jobs") == expected);

    send(&fence);
    send(&mark_incomplete);
    assert_eq!(site.json("import --abort")["deleted"], true);
    assert_eq!(
        (site.fences(), run(redis, "EXISTS jobs")),
        (vec![], Value::Int(0))
    );
    site.fails("import --abort", 3, "no import");
}

#[test]
fn values_beyond_one_entry_survive_backups_exports_and_imports() {
    let flags = ["--storage-ring-bytes=128MiB", "--limits-value-bytes-max=512MiB"];
    let site = Site::start(1, &flags);
    let redis = &mut site.redis();
    let value = "0123456789".repeat(1_700_000);
    wait_until("long strings are available", || {
        redis::cmd("SET").arg("long").arg(&value).exec(redis).is_ok()
    });
    run(redis, &format!("HSET hash short v long {value}"));
    run(redis, &format!("RPUSH list first {} last", &value[..9 << 20]));
    let read = |redis: &mut Connection| {
        ["GET long", "HGETALL hash", "LRANGE list 0 -1"].map(|line| run(redis, line))
    };
    let expected = read(redis);
    assert!(expected[0] == Value::BulkString(value.into()));
    site.ok("backup create r");
    site.ok("export --file all.jsonl");
    site.ok("export --file all.rdb");
    for step in ["restore r --replace --yes", "import all.jsonl", "import all.rdb"] {
        run(redis, "DEL long hash list");
        site.ok(step);
        assert!(read(redis) == expected, "{step}");
    }
}
