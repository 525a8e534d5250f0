//! Derives warnings from the statistics of the nodes. A warning needs attention, but does not make the
//! cluster unhealthy. `flotilla status` and the status page show warnings after the problems of the verdict.

use super::inquiry::{Responses, responded};
use super::stats::Stats;
use flotilla_placement::words::{named, size};
use std::collections::BTreeSet;

/// The number of days before a certificate expires from which a warning is shown.
const DAYS: u64 = 21;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// Returns the warnings, a sentence each. `now` is in milliseconds since 1970.
pub fn warnings(told: &Responses<Stats>, now: u64) -> Vec<String> {
    let mut warnings = Vec::new();
    for (node, stats) in responded(told) {
        let all = of_node(stats, now).into_iter();
        warnings.extend(all.map(|warning| format!("node {node}: {warning}")));
    }
    // A node with an expired certificate cannot respond once its links are down, so its peers name the cause.
    let expired: BTreeSet<&u64> = responded(told)
        .flat_map(|(_, stats)| &stats.expired_peers)
        .collect();
    for node in expired {
        if !matches!(told.get(node), Some(Ok(_))) {
            warnings.push(format!("node {node}: its certificate has expired"));
        }
    }
    if let Some(ends) = responded(told)
        .filter_map(|(_, stats)| ends_soon(stats.ca_ends, now))
        .next()
    {
        warnings.push(format!("the CA's certificate {ends}"));
    }
    let holding = responded(told).filter(|(_, stats)| stats.held_level.is_some());
    let holding: Vec<u64> = holding.map(|(node, _)| node).collect();
    if !holding.is_empty() {
        warnings.push(format!(
            "the upgrade is held by {}, so new features wait for `flotilla upgrade finalize`",
            named("node", &holding)
        ));
    }
    if has_fence(told) {
        warnings.push("a restore has not finished, so clients get FENCED for its keys".to_owned());
    }
    warnings
}

/// Returns `true` if a restore has fenced keys on any node.
pub fn has_fence(told: &Responses<Stats>) -> bool {
    told.values().flatten().any(|stats| stats.fenced > 0)
}

/// Returns the largest number of entries that `node` lacks in any range, according to the leaders.
pub fn behind(told: &Responses<Stats>, node: u64) -> u64 {
    let each = told
        .values()
        .flatten()
        .filter_map(|stats| stats.behind.get(&node));
    each.max().copied().unwrap_or_default()
}

fn of_node(stats: &Stats, now: u64) -> Vec<String> {
    let is_memory_full =
        stats.memory_limit_bytes > 0 && stats.memory_bytes > stats.memory_limit_bytes / 10 * 9;
    let low_room = stats.room_bytes.filter(|room| *room < stats.disk_bytes / 10);
    let disk = low_room.map(|room| format!("its disk has {} MiB left before writes are refused", room >> 20));
    let warnings = [
        (!stats.unfit.is_empty()).then(|| stats.unfit.clone()),
        refusals(stats),
        (stats.scrub_errors > 0).then(|| "its scrubber has found corrupt data".to_owned()),
        disk.map(|warning| with_feeds(warning, stats)),
        is_memory_full.then(|| "less than a tenth of its memory is left".to_owned()),
        ends_soon(stats.certificate_ends, now).map(|ends| format!("its certificate {ends}")),
    ];
    let checks = stats
        .failed_checks
        .iter()
        .map(|check| format!("not ready, {check}"));
    checks.chain(warnings.into_iter().flatten()).collect()
}

/// Extends a warning about disk space with the size of the feeds' changes, which deleting keys does not free.
fn with_feeds(warning: String, stats: &Stats) -> String {
    match stats.feed_bytes {
        0 => warning,
        bytes => format!(
            "{warning}, and feeds keep {} of changes on it (`flotilla feed ls`)",
            size(bytes)
        ),
    }
}

fn refusals(stats: &Stats) -> Option<String> {
    let why = |code: &str| match code {
        "not_leader" => Some("because no leader was found"),
        "overloaded" => Some("because of overload"),
        "no_space" => Some("for lack of disk space"),
        "unknown" => Some("with an unknown outcome"),
        "unavailable" => Some("because no replica was available"),
        _ => None, // the client caused the failure
    };
    let each = stats
        .refused
        .iter()
        .filter_map(|(code, count)| Some(format!("{count} {}", why(code)?)));
    let each: Vec<String> = each.collect();
    (!each.is_empty()).then(|| format!("requests failed in the last minute: {}", each.join(", ")))
}

/// Returns the text of a warning if the expiry time `ends` is near or has passed. `ends` is 0 if it is
/// unknown.
fn ends_soon(ends: u64, now: u64) -> Option<String> {
    match ends.checked_sub(now).map(|left| left / DAY_MS) {
        _ if ends == 0 => None,
        None => Some("has expired".to_owned()),
        Some(0) => Some("expires within a day".to_owned()),
        Some(days @ ..DAYS) => Some(format!("expires within {} days", days + 1)),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::inquiry::Silence;

    #[test]
    fn a_node_is_only_mentioned_if_it_needs_attention() {
        let well = Stats {
            certificate_ends: 100 * DAY_MS,
            ca_ends: 900 * DAY_MS,
            refused: [("invalid".to_owned(), 7)].into(),
            disk_bytes: 220 << 20,
            disk_free_bytes: 120 << 20,
            room_bytes: Some(30 << 20),
            ..Stats::default()
        };
        let mut told = Responses::from([(1, Ok(well.clone())), (2, Ok(well.clone()))]);
        assert_eq!(warnings(&told, 0), [""; 0]);
        let first = Stats {
            refused: [("no_space".to_owned(), 12)].into(),
            certificate_ends: 3 * DAY_MS - 1,
            room_bytes: Some(5 << 20),
            ..well
        };
        told.insert(1, Ok(first));
        let expected = [
            "node 1: requests failed in the last minute: 12 for lack of disk space",
            "node 1: its disk has 5 MiB left before writes are refused",
            "node 1: its certificate expires within 3 days",
        ];
        assert_eq!(warnings(&told, 0), expected);
    }

    #[test]
    fn the_peers_of_an_unreachable_node_name_its_expired_certificate() {
        let peer = Stats {
            expired_peers: vec![3],
            ..Stats::default()
        };
        let told = Responses::from([
            (1, Ok(peer.clone())),
            (2, Ok(peer)),
            (3, Err(Silence::Unreachable)),
        ]);
        assert_eq!(warnings(&told, 0), ["node 3: its certificate has expired"]);
    }

    #[test]
    fn one_warning_names_all_nodes_that_hold_the_upgrade() {
        let at = |held_level| {
            Ok(Stats {
                held_level,
                ..Stats::default()
            })
        };
        let told = Responses::from([(1, at(Some(9))), (2, at(None)), (3, at(Some(9)))]);
        let expected =
            "the upgrade is held by nodes 1, 3, so new features wait for `flotilla upgrade finalize`";
        assert_eq!(warnings(&told, 0), [expected]);
    }

    #[test]
    fn a_warning_about_disk_space_names_the_share_of_feeds() {
        let with_room = |room_bytes| {
            let stats = Stats {
                disk_bytes: 220 << 20,
                room_bytes: Some(room_bytes),
                feed_bytes: 106 << 20,
                ..Stats::default()
            };
            warnings(&Responses::from([(1, Ok(stats))]), 0)
        };
        assert_eq!(with_room(30 << 20), [""; 0]);
        let expected = "node 1: its disk has 0 MiB left before writes are refused, and feeds keep 106 MiB of \
                        changes on it (`flotilla feed ls`)";
        assert_eq!(with_room(0), [expected]);
    }
}
