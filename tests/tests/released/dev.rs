//! Runs `flotilla dev` in its own directory and on its own ports.

use flotilla_tests::cluster::flotilla;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A cluster in one process.
pub(super) struct Dev {
    child: Child,
    /// The Redis port of the first node. The other nodes use the following ports.
    pub(super) resp_port: u16,
    /// The HTTP port of the first node, for health and metrics.
    pub(super) http_port: u16,
}

impl Dev {
    /// Starts the cluster in `folder`, and waits until it is ready. If it exits because a port is taken,
    /// other ports are tried.
    pub(super) fn start(folder: &Path, more: &[&str]) -> Dev {
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let begin = std::process::id() as usize * 97 + STARTED.fetch_add(1, Ordering::Relaxed) * 1000;
        let bases = (0..20).map(|turn| 12_000 + ((begin + turn * 50) % 19_000) as u16);
        bases
            .filter_map(|base| Dev::start_on(base, folder, more))
            .next()
            .expect("one of twenty sets of ports is free")
    }

    /// Tries to start the cluster. Nodes use every tenth port from `base` for QUIC, and the next port for
    /// HTTP.
    fn start_on(base: u16, folder: &Path, more: &[&str]) -> Option<Dev> {
        let (http_port, resp_port) = (base + 1, base + 40);
        let mut child = Command::new(flotilla())
            .args(["dev", "--quic-port", &base.to_string()])
            .args(["--http-port", &http_port.to_string()])
            .args(["--resp-port", &resp_port.to_string()])
            .args(more)
            .current_dir(folder)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let mut printed = lines.by_ref().map_while(Result::ok);
        if !printed.any(|line| line.contains("ready in")) {
            let status = child.wait().expect("our own child");
            assert_eq!(status.code(), Some(74), "dev ended before it was ready: {status}");
            return None;
        }
        std::thread::spawn(move || lines.for_each(drop)); // keeps the pipe from filling
        Some(Dev {
            child,
            resp_port,
            http_port,
        })
    }

    /// Stops the cluster with SIGTERM, and returns its exit status.
    pub(super) fn stop(mut self) -> ExitStatus {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("SIGTERM is delivered");
        self.child.wait().expect("our own child")
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill(); // fails if it was already stopped
        let _ = self.child.wait();
    }
}

/// Runs the binary with the words of `line` in `folder`.
pub(super) fn run(folder: &Path, line: &str) -> Output {
    let mut command = Command::new(flotilla());
    command
        .args(line.split(' '))
        .current_dir(folder)
        .stdin(Stdio::null());
    command.output().expect("the binary runs")
}
