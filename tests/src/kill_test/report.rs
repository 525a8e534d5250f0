//! The result of a kill test: one table, and whether the run passed, failed, or did too little to count
//! (INVALID).

use super::caches::Staleness;
use super::lives::Lives;
use super::mover::MoveSummary;
use super::nemesis::Kind;
use super::probe::{RecoveryTimes, SLOW};
use super::store_work::StoreWork;
use super::transactions::Findings;
use super::{Plan, SERVICE_BACK_MAX, STORED_MIN, UP_MAX, backups, nanos};
use flotilla_history::{Ask, Judgement, Operation, Outcome, Verdict};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The maximum number of recoveries that the report describes.
const SLOW_SHOWN_MAX: usize = 5;

/// The record of one injected fault.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    /// The time at which the fault began, in nanoseconds since the start of the kill test.
    pub(super) began: u64,
    pub(super) healed: u64,
    pub(super) back: RecoveryTimes,
    /// Whether the fault really took effect.
    pub(super) happened: bool,
    /// The number of operations answered while the fault was active.
    pub(super) answered: u64,
    /// The number of splits that started and completed while the fault was active.
    pub(super) splits: u64,
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub(super) plan: Plan,
    /// The kinds of fault that were injected.
    pub(super) kinds: Vec<Kind>,
    pub(super) took: Duration,
    pub(super) faults: Vec<Fault>,
    pub(super) history: Vec<Operation>,
    pub(super) judgement: Judgement,
    pub(super) judged_in: Duration,
    pub(super) acknowledged_writes: usize,
    /// The number of splits, and their median and longest duration.
    pub(super) splits: (usize, Duration, Duration),
    /// The summary of moves and merges.
    pub(super) moved: MoveSummary,
    /// The time that it took at the end until all replicas were correctly placed.
    pub(super) settled: Option<Duration>,
    /// The background work that the stores did while they ran.
    pub(super) work: StoreWork,
    /// The size of the smallest state file among the nodes, in bytes.
    pub(super) stored: u64,
    /// The statistics of keys with a time to live.
    pub(super) lives: Lives,
    /// The times for which the clients' caches were stale.
    pub(super) staleness: Staleness,
    /// The number of operations that were answered per second, from the first fault to the last recovery.
    pub(super) rate: f64,
    /// The mean factor by which the clients lengthened their pauses, because the machine was saturated.
    pub(super) slowdown: f64,
    /// The results of the transaction clients.
    pub(super) transactions: Findings,
    /// The results of the backups, restores and watches.
    pub(super) backups: backups::Findings,
    /// The descriptions of all failures.
    pub(super) failures: Vec<String>,
}

impl Report {
    /// Returns the reason why the run failed or is invalid, or `None` if it passed.
    pub fn failure(&self) -> Option<String> {
        let mut all = self.failures.clone();
        match &self.judgement.verdict {
            Verdict::Linearizable => {}
            Verdict::Violated(explanation) => all.push(format!("not linearizable: {explanation}")),
            Verdict::Undecided { key, operations } => {
                all.push(format!(
                    "INVALID: nobody knows whether key {key} with {operations} operations has an order"
                ));
            }
        }
        all.extend(self.transactions.failures());
        all.extend(self.backups.failures());
        all.extend(self.staleness.failure());
        all.extend(self.faults.iter().filter_map(late));
        if all.is_empty() {
            let shortfall = self
                .shortfall()
                .or_else(|| self.transactions.shortfall(&self.plan))
                .or_else(|| self.backups.shortfall(&self.plan))
                .or_else(|| self.staleness.shortfall(self.plan.seconds));
            all.extend(shortfall.map(|why| format!("INVALID: {why}")));
        }
        (!all.is_empty()).then(|| all.join("\n"))
    }

    /// Describes a minimum of activity that the run did not reach.
    fn shortfall(&self) -> Option<String> {
        let seconds = self.plan.seconds;
        let rate = self.rate;
        let rate_min = self.plan.rate_min();
        if rate < rate_min {
            return Some(format!(
                "{rate:.0} operations were answered per second, but a run needs {rate_min}: the nodes are too slow, \
                 or other work has shared the machine"
            ));
        }
        let unknown = self.history.iter().filter(|one| one.is_unknown()).count();
        if unknown == 0 {
            return Some("no operation of unknown outcome: the faults came where nobody was".into());
        }
        let few = self.asked().into_iter().find(|(_, count)| *count < 20);
        if let Some((ask, count)) = few {
            return Some(format!("{count} operations of the kind `{ask}`: too few"));
        }
        let times = |kind| {
            self.faults
                .iter()
                .filter(|fault| fault.kind == kind && fault.happened)
                .count() as u64
        };
        let least = self.plan.times_min();
        let rare = self.kinds.iter().find(|kind| times(**kind) < least);
        if let Some(kind) = rare {
            return Some(format!(
                "`{}` happened {} times, {least} were promised",
                kind.name(),
                times(*kind)
            ));
        }
        if (self.splits.0 as u64) < self.plan.splits_min() {
            return Some(format!("{} ranges were split: too few", self.splits.0));
        }
        let moved = [
            ("move-replica", self.plan.moves_min()),
            ("merge-range", self.plan.merges_min()),
        ];
        for (kind, least) in moved {
            let done = self.moved.count(kind, "done");
            if done < least {
                return Some(format!("{done} operations `{kind}` were done: too few"));
            }
        }
        if let Some(why) = self.work.shortfall(self.plan.checkpoints_min()) {
            return Some(why);
        }
        if self.stored < STORED_MIN {
            return Some(format!("a node has {} bytes on its disk: too few", self.stored));
        }
        let (there, gone) = self.lives.seen;
        if there.min(gone) < seconds {
            return Some(format!(
                "{there} looks at keys with a time to live, {gone} after it: too few"
            ));
        }
        let answered = self.history.iter().filter(|one| one.answered().is_some()).count() as u64;
        let during: u64 = self.faults.iter().map(|fault| fault.answered).sum();
        (during < answered / 50).then(|| format!("{during} operations answered during faults: too few"))
    }

    /// Returns the number of answered requests of each kind.
    fn asked(&self) -> BTreeMap<&'static str, u64> {
        let mut asked: BTreeMap<&str, u64> = KINDS.iter().map(|kind| (*kind, 0)).collect();
        for one in self.history.iter().filter(|one| one.answered().is_some()) {
            *asked.entry(kind_of(one.ask)).or_default() += 1;
        }
        asked
    }

    /// Returns the longest time that an ordinary client (see `CLIENTS`) waited between two answers, during
    /// the fault and the recovery from it.
    fn gap(&self, fault: &Fault) -> Duration {
        let RecoveryTimes { up, served, .. } = &fault.back;
        let back = up.unwrap_or_default() + served.unwrap_or_default();
        let until = fault.healed + nanos(back) + nanos(SERVICE_BACK_MAX);
        let mut ends: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for one in &self.history {
            let Some((end, _)) = one.answered() else { continue };
            if (fault.began..until).contains(&end) && one.client < super::CLIENTS {
                ends.entry(one.client).or_default().push(end);
            }
        }
        let longest = |mut ends: Vec<u64>| {
            ends.push(fault.began);
            ends.sort_unstable();
            ends.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
        };
        Duration::from_nanos(ends.into_values().map(longest).max().unwrap_or(0))
    }
}

const KINDS: [&str; 7] = [
    "get",
    "put",
    "put if absent",
    "put if present",
    "add",
    "delete",
    "compare and set",
];

fn kind_of(ask: Ask) -> &'static str {
    match ask {
        Ask::Get => KINDS[0],
        Ask::Put(_) => KINDS[1],
        Ask::PutIfAbsent(_) => KINDS[2],
        Ask::PutIfPresent(_) => KINDS[3],
        Ask::Add(_) => KINDS[4],
        Ask::Delete => KINDS[5],
        Ask::Cas(..) => KINDS[6],
    }
}

/// Describes a recovery that took too long, with the errors that were seen in the meantime.
fn late(fault: &Fault) -> Option<String> {
    let what = match (fault.back.up, fault.back.served) {
        (None, _) => "a process never came up".to_owned(),
        (Some(up), _) if up > UP_MAX => format!("the last process was up after {up:.2?}"),
        (_, None) => "the service never came back".to_owned(),
        (_, Some(served)) if fault.back.unexplained > SERVICE_BACK_MAX => {
            let unexplained = fault.back.unexplained;
            format!(
                "the service was back after {served:.2?}, and no merge explains {unexplained:.2?} of that"
            )
        }
        _ => return None,
    };
    let name = fault.kind.name();
    let at = fault.healed as f64 / 1e9;
    let obstacles = fault.back.obstacles.join("; ");
    Some(format!("`{name}`, healed at {at:.1} s: {what} ({obstacles})"))
}

/// A set of durations, displayed as their median and maximum in seconds.
struct Spread(Vec<Duration>);

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sorted = self.0.clone();
        sorted.sort();
        match sorted.last() {
            Some(last) => {
                let middle = sorted[sorted.len() / 2];
                write!(f, "{:>8.2} {:>8.2}", middle.as_secs_f64(), last.as_secs_f64())
            }
            None => write!(f, "{:>8} {:>8}", "-", "-"),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = self.plan.seed;
        let took = self.took.as_secs();
        let nodes = super::NODES;
        let ranges = super::RANGES;
        let clients = super::CLIENTS;
        let impatient = nodes * super::IMPATIENT.len();
        writeln!(
            f,
            "kill test, seed {seed}, {took} s: {nodes} nodes, {ranges} ranges at first, {clients} clients and {impatient} impatient ones"
        )?;
        writeln!(
            f,
            "{:.0} operations were answered per second (at least {} are needed), and the load of the machine made the \
             clients pause {:.1} times as long",
            self.rate,
            self.plan.rate_min(),
            self.slowdown
        )?;
        let heads = |f: &mut fmt::Formatter<'_>, heads: [&str; 6]| {
            let [name, times, answered, up, back, wait] = heads;
            writeln!(
                f,
                "{name:<25} {times:>5} {answered:>9} {up:>17} {back:>17} {wait:>17}"
            )
        };
        heads(
            f,
            [
                "",
                "",
                "answered",
                "processes up",
                "then service",
                "longest wait of",
            ],
        )?;
        let spread = "p50 s    max s";
        heads(
            f,
            ["fault", "times", "meanwhile", spread, spread, "a client, p50 max"],
        )?;
        for &kind in &self.kinds {
            self.show_faults(f, kind.name(), |fault| fault.kind == kind)?;
        }
        self.show_faults(f, "all", |_| true)?;
        self.show_longest(f)?;
        self.show_splits(f)?;
        self.show_moves(f)?;
        write!(f, "{}{}", self.transactions, self.backups)?;
        self.show_history(f)
    }
}

impl Report {
    fn show_faults(
        &self,
        f: &mut fmt::Formatter<'_>,
        name: &str,
        of: impl Fn(&Fault) -> bool,
    ) -> fmt::Result {
        let faults: Vec<&Fault> = self
            .faults
            .iter()
            .filter(|fault| fault.happened && of(fault))
            .collect();
        let answered: u64 = faults.iter().map(|fault| fault.answered).sum();
        let up = Spread(faults.iter().filter_map(|fault| fault.back.up).collect());
        let served = Spread(faults.iter().filter_map(|fault| fault.back.served).collect());
        let gap = Spread(faults.iter().map(|fault| self.gap(fault)).collect());
        writeln!(
            f,
            "{name:<25} {:>5} {answered:>9} {up} {served} {gap}",
            faults.len()
        )
    }

    /// Writes the longest recovery, and the next longest ones if they were slow.
    fn show_longest(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut faults: Vec<&Fault> = self.faults.iter().collect();
        faults.sort_by_key(|fault| std::cmp::Reverse(fault.back.served));
        for (rank, fault) in faults.into_iter().take(SLOW_SHOWN_MAX).enumerate() {
            let name = fault.kind.name();
            let at = fault.healed as f64 / 1e9;
            let served = fault.back.served.unwrap_or_default();
            let title = match rank {
                0 => "longest time to service after healing",
                _ if served >= SLOW => "next longest",
                _ => break,
            };
            writeln!(f, "{title}: {served:.2?}, after `{name}` at {at:.1} s")?;
            if served > SERVICE_BACK_MAX {
                writeln!(f, "  no merge explains {:.2?} of that", fault.back.unexplained)?;
            }
            for obstacle in &fault.back.obstacles {
                writeln!(f, "  {obstacle}")?;
            }
        }
        Ok(())
    }

    fn show_splits(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, median, longest) = self.splits;
        let during: u64 = self.faults.iter().map(|fault| fault.splits).sum();
        let without_meta = self.faults.iter().filter(|fault| fault.kind == Kind::KillMeta);
        let without_meta: u64 = without_meta.map(|fault| fault.splits).sum();
        writeln!(
            f,
            "{count} ranges split, in {median:.2?} (median) to {longest:.2?}; {during} of them while a fault held, \
             {without_meta} while the meta group had no quorum"
        )?;
        let stored = self.stored as f64 / f64::from(1 << 20);
        writeln!(
            f,
            "{} by running nodes; {stored:.1} MiB or more on each disk",
            self.work
        )?;
        writeln!(f, "{}", self.staleness)?;
        let Lives { seen, late, early } = self.lives;
        writeln!(
            f,
            "keys with a time to live: {} looks found one, {} found it gone; {late:.2?} late and {early:.2?} early at most",
            seen.0, seen.1
        )
    }

    fn show_moves(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let moved = &self.moved;
        let [moves, merges, transfers] =
            ["move-replica", "merge-range", "transfer-leader"].map(|kind| moved.count(kind, "done"));
        writeln!(
            f,
            "{moves} replicas moved, {merges} ranges merged, {transfers} leaders moved; {} operations failed, {} were cancelled, \
             {} orders refused",
            moved.all("failed"),
            moved.all("cancelled"),
            moved.refused
        )?;
        for (why, times) in &moved.failures {
            writeln!(f, "  {times} failed: {why}")?;
        }
        match self.settled {
            Some(took) => writeln!(
                f,
                "all replicas were in their places, and equal, {took:.1?} after the end"
            ),
            None => Ok(()),
        }
    }

    fn show_history(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |of: fn(&Operation) -> bool| self.history.iter().filter(|one| of(one)).count();
        let answered = count(|one| one.answered().is_some());
        let refused = count(|one| one.outcome == Outcome::Refused);
        let Judgement {
            operations,
            unknown,
            keys,
            keys_by_zones,
            ..
        } = self.judgement;
        let asked: Vec<String> = self
            .asked()
            .iter()
            .map(|(ask, count)| format!("{count} {ask}"))
            .collect();
        writeln!(
            f,
            "{operations} operations: {answered} answered ({}), {refused} refused, {unknown} unknown",
            asked.join(", ")
        )?;
        writeln!(
            f,
            "{keys} keys ({keys_by_zones} by zones) judged in {:.2?}",
            self.judged_in
        )?;
        match self.failure() {
            None => write!(
                f,
                "passed: every key is linearizable, transactions are strictly serializable, every checked backup holds one moment, all {} acknowledged writes are accounted for through every node",
                self.acknowledged_writes
            ),
            Some(why) => write!(f, "FAILED: {why}"),
        }
    }
}
