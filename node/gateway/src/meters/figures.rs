//! The figures of the meters that nodes exchange for the status page.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The number of latency buckets for each doubling, which makes a percentile exact to a tenth. The first bucket begins
/// at a microsecond.
pub(super) const BUCKETS_PER_DOUBLING: u8 = 4;

/// The calls of one command or one user, as counts or as rates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallFigures {
    /// The calls, including those that failed.
    pub calls: f64,
    /// The calls whose reply was an error.
    pub errors: f64,
    /// The calls in each latency bucket that has any. Nodes exchange these, so the buckets must not change.
    pub(super) latencies: BTreeMap<u8, f64>,
}

impl CallFigures {
    fn add(&mut self, other: &CallFigures, factor: f64) {
        self.calls += other.calls * factor;
        self.errors += other.errors * factor;
        for (bucket, count) in &other.latencies {
            *self.latencies.entry(*bucket).or_default() += count * factor;
        }
    }

    /// Returns the latency in seconds that this `share` of the calls does not exceed, or `None` if no call was timed.
    pub fn percentile(&self, share: f64) -> Option<f64> {
        let wanted = share * self.latencies.values().sum::<f64>();
        let mut passed = 0.0;
        let (bucket, _) = self.latencies.iter().find(|(_, count)| {
            passed += **count;
            passed >= wanted
        })?;
        Some(((f64::from(*bucket) + 0.5) / f64::from(BUCKETS_PER_DOUBLING)).exp2() / 1e6)
    }
}

/// The figures of all commands and users that had calls. It is sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandFigures {
    /// The figures by the name of the command.
    pub commands: BTreeMap<String, CallFigures>,
    /// The figures by the name of the user, which is empty before a login.
    pub users: BTreeMap<String, CallFigures>,
}

impl CommandFigures {
    /// Adds the figures of `other`, each multiplied by `factor`.
    pub fn add(&mut self, other: &CommandFigures, factor: f64) {
        for (sums, more) in [
            (&mut self.commands, &other.commands),
            (&mut self.users, &other.users),
        ] {
            for (name, figures) in more {
                sums.entry(name.clone()).or_default().add(figures, factor);
            }
        }
    }
}
