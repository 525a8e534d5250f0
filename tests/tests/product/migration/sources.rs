//! Moves from a Redis Cluster, from a Redis that hides the commands of replicas, and from a replica.

use super::page::Operator;
use super::server::{RedisServer, ask, assert_same, assert_same_as_all, connect};
use super::{REDIS_7_0, follow, info, ok, port, start, wait_for_replica};
use crate::backups::site::assert_fails;
use flotilla_tests::cluster::{free_ports, wait_until};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Sender, TryRecvError, channel};
use std::thread::JoinHandle;

/// The flags of a server that lacks the commands which hosted services hide.
pub(super) const HOSTED: &str = "--rename-command PSYNC hidden1 --rename-command SYNC hidden2 --rename-command CONFIG hidden3 \
    --rename-command REPLCONF hidden4";

/// One job in each of three kinds of queues. The queues keep a backlog, and the stream keeps pending entries.
const JOB: [&str; 8] = [
    "LPUSH {TAG}wait NUMBER again",
    "LMOVE {TAG}wait {TAG}active RIGHT LEFT",
    "LTRIM {TAG}active 0 20",
    "ZADD {TAG}due NUMBER NUMBER",
    "ZREMRANGEBYRANK {TAG}due 0 -200",
    "XADD {TAG}events MAXLEN ~ 300 NUMBER-1 job NUMBER",
    "XREADGROUP GROUP workers one COUNT 1 STREAMS {TAG}events >",
    "XACK {TAG}events workers ROUNDED-1",
];

/// Tags whose slots lie in the first, the second and the last third.
const TAGS: [&str; 3] = ["b", "c", "a"];

/// Starts a Redis Cluster with a primary for each of `slots`, and then further nodes without slots.
fn start_redis_cluster(slots: &[&str], count: usize) -> Vec<RedisServer> {
    let buses: Vec<u16> = free_ports(count).iter().map(|ports| ports[0]).collect();
    let start = |bus: &u16| {
        RedisServer::start(
            REDIS_7_0,
            &format!("--cluster-enabled yes --cluster-port {bus}"),
            None,
        )
    };
    let nodes: Vec<RedisServer> = buses.iter().map(start).collect();
    for (at, node) in nodes.iter().enumerate() {
        node.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1));
        if let Some(slots) = slots.get(at) {
            node.run(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
        }
        for (other, bus) in nodes.iter().zip(&buses).take(at) {
            node.run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", other.port));
        }
    }
    for node in &nodes {
        wait_until("the Redis Cluster has formed", || {
            let listed = info(node, "CLUSTER NODES");
            let is_complete = listed.lines().count() == count && !listed.contains("handshake");
            is_complete && info(node, "CLUSTER INFO").contains("cluster_state:ok")
        });
    }
    nodes
}

/// Applications that use a source: a worker and a producer of BullMQ, and a thread that runs [`JOB`].
struct Applications {
    processes: Vec<Child>,
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Applications {
    fn start(ports: Vec<u16>, folder: &Path) -> Applications {
        let spawn = |role: &str| {
            Command::new("node")
                .args(["bullmq_jobs.cjs", role, &ports[0].to_string(), "--faults"])
                .args((ports.len() > 1).then_some("--cluster"))
                .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients"))
                .env("JOBS_DONE", folder.join("done"))
                .env("JOBS_ACKNOWLEDGED", folder.join("acknowledged"))
                .stdin(Stdio::null())
                .spawn()
                .expect("Node.js is installed")
        };
        let processes = vec![spawn("work"), spawn("produce")];
        let (running, stopped) = channel::<()>();
        let thread = std::thread::spawn(move || {
            let mut links: Vec<_> = ports.into_iter().map(connect).collect();
            // Only the node that has the slot accepts a command.
            let mut run = |line: &str| {
                let words: Vec<&str> = line.split(' ').collect();
                links
                    .iter_mut()
                    .any(|link| redis::Cmd::new().arg(&words).exec(link).is_ok())
            };
            for tag in TAGS {
                assert!(run(&format!("XGROUP CREATE {{{tag}}}events workers 0 MKSTREAM")));
            }
            for number in (1_usize..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
                for line in JOB {
                    let line = line
                        .replace("TAG", TAGS[number % 3])
                        .replace("NUMBER", &number.to_string());
                    run(&line.replace("ROUNDED", &(number / 2 * 2).to_string()));
                }
                // pace: The load must leave processor time for the cluster.
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        let applications = Applications {
            processes,
            thread: Some((running, thread)),
        };
        wait_for_jobs(folder, 1);
        applications
    }

    /// Stops the applications, and waits until the short-lived keys of BullMQ have left the `primaries`.
    fn stop(mut self, primaries: &[u16]) {
        let (running, thread) = self.thread.take().expect("the thread runs");
        drop(running);
        thread.join().expect("the load succeeds");
        drop(self);
        for mut link in primaries.iter().copied().map(connect) {
            wait_until("the locks have expired", || {
                let keys: Vec<String> = ask(&mut link, "KEYS bull:*", b"");
                keys.iter()
                    .all(|key| ask::<i64>(&mut link, "PTTL KEY", key.as_bytes()) == -1)
            });
        }
    }
}

impl Drop for Applications {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// A thread that repeats a command until it is dropped. `NUMBER` in the command stands for a counter.
struct Writes(Option<(Sender<()>, JoinHandle<()>)>);

impl Writes {
    fn start(port: u16, line: &'static str) -> Writes {
        let (running, stopped) = channel::<()>();
        let mut link = connect(port);
        let thread = std::thread::spawn(move || {
            for number in (0_u32..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
                ask::<()>(&mut link, &line.replace("NUMBER", &number.to_string()), b"");
                // pace: The load must leave processor time for the cluster.
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        Writes(Some((running, thread)))
    }
}

impl Drop for Writes {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            assert!(
                thread.join().is_ok() || std::thread::panicking(),
                "the load fails"
            );
        }
    }
}

/// Waits until BullMQ has done `count` further jobs.
fn wait_for_jobs(folder: &Path, count: usize) {
    let done = || {
        std::fs::read_to_string(folder.join("done"))
            .unwrap_or_default()
            .lines()
            .count()
    };
    let before = done();
    wait_until("BullMQ does jobs", || done() >= before + count);
}

#[test]
fn long_run_jobs_move_from_a_redis_cluster_by_the_manual() {
    let nodes = start_redis_cluster(&["0 5460", "5461 10922", "10923 16383"], 4);
    let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
    let replica = &nodes[3];
    replica.run(&format!("CLUSTER REPLICATE {}", info(&nodes[0], "CLUSTER MYID")));
    wait_until("all nodes know the replica, which has its keys", || {
        info(replica, "INFO replication").contains("master_link_status:up")
            && nodes
                .iter()
                .all(|node| info(node, "CLUSTER NODES").contains("slave"))
    });
    let mut operator = Operator::start(ports[0]);
    let applications = Applications::start(ports.clone(), operator.folder());
    operator.run("1. Check");
    operator.run("2. Copy and follow");
    operator.wait_for_writes(1000);

    replica.run("CLUSTER FAILOVER");
    wait_until("the node in the URL has become a replica", || {
        info(&nodes[0], "INFO replication").contains("master_link_status:up")
    });
    operator.wait_for_writes(1000);
    // This kills the follower, and resumes it.
    operator.run("2. Copy and follow");
    wait_for_jobs(operator.folder(), 10);

    applications.stop(&ports[1..]);
    operator.wait_for_writes(0);
    let printed = operator.run("3. Switch");
    assert!(
        printed.contains("no difference") && !printed.contains("warning"),
        "{printed}"
    );
    assert_same_as_all(&ports[1..], operator.dev.resp_port);
    drop(nodes);
    operator.assert_follower_succeeds();
}

#[test]
fn long_run_jobs_move_from_a_hosted_redis_by_the_manual() {
    let source = RedisServer::filled(REDIS_7_0, &format!("{HOSTED} --notify-keyspace-events EA"));
    let mut operator = Operator::start(source.port);
    let applications = Applications::start(vec![source.port], operator.folder());
    operator.run("1. Check");
    assert!(
        operator
            .run("2. Copy and follow")
            .contains("will compare all keys")
    );
    operator.wait_for_writes(50);

    source.run("MULTI; CLIENT KILL TYPE pubsub; DEL k1; RENAME z9000 renamed; EXEC");
    operator.wait_for_writes(50);
    // This kills the follower, and resumes it.
    operator.run("2. Copy and follow");
    wait_for_jobs(operator.folder(), 10);
    source.run("SELECT 3; FLUSHDB");

    applications.stop(&[source.port]);
    let printed = operator.run("3. Switch");
    assert!(
        printed.contains("no difference") && !printed.contains("warning"),
        "{printed}"
    );
    assert_same(source.port, operator.dev.resp_port);
    drop(source);
    operator.assert_follower_succeeds();
}

#[test]
fn long_run_a_follower_copies_again_after_a_slot_has_moved() {
    let nodes = start_redis_cluster(&["0 8191", "8192 16383"], 2);
    let [from, to] = [0, 1].map(|at| info(&nodes[at], "CLUSTER MYID"));
    let site = start(1);
    nodes[0].run("SET b 1");
    nodes[1].run("SET a 2");
    assert!(ok(&site, &format!("import {} --dry-run", nodes[1].url())).contains("would import 2 keys"));
    let follower = follow(&site, &nodes[1].url());

    nodes[1].run(&format!("CLUSTER SETSLOT 3300 IMPORTING {from}"));
    nodes[0].run(&format!(
        "CLUSTER SETSLOT 3300 MIGRATING {to}; MIGRATE 127.0.0.1 {} b 0 60000",
        nodes[1].port
    ));
    follower.wait_for_remark("so all keys are copied again");
    assert_fails(
        &site.run(&format!("import {} --dry-run", nodes[1].url())),
        4,
        "is moving a slot",
    );
    for node in nodes.iter().rev() {
        node.run(&format!("CLUSTER SETSLOT 3300 NODE {to}"));
    }
    nodes[1].run("INCR b");
    wait_until("the follower has finished", || {
        site.run("import finish").code == Some(0)
    });
    assert_same_as_all(&[nodes[0].port, nodes[1].port], port(&site));
}

#[test]
fn a_source_without_psync_and_notifications_is_complete_after_the_finish() {
    let source = RedisServer::start(REDIS_7_0, HOSTED, None);
    let site = start(1);
    source.run(
        "MSET gone 1 changed 1 renewed 1; XADD jobs 1 a b; XGROUP CREATE jobs g 0; SELECT 2; SET flushed 1",
    );
    let follower = follow(&site, &source.url());
    follower.wait_for_remark("will compare all keys");
    source.run(
        "DEL gone; RPUSH new a; SET changed 2; PEXPIREAT renewed 4102444800000; \
         XREADGROUP GROUP g one STREAMS jobs >; SELECT 2; FLUSHDB",
    );
    let verified = site.run(&format!("import verify {} --all", source.url()));
    for text in [
        "`gone` in database 0 is only in the cluster",
        "`new` in database 0 is missing",
        "`changed` in database 0 has another value",
        "`renewed` in database 0 has another deadline",
        "`jobs` in database 0 has other consumer groups",
        "`flushed` in database 2",
    ] {
        assert_fails(&verified, 4, text);
    }

    // These keys never change again, so each is equal as soon as it is copied.
    let application = Writes::start(source.port, "SET jobNUMBER 1");
    assert_fails(&site.run("import finish"), 4, "is still being written");
    drop(application);
    ok(&site, "import finish");
    assert_same(source.port, port(&site));
}

#[test]
fn a_replica_is_followed_and_the_copy_survives_the_loss_of_its_keys() {
    let primary = RedisServer::start(REDIS_7_0, "", None);
    primary.run("MSET a 1 b 2 c 3");
    let flags = format!(
        "--replicaof 127.0.0.1 {} --notify-keyspace-events KEA",
        primary.port
    );
    let replica = RedisServer::start(REDIS_7_0, &flags, None);
    wait_for_replica(&replica);
    let site = start(1);
    let follower = follow(&site, &replica.url());
    // The pause also holds back the writes of the primary, while the link stays up.
    replica.run("CLIENT PAUSE 600000 WRITE");
    primary.run("INCR a");
    assert_fails(&site.run("import finish"), 4, "lags behind its primary");
    replica.run("CLIENT UNPAUSE");
    wait_until("the follower has copied the key again", || {
        ok(&site, "import status").contains("applied 1 write")
    });
    ok(&site, &format!("import verify {} --all", primary.url()));
    drop(follower);

    let empty = RedisServer::start(REDIS_7_0, HOSTED, None);
    assert_fails(
        &site.run(&format!("import --follow {}", empty.url())),
        4,
        "has 0 keys, but the copy has 3",
    );
    assert!(ok(&site, "import finish --force").contains("not compared"));
    assert_same(primary.port, port(&site));
}

#[test]
fn a_replica_counts_as_complete_only_if_the_first_primary_confirms_that() {
    let primary = RedisServer::start(REDIS_7_0, "", None);
    let replica_of = |server: &RedisServer| {
        let replica = RedisServer::start(REDIS_7_0, &format!("--replicaof 127.0.0.1 {}", server.port), None);
        wait_for_replica(&replica);
        replica
    };
    let middle = replica_of(&primary);
    let last = replica_of(&middle);
    let site = start(1);
    let follower = follow(&site, &last.url());
    middle.run("CLIENT PAUSE 600000 WRITE");
    primary.run("SET a 1");
    assert_fails(&site.run("import finish"), 4, "lags behind its primary");
    middle.run("CLIENT UNPAUSE");
    wait_until("the write has arrived", || {
        info(&last, "INFO keyspace").contains("keys=1")
    });

    // The links of the replicas stay up, but no further client can log in.
    primary.run("CONFIG SET requirepass other");
    let unconfirmed = "may lack the last writes of its primary";
    assert_fails(&site.run("import finish"), 4, unconfirmed);
    drop(follower);
    ok(&site, "import finish --force");
    assert_same(last.port, port(&site));
    for command in ["import", "import verify"] {
        assert_fails(&site.run(&format!("{command} {}", last.url())), 6, unconfirmed);
    }
}

#[test]
fn a_finish_without_psync_refuses_a_busy_source_but_ignores_a_heartbeat() {
    let flags = format!("{HOSTED} --notify-keyspace-events EA --repl-backlog-size 1mb");
    let source = RedisServer::start(REDIS_7_0, &flags, None);
    let site = start(1);
    let fill = b"for i = 1, 3000 do redis.call('set', 'k' .. i, i) end";
    ask::<()>(&mut connect(source.port), "EVAL KEY 0", fill);
    let checked = site.run(&format!("import {} --dry-run", source.url()));
    assert!(
        checked.code == Some(0) && !checked.stderr.contains("repl-backlog-size"),
        "{checked:?}"
    );
    let follower = follow(&site, &source.url());

    let _heartbeat = Writes::start(source.port, "INCR ElastiCacheMasterReplicationTimestamp");
    let application = Writes::start(source.port, "INCR jobs");
    assert_fails(&site.run("import finish"), 4, "it has run `incrby jobs`");
    drop(application);
    ok(&site, "import finish");
    let jobs = |port| ask::<u64>(&mut connect(port), "GET jobs", b"");
    assert_eq!(jobs(port(&site)), jobs(source.port));
    source.run("DEL k1");
    follower.wait_for_remark("`del k1` after the switch");
}

#[test]
fn a_comparison_reports_what_the_user_may_not_read() {
    let source = RedisServer::start(REDIS_7_0, "", None);
    let site = start(1);
    source.run("SET a 1; ACL SETUSER mover on >secret ~* +@all -pexpiretime");
    let url = format!("redis://mover:secret@127.0.0.1:{}", source.port);
    ok(&site, &format!("import {url} --database 9"));
    assert_eq!(ok(&site, "kv get a --database 9"), "1");
    source.run("SELECT 2; SET b 2");
    assert_fails(
        &site.run(&format!("import {url} --database 2")),
        4,
        "databases 0, 2",
    );
    ok(&site, "kv del a --database 9");
    ok(&site, &format!("import {url}"));
    let verified = site.run(&format!("import verify {url}"));
    assert!(
        verified.code == Some(0) && verified.stderr.contains("refuses PEXPIRETIME"),
        "{verified:?}"
    );
    source.run("ACL SETUSER mover -dump");
    assert_fails(&site.run(&format!("import verify {url}")), 75, "refuses DUMP");
}

#[test]
fn a_finish_without_psync_notices_a_failover_and_an_emptied_replica() {
    let old = RedisServer::start(REDIS_7_0, "", None);
    let new = RedisServer::start(REDIS_7_0, &format!("--replicaof 127.0.0.1 {}", old.port), None);
    let site = start(1);
    old.run("MSET a 1 b 2 c 3; WAIT 1 30000; ACL SETUSER default -psync");
    let follower = follow(&site, &old.url());
    new.run("REPLICAOF NO ONE; INCR a");
    wait_until("the old primary has lost its replica", || {
        info(&old, "INFO replication").contains("connected_slaves:0")
    });
    assert_fails(&site.run("import finish"), 4, "has failed over to");
    drop(follower);

    // The process is the same, but it now has the keys of a primary that has started empty.
    let empty = RedisServer::start(REDIS_7_0, "", None);
    old.run(&format!("REPLICAOF 127.0.0.1 {}", empty.port));
    wait_until("the replica has synchronized", || {
        info(&old, "INFO replication").contains("master_link_status:up")
    });
    assert_fails(
        &site.run(&format!("import --follow {}", old.url())),
        4,
        "has 0 keys, but the copy has 3",
    );
}
