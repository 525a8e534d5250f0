//! Describes the consequences and the risks of a plan in sentences.

use crate::plan::{Item, Loss, Missing, Obstacle, Plan, UnusedCopy, Verdict};
use crate::span::Span;
use std::collections::BTreeSet;

/// The function that formats a key for the operator.
pub type ShowKey<'a> = &'a dyn Fn(&[u8]) -> String;

/// Returns the lost data and the other consequences of a plan, followed by its warnings.
pub fn consequences(plan: &Plan, keys: ShowKey<'_>) -> Vec<String> {
    let losses = plan.losses.iter();
    let mut text: Vec<String> = losses.map(|loss| describe_loss(plan, loss, keys)).collect();
    text.extend(range_remarks(plan));
    text.extend(cluster_remarks(plan));
    text.extend(warnings(plan, keys));
    text.extend(transaction_warning(plan));
    text
}

/// Returns a warning if the plan may lose the part of a transaction that one range held.
pub fn transaction_warning(plan: &Plan) -> Option<String> {
    let is_trimmed = plan.items.iter().any(|item| item.trim_id.is_some());
    (is_trimmed || !plan.losses.is_empty()).then(|| {
        "Warning: a transaction across ranges can be half done after the recovery. It loses its changes in the ranges that miss \
         writes, and may lose others if such a range held its commit record. Check the data that must agree across keys."
            .to_owned()
    })
}

/// Formats the bounds of a span for use after the word "keys", as in "from `a` to `b`".
fn describe_span(Span { start, end }: &Span, keys: ShowKey<'_>) -> String {
    let end = end.as_ref().map(|end| format!("to `{}`", keys(&end.0)));
    format!("from `{}` {}", keys(&start.0), end.as_deref().unwrap_or("on"))
}

fn describe_loss(plan: &Plan, loss: &Loss, keys: ShowKey<'_>) -> String {
    let span = describe_span(&loss.span, keys);
    let id = loss.range;
    match loss.missing {
        Missing::Everything => {
            let why = if plan
                .unused_copies
                .iter()
                .any(|copy| copy.span.overlaps(&loss.span))
            {
                "a copy of all or some of them is left, but the recovery cannot use it (see the warning below)"
            } else {
                "no copy is left"
            };
            format!(
                "Keys {span} are lost: {why}. The empty range {id} takes their place. Restore them from a backup."
            )
        }
        Missing::LaterWrites => {
            format!(
                "Keys {span} go back to an outdated copy, in range {id}: all writes since that copy are lost."
            )
        }
        Missing::LastWrites => format!(
            "Keys {span}, in range {id}, miss every write that the surviving replica has not received. If its node was down or behind \
             before the loss, all writes of that time are lost."
        ),
    }
}

/// Returns warnings about the risks that an operator can still avoid before applying the plan.
pub fn warnings(plan: &Plan, keys: ShowKey<'_>) -> Vec<String> {
    let mut text: Vec<String> = plan
        .unused_copies
        .iter()
        .map(|copy| describe_copy(copy, keys))
        .collect();
    if !text.is_empty() {
        let nodes: BTreeSet<u64> = plan.unused_copies.iter().map(|copy| copy.node).collect();
        text.push(format!(
            "To keep that data, copy the data directories of these nodes before you apply the plan: {}.",
            listed(nodes)
        ));
    }
    // A replica that has every committed entry knows its range's current members, and the planner has checked their nodes.
    let may_be_outdated = |item: &&Item| {
        item.survivor
            .as_ref()
            .is_some_and(|survivor| survivor.may_miss_writes)
    };
    let doubtful = listed(plan.items.iter().filter(may_be_outdated).map(|item| item.id));
    if plan.gaps.is_none() && plan.may_miss_ranges && !doubtful.is_empty() {
        text.push(format!(
            "Warning: these ranges may continue with an outdated replica: {doubtful}. No file has a replica of the meta group that is \
             certain to be current, so the plan cannot see whether their keys have moved to a node without a file. If they have, two \
             ranges would serve the same keys, and the old data could replace the current data. Collect on all remaining nodes, or at \
             least on a majority of the meta group's voters, and plan again."
        ));
    }
    text
}

fn describe_copy(copy: &UnusedCopy, keys: ShowKey<'_>) -> String {
    let why = match copy.reason {
        Obstacle::Barred => "is quarantined (barred), so its data may be wrong",
        Obstacle::Removed => "was removed from its range",
        Obstacle::MergedAway => "belongs to a range that was merged away",
        Obstacle::Unfinished => "is outdated and has an unfinished split or merge",
        Obstacle::Outdated => "is outdated, and a split cannot move its first key to a new range",
    };
    format!(
        "Warning: the recovery deletes a copy of the keys {} that may have data which no other copy has. That copy is the replica of \
         range {} on node {}, which {why}.",
        describe_span(&copy.span, keys),
        copy.range,
        copy.node
    )
}

/// Returns `ids`, separated by commas.
pub fn listed(ids: impl IntoIterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.into_iter().map(|id| id.to_string()).collect();
    ids.join(", ")
}

fn range_remarks(plan: &Plan) -> Vec<String> {
    let mut text = Vec::new();
    for item in &plan.items {
        let id = item.id;
        if let Some(cut) = item.survivor.as_ref().and_then(|survivor| survivor.cut) {
            text.push(format!(
                "Range {id} drops its entries from index {cut} on, because they were never committed and \
                 belong to an aborted merge."
            ));
        }
        if !item.unborn.is_empty() {
            text.push(format!(
                "Range {id} was being split, and its new parts ({}) would start without a majority. Collect with this version to \
                 recover them too.",
                listed(item.unborn.iter().copied())
            ));
        }
    }
    let deleted = listed(
        plan.items
            .iter()
            .filter(|item| item.is_deleted)
            .map(|item| item.id),
    );
    if !deleted.is_empty() {
        text.push(format!(
            "These ranges cease to exist, and any replicas of them are deleted: {deleted}."
        ));
    }
    text
}

fn cluster_remarks(plan: &Plan) -> Vec<String> {
    let mut text = Vec::new();
    let lost = listed(plan.lost.iter().copied());
    if let Some(new) = &plan.new_meta {
        let why = if new.revived.is_empty() {
            "no usable replica of it is left. Check `flotilla balance rules` and the labels of the nodes"
                .to_owned()
        } else {
            format!(
                "the old one would delete the last copy of ranges that it has recorded as merged ({})",
                listed(new.revived.iter().copied())
            )
        };
        text.push(format!(
            "The meta group is created anew, because {why}. Its journal, operations, drains and decommissions are lost. Its \
             rules are: {}.",
            new.settings
        ));
    }
    if plan.items.iter().all(|item| item.verdict == Verdict::Works) {
        text.push("Every range has its majority: there is nothing to do.".to_owned());
        if !lost.is_empty() {
            text.push(format!(
                "Applying this plan would only declare these nodes lost: {lost}."
            ));
        }
    } else {
        let alone = plan
            .items
            .iter()
            .filter(|item| item.survivor.is_some() || item.host.is_some());
        text.push(format!(
            "Ranges that start with one replica and get more automatically: {}. Writes that were never \
             acknowledged may have taken effect.",
            alone.count()
        ));
        let nodes = if plan.lost.len() == 1 { "Node" } else { "Nodes" };
        if !lost.is_empty() {
            text.push(format!("{nodes} {lost} must never be started again."));
        }
    }
    if plan.gaps.is_none() {
        text.push(
            "Some nodes have no file and are not lost. So this plan cannot find or replace ranges that lost all replicas, and leaves \
             outdated ranges and merges as they are. Collect on all remaining nodes to finish the recovery."
                .to_owned(),
        );
    }
    text.extend(completeness_remarks(plan));
    text
}

fn completeness_remarks(plan: &Plan) -> Vec<String> {
    let mut text = Vec::new();
    if plan.gaps.is_some() && plan.may_miss_ranges {
        text.push(format!(
            "The files may be too old to name every node. If any node remains besides {}, collect there too and plan again, because it \
             may have newer data.",
            listed(plan.nodes.iter().map(|seen| seen.node))
        ));
    }
    text
}
