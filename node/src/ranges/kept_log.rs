//! Stops keeping log entries for lagging replicas while this node's disk space is short.
//!
//! Entries that a lagging replica needs normally move from the ring into the state file, up to `storage.kept_log_bytes`
//! for each range. Without space for them they stay in the ring, and a full ring rejects every write, including the
//! deletes that would free space. So the node truncates its logs, and the lagging replicas get snapshots later.

use crate::cluster::fitness::Fault;
use crate::cluster::heartbeats::Heartbeats;
use crate::ranges::replicas::STATUS_TIMEOUT;
use crate::view::View;
use multiraft::host::Rafts;
use multiraft::{GroupId, Index, Space};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};
use store_redb::Store;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// The interval between two truncations of the logs.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time for which applied entries are kept, so that a replica that is only a moment behind needs no snapshot.
const GRACE: Duration = Duration::from_secs(3);
/// The time for which entries are kept while a node with a full disk is away, as in a restart. That node rejects
/// snapshots, so the log is the only way for deletes to reach it.
const FULL_PEER_GRACE: Duration = Duration::from_secs(60);
/// A node is away if its last heartbeat is this old. It is less than [`GRACE`], so the node's entries are still there.
const AWAY_AFTER: Duration = Duration::from_secs(2);
/// The time that such a node gets to catch up after its return.
const CATCH_UP: Duration = Duration::from_secs(10);
/// The number of replicas whose status is requested at a time.
const AT_ONCE: usize = 64;

/// The task that truncates the logs of all local replicas while disk space is short.
pub(crate) struct LogTrimmer {
    pub(crate) view: View,
    pub(crate) rafts: Rafts,
    pub(crate) store: Weak<Store>,
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
}

impl LogTrimmer {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The marks outlast a shortage, because at the limit it comes and goes with each checkpoint.
        let (mut marks, mut awaited_until) = (Marks::default(), Instant::now());
        loop {
            interval.tick().await;
            if self.is_full_peer_away() {
                awaited_until = Instant::now() + CATCH_UP;
            }
            let stats = self.store.upgrade().map(|store| store.stats());
            if let Some(stats) = stats.filter(|stats| stats.space != Space::Ample) {
                let grace = grace(
                    Instant::now() < awaited_until,
                    stats.ring_used_bytes,
                    stats.ring_bytes,
                );
                self.trim(&mut marks, grace).await;
            }
        }
    }

    fn is_full_peer_away(&self) -> bool {
        let heartbeats = self.heartbeats.borrow();
        heartbeats.values().any(|heard| {
            let is_full = heard.condition.faults & Fault::FullDisk as u8 != 0;
            is_full && (AWAY_AFTER..FULL_PEER_GRACE).contains(&heard.asked.elapsed())
        })
    }

    async fn trim(&self, marks: &mut Marks, grace: Duration) {
        let groups: Vec<GroupId> = self.view.led().into_keys().collect();
        marks.0.retain(|group, _| groups.binary_search(group).is_ok());
        let mut has_released = false;
        for some in groups.chunks(AT_ONCE) {
            let mut requests = JoinSet::new();
            for raft in some.iter().map(|group| self.rafts.of(*group)) {
                requests.spawn(async move {
                    let status = tokio::time::timeout(STATUS_TIMEOUT, raft.status()).await;
                    Some((raft, status.ok()??))
                });
            }
            for (raft, status) in requests.join_all().await.into_iter().flatten() {
                let due = marks.advance(raft.group(), status.applied, Instant::now(), grace);
                if let Some(index) = due.filter(|index| *index > status.truncated) {
                    raft.truncate(index);
                    has_released = true;
                }
            }
        }
        // Only a checkpoint frees the ring, and none may be due while writes are rejected.
        if has_released && let Some(store) = self.store.upgrade() {
            store.want_checkpoint();
        }
    }
}

/// Returns how long applied entries are still kept. A ring that is half full is emptied from the next round on.
fn grace(is_full_peer_awaited: bool, ring_used_bytes: u64, ring_bytes: u64) -> Duration {
    if ring_used_bytes >= ring_bytes / 2 {
        Duration::ZERO
    } else if is_full_peer_awaited {
        FULL_PEER_GRACE
    } else {
        GRACE
    }
}

/// For each group, the applied index that will be released next, and the time at which it was seen.
#[derive(Debug, Default)]
struct Marks(BTreeMap<GroupId, (Index, Instant)>);

impl Marks {
    /// Returns the group's earlier mark if it is at least `grace` old, and then makes `applied` the next mark.
    fn advance(&mut self, group: GroupId, applied: Index, now: Instant, grace: Duration) -> Option<Index> {
        if self.0.get(&group).is_some_and(|(_, seen)| now - *seen < grace) {
            return None;
        }
        self.0.insert(group, (applied, now)).map(|(index, _)| index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_released_soon_unless_a_full_peer_needs_them_and_the_ring_has_room() {
        let (mut marks, start) = (Marks::default(), Instant::now());
        let mut advance = |second, applied, grace| {
            let now = start + Duration::from_secs(second);
            marks.advance(GroupId(2), Index(applied), now, grace)
        };
        assert_eq!(advance(0, 10, grace(false, 0, 100)), None);
        assert_eq!(advance(1, 15, grace(false, 0, 100)), None);
        assert_eq!(advance(3, 20, grace(false, 0, 100)), Some(Index(10)));
        assert_eq!(advance(60, 30, grace(true, 49, 100)), None);
        assert_eq!(advance(63, 40, grace(true, 49, 100)), Some(Index(20)));
        assert_eq!(advance(64, 50, grace(true, 50, 100)), Some(Index(40)));
    }
}
