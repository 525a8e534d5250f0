//! Tests what a move checks and reports: the comparison, the databases that stay behind, the source's
//! certificate, and the cost of following a queue.

use super::server::{RedisServer, ask, assert_same, connect};
use super::{REDIS_7_0, follow, ok, port, start};
use crate::backups::site::{Site, assert_fails};
use flotilla_tests::cluster::{free_ports, wait_until};
use rustix::process::Signal;
use std::process::Command;

/// Runs the Lua `script` on `source` without sending its writes to replicas.
fn run_unreplicated(source: &RedisServer, script: &str) {
    let script = format!("redis.set_repl(redis.REPL_NONE) {script}");
    ask::<()>(&mut connect(source.port), "EVAL KEY 0", script.as_bytes());
}

#[test]
fn a_finish_keeps_the_fence_while_the_copy_differs() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    let fill = "for i = 1, 3000 do redis.call('set', 'k' .. i, i) end redis.call('rpush', 'list', 'a', 'b')";
    run_unreplicated(&source, fill);
    source.run("SELECT 1; SET other 1");
    let url = format!("{}/0", source.url());
    let follower = follow(&site, &url);
    follower.wait_for_remark("left out database 1 with 1 key");

    // No sample is likely to have this key, but the counts show that one is too many.
    run_unreplicated(&source, "redis.call('del', 'k7')");
    assert_fails(
        &site.run("import finish"),
        4,
        "`k7` in database 0 is only in the cluster",
    );
    let fenced = redis::cmd("GET").arg("k1").exec(&mut connect(port(&site)));
    assert_eq!(fenced.expect_err("the keys are fenced").code(), Some("FENCED"));
    source.run("SET k7 7");

    run_unreplicated(&source, "redis.call('lmove', 'list', 'list', 'left', 'right')");
    let verified = site.run(&format!("import verify {url} --all"));
    assert_fails(&verified, 4, "`list` in database 0 has another value");
    source.run("DEL list; SET brief 1 PX 1");

    let report = ok(&site, "import finish");
    assert!(
        report.contains("database 1 of the source is not a part"),
        "{report}"
    );
    let report = ok(&site, &format!("import verify {url} --all"));
    assert!(
        report.contains("no difference in the values and deadlines of 300"),
        "{report}"
    );
}

#[test]
fn a_finish_leaves_a_database_behind_only_on_purpose() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    source.run("SET a 1");
    let url = source.url();
    let follower = follow(&site, &format!("{url} --database 9"));
    source.run("SELECT 1; SET later 1");
    assert_fails(&site.run("import finish"), 4, "has keys in these databases: 1");

    // The import has found its target empty, so a backup beside it lacks no key.
    ok(&site, "kv put neighbour 1");
    ok(&site, "backup create beside");
    assert!(ok(&site, "export --repository beside").contains("neighbour"));

    drop(follower);
    let _follower = follow(&site, &format!("{url} --database 9 --source-database 0"));
    ok(&site, "import finish");
    assert_fails(&site.run("restore beside --replace --yes"), 4, "with --id");

    let _follower = follow(&site, &format!("{url}/5 --spool second"));
    assert_fails(&site.run("import finish"), 4, "database 5 has had no key");
}

#[test]
fn a_finish_compares_all_keys_after_a_skipped_command() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    run_unreplicated(&source, "for i = 1, 5000 do redis.call('set', 'k' .. i, i) end");
    let _follower = follow(&site, &format!("{} --skip-unsupported", source.url()));
    source.run("SETRANGE k7 9000000 a");
    assert_fails(
        &site.run("import finish"),
        4,
        "`k7` in database 0 has another value",
    );
    source.run("SET k7 7");
    assert!(ok(&site, "import finish").contains("the values of 5000 keys"));
}

#[test]
fn a_late_deletion_is_a_lost_write_unless_it_is_an_expiry() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    source.run("SET kept 1; HSET fields a 1 b 2");
    let follower = follow(&site, &source.url());
    ok(&site, "import finish");
    source.run("SET brief 1 PX 1");
    wait_until("the key has expired", || {
        !ask::<bool>(&mut connect(source.port), "EXISTS brief", b"")
    });
    source.run("MULTI; DEL kept; HDEL fields a; EXEC");
    follower.wait_for_remark("a client has deleted keys or fields");
    // The SET and the two deletions are writes, and the expiry is none.
    assert_fails(&follower.end(Signal::INT), 4, "lacks 3 writes");
}

#[test]
fn a_finish_notices_a_promoted_replica_that_has_taken_writes() {
    let old = RedisServer::start(REDIS_7_0, "", None);
    let new = RedisServer::start(REDIS_7_0, &format!("--replicaof 127.0.0.1 {}", old.port), None);
    let site = start(1);
    old.run("SET orders 1; WAIT 1 30000");
    let follower = follow(&site, &old.url());
    // The follower must not have writes that the new primary lacks, such as a PING.
    old.run("CONFIG SET repl-ping-replica-period 3600; INCR orders; WAIT 1 30000");
    let offset = |server: &RedisServer| {
        let info: String = ask(&mut connect(server.port), "INFO replication", b"");
        info.lines()
            .find(|line| line.starts_with("master_repl_offset"))
            .map(str::to_owned)
    };
    wait_until("the replica has all writes", || offset(&old) == offset(&new));
    new.run("REPLICAOF NO ONE; INCR orders");
    wait_until("the old primary has lost its replica", || {
        ask::<String>(&mut connect(old.port), "INFO replication", b"").contains("connected_slaves:1")
    });
    assert_fails(&site.run("import finish"), 4, "has failed over to");
    drop(follower);
    let _follower = follow(&site, &new.url());
    ok(&site, "import finish");
    assert_same(new.port, port(&site));
}

#[test]
fn a_batch_of_jobs_takes_few_reads() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = Site::start(1);
    run_unreplicated(
        &source,
        "for i = 1, 5000 do redis.call('rpush', 'list', i) redis.call('xadd', 'stream', i, 'a', 'b') \
         redis.call('zadd', 'due', i, i) end",
    );
    let _follower = follow(&site, &source.url());
    let reads =
        || site.cluster.nodes[0].metric(r#"flotilla_requests_total{api="native",code="ok",op="read"}"#);
    let mut writes = 0;
    for (job, writes_per_job) in [
        ("redis.call('lpush', 'list', i) redis.call('rpop', 'list')", 2),
        (
            "redis.call('lpush', 'list', i) redis.call('ltrim', 'list', 0, 4999)",
            2,
        ),
        ("redis.call('xadd', 'stream', 'maxlen', 5000, '*', 'a', 'b')", 1),
        // The first of these deletes most of the stream.
        ("redis.call('xadd', 'stream', 'maxlen', 1000, '*', 'a', 'b')", 1),
        (
            "redis.call('zadd', 'due', 5000 + i, 'job' .. i) redis.call('zpopmin', 'due')",
            2,
        ),
    ] {
        // The series is missing until the first read.
        let before = reads().max(0.0);
        let script = format!("for i = 1, 300 do {job} end");
        ask::<()>(&mut connect(source.port), "EVAL KEY 0", script.as_bytes());
        writes += 300 * writes_per_job;
        wait_until("the follower has run the jobs", || {
            let status = ok(&site, "import status --spool flotilla-spool -o json");
            status.parse::<serde_json::Value>().unwrap()["items"][0]["appliedWrites"] == writes
        });
        let count = reads() - before;
        assert!((1.0..=10.0).contains(&count), "{count} reads for {job}");
    }
    ok(&site, "import finish");
    assert_same(source.port, port(&site));
}

#[test]
fn ordinary_certificates_are_accepted_and_their_names_are_checked() {
    let site = start(1);
    let openssl = |line: &str| {
        let mut command = Command::new("openssl");
        let output = command.args(line.split(' ')).current_dir(site.path("")).output();
        assert!(output.expect("OpenSSL is installed").status.success(), "{line}");
    };
    for name in ["own", "other"] {
        openssl(&format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
             -addext keyUsage=digitalSignature,keyCertSign -keyout {name}.key -out {name}.crt"
        ));
    }
    // Without extensions, OpenSSL before 3.2 writes X.509 version 1.
    openssl("req -new -key own.key -subj /O=shop/CN=localhost -out plain.csr");
    openssl("x509 -req -in plain.csr -CA own.crt -CAkey own.key -set_serial 2 -out plain.crt");
    let tls_port = free_ports(1)[0][0];
    let [certificate, key] = ["own.crt", "own.key"].map(|name| site.path(name).display().to_string());
    let flags = format!(
        "--tls-port {tls_port} --tls-cert-file {certificate} --tls-key-file {key} --tls-auth-clients no"
    );
    let source = RedisServer::start(REDIS_7_0, &flags, None);
    source.run("SET a 1");
    let import =
        |host: &str, flags: &str| format!("import rediss://{host}:{tls_port} --dry-run --source-ca {flags}");
    let plain = site.path("plain.crt").display().to_string();
    for change in [
        "PING",
        &format!("CONFIG SET tls-cert-file {plain}"),
        "CONFIG SET tls-protocols TLSv1.2",
    ] {
        source.run(change);
        ok(&site, &import("localhost", "own.crt"));
        ok(&site, &import("127.0.0.1", "own.crt --source-any-name"));
        assert_fails(
            &site.run(&import("127.0.0.1", "own.crt")),
            6,
            "add --source-any-name",
        );
        // This CA has the same name, but another key.
        assert_fails(
            &site.run(&import("localhost", "other.crt --source-any-name")),
            6,
            "check that --source-ca",
        );
    }
    source.run(&format!("CONFIG SET tls-ca-cert-file {certificate}"));
    source.run("CONFIG SET tls-auth-clients yes");
    let identity = "own.crt --source-cert plain.crt --source-key own.key";
    ok(&site, &import("localhost", identity));
}
