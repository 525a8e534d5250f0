//! Runs the nodes of one service as processes on the loopback interface, and sends HTTP requests to them.

use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const FOUNDERS: [u64; 3] = [1, 2, 3];

pub(crate) struct Cluster {
    program: &'static str,
    dir: tempfile::TempDir,
    pub(crate) addresses: BTreeMap<u64, String>,
    running: BTreeMap<u64, Child>,
}

/// Returns a free local address. Its port is below the kernel's ephemeral range, so that no other socket
/// takes it while the node is down.
fn free_address() -> String {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let next = || 10_000 + (std::process::id() * 16 + GIVEN.fetch_add(1, Ordering::Relaxed)) % 2000;
    let mut addresses = std::iter::repeat_with(|| format!("127.0.0.1:{}", next()));
    let free = addresses.find(|address| TcpListener::bind(address).is_ok());
    free.expect("the iterator has no end")
}

impl Cluster {
    pub(crate) fn new(program: &'static str) -> Cluster {
        Cluster {
            program,
            dir: tempfile::tempdir().expect("a directory"),
            addresses: (1..=4).map(|id| (id, free_address())).collect(),
            running: BTreeMap::new(),
        }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the command that runs node `id`, without any flags.
    pub(crate) fn command(&self, id: u64) -> Command {
        let mut command = Command::new(self.program);
        command.args([&id.to_string(), &self.addresses[&id]]);
        command.current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    pub(crate) fn start(&mut self, id: u64, peers: &[u64], flags: &[&str]) {
        let log = File::create(self.file(&format!("{id}.log"))).expect("a log");
        let peers = peers
            .iter()
            .map(|peer| format!("--peers={peer}={}", self.addresses[peer]));
        let child = self.command(id).args(peers).args(flags).stderr(log).spawn();
        assert!(self.running.insert(id, child.expect("it starts")).is_none());
    }

    pub(crate) fn start_founder(&mut self, id: u64) {
        self.start(id, &FOUNDERS, &["--found"]);
    }

    /// Ends node `id` with SIGKILL.
    pub(crate) fn kill(&mut self, id: u64) {
        let mut child = self.running.remove(&id).expect("it was started");
        child.kill().and_then(|()| child.wait()).expect("it is our child");
    }

    pub(crate) fn kill_all(&mut self) {
        let running: Vec<u64> = self.running.keys().copied().collect();
        running.into_iter().for_each(|id| self.kill(id));
    }

    fn log(&self, id: u64) -> String {
        fs::read_to_string(self.file(&format!("{id}.log"))).unwrap_or_default()
    }

    pub(crate) fn wait_until_serving(&self, id: u64) {
        until("the node serves", || {
            self.log(id).contains("serving").then_some(())
        });
    }

    /// Waits until node `id` exits, and asserts that its exit code is 1 and that its log contains `words`.
    pub(crate) fn fails(&mut self, id: u64, words: &str) {
        let child = self.running.get_mut(&id).expect("it was started");
        let status = until("the node exits", || child.try_wait().expect("it is our child"));
        self.running.remove(&id);
        assert_eq!(status.code(), Some(1));
        assert!(self.log(id).contains(words), "the log lacks {words:?}");
    }

    /// Repeats an idempotent request to node `id` until it succeeds, and returns the response.
    pub(crate) fn ok(&self, id: u64, method_and_path: &str, body: &str) -> Value {
        until(method_and_path, || {
            request(&self.addresses[&id], method_and_path, body)
        })
    }

    pub(crate) fn leader(&self) -> u64 {
        let id = *self.running.keys().next().expect("a node runs");
        until("there is a leader", || {
            self.ok(id, "GET /members", "")["leader"].as_u64()
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill_all();
        // The test harness shows this output only if the test has failed.
        for &id in self.addresses.keys() {
            println!("log of node {id}:\n{}", self.log(id));
        }
    }
}

/// Sends one request. Returns the JSON of the response, or `None` after any error.
pub(crate) fn request(address: &str, method_and_path: &str, body: &str) -> Option<Value> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
    let request = format!(
        "{method_and_path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (_, body) = response.strip_prefix("HTTP/1.0 200")?.split_once("\r\n\r\n")?;
    serde_json::from_str(body).ok()
}

/// Calls `poll` until it returns a value. Panics with the text `condition` after the timeout.
pub(crate) fn until<T>(condition: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    while began.elapsed() < WAIT_TIMEOUT {
        if let Some(found) = poll() {
            return found;
        }
        // pace: The condition depends on another process, so the test can only poll it.
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("timed out: {condition}");
}
