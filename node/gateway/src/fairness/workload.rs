//! Sums up the work that the connections of a tenant have in flight, and notices when tenants compete for the node.
//! `connection/window.rs` defines the weight of that work, and limits it.
//!
//! That limit keeps queues short, but a tenant with deep pipelines would still keep every core and the disk busy, and each
//! step of another tenant's request would wait for them. A tenant that keeps reaching its limits therefore starts
//! commands only in the first part of a short *cycle*. All such tenants share the cycle, so the node is idle in the rest.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The length of the periods in which active tenants are counted, in milliseconds.
const PERIOD_MILLIS: u128 = 500;
/// The number of times that a tenant must have been held back in one period to count as saturating the node. A single
/// burst of commands stays below it.
const SATURATION_DELAYS_MIN: u64 = 100;
/// The length of a cycle, and of the part in which a saturating tenant starts commands, in microseconds.
const CYCLE_MICROS: u64 = 24_000;
const OPEN_MICROS: u64 = 11_000;

/// The record of whether several tenants use the node at the same time.
pub(crate) struct Contention {
    started: Instant,
    /// The latest period in which some tenant was active, and the latest one in which a second was too.
    last_active: AtomicU64,
    last_contended: AtomicU64,
}

impl Default for Contention {
    fn default() -> Contention {
        Contention {
            started: Instant::now(),
            last_active: AtomicU64::new(0),
            last_contended: AtomicU64::new(0),
        }
    }
}

/// The work in flight on all connections of one tenant.
#[derive(Default)]
pub(crate) struct Workload {
    weight: AtomicUsize,
    /// The number of connections that have work in flight.
    connections: AtomicUsize,
    /// The latest period in which this tenant was active.
    last_active: AtomicU64,
    /// The number of times that a connection was held back in that period, and whether the previous one had many.
    delays: AtomicU64,
    is_saturating: AtomicBool,
    contention: Arc<Contention>,
}

impl Workload {
    pub(crate) fn new(contention: Arc<Contention>) -> Workload {
        Workload {
            contention,
            ..Workload::default()
        }
    }

    /// Records that a client of this tenant has sent commands about data at the time `now`.
    #[inline]
    pub(crate) fn note_active(&self, now: Instant) {
        // The periods begin at 2, so that the initial zeros are not recent.
        let period = ((now - self.contention.started).as_millis() / PERIOD_MILLIS) as u64 + 2;
        // Only a tenant's first call in a period writes, so the gateway's threads can share the cache lines.
        if self.last_active.load(Ordering::Relaxed) >= period {
            return;
        }
        let previous = self.last_active.fetch_max(period, Ordering::Relaxed);
        if previous >= period {
            return;
        }
        let was_busy = self.delays.swap(0, Ordering::Relaxed) >= SATURATION_DELAYS_MIN;
        self.is_saturating
            .store(was_busy && previous + 1 == period, Ordering::Relaxed);
        if self.contention.last_active.fetch_max(period, Ordering::Relaxed) >= period {
            self.contention
                .last_contended
                .fetch_max(period, Ordering::Relaxed);
        }
    }

    /// Records that a connection has had to wait in favour of other tenants, if there are any.
    pub(crate) fn note_delay(&self) {
        if self.is_contended() {
            self.delays.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the time until which the tenant must start no command about data, if there is one. `now` reads the clock.
    #[inline]
    pub(crate) fn paused_until(&self, now: impl FnOnce() -> Instant) -> Option<Instant> {
        if !self.is_saturating.load(Ordering::Relaxed) || !self.is_contended() {
            return None;
        }
        let now = now();
        let passed = (now - self.contention.started).as_micros() as u64 % CYCLE_MICROS;
        (passed >= OPEN_MICROS).then(|| now + Duration::from_micros(CYCLE_MICROS - passed))
    }

    /// Returns `true` if several tenants were active in the latest period or in the one before.
    #[inline]
    fn is_contended(&self) -> bool {
        let contended = self.contention.last_contended.load(Ordering::Relaxed);
        contended > 0 && contended + 1 >= self.contention.last_active.load(Ordering::Relaxed)
    }
}

/// One connection's part of the `Workload`.
pub(crate) struct WorkloadShare {
    workload: Arc<Workload>,
    weight: usize,
}

impl WorkloadShare {
    pub(crate) fn new(workload: Arc<Workload>) -> WorkloadShare {
        WorkloadShare { workload, weight: 0 }
    }

    /// Records the weight that the connection has in flight.
    pub(crate) fn set(&mut self, weight: usize) {
        let before = std::mem::replace(&mut self.weight, weight);
        // A decrease wraps around in the subtraction and again in the addition, so the totals are correct.
        let change = |total: &AtomicUsize, before: usize, now: usize| {
            if before != now {
                total.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
            }
        };
        change(&self.workload.weight, before, weight);
        change(&self.workload.connections, before.min(1), weight.min(1));
    }

    /// Returns `true` if the tenant competes with others, so that it must keep little in flight.
    pub(crate) fn is_contended(&self) -> bool {
        self.workload.is_contended()
    }

    /// See [`Workload::note_delay`].
    pub(crate) fn note_delay(&self) {
        self.workload.note_delay();
    }

    /// Returns the weight that the other connections have in flight.
    pub(crate) fn others(&self) -> usize {
        self.workload.weight.load(Ordering::Relaxed) - self.weight
    }

    /// Returns the number of connections that have work in flight.
    pub(crate) fn connections(&self) -> usize {
        self.workload.connections.load(Ordering::Relaxed)
    }
}

impl Drop for WorkloadShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[test]
fn tenants_compete_only_while_two_are_active() {
    let contention = Arc::new(Contention::default());
    let at = |millis| contention.started + Duration::from_millis(millis);
    let [heavy, light] = [(); 2].map(|()| Workload::new(contention.clone()));
    (0..1000).for_each(|millis| heavy.note_active(at(millis)));
    assert!(!heavy.is_contended());
    light.note_active(at(999));
    heavy.note_active(at(1400));
    assert!(heavy.is_contended());
    heavy.note_active(at(1500));
    assert!(!heavy.is_contended());
}

#[test]
fn only_a_tenant_that_keeps_reaching_its_limits_pauses() {
    let contention = Arc::new(Contention::default());
    let at = |millis| contention.started + Duration::from_millis(millis);
    let [heavy, light] = [(); 2].map(|()| Workload::new(contention.clone()));
    for millis in 0..=500 {
        heavy.note_active(at(millis));
        light.note_active(at(millis));
        heavy.note_delay();
        if millis % 50 == 0 {
            light.note_delay();
        }
    }
    let paused = |workload: &Workload| {
        (500..980)
            .filter(|millis| workload.paused_until(|| at(*millis)).is_some())
            .count()
    };
    assert!((150..350).contains(&paused(&heavy)) && paused(&light) == 0);
    heavy.note_active(at(1500));
    assert_eq!(paused(&heavy), 0);
}
