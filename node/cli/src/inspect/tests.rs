//! Tests the output of `range show`, `range locate` and `node show`, and the lookup of a key's range.

use super::*;
use crate::tests::{golden, rendered};
use flotilla_access::KeyNames;
use flotilla_client::internal::protocol::{
    AuditRow, AuditVerdict, LoadRow, MemberRow, NodeRow, RangeRow, ReplicaRole, ReplicaRow, Status,
};
use flotilla_range::view::FrozenRange;
use flotilla_server::admin::documents::{nodes, ranges};
use flotilla_server::admin::node_view::NodeView;

fn range(id: u64, start: &str, end: Option<&str>) -> RangeRow {
    RangeRow {
        id,
        start: start.into(),
        end: end.map(Into::into),
        leader: Some(1),
        voters: vec![1, 2, 3],
        generation: 2,
        ..RangeRow::default()
    }
}

fn replica(id: u64, role: ReplicaRole) -> ReplicaRow {
    let member = |replica| MemberRow {
        replica,
        node: replica - 10,
        votes: replica != 13,
        votes_outgoing: false,
        progress: (role == ReplicaRole::Leader && replica != id).then_some((90, 12)),
    };
    ReplicaRow {
        id,
        role,
        term: 3,
        leader: Some(11),
        truncated: 10,
        last: if id == 11 { 100 } else { 98 },
        durable: 98,
        commit: 97,
        applied: 97,
        generation: 2,
        members: (11..14).map(member).collect(),
        quorum_silent_ms: (role == ReplicaRole::Leader).then_some(12),
    }
}

fn seen() -> Vec<(u64, Result<NodeView, String>)> {
    let load = LoadRow {
        range: 2,
        reads: 30_000,
        writes: 12,
        bytes: Some(4_096),
        unsplit: "82 % of its requests are for the key \"k\"".to_owned(),
        ..LoadRow::default()
    };
    let seen = |node, replica: Result<_, String>, verdict: Option<AuditVerdict>| {
        let audit = |verdict| AuditRow {
            range: 2,
            at: 60_000,
            verdict,
        };
        let view = replica.map(|replica| NodeView {
            audits: Vec::from_iter(verdict.map(audit)),
            loads: Vec::from_iter((node == 1).then(|| load.clone())),
            replica,
            ..NodeView::default()
        });
        (node, view)
    };
    let same = Some(AuditVerdict::Same);
    vec![
        seen(1, Ok(Some(replica(11, ReplicaRole::Leader))), same),
        seen(2, Err("connection refused".to_owned()), None),
        seen(3, Ok(Some(replica(13, ReplicaRole::Follower))), same),
        seen(4, Ok(None), None),
        seen(5, Ok(None), Some(AuditVerdict::Barred)),
    ]
}

#[test]
fn details_match_the_golden_file() {
    let status = Status {
        version: "0.1.0".to_owned(),
        ready: true,
        uptime_seconds: 42,
        ..Status::default()
    };
    let ranges = [range(2, "", Some("m")), range(3, "m", None)];
    let found = ranges::locate(&ranges, &[b"a".into(), b"m".into()], &KeyNames::All).unwrap();
    let node = NodeRow {
        id: 1,
        address: "a:7400".to_owned(),
        ..NodeRow::default()
    };
    let looked = [Some(&status), None].map(|own| nodes::details(&node, &ranges, own));
    let frozen = FrozenRange {
        range: 2,
        into: 7,
        generation: 2,
        frozen_ms: 25_000,
    };
    let text = [Format::Table, Format::Json].map(|output| {
        [
            rendered(
                &ranges::details(&ranges[0], &seen(), Some(frozen), 180_000),
                &[Each("items", RANGE)],
                output,
                180_000,
            ),
            rendered(&found, &[Table("items", LOCATIONS)], output, 0),
            rendered(&looked[0], &[Each("items", NODE)], output, 0),
            rendered(&looked[1], &[Each("items", NODE)], output, 0),
        ]
        .join("\n\n")
    });
    golden("inspect.txt", &text.join("\n\n"));
}

#[test]
fn a_key_is_held_by_the_range_it_lies_in_and_by_none_in_a_gap() {
    let ranges = [range(2, "b", Some("d")), range(3, "e", None)];
    let id = |key: &str| {
        let document = ranges::locate(&ranges, &[key.into()], &KeyNames::All).unwrap();
        let id = document.json["items"][0]["range"]["id"].as_u64();
        assert_eq!(document.failure.is_some(), id.is_none());
        id
    };
    let found = ["a", "b", "c", "d", "e", "z"].map(id);
    assert_eq!(found, [None, Some(2), Some(2), None, Some(3), Some(3)]);
}
