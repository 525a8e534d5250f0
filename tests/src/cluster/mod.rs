//! Test clusters of real `flotilla start` processes on loopback. Processes are killed by PID, never by name.
//! The tests provide the load and the checks.

pub mod dev;
mod http;
mod links;
mod node;
mod ports;
mod preload;
pub mod tenants;
pub mod threads;

pub use http::get;
pub use links::Links;
pub use node::Node;
pub use ports::free_block;
pub use preload::{InjectedFault, Preload};

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// The time after which a wait fails the test. It is generous because a loaded machine is slow, so it never
/// serves as a measurement.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The first and the longest pause of [`wait_until`]. Many conditions start the command line, so polling them at a
/// high rate would take a core away from the nodes.
const FIRST_POLL_PAUSE: Duration = Duration::from_millis(10);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(250);

/// A static cluster with its own CA, directories and ports. Dropping it kills all remaining processes, and fails the
/// test if one of them has ended by itself.
#[derive(Debug)]
pub struct Cluster {
    /// Nodes 1..=n in order.
    pub nodes: Vec<Node>,
    /// The directory with the certificates, node directories and logs. It is removed when dropped.
    pub dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts `count` processes with `ranges` ranges, and waits until each is ready.
    pub fn start(count: usize, ranges: usize, more: &[&str]) -> Cluster {
        Cluster::start_in(temporary(), count, ranges, more)
    }

    /// Starts a cluster like [`Cluster::start`], and calls `prepare` for each node before it starts.
    pub fn start_prepared(count: usize, ranges: usize, prepare: impl Fn(&mut Node)) -> Cluster {
        let ports = free_ports(count);
        let members = members(ports.iter().map(|ports| loopback(ports[0])));
        Cluster::start_on(temporary(), &ports, |_| members.clone(), ranges, prepare)
    }

    /// Prepares nodes that belong to no cluster, without starting them. The first will wait for
    /// `flotilla init`, and the others will join it.
    pub fn unformed(count: usize, ranges: usize) -> Cluster {
        let dir = temporary();
        let ports = free_ports(count);
        make_certificates(dir.path(), count);
        let ranges = ranges.to_string();
        let node = |(at, own): (usize, &[u16; 3])| match at {
            0 => Node::alone(1, *own, dir.path(), &["--ranges", &ranges]),
            _ => Node::joining(at + 1, *own, dir.path(), ports[0][0]),
        };
        let nodes = ports.iter().enumerate().map(node).collect();
        Cluster { nodes, dir }
    }

    /// Prepares the founding members of a cluster, without starting them.
    pub fn unstarted(count: usize, ranges: usize) -> Cluster {
        let dir = temporary();
        let ports = free_ports(count);
        make_certificates(dir.path(), count);
        let members = members(ports.iter().map(|ports| loopback(ports[0])));
        let node = |(at, own): (usize, &[u16; 3])| Node::new(at + 1, *own, dir.path(), &members, ranges, &[]);
        let nodes = ports.iter().enumerate().map(node).collect();
        Cluster { nodes, dir }
    }

    /// Starts a cluster in `dir`, which may already hold the nodes' directories `data-<id>`.
    pub fn start_in(dir: tempfile::TempDir, count: usize, ranges: usize, more: &[&str]) -> Cluster {
        let ports = free_ports(count);
        let members = members(ports.iter().map(|ports| loopback(ports[0])));
        Cluster::start_on(
            dir,
            &ports,
            |_| members.clone(),
            ranges,
            |node| node.add_flags(more),
        )
    }

    /// Starts a cluster in which each node reaches each other node through a separate proxy.
    pub fn start_behind_links(
        count: usize,
        ranges: usize,
        prepare: impl Fn(&mut Node),
        seed: u64,
    ) -> (Cluster, Links) {
        let ports = free_ports(count);
        let links = Links::between(&ports.iter().map(|ports| ports[0]).collect::<Vec<_>>(), seed);
        let view = |from: usize| {
            let reach = |to: usize| links.address(from, to).unwrap_or_else(|| loopback(ports[to][0]));
            members((0..count).map(reach))
        };
        let cluster = Cluster::start_on(temporary(), &ports, view, ranges, prepare);
        (cluster, links)
    }

    fn start_on(
        dir: tempfile::TempDir,
        ports: &[[u16; 3]],
        view: impl Fn(usize) -> String,
        ranges: usize,
        prepare: impl Fn(&mut Node),
    ) -> Cluster {
        make_certificates(dir.path(), ports.len());
        let node =
            |(at, ports): (usize, &[u16; 3])| Node::new(at + 1, *ports, dir.path(), &view(at), ranges, &[]);
        let mut nodes: Vec<Node> = ports.iter().enumerate().map(node).collect();
        nodes.iter_mut().for_each(|node| {
            prepare(node);
            node.spawn();
        });
        let cluster = Cluster { nodes, dir };
        cluster.wait_ready();
        cluster
    }

    /// Waits until every running node is ready. Otherwise fails the test with the node's log.
    pub fn wait_ready(&self) {
        self.nodes
            .iter()
            .filter(|node| node.is_running())
            .for_each(Node::wait_ready);
    }

    /// Stops all nodes, copies their data directories, and starts the nodes again.
    pub fn copy_directories(&mut self) {
        self.while_stopped(|data, copy| {
            let mut command = Command::new("cp");
            let status = command
                .args(["-a", "--sparse=always"])
                .args([data, copy])
                .status();
            assert!(status.expect("cp runs").success());
        });
    }

    /// Stops all nodes, and starts them on the copies that [`Cluster::copy_directories`] has made.
    pub fn put_directories_back(&mut self) {
        self.while_stopped(|data, copy| {
            std::fs::remove_dir_all(data).expect("the directory is deleted");
            std::fs::rename(copy, data).expect("the copy exists");
        });
    }

    /// Restarts all nodes. In between, it calls `change` with each data directory and the path for its copy.
    fn while_stopped(&mut self, change: impl Fn(&Path, &Path)) {
        for node in &mut self.nodes {
            node.stop();
        }
        for node in &self.nodes {
            let path = |name: &str| self.dir.path().join(format!("{name}-{}", node.id));
            change(&path("data"), &path("copy"));
        }
        self.nodes.iter_mut().for_each(Node::spawn);
        self.wait_ready();
    }
}

/// Polls `condition` until it holds. Fails the test with `what` after `WAIT_TIMEOUT`.
///
/// The pause between two polls grows with the time waited, so a wait lasts at most a quarter longer than it must.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !condition() {
        let waited = begin.elapsed();
        assert!(
            waited < WAIT_TIMEOUT,
            "still waiting after {WAIT_TIMEOUT:?}: {what}"
        );
        // pace: Poll the condition until `WAIT_TIMEOUT` expires.
        std::thread::sleep((waited / 4).clamp(FIRST_POLL_PAUSE, POLL_PAUSE_MAX));
    }
}

/// Returns the path of the binary under test, which is the one that was built with this program.
/// `FLOTILLA_TESTS_BINARY` selects another one, such as a release or a build with a bug that the tests must find.
///
/// # Panics
///
/// Panics if the binary does not exist.
pub fn flotilla() -> PathBuf {
    let binary = match std::env::var_os("FLOTILLA_TESTS_BINARY") {
        Some(given) => std::path::absolute(given).expect("tests start it from other folders too"),
        None => {
            let exe = std::env::current_exe().expect("a test has a path");
            // Binaries run from target/PROFILE, and tests from a folder below it.
            let mut beside = exe.ancestors().map(|folder| folder.join("flotilla"));
            let found = beside.find(|binary| binary.is_file());
            found.unwrap_or_else(|| exe.with_file_name("flotilla"))
        }
    };
    assert!(
        binary.is_file(),
        "cannot find the binary under test, {}: build it with `tests/run --build`, or set FLOTILLA_TESTS_BINARY",
        binary.display()
    );
    binary
}

/// Runs the binary with these arguments and fails the test if it fails.
pub fn run(arguments: &[&str]) -> String {
    let output = Command::new(flotilla())
        .args(arguments)
        .output()
        .expect("the binary runs");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "flotilla {arguments:?}: {}\n{out}\n{err}",
        output.status
    );
    out.into_owned()
}

/// Runs a CLI command against `node`, with the certificates in `dir`, and returns its output.
pub fn ask(dir: &Path, node: &Node, words: &[&str]) -> Output {
    ask_with(&flotilla(), dir, node, words)
}

/// Runs a command as [`ask`] does, but with the command line of another binary.
pub fn ask_with(binary: &Path, dir: &Path, node: &Node, words: &[&str]) -> Output {
    command_for(binary, dir, node, words)
        .output()
        .expect("the binary runs")
}

/// Returns the command that [`ask_with`] runs.
pub fn command_for(binary: &Path, dir: &Path, node: &Node, words: &[&str]) -> Command {
    let path = |name: &str| dir.join(name);
    let mut command = Command::new(binary);
    command
        .args(words)
        .arg("--endpoints")
        .arg(format!("127.0.0.1:{}", node.quic_port));
    command
        .arg("--ca")
        .arg(path("ca.crt"))
        .arg("--cert")
        .arg(path("client.crt"));
    command.arg("--key").arg(path("client.key"));
    command
}

/// Creates a CA, a certificate for each node and one for a client, using the CLI.
fn make_certificates(dir: &Path, count: usize) {
    let dir = dir.to_str().expect("temporary paths are text");
    run(&["cert", "ca", "--dir", dir]);
    for id in 1..=count {
        run(&[
            "cert",
            "node",
            "--dir",
            dir,
            "--node-id",
            &id.to_string(),
            "--host",
            "127.0.0.1",
        ]);
    }
    run(&["cert", "client", "--dir", dir]);
}

fn temporary() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Returns free QUIC, HTTP and RESP ports for `count` nodes.
pub fn free_ports(count: usize) -> Vec<[u16; 3]> {
    (0..count).map(|_| [(); 3].map(|()| ports::free())).collect()
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Returns the value of `--initial-cluster`.
fn members(addresses: impl Iterator<Item = SocketAddr>) -> String {
    let member = |(at, address)| format!("{}={address}", at + 1);
    addresses.enumerate().map(member).collect::<Vec<_>>().join(",")
}
