//! Allocates ports for processes that must know them before they start, and keep them while they are down.
//!
//! Binding port 0 would not work, because the kernel can give that port to another socket while the node is
//! down. These ports lie below the kernel's ephemeral range, and one process never hands out a port twice.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The range of ports, below Linux's `ip_local_port_range` (32768 and up) and above those of common services.
const PORTS: Range<u16> = 12_000..32_000;

/// Returns a loopback port that is free for TCP and UDP.
pub(super) fn free() -> u16 {
    static GIVEN: AtomicUsize = AtomicUsize::new(0);
    // Concurrent test processes start at different offsets.
    let begin = std::process::id() as usize * 97;
    (0..PORTS.len())
        .map(|_| PORTS.start + ((begin + GIVEN.fetch_add(1, Ordering::Relaxed)) % PORTS.len()) as u16)
        .find(|&port| is_free(port))
        .expect("a free port")
}

fn is_free(port: u16) -> bool {
    let address = ("127.0.0.1", port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}
