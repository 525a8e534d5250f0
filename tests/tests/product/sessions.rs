//! A client that asks for it learns what became of every write, though nodes are killed and ranges split: each takes effect once,
//! and none is left unknown. Beside it a client that does not ask, which shows that there was something to find out.

use flotilla_client::{Client, ClientOptions, Condition, Error, SplitOrder, Swapped, Tls};
use flotilla_tests::cluster::Cluster;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;

/// Keys, each written by one task.
const WRITERS: usize = 6;
/// Rounds of a kill and a split, until the others met so many unknown outcomes.
const UNKNOWN_WANTED: u64 = 5;
const ROUNDS_MAX: usize = 25;
/// Longer than any election.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Counts up in a key, by the version that it wrote last, until it is told to stop. How far it came.
async fn count(client: Client, key: String, stop: Arc<AtomicBool>) -> Result<u64, Error> {
    let (mut count, mut version) = (0, None);
    while !stop.load(Ordering::Relaxed) {
        let condition = version.map_or(Condition::Absent, Condition::Version);
        let value = (count + 1).to_string();
        match client
            .cas(key.as_bytes(), condition, Some(value.as_bytes()))
            .await?
        {
            Swapped::Yes(now) => (count, version) = (count + 1, Some(now)),
            // Nobody else writes the key: the write was done before, and this is a second one.
            Swapped::No(found) => panic!("{key}: write {value} finds version {found:?}, not {version:?}"),
        }
    }
    Ok(count)
}

/// Writes a key without caring what becomes of it. How often nobody knew.
async fn put(client: Client, key: String, stop: Arc<AtomicBool>, unknown: Arc<AtomicU64>) {
    while !stop.load(Ordering::Relaxed) {
        if client.put(key.as_bytes(), b"value").await == Err(Error::Unknown) {
            unknown.fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct Clients {
    options: ClientOptions,
    runtime: Runtime,
}

impl Clients {
    fn of(cluster: &Cluster) -> Clients {
        let path = |name: &str| cluster.dir.path().join(name);
        let tls = Tls::from_files(&path("ca.crt"), &path("client.crt"), &path("client.key"));
        let endpoints = cluster.nodes.iter();
        let endpoints = endpoints.map(|node| format!("127.0.0.1:{}", node.quic_port));
        let options = ClientOptions {
            timeout: WAIT_TIMEOUT,
            ..ClientOptions::new(endpoints, tls.expect("the certificates were just made"))
        };
        Clients {
            options,
            runtime: Runtime::new().expect("a runtime"),
        }
    }

    fn connect(&self, first: usize, exactly_once: bool) -> Client {
        let options = ClientOptions {
            first,
            exactly_once,
            ..self.options.clone()
        };
        let client = self.runtime.block_on(Client::connect(options));
        client.expect("the cluster is ready")
    }
}

fn key(writer: usize) -> String {
    format!("{:02x}:counter", writer * 40)
}

/// Splits the range of a writer's key right before it.
fn split(clients: &Clients, client: &Client, writer: usize) {
    let order = SplitOrder {
        keys: vec![key(writer).into_bytes()],
        ..SplitOrder::default()
    };
    // It may meet the kill: then the next round splits.
    let _ = clients.runtime.block_on(client.split(&order));
}

#[test]
fn no_write_is_done_twice_or_left_unknown_while_nodes_are_killed_and_ranges_split() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let clients = Clients::of(&cluster);
    let (stop, unknown) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let spawn = |writer| {
        let counted = count(clients.connect(writer, true), key(writer), stop.clone());
        let other = put(
            clients.connect(writer, false),
            format!("{writer}:other"),
            stop.clone(),
            unknown.clone(),
        );
        (clients.runtime.spawn(counted), clients.runtime.spawn(other))
    };
    let (writers, others): (Vec<_>, Vec<_>) = (0..WRITERS).map(spawn).unzip();
    let operator = clients.connect(0, false);
    for round in 0..ROUNDS_MAX {
        let node = round % cluster.nodes.len();
        cluster.nodes[node].kill();
        split(&clients, &operator, round % WRITERS);
        cluster.nodes[node].spawn();
        cluster.wait_ready();
        if round >= WRITERS && unknown.load(Ordering::Relaxed) >= UNKNOWN_WANTED {
            break;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let counts = writers.into_iter().map(|writer| clients.runtime.block_on(writer));
    let counts: Vec<u64> = counts
        .map(|count| {
            count
                .expect("no writer panics")
                .expect("every write has an answer")
        })
        .collect();
    for other in others {
        clients.runtime.block_on(other).expect("it does not panic");
    }
    for (writer, count) in counts.iter().enumerate() {
        let found = clients.runtime.block_on(operator.get(key(writer).as_bytes()));
        let found = found.expect("all nodes run").expect("it was written");
        assert_eq!(found.value, count.to_string());
    }
    let unknown = unknown.load(Ordering::Relaxed);
    assert!(
        unknown >= UNKNOWN_WANTED,
        "only {unknown} writes of the others were left unknown"
    );
    let ranges = clients
        .runtime
        .block_on(operator.ranges())
        .expect("all nodes run");
    assert!(ranges.len() > 1, "nothing was split");
    println!(
        "{counts:?} writes; of the others {unknown} were left unknown; {} ranges",
        ranges.len()
    );
}
