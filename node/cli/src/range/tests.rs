//! Tests the documents and the layouts of the subcommands of `flotilla range`.

use super::*;
use crate::tests::{golden, rendered};
use flotilla_access::KeyNames;
use flotilla_client::internal::protocol::{
    AuditRow, AuditVerdict, LoadRow, MemberRow, RangeRow, ReplicaRole, ReplicaRow,
};
use flotilla_range::view::FrozenRange;
use flotilla_server::admin::documents::balance::range_story;
use flotilla_server::admin::documents::ranges::{self, hottest};
use flotilla_server::admin::node_view::NodeView;

fn sample_ranges() -> Vec<RangeRow> {
    let first = RangeRow {
        id: 2,
        end: Some(b"80".to_vec()),
        leader: Some(1),
        voters: vec![1, 2, 3],
        term: 4,
        applied: 12_345,
        ..RangeRow::default()
    };
    let second = RangeRow {
        id: 10,
        start: b"80\xff".to_vec(),
        voters: vec![1],
        learners: vec![3],
        ..RangeRow::default()
    };
    vec![first, second]
}

#[test]
fn the_list_matches_the_golden_file() {
    let document = ranges::list(&sample_ranges());
    let formats = [Format::Table, Format::Wide, Format::Json];
    let texts = formats.map(|format| rendered(&document, &[Table("items", RANGES)], format, 0));
    golden("ranges.txt", &texts.join("\n\n"));
}

#[test]
fn the_explanation_matches_the_golden_file() {
    let story = range_story(&flotilla_placement::testing::cluster(4, 3), 3).unwrap();
    golden(
        "range-explain.txt",
        &rendered(&story, &[Each("items", EXPLANATION)], Format::Table, 0),
    );
}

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
    let ranges = [range(2, "", Some("m")), range(3, "m", None)];
    let found = ranges::locate(&ranges, &[b"a".into(), b"m".into()], &KeyNames::All).unwrap();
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

fn load(range: u64, reads: u64, writes: u64) -> LoadRow {
    LoadRow {
        range,
        reads,
        writes,
        written: writes * 300,
        bytes: (writes > 0).then_some(range * 1_000),
        unsplit: match reads {
            900 => "no key has a quarter of its requests on each side".to_owned(),
            _ => String::new(),
        },
    }
}

fn three_ranges() -> Vec<RangeRow> {
    let range = |id, start: &str, end: Option<&str>| RangeRow {
        id,
        start: start.into(),
        end: end.map(Into::into),
        ..RangeRow::default()
    };
    vec![
        range(2, "", Some("g")),
        range(3, "g", Some("p")),
        range(4, "p", None),
    ]
}

fn views() -> Vec<(u64, Result<NodeView, String>)> {
    let view = |loads| {
        Ok(NodeView {
            loads,
            ..NodeView::default()
        })
    };
    vec![
        (1, view(vec![load(2, 10, 5), load(4, 900, 0), load(99, 1, 1)])),
        (2, view(vec![load(3, 0, 400), load(4, 2, 0)])),
        (3, Err("no answer".to_owned())),
    ]
}

#[test]
fn the_hottest_come_first_and_stale_leaders_do_not_count() {
    let order = |by, limit| {
        let document = hottest(&three_ranges(), &views(), by, limit);
        assert!(
            document
                .failure
                .as_ref()
                .unwrap()
                .message
                .starts_with("node 3 does not respond")
        );
        let items = document.json["items"].as_array().unwrap().iter();
        Vec::from_iter(items.map(|hot| format!("{} on {}", hot["id"], hot["leader"])))
    };
    assert_eq!(order(Measure::Requests, 9), ["4 on 1", "3 on 2", "2 on 1"]);
    assert_eq!(order(Measure::Writes, 2), ["3 on 2", "2 on 1"]);
    assert_eq!(order(Measure::Bytes, 1), ["3 on 2"]);
}

#[test]
fn hot_ranges_match_the_golden_file() {
    let document = hottest(&three_ranges(), &views(), Measure::Requests, 9);
    let text =
        [Format::Table, Format::Json].map(|output| rendered(&document, &[Table("items", HOT)], output, 0));
    golden("hot.txt", &text.join("\n\n"));
}
