//! The size and the load of ranges as their leaders report them, and the moving average that placement uses.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// So many measurements make the average, if there is one a second: a new load counts half after a minute.
const MEASUREMENTS: u32 = 90;

/// An average that was not kept up for so long says nothing of the present.
const OLD: Duration = Duration::from_secs(30);

/// What a node tells.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The ranges that it leads.
    pub led: Vec<Used>,
    /// How many replicas it has.
    pub replicas: u64,
    /// Ranges whose replica there is barred.
    pub barred: Vec<u64>,
    /// How often it moved ranges to balance within the last hour, whenever it led the meta group.
    pub moves: BTreeMap<u64, u32>,
}

/// A range as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Used {
    pub range: u64,
    /// Of its keys and values; 0 while they are being counted.
    pub bytes: u64,
    /// Per second.
    pub requests: u64,
    /// Nodes whose replicas do not vote.
    pub learners: Vec<u64>,
}

/// A range as it was told over the last minutes. Requests jump, and to move ranges for a moment's load would help nobody.
#[derive(Debug, Default)]
pub struct AverageUsage {
    /// What was told last, but for requests, which are the average.
    pub(crate) used: Used,
    requests: f64,
    measurements: u32,
    told: Option<Instant>,
}

impl AverageUsage {
    /// It is used like this now. The first measurements all count alike.
    pub(crate) fn follow(&mut self, used: Used, now: Instant) {
        if self.told.replace(now).is_some_and(|told| now - told > OLD) {
            self.measurements = 0;
        }
        self.measurements = MEASUREMENTS.min(self.measurements + 1);
        self.requests += (used.requests as f64 - self.requests) / f64::from(self.measurements);
        let requests = self.requests.round() as u64;
        self.used = Used { requests, ..used };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_jumps_are_smoothed_too_and_what_is_old_does_not_count() {
        let (mut usual, start) = (AverageUsage::default(), Instant::now());
        let mut follow = |second, requests| {
            let used = Used {
                requests,
                ..Used::default()
            };
            usual.follow(used, start + Duration::from_secs(second));
            usual.used.requests
        };
        assert_eq!([follow(0, 80), follow(1, 0)], [80, 40]);
        assert_eq!((2..900).map(|second| follow(second, 10)).last(), Some(10));
        assert_eq!(follow(900, 70), 11);
        assert_eq!(follow(2000, 5000), 5000);
    }
}
