//! A small library between a node's process and the system (`preload.c`): the process sees another wall clock, and some of its calls
//! fail. Only nodes that were equipped with it know of it, and each has orders of its own, which change while it runs.

use super::Node;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

/// What can be made wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wrong {
    /// The wall clock is so many milliseconds ahead.
    Clock,
    /// Every so many calls that send or receive messages fail (ENOBUFS). These and the others: 0 is none.
    Sockets,
    /// Every so many connections are not accepted (EMFILE).
    Accepts,
    /// Every so many files are not opened (EMFILE).
    Opens,
    /// `fdatasync`, with which checkpoints are written: below 0 it hangs, above every so many fail (EIO).
    Syncs,
}

impl Wrong {
    /// All of them.
    pub const ALL: [Wrong; 5] = [
        Wrong::Clock,
        Wrong::Sockets,
        Wrong::Accepts,
        Wrong::Opens,
        Wrong::Syncs,
    ];
}

const KINDS: u64 = Wrong::ALL.len() as u64;

/// The compiled library, and the orders of each node.
#[derive(Debug)]
pub struct Preload {
    dir: tempfile::TempDir,
    library: PathBuf,
}

impl Preload {
    /// The error: why there is none. Then whoever needs it was NOT RUN.
    pub fn new() -> Result<Preload, String> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (source, library) = (dir.path().join("preload.c"), dir.path().join("preload.so"));
        std::fs::write(&source, include_str!("preload.c")).expect("a file");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-U_FORTIFY_SOURCE", "-o"]);
        match compiler.arg(&library).arg(&source).output() {
            Ok(made) if made.status.success() => Ok(Preload { dir, library }),
            Ok(made) => Err(format!("cc: {}", String::from_utf8_lossy(&made.stderr))),
            Err(error) => Err(format!("no C compiler: {error}")),
        }
    }

    /// The node has the library from its next start on. Nothing is wrong at first.
    pub fn equip(&self, node: &mut Node) {
        let orders = self.orders(node);
        orders.set_len(2 * KINDS * 8).expect("room for a few bytes");
        node.set("LD_PRELOAD", &self.library);
        node.set("FLOTILLA_TESTS_PRELOAD", &self.path(node));
    }

    /// From now on, also while the node runs.
    pub fn set(&self, node: &Node, wrong: Wrong, how: i64) {
        let written = self
            .orders(node)
            .write_all_at(&how.to_ne_bytes(), 8 * wrong as u64);
        written.expect("the orders are written");
    }

    /// Calls of the node that met it so far.
    pub fn met(&self, node: &Node, wrong: Wrong) -> u64 {
        let mut met = [0; 8];
        let read = self
            .orders(node)
            .read_exact_at(&mut met, 8 * (KINDS + wrong as u64));
        read.expect("the orders are read");
        u64::from_ne_bytes(met)
    }

    fn path(&self, node: &Node) -> PathBuf {
        self.dir.path().join(format!("orders-{}", node.id))
    }

    fn orders(&self, node: &Node) -> File {
        let mut open = File::options();
        open.read(true).write(true).create(true).truncate(false);
        open.open(self.path(node)).expect("the orders open")
    }
}
