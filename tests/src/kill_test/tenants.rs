//! The kill test's run with tenants, which has a cluster of its own.
//!
//! Three tenants use the same keys while nodes are killed. Each appends numbered items to one list, and counts them in the
//! same transaction. Meanwhile a fourth tenant is flushed again and again, and a cache evicts. In the end, each list must have
//! every acknowledged item once and in order, and nothing of another tenant.

use crate::cluster::tenants::{connect, connect_at};
use crate::cluster::{Cluster, Node, wait_until};
use flotilla_history::rng::Rng;
use redis::{Commands, Connection, RedisResult};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The tenants whose writes are checked. The two others lie between them.
const CHECKED: [&str; 3] = ["default", "first", "last"];
/// The number of times that a node is killed.
const KILLS: usize = 4;
/// The number of writes that each client must complete before a node is killed, and before it is started again.
const WRITES_PER_PHASE: u64 = 30;
const PAUSE: Duration = Duration::from_millis(5);

/// One request of a client, which gets its tenant's name and a new number.
type Write = fn(&mut Connection, &str, u64) -> RedisResult<()>;

const CLIENTS: [(&str, Write); 5] = [
    (CHECKED[0], append),
    (CHECKED[1], append),
    (CHECKED[2], append),
    ("flushed", |connection, name, number| {
        append(connection, name, number)?;
        redis::cmd("FLUSHALL").exec(connection)
    }),
    ("cache", |connection, _, number| {
        connection.set(number, [b'v'; 40_000].as_slice())
    }),
];

fn append(connection: &mut Connection, tenant: &str, number: u64) -> RedisResult<()> {
    redis::pipe()
        .atomic()
        .rpush("items", format!("{tenant} {number}"))
        .incr("count", 1)
        .exec(connection)
}

/// Runs the tenants beside kills that `seed` selects, and returns the descriptions of the failures.
pub fn run_tenants(seed: u64) -> Vec<String> {
    let mut cluster = Cluster::start(3, 1, &[]);
    cluster.add_tenant("first", &[]);
    cluster.add_tenant("flushed", &[]);
    cluster.add_tenant("cache", &["--max-bytes", "1MiB", "--cache"]);
    cluster.add_tenant("last", &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.resp_port).collect();
    let is_over = AtomicBool::new(false);
    let counts = CLIENTS.map(|_| AtomicU64::new(0));
    let acknowledged = std::thread::scope(|scope| {
        let clients: Vec<_> = CLIENTS
            .iter()
            .zip(&counts)
            .map(|(client, count)| scope.spawn(|| run_client(*client, &ports, count, &is_over)))
            .collect();
        // The clients must also stop if a wait fails, or the scope would never end.
        let stop = StopAtDrop(&is_over);
        kill_nodes(&mut cluster.nodes, &counts, seed);
        drop(stop);
        Vec::from_iter(
            clients
                .into_iter()
                .map(|client| client.join().expect("no client panics")),
        )
    });
    let checked = CHECKED.into_iter().zip(&acknowledged);
    let failures = checked.filter_map(|(tenant, numbers)| check(&cluster.nodes[0], tenant, numbers).err());
    let failures: Vec<String> = failures.collect();
    println!(
        "tenants: {} acknowledged writes beside {KILLS} kills",
        acknowledged.concat().len()
    );
    failures
}

struct StopAtDrop<'a>(&'a AtomicBool);

impl Drop for StopAtDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Kills and restarts one node after the other. `counts` has the number of acknowledged writes of each client.
fn kill_nodes(nodes: &mut [Node], counts: &[AtomicU64], seed: u64) {
    let await_writes = || {
        let goals: Vec<u64> = counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed) + WRITES_PER_PHASE)
            .collect();
        wait_until("all tenants are served", || {
            counts
                .iter()
                .zip(&goals)
                .all(|(count, goal)| count.load(Ordering::Relaxed) >= *goal)
        });
    };
    let mut rng = Rng::new(seed).fork("tenants");
    for _ in 0..KILLS {
        let node = &mut nodes[rng.index(nodes.len())];
        await_writes();
        node.kill();
        await_writes();
        node.spawn();
        node.wait_ready();
    }
}

/// Writes until the run `is_over`, and returns the numbers of the acknowledged writes. Uses the next port after each error.
fn run_client(
    (tenant, write): (&str, Write),
    ports: &[u16],
    count: &AtomicU64,
    is_over: &AtomicBool,
) -> Vec<u64> {
    let mut ports = ports.iter().cycle().skip(tenant.len());
    let mut connection = None;
    let mut acknowledged = Vec::new();
    for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        std::thread::sleep(PAUSE); // pace: This pause limits the client's request rate.
        connection = connection.or_else(|| connect_at(*ports.next()?, tenant).ok());
        if connection
            .as_mut()
            .is_some_and(|open| write(open, tenant, number).is_ok())
        {
            acknowledged.push(number);
            count.fetch_add(1, Ordering::Relaxed);
        } else {
            connection = None;
        }
    }
    acknowledged
}

/// Checks the keys of `tenant`, given the numbers of its `acknowledged` writes.
fn check(node: &Node, tenant: &str, acknowledged: &[u64]) -> Result<(), String> {
    let read = || -> RedisResult<(Vec<String>, usize, usize)> {
        let mut both = redis::pipe();
        both.atomic().lrange("items", 0, -1).get("count");
        let mut connection = connect(node, tenant)?;
        let (items, count) = both.query(&mut connection)?;
        Ok((items, count, redis::cmd("DBSIZE").query(&mut connection)?))
    };
    wait_until("the keys are readable", || read().is_ok());
    let (items, count, keys) = read().map_err(|error| format!("cannot read the tenant {tenant}: {error}"))?;
    judge(tenant, &items, acknowledged)?;
    if (count, keys) != (items.len(), 2) {
        return Err(format!(
            "{tenant} has {keys} keys, and has counted {count} of {} items",
            items.len()
        ));
    }
    Ok(())
}

/// Checks the `items` in the list of `tenant`. A write with an unknown outcome may be among them, at any place.
fn judge(tenant: &str, items: &[String], acknowledged: &[u64]) -> Result<(), String> {
    let mut found = Vec::new();
    for item in items {
        let number = item
            .strip_prefix(tenant)
            .and_then(|number| number.trim().parse::<u64>().ok());
        let number = number.ok_or_else(|| format!("the tenant {tenant} has the item `{item}`"))?;
        found.extend(acknowledged.binary_search(&number).is_ok().then_some(number));
    }
    if found != acknowledged {
        return Err(format!(
            "the tenant {tenant} has the writes {found:?} instead of {acknowledged:?}"
        ));
    }
    Ok(())
}

#[test]
fn lost_repeated_reordered_and_foreign_items_are_reported() {
    let accepts =
        |items: &str| judge("a", &Vec::from_iter(items.split(',').map(String::from)), &[1, 3]).is_ok();
    assert!(accepts("a 1,a 3") && accepts("a 1,a 3,a 2"));
    assert_eq!(
        ["a 1", "a 1,a 1,a 3", "a 3,a 1", "a 1,b 2,a 3"].map(accepts),
        [false; 4]
    );
}
