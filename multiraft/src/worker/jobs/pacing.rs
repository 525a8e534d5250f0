//! Acts on the backlogs of a worker that uses jobs. It holds or refuses proposals that would wait long
//! (`admission.rs`), and asks the host to hand over the groups whose machine is slow on this node
//! (`backlog.rs`).

use super::admission::{AdmissionControl, Verdict};
use super::backlog::{ApplyLag, OLD_AGE};
use super::{Job, JobMachine, Jobs};
use crate::group::Group;
use crate::limits::READS_TIME_SOFT;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Instant, Ticket};
use crate::worker::Worker;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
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
/// The time for which slow queries may be the cause of a backlog.
const SLOW_QUERIES_TIME: Duration = Duration::from_secs(5);

/// The reason why another voter should lead a group.
///
/// Only the leader runs queries, so an idle follower need not be faster. If queries may be the cause, a
/// variant's second field holds the leader's time for one command, which the successor must clearly beat.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HandoverReason {
    /// The leader's backlog stays old. The first field is its current age.
    Backlog(Duration, Option<Duration>),
    /// Reads wait for a job that does not end. The first field is the time for which it has run.
    BlockedReads(Duration, Option<Duration>),
    /// The leader has repeatedly failed to read a snapshot that a member needs.
    UnreadableSnapshot,
}

/// An admitted proposal that is not in the log yet.
#[derive(Debug)]
struct HeldProposal {
    payload: Bytes,
    ticket: Ticket,
    /// The end of the wait that its caller accepts.
    until: Instant,
}

/// The held proposals of each group that has any, oldest first.
type HeldProposals = BTreeMap<GroupId, VecDeque<HeldProposal>>;

/// Returns the number of the group's held proposals.
fn held_count(held: &HeldProposals, id: GroupId) -> u64 {
    held.get(&id).map_or(0, |queue| queue.len() as u64)
}

/// The backlogs of a worker's groups, and the state of their reviews.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    backlogs: BTreeMap<GroupId, ApplyLag>,
    admission: AdmissionControl,
    held: HeldProposals,
    /// The payload bytes of all held proposals. `Requests::waiting_bytes` counts a proposal only once it is
    /// submitted, so these bytes have their own limit of the same size.
    held_bytes: usize,
    /// The time until which recent slow queries may be the cause of a backlog.
    slow_queries_until: Instant,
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
            let entries = unapplied(group) + held_count(&self.held, id);
            self.admission.set_entries(id, entries, now);
        } else if self.blocked_since.is_some() && group.has_reads_left() {
            self.backlogs.entry(id).or_default();
        }
    }

    /// Returns `true` if any group has held proposals.
    pub(super) fn holds_any(&self) -> bool {
        !self.held.is_empty()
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

/// Returns the time for one command that a successor must beat, or `None` if queries are not the cause of the
/// leader's backlog.
fn time_to_beat(command_time: Duration, blocked_for: Duration, has_slow_queries: bool) -> Option<Duration> {
    if blocked_for >= HANDOVER_TIME_MIN {
        // The running job may hang, and is not measured yet. Only a part of its time counts, because it may
        // also be an ordinary query and command of a machine that is slow everywhere.
        Some(command_time.max(blocked_for / 4))
    } else {
        has_slow_queries.then_some(command_time)
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Returns the number of unapplied entries that precede the group's next one. Returns `None` if the
    /// group's proposals are not paced, because the worker uses no jobs, has stopped or does not lead it.
    fn appended(&self, id: GroupId) -> Option<u64> {
        if self.jobs.is_none() || self.stopped {
            return None;
        }
        let group = self.groups.get(&id).filter(|group| group.replica().is_leader())?;
        Some(unapplied(group) + group.waiters.new_proposals() as u64)
    }

    fn pacing(&mut self) -> &mut Pacing {
        &mut self.jobs.as_mut().expect("the worker uses jobs").pacing
    }

    /// Submits, holds or refuses a new proposal, depending on how long it would wait for the machine.
    pub(in crate::worker) fn pace_proposal(&mut self, id: GroupId, payload: Bytes, ticket: Ticket) {
        let needs_prediction = |wait_max: &Duration| {
            self.jobs.as_ref().is_some_and(|Jobs { pacing, .. }| {
                pacing.holds_any() || !pacing.admission.is_harmless(self.requests.waiting, *wait_max)
            })
        };
        let wait_max = ticket.sink.wait_max().filter(needs_prediction);
        let Some((wait_max, appended)) = wait_max.and_then(|wait| Some((wait, self.appended(id)?))) else {
            return self.submit_proposal(id, payload, ticket);
        };
        let now = self.moment.now;
        let bytes_max = self.options.waiting_bytes_max;
        let pacing = self.pacing();
        let held = held_count(&pacing.held, id);
        let verdict = pacing.admission.decide(id, appended + held, wait_max, now);
        if verdict != Verdict::Admit {
            self.refuse_proposal(verdict, ticket);
        } else if held == 0 && pacing.admission.has_room(id, appended) {
            self.submit_proposal(id, payload, ticket);
        } else if pacing.held_bytes + payload.len() > bytes_max {
            // The expected wait limits only the number of proposals, whatever their size.
            self.refuse_proposal(Verdict::Retry, ticket);
        } else {
            pacing.held_bytes += payload.len();
            pacing.held.entry(id).or_default().push_back(HeldProposal {
                payload,
                ticket,
                until: now + wait_max,
            });
        }
    }

    /// Returns when the worker must take a turn for its held proposals, if it has any.
    pub(in crate::worker) fn held_deadline(&self) -> Option<Instant> {
        let holds_any = self.jobs.as_ref().is_some_and(|jobs| jobs.pacing.holds_any());
        holds_any.then(|| self.moment.now + REVIEW_INTERVAL)
    }

    /// Submits the held proposals for which there is room, and refuses those that no longer fit their limits.
    pub(in crate::worker) fn release_held(&mut self) {
        if self.held_deadline().is_none() {
            return;
        }
        let mut held = std::mem::take(&mut self.pacing().held);
        held.retain(|id, queue| {
            self.release_oldest(*id, queue);
            self.refuse_newest(*id, queue);
            !queue.is_empty()
        });
        self.pacing().held = held;
    }

    /// Submits proposals from the front of `queue` while there is room. If the group is no longer paced, it
    /// submits all of them, so that they get the usual refusal.
    fn release_oldest(&mut self, id: GroupId, queue: &mut VecDeque<HeldProposal>) {
        while let Some(oldest) = queue.pop_front() {
            let appended = self.appended(id);
            let bytes = oldest.payload.len();
            if oldest.until <= self.moment.now {
                self.refuse_proposal(Verdict::Retry, oldest.ticket);
            } else if appended.is_none_or(|count| self.pacing().admission.has_room(id, count)) {
                self.submit_proposal(id, oldest.payload, oldest.ticket);
            } else {
                queue.push_front(oldest);
                break;
            }
            self.pacing().held_bytes -= bytes;
        }
    }

    /// Refuses proposals from the back of `queue` until one would still be admitted. The cost may have risen
    /// since they arrived, or the worker may have become overloaded.
    fn refuse_newest(&mut self, id: GroupId, queue: &mut VecDeque<HeldProposal>) {
        let now = self.moment.now;
        let appended = self.appended(id).unwrap_or(0);
        while let Some(newest) = queue.pop_back() {
            let ahead = appended + queue.len() as u64;
            let wait_max = newest.until.max(now) - now;
            let verdict = self.pacing().admission.decide(id, ahead, wait_max, now);
            if verdict == Verdict::Admit {
                queue.push_back(newest);
                break;
            }
            self.pacing().held_bytes -= newest.payload.len();
            self.refuse_proposal(verdict, newest.ticket);
        }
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
        let Some(jobs) = &mut self.jobs else { return };
        let now = self.moment.now;
        let admission = &mut jobs.pacing.admission;
        let applying: Duration = job.writes.iter().map(|write| write.took).sum();
        let reading = (now - job.began).saturating_sub(applying);
        if !job.reads.is_empty() && reading >= READS_TIME_SOFT {
            jobs.pacing.slow_queries_until = now + SLOW_QUERIES_TIME;
        }
        for write in job.writes.iter().filter(|write| write.applied > 0) {
            let mut fixed = write.took.saturating_sub(write.commands.took);
            if write.commands.count > 0 {
                let each = write.commands.took.as_secs_f64() / write.commands.count as f64;
                admission.record_command_time(write.group, fixed.as_secs_f64() + each);
            }
            if write.applied < write.entries.len() {
                // The remaining entries need further jobs, each of which evaluates reads first.
                fixed += reading;
            }
            admission.record_cost(write.group, write.commands, fixed);
            let left = unapplied(&self.groups[&write.group]).saturating_sub(write.applied as u64);
            let held = held_count(&jobs.pacing.held, write.group);
            admission.set_entries(write.group, left + held, now);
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
        let has_slow_queries = now < pacing.slow_queries_until;
        let mut is_behind = false;
        pacing.backlogs.retain(|id, backlog| {
            let Some(group) = self.groups.get(id) else {
                return false;
            };
            let command_time = pacing.admission.command_time(*id);
            self.machine.report_command_time(*id, command_time);
            let to_beat = time_to_beat(command_time, blocked_for, has_slow_queries);
            let mut age = backlog.age(group.applied.index, now);
            let mut reason = HandoverReason::Backlog(age, to_beat);
            is_behind |= age >= OLD_AGE && unapplied(group) > 0;
            let has_reads = group.has_reads_left();
            if has_reads && blocked_for > age {
                age = blocked_for;
                reason = HandoverReason::BlockedReads(age, to_beat);
            }
            if backlog.stays_old(age, elapsed, limit) && group.replica().is_leader() {
                pacing.handovers.push((*id, reason));
            }
            has_reads || backlog.was_old() || group.replica().commit_index() > group.applied.index
        });
        let entries_of = |id: GroupId| {
            let appended = self.groups.get(&id).map_or(0, |group| unapplied(group));
            appended + held_count(&pacing.held, id)
        };
        pacing.admission.review(entries_of, is_behind, now);
        for (id, reason) in pacing.handovers.drain(..) {
            self.machine.hand_over(id, reason);
        }
    }
}
