//! A light load that measures its own rate, for comparison with the panels. One client sends to the nodes in
//! turn.

use redis::{Connection, RedisResult};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The number of keys, spread over all ranges. With keys of 2 bytes and values of 100 they take 6,528 bytes,
/// which `scenes.txt` relies on.
const KEYS: usize = 64;
/// The number of reads of the key `00` after each write.
const READS: usize = 3;

#[derive(Default)]
struct Shared {
    /// The time at which each write was answered, successfully or not.
    writes: Mutex<Vec<Instant>>,
    nodes: AtomicUsize,
    stop: AtomicBool,
}

/// The load generator's thread, which stops when this is dropped.
pub(super) struct Load(Arc<Shared>, Option<JoinHandle<()>>);

impl Load {
    /// Starts the load generator. It sends nothing until `send_to` is called.
    pub(super) fn new(ports: Vec<u16>) -> Load {
        let shared = Arc::new(Shared::default());
        let theirs = shared.clone();
        Load(shared, Some(std::thread::spawn(move || work(&theirs, &ports))))
    }

    /// Directs the load at the first `nodes` nodes.
    pub(super) fn send_to(&self, nodes: usize) {
        self.0.nodes.store(nodes, Ordering::Relaxed);
    }

    pub(super) fn writes_per_second(&self, window: Duration) -> f64 {
        let writes = self.0.writes.lock().expect("sound");
        let recent = writes.iter().rev().take_while(|at| at.elapsed() < window);
        recent.count() as f64 / window.as_secs_f64()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
        let _ = self.1.take().map(JoinHandle::join);
    }
}

fn work(shared: &Shared, ports: &[u16]) {
    let mut connections: Vec<Option<Connection>> = ports.iter().map(|_| None).collect();
    for round in (0..).take_while(|_| !shared.stop.load(Ordering::Relaxed)) {
        std::thread::sleep(Duration::from_millis(15)); // pace: This pause keeps the load light.
        let Some(at) = usize::checked_rem(round, shared.nodes.load(Ordering::Relaxed)) else {
            continue;
        };
        let Some(mut connection) = connections[at].take().or_else(|| connect(ports[at]).ok()) else {
            continue;
        };
        let mut is_answered = |words: &[&str]| {
            let answer = redis::cmd(words[0]).arg(&words[1..]).exec(&mut connection);
            !answer.is_err_and(|error| error.is_io_error())
        };
        if is_answered(&["SET", &format!("{:02x}", round % KEYS * 4), &"v".repeat(100)]) {
            shared.writes.lock().expect("sound").push(Instant::now());
            if (0..READS).all(|_| is_answered(&["GET", "00"])) {
                connections[at] = Some(connection);
            }
        }
    }
}

fn connect(port: u16) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/"))?;
    let connection = client.get_connection_with_timeout(Duration::from_secs(5))?;
    connection.set_read_timeout(Some(Duration::from_secs(10)))?;
    Ok(connection)
}
