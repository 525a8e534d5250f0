//! What operators do while clients work. Planned stops, one by one and of all nodes in turn; and two wrong moves, which the
//! product must refuse by name: a data directory that is older than what the others know of the node, and an empty one.

use super::{Harm, Nemesis};
use crate::cluster::{Node, ask, get};
use crate::kill_test::probe::takes_writes;
use crate::kill_test::{RANGES, STOP_MAX, UP_MAX};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The exit code for a data directory that is not the node's (docs/operations.md).
const WRONG_DISK: i32 = 72;

/// Where the data directories of a node are.
pub(super) struct Disks {
    /// The one that the node uses.
    data: PathBuf,
    /// A copy of it, made after the node's last planned stop.
    old: PathBuf,
    /// The right one, while the node is given another.
    kept: PathBuf,
}

impl Disks {
    pub(super) fn all(&self) -> [&Path; 3] {
        [&self.data, &self.old, &self.kept]
    }
}

impl Nemesis {
    /// Stays down until the fault is healed.
    pub(super) fn stop_one(&mut self, harm: &mut Harm) {
        self.stop(harm.nodes[0]);
        harm.down = 1;
    }

    /// As operators bring a new version: the next node when the last one is ready.
    pub(super) fn roll(&mut self, harm: &Harm) {
        harm.nodes.iter().for_each(|at| self.restart(*at));
    }

    /// The older disk must end the node's process, and the right one is taken in afterwards.
    pub(super) fn restore_old_disk(&mut self, harm: &mut Harm) {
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

    /// Without a disk, and told of nobody, it serves nothing and begins nothing, for the others call it. So until the fault is
    /// healed.
    pub(super) fn empty_disk(&mut self, harm: &Harm) {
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
        let (node, dir) = (&self.cluster.nodes[at], self.cluster.dir.path());
        let init = ask(dir, node, &["init"]);
        if init.status.success() || takes_writes(node.resp_port, RANGES).is_ok() {
            let why = format!(
                "node {} began a second cluster, or serves, with an empty disk",
                node.id
            );
            self.dead.push(why);
        }
    }

    /// The node whose disk was emptied gets it back.
    pub(super) fn refill_disk(&mut self) {
        let Some((at, (flag, others))) = self.emptied.take() else {
            return;
        };
        let Disks { data, kept, .. } = self.disks(at);
        self.end(at);
        fs::remove_dir_all(&data).expect("it is there");
        fs::rename(&kept, &data).expect("the right one is put back");
        self.cluster.nodes[at].tell(&[flag, &others]);
        self.start(at);
    }

    pub(super) fn restart(&mut self, at: usize) {
        self.stop(at);
        self.start(at);
        let ready = |node: &Node| matches!(get(node.http_port, "/readyz"), Ok((200, _)));
        self.wait(at, "was not ready after a planned stop", ready);
    }

    /// Keeps a copy of what the node leaves.
    fn stop(&mut self, at: usize) {
        self.end(at);
        let Disks { data, old, .. } = self.disks(at);
        if old.exists() {
            fs::remove_dir_all(&old).expect("a copy");
        }
        let copied = Command::new("cp").arg("-r").args([data, old]).status();
        assert!(copied.expect("cp runs").success(), "the disk is copied");
    }

    /// SIGTERM must end a node with code 0, whatever its clients ask for meanwhile.
    fn end(&mut self, at: usize) {
        let node = &mut self.cluster.nodes[at];
        let why = match node.stop_within(STOP_MAX) {
            Ok(status) if status.code() == Some(0) => return,
            Ok(status) => super::obituary(node, status),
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

    /// Until the node is so; if it never is, that is noted as a failure, in these words.
    pub(super) fn wait(&mut self, at: usize, otherwise: &str, is_so: impl Fn(&Node) -> bool) {
        let (begin, node) = (Instant::now(), &self.cluster.nodes[at]);
        while !is_so(node) {
            if begin.elapsed() > UP_MAX || node.has_ended() {
                let why = format!("node {} {otherwise}; its log: {}", node.id, node.log.display());
                return self.dead.push(why);
            }
            std::thread::sleep(Duration::from_millis(20)); // pace: polling, bounded by UP_MAX
        }
    }
}

/// None: the process ended by itself, with the code for a wrong disk, and said why.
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
        std::thread::sleep(Duration::from_millis(20)); // pace: polling, bounded by UP_MAX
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
            super::obituary(node, status)
        )
    })
}
