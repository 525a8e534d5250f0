//! Fetches the rows of one attempt of a batch from the ranges, and reserves its keys.
//!
//! **No deadlock.** A batch waits for reservations only while it takes its first keys, which it does in key order. If
//! another batch holds a key that it finds later, it releases everything and starts again with that key included. A
//! mixed batch never waits for reservations (`queue.rs`).
//!
//! **Local keys.** If this node leads the range of an undeclared key, the first attempt reads that key on its own thread,
//! and does not reserve it. After a conflict, the batch reserves all its keys.
//!
//! **Undeclared keys.** The programs' time is fixed when their declared keys have arrived. A key that is fetched later
//! may have expired since then, and its range cannot tell. If the programs could notice that, they run once more, and
//! fetch all their keys before the time is fixed.
//!
//! **Unavailable ranges.** If a request takes long, a probe shows whether its range answers at all. If not, the attempt ends,
//! and the batch gives up its thread and its keys (`queue.rs`).

use super::clock::nearest_within;
use super::limits::{FETCHED_KEYS_MAX, PROGRAM_FETCHED_BYTES_MAX};
use super::memory::{Memory, ScriptBudget};
use super::pacer::Pacer;
use super::pending::{Pending, probe};
use super::prefetch_run::PrefetchRun;
use super::reservations::Reservations;
use super::unconfirmed::UnconfirmedReads;
use crate::memory::Charge;
use crate::service::{Kind, LeasedHead, Request, Service, Target};
use bytes::Bytes;
use flotilla_kv::answer::Page;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::head::{self, Summary};
use flotilla_kv::limits::{PARTICIPANT_KEYS_MAX, TRANSACTION_KEYS_MAX};
use flotilla_kv::program::{FetchedHead, Source, Workspace};
use flotilla_kv::query::fetch::{Members, Reservation};
use flotilla_kv::query::multi_get::is_absent_version;
use flotilla_kv::record::Record;
use flotilla_kv::{Answer, Command, MultiGet, Query, Slice, Stage};
use flotilla_range::seams::{self, Check};
use flotilla_range::time::wall_clock;
use multiraft::{GroupId, Outcome, Refusal};
use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Weak;
use std::time::{Duration, Instant};

/// The difference between two clocks, in addition to the duration of the read, up to which they count as equal.
const SKEW_IGNORED: Duration = Duration::from_millis(50);
/// A request that fails with less time than this does not show that its range is unavailable.
const TELLING_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The running time after which a program first checks whether its keys have changed.
const FIRST_CHECK_AFTER: Duration = Duration::from_millis(30);
/// The number of reads, and the memory of their rows in bytes, up to which programs count as short.
const SHORT_READS_MAX: usize = 64;
const SHORT_FETCHED_BYTES_MAX: usize = 1 << 20;
/// The longest time for which one attempt may pass or stage rows beyond its deadline.
const EXTENSION_MAX: Duration = Duration::from_secs(15 * 60);
/// The memory that a fetched row uses in addition to its key and its value, in bytes.
const ROW_BYTES: usize = 128;
/// The memory of changes, in bytes, above which their growth postpones the deadline as staging does. It is
/// about that of the rows of one full log entry.
const LARGE_CHANGES_BYTES: usize = 48 << 20;

/// The reason why an attempt cannot continue.
pub(super) enum Fault {
    /// A key has changed since it was fetched.
    Changed,
    /// The attempt must start again without its reservations, usually because another batch has reserved a key.
    Reserved,
    /// The attempt has only collected the names of keys (`prefetch_run.rs`).
    PrefetchRun,
    /// The programs may have missed a key or a field that was alive at their time.
    Outdated {
        /// Whether they have used most of their time, so that another run will not end either.
        was_slow: bool,
    },
    /// The list or the sorted set at this key should get an index first (`indexing.rs`).
    Unindexed(Bytes, head::Kind),
    /// The attempt has fetched too much.
    TooMuch,
    /// The fetched and the changed rows exceed the node's budget for clients.
    OverBudget,
    /// Other clients hold the memory that the rows need.
    MemoryShort,
    /// The attempt has used up its time while its ranges were answering.
    TimedOut,
    /// A delegated or inline program must run on a thread of its client's node.
    NeedsOwnThread,
    /// The range of this key does not answer.
    Stalled(Bytes),
    /// A request has failed with this outcome.
    Failed(Outcome),
}

/// The time limits of an attempt.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    pub(super) deadline: Instant,
    /// The time that the first program had when it was submitted.
    pub(super) timeout: Duration,
    /// The time for which a request waits before its range is probed.
    pub(super) patience: Duration,
}

/// The first reading of a range's clock in an attempt.
#[derive(Clone, Copy)]
struct FirstClock {
    time: u64,
    received: Instant,
    /// The duration of the read.
    uncertainty: Duration,
}

/// The source of one attempt's rows.
pub(super) struct RemoteRows<'s> {
    service: &'s dyn Service,
    pub(super) reservations: Option<&'s Reservations<'s>>,
    timing: Timing,
    first_clock: OnceCell<FirstClock>,
    /// The time of the latest read of heads, by the clock of the first range.
    latest_time: Cell<Option<u64>>,
    /// The programs' time, which is fixed when their first keys have all arrived.
    time: Cell<Option<u64>>,
    /// Whether a read after the programs' time has found a hash, or no key.
    has_late_read: Cell<bool>,
    /// See `Environment::cache`.
    pub(super) caches: RefCell<Vec<Box<dyn Any>>>,
    /// Whether a program has read a key that the `Install` will not check.
    pub(super) has_unchecked_read: Cell<bool>,
    /// The number of reads since the programs began to run, and their total duration.
    reads: Cell<(usize, Duration)>,
    /// The moment at which the programs began to run.
    running_since: Cell<Option<Instant>>,
    /// The value of `head_reads` at the last check of the versions, and the running time before the next one.
    checked: Cell<(usize, Duration)>,
    pub(super) fault: RefCell<Option<Fault>>,
    pub(super) prefetch_run: PrefetchRun,
    /// See `Environment::require_check`.
    pub(super) needs_check: Cell<bool>,
    /// Whether the attempt may end with `Fault::Unindexed`.
    pub(super) may_index: Cell<bool>,
    /// Whether the attempt may read undeclared keys without reserving them.
    pub(super) is_optimistic: Cell<bool>,
    /// Whether the attempt may wait for the reservations of its first keys.
    pub(super) may_wait: Cell<bool>,
    /// The only range that the programs may access, if another node has delegated them.
    pub(super) only_group: Cell<Option<GroupId>>,
    /// Whether the attempt ends instead of waiting (`inline.rs`).
    pub(super) is_inline: Cell<bool>,
    /// All keys that were requested.
    pub(super) keys: RefCell<BTreeSet<Bytes>>,
    /// Whether a key was fetched while its range had an unsettled write (`Service::has_unsettled_write`).
    pub(super) has_unsettled_write: Cell<bool>,
    /// The number of requests for heads.
    pub(super) head_reads: Cell<usize>,
    /// The time spent waiting for responses.
    pub(super) waited: Cell<Duration>,
    /// The time by which passing and staging rows has postponed the deadline.
    extension: Cell<Duration>,
    /// The time by which other progress has postponed the deadline.
    overtime: Cell<Duration>,
    /// The memory of the fetched rows.
    bytes: Cell<usize>,
    /// The memory of the changed rows.
    changed_bytes: Cell<usize>,
    pub(super) memory: &'s Memory,
    pacer: &'s Pacer<'s>,
    /// The charge for `bytes` and `changed_bytes`.
    charge: Cell<Charge>,
    /// The charge for expanded requests, which is kept until the changes are installed.
    pub(super) expansion: RefCell<Charge>,
    pub(super) unconfirmed: UnconfirmedReads,
    /// The memory of the script that is running, if there is one.
    pub(super) script: RefCell<Weak<ScriptBudget>>,
}

impl<'s> RemoteRows<'s> {
    pub(super) fn new(
        service: &'s dyn Service,
        reservations: Option<&'s Reservations<'s>>,
        memory: &'s Memory,
        pacer: &'s Pacer<'s>,
        timing: Timing,
    ) -> Self {
        RemoteRows {
            service,
            reservations,
            timing,
            first_clock: OnceCell::new(),
            latest_time: Cell::new(None),
            time: Cell::new(None),
            has_late_read: Cell::new(false),
            caches: RefCell::default(),
            has_unchecked_read: Cell::new(false),
            reads: Cell::default(),
            running_since: Cell::new(None),
            checked: Cell::new((0, FIRST_CHECK_AFTER)),
            fault: RefCell::default(),
            prefetch_run: PrefetchRun::default(),
            needs_check: Cell::new(false),
            may_index: Cell::new(false),
            is_optimistic: Cell::new(false),
            may_wait: Cell::new(true),
            only_group: Cell::new(None),
            is_inline: Cell::new(false),
            keys: RefCell::default(),
            has_unsettled_write: Cell::new(false),
            head_reads: Cell::new(0),
            waited: Cell::default(),
            bytes: Cell::new(0),
            changed_bytes: Cell::new(0),
            extension: Cell::default(),
            overtime: Cell::default(),
            memory,
            pacer,
            charge: Cell::default(),
            expansion: RefCell::default(),
            unconfirmed: UnconfirmedReads::default(),
            script: RefCell::default(),
        }
    }

    /// Returns `true` if a range or this node has provided a time that the programs can use.
    pub(super) fn knows_time(&self) -> bool {
        self.first_clock.get().is_some() || self.service.time().is_some()
    }

    /// Returns the programs' time, with the microseconds of this node's clock.
    pub(super) fn precise_time(&self) -> Duration {
        nearest_within(self.time(), self.service.time().unwrap_or_default())
    }

    /// Ends the attempt if the programs may have missed a key that has expired after their time, and could notice
    /// that. Otherwise their results are those of a later moment.
    pub(super) fn check_late_reads(&self, workspace: &Workspace<'_>) {
        let has_outlasted_deadline = || {
            let first = workspace.first_deadline();
            first.is_some() && first <= self.latest_time.get()
        };
        if self.has_late_read.get() && (workspace.has_shown_time || has_outlasted_deadline()) {
            let was_slow = self.was_slow_at(Instant::now());
            self.fail::<()>(Fault::Outdated { was_slow });
        }
    }

    /// Calls `wait`, whose time does not count as running.
    pub(super) fn idle<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.pacer.end_turn();
        let paused = Instant::now();
        let result = self.blocked(wait);
        self.waited.set(self.waited.get() + paused.elapsed());
        self.discount(paused);
        result
    }

    /// Calls `wait`, which waits for a request. The batch's reservations end if that takes long.
    pub(super) fn blocked<T>(&self, wait: impl FnOnce() -> T) -> T {
        let note = |since| {
            self.reservations
                .inspect(|reservations| reservations.set_blocked_since(since))
        };
        note(Some(Instant::now()));
        let result = wait();
        note(None);
        result
    }

    /// Notes that the programs have not run since they were `paused`.
    fn discount(&self, paused: Instant) {
        let since = self.running_since.get();
        self.running_since
            .set(since.map(|since| since + paused.elapsed()));
    }

    pub(super) fn deadline(&self) -> Instant {
        self.timing.deadline + self.extension.get().max(self.overtime.get())
    }

    /// Returns the deadline of a further attempt. It excludes the overtime, which would otherwise add up.
    pub(super) fn next_deadline(&self) -> Instant {
        self.timing.deadline + self.extension.get()
    }

    /// Returns the time for which programs that make progress may run beyond their deadline. With the default timeout,
    /// their reply still precedes the five seconds after which most clients give up.
    pub(super) fn overtime_max(&self) -> Duration {
        // The node that has delegated the programs would not wait longer.
        match self.only_group.get() {
            Some(_) => Duration::ZERO,
            None => self.timing.timeout * 3 / 4,
        }
    }

    /// Postpones the deadline of programs that have run for long and are still making progress. The timeout is meant for
    /// programs that wait or loop.
    pub(super) fn note_progress(&self) {
        let now = Instant::now();
        if self.running_time(now) >= self.timing.timeout / 2 {
            let needed = (now + self.timing.timeout / 4).saturating_duration_since(self.timing.deadline);
            self.overtime.set(needed.min(self.overtime_max()));
        }
    }

    /// Waits for the script's next turn. That time does not count as running, so a script that misses its
    /// deadline because of it gets an error that invites a retry.
    pub(super) fn pace(&self, deadline: Instant) {
        if self.is_inline.get() {
            return;
        }
        let paused = Instant::now();
        self.pacer.next_turn(deadline);
        self.discount(paused);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.fault.borrow().is_some()
    }

    pub(super) fn fail<T>(&self, fault: Fault) -> Option<T> {
        self.fault.borrow_mut().get_or_insert(fault);
        None
    }

    /// Returns `true` if another node has delegated the programs, or if they run inline.
    pub(super) fn is_restricted(&self) -> bool {
        self.only_group.get().is_some() || self.is_inline.get()
    }

    /// Ends the attempt and returns `None` if the programs are restricted.
    pub(super) fn require_own_thread(&self) -> Option<()> {
        if self.is_restricted() {
            return self.fail(Fault::NeedsOwnThread);
        }
        Some(())
    }

    /// Notes that the declared keys have arrived, and that the programs begin to run.
    pub(super) fn begin_running(&self) {
        self.running_since.set(Some(Instant::now()));
        self.waited.take();
        self.reads.take();
    }

    /// Returns the time for which the programs had run at `moment`, including their reads.
    fn running_time(&self, moment: Instant) -> Duration {
        self.running_since
            .get()
            .map_or(Duration::ZERO, |since| moment - since)
    }

    /// Returns `true` if the programs themselves had used most of their time at `moment`. Otherwise they have mostly waited
    /// for others, and may succeed when they are sent again.
    pub(super) fn was_slow_at(&self, moment: Instant) -> bool {
        let (reads, duration) = self.reads.get();
        let mut running = self.running_time(moment);
        // A few small reads take long only during a fault, against which smaller steps would not help.
        if reads <= SHORT_READS_MAX && self.bytes.get() <= SHORT_FETCHED_BYTES_MAX {
            running = running.saturating_sub(duration);
        }
        running >= self.timing.timeout / 2
    }

    /// Sends a query that names its keys, and returns its answer unless the request or an earlier one has failed.
    pub(super) fn read(&self, query: &Query<'_>) -> Option<Answer> {
        let target = Target::Keys(Bytes::copy_from_slice(query.routing_key()?));
        // An `Install` checks the versions of the fetched keys, but nothing else that a program has read.
        let is_checked = matches!(
            query,
            Query::Heads { .. } | Query::Members(_) | Query::Versions { .. }
        );
        self.read_encoded((target, query.encode()), is_checked)
    }

    /// Sends a query as `read` does, for keys that the `Install` will not check. The batch confirms the read
    /// before its `Install`, so even an inline program may send it.
    pub(super) fn read_unchecked(&self, query: &Query<'_>) -> Option<Answer> {
        let target = Target::Keys(Bytes::copy_from_slice(query.routing_key()?));
        self.has_unchecked_read.set(true);
        self.read_encoded((target, query.encode()), true)
    }

    /// Sends an encoded read as `read` does. Its confirmation may be deferred if the batch checks or confirms it later.
    fn read_encoded(&self, read: (Target, Bytes), is_checked: bool) -> Option<Answer> {
        let sent = Instant::now();
        let may_defer = is_checked && self.is_optimistic.get();
        let is_late = self.deadline() < sent + TELLING_TIMEOUT_MIN && self.was_slow_at(sent);
        let outcome = self.send_read(read, Duration::MAX, may_defer)?;
        match &outcome {
            Outcome::Answered(bytes) => match Answer::decode(bytes.clone()) {
                Some(Answer::Failed(_)) | None => self.fail(Fault::Failed(outcome)),
                answer => self.count(bytes.len()).and(answer),
            },
            _ if is_late => self.fail(Fault::TimedOut),
            Outcome::Refused(_) => self.fail(Fault::Failed(outcome)),
            Outcome::Unknown => self.fail(Fault::Failed(Outcome::Refused(Refusal::NotLeader(None)))),
        }
    }

    /// Sends a read, and returns its outcome unless its range does not answer or an earlier request has failed.
    /// The batch releases its reservations if the read takes longer than `yields_after`.
    pub(super) fn request(&self, target: Target, payload: Bytes, yields_after: Duration) -> Option<Outcome> {
        self.send_read((target, payload), yields_after, false)
    }

    /// Confirms the reads that have deferred their confirmation (`unconfirmed.rs`). Fails if one of them may have been stale.
    pub(super) fn confirm(&self) -> Result<(), Fault> {
        self.pacer.end_turn();
        if self.unconfirmed.confirm(self.service) {
            Ok(())
        } else {
            Err(Fault::Changed)
        }
    }

    fn send_read(&self, read: (Target, Bytes), yields_after: Duration, may_defer: bool) -> Option<Outcome> {
        if self.is_inline.get() {
            // A read that must be confirmed by itself would have to wait.
            return may_defer
                .then(|| self.read_at_once(read))
                .flatten()
                .or_else(|| self.fail(Fault::NeedsOwnThread));
        }
        self.pacer.end_turn();
        self.blocked(|| self.wait_for_read(read, yields_after, may_defer))
    }

    /// Returns the outcome of a read if this thread can evaluate it.
    fn read_at_once(&self, (target, payload): (Target, Bytes)) -> Option<Outcome> {
        // A reservation that is on its way to another node could be overtaken by its release.
        let group = target.resolve(|key| self.service.group_of(key));
        if self.has_failed() || self.service.is_led_elsewhere(group) {
            return None;
        }
        let request = Request::new(target, Kind::Read, payload, self.timing.patience);
        self.unconfirmed.submit(self.service, request).take()
    }

    fn wait_for_read(
        &self,
        (target, payload): (Target, Bytes),
        yields_after: Duration,
        may_defer: bool,
    ) -> Option<Outcome> {
        let deadline = self.deadline();
        let patience = self.timing.patience;
        let sent = Instant::now();
        if self.has_failed() {
            return None;
        } else if sent >= deadline {
            return Some(Outcome::Refused(Refusal::Overloaded));
        }
        let request = Request::new(target.clone(), Kind::Read, payload, deadline - sent);
        let pending = if may_defer {
            self.unconfirmed.submit(self.service, request)
        } else {
            Pending::submit(self.service, request)
        };
        let mut outcome = pending.wait_for(patience.min(yields_after));
        if outcome.is_none() && yields_after < patience {
            self.reservations.inspect(|reservations| reservations.release());
            outcome = pending.wait_for(patience - yields_after);
        }
        while outcome.is_none() {
            let key = self.key_of(&target);
            let probe = probe(key.clone(), patience / 2);
            let is_alive = matches!(Pending::submit(self.service, probe).wait(), Outcome::Answered(_));
            outcome = pending.wait_for(if is_alive { patience } else { Duration::ZERO });
            if outcome.is_none() && !is_alive {
                return self.fail(Fault::Stalled(key));
            }
        }
        self.waited.set(self.waited.get() + sent.elapsed());
        let (reads, duration) = self.reads.get();
        self.reads.set((reads + 1, duration + sent.elapsed()));
        outcome
    }

    /// Returns a key in the range of `target`.
    fn key_of(&self, target: &Target) -> Bytes {
        match target {
            Target::Key(key) | Target::Keys(key) => key.clone(),
            Target::Group(group) | Target::Batch { group, .. } => {
                let range = self
                    .service
                    .ranges()
                    .into_iter()
                    .find(|range| range.group == *group);
                range.map(|range| range.start).unwrap_or_default()
            }
        }
    }

    /// Checks the versions of the fetched keys from time to time while the programs run.
    ///
    /// Keys that were fetched at different times can form a state that never existed, on which a script may loop. And a
    /// reservation can be granted just behind a write that its read does not show yet.
    pub(super) fn check_if_due(&self, workspace: &Workspace<'_>) {
        let (reads, due) = self.checked.get();
        let running = self.running_time(Instant::now());
        if self.prefetch_run.is_idle() {
            self.fail::<()>(Fault::PrefetchRun);
        } else if !self.prefetch_run.has_begun() && running >= due && reads < self.head_reads.get() {
            self.checked.set((reads, 2 * running));
            self.check_versions(workspace);
        }
    }

    /// Ends the attempt if a fetched key has changed. The ranges are read one after the other, so success proves nothing.
    pub(super) fn check_versions(&self, workspace: &Workspace<'_>) {
        let (checked, due) = self.checked.get();
        let reads = self.head_reads.get();
        if checked == reads || (reads == 1 && self.reservations.is_none()) {
            return;
        }
        self.checked.set((reads, due));
        self.has_versions(&workspace.versions());
    }

    /// Returns `true` if each key had its version at some moment during this call, and ends the attempt otherwise. The keys
    /// of one request are read at the same moment.
    fn has_versions(&self, versions: &[(Bytes, Option<u64>)]) -> bool {
        self.by_request(versions).all(|versions| {
            let keys = versions.iter().map(|(key, _)| Slice(key)).collect();
            match self.read(&Query::Versions { keys }) {
                Some(Answer::Values(found)) if are_versions(versions, &found) => true,
                _ => self.fail::<()>(Fault::Changed).is_some(),
            }
        })
    }

    /// Returns `true` if the fetched keys had these versions at one moment, and ends the attempt otherwise. It takes no
    /// lock, and writes no entry.
    ///
    /// A key that still has its version has had it since its fetch, so all such keys had theirs when this call began. An absent key
    /// may have come and gone, so its range is asked twice for a version that shows that. The other keys are checked after the
    /// first of these reads, and the moment lies just before that check. `node/gateway/src/fanout/passes.rs` explains why a
    /// transaction cannot slip through.
    pub(super) fn had_versions_at_once(&self, versions: &[(Bytes, Option<u64>)]) -> bool {
        if self.version_reads(versions) <= 1 {
            return self.has_versions(versions);
        }
        let (present, absent): (Vec<_>, Vec<_>) = versions
            .iter()
            .cloned()
            .partition(|(_, version)| version.is_some());
        let Some(before) = self.absent_versions(&absent) else {
            return false;
        };
        let is_unchanged = self.has_versions(&present)
            && self
                .absent_versions(&absent)
                .is_some_and(|after| after == before || seams::skips(Check::AbsentKeys));
        is_unchanged || self.fail::<()>(Fault::Changed).is_some()
    }

    /// Returns the number of requests that read each of these keys once.
    pub(super) fn version_reads(&self, versions: &[(Bytes, Option<u64>)]) -> usize {
        self.by_request(versions).count()
    }

    /// Returns a version for each of the `absent` keys that changes if the key is created. Ends the attempt if one exists.
    fn absent_versions(&self, absent: &[(Bytes, Option<u64>)]) -> Option<Vec<Bytes>> {
        let mut versions = Vec::new();
        for keys in self.by_request(absent) {
            let names = keys.iter().map(|(key, _)| Slice(key)).collect();
            let payload = MultiGet::encode_versions(names, |level| self.service.allows(level));
            let Answer::Values(found) = self.read_encoded((Target::Key(keys[0].0.clone()), payload), true)?
            else {
                return self.fail(Fault::Changed);
            };
            versions.extend(
                found
                    .into_iter()
                    .flatten()
                    .filter(|version| is_absent_version(version)),
            );
        }
        // The answer also has too few versions if a split has divided the keys.
        (versions.len() == absent.len())
            .then_some(versions)
            .or_else(|| self.fail(Fault::Changed))
    }

    /// Divides keys in ascending order into the parts that one request can read.
    fn by_request<'k>(
        &self,
        keys: &'k [(Bytes, Option<u64>)],
    ) -> impl Iterator<Item = &'k [(Bytes, Option<u64>)]> {
        let by_range =
            keys.chunk_by(|(one, _), (next, _)| self.service.group_of(one) == self.service.group_of(next));
        by_range.flat_map(|keys| keys.chunks(FETCHED_KEYS_MAX))
    }

    /// Returns `true` if an idle node would have memory for `more` bytes beside the attempt's rows, its
    /// expanded requests and its script.
    pub(super) fn has_budget_for(&self, more: usize) -> bool {
        let rows = self.bytes.get() + self.changed_bytes.get();
        let expanded = self.expansion.borrow().bytes();
        let script = self.script.borrow().upgrade();
        let lua = script.map_or(0, |script| script.charged.get());
        rows + expanded + lua + more <= self.memory.node.charge_max()
    }

    fn count(&self, bytes: usize) -> Option<()> {
        self.bytes.set(self.bytes.get() + bytes);
        if self.bytes.get() > PROGRAM_FETCHED_BYTES_MAX || self.keys.borrow().len() > TRANSACTION_KEYS_MAX {
            return self.fail(Fault::TooMuch);
        }
        if !self.has_budget_for(0) {
            return self.fail(Fault::OverBudget);
        }
        self.charge.take();
        match self.memory.charge(self.bytes.get() + self.changed_bytes.get()) {
            Some(charge) => {
                self.charge.set(charge);
                Some(())
            }
            // The charge grows in steps, so a node that is not idle refuses it before it reaches the limit.
            // Rows that can never fit must not get an error that invites a retry.
            None if !self.has_budget_for(self.memory.node.charge_max() / 8) => self.fail(Fault::OverBudget),
            None => self.fail(Fault::MemoryShort),
        }
    }

    /// Reads the head of `key` on this thread. Returns `None` if that needs a request, or if the attempt has failed.
    fn leased_head(&self, key: &[u8]) -> Option<FetchedHead> {
        let sent = Instant::now();
        let LeasedHead {
            row,
            time,
            unconfirmed,
        } = self.service.try_head(key)?;
        self.unconfirmed.note(unconfirmed);
        self.count(key.len() + row.as_ref().map_or(0, Bytes::len))?;
        self.note_head_read(key);
        Some(self.fetched_head(row, time, self.skew_ms(time, sent)))
    }

    /// Returns the state of a key that had this `row` at the `time` of its range, which is `skew_ms` ahead.
    fn fetched_head(&self, row: Option<Bytes>, time: u64, skew_ms: i64) -> FetchedHead {
        let record = row.and_then(Record::decode);
        let read_at = time.saturating_add_signed(skew_ms.saturating_neg());
        // The head of a hash does not show whether fields were reaped.
        let is_hash = |record| Summary::of(record).is_some_and(|summary| summary.kind == head::Kind::Hash);
        if self.time.get().is_some_and(|fixed| fixed < read_at) && record.as_ref().is_none_or(is_hash) {
            self.has_late_read.set(true);
        }
        FetchedHead { record, skew_ms }
    }

    /// Reads the heads of as many of the first `keys` as need no request.
    fn leased_heads(&self, keys: &[Bytes]) -> Vec<FetchedHead> {
        let is_undeclared = self.running_since.get().is_some();
        // Several keys of one request are read at one moment, which saves a program that only reads its last check.
        let is_worthwhile = if is_undeclared {
            self.is_optimistic.get() && !self.prefetch_run.has_begun()
        } else {
            self.reservations.is_none() && keys.len() == 1
        };
        if !is_worthwhile || self.has_failed() {
            return Vec::new();
        }
        keys.iter().map_while(|key| self.leased_head(key)).collect()
    }

    fn note_head_read(&self, key: &[u8]) {
        self.head_reads.set(self.head_reads.get() + 1);
        if self.service.has_unsettled_write(key) {
            self.has_unsettled_write.set(true);
        }
    }

    /// Fetches the first of `keys`, and as many of the following ones as its range returns with it.
    fn first_heads(&self, keys: &[Bytes], waits: bool) -> Option<Vec<FetchedHead>> {
        let group = self.service.group_of(&keys[0]);
        let together = keys
            .iter()
            .take(FETCHED_KEYS_MAX)
            .take_while(|key| self.service.group_of(key) == group);
        let reservation = self.reservations.map(|reservations| {
            reservations.add(group, keys[0].clone());
            Reservation {
                holder: reservations.holder,
                waits,
                is_reader: false,
            }
        });
        let keys = together.map(|key| Slice(key)).collect::<Vec<_>>();
        let sent = Instant::now();
        if keys.is_empty() {
            return self.fail(Fault::Changed);
        }
        self.note_head_read(keys[0].0);
        let Answer::Values(mut rows) = self.read(&Query::Heads { keys, reservation })? else {
            return self.fail(Fault::Reserved);
        };
        let time = rows.pop().flatten().and_then(|time| time[..].try_into().ok());
        let time = u64::from_le_bytes(time.expect("the answer ends with the time"));
        let skew_ms = self.skew_ms(time, sent);
        let head = |row| self.fetched_head(row, time, skew_ms);
        Some(rows.into_iter().map(head).collect())
    }

    /// Returns the first clock that the attempt has read, which is `time` from a read `sent` at that moment unless there
    /// was an earlier one.
    fn first_clock(&self, time: u64, sent: Instant) -> FirstClock {
        *self.first_clock.get_or_init(|| FirstClock {
            time,
            received: Instant::now(),
            uncertainty: sent.elapsed(),
        })
    }

    /// Returns by how much a range that showed `time` is ahead of the attempt's clock, or 0 if they may agree.
    fn skew_ms(&self, time: u64, sent: Instant) -> i64 {
        let first = self.first_clock(time, sent);
        let skew = time
            .wrapping_sub(first.time + first.received.elapsed().as_millis() as u64)
            .cast_signed();
        let noise = sent.elapsed().max(first.uncertainty) + SKEW_IGNORED;
        let skew = if u128::from(skew.unsigned_abs()) > noise.as_millis() {
            skew
        } else {
            0
        };
        let latest = time.saturating_add_signed(skew.saturating_neg());
        self.latest_time.set(self.latest_time.get().max(Some(latest)));
        skew
    }
}

/// Returns `true` if the answer to a `Query::Versions` shows the `expected` versions.
fn are_versions(expected: &[(Bytes, Option<u64>)], found: &[Option<Bytes>]) -> bool {
    let encode = |version: u64| Bytes::copy_from_slice(&version.to_le_bytes());
    let expected = expected.iter().map(|(_, version)| version.map(encode));
    expected.eq(found.iter().cloned())
}

impl Source for RemoteRows<'_> {
    fn heads(&self, keys: &[Bytes]) -> Option<Vec<FetchedHead>> {
        // Waiting while it holds a reservation could make the batch part of a deadlock.
        let waits = self.may_wait.get() && self.reservations.is_some_and(Reservations::is_empty);
        self.keys.borrow_mut().extend(keys.iter().cloned());
        let named = self.keys.borrow().len();
        if let Some(group) = self.only_group.get()
            && (named > PARTICIPANT_KEYS_MAX || keys.iter().any(|key| self.service.group_of(key) != group))
        {
            self.require_own_thread()?;
        }
        let mut heads = self.leased_heads(keys);
        if heads.len() == keys.len() {
            return Some(heads);
        }
        if self.prefetch_run.skips_fetch() {
            return if named <= self.prefetch_run.keys_max(named).min(TRANSACTION_KEYS_MAX) {
                let heads: Vec<_> = keys.iter().map(|key| self.prefetch_run.stand_in(key)).collect();
                self.count(
                    heads
                        .iter()
                        .flat_map(|head| &head.record)
                        .map(|record| record.value.len())
                        .sum(),
                )
                .map(|()| heads)
            } else {
                self.fail(Fault::PrefetchRun)
            };
        }
        while heads.len() < keys.len() {
            heads.extend(self.first_heads(&keys[heads.len()..], waits)?);
        }
        if let ([key], [head], Some(_)) = (keys, &heads[..], self.running_since.get()) {
            self.prefetch_run.sample(key, head);
        }
        Some(heads)
    }

    fn absences(&self, keys: &[Bytes]) -> Option<Vec<Option<u64>>> {
        if !self.service.allows(ATOMIC_LEVEL) {
            return None;
        }
        let decode = |bytes: Bytes| Some(u64::from_le_bytes(bytes[..].try_into().ok()?));
        let by_range = keys.chunk_by(|one, next| self.service.group_of(one) == self.service.group_of(next));
        let mut absences = Vec::new();
        for keys in by_range.flat_map(|keys| keys.chunks(FETCHED_KEYS_MAX)) {
            self.note_head_read(&keys[0]);
            let keys = keys.iter().map(|key| Slice(key)).collect();
            let Answer::Values(versions) = self.read(&Query::Absences { keys })? else {
                return self.fail(Fault::Changed);
            };
            absences.extend(versions.into_iter().map(|version| version.and_then(decode)));
        }
        Some(absences)
    }

    fn members(&self, read: Members<'_>) -> Option<Page> {
        let holder = self.reservations.map(|reservations| reservations.holder);
        let Answer::Page(page) = self.read(&Query::Members(Members { holder, ..read }))? else {
            return self.fail(Fault::Changed);
        };
        self.note_progress();
        self.count(page.rows.len() * (ROW_BYTES + read.key.0.len()))?;
        Some(page)
    }

    fn passing_members(&self, read: Members<'_>) -> Option<Page> {
        self.extend_deadline();
        let kept = self.bytes.get();
        self.members(read).inspect(|_| self.bytes.set(kept))
    }

    fn extend_deadline(&self) {
        // The node that has delegated the programs would not wait longer.
        if self.require_own_thread().is_none() {
            return;
        }
        let needed = (Instant::now() + self.timing.timeout).saturating_duration_since(self.timing.deadline);
        self.extension.set(needed.min(EXTENSION_MAX));
    }

    fn charge_changes(&self, bytes: usize) -> bool {
        if self.has_failed() {
            return false;
        }
        if bytes > LARGE_CHANGES_BYTES {
            self.extend_deadline();
        }
        self.changed_bytes.set(bytes);
        self.count(0).is_some()
    }

    fn stage(&self, piece: Stage<'_>) -> Option<(u64, u64)> {
        let target = Target::Key(Bytes::copy_from_slice(piece.key.0));
        let payload = Command::Stage(piece).encode();
        self.extend_deadline();
        while let Some(timeout) = self
            .deadline()
            .checked_duration_since(Instant::now())
            .filter(|_| !self.has_failed())
        {
            let request = Request::new(target.clone(), Kind::Write, payload.clone(), timeout);
            let outcome = Pending::submit(self.service, request).wait();
            let answer = match &outcome {
                Outcome::Answered(answer) => Answer::decode(answer.clone()),
                Outcome::Refused(_) => None,
                // A staged piece is invisible, and staging it twice has the same effect.
                Outcome::Unknown => continue,
            };
            return match answer {
                None | Some(Answer::Failed(_)) => self.fail(Fault::Failed(outcome)),
                Some(answer) => Stage::receipt(&answer).or_else(|| self.fail(Fault::Changed)),
            };
        }
        self.fail(Fault::Failed(Outcome::Refused(Refusal::Overloaded)))
    }

    fn random_for_value(&self) -> Option<u64> {
        self.service.allows(ATOMIC_LEVEL).then(rand::random)
    }

    fn is_near(&self, key: &[u8]) -> bool {
        // Only an optimistic attempt defers the confirmation of its reads, which takes a round trip.
        self.is_optimistic.get() && !self.service.is_led_elsewhere(self.service.group_of(key))
    }

    fn suggest_index(&self, key: &[u8], kind: head::Kind) {
        if self.may_index.get() {
            self.fail::<()>(Fault::Unindexed(Bytes::copy_from_slice(key), kind));
        }
    }

    fn allows(&self, level: u16) -> bool {
        self.service.allows(level)
    }

    fn time(&self) -> u64 {
        let time = self.time.get().or(self.latest_time.get()).unwrap_or_else(|| {
            let now = self
                .service
                .time()
                .map_or_else(wall_clock, |now| now.as_millis() as u64);
            self.first_clock(now, Instant::now()).time
        });
        self.time.set(Some(time));
        time
    }
}
