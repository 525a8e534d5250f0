//! Transfers the leadership of a group whose machine is slow on this node, or whose snapshot this node cannot
//! read, to a voter that is doing better.
//!
//! The leader samples the other voters first, because a transfer that fails still blocks writes, and ends
//! lease reads for the term. It is not enough that a voter is ahead: admission feeds all replicas at the
//! leader's speed, so a voter that is only slightly faster has no backlog either. Only a much faster voter is
//! *idle* in most samples.
//!
//! Only the leader runs queries, so they make even an equally slow voter idle. If they may be the cause, the
//! voter must therefore also apply a command in half of the leader's time.
//!
//! Some causes still follow the leadership, such as a query that hangs. A node therefore pauses after it has
//! handed a group over, and each further pause is four times as long.

use super::calls::Request;
use super::codec::decode;
use super::deadlines::now;
use super::shared::Shared;
use crate::limits::ANY_AGE;
use crate::types::{GroupId, Index, Instant, NodeId, ReplicaId};
use crate::worker::{Clock, HandoverReason};
use bytes::Bytes;
use raft_core::{ReadPolicy, RoleKind, Sending, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The number of samples in which a voter must be doing better.
const BETTER_SAMPLES_MIN: u32 = 4;
/// The number of other samples that are tolerated before that.
const OTHER_SAMPLES_MAX: u32 = 2;
/// The time between two samples of one voter.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The time for which a voter's worker may always be busy with other groups.
const VOTER_WAIT_MIN: Duration = Duration::from_millis(100);
/// The difference between the times of two commands that may be noise.
const COMMAND_TIME_NOISE: Duration = Duration::from_millis(1);
/// The pause after a node's first handover of a group.
const PAUSE_MIN: Duration = Duration::from_secs(15);
/// The factor by which each further pause grows.
const PAUSE_GROWTH: u32 = 4;

/// The recent handovers of one group by this node.
#[derive(Clone, Copy, Debug, Default)]
struct HandoverHistory {
    count: u32,
    last_at: Instant,
}

impl HandoverHistory {
    fn pause(self) -> Duration {
        self.count.checked_sub(1).map_or(Duration::ZERO, |earlier| {
            PAUSE_MIN.saturating_mul(PAUSE_GROWTH.saturating_pow(earlier))
        })
    }

    fn is_paused(self, now: Instant) -> bool {
        now - self.last_at < self.pause()
    }

    /// Counts a handover. The earlier ones no longer count if the group has needed none for a long time.
    fn record(&mut self, now: Instant) {
        if now - self.last_at > self.pause().saturating_mul(PAUSE_GROWTH) {
            self.count = 0;
        }
        self.count += 1;
        self.last_at = now;
    }
}

/// A leader's search for a successor.
#[derive(Clone, Copy)]
struct SuccessorSearch {
    group: GroupId,
    reason: HandoverReason,
    /// The leader's applied index at the start of the search.
    applied: Index,
}

/// Returns `true` if the `voter`'s time for one command is clearly shorter than the `leader`'s.
fn is_much_faster(voter: Duration, leader: Duration) -> bool {
    voter < leader.saturating_sub(COMMAND_TIME_NOISE) / 2
}

impl Shared {
    /// Serves the workers' requests for handovers. Runs until the future is dropped.
    pub(super) async fn hand_over_groups(self: &Arc<Self>) {
        let clock = self.intake.clock();
        let mut histories = BTreeMap::<GroupId, HandoverHistory>::new();
        let mut running = BTreeSet::<GroupId>::new();
        let mut attempts = JoinSet::<(GroupId, bool)>::new();
        loop {
            tokio::select! {
                biased;
                Some(Ok((group, has_moved))) = attempts.join_next() => {
                    running.remove(&group);
                    if has_moved {
                        histories.entry(group).or_default().record(clock.now());
                    }
                }
                requests = self.handovers.take() => {
                    for (group, reason) in requests {
                        let history = histories.get(&group).copied().unwrap_or_default();
                        if !history.is_paused(clock.now()) && running.insert(group) {
                            let attempt = Arc::clone(self).hand_over(group, reason, history.count);
                            attempts.spawn(async move { (group, attempt.await) });
                        }
                    }
                }
            }
        }
    }

    /// Transfers `group` to a voter that is doing better. Returns `true` if this node no longer leads then.
    /// Successive values of `choice` select other voters.
    async fn hand_over(self: Arc<Self>, group: GroupId, reason: HandoverReason, choice: u32) -> bool {
        let Some(status) = self.status(group).await else {
            return false;
        };
        let voters = self.better_voters(group, reason, &status).await;
        let Some(at) = (choice as usize).checked_rem(voters.len()) else {
            return false;
        };
        let (voter, node) = voters[at];
        self.fitness.lock().handed_over_at = Some(now());
        if self.rafts.of(group).transfer_leadership(voter).await.is_err() {
            return false;
        }
        tracing::warn!(
            group = group.0,
            to = node.0,
            ?reason,
            "transferring the leadership to a better voter"
        );
        self.background
            .after(self.options.raft.election_timeout_max)
            .await;
        self.status(group)
            .await
            .is_some_and(|status| status.role != RoleKind::Leader)
    }

    /// Returns the voters that are doing better than the leader with this `status`, ordered by their IDs.
    async fn better_voters(
        self: &Arc<Self>,
        group: GroupId,
        reason: HandoverReason,
        status: &Status,
    ) -> Vec<(ReplicaId, NodeId)> {
        let search = SuccessorSearch {
            group,
            reason,
            applied: status.applied,
        };
        let mut checks = JoinSet::new();
        for peer in &status.peers {
            if peer.sending != Sending::Snapshot
                && status.membership.voters.contains(&peer.id)
                && let Some(&node) = status.membership.nodes.get(&peer.id)
            {
                let voter = (peer.id, node);
                let shared = Arc::clone(self);
                checks.spawn(async move { shared.is_better(search, node).await.then_some(voter) });
            }
        }
        let mut voters = Vec::new();
        while let Some(checked) = checks.join_next().await {
            voters.extend(checked.ok().flatten());
        }
        voters.sort_unstable();
        voters
    }

    /// Returns `true` if the voter on `node` is doing better than this leader in most samples.
    async fn is_better(&self, search: SuccessorSearch, node: NodeId) -> bool {
        let mut better = 0;
        let mut others = 0;
        while better < BETTER_SAMPLES_MIN && others <= OTHER_SAMPLES_MAX {
            match self.sample(search, node).await {
                Some(true) => better += 1,
                Some(false) => others += 1,
                None => return false,
            }
        }
        better == BETTER_SAMPLES_MIN && self.has_faster_machine(search, node).await
    }

    /// Returns `true` if the voter on `node` beats the leader's time for one command, or need not beat it.
    async fn has_faster_machine(&self, search: SuccessorSearch, node: NodeId) -> bool {
        let (HandoverReason::Backlog(_, Some(own)) | HandoverReason::BlockedReads(_, Some(own))) =
            search.reason
        else {
            return true;
        };
        let request = Request::CommandTime(search.group);
        let nothing = Bytes::new();
        let timeout = self.options.raft.election_timeout_max;
        match self.within(timeout, self.ask(node, &request, &nothing)).await {
            Some(Ok(time)) => decode::<Duration>(&time).is_ok_and(|time| is_much_faster(time, own)),
            _ => false,
        }
    }

    /// Returns whether the voter on `node` is doing better at this moment, or `None` if it does not respond.
    async fn sample(&self, search: SuccessorSearch, node: NodeId) -> Option<bool> {
        let group = search.group;
        let clock = self.intake.clock();
        let began = clock.now();
        let timeout = self.options.raft.election_timeout_max;
        let voter = self.within(timeout, self.status_on(node, group)).await??;
        let round_trip = clock.now() - began;
        // The leader's status is read after this pause, so that a voter of the same speed is not ahead of it.
        self.background.after(SAMPLE_INTERVAL).await;
        let (age, lead_min) = match search.reason {
            HandoverReason::Backlog(age, _) => (age, 1),
            // A group that only serves reads has the same applied index on all replicas.
            HandoverReason::BlockedReads(age, _) => (age, 0),
            HandoverReason::UnreadableSnapshot => return Some(voter.applied >= search.applied),
        };
        let is_idle = voter.applied >= voter.commit.min(voter.durable);
        if !is_idle || voter.applied.0 < self.status(group).await?.applied.0 + lead_min {
            return Some(false);
        }
        // Another group may occupy the voter's worker as it does the leader's. An empty read waits for that.
        let read = Request::Read(group, ReadPolicy::Within(ANY_AGE));
        let nothing = Bytes::new();
        let wait_max = round_trip + VOTER_WAIT_MIN.max(age / 4);
        let response = self.within(wait_max, self.ask(node, &read, &nothing)).await;
        Some(matches!(response, Some(Ok(_))))
    }

    /// Returns the status of the replica of `group` on `node`.
    pub(super) async fn status_on(&self, node: NodeId, group: GroupId) -> Option<Status> {
        let response = self
            .ask(node, &Request::Status(group), &Bytes::new())
            .await
            .ok()?;
        decode::<Option<Status>>(&response).ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clearly_shorter_command_time_is_much_faster() {
        let micros = Duration::from_micros;
        let times = [
            (300_000, 300_000),
            (200_000, 300_000),
            (5, 50),
            (0, 0),
            (2000, 180_000),
        ];
        let verdicts = times.map(|(voter, leader)| is_much_faster(micros(voter), micros(leader)));
        assert_eq!(verdicts, [false, false, false, false, true]);
    }

    #[test]
    fn the_pauses_between_handovers_grow_until_the_group_has_needed_none_for_long() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let mut history = HandoverHistory::default();
        let mut handovers = Vec::new();
        for second in 0..1000 {
            if !history.is_paused(at(second)) {
                history.record(at(second));
                handovers.push(second);
            }
        }
        assert_eq!(handovers, [0, 15, 75, 315]);
        history.record(at(10_000));
        assert_eq!(history.pause(), PAUSE_MIN);
    }
}
