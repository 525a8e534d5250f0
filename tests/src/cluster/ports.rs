//! Allocates ports for processes that must know them before they start, and keep them while they are down.
//!
//! Binding port 0 would not work, because the kernel can give that port to another socket while the node is
//! down. These ports lie below the kernel's ephemeral range. Tests run in many processes at once, so a process
//! claims a block of ports by listening on the block's first port, and keeps it until it exits.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// The range of ports, below Linux's `ip_local_port_range` (32768 and up) and above those of common services.
const PORTS: Range<u16> = 12_000..32_000;
/// The number of ports in a block. The tests of `node/server/src/start` claim blocks in the same way.
const BLOCK: u16 = 100;

/// Returns a loopback port that is free for TCP and UDP.
pub(super) fn free() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().expect("no allocation has failed");
    loop {
        match unused.find(|&port| is_free(port)) {
            Some(port) => return port,
            None => *unused = free_block(),
        }
    }
}

/// Returns 99 consecutive loopback ports that are free, and that no other test will get.
pub fn free_block() -> Range<u16> {
    // Processes begin at different blocks, so that the ports of a finished test are not reused at once.
    let blocks = PORTS.step_by(BLOCK.into());
    let count = blocks.len();
    let begin = std::process::id() as usize;
    for first in blocks.cycle().skip(begin % count).take(count) {
        let ports = first + 1..first + BLOCK;
        if let Ok(claim) = TcpListener::bind(("127.0.0.1", first))
            && ports.clone().all(is_free)
        {
            std::mem::forget(claim);
            return ports;
        }
    }
    panic!("all blocks of the ports {PORTS:?} are in use")
}

fn is_free(port: u16) -> bool {
    let address = ("127.0.0.1", port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}
