//! Explains in a few lines why a key's history is not linearizable.
//!
//! The history is cut to its shortest prefix without a valid order. Then answers are dropped, many at a time
//! and finally one by one, as long as the rest still has no valid order. The remaining answers contradict
//! each other regardless of all other operations.

use super::operation::{Answer, Ask, Expect, Operation, Outcome, Seen};
use super::{Finding, Limits, search, zones};
use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

/// The limits for each search while a failing history is reduced to a few answers. A search that exceeds them
/// is treated as if it had found a valid order.
const LIMITS: Limits = Limits {
    steps: 20_000,
    words: 4 << 20,
};
/// The time after which minimization stops with its current result.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The answers of one key that contradict each other.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// The key.
    pub key: u64,
    /// The total number of operations on the key.
    pub operations: usize,
    /// The operations whose answers contradict each other, in the order of their calls.
    pub core: Vec<Operation>,
    /// The operations that could have written the values that `core` mentions.
    pub writers: Vec<Operation>,
}

/// Reduces one key's operations, which have no valid order, to a few that prove it.
pub(super) fn explain(operations: &[Operation]) -> Explanation {
    let begin = Instant::now();
    let mut impossible = |some: &[Operation]| {
        let finding = || zones::order(some).unwrap_or_else(|| search::order(some, LIMITS));
        begin.elapsed() < WAIT_TIMEOUT && finding() == Finding::Impossible
    };
    let mut left = shortest_prefix(operations, &mut impossible);
    forget_answers(&mut left, &mut impossible);
    let mut core: Vec<Operation> = left
        .iter()
        .filter(|one| one.answered().is_some())
        .copied()
        .collect();
    core.sort_by_key(|one| one.called);
    let named: BTreeSet<i64> = core.iter().filter_map(names).collect();
    let writes_one = |one: &&Operation| one.ask.value().is_some_and(|value| named.contains(&value));
    let is_new = |one: &&Operation| !core.contains(one);
    let writers = operations
        .iter()
        .filter(writes_one)
        .filter(is_new)
        .copied()
        .collect();
    Explanation {
        key: operations.first().map_or(0, |one| one.key),
        operations: operations.len(),
        core,
        writers,
    }
}

/// Returns the history up to the first answer that leaves it without a valid order.
fn shortest_prefix(
    operations: &[Operation],
    impossible: &mut impl FnMut(&[Operation]) -> bool,
) -> Vec<Operation> {
    let ends: BTreeSet<u64> = operations
        .iter()
        .filter_map(|one| Some(one.answered()?.0))
        .collect();
    let ends: Vec<u64> = ends.into_iter().collect();
    // Binary search for the smallest number of answers that has no valid order. It lies in (low, high].
    let mut low = 0;
    let mut high = ends.len();
    while low + 1 < high {
        let middle = low.midpoint(high);
        if impossible(&until(operations, ends[middle - 1])) {
            high = middle;
        } else {
            low = middle;
        }
    }
    match high {
        0 => operations.to_vec(),
        _ => until(operations, ends[high - 1]),
    }
}

fn until(operations: &[Operation], end: u64) -> Vec<Operation> {
    let known = |one: &Operation| match one.answered() {
        Some((at, _)) if at > end => one.unanswered(),
        _ => *one,
    };
    operations
        .iter()
        .filter(|one| one.called <= end)
        .map(known)
        .collect()
}

/// Turns answered operations into ones of unknown outcome, as long as the history stays `impossible`. It
/// tries ever smaller batches, the oldest operations first.
fn forget_answers(left: &mut Vec<Operation>, impossible: &mut impl FnMut(&[Operation]) -> bool) {
    left.sort_by_key(|one| one.called);
    let mut run = left.len().div_ceil(2);
    while run > 0 {
        for start in (0..left.len()).step_by(run) {
            let end = left.len().min(start + run);
            let mut less = left.clone();
            less[start..end]
                .iter_mut()
                .filter(|one| one.answered().is_some())
                .for_each(|one| *one = one.unanswered());
            if less[start..end] != left[start..end] && impossible(&less) {
                *left = less;
            }
        }
        run = if run == 1 { 0 } else { run.div_ceil(2) };
    }
}

/// Returns the value that an operation's answer refers to.
fn names(one: &Operation) -> Option<i64> {
    match (one.ask, one.answered()?.1) {
        (Ask::Get, Answer::Found(Some(seen))) => Some(seen.value),
        (Ask::Cas(Expect::Value(value), _), Answer::Swapped(_)) => Some(value),
        _ => None,
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key;
        let all = self.operations;
        let core = self.core.len();
        writeln!(
            f,
            "key {key}: no order of its {all} operations explains their answers. Whatever the others did, these {core} contradict each other:"
        )?;
        let from = self.core.iter().map(|one| one.called).min().unwrap_or(0);
        let to = self.core.iter().map(last_moment).max().unwrap_or(0);
        for one in &self.core {
            writeln!(f, "  |{}| {one}", bar(one, from, to))?;
        }
        if !self.writers.is_empty() {
            writeln!(f, "written by:")?;
        }
        for one in &self.writers {
            writeln!(f, "  |{}| {one}", bar(one, from, to))?;
        }
        Ok(())
    }
}

fn last_moment(one: &Operation) -> u64 {
    one.answered().map_or(one.called, |(at, _)| at)
}

/// Returns a text bar that shows when the operation was in flight, on a time axis from `from` to `to`.
fn bar(one: &Operation, from: u64, to: u64) -> String {
    const COLUMNS: u64 = 40;
    let span = (to - from).max(1);
    let column =
        |at: u64| u128::from(at.saturating_sub(from).min(span)) * u128::from(COLUMNS - 1) / u128::from(span);
    let first = column(one.called);
    let last = one
        .answered()
        .map_or(u128::from(COLUMNS - 1), |(at, _)| column(at));
    let sign = if one.answered().is_some() { '=' } else { '-' };
    let place = |at: u64| {
        if (first..=last).contains(&u128::from(at)) {
            sign
        } else {
            ' '
        }
    };
    (0..COLUMNS).map(place).collect()
}

/// A time in nanoseconds, displayed as seconds with microsecond precision.
struct DisplayTime(u64);

impl fmt::Display for DisplayTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{:06}",
            self.0 / 1_000_000_000,
            self.0 % 1_000_000_000 / 1_000
        )
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} {} ", self.client, self.ask)?;
        match self.outcome {
            Outcome::Answered(at, answer) => write!(
                f,
                "-> {answer} ({} s to {} s)",
                DisplayTime(self.called),
                DisplayTime(at)
            ),
            Outcome::Refused => write!(f, "-> refused ({} s)", DisplayTime(self.called)),
            Outcome::Unknown => write!(f, "-> unknown ({} s)", DisplayTime(self.called)),
        }
    }
}

impl fmt::Display for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ask::Get => write!(f, "get"),
            Ask::Put(value) => write!(f, "put {value}"),
            Ask::PutIfAbsent(value) => write!(f, "put {value} if absent"),
            Ask::PutIfPresent(value) => write!(f, "put {value} if present"),
            Ask::Add(delta) => write!(f, "add {delta}"),
            Ask::Delete => write!(f, "delete"),
            Ask::Cas(expect, Some(value)) => write!(f, "put {value} if {expect}"),
            Ask::Cas(expect, None) => write!(f, "delete if {expect}"),
        }
    }
}

impl fmt::Display for Expect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expect::Absent => write!(f, "absent"),
            Expect::Present => write!(f, "present"),
            Expect::Version(version) => write!(f, "version is {version}"),
            Expect::Value(value) => write!(f, "value is {value}"),
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Found(None) => write!(f, "absent"),
            Answer::Found(Some(Seen { value, version: None })) => write!(f, "{value}"),
            Answer::Found(Some(Seen {
                value,
                version: Some(version),
            })) => write!(f, "{value} version {version}"),
            Answer::Done => write!(f, "done"),
            Answer::Written(true) => write!(f, "written"),
            Answer::Written(false) => write!(f, "left alone"),
            Answer::Sum(sum) => write!(f, "{sum}"),
            Answer::Deleted(true) => write!(f, "deleted"),
            Answer::Deleted(false) => write!(f, "nothing to delete"),
            Answer::Swapped(version) => write!(f, "done, version {version}"),
            Answer::Mismatch(None) => write!(f, "left alone, absent"),
            Answer::Mismatch(Some(version)) => write!(f, "left alone, version {version}"),
        }
    }
}
