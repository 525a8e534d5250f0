//! Metrics of transactions across ranges, and of the requests that wait for their locks.

use super::{Counter, FloatGauge, Gauge, Maker, seconds_buckets};
use prometheus::Histogram;

/// The metrics of transactions across ranges.
#[derive(Debug)]
pub struct Transactions {
    pub committed: Counter,
    pub rejected: Counter,
    pub unknown: Counter,
    pub retries: Counter,
    pub seconds: Histogram,
    pub lock_waits: Counter,
    pub lock_wait_seconds: Histogram,
    pub recovered_commits: Counter,
    pub recovered_aborts: Counter,
    pub intents: Gauge,
    pub oldest_intent_seconds: FloatGauge,
}

impl Maker<'_> {
    pub(super) fn transactions(&self) -> Transactions {
        let total = self.counters(
            "flotilla_transactions_total",
            "Number of transactions across ranges that this node coordinated, by outcome. One whose condition or watch failed counts as committed.",
            &["outcome"],
        );
        let recovered = self.counters(
            "flotilla_transactions_recovered_total",
            "Number of transactions that this node finished for a failed coordinator, by outcome. Each counts once for each range that recovered it.",
            &["outcome"],
        );
        Transactions {
            committed: total.with_label_values(&["committed"]),
            rejected: total.with_label_values(&["rejected"]),
            unknown: total.with_label_values(&["unknown"]),
            retries: self.counter(
                "flotilla_transaction_retries_total",
                "Number of times that a transaction released its locks and started again, because a range changed or did not respond.",
            ),
            seconds: self.histogram(
                "flotilla_transaction_seconds",
                "Time from the arrival of a transaction across ranges until its answer.",
                seconds_buckets(),
            ),
            lock_waits: self.counter(
                "flotilla_lock_waits_total",
                "Number of times that a request waited for a lock in a range that this node leads.",
            ),
            lock_wait_seconds: self.histogram(
                "flotilla_lock_wait_seconds",
                "Time that a request spent in the queue for a lock. A longer wait counts once for each 0.2 seconds.",
                seconds_buckets(),
            ),
            recovered_commits: recovered.with_label_values(&["committed"]),
            recovered_aborts: recovered.with_label_values(&["aborted"]),
            intents: self.gauge(
                "flotilla_intents",
                "Number of unfinished transactions in the ranges that this node leads. Each counts once for each range with its intent or commit record.",
            ),
            oldest_intent_seconds: self.made(FloatGauge::new(
                "flotilla_intent_oldest_seconds",
                "Age of the oldest intent or commit record in the ranges that this node leads, or 0 if there is none.",
            )),
        }
    }
}
