//! Spaces out full backups that fail, or whose chains end soon, so that they do not fill the repository.

use std::time::Duration;
use tokio::time::Instant;

/// The number of incremental backups from which a chain has lasted.
pub(super) const LASTING_CHAIN: u64 = 10;
/// The longest pause, in intervals and as a time. No backup is written during a pause, so it must stay short.
const PAUSE_INTERVALS_MAX: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The full backups since a chain has last lasted.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    attempts: u32,
    /// The earliest time for the next full backup.
    due: Option<Instant>,
}

impl Backoff {
    /// Counts a full backup that has succeeded or failed at `now`. The first one may be repeated at once. After each
    /// further one, the pause doubles, beginning with twice the interval `every`.
    pub(super) fn count(&mut self, every: Duration, now: Instant) {
        let intervals = 2u32.saturating_pow(self.attempts).min(PAUSE_INTERVALS_MAX);
        self.due = (self.attempts > 0).then(|| now + every.saturating_mul(intervals).min(PAUSE_MAX));
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Returns the time that the next full backup must still wait, or `None` if it may start.
    pub(super) fn remaining(&self, now: Instant) -> Option<Duration> {
        self.due.filter(|due| *due > now).map(|due| due - now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let mut backoff = Backoff::default();
        let now = Instant::now();
        let mut pause = |every| {
            backoff.count(Duration::from_secs(every), now);
            backoff.remaining(now).map_or(0, |pause| pause.as_secs())
        };
        assert_eq!(
            [60, 60, 60, 60, 60, 3000].map(&mut pause),
            [0, 120, 240, 480, 480, 3600]
        );
        assert_eq!(backoff.remaining(now + PAUSE_MAX), None);
    }
}
