//! The configuration of a replica, and the validation of its values.

use std::time::Duration;

/// The configuration of a replica. All replicas of a group should use the same timeouts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The shortest time without a message from the leader after which a follower campaigns. A follower also
    /// ignores other candidates for this long after each message from its leader.
    pub election_timeout_min: Duration,
    /// The upper bound of the election timeout. Each timeout is drawn at random from `min..max` (Raft §5.2).
    pub election_timeout_max: Duration,
    /// The longest interval between a leader's heartbeats to each peer.
    pub heartbeat_interval: Duration,
    /// The time from the commit of a leader's last entry until it sends the commit index, unless an append
    /// has carried it. This costs a round of heartbeats after each burst of writes, and a quiescent group
    /// wakes up for each write. With `None`, followers wait for one or two heartbeat intervals.
    pub commit_delay: Option<Duration>,
    /// Enables leader leases. With each heartbeat response, a follower promises to support no other candidate
    /// for `election_timeout_min`. The leader serves lease reads while it holds such promises from a quorum.
    /// The host's clock must keep counting while the machine is suspended.
    pub leases: bool,
    /// The longest lease grant that a replica may have made, which is the largest `election_timeout_min`
    /// that the group has ever used with leases on. A restarted voter neither votes nor campaigns for this
    /// long. Use `None` if neither `leases` nor `election_timeout_min` ever changes.
    pub pledge_max: Option<Duration>,
    /// The maximum rate, in percent, by which any clock in the group may run faster or slower than real time.
    /// Leases are shortened accordingly.
    pub clock_drift_percent: u32,
    /// Enables quiescence, in which idle groups stop sending heartbeats. The host must then call
    /// [`Replica::on_support`](crate::Replica::on_support). If members disagree on this option, the only
    /// effect is that the group stays active.
    pub rests: bool,
    /// An extra delay before this replica campaigns, so that other replicas are more likely to lead. This is
    /// only a hint, and correctness does not depend on it.
    pub campaign_delay: Duration,
    /// The maximum size of the entries in one append, in bytes. A single entry may exceed it.
    pub append_bytes_max: usize,
    /// The maximum size of the entries in flight to one peer, in bytes.
    pub inflight_bytes_max: usize,
    /// The maximum number of appends in flight to one peer.
    pub inflight_messages_max: usize,
    /// The size of uncommitted entries, in bytes, at which a leader starts to reject proposals. A single
    /// entry may exceed it.
    pub uncommitted_bytes_max: usize,
    /// The maximum size, in bytes, of applied and durable entries that stay in memory because a member lacks
    /// them. Older entries are fetched from the host when needed.
    pub tail_bytes_max: usize,
    /// The maximum size, in bytes, of checkpointed entries that the log keeps for lagging members. Beyond it,
    /// the oldest entries are truncated, and those members need a snapshot. The entries that follow a
    /// snapshot can be exempted with [`Replica::keep_log_after`](crate::Replica::keep_log_after).
    pub kept_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            election_timeout_min: Duration::from_millis(300),
            election_timeout_max: Duration::from_millis(600),
            heartbeat_interval: Duration::from_millis(100),
            commit_delay: None,
            leases: false,
            pledge_max: None,
            clock_drift_percent: 10,
            rests: false,
            campaign_delay: Duration::ZERO,
            append_bytes_max: 256 << 10,
            inflight_bytes_max: 4 << 20,
            inflight_messages_max: 64,
            uncommitted_bytes_max: 16 << 20,
            tail_bytes_max: 1 << 20,
            kept_bytes_max: u64::MAX,
        }
    }
}

impl Options {
    /// Validates the options.
    ///
    /// # Errors
    ///
    /// Returns a message that describes the first violated constraint.
    pub fn check(&self) -> Result<(), String> {
        self.faults().next().map_or(Ok(()), |text| Err(text.to_owned()))
    }

    /// Returns a message for each constraint that the options violate.
    pub fn faults(&self) -> impl Iterator<Item = &'static str> + use<> {
        let rules = [
            (
                self.election_timeout_min < self.election_timeout_max,
                "election_timeout_min must be below election_timeout_max",
            ),
            (
                self.heartbeat_interval.saturating_mul(2) <= self.election_timeout_min,
                "heartbeat_interval must be at most half of election_timeout_min",
            ),
            (
                self.append_bytes_max <= self.inflight_bytes_max,
                "append_bytes_max must not exceed inflight_bytes_max",
            ),
            (
                self.inflight_messages_max >= 1,
                "inflight_messages_max must be at least 1",
            ),
            (
                self.clock_drift_percent < 100,
                "clock_drift_percent must be below 100",
            ),
            (
                !self.heartbeat_interval.is_zero(),
                "heartbeat_interval must not be zero",
            ),
        ];
        rules
            .into_iter()
            .filter(|(holds, _)| !holds)
            .map(|(_, text)| text)
    }

    /// Returns how long a restarted voter may still be bound by a lease promise that it made before the
    /// restart.
    pub(crate) fn silence(&self) -> Duration {
        let usual = if self.leases {
            self.election_timeout_min
        } else {
            Duration::ZERO
        };
        self.pledge_max.unwrap_or_default().max(usual)
    }

    /// Returns how long a leader may rely on a promise of length `granted`, counted from when it sent the
    /// heartbeat. This is the shortest time on the leader's clock in which the promise can expire on a
    /// follower's clock.
    pub(crate) fn lease_of(&self, granted: Duration) -> Duration {
        let drift = self.clock_drift_percent;
        granted.min(self.election_timeout_min) * (100 - drift) / (100 + drift)
    }
}
