//! Small disks that can be filled: each a tmpfs in a mount namespace of the test's own, as in `full_disk.rs`.

use super::run;
use flotilla_tests::cluster::{Node, flotilla, wait_until};
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::Command;

/// Set in the process that may mount.
const INSIDE: &str = "FLOTILLA_TESTS_MAY_MOUNT";
/// Ways to a mount namespace: of an ordinary user, and of root where users may not have one.
const WAYS: [&[&str]; 2] = [&["--user", "--map-root-user", "--mount"], &["--mount"]];
/// Less than a node needs to go on, and more than a checkpoint under way takes: a write that fails would end it.
const LEFT: f64 = 900_000.0;

/// True in a process that may mount what nobody else sees. Otherwise runs the test in such a process, and fails if it fails there.
pub(super) fn may_mount(test: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let probe = tempfile::tempdir().expect("a temporary directory");
    let is_open = |way: &&[&str]| {
        let mut tried = Command::new("unshare");
        tried
            .args(*way)
            .args(["mount", "-t", "tmpfs", "tmpfs"])
            .arg(probe.path());
        tried.output().is_ok_and(|tried| tried.status.success())
    };
    let Some(way) = WAYS.into_iter().find(is_open) else {
        // Not through the macros: what they print is seen only when a test fails.
        let _ = writeln!(std::io::stderr(), "NOT RUN: {test}: no tmpfs can be mounted here");
        return false;
    };
    let inside = Command::new("unshare")
        .args(way)
        .arg(std::env::current_exe().expect("a test has a path"))
        .args(["--exact", test, "--nocapture"])
        .env(INSIDE, "1")
        .env("FLOTILLA_TESTS_BINARY", flotilla())
        .output()
        .expect("it was tried");
    let told = String::from_utf8_lossy(&inside.stdout);
    println!("{told}");
    assert!(
        inside.status.success(),
        "{}",
        String::from_utf8_lossy(&inside.stderr)
    );
    assert!(told.contains(" 1 passed"), "there is no test {test}");
    false
}

/// A node's data directory, unmounted when dropped.
pub(super) struct Disk(PathBuf);

impl Disk {
    pub(super) fn mount(node: &Node) -> Disk {
        let at = node.log.with_file_name(format!("data-{}", node.id));
        std::fs::create_dir(&at).expect("a place to mount");
        let options = ["-t", "tmpfs", "-o", "size=128m,mode=0700", "tmpfs"];
        assert_eq!(run(Command::new("mount").args(options).arg(&at)), Ok(()));
        Disk(at)
    }

    pub(super) fn fill(&self, node: &Node) {
        let mut free = f64::NAN;
        wait_until("the node says what is free", || {
            free = node.metric("flotilla_storage_free_bytes");
            free > LEFT
        });
        let mut balloon = std::fs::File::create(self.0.join("balloon")).expect("a file");
        let mut air = std::io::repeat(0xa5).take((free - LEFT) as u64);
        std::io::copy(&mut air, &mut balloon).expect("it fits");
    }

    pub(super) fn free(&self) {
        std::fs::remove_file(self.0.join("balloon")).expect("it was filled");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
