//! What is wrong with the cluster, a sentence each and the worst first: the first lines of `flotilla status` and of the page. Pure.

use super::inquiry::{Silence, Told};
use super::stats::Stats;
use super::troubles::Counts;

/// Entries that a node may lack: a fraction of a second at full speed.
const BEHIND: u64 = 10_000;
/// Certificates should be replaced so many days before their end.
const DAYS: u64 = 21;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// `now` is in milliseconds since 1970.
pub(crate) fn problems(told: &Told<Stats>, now: u64) -> Vec<String> {
    let answered = || {
        told.iter()
            .filter_map(|(node, stats)| Some((*node, stats.as_ref().ok()?)))
    };
    let mut problems = of_ranges(told);
    for (node, stats) in told {
        if let Err(silence @ (Silence::Unreachable | Silence::NoAnswer)) = stats {
            problems.push(format!("node {node} {silence}"));
        }
    }
    for (node, stats) in answered() {
        let behind = behind(told, node);
        let behind = (behind >= BEHIND).then(|| format!("it lacks {behind} entries of a range"));
        let all = of_node(stats, now).into_iter().chain(behind);
        problems.extend(all.map(|problem| format!("node {node}: {problem}")));
    }
    if let Some(ends) = answered()
        .filter_map(|(_, stats)| ends_soon(stats.ca_ends, now))
        .next()
    {
        problems.push(format!("the CA's certificate {ends}"));
    }
    problems
}

/// The most entries that a node lacks of any range, as their leaders tell.
pub(crate) fn behind(told: &Told<Stats>, node: u64) -> u64 {
    let each = told
        .values()
        .flatten()
        .filter_map(|stats| stats.behind.get(&node));
    each.max().copied().unwrap_or_default()
}

/// As the node sees them that sees the worst.
pub(super) fn ranges(told: &Told<Stats>) -> Counts {
    let each = told.values().flatten().map(|stats| stats.ranges);
    each.fold(Counts::default(), Counts::worst)
}

fn of_ranges(told: &Told<Stats>) -> Vec<String> {
    let ranges = ranges(told);
    let is_meta_led = told.values().flatten().all(|stats| stats.meta_leader.is_some());
    let some =
        |count: u64, what: &str| (count > 0).then(|| format!("{what} in {count} of {} ranges", ranges.total));
    let problems = [
        some(ranges.no_majority, "no majority"),
        some(ranges.no_leader, "no leader"),
        (!is_meta_led).then(|| "no leader in the meta group: nothing is moved or replaced".to_owned()),
        some(ranges.short, "too few replicas"),
    ];
    problems.into_iter().flatten().collect()
}

fn of_node(stats: &Stats, now: u64) -> Vec<String> {
    let is_full = |used: u64, all: u64| all > 0 && used > all / 10 * 9;
    let disk_used = stats.disk_bytes.saturating_sub(stats.disk_free_bytes);
    let problems = [
        (!stats.unfit.is_empty()).then(|| stats.unfit.clone()),
        refusals(stats),
        (stats.barred > 0).then(|| format!("barred replicas: {} (`flotilla range check`)", stats.barred)),
        (stats.scrub_errors > 0).then(|| "its scrubber has found damage".to_owned()),
        is_full(disk_used, stats.disk_bytes).then(|| "less than a tenth of its disk is free".to_owned()),
        is_full(stats.memory_bytes, stats.memory_limit_bytes)
            .then(|| "less than a tenth of its memory is left".to_owned()),
        ends_soon(stats.certificate_ends, now).map(|ends| format!("its certificate {ends}")),
    ];
    let checks = stats
        .failed_checks
        .iter()
        .map(|check| format!("not ready, {check}"));
    checks.chain(problems.into_iter().flatten()).collect()
}

fn refusals(stats: &Stats) -> Option<String> {
    let why = |code: &str| match code {
        "not_leader" => Some("found no leader"),
        "overloaded" => Some("were refused as too many"),
        "no_space" => Some("were refused for want of disk space"),
        "unknown" => Some("have an unknown outcome"),
        "unavailable" => Some("found no replica"),
        _ => None, // the client's own fault
    };
    let each = stats
        .refused
        .iter()
        .filter_map(|(code, count)| Some(format!("{count} {}", why(code)?)));
    let each: Vec<String> = each.collect();
    (!each.is_empty()).then(|| format!("of its requests in the last minute, {}", each.join(", ")))
}

/// `ends` is 0 where it is not known.
fn ends_soon(ends: u64, now: u64) -> Option<String> {
    match ends.checked_sub(now).map(|left| left / DAY_MS) {
        _ if ends == 0 => None,
        None => Some("has ended".to_owned()),
        Some(0) => Some("ends within a day".to_owned()),
        Some(days @ ..DAYS) => Some(format!("ends within {} days", days + 1)),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_comes_first_and_nothing_is_said_where_all_is_well() {
        let well = Stats {
            meta_leader: Some(1),
            certificate_ends: 100 * DAY_MS,
            ca_ends: 900 * DAY_MS,
            refused: [("invalid".to_owned(), 7)].into(),
            behind: [(2, 30)].into(),
            ..Stats::default()
        };
        let mut told = Told::from([
            (1, Ok(well.clone())),
            (2, Ok(well.clone())),
            (3, Err(Silence::NotUnderstood)),
        ]);
        assert_eq!(problems(&told, 0), [""; 0]);
        let first = Stats {
            ranges: Counts {
                total: 16,
                no_leader: 2,
                short: 16,
                ..Counts::default()
            },
            behind: [(2, 50_000), (3, 90_000)].into(),
            refused: [("no_space".to_owned(), 12)].into(),
            certificate_ends: 3 * DAY_MS - 1,
            ..well
        };
        told.extend([(1, Ok(first)), (3, Err(Silence::Unreachable))]);
        let expected = [
            "no leader in 2 of 16 ranges",
            "too few replicas in 16 of 16 ranges",
            "node 3 cannot be reached",
            "node 1: of its requests in the last minute, 12 were refused for want of disk space",
            "node 1: its certificate ends within 3 days",
            "node 2: it lacks 50000 entries of a range",
        ];
        assert_eq!(problems(&told, 0), expected);
    }
}
