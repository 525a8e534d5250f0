//! How many files the process may have open: each Redis client takes one. A system starts services with a soft limit of 1,024,
//! for programs that cannot deal with more. This one can, and raises its limit to the hard one.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Left for what a node has open besides its Redis clients: its files and threads, the QUIC port, health pages, the look-up of
/// names, and clients that are being told that they are too many.
const KEPT: usize = 256;

/// Raises the soft limit to the hard one. Of the Redis clients that each of so many nodes in this process wants to serve at a time,
/// it can serve so many.
pub(crate) fn room_for_clients(wanted: usize, nodes: usize) -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        // macOS rejects a soft limit above OPEN_MAX, whatever the hard limit is.
        let current = match cfg!(target_os = "macos") {
            true => Some(maximum.unwrap_or(u64::MAX).min(10_240)).max(current),
            false => maximum,
        };
        let raised = setrlimit(Resource::Nofile, Rlimit { current, maximum });
        if let Err(error) = raised {
            tracing::debug!(%error, ?maximum, "the limit for open files stays as it is");
        }
    }
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let room = share(usize::try_from(limit).unwrap_or(usize::MAX), nodes);
    if room < wanted {
        tracing::warn!(
            limit,
            wanted,
            "the system allows few open files: only {room} Redis clients are served at a time; raise `ulimit -Hn` \
             (LimitNOFILE= in systemd), or lower resp.connections_max"
        );
    }
    room.min(wanted)
}

/// Where there is not even room for the rest, clients and it share what there is.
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
        assert_eq!(room_for_clients(10, 1), 10);
    }
}
