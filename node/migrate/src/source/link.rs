//! The state that a replication link shares with the thread that guards it (`guard.rs`).

use std::net::{Shutdown, TcpStream};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The stored offset of a link whose stream has not begun.
const NO_STREAM: u64 = u64::MAX;

/// The reason why a source must not have a replication link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Harm {
    /// The source is waiting for its replicas before it stops. Its stream ends at this offset.
    DelaysShutdown(u64),
    /// The source would accept writes only because it counts the link as a replica. Its stream had reached this
    /// offset when that was noticed.
    CountsAsReplica(u64),
    /// The source has accepted FAILOVER, but has no replica to promote. Its stream ends at this offset.
    StallsFailover(u64),
}

impl Harm {
    /// Returns the end of a sentence that explains why the link is closed.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Harm::DelaysShutdown(_) => "it is shutting down",
            Harm::StallsFailover(_) => {
                "it accepts no writes while its FAILOVER waits for a replica, and a follower cannot take over: run \
                 FAILOVER ABORT on the source"
            }
            Harm::CountsAsReplica(_) => {
                "it would count the follower in place of a missing replica: restore that replica, or change \
                 min-replicas-to-write"
            }
        }
    }
}

/// The guard of one link. Its thread ends after it is dropped.
pub(super) struct LinkGuard {
    socket: TcpStream,
    /// The offset up to which the stream is stored, or `NO_STREAM`.
    stored: AtomicU64,
    /// The reason why the guard has closed the link.
    pub(super) harm: OnceLock<Harm>,
}

impl LinkGuard {
    /// Returns the guard of the link that uses `socket`.
    pub(super) fn new(socket: TcpStream) -> LinkGuard {
        LinkGuard {
            socket,
            stored: AtomicU64::new(NO_STREAM),
            harm: OnceLock::new(),
        }
    }

    /// Records that the stream is stored up to `offset`.
    pub(super) fn set_stored(&self, offset: u64) {
        self.stored.store(offset, Ordering::Relaxed);
    }

    /// Closes the link because of `harm`, unless it still has to receive the last writes or a snapshot.
    pub(super) fn close_for(&self, harm: Harm) {
        let stored = self.stored.load(Ordering::Relaxed);
        let (is_due, direction) = match harm {
            Harm::DelaysShutdown(end) => (end <= stored, Shutdown::Both),
            // The source accepts writes until it closes its side, so the receiver keeps reading until then.
            Harm::CountsAsReplica(end) | Harm::StallsFailover(end) => {
                (stored != NO_STREAM && end <= stored, Shutdown::Write)
            }
        };
        if is_due && self.harm.set(harm).is_ok() {
            // This fails only if the link is closed already.
            let _ = self.socket.shutdown(direction);
        }
    }
}
