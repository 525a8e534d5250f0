//! Publishes the leases of the ranges that this node leads, so that any thread can read one of their keys.
//!
//! Such a *leased read* either gives the answer that the range's worker would give, or gives none. The request
//! then goes to the worker, which handles all other cases.
//!
//! # Why a leased read is linearizable
//!
//! A reader holds a shared lock on the [`PublishedLease`] for its whole read, and the worker needs the exclusive lock to
//! withdraw it. So the following holds throughout the read:
//!
//! 1. **No other replica leads.** The reader checks the lease's end against the workers' clock after it has read
//!    the row, so a pause cannot hide an expiry. The worker withdraws the lease before it sends `TimeoutNow` or
//!    a vote (`multiraft/src/worker/leases.rs`). With `raft.lease = false`, there is no lease to publish.
//! 2. **No replica has applied more.** A lease is published only while the leader has applied all committed
//!    entries, including one of its own term, and is withdrawn before a higher commit index is sent. It would
//!    not suffice that the leader applies a write before it answers it. Followers can apply a split first, and
//!    the child can then accept writes to keys that are still within the bounds of the parent's leader.
//! 3. **The state does not change.** Only committed entries and snapshots change it. The former end the lease by
//!    rule 2, and a leader installs no snapshot. So no reader sees half an entry, and the bounds and the
//!    conditions that were checked at the publication still hold. A checkpoint only moves rows, and does so
//!    under the lock of the memtables.
//! 4. **The row alone decides the answer.** A range publishes no lease while it is frozen, repairs its clock, or
//!    has the fence of a restore or the intent of a transaction, which may have committed elsewhere.
//! 5. **The replica is running.** The worker withdraws the lease when it stops, and when the replica is barred,
//!    removed or passed to another worker. A store that has failed or halted returns no row.
//!
//! A leased read never reports an expiry, because the log must record that first. It returns a key with a deadline
//! only while the range's time is before that deadline. Like all requests, it needs a confirmed clock.
//!
//! Reservations hold back only writers, and no read settles a write of unknown outcome, so neither matters here.
//! `requests/leased_reads.rs` observes the hold of a cut. The gateways check rights and choose the database before
//! they read, and keep the order of each connection.
//!
//! # Waiting
//!
//! A reader gives up if it finds a lock taken or a row not cached. A worker waits at most for the lookups that
//! have begun, which may read blocks from the page cache, but never wait for the disk.

use super::loads::RangeCounters;
use super::{Expiries, LocalGroup, Machine, lock};
use crate::range_clock::RangeClock;
use crate::seams::{self, Check};
use bytes::Bytes;
use flotilla_kv::{Span, point_read};
use multiraft::{GroupId, Instant, Lease, Stamp};
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;
use store_redb::RowReader;

/// The size of the longest row that a leased read returns. A gateway reserves no memory for such a reply.
const ROW_BYTES_MAX: usize = 64 << 10;

/// A read renews a lease in the last quarter of its duration. Node pledges, or the heartbeats of a group
/// that is not resting, usually extend it earlier.
const RENEWAL_PARTS: u32 = 4;

/// The number of locks over which the leases are spread.
const SHARDS: usize = 32;

type Shard = RwLock<FxHashMap<GroupId, PublishedLease>>;

/// The published leases of all workers of a node.
#[derive(Default)]
pub struct Leases {
    shards: [Shard; SHARDS],
}

/// The permission to read a range's rows until a certain time, with everything that a reader needs.
struct PublishedLease {
    lease: Lease,
    /// The remaining time at which a read renews the lease.
    renewal_margin: Duration,
    is_renewing: AtomicBool,
    start: Bytes,
    end: Option<Bytes>,
    rows: RowReader,
    /// The group clock. It is ahead of `pace` if the last entry had an earlier timestamp than one before it.
    clock: Stamp,
    pace: Arc<Mutex<RangeClock>>,
    expiries: Arc<Expiries>,
    load: Arc<RangeCounters>,
}

/// A function that returns the time that the worker would give a read, if it is known.
pub(crate) type RangeTime<'t> = &'t dyn Fn() -> Option<u64>;

/// The result of a leased read.
pub(crate) struct LeasedRead<T> {
    pub(crate) answer: T,
    pub(crate) took: Duration,
    /// Whether the caller must renew the lease, by repeating the read as a confirmed one. This is set once for each
    /// lease. Only the repetition then counts as load of the range.
    pub(crate) must_renew: bool,
}

impl Leases {
    /// Reads `key` under the lease of `group`. Returns `None` if the worker must read it instead. `clock` must
    /// return the workers' time, and `answer` converts the key's row.
    pub(crate) fn read<T>(
        &self,
        group: GroupId,
        key: &[u8],
        clock: &dyn Fn() -> Instant,
        answer: impl FnOnce(Option<Bytes>, RangeTime<'_>) -> Option<T>,
    ) -> Option<LeasedRead<T>> {
        self.shard(group)
            .try_read()
            .ok()?
            .get(&group)?
            .read(group, key, clock, answer)
    }

    fn set(&self, group: GroupId, lease: Option<PublishedLease>) {
        let mut shard = self.shard(group).write().unwrap_or_else(PoisonError::into_inner);
        match lease {
            Some(lease) => shard.insert(group, lease),
            None => shard.remove(&group),
        };
    }

    fn shard(&self, group: GroupId) -> &Shard {
        &self.shards[group.0 as usize % SHARDS]
    }
}

impl PublishedLease {
    fn read<T>(
        &self,
        group: GroupId,
        key: &[u8],
        clock: &dyn Fn() -> Instant,
        answer: impl FnOnce(Option<Bytes>, RangeTime<'_>) -> Option<T>,
    ) -> Option<LeasedRead<T>> {
        let start = &self.start[..];
        let end = self.end.as_deref();
        if !(Span { start, end }).contains(key) || self.expiries.wall.is_unconfirmed() {
            return None;
        }
        let began = clock();
        let row = self.rows.get(group, &point_read::row_key(key), ROW_BYTES_MAX);
        let now = clock();
        let end = self.lease.end();
        if now >= end {
            return None;
        }
        let answer = answer(row.ok()?, &|| self.range_time(now))?;
        let must_renew = end - now <= self.renewal_margin && !self.is_renewing.swap(true, Ordering::Relaxed);
        if !must_renew {
            self.load.read_key(key);
        }
        Some(LeasedRead {
            answer,
            took: now - began,
            must_renew,
        })
    }

    /// Returns the time that the worker would give a read at `now`.
    fn range_time(&self, now: Instant) -> Option<u64> {
        let wall = &self.expiries.wall;
        // Use a copy of the range clock, because only the worker issues timestamps.
        let mut pace = *lock(&self.pace);
        Some(
            pace.stamp(now, (wall.last_ahead()?, wall), false)
                .max(self.clock)
                .0,
        )
    }
}

impl Machine {
    /// Publishes the lease of `group` if the range is plain. Otherwise withdraws it.
    pub(super) fn publish_lease(&self, group: GroupId, lease: Option<Lease>) {
        let lease = lease.and_then(|lease| {
            let local = self.groups.get(&group).filter(|local| local.is_plain())?;
            Some(PublishedLease {
                renewal_margin: (lease.end().max(self.now) - self.now) / RENEWAL_PARTS,
                lease,
                is_renewing: AtomicBool::new(false),
                start: local.range.start.clone(),
                end: local.range.end.clone(),
                rows: self.reader.clone(),
                clock: local.clock,
                pace: local.pace.clone(),
                expiries: self.watch.expiries.clone(),
                load: local.load.clone(),
            })
        });
        self.watch.leases.set(group, lease);
    }
}

impl Drop for Machine {
    /// Withdraws all leases, in case the worker has ended without a last turn.
    fn drop(&mut self) {
        self.groups
            .keys()
            .for_each(|group| self.publish_lease(*group, None));
    }
}

impl LocalGroup {
    /// Returns `true` if the row of any key within the range's bounds decides the answer to a read of that key.
    fn is_plain(&self) -> bool {
        (self.serves_keys() || seams::skips(Check::Freeze))
            && (self.locks.intents().next().is_none() || seams::skips(Check::Locks))
            && !self.is_fenced
            && !self.is_barred
    }
}
