//! Raises the limit on open files, because each Redis client needs a file descriptor.
//!
//! Systems start services with a soft limit of 1,024 to protect programs that cannot handle more. Flotilla
//! can, so it raises the soft limit to the hard limit.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The file descriptors reserved for each node's other needs: its files and threads, the QUIC port, HTTP
/// connections, DNS lookups, and excess clients that are being rejected.
const KEPT: usize = 256;

/// Raises the soft limit on open files to the hard limit. Returns how many concurrent Redis clients each of
/// the `nodes` nodes in this process can serve, up to `wanted`. Logs a warning if that is fewer than `needed`.
pub(crate) fn room_for_clients(wanted: usize, needed: usize, nodes: usize) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        // macOS rejects a soft limit above OPEN_MAX, whatever the hard limit is.
        let current = if cfg!(target_os = "macos") {
            Some(maximum.unwrap_or(u64::MAX).min(10_240)).max(current)
        } else {
            maximum
        };
        let raised = setrlimit(Resource::Nofile, Rlimit { current, maximum });
        if let Err(error) = raised {
            tracing::debug!(%error, ?maximum, "cannot raise the limit on open files");
        }
    }
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let room = share(usize::try_from(limit).unwrap_or(usize::MAX), nodes);
    if room < needed {
        tracing::warn!(
            limit,
            wanted,
            "the limit on open files restricts the number of Redis clients to {room}; raise `ulimit -Hn` \
             (LimitNOFILE= in systemd), or lower resp.connections_max"
        );
    }
    room.min(wanted)
}

/// Returns the file descriptors available for one node's Redis clients. If the limit is too low to reserve
/// `KEPT`, clients get half of the node's share.
fn share(limit: usize, nodes: usize) -> usize {
    let own = limit / nodes;
    own - KEPT.min(own / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_room_for_the_rest() {
        assert_eq!(share(1024, 1), 1024 - KEPT);
        assert_eq!(share(3 * 1024, 3), 1024 - KEPT);
        assert_eq!(share(100, 1), 50);
        assert_eq!(room_for_clients(10, 10, 1), 10);
    }
}
