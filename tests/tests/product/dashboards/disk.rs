//! Small disks that a test can fill. Each is a tmpfs in the test's own mount namespace, as in `full_disk.rs`.

use super::run;
use flotilla_tests::cluster::{Node, flotilla, wait_until};
use std::io::Read;
use std::path::PathBuf;
use std::process::Command;

/// The environment variable that is set when the test reruns itself in a private mount namespace.
const INSIDE: &str = "FLOTILLA_TESTS_MAY_MOUNT";
/// The `unshare` flags to try: as an ordinary user, and as root on systems without user namespaces.
const WAYS: [&[&str]; 2] = [&["--user", "--map-root-user", "--mount"], &["--mount"]];
/// The free bytes to leave. This is less than a node needs to accept writes, but more than a running
/// checkpoint takes, because a failed write would make the node exit.
const LEFT: f64 = 900_000.0;

/// Returns `true` if this process has a private mount namespace. Otherwise reruns the test in such a process,
/// and fails if it fails there.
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
    let way = WAYS
        .into_iter()
        .find(is_open)
        .expect("this machine permits a tmpfs in a mount namespace");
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
    assert!(told.contains(" 1 passed;"), "no test is named {test}");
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
