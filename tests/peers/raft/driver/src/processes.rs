//! Starts one process for each member, and ensures that no process and no file outlives the run.
//!
//! The first process only supervises. It starts its own executable three times, in a temporary directory. Two
//! kinds of pipe clean up even if the supervisor is killed. Each member exits when its standard input closes.
//! The members print through a shell, which deletes the directory when the last of them has exited.

use crate::MEMBERS;
use std::io::{self, PipeWriter};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, panic, thread};

/// The locations of the members' files and sockets.
#[derive(Clone, Debug, clap::Args)]
pub struct Layout {
    /// Create the temporary directory in this one, which should not be on a tmpfs.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// The member that this process runs. The supervisor sets this option.
    #[arg(long, hide = true)]
    pub(crate) member: Option<usize>,
    /// The loopback port of each member. The supervisor sets this option.
    #[arg(long = "port", hide = true)]
    ports: Vec<u16>,
}

impl Layout {
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let address = |port: &u16| SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
        self.ports.iter().map(address).collect()
    }
}

/// The child processes of a run. Dropping this value ends the members, and waits until their files are deleted.
struct Children {
    members: Vec<Child>,
    cleaner: Child,
}

impl Drop for Children {
    fn drop(&mut self) {
        // A failure must not keep the remaining children alive, so errors are ignored.
        for member in &mut self.members {
            let _ = member.kill();
        }
        for child in self.members.iter_mut().chain([&mut self.cleaner]) {
            let _ = child.wait();
        }
    }
}

impl Children {
    /// Creates `directory` and starts its cleaner. Also returns the pipe whose closing triggers the cleaner.
    fn new(directory: &Path) -> io::Result<(Children, PipeWriter)> {
        let (input, output) = io::pipe()?;
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"trap '' HUP INT TERM TTOU; cat; rm -rf -- "$0""#]);
        // In its own process group, the cleaner survives a signal to the group of the benchmark.
        shell.arg(directory).stdin(input).process_group(0);
        fs::create_dir(directory)?;
        let cleaner = shell.spawn().inspect_err(|_| drop(fs::remove_dir(directory)))?;
        let members = Vec::new();
        Ok((Children { members, cleaner }, output))
    }

    /// Waits until a member exits, and returns an error unless member 0 has completed the measurement.
    fn wait(&mut self, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            for (member, child) in self.members.iter_mut().enumerate() {
                match child.try_wait()? {
                    Some(status) if member == 0 && status.success() => return Ok(()),
                    Some(status) => {
                        return Err(io::Error::other(format!("member {member} ended with {status}")));
                    }
                    None => {}
                }
            }
            // pace: Poll rarely, because the supervisor shares its CPUs with the members.
            thread::sleep(Duration::from_millis(100));
        }
        Err(io::Error::other(format!("no result after {timeout:?}")))
    }
}

/// Calls `prepare` with a new directory, and runs the members there until one exits or `timeout` has passed.
pub(crate) fn supervise(layout: &Layout, timeout: Duration, prepare: fn(&Path)) -> io::Result<()> {
    let directory = layout.dir.join(format!("raft-bench-{}", process::id()));
    let context = |error| io::Error::other(format!("cannot set up {}: {error}", directory.display()));
    // `output` is declared last and therefore dropped first, so that the cleaner can finish.
    let (mut children, output) = Children::new(&directory).map_err(context)?;
    prepare(&directory);
    let ports = free_ports()?;
    for member in 0..MEMBERS {
        let mut command = Command::new(env::current_exe()?);
        command.args(env::args_os().skip(1)).current_dir(&directory);
        command.arg(format!("--member={member}"));
        command.args(ports.iter().map(|port| format!("--port={port}")));
        command.stdin(Stdio::piped()).stdout(output.try_clone()?);
        children.members.push(command.spawn()?);
    }
    children.wait(timeout)
}

/// Returns a loopback port for each member that is free for both TCP and UDP.
fn free_ports() -> io::Result<Vec<u16>> {
    let mut ports = Vec::new();
    let mut held = Vec::new();
    while ports.len() < MEMBERS {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        if UdpSocket::bind(address).is_ok() {
            ports.push(address.port());
        }
        held.push(listener);
    }
    Ok(ports)
}

/// Makes this process exit when any of its threads panics, or when the supervisor has ended.
pub(crate) fn exit_on_failure() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print(info);
        process::exit(1)
    }));
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1)
    });
}
