//! Metrics by tenant, with a bound on the number of their series.
//!
//! The oldest [`NAMED_TENANTS_MAX`] tenants have labels of their own, and the others share one. All nodes thus choose the same
//! tenants, so a sum over the nodes is complete. A node reports only the size of the ranges that it leads, so that sum counts
//! each key once.

use super::Maker;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, IntGaugeVec};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of tenants that have a label of their own.
pub const NAMED_TENANTS_MAX: usize = 1000;
/// The label of all further tenants, which no tenant can have as its name.
const OTHERS: &str = "(other)";

/// The name and the help text of each gauge, in the order of [`TenantSample::gauges`].
const GAUGES: [(&str, &str); 3] = [
    (
        "flotilla_tenant_bytes",
        "Uncompressed size of a tenant's keys and values in the ranges that this node leads. The sum over all nodes is the \
         tenant's size.",
    ),
    (
        "flotilla_tenant_keys",
        "Number of a tenant's keys in the ranges that this node leads.",
    ),
    (
        "flotilla_tenant_connections",
        "Number of a tenant's open Redis connections to this node.",
    ),
];

/// The name and the help text of each counter, in the order of [`TenantSample::counters`].
const COUNTERS: [(&str, &str); 5] = [
    (
        "flotilla_tenant_requests_total",
        "Number of commands that a tenant's clients have sent to this node.",
    ),
    (
        "flotilla_tenant_errors_total",
        "Number of errors that this node has sent to a tenant's clients.",
    ),
    (
        "flotilla_tenant_hits_total",
        "Number of keys that a tenant's `GET` and `MGET` have found.",
    ),
    (
        "flotilla_tenant_misses_total",
        "Number of keys that a tenant's `GET` and `MGET` have not found.",
    ),
    (
        "flotilla_tenant_evictions_total",
        "Number of keys that this node has evicted from a cache.",
    ),
];

/// The figures of one tenant on this node.
#[derive(Clone, Debug, Default)]
pub struct TenantSample {
    pub id: u32,
    pub name: String,
    /// The limit in bytes, and the tenant's kind, which is `store` or `cache`.
    pub limit: Option<(u64, &'static str)>,
    /// The bytes, the keys and the connections.
    pub gauges: [u64; GAUGES.len()],
    /// The totals of requests, errors, hits, misses and evictions.
    pub counters: [u64; COUNTERS.len()],
}

/// The metrics by tenant. A cluster without tenants has no series of them.
#[derive(Debug)]
pub struct Tenants {
    gauges: [IntGaugeVec; GAUGES.len()],
    counters: [IntCounterVec; COUNTERS.len()],
    limits: IntGaugeVec,
    last: Mutex<LastExport>,
}

#[derive(Debug, Default)]
struct LastExport {
    labels: BTreeSet<String>,
    /// The labels of the limits.
    limits: BTreeSet<(String, &'static str)>,
    /// The totals of each tenant, by ID.
    totals: BTreeMap<u32, [u64; COUNTERS.len()]>,
}

impl Tenants {
    /// Exports the result of `sample`, and removes the series of all other tenants. Concurrent scrapes call their `sample` in
    /// turn, so that no total is followed by an older one.
    pub fn export(&self, sample: impl FnOnce() -> Vec<TenantSample>) {
        let mut last = self.last.lock();
        let mut samples = sample();
        samples.sort_by_key(|sample| sample.id);
        let mut next = LastExport::default();
        let mut sums = BTreeMap::<&str, [u64; GAUGES.len()]>::new();
        for (rank, sample) in samples.iter().enumerate() {
            let is_named = rank < NAMED_TENANTS_MAX;
            let label = if is_named { &sample.name } else { OTHERS };
            for (sum, value) in sums.entry(label).or_default().iter_mut().zip(sample.gauges) {
                *sum += value;
            }
            // Only the increase is added, so that a shared counter does not fall when one of its tenants is removed.
            let before = last.totals.get(&sample.id).copied().unwrap_or_default();
            for ((family, total), before) in self.counters.iter().zip(sample.counters).zip(before) {
                family
                    .with_label_values(&[label])
                    .inc_by(total.saturating_sub(before));
            }
            next.totals.insert(sample.id, sample.counters);
            if let Some((bytes, kind)) = sample.limit.filter(|_| is_named) {
                self.limits.with_label_values(&[label, kind]).set(signed(bytes));
                next.limits.insert((label.to_owned(), kind));
            }
        }
        for (label, sums) in sums {
            for (family, sum) in self.gauges.iter().zip(sums) {
                family.with_label_values(&[label]).set(signed(sum));
            }
            next.labels.insert(label.to_owned());
        }
        self.remove_series(&last, &next);
        *last = next;
    }

    /// Removes the series that `last` has and `next` lacks. An error would only mean that a series does not exist.
    fn remove_series(&self, last: &LastExport, next: &LastExport) {
        for label in last.labels.difference(&next.labels) {
            for family in &self.gauges {
                let _ = family.remove_label_values(&[label]);
            }
            for family in &self.counters {
                let _ = family.remove_label_values(&[label]);
            }
        }
        for (label, kind) in last.limits.difference(&next.limits) {
            let _ = self.limits.remove_label_values(&[label.as_str(), kind]);
        }
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl Maker<'_> {
    pub(super) fn tenants(&self) -> Tenants {
        Tenants {
            gauges: GAUGES.map(|(name, text)| self.gauges(name, text, &["tenant"])),
            counters: COUNTERS.map(|(name, text)| self.counters(name, text, &["tenant"])),
            limits: self.gauges(
                "flotilla_tenant_limit_bytes",
                "The limit on the size of a tenant, whose kind is `store` or `cache`. All nodes report the same value. \
                 Absent if the tenant has no limit.",
                &["tenant", "kind"],
            ),
            last: Mutex::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Identity, Metrics};
    use super::*;

    #[test]
    fn further_tenants_share_a_label_whose_counters_never_fall() {
        let cluster = String::new();
        let metrics = Metrics::new(&Identity { cluster, node: 1 });
        let series = |ids: std::ops::Range<u32>, requests| {
            let sample = |id| TenantSample {
                id,
                name: format!("t{id}"),
                limit: Some((50, "store")),
                gauges: [7, 1, 0],
                counters: [requests, 0, 0, 0, 0],
            };
            metrics.tenants.export(|| ids.rev().map(sample).collect());
            let text = String::from_utf8(metrics.render()).unwrap();
            let lines = text
                .lines()
                .filter_map(|line| line.strip_prefix("flotilla_tenant_"));
            lines.map(str::to_owned).collect::<BTreeSet<_>>()
        };
        let first = series(0..1003, 10);
        assert_eq!(first.len(), 9 * NAMED_TENANTS_MAX + 8);
        assert!(first.contains(r#"bytes{tenant="(other)"} 21"#));
        assert!(first.contains(r#"requests_total{tenant="(other)"} 30"#));
        assert!(first.contains(r#"limit_bytes{kind="store",tenant="t999"} 50"#));

        let second = series(1..1003, 11);
        assert!(second.contains(r#"requests_total{tenant="(other)"} 32"#));
        assert!(second.contains(r#"bytes{tenant="t1000"} 7"#));
        assert!(!second.iter().any(|line| line.contains(r#""t0""#)));
        assert_eq!(series(0..0, 0), BTreeSet::new());
    }
}
