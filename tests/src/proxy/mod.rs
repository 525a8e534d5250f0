//! A userspace UDP proxy that injects network faults between two QUIC endpoints: loss, delay, jitter,
//! reordering, duplication, limited bandwidth, and cuts in one or both directions. It never inspects a
//! packet.
//!
//! Faults are set per direction and at run time. A proxy counts what it did, so that a test can verify that
//! its faults really happened. Every client address gets its own socket towards the upstream, as behind a
//! NAT. One thread serves each proxy. Dropping the proxy stops the thread and closes the sockets.
//!
//! ```no_run
//! use flotilla_tests::proxy::{Direction, Faults, Proxy};
//! use std::time::Duration;
//!
//! let upstream = "127.0.0.1:7400".parse().unwrap();
//! let proxy = Proxy::start(upstream, 42);
//! println!("tell the dialer that node 1 is at {}", proxy.address());
//!
//! let bad = Faults { loss: 0.05, reorder: 0.1, delay: Duration::from_millis(5), ..Faults::default() };
//! proxy.set_both(bad);                            // a bad link
//! proxy.set(Direction::Down, Faults::cut());      // the upstream's replies are lost
//! proxy.heal();
//!
//! let counts = proxy.counts();
//! assert!(counts.up.lost > 0 && counts.down.cut > 0, "the run is INVALID: {counts:?}");
//! ```

mod faults;
mod line;
mod relay;
#[cfg(test)]
mod tests;

pub use faults::{Counts, Direction, Faults, Tally};

use relay::{Lines, Relay, lock};
use rustix::fd::OwnedFd;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

/// A running proxy in front of one upstream address.
pub struct Proxy {
    address: SocketAddr,
    upstream: SocketAddr,
    lines: Arc<Mutex<Lines>>,
    stop: Arc<OwnedFd>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Starts a proxy without faults on a free loopback port. `upstream` need not have a listener yet. The
    /// seed decides all random choices, so the nth packet of a direction has the same fate in every run.
    pub fn start(upstream: SocketAddr, seed: u64) -> Proxy {
        let lines = Lines::new(seed);
        // A socket that is connected to itself becomes readable when it is written to.
        let stop = std::net::UdpSocket::bind("127.0.0.1:0").expect("a loopback socket");
        stop.connect(stop.local_addr().expect("it is bound"))
            .expect("a loopback address");
        let stop = Arc::new(OwnedFd::from(stop));
        let relay = Relay::bind(upstream, Arc::clone(&stop), Arc::clone(&lines)).expect("a loopback socket");
        let address = relay.address().expect("a bound socket has an address");
        let thread = std::thread::Builder::new().name(format!("proxy-{}", upstream.port()));
        let thread = thread.spawn(|| relay.run()).expect("a thread");
        Proxy {
            address,
            upstream,
            lines,
            stop,
            thread: Some(thread),
        }
    }

    /// Returns the address to which clients send.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address to which the clients' packets are forwarded.
    pub fn upstream(&self) -> SocketAddr {
        self.upstream
    }

    /// Replaces the faults of one direction.
    pub fn set(&self, direction: Direction, faults: Faults) {
        lock(&self.lines).set(direction, faults);
    }

    /// Replaces the faults of both directions.
    pub fn set_both(&self, faults: Faults) {
        let mut lines = lock(&self.lines);
        for direction in Direction::BOTH {
            lines.set(direction, faults.clone());
        }
    }

    /// Drops the packets of all clients from now on, except those that send from one of `ports`, as a firewall does.
    pub fn admit_only(&self, ports: &[u16]) {
        lock(&self.lines).admitted = Some(ports.to_vec());
    }

    /// Drops all packets in both directions from now on.
    pub fn cut(&self) {
        self.set_both(Faults::cut());
    }

    /// Removes all faults. Packets in flight still arrive at their scheduled times.
    pub fn heal(&self) {
        self.set_both(Faults::default());
    }

    /// Returns the current counters.
    pub fn counts(&self) -> Counts {
        lock(&self.lines).counts()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "proxy {} -> {}: {:?}",
            self.address,
            self.upstream,
            self.counts()
        )
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        rustix::io::write(&self.stop, &1u64.to_ne_bytes()).expect("the stop signal is sent");
        let ended = self.thread.take().expect("dropped once").join();
        if !std::thread::panicking() {
            ended.expect("a proxy's thread does not panic");
        }
    }
}
