//! Tests the example as `README.md` runs it, with real processes, certificates from `certs.sh`, `curl` and
//! `kill -9`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::{TcpListener, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const NODES: u64 = 4;
/// A lock that runs some tests one at a time. They depend on nodes connecting in time, and one of them
/// saturates the machine.
static ALONE: Mutex<()> = Mutex::new(());

struct Cluster {
    dir: tempfile::TempDir,
    addresses: BTreeMap<u64, String>,
    running: BTreeMap<u64, Child>,
}

/// Returns a free local address. Its port is below the kernel's ephemeral range, so that no other socket
/// takes it while the node is down.
fn free_address() -> String {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let next = || 10_000 + (std::process::id() * 16 + GIVEN.fetch_add(1, Ordering::Relaxed)) % 2000;
    let mut addresses = std::iter::repeat_with(|| format!("127.0.0.1:{}", next()));
    let free =
        addresses.find(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok());
    free.expect("there is no last one")
}

impl Cluster {
    fn new() -> Cluster {
        let dir = tempfile::tempdir().expect("a directory");
        let mut script = Command::new("sh");
        script
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/certs.sh"))
            .args((1..=NODES).map(|id| id.to_string()));
        let made = script.current_dir(&dir).output().expect("sh runs");
        assert!(made.status.success(), "{made:?}");
        Cluster {
            dir,
            addresses: (1..=NODES).map(|id| (id, free_address())).collect(),
            running: BTreeMap::new(),
        }
    }

    fn start(&mut self, id: u64, peers: &[u64], flags: &[&str]) {
        let log = File::create(self.dir.path().join(format!("{id}.log"))).expect("a log");
        let mut kv = Command::new(env!("CARGO_BIN_EXE_kv"));
        kv.args([&id.to_string(), &self.addresses[&id]]).args(flags);
        kv.args(
            peers
                .iter()
                .map(|peer| format!("--peers={peer}={}", self.addresses[peer])),
        );
        let child = kv.current_dir(&self.dir).stdin(Stdio::null()).stderr(log).spawn();
        self.running.insert(id, child.expect("it starts"));
    }

    fn kill(&mut self, id: u64) {
        let mut child = self.running.remove(&id).expect("it runs");
        child.kill().and_then(|()| child.wait()).expect("it is ours");
    }

    fn wipe(&mut self, id: u64) {
        self.kill(id);
        fs::remove_dir_all(self.dir.path().join(format!("data-{id}"))).expect("it has data");
    }

    fn log(&self, id: u64) -> String {
        fs::read_to_string(self.dir.path().join(format!("{id}.log"))).unwrap_or_default()
    }

    /// Waits until node `id` exits by itself, and asserts that its exit code is 1 and its log contains
    /// `words`.
    fn ends(&mut self, id: u64, words: &str) {
        let mut child = self.running.remove(&id).expect("it was started");
        let status = until(|| child.try_wait().expect("it is ours"));
        let _ = child.kill();
        assert_eq!(
            status.and_then(|status| status.code()),
            Some(1),
            "{}",
            self.log(id)
        );
        assert!(self.log(id).contains(words), "{}", self.log(id));
    }

    /// Sends an HTTP request to node `id`, retrying after connection errors and 5xx responses. Returns the
    /// status code and the body.
    fn ask(&self, id: u64, method: &str, path: &str, body: &str) -> (u16, String) {
        let file = self.dir.path().join("body");
        fs::write(&file, body).expect("a file");
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "-m",
            "60",
            "-w",
            "%{http_code}",
            "-X",
            method,
            "--data-binary",
        ]);
        curl.args([
            format!("@{}", file.display()),
            format!("http://{}{path}", self.addresses[&id]),
        ]);
        let answer = until(|| {
            let output = String::from_utf8(curl.output().expect("curl runs").stdout).expect("text");
            let (body, code) = output.split_at(output.len() - 3);
            let code = code.parse().expect("a code");
            (200..500)
                .contains(&code)
                .then(|| (code, body.trim_end().to_owned()))
        });
        answer.unwrap_or_else(|| panic!("{method} {path} at {id}: {}", self.log(id)))
    }

    fn ok(&self, id: u64, method: &str, path: &str, body: &str) -> String {
        let (code, answer) = self.ask(id, method, path, body);
        assert_eq!(code, 200, "{method} {path} at {id}: {answer}");
        answer
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let running: Vec<u64> = self.running.keys().copied().collect();
        running.into_iter().for_each(|id| self.kill(id));
    }
}

fn until<T>(mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    while began.elapsed() < WAIT_TIMEOUT {
        if let Some(found) = look() {
            return Some(found);
        }
        // pace: The condition depends on another process, so the test can only poll it.
        std::thread::sleep(Duration::from_millis(50));
    }
    None
}

/// The example of release 0.1.4 wrote this directory, and was killed after its second start. The archive also has
/// its certificates.
#[test]
fn a_directory_of_20c068c0_opens_whole() {
    let mut cluster = Cluster::new();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../tests/released/20c068c0/library.tar.xz"
    );
    let unpacked = Command::new("tar")
        .args(["-xJf", archive])
        .current_dir(&cluster.dir)
        .status();
    assert!(unpacked.expect("tar runs").success());
    cluster.start(1, &[], &[]);
    assert_eq!(cluster.ok(1, "GET", "/keys/apple", ""), "\"red\"");
    assert_eq!(cluster.ok(1, "GET", "/keys/log", ""), "\"ab\"");
    assert_eq!(cluster.ok(1, "PUT", "/keys/pear", "green"), "3");
}

#[test]
fn three_processes_survive_kills_large_writes_and_a_lost_disk() {
    let _alone = ALONE.lock();
    let mut cluster = Cluster::new();
    let found = |cluster: &mut Cluster, id| cluster.start(id, &[1, 2, 3], &["--found"]);
    (1..=3).for_each(|id| found(&mut cluster, id));
    for id in 1..=3 {
        assert_eq!(
            cluster.ok(id, "PUT", &format!("/keys/k{id}"), "v"),
            id.to_string()
        );
    }

    // The log accepts a 7 MiB value but not a 9 MiB one. Together, the accepted writes exceed the log's size
    // and trigger checkpoints.
    cluster.kill(3);
    let large = "x".repeat(7 << 20);
    for _ in 0..11 {
        assert_eq!(cluster.ok(2, "PUT", "/keys/large", &large), "4");
    }
    assert_eq!(cluster.ask(2, "PUT", "/keys/large", &"x".repeat(9 << 20)).0, 413);

    (1..=2).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| found(&mut cluster, id));
    assert_eq!(
        cluster.ok(3, "DELETE", "/keys/k3", ""),
        "3",
        "the count is kept in memory"
    );

    cluster.wipe(3);
    found(&mut cluster, 3);
    cluster.ends(3, "emptied or replaced");

    // The new node knows only one address, and receives all data in a snapshot.
    cluster.start(4, &[2], &[]);
    assert_eq!(cluster.ask(1, "DELETE", "/nodes/3", "").0, 409);
    cluster.ok(1, "PUT", "/members/4", "");
    for (id, gone) in [(4, "/members/3"), (4, "/members/1"), (1, "/members/2")] {
        cluster.ok(id, "DELETE", gone, "");
    }
    assert_eq!(
        cluster.ok(2, "GET", "/members", ""),
        r#"{"leader":4,"learners":[],"voters":[4]}"#
    );
    cluster.ok(4, "DELETE", "/nodes/1", "");
    cluster.ends(1, "was forgotten");
    cluster.kill(4);
    cluster.start(4, &[], &[]);
    assert_eq!(cluster.ok(2, "GET", "/prefix/k", ""), r#"{"k1":"v","k2":"v"}"#);
    assert_eq!(cluster.ok(4, "GET", "/keys/large", "").len(), large.len() + 2);
    assert_eq!(cluster.ok(4, "PUT", "/keys/k4", "v"), "4");
}

#[test]
fn a_lone_founder_that_lost_its_disk_exits_before_it_serves() {
    let _alone = ALONE.lock();
    let mut cluster = Cluster::new();
    cluster.start(1, &[], &["--found"]);
    cluster.start(2, &[1], &[]);
    cluster.ok(2, "PUT", "/members/2", "");
    cluster.ok(1, "GET", "/status", "");
    assert!(cluster.log(1).contains("serving"));
    cluster.wipe(1);
    cluster.start(1, &[], &["--found"]);
    cluster.ends(1, "emptied or replaced");
    assert!(!cluster.log(1).contains("serving"), "{}", cluster.log(1));

    cluster.kill(2);
    let roster = cluster.dir.path().join("data-2/roster");
    fs::remove_file(&roster).unwrap();
    cluster.start(2, &[], &[]);
    cluster.ends(2, "put back");
    fs::write(&roster, "").unwrap();
    cluster.start(2, &[], &[]);
    assert!(cluster.ok(2, "GET", "/status", "").contains("voters"));
}

#[test]
fn a_survivor_continues_by_force_and_its_export_founds_a_new_cluster() {
    let _alone = ALONE.lock();
    let mut cluster = Cluster::new();
    cluster.start(1, &[], &["--found"]);
    cluster.start(2, &[1], &[]);
    cluster.ok(1, "PUT", "/voters", "[1,2]");
    let batch = r#"[{"Put":["log","a"]},{"Append":["log","bc"]}]"#;
    assert_eq!(cluster.ok(1, "POST", "/batch", batch), r#"[{"Ok":1},{"Ok":3}]"#);
    assert_eq!(cluster.ask(1, "POST", "/batch", "[1]").0, 400);

    cluster.kill(2);
    cluster.ok(1, "POST", "/force-remove", "[2]");
    assert_eq!(cluster.ok(1, "POST", "/keys/log", "d"), "4");
    cluster.ok(1, "POST", "/export", "");

    let mut restored = Cluster::new();
    let export = cluster.dir.path().join("export-1");
    restored.start(3, &[], &["--found-from", export.to_str().unwrap()]);
    assert_eq!(restored.ok(3, "GET", "/keys/log", ""), r#""abcd""#);
}

#[test]
fn wrong_certificates_and_missing_files_fail_the_start() {
    let mut cluster = Cluster::new();
    let other = Cluster::new();
    let file = |cluster: &Cluster, name: &str| cluster.dir.path().join(name);
    let mut refused = |id, from: std::path::PathBuf, to, words| {
        fs::copy(from, file(&cluster, to)).unwrap();
        cluster.start(id, &[], &[]);
        cluster.ends(id, words);
    };
    refused(
        1,
        file(&other, "certs/node-1.key"),
        "certs/node-1.key",
        "the key does not match the certificate",
    );
    refused(
        1,
        file(&other, "certs/node-1.crt"),
        "certs/node-1.crt",
        "not issued by this CA",
    );
    refused(
        1,
        file(&other, "certs/ca.crt"),
        "certs/node-1.key",
        "cannot parse the key",
    );

    cluster.start(2, &[], &[]);
    cluster.ok(2, "GET", "/status", "");
    cluster.kill(2);
    let roster = fs::read(file(&cluster, "data-2/roster")).unwrap();
    fs::write(file(&cluster, "data-2/roster"), &roster[1..]).unwrap();
    cluster.start(2, &[], &[]);
    cluster.ends(2, "roster: it is damaged");
    fs::write(file(&cluster, "data-2/roster"), &roster).unwrap();
    let files = ["data-2/log", "data-2/state.redb"].map(|name| file(&cluster, name));
    let old = files.clone().map(|path| fs::read(path).unwrap());
    cluster.start(2, &[], &[]);
    cluster.ok(2, "GET", "/status", "");
    cluster.kill(2);
    files
        .iter()
        .zip(old)
        .for_each(|(path, old)| fs::write(path, old).unwrap());
    for _ in 0..2 {
        cluster.start(2, &[], &[]);
        cluster.ends(2, "older than its roster");
    }
    fs::write(file(&cluster, "data-2/roster"), &roster).unwrap();
    for name in ["data-2/log", "data-2/state.redb", "data-2/node.redb"] {
        let _ = fs::remove_file(file(&cluster, name));
    }
    cluster.start(2, &[], &[]);
    cluster.ends(2, "has lost its log and state");
}

#[test]
fn a_node_without_links_rejects_the_removal_of_a_node() {
    let _alone = ALONE.lock();
    let mut cluster = Cluster::new();
    cluster.start(1, &[], &["--found"]);
    cluster.ok(1, "PUT", "/keys/k", "v");
    // Node 2 has no link at first, because the node with the higher ID waits two seconds before it dials.
    cluster.start(2, &[1], &[]);
    assert_eq!(cluster.ask(2, "DELETE", "/nodes/1", "").0, 409);
}
