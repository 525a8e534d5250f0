//! The processes of the `kv` example, and the proxies between them.
//!
//! Every node is given a proxy's address for each of its peers. Configured addresses take precedence over
//! those that nodes advertise, so no traffic bypasses the proxies.

use super::api::{Api, CLIENT_TIMEOUT, Failure, NODE_TIMEOUT, NODES};
use crate::cluster::Links;
use crate::proxy::Faults;
use multiraft::Counters;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const CERTIFICATE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../multiraft/examples/kv/certs.sh");

/// The nodes of a run. Dropping them kills the processes.
pub(super) struct Processes<'a> {
    api: &'a Api,
    kv: &'a Path,
    directory: &'a Path,
    pub(super) links: Links,
    running: BTreeMap<usize, Child>,
}

impl<'a> Processes<'a> {
    pub(super) fn new(api: &'a Api, kv: &'a Path, directory: &'a Path, seed: u64) -> Processes<'a> {
        Processes {
            api,
            kv,
            directory,
            links: Links::between(&api.ports, seed),
            running: BTreeMap::new(),
        }
    }

    /// Creates the certificates, founds the group on all nodes, and makes the first three the only voters.
    pub(super) fn start_all(&mut self) -> Result<(), Failure> {
        let mut script = Command::new("sh");
        script
            .arg(CERTIFICATE_SCRIPT)
            .args(NODES.map(|node| node.to_string()));
        let output = script.current_dir(self.directory).output().expect("sh runs");
        if !output.status.success() {
            return Err(format!(
                "certs.sh failed: {}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
        NODES.for_each(|node| self.start(node));
        for node in NODES {
            self.api.retry_until_accepted::<Value>(node, "GET /members", "")?;
        }
        self.api.retry_until_accepted(1, "PUT /voters", "[1,2,3]")
    }

    /// Starts `node`. Every start passes `--found`, which must do nothing on a disk that has or had the group.
    pub(super) fn start(&mut self, node: usize) {
        let log = File::options().create(true).append(true).open(self.log(node));
        let mut kv = Command::new(self.kv);
        kv.args([node.to_string(), self.api.address(node).to_string()]);
        kv.arg("--found")
            .arg(format!("--timeout-ms={}", NODE_TIMEOUT.as_millis()));
        for peer in NODES {
            let proxy = self.links.address(node - 1, peer - 1);
            kv.args(proxy.map(|proxy| format!("--peers={peer}={proxy}")));
        }
        kv.current_dir(self.directory)
            .env("NO_COLOR", "1")
            .stdin(Stdio::null());
        let child = kv.stderr(log.expect("a log file")).spawn();
        self.running.insert(node, child.expect("the example starts"));
    }

    /// Kills `node` with SIGKILL. Fails if it had already exited.
    pub(super) fn kill(&mut self, node: usize) -> Result<(), Failure> {
        self.check_running(node)?;
        let mut child = self.running.remove(&node).expect("the node was started");
        child
            .kill()
            .and_then(|()| child.wait())
            .expect("a child can be killed");
        Ok(())
    }

    pub(super) fn signal(&self, node: usize, signal: Signal) {
        kill_process(Pid::from_child(&self.running[&node]), signal).expect("the signal is delivered");
    }

    /// Applies `faults` to everything that the node `from` sends to the node `to`.
    pub(super) fn set_link(&self, from: usize, to: usize, faults: &Faults) {
        self.links.set(from - 1, to - 1, faults);
    }

    /// Returns the number of snapshots that `node` has installed since its start, or 0 if it does not respond.
    pub(super) fn snapshots_installed(&self, node: usize) -> u64 {
        let reply = self.api.send(node, "GET /metrics", "", CLIENT_TIMEOUT);
        let workers: Vec<Counters> = reply.json().unwrap_or_default();
        workers.iter().map(|counters| counters.snapshots_installed).sum()
    }

    /// Fails if a node has exited by itself, has panicked, or has logged an error.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        for node in NODES {
            let log = std::fs::read_to_string(self.log(node)).unwrap_or_default();
            let is_alarm = |line: &&str| {
                ["panicked", " ERROR ", "error: "]
                    .iter()
                    .any(|word| line.contains(word))
            };
            let mut unexpected = log
                .lines()
                .filter(|line| !line.contains(" WARN ") && !line.contains(" INFO "));
            if let Some(line) = unexpected.find(is_alarm) {
                return Err(format!("node {node} logged: {line}"));
            }
            self.check_running(node)?;
        }
        Ok(())
    }

    fn check_running(&mut self, node: usize) -> Result<(), Failure> {
        let child = self.running.get_mut(&node);
        match child.and_then(|child| child.try_wait().expect("a child can be polled")) {
            Some(status) => Err(format!("node {node} exited by itself ({status})")),
            None => Ok(()),
        }
    }

    fn log(&self, node: usize) -> PathBuf {
        self.directory.join(format!("node-{node}.log"))
    }
}

impl Drop for Processes<'_> {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}
