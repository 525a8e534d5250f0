//! What workers count, kept after each turn by the thread that took it, until a scrape asks for the sums.

use super::{Raft, raise};
use crate::view::View;
use multiraft::host::Observer;
use multiraft::{Counters, Refusals, Turn};
use prometheus::Histogram;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Hears of every turn. Who leads what goes to the view.
pub(crate) struct Turns {
    view: View,
    totals: Vec<Totals>,
    seconds: Histogram,
}

/// One worker's counters, as far as metrics want them.
#[derive(Default)]
struct Totals {
    elected: AtomicU64,
    resting: AtomicU64,
    proposed: AtomicU64,
    refusals: Mutex<Refusals>,
    snapshots_wanted: AtomicU64,
    snapshots_sent: AtomicU64,
    snapshots_failed: AtomicU64,
    snapshots_installed: AtomicU64,
    lapses: AtomicU64,
}

impl Turns {
    pub(crate) fn new(workers: usize, raft: &Raft, view: &View) -> Turns {
        Turns {
            view: view.clone(),
            totals: (0..workers).map(|_| Totals::default()).collect(),
            seconds: raft.turn_duration.clone(),
        }
    }

    /// Writes the sums to the metrics.
    pub(crate) fn export(&self, raft: &Raft) {
        let sum = |of: fn(&Totals) -> &AtomicU64| {
            let each = self
                .totals
                .iter()
                .map(|totals| of(totals).load(Ordering::Relaxed));
            each.sum()
        };
        raft.groups_resting.set(sum(|totals| &totals.resting) as i64);
        raise(&raft.elections_won, sum(|totals| &totals.elected));
        raise(&raft.proposals, sum(|totals| &totals.proposed));
        raise(&raft.snapshots_wanted, sum(|totals| &totals.snapshots_wanted));
        raise(&raft.snapshots_sent, sum(|totals| &totals.snapshots_sent));
        raise(&raft.snapshots_failed, sum(|totals| &totals.snapshots_failed));
        raise(&raft.lapses, sum(|totals| &totals.lapses));
        raise(
            &raft.snapshots_installed,
            sum(|totals| &totals.snapshots_installed),
        );
    }

    /// Proposals and appends that were refused because the log or the memtables were full.
    pub(crate) fn refused_as_full(&self) -> u64 {
        let of_one = |totals: &Totals| {
            let refusals = *totals.refusals.lock().unwrap_or_else(PoisonError::into_inner);
            refusals.log + refusals.memory + refusals.appends_full
        };
        self.totals.iter().map(of_one).sum()
    }

    /// What was refused for want of room, by all workers, in the order of the metrics' labels.
    pub(crate) fn refusals(&self) -> [u64; 8] {
        let mut sums = [0; 8];
        for totals in &self.totals {
            let refusals = *totals.refusals.lock().unwrap_or_else(PoisonError::into_inner);
            let each = [
                refusals.waiting,
                refusals.log,
                refusals.memory,
                refusals.space,
                refusals.too_large,
                refusals.appends_full,
                refusals.appends_space,
                refusals.appends_too_large,
            ];
            sums.iter_mut().zip(each).for_each(|(sum, count)| *sum += count);
        }
        sums
    }
}

impl Observer for Turns {
    fn on_turn(&self, worker: usize, turn: &Turn, counters: &Counters) {
        self.seconds.observe(turn.took.as_secs_f64());
        let totals = &self.totals[worker];
        for (total, count) in [
            (&totals.elected, counters.elected),
            (&totals.resting, counters.resting),
            (&totals.proposed, counters.proposed),
            (&totals.snapshots_wanted, counters.snapshots_wanted),
            (&totals.snapshots_sent, counters.snapshots_sent),
            (&totals.snapshots_failed, counters.snapshots_failed),
            (&totals.snapshots_installed, counters.snapshots_installed),
            (&totals.lapses, counters.lapses),
        ] {
            total.store(count, Ordering::Relaxed);
        }
        *totals.refusals.lock().unwrap_or_else(PoisonError::into_inner) = counters.refusals;
        warn(turn);
        self.view.note_leaders(turn);
    }
}

fn warn(turn: &Turn) {
    for (group, peer, why) in &turn.snapshots_failed {
        if why.starts_with("not sent") {
            tracing::debug!(%group, %peer, why, "a snapshot is sent later");
            continue;
        }
        tracing::warn!(%group, %peer, why, "a snapshot did not get to its replica; another one will be sent");
    }
    for (group, node, lapse) in &turn.lapses {
        let node = node.map_or(0, |node| node.0);
        tracing::error!(%group, node, "{lapse}: some disk of this range's nodes went back to an older state");
    }
}
