//! Tests that a follower changes neither the failovers, the durability nor the shutdown of its source.

use super::server::{RedisServer, ask, assert_same, connect};
use super::{REDIS_7_0, follow, info, ok, port, start, wait_for_replica};
use crate::backups::site::assert_fails;
use flotilla_tests::cluster::wait_until;

fn replica_of(primary: &RedisServer) -> RedisServer {
    let replica = RedisServer::start(
        REDIS_7_0,
        &format!("--replicaof 127.0.0.1 {}", primary.port),
        None,
    );
    wait_for_replica(&replica);
    replica
}

#[test]
fn neither_wait_nor_failover_counts_on_a_follower() {
    let primary = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    let follower = follow(&site, &primary.url());
    primary.run("FAILOVER");
    follower.wait_for_remark("run FAILOVER ABORT");
    primary.run("FAILOVER ABORT");
    wait_until("the follower has reconnected", || {
        ok(&site, "import status").starts_with("following")
    });
    let replica = replica_of(&primary);
    replica.run("CLIENT PAUSE 600000 WRITE");
    let link = &mut connect(primary.port);
    ask::<()>(link, "INCR jobs", b"");
    primary.run("FAILOVER");
    wait_until("the follower has applied the write", || {
        ok(&site, "import status").contains("applied 1 write")
    });
    // The follower acknowledges several times within this timeout.
    assert_eq!(ask::<u64>(link, "WAIT 1 1000", b""), 0);
    replica.run("CLIENT UNPAUSE");
    wait_until("the replica is promoted", || {
        info(&replica, "INFO replication").contains("role:master")
    });
}

#[test]
fn a_follower_neither_replaces_a_replica_nor_delays_a_shutdown() {
    let flags = "--min-replicas-to-write 1 --shutdown-timeout 3600";
    let primary = RedisServer::start(REDIS_7_0, flags, None);
    let replica = replica_of(&primary);
    let site = start(1);
    let follower = follow(&site, &primary.url());
    drop(replica);
    follower.wait_for_remark("in place of a missing replica");
    let write = || {
        redis::cmd("SET")
            .arg(("last", 1))
            .exec(&mut connect(primary.port))
    };
    wait_until("the source refuses writes", || {
        write().is_err_and(|error| error.code() == Some("NOREPLICAS"))
    });

    primary.run("CONFIG SET min-replicas-to-write 0");
    wait_until("the follower has reconnected", || {
        ok(&site, "import status").starts_with("following")
    });
    primary.run("SET last 2");
    primary.shut_down();
    drop(follower);
    ok(&site, "import finish --force");
    assert_eq!(ask::<u64>(&mut connect(port(&site)), "GET last", b""), 2);
}

#[test]
fn a_follower_disconnects_from_a_busy_source_and_finishes_only_after_it_has_reconnected() {
    let primary = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    let follower = follow(&site, &primary.url());
    primary.run("SET count 0; CONFIG SET min-replicas-to-write 1");
    let link = &mut connect(primary.port);
    wait_until("the source refuses writes", || {
        redis::cmd("INCR").arg("count").exec(link).is_err()
    });
    follower.wait_for_remark("in place of a missing replica");
    assert_fails(&site.run("import finish"), 4, "change min-replicas-to-write");
    primary.run("CONFIG SET min-replicas-to-write 0");
    wait_until("the follower has reconnected", || {
        ok(&site, "import status").starts_with("following")
    });
    ok(&site, "import finish");
    assert_same(primary.port, port(&site));
}
