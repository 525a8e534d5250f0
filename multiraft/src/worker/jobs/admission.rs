//! Predicts how long a new proposal would wait for the worker's machines, and refuses it if that is too long.
//!
//! The prediction is the number of unapplied entries times their recent cost, plus the turns that other groups
//! take meanwhile. The age of the backlog would not do, because a whole burst arrives before any of its
//! entries is old.
//!
//! A proposal is admitted if it fits into its caller's limit, so a long queue alone causes no refusal. Only
//! the head of that queue is appended to the log. The worker *holds* the other proposals (`pacing.rs`), so
//! that reads overtake them, and so that it can still refuse them. Once a limit has been exceeded, the worker
//! is *overloaded*. It then keeps the whole queue short, so that it recovers soon after the load ends.

use crate::types::{GroupId, Instant};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time after which a job applies no further entries of a queue. It is long enough to spread the commit
/// of a database's transaction over many commands.
pub(crate) const JOB_TIME_SOFT: Duration = Duration::from_millis(25);
/// The number of commands that a worker must have applied before it trusts their cost.
const MEASURED_MIN: u64 = 16;
/// The number of unapplied entries that a worker may have until then.
const UNMEASURED_MAX: u64 = 32;
/// The number of unapplied entries that a group may have in its log until the worker has applied a command.
const FIRST_ENTRIES_MAX: u64 = 2;
/// The weight that the cost of the earlier jobs keeps when another job is recorded.
const COST_DECAY: f64 = 0.75;
/// The most commands for which the earlier jobs count, so that a large cheap batch cannot hide slow commands.
const HISTORY_MAX: f64 = 64.0;
/// The time without unapplied entries after which a group's cost is discarded.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);
/// The longest expected wait, in seconds, with which a proposal is appended, or admitted during an overload.
const SHORT_WAIT: f64 = 0.7;
/// The time after its last refusal for which a worker remains overloaded.
const OVERLOADED_TIME: Duration = Duration::from_secs(1);

/// The decision about one proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::worker) enum Verdict {
    Admit,
    /// The proposal is refused, but the obstacle may be brief, or the prediction wrong.
    Retry,
    /// The proposal is refused because the worker is overloaded, so its caller should give up soon.
    Shed,
}

/// The commands of one group that a job has applied, and the time inside `Batch::apply_each`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CommandTime {
    pub(crate) count: u64,
    pub(crate) took: Duration,
}

/// The recent cost of commands.
#[derive(Clone, Copy, Debug, Default)]
struct CommandCost {
    /// The decaying sums of the seconds that commands have taken, and of their number.
    seconds: f64,
    commands: f64,
    /// The seconds that a job takes whatever the number of its commands, such as for a database's commit.
    fixed: f64,
}

impl CommandCost {
    fn record(&mut self, time: CommandTime, fixed: Duration) {
        let weight = COST_DECAY.min(HISTORY_MAX / self.commands.max(1.0));
        let fixed_weight = COST_DECAY.min(self.commands);
        self.fixed = self.fixed * fixed_weight + fixed.as_secs_f64() * (1.0 - fixed_weight);
        self.seconds = self.seconds * weight + time.took.as_secs_f64();
        self.commands = self.commands * weight + time.count as f64;
    }

    /// Returns the number of commands that fit into the time of a job if each pays the fixed cost, as they do
    /// if they are for different groups.
    fn requests_per_job(self) -> usize {
        let each = self.seconds / self.commands.max(1.0) + self.fixed;
        (JOB_TIME_SOFT.as_secs_f64() / each) as usize
    }

    /// Returns the demand of one group with this many unapplied `entries`.
    fn demand(self, entries: u64) -> Demand {
        if entries == 0 {
            return Demand::default();
        }
        let each = self.seconds / self.commands.max(1.0);
        let applying = each * entries as f64;
        let per_job = each + JOB_TIME_SOFT.as_secs_f64();
        // This runs for every proposal, and on x86-64 `floor` is a call of a library function.
        let jobs = if applying < per_job {
            1.0
        } else {
            (applying / per_job).floor() + 1.0
        };
        let seconds = applying + jobs * self.fixed;
        Demand {
            entries,
            seconds,
            turn: seconds / jobs,
        }
    }
}

/// The expected work for the unapplied entries of one or more groups.
#[derive(Clone, Copy, Debug, Default)]
struct Demand {
    entries: u64,
    seconds: f64,
    /// The part of `seconds` that it takes to give each of the groups one job.
    turn: f64,
}

impl Demand {
    fn plus(self, other: Demand) -> Demand {
        Demand {
            entries: self.entries + other.entries,
            seconds: self.seconds + other.seconds,
            turn: self.turn + other.turn,
        }
    }

    fn minus(self, part: Demand) -> Demand {
        Demand {
            entries: self.entries - part.entries,
            seconds: (self.seconds - part.seconds).max(0.0),
            turn: (self.turn - part.turn).max(0.0),
        }
    }

    /// Returns the seconds for which the demand of the `others` delays this demand of one group.
    fn delay(self, others: Demand) -> f64 {
        if others.seconds <= others.turn {
            return others.seconds; // The others need at most one job each.
        }
        // The groups take turns, so the others run at most one job each for each job of this group.
        let jobs = self.seconds / self.turn.max(f64::MIN_POSITIVE);
        others.seconds.min(jobs.max(1.0) * others.turn)
    }
}

/// The measurements of one group that has had entries recently.
#[derive(Debug, Default)]
struct GroupDemand {
    cost: Option<CommandCost>,
    /// The recent seconds of a job with one command. Unlike `cost`, they include no queries.
    command_time: Option<f64>,
    demand: Demand,
    /// The last time at which the group had unapplied entries.
    active_at: Instant,
}

/// The demands of a worker's groups.
#[derive(Debug, Default)]
pub(super) struct AdmissionControl {
    groups: BTreeMap<GroupId, GroupDemand>,
    /// The sum of the demands in `groups`.
    total: Demand,
    /// The cost of the commands of all groups, which is assumed for a group without measurements.
    cost: CommandCost,
    /// The number of commands that the worker has applied.
    measured: u64,
    /// Whether committed entries do wait for the machine, which confirms a long prediction.
    is_behind: bool,
    /// The seconds of the highest limit that the overload has exceeded. Callers with higher limits still fit.
    exceeded: f64,
    shed_at: Instant,
    /// The number of requests that the worker can serve in one job, even if all are for its slowest machine. It
    /// is 0 while the worker is behind, overloaded or unmeasured.
    harmless_max: usize,
}

impl AdmissionControl {
    /// Returns `true` if a proposal behind this many `waiting` requests of all groups needs no prediction, because
    /// it would be admitted and appended anyway.
    pub(super) fn is_harmless(&self, waiting: usize, wait_max: Duration) -> bool {
        waiting < self.harmless_max && wait_max >= 2 * JOB_TIME_SOFT
    }

    /// Records that the group has this many unapplied `entries`.
    pub(super) fn set_entries(&mut self, id: GroupId, entries: u64, now: Instant) {
        let group = self.groups.entry(id).or_default();
        let demand = group.cost.unwrap_or(self.cost).demand(entries);
        self.total = self.total.minus(group.demand).plus(demand);
        group.demand = demand;
        group.active_at = now;
    }

    /// Records the `time` of a job's commands for the group, and the `fixed` time around them.
    pub(super) fn record_cost(&mut self, id: GroupId, time: CommandTime, fixed: Duration) {
        if time.count > 0 {
            let group = self.groups.entry(id).or_default();
            let cost = group.cost.get_or_insert_default();
            cost.record(time, fixed);
            self.harmless_max = self.harmless_max.min(cost.requests_per_job());
            self.cost.record(time, fixed);
            self.measured += time.count;
        }
    }

    /// Records that a job of the group with only one command would have taken this many `seconds`.
    pub(super) fn record_command_time(&mut self, id: GroupId, seconds: f64) {
        let group = self.groups.entry(id).or_default();
        let earlier = group.command_time.unwrap_or(seconds);
        group.command_time = Some(earlier * COST_DECAY + seconds * (1.0 - COST_DECAY));
    }

    /// Returns the recent time of a job with one command of the group, or zero if it is unknown.
    pub(super) fn command_time(&self, id: GroupId) -> Duration {
        let time = self.groups.get(&id).and_then(|group| group.command_time);
        Duration::from_secs_f64(time.unwrap_or_default())
    }

    /// Returns `true` if an admitted proposal may be appended behind this many `appended` entries of its
    /// group that are not applied yet.
    pub(super) fn has_room(&self, id: GroupId, appended: u64) -> bool {
        if self.measured == 0 {
            return appended < FIRST_ENTRIES_MAX;
        }
        let Some(group) = self.groups.get(&id).filter(|_| appended > 0) else {
            return true;
        };
        let cost = group.cost.unwrap_or(self.cost);
        let own = cost.demand(appended + 1);
        // Holding must not shrink the batches, so one job is always filled, and so is the next one if the
        // fixed cost dominates.
        let is_one_job = own.seconds <= own.turn;
        if is_one_job {
            return true;
        }
        let wait = own.delay(self.total.minus(group.demand)) + own.seconds - cost.fixed;
        wait <= SHORT_WAIT.max(2.0 * cost.fixed)
    }

    /// Recomputes all demands from the numbers of unapplied entries, and discards the idle groups.
    pub(super) fn review(&mut self, entries_of: impl Fn(GroupId) -> u64, is_behind: bool, now: Instant) {
        self.is_behind = is_behind;
        self.total = Demand::default();
        self.groups.retain(|id, group| {
            group.demand = group.cost.unwrap_or(self.cost).demand(entries_of(*id));
            self.total = self.total.plus(group.demand);
            if group.demand.entries > 0 {
                group.active_at = now;
            }
            now - group.active_at < IDLE_TIME_MAX
        });
        let is_overloaded = self.exceeded > 0.0 && now - self.shed_at < OVERLOADED_TIME;
        let costs = self.groups.values().filter_map(|group| group.cost);
        self.harmless_max = if is_behind || is_overloaded || self.measured < MEASURED_MIN {
            0
        } else {
            costs.fold(self.cost.requests_per_job(), |least, cost| {
                least.min(cost.requests_per_job())
            })
        };
    }

    /// Decides about a proposal that has `ahead` entries of its group before it, and counts it if it is
    /// admitted.
    pub(super) fn decide(&mut self, id: GroupId, ahead: u64, wait_max: Duration, now: Instant) -> Verdict {
        let group = self.groups.entry(id).or_default();
        let cost = group.cost.unwrap_or(self.cost);
        let own = cost.demand(ahead + 1);
        let others = self.total.minus(group.demand);
        let waiting = others.entries + ahead;
        if self.measured < MEASURED_MIN && waiting >= UNMEASURED_MAX {
            return Verdict::Retry;
        }
        let delay = own.delay(others);
        // The fixed cost of the proposal's own job does not count, because no refusal could avoid it.
        let wait = delay + own.seconds - cost.fixed;
        let wait_max = wait_max.as_secs_f64();

        if now - self.shed_at >= OVERLOADED_TIME {
            self.exceeded = 0.0;
        }
        // Shedding shortens no queue that has a single entry, or whose work is that of much slower groups.
        let can_shed = waiting > 1 && 4.0 * own.seconds * waiting as f64 >= others.seconds;
        let limit = if can_shed && wait_max <= self.exceeded {
            wait_max.min(SHORT_WAIT)
        } else {
            wait_max
        };
        let is_alone = ahead == 0 && delay <= JOB_TIME_SOFT.as_secs_f64();
        if wait <= limit || is_alone {
            self.total = others.plus(own);
            group.demand = own;
            group.active_at = now;
            return Verdict::Admit;
        }
        // The short log of an overloaded worker is not always old, so an earlier confirmation remains valid.
        let is_confirmed = self.is_behind || self.exceeded > 0.0;
        if !can_shed || !is_confirmed {
            return Verdict::Retry;
        }
        if wait > wait_max {
            // The margin covers other callers with the same timeout, who may have used less of it.
            self.exceeded = self.exceeded.max(wait_max * 1.25);
        }
        self.shed_at = now;
        self.harmless_max = 0;
        Verdict::Shed
    }
}

#[cfg(test)]
mod tests;
