//! Tests the state of a backlog with scripted pages.

use super::*;
use crate::cut::tests::cut_of;
use crate::format::{BackupId, Record, State as KeyState};
use crate::testing::Fixture;
use crate::{PartReader, PartWriter, RateLimit};
use bytes::Bytes;
use flotilla_client::internal::protocol::collections::Member;
use flotilla_client::internal::protocol::spans::{Effect, KeyEvent};

/// The keys that the tests read.
const KEYS: KeySpan = KeySpan {
    start: Bytes::new(),
    end: Some(Bytes::from_static(b"~")),
};

fn state_at(borders: &[&str], versions: &[u64]) -> State {
    State::new(&Scope::All, cursor_of(&cut_of(borders, versions), &Scope::All))
}

fn event(key: &'static str, version: u64, effect: Effect) -> KeyEvent {
    KeyEvent {
        key: key.into(),
        version,
        time_ms: 0,
        effect,
    }
}

fn put(key: &'static str, version: u64, deadline: Option<u64>) -> KeyEvent {
    let value = version.to_string().into();
    event(key, version, Effect::Put { value, deadline })
}

fn page(end: &'static str, version: u64, events: &[(&'static str, u64)]) -> Option<Changes> {
    Some(Changes {
        end: Some(end.into()),
        version,
        is_current: false,
        events: events
            .iter()
            .map(|(key, version)| put(key, *version, None))
            .collect(),
    })
}

/// Asserts the starts and versions of the next request, and applies `page` as its response.
async fn step(state: &mut State, target: u64, expected: &[(&str, u64)], page: Option<Changes>) {
    let request = state.request(&KEYS, target).unwrap();
    let found = request
        .iter()
        .map(|one| (std::str::from_utf8(&one.span.start).unwrap(), one.version));
    assert_eq!(found.collect::<Vec<_>>(), expected);
    state.apply(&KEYS, &request, page, target).await.unwrap();
}

async fn seal(state: &mut State, cut: &Cut) -> Interval {
    assert_eq!(
        state.request(&KEYS, cut.ranges[0].position.version),
        Ok(Vec::new())
    );
    state.seal(cut).await.unwrap()
}

/// Writes the changes of `interval` to a part, and describes the records of that part.
async fn shown(interval: &Interval, cut: &Cut) -> Vec<String> {
    let fixture = Fixture::new();
    let id = BackupId::incremental(1);
    let mut writer = PartWriter::new(&fixture.repository, &fixture.encryption, &id, "1");
    let changes = interval.changes.at(cut);
    changes
        .write(&KEYS, &mut writer, &RateLimit::default())
        .await
        .unwrap();
    let part = writer.finish().await.unwrap().remove(0);
    let mut reader = PartReader::open(&fixture.repository, &id, &part, None);
    let mut shown = Vec::new();
    while let Some(Record { key, state, .. }) = reader.next().await.unwrap() {
        let key = key.escape_ascii();
        shown.push(match state {
            KeyState::String { value, .. } => format!("{key}={}", value.escape_ascii()),
            KeyState::Deleted => format!("{key} deleted"),
            KeyState::Collection { is_new, .. } => {
                format!("{key} {}", if is_new { "new" } else { "changed" })
            }
            KeyState::Member(member) => {
                format!(
                    "{}{}",
                    if member.value.is_some() { '+' } else { '-' },
                    member.part.escape_ascii()
                )
            }
        });
    }
    shown
}

#[tokio::test]
async fn an_unchanged_range_needs_no_request_but_has_its_pending_changes() {
    let mut state = state_at(&[], &[7]);
    let mut cut = cut_of::<&str>(&[], &[7]);
    cut.pending = vec![put("a", 0, Some(cut.time_ms + 1)), put("b", 0, Some(cut.time_ms))];
    assert_eq!(
        shown(&seal(&mut state, &cut).await, &cut).await,
        ["a=0", "b deleted"]
    );
}

#[tokio::test]
async fn the_last_change_up_to_the_cut_counts_even_if_the_range_has_merged_and_splits() {
    let state = &mut state_at(&["g"], &[1, 3]);
    let mut cut = cut_of::<&str>(&[], &[9]);
    cut.pending = vec![put("b", 0, None)];
    step(state, NO_TARGET, &[("", 1), ("g", 3)], page("~", 2, &[("b", 2)])).await;
    step(
        state,
        NO_TARGET,
        &[("", 2), ("g", 3)],
        page("~", 5, &[("a", 4), ("z", 5)]),
    )
    .await;
    step(state, 9, &[("", 5)], page("g", 6, &[("a", 6)])).await;
    step(state, 9, &[("", 6), ("g", 5)], page("g", 10, &[("a", 10)])).await;
    step(
        state,
        9,
        &[("", 9), ("g", 5)],
        page("~", 11, &[("z", 9), ("y", 11)]),
    )
    .await;
    assert_eq!(shown(&seal(state, &cut).await, &cut).await, ["a=6", "b=0", "z=9"]);
    step(
        state,
        NO_TARGET,
        &[("", 9)],
        page("~", 11, &[("a", 10), ("y", 11)]),
    )
    .await;
    let cut = cut_of::<&str>(&[], &[11]);
    assert_eq!(shown(&seal(state, &cut).await, &cut).await, ["a=10", "y=11"]);
}

#[tokio::test]
async fn an_overflow_loses_only_its_span_and_stays_lost_until_a_backup_has_stored_it() {
    let state = &mut state_at(&[], &[1]);
    let cut = cut_of::<&str>(&[], &[5]);
    step(state, NO_TARGET, &[("", 1)], page("~", 3, &[("a", 2), ("z", 3)])).await;
    let left = KEYS.before(b"g").unwrap();
    let request = state.request(&left, 5).unwrap();
    assert_eq!(state.apply(&left, &request, None, 5).await, Ok(None));
    step(state, 5, &[("g", 3)], page("~", 5, &[("y", 5)])).await;
    let interval = seal(state, &cut).await;
    assert_eq!(interval.lost.spans(), std::slice::from_ref(&left));
    assert_eq!(shown(&interval, &cut).await, ["y=5", "z=3"]);

    step(state, NO_TARGET, &[("", 5)], page("~", 7, &[("b", 6), ("z", 7)])).await;
    state.put_back(interval).await;
    let cut = cut_of::<&str>(&[], &[7]);
    let interval = seal(state, &cut).await;
    assert_eq!(interval.lost.spans(), [left]);
    assert_eq!(shown(&interval, &cut).await, ["y=5", "z=7"]);
    assert!(state.lost_within(&cut).is_empty());
}

#[tokio::test]
async fn the_changes_of_a_collection_add_up_across_an_interval_that_was_put_back() {
    let change = |key, is_new, members: &[(&'static str, bool)]| {
        let members = members.iter().map(|(part, exists)| Member {
            part: (*part).into(),
            value: exists.then(Bytes::new),
        });
        let head = "head".into();
        let members = members.collect();
        event(
            key,
            0,
            Effect::Collection {
                head,
                deadline: None,
                is_new,
                members,
            },
        )
    };
    let state = &mut state_at(&[], &[1]);
    let mut cut = cut_of::<&str>(&[], &[1]);
    cut.pending = vec![
        change("a", true, &[("1", true), ("2", true)]),
        change("b", false, &[("1", true)]),
    ];
    let first = seal(state, &cut).await;
    cut.pending = vec![
        change("a", false, &[("1", false)]),
        change("b", false, &[("2", false)]),
    ];
    let second = seal(state, &cut).await;
    state.put_back(second).await;
    state.put_back(first).await;
    assert_eq!(
        shown(&seal(state, &cut).await, &cut).await,
        ["a new", "+2", "b changed", "+1", "-2"]
    );
}

#[tokio::test]
async fn the_changes_in_a_gap_of_the_cut_wait_for_a_later_interval() {
    let state = &mut state_at(&[], &[1]);
    let mut cut = cut_of(&["g"], &[3, 3]);
    step(state, NO_TARGET, &[("", 1)], page("~", 3, &[("a", 2), ("z", 3)])).await;
    cut.ranges.remove(0);
    let interval = seal(state, &cut).await;
    assert_eq!(shown(&interval, &cut).await, ["z=3"]);
    assert_eq!(
        [b"a", b"z"].map(|key| interval.end.version_of(key)),
        [Some(1), Some(3)]
    );
    step(state, 3, &[("", 1), ("g", 3)], page("~", 3, &[("a", 2)])).await;
    let cut = cut_of::<&str>(&[], &[3]);
    assert_eq!(shown(&seal(state, &cut).await, &cut).await, ["a=2"]);
}

#[test]
fn a_cursor_beyond_the_cut_breaks_the_chain_and_keys_without_a_position_are_lost() {
    let request = state_at(&["g"], &[7, 8]).request(&KEYS, 7);
    assert!(matches!(request, Err(ExtendError::Broken(_))));
    let state = State::new(&Scope::All, Cursor::default());
    assert_eq!(
        state.lost_within(&cut_of::<&str>(&[], &[7])),
        SpanSet::from_iter(Scope::All.spans())
    );
}

#[test]
fn a_round_polls_the_busy_ranges_and_the_others_take_turns() {
    let borders: Vec<String> = (1..1000).map(|number| format!("{number:03}")).collect();
    let mut state = state_at(&[], &[1]);
    state.lanes = lanes(&cut_of(&borders, &[1; 1000]), &Scope::All);
    let busy = SpanSet::from_iter([state.lanes[500].span.clone()]);
    let mut turn = 0;
    let mut polled = SpanSet::default();
    for _ in 0..state.lanes.len().div_ceil(QUIET_RANGES_PER_ROUND) {
        let due = state.due_lanes(&busy, &mut turn);
        assert!(due.len() <= QUIET_RANGES_PER_ROUND + 1);
        assert!(due.iter().any(|lane| lane.span == busy.spans()[0]));
        due.into_iter().for_each(|lane| polled.insert(lane.span));
    }
    assert_eq!(polled, SpanSet::from_iter(Scope::All.spans()));
}

#[test]
fn the_positions_of_a_cursor_are_polled_separately_before_the_first_cut() {
    let due = state_at(&["g", "p"], &[7, 8, 9]).due_lanes(&SpanSet::default(), &mut 0);
    let starts: Vec<Bytes> = due.into_iter().map(|lane| lane.span.start).collect();
    assert!(
        ["g", "p"]
            .iter()
            .all(|border| starts.contains(&Bytes::from(*border))),
        "{starts:?}"
    );
}

#[tokio::test]
async fn keys_stop_at_a_flush_until_its_backup_is_written() {
    let mut state = state_at(&["m"], &[10, 20]);
    state.stops_at_flushes = true;
    let point = FlushPoint {
        span: KeySpan::ALL.before(b"m").unwrap(),
        tenant: 0,
        database: Some(0),
        version: 11,
        time_ms: 1000,
        is_recorded: false,
        id: [1, 1, 1],
    };
    let request = state.request(&KEYS, NO_TARGET).unwrap();
    let flush = Page::Flush(point.clone());
    state.take(&KEYS, &request, flush, NO_TARGET).await.unwrap();
    step(&mut state, 25, &[("m", 20)], page("~", 25, &[("x", 21)])).await;
    assert!(state.stops_before(&cut_of(&["m"], &[10, 25])).is_empty());

    let cut = cut_of(&["m"], &[15, 25]);
    let points = state.stops_before(&cut);
    let before = cut_before(&cut, &points);
    assert_eq!(before.ranges, cut_of(&["m"], &[10, 25]).ranges);
    assert!(state.seal(&before).await.unwrap().lost.is_empty());
    state.pass(&points);
    assert_eq!(state.lost_within(&cut).spans(), [point.span]);
}

#[test]
fn only_the_points_of_one_flush_in_all_ranges_are_a_cut() {
    let cut = cut_of(&["m"], &[15, 25]);
    let point = |range: usize, flush: u64| FlushPoint {
        span: cut.ranges[range].position.span.clone(),
        tenant: 0,
        database: None,
        version: 11,
        time_ms: 1000 + flush,
        is_recorded: true,
        id: [1, 1, flush],
    };
    let whole = earliest_flush(vec![point(0, 1), point(1, 1)]);
    assert!(covers(&whole, &cut, &Scope::All));

    // The first range has deleted its point of the first flush, and has stopped at the second.
    let partial = earliest_flush(vec![point(0, 2), point(1, 1)]);
    assert_eq!(partial, [point(1, 1)]);
    assert!(!covers(&partial, &cut, &Scope::All));

    let mut with_gap = cut.clone();
    with_gap.ranges.remove(0);
    assert!(covers(&partial, &with_gap, &Scope::All));
}

#[test]
fn each_tenant_stops_at_its_own_flush_with_all_its_keys() {
    let tenants = [1, 2].map(|id| BackupTenant {
        id: TenantId(id),
        ..BackupTenant::default()
    });
    let cut = cut_of(&["m"], &[5, 15]);
    let point = |span: KeySpan, flush: u64| FlushPoint {
        span,
        tenant: 1,
        database: None,
        version: 11,
        time_ms: flush,
        is_recorded: true,
        id: [1, 1, flush],
    };
    let [first, second] = [1, 2].map(|id| Scope::of_tenant(TenantId(id)).hull());
    let whole = [point(first.clone(), 1), point(second.clone(), 2)];
    assert_eq!(partial_flush(&whole, &cut, &Scope::All, &tenants), None);
    let held = cut_holding_back(&cut, &whole[..1]);
    let version = |span: &KeySpan| held.range_of(&span.start).unwrap().position.version;
    assert_eq!(
        [version(&first), version(&second), held.time_ms],
        [10, 15, cut.time_ms]
    );

    let one_database = Scope::of_prefix(TenantId(2).database(0), b"").hull();
    let partial = [point(first, 1), point(one_database, 2)];
    assert_eq!(
        partial_flush(&partial, &cut, &Scope::All, &tenants).as_deref(),
        Some(&partial[1..])
    );
}

#[test]
fn a_flush_in_a_cluster_without_tenants_needs_no_point_for_their_keys() {
    let point = |span| FlushPoint {
        span,
        tenant: 0,
        database: None,
        version: 11,
        time_ms: 1000,
        is_recorded: true,
        id: [1, 1, 1],
    };
    let cut = cut_of(&["m"], &[15, 25]);
    let points = Vec::from_iter(key_spans(TenantId::DEFAULT.spans()).into_iter().map(point));
    assert!(covers(&points, &cut, &Scope::All));
    assert!(!covers(&points[1..], &cut, &Scope::All));
}
