//! Publishes the leases of the ranges that this node leads, so that any thread can read their keys.
//!
//! Such a *leased read* either gives the answer that the range's worker would give, or gives none. The request
//! then goes to the worker, which handles all other cases.
//!
//! # Why a leased read is linearizable
//!
//! A lease stays in [`Leases`] while its range applies writes. The worker withdraws it by making its *sequence number*
//! odd, and resumes it with the next even number. A reader loads the number before and after everything else that it
//! reads, and discards its answer unless both loads return the same even number. So the lease was not withdrawn during a
//! read that has an answer, and the following holds throughout that read:
//!
//! 1. **No other replica leads.** The reader checks the lease's end against the workers' clock after it has read
//!    the rows, so a pause cannot hide an expiry. The worker withdraws the lease before it sends `TimeoutNow` or
//!    a vote (`multiraft/src/worker/leases.rs`). A node without `raft.lease` ignores the lease's end. It uses the
//!    publication only for rules 2 to 5, and confirms the read afterwards
//!    (`node/router/src/requests/confirmation.rs`).
//! 2. **No replica has applied more.** A lease is published only while the leader has applied all committed
//!    entries, including one of its own term, and is withdrawn before a higher commit index is sent. It would
//!    not suffice that the leader applies a write before it answers it. Followers can apply a split first, and
//!    the child can then accept writes to keys that are still within the bounds of the parent's leader.
//! 3. **The state does not change.** Only committed entries and snapshots change it. The former end the lease by
//!    rule 2, and a leader installs no snapshot. So no reader sees half an entry, and the bounds and the
//!    conditions that were checked at the publication still hold. A checkpoint only moves rows, and does so
//!    under the lock of the memtables.
//! 4. **The rows alone decide the answer.** A range publishes no lease while it is frozen, repairs its clock, or
//!    has the fence of a restore or the intent of a transaction, which may have committed elsewhere.
//! 5. **The replica is running.** The worker withdraws the lease when it stops, and when the replica is barred,
//!    removed or passed to another worker. A store that has failed or halted returns no row.
//!
//! A leased read reports no expiry that the log has not recorded. It returns a key with a deadline only while the
//! range's time is before that deadline. Like all requests, it needs a confirmed clock.
//!
//! A reader may use several ranges. If it opens all of them before it closes the first, there is a moment at which
//! none of their leases was withdrawn, and its answers show that moment. No transaction is half installed then, because
//! one of its ranges would have an intent.
//!
//! Reservations hold back only writers, and no read settles a write of unknown outcome, so neither matters here.
//! `node/router/src/requests/leased_reads.rs` observes the hold of a cut. The gateways check rights and
//! choose the database before they read, and keep the order of each connection.
//!
//! # Memory ordering
//!
//! Only the worker writes the sequence number, the group clock and the lease's end. It changes the latter two, and the
//! rows, only while the number is odd. All accesses to these three are `SeqCst`, so they have one total order.
//!
//! * **The reader sees the state of its number.** The worker's changes precede its store of the even number, which the
//!   reader's first load acquires.
//! * **The reader notices a later change.** Rows and the range clock are behind mutexes. If the reader sees a later
//!   value of either, then the withdrawal happened before the worker's unlock, and that happened before the reader's
//!   lock and its second load. If it sees a later group clock or end, the total order puts the withdrawal before that
//!   load too. The number only grows, so the second load differs from the first, even if the lease was resumed since.
//! * **The reader notices a change on another node.** The withdrawal is a `SeqCst` read-modify-write that is complete
//!   before the worker passes a message to the network. A read that begins after any effect of that message therefore
//!   loads a higher number.
//!
//! A discarded read may have seen half an entry, but each row is whole, and nothing is counted before the second load.
//! A query of several rows also loads the number after each of them (`leases/leased_rows.rs`).
//! The bounds and the node grants of a [`PublishedLease`] never change. If those of the range do, the worker
//! publishes a new lease, and the number of the old one stays odd.
//!
//! # Waiting
//!
//! A reader gives up if it finds the lease withdrawn, a lock taken or a row not cached. The worker never waits for a
//! reader to close its range.

mod leased_rows;

use super::expiries::GroupTimers;
use super::loads::RangeCounters;
use super::{Expiries, LocalGroup, Machine};
use crate::seams::{self, Check};
use bytes::Bytes;
use flotilla_kv::query::evaluate_named;
use flotilla_kv::{Span, point_read};
use leased_rows::LeasedRows;
use multiraft::{GroupId, Instant, Lease};
use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use store_redb::internal::RowReader;

/// The most bytes that one leased read accesses in a range or returns. A gateway reserves no memory for such a reply.
pub const LEASED_BYTES_MAX: usize = 64 << 10;

/// A read renews a lease in the last quarter of its duration. Node grants, or the heartbeats of a group
/// that is not resting, usually extend it earlier.
const RENEWAL_PARTS: u64 = 4;

/// The number of locks over which the leases are spread.
const SHARDS: usize = 32;

type LeaseMap = FxHashMap<GroupId, Arc<PublishedLease>>;

/// The published leases of all workers of a node.
#[derive(Default)]
pub struct Leases {
    shards: [RwLock<LeaseMap>; SHARDS],
}

/// The permission to read a range's rows until a certain time, with everything that a reader needs.
struct PublishedLease {
    /// The sequence number, which is odd while the lease is withdrawn.
    sequence: AtomicU64,
    /// The lease as it was first published.
    lease: Lease,
    /// The time until which the worker has extended `lease` since, in nanoseconds, or 0.
    extended_until: AtomicU64,
    /// The remaining time at which a read renews the lease, in nanoseconds.
    renewal_margin: AtomicU64,
    is_renewing: AtomicBool,
    /// The generation of the range that has the bounds `start` and `end`.
    generation: u64,
    start: Bytes,
    end: Option<Bytes>,
    rows: RowReader,
    /// The group clock. It is ahead of the range clock if the last entry had an earlier timestamp than one
    /// before it.
    clock: AtomicU64,
    timers: Arc<GroupTimers>,
    expiries: Arc<Expiries>,
    load: Arc<RangeCounters>,
}

/// The worker's reference to a published lease. Dropping it removes the lease, so that none outlives its replica's
/// stay on the worker.
pub(super) struct LeaseHandle {
    group: GroupId,
    published: Arc<PublishedLease>,
    leases: Arc<Leases>,
}

/// A range that a thread is reading under its lease. Nothing that it returns counts until [`Self::close`] succeeds.
pub struct LeasedRange {
    group: GroupId,
    published: Arc<PublishedLease>,
    /// The sequence number when the range was opened.
    sequence: u64,
    /// The number of rows that queries have accessed since then.
    rows: Cell<usize>,
}

/// The task that remains after a successful leased read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The caller must count the read as load of the range.
    Valid,
    /// The caller must renew the lease, by repeating the read as a confirmed one. This is returned once for each
    /// extension. Only the repetition then counts as load of the range.
    Ending,
}

impl Leases {
    /// Begins a read under the lease of `group`. Returns `None` if the worker must read instead.
    pub fn open(&self, group: GroupId) -> Option<LeasedRange> {
        let published = self.shard(group).try_read()?.get(&group)?.clone();
        let sequence = published.sequence.load(Ordering::SeqCst);
        let is_valid = sequence.is_multiple_of(2) || seams::skips(Check::Sequence);
        (is_valid && !published.expiries.wall.is_unconfirmed()).then_some(LeasedRange {
            group,
            published,
            sequence,
            rows: Cell::new(0),
        })
    }

    fn shard(&self, group: GroupId) -> &RwLock<LeaseMap> {
        &self.shards[group.0 as usize % SHARDS]
    }
}

impl LeasedRange {
    /// Returns the range's group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the row of `key`, or `Some(None)` if it has none. Returns `None` if the worker must read it.
    pub fn row(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let rows = self.span().contains(key).then_some(&self.published.rows)?;
        rows.get(self.group, &point_read::row_key(key), LEASED_BYTES_MAX)
            .ok()
    }

    /// Announces that these keys, which may lie in other ranges too, are about to be read. It changes no result.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = (GroupId, &'k [u8])>) {
        let rows = keys.map(|(group, key)| (group, point_read::row_key(key)));
        self.published.rows.prefetch_rows(rows);
    }

    /// Returns the answer to an encoded query, or `None` if the worker must evaluate it. `clock` must return the
    /// workers' time.
    pub fn answer(&self, query: &[u8], clock: &dyn Fn() -> Instant) -> Option<Bytes> {
        if let Some(key) = point_read::key_of(query) {
            let row = self.row(key)?;
            if !row.as_deref().is_some_and(point_read::is_in_pieces) {
                return point_read::answer(row, || self.time(clock()));
            }
        }
        let rows = LeasedRows::new(self);
        let answer = evaluate_named(&rows, query, || self.time(clock()), self.span())?;
        (rows.is_complete() && answer.len() <= LEASED_BYTES_MAX).then_some(answer)
    }

    /// Returns the number of rows that [`Self::answer`] has accessed for queries other than `Query::Get`.
    pub fn accessed_rows(&self) -> usize {
        self.rows.get()
    }

    /// Returns the time that the worker would give a read at `now`, if it is known.
    pub fn time(&self, now: Instant) -> Option<u64> {
        self.published.range_time(now)
    }

    /// Ends the read. Returns `None` if its results must be discarded.
    ///
    /// A caller that trusts the lease passes the workers' time, which it must read after the rows, so that a pause
    /// cannot hide the lease's end (rule 1). Any other caller must confirm the read afterwards.
    pub fn close(&self, trusted_at: Option<Instant>) -> Option<Closed> {
        let published = &*self.published;
        let remaining = trusted_at.map(|now| published.end().0.saturating_sub(now.0));
        if remaining == Some(0) || !self.is_unchanged() {
            return None;
        }
        let is_ending =
            remaining.is_some_and(|left| left <= published.renewal_margin.load(Ordering::Relaxed));
        Some(
            if is_ending && !published.is_renewing.swap(true, Ordering::Relaxed) {
                Closed::Ending
            } else {
                Closed::Valid
            },
        )
    }

    /// Counts a read of `key` as load of the range.
    pub fn count_key(&self, key: &[u8]) {
        self.published.load.read_key(key);
    }

    /// Counts an encoded read as load of the range.
    pub fn count_query(&self, read: &Bytes) {
        self.published.load.read(read);
    }

    /// Returns `false` if the lease has been withdrawn since the range was opened. The rows that were read may then be
    /// outdated, or part of half an entry (rules 2 and 3).
    fn is_unchanged(&self) -> bool {
        self.published.sequence.load(Ordering::SeqCst) == self.sequence || seams::skips(Check::Sequence)
    }

    fn span(&self) -> Span<'_> {
        let start = &self.published.start[..];
        let end = self.published.end.as_deref();
        Span { start, end }
    }
}

impl PublishedLease {
    fn end(&self) -> Instant {
        let extended_until = Instant(self.extended_until.load(Ordering::SeqCst));
        self.lease.end().max(extended_until)
    }

    /// Returns the time that the worker would give a read at `now`.
    fn range_time(&self, now: Instant) -> Option<u64> {
        let wall = &self.expiries.wall;
        let time = self.timers.time(now, (wall.last_ahead()?, wall), false);
        Some(time.0.max(self.clock.load(Ordering::SeqCst)))
    }

    /// Invalidates all reads that have not made their second load of the sequence number yet.
    fn withdraw(&self) {
        self.sequence.fetch_or(1, Ordering::SeqCst);
    }

    /// Makes this withdrawn lease valid again, as `lease` and for the current state of `local`. Returns `false` if
    /// `lease` must be published anew.
    fn resume(&self, lease: &Lease, local: &LocalGroup, now: Instant) -> bool {
        // Readers use the bounds and the node grants without a lock, so other ones need a new lease.
        let until = lease.extension_of(&self.lease);
        let Some(until) = until.filter(|_| local.range.generation == self.generation) else {
            return false;
        };
        if self.extended_until.load(Ordering::SeqCst) != until.0 {
            self.extended_until.store(until.0, Ordering::SeqCst);
            self.renewal_margin
                .store(renewal_margin(lease, now), Ordering::Relaxed);
            self.is_renewing.store(false, Ordering::Relaxed);
        }
        self.clock.store(local.clock.0, Ordering::SeqCst);
        // The number turns even last, so that a reader that sees it also sees the new end and the new clock.
        let withdrawn = self.sequence.fetch_add(1, Ordering::SeqCst);
        assert!(!withdrawn.is_multiple_of(2), "only a withdrawn lease is resumed");
        true
    }
}

/// Returns the remaining time at which a read renews a `lease` that was obtained at `now`, in nanoseconds.
fn renewal_margin(lease: &Lease, now: Instant) -> u64 {
    lease.end().0.saturating_sub(now.0) / RENEWAL_PARTS
}

impl LeaseHandle {
    /// Loads the published lease into the processor's cache.
    pub(super) fn prefetch(&self) {
        multiraft::internal::layout::prefetch(&*self.published);
    }
}

impl Drop for LeaseHandle {
    fn drop(&mut self) {
        // Readers that have opened the range still refer to the lease.
        self.published.withdraw();
        let mut shard = self.leases.shard(self.group).write();
        // A handle is dropped after its replacement was published, and must not remove that one.
        let is_own = |published: &Arc<PublishedLease>| Arc::ptr_eq(published, &self.published);
        if shard.get(&self.group).is_some_and(is_own) {
            shard.remove(&self.group);
        }
    }
}

impl Machine {
    /// Withdraws the lease of `group`, and then resumes or publishes `lease` if there is one and the range is plain.
    pub(super) fn publish_lease(&mut self, group: GroupId, lease: Option<&Lease>) {
        let Some(local) = self.groups.get_mut(&group) else {
            return;
        };
        let published = local.lease.as_ref().map(|handle| &handle.published);
        if let Some(published) = published {
            published.withdraw();
        }
        let Some(lease) = lease.filter(|_| local.is_plain()) else {
            return;
        };
        if published.is_some_and(|published| published.resume(lease, local, self.now)) {
            return;
        }
        let published = Arc::new(PublishedLease {
            sequence: AtomicU64::new(0),
            lease: lease.clone(),
            extended_until: AtomicU64::new(0),
            renewal_margin: AtomicU64::new(renewal_margin(lease, self.now)),
            is_renewing: AtomicBool::new(false),
            generation: local.range.generation,
            start: local.range.start.clone(),
            end: local.range.end.clone(),
            rows: self.reader.clone(),
            clock: AtomicU64::new(local.clock.0),
            timers: local.timers.clone(),
            expiries: self.watch.expiries.clone(),
            load: local.load.clone(),
        });
        let leases = self.watch.leases.clone();
        leases.shard(group).write().insert(group, published.clone());
        local.lease = Some(LeaseHandle {
            group,
            published,
            leases,
        });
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
