//! Keeps the recent history of one node's Redis commands and CPU load, from which the node builds its report.

use super::{ClientReport, CommandCount, RangeCommands, UsePattern};
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval between two calls of [`ClientMeter::advance`].
pub const PERIOD: Duration = Duration::from_secs(4);
/// The number of periods that a report covers.
const REPORTED_PERIODS: usize = 5;
/// The number of periods for which a steady use is remembered, so that a pause of an application does not let
/// the balancer spread its leaders.
const PAUSE_PERIODS: u64 = 5 * 60 / PERIOD.as_secs();
/// The CPU load from which a period counts as busy.
const BUSY_LOAD: f64 = 0.9;
/// The number of consecutive busy periods after which a node is saturated. Leaders follow their clients sooner
/// than that, because the forwarding itself may be the cause of the load.
const BUSY_PERIODS: u64 = 8;
/// The number of periods for which a node remains saturated after its CPU load has fallen, unless its commands
/// fall. The load falls as soon as other nodes lead some ranges, and would rise again if the leaders returned.
const RELIEF_PERIODS: u64 = 30 * 60 / PERIOD.as_secs();
/// A period is slow if it has at most this percentage of the commands with which the saturation began.
/// Forwarding typically leaves about 70 % to clients that wait for their replies.
const SLOW_PERCENT: u64 = 90;
/// The number of consecutive slow periods that end a saturation.
const SLOW_PERIODS: u64 = 8;
/// The number of periods within which returning leaders can saturate a node again.
const RELAPSE_PERIODS: u64 = 2 * BUSY_PERIODS;

/// The recent Redis commands and CPU load of one node.
#[derive(Debug, Default)]
pub struct ClientMeter {
    /// The number of the latest period.
    period: u64,
    ranges: BTreeMap<u64, CommandHistory>,
    /// The node's commands in each of the last periods, with the latest first. The sum over `ranges` can be higher,
    /// because each part of a split has a copy of its parent's history.
    totals: [u64; REPORTED_PERIODS],
    /// The number of consecutive busy periods up to the latest one.
    busy_periods: u64,
    /// The last period without any command.
    paused_at: u64,
    saturation: Option<Saturation>,
    /// The last period in which a saturation ended because the commands had fallen without a pause.
    slowed_at: Option<u64>,
    /// The period before which the node does not become saturated.
    exempt_until: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct CommandHistory {
    /// The counts of the last periods, with the latest first.
    counts: [CommandCount; REPORTED_PERIODS],
    /// The last period at whose end the use was steady.
    steady_at: Option<u64>,
}

/// The state of a saturated node.
#[derive(Clone, Copy, Debug)]
struct Saturation {
    /// The last period in which the node had been busy for [`BUSY_PERIODS`].
    busy_at: u64,
    /// The average number of commands per period before the leaders were spread.
    initial_commands: u64,
    /// The number of consecutive slow periods up to the latest one.
    slow_periods: u64,
}

impl ClientMeter {
    /// Ends a period, and returns the node's report.
    ///
    /// `counts` has the period's commands by range, and `cpu_load` is between 0 and 1. `parent_of` returns the
    /// range that held a range's first key at the start of the period.
    pub fn advance(
        &mut self,
        counts: &BTreeMap<u64, CommandCount>,
        cpu_load: f64,
        parent_of: &dyn Fn(u64) -> Option<u64>,
    ) -> ClientReport {
        self.period += 1;
        for range in counts.keys() {
            // The parts of a split inherit the history, because a growing application splits its ranges often.
            let history = self
                .ranges
                .get(range)
                .or_else(|| self.ranges.get(&parent_of(*range)?));
            let history = history.copied().unwrap_or_default();
            self.ranges.insert(*range, history);
        }
        let period = self.period;
        let mut ranges = Vec::new();
        self.ranges.retain(|&range, history| {
            history.push(counts.get(&range).copied().unwrap_or_default(), period);
            let count = history.total();
            let pattern = history.pattern(period);
            let is_used = count.commands > 0 || pattern != UsePattern::Occasional;
            if is_used {
                ranges.push(RangeCommands {
                    range,
                    count,
                    pattern,
                });
            }
            is_used
        });
        let commands: u64 = counts.values().map(|count| count.commands).sum();
        self.totals.rotate_right(1);
        self.totals[0] = commands;
        self.end_saturation_if_due(commands);
        let average_commands = self.totals.iter().sum::<u64>() / REPORTED_PERIODS as u64;
        self.saturate_if_busy(cpu_load, average_commands);
        ClientReport {
            ranges,
            is_saturated: self.saturation.is_some(),
        }
    }

    /// Ends a saturation if the commands have fallen, or if it has expired. `commands` is the count of the
    /// latest period.
    fn end_saturation_if_due(&mut self, commands: u64) {
        if commands == 0 {
            self.paused_at = self.period;
        }
        let Some(saturation) = &mut self.saturation else {
            return;
        };
        if commands * 100 <= saturation.initial_commands * SLOW_PERCENT {
            saturation.slow_periods += 1;
        } else {
            saturation.slow_periods = 0;
        }
        if saturation.slow_periods >= SLOW_PERIODS {
            // Forwarding slows clients but does not stop them, so a pause says nothing about its cost.
            let has_paused = self.period < self.paused_at + SLOW_PERIODS;
            self.slowed_at = (!has_paused).then_some(self.period);
            self.saturation = None;
        } else if self.period >= saturation.busy_at + RELIEF_PERIODS {
            self.saturation = None;
        }
    }

    /// Starts or prolongs a saturation if the CPU load has been high for long enough.
    fn saturate_if_busy(&mut self, cpu_load: f64, average_commands: u64) {
        let period = self.period;
        self.busy_periods = if cpu_load >= BUSY_LOAD {
            self.busy_periods + 1
        } else {
            0
        };
        if self.busy_periods < BUSY_PERIODS {
            return;
        }
        // If the load returns with the leaders, the commands fell because forwarding slowed clients that wait
        // for their replies. Spreading the leaders again would only repeat that cycle.
        if self.slowed_at.is_some_and(|at| period <= at + RELAPSE_PERIODS) {
            self.exempt_until = period + RELIEF_PERIODS;
        }
        if let Some(saturation) = &mut self.saturation {
            saturation.busy_at = period;
        } else if period >= self.exempt_until {
            self.saturation = Some(Saturation {
                busy_at: period,
                initial_commands: average_commands,
                slow_periods: 0,
            });
        }
    }
}

impl CommandHistory {
    fn push(&mut self, count: CommandCount, period: u64) {
        self.counts.rotate_right(1);
        self.counts[0] = count;
        if self.counts.iter().all(|count| count.commands > 0) {
            self.steady_at = Some(period);
        }
    }

    fn total(&self) -> CommandCount {
        CommandCount {
            commands: self.counts.iter().map(|count| count.commands).sum(),
            variance: self.counts.iter().map(|count| count.variance).sum(),
        }
    }

    fn pattern(&self, period: u64) -> UsePattern {
        match self.steady_at.map(|steady| period - steady) {
            Some(0) => UsePattern::Steady,
            Some(1..=PAUSE_PERIODS) => UsePattern::Interrupted,
            _ => UsePattern::Occasional,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: CommandCount = CommandCount {
        commands: 1,
        variance: 1,
    };

    #[test]
    fn only_the_parts_of_a_split_inherit_a_history() {
        let mut meter = ClientMeter::default();
        for _ in 0..REPORTED_PERIODS {
            meter.advance(&BTreeMap::from([(2, ONE)]), 0.0, &|_| None);
        }
        let counts = BTreeMap::from([(3, ONE), (4, ONE)]);
        let report = meter.advance(&counts, 0.0, &|range| (range == 3).then_some(2));
        let patterns: Vec<UsePattern> = report.ranges.iter().map(|entry| entry.pattern).collect();
        assert_eq!(
            patterns,
            [
                UsePattern::Interrupted,
                UsePattern::Steady,
                UsePattern::Occasional
            ]
        );
    }

    /// Ends a period with `commands` for one range, and returns `true` if the node is then saturated.
    fn run_period(meter: &mut ClientMeter, commands: u64, load: f64) -> bool {
        let counts = BTreeMap::from([(2, CommandCount { commands, ..ONE })]);
        meter.advance(&counts, load, &|_| None).is_saturated
    }

    #[test]
    fn clients_that_forwarding_slows_down_saturate_a_node_only_once() {
        for when_spread in [(40, 0.5), (67, 0.5), (67, 1.0)] {
            let mut meter = ClientMeter::default();
            let mut is_spread = false;
            let mut spread_periods = 0;
            for _ in 0..RELIEF_PERIODS {
                let (commands, load) = if is_spread { when_spread } else { (100, 1.0) };
                is_spread = run_period(&mut meter, commands, load);
                spread_periods += u64::from(is_spread);
            }
            assert_eq!(spread_periods, SLOW_PERIODS, "{when_spread:?}");
        }
    }

    #[test]
    fn a_pause_of_any_length_does_not_exempt_a_node_from_saturation() {
        for pause in 1..=3 * SLOW_PERIODS {
            let mut meter = ClientMeter::default();
            let mut is_spread = false;
            // The pause starts and ends in the middle of a period.
            let start = 2 * BUSY_PERIODS;
            let end = start + pause + 1;
            for period in 0..end + RELAPSE_PERIODS {
                let (commands, load) = if period == start || period == end {
                    (50, 0.3)
                } else if (start..end).contains(&period) {
                    (0, 0.0)
                } else if is_spread {
                    (100, 0.5)
                } else {
                    (100, 1.0)
                };
                is_spread = run_period(&mut meter, commands, load);
            }
            assert!(is_spread, "a pause of {pause} periods");
        }
    }

    #[test]
    fn a_split_just_before_a_saturation_does_not_count_as_a_fall_of_the_commands() {
        let mut meter = ClientMeter::default();
        for _ in 1..BUSY_PERIODS {
            run_period(&mut meter, 100, 1.0);
        }
        let half = CommandCount { commands: 50, ..ONE };
        let parts = BTreeMap::from([(2, half), (3, half)]);
        assert!(meter.advance(&parts, 1.0, &|_| Some(2)).is_saturated);
        for period in 0..2 * SLOW_PERIODS {
            assert!(
                meter.advance(&parts, 0.5, &|_| None).is_saturated,
                "period {period}"
            );
        }
    }

    #[test]
    fn saturation_needs_a_lasting_load_and_expires() {
        let mut meter = ClientMeter::default();
        let counts = BTreeMap::from([(2, ONE)]);
        let mut is_saturated = |load: f64| meter.advance(&counts, load, &|_| None).is_saturated;
        assert!((1..BUSY_PERIODS).all(|_| !is_saturated(1.0)));
        assert!(is_saturated(1.0));
        assert!((1..RELIEF_PERIODS).all(|_| is_saturated(0.5)));
        assert!(!is_saturated(0.5));
    }
}
