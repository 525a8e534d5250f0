//! Acts on the backlogs of a worker that uses jobs. It refuses proposals that would wait too long
//! (`admission.rs`), and asks the host to hand over the groups whose machine is slow on this node (`backlog.rs`).

use super::admission::{AdmissionControl, Verdict};
use super::backlog::{ApplyLag, OLD_AGE};
use super::{Job, JobMachine};
use crate::group::Group;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Instant, Ticket};
use crate::worker::Worker;
use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest time between two reviews of the backlogs.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);
/// The most time that counts between two reviews, unless the heartbeat interval is longer. A paused process
/// is therefore not mistaken for a slow machine.
const REVIEW_GAP_MAX: Duration = Duration::from_millis(250);
/// The number of longest election timeouts for which a leader's backlog is old before it seeks a successor.
const HANDOVER_TIMEOUTS: u32 = 4;
/// The lower bound for that time, which applies with short election timeouts.
const HANDOVER_TIME_MIN: Duration = Duration::from_secs(2);
/// The factor by which that time grows while a state is loaded, deleted or copied, which may take long.
const REPLACEMENT_FACTOR: u32 = 10;
/// The age of a backlog, in heartbeat intervals, from which a replica refuses the leadership.
const REFUSAL_INTERVALS: u32 = 30;

/// The reason why another voter should lead a group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HandoverReason {
    /// The leader's backlog stays old. The variant holds its current age.
    Backlog(Duration),
    /// Reads wait for a job that does not end. The variant holds the time for which it has run.
    BlockedReads(Duration),
    /// The leader has repeatedly failed to read a snapshot that a member needs.
    UnreadableSnapshot,
}

/// The backlogs of a worker's groups, and the state of their reviews.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    backlogs: BTreeMap<GroupId, ApplyLag>,
    admission: AdmissionControl,
    /// The time of the first standby turn since the worker last had its state.
    pub(super) blocked_since: Option<Instant>,
    reviewed_at: Instant,
    /// The handovers that the next review passes to the machine.
    handovers: Vec<(GroupId, HandoverReason)>,
}

impl Pacing {
    /// Records the waiting work of a group that a turn has visited.
    pub(super) fn on_visited(&mut self, id: GroupId, group: &Group, now: Instant) {
        let commit = group.replica().commit_index();
        if commit > group.applied.index {
            let backlog = self.backlogs.entry(id).or_default();
            backlog.on_commit(group.applied.index, commit, now);
            self.admission.set_entries(id, unapplied(group), now);
        } else if self.blocked_since.is_some() && group.has_reads_left() {
            self.backlogs.entry(id).or_default();
        }
    }

    /// Returns the time for which only standby turns have run.
    fn blocked_for(&self, now: Instant) -> Duration {
        self.blocked_since.map_or(Duration::ZERO, |since| now - since)
    }
}

/// Returns the number of the group's entries that compete with a new proposal for the machine.
fn unapplied(group: &Group) -> u64 {
    let replica = group.replica();
    let last = if replica.is_leader() {
        replica.last().index
    } else if group.is_catching_up() {
        return 0; // Such groups have a queue of their own.
    } else {
        replica.commit_index()
    };
    last.0.saturating_sub(group.applied.index.0)
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Decides whether the proposal of `ticket` would wait longer for the machine than its caller accepts.
    pub(in crate::worker) fn judge_wait(&mut self, id: GroupId, ticket: &Ticket) -> Verdict {
        let Some(jobs) = &mut self.jobs else {
            return Verdict::Admit;
        };
        let led = self.groups.get(&id).filter(|group| group.replica().is_leader());
        let Some((group, wait_max)) = led.zip(ticket.sink.wait_max()) else {
            return Verdict::Admit;
        };
        let ahead = unapplied(group) + group.waiters.new_proposals() as u64;
        jobs.pacing.admission.decide(id, ahead, wait_max, self.moment.now)
    }

    /// Returns `true` if the group's backlog or the running job is so old that the replica must not accept the
    /// leadership.
    pub(in crate::worker) fn refuses_leadership(&self, id: GroupId) -> bool {
        let Some(jobs) = &self.jobs else { return false };
        let now = self.moment.now;
        let age_max = self.options.replica.heartbeat_interval * REFUSAL_INTERVALS;
        let backlog = jobs.pacing.backlogs.get(&id).zip(self.groups.get(&id));
        jobs.pacing.blocked_for(now) >= age_max
            || backlog.is_some_and(|(backlog, group)| backlog.age(group.applied.index, now) >= age_max)
    }

    /// Asks the host to find another leader for the group. Does nothing unless the worker uses jobs.
    pub(in crate::worker) fn request_handover(&mut self, id: GroupId, reason: HandoverReason) {
        if let Some(jobs) = &mut self.jobs {
            jobs.pacing.handovers.push((id, reason));
        }
    }
}

#[expect(private_bounds, reason = "the methods are private too")]
impl<S: RaftStorage, N: RaftNetwork, M: JobMachine> Worker<S, N, M> {
    /// Records the cost of the entries that `job` has applied, before the groups learn of them.
    pub(super) fn record_costs(&mut self, job: &Job) {
        let Some(jobs) = self.jobs.as_mut().filter(|_| !job.writes.is_empty()) else {
            return;
        };
        let now = self.moment.now;
        let admission = &mut jobs.pacing.admission;
        let applying: Duration = job.writes.iter().map(|write| write.took).sum();
        for write in job.writes.iter().filter(|write| write.applied > 0) {
            let mut fixed = write.took.saturating_sub(write.commands.took);
            if write.applied < write.entries.len() {
                // The remaining entries need further jobs, each of which evaluates reads first.
                fixed += (now - job.began).saturating_sub(applying);
            }
            admission.record_cost(write.group, write.commands, fixed);
            let left = unapplied(&self.groups[&write.group]).saturating_sub(write.applied as u64);
            admission.set_entries(write.group, left, now);
        }
    }

    /// Checks the age of each backlog and the progress of the machine, if that is due.
    pub(super) fn review_backlogs(&mut self) {
        let Some(jobs) = &mut self.jobs else { return };
        let pacing = &mut jobs.pacing;
        let now = self.moment.now;
        if now - pacing.reviewed_at < REVIEW_INTERVAL {
            return;
        }
        let options = &self.options.replica;
        let mut elapsed = (now - pacing.reviewed_at).min(REVIEW_GAP_MAX.max(options.heartbeat_interval));
        pacing.reviewed_at = now;
        // A copy of a database may hold a lock for which the machine's calls wait.
        let is_copying = self.machine.is_copying();
        if !is_copying {
            self.machine.watch_for_hang(elapsed);
        }
        if jobs.is_replacing || is_copying {
            elapsed /= REPLACEMENT_FACTOR;
        }
        let limit = HANDOVER_TIME_MIN.max(options.election_timeout_max.saturating_mul(HANDOVER_TIMEOUTS));
        let blocked_for = pacing.blocked_for(now);
        let mut is_behind = false;
        pacing.backlogs.retain(|id, backlog| {
            let Some(group) = self.groups.get(id) else {
                return false;
            };
            let mut age = backlog.age(group.applied.index, now);
            let mut reason = HandoverReason::Backlog(age);
            is_behind |= age >= OLD_AGE && unapplied(group) > 0;
            let has_reads = group.has_reads_left();
            if has_reads && blocked_for > age {
                age = blocked_for;
                reason = HandoverReason::BlockedReads(age);
            }
            if backlog.stays_old(age, elapsed, limit) && group.replica().is_leader() {
                pacing.handovers.push((*id, reason));
            }
            has_reads || backlog.was_old() || group.replica().commit_index() > group.applied.index
        });
        let entries_of = |id: GroupId| self.groups.get(&id).map_or(0, |group| unapplied(group));
        pacing.admission.review(entries_of, is_behind, now);
        for (id, reason) in pacing.handovers.drain(..) {
            self.machine.hand_over(id, reason);
        }
    }
}
