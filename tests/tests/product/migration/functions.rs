//! Tests that libraries of functions are part of backups, files and moves.

use super::server::{RedisServer, ask, connect};
use super::sources::HOSTED;
use super::{REDIS_7_0, follow, ok, port, start};
use crate::backups::site::assert_fails;
use crate::redis_functions::{library, load, version_of};
use flotilla_tests::cluster::wait_until;
use redis::Connection;

/// Returns the version of each of the functions `a` to `d`, or 0 if it is missing.
fn versions(link: &mut Connection) -> [i64; 4] {
    ["a", "b", "c", "d"].map(|name| version_of(link, name).unwrap_or(0))
}

#[test]
fn backups_and_files_keep_the_libraries() {
    let site = start(1);
    let link = &mut connect(port(&site));
    load(link, "a", 1);
    // This library is too large for the head of the hash.
    let large = library("b", &format!("return #'{}'", "x".repeat(5000)));
    ask::<()>(link, "FUNCTION LOAD KEY", large.as_bytes());
    ok(&site, "backup create full");
    ok(&site, "export --file all.jsonl");
    ok(&site, "export --repository full --file all.rdb");
    let redis = RedisServer::start(REDIS_7_0, "", Some(&site.path("all.rdb")));
    let theirs = &mut connect(redis.port);
    assert_eq!(versions(theirs), [1, 5000, 0, 0]);
    load(theirs, "c", 3);
    std::fs::write(site.path("redis.rdb"), redis.save()).expect("a file");

    load(link, "d", 4);
    ask::<()>(link, "FLUSHALL", b"");
    assert_fails(&site.run("restore full"), 4, "libraries of functions");
    ok(&site, "restore full --replace --yes");
    assert_eq!(versions(link), [1, 5000, 0, 0]);
    ask::<()>(link, "FLUSHALL", b"");
    assert_fails(&site.run("import redis.rdb"), 4, "the libraries of functions");
    for (line, expected) in [
        ("restore full", [1, 5000, 0, 0]),
        ("import all.jsonl", [1, 5000, 0, 0]),
        ("import redis.rdb", [1, 5000, 3, 0]),
        ("import redis.rdb --database 3", [0; 4]),
    ] {
        ask::<()>(link, "FLUSHALL", b"");
        ask::<()>(link, "FUNCTION FLUSH", b"");
        let outcome = site.run(line);
        assert_eq!(outcome.code, Some(0), "{line}: {outcome:?}");
        assert_eq!(
            outcome.stderr.contains("functions are left out"),
            expected == [0; 4]
        );
        assert_eq!(versions(link), expected, "{line}");
    }
}

#[test]
fn an_import_from_another_cluster_keeps_the_libraries() {
    let source = start(1);
    load(&mut connect(port(&source)), "a", 1);
    let site = start(1);
    ok(&site, &format!("import redis://127.0.0.1:{}", port(&source)));
    assert_eq!(versions(&mut connect(port(&site))), [1, 0, 0, 0]);
}

#[test]
fn a_continuous_backup_keeps_each_version_of_the_libraries() {
    let site = start(1);
    let link = &mut connect(port(&site));
    load(link, "a", 1);
    let follower = site.spawn("backup follow chain --every 100ms");
    let wait_for = |name: &str| {
        wait_until("the backup has the library", || {
            site.run("export --repository chain")
                .stdout
                .contains(&format!("name={name}"))
        });
    };
    wait_for("a");
    load(link, "b", 2);
    ask::<()>(link, "SET k v", b"");
    ask::<()>(link, "FLUSHALL", b"");
    ask::<()>(link, "FUNCTION DELETE a", b"");
    load(link, "c", 3);
    wait_for("c");
    drop(follower);
    ask::<()>(link, "FUNCTION FLUSH", b"");
    ok(&site, "restore chain");
    assert_eq!(versions(link), [0, 2, 3, 0]);
}

#[test]
fn a_follower_keeps_up_with_the_libraries_with_and_without_psync() {
    let site = start(1);
    let ours = &mut connect(port(&site));
    for (spool, flags) in [
        ("one", String::new()),
        ("two", format!("{HOSTED} --notify-keyspace-events EA")),
    ] {
        let source = RedisServer::start(REDIS_7_0, &flags, None);
        let theirs = &mut connect(source.port);
        load(theirs, "a", 1);
        load(theirs, "b", 2);
        let payload: Vec<u8> = ask(theirs, "FUNCTION DUMP", b"");
        let url = source.url();
        ok(&site, &format!("import {url} --replace --yes"));
        assert_eq!(versions(ours), [1, 2, 0, 0]);

        let _follower = follow(&site, &format!("{url} --replace --yes --spool {spool}"));
        source.run("FUNCTION FLUSH");
        load(theirs, "c", 3);
        ask::<()>(theirs, "FUNCTION RESTORE KEY FLUSH", &payload);
        load(theirs, "d", 4);
        load(theirs, "b", 5);
        source.run("FUNCTION DELETE a; FLUSHALL; SET k v");
        ok(&site, &format!("import finish --spool {spool}"));
        ok(&site, &format!("import verify {url}"));
        assert_eq!(versions(ours), [0, 5, 0, 4]);
        source.run("FUNCTION DELETE b");
        assert_fails(
            &site.run(&format!("import verify {url}")),
            4,
            "libraries of functions",
        );
    }
}
