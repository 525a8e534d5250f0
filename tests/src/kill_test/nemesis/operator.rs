//! Operator actions under load: planned stops of one node or of all in turn, and two mistakes that the
//! product must reject with a clear message. One is a data directory that is older than the node's peers
//! remember, and the other is an empty one.

use super::{ActiveFault, Nemesis};
use crate::cluster::{Node, ask, get};
use crate::kill_test::probe::takes_writes;
use crate::kill_test::{RANGES, STOP_MAX, UP_MAX};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The exit code for a wrong data directory (docs/reference/exit-codes.md).
const WRONG_DISK: i32 = 72;

/// The paths of a node's data directories.
pub(super) struct Disks {
    /// The directory that the node uses.
    data: PathBuf,
    /// A copy of the directory, made after the node's last planned stop.
    old: PathBuf,
    /// The current directory, set aside while the node runs on another one.
    kept: PathBuf,
}

impl Disks {
    pub(super) fn all(&self) -> [&Path; 3] {
        [&self.data, &self.old, &self.kept]
    }
}

impl Nemesis {
    /// Stops one node cleanly. It stays down until the fault is healed.
    pub(super) fn stop_one(&mut self, harm: &mut ActiveFault) {
        self.stop(harm.nodes[0]);
        harm.down = 1;
    }

    /// Restarts each node once the previous one is ready, as in a rolling upgrade.
    pub(super) fn roll(&mut self, harm: &ActiveFault) {
        harm.nodes.iter().for_each(|at| self.restart(*at));
    }

    /// Starts a node on an old copy of its disk, which must make it exit. It must be accepted again with its
    /// current disk.
    pub(super) fn restore_old_disk(&mut self, harm: &mut ActiveFault) {
        let at = harm.nodes[0];
        let Disks { data, old, kept } = self.disks(at);
        if !old.exists() {
            self.restart(at);
        }
        self.kill(harm, 1);
        fs::rename(&data, &kept).expect("it is moved away");
        fs::rename(&old, &data).expect("the old one is put there");
        self.start(at);
        self.dead.extend(is_refused(&mut self.cluster.nodes[at]));
        fs::remove_dir_all(&data).expect("it is there");
        fs::rename(&kept, &data).expect("the right one is put back");
    }

    /// Starts a node with an empty disk and no peers configured, until the fault is healed. It must neither
    /// serve nor found a cluster, because the other nodes contact it.
    pub(super) fn empty_disk(&mut self, harm: &ActiveFault) {
        let at = harm.nodes[0];
        self.stop(at);
        let Disks { data, kept, .. } = self.disks(at);
        fs::rename(&data, &kept).expect("it is moved away");
        let node = &mut self.cluster.nodes[at];
        let mut told = ["--initial-cluster", "--join"].into_iter();
        let told = told.find_map(|flag| Some((flag, node.forget(flag)?)));
        self.emptied = Some((at, told.expect("it was told of others")));
        self.start(at);
        let refused = |node: &Node| matches!(get(node.http_port, "/readyz"), Ok((503, why)) if why.contains("a cluster that knows this node"));
        self.wait(at, "was not told that a cluster knows it", refused);
        let node = &self.cluster.nodes[at];
        let dir = self.cluster.dir.path();
        let init = ask(dir, node, &["init"]);
        if init.status.success() || takes_writes(node.resp_port, RANGES).is_ok() {
            let why = format!(
                "node {} began a second cluster, or serves, with an empty disk",
                node.id
            );
            self.dead.push(why);
        }
    }

    /// Restores the disk of the node that runs with an empty one.
    pub(super) fn refill_disk(&mut self) {
        let Some((at, (flag, others))) = self.emptied.take() else {
            return;
        };
        let Disks { data, kept, .. } = self.disks(at);
        self.end(at);
        fs::remove_dir_all(&data).expect("it is there");
        fs::rename(&kept, &data).expect("the right one is put back");
        self.cluster.nodes[at].add_flags(&[flag, &others]);
        self.start(at);
    }

    pub(super) fn restart(&mut self, at: usize) {
        self.stop(at);
        self.start(at);
        let ready = |node: &Node| matches!(get(node.http_port, "/readyz"), Ok((200, _)));
        self.wait(at, "was not ready after a planned stop", ready);
    }

    /// Stops a node, and keeps a copy of its data directory.
    fn stop(&mut self, at: usize) {
        self.end(at);
        let Disks { data, old, .. } = self.disks(at);
        if old.exists() {
            fs::remove_dir_all(&old).expect("a copy");
        }
        let copied = Command::new("cp").arg("-r").args([data, old]).status();
        assert!(copied.expect("cp runs").success(), "the disk is copied");
    }

    /// Stops a node with SIGTERM. It must exit with code 0, whatever its clients are doing.
    fn end(&mut self, at: usize) {
        let node = &mut self.cluster.nodes[at];
        let why = match node.stop_within(STOP_MAX) {
            Ok(status) if status.code() == Some(0) => return,
            Ok(status) => super::describe_exit(node, status),
            Err(why) => why,
        };
        self.dead.push(format!("a planned stop under load: {why}"));
    }

    pub(super) fn disks(&self, at: usize) -> Disks {
        let id = self.cluster.nodes[at].id;
        let path = |name: &str| self.cluster.dir.path().join(format!("{name}-{id}"));
        Disks {
            data: path("data"),
            old: path("old"),
            kept: path("kept"),
        }
    }

    /// Waits until `is_so` holds for the node. If it never does, records a failure with the text `otherwise`.
    pub(super) fn wait(&mut self, at: usize, otherwise: &str, is_so: impl Fn(&Node) -> bool) {
        let begin = Instant::now();
        let node = &self.cluster.nodes[at];
        while !is_so(node) {
            if begin.elapsed() > UP_MAX || node.has_ended() {
                let why = format!("node {} {otherwise}; its log: {}", node.id, node.log.display());
                return self.dead.push(why);
            }
            std::thread::sleep(Duration::from_millis(20)); // pace: Poll the condition until `UP_MAX` expires.
        }
    }
}

/// Checks that the process exits with the code for a wrong disk and logs the reason. Otherwise returns a
/// description of the failure.
fn is_refused(node: &mut Node) -> Option<String> {
    let begin = Instant::now();
    let status = loop {
        if let Some(status) = node.ended() {
            break status;
        } else if begin.elapsed() > UP_MAX {
            node.kill();
            return Some(format!(
                "node {} went on with an older disk for {UP_MAX:?}",
                node.id
            ));
        }
        // pace: Poll for the process's exit until `UP_MAX` expires.
        std::thread::sleep(Duration::from_millis(20));
    };
    let log = fs::read_to_string(&node.log).unwrap_or_default();
    let is_named = log
        .lines()
        .rev()
        .take(5)
        .any(|line| line.contains("copied or rolled back"));
    let is_refused = status.code() == Some(WRONG_DISK) && is_named;
    (!is_refused).then(|| {
        format!(
            "an older disk is not refused by name: {}",
            super::describe_exit(node, status)
        )
    })
}
