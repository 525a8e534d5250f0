//! The replicated state machine that each worker of this node runs.
//!
//! [`Machine`] connects the key-value state machine (`flotilla_kv`) and that of the meta group
//! (`flotilla_meta`) to the rows in the store. It adds what those crates do not know: which keys each group
//! serves, and which time a leader gives its entries. It also publishes the figures that the metrics and the
//! expiry of keys (`ranges/expiry.rs`) need.
//!
//! Consecutive ordinary entries are applied as one batch (`batch.rs`). An entry of a split, a merge, an audit
//! or a clock repair concerns the whole range, so the batch before it is finished first, and its own
//! submodule then applies it. Commands are first tried on the cached rows (`flotilla_kv::trial`). `cached.rs`
//! loads the rows that the remaining entries need, so that the worker rarely waits for the disk. `long_entries.rs`
//! moves the entries that change very many rows to another thread.
//!
//! A short entry can access thousands of rows, too. A batch therefore counts its row accesses, and ends after the
//! entry that exceeds `cost::BATCH_ROWS_SOFT`, so that the worker can check its time.

use crate::audit::{Audit, is_audit};
use crate::capture::Capture;
use crate::clock::RangeClock;
use crate::drain::needs_drain;
use crate::merge::steps::Frozen;
use crate::merge::{self, is_merge};
use crate::split::is_split;
use crate::view::View;
use batch::{Batch, KeptCounters, Pass, Reads};
use bytes::Bytes;
use cached::CachedRows;
use expiries::GroupTimers;
use flotilla_kv::clock_repair::Repairs;
use flotilla_kv::notices::Notices;
use flotilla_kv::pending::PendingWrites;
use flotilla_kv::spans::protocol::{Write, is_for_span};
use flotilla_kv::trial::TrialRows;
use flotilla_kv::txn::Place;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::txn::protocol::{Message, is_message};
use flotilla_kv::{self as kv, FeedUsage, RangeStats, Span};
use flotilla_meta::{self as meta, descriptor::RangeDescriptor};
use flotilla_telemetry::metrics::Metrics;
use flotilla_telemetry::stages::WriteTrace;
use installs::Installs;
use leases::LeaseHandle;
use loads::RangeCounters;
use long_entries::{LongEntries, LongEntry};
use multiraft::internal::{self, LeasedReads, Quarantine, Relocations, Splits};
use multiraft::{
    CutId, Entry, EntryId, GroupId, Index, Instant, LoadId, NodeId, Payload, Queried, ReleasedState,
    ReplicaId, RestoredGroup, SplitChild, StateMachine, Term, Timestamp, Unapplied,
};
use rows::Rows;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use store_redb::internal::{ReleasedRows, RowReader, Store, WorkerState};

mod audits;
#[cfg(test)]
mod audits_tests;
mod batch;
mod cached;
#[cfg(test)]
mod cached_tests;
mod captures;
mod clock_repairs;
mod cpu_cache;
mod expiries;
mod installs;
mod leases;
mod loads;
#[cfg(test)]
mod locks_tests;
mod long_entries;
#[cfg(test)]
mod long_entries_tests;
mod merges;
#[cfg(test)]
mod merges_tests;
mod rows;
mod samples;
mod side_thread;
mod splits;
#[cfg(test)]
mod splits_tests;
#[cfg(any(test, feature = "fixtures"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use audits::{AuditResult, Audits, Barred, Finding};
pub use expiries::{DueWork, Expiries};
pub use leases::{Closed, LEASED_BYTES_MAX, LeasedRange, Leases};
pub use loads::{Load, Loads, RangeSize};
pub use side_thread::{SideJob, SideThread};

/// The state machine of one worker's groups.
pub struct Machine {
    node: NodeId,
    state: WorkerState,
    /// The handle through which leased reads see `state`.
    reader: RowReader,
    groups: FxHashMap<GroupId, Box<LocalGroup>>,
    /// The child replicas that splits created during the last `apply`.
    born: Vec<SplitChild>,
    /// The time until which the rows of a large meta group count as cached.
    meta_cached_until: Instant,
    watch: Watch,
    installs: Installs,
    long_entries: LongEntries,
    /// The time at which the worker's current turn began.
    now: Instant,
    /// The result of `WallClock::ahead`, cached for the current turn. `None` until it is first needed.
    wall_ahead: Option<i64>,
}

/// The shared handles through which a state machine reports to the rest of the node. Reporting does not
/// affect the replicated state.
#[derive(Clone)]
pub struct Watch {
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// The tracer that measures the time that writes spend in each stage.
    pub trace: Arc<WriteTrace>,
    /// The clock and the next expiry time of each group.
    pub expiries: Arc<Expiries>,
    /// This node's view of all ranges.
    pub view: View,
    /// The size and request counters of each range.
    pub loads: Arc<Loads>,
    /// The results of the audits that compare a range's replicas.
    pub audits: Arc<Audits>,
    /// The leases under which other threads read.
    pub leases: Arc<Leases>,
}

/// The in-memory state of one group's replica, apart from its rows.
struct LocalGroup {
    range: RangeDescriptor,
    clock: Timestamp,
    timers: Arc<GroupTimers>,
    repairs: Repairs,
    load: Arc<RangeCounters>,
    /// The average size of a key with its value, in bytes.
    row_bytes: u64,
    /// The state of the most recently started audit.
    audit: Option<Box<Audit>>,
    /// The ID and the result of the most recently completed audit.
    audited: Option<(u64, AuditResult)>,
    is_barred: bool,
    /// Set while the range is frozen for a merge into its left neighbour. A frozen range serves no keys.
    frozen: Option<Frozen>,
    /// The keys that the unapplied entries write, which decide whether a read may overtake those entries. Set
    /// when a read first tries to overtake them, and `None` once they are applied.
    pending: Option<Box<PendingWrites>>,
    /// The progress of the next entry, if it is long.
    long_entry: Option<Box<LongEntry>>,
    /// The intents and commit records of transactions across ranges.
    locks: Locks,
    /// The version of the last change that a feed has recorded, or 0.
    last_change: u64,
    /// The size of the largest change that a feed has recorded lately. It decays with each batch.
    change_bytes: u64,
    /// Whether a restore has fenced some of the range's keys.
    is_fenced: bool,
    /// The range's feeds and their changes, if it has any.
    feeds: Option<FeedUsage>,
    /// The term of the last applied entry.
    applied_term: Term,
    /// The index of the last entry that may have changed the range's bounds.
    reshaped: Index,
    kept_counters: Option<KeptCounters>,
    /// Whether this replica has issued a timestamp as a leader. If not, it has no proposal whose stages are traced.
    has_led: bool,
    /// The lease that this worker has last published, which may be withdrawn.
    lease: Option<LeaseHandle>,
}

impl Machine {
    /// Creates a state machine for one `worker` of `store`. `found` lists the groups that were restored from
    /// disk, which the worker opens later, one by one.
    pub fn new(
        node: NodeId,
        (store, worker): (&Store, usize),
        found: &[RestoredGroup],
        watch: Watch,
    ) -> Machine {
        for found in found {
            watch.view.settle(found.group, worker);
        }
        Machine {
            node,
            state: store.state(worker).without_copies(),
            reader: store.reader(worker),
            groups: FxHashMap::default(),
            born: Vec::new(),
            meta_cached_until: Instant(0),
            watch,
            installs: Installs::default(),
            long_entries: LongEntries::new(),
            now: Instant(0),
            wall_ahead: None,
        }
    }

    /// Replaces the thread that chooses and runs long entries.
    pub fn set_side_thread(&mut self, thread: Box<dyn SideThread>) {
        self.long_entries.thread = thread;
    }

    /// Applies entries that contain no clock repair. `clock_repairs.rs` must already have removed the repair
    /// count from their timestamps.
    fn apply_run(&mut self, group: GroupId, entries: &[Entry], pass: &mut Pass, answers: &mut Vec<Bytes>) {
        let local = opened(&mut self.groups, group);
        let since = local.has_led.then(|| local.applying_since());
        let generation = local.range.generation;
        let before = (local.last_change, local.is_fenced, local.feeds.is_some());
        let answered = answers.len();
        let mut left = entries;
        while !left.is_empty() {
            let usual = left.iter().position(is_of_the_range);
            let (usual, rest) = left.split_at(usual.unwrap_or(left.len()));
            let local = opened(&mut self.groups, group);
            local.apply_and_report(&mut self.state, usual, pass, answers, &self.watch.view);
            let Some((entry, rest)) = rest.split_first().filter(|_| !pass.is_full()) else {
                break;
            };
            answers.push(self.apply_to_range(group, entry));
            left = rest;
            // Only a pass that reads the cache alone skips entries, and it contains no entry of this kind.
            assert_eq!(
                answers.len() - answered + left.len(),
                entries.len(),
                "entries apply in order"
            );
        }
        let local = opened(&mut self.groups, group);
        let entries = &entries[..answers.len() - answered];
        // A frozen range keeps its generation when its membership changes, so the generation alone does not
        // show whether the view needs the new descriptor.
        let is_membership = |entry: &Entry| matches!(entry.payload, Payload::Membership(_));
        let has_other_members = local.frozen.is_some() && entries.iter().any(is_membership);
        if local.range.generation != generation || has_other_members {
            self.watch.view.note(&local.range);
        }
        if let Some(last) = entries.last() {
            self.state.mark_applied(group, last.id);
            local.applied_term = last.id.term;
            local
                .pending
                .take_if(|pending| pending.is_obsolete(last.id.index));
        }
        local.advance_clock(entries, self.now);
        self.publish_changes(group, before);
        if let Some(since) = since {
            self.watch.trace.applied(group, since);
        }
        let applied = &self.watch.metrics.raft.applied_entries;
        applied.inc_by(entries.len() as u64);
    }

    /// Applies an entry of a split, a merge or an audit, and returns its answer.
    fn apply_to_range(&mut self, group: GroupId, entry: &Entry) -> Bytes {
        let local = opened(&mut self.groups, group);
        let command = LoggedCommand::of(entry).expect("only commands concern the whole range");
        // Intents and commit records must stay with their keys (`drain.rs`). The leader's queue checks that
        // too, but only the log shows whether a `Lock` came first.
        if local.must_drain(command.payload) {
            local.pass(command.timestamp, &mut self.state);
            return kv::answer::failed(kv::Failure::Locked);
        }
        if is_merge(command.payload) {
            // This worker has not seen the transactions that changed the keys of an absorbed range.
            self.installs.on_new_keys(self.now);
            let answer = local.merge(&mut self.state, command, self.now);
            self.watch.view.freeze(group, local.merging_into());
            return answer;
        }
        if is_audit(command.payload) {
            return local.audit(self.node, &mut self.state, command, &self.watch.audits);
        }
        let (answer, born) = local.split((self.node, &self.watch.view), &mut self.state, command);
        // The children continue with the parent's time, so that a split changes no key's time to live.
        let pace = local.advance_clock(std::slice::from_ref(entry), self.now);
        for child in &born {
            *self.watch.expiries.of(child.group).pace.lock() = pace;
        }
        self.born.extend(born);
        self.watch.expiries.split_applied.notify_one();
        answer
    }

    /// Publishes the state of a replica that was just opened.
    fn publish_opened(&self, group: GroupId, local: &LocalGroup) {
        let view = &self.watch.view;
        view.note(&local.range);
        view.freeze(group, local.merging_into());
        view.locks().reset(group, &local.locks);
        view.set_fenced(group, local.is_fenced);
        view.feeds().set_usage(group, local.feeds.as_ref());
        if local.last_change > 0 {
            view.feeds().publish(group, local.last_change);
        }
    }

    /// Publishes the changes of the group's locks, and its feeds. Publishes its last recorded change and whether it is fenced,
    /// if they differ from the given values.
    fn publish_changes(&mut self, group: GroupId, (last_change, was_fenced, had_feeds): (u64, bool, bool)) {
        let local = opened(&mut self.groups, group);
        if local.timers.has_due_times() {
            self.watch.expiries.has_due_times.store(true, Ordering::Relaxed);
        }
        let updates = local.locks.take_updates();
        if !updates.is_empty() {
            self.installs.note(&updates, self.now);
            self.watch.view.locks().update(group, &updates);
        }
        if local.last_change != last_change {
            self.watch.view.feeds().publish(group, local.last_change);
        }
        if had_feeds || local.feeds.is_some() {
            self.watch.view.feeds().set_usage(group, local.feeds.as_ref());
        }
        if local.is_fenced != was_fenced {
            self.watch.view.set_fenced(group, local.is_fenced);
        }
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let mut pass = Pass::new(Reads::Blocking, usize::MAX);
        self.apply_timestamped(group, entries, &mut pass, answers);
    }

    fn prefetch(&self, groups: &[GroupId], depth: u8) {
        self.prefetch_groups(groups, depth);
    }

    fn query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried {
        let local = &self.groups[&group];
        local.load.read(query);
        let state = &mut self.state;
        let queried = local.evaluate(&Rows { state, group }, query, timestamp);
        self.pin_if_captured(group, query, &queried);
        self.installs.date(query, queried, self.now)
    }

    fn clock(&self, group: GroupId) -> Timestamp {
        let local = self.groups.get(&group);
        local.map_or(Timestamp(0), |local| local.repairs.timestamp(local.clock))
    }

    fn tell_time(&mut self, now: Instant) {
        self.now = now;
        self.wall_ahead = None;
        self.installs.start(now);
        self.watch.trace.turn();
    }

    fn timestamp(&mut self, group: GroupId, wall: Timestamp) -> Timestamp {
        let now = self.now;
        let clock = &self.watch.expiries.wall;
        let Some(local) = self.groups.get_mut(&group) else {
            return wall;
        };
        local.has_led = true;
        // A group's time never goes back, so one timestamp from a clock that is ahead would expire keys
        // early.
        if clock.is_unconfirmed() {
            let time = local.timers.pace.lock().timestamp_from_log(now);
            return local.repairs.timestamp(time);
        }
        let ahead = *self.wall_ahead.get_or_insert_with(|| clock.ahead(now, wall));
        // The time of a free range may jump. A frozen range never counts as free, because it publishes no
        // expiry time even if its keys have deadlines.
        let is_free = local.timers.is_free() && local.frozen.is_none();
        let time = local.timers.pace.lock().timestamp(now, (ahead, clock), is_free);
        local.repairs.timestamp(time)
    }

    fn freeze(&mut self, cut: CutId) {
        self.state.freeze(cut);
    }

    fn descriptor(&self, group: GroupId) -> Bytes {
        self.groups[&group].range.encode()
    }

    fn growth(&self, command: &[u8]) -> u64 {
        if is_merge(command) {
            merge::growth(command)
        } else if is_message(command) {
            let grows = Message::decode(command).is_some_and(|message| message.grows());
            u64::from(grows) * command.len() as u64
        } else if is_for_span(command) {
            let Some(write) = Write::decode(command).filter(|write| write.grows()) else {
                return 0;
            };
            // Only a range with a feed copies rows, but the command's group is not known here.
            let may_copy =
                write.copied_bytes() > 0 && self.groups.values().any(|local| local.feeds.is_some());
            command.len() as u64 + u64::from(may_copy) * write.copied_bytes()
        } else {
            kv::growth(command)
        }
    }

    fn may_defer(&self, group: GroupId, command: &[u8]) -> bool {
        // Splits, merges, audits, clock repairs and the steps of transactions and feeds all have other formats.
        group != GroupId::META && kv::Command::has_format(command)
    }

    fn may_grow_slightly(&self, command: &[u8]) -> bool {
        kv::growth::rewrites(command) > 0
    }

    fn rewrites(&self, group: GroupId, command: &[u8]) -> u64 {
        // Under a feed, each rewrite of one large value adds a copy of it, so the average would be far too low.
        let row_bytes = self
            .groups
            .get(&group)
            .map_or(0, |local| local.row_bytes + local.change_bytes);
        kv::growth::rewrites(command) * row_bytes
    }

    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId) {
        let range = RangeDescriptor::decode(descriptor)
            .expect("descriptors were encoded by this program and their checksums verified");
        let rows = Rows {
            state: &mut self.state,
            group,
        };
        let barred = audits::load_barred(&rows);
        let frozen = Frozen::load(&rows);
        let timers = self.watch.expiries.of(group);
        let clock = kv::clock(&rows);
        timers.pace.lock().open(clock, self.now);
        let mut local = LocalGroup {
            range,
            clock,
            timers,
            repairs: Repairs::load(&rows),
            load: self.watch.loads.of(group),
            row_bytes: 0,
            audit: None,
            audited: None,
            is_barred: barred.is_some(),
            frozen: None,
            pending: None,
            long_entry: None,
            locks: Locks::load(&rows),
            last_change: 0,
            change_bytes: 0,
            is_fenced: false,
            feeds: None,
            applied_term: applied.term,
            reshaped: applied.index,
            kept_counters: None,
            has_led: false,
            lease: None,
        };
        if let Some(barred) = barred {
            self.watch.audits.bar(group, barred);
        }
        local.publish(kv::range_stats(&rows));
        local.set_frozen(frozen);
        // Two replicas of one group on this node could each vote in the same term.
        let is_alone = self.watch.view.settle(group, self.state.worker());
        assert!(is_alone, "{group} lives on two workers");
        self.publish_opened(group, &local);
        self.installs.on_new_keys(self.now);
        self.groups.insert(group, Box::new(local));
    }

    fn may_create(&self, group: GroupId, descriptor: &Bytes) -> bool {
        self.fits(group, descriptor) && self.watch.view.settle(group, self.state.worker())
    }

    fn possible_hosts(&self, group: GroupId, replica: ReplicaId) -> Vec<NodeId> {
        let mut hosts = self.watch.view.hosts_without(group, replica);
        hosts.retain(|host| *host != self.node);
        hosts
    }

    fn forget(&mut self, group: GroupId) {
        self.groups.remove(&group);
        // This precedes `gone`, after which another worker may open the group and add its timers.
        self.watch.expiries.forget(group);
        self.state.forget(group);
        self.watch.view.gone(group);
        self.watch.view.locks().remove(group);
        self.watch.audits.forget(group);
    }

    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId) {
        self.state.install(group);
        self.open(group, descriptor, snapshot);
    }

    fn loads(&mut self) -> Option<&mut dyn internal::Loads> {
        Some(self)
    }

    fn splits(&mut self) -> Option<&mut dyn Splits> {
        Some(self)
    }

    fn relocations(&mut self) -> Option<&mut dyn Relocations> {
        Some(self)
    }

    fn leased_reads(&mut self) -> Option<&mut dyn LeasedReads> {
        Some(self)
    }

    fn quarantine(&mut self) -> Option<&mut dyn Quarantine> {
        Some(self)
    }
}

impl internal::Loads for Machine {
    fn try_apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>) {
        let mut pass = Pass::new(Reads::CacheOnly, usize::MAX);
        self.apply_cached(group, entries, &mut pass, answers);
    }

    fn apply_prefix(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        answers: &mut Vec<Bytes>,
    ) -> Result<(), LoadId> {
        let rows_soft = self.long_entries.thread.batch_rows();
        let mut pass = Pass::new(Reads::CacheOnly, rows_soft);
        self.apply_cached(group, entries, &mut pass, answers);
        let rest = &entries[answers.len()..];
        if rest.is_empty() || pass.is_full() {
            return Ok(());
        }
        // The batch ends with the prefetch, because later entries could wait for the disk. A long entry needs no
        // prefetch, because it is either rejected or already computed.
        let ready = self.load_rows(group, rest, rows_soft)?.max(1);
        pass.reads = Reads::Blocking;
        self.apply_timestamped(group, &rest[..ready], &mut pass, answers);
        Ok(())
    }

    fn applicable(&mut self, group: GroupId, entries: &[Entry]) -> usize {
        self.count_applicable(group, entries)
    }

    fn take_resumed(&mut self) -> Vec<GroupId> {
        self.resume_long()
    }

    fn prepare(&mut self, group: GroupId, entries: &[Entry]) -> Result<(), LoadId> {
        self.load_rows(group, entries, kv::cost::BATCH_ROWS_SOFT)?;
        Ok(())
    }

    fn try_query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Result<Queried, LoadId> {
        let local = &self.groups[&group];
        let rows = CachedRows::new(&self.state, group);
        let queried = local.evaluate(&rows, query, timestamp);
        // Rows that are not in memory appeared absent, so the result counts only if there were none.
        rows.finish()?;
        local.load.read(query);
        self.pin_if_captured(group, query, &queried);
        Ok(self.installs.date(query, queried, self.now))
    }

    fn try_query_ahead(
        &mut self,
        group: GroupId,
        query: &Bytes,
        timestamp: Timestamp,
        unapplied: Unapplied<'_>,
    ) -> Result<Option<Bytes>, LoadId> {
        let local = opened(&mut self.groups, group);
        let rows = CachedRows::new(&self.state, group);
        let answer = local.evaluate_ahead(&rows, query, timestamp, unapplied);
        rows.finish()?;
        let answer = answer.inspect(|_| local.load.read(query));
        Ok(answer.map(|answer| self.installs.date_answer(query, answer, self.now)))
    }

    fn loaded(&mut self) -> LoadId {
        self.state.loaded()
    }

    fn take_loaded(&mut self) -> Vec<LoadId> {
        self.state.take_loaded()
    }
}

impl Splits for Machine {
    fn split_off(&mut self) -> Vec<SplitChild> {
        // Add all children to the route table at once. Each would otherwise copy the table when it is opened.
        let children = self
            .born
            .iter()
            .filter_map(|child| RangeDescriptor::decode(&child.descriptor).ok());
        if !self.born.is_empty() {
            self.watch.view.learn(&children.collect::<Vec<_>>());
        }
        std::mem::take(&mut self.born)
    }

    fn discard_child(&mut self, child: GroupId) {
        self.state.forget(child);
        self.watch.view.unsettle(child);
    }

    fn may_split(&self, command: &[u8]) -> bool {
        is_split(command)
    }

    fn may_write_tombstone(&self, group: GroupId) -> bool {
        self.watch.view.settle(group, self.state.worker())
    }

    fn fits(&self, group: GroupId, descriptor: &Bytes) -> bool {
        let range = RangeDescriptor::decode(descriptor);
        range.is_ok_and(|range| range.group == group && self.watch.view.fits(&range))
    }

    fn claim(&mut self, group: GroupId, descriptor: &Bytes) -> bool {
        let range = RangeDescriptor::decode(descriptor);
        range.is_ok_and(|range| range.group == group && self.watch.view.claim(&range))
    }
}

impl Relocations for Machine {
    fn release(&mut self, group: GroupId) -> ReleasedState {
        let local = self.groups.remove(&group);
        let mut local = local.expect("groups are opened before they are released");
        // The lease reads the memtables of this worker.
        local.lease = None;
        Box::new((local, self.state.release(group)))
    }

    fn adopt(&mut self, group: GroupId, state: ReleasedState) {
        let state = state.downcast::<(Box<LocalGroup>, ReleasedRows)>();
        let (local, rows) = *state.expect("all workers run this state machine");
        self.state.adopt(rows);
        self.watch.view.relocate(group, self.state.worker());
        self.installs.on_new_keys(self.now);
        self.groups.insert(group, local);
    }
}

impl LeasedReads for Machine {
    fn set_lease(&mut self, group: GroupId, lease: Option<multiraft::Lease>) {
        self.publish_lease(group, lease.as_ref());
    }

    fn renew_lease(&mut self, group: GroupId, lease: &multiraft::Lease) {
        self.publish_lease(group, Some(lease));
    }
}

impl Quarantine for Machine {
    fn bar(&mut self, group: GroupId, applied: EntryId) {
        let local = opened(&mut self.groups, group);
        // The bar changes the rows from which a long entry was computed.
        local.long_entry = None;
        local.bar(&mut self.state, applied, &self.watch.audits);
    }

    fn is_barred(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|local| local.is_barred)
    }
}

impl LocalGroup {
    /// Returns `true` if the group is a range that is neither frozen nor repairing its clock.
    fn serves_keys(&self) -> bool {
        self.range.group != GroupId::META && self.frozen.is_none() && !self.repairs.is_unfinished()
    }

    /// Returns the neighbour that is to absorb the range, if the range is frozen.
    fn merging_into(&self) -> Option<GroupId> {
        self.frozen.map(|frozen| GroupId(frozen.into))
    }

    /// Evaluates a query. It has no side effects, because `rows` may lack some rows and the result is then discarded.
    fn evaluate(&self, rows: &impl kv::State, query: &[u8], timestamp: Timestamp) -> Queried {
        let group = self.range.group;
        if is_merge(query) && group != GroupId::META {
            return Queried::Answer(self.export(rows, query));
        }
        // The left neighbour may already serve the keys of a frozen range, and a repair has shifted only some
        // deadlines so far.
        if self.frozen.is_some() || self.repairs.is_unfinished() {
            return Queried::Answer(kv::answer::failed(kv::Failure::WrongRange));
        }
        let time = self.repairs.time(timestamp);
        let span = self.range.span();
        Queried::Answer(match Capture::decode(query) {
            _ if group == GroupId::META => meta::evaluate(rows, query),
            // The flush may have committed, and a cut cannot list its deletions as pending.
            Some(capture) if capture.with_transactions && self.locks.flush().is_some() => {
                kv::answer::failed(kv::Failure::Locked)
            }
            Some(capture) => self.capture(rows, &capture, time).encode(),
            None if is_for_span(query) => kv::spans::evaluate(rows, query, time, span),
            None => {
                return kv::read_batch::evaluate(query, |query| self.locks.evaluate(rows, query, time, span));
            }
        })
    }

    /// Returns `true` if the range's intents or commit records forbid the command with this `payload`.
    fn must_drain(&self, payload: &[u8]) -> bool {
        !self.locks.is_empty() && needs_drain(payload, self.range.generation)
    }

    /// Applies entries as `apply` does, and reports their changes to the gateways.
    fn apply_and_report(
        &mut self,
        state: &mut WorkerState,
        entries: &[Entry],
        pass: &mut Pass,
        answers: &mut Vec<Bytes>,
        view: &View,
    ) {
        let interests = view.interests();
        let group = self.range.group;
        let is_on = interests.journal.is_on() && group != GroupId::META;
        let keeps_notices = is_on && view.leads(group).is_some();
        let answered = answers.len();
        let (changed, notices) = match self.join_long(state, entries, answers) {
            Some((changed, mut notices)) => {
                if !keeps_notices {
                    notices.list.clear();
                } else if !notices.is_on {
                    // The journal was switched on while the side thread applied the entry.
                    interests.journal.add_gap(self.range.span());
                }
                (changed, notices)
            }
            None => self.apply(state, entries, pass, answers, keeps_notices),
        };
        interests.on_change(&changed, notices);
        // Only a leader records changes, and the previous one may have failed before it recorded its last
        // ones.
        let applied = entries[..answers.len() - answered].last();
        if is_on && applied.is_some_and(|last| last.id.term != self.applied_term) {
            interests.journal.add_gap(self.range.span());
        }
    }

    /// Applies a run of ordinary entries, which contains no split, merge or audit. Returns the keys whose
    /// collections have changed, and the notices.
    fn apply(
        &mut self,
        state: &mut WorkerState,
        entries: &[Entry],
        pass: &mut Pass,
        answers: &mut Vec<Bytes>,
        keeps_notices: bool,
    ) -> (Vec<Bytes>, Notices) {
        if self.frozen.is_some() {
            self.apply_frozen(state, entries, answers);
            return Default::default();
        }
        let group = self.range.group;
        let mut rows = Rows { state, group };
        let span: Span<'_> = self.range.span();
        let mut trial_rows = TrialRows::new(&mut rows);
        let kept = self.kept_counters.take().and_then(|kept| kept.before(entries));
        let Some(mut applier) = Batch::begin(group, &mut trial_rows, span, pass.reads, kept) else {
            return Default::default();
        };
        applier.keep_notices(keeps_notices);
        let mut members = None;
        let mut changes = 0;
        let mut commands = 0;
        let mut bytes = 0;
        let answered = answers.len();
        let earlier_rows = pass.rows;
        for entry in entries {
            answers.push(match &entry.payload {
                Payload::Command(timestamp, payload) => {
                    // Replicas divide the log into different batches, so the generation must count the
                    // changes of members within this one.
                    let place = Place {
                        group: group.0,
                        generation: self.range.generation + changes,
                    };
                    let Some(answer) = applier.command(&mut self.locks, place, *timestamp, payload) else {
                        break;
                    };
                    commands += 1;
                    bytes += payload.len() as u64;
                    self.clock = self.clock.max(*timestamp);
                    answer
                }
                Payload::Noop(timestamp) => {
                    self.clock = self.clock.max(*timestamp);
                    applier.timestamp(*timestamp);
                    Bytes::new()
                }
                Payload::Membership(membership) => {
                    members = Some(membership);
                    changes += 1;
                    Bytes::new()
                }
            });
            pass.rows = earlier_rows + applier.accessed_rows();
            if pass.is_full() {
                break;
            }
        }
        let changed = applier.take_changes();
        let (range_stats, counters) = applier.finish();
        self.timers.add_rows(trial_rows.cleanable_rows());
        let applied = &entries[..answers.len() - answered];
        self.kept_counters = counters.and_then(|kept| KeptCounters::after(entries, applied.len(), kept));
        self.load.wrote(applied, commands + range_stats.steps, bytes);
        self.publish(range_stats);
        if let Some(members) = members {
            splits::save_roles(&mut rows, members);
            self.range.replicas = members.nodes.clone();
            self.range.generation += changes;
        }
        changed
    }

    /// Updates the range clock with the last nonzero timestamp in `entries`, and returns a copy of the clock.
    fn advance_clock(&self, entries: &[Entry], now: Instant) -> RangeClock {
        let timestamp = entries.iter().rev().find_map(|entry| match entry.payload {
            Payload::Command(timestamp, _) | Payload::Noop(timestamp) => {
                (timestamp.0 > 0).then_some(timestamp)
            }
            Payload::Membership(_) => None,
        });
        let mut pace = self.timers.pace.lock();
        if let Some(timestamp) = timestamp {
            pace.applied(timestamp, now);
        }
        *pace
    }

    fn publish(&mut self, range_stats: RangeStats) {
        self.timers.publish(&range_stats, self.repairs.is_unfinished());
        self.load.weighs(range_stats.keys, range_stats.bytes);
        self.row_bytes = range_stats.row_bytes;
        self.last_change = range_stats.last_change;
        self.is_fenced = range_stats.is_fenced;
        self.feeds = range_stats.feeds;
        self.change_bytes = range_stats.largest_change.max(self.change_bytes * 255 / 256);
    }
}

/// Returns the replica of `group`. The worker opens a group before it passes any of its work.
fn opened(groups: &mut FxHashMap<GroupId, Box<LocalGroup>>, group: GroupId) -> &mut LocalGroup {
    groups.get_mut(&group).expect("the group is open")
}

/// A log entry that holds a command.
#[derive(Clone, Copy)]
struct LoggedCommand<'e> {
    index: Index,
    timestamp: Timestamp,
    payload: &'e Bytes,
}

impl<'e> LoggedCommand<'e> {
    fn of(entry: &'e Entry) -> Option<Self> {
        let Payload::Command(timestamp, payload) = &entry.payload else {
            return None;
        };
        Some(LoggedCommand {
            index: entry.id.index,
            timestamp: *timestamp,
            payload,
        })
    }
}

/// Returns `true` for an entry that has the format of a `kv::Command`.
fn is_command(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(_, payload) if kv::Command::has_format(payload))
}

/// Returns `true` for an entry of a split, an audit or a merge. Such an entry concerns the whole range, so
/// the batch of entries before it must be finished first.
fn is_of_the_range(entry: &Entry) -> bool {
    LoggedCommand::of(entry)
        .is_some_and(|it| is_split(it.payload) || is_audit(it.payload) || is_merge(it.payload))
}
