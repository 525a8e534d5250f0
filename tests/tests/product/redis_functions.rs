//! Tests functions on a real cluster: which version a call sees, where it runs, and what survives a crash.

#![cfg(test)]

use crate::redis_scripts::{connect, led_by_first_node};
use flotilla_tests::cluster::{Cluster, Node, wait_until};
use redis::{Connection, RedisResult, Value};
use std::thread;

/// Returns a library with one function of the same `name`, which has this `code`.
pub(crate) fn library(name: &str, code: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function(keys) {code} end)")
}

/// Loads the library `name`, whose function counts its calls in its key, and returns `version`.
pub(crate) fn load(connection: &mut Connection, name: &str, version: i64) {
    let source = library(name, &format!("redis.call('incr', keys[1]) return {version}"));
    wait_until("the library is loaded", || {
        redis::cmd("FUNCTION")
            .arg(("LOAD", "REPLACE", &source))
            .exec(connection)
            .is_ok()
    });
}

fn call(connection: &mut Connection, name: &str) -> RedisResult<i64> {
    redis::cmd("FCALL").arg((name, 1, "calls")).query(connection)
}

/// Returns the version of the function `name`, or `None` if it does not exist. It retries during a failover.
pub(crate) fn version_of(connection: &mut Connection, name: &str) -> Option<i64> {
    let mut version = None;
    wait_until("the function is called", || match call(connection, name) {
        Ok(found) => version.replace(found).is_none(),
        Err(error) => error.detail() == Some("Function not found"),
    });
    version
}

#[test]
fn every_node_calls_the_acknowledged_version_even_after_crashes() {
    let mut cluster = led_by_first_node();
    let mut connections: Vec<Connection> = cluster.nodes.iter().map(connect).collect();
    for version in 0..12 {
        let writer = &mut connections[version as usize % 3];
        let is_deleted = version % 4 == 2;
        if is_deleted {
            redis::cmd("FUNCTION").arg(("DELETE", "f")).exec(writer).unwrap();
        } else {
            load(writer, "f", version);
        }
        for connection in &mut connections {
            assert_eq!(version_of(connection, "f"), (!is_deleted).then_some(version));
        }
    }
    wait_until("a function needs only the call that delegates it", || {
        let forwarded = || cluster.nodes[1].metric("flotilla_requests_forwarded_total");
        let before = forwarded();
        (0..4).for_each(|_| assert_eq!(call(&mut connections[1], "f").unwrap(), 11));
        forwarded() - before <= 5.0
    });

    cluster.nodes[0].kill();
    assert_eq!(version_of(&mut connections[2], "f"), Some(11));
    load(&mut connections[1], "f", 12);
    assert_eq!(version_of(&mut connections[2], "f"), Some(12));
    redis::cmd("FLUSHALL").exec(&mut connections[2]).unwrap();

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::spawn);
    cluster.wait_ready();
    for node in &cluster.nodes {
        assert_eq!(version_of(&mut connect(node), "f"), Some(12));
    }
}

#[test]
fn a_function_that_loops_is_shown_delays_no_other_and_can_be_killed() {
    let cluster = Cluster::start(1, 4, &["--limits-request-timeout", "60s"]);
    let [mut looping, mut other] = [(); 2].map(|()| connect(&cluster.nodes[0]));
    load(&mut other, "f", 1);
    let source = library("spin", "redis.call('set', keys[1], 1) while true do end");
    redis::cmd("FUNCTION")
        .arg(("LOAD", source))
        .exec(&mut other)
        .unwrap();
    let looping = thread::spawn(move || redis::cmd("FCALL").arg(("spin", 1, "a")).exec(&mut looping));
    wait_until("the call is shown", || {
        let stats: Value = redis::cmd("FUNCTION").arg("STATS").query(&mut other).unwrap();
        format!("{stats:?}").contains("spin")
    });
    load(&mut other, "f", 2);
    assert_eq!(call(&mut other, "f").unwrap(), 2);
    wait_until("the function is killed", || {
        redis::cmd("FUNCTION").arg("KILL").exec(&mut other).is_ok()
    });
    let error = looping.join().unwrap().unwrap_err().to_string();
    assert!(error.contains("killed by user"), "{error}");
    assert!(!redis::cmd("EXISTS").arg("a").query::<bool>(&mut other).unwrap());
}
