//! Keeps a tenant within its limit on size.
//!
//! The ranges count their bytes anyway, so no write updates a further row. Each gateway instead *measures* the tenant by
//! adding up those counters, and does so only while its own clients write. An idle tenant therefore costs nothing, and
//! the nodes need no protocol to agree on a size.
//!
//! At its limit, a store refuses the commands that add data, and a cache evicts keys (`eviction.rs`). A cache refuses
//! nothing, so its writers wait while the eviction is behind.

pub(crate) mod eviction;
mod recency;

use crate::protocol::codec::Arguments;
use crate::protocol::reply::Refused;
use crate::protocol::spec::Spec;
use arc_swap::ArcSwap;
use bytes::Bytes;
use flotilla_access::{Guard, Tenant};
use flotilla_kv::Answer;
use flotilla_kv::database::{self, HIDDEN, TenantId};
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Request, Service, ask};
use multiraft::Outcome;
use parking_lot::Mutex;
use recency::Recency;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::database::pieces_within;
use crate::fanout::counts::{continuation, number_at};
use crate::fanout::part::weigh_part;

/// The error for a command that would add data to a full tenant. Clients match Redis's text.
const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The bytes that a write is assumed to store in addition to its arguments.
const WRITE_OVERHEAD_BYTES: u64 = 48;
/// A cache may exceed its limit by this part of it before its writers wait.
const OVERDRAFT_DIVISOR: u64 = 10;
/// The time between two measurements of a tenant that is far from its limit, and the age up to which INFO reports one.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between the request for an urgent measurement and its start, unless writers wait for it.
const URGENT_PAUSE: Duration = Duration::from_millis(2);
/// The timeout of one request. The writers of a cache may wait for so long if a range is unavailable.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of ranges that are measured at once.
const MEASURED_AT_ONCE: usize = 32;
/// The time for which failed requests are retried while writers wait, and the pause between two attempts. A split or a
/// lock makes a request fail for a moment, in which a cache must not outgrow its limit.
const RETRY_TIME: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The time for which INFO waits for a measurement. Health checks send it too, and must not wait for a lost range.
const INFO_WAIT_MAX: Duration = Duration::from_millis(250);

/// One node's knowledge of the size of one tenant.
pub(crate) struct Quota {
    tenant: TenantId,
    service: Arc<dyn Service>,
    guard: Arc<Guard>,
    /// The limit in bytes, or 0 if there is none.
    limit: AtomicU64,
    is_cache: AtomicBool,
    /// The size at the latest measurement, in bytes.
    used: AtomicU64,
    /// The bytes that this node's clients have sent in writes since that measurement began.
    written: AtomicU64,
    /// The value of `written` from which the next measurement is urgent, and the one from which writers wait for it.
    urgent_from: AtomicU64,
    waits_from: AtomicU64,
    /// Whether the tenant is a store that has reached its limit.
    is_full: AtomicBool,
    times: Mutex<MeasurementTimes>,
    /// Wakes `maintain` for a measurement at its usual pace, or at once.
    due: Notify,
    urgent: Notify,
    recency: ArcSwap<Recency>,
    /// The number of keys that this node has evicted.
    pub(crate) evicted: AtomicU64,
}

#[derive(Default)]
struct MeasurementTimes {
    /// The end of the latest attempt.
    ended: Option<Instant>,
    /// The time since which an INFO waits for the next one.
    awaited: Option<Instant>,
}

/// The result of a measurement.
#[derive(Clone, Copy, Default)]
struct Size {
    keys: u64,
    bytes: u64,
}

impl Quota {
    /// Returns the state of a tenant without a limit.
    pub(crate) fn new(tenant: TenantId, service: Arc<dyn Service>, guard: Arc<Guard>) -> Quota {
        Quota {
            tenant,
            service,
            guard,
            limit: AtomicU64::new(0),
            is_cache: AtomicBool::new(false),
            used: AtomicU64::new(0),
            written: AtomicU64::new(0),
            urgent_from: AtomicU64::new(0),
            waits_from: AtomicU64::new(u64::MAX),
            is_full: AtomicBool::new(false),
            times: Mutex::default(),
            due: Notify::new(),
            urgent: Notify::new(),
            recency: ArcSwap::default(),
            evicted: AtomicU64::new(0),
        }
    }

    /// Applies the tenant's current `settings`.
    pub(crate) fn configure(&self, settings: &Tenant) {
        let limit = settings.max_bytes.unwrap_or(0);
        let old_limit = self.limit.swap(limit, Relaxed);
        let was_cache = self.is_cache.swap(settings.is_cache, Relaxed);
        if old_limit == limit && was_cache == settings.is_cache {
            return;
        }
        if was_cache != settings.is_cache {
            self.recency
                .store(Arc::new(Recency::for_keys(settings.is_cache.then_some(0))));
        }
        // The operator expects a new limit to hold for the next command, so the previous size stands in until then.
        self.judge();
        self.measure_soon();
    }

    /// Returns the limit in bytes, or 0 if there is none.
    #[inline]
    pub(crate) fn limit(&self) -> u64 {
        self.limit.load(Relaxed)
    }

    #[inline]
    pub(crate) fn is_cache(&self) -> bool {
        self.is_cache.load(Relaxed)
    }

    /// Returns the value of Redis's `maxmemory-policy` that describes the tenant. Job queues check it.
    pub(crate) fn policy(&self) -> &'static str {
        if self.is_cache() {
            "allkeys-lru"
        } else {
            "noeviction"
        }
    }

    /// Returns the tenant's latest size in bytes, or `None` for the default tenant without a limit, which is not measured.
    pub(crate) fn used(&self) -> Option<u64> {
        (self.limit() > 0 || !self.tenant.is_default()).then(|| self.used.load(Relaxed))
    }

    /// Returns `true` if the tenant refuses the writes that add data.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    /// Returns an error if the tenant is full, and the command `spec` would add data.
    #[inline]
    pub(crate) fn check(&self, spec: &Spec) -> Result<(), Refused> {
        // Redis refuses the moves too, but a reliable queue needs them to drain, and they add nothing.
        let is_move = || matches!(spec.name, "lmove" | "blmove" | "rpoplpush" | "brpoplpush");
        if self.is_full() && spec.flags.contains(&"denyoom") && !is_move() {
            return Err(OUT_OF_MEMORY.into());
        }
        Ok(())
    }

    /// Records a command with these `arguments` and stored `keys`. The caller skips this while there is no limit.
    pub(crate) fn note_command<'k>(
        &self,
        spec: &Spec,
        arguments: Arguments<'_>,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        self.note_use(keys);
        // A script may run on another node, but its client waits on this one.
        if is_script(spec) || spec.flags.contains(&"write") {
            self.note_write(arguments.iter().map(<[u8]>::len).sum());
            if self.is_cache() && may_store_more_than_it_sends(spec) {
                self.urgent.notify_one();
            }
        }
    }

    /// Records that a client uses the stored `keys`.
    pub(crate) fn note_use<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.is_cache() {
            let recency = self.recency.load();
            keys.for_each(|key| recency.touch(key));
        }
    }

    /// Records that a client has sent a write of so many `bytes`.
    pub(crate) fn note_write(&self, bytes: usize) {
        if self.limit() == 0 {
            return;
        }
        let bytes = bytes as u64 + WRITE_OVERHEAD_BYTES;
        let before = self.written.fetch_add(bytes, Relaxed);
        if before == 0 {
            self.due.notify_one();
        }
        if (before..before + bytes).contains(&self.urgent_from.load(Relaxed)) {
            self.urgent.notify_one();
        }
    }

    /// Returns `true` if the tenant is a cache whose writers must wait for a measurement or for the eviction.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.written.load(Relaxed) >= self.waits_from.load(Relaxed)
    }

    /// Returns `true` if the command `spec` must wait.
    #[inline]
    pub(crate) fn delays(&self, spec: &Spec) -> bool {
        let may_add = || spec.name == "exec" || is_script(spec) || spec.flags.contains(&"denyoom");
        (self.is_behind() && may_add()) || (spec.name == "info" && self.used().is_some() && self.is_awaited())
    }

    /// Starts a measurement if the latest one is outdated. Returns `true` while INFO should wait for it.
    fn is_awaited(&self) -> bool {
        let mut times = self.times.lock();
        // Only tests and fuzz targets run a session without a runtime, and nothing measures there.
        if times.ended.is_some_and(|at| at.elapsed() < INTERVAL) || Handle::try_current().is_err() {
            return false;
        }
        let since = *times.awaited.get_or_insert_with(|| {
            self.measure_soon();
            Instant::now()
        });
        since.elapsed() < INFO_WAIT_MAX
    }

    fn measure_soon(&self) {
        self.due.notify_one();
        self.urgent.notify_one();
    }

    /// Derives the decisions about further writes from the latest size.
    fn judge(&self) {
        let limit = self.limit();
        let used = self.used.load(Relaxed);
        let is_cache = self.is_cache();
        self.is_full
            .store(limit > 0 && !is_cache && used >= limit, Relaxed);
        // The other nodes may be writing as fast as this one, so each gets an equal part of the room.
        let ceiling = if is_cache {
            limit.saturating_add(limit / OVERDRAFT_DIVISOR)
        } else {
            limit
        };
        let room = ceiling.saturating_sub(used) / (self.service.peers().len() as u64 + 1);
        // A full store still takes pops and deletions, which must not each cause a measurement.
        let least = if is_cache { 0 } else { limit / 256 };
        self.urgent_from.store((room / 4).max(least), Relaxed);
        self.waits_from
            .store(if is_cache { room } else { u64::MAX }, Relaxed);
    }

    /// Measures the tenant whenever that is due, and evicts the keys of a cache. The function never returns.
    pub(crate) async fn maintain(&self) {
        let mut sweep = eviction::Sweep::default();
        loop {
            self.due.notified().await;
            let has_succeeded = self.enforce(&mut sweep).await;
            if !has_succeeded {
                // A range is unavailable or fenced. Waiting writers must go on, and get the answers of their own ranges.
                self.waits_from.store(u64::MAX, Relaxed);
            }
            let written = self.written.load(Relaxed);
            // A full store can shrink without a write on this node, for example when its keys expire.
            if self.limit() > 0 && (written > 0 || self.is_full() || !has_succeeded) {
                self.due.notify_one();
            }
            if !has_succeeded || written <= self.urgent_from.load(Relaxed) {
                drop(timeout(INTERVAL, self.urgent.notified()).await);
                if !self.is_behind() {
                    // pace: Each command of unknown size asks for a measurement, and they must not keep a core busy.
                    sleep(URGENT_PAUSE).await;
                }
            }
        }
    }

    /// Measures the tenant, and evicts keys until a cache is within its limit. Returns `false` if requests keep failing.
    async fn enforce(&self, sweep: &mut eviction::Sweep) -> bool {
        let mut progressed = Instant::now();
        while self.used().is_some() {
            let size = self.update_size().await;
            *self.times.lock() = MeasurementTimes {
                ended: Some(Instant::now()),
                awaited: None,
            };
            let evicted = match size {
                Some(size) if self.is_cache() && size.bytes > self.limit() => sweep.evict(self, size).await,
                Some(_) => break,
                None => None,
            };
            match evicted {
                Some(()) => progressed = Instant::now(),
                None if progressed.elapsed() > RETRY_TIME => return false,
                // pace: No event reports the end of a split or of a lock.
                None => sleep(RETRY_PAUSE).await,
            }
        }
        // A change of the settings may have overlapped the last measurement.
        self.judge();
        true
    }

    /// Measures the tenant, and adapts to its size. Returns `None` if a request has failed.
    async fn update_size(&self) -> Option<Size> {
        let written = self.written.load(Relaxed);
        let size = self.measure().await?;
        self.used.store(size.bytes, Relaxed);
        self.judge();
        // The writes count twice for a moment, because a moment in which they did not count would admit too many.
        self.written.fetch_sub(written, Relaxed);
        if self.is_cache() && self.recency.load().is_too_small_for(size.keys) {
            self.recency.rcu(|old| old.grown_for(size.keys));
        }
        Some(size)
    }

    /// Returns the tenant's size. That of a cache leaves out the libraries of functions, which it cannot evict.
    async fn measure(&self) -> Option<Size> {
        let all = self.service.ranges();
        let mut ranges = pieces_within(&all, &self.tenant.spans());
        // The default tenant has two parts of a range that encloses the span of the others. Such a range has no keys of
        // theirs, because it is split for each tenant. It is measured whole, so that it can answer from its counters.
        ranges.dedup_by(|later, earlier| {
            let is_same_range = later.group == earlier.group;
            if is_same_range {
                earlier.end = later.end.take();
            }
            is_same_range
        });
        let size = self.weigh_all(&ranges).await?;
        if !self.is_cache() || size.bytes <= self.limit() {
            return Some(size);
        }
        let libraries = pieces_within(&all, &database::spans(self.tenant.database(HIDDEN)));
        let libraries = self.weigh_all(&libraries).await?;
        Some(Size {
            keys: size.keys.saturating_sub(libraries.keys),
            bytes: size.bytes.saturating_sub(libraries.bytes),
        })
    }

    async fn weigh_all(&self, ranges: &[RangeRoute]) -> Option<Size> {
        let mut total = Size::default();
        for some in ranges.chunks(MEASURED_AT_ONCE) {
            let mut sizes = JoinSet::from_iter(
                some.iter()
                    .map(|range| weigh(self.service.clone(), range.clone())),
            );
            while let Some(size) = sizes.join_next().await {
                let size = size.ok()??;
                total.keys += size.keys;
                total.bytes = total.bytes.saturating_add(size.bytes);
            }
        }
        Some(total)
    }
}

/// Returns the size of the keys in `range`. A whole range answers from its counters, unless it is being recounted.
async fn weigh(service: Arc<dyn Service>, mut range: RangeRoute) -> Option<Size> {
    let mut size = Size::default();
    loop {
        let Answer::Values(weight) = send(&service, weigh_part(&range, u32::MAX)).await? else {
            return None;
        };
        size.keys += number_at(&weight, 0);
        size.bytes = size.bytes.saturating_add(number_at(&weight, 1));
        match continuation(&weight).filter(|next| is_within(&range, next)) {
            Some(next) => range.start = next,
            None => return Some(size),
        }
    }
}

/// Returns the answer to `request`, or `None` if it was refused or its outcome is unknown.
async fn send(service: &Arc<dyn Service>, request: Request) -> Option<Answer> {
    match ask(service, request.with_timeout(REQUEST_TIMEOUT)).await {
        Outcome::Answered(answer) => Answer::decode(answer),
        Outcome::Refused(_) | Outcome::Unknown => None,
    }
}

fn is_script(spec: &Spec) -> bool {
    matches!(spec.name, "eval" | "evalsha" | "fcall")
}

/// Returns `true` if the length of the arguments of the write `spec` says little about the bytes that it stores.
fn may_store_more_than_it_sends(spec: &Spec) -> bool {
    let copies = matches!(spec.name, "bitop" | "copy" | "sort") || spec.name.ends_with("store");
    copies || matches!(spec.name, "bitfield" | "setbit" | "setrange")
}

/// Returns `true` if `key`, which does not precede `range`, lies within it.
fn is_within(range: &RangeRoute, key: &Bytes) -> bool {
    crate::fanout::part::is_before(key, range.end.as_ref())
}
