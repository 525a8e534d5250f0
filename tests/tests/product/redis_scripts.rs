//! Tests Lua scripts on a real cluster: their isolation, their limits, their cache, and the node on which they run.

#![cfg(test)]

use flotilla_tests::cluster::{Cluster, Node, WAIT_TIMEOUT, ask, wait_until};
use redis::{Commands, Connection, RedisResult};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Moves one unit between two accounts, which it does not declare. Returns the sum of both.
const TRANSFER: &str = "local from = redis.call('hincrby', ARGV[1], 'balance', -1) \
    redis.call('rpush', ARGV[1] .. ':log', ARGV[2]) \
    return from + redis.call('hincrby', ARGV[2], 'balance', 1)";

/// Two keys that lie in different ranges of a cluster with four ranges.
const ACCOUNTS: [&[u8]; 2] = [b"\x01account", b"\xf0account"];

pub(crate) fn connect(node: &Node) -> Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).unwrap();
    let mut connection = client.get_connection().unwrap();
    connection.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    wait_until("the node runs scripts in all ranges", || {
        let mut command = redis::cmd("EVAL");
        command
            .arg("return 1")
            .arg(2)
            .arg(&ACCOUNTS)
            .exec(&mut connection)
            .is_ok()
    });
    connection
}

#[test]
fn scripts_on_all_nodes_are_isolated_and_their_cache_survives_a_crash() {
    const ROUNDS: i64 = 40;
    let mut cluster = Cluster::start(3, 4, &[]);
    let mut loader = connect(&cluster.nodes[0]);
    let sha: String = redis::cmd("SCRIPT")
        .arg("LOAD")
        .arg(TRANSFER)
        .query(&mut loader)
        .unwrap();
    let transfer = |connection: &mut Connection, from: usize| -> RedisResult<i64> {
        let accounts = [ACCOUNTS[from], ACCOUNTS[1 - from]];
        redis::cmd("EVALSHA")
            .arg(&sha)
            .arg(0)
            .arg(&accounts)
            .query(connection)
    };
    thread::scope(|scope| {
        for (node, from) in cluster.nodes.iter().flat_map(|node| [(node, 0), (node, 1)]) {
            scope.spawn(move || {
                let mut connection = connect(node);
                let mut done = 0;
                wait_until("all transfers are done", || {
                    while done < ROUNDS {
                        match transfer(&mut connection, from) {
                            Ok(sum) => assert_eq!(sum, 0, "a script saw half of another"),
                            Err(error) if matches!(error.code(), Some("TRYAGAIN" | "CLUSTERDOWN")) => {
                                return false;
                            }
                            Err(error) => panic!("{error}"),
                        }
                        done += 1;
                    }
                    true
                });
            });
        }
    });

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::spawn);
    cluster.wait_ready();
    let mut connection = connect(&cluster.nodes[2]);
    for account in ACCOUNTS {
        let logged: i64 = connection.llen([account, b":log"].concat()).unwrap();
        assert_eq!(logged, 3 * ROUNDS, "each script took effect once");
    }
    assert_eq!(transfer(&mut connection, 0).unwrap(), 0);
}

#[test]
fn a_script_that_loops_delays_no_other_key_and_changes_nothing_when_it_is_killed() {
    let cluster = Cluster::start(1, 4, &["--limits-request-timeout", "60s"]);
    let [mut looping, mut other] = [(); 2].map(|()| connect(&cluster.nodes[0]));
    let looping = thread::spawn(move || {
        let script = "redis.call('set', KEYS[1], 1) while true do end";
        redis::cmd("EVAL").arg(script).arg(1).arg("a").exec(&mut looping)
    });
    // The script has run for some time when SCRIPT KILL succeeds, so these commands have run beside it.
    wait_until("the script is killed", || {
        let _: i64 = other.rpush("b", 1).unwrap();
        let mut read = redis::cmd("EVAL");
        assert_eq!(
            read.arg("return 7")
                .arg(1)
                .arg("c")
                .query::<i64>(&mut other)
                .unwrap(),
            7
        );
        assert_eq!(other.get::<_, Option<i64>>("a").unwrap(), None);
        redis::cmd("SCRIPT").arg("KILL").exec(&mut other).is_ok()
    });
    let error = looping.join().unwrap().unwrap_err().to_string();
    assert!(error.contains("killed by user"), "{error}");
    assert_eq!(other.incr::<_, _, i64>("a", 5).unwrap(), 5);
}

/// Takes the next number from a counter, and stores it in two keys that the script does not declare.
const DRAW: &str = "local number = redis.call('incr', KEYS[1]) \
    redis.call('hset', KEYS[1] .. ':' .. number, 'taken', 1) \
    redis.call('set', KEYS[1] .. ':last', number) \
    return number";

fn draw(connection: &mut Connection) -> RedisResult<i64> {
    redis::cmd("EVAL").arg(DRAW).arg(1).arg("n").query(connection)
}

/// Returns a cluster with one range, whose leader does not follow its clients. Node 1 leads it.
pub(crate) fn led_by_first_node() -> Cluster {
    let cluster = Cluster::start(3, 1, &[]);
    for line in ["balance pause", "range transfer-leader 2 --to 1 --wait"] {
        let words: Vec<&str> = line.split(' ').collect();
        wait_until(line, || {
            ask(cluster.dir.path(), &cluster.nodes[0], &words)
                .status
                .success()
        });
    }
    cluster
}

/// Runs [`DRAW`] through `node` until one run has needed a single call to another node.
fn wait_for_delegation(node: &Node, connection: &mut Connection) -> i64 {
    let mut number = 0;
    wait_until("a script needs one call", || {
        let before = node.metric("flotilla_requests_forwarded_total");
        number = draw(connection).unwrap();
        node.metric("flotilla_requests_forwarded_total") - before == 1.0
    });
    number
}

#[test]
fn scripts_through_a_follower_need_one_call_and_take_effect_once_when_the_leader_is_killed() {
    const CLIENTS: usize = 8;
    let mut cluster = led_by_first_node();
    let mut observer = connect(&cluster.nodes[2]);
    let first = wait_for_delegation(&cluster.nodes[2], &mut observer);
    let connections = [1, 2].repeat(CLIENTS / 2).into_iter();
    let connections: Vec<_> = connections.map(|at| connect(&cluster.nodes[at])).collect();
    let is_over = &AtomicBool::new(false);
    let mut numbers: Vec<i64> = thread::scope(|scope| {
        let run = |mut connection: Connection| {
            scope.spawn(move || {
                let draws = std::iter::repeat_with(|| draw(&mut connection));
                let mut numbers = Vec::new();
                for drawn in draws.take(100_000) {
                    match drawn {
                        Ok(number) => numbers.push(number),
                        Err(error) => assert!(
                            matches!(error.code(), Some("TRYAGAIN" | "CLUSTERDOWN")),
                            "{error}"
                        ),
                    }
                    if is_over.load(Ordering::Relaxed) {
                        break;
                    }
                }
                numbers
            })
        };
        let clients: Vec<_> = connections.into_iter().map(run).collect();
        let mut last = || observer.get::<_, i64>("n").unwrap_or(0);
        wait_until("scripts run", || last() > first + 200);
        let before = last();
        cluster.nodes[0].kill();
        wait_until("scripts run again", || last() > before + 400);
        is_over.store(true, Ordering::Relaxed);
        clients
            .into_iter()
            .flat_map(|client| client.join().unwrap())
            .collect()
    });
    numbers.sort_unstable();
    let last: i64 = observer.get("n:last").unwrap();
    assert!(
        numbers.into_iter().eq(first + 1..=last),
        "each script has taken one number"
    );
}

#[test]
fn a_slow_script_through_a_follower_is_killed_there() {
    let cluster = led_by_first_node();
    let [mut looping, mut other] = [(); 2].map(|()| connect(&cluster.nodes[1]));
    wait_for_delegation(&cluster.nodes[1], &mut other);
    let forwarded = || cluster.nodes[1].metric("flotilla_requests_forwarded_total");
    let before = forwarded();
    let looping = thread::spawn(move || {
        let script = "redis.call('set', KEYS[1], 1) while true do end";
        redis::cmd("EVAL").arg(script).arg(1).arg("a").exec(&mut looping)
    });
    wait_until("the script is delegated", || forwarded() > before);
    // One command must be enough, although the script is probably still at its leader.
    redis::cmd("SCRIPT").arg("KILL").exec(&mut other).unwrap();
    let error = looping.join().unwrap().unwrap_err().to_string();
    assert!(error.contains("killed by user"), "{error}");
    assert_eq!(other.get::<_, Option<i64>>("a").unwrap(), None);
}
