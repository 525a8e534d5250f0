//! Tests tenants as their applications see them on real nodes: messages and notifications across nodes, Sentinel, the limit
//! on size, and caches. The gateway's own tests check the isolation command by command.

use crate::redis_differential::{Redis, VALKEY};
use flotilla_history::rng::Rng;
use flotilla_tests::cluster::tenants::connect;
use flotilla_tests::cluster::{Cluster, ask, wait_until};
use redis::{Commands, Connection, FromRedisValue, RedisResult};
use std::time::Duration;

/// Sends the command that consists of the words of `line`.
fn query<T: FromRedisValue>(connection: &mut Connection, line: &str) -> RedisResult<T> {
    let mut words = line.split(' ');
    redis::cmd(words.next().unwrap())
        .arg(Vec::from_iter(words))
        .query(connection)
}

/// Returns a numeric field of INFO.
fn info(connection: &mut Connection, field: &str) -> u64 {
    let text: String = query(connection, "INFO").unwrap();
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

#[test]
fn messages_events_and_scripts_reach_only_their_tenant_on_other_nodes() {
    let cluster = Cluster::start(2, 1, &[]);
    cluster.add_tenant("live", &[]);
    cluster.add_tenant("staging", &[]);
    let [near, far] = [&cluster.nodes[0], &cluster.nodes[1]];
    let names = ["default", "live", "staging"];
    let mut listeners = names.map(|name| connect(far, name).unwrap());
    let mut subscriptions = listeners.each_mut().map(|listener| {
        let mut subscription = listener.as_pubsub();
        subscription.psubscribe("*").unwrap();
        subscription
    });
    let mut writers = names.map(|name| connect(near, name).unwrap());
    let () = query(&mut writers[1], "CONFIG SET notify-keyspace-events E$").unwrap();
    let () = query(&mut writers[2], "CONFIG SET notify-keyspace-events El").unwrap();
    // The other node applies the setting a moment after it has confirmed it.
    for (at, probe) in [(1, "SET probe x"), (2, "RPUSH probe x")] {
        subscriptions[at]
            .set_read_timeout(Some(Duration::from_millis(500)))
            .unwrap();
        wait_until("events arrive", || {
            let () = query(&mut writers[at], probe).unwrap();
            subscriptions[at].get_message().is_ok()
        });
        subscriptions[at]
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
    }

    let events = [
        None,
        Some("__keyevent@0__:set string"),
        Some("__keyevent@0__:rpush list"),
    ];
    for (writer, name) in writers.iter_mut().zip(names) {
        let () = query(writer, "SET string x").unwrap();
        let () = query(writer, "RPUSH list x").unwrap();
        assert_eq!(query(writer, &format!("PUBLISH news {name}")), Ok(1));
    }
    for ((subscription, name), event) in subscriptions.iter_mut().zip(names).zip(events) {
        let mut expected = vec![format!("news {name}")];
        expected.extend(event.map(String::from));
        while !expected.is_empty() {
            let message = subscription.get_message().unwrap();
            let text = format!(
                "{} {}",
                message.get_channel_name(),
                message.get_payload::<String>().unwrap()
            );
            assert!(
                expected.contains(&text) || text.ends_with(" probe"),
                "{name} got {text}"
            );
            expected.retain(|other| *other != text);
        }
    }

    let sha: String = query(&mut writers[1], "SCRIPT LOAD return(1)").unwrap();
    let exists = names
        .map(|name| query::<[bool; 1]>(&mut connect(far, name).unwrap(), &format!("SCRIPT EXISTS {sha}")));
    assert_eq!(exists, [Ok([false]), Ok([true]), Ok([false])]);
}

#[test]
fn a_sentinel_announces_the_new_node_of_each_tenant() {
    let mut cluster = Cluster::start(3, 1, &[]);
    cluster.add_tenant("shop", &[]);
    let master = |connection: &mut Connection| {
        let address = query::<(String, u16)>(connection, "SENTINEL get-master-addr-by-name mymaster");
        address.ok().map(|(_, port)| port)
    };
    let mut first = None;
    wait_until("a node is chosen", || {
        first = master(&mut connect(&cluster.nodes[0], "shop").unwrap());
        first.is_some()
    });
    let chosen = cluster
        .nodes
        .iter()
        .position(|node| Some(node.resp_port) == first)
        .unwrap();
    let mut sentinel = connect(&cluster.nodes[(chosen + 1) % 3], "shop").unwrap();
    wait_until("the other node agrees", || master(&mut sentinel) == first);
    let mut announcements = sentinel.as_pubsub();
    announcements.subscribe("+switch-master").unwrap();

    cluster.nodes[chosen].kill();
    let text: String = announcements.get_message().unwrap().get_payload().unwrap();
    assert!(
        text.starts_with(&format!("mymaster 127.0.0.1 {} ", first.unwrap())),
        "{text}"
    );
}

#[test]
fn a_full_tenant_can_drain_its_queue_and_its_neighbours_go_on() {
    let cluster = Cluster::start(1, 1, &[]);
    cluster.add_tenant("full", &["--max-bytes", "2MiB"]);
    cluster.add_tenant("other", &[]);
    let [mut full, mut other, mut default] =
        ["full", "other", "default"].map(|name| connect(&cluster.nodes[0], name).unwrap());
    let job = "x".repeat(10_000);
    let mut pushes = (0..1000).map(|_| full.rpush::<_, _, ()>("queue", &job));
    let refusal = pushes
        .find_map(Result::err)
        .expect("five times the limit does not fit");
    assert_eq!(refusal.code(), Some("OOM"));
    assert_eq!(info(&mut full, "maxmemory"), 2 << 20);
    assert!((2 << 20..3 << 20).contains(&info(&mut full, "used_memory")));
    let error = query::<()>(&mut full, "EVAL return(redis.call('incr','n')) 0").unwrap_err();
    assert!(
        error.to_string().contains("command not allowed when used memory"),
        "{error}"
    );
    for neighbour in [&mut other, &mut default] {
        assert_eq!(neighbour.rpush("queue", &job), Ok(1));
    }

    assert_eq!(
        query(&mut full, "BLMOVE queue taken LEFT RIGHT 1"),
        Ok(job.clone())
    );
    let take = "EVAL redis.call('lpop','queue');return(redis.call('incr','done')) 0";
    assert_eq!(query(&mut full, take), Ok(1));
    let () = query(&mut full, "LPOP queue 150").unwrap();
    wait_until("the tenant takes writes again", || {
        full.set::<_, _, ()>("k", "v").is_ok()
    });
}

/// Draws numbers below a bound with the Zipfian distribution of YCSB.
struct Zipf {
    /// The sums of the weights of the first numbers.
    sums: Vec<f64>,
    rng: Rng,
}

impl Zipf {
    fn new(count: usize) -> Zipf {
        let weights = (1..=count).map(|rank| (rank as f64).powf(-0.99));
        let sums = weights.scan(0.0, |sum, weight| {
            *sum += weight;
            Some(*sum)
        });
        Zipf {
            sums: sums.collect(),
            rng: Rng::new(7),
        }
    }

    fn draw(&mut self) -> usize {
        let point = self.rng.below(1 << 40) as f64 / (1_u64 << 40) as f64 * self.sums[self.sums.len() - 1];
        self.sums.partition_point(|sum| *sum < point)
    }
}

/// The length of the cached values, and the number of reads in one pipeline.
const VALUE_BYTES: usize = 1000;
const BATCH: usize = 100;

/// Reads `reads` of `keys` Zipfian keys through the `connections` in turn, and writes those that are missing. Returns the
/// hit rate of the second half. `observe` is called after every twentieth pipeline.
fn hit_rate(
    connections: &mut [Connection],
    keys: usize,
    reads: usize,
    mut observe: impl FnMut(&mut Connection),
) -> f64 {
    let mut zipf = Zipf::new(keys);
    let value = "v".repeat(VALUE_BYTES);
    let mut hits = 0;
    for batch in 0..reads / BATCH {
        let connection = &mut connections[batch % connections.len()];
        // The hot keys sort together, which is the worst case for a sweep in key order.
        let names: Vec<String> = (0..BATCH).map(|_| format!("page:{:08}", zipf.draw())).collect();
        let found: Vec<Option<String>> = connection.mget(&names).unwrap();
        let mut fills = redis::pipe();
        for (name, found) in names.iter().zip(found) {
            match found {
                Some(_) => hits += usize::from(batch >= reads / BATCH / 2),
                None => drop(fills.set(name, &value)),
            }
        }
        if !fills.is_empty() {
            fills.exec(connection).expect("a cache refuses no write");
        }
        if batch % 20 == 0 {
            observe(connection);
        }
    }
    hits as f64 / (reads / 2) as f64
}

/// Runs a cache of `megabytes` on `nodes` under a load over ten times its size, and compares it with Valkey.
fn compare_cache(nodes: usize, megabytes: usize) {
    let limit = (megabytes << 20) as u64;
    let keys = 10 * (megabytes << 20) / VALUE_BYTES;
    let cluster = Cluster::start(nodes, 1, &[]);
    cluster.add_tenant("pages", &["--max-bytes", &format!("{megabytes}MiB"), "--cache"]);
    let mut default = connect(&cluster.nodes[0], "default").unwrap();
    let () = default.set("page:99999999", "kept").unwrap();
    let mut connections: Vec<Connection> = cluster
        .nodes
        .iter()
        .map(|node| connect(node, "pages").unwrap())
        .collect();
    let mut counts: Vec<u64> = Vec::new();
    let ours = hit_rate(&mut connections, keys, 3 * keys, |connection| {
        counts.push(query(connection, "DBSIZE").unwrap())
    });
    // The number of keys gives the size independently of the node's own measurement.
    let largest = counts.iter().max().unwrap() * (VALUE_BYTES as u64 + 13);
    assert!(largest <= limit * 12 / 10, "the cache had {largest} bytes");
    assert!(
        connections
            .iter_mut()
            .map(|connection| info(connection, "evicted_keys"))
            .sum::<u64>()
            > 0
    );
    assert_eq!(default.get("page:99999999"), Ok("kept".to_owned()));

    let late = &counts[counts.len() / 2..];
    let kept = late.iter().sum::<u64>() / late.len() as u64;
    let valkey = Redis::of(VALKEY);
    let mut theirs = [valkey.connection()];
    // Valkey gets the memory that it needs for the same number of keys, and for the buffers of one pipeline.
    for number in 0..kept {
        let () = theirs[0]
            .set(format!("fill:{number:08}"), "v".repeat(VALUE_BYTES))
            .unwrap();
    }
    let memory = info(&mut theirs[0], "used_memory") + (2 * BATCH * VALUE_BYTES) as u64;
    let () = query(&mut theirs[0], "FLUSHALL SYNC").unwrap();
    let () = query(
        &mut theirs[0],
        &format!("CONFIG SET maxmemory {memory} maxmemory-policy allkeys-lru"),
    )
    .unwrap();
    let lru = hit_rate(&mut theirs, keys, 3 * keys, |_| {});
    let their_keys: u64 = query(&mut theirs[0], "DBSIZE").unwrap();
    println!(
        "hit rate {ours:.3} with {kept} keys and at most {largest} bytes; Valkey has {lru:.3} with {their_keys} keys"
    );
    assert!(
        their_keys >= kept * 95 / 100,
        "Valkey had too few keys for a comparison"
    );
    assert!(
        ours >= 0.9 * lru,
        "the hit rate is {ours:.3}, and Valkey's is {lru:.3}"
    );
}

#[test]
fn a_cache_stays_near_its_limit_and_keeps_its_hot_keys() {
    compare_cache(1, 2);
}

#[test]
fn long_run_a_cache_keeps_the_keys_that_are_hot_on_any_node() {
    compare_cache(3, 16);
}

#[test]
fn a_lower_limit_shrinks_an_idle_cache_outside_all_tenants() {
    let cluster = Cluster::start(1, 1, &[]);
    cluster.add_tenant("store", &[]);
    let [mut default, mut store] = ["default", "store"].map(|name| connect(&cluster.nodes[0], name).unwrap());
    let pairs: Vec<(usize, String)> = (0..400).map(|key| (key, "v".repeat(10_000))).collect();
    for connection in [&mut default, &mut store] {
        let () = connection.mset(&pairs).unwrap();
    }
    let words = ["tenant", "set", "default", "--max-bytes", "1MiB", "--cache"];
    assert!(
        ask(cluster.dir.path(), &cluster.nodes[0], &words)
            .status
            .success()
    );
    wait_until("the cache has shrunk", || {
        (80..105).contains(&query::<u64>(&mut default, "DBSIZE").unwrap())
    });
    assert_eq!(query(&mut store, "DBSIZE"), Ok(400));
    let policy: [String; 2] = query(&mut default, "CONFIG GET maxmemory-policy").unwrap();
    assert_eq!(policy[1], "allkeys-lru");
}
