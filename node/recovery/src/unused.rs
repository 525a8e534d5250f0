//! Finds the copies of lost keys that a plan cannot use, so that the operator can save them before the recovery deletes them. Pure.

use crate::info::Replica;
use crate::plan::{Item, Loss, Missing, Obstacle, UnusedCopy, Verdict};
use crate::span::Range;
use crate::survey::Survey;
use std::collections::BTreeMap;

/// Returns, in key order, all copies of keys that start empty, and the copies that are newer than the ones that the plan uses.
pub(crate) fn copies(survey: &Survey<'_>, items: &BTreeMap<u64, Item>, losses: &[Loss]) -> Vec<UnusedCopy> {
    let mut copies = Vec::new();
    for (&node, info) in &survey.infos {
        for found in info.items.iter().filter(|found| found.has_state) {
            let item = items.get(&found.id);
            let survivor = item.and_then(|item| item.survivor.as_ref());
            let reason = obstacle(found, item);
            let may_be_newer = survivor.is_none_or(|survivor| survivor.node != node)
                && !matches!(reason, Obstacle::MergedAway | Obstacle::Outdated);
            let losses = losses
                .iter()
                .filter(|loss| may_be_newer || loss.missing == Missing::Everything);
            // The replica also holds the rows of the ranges that it has not split off yet.
            let held = || {
                found
                    .range
                    .iter()
                    .chain(found.unborn.iter().map(|unborn| &unborn.range))
            };
            for (loss, part) in losses.flat_map(|loss| held().map(move |part| (loss, part))) {
                let Some(span) = loss.span.intersect(&part.span) else {
                    continue;
                };
                if used(survey, &items[&loss.range]).is_none_or(|used| is_newer((found, part), used)) {
                    let range = found.id;
                    copies.push(UnusedCopy {
                        span,
                        node,
                        range,
                        reason,
                    });
                }
            }
        }
    }
    copies.sort_by(|one, other| one.span.start.cmp(&other.span.start));
    copies
}

/// Returns the replica that provides a range's data, or `None` if the range starts empty.
fn used<'a>(survey: &'a Survey<'_>, item: &Item) -> Option<&'a Replica> {
    let (id, node) = match &item.survivor {
        Some(survivor) => (item.id, survivor.node),
        None => (item.host?.source?, item.host?.node),
    };
    survey
        .replicas(id)
        .find_map(|(home, found)| (home == node).then_some(found))
}

fn is_newer((found, part): (&Replica, &Range), used: &Replica) -> bool {
    if found.id == used.id {
        found.last > used.last
    } else {
        used.range
            .as_ref()
            .is_some_and(|range| part.generation > range.generation)
    }
}

fn obstacle(found: &Replica, item: Option<&Item>) -> Obstacle {
    if found.is_barred {
        Obstacle::Barred
    } else if !found.is_usable() {
        Obstacle::Removed
    } else if item.is_some_and(|item| item.verdict == Verdict::MergedAway) {
        Obstacle::MergedAway
    } else if !found.unborn.is_empty() || found.absorbs.iter().any(|absorb| absorb.index > found.commit) {
        Obstacle::Unfinished
    } else {
        Obstacle::Outdated
    }
}
