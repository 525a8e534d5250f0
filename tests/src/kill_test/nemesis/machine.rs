//! Faults of the machine: wrong wall clocks, occasionally failing system calls, and exhausted file
//! descriptors.

use super::links::read_with_retries;
use super::{ActiveFault, Nemesis};
use crate::cluster::InjectedFault;
use crate::kill_test::redis::connect;
use crate::kill_test::{RANGES, UP_MAX};
use redis::Commands;
#[cfg(target_os = "linux")]
use rustix::process::prlimit;
use rustix::process::{Pid, Resource, Rlimit};
use std::net::TcpStream;

/// Fails, because only Linux can change the limits of another process.
#[cfg(not(target_os = "linux"))]
fn prlimit(_: Option<Pid>, _: Resource, _: Rlimit) -> rustix::io::Result<Rlimit> {
    Err(rustix::io::Errno::NOSYS)
}

/// The amounts by which a clock may be set forward or back, in milliseconds.
const STEPS: [u64; 4] = [300, 3_000, 60_000, 3_600_000];
/// Milliseconds that a clock may be ahead when all nodes start: a plausible four minutes, or a year.
const STEPS_AT_START: [i64; 2] = [240_000, 31_536_000_000];
/// The time to live of keys that must survive a restart with a wrong clock. It is longer than the restart
/// takes, and shorter than each clock error in `STEPS_AT_START`.
const SURVIVOR_SECONDS: u64 = 200;
/// The number of connections opened to each node while accepts fail.
const GUESTS: usize = 8;

/// A process that cannot open any more file descriptors, and the limit to restore when the fault is healed.
pub(super) struct DescriptorShortage {
    process: Pid,
    limit: Rlimit,
}

impl Nemesis {
    /// Sets the clock of one node, or of all nodes by the same amount.
    pub(super) fn set_clocks(&mut self, harm: &ActiveFault) {
        let step = self.rng.pick(&STEPS).cast_signed();
        let ahead = if self.rng.chance(500) { step } else { -step };
        self.make_wrong(harm, InjectedFault::Clock, ahead);
    }

    /// Kills all nodes and starts them again, one of them with a clock that is far ahead. No key may expire early.
    pub(super) fn restart_with_wrong_clock(&mut self, harm: &mut ActiveFault) {
        let wrong = harm.nodes[0];
        let port = self.cluster.nodes[wrong].resp_port;
        let mut keys: Vec<String> = (0..4 * RANGES)
            .map(|at| format!("{:02x}:survivor", at * 64 / RANGES))
            .collect();
        let mut connection = connect(port, UP_MAX).ok();
        keys.retain(|key| {
            let written = connection
                .as_mut()
                .map(|open| open.set_ex::<_, _, ()>(key, 1, SURVIVOR_SECONDS));
            matches!(written, Some(Ok(())))
        });
        self.kill(harm, harm.nodes.len());
        self.preload.set(
            &self.cluster.nodes[wrong],
            InjectedFault::Clock,
            self.rng.pick(&STEPS_AT_START),
        );
        harm.down = 0;
        harm.nodes.iter().for_each(|at| self.start(*at));
        harm.struck &= !keys.is_empty();
        let mut reads = keys.iter().map(|key| (key, read_with_retries(port, key)));
        if let Some((key, read)) = reads.find(|(_, read)| !matches!(read, Ok(Some(_)))) {
            self.dead.push(format!(
                "{key} had {SURVIVOR_SECONDS} s to live, but after a start with one wrong clock a read returns {read:?}"
            ));
        }
    }

    pub(super) fn fail_sockets(&mut self, harm: &ActiveFault) {
        let every = self.rng.between(3, 40).cast_signed();
        self.make_wrong(harm, InjectedFault::Sockets, every);
    }

    pub(super) fn fail_opens(&mut self, harm: &ActiveFault) {
        self.make_wrong(harm, InjectedFault::Accepts, 2);
        self.make_wrong(harm, InjectedFault::Opens, 2);
        self.invite();
    }

    pub(super) fn use_up_descriptors(&mut self, harm: &ActiveFault) {
        let node = &self.cluster.nodes[harm.nodes[0]];
        let pid = node.pid().expect("every node runs");
        let open = std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
        let process = Pid::from_raw(pid.cast_signed()).expect("a process id");
        let limit = rustix::process::getrlimit(Resource::Nofile);
        let less = Rlimit {
            current: Some(open as u64),
            ..limit
        };
        let limit = prlimit(Some(process), Resource::Nofile, less).expect("the limit of our own child");
        self.full = Some(DescriptorShortage { process, limit });
        self.invite();
    }

    fn invite(&mut self) {
        let ports = self
            .cluster
            .nodes
            .iter()
            .flat_map(|node| [node.resp_port; GUESTS]);
        self.guests = ports
            .filter_map(|port| TcpStream::connect(("127.0.0.1", port)).ok())
            .collect();
    }

    /// Removes all injected failures, and corrects all clocks.
    pub(super) fn put_right(&mut self) {
        self.guests.clear();
        for node in &self.cluster.nodes {
            for wrong in InjectedFault::ALL {
                self.preload.set(node, wrong, 0);
            }
        }
        if let Some(full) = self.full.take() {
            // The process may have exited, which is reported elsewhere.
            let _ = prlimit(Some(full.process), Resource::Nofile, full.limit);
        }
    }

    /// Returns the number of calls on all nodes that failed or returned a wrong time.
    pub(super) fn affected_calls(&self) -> u64 {
        let nodes = self.cluster.nodes.iter();
        nodes
            .flat_map(|node| InjectedFault::ALL.map(|wrong| self.preload.met(node, wrong)))
            .sum()
    }

    /// Enables a fault on one node, or equally on all.
    fn make_wrong(&mut self, harm: &ActiveFault, wrong: InjectedFault, how: i64) {
        let count = if self.rng.chance(300) { harm.nodes.len() } else { 1 };
        for &at in &harm.nodes[..count] {
            self.preload.set(&self.cluster.nodes[at], wrong, how);
        }
    }
}
