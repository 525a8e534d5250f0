//! Checks that the keys of a restore fit on the disks of the cluster.
//!
//! The check assumes that the replicas can go to any nodes, because ranges split and move during the load.

use crate::cut::{Cluster, PinnedCut, Scope};
use crate::disk_size::disk_bytes;
use crate::{Error, ErrorKind, Result};

/// The size of the data that a cluster can still take, with all of its replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room(u64);

impl Room {
    /// Returns the room for data with this many `replicas`, if the nodes have `free` bytes each.
    pub(super) fn new(free: &[u64], replicas: usize) -> Room {
        let mut free = free.to_vec();
        free.sort_unstable();
        // A node holds at most one replica. So without the largest nodes, the others must hold all further replicas.
        let without_largest = |largest: usize| {
            let others = free[..free.len() - largest].iter().copied();
            others.fold(0, u64::saturating_add) / (replicas - largest) as u64
        };
        Room(
            (0..replicas.min(free.len()))
                .map(without_largest)
                .min()
                .unwrap_or(u64::MAX),
        )
    }

    /// Returns the number of bytes that are missing for rows of this size, with a margin of a tenth for merges.
    pub(super) fn shortfall(self, bytes: u64) -> u64 {
        bytes.saturating_add(bytes / 10).saturating_sub(self.0)
    }

    /// Fails with `Conflict` unless rows of this size fit after the keys of `replaced` are deleted.
    pub(super) async fn check(self, cluster: &Cluster, bytes: u64, replaced: Option<&Scope>) -> Result<()> {
        let shortfall = self.shortfall(bytes);
        let freed = match replaced.filter(|_| shortfall > 0) {
            Some(target) => measure(cluster, target, shortfall)
                .await
                .map_err(|error| error.context("cannot measure the keys that the restore would delete"))?,
            None => 0,
        };
        if freed >= shortfall {
            return Ok(());
        }
        let needed = (self.0 + shortfall).div_ceil(1 << 20);
        let available = (self.0 + freed) >> 20;
        let message = format!(
            "the backup does not fit: each replica of its keys needs about {needed} MiB of disk space, but the nodes have \
             room for {available} MiB"
        );
        Err(Error::new(ErrorKind::Conflict, message).with_hint(
            "nothing was changed; enlarge the disks, add nodes, or restore fewer keys with --prefix",
        ))
    }
}

/// Returns the disk space that the keys of `target` take. Stops counting at `enough` bytes.
async fn measure(cluster: &Cluster, target: &Scope, enough: u64) -> Result<u64> {
    let cut = PinnedCut::take(cluster, target).await?;
    let read = async {
        let mut pages = cut.pages(&target.spans());
        let mut bytes = 0;
        while bytes < enough
            && let Some(page) = pages.next().await?
        {
            bytes += disk_bytes(&page);
        }
        Ok(bytes)
    };
    let outcome = read.await;
    cut.release().await;
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_replica_needs_a_node_of_its_own() {
        for (free, replicas, room) in [
            (&[90][..], 1, 90),
            (&[90, 10, 900], 3, 10),
            (&[90, 90, 90, 90, 90], 3, 150),
            (&[900, 10, 900, 20], 3, 30),
            (&[u64::MAX, 40, 50], 3, 40),
            (&[], 3, u64::MAX),
        ] {
            assert_eq!(Room::new(free, replicas).0, room, "{free:?}");
        }
        assert_eq!([100, 110].map(|bytes| Room(110).shortfall(bytes)), [0, 11]);
    }
}
