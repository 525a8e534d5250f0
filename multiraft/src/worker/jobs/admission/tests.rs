//! Simulates callers and a worker around the admission. All times are in milliseconds.

use super::*;
use std::collections::VecDeque;

const TICK: u64 = 10;
/// The time for which the load lasts.
const LOAD_TIME: u64 = 15_000;

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn at(count: u64) -> Instant {
    Instant(0) + millis(count)
}

#[derive(Clone, Copy, Debug, Default)]
struct Scenario {
    groups: u64,
    timeout: u64,
    /// The time for each command, and the time for each job.
    command: u64,
    fixed: u64,
    /// The time from a proposal to its commit.
    commit: u64,
    /// The writes that start at once, and those that start in each tick.
    burst: u64,
    per_tick: u64,
    /// Whether each answer is followed by another write.
    is_closed_loop: bool,
}

struct SimulatedWrite {
    group: u64,
    began: u64,
    /// The time of the next attempt, or of the commit once the write is admitted.
    due: u64,
    shed_since: Option<u64>,
}

#[derive(Default)]
struct SimulatedWorker {
    scenario: Scenario,
    admission: AdmissionControl,
    now: u64,
    callers: Vec<SimulatedWrite>,
    queues: Vec<VecDeque<SimulatedWrite>>,
    /// The group of the last job, the number of its entries while it runs, and its end.
    job_group: usize,
    job_entries: usize,
    job_end: u64,
    started: u64,
    succeeded: u64,
}

impl SimulatedWorker {
    /// Runs until every write has ended.
    fn run(scenario: Scenario) -> SimulatedWorker {
        let mut worker = SimulatedWorker {
            scenario,
            queues: (0..scenario.groups).map(|_| VecDeque::new()).collect(),
            ..SimulatedWorker::default()
        };
        worker.start_writes(scenario.burst);
        while worker.now < LOAD_TIME
            || !worker.callers.is_empty()
            || worker.queues.iter().any(|queue| !queue.is_empty())
        {
            worker.finish_job();
            worker.start_writes(scenario.per_tick);
            worker.propose();
            worker.start_job();
            worker.now += TICK;
        }
        worker
    }

    fn start_writes(&mut self, count: u64) {
        if self.now >= LOAD_TIME {
            return;
        }
        for _ in 0..count {
            self.started += 1;
            self.callers.push(SimulatedWrite {
                group: self.started * 37 % self.scenario.groups,
                began: self.now,
                due: self.now,
                shed_since: None,
            });
        }
    }

    /// Makes the attempts that are due, with the limits and pauses of `node/routing.rs`.
    fn propose(&mut self) {
        let now = self.now;
        let timeout = self.scenario.timeout;
        for mut write in Vec::from_iter(self.callers.extract_if(.., |write| write.due <= now)) {
            let queue = &mut self.queues[write.group as usize];
            let wait_max = millis((write.began + timeout - now) * 2 / 3);
            let id = GroupId(write.group);
            match self.admission.decide(id, queue.len() as u64, wait_max, at(now)) {
                Verdict::Admit => {
                    write.due = now + self.scenario.commit;
                    queue.push_back(write);
                    continue;
                }
                Verdict::Retry => write.shed_since = None,
                Verdict::Shed => write.shed_since = write.shed_since.or(Some(now)),
            }
            write.due = now + 100;
            let is_shed = write.shed_since.is_some_and(|since| now - since >= 500);
            if !is_shed && write.due - write.began + (timeout / 4).min(1000) <= timeout {
                self.callers.push(write);
            }
        }
    }

    fn start_job(&mut self) {
        let now = self.now;
        let queues = &self.queues;
        if now.is_multiple_of(50) {
            let mut oldest = queues.iter().filter_map(VecDeque::front);
            let is_behind = oldest.any(|write| write.due + 100 <= now);
            let entries_of = |id: GroupId| queues[id.0 as usize].len() as u64;
            self.admission.review(entries_of, is_behind, at(now));
        }
        if self.job_entries > 0 {
            return;
        }
        let room = 25_u64
            .checked_div(self.scenario.command)
            .map_or(usize::MAX, |more| more as usize + 1);
        for _ in 0..queues.len() {
            self.job_group = (self.job_group + 1) % queues.len();
            let committed = queues[self.job_group].iter().take_while(|write| write.due <= now);
            self.job_entries = committed.take(room).count();
            if self.job_entries > 0 {
                self.job_end = now + self.scenario.fixed + self.scenario.command * self.job_entries as u64;
                return;
            }
        }
    }

    fn finish_job(&mut self) {
        if self.job_entries == 0 || self.now < self.job_end {
            return;
        }
        let entries = std::mem::take(&mut self.job_entries);
        let queue = &mut self.queues[self.job_group];
        for write in queue.drain(..entries) {
            self.succeeded += u64::from(self.now - write.began <= self.scenario.timeout);
        }
        let id = GroupId(self.job_group as u64);
        let count = entries as u64;
        let took = millis(self.scenario.command * count);
        self.admission
            .record_cost(id, CommandTime { count, took }, millis(self.scenario.fixed));
        self.admission.set_entries(id, queue.len() as u64, at(self.now));
        if self.scenario.is_closed_loop {
            self.start_writes(count);
        }
    }
}

#[test]
fn ten_times_the_capacity_costs_less_than_half_of_it_and_ends_with_the_load() {
    for (groups, timeout) in [(1, 1000), (1, 10_000), (100, 1000), (100, 10_000)] {
        let scenario = Scenario {
            groups,
            timeout,
            command: 20,
            burst: 500,
            per_tick: 5,
            ..Scenario::default()
        };
        let SimulatedWorker { succeeded, now, .. } = SimulatedWorker::run(scenario);
        assert!(succeeded >= LOAD_TIME / 20 / 2, "{scenario:?}: {succeeded}");
        assert!(now <= LOAD_TIME + 2000, "{scenario:?}: {now}");
    }
}

#[test]
fn writers_that_fit_into_their_timeouts_all_succeed() {
    for (groups, burst, command, fixed, timeout) in [
        (1, 2, 1000, 0, 10_000),
        (1, 200, 20, 0, 10_000),
        (100, 100, 20, 0, 10_000),
        (1, 64, 0, 300, 1000),
        (1, 1000, 0, 600, 10_000),
    ] {
        let scenario = Scenario {
            groups,
            timeout,
            command,
            fixed,
            burst,
            is_closed_loop: true,
            ..Scenario::default()
        };
        let worker = SimulatedWorker::run(scenario);
        assert_eq!(worker.succeeded, worker.started, "{scenario:?}");
    }
}

#[test]
fn the_first_burst_for_a_fast_machine_succeeds_behind_slow_commits() {
    let scenario = Scenario {
        groups: 1,
        timeout: 1000,
        commit: 300,
        burst: 1024,
        ..Scenario::default()
    };
    assert_eq!(SimulatedWorker::run(scenario).succeeded, 1024);
}

#[test]
fn a_slow_group_keeps_its_cost_and_does_not_block_a_fast_one() {
    let [slow, fast] = [1, 2].map(GroupId);
    let mut admission = AdmissionControl::default();
    for (id, took) in [(slow, millis(16_000)), (fast, millis(1))] {
        admission.record_cost(id, CommandTime { count: 16, took }, Duration::ZERO);
        admission.set_entries(id, 0, at(16_000));
    }
    admission.review(|_| 0, true, at(20_000));
    let mut decide = |id, ahead| admission.decide(id, ahead, millis(6000), at(20_000));
    let verdicts = [decide(slow, 5), decide(slow, 6), decide(fast, 0)];
    assert_eq!(verdicts, [Verdict::Admit, Verdict::Shed, Verdict::Admit]);
}

#[test]
fn the_log_gets_little_work_for_a_slow_or_unknown_machine_and_whole_batches_for_a_fast_one() {
    let id = GroupId(1);
    let room = |admission: &AdmissionControl| {
        let appended = (0..10_000).take_while(|appended| admission.has_room(id, *appended));
        appended.count()
    };
    assert_eq!(room(&AdmissionControl::default()), 2);
    for (micros, fixed, expected) in [
        (3_000_000, 0, 1),
        (30_000, 0, 23),
        (10, 0, 10_000),
        (1, 2000, 10_000),
    ] {
        let mut admission = AdmissionControl::default();
        let took = Duration::from_micros(micros);
        admission.record_cost(id, CommandTime { count: 1, took }, millis(fixed));
        assert_eq!(room(&admission), expected, "{took:?}");
    }
}
