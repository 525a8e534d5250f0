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

use crate::protocol::reply::Refused;
use crate::protocol::spec::Spec;
use arc_swap::ArcSwap;
use bytes::Bytes;
use flotilla_access::Tenant;
use flotilla_kv::Answer;
use flotilla_kv::database::TenantId;
use flotilla_range::view::RangeRoute;
use flotilla_router::service::{Request, Service, ask};
use multiraft::Outcome;
use parking_lot::Mutex;
use recency::Recency;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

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
/// The time for which INFO waits for a measurement. Health checks send it too, and must not wait for a lost range.
const INFO_WAIT_MAX: Duration = Duration::from_millis(250);

/// One node's knowledge of the size of one tenant.
pub(crate) struct Quota {
    tenant: TenantId,
    service: Arc<dyn Service>,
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
    pub(crate) fn new(tenant: TenantId, service: Arc<dyn Service>) -> Quota {
        Quota {
            tenant,
            service,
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

    /// Records that a command has used the stored `keys`, and has sent `written` bytes if it is a write. The caller skips
    /// this while there is no limit.
    pub(crate) fn note_command<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, written: Option<usize>) {
        if self.is_cache() {
            let recency = self.recency.load();
            keys.for_each(|key| recency.touch(key));
        }
        let Some(bytes) = written else { return };
        let bytes = bytes as u64 + WRITE_OVERHEAD_BYTES;
        let before = self.written.fetch_add(bytes, Relaxed);
        if before == 0 {
            self.due.notify_one();
        }
        if (before..before + bytes).contains(&self.urgent_from.load(Relaxed)) {
            self.urgent.notify_one();
        }
    }

    /// Returns `true` if the command `spec` must wait for a measurement or for the eviction.
    #[inline]
    pub(crate) fn delays(&self, spec: &Spec) -> bool {
        if self.written.load(Relaxed) >= self.waits_from.load(Relaxed) {
            let may_write = matches!(spec.name, "exec" | "eval" | "evalsha" | "fcall");
            if may_write || spec.flags.contains(&"denyoom") {
                return true;
            }
        }
        spec.name == "info" && self.used().is_some() && self.is_awaited()
    }

    /// Starts a measurement if the latest one is outdated. Returns `true` while INFO should wait for it.
    fn is_awaited(&self) -> bool {
        let mut times = self.times.lock();
        if times.ended.is_some_and(|at| at.elapsed() < INTERVAL) {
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
            let has_succeeded = self.enforce(&mut sweep).await.is_some();
            if !has_succeeded {
                // A range is unavailable or fenced. Waiting writers must go on, and get the answers of their own ranges.
                self.waits_from.store(u64::MAX, Relaxed);
            }
            *self.times.lock() = MeasurementTimes {
                ended: Some(Instant::now()),
                awaited: None,
            };
            let written = self.written.load(Relaxed);
            // A full store can shrink without a write on this node, for example when its keys expire.
            if self.limit() > 0 && (written > 0 || self.is_full()) {
                self.due.notify_one();
            }
            if !has_succeeded || written <= self.urgent_from.load(Relaxed) {
                drop(timeout(INTERVAL, self.urgent.notified()).await);
            }
        }
    }

    /// Measures the tenant, and evicts keys until a cache is within its limit. Returns `None` if a request has failed.
    async fn enforce(&self, sweep: &mut eviction::Sweep) -> Option<()> {
        while self.used().is_some() {
            let written = self.written.load(Relaxed);
            let size = self.measure().await?;
            self.used.store(size.bytes, Relaxed);
            self.judge();
            // The writes count twice for a moment, because they must never count neither here nor in the size.
            self.written.fetch_sub(written, Relaxed);
            if !self.is_cache() {
                break;
            }
            if self.recency.load().is_too_small_for(size.keys) {
                self.recency.rcu(|old| old.grown_for(size.keys));
            }
            if size.bytes <= self.limit() {
                break;
            }
            sweep.evict(self, size).await?;
        }
        Some(())
    }

    /// Returns the parts of ranges that hold the tenant's keys.
    fn ranges(&self) -> Vec<RangeRoute> {
        pieces_within(&self.service.ranges(), &self.tenant.spans())
    }

    async fn measure(&self) -> Option<Size> {
        let mut size = Size::default();
        for mut range in self.ranges() {
            // A range answers from its counters at once, unless it is being recounted or has keys of other tenants.
            loop {
                let Answer::Values(weight) = self.send(weigh_part(&range, u32::MAX)).await? else {
                    return None;
                };
                size.keys += number_at(&weight, 0);
                size.bytes += number_at(&weight, 1);
                match continuation(&weight).filter(|next| is_within(&range, next)) {
                    Some(next) => range.start = next,
                    None => break,
                }
            }
        }
        Some(size)
    }

    /// Returns the answer to `request`, or `None` if it was refused or its outcome is unknown.
    async fn send(&self, request: Request) -> Option<Answer> {
        match ask(&self.service, request).await {
            Outcome::Answered(answer) => Answer::decode(answer),
            Outcome::Refused(_) | Outcome::Unknown => None,
        }
    }
}

/// Returns `true` if `key`, which does not precede `range`, lies within it.
fn is_within(range: &RangeRoute, key: &Bytes) -> bool {
    crate::fanout::part::is_before(key, range.end.as_ref())
}
