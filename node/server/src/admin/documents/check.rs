//! The document of `flotilla range check`, which compares every node's list of ranges.
//!
//! A finding is an error if its state must not occur, and a note if that is usually transient. The checks are pure
//! functions of the responses, so they can be tested without a cluster.

use super::document::{Document, bound_json, merged};
use super::ranges::Views;
use super::source::Source;
use super::stuck::StuckReplicas;
use crate::admin::node_view::ViewQuery;
use flotilla_access::{HIDDEN, HiddenBorder};
use flotilla_client::internal::protocol::{AuditRow, AuditVerdict, RangeRow};
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::counted;
use flotilla_range::view::FrozenRange;
use flotilla_router::slow::escape_key;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Asks all nodes for their ranges, and returns the findings.
pub(super) async fn run(source: &Source) -> Result<Document, Failure> {
    let stuck = StuckReplicas::ask_lasting(source).await?;
    Ok(check(
        &source.views(&source.nodes().await?, ViewQuery::Ranges).await,
        &stuck,
    ))
}

/// Runs all checks. Returns the findings with the errors first, in a document that fails if there is an error.
pub(super) fn check(views: &Views, stuck: &StuckReplicas) -> Document {
    let mut findings = Vec::new();
    let mut reports: BTreeMap<u64, Vec<(u64, &RangeRow)>> = BTreeMap::new();
    for (node, view) in views {
        match view {
            Ok(view) => {
                findings.extend(view.audits.iter().filter_map(|audit| check_audit(*node, audit)));
                findings.extend(check_tiling(*node, &view.ranges));
                for range in &view.ranges {
                    reports.entry(range.id).or_default().push((*node, range));
                }
            }
            Err(why) => findings.push(error(
                Some(*node),
                None,
                &format!("the node does not respond: {why}"),
            )),
        }
    }
    for (range, reports) in &reports {
        findings.extend(check_range(*range, reports, stuck));
    }
    let what = "the node keeps a replica that is no longer a member: check that it reaches the range's nodes and \
                the meta group";
    findings.extend(
        stuck
            .removed
            .iter()
            .map(|(node, range)| error(Some(*node), Some(*range), what)),
    );
    let (errors, notes): (Vec<_>, Vec<_>) = findings.into_iter().partition(|it| it["grade"] == "error");
    let why = format!(
        "the check found {}; see the list above",
        counted(errors.len(), "error")
    );
    let hint = "errors caused by a recent split, election or restart disappear within seconds, so run the check again";
    let failure = (!errors.is_empty()).then(|| Failure::new(Code::NotHealthy, why).hint(hint));
    Document::new("RangeFindingList", [errors, notes].concat())
        .with(json!({ "checkedRanges": reports.len(), "checkedNodes": views.len() }))
        .failing(failure)
}

fn error(node: Option<u64>, range: Option<u64>, what: &str) -> Value {
    json!({ "grade": "error", "node": node, "range": range, "what": what })
}

fn note(range: u64, what: &str) -> Value {
    json!({ "grade": "note", "node": null, "range": range, "what": what })
}

/// Returns an error if the audit found that the range's replicas differ.
fn check_audit(node: u64, audit: &AuditRow) -> Option<Value> {
    let what = match audit.verdict {
        AuditVerdict::Same => return None,
        AuditVerdict::Barred => {
            "the replica is quarantined (barred) because its state differed from the majority's; see \
             docs/operating/runbooks.md"
        }
        AuditVerdict::Unclear => {
            "the replicas differ, and no majority has the same state; see docs/operating/runbooks.md"
        }
    };
    Some(error(Some(node), Some(audit.range), what))
}

/// Checks that a node's ranges cover every key exactly once. Returns an error for each gap and overlap.
fn check_tiling(node: u64, ranges: &[RangeRow]) -> Vec<Value> {
    const GAP: &str = "no range holds the keys";
    let shown = |key: &[u8]| HiddenBorder::decode(key).map_or_else(|| escape_key(key), |_| HIDDEN.to_owned());
    // The keys are also fields of their own, so that a table can show them in any format.
    let finding = |range: &RangeRow, fault: &str, from: &[u8], to: Option<&[u8]>| {
        let what = format!(
            "{fault} from {} to {}",
            shown(from),
            to.map_or("the end".to_owned(), shown)
        );
        let keys = json!({ "fault": fault, "from": bound_json(from), "to": to.map(bound_json) });
        merged(error(Some(node), Some(range.id), &what), keys)
    };
    let mut findings = Vec::new();
    // The ranges checked so far cover all keys below `covered`. `None` means that they cover all keys.
    let mut covered = Some(&[][..]);
    for range in ranges {
        let start = &range.start[..];
        match covered {
            Some(until) if start == until => {}
            Some(until) if start > until => findings.push(finding(range, GAP, until, Some(start))),
            until => findings.push(finding(range, "overlaps the previous range,", start, until)),
        }
        covered = range.end.as_deref();
    }
    findings.extend(
        ranges
            .last()
            .zip(covered)
            .map(|(last, until)| finding(last, GAP, until, None)),
    );
    findings
}

/// Checks the nodes' `reports` of the range `id`. Nodes that know the newest generation must agree on the bounds and
/// the replicas, at least one node must know a leader, and a merge must not have frozen the range for long.
fn check_range(id: u64, reports: &[(u64, &RangeRow)], stuck: &StuckReplicas) -> Vec<Value> {
    let mut findings = Vec::new();
    let (first, newest) = reports
        .iter()
        .rev()
        .max_by_key(|(_, range)| range.generation)
        .expect("a range has a report");
    let generation = newest.generation;
    for (node, range) in reports {
        if range.generation < generation {
            let what = format!(
                "node {node} knows generation {}, but the newest is {generation}",
                range.generation
            );
            findings.push(note(id, &what));
        } else if (&range.start, &range.end, range.homes()) != (&newest.start, &newest.end, newest.homes()) {
            let what = format!("nodes {first} and {node} disagree about generation {generation}: {range:?}");
            findings.push(error(None, Some(id), &what));
        }
    }
    let leaders = BTreeSet::from_iter(reports.iter().filter_map(|(_, range)| range.leader));
    match &Vec::from_iter(leaders)[..] {
        [] => findings.push(error(None, Some(id), "no node knows a leader")),
        [_] => {}
        leaders => findings.push(note(id, &format!("nodes disagree about the leader: {leaders:?}"))),
    }
    if let Some(FrozenRange { into, frozen_ms, .. }) =
        stuck.freeze_of(id, generation).filter(FrozenRange::is_long)
    {
        let what = format!(
            "the range has been frozen for {} s for a merge into range {into}, and serves no requests: restore a \
             majority of both ranges",
            frozen_ms / 1000
        );
        findings.push(error(None, Some(id), &what));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::node_view::NodeView;

    fn range(id: u64, start: &str, end: Option<&str>, generation: u64) -> RangeRow {
        RangeRow {
            id,
            start: start.into(),
            end: end.map(Into::into),
            leader: Some(1),
            voters: vec![1, 2, 3],
            generation,
            ..RangeRow::default()
        }
    }

    fn view(node: u64, ranges: &[RangeRow]) -> (u64, Result<NodeView, String>) {
        let ranges = ranges.to_vec();
        (
            node,
            Ok(NodeView {
                ranges,
                ..NodeView::default()
            }),
        )
    }

    fn findings(views: &Views, stuck: &StuckReplicas) -> Vec<Value> {
        let document = check(views, stuck);
        let findings = document.json["items"].as_array().unwrap().clone();
        let has_error = findings.iter().any(|finding| finding["grade"] == "error");
        assert_eq!(document.failure.is_some(), has_error);
        findings
    }

    /// Returns the grade and the text of each finding for `views`.
    fn found(views: &Views) -> Vec<String> {
        let text = |it: &Value| {
            format!(
                "{}: {}",
                it["grade"].as_str().unwrap(),
                it["what"].as_str().unwrap()
            )
        };
        findings(views, &StuckReplicas::default())
            .iter()
            .map(text)
            .collect()
    }

    #[test]
    fn consistent_ranges_have_no_findings() {
        let ranges = [range(2, "", Some("m"), 1), range(3, "m", None, 1)];
        let views = [view(1, &ranges), view(2, &ranges)];
        assert_eq!(found(&views), [""; 0]);
        let json = check(&views, &StuckReplicas::default()).json;
        assert_eq!([&json["checkedRanges"], &json["checkedNodes"]], [2, 2]);
    }

    #[test]
    fn long_freezes_and_removed_replicas_are_errors() {
        let views = [view(1, &[range(2, "", Some("m"), 1), range(3, "m", None, 4)])];
        let found = |generation, frozen_ms, removed: &[u64]| {
            let frozen = vec![FrozenRange {
                range: 3,
                into: 2,
                generation,
                frozen_ms,
            }];
            let mut stuck = StuckReplicas::default();
            let removed = removed.to_vec();
            stuck.add(5, &flotilla_range::view::Stuck { frozen, removed });
            findings(&views, &stuck)
        };
        assert!(found(4, 900, &[]).is_empty(), "a normal merge");
        assert!(
            found(3, 25_000, &[]).is_empty(),
            "a replica that has not applied the thaw"
        );
        let [frozen, removed] = &found(4, 25_000, &[1])[..] else {
            panic!("two findings")
        };
        assert!(
            frozen["what"]
                .as_str()
                .unwrap()
                .contains("frozen for 25 s for a merge into range 2")
        );
        assert_eq!([&frozen["grade"], &removed["grade"]], ["error"; 2]);
        assert_eq!([&frozen["range"], &removed["node"], &removed["range"]], [3, 5, 1]);
    }

    #[test]
    fn gaps_and_overlaps_are_errors() {
        let cases: [(&[RangeRow], &str); 5] = [
            (&[range(2, "b", None, 1)], "no range holds the keys from  to b"),
            (
                &[range(2, "", Some("m"), 1)],
                "no range holds the keys from m to the end",
            ),
            (
                &[range(2, "", Some("m"), 1), range(3, "n", None, 1)],
                "no range holds the keys from m to n",
            ),
            (
                &[range(2, "", Some("m"), 1), range(3, "k", None, 1)],
                "overlaps the previous range, from k to m",
            ),
            (
                &[range(2, "", None, 1), range(3, "k", None, 1)],
                "overlaps the previous range, from k to the end",
            ),
        ];
        for (ranges, what) in cases {
            assert_eq!(found(&[view(1, ranges)]), [format!("error: {what}")]);
        }
    }

    #[test]
    fn replicas_that_differ_are_errors() {
        let audits = [AuditVerdict::Same, AuditVerdict::Barred, AuditVerdict::Unclear];
        let audits = audits.map(|verdict| AuditRow {
            range: 2,
            at: 5,
            verdict,
        });
        let ranges = [range(2, "", None, 1)];
        let mut view = view(3, &ranges);
        view.1.as_mut().unwrap().audits = audits.to_vec();
        let findings = findings(&[view], &StuckReplicas::default());
        assert_eq!(findings.len(), 2);
        for (finding, phrase) in findings.iter().zip(["barred", "no majority"]) {
            let what = finding["what"].as_str().unwrap();
            assert!(
                what.contains(phrase) && *finding == error(Some(3), Some(2), what),
                "{finding}"
            );
        }
    }

    #[test]
    fn nodes_must_agree_about_a_generation_and_may_be_late() {
        let now = [range(2, "", Some("m"), 2), range(3, "m", None, 2)];
        let before = [range(2, "", None, 1)];
        let other = [range(2, "", Some("n"), 2), range(3, "n", None, 2)];
        let late = found(&[view(1, &now), view(2, &before)]);
        assert_eq!(late, ["note: node 2 knows generation 1, but the newest is 2"]);
        let split_brain = found(&[view(1, &now), view(2, &other)]);
        assert_eq!(split_brain.len(), 2, "{split_brain:?}");
        assert!(
            split_brain
                .iter()
                .all(|finding| finding.starts_with("error: nodes 1 and 2 disagree"))
        );
    }

    #[test]
    fn leaders_and_nodes_that_are_missing_are_errors() {
        let leaderless = RangeRow {
            leader: None,
            ..range(2, "", None, 1)
        };
        assert_eq!(
            found(&[view(1, &[leaderless]), (3, Err("no answer".to_owned()))]),
            [
                "error: the node does not respond: no answer",
                "error: no node knows a leader"
            ]
        );
        let elsewhere = RangeRow {
            leader: Some(2),
            ..range(2, "", None, 1)
        };
        let differ = found(&[view(1, &[range(2, "", None, 1)]), view(2, &[elsewhere])]);
        assert_eq!(differ, ["note: nodes disagree about the leader: [1, 2]"]);
    }
}
