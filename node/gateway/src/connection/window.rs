//! Limits the work that one connection has in flight to what the cluster can finish well within the request timeout.
//!
//! The timeout of a request includes the time that it waits behind other requests. A connection therefore starts
//! commands only while its *window* has room, and later commands stay in its input buffer, where they have no timeout.
//!
//! The window is measured in *rounds*. A round notes the work in flight, and ends when all of that work is complete.
//! The next window is the work that would take a sixteenth of the timeout at the same rate. Every connection sees the
//! delay that all of them cause, so their windows together match the speed of the cluster.
//!
//! While the tenant has little in flight, a connection may use a *spare* window instead, which aims at a quarter of
//! the timeout. It keeps a slow disk or link busy, and lets a new pipeline start without being measured first.
//!
//! A request of another tenant waits for the work that is in flight before it. While tenants compete, the connections of
//! each therefore share a small *allowance* instead, which takes the cluster only a few milliseconds. It grows with the
//! delay of the connection's fastest round, because a slow disk or link delays the other tenants anyway.
//!
//! A script can take any time, so scripts have a second window, which counts them and starts at one.

use crate::fairness::workload::WorkloadShare;
use flotilla_kv::answer::is_locked;
use multiraft::{Outcome, Refusal};
use std::time::{Duration, Instant};

/// The weight of a request in addition to its size in bytes.
pub(super) const REQUEST_WEIGHT: usize = 512;
/// The weight in flight for the whole tenant up to which connections may use their spare windows.
const SPARE_WEIGHT: usize = 2 << 20;
/// The number of busy connections up to which scripts may use their spare windows. `SPARE_WEIGHT` does not bound their
/// work, because the weight of a script says nothing about its time.
const SPARE_SCRIPT_CONNECTIONS_MAX: usize = 4;
/// The weight that a connection may have in flight in addition to its window, if few connections are busy.
const FLOOR_WEIGHT: usize = 32 << 10;
/// The weight that the busy connections share in addition to their windows, if there are many.
const FLOORS_WEIGHT: usize = 4 << 20;
/// The weight that the connections of one tenant may have in flight while tenants compete, if a round can take
/// `ALLOWANCE_ROUND`, and the largest factor by which slower rounds increase it.
const ALLOWANCE_WEIGHT: usize = 256 << 10;
const ALLOWANCE_ROUND: Duration = Duration::from_millis(4);
const ALLOWANCE_FACTOR_MAX: u128 = 16;
/// The largest factor by which a window grows in one round.
const GROWTH_MAX: usize = 16;
/// The number of commands to which a window may grow while a range is unavailable.
const UNAVAILABLE_COMMANDS_MAX: usize = 512;

/// The estimated work of one command.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    /// The bytes that the command sends or stores, plus `REQUEST_WEIGHT` for each request.
    pub(super) weight: usize,
    pub(super) is_script: bool,
}

/// The two windows of a connection.
pub(super) struct Windows {
    commands: Window,
    scripts: Window,
    share: WorkloadShare,
}

impl Windows {
    pub(super) fn new(timeout: Duration, share: WorkloadShare) -> Windows {
        Windows {
            commands: Window::new(timeout, REQUEST_WEIGHT, SPARE_WEIGHT),
            scripts: Window::new(timeout, 1, 0),
            share,
        }
    }

    /// Returns `true` if the connection may start another command. That is always so if it has none in flight, so a
    /// connection that must wait is woken by one of its own answers.
    pub(super) fn is_open(&self) -> bool {
        if self.commands.in_flight == 0 {
            return true;
        }
        if self.share.is_contended() && self.commands.in_flight >= self.allowance() {
            self.share.note_delay();
            return false;
        }
        let has_spare = self.share.others() + self.commands.in_flight < SPARE_WEIGHT;
        let has_spare_scripts = has_spare && self.share.connections() <= SPARE_SCRIPT_CONNECTIONS_MAX;
        self.commands.is_open(self.floor(), has_spare) && self.scripts.is_open(1, has_spare_scripts)
    }

    /// Returns the connection's part of its tenant's allowance.
    fn allowance(&self) -> usize {
        let fastest = self.commands.fastest.unwrap_or_default();
        let factor = (fastest.as_micros() / ALLOWANCE_ROUND.as_micros()).clamp(1, ALLOWANCE_FACTOR_MAX);
        ALLOWANCE_WEIGHT * factor as usize / self.share.connections().max(1)
    }

    /// Counts the connection's work for another tenant from now on. It must have none in flight.
    pub(super) fn set_share(&mut self, share: WorkloadShare) {
        self.share = share;
    }

    fn floor(&self) -> usize {
        (FLOORS_WEIGHT / self.share.connections().max(1)).clamp(1, FLOOR_WEIGHT)
    }

    /// Records that a command has started. `now` reads the clock, which most calls do not need.
    pub(super) fn start(&mut self, cost: Cost, now: impl Fn() -> Instant) {
        self.commands.start(cost.weight, &now);
        if cost.is_script {
            self.scripts.start(1, &now);
        }
    }

    /// Records the outcome of a request or a task.
    pub(super) fn note(&mut self, outcome: &Outcome) {
        let trouble = match outcome {
            Outcome::Unknown => Trouble::Lost,
            Outcome::Refused(Refusal::NotLeader(_)) => Trouble::Unavailable,
            // The answer of a script is its encoded reply.
            Outcome::Answered(answer) if is_locked(answer) || answer.starts_with(b"-REFUSED CLUSTERDOWN") => {
                Trouble::Unavailable
            }
            _ => return,
        };
        let rounds = [&mut self.commands.round, &mut self.scripts.round];
        for round in rounds.into_iter().flatten() {
            round.trouble = round.trouble.max(trouble);
        }
    }

    /// Records that the command with the number `sequence` is complete.
    pub(super) fn finish(&mut self, sequence: u64, cost: Cost, now: impl Fn() -> Instant) {
        self.commands.finish(sequence, cost.weight, &now);
        if cost.is_script {
            self.scripts.finish(sequence, 1, &now);
        }
    }

    /// Updates the node's workload, and begins a round if none is running. Call this after the connection has started
    /// all commands that it can. `next` is the sequence number of the next command.
    pub(super) fn settle(&mut self, next: u64, now: impl Fn() -> Instant) {
        self.share.set(self.commands.in_flight);
        let floor = self.floor();
        self.commands.begin_round(next, floor, &now);
        self.scripts.begin_round(next, 1, &now);
    }
}

/// The limit on one kind of work in flight.
struct Window {
    timeout: Duration,
    /// The weight of the smallest command.
    unit: usize,
    /// The size of the spare window until a round has ended.
    first_spare: usize,
    in_flight: usize,
    size: usize,
    spare: usize,
    round: Option<Round>,
    /// The time at which the last round ended, or `None` if the sizes have their initial values.
    measured: Option<Instant>,
    /// The duration of the shortest round.
    fastest: Option<Duration>,
}

/// A measurement of the time in which some work is completed.
struct Round {
    began: Instant,
    /// The sequence number of the first command that does not belong to the round.
    end: u64,
    weight: usize,
    remaining: usize,
    trouble: Trouble,
}

/// The worst outcome during a round.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    None,
    /// A request waited for a leader or a lock until its timeout, so the round's duration says nothing about the load.
    Unavailable,
    /// A request was accepted, and got no answer in time.
    Lost,
}

impl Window {
    fn new(timeout: Duration, unit: usize, first_spare: usize) -> Window {
        Window {
            timeout,
            unit,
            first_spare,
            in_flight: 0,
            size: 0,
            spare: first_spare,
            round: None,
            measured: None,
            fastest: None,
        }
    }

    fn is_open(&self, floor: usize, has_spare: bool) -> bool {
        self.in_flight < floor + self.size || (has_spare && self.in_flight < floor + self.spare)
    }

    fn start(&mut self, weight: usize, now: impl Fn() -> Instant) {
        // The load may have changed during a pause, so an old measurement is discarded.
        if self.in_flight == 0 && self.measured.is_some_and(|at| now() - at > self.timeout / 16) {
            *self = Window::new(self.timeout, self.unit, self.first_spare);
        }
        self.in_flight += weight;
    }

    fn begin_round(&mut self, end: u64, floor: usize, now: impl Fn() -> Instant) {
        // A connection that uses only a small part of its window needs no measurement.
        if self.round.is_none() && self.in_flight * GROWTH_MAX > floor + self.size {
            self.round = Some(Round {
                began: now(),
                end,
                weight: self.in_flight,
                remaining: self.in_flight,
                trouble: Trouble::None,
            });
        }
    }

    fn finish(&mut self, sequence: u64, weight: usize, now: impl Fn() -> Instant) {
        self.in_flight -= weight;
        if let Some(round) = self.round.as_mut().filter(|round| sequence < round.end) {
            round.remaining -= weight;
        }
        let Some(round) = self.round.take_if(|round| round.remaining == 0) else {
            return;
        };
        let now = now();
        self.measured = Some(now);
        let took = now - round.began;
        self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
        let most = round.weight * GROWTH_MAX;
        if round.trouble == Trouble::Unavailable {
            // The commands for healthy ranges wait behind those that time out, so a small window would make them crawl.
            self.size = self.size.max(most.min(self.unit * UNAVAILABLE_COMMANDS_MAX));
            return;
        }
        let resized = |size: usize, aim: Duration| {
            let fitting = round.weight as u128 * aim.as_nanos() / took.as_nanos().max(1);
            let fitting = usize::try_from(fitting).unwrap_or(most).min(most);
            if took <= aim { size.max(fitting) } else { fitting }
        };
        self.size = resized(self.size, self.timeout / 16);
        self.spare = resized(self.spare, self.timeout / 4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fairness::workload::Workload;
    use std::collections::VecDeque;
    use std::sync::Arc;

    const TIMEOUT: Duration = Duration::from_secs(5);
    const MS: Duration = Duration::from_millis(1);

    /// A simulated import into a cluster that works on one command at a time.
    #[derive(Clone, Copy)]
    struct Import {
        connections: usize,
        /// The number of commands of each connection.
        commands: u64,
        cost: Cost,
        /// The time for which one command keeps the cluster busy.
        work: Duration,
        /// The time that each command takes in addition, during which the cluster can work on others.
        delay: Duration,
        is_unavailable: bool,
    }

    impl Import {
        fn of(connections: usize, commands: u64, bytes: usize, work: Duration) -> Import {
            Import {
                connections,
                commands,
                cost: Cost {
                    weight: bytes + REQUEST_WEIGHT,
                    is_script: false,
                },
                work,
                delay: MS,
                is_unavailable: false,
            }
        }

        /// Returns the longest time that a command has waited for its answer, and the duration of the import.
        fn run(self) -> (Duration, Duration) {
            let workload = Arc::new(Workload::default());
            let began = Instant::now();
            let connect = |_| (Windows::new(TIMEOUT, WorkloadShare::new(workload.clone())), 0);
            let mut connections: Vec<(Windows, u64)> = (0..self.connections).map(connect).collect();
            let mut now = began;
            let mut free_at = began;
            let mut longest = Duration::ZERO;
            let mut answers = VecDeque::new();
            let mut ready = 0..self.connections;
            loop {
                for at in ready {
                    let (windows, next) = &mut connections[at];
                    while *next < self.commands && windows.is_open() {
                        windows.start(self.cost, || now);
                        free_at = free_at.max(now) + self.work;
                        longest = longest.max(free_at + self.delay - now);
                        answers.push_back((free_at + self.delay, at, *next));
                        *next += 1;
                    }
                    windows.settle(*next, || now);
                }
                let Some((due, at, sequence)) = answers.pop_front() else {
                    assert!(connections.iter().all(|(_, next)| *next == self.commands));
                    return (longest, now - began);
                };
                now = due;
                let windows = &mut connections[at].0;
                if self.is_unavailable {
                    windows.note(&Outcome::Refused(Refusal::NotLeader(None)));
                }
                windows.finish(sequence, self.cost, || now);
                ready = at..at + 1;
            }
        }
    }

    #[test]
    fn imports_keep_the_cluster_busy_and_stay_within_the_timeout() {
        let scripts = |mut import: Import| {
            import.cost.is_script = true;
            import
        };
        let imports = [
            Import::of(4, 2000, 100_000, 5 * MS),
            Import::of(400, 50, 100_000, 5 * MS),
            Import::of(4, 100, 100_000, 100 * MS),
            Import::of(4, 50_000, 20, MS / 10),
            Import::of(400, 1000, 20, MS / 10),
            scripts(Import::of(1, 20, 20, 2000 * MS)),
            scripts(Import::of(4, 500, 20, 50 * MS)),
            scripts(Import::of(50, 100, 20, 20 * MS)),
            scripts(Import::of(400, 100, 20, MS)),
        ];
        for (at, import) in imports.into_iter().enumerate() {
            let (longest, total) = import.run();
            assert!(longest < TIMEOUT * 3 / 4, "import {at} waited {longest:?}");
            let least = import.work * (import.connections as u32 * import.commands as u32);
            assert!(total < least * 11 / 10, "import {at} took {total:?}");
        }
    }

    #[test]
    fn a_slow_link_or_an_unavailable_range_does_not_close_the_window() {
        let slow = Import {
            delay: 800 * MS,
            ..Import::of(1, 40_000, 20, Duration::ZERO)
        };
        let unavailable = Import {
            delay: TIMEOUT,
            is_unavailable: true,
            ..slow
        };
        for import in [slow, unavailable] {
            let (_, total) = import.run();
            assert!(total <= import.delay * 20, "{total:?}");
        }
    }
}
