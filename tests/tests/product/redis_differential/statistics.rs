//! Compares the counters of INFO with those of Redis.

use super::REFERENCE;
use crate::migration::server::{RedisServer, ask, connect};
use flotilla_tests::cluster::{Cluster, wait_until};
use redis::Connection;
use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpStream;

/// Commands that succeed, fail or are rejected, alone and in transactions. `_` stands for a space within a word.
const COMMANDS: &str = "NOSUCH a; GET; SET a b; GET a; LPUSH a x; HGET a f; SET a b NOSUCH; \
    CONFIG NOSUCH; CONFIG GET; CONFIG GET maxmemory; \
    MULTI; INCR a; GET a; SET a b NOSUCH; EXEC; MULTI; GET; SET b 1; EXEC; MULTI; SET c 1; DISCARD; EXEC; \
    WATCH a; SET a c; MULTI; DEL a; EXEC; MULTI; EVAL return_{err='QUEUED_x'} 0; INCR a; EXEC; \
    EVAL return_{err='MINE_x'} 0; AUTH nobody x; AUTH u p; GET a; HSET x f v; PUBLISH c m; SET x 1";

/// Returns the counters that both servers must agree on, without their times.
fn counters(link: &mut Connection) -> BTreeMap<String, String> {
    let info: String = ask(link, "INFO all", b"");
    let compared = [
        "cmdstat_",
        "errorstat_",
        "total_error_replies",
        "acl_access_denied_",
        "total_blocking_keys",
    ];
    // Redis counts INFO and CONFIG RESETSTAT only after they have run. The other two fields exist in only one server.
    let others = [
        "cmdstat_info",
        "cmdstat_config|resetstat",
        "acl_access_denied_db",
        "acl_access_denied_tls_cert",
    ];
    let fields = info.lines().filter_map(|line| line.split_once(':'));
    fields
        .filter(|(name, _)| compared.iter().any(|start| name.starts_with(start)) && !others.contains(name))
        .map(|(name, value)| {
            let counts: Vec<&str> = value
                .split(',')
                .filter(|part| !part.starts_with("usec"))
                .collect();
            (name.to_owned(), counts.join(","))
        })
        .collect()
}

#[test]
fn calls_errors_denials_and_blocking_keys_count_as_in_redis() {
    let redis = RedisServer::start(REFERENCE, "", None);
    let cluster = Cluster::start(1, 1, &[]);
    let [theirs, ours] = [redis.port, cluster.nodes[0].resp_port].map(|port| {
        let admin = &mut connect(port);
        let link = &mut connect(port);
        ask::<()>(admin, "ACL SETUSER u on >p ~x* +@all -hset", b"");
        ask::<()>(admin, "XGROUP CREATE s g 0 MKSTREAM", b"");
        let mut blocked = Vec::new();
        for command in [
            "BLPOP l m 0",
            "BLPOP l 0",
            "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
        ] {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            write!(stream, "{command}\r\n").unwrap();
            blocked.push(stream);
        }
        wait_until("the clients are blocked", || {
            ask::<String>(admin, "INFO clients", b"").contains("blocked_clients:3")
        });
        ask::<()>(admin, "CONFIG RESETSTAT", b"");

        for line in COMMANDS.split("; ") {
            let words: Vec<String> = line.split(' ').map(|word| word.replace('_', " ")).collect();
            // Other tests compare the replies.
            let _ = redis::Cmd::new().arg(words).exec(link);
        }
        let counted = counters(admin);
        ask::<()>(admin, "CONFIG RESETSTAT", b"");
        [counted, counters(admin)]
    });
    assert_eq!(theirs[0]["total_error_replies"], "19");
    assert_eq!(ours, theirs);
}
