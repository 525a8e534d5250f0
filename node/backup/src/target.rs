//! The properties of a cluster that a restore or an import writes to: its limits, its clock, and the leaders of its ranges.

use crate::cut::Cluster;
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::RangeRow;
use flotilla_client::internal::protocol::collections::Piece;
use std::time::{Instant, SystemTime};

/// The smallest limits among the nodes of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The option `limits.key_bytes_max`.
    pub key_bytes: u64,
    /// The option `limits.value_bytes_max`.
    pub value_bytes: u64,
    /// The option `resp.databases`.
    pub databases: u64,
}

impl Limits {
    /// Returns the limits that a cluster needs to accept one key. If the key has a `piece`, `value` is the head of
    /// a collection, to which no limit applies. The libraries of functions need none either.
    pub fn needed_by(database: u16, key: &[u8], value: &[u8], piece: Option<&Piece>) -> Limits {
        if piece.is_some() && flotilla_rdb::functions::is_key(database, key) {
            return Limits::default();
        }
        Limits {
            key_bytes: key.len() as u64,
            value_bytes: if piece.is_none() { value.len() as u64 } else { 0 },
            databases: u64::from(database) + 1,
        }
    }

    /// Returns the larger of each limit.
    pub fn max(self, other: Limits) -> Limits {
        Limits {
            key_bytes: self.key_bytes.max(other.key_bytes),
            value_bytes: self.value_bytes.max(other.value_bytes),
            databases: self.databases.max(other.databases),
        }
    }

    /// Describes the options that are below `needed`, or returns `None` if all suffice.
    pub fn shortfall(self, needed: Limits) -> Option<String> {
        let options = [
            ("limits.key_bytes_max", self.key_bytes, needed.key_bytes),
            ("limits.value_bytes_max", self.value_bytes, needed.value_bytes),
            ("resp.databases", self.databases, needed.databases),
        ];
        let short = options.iter().filter(|(_, has, needed)| has < needed);
        let described =
            short.map(|(name, has, needed)| format!("{name} of at least {needed}, but it is {has}"));
        described.reduce(|all, one| format!("{all}, and {one}"))
    }
}

/// The clock by which the keys of a cluster expire. It decides whether a key is still worth writing, because this
/// machine's clock may be wrong. The default shows this machine's time.
#[derive(Clone, Copy, Debug)]
pub struct ClusterClock {
    /// The cluster's time at `read_at`, in milliseconds since 1970.
    time_ms: u64,
    read_at: Instant,
}

impl Default for ClusterClock {
    fn default() -> ClusterClock {
        ClusterClock::starting_at(now_ms())
    }
}

impl ClusterClock {
    /// Reads the time on which the nodes of `cluster` agree.
    ///
    /// # Errors
    ///
    /// Fails if no node responds.
    pub async fn read(cluster: &Cluster) -> crate::Result<ClusterClock> {
        let time_ms = cluster.retry(None, async |client| Ok(client.clock().await?));
        Ok(ClusterClock::starting_at(time_ms.await?))
    }

    fn starting_at(time_ms: u64) -> ClusterClock {
        ClusterClock {
            time_ms,
            read_at: Instant::now(),
        }
    }

    /// Returns the cluster's current time in milliseconds since 1970.
    pub fn now_ms(self) -> u64 {
        self.time_ms
            .saturating_add(self.read_at.elapsed().as_millis() as u64)
    }
}

/// The ranges of a cluster at one time. Outdated routes make requests slower, but not wrong.
pub struct Routes(Vec<RangeRow>);

impl Routes {
    /// Fetches the ranges that one of the nodes knows.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not respond.
    pub async fn fetch(cluster: &Cluster) -> Result<Routes, SpanError> {
        let ranges = cluster.retry(None, async |client| Ok(client.ranges().await?));
        Ok(Routes(ranges.await?))
    }

    /// Returns the median number of voters, so that a range which is moving a replica does not matter.
    pub(crate) fn replicas(&self) -> usize {
        let mut counts: Vec<usize> = self.0.iter().map(|range| range.voters.len()).collect();
        counts.sort_unstable();
        counts
            .get(counts.len().saturating_sub(1) / 2)
            .copied()
            .unwrap_or(1)
    }

    /// Returns the position of the range that holds a stored key, and the node that leads it if that is known.
    pub fn locate(&self, key: &[u8]) -> (usize, Option<u64>) {
        let after = self.0.partition_point(|range| range.start[..] <= *key);
        let position = after.saturating_sub(1);
        (position, self.0.get(position).and_then(|range| range.leader))
    }
}

/// Returns this machine's time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
